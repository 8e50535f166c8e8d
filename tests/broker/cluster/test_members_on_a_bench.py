"""How nodes join, get votes and are removed, with a Raft that the test plays."""

import asyncio
from types import SimpleNamespace

import pytest
from support.nodes.bench import untimed

from walrusmq.broker.cluster.errors import DecommissionInProgress, JoinRefused, NoClusterYet
from walrusmq.broker.cluster.joins import Joins
from walrusmq.broker.cluster.membership import Joining, JoinResult
from walrusmq.broker.cluster.removal import DONE, Removal
from walrusmq.broker.data_folder import FORMAT_VERSION
from walrusmq.broker.metadata.commands import FEATURE_LEVEL, CommandListener, MarkLeaving
from walrusmq.broker.metadata.image import NodeInUse, StaleIncarnation
from walrusmq.broker.metadata.own_profile import profile_of
from walrusmq.consensus.errors import NoController
from walrusmq.consensus.raft.errors import ChangeRefused
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.consensus.transport.errors import NotJoined, NotSent, OutcomeUnknown, TransportError
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.describe_node import (
    DescribeNodeRequest,
    DescribeNodeResponse,
)
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest, JoinClusterResponse, Member
from walrusmq.protocol.messages.internal.remove_node import RemoveNodeRequest, RemoveNodeResponse
from walrusmq.runtime.network.address import Address


def restart(bench, node_id, **values):
    """Each node has its own client address."""
    listeners = [CommandListener(name="CLIENT", host=f"clients-{node_id}", port=9092)]
    bench.register(node_id, listeners=listeners, profile=profile_of(bench.parts.settings), **values)


def joins_of(bench, nodes=3):
    bench.build(nodes).parts.me.cluster_id = "ours"
    for node_id in range(1, nodes + 1):
        restart(bench, node_id)
    return Joins(bench.parts)


def join_request(**facts):
    usual = {"host": "new", "port": 9093, "format_version": FORMAT_VERSION, "feature_level": FEATURE_LEVEL}
    return JoinClusterRequest(**usual | facts)


async def test_the_second_node_joins_as_a_learner_and_gets_all_that_it_needs(bench):
    joins = joins_of(bench, 1)
    bench.image.has_zero_epochs = True
    bench.refusals = [ChangeRefused("busy")]
    members = [Member(node_id=1, host="node-1", port=9093), Member(node_id=2, host="new", port=9093)]
    response = JoinClusterResponse(cluster_id="ours", node_id=2, controller_id=1, members=members, has_zero_epochs=True)

    for start_id in (b"a" * 16, b"a" * 16, b"b" * 16):
        assert await joins.admit(join_request(start_id=start_id)) == response
    assert await joins.admit(join_request(start_id=b"c" * 16, node_id=2)) == response
    assert bench.diary() == [
        *(f"{seconds} AddLearner(node_id=2, host='new', port=9093)" for seconds in (0, 0.1)),
        "0.1 INFO node 2 joined from new:9093",
        "0.1 WARNING with two nodes, only node 1 can be the controller: add a third to tolerate a node failure",
    ]


