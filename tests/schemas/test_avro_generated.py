"""The code that is generated from a schema: it does what fastavro and 0.13.0 do, and its making has limits."""

import io
import json
import random
import re
from collections import Counter
from dataclasses import dataclass, make_dataclass
from decimal import Decimal, localcontext

import fastavro
import pytest
from support.avro_schemas import array, enum, field, fixed, logical, parse, record
from support.random_avro import PRIMITIVES, damaged, damaged_bytes, evolved, some_hint, some_type, some_value
from support.releases.interpreted_schemas import outcome
from support.seeds import seeds

from walrusmq.schemas.avro import AvroSchema, generating
from walrusmq.schemas.avro import schema as avro_schema
from walrusmq.schemas.building import Builder
from walrusmq.schemas.errors import DoesNotFit
from walrusmq.schemas.limits import MAX_DEPTH, Budget
from walrusmq.schemas.objects import as_text

SCHEMAS = 60


@pytest.fixture(params=["inlined", "a function for each type"])
def any_layout(request, monkeypatch):
    if request.param != "inlined":
        monkeypatch.setattr(generating, "MAX_INLINED_TYPES", 0)


def cases(seed, old, count=SCHEMAS):
    """Yield a source of chance, a schema, and both releases' forms of it."""
    for number in range(count):
        rng = random.Random(f"{seed} {number}")
        kind = some_type(rng)
        yield rng, kind, AvroSchema.parse(json.dumps(kind), {}), old.AvroSchema.parse(json.dumps(kind), {})


def has_choice(kind):
    """Whether a union has several branches beside null. fastavro's versions choose differently among some."""
    if isinstance(kind, list) and len([branch for branch in kind if branch != "null"]) > 1:
        return True
    if isinstance(kind, dict):
        return any(map(has_choice, [each["type"] for each in kind.get("fields", ())] or kind.values()))
    return isinstance(kind, list) and any(map(has_choice, kind))


@pytest.mark.parametrize("seed", seeds(1, 30))
def test_values_and_bytes_are_fastavros(seed, any_layout):
    written = 0
    for number in range(2 * SCHEMAS):
        rng = random.Random(f"{seed} {number}")
        kind = some_type(rng)
        schema, value = AvroSchema.parse(json.dumps(kind), {}), some_value(rng, kind)
        data = schema.encode(value)
        if not (has_choice(kind) and "logicalType" in repr(kind)):  # It can't read any text as a UUID, for example.
            assert schema.decode(data) == fastavro.schemaless_reader(io.BytesIO(data), kind), (kind, value)

        if not has_choice(kind):
            fastavro.schemaless_writer(theirs := io.BytesIO(), kind, value)
            assert (data, schema.decode(data)) == (theirs.getvalue(), value), kind
            written += 1
    assert written > SCHEMAS // 2


def count_changes(value, read):
    """How many parts of a value have come back as something else. Another value counts more than its class."""
    if isinstance(value, dict) and isinstance(read, dict):
        return sum(count_changes(item, read.get(key)) for key, item in value.items())
    if isinstance(value, list | tuple) and isinstance(read, list) and len(value) == len(read):
        return sum(map(count_changes, value, read, strict=True))
    return 2 * (as_text(value) != as_text(read) and value != read) + (type(value) is not type(read))


def keeps_more(ours, theirs, value, as_json):
    """Whether we refuse a loss, or change less than 0.13.0, which took a union's first branch that fitted."""
    try:
        data = ours.encode(value, as_json=as_json)
    except DoesNotFit as error:
        # If two branches refuse a text, the error is the first one's. An enum now comes before a logical type.
        field, _, reason = str(error).partition(": ")
        before = outcome(theirs.encode, value, as_json=as_json)[1]
        is_reordered = "is not one of" in reason and re.match(rf"{re.escape(field)}: .*(no date|surrogate)", before)
        return bool(is_reordered or re.search("would be rounded|would lose its time", reason))
    now, before = (ours.decode(each, as_json=as_json) for each in (data, theirs.encode(value, as_json=as_json)))
    return repr(now) == repr(before) or count_changes(value, now) < count_changes(value, before)


