"""Several kinds of event in one topic: their subjects, and the classes that they are read into."""

import json
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Annotated, Literal

import pydantic
import pytest
from confluent_kafka import schema_registry as confluent
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.serialization import SerializationContext
from support.avro_schemas import field as avro_field
from support.avro_schemas import record
from support.clients.schema_samples import generated_class

from walrusmq import blocking
from walrusmq.client import Producer, SchemaDeserializer, SchemaSerializer, Unreadable
from walrusmq.schemas.errors import DoesNotFit, InvalidSchema


class Paid(pydantic.BaseModel):
    id: int


@dataclass
class Shipped:
    id: int


class Refunded(pydantic.BaseModel):
    id: int


@dataclass
class Opened:
    kind: Literal["opened"] = "opened"


class Shut(pydantic.BaseModel):
    kind: Literal["shut"] = "shut"


type Event = Annotated[Paid | Shipped, "an order's events"]
EVENTS = [Shipped(1), Paid(id=1)]
UNION = [record(avro_field("id", "long"), name=f"shop.{name}") for name in ("Paid", "Shipped", "Refunded")]
PROTO = 'syntax = "proto3"; package shop;' + "".join(
    f"message {name} {{ int64 id = 1; }}" for name in ("Paid", "Shipped", "Refunded")
)


@pytest.fixture
def url(walrus):
    return walrus.schema_registry_url


def subjects(url):
    with confluent.SchemaRegistryClient({"url": url}) as client:
        return set(client.get_subjects())


@pytest.mark.parametrize(
    ("schema", "options", "wanted"),
    [
        (Paid | Shipped, {}, {"orders-Paid", "orders-Shipped"}),
        (Event, {"schema_type": "JSON"}, {"orders-Paid", "orders-Shipped"}),
        (Event, {"subject_strategy": "record"}, {"Paid", "Shipped"}),
        (Event, {"subject_strategy": "topic"}, {"orders-value"}),
        (Event, {"subject": "events"}, {"events"}),
        (UNION, {}, {"orders-value"}),
        (PROTO, {}, {"orders-value"}),
        (PROTO, {"subject_strategy": "topic_record"}, {"orders-shop.Paid", "orders-shop.Shipped"}),
    ],
    ids=range(8),
)
def test_each_event_comes_back_as_its_own_class(walrus, url, schema, options, wanted):
    servers = walrus.bootstrap_servers
    with blocking.Producer(servers, value_serializer=SchemaSerializer(url, schema, **options)) as producer:
        for event in EVENTS:
            producer.send("orders", event, partition=0)

    with blocking.Consumer(servers, "orders", value_deserializer=SchemaDeserializer(url, into=Event)) as consumer:
        assert [each.value for each in consumer.read(until="end")] == EVENTS
    assert subjects(url) == wanted


@pytest.mark.parametrize(
    ("schema", "options"),
    [(Refunded, {}), (Refunded, {"schema_type": "JSON"}), (UNION, {}), (PROTO, {})],
    ids=["Avro", "JSON", "Avro union", "Protobuf"],
)
def test_an_unknown_kind_is_unreadable_although_its_fields_fit(walrus, url, schema, options):
    walrus.send("orders", SchemaSerializer(url, schema, **options)(Refunded(id=1), "orders"))
    for into in (Paid | Shipped, Paid | None):
        reading = SchemaDeserializer(url, into=into)
        with (
            blocking.Consumer(walrus.bootstrap_servers, "orders", value_deserializer=reading) as consumer,
            pytest.raises(Unreadable, match=r"holds a (shop\.)?Refunded, and the known kinds are Paid"),
        ):
            consumer.getone()


@pytest.mark.parametrize("hint", [Paid | Shipped, Paid, Shipped, Shipped | None])
@pytest.mark.parametrize("is_model", [False, True], ids=["dataclass", "model"])
@pytest.mark.parametrize("is_whole", [False, True], ids=["field by field", "as a whole"])
def test_a_record_in_a_field_never_becomes_the_class_of_another_branch(url, hint, is_model, is_whole):
    fields = [avro_field("event", UNION), *([avro_field("count", ["null", "int"])] if is_whole else [])]
    write = SchemaSerializer(url, record(*fields))
    if is_model:
        into = pydantic.create_model("Envelope", event=hint, count=(int, 0))
    else:
        into = make_dataclass("Envelope", [("event", hint), ("count", int, field(default=0))])

    known = EVENTS[hint is Paid]
    assert SchemaDeserializer(url, into)(write({"event": known}, "orders")).event == known
    with pytest.raises(DoesNotFit, match=r"Envelope\.event: the record holds a Refunded, not a "):
        SchemaDeserializer(url, into)(write({"event": Refunded(id=1)}, "orders"))


def test_one_class_takes_a_record_of_any_name_unless_a_union_has_its_own(url):
    read = SchemaDeserializer(url, into=Paid)
    assert read(SchemaSerializer(url, Refunded)(Refunded(id=1), "alone")) == Paid(id=1)
    assert read(SchemaSerializer(url, UNION[1:])(Refunded(id=1), "others")) == Paid(id=1)
    with pytest.raises(DoesNotFit, match="holds a Refunded, not a Paid"):
        read(SchemaSerializer(url, UNION)(Refunded(id=1), "all"))


def test_a_readers_schema_may_rename_a_kind(url):
    reader = [UNION[0] | {"aliases": ["shop.Refunded"]}, UNION[1]]
    data = SchemaSerializer(url, UNION[1:])(Refunded(id=1), "orders")
    assert SchemaDeserializer(url, Event, reader_schema=reader)(data) == Paid(id=1)


