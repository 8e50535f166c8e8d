"""When the leader of a replicated segment acknowledges records, and what it does when a member or its disk fails."""

import asyncio
from dataclasses import replace

import pytest
from support.segments.appends import offset, refusal, send
from support.segments.neighbours import Followers
from support.segments.segment_stores import NOW_MS, append, read_all, values
from support.waiting import until

from walrusmq.protocol.errors import KafkaStorageError, NotEnoughReplicasAfterAppend, NotLeaderOrFollower
from walrusmq.segments.leader.partition_lookups import offset_of_max_timestamp
from walrusmq.segments.leader.sealing import SegmentGone, outline, seal
from walrusmq.segments.log_config import Durability
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.segment import OpenSegment


async def synced(partition):
    await until(lambda: partition.log.synced_offset == partition.log.end_offset)


def kinds(answers):
    return [answer and type(answer) for answer in answers]


@pytest.mark.parametrize("durability", list(Durability))
async def test_records_are_acknowledged_and_visible_as_far_as_all_members_have_them(store, disk, durability):
    followers = Followers(store, durability)
    partition = followers.partition
    answers, wakes = [], []
    partition.watch(lambda _: wakes.append(partition.high_watermark))

    with disk.held("fdatasync"):
        for number in range(3):
            appended = append(partition, str(number), timestamps=[NOW_MS + number])
            assert not appended.acknowledged
            partition.when_acknowledged(appended.end_offset, answers.append)
        assert (answers, partition.high_watermark) == ([], 0)

        followers.acknowledge(2)
        assert len(answers) == partition.high_watermark == (0 if durability is Durability.BATCH else 2)

    await until(lambda: answers)
    followers.acknowledge(2)
    assert (answers, wakes) == ([None, None], [2])
    assert values(read_all(partition)) == [b"0", b"1"]
    assert await offset_of_max_timestamp(partition) == (NOW_MS + 1, 1)

    partition.when_acknowledged(2, answers.append)
    assert answers == [None] * 3


async def test_the_leader_of_a_lazy_segment_still_syncs_by_its_flush_settings(store):
    partition = Followers(store, Durability.NEVER, flush_messages=2).partition

    append(partition, "a", "b")

    await synced(partition)
    assert partition.high_watermark == 0


@pytest.mark.parametrize(
    ("wait", "durability", "waits_for_disk"),
    [
        ("when_durable", Durability.INTERVAL, False),
        ("when_durable", Durability.NEVER, False),
        ("when_abort_is_durable", Durability.INTERVAL, True),
        ("when_abort_is_durable", Durability.NEVER, False),
    ],
)
async def test_only_an_abort_waits_for_the_leaders_own_disk(virtual_time, store, wait, durability, waits_for_disk):
    followers = Followers(store, durability)
    partition = followers.partition
    answers = []

    getattr(partition, wait)(append(partition, "marker").end_offset, answers.append)
    assert answers == []

    followers.acknowledge(1)
    assert answers == ([] if waits_for_disk else [None])

    await asyncio.sleep(1)
    assert (answers, partition.log.synced_offset) == ([None], int(waits_for_disk))


@pytest.mark.parametrize("wait", ["when_acknowledged", "when_durable", "when_abort_is_durable"])
@pytest.mark.parametrize("event", ["lease", "step down"])
async def test_whoever_waits_for_followers_is_told_when_the_leader_gives_up(store, wait, event):
    followers = Followers(store, Durability.INTERVAL)
    partition = followers.partition
    answers = []
    getattr(partition, wait)(append(partition, "a").end_offset, answers.append)

    if event == "lease":
        store.appends.fail_on_lease_expiry(partition)
    else:
        store.step_down(partition)

    assert kinds(answers) == [NotEnoughReplicasAfterAppend]
    assert followers.is_closed == partition.is_gone == (event == "step down")


async def test_a_recorded_seal_acknowledges_what_a_failed_follower_has_held_back(store):
    followers = Followers(store, Durability.BATCH)
    partition = followers.partition
    answers = []
    partition.when_acknowledged(append(partition, "a", "b").end_offset, answers.append)
    partition.hold()
    partition.stop()

    early = await outline(partition)
    sealed = await seal(partition)
    assert early == replace(sealed, max_timestamp_offset=-1)
    assert await outline(partition) == sealed

    for other in replace(sealed, id=2), replace(sealed, end_offset=1):
        partition.was_sealed(other)
    assert answers == []

    partition.was_sealed(sealed)
    assert (answers, values(read_all(partition))) == ([None], [b"a", b"b"])

    partition.begin_move()
    partition.open_next(OpenSegment(2, 1, 0, 2, (1,)), sealed)
    assert followers.is_closed
    assert (partition.followers, partition.is_held, partition.may_have_moved) == (None, False, False)


async def test_a_failed_sync_hands_the_segment_to_the_followers_and_rewinds_nothing(store, disk):
    followers = Followers(store, Durability.BATCH)
    partition = followers.partition
    answers = []
    disk.fail("fdatasync", path=".log")

    partition.when_synced(append(partition, "a").end_offset, answers.append)
    await until(lambda: followers.failed_syncs)
    partition.when_synced(1, answers.append)

    assert kinds(answers) == [NotEnoughReplicasAfterAppend] * 2
    assert (partition.is_open, partition.log.end_offset, partition.high_watermark) == (False, 1, 0)
    with pytest.raises(SegmentGone, match="another member seals it"):
        await seal(partition)


async def test_a_failed_write_asks_for_a_segment_on_other_disks(store, disk):
    followers = Followers(store, Durability.BATCH)
    partition = followers.partition
    reasons = []
    partition.request_rollover = lambda _, reason: reasons.append(reason)
    disk.fail("pwrite", path=".log")

    with pytest.raises(KafkaStorageError):
        append(partition, "a")

    assert (reasons, followers.received) == ([RolloverReason.REPLICA_LOST], [])


async def test_batches_wait_while_a_follower_is_far_behind(virtual_time, store):
    partition = Followers(store, Durability.NEVER).partition
    for text in "ab":
        await offset(send(store, partition, text))

    partition.hold()
    held = send(store, partition, "c")
    await asyncio.sleep(60)
    assert not held.done()

    partition.release()
    store.appends.resume(partition)
    assert await offset(held) == 2


@pytest.mark.parametrize("obstacle", ["hold", "stop"])
async def test_an_expired_lease_sends_the_waiting_producers_to_another_node(virtual_time, store, obstacle):
    partition = Followers(store, Durability.NEVER).partition
    getattr(partition, obstacle)()
    waiting = send(store, partition, "a")
    await asyncio.sleep(1)
    assert not partition.may_be_deposed

    partition.lease.valid_until_s = 0
    store.appends.fail_on_lease_expiry(partition)

    assert partition.may_be_deposed
    assert type(await refusal(waiting)) is NotLeaderOrFollower
    assert partition.log_end_offset == 0


async def test_a_refusal_names_its_cause_only_while_no_other_node_can_lead(store):
    partition = Followers(store, Durability.NEVER).partition
    partition.stop()
    store.appends.refuse(partition, "no room")
    assert type(await refusal(send(store, partition, "a"))) is KafkaStorageError

    partition.lease.valid_until_s = 0
    store.appends.fail_on_lease_expiry(partition)

    error = await refusal(send(store, partition, "a"))
    assert (type(error), str(error)) == (NotLeaderOrFollower, "no room")


async def test_a_stop_appends_the_batches_that_were_held(store):
    partition = Followers(store, Durability.NEVER).partition
    partition.hold()
    held = send(store, partition, "a")

    await store.appends.stop()

    assert await offset(held) == 0
