"""A partition with segments on several nodes: where the next one opens, who keeps what, and where epochs end."""

from collections.abc import Sequence
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import known_to_all, leading, put, roll, three_nodes
from support.waiting import PATIENCE_S, until

from walrusmq.broker.metadata.commands import MoveLogStart, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.node import Node
from walrusmq.broker.partitions import rollovers
from walrusmq.protocol.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.segments.rollover_reason import RolloverReason


async def epoch_end(node: Node, epoch: int) -> tuple[int, int]:
    """The largest epoch up to this one, and where it ended."""
    partition = OffsetForLeaderPartition(partition=0, leader_epoch=epoch)
    request = OffsetForLeaderEpochRequest(topics=[OffsetForLeaderTopic(topic="t", partitions=[partition])])
    async with await Wire.to(node) as wire:
        (told,) = (await wire.ask(request, 4)).topics[0].partitions
    assert told.error_code == 0
    return told.leader_epoch, told.end_offset


def logs(nodes: Sequence[Node]) -> dict[int, list[str]]:
    """The names of all logs on each node."""
    return {
        node.node_id: sorted(path.stem for path in Path(node.store.folder, "topics").glob("*/*.log")) for node in nodes
    }


class FullDisk(OsFiles):
    def free_bytes(self, path: str, /) -> int:
        return 0


async def test_epochs_end_when_the_leader_changes_and_each_node_keeps_only_its_segments(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as nodes, await Wire.to(nodes[0]) as wire:
        await create_topic(wire, "t")
        await known_to_all(nodes, "t")
        first = leading(nodes, "t").node_id
        second, third = first % 3 + 1, (first + 1) % 3 + 1
        await put(nodes, "t", b"in segment 1")
        for leader in (first, second, third, first):
            await roll(nodes, "t", leader)
            await put(nodes, "t", b"in the next one")
        ends = [await epoch_end(leading(nodes, "t"), epoch) for epoch in range(5)]
        assert ends == [(0, 2), (0, 2), (2, 3), (3, 4), (4, 5)]
        held = {first: ["0000000001", "0000000002", "0000000005"], second: ["0000000003"], third: ["0000000004"]}
        await until(lambda: logs(nodes) == held)


async def test_a_node_with_a_full_disk_is_skipped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rollovers, "OFFER_TIMEOUT_MS", PATIENCE_S * 1000)  # or a slow node is skipped too
    async with three_nodes(tmp_path) as nodes, await Wire.to(nodes[0]) as wire:
        await create_topic(wire, "t")
        await known_to_all(nodes, "t")
        leader = leading(nodes, "t")
        full = nodes[leader.node_id % 3]
        monkeypatch.setattr(full.store, "files", FullDisk())
        partition = leader.led.get("t", 0)
        assert partition is not None
        await leader.rollovers.begin(partition, RolloverReason.ENTRIES)
        assert leader.image.topics_by_name["t"].partitions[0].open.leader == full.node_id % 3 + 1


async def test_retention_applies_to_a_partition_that_is_idle_since_its_leader_changed(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, monitor_check_ms=20, log_retention_check_interval_ms=20) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await create_topic(wire, "t", retention_ms="-1")
        await put(nodes, "t", b"an old record")
        await roll(nodes, "t", leading(nodes, "t").node_id % 3 + 1)
        partition = nodes[0].image.topics_by_name["t"].partitions[0]
        assert len(partition.sealed) == 1
        configs = [NamedValue(name="retention.ms", value="1000")]
        command = SetConfigs(resource_type=ResourceType.TOPIC, name="t", configs=configs)
        await nodes[0].proposer.propose(command)
        await until(lambda: not partition.sealed)


async def test_a_restarted_node_removes_segments_that_were_deleted_while_it_was_down(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as nodes, await Wire.to(nodes[0]) as wire:
        topic_id = await create_topic(wire, "t")
        await known_to_all(nodes, "t")
        for leader in (3, 1):
            if leading(nodes, "t").node_id != leader:
                await roll(nodes, "t", leader)
            await put(nodes, "t", b"a record")
        one, two, three = nodes
        partition = one.image.topics_by_name["t"].partitions[0]
        assert [facts.holders for facts in partition.sealed] == [(3,)]
        await three.stop()
        await one.proposer.propose(MoveLogStart(topic_id=topic_id, partition=0, log_start_offset=1))
        assert one.internal_address is not None
        async with running_node(tmp_path / "3", join="{}:{}".format(*one.internal_address)) as back:
            await until(lambda: logs([one, two, back]) == {1: [f"{partition.open.id:010}"], 2: [], 3: []})
