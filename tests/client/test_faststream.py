import asyncio
import random

import aiokafka
import pytest
from faststream import AckPolicy
from faststream.exceptions import SetupError
from faststream.kafka import KafkaRouter, Topic, TopicPartition
from faststream.kafka import TestKafkaBroker as InMemory
from support.waiting import until

from walrusmq import Admin
from walrusmq.client import BrokerError, Producer
from walrusmq.faststream import WalrusBroker


@pytest.fixture(autouse=True)
def aiokafka_cannot_connect(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(aiokafka.AIOKafkaClient, "bootstrap")


async def test_messages_pass_through_routers_publishers_and_batches(bootstrap: str, topic: str) -> None:
    router, doubled, assigned = KafkaRouter(prefix=topic), [], set()

    class Listener(aiokafka.ConsumerRebalanceListener):
        on_partitions_assigned = assigned.update
        on_partitions_revoked = assigned.difference_update

    @router.subscriber(Topic("-in", num_partitions=2), group_id=topic, listener=Listener())
    @router.publisher("-out")
    async def double(number: int) -> int:
        return 2 * number

    @router.subscriber("-out", batch=True)
    async def collect(numbers: list[int]) -> None:
        doubled.extend(numbers)

    async with WalrusBroker(bootstrap, routers=[router]) as broker:
        await broker.start()
        assert await broker.ping(30)
        assert (await broker.publish(1, f"{topic}-in", partition=1)).partition == 1
        await broker.publish_batch(2, 3, topic=f"{topic}-in")
        await until(lambda: sorted(doubled) == [2, 4, 6])
        assert len(assigned) == 2


@pytest.mark.parametrize("workers", [1, 2])
async def test_a_failed_message_is_redelivered_and_then_committed(bootstrap: str, topic: str, workers: int) -> None:
    broker, seen = WalrusBroker(bootstrap), []
    how = {"auto_offset_reset": "earliest", "heartbeat_interval_ms": 100, "max_workers": workers}

    @broker.subscriber(topic, group_id=topic, ack_policy=AckPolicy.NACK_ON_ERROR, **how)
    async def fail_once(word: str) -> None:
        seen.append(word)
        assert len(seen) > 1

    async with broker, Admin(bootstrap) as admin:
        await broker.start()
        await broker.publish_batch("a", "b", topic=topic)
        await until(lambda: seen == ["a", "a", "b"])
        while sum((await admin.group_offsets(topic)).values()) < 2:
            pass


async def test_a_subscriber_without_a_handler_is_read_by_hand(bootstrap: str, topic: str) -> None:
    async with WalrusBroker(bootstrap) as broker:
        subscriber = broker.subscriber(partitions=[TopicPartition(topic, 0)])
        await broker.start()
        await broker.publish_batch("a", "b", topic=topic, headers={"source": "test"})
        assert (await subscriber.get_one(timeout=30)).headers["source"] == "test"
        assert (await anext(aiter(subscriber))).body == b"b"


async def test_a_subscribers_rack_overrides_the_brokers(bootstrap: str, topic: str) -> None:
    async with WalrusBroker(bootstrap, client_rack="a") as broker:
        partitions = [TopicPartition(topic, 0)]
        subscribers = (
            broker.subscriber(partitions=partitions),
            broker.subscriber(partitions=partitions, client_rack="b"),
        )
        await broker.start()
        assert [subscriber.consumer._consumer._rack for subscriber in subscribers] == ["a", "b"]


async def test_unsupported_options_are_rejected(bootstrap: str, topic: str) -> None:
    async with WalrusBroker(bootstrap) as broker:
        with pytest.raises(SetupError, match="doesn't support auto_offset_reset"):
            await broker.subscriber(topic, auto_offset_reset="none").start()


@pytest.mark.parametrize(("level", "first"), [("read_committed", b"plain"), ("read_uncommitted", b"aborted")])
async def test_a_subscriber_has_a_pattern_and_an_isolation_level(
    bootstrap: str, topic: str, level: str, first: bytes
) -> None:
    async with Producer(bootstrap, transactional_id=topic) as producer:
        await producer.begin_transaction()
        await producer.send(f"{topic}.eu", b"aborted")
        await producer.abort_transaction()
    async with WalrusBroker(bootstrap) as broker:
        subscriber = broker.subscriber(pattern=topic, isolation_level=level, auto_offset_reset="earliest")
        await broker.start()
        await broker.publish(b"plain", f"{topic}.eu")
        assert (await subscriber.get_one(timeout=30)).body == first


async def test_faststreams_own_test_client_works() -> None:
    broker, seen = WalrusBroker(), []

    @broker.subscriber("words")
    async def note(word: str) -> None:
        seen.append(word)

    async with InMemory(broker):
        await broker.publish("a", "words")
    assert seen == ["a"]


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.traceback
async def test_a_listener_that_raises_is_logged_and_reading_goes_on(
    bootstrap: str, topic: str, is_async: bool, caplog: pytest.LogCaptureFixture
) -> None:
    async def fail_later(*_: object) -> None:
        raise RuntimeError("the listener failed")

    class Listener(aiokafka.ConsumerRebalanceListener):
        on_partitions_assigned = on_partitions_revoked = fail_later if is_async else lambda *_: 1 / 0

    async with WalrusBroker(bootstrap) as broker:
        subscriber = broker.subscriber(topic, group_id=topic, auto_offset_reset="earliest", listener=Listener())
        await broker.start()
        await broker.publish("a", topic)
        assert (await subscriber.get_one(timeout=30)).body == b"a"
    assert "on_partitions_assigned failed" in caplog.text


async def test_unconfirmed_messages_give_futures(bootstrap: str, topic: str) -> None:
    async with WalrusBroker(bootstrap) as broker:
        abandoned = await broker.publish("a", topic, partition=0, no_confirm=True)
        abandoned.cancel()
        one = await broker.publish("b", topic, partition=0, no_confirm=True)
        batch = await broker.publish_batch("c", "d", topic=topic, partition=0, no_confirm=True)
        await asyncio.wait([one, batch])
        assert (one.result().offset, batch.result().offset) == (1, 2)
        with pytest.raises(BrokerError, match="TOO_LARGE"):
            await broker.publish(random.Random(1).randbytes(2 << 20), topic)


async def committed(bootstrap: str, group: str) -> int:
    async with Admin(bootstrap) as admin:
        return sum((await admin.group_offsets(group)).values())


@pytest.mark.parametrize("how", [{}, {"max_workers": 2}, {"batch": True, "max_records": 1}], ids=str)
@pytest.mark.parametrize("policy", [AckPolicy.ACK_FIRST, AckPolicy.ACK, AckPolicy.NACK_ON_ERROR])
async def test_a_handler_that_is_cancelled_at_shutdown_commits_nothing(
    bootstrap: str, topic: str, policy: AckPolicy, how: dict
) -> None:
    broker, seen = WalrusBroker(bootstrap, graceful_timeout=0.01), []
    how = how | {"auto_offset_reset": "earliest", "heartbeat_interval_ms": 100}

    @broker.subscriber(topic, group_id=topic, ack_policy=policy, **how)
    async def hang_at_b(word: object) -> None:
        seen.extend(word)
        if "b" in word:
            await asyncio.Event().wait()

    async with broker:
        await broker.start()
        await broker.publish_batch("a", "b", "c", topic=topic, partition=0)
        await until(lambda: "b" in seen)
    assert await committed(bootstrap, topic) == 1


@pytest.mark.parametrize("workers", [1, 2])
async def test_a_graceful_shutdown_commits_exactly_what_was_handled(bootstrap: str, topic: str, workers: int) -> None:
    """FastStream drops the messages that it has already read when it is told to stop."""
    broker, seen = WalrusBroker(bootstrap, graceful_timeout=30), []
    subscriber = broker.subscriber(topic, group_id=topic, auto_offset_reset="earliest", max_workers=workers)

    @subscriber
    async def finish_during_the_stop(number: int) -> None:
        seen.append(number)
        await until(lambda: not subscriber.running)

    async with broker:
        await broker.start()
        await broker.publish_batch(*range(10), topic=topic, partition=0)
        await until(lambda: len(seen) == workers)
    assert await committed(bootstrap, topic) == workers


async def test_a_handler_that_exceeds_max_poll_interval_ms_gives_its_partition_up(bootstrap, topic):
    broker, revoked, seen = WalrusBroker(bootstrap), set(), []

    class Listener(aiokafka.ConsumerRebalanceListener):
        on_partitions_revoked = revoked.update

        def on_partitions_assigned(self, assigned):
            pass

    how = {"auto_offset_reset": "earliest", "max_poll_interval_ms": 200, "rebalance_timeout_ms": 60_000}

    @broker.subscriber(topic, group_id=topic, listener=Listener(), **how)
    async def hang(word: str) -> None:
        await until(lambda: revoked)
        seen.append(word)

    async with broker:
        await broker.start()
        await broker.publish("a", topic=topic)
        await until(lambda: seen)
    assert revoked == {(topic, 0)}
