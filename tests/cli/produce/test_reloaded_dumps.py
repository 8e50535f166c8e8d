"""``produce`` refuses a dump whose records won't stay, or won't lie beside their keys' next ones."""

import asyncio
import json
import shlex
import time

import pytest
from confluent_kafka import Producer
from support.nodes.embedded import running_node

import walrusmq
from walrusmq.blocking import Admin
from walrusmq.cli import main
from walrusmq.cli.produce import topic_fit
from walrusmq.client import BrokerError


@pytest.fixture
def load(walrus, tmp_path, capsys, monkeypatch):
    """What the command says. It must fail after a warning. The broker counts as one that judges by timestamps."""
    monkeypatch.setattr(topic_fit, "FIRST_TO_COUNT_FROM_WRITING", (999,))

    def load(topic, rows, *options):
        dump = tmp_path / "dump.jsonl"
        dump.write_text("".join(json.dumps({"value": "v", **row}) + "\n" for row in rows))
        before = walrus.records(topic), topics_of(walrus)
        code = main(["produce", topic, "--json", "-i", str(dump), "-b", walrus.bootstrap_servers, *options])

        said = capsys.readouterr().err
        assert code == ("Warning" in said and "--yes" not in options), said
        assert not code or (walrus.records(topic), topics_of(walrus)) == before
        return said

    return load


def topics_of(broker):
    with Admin(broker.bootstrap_servers) as admin:
        return admin.list_topics()


def aged(*days):
    return [{"timestamp": int(time.time() - each * 86_400) * 1000, "key": "k"} for each in days]


def test_old_records_get_one_warning_whose_advice_keeps_them(walrus, load):
    walrus.create_topic("t", retention_ms=10 * 86_400_000)
    assert load("t", aged(0, 8.9)) == load("t", aged(30), "--content-only") == ""

    for topic in "t", "new":
        warning, _ = load(topic, aged(0, 9.1, 30)).splitlines()
        assert "a record is 30d" in warning

        assert main(shlex.split(warning.split("`")[1])[1:]) == 0
        assert load(topic, aged(30)) == ""


@pytest.mark.walrus(log_retention_ms=-1, num_partitions=2, message_max_bytes=1000)
def test_a_new_topic_is_judged_by_the_brokers_defaults_before_it_is_created(walrus, load, tmp_path, capsys):
    assert "Warning" not in load("old", aged(30))
    assert "Warning" in load("keyed", [{"key": f"user-{number}", "partition": 0} for number in range(30)])

    (tmp_path / "large").write_text("x" * 2000)
    for words in (["-i", str(tmp_path / "large"), "--compression", "none"], ["tea", "-p", "2"]):
        assert main(["produce", "new", *words, "-b", walrus.bootstrap_servers]) == 1
    assert topics_of(walrus) == ["old"]


@pytest.mark.parametrize("configs", [{"cleanup_policy": "compact"}, {"message_timestamp_type": "LogAppendTime"}])
def test_a_topic_that_keeps_old_records_causes_no_warning(walrus, load, configs):
    walrus.create_topic("t", retention_ms=86_400_000, **configs)
    assert load("t", aged(30)) == ""


@pytest.mark.parametrize("partitioner", ["murmur2_random", "consistent_random", "fnv1a_random"])
def test_keys_that_meet_another_number_of_partitions_get_a_warning(walrus, load, partitioner):
    walrus.create_topic("source", partitions=3)
    walrus.create_topic("larger", partitions=6)
    producer = Producer({"bootstrap.servers": walrus.bootstrap_servers, "partitioner": partitioner})
    for number in range(60):
        producer.produce("source", "v", f"user-{number}")
    producer.flush()
    rows = [{"key": record.key.decode(), "partition": record.partition} for record in walrus.records("source")]

    assert "--repartition" not in load("same", rows) + load("larger", rows, "--repartition")
    assert "--repartition" in load("larger", rows)
    assert "--repartition" in load("larger", rows, "--yes")
    assert "--repartition" in load("filtered", [row for row in rows if row["partition"] < 2])


def test_an_option_that_the_dump_overrules_is_named(load):
    options = ("--key", "k", "--header", "a=b")
    assert "no effect" not in load("t", [{}], *options)
    assert load("t", [{"key": "own", "headers": {"c": "d"}}, {}], *options).count("has no effect") == 2
    assert "no effect" not in load("t", [{"key": "own", "headers": {"c": "d"}}])


def test_a_record_from_1970_is_old_and_one_without_a_time_isnt(walrus, load):
    walrus.create_topic("t", retention_ms=86_400_000)
    assert load("t", [{"timestamp": -1}, {}]) == ""
    assert "Warning" in load("t", [{"timestamp": 0}])


def test_a_retention_that_cant_be_read_counts_as_a_week(walrus, load, monkeypatch):
    monkeypatch.setattr(topic_fit, "readable_configs", lambda *_: asyncio.sleep(0, {}))
    walrus.create_topic("t")
    assert load("t", aged(6)) == ""
    assert "can't be read, and it may soon" in load("t", aged(7))


def test_empty_keys_may_lie_anywhere(walrus, load):
    walrus.create_topic("t", partitions=2)
    assert load("t", [{"key": "", "partition": index} for index in range(2)]) == ""


async def test_the_settings_of_an_unknown_topic_are_given_up_and_other_errors_are_raised(tmp_path, monkeypatch):
    monkeypatch.setattr(topic_fit, "CONFIG_RETRY_S", 0)
    async with running_node(tmp_path) as node, walrusmq.Admin(node.bootstrap_servers) as admin:
        assert await topic_fit.configs_of(admin, "unknown") == {}
        with pytest.raises(BrokerError, match="INVALID_TOPIC"):
            await topic_fit.configs_of(admin, "no name")
