"""StreamBatches: a leader sends a follower the new batches of the open segments that the follower replicates."""

from walrusmq.protocol.primitives import Array, ErrorText, Int16, Int32, Int64, Records, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class Chunk:
    """Whole batches, and their position in a segment's log."""

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")
    position: int = field(Int64, "0+")
    batches: bytes | memoryview = field(Records, "0+", default=b"")


@struct
class Watermark:
    """How far consumers may read an open segment. ``position`` is that of the high watermark in the segment's log."""

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")
    high_watermark: int = field(Int64, "0+")
    position: int = field(Int64, "0+")
    last_stable_offset: int = field(Int64, "0+")


@message(api_key=10022, kind="request", versions="0", flexible="0+")
class StreamBatchesRequest(Request["StreamBatchesResponse"]):
    """A follower that doesn't know a segment yet first applies the metadata log up to ``applied_index``."""

    applied_index: int = field(Int64, "0+")
    chunks: list[Chunk] = field(Array(Chunk), "0+")
    watermarks: list[Watermark] = field(Array(Watermark), "0+", tag=0)
    """Only a follower that has asked for them with WatchWatermarks gets any."""


@message(api_key=10022, kind="response", versions="0", flexible="0+")
class StreamBatchesResponse:
    """All chunks were stored, except for the indexes in ``refused``. The error message is about the first of those."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    refused: list[int] = field(Array(Int32), "0+")
