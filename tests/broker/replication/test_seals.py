"""Whom a seal asks, and what it records, when nodes refuse, lag, drain or stop. The test plays the other nodes."""

import asyncio
from dataclasses import replace
from random import Random
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.metadata.commands import DERIVED_EPOCH, AssignPartition, DeleteTopic, MarkLeaving
from walrusmq.broker.metadata.members import confirmations
from walrusmq.broker.placement.members import Change
from walrusmq.broker.replication import seals
from walrusmq.broker.replication.rejoins import Rejoins
from walrusmq.broker.replication.seals import Seal, Seals
from walrusmq.protocol.errors import ErrorCode, KafkaError, NotEnoughReplicas
from walrusmq.protocol.messages.internal.close_segments import Answer, Step
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.segment import NO_TIMESTAMP, Abort, SealedSegment

SEALED = SealedSegment(1, 1, 0, 0, 100, 1000, max_timestamp=5, max_timestamp_offset=7, holders=(1,))
FAILOVER = RolloverReason.LEADER_LOST


class Sealer:
    """Node 1 seals the first segment of ``t``."""

    def __init__(self, bench, *assigned, name="t"):
        self.bench = bench
        self.name = name
        self.topic = bench.create(name, *assigned)
        self.wont_hold, self.wont_follow, self.wont_lead, self.unsynced = set(), set(), set(), set()
        self.asked = []
        self.meanwhile = lambda: None
        self.may_strand_readers = False
        self.rejoins = Rejoins(lambda: 10)
        moves = SimpleNamespace(may_strand_readers=lambda _: self.may_strand_readers)
        self.seals = Seals(bench.parts, self, self.rejoins, moves)

    async def ask(self, node_id, question):
        is_offer = question.step is Step.OFFER
        assert (question.topic_id, question.partition, question.segment_id) == (self.topic.id, 0, 1)
        assert (question.size_bytes, question.next_first_offset) == (self.seal.sealed.size_bytes, 150)
        assert question.producers == (b"producers" if is_offer else b"")

        self.asked.append((question.step, node_id))
        self.bench.note(f"{question.step.name} {node_id}")
        await asyncio.sleep(1)
        self.meanwhile()
        if node_id in (self.wont_follow if is_offer else self.wont_hold):
            return Answer(error_code=ErrorCode.KAFKA_STORAGE_ERROR, error_message=None if is_offer else "it is full")
        return Answer(may_lead=node_id not in self.wont_lead, is_synced=node_id not in self.unsynced)

    def prepare(self, reason=RolloverReason.ENTRIES, **facts):
        usual = {
            "config": LogConfig(),
            "sealed": SEALED,
            "change": Change(reason),
            "confirmed": confirmations(self.bench.image),
            "members": self.bench.image.current_members(self.bench.partition(self.name)),
            "leaders": (),
        }
        same = {"index": 0, "next_first_offset": 150, "producers": b"producers", "still_open": ()}
        self.seal = Seal(topic_id=self.topic.id, **same, **usual | facts)
        return self

    async def record(self):
        """The holders, and the next members."""
        await self.seals.record(self.seal)
        self.command = self.bench.proposed[-1]
        return self.command.members, self.command.next_members

    def back_off(self, *node_ids):
        for node_id in node_ids:
            self.rejoins.record_failure(node_id, self.bench.parts.clock.monotonic())

    @property
    def backing_off(self):
        return self.rejoins.backing_off(self.bench.parts.clock.monotonic())


@pytest.mark.parametrize(
    ("backing_off", "has_copy", "asked"), [((), (), [4, 5]), ((4,), (4,), [5, 6]), ((), (6,), [6, 4])]
)
async def test_other_nodes_copy_the_segment_one_by_one_until_enough_have_it(bench, backing_off, has_copy, asked):
    sealer = Sealer(bench.build(6), 1, 2, 3).prepare(sealed=replace(SEALED, holders=(1, *has_copy)))
    sealer.wont_hold = {2, 3, asked[0]}
    sealer.back_off(*backing_off)

    holders, _ = await sealer.record()
    assert [node_id for step, node_id in sealer.asked if step is Step.HOLD] == [2, 3, *asked]
    assert holders == [1, asked[1]]


@pytest.mark.parametrize(
    ("trouble", "message"),
    [
        ("dead", "too few nodes are live: 1, and min.insync.replicas is 2"),
        ("wont_hold", "1 of 2 nodes have its last segment; node 2: it is full; node 3: it is full"),
        ("wont_follow", "fewer than 2 nodes can take its next segment; node 2: it refuses; node 3: it refuses"),
    ],
)
async def test_a_seal_without_enough_nodes_says_why(bench, trouble, message):
    sealer = Sealer(bench.build(), 1, 2, 3)
    setattr(sealer, trouble, {2, 3})
    for node_id in getattr(sealer, "dead", ()):
        bench.kill(node_id)

    with pytest.raises(NotEnoughReplicas) as raised:
        await sealer.prepare().record()
    assert (str(raised.value), bench.proposed) == (message, [])


