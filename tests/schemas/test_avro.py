"""Avro schemas: texts, verdicts and records, checked against avro, fastavro and confluent-kafka."""

import copy
import io
import json
import random
import re
from collections import Counter
from contextlib import suppress
from datetime import UTC, date, datetime, time
from decimal import Decimal
from uuid import UUID

import avro.compatibility
import avro.errors
import avro.io
import avro.schema
import fastavro
import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import SerializationContext
from fastavro.read import SchemaResolutionError
from support.avro_schemas import PRICE, array, enum, field, logical, parse, record

from walrusmq.schemas.avro import AvroSchema
from walrusmq.schemas.errors import DoesNotFit, InvalidSchema
from walrusmq.schemas.limits import MAX_PROBLEMS, MAX_SCHEMA_BYTES

CHAIN = record(field("next", ["null", "Tide"]))


def test_the_canonical_text_is_javas():
    text = """\ufeff{"z": 1, "aliases": ["sea.B", "lake.A"], "a": 1e10, "name": "sea.Tide", "type": "record", // ebb\r
      "doc": "a // b \\u001f é", "fields": [ /* flood */\r
        {"x": {"b": 1.50, "a": 0}, "order": "ascending", "default": null,
         "type": ["null", {"type": "sea.Tide"}], "name": "a"},
        {"name": "b", "aliases": ["d", "c"], "order": "ignore",
         "type": {"size": 1, "name": "F", "namespace": "", "type": "fixed"}},
        {"name": "e", "type": {"default": "X", "symbols": ["X"], "name": "sea.E", "type": "enum"}},
        {"name": "f", "type": {"values": {"type": "int"}, "type": "map"}}]}"""
    wanted = (
        '{"type":"record","name":"Tide","namespace":"sea","doc":"a // b \\u001F é","fields":['
        '{"name":"a","type":["null","Tide"],"default":null,"x":%s},'
        '{"name":"b","type":{"type":"fixed","name":"F","namespace":"","size":1},"order":"ignore","aliases":%s},'
        '{"name":"e","type":{"type":"enum","name":"E","symbols":["X"],"default":"X"}},'
        '{"name":"f","type":{"type":"map","values":"int"}}],%s}'
    )
    schema = AvroSchema.parse(text, {})
    assert schema.canonical() == wanted % ('{"b":1.5,"a":0}', '["d","c"]', '"z":1,"a":1.0E10,"aliases":["B","lake.A"]')
    ordered = wanted % ('{"a":0,"b":1.5}', '["c","d"]', '"a":1.0E10,"z":1,"aliases":["lake.A","B"]')
    assert schema.canonical(normalize=True) == ordered


@pytest.mark.parametrize(
    ("schema", "complaint"),
    [
        ('{"type":\r\n int}', "line 2, column 2"),
        ('"int" /* open', "not valid JSON"),
        ('{"type": "int", "x": NaN}', "NaN"),
        ('{"type": "int", "doc": "\\ud800"}', "surrogate"),
        pytest.param("[" * 100_000, "levels deep", id="deep"),
        pytest.param(" " * MAX_SCHEMA_BYTES + '"int"', "larger than", id="large"),
        (record(field("a", "Nowhere")), "Tide.a has the unknown type 'Nowhere'"),
        (record(field("a", "int"), field("a", "long")), "field 'a' twice"),
        (record(field("high-water", "int")), "'high-water'"),
        (record(field("a", ["null", "int"], default="null")), "Tide.a has a bad default"),
        (record(field("a", array("int"), default=[1, 2**31])), r"default\[1\]: 2147483648 is out of range"),
        (record(field("a", "Tide", default={})), "levels deep"),
        (record(field("a", record())), "defines 'Tide' again"),
        (record({"name": "a"}), 'Tide.a lacks "type"'),
        (["int", {"type": "int"}], "'int' twice"),
        (["int", ["null"]], "inside a union"),
        (enum("A", "A"), "'A' twice"),
        (enum("A", default="B"), "not a symbol"),
    ],
)
def test_an_invalid_schema_says_what_is_wrong(schema, complaint):
    with pytest.raises(InvalidSchema, match=complaint):
        AvroSchema.parse(schema if isinstance(schema, str) else json.dumps(schema), {})


