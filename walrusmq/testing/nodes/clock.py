"""The broker's clock. It shows the real time, whatever a test does to Python's clock, until the test advances it."""

import datetime
from collections.abc import Callable

from walrusmq.runtime.timing import clocks
from walrusmq.runtime.timing.clocks import SystemClock


class Clock(SystemClock):
    """Implements `RemoteClock`, where the methods are documented."""

    def __init__(self, tests_now_ms: Callable[[], int | None] = clocks.mocked_wall_ms) -> None:
        """``tests_now_ms`` reads the test's clock, and gives None if it can't."""
        self._tests_now_ms = tests_now_ms
        self._ahead_ms = 0
        self.before_advance: Callable[[], None] = lambda: None
        """Completes the writes that a strict broker holds back. They belong to the earlier time."""

    def now_ms(self) -> int:
        return clocks.real_wall_ms() + self._ahead_ms

    def _clients_now_ms(self) -> int:
        """The time by the test's clock, which may be mocked.

        A node checks it before it refuses a record's timestamp.
        """
        tests_ms = self._tests_now_ms()
        return self.now_ms() if tests_ms is None else tests_ms + self._ahead_ms

    def advance(self, *, days: float = 0, hours: float = 0, minutes: float = 0, seconds: float = 0) -> None:
        by = datetime.timedelta(days=days, hours=hours, minutes=minutes, seconds=seconds)
        if by < datetime.timedelta(0):
            raise ValueError("the broker's time only moves forward")

        self.before_advance()
        self._ahead_ms += round(by.total_seconds() * 1000)
