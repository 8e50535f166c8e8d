"""A consumer whose schema is newer or older than a record's."""

import json
from dataclasses import dataclass, make_dataclass

import avro.schema
import fastavro
import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient

from walrusmq.client import Consumer, Producer, SchemaDeserializer, SchemaSerializer
from walrusmq.schemas.errors import DoesNotFit, InvalidSchema

OLD = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}
NEW = OLD | {"fields": [*OLD["fields"], {"name": "quantity", "type": "int", "default": 1}]}
OLD_PROTO = 'syntax = "proto3"; message Order { int32 id = 1; }'
JSON_SCHEMA = {"type": "object", "properties": {"id": {"type": "integer"}, "quantity": {"default": 1}}}


@dataclass
class Order:
    id: int
    quantity: int


async def encoded(registry, schema, value):
    serializer = SchemaSerializer(registry, schema)
    await serializer.load("orders")
    return serializer(value, "orders")


async def test_old_records_get_a_new_fields_default_and_become_no_dead_letters(walrus):
    servers, registry = walrus.bootstrap_servers, walrus.schema_registry_url
    for schema, order in ((OLD, {"id": 1}), (NEW, Order(2, 5))):
        async with Producer(servers, value_serializer=SchemaSerializer(registry, schema)) as producer:
            await producer.send("orders", order)
    handled = []

    async def bill(record):
        handled.append(record.value)

    reader = SchemaDeserializer(registry, into=Order, reader_schema=NEW)
    async with Consumer(servers, "orders", group="billing", value_deserializer=reader) as consumer:
        await consumer.process(bill, retries=0, dead_letter="dlq.orders", until="end")
    assert handled == [Order(1, 1), Order(2, 5)]


async def test_only_a_readers_schema_adds_or_drops_fields(walrus):
    registry = walrus.schema_registry_url
    old = await encoded(registry, OLD, {"id": 1})
    new = await encoded(registry, NEW, {"id": 2, "quantity": 5})

    assert await SchemaDeserializer(registry).decode(old) == {"id": 1}
    assert await SchemaDeserializer(registry, reader_schema=json.dumps(NEW)).decode(old) == {"id": 1, "quantity": 1}
    assert await SchemaDeserializer(registry, reader_schema=OLD).decode(new) == {"id": 2}


async def test_a_readers_file_may_use_the_types_of_files_beside_it(walrus, tmp_path):
    box = {"type": "record", "name": "Box", "fields": [{"name": "size", "type": "int", "default": 3}]}
    (tmp_path / "box.avsc").write_text(json.dumps(box))
    (tmp_path / "orders.avsc").write_text(json.dumps(OLD | {"fields": [{"name": "in", "type": "Box", "default": {}}]}))

    reader = SchemaDeserializer(walrus.schema_registry_url, reader_schema=tmp_path / "orders.avsc")
    assert await reader.decode(await encoded(walrus.schema_registry_url, OLD, {"id": 1})) == {"in": {"size": 3}}


@pytest.mark.parametrize("schema", [OLD_PROTO, JSON_SCHEMA], ids=["protobuf", "json"])
async def test_the_other_formats_take_their_defaults_from_the_class(walrus, schema):
    registry = walrus.schema_registry_url
    data = await encoded(registry, schema, {"id": 1})
    with_default = make_dataclass("Order", [("id", int), ("quantity", int, 2)])

    assert await SchemaDeserializer(registry).decode(data) == {"id": 1}
    assert await SchemaDeserializer(registry, into=with_default).decode(data) == with_default(1, 2)
    with pytest.raises(InvalidSchema, match="only for Avro"):
        SchemaDeserializer(registry, reader_schema=schema)
    with pytest.raises(DoesNotFit, match="but reader_schema is Avro"):
        await SchemaDeserializer(registry, reader_schema=NEW).decode(data)


def test_a_bad_readers_schema_is_refused_before_any_record():
    with pytest.raises(InvalidSchema, match=r"Order\.id has a bad default"):
        SchemaDeserializer("http://127.0.0.1", reader_schema=OLD | {"fields": [OLD["fields"][0] | {"default": "1"}]})


@pytest.mark.parametrize(
    ("reader", "value"),
    [
        ("string", "a"),
        ('"string"', "a"),
        ({"type": "string"}, "a"),
        ('{"type": "boolean"}', True),
        ({"type": "array", "items": "long"}, [1]),
        (["null", OLD], {"id": 1}),
        (avro.schema.parse(json.dumps(OLD)), {"id": 1}),
        (fastavro.parse_schema(OLD), {"id": 1}),
        (Schema(json.dumps(OLD), "AVRO"), {"id": 1}),
    ],
)
async def test_a_readers_schema_may_have_any_form(walrus, reader, value):
    written = {str: '"string"', bool: '"boolean"', list: '[{"type": "array", "items": "int"}]', dict: OLD}
    data = await encoded(walrus.schema_registry_url, written[type(value)], value)
    assert await SchemaDeserializer(walrus.schema_registry_url, reader_schema=reader).decode(data) == value


def test_the_arguments_of_confluents_classes_fail_at_once_with_the_right_call():
    url, text = "http://127.0.0.1", json.dumps(OLD)
    for arguments in (url, text), (url, OLD), (url, text, dict), (url, None, dict):
        with pytest.raises(TypeError, match="reader_schema=schema"):
            SchemaDeserializer(*arguments)

    for arguments in (text, dict), (SchemaRegistryClient({"url": url}), text), (Order,):
        with pytest.raises(ValueError, match=r"first argument .* SchemaDeserializer\(url, "):
            SchemaDeserializer(*arguments)
    with pytest.raises(ValueError, match=r"SchemaSerializer\(url, schema\)"):
        SchemaSerializer(text, url)
