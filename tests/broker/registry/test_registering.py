"""How a request's schema is read, matched with a registered version, and numbered."""

import json
import uuid

import pytest
from support.clients.schema_registry import avro

from walrusmq.broker.registry.content import MAX_NUMBER
from walrusmq.schemas.protobuf import ProtobufSchema

VERSIONS = "/subjects/s/versions"
IMPORT = {"mode": "IMPORT"}
OWNED = {"properties": {"owner": "ada"}}
RULES = {"domainRules": [{"name": "positive", "kind": "CONDITION", "disabled": False}]}


def using_port(version, **more):
    references = [{"name": "Port", "subject": "port", "version": version}]
    return {"schema": '["null", "Port"]', "references": references, **more}


def spaced(body):
    return body | {"schema": json.dumps(json.loads(body["schema"]), indent=2)}


def test_a_request_that_makes_no_sense_is_refused_with_its_own_code(rest):
    for body, code in [
        (avro(id="1"), 42201),
        (avro(id=-2), 42201),
        (avro(version="1"), 42202),
        (avro(version=MAX_NUMBER + 1), 42202),
        ({"schema": " "}, 42201),
        ({"metadata": OWNED}, 42201),
        (using_port(1), 42201),
        (using_port(-1), 42201),
    ]:
        assert rest.refusal("POST", VERSIONS, body) == code, body
    for subject in ("__GLOBAL", ":.c:", "a%00"):
        assert rest.refusal("POST", f"/subjects/{subject}/versions", avro()) == 42208

    assert rest.get("/subjects") == []


def test_metadata_or_rules_alone_make_a_new_version_of_the_latest_schema(rest):
    rest.register("port", avro(name="Port"))
    first = rest.ok("POST", VERSIONS, using_port(1))
    assert rest.refusal("POST", VERSIONS, {"schema": ""}) == 42201

    rest.register("s", {"schema": " ", "metadata": OWNED})
    third = rest.ok("POST", VERSIONS, {"ruleSet": RULES})
    assert (third["version"], third["metadata"], third["ruleSet"]) == (3, OWNED, RULES)
    assert (third["schema"], third["references"]) == (first["schema"], first["references"])


def test_a_deleted_version_passes_on_nothing(rest):
    rest.register("s", avro())
    rest.register("s", avro("a", metadata=OWNED, ruleSet=RULES))
    rest.ok("DELETE", f"{VERSIONS}/2")

    assert not {"metadata", "ruleSet"} & rest.ok("POST", VERSIONS, avro("b")).keys()


def test_a_version_property_is_counted_on(rest):
    rest.register("s", avro(version=-1))
    assert rest.ok("POST", VERSIONS, avro("a"))["metadata"] == {"properties": {"confluent:version": "2"}}


def test_a_new_schema_may_refer_only_to_a_live_version_but_an_old_one_is_still_found(rest):
    for fields in ("", "a"):
        rest.register("port", avro(*fields, name="Port"))
    old = rest.register("s", using_port(2))
    rest.ok("DELETE", "/subjects/s")
    rest.ok("DELETE", "/subjects/port/versions/2")

    assert rest.refusal("POST", "/subjects/t/versions", using_port(2)) == 42201
    assert rest.refusal("POST", f"/compatibility{VERSIONS}", using_port(2)) == 42201
    assert rest.ok("POST", "/subjects/t/versions", using_port(-1))["references"][0]["version"] == 1
    assert rest.ok("POST", "/subjects/s?deleted=true", using_port(2))["id"] == old


@pytest.mark.parametrize("target", ["port", ":.c:port"])
def test_a_reference_within_a_context_keeps_its_subject_as_it_was_sent(rest, target):
    references = [{"name": "Port", "subject": target, "version": 1}]
    rest.register(":.c:port", avro(name="Port"))
    rest.register(":.c:s", {"schema": '["null", "Port"]', "references": references})

    stored = rest.get("/subjects/:.c:s/versions/1")
    assert stored["references"] == references


