"""Messages of the Raft core in a few words, for traces."""

from walrusmq.consensus.raft.types import (
    AppendRequest,
    AppendResponse,
    Message,
    SnapshotPiece,
    SnapshotResponse,
    VoteRequest,
    VoteResponse,
)


def describe(message: Message) -> str:
    """The sender, term and content of a message."""
    return f"from {message.sender} in term {message.term}: {_content(message)}"


def _content(message: Message) -> str:
    match message:
        case AppendRequest():
            new = f"+{len(message.entries)}" if message.entries else "beat"
            return f"append {new} behind {message.prev_index}/{message.prev_term}, commit {message.commit}"
        case AppendResponse(is_success=True):
            return f"has {message.index} of {message.last_index}, round {message.round}"
        case AppendResponse():
            return f"refuses {message.index}, try {message.hint_index}/{message.hint_term}, round {message.round}"
        case VoteRequest():
            return f"{_vote_kind(message)}, log ends with {message.last_index}/{message.last_term}"
        case VoteResponse():
            kind = "pre-vote" if message.is_pre else "vote"
            return f"{kind} {'granted' if message.is_granted else 'refused'}"
        case SnapshotPiece():
            return f"snapshot {message.last_index}/{message.last_term} from byte {message.offset} of {message.size}"
        case SnapshotResponse():
            return f"snapshot {message.last_index} {'done' if message.is_done else f'wants {message.next_offset}'}"
        case _:
            return "begin an election now"


def _vote_kind(request: VoteRequest) -> str:
    if request.is_pre:
        return "asks for a pre-vote"
    return "asks for a vote in a transfer" if request.is_transfer else "asks for a vote"
