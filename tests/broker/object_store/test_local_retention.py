"""Which stored segments local retention takes off the nodes, and who keeps a replica all the same."""

import errno
from dataclasses import replace

import pytest
from support.disks.crash_disk import CrashDisk
from support.external.buckets import MemoryBucket
from support.nodes.embedded import running_node
from support.nodes.sealed_replicas import create, holders, sealed, write_segment
from support.nodes.tiered import configure, in_memory, stored
from support.segments.segment_stores import Image, a_partition, a_store, append, roll
from support.waiting import until

from walrusmq.broker.repair.segment_names import SegmentName, find_sealed
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.leader.chain_changes import switch_holders
from walrusmq.segments.log.partition_folder import PRODUCERS
from walrusmq.segments.log_config import Compaction, Durability, LogConfig

STORED = LogConfig(durability=Durability.NEVER, is_stored=True)


@pytest.fixture
async def retention(tmp_path):
    async with running_node(tmp_path / "node", **in_memory(MemoryBucket())) as node:
        yield node.object_store._retention


@pytest.fixture
async def partition(tmp_path):
    """Five segments of one size, with these timestamps. All but the last are stored."""
    store, image = a_store(tmp_path), Image()
    made = a_partition(store, image, STORED)
    for timestamp in (0, -1, 99, 100, 0):
        append(made, "value", timestamps=[timestamp])
        await roll(made, image)
    for segment in image.sealed[:-1]:
        switch_holders(made, replace(segment, stored_key="key"))
    yield made
    await store.stop()


async def test_a_stored_segment_is_due_by_its_age_or_once_the_later_ones_fill_the_limit(retention, partition):
    def due(**limits):
        partition.config = replace(STORED, **limits)
        return [(each.id, is_certain) for each, is_certain in run_to_end(retention._candidates(partition, 100))]

    size = partition.chain.sealed[0].size_bytes
    assert due(local_retention_bytes=3 * size) == [(1, True), (2, True)]
    assert due(local_retention_bytes=3 * size + 1) == [(1, True)]
    assert due(local_retention_bytes=0) == [(1, True), (2, True), (3, True), (4, True)]
    assert due(local_retention_ms=0) == [(1, True), (2, False), (3, True)]
    assert due() == []


async def test_a_compacted_segment_stays_on_its_leader_and_on_the_others_until_the_leader_has_it(retention, partition):
    def staying(*holders):
        return retention._staying(partition, replace(partition.chain.sealed[0], holders=holders))

    assert staying(1, 2) == (1, 2)
    partition.config = replace(STORED, local_retention_bytes=0)
    assert staying(1, 2) == ()
    partition.config = replace(partition.config, compaction=Compaction())
    assert (staying(2, 1), staying(2, 3)) == ((1,), (2, 3))


@pytest.fixture
def disk(tmp_path):
    return CrashDisk(tmp_path)


@pytest.fixture
async def node(tmp_path, disk, monkeypatch):
    """A node with one stored segment that is past local retention. Only the test asks to drop its replica."""
    async with running_node(tmp_path, files=disk, **in_memory(MemoryBucket())) as node:
        monkeypatch.setattr(node.object_store._retention._drops, "add", lambda due: None)
        await create([node])
        await write_segment([node])
        await stored([node])
        await configure(node, local_retention_bytes="0")
        await until(lambda: node.led.get("t", 0).config.has_local_retention)
        yield node


def name_of(node, segment_id=1):
    return SegmentName(node.image.topics_by_name["t"].id, 0, segment_id)


async def test_a_queued_drop_is_skipped_if_its_segment_is_gone_or_has_another_object(node):
    drop, key = node.object_store._retention._drop, sealed(node)[0].stored_key
    await drop((name_of(node, 99), key))
    await drop((name_of(node), f"{key}-earlier"))
    assert holders(node) == [{1}]
    await drop((name_of(node), key))
    assert holders(node) == [set()]


async def test_a_replica_stays_while_it_is_needed_to_rebuild_the_producer_state(node, disk):
    drop, due = node.object_store._retention._drop, (name_of(node), sealed(node)[0].stored_key)
    node.led.get("t", 0).log.unwritten_producers = []
    disk.fail("open", errno.ENOSPC, path=PRODUCERS, times=1000)
    await drop(due)
    assert holders(node) == [{1}]
    disk.heal()
    await drop(due)
    assert holders(node) == [set()]


async def test_a_file_is_the_last_replica_only_if_its_stored_segment_has_no_holder_and_no_intact_object(node):
    current, missing = find_sealed(node.image, name_of(node)), f"{sealed(node)[0].stored_key}-missing"

    async def is_last(**changes):
        changed = replace(current, segment=replace(current.segment, **changes))
        return await node.partitions.repair().inventory._needs.is_last_replica(changed)

    assert not await is_last(holders=())
    assert not await is_last(holders=(), stored_key="")
    assert not await is_last(stored_key=missing)
    assert await is_last(holders=(), stored_key=missing)
