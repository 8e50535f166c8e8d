"""*Tails* are the pieces of an open segment that are in the object store. No I/O.

A segment's tails follow each other from its first byte. They stay in the metadata until the whole segment is uploaded.
Only a restore reads them, or a node that finds no other copy of their records.
"""

import sys
from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import takewhile
from operator import attrgetter
from typing import NamedTuple

from walrusmq.broker.metadata.commands import CommandTail
from walrusmq.broker.metadata.transaction_facts import (
    command_aborts,
    command_transactions,
    image_aborts,
    image_transactions,
)
from walrusmq.segments.log.checkpoint import RecoveryPoint
from walrusmq.segments.log.transactions import Aborts, Transactions
from walrusmq.segments.segment import NO_TIMESTAMP, Abort, OpenTransaction, SealedSegment, place_of

MAX_TAILS = 32
"""The limit for one segment. `count_tails_to_keep` keeps a segment of 16 MB below 20."""


class Tail(NamedTuple):
    """Whole batches of a segment, from the byte ``position`` on. Most fields are as in a `SealedSegment`."""

    segment_id: int
    leader_epoch: int
    position: int
    size_bytes: int
    first_offset: int
    end_offset: int
    max_timestamp: int
    max_timestamp_offset: int
    abort_count: int
    crossing_aborts: tuple[Abort, ...]
    """The aborted transactions that end in this tail, but began before it."""
    transactions: tuple[OpenTransaction, ...]
    """The transactions that are open at its end."""
    stored_key: str = ""
    """Empty if the object was lost."""
    recorded_at: int = 0
    """The index of the metadata log at which it was recorded."""
    written_ms: int = NO_TIMESTAMP

    @property
    def end_position(self) -> int:
        return self.position + self.size_bytes

    def abort_open_transactions(self, marker_offset: int) -> tuple[Abort, ...]:
        """Aborts for the transactions that are open at its end. If what follows is lost, their outcome is unknown."""
        return tuple(
            Abort(transaction.producer_id, transaction.first_offset, marker_offset) for transaction in self.transactions
        )

    def as_segment(self) -> SealedSegment:
        """The tail as a segment that only the object store has."""
        return SealedSegment(
            id=self.segment_id,
            leader=-1,
            leader_epoch=self.leader_epoch,
            first_offset=self.first_offset,
            end_offset=self.end_offset,
            size_bytes=self.size_bytes,
            max_timestamp=self.max_timestamp,
            max_timestamp_offset=self.max_timestamp_offset,
            holders=(),
            abort_count=self.abort_count,
            crossing_aborts=self.crossing_aborts,
            stored_key=self.stored_key,
            written_ms=self.written_ms,
        )


def command_tail(tail: Tail) -> CommandTail:
    """Convert a tail for a command."""
    aborts = command_aborts(tail.crossing_aborts)
    transactions = command_transactions(tail.transactions)
    return CommandTail(**{**tail._asdict(), "crossing_aborts": aborts, "transactions": transactions})


def image_tail(saved: CommandTail) -> Tail:
    """Convert a tail in a command or a snapshot for the image."""
    return Tail(*(getattr(saved, name) for name in Tail._fields))._replace(
        crossing_aborts=image_aborts(saved.crossing_aborts), transactions=image_transactions(saved.transactions)
    )


def of_segment(tails: Iterable[Tail], segment_id: int) -> list[Tail]:
    return [tail for tail in tails if tail.segment_id == segment_id]


def stored_of(tails: Iterable[Tail], segment_id: int) -> list[Tail]:
    """A segment's tails, up to the first that is lost."""
    return list(takewhile(attrgetter("stored_key"), of_segment(tails, segment_id)))


def extend_over_tails(segment: SealedSegment, tails: Sequence[Tail]) -> SealedSegment:
    """The metadata of a segment that ends with its tails, because its file has lost the records in the last ones."""
    newest = max(tails, key=attrgetter("max_timestamp"))
    return replace(
        segment,
        end_offset=tails[-1].end_offset,
        size_bytes=tails[-1].end_position,
        max_timestamp=newest.max_timestamp,
        max_timestamp_offset=newest.max_timestamp_offset,
        written_ms=max(segment.written_ms, tails[-1].written_ms),
        abort_count=sum(tail.abort_count for tail in tails),
        crossing_aborts=tuple(
            abort for tail in tails for abort in tail.crossing_aborts if abort.first_offset < segment.first_offset
        ),
    )


