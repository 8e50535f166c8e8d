"""``walrusmq redrive``, with the dead letters of `Consumer.process` and of share groups."""

import asyncio
import json

import pytest
from support.clients.kit import values_in
from support.waiting import PATIENCE_S, eventually, until

from walrusmq.blocking import Admin, Producer, ShareConsumer
from walrusmq.cli import main
from walrusmq.cli.redrive import run as redrive
from walrusmq.cli.redrive.progress import Progress
from walrusmq.client import Acl, Consumer
from walrusmq.protocol.cursors import REDRIVE_CURSOR
from walrusmq.testing import Broker


@pytest.fixture
def run(broker, capsys):
    def run(topic, *words, code=0):
        capsys.readouterr()
        found = main(["redrive", f"dlq.{topic}", *words, "-b", broker.bootstrap_servers])
        said = capsys.readouterr()
        assert found == code, said.err
        return said

    return run


def contents(broker: Broker, topic: str) -> list[tuple]:
    return sorted((each.partition, each.key, each.value, each.headers) for each in broker.records(topic))


def write_letters(broker: Broker, topic: str, /, *values: str, **origin: str) -> None:
    headers = {
        f"dead-letter-{name}": text
        for name, text in {"topic": topic, "partition": "0", "offset": "0", **origin}.items()
    }
    with Producer(broker.bootstrap_servers) as producer:
        for value in values:
            producer.send(f"dlq.{topic}", value, headers=headers)


def test_the_letters_of_process_return_as_they_were_and_only_once(broker, run):
    async def fail_all():
        async with Consumer(broker.bootstrap_servers, "orders", group="billing") as consumer:
            await consumer.process(fail, retries=0, dead_letter="dlq.orders", until="end")

    async def fail(record):
        raise ValueError("no")

    broker.create_topic("orders", partitions=2)
    with Producer(broker.bootstrap_servers) as producer:
        producer.send("orders", "a", key="k", partition=1, headers=[("trace", "1"), ("dead-letter-topic", "earlier")])
        producer.send("orders", None, key="gone", partition=0)
    before = contents(broker, "orders")
    asyncio.run(fail_all())
    said = run("orders", "--dry-run")
    assert said.out == "would send 2 letters to orders\n"
    assert "gets these records again" not in said.err  # no other group reads the topic
    assert contents(broker, "orders") == before
    assert run("orders", "--max", "1").out == "sent 1 letter to orders\n"
    assert json.loads(run("orders", "--json").out)["sent"] == {"orders": 1}
    assert run("orders").out == "sent no letters\n"
    assert contents(broker, "orders") == sorted(2 * before)


@pytest.mark.parametrize("has_copy", [False, True])
def test_the_letters_of_a_share_group_return_with_their_records_headers(broker, run, has_copy):
    topic = f"jobs-{has_copy}"
    with Producer(broker.bootstrap_servers) as producer, Admin(broker.bootstrap_servers) as admin:
        for value in "abc":
            producer.send(topic, value, key="k", headers={"trace": value})
        admin.create_topic(f"dlq.{topic}", configs={"errors.deadletterqueue.group.enable": "true"})
        configs = {"topic.name": f"dlq.{topic}", "copy.record.enable": str(has_copy).lower()}
        configs = {f"errors.deadletterqueue.{name}": text for name, text in configs.items()}
        admin.alter_group_configs(topic, {**configs, "share.auto.offset.reset": "earliest"})
        with ShareConsumer(broker.bootstrap_servers, topic, group=topic) as consumer:
            for _ in range(3):
                job = consumer.getone()
                (consumer.accept if job.value == b"b" else consumer.reject)(job)
        eventually(lambda: len(broker.records(f"dlq.{topic}")) == 2, PATIENCE_S)
        run(topic)
        assert [(each.key, each.value, each.header("trace")) for each in broker.records(topic)[3:]] == [
            (b"k", b"a", b"a"),
            (b"k", b"c", b"c"),
        ]

        admin.reset_group(REDRIVE_CURSOR, "earliest", f"dlq.{topic}")
        admin.delete_topic(topic)
        admin.create_topic(topic)
        said = run(topic, code=0 if has_copy else 1)
        assert values_in(broker, topic) == ([b"a", b"c"] if has_copy else [])
        assert has_copy or f"it has no copy of its record, and offset 0 of {topic}-0 is gone" in said.err


