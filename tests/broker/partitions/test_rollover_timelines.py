"""The order, the retries and the next leaders of rollovers, those on request, and the lease. The logs are played."""

import asyncio
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed

from walrusmq.broker.cluster.liveness import NEVER_S
from walrusmq.broker.metadata.commands import AssignPartition, DeleteTopic, MarkAutomatic
from walrusmq.broker.metadata.image import StaleIncarnation
from walrusmq.broker.partitions import rollovers
from walrusmq.broker.partitions.leases import Leases
from walrusmq.broker.partitions.moves import RACK_READER_S, Moves
from walrusmq.broker.partitions.requested_rollovers import RequestedRollovers
from walrusmq.broker.partitions.rollovers import Rollovers
from walrusmq.broker.placement.members import Change
from walrusmq.consensus.transport.errors import NotSent, OutcomeUnknown, TransportError
from walrusmq.protocol.errors import (
    NotEnoughReplicas,
    NotLeaderOrFollower,
    PolicyViolation,
    ReplicaNotAvailable,
    RequestTimedOut,
)
from walrusmq.protocol.messages.internal.offer_segment import OfferSegmentRequest
from walrusmq.protocol.messages.internal.roll_over import ANY_NODE, RollOverRequest
from walrusmq.runtime.timing import clocks
from walrusmq.segments.leader.sealing import SegmentGone
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.rollover_reason import RolloverReason as Reason
from walrusmq.segments.segment import SealedSegment

T = topic_id(1)


class Led:
    """A partition with ten records. It is its own log."""

    index = 0
    end_offset = log_end_offset = high_watermark = 10
    is_open = rotates_leader = True
    is_gone = is_rewound = may_have_moved = False
    followers = share_groups = seal_error = None

    def __init__(self, bench, name, members, is_reserved=False, **facts):
        topic = bench.create(name, *members)
        self.topic, self.topic_id, self.segment = name, topic.id, topic.partitions[0].open
        self.log = self
        self.config = SimpleNamespace(is_reserved=is_reserved)
        self.resources = SimpleNamespace(refused_writes=[], clock=bench.parts.clock)
        self.producers = SimpleNamespace(snapshot=lambda _: b"producers")
        self.transactions = SimpleNamespace(still_open=list)
        self.begin_move, self.cancel_move = bench.noting("may move"), bench.noting("stays")
        self.give_up_waiting = lambda error: bench.note(type(error).__name__)
        vars(self).update(facts)

    def __str__(self):
        return f"{self.topic}-0"

    def stop(self):
        self.is_open = False


class Leader:
    """Node 1. A seal takes a second, and `refusals` has the answers of nodes that don't do what is asked."""

    def __init__(self, bench, monkeypatch):
        self.bench = bench
        self.refusals, self.led = {}, {}
        self.due = None
        self.unreachable = []
        self.unclean = set()
        self.check_soon = lambda: bench.note(f"failover of {len(self.unclean)}")
        monkeypatch.setattr(rollovers, "seal", self._seal)
        monkeypatch.setattr(rollovers, "outline", self._outline)
        monkeypatch.setattr(rollovers, "encode_snapshot", bytes)

        self.rollovers = Rollovers(bench.parts, self, self._call, lambda: self)
        self.begin = self.rollovers.begin
        self.requested = RequestedRollovers(
            bench.parts, self, self.rollovers, self._call, lambda: self.unreachable, lambda: self
        )

    def add(self, name="t", members=(1,), **facts):
        led = Led(self.bench, name, members, **facts)
        self.led[led.topic_id] = led
        return led

    def get(self, topic_id, index):
        return self.led.get(topic_id)

    def why_not_led(self, *_):
        return NotLeaderOrFollower("it isn't open")

    async def _seal(self, led, verb="seal"):
        assert not led.is_open
        self.bench.note(f"{verb} {led.topic}")
        await asyncio.sleep(1)
        if led.seal_error:
            raise led.seal_error
        return SealedSegment(1, 1, 0, 0, 10, 100, 5, 6, (1,))

    def _outline(self, led):
        return self._seal(led, "outline")

    async def _call(self, node_id, request, timeout_ms, here=None):
        if isinstance(request, OfferSegmentRequest):
            assert (request.segment_id, request.first_offset, request.producers, timeout_ms) == (
                2,
                10,
                b"producers",
                500,
            )
            self.bench.note(f"offer {node_id}")
        else:
            assert timeout_ms == 12_000
        if node_id in self.refusals:
            raise self.refusals[node_id]
        return here and await here(request)

    def refuse(self, led, why, kind=None):
        self.bench.note(f"refuse{'' if kind is None else ' with ' + kind.__name__}: {why}")

    def due_move(self, led):
        return self.due

    async def roll_over(self, led, sealed, change, leaders):
        await self.bench.commit(
            f"{change.reason.name} to {change.next_leader} of {list(leaders)} {list(change.assigned)}"
        )
        self.bench.roll(led.topic)


