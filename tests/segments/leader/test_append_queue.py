"""A partition's append queue. Whatever a batch waits for, it keeps its place and is never lost or stuck."""

import asyncio
import os
import sys
import threading
from dataclasses import replace
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.segments.appends import offset, refusal, send, send_batch
from support.segments.segment_stores import (
    NOW_MS,
    Image,
    a_partition,
    a_store,
    append,
    append_durably,
    batch,
    read_all,
    read_batches,
    roll,
    values,
)
from support.waiting import PROCESS_PATIENCE_S, until

from walrusmq.protocol.errors import (
    CorruptMessage,
    InvalidTimestamp,
    KafkaError,
    KafkaStorageError,
    MessageTooLarge,
    NotEnoughReplicasAfterAppend,
    NotLeaderOrFollower,
    RequestTimedOut,
    UnknownTopicOrPartition,
    UnsupportedCompressionType,
)
from walrusmq.protocol.records import header
from walrusmq.protocol.records.batch import Producer, Record, decode_batch, encode_batch
from walrusmq.protocol.records.compression import Codec
from walrusmq.runtime.timing.time_slicer import SLICE_S
from walrusmq.segments import missing_codecs
from walrusmq.segments.leader import append_queue
from walrusmq.segments.leader.partition import DIRECT, OPEN, STOPPED, Partition
from walrusmq.segments.leader.preparation import TimestampsOutOfRange
from walrusmq.segments.leader.slow_writes import MAX_INLINE_BYTES
from walrusmq.segments.leader.validation import Appended
from walrusmq.segments.log_config import Durability, LogConfig, TimestampType
from walrusmq.segments.store import SegmentStore

SENDER = 1
PLAIN = LogConfig(durability=Durability.NEVER)
GZIP = LogConfig(durability=Durability.NEVER, codec=Codec.GZIP)
LARGE = replace(PLAIN, max_message_bytes=2 * MAX_INLINE_BYTES)


@pytest.fixture
def gate(monkeypatch: pytest.MonkeyPatch) -> threading.Event:
    """While it isn't set, no batch is unpacked."""
    gate = threading.Event()
    unpack = append_queue.prepare_batch

    def held(*arguments: object) -> memoryview:
        assert gate.wait(PROCESS_PATIENCE_S)
        return unpack(*arguments)  # type: ignore[arg-type]

    monkeypatch.setattr(append_queue, "prepare_batch", held)
    return gate


async def test_a_batch_is_appended_immediately_if_nothing_blocks_it(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=PLAIN)
    assert partition.intake is not DIRECT
    first = send(store, partition, "0")
    assert not first.done(), "a thread makes the file"
    await first
    assert send(store, partition, "a").done()
    assert partition.intake is DIRECT, "the next ones needn't ask"
    partition.config = GZIP
    assert partition.intake is not DIRECT
    assert not send(store, partition, "b").done()
    await store.stop()


@pytest.mark.posix("it expects POSIX's form of a path or of an error")
async def test_a_batch_is_refused_if_its_file_cannot_be_created(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=PLAIN)
    with monkeypatch.context() as patch:
        patch.setattr(store.files, "mkdir", lambda path: os.mkdir(f"{path}/folder"))
        assert isinstance(await send(store, partition, "0"), KafkaStorageError)
        assert "No such file or directory" in store.write_failures()[0]
    assert await offset(send(store, partition, "1")) == 0
    await store.stop()


async def test_a_partition_that_is_removed_while_its_first_file_is_created_leaves_nothing_behind(
    tmp_path: Path,
) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=PLAIN)
    sent = send(store, partition, "0")
    await asyncio.sleep(0)
    store.remove(partition.topic_id, partition.index)
    assert isinstance(await sent, UnknownTopicOrPartition)
    await store.stop()
    assert not list((tmp_path / "topics").iterdir())


