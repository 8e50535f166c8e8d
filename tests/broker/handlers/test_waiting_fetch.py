"""Waiting fetches: min_bytes, max_wait_ms, and what wakes them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, running_node
from support.waiting import until
from support.wire.producing import put_zeros
from support.wire.reading import found_in, only_partition

from walrusmq.broker.node import Node
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from walrusmq.segments.rollover_reason import RolloverReason

FOREVER_MS = 200_000
BATCH = len(batch_of(bytes(1000)))
MIB = 1 << 20


@asynccontextmanager
async def a_node(folder: Path, **given: Any) -> AsyncIterator[tuple[Node, Wire, Wire]]:
    """A node with a topic ``t`` of three partitions, a connection that writes and one that reads."""
    async with running_node(folder, **given) as node, await Wire.to(node) as writer, await Wire.to(node) as reader:
        await create_topic(writer, "t", 3)
        yield node, writer, reader


def from_all(offset: int, **how: Any) -> FetchRequest:
    """All three partitions from one offset."""
    wanted = [FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=MIB) for index in range(3)]
    return FetchRequest(topics=[FetchTopic(topic="t", partitions=wanted)], **how)


async def test_a_fetch_returns_as_soon_as_one_of_its_partitions_has_records(tmp_path: Path) -> None:
    async with a_node(tmp_path) as (node, writer, reader):
        request = from_all(0, max_wait_ms=FOREVER_MS, min_bytes=1)
        reader.send(request, 11)
        await until(lambda: node.services.fetches.waiting)
        await put_zeros(writer, partition=2)
        parts = (await reader.receive(request, 11)).responses[0].partitions
        assert [(part.high_watermark, len(found_in(part))) for part in parts] == [(0, 0), (0, 0), (1, 1)]
        assert not node.services.fetches.waiting


async def test_min_bytes_counts_across_all_partitions(tmp_path: Path) -> None:
    async with a_node(tmp_path) as (node, writer, reader):
        request = from_all(0, max_wait_ms=FOREVER_MS, min_bytes=3 * BATCH)
        reader.send(request, 11)
        await until(lambda: node.services.fetches.waiting)
        for partition in (0, 1):
            await put_zeros(writer, partition=partition)
        assert node.services.fetches.waiting
        await put_zeros(writer, partition=0)
        parts = (await reader.receive(request, 11)).responses[0].partitions
        assert [len(found_in(part)) for part in parts] == [2, 1, 0]


@pytest.mark.parametrize("how", [{"max_wait_ms": 0, "min_bytes": MIB}, {"max_wait_ms": FOREVER_MS, "min_bytes": 0}])
async def test_a_fetch_returns_at_once_if_max_wait_or_min_bytes_is_zero(tmp_path: Path, how: dict[str, int]) -> None:
    async with a_node(tmp_path) as (_, _, reader):
        assert found_in(only_partition(await reader.ask(fetch("t", 0, **how), 12))) == []


async def test_reaching_a_size_limit_satisfies_min_bytes(tmp_path: Path) -> None:
    """fetch.min.bytes may equal max.partition.fetch.bytes. Kafka then cuts its response in the middle of a batch."""

    async with a_node(tmp_path) as (_, writer, reader):
        for _ in range(3):
            await put_zeros(writer, size=600_000)
        for more in ({"partition_max_bytes": MIB}, {"max_bytes": MIB}):
            request = fetch("t", 0, max_wait_ms=FOREVER_MS, min_bytes=MIB, **more)
            assert len(found_in(only_partition(await reader.ask(request, 12)))) == 1
        await put_zeros(writer, partition=1, size=600_000)
        request = from_all(0, max_wait_ms=FOREVER_MS, min_bytes=2 * MIB, max_bytes=2 * MIB)
        parts = (await reader.ask(request, 11)).responses[0].partitions
        assert [len(found_in(part)) for part in parts] == [1, 1, 0]


async def test_a_fetch_does_not_wait_at_the_end_of_a_sealed_segment(tmp_path: Path) -> None:
    async with a_node(tmp_path) as (node, writer, reader):
        await put_zeros(writer)
        await node.rollovers.begin(node.led.by_name["t"][0], RolloverReason.MANUAL)
        await put_zeros(writer)
        request = fetch("t", 0, max_wait_ms=FOREVER_MS, min_bytes=MIB)
        assert [offset for offset, _ in found_in(only_partition(await reader.ask(request, 12)))] == [0]


async def test_deleting_a_topic_wakes_its_waiting_fetches(tmp_path: Path) -> None:
    async with a_node(tmp_path) as (node, writer, reader), await Wire.to(node) as by_id:
        named = fetch("t", 0, max_wait_ms=FOREVER_MS)
        identified = fetch("t", 0, max_wait_ms=FOREVER_MS)
        identified.topics[0].topic_id = node.image.topics_by_name["t"].id
        reader.send(named, 12)
        by_id.send(identified, 13)
        await until(lambda: len(node.services.fetches.waiting) == 2)
        await writer.ask(DeleteTopicsRequest(topics=[DeleteTopicState(name="t")], timeout_ms=10_000), 6)
        data = only_partition(await reader.receive(named, 12))
        assert data.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        data = only_partition(await by_id.receive(identified, 13))
        assert data.error_code == ErrorCode.UNKNOWN_TOPIC_ID
        assert not node.services.fetches.waiting


async def test_a_fetch_that_names_a_partition_twice_is_woken_once(tmp_path: Path) -> None:
    async with a_node(tmp_path) as (node, writer, reader):
        request = fetch("t", 0, max_wait_ms=FOREVER_MS)
        request.topics += fetch("t", 0).topics
        reader.send(request, 12)
        await until(lambda: node.services.fetches.waiting)
        await put_zeros(writer)
        answer = await reader.receive(request, 12)
        assert sum(len(found_in(part)) for topic in answer.responses for part in topic.partitions) == 1
        await put_zeros(writer)
        assert not node.services.fetches.waiting
        assert found_in(only_partition(await reader.ask(fetch("t", 1), 12)))


async def test_one_append_wakes_all_waiting_fetches(tmp_path: Path) -> None:
    async with a_node(tmp_path) as (node, writer, _):
        readers = [await Wire.to(node) for _ in range(50)]
        for reader in readers:
            reader.send(fetch("t", 0, max_wait_ms=FOREVER_MS), 12)
        await until(lambda: len(node.services.fetches.waiting) == 50)
        await put_zeros(writer)
        for reader in readers:
            assert len(found_in(only_partition(await reader.receive(fetch("t", 0), 12)))) == 1
            reader.writer.close()
        partition = node.led.by_name["t"][0]
        await until(lambda: not partition._watchers)  # they last as long as their connections


@pytest.mark.parametrize(("package", "connect"), [("handlers", Wire.to), ("gateway", Wire.through)])
async def test_the_largest_possible_max_wait_is_accepted_and_capped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, package: str, connect: Any
) -> None:
    async with a_node(tmp_path, gateway_listen=0) as (node, writer, _), await connect(node) as reader:
        reader.send(fetch("t", 0, max_wait_ms=2**31 - 1), 12)
        await until(lambda: node.services.fetches.waiting)
        await put_zeros(writer)
        assert found_in(only_partition(await reader.receive(fetch("t", 0), 12)))
        monkeypatch.setattr(f"walrusmq.broker.{package}.fetch.MAX_WAIT_MS", 10)
        data = only_partition(await reader.ask(fetch("t", 1, max_wait_ms=2**31 - 1), 12))
        assert (data.error_code, found_in(data)) == (0, [])


@pytest.mark.parametrize("stored", [0, 1])
@pytest.mark.parametrize(("min_bytes", "wait_s"), [(3 * BATCH, 2), (3 * BATCH + 1, 10)])
@pytest.mark.medium
async def test_a_fetch_waits_for_exactly_its_min_bytes_or_its_max_wait(
    virtual_time, tmp_path, stored, min_bytes, wait_s
):
    async with a_node(tmp_path) as (_, writer, reader):
        for _ in range(1 + stored):
            await put_zeros(writer)
        request = from_all(0, max_wait_ms=10_000, min_bytes=min_bytes)
        began_s = virtual_time.elapsed_s
        reader.send(request, 11)

        for _ in range(2 - stored):
            await asyncio.sleep(2 / (2 - stored))
            await put_zeros(writer)
        parts = (await reader.receive(request, 11)).responses[0].partitions

        assert [len(found_in(part)) for part in parts] == [3, 0, 0]
        assert virtual_time.elapsed_s - began_s == pytest.approx(wait_s, abs=0.1)
