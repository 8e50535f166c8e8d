"""What a node makes of its connections, and of a controller's answers. The test plays the transport."""

import asyncio
from types import SimpleNamespace

import pytest

from walrusmq.broker.cluster import peer_calls
from walrusmq.broker.cluster.peer_calls import Peers
from walrusmq.consensus.errors import ProposalRefused, ProposalUncertain
from walrusmq.consensus.raft.errors import NotLeader
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.consensus.transport.errors import ConnectionLost, PeerUnreachable
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.forward_propose import ForwardProposeRequest, ForwardProposeResponse
from walrusmq.runtime.network.address import Address


class Node:
    """Node 1, with its transport, its handlers and the names of its peers."""

    def __init__(self, bench, monkeypatch, nodes=3, **options):
        self.bench = bench.build(nodes, **options)
        self.names, self.hosts, self.steady, self.response = {}, {}, {}, None
        self.is_named, self.is_up, self.steady_s = self.names.__contains__, self.hosts.__contains__, self.steady.get

        monkeypatch.setattr(peer_calls, "Transport", lambda *_, **__: self)
        monkeypatch.setattr(peer_calls, "PeerNames", lambda *_: self)

        callbacks = {name: bench.noting(name) for name in ("when_moved", "when_lost", "when_connected")}
        self.peers = Peers(bench.parts, self, None, **callbacks, drops=lambda _: False, secret=None)

    def start(self, *_):
        pass

    add = start

    @property
    def peers_up(self):
        return list(self.hosts)

    def connected_at(self, node_id):
        return Address(self.hosts[node_id], 7) if node_id in self.hosts else None

    async def request(self, node_id, request, timeout_ms):
        self.asked = node_id, request, timeout_ms
        if isinstance(self.response, Exception):
            raise self.response
        return self.response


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
