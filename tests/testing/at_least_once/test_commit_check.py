"""``assert_at_least_once`` tells losing services from safe ones, and never passes without a verdict."""

import asyncio
import threading
import warnings
from contextlib import ExitStack, closing

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from kafka import KafkaProducer
from support.clients.kit import values_in
from support.clients.services import AUTO_COMMIT, Service, running_service
from support.waiting import PATIENCE_S

from walrusmq import client
from walrusmq.testing import Broker
from walrusmq.testing.at_least_once.commit_check import CommitCheck
from walrusmq.testing.nodes.local_broker import LocalBroker

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:the group .* starts at the end")]

SHORT_S = 0.3
TRANSACTIONAL = {"transactional.id": "billing-1"}


@pytest.fixture
def broker(walrus):
    return with_topics(walrus)


def with_topics(broker):
    for topic in ("orders", "invoices", "audit"):
        broker.create_topic(topic, partitions=2)
    return broker


def check(broker, count=1, **arguments):
    with broker.assert_at_least_once("billing", **{"hold_for": SHORT_S, **arguments}):
        for _ in range(count):
            broker.send("orders", b"42", partition=1)


def loss(broker, **arguments):
    """The message of a check that finds a loss. It ends as soon as it does, so it can be patient."""
    with pytest.raises(AssertionError, match="loses records") as failure:
        check(broker, hold_for=PATIENCE_S, **arguments)
    return str(failure.value)


def waits(service, record):
    service.wait_for(service.write(record))


def waits_and_commits(service, record):
    waits(service, record)
    service.commit(record)


def commits_and_waits(service, record):
    service.commit(record)
    waits(service, record)


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_timer_that_commits_is_found_and_the_output_is_let_through(broker, protocol):
    with running_service(broker, waits, {"group.protocol": protocol, **AUTO_COMMIT}):
        lines = [" ".join(line.split()) for line in loss(broker).splitlines()]
        assert lines[1:5] == [
            "record: b'42' at offset 0 of orders-1",
            "commit: offset 1 of orders-1",
            "not stored: b'42' for 'invoices', from 'rdkafka'",
            "library: confluent-kafka",
        ]
        assert broker.wait_for_records("invoices")[0].value == b"42"


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_service_that_waits_passes_even_without_retries(broker, protocol):
    with running_service(broker, waits_and_commits, {"group.protocol": protocol}, {"retries": 0}):
        check(broker)
        check(broker)
        assert values_in(broker, "invoices") == [b"42", b"42"]


def test_a_cluster_gives_both_verdicts(walrus_cluster):
    with_topics(walrus_cluster)
    with running_service(walrus_cluster, waits_and_commits):
        check(walrus_cluster)
    with running_service(walrus_cluster, commits_and_waits):
        loss(walrus_cluster)
    with pytest.raises(RuntimeError, match="call this on the cluster"):
        check(walrus_cluster.brokers[0])


@pytest.mark.parametrize("topics", [None, "invoices"])
def test_output_without_acknowledgements_is_found_and_not_dropped(broker, topics):
    with running_service(broker, waits_and_commits, producer={"acks": 0}):
        loss(broker, topics=topics)
        broker.wait_for_records("invoices")


def test_topics_finds_the_output_that_a_service_does_not_wait_for(broker):
    with running_service(broker, forgets_the_first):
        check(broker, topics=["invoices"])
        assert "for 'audit'" in loss(broker, topics="audit")


def test_a_commit_after_the_service_has_given_up_on_its_output_is_a_loss(broker):
    with running_service(broker, waits_and_commits, producer={"retries": 0}):
        loss(broker, topics="invoices")


def test_an_earlier_record_does_not_hide_a_loss(broker):
    may_commit = threading.Event()

    def handle(service, record):
        may_commit.wait(PATIENCE_S)
        commits_and_waits(service, record) if record.value() == b"42" else waits_and_commits(service, record)

    with running_service(broker, handle):
        broker.wait_until_reading("billing")
        broker.send("orders", b"earlier", partition=1)
        threading.Timer(SHORT_S, may_commit.set).start()
        assert "record:     b'42'" in loss(broker)


def test_the_tests_own_producer_may_send_the_input(broker):
    producer = Producer({"bootstrap.servers": broker.bootstrap_servers})
    with running_service(broker, waits_and_commits), broker.assert_at_least_once("billing", hold_for=SHORT_S):
        for value in (b"1", b"2"):
            producer.produce("orders", value)
            assert producer.flush(PATIENCE_S) == 0
    assert sorted(values_in(broker, "invoices")) == [b"1", b"2"]


@pytest.mark.parametrize("is_safe", [True, False])
def test_a_transactions_output_counts_only_once_it_commits(broker, is_safe):
    def handle(service, record):
        producer, consumer = service.producer, service.consumer
        producer.init_transactions()
        producer.begin_transaction()
        waits(service, record)
        if is_safe:
            offsets = consumer.position(consumer.assignment())
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
        else:
            service.commit(record)
        producer.commit_transaction()

    with running_service(broker, handle, producer=TRANSACTIONAL):
        assert check(broker) is None if is_safe else "transaction that is still open" in loss(broker)
        assert broker.wait_for_records("invoices")[0].value == b"42"