def test_a_stored_schema_may_have_what_older_registries_overlooked():
    text = json.dumps(record(field("a", "int", default="low"), namespace="my-db"))
    assert AvroSchema.parse_stored(text, {}).decode(b"\2") == {"a": 1}


def test_references_are_named_not_inlined_and_count_for_compatibility():
    def user(kind):
        port = parse(
            record(field("m", "sea.Moon"), field("a", kind), name="sea.Port"), m=parse(enum("A", namespace="sea"))
        )
        return parse(record(field("port", "sea.Port"), field("moon", "sea.Moon")), port=port)

    assert json.loads(user("int").canonical()) == record(field("port", "sea.Port"), field("moon", "sea.Moon"))
    assert user("int").encode({"port": {"m": "A", "a": 1}, "moon": "A"}) == b"\0\2\0"
    assert [problem.field for problem in user("int").problems(user("long"))] == ["Tide.port.a"]


@pytest.mark.parametrize(
    ("reader", "writer", "rule", "way_out"),
    [
        (record(field("b", "int"), name="In"), record(name="In"), "READER_FIELD_MISSING_DEFAULT_VALUE", "default"),
        ("int", ["null", "int"], "TYPE_MISMATCH", "union"),
        (["null", "int"], "string", "MISSING_UNION_BRANCH", "string"),
        (enum("A"), enum("A", "B"), "MISSING_ENUM_SYMBOLS", "default"),
        (record(name="New"), record(name="Old"), "NAME_MISMATCH", '"aliases": ["Old"]'),
        (*({"type": "fixed", "name": "F", "size": size} for size in (1, 2)), "FIXED_SIZE_MISMATCH", "Keep"),
    ],
)
def test_a_problem_names_the_field_the_rule_and_the_way_out(reader, writer, rule, way_out):
    (problem,) = parse(record(field("a", array(reader)))).problems(parse(record(field("a", array(writer)))))
    assert (problem.rule, problem.field.removesuffix(".b")) == (rule, "Tide.a[]")
    assert way_out in problem.way_out


@pytest.mark.parametrize(
    ("kind", "value", "readable"),
    [
        (PRICE, Decimal("-1.28"), "-1.28"),
        (logical("decimal", "fixed", name="F", size=4, precision=6, scale=1), Decimal("-12.5"), "-12.5"),
        (logical("date", "int"), date(1969, 7, 20), "1969-07-20"),
        (logical("time-millis", "int"), time(9, 30, 0, 5000), "09:30:00.005"),
        (logical("time-micros", "long"), time(9, 30, 0, 5), "09:30:00.000005"),
        (logical("timestamp-millis", "long"), datetime(2030, 1, 31, 9, tzinfo=UTC), "2030-01-31T09:00:00Z"),
        (logical("local-timestamp-micros", "long"), datetime.fromisoformat("1960-01-31T09"), "1960-01-31T09:00:00"),
        (logical("timestamp-millis", "long"), 2**62, 2**62),
        (logical("uuid", "string"), UUID(int=1), "00000000-0000-0000-0000-000000000001"),
        (logical("unknown", "int"), 1, 1),
        ("bytes", b"a\xff", "a\xff"),
        ("double", float("-inf"), "-Infinity"),
        ("float", 0.10000000149011612, 0.1),
    ],
)
def test_a_value_has_confluents_bytes_and_a_readable_form(kind, value, readable):
    schema = record(field("a", ["null", kind]))
    serializer = AvroSerializer(SchemaRegistryClient.new_client({"url": "mock://"}), json.dumps(schema))
    data = serializer({"a": value}, SerializationContext("tides", "value"))[5:]
    ours = parse(schema)
    assert ours.encode({"a": value}) == ours.encode({"a": readable}, as_json=True) == data
    assert (ours.decode(data), ours.decode(data, as_json=True)) == ({"a": value}, {"a": readable})


def test_a_wrapper_chooses_a_unions_branch():
    schema = parse(["int", "long", record(field("a", "int"), name="sea.Port")])
    assert schema.encode({"long": 1}, as_json=True) == schema.encode(("long", 1)) == b"\2\2"
    for value in ({"a": 1}, {"sea.Port": {"a": 1}}, {"Port": {"a": 1}}):
        assert schema.encode(value, as_json=True) == b"\4\2"


def test_absent_fields_get_their_default_or_null():
    schema = parse(record(field("a", PRICE, default="\u0001"), field("b", ["int", "null"])))
    assert schema.decode(schema.encode({}, as_json=True)) == {"a": Decimal("0.01"), "b": None}


