"""A rate limit for log lines, so that a flood of events doesn't fill the log."""

from __future__ import annotations


class LogBudget:
    """Limits how many lines are logged per period. The next line then says how many were left out."""

    __slots__ = ("_began_s", "_left_out", "_lines", "_max_lines", "_period_s")

    def __init__(self, max_lines: int, period_s: float = 1.0) -> None:
        self._max_lines, self._period_s = max_lines, period_s
        self._began_s = float("-inf")
        self._lines = 0
        self._left_out = 0

    def admit(self, now_s: float) -> str | None:
        """Return None if the line must be dropped, or else a suffix for it, which reports any lines dropped before."""
        if now_s - self._began_s >= self._period_s:
            self._began_s, self._lines = now_s, 0
        if self._lines >= self._max_lines:
            self._left_out += 1
            return None
        self._lines += 1
        left_out, self._left_out = self._left_out, 0
        return f" ({left_out} similar lines suppressed)" if left_out else ""
