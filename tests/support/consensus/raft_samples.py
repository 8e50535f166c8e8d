"""Raft messages for tests: arbitrary ones and fixed samples."""

import dataclasses

from hypothesis import strategies as st

from walrusmq.consensus.entry import Entry
from walrusmq.consensus.raft.types import AppendResponse, Message, SnapshotPiece

SENDER = 3
RECEIVER = 5
numbers = st.integers(0, (1 << 63) - 1)
payloads = st.binary(max_size=200)
entries = st.builds(Entry, index=numbers, term=numbers, payload=payloads, kind=st.integers(0, 127))
VALUES = {
    int: numbers,
    bool: st.booleans(),
    bytes: payloads,
    tuple[Entry, ...]: st.lists(entries, max_size=4).map(tuple),
}


def messages_of(cls: type) -> st.SearchStrategy[Message]:
    """Any message of this type from node 3 to node 5."""
    values = {each.name: VALUES[each.type] for each in dataclasses.fields(cls)}
    return st.builds(cls, **(values | {"sender": st.just(SENDER), "to": st.just(RECEIVER)}))


MESSAGE_TYPES = Message.__args__
messages = st.one_of(*map(messages_of, MESSAGE_TYPES))


def answer(sender: int, to: int, number: int) -> Message:
    """A small message that carries a number."""
    return AppendResponse(sender=sender, to=to, term=1, is_success=True, index=number, last_index=number, round=0)


def piece(sender: int, to: int, size_bytes: int) -> Message:
    """A message that goes over the bulk connection."""
    return SnapshotPiece(
        sender=sender, to=to, term=1, last_index=9, last_term=1, configuration=b"", offset=0, size=size_bytes,
        data=bytes(size_bytes), round=0,
    )  # fmt: skip
