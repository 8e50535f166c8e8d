"""Every type of Raft message round-trips through the wire format."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.consensus.raft_samples import MESSAGE_TYPES, RECEIVER, SENDER, messages, messages_of

from walrusmq.consensus.entry import MAX_COMMAND_BYTES, Entry
from walrusmq.consensus.raft.types import AppendRequest, Message, SnapshotPiece
from walrusmq.consensus.transport.limits import TransportLimits
from walrusmq.consensus.transport.raft_messages import FORMS, from_wire, message_bytes, purpose_of, to_wire
from walrusmq.protocol.codec import codec
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.protocol.messages.internal.raft_messages import RaftMessage, RaftMessagesRequest
from walrusmq.protocol.schema import schema_of

CODEC = codec(RaftMessagesRequest, 0)


def carried(sent: list[Message], sender: int = SENDER, to: int = RECEIVER) -> list[Message]:
    """Encode and decode the messages."""
    data = CODEC.encode(to_wire(sent))
    request, end = CODEC.decode(memoryview(data))
    assert end == len(data)
    return from_wire(request, sender, to)


@pytest.mark.parametrize("cls", MESSAGE_TYPES)
@given(data=st.data())
def test_every_message_type_round_trips(cls: type, data: st.DataObject) -> None:
    message = data.draw(messages_of(cls))
    assert carried([message]) == [message]


@given(st.lists(messages, max_size=6))
def test_messages_keep_their_order(sent: list[Message]) -> None:
    assert carried(sent) == sent


@given(messages)
def test_the_estimate_of_a_size_is_never_too_small(message: Message) -> None:
    empty = len(CODEC.encode(to_wire([])))
    assert len(CODEC.encode(to_wire([message]))) - empty <= message_bytes(message)


@given(messages)
def test_sender_and_receiver_come_from_the_connection(message: Message) -> None:
    (got,) = carried([message], sender=8, to=9)
    assert (got.sender, got.to) == (8, 9)


def test_every_type_has_a_wire_form_with_all_its_fields() -> None:
    assert set(FORMS) == set(MESSAGE_TYPES)
    for form in FORMS.values():
        assert {each.name for each in schema_of(form.struct).fields} == set(form.names)
    tagged = {each.name for each in schema_of(RaftMessage).fields if each.tag is not None}
    assert tagged == {form.field for form in FORMS.values()}


def test_a_message_of_an_unknown_type_is_skipped() -> None:
    unknown = RaftMessagesRequest(messages=[RaftMessage(term=4)])
    assert from_wire(unknown, SENDER, RECEIVER) == []


def test_snapshots_go_over_the_bulk_connection_and_nothing_else_does() -> None:
    assert [cls for cls in MESSAGE_TYPES if purpose_of(object.__new__(cls)) is Purpose.BULK] == [SnapshotPiece]


def test_the_largest_command_fits_into_a_frame() -> None:
    entries = (Entry(1, 1, bytes(MAX_COMMAND_BYTES)),)
    largest = AppendRequest(
        sender=SENDER, to=RECEIVER, term=1, prev_index=0, prev_term=0, commit=0, round=0, entries=entries
    )
    assert message_bytes(largest) < TransportLimits().control_frame_bytes
