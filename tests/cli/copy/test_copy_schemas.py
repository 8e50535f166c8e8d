"""``walrusmq copy`` brings a schema registry along, and no id comes to stand for two schemas."""

import asyncio
import json
from uuid import UUID

import pytest
from support.external.planned_registry import planned_registry

from walrusmq.blocking import Producer
from walrusmq.cli import main
from walrusmq.cli.copy import journal, registries
from walrusmq.cli.copy.schemas import RegistrySide
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.registry.registry import SchemaRegistry, quoted
from walrusmq.schemas.framing import KEY_HEADER, VALUE_HEADER, frame
from walrusmq.testing import Broker

pytestmark = pytest.mark.medium

EVERYTHING = "/schemas?deleted=true&subjectPrefix=:*:"
UNLISTED = (
    "a registry can't list aliases, or the settings of subjects without versions. So these are copied only for the "
    "subjects TOPIC-key and TOPIC-value: set any others yourself"
)


@pytest.fixture
def source():
    with Broker() as broker:
        yield broker


@pytest.fixture
def target():
    with Broker() as broker:
        yield broker


@pytest.fixture
def copy(source, target, capsys, monkeypatch):
    monkeypatch.setattr(journal, "TAKEOVER_S", 0)

    def run(*words, by_rest=True):
        sides = ["--from", source.bootstrap_servers, "--to", target.bootstrap_servers]
        if by_rest:
            sides += ["--from-registry", source.schema_registry_url, "--to-registry", target.schema_registry_url]
        return main(["copy", *sides, *words]), "".join(reversed(capsys.readouterr()))

    return run


def ask(broker, method, path, body=None):
    return asyncio.run(SchemaRegistry(broker.schema_registry_url).request(method, path, body))


def register(broker, subject, text, **more):
    body = {"schemaType": "PROTOBUF", "schema": f'syntax = "proto3"; {text}', **more}
    return ask(broker, "POST", f"/subjects/{quoted(subject)}/versions", body)["id"]


def state(broker):
    subjects = ask(broker, "GET", "/subjects?subjectPrefix=:*:")
    return (
        [
            (each["subject"], each["version"], each["id"], each["guid"], each["schema"], each.get("metadata"))
            for each in ask(broker, "GET", EVERYTHING)
        ],
        {subject: ask(broker, "GET", f"/subjects/{quoted(subject)}/versions") for subject in subjects},
        {subject: ask(broker, "GET", f"/mode/{quoted(subject)}?defaultToGlobal=true") for subject in subjects},
        {subject: ask(broker, "GET", f"/config/{quoted(subject)}?defaultToGlobal=true") for subject in subjects},
    )


def register_odd_schemas(broker):
    """With a gap in the ids, a reference to a later subject, deleted versions, a level and a context."""
    register(broker, "gone", "message Gone {}")
    ask(broker, "DELETE", "/subjects/gone")
    ask(broker, "DELETE", "/subjects/gone?permanent=true")
    register(broker, "sea/port.proto", "message Port {}", metadata={"properties": {"owner": "harbour"}})
    references = [{"name": "port.proto", "subject": "sea/port.proto", "version": 1}]
    ask(broker, "PUT", "/config/a-value", {"compatibility": "NONE"})
    register(broker, "a-value", "message Old {}")
    register(broker, "a-value", 'import "port.proto"; message Tide { Port port = 1; }', references=references)
    ask(broker, "DELETE", "/subjects/a-value/versions/1")
    register(broker, "hidden", "message Hidden {}")
    ask(broker, "DELETE", "/subjects/hidden")
    register(broker, ":.lake:a-value", "message Wave {}")
    ask(broker, "PUT", "/config", {"compatibility": "FULL"})