@pytest.mark.parametrize(
    ("facts", "code", "text"),
    [
        ({"host": "0.0.0.0"}, "INVALID_REQUEST", "can't reach this node at 0.0.0.0:9093"),
        ({"port": 0, "cluster_id": "ours", "node_id": 2}, "INVALID_REQUEST", "can't reach"),
        ({"cluster_id": "theirs", "node_id": 2}, "INCONSISTENT_CLUSTER_ID", "cluster theirs, and this is ours"),
        ({"feature_level": FEATURE_LEVEL - 1}, "UNSUPPORTED_VERSION", "start the node with a newer version"),
        ({"format_version": FORMAT_VERSION - 1}, "UNSUPPORTED_VERSION", "start the node with a newer version"),
        ({"cluster_id": "ours", "node_id": 4}, "REQUEST_TIMED_OUT", "node 4 is being removed"),
        ({"cluster_id": "ours", "node_id": 5}, "BROKER_ID_NOT_REGISTERED", "removed"),
        ({"cluster_id": "ours", "node_id": 6}, "BROKER_ID_NOT_REGISTERED", "removed"),
        ({"cluster_id": "ours", "node_id": 9}, "REQUEST_TIMED_OUT", "doesn't know node 9"),
        ({"node_id": 2}, "DUPLICATE_BROKER_REGISTRATION", "belongs to another node"),
        ({"node_id": 5}, "DUPLICATE_BROKER_REGISTRATION", "belonged to a node that has been removed"),
        ({"node_id": 6}, "DUPLICATE_BROKER_REGISTRATION", "belongs to another node"),
        ({"node_id": 7}, "DUPLICATE_BROKER_REGISTRATION", "belongs to another node"),
        ({"node_id": 8, "host": "node-8"}, "DUPLICATE_BROKER_REGISTRATION", "belongs to another node"),
    ],
)
async def test_a_refusal_says_why_and_names_no_controller(bench, facts, code, text):
    """Node 4 is being removed, 5 is gone, and a recovery has dropped 6. Neither 7 nor the voter 8 has registered."""
    joins = joins_of(bench, 6)
    bench.remove(4)
    bench.remove(5)
    bench.log.set_members([1, 2, 3, 4, 8], [7])

    response = await joins.admit(join_request(**facts))
    assert (ErrorCode(response.error_code).name, response.node_id, response.controller_id) == (code, -1, NOBODY)
    assert text in response.error_message
    assert bench.diary() == []


@pytest.mark.parametrize(
    ("state", "controller", "text"),
    [
        ({"leader": NOBODY}, NOBODY, "it knows no controller"),
        ({"leader": 2}, 2, "it isn't the controller"),
        ({"is_ready": False}, NOBODY, "isn't ready yet"),
    ],
)
async def test_only_a_controller_that_is_ready_admits_nodes(bench, state, controller, text):
    joins = joins_of(bench)
    vars(bench.log).update(state)
    response = await joins.admit(join_request(advertised_host="clients-2", advertised_port=9092))
    assert (response.error_code, response.controller_id) == (ErrorCode.NOT_CONTROLLER, controller)
    assert (text in response.error_message, bench.diary()) == (True, [])


async def test_a_new_node_waits_for_the_founders_settings_but_a_member_doesnt(bench):
    bench.build().parts.me.cluster_id = "ours"
    joins = Joins(bench.parts)
    assert (await joins.admit(join_request())).error_code == ErrorCode.NOT_CONTROLLER
    assert not (await joins.admit(join_request(cluster_id="ours", node_id=2))).error_code


@pytest.mark.parametrize(("host", "moves"), [("node-2", False), ("0.0.0.0", False), ("new", True)])
async def test_a_member_that_returns_gets_its_new_address_recorded(bench, host, moves):
    response = await joins_of(bench).admit(join_request(cluster_id="ours", node_id=2, host=host))
    assert (response.error_code, response.node_id) == (0, 2)
    assert bench.diary() == ["0 MoveMember(node_id=2, host='new', port=9093)"] * moves


@pytest.mark.parametrize(
    ("facts", "state", "waits", "replaces"),
    [
        ({"advertised_host": "clients-3", "advertised_port": 9092}, "dead", False, True),
        ({"advertised_host": "clients-3", "advertised_port": 9092}, "dying", True, True),
        ({"advertised_host": "clients-3", "advertised_port": 9092}, "live", True, False),
        ({"advertised_host": "clients-1", "advertised_port": 9092}, "dead", True, False),
        ({"host": "node-3", "node_id": 3}, "live", False, True),
        ({"node_id": 3}, "lost", False, False),
    ],
)
async def test_an_empty_folder_at_a_known_address_replaces_its_node_under_a_new_id(
    bench, facts, state, waits, replaces
):
    joins = joins_of(bench)
    if state == "dead":
        bench.kill(3)
    if state == "dying":
        bench.at(0.25, bench.log.silent.update, {3: 0.6})
    bench.parts.me.lost_nodes = (3,) * (state == "lost")

    response = await joins.admit(join_request(**facts))
    replaced = (3, bench.image.nodes[3].incarnation) if replaces else (-1, 0)
    assert (response.node_id, response.replaced_node_id, response.replaced_incarnation) == (4, *replaced)
    diary = untimed(bench.diary())
    assert (diary[0] == "end idle", bench.time.elapsed_s) == (waits, waits / 2)
    assert (diary[-1] == "WARNING node 4 has an empty data folder, and replaces node 3") == replaces


