"""When a leader acknowledges a replicated segment's batches. The test answers for the followers, nodes 2 and 3."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.disks.crash_disk import CrashDisk
from support.segments.segment_stores import Image, a_partition, a_store, append
from support.waiting import until

from walrusmq.broker.replication.stream import Follower, ReplicatedSegment
from walrusmq.protocol.errors import NotEnoughReplicasAfterAppend
from walrusmq.segments.leader.sealing import seal
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.segment import OpenSegment


class Leader:
    def __init__(self, folder):
        self.disk = CrashDisk(folder)
        self.store = a_store(folder, self.disk)
        self.answers = []

    def open(self, *, first_offset=0, is_synced=False):
        image = Image(open=OpenSegment(1, 1, 0, first_offset, (1, 2, 3), is_synced=is_synced))
        partition = self.partition = a_partition(self.store, image, LogConfig(durability=Durability.NEVER))
        stream = SimpleNamespace(send_soon=lambda: None, on_failed_sync=lambda: None)
        self.followers = partition.followers = ReplicatedSegment(stream, partition, [Follower(2), Follower(3)])
        return partition

    def append(self):
        """Returns what a follower acknowledges once it has the batch."""
        appended, log = append(self.partition, "value"), self.partition.log
        assert not appended.acknowledged
        self.partition.when_acknowledged(log.end_offset, self.answers.append)
        return log.end_offset, log.position, log.indexes.max_timestamp


@pytest.fixture
async def leader(tmp_path):
    made = Leader(tmp_path)
    yield made
    await made.store.stop()


async def test_a_batch_counts_once_the_slowest_follower_has_it(leader):
    partition = leader.open(first_offset=1000)
    first, second = leader.append(), leader.append()
    for node_id, end, count in (2, second, 0), (2, first, 0), (3, first, 1), (3, second, 2):
        leader.followers.record_ack(node_id, end)
        assert (partition.high_watermark, leader.answers) == (1000 + count, [None] * count)
    partition.when_acknowledged(1002, leader.answers.append)
    assert leader.answers == [None] * 3


async def test_a_lost_follower_holds_batches_back_until_their_own_segment_is_sealed(leader):
    partition, end = leader.open(), leader.append()
    leader.followers.lose(3)
    for node_id in 2, 3:
        leader.followers.record_ack(node_id, end)
    partition.stop()
    sealed = await seal(partition)
    partition.was_sealed(replace(sealed, id=2))
    assert (partition.high_watermark, leader.answers) == (0, [])
    partition.was_sealed(sealed)
    assert (partition.high_watermark, leader.answers) == (1, [None])


async def test_a_segment_that_opened_as_synced_waits_for_the_leaders_sync_whatever_fsync_says(leader):
    partition = leader.open(is_synced=True)
    end = leader.append()
    for node_id in 2, 3:
        leader.followers.record_ack(node_id, end)
    assert (partition.high_watermark, leader.answers) == (0, [])
    await until(lambda: leader.answers == [None])


async def test_after_a_failed_sync_the_leader_confirms_nothing_more(leader):
    partition = leader.open(is_synced=True)
    leader.disk.fail("fdatasync")
    end = leader.append()
    await until(lambda: not partition.is_open)
    for node_id in 2, 3:
        leader.followers.record_ack(node_id, end)
    partition.when_synced(1, leader.answers.append)
    assert (partition.high_watermark, list(map(type, leader.answers))) == (0, [NotEnoughReplicasAfterAppend])


async def test_only_a_replicated_partition_may_be_deposed_and_only_without_a_lease(leader):
    replicated, alone = leader.open(), a_partition(leader.store, index=1)
    assert (replicated.may_be_deposed, alone.may_be_deposed) == (False, False)
    leader.store.resources.lease.valid_until_s = 0
    assert (replicated.may_be_deposed, alone.may_be_deposed) == (True, False)


async def test_a_wait_for_the_leaders_own_sync_ends_with_that_sync_and_needs_no_follower(leader):
    partition, synced = leader.open(is_synced=True), []
    leader.append()
    partition.when_synced(1, synced.append)
    assert not synced
    await until(lambda: synced)
    assert (synced, leader.answers) == ([None], [])
