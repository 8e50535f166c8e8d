"""Handles a node that rejoins with an empty data folder. It gets a new id, and has its *predecessor* removed.

The predecessor is the stopped node with the same ``advertised.listener``. Failing that, it is the node with the same
internal address. The advertised address comes first, because a container's internal address may change.
"""

import asyncio
import logging
from collections.abc import Set

from walrusmq.broker.cluster.registration import listener_keys, network_key
from walrusmq.broker.cluster.removal import Removal
from walrusmq.broker.metadata.image import ClusterImage, NodeImage
from walrusmq.broker.node_parts import NodeParts
from walrusmq.consensus.raft.configuration import Configuration
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest
from walrusmq.protocol.messages.internal.remove_node import RemoveNodeRequest

logger = logging.getLogger("walrusmq.cluster")

RETRY_S = 0.5
REFUSED_RETRY_S = 5.0
"""The pause before a refused removal is retried. It is short enough to keep the old node marked as leaving."""


def predecessor(
    request: JoinClusterRequest, image: ClusterImage, members: Configuration, running: Set[int]
) -> NodeImage | None:
    """The registered node that a joining node with an empty folder replaces, if any."""
    if request.cluster_id is not None:
        return None

    found = nodes_with_same_address(request, image)
    advertised = _get_advertised_address(request)
    if not found or any(node.id in running for node in found):
        here = {
            member.node_id for member in members.members if (member.host, member.port) == (request.host, request.port)
        }
        found = [node for node in image.nodes.values() if node.id in here and not _has_other_name(node, advertised)]
    return max(found, key=lambda node: node.incarnation, default=None)


def nodes_with_same_address(request: JoinClusterRequest, image: ClusterImage) -> list[NodeImage]:
    """The registered nodes that have the same ``advertised.listener`` as a joining node with an empty folder."""
    advertised = _get_advertised_address(request) if request.cluster_id is None else None
    return [node for node in image.nodes.values() if advertised in _main_address(node)]


def may_return(node_id: int, image: ClusterImage, members: Configuration) -> bool:
    """Whether the node has registered, isn't about to leave, and has no successor at one of its addresses."""
    node = image.nodes.get(node_id)
    member = members.member(node_id)
    if node is None or member is None or node.is_leaving:
        return False

    is_internal_reused = sum((each.host, each.port) == (member.host, member.port) for each in members.members) > 1
    is_advertised_reused = sum(_main_address(each) == _main_address(node) for each in image.nodes.values()) > 1
    return not is_internal_reused and not is_advertised_reused


def _get_advertised_address(request: JoinClusterRequest) -> tuple[str, int] | None:
    return (request.advertised_host, request.advertised_port) if request.advertised_host else None


def _has_other_name(node: NodeImage, advertised: tuple[str, int] | None) -> bool:
    """Whether the node advertises a different address than the joining node, which only reuses its IP address."""
    has_name = any(network_key(key) in node.listeners for key in listener_keys(node)[:1])
    return advertised is not None and has_name and advertised not in _main_address(node)


def _main_address(node: NodeImage) -> list[tuple[str, int]]:
    """The address that the node advertises for its main listener, if it has any."""
    return [node.listeners[key] for key in listener_keys(node)[:1]]


async def remove_predecessor(parts: NodeParts, removal: Removal) -> None:
    """Keep asking until the node that this one has replaced is removed, or has started again."""
    me = parts.me
    image = parts.image
    if me.replaces is None:
        return

    node_id, incarnation = me.replaces
    await parts.proposer.log.wait_until(lambda: image.is_current(me.node_id, me.incarnation), None)

    request = RemoveNodeRequest(node_id=node_id, replaced_incarnation=incarnation)
    has_warned = False
    while node_id in image.nodes and image.nodes[node_id].incarnation == incarnation:
        code, message = await removal.remove_node(request)
        is_refused = code == ErrorCode.POLICY_VIOLATION
        if is_refused and not has_warned:
            has_warned = True
            logger.error("this node replaces node %d, which can't be removed yet: %s", node_id, message)
        await asyncio.sleep(REFUSED_RETRY_S if is_refused else RETRY_S)
