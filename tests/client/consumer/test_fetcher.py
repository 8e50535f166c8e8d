"""A consumer follows topics that are deleted and created again, and says what it can't read."""

import asyncio
import struct

import pytest
from freezegun import freeze_time
from support.external.foreign_broker import foreign_broker
from support.seeds import soak_only
from support.waiting import until

from walrusmq.client import Admin, BrokerError, Closed, Consumer, Producer, Timeout, Unreadable
from walrusmq.client.consumer import outages, reader
from walrusmq.client.encoding import NO_HEADERS, encode_batch
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.fetch import FetchableTopicResponse, FetchResponse, PartitionData
from walrusmq.protocol.messages.list_offsets import (
    ListOffsetsPartitionResponse,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
)
from walrusmq.protocol.messages.metadata import MetadataResponsePartition
from walrusmq.protocol.records.compression import Codec

BATCH = bytes(encode_batch([0, None, b"x", NO_HEADERS], Codec.NONE, -1, -1, -1))


async def create(bootstrap, topic, partitions, mark):
    async with Admin(bootstrap) as admin, Producer(bootstrap) as producer:
        await admin.create_topic(topic, partitions=partitions)
        for number in range(6):
            await producer.send(topic, mark + b"%d" % number, partition=number % partitions)
    return {mark + b"%d" % number for number in range(6)}


@pytest.mark.parametrize("partitions", [1, 2, 3])
@pytest.mark.parametrize("group", [False, True])
@pytest.mark.parametrize("is_waiting", [False, True])
async def test_all_of_a_topic_that_is_created_again_is_read(bootstrap, topic, partitions, group, is_waiting):
    await create(bootstrap, topic, 2, b"old")
    how = {"group": topic if group else None, "auto_offset_reset": "latest", "heartbeat_interval_ms": 20}
    async with Consumer(bootstrap, topic, **how) as consumer, Admin(bootstrap) as admin:
        await admin.delete_topic(topic)
        if is_waiting:
            await until(lambda: all(each.is_gone for each in consumer._reader.fetcher.positions.values()))
            assert [record async for record in consumer.read(until="end")] == []
            assert topic not in await admin.list_topics()
        values = await create(bootstrap, topic, partitions, b"new")
        if is_waiting:
            assert {(await consumer.getone()).value for _ in values} == values
        else:
            assert {record.value async for record in consumer.read(until="end")} == values
        await until(lambda: len(consumer.assignment()) == partitions)


@pytest.mark.parametrize("bootstrap", ["walrusmq", *soak_only("kafka")], indirect=True)
async def test_records_that_have_arrived_come_together(bootstrap, topic):
    """With rotation, they might lie in several segments, and so arrive one after another."""
    await create(bootstrap, topic, 1, b"")
    async with Consumer(bootstrap, topic) as consumer:
        (records,) = (await consumer.getmany(timeout_ms=30_000, max_records=4)).values()
        assert [len(records), len(await anext(consumer.batches()))] == [4, 2]


@pytest.fixture
def broker():
    """It has two partitions with a record each. ``results`` replaces the next answers for partition 0."""

    def list_offsets(request):
        parts = [
            ListOffsetsPartitionResponse(partition_index=each.partition_index, offset=int(each.timestamp == -1))
            for each in request.topics[0].partitions
        ]
        return ListOffsetsResponse(topics=[ListOffsetsTopicResponse(name="t", partitions=parts)])

    def fetch(request):
        (topic,) = request.topics
        parts = {each.partition: {"records": b"" if each.fetch_offset else BATCH} for each in topic.partitions}
        if 0 in parts and (result := next(broker.results, None)) is not None:
            if isinstance(result, FetchResponse):
                return result
            parts[0] = result
        data = [PartitionData(partition_index=number, **part) for number, part in parts.items()]
        found = FetchableTopicResponse(topic=topic.topic, topic_id=topic.topic_id, partitions=data)
        return FetchResponse(responses=[found])

    with foreign_broker() as broker:
        metadata, broker.results = broker.metadata(), iter(())
        (broker.topic,) = metadata.topics
        broker.topic.partitions.append(MetadataResponsePartition(partition_index=1, leader_id=1))
        broker.answer("Metadata", metadata)
        broker.answers |= {"ListOffsets": list_offsets, "Fetch": fetch}
        yield broker


