"""The REST API, on one broker that is reset between the tests."""

import hashlib
import json
import random
import uuid

import pytest
from support.clients.schema_registry import avro

from walrusmq.broker.registry.routes import ROUTES
from walrusmq.client import SchemaDeserializer, SchemaSerializer
from walrusmq.schemas.protobuf import ProtobufSchema

VERSIONS = "/subjects/s/versions"
REQUIRED = {"schema": json.dumps({"type": "record", "name": "Tide", "fields": [{"name": "depth", "type": "int"}]})}


def test_a_schema_is_found_by_id_guid_version_and_text(rest):
    first = rest.ok("POST", VERSIONS, avro())
    assert first["guid"] == str(uuid.UUID(bytes=hashlib.md5(first["schema"].encode()).digest()))
    assert rest.register("s", avro("a")) == first["id"] + 1
    assert rest.register("a%2Fb", avro()) == first["id"]
    assert rest.get(f"{VERSIONS}/1") == rest.ok("POST", "/subjects/s", avro()) == first
    assert rest.get(f"/schemas/ids/{first['id']}") == rest.get(f"/schemas/guids/{first['guid']}")
    assert rest.get(f"/schemas/ids/{first['id']}/subjects") == ["a/b", "s"]
    assert rest.get(f"{VERSIONS}?offset=1&limit=-1") == [2]
    assert [each["version"] for each in rest.get("/schemas?subjectPrefix=s&latestOnly=True")] == [2]


def test_a_reset_empties_it_and_reuses_no_id(rest, broker):
    before = rest.register("s", avro())
    rest.ok("PUT", "/config", {"compatibility": "NONE"})
    broker.reset()
    assert rest.get("/subjects") == []
    assert rest.get("/config") == {"compatibilityLevel": "BACKWARD"}
    assert rest.register("s", avro("a")) > before


def test_a_refusal_names_the_field_and_the_rule(rest):
    rest.register("s", avro())
    status, answer = rest.send("POST", VERSIONS, REQUIRED)
    assert (status, answer["error_code"]) == (409, 409)
    assert "depth" in answer["message"]
    assert "READER_FIELD_MISSING_DEFAULT_VALUE" in answer["message"]
    assert rest.get(VERSIONS) == [1]


@pytest.mark.parametrize(
    ("level", "fits"), [("BACKWARD", True), ("BACKWARD_TRANSITIVE", False), ("FORWARD_TRANSITIVE", True)]
)
def test_only_a_transitive_level_checks_older_versions(rest, level, fits):
    rest.register("s", avro())
    rest.register("s", avro("depth"))
    rest.ok("PUT", "/config/s", {"compatibility": level})
    assert rest.ok("POST", f"/compatibility{VERSIONS}", REQUIRED) == {"is_compatible": fits}


def test_a_compatibility_group_starts_afresh(rest):
    rest.ok("PUT", "/config/s", {"compatibilityGroup": "major"})
    rest.register("s", avro(metadata={"properties": {"major": 1}}))
    assert rest.refusal("POST", VERSIONS, REQUIRED) == 409
    second = rest.register("s", {**REQUIRED, "metadata": {"properties": {"major": 2}}})
    assert rest.get("/subjects/s/metadata?key=major&value=2")["id"] == second


def test_metadata_and_rules_are_inherited_and_merged(rest):
    rule = {"name": "positive", "kind": "CONDITION", "mode": "WRITE", "type": "CEL", "expr": "true", "disabled": False}
    rest.ok("PUT", "/config", {"defaultMetadata": {"properties": {"a": "default", "b": "default"}}})
    rest.ok("PUT", "/config/s", {"overrideMetadata": {"properties": {"c": "override"}}})
    body = avro(metadata={"properties": {"b": "own", "c": "own"}}, ruleSet={"domainRules": [rule]})
    assert rest.register("s", body) == rest.register("s", body) == rest.register("s", avro())
    second = rest.ok("POST", VERSIONS, avro("a"))
    assert second["metadata"] == {"properties": {"a": "default", "b": "own", "c": "override"}}
    assert second["ruleSet"] == {"domainRules": [rule]}
    assert rest.ok("POST", VERSIONS, {"metadata": {"tags": {"a": ["PII"]}}})["schema"] == second["schema"]
    assert rest.get(VERSIONS) == [1, 2, 3]