@pytest.fixture
async def leader(bench, monkeypatch):
    leader = Leader(bench.build(), monkeypatch)
    yield leader
    await leader.rollovers.finish(0)


PROPOSES = "propose RolloverSegment"


@pytest.mark.parametrize(
    ("reason", "requested", "facts", "refusing", "offers", "next_leader"),
    [
        (Reason.ENTRIES, None, {}, [], [2], 2),
        (Reason.ENTRIES, None, {}, [2], [2, 3], 3),
        (Reason.ENTRIES, None, {}, [2, 3], [2, 3], 1),
        (Reason.ENTRIES, None, {"rotates_leader": False}, [], [], 1),
        (Reason.REPLICA_GAINED, None, {}, [], [], 1),
        (Reason.DRAIN, None, {"rotates_leader": False}, [], [2], 2),
        (Reason.MANUAL, 3, {"may_have_moved": True}, [], [3], 3),
        (Reason.RECOVERY, 3, {}, [], [], 1),
        (Reason.MANUAL, 3, {"is_rewound": True}, [], [], 1),
    ],
)
async def test_the_next_segment_of_a_single_replica_goes_to_the_first_node_that_takes_it(
    bench, leader, reason, requested, facts, refusing, offers, next_leader
):
    errors = {2: TransportError("gone"), 3: NotLeaderOrFollower("full")}
    leader.refusals = {node_id: errors[node_id] for node_id in refusing}
    led = leader.add(**facts)
    assert leader.begin(led, reason, requested) is leader.begin(led, Reason.BYTES)

    diary = [line for line in untimed(await bench.after(5)) if "lead the next segment" not in line]
    moves = ["may move"] * (next_leader != 1 and not led.may_have_moved)
    assert diary == ["seal t", *(f"offer {node_id}" for node_id in offers), *moves, PROPOSES]

    recorded = Reason.RECOVERY if led.is_rewound else reason
    assert (bench.proposed[0].next_leader, bench.proposed[0].reason) == (next_leader, recorded)
    assert bench.parts.metrics.rollovers[recorded.label] == 1


@pytest.mark.parametrize(
    ("members", "state", "reason", "recorded"),
    [
        ((1, 3), None, Reason.ENTRIES, "ENTRIES to None of [2, 3, 1]"),
        ((1, 3), "refused writes", Reason.REPLICA_LOST, "REPLICA_LOST to None of [3, 2]"),
        ((1, 3), "due", Reason.ENTRIES, "REASSIGNED to 3 of [3]"),
        ((1, 3), "due", Reason.AGE, "AGE to None of [2, 3, 1]"),
        ((1, 3), "one copy", Reason.REASSIGNED, "REASSIGNED to None of []"),
        ((1,), "two copies", Reason.REPLICA_GAINED, "REPLICA_GAINED to None of []"),
        ((1,), "reassigning", Reason.ENTRIES, "ENTRIES to 1 of []"),
        ((1,), "reassigning", Reason.DRAIN, "DRAIN to None of [2, 3]"),
    ],
)
async def test_whatever_has_to_do_with_replicas_is_left_to_the_seals(bench, leader, members, state, reason, recorded):
    led = leader.add(members=members)
    led.resources.refused_writes += [led] * (state == "refused writes")
    leader.due = Change(Reason.REASSIGNED, 3) if state == "due" else None
    if state in ("one copy", "two copies"):
        bench.apply(AssignPartition(topic_id=T, copies=3 - len(members)))
    if state == "reassigning":
        bench.apply(AssignPartition(topic_id=T, copies=1, assigned=[2], is_reassignment=True))

    await leader.begin(led, reason)
    assert untimed(bench.diary()) == ["outline t" if len(members) > 1 else "seal t", f"{recorded} []"]


