"""Which addresses the controller accepts from joining and returning nodes."""

import asyncio
from pathlib import Path

import pytest
from support.nodes.embedded_clusters import members, others, three_nodes
from support.waiting import PATIENCE_S

from walrusmq.broker.data_folder import FORMAT_VERSION
from walrusmq.broker.metadata.commands import FEATURE_LEVEL
from walrusmq.broker.node import Node
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest


async def answer(controller: Node, host: str, port: int, *, member: int | None = None) -> ErrorCode:
    """The controller's response to a new node, or to a member, at this address."""
    request = JoinClusterRequest(
        node_id=-1 if member is None else member,
        cluster_id=None if member is None else controller.me.cluster_id,
        start_id=b"somebody's start",
        host=host,
        port=port,
        format_version=FORMAT_VERSION,
        feature_level=FEATURE_LEVEL,
    )
    return ErrorCode((await others(controller).admission.admit(request)).error_code)


def address_in_log(node: Node, node_id: int) -> tuple[str, int]:
    member = node.log.configuration.member(node_id)
    assert member is not None
    return member.host, member.port


async def test_an_unusable_address_is_rejected(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, _, three):
        for host, port in [("", 9093), ("h" * 256, 9093), ("127.0.0.1", 0), ("0.0.0.0", 9093), ("::", 9093)]:
            assert await answer(one, host, port) is ErrorCode.INVALID_REQUEST
        assert await answer(one, "127.0.0.1", 0, member=3) is ErrorCode.INVALID_REQUEST
        # a node that doesn't know its address can still ask whether it is a member
        assert await answer(one, "0.0.0.0", 9093, member=3) is ErrorCode.NONE
        assert members(one) == {1, 2, 3}
        assert address_in_log(one, 3) == three.internal_address


@pytest.mark.medium
async def test_nodes_that_join_at_the_same_time_get_different_ids(tmp_path: Path) -> None:
    async def join(controller: Node, port: int) -> int:
        """Retry until the controller admits a node with this port."""
        request = JoinClusterRequest(
            node_id=-1, cluster_id=None, start_id=b"start %d" % port, host="127.0.0.1", port=port,
            format_version=FORMAT_VERSION, feature_level=FEATURE_LEVEL,
        )  # fmt: skip
        while (answer := await others(controller).admission.admit(request)).error_code:
            assert answer.error_code == ErrorCode.REQUEST_TIMED_OUT
        return answer.node_id

    async def scenario() -> None:
        async with three_nodes(tmp_path) as (one, _, _), asyncio.timeout(PATIENCE_S):
            assert sorted(await asyncio.gather(*[join(one, port) for port in (1, 2, 3)])) == [4, 5, 6]

    await scenario()
