"""``topics purge``, and what ``topics list`` shows on a terminal."""

import json
import re
import time
from contextlib import ExitStack
from types import SimpleNamespace

import confluent_kafka
import pytest
from support.nodes.embedded import running_node

import walrusmq
from walrusmq.blocking import Admin, Producer
from walrusmq.cli import main
from walrusmq.cli.groups import topic_readers
from walrusmq.cli.topics import command, listing
from walrusmq.cli.topics.old_records import find_end_of_old
from walrusmq.client import BrokerError, TopicPartition
from walrusmq.client.network.connection import Connection
from walrusmq.client.offsets import counting
from walrusmq.client.offsets.counting import Span
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.testing import Broker, Cluster


@pytest.fixture
def run(walrus, capsys):
    def run(line, code=0, bootstrap=walrus.bootstrap_servers):
        found = main([*line.split(), "-b", bootstrap])
        said = capsys.readouterr()
        assert found == code, said.err
        return said.err if code else said.out

    return run


def test_a_purge_asks_and_keeps_settings_groups_and_what_arrives_meanwhile(run, walrus, monkeypatch):
    run("topics create t -c retention.ms=9d")
    run("produce t a b c")
    run("consume t --group g --max 1")
    assert "t would lose 3 records" in run("topics purge t", code=1)

    with Producer(walrus.bootstrap_servers) as producer:
        monkeypatch.setattr(command, "confirm", lambda _: producer.send("t", "late"))
        assert run("topics purge t") == "purged 3 records from t\n"

    assert run("consume t") == "late\n"
    assert "retention.ms" in json.loads(run("topics describe t --json"))[0]["configs"]
    with Admin(walrus.bootstrap_servers) as admin:
        assert list(admin.group_offsets("g").values()) == [3]


def test_a_purge_by_age_never_deletes_a_newer_record(run, walrus):
    run("topics create t -p 2")
    with Producer(walrus.bootstrap_servers) as producer:
        for partition, hours in ((0, 9), (0, 1), (0, 8), (1, 7)):
            producer.send("t", str(hours), partition=partition, timestamp_ms=int(time.time() - hours * 3600) * 1000)

    assert "future" in run("topics purge t -y --before 2999-01-01", code=2)
    assert json.loads(run("topics purge t -y --older-than 2h --json")) == {"topic": "t", "records": 2}
    assert run("consume t") == "1\n8\n"


@pytest.mark.parametrize("config", ["walrus.deletion.protection=true", "cleanup.policy=compact"])
def test_one_topic_that_may_not_be_purged_stops_all(run, config):
    run(f"topics create kept -c {config}")
    for topic in ("t", "kept"):
        run(f"produce {topic} -k k tea")

    assert config.partition("=")[0] in run("topics purge t kept -y", code=1)
    assert run("consume t") == run("consume kept") == "tea\n"


def test_the_advice_for_a_compacted_topic_lets_no_retention_delete_it(run):
    run("topics create table -c cleanup.policy=compact -c retention.bytes=1")
    advice = run("topics purge table -y", code=1)
    assert "retention.ms=-1" in advice
    assert "retention.bytes=-1" in advice


def send_aged(walrus, ages):
    """Each letter is a record: old, new or undated."""
    now_ms = int(time.time() * 1000)
    producer = confluent_kafka.Producer({"bootstrap.servers": walrus.bootstrap_servers})
    for age in ages:
        producer.produce("t", age, partition=0, timestamp={"o": now_ms - 9_000_000, "n": now_ms, "u": -1}[age])
    producer.flush()


@pytest.mark.parametrize(
    ("ages", "kept"),
    [("uu", "uu"), ("oouuuuuuuun", "uuuuuuuun"), ("ouoon", "uoon"), ("uooon", "n"), ("oo", ""), ("uouun", "uouun")],
)
def test_a_purge_by_age_keeps_a_record_without_a_timestamp_unless_many_old_ones_follow(
    run, walrus, monkeypatch, ages, kept
):
    monkeypatch.setattr("walrusmq.cli.topics.old_records.LOOK_BACK", 3)
    run("topics create t")
    send_aged(walrus, ages)

    assert json.loads(run("topics purge t -y --older-than 1h --json"))["records"] == len(ages) - len(kept)
    assert run("consume t").split() == list(kept)