@pytest.mark.parametrize(
    ("line", "complaint"),
    [
        ({}, "price: it is missing"),
        ({"price": 1, "prize": 1}, "prize: Line has no such field"),
        ({"price": "1.234"}, "price: '1.234' has more than 2 digits after the point"),
        ({"price": "1e999999999"}, "price: '1e999999999' doesn't fit|price: '1E.999999999' doesn't fit"),
        ({"price": "1e-999999999"}, "price: .* more than 2 digits"),
        ({"price": "cheap"}, "price: 'cheap' is no decimal"),
        ({"price": 1, "at": "2030-01-31T09:00"}, "at: .* needs a time zone"),
        ({"price": 1, "at": True}, r"at: expected one of \[null, long\], got true"),
    ],
)
def test_a_value_that_does_not_fit_names_its_field(line, complaint):
    kind = record(field("price", PRICE), field("at", ["null", logical("timestamp-millis", "long")]), name="Line")
    with pytest.raises(DoesNotFit, match=rf"^Tide\.lines\[1\]\.(?:{complaint})"):
        parse(record(field("lines", array(["null", kind])))).encode({"lines": [None, line]}, as_json=True)


@pytest.mark.parametrize(
    ("schema", "data", "complaint"),
    [
        (array("null"), b"\xfe" + b"\xff" * 7 + b"\1\0", "steps"),
        (record(field("a", "string")), b"\xfe" + b"\xff" * 7 + b"\1", "Tide.a: the data ends too early"),
        ("long", b"\xff" * 100, "longer than 10 bytes"),
        (CHAIN, b"\2" * 200, "levels deep"),
        (["null", "int"], b"\1", "number -1 doesn't exist"),
        ("int", b"\0\0", "left over"),
        pytest.param(PRICE, b"\xa0\x1f" + b"\1" * 2000, "too long", id="decimal"),
    ],
)
def test_hostile_data_is_refused(schema, data, complaint):
    with pytest.raises(DoesNotFit, match=complaint):
        parse(schema).decode(data)


def test_types_that_double_at_each_level_are_compared_once_and_never_written_out():
    def doubling(leaf):
        kind = record(field("a", leaf), name="L0")
        for level in range(1, 30):
            kind = record(field("a", kind), field("b", f"L{level - 1}"), name=f"L{level}")
        return parse(kind)

    assert len(doubling("int").problems(doubling("null"))) == 1
    with pytest.raises(DoesNotFit, match="steps"):
        doubling("null").decode(b"")
    many = record(*(field(f"f{n}", "int") for n in range(2 * MAX_PROBLEMS)))
    assert len(parse(many).problems(parse(record()))) == MAX_PROBLEMS


@pytest.mark.parametrize("union", [["float", "long"], ["double", "long"], ["null", "float", "double", "long"]], ids=str)
@pytest.mark.parametrize("number", [0, -5, 2**24 + 1, 2**53 + 1, -(2**53) - 1, 2**62, 2**63 - 1])
def test_a_union_rounds_no_integer_that_one_of_its_branches_can_hold(union, number):
    schema = parse(union)
    assert schema.decode(schema.encode(number)) == number


SAMPLES = {"null": None, "boolean": True, "int": -70, "long": 2**40, "float": 0.5, "double": 0.1}
SAMPLES |= {"string": "é", "bytes": b"ab"}


def some_type(choose, name, depth=0):
    """``choose`` picks from a list, and gets the place too, so that two schemas can differ in only a few choices."""
    kinds = [*SAMPLES, "enum", "fixed", *(["record", "union", "union", "array", "map"] * 3 if depth < 3 else [])]
    kind = choose(name, [kind for kind in kinds if kind != "union" or not name.endswith("u")])
    naming = {"type": kind, "name": name + choose(f"{name} name", ["", "", "x"]), "aliases": [name]}
    if kind == "enum":
        symbols = choose(f"{name} symbols", [["A"], ["B", "A"], ["A", "B", "C"]])
        return naming | {"symbols": symbols} | choose(f"{name} default", [{}, {"default": "A"}])
    if kind == "fixed":
        return naming | {"size": choose(f"{name} size", [1, 2])}
    if kind == "union":
        branches = [some_type(choose, f"{name}{n}u", depth + 1) for n in range(choose(f"{name} n", [1, 2, 3]))]
        return list({b if isinstance(b, str) else b.get("name", b["type"]): b for b in branches}.values())
    if kind == "record":
        fields = [field(n, some_type(choose, name + n, depth + 1)) for n in choose(f"{name} f", ["a", "ab", "ba", ""])]
        more = choose(f"{name} more", [[], [field("c", "int", default=1)], [field("d", ["null", naming["name"]])]])
        return naming | {"fields": fields + more}
    if kind in ("array", "map"):
        return {"type": kind, "items" if kind == "array" else "values": some_type(choose, name + "i", depth + 1)}
    return kind


