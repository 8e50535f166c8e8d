"""The work of a command grows no faster than its job. These tests count requests and bytes."""

import json
import os
import random
import sys
import time
from collections import Counter

import pytest

from walrusmq import TopicPartition
from walrusmq.blocking import Admin, Consumer, Producer
from walrusmq.cli import main
from walrusmq.client.network.connection import Connection
from walrusmq.protocol.messages.fetch import FetchRequest


@pytest.fixture
def traffic(monkeypatch):
    """What this process's clients send and receive."""
    counts = Counter()
    send = Connection.send
    receive = Connection.buffer_updated

    def counted_send(connection, request, *arguments, **named):
        counts["requests"] += 1
        counts["fetches"] += isinstance(request, FetchRequest)
        return send(connection, request, *arguments, **named)

    def counted_receive(connection, nbytes):
        counts["bytes"] += nbytes
        receive(connection, nbytes)

    monkeypatch.setattr(Connection, "send", counted_send)
    monkeypatch.setattr(Connection, "buffer_updated", counted_receive)
    return counts


@pytest.fixture
def endless_fetches(monkeypatch):
    """Whoever waits for a fetch that finds nothing now waits for longer than a test may take."""
    monkeypatch.setattr("walrusmq.client.consumer.fetch_session.MAX_WAIT_MS", 600_000)
    monkeypatch.setattr("walrusmq.client.consumer.fetcher.MAX_WAIT_MS", 600_000)


def listed_groups(walrus, capsys):
    assert main(["groups", "list", "--json", "-b", walrus.bootstrap_servers]) == 0
    return {row["group"]: row for row in json.loads(capsys.readouterr().out)}


def test_groups_share_the_reads_for_their_lags_and_ages(walrus, capsys, traffic):
    groups, partitions, records, record_bytes = 30, 3, 100, 1000
    walrus.create_topic("orders", partitions=partitions)
    with Admin(walrus.bootstrap_servers) as admin, Producer(walrus.bootstrap_servers, linger_ms=60_000) as producer:
        for number in range(partitions * records):
            producer.enqueue("orders", os.urandom(record_bytes), partition=number % partitions)
        producer.flush()
        for group in range(groups):
            admin.reset_group(f"job-{group}", {TopicPartition("orders", index): group for index in range(partitions)})

    traffic.clear()
    rows = listed_groups(walrus, capsys)

    assert [rows[f"job-{group}"]["lag"] for group in range(groups)] == [
        partitions * (records - group) for group in range(groups)
    ]
    assert None not in [row["lag_seconds"] for row in rows.values()]
    assert traffic["bytes"] < 3 * partitions * records * record_bytes
    assert traffic["requests"] < 2 * groups + 40


def test_shared_reads_give_each_group_its_own_lag_and_age_among_transactions(walrus, capsys):
    chance = random.Random(7)
    where = TopicPartition("orders", 0)
    hour_ms = 3_600_000
    now_ms = int(time.time() * 1000)
    walrus.create_topic("orders")

    hours_of = {}
    with Producer(walrus.bootstrap_servers, transactional_id="shop") as producer:
        for _ in range(10):
            producer.begin_transaction()
            hours = [chance.randrange(1, 100) for _ in range(chance.randrange(1, 4))]
            sent = [producer.enqueue("orders", b"tea", timestamp_ms=now_ms - age * hour_ms) for age in hours]
            producer.flush()
            if chance.random() < 0.4:
                producer.abort_transaction()
            else:
                producer.commit_transaction()
                hours_of |= {each.result().offset: age for each, age in zip(sent, hours, strict=True)}

    starts = range(max(hours_of) + 2)
    with Admin(walrus.bootstrap_servers) as admin:
        for start in starts:
            admin.reset_group(f"at-{start}", {where: start})
    with Consumer(walrus.bootstrap_servers, "orders") as consumer:
        walrus.wait_for(lambda: consumer.end_offsets([where])[where] > sent[-1].result().offset + 1)

    rows = listed_groups(walrus, capsys)

    for start in starts:
        unread = [age for offset, age in hours_of.items() if offset >= start]
        assert rows[f"at-{start}"]["lag"] == len(unread)
        assert rows[f"at-{start}"]["lag_seconds"] // 3600 == (unread[0] if unread else 0)


@pytest.mark.timeout(60)
def test_a_seek_or_an_assignment_does_not_wait_for_the_pending_fetch(walrus, endless_fetches):
    partitions = [TopicPartition("orders", index) for index in range(8)]
    walrus.create_topic("orders", partitions=len(partitions))
    with Producer(walrus.bootstrap_servers) as producer:
        for where in partitions:
            producer.send("orders", str(where), partition=where.partition)

    with Consumer(walrus.bootstrap_servers) as consumer:
        for where in partitions:
            consumer.assign([where])
            assert consumer.getone().value == str(where).encode()
            consumer.seek(where, 0)
            assert consumer.getone().value == str(where).encode()


@pytest.mark.timeout(60)
def test_redrive_reads_each_partition_once_for_letters_that_take_turns(walrus, traffic, endless_fetches):
    partitions, letters = 4, 200
    walrus.create_topic("jobs", partitions=partitions)
    with Producer(walrus.bootstrap_servers, linger_ms=60_000) as producer:
        for number in range(letters):
            origin = {"topic": "jobs", "partition": number % partitions, "offset": number // partitions}
            headers = {f"__dlq.errors.{name}": str(value) for name, value in origin.items()}
            producer.enqueue("jobs", f"job {number}", partition=number % partitions)
            producer.enqueue("dlq.jobs", None, headers=headers)

    traffic.clear()
    assert main(["redrive", "dlq.jobs", "-b", walrus.bootstrap_servers]) == 0

    assert len(walrus.records("jobs")) == 2 * letters
    assert traffic["requests"] < letters


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["consume", "orders", "--key", "nobody"], "read "),
        (["groups", "skip", "billing", "--offset", "1", "--wait", "0"], "reading orders-0"),
        (["redrive", "orders", "--to", "other"], "orders-0: "),
    ],
)
def test_long_work_shows_progress_only_on_a_terminal(walrus, capsys, monkeypatch, words, text):
    monkeypatch.setattr("walrusmq.cli.output.progress.BAR_AFTER_S", 0)
    monkeypatch.setattr("walrusmq.cli.consume.progress.UPDATE_S", 0)
    walrus.create_topic("other")
    for number in range(3):
        walrus.send("orders", f"order {number}")

    for is_terminal in (False, True):
        with Admin(walrus.bootstrap_servers) as admin:
            for group in ("billing", "walrusmq-redrive"):
                admin.reset_group(group, "earliest", "orders")
        monkeypatch.setattr(sys.stderr, "isatty", lambda is_terminal=is_terminal: is_terminal)
        monkeypatch.setenv("TERM", "xterm")

        assert main([*words, "-b", walrus.bootstrap_servers]) == 0

        assert (text in capsys.readouterr().err) == is_terminal
