"""WriteMarkers: a transaction coordinator asks partition leaders to append commit or abort markers."""

from walrusmq.protocol.primitives import Array, Bool, ErrorText, Int16, Int32, Int64, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class MarkedPartition:
    """A partition of a transaction."""

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")


@struct
class MarkerToWrite:
    """One transaction's marker, and the receiver's partitions that need it."""

    producer_id: int = field(Int64, "0+")
    producer_epoch: int = field(Int16, "0+")
    number: int = field(Int32, "0+")
    is_commit: bool = field(Bool, "0+")
    partitions: list[MarkedPartition] = field(Array(MarkedPartition), "0+")


@message(api_key=10051, kind="request", versions="0", flexible="0+")
class WriteMarkersRequest(Request["WriteMarkersResponse"]):
    """The receiver first applies the metadata log up to ``applied_index``."""

    applied_index: int = field(Int64, "0+")
    markers: list[MarkerToWrite] = field(Array(MarkerToWrite), "0+")


@message(api_key=10051, kind="response", versions="0", flexible="0+")
class WriteMarkersResponse:
    """An error code for each partition of each marker, in request order. After an error, the outcome is unknown."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    error_codes: list[int] = field(Array(Int16), "0+")
