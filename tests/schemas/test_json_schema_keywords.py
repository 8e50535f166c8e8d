"""Each keyword of JSON Schema: what it means in each draft, and when a change of it is compatible."""

import itertools
import re
from dataclasses import dataclass, make_dataclass

import jsonschema
import pytest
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

from walrusmq.schemas.errors import DoesNotFit, InvalidSchema
from walrusmq.schemas.json_schema import patterns
from walrusmq.schemas.json_schema.linker import MAX_ADDRESS_CHARACTERS
from walrusmq.schemas.limits import MAX_DEPTH
from walrusmq.schemas.schema import FieldForm, FieldKind

DRAFT_6 = {"$schema": "http://json-schema.org/draft-06/schema#"}
NULL = {"type": "null"}
NUMBERS = [number / 2 for number in range(-2, 13)]
TEXTS = ["", "a", "b", "aa", "ab", "abc"]
ARRAYS = [[], [1], ["a"], [1.5], [1, 1], [1, 2], [1, "a"], [1, 1.5], ["a", "b"], [1, 2, 3], [1, 2, "a"]]
OBJECTS = [{}, {"a": 1}, {"a": 1.5}, {"a": "a"}, {"b": 1}, {"b": 1.5}, {"b": "a"}, {"a": 1, "b": 1}, {"a": 1, "b": "a"}]
VALUES = [None, False, True, *NUMBERS, *TEXTS, *ARRAYS, *OBJECTS, {"ab": 1}, {"a": 1, "c": 1}, {"a": 1, "b": 1, "c": 1}]


def accepted_by_library(schema):
    is_valid = jsonschema.validators.validator_for(schema)(schema).is_valid
    return {repr(value) for value in VALUES if is_valid(value)}


#: Within a family, `VALUES` shows each difference, and the comparison must prove each widening.
FAMILIES = {
    "bounds": [
        NUMBER,
        *(
            NUMBER | {key: bound}
            for key in ("maximum", "exclusiveMaximum", "minimum", "exclusiveMinimum")
            for bound in (1, 2)
        ),
    ],
    "steps": [NUMBER, INTEGER, *(INTEGER | {"multipleOf": step} for step in (1, 2, 3, 4))],
    "lengths": [
        TEXT,
        TEXT | {"minLength": 0},
        *(TEXT | {key: size} for key in ("maxLength", "minLength") for size in (1, 2)),
    ],
    "patterns": [TEXT, TEXT | {"pattern": "^a"}, TEXT | {"pattern": "^a", "minLength": 2}, TEXT | {"pattern": "b"}],
    "sizes": [
        ARRAY,
        ARRAY | {"uniqueItems": False},
        ARRAY | {"minItems": 1},
        ARRAY | {"uniqueItems": True},
        ARRAY | {"maxItems": 2},
    ],
    "listed": [
        NULL,
        {"type": "boolean"},
        {"const": True},
        {"enum": [False, True]},
        {"enum": [None, False, True]},
        TEXT | {"enum": ["a", 1]},
        TEXT,
    ],
    "unions": [
        INTEGER,
        NUMBER,
        {"type": ["integer", "string"]},
        {"anyOf": [TEXT, NUMBER]},
        {"anyOf": [NULL, TEXT, INTEGER]},
        False,
    ],
    "negations": [
        {},
        {"not": TEXT},
        {"not": NUMBER},
        {"not": INTEGER},
        {"not": {"type": ["string", "number"]}},
        NULL,
        TEXT,
    ],
    "items": [
        ARRAY,
        ARRAY | {"items": INTEGER},
        ARRAY | {"items": NUMBER},
        ARRAY | {"prefixItems": [INTEGER]},
        ARRAY | {"prefixItems": [INTEGER], "maxItems": 1},
        ARRAY | {"prefixItems": [INTEGER, INTEGER]},
        ARRAY | {"prefixItems": [INTEGER], "unevaluatedItems": NUMBER},
    ],
    "properties": [
        OBJECT,
        having(False),
        having(False, a=INTEGER),
        having(INTEGER),
        having(NUMBER, a=INTEGER),
        having(a=NUMBER),
        having(False) | {"patternProperties": {"^a": INTEGER}},
    ],
    "requirements": [
        OBJECT,
        OBJECT | {"required": ["b"]},
        OBJECT | {"required": ["a", "b"]},
        OBJECT | {"dependentRequired": {"a": ["a"]}},
        OBJECT | {"dependentRequired": {"a": ["b"]}},
        OBJECT | {"dependentRequired": {"a": ["b", "c"]}},
    ],
    "dependent schemas": [
        OBJECT,
        *(OBJECT | {"dependentSchemas": {"a": having(b=kind)}} for kind in (INTEGER, {}, TEXT)),
    ],
    "names": [OBJECT, *(OBJECT | {"propertyNames": names} for names in (TEXT, {"const": "a"}, {"enum": ["a", "b"]}))],
    "conditions": [
        ARRAY,
        ARRAY | {"contains": INTEGER},
        ARRAY | {"contains": INTEGER, "maxItems": 2},
        ARRAY | {"contains": TEXT},
        ARRAY | {"if": {"minItems": 2}, "then": {"maxItems": 2}, "else": {"maxItems": 0}},
    ],
}


