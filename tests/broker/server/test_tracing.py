"""The slow-request log and the sampled phases say where the time of a request went."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.nodes.live_events import get
from support.timing.clocks import StoppedClock
from support.waiting import until

from walrusmq.broker.node import Node
from walrusmq.broker.server.dispatcher import Dispatcher
from walrusmq.broker.server.tracing import MAX_LINES_PER_S, SAMPLED_REQUESTS
from walrusmq.metrics.catalogue import REQUEST_PHASES

PRODUCE = produce("t", batch_of(b"x"))


def logged(caplog: pytest.LogCaptureFixture) -> list[tuple[Any, ...]]:
    """The API of each logged request, and the milliseconds it spent waiting, on disk and sending."""
    lines = [vars(each) for each in caplog.records if each.name == "walrusmq.slow_requests"]
    return [(each["api"], each["waiting_ms"], each["disk_ms"], each["sending_ms"]) for each in lines]


def phase(node: Node, api: str, name: str) -> Any:
    return dict(node.metrics.read())[REQUEST_PHASES][api, name]


@pytest.mark.parametrize("gives_up", [False, True])
async def test_a_stalled_sync_is_logged_as_disk_time(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, gives_up: bool
) -> None:
    disk, clock = CrashDisk(tmp_path), StoppedClock()
    async with running_node(tmp_path, files=disk, clock=clock, slow_request_ms=10) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await wire.ask(PRODUCE, 9)
        with disk.held("fdatasync"):
            for _ in range(30):
                wire.send(PRODUCE, 9)
            await until(lambda: node.metrics.entries_appended == 31)
            began_s = node.store.counters.synced_s()
            await until(lambda: node.store.counters.synced_s() > began_s + 0.03)
            clock.seconds += 0.02
            if gives_up:
                wire.writer.close()
                await until(lambda: not node.listener.connections)
        await until(lambda: sum(phase(node, "Produce", "disk").counts) == 31)
    assert logged(caplog) == [("Produce", 0, 20, 0)] * MAX_LINES_PER_S


@pytest.mark.usefixtures("large_responses")
async def test_a_slow_reader_is_logged_and_a_long_poll_is_not(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    clock = StoppedClock()
    async with (
        running_node(tmp_path, clock=clock, slow_request_ms=10, fsync="never") as node,
        await Wire.to(node) as wire,
    ):
        await create_topic(wire, "t")
        (connection,) = node.listener.connections
        poll = asyncio.create_task(wire.ask(fetch("t", 0, max_wait_ms=60_000), 12))
        await until(lambda: bool(connection.outgoing.slots))
        clock.seconds += 2
        async with await Wire.to(node) as producer:
            for _ in range(30):
                await producer.ask(produce("t", batch_of(bytes(900_000))), 9)
        await poll
        assert phase(node, "Fetch", "waiting").total == 2

        wire.writer.transport.pause_reading()
        everything = fetch("t", 0, partition_max_bytes=1 << 26)
        wire.send(everything, 12)
        await until(lambda: connection.outgoing.is_paused)
        clock.seconds += 3
        wire.writer.transport.resume_reading()
        await wire.receive(everything, 12)
    assert logged(caplog) == [("Fetch", 0, 0, 3000)]


async def test_a_scrape_starts_sampling_and_other_requests_take_the_plain_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("walrusmq.broker.server.tracing.SAMPLE_EVERY_S", 3600)
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await get(node, "/metrics")
        wire.send(produce("t", batch_of(b"x"), acks=0), 9)
        for _ in range(3 * SAMPLED_REQUESTS):
            await wire.ask(PRODUCE, 9)
        assert sum(phase(node, "Produce", "disk").counts) == SAMPLED_REQUESTS
        (connection,) = node.listener.connections
        assert (type(connection.dispatcher), connection.outgoing.traces) == (Dispatcher, None)