async def partitions_read(consumer):
    return {(await consumer.getone()).partition for _ in range(2)}


@pytest.mark.parametrize("code", ["UNKNOWN_SERVER_ERROR", "KAFKA_STORAGE_ERROR", "UNKNOWN_TOPIC_ID"])
@pytest.mark.parametrize("is_whole", [False, True])
async def test_errors_that_may_pass_are_retried(broker, code, is_whole):
    error = {"error_code": ErrorCode[code]}
    broker.results = iter([FetchResponse(**error) if is_whole else error] * 2)
    async with Consumer(broker.address, "t") as consumer:
        assert await partitions_read(consumer) == {0, 1}


@pytest.mark.parametrize("code", ["CORRUPT_MESSAGE", "TOPIC_AUTHORIZATION_FAILED"])
async def test_other_errors_are_raised_and_the_next_call_tries_again(broker, code):
    broker.results = iter([{"error_code": ErrorCode[code]}])
    async with Consumer(broker.address, "t") as consumer:
        with pytest.raises(BrokerError, match=f"t-0 at offset 0: {code}"):
            await partitions_read(consumer)
        await until(lambda: len(broker.requests("Fetch")) > 1)
        assert 0 in {record.partition async for record in consumer.read(until="end")}


@pytest.mark.parametrize("fault", ["no leader", "refuses"])
@pytest.mark.medium
async def test_a_partition_that_cannot_be_read_is_reported_and_holds_up_no_other(broker, fault, caplog, monkeypatch):
    monkeypatch.setattr(outages, "SILENCE_S", 0.1)
    monkeypatch.setattr(reader, "SILENCE_S", 0.1)
    broker.results = iter(lambda: {"error_code": ErrorCode.REPLICA_NOT_AVAILABLE}, None)
    broker.topic.partitions[0].leader_id = -1 if fault == "no leader" else 1
    async with Consumer(broker.address, "t", unreachable_timeout_ms=1500) as consumer:
        assert (await consumer.getone()).partition == 1
        with pytest.raises(BrokerError, match=r"t-0.*NOT_AVAILABLE"):
            await consumer.getone()
    assert "the consumer has to wait: reading t-0" in caplog.text
    assert len(broker.requests("Metadata")) < 50


async def test_topics_without_ids_are_fetched_by_name(broker):
    broker.topic.topic_id = bytes(16)
    async with Consumer(broker.address, "t") as consumer:
        assert await partitions_read(consumer) == {0, 1}
    assert broker.requests("Fetch")[0].request.topics[0].topic == "t"


async def test_records_of_the_old_format_are_called_by_their_name(broker):
    broker.results = iter([{"records": BATCH + struct.pack(">qiibb", 1, 22, 0, 1, 0) + bytes(16)}])
    async with Consumer(broker.address, "t") as consumer:
        consumer.pause(*[each for each in consumer.assignment() if each.partition])
        assert (await consumer.getone()).value == b"x"
        with pytest.raises(Unreadable, match=r"t-0 at offset 1: .* before 0.11 \(magic 1\)"):
            await consumer.getone()


async def test_with_a_frozen_clock_a_read_works_or_raises_with_advice(broker):
    async def read():
        async with Consumer(broker.address, "t") as consumer:
            assert await partitions_read(consumer) == {0, 1}
            assert await consumer.getmany(timeout_ms=10) == {}
            broker.results = iter(lambda: {"error_code": ErrorCode.REPLICA_NOT_AVAILABLE}, None)
            with pytest.raises(Timeout, match="real_asyncio=True"):
                await consumer.getone()

    with freeze_time("2020-01-01"):
        await read()


async def test_another_event_loop_is_refused(broker):
    async with Consumer(broker.address, "t") as consumer:
        for call in (consumer.getone, consumer.getmany, consumer.lag, consumer.close):
            with pytest.raises(Closed, match="belongs to the event loop that started it"):
                await asyncio.to_thread(asyncio.run, call())