@pytest.mark.parametrize("family", FAMILIES)
def test_a_change_is_compatible_exactly_if_the_reader_accepts_all_of_the_writers_values(family):
    schemas = [each and DRAFT_2020 | each for each in FAMILIES[family]]
    parsed = [(schema, parse(schema), accepted_by_library(schema)) for schema in schemas]

    wrong = [
        (reader, writer, ours.problems(other))
        for (reader, ours, read), (writer, other, written) in itertools.permutations(parsed, 2)
        if (not ours.problems(other)) != (written <= read)
    ]
    assert wrong == []


@pytest.mark.parametrize(
    ("reader", "writer", "rule", "reason"),
    [
        (TEXT, {"type": ["number", "null"]}, "TYPE_CHANGED", "allows null or number, and the reader takes string."),
        (False, INTEGER, "TYPE_CHANGED", "allows integer, and the reader takes nothing."),
        ({"minimum": 2}, {"minimum": 1}, "MINIMUM_INCREASED", "minimum is 2, and the writer has 1."),
        ({"maxProperties": 2}, {}, "MAX_PROPERTIES_ADDED", "maxProperties is 2, and the writer has none."),
        (TEXT, {"enum": ["a", 1]}, "ENUM_ARRAY_NARROWED", "allows 1, and the reader doesn't (expected string, got 1)."),
        ({"dependencies": {"a": ["c", "b"]}}, {}, "DEPENDENCY_ARRAY_ADDED", "also requires 'b'"),
        (
            having(False, a=TEXT) | {"required": ["a"]},
            having(False),
            "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
            "may leave it out",
        ),
        ({"contains": TEXT}, {}, "CONTAINS_CHANGED", "contains/minContains/maxContains is new"),
    ],
)
def test_a_problem_shows_both_sides(reader, writer, rule, reason):
    (problem,) = parse(reader).problems(parse(writer))
    assert problem.rule == rule
    assert reason in problem.reason


@pytest.mark.parametrize(
    "draft", [DRAFT_4, DRAFT_6, DRAFT_7, DRAFT_2019, DRAFT_2020], ids=["4", "6", "7", "2019", "2020"]
)
def test_a_keyword_counts_only_in_the_drafts_that_have_it(draft):
    defined = {"definitions": {"whole": INTEGER, "a/b~ c": TEXT}, "x": [NULL, TEXT]}
    for keywords in [
        {"const": 1},
        {"contains": TEXT},
        {"contains": INTEGER, "minContains": 2},
        {"propertyNames": {"pattern": "a"}},
        {"if": NUMBER, "then": INTEGER, "else": TEXT},
        {"dependencies": {"a": ["b"], "b": {"required": ["c"]}}},
        {"dependentRequired": {"a": ["b"]}},
        {"dependentSchemas": {"a": {"required": ["b"]}}},
        {"prefixItems": [TEXT]},
        {"items": INTEGER, "additionalItems": False},
        {"unevaluatedItems": INTEGER},
        {"allOf": [having(a=INTEGER)], "unevaluatedProperties": False},
        {"anyOf": [{"properties": {"a": TEXT}}, {"properties": {"b": TEXT}}], "unevaluatedProperties": False},
        {"if": {"properties": {"a": INTEGER}}, "else": {"properties": {"b": {}}}, "unevaluatedProperties": False},
        {"dependentSchemas": {"a": {"properties": {"a": {}, "b": {}}}}, "unevaluatedProperties": False},
        {"$ref": "#/definitions/whole", "minimum": 2},
        {"$ref": "#/definitions/a~1b~0%20c"},
        {"$ref": "#/x/1"},
    ]:
        schema = draft | defined | keywords
        ours = parse(schema)
        assert {repr(value) for value in VALUES if fits(ours, value) and not is_whole_float(value)} == {
            each for each in accepted_by_library(schema) if not each.endswith(".0")
        }, keywords


