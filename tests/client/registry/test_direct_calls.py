"""Serializers that a program calls itself, so that one client serves topics with different formats."""

import asyncio
from dataclasses import dataclass

import pytest
from support.external.planned_registry import planned_registry

from walrusmq import blocking
from walrusmq.client import Consumer, Producer, SchemaDeserializer, SchemaSerializer, SchemaUnavailable
from walrusmq.client.registry.serializers import UNKNOWN_FOR_S
from walrusmq.runtime.timing import clocks
from walrusmq.schemas.errors import DoesNotFit
from walrusmq.schemas.framing import frame

INT, DOWN = (200, {"schema": '"int"'}), (503, {"error_code": 50301, "message": "no leader"})


@dataclass
class Invoice:
    id: int


@dataclass
class Email:
    to: str


def test_a_blocking_transaction_writes_two_formats(walrus):
    url = walrus.schema_registry_url
    invoices, emails = SchemaSerializer(url, Invoice), SchemaSerializer(url, Email, schema_type="JSON")
    with blocking.Producer(walrus.bootstrap_servers, transactional_id="a") as producer, producer.transaction():
        producer.send("invoices", invoices(Invoice(1), "invoices"))
        producer.send("emails", emails(Email("ada"), "emails"))

    read = SchemaDeserializer(url, into=Invoice | Email)
    assert [read(walrus.records(topic)[0].value) for topic in ("invoices", "emails")] == [Invoice(1), Email("ada")]


async def test_an_event_loop_awaits_the_registry_and_is_never_blocked(walrus):
    write, read = SchemaSerializer(walrus.schema_registry_url, Invoice), SchemaDeserializer(walrus.schema_registry_url)
    with pytest.raises(SchemaUnavailable, match=r"await serializer\.encode"):
        write(Invoice(1), "invoices")
    async with Producer(walrus.bootstrap_servers) as producer:
        await producer.send("invoices", data := await write.encode(Invoice(1), "invoices"))
    assert write(Invoice(1), "invoices") == data

    options = {"value_deserializer": lambda data: read(data)}
    async with Consumer(walrus.bootstrap_servers, "invoices", **options) as consumer:
        with pytest.raises(SchemaUnavailable, match=r"await deserializer\.decode"):
            await consumer.getone()
        assert await read.decode(data) == (await consumer.getone()).value == {"id": 1}


def test_a_call_leaves_the_threads_event_loop_alone(walrus):
    with asyncio.Runner() as runner:
        loop = runner.get_loop()
        SchemaSerializer(walrus.schema_registry_url, Invoice)(Invoice(1), "invoices")
        assert asyncio.get_event_loop() is loop


def test_a_call_needs_a_topic_only_if_the_subject_does(walrus):
    url = walrus.schema_registry_url
    for arguments in ((), (object(),)):
        with pytest.raises(TypeError, match="the name of the topic"):
            SchemaSerializer(url, Invoice)(Invoice(1), *arguments)
    assert SchemaSerializer(url, Invoice, subject="a")(Invoice(1))
    assert SchemaSerializer(url, Invoice, subject_strategy="record")(Invoice(1))
    with pytest.raises(TypeError, match="that isn't None"):
        SchemaDeserializer(url)(None)


def test_a_call_asks_again_for_an_unknown_schema_only_after_a_while(monkeypatch):
    now_s = [0.0]
    monkeypatch.setattr(clocks, "steady_s", lambda: now_s[0])
    with planned_registry() as server:
        server.answers = [(404, {"error_code": 40403, "message": "Schema not found"}), INT]
        read = SchemaDeserializer(server.url)
        for _ in range(2):
            with pytest.raises(DoesNotFit, match="not found"):
                read(frame(1, b"\2"))

        now_s[0] += UNKNOWN_FOR_S + 1
        assert read(frame(1, b"\2")) == read(frame(1, b"\2")) == 1
        assert len(server.asked) == 2


@pytest.mark.parametrize("is_queue", [False, True], ids=["consumer", "queue"])
@pytest.mark.parametrize("way", ["each", "getone", "process"])
def test_a_function_that_calls_a_deserializer_loses_no_record_to_an_outage(walrus, is_queue, way):
    walrus.send("numbers", frame(1, b"\2"))
    found = []

    def handle(record):
        found.append(record.value)
        consumer.stop_processing()

    def read_one():
        if way == "process":
            consumer.process(handle, dead_letter="dead")
        else:
            found.append((next(iter(consumer)) if way == "each" else consumer.getone()).value)

    with planned_registry() as server:
        server.answers = [DOWN, INT]
        read = SchemaDeserializer(server.url)
        options = {"group": "g", "auto_offset_reset": "earliest", "value_deserializer": lambda data: read(data)}
        kind = blocking.ShareConsumer if is_queue else blocking.Consumer
        with kind(walrus.bootstrap_servers, "numbers", **options) as consumer:
            with pytest.raises(SchemaUnavailable):
                read_one()
            server.answers = [INT]
            read(frame(1, b"\2"))
            read_one()
    assert (found, walrus.records("dead")) == ([1], [])
