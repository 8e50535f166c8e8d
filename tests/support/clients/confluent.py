"""Produce and consume with confluent-kafka. A missing record raises AssertionError.

``config`` has librdkafka's settings, with dots or underscores.
"""

import contextlib
import itertools
import time
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition
from support.clients.samples import Received, Sample

TIMEOUT_S = 60.0
SILENCE_S = 30.0
"""How long a reader waits for the next record."""
#: Small batches, so that a thousand records are dozens of appends.
SMALL_BATCHES = {"batch.num.messages": 25, "linger.ms": 2}
NO_GROUP = {"group.id": "none", "enable.auto.commit": False}
#: The partition that lets librdkafka choose.
ANY = -1


def produce(bootstrap: str, topic: str, records: Sequence[Sample], **config: object) -> list[int]:
    """Send ``records`` to partition 0 and return their acknowledged offsets (-1 with acks=0)."""
    offsets: list[int] = []

    def delivered(error: KafkaError | None, message: Message) -> None:
        assert error is None, str(error)
        offsets.append(message.offset())

    producer = Producer(_settings(bootstrap, SMALL_BATCHES | config))
    for record in records:
        producer.produce(
            topic, record.value, record.key, partition=0, headers=list(record.headers), on_delivery=delivered
        )
        producer.poll(0)
    assert producer.flush(TIMEOUT_S) == 0
    assert len(offsets) == len(records)
    return offsets


def produce_values(
    bootstrap: str, topic: str, values: Iterable[bytes | str], partitions: Sequence[int] = (ANY,), **config: Any
) -> None:
    """Send the values to these partitions in turn. Each must be acknowledged."""
    errors: list[KafkaError | None] = []
    producer = Producer(_settings(bootstrap, config))
    for value, partition in zip(values, itertools.cycle(partitions)):
        producer.produce(topic, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(TIMEOUT_S) == 0
    assert not [error for error in errors if error is not None]


def produce_numbers(bootstrap: str, topic: str, numbers: range, partitions: int = 1, **config: Any) -> None:
    """Send each number as text, to the partition ``number % partitions``."""
    values = [b"%d" % number for number in numbers]
    produce_values(bootstrap, topic, values, [number % partitions for number in numbers], **config)


def delivered_offset(message: Message, expected: int) -> int:
    """The offset in a delivery report, or ``expected`` if it has none. The caller must read the record back.

    If an idempotent batch times out or is refused, and the next one succeeds, librdkafka concludes that the first is
    stored too. It reports those records without an offset (see ``tests/interop/test_delivery_reports.py``).
    """
    offset = message.offset()
    return expected if offset is None else offset


def consume(bootstrap: str, topic: str, count: int, first_offset: int = 0, **config: object) -> list[Received]:
    """``count`` records of partition 0 from ``first_offset`` on."""
    consumer = Consumer(_settings(bootstrap, NO_GROUP | config))
    consumer.assign([TopicPartition(topic, 0, first_offset)])
    received: list[Received] = []
    deadline = time.monotonic() + TIMEOUT_S
    while len(received) < count:
        assert time.monotonic() < deadline, f"{len(received)} of {count} records"
        for message in consumer.consume(count - len(received), 1.0):
            assert message.error() is None, str(message.error())
            received.append(_received(message))
    consumer.close()
    return received


def first_messages(bootstrap: str, topic: str, count: int, partition: int = 0) -> Iterator[Message]:
    """The first ``count`` messages of a partition, with no limit on the total time."""
    consumer = Consumer(_settings(bootstrap, NO_GROUP))
    consumer.assign([TopicPartition(topic, partition, 0)])
    for received in range(count):
        message = consumer.poll(SILENCE_S)
        assert message is not None, f"nothing came behind {received} records"
        assert message.error() is None, message.error()
        yield message
    consumer.close()


def consume_values(bootstrap: str, topic: str, count: int, partition: int = 0) -> list[bytes | None]:
    """The values of `first_messages`."""
    return [message.value() for message in first_messages(bootstrap, topic, count, partition)]


def consume_to_end(bootstrap: str, topic: str, partition: int = 0) -> list[Message]:
    """Every message that a partition has now, with its checksum verified."""
    config = {"enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": 10}
    with contextlib.closing(Consumer(_settings(bootstrap, NO_GROUP | config))) as consumer:
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING)])
        found: list[Message] = []
        while True:
            message = consumer.poll(TIMEOUT_S)
            assert message is not None, f"no end after {len(found)} records"
            if (error := message.error()) is not None:
                assert error.code() == KafkaError._PARTITION_EOF, error
                return found
            found.append(message)


def end_offset(bootstrap: str, topic: str) -> int:
    """The high watermark of partition 0."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "none"})
    _, end = consumer.get_watermark_offsets(TopicPartition(topic, 0), timeout=TIMEOUT_S)
    consumer.close()
    return int(end)


def committed(bootstrap: str, group: str, topic: str, partitions: int, *, commit: int | None = None) -> list[int]:
    """A group's offsets in a topic. With ``commit``, it first commits that offset for each partition."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "log_level": 2})
    try:
        if commit is not None:
            offsets = [TopicPartition(topic, index, commit) for index in range(partitions)]
            assert not any(each.error for each in consumer.commit(offsets=offsets, asynchronous=False))
        found = consumer.committed([TopicPartition(topic, index) for index in range(partitions)], TIMEOUT_S)
        return [each.offset for each in found]
    finally:
        consumer.close()


def _settings(bootstrap: str, config: dict[str, Any]) -> dict[str, Any]:
    return {"bootstrap.servers": bootstrap} | {name.replace("_", "."): value for name, value in config.items()}


def _received(message: Message) -> Received:
    offset = message.offset()
    assert offset is not None
    headers = tuple((name, value) for name, value in message.headers() or ())
    return Received(offset, Sample(message.key(), message.value(), headers))  # type: ignore[arg-type]
