"""Avro at its edges: the last value that each type takes, the first that it refuses, and where a refusal points."""

import json
import re
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from uuid import UUID

import pytest
from support.avro_schemas import PRICE, array, enum, field, fixed, logical, mapping, parse, record

from walrusmq.schemas.avro import AvroSchema
from walrusmq.schemas.avro.logical import MAX_PRECISION
from walrusmq.schemas.avro.parser import MAX_NAME_CHARACTERS
from walrusmq.schemas.errors import DoesNotFit, InvalidSchema
from walrusmq.schemas.limits import MAX_DEPTH
from walrusmq.schemas.schema import FieldForm, FieldKind

NINE = tuple("ABCDEFGHI")
MILLIS = logical("timestamp-millis", "long")
ONE_BYTE = logical("decimal", "fixed", name="F", size=1, precision=3)
SOME_UUID = UUID(int=1)


class Colour(Enum):
    RED = "red"


def exactly(message):
    return f"^{re.escape(message)}$"


@pytest.mark.parametrize(
    ("schema", "complaint"),
    [
        (5, "The schema has 5 where a type belongs"),
        ({"type": 5}, 'has 5 as "type", where a string belongs'),
        ({"type": "array"}, 'lacks "items"'),
        ({"type": "map"}, 'lacks "values"'),
        ({"type": "Nowhere"}, "unknown type 'Nowhere'"),
        (record(namespace=5), 'has 5 as "namespace"'),
        (record(name="int"), "like a primitive"),
        (record(name="1st"), "don't begin with a digit"),
        (record(name="sea..Tide"), "has the name 'sea..Tide'"),
        (record(name="T" * (MAX_NAME_CHARACTERS + 1)), "a name of more than"),
        (record(aliases=5), 'Tide needs an array of strings as "aliases"'),
        (record(aliases=["Old", 5]), 'Tide needs an array of strings as "aliases"'),
        (record(fields={}), "where an array belongs"),
        (record("a"), "Tide has 'a' as a field"),
        (record(field("a", "int", order="up")), "Tide.a has the order 'up'"),
        (record(field("a", "int", order=1)), "Tide.a has the order 1"),
        (record(field("a", record(field("b", ["null", "int"]), name="In"), default={})), "it is missing"),
        (record(field("a", logical("date", "int"), default="2030-01-31")), "expected int"),
        (enum("A", 5), "the symbol 5, which is no string"),
        (enum("A", "B-1"), "Moon has the name 'B-1'"),
        (fixed(-1), "F has the size -1"),
        (fixed(2**31), "F has the size 2147483648"),
        (fixed(True), "F has the size true"),
        (fixed("1"), "where a whole number belongs"),
    ],
)
def test_each_flaw_of_a_schema_is_named(schema, complaint):
    with pytest.raises(InvalidSchema, match=re.escape(complaint)):
        parse(schema)


@pytest.mark.parametrize(
    "schema",
    [
        fixed(0),
        fixed(2**31 - 1),
        record(name="T" * MAX_NAME_CHARACTERS),
        record(name="Прилив", type="error"),
        record(field("a", "int", doc="", order="descending"), doc=""),
        record(field("a", record(name="In"), default={"unknown": 1})),
        record(field("a", fixed(1, namespace="lake")), field("b", "lake.F"), namespace="sea"),
        record(field("a", fixed(1, name="int")), field("b", "sea.int"), namespace="sea"),
        array("int") | {"x": [{"y": 1.5}]},
    ],
)
def test_a_schema_at_the_edge_is_stored_as_it_was_written(schema):
    assert json.loads(parse(schema).canonical()) == schema


@pytest.mark.parametrize("name", ["sea.", "a\nb"])
def test_even_a_stored_schema_needs_a_printable_name(name):
    with pytest.raises(InvalidSchema, match="has the name"):
        AvroSchema.parse_stored(json.dumps(record(name=name)), {})


@pytest.mark.parametrize(
    "other",
    [
        field("b", array("int")),
        field("a", array("long")),
        field("a", mapping("int")),
        field("a", array("int"), default=[]),
        field("a", array("int"), order="ignore"),
        field("a", array("int"), x=1),
        field("a", array("int") | {"x": 1}),
    ],
)
def test_a_second_definition_may_differ_in_nothing_that_counts(other):
    first = record(field("a", array("int")), name="In")
    with pytest.raises(InvalidSchema, match="defines 'In' again"):
        parse(record(field("x", first), field("y", record(other, name="In"))))


