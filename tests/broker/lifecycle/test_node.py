"""A Node in a running event loop: it starts and stops at any time, next to other nodes, without leaks."""

import asyncio
import gc
import itertools
import logging
import socket
import statistics
import time
import weakref
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node, settings
from support.nodes.leftovers import Belongings
from support.processes.broker_process import free_address
from support.timing.cancelling import cancelled_at
from support.waiting import PATIENCE_S, until
from support.wire.reading import read_all

from walrusmq.broker.data_folder import FolderInUse
from walrusmq.broker.node import Node
from walrusmq.broker.stopping import sequence
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.metadata import MetadataRequest
from walrusmq.runtime.timing.waits import DEADLINE_GRAIN_S

STARTS = 100
START_S = 0.150
"""Three times the documented time, because CI machines share their disks."""
FEWEST_SUSPENSIONS = 4
"""A start waits at least for the metadata log, for both of its ports, and for its registration."""
HELLO = ApiVersionsRequest(client_software_name="test", client_software_version="1")


async def live(folder: Path) -> None:
    """Start a node, use a topic, produce and fetch a record, read a page, and stop."""
    async with running_node(folder) as node, await Wire.to(node) as wire:
        await wire.ask(MetadataRequest(topics=None), 12)
        if "t" not in node.image.topics_by_name:
            await create_topic(wire, "t")
        await wire.ask(produce("t", batch_of(b"x")), 9)
        answer = await wire.ask(fetch("t", 0), 12)
        assert answer.responses[0].partitions[0].records
        reader, writer = await asyncio.open_connection(*node.http_address)
        writer.write(b"GET /readyz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        assert b"200 OK" in await reader.read()
        writer.close()
        await writer.wait_closed()


@pytest.mark.slow
async def test_a_hundred_starts_and_stops_leave_no_thread_task_socket_or_file(tmp_path: Path) -> None:
    await live(tmp_path)
    await asyncio.sleep(0)
    before = Belongings.now()
    for _ in range(STARTS):
        await live(tmp_path)
    await asyncio.sleep(0)
    assert Belongings.now() == before


async def test_a_stopped_node_is_not_kept_in_memory(virtual_time, tmp_path: Path) -> None:
    await live(tmp_path)
    node = Node(settings(tmp_path))
    await node.start()
    await node.stop()
    gone = weakref.ref(node)
    del node
    await asyncio.sleep(DEADLINE_GRAIN_S)  # the loop keeps a cancelled timer until it is due
    gc.collect()
    assert gone() is None


async def test_a_warm_start_is_fast(tmp_path: Path) -> None:
    async def scenario() -> list[float]:
        await live(tmp_path / "warm")
        took = []
        for number in range(11):
            node = Node(settings(tmp_path / f"{number}"))
            began = time.process_time()
            await node.start()
            took.append(time.process_time() - began)
            await node.stop()
        return took

    median_s = statistics.median(await scenario())
    print(f"a start on a new folder takes {median_s * 1000:.1f} ms")
    assert median_s < START_S


async def test_nodes_in_one_process_have_separate_topics(tmp_path: Path) -> None:
    async with (
        running_node(tmp_path / "a") as first,
        running_node(tmp_path / "b") as second,
        running_node(tmp_path / "c") as third,
    ):
        nodes = [first, second, third]
        for number, node in enumerate(nodes):
            async with await Wire.to(node) as wire:
                await create_topic(wire, f"topic-{number}")
                await wire.ask(produce(f"topic-{number}", batch_of(b"%d" % number)), 9)
        assert [list(node.image.topics_by_name) for node in nodes] == [["topic-0"], ["topic-1"], ["topic-2"]]
        assert len({node.listen_address for node in nodes}) == 3
        assert len({node.cluster_id for node in nodes}) == 3


async def test_stopping_one_node_does_not_affect_another(tmp_path: Path) -> None:
    async with running_node(tmp_path / "a") as stays:
        async with running_node(tmp_path / "b"):
            pass
        async with await Wire.to(stays) as wire:
            assert (await wire.ask(HELLO, 3)).error_code == 0


async def test_a_second_node_on_the_same_folder_is_refused_and_the_first_keeps_running(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        with pytest.raises(FolderInUse, match="this very process"):
            await Node(settings(tmp_path)).start()
        async with await Wire.to(node) as wire:
            assert (await wire.ask(HELLO, 3)).error_code == 0


@pytest.mark.parametrize("setting", ["listen", "http_listen", "gateway_listen"])
async def test_a_failed_start_leaks_nothing_and_releases_the_folder(tmp_path: Path, setting: str) -> None:
    await live(tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as holder:
        taken = f"127.0.0.1:{holder.getsockname()[1]}"
        before = Belongings.now()
        with pytest.raises(OSError, match=rf"{taken} \(setting {setting.replace('_', '.')}\): Address already in use"):
            await Node(settings(tmp_path, **{setting: taken})).start()
        await asyncio.sleep(0)
        assert Belongings.now() == before
    await live(tmp_path)


async def test_a_start_may_be_cancelled_at_any_moment(tmp_path: Path) -> None:
    await live(tmp_path)
    await asyncio.sleep(0)
    before = Belongings.now()
    for suspension in itertools.count(1):
        node = Node(settings(tmp_path))
        start = asyncio.create_task(cancelled_at(suspension, node.start()))
        (outcome,) = await asyncio.gather(start, return_exceptions=True)
        await node.stop()
        was_cancelled = isinstance(outcome, asyncio.CancelledError)
        del node, start, outcome
        await asyncio.sleep(0)
        assert Belongings.now() == before, f"cancelled where the start waits for the {suspension}. time"
        if not was_cancelled:
            break
    assert suspension > FEWEST_SUSPENSIONS
    await live(tmp_path)


async def test_a_node_may_be_stopped_twice_and_without_a_start(tmp_path: Path) -> None:
    node = Node(settings(tmp_path))
    await node.stop()
    node = Node(settings(tmp_path))
    await node.start()
    await node.stop()
    await node.stop()


async def test_a_restart_keeps_ids_and_data_and_gets_a_new_incarnation(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        topic_id = await create_topic(wire, "t", 3)
        await wire.ask(produce("t", batch_of(b"kept"), partition=2), 9)
        node_id, cluster_id, incarnation = node.node_id, node.cluster_id, node.me.incarnation
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        assert (node.node_id, node.cluster_id) == (node_id, cluster_id)
        assert node.me.incarnation > incarnation
        assert node.image.topics_by_name["t"].id == topic_id
        assert await read_all(wire, "t", partition=2) == [(0, b"kept")]


async def test_a_stop_answers_requests_in_flight(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sequence, "STOP_GRACE_S", PATIENCE_S)
    disk = CrashDisk(tmp_path)
    node = Node(settings(tmp_path), files=disk)
    await node.start()
    async with await Wire.to(node) as wire:
        await create_topic(wire, "t")
        with disk.held("fdatasync"):
            for number in range(5):
                wire.send(produce("t", batch_of(b"%d" % number)), 9)
            await until(lambda: node.metrics.entries_appended == 5)
            stop = asyncio.create_task(node.stop())
            await until(lambda: node.is_stopping)
        for number in range(5):
            answer = await wire.receive(produce("t", None), 9)
            part = answer.responses[0].partition_responses[0]
            assert (part.error_code, part.base_offset) == (0, number)
        assert await wire.is_closed_by_peer()
        await stop


async def test_a_stop_answers_waiting_fetches_at_once(tmp_path: Path) -> None:
    node = Node(settings(tmp_path))
    await node.start()
    async with await Wire.to(node) as wire:
        await create_topic(wire, "t")
        wire.send(fetch("t", 0, max_wait_ms=250_000), 12)
        await until(lambda: node.services.fetches.waiting)
        stop = asyncio.create_task(node.stop())
        answer = await wire.receive(fetch("t", 0), 12)
        assert answer.responses[0].partitions[0].error_code == 0
        await stop


@pytest.mark.usefixtures("large_responses")
async def test_a_stop_gives_up_on_a_client_that_does_not_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sequence, "STOP_GRACE_S", 0.2)

    node = Node(settings(tmp_path))
    await node.start()
    async with await Wire.to(node) as wire, await Wire.to(node) as deaf:
        await create_topic(wire, "t")
        for _ in range(30):
            await wire.ask(produce("t", batch_of(bytes(1_000_000))), 9)
        deaf.writer.transport.pause_reading()  # type: ignore[attr-defined]
        deaf.send(fetch("t", 0, partition_max_bytes=1 << 25, max_bytes=1 << 25), 12)
        await until(lambda: any(connection.outgoing.is_sending for connection in node.listener.connections))
        await node.stop()
        assert not node.is_stuck
        assert not node.listener.connections


async def test_a_node_that_lost_its_disk_can_still_be_stopped(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    node = Node(settings(tmp_path), files=disk)
    await node.start()
    async with await Wire.to(node) as wire:
        await create_topic(wire, "t", walrus_segment_entries="1")
        await wire.ask(produce("t", batch_of(b"x")), 9)
        before = Belongings.now()
        disk.power_off()
        wire.send(produce("t", batch_of(b"x")), 9)
        await node.stop()
    assert not any("walrus" in thread for thread in Belongings.now().threads)
    assert len(Belongings.now().tasks) <= len(before.tasks)


async def test_a_node_cannot_be_started_twice(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        with pytest.raises(RuntimeError, match="create a new Node"):
            await node.start()
        async with await Wire.to(node) as wire:
            await wire.ask(HELLO, 3)
    with pytest.raises(RuntimeError, match="create a new Node"):
        await node.start()


async def test_a_stopped_node_refuses_connections(tmp_path: Path) -> None:
    node = Node(settings(tmp_path, listen=free_address(), http_listen=free_address()))
    await node.start()
    await node.stop()
    with pytest.raises(ConnectionRefusedError):
        await asyncio.open_connection(*node.listen_address)
    with pytest.raises(ConnectionRefusedError):
        await asyncio.open_connection(*node.http_address)


def test_a_normal_run_logs_nothing_above_info(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    asyncio.run(live(tmp_path))
    asyncio.run(live(tmp_path))
    assert [record.getMessage() for record in caplog.records if record.levelno > logging.INFO] == []
