"""Protobuf schemas: both forms, records, compatibility and damaged text."""

import base64
import random
from contextlib import suppress

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from google.protobuf import descriptor_pb2, struct_pb2
from google.type import date_pb2

from walrusmq.schemas.errors import DoesNotFit, InvalidSchema
from walrusmq.schemas.protobuf import ProtobufSchema

TEXT = """\ufeffsyntax = "proto3"; package sea; // tides\r
import "confluent/meta.proto"; import "google/type/date.proto"; option java_package = "a.b";
message Port { string name = 1 [(confluent.field_meta) = { doc: "x" tags: ["a"] }]; }
message Tide { reserved 9 to max; optional int32 height = 1; map<string, Port> ports = 2; /* when */
  oneof at { google.type.Date day = 3; Moon moon = 4; } enum Moon { NEW = 0; } }
service Tides { rpc Get (Port) returns (stream Tide); }
"""


def parse(text):
    return ProtobufSchema.parse(text, {})


def test_text_and_descriptor_have_one_canonical_text():
    schema = parse(TEXT)
    assert 'doc: "x"' in schema.canonical()
    assert parse(schema.serialized()).canonical() == parse(schema.canonical()).canonical() == schema.canonical()


def test_a_record_names_its_message_by_position():
    schema = parse(TEXT)
    assert schema.encode({"name": "a"}) == b"\x00\x0a\x01a"
    assert schema.encode({"height": 3}, message="Tide") == b"\x02\x02\x08\x03"
    assert schema.decode(b"\x02\x02\x08\x03") == {"height": 3, "ports": {}}
    with pytest.raises(DoesNotFit, match="depth"):
        schema.encode({"depth": 3})


def test_a_change_behind_a_reference_names_field_and_rule():
    def user(kind):
        port = parse(f'syntax = "proto3"; message Port {{ {kind} a = 1; }}')
        return ProtobufSchema.parse('syntax = "proto3"; import "p"; message T { Port p = 1; }', {"p": port})

    (problem,) = user("string").problems(user("int32"))
    assert (problem.field, problem.rule) == ("Port.a", "FIELD_SCALAR_KIND_CHANGED")
    assert user("int64").problems(user("int32")) == []


def test_damaged_text_is_refused_or_prints_stably():
    chance, parsed = random.Random(1), 0
    for _ in range(500):
        at, schema = chance.randrange(len(TEXT)), None
        with suppress(InvalidSchema):
            schema = parse(TEXT[:at] + chance.choice(["", *'{}"=;.-0 (']) + TEXT[at + chance.randrange(4) :])
        if schema:
            parsed += 1
            assert parse(schema.canonical()).canonical() == schema.canonical()
    assert parsed


def test_a_damaged_descriptor_is_refused_or_prints_stably():
    chance, whole, parsed = random.Random(2), base64.b64decode(parse(TEXT).serialized()), 0
    for _ in range(1000):
        data, schema = bytearray(whole), None
        data[chance.randrange(len(data))] = chance.randrange(256)
        with suppress(InvalidSchema):
            schema = parse(base64.b64encode(data).decode())
        if schema:
            parsed += 1
            assert parse(schema.canonical()).canonical() == schema.canonical()
    assert parsed


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("message A {" * 1000, "nest more than"),
        ("message " + "A" * 1000 + " {}", "longer than"),
        (" " * 2_000_000, "longer than"),
        ('import "../tide.proto"; message A { optional Tide a = 1; }', "not among the references"),
        ("\n\nmessage A { /* open", "line 3"),
    ],
    ids=["depth", "name", "size", "import", "comment"],
)
def test_bad_text_says_why(text, says):
    with pytest.raises(InvalidSchema, match=says):
        parse(text)


def test_a_nested_message_keeps_its_position_among_maps():
    schema = parse('syntax = "proto3"; message A { message B {} map<int32, B> m = 1; message C {} }')
    stored = parse(schema.canonical())
    assert stored.encode({}, message="A.B") == b"\x04\x00\x00"
    assert stored.encode({}, message="A.C") == b"\x04\x00\x04"


