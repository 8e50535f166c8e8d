"""What a node's parts for a cluster are told, and how joins and forwarded commands reach them. All parts are played."""

import asyncio
from types import SimpleNamespace

import pytest
from support.nodes.bench import untimed

from walrusmq.broker.cluster import multi_node
from walrusmq.broker.cluster.errors import DuplicateBrokerRegistration
from walrusmq.broker.cluster.multi_node import MultiNode
from walrusmq.broker.metadata.command_encoding import UnreadableCommand
from walrusmq.consensus.raft.errors import NotLeader
from walrusmq.consensus.transport.errors import ResponseTimedOut, TransportError
from walrusmq.protocol.errors import ErrorCode, InvalidRequest
from walrusmq.protocol.messages.internal.forward_propose import ForwardProposeRequest, ForwardProposeResponse
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest

PARTS = (
    *("AppliedHere", "AppliedElsewhere", "Abstention", "Peers", "Controller", "CrashDetector", "Joins", "Removal"),
    *("Membership", "NodeStatus", "SteppingAside", "Heartbeats", "PeerHandlers"),
)
AWAITED = ("stop", "watch", "store_run", "wait_for_entry")


class Part:
    """Notes the calls of its methods."""

    def __init__(self, bench, name, **named):
        self.bench, self.name, self.named = bench, name, named

    def __getattr__(self, method):
        note = self.bench.noting(f"{self.name}.{method}", 0 if method in AWAITED else None)
        call = lambda *arguments: note(*arguments[: 2 * (method == "wait_for_entry")])  # noqa: E731
        setattr(self, method, call)
        return call


def build(bench, monkeypatch, nodes=3, **options):
    bench.build(nodes, **options)
    parts = {name: Part(bench, name) for name in (*PARTS, "Registration")}
    for name in PARTS:
        monkeypatch.setattr(
            multi_node, name, lambda *_, name=name, **named: parts[name].named.update(named) or parts[name]
        )
    monkeypatch.setattr(multi_node, "remove_predecessor", lambda *_: bench.noting("remove predecessor", 0)())

    handlers = parts["PeerHandlers"].by_type = {}
    parts["PeerHandlers"].add = handlers.update
    parts["PeerHandlers"].handle = lambda request, peer: handlers[type(request)](request, peer)
    parts["Peers"].transport = SimpleNamespace(identity=SimpleNamespace(incarnation=1, start_id=b""))
    other = Part(bench, "other")
    return MultiNode(bench.parts, other, other, parts["Registration"], None, None, other, None), parts


@pytest.mark.parametrize(("learner", "takes_s"), [("live", 1), ("dead", 0), ("promoted", 0.5)])
async def test_a_start_waits_a_second_for_the_promotion_of_a_learner(bench, monkeypatch, learner, takes_s):
    node, _ = build(bench, monkeypatch)
    bench.log.set_members([1], [2, 3])
    if learner == "dead":
        bench.kill(2)
        bench.kill(3)
    if learner == "promoted":
        bench.at(0.499, bench.log.set_members, [1, 2, 3])

    await node.wait_for_promotion()
    assert bench.time.elapsed_s == pytest.approx(takes_s)


@pytest.mark.parametrize(("ahead", "takes_s"), [(0, 0), (1, 1), (2, 3)])
async def test_a_node_catches_up_with_the_controller_and_waits_for_the_live_others(bench, monkeypatch, ahead, takes_s):
    node, parts = build(bench, monkeypatch)
    bench.kill(3)
    index = bench.image.applied_index
    parts["NodeStatus"].describe_members = bench.noting("ask", 0, SimpleNamespace(log_end=index + ahead + 1))
    bench.at(0.999, bench.register, 2)

    await node.have_applied()
    lines = [f"0 AppliedElsewhere.wait_for_entry {index} [2]", "0 ask is_fresh=True", f"{takes_s} done"]
    assert await bench.during(node.catch_up(3)) == lines


