"""Whom a node listens to, whom it dials, and what it makes of a controller's answers. The test plays the transport."""

import asyncio
from types import SimpleNamespace

import pytest
from support.consensus.raft_samples import answer
from support.nodes.bench import untimed

from walrusmq.broker.cluster import peer_calls
from walrusmq.broker.cluster.peer_calls import Peers
from walrusmq.consensus.errors import ProposalRefused, ProposalUncertain
from walrusmq.consensus.raft.errors import InvalidRaftMessage, NotLeader
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.consensus.transport.errors import ConnectionLost, PeerUnreachable
from walrusmq.consensus.transport.hello import HelloIdentity
from walrusmq.protocol.errors import ErrorCode, InvalidRequest
from walrusmq.protocol.messages.internal.forward_propose import ForwardProposeRequest, ForwardProposeResponse
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest
from walrusmq.runtime.network.address import Address


class Node:
    """Node 1, with its transport, its handlers and the names of its peers. It drops messages with the number 0."""

    def __init__(self, bench, monkeypatch, nodes=3, **options):
        self.bench = bench.build(nodes, **options)
        self.names, self.hosts, self.steady, self.response = {}, {}, {}, None
        self.is_named, self.is_up, self.steady_s = self.names.__contains__, self.hosts.__contains__, self.steady.get
        self.identity = SimpleNamespace(incarnation=0)
        self.connected = bench.noting("check name of")
        self.handle, self.streamed = bench.noting("handle", 0, "handled"), lambda *_: bench.note("streamed")
        bench.log.received = lambda message: bench.note(f"raft {message.index}")
        monkeypatch.setattr(peer_calls, "Transport", lambda *_, **__: self)
        monkeypatch.setattr(peer_calls, "PeerNames", lambda *_: self)
        monkeypatch.setattr(peer_calls, "farthest", lambda others: max(others, default=None))
        monkeypatch.setattr(peer_calls, "reachable", lambda listen, towards: (f"for-{towards and towards[0]}", 1))

        callbacks = {name: bench.noting(name) for name in ("when_moved", "when_lost", "when_connected")}
        self.peers = Peers(bench.parts, self, None, **callbacks, drops=lambda message: not message.index, secret=None)

    def start(self, *_):
        pass

    add = start

    @property
    def peers_up(self):
        return list(self.hosts)

    def is_at(self, node_id, host):
        return self.hosts[node_id] == host

    def connected_at(self, node_id):
        return Address(self.hosts[node_id], 7) if node_id in self.hosts else None

    def set_incarnation(self, incarnation):
        self.bench.note(f"incarnation {incarnation}")
        self.identity.incarnation = incarnation

    def set_peers(self, addresses, are_current):
        shown = " ".join(address.host for _, address in sorted(addresses.items()))
        self.bench.note(f"dial {shown}{'' if are_current else ' for now'}")

    def is_reached_at(self, address):
        self.bench.note(f"advertise {address.host}")

    def send(self, node_id, message):
        self.bench.note(f"send {message.index} to {node_id}")

    async def request(self, node_id, request, timeout_ms):
        self.asked = node_id, request, timeout_ms
        if isinstance(self.response, Exception):
            raise self.response
        return self.response

    def follow(self):
        self.peers.follow_members()
        return [line for line in untimed(self.bench.diary()) if line != "link streams"]


async def test_connections_follow_the_log_and_the_controllers_list_until_the_log_has_the_leader(bench, monkeypatch):
    node = Node(bench, monkeypatch)
    node.hosts.update({2: "node-2", 4: "four"})
    node.names[3] = "three"
    checks = ["check name of 2", "check name of 4"]
    assert node.follow() == [
        "incarnation 1",
        "dial node-1 node-2 node-3",
        *checks,
        "advertise for-node-2",
        "when_moved",
    ]
    assert (node.follow(), node.peers.has_met) == ([], False)

    bench.log.leader, bench.lifecycle.is_serving = 4, False
    node.peers.introduce({3: Address("old", 1), 4: Address("four", 1)})
    assert node.follow() == ["dial node-1 node-2 node-3 four for now", *checks, "advertise for-node-2"]
    assert (node.follow(), node.peers.has_met) == ([], True)

    bench.log.set_members([1, 2, 4])
    assert node.follow() == ["dial node-1 node-2 node-4 for now", *checks, "advertise for-node-4", "when_moved"]
    bench.log.set_members([1, 2])
    assert (node.follow()[:2], node.peers.has_met) == (["dial node-1 node-2 for now", "check name of 4"], False)
    bench.log.set_members([1])
    assert node.follow()[-1] == "advertise for-node-2"


