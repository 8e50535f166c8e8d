import asyncio
import contextlib
import inspect
import random
import time
from unittest import mock

import aiokafka
import pytest
from aiokafka.admin import AIOKafkaAdminClient
from aiokafka.errors import ConsumerStoppedError, KafkaError
from faststream import AckPolicy
from faststream.exceptions import SetupError
from faststream.kafka import KafkaBroker, KafkaMessage, KafkaRouter, Topic, TopicPartition
from faststream.kafka import TestKafkaBroker as InMemory
from support.waiting import PATIENCE_S, until

from walrusmq import Admin
from walrusmq.client import BrokerError, Closed, Consumer, Producer
from walrusmq.faststream import WalrusBroker

SENT_MS = int(time.time() * 1000)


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


QUICK_COMMITS = {"auto_offset_reset": "earliest", "heartbeat_interval_ms": 20, "auto_commit_interval_ms": 1}


async def committed_beyond(bootstrap: str, group: str, offset: int) -> int:
    async with asyncio.timeout(PATIENCE_S):
        while (found := await committed(bootstrap, group)) <= offset:
            pass
    return found


async def test_workers_commit_only_up_to_the_first_message_that_is_running(bootstrap: str, topic: str) -> None:
    broker, done, may_end = WalrusBroker(bootstrap), [], asyncio.Event()

    @broker.subscriber(topic, group_id=topic, max_workers=4, **QUICK_COMMITS)
    async def wait_at_two(number: int) -> None:
        if number == 2:
            await may_end.wait()
        done.append(number)

    async with broker:
        await broker.start()
        await broker.publish_batch(*range(20), topic=topic, partition=0)
        await until(lambda: len(done) == 19)
        assert await committed_beyond(bootstrap, topic, 1) == 2

        may_end.set()
        assert await committed_beyond(bootstrap, topic, 2) == 20


async def test_a_rebalance_waits_for_the_running_workers(bootstrap: str, topic: str) -> None:
    broker, begun = WalrusBroker(bootstrap), []
    subscriber = broker.subscriber(topic, group_id=topic, max_workers=4, **QUICK_COMMITS)

    @subscriber
    async def end_during_the_rebalance(number: int) -> None:
        begun.append(number)
        await until(lambda: subscriber.consumer._consumer._reader.leaving)

    async with broker:
        await broker.start()
        await broker.publish_batch(0, 1, 2, topic=topic, partition=0)
        await until(lambda: len(begun) == 3)
        async with Consumer(bootstrap, topic, group=topic, assignors=["roundrobin"]):
            assert (begun, await committed(bootstrap, topic)) == ([0, 1, 2], 3)


@pytest.mark.parametrize("workers", [1, 2])
@pytest.mark.parametrize(("is_checked", "expected"), [(False, 0), (True, 1)])
@pytest.mark.traceback
async def test_an_unconfirmed_result_that_fails_keeps_its_input_uncommitted(
    bootstrap: str, topic: str, workers: int, is_checked: bool, expected: int
) -> None:
    broker, results = WalrusBroker(bootstrap), []

    @broker.subscriber(topic, group_id=topic, max_workers=workers, auto_offset_reset="earliest")
    async def forward(word: str) -> None:
        results.append(await broker.publish(random.Random(1).randbytes(2 << 20), f"{topic}-out", no_confirm=True))

    with contextlib.nullcontext() if is_checked else pytest.raises(BrokerError, match="TOO_LARGE"):
        async with broker:
            await broker.start()
            await broker.publish("a", topic)
            await until(lambda: results and results[0].done())
            if is_checked:
                with pytest.raises(BrokerError, match="TOO_LARGE"):
                    await results[0]

    assert results[0].exception()
    assert await committed(bootstrap, topic) == expected


