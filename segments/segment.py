"""The metadata of a partition's segments, as the metadata log records it.

Leader epochs here are the ones that clients see. An epoch is usually one less than the id of its first segment, so a
new topic begins with epoch 0, as in Kafka. A topic that reuses a deleted topic's name begins at a higher epoch, and a
restore skips many epochs. Segment ids begin at 1.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass, field, replace
from operator import attrgetter
from typing import NamedTuple

type PartitionKey = tuple[bytes, int]
"""Topic id and partition."""

STORE = -2
"""Stands for the object store where a node id is expected."""

NO_TIMESTAMP = -1
"""The value of `max_timestamp` and `max_timestamp_offset` for a segment whose batches have no timestamps."""


IN_DOUBT_EPOCH = -2
"""The epoch of an open transaction whose marker may have been lost."""


class OpenTransaction(NamedTuple):
    """A transaction that has records in a partition, but no commit or abort marker yet."""

    producer_id: int
    epoch: int
    first_offset: int

    @property
    def is_in_doubt(self) -> bool:
        """Whether its outcome is unknown here. The next marker may be a later transaction's."""
        return self.epoch == IN_DOUBT_EPOCH


class Abort(NamedTuple):
    """An aborted transaction: all transactional records of its producer between these offsets."""

    producer_id: int
    first_offset: int
    marker_offset: int


class EpochSpan(NamedTuple):
    """The offsets of a segment that were written in one leader epoch."""

    epoch: int
    first_offset: int
    end_offset: int


@dataclass(frozen=True, slots=True)
class SealedSegment:
    """An immutable segment with its exact metadata.

    It covers the offsets from `first_offset` up to, but not including, `end_offset`. `max_timestamp_offset` is the base
    offset of the first batch whose header has the largest timestamp (ms).

    A *merged* segment replaces a run of neighbours, its *pieces*. It has the id, the leader and the epoch of the last
    piece. So an id always stands for the same end offset, but a later generation may begin earlier.
    """

    id: int
    leader: int
    leader_epoch: int
    first_offset: int
    end_offset: int
    size_bytes: int
    max_timestamp: int
    max_timestamp_offset: int
    holders: tuple[int, ...]
    """The nodes that have a replica. Repair and moves change them."""
    generation: int = 0
    """0 for the log as it was sealed. Each compaction increases it, and writes a new file."""
    version: int = 0
    """Increases with each change of `holders` or `generation`, so that stale changes can be refused."""
    abort_count: int = 0
    """How many aborted transactions end in this segment. Its `.aborts` file lists them."""
    crossing_aborts: tuple[Abort, ...] = ()
    """The aborted transactions that end in this segment, but began in an earlier one.

    If the following segments were lost, their crossing aborts are appended here.
    """
    stored_key: str = ""
    """The segment's key in the object store, if this generation was uploaded. `holders` may then be empty."""
    was_replicated: bool = field(default=False, compare=False, repr=False)
    """Whether the segment is known to have been written by several replicas.

    If so, it was sealed without gaps in its offsets, and all of its batches have its epoch.
    """
    epochs: tuple[EpochSpan, ...] = ()
    """The leader epochs of a merged segment's batches. Empty for any other segment."""
    absent_members: tuple[int, ...] = field(default=(), compare=False, repr=False)
    """The members that missed the seal, until the segment is repaired. They have most of its bytes."""
    written_ms: int = field(default=NO_TIMESTAMP, compare=False, repr=False)
    """When its last batch was written, by the leader's clock. Unknown if a release before 0.14.0 has sealed it."""

    @property
    def spans(self) -> tuple[EpochSpan, ...]:
        """Like `epochs`, for any segment."""
        return self.epochs or (EpochSpan(self.leader_epoch, self.first_offset, self.end_offset),)

    def epoch_at(self, offset: int) -> int:
        """The leader epoch of the segment's first batch at or after an offset."""
        return span_at(self.epochs, offset).epoch if self.epochs else self.leader_epoch


