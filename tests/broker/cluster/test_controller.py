"""The controller answers every heartbeat. An unanswered one would occupy a request slot of its connection."""

import asyncio

import pytest
from support.nodes.embedded_clusters import others, three_nodes
from support.timing.long_leases import LONG_LEASES

from walrusmq.broker.cluster.heartbeats import SESSION_ENDED
from walrusmq.protocol.messages.internal.node_heartbeat import NodeHeartbeatRequest

pytestmark = pytest.mark.slow


async def test_a_heartbeat_is_refused_if_its_session_ends_while_it_waits(tmp_path):
    async with three_nodes(tmp_path, **LONG_LEASES) as (one, _, _):
        heartbeat = NodeHeartbeatRequest(node_id=1, incarnation=one.me.incarnation)
        # This runs as soon as the heartbeat waits, and so before any Raft round can confirm it.
        asyncio.get_running_loop().call_soon(others(one).controller.has_crashed, 1, heartbeat.incarnation)
        response = await others(one).request(1, heartbeat, 20_000)
        assert response.error_code in SESSION_ENDED
