"""The monitor loop: rollovers, retention, and retries after the metadata log fails."""

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from support.disks.crash_disk import CrashDisk
from support.metadata.image_check import check_image
from support.nodes.chains import sealed_of
from support.nodes.embedded import Wire, create_topic, fetch, running_node
from support.timing.clocks import MovedClock
from support.waiting import until
from support.wire.producing import put_batch, put_zeros
from support.wire.reading import only_partition, read_all

from walrusmq.broker.metadata.commands import MoveLogStart, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.node import Node
from walrusmq.broker.partitions import monitor
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.segments.rollover_reason import RolloverReason

DAY_MS = 86_400_000
RECORDS_MS = 1_700_000_000_000
"""The timestamp of the records from `put_zeros`."""
QUICK = {"monitor_check_ms": 2, "log_retention_check_interval_ms": 2}


@asynccontextmanager
async def a_node(
    folder: Path, *, clock: Any = None, files: Any = None, **given: Any
) -> AsyncIterator[tuple[Node, Wire]]:
    """A node that checks very often, with its clock stopped at the records' timestamp."""
    settings = {**QUICK, **given}
    clock = clock or MovedClock(RECORDS_MS)
    async with running_node(folder, clock=clock, files=files, **settings) as node, await Wire.to(node) as wire:
        yield node, wire


def log_start(node: Node, partition: int = 0) -> int:
    return node.image.topics_by_name["t"].partitions[partition].log_start_offset


async def rounds() -> None:
    """Let the monitor loop run a few times."""
    for _ in range(20):
        await asyncio.sleep(QUICK["monitor_check_ms"] / 1000)


async def segments(node: Node, wire: Wire, count: int, *, size: int = 1) -> None:
    """Produce ``count`` records, each in its own segment."""
    for number in range(count):
        await put_zeros(wire, size=size)
        await until(lambda: node.image.topics_by_name["t"].partitions[0].open.id == number + 2)  # noqa: B023


