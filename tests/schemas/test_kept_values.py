"""A value that a schema can't keep takes another branch, or is refused with its field."""

import json
import math
from dataclasses import make_dataclass
from datetime import UTC, date, datetime, time
from decimal import Decimal
from enum import IntEnum
from typing import Any

import pydantic
import pytest
from support.avro_schemas import PRICE, array, field, fixed, logical, parse, record

from walrusmq.schemas.building import Builder
from walrusmq.schemas.errors import DoesNotFit
from walrusmq.schemas.formats import schema_class

DATE = logical("date", "int")
MILLIS, MICROS = (logical(f"timestamp-{unit}", "long") for unit in ("millis", "micros"))
MOMENT = datetime(2030, 1, 2, 3, 4, 5, 6, UTC)
Size = IntEnum("Size", ["SMALL"])


def holding(kind, name):
    return record(field("a", kind), name=name)


@pytest.mark.parametrize(
    ("union", "value"),
    [
        ([DATE, MICROS], MOMENT),
        ([DATE, MICROS], date(2030, 1, 2)),
        ([DATE, logical("local-timestamp-micros", "long")], datetime(2030, 1, 2)),
        ([holding(DATE, "A"), holding(logical("local-timestamp-micros", "long"), "B")], {"a": datetime(2030, 1, 2)}),
        (["double", "long"], 3),
        (["double", "long"], 3.0),
        (["float", "double", "long"], 2**40 + 1),
        ([DATE, "long"], 3),
        ([DATE, "string"], "2030-01-02"),
        ([PRICE, fixed(2)], b"ab"),
        ([logical("time-millis", "int"), logical("time-micros", "long")], time(1, 2, 3, 4)),
        ([holding(DATE, "A"), holding(MICROS, "B")], {"a": MOMENT}),
        ([holding(MILLIS, "A"), holding(MICROS, "B")], {"a": MOMENT}),
        ([holding(array(["null", "float"]), "A"), holding(array("double"), "B")], {"a": [0.5, 0.1]}),
        ([{"type": "map", "values": "float"}, holding("double", "B")], {"a": 0.1}),
    ],
    ids=repr,
)
def test_a_union_takes_the_branch_that_keeps_the_value_in_any_order(union, value):
    for branches in (union, union[::-1], ["null", *union]):
        schema = parse(record(field("x", branches)))
        assert repr(schema.decode(schema.encode({"x": value}))["x"]) == repr(value)


def test_among_branches_that_keep_the_value_the_first_wins():
    assert parse(["long", "int"]).encode(1)[0] == 0
    assert parse(["double", "long"]).encode(Size.SMALL) == b"\2\2"
    assert parse([logical("time-millis", "int"), logical("time-micros", "long")]).encode(time(1))[0] == 0
    assert parse([holding("float", "A"), holding("double", "B")]).encode({"a": 0.5})[0] == 0


def test_a_default_stays_in_its_first_branch():
    schema = parse(record(field("x", ["double", "long"], default=3)))
    assert repr(schema.decode(schema.encode({}))) == "{'x': 3.0}"


@pytest.mark.parametrize(
    ("kind", "value", "complaint"),
    [
        (DATE, MOMENT, "time of day"),
        (DATE, datetime(2030, 1, 2, microsecond=1), "time of day"),
        (DATE, datetime(2030, 1, 2, tzinfo=UTC), "time zone"),
        (logical("local-timestamp-micros", "long"), MOMENT, "time zone"),
        (logical("time-micros", "long"), time(1, tzinfo=UTC), "time zone"),
        ("double", 2**53 + 1, "would be rounded"),
        ("float", 2**24 + 1, "would be rounded"),
    ],
)
def test_avro_refuses_what_its_only_type_would_change(kind, value, complaint):
    for type_ in (kind, ["null", kind]):
        with pytest.raises(DoesNotFit, match=rf"^Tide\.x: .*{complaint}"):
            parse(record(field("x", type_))).encode({"x": value})


@pytest.mark.parametrize(
    ("kind", "value", "stored"),
    [
        ("float", 0.1, 0.10000000149011612),
        (MILLIS, MOMENT, MOMENT.replace(microsecond=0)),
        ("double", 2**60, 2.0**60),
        (DATE, "2030-01-02", date(2030, 1, 2)),
        (DATE, datetime(2030, 1, 2), date(2030, 1, 2)),
        (DATE, 0, date(1970, 1, 1)),
    ],
)
def test_a_precision_that_the_schema_states_still_rounds_and_other_forms_are_still_taken(kind, value, stored):
    schema = parse(["null", kind])
    assert schema.decode(schema.encode(value)) == stored


def model(hint):
    return pydantic.create_model("Holder", x=(hint, ...))


def open_json():
    return schema_class("JSON").parse(json.dumps({"title": "Holder"}), {})


@pytest.mark.parametrize(
    ("hint", "value", "complaint"),
    [
        (pydantic.SecretStr, "pass", "x: .*secret"),
        (list[pydantic.Secret[int]], [1], r"x\[0\]: .*secret"),
        (dict[str, pydantic.SecretBytes], {"k": b"1"}, r"x\.k: .*secret"),
        (Any, math.inf, "x: JSON has no inf"),
        (dict[str, Any], {"k": [math.nan]}, r"x\.k\[0\]: JSON has no nan"),
        (bytes, b"\xff", "x: .*utf-8"),
        (dict[int | str, int], {1: 1, "1": 2}, "x: two keys"),
    ],
)
def test_json_refuses_what_pydantic_would_replace(hint, value, complaint):
    with pytest.raises(DoesNotFit, match=rf"^Holder\.{complaint}"):
        open_json().encode(model(hint)(x=value))


def test_stars_and_a_secret_that_its_model_reveals_are_written():
    class Login(pydantic.BaseModel):
        word: pydantic.SecretStr
        hint: str
        note: Any

        @pydantic.field_serializer("word")
        def reveal(self, word):
            return word.get_secret_value()

    login = Login(word="pass", hint="*" * 10, note=None)
    assert open_json().build(open_json().encode(login), Builder(Login)) == login


def test_two_keys_with_one_text_are_refused():
    value = make_dataclass("Holder", [("x", dict)])({1: 1, "1": 2})
    with pytest.raises(DoesNotFit, match=r"^Tide\.x\[1\]: two keys"):
        parse(record(field("x", {"type": "map", "values": "int"}))).encode(value)


@pytest.mark.parametrize(
    ("kind", "kept", "changed"),
    [
        ("double", 2**53, 2**53 + 1),
        ("float", 2**24, 2**24 + 1),
        ("double", Decimal("19.99"), Decimal("0.12345678901234567890")),
        ("google.protobuf.DoubleValue", 2**53, 2**53 + 1),
        ("google.protobuf.Struct", {"a": [2**53]}, {"a": [2**53 + 1]}),
    ],
)
def test_protobuf_refuses_an_exact_number_that_it_would_round(kind, kept, changed):
    imports = 'import "google/protobuf/wrappers.proto"; import "google/protobuf/struct.proto";'
    schema = schema_class("PROTOBUF").parse(f'syntax = "proto3"; {imports} message Holder {{ {kind} x = 1; }}', {})
    holder = make_dataclass("Holder", [("x", type(kept))])

    assert schema.build(schema.encode(holder(kept)), Builder(holder)) == holder(kept)
    with pytest.raises(DoesNotFit, match=r"^Holder\.x.*would be rounded"):
        schema.encode(holder(changed))