async def test_a_failed_rollover_refuses_records_says_so_once_and_retries(bench, leader):
    led, rolling = leader.add(), leader.rollovers
    bench.refusals = [StaleIncarnation("stale")] * 4 + [RequestTimedOut("late")] * 2
    for seconds in (3.9, 4.1):
        bench.at(seconds, lambda: bench.note(f"{rolling.is_stuck(led)} {rolling.stuck_count} {rolling.count_older(4)}"))
    bench.at(5.375, rolling.retry_now, led)

    assert [line for line in await bench.during(leader.begin(led, Reason.REPLICA_GAINED)) if PROPOSES not in line] == [
        *("0 seal t", "1 seal t", "2 seal t", "3 seal t", "3.9 False 0 0"),
        "4 WARNING t-0 can't open its next segment, so it refuses records: the end of segment 1 at offset 10 couldn't "
        "be recorded (stale); retrying",
        *("4 refuse: t-0 can't open its next segment: stale", "4.1 True 1 1"),
        *("4.25 seal t", "5.375 seal t", "6.625 seal t", "7.625 done"),
    ]
    rolling.retry_now(led)
    assert (rolling.is_stuck(led), rolling.stuck_count, rolling.count_older(0)) == (False, 0, 0)


@pytest.mark.parametrize(
    ("error", "then"),
    [
        (StaleIncarnation("x"), ["stays", "seal t"]),
        (
            NotEnoughReplicas("x"),
            ["NotEnoughReplicasAfterAppend", "refuse with NotEnoughReplicas: t-0 can't open its next segment: x"],
        ),
    ],
)
async def test_what_a_refusal_means_for_the_partition(bench, leader, error, then):
    bench.refusals = [error]
    await leader.begin(leader.add(), Reason.ENTRIES)
    assert [line for line in untimed(bench.diary()) if "WARNING" not in line][4:6] == then


@pytest.mark.parametrize(
    ("event", "at_s", "steps"), [("gone", 0.5, 1), ("sealed", 0.5, 1), ("deleted", 1.5, 2), ("lost", 0.5, 1)]
)
async def test_a_rollover_that_isnt_needed_any_more_ends_quietly(bench, leader, event, at_s, steps):
    led, bench.commit_s = leader.add(), 1
    events = {
        "gone": lambda: setattr(led, "is_gone", True),
        "sealed": lambda: bench.roll("t"),
        "deleted": lambda: bench.apply(DeleteTopic(topic_id=T)),
        "lost": lambda: setattr(led, "seal_error", SegmentGone()),
    }
    bench.at(at_s, events[event])
    await leader.begin(led, Reason.REPLICA_GAINED)
    assert untimed(bench.diary()) == ["seal t", PROPOSES][:steps]


@pytest.mark.traceback
async def test_an_unexpected_error_closes_the_partition_to_producers(bench, leader):
    leader.begin(leader.add(seal_error=ValueError("a bug")), Reason.ENTRIES)
    assert (await bench.after(5))[1:] == [
        *(
            "1 ERROR the rollover of t-0:1 failed, nothing can be appended",
            "1 refuse: the rollover of t-0 failed: a bug",
        ),
    ]


async def test_rollovers_that_can_wait_take_turns_and_their_partitions_take_records_meanwhile(
    bench, leader, monkeypatch
):
    monkeypatch.setattr(rollovers, "SPREAD_AT_ONCE", 1)
    names = ["first", "old", "hurried", "lost", "last", "groups"]
    led = {name: leader.add(name, is_reserved=name == "groups", rotates_leader=False) for name in names}
    bench.refusals = [RequestTimedOut()]
    for name in names:
        leader.begin(led[name], Reason.AGE if name == "old" else Reason.REASSIGNED, can_wait=name != "old")
    bench.at(1.5, leader.begin, led["hurried"], Reason.BYTES)
    bench.at(1.75, lambda: leader.begin(led["lost"], Reason.REPLICA_LOST, can_wait=True))

    diary = [line for line in await bench.after(2.625) if " seal " in line]
    assert diary == ["0 seal first", "1 seal groups", "1.25 seal first", "1.5 seal hurried", "1.75 seal lost"]
    assert (led["old"].is_open, leader.rollovers.is_stuck(led["old"]), leader.rollovers.count_older(0)) == (
        True,
        False,
        1,
    )

    await asyncio.sleep(0.5)
    assert (await bench.during(leader.rollovers.finish(5)))[-1] == "1.125 done"
    assert [command.reason for command in bench.proposed[3:]] == [Reason.BYTES, Reason.REASSIGNED, Reason.AGE]
    assert led["last"].is_open


