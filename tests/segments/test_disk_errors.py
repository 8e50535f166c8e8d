"""Full and failing disks. Only stored data is acknowledged, reads keep working, and writes resume."""

import asyncio
import errno
import logging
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

from walrusmq.protocol.errors import KafkaStorageError, NotEnoughReplicasAfterAppend
from walrusmq.protocol.records.batch import Producer
from walrusmq.segments.leader.chain_changes import move_log_start
from walrusmq.segments.leader.partition import Partition, SegmentStopped
from walrusmq.segments.leader.partition_lookups import offset_of_max_timestamp
from walrusmq.segments.leader.partition_reads import read_records
from walrusmq.segments.leader.sealing import seal
from walrusmq.segments.log import index_files
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.sync.sync_rounds import LogSync

NEVER = LogConfig(durability=Durability.NEVER)


@pytest.mark.parametrize("room", [0, 1, 60, 61, 70])
async def test_a_full_disk_refuses_appends_and_resumes_by_itself(tmp_path: Path, room: int) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    await append_durably(partition, "a", producer=Producer(7, 0, 0))
    disk.room = room
    for _ in range(3):
        with pytest.raises(KafkaStorageError, match=r"t-0 couldn't be written.*No space left"):
            append(partition, "b" * 100, producer=Producer(7, 0, 1))
    assert store.write_failures() == ["t-0 can't be written: [Errno 28] No space left on device"]
    assert store.counters.failed_writes == 3
    assert partition.log_end_offset == 1
    assert values(read_all(partition)) == [b"a"]
    disk.room = None
    with pytest.raises(KafkaStorageError, match="an earlier batch was refused"):
        append(partition, "d", producer=Producer(7, 0, 2))
    assert (await append_durably(partition, "c", producer=Producer(7, 0, 1))).base_offset == 1
    assert store.write_failures() == []
    assert values(read_all(partition)) == [b"a", b"c"]
    size = partition.log.position
    assert disk.size_of(partition.log.file.path) == size, "nothing is left of what didn't fit"
    await store.stop()


