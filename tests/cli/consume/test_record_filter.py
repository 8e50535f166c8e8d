"""``consume --key`` takes a key as it is printed."""

import json

import pytest

from walrusmq.blocking import Producer
from walrusmq.cli import main
from walrusmq.cli.records import record_schemas
from walrusmq.client import ClientError, SchemaSerializer

KEY = {"type": "record", "name": "Key", "fields": [{"name": "id", "type": "int"}]}


@pytest.fixture
def run(walrus, capsys):
    def run(*words: str):
        capsys.readouterr()
        assert main([*words, "-b", walrus.bootstrap_servers]) == 0
        return capsys.readouterr()

    return run


@pytest.mark.parametrize(
    ("schema", "keys", "forms"),
    [(KEY, [{"id": 1}, {"id": 2}], ['{"id": 1}', '{"id":1}']), ({"type": "string"}, ["7", "8"], ['"7"', "7"])],
)
@pytest.mark.medium
def test_a_key_with_a_schema_matches_as_it_is_decoded(run, walrus, schema, keys, forms):
    serializer = SchemaSerializer(walrus.schema_registry_url, schema)
    with Producer(walrus.bootstrap_servers, key_serializer=serializer) as producer:
        producer.send("t", "wanted", key=keys[0])
        producer.send("t", "other", key=keys[1])

    for form in forms:
        assert run("consume", "t", "--key", form).out == "wanted\n"
    assert json.loads(run("consume", "t", "--key", forms[0], "--json").out)["value"] == "wanted"
    assert "Some aren't text" in run("consume", "t", "--key", forms[0], "--raw").err

    run("groups", "reset", "g", "-t", "t", "--to", "0")
    assert forms[0] in run("groups", "skip", "g").out


def test_a_binary_key_matches_with_escapes_in_base64_and_as_javas_number(run, walrus):
    walrus.send("t", "wanted", key=(1001).to_bytes(8))
    walrus.send("t", "other", key=(1002).to_bytes(8))

    for form in ("1001", r"\x00\x00\x00\x00\x00\x00\x03\xe9", "AAAAAAAAA+k="):
        assert run("consume", "t", "--key", form).out == "wanted\n"
    assert "only the last 1 record of each" in run("consume", "t", "--key", "1001", "--last", "1").err


def test_find_searches_keys_values_headers_and_what_a_schema_encodes(run, walrus):
    serializer = SchemaSerializer(walrus.schema_registry_url, KEY)
    walrus.send("t", "other")
    with Producer(walrus.bootstrap_servers, value_serializer=serializer) as producer:
        producer.send("t", {"id": 4711})
    walrus.send("t", "a", key="Tea")
    walrus.send("t", "b", headers={"drink": "tea"})
    walrus.send("t", "TEAPOT")

    assert run("consume", "t", "--find", "tea").out == "a\nb\nTEAPOT\n"
    assert run("consume", "t", "--find", "tea", "--key", "Tea").out == "a\n"
    assert run("consume", "t", "--find", '"id":4711').out == '{"id": 4711}\n'
    assert run("consume", "t", "--find", "4711", "--raw").out == ""


def test_a_time_window_includes_latecomers_however_many_newer_records_come_first(run, walrus):
    with Producer(walrus.bootstrap_servers) as producer:
        for second in (2, 5, 1, 3, *[9] * 30_000, 4):
            producer.enqueue("t", str(second), key=str(second), timestamp_ms=(1_700_000_000 + second) * 1000)

    words = ("consume", "t", "--since", "1700000002", "--until", "1700000005")
    assert run(*words) == ("2\n3\n4\n", "")
    assert run(*words, "--key", "4", "--key", "2") == ("2\n4\n", "")
    assert run(*words, "--in-order") == ("2\n", "")


def test_a_key_in_json_that_matches_nothing_gets_advice_on_its_spaces(run, walrus):
    walrus.send("t", "a", key='{"id":1001}')

    assert "Spaces count" in run("consume", "t", "--key", '{"id": 1001}').err
    assert run("consume", "t", "--key", '{"id":1001}') == run("consume", "t", "--find", '{"id": 1001}') == ("a\n", "")
    assert run("consume", "t", "--key", "1001") == ("", "")


def test_a_search_in_plain_records_does_not_connect_to_the_registry(run, walrus, monkeypatch):
    async def connect(*_):
        raise AssertionError("the search has connected to the registry")

    monkeypatch.setattr("walrusmq.cli.connecting.registries._connect_to_own_registry", connect)
    assert walrus.schema_registry_url
    walrus.send("t", "a", key="k")

    assert run("consume", "t", "--key", "k") == ("a\n", "")


def test_an_option_without_effect_is_named(run, walrus):
    walrus.send("t", "a")
    walrus.create_topic("wide", partitions=2)

    assert "--json has no effect" in run("consume", "t", "--json", "--format", "{key}").err
    assert "no partition 1 in t," in run("consume", "t", "wide", "-p", "1").err
    assert "--wait has no effect" in run("groups", "reset", "g", "-t", "t", "--to", "1", "--wait", "1").err
    assert "--dead-letter has no effect" in run("groups", "skip", "g", "--dead-letter", "d").err
    assert "no effect" not in run("groups", "skip", "g").err
    assert "--from-beginning has no effect" in run("consume", "t", "-g", "g", "--from-beginning").err


def test_options_that_dont_apply_to_raw_records_or_queues_are_named(run, walrus):
    walrus.send("t", "a")

    assert "no effect with --raw" in run("consume", "t", "--raw", "--schema-registry", walrus.schema_registry_url).err
    assert "--live has no effect" in run("groups", "reset", "q", "--share", "-t", "t", "--to", "1", "--live").err
    assert "no effect" not in run("consume", "t", "-g", "new", "--from-beginning").err


@pytest.mark.parametrize(("option", "value"), [("--find", ""), ("--share-group", " ")])
def test_an_empty_option_is_refused(walrus, capsys, option, value):
    assert main(["consume", "t", option, value, "-b", walrus.bootstrap_servers]) == 2
    assert f"{option} needs a" in capsys.readouterr().err


def test_a_search_still_decodes_if_its_first_question_about_the_registry_fails(run, walrus, monkeypatch):
    async def fail(_):
        raise ClientError("no answer")

    with Producer(
        walrus.bootstrap_servers, key_serializer=SchemaSerializer(walrus.schema_registry_url, KEY)
    ) as producer:
        producer.send("t", "wanted", key={"id": 12345})

    monkeypatch.setattr(record_schemas, "announces_registry", fail)
    assert run("consume", "t", "--find", "12345").out == "wanted\n"
