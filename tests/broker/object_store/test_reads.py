"""Consumers get from the object store what they would get from a node."""

import asyncio
import errno
import os
from itertools import cycle
from pathlib import Path
from typing import Any

import pytest
from support.external.buckets import MemoryBucket
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.nodes.embedded_clusters import put, roll
from support.nodes.sealed_replicas import VALUES, consume, create, holders, sealed, write_segment
from support.nodes.tiered import configure, fetch_error, in_folder, in_memory, only_stored, stored, warnings
from support.waiting import until
from support.wire.reading import found_in, only_partition
from support.wire.wire_sharer import Sharer, share_group
from support.wire.wire_transactions import Route, WireProducer

from walrusmq.broker.object_store import cache, objects, reads
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.fetch import FetchPartition
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from walrusmq.protocol.records.batch import Record, encode_batch


@pytest.fixture
def small_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(objects, "BLOCK_BYTES", 600)
    monkeypatch.setattr(objects, "INDEX_INTERVAL_BYTES", 200)


def fail_cache_writes(monkeypatch: pytest.MonkeyPatch, code: int = errno.ENOSPC) -> None:
    def fail(*_: object) -> None:
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(cache, "write_exactly", fail)


@pytest.fixture(params=["room on the disk", "a full disk"])
def any_disk(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "a full disk":
        fail_cache_writes(monkeypatch)


async def offset_at(wire: Wire, timestamp: int) -> int:
    topic = ListOffsetsTopic(name="t", partitions=[ListOffsetsPartition(partition_index=0, timestamp=timestamp)])
    answer = only_partition(await wire.ask(ListOffsetsRequest(replica_id=-1, topics=[topic]), 11))
    assert not answer.error_code
    return answer.offset


@pytest.mark.usefixtures("small_blocks", "any_disk")
async def test_every_offset_is_read_from_the_store_also_after_a_restart(tmp_path: Path) -> None:
    given = in_folder(tmp_path / "bucket")
    async with running_node(tmp_path / "1", **given) as node:
        await create([node], local_retention_bytes="0")
        for _ in range(2):
            await write_segment([node])
        await only_stored([node])
    async with running_node(tmp_path / "1", **given) as node, await Wire.to(node) as wire:
        for offset in range(20):
            for max_bytes in (1, 400, 1 << 20):
                request = fetch("t", offset, max_wait_ms=5000, partition_max_bytes=max_bytes)
                data = only_partition(await wire.ask(request, 12))
                found = found_in(data)
                assert found == list(enumerate(VALUES * 2))[offset:][: max(1, len(found))]
                assert len(found) == 1 or len(data.records) <= max_bytes
    assert not (tmp_path / "1" / "cache").exists()


@pytest.mark.usefixtures("small_blocks", "any_disk")
async def test_offsets_by_time_and_the_special_offsets(tmp_path: Path) -> None:
    bucket = MemoryBucket()
    async with running_node(tmp_path, **in_memory(bucket)) as node, await Wire.to(node) as wire:
        await create([node])
        assert [await offset_at(wire, each) for each in (-4, -5, -6)] == [0, -1, 0]
        times = [1000 + 10 * each for each in range(30)]
        times[13] = 5000
        for first in range(0, 30, 2):
            bucket.is_full = first >= 20
            records = [Record(each, times[first + each], None, bytes(100), ()) for each in range(2)]
            await wire.ask(produce("t", encode_batch(records)), 9)
            if first % 10 == 8:
                await roll([node], "t", 1)
                await until(lambda: all(each.stored_key for each in sealed(node)[:2]))
        await configure(node, local_retention_bytes="0")
        await until(lambda: holders(node) == [set(), set(), {1}])
        assert [await offset_at(wire, each) for each in (-1, -2, -3, -4, -5, -6)] == [30, 0, 13, 20, 19, 20]
        for timestamp in (0, 1000, 1005, 1085, 1090, 1091, 1125, 1250, 5000, 5001):
            expected = next((offset for offset, each in enumerate(times) if each >= timestamp), -1)
            assert await offset_at(wire, timestamp) == expected
        bucket.is_full = False  # or the shutdown waits for its uploads


@pytest.mark.usefixtures("small_blocks", "any_disk")
async def test_committed_readers_skip_aborted_and_open_transactions(tmp_path: Path) -> None:
    async with running_node(tmp_path, **in_memory(MemoryBucket(), transaction_state_log_num_partitions=1)) as node:
        await create([node], local_retention_bytes="0")
        route, expected = Route([node]), []
        quick, slow = await WireProducer(route, "quick").init(), await WireProducer(route, "slow").init()
        for number in range(9):
            await quick.put("t", b"%d" % number * 100)
            if number % 4 == 2:
                await slow.put("t", b"aborted in a later segment")
            await quick.end(commits=number % 2 == 0)
            expected += [b"%d" % number * 100] * (number % 2 == 0)
            if number % 3 == 2:
                await roll([node], "t", 1)
        await until(lambda: not any(holders(node)))
        waiting = await route.fetch("t", 4, max_wait_ms=5000)
        assert waiting.last_stable_offset == 5
        assert [offset for offset, _ in found_in(waiting)] == [4]
        await slow.end(commits=False)
        assert await route.committed("t") == expected
        await roll([node], "t", 1)
        await only_stored([node])
        assert await route.committed("t") == expected


@pytest.mark.usefixtures("any_disk")
async def test_a_committed_reader_stops_at_an_open_transaction_in_a_segment_without_aborts(tmp_path: Path) -> None:
    async with running_node(tmp_path, **in_memory(MemoryBucket(), transaction_state_log_num_partitions=1)) as node:
        await create([node], local_retention_bytes="0")
        await put([node], "t", b"plain")
        await (await WireProducer(route := Route([node]), "open").init()).put("t", b"not committed")
        await roll([node], "t", 1)
        await only_stored([node])
        assert found_in(await route.fetch("t", 0, max_wait_ms=5000)) == [(0, b"plain")]


@pytest.mark.usefixtures("small_blocks", "any_disk")
async def test_a_share_group_reads_from_the_store(tmp_path: Path) -> None:
    async with running_node(tmp_path, **in_memory(MemoryBucket(), offsets_topic_num_partitions=1)) as node:
        await share_group([node])
        await create([node], local_retention_bytes="0")
        await write_segment([node])
        await only_stored([node])
        async with await Sharer.at(node) as sharer:
            assert [value for _, value, _ in await sharer.take(len(VALUES))] == VALUES


async def test_all_partitions_of_a_fetch_are_asked_for_at_once_and_producers_go_on(tmp_path: Path) -> None:
    bucket = MemoryBucket()
    async with running_node(tmp_path, **in_memory(bucket)) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 6, local_retention_bytes="0", retention_ms="-1")
        for index in range(6):
            await put([node], "t", b"old", partition=index)
            await roll([node], "t", 1, index)
        await until(lambda: not any(each.sealed[0].holders for each in node.image.topics_by_name["t"].partitions))
        bucket.gate.clear()
        request = fetch("t", 0, max_wait_ms=20_000)
        request.topics[0].partitions = [FetchPartition(partition=each, partition_max_bytes=999) for each in range(6)]
        wire.send(request, 12)
        await until(lambda: len(set(bucket.waiting)) == 6)
        assert await put([node], "t", b"new") == 1
        bucket.gate.set()
        answer = await wire.receive(request, 12)
        assert [(0, b"old")] in [found_in(each) for each in answer.responses[0].partitions]