async def test_a_disk_counts_as_writable_as_soon_as_it_has_space_again(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    disk.room = 0
    with pytest.raises(KafkaStorageError):
        append(partition, "a")
    assert len(store.write_failures()) == 1
    disk.room = 1 << 30
    assert store.write_failures() == []
    await store.stop()


@pytest.mark.parametrize("call", ["mkdir", "open", "pwrite"])
async def test_a_failed_first_append_can_be_retried(tmp_path: Path, call: str) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    for _ in range(3):
        disk.fail(call, errno.EIO)
        with pytest.raises(KafkaStorageError):
            append(partition, "a")
    await append_durably(partition, "a")
    disk.power_off()
    await store.stop()
    disk.power_on()
    store = a_store(tmp_path, disk)
    assert values(read_all(a_partition(store))) == [b"a"]
    await store.stop()


async def test_a_refused_batch_does_not_reappear_after_a_kill(tmp_path: Path) -> None:
    """The write fails although all its bytes reached the file. The producer was told that nothing was written."""
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    await append_durably(partition, "a")
    disk.chance.randint = lambda least, most: most  # type: ignore[method-assign]
    disk.fail("pwrite", errno.EIO)
    with pytest.raises(KafkaStorageError):
        append(partition, "b")
    disk.power_off()
    await store.stop()
    disk.restart_process()
    store = a_store(tmp_path, disk)
    assert values(read_all(a_partition(store))) == [b"a"]
    await store.stop()


async def test_appends_are_refused_until_a_partial_write_can_be_truncated(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    for _ in range(2):  # after the first sync, the commit thread still writes the list of expected files
        await append_durably(partition, "a")
    disk.fail("pwrite", errno.EIO)
    disk.fail("ftruncate", errno.EIO, times=3)
    writes = disk.calls.count("pwrite")
    for _ in range(3):
        with pytest.raises(KafkaStorageError):
            append(partition, "b")
    assert disk.calls.count("pwrite") == writes + 1
    assert (await append_durably(partition, "b")).base_offset == 2
    await store.stop()


async def test_read_errors_are_reported_and_do_not_persist(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store, config=NEVER)
    append(partition, "a", "b")
    append(partition, "c")
    disk.fail("pread", errno.EIO)
    with pytest.raises(KafkaStorageError, match="can't be read at offset 2"):
        read_records(partition, 2, 1000, True)
    disk.fail("pread", errno.EIO)
    with pytest.raises(KafkaStorageError):
        await offset_of_max_timestamp(partition)
    assert values(read_all(partition)) == [b"a", b"b", b"c"]
    await store.stop()


async def break_a_sync(disk: CrashDisk, partition: Partition) -> list[tuple[Partition, str]]:
    """Two batches on disk, then two whose sync fails. Returns the partition's ``request_rollover`` calls."""
    told: list[tuple[Partition, str]] = []
    partition.request_rollover = lambda *said: told.append(said)
    await append_durably(partition, "a", timestamps=[5], producer=Producer(7, 0, 0))
    await append_durably(partition, "b", timestamps=[6], producer=Producer(7, 0, 1))
    disk.fail("fdatasync", errno.EIO)
    append(partition, "c", timestamps=[99], producer=Producer(7, 0, 2))
    appended = append(partition, "d", timestamps=[98], producer=Producer(8, 0, 0))
    assert isinstance(await acknowledged(partition, appended.end_offset), NotEnoughReplicasAfterAppend)
    return told


async def test_a_failed_sync_ends_the_segment_where_the_last_one_succeeded(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    image = Image()
    partition = a_partition(store, image)
    told = await break_a_sync(disk, partition)
    assert told == [(partition, RolloverReason.RECOVERY)]
    assert not partition.is_open
    assert (partition.log_end_offset, partition.high_watermark) == (2, 2)
    with pytest.raises(SegmentStopped):
        append(partition, "e")
    syncs = disk.calls.count("fdatasync")
    sealed = await roll(partition, image, leader_epoch=1)
    assert (sealed.end_offset, sealed.max_timestamp, sealed.max_timestamp_offset) == (2, 6, 1)
    assert disk.calls.count("fdatasync") == syncs + 1, "the producers' file; the log is never synced again"
    assert values(read_all(partition)) == [b"a", b"b"]
    repeat = append(partition, "b", producer=Producer(7, 0, 1))
    assert repeat.base_offset == 1
    for behind in (Producer(7, 0, 3), Producer(8, 0, 1)):
        with pytest.raises(NotEnoughReplicasAfterAppend):
            append(partition, "sent behind what was lost", producer=behind)
    for producer in (Producer(7, 0, 2), Producer(8, 0, 0)):
        assert append(partition, "again", producer=producer).base_offset >= 2, "what was lost is no duplicate"
    await acknowledged(partition, 4)
    assert values(read_all(partition)) == [b"a", b"b", b"again", b"again"]
    await store.stop()


async def test_acknowledged_records_survive_a_failed_sync_and_a_crash(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    await break_a_sync(disk, a_partition(store))
    disk.power_off()
    await store.stop()
    disk.power_on()
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    assert values(read_all(partition))[:2] == [b"a", b"b"]
    await store.stop()


async def test_a_stop_after_a_failed_sync_does_not_count_as_clean(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    await break_a_sync(disk, a_partition(store))
    await store.stop()
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    assert partition.recovery is not None
    assert not partition.recovery.was_clean
    await store.stop()


async def test_with_fsync_interval_a_failed_sync_rolls_back_visible_records(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk, fsync_interval_ms=1)
    partition = a_partition(store, config=LogConfig(durability=Durability.INTERVAL))
    append(partition, "a")
    assert await acknowledged(partition, 1) is None
    disk.fail("fdatasync", errno.EIO)
    append(partition, "b")
    assert partition.high_watermark == 2
    assert isinstance(await acknowledged(partition, 2), NotEnoughReplicasAfterAppend)
    assert partition.high_watermark == partition.log_end_offset == 1
    assert values(read_all(partition)) == [b"a"]
    await store.stop()


@pytest.mark.parametrize("is_awaited", [False, True], ids=["nobody waits", "a checkpoint or a seal waits"])
async def test_a_producer_is_not_expected_to_resend_an_acknowledged_batch_that_a_failed_sync_lost(
    tmp_path: Path, is_awaited: bool
) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk, fsync_interval_ms=1)
    image = Image()
    partition = a_partition(store, image, config=LogConfig(durability=Durability.INTERVAL))
    disk.fail("fdatasync", errno.EIO)
    assert append(partition, "lost", producer=Producer(7, 0, 0)).acknowledged
    if is_awaited:
        partition.when_synced(1, lambda error: None)
    await until(lambda: not partition.is_open)
    await roll(partition, image, leader_epoch=1)
    assert append(partition, "next", producer=Producer(7, 0, 1)).base_offset == 0
    await store.stop()


async def test_a_sync_that_fails_during_a_seal_seals_the_last_synced_end(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    image = Image()
    partition = a_partition(store, image)
    await append_durably(partition, "a")
    disk.fail("fdatasync", errno.EIO)
    append(partition, "b")
    assert (await roll(partition, image)).end_offset == 1
    assert values(read_all(partition)) == [b"a"]
    await store.stop()


@pytest.mark.parametrize(
    ("call", "path"), [("pwrite", ".index"), ("pwrite", ".producers"), ("replace", ""), ("open", ".index")]
)
async def test_a_segment_is_sealed_even_if_its_auxiliary_files_cannot_be_written(
    tmp_path: Path, call: str, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(index_files, "SMALL_REST_BYTES", 0)
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    image = Image()
    partition = a_partition(store, image)
    await append_durably(partition, "a", producer=Producer(7, 0, 0))
    disk.fail(call, errno.ENOSPC, path=path)
    assert (await roll(partition, image)).end_offset == 1
    await append_durably(partition, "b", producer=Producer(7, 0, 1))
    assert [facts.id for facts in move_log_start(partition, 1)] == [1]
    image.move_log_start(1)
    disk.power_off()
    await store.stop()
    disk.restart_process()
    store = a_store(tmp_path, disk)
    partition = a_partition(store, image)
    assert append(partition, "b", producer=Producer(7, 0, 1)).base_offset == 1, "the producer is remembered"
    await store.stop()


async def test_repeated_write_failures_are_logged_once(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    disk.room = 0
    with caplog.at_level(logging.ERROR, logger="walrusmq.segments"):
        for _ in range(5):
            with pytest.raises(KafkaStorageError):
                append(partition, "a")
    assert len(caplog.messages) == 1
    disk.room = None
    await store.stop()


async def test_an_older_sync_never_moves_the_synced_end_back(tmp_path: Path) -> None:
    """The topic's `flush.messages` becomes 1 on a node with fsync=interval, while the disk is busy."""
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk, fsync_interval_ms=1)
    busy, partition = a_partition(store, index=1), a_partition(store, config=LogConfig(durability=Durability.INTERVAL))
    with disk.held("fdatasync"):
        append(busy, "x")
        await until(lambda: store.counters.sync_began_at)
        append(partition, "a")
        await until(lambda: store.resources.commit._queue.qsize() == 1)
        partition.config = LogConfig(flush_messages=1)
        append(partition, "b")
        await until(lambda: store.resources.commit._queue.qsize() == 2)
    assert await acknowledged(partition, 2) is None
    await until(lambda: not store.resources.handles.pinned)
    disk.fail("fdatasync")
    append(partition, "c")
    await until(lambda: partition.log.is_rewound)
    await roll(partition, Image())
    found = values(read_all(partition))
    await store.stop()
    assert found == [b"a", b"b"]


async def test_a_failed_sync_and_a_failed_open_do_not_duplicate_a_synced_batch(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    await append_durably(partition, "a", producer=Producer(7, 0, 0))
    disk.fail("fdatasync")
    append(partition, "lost")
    await until(lambda: partition.log.is_rewound)
    disk.fail("open", path=".log")
    await roll(partition, Image())
    await append_durably(partition, "a", producer=Producer(7, 0, 0))
    found = values(read_all(partition))
    await store.stop()
    assert found == [b"a"]


async def test_a_sync_that_fails_after_the_seal_does_not_move_the_sealed_end(tmp_path: Path) -> None:
    """With flush.ms, the seal doesn't wait for a sync that is under way."""
    disk = CrashDisk(tmp_path)
    store, image = a_store(tmp_path, disk), Image()
    partition = a_partition(store, image, LogConfig(durability=Durability.NEVER, flush_ms=0))
    log = partition.log
    with disk.held("fdatasync"):
        append(partition, "a")
        await until(lambda: store.counters.sync_began_at)
        partition.stop()
        sealing = asyncio.ensure_future(seal(partition))
        await asyncio.sleep(0)
        log.sync_error = OSError(errno.EIO, "Input/output error")
    sealed = await sealing
    await until(lambda: not store.resources.handles.pinned)
    image.roll(sealed)
    partition.open_next(image.open, sealed)
    assert append(partition, "b").base_offset == 1
    await store.stop()


async def test_with_fsync_interval_no_batch_overtakes_one_whose_producer_was_told_of_a_failed_sync(tmp_path) -> None:
    disk, image = CrashDisk(tmp_path), Image()
    store = a_store(tmp_path, disk)
    partition = a_partition(store, image, LogConfig(durability=Durability.INTERVAL))
    append(partition, "lost", producer=Producer(7, 0, 0))
    disk.fail("fdatasync")
    answers = []
    partition.when_durable(1, answers.append)
    await until(lambda: answers)
    assert isinstance(answers[0], NotEnoughReplicasAfterAppend)
    await roll(partition, image)
    with pytest.raises(NotEnoughReplicasAfterAppend, match="an earlier batch was refused"):
        append(partition, "next", producer=Producer(7, 0, 1))
    await store.stop()


async def test_a_late_sync_of_the_previous_segment_does_not_count_for_the_open_one(tmp_path: Path) -> None:
    store, image = a_store(tmp_path), Image()
    partition = a_partition(store, image)
    await append_durably(partition, "a")
    late = LogSync(partition.log, None, partition._synced, needs_file=False)
    await roll(partition, image)
    for late.error in None, OSError(errno.EIO, "the old log failed"):
        late.done(late)
        assert (partition.is_open, partition.log.synced_position) == (True, 0)
    await store.stop()
