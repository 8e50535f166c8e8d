"""Tracks this node's problems with the object store, for the log, the overview page, ``doctor`` and the metrics."""

import logging

from walrusmq.broker.object_store.bucket import Rejected, UnreadableCopy
from walrusmq.metrics import Metrics
from walrusmq.runtime.limits.log_budget import LogInterval
from walrusmq.runtime.timing.clocks import Clock

logger = logging.getLogger("walrusmq.store")

REPEAT_S = 60.0
"""How often a lasting failure is logged."""
FORGET_S = 120.0
"""A failure is forgotten if it hasn't recurred for this long, because the work may never be tried again."""
REJECTING_S = 2.0
"""The store counts as rejecting a kind of work once it has done so again after this long, with no other outcome."""


class Health:
    """Remembers which kinds of work with the store are failing, and logs each at most once a minute.

    ``what`` names a kind. It completes the sentence "the object store can't ...".
    """

    def __init__(self, clock: Clock, metrics: Metrics) -> None:
        self._clock = clock
        self._metrics = metrics
        self._failures: dict[str, tuple[str, float]] = {}
        self._failing_since_s: dict[str, float] = {}
        self._rejections_s: dict[str, tuple[float, float]] = {}
        """The first and the last time of each unbroken series of `Rejected` errors."""
        self._postponed: set[str] = set()
        """The kinds whose last error from the store may pass."""
        self._repeats = LogInterval(REPEAT_S)
        self._announced: set[str] = set()

    def failed(self, what: str, error: Exception, next_try_s: float = 0.0, *, where: str = "") -> None:
        """``where`` names partitions. Only the log shows it, since ACLs may hide their topics."""
        now_s = self._clock.monotonic()
        self._metrics.store_failures += 1
        if not self.failing_for_s(what):
            self._failing_since_s[what] = now_s
        self._failures[what] = str(error), now_s + next_try_s

        if isinstance(error, Rejected):
            first_s, _ = self._rejections_s.get(what, (now_s, now_s))
            self._rejections_s[what] = first_s, now_s
            self._postponed.discard(what)
        elif not isinstance(error, UnreadableCopy):
            self._rejections_s.pop(what, None)
            self._postponed.add(what)

        if self._repeats.admit(now_s, what):
            self._announced.add(what)
            logger.error("the object store can't %s: %s%s", what, error, f" ({where})" if where else "")

    def worked(self, what: str) -> None:
        self._failures.pop(what, None)
        self._rejections_s.pop(what, None)
        self._postponed.discard(what)
        if what in self._announced:
            self._announced.remove(what)
            logger.info("the object store can %s again", what)

    def is_failing(self, what: str) -> bool:
        """Whether the last attempt at this kind of work has failed."""
        return what in self._failures and self._failures[what][1] > self._clock.monotonic() - FORGET_S

    def is_postponed(self, what: str) -> bool:
        """Whether it has failed with an error of the store that may pass."""
        return what in self._postponed and self.is_failing(what)

    def is_rejected(self, what: str) -> bool:
        """Whether the store keeps rejecting it. See `REJECTING_S`."""
        first_s, last_s = self._rejections_s.get(what, (0.0, 0.0))
        return last_s - first_s >= REJECTING_S

    def forget_rejections(self) -> None:
        """Judge by later attempts only, since the cause may have been mended."""
        self._rejections_s.clear()

    def failing_for_s(self, what: str) -> float:
        """How long this kind of work has failed without a success in between. 0 if it works."""
        return self._clock.monotonic() - self._failing_since_s[what] if self.is_failing(what) else 0.0

    def problems(self) -> list[str]:
        """One line for each thing that fails now."""
        since_s = self._clock.monotonic() - FORGET_S
        return [f"the object store can't {what}: {why}" for what, (why, at) in self._failures.items() if at > since_s]
