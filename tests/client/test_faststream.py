import asyncio
import random
from unittest import mock

import aiokafka
import pytest
from aiokafka.errors import ConsumerStoppedError, KafkaError
from faststream import AckPolicy
from faststream.exceptions import SetupError
from faststream.kafka import KafkaRouter, Topic, TopicPartition
from faststream.kafka import TestKafkaBroker as InMemory
from support.waiting import until

from walrusmq import Admin
from walrusmq.client import BrokerError, Closed, Producer, Record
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


@pytest.fixture
def clients(monkeypatch: pytest.MonkeyPatch) -> mock.Mock:
    """Stands for the three clients under a broker."""
    clients = mock.Mock()
    for name in ("Producer", "Consumer", "Admin"):
        getattr(clients, name).return_value = mock.AsyncMock(pause=mock.Mock(), seek=mock.Mock())
        monkeypatch.setattr(f"walrusmq.faststream.{name}", getattr(clients, name))
    return clients


async def driver_of(clients: mock.Mock, **options):
    defaults = dict.fromkeys(["group_id", "rebalance_timeout_ms", "max_poll_records"])
    defaults |= {"auto_offset_reset": "latest", "partition_assignment_strategy": [], "max_poll_interval_ms": 300_000}
    driver = (await WalrusBroker("a:1", client_id="c", consumer_only=True)._connect())(**defaults | options)
    driver.subscribe(["t"], pattern="x|y")
    await driver.start()
    return driver


@pytest.mark.parametrize(("acks", "passed"), [(0, 0), (1, 1), (-1, "all")])
async def test_a_brokers_options_reach_the_producer_and_the_admin_client(clients, acks, passed) -> None:
    await WalrusBroker("a:1", client_id="c", acks=acks, linger_ms=7, request_timeout_ms=8)._connect()
    connection = {"bootstrap_servers": ["a:1"], "client_id": "c", "request_timeout_ms": 8}
    assert clients.Admin.call_args.kwargs == connection
    assert clients.Producer.call_args.kwargs == connection | {"linger_ms": 7, "acks": passed}


@pytest.mark.parametrize(
    ("options", "passed"),
    [
        ({}, {}),
        ({"max_poll_interval_ms": 9}, {"max_poll_interval_ms": 9, "rebalance_timeout_ms": 9}),
        ({"rebalance_timeout_ms": 8, "group_id": "g"}, {"rebalance_timeout_ms": 8, "group": "g"}),
        ({"enable_auto_commit": False, "session_timeout_ms": None}, {"enable_auto_commit": False}),
    ],
)
async def test_a_subscribers_options_reach_its_consumer(clients, options, passed) -> None:
    await driver_of(clients, **options)
    usual = dict.fromkeys(["group", "rack", "unreachable_timeout_ms"]) | {"client_id": "c", "pattern": "(?:x|y).*"}
    usual |= {"auto_offset_reset": "latest", "assignors": [], "rebalance_timeout_ms": 300_000}
    assert clients.Consumer.call_args == mock.call(["a:1"], "t", request_timeout_ms=mock.ANY, **usual | passed)
    assert not clients.Producer.called


@pytest.mark.parametrize(
    ("handled", "has_handler", "offset"), [([5], True, 4), ([4], False, 5), ([4, 5], True, 6), ([4, 5], False, None)]
)
async def test_a_stop_goes_back_to_the_first_record_that_was_not_handled(clients, handled, has_handler, offset) -> None:
    driver, consumer, where = await driver_of(clients, max_poll_records=2), clients.Consumer.return_value, ("t", 0)
    consumer.assignment, consumer.position = lambda: {where, ("t", 1)}, {where: 6}.get
    consumer.getmany.return_value = {where: [Record(*where, at, 9, None, b"abc", (("h", None),)) for at in (4, 5)]}

    first, _ = records = (await driver.getmany(7, None))[where]
    assert consumer.getmany.call_args == mock.call(timeout_ms=7, max_records=2)
    assert (first.serialized_key_size, first.serialized_value_size, first.headers) == (-1, 3, [("h", b"")])

    for at in handled:
        driver.mark_handled(records[at - 4], has_handler=has_handler)
    await driver.stop()
    assert consumer.mock_calls[-2 - bool(offset) :] == [
        mock.call.pause(),
        *[mock.call.seek(where, offset)] * bool(offset),
        mock.call.close(),
    ]


@pytest.mark.parametrize(("error", "kind"), [(Closed("x"), ConsumerStoppedError), (BrokerError(29, "x"), KafkaError)])
async def test_a_failed_read_raises_what_makes_faststream_stop_or_back_off(clients, error, kind) -> None:
    driver = await driver_of(clients)
    clients.Consumer.return_value.getone.side_effect = error
    with pytest.raises(kind) as raised:
        await driver.getone()
    assert (type(raised.value), raised.value.__cause__) == (kind, error)