def test_a_purge_by_age_says_if_it_may_not_read_the_timestamps(run, walrus):
    run("topics create t")
    send_aged(walrus, "on")
    walrus.fail("Fetch", error="TOPIC_AUTHORIZATION_FAILED")

    asked = run("topics purge t --older-than 1h", code=1)
    assert "without a timestamp go too" in asked
    assert "would lose 1 record" in asked


def test_a_purge_that_meets_a_storage_error_names_its_causes(run, walrus, monkeypatch):
    async def fail(*arguments, **options):
        raise BrokerError(ErrorCode.KAFKA_STORAGE_ERROR, "finding offsets")

    run("produce t tea")
    monkeypatch.setattr("walrusmq.client.admin.admin.find_offsets", fail)  # a real one is retried for 15 s
    assert "only node with some records is down" in run("topics purge t -y --older-than 1h", code=1)


def test_a_purge_passes_markers_and_names_an_open_transaction_that_it_would_cut(run, walrus):
    with Producer(walrus.bootstrap_servers, transactional_id="job") as producer:
        for _ in range(3):
            with producer.transaction():
                producer.send("t", "old", timestamp_ms=int(time.time() - 9000) * 1000)

        with producer.transaction():
            producer.send("t", "new")
            assert "transaction" not in run("topics purge t --older-than 1h", code=1)
            assert "Wait until job has ended" in run("topics purge t", code=1)
            assert run("topics purge t -y --older-than 1h") == "purged 3 records from t\n"


def test_a_purge_names_a_lagging_group_and_moves_it_to_the_kept_records(run, walrus):
    run("topics create t")
    send_aged(walrus, "oonn")
    run("consume t --group lagging --max 1")
    run("consume t --group ahead --max 2")

    asked = run("topics purge t --older-than 1h", code=1)
    assert "ahead" not in asked

    run("topics purge t -y --older-than 1h")
    with Admin(walrus.bootstrap_servers) as admin:
        assert admin.group_offsets("lagging") == {("t", 0): 2}


def test_a_purge_names_each_transaction_that_it_cuts_and_no_other(run, walrus, monkeypatch):
    async def refuse(_):
        raise BrokerError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "listing transactions")

    run("topics create t --partitions 2")
    with ExitStack() as stack:
        for name, topic, partition in (("first", "t", 0), ("second", "t", 1), ("elsewhere", "u", 0)):
            producer = stack.enter_context(Producer(walrus.bootstrap_servers, transactional_id=name))
            stack.enter_context(producer.transaction())
            producer.send(topic, "open", partition=partition)
            producer.send("u", "open", partition=0)

        assert re.findall(r"Wait until (\w+) has", run("topics purge t", code=1)) == ["first", "second"]

        monkeypatch.setattr(walrusmq.Admin, "list_transactions", refuse)
        assert "It can't be named" in run("topics purge t", code=1)


def test_a_purge_names_only_the_partitions_where_a_group_or_a_queue_is_behind(run, walrus):
    run("topics create t --partitions 3")
    for partition in range(2):
        run(f"produce t a --partition {partition}")
    with Admin(walrus.bootstrap_servers) as admin:
        admin.reset_group("g", {TopicPartition("t", index): offset for index, offset in enumerate((1, 0, 0))})
        admin.reset_share_group("queue", "earliest", "t")

    asked = run("topics purge t", code=1)
    assert "Group g hasn't read all that goes from t-1," in asked
    assert "Share group queue loses unfinished jobs in t-0, t-1." in asked


@pytest.mark.parametrize(("start", "end", "expected"), [(0, 4, 2), (0, 1, 1), (3, 4, 4)])
async def test_old_records_end_at_the_very_time_and_within_their_span(walrus, start, end, expected):
    async with walrusmq.Producer(walrus.bootstrap_servers) as producer:
        for time_ms in (0, 999, 1000, 5, 6):
            await producer.enqueue("t", b"", partition=0, timestamp_ms=time_ms)
        await producer.flush()

    async with walrusmq.Admin(walrus.bootstrap_servers) as admin:
        span = Span(TopicPartition("t", 0), start, end)
        assert await find_end_of_old(admin, span, looked_up=start, before_ms=1000) == expected


