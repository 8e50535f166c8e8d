"""Lines into a topic, or a topic into lines, with a client's own defaults: ``BOOTSTRAP produce|consume TOPIC CLIENT``.

See ``rotation.py``. A consumer fails at the record "bad". Options follow in the variable PIPE_OPTIONS: ``consumer``
chooses that group protocol, and ``commits`` makes the clients use the group's offsets that otherwise wouldn't.
With ``rack``, a consumer is in the rack ``b``, and reads only committed records.
"""

import asyncio
import os
import sys
from collections.abc import Iterator

bootstrap, mode, topic, client = sys.argv[1:]
IS_IN_RACK = "rack" in os.environ.get("PIPE_OPTIONS", "")
#: aiokafka ignores referrals to a restarted node until it refreshes its metadata, by default after five minutes.
IN_RACK = {"client_rack": "b", "isolation_level": "read_committed", "metadata_max_age_ms": 20_000} if IS_IN_RACK else {}


def lines() -> Iterator[bytes]:
    return (line.rstrip() for line in sys.stdin.buffer)


def show(value: bytes) -> None:
    if value == b"bad":
        raise ValueError("a bad record")
    print(value.decode(), flush=True)


def produce_with_confluent_kafka() -> None:
    from confluent_kafka import Producer

    producer = Producer({"bootstrap.servers": bootstrap})
    for line in lines():
        producer.produce(topic, line, on_delivery=lambda error, _: error and sys.exit(str(error)))
        producer.poll(0)
    producer.flush()


def consume_with_confluent_kafka() -> None:
    from confluent_kafka import Consumer

    config = {"bootstrap.servers": bootstrap, "group.id": topic, "auto.offset.reset": "earliest"}
    if "consumer" in os.environ.get("PIPE_OPTIONS", ""):
        config["group.protocol"] = "consumer"
    if IS_IN_RACK:
        config["client.rack"] = "b"

    consumer = Consumer(config)
    consumer.subscribe([topic])
    while True:
        message = consumer.poll()
        if message.error():
            sys.exit(str(message.error()))
        show(message.value())


def connection_of_kafka_python() -> dict:
    """Give 2.0.2 as long for its first response as 3.0 has. Its own two seconds may pass on a busy machine."""
    import kafka

    patience = {"api_version_auto_timeout_ms": 30_000} if kafka.__version__ == "2.0.2" else {}
    return {"bootstrap_servers": bootstrap, **patience}


def produce_with_kafka_python() -> None:
    from kafka import KafkaProducer

    producer = KafkaProducer(**connection_of_kafka_python())
    for sent in [producer.send(topic, line) for line in lines()]:
        sent.get()


def consume_with_kafka_python() -> None:
    import kafka

    consumer = kafka.KafkaConsumer(topic, group_id=topic, auto_offset_reset="earliest", **connection_of_kafka_python())
    if kafka.__version__ == "2.0.2":
        send_fetches_under_lock(consumer)

    for record in consumer:
        show(record.value)


def send_fetches_under_lock(consumer) -> None:
    """Close a race in kafka-python 2.0.2, which repeats records even on a single node.

    If its heartbeat thread receives an answer while the next fetch is being planned, it fetches the same offset again.
    """
    send_fetches = consumer._fetcher.send_fetches

    def send_locked():
        with consumer._client._lock:
            return send_fetches()

    consumer._fetcher.send_fetches = send_locked


async def produce_with_aiokafka() -> None:
    from aiokafka import AIOKafkaProducer

    reader = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    async with AIOKafkaProducer(bootstrap_servers=bootstrap) as producer:
        await asyncio.gather(*[await producer.send(topic, line.rstrip()) async for line in reader])


async def consume_with_aiokafka() -> None:
    from aiokafka import AIOKafkaConsumer

    async with AIOKafkaConsumer(
        topic, bootstrap_servers=bootstrap, group_id=topic, auto_offset_reset="earliest", **IN_RACK
    ) as consumer:
        async for record in consumer:
            show(record.value)


async def consume_with_walrusmq() -> None:
    from walrusmq.client import Consumer

    async with Consumer(bootstrap, topic, group=topic, rack="b" if IS_IN_RACK else None) as consumer:
        async for record in consumer:
            show(record.value)


def produce_with_kcat() -> None:
    os.execlp("kcat", "kcat", "-b", bootstrap, "-P", "-t", topic)


def consume_with_kcat() -> None:
    os.execlp("kcat", "kcat", "-b", bootstrap, "-u", "-q", "-Xauto.offset.reset=earliest", "-G", topic, topic)


if mode == "follow":
    import follow

    follow.main(bootstrap, topic, client)
elif (running := globals()[f"{mode}_with_{client.replace('-', '_')}"]()) is not None:
    asyncio.run(running)
