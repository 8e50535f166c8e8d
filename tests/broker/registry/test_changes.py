"""What registering, importing, deleting and changing a mode do to a subject's versions."""

import json
import uuid

import pytest
from support.clients.schema_registry import avro

from walrusmq.schemas.protobuf import ProtobufSchema

VERSIONS = "/subjects/s/versions"
IMPORT = {"mode": "IMPORT"}
RULES = {"domainRules": [{"name": "positive", "kind": "CONDITION", "mode": "WRITE", "type": "CEL", "expr": "true"}]}
USER = {"schema": '["null", "Port"]', "references": [{"name": "Port", "subject": "port", "version": 1}]}


def protobuf(text, **more):
    return {"schemaType": "PROTOBUF", "schema": text, **more}


def descriptor_of(text):
    return ProtobufSchema.parse(text, {}).serialized()


def version_of(rest, body):
    """Register a schema, and return its version."""
    return rest.ok("POST", VERSIONS, body)["version"]


def test_a_read_only_subject_neither_loses_nor_gains_a_version(rest):
    rest.register("s", avro())
    rest.ok("PUT", "/mode/s", {"mode": "READONLY"})

    assert rest.refusal("DELETE", f"{VERSIONS}/1") == 42205
    assert rest.refusal("POST", VERSIONS, avro("a")) == 42205
    assert rest.get(VERSIONS) == [1]


def test_the_number_of_a_deleted_version_is_not_used_again(rest):
    rest.register("s", avro())
    rest.register("s", avro("a"))
    rest.ok("DELETE", f"{VERSIONS}/2")

    rest.register("s", avro("b"))
    assert rest.get(VERSIONS) == [1, 3]


def test_a_version_is_deleted_softly_first_and_then_for_good(rest):
    rest.register("s", avro())
    second = rest.register("s", avro("a"))
    assert rest.refusal("DELETE", f"{VERSIONS}/2?permanent=true") == 40407
    assert rest.refusal("DELETE", f"{VERSIONS}/latest?permanent=true") == 40407

    assert rest.ok("DELETE", f"{VERSIONS}/latest") == 2
    assert rest.refusal("DELETE", f"{VERSIONS}/2") == 40406
    assert rest.get(f"/schemas/ids/{second}")

    assert rest.ok("DELETE", f"{VERSIONS}/latest") == 1
    assert rest.ok("DELETE", f"{VERSIONS}/latest?permanent=true") == 2
    assert rest.get(f"{VERSIONS}?deleted=true") == [1]


def test_a_subject_is_deleted_softly_first_and_then_for_good(rest):
    assert rest.refusal("DELETE", "/subjects/s") == 40401
    for fields in ("", "a", "ab"):
        rest.register("s", avro(*fields))
    rest.ok("DELETE", f"{VERSIONS}/1")
    assert rest.refusal("DELETE", "/subjects/s?permanent=true") == 40405

    assert rest.ok("DELETE", "/subjects/s") == [2, 3]
    assert rest.refusal("DELETE", "/subjects/s") == 40404

    assert rest.ok("DELETE", "/subjects/s?permanent=true") == [1, 2, 3]
    assert rest.get("/subjects?deleted=true") == []


def test_a_permanent_delete_takes_the_subjects_mode_along(rest):
    rest.register("s", avro())
    rest.ok("PUT", "/mode/s", {"mode": "READWRITE"})

    rest.purge("s")
    assert rest.refusal("GET", "/mode/s") == 40409


def test_a_refused_delete_says_how_the_referrers_must_go(rest):
    rest.register("port", avro(name="Port"))
    rest.register("s", USER)
    assert rest.send("DELETE", "/subjects/port/versions/1")[1]["message"].endswith("Delete those first.")

    rest.ok("DELETE", "/subjects/s")
    rest.ok("DELETE", "/subjects/port")
    assert rest.send("DELETE", "/subjects/port?permanent=true")[1]["message"].endswith("first, permanently.")


def test_a_wanted_version_is_the_schemas_own_or_the_next(rest):
    assert rest.refusal("POST", VERSIONS, avro(version=2)) == 42201
    assert version_of(rest, avro(version=1)) == 1
    assert rest.refusal("POST", VERSIONS, avro("a", version=1)) == 42201
    assert version_of(rest, avro("a")) == 2
    assert version_of(rest, avro(version=1)) == 1

    third = rest.ok("POST", VERSIONS, avro(version=3))
    assert (third["version"], third["metadata"]) == (3, {"properties": {"confluent:version": "3"}})


