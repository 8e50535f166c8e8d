"""A running node that loads a newer snapshot acts as if it had applied the commands it skipped."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from support.metadata.image_check import check_image
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.waiting import until

from walrusmq.broker.metadata.commands import (
    CreateTopic,
    DeleteTopic,
    MoveLogStart,
    NamedValue,
    NewPartition,
    RegisterNode,
    ResourceType,
    RolloverSegment,
    SetConfigs,
)
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.node import Node
from walrusmq.consensus.errors import ProposalUncertain
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from walrusmq.protocol.messages.offset_fetch import OffsetFetchRequest
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.rollover_reason import RolloverReason

NEW_TOPIC_ID = bytes(range(16))


class RemoteReader:
    """The other nodes' image, which advances without this node."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.image = ClusterImage.restore(node.image.snapshot())

    def apply(self, command: Any) -> Any:
        return self.image.apply(self.image.applied_index + 1, command)

    def deliver(self) -> None:
        """Load this image into the node, like a snapshot of the metadata log."""
        run_to_end(self._node.image.load_in_steps(self.image.snapshot()))


@asynccontextmanager
async def checked_node(tmp_path: Path, **settings: Any) -> AsyncIterator[tuple[Node, Wire]]:
    async with running_node(tmp_path, **settings) as node, await Wire.to(node) as wire:
        yield node, wire
        check_image(node.image)


async def test_a_snapshot_creates_and_deletes_topics(tmp_path: Path) -> None:
    async with checked_node(tmp_path) as (node, wire):
        gone = await create_topic(wire, "gone")
        await wire.ask(produce("gone", batch_of(b"x")), 9)
        there = RemoteReader(node)
        there.apply(DeleteTopic(topic_id=gone))
        there.apply(CreateTopic(topic_id=NEW_TOPIC_ID, name="new", partitions=[NewPartition(assigned=[1])] * 2))
        there.deliver()
        answer = await wire.ask(produce("gone", batch_of(b"x")), 9)
        assert answer.responses[0].partition_responses[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        answer = await wire.ask(produce("new", batch_of(b"x"), partition=1), 9)
        assert answer.responses[0].partition_responses[0].error_code == 0
        await until(lambda: not list((tmp_path / "topics").glob(f"{gone.hex()}*")))


async def test_a_snapshot_applies_config_changes(tmp_path: Path) -> None:
    async with checked_node(tmp_path) as (node, wire):
        await create_topic(wire, "t")
        there = RemoteReader(node)
        small = [NamedValue(name="max.message.bytes", value="100")]
        there.apply(SetConfigs(resource_type=ResourceType.TOPIC, name="t", configs=small))
        there.apply(
            SetConfigs(
                resource_type=ResourceType.BROKER,
                name="",
                configs=[NamedValue(name="log.retention.ms", value="7777777")],
            )
        )
        there.deliver()
        answer = await wire.ask(produce("t", batch_of(bytes(200))), 9)
        assert answer.responses[0].partition_responses[0].error_code == ErrorCode.MESSAGE_TOO_LARGE
        assert node.settings.log_retention_ms == 7_777_777


async def test_a_snapshot_completes_a_rollover_with_an_unknown_outcome(tmp_path: Path) -> None:
    async with checked_node(tmp_path) as (node, wire):
        topic_id = await create_topic(wire, "t")
        for value in (b"a", b"b"):
            await wire.ask(produce("t", batch_of(value)), 9)
        there = RemoteReader(node)

        async def lost(command: Any) -> Any:
            there.apply(command)
            there.apply(MoveLogStart(topic_id=topic_id, partition=0, log_start_offset=1))
            raise ProposalUncertain("lost")

        node.proposer.propose, propose = lost, node.proposer.propose  # type: ignore[method-assign]
        partition = node.led.by_name["t"][0]
        rollover = node.rollovers.begin(partition, RolloverReason.MANUAL)
        await until(lambda: bool(there.image.partition(topic_id, 0).sealed))
        node.proposer.propose = propose  # type: ignore[method-assign]
        there.deliver()
        await rollover
        answer = await wire.ask(produce("t", batch_of(b"c")), 9)
        assert answer.responses[0].partition_responses[0].base_offset == 2
        assert partition.log.segment.id == 2
        below = await wire.ask(fetch("t", 0), 11)
        assert below.responses[0].partitions[0].error_code == ErrorCode.OFFSET_OUT_OF_RANGE
        for offset in (1, 2):
            answer = await wire.ask(fetch("t", offset), 11)
            assert answer.responses[0].partitions[0].records[:8] == offset.to_bytes(8, "big")
        assert partition.chain.sealed == node.image.partition(topic_id, 0).sealed


async def test_a_partition_continues_after_the_records_of_interim_leaders(tmp_path: Path) -> None:
    async with checked_node(tmp_path) as (node, wire):
        topic_id = await create_topic(wire, "t")
        await wire.ask(produce("t", batch_of(b"a")), 9)
        there = RemoteReader(node)
        incarnation = there.apply(RegisterNode(node_id=2))
        is_replaced = asyncio.Event()

        async def lost(command: Any) -> Any:
            command.next_leader, command.next_members = 2, [2]
            there.apply(command)
            await is_replaced.wait()
            raise ProposalUncertain("lost")

        node.proposer.propose = lost  # type: ignore[method-assign]
        rollover = node.rollovers.begin(node.led.by_name["t"][0], RolloverReason.MANUAL)
        await until(lambda: bool(there.image.partition(topic_id, 0).sealed))
        there.apply(
            RolloverSegment(
                topic_id=topic_id, partition=0, segment_id=2, leader=2, leader_incarnation=incarnation,
                first_offset=1, end_offset=5, size_bytes=400, members=[2], reason=RolloverReason.MANUAL,
                next_leader=1, next_members=[1],
            )
        )  # fmt: skip
        waiting = asyncio.create_task(wire.ask(produce("t", batch_of(b"b")), 9))
        await until(lambda: node.store.appends.waiting_batches == 1)
        there.deliver()
        is_replaced.set()
        await rollover
        assert (await waiting).responses[0].partition_responses[0].error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        answer = await wire.ask(produce("t", batch_of(b"b")), 9)
        assert answer.responses[0].partition_responses[0].base_offset == 5


async def test_a_snapshot_removes_the_offsets_of_deleted_topics(tmp_path: Path) -> None:
    async with checked_node(tmp_path) as (node, wire):
        gone = await create_topic(wire, "gone")
        await create_topic(wire, "kept")
        await wire.ask(FindCoordinatorRequest(key_type=0, coordinator_keys=["g"]), 4)
        topics = [
            OffsetCommitRequestTopic(
                name=name, partitions=[OffsetCommitRequestPartition(partition_index=0, committed_offset=5)]
            )
            for name in ("gone", "kept")
        ]
        committed = await wire.ask(OffsetCommitRequest(group_id="g", topics=topics), 8)
        assert [topic.partitions[0].error_code for topic in committed.topics] == [0, 0]
        there = RemoteReader(node)
        there.apply(DeleteTopic(topic_id=gone))
        there.deliver()
        answer = await wire.ask(OffsetFetchRequest(group_id="g", topics=None), 7)
        assert [(topic.name, topic.partitions[0].committed_offset) for topic in answer.topics] == [("kept", 5)]
