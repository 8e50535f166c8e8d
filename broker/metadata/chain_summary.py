"""Totals of a partition's sealed segments, so that metrics, pages and probes needn't visit each segment each time."""

from collections.abc import Sequence
from typing import NamedTuple

from walrusmq.protocol.records.header import HEADER_BYTES
from walrusmq.segments.segment import SealedSegment


class Tally(NamedTuple):
    """The sealed segments of one partition that are kept in the same places."""

    holders: tuple[int, ...]
    is_stored: bool
    """Whether the object store has them."""
    segments: int
    entries: int
    size_bytes: int
    """Empty segments have a tally of their own, in which this is 0."""


class ChainSummary(NamedTuple):
    """What `summarize` finds."""

    tallies: tuple[Tally, ...] = ()
    holder_sets: frozenset[tuple[int, ...]] = frozenset()
    """The distinct holders of the segments that have records, and aren't in the object store."""
    gaps: tuple[tuple[int, int], ...] = ()
    """The first offset and the end of each range before the open segment that lies in no segment.

    A segment with nothing but one empty batch counts too: that is how ``copy`` repeats a jump.
    """


NEW_CHAIN = ChainSummary()


def summarize(sealed: Sequence[SealedSegment], open_first_offset: int) -> ChainSummary:
    """Sum up a chain in one pass."""
    if not sealed and not open_first_offset:
        return NEW_CHAIN

    sums: dict[tuple[tuple[int, ...], bool, bool], list[int]] = {}
    gaps = []
    reached = 0
    for segment in sealed:
        if segment.first_offset > reached:
            gaps.append((reached, segment.first_offset))
        if segment.size_bytes == HEADER_BYTES:
            gaps.append((segment.first_offset, segment.end_offset))

        reached = segment.end_offset
        kind = (segment.holders, segment.stored_key != "", segment.size_bytes > 0)
        alike = sums.get(kind) or sums.setdefault(kind, [0, 0, 0])
        alike[0] += 1
        alike[1] += reached - segment.first_offset
        alike[2] += segment.size_bytes

    if open_first_offset > reached:
        gaps.append((reached, open_first_offset))

    tallies = tuple(Tally(holders, is_stored, *alike) for (holders, is_stored, _), alike in sums.items())
    holder_sets = frozenset(tally.holders for tally in tallies if tally.size_bytes and not tally.is_stored)
    return ChainSummary(tallies, holder_sets, tuple(gaps))
