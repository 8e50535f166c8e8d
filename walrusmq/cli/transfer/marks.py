"""Marks say which source offset each copied record had. No I/O."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, replace

from walrusmq.protocol.records.header import MAX_SEQUENCE

FORMAT = 1
MAX_RECORDS = 100_000
"""How many records a mark covers at most. A run that resumes looks at each batch after the last mark."""

Key = tuple[str, str, int]
"""A partition of the target: its topic's name and id, and its number."""


@dataclass(slots=True, frozen=True)
class Mark:
    """A plan for the records that are written to a partition from ``target_offset`` on, until the next mark.

    It is stored before they are. So it never says how many have arrived: only the partition itself does.
    """

    key: Key
    number: int
    """The partition's marks are numbered from 0. Of two with the same number, the first one counts."""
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
    """How many source offsets to skip, to take, to skip, and so on. After the last skip, all are taken."""
    room: int = 0
    """How many records may be written. A run that has finished leaves none."""
    is_repair: bool = False
    """Its records are tombstones that the source no longer has, so they have no source offsets."""
    has_unchecked_keys: bool = True
    """Offsets were missing since the keys were last compared, perhaps tombstones. Earlier versions didn't say."""
    hole: tuple[int, ...] = ()
    """The last records that the source deleted too early: their first offset and end, and their place on the target."""

    def encode(self) -> bytes:
        """The value of its record in the journal."""
        return json.dumps({"format": FORMAT, **asdict(self)}, separators=(",", ":")).encode()

    @classmethod
    def decode(cls, value: bytes | None) -> Mark:
        """Raises ValueError."""
        try:
            fields = json.loads(value or b"")
            is_known = fields.pop("format") == FORMAT
            name, topic_id, partition = fields.pop("key")
            steps = tuple(fields.pop("steps"))
            hole = tuple(fields.pop("hole", ()))
            mark = cls(key=(name, topic_id, partition), steps=steps, hole=hole, **fields)
        except (TypeError, KeyError, AttributeError, RecursionError) as error:
            raise ValueError("not a mark") from error
        numbers = partition, mark.number, mark.source_offset, mark.target_offset, mark.producer_id, mark.sequence
        has_numbers = all(type(each) is int and each >= 0 for each in (*numbers, mark.room, *steps, *hole))
        has_lengths = len(hole) in (0, 3) and len(steps) % 2 == 1
        if not (is_known and has_numbers and has_lengths and type(name) is type(topic_id) is str):
            raise ValueError("not a mark")
        return mark

    def _runs(self) -> Iterator[range]:
        offset = self.source_offset
        for skipped, taken in zip(self.steps[::2], (*self.steps[1::2], MAX_RECORDS), strict=True):
            yield range(offset + skipped, offset := offset + skipped + taken)

    def source_offsets(self, first: int, count: int) -> list[int]:
        """The source offsets of ``count`` records, from the one with the index ``first`` on."""
        offsets: list[int] = []
        for run in () if self.is_repair else self._runs():
            offsets += run[first : first + count - len(offsets)]
            first = max(0, first - len(run))
        return offsets

    def source_after(self, written: int) -> int:
        """Where reading goes on after that many records."""
        return self.source_offsets(written - 1, 1)[0] + 1 if written and not self.is_repair else self.source_offset

    def sequence_after(self, written: int) -> int:
        """The sequence number that follows that many records."""
        return (self.sequence + written) & MAX_SEQUENCE

    def count_before(self, source_offset: int) -> int:
        """How many of the planned records come before a source offset."""
        if self.is_repair:
            return self.room
        return sum(min(max(source_offset - run.start, 0), len(run)) for run in self._runs())

    def covers(self, written: int, offsets: list[int]) -> bool:
        """Whether the plan has these source offsets next. Without gaps, one mark serves many batches."""
        return written + len(offsets) <= self.room and self.source_offsets(written, len(offsets)) == offsets

    def after(self, written: int, offsets: Sequence[int]) -> Mark:
        """The next mark: it follows that many records, and plans these source offsets."""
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