@pytest.mark.parametrize("seed", seeds(1, 30))
def test_any_value_gets_the_bytes_or_the_error_of_0_13(seed, old, any_layout):
    ends = Counter()
    for rng, kind, ours, theirs in cases(seed, old):
        plain = some_value(rng, kind)
        readable = theirs.decode(theirs.encode(plain), as_json=True)
        for whole, as_json in (plain, False), (readable, True):
            for value in (whole, *(damaged(rng, whole) for _ in range(8))):
                end = outcome(ours.encode, value, as_json=as_json)
                wanted = outcome(theirs.encode, value, as_json=as_json)
                assert end == wanted or keeps_more(ours, theirs, value, as_json), (kind, value, as_json)
                ends[end[0]] += 1
    assert min(ends["value"], ends["refused"]) > SCHEMAS


def assert_same_reading(end, wanted, case):
    """0.13.0 paid for a damaged count at once. Today's error may name the item instead."""
    assert end[0] == wanted[0] if wanted[1].endswith(" steps.") else end == wanted, case


@pytest.mark.parametrize("seed", seeds(1, 30))
def test_any_data_gets_the_value_or_the_error_of_0_13_with_any_readers_schema(seed, old, any_layout):
    ends = Counter()
    for rng, kind, ours, theirs in cases(seed, old):
        reader = json.dumps(evolved(rng, kind))
        resolving = ours.read_as(AvroSchema.parse(reader, {})), theirs.read_as(old.AvroSchema.parse(reader, {}))
        whole = theirs.encode(some_value(rng, kind))
        for data in (whole, whole, *(damaged_bytes(rng, whole) for _ in range(4))):
            for schemas in (ours, theirs), resolving:
                as_json = rng.random() < 0.5
                end, wanted = (outcome(schema.decode, data, as_json=as_json) for schema in schemas)
                if "the reader's decimal can't read the writer's" in end[1] and " text " not in end[1]:
                    continue  # 0.13.0 made decimals of plain bytes.
                assert_same_reading(end, wanted, (kind, reader, data))
                ends[end[0]] += 1
    assert min(ends["value"], ends["refused"]) > SCHEMAS