def test_an_alias_stands_for_its_subject(rest):
    schema_id = rest.register("s", avro())
    rest.ok("PUT", "/config/other", {"alias": "s"})
    assert rest.get("/subjects/other/versions/latest")["id"] == schema_id


def test_a_context_has_its_own_ids_and_configuration(rest):
    rest.register("s", avro())
    assert rest.register(":.own:s", avro("a")) == 1
    rest.ok("PUT", "/contexts/.own/config", {"compatibility": "NONE"})
    assert rest.get("/config/:.own:s?defaultToGlobal=true") == {"compatibilityLevel": "NONE"}
    assert rest.get("/config") == {"compatibilityLevel": "BACKWARD"}
    assert rest.get("/subjects") == [":.own:s", "s"]
    assert rest.get("/contexts/.own/subjects") == [":.own:s"]
    assert rest.get("/contexts/.own/schemas/ids/1/schema")["fields"][0]["name"] == "a"


def test_what_is_referred_to_stays_while_its_user_resolves(rest):
    rest.register("port", avro(name="Port"))
    references = [{"name": "Port", "subject": "port", "version": -1}]
    user = rest.register("s", {"schema": '["null", "Port"]', "references": references})
    assert rest.get("/subjects/port/versions/1/referencedby") == [user]
    assert rest.refusal("DELETE", "/subjects/port") == 42206
    assert rest.ok("DELETE", "/subjects/s") == rest.ok("DELETE", "/subjects/port") == [1]
    assert rest.get("/subjects?deletedOnly=true") == ["port", "s"]
    assert rest.get(f"/schemas/ids/{user}")["references"][0]["version"] == 1
    assert rest.refusal("DELETE", "/subjects/port?permanent=true") == 42206


def test_an_import_keeps_its_text_and_is_found_in_any_spelling(rest):
    old = {"schema": '{"type": "record", "name": "T", "fields": [{"name": "a", "type": "int", "default": null}]}'}
    assert rest.refusal("POST", VERSIONS, old) == 42201
    assert rest.refusal("POST", VERSIONS, avro(id=7000)) == 42205
    rest.ok("PUT", "/mode/s", {"mode": "IMPORT"})
    assert [rest.register("s", {**old, "id": 7000, "version": 4}) for _ in range(2)] == [7000, 7000]
    assert rest.refusal("POST", VERSIONS, avro(id=7000, version=5)) == 42205
    assert rest.refusal("POST", VERSIONS, avro(id=7001, version=4)) == 42205
    rest.ok("PUT", "/mode/s", {"mode": "READONLY"})
    assert rest.register("s", {"schema": old["schema"].replace(" ", "")}) == 7000
    assert rest.get(f"{VERSIONS}/4")["schema"] == old["schema"]
    assert rest.refusal("DELETE", "/subjects/s") == 42205
    assert rest.register("new", avro()) == 7001


def test_a_schema_that_the_topic_cannot_hold_is_refused_and_takes_no_id(rest):
    first = rest.register("a", avro())
    large = {"schemaType": "JSON", "schema": json.dumps({"title": '"' * 300_000})}
    assert rest.refusal("POST", VERSIONS, large) == 42209
    assert rest.register("s", avro("a")) == first + 1


