"""DescribeLogDirs: the real sizes of the partitions and the disk."""

import os
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node
from support.nodes.embedded_clusters import known_to_all, put, roll, three_nodes
from support.timing.long_leases import LONG_LEASES

from walrusmq.broker.node import Node
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.describe_log_dirs import (
    DescribableLogDirTopic,
    DescribeLogDirsRequest,
    DescribeLogDirsResult,
)
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.segments.rollover_reason import RolloverReason

BATCH = batch_of(b"x" * 100, b"y")


async def described(
    wire: Wire, *topics: tuple[str, list[int]], version: int = 5, whole: bool = False
) -> DescribeLogDirsResult:
    wanted = None if whole else [DescribableLogDirTopic(topic=name, partitions=parts) for name, parts in topics]
    response = await wire.ask(DescribeLogDirsRequest(topics=wanted), version)
    assert response.error_code == 0
    (result,) = response.results
    assert isinstance(result, DescribeLogDirsResult)
    return result


def sizes(result: DescribeLogDirsResult) -> dict[tuple[str, int], int]:
    return {
        (topic.name, each.partition_index): each.partition_size for topic in result.topics for each in topic.partitions
    }


async def make_two_topics(node: Node, wire: Wire) -> None:
    """Topic a with three batches in two segments, and topic b with nothing."""
    await create_topic(wire, "a", 2)
    await create_topic(wire, "b", 1)
    for count in range(3):
        if count == 2:
            await node.rollovers.begin(node.led.by_name["a"][1], RolloverReason.MANUAL)
        await wire.ask(produce("a", BATCH, partition=1), 9)


@pytest.mark.parametrize("version", range(1, 6))
async def test_a_partitions_size_includes_all_its_segments(tmp_path: Path, version: int) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_two_topics(node, wire)
        result = await described(wire, whole=True, version=version)
        assert (result.error_code, result.log_dir) == (0, str(tmp_path))
        assert sizes(result) == {("a", 0): 0, ("a", 1): 3 * len(BATCH), ("b", 0): 0}
    logs = [path.stat().st_size for path in (tmp_path / "topics").rglob("*.log")]
    assert sum(logs) == 3 * len(BATCH)


async def test_the_disk_size_is_reported_from_version_4(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        result = await described(wire)
        disk = os.statvfs(tmp_path)
        assert result.total_bytes == disk.f_blocks * disk.f_frsize
        assert 0 < result.usable_bytes < result.total_bytes
        old = await described(wire, version=3)
        assert (old.total_bytes, old.usable_bytes) == (-1, -1)


async def test_only_requested_partitions_that_exist_are_reported_once_each(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_two_topics(node, wire)
        result = await described(wire, ("a", [1, 1, 9, -1]), ("none", [0]), ("a", [1]))
        assert [(topic.name, len(topic.partitions)) for topic in result.topics] == [("a", 1)]
        assert sizes(result) == {("a", 1): 3 * len(BATCH)}
        assert sizes(await described(wire)) == {}


async def test_each_node_reports_only_the_segments_it_holds(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, **LONG_LEASES) as nodes, await Wire.to(nodes[0]) as wire:
        await create_topic(wire, "t")
        await known_to_all(nodes, "t")
        (first,) = {node.image.topics_by_name["t"].partitions[0].open.leader for node in nodes}
        second, third = first % 3 + 1, (first + 1) % 3 + 1
        size = len(batch_of(b"value"))
        for leader, count in ((first, 3), (second, 2), (first, 1)):
            if count < 3:
                await roll(nodes, "t", leader)
            for _ in range(count):
                await put(nodes, "t", b"value")
        told = {}
        for node in nodes:
            async with await Wire.to(node) as asking:
                told[node.node_id] = sizes(await described(asking, whole=True))
        assert told == {first: {("t", 0): 4 * size}, second: {("t", 0): 2 * size}, third: {}}
        facts = (await nodes[0].cluster.describe_nodes(lambda _: nodes[0].listen_address)).nodes
        held = {each.node_id: (each.entries, each.size_bytes) for each in facts}
        assert held == {first: (4, 4 * size), second: (2, 2 * size), third: (0, 0)}


class BlindFiles(OsFiles):
    """A disk whose size can't be read."""

    def total_bytes(self, path: str, /) -> int:
        raise OSError(5, "no such luck")


async def test_an_unreadable_disk_size_is_a_storage_error(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async with running_node(tmp_path, files=BlindFiles()) as node, await Wire.to(node) as wire:
        await create_topic(wire, "a")
        result = await described(wire, whole=True)
        assert (result.error_code, result.topics) == (ErrorCode.KAFKA_STORAGE_ERROR, [])
        assert (result.total_bytes, result.usable_bytes) == (-1, -1)
    assert "no such luck" in caplog.text
