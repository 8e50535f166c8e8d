"""ReadCopy: read part of another node's replica of a segment, in order to complete the sender's own replica.

The released name of this request says "copy" for a replica.
"""

from walrusmq.protocol.primitives import Bool, Bytes, ErrorText, Int16, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10021, kind="request", versions="0", flexible="0+")
class ReadCopyRequest(Request["ReadCopyResponse"]):
    """``file`` is the suffix of one of the segment's files. Nothing past ``end`` is read, unless it is -1."""

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")
    generation: int = field(Int32, "0+")
    file: str = field(String, "0+")
    position: int = field(Int64, "0+")
    end: int = field(Int64, "0+", default=-1)
    is_doubted: bool = field(Bool, "0+", tag=0)
    """Whether the sender has got bad bytes of this open segment, so that the receiver should verify its replica."""


@message(api_key=10021, kind="response", versions="0", flexible="0+")
class ReadCopyResponse:
    """The data is empty past the file's end, or if there is no such file. It may end in the middle of a batch."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    data: bytes = field(Bytes, "0+", default=b"")
    written_ms: int = field(Int64, "0+", default=-1)
    """The file's modification time, if the request's ``end`` was 0."""