@pytest.mark.parametrize("is_model", [False, True], ids=["dataclass", "model"])
@pytest.mark.parametrize("seed", seeds(1, 30))
def test_objects_are_built_and_written_as_in_0_13(seed, old, any_layout, is_model):
    ends = Counter()
    for rng, kind, ours, theirs in cases(seed, old, SCHEMAS // 2):
        if not isinstance(kind, dict) or kind["type"] != "record":
            continue

        into = some_hint(rng, kind, is_model=is_model)
        builder = Builder(into)
        for _ in range(3):
            data = theirs.encode(some_value(rng, kind))
            decoded = theirs.decode_for_class(data, "T")
            wanted = outcome(old.Builder(into).build, decoded)
            assert outcome(ours.build, data, builder) == wanted, (kind, data)
            ends[wanted[0]] += 1

            if wanted[0] == "value":
                made = ours.build(data, builder)
                assert outcome(ours.encode, made) == outcome(theirs.encode, made), (kind, made)
    assert min(ends["value"], ends["refused"]) > 0


HOSTILE = "x'); raise SystemExit(\"\\ {0} # "


@pytest.fixture
def compiled(monkeypatch):
    """The texts that Python compiles."""
    texts = []
    generating._code.cache_clear()
    monkeypatch.setattr(generating, "compile", lambda *words: texts.append(words[0]) or compile(*words), raising=False)
    return texts


def test_no_name_or_default_becomes_source_text(compiled):
    fields = [field(HOSTILE, enum(HOSTILE, name=HOSTILE + "e")), field(HOSTILE + "f", fixed(4321, name=HOSTILE + "f"))]
    defaults = [field(HOSTILE + "s", "string", default=HOSTILE), field(HOSTILE + "n", array("int"), default=[8765])]
    writer, reader = (
        AvroSchema.parse_stored(json.dumps(record(*each, name=HOSTILE)), {}) for each in (fields, fields + defaults)
    )
    value = {HOSTILE: HOSTILE, HOSTILE + "f": bytes(4321)}
    whole = value | {HOSTILE + "s": HOSTILE, HOSTILE + "n": [8765]}

    assert writer.read_as(reader).decode(writer.encode(value)) == reader.decode(reader.encode(value)) == whole
    assert compiled
    assert not re.search("SystemExit|4321|8765", "".join(compiled))


def test_a_schema_is_compiled_once_and_only_as_far_as_its_records_go(monkeypatch):
    kinds = [record(*(field(f"f{n}", "int") for n in range(20)), name=f"R{number}") for number in range(300)]
    schema, value = parse(kinds), {f"f{n}": n for n in range(20)}
    made = []
    finish = generating.Function.compiled
    monkeypatch.setattr(generating.Function, "compiled", lambda function: made.append(function) or finish(function))

    assert schema.decode(schema.encode(value)) == value
    assert 0 < len(made) < 10
    made.clear()
    assert schema.decode(schema.encode(value)) == value
    assert not made


def test_a_wide_schema_is_compiled_in_small_pieces_of_few_shapes(compiled, monkeypatch, chance):
    monkeypatch.setattr(generating, "MAX_INLINED_TYPES", 300)
    kinds = [["null", *chance.sample(PRIMITIVES[1:], 3)] for _ in range(1500)]
    schema = parse(record(*(field(f"f{n}", kind) for n, kind in enumerate(kinds))))
    value = {f"f{n}": None for n in range(len(kinds))}

    assert schema.decode(schema.encode(value)) == value
    sizes = [text.count("\n") for text in compiled]
    assert max(sizes) < 500
    assert sum(sizes) < 4000


def test_two_schemas_whose_types_pair_in_too_many_ways_are_refused(monkeypatch):
    def ring(length):
        names = [f"n{number}.Link" for number in range(length)]
        links = [record(field("next", ["null", names[(at + 1) % length]]), name=name) for at, name in enumerate(names)]
        return parse(record(field("first", links[0]), field("others", ["null", *links[1:]], default=None)))

    value = None
    for _ in range(90):
        value = {"next": value}
    writer = ring(9)
    data = writer.encode({"first": value})
    assert writer.read_as(ring(10)).decode(data)["first"] == value

    monkeypatch.setattr(generating, "MAX_STEPS", 100)
    with pytest.raises(DoesNotFit, match="steps to compile"):
        writer.read_as(ring(10)).decode(data)


def test_the_deepest_value_fits_on_the_stack_even_while_each_level_is_compiled(any_layout):
    def level(number):
        inner = ["null", "int", f"L{number + 1}" if number < MAX_DEPTH - 1 else "string"]
        return record(field("a", inner), *(field(f"f{n}", "null") for n in range(20)), name=f"L{number}")

    schema = None
    for number in reversed(range(MAX_DEPTH)):
        schema = parse(level(number), **({"inner": schema} if schema else {}))
    value = None
    for _ in range(MAX_DEPTH):
        value = {"a": value} | {f"f{n}": None for n in range(20)}
    assert schema.decode(schema.encode(value)) == value


def test_a_union_of_unions_cannot_try_branches_without_end(monkeypatch):
    monkeypatch.setattr(avro_schema, "Budget", lambda: Budget(10_000))
    both = ["Left", record(field("a", ["Left", "Right"]), name="Right")]
    value = "neither"
    for _ in range(60):
        value = {"a": value}
    with pytest.raises(DoesNotFit, match="steps"):
        parse(record(field("a", both), name="Left")).encode(value)


def test_a_damaged_count_is_refused_at_the_first_item_that_is_missing():
    for item, data in ("string", b"\2a"), ("double", bytes(8)):
        with pytest.raises(DoesNotFit, match=r"^Tide\.a\[1\]: the data ends too early"):
            parse(record(field("a", array(item)))).decode(parse("long").encode(40_000) + data)


@pytest.mark.parametrize("error", [ValueError("too high"), IndexError("a mistake of the program")])
def test_a_class_may_refuse_a_record_but_its_other_errors_are_not_blamed_on_the_data(error):
    @dataclass
    class Port:
        depth: int

        def __post_init__(self):
            raise error

    schema = parse(record(field("ports", array(record(field("depth", "int"), name="Port")))))
    with pytest.raises(type(error)) as raised:
        schema.build(b"\2\2\0", Builder(make_dataclass("Coast", [("ports", list[Port])])))
    if isinstance(error, ValueError):
        assert (str(raised.value), raised.value.__cause__) == ("Coast.ports[0]: too high", error)


def test_a_decimal_is_exact_whatever_the_programs_context():
    schema = parse(logical("decimal", "bytes", precision=40, scale=2))
    price = Decimal("9" * 38 + ".99")
    with localcontext(prec=3):
        assert schema.decode(schema.encode(price)) == price
