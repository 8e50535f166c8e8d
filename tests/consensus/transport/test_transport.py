"""Two and three nodes on real sockets: delivery, failures and recovery."""

import asyncio
import dataclasses
import socket
from typing import Any

import pytest
from support.consensus.hellos import SECRET, identity
from support.consensus.raft_samples import answer, piece
from support.consensus.raw_peers import RawDialer
from support.consensus.transports import QUICK, Node, acquaint, are_linked, cluster, stop_all
from support.nodes.leftovers import Belongings
from support.waiting import PATIENCE_S, until

from walrusmq.consensus.entry import MAX_COMMAND_BYTES, Entry
from walrusmq.consensus.raft.types import AppendRequest
from walrusmq.consensus.transport.errors import (
    PeerUnreachable,
    RequestTooLarge,
    ResponseTimedOut,
    TransportError,
)
from walrusmq.consensus.transport.framing import REQUEST_HEADER_BYTES
from walrusmq.consensus.transport.limits import TransportLimits
from walrusmq.consensus.transport.raft_messages import to_wire
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.protocol.messages.internal.forward_propose import ForwardProposeRequest, ForwardProposeResponse
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest
from walrusmq.protocol.messages.internal.node_heartbeat import NodeHeartbeatRequest

HEARTBEAT = NodeHeartbeatRequest(node_id=1, incarnation=3)
JOIN = JoinClusterRequest(host="127.0.0.1", port=9093, version="1.0.0")
TIMEOUT_MS = 10_000
MESSAGES = 500


def indexes(node: Node, sender: int) -> list[int]:
    """The numbers of the messages that came from that node."""
    return [message.index for node_id, message in node.messages if node_id == sender]  # type: ignore[union-attr]


@pytest.mark.parametrize("secret", [None, SECRET])
@pytest.mark.parametrize("count", [2, 3])
async def test_messages_arrive_intact_and_in_order_between_all_nodes(count: int, secret: str | None) -> None:
    nodes = await cluster(count, secret=secret)
    pairs = [(one, other) for one in nodes for other in nodes if one is not other]
    for number in range(MESSAGES):
        for one, other in pairs:
            assert one.transport.send(other.id, answer(one.id, other.id, number))
    await until(lambda: all(len(node.messages) == MESSAGES * (count - 1) for node in nodes))
    assert all(indexes(other, one.id) == list(range(MESSAGES)) for one, other in pairs)
    assert all(message.to == node.id for node in nodes for _, message in node.messages)
    await stop_all(nodes)


async def test_messages_sent_in_one_loop_iteration_share_frames() -> None:
    nodes = one, other = await cluster(2)
    before = one.transport.counters.bytes_sent
    for number in range(100):
        one.transport.send(2, answer(1, 2, number))
    await until(lambda: len(other.messages) == 100)
    # each message is about 80 bytes; a separate frame would add 20, and need its own response
    assert one.transport.counters.bytes_sent - before < 100 * 90
    assert one.transport.counters.raft_messages_sent == other.transport.counters.raft_messages_received == 100
    await stop_all(list(nodes))


async def test_the_largest_commands_and_snapshot_pieces_arrive() -> None:
    nodes = one, other = await cluster(2)
    entries = (Entry(1, 1, bytes(MAX_COMMAND_BYTES)),)
    append = AppendRequest(sender=1, to=2, term=1, prev_index=0, prev_term=0, commit=0, round=0, entries=entries)
    sent = [append, piece(1, 2, 8 << 20), append]
    for message in sent:
        assert one.transport.send(2, message)
    await until(lambda: len(other.messages) == 3)
    assert all((1, message) in other.messages for message in sent)
    await stop_all(list(nodes))


async def test_a_request_gets_its_answer_even_if_a_later_one_is_faster() -> None:
    nodes = one, other = await cluster(2)
    gate = asyncio.Event()

    async def slow(request: Any, peer: Any) -> ForwardProposeResponse:
        if len(request.command) == 1:
            await gate.wait()
        return ForwardProposeResponse(index=len(request.command))

    other.answer = slow
    first = asyncio.create_task(one.transport.request(2, ForwardProposeRequest(command=b"1"), TIMEOUT_MS))
    await until(lambda: len(other.requests) == 1)
    second = await one.transport.request(2, ForwardProposeRequest(command=b"22"), TIMEOUT_MS)
    assert second.index == 2
    gate.set()
    assert (await first).index == 1
    request, peer = other.requests[0]
    assert (request.command, peer.node_id, peer.purpose) == (b"1", 1, Purpose.CONTROL)
    await stop_all(list(nodes))


class NoController(KafkaError):
    """This node isn't the controller."""

    code = ErrorCode.NOT_CONTROLLER


