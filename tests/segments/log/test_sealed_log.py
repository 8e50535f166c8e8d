"""Sealed segments whose files don't match their metadata."""

import asyncio
import logging
import os
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
from support.disks.lossy_disk import LossyDisk
from support.disks.strict_files import StrictFiles
from support.seeds import seeds
from support.segments.histories import a_folder, check_indexes, random_history, with_damage
from support.segments.segment_stores import (
    Image,
    a_partition,
    a_store,
    append,
    read_all,
    read_batches,
    roll,
    values,
)

from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.records.header import parse_header
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.runtime.disk.whole_files import write_durably
from walrusmq.segments.leader.chain_changes import move_log_start
from walrusmq.segments.leader.partition_reads import read_records
from walrusmq.segments.log import index_files, sealed_log
from walrusmq.segments.log.handles import HandlePool, LogFile
from walrusmq.segments.log.indexes import SegmentIndexes
from walrusmq.segments.log.partition_folder import ABORTS, INDEX, TIMES
from walrusmq.segments.log.sealed_log import ENTRY_OVERHEAD_BYTES, IndexBeingRebuilt, IndexCache, SealedLog
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.segment import merge_pieces

NEVER = LogConfig(durability=Durability.NEVER)
VALUES = [[b"%d.%d" % (segment, number) * 900 for number in range(4)] for segment in range(3)]


