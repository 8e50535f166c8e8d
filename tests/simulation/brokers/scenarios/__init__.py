"""Scripts for orders of events that random seeds rarely reach. Importing this package adds them all to `PLANS`."""

from simulation.brokers.scenarios import (
    clocks,
    disks,
    drops,
    failovers,
    flipped_bits,
    freezes,
    leases,
    links,
    lost_markers,
    nearby,
    one_replica,
    repairs,
    rotations,
    schemas,
    slowness,
)
from simulation.brokers.scene import PLANS

__all__ = [
    "PLANS",
    "clocks",
    "disks",
    "drops",
    "failovers",
    "flipped_bits",
    "freezes",
    "leases",
    "links",
    "lost_markers",
    "nearby",
    "one_replica",
    "repairs",
    "rotations",
    "schemas",
    "slowness",
]