def test_a_schema_has_one_identity_with_references_or_without():
    moon = enum("A", z=1, a=2)
    referring = parse(record(field("a", "Moon")), moon=parse(moon))
    inlined = parse(record(field("a", moon)))
    reordered = parse(record(field("a", enum("A", a=2, z=1))))

    assert referring.resolved() == inlined.canonical() != reordered.canonical()
    assert referring.identity() == inlined.identity() == reordered.identity()


@pytest.mark.parametrize(
    ("kind", "taken", "refused", "complaint"),
    [
        ("int", 2**31 - 1, 2**31, "2147483648 is out of range for int"),
        ("int", -(2**31), -(2**31) - 1, "-2147483649 is out of range for int"),
        ("long", -(2**63), 2**63, "9223372036854775808 is out of range for long"),
        ("int", 1, True, "expected int, got true"),
        ("int", 1, 1.0, "expected int, got 1.0"),
        ("double", 1.0, True, "expected double, got true"),
        ("double", 1.0, "NaN", "expected double, got 'NaN'"),
        ("float", 2.0**127, 2.0**128, "3.402823669209385e+38 is out of range for float"),
        ("boolean", False, 0, "expected boolean, got 0"),
        ("null", None, 0, "expected null, got 0"),
        ("string", "", None, "expected string, got null"),
        ("bytes", b"a", "a", "expected bytes, got 'a'"),
        (fixed(2), b"ab", b"a", "expected 2 bytes, got 1"),
        (enum(*NINE[:8]), "H", "Z", "'Z' is not one of A, B, C, D, E, F, G, H"),
        (enum(*NINE), "I", "Z", "'Z' is not one of A, B, C, D, E, F, G, H, ..."),
        (enum("A"), "A", 0, "expected enum Moon, got 0"),
        (array("int"), [], "", "expected array, got ''"),
        (mapping("int"), {}, 0, "expected map, got 0"),
        (["int", "string"], 1, None, "expected one of [int, string], got null"),
        (["null", "int"], 1, 2**31, "2147483648 is out of range for int"),
        (PRICE, Decimal("9999.99"), Decimal(10_000), "'10000' doesn't fit into 4 digits before the point"),
        (PRICE, Decimal("0E+9"), Decimal("NaN"), "'NaN' doesn't fit into 4 digits before the point"),
        (PRICE, Decimal("0.010"), Decimal("0.011"), "'0.011' has more than 2 digits after the point"),
        (PRICE, Decimal("1.28"), 1.28, "expected a Decimal, or bytes, got 1.28"),
        (ONE_BYTE, Decimal(127), Decimal(128), "'128' doesn't fit a decimal of 1 bytes"),
        (ONE_BYTE, Decimal(-128), Decimal(-129), "'-129' doesn't fit a decimal of 1 bytes"),
        (["null", MILLIS], None, "now", "expected a datetime, or one of [null, long], got 'now'"),
        (logical("time-millis", "int"), time(23, 59), "9", "expected a time, or int, got '9'"),
        (logical("uuid", "fixed", name="F", size=16), SOME_UUID, 1, "expected a UUID, or fixed F, got 1"),
        (logical("date", "int"), date.max, "31.1.", "'31.1.' is no date, such as '2030-01-31'"),
    ],
)
def test_a_type_takes_the_last_value_of_its_kind_and_refuses_the_next(kind, taken, refused, complaint):
    schema = parse(record(field("a", mapping(kind))))
    assert schema.decode(schema.encode({"a": {"k": taken}})) == {"a": {"k": taken}}

    with pytest.raises(DoesNotFit, match=exactly(f"Tide.a.k: {complaint}.")):
        schema.encode({"a": {"k": refused}})


@pytest.mark.parametrize(
    ("kind", "given", "read"),
    [
        ("string", SOME_UUID, str(SOME_UUID)),
        ("string", Colour.RED, "red"),
        (enum("RED"), Colour.RED, "RED"),
        ("bytes", memoryview(b"a"), b"a"),
        (array("int"), (1, 2), [1, 2]),
        (logical("date", "int"), "2030-01-31", date(2030, 1, 31)),
        (MILLIS, datetime(1970, 1, 1, 2, tzinfo=timezone(timedelta(hours=2))), datetime(1970, 1, 1, tzinfo=UTC)),
        (logical("time-millis", "int"), 86_400_000, 86_400_000),
        (logical("uuid", "string"), "none", "none"),
        (["string", MILLIS], datetime(2030, 1, 31, tzinfo=UTC), datetime(2030, 1, 31, tzinfo=UTC)),
    ],
)
def test_a_python_value_is_converted_for_its_type(kind, given, read):
    schema = parse(kind)
    assert schema.decode(schema.encode(given)) == read


