"""EndTxn: commit or abort a transaction (KIP-98, KIP-890)."""

from walrusmq.protocol.primitives import Bool, Int16, Int32, Int64, String
from walrusmq.protocol.schema import Request, field, message


@message(api_key=26, kind="request", versions="0-5", flexible="3+")
class EndTxnRequest(Request["EndTxnResponse"]):
    """End the producer's transaction. From version 5 on, this also bumps the producer's epoch."""

    transactional_id: str = field(String, "0+")
    producer_id: int = field(Int64, "0+")
    producer_epoch: int = field(Int16, "0+")
    committed: bool = field(Bool, "0+")


@message(api_key=26, kind="response", versions="0-5", flexible="3+")
class EndTxnResponse:
    """The result. Version 5 adds the producer id and epoch for the next transaction, which are -1 after an error."""

    throttle_time_ms: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")
    producer_id: int = field(Int64, "5+", default=-1, ignorable=True)
    producer_epoch: int = field(Int16, "5+", default=-1, ignorable=True)
