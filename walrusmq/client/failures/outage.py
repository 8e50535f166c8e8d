"""Holds the records that have met one of the ``outage_errors``, and finds out when the outage is over.

``process`` logs the outage, and tries one failed record of each partition after pauses of up to 5 s. It reads on until
``concurrency`` records of a partition have failed, since later ones may succeed. If all attempts fail and it holds 4
MiB of records, it reads only one new record per partition in each pause.

If a bad record raises such an error, it is tried forever, and its partition's later records come again after each
restart. If others succeed meanwhile, the log names it as probably bad.
"""

import asyncio
import logging
import math
from collections import deque
from collections.abc import Callable, Hashable

from walrusmq.client.failures.policy import Tries
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.timing.backoff import Backoff

FIRST_PROBE_S = 0.1
LAST_PROBE_S = 5.0
"""The longest pause of a line."""
OUTAGE_WARNING_S = 30.0
SUSPICIOUS_FAILURES = 3
"""How often a record fails while others succeed, before the log calls it bad. A pool may hold dead connections."""

log = logging.getLogger("walrusmq.client")


class Outage[T: Tries]:
    """Each line tries one of its records after each pause, in turn. ``make_ready`` gets that record."""

    def __init__(self, make_ready: Callable[[T], None], subject: str = "process()") -> None:
        """``subject`` is what the log calls the consumer."""
        self._make_ready = make_ready
        self._subject = subject
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[Hashable, deque[T]] = {}

        self.refused = 0
        """How many records have met the outage since the last success."""
        self._worked_at = -math.inf
        """When the latest successful attempt began."""

        self._began_at = math.inf
        self._warned_at = -math.inf
        self._suspected_at = -math.inf
        self._explained_at = -math.inf

    def note_success(self, attempt_at: float) -> None:
        """Note that a record has been handled, by an attempt that began then."""
        self.refused = 0
        if attempt_at > self._worked_at:
            self._worked_at = attempt_at

    def add(self, item: T) -> None:
        """Hold a record back."""
        self._warn(item)
        if not item.has_met_outage:
            item.has_met_outage = True
            item.met_outage_at = clocks.steady_s()
            item.lone_failures = 0
            self.refused += 1
        elif self._worked_at > item.met_outage_at:
            self._suspect(item)
        if item.is_outage_by_cause:
            self._explain_cause(item)

        if item.line not in self._waiting:
            items = self._waiting[item.line] = deque()
            backoff = Backoff(FIRST_PROBE_S, LAST_PROBE_S)
            self._loop.call_later(backoff.advance_s(), self._probe, item, items, backoff)
        self._waiting[item.line].append(item)

    def end(self, item: T) -> None:
        """Note that an attempt has ended without one of those errors. If the one before had one, release the line."""
        if not item.has_met_outage:
            return

        item.has_met_outage = False
        for other in self._waiting.pop(item.line, ()):
            self._make_ready(other)

        if not any(self._waiting.values()) and self._began_at < math.inf:
            log.warning("%s carries on after an outage of %.1f s", self._subject, clocks.steady_s() - self._began_at)
            self._began_at = math.inf
            self._warned_at = -math.inf

    def _probe(self, last: T, items: deque[T], backoff: Backoff) -> None:
        """The pauses go on growing while the ``last`` record that was tried is still in its attempt."""
        if self._waiting.get(last.line) is not items:
            return

        while items and items[0].is_stale:
            items.popleft()

        if items:
            last = items.popleft()
            self._make_ready(last)
        elif last.is_stale:
            del self._waiting[last.line]
            return
        self._loop.call_later(backoff.advance_s(), self._probe, last, items, backoff)

    def _explain_cause(self, item: T) -> None:
        """Log that the error is none of the ``outage_errors`` itself. The handler may mean to give its record up."""
        now = clocks.steady_s()
        if now - self._explained_at >= OUTAGE_WARNING_S:
            self._explained_at = now
            log.warning(
                "the failure of %s counts as an outage only because of its cause: %r. If that record is at fault, use"
                " `raise ... from None` in the handler. Otherwise it is tried until it succeeds",
                *(item, item.outage_error),
            )

    def _suspect(self, item: T) -> None:
        item.lone_failures += 1
        now = clocks.steady_s()
        if item.lone_failures >= SUSPICIOUS_FAILURES and now - self._suspected_at >= OUTAGE_WARNING_S:
            self._suspected_at = now
            log.warning(
                "%s is probably a bad record: it keeps failing with %r while others succeed, and holds up the commit."
                " To skip it, let the handler return for it. To make it a dead letter, raise an error `from None` that"
                " isn't one of the outage_errors",
                *(item, item.outage_error),
            )

    def _warn(self, item: T) -> None:
        now = clocks.steady_s()
        self._began_at = min(self._began_at, now)
        if now - self._warned_at >= OUTAGE_WARNING_S:
            self._warned_at = now
            log.warning(
                "%s waits out an outage, and gives no record up: %s failed with %r",
                *(self._subject, item, item.outage_error),
            )