def some_pair(seed):
    def chooser(changes):
        return lambda place, options: (
            changes if changes and changes.random() < 0.15 else random.Random(f"{seed} {place}")
        ).choice(options)

    return some_type(chooser(None), "T"), some_type(chooser(random.Random(seed)), "T")


def some_value(rng, kind):
    if isinstance(kind, list):
        branch = rng.choice(kind)
        fractions = [each for each in kind if each in ("float", "double")]
        if fractions and branch in ("int", "long"):  # fastavro's versions choose different branches for an integer
            branch = fractions[0]
        return some_value(rng, branch)
    if isinstance(kind, str):
        return SAMPLES.get(kind)  # A record's own name stands beside null.
    match kind["type"]:
        case "record":
            return {each["name"]: some_value(rng, each["type"]) for each in kind["fields"]}
        case "array":
            return [some_value(rng, kind["items"]) for _ in range(rng.randrange(3))]
        case "map":
            return {key: some_value(rng, kind["values"]) for key in "kl"[: rng.randrange(3)]}
    return rng.choice(kind["symbols"]) if kind["type"] == "enum" else b"z" * kind["size"]


def test_whenever_we_say_compatible_the_library_agrees_and_reads_the_data():
    verdicts = []
    for seed in range(600):
        writer, reader = some_pair(seed)
        if reader == writer:
            continue
        verdicts.append(not parse(reader).problems(parse(writer)))
        theirs = [avro.schema.parse(json.dumps(schema)) for schema in (reader, writer)]
        verdict = avro.compatibility.ReaderWriterCompatibilityChecker().get_compatibility(*theirs)
        assert verdicts[-1] == (verdict.compatibility.value == "compatible"), seed
        rng = random.Random(seed)
        for _ in range(5 if verdicts[-1] else 0):
            fastavro.schemaless_reader(io.BytesIO(parse(writer).encode(some_value(rng, writer))), writer, reader)
    assert min(verdicts.count(True), verdicts.count(False)) > 40


def without_symbols_after_strings(kind):
    """fastavro 1.17 prefers an enum to a string before it. We keep the string, so that no key changes its partition."""
    if isinstance(kind, dict):
        return {key: without_symbols_after_strings(value) for key, value in kind.items()}
    if not isinstance(kind, list):
        return kind

    branches = []
    for branch in map(without_symbols_after_strings, kind):
        is_hidden = "string" in branches and isinstance(branch, dict) and "symbols" in branch
        branches.append(branch | {"symbols": ["UNUSED"], "default": "UNUSED"} if is_hidden else branch)
    return branches


def test_a_symbol_stays_in_a_string_that_comes_before_its_enum():
    colour = {"type": "enum", "name": "Colour", "symbols": ["RED"]}
    assert parse(["string", colour]).encode("RED") == b"\0\6RED"
    assert parse(["string", colour]).encode(("Colour", "RED")) == b"\2\0"


def test_generated_records_have_fastavros_bytes_and_values():
    for seed in range(400):
        kind, _ = some_pair(seed)
        schema, value, theirs = parse(kind), some_value(random.Random(seed), kind), io.BytesIO()
        fastavro.schemaless_writer(theirs, without_symbols_after_strings(kind), value)
        data = theirs.getvalue()
        assert schema.encode(value) == data, seed
        assert schema.decode(data) == fastavro.schemaless_reader(io.BytesIO(data), kind), seed
        readable = json.loads(json.dumps(schema.decode(data, as_json=True), allow_nan=False))
        assert schema.decode(schema.encode(readable, as_json=True), as_json=True) == readable, seed


