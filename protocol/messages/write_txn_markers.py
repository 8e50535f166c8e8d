"""WriteTxnMarkers: end a transaction in some partitions. Operators use it to abort one (KIP-664)."""

from walrusmq.protocol.primitives import Array, Bool, Int8, Int16, Int32, Int64, String
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class WritableTxnMarkerTopic:
    """Partitions of one topic."""

    name: str = field(String, "0+")
    partition_indexes: list[int] = field(Array(Int32), "0+")


@struct
class WritableTxnMarker:
    """One producer's marker. ``transaction_result`` is true for a commit."""

    producer_id: int = field(Int64, "0+")
    producer_epoch: int = field(Int16, "0+")
    transaction_result: bool = field(Bool, "0+")
    topics: list[WritableTxnMarkerTopic] = field(Array(WritableTxnMarkerTopic), "0+")
    coordinator_epoch: int = field(Int32, "0+")
    transaction_version: int = field(Int8, "2+", ignorable=True)


@message(api_key=27, kind="request", versions="1-2", flexible="1+")
class WriteTxnMarkersRequest(Request["WriteTxnMarkersResponse"]):
    """Sent to the partitions' leader."""

    markers: list[WritableTxnMarker] = field(Array(WritableTxnMarker), "0+")


@struct
class WritableTxnMarkerPartitionResult:
    """The result for one partition."""

    partition_index: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")


@struct
class WritableTxnMarkerTopicResult:
    """The results for each partition of one topic."""

    name: str = field(String, "0+")
    partitions: list[WritableTxnMarkerPartitionResult] = field(Array(WritableTxnMarkerPartitionResult), "0+")


@struct
class WritableTxnMarkerResult:
    """The results for one marker."""

    producer_id: int = field(Int64, "0+")
    topics: list[WritableTxnMarkerTopicResult] = field(Array(WritableTxnMarkerTopicResult), "0+")


@message(api_key=27, kind="response", versions="1-2", flexible="1+")
class WriteTxnMarkersResponse:
    """The results for each marker."""

    markers: list[WritableTxnMarkerResult] = field(Array(WritableTxnMarkerResult), "0+")
