"""If the metadata is older than the segment files, the node records the difference at startup."""

import asyncio
import shutil
from pathlib import Path

import pytest
from support.metadata.image_check import check_image
from support.nodes.embedded import Wire, create_topic, running_node
from support.wire.producing import put
from support.wire.reading import read_compacted

from walrusmq.broker.node import Node
from walrusmq.segments.leader.partition_lookups import end_offset_for_epoch
from walrusmq.segments.rollover_reason import RolloverReason

COMPACTING = {"log_cleaner_backoff_ms": 5, "log_cleaner_min_cleanable_ratio": 0}


async def roll(node: Node) -> None:
    (partition,) = node.led
    await node.rollovers.begin(partition, RolloverReason.MANUAL)


@pytest.mark.parametrize("is_clean", [True, False])
async def test_segments_missing_from_the_metadata_are_recovered(
    tmp_path: Path, is_clean: bool, caplog: pytest.LogCaptureFixture
) -> None:
    data, older = tmp_path / "data", tmp_path / "older"

    async with running_node(data) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await put(wire, b"0", key=b"k")
    shutil.copytree(data / "metadata", older)
    async with running_node(data) as node, await Wire.to(node) as wire:
        for number in range(1, 4):
            await roll(node)
            await put(wire, b"%d" % number, key=b"k")
        epoch = node.led.by_name["t"][0].leader_epoch
    shutil.rmtree(data / "metadata")
    older.rename(data / "metadata")
    if not is_clean:
        (data / "segments.clean").unlink()
    async with running_node(data) as node, await Wire.to(node) as wire:
        await put(wire, b"4", key=b"k")
        assert [record.value for record in await read_compacted(wire, "t")] == [b"0", b"1", b"2", b"3", b"4"]
        assert node.led.by_name["t"][0].leader_epoch > epoch
        assert end_offset_for_epoch(node.led.by_name["t"][0], epoch)[1] >= 4, "the found segments keep their epoch"
        assert node.monitoring.readiness.warnings() == []
        check_image(node.image)
    assert "the metadata was older than the files of t-0: recorded the segments found on disk (3)" in caplog.text


async def test_a_compaction_missing_from_the_metadata_is_recovered(virtual_time, tmp_path: Path) -> None:
    data, older = tmp_path / "data", tmp_path / "older"

    async with running_node(data) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", cleanup_policy="compact")
        for number in range(3):
            await put(wire, b"%d" % number, key=b"k")
        await roll(node)
        await put(wire, b"open", key=b"k")
    shutil.copytree(data / "metadata", older)
    async with running_node(data, **COMPACTING) as node:
        async with asyncio.timeout(15):
            while not node.metrics.compactions:  # noqa: ASYNC110
                await asyncio.sleep(0.005)
    shutil.rmtree(data / "metadata")
    older.rename(data / "metadata")
    async with running_node(data) as node, await Wire.to(node) as wire:
        assert [record.value for record in await read_compacted(wire, "t")] == [b"2", b"open"]
        assert node.image.topics_by_name["t"].partitions[0].sealed[0].generation > 0