ODD = [None, True, -1, 2**70, 1.5, "", "T", "int", "a.b", "record", [], [[]], ["int"], {}, {"type": "int"}]
KEYS = ["type", "name", "namespace", "default", "aliases", "doc", "order", "size", "logicalType", "precision", "scale"]


def damaged(rng, value):
    if isinstance(value, dict) and rng.random() < 0.9:
        key = rng.choice([*value, *value, *value, *KEYS])
        return value | {key: damaged(rng, value.get(key))}
    if isinstance(value, list) and value and rng.random() < 0.9:
        index = rng.randrange(len(value))
        return [*value[:index], damaged(rng, value[index]), *value[index + 1 :]]
    return copy.deepcopy(rng.choice([*ODD, PRICE, logical("date", "int"), logical("uuid", "string")]))


def test_damaged_schemas_values_and_data_give_a_result_or_our_error():
    accepted = 0
    for seed in range(1500):
        rng, (kind, _) = random.Random(seed), some_pair(seed % 100)
        with suppress(InvalidSchema):
            schema = rng.choice([AvroSchema.parse, AvroSchema.parse_stored])(json.dumps(damaged(rng, kind)), {})
            accepted += 1
            schema.problems(parse(kind))
            with suppress(DoesNotFit):
                schema.encode(damaged(rng, some_value(rng, kind)), as_json=rng.random() < 0.5)
            with suppress(DoesNotFit):
                json.dumps(schema.decode(bytes(rng.choices(b"\0\0\1\2\2\4\xff", k=rng.randrange(6))), as_json=True))
            text = schema.canonical()
            try:
                assert AvroSchema.parse_stored(text, {}).canonical() == text, seed
            except InvalidSchema as error:
                pytest.fail(f"seed {seed}: {error}")
    assert accepted > 300


def test_a_type_may_be_used_before_its_definition_or_be_defined_twice():
    usual = parse(record(field("a", enum("A"), default="A"), field("b", "Moon")))
    for first, second in (("Moon", enum("A")), (enum("A"), enum("A", doc="again"))):
        schema = parse(record(field("a", first, default="A"), field("b", second)))
        assert schema.canonical() == usual.canonical()
        assert schema.decode(b"\0\0") == {"a": "A", "b": "A"}
    with pytest.raises(InvalidSchema, match="differently"):
        parse(record(field("a", enum("A")), field("b", enum("B"))))


@pytest.mark.parametrize("length", [50, 1000])
def test_forward_references_cannot_make_a_stored_text_too_deep(length):
    with pytest.raises(InvalidSchema, match="nests"):
        parse([record(field("a", f"R{(n + 1) % length}"), name=f"R{n}") for n in range(length)])


def test_a_field_may_not_match_two_of_the_writer():
    reader = parse(record(field("new", "int", aliases=["old", "new"])))
    (problem,) = reader.problems(parse(record(field("old", "int"), field("new", "int"))))
    assert problem.rule == "AMBIGUOUS_FIELD_ALIAS"
    assert not reader.problems(parse(record(field("new", "int"))))


def read_as(reader, writer, value, **options):
    written = parse(writer)
    return written.read_as(parse(reader)).decode(written.encode(value), **options)


def with_aliases_applied(writer, reader):
    """The library's decoder knows no aliases, so rename the writer's types for it, as the specification describes."""
    text = json.dumps(writer)
    for alias in re.findall(r'"name": "(T\w*)x"', json.dumps(reader)):
        text = text.replace(f'"{alias}"', f'"{alias}x"')
    return json.loads(text)


def what_is_read(read, *arguments, refusal):
    try:
        return [read(*arguments)]
    except refusal:
        return []


def read_by_avro(data, writer, reader):
    schemas = [avro.schema.parse(json.dumps(schema)) for schema in (with_aliases_applied(writer, reader), reader)]
    return avro.io.DatumReader(*schemas).read(avro.io.BinaryDecoder(io.BytesIO(data)))


