"""Produce over the wire: how batches are stored, and the errors for those that are rejected."""

import random
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.timing.clocks import MovedClock
from support.wire.reading import only_partition, read_all

from walrusmq.broker.metadata.commands import MoveLogStart, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.node import Node
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from walrusmq.protocol.records.batch import Record, decode_batches, encode_batch
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import CONTROL, TRANSACTIONAL

NOW_MS = 1_700_000_000_000
HOUR_MS = 3_600_000
VERSIONS = range(3, 14)
FIRST_VERSION_WITH_IDS = 13
UNKNOWN_ID = bytes(range(16))


@asynccontextmanager
async def on_a_node(folder: Path, **given: Any) -> AsyncIterator[tuple[Node, Wire]]:
    """A node whose clock is stopped at NOW_MS, with a topic ``t`` of three partitions."""
    async with running_node(folder, clock=MovedClock(NOW_MS), **given) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 3)
        yield node, wire


async def ask(wire: Wire, batch: bytes | None, topic: str = "t", version: int = 12, **how: Any) -> Any:
    """The answer for one batch."""
    return only_partition(await wire.ask(produce(topic, batch, **how), version))


def by_id(topic_id: bytes, batch: bytes, partition: int = 0) -> ProduceRequest:
    data = TopicProduceData(topic_id=topic_id, partition_data=[PartitionProduceData(index=partition, records=batch)])
    return ProduceRequest(acks=-1, timeout_ms=10_000, topic_data=[data])


@pytest.mark.parametrize("acks", [1, -1])
async def test_batches_get_consecutive_offsets(tmp_path: Path, acks: int) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        for expected in (0, 3, 6):
            part = await ask(wire, batch_of(b"a", b"b", b"c"), acks=acks)
            assert (part.error_code, part.base_offset) == (0, expected)
            assert (part.log_append_time_ms, part.log_start_offset) == (-1, 0)
        assert [value for _, value in await read_all(wire, "t")] == [b"a", b"b", b"c"] * 3


@pytest.mark.parametrize("version", VERSIONS)
async def test_every_version_appends(tmp_path: Path, version: int) -> None:
    async with on_a_node(tmp_path) as (node, wire):
        request = produce("t", batch_of(b"x"))
        if version >= FIRST_VERSION_WITH_IDS:
            request = by_id(node.image.topics_by_name["t"].id, batch_of(b"x"))
        answer = await wire.ask(request, version)
        part = only_partition(answer)
        assert (part.error_code, part.base_offset) == (0, 0)
        assert await read_all(wire, "t") == [(0, b"x")]


