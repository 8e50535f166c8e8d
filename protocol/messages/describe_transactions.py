"""DescribeTransactions: the state of transactional ids (KIP-664)."""

from walrusmq.protocol.messages.describe_cluster import FIRST_OWN_TAG
from walrusmq.protocol.primitives import Array, Bool, Int16, Int32, Int64, String
from walrusmq.protocol.schema import Request, field, message, struct


@message(api_key=65, kind="request", versions="0", flexible="0+")
class DescribeTransactionsRequest(Request["DescribeTransactionsResponse"]):
    """Sent to the coordinator of these ids."""

    transactional_ids: list[str] = field(Array(String), "0+")
    is_direct: bool = field(Bool, "0+", tag=FIRST_OWN_TAG, ignorable=True)
    """WalrusMQ only: don't forward this, because the client wants to know the coordinator."""


@struct
class TopicData:
    """The partitions of one topic that are in a transaction."""

    topic: str = field(String, "0+")
    partitions: list[int] = field(Array(Int32), "0+")


@struct
class TransactionState:
    """One transactional id, and its latest transaction."""

    error_code: int = field(Int16, "0+")
    transactional_id: str = field(String, "0+")
    transaction_state: str = field(String, "0+")
    transaction_timeout_ms: int = field(Int32, "0+")
    transaction_start_time_ms: int = field(Int64, "0+")
    producer_id: int = field(Int64, "0+")
    producer_epoch: int = field(Int16, "0+")
    topics: list[TopicData] = field(Array(TopicData), "0+")


@message(api_key=65, kind="response", versions="0", flexible="0+")
class DescribeTransactionsResponse:
    """The state of each id."""

    throttle_time_ms: int = field(Int32, "0+")
    transaction_states: list[TransactionState] = field(Array(TransactionState), "0+")