def test_a_share_group_gives_both_verdicts(broker):
    with running_service(broker, waits, is_shared=True):
        check(broker)
    with running_service(broker, Service.write, is_shared=True):
        assert "the record was acknowledged" in loss(broker)


def exits(service, record):
    service.is_over.set()


def writes_and_exits(service, record):
    service.write(record)
    service.is_over.set()


@pytest.mark.parametrize(
    ("handle", "arguments", "message"),
    [
        (Service.commit, {}, "committed b'42' at offset 0 of orders-1, but wrote nothing to Kafka"),
        (lambda *_: None, {"timeout": 2}, "wrote nothing to Kafka within 2 s"),
        (waits_and_commits, {"topics": "audit"}, "wrote nothing to 'audit'.*Other output went to 'invoices'"),
        (waits_and_commits, {"topics": "invoices audit", "timeout": 2}, "may wait for its output to 'invoices'"),
        (waits, {}, "hasn't committed b'42'.*never commits, or needs a hold_for of more than 0.3 s"),
        (exits, {}, "is dead: it has disconnected, and wrote nothing"),
        (writes_and_exits, {}, "is dead: it has disconnected, and never committed"),
    ],
)
def test_it_never_passes_in_vain(monkeypatch, handle, arguments, message):
    for name in ("DEAD_S", "LATE_OUTPUT_S", "PROMPT_S") if handle is waits else ("DEAD_S", "LATE_OUTPUT_S"):
        monkeypatch.setattr(f"walrusmq.testing.at_least_once.commit_check.{name}", SHORT_S)
    with LocalBroker() as broker, running_service(with_topics(broker), handle):
        topics = arguments["topics"].split() if "topics" in arguments else None
        with pytest.raises(AssertionError, match=f"nothing was checked: .*({message})"):
            check_in_process(broker, topics, arguments.get("timeout", PATIENCE_S))


def test_it_fails_without_a_service_or_without_a_record(broker):
    with pytest.raises(AssertionError, match=r"isn't reading after 0\.3 s: there is no group 'billing'"):
        check(broker, timeout=SHORT_S)
    with running_service(broker, waits_and_commits):
        broker.wait_until_reading("billing")
        failing = pytest.raises(AssertionError, match=r"got no record.* send one to 'orders'")
        with failing, broker.assert_at_least_once("billing", timeout=2):
            broker.send("audit", b"42")


def test_an_error_in_the_block_comes_out_and_ends_the_hold(broker):
    with running_service(broker, waits_and_commits):
        failing = pytest.raises(AssertionError, match=r"(?s)'invoices' had 0 of 1.*holds back")
        with failing, broker.assert_at_least_once("billing"):
            broker.send("orders", b"42")
            broker.wait_for_records("invoices", timeout=SHORT_S)
        broker.wait_for_records("invoices")


async def test_a_service_in_the_tests_event_loop_is_checked(broker):
    async def serve():
        servers = broker.bootstrap_servers
        quick = {"auto_commit_interval_ms": 50, "heartbeat_interval_ms": 50}
        consumer = client.Consumer(servers, "orders", group="billing", **quick)
        async with client.Producer(servers) as producer, consumer:
            async for record in consumer:
                await producer.send("invoices", record.value)

    async def check_for_long():
        async with broker.assert_at_least_once("billing", hold_for=100):
            broker.send("orders", b"43")

    service = asyncio.create_task(serve())
    with pytest.raises(AssertionError, match="async with"):
        check(broker, timeout=SHORT_S)
    async with broker.assert_at_least_once("billing", hold_for=SHORT_S):
        broker.send("orders", b"42")
    assert values_in(broker, "invoices") == [b"42"]

    checking = asyncio.create_task(check_for_long())
    await broker.wait_for_records_async("orders", 2)
    checking.cancel()
    await broker.wait_for_records_async("invoices", 2)
    service.cancel()
    await asyncio.wait([service, checking])


@pytest.mark.parametrize("wrong", [{"hold_for": 0}, {"hold_for": "6"}, {"timeout": float("nan")}, {"topics": []}])
def test_a_wrong_argument_is_refused_at_once(walrus, wrong):
    with pytest.raises(ValueError, match=next(iter(wrong))):
        walrus.assert_at_least_once("billing", **wrong)


def test_a_producer_that_asks_for_metadata_behind_its_held_output_does_not_look_safe(broker):
    producer = KafkaProducer(bootstrap_servers=broker.bootstrap_servers)

    def handle(service, record):
        producer.send("invoices", record.value())
        service.is_over.wait(SHORT_S)  # the invoice is on its way
        producer.send("audit", record.value())  # this blocks until the broker has described the topic
        service.commit(record)

    with running_service(broker, handle), pytest.raises(AssertionError, match="loses records"):
        check(broker, hold_for=5)
    producer.close()


