"""Protobuf schemas: both forms, records, compatibility and damaged text."""

import random
from contextlib import suppress

import pytest

from walrusmq.schemas.protobuf import ProtobufSchema
from walrusmq.schemas.schema import DoesNotFit, InvalidSchema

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
