"""ClaimTransactions: a leader asks a coordinator which of its partitions' open transactions the coordinator knows."""

from walrusmq.protocol.primitives import Array, Bool, ErrorText, Int16, Int32, Int64, String
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class OpenInPartition:
    """A transaction that is open in a partition."""

    topic: str = field(String, "0+")
    partition: int = field(Int32, "0+")
    producer_id: int = field(Int64, "0+")
    producer_epoch: int = field(Int16, "0+")
    """-1 if the partition has lost it."""


@message(api_key=10052, kind="request", versions="0", flexible="0+")
class ClaimTransactionsRequest(Request["ClaimTransactionsResponse"]):
    """The transactions to check. With ``aborts``, the coordinator aborts the known ones, and fences their producers."""

    aborts: bool = field(Bool, "0+")
    transactions: list[OpenInPartition] = field(Array(OpenInPartition), "0+")


@message(api_key=10052, kind="response", versions="0", flexible="0+")
class ClaimTransactionsResponse:
    """Whether each transaction is known, in request order.

    ``shards`` lists the partitions of ``__transaction_state`` that were searched.
    """

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    shards: list[int] = field(Array(Int32), "0+")
    are_claimed: list[bool] = field(Array(Bool), "0+")
    commit_numbers: list[int] = field(Array(Int32), "0+", tag=0)
    """The number of each transaction that is known to have committed, and -1 for the others. Older nodes send none."""
