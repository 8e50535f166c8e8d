"""Virtual time skips the waits of real nodes and clients, but never the work of a thread."""

import asyncio
import threading
import time

import pytest
from support.clients.own import read_values, send_values
from support.nodes.embedded import Wire, create_topic, fetch, running_node
from support.nodes.embedded_clusters import three_nodes
from support.timing.virtual_time import VirtualTime
from support.timing.watched_threads import resting

from walrusmq.runtime.timing import clocks


def readings_s():
    node, loop = clocks.SystemClock(), asyncio.get_running_loop()
    return [
        loop.time(),
        clocks.steady_s(),
        node.monotonic(),
        clocks.wall_s(),
        clocks.wall_ms() / 1000,
        node.now_ms() / 1000,
    ]


def passed_s(before_s):
    return [now_s - then_s for now_s, then_s in zip(readings_s(), before_s, strict=True)]


async def test_a_wait_moves_all_clocks_and_a_suspension_only_leases_and_the_date(virtual_time):
    before_s = readings_s()
    await asyncio.sleep(3600)
    virtual_time.block(60)
    assert passed_s(before_s) == [3660] * 6

    virtual_time.suspend(40)
    assert passed_s(before_s) == [3660] * 2 + [3700] * 4


async def test_the_real_clocks_are_back_afterwards():
    before_s = readings_s()
    with VirtualTime():
        await asyncio.sleep(3600)

    assert all(0 <= each < 300 for each in passed_s(before_s))


async def test_no_time_passes_while_a_thread_works(virtual_time):
    async with asyncio.timeout(0.001):
        for _ in range(200):  # the pool's thread rests in between
            await asyncio.to_thread(time.sleep, 0.0001)

    assert virtual_time.elapsed_s == 0


async def test_time_passes_while_a_thread_rests_and_stops_once_it_is_woken(virtual_time):
    gate = threading.Event()

    def work():
        with resting(until=gate.is_set):
            gate.wait()
        time.sleep(0.01)

    asyncio.get_running_loop().call_later(5, gate.set)
    await asyncio.wait_for(asyncio.to_thread(work), 6)
    assert virtual_time.elapsed_s == 5


async def test_an_empty_fetch_waits_for_its_limit(virtual_time, tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        began_s = virtual_time.elapsed_s
        await wire.ask(fetch("t", 0, max_wait_ms=10_000), 12)
        assert virtual_time.elapsed_s - began_s == pytest.approx(10, abs=0.01)


@pytest.mark.medium
async def test_a_cluster_keeps_its_controller_and_its_records_through_an_idle_minute(virtual_time, tmp_path):
    async with three_nodes(tmp_path) as nodes:
        await send_values(nodes[0].bootstrap_servers, "t", b"before")
        term = nodes[0].log.core.term
        await asyncio.sleep(60)

        assert nodes[0].log.core.term == term
        assert await read_values(nodes[1].bootstrap_servers, "t") == [b"before"]