def test_no_request_gets_an_internal_error(rest):
    choose = random.Random(1).choice
    words = ["s", "s", "1", "latest", "-1", ":.c:", ":.c:s", ":*:", "%00", "%ff", "9" * 30]
    values = [None, True, -1, 1, 2**31, 1.5, "", "s", "NONE", "IMPORT", '"int"', "\ud800", [], [{}], [[]], {"a": {}}]
    values += [
        {"properties": {"a": "b"}},
        {"domainRules": [{"name": []}]},
        [{"name": "a", "subject": "s", "version": 1}],
    ]
    names = ["schema", "schemaType", "references", "metadata", "ruleSet", "id", "version", "guid", "mode", "alias"]
    names += ["compatibility", "normalize", "compatibilityGroup", "defaultMetadata", "overrideRuleSet"]
    routes = [(method, path) for path, methods in ROUTES.items() for method in methods]
    for _ in range(500):
        method, path = choose(routes + [("POST", "subjects/*/versions")] * 15)
        path = "/".join(choose(words) if part == "*" else part for part in path.split("/"))
        query = f"{choose(['limit', 'subject', 'deleted', 'permanent', 'force'])}={choose([*words, 'true'])}"
        body = {"schema": '"int"', choose(names): choose(values), choose(names): choose(values)}
        status, answer = rest.send(method, f"/{path}?{query}", choose([body] * 9 + [b"[" * 5000]))
        assert status < 500, (method, path, query, body, answer)


def test_a_body_has_few_values_but_its_strings_may_hold_many(rest):
    properties = {str(number): "" for number in range(6000)}
    assert rest.refusal("POST", VERSIONS, avro(metadata={"properties": properties})) == 422
    assert rest.refusal("PUT", "/config", {"a": "\\", "b": [[]] * 6000, "c": '"'}) == 422
    assert rest.refusal("PUT", "/config", json.dumps({"a": "b"}).encode("utf-16")) == 400
    assert rest.register("s", {"schemaType": "JSON", "schema": json.dumps({"examples": [*properties, "\\"]})})
    assert rest.register("t", b"\xef\xbb\xbf" + json.dumps(avro()).encode())


def test_references_are_counted_each_time_that_they_are_named(rest):
    def referring(*subjects):
        return [{"name": f"n{n}", "subject": each, "version": 1} for n, each in enumerate(subjects)]

    rest.register("s", {"schema": '"int"'})
    for name in "abcde":
        rest.register(name, {"schema": '"int"', "references": referring(*"s" * 1000)})
    assert rest.refusal("POST", "/subjects/f/versions", {"schema": '"int"', "references": referring(*"abcde")}) == 42201


def test_a_subject_has_one_spelling(rest):
    rest.register(":.::.:s", avro())
    assert rest.get("/subjects") == ["s"]


def test_entering_import_keeps_what_another_context_refers_to(rest):
    rest.register(":.c:s", avro())
    rest.register("t", {"schema": '"Tide"', "references": [{"name": "Tide", "subject": ":.c:s", "version": 1}]})
    rest.register(":.c:u", {"schema": '"Tide"', "references": [{"name": "Tide", "subject": "s", "version": 1}]})
    for subject in ("t", ":.c:u", ":.c:s"):
        rest.ok("DELETE", f"/subjects/{subject}")
    rest.ok("PUT", "/mode/:.c:", {"mode": "IMPORT"})
    assert rest.get("/subjects?deleted=true") == [":.c:s", "t"]


def test_a_reset_leaves_no_context(rest, broker):
    rest.register(":.c:s", avro())
    broker.reset()
    assert rest.get("/contexts") == ["."]


def test_an_import_cannot_take_the_guid_of_the_same_text_with_other_metadata(rest):
    first = rest.ok("POST", "/subjects/t/versions", avro())
    rest.ok("PUT", "/mode/s", {"mode": "IMPORT"})
    other = {"schema": first["schema"], "metadata": {"properties": {"a": "b"}}, "id": first["id"] + 1}
    assert rest.refusal("POST", VERSIONS, {**other, "guid": first["guid"]}) == 42205


