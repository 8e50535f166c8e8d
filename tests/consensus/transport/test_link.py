"""Peers that come, go, restart, move, and stop answering."""

import asyncio
import dataclasses
import logging
from itertools import pairwise
from typing import NoReturn
from unittest.mock import patch

import pytest
from support.consensus.hellos import identity
from support.consensus.raft_samples import answer, piece
from support.consensus.raw_peers import Manner, RawAcceptor
from support.consensus.transports import QUICK, Node, are_linked, cluster, stop_all
from support.waiting import until

from walrusmq.consensus.transport.errors import (
    ConnectionLost,
    PeerUnreachable,
    TooMuchOutstanding,
)
from walrusmq.consensus.transport.limits import TransportLimits
from walrusmq.consensus.transport.link import MAX_REASONS, Link
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.protocol.messages.internal.forward_propose import ForwardProposeRequest
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest, JoinClusterResponse
from walrusmq.protocol.messages.internal.node_heartbeat import NodeHeartbeatRequest, NodeHeartbeatResponse
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.timing.backoff import Backoff

HEARTBEAT = NodeHeartbeatRequest(node_id=1, incarnation=3)
TIMEOUT_MS = 10_000


def peers_of(node: Node) -> set[int]:
    """The nodes that have connections to it."""
    return {each.peer.node_id for each in node.transport._acceptor.connections if each.peer is not None}


def indexes(node: Node, sender: int) -> list[int]:
    """The numbers of the messages that came from that node."""
    return [message.index for node_id, message in node.messages if node_id == sender]  # type: ignore[union-attr]


def has_failed_to_dial(node: Node, peer_id: int) -> bool:
    return bool(node.transport._links[peer_id][Purpose.CONTROL]._logged)


async def test_a_peer_that_restarts_is_reached_again() -> None:
    nodes = one, other, third = await cluster(3)
    await other.restart(start_id=b"another life 222")
    await until(lambda: are_linked(*nodes))
    assert one.events[-2:] == [("down", 2), ("up", 2)]
    assert ("down", 3) not in one.events
    one.transport.send(2, answer(1, 2, 7))
    third.transport.send(2, answer(3, 2, 8))
    await until(lambda: indexes(other, 1) == [7] and indexes(other, 3) == [8])
    await stop_all(list(nodes))


async def test_a_node_that_starts_later_is_found() -> None:
    one, other = await Node(1).start(), Node(2)
    one.transport.set_peers({2: other.address})
    await until(lambda: has_failed_to_dial(one, 2))
    await other.start()
    await until(lambda: one.transport.is_up(2))
    await stop_all([one, other])


async def test_an_incoming_connection_skips_the_reconnect_backoff() -> None:
    patient = dataclasses.replace(QUICK, reconnect_min_ms=60_000, reconnect_max_ms=60_000)

    one, other = await Node(1, times=patient).start(), await Node(2).start()
    await other.stop()
    one.meet({2: other.address})
    await until(lambda: has_failed_to_dial(one, 2))
    other.transport = other._make(other.address)
    await other.start()
    other.meet({1: one.address})
    await until(lambda: are_linked(one, other))
    await stop_all([one, other])


async def test_every_loss_of_a_node_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    def told() -> int:
        return sum("no control connection to node 2" in line for line in caplog.text.splitlines())

    one, other = await cluster(2)
    for times in (1, 2):
        await other.stop()
        await until(lambda: told() == times)  # noqa: B023
        other.transport = other._make(other.address)
        await other.start()
        await until(lambda: one.transport.is_up(2))
    assert told() == 2
    await stop_all([one, other])