async def test_batches_that_arrive_during_a_seal_go_to_the_next_segment_in_order(tmp_path: Path) -> None:
    store, image = a_store(tmp_path), Image()
    partition = a_partition(store, image, PLAIN)
    sent = [send(store, partition, "0")]
    partition.stop()
    sent += [send(store, partition, str(number), sender=number % 3) for number in range(1, 10)]
    await roll(partition, image)
    store.appends.resume(partition)
    sent.append(send(store, partition, "10", sender=4))
    assert [await offset(each) for each in sent] == list(range(11))
    assert values(read_all(partition)) == [b"%d" % number for number in range(11)]
    assert store.appends.waiting_batches == store.appends.waiting_bytes == 0
    await store.stop()


async def test_unpacking_only_delays_later_batches_from_the_same_sender(tmp_path: Path, gate: threading.Event) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=GZIP)
    slow = send(store, partition, "slow", sender=1)
    partition.config = PLAIN
    behind = send(store, partition, "behind", sender=1)
    assert await offset(send(store, partition, "another's", sender=2)) == 0
    assert not slow.done()
    partition.config = GZIP
    gate.set()
    assert [await offset(slow), await offset(behind)] == [1, 2]
    assert {each.header.codec for each in read_batches(partition, 1)} == {Codec.GZIP}
    await store.stop()


async def test_a_timestamp_error_identifies_the_offending_records(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=LogConfig(durability=Durability.NEVER, timestamp_before_max_ms=1000))
    error = await refusal(send(store, partition, "a", "b", timestamp=5))
    assert isinstance(error, TimestampsOutOfRange)
    assert list(error.faults) == [0, 1]
    assert await offset(send(store, partition, "c")) == 0
    await store.stop()


@pytest.mark.parametrize("defect", [ZeroDivisionError, MemoryError])
@pytest.mark.traceback
async def test_an_unexpected_exception_does_not_stop_the_queue(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, defect: type[Exception]
) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=GZIP)

    def broken(*_: object) -> None:
        raise defect

    with monkeypatch.context() as patched:
        patched.setattr(append_queue, "prepare_batch", broken)
        lost, behind = (send(store, partition, str(number), producer=Producer(7, 0, number)) for number in range(2))
        assert defect.__name__ in str(await refusal(lost))
        assert isinstance(await refusal(behind), KafkaStorageError)
    partition.stop()
    data = batch("nobody can be told of it")
    store.appends.append(partition, memoryview(data), broken, SENDER)
    kept = send(store, partition, "kept", sender=SENDER)
    partition.state = OPEN
    store.appends.resume(partition)
    assert await offset(kept) == 1
    await store.stop()


