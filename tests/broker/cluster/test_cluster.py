"""A call to another node, or to this one."""

from unittest.mock import AsyncMock

import pytest
from support.nodes.embedded import running_node

from walrusmq.consensus.transport.errors import NotSent, OutcomeUnknown, ResponseTimedOut
from walrusmq.protocol.errors import PolicyViolation
from walrusmq.protocol.messages.internal.roll_over import RollOverRequest, RollOverResponse


async def test_a_call_tells_a_response_a_refusal_not_sent_and_unknown_apart(tmp_path, monkeypatch):
    request, response = RollOverRequest(), RollOverResponse()
    refusal = RollOverResponse(error_code=PolicyViolation.code, error_message="it stays here")
    async with running_node(tmp_path) as node:
        cluster, me, here = node.cluster, node.me.node_id, AsyncMock(side_effect=[response, refusal])
        assert await cluster.call(me, request, 1000, here) is response
        with pytest.raises(PolicyViolation, match="it stays here"):
            await cluster.call(me, request, 1000, here)
        with pytest.raises(NotSent):
            await cluster.call(me + 1, request, 1000, here)

        monkeypatch.setattr(cluster, "request", AsyncMock(side_effect=[response, refusal, ResponseTimedOut()]))
        assert await cluster.call(me + 1, request, 1000, here) is response
        with pytest.raises(PolicyViolation, match="it stays here"):
            await cluster.call(me + 1, request, 1000, here)
        with pytest.raises(OutcomeUnknown):
            await cluster.call(me + 1, request, 1000, here)