def test_a_registry_arrives_with_its_ids_and_a_second_run_brings_what_is_new(source, target, copy):
    register_odd_schemas(source)
    source.send("a", "x")
    code, said = copy("--all", "--json")
    assert code == 0, said
    result = json.loads(said.splitlines()[-1])
    assert (result["schemas"], result["records"]) == (5, {"a": 1})
    assert state(target) == state(source)
    assert copy() == (0, f"{UNLISTED}\ncopied 0 schema versions\n")
    ask(source, "DELETE", "/subjects/a-value/versions/2")
    highest = register(source, "a-value", "message New {}")
    assert copy() == (0, f"{UNLISTED}\ncopied 1 schema version\n")
    assert state(target) == state(source)
    assert register(target, "b-value", "message Later {}") > highest


def test_a_schema_that_was_deleted_and_registered_again_keeps_its_last_version(source, target, copy):
    schema_id = register(source, "a-value", "message Tide {}")
    ask(source, "DELETE", "/subjects/a-value")
    register(source, "a-value", "message Tide {}")
    for _ in range(2):
        assert copy()[0] == 0
        assert ask(target, "GET", "/subjects/a-value/versions") == [2]
        assert ask(target, "GET", "/subjects/a-value/versions/2")["id"] == schema_id


@pytest.mark.parametrize("is_deleted", [False, True])
def test_an_id_that_means_another_schema_stops_it_before_any_change(source, target, copy, is_deleted):
    register(source, "a-value", "message Ebb {}")
    register(source, "b-value", "message Neap {}")
    source.send("a", "x")
    register(target, "other", "message Flood {}")
    if is_deleted:
        ask(target, "DELETE", "/subjects/other")
    before = state(target)
    code, said = copy("a")
    assert code == 1
    assert "id 1 is version 1 of a-value on the source, but another schema" in said
    assert state(target) == before
    assert "created a" not in said


def test_a_run_that_stops_at_any_write_is_finished_by_the_next(source, target, copy, monkeypatch):
    register(source, "a-value", "message Tide {}")
    register(source, "a-value", "message Tide { int32 a = 1; }")
    ask(source, "DELETE", "/subjects/a-value/versions/1")
    usual = RegistrySide.ask

    async def dying(side, method, *more, **named):
        nonlocal left
        left -= method != "GET"
        if left < 0:
            raise Failed("killed")
        return await usual(side, method, *more, **named)

    for writes in range(1, 5):
        left = writes
        with monkeypatch.context() as patch:
            patch.setattr(RegistrySide, "ask", dying)
            assert copy()[0] == 1
        assert copy()[0] == 0
        assert state(target) == state(source)
        ask(target, "DELETE", "/subjects/a-value")
        ask(target, "DELETE", "/subjects/a-value?permanent=true")


def test_it_names_a_version_that_only_the_target_has_deleted(source, target, copy):
    register(source, "a-value", "message Tide {}")
    copy()
    ask(target, "DELETE", "/subjects/a-value")
    code, said = copy()
    assert code == 1
    assert "version 1 of a-value is deleted only on the target" in said


def test_it_leaves_a_readonly_target_alone(source, target, copy):
    register(source, "a-value", "message Tide {}")
    ask(target, "PUT", "/mode", {"mode": "READONLY"})
    code, said = copy()
    assert code == 1
    assert "a-value is READONLY on the target" in said
    assert ask(target, "GET", EVERYTHING) == []


def test_a_registry_that_starts_on_the_copied_topic_has_the_same_ids(source, target, copy):
    register_odd_schemas(source)
    highest = register(source, "last", "message Last {}")
    ask(source, "DELETE", "/subjects/last")
    ask(source, "DELETE", "/subjects/last?permanent=true")
    code, said = copy("_schemas", by_rest=False)
    assert code == 0, said
    assert state(target) == state(source)
    assert register(target, "b-value", "message Later {}") > highest


@pytest.mark.parametrize("is_empty", [False, True])
def test_the_topic_is_not_copied_under_a_running_registry(source, target, copy, is_empty):
    register(source, "a-value", "message Ebb {}")
    if not is_empty:
        register(target, "other", "message Flood {}")
    before = state(target)
    code, said = copy("_schemas", by_rest=False)
    assert code == 1
    assert "--from-registry" in said
    assert state(target) == before


