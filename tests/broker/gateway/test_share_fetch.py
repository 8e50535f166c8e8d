"""A member's share session at the gateway, and the gateway's own sessions with the leaders."""

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import put
from support.waiting import until
from support.wire.wire_sharer import ACCEPT, GROUP, Sharer, parts_of, share_group

from walrusmq.protocol.errors import ErrorCode


@pytest.fixture
async def node(tmp_path):
    """A node whose topic has one record."""
    async with running_node(tmp_path, gateway_listen=0, offsets_topic_num_partitions=1, fsync="never") as node:
        async with await Wire.to(node) as wire:
            await create_topic(wire, "t")
        await share_group([node])
        await put([node], "t", b"0")
        yield node


async def test_another_connection_cannot_close_a_members_session(node):
    async with await Sharer.at(node, gateway=True) as owner, await Sharer.at(node, gateway=True) as other:
        await owner.take(1)

        assert await other.close() == ErrorCode.SHARE_SESSION_NOT_FOUND
        assert await owner.acknowledge((0, 0, ACCEPT)) == ErrorCode.NONE


async def test_a_session_that_the_leader_has_lost_is_opened_again(node):
    async with await Sharer.at(node, gateway=True) as member:
        await member.take(1)
        deliveries = node.services.shares()
        deliveries.close(deliveries.sessions.find(GROUP, "a"))

        (refused,) = parts_of(await member.fetch())
        assert refused.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert await member.take(1) == [(0, b"0", 2)]


async def test_the_limit_on_sessions_applies_and_a_closed_connection_makes_room(node, monkeypatch):
    monkeypatch.setattr(node.settings, "group_share_max_share_sessions", 1)

    async with await Sharer.at(node, "b", gateway=True) as second:
        async with await Sharer.at(node, gateway=True) as first:
            await first.take(1)
            assert (await second.fetch()).error_code == ErrorCode.SHARE_SESSION_LIMIT_REACHED

        await until(lambda: not node.services.shares().sessions)
        assert await second.take(1) == [(0, b"0", 2)]