async def test_the_most_urgent_segment_gets_the_next_slot(bench, monkeypatch):
    def written(age_s):
        return {"followers": SimpleNamespace(written_s=clocks.steady_s() - age_s)}

    monkeypatch.setattr(rollovers, "CLOSES_AT_ONCE", 1)
    leader = Leader(bench.build(1), monkeypatch)
    begun = [
        ("first", Reason.AGE, False, {}),
        ("quiet", Reason.REPLICA_LOST, True, written(10)),
        ("aged", Reason.AGE, True, written(0)),
        ("idle", Reason.MANUAL, False, {}),
        ("recent", Reason.REPLICA_LOST, True, written(9)),
        ("waiting", Reason.MANUAL, False, {"high_watermark": 9}),
        ("promoted", Reason.AGE, True, {}),
        ("full", Reason.ENTRIES, False, {}),
        ("groups", Reason.AGE, True, {"is_reserved": True}),
    ]
    for name, reason, can_wait, facts in begun:
        leader.begin(leader.add(name, **facts), reason, can_wait=can_wait)
    bench.at(0.5, leader.begin, leader.led[topic_id(7)], Reason.BYTES)

    order = [line.split()[-1] for line in await bench.after(20) if " seal " in line]
    assert order == ["first", "groups", "waiting", "full", "promoted", "recent", "idle", "quiet", "aged"]


@pytest.mark.parametrize(("grace_s", "refusals", "proposals", "took_s"), [(0.5, 0, 0, 0.5), (5, 9, 1, 1)])
async def test_a_shutdown_gives_running_rollovers_one_try_within_its_grace(
    bench, leader, grace_s, refusals, proposals, took_s
):
    bench.refusals = [RequestTimedOut()] * refusals
    leader.begin(leader.add(), Reason.REPLICA_GAINED)
    await leader.rollovers.finish(grace_s)
    assert bench.time.elapsed_s == took_s
    assert untimed(await bench.after(10)).count(PROPOSES) == proposals


REQUESTS = {
    "by hand": ({}, {"next_leader": 3}, Reason.MANUAL),
    "an unknown reason": ({}, {"reason": Reason.ENTRIES}, Reason.MANUAL),
    "its age": ({}, {"reason": Reason.AGE}, Reason.AGE),
    "the age of nothing": ({"log_end_offset": 0}, {"reason": Reason.AGE}, None),
    "nothing by hand": ({"log_end_offset": 0}, {}, Reason.MANUAL),
    "draining": ({"drains": True}, {}, Reason.DRAIN),
    "draining in vain": ({"drains": True, "refusing": [2, 3]}, {}, ReplicaNotAvailable),
    "refused": ({"refusing": [3]}, {"next_leader": 3}, ReplicaNotAvailable),
    "slow": ({"commit_s": 9.5}, {}, RequestTimedOut),
    "not open": ({"topic_id": b""}, {}, NotLeaderOrFollower),
    "not sent": ({"error": NotSent("")}, {}, NotLeaderOrFollower),
    "no answer": ({"error": OutcomeUnknown("")}, {}, RequestTimedOut),
    "balancing": ({"is_automatic": True}, {"reason": Reason.REBALANCE, "next_leader": 2}, Reason.REBALANCE),
    "going home": ({"home": 2}, {"reason": Reason.REBALANCE, "next_leader": 2}, Reason.REBALANCE),
    "assigned anew": ({"home": 2}, {"reason": Reason.REBALANCE, "next_leader": 2, "assigned": [2]}, PolicyViolation),
    "assigned by hand": ({}, {"reason": Reason.REBALANCE, "next_leader": 2}, PolicyViolation),
    "a queue": ({"home": 2, "share_groups": 1}, {"reason": Reason.REBALANCE, "next_leader": 2}, PolicyViolation),
    "a queue that stays": ({"share_groups": 1}, {"reason": Reason.REBALANCE, "next_leader": 1}, Reason.REBALANCE),
    "out of reach": (
        {"home": 2, "unreachable": [2]},
        {"reason": Reason.REBALANCE, "next_leader": 2},
        ReplicaNotAvailable,
    ),
}


@pytest.mark.parametrize("case", REQUESTS)
async def test_a_requested_rollover_is_recorded_with_its_reason_or_says_why_not(bench, leader, case):
    state, request, outcome = REQUESTS[case]
    leader.add(**state)
    bench.image.topic("t").configs["cleanup.policy"] = "compact"
    bench.apply(MarkAutomatic(topic_id=T, is_automatic=state.get("is_automatic", False)))
    bench.apply(AssignPartition(topic_id=T, copies=1, assigned=[state.get("home", 1)]))
    bench.mark_draining(1, "true" if "drains" in state else None)
    bench.commit_s, leader.unreachable = state.get("commit_s", 0), state.get("unreachable", [])
    leader.refusals = (
        {1: state["error"]} if "error" in state else dict.fromkeys(state.get("refusing", ()), TransportError())
    )

    (error,) = await asyncio.gather(leader.requested.roll_over(T, 0, **request), return_exceptions=True)
    assert (type(error) if error else next((command.reason for command in bench.proposed), None)) == outcome


