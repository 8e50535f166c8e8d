"""A time that lies ahead holds up no seal, upload, retention or report. The simulator has whole clusters with it."""

import os
import time
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from support.external.buckets import MemoryBucket
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import roll
from support.nodes.restores import next_snapshot
from support.nodes.sealed_replicas import sealed
from support.nodes.tiered import in_memory
from support.waiting import until
from support.wire.producing import put_batch

from walrusmq.broker.object_store import snapshots
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.runtime.timing.clocks import SystemClock

DAY_MS = 86_400_000
YEAR_MS = 365 * DAY_MS


class WrongClock(SystemClock):
    off_ms = 0

    def now_ms(self):
        return super().now_ms() + self.off_ms


@pytest.fixture
def clock():
    return WrongClock()


@asynccontextmanager
async def node_with_topic(folder, clock, configs, **given):
    async with running_node(folder, clock=clock, **{"monitor_check_ms": 20, **given}) as node:
        async with await Wire.to(node) as wire:
            await create_topic(wire, "t", message_timestamp_after_max_ms=str(2 * YEAR_MS), **configs)
        yield node


async def put_dated(node, ahead_ms=0):
    batch = encode_batch([Record(0, node.clock.now_ms() + ahead_ms, b"key", b"value")])
    async with await Wire.to(node) as wire:
        await put_batch(wire, batch)


async def start_after_retention(node):
    await node.partitions.retention.apply()
    return node.image.topics_by_name["t"].partitions[0].log_start_offset


def move_files(node, by_ms):
    for path in Path(node.store.folder).glob("topics/*-0/*.log"):
        os.utime(path, (time.time() + by_ms / 1000,) * 2)


async def test_a_segment_that_began_in_the_future_is_sealed_by_age(tmp_path, clock):
    async with node_with_topic(tmp_path, clock, {"segment_ms": "1000"}) as node:
        clock.off_ms = YEAR_MS
        await put_dated(node)
        clock.off_ms = 0
        await until(lambda: sealed(node))


async def test_a_record_from_the_future_expires_by_the_time_when_it_was_written(tmp_path, clock):
    async with node_with_topic(tmp_path, clock, {"retention_ms": str(DAY_MS)}) as node:
        await put_dated(node, YEAR_MS)
        await roll([node], "t", node.node_id)
        assert await start_after_retention(node) == 0
        clock.off_ms = 2 * DAY_MS
        assert await start_after_retention(node) == 1


async def test_a_clock_that_is_behind_deletes_nothing_and_is_reported(tmp_path, clock, caplog):
    async with node_with_topic(tmp_path, clock, {"retention_ms": str(DAY_MS)}) as node:
        await put_dated(node)
        await roll([node], "t", node.node_id)
        clock.off_ms = -YEAR_MS
        assert [await start_after_retention(node) for _ in range(2)] == [0, 0]
        assert "Correct the clock" in "".join(node.services.diagnostics.problems())
        assert caplog.text.count("t-0: retention is held up") == 1
        clock.off_ms = 0
        assert await start_after_retention(node) == 0
        assert node.services.diagnostics.problems() == []


async def test_a_file_from_the_future_expires_with_the_next_record(tmp_path, clock):
    async with node_with_topic(tmp_path, clock, {"retention_ms": str(DAY_MS)}) as node:
        await put_dated(node, YEAR_MS)
        await roll([node], "t", node.node_id)
        move_files(node, YEAR_MS)
        await put_dated(node)
        assert await start_after_retention(node) == 0
        clock.off_ms = 2 * DAY_MS
        assert await start_after_retention(node) >= 1


@pytest.mark.parametrize(
    "lag",
    [{"min_compaction_lag_ms": str(DAY_MS)}, {"max_compaction_lag_ms": str(DAY_MS), "min_cleanable_dirty_ratio": "1"}],
)
async def test_a_record_from_the_future_holds_up_no_compaction(tmp_path, clock, lag):
    async with node_with_topic(
        tmp_path, clock, {"cleanup_policy": "compact", **lag}, log_cleaner_backoff_ms=20
    ) as node:
        for _ in range(2):
            await put_dated(node, YEAR_MS)
        await roll([node], "t", node.node_id)
        clock.off_ms = 2 * DAY_MS
        await until(lambda: sealed(node)[0].generation)


async def test_local_retention_drops_a_record_from_the_future(tmp_path, clock):
    async with node_with_topic(tmp_path, clock, {"local_retention_ms": "1"}, **in_memory(MemoryBucket())) as node:
        await put_dated(node, YEAR_MS)
        await until(lambda: sealed(node) and not sealed(node)[0].holders)


async def test_a_snapshot_from_the_future_hides_no_late_ones(tmp_path, clock, monkeypatch):
    monkeypatch.setattr(snapshots, "MIN_LATE_MS", 0)
    bucket = MemoryBucket()
    async with node_with_topic(tmp_path, clock, {}, **in_memory(bucket, remote_snapshot_interval_ms=100)) as node:
        clock.off_ms = YEAR_MS
        await next_snapshot(node)
        bucket.is_full, clock.off_ms = True, 0
        await until(lambda: node.object_store.snapshots.is_late)
        bucket.is_full = False
        await until(lambda: not node.object_store.snapshots.is_late)
