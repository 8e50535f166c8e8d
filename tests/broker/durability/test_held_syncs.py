"""While a sync is blocked, no unsynced record is acknowledged or visible. Afterwards they all arrive in order."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.waiting import until
from support.wire.producing import put
from support.wire.reading import ask_offset, found_in, only_partition, read_all

from walrusmq.broker.node import Node
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from walrusmq.protocol.messages.metadata import MetadataRequest
from walrusmq.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from walrusmq.protocol.records.batch import Producer
from walrusmq.runtime.timing.waits import DEADLINE_GRAIN_S

LATEST = -1
ROUND_TRIPS = 20
"""After this many round trips, any response that was ready has been sent."""
HELLO = ApiVersionsRequest(client_software_name="test", client_software_version="1")


@asynccontextmanager
async def node_on_a_disk(
    folder: Path, fsync: str = "batch", **configs: Any
) -> AsyncIterator[tuple[Node, CrashDisk, Wire]]:
    """A node with a topic ``t``, a disk that can be paused, and a connection for an observer."""
    disk = CrashDisk(folder)
    async with running_node(folder, files=disk, fsync=fsync) as node, await Wire.to(node) as observer:
        await create_topic(observer, "t", 2, **configs)
        yield node, disk, observer


async def latest(wire: Wire, topic: str = "t") -> int:
    """The latest offset, where a new consumer would start."""
    offset: int = (await ask_offset(wire, LATEST, topic)).offset
    return offset


async def sees_nothing(observer: Wire, after: int = 0) -> None:
    """Assert over several round trips that no record of ``t-0`` is visible from this offset on."""
    for _ in range(ROUND_TRIPS):
        data = only_partition(await observer.ask(fetch("t", after), 12))
        assert (data.error_code, data.high_watermark, data.last_stable_offset, found_in(data)) == (0, after, after, [])
        assert await latest(observer) == after


@pytest.mark.parametrize(("partitions", "batch_bytes"), [(200, 10), (6, 900_000)])
async def test_long_produce_requests_are_appended_in_order_without_waiting_for_each_others_syncs(
    tmp_path: Path, partitions: int, batch_bytes: int
) -> None:
    def request() -> ProduceRequest:
        data = [PartitionProduceData(index=i, records=batch_of(bytes(batch_bytes))) for i in range(partitions)]
        return ProduceRequest(
            acks=-1, timeout_ms=60_000, topic_data=[TopicProduceData(name="many", partition_data=data)]
        )

    async with node_on_a_disk(tmp_path) as (node, disk, observer), await Wire.to(node) as wire:
        await create_topic(observer, "many", partitions)
        with disk.held("fdatasync"):
            for _ in range(3):
                wire.send(request(), 9)
            await until(lambda: node.metrics.entries_appended == 3 * partitions)
        for number in range(3):
            (topic,) = (await wire.receive(request(), 9)).responses
            assert {(part.error_code, part.base_offset) for part in topic.partition_responses} == {(0, number)}


@pytest.mark.parametrize(("fsync", "configs"), [("batch", {}), ("never", {"flush_messages": "1"})])
@pytest.mark.parametrize("acks", [1, -1])
@pytest.mark.parametrize("earlier", [0, 2], ids=["decoded", "fast path"])
async def test_records_are_only_acknowledged_and_visible_after_their_sync(
    tmp_path: Path, earlier: int, acks: int, fsync: str, configs: dict[str, str]
) -> None:
    async with node_on_a_disk(tmp_path, fsync, **configs) as (node, disk, observer), await Wire.to(node) as wire:
        for number in range(earlier):
            await wire.ask(produce("t", batch_of(b"%d" % number), acks=acks), 9)
        with disk.held("fdatasync"):
            for number in range(earlier, 50):
                wire.send(produce("t", batch_of(b"%d" % number), acks=acks), 9)
            await until(lambda: node.metrics.entries_appended == 50)
            first = asyncio.create_task(wire.receive(produce("t", None), 9))
            await sees_nothing(observer, earlier)
            assert not first.done()
        for number in range(earlier, 50):
            part = only_partition(await (first if number == earlier else wire.receive(produce("t", None), 9)))
            assert (part.error_code, part.base_offset) == (0, number)
        assert await read_all(observer, "t") == [(number, b"%d" % number) for number in range(50)]


async def test_acks_0_does_not_block_but_is_only_visible_after_the_sync(tmp_path: Path) -> None:
    async with node_on_a_disk(tmp_path) as (node, disk, observer), await Wire.to(node) as wire:
        with disk.held("fdatasync"):
            for number in range(10):
                wire.send(produce("t", batch_of(b"%d" % number), acks=0), 9)
            assert (await wire.ask(HELLO, 3)).error_code == 0
            assert node.metrics.entries_appended == 10
            await sees_nothing(observer)
        await until(lambda: node.led.by_name["t"][0].high_watermark == 10)
        assert len(await read_all(observer, "t")) == 10


async def test_a_waiting_fetch_is_woken_by_the_sync_not_by_the_append(tmp_path: Path) -> None:
    async with (
        node_on_a_disk(tmp_path) as (node, disk, observer),
        await Wire.to(node) as wire,
        await Wire.to(node) as consumer,
    ):
        consumer.send(fetch("t", 0, max_wait_ms=100_000), 12)
        await until(lambda: node.services.fetches.waiting)
        with disk.held("fdatasync"):
            wire.send(produce("t", batch_of(b"x")), 9)
            await until(lambda: node.metrics.entries_appended)
            await sees_nothing(observer)
            assert len(node.services.fetches.waiting) == 1
        data = only_partition(await consumer.receive(fetch("t", 0), 12))
        assert (data.high_watermark, found_in(data)) == (1, [(0, b"x")])


@pytest.mark.parametrize("earlier", [0, 2], ids=["decoded", "fast path"])
async def test_a_retry_is_not_acknowledged_before_the_original_is_synced(tmp_path: Path, earlier: int) -> None:
    async with (
        node_on_a_disk(tmp_path) as (node, disk, observer),
        await Wire.to(node) as first,
        await Wire.to(node) as second,
    ):
        for _ in range(earlier):
            await second.ask(produce("t", batch_of(b"x")), 9)
        batch = batch_of(b"once", producer=Producer(7, 0, 0))
        with disk.held("fdatasync"):
            first.send(produce("t", batch), 9)
            await until(lambda: node.metrics.entries_appended > earlier)
            repeat = asyncio.create_task(second.ask(produce("t", batch), 9))
            await sees_nothing(observer, earlier)
            assert not repeat.done()
        for answer in (await first.receive(produce("t", None), 9), await repeat):
            part = only_partition(answer)
            assert (part.error_code, part.base_offset) == (0, earlier)
        assert (await read_all(observer, "t"))[earlier:] == [(earlier, b"once")]


async def test_a_request_is_answered_once_its_last_partition_is_synced(tmp_path: Path) -> None:
    async with node_on_a_disk(tmp_path) as (node, disk, observer), await Wire.to(node) as wire:
        request = produce("t", batch_of(b"zero"))
        request.topic_data[0].partition_data += produce("t", batch_of(b"one"), partition=1).topic_data[0].partition_data
        with disk.held("fdatasync"):
            answer = asyncio.create_task(wire.ask(request, 9))
            await until(lambda: node.metrics.entries_appended == 2)
            await sees_nothing(observer)
            assert not answer.done()
        parts = (await answer).responses[0].partition_responses
        assert [(part.index, part.error_code, part.base_offset) for part in parts] == [(0, 0, 0), (1, 0, 0)]


async def test_a_request_that_times_out_during_the_sync_is_still_stored(tmp_path: Path) -> None:
    async with node_on_a_disk(tmp_path) as (node, disk, observer), await Wire.to(node) as wire:
        with disk.held("fdatasync"):
            part = only_partition(await wire.ask(produce("t", batch_of(b"late"), timeout_ms=50), 9))
            assert (part.error_code, part.base_offset) == (7, -1)
            await sees_nothing(observer)
        await until(lambda: node.led.by_name["t"][0].high_watermark == 1)
        assert await read_all(observer, "t") == [(0, b"late")]


async def test_a_timeout_of_zero_still_waits_for_the_sync(tmp_path: Path) -> None:
    """In Kafka, the timeout only applies to other replicas."""

    async with node_on_a_disk(tmp_path) as (node, disk, _), await Wire.to(node) as wire:
        for offset in range(4):  # the last two take the fast path
            with disk.held("fdatasync"):
                answer = asyncio.create_task(wire.ask(produce("t", batch_of(b"x"), timeout_ms=0), 9))
                looked_at_deadlines_s = time.monotonic() + 2 * DEADLINE_GRAIN_S
                await until(lambda: time.monotonic() > looked_at_deadlines_s)  # noqa: B023
            part = only_partition(await answer)
            assert (part.error_code, part.base_offset) == (0, offset)


async def test_a_new_topic_is_only_acknowledged_and_visible_after_the_metadata_sync(tmp_path: Path) -> None:
    async with node_on_a_disk(tmp_path) as (node, disk, observer), await Wire.to(node) as wire:
        with disk.held("fdatasync"):
            topic = CreatableTopic(name="new", num_partitions=1, replication_factor=1)
            made = asyncio.create_task(wire.ask(CreateTopicsRequest(topics=[topic], timeout_ms=10_000), 7))
            for _ in range(ROUND_TRIPS):
                answer = await observer.ask(MetadataRequest(topics=None), 12)
                assert [topic.name for topic in answer.topics] == ["t"]
            assert not made.done()
        assert (await made).topics[0].error_code == 0
        await put(wire, b"x", topic="new")


async def test_many_connections_share_a_few_syncs(tmp_path: Path) -> None:
    async with node_on_a_disk(tmp_path) as (node, disk, _):
        wires = [await Wire.to(node) for _ in range(32)]
        with disk.held("fdatasync"):
            for wire in wires:
                wire.send(produce("t", batch_of(b"x")), 9)
            await until(lambda: node.metrics.entries_appended == 32)
            before = node.store.counters.syncs
        answers = [only_partition(await wire.receive(produce("t", None), 9)) for wire in wires]
        assert {answer.error_code for answer in answers} == {0}
        assert sorted(answer.base_offset for answer in answers) == list(range(32))
        assert node.store.counters.syncs - before <= 3
        for wire in wires:
            wire.writer.close()
