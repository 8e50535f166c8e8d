"""A producer keeps several batches of a partition in flight on a long link, and its records stay in order."""

import asyncio
import random
import statistics
from contextlib import suppress
from functools import partial

import pytest
from simulation.brokers.mistakes import Edit, planted
from simulation.brokers.timed import PACKET_US, TimedWorld, in_virtual_time
from simulation.events import US_PER_S
from simulation.test_client_networks import process  # noqa: F401
from simulation.violations import Violation
from support.clients.own import read_records
from support.seeds import seeds

from walrusmq.client import Admin, ClientError, Producer

pytestmark = pytest.mark.slow

TOPIC = "_far"
"""With the underscore, the simulator doesn't expect its own records here."""
ROUND_TRIP_S = 0.03
RECORDS = 600
MAX_BATCH_BYTES = 2000
TROUBLES = ("reset", "cut", "large records", "kill", "terminate", "short deadline")


async def create_distant_topic(world, **configs):
    world.network.delay_us = lambda way: int(ROUND_TRIP_S * US_PER_S / 2) if world.clients.host in way else PACKET_US
    async with Admin(world.node.bootstrap_servers) as admin:
        await admin.create_topic(TOPIC, partitions=1, configs=configs)
    return [machine.node.bootstrap_servers for machine in world.machines]


@pytest.mark.parametrize(("acks", "in_flight"), [("all", 5), (1, 1)])
@in_virtual_time
async def test_five_full_batches_share_a_round_trip_if_the_producer_is_idempotent(world, acks, in_flight):
    async with Producer(await create_distant_topic(world), batch_bytes=1000, acks=acks) as producer:
        await producer.send(TOPIC, b"first")
        stored_s = []
        for _ in range(100):
            delivery = await producer.enqueue(TOPIC, bytes(900))
            delivery.add_done_callback(lambda _: stored_s.append(world.now_s))

    shared = [sum(first_s <= other_s < first_s + ROUND_TRIP_S for other_s in stored_s) for first_s in stored_s]
    assert max(shared) == in_flight
    assert stored_s[-1] - stored_s[0] < 2 * ROUND_TRIP_S * 100 / in_flight, "the disk takes less than the link"


@in_virtual_time
async def test_a_record_does_not_wait_for_the_answer_to_an_earlier_one(world):
    async def time_one():
        began_s = world.now_s
        await producer.send(TOPIC, b"timed")
        return world.now_s - began_s

    async with Producer(await create_distant_topic(world)) as producer:
        await producer.send(TOPIC, b"first")
        sends = []
        for _ in range(1500):  # so that one stall of the disk holds up only a few
            sends.append(asyncio.create_task(time_one()))
            await asyncio.sleep(0.001)

        # With one batch in flight, it is above 1.5. The longest wait depends on the disk, whose syncs stall at times.
        assert statistics.median(await asyncio.gather(*sends)) < 1.4 * ROUND_TRIP_S


def cause(world, trouble, chance):
    machine = chance.choice(world.machines)
    way = world.clients.host, machine.host
    if trouble == "reset":
        for each in world.machines:
            world.network.reset((world.clients.host, each.host))
    elif trouble == "cut":
        way = chance.choice([way, way[::-1]])
        world.network.cut.append(way)
        world.events.after(chance.randrange(3 * US_PER_S), partial(world.network.cut.remove, way))
    elif not all(each.is_serving for each in world.machines):
        return
    elif trouble == "kill":
        machine.kill()
        world.events.after(US_PER_S, machine.start)
    elif trouble == "terminate":
        machine.terminate(US_PER_S)


async def play(world, seed):
    chance = random.Random(seed)
    troubles = chance.sample(TROUBLES, chance.randint(1, 3))
    await world.grow_to_three_nodes()
    addresses = await create_distant_topic(world, **{"max.message.bytes": str(MAX_BATCH_BYTES)})

    deliveries = []
    too_large = set()
    timeout_ms = 1500 if "short deadline" in troubles else 60_000
    options = {"batch_bytes": chance.choice([200, 5000]), "delivery_timeout_ms": timeout_ms, "compression_type": None}
    with suppress(ClientError):
        async with Producer(addresses, **options) as producer:
            for number in range(RECORDS):
                if "large records" in troubles and chance.random() < 0.02:
                    too_large.add(number)
                size_bytes = MAX_BATCH_BYTES if number in too_large else chance.randrange(200)
                deliveries.append(await producer.enqueue(TOPIC, bytes(size_bytes), key=b"%d" % number))

                if chance.random() < 0.3:
                    await asyncio.sleep(chance.expovariate(50))
                if chance.random() < 0.02:
                    world.events.after(0, partial(cause, world, chance.choice(troubles), chance))

    await asyncio.sleep(20)
    stored = {record.offset: int(record.key) for record in await read_records(addresses, TOPIC)}
    numbers = list(stored.values())
    assert numbers == sorted(set(numbers)), f"records are doubled or out of order, with {troubles}"

    failed = {number for number, delivery in enumerate(deliveries) if delivery.exception()}
    for number in set(range(RECORDS)) - failed:
        assert stored.get(deliveries[number].result().offset) == number, f"record {number} is lost, with {troubles}"

    may_fail = "short deadline" in troubles or (too_large and len(troubles) > 1)
    assert failed == too_large or may_fail, f"good records have failed, with {troubles}"


def run(seed):
    try:
        TimedWorld(partial(play, seed=seed), seed).run()
    except Violation as violation:  # it can't be unpickled
        raise RuntimeError(str(violation)) from violation


@pytest.mark.parametrize("seed", seeds(6, 300))
def test_each_record_is_stored_once_and_in_order_or_fails(process, seed):  # noqa: F811
    process.submit(run, seed).result()


def is_caught(edit):
    with planted([edit]):
        for seed in range(60):
            try:
                run(seed)
            except AssertionError:
                return True
    return False


def test_the_seeds_catch_a_producer_that_reorders_its_retries(process):  # noqa: F811
    assert process.submit(is_caught, Edit("client.producer.batch:_go_back", "appendleft", "append")).result()
