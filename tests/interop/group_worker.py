"""A group member as an application would write it. It prints "PARTITION OFFSET" for each record, until it is killed.

Usage: group_worker.py BOOTSTRAP TOPIC GROUP NAME LIBRARY [OPTION...]

The options are consumer (KIP-848), cooperative, static, manual (commits), transactional and fragile (it ends at a
record "bad"). It survives only the errors that any rebalance can cause. `exactly_once/src/Worker.java` is its twin.
"""

import asyncio
import contextlib
import os
import sys

BOOTSTRAP, TOPIC, GROUP, NAME, LIBRARY, *OPTIONS = sys.argv[1:]
IS_AUTOMATIC = not {"manual", "transactional"} & set(OPTIONS)
INSTANCE = NAME if "static" in OPTIONS else None
TIMES = {"heartbeat_interval_ms": 1000, "session_timeout_ms": 30_000, "auto_commit_interval_ms": 300}
COMMON = {"client_id": NAME, "enable_auto_commit": IS_AUTOMATIC, "group_instance_id": INSTANCE, **TIMES}
KAFKAS = {"bootstrap_servers": BOOTSTRAP, "group_id": GROUP, "auto_offset_reset": "earliest", **COMMON}


def handle(partition: int, offset: int, value: bytes) -> None:
    if value == b"bad" and "fragile" in OPTIONS:
        raise ValueError("a bad record")
    os.write(1, b"%d %d\n" % (partition, offset))


def confluent_kafka() -> None:
    from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

    config = {name.replace("_", "."): value for name, value in KAFKAS.items() if value is not None}
    if "consumer" in OPTIONS:
        del config["heartbeat.interval.ms"], config["session.timeout.ms"]
        config["group.protocol"] = "consumer"
    if "cooperative" in OPTIONS:
        config["partition.assignment.strategy"] = "cooperative-sticky"
    consumer, producer = Consumer(config), None
    if "transactional" in OPTIONS:
        advised = {"connections.max.idle.ms": 10_000}  # see "Transactions with librdkafka" in docs/reference/groups.md
        producer = Producer({"bootstrap.servers": BOOTSTRAP, "transactional.id": GROUP + NAME, **advised})
        producer.init_transactions()
    consumer.subscribe([TOPIC], on_assign=lambda *_: None)
    rebalanced = {
        KafkaError.UNKNOWN_MEMBER_ID, KafkaError.ILLEGAL_GENERATION, KafkaError.REBALANCE_IN_PROGRESS,
        KafkaError.STALE_MEMBER_EPOCH, KafkaError._ASSIGNMENT_LOST, KafkaError.NOT_COORDINATOR,
        KafkaError.COORDINATOR_NOT_AVAILABLE, KafkaError._WAIT_COORD, KafkaError._TRANSPORT,
    }  # fmt: skip

    def try_commit() -> bool:
        """A cooperative member keeps its positions in a rebalance, so it must repeat a commit that was refused."""
        try:
            consumer.commit(asynchronous=False)
        except KafkaException as error:
            if error.args[0].code() in rebalanced:
                return False
            if error.args[0].code() != KafkaError._NO_OFFSET:  # the partition has been taken away
                raise
        return True

    is_committed = True
    with contextlib.closing(consumer):
        while True:
            message = consumer.poll(0.1)
            if message is None or message.error():
                assert message is None or not message.error().fatal(), message.error()
                is_committed = is_committed or try_commit()
                continue
            handle(message.partition(), message.offset(), message.value())
            try:
                if producer is not None:
                    after = [TopicPartition(TOPIC, message.partition(), message.offset() + 1)]
                    producer.begin_transaction()
                    producer.produce(f"{TOPIC}-out", message.value())
                    producer.send_offsets_to_transaction(after, consumer.consumer_group_metadata())
                    producer.commit_transaction()
                elif not IS_AUTOMATIC:
                    is_committed = try_commit()
            except KafkaException as error:
                if producer is not None and error.args[0].txn_requires_abort():
                    producer.abort_transaction()
                    for each in consumer.committed(consumer.assignment()):
                        with contextlib.suppress(KafkaException):  # the partition has been taken away
                            consumer.seek(TopicPartition(TOPIC, each.partition, max(each.offset, 0)))
                elif error.args[0].code() not in rebalanced:
                    raise


def kafka_python() -> None:
    from kafka import KafkaConsumer
    from kafka.coordinator.assignors.cooperative_sticky import CooperativeStickyAssignor
    from kafka.errors import CommitFailedError, RebalanceInProgressError

    more = {"partition_assignment_strategy": [CooperativeStickyAssignor]} if "cooperative" in OPTIONS else {}
    consumer = KafkaConsumer(TOPIC, **KAFKAS, **more)
    for record in consumer:
        handle(record.partition, record.offset, record.value)
        if not IS_AUTOMATIC:
            with contextlib.suppress(CommitFailedError, RebalanceInProgressError):
                consumer.commit()


async def aiokafka() -> None:
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
    from aiokafka.errors import CommitFailedError, IllegalStateError

    async with contextlib.AsyncExitStack() as stack:
        consumer = await stack.enter_async_context(AIOKafkaConsumer(TOPIC, **KAFKAS))
        if "transactional" in OPTIONS:
            producer = AIOKafkaProducer(bootstrap_servers=BOOTSTRAP, transactional_id=GROUP + NAME, client_id=NAME)
            await stack.enter_async_context(producer)
        async for record in consumer:
            handle(record.partition, record.offset, record.value)
            if "transactional" in OPTIONS:
                async with producer.transaction():
                    after = {TopicPartition(TOPIC, record.partition): record.offset + 1}
                    await producer.send_offsets_to_transaction(after, GROUP)
            elif not IS_AUTOMATIC:
                with contextlib.suppress(CommitFailedError, IllegalStateError):
                    await consumer.commit()


async def walrusmq() -> None:
    from walrusmq.client import BrokerError, Consumer, Producer, TransactionAborted

    protocol = "consumer" if "consumer" in OPTIONS else "classic"
    async with contextlib.AsyncExitStack() as stack:
        consumer = Consumer(BOOTSTRAP, TOPIC, group=GROUP, group_protocol=protocol, **COMMON)
        await stack.enter_async_context(consumer)
        if "transactional" in OPTIONS:
            producer = await stack.enter_async_context(Producer(BOOTSTRAP, transactional_id=GROUP + NAME))
        async for record in consumer:
            handle(record.partition, record.offset, record.value)
            if "transactional" in OPTIONS:
                with contextlib.suppress(TransactionAborted):
                    async with producer.transaction(consumer):
                        await producer.enqueue(f"{TOPIC}-out", record.value)
            elif not IS_AUTOMATIC:
                with contextlib.suppress(BrokerError):
                    await consumer.commit()


if (running := globals()[LIBRARY]()) is not None:
    asyncio.run(running)