@pytest.mark.traceback
async def test_handler_errors_become_error_codes_and_keep_the_connection_open(caplog: pytest.LogCaptureFixture) -> None:
    def fail(error: Exception) -> Any:
        raise error

    nodes = one, other = await cluster(2)
    other.answer = lambda request, peer: fail(NoController("ask node 3"))
    refused = await one.transport.request(2, HEARTBEAT, TIMEOUT_MS)
    assert (refused.error_code, refused.error_message) == (ErrorCode.NOT_CONTROLLER, "ask node 3")
    other.answer = lambda request, peer: fail(ZeroDivisionError("a defect"))
    failed = await one.transport.request(2, HEARTBEAT, TIMEOUT_MS)
    assert failed.error_code == ErrorCode.UNKNOWN_SERVER_ERROR
    other.answer = lambda request, peer: "no response at all"
    nonsense = await one.transport.request(2, HEARTBEAT, TIMEOUT_MS)
    assert nonsense.error_code == ErrorCode.UNKNOWN_SERVER_ERROR
    other.answer = lambda request, peer: fail(NoController("x" * 40_000))
    assert len((await one.transport.request(2, HEARTBEAT, TIMEOUT_MS)).error_message) == 1000
    assert "a NodeHeartbeat request of node 1 failed" in caplog.text
    assert (one.transport.counters.connections_dialed, one.transport.counters.connections_lost) == (4, {})
    await stop_all(list(nodes))


@pytest.mark.traceback
async def test_an_exception_in_the_receiver_only_drops_one_connection(caplog: pytest.LogCaptureFixture) -> None:
    nodes = one, other = await cluster(2)
    taken = other.received
    other.received = lambda node_id, message: 1 // 0  # type: ignore[method-assign]
    one.transport.send(2, answer(1, 2, 0))
    await until(lambda: ("down", 2) in one.events)
    other.received = taken  # type: ignore[method-assign]
    await until(lambda: are_linked(*nodes))
    one.transport.send(2, answer(1, 2, 1))
    await until(lambda: indexes(other, 1) == [1])
    assert "failed to handle a frame" in caplog.text
    await stop_all(list(nodes))


async def test_a_slow_request_times_out_without_closing_the_connection(virtual_time) -> None:
    nodes = one, other = await cluster(2)
    gate = asyncio.Event()

    async def slow(request: Any, peer: Any) -> ForwardProposeResponse:
        await gate.wait()
        return ForwardProposeResponse(index=9)

    other.answer = slow
    with pytest.raises(ResponseTimedOut):
        await one.transport.request(2, ForwardProposeRequest(command=b"1"), 20)
    longer_than_silence = asyncio.create_task(one.transport.request(2, ForwardProposeRequest(command=b"2"), TIMEOUT_MS))
    await asyncio.sleep(3 * QUICK.control_silence_ms / 1000)
    gate.set()
    assert (await longer_than_silence).index == 9
    assert one.events == [("up", 2)]
    await stop_all(list(nodes))


async def test_an_impossible_send_fails_immediately() -> None:
    one = await Node(1, limits=TransportLimits(control_frame_bytes=1000)).start()
    assert not one.transport.send(2, answer(1, 2, 0))
    with pytest.raises(PeerUnreachable):
        await one.transport.request(2, HEARTBEAT, TIMEOUT_MS)
    assert one.transport.counters.raft_messages_dropped == {"not_connected": 1}
    other = await Node(2).start()
    acquaint(one, other)
    await until(lambda: are_linked(one, other))
    with pytest.raises(RequestTooLarge):
        await one.transport.request(2, ForwardProposeRequest(command=bytes(1000)), TIMEOUT_MS)
    await stop_all([one, other])


async def test_a_message_larger_than_a_frame_is_dropped_and_counted() -> None:
    nodes = one, other = await cluster(2, limits=TransportLimits(batches_frame_bytes=1000))
    one.transport.send(2, piece(1, 2, 1000))
    one.transport.send(2, piece(1, 2, 500))
    await until(lambda: len(other.messages) == 1)
    assert one.transport.counters.raft_messages_dropped == {"too_large": 1}
    await stop_all(list(nodes))


async def test_fifty_starts_and_stops_leave_nothing_behind() -> None:
    await stop_all(await cluster(2))
    before = Belongings.now()
    for number in range(50):
        nodes = one, other = [await Node(node_id, times=QUICK).start() for node_id in (1, 2)]
        acquaint(*nodes)
        if number % 2:
            await until(lambda: are_linked(one, other))  # noqa: B023
            one.transport.send(2, answer(1, 2, number))
        await stop_all(nodes)
        assert Belongings.now() == before


@pytest.mark.parametrize("iterations", range(8))
async def test_a_stop_at_any_moment_of_a_dial_leaves_nothing_behind(iterations: int) -> None:
    member = await Node(2).start()
    member.answer = lambda request, peer: asyncio.sleep(60)
    before = Belongings.now()
    one = await Node(1, times=dataclasses.replace(QUICK, connect_ms=60_000, handshake_ms=60_000)).start()
    one.meet({2: member.address})
    asking = asyncio.create_task(one.transport.ask(member.address, JOIN, 60_000))
    for _ in range(iterations):
        await asyncio.sleep(0)
    await one.stop()
    with pytest.raises(TransportError):
        await asyncio.wait_for(asking, PATIENCE_S)
    await until(lambda: not member.transport._acceptor.connections)
    assert Belongings.now() == before
    await member.stop()