def is_whole_float(value):
    """Draft 4 doesn't count 1.0 as an integer. We do in all drafts."""
    return isinstance(value, float) and value.is_integer()


@pytest.mark.parametrize(
    "schema",
    [
        DRAFT_4 | {"$ref": "#text", "definitions": {"a": TEXT | {"id": "#text"}}},
        DRAFT_4 | {"$ref": "urn:text", "definitions": {"a": TEXT | {"id": "urn:text"}}},
        DRAFT_2019 | {"$ref": "#text", "$defs": {"a": TEXT | {"$anchor": "text"}}},
        DRAFT_2020 | {"$dynamicRef": "#text", "$defs": {"a": TEXT | {"$dynamicAnchor": "text"}}},
        {"$ref": "in/a", "definitions": {"a": {"$id": "in/a", "allOf": [{"$ref": "b"}]}, "b": TEXT | {"$id": "in/b"}}},
        {"$ref": "http://json-schema.org/draft-07/schema#/properties/title"},
    ],
)
def test_a_ref_finds_each_kind_of_address(schema):
    assert [fits(parse(schema), value) for value in ("a", 1)] == [True, False]


def test_a_recursive_ref_takes_the_outermost_anchor():
    tree = parse(DRAFT_2019 | {"$recursiveAnchor": True, "properties": {"child": {"$recursiveRef": "#"}}})
    strict = parse(DRAFT_2019 | {"$recursiveAnchor": True, "$ref": "tree", "maxProperties": 1}, {"tree": tree})
    assert [fits(schema, {"child": {"a": 1, "b": 2}}) for schema in (tree, strict)] == [True, False]


@pytest.mark.parametrize(
    ("schema", "complaint"),
    [
        ({"$ref": "#/x/2", "x": [TEXT, TEXT]}, "leads nowhere"),
        ({"$ref": "#/x/first", "x": [TEXT]}, "leads nowhere"),
        ({"$ref": "#/x/0", "x": "text"}, "leads nowhere"),
        ({"$ref": "#text", "$defs": {"a": {"$anchor": "text"}}}, "leads nowhere"),
        ({"$ref": "http://json-schema.org/draft-03/schema#"}, "leads nowhere"),
        ({"$ref": "a" * (MAX_ADDRESS_CHARACTERS + 1)}, "is longer than"),
        ({"$id": "https://sea.example", "allOf": [{"$ref": "//["}]}, "is no valid address"),
        (DRAFT_4 | {"$ref": 1}, "must be a string"),
        (DRAFT_2019 | {"type": 1}, "draft 2019-09"),
        ({"allOf": []}, "draft 7"),
        ({"not": {"$ref": "#"}}, "leads back to itself"),
        ({"dependencies": {"a": {"$ref": "#"}}}, "leads back to itself"),
        ({"patternProperties": {"(": {}}}, "can't be used"),
    ],
)
def test_a_ref_or_pattern_that_cannot_work_is_refused(schema, complaint):
    with pytest.raises(InvalidSchema, match=complaint):
        parse(schema)


@pytest.mark.parametrize(
    ("pattern", "size"),
    [("", 0), ("ab", 2), ("a{3}", 4), ("a+", 2), ("[a)]{2,}", 6), ("(ab){3}", 12), ("((a){2}b){2}", 24), (r"\(a)", 4)],
)
def test_a_patterns_size_counts_each_repeat(pattern, size):
    assert patterns.size_of(pattern) == size


