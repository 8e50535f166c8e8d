"""JSON Schema: texts, references, verdicts and records, checked against jsonschema and confluent-kafka."""

import json
import random
import socket
from collections import Counter
from contextlib import suppress
from datetime import date

import jsonschema
import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.serialization import SerializationContext
from support.json_schemas import (
    ARRAY,
    DRAFT_4,
    DRAFT_7,
    DRAFT_2019,
    DRAFT_2020,
    INTEGER,
    NUMBER,
    OBJECT,
    TEXT,
    fits,
    having,
    parse,
)
from support.releases.interpreted_schemas import outcome
from support.seeds import seeds

from walrusmq.schemas.errors import DoesNotFit, InvalidSchema
from walrusmq.schemas.json_schema import JsonSchema, patterns

SEEDS = 250


def test_the_canonical_text_only_loses_white_space_and_normalizing_sorts_keys():
    schema = JsonSchema.parse('\ufeff{"title": "é b",\r\n "enum": [{"b": 1.10, "a": 1e3}]}\r\n', {})
    assert schema.canonical() == '{"title":"é b","enum":[{"b":1.10,"a":1E+3}]}'
    assert schema.canonical(normalize=True) == '{"enum":[{"a":1E+3,"b":1.10}],"title":"é b"}'


@pytest.mark.parametrize(
    ("schema", "complaint"),
    [
        (having(a={"type": "tide"}), r"schema\.properties\.a\.type: 'tide' is not one of"),
        ({**DRAFT_2020, "$defs": {"a": {"items": []}}}, "draft 2020-12.*items: expected object or boolean"),
        ([], "expected object or boolean"),
        ({"$ref": "#/definitions/a"}, "leads nowhere"),
        ({"$ref": "#/x", "x": {"required": 1}}, "required: expected array"),
        ({"anyOf": [{"$ref": "#"}]}, "leads back to itself"),
        ({"pattern": "("}, "can't be used"),
        ({"pattern": "((a{999}){999}){999}"}, "repeats written out"),
        ({"pattern": "(" * 40 + "a" + ")+" * 40}, "repeats written out"),
        ({"pattern": "(?x)a{9 999 999}"}, "verbose"),
    ],
)
def test_an_invalid_schema_says_what_is_wrong(schema, complaint):
    with pytest.raises(InvalidSchema, match=complaint):
        parse(schema)


def test_a_ref_is_never_fetched_or_read(tmp_path):
    (tmp_path / "a.json").write_text(json.dumps(TEXT))
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.setblocking(False)
        for address in (f"http://127.0.0.1:{server.getsockname()[1]}/a.json", (tmp_path / "a.json").as_uri()):
            with pytest.raises(InvalidSchema, match="Nothing is ever fetched"):
                parse({"$ref": address})
            assert JsonSchema.parse_stored(json.dumps({"$schema": address, "$ref": address}), {}).decode(b"1") == 1
        with pytest.raises(BlockingIOError):
            server.accept()


@pytest.mark.parametrize("own_id", [{}, {"$id": "https://sea.example/all/tide.json"}, {"$id": "urn:sea:tide"}])
@pytest.mark.parametrize("address", ["ports/port.json", "./ports/port.json#/properties/a", "urn:sea:port#depth"])
def test_a_ref_finds_a_reference_by_name_or_id_and_counts_for_compatibility(own_id, address):
    def user(kind):
        depth = {"$id": "#depth", "allOf": [{"$ref": "depth.json"}]}
        port = {"$id": "urn:sea:port", "properties": {"a": depth}, "allOf": [{"$ref": "#depth"}]}
        port = parse(port, {"depth.json": parse({**DRAFT_4, **kind})})
        return parse({**own_id, **having(x={"$ref": address})}, {"ports/port.json": port})

    assert fits(user(INTEGER), {"x": 1})
    assert not fits(user(INTEGER), {"x": 1.5})
    assert not user(NUMBER).problems(user(INTEGER))
    assert "value.x" in [problem.field for problem in user(INTEGER).problems(user(NUMBER))]


def test_a_stored_schema_with_a_flaw_reads_records_but_writes_none():
    first, same, other = (JsonSchema.parse_stored(json.dumps({"required": n}), {}) for n in (True, True, False))
    assert (first.canonical(), first.decode(b"1")) == ('{"required":true}', 1)
    assert (first.problems(same), [problem.rule for problem in first.problems(other)]) == ([], ["REFERENCE_CHANGED"])
    with pytest.raises(DoesNotFit, match=r"can't be validated.*required"):
        first.encode(1)