def test_an_answer_that_is_not_a_registrys_is_named(capsys):
    with planned_registry() as server:
        server.answers.append((200, {"hello": 1}))
        assert main(["copy", "--from-registry", server.url, "--to-registry", server.url]) == 1
    assert "isn't that of a schema registry" in capsys.readouterr().err


async def test_a_registry_without_contexts_is_listed_whole():
    """It takes the wildcard for an ordinary prefix, which no subject has."""
    answers = {
        "/subjects?deleted=true&offset=0": ["a"],
        "/subjects?deleted=true&offset=1": [],
        "/subjects?deleted=true&offset=0&subjectPrefix=:*:": [],
        "/subjects/a/versions?deleted=true": [1],
        "/subjects/a/versions": [1],
        "/subjects/a/versions/1?deleted=true": {"id": 7, "schema": '"int"'},
    }
    with planned_registry() as server:
        server.by_path = {path: (200, answer) for path, answer in answers.items()}
        listing = await RegistrySide("source", SchemaRegistry(server.url)).listing()

    assert {place: entry.id for place, entry in listing.items()} == {("a", 1): 7}


def test_built_in_registries_are_found_and_copied_once_a_topic_uses_them(source, target, copy):
    register(source, "a-value", "message Ebb {}")
    ask(source, "PUT", "/config/letters-value", {"alias": "a-value"})
    source.send("plain", "x")
    source.send("letters", b"\0\0\0\0\1\0")

    assert copy("plain", by_rest=False)[0] == 0
    assert ask(target, "GET", "/subjects") == []

    assert copy("letters", by_rest=False)[0] == 0
    assert ask(target, "GET", "/subjects/letters-value/versions/1")["id"] == 1


def test_a_clash_matters_only_to_topics_with_schemas_and_to_clients_that_switch_registries(source, target, copy):
    register(source, "a-value", "message Ebb {}")
    register(target, "other", "message Flood {}")
    for topic in ("a", "plain"):
        source.send(topic, "x")

    assert copy("plain", by_rest=False)[0] == 0
    assert copy("a", by_rest=False)[0] == 1
    assert copy("a", "--no-schemas", by_rest=False)[0] == 0


@pytest.mark.slow
def test_following_brings_a_schema_before_its_record_and_stops_only_the_topic_that_clashes(source, target, copier):
    register(source, "a-value", "message Ebb {}")
    assert ask(target, "GET", "/subjects") == []  # a test broker's registry starts at its first use
    for topic in "ab":
        source.create_topic(topic)
    follower = copier.follow("--all")

    schema_id = register(source, "b-value", "message Neap {}")
    source.send("b", "x")
    target.wait_for_records("b", 1)
    assert "Neap" in ask(target, "GET", f"/schemas/ids/{schema_id}")["schema"]

    register(target, "other", "message Flood {}")
    register(source, "a-value", "message Ebb { int32 depth = 1; }")
    for topic in "ab":
        source.send(topic, "y")
    follower.says("a isn't copied, since id 3 is version 2 of a-value on the source")
    target.wait_for_records("b", 2)
    assert target.records("a") == []


def subjects(broker):
    return ask(broker, "GET", "/subjects?deleted=true&subjectPrefix=:*:")


def level(broker, subject=""):
    return ask(broker, "GET", f"/config/{subject}".rstrip("/"))["compatibilityLevel"]


