"""The *waypoints* of ``walrusmq copy``, which map copied records to their source offsets. No I/O."""

import dataclasses
import json
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, replace

from walrusmq.protocol.records.header import MAX_SEQUENCE

FORMAT = 1
MAX_RECORDS = 100_000
"""The most records that one waypoint covers. This bounds the work of resuming, which scans from the last waypoint."""

KEPT_OFFSETS = "/kept-offsets"
"""Ends the `Waypoint.origin` of a copy that keeps offsets. Older versions then refuse that topic, but no other."""

type TopicKey = tuple[str, str]
"""A topic of the target: its name and id."""
Key = tuple[str, str, int]
"""A partition of the target: its topic's name and id, and its number."""


@dataclass(slots=True, frozen=True)
class Waypoint:
    """A plan that says which source records are written to a target partition, starting at ``target_offset``.

    The plan applies until the partition's next waypoint.

    A waypoint is stored before its records are written. Only the target partition itself shows how many have arrived.
    """

    key: Key
    number: int
    """The partition's waypoints are numbered from 0. Of two with the same number, the first one counts."""
    run: str
    """Which run of the command wrote it."""
    origin: str
    """The ids of the source's cluster and topic."""
    source_offset: int
    """All records before this offset have been copied."""
    target_offset: int
    producer_id: int
    sequence: int
    """The sequence number of the first record."""
    steps: tuple[int, ...] = (0,)
    """Alternating counts of source offsets to skip and to copy. All offsets after the last skip are copied."""
    room: int = 0
    """How many records may be written under this waypoint. It is 0 in the last waypoint of a finished run."""
    is_repair: bool = False
    """Whether the records are recreated tombstones that the source has removed. They have no source offsets."""
    has_unchecked_keys: bool = True
    """Whether source offsets were skipped since the keys were last compared, so that tombstones may be missing.

    It defaults to true for the waypoints of earlier versions, which lack this field.
    """
    hole: tuple[int, ...] = ()
    """The latest range that the source deleted before it was copied: (source start, source end, target offset)."""
    turn: int = 0
    """How often the topic's records have changed their direction. A waypoint of a new turn begins a new chain."""
    is_exact: bool = False
    """Whether the copy stops at a record that would get another offset."""
    marks_commits: bool = False
    """Whether each offset that was copied to this partition without a text of its own has the copy's mark."""

    @property
    def source(self) -> str:
        """The `origin` without the mode."""
        return self.origin.removesuffix(KEPT_OFFSETS)

    @property
    def keeps_offsets(self) -> bool:
        """Whether each record has its source offset on the target. Such a waypoint plans nothing."""
        return self.origin.endswith(KEPT_OFFSETS)

    def encode(self) -> bytes:
        """The value of its record in the journal."""
        return json.dumps({"format": FORMAT, **asdict(self)}, separators=(",", ":")).encode()

    @classmethod
    def decode(cls, value: bytes | None) -> Waypoint:
        """Parse the value of a journal record. Raises ValueError."""
        try:
            fields = json.loads(value or b"")
            is_known = fields.pop("format") == FORMAT
            name, topic_id, partition = fields.pop("key")
            steps = tuple(fields.pop("steps"))
            hole = tuple(fields.pop("hole", ()))
            waypoint = cls(key=(name, topic_id, partition), steps=steps, hole=hole, **fields)
        except (TypeError, KeyError, AttributeError, RecursionError) as error:
            raise ValueError("not a waypoint") from error

        counts = [getattr(waypoint, each.name) for each in dataclasses.fields(cls) if each.type is int]
        has_numbers = all(type(number) is int and number >= 0 for number in (partition, *counts, *steps, *hole))
        has_lengths = len(hole) in (0, 3) and len(steps) % 2 == 1
        has_names = type(name) is str and type(topic_id) is str and type(waypoint.origin) is str
        if not (is_known and has_numbers and has_lengths and has_names):
            raise ValueError("not a waypoint")
        return waypoint

    def runs(self) -> Iterator[range]:
        """The planned source offsets."""
        offset = self.source_offset
        for skipped, taken in zip(self.steps[::2], (*self.steps[1::2], MAX_RECORDS), strict=True):
            start = offset + skipped
            offset = start + taken
            yield range(start, offset)

    def source_offsets(self, first: int, count: int) -> list[int]:
        """The source offsets of ``count`` records, starting at index ``first``."""
        if self.is_repair:
            return []

        offsets: list[int] = []
        for run in self.runs():
            offsets += run[first : first + count - len(offsets)]
            first = max(0, first - len(run))
        return offsets

    def source_after(self, written: int) -> int:
        """The source offset at which to continue after ``written`` records of this waypoint."""
        return self.source_offsets(written - 1, 1)[0] + 1 if written and not self.is_repair else self.source_offset

    def source_at(self, target_offset: int) -> int:
        """The source offset at which a reader continues that has got to this offset of the target."""
        return self.source_after(min(max(target_offset - self.target_offset, 0), self.room))

    def sequence_after(self, written: int) -> int:
        """The sequence number that follows that many records."""
        return (self.sequence + written) & MAX_SEQUENCE

    def count_before(self, source_offset: int) -> int:
        """How many of the planned records come before a source offset."""
        if self.is_repair:
            return self.room
        return sum(min(max(source_offset - run.start, 0), len(run)) for run in self.runs())

    def covers(self, written: int, offsets: list[int]) -> bool:
        """Whether ``offsets`` are the next source offsets in this plan. Without gaps, it covers many batches."""
        return written + len(offsets) <= self.room and self.source_offsets(written, len(offsets)) == offsets

    def after(self, written: int, offsets: Sequence[int]) -> Waypoint:
        """Build the next waypoint, which follows ``written`` records of this one, for the source ``offsets``."""
        source_offset = self.source_after(written)
        return replace(
            self,
            number=self.number + 1,
            source_offset=source_offset,
            target_offset=self.target_offset + written,
            sequence=self.sequence_after(written),
            steps=_steps(source_offset, offsets),
            room=MAX_RECORDS if offsets else 0,
            is_repair=False,
        )


def _steps(expected: int, offsets: Sequence[int]) -> tuple[int, ...]:
    """
    >>> _steps(3, [3, 4, 9, 10])
    (0, 2, 4)
    """
    steps: list[int] = []
    for offset in offsets:
        if offset != expected or not steps:
            steps += [offset - expected, 0]
        steps[-1] += 1
        expected = offset + 1
    return tuple(steps[:-1]) or (0,)
