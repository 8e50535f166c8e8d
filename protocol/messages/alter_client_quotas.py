"""AlterClientQuotas: set or remove the quotas of users, clients and addresses (KIP-546)."""

from walrusmq.protocol.messages.describe_client_quotas import EntityData
from walrusmq.protocol.primitives import Array, Bool, ErrorText, Float64, Int16, Int32, String
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class OpData:
    """A quota with its new limit, or its removal."""

    key: str = field(String, "0+")
    value: float = field(Float64, "0+")
    remove: bool = field(Bool, "0+")


@struct
class EntryData:
    """The changes for one combination of entities."""

    entity: list[EntityData] = field(Array(EntityData), "0+")
    ops: list[OpData] = field(Array(OpData), "0+")


@message(api_key=49, kind="request", versions="0-1", flexible="1+")
class AlterClientQuotasRequest(Request["AlterClientQuotasResponse"]):
    """Change quotas, or with ``validate_only`` ask what would happen."""

    entries: list[EntryData] = field(Array(EntryData), "0+")
    validate_only: bool = field(Bool, "0+")


@struct
class EntryResult:
    """The result for one combination of entities."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+")
    entity: list[EntityData] = field(Array(EntityData), "0+")


@message(api_key=49, kind="response", versions="0-1", flexible="1+")
class AlterClientQuotasResponse:
    """The result for each entry."""

    throttle_time_ms: int = field(Int32, "0+")
    entries: list[EntryResult] = field(Array(EntryResult), "0+")