def test_a_look_up_finds_deleted_versions_only_on_request_and_registers_nothing(rest):
    assert rest.refusal("POST", "/subjects/s", avro()) == 40401
    rest.register("s", avro())
    rest.register("s", avro("a"))
    rest.ok("DELETE", f"{VERSIONS}/1")

    assert rest.refusal("POST", "/subjects/s", avro()) == 40403
    assert rest.refusal("POST", "/subjects/s", {"schema": "no schema"}) == 42201
    assert rest.ok("POST", "/subjects/s?deleted=true", avro())["version"] == 1
    assert rest.get(VERSIONS) == [2]


@pytest.mark.parametrize("spell", [dict, spaced])
def test_a_schema_is_found_again_although_the_subject_has_added_to_its_metadata(rest, spell):
    rest.ok("PUT", "/config/s", {"defaultMetadata": {"properties": {"team": "harbor"}}})
    first = rest.register("s", avro(metadata=OWNED))

    assert rest.register("s", spell(avro(metadata=OWNED))) == first
    assert rest.get(VERSIONS) == [1]


@pytest.mark.parametrize("spell", [dict, spaced])
def test_a_schema_is_found_again_although_later_versions_have_metadata(rest, spell):
    first = rest.register("s", avro())
    rest.register("s", avro("a", metadata=OWNED))

    assert rest.register("s", spell(avro())) == first


@pytest.mark.parametrize(("query", "sends_all"), [("", False), ("?normalize=true", True)])
def test_of_two_imported_spellings_each_finds_its_own_id(rest, query, sends_all):
    rest.ok("PUT", "/mode/:.c:", IMPORT)
    rest.ok("PUT", "/config/:.c:", {"defaultMetadata": OWNED})
    both = {"properties": {"owner": "ada", "team": "harbor"}}
    for number, spell in enumerate((spaced, dict), 1):
        rest.register(":.c:s", spell(avro(id=number, metadata=both)))

    sent = avro(metadata=both if sends_all else {"properties": {"team": "harbor"}})
    assert [rest.ok("POST", f"/subjects/:.c:s{query}", spell(sent))["id"] for spell in (spaced, dict)] == [1, 2]


def test_a_generated_class_is_looked_up_as_its_file(rest):
    text = 'syntax = "proto3"; message E { map<int32, int32> m = 1; message A { int32 a = 1; } }'
    schema_id = rest.register("s", {"schemaType": "PROTOBUF", "schema": text})

    descriptor = {"schemaType": "PROTOBUF", "schema": ProtobufSchema.parse(text, {}).serialized()}
    assert rest.ok("POST", "/subjects/s", descriptor)["id"] == schema_id


def test_a_schema_shares_its_id_and_guid_within_a_context_only(rest):
    guid = str(uuid.UUID(int=1))
    rest.ok("PUT", "/mode/:.c:imported", IMPORT)
    rest.register(":.c:imported", {"schema": '"int"', "id": 50, "guid": guid})

    twin = rest.ok("POST", "/subjects/:.c:s/versions", {"schema": '"int"'})
    assert (twin["id"], twin["guid"]) == (50, guid)
    assert rest.register(":.d:s", {"schema": '"int"'}) == 1
    assert rest.register(":.c:t", avro()) == 51


def test_an_import_may_use_an_id_that_another_context_has(rest):
    rest.ok("PUT", "/mode", IMPORT)
    rest.register("s", avro(id=1))

    assert rest.register(":.c:s", avro("a", id=1)) == 1
    assert rest.refusal("POST", "/subjects/:.c:t/versions", avro("b", id=1)) == 42205


