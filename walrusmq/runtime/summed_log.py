"""A log for events that an operator must be able to find later, and that sums them up when they come in a storm."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter

#: The limits apply to this long a time, at the end of which the rest is summed up.
WINDOW_S = 10.0
#: The limit on the sources that are counted one by one in a window, and on those that its summary names.
MAX_SOURCES = 1000
MAX_NAMED_SOURCES = 5
#: Clients choose the names in these lines, so they are cut to this length.
MAX_TEXT_LENGTH = 255


def shortened(text: str) -> str:
    """Cut a text that a client has chosen."""
    return text if len(text) <= MAX_TEXT_LENGTH else f"{text[: MAX_TEXT_LENGTH - 1]}…"


class SummedLog:
    """Logs a few lines for each source, such as a group, so that one busy source doesn't hide the others.

    Unlike `LogBudget`, it says whose lines were left out, and doesn't wait for another line to say so.
    """

    def __init__(self, logger: logging.Logger, events: str, *, lines: int, lines_per_source: int) -> None:
        """``events`` names them in the summary, in the plural. The limits are for one window."""
        self._logger = logger
        self._events = events
        self._max_lines, self._max_per_source = lines, lines_per_source
        self._logged: Counter[str] = Counter()
        self._left_out: Counter[str] = Counter()
        self._lines = self._lines_left_out = 0
        self._timer: asyncio.TimerHandle | None = None

    def log(self, source: str, message: str, level: int = logging.INFO, **fields: object) -> None:
        """Log a line, or count it for the summary. Call it on the event loop."""
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(WINDOW_S, self.flush)
        if self._lines < self._max_lines and self._logged[source] < self._max_per_source:
            self._lines += 1
            self._logged[source] += 1
            self._logger.log(level, "%s", message, extra=fields)
            return
        self._lines_left_out += 1
        if source in self._left_out or len(self._left_out) < MAX_SOURCES:
            self._left_out[source] += 1

    def flush(self) -> None:
        """End the window, and sum up what it has left out."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._lines_left_out:
            most = self._left_out.most_common(MAX_NAMED_SOURCES)
            parts = [f"{source} ({count})" for source, count in most]
            if others := self._lines_left_out - sum(count for _, count in most):
                parts.append(f"others ({others})")
            self._logger.info(
                "%d more %s in the last %.0f s: %s", self._lines_left_out, self._events, WINDOW_S, "; ".join(parts)
            )
        self._logged.clear()
        self._left_out.clear()
        self._lines = self._lines_left_out = 0
