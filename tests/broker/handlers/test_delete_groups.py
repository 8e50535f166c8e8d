"""DeleteGroups over the wire."""

from pathlib import Path

from support.nodes.embedded import Wire, create_topic, running_node
from support.wire.group_members import commit, committed, join_request, loaded, make_coordinator, stable_member

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.delete_groups import DeleteGroupsRequest
from walrusmq.protocol.messages.describe_groups import DescribeGroupsRequest
from walrusmq.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity


async def delete(wire: Wire, *groups: str) -> dict[str, int]:
    answer = await wire.ask(DeleteGroupsRequest(groups_names=list(groups)), 2)
    return {result.group_id: result.error_code for result in answer.results}


async def state(wire: Wire, group: str) -> str:
    answer = await wire.ask(DescribeGroupsRequest(groups=[group]), 5)
    found: str = answer.groups[0].group_state
    return found


async def test_each_group_gets_its_own_result(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        assert await commit(wire, "simple", 5) == 0
        member = await stable_member(wire, "busy")
        assert await delete(wire, "simple", "none", "", "busy") == {
            "simple": 0,
            "none": ErrorCode.GROUP_ID_NOT_FOUND,
            "": ErrorCode.GROUP_ID_NOT_FOUND,
            "busy": ErrorCode.NON_EMPTY_GROUP,
        }
        assert await committed(wire, "simple") == (-1, "")
        assert await member.heartbeat(wire) == 0
        assert [await state(wire, group) for group in ("simple", "busy")] == ["Dead", "Stable"]


async def test_a_deleted_group_stays_deleted_after_a_restart(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        await stable_member(wire, "g")
        leaving = LeaveGroupRequest(group_id="g", members=[MemberIdentity(group_instance_id="i")])
        assert (await wire.ask(leaving, 5)).members[0].error_code == 0
        assert await commit(wire, "g", 5) == 0
        assert await commit(wire, "other", 6) == 0
        assert await delete(wire, "g") == {"g": 0}
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await loaded(node)
        assert [await state(wire, group) for group in ("g", "other")] == ["Dead", "Empty"]
        assert await committed(wire, "g") == (-1, "")
        assert await committed(wire, "other") == (6, "")


async def test_pending_members_do_not_prevent_deletion(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        pending = (await wire.ask(join_request("g"), 9)).member_id
        assert await delete(wire, "g") == {"g": 0}
        answer = await wire.ask(join_request("g", member_id=pending), 9)
        assert answer.error_code == ErrorCode.UNKNOWN_MEMBER_ID
        assert await state(wire, "g") == "Dead"
