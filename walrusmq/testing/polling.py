"""Paces the kit's waits, so that they leave the broker to the service that they wait for."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from walrusmq.runtime.timing import clocks

POLL_S = 0.005
"""The shortest pause between two looks."""
PAUSE_PER_COST = 10
"""A pause lasts this many times as long as the look before it has kept a broker busy."""
MAX_PAUSE_S = 2.0
"""A look may also be long because it has waited, as for a new leader."""


class Stopwatch:
    """Adds up the durations of ``with`` blocks."""

    def __init__(self) -> None:
        self._total_s = 0.0

    def read_s(self) -> float:
        """The sum so far."""
        return self._total_s

    @contextmanager
    def running(self) -> Iterator[None]:
        """Count the duration of a ``with`` block."""
        began_s = clocks.steady_s()
        try:
            yield
        finally:
            self._total_s += clocks.steady_s() - began_s


BROKER_CALLS = Stopwatch()
"""The time that this process has spent in calls to its test brokers."""


class Polling:
    """The deadline and the pauses of one wait. ``read_cost_s`` is the clock that a look's cost is measured by."""

    def __init__(self, timeout_s: float, read_cost_s: Callable[[], float] | None = None) -> None:
        self.ends_s = clocks.steady_s() + timeout_s
        self._read_cost_s = read_cost_s or clocks.steady_s
        self._cost_s = 0.0

    @property
    def is_over(self) -> bool:
        """Whether the time has run out."""
        return not clocks.steady_s() <= self.ends_s  # true for a timeout of NaN, too

    @contextmanager
    def looking(self) -> Iterator[None]:
        """Measure one look."""
        before_s = self._read_cost_s()
        yield
        self._cost_s = self._read_cost_s() - before_s

    @property
    def pause_s(self) -> float:
        """How long to pause before the next look. The last look comes at the deadline."""
        left_s = self.ends_s - clocks.steady_s()
        return max(POLL_S, min(PAUSE_PER_COST * self._cost_s, MAX_PAUSE_S, left_s))
