"""The members' progress in the metadata log: the controller tracks it, and the other nodes ask the controller."""

import asyncio
from pathlib import Path

import pytest
from support.nodes.embedded_clusters import others, three_nodes

from walrusmq.broker.cluster.node_status import UNKNOWN
from walrusmq.broker.metadata.commands import ResourceType, SetConfigs
from walrusmq.consensus.transport.errors import PeerUnreachable
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.describe_members import NEVER, DescribeMembersRequest, DescribeMembersResponse

pytestmark = pytest.mark.slow


def known(view: DescribeMembersResponse) -> dict[int, bool]:
    return {member.node_id: member.log_end != UNKNOWN for member in view.members}


async def test_every_node_reports_the_controllers_view(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, two, three):
        assert known(others(one).status.own_view()) == {1: True, 2: True, 3: True}
        assert known(others(two).status.own_view()) == {1: False, 2: True, 3: False}
        for node in (one, two, three):
            view = await node.cluster.describe_members()
            assert (view.error_code, view.controller_id, view.term) == (0, 1, one.log.term)
            assert view.log_end == one.log.core.commit + 1
            assert known(view) == {1: True, 2: True, 3: True}
            assert all(0 <= member.heard_ms_ago < 5_000 for member in view.members)


async def test_a_node_reports_its_own_view_if_the_controller_is_unreachable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def cut_off(*_: object) -> None:
        raise PeerUnreachable("there is no connection")

    async with three_nodes(tmp_path) as (_, two, _):
        monkeypatch.setattr(others(two).peers, "request", cut_off)
        view = await two.cluster.describe_members()
        assert view.error_code == ErrorCode.NOT_CONTROLLER
        assert known(view) == {1: False, 2: True, 3: False}
        assert {member.node_id: member.heard_ms_ago for member in view.members} == {1: NEVER, 2: 0, 3: NEVER}


async def test_a_lagging_member_is_reported_as_lagging(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, two, three):
        await three.stop()
        await one.proposer.propose(SetConfigs(resource_type=ResourceType.BROKER, name="1", configs=[]))
        by_id = {member.node_id: member for member in (await two.cluster.describe_members()).members}
        assert by_id[2].has_committed
        assert not by_id[3].has_committed
        assert by_id[3].log_end <= one.log.core.commit


async def test_catching_up_does_not_rely_on_a_commit_index_that_was_read_before_it_began(tmp_path, monkeypatch):
    async with three_nodes(tmp_path) as (one, two, _):
        send, log_ends = others(two).peers.request, []
        is_answered, may_arrive = asyncio.Event(), asyncio.Event()

        async def delayed(node_id, request, *more):
            response = await send(node_id, request, *more)
            if isinstance(request, DescribeMembersRequest):
                log_ends.append(response.log_end)
                is_answered.set()
                await may_arrive.wait()
            return response

        monkeypatch.setattr(others(two).peers, "request", delayed)
        earlier = asyncio.create_task(two.cluster.describe_members())
        await is_answered.wait()
        await one.proposer.propose(SetConfigs(resource_type=ResourceType.BROKER, name="1", configs=[]))
        committed = one.log.core.commit
        asyncio.get_running_loop().call_soon(may_arrive.set)
        await two.cluster.catch_up()
        await earlier
        assert log_ends[-1] > committed
