"""When disk writes stall, they move to a thread. Appends stay atomic."""

import asyncio
import errno
import gc
import logging
import shutil
import weakref
from collections.abc import Callable
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.segments.appends import offset, refusal, send
from support.segments.followers import KEY, take
from support.segments.segment_stores import (
    NOW_MS,
    Image,
    a_partition,
    a_store,
    acknowledged,
    append,
    append_durably,
    batch,
    read_all,
    roll,
    values,
)
from support.waiting import until

from walrusmq.protocol.errors import (
    KafkaError,
    KafkaStorageError,
    NotEnoughReplicasAfterAppend,
    UnknownTopicOrPartition,
)
from walrusmq.protocol.records.batch import Producer, Record, encode_batch
from walrusmq.runtime.timing import clocks
from walrusmq.segments.counters import StoreCounters
from walrusmq.segments.leader import slow_writes
from walrusmq.segments.leader.partition import DIRECT, Partition
from walrusmq.segments.leader.slow_writes import MAX_INLINE_BYTES, RECOVERY_S, STALL_S, TRIAL_WRITES, SlowWrites
from walrusmq.segments.leader.validation import Appended
from walrusmq.segments.log_config import Durability, LogConfig, TimestampType
from walrusmq.segments.segment import OpenSegment


def be_slow(partition: Partition) -> None:
    for _ in range(slow_writes.TRIAL_WRITES):
        partition.resources.slow_writes.report_slow(partition, 1.0)


async def a_few_iterations() -> None:
    """Let the loop start its pending work."""
    for _ in range(5):
        await asyncio.sleep(0)


async def test_slow_writes_in_a_row_move_the_writes_of_all_partitions_to_the_thread(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    store = a_store(tmp_path)
    slow, other = a_partition(store), a_partition(store, index=1)
    assert await offset(send(store, other, "a")) == 0
    assert await offset(send(store, other, "b")) == 1
    assert other.intake is DIRECT
    with monkeypatch.context() as patched, caplog.at_level(logging.WARNING, logger="walrusmq.segments"):
        patched.setattr("walrusmq.segments.leader.partition.SLOW_WRITE_S", -1.0)
        for _ in range(slow_writes.TRIAL_WRITES + 1):
            append(slow, "a")
    assert other.intake is not DIRECT
    assert len(caplog.messages) == 1
    assert store.counters.slow_writes == slow_writes.TRIAL_WRITES + 1
    monkeypatch.setattr(slow_writes, "SLOW_WRITE_S", -1.0)
    assert await offset(send(store, other, "c")) == 2
    assert store.counters.slow_writes == slow_writes.TRIAL_WRITES + 2, "the thread counts too"
    monkeypatch.setattr(slow_writes, "RECOVERY_S", 0.0)
    await until(lambda: not store.appends._queues)
    assert send(store, other, "d").done(), "no write was slow for a while"
    await store.stop()


@pytest.mark.parametrize(
    ("seconds", "apart_s", "does_disk_block"),
    [(0.095, 0.1, False), (2.0, 60.0, False), (2.0, 0.0, False), (0.2, 5.0, True)],
    ids=["a CPU limit", "rare long pauses", "one pause in several writes", "a disk that stalls now and then"],
)
async def test_writes_stay_on_the_thread_only_if_the_disk_blocks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seconds: float, apart_s: float, does_disk_block: bool
) -> None:
    now_s = 0.0
    monkeypatch.setattr(clocks, "steady_s", lambda: now_s)
    store = a_store(tmp_path)
    partition = a_partition(store)

    for _ in range(10):
        now_s += apart_s
        store.slow_writes.report_slow(partition, seconds)
        for _ in range(slow_writes.TRIAL_WRITES):
            assert store.slow_writes.is_slow()
            await offset(send(store, partition, "a"))

    assert store.slow_writes.is_slow() == does_disk_block
    await store.stop()


