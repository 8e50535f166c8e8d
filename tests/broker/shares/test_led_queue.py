"""A queue on a real partition, in virtual time. The test plays the group's coordinator and the dead-letter topic."""

import asyncio
import logging

import pytest
from support.nodes.bench import untimed
from support.segments.segment_stores import a_partition, a_store, append

from walrusmq.broker.groups.share.share_state import NO_OFFSET, ShareState, pack_runs
from walrusmq.broker.lifecycle import Phase
from walrusmq.broker.metadata.commands import NamedValue, ResourceType, SetConfigs
from walrusmq.broker.shares.group_rules import GroupRules
from walrusmq.broker.shares.led_queue import LedQueue, QueueParts
from walrusmq.broker.shares.outcomes import Outcomes
from walrusmq.broker.shares.reading import FetchLimits, Reader
from walrusmq.broker.shares.share_partition import Counts, Rules, State, Verdict
from walrusmq.protocol.errors import (
    FencedLeaderEpoch,
    FencedStateEpoch,
    GroupIdNotFound,
    InvalidRecordState,
    KafkaError,
    NotCoordinator,
    NotLeaderOrFollower,
    UnknownTopicOrPartition,
)
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.segments.log_config import Durability, LogConfig

STATE_EPOCH = 7
MOVING = NotCoordinator("moving")


class Leader:
    """Its partition has four batches of one record. A claim or a write of the state takes one second."""

    def __init__(self, bench):
        self.bench = bench.build(group_share_min_record_lock_duration_ms=1000)
        self.store = a_store(bench.folder)
        self.partition = a_partition(self.store, config=LogConfig(durability=Durability.NEVER))
        for value in "0123":
            append(self.partition, value)

        self.claim_errors, self.write_errors, self.letter_errors = [], [], []
        self.write_s = 1
        self.parts = QueueParts(
            node=bench.parts,
            store=self,
            rules=GroupRules(bench.parts.image, bench.parts.settings, bench.parts.clock),
            reader=Reader(),
            dead_letters=DeadLetterTopic(self),
            counts=Counts(),
            outcomes=Outcomes(),
            tasks=Tasks(logging.getLogger("walrusmq.shares")),
            lines=LogBudget(1000),
            on_closed=lambda queue: bench.note(f"closed with {type(queue.error).__name__}"),
        )

    def configure(self, **configs):
        values = [NamedValue(name=name.replace("_", "."), value=str(value)) for name, value in configs.items()]
        self.bench.apply(SetConfigs(resource_type=ResourceType.GROUP, name="g", configs=values))

    def open(self, start_offset=0, runs=()):
        """Member ``a`` begins to use the queue."""
        self.stored = ShareState(STATE_EPOCH, start_offset=start_offset, packed_runs=pack_runs(runs))
        self.queue = LedQueue("g", self.partition, self.parts)
        self.queue.join("a")
        return self.queue

    async def loaded(self, start_offset=0, runs=()):
        await self.open(start_offset, runs).settled.wait()
        self.bench.diary()
        return self.queue

    async def claim(self, key, leader_epoch):
        assert (key, leader_epoch) == (("g", self.partition.topic_id, 0), self.partition.leader_epoch)
        self.bench.note("claim")
        await asyncio.sleep(1)
        if self.claim_errors:
            raise self.claim_errors.pop(0)
        return self.stored

    def write(self, key, state_epoch, start_offset, runs, done):
        assert (key, state_epoch) == (self.queue.key, STATE_EPOCH)
        self.bench.note(" ".join([f"store {start_offset}", *("{}-{}:{}x{}".format(*run) for run in runs)]))
        self.bench.at(self.write_s, done, self.write_errors.pop(0) if self.write_errors else None)

    def take(self, member_id, count=10):
        delivery = self.queue.deliver(FetchLimits(member_id, count, 1 << 20, is_strict=True, minimum_one=True))
        if delivery is None:
            return []
        delivery.records.handle.unpin()
        return delivery.acquired

    def acknowledge(self, offset, verdict=Verdict.ACCEPT, count=1):
        def done(error):
            self.bench.note(f"confirm {offset}" if error is None else f"refuse {offset} with {type(error).__name__}")

        self.queue.acknowledge("a", [(offset, offset + count, verdict)], done)

    def wait(self, member_id):
        self.queue.wait(Fetch(self, member_id))

    async def after(self, seconds):
        """The diary, in which the warnings don't name the queue."""
        return [line.replace(f"share group 'g' on {self.partition} ", "") for line in await self.bench.after(seconds)]