@pytest.mark.parametrize("by_rest", [True, False])
def test_a_named_topic_brings_only_its_own_subjects_and_overwrites_no_setting(source, target, copy, by_rest):
    for broker in (source, target):
        for name in ("A", "Payments", "Retired"):
            register(broker, f"{name.lower()}-value", f"message {name} {{}}")
        for path in ("/config", "/config/payments-value", "/config/a-value"):
            ask(broker, "PUT", path, {"compatibility": "FULL" if broker is target else "NONE"})
    for path in ("/subjects/retired-value", "/subjects/retired-value?permanent=true"):
        ask(target, "DELETE", path)

    ask(source, "DELETE", "/subjects/payments-value")
    register(source, "a-eu-value", "message Europe {}")
    register(source, "port", "message Port {}")
    references = [{"name": "port.proto", "subject": "port", "version": 1}]
    register(source, "a-key", 'import "port.proto"; message Key { Port port = 1; }', references=references)
    ask(source, "PUT", "/config/a-key", {"compatibility": "FORWARD"})
    source.send("a", frame(1, b"\0"))

    code, said = copy("a", by_rest=by_rest)
    assert code == 0, said
    assert ask(target, "GET", "/subjects") == subjects(target) == ["a-key", "a-value", "payments-value", "port"]
    assert [level(target, each) for each in ("", "payments-value", "a-value", "a-key")] == [*["FULL"] * 3, "FORWARD"]
    assert "keeps its own settings at /config/a-value" in said
    assert UNLISTED in said


@pytest.mark.parametrize("place", ["key", "value", KEY_HEADER, VALUE_HEADER, "guid"])
def test_a_schema_is_found_wherever_any_record_names_it(source, target, copy, monkeypatch, place):
    monkeypatch.setattr(registries, "LOOK_BACK_OFFSETS", 1)
    register(source, "unused", "message Unused {}")
    named = frame(register(source, "sea.Tide", "message Tide {}"), b"\0")
    guid = UUID(ask(source, "GET", "/subjects/sea.Tide/versions/1")["guid"])
    header = (VALUE_HEADER, b"\1" + guid.bytes + b"\0") if place == "guid" else (place, named)
    record = {place: named} if place in ("key", "value") else {"headers": [header]}

    source.create_topic("a", partitions=2)
    with Producer(source.bootstrap_servers) as producer:
        for fields in ({}, record, {}, {}):
            producer.send("a", **{"key": "plain", "value": "plain", **fields}, partition=1)

    assert copy("a")[0] == 0
    assert subjects(target) == ["sea.Tide"]


def test_another_topics_subject_gets_only_the_version_that_a_record_names(source, target, copy):
    for broker in (source, target):
        register(broker, "b-value", "message B {}")
    needed = register(source, "b-value", "message B { int32 a = 1; }")
    register(source, "b-value", "message B { int32 a = 1; int32 b = 2; }")
    ask(source, "PUT", "/config/b-value", {"compatibility": "NONE"})
    ask(source, "DELETE", "/subjects/b-value/versions/1")
    for number in (1, needed):
        source.send("letters", frame(number, b"\0"))

    assert copy("letters")[0] == 0
    assert ask(target, "GET", "/subjects/b-value/versions") == [1, 2]
    assert level(target, "b-value?defaultToGlobal=true") == "BACKWARD"


def test_a_clash_in_a_subject_that_no_record_names_stops_nothing(source, target, copy):
    register(source, "b-value", "message Ebb {}")
    register(target, "other", "message Flood {}")
    register(source, "a-value", "message Neap {}")
    source.send("a", "x")
    assert copy("a")[0] == 0

    source.send("a", "x", key=frame(1, b"\0"))
    code, said = copy("a")
    assert (code, "id 1 is version 1 of b-value on the source, but another schema" in said) == (1, True)
    assert len(target.records("a")) == 1


def test_of_copied_records_the_newest_are_searched_and_verify_searches_all(source, target, copy, monkeypatch):
    monkeypatch.setattr(registries, "LOOK_BACK_OFFSETS", 1)
    for name in ("Old", "New"):
        source.send("a", frame(register(source, name, f"message {name} {{}}"), b"\0"))
    assert copy("a", "--no-schemas", by_rest=False)[0] == 0

    code, said = copy("a")
    assert (code, "--verify searches all" in said, subjects(target)) == (0, True, ["New"])
    code, said = copy("a", "--verify")
    assert (code, "lacks version 1 of Old" in said) == (1, True)


