"""ReadSegment: the leader of a partition reads a sealed segment that another node holds."""

from walrusmq.protocol.primitives import Array, Bytes, ErrorText, Int16, Int32, Int64, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@message(api_key=10014, kind="request", versions="0", flexible="0+")
class ReadSegmentRequest(Request["ReadSegmentResponse"]):
    """Ask for whole batches, starting with the batch that holds ``offset``.

    The response has up to ``max_bytes``, but the first batch is returned even if it is larger.
    """

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")
    offset: int = field(Int64, "0+")
    max_bytes: int = field(Int32, "0+")
    generation: int = field(Int32, "0+", tag=0)
    """The oldest acceptable rewrite of the segment. An older one may hold aborted records unknown to the sender."""


@struct
class SegmentAbort:
    """An aborted transaction among the records, whose marker is in the same segment."""

    producer_id: int = field(Int64, "0+")
    first_offset: int = field(Int64, "0+")
    marker_offset: int = field(Int64, "0+")


@message(api_key=10014, kind="response", versions="0", flexible="0+")
class ReadSegmentResponse:
    """``next_offset`` follows the last record. The records are empty if there are none at or after ``offset``."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    next_offset: int = field(Int64, "0+", default=-1)
    records: bytes = field(Bytes, "0+", default=b"")
    aborts: list[SegmentAbort] = field(Array(SegmentAbort), "0+", tag=0)