class Fetch:
    """It waits for one record."""

    def __init__(self, leader, member_id):
        self._leader = leader
        self._member_id = member_id

    def acquire_from(self, queue):
        try:
            outcome = self._leader.take(self._member_id, 1)
        except KafkaError as error:
            outcome = type(error).__name__

        if outcome:
            self._leader.bench.note(f"{self._member_id} gets {outcome}")
            del queue.waiters[self]
        return bool(outcome)


class DeadLetterTopic:
    """A write takes one second, and has room for one letter."""

    def __init__(self, leader):
        self._leader = leader

    def topic_for(self, source, rules):
        return rules.dead_letter_topic

    async def write(self, group_id, source, dead, rules, errors):
        assert (group_id, source, rules.dead_letter_topic) == ("g", self._leader.partition, "dlq.t")
        self._leader.bench.note(f"letter {dead[0][0]} of {len(dead)}")
        await asyncio.sleep(1)
        if self._leader.letter_errors and (error := self._leader.letter_errors.pop(0)):
            raise error
        return [dead[0][0]]


@pytest.fixture
async def leader(bench):
    leader = Leader(bench)
    yield leader

    if hasattr(leader, "queue"):
        leader.queue.close(NotLeaderOrFollower("the test is over"))
    await leader.parts.tasks.end()
    assert leader.partition.share_groups == 0
    await leader.store.stop()


async def test_a_queue_serves_its_waiting_fetches_in_order_once_it_is_loaded(leader):
    queue = leader.open(1, [(1, 1, State.AVAILABLE, 2), (2, 2, State.DONE, 0)])
    for member_id in "abc":
        leader.wait(member_id)
    assert (leader.take("a"), queue.expire_now(None), queue.settled.is_set()) == ([], 0, False)
    with pytest.raises(InvalidRecordState):
        leader.acknowledge(0)

    assert await leader.after(2) == ["0 claim", "1 a gets [(1, 1, 3)]", "1 b gets [(3, 3, 1)]"]

    append(leader.partition, "4")
    assert await leader.after(2) == ["0 c gets [(4, 4, 1)]"]

    append(leader.partition, "5")
    leader.wait("d")
    assert await leader.after(2) == ["0 d gets [(5, 5, 1)]"]


async def test_a_new_group_gets_nothing_until_its_start_at_the_first_fetch_is_stored(leader):
    leader.configure(share_auto_offset_reset="latest")
    leader.write_errors = [MOVING]
    leader.open(NO_OFFSET)
    leader.wait("a")
    append(leader.partition, "4")

    assert await leader.after(10) == [
        "0 claim",
        "1 store 4",
        "2 WARNING can't be loaded, retrying: moving",
        "2.05 claim",
        "3.05 store 4",
        "4.05 a gets [(4, 4, 1)]",
    ]


@pytest.mark.parametrize(
    ("error", "closed_with"),
    [
        (GroupIdNotFound, KafkaError),
        (FencedLeaderEpoch, NotLeaderOrFollower),
        (FencedStateEpoch, NotLeaderOrFollower),
    ],
)
async def test_a_claim_that_is_refused_for_good_closes_the_queue_and_ends_the_fetches(leader, error, closed_with):
    leader.claim_errors = [error("refused")]
    queue = leader.open()
    leader.wait("a")
    leader.wait("b")

    name = closed_with.__name__
    assert await leader.after(10) == ["0 claim", f"1 closed with {name}", f"1 a gets {name}", f"1 b gets {name}"]
    assert queue.settled.is_set()
    with pytest.raises(closed_with, match=r"^refused$"):
        leader.acknowledge(0)


async def test_a_queue_that_everyone_has_left_during_its_load_closes_at_once(leader):
    leader.open().leave("a")
    assert await leader.after(10) == ["0 claim", "1 closed with NotLeaderOrFollower"]


async def test_acknowledgements_share_writes_and_each_waits_for_the_one_that_has_it(leader):
    await leader.loaded()
    leader.take("a")

    leader.acknowledge(3, Verdict.RENEW)
    leader.acknowledge(0)
    asyncio.get_running_loop().call_soon(leader.acknowledge, 1)
    leader.bench.at(0.25, leader.acknowledge, 3, Verdict.RENEW)
    leader.bench.at(0.5, leader.acknowledge, 2, Verdict.RELEASE)

    assert await leader.after(5) == [
        "0 confirm 3",
        "0 store 2",
        "1 confirm 0",
        "1 confirm 1",
        "1 confirm 3",
        "1 store 2 2-2:0x1",
        "2 confirm 2",
    ]