@pytest.mark.parametrize(
    ("limit", "value"),
    [
        ("MAX_WAITING_BYTES_PER_PARTITION", 400),
        ("MAX_WAITING_BYTES", 400),
        ("MAX_INLINE_BYTES", 400),  # the least that `limit_memory` leaves
        ("MAX_WAITING_BATCHES_PER_PARTITION", 2),
        ("MAX_WAITING_BATCHES", 2),
    ],
)
async def test_past_a_limit_producers_are_told_to_retry(
    tmp_path: Path, limit: str, value: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, image = a_store(tmp_path), Image()
    partition = a_partition(store, image, PLAIN)
    monkeypatch.setattr(append_queue, limit, value)
    if limit == "MAX_INLINE_BYTES":
        store.appends.limit_memory(0)
    partition.stop()
    sizes = [100, 100, 200, 1]
    sent = [send(store, partition, "x" * size, producer=Producer(7, 0, number)) for number, size in enumerate(sizes)]
    assert isinstance(await refusal(sent[2]), NotLeaderOrFollower)
    newcomer = send(store, partition, "x" * 200, sender="another")
    await roll(partition, image)
    store.appends.resume(partition)
    assert [await offset(each) for each in (*sent[:2], newcomer)] == [0, 1, 2], "others find room"
    assert isinstance(await refusal(sent[3]), NotLeaderOrFollower), "though there was room for it"
    again = [send(store, partition, "again", producer=Producer(7, 0, number)) for number in (2, 3)]
    assert [await offset(each) for each in again] == [3, 4]
    await store.stop()


async def test_a_sender_is_a_newcomer_again_when_its_batches_have_left(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(append_queue, "MAX_WAITING_BATCHES", 2)
    store, image = a_store(tmp_path), Image()
    partition = a_partition(store, image, PLAIN)

    for first in (0, 3):
        partition.stop()
        sent = [send(store, partition, "x", sender=sender) for sender in ("heavy", "heavy", "light")]
        await roll(partition, image)
        store.appends.resume(partition)
        assert [await offset(each) for each in sent] == [first, first + 1, first + 2]
    await store.stop()


async def test_while_no_segment_can_be_opened_every_batch_gets_the_same_error(tmp_path: Path) -> None:
    store, image = a_store(tmp_path), Image()
    partition, other = a_partition(store, image, PLAIN), a_partition(store, config=PLAIN, index=1)
    assert await offset(send(store, partition, "0", producer=Producer(7, 0, 0))) == 0
    partition.stop()
    sent = [send(store, partition, "x", producer=Producer(7, 0, number)) for number in (1, 2)]
    store.appends.refuse(partition, "no room")
    sent += [send(store, partition, "x", producer=Producer(7, 0, number)) for number in (3, 4)]
    errors = [await refusal(each) for each in sent]
    assert {(type(error), str(error)) for error in errors} == {(KafkaStorageError, "no room")}
    assert len({id(error) for error in errors}) == len(errors), "one that is raised twice would keep both batches"
    assert await offset(send(store, other, "x")) == 0
    await roll(partition, image)
    store.appends.resume(partition)
    late = await refusal(send(store, partition, "was under way", producer=Producer(7, 0, 5)))
    assert type(late) is KafkaStorageError
    assert [await offset(send(store, partition, "x", producer=Producer(7, 0, number))) for number in range(1, 6)] == [
        *range(1, 6)
    ]
    await store.stop()


async def test_a_withdrawn_batch_and_its_successors_are_not_written(tmp_path: Path) -> None:
    store, image = a_store(tmp_path), Image()
    partition = a_partition(store, image, PLAIN)
    partition.stop()
    outcomes: asyncio.Queue[Appended | KafkaError] = asyncio.Queue()
    data = memoryview(batch("timed out", producer=Producer(7, 0, 0)))
    waiting = store.appends.append(partition, data, outcomes.put_nowait)
    behind = send(store, partition, "behind", producer=Producer(7, 0, 1))
    assert isinstance(waiting, append_queue.QueuedBatch)
    waiting.withdraw()
    await roll(partition, image)
    store.appends.resume(partition)
    assert isinstance(await outcomes.get(), RequestTimedOut)
    assert isinstance(await refusal(behind), RequestTimedOut)
    again = [send(store, partition, "again", producer=Producer(7, 0, number)) for number in (0, 1)]
    assert [await offset(each) for each in again] == [0, 1]
    await store.stop()


async def test_waiting_batches_are_handed_over_in_order(tmp_path: Path, gate: threading.Event) -> None:
    store, image = a_store(tmp_path), Image()
    partition = a_partition(store, image, PLAIN)
    partition.stop()
    sent = [send(store, partition, str(number)) for number in range(3)]
    timed_out = store.appends.append(partition, memoryview(batch("late")), lambda _: None)
    assert isinstance(timed_out, append_queue.QueuedBatch)
    timed_out.withdraw()
    partition.config = GZIP
    sent.append(send(store, partition, "being unpacked"))
    handed_over = store.appends.hand_over(partition)
    assert [decode_batch(each.batch).records[0].value for each in handed_over] == [b"0", b"1", b"2", b"being unpacked"]
    assert store.appends.waiting_batches == store.appends.waiting_bytes == 0, "a stop doesn't wait for the next leader"
    gate.set()
    for place, each in enumerate(handed_over):
        each.done(Appended(place, place + 1, -1, True))
    assert [await offset(each) for each in sent] == [0, 1, 2, 3]
    await store.stop()


async def test_deleting_a_topic_fails_its_waiting_batches(tmp_path: Path, gate: threading.Event) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=PLAIN)
    partition.stop()
    waiting = send(store, partition, "a")
    partition.config = GZIP
    unpacking = send(store, partition, "b")
    store.remove(partition.topic_id, 0)
    assert isinstance(await refusal(waiting), UnknownTopicOrPartition)
    gate.set()
    assert isinstance(await refusal(unpacking), UnknownTopicOrPartition)
    assert isinstance(await refusal(send(store, partition, "c")), UnknownTopicOrPartition)
    await store.stop()


async def test_draining_the_queue_yields_to_the_event_loop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store, image = a_store(tmp_path), Image()
    partition = a_partition(store, image, PLAIN)
    partition.stop()
    sent = [send(store, partition, "x") for _ in range(20)]
    await roll(partition, image)
    now_s = iter(range(10_000))
    monkeypatch.setattr(store.appends._slicer, "clock", lambda: next(now_s) * SLICE_S / 2)
    store.appends.resume(partition)
    iterations = 0
    while not sent[-1].done():
        iterations += 1
        await asyncio.sleep(0)
    assert iterations >= len(sent)
    assert [await offset(each) for each in sent] == list(range(20))
    await store.stop()


async def test_a_stop_appends_what_it_can_and_refuses_the_rest(tmp_path: Path, gate: threading.Event) -> None:
    disk = CrashDisk(tmp_path)
    store, image = a_store(tmp_path, disk), Image()
    partition, sealing = a_partition(store, image, GZIP), a_partition(store, config=PLAIN, index=1)
    sent = [send(store, partition, text) for text in "abc"]
    sealing.stop()
    waits_for_a_segment = send(store, sealing, "x")
    stopping = asyncio.ensure_future(store.stop())
    assert isinstance(await refusal(waits_for_a_segment), NotLeaderOrFollower)
    assert not stopping.done()
    gate.set()
    await asyncio.wait_for(stopping, PROCESS_PATIENCE_S)
    assert [await offset(each) for each in sent] == [0, 1, 2]
    store = a_store(tmp_path, disk)
    again = a_partition(store, image)
    assert values(read_all(again)) == [b"a", b"b", b"c"]
    await append_durably(again, "d")
    await store.stop()


async def test_an_unpacked_batch_does_not_wait_for_the_next_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=GZIP)
    permits, unpack = threading.Semaphore(1), append_queue.prepare_batch
    monkeypatch.setattr(append_queue, "prepare_batch", lambda *given: permits.acquire() and unpack(*given))
    first, second = send(store, partition, "first"), send(store, partition, "second")
    try:
        assert await offset(first) == 0
    finally:
        permits.release()
    assert await offset(second) == 1
    await store.stop()