def test_plain_data_that_looks_like_an_unknown_id_is_no_difference(source, target, copy, monkeypatch):
    monkeypatch.setattr(registries, "MAX_UNKNOWN_IDS", 2)
    named = frame(register(source, "sea.Tide", "message Tide {}"), b"\0")
    for number in range(10):
        source.send("a", named if number == 1 else "x", key=(number + 7 << 24).to_bytes(8))
    assert (copy("a")[0], subjects(target)) == (0, ["sea.Tide"])


@pytest.mark.parametrize("by_rest", [True, False])
@pytest.mark.parametrize(
    "schema",
    [
        {"schema": '{"type": "record", "name": "Tide", "fields": [{"name": "port", "type": "string"}]}'},
        {"schemaType": "JSON", "schema": '{"type": "object"}'},
        {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; message Tide {}'},
    ],
    ids=["Avro", "JSON", "Protobuf"],
)
def test_numbers_that_begin_like_a_known_id_bring_no_schema(source, target, copy, schema, by_rest):
    assert ask(source, "POST", "/subjects/other-value/versions", schema)["id"] == 1
    for number in range(20_000_000, 20_000_005):
        source.send("a", "x", key=number.to_bytes(8))

    code, said = copy("a", by_rest=by_rest)
    assert (code, subjects(target), "a has data that begins like schema 1" in said) == (0, [], True)


@pytest.mark.parametrize("payload", [b"[]", b"encrypted, and so no JSON"])
def test_a_record_that_breaks_its_schema_still_brings_it(source, target, copy, payload):
    ask(source, "POST", "/subjects/other-value/versions", {"schemaType": "JSON", "schema": '{"type": "object"}'})
    source.send("a", frame(1, payload))
    assert (copy("a")[0], subjects(target)) == (0, ["other-value"])


def test_a_schema_that_the_source_has_but_does_not_list_is_a_difference(source, target, copy, monkeypatch):
    async def hidden(side):
        return set()

    source.send("a", frame(register(source, "sea.Tide", "message Tide {}"), b"\0"))
    monkeypatch.setattr(RegistrySide, "subjects", hidden)
    code, said = copy("a")
    assert (code, "the records name schema 1, which the source's registry doesn't list" in said) == (1, True)


@pytest.mark.parametrize(("has_schema", "times"), [(True, 1), (False, 0)])
def test_it_says_when_records_name_schemas_and_no_registry_is_found(source, copy, monkeypatch, has_schema, times):
    async def none(side, urls):
        return None

    monkeypatch.setattr(registries, "find", none)
    source.send("a", "x")
    source.send("a", "x", key=frame(1, b"\0") if has_schema else "k")
    code, said = copy("a", by_rest=False)
    assert (code, said.count("seem to use schemas")) == (0, times)


@pytest.mark.slow
def test_following_a_named_topic_brings_what_its_new_records_name_and_its_changed_settings(source, target, copier):
    schema_id = register(source, "sea.Tide", "message Tide {}")
    register(source, "a-value", "message A {}")
    ask(source, "PUT", "/config/a-value", {"compatibility": "NONE"})
    assert subjects(target) == []
    source.send("a", "x")
    follower = copier.follow("a")
    assert subjects(target) == ["a-value"]

    ask(source, "PUT", "/config/a-value", {"compatibility": "FULL"})
    source.send("a", frame(schema_id, b"\0"))
    target.wait_for_records("a", 2)
    assert (subjects(target), level(target, "a-value")) == (["a-value", "sea.Tide"], "FULL")
    follower.kill()


def test_a_target_without_a_registry_is_a_difference_if_any_record_names_a_schema(source, copy, monkeypatch):
    monkeypatch.setattr(registries, "LOOK_BACK_OFFSETS", 1)
    for value in ("x", frame(register(source, "sea.Tide", "message Tide {}"), b"\0"), "y", "z"):
        source.send("a", value)
    code, said = copy("a", by_rest=False)  # a test broker's registry starts at its first use
    assert (code, "the target names no registry" in said) == (1, True)