def test_version_minus_1_makes_a_schema_the_latest(rest):
    rest.register("s", avro())
    rest.register("s", avro("a"))
    assert version_of(rest, avro("a", version=-1)) == 2
    assert version_of(rest, avro(version=-1)) == 3

    assert rest.ok("POST", VERSIONS, avro("b", version=-1))["metadata"] == {"properties": {"confluent:version": "4"}}


def test_only_an_import_chooses_an_id_and_it_must(rest):
    assert rest.refusal("POST", VERSIONS, avro(id=1)) == 42205
    schema_id = rest.register("s", avro())
    assert rest.register("s", avro(id=schema_id)) == rest.register("s", avro(id=-1)) == schema_id
    assert rest.refusal("POST", VERSIONS, avro(id=schema_id + 1)) == 42205

    rest.ok("PUT", "/mode/t", IMPORT)
    assert rest.refusal("POST", "/subjects/t/versions", avro("a")) == 42205


def test_a_deleted_schema_that_is_registered_again_keeps_its_id_and_replaces_only_its_own_version(rest):
    schema_id = rest.register("s", avro())
    rest.register("t", avro())
    rest.ok("DELETE", "/subjects/s")
    rest.ok("DELETE", "/subjects/t")

    assert rest.register("s", avro()) == schema_id
    assert rest.get(f"{VERSIONS}?deleted=true") == [2]
    assert rest.get("/subjects/t/versions?deleted=true") == [1]


def test_a_deleted_version_that_is_referred_to_stays_when_its_schema_is_registered_again(rest):
    rest.register("port", avro(name="Port"))
    rest.register("user", USER)
    rest.ok("DELETE", "/subjects/user")
    rest.ok("DELETE", "/subjects/port")

    rest.register("port", avro(name="Port"))
    assert rest.get("/subjects/port/versions?deleted=true") == [1, 2]


def test_an_import_without_a_version_takes_its_own_or_the_next(rest):
    rest.ok("PUT", "/mode", IMPORT)
    rest.register("t", avro("a", id=2, version=7))
    assert [version_of(rest, body) for body in (avro(id=1), avro("a", id=2), avro(id=1))] == [1, 2, 1]

    rest.ok("DELETE", f"{VERSIONS}/2")
    assert version_of(rest, avro("a", id=2)) == 3
    assert rest.get(VERSIONS) == [1, 3]


def test_an_import_brings_a_deleted_version_back(rest):
    rest.ok("PUT", "/mode", IMPORT)
    rest.register("s", avro("a", id=2, version=2))
    rest.register("s", avro(id=1, version=1))
    rest.ok("DELETE", f"{VERSIONS}/1")

    rest.register("s", avro(id=1, version=1))
    assert rest.get(VERSIONS) == [1, 2]


def test_an_imported_id_is_shared_only_by_spellings_of_one_schema(rest):
    rest.ok("PUT", "/mode", IMPORT)
    for number in (1, 2):
        rest.register("port", avro(name="Port", id=1, version=number))
    rest.ok("DELETE", "/subjects/port/versions/1")  # an import may refer to a deleted version
    first = rest.ok("POST", "/subjects/t/versions", {**USER, "id": 2})

    respelled = {**USER, "schema": '["null",   "Port"]', "id": 2}
    for difference in (
        {"schema": '["Port", "null"]'},
        {"metadata": {"properties": {"a": "b"}}},
        {"ruleSet": RULES},
        {"references": [{"name": "Port", "subject": "port", "version": 2}]},
    ):
        assert rest.refusal("POST", VERSIONS, respelled | difference) == 42205

    second = rest.ok("POST", VERSIONS, respelled)
    assert (second["schema"], second["guid"]) == (USER["schema"], first["guid"])


def test_an_import_keeps_its_text_unless_it_is_a_descriptor_or_is_to_be_normalized(rest):
    text = 'syntax = "proto3";   message T { int32 a = 1; }'
    rest.ok("PUT", "/mode", IMPORT)
    rest.register("s", protobuf(text, id=1))
    rest.register("s", protobuf(descriptor_of(text), id=2))
    rest.register("s", {"schema": ' "int"', "id": 3})
    rest.ok("POST", f"{VERSIONS}?normalize=true", {"schema": ' "long"', "id": 4})

    kept, printed, plain, normalized = (rest.get(f"/schemas/ids/{each}")["schema"] for each in (1, 2, 3, 4))
    assert (kept, plain, normalized) == (text, ' "int"', '"long"')
    assert "message T" in printed


def test_an_import_may_bring_a_guid_that_no_other_schema_has(rest):
    guid = str(uuid.UUID(int=1))
    rest.ok("PUT", "/mode", IMPORT)
    assert rest.refusal("POST", VERSIONS, avro(id=1, guid="none")) == 42201

    assert rest.ok("POST", VERSIONS, avro(id=1, guid=guid))["guid"] == guid
    assert rest.ok("POST", VERSIONS, avro(id=2, guid=guid))["guid"] == guid
    assert rest.refusal("POST", VERSIONS, avro("a", id=3, guid=guid)) == 42205

    own = rest.ok("POST", VERSIONS, avro("a", id=3))["guid"]
    assert rest.refusal("POST", VERSIONS, avro("b", id=4, guid=own)) == 42205


