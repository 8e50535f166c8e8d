"""``walrusmq transactions``, and what transactions mean for the other commands."""

import json

import pytest

from walrusmq.blocking import Admin, Producer
from walrusmq.cli import main
from walrusmq.testing import Broker


@pytest.fixture
def said(walrus: Broker, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]):
    monkeypatch.setenv("WALRUS_BOOTSTRAP", walrus.bootstrap_servers)

    def run(*words: str, code: int = 0) -> str:
        capsys.readouterr()
        assert main(words) == code
        out, err = capsys.readouterr()
        return out or err

    return run


def test_a_transaction_is_listed_described_and_aborted(walrus: Broker, said) -> None:
    assert said("transactions", "list") == "There are no transactions.\n"
    assert "there is no such id" in said("transactions", "describe", "missing", code=1)
    name = "till\x1b[2J"
    with Producer(walrus.bootstrap_servers, transactional_id=name) as producer:
        assert "--all shows 1 transactional id" in said("transactions", "list")
        assert "no transaction to abort" in said("transactions", "abort", name, "--yes", code=1)
        walrus.send("sales", "before")
        producer.begin_transaction()
        producer.send("sales", "open")
        walrus.send("sales", "held back")
        (row,) = json.loads(said("transactions", "list", "--json"))
        assert (row["transactional_id"], row["state"], row["topics"]) == (name, "Ongoing", ["sales"])
        assert 0 <= row["open_ms"] < row["timeout_ms"] == 60_000
        described = said("transactions", "describe", name)
        assert described.splitlines()[-1].split() == ["sales", "0", "1", "3", "2"]
        assert "\x1b" not in described + said("transactions", "list")
        assert said("consume", "sales") == "before\n"
        assert said("consume", "sales", "--uncommitted") == "before\nopen\nheld back\n"
        assert "--yes" in said("transactions", "abort", name, code=1)
        assert json.loads(said("transactions", "abort", name, "-y", "--json"))["aborted"]
        assert said("consume", "sales") == "before\nheld back\n"
        assert json.loads(said("transactions", "list", "--all", "--json"))[0]["open_ms"] is None


def test_markers_and_aborted_records_are_neither_lag_nor_among_the_last(walrus: Broker, said) -> None:
    with Producer(walrus.bootstrap_servers, transactional_id="till") as producer:
        for value in "abc":
            with producer.transaction():
                producer.send("sales", value)
        producer.begin_transaction()
        for _ in range(10):
            producer.send("sales", "aborted")
        producer.abort_transaction()
    assert [said("consume", "sales", "--last", count) for count in "125"] == ["c\n", "b\nc\n", "a\nb\nc\n"]
    assert "1 partition, 3 records" in said("topics", "describe", "sales")
    with Admin(walrus.bootstrap_servers) as admin:
        admin.reset_group("behind", {("sales", 0): 1})
        admin.reset_group("done", {("sales", 0): 5})
    assert [row["lag"] for row in json.loads(said("groups", "list", "--json"))] == [2, 0]
    assert said("consume", "sales", "--group", "behind") == "b\nc\n"
    assert json.loads(said("groups", "describe", "behind", "--json"))["partitions"][0]["committed"] == 17


def test_consume_and_the_doctor_point_to_an_open_transaction(walrus: Broker, said, monkeypatch) -> None:
    with Producer(walrus.bootstrap_servers, transactional_id="till") as producer:
        producer.begin_transaction()
        producer.send("sales", "open")
        assert said("consume", "sales").startswith("An open transaction holds back records of sales-0")
        assert "till" not in said("doctor")
        monkeypatch.setattr("walrusmq.findings.applications.LONG_OPEN_MS", 0)
        assert "the transaction of till has held readers back" in said("doctor")
        producer.abort_transaction()
    assert said("consume", "sales") == ""
    assert "till" not in said("doctor")
