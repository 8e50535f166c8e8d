"""A broker restarts while a group is running. The members resume, and their committed offsets are exact."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable
from typing import Any

import pytest
from aiokafka import AIOKafkaConsumer
from aiokafka import TopicPartition as AioPartition
from confluent_kafka import Consumer, KafkaException, Message, TopicPartition
from support.clients.confluent import produce_numbers
from support.clients.topics import make_topic
from support.processes.broker_process import BrokerProcess, StartBroker
from support.waiting import PROCESS_PATIENCE_S, until

pytestmark = pytest.mark.slow

SESSION_S = 25.0
"""Far longer than a busy machine needs to resume, so that only a member that sits out a session takes as long."""
PARTITIONS = 4
RECORDS = 400
DOWN_S = 0.5


def restart(broker: BrokerProcess, ending: str) -> float:
    """Kill or stop the broker, start it again, and return the time when it was ready."""
    getattr(broker, ending)()
    time.sleep(DOWN_S)
    broker.start()
    return time.monotonic()


class Members:
    """Two members that commit after each record and track which commits succeeded."""

    def __init__(self, broker: BrokerProcess, topic: str, *, is_static: bool) -> None:
        self.seen: list[int] = []
        self.resumed: dict[int, float] = {}
        """When each member got its first record since this was cleared."""
        self.confirmed: dict[int, int] = {}
        """The last confirmed commit for each partition."""
        self.tried: dict[int, set[int]] = defaultdict(set)
        """Offsets of later commits whose outcome isn't known."""
        self.consumers = [
            Consumer(
                {
                    "bootstrap.servers": broker.bootstrap,
                    "group.id": "g",
                    "session.timeout.ms": int(SESSION_S * 1000),
                    "heartbeat.interval.ms": 500,
                    "auto.offset.reset": "earliest",
                    "enable.auto.commit": False,
                    "reconnect.backoff.max.ms": 500,
                    **({"group.instance.id": f"member-{number}"} if is_static else {}),
                }
            )
            for number in range(2)
        ]
        for consumer in self.consumers:
            consumer.subscribe([topic])

    def poll_until(self, done: Callable[[], bool]) -> None:
        until = time.monotonic() + PROCESS_PATIENCE_S
        while not done():
            assert time.monotonic() < until, f"after {len(self.seen)} records"
            for number, consumer in enumerate(self.consumers):
                message = consumer.poll(0.02)
                if message is not None and message.error() is None:
                    self._take(number, consumer, message)

    def _take(self, number: int, consumer: Consumer, message: Message) -> None:
        value, partition, offset = message.value(), message.partition(), message.offset()
        assert value is not None
        assert partition is not None
        assert offset is not None
        self.seen.append(int(value))
        self.resumed.setdefault(number, time.monotonic())
        self.tried[partition].add(offset + 1)
        try:
            consumer.commit(message, asynchronous=False)
        except KafkaException:
            return
        self.confirmed[partition] = offset + 1
        self.tried[partition].clear()

    def close(self) -> None:
        for consumer in self.consumers:
            consumer.close()


@pytest.mark.parametrize(
    ("ending", "is_static"), [("kill", False), ("stop", True)], ids=["kill-dynamic", "stop-static"]
)
def test_members_resume_within_a_session_and_commits_are_exact(
    start_broker: StartBroker, ending: str, is_static: bool
) -> None:
    broker = start_broker()
    topic = make_topic(broker, partitions=PARTITIONS)
    members = Members(broker, topic, is_static=is_static)
    members.poll_until(lambda: [len(each.assignment()) for each in members.consumers] == [2, 2])
    produce_numbers(broker.bootstrap, topic, range(RECORDS), PARTITIONS)
    members.poll_until(lambda: len(members.seen) > RECORDS // 2)
    assigned = [sorted(each.partition for each in consumer.assignment()) for consumer in members.consumers]

    ready_s = restart(broker, ending)
    members.resumed.clear()
    confirmed = dict(members.confirmed)
    asked = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g"})
    for committed in asked.committed([TopicPartition(topic, index) for index in confirmed], timeout=20):
        allowed = {confirmed[committed.partition], *members.tried[committed.partition]}
        assert committed.offset in allowed, "what was confirmed is there, or what was tried behind it"
    asked.close()

    produce_numbers(broker.bootstrap, topic, range(RECORDS, 2 * RECORDS), PARTITIONS)
    members.poll_until(lambda: set(members.seen) == set(range(2 * RECORDS)))
    assert sorted(members.resumed) == [0, 1], "each of them went on"
    assert max(members.resumed.values()) - ready_s < SESSION_S
    if is_static:
        again = [sorted(each.partition for each in consumer.assignment()) for consumer in members.consumers]
        assert again == assigned
    doubled = len(members.seen) - 2 * RECORDS
    assert doubled <= RECORDS, (
        "a record comes again only if its commit wasn't confirmed, or its member had to join anew"
    )
    members.close()


async def test_aiokafka_members_resume_after_a_kill(start_broker: StartBroker) -> None:
    broker = start_broker()
    topic = make_topic(broker, partitions=PARTITIONS)
    await resume(broker, topic)


async def resume(broker: BrokerProcess, topic: str) -> None:
    loop = asyncio.get_running_loop()
    seen: list[int] = []

    async def member() -> None:
        settings: dict[str, Any] = {"session_timeout_ms": int(SESSION_S * 1000), "heartbeat_interval_ms": 500}
        consumer = AIOKafkaConsumer(
            topic,
            bootstrap_servers=broker.bootstrap,
            group_id="aio",
            auto_offset_reset="earliest",
            enable_auto_commit=False,
            **settings,
        )
        await consumer.start()
        try:
            async for message in consumer:
                seen.append(int(message.value))
                place = AioPartition(topic, message.partition)
                try:
                    await consumer.commit({place: message.offset + 1})
                except Exception:
                    continue  # the outcome is unknown, as while the broker is down
        finally:
            await consumer.stop()

    members = [asyncio.create_task(member()) for _ in range(2)]
    await loop.run_in_executor(None, produce_numbers, broker.bootstrap, topic, range(RECORDS), PARTITIONS)
    await until(lambda: len(seen) > RECORDS // 2, PROCESS_PATIENCE_S)
    ready_s = await loop.run_in_executor(None, restart, broker, "kill")
    await loop.run_in_executor(None, produce_numbers, broker.bootstrap, topic, range(RECORDS, 2 * RECORDS), PARTITIONS)
    await until(lambda: any(number >= RECORDS for number in seen), PROCESS_PATIENCE_S)
    assert time.monotonic() - ready_s < SESSION_S
    await until(lambda: set(seen) == set(range(2 * RECORDS)), PROCESS_PATIENCE_S)
    assert not any(each.done() for each in members), "nobody gave up"
    for each in members:
        each.cancel()
    await asyncio.gather(*members, return_exceptions=True)
