"""Both sides of a node's session, step by step: registration, heartbeats, crashes, and stepping aside."""

import asyncio
import math
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.nodes.bench import untimed

from walrusmq.broker.cluster.abstention import Abstention
from walrusmq.broker.cluster.controller import Controller
from walrusmq.broker.cluster.crashes import CrashDetector
from walrusmq.broker.cluster.disk_failures import DiskFailures
from walrusmq.broker.cluster.errors import FeatureLevelTooLow, JoinRefused, OutdatedMetadata
from walrusmq.broker.cluster.heartbeats import Heartbeats
from walrusmq.broker.cluster.registration import Registration
from walrusmq.broker.cluster.stepping_aside import NO_REPLICATION, SteppingAside
from walrusmq.broker.lifecycle import Phase
from walrusmq.broker.metadata.commands import Loss
from walrusmq.broker.metadata.image import FeatureLevelRefused, NodeRemoved, StaleIncarnation
from walrusmq.broker.metadata.refusals import ProtectionMissing
from walrusmq.consensus.errors import NoController
from walrusmq.consensus.raft.types import NOBODY, AppendRequest, TimeoutNow, VoteRequest
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import ErrorCode, RequestTimedOut
from walrusmq.protocol.messages.internal.node_heartbeat import NodeHeartbeatRequest, NodeHeartbeatResponse

LEASES = {"lease_ms": 2000, "lease_margin_ms": 500}


class Watching:
    """Node 1's controller, which hears of a change of the log eight times a second."""

    def __init__(self, bench):
        self.bench = bench
        self.controller = Controller(bench.parts)
        self.controller.start()

    def change(self):
        return self.controller.on_change(self.bench.parts.awake.monotonic())

    async def run(self, seconds, beating=(1, 2, 3)):
        for _ in range(round(seconds * 8)):
            await asyncio.gather(*map(self.beat, beating))
            self.change()
            await asyncio.sleep(1 / 8)
        return self.bench.diary()

    def send(self, node_id, **facts):
        facts.setdefault("incarnation", getattr(self.bench.image.nodes.get(node_id), "incarnation", 0))
        request = NodeHeartbeatRequest(node_id=node_id, **facts)
        return asyncio.create_task(self.controller.heartbeat(request, SimpleNamespace(node_id=node_id)))

    async def beat(self, node_id, **facts):
        answer = self.send(node_id, **facts)
        await asyncio.sleep(0)
        self.change()
        return await answer


@pytest.fixture
async def watching(bench):
    watching = Watching(bench.build(**LEASES))
    assert watching.change()
    assert bench.diary() == ["0 INFO node 1 is the controller now (term 1)"]
    yield watching
    await watching.controller.stop()


@pytest.mark.parametrize(("is_stopping", "level"), [(False, "WARNING"), (True, "INFO")])
async def test_a_silent_node_is_declared_dead_after_its_lease_and_the_margin(bench, watching, is_stopping, level):
    if is_stopping:
        bench.mark_stopping(3)
    assert await watching.run(2, (1, 2)) == []
    assert watching.controller.heard_ms_ago() == {1: 125, 2: 125}
    assert not watching.controller.has_no_lease(3)

    assert await watching.run(4, (1, 2)) == [
        *(f"0.5 {level} declaring node 3 dead: its heartbeats have stopped", "0.5 propose EndSession"),
    ]
    assert watching.controller.has_no_lease(3)
    assert (await watching.beat(3)).error_code == ErrorCode.BROKER_ID_NOT_REGISTERED


@pytest.mark.parametrize(
    ("refusal", "then"),
    [
        (StaleIncarnation("again"), []),
        (RequestTimedOut("unknown"), ["WARNING couldn't record that node 3 is dead: unknown"]),
        (NoController("deposed"), ["WARNING couldn't record that node 3 is dead: deposed"]),
    ],
)
async def test_a_session_goes_on_only_if_its_end_was_surely_refused(bench, watching, refusal, then):
    bench.refusals = [refusal]
    for incarnation in (0, bench.image.nodes[3].incarnation):
        watching.controller.has_crashed(3, incarnation)
    diary = untimed(await bench.after(0.1))
    assert diary == ["WARNING declaring node 3 dead: its process is gone", "propose EndSession", *then]
    assert bool((await watching.beat(3)).error_code) != isinstance(refusal, NoController)