@pytest.mark.parametrize(
    ("config", "codec"),
    [
        pytest.param(LARGE, Codec.NONE, id="unchanged"),
        pytest.param(replace(LARGE, timestamp_type=TimestampType.LOG_APPEND_TIME), Codec.NONE, id="stamped"),
        pytest.param(replace(LARGE, codec=Codec.NONE), Codec.LZ4, id="large once unpacked"),
    ],
)
async def test_the_event_loop_never_checksums_a_large_batch(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, config: LogConfig, codec: Codec
) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=config)
    value = b"x" * MAX_INLINE_BYTES
    data = bytearray(encode_batch([Record(0, NOW_MS, None, value)], codec=codec))
    threads, crc32c = set(), header.crc32c

    def watched(summed: memoryview) -> int:
        if len(summed) > MAX_INLINE_BYTES:
            threads.add(threading.current_thread())
        return crc32c(summed)

    monkeypatch.setattr(header, "crc32c", watched)
    sent = send_batch(store, partition, data), send(store, partition, "next")
    assert [await offset(each) for each in sent] == [0, 1]
    assert threads
    assert threading.current_thread() not in threads
    assert values(read_all(partition)) == [value, b"next"]
    await store.stop()


@pytest.mark.parametrize(("config", "error"), [(LARGE, CorruptMessage), (PLAIN, MessageTooLarge)])
async def test_a_large_corrupt_batch_is_refused(tmp_path: Path, config: LogConfig, error: type[KafkaError]) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=config)
    data = batch(bytes(MAX_INLINE_BYTES))
    data[-2] ^= 1
    assert isinstance(await refusal(send_batch(store, partition, data)), error)
    assert await offset(send(store, partition, "next")) == 0
    await store.stop()


