"""StoreRecords: the controller has a node upload what it has acknowledged, before a snapshot takes newer offsets."""

from walrusmq.protocol.primitives import Bool, ErrorText, Int16, Int64, String
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10111, kind="request", versions="0", flexible="0+")
class StoreRecordsRequest(Request["StoreRecordsResponse"]):
    """It is repeated while the node is busy. The first request with a ``name`` decides what is due."""

    name: str = field(String, "0+")
    only_markers: bool = field(Bool, "0+")
    """Upload nothing yet. Only wait for the markers of the transactions that the node has decided."""


@message(api_key=10111, kind="response", versions="0", flexible="0+")
class StoreRecordsResponse:
    """Unless the node is busy, the metadata at ``applied_index`` has all that was due in tails or sealed segments."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    applied_index: int = field(Int64, "0+")
    is_busy: bool = field(Bool, "0+")
