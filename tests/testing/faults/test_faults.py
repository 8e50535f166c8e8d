"""Real clients see each injected fault, and recover from the retriable ones."""

import asyncio
import gc
import os
import time
from contextlib import nullcontext
from typing import Any

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from kafka import KafkaProducer
from support.clients.kit import values_in
from support.waiting import PATIENCE_S, PROCESS_PATIENCE_S

from walrusmq.testing import Broker

pytestmark = pytest.mark.slow


def delivered(broker: Broker, value: str = "hello", **config: Any) -> KafkaError | None:
    """Send one record with librdkafka, and return its delivery error, if any."""
    errors: list[KafkaError | None] = []
    producer = Producer({"bootstrap.servers": broker.bootstrap_servers, "retry.backoff.ms": 10, **config})
    producer.produce("orders", value, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(PATIENCE_S) == 0
    (error,) = errors
    return error


def test_a_producer_recovers_from_a_retriable_error(walrus: Broker) -> None:
    fault = walrus.fail("Produce", error="NOT_LEADER_OR_FOLLOWER", times=2)
    assert delivered(walrus) is None
    assert (fault.used, values_in(walrus, "orders")) == (2, [b"hello"])


def test_a_producer_reports_a_non_retriable_error(walrus: Broker) -> None:
    walrus.fail("Produce", error="TOPIC_AUTHORIZATION_FAILED")
    error = delivered(walrus)
    assert error is not None
    assert error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
    assert values_in(walrus, "orders") == []


def test_a_producer_waits_for_a_topic_that_has_no_leader_yet(walrus: Broker) -> None:
    fault = walrus.fail("Metadata", error="LEADER_NOT_AVAILABLE", times=2)
    assert delivered(walrus) is None
    assert (fault.used, values_in(walrus, "orders")) == (2, [b"hello"])


def test_kafka_python_also_recovers_from_a_retriable_error(walrus: Broker) -> None:
    fault = walrus.fail("Produce", error="NOT_ENOUGH_REPLICAS")
    producer = KafkaProducer(bootstrap_servers=walrus.bootstrap_servers, retry_backoff_ms=10)
    assert producer.send("orders", b"hello").get(PATIENCE_S).offset == 0
    producer.close()
    assert fault.used == 1


@pytest.mark.parametrize("after", ["request", "append"])
def test_an_idempotent_producer_retries_without_a_duplicate(walrus: Broker, after: Any) -> None:
    fault = walrus.drop_connection(after=after)
    assert delivered(walrus, **{"enable.idempotence": True}) is None
    assert (fault.used, values_in(walrus, "orders")) == (1, [b"hello"])


def test_a_lost_response_causes_a_duplicate_without_idempotence(walrus: Broker) -> None:
    """This shows that the record was stored before the connection was dropped."""
    walrus.drop_connection(after="append")
    assert delivered(walrus) is None
    assert values_in(walrus, "orders") == [b"hello", b"hello"]


def test_a_delayed_answer_comes_late(walrus: Broker) -> None:
    walrus.create_topic("orders")
    walrus.delay("Produce", 0.3)
    began_s = time.monotonic()
    assert delivered(walrus) is None
    assert time.monotonic() - began_s >= 0.3


def test_a_stop_does_not_wait_for_delayed_answers() -> None:
    with Broker() as broker:
        broker.create_topic("orders")
        fault = broker.delay("Produce", 60)
        producer = Producer({"bootstrap.servers": broker.bootstrap_servers})
        producer.produce("orders", "hello")
        broker.wait_for(lambda: producer.poll(0.01) or fault.used)
        began_s = time.monotonic()
    assert time.monotonic() - began_s < PROCESS_PATIENCE_S
    producer.purge()


def test_a_stop_closes_the_files_of_delayed_answers() -> None:
    def stop_while_an_answer_waits() -> None:
        with Broker() as broker:
            assert delivered(broker) is None
            fault = broker.delay("Fetch", 60)
            consumer = Consumer({"bootstrap.servers": broker.bootstrap_servers, "group.id": "none"})
            consumer.assign([TopicPartition("orders", 0, 0)])
            broker.wait_for(lambda: consumer.poll(0.01) or fault.used)
        consumer.close()

    def open_files() -> int:
        gc.collect()
        return len(os.listdir("/dev/fd"))

    stop_while_an_answer_waits()  # warm up
    before = open_files()
    stop_while_an_answer_waits()
    assert open_files() <= before


async def test_aiokafka_recovers_from_fetch_faults(walrus: Broker) -> None:
    async with AIOKafkaProducer(bootstrap_servers=walrus.bootstrap_servers) as producer:
        await producer.send_and_wait("orders", b"hello")
    faults = [
        walrus.fail("Fetch", error="NOT_LEADER_OR_FOLLOWER"),
        walrus.drop_connection("Fetch", after="append"),
        walrus.delay("Fetch", 0.1),
    ]
    async with AIOKafkaConsumer(
        "orders", bootstrap_servers=walrus.bootstrap_servers, auto_offset_reset="earliest", retry_backoff_ms=10
    ) as consumer:
        assert (await asyncio.wait_for(consumer.getone(), PATIENCE_S)).value == b"hello"
    assert [fault.used for fault in faults] == [1, 1, 1]


@pytest.mark.parametrize(
    ("request_type", "error"),
    [
        ("ListOffsets", "NOT_LEADER_OR_FOLLOWER"),
        ("FindCoordinator", "COORDINATOR_NOT_AVAILABLE"),
        ("JoinGroup", "COORDINATOR_LOAD_IN_PROGRESS"),
        ("JoinGroup", "NOT_COORDINATOR"),
        ("SyncGroup", "REBALANCE_IN_PROGRESS"),
        ("OffsetFetch", "COORDINATOR_LOAD_IN_PROGRESS"),
    ],
)
def test_a_consumer_recovers_from_errors_while_joining_a_group(walrus: Broker, request_type: Any, error: str) -> None:
    assert delivered(walrus) is None
    fault = walrus.fail(request_type, error=error)
    consumer = Consumer(
        {
            "bootstrap.servers": walrus.bootstrap_servers,
            "group.id": "billing",
            "auto.offset.reset": "earliest",
            "retry.backoff.ms": 10,
        }
    )
    consumer.subscribe(["orders"])
    message = consumer.poll(PATIENCE_S)
    assert message is not None
    assert (message.error(), message.value()) == (None, b"hello")
    consumer.close()
    assert fault.used == 1


def test_an_admin_client_gets_the_injected_error(walrus: Broker) -> None:
    walrus.fail("CreateTopics", error="POLICY_VIOLATION")
    admin = AdminClient({"bootstrap.servers": walrus.bootstrap_servers})
    with pytest.raises(KafkaException, match="POLICY_VIOLATION"):
        admin.create_topics([NewTopic("orders", 1)])["orders"].result(PATIENCE_S)
    assert "orders" not in admin.list_topics(timeout=PATIENCE_S).topics


def test_clients_wait_while_the_broker_is_paused(walrus: Broker) -> None:
    walrus.create_topic("orders")
    walrus.pause()
    producer = Producer({"bootstrap.servers": walrus.bootstrap_servers})
    producer.produce("orders", "hello")
    assert producer.flush(0.2) == 1
    with pytest.raises(RuntimeError, match="paused"):
        walrus.records("orders")
    walrus.resume()
    assert producer.flush(PATIENCE_S) == 0
    assert values_in(walrus, "orders") == [b"hello"]


def test_a_client_keeps_working_after_a_restart(walrus: Broker) -> None:
    producer = Producer({"bootstrap.servers": walrus.bootstrap_servers, "reconnect.backoff.ms": 10})
    producer.produce("orders", "before")
    assert producer.flush(PATIENCE_S) == 0
    walrus.restart()
    producer.produce("orders", "after")
    assert producer.flush(PATIENCE_S) == 0
    assert values_in(walrus, "orders") == [b"before", b"after"]


def test_a_killed_broker_keeps_its_acknowledged_records(walrus: Broker) -> None:
    producer = Producer(
        {"bootstrap.servers": walrus.bootstrap_servers, "reconnect.backoff.ms": 10, "enable.idempotence": True}
    )
    producer.produce("orders", "before")
    assert producer.flush(PATIENCE_S) == 0
    walrus.kill()
    producer.produce("orders", "after")
    assert producer.flush(0.1) == 1
    with pytest.raises(RuntimeError, match=r"was killed: call restart\(\) first"):
        walrus.records("orders")
    walrus.restart()
    assert producer.flush(PATIENCE_S) == 0
    assert values_in(walrus, "orders") == [b"before", b"after"]


def test_a_fault_can_last_until_it_is_cancelled(walrus: Broker) -> None:
    with walrus.fail("Produce", error="NOT_ENOUGH_REPLICAS", times=None) as fault:
        error = delivered(walrus, retries=3, **{"retry.backoff.ms": 1})
        assert error is not None
        assert error.code() == KafkaError.NOT_ENOUGH_REPLICAS
    assert fault.used == 4
    assert delivered(walrus) is None


@pytest.mark.parametrize(
    ("demand", "hits", "fails"), [(None, 0, True), (None, 1, False), (True, 1, True), (False, 0, False)]
)
def test_a_fault_that_has_not_happened_fails_the_test(demand, hits, fails) -> None:
    failure = pytest.raises(AssertionError, match=rf"error='INVALID_RECORD'\), used {hits} of 2 times")
    with failure if fails else nullcontext(), Broker(assert_faults_used=demand) as broker:
        broker.fail("Produce", error="INVALID_RECORD", times=2)
        producer = Producer({"bootstrap.servers": broker.bootstrap_servers})
        for _ in range(hits):
            producer.produce("orders", b"tea")
        producer.flush()


def test_a_reset_fails_for_a_fault_that_has_not_happened_and_still_resets(walrus: Broker) -> None:
    walrus.send("orders", "tea")
    walrus.fail("Produce", error="INVALID_RECORD", topic="order")
    with pytest.raises(AssertionError, match="topic='order'"):
        walrus.reset()
    assert not walrus.records("orders")


def test_an_unused_fault_does_not_mask_the_tests_own_exception() -> None:
    with pytest.raises(TimeoutError), Broker() as broker:  # noqa: PT012
        broker.fail("Fetch", error="OFFSET_OUT_OF_RANGE")
        raise TimeoutError


def test_misspelt_names_are_refused(walrus: Broker) -> None:
    with pytest.raises(ValueError, match=r"'Prodcue' isn't one of Produce, Fetch"):
        walrus.fail("Prodcue", error="NOT_LEADER_OR_FOLLOWER")  # type: ignore[arg-type]
    with pytest.raises(ValueError, match="did you mean NOT_LEADER_OR_FOLLOWER"):
        walrus.fail("Produce", error="NOT_LEADER_OR_FOLOWER")
