"""Messages that would corrupt the log are detected from their content alone."""

import pytest

from walrusmq.consensus.entry import KIND_CONFIGURATION, MAX_COMMAND_BYTES, Entry
from walrusmq.consensus.raft.configuration import Configuration, QuorumMember, encode_configuration
from walrusmq.consensus.raft.types import AppendRequest, SnapshotPiece, TimeoutNow
from walrusmq.consensus.raft.validation import fault_in

MEMBERS = encode_configuration(Configuration((QuorumMember(1, "one", 1, is_voter=True),)))


def append(*entries: Entry, prev_index: int = 4, prev_term: int = 2) -> AppendRequest:
    return AppendRequest(
        sender=1, to=2, term=3, prev_index=prev_index, prev_term=prev_term, commit=0, round=1, entries=entries
    )


def piece(last_index: int = 5, last_term: int = 3, configuration: bytes = MEMBERS) -> SnapshotPiece:
    return SnapshotPiece(
        sender=1, to=2, term=3, last_index=last_index, last_term=last_term, configuration=configuration, offset=0,
        size=1, data=b"x", round=1,
    )  # fmt: skip


@pytest.mark.parametrize(
    "message",
    [
        append(prev_index=0, prev_term=0),
        append(Entry(5, 2, b"x"), Entry(6, 3, b"", kind=2), Entry(7, 3, MEMBERS, kind=KIND_CONFIGURATION)),
        append(Entry(5, 3, bytes(MAX_COMMAND_BYTES))),
        piece(),
        piece(last_index=1, last_term=0),
        piece(configuration=b""),
        TimeoutNow(sender=1, to=2, term=0),
        TimeoutNow(sender=1, to=2, term=3),
    ],
)
def test_valid_messages_have_no_fault(message: object) -> None:
    assert fault_in(message) is None  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "message",
    [
        TimeoutNow(sender=1, to=2, term=-1),
        append(prev_index=-1),
        append(prev_term=-1),
        append(Entry(6, 2, b"x")),
        append(Entry(5, 1, b"x")),
        append(Entry(5, 4, b"x")),
        append(Entry(5, 2, b"x"), Entry(5, 2, b"x")),
        append(Entry(5, 3, b"x", kind=77)),
        append(Entry(5, 3, bytes(MAX_COMMAND_BYTES + 1))),
        append(Entry(5, 3, b"\xff\xff", kind=KIND_CONFIGURATION)),
        append(Entry(5, 3, b"", kind=KIND_CONFIGURATION)),
        piece(last_index=0),
        piece(last_term=4),
        piece(configuration=b"\xff\xff"),
    ],
)
def test_invalid_messages_are_detected(message: object) -> None:
    assert fault_in(message)  # type: ignore[arg-type]
