"""A node's clock. It starts at a random value, runs slightly fast or slow, and resets when the machine restarts."""

from random import Random

from simulation.events import US_PER_S, EventQueue

MAX_DRIFT_PPM = 10_000
"""One percent: hundreds of times the drift of a quartz clock, but well within what `lease.margin.ms` covers."""
MAX_BEGIN_S = 1_000_000
"""A machine may have been up for some days."""

PPM = 1_000_000


class DriftingClock:
    """Seconds as a node reads them. Never goes back while the machine is up."""

    def __init__(self, events: EventQueue, random: Random) -> None:
        self._events = events
        self._begin_us = events.now_us
        self._begin_s = random.randrange(MAX_BEGIN_S)
        self._rate = 1 + random.randint(-MAX_DRIFT_PPM, MAX_DRIFT_PPM) / PPM

    def now_s(self) -> float:
        """What the node's clock shows."""
        return self._begin_s + (self._events.now_us - self._begin_us) / US_PER_S * self._rate
