"""What clients see during a graceful rolling restart."""

import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer
from confluent_kafka.cimpl import NewTopic

from benchmarks.local_cluster import LocalNode, local_cluster
from benchmarks.target import PATIENCE_S
from benchmarks.throughput import Figure

TOPIC = "restarts"
PARTITIONS = 6
MEMBERS = 3
RATE_PER_S = 600
CALM_S = 3.0
"""The pause before the first restart, and after each one."""
COMMIT_S = 0.05
COORDINATOR_MOVED = (
    KafkaError.NOT_COORDINATOR,
    KafkaError.COORDINATOR_NOT_AVAILABLE,
    KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
)


class Traffic:
    """A producer and a consumer group that run until stopped."""

    def __init__(self, bootstrap: str) -> None:
        self._bootstrap = bootstrap
        self._is_over = threading.Event()
        self._has_sent_all = threading.Event()
        self.acknowledged: dict[int, list[float]] = defaultdict(list)
        """When each record was acknowledged, by partition."""
        self.received: dict[int, list[float]] = defaultdict(list)
        self.commits_s: list[float] = []
        """The duration of each commit."""
        self.stored: set[bytes] = set()
        self.read: set[bytes] = set()

    def produce(self) -> None:
        """Send records at a steady rate, and wait until all are acknowledged."""
        producer = Producer({"bootstrap.servers": self._bootstrap, "linger.ms": 0, "log_level": 2})
        began_s, number = time.perf_counter(), 0
        while not self._is_over.is_set():
            while (early_s := began_s + number / RATE_PER_S - time.perf_counter()) > 0:
                producer.poll(early_s)
            producer.produce(TOPIC, b"%d" % number, partition=number % PARTITIONS, on_delivery=self._delivered)
            number += 1
        producer.flush(PATIENCE_S)
        self._has_sent_all.set()
        if len(self.stored) < number:
            raise RuntimeError(f"{len(self.stored)} of {number} records were acknowledged")

    def _delivered(self, error: KafkaError | None, message: Message) -> None:
        if error is None:
            self.acknowledged[message.partition() or 0].append(time.perf_counter())
            self.stored.add(message.value() or b"")

    def consume(self) -> None:
        """Read as a member of a group, and commit often. Raises KafkaException if a commit fails."""
        consumer = Consumer(
            {
                "bootstrap.servers": self._bootstrap,
                "log_level": 2,
                "group.id": "restarts",
                "auto.offset.reset": "earliest",
                "enable.auto.commit": False,
            }
        )
        consumer.subscribe([TOPIC])
        committed_s = time.perf_counter()
        while not (self._has_sent_all.is_set() and self.stored <= self.read):
            message = consumer.poll(0.1)
            if message is not None and message.error() is None:
                self.received[message.partition() or 0].append(time.perf_counter())
                self.read.add(message.value() or b"")
                if time.perf_counter() > committed_s + COMMIT_S:
                    began_s = time.perf_counter()
                    _commit(consumer, message)
                    committed_s = time.perf_counter()
                    self.commits_s.append(committed_s - began_s)
            if self._has_sent_all.is_set() and time.perf_counter() > committed_s + PATIENCE_S:
                raise RuntimeError(f"{len(self.stored - self.read)} acknowledged records weren't read")
        consumer.close()

    def stop(self) -> None:
        """Stop sending."""
        self._is_over.set()


def _commit(consumer: Consumer, message: Message) -> None:
    """Retry while the coordinator moves, as any application must: librdkafka gives up after two retries."""
    deadline = time.monotonic() + PATIENCE_S
    while True:
        try:
            consumer.commit(message, asynchronous=False)
            return
        except KafkaException as error:
            if error.args[0].code() not in COORDINATOR_MOVED or time.monotonic() > deadline:
                raise


def rolling_restart(scale: float) -> Figure:
    """The longest pauses of a partition, and the longest commit. Raises RuntimeError if a record is lost."""
    with local_cluster() as nodes, ThreadPoolExecutor(1 + MEMBERS) as threads:
        nodes[0].create([NewTopic(TOPIC, PARTITIONS, 1)])
        traffic = Traffic(",".join(node.target.bootstrap for node in nodes))
        running = [threads.submit(traffic.consume) for _ in range(MEMBERS)]
        time.sleep(2 * CALM_S * scale)
        running.append(threads.submit(traffic.produce))
        try:
            _restart_each(nodes, CALM_S * scale)
        finally:
            traffic.stop()
        for each in running:
            each.result()
    return {
        "ack_pause_ms": _longest_pause_s(traffic.acknowledged) * 1000,
        "read_pause_ms": _longest_pause_s(traffic.received) * 1000,
        "commit_ms": max(traffic.commits_s) * 1000,
    }


def _restart_each(nodes: list[LocalNode], calm_s: float) -> None:
    time.sleep(calm_s)
    for node in nodes:
        node.stop()
        node.start()
        time.sleep(calm_s)


def _longest_pause_s(times: dict[int, list[float]]) -> float:
    return max(later - earlier for each in times.values() for earlier, later in pairwise(each))