@pytest.mark.parametrize(
    ("voters", "log", "event", "change"),
    [
        ([1, 2], {"behind": {3: 100}, "silent": {3: 1}}, None, "PromoteLearners(node_ids=(3,))"),
        ([1], {"behind": {2: 101, 3: 101, 4: 101}}, None, None),
        ([1], {"silent": {2: 1.125, 3: 1.125, 4: 1.125}}, None, None),
        ([1], {"configuration_index": 501}, None, None),
        ([1], {"configuration_index": 500}, 2, "PromoteLearners(node_ids=(3, 4))"),
        ([1, 2, 3], {"silent": {3: 600}}, 3, None),
        ([1, 2, 3], {"silent": {1: 601, 3: 601}}, 3, "DemoteVoter(node_id=3)"),
        ([1, 2, 3], {"silent": {3: 2}}, "3 is replaced", "DemoteVoter(node_id=3)"),
        ([1, 2, 3], {}, "3 is replaced", None),
    ],
)
async def test_learners_that_keep_up_get_the_votes_of_nodes_that_are_lost(bench, voters, log, event, change):
    joins = joins_of(bench, 4)
    bench.log.set_members(voters, {1, 2, 3, 4} - set(voters))
    vars(bench.log).update(log)
    if event:
        bench.kill(event if isinstance(event, int) else 3)
    if isinstance(event, str):
        bench.apply(MarkLeaving(node_id=3, is_leaving=True))

    joins.on_change(bench.parts.awake.monotonic())
    assert untimed(await bench.after(1))[:1] == ([change] if change else [])


def joining(bench, answers):
    """``answers`` has a list for each host. Its last answer repeats."""

    async def ask(address, request, timeout_ms):
        answer = answers[address.host].pop(0) if len(answers[address.host]) > 1 else answers[address.host][0]
        if isinstance(answer, Exception):
            raise answer
        return answer

    return Joining(SimpleNamespace(ask=ask), lambda seed: asyncio.sleep(0), [("a", 1), ("b", 1)])


def redirect(host):
    members = [Member(node_id=1, host="x", port=1), Member(node_id=2, host=host or "y", port=1)]
    facts = {"error_code": ErrorCode.NOT_CONTROLLER, "error_message": "not me"}
    return JoinClusterResponse(**facts, controller_id=2 if host else NOBODY, members=members)


async def test_a_joining_node_follows_redirects_and_logs_each_lasting_problem_once(bench):
    members = [Member(node_id=1, host="c", port=1, name="one")]
    facts = {"node_id": 4, "cluster_id": "ours", "has_zero_epochs": True}
    admitted = JoinClusterResponse(**facts, members=members, replaced_node_id=0, replaced_incarnation=9)
    answers = {"a": [redirect("a")], "b": [*[NotJoined("new")] * 5, redirect(None), redirect("c")], "c": [admitted]}

    joined = await joining(bench, answers).join(may_found=True)
    assert joined == JoinResult(**facts, members={1: Address("c", 1)}, replaces=(0, 9), names={1: "one"})
    warning = "WARNING can't join the cluster yet, retrying (setting join)"
    assert bench.diary() == [
        *(f"1.4 {warning}: a:1 doesn't know a reachable controller", f"1.4 {warning}: b:1: new"),
        f"5 {warning}: b:1: not me",
    ]


async def test_a_node_founds_a_cluster_only_if_it_may_and_no_seed_has_one_in_the_same_round(bench):
    def answers():
        final = JoinClusterResponse(error_code=ErrorCode.UNSUPPORTED_VERSION, error_message="too old")
        return {
            "a": [NotJoined(""), TransportError(""), NotJoined(""), final],
            "b": [TransportError(""), NotJoined("")],
        }

    with pytest.raises(NoClusterYet):
        await joining(bench, answers()).join(may_found=True)
    assert bench.time.elapsed_s == 0.6
    with pytest.raises(JoinRefused, match="a:1 refuses: too old"):
        await joining(bench, answers()).join()