@pytest.mark.parametrize(
    ("facts", "leaders", "next_leader"),
    [
        ({}, [2, 3], 2),
        ({"wont_lead": {2}}, [2, 3], 3),
        ({"wont_follow": {2}}, [2, 3], 3),
        ({"draining": {2}}, [2, 3], 3),
        ({"dead": {2}}, [2, 3], 3),
        ({"wont_lead": {2, 3}}, [2, 3], 1),
        ({"failed": {2}}, [2, 3], 2),
        ({"failed": {4}}, [4, 3], 3),
        ({"failed": {4}}, [4], 4),
    ],
)
async def test_the_first_candidate_that_is_able_and_willing_leads(bench, facts, leaders, next_leader):
    sealer = Sealer(bench.build(4), 1, 2, 3)
    vars(sealer).update(facts)
    sealer.back_off(*facts.get("failed", ()))
    for node_id in facts.get("draining", ()):
        bench.mark_draining(node_id)
    for node_id in facts.get("dead", ()):
        bench.kill(node_id)

    _, members = await sealer.prepare(leaders=leaders).record()
    assert members[0] == next_leader


async def test_a_node_that_wont_lead_is_named_once_and_avoided(bench):
    bench.build()
    first, second = Sealer(bench, 1, 2, 3), Sealer(bench, 1, 2, 3, name="u")
    second.back_off(2)
    for sealer, lines in ((first, 1), (second, 0)):
        sealer.wont_lead = {2, 3}
        diary = await bench.during(sealer.prepare(leaders=[2]).record())
        assert diary.count("1 INFO node 2 won't lead a next segment: it is draining, stopping or nearly full") == lines
        assert sealer.backing_off == {2}


async def test_in_a_failover_this_node_is_asked_too_and_somebody_must_lead(bench):
    sealer = Sealer(bench.build(4), 4, 1, 2)
    bench.kill(4)
    sealer.wont_lead = {1, 2, 3}
    assert await sealer.prepare(FAILOVER, leaders=[2, 1], relies_on=[1, 2]).record() == ([1, 2], [2, 1, 3])
    assert sorted(sealer.asked) == [(Step.HOLD, 1), (Step.HOLD, 2), (Step.OFFER, 1), (Step.OFFER, 2), (Step.OFFER, 3)]
    assert sealer.command.leader == 4


@pytest.mark.parametrize("event", ["nothing", "restart", "another seal", "deletion"])
async def test_a_refusal_counts_against_a_node_only_while_it_matters(bench, event):
    sealer = Sealer(bench.build(), 1, 2, 3).prepare()
    sealer.wont_hold = {3}
    events = {
        "nothing": lambda: None,
        "restart": lambda: bench.register(3),
        "another seal": lambda: bench.roll("t"),
        "deletion": lambda: bench.apply(DeleteTopic(topic_id=topic_id(1))),
    }
    bench.at(0.5, events[event])
    await asyncio.gather(sealer.record(), return_exceptions=True)
    assert sealer.backing_off == ({3} if event == "nothing" else set())


@pytest.mark.parametrize(
    ("assigned", "leaders", "durability", "unsynced", "is_synced"),
    [
        ((1, 2), [], Durability.BATCH, {2}, True),
        ((1, 2), [], Durability.NEVER, set(), False),
        ((1, 2), [2], Durability.BATCH, {2}, False),
        ((1, 2), [2], Durability.NEVER, {1}, True),
        ((1,), [], Durability.BATCH, set(), False),
    ],
)
async def test_the_next_leader_decides_whether_a_replicated_segment_is_synced(
    bench, assigned, leaders, durability, unsynced, is_synced
):
    sealer = Sealer(bench.build(), *assigned).prepare(leaders=leaders, config=LogConfig(durability=durability))
    sealer.unsynced = unsynced
    await sealer.record()
    assert sealer.command.next_is_synced == is_synced


@pytest.mark.parametrize(
    ("may_strand_readers", "wont_follow", "leaders", "epoch"),
    [
        (True, {3}, [], 1),
        (False, {3}, [], DERIVED_EPOCH),
        (True, (), [], DERIVED_EPOCH),
        (True, {3}, [2], DERIVED_EPOCH),
    ],
)
async def test_the_epoch_rises_if_a_follower_with_readers_is_left_behind(
    bench, may_strand_readers, wont_follow, leaders, epoch
):
    sealer = Sealer(bench.build(), 1, 2, 3).prepare(leaders=leaders)
    sealer.may_strand_readers, sealer.wont_follow = may_strand_readers, wont_follow
    await sealer.record()
    assert sealer.command.next_leader_epoch == epoch


@pytest.mark.parametrize(("trouble", "members"), [("none", [1, 2, 4]), ("leader", [1, 2, 3]), ("cluster", [1, 2, 3])])
async def test_a_segment_that_is_about_to_lose_its_leader_keeps_even_stopping_members(bench, trouble, members):
    sealer = Sealer(bench.build(4), 1, 2, 3)
    bench.mark_stopping(3)
    bench.lifecycle.is_cluster_stopping = lambda: trouble == "cluster"
    if trouble == "leader":
        bench.mark_stopping(1)
    assert await sealer.prepare().record() == ([1, 2, 3], members)