def test_the_registrys_topic_can_be_neither_purged_nor_given_a_policy_that_stops_it(run):
    with Broker(schema_registry=True) as broker:
        bootstrap = broker.bootstrap_servers
        run("topics create _schemas -c cleanup.policy=compact", bootstrap=bootstrap)
        run("topics alter _schemas -c segment.ms=1d", bootstrap=bootstrap)

        for line in (
            "purge _schemas -y",
            "alter _schemas --reset cleanup.policy",
            "alter _schemas -c cleanup.policy=delete",
        ):
            assert "the schema registry" in run(f"topics {line}", code=1, bootstrap=bootstrap)


def test_a_terminal_gets_details_with_as_many_requests_for_more_topics(run, monkeypatch):
    run("produce a tea milk")
    assert run("topics list") == "TOPIC  PARTITIONS\na      1\n"

    sent = []
    send = Connection.send

    def counted(connection, request, *arguments, **options):
        sent.append(type(request))
        return send(connection, request, *arguments, **options)

    def count_requests():
        sent.clear()
        name, partitions, records, size, unit, replicas = run("topics list").splitlines()[1].split()
        assert (name, partitions, records, unit, replicas) == ("a", "1", "2", "B", "1")
        assert int(size) > len("teamilk")
        return len(sent)

    monkeypatch.setattr(Connection, "send", counted)
    monkeypatch.setattr(command, "is_terminal", lambda: True)
    for_one = count_requests()
    for number in range(8):
        run(f"produce t{number} tea")
    assert 0 < count_requests() <= for_one


@pytest.mark.slow
def test_both_commands_reach_all_leaders_of_a_cluster(run, monkeypatch):
    monkeypatch.setattr(command, "is_terminal", lambda: True)
    with Cluster(3) as cluster:
        bootstrap = cluster.bootstrap_servers
        run("topics create t -p 3", bootstrap=bootstrap)
        for partition in range(3):
            run(f"produce t tea -p {partition}", bootstrap=bootstrap)
        run("rollover t", bootstrap=bootstrap)

        _, _, records, _, _, replicas = run("topics list", bootstrap=bootstrap).splitlines()[1].split()
        assert (records, replicas) == ("3", "3")
        assert run("topics purge t -y", bootstrap=bootstrap) == "purged 3 records from t\n"
        assert run("consume t", bootstrap=bootstrap) == ""


@pytest.mark.parametrize(
    ("error", "words"),
    [(BrokerError(ErrorCode.NOT_COORDINATOR, "listing groups"), "can't be named"), (TimeoutError(), "takes too long")],
)
def test_a_purge_says_once_that_it_cant_name_the_readers(run, monkeypatch, error, words):
    async def fail(_):
        raise error

    run("produce t a")
    run("produce u a")
    monkeypatch.setattr(topic_readers.TopicReaders, "_find", fail)
    assert run("topics purge t u", code=1).count(words) == 1


def test_a_purge_by_age_asks_again_for_records_that_the_leader_is_still_getting(run, walrus, monkeypatch):
    fetch_once = counting.fetch_once
    empty = [SimpleNamespace(fetched=0, error=None)]

    async def fetch_late(*arguments):
        return empty.pop() if empty else await fetch_once(*arguments)

    run("topics create t")
    send_aged(walrus, "oun")
    monkeypatch.setattr(counting, "fetch_once", fetch_late)
    assert run("topics purge t -y --older-than 1h") == "purged 1 record from t\n"


async def test_a_refused_size_is_unknown_and_not_zero(tmp_path):
    given = {"authorizer": "standard", "allow_everyone_if_no_acl_found": True}
    async with running_node(tmp_path, **given) as node, walrusmq.Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t")
        assert await listing._find_sizes(admin, {"t": None}) == {"t": 0}

        await admin.create_acls([walrusmq.Acl.allow("User:bob", "describe", cluster=True)])
        assert await listing._find_sizes(admin, {"t": None}) == {}