async def test_a_stopped_transport_does_not_dial() -> None:
    nodes = one, other = await cluster(2)
    await one.stop()
    before = Belongings.now()
    one.meet({2: other.address})
    assert Belongings.now() == before
    with pytest.raises(PeerUnreachable):
        await one.transport.ask(other.address, JOIN, TIMEOUT_MS)
    await stop_all(list(nodes))


async def test_a_transport_that_never_started_can_be_stopped() -> None:
    await Node(1).stop()


async def test_an_address_in_use_is_an_error_that_leaves_nothing_behind() -> None:
    one = await Node(1).start()
    before = Belongings.now()
    other = Node(2)
    other.transport = other._make(one.address)
    with pytest.raises(OSError, match="in use"):
        await other.start()
    await other.stop()
    assert Belongings.now() == before
    await one.stop()


async def test_a_transport_reports_which_peers_are_connected_and_since_when(virtual_time) -> None:
    one, other = await cluster(2, times=dataclasses.replace(QUICK, idle_ping_ms=40))
    absent = Node(3)
    transport = one.transport
    one.meet({1: one.address, 2: other.address, 3: absent.address})
    await asyncio.sleep(0.6)

    assert (transport.peers_up, transport.peers_down, transport.peers_impaired) == ([2], [3], [3])
    assert [transport.start_id_of(each) for each in (2, 3)] == [identity(2).start_id, None]
    assert [transport.connected_at(each) for each in (2, 3, 4)] == [other.address, None, None]
    assert [transport.is_at(*each) for each in ((2, "127.0.0.1"), (2, "other"), (3, "127.0.0.1"))] == [
        True,
        False,
        False,
    ]
    assert transport.addresses == [other.address, absent.address]
    assert [transport.steady_s(each) for each in (2, 3)] == [pytest.approx(0.6, abs=0.05), None]
    assert [await transport.is_gone(each) for each in (2, 3, 4)] == [False, True, False]

    assert (transport.counters.connections_dialed, transport.counters.connections_lost) == (4, {})
    await stop_all([one, other])


async def test_a_node_with_a_closed_port_is_not_gone_while_it_has_a_connection_to_this_one() -> None:
    one, absent = await Node(1).start(), Node(2)
    one.meet({2: absent.address})

    async with RawDialer.to(one.address) as raw:
        await raw.greet(identity(2, reached_at=absent.address))
        assert one.transport.is_at(2, absent.address.host)
        assert not await one.transport.is_gone(2)

    await until(lambda: not one.transport.counters.connections_accepted)
    assert await one.transport.is_gone(2)
    await one.stop()


@pytest.mark.parametrize("secret", [None, SECRET])
async def test_connections_without_a_proof_can_be_dropped_in_both_directions(virtual_time, secret: str | None) -> None:
    nodes = one, other = await cluster(2, secret=secret)

    one.transport.drop_unproven()
    await asyncio.sleep(1)

    assert [node.transport.counters.connections_lost for node in nodes] == [{} if secret else {"closed": 4}] * 2
    assert are_linked(one, other)
    await stop_all(nodes)


async def test_both_ends_count_the_same_bytes(virtual_time) -> None:
    nodes = await cluster(2)
    await nodes[0].transport.request(2, ForwardProposeRequest(command=bytes(5000)), TIMEOUT_MS)
    await asyncio.sleep(0.001)

    one, other = (node.transport.counters for node in nodes)
    assert one.bytes_sent == other.bytes_received > 5000 > other.bytes_sent == one.bytes_received

    await stop_all(nodes)
    assert one.connections_dialed == one.connections_accepted == 0


async def test_a_message_that_fills_a_frame_exactly_arrives() -> None:
    request = to_wire([piece(1, 2, 1000)])
    frame_bytes = REQUEST_HEADER_BYTES + len(codec(type(request), 0).encode(request))
    nodes = one, other = await cluster(2, limits=TransportLimits(batches_frame_bytes=frame_bytes))

    for size_bytes in 1001, 1000:
        one.transport.send(2, piece(1, 2, size_bytes))
    await until(lambda: other.messages)

    assert other.messages == [(1, piece(1, 2, 1000))]
    await stop_all(nodes)


async def test_a_transport_takes_over_a_socket_that_already_listens() -> None:
    listening = socket.create_server(("127.0.0.1", 0))
    transport = Node(1).transport

    assert tuple(await transport.start(listening)) == listening.getsockname()

    await transport.stop()
    assert listening.fileno() == -1