def test_an_avro_schema_is_found_with_its_references_written_out(rest):
    port = avro(name="Port")
    rest.register("port", port)
    references = [{"name": "Port", "subject": "port", "version": 1}]
    first = rest.register("s", {"schema": '["null", "Port"]', "references": references})
    whole = {"schema": f'["null", {port["schema"]}]'}
    assert rest.ok("POST", "/subjects/s", whole)["id"] == rest.register("s", whole) == first
    assert rest.get(f"/schemas/ids/{first}/schema?format=resolved") == json.loads(whole["schema"])
    assert rest.refusal("POST", "/subjects/s", {"schema": f'["null", {avro("a", name="Port")["schema"]}]'}) == 40403


def test_the_order_of_extra_keys_does_not_count_but_an_exact_text_wins(rest):
    def spelled(keys):
        return {"schema": json.dumps({"type": "int", **dict.fromkeys(keys, 1)})}

    rest.ok("PUT", "/mode/:.order:s", {"mode": "IMPORT"})
    for number, keys in enumerate(["xyz", "zyx"], 1):
        rest.register(":.order:s", {**spelled(keys), "id": number})
    assert [rest.ok("POST", "/subjects/:.order:s", spelled(keys))["id"] for keys in ("xyz", "zyx", "yxz")] == [1, 2, 2]


async def test_texts_whose_messages_have_other_positions_are_other_schemas(rest, broker):
    text = """syntax = "proto3"; message E { map<int32, int32> m = 1;
        message A { int32 a = 1; } message B { int32 b = 1; } }"""
    declared = ProtobufSchema.parse(ProtobufSchema.parse(text, {}).serialized(), {}).canonical()
    short, long = ({"schemaType": "PROTOBUF", "schema": each} for each in (text, declared))
    first = rest.register("t-value", short)
    assert rest.refusal("POST", "/subjects/t-value", long) == 40403
    second = rest.register("t-value", long)
    assert rest.ok("POST", "/subjects/t-value?normalize=true", long)["id"] == first != second
    for auto_register in (True, False):
        serializer = SchemaSerializer(broker.schema_registry_url, text, message="E.A", auto_register=auto_register)
        await serializer.load("t")
        data = serializer({"a": 5}, "t")
        assert int.from_bytes(data[1:5]) == second
        assert await SchemaDeserializer(broker.schema_registry_url).decode(data) == {"a": 5}


def test_a_level_lasts_until_the_permanent_delete(rest):
    rest.register("s", avro())
    rest.ok("PUT", "/config/s", {"compatibility": "FULL"})
    rest.ok("DELETE", "/subjects/s")
    assert rest.get("/config/s") == {"compatibilityLevel": "FULL"}
    rest.ok("DELETE", "/subjects/s?permanent=true")
    assert rest.refusal("GET", "/config/s") == 40408


def test_the_checks_of_avros_names_can_be_turned_off(rest):
    assert rest.refusal("POST", VERSIONS, avro(name="my-db.Tide")) == 42201
    rest.ok("PUT", "/config", {"validateNewSchemas": False})
    assert rest.register("s", avro(name="my-db.Tide"))


@pytest.mark.parametrize(
    "body",
    [
        avro("a"),
        {"schemaType": "JSON", "schema": '{"properties": {"a": {}}}'},
        {"schemaType": "PROTOBUF", "schema": "message T { optional int32 a = 1; }"},
    ],
)
def test_reserved_fields_stay_reserved_and_unused(rest, body):
    def reserving(names):
        return {**body, "metadata": {"properties": {"confluent:reserved": names}}}

    rest.ok("PUT", "/config/s", {"compatibility": "NONE", "validateFields": True})
    rest.register("s", reserving("b"))
    assert [rest.refusal("POST", VERSIONS, reserving(names)) for names in ("b, a", "c")] == [409, 409]
    assert rest.ok("PUT", "/config/s", {"validateFields": None}) == {"compatibility": "NONE"}
    assert rest.register("s", reserving("a"))


def test_empty_requests_get_confluents_answers(rest):
    rest.register("s", avro())
    assert rest.get("/subjects?limit=0") == ["s"]
    assert rest.ok("PUT", "/config", {}) == {"compatibility": "BACKWARD"}
    assert rest.refusal("POST", "/subjects/s", {"schema": ""}) == 40403
