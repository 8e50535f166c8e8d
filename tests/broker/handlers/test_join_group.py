"""JoinGroup over the wire."""

import asyncio
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, running_node
from support.waiting import PATIENCE_S, until
from support.wire.group_members import join_request, make_coordinator, stable_member

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.describe_groups import DescribeGroupsRequest
from walrusmq.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from walrusmq.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity


@pytest.mark.parametrize(("version", "protocol"), [(4, ""), (6, ""), (7, None), (9, None)])
async def test_a_rejected_join_has_no_protocol_name(tmp_path: Path, version: int, protocol: str | None) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        answer = await wire.ask(join_request("g"), version)
        assert (answer.error_code, answer.protocol_name) == (ErrorCode.MEMBER_ID_REQUIRED, protocol)
        for group, member_id, code in (
            ("g", "nobody", ErrorCode.UNKNOWN_MEMBER_ID),
            ("none", "nobody", ErrorCode.UNKNOWN_MEMBER_ID),
            ("", "", ErrorCode.INVALID_GROUP_ID),
        ):
            answer = await wire.ask(join_request(group, member_id=member_id), version)
            assert (answer.error_code, answer.protocol_name, answer.member_id) == (code, protocol, member_id)


@pytest.mark.parametrize(("version", "protocol"), [(6, ""), (9, None)])
async def test_a_member_removed_during_its_join_gets_an_empty_member_id(
    tmp_path: Path, version: int, protocol: str | None
) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as one, await Wire.to(node) as other:
        await make_coordinator(one)
        await stable_member(one, "g")
        waiting = join_request("g", member_id=(await other.ask(join_request("g"), version)).member_id)
        other.send(waiting, version)
        identity = MemberIdentity(member_id=waiting.member_id)
        await until(lambda: len(node.coordinator.group("g").members) == 2)
        left = await one.ask(LeaveGroupRequest(group_id="g", members=[identity]), 5)
        assert left.members[0].error_code == 0
        answer = await other.receive(waiting, version)
        assert (answer.error_code, answer.member_id) == (ErrorCode.UNKNOWN_MEMBER_ID, "")
        assert answer.protocol_name == protocol


async def test_joining_a_full_group_returns_an_empty_member_id(tmp_path: Path) -> None:
    async with running_node(tmp_path, group_max_size=1) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await stable_member(wire, "g")
        for given in ({}, {"member_id": "nobody"}, {"group_instance_id": "another"}):
            answer = await wire.ask(join_request("g", **given), 9)
            assert (answer.error_code, answer.member_id) == (ErrorCode.GROUP_MAX_SIZE_REACHED, "")


@pytest.mark.parametrize("session_ms", [5_999, 1_800_001])
async def test_an_out_of_range_session_timeout_is_rejected_without_creating_the_group(
    tmp_path: Path, session_ms: int
) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        for member_id in ("", "nobody"):
            request = join_request("g", member_id=member_id, session_timeout_ms=session_ms)
            assert (await wire.ask(request, 9)).error_code == ErrorCode.INVALID_SESSION_TIMEOUT
        assert node.coordinator.group("g") is None, "a rejected join created the group"


@pytest.mark.parametrize(("instance_id", "start"), [(None, "test-"), ("i", "i-"), ("", "-")])
async def test_a_member_id_begins_with_the_clients_name(tmp_path: Path, instance_id: str | None, start: str) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        answer = await wire.ask(join_request("g", group_instance_id=instance_id), 9)
        assert answer.member_id.startswith(start)


@pytest.mark.parametrize(
    ("given", "state"),
    [({}, "CompletingRebalance"), ({"group_initial_rebalance_delay_ms": 60_000}, "PreparingRebalance")],
)
async def test_the_first_member_waits_for_others_only_if_a_delay_is_set(
    tmp_path: Path, given: dict, state: str
) -> None:
    """The first state that anybody sees tells whether the group waits, however slow the machine is."""
    protocols = [JoinGroupRequestProtocol(name="range", metadata=b"")]
    request = JoinGroupRequest(
        group_id="g",
        session_timeout_ms=60_000,
        rebalance_timeout_ms=60_000,
        member_id="",
        protocol_type="consumer",
        protocols=protocols,
    )
    async with running_node(tmp_path, **given) as node, await Wire.to(node) as wire, await Wire.to(node) as member:
        await make_coordinator(wire)
        member.send(request, 3)
        async with asyncio.timeout(PATIENCE_S):
            while not (group := (await wire.ask(DescribeGroupsRequest(groups=["g"]), 0)).groups[0]).members:
                pass
        assert group.group_state == state
