"""RaftMessages: Raft messages from one node to another, several in a frame.

The connection determines the sender and receiver. Each message is a union of several types. A node ignores unknown
types, as if the message had been lost.
"""

from walrusmq.protocol.primitives import Array, Bool, Bytes, Int8, Int16, Int64
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class RaftEntry:
    """An entry of the metadata log."""

    index: int = field(Int64, "0+")
    term: int = field(Int64, "0+")
    kind: int = field(Int8, "0+")
    payload: bytes = field(Bytes, "0+")


@struct
class RaftVoteRequest:
    """A candidate asks for a vote, or whether it would get one."""

    last_index: int = field(Int64, "0+")
    last_term: int = field(Int64, "0+")
    is_pre: bool = field(Bool, "0+")
    is_transfer: bool = field(Bool, "0+")
    history: bytes = field(Bytes, "0+", tag=0)


@struct
class RaftVoteResponse:
    """The response to a vote request."""

    is_pre: bool = field(Bool, "0+")
    is_granted: bool = field(Bool, "0+")


@struct
class RaftAppendRequest:
    """Entries to append. Without any, it is a heartbeat."""

    prev_index: int = field(Int64, "0+")
    prev_term: int = field(Int64, "0+")
    commit: int = field(Int64, "0+")
    round: int = field(Int64, "0+")
    entries: list[RaftEntry] = field(Array(RaftEntry), "0+")
    is_idle: bool = field(Bool, "0+", tag=0)
    history: bytes = field(Bytes, "0+", tag=1)


@struct
class RaftAppendResponse:
    """How far the follower's log matches the leader's log."""

    is_success: bool = field(Bool, "0+")
    index: int = field(Int64, "0+")
    last_index: int = field(Int64, "0+")
    round: int = field(Int64, "0+")
    hint_index: int = field(Int64, "0+")
    hint_term: int = field(Int64, "0+")


@struct
class RaftSnapshotPiece:
    """A chunk of a snapshot."""

    last_index: int = field(Int64, "0+")
    last_term: int = field(Int64, "0+")
    configuration: bytes = field(Bytes, "0+")
    offset: int = field(Int64, "0+")
    size: int = field(Int64, "0+")
    data: bytes = field(Bytes, "0+")
    round: int = field(Int64, "0+")
    history: bytes = field(Bytes, "0+", tag=0)


@struct
class RaftSnapshotResponse:
    """How much of the snapshot the follower has received."""

    last_index: int = field(Int64, "0+")
    next_offset: int = field(Int64, "0+")
    is_done: bool = field(Bool, "0+")
    round: int = field(Int64, "0+")


@struct
class RaftTimeoutNow:
    """The leader transfers leadership, by telling a follower to start an election at once."""


@struct
class RaftMessage:
    """One message: exactly one of the tagged fields isn't null."""

    term: int = field(Int64, "0+")
    vote_request: RaftVoteRequest | None = field(RaftVoteRequest, "0+", tag=0, nullable="0+", default=None)
    vote_response: RaftVoteResponse | None = field(RaftVoteResponse, "0+", tag=1, nullable="0+", default=None)
    append_request: RaftAppendRequest | None = field(RaftAppendRequest, "0+", tag=2, nullable="0+", default=None)
    append_response: RaftAppendResponse | None = field(RaftAppendResponse, "0+", tag=3, nullable="0+", default=None)
    snapshot_piece: RaftSnapshotPiece | None = field(RaftSnapshotPiece, "0+", tag=4, nullable="0+", default=None)
    snapshot_response: RaftSnapshotResponse | None = field(
        RaftSnapshotResponse, "0+", tag=5, nullable="0+", default=None
    )
    timeout_now: RaftTimeoutNow | None = field(RaftTimeoutNow, "0+", tag=6, nullable="0+", default=None)


@message(api_key=10003, kind="request", versions="0", flexible="0+")
class RaftMessagesRequest(Request["RaftMessagesResponse"]):
    """Messages in the order in which they were sent."""

    messages: list[RaftMessage] = field(Array(RaftMessage), "0+")


@message(api_key=10003, kind="response", versions="0", flexible="0+")
class RaftMessagesResponse:
    """Acknowledges receipt. The outcome comes in separate Raft messages."""

    error_code: int = field(Int16, "0+")