@pytest.mark.parametrize(
    "message",
    [
        date_pb2.Date(year=2020),
        struct_pb2.Value(string_value="ebb"),
        descriptor_pb2.DescriptorProto.ReservedRange(start=3),
    ],
    ids=["first", "second", "nested"],
)
def test_records_are_those_of_confluents_serializer(message):
    file = descriptor_pb2.FileDescriptorProto.FromString(message.DESCRIPTOR.file.serialized_pb)
    for field in (field for each in file.message_type for field in each.field):
        field.ClearField("options")
    schema = parse(base64.b64encode(file.SerializeToString()).decode())
    serializer = ProtobufSerializer(type(message), SchemaRegistryClient.new_client({"url": "mock://tides"}))
    theirs = serializer(message, SerializationContext("tides", "value"))[5:]
    assert schema.encode(message) == theirs
    assert schema.decode(theirs, into=type(message)) == message


@pytest.mark.parametrize(
    "text",
    [
        """syntax = "proto3"; package a.b; option go_package = "x"; message M { message N {} reserved 7, 9 to 11;
        reserved "z"; map<string, N> by_name = 1; optional b.M m = 2 [json_name = "M2", deprecated = true];
        oneof o { E e = 3; bytes f = 0x4; } } enum E { option allow_alias = true; Z = 0; Y = 0; X = -1; }
        service S { rpc R (stream M) returns (M.N) { option deprecated = true; } }""",
        r"""syntax = "proto2"; message M { required string s = 1 [default = "é\n" 'x']; extensions 10 to max;
        optional bytes b = 2 [default = "\xff\0"]; optional sint32 i = 3 [default = -0x10];
        optional double d = 4 [default = -inf]; repeated int32 r = 5 [packed = true];
        message A {} repeated group G = 6 { optional A a = 1; } message B {} }
        extend M { optional M x = 10; }""",
        """edition = "2023"; option features.field_presence = IMPLICIT;
        message M { reserved z; int32 a = 1 [features.field_presence = EXPLICIT]; }""",
    ],
    ids=["proto3", "proto2", "editions"],
)
def test_protoc_makes_the_same_schema_of_the_text_and_of_its_printed_form(text, tmp_path):
    protoc = pytest.importorskip("grpc_tools.protoc")
    wanted = parse(text).canonical()
    for source in (text, wanted):
        (tmp_path / "a.proto").write_text(source, encoding="utf-8")
        assert protoc.main(["protoc", f"-I{tmp_path}", f"-o{tmp_path / 'a.pb'}", "a.proto"]) == 0
        (file,) = descriptor_pb2.FileDescriptorSet.FromString((tmp_path / "a.pb").read_bytes()).file
        assert parse(base64.b64encode(file.SerializeToString()).decode()).canonical() == wanted


def test_a_compatible_reader_gets_every_field_that_it_shares_with_the_writer():
    """Bytes are text here: like Confluent's registry, we take bytes and string for compatible."""
    chance, compatible = random.Random(3), 0
    values = dict.fromkeys(["int32", "uint64", "sint32", "sint64", "fixed32", "sfixed32", "fixed64", "double"], 7)
    values |= {"bool": True, "string": "ebb", "bytes": "ZWJi", "N": {"x": 1}}

    def field():
        return chance.choice(["optional", "repeated", "oneof"]), chance.choice(list(values))

    def schema(fields):
        plain = "".join(f"{label} {kind} f{n} = {n};" for n, (label, kind) in fields.items() if label != "oneof")
        members = "".join(f"{kind} f{n} = {n};" for n, (label, kind) in fields.items() if label == "oneof")
        oneof = members and f"oneof o {{ {members} }}"
        return parse(f'syntax = "proto3"; message T {{ {plain} {oneof} }} message N {{ int32 x = 1; }}')

    for _ in range(600):
        old = {n: field() for n in (1, 2, 3)}
        changed = chance.choice([1, 2, 3])
        new = old | {chance.choice([changed, 4]): chance.choice([field(), (field()[0], old[changed][1])])}
        reader, writer = schema(new), schema(old)
        if reader.problems(writer):
            continue
        compatible += 1
        chosen = chance.choice([n for n in old if old[n][0] == "oneof"] or [0])
        value = {
            f"f{n}": [values[kind]] * 2 if label == "repeated" else values[kind]
            for n, (label, kind) in old.items()
            if label != "oneof" or n == chosen
        }
        read = reader.decode(writer.encode(value))
        assert {name for name in read if read[name]} == set(value), (old, new)
    assert 100 < compatible < 600


