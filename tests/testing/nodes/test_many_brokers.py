"""A fresh broker for each of many tests: every client reads all records, and the process leaks nothing.

The brokers run in this process, as they do in the kit's child, so that their threads, files and CPU can be counted.

``pytest -m soak -n 2 --dist load tests/testing/nodes/test_many_brokers.py`` runs 500 of them.
"""

import asyncio
import gc
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from statistics import median

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from confluent_kafka import Consumer, Producer
from kafka import KafkaConsumer, KafkaProducer
from support.nodes.leftovers import Belongings
from support.waiting import PATIENCE_S

from walrusmq.testing.nodes.local_broker import LocalBroker

pytestmark = pytest.mark.posix("it uses uvloop, and counts descriptors")

TESTS = 500
SENT = [b"1", b"2", b"3"]
GROUPS = ("billing", "shipping")
MAX_CPU_S = 0.1
"""The limit for starting and stopping a broker. It is CPU time, since the machine may be busy."""


def with_confluent_kafka(bootstrap: str, topic: str) -> None:
    producer = Producer({"bootstrap.servers": bootstrap})
    for value in SENT:
        producer.produce(topic, value)
    assert producer.flush(PATIENCE_S) == 0
    for group in GROUPS:
        consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "auto.offset.reset": "earliest"})
        consumer.subscribe([topic])
        found: list[bytes | None] = []
        while len(found) < len(SENT):
            message = consumer.poll(PATIENCE_S)
            assert message is not None
            assert message.error() is None
            found.append(message.value())
        consumer.close()
        assert found == SENT


def with_kafka_python(bootstrap: str, topic: str) -> None:
    producer = KafkaProducer(bootstrap_servers=bootstrap)
    for value in SENT:
        producer.send(topic, value)
    producer.close()
    for group in GROUPS:
        consumer = KafkaConsumer(
            topic,
            bootstrap_servers=bootstrap,
            group_id=group,
            auto_offset_reset="earliest",
            consumer_timeout_ms=PATIENCE_S * 1000,
        )
        assert [next(consumer).value for _ in SENT] == SENT
        consumer.close()


async def exchange(bootstrap: str, topic: str) -> None:
    async with AIOKafkaProducer(bootstrap_servers=bootstrap) as producer:
        for value in SENT:
            await producer.send_and_wait(topic, value)
    for group in GROUPS:
        async with AIOKafkaConsumer(
            topic, bootstrap_servers=bootstrap, group_id=group, auto_offset_reset="earliest"
        ) as consumer:
            assert [(await asyncio.wait_for(consumer.getone(), PATIENCE_S)).value for _ in SENT] == SENT


def with_aiokafka(bootstrap: str, topic: str) -> None:
    asyncio.run(exchange(bootstrap, topic))


def with_aiokafka_on_uvloop(bootstrap: str, topic: str) -> None:
    import uvloop

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(exchange(bootstrap, topic))


CLIENTS = (with_confluent_kafka, with_kafka_python, with_aiokafka, with_aiokafka_on_uvloop)


def belongings() -> Belongings:
    async def now() -> Belongings:
        return Belongings.now()

    gc.collect()
    return asyncio.run(now())


@pytest.fixture(scope="module")
def costs() -> Iterator[list[float]]:
    """Collects the CPU time of each broker, and checks for leaked threads and files at the end."""
    with LocalBroker() as broker:  # warm up
        for number, client in enumerate(CLIENTS):
            client(broker.bootstrap_servers, f"warm-up-{number}")
    before = belongings()
    costs: list[float] = []
    yield costs
    after = belongings()
    assert after.threads <= before.threads
    assert len(after.descriptors) <= len(before.descriptors)
    assert median(costs) <= MAX_CPU_S


def check(client: Callable[[str, str], None], costs: list[float]) -> None:
    began_s = time.process_time()
    broker = LocalBroker()
    broker.start()
    started_s = time.process_time()
    folder = broker._host.folder
    assert folder is not None
    try:
        client(broker.bootstrap_servers, "orders")
        assert [record.value for record in broker.records("orders")] == SENT
        assert [broker.lag(group) for group in GROUPS] == [0, 0]
    finally:
        used_s = time.process_time()
        broker.stop()
    costs.append(started_s - began_s + time.process_time() - used_s)
    assert not Path(folder.name).exists()


@pytest.mark.parametrize("client", CLIENTS)
def test_each_client_reads_all_records_from_a_fresh_broker(
    client: Callable[[str, str], None], costs: list[float]
) -> None:
    check(client, costs)


@pytest.mark.soak
@pytest.mark.parametrize("number", range(TESTS))
def test_hundreds_of_brokers_leave_nothing_behind(number: int, costs: list[float]) -> None:
    check(CLIENTS[number % len(CLIENTS)], costs)
