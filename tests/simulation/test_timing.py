"""Timeouts and quotas of the broker and of our clients, measured in virtual time."""

import asyncio
import contextlib
import inspect
from collections.abc import Iterator
from concurrent.futures import Executor
from typing import Any
from unittest.mock import patch

import pytest
from simulation.brokers.scene import LONG_US
from simulation.brokers.sick_files import HANGS, SYNCS, Sickness
from simulation.brokers.timed import TimedWorld, in_virtual_time
from simulation.test_brokers import a_process
from support.clients.client_calls import BOUND_S, CALLS, LOCAL, OTHER_BOUNDS_S, SUCCEED, prepared
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce
from support.waiting import until
from support.wire.reading import found_in, only_partition

from walrusmq.client import Admin, ClientError, Consumer
from walrusmq.client.access import DEFAULT
from walrusmq.client.network.connection import Connection
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.fetch import FetchPartition
from walrusmq.runtime.timing.waits import DEADLINE_GRAIN_S

pytestmark = pytest.mark.slow

BOTH_WAYS = pytest.mark.parametrize("connect", [Wire.to, Wire.through])
BATCH = batch_of(bytes(10_000))
RATE = 10 * len(BATCH)
LATENCY_S = 0.02
"""What the simulated network and disk may add to a duration."""


@pytest.fixture(scope="module")
def process() -> Iterator[Executor]:
    with a_process() as started:
        yield started


def assert_lasted(took_s: float, expected_s: float, late_s: float = LATENCY_S) -> None:
    assert expected_s <= took_s <= expected_s + late_s, f"it took {took_s:.4f} s instead of {expected_s} s"


async def set_quota(world: TimedWorld, name: str) -> None:
    async with Admin(world.node.bootstrap_servers) as admin:
        await admin.alter_quotas({name: RATE}, client_id=DEFAULT)


@pytest.mark.parametrize("kind", CALLS)
def test_no_method_is_left_out(kind: type) -> None:
    methods = {each.__name__ for name, each in inspect.getmembers(kind, inspect.isfunction) if not name.startswith("_")}
    assert methods - LOCAL <= CALLS[kind].keys()


@pytest.mark.parametrize("fault", ["kill", "pause", "cut"])
@in_virtual_time
async def test_each_method_raises_within_its_bound(world: TimedWorld, fault: str) -> None:
    async def check(kind: type, method: str) -> None:
        client, began_s, outcome = clients[kind, method], world.now_s, None
        try:
            await CALLS[kind][method](client)
        except ClientError as error:
            outcome = error
        took_s = world.now_s - began_s
        is_late = took_s > OTHER_BOUNDS_S.get((kind, method), BOUND_S) + LATENCY_S
        if is_late or (outcome is None) != ((kind, method) in SUCCEED):
            failures.append(f"{kind.__name__}.{method} took {took_s:.2f} s: {outcome!r}")
        with contextlib.suppress(TimeoutError, ClientError):
            await asyncio.wait_for(client.close(), 0.1)

    machine, address, failures = world.machines[0], world.node.bootstrap_servers, []
    async with Consumer(address, "t", group="first"):  # creates the topic and the coordinator
        pass
    clients = {(kind, name): await prepared(kind, name, address) for kind in CALLS for name in CALLS[kind]}
    if fault == "kill":
        machine.kill()
    elif fault == "pause":
        machine.process.freeze(LONG_US)
    else:
        world.network.cut += (machine.host, world.clients.host), (world.clients.host, machine.host)
    await asyncio.gather(*(check(*each) for each in clients))
    assert not failures, "\n".join(failures)


@in_virtual_time
async def test_a_fetch_returns_the_available_records_after_max_wait(world: TimedWorld) -> None:
    async with await Wire.to(world.node) as wire:
        await create_topic(wire, "t")
        await wire.ask(produce("t", BATCH), 9)
        for offset, min_bytes, max_wait_ms, records in ((0, 1 << 20, 5000, 1), (1, 1, 10, 0)):
            began_s = world.now_s
            data = only_partition(await wire.ask(fetch("t", offset, max_wait_ms=max_wait_ms, min_bytes=min_bytes), 12))
            assert_lasted(world.now_s - began_s, max_wait_ms / 1000)
            assert (data.error_code, len(found_in(data))) == (0, records)


