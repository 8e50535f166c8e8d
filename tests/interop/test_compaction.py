"""Compacted topics as clients see them, under kills and under many updates."""

import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from support.clients.compacted import CompactedModel
from support.clients.confluent import end_offset
from support.clients.steady_producer import SteadyProducer
from support.clients.topics import make_topic
from support.processes.broker_process import BrokerProcess, StartBroker
from support.waiting import PROCESS_PATIENCE_S

from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.protocol.records.batch import Record

KILLS = 3
SOAK_KILLS = 50
KEYS = 50
COMMITS = 100
SOAK_KEYS = 1000
SOAK_UPDATES = 10_000
#: What may remain of more than 60 MB: the open segment, which isn't compacted, and little else.
SOAK_BYTES = 12_000_000
READERS = 2
UPDATES_UNDER_READERS = 5_000
UPDATES = 10_000
QUICK = {"monitor.check.ms": 10, "log.cleaner.backoff.ms": 5, "log.cleaner.min.cleanable.ratio": 0}

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


class KeyedProducer(SteadyProducer):
    """Sends numbered values for a few keys, and records them in the model."""

    def __init__(self, bootstrap: str, topic: str, chance: random.Random) -> None:
        super().__init__(bootstrap, topic, compression_type="lz4")
        self.model = CompactedModel()
        self._chance = chance

    def send_next(self) -> None:
        number = self.sent + 1
        record = Record(0, number, b"key-%d" % self._chance.randrange(KEYS), b"%d" % number)
        self.model.sent(record)
        self.send(
            record.value,
            lambda offset: self.model.acknowledged(offset, [record]),
            key=record.key,
            timestamp=record.timestamp,
        )


def read_to_end(bootstrap: str, topic: str, end: int | None = None) -> list[Record]:
    """Every record of partition 0, or those before an offset, by a consumer that checks each batch's checksum."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "none", "check.crcs": True,
                         "enable.partition.eof": True, "enable.auto.commit": False})  # fmt: skip
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    found: list[Record] = []
    deadline = time.monotonic() + PROCESS_PATIENCE_S
    while time.monotonic() < deadline:
        message = consumer.poll(1.0)
        if message is None:
            continue
        error = message.error()
        if error is not None:
            assert error.code() == KafkaError._PARTITION_EOF, str(error)
            consumer.close()
            return found
        offset = message.offset()
        assert offset is not None
        if end is not None and offset >= end:
            consumer.close()
            return found
        found.append(Record(offset, message.timestamp()[1], message.key(), message.value()))
    raise AssertionError(f"no end after {len(found)} records")


class Reading(NamedTuple):
    """One read up to ``end``, the end offset when it began. ``end_after`` is the end offset when it finished."""

    end: int
    found: list[Record]
    end_after: int

    def check(self, written: dict[bytes | None, list[int]]) -> None:
        """Check that each key's last value was read, unless a newer one arrived during the read."""
        offsets = [record.offset for record in self.found]
        assert offsets == sorted(set(offsets))
        read = {record.key: record.offset for record in self.found}
        for key, all_of_key in written.items():
            last = max((offset for offset in all_of_key if offset < self.end), default=-1)
            has_newer = any(self.end <= offset < self.end_after for offset in all_of_key)
            assert read.get(key, -1) == last or has_newer, f"the last value of {key!r} before {self.end}, at {last}"


def send_until_compacted(producer: KeyedProducer, broker: BrokerProcess, times: int) -> None:
    """Keep sending until the broker has compacted ``times`` times since it started."""
    while broker.metric("walrus_compactions_total") < times:
        enough = producer.acknowledged + 100
        producer.send_until(lambda enough=enough: producer.acknowledged >= enough)  # type: ignore[misc]


def compacted_topic(broker: BrokerProcess) -> str:
    return make_topic(broker, cleanup_policy="compact")


@pytest.mark.parametrize("kills", [KILLS, pytest.param(SOAK_KILLS, marks=pytest.mark.repetition)])
def test_the_last_value_of_every_key_survives_kills_at_random_moments(
    start_broker: StartBroker, kills: int, chance: random.Random
) -> None:
    broker = start_broker(QUICK)
    topic = compacted_topic(broker)
    producer = KeyedProducer(broker.bootstrap, topic, chance)
    for _ in range(kills):
        enough = producer.acknowledged + chance.randint(200, 3000)
        producer.send_until(lambda enough=enough: producer.acknowledged >= enough)  # type: ignore[misc]
        send_until_compacted(producer, broker, 1)
        moment = time.monotonic() + chance.uniform(0, 0.05)
        producer.send_until(lambda moment=moment: time.monotonic() >= moment)  # type: ignore[misc]
        broker.kill()
        broker.start()
        producer.model.check(read_to_end(broker.bootstrap, topic))
    producer.finish()
    found = read_to_end(broker.bootstrap, topic)
    producer.model.check(found)
    assert broker.stop() == 0
    broker.start()
    producer.model.check(read_to_end(broker.bootstrap, topic))
    print(f"{producer.acknowledged} updates became {len(found)} records")
    assert "Traceback" not in broker.log_text()


