"""Each valid record of an ordinary schema is taken, and each reference leads where its draft says."""

import json
import random
from decimal import Decimal

import jsonschema
import pytest
from support.json_schemas import DRAFT_4, DRAFT_7, DRAFT_2019, DRAFT_2020, INTEGER, NUMBER, OBJECT, TEXT, fits, parse

from walrusmq.schemas.errors import DoesNotFit, InvalidSchema
from walrusmq.schemas.json_schema import JsonSchema

KINDS = [f"k{number}" for number in range(250)]


def tagged(kind):
    return {"properties": {"k": {"const": kind}, "v": INTEGER}}


def event(kind):
    return {"k": kind, "v": 1}


WIDE = {
    "constants": ({"oneOf": [{"const": kind, "title": kind} for kind in KINDS]}, str, "x"),
    "nullable": ({"anyOf": [*({"enum": [kind]} for kind in KINDS), {"type": "null"}]}, str, 1),
    "events": ({"oneOf": [OBJECT | tagged(kind) | {"required": ["k"]} for kind in KINDS]}, event, {"v": 1}),
    "optional tags": ({"oneOf": [tagged(kind) for kind in KINDS]}, event, {"v": 1}),
    "references": ({"oneOf": [{"$ref": f"#/$defs/{kind}"} for kind in KINDS]}, event, {"k": "k9", "v": "x"}),
    "wrappers": ({"oneOf": [{"required": [kind]} for kind in KINDS]}, lambda kind: {kind: 1}, {"k1": 1, "k2": 1}),
    "conditions": (
        {"allOf": [{"if": {"properties": {"k": {"const": kind}}}, "then": tagged(kind)} for kind in KINDS]},
        event,
        {"k": "k9", "v": "x"},
    ),
    "closed": ({"oneOf": [tagged(kind) for kind in KINDS], "unevaluatedProperties": False}, event, {"k": "k9", "x": 1}),
}


@pytest.mark.parametrize("shape", WIDE)
def test_many_items_of_a_wide_union_are_taken_and_a_wrong_one_is_named(shape):
    union, item_of, wrong = WIDE[shape]
    schema = parse(DRAFT_2020 | {"items": union, "$defs": {kind: tagged(kind) for kind in KINDS}})
    items = [item_of(kind) for kind in KINDS * 10]

    assert schema.decode(schema.encode(items)) == items
    with pytest.raises(DoesNotFit, match=r"^value\[2500\]"):
        schema.encode([*items, wrong])


def test_an_unknown_tag_is_named():
    with pytest.raises(DoesNotFit, match=r"^value\.k: 'x' fits none of the 250 branches"):
        parse(WIDE["events"][0]).encode({"k": "x"})


def test_wide_unions_take_what_the_library_takes():
    constants = [None, True, 1, 1.0, 2, "a", "b", [], {"a": 1}]
    values = [*constants, {}, *({"a": one, "b": other} for one in constants for other in (1, "a"))]
    values += [{name: each} for name in "ab" for each in constants]

    def branch(rng):
        listed = {"enum": rng.sample(constants, rng.randint(1, 2))}
        keywords = [
            listed,
            {"properties": {rng.choice("ab"): listed}},
            {"allOf": [{"properties": {rng.choice("ab"): {"const": rng.choice(constants)}}}]},
            {"required": [rng.choice("ab")]},
            {"type": rng.choice(["object", "string", ["object", "null"]])},
        ]
        return {key: value for each in rng.sample(keywords, rng.randint(1, 3)) for key, value in each.items()}

    for seed in range(150):
        rng = random.Random(seed)
        keyword = rng.choice(["oneOf", "anyOf", "allOf"])
        parts = [branch(rng) for _ in range(rng.randint(5, 8))]
        if keyword == "allOf":
            parts = [{"if": part, rng.choice(["then"] * 5 + ["else"]): branch(rng)} for part in parts]
        schema = DRAFT_2020 | {keyword: parts} | rng.choice([{}, {"unevaluatedProperties": False}])

        ours, theirs = parse(schema), jsonschema.Draft202012Validator(schema)
        assert [fits(ours, value) for value in values] == [theirs.is_valid(value) for value in values], seed


@pytest.mark.medium
def test_a_large_record_gets_more_steps():
    assert fits(parse({"items": INTEGER | {"minimum": 0, "maximum": 9}}), [1] * 600_000)


def test_short_items_may_pass_through_references_and_unions():
    level = {"allOf": [{"$ref": "#/definitions/whole"}], "minimum": 0, "maximum": 9}
    items = {"anyOf": [{"type": "null"}, TEXT, {"$ref": "#/definitions/level"}]}
    schema = parse({"items": items, "definitions": {"level": level, "whole": INTEGER | {"enum": [1, 2]}}})
    assert fits(schema, [1] * 60_000)


