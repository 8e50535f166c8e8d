"""What has become of each record: which disks have had it, and what clients were told about it."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from simulation.brokers.machine import Machine

type Where = tuple[str, int]
"""A topic's name and a partition."""

MARK = re.compile(rb"<record (\d+)>")
"""Each record's value begins with such a mark, so a record can be found in any file, whatever its format."""


@dataclass(eq=False, slots=True)
class Transaction:
    """What is known of how a transaction has ended."""

    producer: str
    number: int
    may_commit: bool = False
    """Whether its producer has asked to commit it."""
    is_reported: bool = False
    """Whether its producer was told that the commit has succeeded."""
    is_committed: bool | None = None
    evidence: str = ""

    def __str__(self) -> str:
        return f"transaction {self.number} of {self.producer}"


@dataclass(eq=False, slots=True)
class Sent:
    """A record, or a commit of an offset."""

    number: int
    where: Where
    producer: str
    key: bytes | None = None
    transaction: Transaction | None = None
    offset: int | None = None
    """Set once the record is promised: acknowledged, shown to a consumer, or sealed."""
    placed_at: int | None = None
    """The only offset that the record may get, if its batch names one."""
    refusal: int = 0
    """The error code with which a node declared the record not written, or 0."""
    written: set[int] = field(default_factory=set)
    synced: set[int] = field(default_factory=set)
    """The machines that have ever synced the record. Likewise, `written` has those that have ever written it."""
    at_risk: set[int] = field(default_factory=set)
    """The machines whose present copy of the record isn't synced."""
    lost: set[int] = field(default_factory=set)
    spare: set[int] = field(default_factory=set)
    """The machines that have copied the record for a seal that isn't committed yet. A failover ignores these copies."""
    is_forfeit: bool = False
    """Whether so many disks have lost the record that the guarantees no longer cover it."""
    keeps_offset_spent: bool = False
    """Whether the node can detect the record's loss. If so, it must not reuse the offset, even of a forfeit record."""

    @property
    def mark(self) -> str:
        return f"<record {self.number}>"

    def __repr__(self) -> str:
        return f"record {self.number} of {self.producer}"


@dataclass(slots=True)
class Promised:
    """What clients were told about a partition."""

    by_offset: dict[int, Sent] = field(default_factory=dict)
    end: int = 0
    """The highest high watermark that anybody has seen."""
    is_shaky: bool = False
    """Whether the open segment has forfeit records, so that its high watermark promises nothing."""


class Records:
    """All records of a run."""

    def __init__(self, min_insync: int) -> None:
        self.all: list[Sent] = []
        self.promised: dict[Where, Promised] = {}
        self.forfeits = 0
        """How often records have become forfeit. Offsets may go back then."""
        self._min_insync = min_insync

    def new(self, where: Where, producer: str, key: bytes | None = None) -> Sent:
        self.all.append(Sent(len(self.all), where, producer, key))
        return self.all[-1]

    def found_in(self, data: bytes | bytearray) -> Iterator[Sent]:
        """The records whose marks are in these bytes."""
        return (self.all[number] for number in map(int, MARK.findall(data)) if number < len(self.all))

    def lose(self, machine: Machine, records: list[Sent]) -> None:
        """A disk may no longer have these records."""
        for record in records:
            if machine.number in record.written and not record.is_forfeit:
                record.lost.add(machine.number)
                if record.lost >= record.written - record.spare and len(record.lost) >= self._min_insync:
                    record.is_forfeit = True
                    self.shake(record.where)

    def shake(self, where: Where) -> None:
        """The partition may have lost its end. Only the records that aren't forfeit are still promised."""
        self.forfeits += 1
        if promised := self.promised.get(where):
            kept = (offset for offset, each in promised.by_offset.items() if not each.is_forfeit)
            promised.end = max(kept, default=-1) + 1
            promised.is_shaky = True