async def test_a_queue_closes_only_after_its_last_members_records_are_released_and_stored(leader):
    queue = await leader.loaded()
    leader.take("a")
    queue.join("b")
    assert await leader.after(2) == ["0 store 0"]

    leader.wait("b")
    await leader.after(1)
    queue.leave("a")
    assert sorted(await leader.after(2)) == ["0 b gets [(0, 0, 2)]", "0 store 0 0-0:0x1 1-3:0x1"]

    leader.configure(share_delivery_count_limit=2, errors_deadletterqueue_topic_name="")
    queue.leave("b")
    assert await leader.after(2) == [
        "0 WARNING gives up 1 of the records at offsets 0 to 0 after 2 deliveries, and skips them",
        "0 store 1 1-3:0x1",
        "1 closed with NotLeaderOrFollower",
    ]


@pytest.mark.parametrize("why", ["shutting down", "killed", "closed"])
async def test_a_member_that_is_not_to_blame_for_leaving_uses_up_no_delivery(leader, why):
    queue = await leader.loaded()
    leader.take("a")
    leader.bench.lifecycle.phase = Phase.SHUTTING_DOWN if why == "shutting down" else Phase.RUNNING
    leader.bench.lifecycle.is_killed = why == "killed"
    if why == "closed":
        queue.close(NotLeaderOrFollower("moved"))
        leader.bench.diary()

    queue.leave("a")
    assert await leader.after(5) == []


async def test_each_lock_runs_out_at_its_own_time_under_the_rules_of_that_moment(leader):
    queue = await leader.loaded()
    leader.write_s = 0
    leader.take("a", 2)
    leader.configure(share_record_lock_duration_ms=20_000)
    leader.bench.at(1, leader.take, "a", 1)
    leader.bench.at(2, leader.take, "a", 1)
    assert await leader.after(25) == ["21 store 0 2-2:0x1", "22 store 0 2-3:0x1"]

    leader.configure(share_record_lock_duration_ms=1000)
    leader.acknowledge(0, Verdict.RENEW)
    assert await leader.after(2) == ["0 confirm 0", "1 store 0 0-0:0x1 2-3:0x1"]
    assert await leader.after(10) == ["3 store 0 0-3:0x1"]

    leader.take("a")
    leader.configure(share_delivery_count_limit=2, errors_deadletterqueue_topic_name="")
    assert queue.expire_now(1) == 1
    assert await leader.after(0.5) == [
        "0 WARNING gives up 1 of the records at offsets 1 to 1 after 2 deliveries, and skips them",
        "0 store 0 0-0:0x1 1-1:2x0 2-3:0x1",
    ]

    leader.configure(errors_deadletterqueue_topic_name="dlq.t")
    lines = await leader.after(1)
    assert (
        lines[0]
        == "0.5 WARNING gives up 3 of the records at offsets 0 to 3 after 2 deliveries, and moves them to dlq.t"
    )


async def test_a_closed_queue_stores_what_was_acknowledged_but_no_later_expiry(leader):
    queue = await leader.loaded()
    leader.take("a")
    leader.acknowledge(0)
    leader.bench.at(0.5, leader.acknowledge, 1)
    leader.bench.at(0.75, leader.partition.leave)

    assert await leader.after(60) == [
        "0 store 1",
        "0.75 closed with UnknownTopicOrPartition",
        "1 confirm 0",
        "1 store 2",
        "2 confirm 1",
    ]

    queue.close(NotLeaderOrFollower("again"))
    with pytest.raises(UnknownTopicOrPartition):
        leader.take("a")


@pytest.mark.parametrize("doubt", ["move", "lease"])
async def test_a_leader_in_doubt_neither_delivers_nor_takes_acknowledgements(leader, doubt):
    await leader.loaded()
    leader.take("a", 1)
    if doubt == "move":
        leader.partition.stop()
        leader.partition.begin_move()
    else:
        leader.partition.resources.lease.valid_until_s = 0

    for request in (lambda: leader.take("a"), lambda: leader.acknowledge(0)):
        with pytest.raises(NotLeaderOrFollower, match="another node may lead"):
            request()


@pytest.mark.parametrize(
    ("start_offset", "lines"), [(4, []), (5, ["WARNING was at offset 5, and goes back", "store 4"])]
)
async def test_a_state_beyond_the_end_of_the_log_goes_back_to_it(leader, start_offset, lines):
    leader.open(start_offset)
    assert [line.removesuffix(" to the log's end, 4") for line in untimed(await leader.after(5))] == ["claim", *lines]

    append(leader.partition, "4")
    assert leader.take("a") == [(4, 4, 1)]