async def test_a_large_batch_keeps_its_place_while_it_is_checked(tmp_path: Path) -> None:
    """A producer's next batch may come on another connection."""
    store = a_store(tmp_path)
    partition = a_partition(store, config=LARGE)
    sent = send_batch(store, partition, batch(bytes(MAX_INLINE_BYTES))), send(store, partition, "next", sender=2)
    assert [await offset(each) for each in sent] == [0, 1]
    await store.stop()


async def test_a_large_batch_can_be_handed_over_while_it_is_checked(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=LARGE)
    await send(store, partition, "first")
    errors: list[object] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
    data = batch(bytes(MAX_INLINE_BYTES))
    sent = send_batch(store, partition, data)
    await asyncio.sleep(0)
    assert [each.batch.obj for each in store.appends.hand_over(partition)] == [data]
    await store.stop()
    assert (sent.done(), partition.log_end_offset, errors) == (False, 1, [])


def taken_over(store: SegmentStore, config: LogConfig = PLAIN) -> Partition:
    """A partition whose previous leader may still hand over batches."""
    partition = a_partition(store, config=config)
    partition.producers.await_hand_over(NOW_MS)
    return partition


async def set_aside(store: SegmentStore, batches: int) -> None:
    """Wait until this many batches wait for their producers' earlier ones."""
    lines = store.appends._queues
    await until(lambda: sum(len(each) for line in lines.values() for each in line.early.values()) == batches)


@pytest.mark.parametrize("situation", ["no file yet", "nothing queued", "slow disk", "unpacking"])
async def test_a_batch_waits_for_the_earlier_ones_that_the_previous_leader_hands_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, situation: str
) -> None:
    monkeypatch.setattr(append_queue, "MAX_EARLY_S", 3600)
    store = a_store(tmp_path)
    partition = taken_over(store, GZIP if situation == "unpacking" else PLAIN)
    if situation == "nothing queued":
        await offset(send(store, partition, "first"))
    if situation == "slow disk":
        store.slow_writes.report_slow(partition, 1.0)
    start = partition.log_end_offset
    early = [send(store, partition, text, producer=Producer(7, 0, number)) for number, text in enumerate("cd", 2)]
    await set_aside(store, 2)
    assert await offset(send(store, partition, "other", sender=2)) == start, "other producers don't wait"
    assert store.appends.waiting_batches == 2
    late = [send(store, partition, text, sender=3, producer=Producer(7, 0, number)) for number, text in enumerate("ab")]
    assert [await offset(each) - start for each in (*late, *early)] == [1, 2, 3, 4]
    assert store.appends.waiting_batches == store.appends.waiting_bytes == 0
    await store.stop()


