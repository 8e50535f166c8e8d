"""The next leaders and the urgency of rollovers, those on request, and the lease. The logs are played."""

import asyncio
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed

from walrusmq.broker.cluster.liveness import NEVER_S
from walrusmq.broker.metadata.commands import AssignPartition, MarkAutomatic
from walrusmq.broker.partitions import rollovers
from walrusmq.broker.partitions.leases import Leases
from walrusmq.broker.partitions.requested_rollovers import RequestedRollovers
from walrusmq.broker.partitions.rollovers import Rollovers
from walrusmq.consensus.transport.errors import NotSent, OutcomeUnknown, TransportError
from walrusmq.protocol.errors import (
    NotLeaderOrFollower,
    PolicyViolation,
    ReplicaNotAvailable,
    RequestTimedOut,
)
from walrusmq.protocol.messages.internal.offer_segment import OfferSegmentRequest
from walrusmq.runtime.timing import clocks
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

    async def _seal(self, led):
        assert not led.is_open
        self.bench.note(f"seal {led.topic}")
        await asyncio.sleep(1)
        if led.seal_error:
            raise led.seal_error
        return SealedSegment(1, 1, 0, 0, 10, 100, 5, 6, (1,))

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


@pytest.fixture
async def leader(bench, monkeypatch):
    leader = Leader(bench.build(), monkeypatch)
    yield leader
    await leader.rollovers.finish(0)


@pytest.mark.parametrize(
    ("reason", "requested", "facts", "refusing", "next_leader"),
    [
        (Reason.ENTRIES, None, {}, [], 2),
        (Reason.ENTRIES, None, {}, [2], 3),
        (Reason.ENTRIES, None, {}, [2, 3], 1),
        (Reason.ENTRIES, None, {"rotates_leader": False}, [], 1),
        (Reason.REPLICA_GAINED, None, {}, [], 1),
        (Reason.DRAIN, None, {"rotates_leader": False}, [], 2),
        (Reason.MANUAL, 3, {"may_have_moved": True}, [], 3),
        (Reason.RECOVERY, 3, {}, [], 1),
        (Reason.MANUAL, 3, {"is_rewound": True}, [], 1),
    ],
)
async def test_the_next_segment_of_a_single_replica_goes_to_the_first_node_that_takes_it(
    bench, leader, reason, requested, facts, refusing, next_leader
):
    errors = {2: TransportError("gone"), 3: NotLeaderOrFollower("full")}
    leader.refusals = {node_id: errors[node_id] for node_id in refusing}
    led = leader.add(**facts)
    assert leader.begin(led, reason, requested) is leader.begin(led, Reason.BYTES)

    await asyncio.sleep(5)

    recorded = Reason.RECOVERY if led.is_rewound else reason
    assert (bench.proposed[0].next_leader, bench.proposed[0].reason) == (next_leader, recorded)
    assert bench.parts.metrics.rollovers[recorded.label] == 1


@pytest.mark.traceback
async def test_an_unexpected_error_closes_the_partition_to_producers(bench, leader):
    leader.begin(leader.add(seal_error=ValueError("a bug")), Reason.ENTRIES)
    assert (await bench.after(5))[1:] == [
        *(
            "1 ERROR the rollover of t-0:1 failed, nothing can be appended",
            "1 refuse: the rollover of t-0 failed: a bug",
        ),
    ]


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