async def test_every_partition_that_is_due_is_sealed_however_many_there_are(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(monitor, "PARTITIONS_PER_ITERATION", 3)

    async with a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t", 10, walrus_segment_entries="2")
        for partition in range(10):
            await put_zeros(wire, 2, partition=partition, size=1)
        await until(lambda: all(len(sealed_of(node, "t", index)) == 1 for index in range(10)))


async def test_retention_deletes_old_segments_including_the_open_one(tmp_path: Path) -> None:
    clock = MovedClock(RECORDS_MS)
    async with a_node(tmp_path, clock=clock) as (node, wire):
        await create_topic(wire, "t", walrus_segment_entries="1", retention_ms=str(DAY_MS))
        await segments(node, wire, 2)
        large = NamedValue(name="walrus.segment.entries", value="1000")
        await node.proposer.propose(SetConfigs(resource_type=ResourceType.TOPIC, name="t", configs=[large]))
        await put_zeros(wire, size=1)
        clock.ms += DAY_MS
        await rounds()
        assert log_start(node) == 0
        clock.ms += 1
        await until(lambda: log_start(node) == 3)
        assert sealed_of(node, "t") == []
        assert await read_all(wire, "t", offset=3) == []
        data = only_partition(await wire.ask(fetch("t", 2), 12))
        assert data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE


async def test_retention_bytes_deletes_the_oldest_segments(tmp_path: Path) -> None:
    async with a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t", walrus_segment_entries="1", retention_bytes="3500")
        await segments(node, wire, 8, size=1000)
        await until(lambda: log_start(node) == 8 - 4)
        await rounds()
        assert log_start(node) == 8 - 4, "deleting another segment would go below retention.bytes"
        assert len(sealed_of(node, "t")) == 4


async def test_retention_deletes_the_segment_files(tmp_path: Path) -> None:
    clock = MovedClock(RECORDS_MS)
    async with a_node(tmp_path, clock=clock) as (node, wire):
        topic_id = await create_topic(wire, "t", walrus_segment_entries="1", retention_ms=str(DAY_MS))
        await segments(node, wire, 5)
        folder = tmp_path / "topics" / f"{topic_id.hex()}-0"
        assert len(list(folder.glob("*.log"))) == 6, "the open one is empty"
        clock.ms += 2 * DAY_MS
        await until(lambda: len(list(folder.glob("*.log"))) == 1)
        assert await read_all(wire, "t", offset=5) == []
        await put_batch(wire, encode_batch([Record(0, clock.ms, None, b"within retention")]))
        assert [offset for offset, _ in await read_all(wire, "t", offset=5)] == [5]


async def test_an_open_segment_with_only_deleted_records_is_removed_once_sealed(tmp_path: Path) -> None:
    async with a_node(tmp_path) as (node, wire):
        topic_id = await create_topic(wire, "t", retention_ms="-1")
        await put_zeros(wire, 3, size=1)
        await node.proposer.propose(MoveLogStart(topic_id=topic_id, partition=0, log_start_offset=3))
        folder = tmp_path / "topics" / f"{topic_id.hex()}-0"
        await node.rollovers.begin(node.led.by_id[topic_id][0], RolloverReason.MANUAL)
        await put_zeros(wire, size=1)
        await until(lambda: [path.name for path in folder.glob("*.log")] == ["0000000002.log"])
        assert (log_start(node), sealed_of(node, "t")) == (3, [])
        assert [offset for offset, _ in await read_all(wire, "t", offset=3)] == [3]
        check_image(node.image)


async def test_a_topic_without_limits_loses_nothing(tmp_path: Path) -> None:
    clock = MovedClock(RECORDS_MS)
    async with a_node(tmp_path, clock=clock) as (node, wire):
        await create_topic(wire, "t", walrus_segment_entries="1", retention_ms="-1")
        await segments(node, wire, 3)
        clock.ms += 10_000 * DAY_MS
        await rounds()
        assert log_start(node) == 0


async def test_a_config_change_applies_at_the_next_check(tmp_path: Path) -> None:
    async with a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t")
        await put_zeros(wire, 3, size=1)
        await rounds()
        assert sealed_of(node, "t") == []
        small = NamedValue(name="walrus.segment.entries", value="3")
        await node.proposer.propose(SetConfigs(resource_type=ResourceType.TOPIC, name="t", configs=[small]))
        await until(lambda: sealed_of(node, "t"))


async def test_retention_is_retried_after_the_metadata_log_fails(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    clock, disk = MovedClock(RECORDS_MS), CrashDisk(tmp_path)
    async with a_node(tmp_path, clock=clock, files=disk) as (node, wire):
        await create_topic(wire, "t", walrus_segment_entries="1", retention_ms=str(DAY_MS))
        await segments(node, wire, 2)
        disk.fail("pwrite", path="/metadata/", times=3)
        clock.ms += 2 * DAY_MS
        await until(lambda: log_start(node) == 2)
    assert not [record for record in caplog.records if record.exc_info]
    assert any("retention couldn't" in record.getMessage() for record in caplog.records)


@pytest.mark.traceback
async def test_the_monitor_survives_an_unexpected_exception(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with a_node(tmp_path) as (node, wire):
        await create_topic(wire, "t", walrus_segment_entries="2")
        monkeypatch.setattr(node.rollovers, "begin", fails_once(node.rollovers.begin))
        await put_zeros(wire, 2, size=1)
        await until(lambda: sealed_of(node, "t"))
    (record,) = [record for record in caplog.records if record.levelno >= logging.ERROR]
    assert "a segment check failed" in record.getMessage()


def fails_once(begin: Any) -> Any:
    has_failed = False

    def failing(*arguments: Any, **how: Any) -> Any:
        nonlocal has_failed
        if not has_failed:
            has_failed = True
            raise RuntimeError("a defect")
        return begin(*arguments, **how)

    return failing
