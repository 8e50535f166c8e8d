"""Detects malformed Raft messages before the core sees them. Storing their entries would make the log unreadable."""

from collections.abc import Iterable

from walrusmq.consensus.entry import KIND_CONFIGURATION, KINDS, MAX_COMMAND_BYTES, Entry
from walrusmq.consensus.raft.configuration import decode_configuration
from walrusmq.consensus.raft.types import AppendRequest, Message, SnapshotPiece
from walrusmq.protocol.errors import MalformedMessage


def fault_in(message: Message) -> str | None:
    """What is wrong with a message, whatever the state of the group. None if it is sound."""
    if message.term < 0:
        return f"its term is {message.term}"

    match message:
        case AppendRequest(prev_index=prev_index, prev_term=prev_term, entries=entries):
            if prev_index < 0 or prev_term < 0:
                return f"it follows entry {prev_index} of term {prev_term}"
            return _fault_in_entries(prev_index, prev_term, entries, message.term)
        case SnapshotPiece(last_index=last_index, last_term=last_term, configuration=configuration):
            if last_index <= 0 or not 0 <= last_term <= message.term:
                return f"its snapshot ends with entry {last_index} of term {last_term}, in term {message.term}"
            if configuration:  # empty if the group never had a second member
                return _fault_in_configuration(configuration)
    return None


def _fault_in_entries(last_index: int, last_term: int, entries: Iterable[Entry], term: int) -> str | None:
    for entry in entries:
        if entry.index != last_index + 1 or not last_term <= entry.term <= term:
            return f"entry {entry.index} of term {entry.term} follows entry {last_index} of term {last_term}"
        if entry.kind not in KINDS or len(entry.payload) > MAX_COMMAND_BYTES:
            return f"entry {entry.index} is of kind {entry.kind}, with {len(entry.payload)} bytes"
        if entry.kind == KIND_CONFIGURATION and (fault := _fault_in_configuration(entry.payload)) is not None:
            return fault
        last_index = entry.index
        last_term = entry.term
    return None


def _fault_in_configuration(payload: bytes) -> str | None:
    try:
        decode_configuration(payload)
    except MalformedMessage as error:
        return f"its members can't be read: {error}"
    return None