@in_virtual_time
async def test_each_request_on_the_fast_path_times_out_after_its_own_timeout(world: TimedWorld) -> None:
    request = produce("t", batch_of(b"x"), timeout_ms=1200)
    async with await Wire.to(world.node) as wire:
        await create_topic(wire, "t")
        for _ in range(3):
            await wire.ask(request, 9)
        world.machines[0].sickness = Sickness("syncs hang", SYNCS, HANGS)
        sent_s = []
        for _ in range(2):
            sent_s.append(world.now_s)
            wire.send(request, 9)
            await asyncio.sleep(3 * DEADLINE_GRAIN_S)
        for since_s in sent_s:
            part = only_partition(await wire.receive(request, 9))
            assert (part.error_code, part.base_offset) == (ErrorCode.REQUEST_TIMED_OUT, -1)
            assert_lasted(world.now_s - since_s, 1.2, 2 * DEADLINE_GRAIN_S)  # rounded up, then found by the next tick
        world.machines[0].sickness = None
        assert only_partition(await wire.ask(request, 9)).base_offset == 5


@BOTH_WAYS
@pytest.mark.parametrize("acks", [0, 1])
@in_virtual_time
async def test_a_producer_that_ignores_its_pauses_is_held_to_its_quota(
    world: TimedWorld, connect: Any, acks: int
) -> None:
    request = produce("t", BATCH, acks=acks)
    async with await connect(world.node) as wire:
        await create_topic(wire, "t")
        for _ in range(4):  # these get onto the fast path
            wire.send(request, 9)
            assert not acks or (await wire.receive(request, 9)).throttle_time_ms == 0
        await until(lambda: world.node.led.get("t", 0).log_end_offset == 4)
        await set_quota(world, "producer_byte_rate")
        began_s = world.now_s
        for _ in range(15):
            wire.send(request, 9)
        await until(lambda: world.node.led.get("t", 0).log_end_offset == 19)
        assert_lasted(world.now_s - began_s, 0.4)  # ten at once, and a tenth of a second between the others
        for _ in range(15 * acks):
            assert only_partition(await wire.receive(request, 9)).error_code == 0


@BOTH_WAYS
@in_virtual_time
async def test_a_consumer_that_ignores_its_pauses_is_held_to_its_quota(world: TimedWorld, connect: Any) -> None:
    async with await connect(world.node) as wire:
        await create_topic(wire, "t")
        for _ in range(24):
            await wire.ask(produce("t", BATCH), 9)
        await set_quota(world, "consumer_byte_rate")
        began_s, counts, pauses = world.now_s, [], []
        while sum(counts) < 24:
            response = await wire.ask(fetch("t", sum(counts), max_wait_ms=100), 12)
            counts.append(len(only_partition(response).records) // len(BATCH))
            pauses.append(response.throttle_time_ms)
        assert (counts, pauses[0]) == ([10, 10, 4], 0), (counts, pauses)
        assert_lasted(world.now_s - began_s, 1)
        assert len(world.node.services.meters) == 1, "the gateway's links aren't charged again"


@in_virtual_time
async def test_a_slow_consumer_gets_a_large_batch_in_its_turn(world: TimedWorld) -> None:
    """Partition 1 has a backlog, so no response waits for the thread that verifies partition 0."""
    request = fetch("t", 0)
    request.topics[0].partitions.append(FetchPartition(partition=1, fetch_offset=0, partition_max_bytes=1 << 20))
    with patch("walrusmq.segments.log.verification.BUDGET_BYTES", len(BATCH) - 1):
        async with await Wire.to(world.node) as wire:
            await create_topic(wire, "t", partitions=2)
            await wire.ask(produce("t", BATCH), 9)
            await wire.ask(produce("t", batch_of(b"small"), partition=1), 9)
            counts = []
            for _ in range(2):
                await asyncio.sleep(30)
                counts.append([len(found_in(each)) for each in (await wire.ask(request, 12)).responses[0].partitions])
    assert [each[0] for each in counts] == [0, 1], counts


@in_virtual_time
async def test_a_consumer_waits_for_a_response_whose_bytes_keep_arriving(world: TimedWorld) -> None:
    async def relay(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
        while data := await source.read(200):
            target.write(data)
            await asyncio.sleep(1 if len(data) == 200 else 0)
        target.close()

    async def slow_link(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        from_node, to_node = await asyncio.open_connection(*world.node.listen_address)
        await asyncio.gather(relay(reader, to_node), relay(from_node, writer))

    async with await Wire.to(world.node) as wire:
        await create_topic(wire, "t")
        await wire.ask(produce("t", BATCH), 9)
    with contextlib.closing(await asyncio.start_server(slow_link, world.clients.host, 9999)):
        connection = await Connection.open(world.clients.host, 9999, client_id="slow", timeout_s=60)
        began_s = world.now_s
        response = await connection.send(fetch("t", 0), 10, version=12)
        connection.close()
    assert len(found_in(only_partition(response))) == 1
    assert world.now_s - began_s > 40
