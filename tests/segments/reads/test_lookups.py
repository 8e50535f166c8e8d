"""Timestamp lookups in batches that can't be unpacked, or whose header lies."""

import asyncio
import threading
import tracemalloc
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest
from support.segments.segment_stores import NOW_MS, Image, a_partition, a_store, append, append_durably, batch, roll
from support.waiting import PATIENCE_S, until

from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.crc import crc32c
from walrusmq.protocol.records.header import ATTRIBUTES_AT, CRC_AT, CRC_COVERS_FROM, MAX_TIMESTAMP_AT
from walrusmq.protocol.records.record_bytes import unpack
from walrusmq.segments.leader.chain_changes import move_log_start
from walrusmq.segments.leader.partition_lookups import offset_for_timestamp, offset_of_max_timestamp
from walrusmq.segments.log_config import Durability, LogConfig, TimestampType
from walrusmq.segments.reads import lookups
from walrusmq.segments.store import SegmentStore

NEVER = LogConfig(durability=Durability.NEVER)


def changed(raw: bytearray, at: int, value: bytes) -> memoryview:
    """A batch with modified header bytes and a matching checksum."""
    raw[at : at + len(value)] = value
    raw[CRC_AT : CRC_AT + 4] = crc32c(memoryview(raw)[CRC_COVERS_FROM:]).to_bytes(4)
    return memoryview(raw)


@pytest.mark.parametrize("codec", [Codec.GZIP, Codec.ZSTD])
async def test_a_batch_that_cannot_be_unpacked_is_matched_by_its_header(tmp_path: Path, codec: Codec) -> None:
    store = a_store(tmp_path)
    image = Image()
    partition = a_partition(store, image, NEVER)
    append(partition, "a", "b", timestamps=[1, 2])
    unreadable = batch("c", "d", timestamps=[5, 9])
    partition.append(changed(unreadable, ATTRIBUTES_AT, int(codec).to_bytes(2)), NOW_MS)
    append(partition, "e", timestamps=[7])
    assert await offset_for_timestamp(partition, 2) == (2, 1)
    assert await offset_for_timestamp(partition, 3) == (9, 2)
    assert await offset_of_max_timestamp(partition) == (9, 2)
    sealed = await roll(partition, image)
    assert (sealed.max_timestamp, sealed.max_timestamp_offset) == (9, 2)
    await store.stop()