def end_of(tails: Sequence[Tail], started_ms: int) -> RecoveryPoint:
    """The state of a log where its tails end, except for the producers."""
    segment = extend_over_tails(tails[0].as_segment(), tails)
    transactions = Transactions(segment.first_offset, tails[-1].transactions)
    transactions.abort_count = segment.abort_count
    transactions.crossing = Aborts(segment.crossing_aborts)

    return RecoveryPoint(
        segment_id=segment.id,
        first_offset=segment.first_offset,
        end_offset=segment.end_offset,
        position=segment.size_bytes,
        max_timestamp=segment.max_timestamp,
        started_ms=started_ms,
        producers=b"",
        transactions=transactions.encode(),
    )


def cut_to_tails(segment: SealedSegment, tails: Sequence[Tail]) -> SealedSegment:
    """The metadata of a sealed segment of which only its tails are left. It keeps its offsets."""
    if tails[-1].end_position == segment.size_bytes:
        return segment
    short = extend_over_tails(segment, tails)
    aborts = *short.crossing_aborts, *tails[-1].abort_open_transactions(segment.end_offset)
    return replace(short, end_offset=segment.end_offset, crossing_aborts=aborts)


def with_aborts_of(tails: Sequence[Tail], segment: SealedSegment, size_bytes: int) -> SealedSegment:
    """For the salvage of a log that has this size: the segment with the aborts that only its tails still know."""
    aborts = {*segment.crossing_aborts, *(abort for tail in tails for abort in tail.crossing_aborts)}
    if size_bytes <= tails[-1].end_position < segment.size_bytes:
        aborts.update(tails[-1].abort_open_transactions(segment.end_offset))
    return replace(segment, crossing_aborts=tuple(sorted(aborts, key=attrgetter("marker_offset", "producer_id"))))


def count_tails_to_keep(tails: Sequence[Tail], end_position: int) -> int:
    """How many of a segment's tails stay when the bytes up to ``end_position`` are uploaded. It replaces the others.

    The new tail takes in each tail that isn't of a higher power of two in size, like the carry of a binary counter. So
    a segment has few tails, and a byte is uploaded again only when its tail has doubled.
    """
    for count in range(len(tails), 0, -1):
        last = tails[count - 1]
        if last.size_bytes.bit_length() > (end_position - last.end_position).bit_length():
            return count
    return 0


def with_tail(tails: tuple[Tail, ...], new: Tail, first_offset: int) -> tuple[Tail, ...] | None:
    """A partition's tails after ``new``, whose segment begins at ``first_offset``. None if it doesn't fit.

    A late command must not take back what a later one has recorded, so the tails never get shorter.
    """
    own = of_segment(tails, new.segment_id)
    before = [tail for tail in own if tail.position < new.position]
    begin = (before[-1].end_position, before[-1].end_offset) if before else (0, first_offset)

    if (new.position, new.first_offset) != begin or len(before) >= MAX_TAILS:
        return None
    if new.size_bytes <= 0 or new.end_offset <= new.first_offset or (own and new.end_position < own[-1].end_position):
        return None
    return (*(tail for tail in tails if tail.segment_id != new.segment_id), *before, new)


def still_needed(tails: tuple[Tail, ...], sealed: Sequence[SealedSegment], open_id: int) -> tuple[Tail, ...]:
    """The tails that are part of the open segment, or of a sealed segment that has no object yet.

    A tail never stands in for a compacted segment, since that would revive keys. Nor does it reach past the end of its
    segment, which may have lost records in a crash.
    """

    def is_needed(tail: Tail) -> bool:
        if (place := place_of(sealed, tail.segment_id)) is None:
            return tail.segment_id == open_id
        segment = sealed[place]
        is_within = tail.end_offset <= segment.end_offset and tail.end_position <= segment.size_bytes
        return is_within and not segment.stored_key and not segment.generation

    return tuple(filter(is_needed, tails))


def held_from(tails: Iterable[Tail]) -> int:
    """The offset from which compaction must leave a partition alone, because a restore may have only its tails.

    A restore aborts the transactions that are open where the tails end, so their records must not replace others yet.
    """
    offsets = (
        min([tail.first_offset, *(transaction.first_offset for transaction in tail.transactions)]) for tail in tails
    )
    return min(offsets, default=sys.maxsize)
