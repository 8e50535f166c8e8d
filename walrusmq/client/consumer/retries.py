"""Decides when an item of `Consumer.process` gets its next attempt.

A failure that the program hasn't named may be poison or an outage. So while most attempts fail, a *last* attempt needs
one of a few *places*, and keeps it for a while if it fails. Dead letters then come no faster than if each worker had
waited out its record's retries, but first attempts go on.
"""

import asyncio
import logging
import math
from collections import deque
from collections.abc import Callable

from walrusmq.client.consumer.attempts import Attempts, Outcome
from walrusmq.client.consumer.positions import Position
from walrusmq.client.consumer.window import Item
from walrusmq.client.handlers import LAST_RETRY_S
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.timing.backoff import Backoff

FIRST_RETRY_S = 0.1
RECENT_ATTEMPTS = 32
MOST = 0.5
LAST_PROBE_S = 5.0
"""The longest pause of a partition during an outage."""
OUTAGE_WARNING_S = 30.0
SUSPICIOUS_FAILURES = 3
"""How often a record fails while others succeed, before the log calls it bad. A pool may hold dead connections."""

log = logging.getLogger("walrusmq.client")


class Retries:
    """Holds the items between their attempts. ``make_ready`` gets each when it is due."""

    def __init__(self, attempts: Attempts, places: int, make_ready: Callable[[Item], None]) -> None:
        self._attempts = attempts
        self._make_ready = make_ready
        self._loop = asyncio.get_running_loop()
        self._outage = Outage(make_ready)

        self._failing_share = 0.0
        """A moving average over about `RECENT_ATTEMPTS`."""
        self._places = places
        self._max_refused = max(places, RECENT_ATTEMPTS)
        self._due: dict[Item, None] = {}
        """The items that wait for a place, in order."""
        self._placed: set[Item] = set()
        """The items whose last attempt is ready or running."""

    @property
    def is_all_down(self) -> bool:
        """Whether many records have met an outage, and none has been handled since."""
        return self._outage.refused >= self._max_refused

    def follow(self, item: Item, outcome: Outcome) -> None:
        """Note how an attempt has ended, and plan the next."""
        if outcome is Outcome.HANDLED:
            self.note_success(item)
        elif outcome is Outcome.OUTAGE:
            self._outage.add(item, self._attempts.outage)
            if self._attempts.is_outage_by_cause:
                self._outage.explain_cause(item, self._attempts.outage)
        elif outcome is Outcome.VOID:
            self._loop.call_soon(self._make_ready, item)
        else:
            self._count_failure(item, outcome)

        if item.has_met_outage and outcome not in (Outcome.OUTAGE, Outcome.VOID):
            self._outage.end(item)

        self._placed.discard(item)
        if self._due:
            self.fill_places()

    def note_success(self, item: Item) -> None:
        """All that `follow` does for an item that has never failed. This needs no event loop."""
        self._failing_share -= self._failing_share / RECENT_ATTEMPTS
        self._outage.note_success(item)

    def _count_failure(self, item: Item, outcome: Outcome) -> None:
        self._failing_share += (1 - self._failing_share) / RECENT_ATTEMPTS

        if outcome is Outcome.FAILED:
            item.backoff = item.backoff or Backoff(FIRST_RETRY_S, LAST_RETRY_S)
            pause_s = item.backoff.advance_s()
            item.retried_s += clocks.steady_s() - item.attempt_at + pause_s
            self._loop.call_later(pause_s, self._end_pause, item)
        elif item in self._placed:
            self._places -= 1
            self._loop.call_later(item.retried_s, self._return_place)

    def _end_pause(self, item: Item) -> None:
        if self._attempts.is_last_next(item):
            self._due[item] = None
            self.fill_places()
        else:
            self._make_ready(item)

    def _return_place(self) -> None:
        self._places += 1
        self.fill_places()

    def fill_places(self) -> None:
        """Let due last attempts begin. Call this after a pause or a move too, since those free their places."""
        if not self._due:
            return

        self._placed = {item for item in self._placed if not item.is_stale}
        free = self._places - sum(not item.position.holds for item in self._placed)
        is_rationed = self._failing_share > MOST

        chosen = []
        for item in self._due:
            if item.is_stale or not is_rationed:
                chosen.append(item)
            elif free <= 0:
                break
            elif not item.position.holds:
                free -= 1
                self._placed.add(item)
                chosen.append(item)

        for item in chosen:
            del self._due[item]
            self._make_ready(item)