class Remover:
    """`answers` are the controller's, for a removal that this node asks for. The last one repeats."""

    def __init__(self, bench, *answers):
        self.bench = bench
        self.answers = list(answers)
        self.has_lease = False
        self.removal = Removal(bench.parts, self._send, lambda _: not self.has_lease)

    async def _send(self, node_id, request, timeout_ms):
        self.bench.note(f"{type(request).__name__} to {node_id}")
        if isinstance(request, DescribeNodeRequest):
            return DescribeNodeResponse(disk_free_bytes=1 << 40, disk_total_bytes=1 << 40)

        answer = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
        if isinstance(answer, Exception):
            raise answer
        return RemoveNodeResponse(error_code=answer, error_message="no" if answer else None)

    def answer(self, node_id=3, **facts):
        return self.removal.answer(RemoveNodeRequest(node_id=node_id, **facts), None)


TIMED_OUT = ErrorCode.REQUEST_TIMED_OUT
UNKNOWN_NODE = ErrorCode.BROKER_ID_NOT_REGISTERED
LOST = OutcomeUnknown("lost")
UNSURE = "node 3 may or may not have been removed: the controller, node 1, can't be reached: down"


@pytest.mark.parametrize(
    ("answers", "removed_s", "dropped_s", "outcome", "took_s"),
    [
        ([0], 1, 2, DONE, 2),
        ([ErrorCode.NOT_CONTROLLER] * 4 + [0], 0, 0, DONE, 0.2),
        ([0], 99, 99, (TIMED_OUT, "node 3 was removed; this node hasn't applied the change yet"), 15),
        ([0], 1, 99, (TIMED_OUT, "node 3 was removed, but remains a voter until there is a controller"), 15),
        ([NotSent("down")], 1, 2, (ErrorCode.NOT_CONTROLLER, "the controller, node 1, can't be reached: down"), 15),
        ([LOST, NotSent("down")], 99, 99, (TIMED_OUT, UNSURE), 15),
        ([LOST, NotSent("down")], 1, 2, DONE, 2),
        ([UNKNOWN_NODE], 0.25, 0.25, (UNKNOWN_NODE, "no"), 0),
        ([LOST, UNKNOWN_NODE], 0.25, 0.25, DONE, 0.25),
        ([LOST, ErrorCode.POLICY_VIOLATION], 0.25, 0.25, (ErrorCode.POLICY_VIOLATION, "no"), 0.05),
    ],
)
async def test_a_removal_is_asked_for_until_its_outcome_is_known(bench, answers, removed_s, dropped_s, outcome, took_s):
    remover = Remover(bench.build(me=2), *answers)
    bench.at(removed_s, bench.remove, 3)
    bench.at(dropped_s, bench.log.set_members, [1, 2])

    assert await remover.removal.remove_node(RemoveNodeRequest(node_id=3)) == outcome
    assert bench.time.elapsed_s == pytest.approx(took_s, abs=0.051 if took_s == 15 else 0.02)
    assert (untimed(bench.diary())[-1] == "others have applied") == (outcome == DONE)


async def test_a_new_controller_gives_a_mark_its_full_time(bench):
    remover = Remover(bench.build())
    bench.apply(MarkLeaving(node_id=3, is_leaving=True))
    bench.at(19.5, setattr, bench.log, "term", 2)
    for _ in range(60):
        remover.removal.on_change()
        await asyncio.sleep(1)
    assert bench.diary()[0] == "50 propose MarkLeaving"


@pytest.mark.parametrize("is_dead", [False, True])
async def test_pinned_partitions_are_assigned_elsewhere_before_a_removal(bench, is_dead):
    remover = Remover(bench.build(4))
    bench.create("t", 1, 3, walrus_rotation="off")
    if is_dead:
        bench.kill(3)
    await asyncio.gather(remover.answer(), return_exceptions=True)
    assert bench.proposed[0].assigned in ([1, 2], [1, 4])


async def test_what_a_controller_refuses_to_remove(bench):
    remover = Remover(bench.build())
    incarnation = bench.image.nodes[3].incarnation
    with pytest.raises(StaleIncarnation):
        await remover.answer(replaced_incarnation=incarnation - 1)
    with pytest.raises(DecommissionInProgress, match="hasn't been declared dead yet"):
        await remover.answer(replaced_incarnation=incarnation)

    bench.refusals = [NodeInUse("it has a new segment")]
    with pytest.raises(DecommissionInProgress, match="it has a new segment: retrying"):
        await remover.answer()

    bench.log.is_ready = False
    with pytest.raises(NoController):
        await remover.answer()