@pytest.mark.parametrize("change", [{"leader": 2}, {"is_ready": False}, {"first_index": 1000}])
async def test_a_heartbeat_waits_for_a_majority_and_is_refused_if_the_controller_isnt_one_any_more(
    bench, watching, change
):
    bench.log.quorum_confirmed_s = 0
    waiting, abandoned = watching.send(2), watching.send(3)
    await watching.run(1, ())
    abandoned.cancel()
    assert not waiting.done()

    vars(bench.log).update(change, term=2)
    assert not watching.change()
    refusal = {"error_code": ErrorCode.NOT_CONTROLLER, "error_message": "NOT_CONTROLLER"}
    assert await waiting == NodeHeartbeatResponse(**refusal, controller_id=bench.log.leader, term=2)
    assert (watching.controller.is_active, await watching.run(5, ())) == (False, [])


async def test_a_node_that_was_alone_gives_all_sessions_their_full_time_once_another_joins(bench):
    watching = Watching(bench.build(1, **LEASES))
    assert (await watching.run(5, ()), watching.change()) == ([], False)
    bench.log.set_members([1], [2])
    assert (await watching.run(3, ()))[0] == "2.5 WARNING declaring node 1 dead: its heartbeats have stopped"


async def test_the_answer_tells_how_full_the_reserves_of_the_emptiest_live_majority_are(bench, watching):
    async def answers(*reports):
        return [(await watching.beat(each, reserve_used_percent=used)).reserve_used_percent for each, used in reports]

    assert await answers((1, 90), (2, 50), (3, 70), (1, 10)) == [0, 50, 70, 50]
    bench.kill(2)
    assert await answers((1, 10)) == [70]


async def test_a_node_with_a_failing_disk_may_step_aside_once_a_majority_has_proven_healthy(bench, watching):
    await watching.run(1)
    incarnation = bench.image.nodes[3].incarnation
    answers = [await watching.beat(3, disk_problem="it hangs", is_aside=is_aside) for is_aside in (False, False, True)]
    assert [each.may_step_aside for each in answers] == [False, True, False]
    assert {each.live_incarnation for each in answers} == {incarnation}
    assert untimed(bench.diary()) == ["end idle", "empty entry", "end idle", "end idle"]
    assert watching.controller.disk_failures.problems() == {3: "it hangs"}

    bench.kill(3)
    assert (await watching.beat(3, disk_problem="it hangs")).live_incarnation == -1
    await watching.run(1, (1, 2))
    assert not (await watching.beat(1, disk_problem="it hangs")).may_step_aside
    assert await watching.beat(2) == NodeHeartbeatResponse(controller_id=1, term=1)