def test_multiples_are_decimal():
    cents = parse({"items": {"multipleOf": 0.01}})
    assert fits(cents, [number / 100 for number in range(-10_000, 10_000)] + [1e308, 10**400])
    assert not any(fits(cents, [value]) for value in (19.995, 0.001, 1e-300, 0.1 + 0.2))
    assert [fits(parse({"multipleOf": 10}), value) for value in (1e23, 20, 25.0)] == [True, True, False]


def test_a_multiple_is_judged_by_all_its_digits_if_those_are_kept():
    cents = parse({"multipleOf": 0.01})
    assert Decimal(cents.decode(b"12345678901234567.89", as_json=True).spelling) == Decimal("12345678901234567.89")
    with pytest.raises(DoesNotFit, match="multipleOf"):
        cents.decode(b"12345678901234567.891", as_json=True)


def test_a_dynamic_ref_has_its_own_target_on_each_way_to_it():
    def bag_of(name, kind):
        return {"$id": name, "$ref": "bag", "$defs": {"it": kind | {"$dynamicAnchor": "it"}}}

    bag = {"$id": "bag", "items": {"$dynamicRef": "#it"}, "$defs": {"it": {"$dynamicAnchor": "it"}}}
    bags = {"names": bag_of("names", TEXT), "depths": bag_of("depths", NUMBER), "any": bag}
    schema = parse(DRAFT_2020 | {"$id": "https://sea.example/all", "properties": bags})

    assert fits(schema, {"names": ["a"], "depths": [1], "any": [None]})
    assert not any(fits(schema, value) for value in ({"names": [1]}, {"depths": ["a"]}))


def test_a_recursive_ref_has_its_own_target_on_each_way_to_it():
    tree = {"$id": "tree", "$recursiveAnchor": True, "items": {"$recursiveRef": "#"}}
    trees = {
        f"at{size}": {"$id": f"at{size}", "$recursiveAnchor": True, "$ref": "tree", "maxItems": size} for size in (1, 2)
    }
    schema = parse(DRAFT_2019 | {"$id": "https://sea.example/all", "properties": trees, "$defs": {"tree": tree}})

    assert [fits(schema, {name: [[1, 2]]}) for name in trees] == [False, True]


def test_a_resource_that_a_reference_skips_gives_no_anchor():
    inner = {"$id": "inner", "items": {"$dynamicRef": "#it"}, "$defs": {"it": INTEGER | {"$dynamicAnchor": "it"}}}
    skipped = {"$id": "skipped", "$defs": {"inner": inner, "it": TEXT | {"$dynamicAnchor": "it"}}}
    schema = parse(DRAFT_2020 | {"$id": "https://sea.example/all", "$ref": "inner", "$defs": {"skipped": skipped}})

    assert [fits(schema, [value]) for value in (1, "a")] == [True, False]


def test_dynamic_refs_that_never_end_or_have_too_many_scopes_are_refused():
    with pytest.raises(InvalidSchema, match="leads back to itself"):
        parse(DRAFT_2020 | {"$dynamicAnchor": "it", "$dynamicRef": "#it"})

    levels = {
        f"{side}{level}": {
            "$id": f"{side}{level}",
            "$dynamicAnchor": f"it{level}",
            "items": {"$dynamicRef": f"#it{level}"},
            "properties": {each: {"$ref": f"{each}{level + 1}"} for each in "ab" if level < 30},
        }
        for side in "ab"
        for level in range(31)
    }
    with pytest.raises(InvalidSchema, match="too complex"):
        parse(DRAFT_2020 | {"$ref": "a0", "$defs": levels})


@pytest.mark.parametrize(("draft", "is_ignored"), [(DRAFT_4, True), (DRAFT_7, True), (DRAFT_2020, False)])
def test_older_drafts_ignore_an_id_beside_a_ref(draft, is_ignored):
    key = "id" if draft is DRAFT_4 else "$id"
    kinds = {"here": TEXT | {key: "kind"}, "there": NUMBER | {key: "https://lake.example/kind"}}
    beside = {key: "https://lake.example/", "$ref": "kind"}
    schema = parse(draft | {key: "https://sea.example/", "definitions": kinds, "allOf": [beside]})

    assert [fits(schema, value) for value in ("a", 1)] == [is_ignored, not is_ignored]


def test_an_id_beside_a_ref_still_counts_at_the_top_and_if_the_ref_has_no_other_target():
    inner = {"$id": "https://sea.example/tide", "$ref": "#/definitions/a", "definitions": {"a": TEXT}}
    for schema in (inner, {"allOf": [inner]}):
        assert [fits(parse(schema), value) for value in ("a", 1)] == [True, False]


def test_a_meta_schema_of_ones_own_is_refused_unless_the_schema_is_registered_already():
    own = TEXT | {"$schema": "https://sea.example/no-validation"}
    with pytest.raises(InvalidSchema, match="is no standard draft"):
        parse(own)

    for schema in (
        JsonSchema.parse_stored(json.dumps(own), {}),
        parse(TEXT | {"$schema": "http://json-schema.org/schema#"}),
    ):
        assert [fits(schema, value) for value in ("a", 1)] == [True, False]
