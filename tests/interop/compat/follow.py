"""The mode ``BOOTSTRAP follow CURSOR,CURSOR,... CLIENT`` of the pipes, which reads from many offsets at once.

A *cursor* is ``TOPIC:OFFSET:ISOLATION``. Each gets a consumer of partition 0, which prints ``CURSOR OFFSET VALUE`` for
each record, with the value in hex. A client that can tell its position also prints ``CURSOR at POSITION``.
"""

import asyncio
import inspect
import os
from concurrent.futures import ThreadPoolExecutor, as_completed
from traceback import print_exception

POLL_S = 1


class Cursor:
    def __init__(self, name: str) -> None:
        self.name = name
        self.topic, offset, self.isolation = name.split(":")
        self.offset = int(offset)

    def show(self, offset: int, value: bytes | None) -> None:
        os.write(1, f"{self.name} {offset} {(value or b'').hex()}\n".encode())

    def show_position(self, position: int) -> None:
        os.write(1, f"{self.name} at {position}\n".encode())


def with_confluent_kafka(bootstrap: str, cursor: Cursor) -> None:
    from confluent_kafka import Consumer, KafkaError, TopicPartition

    config = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True}
    consumer = Consumer({"bootstrap.servers": bootstrap, "isolation.level": cursor.isolation, **config})
    consumer.assign([TopicPartition(cursor.topic, 0, cursor.offset)])
    while True:
        message = consumer.poll()
        if not message.error():
            cursor.show(message.offset(), message.value())
        elif message.error().code() == KafkaError._PARTITION_EOF:
            cursor.show_position(message.offset())
        else:
            raise RuntimeError(message.error())


def with_kafka_python(bootstrap: str, cursor: Cursor) -> None:
    import kafka

    is_old = kafka.__version__ == "2.0.2"
    options = {"api_version": (2, 5)} if is_old else {"isolation_level": cursor.isolation}
    consumer = kafka.KafkaConsumer(bootstrap_servers=bootstrap, **options)
    partition = kafka.TopicPartition(cursor.topic, 0)
    consumer.assign([partition])
    consumer.seek(partition, cursor.offset)
    while True:
        for record in consumer.poll(POLL_S * 1000).get(partition, ()):
            cursor.show(record.offset, record.value)
        cursor.show_position(consumer.position(partition))


async def with_aiokafka(bootstrap: str, cursor: Cursor) -> None:
    from aiokafka import AIOKafkaConsumer, TopicPartition

    partition = TopicPartition(cursor.topic, 0)
    async with AIOKafkaConsumer(bootstrap_servers=bootstrap, isolation_level=cursor.isolation) as consumer:
        consumer.assign([partition])
        consumer.seek(partition, cursor.offset)
        while True:
            for record in (await consumer.getmany(timeout_ms=POLL_S * 1000)).get(partition, ()):
                cursor.show(record.offset, record.value)
            cursor.show_position(await consumer.position(partition))


async def with_walrusmq(bootstrap: str, cursor: Cursor) -> None:
    from walrusmq.client import Consumer, TopicPartition

    partition = TopicPartition(cursor.topic, 0)
    async with Consumer(bootstrap, isolation_level=cursor.isolation) as consumer:
        await consumer.assign([partition])
        consumer.seek(partition, cursor.offset)
        while True:
            for record in (await consumer.getmany(timeout_ms=POLL_S * 1000)).get(partition, ()):
                cursor.show(record.offset, record.value)
            cursor.show_position(consumer.position(partition))


def main(bootstrap: str, names: str, client: str) -> None:
    """Run until the process is killed, or a consumer fails."""
    follow = globals()[f"with_{client.replace('-', '_')}"]
    cursors = [Cursor(name) for name in names.split(",")]

    async def follow_all() -> None:
        await asyncio.gather(*(follow(bootstrap, cursor) for cursor in cursors))

    if inspect.iscoroutinefunction(follow):
        asyncio.run(follow_all())
    else:
        threads = ThreadPoolExecutor(len(cursors))
        print_exception(next(as_completed(threads.submit(follow, bootstrap, each) for each in cursors)).exception())
        os._exit(1)  # a normal exit would wait for the other threads