OWN, THEIRS = "admit own", "admit theirs"
RUNNING = DuplicateBrokerRegistration


@pytest.mark.parametrize(
    ("fields", "state", "lines"),
    [
        ({"cluster_id": None, "node_id": -1}, "", [THEIRS]),
        ({"cluster_id": None}, "alone", ["Peers.find_own_address", OWN, THEIRS]),
        ({"cluster_id": None, "port": 0}, "alone", [THEIRS]),
        ({"cluster_id": None}, "alone, not ready", [THEIRS]),
        ({}, "moved", [OWN, THEIRS]),
        ({}, "moved, not ready", [THEIRS]),
        ({"node_id": 3}, "", [InvalidRequest]),
        ({"port": 1}, "", ["probe 2 1500", RUNNING]),
        ({"host": "other"}, "silent", ["probe 2 1500", THEIRS]),
        ({"port": 1}, "same process", [THEIRS]),
        ({"port": 1}, "never met", [THEIRS]),
        ({"port": 1, "cluster_id": None}, "", [THEIRS]),
    ],
)
async def test_a_member_gets_a_new_address_only_if_its_old_process_is_gone(bench, monkeypatch, fields, state, lines):
    _, parts = build(bench, monkeypatch, 1 if "alone" in state else 3)
    bench.log.is_ready, parts["Membership"].is_elsewhere = "not ready" not in state, "moved" in state
    peers, request = (
        parts["Peers"],
        JoinClusterRequest(**{"node_id": 2, "cluster_id": "c", "host": "node-2", "port": 9093} | fields),
    )

    async def probe(node_id, _, timeout_ms):
        bench.note(f"probe {node_id} {timeout_ms}")
        if state == "silent":
            raise TransportError

    peers.transport.request = probe
    peers.transport.start_id_of = lambda _: {"same process": b"new", "never met": None}.get(state, b"old")
    peers.own_request, peers.with_names = lambda: "own", lambda response: f"named {response}"
    parts["Joins"].admit = lambda asked: bench.noting("admit", 0, "answer")("theirs" if asked is request else asked)

    handling = parts["PeerHandlers"].handle(request, SimpleNamespace(node_id=2, start_id=b"new"))
    (outcome,) = await asyncio.gather(handling, return_exceptions=True)

    assert untimed(bench.diary()) + [type(outcome)] * (outcome != "named answer") == lines


@pytest.mark.parametrize(
    ("command", "state", "outcome"),
    [
        (b"good", "leads", {"index": 8, "term": 3, "controller_id": 1}),
        (b"good", "follows", 2),
        (b"unknown", "follows", 2),
        (b"unknown", "lags", 1),
        (b"unknown", "leads", UnreadableCommand),
        (b"slow", "leads", ResponseTimedOut),
    ],
)
async def test_only_a_controller_that_is_up_to_date_refuses_an_unknown_command(
    bench, monkeypatch, command, state, outcome
):
    def check(command, level):
        if command == b"unknown":
            raise UnreadableCommand("unknown")

    async def propose(command):
        if state == "follows":
            raise NotLeader(2)
        return await asyncio.sleep(0.6 if command == b"slow" else 0.4, (8, 3))

    monkeypatch.setattr(multi_node, "check_forwarded", check)
    node, _ = build(bench, monkeypatch)
    bench.log.propose_forwarded, bench.log.leader = propose, 2 if state == "follows" else 1
    bench.log.first_index = bench.image.applied_index + (state == "lags")

    (found,) = await asyncio.gather(
        node.request(1, ForwardProposeRequest(command=command), 500), return_exceptions=True
    )

    if isinstance(outcome, int):
        outcome = {
            "error_code": ErrorCode.NOT_CONTROLLER,
            "error_message": str(NotLeader(outcome)),
            "controller_id": outcome,
        }
    assert found == ForwardProposeResponse(**outcome) if isinstance(outcome, dict) else type(found) is outcome
