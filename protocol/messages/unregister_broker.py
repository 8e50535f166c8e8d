"""UnregisterBroker: a broker leaves the cluster for good (KIP-500)."""

from walrusmq.protocol.messages.describe_cluster import FIRST_OWN_TAG
from walrusmq.protocol.primitives import Bool, ErrorText, Int16, Int32
from walrusmq.protocol.schema import Request, field, message


@message(api_key=64, kind="request", versions="0", flexible="0+")
class UnregisterBrokerRequest(Request["UnregisterBrokerResponse"]):
    """Forget a broker."""

    broker_id: int = field(Int32, "0+")
    loses_records: bool = field(Bool, "0+", tag=FIRST_OWN_TAG)
    """WalrusMQ only: remove a dead broker even if it has the only replica of some records."""


@message(api_key=64, kind="response", versions="0", flexible="0+")
class UnregisterBrokerResponse:
    """The result of the removal."""

    throttle_time_ms: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+")
