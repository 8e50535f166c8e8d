"""Produce to topics that must unpack each batch, to recompress it or to check its keys and timestamps."""

import threading
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, create_topic, fetch, produce, running_node
from support.timing.clocks import MovedClock
from support.waiting import PROCESS_PATIENCE_S, until
from support.wire.reading import only_partition, read_all

from walrusmq.broker.metadata.commands import DeleteTopic, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.node import Node
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from walrusmq.protocol.records.batch import Producer, Record, decode_batches, encode_batch
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.crc import crc32c
from walrusmq.protocol.records.header import CODEC_AT
from walrusmq.segments.leader import append_queue
from walrusmq.segments.rollover_reason import RolloverReason

NOW_MS = 1_700_000_000_000
VERSION = 12
VERSIONS_WITH_NAMES = range(3, 13)
FIRST_VERSION_WITH_RECORD_ERRORS = 8


@asynccontextmanager
async def on_a_node(folder: Path, **given: Any) -> AsyncIterator[tuple[Node, Wire]]:
    """A node whose clock is stopped at NOW_MS."""
    async with running_node(folder, clock=MovedClock(NOW_MS), **given) as node, await Wire.to(node) as wire:
        yield node, wire


def keyed(*keys: bytes | None, codec: Codec = Codec.NONE, producer: Producer | None = None, **how: Any) -> bytes:
    """A batch with a record for each key, with headers and timestamps that count up."""
    times: Sequence[int] = how.pop("timestamps", range(NOW_MS, NOW_MS + len(keys)))
    records = [
        Record(offset, timestamp, key, b"v" * 100, (("h", b"1"), ("n", None)))
        for offset, (key, timestamp) in enumerate(zip(keys, times, strict=True))
    ]
    if producer is not None:
        how["producer"] = producer
    return encode_batch(records, codec=codec, **how)


async def response_to(wire: Wire, topic: str, batch: bytes, version: int = VERSION, **how: Any) -> Any:
    """The answer for one batch."""
    return only_partition(await wire.ask(produce(topic, batch, **how), version))


async def fetched_batches(wire: Wire, topic: str) -> list[Any]:
    """The batches that a consumer gets."""
    data = only_partition(await wire.ask(fetch(topic, 0, partition_max_bytes=1 << 24), VERSION))
    return list(decode_batches(data.records or b""))


async def configure(node: Node, topic: str, **configs: str | None) -> None:
    values = [NamedValue(name=name.replace("_", "."), value=value) for name, value in sorted(configs.items())]
    await node.proposer.propose(SetConfigs(resource_type=ResourceType.TOPIC, name=topic, configs=values))


@pytest.fixture
def gate(monkeypatch: pytest.MonkeyPatch) -> threading.Event:
    """Preparing a batch blocks until this event is set."""
    gate = threading.Event()
    work = append_queue.prepare_batch

    def held(*arguments: Any) -> memoryview:
        assert gate.wait(PROCESS_PATIENCE_S)
        return work(*arguments)

    monkeypatch.setattr(append_queue, "prepare_batch", held)
    monkeypatch.setattr(append_queue, "prepare_small_batch", lambda *_: None)
    return gate


@pytest.mark.parametrize("target", ["gzip", "snappy", "lz4", "zstd", "uncompressed"])
async def test_batches_are_recompressed_with_the_topics_codec(tmp_path: Path, target: str) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "t", compression_type=target)
        sent = [keyed(b"a", None, b"c", codec=codec) for codec in Codec]
        for place, batch in enumerate(sent):
            part = await response_to(wire, "t", batch)
            assert (part.error_code, part.base_offset, part.log_append_time_ms) == (0, 3 * place, -1)
        expected = Codec.NONE if target == "uncompressed" else Codec[target.upper()]
        found = await fetched_batches(wire, "t")
        assert [batch.header.codec for batch in found] == [expected] * len(Codec)
        for batch, original in zip(found, sent, strict=True):
            (whole,) = decode_batches(original)
            assert [record[1:] for record in batch.records] == [record[1:] for record in whole.records]
            assert batch.header.max_timestamp == NOW_MS + 2
        assert [record.offset for batch in found for record in batch.records] == list(range(15))


async def test_a_batch_in_the_topics_codec_is_stored_unchanged(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "t", compression_type="lz4")
        sent = keyed(b"a", codec=Codec.LZ4)
        await response_to(wire, "t", sent)
        data = only_partition(await wire.ask(fetch("t", 0), VERSION))
        assert bytes(data.records)[16:] == sent[16:]


