"""Virtual time: an ordered queue of events. Nothing else advances the time, and nothing waits in real time."""

import heapq
from collections.abc import Callable

US_PER_MS = 1_000
US_PER_S = 1_000_000

MAX_EVENTS = 5_000_000
"""A run has tens of thousands of events. One that reaches this limit is stuck in a loop."""

type Action = Callable[[], None]


class EventQueue:
    """Actions and their times, in microseconds since the start. Ties run in the order they were scheduled."""

    def __init__(self) -> None:
        self.now_us = 0
        self.event_count = 0
        self._planned: list[tuple[int, int, Action]] = []
        self._sequence = 0

    def at(self, time_us: int, action: Action) -> None:
        """Schedule an action. If its time has passed, it runs next."""
        self._sequence += 1
        heapq.heappush(self._planned, (max(time_us, self.now_us), self._sequence, action))

    def after(self, delay_us: int, action: Action) -> None:
        """Schedule an action after a delay."""
        assert delay_us >= 0, "time doesn't go back"
        self._sequence += 1
        heapq.heappush(self._planned, (self.now_us + delay_us, self._sequence, action))

    def run_next(self, until_us: int) -> bool:
        """Run the next action that is due by ``until_us``. If there is none, advance to that time and return False."""
        if not self._planned or self._planned[0][0] > until_us:
            self.now_us = max(self.now_us, until_us)
            return False
        self.now_us, _, action = heapq.heappop(self._planned)
        self.event_count += 1
        assert self.event_count <= MAX_EVENTS, "the world goes round in circles"
        action()
        return True
