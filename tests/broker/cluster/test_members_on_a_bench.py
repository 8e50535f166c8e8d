"""How nodes join, get votes, are described and are removed, with a Raft that the test plays."""

import asyncio
import math
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed

import walrusmq
from walrusmq.broker.cluster.disk_reports import DiskReports
from walrusmq.broker.cluster.errors import DecommissionInProgress, JoinRefused, NoClusterYet
from walrusmq.broker.cluster.joins import Joins
from walrusmq.broker.cluster.membership import Joining, JoinResult
from walrusmq.broker.cluster.node_status import NodeStatus
from walrusmq.broker.cluster.removal import DONE, Outcome, Removal
from walrusmq.broker.cluster.replacement import remove_predecessor
from walrusmq.broker.cluster.stepping_aside import Fault
from walrusmq.broker.data_folder import FORMAT_VERSION
from walrusmq.broker.metadata.commands import FEATURE_LEVEL, CommandListener, MarkLeaving, RemoveNode
from walrusmq.broker.metadata.image import NodeInUse, StaleIncarnation
from walrusmq.broker.metadata.own_profile import profile_of
from walrusmq.broker.node_parts import BalanceProgress
from walrusmq.consensus.errors import NoController
from walrusmq.consensus.raft.errors import ChangeRefused
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.consensus.transport.errors import NotJoined, NotSent, OutcomeUnknown, TransportError
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.describe_cluster import FaultyPart, NodeDetails
from walrusmq.protocol.messages.internal.describe_members import NEVER, DescribeMembersResponse, MemberState
from walrusmq.protocol.messages.internal.describe_node import (
    DescribeNodeRequest,
    DescribeNodeResponse,
    HeardNode,
    LedSegment,
)
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest, JoinClusterResponse, Member
from walrusmq.protocol.messages.internal.remove_node import RemoveNodeRequest, RemoveNodeResponse
from walrusmq.runtime.disk.disk_space import DiskSpace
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


async def test_a_join_gives_up_after_two_seconds_of_other_changes(bench):
    joins = joins_of(bench)
    bench.refusals = [ChangeRefused("busy")] * 99
    response = await joins.admit(join_request())
    assert (response.error_code, response.error_message) == (ErrorCode.REQUEST_TIMED_OUT, "busy")
    assert (len(bench.diary()), bench.time.elapsed_s) == (20, 1.9)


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


async def keep_changing(bench, on_change, seconds):
    for _ in range(round(seconds * 32)):
        on_change()
        await asyncio.sleep(1 / 32)
    return bench.diary()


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


@pytest.mark.parametrize(("commit_s", "again_s"), [(0, 0.062), (0.2, 0.219)])
async def test_a_change_of_the_voters_is_retried_but_never_overlaps_another(bench, commit_s, again_s):
    joins = joins_of(bench)
    bench.log.set_members([1], [2, 3])
    bench.refusals, bench.commit_s = [ChangeRefused("busy")], commit_s
    diary = await keep_changing(bench, lambda: joins.on_change(bench.parts.awake.monotonic()), 1)
    assert diary[1:3] == [
        *(
            f"{commit_s} INFO the voters can't be changed yet, retrying: busy",
            f"{again_s} PromoteLearners(node_ids=(2, 3))",
        ),
    ]
    assert untimed(diary[3:]) == ["INFO the voters are now 1, 2, 3 (voters: 3)"]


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