async def test_the_nodes_codec_applies_to_topics_without_one(tmp_path: Path) -> None:
    async with on_a_node(tmp_path, compression_type="gzip") as (node, wire):
        await create_topic(wire, "t")
        await create_topic(wire, "own", compression_type="producer")
        await response_to(wire, "t", keyed(b"a"))
        await response_to(wire, "own", keyed(b"a"))
        assert [batch.header.codec for batch in await fetched_batches(wire, "t")] == [Codec.GZIP]
        assert [batch.header.codec for batch in await fetched_batches(wire, "own")] == [Codec.NONE]
        change = NamedValue(name="compression.type", value="lz4")
        await node.proposer.propose(SetConfigs(resource_type=ResourceType.BROKER, name="", configs=[change]))
        await response_to(wire, "t", keyed(b"b"))
        assert [batch.header.codec for batch in await fetched_batches(wire, "t")] == [Codec.GZIP, Codec.LZ4]


async def test_log_append_time_stamps_recompressed_batches(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "t", compression_type="gzip", message_timestamp_type="LogAppendTime")
        part = await response_to(wire, "t", keyed(b"a", timestamps=[5]))
        assert (part.error_code, part.log_append_time_ms) == (0, NOW_MS)
        (batch,) = await fetched_batches(wire, "t")
        assert [record.timestamp for record in batch.records] == [NOW_MS]


async def test_an_idempotent_retry_is_recognised_in_another_codec(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "t", compression_type="gzip")
        first, second = Producer(77, 0, 0), Producer(77, 0, 2)
        offsets = [
            (await response_to(wire, "t", keyed(b"a", b"b", producer=first, codec=codec))).base_offset
            for codec in Codec
        ]
        assert offsets == [0] * len(Codec)
        assert (await response_to(wire, "t", keyed(b"c", producer=second))).base_offset == 2
        gap = await response_to(wire, "t", keyed(b"c", producer=Producer(77, 0, 9)))
        assert gap.error_code == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        assert [
            (batch.header.producer_id, batch.header.base_sequence) for batch in await fetched_batches(wire, "t")
        ] == [
            (77, 0),
            (77, 2),
        ]


async def test_batches_in_flight_stay_in_order_during_recompression(tmp_path: Path) -> None:
    """Large batches take longer to compress than the small ones after them, and some need no recompression."""

    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "t", compression_type="gzip")
        batches = [
            keyed(b"%d" % number, codec=Codec.GZIP if number % 3 == 0 else Codec.NONE)
            if number % 5
            else encode_batch([Record(0, NOW_MS, b"%d" % number, bytes(range(256)) * 2000)])
            for number in range(60)
        ]
        for batch in batches:
            wire.send(produce("t", batch), VERSION)
        answers = [only_partition(await wire.receive(produce("t", None), VERSION)) for _ in batches]
        assert [(part.error_code, part.base_offset) for part in answers] == [(0, number) for number in range(60)]
        found = await fetched_batches(wire, "t")
        assert [record.key for batch in found for record in batch.records] == [b"%d" % number for number in range(60)]
        assert {batch.header.codec for batch in found} == {Codec.GZIP}


async def test_the_loop_serves_others_while_a_batch_is_recompressed(tmp_path: Path, gate: threading.Event) -> None:
    async with on_a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t", compression_type="gzip")
        wire.send(produce("t", keyed(b"a")), VERSION)
        async with await Wire.to(node) as other:
            hello = ApiVersionsRequest(client_software_name="a", client_software_version="1")
            assert (await other.ask(hello, 3)).error_code == 0
        gate.set()
        assert only_partition(await wire.receive(produce("t", None), VERSION)).error_code == 0


async def test_a_batch_goes_to_the_next_segment_after_a_rollover_during_recompression(
    tmp_path: Path, gate: threading.Event
) -> None:
    async with on_a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t", compression_type="gzip")
        partition = node.led.find("t", 0, -1)
        wire.send(produce("t", keyed(b"a")), VERSION)
        await until(lambda: node.store.appends.waiting_batches)
        partition.stop()
        gate.set()
        await node.rollovers.begin(partition, RolloverReason.MANUAL)
        assert only_partition(await wire.receive(produce("t", None), VERSION)).base_offset == 0
        assert partition.log.segment.id == 2
        assert (await response_to(wire, "t", keyed(b"b"))).base_offset == 1


async def test_a_topic_deleted_during_recompression_is_reported_as_unknown(
    tmp_path: Path, gate: threading.Event
) -> None:
    async with on_a_node(tmp_path) as (node, wire):
        topic_id = await create_topic(wire, "t", compression_type="gzip")
        wire.send(produce("t", keyed(b"a")), VERSION)
        await until(lambda: node.store.appends.waiting_batches)
        await node.proposer.propose(DeleteTopic(topic_id=topic_id))
        gate.set()
        part = only_partition(await wire.receive(produce("t", None), VERSION))
        assert part.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


