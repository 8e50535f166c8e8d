"""If the metadata and the segment files differ in age, the node records the difference at startup."""

import shutil
from pathlib import Path

import pytest
from support.metadata.image_check import check_image
from support.nodes.embedded import Wire, create_topic, running_node
from support.waiting import until
from support.wire.producing import put, put_batch
from support.wire.reading import listed, read_compacted

from walrusmq.broker.handlers.list_offsets import MAX_TIMESTAMP
from walrusmq.broker.node import Node
from walrusmq.protocol.records.batch import Record, encode_batch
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


@pytest.mark.parametrize(
    ("older_part", "values", "newest_offset"),
    [("metadata", [b"2", b"open"], 3), ("topics", [b"0", b"1", b"2", b"open"], 0)],
)
async def test_the_files_count_if_only_they_or_only_the_metadata_have_a_compaction(
    virtual_time, tmp_path: Path, older_part: str, values: list[bytes], newest_offset: int
) -> None:
    data, older = tmp_path / "data", tmp_path / "older"

    async with running_node(data) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", cleanup_policy="compact")
        for value, timestamp in [(b"0", 4000), (b"1", 2000), (b"2", 3000)]:
            await put_batch(wire, encode_batch([Record(0, timestamp, b"k", value, ())]))
        await roll(node)
        await put_batch(wire, encode_batch([Record(0, 3500, b"k", b"open", ())]))

    shutil.copytree(data / older_part, older)
    async with running_node(data, **COMPACTING) as node:
        await until(lambda: node.metrics.compactions)
    shutil.rmtree(data / older_part)
    older.rename(data / older_part)

    async with running_node(data) as node, await Wire.to(node) as wire:
        assert [record.value for record in await read_compacted(wire, "t")] == values
        assert await listed(wire, MAX_TIMESTAMP) == (0, newest_offset)
        assert node.image.topics_by_name["t"].partitions[0].sealed[0].generation > 0
