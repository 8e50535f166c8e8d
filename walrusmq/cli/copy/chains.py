"""A partition's waypoints in memory, packed into the *spans* of records whose offsets run on evenly. No I/O."""

import base64
import json
import zlib
from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import accumulate, pairwise
from operator import itemgetter
from typing import Any

from walrusmq.cli.copy.waypoints import Waypoint

SPANS_PER_BLOCK = 512
"""So many spans are compressed together, to a few bytes each. A translation unpacks one block."""
SOURCE, TARGET = 0, 1

type Span = tuple[int, int, int]
"""The first record's offsets on the source and on the target, and the number of records."""


@dataclass(slots=True)
class Chain:
    """Translates the offsets of one partition, in one turn. A copy that keeps offsets has no spans."""

    first: Waypoint
    last: Waypoint
    previous: Chain | None = None
    """The chain from before the topic last went the other way."""
    blocks: list[tuple[int, int, str]] = field(default_factory=list)
    """The offsets at which each block begins on both sides, and its packed spans."""
    spans: list[Span] = field(default_factory=list)
    """Those after the blocks, and before the last waypoint."""

    def add(self, waypoint: Waypoint) -> None:
        """Add the next waypoint, which ends the plan of the last one."""
        plan, self.last = self.last, waypoint
        if plan.keeps_offsets or plan.is_repair:
            return

        at = plan.target_offset
        end = min(at + plan.count_before(waypoint.source_offset), waypoint.target_offset)
        for run in plan.runs():
            if count := min(len(run), end - at):
                self._add_span(run.start, at, count)
            at += count

    def _add_span(self, source: int, target: int, count: int) -> None:
        if self.spans and (last := self.spans[-1])[:2] == (source - last[2], target - last[2]):
            self.spans[-1] = last[SOURCE], last[TARGET], last[2] + count
            return

        if len(self.spans) >= SPANS_PER_BLOCK:
            self.blocks.append((*self.spans[0][:2], _pack(self.spans)))
            self.spans = []
        self.spans.append((source, target, count))

    def forget_before(self, target_start: int) -> None:
        """Drop the blocks whose records the target has deleted, except for the newest of them."""
        while len(self.blocks) > 1 and self.blocks[1][1] < target_start:
            del self.blocks[0]

    def before(self, offset: int, side: int) -> Chain:
        """The last chain that begins before an offset of this side, or else the first."""
        chain = self
        while chain.previous is not None and (chain.first.source_offset, chain.first.target_offset)[side] >= offset:
            chain = chain.previous
        return chain

    def forth(self, offset: int) -> int:
        """The target's offset of the first copied record at or after the source's. Cap it at the target's end."""
        if self.last.keeps_offsets:
            return offset
        if offset >= self.last.source_offset:
            return self.last.target_offset + self.last.count_before(offset)
        return self._find(offset, SOURCE)

    def back(self, offset: int) -> int:
        """The source's offset at which a reader goes on that has got to this offset of the target."""
        if self.last.keeps_offsets:
            return offset
        return self.last.source_at(offset) if offset >= self.last.target_offset else self._find(offset, TARGET)

    def origin_of(self, offset: int) -> int | None:
        """The source's offset of the target's record. None for a tombstone that a renumbering copy has made."""
        found = self.back(offset + 1) - 1 if offset >= self.last.target_offset else self.back(offset)
        return found if self.forth(found) == offset else None

    def _find(self, offset: int, side: int) -> int:
        for span in self._spans_from(max(0, bisect_right(self.blocks, offset, key=itemgetter(side)) - 1)):
            if offset < span[side] + span[2]:
                return span[1 - side] + max(0, offset - span[side])
        return (self.last.target_offset, self.last.source_offset)[side]

    def _spans_from(self, block: int) -> Iterator[Span]:
        for _, _, packed in self.blocks[block:]:
            yield from zip(*map(accumulate, json.loads(zlib.decompress(base64.b64decode(packed)))), strict=True)
        yield from self.spans

    def as_json(self) -> list[Any]:
        """For a checkpoint of the journal."""
        ends = self.first.encode().decode(), self.last.encode().decode()
        return [*ends, self.previous and self.previous.as_json(), self.blocks, self.spans]

    @classmethod
    def from_json(cls, fields: list[Any]) -> Chain:
        """The inverse of `as_json`."""
        first, last, previous, blocks, spans = fields
        ends = Waypoint.decode(first.encode()), Waypoint.decode(last.encode())
        return cls(*ends, previous and cls.from_json(previous), [*map(tuple, blocks)], [*map(tuple, spans)])


def _pack(spans: list[Span]) -> str:
    steps = [[after - before for before, after in pairwise((0, *column))] for column in zip(*spans, strict=True)]
    return base64.b64encode(zlib.compress(json.dumps(steps).encode())).decode()