def test_a_readers_schema_gives_what_the_libraries_give():
    outcomes = Counter()
    for seed in range(1000):
        writer, reader = some_pair(seed)
        if reader == writer:
            continue
        written = parse(writer)
        is_compatible = not parse(reader).problems(written)
        resolving = written.read_as(parse(reader))
        rng = random.Random(seed)
        for _ in range(3):
            data = written.encode(some_value(rng, writer))
            ours = what_is_read(resolving.decode, data, refusal=DoesNotFit)
            by_avro = what_is_read(read_by_avro, data, writer, reader, refusal=avro.errors.AvroException)
            by_fastavro = what_is_read(
                fastavro.schemaless_reader, io.BytesIO(data), writer, reader, refusal=SchemaResolutionError
            )
            assert ours or not is_compatible, seed
            if not (is_compatible or by_avro or by_fastavro) and re.search(r"\[]|{}", repr(ours)[1:-1]):
                continue  # Only we read an empty array or map whose items wouldn't match.
            # The avro library lacks an enum's default, and the promotions between strings and bytes.
            assert ours == (by_avro or by_fastavro), seed
            outcomes[bool(ours), bool(by_avro)] += 1
    assert min(outcomes[True, True], outcomes[False, False]) > 100, outcomes


def test_a_schema_reads_its_own_data_unchanged():
    for seed in range(200):
        schema, _ = some_pair(seed)
        value = some_value(random.Random(seed), schema)
        assert repr(read_as(schema, schema, value)) == repr(parse(schema).decode(parse(schema).encode(value))), seed


NOON = datetime(2030, 1, 31, 12, tzinfo=UTC)
RENAMED = record(field("old", "int", aliases=["a"]), field("a", "int", default=7))


@pytest.mark.parametrize(
    ("reader", "writer", "value", "wanted"),
    [
        ("double", "int", 3, 3.0),
        ("float", "long", 2**24 + 1, float(2**24)),
        ("string", "bytes", "é".encode(), "é"),
        ("bytes", "string", "é", "é".encode()),
        (["double", "long"], "long", 2**60 + 1, 2**60 + 1),
        (["null", "double", "long"], "int", 1, 1.0),
        ("long", ["null", "int"], 1, 1),
        (enum("NEW", default="NEW"), enum("NEW", "FULL"), "FULL", "NEW"),
        (record(field("b", "long", aliases=["a"])), record(field("a", "int")), {"a": 1}, {"b": 1}),
        (
            record(field("b", "long", aliases="old"), name="Ebb", aliases="Tide"),
            record(field("old", "int")),
            {"old": 1},
            {"b": 1},
        ),
        (record(name="Ebb", aliases=["Tide"]), record(field("a", array("int"))), {"a": [1]}, {}),
        (RENAMED, record(field("a", "int")), {"a": 1}, {"old": 1, "a": 7}),
        (RENAMED, RENAMED, {"old": 1, "a": 2}, {"old": 1, "a": 2}),
        (record(field("a", "bytes", default="\xff")), record(), {}, {"a": b"\xff"}),
        (record(field("a", logical("date", "int"), default=1)), record(), {}, {"a": date(1970, 1, 2)}),
        (record(field("a", ["null", "int"], default=None)), record(), {}, {"a": None}),
        (logical("timestamp-micros", "long"), logical("timestamp-millis", "long"), NOON, NOON),
        (logical("timestamp-millis", "long"), "long", int(NOON.timestamp()) * 1000, NOON),
        ("long", logical("timestamp-millis", "long"), NOON, int(NOON.timestamp()) * 1000),
        (PRICE | {"precision": 9, "scale": 3}, PRICE, Decimal("12.50"), Decimal("12.50")),
        (PRICE, "string", "12.50", Decimal("12.50")),
        (["null", PRICE], ["null", "string"], "-0.125", Decimal("-0.125")),
        ("string", PRICE, Decimal("11.06"), "11.06"),
        (PRICE, PRICE, Decimal("0.49"), Decimal("0.49")),
        ("bytes", PRICE, Decimal("11.06"), b"\x04R"),
        (logical("timestamp-nanos", "long"), logical("timestamp-nanos", "long"), 5, 5),
        (logical("varchar", "string"), logical("char", "string"), "a", "a"),
    ],
)
def test_a_reader_gets_promotions_aliases_and_defaults(reader, writer, value, wanted):
    assert repr(read_as(reader, writer, value)) == repr(wanted)