def test_an_import_is_parsed_and_cannot_take_a_deleted_versions_place(rest):
    rest.ok("PUT", "/mode", IMPORT)
    assert rest.refusal("POST", VERSIONS, {"schema": '"Nowhere"', "id": 1}) == 42201

    rest.register("s", avro(id=1, version=1))
    rest.ok("DELETE", "/subjects/s")
    assert rest.refusal("POST", VERSIONS, avro("a", id=2, version=1)) == 42205
    assert rest.refusal("POST", "/subjects/t/versions", avro("a", id=1)) == 42205


def test_an_import_gets_none_of_the_subjects_metadata(rest):
    rest.ok("PUT", "/mode", IMPORT)
    rest.ok("PUT", "/config", {"overrideMetadata": OWNED})
    assert "metadata" not in rest.ok("POST", VERSIONS, avro(id=1, version=-1))


def test_a_subject_in_import_mode_still_serves_the_producers_of_its_schemas(rest):
    rest.ok("PUT", "/mode", IMPORT)
    rest.register("s", avro(id=1))
    assert rest.register("s", avro()) == rest.register("s", avro(id=-1)) == 1


@pytest.mark.parametrize("last", [{"id": MAX_NUMBER}, {"id": 1, "version": MAX_NUMBER}])
def test_nothing_follows_the_highest_id_or_version(rest, last):
    rest.ok("PUT", "/mode/:.c:", IMPORT)
    rest.register(":.c:s", avro(**last))
    rest.ok("DELETE", "/mode/:.c:")

    assert rest.refusal("POST", "/subjects/:.c:s/versions", avro("a")) == 42205


def test_a_schema_that_is_registered_as_a_new_version_leaves_its_live_twin(rest):
    numbered = {"schema": '"int"', "metadata": {"properties": {"confluent:version": "2"}}}
    rest.ok("PUT", "/mode/:.c:", IMPORT)
    rest.register(":.c:s", numbered | {"id": 1})
    rest.ok("DELETE", "/mode/:.c:")

    assert rest.register(":.c:s", numbered | {"version": 2}) == 1
    assert rest.get("/subjects/:.c:s/versions") == [1, 2]


def test_an_exact_text_is_found_although_the_latest_version_has_metadata(rest):
    rest.ok("PUT", "/mode/:.c:", IMPORT)
    for body in (spaced(avro(id=1)), avro(id=2), avro("a", id=3, metadata=OWNED)):
        rest.register(":.c:s", body)

    assert rest.ok("POST", "/subjects/:.c:s", spaced(avro()))["id"] == 1


def test_a_schema_with_a_version_property_is_found_again_although_the_subject_has_added_to_it(rest):
    rest.ok("PUT", "/config/s", {"defaultMetadata": OWNED})
    numbered = avro(metadata={"properties": {"confluent:version": "1"}})

    assert rest.register("s", numbered) == rest.register("s", numbered)


def test_a_schema_that_others_refer_to_can_be_made_the_latest_again(rest):
    for fields in ("", "a"):
        rest.register("port", avro(*fields, name="Port"))
    rest.register("s", using_port(1))

    assert rest.ok("POST", "/subjects/port/versions", avro(name="Port", version=-1))["version"] == 3


def test_an_import_that_lacks_the_rules_or_the_references_of_its_id_is_refused(rest):
    port = avro(name="Port")
    rest.ok("PUT", "/mode", IMPORT)
    rest.register("port", port | {"id": 1, "ruleSet": RULES})
    rest.register("t", using_port(1, id=2))

    assert rest.refusal("POST", VERSIONS, port | {"id": 1}) == 42205
    assert rest.refusal("POST", VERSIONS, {"schema": f'["null", {port["schema"]}]', "id": 2}) == 42205


def test_an_import_can_be_repeated_on_a_full_registry(rest, monkeypatch):
    rest.ok("PUT", "/mode", IMPORT)
    rest.register("s", avro(id=1))
    monkeypatch.setattr("walrusmq.broker.registry.call.MAX_STORED_BYTES", 0)

    assert rest.register("s", avro(id=1)) == 1
