"""Starts a part on its first use, so that a process doesn't import or build what it never needs."""

from collections.abc import Callable


class OnDemand[Part]:
    """Call it to get the part, and to start that if necessary. Read `started` to look without starting it.

    ``start`` imports the part, builds it and returns it. It must not ask for the same part. If it raises, the next call
    tries again.
    """

    __slots__ = ("_start", "started")

    def __init__(self, start: Callable[[], Part]) -> None:
        self.started: Part | None = None
        """The part, or None if nothing has needed it yet."""
        self._start = start

    def __call__(self) -> Part:
        if self.started is None:
            self.started = self._start()
        return self.started
