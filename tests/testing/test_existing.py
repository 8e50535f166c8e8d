"""After each test, an existing broker is as it was before."""

import asyncio
import re
import shlex

import pytest
from confluent_kafka import Consumer
from support.nodes.moving_groups import move, moving_groups
from support.processes.broker_process import free_port
from support.processes.pytest_runs import pytest_report
from support.waiting import PATIENCE_S, until

from walrusmq import Admin, Producer, blocking
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.cli import main
from walrusmq.client import BrokerError
from walrusmq.client.admin import listings
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.testing import Broker
from walrusmq.testing.existing import ExistingBroker
from walrusmq.testing.spared import SPARED


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
@pytest.mark.walrus(assert_faults_used=False)
def test_an_open_consumer_does_not_stop_the_clean_up(walrus: Broker, protocol: str) -> None:
    walrus.create_topic("earlier")
    config = {"group.id": "billing", "group.protocol": protocol, "auto.offset.reset": "earliest", "log_level": 0}
    consumer = Consumer({"bootstrap.servers": walrus.bootstrap_servers, "enable.auto.commit": False, **config})
    with ExistingBroker(walrus.bootstrap_servers) as existing:
        existing.send("orders", b"42")
        consumer.subscribe(["orders"])
        assert consumer.poll(PATIENCE_S).value() == b"42"
        walrus.fail("JoinGroup", error="COORDINATOR_LOAD_IN_PROGRESS", times=None)
    assert walrus.summary() == "topics and records: earlier (0); groups: none"
    consumer.close()


def test_what_cannot_be_deleted_is_reported_and_tried_again(walrus: Broker, monkeypatch, caplog) -> None:
    delete = Admin.delete_topic

    async def refuse_the_first(admin: Admin, name: str) -> None:
        monkeypatch.setattr(Admin, "delete_topic", delete)
        if name == "first":
            raise BrokerError(ErrorCode.POLICY_VIOLATION, "deleting a topic")
        await delete(admin, name)

    monkeypatch.setattr(Admin, "delete_topic", refuse_the_first)
    with ExistingBroker(walrus.bootstrap_servers) as existing:
        existing.create_topic("first")
        existing.create_topic("second")
    assert "topic 'first' stays" in caplog.text
    with ExistingBroker(walrus.bootstrap_servers) as existing:
        assert existing.summary() == "topics and records: first (0); groups: none"
    assert walrus.summary() == "topics and records: none; groups: none"


def join(broker: Broker, group: str, topic: str, protocol: str = "classic") -> Consumer:
    """A consumer that has read a record."""
    config = {"group.id": group, "group.protocol": protocol, "auto.offset.reset": "earliest", "log_level": 0}
    consumer = Consumer({"bootstrap.servers": broker.bootstrap_servers, **config})
    consumer.subscribe([topic])
    assert not consumer.poll(PATIENCE_S).error()
    return consumer


@pytest.mark.medium
@pytest.mark.walrus(assert_faults_used=False)
def test_among_other_users_only_new_names_that_the_test_has_given_are_deleted(walrus: Broker) -> None:
    walrus.send("earlier", b"42")
    with ExistingBroker(walrus.bootstrap_servers, has_other_users=True) as existing:
        for topic in ("read", "awaited", "taken", "billing"):
            walrus.send(topic, b"42")
        theirs, ours = join(walrus, "read", "earlier"), join(walrus, "billing", "earlier")
        members = walrus.groups["read"].members

        existing.send("earlier", b"43")
        existing.send("sent", b"42")
        existing.create_topic("created")
        existing.records("read")
        existing.wait_for_records("awaited")
        existing.lag("billing")
        with pytest.raises(BrokerError):
            existing.create_topic("taken")
        walrus.fail("JoinGroup", error="COORDINATOR_LOAD_IN_PROGRESS", times=None)

    assert walrus.summary() == "topics and records: billing (1), earlier (2), taken (1); groups: read (Stable)"
    assert walrus.groups["read"].members == members
    assert {("topic", "billing"), ("topic", "taken"), ("group", "read")} == SPARED
    SPARED.clear()
    theirs.close()
    ours.close()


@pytest.mark.medium
def test_a_reset_says_what_it_leaves(walrus: Broker, caplog, monkeypatch) -> None:
    monkeypatch.setattr("walrusmq.testing.existing.SPARED", set())
    with ExistingBroker(walrus.bootstrap_servers, has_other_users=True) as existing:
        walrus.send("payroll", b"42")
        existing.reset()

    assert "reset() has left the topic 'payroll', which may be somebody else's: see --walrus-broker" in caplog.text
    assert len(walrus.records("payroll")) == 1


def test_a_reset_does_not_end_a_consumer_of_the_new_protocol(walrus: Broker) -> None:
    walrus.send("orders", b"42")
    with ExistingBroker(walrus.bootstrap_servers) as existing:
        consumer = join(walrus, "billing", "orders", "consumer")
        consumer.commit(asynchronous=False)
        existing.reset()
        assert consumer.poll(PATIENCE_S).value() == b"42"
        consumer.close()
    assert walrus.groups == {}


