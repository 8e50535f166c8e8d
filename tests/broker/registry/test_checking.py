"""Which versions a new schema is checked against, in which direction, and what the reasons say."""

import json

import pytest
from support.clients.schema_registry import avro

VERSIONS = "/subjects/s/versions"
INT, LONG, STRING = ({"schema": f'"{name}"'} for name in ("int", "long", "string"))


def history(rest, config, *bodies, subject="s"):
    """Give a subject these versions, whether or not they fit each other, and then its configuration."""
    rest.ok("PUT", f"/config/{subject}", {"compatibility": "NONE"})
    for body in bodies:
        rest.register(subject, body)
    rest.ok("PUT", f"/config/{subject}", config)


def reasons(rest, body, path=VERSIONS):
    answer = rest.ok("POST", f"/compatibility{path}?verbose=true", body)
    assert answer["is_compatible"] == (not answer["messages"])
    return answer["messages"]


def fits(rest, body, path=VERSIONS):
    return not reasons(rest, body, path)


def reserving(names, *fields):
    return avro(*fields, metadata={"properties": {"confluent:reserved": names}})


@pytest.mark.parametrize("reach", ["", "_TRANSITIVE"])
def test_each_level_checks_its_own_directions(rest, reach):
    history(rest, {}, LONG)
    wider = {"schema": '"double"'}
    for level, expected in [("BACKWARD", [True, False]), ("FORWARD", [False, True]), ("FULL", [False, False])]:
        rest.ok("PUT", "/config/s", {"compatibility": level + reach})
        assert [fits(rest, wider), fits(rest, INT)] == expected, level

    assert reasons(rest, wider)[0].startswith("Readers with version 1 can't read the new data")
    assert reasons(rest, INT)[0].startswith("The new schema can't read data of version 1")


def test_a_full_check_gives_the_reasons_of_both_directions_for_the_newest_conflict(rest):
    history(rest, {"compatibility": "FULL_TRANSITIVE"}, INT, LONG, STRING)

    backward, forward, level = reasons(rest, STRING)
    assert "data of version 2" in backward
    assert "Readers with version 2" in forward
    assert level == "The compatibility level is FULL_TRANSITIVE."


def test_deleted_versions_are_not_checked(rest):
    history(rest, {"compatibility": "BACKWARD_TRANSITIVE"}, INT, STRING)
    rest.ok("DELETE", f"{VERSIONS}/2")

    assert fits(rest, LONG)
    assert fits(rest, LONG, f"{VERSIONS}/latest")
    assert rest.register("s", LONG)


def test_a_check_against_one_version_looks_at_no_other(rest):
    assert fits(rest, LONG, f"{VERSIONS}/latest")
    history(rest, {"compatibility": "BACKWARD_TRANSITIVE"}, INT, STRING, {"schema": '"float"'}, LONG)
    rest.ok("DELETE", f"{VERSIONS}/3")

    assert [fits(rest, LONG, f"{VERSIONS}/{each}") for each in (1, 2, "latest", "")] == [True, False, True, False]
    assert [rest.refusal("POST", f"/compatibility{VERSIONS}/{each}", LONG) for each in (3, 5)] == [40402, 40402]


def test_a_check_is_as_strict_as_registering_but_stores_nothing(rest):
    assert rest.refusal("POST", f"/compatibility{VERSIONS}", avro(name="my-db.Tide")) == 42201
    assert fits(rest, avro())
    assert rest.get("/subjects") == []


def test_only_the_level_none_allows_another_format(rest):
    as_json = {"schemaType": "JSON", "schema": "{}"}
    history(rest, {"compatibility": "FORWARD"}, INT)
    assert reasons(rest, as_json)[0].startswith("SCHEMA_TYPE_CHANGED")

    rest.ok("PUT", "/config/s", {"compatibility": "NONE"})
    assert fits(rest, as_json)


def test_a_schema_is_checked_against_the_latest_of_its_group_which_it_may_inherit(rest):
    def of(major, body):
        return body | {"metadata": {"properties": {"major": major}}}

    history(rest, {"compatibility": "BACKWARD", "compatibilityGroup": "major"}, of(1, INT), of(2, STRING))
    assert [fits(rest, body) for body in (of(1, LONG), of(1, STRING), of(3, LONG), LONG)] == [True, False, True, False]


def test_old_and_new_schemas_resolve_their_references_in_their_own_context(rest):
    def user(version):
        return {"schema": '"Port"', "references": [{"name": "Port", "subject": "port", "version": version}]}

    required = {"type": "record", "name": "Port", "fields": [{"name": "depth", "type": "int"}]}
    history(rest, {}, avro(name="Port"), avro("a", name="Port"), {"schema": json.dumps(required)}, subject=":.c:port")
    rest.register(":.c:s", user(1))

    assert [fits(rest, user(version), "/subjects/:.c:s/versions") for version in (2, 3)] == [True, False]


def test_the_reasons_are_limited(rest, monkeypatch):
    monkeypatch.setattr("walrusmq.broker.registry.checking.MAX_PROBLEMS", 1)
    history(rest, {"compatibility": "FULL", "validateFields": True}, INT)

    assert len(reasons(rest, STRING)) == 2
    assert len(reasons(rest, reserving("a,b", "a", "b"))) == 1


def test_a_reserved_name_must_be_unused_from_the_first_version_and_may_be_joined_by_others(rest):
    rest.ok("PUT", "/config/s", {"validateFields": True})
    assert "conflicts with the reserved field a" in reasons(rest, reserving("a", "a"))[0]

    rest.register("s", avro())
    rest.register("s", reserving("a"))
    assert fits(rest, reserving("b , a"))
    assert "reserved field a removed" in reasons(rest, reserving("b"))[0]

    rest.ok("PUT", "/config/s", {"validateFields": False})
    assert fits(rest, reserving("b"))
