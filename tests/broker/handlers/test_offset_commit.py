"""OffsetCommit over the wire."""

import asyncio
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.wire.group_members import commit, commit_request, committed, loaded, make_coordinator, stable_member
from support.wire.held_commits import hold_next_commit
from support.wire.wire_transactions import Route, WireProducer

from walrusmq.broker.handlers.offset_commit import MAX_LOGGED_OFFSETS, OFFSETS_PER_BATCH, names_member
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity
from walrusmq.protocol.messages.offset_commit import OffsetCommitRequestPartition
from walrusmq.protocol.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)

LIMIT = 10


@pytest.mark.parametrize(("version", "code"), [(8, ErrorCode.ILLEGAL_GENERATION), (9, ErrorCode.GROUP_ID_NOT_FOUND)])
async def test_a_commit_with_a_generation_for_an_unknown_group_is_rejected(
    tmp_path: Path, version: int, code: int
) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        given = {"member_id": "nobody", "generation_id_or_member_epoch": 3}
        assert await commit(wire, "none", 1, version=version, **given) == code
        assert await committed(wire, "none") == (-1, "")


@pytest.mark.parametrize("metadata", ["x" * LIMIT, "\u00fc" * LIMIT, "\U0001f600" * (LIMIT // 2), "", None])
async def test_metadata_within_the_limit_is_stored(tmp_path: Path, metadata: str | None) -> None:
    async with running_node(tmp_path, offset_metadata_max_bytes=LIMIT) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        assert await commit(wire, "g", 3, metadata=metadata) == 0
        assert await committed(wire, "g") == (3, metadata or "")
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await loaded(node)
        assert await committed(wire, "g") == (3, metadata or "")


@pytest.mark.parametrize("metadata", ["x" * (LIMIT + 1), "\u00fc" * (LIMIT + 1), "\U0001f600" * (LIMIT // 2 + 1)])
async def test_metadata_beyond_its_limit_is_refused(tmp_path: Path, metadata: str) -> None:
    async with running_node(tmp_path, offset_metadata_max_bytes=LIMIT) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        assert await commit(wire, "g", 3) == 0
        assert await commit(wire, "g", 4, metadata=metadata) == ErrorCode.OFFSET_METADATA_TOO_LARGE
        assert await committed(wire, "g") == (3, "")


@pytest.mark.parametrize(("topic", "partition"), [("none", 0), ("", 0), ("t", 1), ("t", -1)])
async def test_unknown_topics_and_partitions_are_rejected(tmp_path: Path, topic: str, partition: int) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        code = await commit(wire, "g", 1, topic=topic, partition=partition)
        assert code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert await commit(wire, "g", 1, version=10, topic_id=b"x" * 16) == ErrorCode.UNKNOWN_TOPIC_ID


async def test_an_offset_can_be_kept_forever(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        assert await commit(wire, "g", 5, version=2, retention_time_ms=2**63 - 1) == 0
        assert await committed(wire, "g") == (5, "")
        await node.coordinator.expire_offsets()
        assert await committed(wire, "g") == (5, "")


async def test_a_shutdown_lets_a_commit_finish_that_waits_for_its_sync(tmp_path, monkeypatch):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        assert await commit(wire, "g", 3) == 0

        syncs, held = node.store.resources.commit, asyncio.Queue()
        with monkeypatch.context() as patched:
            patched.setattr(syncs, "request", lambda *sync: held.put_nowait(sync))
            answer = asyncio.ensure_future(commit(wire, "g", 4))
            sync = await held.get()

        finishing = asyncio.ensure_future(node._ports.dispatcher.finish(60))
        await asyncio.sleep(0)
        assert not finishing.done()
        syncs.request(*sync)
        await finishing
        assert await answer == 0


async def plain_commit(node, partitions, **member):
    request = commit_request("g", 9, **member)
    request.topics[0].partitions = [
        OffsetCommitRequestPartition(partition_index=each, committed_offset=9) for each in partitions
    ]
    return request, 9


async def transactional_commit(node, partitions, **member):
    producer = await WireProducer(Route([node]), adds=True).init()
    parts = [TxnOffsetCommitRequestPartition(partition_index=each, committed_offset=9) for each in partitions]
    request = TxnOffsetCommitRequest(
        transactional_id=producer.transactional_id,
        producer_id=producer.id,
        producer_epoch=producer.epoch,
        group_id="g",
        topics=[TxnOffsetCommitRequestTopic(name="t", partitions=parts)],
        **member,
    )
    return request, 5


@pytest.mark.parametrize("build_commit", [plain_commit, transactional_commit])
async def test_a_member_that_is_removed_during_a_large_commit_stores_no_more_of_it(tmp_path, monkeypatch, build_commit):
    last = OFFSETS_PER_BATCH
    async with running_node(tmp_path) as node, await Wire.to(node) as wire, await Wire.to(node) as other:
        await make_coordinator(wire)
        await create_topic(wire, "t", last + 1)
        member = await stable_member(wire, "g")
        named = {"member_id": member.member_id, "generation_id_or_member_epoch": member.generation}
        request, version = await build_commit(node, range(last + 1), **named)

        is_waiting, may_go_on = hold_next_commit(monkeypatch)
        committing = asyncio.ensure_future(wire.ask(request, version))
        await is_waiting.wait()
        await other.ask(LeaveGroupRequest(group_id="g", members=[MemberIdentity(member_id=member.member_id)]), 5)
        assert await commit(other, "g", 2, partition=last) == 0
        may_go_on.set()

        codes = [part.error_code for part in (await committing).topics[0].partitions]
        assert codes == [0] * last + [ErrorCode.UNKNOWN_MEMBER_ID]
        assert await committed(wire, "g", partition=last) == (2, "")


@pytest.mark.direct
@pytest.mark.parametrize(("more", "end"), [(0, ")"), (2, ", 2 more)")])
@pytest.mark.medium
async def test_a_reset_is_logged_with_its_first_stored_offsets_and_a_consumers_commit_is_not(
    tmp_path, caplog, more, end
):
    async with running_node(tmp_path, offsets_topic_num_partitions=1) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t", MAX_LOGGED_OFFSETS + more)
        (connection,) = node.listener.connections
        caplog.set_level("INFO", "walrusmq.audit")
        caplog.clear()

        for group, is_reset in (("assigning", False), ("g", True)):
            request, version = await plain_commit(node, range(-1, MAX_LOGGED_OFFSETS + more), is_reset=is_reset)
            request.group_id = group
            await wire.ask(request, version)

        moves = ", ".join(f"t-{index} to 9" for index in range(MAX_LOGGED_OFFSETS))
        lines = [record.getMessage() for record in caplog.records if record.name == "walrusmq.audit"]
        assert lines == [f"User:ANONYMOUS at 127.0.0.1 reset group g ({moves}{end}"]
        assert list(connection.activity.groups) == ["assigning"]


@pytest.mark.direct
@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, False),
        ({"generation_id_or_member_epoch": 0}, True),
        ({"member_id": "m"}, True),
        ({"group_instance_id": ""}, True),
    ],
)
def test_any_one_of_its_ids_names_a_member(fields, expected):
    assert names_member(commit_request("g", 1, **fields)) == expected
