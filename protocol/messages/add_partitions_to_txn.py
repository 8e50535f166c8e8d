"""AddPartitionsToTxn: add partitions to a transaction before writing to them (KIP-98, KIP-890)."""

from walrusmq.protocol.primitives import Array, Bool, Int16, Int32, Int64, String
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class AddPartitionsToTxnTopic:
    """Partitions of one topic."""

    name: str = field(String, "0+")
    partitions: list[int] = field(Array(Int32), "0+")


@struct
class AddPartitionsToTxnTransaction:
    """One transaction's partitions. With ``verify_only`` they are looked up, and not added."""

    transactional_id: str = field(String, "4+")
    producer_id: int = field(Int64, "4+")
    producer_epoch: int = field(Int16, "4+")
    verify_only: bool = field(Bool, "4+")
    topics: list[AddPartitionsToTxnTopic] = field(Array(AddPartitionsToTxnTopic), "4+")


@message(api_key=24, kind="request", versions="0-5", flexible="3+")
class AddPartitionsToTxnRequest(Request["AddPartitionsToTxnResponse"]):
    """Clients use versions up to 3. Later ones are for brokers, and name several transactions."""

    transactions: list[AddPartitionsToTxnTransaction] = field(Array(AddPartitionsToTxnTransaction), "4+")
    v3_and_below_transactional_id: str = field(String, "0-3")
    v3_and_below_producer_id: int = field(Int64, "0-3")
    v3_and_below_producer_epoch: int = field(Int16, "0-3")
    v3_and_below_topics: list[AddPartitionsToTxnTopic] = field(Array(AddPartitionsToTxnTopic), "0-3")


@struct
class AddPartitionsToTxnPartitionResult:
    """The result for one partition."""

    partition_index: int = field(Int32, "0+")
    partition_error_code: int = field(Int16, "0+")


@struct
class AddPartitionsToTxnTopicResult:
    """The results for each partition of one topic."""

    name: str = field(String, "0+")
    results_by_partition: list[AddPartitionsToTxnPartitionResult] = field(
        Array(AddPartitionsToTxnPartitionResult), "0+"
    )


@struct
class AddPartitionsToTxnResult:
    """The results for each topic of one transaction."""

    transactional_id: str = field(String, "4+")
    topic_results: list[AddPartitionsToTxnTopicResult] = field(Array(AddPartitionsToTxnTopicResult), "4+")


@message(api_key=24, kind="response", versions="0-5", flexible="3+")
class AddPartitionsToTxnResponse:
    """The results by topic up to version 3, and by transaction in version 4 and later."""

    throttle_time_ms: int = field(Int32, "0+")
    error_code: int = field(Int16, "4+", ignorable=True)
    results_by_transaction: list[AddPartitionsToTxnResult] = field(Array(AddPartitionsToTxnResult), "4+")
    results_by_topic_v3_and_below: list[AddPartitionsToTxnTopicResult] = field(
        Array(AddPartitionsToTxnTopicResult), "0-3"
    )
