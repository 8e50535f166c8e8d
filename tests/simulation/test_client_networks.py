"""Our clients behind a NAT, on a slow link, and at a node that is cut off. The timeouts are the defaults."""

import asyncio
import random
from collections.abc import Iterator
from concurrent.futures import Executor

import pytest
from simulation.brokers.machine import Machine
from simulation.brokers.timed import TimedWorld, in_virtual_time
from simulation.test_brokers import a_process
from support.clients.own import read_values, send_values
from support.nodes.embedded import batch_of, produce
from support.waiting import until
from support.wire.reading import only_partition

from walrusmq.cli.produce.deliveries import sending
from walrusmq.cli.produce.record_dumps import InputRecord
from walrusmq.client import Admin, ConnectError, Consumer, Producer, ShareConsumer
from walrusmq.client.bulk_producer import BulkProducer

pytestmark = pytest.mark.slow

VALUE = random.Random(0).randbytes(10_000)
SLOW_BYTES_PER_S = 50_000
BULK_RECORDS = 250
"""These take 50 s on the slow link, which is far beyond the delivery timeout."""


@pytest.fixture(scope="module")
def process() -> Iterator[Executor]:
    with a_process() as started:
        yield started


async def create_topic(world: TimedWorld, partitions: int = 3, **options: int) -> str:
    """Create the topic t. Returns the first node's address."""
    async with Admin(world.node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=partitions, **options)
    return world.node.bootstrap_servers


def slow_down(world: TimedWorld, machine: Machine) -> None:
    world.network.rates[world.clients.host, machine.host] = SLOW_BYTES_PER_S


async def pass_through_each_partition(producer: Producer, consumer: Consumer, value: bytes) -> None:
    for partition in range(3):
        await producer.send("t", value, partition=partition)
        assert (await consumer.getone()).value == value
    await consumer.commit()


@in_virtual_time
async def test_no_call_fails_after_a_nat_has_forgotten_all_connections(world: TimedWorld) -> None:
    await world.grow_to_three_nodes()
    address = await create_topic(world)
    async with Admin(address) as admin, Producer(address) as producer, Consumer(address, "t", group="g") as consumer:
        await pass_through_each_partition(producer, consumer, b"before")
        await admin.list_groups()  # this connects to each node

        world.network.forget(world.clients.host)

        async with asyncio.timeout(12):  # the timeout of one fetch, and not one for each connection
            topics, _ = await asyncio.gather(
                admin.list_topics(), pass_through_each_partition(producer, consumer, b"after")
            )
        assert topics == ["t"]


@in_virtual_time
async def test_a_share_consumer_checks_all_its_sessions_after_one_has_timed_out(world: TimedWorld) -> None:
    async def work_on_each_partition(value: bytes) -> None:
        for partition in range(3):
            await send_values(address, "t", value, partition=partition)
        for _ in range(3):
            job = await worker.getone()
            assert job.value == value
            worker.accept(job)
        await worker.commit()

    await world.grow_to_three_nodes()
    address = await create_topic(world)
    async with ShareConsumer(address, "t", group="workers") as worker:
        await work_on_each_partition(b"before")
        world.network.forget(world.clients.host)

        async with asyncio.timeout(16):  # two timeouts, and not one for each node
            await work_on_each_partition(b"after")


@pytest.mark.parametrize("way", ["keyless", "keyed", "command"])
@in_virtual_time
async def test_a_slow_link_slows_a_producer_down_and_fails_no_record(world: TimedWorld, way: str) -> None:
    address = await create_topic(world)
    slow_down(world, world.machines[0])
    began_s = world.now_s

    if way == "command":
        async with sending(BulkProducer(address, compression_type=None), "t", "line") as deliveries:
            for number in range(BULK_RECORDS):
                await deliveries.send(number, InputRecord(key=None, value=VALUE))
    else:
        async with Producer(address, compression_type=None) as producer:
            for number in range(BULK_RECORDS):
                await producer.enqueue("t", VALUE, key=b"%d" % number if way == "keyed" else None)

    ideal_s = BULK_RECORDS * len(VALUE) / SLOW_BYTES_PER_S
    assert ideal_s < world.now_s - began_s < 1.05 * ideal_s, "the link stays full"
    assert await read_values(address, "t") == [VALUE] * BULK_RECORDS