class Member:
    """Node 2 with its registration, its heartbeats and its disk. The test plays the controller."""

    def __init__(self, bench):
        self.bench = bench
        self.run = SimpleNamespace(id=b"r" * 16, previous_id=b"p" * 16, loss=Loss.NONE, lost_segments=[])
        self.run.has_news = False
        self.run.store = bench.noting("store run", 0)
        self.host = "10.0.0.2"
        self.cannot_replicate = False
        self.answer = NodeHeartbeatResponse(reserve_used_percent=7)
        self.answer_s = 0
        self.sent = []

        self.registration = Registration(bench.parts, self.run, lambda at: (self.host, at[1]), self._session_changed)
        self.registration.listen_addresses = {"CLIENT": ("0.0.0.0", 9092)}
        self.session = self.registration.session
        bench.image.subscribe(self.registration.follow)
        self.aside = SteppingAside(
            bench.parts,
            self.registration,
            DiskFailures(bench.parts.proposer, bench.parts.awake),
            bench.noting("reject"),
            lambda: self.cannot_replicate,
        )
        self.heartbeats = Heartbeats(bench.parts, self.registration, self.aside, self._send, self._live_until)

    def _session_changed(self):
        self.bench.note("session begins" if self.session.incarnation >= 0 else "no session")

    def _live_until(self, until_s):
        self.until_s = until_s

    async def _send(self, controller, request, timeout_ms):
        self.sent.append((self.bench.time.elapsed_s, controller, request))
        await asyncio.sleep(self.answer_s)
        if isinstance(self.answer, Exception):
            raise self.answer
        return self.answer

    async def beats_in(self, seconds):
        self.sent.clear()
        await asyncio.sleep(seconds)
        return len(self.sent)

    def break_disk(self, problem):
        self.disk.fault = problem
        self.disk.problem = problem


@pytest.fixture
async def member(bench):
    disk = SimpleNamespace(fault=None, problem="", folder="/data")
    bench.build(me=2, broker_rack="a", **LEASES)
    bench.parts = bench.parts._replace(disk=disk)
    member = Member(bench)
    member.disk = disk
    await member.registration.register()
    assert bench.diary() == ["0 propose RegisterNode", "0 session begins"]
    yield member
    await member.heartbeats.stop()
    await member.aside.stop()
    await member.registration.stop()


@pytest.mark.parametrize("news", ["address", "loss", "pause", "death"])
async def test_what_happens_during_a_registration_gets_another(bench, member, news):
    events = {
        "address": lambda: setattr(member, "host", "10.0.0.4"),
        "loss": lambda: (setattr(member.run, "has_news", True), bench.at(1, setattr, member.run, "has_news", False)),
        "pause": lambda: (member.registration.pause(), bench.at(1, member.registration.resume)),
        "death": lambda: setattr(member.run, "store", die),
    }

    async def die():
        member.run.store = bench.noting("store run", 0)
        bench.kill(2)

    member.registration.renew_if_moved()
    assert await bench.after(1) == []

    await member.registration.store_run()
    bench.commit_s, member.host = 1, "10.0.0.3"
    member.registration.renew_if_moved()
    bench.at(0.5, events[news])
    diary = await bench.after(5)
    assert [line for line in diary if "propose" in line] == [
        f"{seconds} propose RegisterNode" for seconds in (0, 1.5 if news == "pause" else 1)
    ]
    assert bench.image.nodes[2].listeners == {"CLIENT": (member.host, 9092)}


@pytest.mark.parametrize(
    ("refusal", "error"),
    [
        (FeatureLevelRefused("old"), FeatureLevelTooLow),
        (ProtectionMissing("no"), JoinRefused),
        (NodeRemoved(""), OSError),
    ],
)
async def test_some_refusals_of_a_registration_are_final(bench, member, refusal, error):
    bench.refusals = [refusal]
    bench.at(10, bench.lifecycle.fail, OSError())
    with pytest.raises(error):
        await member.registration.register()


@pytest.mark.parametrize("state", ["stopped", "shutting down", "removed"])
async def test_a_node_that_is_on_its_way_out_doesnt_register_again(bench, member, state):
    if state == "stopped":
        await member.registration.stop()
    elif state == "removed":
        bench.remove(2)
    else:
        bench.lifecycle.advance(Phase.SHUTTING_DOWN)
        bench.kill(2)
    member.registration.renew()
    assert await bench.after(1) == []


SILENCES = {
    "no controller": lambda bench, member: setattr(bench.log, "leader", NOBODY),
    "alone": lambda bench, member: bench.log.set_members([2]),
    "removed": lambda bench, member: bench.remove(2),
    "no session": lambda bench, member: member.session.ended(member.session.incarnation),
}


