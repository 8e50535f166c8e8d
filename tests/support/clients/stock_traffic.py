"""A stock client's idempotent producer and group consumer, which run on threads while a test disturbs the cluster."""

import asyncio
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field

import aiokafka
import confluent_kafka
import kafka
from support.waiting import eventually

PARTITIONS = 3
PAUSE_S = 0.02
"""Between records, so that several clients fit on a small machine."""
COORDINATOR_NOT_READY = (
    confluent_kafka.KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
    confluent_kafka.KafkaError._WAIT_COORD,
)
"""librdkafka retries a commit only twice. It waits for a coordinator only once, and fails if it loses that too."""


@dataclass
class Traffic:
    """The topic is also the name of the group. Record ``n`` goes to partition ``n % PARTITIONS``."""

    bootstrap: str
    topic: str
    retries_commits: bool = False
    """Whether confluent-kafka repeats a commit that has failed with an error in `COORDINATOR_NOT_READY`."""
    acknowledged: list[int] = field(default_factory=list)
    consumed: list[int] = field(default_factory=list)
    commits: int = 0
    stops_producing: threading.Event = field(default_factory=threading.Event)
    stops_consuming: threading.Event = field(default_factory=threading.Event)
    check: Callable[[], None] = lambda: None
    """Raises the exception of a client that has failed."""

    def numbers(self) -> Iterator[int]:
        number = 0
        while not self.stops_producing.wait(PAUSE_S):
            yield number
            number += 1

    def goes_on(self) -> None:
        """Wait until each partition has passed on new records, and offsets have been committed."""
        enough, commits = len(self.acknowledged) + 10 * PARTITIONS, self.commits
        eventually(lambda: self.check() or (len(self.consumed) >= enough and self.commits > commits), 60)


def _confluent_produces(traffic: Traffic) -> None:
    def delivered(error, message) -> None:
        assert error is None, error
        traffic.acknowledged.append(int(message.value()))

    producer = confluent_kafka.Producer({"bootstrap.servers": traffic.bootstrap, "enable.idempotence": True})
    for number in traffic.numbers():
        producer.produce(traffic.topic, b"%d" % number, partition=number % PARTITIONS, on_delivery=delivered)
        producer.poll(0)
    assert producer.flush(60) == 0


def _confluent_consumes(traffic: Traffic) -> None:
    config = {"bootstrap.servers": traffic.bootstrap, "group.id": traffic.topic, "auto.offset.reset": "earliest"}
    consumer = confluent_kafka.Consumer(config | {"enable.auto.commit": False})
    consumer.subscribe([traffic.topic])
    while not traffic.stops_consuming.is_set():
        if messages := consumer.consume(100, 0.1):
            assert [each.error() for each in messages if each.error()] == []
            traffic.consumed += [int(each.value()) for each in messages]
            eventually(lambda: _confluent_commits(consumer, traffic))
            traffic.commits += 1
    consumer.close()


def _confluent_commits(consumer: confluent_kafka.Consumer, traffic: Traffic) -> bool:
    try:
        consumer.commit(asynchronous=False)
    except confluent_kafka.KafkaException as error:
        if not (traffic.retries_commits and error.args[0].code() in COORDINATOR_NOT_READY):
            raise
        return False
    return True


def _kafka_python_produces(traffic: Traffic) -> None:
    producer = kafka.KafkaProducer(bootstrap_servers=traffic.bootstrap.split(","), enable_idempotence=True)
    sent = []
    for number in traffic.numbers():
        sent.append(producer.send(traffic.topic, b"%d" % number, partition=number % PARTITIONS))
        sent[-1].add_callback(lambda _, number=number: traffic.acknowledged.append(number))
    for each in sent:
        each.get(60)
    producer.close()


def _kafka_python_consumes(traffic: Traffic) -> None:
    consumer = kafka.KafkaConsumer(
        traffic.topic, bootstrap_servers=traffic.bootstrap.split(","), group_id=traffic.topic,
        auto_offset_reset="earliest", enable_auto_commit=False,
    )  # fmt: skip
    while not traffic.stops_consuming.is_set():
        if found := consumer.poll(100):
            traffic.consumed += [int(each.value) for records in found.values() for each in records]
            consumer.commit()
            traffic.commits += 1
    consumer.close()


async def _aiokafka_produces(traffic: Traffic) -> None:
    async with aiokafka.AIOKafkaProducer(bootstrap_servers=traffic.bootstrap, enable_idempotence=True) as producer:
        sent, numbers = [], traffic.numbers()
        while (number := await asyncio.to_thread(next, numbers, None)) is not None:
            sent.append(await producer.send(traffic.topic, b"%d" % number, partition=number % PARTITIONS))
            sent[-1].add_done_callback(lambda _, number=number: traffic.acknowledged.append(number))
        await asyncio.gather(*sent)


async def _aiokafka_consumes(traffic: Traffic) -> None:
    async with aiokafka.AIOKafkaConsumer(
        traffic.topic, bootstrap_servers=traffic.bootstrap, group_id=traffic.topic, auto_offset_reset="earliest",
        enable_auto_commit=False,
    ) as consumer:  # fmt: skip
        while not traffic.stops_consuming.is_set():
            if found := await consumer.getmany(timeout_ms=100):
                traffic.consumed += [int(each.value) for records in found.values() for each in records]
                await consumer.commit()
                traffic.commits += 1


CLIENTS = {
    "confluent-kafka": (_confluent_produces, _confluent_consumes),
    "kafka-python": (_kafka_python_produces, _kafka_python_consumes),
    "aiokafka": (lambda it: asyncio.run(_aiokafka_produces(it)), lambda it: asyncio.run(_aiokafka_consumes(it))),
}


@contextmanager
def stock_traffic(client: str, bootstrap: str, topic: str, *, retries_commits: bool = False) -> Iterator[Traffic]:
    """At the end, assert that the client raised nothing, and that each record came once and in order."""
    traffic = Traffic(bootstrap, topic, retries_commits)
    with ThreadPoolExecutor(2) as threads:
        producing, consuming = running = [threads.submit(work, traffic) for work in CLIENTS[client]]
        traffic.check = lambda: next((each.result() for each in running if each.done() and each.exception()), None)
        try:
            yield traffic
            traffic.stops_producing.set()
            producing.result()
            eventually(lambda: traffic.check() or len(traffic.consumed) >= len(traffic.acknowledged))
        finally:
            traffic.stops_producing.set()
            traffic.stops_consuming.set()
        consuming.result()
    by_partition = sorted(traffic.consumed, key=lambda number: number % PARTITIONS)
    assert by_partition == sorted(range(len(traffic.acknowledged)), key=lambda number: number % PARTITIONS), topic
