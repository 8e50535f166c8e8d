"""Group members, driven one request at a time over the wire."""

import struct
from dataclasses import dataclass
from typing import Any

from support.nodes.embedded import Wire
from support.waiting import until

from walrusmq.broker.node import Node
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.heartbeat import HeartbeatRequest
from walrusmq.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from walrusmq.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from walrusmq.protocol.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from walrusmq.protocol.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment

JOIN_VERSION = 9
SYNC_VERSION = 5
COMMIT_VERSION = 9
FETCH_VERSION = 9


def subscription(*topics: str) -> bytes:
    """The subscription of a consumer group member."""
    names = b"".join(struct.pack(">h", len(topic)) + topic.encode() for topic in topics)
    return struct.pack(">hi", 0, len(topics)) + names + struct.pack(">i", -1)


def join_request(group: str, **given: Any) -> JoinGroupRequest:
    """A JoinGroup from a new consumer. ``given`` overrides fields, including ``metadata``."""
    protocol = JoinGroupRequestProtocol(name="range", metadata=given.pop("metadata", subscription("t")))
    usual = {"session_timeout_ms": 10_000, "rebalance_timeout_ms": 10_000, "member_id": "", "protocol_type": "consumer"}
    return JoinGroupRequest(**{"group_id": group, "protocols": [protocol], **usual, **given})


def sync_request(group: str, member_id: str, generation: int, **given: Any) -> SyncGroupRequest:
    """A SyncGroup. A leader passes ``assignments`` by member id."""
    assignments = [
        SyncGroupRequestAssignment(member_id=key, assignment=value)
        for key, value in given.pop("assignments", {}).items()
    ]
    named = {"protocol_type": "consumer", "protocol_name": "range", **given}
    return SyncGroupRequest(
        group_id=group, generation_id=generation, member_id=member_id, assignments=assignments, **named
    )


def commit_request(
    group: str, offset: int, *, topic: str = "t", partition: int = 0, **given: Any
) -> OffsetCommitRequest:
    """An OffsetCommit for one partition. It names no member unless ``given`` does."""
    metadata = given.pop("metadata", "")
    wanted = OffsetCommitRequestPartition(
        partition_index=partition, committed_offset=offset, committed_metadata=metadata
    )
    topics = [OffsetCommitRequestTopic(name=topic, topic_id=given.pop("topic_id", bytes(16)), partitions=[wanted])]
    usual = {"generation_id_or_member_epoch": -1, "member_id": "", "retention_time_ms": -1}
    return OffsetCommitRequest(**{"group_id": group, "topics": topics, **usual, **given})


async def make_coordinator(wire: Wire) -> None:
    """Trigger the creation of ``__consumer_offsets``."""
    answer = await wire.ask(FindCoordinatorRequest(key_type=0, coordinator_keys=["g"]), 4)
    assert answer.coordinators[0].error_code == 0


async def loaded(node: Node) -> None:
    """Wait until the stored groups have loaded."""
    await until(lambda: not node.coordinator.is_loading)


async def commit(wire: Wire, group: str, offset: int, *, version: int = COMMIT_VERSION, **given: Any) -> int:
    """Commit; returns the partition's error code."""
    answer = await wire.ask(commit_request(group, offset, **given), version)
    code: int = answer.topics[0].partitions[0].error_code
    return code


async def committed(wire: Wire, group: str, topic: str = "t", partition: int = 0) -> tuple[int, str]:
    """A group's offset in a partition (-1 if it has none) and the offset's metadata."""
    wanted = OffsetFetchRequestTopics(name=topic, partition_indexes=[partition])
    answer = await wire.ask(
        OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=group, topics=[wanted])]), FETCH_VERSION
    )
    assert answer.groups[0].error_code == 0
    found = answer.groups[0].topics[0].partitions[0]
    return found.committed_offset, found.metadata


async def fetch_error(wire: Wire, group: str) -> int:
    """The error code of an OffsetFetch for all of a group's offsets."""
    answer = await wire.ask(OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=group, topics=None)]), 9)
    code: int = answer.groups[0].error_code
    return code


@dataclass(slots=True)
class StaticMember:
    """The only member of a stable group."""

    group: str
    member_id: str
    generation: int
    instance_id: str = "i"

    async def heartbeat(self, wire: Wire) -> int:
        request = HeartbeatRequest(
            group_id=self.group,
            generation_id=self.generation,
            member_id=self.member_id,
            group_instance_id=self.instance_id,
        )
        answer = await wire.ask(request, 4)
        code: int = answer.error_code
        return code


async def stable_member(wire: Wire, group: str, **given: Any) -> StaticMember:
    """Join an empty group as a static member that assigns everything to itself."""
    joined = await wire.ask(join_request(group, group_instance_id="i", **given), JOIN_VERSION)
    assert joined.error_code == 0
    member = StaticMember(group, joined.member_id, joined.generation_id)
    request = sync_request(
        group,
        member.member_id,
        member.generation,
        group_instance_id="i",
        protocol_type=joined.protocol_type,
        assignments={member.member_id: b"all"},
    )
    synced = await wire.ask(request, SYNC_VERSION)
    assert (synced.error_code, bytes(synced.assignment)) == (0, b"all")
    return member
