"""Nodes that must not connect to each other, and nodes that ask to join."""

import logging
from typing import Any

import pytest
from support.consensus.hellos import OTHER_CLUSTER, SECRET, identity
from support.consensus.transports import Node, acquaint, are_linked, cluster, stop_all
from support.waiting import until

from walrusmq.consensus.transport.errors import (
    OtherCluster,
    PeerUnreachable,
    SecretNeeded,
)
from walrusmq.consensus.transport.transport import Transport
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest, JoinClusterResponse
from walrusmq.protocol.messages.internal.node_heartbeat import NodeHeartbeatRequest
from walrusmq.runtime.network.address import Address

HEARTBEAT = NodeHeartbeatRequest(node_id=1, incarnation=3)
TIMEOUT_MS = 10_000


async def story_of_strangers(one: Node, other: Node, caplog: pytest.LogCaptureFixture, *words: str) -> None:
    """Check that the nodes fail to connect, and that the reason is logged once, not on every attempt."""

    async def story() -> None:
        await one.start()
        await other.start()
        one.meet({2: other.address})
        await until(lambda: other.transport._acceptor._counters.connections_refused.total() >= 6)
        await until(lambda: all(word in caplog.text for word in words))
        assert one.events == other.events == []
        await stop_all([one, other])

    with caplog.at_level(logging.DEBUG):
        await story()
    assert sum("no control connection to node 2" in line for line in caplog.text.splitlines()) == 1
    assert SECRET not in caplog.text


async def test_nodes_with_different_secrets_cannot_connect(caplog: pytest.LogCaptureFixture) -> None:
    one, other = Node(1, secret=SECRET), Node(2, secret=f"not {SECRET}")
    await story_of_strangers(one, other, caplog, "the cluster.secret of node 1 doesn't match that of node 2")


async def test_a_node_without_the_secret_is_refused(caplog: pytest.LogCaptureFixture) -> None:
    await story_of_strangers(Node(1), Node(2, secret=SECRET), caplog, "node 2 has a cluster.secret and node 1 has none")


async def test_a_node_of_another_cluster_is_refused(caplog: pytest.LogCaptureFixture) -> None:
    one = Node(1, me=identity(1, cluster_id=OTHER_CLUSTER))
    await story_of_strangers(one, Node(2), caplog, f"node 1 belongs to cluster {OTHER_CLUSTER}")


async def test_the_wrong_node_at_an_address_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    await story_of_strangers(Node(1), Node(3), caplog, "node 3 listens here, not node 2")


async def test_incompatible_versions_are_logged(caplog: pytest.LogCaptureFixture) -> None:
    newer = Node(1, me=identity(1, min_version=3, max_version=4))
    await story_of_strangers(newer, Node(2), caplog, "node 2 speaks versions 0 to 0 between nodes, node 1 3 to 4")


async def test_a_second_process_with_the_same_id_does_not_displace_the_first() -> None:
    nodes = one, other = await cluster(2)
    twin = await Node(1, me=identity(1, start_id=b"a copied folder.")).start()
    twin.meet({2: other.address})
    refused = other.transport.counters.connections_refused
    await until(lambda: refused["id_taken"] >= 6)
    assert twin.events == []
    assert one.events == [("up", 2)]
    await one.stop()
    await until(lambda: ("up", 2) in twin.events)
    await stop_all([*nodes, twin])


async def test_a_newer_incarnation_replaces_an_older_one_but_not_the_reverse() -> None:
    other = await Node(2).start()
    older = await Node(1, me=identity(1, incarnation=5)).start()
    newer = await Node(1, me=identity(1, incarnation=6, start_id=b"the newer start.")).start()
    older.meet({2: other.address})
    await until(lambda: older.events == [("up", 2)])
    newer.meet({2: other.address})
    await until(lambda: ("up", 2) in newer.events and ("down", 2) in older.events)
    refused = other.transport.counters.connections_refused
    await until(lambda: refused["stale_incarnation"] >= 3)
    assert newer.events == [("up", 2)]
    assert older.events == [("up", 2), ("down", 2)]
    await stop_all([other, older, newer])


async def test_hellos_carry_the_incarnation_after_registration() -> None:
    one, other = await Node(1).start(), await Node(2).start()
    one.transport.set_incarnation(41)
    acquaint(one, other)
    await until(lambda: are_linked(one, other))
    await one.transport.request(2, HEARTBEAT, TIMEOUT_MS)
    assert other.requests[0][1].incarnation == 41
    await stop_all([one, other])


@pytest.mark.parametrize("host", ["0.0.0.0", "::"])
async def test_listening_on_all_interfaces_requires_a_secret(host: str) -> None:
    node = Node(1)
    open_to_all = Transport(identity(1), Address(host, 0), node)
    with pytest.raises(SecretNeeded, match=r"cluster\.secret"):
        await open_to_all.start()
    await open_to_all.stop()


async def test_with_a_secret_nodes_may_listen_anywhere() -> None:
    one, other = Node(1, secret=SECRET), Node(2, secret=SECRET)
    other.transport = other._make(Address("0.0.0.0", 0))
    await stop_all([await one.start(), await other.start()])


def newcomer(secret: str | None = None, **changes: Any) -> Node:
    return Node(-1, me=identity(-1, **({"cluster_id": None} | changes)), secret=secret)


JOIN = JoinClusterRequest(host="127.0.0.1", port=9093, version="1.0.0")


@pytest.mark.parametrize("secret", [None, SECRET])
async def test_a_node_without_an_id_may_ask_to_join(secret: str | None) -> None:
    member = await Node(2, secret=secret).start()
    member.answer = lambda request, peer: JoinClusterResponse(node_id=7, controller_id=2)
    asking = newcomer(secret)
    joined = await asking.transport.ask(member.address, JOIN, TIMEOUT_MS)
    assert joined.node_id == 7
    request, peer = member.requests[0]
    assert (request, peer.node_id, peer.purpose, peer.is_proven) == (JOIN, -1, Purpose.JOIN, secret is not None)
    await stop_all([asking, member])


async def test_a_failed_join_raises_a_specific_error() -> None:
    member = await Node(2).start()
    with pytest.raises(OtherCluster):
        await newcomer(cluster_id=OTHER_CLUSTER).transport.ask(member.address, JOIN, TIMEOUT_MS)
    with pytest.raises(SecretNeeded):
        await newcomer(SECRET).transport.ask(member.address, JOIN, TIMEOUT_MS)
    await member.stop()
    with pytest.raises(PeerUnreachable):
        await newcomer().transport.ask(member.address, JOIN, TIMEOUT_MS)
