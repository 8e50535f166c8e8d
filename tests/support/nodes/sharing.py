"""A node on which the members of a share group can begin at once."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from support.nodes.embedded import Wire, create_topic, running_node
from support.wire.wire_sharer import share_group

from walrusmq.broker.node import Node
from walrusmq.protocol.messages.share_fetch import ForgottenTopic

SETTINGS = {"offsets_topic_num_partitions": 1, "transaction_state_log_num_partitions": 1, "fsync": "never"}


@asynccontextmanager
async def sharing_node(folder: Path, **given: Any) -> AsyncIterator[Node]:
    """It has the topic ``t`` with two partitions, and the empty group ``g``."""
    async with running_node(folder, **SETTINGS, **given) as node:
        async with await Wire.to(node) as wire:
            await create_topic(wire, "t", 2)
        await share_group([node])
        yield node


def dropping(node: Node, *partitions: int) -> dict[str, Any]:
    """The fields of a fetch that only removes partitions of ``t`` from its session."""
    forgotten = ForgottenTopic(topic_id=node.image.topics_by_name["t"].id, partitions=list(partitions))
    return {"topics": [], "forgotten_topics_data": [forgotten]}


def members_by_partition(node: Node) -> dict[int, int]:
    """How many members each loaded queue has."""
    return {queue.partition: queue.members for queue in node.services.shares().queues()}
