"""RemoveRaftVoter: remove a voter from the metadata log's quorum (KIP-853)."""

from walrusmq.protocol.primitives import ErrorText, Int16, Int32, String, Uuid
from walrusmq.protocol.schema import Request, field, message


@message(api_key=81, kind="request", versions="0", flexible="0+")
class RemoveRaftVoterRequest(Request["RemoveRaftVoterResponse"]):
    """Remove a voter. The directory id distinguishes two incarnations of the same node id."""

    cluster_id: str | None = field(String, "0+", nullable="0+")
    voter_id: int = field(Int32, "0+")
    voter_directory_id: bytes = field(Uuid, "0+")


@message(api_key=81, kind="response", versions="0", flexible="0+")
class RemoveRaftVoterResponse:
    """The result of the removal."""

    throttle_time_ms: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", ignorable=True)
