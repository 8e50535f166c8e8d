"""``consume --key`` takes a key as it is printed."""

from __future__ import annotations

import json

import pytest

from walrusmq.blocking import Producer
from walrusmq.cli import main
from walrusmq.client import SchemaSerializer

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
