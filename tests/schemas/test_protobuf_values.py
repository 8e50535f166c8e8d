"""Objects as Protobuf records: each kind of field, in both directions."""

import math
import re
from dataclasses import make_dataclass
from datetime import UTC, datetime, timedelta, timezone
from enum import Enum
from uuid import UUID

import pytest
from google.type import date_pb2

from walrusmq.schemas.errors import DoesNotFit
from walrusmq.schemas.protobuf import ProtobufSchema
from walrusmq.schemas.schema import FieldForm, FieldKind

IMPORTS = "".join(f'import "google/protobuf/{name}.proto";' for name in ("timestamp", "duration", "wrappers", "struct"))
Tide = make_dataclass("Tide", ["a"])
Port = make_dataclass("Port", ["depth"])
NOON = datetime(2030, 1, 31, 12, tzinfo=UTC)


class Moon(Enum):
    FULL = 7


def with_field(kind):
    kind = kind.replace("google.", "google.protobuf.")
    others = "message Port { int32 depth = 1; } enum Moon { NEW = 0; FULL = 1; }"
    return ProtobufSchema.parse(f'syntax = "proto3"; {IMPORTS} message Tide {{ {kind} a = 1; }} {others}', {})


@pytest.mark.parametrize(
    ("kind", "value", "as_json", "as_field"),
    [
        ("int32", None, 0, 0),
        ("int64", -5, "-5", -5),
        ("int32", Moon.FULL, 7, 7),
        ("optional int32", 0, 0, 0),
        ("float", -math.inf, "-Infinity", -math.inf),
        ("double", math.inf, "Infinity", math.inf),
        ("string", UUID(int=1), str(UUID(int=1)), str(UUID(int=1))),
        ("string", NOON, NOON.isoformat(), NOON.isoformat()),
        ("bytes", b"\xfb\xff", "+/8=", b"\xfb\xff"),
        ("Moon", Moon.FULL, "FULL", "FULL"),
        ("Moon", 9, 9, 9),
        ("Port", Port(3), {"depth": 3}, {"depth": 3}),
        ("repeated Port", [Port(3), Port(0)], [{"depth": 3}, {"depth": 0}], [{"depth": 3}, {"depth": 0}]),
        ("map<string, Port>", {"A": Port(3)}, {"A": {"depth": 3}}, {"A": {"depth": 3}}),
        ("map<bool, Moon>", {"true": Moon.FULL}, {"true": "FULL"}, {"true": "FULL"}),
        ("google.Timestamp", NOON.astimezone(timezone(timedelta(hours=2))), "2030-01-31T12:00:00Z", NOON),
        ("google.Duration", timedelta(), "0s", timedelta()),
        ("google.Duration", timedelta(microseconds=-1_000_005), "-1.000005s", timedelta(microseconds=-1_000_005)),
        ("google.BytesValue", b"a", "YQ==", b"a"),
        ("google.Struct", {"some_key": [True]}, {"some_key": [True]}, {"some_key": [True]}),
    ],
)
def test_an_objects_field_is_read_back_as_json_or_as_a_value(kind, value, as_json, as_field):
    schema = with_field(kind)
    data = schema.encode(Tide(value))
    assert schema.decode(data) == {"a": as_json}
    assert schema.decode_for_class(data, "Tide") == {"a": as_field}


@pytest.mark.parametrize("kind", ["optional int32", "Port", "google.Timestamp"])
def test_a_field_that_can_be_unset_stays_none(kind):
    schema = with_field(kind)
    assert schema.decode_for_class(schema.encode(Tide(None)), "Tide") == {"a": None}


def test_an_unset_field_of_proto2_has_its_default():
    schema = ProtobufSchema.parse("message Tide { optional int32 a = 1 [default = 5]; }", {})
    assert schema.decode_for_class(b"\0", "Tide") == {"a": 5}


def test_a_dict_may_hold_objects():
    schema = with_field("map<string, Port>")
    assert schema.encode({"a": {"A": Port(3)}}) == schema.encode({"a": {"A": {"depth": 3}}})