async def test_acks_0_batches_get_backpressure_and_are_stored_before_a_later_request(
    tmp_path: Path, gate: threading.Event
) -> None:
    async with on_a_node(tmp_path, max_unanswered_requests=5) as (node, wire):
        await create_topic(wire, "t", compression_type="gzip")
        keys = [b"%d" % number for number in range(20)]
        wire.writer.write(b"".join(wire.frame(produce("t", keyed(key), acks=0), VERSION) for key in keys))
        await until(lambda: node.store.appends.waiting_batches >= 5)
        queued = node.store.appends.waiting_batches
        gate.set()
        assert queued == 5
        assert (await response_to(wire, "t", keyed(b"last"))).base_offset == 20
        assert [record.key for batch in await fetched_batches(wire, "t") for record in batch.records] == [
            *keys,
            b"last",
        ]


async def test_a_request_can_time_out_during_recompression(tmp_path: Path, gate: threading.Event) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "t", compression_type="gzip")
        started = time.monotonic()
        part = await response_to(wire, "t", keyed(b"a"), timeout_ms=50)
        assert part.error_code == ErrorCode.REQUEST_TIMED_OUT
        assert time.monotonic() - started < PROCESS_PATIENCE_S
        gate.set()
        assert (await response_to(wire, "t", keyed(b"b"))).error_code == 0


@pytest.mark.parametrize("codec", [Codec.GZIP, Codec.SNAPPY, Codec.LZ4, Codec.ZSTD])
async def test_a_batch_that_cannot_be_decompressed_is_an_invalid_record(tmp_path: Path, codec: Codec) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "t", compression_type="uncompressed")
        batch = bytearray(encode_batch([Record(0, NOW_MS, None, b"not compressed")]))
        batch[CODEC_AT] |= codec
        batch[17:21] = crc32c(memoryview(batch)[21:]).to_bytes(4, "big")
        part = await response_to(wire, "t", bytes(batch))
        assert (part.error_code, part.log_start_offset) == (ErrorCode.INVALID_RECORD, 0)
        assert await read_all(wire, "t") == []


async def test_the_size_limit_also_applies_after_recompression(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "t", compression_type="uncompressed", max_message_bytes="300")
        batch = keyed(*[b"k"] * 5, codec=Codec.GZIP)
        assert len(batch) <= 300
        part = await response_to(wire, "t", batch)
        assert (part.error_code, part.log_start_offset) == (ErrorCode.MESSAGE_TOO_LARGE, -1)


@pytest.mark.parametrize("version", VERSIONS_WITH_NAMES)
async def test_a_record_without_a_key_is_refused_by_a_compacted_topic(tmp_path: Path, version: int) -> None:
    """The error is INVALID_RECORD. From version 8, the response also has the indexes of the records."""

    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "t", cleanup_policy="compact")
        part = await response_to(wire, "t", keyed(None, b"k", None), version)
        assert (part.error_code, part.base_offset) == (ErrorCode.INVALID_RECORD, -1)
        if version >= FIRST_VERSION_WITH_RECORD_ERRORS:
            assert [error.batch_index for error in part.record_errors] == [0, 2]
            assert all(error.batch_index_error_message for error in part.record_errors)
            assert part.error_message
        assert (await response_to(wire, "t", keyed(b"k", b""), version)).base_offset == 0


@pytest.mark.parametrize("codec", list(Codec))
@pytest.mark.parametrize("policy", ["compact", "compact,delete"])
async def test_keys_are_required_with_every_codec_and_compacting_policy(
    tmp_path: Path, policy: str, codec: Codec
) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "t", cleanup_policy=policy)
        refused = await response_to(wire, "t", keyed(b"k", None, codec=codec))
        assert [error.batch_index for error in refused.record_errors] == [1]
        assert (await response_to(wire, "t", keyed(b"k", codec=codec))).error_code == 0
        (batch,) = await fetched_batches(wire, "t")
        assert batch.header.codec == codec