@in_virtual_time
async def test_an_enqueue_that_times_out_on_a_slow_link_has_not_accepted_its_record(world: TimedWorld) -> None:
    address = await create_topic(world)
    slow_down(world, world.machines[0])
    accepted = timeouts = 0

    async with Producer(address, compression_type=None) as producer:
        while timeouts < 3:
            assert accepted < BULK_RECORDS
            try:
                async with asyncio.timeout(0.05):
                    await producer.enqueue("t", VALUE, key=b"key")
            except TimeoutError:
                timeouts += 1
            else:
                accepted += 1

    assert len(await read_values(address, "t")) == accepted


@in_virtual_time
async def test_fast_leaders_do_not_hide_a_slow_one(world: TimedWorld) -> None:
    await world.grow_to_three_nodes()
    address = await create_topic(world, replication_factor=1)
    slow_down(world, world.machines[1])

    async with Producer(address, compression_type=None) as producer:
        for number in range(3 * BULK_RECORDS):
            await producer.enqueue("t", VALUE, partition=number % 3)
        await producer.flush()

        async with asyncio.timeout(1):  # records without a key go round the slow leader
            for _ in range(BULK_RECORDS):
                await producer.enqueue("t", VALUE)

    assert len(await read_values(address, "t")) == 4 * BULK_RECORDS


@in_virtual_time
async def test_an_outage_may_fill_the_buffer_without_holding_up_the_caller(world: TimedWorld) -> None:
    async with Producer(await create_topic(world)) as producer:
        await producer.send("t", b"first", partition=0)
        world.machines[0].kill()

        async with asyncio.timeout(1):
            for _ in range(BULK_RECORDS):
                await producer.enqueue("t", VALUE, partition=0)
        world.events.after(0, world.machines[0].start)

    assert len(await read_values(world.node.bootstrap_servers, "t")) == 1 + BULK_RECORDS


@in_virtual_time
async def test_a_request_does_not_time_out_while_it_or_an_earlier_one_is_being_sent(world: TimedWorld) -> None:
    async with Admin(await create_topic(world)) as admin:
        connection = await admin._cluster.any_connection()
        slow_down(world, world.machines[0])

        request = produce("t", batch_of(VALUE * 25))  # each takes 5 s
        responses = await asyncio.gather(*(connection.send(request, timeout_s=2, version=9) for _ in range(3)))

    assert [only_partition(response).base_offset for response in responses] == [0, 1, 2]


@in_virtual_time
async def test_progress_does_not_extend_a_delivery_deadline(world: TimedWorld) -> None:
    async with Producer(await create_topic(world), delivery_timeout_ms=3_000, compression_type=None) as producer:
        slow_down(world, world.machines[0])

        with pytest.raises(ConnectError):
            await asyncio.wait_for(producer.send("t", VALUE * 25), 3.1)


@in_virtual_time
async def test_clients_leave_a_node_that_is_cut_off_from_its_cluster(world: TimedWorld) -> None:
    await world.grow_to_three_nodes()
    address = await create_topic(world)
    first, *others = world.machines
    async with (
        Admin(address) as writing,
        Admin(address) as reading,
        Producer(address) as producer,
        Consumer(address, "t", group="g") as consumer,
    ):
        await pass_through_each_partition(producer, consumer, b"before")

        for other in others:
            world.network.cut += (first.host, other.host), (other.host, first.host)
        await until(lambda: not others[0].node.image.is_live(1))

        async with asyncio.timeout(5):
            await pass_through_each_partition(producer, consumer, b"after")
            await writing.create_topic("u")
            assert await reading.list_topics() == ["t", "u"]

    async with asyncio.timeout(5), Admin(address) as admin, Producer(address, transactional_id="new") as producer:
        await admin.create_topic("later")
        async with producer.transaction():
            await producer.send("later", b"from clients that know only this node")
