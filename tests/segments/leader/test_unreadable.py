"""Batches that no client can read: how they are detected and skipped."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.segments.segment_stores import NOW_MS, Image, a_partition, a_store, append, batch, read_bytes, roll
from support.waiting import until

from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import parse_header
from walrusmq.protocol.records.record_bytes import pack
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_reads import read_records
from walrusmq.segments.leader.unreadable import check_for_unreadable
from walrusmq.segments.log_config import Durability, LogConfig

NEVER = LogConfig(durability=Durability.NEVER)
GOOD = b"\x0e\0\0\0\2k\1\0"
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
        append_forged(partition, b"\x0e\0\0\0\2k\x7e\0", 1)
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
    append_forged(partition, b"\x0e\0\0\0\2k\x7e\0", 1)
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