class Outage:
    """The items that have met one of the ``outage_errors``. Each partition tries one after each pause, in turn."""

    def __init__(self, make_ready: Callable[[Item], None]) -> None:
        self._make_ready = make_ready
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[Position, deque[Item]] = {}

        self.refused = 0
        """How many items have met the outage since the last success."""
        self._worked_at = -math.inf
        """When the latest successful attempt began."""

        self._began_at = math.inf
        self._warned_at = -math.inf
        self._suspected_at = -math.inf
        self._explained_at = -math.inf

    def note_success(self, item: Item) -> None:
        """Note that an item has been handled."""
        self.refused = 0
        if item.attempt_at > self._worked_at:
            self._worked_at = item.attempt_at

    def add(self, item: Item, error: str) -> None:
        """Hold an item back."""
        self._warn(item, error)
        if not item.has_met_outage:
            item.has_met_outage = True
            item.met_outage_at = clocks.steady_s()
            item.lone_failures = 0
            self.refused += 1
        elif self._worked_at > item.met_outage_at:
            self._suspect(item, error)

        if item.position not in self._waiting:
            items = self._waiting[item.position] = deque()
            backoff = Backoff(FIRST_RETRY_S, LAST_PROBE_S)
            self._loop.call_later(backoff.advance_s(), self._probe, item.position, items, backoff)
        self._waiting[item.position].append(item)

    def explain_cause(self, item: Item, error: str) -> None:
        """Log that an item's error is none of the ``outage_errors`` itself. The handler may mean to give it up."""
        now = clocks.steady_s()
        if now - self._explained_at >= OUTAGE_WARNING_S:
            self._explained_at = now
            log.warning(
                "the failure of %s counts as an outage only because of its cause: %r. If that record is at fault, use"
                " `raise ... from None` in the handler. Otherwise it is tried until it succeeds",
                *(item, error),
            )

    def end(self, item: Item) -> None:
        """Release the partition of an item that has got through."""
        item.has_met_outage = False
        for other in self._waiting.pop(item.position, ()):
            self._make_ready(other)

        if not any(self._waiting.values()) and self._began_at < math.inf:
            log.warning("process() carries on after an outage of %.1f s", clocks.steady_s() - self._began_at)
            self._began_at = math.inf
            self._warned_at = -math.inf

    def _probe(self, position: Position, items: deque[Item], backoff: Backoff) -> None:
        if self._waiting.get(position) is not items:
            return

        while items and items[0].is_stale:
            items.popleft()

        if items:
            self._make_ready(items.popleft())
        elif not position.is_shared:
            del self._waiting[position]
            return
        self._loop.call_later(backoff.advance_s(), self._probe, position, items, backoff)

    def _suspect(self, item: Item, error: str) -> None:
        item.lone_failures += 1
        now = clocks.steady_s()
        if item.lone_failures >= SUSPICIOUS_FAILURES and now - self._suspected_at >= OUTAGE_WARNING_S:
            self._suspected_at = now
            log.warning(
                "%s is probably a bad record: it keeps failing with %r while others succeed, and holds up the commit."
                " To skip it, let the handler return for it. To make it a dead letter, raise an error `from None` that"
                " isn't one of the outage_errors",
                *(item, error),
            )

    def _warn(self, item: Item, error: str) -> None:
        now = clocks.steady_s()
        self._began_at = min(self._began_at, now)
        if now - self._warned_at >= OUTAGE_WARNING_S:
            self._warned_at = now
            log.warning("process() waits out an outage, and gives no record up: %s failed with %r", item, error)