def test_a_job_that_a_queue_has_given_up_returns_without_any_config(broker, run):
    broker.send("chores", "dishes", key="k")
    with ShareConsumer(broker.bootstrap_servers, "chores", group="helpers") as consumer:
        for _ in range(5):
            consumer.release(consumer.getone())
        broker.wait_for_records("dlq.share.chores", 1)

        assert run("share.chores").out == "sent 1 letter to chores\n"
        job = consumer.getone()
        assert (job.key, job.value, job.delivery_count) == (b"k", b"dishes", 1)


def test_an_interrupted_run_resumes_and_no_run_passes_its_first_end(broker, run, monkeypatch):
    broker.create_topic("busy")
    write_letters(broker, "busy", *"abcde")
    commit, commits = Progress.commit, []

    async def fail_once(*arguments):
        commits.append(arguments)
        if len(commits) == 3:
            raise KeyboardInterrupt
        if len(commits) == 5:
            write_letters(broker, "busy", "failed again")
        await commit(*arguments)

    monkeypatch.setattr(redrive, "DEAD_LETTERS_PER_COMMIT", 1)
    monkeypatch.setattr(Progress, "commit", fail_once)
    run("busy", code=130)
    run("busy")
    assert b"".join(values_in(broker, "busy")) == b"abbcde"


@pytest.mark.parametrize(
    ("origin", "value", "why"),
    [
        ({"topic": "nowhere"}, "x", "its topic nowhere doesn't exist"),
        ({"topic": "no name\x1b"}, "x", "doesn't exist"),
        ({"topic": ""}, "x", "doesn't exist"),
        ({"topic": "__consumer_offsets"}, "x", "is internal"),
        ({"partition": "-1"}, "x", "dead-letter-partition isn't a number"),
        (None, "x", "no header says where it came from"),
        ({}, "".join(map(str, range(2000))), "MESSAGE_TOO_LARGE"),
    ],
    ids=["deleted", "invalid", "empty", "internal", "partition", "plain", "large"],
)
def test_a_letter_that_cannot_be_sent_is_passed_only_with_skip(broker, run, request, origin, value, why):
    topic = f"bad-{request.node.callspec.id}"
    broker.create_topic(topic, max_message_bytes=1000)
    write_letters(broker, topic, "a")
    if origin is None:
        broker.send(f"dlq.{topic}", value)
    else:
        write_letters(broker, topic, value, **origin)
    for _ in range(2):
        said = run(topic, "--json", code=1)
        assert why in said.err
        assert "\x1b" not in said.err
        assert json.loads(said.out)["stopped_at"] == [{"partition": 0, "offset": 1}]
    write_letters(broker, topic, "b")
    assert run(topic, "--skip").out == f"sent 1 letter to {topic}, passing over 1\n"
    assert values_in(broker, topic) == [b"a", b"b"]


def test_a_refused_letter_is_tried_alone_so_that_the_later_ones_are_not_sent_at_each_run(broker, run):
    broker.create_topic("small", max_message_bytes=1000)
    write_letters(broker, "small", "a", "".join(map(str, range(2000))), "b")
    run("small", code=1)
    sent = values_in(broker, "small")
    run("small", code=1)
    assert values_in(broker, "small") == sent


def test_a_cursor_beyond_an_open_transaction_does_not_start_over(broker, run):
    broker.create_topic("open")
    write_letters(broker, "open", "a")
    run("open")
    with Producer(broker.bootstrap_servers, transactional_id="letters") as producer, producer.transaction():
        producer.send("dlq.open", "unfinished")
        with Admin(broker.bootstrap_servers) as admin:
            admin.reset_group(REDRIVE_CURSOR, admin.find_offsets("dlq.open"))
        assert run("open").out == "sent no letters\n"


