"""``walrusmq acls``, against a broker."""

import asyncio
import json
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterator

import pytest
from support.nodes.embedded import running_node

from walrusmq import Acl
from walrusmq.blocking import Admin
from walrusmq.cli import main
from walrusmq.testing import Broker

type Run = Callable[[str], tuple[int, str]]


@pytest.fixture(scope="module")
def guarded() -> Iterator[Broker]:
    with Broker(authorizer="standard", super_users="User:ANONYMOUS") as broker:
        yield broker


@pytest.fixture
def run(guarded: Broker, capsys: pytest.CaptureFixture[str]) -> Run:
    def run(line: str) -> tuple[int, str]:
        code = main(["acls", *shlex.split(line), "--bootstrap", guarded.bootstrap_servers])
        return code, "".join(capsys.readouterr())

    return run


def test_topics_groups_and_transactional_ids_may_be_repeated(run: Run) -> None:
    def names() -> list[str]:
        return sorted({rule["name"] for rule in json.loads(run("list --json --principal many")[1])})

    resources = "--topic a --topic b --topic a --group g --group h --transactional-id x --transactional-id y"
    assert run(f"add --principal many --producer --consumer {resources}")[1].startswith("Added 14 rules")
    assert names() == ["a", "b", "g", "h", "x", "y"]
    assert len(json.loads(run("list --json --group g --group h")[1])) == 2

    assert run("remove --principal many --group g --group '' --yes")[0] == 2
    assert run("remove --principal many --operation read --group g --group h")[0] == 0
    assert names() == ["a", "b", "x", "y"]
    assert run(f"remove --principal many {resources} --yes")[1].startswith("Removed 12 rules")


def test_rules_are_added_listed_and_removed(run: Run) -> None:
    def listed(options: str) -> list[str]:
        rules = json.loads(run(f"list --json {options}")[1])
        return [f"{rule['permission']} {rule['operation']} {rule['name']}" for rule in rules]

    assert run("add --principal shop --producer --topic orders --transactional-id till")[0] == 0
    assert run("add --principal User:billing --consumer --topic ord --group bill --prefixed")[0] == 0
    assert run("add --principal '*' --deny -o delete,DescribeConfigs --topic '*' --host 10.0.0.0/8")[
        1
    ].splitlines() == [
        "Added 2 rules:",
        "PRINCIPAL  PERMISSION  OPERATION         RESOURCE  NAME  PATTERN  HOST",
        "User:*     deny        delete            topic     *     literal  10.0.0.0/8",
        "User:*     deny        describe-configs  topic     *     literal  10.0.0.0/8",
    ]
    for_all = ["deny delete *", "deny describe-configs *"]
    assert len(listed("")) == 10
    assert listed("--topic orders --principal billing") == [*for_all, "allow read ord", "allow describe ord"]
    assert listed("--group billing") == ["allow read bill"]
    assert len(json.loads(run("remove --principal shop --producer --topic orders --json")[1])) == 3
    assert listed("--principal shop") == [*for_all, "allow write till", "allow describe till"]
    assert run("remove --principal billing")[0] == 1, "it asks first"
    assert run("remove --principal billing --yes")[1].startswith("Removed 3 rules:")
    code, said = run("remove --topic orders --yes")
    assert code == 1
    assert said.startswith("walrusmq acls remove: there is no such rule: see `walrusmq acls list -b ")
    assert len(listed("")) == 4


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("add --topic t -o read", "needs --principal"),
        ("add --principal a --topic t", "--operation, --producer or --consumer"),
        ("add --principal a --topic t -o fly", "no operation 'fly'"),
        ("add --principal a --topic t --consumer", "--topic and --group"),
        ("add --principal a --topic t --group g --producer", "nothing here is about --group"),
        ("add --principal a --topic t --producer --deny", "only allow"),
        ("add --principal a --topic '*' --prefixed -o read", "leave out --prefixed"),
        ("add --principal user:a --topic t -o read --deny", "as in User:a"),
        ("add --principal urn:a --topic t -o read --deny", "as in User:urn:a"),
        ("add --principal User: --topic t -o read --deny", "is empty"),
        ("add --principal 'a\r' --topic t -o read --deny", "control character"),
        ("add --principal a --group 'g ' -o read --deny", "ends with a space"),
        ("add --principal a --group 'g*' -o read --deny", "give that and --prefixed"),
        ("add --principal a --topic t,u -o read --deny", "a topic's name has"),
        ("add --principal a --topic t --host localhost -o read --deny", "must be an IP address"),
        ("add --principal a --cluster -o write --deny", "operations for --cluster are create,"),
        ("remove --principal '' --topic t --yes", "can't be empty"),
        ("remove --yes", "name a --principal"),
    ],
)
def test_a_rule_that_is_unclear_is_refused(run: Run, line: str, advice: str) -> None:
    code, output = run(line)
    assert (code, advice in output) == (2, True), output


def test_a_broker_without_an_authorizer_says_how_to_get_one(broker: Broker, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["acls", "list", "--bootstrap", broker.bootstrap_servers]) == 1
    assert "--authorizer standard" in capsys.readouterr().err


def test_a_producer_can_describe_its_topic_and_ask_the_doctor(capsys: pytest.CaptureFixture[str]) -> None:
    with Broker(acls=Acl.producer("ANONYMOUS", topic="t")) as broker:
        broker.create_topic("t")
        assert main(["topics", "describe", "t", "-b", broker.bootstrap_servers]) == 0
        out, err = capsys.readouterr()
        assert (out.splitlines()[0], "DESCRIBE_CONFIGS" in err) == ("t: 1 partition, 0 records", True)
        assert main(["doctor", "-b", broker.bootstrap_servers]) == 0
        out = capsys.readouterr().out
        assert ("lacks the right DESCRIBE on the cluster" in out, "node 1 answers" in out) == (True, True)


def test_a_reset_of_the_test_broker_removes_quotas(guarded: Broker) -> None:
    with Admin(guarded.bootstrap_servers) as admin:
        admin.alter_quotas({"producer_byte_rate": 1, "consumer_byte_rate": 1}, user="<default>")
        guarded.reset()
        assert admin.list_quotas() == []


@pytest.mark.medium
async def test_the_doctor_finds_a_node_without_an_authorizer(tmp_path) -> None:
    secret = {"cluster_secret": "the same on both nodes"}
    async with running_node(tmp_path / "one", authorizer="standard", super_users="User:ANONYMOUS", **secret) as one:
        doctor = [sys.executable, "-m", "walrusmq", "doctor", "--bootstrap", one.bootstrap_servers]
        join = f"127.0.0.1:{one.internal_address[1]}"
        async with running_node(tmp_path / "two", join=join, authorizer="standard", **secret):
            pass  # only a returning member may lack it
        async with running_node(tmp_path / "two", join=join, authorizer="none", **secret):
            done = await asyncio.to_thread(subprocess.run, doctor, capture_output=True, text=True)
    assert "problem  some nodes enforce ACLs, and these let every user do everything: 2" in done.stdout
    assert done.returncode == 1


def test_a_rule_may_name_the_subject_of_an_imported_file(run: Run) -> None:
    code, output = run("add --principal importer --topic shop/money.proto -o write")
    assert (code, "shop/money.proto" in output) == (0, True), output
    assert run("remove --principal importer --yes")[0] == 0