@pytest.mark.parametrize(
    ("reader", "writer", "value", "complaint"),
    [
        (record(field("a", "int")), record(), {}, "Tide.a: the writer's schema lacks it"),
        (record(field("a", "int")), record(field("a", "long")), {"a": 1}, "Tide.a: the reader's int can't read"),
        (["null", "int"], "string", "", "has no branch for the writer's string"),
        (record(name="Ebb"), record(), {}, "the reader's record Ebb can't read the writer's record Tide"),
        (enum("NEW"), enum("NEW", "FULL"), "FULL", "lacks FULL, and has no default"),
        ("string", "bytes", b"\xff", "not UTF-8"),
        (logical("timestamp-millis", "long"), logical("date", "int"), 1, "can't read the writer's date"),
        (PRICE, "string", "12,50", "decimal can't read the writer's text '12,50'"),
        (PRICE, "bytes", b"12.50", "decimal can't read the writer's bytes"),
        (PRICE, "bytes", b"120", "decimal can't read the writer's bytes"),
        (PRICE, "bytes", b"\x04R", "decimal can't read the writer's bytes"),
        ("string", logical("big-decimal", "bytes"), b"a", "string can't read the writer's big-decimal"),
        (logical("timestamp-nanos", "long"), logical("timestamp-millis", "long"), NOON, "the writer's timestamp-mil"),
        (logical("timestamp-millis", "long"), logical("timestamp-nanos", "long"), 5, "the writer's timestamp-nanos"),
        (
            record(field("c", "int", aliases=["a", "b"])),
            record(field("a", "int"), field("b", "int")),
            {"a": 1, "b": 2},
            "Tide.c: its aliases match the writer's a and b",
        ),
    ],
)
def test_what_a_reader_cannot_take_is_refused_with_its_field(reader, writer, value, complaint):
    with pytest.raises(DoesNotFit, match=complaint):
        read_as(reader, writer, value)


@pytest.mark.parametrize(
    ("old", "new", "change"),
    [
        (logical("date", "int"), logical("timestamp-millis", "long"), "date to timestamp-millis"),
        ("string", ["null", PRICE | {"precision": 9, "scale": 3}], "string to decimal(9, 3)"),
        (["null", logical("timestamp-millis", "long")], ["null", "int"], "timestamp-millis to int"),
        (array(logical("uuid", "string")), array("string"), "uuid to string"),
        (PRICE, ["null", PRICE], None),
        ("int", "long", None),
    ],
)
def test_each_changed_logical_type_is_named_once(old, new, change):
    changes = parse(record(field("a", new))).logical_changes(parse(record(field("a", old))))
    assert [each.reason for each in changes] == ([f"It changes from {change}."] if change else [])


@pytest.mark.parametrize(
    ("old", "new", "is_breaking"),
    [
        ("bytes", PRICE, True),
        ("string", PRICE, True),
        (PRICE, "bytes", True),
        (PRICE, PRICE | {"scale": 3}, True),
        (PRICE, PRICE | {"precision": 3}, True),
        (logical("timestamp-millis", "long"), logical("timestamp-micros", "long"), True),
        (logical("local-timestamp-millis", "long"), logical("timestamp-millis", "long"), True),
        (PRICE, PRICE | {"precision": 99}, False),
        ("long", logical("timestamp-millis", "long"), False),
        (logical("uuid", "string"), "string", False),
    ],
)
def test_a_changed_logical_type_breaks_unless_the_stored_values_keep_their_meaning(old, new, is_breaking):
    (change,) = parse(record(field("a", new))).logical_changes(parse(record(field("a", old))))
    assert change.rule.startswith("BREAKING") == is_breaking


def test_a_default_has_the_form_of_a_written_value_and_is_never_shared():
    reader = array(record(field("tags", array("bytes"), default=["a"])))
    first, second = read_as(reader, array(record()), [{}, {}], as_json=True)
    assert first == second == {"tags": ["a"]}
    assert first["tags"] is not second["tags"]


@pytest.mark.parametrize(
    ("kind", "default"), [(array("null"), [None] * 1000), ("string", "x" * 64_000)], ids=["n", "s"]
)
def test_a_few_bytes_cannot_ask_for_defaults_without_end(kind, default):
    with pytest.raises(DoesNotFit, match="steps"):
        read_as(array(record(field("a", kind, default=default))), array(record()), [{}] * 1000)


def test_a_readers_schema_keeps_the_limits_on_depth_and_counts():
    with pytest.raises(DoesNotFit, match="levels deep"):
        parse(CHAIN).read_as(parse(CHAIN)).decode(b"\x02" * 500 + b"\x00")
    with pytest.raises(DoesNotFit, match="steps"):
        parse(array("null")).read_as(parse(array("null"))).decode(parse("long").encode(2**40) + b"\x00")
