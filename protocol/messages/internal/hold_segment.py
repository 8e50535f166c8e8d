"""HoldSegment: ask a node to fetch a full replica of a sealed segment, before the metadata lists it as a holder."""

from walrusmq.protocol.primitives import Bool, ErrorText, Int16, Int32, Int64, Uuid
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10030, kind="request", versions="0", flexible="0+")
class HoldSegmentRequest(Request["HoldSegmentResponse"]):
    """After the receiver has applied the metadata log up to ``applied_index``, the segment must have ``version``.

    A generation (a rewrite of the segment, as by compaction) that isn't in the metadata yet is fetched from the sender.
    A node that already has the segment's log file checks its size. With ``must_verify``, it also checks every batch.
    """

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")
    version: int = field(Int32, "0+")
    generation: int = field(Int32, "0+")
    size_bytes: int = field(Int64, "0+")
    max_timestamp: int = field(Int64, "0+", default=-1)
    applied_index: int = field(Int64, "0+")
    must_verify: bool = field(Bool, "0+")
    merged_from: int = field(Int32, "0+", tag=0)
    """If not 0, the new generation also has the records of the earlier segments from this id on."""


@message(api_key=10030, kind="response", versions="0", flexible="0+")
class HoldSegmentResponse:
    """If there is no error and ``is_held`` is false, the copy is still in progress, and the sender asks again.

    CORRUPT_MESSAGE means that part of the segment is corrupt on every node. REPLICA_NOT_AVAILABLE means that a node
    that may have that part intact is unreachable.
    """

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    is_held: bool = field(Bool, "0+")