async def test_keys_are_required_as_soon_as_a_topic_becomes_compacted(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t")
        assert (await response_to(wire, "t", keyed(None))).error_code == 0
        await configure(node, "t", cleanup_policy="compact")
        assert (await response_to(wire, "t", keyed(None))).error_code == ErrorCode.INVALID_RECORD
        await configure(node, "t", cleanup_policy=None)
        assert (await response_to(wire, "t", keyed(None))).error_code == 0


async def test_a_rejected_batch_does_not_use_up_its_sequence_number(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "t", cleanup_policy="compact")
        assert (await response_to(wire, "t", keyed(b"a", producer=Producer(5, 0, 0)))).base_offset == 0
        refused = await response_to(wire, "t", keyed(None, producer=Producer(5, 0, 1)))
        assert refused.error_code == ErrorCode.INVALID_RECORD
        assert (await response_to(wire, "t", keyed(b"b", producer=Producer(5, 0, 1)))).base_offset == 1
        assert (await response_to(wire, "t", keyed(b"b", producer=Producer(5, 0, 1)))).base_offset == 1
        keyless = await response_to(wire, "t", keyed(None, producer=Producer(5, 0, 1)))
        assert keyless.error_code == ErrorCode.INVALID_RECORD, "records are checked before sequence numbers"


async def test_a_rejected_acks_0_batch_closes_the_connection(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "t", cleanup_policy="compact")
        wire.send(produce("t", keyed(None), acks=0), VERSION)
        assert await wire.is_closed_by_peer()


async def test_each_partition_of_a_request_has_its_own_answer(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "plain")
        await create_topic(wire, "compacted", partitions=2, cleanup_policy="compact")
        await create_topic(wire, "strict", message_timestamp_before_max_ms="1000")
        old = keyed(b"k", timestamps=[5])
        request = ProduceRequest(
            acks=-1,
            timeout_ms=10_000,
            topic_data=[
                TopicProduceData(name="strict", partition_data=[PartitionProduceData(index=0, records=old)]),
                TopicProduceData(
                    name="compacted",
                    partition_data=[
                        PartitionProduceData(index=0, records=keyed(None)),
                        PartitionProduceData(index=1, records=keyed(b"k")),
                    ],
                ),
                TopicProduceData(name="plain", partition_data=[PartitionProduceData(index=0, records=keyed(None))]),
            ],
        )
        answer = await wire.ask(request, VERSION)
        outcomes = [
            (topic.name, part.index, part.error_code, part.base_offset)
            for topic in answer.responses
            for part in topic.partition_responses
        ]
        assert outcomes == [
            ("strict", 0, ErrorCode.INVALID_TIMESTAMP, -1),
            ("compacted", 0, ErrorCode.INVALID_RECORD, -1),
            ("compacted", 1, 0, 0),
            ("plain", 0, 0, 0),
        ]


@pytest.mark.parametrize("version", [7, 8, 12])
async def test_records_with_out_of_range_timestamps_are_listed(tmp_path: Path, version: int) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "t", message_timestamp_after_max_ms="1000")
        late = keyed(b"a", b"b", b"c", timestamps=[NOW_MS, NOW_MS + 1001, NOW_MS + 1002])
        for _ in range(3):  # first as a new request, then as a repeated one
            part = await response_to(wire, "t", late, version)
            assert (part.error_code, part.log_start_offset) == (ErrorCode.INVALID_TIMESTAMP, 0)
            places = [error.batch_index for error in part.record_errors]
            assert places == ([1, 2] if version >= FIRST_VERSION_WITH_RECORD_ERRORS else [])
        assert (await response_to(wire, "t", keyed(b"a"), version)).base_offset == 0
        wire.send(produce("t", late, acks=0), version)
        assert await wire.is_closed_by_peer()


async def test_bad_timestamps_and_missing_keys_are_listed_together(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "t", cleanup_policy="compact", message_timestamp_before_max_ms="1000")
        part = await response_to(wire, "t", keyed(b"a", None, timestamps=[5, NOW_MS]))
        assert part.error_code == ErrorCode.INVALID_TIMESTAMP
        assert [error.batch_index for error in part.record_errors] == [0, 1]


async def test_clients_cannot_produce_to_internal_topics(tmp_path: Path) -> None:
    async with on_a_node(tmp_path, offsets_topic_num_partitions=2) as (node, wire):
        await wire.ask(FindCoordinatorRequest(key="g"), 3)
        for batch in (keyed(b"k"), b"nonsense"):
            part = await response_to(wire, "__consumer_offsets", batch)
            assert part.error_code == ErrorCode.INVALID_TOPIC_EXCEPTION
            assert (part.base_offset, part.log_start_offset) == (-1, -1)
        change = NamedValue(name="log.retention.ms", value="1000")
        await node.proposer.propose(SetConfigs(resource_type=ResourceType.BROKER, name="", configs=[change]))
        part = await response_to(wire, "__consumer_offsets", keyed(b"k"))
        assert part.error_code == ErrorCode.INVALID_TOPIC_EXCEPTION, "also after a config change"


async def test_repeated_requests_are_checked_and_recompressed_like_the_first(tmp_path: Path) -> None:
    async with on_a_node(tmp_path) as (_, wire):
        await create_topic(wire, "t", cleanup_policy="compact", compression_type="lz4")
        for offset in range(5):
            assert (await response_to(wire, "t", keyed(b"k"))).base_offset == offset
            refused = await response_to(wire, "t", keyed(b"k", None))
            assert [error.batch_index for error in refused.record_errors] == [1]
        assert [batch.header.codec for batch in await fetched_batches(wire, "t")] == [Codec.LZ4] * 5
