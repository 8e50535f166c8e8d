"""OffsetDelete over the wire."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.wire.group_members import (
    commit,
    committed,
    join_request,
    loaded,
    make_coordinator,
    stable_member,
    subscription,
)

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.offset_delete import (
    OffsetDeleteRequest,
    OffsetDeleteRequestPartition,
    OffsetDeleteRequestTopic,
)


async def delete(wire: Wire, group: str, *wanted: tuple[str, list[int]]) -> dict[tuple[str, int], int] | int:
    """Delete offsets; returns an error code for each partition, or one for all."""
    topics = [
        OffsetDeleteRequestTopic(
            name=name, partitions=[OffsetDeleteRequestPartition(partition_index=i) for i in indexes]
        )
        for name, indexes in wanted
    ]
    answer = await wire.ask(OffsetDeleteRequest(group_id=group, topics=topics), 0)
    if answer.error_code:
        assert not answer.topics
        code: int = answer.error_code
        return code
    return {(t.name, p.partition_index): p.error_code for t in answer.topics for p in t.partitions}


@asynccontextmanager
async def with_topics(folder: Path) -> AsyncIterator[Wire]:
    async with running_node(folder) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t", partitions=2)
        await create_topic(wire, "u")
        yield wire


async def test_deleted_offsets_stay_deleted_after_a_restart(tmp_path: Path) -> None:
    async with with_topics(tmp_path) as wire:
        for partition in (0, 1):
            assert await commit(wire, "g", 5, partition=partition) == 0
        assert await delete(wire, "g", ("t", [0, 7]), ("none", [0]), ("u", [0])) == {
            ("t", 0): 0,
            ("t", 7): ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
            ("none", 0): ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
            ("u", 0): 0,
        }
        assert await committed(wire, "g") == (-1, "")
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await loaded(node)
        assert await committed(wire, "g") == (-1, "")
        assert await committed(wire, "g", partition=1) == (5, "")


@pytest.mark.parametrize("suffix", [b"", b"\0\0\0\1 cut", b"\xff"])
async def test_offsets_of_subscribed_topics_cannot_be_deleted(tmp_path: Path, suffix: bytes) -> None:
    """Bytes after the fields that all subscription versions share are ignored."""

    async with with_topics(tmp_path) as wire:
        member = await stable_member(wire, "g", metadata=b"\0\3" + subscription("t")[2:] + suffix)
        as_member = {
            "member_id": member.member_id,
            "generation_id_or_member_epoch": member.generation,
            "group_instance_id": "i",
        }
        for topic in ("t", "u"):
            assert await commit(wire, "g", 5, topic=topic, **as_member) == 0
        assert await delete(wire, "g", ("t", [0]), ("u", [0])) == {
            ("t", 0): ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC,
            ("u", 0): 0,
        }
        assert await committed(wire, "g") == (5, "")
        assert await committed(wire, "g", "u") == (-1, "")


async def test_an_unreadable_subscription_protects_all_offsets(tmp_path: Path) -> None:
    async with with_topics(tmp_path) as wire:
        await stable_member(wire, "g", metadata=b"junk")
        assert await delete(wire, "g", ("t", [0]), ("none", [0])) == {
            ("t", 0): ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC,
            ("none", 0): ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        }
        await stable_member(wire, "other", protocol_type="connect")
        assert await delete(wire, "other", ("t", [0])) == ErrorCode.NON_EMPTY_GROUP


async def test_a_group_with_only_pending_members_counts_as_empty(tmp_path: Path) -> None:
    async with with_topics(tmp_path) as wire:
        assert await commit(wire, "g", 5) == 0
        assert (await wire.ask(join_request("g"), 9)).error_code == ErrorCode.MEMBER_ID_REQUIRED
        assert await delete(wire, "g", ("t", [0])) == {("t", 0): 0}


@pytest.mark.parametrize(("group", "code"), [("none", ErrorCode.GROUP_ID_NOT_FOUND), ("", ErrorCode.INVALID_GROUP_ID)])
async def test_an_unknown_or_invalid_group_is_rejected(tmp_path: Path, group: str, code: int) -> None:
    async with with_topics(tmp_path) as wire:
        assert await delete(wire, group, ("t", [0])) == code
