"""Encodes and decodes Raft messages. Each type in ``raft.types`` has a struct with the same name and fields.

The sender and the receiver aren't encoded. They are known from the handshake, so a message can't forge them.
"""

import dataclasses
from collections.abc import Iterable
from typing import Any, NamedTuple

from walrusmq.consensus.entry import ENTRY_HEADER_BYTES, Entry
from walrusmq.consensus.raft.types import (
    AppendRequest,
    AppendResponse,
    Message,
    SnapshotPiece,
    SnapshotResponse,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
)
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.protocol.messages.internal.raft_messages import (
    RaftAppendRequest,
    RaftAppendResponse,
    RaftEntry,
    RaftMessage,
    RaftMessagesRequest,
    RaftSnapshotPiece,
    RaftSnapshotResponse,
    RaftTimeoutNow,
    RaftVoteRequest,
    RaftVoteResponse,
)

MESSAGE_BYTES = 96
"""The maximum size of a message without its payloads."""


class Form(NamedTuple):
    """How one type of message is written: the field of RaftMessage that holds it, and the names of its own fields."""

    field: str
    struct: Any
    names: tuple[str, ...]


def _form(cls: type[Message], field: str, struct: Any) -> Form:
    implied = {"sender", "to", "term"}
    return Form(
        field, struct, tuple(declared.name for declared in dataclasses.fields(cls) if declared.name not in implied)
    )


FORMS: dict[type[Message], Form] = {
    VoteRequest: _form(VoteRequest, "vote_request", RaftVoteRequest),
    VoteResponse: _form(VoteResponse, "vote_response", RaftVoteResponse),
    AppendRequest: _form(AppendRequest, "append_request", RaftAppendRequest),
    AppendResponse: _form(AppendResponse, "append_response", RaftAppendResponse),
    SnapshotPiece: _form(SnapshotPiece, "snapshot_piece", RaftSnapshotPiece),
    SnapshotResponse: _form(SnapshotResponse, "snapshot_response", RaftSnapshotResponse),
    TimeoutNow: _form(TimeoutNow, "timeout_now", RaftTimeoutNow),
}


def purpose_of(message: Message) -> Purpose:
    """The connection for a message. Pieces of snapshots have their own, so that they don't delay heartbeats."""
    return Purpose.BULK if type(message) is SnapshotPiece else Purpose.CONTROL


def message_bytes(message: Message) -> int:
    """An upper bound on the size of a message."""
    match message:
        case AppendRequest(entries=entries, history=history):
            return MESSAGE_BYTES + len(history) + sum(ENTRY_HEADER_BYTES + len(entry.payload) for entry in entries)
        case SnapshotPiece(configuration=configuration, data=data, history=history):
            return MESSAGE_BYTES + len(history) + len(configuration) + len(data)
        case VoteRequest(history=history):
            return MESSAGE_BYTES + len(history)
    return MESSAGE_BYTES


def to_wire(messages: Iterable[Message]) -> RaftMessagesRequest:
    """The request with these messages."""
    return RaftMessagesRequest(messages=[_build_wire_message(message) for message in messages])


def from_wire(request: RaftMessagesRequest, sender: int, to: int) -> list[Message]:
    """The messages from ``sender``. Unknown types are left out."""
    read = (_read(wire, sender, to) for wire in request.messages)
    return [message for message in read if message is not None]


def _build_wire_message(message: Message) -> RaftMessage:
    form = FORMS[type(message)]
    values = {name: getattr(message, name) for name in form.names}
    if type(message) is AppendRequest:
        values["entries"] = [
            RaftEntry(index=entry.index, term=entry.term, kind=entry.kind, payload=entry.payload)
            for entry in message.entries
        ]
    return RaftMessage(**{"term": message.term, form.field: form.struct(**values)})


def _read(wire: RaftMessage, sender: int, to: int) -> Message | None:
    for cls, form in FORMS.items():
        inner = getattr(wire, form.field)
        if inner is None:
            continue
        values = {name: getattr(inner, name) for name in form.names}
        if cls is AppendRequest:
            values["entries"] = tuple(
                Entry(entry.index, entry.term, entry.payload, entry.kind) for entry in inner.entries
            )
        return cls(sender=sender, to=to, term=wire.term, **values)
    return None
