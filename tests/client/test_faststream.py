import aiokafka
import pytest
from faststream import AckPolicy
from faststream.exceptions import SetupError
from faststream.kafka import KafkaRouter, Topic, TopicPartition
from faststream.kafka import TestKafkaBroker as InMemory
from support.waiting import until

from walrusmq import Admin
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


@pytest.mark.parametrize("how", [{"pattern": "logs.*"}, {"pattern": "a", "isolation_level": "read_committed"}])
async def test_unsupported_options_are_rejected(bootstrap: str, how: dict) -> None:
    async with WalrusBroker(bootstrap) as broker:
        with pytest.raises(SetupError, match=f"doesn't support {[*how][-1]}"):
            await broker.subscriber(**how).start()


async def test_faststreams_own_test_client_works() -> None:
    broker, seen = WalrusBroker(), []

    @broker.subscriber("words")
    async def note(word: str) -> None:
        seen.append(word)

    async with InMemory(broker):
        await broker.publish("a", "words")
    assert seen == ["a"]