@dataclass(frozen=True, slots=True)
class OpenSegment:
    """The last segment of a partition: its leader may append to it."""

    id: int
    leader: int
    leader_epoch: int
    first_offset: int
    members: tuple[int, ...]
    """The segment's replicas, with the leader first. While it is written, they can only become fewer."""
    is_synced: bool = False
    """Whether the members of a replicated segment sync before they acknowledge."""
    transactions: tuple[OpenTransaction, ...] = ()
    """The transactions that are open at the segment's first offset, the oldest first."""
    dropped_members: tuple[int, ...] = ()
    """Former followers. Each may have a prefix of the log, which counts only once all members have been removed."""

    @property
    def is_replicated(self) -> bool:
        """Whether it has several members."""
        return len(self.members) > 1


type Holds = Callable[[SealedSegment], bool]
"""See `SegmentStore.holds` and `SegmentStore.holds_alone`."""


def is_taken_over(sealed: Sequence[SealedSegment], opened: OpenSegment) -> bool:
    """Whether the open segment may have begun with a leader change or a failover.

    If the previous segment was empty or has expired, only the epochs can tell. A failover counts even if the leader
    stayed the same, because it may have dropped unacknowledged batches.
    """
    if sealed and sealed[-1].id == opened.id - 1:
        was_replicated = opened.is_replicated or len(sealed[-1].holders) > 1
        return sealed[-1].leader != opened.leader or (was_replicated and sealed[-1].leader_epoch != opened.leader_epoch)
    keeps_epoch = bool(sealed) and sealed[-1].leader_epoch == opened.leader_epoch
    return opened.id > 1 and opened.leader_epoch > 0 and not keeps_epoch


def span_at(spans: Sequence[EpochSpan], offset: int) -> EpochSpan:
    """The first span that ends after an offset, or else the last."""
    return spans[min(bisect_right(spans, offset, key=attrgetter("end_offset")), len(spans) - 1)]


def extend_spans(spans: list[EpochSpan], span: EpochSpan) -> None:
    """Add the next offsets to a list of spans. Only a higher epoch begins a new span."""
    if spans and span.epoch <= spans[-1].epoch:
        spans[-1] = spans[-1]._replace(end_offset=max(span.end_offset, spans[-1].end_offset))
    else:
        spans.append(span)


def merge_pieces(pieces: Sequence[SealedSegment], epochs: Container[int] | None = None) -> SealedSegment:
    """The last piece, extended over the others. It still lacks the generation, size and times of the merged log.

    `epochs` are those that still have batches. The others are forgotten, like those of a segment that is emptied.
    """
    spans: list[EpochSpan] = []
    for span in (span for piece in pieces for span in piece.spans):
        if epochs is None or span.epoch in epochs or span.epoch == pieces[-1].leader_epoch:
            extend_spans(spans, span)

    first_offset = pieces[0].first_offset
    end_offset = pieces[-1].end_offset
    aborts = (abort for piece in pieces for abort in piece.crossing_aborts)
    return replace(
        pieces[-1],
        first_offset=first_offset,
        epochs=tuple(spans),
        written_ms=max(piece.written_ms for piece in pieces),
        abort_count=sum(piece.abort_count for piece in pieces),
        crossing_aborts=tuple(
            abort for abort in aborts if abort.first_offset < first_offset or abort.marker_offset >= end_offset
        ),
    )


def merged_over(sealed: Sequence[SealedSegment], segment_id: int) -> SealedSegment | None:
    """The merged segment that may have replaced a segment which the chain lacks. Only its offsets tell for sure."""
    place = bisect_left(sealed, segment_id, key=attrgetter("id"))
    return sealed[place] if place < len(sealed) and sealed[place].id != segment_id and sealed[place].epochs else None


def place_of(sealed: Sequence[SealedSegment], segment_id: int) -> int | None:
    """A segment's index in a chain, or None."""
    place = bisect_left(sealed, segment_id, key=attrgetter("id"))
    return place if place < len(sealed) and sealed[place].id == segment_id else None
