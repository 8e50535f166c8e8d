"""Batches that no client can read: how they are detected and skipped."""

import asyncio
import errno
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.sealed_replicas import flip
from support.segments.neighbours import OtherNode
from support.segments.segment_stores import NOW_MS, Image, a_partition, a_store, append, batch, read_bytes, roll
from support.waiting import until

from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import parse_header
from walrusmq.protocol.records.record_bytes import pack
from walrusmq.segments.leader import unreadable
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_reads import read_records
from walrusmq.segments.leader.unreadable import check_for_unreadable
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.rollover_reason import RolloverReason

NEVER = LogConfig(durability=Durability.NEVER)
GOOD = b"\x0e\0\0\0\2k\1\0"
UNREADABLE = b"\x0e\0\0\0\2k\x7e\0"
CUT = b"\x7e\0\0\0\0\0\0\0"


def append_forged(partition: Partition, records: bytes, count: int, codec: Codec = Codec.NONE) -> None:
    """Append a batch of raw records, which may be malformed."""
    header = parse_header(batch("x"))._replace(record_count=count, last_offset_delta=count - 1)
    partition.append(memoryview(pack(header, records, codec)), NOW_MS)


def first_offset(partition: Partition, offset: int) -> int:
    """The base offset of the first batch that a read at `offset` returns."""
    return parse_header(read_bytes(partition, offset, 1 << 20)).base_offset


async def look(partition: Partition, offset: int) -> None:
    check_for_unreadable(partition, offset)
    await partition.resources.searches.run(lambda: None)


@pytest.mark.parametrize("codec", [Codec.NONE, Codec.GZIP])
async def test_reads_skip_unreadable_records(tmp_path: Path, codec: Codec) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=NEVER)
    append(partition, "a")
    append_forged(partition, GOOD + CUT, 2, codec)
    append_forged(partition, GOOD + CUT, 2, codec)
    append(partition, "b")
    await look(partition, 0)
    await look(partition, 1)
    assert first_offset(partition, 2) == 1, "the first record of the batch can be read"
    await look(partition, 2)
    await until(lambda: first_offset(partition, 2) == 3)
    assert first_offset(partition, 1) == 1
    await look(partition, 4)
    await until(lambda: first_offset(partition, 2) == 3 and first_offset(partition, 4) == 5)
    await store.stop()


async def test_many_unreadable_batches_in_a_row_are_found_in_one_pass(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=NEVER)
    for _ in range(100):
        append_forged(partition, UNREADABLE, 1)
    await look(partition, 0)
    await until(lambda: partition.unreadable is not None and partition.unreadable.past(0) == 100)
    assert read_records(partition, 0, 1 << 20, minimum_one=True) is None, "a consumer waits for what comes next"
    append(partition, "b")
    assert first_offset(partition, 0) == 100
    await store.stop()


async def test_odd_but_readable_batches_are_not_skipped(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, config=NEVER)
    append(partition, "a")
    append_forged(partition, b"\x0e\0\0\x0a\2k\1\0", 1)
    for offset in (0, 1):
        await look(partition, offset)
        assert first_offset(partition, offset) == offset
    await store.stop()


async def test_offsets_reused_after_a_failed_sync_are_no_longer_skipped(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    store, image = a_store(tmp_path, disk), Image()
    partition = a_partition(store, image, NEVER)
    append(partition, "a")
    append_forged(partition, UNREADABLE, 1)
    await look(partition, 1)
    await until(lambda: partition.unreadable is not None)
    disk.fail("fdatasync", errno.EIO)
    partition.config = LogConfig()
    append(partition, "lost")
    await until(lambda: not partition.is_open)
    partition.config = NEVER
    await roll(partition, image)
    assert append(partition, "b").base_offset == 0
    append(partition, "c")
    assert first_offset(partition, 1) == 1
    await store.stop()


async def test_a_time_limit_ends_a_check_and_the_next_one_continues_behind_it(virtual_time, store, monkeypatch, caplog):
    monkeypatch.setattr(unreadable, "MAX_CHECK_S", -1)
    partition = a_partition(store, config=NEVER)
    for _ in range(2):
        append_forged(partition, UNREADABLE, 1)

    for end in 1, 2, 2:
        for offset in 0, 1:  # only one check runs at a time
            check_for_unreadable(partition, offset)
        await asyncio.sleep(1)
        assert partition.unreadable.past(0) == end

    assert [line.partition(",")[0] for line in caplog.messages] == [
        f"t-0: consumers skip offsets {offset} to {offset}" for offset in (0, 1)
    ]
    assert not store.resources.handles.pinned


async def test_unreadable_records_are_found_in_a_segment_on_another_node_too(virtual_time, store):
    image = Image()
    partition = a_partition(store, image, NEVER)
    for records in UNREADABLE, UNREADABLE, GOOD:
        append_forged(partition, records, 1)
    await roll(partition, image)
    OtherNode(store, partition, 0)

    check_for_unreadable(partition, 0)
    await asyncio.sleep(1)

    assert partition.unreadable.past(0) == 2


@pytest.mark.parametrize(
    ("first", "fault", "skips_to", "repairs"),
    [(GOOD, "damage behind it", None, 1), (UNREADABLE, "damage behind it", 2, 0), (UNREADABLE, "I/O error", None, 0)],
    ids=["damage", "unreadable and damage", "I/O error"],
)
async def test_a_fault_of_the_disk_makes_consumers_skip_nothing(
    virtual_time, store, disk, first, fault, skips_to, repairs
):
    partition = a_partition(store, config=NEVER)
    reasons = []
    partition.request_rollover = lambda _, reason: reasons.append(reason)
    append(partition, "a")
    read_bytes(partition, 0)  # later records are fresh, so only the check verifies them
    for records in first, GOOD, GOOD:
        append_forged(partition, records, 1)

    if fault == "I/O error":
        disk.fail("pread")
    else:
        flip(Path(partition.log.file.path), partition.log.position - 2)
    check_for_unreadable(partition, 1)
    await asyncio.sleep(1)

    assert (partition.unreadable and partition.unreadable.past(1)) == skips_to
    assert reasons == [RolloverReason.RECOVERY] * repairs
    assert (store.resources.is_checking_unreadable, store.resources.handles.pinned) == (False, 0)
