"""AddOffsetsToTxn: add a group's partition of ``__consumer_offsets`` to a transaction (KIP-98)."""

from walrusmq.protocol.primitives import Int16, Int32, Int64, String
from walrusmq.protocol.schema import Request, field, message


@message(api_key=25, kind="request", versions="0-4", flexible="3+")
class AddOffsetsToTxnRequest(Request["AddOffsetsToTxnResponse"]):
    """Sent to the transaction's coordinator before TxnOffsetCommit, in the protocol before KIP-890."""

    transactional_id: str = field(String, "0+")
    producer_id: int = field(Int64, "0+")
    producer_epoch: int = field(Int16, "0+")
    group_id: str = field(String, "0+")


@message(api_key=25, kind="response", versions="0-4", flexible="3+")
class AddOffsetsToTxnResponse:
    """Whether the partition was added."""

    throttle_time_ms: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")
