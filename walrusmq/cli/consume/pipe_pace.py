"""Says how many lines to write to a pipe at a time, so that other workers can have the rest. No I/O."""

AHEAD_S = 1.0
"""The lines in the pipe should keep its reader busy for about this long."""
MAX_LINES = 4096
"""Enough for the fastest reader. If that turns slow, it keeps at most so many from the other workers."""
SAME_TIME = 1.5
"""Two waits count as equally long up to this factor."""


class PipePace:
    """Begins with one line, and doubles that while the reader keeps up."""

    def __init__(self) -> None:
        self.lines = 1
        self._last_wait_s = 0.0

    def note(self, lines: int, wait_s: float) -> None:
        """The reader has taken so many lines after this long.

        A reader that needs no longer for more lines gets more, however slow it is. It works in batches, or only looks
        now and then.
        """
        if wait_s > max(AHEAD_S, SAME_TIME * self._last_wait_s):
            self.lines = max(1, int(lines * AHEAD_S / wait_s))
        elif lines >= self.lines:
            self.lines = min(2 * self.lines, MAX_LINES)
        self._last_wait_s = wait_s