async def test_a_live_node_is_marked_while_it_hands_over_and_stays_if_nobody_asks_any_more(bench):
    remover = Remover(bench.build(4))
    bench.kill(4)
    bench.log.set_members([1, 2, 3], [4])
    bench.create("led", 3, 1)
    bench.roll("led", size_bytes=2_500_000)
    bench.create("followed", 1, 3, partitions=2)

    for _ in range(2):
        with pytest.raises(DecommissionInProgress) as raised:
            await remover.answer()
        await asyncio.sleep(10)
    assert str(raised.value) == (
        "node 3 is handing over its data before it leaves. Left: 1 partition that it leads, 2 that it follows, "
        "1 sealed segment with 2.5 MB (it may have to wait for nodes that are down: 4)"
    )
    assert bench.diary() == [
        *(
            "0 propose MarkLeaving",
            "0 INFO node 3 is leaving the cluster: the others take over its partitions and segments",
        ),
    ]

    bench.log.term, bench.refusals = 0, [NoController("none")]
    bench.at(60, setattr, bench.log, "term", 2)
    for _ in range(100):
        remover.removal.on_change()
        await asyncio.sleep(1)
    diary = bench.diary()
    assert diary[:2] == ["20 propose MarkLeaving", "20 INFO node 3 is still marked as leaving: none"]
    assert diary[2:] == [
        "51 propose MarkLeaving",
        "51 INFO node 3 stays in the cluster: nobody asks for its removal any more",
    ]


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


async def test_a_dead_nodes_records_are_given_up_on_request_and_once_its_lease_has_ended(bench):
    remover = Remover(bench.build(4))
    bench.create("t", 3)
    bench.kill(3)
    bench.apply(MarkLeaving(node_id=4, is_leaving=True))
    incarnation = bench.image.nodes[3].incarnation

    for replaced, is_marked in ((0, False), (incarnation, True)):
        with pytest.raises(NodeInUse, match=r"only copy of 1 partition: t-0 .*, or give them up with .*--lose-records"):
            await remover.answer(replaced_incarnation=replaced)
        assert bench.image.nodes[3].is_leaving == is_marked

    remover.has_lease = True
    with pytest.raises(DecommissionInProgress, match="waiting until the lease of node 3 has ended"):
        await remover.answer(loses_records=True)

    remover.has_lease = False
    bench.diary()
    for _ in range(2):
        assert await remover.answer(loses_records=True) == RemoveNodeResponse()
    assert bench.proposed[-1] == RemoveNode(node_id=3, incarnation=incarnation, loses_records=True, heirs=[1, 2])
    _, error = untimed(bench.diary())
    assert error.startswith("ERROR node 3 was removed from the cluster, with the only replica of 1 partition: t-0")


@pytest.mark.parametrize("node_id", [3, 1])
async def test_a_node_without_data_is_removed_at_once(bench, node_id):
    await Remover(bench.build()).answer(node_id)
    warnings = ["WARNING node 3 was removed from the cluster"] * (node_id == 3)
    assert untimed(bench.diary()) == ["propose RemoveNode", *warnings]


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


async def test_removed_nodes_leave_raft_one_at_a_time_and_the_controller_hands_over_last(bench):
    remover = Remover(bench.build(5), TransportError("gone"))
    for node_id in (1, 4):
        bench.remove(node_id)
    bench.log.silent, bench.log.configuration_index = {3: 1.5}, 501
    bench.at(0.24, setattr, bench.log, "configuration_index", 500)
    bench.refusals, bench.commit_s = [ChangeRefused("busy")], 0.24

    assert await keep_changing(bench, remover.removal.on_change, 0.95) == [
        *("0.25 AwaitAppliedRequest to 4", "0.25 RemoveMember(node_id=4)"),
        "0.49 INFO node 4 is still a member, retrying: busy",
        *("0.5 AwaitAppliedRequest to 4", "0.5 RemoveMember(node_id=4)", "0.74 INFO node 4 is no longer a member"),
        *("0.75 transfer to frozenset({2, 5}) 2", "0.875 transfer to frozenset({2, 5}) 2"),
    ]
    await remover.removal.stop()
    assert len(asyncio.all_tasks()) == 1