def test_names_are_short_unless_normalized_or_hidden():
    schema = parse("""syntax = "proto3"; package sea; import "google/type/date.proto"; message Port {} message string {}
        message Tide { .sea.Port a = 1; .sea.Tide.Port b = 2; google.type.Date c = 3; .sea.string d = 4;
        message Port {} }""")
    assert "  sea.Port a = 1;\n  Port b = 2;\n  google.type.Date c = 3;\n  sea.string d = 4;\n" in schema.canonical()
    assert "  .sea.Tide.Port b = 2;\n" in schema.canonical(normalize=True)
    assert parse(schema.canonical()).serialized() == schema.serialized()


def test_a_delimited_message_is_another_kind():
    text = 'edition = "2023"; {} message T {{ T a = 1; }}'
    (problem,) = parse(text.format("option features.message_encoding = DELIMITED;")).problems(parse(text.format("")))
    assert (problem.field, problem.rule) == ("T.a", "FIELD_KIND_CHANGED")


@pytest.mark.parametrize(
    ("head", "option"),
    [
        ("", "(rules).min = -1"),
        ("", '(a).b.(c.d) = { e: [1, 2], f: "é" }'),
        ("", '(confluent.field_meta) = { params: [{ key: "scale", value: "2" }] }'),
        ('import "confluent/meta.proto";', '(confluent.field_meta) = { params: [{ key: "scale" value: "2" }] }'),
        ('import "confluent/meta.proto";', "(confluent.field_meta).newer = true"),
        ('import "gogoproto/gogo.proto";', "(gogoproto.nullable) = false"),
        ("option php_generic_services = true;", "unheard_of = A.B"),
        ("package my-server.2024.shop;", "default = 5"),
        ("", 'json_name = "b"'),
    ],
)
def test_what_cannot_change_a_record_is_accepted_and_kept(head, option):
    stored = parse(f'syntax = "proto3"; {head} message T {{ int32 a = 1 [{option}]; T b = 2; }}').canonical()
    assert head in stored
    assert option in stored
    schema = parse(stored)
    assert schema.canonical() == stored
    for each in (schema, parse(schema.serialized()), parse(schema.canonical(normalize=True))):
        assert each.decode(b"\x00\x08\x03") == {"a": 3}


def test_a_descriptor_has_confluents_options_even_without_their_import():
    schema = parse('syntax = "proto3"; message T { string a = 1 [(confluent.field_meta).tags = "PII"]; }')
    assert 'tags: "PII"' in parse(schema.serialized()).canonical()


def test_an_option_may_set_an_extension_of_its_own_value():
    schema = parse("""import "google/protobuf/descriptor.proto"; message A { optional A b = 1; extensions 2; }
        extend A { optional int32 c = 2; } extend google.protobuf.FileOptions { optional A a = 5000; }
        option (a).b.(c) = 7;""")
    assert "option (a) = { b { [c]: 7 } };" in parse(schema.serialized()).canonical()


def test_an_imported_message_may_move_to_another_package_if_its_fields_fit():
    def user(package, kind):
        port = parse(f"package {package}; message Port {{ optional {kind} a = 1; }}")
        return ProtobufSchema.parse(f'import "p"; message T {{ optional {package}.Port p = 1; }}', {"p": port})

    assert not user("sea", "int32").problems(user("lake", "int32"))
    assert user("sea", "string").problems(user("lake", "int32"))


def test_a_whole_oneof_may_be_removed_but_not_one_of_its_fields():
    writer = parse("message T { oneof o { int32 a = 1; int32 b = 2; } }")
    assert not parse("message T {}").problems(writer)
    assert [each.rule for each in parse("message T { oneof o { int32 a = 1; } }").problems(writer)] == [
        "ONEOF_FIELD_REMOVED"
    ]
