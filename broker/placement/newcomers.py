"""Tracks the nodes that running clients may not know yet. The balancer gives them no coordinators.

Clients list groups by asking the nodes that they know, so they would miss those on such a node without an error.
"""

from __future__ import annotations

import math

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC

UNKNOWN_FOR_S = 330.0
"""Clients refresh their metadata every 300 seconds by default."""
LISTED_TOPICS = (OFFSETS_TOPIC, TRANSACTIONS_TOPIC)


class Newcomers:
    """Every node keeps track, since it may become the controller."""

    def __init__(self, founded_s: float) -> None:
        """``founded_s`` is the earliest time at which this node knows the cluster to have existed."""
        self._founded_s = founded_s
        self._seen_s: dict[int, float] = {}
        """When each node was first seen."""

    def update(self, image: ClusterImage, now_s: float) -> frozenset[int]:
        """Look at the nodes, and return those that must still wait. Nobody waits who has joined a young cluster."""
        seen_s = self._seen_s or dict.fromkeys(_established(image), -math.inf)
        self._seen_s = {node_id: seen_s.get(node_id, now_s) for node_id in image.nodes}
        if image.topics_by_name.keys().isdisjoint(LISTED_TOPICS):
            return frozenset()

        since_s = max(self._founded_s + UNKNOWN_FOR_S, now_s - UNKNOWN_FOR_S)
        return frozenset(node_id for node_id, first_s in self._seen_s.items() if first_s > since_s)


def _established(image: ClusterImage) -> set[int]:
    """The nodes that aren't new when this node starts. It can't tell how long the others have waited."""
    topics = [image.topics_by_name[name] for name in LISTED_TOPICS if name in image.topics_by_name]
    if not topics or not image.pending_balance.since_index:
        return set(image.nodes)
    return {partition.assigned[0] for topic in topics for partition in topic.partitions}