@pytest.mark.parametrize(
    ("schema", "value", "complaint"),
    [
        (False, 1, "value: the schema allows no value here."),
        ({"enum": list(range(8))}, 9, "value: 9 is not one of 0, 1, 2, 3, 4, 5, 6, 7."),
        ({"enum": list(range(9))}, 9, "value: 9 is not one of 0, 1, 2, 3, 4, 5, 6, 7, ...."),
        ({"enum": [1, [1.0], {"a": 1}]}, True, "value: true is not one of"),
        ({"oneOf": [NUMBER, INTEGER]}, 1, "value: 1 fits more than one branch of oneOf."),
        ({"not": NUMBER}, 1, "value: 1 breaks not."),
        ({"dependencies": {"a": ["b"]}}, {"a": 1}, "value: 'b' is a dependency of 'a'."),
        ({"anyOf": [{"maxProperties": 0}, having(a=TEXT)]}, {"a": 1}, "value.a: expected string, got 1."),
        ({"patternProperties": {"^a": TEXT}}, {"ab": 1}, "value.ab: expected string, got 1."),
        ({"title": "Tide", "additionalProperties": TEXT}, {"a": 1}, "Tide.a: expected string, got 1."),
        ({"title": "High tide"}, [{(1,): 1}], "value[0]: JSON has no key like"),
    ],
)
def test_a_refusal_names_the_place_and_the_keyword(schema, value, complaint):
    with pytest.raises(DoesNotFit, match=f"^{re.escape(complaint)}"):
        parse(schema).encode(value)


def test_a_value_that_nests_without_end_is_refused():
    value = []
    for _ in range(MAX_DEPTH - 1):
        value = [value]
    assert fits(parse({}), value)

    value.append(value)
    with pytest.raises(DoesNotFit, match="levels deep"):
        parse({}).encode(value)


@dataclass
class Note:
    text: str | None = None


@pytest.mark.parametrize(
    ("schema", "value", "written"),
    [
        (having(text=TEXT), Note(), b"{}"),
        (having(TEXT), Note(), b"{}"),
        (having(), Note(), b'{"text":null}'),
        ({}, Note(), b'{"text":null}'),
        (having(text={"type": ["string", "null"]}), Note(), b'{"text":null}'),
        ({"anyOf": [having(text=TEXT), having(text=NULL)]}, Note(), b'{"text":null}'),
        ({"allOf": [having(text=TEXT)]}, Note(), b"{}"),
        ({"not": having(text=TEXT)}, Note(), b'{"text":null}'),
        ({"if": having(text=TEXT)}, Note(), b'{"text":null}'),
        ({"items": [{}, having(text=TEXT)], "additionalItems": {}}, [Note()] * 3, b'[{"text":null},{},{"text":null}]'),
        (having(notes={"items": having(text=TEXT)}), {"notes": (Note(),)}, b'{"notes":[{}]}'),
    ],
)
def test_an_objects_none_is_left_out_only_where_the_schema_refuses_null(schema, value, written):
    assert parse(schema).encode(value) == written


@pytest.mark.parametrize("value", [{"text": None}, make_dataclass("Note", [("text", str, "none")])(None)])
def test_a_none_stays_if_leaving_it_out_would_mean_something_else(value):
    assert not fits(parse(having(text=TEXT)), value)


DATE = TEXT | {"format": "date"}


@pytest.mark.parametrize(
    ("kind", "form"),
    [
        ({}, FieldForm(FieldKind.TEXT, False)),
        (NULL, FieldForm(FieldKind.OTHER, True)),
        ({"type": ["integer", "array", "null"]}, FieldForm(FieldKind.INTEGER | FieldKind.OTHER, True)),
        ({"oneOf": [NULL, DATE]}, FieldForm(FieldKind.TEXT, True, text_kinds=FieldKind.DATE, needs_text=True)),
        (
            {"anyOf": [DATE, TEXT | {"format": "date-time"}]},
            FieldForm(FieldKind.TEXT, False, text_kinds=FieldKind.DATE | FieldKind.TIMESTAMP, needs_text=True),
        ),
        ({"anyOf": [DATE, TEXT]}, FieldForm(FieldKind.TEXT, False)),
        ({"anyOf": [DATE, NUMBER]}, FieldForm(FieldKind.TEXT | FieldKind.DECIMAL, False)),
    ],
)
def test_a_property_says_what_a_cell_may_hold(kind, form):
    schema = parse({"allOf": [having(required=kind), having(optional=kind) | {"required": ["required"]}]})
    assert schema.field_forms() == {"required": form, "optional": form._replace(needs_text=False)}