def test_a_dynamic_ref_takes_the_outermost_anchor():
    tree = parse({**DRAFT_2020, "$dynamicAnchor": "n", "properties": {"child": {"$dynamicRef": "#n"}}})
    strict = {**DRAFT_2020, "$dynamicAnchor": "n", "$ref": "tree", "unevaluatedProperties": False}
    assert fits(tree, {"child": {"typo": 1}})
    assert [fits(parse(strict, {"tree": tree}), {"child": {key: 1}}) for key in ("child", "typo")] == [True, False]


def linked(kind):
    return having(False, a=kind, next={"$ref": "#"})


def row(*kinds, **more):
    return {**ARRAY, "items": list(kinds), **more}


@pytest.mark.parametrize(
    ("narrow", "wide", "rule", "path"),
    [
        (INTEGER, NUMBER, "TYPE_NARROWED", ""),
        (linked(INTEGER), linked(NUMBER), "TYPE_NARROWED", ".a"),
        ({**TEXT, "maxLength": 5}, {**TEXT, "maxLength": 9}, "MAX_LENGTH_DECREASED", ""),
        ({**TEXT, "pattern": "^a"}, TEXT, "PATTERN_ADDED", ""),
        ({**NUMBER, "multipleOf": 0.3}, {**NUMBER, "multipleOf": 0.1}, "MULTIPLE_OF_CHANGED", ""),
        ({**DRAFT_4, "maximum": 1, "exclusiveMaximum": True}, {"maximum": 1}, "EXCLUSIVE_MAXIMUM_ADDED", ""),
        ({"const": 1}, {"enum": [1.0, True]}, "ENUM_ARRAY_NARROWED", ""),
        ({"enum": ["a"]}, TEXT, "ENUM_ARRAY_NARROWED", ""),
        ({"not": NUMBER}, {"not": INTEGER}, "NOT_TYPE_EXTENDED", ""),
        (TEXT, {"oneOf": [TEXT, NUMBER]}, "TYPE_CHANGED", ""),
        ({"oneOf": [TEXT, ARRAY]}, {"oneOf": [ARRAY, TEXT, OBJECT]}, "SUM_TYPE_NARROWED", ""),
        ({"oneOf": [TEXT, NUMBER]}, {"anyOf": [TEXT, NUMBER]}, "COMBINED_TYPE_CHANGED", ""),
        ({"allOf": [TEXT, {"minLength": 1}]}, {"allOf": [TEXT]}, "MIN_LENGTH_ADDED", ""),
        (*({"oneOf": [TEXT, having(a=kind)]} for kind in (INTEGER, NUMBER)), "TYPE_NARROWED", ".a"),
        (having(a=TEXT), having(), "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", ".a"),
        (having(False), having(False, a=TEXT), "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", ".a"),
        (having(NUMBER, a=INTEGER), having(NUMBER), "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", ".a"),
        (
            having(INTEGER),
            having(INTEGER, a=NUMBER),
            "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
            ".a",
        ),
        (having(False), having(), "ADDITIONAL_PROPERTIES_REMOVED", ".*"),
        ({**DRAFT_2020, **OBJECT, "unevaluatedProperties": TEXT}, OBJECT, "ADDITIONAL_PROPERTIES_NARROWED", ".*"),
        (*({"patternProperties": {"^a": kind}} for kind in (INTEGER, NUMBER)), "PATTERN_PROPERTIES_NARROWED", ".*"),
        ({**OBJECT, "required": ["a"]}, OBJECT, "REQUIRED_ATTRIBUTE_ADDED", ".a"),
        ({"dependencies": {"a": ["b", "c"]}}, {"dependencies": {"a": ["b"]}}, "DEPENDENCY_ARRAY_EXTENDED", ".a"),
        ({"dependencies": {"a": having(b=TEXT)}}, {}, "DEPENDENCY_SCHEMA_ADDED", ".a"),
        ({**ARRAY, "items": INTEGER}, {**ARRAY, "items": NUMBER}, "TYPE_NARROWED", "[]"),
        ({**ARRAY, "uniqueItems": True}, ARRAY, "UNIQUE_ITEMS_ADDED", ""),
        (row(TEXT, TEXT), {**DRAFT_2020, **ARRAY, "prefixItems": [TEXT]}, "ITEM_ADDED_TO_OPEN_CONTENT_MODEL", "[1]"),
        (*(row(*[TEXT] * n, additionalItems=False) for n in (1, 2)), "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL", "[1]"),
        (row(TEXT, additionalItems=False), row(TEXT), "ADDITIONAL_ITEMS_REMOVED", "[]"),
        ({"if": TEXT, "then": {"minLength": 1}}, {}, "CONDITION_CHANGED", ""),
    ],
)
def test_widening_is_compatible_and_narrowing_names_the_rule(narrow, wide, rule, path):
    assert parse(wide).problems(parse(narrow)) == []
    (problem,) = parse(narrow).problems(parse(wide))
    assert (problem.rule, problem.field) == (rule, "value" + path)


