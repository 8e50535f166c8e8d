"""A Produce request with the same prefix as the previous one gets the same result as if it were fully decoded."""

import asyncio
import struct
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node
from support.wire.group_members import commit, make_coordinator
from support.wire.reading import only_partition

from walrusmq.broker.handlers import produce as handler
from walrusmq.broker.handlers.context import MAX_PRODUCE_KINDS
from walrusmq.broker.handlers.records.produce_fast_path import MIN_WAIT_S
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.frames import encode_request
from walrusmq.protocol.messages.produce import ProduceRequest, TopicProduceData

INNER = batch_of(b"inner")


def start(version: int) -> bytes:
    """The bytes of a request, up to the size of its batch."""
    encoded = encode_request(produce("t", b""), version, 1, "c")[4:]
    return encoded[:-4]  # a four-byte size, or a one-byte size and three empty sets of tagged fields


def framed(body: bytes) -> bytes:
    return struct.pack(">i", len(body)) + body


async def error_code(wire: Wire, body: bytes, version: int) -> int:
    wire.writer.write(framed(body))
    answer = await wire.receive(ProduceRequest(), version)
    code: int = answer.responses[0].partition_responses[0].error_code
    return code


async def warm_up(wire: Wire, version: int) -> None:
    """Create the topic, and store three batches. The third is the first to take the fast path."""
    await create_topic(wire, "t")
    wire.client_id = "c"
    for _ in range(3):
        assert only_partition(await wire.ask(produce("t", INNER), version)).error_code == 0


async def test_trailing_bytes_do_not_shift_the_batch_of_the_next_request(tmp_path: Path) -> None:
    """The first request has four extra bytes, so the four bytes after its batch size could be mistaken for it."""

    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await warm_up(wire, 8)
        size = struct.pack(">i", len(INNER))
        first = start(8) + size + size + bytes(len(INNER) - 4) + bytes(4)
        second = start(8) + size + size + INNER
        assert await error_code(wire, first, 8) == ErrorCode.CORRUPT_MESSAGE
        assert await error_code(wire, second, 8) == ErrorCode.CORRUPT_MESSAGE
        assert node.led.by_name["t"][0].log_end_offset == 3


@pytest.mark.parametrize("version", [9, 12])
async def test_tagged_fields_do_not_shift_the_batch_of_the_next_request(version: int, tmp_path: Path) -> None:
    """The first request ends in the usual three zeros, but the first zero belongs to a tagged field."""

    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await warm_up(wire, version)
        ones = bytes([70])  # a compact size of 69 bytes, wherever it is read
        first = start(version) + ones * 70 + b"\x01\x07\x01\0\0\0"
        assert await error_code(wire, first, version) != 0
        second = start(version) + ones * 3 + bytes([len(INNER) + 1]) + INNER + bytes(3)
        wire.writer.write(framed(second))
        await wire.reader.read(1)  # a response, or EOF
        assert node.led.by_name["t"][0].log_end_offset == 3


@pytest.mark.parametrize("version", [7, 8, 9, 12])
async def test_repeated_requests_can_have_batches_of_any_size(version: int, tmp_path: Path) -> None:
    """A compact size takes one to three bytes. The bytes before it stay the same."""

    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        sizes = [1, 50, 60, 61, 16_300, 16_400, 3, 0, 70_000, 59]
        for offset, size in enumerate(sizes):
            wire.send(produce("t", batch_of(bytes(size))), version)
            answer = await wire.receive(ProduceRequest(), version)
            assert answer.responses[0].partition_responses[0].base_offset == offset
        assert node.led.by_name["t"][0].log_end_offset == len(sizes)
        (connection,) = node.listener.connections
        assert connection.fast_path is not None


