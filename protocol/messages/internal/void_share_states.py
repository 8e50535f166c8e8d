"""VoidShareStates: a coordinator tells a leader that a share group's offsets were reset or deleted."""

from walrusmq.protocol.primitives import Array, ErrorText, Int16, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10081, kind="request", versions="0", flexible="0+")
class VoidShareStatesRequest(Request["VoidShareStatesResponse"]):
    """The partitions as parallel lists, each with the highest state epoch that is no longer valid."""

    group_id: str = field(String, "0+")
    topic_ids: list[bytes] = field(Array(Uuid), "0+")
    indexes: list[int] = field(Array(Int32), "0+")
    state_epochs: list[int] = field(Array(Int64), "0+")


@message(api_key=10081, kind="response", versions="0", flexible="0+")
class VoidShareStatesResponse:
    """Confirms that the leader has dropped its cached state for these partitions."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