def test_import_mode_needs_force_while_there_are_versions(rest):
    rest.register("s", avro())
    assert rest.refusal("PUT", "/mode/s", {"mode": "other"}) == 42204
    assert rest.refusal("PUT", "/mode/s", IMPORT) == 42205

    assert rest.ok("PUT", "/mode/s?force=true", IMPORT) == rest.ok("PUT", "/mode/s", IMPORT) == IMPORT
    assert rest.get(VERSIONS) == [1]


def test_a_mode_can_be_deleted_once(rest):
    rest.ok("PUT", "/mode/s", IMPORT)

    assert rest.ok("DELETE", "/mode/s") == IMPORT
    assert rest.refusal("DELETE", "/mode/s") == 40401
    assert rest.ok("DELETE", "/mode") == {"mode": "READWRITE"}


def test_deleting_the_latest_for_good_spares_deleted_versions_while_one_is_live(rest):
    rest.register("s", avro())
    rest.register("s", avro("a"))
    rest.ok("DELETE", f"{VERSIONS}/2")

    assert rest.refusal("DELETE", f"{VERSIONS}/latest?permanent=true") == 40407
    assert rest.get(f"{VERSIONS}?deleted=true") == [1, 2]


def test_a_protobuf_schema_is_answered_in_the_form_in_which_it_came(rest):
    text = 'syntax = "proto3"; message T { int32 a = 1; }'

    assert "message T" in rest.ok("POST", VERSIONS, protobuf(text))["schema"]
    assert "message T" not in rest.ok("POST", VERSIONS, protobuf(descriptor_of(text)))["schema"]


@pytest.mark.parametrize(
    ("mode", "later_versions", "expected"), [("READWRITE", 0, 3), ("READWRITE", 1, 2), ("READONLY", 0, 2)]
)
def test_a_generated_class_gets_its_files_version_only_if_that_is_old_or_read_only(
    rest, mode, later_versions, expected
):
    text = 'syntax = "proto3"; message E { map<int32, int32> m = 1; message A { int32 a = 1; } }'
    rest.ok("PUT", "/config/s", {"compatibility": "NONE"})
    for each in ("message First {}", text, *["message Later {}"] * later_versions):
        rest.register("s", protobuf(each))
    rest.ok("PUT", "/mode/s", {"mode": mode})

    assert version_of(rest, protobuf(descriptor_of(text))) == expected


def test_an_import_that_lacks_the_metadata_of_its_id_is_refused(rest):
    rest.ok("PUT", "/mode", IMPORT)
    rest.register("t", avro(id=1, metadata={"properties": {"a": "b"}}))

    assert rest.refusal("POST", VERSIONS, avro(id=1)) == 42205


def test_an_imported_id_keeps_its_guid_in_each_subject(rest):
    guid = str(uuid.UUID(int=1))
    rest.ok("PUT", "/mode", IMPORT)
    rest.register("t", avro(id=1, guid=guid))

    answer = rest.ok("POST", VERSIONS, avro(id=1))
    assert answer["guid"] == guid
    assert answer == rest.get(f"{VERSIONS}/1")


def test_one_text_can_be_imported_in_two_formats_although_they_share_a_guid(rest):
    rest.ok("PUT", "/mode", IMPORT)
    as_avro = rest.ok("POST", VERSIONS, {"schema": '{"type":"string"}', "id": 1})
    as_json = rest.ok("POST", VERSIONS, {"schema": '{"type":"string"}', "schemaType": "JSON", "id": 2})

    assert (as_json["id"], as_json["guid"]) == (2, as_avro["guid"])


def test_entering_import_removes_the_deleted_versions_that_no_outsider_needs(rest):
    def referring(subject):
        return {**USER, "references": [{"name": "Port", "subject": subject, "version": 1}]}

    for subject in (":.c:needed", ":.c:unneeded"):
        rest.register(subject, avro(name="Port"))
    rest.register(":.c:insider", referring("unneeded"))
    for subject in ("one", "two"):
        rest.register(subject, referring(":.c:needed"))
    for subject in ("one", "two", ":.c:insider", ":.c:needed", ":.c:unneeded"):
        rest.ok("DELETE", f"/subjects/{subject}")

    rest.ok("PUT", "/mode/:.c:", IMPORT)
    assert rest.get("/subjects?deleted=true") == [":.c:needed", "one", "two"]