async def test_a_successor_asks_for_its_predecessors_removal_until_that_is_gone_or_back(bench):
    bench.build()
    outcomes = [Outcome(TIMED_OUT, ""), *[Outcome(ErrorCode.POLICY_VIOLATION, "it has records")] * 2, DONE]

    async def remove_node(request):
        assert (request.node_id, request.replaced_incarnation) == bench.parts.me.replaces
        bench.note("ask")
        return outcomes.pop(0)

    removal = SimpleNamespace(remove_node=remove_node)
    await remove_predecessor(bench.parts, removal)
    bench.parts.me.replaces = 3, bench.image.nodes[3].incarnation
    bench.kill(1)
    bench.at(0.999, bench.register, 1)
    bench.at(11.75, bench.register, 3)
    assert await bench.during(remove_predecessor(bench.parts, removal)) == [
        *("1 ask", "1.5 ask", "1.5 ERROR this node replaces node 3, which can't be removed yet: it has records"),
        *("6.5 ask", "11.5 ask", "12 done"),
    ]


def status_of(bench, answers, sync_s=0.0, fault=None):
    async def send(node_id, request, timeout_ms):
        bench.note(f"ask {node_id}")
        await asyncio.sleep(0.25)
        if node_id not in answers:
            raise TransportError("gone")
        return answers[node_id]

    disk = SimpleNamespace(space=lambda: DiskSpace(10, 30), usual_sync_s=sync_s)
    return NodeStatus(
        bench.parts._replace(disk=disk),
        send_request=send,
        total_replica_size=lambda: asyncio.sleep(0, (5, 50)),
        led_segments=lambda: asyncio.sleep(0, ["a segment"]),
        balance_progress=lambda: BalanceProgress(100, 3, 2),
        heard_ms_ago=lambda: {2: 40},
        is_copy=lambda: True,
        fault=lambda: fault,
        internal_address=lambda: ("here", 1),
        unreachable=lambda: [3],
    )


SHARED = {"entries": 5, "size_bytes": 50, "partitions_to_move": 4, "bytes_to_move": 107, "calm_checks": 3}
SHARED |= {"idle_checks": 2, "is_abstaining": True, "unreachable_nodes": [3], "version": walrusmq.__version__}
SICK = {"disk_problem": "it hangs", "faulty_part": FaultyPart.DISK, "slow_sync_ms": 2500}


@pytest.mark.parametrize("is_sick", [False, True])
async def test_a_nodes_own_report(bench, is_sick):
    bench.build().create("t", 1, partitions=2)
    bench.parts.metrics.partitions_to_move, bench.parts.metrics.bytes_to_move = 4, 7
    status = status_of(bench, {}, 2.5, Fault(FaultyPart.DISK, "it hangs")) if is_sick else status_of(bench, {}, 0.002)
    assert await status.answer_node(DescribeNodeRequest(lists_open_segments=is_sick), None) == DescribeNodeResponse(
        **SHARED | (SICK if is_sick else {}),
        segments_led=2,
        heard=[HeardNode(node_id=2, heard_ms_ago=40)],
        disk_free_bytes=10,
        disk_total_bytes=30,
        open_segments=["a segment"] * is_sick,
    )


async def test_each_node_is_described_by_its_report_or_else_by_the_metadata(bench):
    bench.build(6, racks="a").create("t", 1, partitions=2)
    bench.mark_draining(2)
    bench.kill(4)
    bench.mark_draining(4)
    bench.remove(6)
    bench.log.set_members([1, 2, 3, 6], [5, 7])
    report = DescribeNodeResponse(**SHARED | SICK, heard=[HeardNode(node_id=5, heard_ms_ago=40)])
    refusal = DescribeNodeResponse(error_code=1, error_message="it is starting")
    status = status_of(bench, {1: report, 2: DescribeNodeResponse(), 3: refusal})

    nodes, problems = await status.describe_nodes({1: ("one", 9092)}.get)
    assert nodes[0] == NodeDetails(
        **SHARED | SICK,
        node_id=1,
        state="live",
        session_age_ms=-1,
        is_voter=True,
        host="one",
        port=9092,
        internal_host="node-1",
        internal_port=9093,
        segments_led=2,
        rack="a",
        highest_feature_level=FEATURE_LEVEL,
    )
    assert [(each.state, each.is_voter, each.session_age_ms, each.version, each.port) for each in nodes[1:]] == [
        ("draining", True, -1, "", 0),
        ("silent", True, -1, "0.1.0", 0),
        ("dead", False, -1, "0.1.0", 0),
        ("live", False, 40, "0.1.0", 0),
        ("leaving", True, -1, "", 0),
        ("joining", False, -1, "", 0),
    ]
    assert problems == ["node 3 didn't report its status: it is starting", "node 5 didn't report its status: gone"]

    for leader, problem in ((NOBODY, "there is no controller now"), (3, "the controller, node 3, doesn't answer")):
        bench.log.leader = leader
        assert (await status.describe_nodes({}.get)).problems[-1].startswith(problem)

    bench.log.set_members([1])
    alone = (await status.describe_nodes({}.get)).nodes[0]
    assert (alone.session_age_ms, alone.internal_host) == (0, "here")