@pytest.mark.parametrize(("backing_off", "members"), [([4], [1, 5]), ([4, 5], [1, 4])])
async def test_a_node_that_has_failed_lately_follows_only_if_it_is_needed(bench, backing_off, members):
    sealer = Sealer(bench.build(5), 1, 2, 3).prepare()
    sealer.wont_follow = {2, 3}
    sealer.back_off(*backing_off)
    assert await sealer.record() == ([1, 2, 3], members)


async def test_the_balancers_nodes_are_assigned_if_their_first_one_leads(bench):
    bench.build(5)
    for name, wont_lead, members, assigned in (("t", (), [4, 5, 1], [4, 5, 1]), ("u", {4}, [1, 2, 3], [])):
        sealer = Sealer(bench, 1, 2, 3, name=name)
        sealer.prepare(change=Change(RolloverReason.REBALANCE, 4, [4, 5]), leaders=[4])
        sealer.wont_lead = wont_lead
        assert (await sealer.record())[1] == members
        assert sealer.command.next_assigned == assigned


async def test_an_empty_segment_needs_no_holder_but_this_node(bench):
    sealer = Sealer(bench.build(), 1, 2, 3).prepare(sealed=replace(SEALED, size_bytes=0, end_offset=0))
    assert await sealer.record() == ([1], [1, 2, 3])
    assert sealer.asked == [(Step.OFFER, 2), (Step.OFFER, 3)]


async def test_a_discard_forgets_the_records_and_the_failures_of_the_attempt_before(bench):
    sealed = replace(SEALED, abort_count=1, crossing_aborts=(Abort(1, 2, 3),))
    seal = Sealer(bench.build(), 1, 2).prepare(sealed=sealed, failed={2: "a"}, refused={3: "b"}, accepted={1: 1}).seal
    discard = seal.discarding()
    assert discard.sealed == SealedSegment(1, 1, 0, 0, 100, 0, NO_TIMESTAMP, NO_TIMESTAMP, ())
    assert (discard.is_discard, discard.unable, discard.accepted) == (True, {}, {})


async def test_whatever_the_nodes_answer_a_seal_names_only_those_that_have_agreed(bench):
    chance = Random(1)
    bench.build(6)
    for number in range(60):
        assigned = [1, *chance.sample(range(2, 7), chance.randint(1, 3))]
        needed = chance.randint(1, len(assigned))
        sealer = Sealer(bench, *assigned, name=f"t{number}")
        sealer.wont_hold, sealer.wont_follow, sealer.wont_lead = (
            set(chance.sample(range(2, 7), chance.randint(0, 3))) for _ in range(3)
        )
        relies_on = [chance.randint(1, 6)]
        leaders = chance.sample(range(1, 7), 2)
        sealer.prepare(config=LogConfig(min_insync_replicas=needed), leaders=leaders, relies_on=relies_on)
        try:
            holders, members = await sealer.record()
        except KafkaError:
            assert 6 - len(sealer.wont_hold | sealer.wont_follow) < needed, "enough nodes were able"
            continue

        assert len(set(sealer.asked)) == len(sealer.asked), "a node is asked twice"
        assert set(holders) == {1} | {each for step, each in sealer.asked if step is Step.HOLD} - sealer.wont_hold
        assert set(members) <= {1} | {each for step, each in sealer.asked if step is Step.OFFER} - sealer.wont_follow
        assert len(holders) >= needed
        assert needed <= len(members) <= len(assigned)
        assert members[0] in {1, *leaders} - sealer.wont_lead
        assert {each.node_id for each in sealer.command.confirmed_by} == {*holders, *members, *relies_on}


@pytest.mark.parametrize(
    ("command", "is_unproven", "due"),
    [
        (MarkLeaving(node_id=1, is_leaving=True), False, Change(RolloverReason.LEAVING)),
        (MarkLeaving(node_id=2, is_leaving=True), False, None),
        (MarkLeaving(node_id=4, is_leaving=True), False, None),
        ("reassign", False, Change(RolloverReason.REASSIGNED, 4)),
        ("reassign", True, None),
    ],
)
async def test_only_a_change_that_needs_another_leader_is_a_due_move(bench, command, is_unproven, due):
    sealer = Sealer(bench.build(4), 1, 2)
    reassign = AssignPartition(topic_id=topic_id(1), partition=0, copies=2, assigned=[4, 1], is_reassignment=True)
    bench.apply(reassign if command == "reassign" else command)
    sealer.back_off(*[4] * is_unproven)
    assert sealer.seals.due_move(SimpleNamespace(topic_id=topic_id(1), index=0, config=LogConfig())) == due


async def test_a_leader_records_its_log_as_it_is_after_the_sync(bench, monkeypatch):
    monkeypatch.setattr(seals.sealing, "seal", bench.noting("sync", 2, replace(SEALED, max_timestamp=99)))
    sealer = Sealer(bench.build(), 1, 2).prepare()
    await sealer.seals.record(sealer.seal, "the partition")
    assert bench.diary()[-1] == "2 propose RolloverSegment"
    assert bench.partition("t").sealed[0].max_timestamp == 99
