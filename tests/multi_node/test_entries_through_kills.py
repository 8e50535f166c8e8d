"""Nodes are killed while clients run. Each acknowledged entry must be stored once, in order, at its offset."""

import random
import threading
import time
from collections import defaultdict
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import NewTopic
from support.clients.confluent import delivered_offset
from support.clients.steady_producer import MAX_UNACKNOWLEDGED, PERSISTENT
from support.processes.clusters import ClusterOfProcesses, cluster, victim_counts
from support.waiting import eventually

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

TOPIC = "entries"
PARTITIONS = 6
#: So small that segments roll over all the time, each by a command in the metadata log.
SEGMENT_ENTRIES = 50
PACE_S = 0.002
DRAIN_S = 90.0


class Writer(threading.Thread):
    """Numbers the records of each partition, and notes where each was acknowledged."""

    def __init__(self, bootstrap: str) -> None:
        super().__init__(name="writer")
        self.offsets: dict[int, dict[int, int]] = {partition: {} for partition in range(PARTITIONS)}
        self.failures: list[KafkaError] = []
        self.sent = 0
        self.is_over = threading.Event()
        self._producer = Producer({"bootstrap.servers": bootstrap, **PERSISTENT, "log_level": 0})

    @property
    def acknowledged(self) -> int:
        return sum(len(offsets) for offsets in self.offsets.values())

    def run(self) -> None:
        while not self.is_over.is_set():
            if self.sent - self.acknowledged < MAX_UNACKNOWLEDGED:
                self._send(self.sent % PARTITIONS, self.sent // PARTITIONS)
                self.sent += 1
            self._producer.poll(PACE_S)
        assert self._producer.flush(DRAIN_S) == 0, "all partitions are led again"

    def _send(self, partition: int, number: int) -> None:
        def delivered(error: KafkaError | None, message: Message) -> None:
            if error is not None:
                self.failures.append(error)
            else:
                self.offsets[partition][number] = delivered_offset(message, number)

        self._producer.produce(TOPIC, b"%d" % number, partition=partition, on_delivery=delivered)


class Reader(threading.Thread):
    """A member of a group that commits as it goes."""

    def __init__(self, bootstrap: str) -> None:
        super().__init__(name="reader")
        self.seen: dict[int, list[int]] = defaultdict(list)
        self.is_over = threading.Event()
        self._consumer = Consumer(
            {
                "bootstrap.servers": bootstrap,
                "group.id": "readers",
                "auto.offset.reset": "earliest",
                "auto.commit.interval.ms": 200,
                "session.timeout.ms": 6_000,
                "reconnect.backoff.max.ms": 200,
                "check.crcs": True,
                "log_level": 0,
            }
        )

    def run(self) -> None:
        self._consumer.subscribe([TOPIC])
        while not self.is_over.is_set():
            message = self._consumer.poll(0.1)
            if message is not None and message.error() is None:
                self.seen[message.partition() or 0].append(int(message.value() or b"-1"))
        self._consumer.close()


def read_exactly(bootstrap: str, partition: int, count: int) -> list[tuple[int, int]]:
    """(offset, number) of each record of a partition."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "none", "enable.auto.commit": False})
    consumer.assign([TopicPartition(TOPIC, partition, 0)])
    found: list[tuple[int, int]] = []
    until = time.monotonic() + DRAIN_S
    while len(found) < count and time.monotonic() < until:
        for message in consumer.consume(count - len(found), 1.0):
            assert message.error() is None, str(message.error())
            found.append((message.offset() or 0, int(message.value() or b"-1")))
    end = None
    while end is None:
        try:
            end = consumer.get_watermark_offsets(TopicPartition(TOPIC, partition), timeout=20)
        except KafkaException as error:  # the next segment has just opened on another node
            if error.args[0].code() != KafkaError.NOT_LEADER_FOR_PARTITION or time.monotonic() > until:
                raise
    consumer.close()
    assert end == (0, count)
    return found


def kill_and_start(nodes: ClusterOfProcesses, count: int, chance: random.Random) -> None:
    victims = chance.sample(sorted(nodes.nodes), count)
    for victim in victims:
        nodes.nodes[victim].kill()
    time.sleep(chance.uniform(0, 1.5))
    for victim in victims:
        nodes.nodes[victim].launch()
    for victim in victims:
        nodes.nodes[victim].wait_ready()
    time.sleep(chance.uniform(0.5, 1.5))


def run(tmp_path: Path, rounds: int, copies: int, seed: int) -> None:
    chance = random.Random(seed)
    with cluster(tmp_path, 3) as nodes:
        eventually(lambda: nodes.voters(1) == {1, 2, 3})
        topic = NewTopic(TOPIC, PARTITIONS, copies, config={"walrus.segment.entries": str(SEGMENT_ENTRIES)})
        admin = nodes.admin(1)
        admin.create_topics([topic])[TOPIC].result(20)
        leaders = {partition.leader for partition in nodes.metadata(1).topics[TOPIC].partitions.values()}
        assert leaders == {1, 2, 3}, "each node has something to lose"
        writer, reader = Writer(nodes.bootstrap), Reader(nodes.bootstrap)
        writer.start()
        reader.start()
        try:
            for count in victim_counts(rounds, chance):
                kill_and_start(nodes, count, chance)
                enough = writer.acknowledged + PARTITIONS * SEGMENT_ENTRIES
                eventually(lambda enough=enough: writer.acknowledged >= enough)  # type: ignore[misc]
            writer.is_over.set()
            writer.join(DRAIN_S + 10)
            assert not writer.is_alive()
            assert not writer.failures
            for partition, offsets in writer.offsets.items():
                count = len(offsets)
                assert offsets == {number: number for number in range(count)}, "once, in order, without a gap"
                through = nodes.nodes[1 + partition % 3].bootstrap
                assert read_exactly(through, partition, count) == [(number, number) for number in range(count)]
            eventually(
                lambda: all(set(reader.seen[each]) == set(offsets) for each, offsets in writer.offsets.items()),
                DRAIN_S,
            )
        finally:
            writer.is_over.set()
            reader.is_over.set()
            writer.join(DRAIN_S)
            reader.join(30)
        assert not any("Traceback" in node.log_text() for node in nodes.nodes.values())
        print(f"{rounds} rounds, {writer.sent} entries, {sum(map(len, reader.seen.values())) - writer.sent} read again")


EACH_FACTOR = pytest.mark.parametrize("copies", [-1, 1], ids=["three replicas", "one replica"])


@EACH_FACTOR
def test_a_few_kills_neither_lose_nor_duplicate_entries(tmp_path: Path, copies: int) -> None:
    run(tmp_path, 3, copies, seed=1)


@pytest.mark.repetition
@EACH_FACTOR
def test_thirty_rounds_of_kills_neither_lose_nor_duplicate_entries(tmp_path: Path, copies: int) -> None:
    run(tmp_path, 30, copies, seed=2)
