"""WatchWatermarks: a follower that has readers asks the leader to keep telling it the high watermark."""

from walrusmq.protocol.messages.internal.stream_batches import Watermark
from walrusmq.protocol.primitives import Array, ErrorText, Int16, Int32, Int64, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class WatchedPartition:
    """A partition that consumers read on the follower."""

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")


@message(api_key=10024, kind="request", versions="0", flexible="0+")
class WatchWatermarksRequest(Request["WatchWatermarksResponse"]):
    """The leader first applies the metadata log up to ``applied_index``. The follower must repeat this regularly."""

    applied_index: int = field(Int64, "0+")
    partitions: list[WatchedPartition] = field(Array(WatchedPartition), "0+")


@message(api_key=10024, kind="response", versions="0", flexible="0+")
class WatchWatermarksResponse:
    """The present watermarks of those partitions that the node leads, and that the asking node follows."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    watermarks: list[Watermark] = field(Array(Watermark), "0+")
