"""A producer follows topics that are deleted and created again, and one partition's trouble holds up no other."""

import asyncio
import random
import socket

import pytest
from freezegun import freeze_time
from support.clients.own import delete
from support.external.foreign_broker import foreign_broker
from support.waiting import PATIENCE_S, until

from walrusmq.client import Admin, BrokerError, BufferFull, Consumer, Producer, Timeout
from walrusmq.client.partitioner import partition_for
from walrusmq.client.producer import accumulator, routes
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.init_producer_id import InitProducerIdResponse
from walrusmq.protocol.messages.metadata import MetadataResponseBroker, MetadataResponsePartition
from walrusmq.protocol.messages.produce import PartitionProduceResponse, ProduceResponse, TopicProduceResponse
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import codec_in, parse_header

KEYS = [b"%d" % number for number in range(30)]


def answering(code=0, **more):
    def answer(request):
        parts = [PartitionProduceResponse(index=each.index, error_code=code, base_offset=-1) for each in sent(request)]
        return ProduceResponse(responses=[TopicProduceResponse(name="t", partition_responses=parts)], **more)

    return answer


def sent(request):
    return [each for topic in request.topic_data for each in topic.partition_data]


def batches(broker):
    return [each.records for asked in broker.requests("Produce") for each in sent(asked.request)]


def describe(broker, leaders, topic_id=b"t" * 16, error_code=0, second_port=None):
    response = broker.metadata()
    if second_port is not None:
        response.brokers.append(MetadataResponseBroker(node_id=2, host=response.brokers[0].host, port=second_port))

    (topic,) = response.topics
    topic.topic_id, topic.error_code = topic_id, error_code
    topic.partitions = [MetadataResponsePartition(partition_index=at, leader_id=id) for at, id in enumerate(leaders)]
    broker.answer("Metadata", response)


@pytest.fixture
def broker():
    with foreign_broker() as broker:
        broker.answers["InitProducerId"] = lambda _: InitProducerIdResponse(producer_id=len(broker.asked))
        broker.answers["Produce"] = answering()
        yield broker


@pytest.mark.parametrize("count", [1, 3, 5])
async def test_a_topic_that_is_created_again_gets_each_record_once(bootstrap, topic, count):
    async with Admin(bootstrap) as admin, Producer(bootstrap) as producer:
        await admin.create_topic(topic, partitions=3)
        await asyncio.gather(*(producer.send(topic, b"old", key) for key in KEYS))
        await admin.delete_topic(topic)
        await admin.create_topic(topic, partitions=count)
        await asyncio.gather(*(producer.send(topic, b"first", key) for key in KEYS))
        later = await asyncio.gather(*(producer.send(topic, b"second", key) for key in KEYS))
    assert [each.partition for each in later] == [partition_for(key, count) for key in KEYS]
    async with Consumer(bootstrap, topic) as consumer:
        stored = [(record.value, record.key) async for record in consumer.read(until="end")]
    assert sorted(stored) == sorted((value, key) for value in (b"first", b"second") for key in KEYS)


@pytest.mark.parametrize("ids", [(b"1" * 16, b"2" * 16), (bytes(16), bytes(16))], ids=["with ids", "without"])
async def test_buffered_records_move_to_the_new_topic_and_start_a_new_sequence(broker, ids):
    describe(broker, [1, -1, -1], ids[0])
    async with Producer(broker.address) as producer:
        await producer.send("t", partition=0)
        keyed = [producer.send_nowait("t", key=key) for key in KEYS if partition_for(key, 3)]
        chosen = producer.send_nowait("t", partition=2)
        describe(broker, [1], ids[1])
        assert {each.partition for each in await asyncio.gather(*keyed)} == {0}
        with pytest.raises(IndexError, match="no partition 2"):
            await chosen
    old, new = map(parse_header, batches(broker))
    assert (new.base_sequence, new.record_count) == (0, len(keyed))
    assert new.producer_id != old.producer_id


