"""``walrusmq copy`` brings a schema registry along, and no id comes to stand for two schemas."""

import asyncio
import json

import pytest
from support.external.planned_registry import planned_registry

from walrusmq.cli import main
from walrusmq.cli.copy import journal
from walrusmq.cli.copy.schemas import RegistrySide
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.registry.registry import SchemaRegistry, quoted
from walrusmq.testing import Broker

pytestmark = pytest.mark.medium

EVERYTHING = "/schemas?deleted=true&subjectPrefix=:*:"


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
    assert copy() == (0, "copied 0 schema versions\n")
    ask(source, "DELETE", "/subjects/a-value/versions/2")
    highest = register(source, "a-value", "message New {}")
    assert copy() == (0, "copied 1 schema version\n")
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
