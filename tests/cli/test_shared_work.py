"""The work of a command grows no faster than its job. These tests count requests and bytes."""

import asyncio
import json
import os
import random
import sys
import time
from collections import Counter

import pytest
from support.timing.counted_work import CountedFiles, counted
from support.waiting import until

from walrusmq import TopicPartition, client
from walrusmq.blocking import Admin, Consumer, Producer
from walrusmq.cli import main
from walrusmq.client.admin.offset_queries import count_spans, time_spans
from walrusmq.client.consumer.fetch_session import BUSY_WAIT_MS
from walrusmq.client.network.connection import Connection
from walrusmq.client.offsets.counting import Span
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from walrusmq.protocol.messages.fetch import FetchRequest
from walrusmq.protocol.messages.share_fetch import ShareFetchRequest


@pytest.fixture
def traffic(monkeypatch):
    """What this process's clients send and receive."""
    counts = Counter()
    send = Connection.send
    receive = Connection.buffer_updated
    made = Connection.connection_made

    def counted_send(connection, request, *arguments, **named):
        counts["requests"] += 1
        counts["fetches"] += isinstance(request, FetchRequest)
        counts[type(request).__name__] += 1
        if isinstance(request, ShareFetchRequest):
            counts["shared partitions"] += sum(len(topic.partitions) for topic in request.topics)
        return send(connection, request, *arguments, **named)

    def counted_receive(connection, nbytes):
        counts["bytes"] += nbytes
        receive(connection, nbytes)

    def counted_made(connection, transport):
        counts["connections"] += 1
        made(connection, transport)

    monkeypatch.setattr(Connection, "connection_made", counted_made)
    monkeypatch.setattr(Connection, "send", counted_send)
    monkeypatch.setattr(Connection, "buffer_updated", counted_receive)
    return counts


@pytest.fixture
def endless_fetches(monkeypatch):
    """Whoever waits for a fetch that finds nothing now waits for longer than a test may take."""
    monkeypatch.setattr("walrusmq.client.consumer.fetch_session.MAX_WAIT_MS", 600_000)
    monkeypatch.setattr("walrusmq.client.consumer.fetcher.MAX_WAIT_MS", 600_000)


async def ask(walrus, request):
    async with client.Admin(walrus.bootstrap_servers) as admin:
        return await admin.ask(request)


def listed_groups(walrus, capsys):
    assert main(["groups", "list", "--json", "-b", walrus.bootstrap_servers]) == 0
    return {row["group"]: row for row in json.loads(capsys.readouterr().out)}


def test_groups_share_the_reads_for_their_lags_and_ages(walrus, capsys, traffic):
    async def send_in_one_step():
        """So the batches are the same on a busy machine. Their number decides that of the fetches."""
        async with client.Producer(walrus.bootstrap_servers) as producer:
            for number in range(partitions * records):
                producer.send_nowait("orders", os.urandom(record_bytes), partition=number % partitions)

    groups, partitions, records, record_bytes = 30, 3, 100, 1000
    walrus.create_topic("orders", partitions=partitions)
    asyncio.run(send_in_one_step())
    with Admin(walrus.bootstrap_servers) as admin:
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


async def test_shared_reads_give_what_they_have_before_the_request_times_out(walrus, monkeypatch):
    async def never_answer(*arguments):
        await asyncio.Event().wait()

    monkeypatch.setattr("walrusmq.client.offsets.counting.fetch_once", never_answer)
    monkeypatch.setattr("walrusmq.client.admin.offset_queries.MAX_TIMEOUT_FRACTION", 0.005)
    walrus.send("orders", "tea")
    span = Span(TopicPartition("orders", 0), 0, 1)

    async with client.Admin(walrus.bootstrap_servers) as admin:
        assert await count_spans(admin, [span], groups=1000) == {span: 1}
        assert await time_spans(admin, [span], groups=1000) == {}


@pytest.mark.timeout(60)
def test_a_seek_or_an_assignment_does_not_wait_for_the_pending_fetch(walrus, traffic, endless_fetches):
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
            if where == partitions[0]:
                traffic.clear()

    assert traffic["MetadataRequest"] == 0, "a lookup lists every partition"


@pytest.mark.parametrize("limit", ["positions.PARTITION_BYTES", "fetcher.MAX_BUFFERED_BYTES"])
async def test_an_assignment_notices_a_new_topic_while_a_full_buffer_stops_the_fetches(walrus, monkeypatch, limit):
    monkeypatch.setattr(f"walrusmq.client.consumer.{limit}", 1)
    first, second = TopicPartition("orders", 0), TopicPartition("orders", 1)
    walrus.create_topic("orders", partitions=2)
    walrus.send("orders", "old", partition=0)

    async with client.Consumer(walrus.bootstrap_servers) as consumer, client.Admin(walrus.bootstrap_servers) as admin:
        await consumer.assign([first])
        await until(lambda: consumer._reader.fetcher.readable)

        await admin.delete_topic("orders")
        await admin.create_topic("orders", partitions=2)
        async with client.Producer(walrus.bootstrap_servers) as producer:
            for value in ("tea", "milk"):
                await producer.send("orders", value, partition=1)

        await consumer.assign([second])
        consumer.seek(second, 1)
        assert (await consumer.getone()).value == b"milk"


