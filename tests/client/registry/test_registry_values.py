"""The serializers for a schema registry, with the real one and with confluent-kafka's."""

import asyncio

import pytest
from support.clients.schema_samples import ORDER, TEXTS, Confluent, generated_class
from support.external.planned_registry import planned_registry

from walrusmq import blocking
from walrusmq.client import (
    ClientError,
    Consumer,
    Producer,
    RegistryError,
    SchemaDeserializer,
    SchemaRegistry,
    SchemaSerializer,
    SchemaUnavailable,
    ShareConsumer,
    TopicPartition,
    Unreadable,
)
from walrusmq.client.registry.serializers import UNKNOWN_FOR_S
from walrusmq.runtime.timing import clocks
from walrusmq.schemas.errors import DoesNotFit
from walrusmq.schemas.framing import frame

INT, DOWN = (200, {"schema": '"int"'}), (503, {"error_code": 50301, "message": "no leader"})


def number(schema_id, value):
    return bytes([0, 0, 0, 0, schema_id, 2 * value])


@pytest.fixture
def planned():
    with planned_registry() as server:
        yield server


@pytest.mark.parametrize("kind", TEXTS)
def test_the_bytes_are_those_of_confluents_serializers(walrus, kind):
    servers, url, headers = walrus.bootstrap_servers, walrus.schema_registry_url, []
    with blocking.Producer(servers, value_serializer=SchemaSerializer(url, TEXTS[kind])) as producer:
        producer.send("orders", ORDER, partition=0)
        with pytest.raises(ValueError, match="count"):
            producer.send("orders", {**ORDER, "count": "many"})
    (ours,) = walrus.records("orders")
    with Confluent(url, kind, "orders") as confluent:
        assert confluent.read(ours.value) == ORDER
        assert confluent.write(ORDER) == ours.value
        walrus.send("orders", confluent.write(ORDER, headers), headers=headers, partition=0)
    assert headers
    with blocking.Consumer(servers, "orders", value_deserializer=SchemaDeserializer(url)) as consumer:
        assert [each.value for each in consumer.read(until="end")] == [ORDER] * 2
    walrus.send("orders", bytes(8), key=b"plain", partition=0)
    assert [each.value for each in walrus.records("orders", decode=True)] == [ORDER, ORDER, bytes(8)]
    assert walrus.records("orders")[0] == ours


async def test_generated_classes_and_keys_have_subjects_of_their_own(walrus):
    refund = generated_class(TEXTS["PROTOBUF"] + " message Refund { int32 cents = 1; }", "Refund")
    servers, url = walrus.bootstrap_servers, walrus.schema_registry_url
    keys, values = SchemaSerializer(url, '"long"'), SchemaSerializer(url, refund)
    async with Producer(servers, key_serializer=keys, value_serializer=values) as producer:
        await producer.send("refunds", refund(cents=5), key=7)
        await producer.send("refunds", {"cents": 6}, key=7)
        await producer.send("refunds", None, key=7)
    assert sorted(await SchemaRegistry(url).subjects()) == ["refunds-key", "refunds-value"]
    reading = {"key_deserializer": SchemaDeserializer(url, str), "value_deserializer": SchemaDeserializer(url, refund)}
    async with Consumer(servers, "refunds", **reading) as consumer:
        found = [(each.key, each.value) async for each in consumer.read(until="end")]
    assert found == [("7", refund(cents=5)), ("7", refund(cents=6)), ("7", None)]


async def test_records_keep_their_order_while_the_schema_is_registered(walrus):
    serializer = SchemaSerializer(walrus.schema_registry_url, '"int"')
    async with Producer(walrus.bootstrap_servers, value_serializer=serializer) as producer:
        with pytest.raises(ClientError, match=r"await serializer\.load"):
            producer.send_nowait("numbers", 0)
        await asyncio.gather(*(producer.send("numbers", each, partition=0) for each in range(20)))
        await producer.send_nowait("numbers", 20, partition=0)
    assert [each.value for each in walrus.records("numbers", decode=True)] == list(range(21))


async def test_a_schema_that_is_refused_or_not_registered_sends_nothing(walrus):
    url = walrus.schema_registry_url

    async def send(value, *schema, **options):
        serializer = SchemaSerializer(url, *schema, **options)
        async with Producer(walrus.bootstrap_servers, value_serializer=serializer) as producer:
            await producer.send("numbers", value, partition=0)

    with pytest.raises(RegistryError, match="register it first"):
        await send(0, '"int"', auto_register=False)
    await send(1, '"int"')
    with pytest.raises(RegistryError, match="incompatible"):
        await send("two", '"string"')
    await send(3, '"int"', auto_register=False)
    await send(4)
    assert [each.value for each in walrus.records("numbers", decode=True)] == [1, 3, 4]