def test_json_without_a_name_for_each_kind_needs_a_literal(url):
    write = SchemaSerializer(url, Opened | Shut, schema_type="JSON", subject_strategy="topic")
    read = SchemaDeserializer(url, Opened | Shut)
    assert [read(write(each, "doors")) for each in (Shut(), Opened())] == [Shut(), Opened()]

    untitled = SchemaSerializer(url, {"type": "object"})
    for value in ({"kind": "ajar"}, {"kind": []}, {}):
        with pytest.raises(DoesNotFit, match="as its kind, and the known kinds are Opened, Shut"):
            read(untitled(value, "any"))
    with pytest.raises(DoesNotFit, match=r"no title.*no Literal"):
        SchemaDeserializer(url, Event)(untitled({"id": 1}, "any"))
    with pytest.raises(InvalidSchema, match=r'kind: Literal\["paid"\]'):
        SchemaSerializer(url, Event, schema_type="JSON", subject_strategy="topic")


def test_generated_classes_form_a_union_too(url):
    paid, shipped = (generated_class(PROTO, f"shop.{name}") for name in ("Paid", "Shipped"))
    write, read = SchemaSerializer(url, paid | shipped), SchemaDeserializer(url, paid | shipped)
    assert [read(write(each, "orders")) for each in (shipped(id=1), paid(id=2))] == [shipped(id=1), paid(id=2)]
    assert subjects(url) == {"orders-shop.Paid", "orders-shop.Shipped"}


async def test_loading_a_topic_loads_each_kind_and_another_class_is_refused(walrus, url):
    serializer = SchemaSerializer(url, Event)
    await serializer.load("orders")
    async with Producer(walrus.bootstrap_servers, value_serializer=serializer) as producer:
        for event in EVENTS:
            await producer.send_nowait("orders", event)
        for value in (Refunded(id=1), {"id": 1}, type("Part", (Shipped,), {})(1)):
            with pytest.raises(DoesNotFit, match="expected Paid or Shipped, got "):
                await producer.send("orders", value)
    assert len(walrus.records("orders")) == 2


def test_a_class_with_one_dict_reads_a_newer_record_of_its_own_name(url):
    old = make_dataclass("Job", [("labels", dict[str, str])])
    new = make_dataclass("Job", [("labels", dict[str, str]), ("tries", int, 0)])
    assert SchemaDeserializer(url, old)(SchemaSerializer(url, new)(new({"a": "b"}), "jobs")) == old({"a": "b"})


@pytest.mark.parametrize(
    ("schema", "options", "error", "complaint"),
    [
        (Paid | int, {}, TypeError, "but not <class 'int'>"),
        (Paid | make_dataclass("Paid", []), {}, TypeError, "rename one"),
        ([Paid, Shipped], {}, InvalidSchema, r"such as Paid \| Shipped"),
        (5, {}, InvalidSchema, "and not int"),
        (Paid, {"schema_type": "PROTOBUF"}, InvalidSchema, "AVRO or JSON"),
        (UNION, {"schema_type": "JSON"}, ValueError, "only for dataclasses"),
        (Paid, {"subject_strategy": "name"}, ValueError, "not 'name'"),
        (Paid, {"subject_strategy": "record", "subject": "a"}, ValueError, "not both"),
        (None, {"subject_strategy": "record"}, ValueError, "give the schema"),
        (UNION, {"subject_strategy": "record"}, InvalidSchema, "is no record and has no title"),
    ],
)
def test_arguments_that_give_no_schema_or_subject_are_refused_at_once(schema, options, error, complaint):
    with pytest.raises(error, match=complaint):
        SchemaSerializer("http://localhost:1", schema, **options)


class Invoice(pydantic.BaseModel):
    amount: Decimal = pydantic.Field(max_digits=9, decimal_places=2)
    at: datetime


@pytest.mark.parametrize("schema_type", ["AVRO", "JSON"])
@pytest.mark.parametrize("strategy", ["record", "topic_record"])
def test_confluents_serializers_find_our_subjects_and_share_our_records(url, schema_type, strategy):
    invoice = Invoice(amount=Decimal("19.99"), at=datetime(2030, 1, 2, 3, 4, 5, 6, UTC))
    write = SchemaSerializer(url, Invoice | Paid, schema_type=schema_type, subject_strategy=strategy)
    context = SerializationContext("orders", "value")
    naming = getattr(confluent, f"{strategy}_subject_name_strategy")
    options = {"subject.name.strategy": naming, "auto.register.schemas": False}

    with confluent.SchemaRegistryClient({"url": url}) as client:
        for event in (invoice, Paid(id=1)):
            ours = write(event, "orders")
            text = client.get_latest_version(naming(context, type(event).__name__)).schema.schema_str
            if schema_type == "AVRO":
                their_write, their_read = AvroSerializer(client, text, conf=options), AvroDeserializer(client)
            else:
                their_write = JSONSerializer(text, client, conf=options)
                their_read = JSONDeserializer(None, schema_registry_client=client)

            plain = event.model_dump(mode="python" if schema_type == "AVRO" else "json")
            assert their_read(ours, context) == plain
            assert SchemaDeserializer(url, Invoice | Paid)(their_write(plain, context)) == event


def test_confluents_serializers_share_the_union_of_a_topic(url):
    ours = SchemaSerializer(url, Event, subject_strategy="topic")(Shipped(1), "orders")
    context = SerializationContext("orders", "value")
    with confluent.SchemaRegistryClient({"url": url}) as client:
        text = client.get_latest_version("orders-value").schema.schema_str
        assert [branch["name"] for branch in json.loads(text)] == ["Paid", "Shipped"]
        assert AvroSerializer(client, text)(("Shipped", {"id": 1}), context) == ours
        assert AvroDeserializer(client, return_record_name=True)(ours, context) == ("Shipped", {"id": 1})