async def answers_to_a_handler(broker: KafkaBroker, topic: str, group: str) -> list[object]:
    """What the calls of ``message.consumer`` return or raise."""
    where, foreign = aiokafka.TopicPartition(topic, 0), aiokafka.TopicPartition(topic, 9)
    answers, done = [], asyncio.Event()

    async def list_topics(consumer) -> set[str]:
        """Only our clients list the dead letters of queues, which other tests may have left on the broker."""
        return {name for name in await consumer.topics() if not name.startswith("dlq.share.")}

    calls = [
        lambda consumer: consumer.position(where),
        lambda consumer: (consumer.highwater(where), consumer.last_stable_offset(where)),
        lambda consumer: consumer.last_poll_timestamp(where) > 0,
        lambda consumer: consumer.commit({where: aiokafka.OffsetAndMetadata(2, "note")}),
        lambda consumer: consumer.commit({foreign: 1}),
        lambda consumer: consumer.commit({where: "1"}),
        lambda consumer: consumer.committed(where),
        lambda consumer: consumer.offsets_for_times({where: SENT_MS + 1}),
        lambda consumer: consumer.offsets_for_times({where: SENT_MS + 99}),
        lambda consumer: consumer.beginning_offsets([where]),
        lambda consumer: consumer.end_offsets([where]),
        lambda consumer: (consumer.pause(), consumer.paused()),
        lambda consumer: (consumer.pause(*consumer.assignment()), consumer.resume(), consumer.paused()),
        lambda consumer: (consumer.resume(where), consumer.paused()),
        lambda consumer: consumer.seek(foreign, 0),
        lambda consumer: consumer.seek_to_committed(),
        lambda consumer: consumer.getone(),
        lambda consumer: (consumer.assignment(), consumer.subscription(), consumer.partitions_for_topic(topic)),
        list_topics,
    ]

    @broker.subscriber(topic, group_id=group, auto_offset_reset="earliest", ack_policy=AckPolicy.MANUAL)
    async def ask(message: KafkaMessage) -> None:
        for call in calls if not answers else ():
            try:
                answer = call(message.consumer)
                answer = await answer if inspect.isawaitable(answer) else answer
            except (KafkaError, ValueError) as error:
                answer = type(error)
            answers.append(getattr(answer, "offset", answer))
        done.set()

    async with broker, asyncio.timeout(PATIENCE_S):
        await broker.start()
        await done.wait()
    return answers


async def test_a_handlers_consumer_answers_as_aiokafkas_does(bootstrap: str, topic: str, monkeypatch) -> None:
    async with Producer(bootstrap, compression_type=None) as producer:
        for number in range(3):
            await producer.send(topic, b"x", partition=0, timestamp_ms=SENT_MS + 2 * number)

    ours = await answers_to_a_handler(WalrusBroker(bootstrap), topic, topic)
    monkeypatch.undo()
    assert ours == await answers_to_a_handler(KafkaBroker(bootstrap.split(",")), topic, f"{topic}-theirs")

    admin = AIOKafkaAdminClient(bootstrap_servers=bootstrap.split(","))
    await admin.start()
    try:
        assert [*(await admin.list_consumer_group_offsets(topic)).values()] == [(2, "note")]
    finally:
        await admin.close()


@pytest.fixture
def clients(monkeypatch: pytest.MonkeyPatch) -> mock.Mock:
    """Stands for the three clients under a broker."""
    clients = mock.Mock()
    for path in ("Producer", "consumer_driver.Consumer", "Admin"):
        client = getattr(clients, path.rpartition(".")[2])
        client.return_value = mock.AsyncMock(_require_reader=mock.Mock())
        monkeypatch.setattr(f"walrusmq.faststream.{path}", client)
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


@pytest.mark.parametrize(("error", "kind"), [(Closed("x"), ConsumerStoppedError), (BrokerError(29, "x"), KafkaError)])
async def test_a_failed_read_raises_what_makes_faststream_stop_or_back_off(clients, error, kind) -> None:
    driver = await driver_of(clients)
    clients.Consumer.return_value.getone.side_effect = error
    with pytest.raises(kind) as raised:
        await driver.getone()
    assert (type(raised.value), raised.value.__cause__) == (kind, error)