async def test_the_latest_peer_list_replaces_the_previous_one() -> None:
    nodes = one, other, third = await cluster(3)
    one.meet({1: one.address, 3: third.address})
    await until(lambda: ("down", 2) in one.events)
    assert not one.transport.is_up(2)
    await until(lambda: 1 not in [each.peer and each.peer.node_id for each in other.transport._acceptor.connections])
    assert one.transport.is_up(3)
    moved = await Node(2, me=identity(2, start_id=b"somewhere else!!")).start()
    one.meet({2: moved.address, 3: third.address})
    await until(lambda: one.transport.is_up(2))
    one.transport.send(2, answer(1, 2, 1))
    await until(lambda: indexes(moved, 1) == [1])
    moved_on = await Node(2, me=identity(2, start_id=b"and once more!!!")).start()
    one.meet({2: moved_on.address, 3: third.address})
    await until(lambda: 1 in peers_of(moved_on) and 1 not in peers_of(moved))
    await moved_on.stop()
    assert one.events.count(("up", 3)) == 1
    await stop_all([*nodes, moved])


async def test_pending_requests_fail_when_the_peer_stops() -> None:
    nodes = one, other = await cluster(2)
    other.answer = lambda request, peer: asyncio.sleep(60)
    waiting = [asyncio.create_task(one.transport.request(2, HEARTBEAT, TIMEOUT_MS)) for _ in range(3)]
    await until(lambda: len(other.requests) == 3)
    await other.stop()
    results = await asyncio.gather(*waiting, return_exceptions=True)
    assert [type(result) for result in results] == [ConnectionLost] * 3
    await stop_all(list(nodes))


async def test_pending_requests_fail_when_the_local_node_stops() -> None:
    nodes = one, other = await cluster(2)
    other.answer = lambda request, peer: asyncio.sleep(60)
    waiting = asyncio.create_task(one.transport.request(2, HEARTBEAT, TIMEOUT_MS))
    await until(lambda: len(other.requests) == 1)
    await one.stop()
    with pytest.raises(ConnectionLost):
        await waiting
    await stop_all(list(nodes))


async def test_a_peer_that_never_says_hello_is_redialed_and_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    mute = RawAcceptor(Manner.MUTE)
    one = await Node(1, times=dataclasses.replace(QUICK, handshake_ms=500)).start()
    one.transport.set_peers({2: await mute.start()})
    link = one.transport._links[2][Purpose.CONTROL]
    with patch.object(link, "_dial", wraps=link._dial) as dial:
        await until(lambda: dial.call_count >= 3)
    assert one.events == []
    await one.stop()
    await mute.stop()
    timeouts = [line for line in caplog.messages if "the hello took too long" in line]
    assert sum("no control connection to node 2" in line for line in timeouts) == 1


@pytest.mark.parametrize("manner", [Manner.GREETS, Manner.DEAF])
async def test_an_unresponsive_peer_is_disconnected_and_redialed(manner: Manner) -> None:
    half_dead = RawAcceptor(manner)
    one = await Node(1).start()
    one.transport.set_peers({2: await half_dead.start()})
    await until(lambda: one.transport.is_up(2))
    waiting = asyncio.create_task(one.transport.request(2, HEARTBEAT, TIMEOUT_MS))
    with pytest.raises(ConnectionLost, match="silent"):
        await waiting
    await until(lambda: one.events[:3] == [("up", 2), ("down", 2), ("up", 2)])
    await one.stop()
    await half_dead.stop()


async def test_up_and_down_events_alternate_even_for_a_peer_that_greets_and_leaves() -> None:
    hasty = RawAcceptor(Manner.LEAVES)
    one = await Node(1).start()
    one.transport.set_peers({2: await hasty.start()})
    await until(lambda: one.transport.counters.connections_lost["closed"] >= 9)
    await one.stop()
    await hasty.stop()
    assert one.events == [("up" if number % 2 == 0 else "down", 2) for number in range(len(one.events))]


async def test_a_connection_lost_before_it_was_reported_causes_no_event() -> None:
    one = await Node(1).start()
    one.meet({2: Address("127.0.0.1", 1)})
    one.transport._link_changed(one.transport._links[2][Purpose.CONTROL])
    assert one.events == []
    await one.stop()


