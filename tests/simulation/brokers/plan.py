"""The parameters that a seed determines before the run: the cluster, its topics, and the frequency of faults."""

from dataclasses import dataclass, field, replace
from random import Random

from simulation.events import US_PER_S

ROTATING, COMPACTED, EXPIRING = "rotating", "compacted", "expiring"
TOPICS = {
    ROTATING: (2, {}),
    COMPACTED: (1, {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.1"}),
    EXPIRING: (1, {"retention.ms": "4000"}),
}
"""The number of partitions and the configs, by name."""
ONE_DISK_FRACTION = 0.25
"""The fraction of the seeds with damage in which all partitions have one replica on one node, and share its journal."""
CROWDED_FRACTION = 0.02
"""The fraction of the seeds that have hundreds of partitions (see `crowd`). Each costs as much as ten other seeds."""
HEALTHY_FRACTION = 0.1
SLOW_FRACTION = 0.04
"""The fraction of the seeds whose disks are slow together (see `slow_disks`)."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The parameters of one run. Scenarios start from these defaults, and random seeds use `draw_plan`."""

    nodes: int = 3
    copies: int = 3
    fsync: str = "batch"
    topics: tuple[str, ...] = (ROTATING,)
    assigned: tuple[int, ...] = ()
    """If given, each topic has one partition, on these nodes. Otherwise the cluster places the partitions."""
    segment_entries: int = 1_000
    lease_ms: int = 3_000
    rejoin_ms: int = 1_000
    repair_delay_ms: int = 3_000
    snapshot_entries: int = 5_000
    """How often the metadata log takes a snapshot."""
    reading_us: int = 0
    """The time that passes whenever a node reads its clock."""
    think_s: float = 0.3
    """The mean pause of a producer."""
    fault_gap_us: int = US_PER_S
    """The mean time between two faults."""
    turmoil_us: int = 0
    patience_us: int = 40 * US_PER_S
    """How long the world waits for a condition, such as a finished repair, before the run fails."""
    has_transactions: bool = False
    local_retention_bytes: int | None = None
    """None without an object store."""
    sync_us: int = 0
    """How much longer than usual each sync takes. A disk serves ``sync_lanes`` at once, and the others wait."""
    sync_lanes: int = 1
    journal_bytes: int = 3_072
    """The size at which the journal is flushed."""
    checkpoint_bytes: int = 600
    has_damage: bool = False
    """Whether synced files get damaged or lost (see `damage`)."""
    crowd: int = 0
    """The number of partitions in a crowded seed (see `crowd`), or 0 in any other seed."""
    is_healthy: bool = False
    """Whether nothing fails, and some clients are `careless`."""
    slow_sync_us: int = field(default=0, repr=False)
    """How long a sync takes while the disks are slow (see `slow_disks`), or 0 in any other seed."""
    min_merged: int = 16
    """The shortest run of segments that compaction merges. If it is low, half of the keys are never written again."""
    has_registry: bool = field(default=False, repr=False)
    """Only scenarios have a schema registry (see `registry`)."""

    racks: str = field(default="", repr=False)
    """A letter for the rack of each node of a scenario."""

    def partitions(self, topic: str) -> int:
        return 1 if self.assigned else TOPICS[topic][0]

    @property
    def min_insync(self) -> int:
        return 2 if self.copies >= 3 else 1


def draw_plan(chance: Random) -> Plan:
    if chance.random() < CROWDED_FRACTION:
        return draw_crowded_plan(chance)
    plan = Plan(
        sync_us=chance.choice([0, 0, 1_000, 5_000]),
        sync_lanes=chance.choice([1, 4]),
        nodes=chance.choice([3, 3, 3, 3, 4, 4, 5]),
        copies=chance.choice([3, 3, 3, 3, 3, 1]),
        fsync=chance.choice(["batch", "interval"]),
        topics=(ROTATING, chance.choice([COMPACTED, COMPACTED, EXPIRING])),
        segment_entries=chance.choice([3, 6, 12, 30]),
        lease_ms=chance.choice([1_500, 3_000]),
        rejoin_ms=chance.choice([200, 1_000]),
        repair_delay_ms=chance.choice([500, 3_000]),
        snapshot_entries=chance.choice([15, 5_000]),
        reading_us=chance.choice([0, 0, 0, 20]),
        think_s=chance.choice([0.5, 1.0]),
        fault_gap_us=chance.choice([250_000, 500_000, 1_000_000]),
        turmoil_us=chance.randint(3, 7) * US_PER_S,
        has_transactions=chance.random() < 0.5,
        local_retention_bytes=chance.choice([None, None, None, None, 0, 1_000]),
        is_healthy=chance.random() < HEALTHY_FRACTION,
        has_damage=chance.random() < 0.5,
        min_merged=2,
    )
    if plan.has_damage and chance.random() < ONE_DISK_FRACTION:
        return replace(
            plan, nodes=3, copies=1, fsync="batch", assigned=(2,), has_transactions=False, journal_bytes=1 << 16,
            think_s=0.15, sync_us=5_000, segment_entries=1_000, turmoil_us=3 * US_PER_S,
            checkpoint_bytes=chance.choice([600, 1 << 20, 1 << 20]),
        )  # fmt: skip
    if chance.random() > 1 - SLOW_FRACTION:
        return replace(
            plan, slow_sync_us=chance.choice([350_000, 700_000, 1_200_000, 2_000_000, 2_800_000]), copies=3,
            lease_ms=3_000, think_s=2.0, has_damage=False, is_healthy=False, patience_us=300 * US_PER_S,
        )  # fmt: skip
    return plan


def draw_crowded_plan(chance: Random) -> Plan:
    lanes = chance.choice([1, 4, 64])
    return Plan(
        crowd=chance.choice([200, 300]),
        sync_us=chance.choice([5_000, 15_000] if lanes == 1 else [15_000, 30_000]),
        sync_lanes=lanes,
        patience_us=120 * US_PER_S,
    )
