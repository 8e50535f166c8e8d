"""CopySegment: push part of a sealed segment's files to another node. Earlier releases copy segments this way."""

from __future__ import annotations

from walrusmq.protocol.primitives import Bool, Bytes, ErrorText, Int16, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10017, kind="request", versions="0", flexible="0+")
class CopySegmentRequest(Request["CopySegmentResponse"]):
    """One part of a file. Parts come in order, starting with the log file. ``checksum`` is the data's CRC-32C.

    ``is_complete`` ends the copy, and gives the files their final names. The receiver first applies the metadata log up
    to ``applied_index``. ``written_ms`` preserves the log file's modification time, for records without timestamps.

    A request without a topic asks whether the node can pull segments itself. Earlier releases refuse it.
    """

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")
    generation: int = field(Int32, "0+")
    file: str = field(String, "0+")
    position: int = field(Int64, "0+")
    data: bytes = field(Bytes, "0+", default=b"")
    checksum: int = field(Int64, "0+")
    is_complete: bool = field(Bool, "0+")
    applied_index: int = field(Int64, "0+", tag=0)
    written_ms: int = field(Int64, "0+", default=-1, tag=1)


@message(api_key=10017, kind="response", versions="0", flexible="0+")
class CopySegmentResponse:
    """Without an error the part is on disk."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