async def test_an_idle_connection_that_died_is_noticed_too() -> None:
    half_dead = RawAcceptor(Manner.GREETS)
    one = await Node(1).start()
    one.transport.set_peers({2: await half_dead.start()})
    await until(lambda: one.transport.counters.connections_lost["silent"] >= 3)
    await one.stop()
    await half_dead.stop()


async def test_idle_connections_between_live_nodes_stay_open(virtual_time) -> None:
    nodes = one, other = await cluster(2)
    await asyncio.sleep((3 * QUICK.idle_ping_ms + QUICK.control_silence_ms) / 1000)
    assert [node.transport.counters.connections_dialed for node in nodes] == [4, 4]
    assert not any(node.transport.counters.connections_lost for node in nodes)
    assert are_linked(one, other)
    await stop_all(list(nodes))


async def test_a_full_bulk_connection_delays_no_heartbeat() -> None:
    nodes = one, other = await cluster(2)
    bulk = next(each for each in other.transport._acceptor.connections if each.peer.purpose is Purpose.BULK)
    bulk.may_go_on = lambda: False  # type: ignore[method-assign]
    bulk._transport.pause_reading()
    for _ in range(100):
        one.transport.send(2, piece(1, 2, 1 << 18))
    for _ in range(20):
        assert (await one.transport.request(2, HEARTBEAT, TIMEOUT_MS)).error_code == 0
    assert len(other.messages) == 0
    await stop_all(list(nodes))


async def test_messages_beyond_the_queue_limit_are_dropped_and_counted() -> None:
    limits = TransportLimits(queued_messages=50, unacknowledged_batches=4)

    half_dead = RawAcceptor(Manner.GREETS)
    one = await Node(1, limits=limits).start()
    one.transport.set_peers({2: await half_dead.start()})
    await until(lambda: one.transport.is_up(2))
    sent = [[one.transport.send(2, answer(1, 2, number)) for number in range(20)]]
    for _ in range(9):
        await asyncio.sleep(0)
        sent.append([one.transport.send(2, answer(1, 2, number)) for number in range(20)])
    taken = sum(map(sum, sent))
    assert taken == 4 * 20 + 50
    dropped = one.transport.counters.raft_messages_dropped
    assert dropped["queue_full"] == 200 - taken
    await until(lambda: dropped["not_connected"] == 50)
    await one.stop()
    await half_dead.stop()


async def test_unanswered_requests_delay_neither_heartbeats_nor_raft_messages() -> None:
    nodes = one, other = await cluster(2, limits=TransportLimits(outstanding_requests=5, unacknowledged_batches=1))
    beats = NodeHeartbeatResponse(term=3)
    other.answer = lambda request, peer: beats if isinstance(request, NodeHeartbeatRequest) else asyncio.sleep(60)
    command = ForwardProposeRequest(command=b"x")
    waiting = [asyncio.create_task(one.transport.request(2, command, TIMEOUT_MS)) for _ in range(6)]
    await until(lambda: len(other.requests) == 5)
    (refused,) = [task.exception() for task in waiting if task.done()]
    assert isinstance(refused, TooMuchOutstanding)
    assert (await one.transport.request(2, HEARTBEAT, TIMEOUT_MS)).term == 3
    for number in range(3):
        one.transport.send(2, answer(1, 2, number))
        await until(lambda: len(other.messages) == number + 1)  # noqa: B023
    await stop_all(list(nodes))
    await asyncio.gather(*waiting, return_exceptions=True)