@pytest.mark.parametrize("state", SILENCES)
async def test_without_a_session_or_somebody_to_tell_a_node_sends_nothing(bench, member, state):
    SILENCES[state](bench, member)
    member.heartbeats.start()
    assert await member.beats_in(1) == 0
    assert (member.until_s == math.inf) == (state == "alone")
    await member.registration.end(1)
    assert bench.diary() == []


async def test_unanswered_heartbeats_are_limited_and_ten_seconds_without_a_controller_are_an_error(bench, member):
    member.answer_s = 100
    member.heartbeats.start()
    assert await member.beats_in(5.05) == 10

    for seconds, errors in ((9.9, 0), (10, 1), (30, 1)):
        bench.log.leader = NOBODY
        diary = await bench.after(seconds)
        assert sum("ERROR this node finds no controller" in line for line in diary) == len(diary) == errors
        bench.log.leader = 1
        await asyncio.sleep(0.1)


async def keep_checking(member, seconds):
    for _ in range(round(seconds * 4)):
        await asyncio.sleep(0.25)
        member.aside.check()
    return [line for line in member.bench.diary() if "session" not in line]


BACK = "WARNING this node is back, and serves clients again"
PERMISSION = NodeHeartbeatResponse(may_step_aside=True)


async def test_a_node_steps_aside_with_permission_and_waits_longer_after_each_relapse(bench, member):
    for healthy_s, backoff_s in ((0, 0), (0, 1), (50, 2), (61, 0), (0, 1)):
        await bench.after(healthy_s)
        member.break_disk("it hangs")
        member.aside.check()
        member.aside.answered(NodeHeartbeatResponse(live_incarnation=member.session.incarnation))
        assert (member.aside.problem, bench.lifecycle.is_aside) == ("it hangs", False)

        incarnation = member.session.incarnation
        for _ in range(2):
            member.aside.answered(NodeHeartbeatResponse(may_step_aside=True, live_incarnation=incarnation))
        assert untimed(await bench.after(0.25)) == [
            "ERROR this node steps aside, and other nodes take over its partitions and clients. It comes back by "
            "itself once the disk works. For now, it hangs",
            *("no session", "reject True", "propose EndSession"),
        ]
        assert await keep_checking(member, 3) == []

        member.break_disk("")
        assert member.aside.problem == f"the disk of /data failed, and must work for {max(backoff_s, 1)} s first"
        back_s = backoff_s + 0.5
        assert await keep_checking(member, back_s) == [
            *(f"{back_s - 0.25:g} propose RegisterNode", f"{back_s:g} {BACK}", f"{back_s:g} reject False"),
        ]
        assert (member.aside.problem, bench.lifecycle.is_aside) == ("", False)


async def test_three_seconds_without_replication_are_a_fault_of_the_network(bench, member):
    for seconds, cannot_replicate, problem in (
        (3, True, ""),
        (0.25, False, ""),
        (3, True, ""),
        (0.25, True, NO_REPLICATION),
    ):
        member.cannot_replicate = cannot_replicate
        await keep_checking(member, seconds)
        assert member.aside.problem == problem

    member.aside.answered(PERMISSION)
    assert "once the network works" in bench.diary()[0]
    member.cannot_replicate, bench.commit_s = False, 1.1
    assert await keep_checking(member, 2) == ["0.25 propose RegisterNode", f"1.5 {BACK}", "1.5 reject False"]


@pytest.mark.parametrize("state", ["healthy", "starting", "shutting down"])
async def test_a_permission_is_used_only_by_a_serving_node_that_still_has_its_fault(bench, member, state):
    member.break_disk("" if state == "healthy" else "it hangs")
    bench.lifecycle.is_serving = state != "starting"
    bench.lifecycle.advance(Phase.SHUTTING_DOWN if state == "shutting down" else Phase.RUNNING)
    member.aside.answered(PERMISSION)
    assert bench.diary() == []