async def test_log_positions_come_from_the_controller_or_else_from_this_node(bench):
    bench.build()
    bench.log.persisted_index, bench.log.behind, bench.log.silent = 510, {3: 1}, {2: 0.25, 3: math.inf}
    answers = {2: DescribeMembersResponse(controller_id=2), 3: DescribeMembersResponse(error_code=1)}
    status = status_of(bench, answers)
    members = [
        MemberState(node_id=1, is_voter=True, log_end=511, heard_ms_ago=0, has_committed=True),
        MemberState(node_id=2, is_voter=True, log_end=501, heard_ms_ago=250, has_committed=True),
        MemberState(node_id=3, is_voter=True, log_end=500, heard_ms_ago=NEVER, has_committed=False),
    ]
    facts = {"term": 1, "log_end": 501, "is_copy": True}
    assert await status.describe_members() == DescribeMembersResponse(**facts, controller_id=1, members=members)

    members[1:] = [MemberState(node_id=node_id, is_voter=True, log_end=-1) for node_id in (2, 3)]
    for leader in (NOBODY, 3, 4):
        bench.log.leader = leader
        own = DescribeMembersResponse(
            **facts, controller_id=leader, members=members, error_code=ErrorCode.NOT_CONTROLLER
        )
        assert await status.describe_members() == own
    assert untimed(bench.diary()) == ["ask 3", "ask 4"]

    bench.log.leader = 2
    for is_fresh in (False, True):
        first = asyncio.create_task(status.describe_members())
        await asyncio.sleep(0.1)
        assert await status.describe_members(is_fresh=is_fresh) == await first == answers[2]
        assert len(bench.diary()) == 1 + is_fresh


async def test_a_plan_gets_the_last_report_of_each_live_node(bench):
    bench.build(4).create("t", 1, partitions=2)
    led = [
        LedSegment(
            topic_id=topic_id(number), partition=index, segment_id=segment_id, size_bytes=9, has_share_groups=shared
        )
        for number, index, segment_id, shared in ((2, 0, 1, True), (1, 2, 1, True), (1, 0, 1, False), (1, 1, 7, True))
    ]
    report = {"disk_free_bytes": 1, "disk_total_bytes": 1, "size_bytes": 2}
    answers = dict.fromkeys((2, 3), DescribeNodeResponse(**report))
    answers |= {1: DescribeNodeResponse(**report, open_segments=led), 4: DescribeNodeResponse()}

    async def send(node_id, request, timeout_ms):
        assert request.lists_open_segments
        if node_id not in answers:
            raise TransportError("gone")
        return answers[node_id]

    reports = DiskReports(bench.parts, send)
    assert set((await reports.collect()).by_node) == {1, 2, 3}

    answers = {2: DescribeNodeResponse(error_code=1)}
    bench.kill(3)
    disks = await reports.collect()
    assert set(disks.by_node) == {1, 2}
    assert (disks.open_bytes, disks.shared) == ({(topic_id(1), 0): 9}, {(topic_id(1), 1)})
