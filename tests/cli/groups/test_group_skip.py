"""``walrusmq groups skip``. Stock consumers meet it in ``interop/test_bad_record.py``."""

import contextlib
import json

import pytest
from support.waiting import eventually

from walrusmq.blocking import Admin, Producer
from walrusmq.cli import main
from walrusmq.cli.groups import skip
from walrusmq.client import TopicPartition

FIRST = TopicPartition("orders", 0)
SECOND = TopicPartition("orders", 1)
SKIP = "groups skip billing -p 1 --wait 0"


@pytest.fixture
def admin(walrus):
    """The group billing has committed one record in each partition. Offset 3 of the second is bad."""
    with Admin(walrus.bootstrap_servers) as admin, Producer(walrus.bootstrap_servers) as producer:
        admin.create_topic("orders", partitions=2)
        producer.send("orders", "done", partition=0)
        for value in ("done", "a", "b", "bad\x1b", "c"):
            producer.send("orders", value, key="k", partition=1, headers={"trace": value})

        admin.reset_group("billing", {FIRST: 1, SECOND: 1})
        yield admin


@pytest.fixture
def run(walrus, admin, capsys):
    def run(words: str, code: int = 0):
        capsys.readouterr()
        found = main([*words.split(), "-b", walrus.bootstrap_servers])
        said = capsys.readouterr()
        assert found == code, said.err
        return said

    return run


def values(walrus, topic: str) -> list[bytes]:
    return [record.value for record in walrus.records(topic)]


def test_without_an_offset_and_in_a_dry_run_it_only_shows_records(run, admin):
    said = run("groups skip billing --max 3")
    rows = [line.split()[1:] for line in said.out.splitlines()[1:]]
    assert rows == [["1", "1", "k", "a"], ["1", "2", "k", "b"], ["1", "3", "k", r"bad\x1b"]]
    assert "More records follow in orders-1" in said.err
    assert "walrusmq groups skip billing --topic orders --partition 1 --offset N" in said.err

    assert "isn't stuck" in run("groups skip billing -p 0").err
    assert "would skip 2 good records" in run(f"{SKIP} -o 3 --dry-run").out
    assert admin.group_offsets("billing") == {FIRST: 1, SECOND: 1}
    assert admin.list_topics() == ["orders"]


def test_the_good_records_are_kept_apart_and_return_only_once_for_all_groups(run, admin, walrus):
    admin.reset_group("mailing", {SECOND: 2})
    result = json.loads(run(f"{SKIP} -o 3 --json").out)
    assert (result["skipped"]["offset"], result["good_records"]) == (3, 2)
    assert "1 good record before it" in run("groups skip mailing -p 1 -o 3 --wait 0").out

    assert admin.group_offsets("billing") == {FIRST: 1, SECOND: 4}
    assert values(walrus, "dlq.orders.good") == [b"a", b"b", b"b"]
    assert [letter.header("dead-letter-group") for letter in walrus.records("dlq.orders")] == [b"billing", b"mailing"]

    run("redrive dlq.orders.good --yes")
    run("redrive dlq.orders")
    stored = [(record.key, record.value, record.headers) for record in walrus.records("orders") if record.partition]
    assert stored[5:] == stored[1:4]


def test_a_slip_skips_nothing(run, admin):
    admin.create_topic("table", configs={"cleanup.policy": "compact"})
    admin.create_topic("tiny", configs={"max.message.bytes": "10"})
    refusals = {
        "groups skip biling -t orders -p 1 -o 1": "there is no group biling",
        "groups skip billing -o 1": "choose one with --topic and --partition",
        "groups skip billing -p 2 -o 1": "there is no partition 2",
        f"{SKIP} -o 0": "already past",
        f"{SKIP} -o 5": "has no offset 5",
        f"{SKIP} -o 1 --dead-letter orders": "choose another",
        f"{SKIP} -o 1 --dead-letter table": "would lose letters",
        f"{SKIP} -o 1 --dead-letter table --dry-run": "is compacted",
        f"{SKIP} -o 1 --dead-letter tiny": "can't be kept",
    }

    for words, refusal in refusals.items():
        assert refusal in run(words, code=1).err
    assert admin.group_offsets("billing") == {FIRST: 1, SECOND: 1}


def test_aborted_records_never_become_letters(run, admin, walrus):
    producer = Producer(walrus.bootstrap_servers, transactional_id="shop")
    with producer, contextlib.suppress(KeyError), producer.transaction():
        producer.send("orders", "aborted", partition=1)
        producer.send("orders", "aborted", partition=1)
        raise KeyError
    eventually(lambda: admin.find_offsets("orders", isolation_level="read_committed")[SECOND] == 8)

    assert "--uncommitted" in run(f"{SKIP} -o 6", code=1).err
    assert "an aborted record" in run(f"{SKIP} -o 6 --uncommitted").out
    assert b"aborted" not in values(walrus, "dlq.orders.good")
    assert "dlq.orders" not in admin.list_topics()


@pytest.mark.parametrize(("step", "offset", "text"), [("_check_unmoved", 5, "has moved"), ("_confirm", 1, "older")])
def test_it_fails_if_a_consumer_commits_in_between(run, admin, monkeypatch, step, offset, text):
    original = getattr(skip.Skip, step)

    async def after_a_commit(self, *arguments):
        await self.admin.reset_group("billing", {SECOND: offset})
        return await original(self, *arguments)

    monkeypatch.setattr(skip.Skip, step, after_a_commit)
    assert text in run("groups skip billing -p 1 -o 3", code=1).err
    assert admin.group_offsets("billing")[SECOND] == offset


def test_a_stopped_group_needs_no_live_reset_and_is_not_said_to_move(run, admin):
    assert "hasn't moved yet" in run("groups skip billing -p 1 -o 1 --wait 1").err
    assert admin.group_offsets("billing")[SECOND] == 2