@pytest.mark.parametrize(
    ("kind", "given", "read"),
    [
        (PRICE, 12, "12.00"),
        (PRICE, 0.1, "0.10"),
        ("float", "NaN", "NaN"),
        ("float", 16_777_216, 16_777_216.0),
        ("float", 1.234567, 1.234567),
        ("float", 3.4028234663852886e38, 3.4028234663852886e38),
        ("double", 0.10000000149011612, 0.10000000149011612),
        (MILLIS, 1500, "1970-01-01T00:00:01.500Z"),
        (MILLIS, "2030-01-31T09:00+02:00", "2030-01-31T07:00:00Z"),
        (logical("time-micros", "long"), "09:30:00.005", "09:30:00.005000"),
    ],
)
def test_a_json_value_is_read_back_in_its_plainest_form(kind, given, read):
    schema = parse(kind)
    assert schema.decode(schema.encode(given, as_json=True), as_json=True) == read


@pytest.mark.parametrize(
    ("kind", "given", "complaint"),
    [
        (PRICE, True, "expected bytes, got true"),
        ("double", "1.5", "expected double, got '1.5'"),
        ("bytes", "€", "'€' stands for bytes"),
        ("string", "\ud800", "half of a surrogate pair"),
        (["int", "long"], ("long", 1), "expected one of"),
        (["int", "long"], {"long": 1, "int": 2}, "expected one of"),
        (["int", "long"], {"": 1}, "expected one of"),
    ],
)
def test_json_gets_no_other_conversions(kind, given, complaint):
    with pytest.raises(DoesNotFit, match=re.escape(complaint)):
        parse(kind).encode(given, as_json=True)


@pytest.mark.parametrize(
    ("union", "value", "branch"),
    [
        (["float", "string", "double"], 0.5, 2),
        (["double", "float"], 0.5, 0),
        (["float", "long"], 2**24 - 1, 1),
        (["float", "long"], 2**40, 1),
        (["float", "int"], 2**40, 0),
        (["float", "long"], -(2**24) - 1, 1),
        (["double", "long"], 2**53 - 1, 1),
        (["int", "long"], 2**31, 1),
        ([record(field("a", "int")), mapping("int")], {"a": 1}, 1),
        ([record(field("a", "string")), mapping("int")], {"a": ""}, 0),
        (["null", array("string")], ("a", "b"), 1),
        (["int", array("string")], ("int", "b", "c"), 1),
        ([fixed(1, namespace="sea"), fixed(1)], ("F", b"a"), 1),
        (["string", logical("date", "int")], "2030-01-31", 0),
        (["string", logical("date", "int")], date(2030, 1, 31), 1),
    ],
)
def test_a_union_takes_the_branch_that_loses_least(union, value, branch):
    assert parse(union).encode(value)[:1] == parse("int").encode(branch)


def test_a_union_reports_the_branch_that_came_furthest():
    near = record(field("a", "int"), name="Near")
    far = record(field("a", array("int")), name="Far")
    for union in ([near, far], [far, near]):
        with pytest.raises(DoesNotFit, match=exactly("value.a[0]: expected int, got ''.")):
            parse(union).encode({"a": [""]})


def test_a_default_leaves_the_next_field_its_own_form():
    schema = parse(record(field("a", "int", default=1), field("b", PRICE)))
    assert schema.decode(schema.encode({"b": "1.5"}, as_json=True)) == {"a": 1, "b": Decimal("1.5")}


@pytest.mark.parametrize(
    ("kind", "is_valid"),
    [
        (logical("decimal", "bytes", precision=1), True),
        (logical("decimal", "bytes", precision=MAX_PRECISION, scale=MAX_PRECISION), True),
        (logical("decimal", "bytes"), False),
        (logical("decimal", "bytes", precision=0), False),
        (logical("decimal", "bytes", precision=MAX_PRECISION + 1), False),
        (logical("decimal", "bytes", precision=2, scale=3), False),
        (logical("decimal", "bytes", precision=2, scale=-1), False),
        (logical("decimal", "bytes", precision=2, scale="1"), False),
        (logical("uuid", "fixed", name="F", size=2), False),
        (logical("date", "bytes"), False),
        (logical(["decimal"], "bytes"), False),
    ],
)
def test_a_malformed_logical_type_counts_as_its_underlying_type(kind, is_valid):
    assert isinstance(parse(kind).decode(b"\2\1"), Decimal if is_valid else bytes)