async def test_a_batch_is_stored_unchanged_except_for_its_offset_and_epoch(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        sent = [
            encode_batch([Record(0, NOW_MS, b"key", b"x" * 1000, (("h", b"1"), ("n", None)))], codec=codec)
            for codec in (Codec.NONE, Codec.GZIP, Codec.SNAPPY, Codec.LZ4, Codec.ZSTD)
        ]
        for offset, batch in enumerate(sent):
            assert (await ask(wire, batch)).base_offset == offset
        stored = bytes(only_partition(await wire.ask(fetch("t", 0), 12)).records)
        patched = [struct.pack(">q", offset) + batch[8:12] + bytes(4) + batch[16:] for offset, batch in enumerate(sent)]
        assert stored == b"".join(patched)


async def test_a_topic_is_writable_as_soon_as_it_is_created(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (node, wire), await Wire.to(node) as other:
        for number in range(20):
            await create_topic(wire, f"new-{number}")
            assert (await ask(other, batch_of(b"x"), f"new-{number}")).error_code == 0


async def test_each_partition_has_its_own_answer(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        broken = bytearray(batch_of(b"broken"))
        broken[-1] ^= 1
        request = ProduceRequest(
            acks=-1,
            timeout_ms=10_000,
            topic_data=[
                TopicProduceData(
                    name="t",
                    partition_data=[
                        PartitionProduceData(index=1, records=batch_of(b"good")),
                        PartitionProduceData(index=7, records=batch_of(b"nowhere")),
                        PartitionProduceData(index=2, records=bytes(broken)),
                    ],
                ),
                TopicProduceData(
                    name="unknown", partition_data=[PartitionProduceData(index=0, records=batch_of(b"nowhere"))]
                ),
            ],
        )
        answer = await wire.ask(request, 9)
        assert [(topic.name, part.index, part.error_code, part.base_offset)
                for topic in answer.responses for part in topic.partition_responses] == [
            ("t", 1, 0, 0),
            ("t", 7, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, -1),
            ("t", 2, ErrorCode.CORRUPT_MESSAGE, -1),
            ("unknown", 0, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, -1),
        ]  # fmt: skip
        assert await read_all(wire, "t", partition=1) == [(0, b"good")]


async def test_the_last_batch_wins_for_a_duplicate_partition(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        request = produce("t", batch_of(b"first"))
        request.topic_data += produce("t", batch_of(b"second")).topic_data
        part = only_partition(await wire.ask(request, 9))
        assert (part.error_code, part.base_offset) == (0, 0)
        assert await read_all(wire, "t") == [(0, b"second")]


async def test_an_empty_request_gets_an_empty_answer(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        assert (await wire.ask(ProduceRequest(acks=-1, timeout_ms=1), 9)).responses == []


async def test_an_unknown_topic_id_and_an_unknown_partition_get_different_errors(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (node, wire):
        known = node.image.topics_by_name["t"].id
        for request, error in (
            (by_id(UNKNOWN_ID, batch_of(b"x")), ErrorCode.UNKNOWN_TOPIC_ID),
            (by_id(known, batch_of(b"x"), 9), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        ):
            assert only_partition(await wire.ask(request, 13)).error_code == error


@pytest.mark.parametrize("acks", [2, -2, 32767])
async def test_invalid_acks_are_rejected(tmp_path: Path, acks: int) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        part = await ask(wire, batch_of(b"x"), acks=acks)
        assert (part.error_code, part.base_offset) == (ErrorCode.INVALID_REQUIRED_ACKS, -1)
        assert await read_all(wire, "t") == []


def changed(place: int, value: int) -> bytes:
    """A batch with one byte of its header changed, which its checksum doesn't cover or no longer matches."""
    batch = bytearray(batch_of(b"x"))
    batch[place] = value
    return bytes(batch)


@pytest.mark.parametrize(
    ("batch", "error"),
    [
        (None, ErrorCode.INVALID_RECORD),
        (batch_of(b"1") + batch_of(b"2"), ErrorCode.INVALID_RECORD),
        (changed(40, 1), ErrorCode.CORRUPT_MESSAGE),
        (changed(16, 5), ErrorCode.CORRUPT_MESSAGE),
        (batch_of(b"x")[:40], ErrorCode.INVALID_RECORD),
        (encode_batch([Record(0, NOW_MS, None, b"x")], flags=CONTROL), ErrorCode.INVALID_RECORD),
        (
            encode_batch([Record(0, NOW_MS, None, b"x")], flags=TRANSACTIONAL),
            ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        ),
        (encode_batch([]), ErrorCode.INVALID_RECORD),
    ],
    ids=["null", "two", "changed", "of magic 5", "cut off", "control", "transactional", "empty"],
)
async def test_an_invalid_batch_is_rejected_and_nothing_is_stored(
    tmp_path: Path, batch: bytes | None, error: ErrorCode
) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        part = await ask(wire, batch)
        assert (ErrorCode(part.error_code), part.base_offset) == (error, -1)
        assert part.error_message
        assert (await ask(wire, batch_of(b"good"))).base_offset == 0
        assert await read_all(wire, "t") == [(0, b"good")]


@pytest.mark.parametrize("codec", [Codec.NONE, Codec.GZIP])
async def test_a_batch_above_the_topics_limit_is_refused_and_nothing_is_stored(tmp_path: Path, codec: Codec) -> None:
    """``max.message.bytes`` applies to the batch as it was sent."""

    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "small", max_message_bytes=str(50 << 10))
        batch = batch_of(random.Random(9).randbytes(10 << 20), codec=codec)
        assert len(batch) > 50 << 10
        part = await ask(wire, batch, "small")
        assert (part.error_code, part.base_offset) == (ErrorCode.MESSAGE_TOO_LARGE, -1)
        assert await read_all(wire, "small") == []
        assert (await ask(wire, batch_of(bytes(50_000)), "small")).error_code == 0
        assert (await ask(wire, batch_of(bytes(10 << 20), codec=Codec.GZIP), "small")).error_code == 0, "it is small"


async def test_zstd_is_rejected_before_version_7(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        batch = batch_of(b"x", codec=Codec.ZSTD)
        assert (await ask(wire, batch, version=6)).error_code == ErrorCode.UNSUPPORTED_COMPRESSION_TYPE
        assert (await ask(wire, batch, version=7)).error_code == 0


def at(timestamp: int) -> bytes:
    return encode_batch([Record(0, timestamp, None, b"x")])


async def test_timestamps_outside_of_the_topics_limits_are_refused(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "strict", message_timestamp_before_max_ms=str(HOUR_MS))
        for timestamp, error in (
            (NOW_MS, 0),
            (NOW_MS + HOUR_MS, 0),
            (NOW_MS + HOUR_MS + 1, ErrorCode.INVALID_TIMESTAMP),
            (NOW_MS - HOUR_MS, 0),
            (NOW_MS - HOUR_MS - 1, ErrorCode.INVALID_TIMESTAMP),
        ):
            assert (await ask(wire, at(timestamp), "strict")).error_code == error


async def test_log_append_time_is_stored_and_returned(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "stamped", message_timestamp_type="LogAppendTime")
        part = await ask(wire, at(1), "stamped")
        assert (part.error_code, part.log_append_time_ms) == (0, NOW_MS)
        data = only_partition(await wire.ask(fetch("stamped", 0), 12))
        (batch,) = decode_batches(data.records)
        assert batch.header.has_log_append_time
        assert [record.timestamp for record in batch.records] == [NOW_MS]


async def test_the_response_has_the_log_start_offset(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (node, wire):
        for _ in range(3):
            await ask(wire, batch_of(b"x"))
        topic_id = node.image.topics_by_name["t"].id
        await node.proposer.propose(MoveLogStart(topic_id=topic_id, partition=0, log_start_offset=2))
        assert (await ask(wire, batch_of(b"x"))).log_start_offset == 2


async def test_a_config_change_applies_to_the_next_batch(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (node, wire):
        assert (await ask(wire, batch_of(bytes(1000)))).error_code == 0
        limit = NamedValue(name="max.message.bytes", value="500")
        await node.proposer.propose(SetConfigs(resource_type=ResourceType.TOPIC, name="t", configs=[limit]))
        assert (await ask(wire, batch_of(bytes(1000)))).error_code == ErrorCode.MESSAGE_TOO_LARGE


async def test_appends_and_errors_are_counted(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (node, wire):
        batch = batch_of(b"1", b"2")
        await ask(wire, batch)
        await ask(wire, batch, "unknown")
        await ask(wire, None)
        metrics = node.metrics
        assert (metrics.entries_appended, metrics.bytes_appended) == (2, len(batch))
        assert metrics.requests[0] == 3
        assert metrics.request_errors == {
            (0, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION): 1,
            (0, ErrorCode.INVALID_RECORD): 1,
        }