def test_entering_import_keeps_the_deleted_versions_that_an_outsider_needs_indirectly(rest):
    harbor = {"type": "record", "name": "Harbor", "fields": [{"name": "port", "type": "Port"}]}
    to_harbor = {"name": "Harbor", "subject": ":.c:harbor", "version": 1}
    rest.register(":.c:port", avro(name="Port"))
    rest.register(":.c:harbor", {**USER, "schema": json.dumps(harbor)})
    rest.register("outsider", {"schema": '["null", "Harbor"]', "references": [to_harbor]})
    for subject in ("outsider", ":.c:harbor", ":.c:port"):
        rest.ok("DELETE", f"/subjects/{subject}")

    rest.ok("PUT", "/mode/:.c:", IMPORT)
    assert rest.get("/subjects?deleted=true") == [":.c:harbor", ":.c:port", "outsider"]


def test_a_version_that_is_referred_to_is_deleted_only_after_its_referrer_and_in_the_same_way(rest):
    rest.register("port", avro(name="Port"))
    rest.register("port", avro("a", name="Port"))
    user = rest.register("s", {**USER, "references": [{"name": "Port", "subject": "port", "version": 2}]})
    assert f"the ids [{user}]" in rest.send("DELETE", "/subjects/port")[1]["message"]

    rest.ok("DELETE", f"{VERSIONS}/1")
    rest.ok("DELETE", "/subjects/port/versions/2")
    assert rest.ok("DELETE", "/subjects/port") == [1]
    assert rest.refusal("DELETE", "/subjects/port/versions/2?permanent=true") == 42206

    rest.ok("DELETE", f"{VERSIONS}/1?permanent=true")
    assert rest.ok("DELETE", "/subjects/port/versions/2?permanent=true") == 2


def test_a_subject_that_refers_only_to_itself_can_be_deleted(rest):
    rest.ok("PUT", "/config/port", {"compatibility": "NONE"})
    rest.register("port", avro(name="Port"))
    rest.register("port", USER)
    assert rest.refusal("DELETE", "/subjects/port/versions/1") == 42206

    rest.purge("port")
    assert rest.get("/subjects?deleted=true") == []


def test_a_deleted_version_keeps_all_that_describes_it(rest):
    rest.ok("PUT", "/mode", IMPORT)
    rest.register("port", avro(name="Port", id=1))
    described = {"guid": str(uuid.UUID(int=1)), "metadata": {"properties": {"a": "b"}}, "ruleSet": RULES}
    before = rest.ok("POST", VERSIONS, {**USER, **described, "id": 2, "version": 5})

    rest.ok("DELETE", f"{VERSIONS}/5")
    assert rest.get(f"{VERSIONS}/5?deleted=true") == before | {"deleted": True}


def test_deleting_a_version_that_does_not_exist_says_what_is_missing(rest):
    assert rest.refusal("DELETE", f"{VERSIONS}/1") == 40401
    rest.register("s", avro())
    assert rest.refusal("DELETE", f"{VERSIONS}/2") == 40402

    rest.ok("DELETE", "/subjects/s")
    assert rest.refusal("DELETE", f"{VERSIONS}/latest") == 40401


def test_deleting_a_schema_from_one_subject_leaves_it_to_the_others(rest):
    first = rest.ok("POST", VERSIONS, avro())
    rest.register("t", avro())

    rest.purge("s")
    assert rest.get(f"/schemas/ids/{first['id']}") == rest.get(f"/schemas/guids/{first['guid']}")
    assert rest.register("u", avro()) == first["id"]


def test_entering_import_spares_other_subjects_and_removes_nothing_if_it_is_forced_or_no_change(rest):
    for subject in ("s", "forced", "locked", "other"):
        rest.register(subject, avro())
        rest.ok("DELETE", f"/subjects/{subject}")

    rest.ok("PUT", "/mode/locked", {"mode": "READONLY"})
    rest.ok("PUT", "/mode/forced?force=true", IMPORT)
    rest.ok("PUT", "/mode/forced", IMPORT)
    rest.ok("PUT", "/mode/s", IMPORT)
    assert rest.get("/subjects?deleted=true") == ["forced", "locked", "other"]


def test_one_live_version_among_deleted_ones_keeps_a_context_out_of_import(rest):
    for subject in (":.c:deleted", ":.c:live"):
        rest.register(subject, avro())
    rest.ok("DELETE", "/subjects/:.c:deleted")

    assert rest.refusal("PUT", "/mode/:.c:", IMPORT) == 42205
    assert rest.ok("PUT", "/mode", IMPORT) == IMPORT
    assert rest.get("/subjects?deleted=true") == [":.c:deleted", ":.c:live"]