def test_a_record_behind_an_open_transaction_is_not_passed_over_as_gone(broker, run):
    broker.create_topic("held")
    with Producer(broker.bootstrap_servers, transactional_id="holder") as producer, producer.transaction():
        producer.send("held", "job")
        origin = {"topic": "held", "partition": "0", "offset": "0"}
        with Producer(broker.bootstrap_servers) as plain:
            plain.send("dlq.held", None, headers={f"__dlq.errors.{name}": text for name, text in origin.items()})
        assert "open transaction" in run("held", "--skip", code=1).err
    eventually(lambda: values_in(broker, "held") == [b"job"], PATIENCE_S)
    assert run("held").out == "sent 1 letter to held\n"


def test_missing_rights_stop_a_run_without_passing_or_repeating_a_letter(capsys):
    def run(code):
        assert main(["redrive", "dlq.t", "--skip", "-b", broker.bootstrap_servers]) == code
        return capsys.readouterr().err

    with Broker(authorizer="standard", allow_everyone_if_no_acl_found=True) as broker:
        broker.create_topic("t"), broker.create_topic("other")
        write_letters(broker, "t", "a", "b")
        write_letters(broker, "t", "c", topic="other")
        with Admin(broker.bootstrap_servers) as admin:
            admin.create_acls([Acl.allow("ANONYMOUS", "describe", group=REDRIVE_CURSOR)])
            assert "GROUP_AUTHORIZATION_FAILED" in run(1)
            assert values_in(broker, "t") == []
            admin.create_acls([Acl.allow("ANONYMOUS", "read", group=REDRIVE_CURSOR)])
            for user in ("somebody", "ANONYMOUS"):  # first it may not even describe the topic
                admin.create_acls([Acl.allow(user, "read", topic="other")])
                assert "offset 2 of dlq.t-0 can't be sent back" in run(1)
            admin.create_acls([Acl.allow("ANONYMOUS", "write", topic="other")])
        run(0)
        assert (values_in(broker, "t"), values_in(broker, "other")) == ([b"a", b"b"], [b"c"])


def test_a_topic_without_letters_gets_no_cursor(broker, run):
    broker.send("dlq.mistaken", "an ordinary record")
    assert "dlq.mistaken may be no dead-letter topic" in run("mistaken", code=1).err
    with Admin(broker.bootstrap_servers) as admin:
        assert "dlq.mistaken" not in {where.topic for where in admin.group_offsets(REDRIVE_CURSOR)}


def test_a_compacted_topic_keeps_its_newer_values_and_deletions_unless_that_is_allowed(broker, run):
    broker.create_topic("table", cleanup_policy="compact")
    with Producer(broker.bootstrap_servers) as producer:
        for key in ("moved", "erased", "same"):
            producer.send("table", "old", key=key)
        producer.send("table", "new", key="moved")
        producer.send("table", None, key="erased")

        for offset, key in (("1", "erased"), ("0", "moved"), ("0", "compacted away"), ("2", "same")):
            origin = {"dead-letter-topic": "table", "dead-letter-partition": "0", "dead-letter-offset": offset}
            for topic in ("dlq.table", "dlq.table-again"):
                producer.send(topic, "old", key=key, headers=origin)

    assert "--overwrite" in run("table", "--dry-run", code=1).err
    assert run("table", code=1).out == "sent no letters\n"
    assert run("table", "--skip").out == "sent 1 letter to table, passing over 3\n"
    latest = {record.key: record.value for record in broker.records("table")}
    assert latest == {b"moved": b"new", b"erased": None, b"same": b"old"}

    assert run("table-again", "--overwrite").out == "sent 4 letters to table\n"


