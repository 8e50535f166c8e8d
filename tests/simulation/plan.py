"""The parameters that a seed determines: the group's size, and the length and severity of the turmoil."""

from dataclasses import dataclass
from random import Random

from simulation.disk import Wear
from simulation.events import US_PER_MS, US_PER_S
from simulation.network import Weather

FOUNDERS = (3, 3, 3, 3, 5, 5, 4, 2, 1)
"""The initial number of voters. Repeated values are more likely."""


@dataclass(frozen=True, slots=True)
class Plan:
    """Times in microseconds, chances between 0 and 1."""

    founders: int
    turmoil_us: int
    clients: int
    think_us: int
    """A client's mean time between two operations."""
    fault_gap_us: int
    """The mean time between two faults."""
    change_gap_us: int
    """The mean time between the administrator's requests."""
    harshness: float
    """How likely it is that a packet is lost, a sync fails, or a machine fails at a bad moment."""
    message_bytes: int
    """The size limit of a message: enough for one entry, a dozen, or all."""
    weather: Weather
    wear: Wear


def draw_plan(random: Random) -> Plan:
    """The plan of a seed."""
    harshness = random.choice((0.0, 0.3, 1.0, 1.0))
    return Plan(
        founders=random.choice(FOUNDERS),
        turmoil_us=random.randint(5, 11) * US_PER_S,
        clients=random.randint(3, 5),
        think_us=random.choice((40, 80, 160)) * US_PER_MS,
        fault_gap_us=random.choice((150, 400, 1_000)) * US_PER_MS,
        change_gap_us=random.choice((600, 1_500, 4_000)) * US_PER_MS,
        harshness=harshness,
        message_bytes=random.choice((1, 200, 10_000)),
        weather=Weather(
            lost=0.2 * harshness * random.random(),
            doubled=0.2 * harshness * random.random(),
            late=0.2 * harshness * random.random(),
            delay_us=(200, random.choice((2_000, 10_000, 60_000))),
            late_us=(50_000, random.choice((300_000, 3_000_000))),
        ),
        wear=Wear(
            sync_us=(200, random.choice((2_000, 20_000))),
            slow=0.1 * harshness * random.random(),
            slow_us=(50_000, random.choice((300_000, 2_000_000))),
            failing=0.05 * harshness * random.random(),
        ),
    )