async def read_three(consumer, way):
    found = []

    async def handle(record):
        found.append(record)

    if way == "process":
        await consumer.process(handle, until="end", dead_letter="dead")
    elif way == "read":
        found += [each async for each in consumer.read(until="end")]
    batches, records = consumer.batches(), aiter(consumer)
    while len(found) < 3:
        if way == "getmany":
            found += [each for own in (await consumer.getmany(timeout_ms=10)).values() for each in own]
        else:
            found += await anext(batches) if way == "batches" else [await anext(records)] if way == "each" else []
            found += [await consumer.getone()] if way == "getone" else []
    return [each.value for each in found]


@pytest.mark.parametrize("way", ["each", "read", "batches", "getone", "getmany", "process"])
async def test_a_consumer_waits_for_the_registry_and_skips_nothing(walrus, planned, way):
    for schema_id, value in ((1, 1), (2, 2), (1, 3)):
        walrus.send("numbers", number(schema_id, value), partition=0)
    planned.answers = [(403, {"error_code": 40301, "message": "not you"}), DOWN, INT, DOWN, DOWN, INT]
    deserializer = SchemaDeserializer(planned.url)
    async with Consumer(walrus.bootstrap_servers, "numbers", value_deserializer=deserializer) as consumer:
        with pytest.raises(SchemaUnavailable, match="offset 0: not you"):
            await read_three(consumer, way)
        assert await read_three(consumer, way) == [1, 2, 3]
    assert (len(planned.asked), walrus.records("dead")) == (6, [])


async def test_a_registry_that_stays_down_ends_the_wait(walrus, planned):
    from walrusmq.client.consumer.deserializers import Deserializers

    walrus.send("numbers", number(1, 1))
    planned.answers = [DOWN] * 100
    deserializers = Deserializers(None, SchemaDeserializer(planned.url), None, None, 100)
    with pytest.raises(SchemaUnavailable, match="no leader"):
        await deserializers.load(walrus.records("numbers")[0], lambda: None)


async def test_a_record_without_a_known_schema_is_unreadable(walrus):
    for value in (number(99, 1), b"text"):
        walrus.send("numbers", value, partition=0)
    deserializer = SchemaDeserializer(walrus.schema_registry_url)
    async with Consumer(walrus.bootstrap_servers, "numbers", value_deserializer=deserializer) as consumer:
        for offset, why in enumerate(("schema 99", "names no schema")):
            with pytest.raises(Unreadable, match=why):
                await consumer.getone()
            consumer.seek(TopicPartition("numbers", 0), offset + 1)


@pytest.mark.parametrize("way", ["getone", "process"])
async def test_a_share_consumer_gets_a_record_again_after_the_registry_refused(walrus, planned, way):
    found = []

    async def handle(record):
        found.append(record.value)
        consumer.stop_processing()

    async def read():
        await (consumer.process(handle) if way == "process" else handle(await consumer.getone()))

    planned.answers = [(401, {}), DOWN, INT]
    options = {"group": "workers", "value_deserializer": SchemaDeserializer(planned.url)}
    walrus.send("jobs", number(1, 4))
    async with ShareConsumer(walrus.bootstrap_servers, "jobs", auto_offset_reset="earliest", **options) as consumer:
        with pytest.raises(SchemaUnavailable, match="login"):
            await read()
        await read()
    assert found == [4]


async def test_a_schema_that_was_unknown_is_asked_for_again_after_a_while(monkeypatch):
    now_s = [0.0]
    monkeypatch.setattr(clocks, "steady_s", lambda: now_s[0])
    data = frame(1, b"\x06tea")
    with planned_registry() as server:
        server.by_path["/schemas/ids/1"] = 404, {"error_code": 40403, "message": "Schema not found"}
        deserializer = SchemaDeserializer(server.url)
        with pytest.raises(DoesNotFit):
            await deserializer.decode(data)

        server.by_path["/schemas/ids/1"] = 200, {"schema": '"string"'}
        now_s[0] += UNKNOWN_FOR_S - 1
        assert deserializer.missing(data) is None
        now_s[0] += 2
        assert await deserializer.decode(data) == "tea"
