"""Tracks the nodes that running clients may not know yet. The balancer gives them no coordinators.

Clients list groups by asking the nodes that they know, so they would miss those on such a node without an error.
"""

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

        since_s = _unknown_since_s(self._founded_s, now_s)
        return frozenset(node_id for node_id, first_s in self._seen_s.items() if first_s > since_s)


class Returners:
    """Clients forget a node that is down, so it must wait again before it gets its coordinators back.

    A starting node can't tell when the others have returned, so it counts from its own start for all of them.
    """

    def __init__(self, founded_s: float) -> None:
        self._founded_s = founded_s
        self._seen_s: dict[tuple[int, int], float] = {}
        """When each node's present incarnation was first seen."""

    def update(self, image: ClusterImage, now_s: float) -> frozenset[int]:
        """Look at the nodes, and return those that must still wait. Nobody waits who returns to a young cluster."""
        runs = [(node.id, node.incarnation) for node in image.live_nodes]
        self._seen_s = {run: self._seen_s.get(run, now_s) for run in runs}

        since_s = _unknown_since_s(self._founded_s, now_s)
        return frozenset(node_id for (node_id, _), first_s in self._seen_s.items() if first_s > since_s)


def _unknown_since_s(founded_s: float, now_s: float) -> float:
    """Clients may not know the nodes that have appeared after this time."""
    return max(founded_s + UNKNOWN_FOR_S, now_s - UNKNOWN_FOR_S)


def _established(image: ClusterImage) -> set[int]:
    """The nodes that aren't new when this node starts. It can't tell how long the others have waited."""
    topics = [image.topics_by_name[name] for name in LISTED_TOPICS if name in image.topics_by_name]
    if not topics or not image.pending_balance.since_index:
        return set(image.nodes)
    return {partition.assigned[0] for topic in topics for partition in topic.partitions}