async def test_a_batch_is_refused_if_the_earlier_ones_do_not_arrive(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = taken_over(store)
    assert isinstance(await refusal(send(store, partition, "b", producer=Producer(7, 0, 1))), NotLeaderOrFollower)
    assert partition.log_end_offset == store.appends.waiting_batches == 0
    await store.stop()


async def test_batches_that_wait_for_earlier_ones_count_towards_the_limits_and_are_handed_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(append_queue, "MAX_EARLY_S", 3600)
    monkeypatch.setattr(append_queue, "MAX_WAITING_BATCHES_PER_PARTITION", 2)
    store = a_store(tmp_path)
    partition = taken_over(store)
    for number in (1, 2):
        send(store, partition, "x", producer=Producer(7, 0, number))
    await set_aside(store, 2)
    assert "is full" in str(await refusal(send(store, partition, "x", producer=Producer(7, 0, 3))))
    handed_over = store.appends.hand_over(partition)
    assert [header.parse_header(each.batch).base_sequence for each in handed_over] == [1, 2]
    assert store.appends.waiting_batches == 0
    await store.stop()


async def test_a_queue_that_has_emptied_does_not_remove_the_next_one(tmp_path: Path) -> None:
    """An append from a callback schedules the queue again, and that call comes after the queue is gone."""
    store, image = a_store(tmp_path), Image()
    partition, other = a_partition(store, image, PLAIN), a_partition(store, config=PLAIN, index=1)
    await append_durably(other, "x")
    await append_durably(partition, "a")
    later = []

    def during_the_next_seal(_: object) -> None:
        partition.stop()
        later.append(send(store, partition, "d"))

    partition.state = other.state = STOPPED  # so that both batches are queued
    store.appends.append(partition, memoryview(batch("b")), lambda _: send(store, partition, "c"))
    store.appends.append(other, memoryview(batch("y")), during_the_next_seal)
    partition.state = other.state = OPEN
    await until(lambda: later)
    await roll(partition, image)
    store.appends.resume(partition)
    await until(later[0].done)
    assert values(read_all(partition)) == [b"a", b"b", b"c", b"d"]
    await store.stop()


async def test_a_batch_whose_header_overstates_its_time_keeps_its_place(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store)
    first = batch("a")
    header.set_max_timestamp(memoryview(first), NOW_MS + 10**9)
    offsets = [await offset(each) for each in (send_batch(store, partition, first), send(store, partition, "b"))]
    await store.stop()
    assert offsets == [0, 1]


async def test_a_written_batch_is_not_called_unwritten_if_its_partition_is_set_aside(tmp_path: Path) -> None:
    """The batch comes back with the partition's folder."""
    store = a_store(tmp_path)
    partition = a_partition(store)
    await append_durably(partition, "a")
    outcomes: list[KafkaError | None] = []
    partition.when_acknowledged(append(partition, "b").end_offset, outcomes.append)
    store.set_aside(partition.topic_id, 0)
    await store.stop()
    assert [type(outcome) for outcome in outcomes] == [NotEnoughReplicasAfterAppend]


async def test_small_batches_are_prepared_without_a_thread_and_only_a_few_in_each_iteration(tmp_path, monkeypatch):
    store = a_store(tmp_path)
    partition = a_partition(store, config=replace(PLAIN, codec=Codec.LZ4))
    await send(store, partition, "0")
    await asyncio.sleep(0)

    prepared, prepare = [], append_queue.prepare_small_batch
    monkeypatch.delattr(append_queue, "prepare_batch")
    monkeypatch.setattr(append_queue, "prepare_small_batch", lambda *given: prepared.append(1) or prepare(*given))
    monkeypatch.setattr(store.appends._slicer, "clock", lambda: len(prepared) * append_queue.MAX_PREPARING_S * 0.6)
    sent = [send(store, partition, str(number)) for number in range(1, 21)]
    assert sum(each.done() for each in sent) == len(prepared) == 2

    for _ in sent:
        before = len(prepared)
        await asyncio.sleep(0)
        assert len(prepared) - before <= 3
    assert [await offset(each) for each in sent] == list(range(1, 21))
    assert {each.header.codec for each in read_batches(partition, 1)} == {Codec.LZ4}
    await store.stop()


@pytest.mark.parametrize("limit", ["BYTES_PER_PARTITION", "BYTES", "BATCHES_PER_PARTITION", "BATCHES"])
async def test_the_limits_are_exact_and_twice_as_high_for_newcomers(store, monkeypatch, limit: str) -> None:
    def is_queued(partition: Partition, sender: int) -> bool:
        return not send(store, partition, "x", sender=sender).done()

    monkeypatch.setattr(append_queue, f"MAX_WAITING_{limit}", 3 * (len(batch("x")) if "BYTES" in limit else 1))
    image = Image()
    partition, other = a_partition(store, image, PLAIN), a_partition(store, config=PLAIN, index=1)
    other.stop()
    assert is_queued(other, 100)
    room = 3 if "PARTITION" in limit else 2

    for _ in range(2):
        partition.stop()
        assert [is_queued(partition, 1) for _ in range(room + 1)] == [True] * room + [False]
        assert [is_queued(partition, sender) for sender in range(2, 6)] == [True] * 3 + [False]

        await roll(partition, image)
        store.appends.resume(partition)
        await until(lambda: store.appends.waiting_batches == 1)


async def test_one_batch_fits_whatever_the_limits_and_the_memory_limit_includes_the_newcomers(store, monkeypatch):
    monkeypatch.setattr(append_queue, "MAX_INLINE_BYTES", 100)
    partition = a_partition(store, config=PLAIN)
    partition.stop()

    store.appends.limit_memory(0)
    assert not send(store, partition, "x" * 1000).done()

    store.appends.limit_memory(store.appends.waiting_bytes + 2 * len(batch("x")) + 1)
    assert [send(store, partition, "x", sender=sender).done() for sender in (2, 3, 4)] == [False, False, True]


async def test_a_full_queue_does_not_hide_that_a_batch_is_out_of_time(store, monkeypatch) -> None:
    partition = a_partition(store, config=PLAIN)
    await offset(send(store, partition, "makes the file"))
    late = 2 * NOW_MS
    assert list((await refusal(send(store, partition, "a", timestamp=late))).faults) == [0]

    other = a_partition(store, config=PLAIN, index=1)
    other.stop()
    send(store, other, "waits")
    monkeypatch.setattr(append_queue, "MAX_WAITING_BATCHES", 1)

    assert type(await refusal(send(store, partition, "a", timestamp=late))) is InvalidTimestamp


async def test_a_batch_that_another_node_has_forwarded_is_sent_back_instead_of_on(store) -> None:
    partition = a_partition(store, config=PLAIN)
    partition.stop()
    outcomes: list[object] = []
    forwarded, late = (store.appends.append(partition, memoryview(batch(text)), outcomes.append) for text in "ab")
    forwarded.is_from_peer = late.is_from_peer = True
    late.withdraw()

    assert store.appends.hand_over(partition) == store.appends.hand_over(partition) == []
    assert [type(outcome) for outcome in outcomes] == [NotLeaderOrFollower, RequestTimedOut]


async def test_a_batch_that_was_handed_over_while_it_was_unpacked_is_not_written_here(virtual_time, store) -> None:
    partition = a_partition(store, config=GZIP)
    sent = send(store, partition, "a")

    assert len(store.appends.hand_over(partition)) == 1
    await asyncio.sleep(1)

    assert (sent.done(), partition.log_end_offset, store.appends.waiting_batches) == (False, 0, 0)


async def test_a_missing_codec_is_named_to_the_producer_and_logged_once(store, monkeypatch, caplog) -> None:
    monkeypatch.setattr(missing_codecs, "_quiet_until_s", {})
    monkeypatch.setitem(sys.modules, "cramjam", None)
    partition = a_partition(store, config=replace(PLAIN, codec=Codec.SNAPPY))

    errors = [await refusal(send(store, partition, "a")) for _ in range(2)]

    assert [type(error) for error in errors] == [UnsupportedCompressionType] * 2
    assert caplog.text.count("refused a batch that this broker has to unpack or compress") == 1


@pytest.mark.parametrize("is_known", [False, True])
async def test_the_other_nodes_are_asked_once_about_an_unknown_producers_earlier_batches(virtual_time, store, is_known):
    questions = []
    store.appends.ask_about_earlier = lambda partition, data, admitted: questions.append(admitted)
    partition = taken_over(store)
    await offset(send(store, partition, "first", producer=Producer(7 if is_known else 8, 0, 0)))

    early = send(store, partition, "early", producer=Producer(7, 0, 5))
    await asyncio.sleep(append_queue.MAX_EARLY_S / 4)
    for admitted in questions:
        admitted()
    await asyncio.sleep(append_queue.MAX_EARLY_S / 4)
    assert (len(questions), early.done()) == (0 if is_known else 1, False)

    partition.producers.admit(7, 0, 5)
    for admitted in questions:
        admitted()
    await asyncio.sleep(append_queue.MAX_EARLY_S / 4)
    assert early.done() != is_known

    await asyncio.sleep(append_queue.MAX_EARLY_S / 2)
    assert isinstance(early.result(), NotLeaderOrFollower if is_known else Appended)
    for admitted in questions:
        admitted()