SUITE = """
from walrusmq.blocking import Admin

def test_it(walrus):
    walrus.send("orders", b"42")
    with Admin(walrus.bootstrap_servers) as admin:
        admin.create_topic("payroll")
"""
CONFTEST = """
from walrusmq.blocking import Admin

with Admin({address!r}) as admin:
    if "of-the-suite" not in admin.list_topics():
        admin.create_topic("of-the-suite")
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("has_topic", "flags", "is_spared"),
    [(False, [], False), (True, [], True), (True, ["-n", "1"], True), (True, ["--walrus-broker-is-mine"], False)],
)
def test_a_run_spares_and_reports_new_names_if_the_broker_had_topics(walrus, tmp_path, has_topic, flags, is_spared):
    if has_topic:
        walrus.create_topic("earlier")
    (tmp_path / "conftest.py").write_text(CONFTEST.format(address=walrus.bootstrap_servers))

    said = pytest_report(tmp_path, SUITE, "--walrus-bootstrap", walrus.bootstrap_servers, *flags)
    assert "1 passed" in said
    assert "orders" not in walrus.summary()
    assert ("payroll" in walrus.summary()) == is_spared
    assert ("topics: 'payroll'\n" in said) == ("--walrus-broker-is-mine" in said) == is_spared


LEAVING_SUITE = """
from walrusmq.blocking import Admin, Consumer

def test_leaves_some(walrus):
    with Admin(walrus.bootstrap_servers) as admin:
        admin.create_topic("audit"), admin.create_topic("brief")
    with Consumer(walrus.bootstrap_servers, "older", group="night shift") as consumer:
        list(consumer.read(until="end"))

def test_deletes_one(walrus):
    with Admin(walrus.bootstrap_servers) as admin:
        admin.delete_topic("brief")

def test_passes_with_a_topic_of_others(walrus):
    assert not walrus.records("payroll")

def test_fails_at_an_earlier_runs_record(walrus):
    assert not walrus.records("older")
"""


@pytest.mark.slow
@pytest.mark.parametrize("flags", [[], ["-n", "1"]])
def test_the_reports_commands_delete_what_has_stayed(walrus, tmp_path, flags):
    walrus.send("older", b"42")
    walrus.create_topic("payroll")

    said = pytest_report(tmp_path, LEAVING_SUITE, "--walrus-bootstrap", walrus.bootstrap_servers, *flags)
    assert "1 failed, 3 passed" in said
    assert "night shift" in walrus.groups
    assert "walrusmq topics delete older -b" in said  # apart from the others, since it may be in use
    for line in re.findall(r"^  walrusmq (.*)", said, re.MULTILINE):
        assert main([*shlex.split(line), "--yes"]) == 0

    with blocking.Admin(walrus.bootstrap_servers) as admin:
        assert (list(admin.list_topics()), walrus.groups) == (["payroll"], {})


@pytest.mark.slow
def test_a_broker_that_is_down_fails_only_the_tests_that_use_it(tmp_path):
    said = pytest_report(tmp_path, f"{SUITE}\ndef test_other(): pass", "--walrus-bootstrap", f"127.0.0.1:{free_port()}")
    assert "1 passed, 1 error" in said


@pytest.mark.slow
async def test_a_missing_coordinator_fails_no_test_and_costs_no_earlier_group(tmp_path, monkeypatch, caplog) -> None:
    monkeypatch.setattr(listings, "PATIENCE_S", 0)
    single = {"offsets_topic_replication_factor": 1, "transaction_state_log_replication_factor": 1}
    async with moving_groups(tmp_path, **single) as (nodes, admin):
        async with Producer(nodes[1].bootstrap_servers, transactional_id="x") as producer, producer.transaction():
            await producer.send("t", b"record", partition=0)

        existing = await asyncio.to_thread(ExistingBroker(nodes[1].bootstrap_servers).__enter__)
        await asyncio.to_thread(existing.wait_for_records, "t", 1, timeout=PATIENCE_S)
        await move(nodes, 3)
        await move(nodes, 3, TRANSACTIONS_TOPIC)
        await nodes.kill(3)
        await until(lambda: not any(node.image.is_live(3) for node in nodes.values()))

        assert len(await asyncio.to_thread(existing.records, "t")) == 1
        assert await asyncio.to_thread(existing.lag, "a") == 0
        await asyncio.to_thread(existing.wait_until_caught_up, "a", timeout=PATIENCE_S)

        await admin.create_topic("new", replication_factor=1)
        await asyncio.to_thread(existing.__exit__)
        assert "new" not in await admin.list_topics()
        assert "groups may stay" in caplog.text

        await asyncio.to_thread(existing.__enter__)
        await nodes.start(3)
        assert "b" in await admin.list_groups()
        await asyncio.to_thread(existing.__exit__)
        assert "b" in await admin.list_groups()