@pytest.mark.parametrize("version", [7, 9, 13])
async def test_keyed_traffic_is_not_decoded_and_each_answer_names_its_partition(
    version: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("walrusmq.segments.leader.partition.SLOW_WRITE_S", 3600)  # a slow write queues later batches
    disk = CrashDisk(tmp_path)
    async with running_node(tmp_path, files=disk) as node, await Wire.to(node) as wire:
        topic_id = await create_topic(wire, "t", 6)

        async def send(index: int, batch: bytes = INNER) -> tuple[int, int, int]:
            request = produce("t", batch, partition=index)
            request.topic_data[0].topic_id = topic_id
            part = only_partition(await wire.ask(request, version))
            return part.index, part.error_code, part.base_offset

        for offset in 0, 1:  # a partition's first batch waits for its file, and the second finds the way clear
            assert [await send(index) for index in range(6)] == [(index, 0, offset) for index in range(6)]
        for index in -1, 6:
            assert await send(index) == (index, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, -1)
        monkeypatch.delattr(handler, "append_each")  # a request that reached the handler would now fail
        assert [await send(index) for index in (3, 0, 3, 5)] == [(3, 0, 2), (0, 0, 2), (3, 0, 3), (5, 0, 2)]
        assert await send(2, INNER[:-1] + b"?") == (2, ErrorCode.CORRUPT_MESSAGE, -1)
        disk.fail("fdatasync", path="/topics/")
        assert await send(4) == (4, ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND, -1)


async def test_repeated_requests_cannot_write_to_an_internal_topic(tmp_path: Path) -> None:
    async with running_node(tmp_path, offsets_topic_num_partitions=1) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        assert await commit(wire, "g", 3) == 0
        for _ in range(4):
            answer = only_partition(await wire.ask(produce("__consumer_offsets", INNER), 9))
            assert answer.error_code == ErrorCode.INVALID_TOPIC_EXCEPTION


@pytest.mark.parametrize(("timeout_ms", "wait_s"), [(0, MIN_WAIT_S), (2500, 2.5), (40_000, 40)])
@pytest.mark.medium
async def test_each_response_that_waits_for_a_sync_times_out_by_its_own_request(
    virtual_time, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, timeout_ms: int, wait_s: float
) -> None:
    request, held, waits_s = produce("t", INNER, timeout_ms=timeout_ms), [], []
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        for _ in range(3):
            await wire.ask(request, 9)
        monkeypatch.delattr(handler, "append_each")  # a request that reached the handler would now fail
        monkeypatch.setattr("support.nodes.embedded.PATIENCE_S", 100)

        with monkeypatch.context() as patched:
            patched.setattr(node.store.resources.commit, "request", lambda *sync: held.append(sync))
            for _ in range(2):
                began_s = virtual_time.elapsed_s
                wire.send(request, 9)
                await asyncio.sleep(0.75)
                wire.send(request, 9)
                for _ in range(2):
                    assert only_partition(await wire.receive(request, 9)).error_code == ErrorCode.REQUEST_TIMED_OUT
                    waits_s.append(virtual_time.elapsed_s - began_s)
        for sync in held:
            node.store.resources.commit.request(*sync)

        assert waits_s == pytest.approx([wait_s, wait_s + 0.75] * 2, abs=0.3)
        assert (node.metrics.entries_appended, node.metrics.bytes_appended) == (7, 7 * len(INNER))
        assert only_partition(await wire.ask(request, 9)).base_offset == 7


@pytest.mark.medium
async def test_a_connection_remembers_its_last_few_kinds_of_request(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        (connection,) = node.listener.connections

        async def gets_fast_path(kind: int) -> bool:
            await wire.ask(produce("t", INNER, timeout_ms=10_000 + kind), 9)
            return connection.fast_path is not None

        kinds = range(MAX_PRODUCE_KINDS)
        assert not any([await gets_fast_path(kind) for kind in kinds])
        assert all([await gets_fast_path(kind) for kind in kinds])
        assert [await gets_fast_path(kind) for kind in (MAX_PRODUCE_KINDS, 1, 0)] == [False, True, False]


@pytest.mark.medium
async def test_only_a_plain_request_with_one_batch_for_a_led_topic_gets_a_fast_path(tmp_path: Path) -> None:
    usual = produce("t", INNER)
    (topic,) = usual.topic_data
    two_batches = TopicProduceData(name="t", partition_data=topic.partition_data * 2)
    longest_id = "x" * handler.MAX_CACHED_ID_LENGTH
    cases = [
        (usual, 7, True),
        (usual, 6, False),
        (produce("t", INNER, acks=2), 9, False),
        (ProduceRequest(acks=1, topic_data=[topic, topic]), 9, False),
        (ProduceRequest(acks=1, topic_data=[two_batches]), 9, False),
        (ProduceRequest(acks=1, topic_data=[topic], transactional_id=longest_id), 9, True),
        (ProduceRequest(acks=1, topic_data=[topic], transactional_id=longest_id + "x"), 9, False),
        (produce("t", None), 9, False),
        (produce("unknown", INNER), 9, False),
    ]

    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        (connection,) = node.listener.connections
        for request, version, is_fast in cases:
            for _ in range(2):
                await wire.ask(request, version)
            assert (connection.fast_path is not None) == is_fast, request
