"""Lets a restore use the tails that its snapshot names, wherever no whole segment can be read. No I/O.

Each tail becomes a sealed segment, so nothing has to be downloaded. `Survey` then checks it like any other.
"""

from bisect import bisect_right
from collections.abc import Container, Iterator, Sequence
from dataclasses import replace
from itertools import groupby, takewhile
from operator import attrgetter
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.tails import extend_over_tails, of_segment
from walrusmq.segments.segment import NO_TIMESTAMP, Abort, SealedSegment

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import PartitionImage
    from walrusmq.broker.metadata.tails import Tail

_END = attrgetter("end_offset")


def seal_at_tails(partition: PartitionImage, later: SealedSegment) -> bool:
    """Before a later segment is appended, seal the open one where its tails end, unless they surely lack some of it.

    The transactions that are open there can then end in a later segment. Returns whether it was sealed.
    """
    opened = partition.open
    tails = of_segment(partition.tails, opened.id)
    if not tails or later.id == opened.id or tails[-1].end_offset <= partition.log_start_offset:
        return False

    last = tails[-1]
    lacking = later.first_offset - last.end_offset
    if lacking < 0 or (lacking > 0 and later.id == opened.id + 1):
        return False

    unstored = replace(tails[0].as_segment(), stored_key="")
    partition.sealed.append(extend_over_tails(unstored, tails))
    partition.open = replace(opened, id=opened.id + 1, first_offset=last.end_offset, transactions=last.transactions)
    return True


def use_tails(partition: PartitionImage, unreadable: Container[str]) -> list[SealedSegment]:
    """Put the tails into the chain, and return the segments that they have become.

    Call this last: it changes the ids of segments, which then no longer match the keys of their objects.
    """
    tails = partition.tails
    partition.tails = ()
    if not tails:
        return []

    readable = [segment for segment in partition.sealed if segment.stored_key and segment.stored_key not in unreadable]

    def is_free(tail: Tail) -> bool:
        place = bisect_right(readable, tail.first_offset, key=_END)
        return place == len(readable) or readable[place].first_offset >= tail.end_offset

    used = []
    for _, own in groupby(tails, attrgetter("segment_id")):
        if free := [tail for tail in takewhile(is_free, own) if tail.end_offset > partition.log_start_offset]:
            used += _insert(partition, free)

    partition.sealed = list(_renumber_segments(partition.sealed))
    if partition.sealed:
        partition.open = replace(partition.open, id=max(partition.open.id, partition.sealed[-1].id + 1))
    return used


def _insert(partition: PartitionImage, tails: Sequence[Tail]) -> list[SealedSegment]:
    """Put consecutive tails in the place of what the chain has at their offsets. What it has around them stays lost."""
    sealed = partition.sealed
    first = tails[0]
    last = tails[-1]
    begin = bisect_right(sealed, first.first_offset, key=_END)
    replaced = list(takewhile(lambda segment: segment.first_offset < last.end_offset, sealed[begin:]))
    new = [tail.as_segment() for tail in tails]
    chain = list(new)

    if replaced and first.first_offset > max(replaced[0].first_offset, partition.log_start_offset):
        earlier = tuple(abort for abort in replaced[0].crossing_aborts if abort.marker_offset < first.first_offset)
        chain.insert(0, _build_lost_segment(replaced[0], replaced[0].first_offset, first.first_offset, earlier))

    aborts = last.abort_open_transactions(last.end_offset)
    if partition.open.id == last.segment_id:
        partition.open = replace(partition.open, first_offset=last.end_offset, transactions=last.transactions)
    elif replaced and replaced[-1].end_offset > last.end_offset:
        chain.append(_build_lost_segment(replaced[-1], last.end_offset, replaced[-1].end_offset, aborts))
    else:
        if replaced and (whole := replaced[-1]).size_bytes == last.end_position and not whole.generation:
            # The tails have all of the segment, so the later segments tell how its transactions end.
            aborts = tuple(abort for abort in whole.crossing_aborts if abort.marker_offset >= last.end_offset)
        chain[-1] = replace(chain[-1], crossing_aborts=(*last.crossing_aborts, *aborts))

    sealed[begin : begin + len(replaced)] = chain
    return new


def _build_lost_segment(
    segment: SealedSegment, first_offset: int, end_offset: int, aborts: tuple[Abort, ...]
) -> SealedSegment:
    """The part of an unreadable segment that no tail has. It keeps the key, so it is reported for the same reason."""
    return replace(
        segment, first_offset=first_offset, end_offset=end_offset, max_timestamp=NO_TIMESTAMP, crossing_aborts=aborts
    )


def _renumber_segments(sealed: Sequence[SealedSegment]) -> Iterator[SealedSegment]:
    """Raise ids just enough that each is higher than the one before."""
    last_id = 0
    for segment in sealed:
        last_id = max(segment.id, last_id + 1)
        yield segment if segment.id == last_id else replace(segment, id=last_id)