def test_the_letters_of_spring_and_connect_return_and_the_groups_that_get_them_are_named(broker, run):
    spring = {
        "kafka_dlt-exception-message": "no",
        "kafka_dlt-original-topic": "java",
        "kafka_dlt-original-consumer-group": "spring",
        "kafka_dlt-original-partition": (1).to_bytes(4),
        "kafka_dlt-original-offset": (7).to_bytes(8),
    }
    connect = {
        "__connect.errors.topic": "java",
        "__connect.errors.partition": "2",
        "__connect.errors.offset": "7",
        "__connect.errors.connector.name": "sink",
        "__connect.errors.stage": "VALUE_CONVERTER",
    }
    broker.create_topic("java", partitions=3)
    with Producer(broker.bootstrap_servers) as producer, Admin(broker.bootstrap_servers) as admin:
        producer.send("dlq.java", "spring", headers={"trace": "1", **spring})
        producer.send("dlq.java", "connect", headers=connect)
        for group in ("connect-sink", "spring"):
            admin.reset_group(group, "earliest", "java")

    assert "again, including connect-sink. " in run("java", "--group", "spring", code=1).err
    assert "again, including spring. " in run("java", "--group", "connect-sink", code=1).err
    run("java", "--yes")
    assert contents(broker, "java") == [(1, None, b"spring", (("trace", b"1"),)), (2, None, b"connect", ())]


def test_a_letter_of_springs_retry_topics_returns_without_its_count_of_attempts(broker, run):
    headers = {
        "trace": "1",
        "kafka_original-topic": "retried",
        "kafka_original-partition": (2).to_bytes(4),
        "kafka_original-offset": (7).to_bytes(8),
        "kafka_dlt-original-consumer-group": "billing",
        "retry_topic-attempts": (4).to_bytes(4),
        "kafka_exception-message": "no",
        "kafka_key-exception-fqcn": "Failed",
    }
    broker.create_topic("retried", partitions=3)
    with Producer(broker.bootstrap_servers) as producer:
        producer.send("dlq.retried", "order", headers=headers)

    run("retried")

    assert contents(broker, "retried") == [(2, None, b"order", (("trace", b"1"),))]


def test_letters_go_to_another_topic_even_if_their_origin_is_gone_or_unknown(broker, run):
    write_letters(broker, "former", "a")
    broker.send("dlq.former", "b")
    assert "there is no topic retries" in run("former", "--to", "retries", code=1).err
    assert "another topic" in run("former", "--to", "dlq.former", code=2).err

    broker.create_topic("retries")
    assert run("former", "--to", "retries").out == "sent 2 letters to retries\n"
    assert contents(broker, "retries") == [(0, None, b"a", ()), (0, None, b"b", ())]


def test_keys_whose_topic_has_grown_get_a_warning(broker, run):
    broker.create_topic("grown", partitions=1)
    origin = {"dead-letter-topic": "grown", "dead-letter-partition": "0", "dead-letter-offset": "0"}
    with Producer(broker.bootstrap_servers) as producer:
        for number in range(10):
            producer.send("dlq.grown", "value", key=str(number), headers=origin)
    assert "--repartition" not in run("grown", "--dry-run").err

    assert main(["topics", "alter", "grown", "--partitions", "3", "-b", broker.bootstrap_servers]) == 0
    assert "--repartition" in run("grown", "--dry-run").err


def test_a_retry_topic_returns_each_given_up_record_once_and_no_other(broker, run, monkeypatch, caplog):
    monkeypatch.setattr("walrusmq.client.consumer.dead_letters.LAST_WAIT_S", 0.001)
    failures = {b"once": 1, b"bad": 99, b"just in time": 19, b"worse": 99}

    async def handle(record):
        failures[record.value] -= 1
        if failures[record.value] >= 0:
            raise ValueError("no")

    async def work():
        async with Consumer(broker.bootstrap_servers, "jobs", "dlq.jobs") as consumer:
            running = asyncio.create_task(consumer.process(handle, dead_letter="dlq.jobs"))
            await until(lambda: caplog.text.count("failed for good") == 2 and failures[b"just in time"] < 0)
            consumer.stop_processing()
            await running

    broker.create_topic("dlq.jobs")
    with Producer(broker.bootstrap_servers) as producer:
        for value in failures:
            producer.send("jobs", value, headers={"trace": "1"})
    asyncio.run(work())
    write_letters(broker, "jobs", "of another service")

    assert run("jobs", "--dry-run", "--all-copies").out == "would send 61 letters to jobs\n"
    assert run("jobs", "--max", "1").out == "sent 1 letter to jobs\n"
    assert run("jobs").out == "sent 2 letters to jobs\n"
    assert run("jobs").out == "sent no letters\n"

    returned = [(record.value, record.headers) for record in broker.records("jobs")[4:]]
    assert returned == [(b"bad", (("trace", b"1"),)), (b"worse", (("trace", b"1"),)), (b"of another service", ())]


