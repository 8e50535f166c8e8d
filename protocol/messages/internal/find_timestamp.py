"""FindTimestamp: the leader of a partition looks for a time in a sealed segment that another node holds."""

from walrusmq.protocol.primitives import ErrorText, Int16, Int32, Int64, Uuid
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10015, kind="request", versions="0", flexible="0+")
class FindTimestampRequest(Request["FindTimestampResponse"]):
    """Asks for the first record at or after ``start_offset`` that has this ``timestamp`` (ms) or a later one."""

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")
    timestamp: int = field(Int64, "0+")
    start_offset: int = field(Int64, "0+")
    generation: int = field(Int32, "0+", tag=0)
    """A receiver that knows only an older generation refuses, since a merged one has more offsets."""


@message(api_key=10015, kind="response", versions="0", flexible="0+")
class FindTimestampResponse:
    """``offset`` is -1 if the segment has no such record.

    If ``start_offset`` is the segment's end, ``written_ms`` is the file's modification time.
    """

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    timestamp: int = field(Int64, "0+", default=-1)
    offset: int = field(Int64, "0+", default=-1)
    written_ms: int = field(Int64, "0+", default=-1, tag=0)
