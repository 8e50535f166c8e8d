"""A FastStream subscriber that states no policy commits no message that has failed. In virtual time."""

import asyncio
from collections import Counter
from random import Random

import pytest
from faststream import AckPolicy
from faststream.exceptions import AckMessage, NackMessage, SkipMessage
from faststream.kafka import KafkaRouter
from support.clients.own import fill, read_records
from support.nodes.embedded import running_node
from support.waiting import until

from walrusmq import Admin, Consumer
from walrusmq.faststream import WalrusBroker

pytestmark = pytest.mark.traceback

COUNT = 8
BAD = 2
"""The second record of the first partition."""
IN_GROUP = {"group_id": "g", "auto_offset_reset": "earliest"}
WAYS = [{}, {"max_workers": 3}, {"batch": True, "max_records": 1}]


@pytest.fixture
async def address(virtual_time, tmp_path):
    settings = {"fsync": "never", "offsets_topic_num_partitions": 1, "group_initial_rebalance_delay_ms": 0}
    async with running_node(tmp_path, **settings) as node:
        await fill(node.bootstrap_servers, "t", COUNT, partitions=2)
        yield node.bootstrap_servers


async def committed(address):
    async with Admin(address) as admin:
        return [offset for _, offset in sorted((await admin.group_offsets("g")).items())]


class Service:
    def __init__(self, error=ValueError):
        self.error = error
        self.attempts = Counter()
        self.handled = []

    def subscribe(self, router, **options):
        subscriber = router.subscriber("t", **options)

        @subscriber
        async def handle(body: object) -> None:
            self.consumer = subscriber.consumer
            numbers = body if isinstance(body, list) else [body]
            self.attempts.update(numbers)
            await asyncio.sleep(0.01)
            if BAD in numbers and self.error is not None:
                raise self.error
            self.handled += numbers


@pytest.mark.parametrize("error", [ValueError, NackMessage])
@pytest.mark.parametrize("way", WAYS, ids=str)
async def test_only_the_failed_message_comes_again_and_other_partitions_go_on(address, way, error):
    broker, service = WalrusBroker(address, logger=None), Service(error)
    service.subscribe(broker, **IN_GROUP, **way)
    async with broker:
        await broker.start()
        await asyncio.sleep(60)
        assert await committed(address) == [1, 4]
        assert 8 < service.attempts[BAD] < 14

        service.error = None
        await until(lambda: len(service.handled) == COUNT)

    assert (sorted(service.handled), await committed(address)) == (list(range(COUNT)), [4, 4])
    assert "max_workers" in way or [number for number in service.handled if not number % 2] == [0, 2, 4, 6]


async def test_a_message_whose_result_is_refused_isnt_committed(address):
    broker = WalrusBroker(address, logger=None)

    @broker.subscriber("t", **IN_GROUP)
    @broker.publisher("out")
    async def bill(number: int) -> bytes:
        return Random(1).randbytes(2000 if number == BAD else 1)

    async with Admin(address) as admin, broker:
        await admin.create_topic("out", configs={"max.message.bytes": "1000"})
        await broker.start()
        await asyncio.sleep(20)
    assert await committed(address) == [1, 4]


@pytest.mark.parametrize("way", WAYS, ids=str)
async def test_a_rebalance_waits_for_no_pause(address, virtual_time, way):
    broker, service = WalrusBroker(address, logger=None, retry_delay_ms=200_000), Service()
    service.subscribe(broker, **IN_GROUP, **way)
    async with broker:
        await broker.start()
        await asyncio.sleep(5)

        began_s = virtual_time.elapsed_s
        async with Consumer(address, "t", group="g", assignors=["roundrobin"]):
            assert virtual_time.elapsed_s - began_s < 5
            assert await committed(address) == [1, 4]
            service.error = None

        await until(lambda: set(service.handled) == set(range(COUNT)))
    assert await committed(address) == [4, 4]


async def test_a_pause_and_a_seek_apply_to_a_failed_message(address):
    broker, service = WalrusBroker(address, logger=None), Service()
    service.subscribe(broker, **IN_GROUP)
    async with broker:
        await broker.start()
        await asyncio.sleep(5)
        where = min(service.consumer.assignment())

        service.consumer.pause(where)
        before = service.attempts[BAD]
        await asyncio.sleep(30)
        assert service.attempts[BAD] == before

        service.consumer.resume(where)
        await asyncio.sleep(1)
        assert service.attempts[BAD] == before + 1

        service.consumer.seek(where, 2)
        await asyncio.sleep(30)
    assert (service.attempts[BAD], await committed(address)) == (before + 1, [4, 4])


async def test_each_message_of_a_failed_batch_becomes_a_dead_letter_with_its_stored_bytes(address):
    broker = WalrusBroker(address, logger=None, retries=1, dead_letter="dlq")
    service = Service()
    service.subscribe(broker, **IN_GROUP, batch=True, value_deserializer=lambda value: value + b" ")
    async with broker:
        await broker.start()
        await asyncio.sleep(5)

    assert [letter.value for letter in await read_records(address, "dlq")] == [b"0", b"2", b"4", b"6"]
    assert (service.attempts[BAD], await committed(address)) == (2, [4, 4])


@pytest.mark.parametrize("policy", [AckPolicy.ACK_FIRST, AckPolicy.ACK])
@pytest.mark.parametrize("place", ["subscriber", "router", "broker"])
async def test_a_stated_policy_may_drop_a_failed_message(address, place, policy):
    stated = {place: {"ack_policy": policy}}
    broker, service = WalrusBroker(address, logger=None, **stated.get("broker", {})), Service()
    router = KafkaRouter(**stated.get("router", {}))
    service.subscribe(router if place == "router" else broker, **IN_GROUP, **stated.get("subscriber", {}))
    broker.include_router(router)
    async with broker:
        await broker.start()
        await asyncio.sleep(10)
    assert (service.attempts[BAD], await committed(address)) == (1, [4, 4])


@pytest.mark.parametrize("error", [AckMessage, SkipMessage, None])
async def test_a_message_that_its_handler_skips_or_that_no_filter_takes_is_handled(address, error):
    broker = WalrusBroker(address, logger=None)

    async def is_wanted(_) -> bool:
        return error is not None

    @broker.subscriber("t", **IN_GROUP)(filter=is_wanted)
    async def skip(number: int) -> None:
        raise error

    async with broker:
        await broker.start()
        await asyncio.sleep(10)
    assert await committed(address) == [4, 4]


@pytest.mark.parametrize("retries", [0, 2])
async def test_without_a_group_reading_goes_on_after_the_retries(address, retries):
    broker, service = WalrusBroker(address, logger=None, retries=retries), Service()
    service.subscribe(broker, auto_offset_reset="earliest")
    async with broker:
        await broker.start()
        await asyncio.sleep(30)
    assert (service.attempts[BAD], len(service.handled)) == (retries + 1, COUNT - 1)