def test_committed_offsets_are_compacted_and_survive_a_kill(start_broker: StartBroker) -> None:
    broker = start_broker({**QUICK, "max.segment.entries": 50, "offsets.topic.num.partitions": 1})
    topic = make_topic(broker, partitions=2)
    members = {
        group: Consumer({"bootstrap.servers": broker.bootstrap, "group.id": group, "enable.auto.commit": False})
        for group in ("one", "other")
    }
    for offset in range(COMMITS):
        for group, member in members.items():
            offsets = [TopicPartition(topic, 0, offset, metadata=f"{group} {offset}"), TopicPartition(topic, 1, 7)]
            member.commit(offsets=offsets, asynchronous=False)
    (folder,) = [path.parent for path in broker.data.glob("topics/*/topic") if OFFSETS_TOPIC in path.read_text()]
    wait_until_small(folder, 20_000)
    broker.kill()
    broker.start()
    for group, member in members.items():
        committed = member.committed([TopicPartition(topic, 0), TopicPartition(topic, 1)], PROCESS_PATIENCE_S)
        assert [(each.offset, each.metadata) for each in committed] == [
            (COMMITS - 1, f"{group} {COMMITS - 1}"), (7, None)
        ]  # fmt: skip
        member.close()


def wait_until_small(folder: Path, size_bytes: int) -> int:
    """Wait until a partition's logs have shrunk to ``size_bytes``, and return their size."""
    deadline = time.monotonic() + PROCESS_PATIENCE_S
    while (size := sum(size_of(path) for path in folder.glob("*.log"))) > size_bytes:
        assert time.monotonic() < deadline, f"{size} bytes are left"
        time.sleep(0.1)
    return size


def size_of(path: Path) -> int:
    """The file's size, or 0 if it was just deleted."""
    try:
        return path.stat().st_size
    except FileNotFoundError:
        return 0


def test_reads_stay_correct_while_compaction_replaces_segments(start_broker: StartBroker) -> None:
    """Readers get each key's last value, intact batches and increasing offsets."""
    broker = start_broker(QUICK)
    topic = compacted_topic(broker)
    producer = KeyedProducer(broker.bootstrap, topic, random.Random(2))
    is_over = threading.Event()
    readings: list[Reading] = []

    def read() -> None:
        while not is_over.is_set():
            end = end_offset(broker.bootstrap, topic)
            found = read_to_end(broker.bootstrap, topic, end)
            readings.append(Reading(end, found, end_offset(broker.bootstrap, topic)))

    with ThreadPoolExecutor(READERS) as threads:
        readers = [threads.submit(read) for _ in range(READERS)]
        try:
            producer.send_until(lambda: producer.acknowledged >= UPDATES_UNDER_READERS)
            send_until_compacted(producer, broker, 2 * READERS)
            producer.send_until(lambda: len(readings) > 2 * READERS or any(reader.done() for reader in readers))
            producer.finish()
        finally:
            is_over.set()
        for reader in readers:
            reader.result(PROCESS_PATIENCE_S)
    written = producer.model.offsets()
    for reading in readings:
        reading.check(written)
    producer.model.check(read_to_end(broker.bootstrap, topic))
    assert "Traceback" not in broker.log_text()


def test_many_updates_of_a_few_keys_compact_to_a_small_log(start_broker: StartBroker) -> None:
    broker = start_broker({**QUICK, "max.segment.entries": 2_000})
    topic = make_topic(broker, cleanup_policy="compact", walrus_segment_entries="2000")
    producer = KeyedProducer(broker.bootstrap, topic, random.Random(1))
    producer.send_until(lambda: producer.acknowledged >= UPDATES)
    producer.finish()
    end = end_offset(broker.bootstrap, topic)
    (folder,) = [path for path in (broker.data / "topics").iterdir() if path.is_dir()]
    size = wait_until_small(folder, 200_000)
    found = read_to_end(broker.bootstrap, topic)
    producer.model.check(found)
    assert end_offset(broker.bootstrap, topic) == end, "offsets stay"
    print(f"{end} updates are {len(found)} records in {size} bytes")


@pytest.mark.alone
@pytest.mark.timeout(1200)
def test_ten_million_updates_of_a_thousand_keys_compact_to_a_small_log(start_broker: StartBroker) -> None:
    """Uses the default settings, except for the check intervals."""
    broker = start_broker({"monitor.check.ms": 1000, "log.cleaner.backoff.ms": 1000})
    topic = make_topic(broker, cleanup_policy="compact", walrus_segment_entries="1000000")
    producer = Producer({"bootstrap.servers": broker.bootstrap, "compression.type": "lz4", "linger.ms": 20})
    keys = [b"key-%d" % number for number in range(SOAK_KEYS)]
    for update in range(SOAK_UPDATES):
        for key in keys:
            while True:
                try:
                    producer.produce(topic, b"%d" % update, key, partition=0)
                    break
                except BufferError:
                    producer.poll(0.1)
        producer.poll(0)
    assert producer.flush(PROCESS_PATIENCE_S) == 0
    (folder,) = [path.parent for path in broker.data.glob("topics/*/topic") if topic in path.read_text()]
    size = wait_until_small(folder, SOAK_BYTES)
    found = read_to_end(broker.bootstrap, topic)
    assert {record.key: record.value for record in found} == dict.fromkeys(keys, b"%d" % (SOAK_UPDATES - 1))
    assert end_offset(broker.bootstrap, topic) == SOAK_KEYS * SOAK_UPDATES
    print(f"{SOAK_KEYS * SOAK_UPDATES} updates are {len(found)} records in {size} bytes")