@pytest.fixture(autouse=True)
def index_files_for_small_segments(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(index_files, "SMALL_REST_BYTES", 0)


async def a_chain(folder: Path) -> tuple[Image, list[Path]]:
    """Three sealed segments of four batches of one entry each, after a clean stop; and their logs."""
    image = Image()
    store = a_store(folder)
    partition = a_partition(store, image)
    paths = []
    for one in VALUES:
        paths.append(Path(partition.log.file.path))
        for value in one:
            append(partition, value)
        await roll(partition, image)
    await store.stop()
    return image, paths


async def test_bytes_past_the_sealed_size_are_ignored(tmp_path: Path) -> None:
    image, paths = await a_chain(tmp_path)
    with paths[1].open("ab") as file:
        file.write(b"never sealed")
    store = a_store(tmp_path)
    assert values(read_all(a_partition(store, image))) == VALUES[0] + VALUES[1] + VALUES[2]
    await store.stop()


@pytest.mark.parametrize("lost", ["all", "a file", "some bytes", "all but some bytes"])
async def test_reads_skip_missing_data(tmp_path: Path, lost: str, caplog: pytest.LogCaptureFixture) -> None:
    image, paths = await a_chain(tmp_path)
    size = image.sealed[1].size_bytes
    if lost == "a file":
        paths[1].unlink()
    else:
        os.truncate(paths[1], {"all": 0, "some bytes": size - 10, "all but some bytes": 10}[lost])
    kept = VALUES[1][:3] if lost == "some bytes" else []
    store = a_store(tmp_path)
    partition = a_partition(store, image)
    with caplog.at_level(logging.ERROR, logger="walrusmq.segments"):
        assert values(read_all(partition)) == VALUES[0] + kept + VALUES[2]
    assert "0000000002.log is damaged" in caplog.text
    assert read_batches(partition, 7)[0].header.base_offset == 8, "an offset in the gap leads to what comes next"
    await store.stop()


async def test_reads_skip_a_batch_whose_length_was_damaged(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    image, paths = await a_chain(tmp_path)
    data = bytearray(paths[1].read_bytes())
    second = int.from_bytes(data[8:12]) + 12
    data[second + 9] ^= 0x10
    paths[1].write_bytes(data)
    store = a_store(tmp_path, StrictFiles(OsFiles()))
    partition = a_partition(store, image)
    assert read_batches(partition, 5, 1000)[0].header.base_offset == 6
    assert values(read_all(partition)) == VALUES[0] + VALUES[1][:1] + VALUES[1][2:] + VALUES[2]
    assert "0000000002.log is damaged" in caplog.text
    await store.stop()


async def test_reads_skip_from_a_missing_sealed_segment_to_the_open_one(tmp_path: Path) -> None:
    image, paths = await a_chain(tmp_path)
    paths[2].unlink()
    store = a_store(tmp_path)
    partition = a_partition(store, image, NEVER)
    header = parse_header(memoryview(read_records(partition, 9, 1000, True)))
    assert (header.record_count, header.last_offset) == (0, 11), "an empty batch takes a reader to the end"
    append(partition, "open")
    assert [batch.header.base_offset for batch in read_batches(partition, 9)] == [12]
    await store.stop()


@pytest.mark.parametrize("suffix", ["index", "times"])
@pytest.mark.parametrize("damage", ["removed", "cut", "scrambled"])
async def test_a_lost_index_is_rebuilt(tmp_path: Path, suffix: str, damage: str) -> None:
    image, paths = await a_chain(tmp_path)
    path = paths[1].with_suffix(f".{suffix}")
    good = path.read_bytes()
    if damage == "removed":
        path.unlink()
    elif damage == "cut":
        os.truncate(path, len(good) - 1)
    else:
        path.write_bytes(bytes(len(good)))
    store = a_store(tmp_path)
    partition = a_partition(store, image)
    assert [record.offset for record in read_all(partition, 100)] == list(range(12))
    assert path.read_bytes() == good, "and written again"
    await store.stop()


async def test_a_large_index_is_rebuilt_in_the_background(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    image, paths = await a_chain(tmp_path)
    paths[1].with_suffix(".index").unlink()
    monkeypatch.setattr(sealed_log, "INLINE_REBUILD_BYTES", 100)
    store = a_store(tmp_path)
    partition = a_partition(store, image)
    assert read_records(partition, 5, 1000, True) is None
    with pytest.raises(IndexBeingRebuilt):
        partition.chain.log(1).indexes()
    await store.background.run(lambda: None)
    await asyncio.sleep(0)
    assert [record.offset for record in read_all(partition)] == list(range(12))
    await store.stop()


async def test_unused_indexes_are_evicted_from_memory(tmp_path: Path) -> None:
    image, _ = await a_chain(tmp_path)
    store = a_store(tmp_path)
    store.resources.index_cache._max_bytes = 2500
    partition = a_partition(store, image)
    for _ in range(2):
        assert len(read_all(partition)) == 12
        assert len(store.resources.index_cache) == 2
    move_log_start(partition, 12)
    assert store.resources.index_cache.size_bytes == len(store.resources.index_cache) == 0
    await store.stop()


async def test_with_fsync_never_sealed_logs_are_verified_after_an_unclean_stop(tmp_path: Path) -> None:
    image, paths = await a_chain(tmp_path)
    (tmp_path / "segments.clean").unlink()
    content = bytearray(paths[1].read_bytes())
    content[-2000:] = bytes(2000)
    content[1000] ^= 1
    paths[1].write_bytes(content)
    store = a_store(tmp_path, StrictFiles(OsFiles()))
    partition = a_partition(store, image, NEVER)
    assert values(read_all(partition)) == VALUES[0] + VALUES[1][1:3] + VALUES[2]
    assert paths[1].read_bytes() == content, "only a salvage takes damage out"
    await store.stop()


class Log(SimpleNamespace):
    __hash__ = object.__hash__


def indexes(entries: int) -> SegmentIndexes:
    made = SegmentIndexes(0)
    for number in range(entries + 1):
        made.add_batch(number, number * 4096, number)
    assert made.size_bytes == entries * 28
    return made


def test_the_least_recently_used_index_is_evicted_first() -> None:
    cache = IndexCache(3 * ENTRY_OVERHEAD_BYTES)
    logs: list[Any] = [Log() for _ in range(4)]
    for log in logs[:3]:
        cache.put(log, indexes(0))
    cache.get(logs[0])
    cache.put(logs[3], indexes(0))
    assert [log in cache._indexes for log in logs] == [True, False, True, True]
    assert cache.size_bytes == 3 * ENTRY_OVERHEAD_BYTES


def test_an_oversized_index_is_cached_alone() -> None:
    cache = IndexCache(2 * ENTRY_OVERHEAD_BYTES)
    small: Any = Log()
    large: Any = Log()
    cache.put(small, indexes(0))
    cache.put(large, indexes(1000))
    assert cache.get(small) is None
    assert cache.get(large) is not None
    cache.put(large, indexes(2))
    cache.remove(large)
    cache.remove(large)
    assert cache.size_bytes == len(cache) == 0


@pytest.mark.parametrize("seed", seeds(10, 500))
def test_the_cache_counts_what_it_holds_and_keeps_its_limit(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sealed_log, "THINNED_ENTRIES", 4)
    chance = Random(seed)
    limit = 4 * ENTRY_OVERHEAD_BYTES + 28 * 60
    cache = IndexCache(limit)
    logs: list[Any] = [Log(number=number, is_intact=chance.random() < 0.8) for number in range(8)]

    for _ in range(100):
        log = chance.choice(logs)
        if chance.random() < 0.2:
            cache.remove(log)
            assert cache.get(log) is None
        else:
            newest = indexes(chance.choice((0, 4, 5, 30, 200)))
            cache.put(log, newest)
            assert cache.get(log) is newest

        held = [found for each in logs if (found := cache.get(each)) is not None]
        assert cache.size_bytes == sum(ENTRY_OVERHEAD_BYTES + each.size_bytes for each in held)
        assert cache.size_bytes <= limit or len(held) == 1


async def test_a_backlog_in_many_large_segments_loads_each_index_once(tmp_path, monkeypatch):
    monkeypatch.setattr(sealed_log, "THINNED_ENTRIES", 4)
    image, store, written = Image(), a_store(tmp_path), [b"%04d" % number * 1100 for number in range(120)]
    partition = a_partition(store, image)
    for some in (written[:40], written[40:80], written[80:]):
        for value in some:
            append(partition, value)
        await roll(partition, image)
    await store.stop()
    store = a_store(tmp_path)
    store.resources.index_cache = IndexCache(3 * ENTRY_OVERHEAD_BYTES + 28 * 50)
    partition, load, loads = a_partition(store, image), index_files.IndexFiles.load, []
    monkeypatch.setattr(index_files.IndexFiles, "load", lambda *arguments: loads.append(1) or load(*arguments))
    for offset in (first + step for step in range(40) for first in (0, 40, 80)):
        assert values(read_batches(partition, offset, 1)[0].records) == [written[offset]]
    assert len(loads) == 3
    await store.stop()


@pytest.mark.parametrize("seed", seeds(20, 1000))
def test_a_merged_log_offers_its_intact_batches_and_either_all_its_aborts_or_none(seed: int) -> None:
    chance = Random(seed)
    disk = LossyDisk(seed)
    folder = a_folder(disk)
    _, *pieces = random_history(chance, 4)
    batches = [batch for piece in pieces for batch in piece.batches]
    aborts = [abort for piece in pieces for abort in piece.aborts]
    newest_ms = max(piece.segment.max_timestamp for piece in pieces)
    merged = merge_pieces([piece.segment for piece in pieces])
    segment = replace(merged, size_bytes=sum(map(len, batches)), max_timestamp=newest_ms, generation=1)
    path = folder.log_of(segment)
    pool, cache, reports = HandlePool(disk, 4), IndexCache(), []

    def a_log() -> SealedLog:
        return SealedLog(
            segment, LogFile(pool, path), folder, disk, cache, None, lambda *report: reports.append(report)
        )

    write_durably(disk, path, b"".join(batches))
    for _ in range(3):
        log = a_log()
        log.file.open()
        check_indexes(log.indexes(), batches)
        assert (list(log.aborts()), log.indexes().max_timestamp) == (aborts, newest_ms)
        log.close()
        assert (len(cache), cache.size_bytes, disk.open_files, reports) == (0, 0, {}, [])
        folder.remove_file(segment.id, chance.choice((INDEX, TIMES, ABORTS)), segment.generation)

    lost = chance.sample(range(len(batches)), 3)
    write_durably(disk, path, with_damage(batches, lost))
    log = a_log()
    log.mark_suspect()

    readable = [offset for run in log.runs() for offset in range(run.first_offset, run.end_offset)]
    headers = [parse_header(batch) for place, batch in enumerate(batches) if place not in lost]
    assert readable == [offset for each in headers for offset in range(each.base_offset, each.last_offset + 1)]
    assert len(reports) == 1
    with pytest.raises(KafkaStorageError) if aborts else nullcontext():
        log.aborts()
