"""``walrusmq topics``, against a broker."""

import json

import pytest

from walrusmq.cli import main
from walrusmq.testing import Broker


@pytest.fixture(autouse=True)
def _asked(broker: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WALRUS_BOOTSTRAP", broker.bootstrap_servers)


def test_a_topic_is_created_listed_described_changed_and_deleted(capsys: pytest.CaptureFixture[str]) -> None:
    def listed() -> bool:
        assert main(["topics", "list", "--quiet"]) == 0
        return "orders" in capsys.readouterr().out.splitlines()

    assert main(["topics", "create", "orders", "--partitions", "2", "--config", "retention.ms=3600000"]) == 0
    assert main(["topics", "alter", "orders", "-p", "3", "-c", "cleanup.policy=compact"]) == 0
    assert main(["topics", "alter", "orders", "--reset", "retention.ms"]) == 0
    assert main(["topics", "describe", "orders"]) == 0
    out, err = capsys.readouterr()
    assert out.splitlines() == [
        "created orders with 2 partitions",
        "changed orders",
        "changed orders",
        "orders: 3 partitions, 0 records",
        "PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END",
        *(f"{number}          node 1  1         1        0      0" for number in range(3)),
        "cleanup.policy=compact",
    ]
    warning, *retention = err.splitlines()
    assert retention == ["cleanup policy: compact (set for this topic)", "retention: no limit with this policy"]
    assert warning.startswith("orders now deletes all but the last record of each key.")
    assert listed()
    assert main(["topics", "delete", "orders", "--yes"]) == 0
    assert capsys.readouterr().out == "deleted orders\n"
    assert not listed()


def test_json_describes_partitions_and_settings(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["topics", "create", "described", "-c", "retention.ms=-1"]) == 0
    capsys.readouterr()
    assert main(["topics", "describe", "described", "--json"]) == 0
    (topic,) = json.loads(capsys.readouterr().out)
    assert topic["configs"] == {"retention.ms": "-1"}
    assert topic["partitions"] == [
        {"partition": 0, "leader": 1, "replicas": [1], "in_sync": [1], "first_offset": 0, "end_offset": 0}
    ]


@pytest.mark.parametrize(
    ("words", "code", "told"),
    [
        (["create", "there"], 1, "there: Topic 'there' already exists"),
        (["create", "there", "--if-missing"], 0, "there already exists"),
        (["create", "x", "-c", "retention"], 2, "'retention' should look like retention.ms=7d"),
        (["create", "x", "-c", "retention=1"], 1, "Unknown topic config name: retention"),
        (["create", "a b"], 1, "a b: Topic name is invalid"),
        (["alter", "there"], 2, "say what to change"),
        (["alter", "there", "-p", "1"], 1, "there: Topic already has 1"),
        (["alter", "-r", "1"], 2, "name the topics, or use --all"),
        (["alter", "there", "-r", "0"], 2, "'0' is neither auto nor a number"),
        (["alter", "there", "nowhere", "-r", "1"], 1, "there is no topic nowhere"),
        (["alter", "there", "-r", "3"], 1, "allow.fewer.replicas"),
        (["describe", "nowhere"], 1, "there is no topic nowhere"),
        (["delete", "nowhere", "--yes"], 1, "there is no topic nowhere"),
        (["delete", "there"], 1, "can't ask you to confirm, since the input isn't a terminal: add --yes"),
    ],
)
def test_errors_are_reported_in_one_line(
    words: list[str], code: int, told: str, capsys: pytest.CaptureFixture[str]
) -> None:
    main(["topics", "create", "there", "--if-missing"])
    capsys.readouterr()
    assert main(["topics", *words]) == code
    out, err = capsys.readouterr()
    assert out == ""
    assert err.count("\n") == 1
    assert told in err


def test_values_may_have_units(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["topic", "create", "typed", "-r", "1", "-c", "retention.ms=7d", "-c", "preallocate=no"]) == 0
    assert main(["topics", "alter", "typed", "-c", "retention.bytes = 1GB"]) == 0
    capsys.readouterr()
    assert main(["topics", "describe", "typed", "--json"]) == 0
    (topic,) = json.loads(capsys.readouterr().out)
    assert topic["configs"] == {"retention.ms": "604800000", "preallocate": "false", "retention.bytes": "1000000000"}


def test_replicas_that_a_single_node_cannot_have_yet_are_told(capsys: pytest.CaptureFixture[str]) -> None:
    with Broker(allow_fewer_replicas=True) as lenient:
        address = "-b", lenient.bootstrap_servers
        for name in ("first", "second"):
            lenient.create_topic(name)
        assert main(["topics", "alter", "first", "second", "--replicas", "3", *address]) == 0
        assert main(["topics", "describe", "second", *address]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[:2] == ["changed first", "changed second"]
    assert "nodes for 1 of the copies" in lines[2]
    assert lines[-1] == "copies: 1 (3 as nodes join), all complete"