def test_a_hundred_kinds_of_event_are_not_too_complex():
    def events(count, kind):
        return parse({"oneOf": [having(kind={"const": n}, a=kind, b=kind, c=kind) for n in range(count)]})

    assert events(101, NUMBER).problems(events(100, INTEGER)) == []


def test_a_property_added_to_an_open_object_points_to_additional_properties():
    (problem,) = parse({"title": "Tide", **having(a=TEXT)}).problems(parse(having()))
    assert problem.field == "Tide.a"
    assert '"additionalProperties": false' in problem.way_out


@pytest.mark.parametrize(
    ("writer", "reader", "value"),
    [
        (having(False), {**having(False, a={**TEXT, "default": ""}), "required": ["a"]}, {}),
        ({"oneOf": [INTEGER]}, {"oneOf": [INTEGER, NUMBER]}, 1),
    ],
)
def test_two_of_confluents_verdicts_are_followed_although_a_value_breaks_them(writer, reader, value):
    assert parse(reader).problems(parse(writer)) == []
    assert (fits(parse(writer), value), fits(parse(reader), value)) == (True, False)


def test_a_record_has_confluents_bytes():
    schema, value = {"title": "Tide", **having(a=TEXT)}, {"a": "é\n", "b": [1.5, None, (True,)]}
    serializer = JSONSerializer(json.dumps(schema), SchemaRegistryClient.new_client({"url": "mock://"}))
    data = serializer(value, SerializationContext("tides", "value"))[5:]
    assert parse(schema).encode(value) == data
    assert parse(schema).decode(data) == json.loads(data)


@pytest.mark.parametrize(
    ("line", "complaint"),
    [
        ({}, ".a: it is required"),
        ({"a": "x"}, ".a: expected number, got 'x'"),
        ({"a": -1}, ".a: -1 breaks minimum: 0"),
        ({"a": 1, "b\n": 1}, "['b\\n']: the schema has no such property"),
        ({"a": date(2030, 1, 1)}, ".a: JSON has no datetime.date"),
        ({"a": float("nan")}, ".a: JSON has no nan"),
        (1, ": expected null or object, got 1"),
    ],
)
def test_a_value_that_does_not_fit_names_its_field(line, complaint):
    kind = {"oneOf": [{"type": "null"}, {**having(False, a={**NUMBER, "minimum": 0}), "required": ["a"]}]}
    with pytest.raises(DoesNotFit) as refusal:
        parse(having(lines={"items": kind})).encode({"lines": [None, line]})
    assert str(refusal.value).startswith("value.lines[1]" + complaint)


@pytest.mark.parametrize("data", [b"[" * 100_000, b"\xff", b"NaN", b"1e999", b"9" * 5000, b'{"a":1,"a":2}'], ids=len)
def test_hostile_data_is_refused(data):
    with pytest.raises(DoesNotFit, match="not valid JSON"):
        parse({}).decode(data)


def test_references_that_double_at_each_level_end_with_an_error():
    def doubling(keyword, leaf):
        levels = {f"d{n}": {keyword: [{"$ref": f"#/definitions/d{n + 1}"}] * 2} for n in range(30)}
        return parse({"$ref": "#/definitions/d0", "definitions": {**levels, "d30": leaf}})

    assert doubling("allOf", NUMBER).problems(doubling("allOf", INTEGER)) == []
    assert doubling("anyOf", INTEGER).problems(doubling("anyOf", NUMBER)) != []
    with pytest.raises(DoesNotFit, match="steps"):
        doubling("allOf", NUMBER).decode(b"1")


@pytest.mark.parametrize(
    "schema", [{"propertyNames": {"pattern": "^(a|aa)+$"}}, {"patternProperties": {"^(a|aa)+$": {}}}]
)
def test_a_catastrophic_pattern_ends_with_an_error(schema, monkeypatch):
    monkeypatch.setattr(patterns, "MAX_MATCHING_S", 0.05)
    with pytest.raises(DoesNotFit, match="takes too long"):
        parse(schema).encode({"a" * 200 + "!": 1})