async def test_a_lookup_skips_a_batch_whose_header_overstates_its_timestamp(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    image = Image()
    partition = a_partition(store, image, NEVER)
    append(partition, "a", timestamps=[1])
    partition.append(changed(batch("b", timestamps=[2]), MAX_TIMESTAMP_AT, (50).to_bytes(8)), NOW_MS)
    append(partition, "c", timestamps=[9])
    assert await offset_for_timestamp(partition, 3) == (9, 2)
    assert await offset_for_timestamp(partition, 10) is None
    await roll(partition, image)
    assert await offset_for_timestamp(partition, 3) == (9, 2)
    append(partition, "d", timestamps=[40])
    assert await offset_for_timestamp(partition, 10) == (40, 3)
    await store.stop()


async def test_overstated_timestamps_cause_bounded_work_in_lookups_and_rollovers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = a_store(tmp_path)
    image = Image()
    partition = a_partition(store, image, NEVER)
    append(partition, "a", timestamps=[1])
    monkeypatch.setattr(lookups, "MAX_LOOKUP_BYTES", 100_000)
    lies = 1000
    for _ in range(lies):
        partition.append(changed(batch("b", timestamps=[2]), MAX_TIMESTAMP_AT, (50).to_bytes(8)), NOW_MS)
    append(partition, "c", timestamps=[60])
    reads: list[int] = []
    monkeypatch.setattr(lookups, "unpack", lambda data, left: reads.append(left) or unpack(data, left))
    assert await offset_for_timestamp(partition, 3) == (50, 1), "all of that time stand there or behind it"
    assert 0 < len(reads) < lies / 2
    reads.clear()
    sealed = await roll(partition, image)
    assert (sealed.max_timestamp, sealed.max_timestamp_offset) == (60, lies + 1)
    assert not reads
    await store.stop()


async def test_the_last_timestamp_of_a_sealed_segment_is_found_in_that_segment(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    image = Image()
    partition = a_partition(store, image, NEVER)
    append(partition, "a", "b", timestamps=[1, 2])
    await roll(partition, image)
    append(partition, "c", timestamps=[3])

    assert await offset_for_timestamp(partition, 2) == (2, 1)
    assert await offset_for_timestamp(partition, 3) == (3, 2)
    await store.stop()


async def test_the_log_may_start_in_the_middle_of_a_batch(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, None, NEVER)
    append(partition, *"abc", timestamps=[5, 3, 4])
    move_log_start(partition, 1)
    assert await offset_for_timestamp(partition, 0) == (3, 1)
    assert await offset_for_timestamp(partition, 4) == (4, 2)
    assert await offset_for_timestamp(partition, 5) is None
    await store.stop()


@pytest.mark.parametrize(
    ("codec", "timestamp_type"),
    [(Codec.GZIP, TimestampType.CREATE_TIME), (Codec.NONE, TimestampType.LOG_APPEND_TIME)],
    ids=["can't be unpacked", "log append time"],
)
async def test_a_match_by_the_header_never_lies_before_the_log_start(tmp_path: Path, codec, timestamp_type) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, None, replace(NEVER, timestamp_type=timestamp_type))
    records = batch(*"abc", timestamps=[NOW_MS] * 3)
    partition.append(changed(records, ATTRIBUTES_AT, int(codec).to_bytes(2)), NOW_MS)

    for start in range(3):
        move_log_start(partition, start)
        assert await offset_for_timestamp(partition, 0) == (NOW_MS, start)
    await store.stop()


async def test_unpacked_bytes_count_towards_the_limit_of_a_lookup(tmp_path: Path, monkeypatch) -> None:
    store = a_store(tmp_path)
    partition = a_partition(store, None, NEVER)
    for _ in range(100):
        overstated = changed(batch("x" * 10_000, timestamps=[2]), MAX_TIMESTAMP_AT, (50).to_bytes(8))
        partition.append(overstated, NOW_MS)
    append(partition, "late", timestamps=[60])

    assert await offset_for_timestamp(partition, 3) == (60, 100)
    monkeypatch.setattr(lookups, "MAX_LOOKUP_BYTES", 100_000)
    assert await offset_for_timestamp(partition, 3) == (50, 0)
    await store.stop()


@asynccontextmanager
async def held_searches(store: SegmentStore) -> AsyncIterator[None]:
    """Block the search thread, as another slow search would."""
    may_go_on = threading.Event()
    holding = store.resources.searches.run(lambda: may_go_on.wait(PATIENCE_S))
    yield
    may_go_on.set()
    assert await holding


async def test_a_slow_search_blocks_nothing_and_keeps_its_file_open(tmp_path: Path) -> None:
    store = a_store(tmp_path, max_open_files=1)
    image = Image()
    partition, other = a_partition(store, image, NEVER), a_partition(store, index=1)
    append(partition, "a", "b", timestamps=[1, 2])
    async with held_searches(store):
        searching = asyncio.ensure_future(offset_for_timestamp(partition, 2))
        await append_durably(other, "meanwhile")
        await roll(partition, image)
        assert not searching.done()
        assert store.resources.handles.pinned
    assert await searching == (2, 1)
    await until(lambda: not store.resources.handles.pinned)  # the sealed log may still be syncing
    await store.stop()


async def test_a_segment_sealed_during_a_search_is_searched_too(tmp_path: Path) -> None:
    store = a_store(tmp_path)
    image = Image()
    partition = a_partition(store, image, NEVER)
    partition.append(changed(batch("a", timestamps=[1]), MAX_TIMESTAMP_AT, (50).to_bytes(8)), NOW_MS)
    await roll(partition, image)
    append(partition, "b", timestamps=[40])
    async with held_searches(store):
        searching = asyncio.ensure_future(offset_for_timestamp(partition, 30))
        await asyncio.sleep(0)
        await roll(partition, image)
        assert not searching.done()
    assert await searching == (40, 1)
    await store.stop()


@pytest.mark.slow
async def test_a_huge_batch_is_searched_without_creating_record_objects(tmp_path: Path) -> None:
    """Objects would take many times as much memory as the encoded records."""
    store = a_store(tmp_path)
    partition = a_partition(store, None, NEVER)
    count = 50_000
    append(partition, *[b""] * count, timestamps=[*range(count)])
    tracemalloc.start()
    assert await offset_for_timestamp(partition, count - 1) == (count - 1, count - 1)
    _, max_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert max_bytes < 4 * partition.log.position
    await store.stop()