async def test_a_batch_that_may_be_in_the_new_topic_is_sent_again_unchanged(broker):
    def store_and_hang_up(_):
        describe(broker, [1, 1], b"2" * 16)
        broker.answers["Produce"] = answering()

    async with Producer(broker.address) as producer:
        broker.answers["Produce"] = store_and_hang_up
        await producer.send("t", b"x")
    first, second = batches(broker)
    assert bytes(first) == bytes(second)


async def test_a_send_creates_a_deleted_topic_again(bootstrap, topic):
    async with Admin(bootstrap) as admin, Producer(bootstrap) as producer:
        await producer.send(topic, b"old")
        await delete(admin, topic)
        assert (await producer.send(topic, b"new")).offset == 0


@pytest.mark.parametrize(("leader", "code"), [(-1, 0), (1, ErrorCode.NOT_ENOUGH_REPLICAS)])
async def test_a_record_from_before_the_deletion_does_not_create_the_topic(broker, leader, code):
    describe(broker, [leader])
    broker.answers["Produce"] = answering(code)
    async with Producer(broker.address) as producer:
        delivery = producer.send_nowait("t")
        await until(lambda: len(broker.requests("Metadata")) > 3)
        describe(broker, [], error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        broker.answers["Produce"] = answering(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        broker.asked.clear()
        await until(lambda: len(broker.requests("Metadata")) > 1)
        assert not any(each.request.allow_auto_topic_creation for each in broker.requests("Metadata"))
        broker.answers["Produce"] = answering()
        describe(broker, [1], b"2" * 16)
        await delivery


async def test_an_idle_topic_is_never_created_and_then_forgotten(broker, monkeypatch):
    monkeypatch.setattr(routes, "METADATA_AGE_S", 0.01)
    async with Producer(broker.address) as producer:
        await producer.send("t")
        asked = len(broker.requests("Metadata"))
        await until(lambda: len(broker.requests("Metadata")) > asked + 1)
        assert not any(each.request.allow_auto_topic_creation for each in broker.requests("Metadata")[asked:])
        monkeypatch.setattr(routes, "MAX_IDLE_S", 0)
        await until(lambda: not producer._accumulator.topics)
        await producer.send("t")
    old, new = map(parse_header, batches(broker))
    assert new.producer_id != old.producer_id, "the broker would take the second record for a duplicate"


async def test_a_lost_connection_refreshes_the_metadata_without_acks_too(broker):
    broker.answer("Produce", None)
    async with Producer(broker.address, acks=0) as producer, asyncio.timeout(15):
        await producer.send("t")
        describe(broker, [1, 1])
        while (await producer.send("t")).partition == 0:
            pass


async def test_keyless_records_avoid_a_partition_until_it_has_a_leader(broker, monkeypatch):
    monkeypatch.setattr(routes, "RECHECK_S", 0.01)
    describe(broker, [-1, 1, -1])
    async with Producer(broker.address, delivery_timeout_ms=5000) as producer, asyncio.timeout(15):
        assert {(await producer.send("t")).partition for _ in range(20)} == {1}
        describe(broker, [1, 1, 1])
        while (await producer.send("t")).partition == 1:
            pass


async def test_keyless_records_avoid_an_unreachable_leader_until_it_is_back(broker, monkeypatch):
    monkeypatch.setattr(routes, "METADATA_AGE_S", 0.05)
    with socket.socket() as refusing:
        refusing.bind((broker.server_address[0], 0))
        describe(broker, [1, 2], second_port=refusing.getsockname()[1])

        async with Producer(broker.address) as producer, asyncio.timeout(PATIENCE_S):
            stuck = producer.send_nowait("t", partition=1)
            await until(lambda: routes.Connect(2) in producer._sender._routes.errands.problems)

            describe(broker, [1, 1], second_port=refusing.getsockname()[1])
            await stuck  # from now on, no record needs node 2

            describe(broker, [1, 2], second_port=refusing.getsockname()[1])
            await until(lambda: producer._cluster.metadata.leader("t", 1) == 2)
            assert {(await producer.send("t")).partition for _ in range(20)} == {0}

            describe(broker, [1, 2], second_port=broker.port)
            while (await producer.send("t")).partition == 0:
                pass


async def test_a_stalled_partition_cannot_take_the_whole_buffer(broker, monkeypatch):
    monkeypatch.setattr(accumulator, "STALL_S", 0.01)
    monkeypatch.setattr("walrusmq.client.producer.producer.STALL_S", 0.05)
    describe(broker, [-1, 1])
    async with Producer(broker.address, max_buffer_bytes=10_000) as producer:
        producer.send_nowait("t", bytes(10_000), partition=0)
        async with asyncio.timeout(15):
            await producer.send("t", b"x", partition=1)
        with pytest.raises(BufferFull):
            producer.send_nowait("t", b"x", partition=0)
        describe(broker, [1, 1])


@pytest.mark.parametrize("refused", ["InitProducerId", "Metadata", "Produce"])
async def test_a_refusal_fails_records_at_once_and_only_while_it_lasts(broker, refused):
    usual = dict(broker.answers)
    async with Producer(broker.address, delivery_timeout_ms=200_000) as producer:
        if refused == "InitProducerId":
            broker.answer(refused, InitProducerIdResponse(error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED))
        elif refused == "Produce":
            broker.answers[refused] = answering(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
        else:
            await producer.send("t")
            broker.answers["Produce"] = answering(ErrorCode.NOT_LEADER_OR_FOLLOWER)
            describe(broker, [], error_code=ErrorCode.TOPIC_AUTHORIZATION_FAILED)
        with pytest.raises(BrokerError, match="AUTHORIZATION_FAILED"):
            await producer.send("t")
        broker.answers.update(usual)
        await producer.send("t")


async def test_a_pause_beyond_the_delivery_timeout_fails_records_without_sending_them(broker):
    broker.answers["Produce"] = answering(throttle_time_ms=500_000)
    async with Producer(broker.address) as producer:
        await producer.send("t")
        producer._accumulator.timeout_s = 0.1
        with pytest.raises(Timeout):
            await producer.send("t")
    assert len(batches(broker)) == 1


@pytest.mark.parametrize(("leader", "code"), [(-1, 0), (1, ErrorCode.REQUEST_TIMED_OUT)])
async def test_with_a_frozen_clock_a_send_works_or_raises_with_advice(broker, leader, code):
    with freeze_time("2024-03-01"):
        async with Producer(broker.address, linger_ms=5) as producer:
            describe(broker, [leader])
            broker.answers["Produce"] = answering(code)
            with pytest.raises(Timeout, match="real_asyncio=True"):
                await producer.send("t")
            describe(broker, [1])
            broker.answers["Produce"] = answering()
            for _ in range(2):
                await producer.send("t")

            answers = [answering(), answering(ErrorCode.NOT_LEADER_OR_FOLLOWER)]
            broker.answers["Produce"] = lambda request: answers.pop()(request)
            await producer.send("t")  # the first retry needs no timer


async def test_a_producer_works_after_its_tasks_were_cancelled(broker):
    others = asyncio.all_tasks()
    for iterations in range(8):
        async with Producer(broker.address) as producer:
            delivery = producer.send_nowait("t")
            for _ in range(iterations):
                await asyncio.sleep(0)
            for task in asyncio.all_tasks() - others:
                task.cancel()
        assert delivery.result().topic == "t"


@pytest.mark.parametrize("codec", [codec for codec in Codec if codec != Codec.NONE])
async def test_a_batch_is_compressed_only_if_that_makes_it_smaller(broker, codec):
    async with Producer(broker.address, compression_type=codec.name) as producer:
        for value in (b"42", random.Random(1).randbytes(1000), bytes(1000)):
            await producer.send("t", value)
    assert [codec_in(each) for each in batches(broker)] == [Codec.NONE, Codec.NONE, codec]