def test_patterns_may_use_unicode_classes_named_groups_and_look_aheads():
    schema = parse({"pattern": r"^(?!x)(?<word>\p{L}{2,})$"})
    assert [fits(schema, text) for text in ("été", "xy", "a1")] == [True, False, False]


SCALARS = [None, True, False, 0, 1, 2, 3, 1.5, "", "a", "ab", "b"]
TYPES = ["null", "boolean", "integer", "number", "string", "array", "object"]


def some_keyword(rng, draft, depth, *, has_one_of=False):
    def sub(may_recurse=True):
        if may_recurse and rng.random() < 0.1:
            return {"$ref": "#"}
        return some_schema(rng, draft, depth + 1, has_one_of=has_one_of)

    is_new = draft in (DRAFT_2019, DRAFT_2020)
    first, rest = ("prefixItems", "items") if draft is DRAFT_2020 else ("items", "additionalItems")
    simple = [
        lambda: {"type": rng.sample(TYPES, rng.randint(1, 4))},
        lambda: {"type": rng.choice(TYPES)},
        lambda: {"enum": rng.sample([None, True, 0, 1, 1.5, "a", [], {"a": 1}], 2)},
        lambda: {rng.choice(["max", "min"]) + rng.choice(["imum", "Length", "Items", "Properties"]): rng.randrange(3)},
        lambda: {rng.choice(["exclusiveMaximum", "exclusiveMinimum", "multipleOf", "const"]): rng.choice([1, 2, 0.5])},
        lambda: {"pattern": rng.choice(["^a", "b"]), "uniqueItems": rng.random() < 0.5},
        lambda: {"required": rng.sample("ab", rng.randint(1, 2))},
        lambda: {"dependentRequired" if is_new else "dependencies": {"a": rng.sample(["b", "ab"], 1)}},
    ]
    nested = [
        *[lambda: {"properties": {name: sub() for name in rng.sample(["a", "b", "ab"], rng.randint(1, 2))}}] * 3,
        lambda: {"patternProperties": {rng.choice(["^a", "b"]): sub()}},
        lambda: {rng.choice(["additionalProperties", "items", "contains", "propertyNames"]): sub()},
        lambda: {rng.choice(["additionalProperties", "unevaluatedProperties"]): sub()},
        lambda: {first: [sub() for _ in range(rng.randint(1, 2))], rest: sub()},
        lambda: {rng.choice(["allOf", "anyOf", "oneOf"][: 2 + has_one_of]): [sub(False), sub(False)]},
        lambda: {rng.choice(["not", "if", "then", "else"]): sub(False)},
        lambda: {"if": sub(False), "then": sub(False)},
        lambda: {"dependentSchemas" if is_new else "dependencies": {"a": sub(False)}},
    ]
    return rng.choice(simple + nested if depth < 2 else simple)()


def some_schema(rng, draft, depth=0, **options):
    if depth and rng.random() < 0.15:
        return rng.random() < 0.4
    keywords = [some_keyword(rng, draft, depth, **options) for _ in range(rng.randint(1, 2 if depth else 4))]
    return {key: value for keyword in keywords for key, value in keyword.items()} | ({} if depth else draft)


def changed(rng, schema, draft):
    """The schema with a keyword more or less, at the top or in a property."""
    if isinstance(schema, dict) and "properties" in schema and rng.random() < 0.5:
        name, old = rng.choice(list(schema["properties"].items()))
        return schema | {"properties": schema["properties"] | {name: changed(rng, old, draft)}}
    schema = dict(schema) if isinstance(schema, dict) else {}
    if schema and rng.random() < 0.5:
        del schema[rng.choice(list(schema))]
        return schema
    return schema | some_keyword(rng, draft, 1)


def some_value(rng, depth=0):
    shape = rng.randrange(4) if depth < 2 else 0
    if shape == 1:
        return [some_value(rng, depth + 1) for _ in range(rng.randrange(4))]
    if shape > 1:
        return {name: some_value(rng, depth + 1) for name in rng.sample(["a", "b", "ab", "c"], rng.randrange(3))}
    return rng.choice(SCALARS)


def library(schema):
    return jsonschema.validators.validator_for(schema)(schema)


def test_whenever_we_say_compatible_the_library_accepts_the_writers_values_with_the_reader():
    values, compatible = [*SCALARS, *(some_value(random.Random(n)) for n in range(60))], 0
    for seed in range(SEEDS):
        rng = random.Random(seed)
        draft = rng.choice([DRAFT_7, DRAFT_2019, DRAFT_2020])
        first = some_schema(rng, draft)
        second = changed(rng, changed(rng, first, draft), draft) | draft
        for reader, writer in ((first, second), (second, first)):
            if reader != writer and not parse(reader).problems(parse(writer)):
                compatible += 1
                assert all(map(library(reader).is_valid, filter(library(writer).is_valid, values))), seed
    assert compatible > SEEDS // 4