async def test_only_members_are_heard_and_each_stranger_is_logged_once(bench, monkeypatch):
    monkeypatch.setattr(peer_calls, "MAX_STRANGERS_LOGGED", 3)
    peers = Node(bench, monkeypatch, 4).peers
    peers.received(2, answer(2, 1, 1))
    peers.open()
    peers.introduce({5: Address("five", 1)})
    bench.kill(4)
    bench.remove(4)
    bench.log.set_members([1, 2, 3])

    for sender, number in [(2, 0), (2, 2), (4, 4), (5, 5), (6, 6), (6, 6), (7, 7)]:
        peers.received(sender, answer(sender, 1, number))

    def refuse(message):
        raise InvalidRaftMessage("it is invalid")

    bench.log.received = refuse
    for sender in (2, 3):
        peers.received(sender, answer(sender, 1, 1))
    for number in (0, 8):
        peers.send(2, answer(1, 2, number))
    peers.peer_up(SimpleNamespace(node_id=2))
    peers.peer_down(3)

    ignoring = "WARNING ignoring Raft messages from node"
    assert untimed(bench.diary()) == [
        *("raft 2", "raft 5"),
        *(f"{ignoring} {sender}: it isn't a member of the cluster" for sender in (6, 7)),
        *(f"{ignoring} 2: it is invalid", "send 8 to 2", "check name of 2", "when_connected 2", "when_lost 3"),
    ]


@pytest.mark.parametrize(
    ("is_open", "sender", "request_", "why"),
    [
        (False, 2, JoinClusterRequest(), "this node is starting, and isn't a member of its cluster yet"),
        (True, 9, ForwardProposeRequest(), "node 9 isn't a member of the cluster"),
        (True, 9, JoinClusterRequest(), None),
        (True, 2, ForwardProposeRequest(), None),
    ],
)
async def test_a_stranger_may_only_ask_to_join(bench, monkeypatch, is_open, sender, request_, why):
    peers, peer, answers = Node(bench, monkeypatch).peers, SimpleNamespace(node_id=sender), []
    if is_open:
        peers.open()

    (outcome,) = await asyncio.gather(peers.serve(request_, peer), return_exceptions=True)
    peers.streamed(request_, peer, answers.append)

    assert (type(outcome), str(outcome)) == ((InvalidRequest, why) if why else (str, "handled"))
    assert [(each.error_code, each.error_message) for each in answers] == [(InvalidRequest.code, why)] * bool(why)
    assert len(bench.diary()) == (0 if why else 2)


async def test_which_nodes_are_expected_and_which_may_have_moved(bench, monkeypatch):
    node = Node(bench, monkeypatch, 5)
    bench.kill(2)
    bench.mark_stopping(3)
    assert list(filter(node.peers.is_expected, range(1, 7))) == [1, 4, 5, 6]

    node.names.update(dict.fromkeys([2, 3, 4, 6], "name"))
    node.hosts.update({2: "node-2", 3: "elsewhere", 5: "elsewhere", 6: "node-6"})
    assert list(filter(node.peers.may_have_moved, range(1, 7))) == [3, 4, 6]


@pytest.mark.parametrize(
    ("dead", "steady", "up", "is_at_fault"),
    [([], {}, [3], True), ([], {3: 0.0}, [2, 3], False), ([], {}, [], False), ([3], {}, [2, 3], False)],
)
async def test_a_node_blames_itself_if_only_small_messages_reach_several_others(
    bench, monkeypatch, dead, steady, up, is_at_fault
):
    node = Node(bench, monkeypatch)
    node.steady.update(steady)
    node.hosts.update(dict.fromkeys(up, ""))
    for node_id in dead:
        bench.kill(node_id)
    assert node.peers.cannot_replicate() == is_at_fault


