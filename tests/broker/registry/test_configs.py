"""Configurations and modes: what a change keeps, which scope wins, and what each mode forbids."""

import pytest
from support.clients.schema_registry import avro

FULL = {"compatibility": "FULL"}
READONLY = {"mode": "READONLY"}
READWRITE = {"mode": "READWRITE"}
RULE = {"name": "positive", "kind": "CONDITION", "disabled": False}


def test_a_change_keeps_the_fields_that_it_omits_and_null_removes_one(rest):
    rest.ok("PUT", "/config", {"validateRules": True})
    rest.ok("PUT", "/config/s", {"compatibility": "full", "normalize": False})
    assert rest.ok("PUT", "/config/s", {"compatibilityGroup": "major", "unknown": 1}) == {
        "compatibility": "FULL", "normalize": False, "compatibilityGroup": "major",
    }  # fmt: skip

    rest.ok("PUT", "/config/s", {"normalize": True, "compatibilityGroup": None})
    assert rest.get("/config/s") == {"compatibilityLevel": "FULL", "normalize": True}

    rest.ok("PUT", "/config/s", {"compatibility": None})
    assert rest.ok("PUT", "/config/s", {}) == {"compatibility": "BACKWARD", "normalize": True}

    assert rest.ok("PUT", "/config/s", {"normalize": None}) == {}
    assert rest.refusal("GET", "/config/s") == 40408


def test_each_field_is_checked_and_stored_in_one_form(rest):
    for wrong, code in [
        ({"compatibility": "SOME"}, 42203),
        ({"compatibilityPolicy": "LENIENT"}, 42203),
        ({"normalize": "true"}, 422),
        ({"alias": 1}, 422),
        *(({name: []}, 42201) for name in ("defaultMetadata", "overrideMetadata")),
        *(({name: []}, 42210) for name in ("defaultRuleSet", "overrideRuleSet")),
    ]:
        assert rest.refusal("PUT", "/config/s", FULL | wrong) == code, wrong
    assert rest.refusal("GET", "/config/s") == 40408

    rest.ok("PUT", "/config/s", {"compatibilityPolicy": "strict", "defaultMetadata": {"properties": {"a": 1}}})
    assert rest.get("/config/s") == {"compatibilityPolicy": "STRICT", "defaultMetadata": {"properties": {"a": "1"}}}


@pytest.mark.parametrize(("kind", "body"), [("config", FULL), ("mode", READONLY)])
def test_a_reserved_name_takes_no_setting(rest, kind, body):
    assert rest.refusal("PUT", f"/{kind}/__GLOBAL", body) == 42208


def test_a_deleted_configuration_is_returned_and_the_wider_one_applies_again(rest):
    rest.ok("PUT", "/config", FULL)
    rest.ok("PUT", "/config/s", {"normalize": True})

    assert rest.ok("DELETE", "/config/s") == {"normalize": True}
    assert rest.refusal("DELETE", "/config/s") == 40401
    assert rest.get("/config/s?defaultToGlobal=true") == {"compatibilityLevel": "FULL"}

    assert rest.ok("DELETE", "/config") == {"compatibilityLevel": "FULL"}
    assert rest.ok("DELETE", "/config") == rest.get("/config") == {"compatibilityLevel": "BACKWARD"}


@pytest.mark.parametrize(
    ("kind", "sent", "read", "values", "missing"),
    [
        ("config", "compatibility", "compatibilityLevel", ["BACKWARD", "FULL", "NONE", "FORWARD"], 40408),
        ("mode", "mode", "mode", ["READWRITE", "IMPORT", "READWRITE", "READONLY"], 40409),
    ],
)
def test_the_narrowest_scope_wins(rest, kind, sent, read, values, missing):
    assert rest.get(f"/{kind}/:.:") == rest.get(f"/contexts/.c/{kind}") == {read: values[0]}
    assert rest.refusal("GET", f"/{kind}/:.c:") == missing

    for path, value in zip((f"/{kind}", f"/contexts/.c/{kind}", f"/contexts/.c/{kind}/s"), values[1:], strict=True):
        rest.ok("PUT", path, {sent: value.lower()})
        assert rest.get(f"/contexts/.c/{kind}/s?defaultToGlobal=true") == {read: value}

    assert rest.get(f"/{kind}/:.c:s") == {read: values[3]}
    assert rest.get(f"/{kind}/s?defaultToGlobal=true") == {read: values[1]}


def test_a_read_only_scope_changes_nothing_but_its_mode(rest):
    schema_id = rest.register("s", avro())
    rest.ok("PUT", "/config/s", FULL)
    rest.ok("PUT", "/mode", READONLY)

    for request in [("PUT", "/config/s", FULL), ("DELETE", "/config/s"), ("PUT", "/config", FULL)]:
        assert rest.refusal(*request) == 42205
    assert "read-only" in rest.send("POST", "/subjects/s/versions", avro("a"))[1]["message"]
    assert rest.register("s", avro()) == schema_id

    rest.ok("PUT", "/mode/s", READWRITE)
    rest.ok("DELETE", "/config/s")
    assert rest.ok("DELETE", "/mode") == READONLY
    assert rest.get("/mode") == READWRITE


def test_an_override_makes_even_a_writable_subject_read_only(rest):
    rest.register("s", avro())
    rest.ok("PUT", "/mode/s", READWRITE)
    rest.ok("PUT", "/mode", {"mode": "READONLY_OVERRIDE"})

    assert rest.refusal("POST", "/subjects/s/versions", avro("a")) == 42205
    assert rest.refusal("DELETE", "/subjects/s") == 42205


def test_an_alias_leads_changes_to_a_subject_of_its_own_context(rest):
    rest.ok("PUT", "/config/:.c:other", {"alias": "s"})
    rest.register(":.c:other", avro())
    assert rest.get("/subjects") == [":.c:s"]
    assert rest.ok("POST", "/subjects/:.c:other", avro())["subject"] == ":.c:s"

    assert rest.ok("DELETE", "/subjects/:.c:other") == [1]
    assert rest.ok("DELETE", "/subjects/:.c:other/versions/1?permanent=true") == 1


def test_an_alias_is_not_inherited(rest):
    rest.ok("PUT", "/config", {"alias": "s"})
    assert "alias" not in rest.get("/config/t?defaultToGlobal=true")


def test_default_rules_give_way_to_a_schemas_own_and_those_to_overriding_rules(rest):
    def rules(doc, *names):
        return {"domainRules": [RULE | {"name": name, "doc": doc} for name in names]}

    rest.ok("PUT", "/config/s", {"defaultRuleSet": rules("default", *"ab"), "overrideRuleSet": rules("override", "c")})
    answer = rest.ok("POST", "/subjects/s/versions", avro(ruleSet=rules("own", *"bc")))
    assert [rule["doc"] for rule in answer["ruleSet"]["domainRules"]] == ["default", "own", "override"]


def test_a_full_registry_takes_nothing_new_until_something_is_deleted(rest, monkeypatch):
    schema_id = rest.register("s", avro())
    rest.ok("PUT", "/mode/imported", {"mode": "IMPORT"})
    monkeypatch.setattr("walrusmq.broker.registry.call.MAX_STORED_BYTES", 2000)

    for request in [
        ("POST", "/subjects/t/versions", avro()),
        ("POST", "/subjects/imported/versions", avro("a", id=schema_id + 1)),
        ("PUT", "/config/s", FULL),
        ("PUT", "/mode/s", READONLY),
    ]:
        assert rest.refusal(*request) == 42205
    assert rest.register("s", avro()) == schema_id

    rest.purge("s")
    assert rest.register("t", avro())