def test_linked_schemas_accept_the_same_values_as_the_library():
    for seed in range(SEEDS):
        rng = random.Random(seed)
        schema = some_schema(rng, rng.choice([DRAFT_7, DRAFT_2020]), has_one_of=True)
        ours, theirs = parse(schema), library(schema)
        assert ours.problems(parse(schema)) == [], seed
        for value in (some_value(rng) for _ in range(10)):
            assert fits(ours, value) == theirs.is_valid(value), (seed, value)


@pytest.mark.parametrize("seed", seeds(1, 30))
def test_values_get_the_bytes_and_the_verdicts_of_0_13(seed, old):
    """Where a value has several flaws, the two may name different ones."""
    ends = Counter()
    for number in range(100):
        rng = random.Random(f"{seed} {number}")
        draft = rng.choice([DRAFT_7, DRAFT_2019, DRAFT_2020])
        schema = some_schema(rng, draft, has_one_of=True)
        if rng.random() < 0.3:
            schema |= rng.choice(
                [{"unevaluatedItems": some_schema(rng, draft, 1)}, {"minContains": 2}, {"maxContains": 1}]
            )
        ours, theirs = parse(schema), old.JsonSchema.parse(json.dumps(schema), {})

        for value in (some_value(rng) for _ in range(10)):
            end, wanted = outcome(ours.encode, value), outcome(theirs.encode, value)
            assert end == wanted or end[0] == wanted[0] == "refused", (schema, value)
            ends[end[0], end == wanted] += 1
    assert min(ends["value", True], ends["refused", True]) > 5 * ends["refused", False], ends


@pytest.mark.parametrize("keyword", ["allOf", "anyOf"])
def test_a_wide_schema_cannot_multiply_the_work_of_a_long_array(keyword):
    parts = [{"minimum": 2 if keyword == "anyOf" else 0}] * 500 + [INTEGER]
    with pytest.raises(DoesNotFit, match="steps"):
        parse({"items": {keyword: parts}}).encode([1] * 500)


ODD = [None, True, -1, 1e308, 10**400, "", "#", "#a", "#/x", "#/properties", "//[", "(", [], [{}], ["a"], {}, {"a": 1}]
KEYS = ["$ref", "$id", "id", "$schema", "$anchor", "$dynamicRef", "$recursiveRef", "$defs", "definitions", "x", "title"]
KEYS += ["enum", "multipleOf", "exclusiveMaximum", "items", "unevaluatedItems", "dependencies", "patternProperties"]


def damaged(rng, value):
    if isinstance(value, dict) and rng.random() < 0.9:
        key = rng.choice([*value] * 3 + KEYS)
        return value | {key: damaged(rng, value.get(key))}
    if isinstance(value, list) and value and rng.random() < 0.8:
        return [damaged(rng, value[0]), *value[1:]]
    return rng.choice(ODD)


def test_damaged_schemas_give_a_result_or_our_error():
    accepted = 0
    for seed in range(4 * SEEDS):
        rng = random.Random(seed)
        whole = some_schema(rng, rng.choice([DRAFT_4, DRAFT_7, DRAFT_2019, DRAFT_2020]), has_one_of=True)
        with suppress(InvalidSchema):
            text = json.dumps(damaged(rng, damaged(rng, whole)))
            schema = rng.choice([JsonSchema.parse, JsonSchema.parse_stored])(text, {})
            accepted += 1
            assert json.loads(schema.canonical(normalize=True)) == json.loads(text), seed
            fits(schema, some_value(rng))
            schema.problems(parse(whole))
            parse(whole).problems(schema)
    assert accepted > SEEDS // 2


@pytest.mark.parametrize("draft", ["http://json-schema.org/draft-04/schema#", DRAFT_2020["$schema"]])
@pytest.mark.parametrize(
    "flaw",
    ['"type": "string"', '"required": []', '"required": ["a", "a"]', '"enum": [1, 1]', '"title": {}', '"examples": 1'],
)
def test_a_flaw_that_leaves_the_meaning_clear_is_accepted(draft, flaw):
    schema = JsonSchema.parse(f'{{"$schema": "{draft}", {flaw}, "type": "integer"}}', {})
    assert fits(schema, 1)
    assert not fits(schema, "a")