@pytest.mark.usefixtures("small_blocks", "any_disk")
async def test_a_consumer_is_read_ahead_for_into_later_segments(tmp_path: Path) -> None:
    async with running_node(tmp_path, **in_memory(bucket := MemoryBucket())) as node, await Wire.to(node) as wire:
        await create([node], local_retention_bytes="0")
        for _ in range(2):
            await write_segment([node])
        await only_stored([node])
        before = node.metrics.store_downloaded_bytes
        await wire.ask(fetch("t", 0, max_wait_ms=5000), 12)
        await until(
            lambda: (
                node.metrics.store_downloaded_bytes - before
                == sum(map(len, map(bucket.objects.get, bucket.segments())))
            )
        )
        bucket.is_gone = True
        assert await consume(node, 20) == VALUES * 2


async def test_many_consumers_share_a_cache_that_stays_within_its_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(objects, "BLOCK_BYTES", 1 << 16)
    monkeypatch.setattr(reads, "BLOCK_BYTES", 1 << 16)
    values = [bytes([number]) * 40_000 for number in range(40)]
    async with running_node(tmp_path, **in_memory(MemoryBucket())) as node:
        await create([node], local_retention_bytes="0")
        await write_segment([node], values)
        await only_stored([node])
        limit = node.settings.remote_storage_cache_bytes = 250_000

        async def read_from(offset: int) -> None:
            async with await Wire.to(node) as wire:
                while offset < len(values):
                    found = found_in(only_partition(await wire.ask(fetch("t", offset, max_wait_ms=20_000), 12)))
                    assert found == list(enumerate(values))[offset:][: max(1, len(found))]
                    offset += len(found)
            assert 0 < node.object_store.cache.size_bytes <= limit

        await asyncio.gather(*map(read_from, range(0, 40, 5)))
        await until(lambda: len(list((tmp_path / "cache").iterdir())) <= 3)


