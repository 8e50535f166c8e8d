"""The memory for groups and offsets is limited, and the limit only affects the client that uses it up."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.wire.group_members import commit, committed, join_request, loaded, make_coordinator, stable_member

from walrusmq.broker.groups.assigned.consumer_members import NAME_BYTES, ConsumerMember
from walrusmq.broker.groups.assigned.subscriptions import Subscription
from walrusmq.broker.groups.members import GroupsMemory, PendingMembers
from walrusmq.broker.groups.offsets import CommittedOffset
from walrusmq.broker.node import Node
from walrusmq.protocol.errors import ErrorCode, GroupMaxSizeReached, InvalidCommitOffsetSize
from walrusmq.protocol.messages.delete_groups import DeleteGroupsRequest
from walrusmq.protocol.messages.join_group import JoinGroupRequest
from walrusmq.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity

LIMIT_BYTES = 1 << 20
JOIN_VERSION = 9


def join(group_id: str, metadata: bytes = b"", **given: Any) -> JoinGroupRequest:
    timeouts = {"session_timeout_ms": 600_000, "rebalance_timeout_ms": 600_000}
    return join_request(group_id, metadata=metadata, **timeouts, **given)


def memory(node: Node) -> GroupsMemory:
    return node.coordinator._limits.memory


@pytest.mark.parametrize(
    "ask",
    [
        pytest.param(lambda group_id: join(group_id, bytes(20_000), group_instance_id="i"), id="large members"),
        pytest.param(lambda group_id: join(group_id, group_instance_id="i"), id="many members"),
        pytest.param(lambda group_id: join(group_id + "n" * 200), id="long names"),
        pytest.param(lambda group_id: join(group_id), id="ids that nobody joins with"),
    ],
)
async def test_one_client_gets_half_of_the_memory_for_its_groups(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, ask: Callable[[str], JoinGroupRequest]
) -> None:
    async with running_node(tmp_path, max_groups_bytes=LIMIT_BYTES) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        member = await stable_member(wire, "first")
        codes = set()
        while ErrorCode.GROUP_MAX_SIZE_REACHED not in codes:
            codes.add((await wire.ask(ask(f"group {len(node.coordinator.groups())}"), JOIN_VERSION)).error_code)
        assert LIMIT_BYTES * 0.45 < memory(node).used <= LIMIT_BYTES / 2
        told = [line.getMessage() for line in caplog.records if line.name == "walrusmq.groups"]
        assert told == [
            "refusing new groups, members and offsets from /127.0.0.1: it holds 0 MB of the 0 MB in use, and"
            " max.groups.bytes is 1 MB"
        ]
        assert await member.heartbeat(wire) == 0, "existing members stay"
        assert memory(node).has_room("/another", 100_000)


async def test_groups_still_form_after_a_client_fills_its_share_with_offsets(tmp_path: Path) -> None:
    async def check_groups_form(wire: Wire, group_id: str) -> None:
        member = await stable_member(wire, group_id)
        who = {"member_id": member.member_id, "generation_id_or_member_epoch": member.generation}
        assert await commit(wire, group_id, 7, group_instance_id="i", **who) == 0
        assert await committed(wire, group_id) == (7, "")

    async def scenario() -> None:
        given = {"max_groups_bytes": LIMIT_BYTES, "fsync": "never"}
        async with running_node(tmp_path, **given) as node, await Wire.to(node) as wire:
            await make_coordinator(wire)
            await create_topic(wire, "t")
            count = 0
            while (code := await commit(wire, f"g{count}", count, metadata="x" * 1000)) == 0:
                count += 1
            assert code == ErrorCode.INVALID_COMMIT_OFFSET_SIZE
            assert LIMIT_BYTES * 0.45 < memory(node).used <= LIMIT_BYTES / 2
            assert await commit(wire, "g0", 1, metadata="y" * 1000) == 0, "a commit of the same size is stored"
            await check_groups_form(wire, "new")
            used = memory(node).used
        async with running_node(tmp_path, **given) as node, await Wire.to(node) as wire:
            await loaded(node)
            assert memory(node).used == used
            assert await committed(wire, f"g{count - 1}") == (count - 1, "x" * 1000)
            await check_groups_form(wire, "newer")

    await scenario()


async def test_a_member_that_grows_too_large_is_refused_and_one_that_shrinks_is_not(tmp_path: Path) -> None:
    async with running_node(tmp_path, max_groups_bytes=LIMIT_BYTES) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        member_id = (await wire.ask(join("g", bytes(400_000), group_instance_id="i"), JOIN_VERSION)).member_id
        for size, code in ((600_000, ErrorCode.GROUP_MAX_SIZE_REACHED), (450_000, 0), (10, 0)):
            request = join("g", bytes(size), member_id=member_id, group_instance_id="i")
            assert (await wire.ask(request, JOIN_VERSION)).error_code == code
        assert memory(node).used < 10_000


async def test_deleting_groups_frees_their_memory(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        assert memory(node).used == 0
        pending = await wire.ask(join("pending"), JOIN_VERSION)
        await stable_member(wire, "stable", metadata=bytes(5000))
        assert await commit(wire, "simple", 1, metadata="x" * 1000) == 0
        assert memory(node).used > 6000
        for group_id, member_id, instance_id in (("pending", pending.member_id, None), ("stable", "", "i")):
            identity = MemberIdentity(member_id=member_id, group_instance_id=instance_id)
            left = await wire.ask(LeaveGroupRequest(group_id=group_id, members=[identity]), 3)
            assert left.members[0].error_code == 0
        deleted = await wire.ask(DeleteGroupsRequest(groups_names=["pending", "stable", "simple"]), 1)
        assert [result.error_code for result in deleted.results] == [0, 0, 0]
        assert memory(node).used == 0


def test_the_out_of_memory_warning_repeats_only_after_memory_was_freed(caplog: pytest.LogCaptureFixture) -> None:
    held = GroupsMemory(LIMIT_BYTES)
    for _ in range(2):
        held.reserve("a", LIMIT_BYTES)
        for _ in range(3):
            with pytest.raises(GroupMaxSizeReached):
                held.check("a", 1)
        held.give_back("a", LIMIT_BYTES)
    assert len(caplog.records) == 2


def test_one_client_gets_half_of_the_pending_member_slots(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("walrusmq.broker.groups.members.MAX_PENDING_MEMBERS", 100)
    pending = PendingMembers(GroupsMemory())

    def added(host: str) -> int:
        for number in range(100):
            try:
                pending.add(f"{host} {number}", 1, host, timeout_ms=1)
            except GroupMaxSizeReached:
                return number
        raise AssertionError("nothing is refused")

    assert added("a") == 50
    assert added("b") == 25


async def test_commits_count_while_they_wait_for_their_sync(tmp_path: Path) -> None:
    async with running_node(tmp_path, max_groups_bytes=LIMIT_BYTES) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        offsets = {("t", 0): CommittedOffset(1, metadata="m" * (LIMIT_BYTES // 40), owner="/client")}
        outcomes: list[object] = []
        for number in range(20):
            node.coordinator.committed.commit(f"g{number}", offsets, outcomes.append)
        assert {type(outcome) for outcome in outcomes} == {InvalidCommitOffsetSize}


def test_a_members_topic_names_are_counted_once_and_its_successors_anew() -> None:
    """A heartbeat asks for a member's size several times in one iteration of the event loop."""
    passes = []

    class Names(frozenset[str]):
        def __iter__(self):
            passes.append(self)
            return super().__iter__()

    member = ConsumerMember("m", subscription=Subscription(Names({"a", "bc"})))
    assert member.size_bytes == member.size_bytes
    assert len(passes) == 1
    assert replace(member, subscription=Subscription()).size_bytes == member.size_bytes - 2 * NAME_BYTES - 3