def test_the_unmarked_copies_of_an_older_client_are_told_apart_by_their_origins(broker, run):
    def origin(topic):
        return [("dead-letter-topic", topic), ("dead-letter-partition", "0"), ("dead-letter-offset", "0")]

    broker.create_topic("older"), broker.create_topic("plain")
    with Producer(broker.bootstrap_servers) as producer:
        producer.send("dlq.older", "handled", headers=origin("older"))
        producer.send("dlq.older", "of another service", headers=origin("plain"))
        for rounds in range(20):
            producer.send("dlq.older", "given up", headers=origin("older") + origin("dlq.older") * rounds)
        producer.send("dlq.older", "handled", headers=origin("older"))

    said = run("older")
    assert (said.out, "Left out 21 records" in said.err) == ("sent 1 letter to older, 1 letter to plain\n", True)
    assert [record.value for record in broker.records("older")] == [b"given up"]
    assert run("older").out == "sent no letters\n"


def fail_in_turn(broker: Broker, topic: str, *, rounds: int) -> None:
    """Make letters of "good" and "bad". Then another consumer reads them ``rounds`` times, and handles "good"."""

    async def handle(record):
        if record.topic == topic or record.value == b"bad":
            raise ValueError("no")

    async def work():
        for name in topic, *[f"dlq.{topic}"] * rounds:
            async with Consumer(broker.bootstrap_servers, name, group=name) as consumer:
                await consumer.process(handle, dead_letter=f"dlq.{topic}", until="end")

    broker.send(topic, "bad")
    broker.send(topic, "good")
    asyncio.run(work())


def test_the_letters_that_a_worker_of_its_own_has_retried_are_left_out(broker, run, monkeypatch):
    monkeypatch.setattr("walrusmq.client.consumer.dead_letters.LAST_WAIT_S", 0.001)
    monkeypatch.setattr("walrusmq.cli.redrive.retry_topics.MAX_SURVEYED_OFFSETS", 3)
    fail_in_turn(broker, "worked", rounds=19)

    run("worked")

    assert values_in(broker, "worked")[2:] == [b"bad"]


@pytest.mark.parametrize("is_marked", [False, True])
def test_one_run_over_a_dead_letter_topic_keeps_no_letter_from_returning(broker, run, monkeypatch, is_marked):
    topic = f"rerun-{is_marked}"
    if not is_marked:
        monkeypatch.setattr("walrusmq.client.consumer.dead_letters.DeadLetters.is_retry_topic", lambda _: False)
    fail_in_turn(broker, topic, rounds=1)
    write_letters(broker, topic, "later")

    run(topic)

    assert sorted(values_in(broker, topic)[2:]) == [b"bad", b"good", b"later"]


def test_a_letter_of_another_program_returns_although_it_has_a_copys_headers(broker, run):
    passed_on = {"dead-letter-topic": "upstream", "dead-letter-retry-at": "1"}
    own = {"__connect.errors.topic": "sunk", "__connect.errors.partition": "0", "__connect.errors.offset": "0"}
    broker.create_topic("sunk")
    broker.send("dlq.sunk", "order", headers=passed_on | own)

    assert run("sunk").out == "sent 1 letter to sunk\n"