@pytest.mark.parametrize(
    ("controller", "is_connected", "told", "hosts"),
    [(1, False, 1, "abc"), (2, True, 2, "anowc"), (2, False, NOBODY, "abc"), (3, False, 3, "abc")],
)
async def test_a_joiner_is_sent_to_a_named_controller_only_where_it_is_now(
    bench, monkeypatch, controller, is_connected, told, hosts
):
    node = Node(bench, monkeypatch)
    node.names.update({1: "one", 2: "two"})
    node.hosts.update({2: "now"} if is_connected else {})
    members = [SimpleNamespace(node_id=node_id, host=host) for node_id, host in enumerate("abc", 1)]

    response = node.peers.with_names(SimpleNamespace(controller_id=controller, members=members))

    assert (response.controller_id, "".join(member.host for member in members)) == (told, hosts)
    assert [member.name for member in members] == ["one", "two", ""]


@pytest.mark.parametrize(
    ("response", "outcome"),
    [
        (ForwardProposeResponse(index=8, term=3), (8, 3)),
        (PeerUnreachable(), NotLeader(NOBODY)),
        (ForwardProposeResponse(error_code=ErrorCode.NOT_CONTROLLER, controller_id=3), NotLeader(3)),
        (ConnectionLost(), ProposalUncertain("the controller, node 2, didn't answer: the outcome is unknown")),
        (
            ForwardProposeResponse(error_code=1, error_message="no"),
            ProposalRefused("the controller, node 2, refused: no"),
        ),
    ],
)
@pytest.mark.parametrize(("timeout_s", "timeout_ms"), [(1.5, 1500), (9, 2000)])
async def test_the_outcome_of_a_forwarded_command(bench, monkeypatch, response, outcome, timeout_s, timeout_ms):
    node = Node(bench, monkeypatch)
    node.response = response

    (found,) = await asyncio.gather(node.peers.forward(2, b"command", timeout_s), return_exceptions=True)

    assert (type(found), str(found)) == (type(outcome), str(outcome))
    assert node.asked == (2, ForwardProposeRequest(timeout_ms=timeout_ms, command=b"command"), timeout_ms)


@pytest.mark.parametrize(
    ("bound", "seed", "host"),
    [("127.0.0.1", "192.0.2.1", "for-None"), ("0.0.0.0", "192.0.2.1", "for-192.0.2.1"), ("0.0.0.0", "a", "for-for-a")],
)
async def test_a_joiner_says_where_its_seed_can_reach_it_and_learns_its_place(bench, monkeypatch, bound, seed, host):
    node, asked = Node(bench, monkeypatch, advertised_listener="public.test:7", feature_level_max=10), []
    node.identity, node.start = HelloIdentity(None, -1, bytes(16)), bench.noting("listen", 0, Address(bound, 1))
    node.adopt = node.names.update
    joined = SimpleNamespace(node_id=5, cluster_id="c", members={2: Address("two", 1)}, names={2: "name"})

    def joining(transport, request_for, seeds):
        async def join(may_found):
            asked.append(await request_for(seeds[0]))
            return joined

        return SimpleNamespace(join=join)

    monkeypatch.setattr(peer_calls, "Joining", joining)
    assert await node.peers.listen(None) == node.peers.bound_address == (bound, 1)
    assert await node.peers.join(None, [(seed, 1)]) is joined
    assert (node.identity.node_id, node.identity.cluster_id, node.names, node.peers.has_met) == (
        5,
        "c",
        joined.names,
        True,
    )

    bench.parts.me.cluster_id, joined.members = "c", {}
    await node.peers.rediscover([(seed, 1)])

    assert (asked[1], node.peers.has_met) == (node.peers.own_request(), False)
    assert [(each.node_id, each.cluster_id, bool(each.absent_protections)) for each in asked] == [
        (-1, None, True),
        (1, "c", False),
    ]
    addresses = asked[0].host, asked[0].port, asked[0].advertised_host, asked[0].advertised_port
    assert (addresses, asked[0].feature_level) == ((host, 1, "public.test", 7), 10)
