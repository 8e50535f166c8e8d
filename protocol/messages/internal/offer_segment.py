"""OfferSegment: the leader of a partition asks another node to lead its next segment."""

from walrusmq.protocol.primitives import Bytes, ErrorText, Int16, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10012, kind="request", versions="0", flexible="0+")
class OfferSegmentRequest(Request["OfferSegmentResponse"]):
    """``producers`` is the partition's idempotent producer state at the segment's first offset."""

    topic_id: bytes = field(Uuid, "0+")
    topic: str = field(String, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")
    first_offset: int = field(Int64, "0+")
    producers: bytes = field(Bytes, "0+")


@message(api_key=10012, kind="response", versions="0", flexible="0+")
class OfferSegmentResponse:
    """On success, the node has stored the producer state, and will lead the segment once the metadata log says so."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
