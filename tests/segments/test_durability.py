"""When an append counts as durable, in each fsync mode."""

import asyncio
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.segments.segment_stores import (
    Image,
    a_partition,
    a_store,
    acknowledged,
    append,
    append_durably,
    read_all,
    roll,
    values,
)
from support.waiting import until

from walrusmq.segments.leader.partition_reads import read_records
from walrusmq.segments.leader.sealing import seal
from walrusmq.segments.log_config import Durability, LogConfig

INTERVAL = LogConfig(durability=Durability.INTERVAL)
NEVER = LogConfig(durability=Durability.NEVER)


async def a_few_iterations() -> None:
    """Give the loop and the threads time to run."""
    for _ in range(20):
        await asyncio.sleep(0.001)


async def test_nothing_is_acknowledged_or_visible_while_a_sync_is_blocked(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    answers: list[object] = []
    woken: list[int] = []
    partition.watch(lambda _: woken.append(partition.high_watermark))
    with disk.held("fdatasync"):
        for _ in range(3):
            appended = append(partition, "a", "b")
            assert not appended.acknowledged
            partition.when_acknowledged(appended.end_offset, answers.append)
            await a_few_iterations()
        assert answers == []
        assert woken == []
        assert partition.high_watermark == 0
        assert read_records(partition, 0, 1000, True) is None
    assert await acknowledged(partition, 6) is None
    assert answers == [None, None, None]
    assert partition.high_watermark == woken[-1] == 6
    await store.stop()


async def test_names_of_new_files_are_synced_before_the_first_acknowledgement(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    answers: list[object] = []
    with disk.held("sync_folder"):
        partition.when_acknowledged(append(partition, "a").end_offset, answers.append)
        await a_few_iterations()
        assert answers == []
    assert await acknowledged(partition, 1) is None
    first = disk.calls.count("sync_folder")
    await append_durably(partition, "b")
    assert disk.calls.count("sync_folder") == first, "only once"
    await store.stop()


async def test_one_sync_covers_all_pending_appends(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    await append_durably(partition, "first")
    before = store.counters.syncs
    order: list[int] = []
    for number in range(100):
        end_offset = append(partition, "x").end_offset
        partition.when_acknowledged(end_offset, lambda error, number=number: order.append(number))  # type: ignore[misc]
    await acknowledged(partition, partition.log_end_offset)
    assert order == list(range(100)), "in the order of the appends"
    assert store.counters.syncs == before + 1
    await store.stop()


async def test_an_append_during_a_sync_waits_for_the_next(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    marks: list[int] = []
    partition.watch(lambda _: marks.append(partition.high_watermark))
    with disk.held("fdatasync"):
        append(partition, "a")
        await until(lambda: disk.held_calls)
        append(partition, "b")
        syncs = store.counters.syncs
    await acknowledged(partition, 1)
    await acknowledged(partition, 2)
    assert store.counters.syncs == syncs + 2
    assert marks == [1, 2]
    await store.stop()


async def test_without_a_sync_per_batch_appends_are_acknowledged_and_visible_at_once(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    disk.calls.clear()
    for index, config in enumerate([INTERVAL, NEVER]):
        partition = a_partition(store, config=config, index=index)
        assert append(partition, "a").acknowledged
        assert partition.high_watermark == 1
        assert values(read_all(partition)) == [b"a"]
    assert "fdatasync" not in disk.calls
    await store.stop()


async def test_fsync_interval_syncs_files_periodically(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk, fsync_interval_ms=5)
    partitions = [a_partition(store, config=INTERVAL, index=index) for index in range(5)]
    for _ in range(2):
        for partition in partitions:
            append(partition, "a")
        for partition in partitions:
            assert await acknowledged(partition, partition.log_end_offset) is None
    assert 5 <= store.counters.syncs <= 10
    await store.stop()


async def test_with_fsync_never_only_a_stop_syncs(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk, fsync_interval_ms=1)
    partition = a_partition(store, config=NEVER)
    append(partition, "a")
    await a_few_iterations()
    assert store.counters.syncs == 0
    await store.stop()
    assert store.counters.syncs == 1


async def test_flush_messages_of_one_means_a_sync_per_batch(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=LogConfig(durability=Durability.NEVER, flush_messages=1))
    assert not append(partition, "a").acknowledged
    assert partition.high_watermark == 0
    assert await acknowledged(partition, 1) is None
    assert partition.high_watermark == 1
    await store.stop()


async def test_flush_messages_syncs_with_the_append_that_reaches_it(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=LogConfig(durability=Durability.NEVER, flush_messages=3))
    assert [append(partition, "x").acknowledged for _ in range(7)] == [True, True, False, True, True, False, True]
    assert partition.high_watermark == 7
    assert await acknowledged(partition, 6) is None
    assert store.counters.syncs == 1, "one sync for both"
    assert append(partition, *"xyz").acknowledged is False
    await store.stop()


async def test_flush_ms_triggers_a_sync_after_its_delay(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=LogConfig(durability=Durability.NEVER, flush_ms=5))
    for _ in range(2):
        assert append(partition, "x").acknowledged
        assert await acknowledged(partition, partition.log_end_offset) is None
    assert store.counters.syncs == 2
    await store.stop()


async def test_a_segment_is_sealed_only_when_it_is_synced(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store, config=INTERVAL)
    append(partition, "a")
    partition.stop()
    with disk.held("fdatasync"):
        sealing = asyncio.ensure_future(seal(partition))
        await a_few_iterations()
        assert not sealing.done()
    assert (await sealing).end_offset == 1
    await store.stop()


async def test_the_fsync_mode_can_be_changed_while_the_partition_is_in_use(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=NEVER)
    append(partition, "a")
    partition.config = LogConfig()
    assert partition.high_watermark == 1, "it never goes back"
    assert not append(partition, "b").acknowledged
    assert partition.high_watermark == 1
    assert await acknowledged(partition, 2) is None
    append(partition, "c")
    partition.config = NEVER
    assert append(partition, "d").acknowledged
    assert partition.high_watermark == 4
    await store.stop()


async def test_other_partitions_are_read_while_one_is_stuck_in_a_sync(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    image = Image()
    stuck, other = a_partition(store), a_partition(store, image, NEVER, index=1)
    append(other, "a")
    append(stuck, "b")
    with disk.held("fdatasync"):
        await a_few_iterations()
        assert values(read_all(other)) == [b"a"]
        append(other, "c")
        assert values(read_all(other)) == [b"a", b"c"]
    await store.stop()


@pytest.mark.parametrize("seed", range(4))
async def test_a_stop_syncs_sealed_segments_even_with_fsync_never(tmp_path: Path, seed: int) -> None:
    disk = CrashDisk(tmp_path, seed)
    store = a_store(tmp_path, disk)
    image = Image()
    partition = a_partition(store, image, NEVER)
    append(partition, "a")
    await roll(partition, image)
    append(partition, "b")
    await store.stop()
    disk.power_off()
    disk.power_on()
    store = a_store(tmp_path, disk)
    assert values(read_all(a_partition(store, image, NEVER))) == [b"a", b"b"]
    await store.stop()


async def test_after_a_failed_sync_late_waiters_are_answered_at_once(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    await append_durably(partition, "synced")
    disk.fail("fdatasync")
    assert await acknowledged(partition, append(partition, "lost").end_offset) is not None
    answers: list[object] = []
    for end_offset in 1, 2:
        partition.when_synced(end_offset, answers.append)
    assert [each is None for each in answers] == [True, False]
    await store.stop()


async def test_nothing_counts_as_durable_in_a_partition_that_is_gone(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=NEVER)
    append(partition, "a")
    store.remove(partition.topic_id, partition.index)
    answers: list[object] = []
    partition.when_durable(1, answers.append)
    assert [each is None for each in answers] == [False]
    await store.stop()
