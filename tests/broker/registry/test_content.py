"""How a schema's metadata, rules and references are checked, merged, and summed up in its GUID."""

import hashlib
import uuid

import pytest

from walrusmq.broker.registry.content import MAX_REFERENCES, Content, merged_metadata, merged_rules
from walrusmq.broker.registry.errors import Code, Refused

REFERENCE = {"name": "T", "subject": "port", "version": 2}
RULE = {"name": "r", "kind": "CONDITION", "tags": ["y", "x", "y"], "params": {"p": 1}, "doc": None, "unknown": 1}
SENT = {
    "schemaType": "JSON",
    "schema": "{}",
    "references": [REFERENCE],
    "metadata": {"sensitive": ["b", "a", "b"], "properties": {"n": True, "m": "x"}, "tags": {"f": ["Q", "P", "Q"]}},
    "ruleSet": {
        "encodingRules": [],
        "domainRules": [RULE],
        "migrationRules": [{"name": "r", "disabled": True, "tags": [], "params": {}, "expr": {}, "mode": []}],
        "enableAt": "CLIENT",
    },
}


def test_content_is_stored_in_one_spelling_without_its_empty_parts():
    content = Content.of(SENT)

    assert content.fields() == SENT | {
        "metadata": {"sensitive": ["a", "b"], "properties": {"m": "x", "n": "true"}, "tags": {"f": ["P", "Q"]}},
        "ruleSet": {
            "domainRules": [
                {"name": "r", "kind": "CONDITION", "tags": ["x", "y"], "params": {"p": "1"}, "disabled": False}
            ],
            "migrationRules": [{"name": "r", "disabled": True}],
            "enableAt": "CLIENT",
        },
    }
    assert Content.of(content.fields()) == content
    assert content.size == len("{}Tport" + content.metadata + content.rules)
    assert Content.of({"metadata": {"tags": {}}, "ruleSet": {"enableAt": "ALL"}}) == Content("AVRO", "")


@pytest.mark.parametrize(
    ("left_out", "digested"),
    [
        ((), b"fPQmxntrueab" + b"r\1rCONDITIONxyp1\0"),
        (("metadata",), b"r\1rCONDITIONxyp1\0"),
        (("ruleSet",), b"fPQmxntrueab"),
        (("metadata", "ruleSet"), b""),
    ],
)
def test_the_guid_is_the_digest_of_every_part_in_a_fixed_order(left_out, digested):
    content = Content.of({name: value for name, value in SENT.items() if name not in left_out})
    assert content.guid() == str(uuid.UUID(bytes=hashlib.md5(b"{}Tport\0\0\0\2" + digested).digest()))


def with_rule(**fields):
    return {"ruleSet": {"domainRules": [{"name": "r"} | fields]}}


@pytest.mark.parametrize(
    "fields",
    [
        {"schema": 1},
        {"schemaType": 1},
        {"metadata": []},
        {"metadata": {"tags": ["a"]}},
        {"metadata": {"tags": {"f": "a"}}},
        {"metadata": {"sensitive": [1]}},
        {"metadata": {"properties": ["a"]}},
        {"metadata": {"properties": {"a": []}}},
        {"references": 1},
        {"references": ["T"]},
        {"references": [REFERENCE | {"name": 1}]},
        {"references": [REFERENCE | {"version": -2}]},
        {"references": [REFERENCE | {"version": True}]},
        {"references": [REFERENCE] * (MAX_REFERENCES + 1)},
        {"ruleSet": []},
        {"ruleSet": {"domainRules": 1}},
        {"ruleSet": {"domainRules": ["r"]}},
        {"ruleSet": {"domainRules": [RULE, RULE]}},
        with_rule(name=""),
        with_rule(expr=1),
        with_rule(tags="a"),
        with_rule(params={"a": {}}),
    ],
)
def test_a_part_of_the_wrong_shape_is_refused(fields):
    with pytest.raises(Refused) as raised:
        Content.of(fields)
    assert raised.value.code == (Code.INVALID_RULES if "ruleSet" in fields else Code.INVALID_SCHEMA)


def test_later_layers_win_name_by_name():
    first = {"tags": {"f": ["A"], "g": ["A"]}, "properties": {"a": "1", "b": "1"}, "sensitive": ["a"]}
    second = {"tags": {"f": ["B"]}, "properties": {"b": "2"}, "sensitive": ["b"]}
    assert merged_metadata(first, {}, second) == {
        "tags": {"f": ["B"], "g": ["A"]},
        "properties": {"a": "1", "b": "2"},
        "sensitive": ["a", "b"],
    }

    old, other, new = {"name": "r", "expr": "old"}, {"name": "s"}, {"name": "r", "expr": "new"}
    layers = {"domainRules": [old, other], "enableAt": "ALL"}, {}, {"domainRules": [new], "enableAt": "NONE"}
    assert merged_rules(*layers) == {"domainRules": [new, other], "enableAt": "NONE"}