@pytest.mark.parametrize(
    ("limits", "command_bytes"),
    [(TransportLimits(outstanding_requests=10), 1), (TransportLimits(unsent_bytes=1 << 20), 1 << 19)],
    ids=["requests", "bytes"],
)
async def test_outstanding_requests_and_bytes_are_limited(limits: TransportLimits, command_bytes: int) -> None:
    deaf = RawAcceptor(Manner.DEAF)
    one = await Node(1, limits=limits).start()
    one.transport.set_peers({2: await deaf.start()})
    await until(lambda: one.transport.is_up(2))
    request = ForwardProposeRequest(command=bytes(command_bytes))
    waiting = [asyncio.create_task(one.transport.request(2, request, TIMEOUT_MS)) for _ in range(100)]
    await until(lambda: any(task.done() for task in waiting))
    refused = [task for task in waiting if task.done()]
    assert {type(task.exception()) for task in refused} == {TooMuchOutstanding}
    connection = one.transport._connection(2, Purpose.CONTROL)
    assert connection is not None
    assert connection.unsent_bytes <= limits.unsent_bytes
    assert len(waiting) - len(refused) <= limits.outstanding_requests
    await one.stop()
    await asyncio.gather(*waiting, return_exceptions=True)
    await deaf.stop()


async def moved(one: Node, other: Node) -> Address:
    """Restart ``other`` at a new address that no log knows. Return its old address."""
    await other.stop()
    before, other._me = other.address, identity(other.id, start_id=b"another life 333")
    other.transport = other._make(Address("127.0.0.1", 0))
    await other.start()
    other.transport.is_reached_at(other.address)
    other.meet({one.id: one.address})
    return before


async def test_a_node_is_reached_at_the_new_address_it_announces() -> None:
    one, other = await cluster(2)
    before = await moved(one, other)
    await until(lambda: are_linked(one, other))
    assert one.transport._links[2][Purpose.CONTROL].address == before != other.address
    one.transport.set_peers({2: other.address})
    await until(lambda: are_linked(one, other))
    await stop_all([one, other])


async def test_a_node_that_announces_a_wrong_address_is_still_reached_at_its_known_one() -> None:
    one, other, third = await cluster(3)
    await one.stop()
    one._me = identity(1, start_id=b"another life 444", reached_at=third.address)
    one.transport = one._make(one.address)
    await one.start()
    one.meet({2: other.address, 3: third.address})
    await until(lambda: are_linked(one, other, third))
    assert other.transport._links[1][Purpose.CONTROL]._announced_address == third.address
    await stop_all([one, other, third])


async def test_two_moved_nodes_reconnect_when_one_asks_the_other_to_join() -> None:
    one, other = await cluster(2)
    nowhere = await moved(one, other)
    elsewhere = await moved(other, one)
    one.meet({2: nowhere})
    other.meet({1: elsewhere})
    await until(lambda: has_failed_to_dial(one, 2) and has_failed_to_dial(other, 1))
    assert not one.transport.is_up(2)
    assert not other.transport.is_up(1)
    assert other.transport.addresses == [elsewhere]
    one.answer = lambda request, peer: JoinClusterResponse()
    await other.transport.ask(one.address, JoinClusterRequest(node_id=2, start_id=bytes(16)), 10_000)
    await until(lambda: are_linked(one, other))
    assert other.transport.addresses == [one.address]
    assert one.transport.addresses == [other.address]
    await stop_all([one, other])


@pytest.mark.parametrize("stored_host", ["127.0.0.1", "localhost"])
async def test_a_node_found_by_a_name_in_join_is_reported_at_its_ip_address_unless_the_log_has_a_name(
    stored_host: str,
) -> None:
    """A peer's name is accepted only if it resolves to the reported host."""
    one, other = await cluster(2)
    nowhere = await moved(one, other)
    elsewhere = await moved(other, one)
    one.meet({2: nowhere})
    other.meet({1: Address(stored_host, elsewhere.port)})
    await until(lambda: has_failed_to_dial(one, 2) and has_failed_to_dial(other, 1))

    one.transport.set_peers({})  # or its own hellos would announce its IP address
    one.answer = lambda request, peer: JoinClusterResponse()
    seed = Address("localhost", one.address.port)
    await other.transport.ask(seed, JoinClusterRequest(node_id=2, start_id=bytes(16)), 10_000)
    await until(lambda: other.transport.is_up(1))

    assert other.transport.connected_at(1) == Address(stored_host, one.address.port)
    await stop_all([one, other])


