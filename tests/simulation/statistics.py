"""Counts of what happened in a world, which can be summed over many worlds."""

from collections import Counter
from dataclasses import dataclass, field, fields

from simulation.events import US_PER_S

US_PER_HOUR = 3_600 * US_PER_S


@dataclass(slots=True)
class Statistics:
    """Counts of one world, or of many."""

    worlds: int = 0
    virtual_us: int = 0
    events: int = 0
    elections: int = 0
    committed: int = 0
    acknowledged: int = 0
    refused: int = 0
    unknown: int = 0
    reads: int = 0
    changes: int = 0
    sessions_given_up: int = 0
    snapshots_taken: int = 0
    snapshots_installed: int = 0
    packets_lost: int = 0
    packets_doubled: int = 0
    packets_late: int = 0
    failed_syncs: int = 0
    lost_rounds: int = 0
    rollovers: int = 0
    moves: int = 0
    """Rollovers after which another node leads."""
    drops_proposed: int = 0
    merges: int = 0
    records_read: int = 0
    records_read_on_followers: int = 0
    records_accepted: int = 0
    """The records that a share group's workers have accepted."""
    transactions: int = 0
    placed_batches: int = 0
    faults: Counter[str] = field(default_factory=Counter)
    """How often each kind of fault has been injected."""

    def add(self, other: Statistics) -> None:
        """Add another world's counts."""
        for each in fields(self):
            if each.name != "faults":
                setattr(self, each.name, getattr(self, each.name) + getattr(other, each.name))
        self.faults.update(other.faults)

    def lines(self) -> list[str]:
        """All figures, a line each."""
        lines = [f"{'virtual hours':<28} {self.virtual_us / US_PER_HOUR:,.2f}"]
        for each in fields(self):
            if each.name not in ("faults", "virtual_us"):
                lines.append(f"{each.name.replace('_', ' '):<28} {getattr(self, each.name):,}")
        lines.append(f"{'faults injected':<28} {self.faults.total():,}")
        lines += [f"  {kind:<26} {count:,}" for kind, count in sorted(self.faults.items())]
        return lines
