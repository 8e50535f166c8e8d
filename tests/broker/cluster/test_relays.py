"""Two nodes stay in the cluster when their link fails, as long as a third node reaches both."""

from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, create_topic
from support.nodes.embedded_clusters import others, three_nodes
from support.waiting import until

from walrusmq.broker.node import Node
from walrusmq.consensus.transport.hello import Peer
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal import RELAY_KEY, Purpose
from walrusmq.protocol.messages.internal.relay import RelayRequest
from walrusmq.segments.rollover_reason import RolloverReason

pytestmark = pytest.mark.slow


def cut(one: Node, other: Node) -> None:
    """Cut the link between two nodes."""
    for node, lost in ((one, other.node_id), (other, one.node_id)):
        without(others(node).peers.transport, lost)


def without(transport: Any, lost: int) -> None:
    connection = transport._connection
    transport._connection = lambda node_id, purpose: None if node_id == lost else connection(node_id, purpose)


async def test_a_node_that_cannot_reach_the_controller_directly_keeps_working(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (controller, _, node):
        async with await Wire.to(node) as wire:
            await create_topic(wire, "t", 3)
            partition = next(each for each in (node.led.get("t", index) for index in range(3)) if each is not None)
            cut(controller, node)
            session = node.cluster.registration.session
            valid_before_s = session.valid_until_s
            await node.rollovers.begin(partition, RolloverReason.RECOVERY)
            assert len(partition.chain) == 1
            await create_topic(wire, "u")
            await until(lambda: session.valid_until_s > valid_before_s + 0.3)
        assert "u" in controller.image.topics_by_name
        assert controller.log.leader == node.log.leader == controller.node_id


@pytest.mark.parametrize(
    "wrong", [{"sender": 3}, {"to": 1, "api_key": RELAY_KEY}, {"to": 1, "version": 1}, {"to": 1, "body": b"\xff"}]
)
async def test_forged_and_malformed_relay_requests_are_rejected(tmp_path: Path, wrong: dict[str, Any]) -> None:
    async with three_nodes(tmp_path) as (one, _, _):
        peer = Peer(2, 0, bytes(16), Purpose.CONTROL, 0, is_proven=False)
        request = RelayRequest(**{"sender": 2, "to": 3, "timeout_ms": 100, "api_key": 10004, **wrong})
        response = await others(one).peers.serve(request, peer)
        assert response.error_code == ErrorCode.INVALID_REQUEST
