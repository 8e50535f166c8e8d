"""A rate limit for log lines, so that a flood of events doesn't fill the log."""

import asyncio
import logging
from collections import Counter
from collections.abc import Hashable

#: The period of a budget that sums up.
SUMMED_S = 10.0
#: The limit on the sources that are counted one by one in a period, and on those that its summary names.
MAX_SOURCES = 1000
MAX_NAMED_SOURCES = 5
#: Clients choose the names in some lines, so they are cut to this length.
MAX_TEXT_LENGTH = 255


def shortened(text: str) -> str:
    """Cut a text that a client has chosen."""
    return text if len(text) <= MAX_TEXT_LENGTH else f"{text[: MAX_TEXT_LENGTH - 1]}…"


class LogInterval:
    """Lets the line about a lasting problem repeat only once in ``interval_s``. Each key has its own interval.

    It remembers `MAX_SOURCES` keys, and then starts over. For a flood of different events, use a `LogBudget`.
    """

    def __init__(self, interval_s: float) -> None:
        self._interval_s = interval_s
        self._due_s: dict[Hashable, float] = {}

    def is_due(self, now_s: float, key: Hashable = None) -> bool:
        """Whether the line may be logged now."""
        return now_s >= self._due_s.get(key, now_s)

    def admit(self, now_s: float, key: Hashable = None) -> bool:
        """Like `is_due`, but also count the line as logged."""
        if not self.is_due(now_s, key):
            return False

        if len(self._due_s) >= MAX_SOURCES:
            self._due_s.clear()
        self._due_s[key] = now_s + self._interval_s
        return True


class LogBudget:
    """Limits how many lines are logged per period. The next line then says how many were left out.

    Use `summed` for events that an operator must be able to find later.
    """

    def __init__(self, max_lines: int, period_s: float = 1.0) -> None:
        self._max_lines = max_lines
        self._max_per_source = max_lines
        self._period_s = period_s

        self._began_s = float("-inf")
        self._lines = 0
        self._left_out = 0
        self._sources: Counter[str] = Counter()
        """How many lines each source has had in this period. Those that were left out are in `_unlogged` instead."""
        self._unlogged: Counter[str] = Counter()
        self._summary: tuple[logging.Logger, str] | None = None
        """The logger of a `summed` budget, and its word for the events."""
        self._timer: asyncio.TimerHandle | None = None

    @classmethod
    def summed(cls, logger: logging.Logger, events: str, *, lines: int, per_source: int) -> LogBudget:
        """A budget that limits each source, such as a group, so that a busy one doesn't hide the others.

        It doesn't wait for a next line. At the end of the period it logs whose lines were left out, and calls them
        ``events``, a plural. Use it on the event loop, and `flush` it when its owner stops.
        """
        budget = cls(lines, SUMMED_S)
        budget._max_per_source = per_source
        budget._summary = (logger, events)
        return budget

    def admits(self, source: str) -> bool:
        """For a `summed` budget: whether a line of this source may be logged now."""
        return self.admit(asyncio.get_running_loop().time(), source) is not None

    def admit(self, now_s: float, source: str = "") -> str | None:
        """Return None if the line must be dropped, or else a suffix for it, which reports any lines dropped before."""
        if now_s - self._began_s >= self._period_s:
            self.flush()
            self._began_s = now_s

        if self._lines < self._max_lines and self._sources[source] < self._max_per_source:
            self._lines += 1
            self._sources[source] += 1
            if self._summary is not None:
                return ""
            left_out = self._left_out
            self._left_out = 0
            return f" ({left_out} similar lines suppressed)" if left_out else ""

        self._left_out += 1
        if self._summary is not None:
            if source in self._unlogged or len(self._unlogged) < MAX_SOURCES:
                self._unlogged[source] += 1
            if self._timer is None:
                self._timer = asyncio.get_running_loop().call_later(self._began_s + self._period_s - now_s, self.flush)
        return None

    def flush(self) -> None:
        """End the period. A `summed` budget logs what it has left out."""
        self._began_s = float("-inf")
        self._lines = 0
        self._sources.clear()
        if self._summary is None or self._timer is None:
            return

        self._timer.cancel()
        logger, events = self._summary
        most = self._unlogged.most_common(MAX_NAMED_SOURCES)
        parts = [f"{source} ({count})" for source, count in most]
        if others := self._left_out - sum(count for _, count in most):
            parts.append(f"others ({others})")
        logger.info("%d more %s in the last %.0f s: %s", self._left_out, events, self._period_s, "; ".join(parts))

        self._timer = None
        self._left_out = 0
        self._unlogged.clear()