@pytest.mark.parametrize(
    ("kind", "value", "complaint"),
    [
        ("bytes", Tide("YQ=="), "Tide.a: expected bytes, got str."),
        ("repeated Port", Tide([Port(1), 5]), "Tide.a[1]: expected a Port, got int."),
        ("map<string, Port>", {"a": {"A": Tide(1)}}, "Tide.a.A.a: Port has no such field."),
        ("int32", [1], "expected a message, a dict, a dataclass or a pydantic model, got list"),
        ("string", Tide(b"a"), "Failed to parse a field"),
    ],
)
def test_a_value_that_does_not_fit_names_its_field(kind, value, complaint):
    with pytest.raises(DoesNotFit, match=f"^{re.escape(complaint)}"):
        with_field(kind).encode(value)


def test_a_dict_that_holds_itself_is_refused():
    value = {}
    value["a"] = value
    with pytest.raises(DoesNotFit, match="levels deep"):
        with_field("Tide").encode(value)


def test_a_class_chooses_the_message_of_its_name_and_reads_no_other():
    schema = with_field("int32")
    data = schema.encode(Port(3))
    assert schema.decode_for_class(data, "Port") == schema.decode_for_class(data, "Unknown") == {"depth": 3}

    with pytest.raises(DoesNotFit, match="holds a Port, not a Tide"):
        schema.decode_for_class(data, "Tide")
    with pytest.raises(DoesNotFit, match=r"holds a Port, not a google\.type\.Date"):
        schema.decode(data, into=date_pb2.Date)


@pytest.mark.parametrize(("position", "prefix"), [(0, b"\0"), (63, b"\2\x7e"), (64, b"\2\x80\1"), (129, b"\2\x82\2")])
def test_a_position_is_a_zigzag_number(position, prefix):
    schema = ProtobufSchema.parse("".join(f"message M{n} {{ optional int32 f{n} = 1; }}" for n in range(130)), {})
    data = schema.encode({f"f{position}": 1}, message=f"M{position}")
    assert data == prefix + b"\x08\1"
    assert schema.decode(data) == {f"f{position}": 1}


@pytest.mark.parametrize(
    ("data", "complaint"),
    [
        (b"", "indexes are damaged"),
        (b"\1", "indexes are damaged"),
        (b"\x80" * 5 + b"\0", "indexes are damaged"),
        (b"\2\4", r"no message at position \[2\]"),
        (b"\0\x08", "not a Tide"),
    ],
)
def test_damaged_data_is_refused(data, complaint):
    with pytest.raises(DoesNotFit, match=complaint):
        with_field("int32").decode(data)


@pytest.mark.parametrize(
    ("kind", "form"),
    [
        ("sint64", FieldForm(FieldKind.INTEGER, False)),
        ("optional float", FieldForm(FieldKind.FLOAT, True, is_single=True)),
        ("bool", FieldForm(FieldKind.BOOLEAN, False)),
        ("repeated string", FieldForm(FieldKind.OTHER, False)),
        ("Moon", FieldForm(FieldKind.OTHER, False, ("NEW", "FULL"))),
        ("Port", FieldForm(FieldKind.OTHER, True)),
        ("google.StringValue", FieldForm(FieldKind.TEXT, True)),
        ("google.Timestamp", FieldForm(FieldKind.TIMESTAMP, True)),
    ],
)
def test_a_field_says_what_a_cell_may_hold(kind, form):
    schema = with_field(kind)
    assert schema.field_forms() == {"a": form}
    assert schema.field_forms("Port") == {"depth": FieldForm(FieldKind.INTEGER, False)}


def test_a_field_is_written_by_either_name_and_read_by_its_own():
    schema = ProtobufSchema.parse('syntax = "proto3"; message Tide { int32 high_water = 1; }', {})
    assert set(schema.field_forms()) == {"high_water", "highWater"}
    assert schema.decode(schema.encode({"highWater": 1})) == {"high_water": 1}
