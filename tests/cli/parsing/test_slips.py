"""Commands that change something say what they really did, and to which cluster."""

import pytest
from support.wire.group_members import join_request
from support.wire.raw_client import RawClient

from walrusmq.blocking import Admin, Consumer
from walrusmq.cli import main
from walrusmq.testing import Broker

DESTRUCTIVE = (
    "topics delete precious --yes",
    "topics alter precious -c retention.ms=1",
    "groups reset g -t precious --to end",
    "groups skip g -o 0",
    "groups delete g --yes",
    "groups delete-offsets g -t precious",
    "redrive precious",
    "users delete ada --yes",
    "users password ada",
    "acls remove --principal ada --yes",
    "transactions abort t --yes",
    "node set log.retention.ms 1",
    "node drain 1",
    "node remove 1",
    "produce precious tea",
    "put precious tea",
    "topics create other",
)


@pytest.fixture
def run(broker, capsys, monkeypatch):
    def run(words: str, *more: object, code: int = 0):
        capsys.readouterr()
        found = main([*words.split(), *map(str, more)])
        said = capsys.readouterr()
        assert found == code, said.err
        return said

    monkeypatch.setenv("WALRUS_BOOTSTRAP", broker.bootstrap_servers)
    return run


def test_no_destructive_command_guesses_between_the_clusters_of_a_file_and_the_variable(run, broker, tmp_path):
    broker.create_topic("precious")
    file = tmp_path / "staging.properties"
    with Broker() as staging:
        file.write_text(f"bootstrap.servers={staging.bootstrap_servers}")
        for words in DESTRUCTIVE:
            assert "which is another cluster" in run(words, "--command-config", file, code=1).err

    said = run("topics list --command-config", file)
    assert "precious" in said.out
    assert "The variable is used" in said.err
    assert not run("topics alter precious -p 2 -b", broker.bootstrap_servers, "--command-config", file).err

    file.write_text(f"bootstrap.servers={broker.bootstrap_servers.replace('127.0.0.1', 'localhost')}")
    assert run("topics delete precious --yes --command-config", file).out == "deleted precious\n"


@pytest.mark.parametrize("flag", ["--group", "--share-group"])
def test_a_group_id_that_is_not_utf_8_is_refused_in_one_line(run, flag):
    (line,) = run("consume orders", flag, "caf\udce9", code=2).err.splitlines()
    assert "must be valid UTF-8" in line


def test_a_live_reset_says_that_a_member_has_not_come_back(run, broker):
    run("produce jobs a")
    run("groups reset hanging -t jobs --to 1")
    with RawClient(broker.bootstrap_servers) as member:
        assert not member.ask(join_request("hanging", session_timeout_ms=60_000), 3).error_code
        assert "Only 0 of 1 member came back" in run("groups reset hanging --to 0 --live --wait 1").err


def test_a_change_of_a_topic_says_what_it_deletes_and_what_is_left_undone(run):
    run("topics create table -p 2 -c cleanup.policy=compact")
    assert "keeps its 2 partitions" in run("topics create table -p 3 --if-missing").err
    assert not run("topics alter table -c retention.ms=1h").err

    assert "older than 1h" in run("topics alter table --reset cleanup.policy").err
    warning = run("topics alter table -c retention.ms=7").err
    assert "older than 7ms" in warning
    assert "`walrusmq topics alter table --config retention.ms=3600000 -b " in warning
    assert "more than 10 bytes" in run("topics alter table -c retention.bytes=10").err
    assert "all but the last" in run("topics alter table -c cleanup.policy=compact").err

    assert "Only the settings" in run("topics alter table -c retention.ms=-1 -p 1", code=1).err


def test_only_the_offsets_of_a_topic_that_no_member_reads_are_deleted(run, broker):
    run("produce old a")
    run("produce new a")
    run("groups reset moving -t old -t new --to 0")

    with Consumer(broker.bootstrap_servers, "new", group="moving") as consumer:
        consumer.getone()
        assert "still subscribes" in run("groups delete-offsets moving -t new", code=1).err
        assert "no offsets in olt" in run("groups delete-offsets moving -t old -t olt", code=1).err
        assert run("groups delete-offsets moving -t old").out == "deleted the offsets of moving: old-0 at 0\n"

    run("groups reset workers --share -t old -t new --to 0")
    run("groups delete-offsets workers -t old")
    with Admin(broker.bootstrap_servers) as admin:
        assert [*admin.group_offsets("moving"), *admin.share_group_offsets("workers")] == [("new", 0)] * 2
