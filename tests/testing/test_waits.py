"""Waits and pauses, and how the kit's errors look in a report."""

from __future__ import annotations

import asyncio

import anyio
import pytest
from support.timing.long_leases import LONG_LEASES

from walrusmq import Producer
from walrusmq.testing import Broker, Cluster


async def test_awaited_waits_let_the_tests_own_tasks_run(walrus: Broker) -> None:
    async with Producer(walrus.bootstrap_servers) as producer:
        producer.send_nowait("orders", b"1")
        assert [each.value for each in await walrus.wait_for_records_async("orders")] == [b"1"]
        delivery = producer.send_nowait("orders", b"2")
        assert await walrus.wait_for_async(delivery.done) is True
    answers = iter([None, 0, "yes"])
    assert await walrus.wait_for_async(lambda: asyncio.sleep(0, next(answers))) == "yes"
    with pytest.raises(AssertionError, match=r"gave LookupError: there is no group.*orders \(2\)"):
        await walrus.wait_for_async(lambda: walrus.lag("nobody"), timeout=0.01)


def test_a_coroutine_is_not_taken_for_a_true_value(walrus: Broker) -> None:
    with pytest.raises(TypeError, match="wait_for_async"):
        walrus.wait_for(lambda: asyncio.sleep(0))


@pytest.mark.parametrize("timeout", [0.01, float("nan")])
def test_a_pause_ends_with_its_block_and_a_wait_in_it_times_out(walrus: Broker, timeout: float) -> None:
    with pytest.raises(AssertionError, match=r"still waiting.*is paused"), walrus.pause():
        walrus.wait_for(bool, timeout=timeout)
    assert walrus.records("orders") == []


def test_a_report_shows_none_of_the_kits_frames(walrus: Broker) -> None:
    for call in (lambda: walrus.rebalance("nobody"), lambda: walrus.create_topic("?"), lambda: walrus.lag("nobody")):
        with pytest.raises(Exception, match=r"nobody|\?") as raised:
            call()
        assert {str(frame.path) for frame in raised.traceback.filter(raised)} == {__file__}


def test_a_cluster_starts_and_stops_without_warnings() -> None:
    with Cluster(**LONG_LEASES) as cluster:
        cluster.send("orders", b"1")
    assert cluster.log == ""


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_the_awaitable_calls_work_on_both_of_anyios_backends(backend: str) -> None:
    async def scenario() -> None:
        async with Cluster(nodes=1) as cluster:
            cluster.send("orders", b"1")
            await cluster.wait_for_copies_async()
            assert await cluster.wait_for_async(lambda: cluster.wait_for_records_async("orders"))
            with pytest.raises(AssertionError, match="it hasn't returned"):
                await cluster.wait_for_async(anyio.sleep_forever, timeout=0.01)
        with anyio.CancelScope() as scope:
            async with Broker() as broker:
                scope.cancel()
        with pytest.raises(RuntimeError, match="isn't running"):
            broker.summary()

    anyio.run(scenario, backend=backend)