async def test_while_writes_fail_nothing_is_delivered_and_acknowledgements_wait_ten_seconds(leader):
    await leader.loaded()
    leader.take("a", 3)
    leader.write_s, leader.write_errors = 0, [MOVING] * 12

    leader.acknowledge(0)
    leader.bench.at(1, leader.wait, "b")
    leader.bench.at(10, leader.acknowledge, 1)
    leader.bench.at(14, leader.acknowledge, 2)

    lines = await leader.after(20)
    warning = "WARNING can't store its state, and delivers nothing until it can: moving"
    assert untimed(lines).count(warning) == leader.parts.counts.failures == 12
    assert [line for line in lines if warning not in line] == [
        *(f"{at_s} store 1" for at_s in (0, 0.05, 0.15, 0.35, 0.75, 1.55, 3.15, 5.15, 7.15, 9.15)),
        "11.15 store 2",
        "11.15 refuse 0 with RequestTimedOut",
        "11.15 refuse 1 with RequestTimedOut",
        "13.15 store 2",
        "15.15 store 3",
        "15.15 confirm 2",
        "15.15 b gets [(3, 3, 1)]",
    ]


@pytest.mark.parametrize(
    ("why", "at_s", "error"),
    [
        ("fenced", 1, "NotLeaderOrFollower"),
        ("shutting down", 1, "RequestTimedOut"),
        ("stopped", 1.025, "RequestTimedOut"),
        ("left", 13.15, "RequestTimedOut"),
        ("closed", 13.15, "RequestTimedOut"),
    ],
)
async def test_a_write_is_given_up_when_it_is_fenced_or_nobody_needs_the_queue(leader, why, at_s, error):
    queue = await leader.loaded()
    leader.take("a", 2)
    leader.write_errors = [FencedStateEpoch("reset") if why == "fenced" else MOVING] * 100

    leader.acknowledge(0)
    await asyncio.sleep(0.5)
    leader.acknowledge(1)
    match why:
        case "shutting down":
            leader.bench.lifecycle.phase = Phase.SHUTTING_DOWN
        case "stopped":
            await asyncio.sleep(0.525)
            await leader.parts.tasks.end()
        case "left":
            queue.leave("a")
        case "closed":
            queue.close(NotLeaderOrFollower("moved"))

    assert (await leader.after(60))[-2:] == [f"{at_s} refuse {offset} with {error}" for offset in (0, 1)]
    assert type(queue.error) is NotLeaderOrFollower


async def test_a_later_rejection_gets_its_letter_although_its_member_has_left(leader):
    leader.configure(errors_deadletterqueue_topic_name="dlq.t")
    queue = await leader.loaded(0, [(0, 0, State.EXHAUSTED, 1)])
    assert await leader.after(5) == ["0 letter 0 of 1", "1 store 1"]

    leader.take("a", 1)
    leader.acknowledge(1, Verdict.REJECT)
    queue.leave("a")
    assert untimed(await leader.after(5))[2:] == ["letter 1 of 1", "store 2", "closed with NotLeaderOrFollower"]


@pytest.mark.parametrize("why", ["fenced", "moving", "failure"])
async def test_a_queue_without_members_or_without_its_state_leaves_its_letters_to_the_next(leader, why):
    leader.configure(errors_deadletterqueue_topic_name="dlq.t")
    queue = await leader.loaded()
    leader.take("a", 1)
    leader.write_errors = [FencedStateEpoch("reset")] * (why == "fenced")
    leader.letter_errors = [MOVING]

    leader.acknowledge(0, Verdict.REJECT)
    if why == "moving":
        leader.partition.stop()
        leader.partition.begin_move()
    if why != "fenced":
        queue.leave("a")

    lines = untimed(await leader.after(60))
    assert (lines.count("letter 0 of 1"), leader.parts.counts.failures) == (why == "failure", why != "fenced")
    assert "closed with NotLeaderOrFollower" in lines


async def test_the_rules_follow_each_groups_own_configs(leader):
    rules = leader.parts.rules
    usual = Rules(lock_ms=30_000, delivery_limit=5, window=2000, is_committed_only=True)
    usual = usual._replace(copies_dead_records=True, has_default_topic=True)
    assert rules.of("g") == usual

    leader.configure(
        share_record_lock_duration_ms=20_000,
        share_delivery_count_limit=3,
        share_partition_max_record_locks=100,
        share_renew_acknowledge_enable="false",
        share_isolation_level="read_uncommitted",
        errors_deadletterqueue_topic_name="dlq.t",
        errors_deadletterqueue_copy_record_enable="true",
    )
    assert (rules.of("other"), rules.of("g")) == (usual, Rules(20_000, 3, 100, False, False, "dlq.t", True))
    assert rules.of("g") is rules.of("g")


@pytest.mark.parametrize(("duration", "offset"), [("PT1S", 9), ("P100000D", 0)])
async def test_a_duration_without_records_begins_at_the_end_and_one_before_1970_at_the_start(leader, duration, offset):
    leader.configure(share_auto_offset_reset=f"by_duration:{duration}")
    assert await leader.parts.rules.first_offset("g", leader.partition, latest=9) == offset