@pytest.mark.parametrize(
    ("kind", "data", "complaint"),
    [
        ("boolean", b"\2", "value: byte 2 is no boolean"),
        ("bytes", b"\1", "value: a length is negative"),
        ("bytes", b"\4a", "value: the data ends too early"),
        ("int", b"\x80\x80\x80\x80\x10", "value: 2147483648 is out of range for int"),
        ("int", b"\x81\x80\x80\x80\x10", "value: -2147483649 is out of range for int"),
        (enum("A"), b"\2", "Moon: the symbol number 1 doesn't exist"),
        (array("boolean"), b"\4\1\7\0", "value[1]: byte 7 is no boolean"),
        (mapping("boolean"), b"\2\2k\7\0", "value.k: byte 7 is no boolean"),
    ],
)
def test_damaged_data_is_refused_at_its_place(kind, data, complaint):
    with pytest.raises(DoesNotFit, match=exactly(f"{complaint}.")):
        parse(kind).decode(data)


def test_blocks_may_come_with_their_sizes():
    assert parse(array("int")).decode(b"\3\4\2\4" + b"\2\6" + b"\0") == [1, 2, 3]


@pytest.mark.parametrize("is_wrapped", [False, True], ids=["records", "records and arrays"])
def test_a_value_may_nest_as_deeply_as_the_limit_says(is_wrapped):
    schema = parse(record(field("a", array("Tide") if is_wrapped else ["null", "Tide"])))
    value, levels = ({"a": []}, MAX_DEPTH // 2) if is_wrapped else ({"a": None}, MAX_DEPTH)
    for _ in range(levels - 1):
        value = {"a": [value] if is_wrapped else value}

    data = schema.encode(value)
    assert schema.decode(data) == schema.read_as(schema).decode(data) == value

    with pytest.raises(DoesNotFit, match="levels deep"):
        schema.encode({"a": [value] if is_wrapped else value})
    for reading in (schema, schema.read_as(schema)):
        with pytest.raises(DoesNotFit, match="levels deep"):
            reading.decode(b"\2" + data + b"\0" * is_wrapped)


@pytest.mark.parametrize(
    ("reader", "writer", "reasons"),
    [
        (enum("Z"), enum(*NINE[:8]), ["The reader's enum Moon lacks A, B, C, D, E, F, G, H."]),
        (enum("Z"), enum(*NINE), ["The reader's enum Moon lacks A, B, C, D, E, F, G, H, ...."]),
        ([fixed(1, namespace="sea"), fixed(2, namespace="lake")], fixed(2, namespace="lake"), []),
        ([fixed(1, name="G"), fixed(2, namespace="sea")], fixed(2, namespace="lake"), []),
        (["null", fixed(1, name="G", aliases=["F"])], fixed(1), []),
        ("int", fixed(4), ["The reader's int can't read the writer's fixed F."]),
        (
            [fixed(1, name=name) for name in NINE],
            "int",
            ["The reader's union [A, B, C, D, E, F, G, H, ...] has no branch for the writer's int."],
        ),
        (
            record(field("c", "int", aliases=["a", "b"])),
            record(field("a", "int"), field("b", "int")),
            ["The reader's field c matches the writer's a and b."],
        ),
    ],
)
def test_a_comparison_pairs_types_by_their_full_names_first(reader, writer, reasons):
    assert [problem.reason for problem in parse(reader).problems(parse(writer))] == reasons


@pytest.mark.parametrize(
    ("kind", "form"),
    [
        ("string", FieldForm(FieldKind.TEXT, False, (), 1000)),
        ("null", FieldForm(FieldKind.OTHER, True, (), 1000)),
        (["null", "int", "double"], FieldForm(FieldKind.INTEGER | FieldKind.FLOAT, True, (), 1000)),
        (["null", enum("A", "B")], FieldForm(FieldKind.OTHER, True, ("A", "B"), 1000)),
        (logical("timestamp-micros", "long"), FieldForm(FieldKind.TIMESTAMP, False, (), 1_000_000)),
        (PRICE, FieldForm(FieldKind.DECIMAL, False, (), 1000)),
    ],
)
def test_a_field_says_what_a_cell_may_hold(kind, form):
    assert parse(record(field("a", kind))).field_forms() == {"a": form}