async def test_the_cache_drops_what_is_read_once_and_keeps_what_is_read_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(objects, "BLOCK_BYTES", 1 << 16)
    monkeypatch.setattr(reads, "MAX_AHEAD_BYTES", 1 << 16)
    monkeypatch.setattr(cache, "MAX_PASSED_BYTES", 1 << 18)
    values = [bytes([number]) * 70_000 for number in range(20)]
    async with running_node(tmp_path, **in_memory(bucket := MemoryBucket())) as node:
        await create([node], local_retention_bytes="0")
        await write_segment([node], values)
        await only_stored([node])
        assert await consume(node, 20) == values
        assert node.object_store.cache.size_bytes < 8 * 70_000
        assert await consume(node, 20) == values
        assert node.object_store.cache.size_bytes > 20 * 70_000
        bucket.is_gone = True
        assert await consume(node, 20) == values


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EROFS, errno.EIO, errno.EMFILE], ids=errno.errorcode.get)
async def test_a_cache_that_cannot_be_written_is_reported_until_it_works_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    monkeypatch.setattr(reads, "FRESH_S", 0.0)
    async with running_node(tmp_path, **in_memory(MemoryBucket())) as node:
        await create([node], local_retention_bytes="0")
        await write_segment([node])
        await only_stored([node])
        with monkeypatch.context() as broken:
            fail_cache_writes(broken, code)
            assert await fetch_error(node) == ErrorCode.NONE
            assert await consume(node, 10) == VALUES
            assert os.strerror(code) in warnings(node)
        await write_segment([node])
        await only_stored([node])
        assert await consume(node, 20) == VALUES * 2
        assert len(list((tmp_path / "cache").iterdir())) == 1
        assert not warnings(node)


@pytest.mark.parametrize("failing", [(True,), (True, False)], ids=["every write fails", "every other write fails"])
async def test_blocks_that_cannot_be_written_stay_within_the_limit_on_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, failing: tuple[bool, ...]
) -> None:
    monkeypatch.setattr(objects, "BLOCK_BYTES", 1 << 16)
    monkeypatch.setattr(reads, "BLOCK_BYTES", 1 << 16)
    monkeypatch.setattr(cache, "MAX_MEMORY_BYTES", 250_000)
    values, fails, write = [bytes([number]) * 40_000 for number in range(40)], cycle(failing), cache.write_exactly

    def write_or_fail(*arguments: Any) -> None:
        if next(fails):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        write(*arguments)

    monkeypatch.setattr(cache, "write_exactly", write_or_fail)
    async with running_node(tmp_path, **in_memory(MemoryBucket())) as node:
        await create([node], local_retention_bytes="0")
        await write_segment([node], values)
        await only_stored([node])
        used_bytes = []

        async def read_from(offset: int) -> None:
            async with await Wire.to(node) as wire:
                while offset < len(values):
                    data = only_partition(await wire.ask(fetch("t", offset, max_wait_ms=20_000), 12))
                    assert not data.error_code
                    found = found_in(data)
                    assert found == list(enumerate(values))[offset:][: max(1, len(found))]
                    offset += len(found)
                    used_bytes.append(node.object_store.cache.memory_bytes)

        await asyncio.gather(*map(read_from, range(0, 40, 4)))
        assert 0 < max(used_bytes) <= 250_000


async def test_one_response_copies_only_a_limited_amount_from_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reads, "MAX_COPIED_BYTES", 2500)
    fail_cache_writes(monkeypatch)
    async with running_node(tmp_path, **in_memory(MemoryBucket())) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 4, local_retention_bytes="0", retention_ms="-1")
        for index in range(4):
            await put([node], "t", bytes(1000), partition=index)
            await roll([node], "t", 1, index)
        await until(lambda: not any(each.sealed[0].holders for each in node.image.topics_by_name["t"].partitions))

        async def count_served(*indexes: int) -> int:
            request = fetch("t", 0, max_wait_ms=20_000)
            request.topics[0].partitions = [FetchPartition(partition=at, partition_max_bytes=9999) for at in indexes]
            return sum(bool(each.records) for each in (await wire.ask(request, 12)).responses[0].partitions)

        assert [await count_served(index) for index in range(4)] == [1] * 4
        assert [await count_served(0, 1, 2, 3), await count_served(2, 3)] == [2, 2]


async def test_a_store_that_is_gone_or_damaged_gives_a_retriable_error_and_says_why(tmp_path: Path) -> None:
    bucket = MemoryBucket()
    async with running_node(tmp_path, **in_memory(bucket)) as node:
        await create([node], local_retention_bytes="0")
        await write_segment([node])
        await only_stored([node])
    bucket.is_gone = True
    async with running_node(tmp_path, **in_memory(bucket)) as node, await Wire.to(node) as wire:
        assert await fetch_error(node) == ErrorCode.KAFKA_STORAGE_ERROR
        assert "the object store can't be read: the store is gone" in warnings(node)
        assert not node.monitoring.readiness.unready()
        assert not only_partition(await wire.ask(produce("t", batch_of(b"new")), 9)).error_code
        await roll([node], "t", 1)
        (key,) = bucket.segments()
        whole = bucket.objects[key]
        bucket.objects[key], bucket.is_gone = whole[:100] + b"?" + whole[101:], False
        assert await fetch_error(node, 1) == ErrorCode.KAFKA_STORAGE_ERROR
        assert "is damaged after byte 0" in warnings(node)
        bucket.objects[key] = whole
        assert await consume(node, 11) == [*VALUES, b"new"]
        await stored([node])
        await until(lambda: not warnings(node))
