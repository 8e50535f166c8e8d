"""A file with nested messages after a map has two stored forms. Programs must work with whichever a subject has."""

import base64

import pytest
from google.protobuf import descriptor_pb2, message_factory
from support.clients.schema_registry import Rest

from walrusmq import Consumer, Producer
from walrusmq.client import SchemaDeserializer, SchemaSerializer
from walrusmq.schemas.errors import DoesNotFit
from walrusmq.schemas.protobuf import ProtobufSchema

ONE_NESTED = 'syntax = "proto3"; message E { map<int32, int32> m = 1; message A { int32 a = 1; } }'
TWO_NESTED = ONE_NESTED.removesuffix("}") + "message B { int32 b = 1; } }"
CONTESTED = b"\x04\x00\x02\x08\x05"
"""An A for a client that counts the map's entry, and a B for one that doesn't."""


def descriptor(text):
    return ProtobufSchema.parse(text, {}).serialized()


def body(text):
    return {"schemaType": "PROTOBUF", "schema": text}


FILE = descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(descriptor(TWO_NESTED)))
E = message_factory.GetMessages([FILE])["E"]
A, B = (message_factory.GetMessageClass(E.DESCRIPTOR.nested_types_by_name[name]) for name in "AB")


@pytest.fixture
def url(walrus):
    return walrus.schema_registry_url


@pytest.fixture
def rest(url):
    return Rest(url)


async def written(url, value, schema, **how):
    serializer = SchemaSerializer(url, schema, subject="s", **how)
    await serializer.load("t")
    return serializer(value)


def test_a_class_finds_its_text_unless_a_record_could_be_misread(rest):
    for subject, text in (("one", ONE_NESTED), ("imported.proto", TWO_NESTED)):
        known = rest.register(subject, body(text))
        assert rest.ok("POST", f"/subjects/{subject}", body(descriptor(text)))["id"] == known
    rest.register("two", body(TWO_NESTED))
    assert rest.refusal("POST", "/subjects/two", body(descriptor(TWO_NESTED))) == 40403


def test_a_class_keeps_the_id_of_its_text_in_a_subject_that_is_read_only_or_has_moved_on(rest):
    (known,) = {rest.register(subject, body(ONE_NESTED)) for subject in ("frozen", "newer")}
    rest.ok("PUT", "/mode/frozen", {"mode": "READONLY"})
    rest.register("newer", body(ONE_NESTED + " message F {}"))
    assert {rest.register(subject, body(descriptor(ONE_NESTED))) for subject in ("frozen", "newer")} == {known}


@pytest.mark.parametrize("auto_register", [False, True])
@pytest.mark.parametrize(
    ("stored", "own"), [(TWO_NESTED, E), (descriptor(TWO_NESTED), TWO_NESTED)], ids=["text", "class"]
)
async def test_our_serializer_finds_the_other_form_if_it_cannot_register(rest, url, stored, own, auto_register):
    known = rest.register("s", body(stored))
    rest.ok("PUT", "/mode/s", {"mode": "READONLY"})
    assert await written(url, E(), own, auto_register=auto_register) == known.to_bytes(5) + b"\0"


@pytest.mark.parametrize("schema", [TWO_NESTED, None], ids=["file", "latest"])
async def test_one_serializer_sends_instances_of_all_the_messages(walrus, rest, url, schema):
    known = rest.register("t-value", body(TWO_NESTED))
    async with Producer(walrus.bootstrap_servers, value_serializer=SchemaSerializer(url, schema)) as producer:
        for value in (E(), A(a=5), B(b=5)):
            await producer.send("t", value, partition=0)
    async with Consumer(walrus.bootstrap_servers, "t") as consumer:
        values = [record.value async for record in consumer.read(until="end")]
    assert int.from_bytes(values[0][:5]) == known
    assert [await SchemaDeserializer(url).decode(each) for each in values] == [{"m": {}}, {"a": 5}, {"b": 5}]


async def test_the_serializer_goes_by_the_text_that_a_normalizing_subject_has_stored(rest, url):
    rest.ok("PUT", "/config/s", {"normalize": True})
    with pytest.raises(DoesNotFit, match="Java would read"):
        await written(url, A(a=5), A)


async def test_a_class_does_not_turn_a_record_into_the_next_message(rest, url):
    data = rest.register("s", body(TWO_NESTED)).to_bytes(5) + CONTESTED
    assert await SchemaDeserializer(url, into=A).decode(data) == A(a=5)
    with pytest.raises(DoesNotFit, match="count_map_entries"):
        await SchemaDeserializer(url, into=B).decode(data)


def test_the_test_kit_says_why_it_cannot_decode_a_record_that_fits_two_messages(walrus, rest):
    walrus.send("t", rest.register("s", body(TWO_NESTED)).to_bytes(5) + CONTESTED)
    with pytest.raises(DoesNotFit, match="count_map_entries"):
        walrus.records("t", decode=True)


async def test_a_program_may_say_how_its_clients_count(rest, url):
    data = rest.register("s", body(TWO_NESTED)).to_bytes(5) + CONTESTED
    for counts, value, wanted in ((True, A(a=5), {"a": 5}), (False, B(b=5), {"b": 5})):
        assert await written(url, value, None, count_map_entries=counts) == data
        assert await SchemaDeserializer(url, count_map_entries=counts).decode(data) == wanted


def test_a_record_that_reads_the_same_as_both_messages_is_read():
    assert ProtobufSchema.parse(TWO_NESTED.replace("int32 b", "int32 a"), {}).decode(CONTESTED) == {"a": 5}


def test_no_record_is_read_as_the_entry_of_a_map():
    assert ProtobufSchema.parse(descriptor(TWO_NESTED), {}).decode(b"\x04\x00\x00\x08\x05") == {"a": 5}