async def test_another_nodes_request_is_answered_once_the_others_know_the_rollover(bench, leader):
    leader.add(members=(1, 2))
    answer = leader.requested.peer_handlers()[RollOverRequest]
    await answer(RollOverRequest(topic_id=T, next_leader=ANY_NODE, assigned=[1, 3]), None)
    assert bench.diary()[1:] == ["1 MANUAL to None of [2, 3, 1] [1, 3]", "1 others have applied"]


@pytest.mark.parametrize(("is_fenced", "closed_s", "took_s"), [(True, 0.99, 1), (True, 99, 10), (False, 99, 0)])
async def test_an_unclean_election_is_allowed_only_while_its_request_lasts(bench, leader, is_fenced, closed_s, took_s):
    bench.create("t", 2, 1)
    if is_fenced:
        bench.kill(2)
    bench.at(closed_s, lambda: bench.roll("t", 1, reason=Reason.LEADER_LOST))

    (error,) = await asyncio.gather(leader.requested.elect_uncleanly(T, 0, 1), return_exceptions=True)
    assert (isinstance(error, RequestTimedOut), bench.diary(), leader.unclean) == (
        took_s == 10,
        ["0 failover of 1"],
        set(),
    )
    assert bench.time.elapsed_s == pytest.approx(took_s, abs=0.051 if took_s == 10 else 0.001)


@pytest.mark.parametrize(
    ("until_s", "is_aside", "warns"), [(1, False, True), (NEVER_S, False, False), (1, True, False)]
)
async def test_a_lease_that_times_out_is_logged_counted_and_ends_the_waits_every_five_heartbeats(
    bench, until_s, is_aside, warns
):
    class Lease:
        is_valid = property(lambda self: self.valid_until_s > 2)

    parts = bench.build().parts
    leases = Leases(
        parts.me, parts.image, Lease(), SimpleNamespace(count_leases=bench.noting("count")), parts.lifecycle
    )
    leases.on_lapsed, bench.lifecycle.is_aside = bench.noting("lapsed"), is_aside
    bench.image.subscribe(leases.follow)

    def beat(*untils_s):
        for each in untils_s:
            leases.lasts_until(each)
        return [line.split()[0] if line[0].isupper() else line for line in untimed(bench.diary())]

    bench.create("t", 1, partitions=3)
    bench.roll("t", 2)
    bench.create("u", 2)
    assert beat(3, 3) == ["count granted 3", "count revoked 1"]
    assert beat(*[until_s] * 4, 3) == ["count expired 2", *["WARNING"] * warns, "count granted 2", *["INFO"] * warns]
    assert "lapsed" not in beat(*[until_s] * 4)
    bench.create("v", 1)
    assert [beat(*[until_s] * count) for count in (1, 4, 1)] == [["lapsed"], [], ["lapsed"]]
    assert beat(3)[0] == "count granted 3"


async def test_moves_remember_what_was_handed_over_and_since_when_a_log_has_only_grown(bench):
    moves = Moves()
    bench.build().create("t", 1)

    def roll(leader, reason=Reason.ENTRIES):
        moves.rolled_over(T, 0, reason, bench.roll("t", leader, reason=reason))
        return intact()

    def intact():
        return [epoch for epoch in range(5) if moves.is_intact_since(T, 0, epoch)][:1]

    assert [intact(), roll(2), roll(3), roll(3, Reason.RECOVERY), roll(1)] == [[], [0], [0], [3], [3]]
    for forget, has_led in (
        (lambda: moves.image_replaced({T}), True),
        (lambda: moves.image_replaced(set()), False),
        (lambda: moves.forget(T), False),
    ):
        roll(1)
        moves.handed_over(T, 0)
        forget()
        assert (intact(), moves.has_led(T, 0), moves.has_led(T, 1)) == ([], has_led, False)

    assert not moves.may_strand_readers(LogConfig())
    moves.note_rack_reader()
    for seconds, may in ((RACK_READER_S - 1, True), (1, False)):
        await asyncio.sleep(seconds)
        assert (moves.may_strand_readers(LogConfig()), moves.may_strand_readers(LogConfig(is_reserved=True))) == (
            may,
            False,
        )
