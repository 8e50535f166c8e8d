"""A coordinator reads its latest snapshot and what follows, and gets the same state as from the whole log."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.waiting import until
from support.wire.group_members import commit, committed, loaded, make_coordinator
from support.wire.transactional_producer import TransactionalProducer

from walrusmq.broker.coordination import snapshots
from walrusmq.broker.coordination.snapshots import Snapshots
from walrusmq.broker.coordination.state_log import StateLog
from walrusmq.protocol.errors import NotCoordinator
from walrusmq.segments.rollover_reason import RolloverReason

ROUNDS = 150


@pytest.fixture(autouse=True)
def small_snapshots(monkeypatch):
    monkeypatch.setattr(snapshots, "MIN_REPLAY_BYTES", 1000)
    monkeypatch.setattr(snapshots, "PART_BYTES", 100)
    monkeypatch.setattr(snapshots, "FIRST_SEARCH_OFFSETS", 2)


@pytest.fixture
def offsets_read(monkeypatch):
    """The topic and offset of each batch that a coordinator has read."""
    seen, read = set(), StateLog.read

    async def counted(log, *given):
        async for batch in read(log, *given):
            seen.add((log.name, batch.header.base_offset))
            yield batch

    monkeypatch.setattr(StateLog, "read", counted)
    return seen


@asynccontextmanager
async def started(folder):
    given = {"offsets_topic_num_partitions": 1, "transaction_state_log_num_partitions": 1, "fsync": "never"}
    async with running_node(folder, **given) as node, await Wire.to(node) as wire:
        if "t" not in node.image.topics_by_name:
            await create_topic(wire, "t")
            await make_coordinator(wire)
        await loaded(node)
        await until(lambda: not node.services.transactions().is_loading)
        yield node, wire
        await written(node)


async def written(node):
    all_shards = node.coordinator.shards, node.services.transactions().shards
    await until(lambda: not any(it.is_writing_snapshot for each in all_shards for it in each._ownerships.values()))


async def commit_many(wire):
    assert await commit(wire, "old", 7) == 0
    for offset in range(ROUNDS):
        assert await commit(wire, "busy", offset) == 0


async def test_a_load_reads_little_of_a_long_history_of_offsets_and_transactions(tmp_path, offsets_read):
    async with started(tmp_path) as (_, wire):
        assert await commit(wire, "old", 7) == 0
        slow, busy = [await TransactionalProducer.started(wire, name) for name in ("slow", "busy")]
        assert await slow.commit_offset("pending", 9) == 0
        for offset in range(ROUNDS):
            assert await busy.commit_offset("busy", offset) == 0
            assert await (busy.abort() if offset % 2 else busy.commit()) == 0
    offsets_read.clear()
    async with started(tmp_path) as (_, wire):
        assert {name for name, _ in offsets_read} == {"__consumer_offsets", "__transaction_state"}
        assert min(offset for _, offset in offsets_read) > 2 * ROUNDS - 50
        found = [(await committed(wire, group))[0] for group in ("old", "busy", "pending")]
        assert found == [7, ROUNDS - 2, -1]
        slow.wire = busy.wire = wire
        assert [await slow.commit(), await busy.write("t", b"a")] == [0, 0]
        assert await committed(wire, "pending") == (9, "")


async def test_a_log_without_snapshots_gets_one_at_its_first_load(tmp_path, monkeypatch, offsets_read):
    with monkeypatch.context() as patch:
        patch.setattr(Snapshots, "is_due", False)
        async with started(tmp_path) as (_, wire):
            await commit_many(wire)
    for reads_all in (True, False):
        offsets_read.clear()
        async with started(tmp_path) as (_, wire):
            assert (("__consumer_offsets", 0) in offsets_read) == reads_all
            assert [await committed(wire, "old"), await committed(wire, "busy")] == [(7, ""), (ROUNDS - 1, "")]


async def test_an_unfinished_snapshot_is_ignored(tmp_path, monkeypatch):
    append = Snapshots._append

    async def only_the_first_part(self, number, value):
        if number:
            raise NotCoordinator("the node has died")
        await append(self, number, value)

    async with started(tmp_path) as (_, wire):
        await commit_many(wire)
        monkeypatch.setattr(Snapshots, "_append", only_the_first_part)
        for offset in range(30):
            assert await commit(wire, "old", offset) == 0
    async with started(tmp_path) as (_, wire):
        assert [await committed(wire, "old"), await committed(wire, "busy")] == [(29, ""), (ROUNDS - 1, "")]


async def test_a_snapshot_is_ignored_if_a_tombstone_may_be_missing_after_it(tmp_path, monkeypatch):
    async with started(tmp_path) as (node, wire):
        await commit_many(wire)
        await written(node)
        monkeypatch.setattr(Snapshots, "is_due", False)
        await node.coordinator.delete("old")
        assert await commit(wire, "busy", 1) == 0
    read = StateLog.read

    async def compacted(log, *given):
        async for batch in read(log, *given):
            if b"old" not in batch.records[0].key:
                yield batch

    monkeypatch.setattr(StateLog, "read", compacted)
    async with started(tmp_path) as (_, wire):
        assert [await committed(wire, "old"), await committed(wire, "busy")] == [(-1, ""), (1, "")]


async def test_a_sealed_log_gets_a_new_snapshot_but_an_idle_partition_stays_idle(tmp_path):
    async with started(tmp_path) as (node, wire):
        await commit_many(wire)
        await written(node)
        partition = node.coordinator.shards.log.get_led_partition(0)
        await node.coordinator.shards._ownerships[0].snapshots.write()
        assert await commit(wire, "busy", 1) == 0
        for grows in (True, False):
            end_offset = partition.log_end_offset
            await node.rollovers.begin(partition, RolloverReason.MANUAL)
            await until(lambda end_offset=end_offset: partition.log.segment.first_offset == end_offset)
            for _ in range(10):
                await asyncio.sleep(0)
            await written(node)
            assert (partition.log_end_offset > end_offset) == grows