async def test_a_stuck_write_neither_blocks_the_loop_nor_reorders_later_batches(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    await append_durably(partition, "first")
    be_slow(partition)
    with disk.held("pwrite"):
        sent = [send(store, partition, text, producer=Producer(7, 0, number)) for number, text in enumerate("abc")]
        sent.append(send(store, partition, "a", producer=Producer(7, 0, 0)))
        await a_few_iterations()
        assert not any(future.done() for future in sent)
        assert partition.log_end_offset == 1, "nothing counts as appended before it is written"
    assert [await offset(future) for future in sent] == [1, 2, 3, 1]
    assert await acknowledged(partition, 4) is None
    assert values(read_all(partition)) == [b"first", b"a", b"b", b"c"]
    await store.stop()


async def test_a_failed_write_is_refused_and_leaves_nothing_behind(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    await append_durably(partition, "a")
    be_slow(partition)
    disk.fail("pwrite", errno.EIO)
    lost, kept = send(store, partition, "lost"), send(store, partition, "kept")
    assert isinstance(await refusal(lost), KafkaStorageError)
    assert await offset(kept) == 1
    disk.room = 10
    assert isinstance(await refusal(send(store, partition, "x" * 100)), KafkaStorageError)
    assert disk.size_of(partition.log.file.path) == partition.log.position
    assert store.resources.refused_writes
    disk.heal()
    assert await offset(send(store, partition, "b")) == 2
    assert not store.resources.refused_writes
    assert await acknowledged(partition, 3) is None
    assert values(read_all(partition)) == [b"a", b"kept", b"b"]
    assert store.counters.failed_writes == 2
    await store.stop()


async def test_a_seal_waits_for_the_pending_write_and_the_rest_goes_to_the_next_segment(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    image = Image()
    partition = a_partition(store, image)
    await append_durably(partition, "a")
    be_slow(partition)
    with disk.held("pwrite"):
        under_way, behind = send(store, partition, "b"), send(store, partition, "c")
        await a_few_iterations()
        rolling = asyncio.ensure_future(roll(partition, image))
        await a_few_iterations()
        assert not partition.is_open
        assert not rolling.done()
    assert (await rolling).end_offset == 2
    assert await offset(under_way) == 1
    assert not behind.done()
    store.appends.resume(partition)
    assert await offset(behind) == 2
    assert await acknowledged(partition, 3) is None
    assert values(read_all(partition)) == [b"a", b"b", b"c"]
    await store.stop()


async def test_a_batch_written_during_a_failed_sync_has_an_unknown_outcome(virtual_time, tmp_path: Path) -> None:
    """Its bytes are in the file until the seal cuts them off, so a crash could bring it back."""
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    image = Image()
    partition = a_partition(store, image)
    await append_durably(partition, "a")
    be_slow(partition)
    with disk.held("pwrite"):
        under_way, behind = send(store, partition, "b"), send(store, partition, "c")
        await a_few_iterations()
        disk.fail("fdatasync")
        partition.sync_soon()
        async with asyncio.timeout(30):
            while not partition.log.is_rewound:  # noqa: ASYNC110
                await asyncio.sleep(0.005)
    assert (await roll(partition, image)).end_offset == 1
    assert isinstance(await refusal(under_way), NotEnoughReplicasAfterAppend)
    store.appends.resume(partition)
    assert await offset(behind) == 1
    assert await acknowledged(partition, 2) is None
    assert values(read_all(partition)) == [b"a", b"c"]
    await store.stop()


async def test_a_topic_can_be_deleted_while_a_write_is_stuck(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    await append_durably(partition, "a")
    be_slow(partition)
    with disk.held("pwrite"):
        sent = [send(store, partition, "b"), send(store, partition, "c")]
        await a_few_iterations()
        store.remove(partition.topic_id, 0)
    for future in sent:
        assert isinstance(await refusal(future), UnknownTopicOrPartition)
    await store.stop()


def lose_the_lease(partition: Partition) -> None:
    partition.resources.lease.valid_until_s = 0.0


def lower_the_size_limit(partition: Partition) -> None:
    partition.config = LogConfig(max_message_bytes=1)


def refuse_old_timestamps(partition: Partition) -> None:
    partition.config = LogConfig(timestamp_before_max_ms=0)


@pytest.mark.parametrize("change", [lose_the_lease, lower_the_size_limit, refuse_old_timestamps])
async def test_a_batch_is_never_refused_after_it_was_written(
    tmp_path: Path, change: Callable[[Partition], None]
) -> None:
    """Its producer would be told that nothing was stored, but the recovery after a crash would find the batch."""
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    image = Image()
    partition = a_partition(store, image)
    await append_durably(partition, "a")
    be_slow(partition)
    with disk.held("pwrite"):
        under_way, behind = (send(store, partition, text, timestamp=NOW_MS - 1) for text in "bc")
        await a_few_iterations()
        change(partition)
    outcomes = [await under_way, await behind]
    killed = shutil.copytree(tmp_path, tmp_path.with_name(f"{tmp_path.name}-killed"))
    await store.stop()
    store = a_store(killed)
    assert values(read_all(a_partition(store, image))) == [b"a", b"b"]
    await store.stop()
    assert [isinstance(outcome, KafkaError) for outcome in outcomes] == [False, True]


async def test_a_stamped_batch_is_indexed_by_the_time_that_is_on_disk(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    partition.config = LogConfig(timestamp_type=TimestampType.LOG_APPEND_TIME)
    await append_durably(partition, "a")
    be_slow(partition)
    with disk.held("pwrite"):
        stamped = send(store, partition, "b", timestamp=NOW_MS + 5)
        await a_few_iterations()
        partition.config = LogConfig()
    assert await stamped == Appended(1, 2, NOW_MS, acknowledged=False)
    assert await acknowledged(partition, 2) is None
    assert read_all(partition)[-1].timestamp == partition.log.indexes.max_timestamp == NOW_MS
    await store.stop()


async def test_a_written_batch_is_freed_without_the_garbage_collector(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store)
    be_slow(partition)
    gc.disable()
    try:
        copy = weakref.ref(store.appends.append(partition, memoryview(batch("a")), lambda _: None).batch)
        await until(lambda: copy() is None)
    finally:
        gc.enable()
        await store.stop()


async def test_only_the_partition_whose_batch_is_on_the_thread_counts_as_writing(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partitions = a_partition(store), a_partition(store, index=1)
    writes = store.resources.slow_writes
    await append_durably(partitions[0], "a")
    be_slow(partitions[0])

    states = set()
    sent = send(store, partitions[0], "b")
    while not sent.done():
        states.add(tuple(map(writes.is_writing, partitions)))
        await asyncio.sleep(0)

    assert states - {(False, False)} == {(True, False)}
    assert not writes.is_writing(partitions[0])
    await store.stop()


@pytest.fixture
async def writes(virtual_time, disk, monkeypatch):
    monkeypatch.setattr(slow_writes, "SLOW_WRITE_S", 0.05)
    made = SlowWrites(disk, StoreCounters(), ())
    yield made
    await made.stop()


def trial_writes(writes: SlowWrites) -> int:
    """How many quick writes go to the thread from now on, up to 100."""
    for count in range(100):
        if not writes.is_slow():
            return count
        writes.report_thread_write("t-0", 1, slow_writes.SLOW_WRITE_S)
    return 100


async def test_only_an_unbroken_row_of_slow_writes_of_usual_size_blocks_the_disk(writes, virtual_time, caplog):
    writes.report_thread_write("t-0", MAX_INLINE_BYTES + 1, 1.0)
    assert trial_writes(writes) == 0

    for count, expected in (TRIAL_WRITES - 1, TRIAL_WRITES), (TRIAL_WRITES - 1, TRIAL_WRITES), (TRIAL_WRITES, 100):
        for _ in range(count):
            writes.report_thread_write("t-0", MAX_INLINE_BYTES, 0.06)
        assert trial_writes(writes) == expected
    assert ["took 60 ms" in line for line in caplog.messages] == [True]

    virtual_time.block(RECOVERY_S)
    writes.report_slow("t-0", 0.06)
    assert writes.is_slow()

    virtual_time.block(0.5)
    assert trial_writes(writes) == 0


@pytest.mark.parametrize(
    ("seconds", "apart_s", "expected"),
    [(STALL_S, 1, 100), (0.17, 1, TRIAL_WRITES), (2, RECOVERY_S + 2, 100), (2, RECOVERY_S + 2.5, TRIAL_WRITES)],
)
async def test_two_stalls_block_the_disk_if_it_worked_only_briefly_between_them(
    writes, virtual_time, seconds, apart_s, expected
):
    for _ in range(2):
        virtual_time.block(apart_s)
        writes.report_slow("t-0", seconds)

    assert trial_writes(writes) == expected


@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.parametrize("is_on_thread", [False, True])
@pytest.mark.parametrize("seconds", [0.0625, 0.125])
async def test_each_write_is_timed(virtual_time, store, disk, monkeypatch, role, is_on_thread, seconds):
    def pwrite(*arguments):
        virtual_time.block(seconds)
        return CrashDisk.pwrite(disk, *arguments)

    async def write(number):
        if role == "leader":
            await offset(send(store, owner, "a"))
        else:
            await take(owner, encode_batch([Record(number, 1, None, b"a")], leader_epoch=0))

    for module in "leader.partition", "leader.slow_writes", "follower.follower_log":
        monkeypatch.setattr(f"walrusmq.segments.{module}.SLOW_WRITE_S", 0.0625)
    disk.pwrite = pwrite
    config = LogConfig(durability=Durability.NEVER)
    segment = OpenSegment(1, 1, 0, 0, (1, 2))
    owner = a_partition(store, config=config) if role == "leader" else store.follow("t", KEY, segment, config)
    await write(0)
    trial_writes(store.slow_writes)

    reported = []
    monkeypatch.setattr(store.slow_writes, "is_slow", lambda: is_on_thread)
    monkeypatch.setattr(store.slow_writes, "report_slow", lambda _, took_s: reported.append(took_s))
    if role == "leader":
        owner.queue_appends()
    await write(1)

    assert reported == ([pytest.approx(seconds)] if seconds > 0.0625 else [])


@pytest.mark.traceback
async def test_after_a_defect_on_the_thread_the_outcome_is_unknown_and_the_queue_continues(store, disk) -> None:
    partition = a_partition(store)
    await append_durably(partition, "a")
    be_slow(partition)

    disk.pwrite = lambda fd, data, position: (
        1 // 0 if b"defect" in bytes(data) else CrashDisk.pwrite(disk, fd, data, position)
    )

    assert isinstance(await refusal(send(store, partition, "defect")), NotEnoughReplicasAfterAppend)
    assert (await offset(send(store, partition, "c")), store.counters.failed_writes) == (1, 0)
