"""What becomes of a log that the metadata doesn't list for this node. No I/O.

Two tables decide, and in each the first row that applies counts. `find_origin` says whose records the log has, and
`judge` what is done with it. Some evidence costs a request, so `judge` asks for it only when no earlier row applies.
"""

from bisect import bisect_left, bisect_right
from enum import Enum, auto
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.segments.sealed.replica_files import is_of_another_segment
from walrusmq.segments.segment import SealedSegment, merged_over

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import PartitionImage


class UnlistedLog(NamedTuple):
    """A log that isn't empty, and what the metadata says of its place."""

    segment_id: int
    generation: int
    first_offsets: list[int]
    """See `first_offsets_in`."""
    partition: PartitionImage
    segment: SealedSegment | None
    """The partition's segment with the log's id."""
    is_topic_compacted: bool = False
    may_be_unknown: bool = False
    """Whether the metadata may lack the segment only because it was restored from an older backup."""


class Origin(Enum):
    """Whose records a log has."""

    NO_RECORDS = auto()
    MERGE = auto()
    """It is a piece of a merged segment, or a merge of segments that the partition still has."""
    OWN_SEGMENT = auto()
    REMOVED_SEGMENT = auto()
    UNKNOWN = auto()


class Evidence(NamedTuple):
    """What is known of a log. None stands for a question that hasn't been asked yet."""

    origin: Origin
    is_needed: bool | None = None
    """Whether a repair may need the log."""
    delay_left_s: float = 0.0
    """What is left of ``file.delete.delay.ms``."""
    is_last_replica: bool | None = None
    """Whether its segment was uploaded, but has neither an intact object nor a live holder."""


class Verdict(Enum):
    """What is done with a log, or whom to ask first."""

    ASK_HOLDERS = auto()
    ASK_STORE = auto()
    KEEP = auto()
    WAIT = auto()
    SET_ASIDE = auto()
    REMOVE = auto()


def judge(found: Evidence) -> Verdict:
    """The store is asked last, because its object may be harmed during the delay."""
    rows = (
        (found.origin is Origin.NO_RECORDS, Verdict.REMOVE),
        (found.origin is Origin.UNKNOWN, Verdict.SET_ASIDE),
        (found.is_needed is None, Verdict.ASK_HOLDERS),
        (found.is_needed, Verdict.KEEP),
        (found.delay_left_s > 0, Verdict.WAIT),
        (found.is_last_replica is None, Verdict.ASK_STORE),
        (found.is_last_replica, Verdict.KEEP),
    )
    return next((verdict for applies, verdict in rows if applies), Verdict.REMOVE)


def find_origin(log: UnlistedLog) -> Origin:
    """A log's name alone proves nothing: restored metadata may have given its id to another segment."""
    offsets = log.first_offsets
    segment = log.segment
    rows = (
        (sharing_segments(log) and (segment is None or log.is_topic_compacted), Origin.MERGE),
        (segment is not None and is_of_another_segment(offsets, segment), Origin.UNKNOWN),
        (segment is not None, Origin.OWN_SEGMENT),
        (not offsets, Origin.UNKNOWN),
        (offsets and offsets[-1] < log.partition.log_start_offset, Origin.REMOVED_SEGMENT),
        (log.may_be_unknown, Origin.UNKNOWN),
        (log.is_topic_compacted, Origin.REMOVED_SEGMENT),
        (offsets and _was_sealed_empty(log), Origin.REMOVED_SEGMENT),
    )
    return next((origin for applies, origin in rows if applies), Origin.UNKNOWN)


def sharing_segments(log: UnlistedLog) -> list[SealedSegment]:
    """The segments with other ids whose records a log has: the merged segment of a piece, or a merged log's pieces."""
    sealed = log.partition.sealed
    offsets = log.first_offsets

    whole = merged_over(sealed, log.segment_id)
    if whole is not None and not is_of_another_segment(offsets, whole):
        return [whole]  # without offsets, it is a piece that a crash has torn
    if not offsets or log.generation == 0:
        return []

    end = bisect_left(sealed, log.segment_id, key=attrgetter("id"))
    start = bisect_right(sealed, offsets[0], hi=end, key=attrgetter("end_offset"))
    return sealed[start:end]


def _was_sealed_empty(log: UnlistedLog) -> bool:
    """Whether the partition's next segment begins at the log's offset.

    A member that was down at the seal may still have batches of such a segment.
    """
    later = log.partition.segment_after(log.segment_id)
    return later.id > log.segment_id and later.first_offset == log.first_offsets[-1]