def forgets_the_first(service, record):
    service.write(record, "audit")
    waits_and_commits(service, record)


def forgets_the_second(service, record):
    waits(service, record)
    service.write(record, "audit")
    service.commit(record)


@pytest.mark.parametrize("handle", [forgets_the_first, forgets_the_second])
def test_a_service_with_several_outputs_does_not_pass_for_waiting_for_one(monkeypatch, handle):
    monkeypatch.setattr("walrusmq.testing.at_least_once.commit_check.NEXT_OUTPUT_S", PATIENCE_S)
    failing = pytest.raises(AssertionError, match=r"writes to 'audit' and 'invoices'.*topics='audit'")
    with LocalBroker() as broker, running_service(with_topics(broker), handle), failing:
        check_in_process(broker)


def check_in_process(broker, topics=None, timeout=PATIENCE_S):
    """Like ``check``, for a broker that the test can patch."""
    broker.wait_until_reading("billing", timeout=PATIENCE_S)
    with ExitStack() as undo:
        steps = broker.at_least_once("billing", topics, hold_for=SHORT_S, timeout=timeout)
        undo.callback(steps.cancel)
        steps.begin()
        broker.send("orders", b"42", partition=1)
        steps.finish()


def test_a_timer_that_outlasts_a_short_hold_does_not_pass(broker):
    def handle(service, record):
        service.write(record)
        service.is_over.wait(4)  # about what is left of a default commit interval
        service.commit(record)

    with running_service(broker, handle), pytest.raises(AssertionError, match="needs a hold_for of more"):
        check(broker)


def test_a_record_that_comes_as_the_check_begins_does_not_blame_a_safe_service(monkeypatch):
    def ends_and_then_a_record(check):
        monkeypatch.undo()
        ends = check._current_ends()
        broker.send("orders", b"from another program", partition=1)
        service.is_over.wait(SHORT_S)
        return ends

    monkeypatch.setattr(CommitCheck, "_current_ends", ends_and_then_a_record)
    with LocalBroker() as broker, running_service(with_topics(broker), waits_and_commits) as service:
        check_in_process(broker)


def test_a_check_inside_another_is_refused_and_the_outer_one_goes_on(broker):
    with running_service(broker, waits_and_commits), broker.assert_at_least_once("billing", hold_for=SHORT_S):
        with pytest.raises(RuntimeError, match="one after the other"):
            check(broker, timeout=2)
        broker.send("orders", b"42")
    assert values_in(broker, "invoices") == [b"42"]


def test_a_check_without_its_block_fails_the_test():
    with pytest.raises(AssertionError, match=r"nothing was checked.*`with`"), Broker() as broker:
        broker.assert_at_least_once("billing")


def test_a_hold_does_not_count_while_a_rebalance_stops_the_commits(broker):
    def handle(service, record):
        broker.rebalance("billing")  # it can't end before this member polls again
        waits(service, record)

    failing = pytest.raises(AssertionError, match=r"nothing was checked.*was in a rebalance")
    with running_service(broker, handle, {"enable.auto.commit": True, "auto.commit.interval.ms": 60_000}), failing:
        check(broker)


def test_output_after_the_last_commit_is_a_loss(broker):
    def commits_the_whole_batch(service, record):
        waits(service, record)
        service.consumer.commit(offsets=[TopicPartition("orders", 1, 3)], asynchronous=False)

    failing = pytest.raises(AssertionError, match=r"(?s)without an outbox, it loses records.*after the whole batch")
    with running_service(broker, commits_the_whole_batch), failing:
        check(broker, count=3)


def test_a_commit_after_each_output_passes_for_several_records(broker):
    with running_service(broker, waits_and_commits):
        check(broker, count=3)


@pytest.mark.parametrize("start", ["earliest", "latest"])
def test_a_new_group_that_starts_at_the_end_gets_a_warning(broker, start, recwarn):
    warnings.simplefilter("error", UserWarning)
    with running_service(broker, waits_and_commits, {"auto.offset.reset": start}):
        broker.wait_until_reading("billing", timeout=PATIENCE_S)
        check(broker)

    places = [warning.filename for warning in recwarn if "auto.offset.reset" in str(warning.message)]
    assert places == ([__file__] if start == "latest" else [])


def test_a_service_that_uses_assign_is_sent_to_the_crash_test(broker):
    config = {"bootstrap.servers": broker.bootstrap_servers, "group.id": "billing", "fetch.wait.max.ms": 50}
    broker.send("orders", b"42", partition=0)

    with closing(Consumer({**config, "enable.auto.commit": False})) as consumer:
        consumer.assign([TopicPartition("orders", 0, 0)])
        assert consumer.poll(PATIENCE_S).value() == b"42"

        with pytest.raises(AssertionError, match=r"reads 'orders' with assign\(\).*assert_survives_crashes"):
            check(broker, timeout=2)
