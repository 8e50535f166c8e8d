"""Rollovers while the metadata log can't be written: appends fail until the segment is sealed, exactly once."""

import errno
import logging
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.chains import chain_of, check_chain, no_rollover
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node, settings
from support.waiting import until
from support.wire.producing import put, try_put
from support.wire.reading import only_partition, read_all

from walrusmq.broker.node import Node
from walrusmq.broker.partitions import rollovers
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.records.batch import Producer
from walrusmq.runtime.disk.disk_health import DiskHealth
from walrusmq.segments.rollover_reason import RolloverReason

METADATA = "/metadata/"
FAILURES = 5
MUCH = 5_000


@pytest.fixture(autouse=True)
def quick_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rollovers, "RETRY_S", 0.01)


@pytest.mark.parametrize("call", ["pwrite", "fdatasync"])
async def test_a_rollover_is_retried_and_seals_the_segment_once(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, call: str
) -> None:
    disk = CrashDisk(tmp_path)
    async with running_node(tmp_path, files=disk) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", walrus_segment_entries="1")
        assert await try_put(wire, b"0") == (0, 0)
        disk.fail(call, errno.EIO, path=METADATA, times=FAILURES)
        assert await try_put(wire, b"1") == (0, 1)
        answers = [await try_put(wire, b"2")]
        while answers[-1][0]:
            assert answers[-1] == (ErrorCode.KAFKA_STORAGE_ERROR, -1)
            answers.append(await try_put(wire, b"2"))
        assert answers[-1] == (0, 2)
        found = await read_all(wire, "t")
        assert found == [(0, b"0"), (1, b"1"), (2, b"2")]
        assert check_chain(node, "t", found) == 1
        assert node.metrics.rollovers == {"entries": 1}
    told = [record for record in caplog.records if record.name == "walrusmq.rollovers"]
    assert len(told) == 1, "logged once"


async def test_batches_waiting_for_a_failed_rollover_get_a_storage_error(tmp_path: Path, monkeypatch) -> None:
    # A periodic check during the failure would keep the node unready for seconds after it.
    monkeypatch.setattr(DiskHealth, "_schedule_check", lambda _: None)
    disk = CrashDisk(tmp_path)
    async with running_node(tmp_path, files=disk) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        assert await try_put(wire, b"0") == (0, 0)
        partition = node.led.by_name["t"][0]
        disk.fail("pwrite", errno.ENOSPC, path=METADATA, times=MUCH)
        partition.stop()  # as a rollover does first; new batches wait for it to finish
        for number in range(3):
            wire.send(produce("t", batch_of(b"%d" % number, producer=Producer(1, 0, number))), 9)
        await until(lambda: node.store.appends.waiting_bytes)
        node.rollovers.begin(partition, RolloverReason.MANUAL)
        for _ in range(3):
            part = only_partition(await wire.receive(produce("t", None), 9))
            assert (part.error_code, part.base_offset) == (ErrorCode.KAFKA_STORAGE_ERROR, -1)
            assert "can't open its next segment" in part.error_message
        assert node.store.appends.waiting_bytes == 0
        assert any("metadata log can't be written" in reason for reason in node.monitoring.readiness.reasons())
        assert await read_all(wire, "t") == [(0, b"0")]
        disk.heal()
        await until(lambda: partition.is_open)
        assert await try_put(wire, b"1") == (0, 1)
        assert not node.monitoring.readiness.reasons()
        assert check_chain(node, "t", await read_all(wire, "t")) == 1


async def test_acks_0_during_a_refused_rollover_closes_the_connection(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    async with running_node(tmp_path, files=disk) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        assert await try_put(wire, b"0") == (0, 0)
        disk.fail("pwrite", errno.ENOSPC, path=METADATA, times=MUCH)
        node.rollovers.begin(node.led.by_name["t"][0], RolloverReason.MANUAL)
        wire.send(produce("t", batch_of(b"1"), acks=0), 9)
        assert await wire.is_closed_by_peer()


async def test_a_failing_rollover_does_not_delay_a_stop_and_completes_after_a_restart(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    node = Node(settings(tmp_path), files=disk)
    await node.start()
    async with await Wire.to(node) as wire:
        await create_topic(wire, "t", walrus_segment_entries="1")
        disk.fail("pwrite", errno.ENOSPC, path=METADATA, times=MUCH)
        for number in range(2):
            assert await try_put(wire, b"%d" % number) == (0, number)
        await until(lambda: not node.led.by_name["t"][0].is_open)
        wire.send(produce("t", batch_of(b"lost")), 9)
        await node.stop()
        assert not node.is_stuck
        part = only_partition(await wire.receive(produce("t", None), 9))
        assert part.error_code == ErrorCode.KAFKA_STORAGE_ERROR
    disk.heal()
    async with running_node(tmp_path, files=disk) as node, await Wire.to(node) as wire:
        assert await read_all(wire, "t") == [(0, b"0"), (1, b"1")]
        assert chain_of(node, "t") == []
        assert await try_put(wire, b"2") == (0, 2)
        assert await try_put(wire, b"3") == (0, 3)
        assert check_chain(node, "t", await read_all(wire, "t")) == 1


@pytest.mark.traceback
async def test_a_bug_in_a_rollover_is_logged_and_fails_only_its_partition(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await create_topic(wire, "other")
        assert await try_put(wire, b"0") == (0, 0)
        monkeypatch.setattr(rollovers, "rollover_command", lambda **_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            await node.rollovers.begin(node.led.by_name["t"][0], RolloverReason.MANUAL)
        assert await try_put(wire, b"1") == (ErrorCode.KAFKA_STORAGE_ERROR, -1)
        assert await read_all(wire, "t") == [(0, b"0")]
        await put(wire, b"x", topic="other")
    (told,) = [record for record in caplog.records if record.exc_info]
    assert "the rollover of t-0:1 failed" in told.getMessage()


async def test_an_unwritable_producers_file_does_not_block_rollovers(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    disk = CrashDisk(tmp_path)
    async with running_node(tmp_path, files=disk) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", walrus_segment_entries="1")
        disk.fail("pwrite", errno.EIO, path=".producers", times=MUCH)
        batches = [batch_of(b"%d" % number, producer=Producer(1, 0, number)) for number in range(6)]
        for number, batch in enumerate(batches):
            part = only_partition(await wire.ask(produce("t", batch), 9))
            assert (part.error_code, part.base_offset) == (0, number)
        await no_rollover(node)
        assert check_chain(node, "t", await read_all(wire, "t")) == 3
        disk.heal()
    async with running_node(tmp_path, files=disk) as node, await Wire.to(node) as wire:
        for number in (4, 5):
            part = only_partition(await wire.ask(produce("t", batches[number]), 9))
            assert (part.error_code, part.base_offset) == (0, number)
    assert {record.name for record in caplog.records if record.levelno >= logging.ERROR} <= {"walrusmq.disk"}
