"""Seals that meet a failing disk or a partition that goes away."""

import asyncio
from pathlib import Path

import pytest
from support.nodes.sealed_replicas import flip
from support.segments.segment_stores import Image, a_partition, a_store, acknowledged, append, append_durably, roll
from support.segments.transactional_log import abort, write
from support.waiting import until

from walrusmq.protocol.records.batch import Producer
from walrusmq.runtime.disk.whole_files import read_whole
from walrusmq.segments.leader.sealing import SegmentGone, finish, seal
from walrusmq.segments.log.producer_files import parse_producers
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.segment import OpenSegment

NEVER = LogConfig(durability=Durability.NEVER)


async def test_with_fsync_never_a_seal_waits_for_the_disk_only_if_a_producer_does(virtual_time, store, disk):
    for index, is_awaited in enumerate([False, True]):
        partition = a_partition(store, config=NEVER, index=index)
        answers = []
        append(partition, "a")
        if is_awaited:
            partition.when_acknowledged(1, answers.append)
        partition.stop()

        disk.fail("fdatasync", path=partition.log.file.path)
        sealed = await seal(partition)
        await asyncio.sleep(1)

        assert (sealed.end_offset, len(answers)) == ((0, 1) if is_awaited else (1, 0))
        assert store.counters.failed_syncs == index + 1


async def test_a_seal_ends_if_its_partition_goes_while_it_waits_for_the_disk(store, disk):
    partition = a_partition(store)
    with disk.held("fdatasync"):
        append(partition, "a")
        partition.stop()
        sealing = asyncio.create_task(seal(partition))
        await until(lambda: partition.acknowledgements)

        store.release(partition.topic_id, 0)

        with pytest.raises(SegmentGone):
            await sealing
    assert partition.sealed is None


async def test_a_damaged_log_is_sealed_at_its_end_and_marked(store):
    image = Image(open=OpenSegment(2, 1, 0, 10, (1,)))
    partition = a_partition(store, image)
    for timestamp in 5, 9:
        await append_durably(partition, "a", timestamps=[timestamp])
    log = partition.log
    flip(Path(log.file.path), log.position - 2)

    sealed = await roll(partition, image)

    assert (sealed.end_offset, sealed.max_timestamp, sealed.max_timestamp_offset, log.is_corrupt) == (12, 9, 10, True)


@pytest.mark.parametrize("is_readable", [True, False])
async def test_after_a_failed_sync_the_lost_batches_leave_the_file_the_indexes_and_the_producers(
    store, disk, is_readable
):
    image = Image()
    partition = a_partition(store, image)
    await append_durably(partition, "x" * 10_000, producer=Producer(7, 0, 0))
    log = partition.log
    disk.fail("fdatasync", path=".log")
    assert await acknowledged(partition, append(partition, "lost", producer=Producer(7, 0, 1)).end_offset)

    if not is_readable:
        disk.fail("pread", path=".log")
    sealed = await roll(partition, image)

    assert disk.size_of(log.file.path) == sealed.size_bytes
    assert log.indexes.offsets.lookup(1) == (0, 0)
    assert not log.is_corrupt
    for sequence in 0, 1:
        assert append(partition, "again", producer=Producer(7, 0, sequence)).base_offset == sequence
    assert partition.log_end_offset == 2


async def test_a_log_that_cannot_be_loaded_still_hands_its_producers_to_the_next_segment(tmp_path, disk, caplog):
    store = a_store(tmp_path, disk)
    append(a_partition(store), "a", producer=Producer(7, 0, 0))
    await store.stop()

    store, image = a_store(tmp_path, disk), Image()
    partition = a_partition(store, image)
    disk.fail("open", path="1.log")
    await roll(partition, image)
    repeated = append(partition, "a", producer=Producer(7, 0, 0))
    await store.stop()

    assert repeated.base_offset == 0
    assert "sealed without its indexes" in caplog.text


async def test_a_large_log_gets_its_indexes_aborts_and_sums(store):
    image = Image()
    partition = a_partition(store, image)
    for _ in range(300):
        write(partition, 1, bytes(1000))
    abort(partition, 1)

    await roll(partition, image)

    suffixes = {name.partition(".")[2] for name in store.files.listdir(partition.log.folder.path) if "1." in name}
    assert suffixes == {"log", "index", "times", "aborts", "sums"}


@pytest.mark.parametrize("failing_call", [None, "sync_folder"])
async def test_a_log_without_a_partition_is_finished_with_the_next_segments_producers(
    store, disk, caplog, failing_call
):
    partition = a_partition(store)
    await append_durably(partition, "a", "b", producer=Producer(7, 0, 0))
    producers = partition.producers.snapshot(store.resources.clock.now_ms())
    if failing_call:
        disk.fail(failing_call)

    sealed = finish(disk, partition.log, None, producers)

    assert (sealed.end_offset, "couldn't be written" in caplog.text) == (2, bool(failing_call))
    if not failing_call:
        assert parse_producers(read_whole(disk, partition.log.folder.file(2, "producers")), 2) == producers


async def test_a_sealed_log_no_longer_depends_on_the_journal(store):
    partition, other = (a_partition(store, index=index) for index in range(2))
    journal, log = store.resources.commit.journal, partition.log
    append(other, "shares the sync")
    await append_durably(partition, "a")
    assert journal.has(log)

    await roll(partition, Image())

    assert not journal.has(log)