class Prober:
    """Node 1, which has lost its connection to node 3."""

    def __init__(self, bench):
        self.bench = bench
        self.peers_down = {3}
        self.gone_from_s = 0
        self.others = {}
        """Whether each other node finds it gone, and how long it takes to say so."""
        self.is_active = True
        self.has_crashed = lambda node_id, incarnation: bench.note(f"declare {node_id}")
        self.detector = CrashDetector(bench.parts, self, self)

    async def is_gone(self, node_id):
        self.bench.note(f"probe {node_id}")
        return self.bench.time.elapsed_s >= self.gone_from_s

    async def request(self, other, request, timeout_ms):
        is_gone, seconds = self.others[other]
        await asyncio.sleep(seconds)
        if is_gone is None:
            raise TransportError("gone")
        return SimpleNamespace(is_gone=is_gone)

    async def run(self, seconds=2):
        for _ in range(2):
            self.detector.probe_disconnected()
        return await self.bench.after(seconds)


@pytest.mark.parametrize(
    ("others", "declared_s"),
    [
        ({2: (False, 0), 4: (True, 0.25)}, 0.25),
        ({2: (True, 0.25), 4: (True, 100)}, 0.25),
        ({2: (False, 0), 4: (None, 0)}, None),
        ({}, 0),
    ],
)
async def test_a_crash_counts_once_a_second_node_confirms_it_or_none_is_left(bench, others, declared_s):
    prober = Prober(bench.build(4))
    prober.others = others
    for node_id in {2, 4} - others.keys():
        bench.kill(node_id)

    declared = [line for line in await prober.run() if "declare" in line]
    assert declared == ([] if declared_s is None else [f"{declared_s} declare 3"])
    await prober.detector.stop()
    prober.detector.connected(3)
    assert (await prober.run(), len(asyncio.all_tasks())) == ([], 1)


def abstention(bench, copies):
    async def describe(node_id, request, timeout_ms):
        if copies[node_id] is None:
            raise TransportError("gone")
        return SimpleNamespace(is_copy=copies[node_id])

    bench.parts.me.incarnation = -1
    return Abstention(bench.parts, SimpleNamespace(has_copied_metadata=True), describe)


VOTE = VoteRequest(sender=2, to=1, term=1, last_index=0, last_term=0)
APPEND = AppendRequest(sender=2, to=1, term=1, prev_index=0, prev_term=0, commit=0, round=0)


@pytest.mark.parametrize(
    ("copies", "may_vote"),
    [
        ({2: True, 3: False}, True),
        ({2: False, 3: None}, False),
        ({2: False}, True),
        ({2: True, 3: False, 4: False}, True),
        ({2: True, 3: False, 4: False, 5: False}, False),
    ],
)
async def test_a_copy_votes_only_if_the_originals_are_no_majority_or_it_has_caught_up(bench, copies, may_vote):
    copy = abstention(bench.build(len(copies) + 1), copies)
    assert list(map(copy.drops, (VOTE, TimeoutNow(sender=2, to=1, term=1), APPEND))) == [True, True, False]

    watching = asyncio.create_task(copy.watch())
    assert await bench.after(4.9) == []
    warnings = await bench.after(10)
    assert len(warnings) == (not may_vote) == copy.drops(VOTE)
    assert all(f"node recover --moved --data-dir {bench.folder}" in line for line in warnings)

    bench.register(1)
    await watching
    assert (copy.drops(VOTE), bench.lifecycle.failure) == (False, None)


@pytest.mark.parametrize(
    ("message", "is_removed", "stops"),
    [(APPEND, False, True), (APPEND, True, False), (VOTE, False, False), (replace(APPEND, sender=1), False, False)],
)
async def test_a_copy_that_is_its_own_majority_stops_when_another_node_leads(bench, message, is_removed, stops):
    copy = abstention(bench.build(2), {})
    bench.log.set_members([1])
    if is_removed:
        bench.remove(2)
    copy.drops(message)
    assert isinstance(bench.lifecycle.failure, OutdatedMetadata) == stops