@pytest.mark.parametrize(("reasons", "told", "is_expected"), [(2, 2, True), (1000, MAX_REASONS, True), (2, 0, False)])
async def test_each_dial_failure_reason_is_logged_once_and_only_if_the_node_should_be_up(
    reasons: int, told: int, is_expected: bool, caplog: pytest.LogCaptureFixture
) -> None:
    async def story() -> None:
        tries = 0

        async def fail(address: Address, purpose: Purpose, node_id: int) -> NoReturn:
            nonlocal tries
            tries += 1
            raise PeerUnreachable(f"reason {tries % reasons}")

        backoff = Backoff(0.001, 0.001)
        link = Link(
            2, Address("127.0.0.1", 9), Purpose.CONTROL, fail, backoff, lambda link: None, lambda link: is_expected
        )
        link.start()
        await until(lambda: tries >= 3 * MAX_REASONS)
        link.stop()
        await link.wait_closed()

    with caplog.at_level(logging.WARNING, "walrusmq.transport"):
        await story()
    assert len(caplog.messages) == told


async def test_every_other_dial_goes_to_the_known_address_whatever_is_announced() -> None:
    known = Address("127.0.0.1", 9)
    tried: list[Address] = []

    async def fail(address: Address, purpose: Purpose, node_id: int) -> NoReturn:
        await asyncio.sleep(0)
        tried.append(address)
        link.heard_of(Address("127.0.0.1", 1000 + len(tried)))
        raise PeerUnreachable("nobody there")

    link = Link(2, known, Purpose.CONTROL, fail, Backoff(0.001, 0.001), lambda link: None, lambda link: True)
    link.start()
    await until(lambda: len(tried) >= 20)
    link.stop()
    await link.wait_closed()
    assert all(known in pair for pair in pairwise(tried))
    assert tried[1:20:2] == [Address("127.0.0.1", 1000 + n) for n in range(1, 20, 2)]


async def test_a_node_is_gone_if_its_port_is_closed_or_another_node_has_it() -> None:
    one, other = await cluster(2)
    assert not await one.transport.is_gone(2)
    await other.stop()
    await until(lambda: not one.transport.is_up(2) and not one.transport._acceptor.is_connected(2))
    assert await one.transport.is_gone(2)
    third = Node(3)
    third.transport = third._make(other.address)
    await third.start()
    assert await one.transport.is_gone(2)
    await stop_all([one, third])


class CachedNames:
    """A directory whose names all lead to an address that is out of date."""

    def __init__(self) -> None:
        self.address = Node(9).address

    def dialing(self, address: Address) -> None:
        pass

    def is_named(self, node_id: int) -> bool:
        return True

    async def locate(self, node_id: int, stored: Address) -> Address:
        return self.address


@pytest.mark.parametrize("has_called", [True, False])
async def test_a_peer_that_has_moved_is_reached_while_its_name_is_still_cached(has_called: bool) -> None:
    one, other = await Node(1).start(), await Node(2).start()
    one.transport.directory = names = CachedNames()
    one.meet({2: names.address})
    if has_called:
        other.transport.is_reached_at(other.address)
        other.meet({1: one.address})
        await until(lambda: one.transport.is_up(2))
    one.transport.set_peers({2: other.address}, are_current=not has_called)
    await until(lambda: one.transport.is_up(2) and one.transport.is_up(2, Purpose.BULK))
    assert one.events == [("up", 2)]
    await stop_all([one, other])


async def test_a_request_beyond_the_limit_on_unsent_bytes_travels_alone() -> None:
    deaf = RawAcceptor(Manner.DEAF)
    one = await Node(1, limits=TransportLimits(unsent_bytes=1000)).start()
    one.transport.set_peers({2: await deaf.start()})
    await until(lambda: one.transport.is_up(2))
    sent_bytes = one.transport.counters.bytes_sent
    one.transport._connection(2, Purpose.CONTROL).call(ForwardProposeRequest(command=bytes(2000))).cancel()
    assert one.transport.counters.bytes_sent > sent_bytes + 2000
    await one.stop()
    await deaf.stop()
