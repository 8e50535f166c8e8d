"""ListTransactions: the transactional ids that a node coordinates (KIP-664, KIP-994, KIP-1152)."""

from walrusmq.protocol.coverage import ListedShards
from walrusmq.protocol.messages.describe_cluster import FIRST_OWN_TAG
from walrusmq.protocol.primitives import Array, Bool, Int16, Int32, Int64, String
from walrusmq.protocol.schema import Request, field, message, struct


@message(api_key=66, kind="request", versions="0-2", flexible="0+")
class ListTransactionsRequest(Request["ListTransactionsResponse"]):
    """An empty filter lets everything pass. ``duration_filter`` is a minimum age in ms, or -1."""

    state_filters: list[str] = field(Array(String), "0+")
    producer_id_filters: list[int] = field(Array(Int64), "0+")
    duration_filter: int = field(Int64, "1+", default=-1)
    transactional_id_pattern: str | None = field(String, "2+", default=None, nullable="2+")
    include_shards: bool = field(Bool, "0+", tag=FIRST_OWN_TAG, ignorable=True)
    """WalrusMQ only: say which shards the answer covers."""


@struct
class TransactionState:
    """One transactional id, and the state of its latest transaction."""

    transactional_id: str = field(String, "0+")
    producer_id: int = field(Int64, "0+")
    transaction_state: str = field(String, "0+")


@message(api_key=66, kind="response", versions="0-2", flexible="0+")
class ListTransactionsResponse:
    """The ids that pass all filters."""

    throttle_time_ms: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")
    unknown_state_filters: list[str] = field(Array(String), "0+")
    transaction_states: list[TransactionState] = field(Array(TransactionState), "0+")
    shards: ListedShards = field(ListedShards, "0+", tag=FIRST_OWN_TAG, ignorable=True)
