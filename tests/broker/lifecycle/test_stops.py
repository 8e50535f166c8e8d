"""A graceful stop finishes in time whatever blocks it, and loses no acknowledged record."""

import asyncio
import itertools
import logging
import sys
import threading
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node, settings
from support.nodes.embedded_clusters import others, three_nodes
from support.timing.counted_work import CountedFiles
from support.waiting import PATIENCE_S, until
from support.wire.producing import put
from support.wire.reading import read_all

from walrusmq.broker.data_folder import FolderInUse
from walrusmq.broker.node import Node
from walrusmq.broker.stopping import sequence
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest
from walrusmq.segments.log.checkpoint import CLEAN_SHUTDOWN_FILE
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.sync import journal

pytestmark = pytest.mark.slow


async def test_a_stop_returns_on_a_hung_disk_but_keeps_the_folder_locked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sequence, "MAX_STOP_S", 0.3)

    disk = CrashDisk(tmp_path)
    node = Node(settings(tmp_path), files=disk)
    await node.start()
    async with await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await put(wire, b"kept")
        with disk.held("fdatasync"):
            wire.send(produce("t", batch_of(b"not acknowledged")), 9)
            await until(lambda: node.metrics.entries_appended == 2)
            await node.stop()
            assert node.is_stuck
            with pytest.raises(FolderInUse):
                await Node(settings(tmp_path)).start()
    while node.is_stuck:
        await node.stop()
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        assert (0, b"kept") in await read_all(wire, "t")


async def test_a_stop_does_not_wait_for_a_lost_majority(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as nodes:
        node = nodes[2]
        async with await Wire.to(node) as wire:
            await create_topic(wire, "t", 3)
            led = next(each for each in (node.led.get("t", index) for index in range(3)) if each is not None)
            cut_off(node)
            rollover = node.rollovers.begin(led, RolloverReason.RECOVERY)
            await until(lambda: bool(node.log._forwarding.tasks))
            await node.stop()
            assert rollover.done()
            assert not node.is_stuck, "the stop ran into its time limit"


def cut_off(node: Node) -> None:
    """Drop all messages from this node to the others."""

    async def never(*_: Any) -> Any:
        await asyncio.Event().wait()

    peers: Any = others(node).peers
    peers.send = lambda *_: None
    peers.forward = peers.transport.request = never


async def test_a_graceful_stop_causes_no_warnings_on_other_nodes(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG, "walrusmq.transport")

    async with three_nodes(tmp_path) as (_, two, _):
        caplog.clear()
        await two.stop()
        await until(lambda: sum("no control connection to node 2" in each for each in caplog.messages) >= 2)
    assert [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING] == []


async def test_a_stopping_node_moves_its_active_partitions(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sequence, "MOVE_ACTIVE_S", 10.0)
    monkeypatch.setattr(sequence, "MAX_STOP_S", 30.0)

    async with three_nodes(tmp_path) as nodes, await Wire.to(nodes[0]) as wire:
        await create_topic(wire, "t")
        await until(lambda: any(node.led.get("t", 0) for node in nodes))
        last = next(node for node in nodes if node.led.get("t", 0))
        async with await Wire.to(last) as direct:
            await put(direct, b"x")
        rest = [node for node in nodes if node is not last]
        await last.stop()
        await until(lambda: any(node.led.get("t", 0) for node in rest))


async def test_a_stop_syncs_many_logs_concurrently(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sequence, "MAX_STOP_S", 30.0)
    files, logs, in_pairs = CountedFiles(), 32, threading.Barrier(2, timeout=PATIENCE_S)

    def sync(_: int) -> None:
        if threading.current_thread().name.startswith("walrus-commit"):
            in_pairs.wait()

    async with running_node(tmp_path, files=files, fsync="never") as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", logs)
        for index in range(logs):
            await wire.ask(produce("t", batch_of(b"x"), partition=index), 9)
        monkeypatch.setattr(files, "fdatasync", sync)
    assert (node.store.counters.syncs, node.store.counters.failed_syncs) == (logs, 0)


async def test_a_stop_leaves_slow_removals_to_the_next_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sequence, "MAX_STOP_S", 30.0)
    monkeypatch.setattr("walrusmq.segments.folders.STOP_REMOVALS_S", 0.0)
    is_stopping = threading.Event()

    def has_folders() -> bool:
        return any(tmp_path.glob("topics/*-0"))

    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await put(wire, b"x")
        removals = node.store.resources.removals
        removals.add("a slow removal", is_stopping.wait)  # type: ignore[arg-type]
        monkeypatch.setattr(removals, "start_now", is_stopping.set)
        await wire.ask(DeleteTopicsRequest(topic_names=["t"], timeout_ms=10_000), 4)
        await until(lambda: len(node.store) == 0)
    assert has_folders()
    async with running_node(tmp_path):
        await until(lambda: not has_folders())


@pytest.mark.parametrize("fsync", ["batch", "interval", "never"])
async def test_a_stop_without_time_for_each_log_leaves_a_journal_that_survives_a_power_loss(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fsync: str
) -> None:
    monkeypatch.setattr("walrusmq.segments.sync.commit.FLUSH_S", 600.0)
    disk, logs = CrashDisk(tmp_path), 40
    async with (
        running_node(tmp_path, files=disk, fsync=fsync, fsync_interval_ms=60_000) as node,
        await Wire.to(node) as wire,
    ):
        await create_topic(wire, "t", logs)
        with disk.held("fdatasync"):
            for index in range(logs):
                wire.send(produce("t", batch_of(b"x"), partition=index), 9)
            await until(lambda: node.metrics.entries_appended == logs)
        checks = itertools.count()  # one for each log in the journal. A few logs may have been synced by themselves
        for_journal = SimpleNamespace(steady_s=lambda: 0 if next(checks) < logs // 2 else sys.maxsize)
        monkeypatch.setattr(journal, "clocks", for_journal)
    assert not (tmp_path / CLEAN_SHUTDOWN_FILE).exists()
    monkeypatch.undo()
    disk.power_off()
    disk.power_on()
    monkeypatch.setattr(journal.system, "boot_id", lambda: "another")
    async with running_node(tmp_path, fsync=fsync) as node, await Wire.to(node) as wire:
        for index in range(logs):
            await wire.ask(produce("t", batch_of(b"y"), partition=index), 9)
            assert await read_all(wire, "t", partition=index) == [(0, b"x"), (1, b"y")]