async def test_seeks_on_an_idle_consumer_open_only_one_more_connection(walrus, traffic, monkeypatch):
    monkeypatch.setattr("walrusmq.client.consumer.fetch_session.MAX_WAIT_MS", 100)
    where = TopicPartition("orders", 0)
    walrus.send("orders", "tea")

    async with client.Consumer(walrus.bootstrap_servers, "orders") as consumer:
        await consumer.getone()
        (session,) = consumer._reader.fetcher._sessions.values()
        traffic.clear()

        for _ in range(4):
            await until(lambda: session.is_asking and session._pending_wait_ms > BUSY_WAIT_MS)
            consumer.seek(where, 0)
            assert (await consumer.getone()).value == b"tea"

    assert traffic["connections"] == 1


async def test_a_share_consumers_work_for_one_record_does_not_grow_with_the_partitions(walrus, traffic):
    async def count_calls(partitions):
        topic = f"jobs-{partitions}"
        walrus.create_topic(topic, partitions=partitions)
        async with client.Producer(walrus.bootstrap_servers) as producer:
            for number in range(records + 1):
                await producer.enqueue(topic, b"job", partition=number % partitions)

        consumer = client.ShareConsumer(walrus.bootstrap_servers, topic, group=topic, auto_offset_reset="earliest")
        async with consumer:
            consumer.accept(await consumer.getone())
            traffic.clear()
            with counted(CountedFiles()) as work:
                for _ in range(records):
                    consumer.accept(await consumer.getone())

        assert traffic["shared partitions"] <= records + 1, "only those with an acknowledgement"
        return work.calls

    records = 30
    assert await count_calls(40) < 1.5 * await count_calls(4)


@pytest.mark.timeout(60)
@pytest.mark.parametrize("are_deleted", [False, True])
def test_redrive_shares_its_lookups_and_reads_among_partitions(walrus, traffic, endless_fetches, are_deleted):
    partitions, letters = 32, 96
    walrus.create_topic("jobs", partitions=partitions)
    with Producer(walrus.bootstrap_servers, linger_ms=60_000) as producer:
        for number in range(letters):
            origin = {"topic": "jobs", "partition": number % partitions, "offset": number // partitions}
            headers = {f"__dlq.errors.{name}": str(value) for name, value in origin.items()}
            producer.enqueue("jobs", f"job {number}", partition=number % partitions)
            producer.enqueue("dlq.jobs", f"job {number}" if are_deleted else None, headers=headers)
    if are_deleted:
        doomed = [DeleteRecordsPartition(partition_index=index, offset=-1) for index in range(partitions)]
        request = DeleteRecordsRequest(topics=[DeleteRecordsTopic(name="jobs", partitions=doomed)], timeout_ms=30_000)
        asyncio.run(ask(walrus, request))

    traffic.clear()
    without_headers = ["--yes"] if are_deleted else []
    assert main(["redrive", "dlq.jobs", *without_headers, "-b", walrus.bootstrap_servers]) == 0

    assert traffic["ListOffsetsRequest"] < partitions
    assert traffic["MetadataRequest"] < partitions
    assert traffic["bytes"] < 1000 * letters

    values = Counter(record.value for record in walrus.records("jobs"))
    assert values == {b"job %d" % number: 1 if are_deleted else 2 for number in range(letters)}


def test_a_partition_that_cannot_be_read_together_with_others_stops_only_its_own_letters(walrus, capsys):
    walrus.create_topic("jobs", partitions=3)
    with (
        Producer(walrus.bootstrap_servers) as producer,
        Producer(walrus.bootstrap_servers, transactional_id="t") as open_,
    ):
        open_.begin_transaction()
        for index, sender in enumerate((producer, producer, open_)):
            sender.send("jobs", f"job {index}", partition=index)
            origin = {"topic": "jobs", "partition": index, "offset": 0}
            producer.send("dlq.jobs", None, headers={f"__dlq.errors.{key}": str(at) for key, at in origin.items()})

        assert main(["redrive", "dlq.jobs", "-b", walrus.bootstrap_servers]) == 1
        open_.abort_transaction()

    printed = capsys.readouterr()
    assert "sent 2 letters to jobs" in printed.out
    assert "an open transaction hides offset 0 of jobs-2" in printed.err


def test_produce_and_skip_yield_to_the_event_loop_between_few_records(walrus, tmp_path, monkeypatch):
    def counted_accept(*arguments):
        accepted[steps] += 1
        return accept(*arguments)

    def counted_step(handle):
        nonlocal steps
        steps += 1
        run(handle)

    steps, records = 0, 1500
    accepted = Counter()
    accept, run = client.Producer._add, asyncio.Handle._run
    monkeypatch.setattr(client.Producer, "_add", counted_accept)
    monkeypatch.setattr(asyncio.Handle, "_run", counted_step)

    lines = tmp_path / "lines"
    lines.write_text("tea\n" * records)
    assert main(["produce", "orders", "--key", "k", "--input", str(lines), "-b", walrus.bootstrap_servers]) == 0

    with Admin(walrus.bootstrap_servers) as admin:
        admin.reset_group("billing", "earliest", "orders")
    assert (
        main(["groups", "skip", "billing", "-o", str(records - 1), "--wait", "0", "-b", walrus.bootstrap_servers]) == 0
    )

    assert accepted.total() == 2 * records
    assert max(accepted.values()) <= 250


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
