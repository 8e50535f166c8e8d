"""Keeps a dead node in Metadata's list of brokers for a while, because librdkafka stalls if a broker vanishes."""

import asyncio
from collections.abc import Iterable

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import RolloverSegment
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.segments.rollover_reason import RolloverReason

LISTED_S = 2.0
"""How long a lost leader stays among the brokers. librdkafka looks for new leaders once a second, and loses another
second if the response that names the new leader no longer lists the old leader."""
LISTED_WITH_TRANSACTIONS_S = 20.0
"""How long any dead node stays among the brokers for librdkafka, once transactions are in use.

A producer never returns from ``send_offsets_to_transaction`` if its group's coordinator has vanished from the list
(librdkafka's issue 5511). While the node is listed but unreachable, the producer looks for the new coordinator.
"""


class ListedNodes:
    """Says which nodes Metadata still lists although they aren't live. Each is listed only for a limited time."""

    def __init__(self, image: ClusterImage) -> None:
        self._image = image
        self._lost: dict[int, set[bytes]] = {}
        """The topics that each node has just lost to a failover, or handed over before a stop."""
        self._lost_until_s = 0.0
        self._dead_since: dict[int, tuple[int, float]] = {}
        """For each dead node: its incarnation (which run of its process), and when it was first seen dead."""
        self._expired: tuple[float, float] | None = None
        """When this node's last lease from the controller expired, and when a request first noticed that."""
        image.subscribe(self._follow)

    def dead_nodes(self, topic_ids: Iterable[bytes], is_librdkafka: bool) -> list[int]:
        """The dead nodes that are still listed for a client that asks about these topics."""
        listed = self._lost_leaders(topic_ids) + (self._lately_dead() if self._may_hang(is_librdkafka) else [])
        return [node_id for node_id in dict.fromkeys(listed) if node_id in self._image.nodes]

    def has_this_node(self, lease_end_s: float, is_librdkafka: bool) -> bool:
        """Whether this node still lists itself although its lease has expired.

        After startup or a pause of the process, the controller renews the lease within moments.
        """
        if not self._may_hang(is_librdkafka):
            return False
        now_s = asyncio.get_running_loop().time()
        if self._expired is None or self._expired[0] != lease_end_s:
            self._expired = lease_end_s, now_s
        return now_s < self._expired[1] + LISTED_S

    def _may_hang(self, is_librdkafka: bool) -> bool:
        return is_librdkafka and TRANSACTIONS_TOPIC in self._image.topics_by_name

    def _lost_leaders(self, topic_ids: Iterable[bytes]) -> list[int]:
        if not self._lost or asyncio.get_running_loop().time() >= self._lost_until_s:
            return []
        requested = set(topic_ids)
        image = self._image
        return [node_id for node_id, topics in self._lost.items() if topics & requested and not image.is_live(node_id)]

    def _lately_dead(self) -> list[int]:
        now_s = asyncio.get_running_loop().time()
        before = self._dead_since
        self._dead_since = {}
        for node in self._image.nodes.values():
            if not node.is_live:
                incarnation, since_s = before.get(node.id, (node.incarnation, now_s))
                self._dead_since[node.id] = node.incarnation, since_s if incarnation == node.incarnation else now_s
        return [
            node_id
            for node_id, (_, since_s) in self._dead_since.items()
            if now_s < since_s + LISTED_WITH_TRANSACTIONS_S
        ]

    def _follow(self, change: MetadataChange) -> None:
        command = change.command
        if not isinstance(command, RolloverSegment) or command.reason not in (
            RolloverReason.LEADER_LOST,
            RolloverReason.DRAIN,
        ):
            return
        now_s = asyncio.get_running_loop().time()
        if now_s >= self._lost_until_s:
            self._lost.clear()
        self._lost.setdefault(command.leader, set()).add(command.topic_id)
        self._lost_until_s = now_s + LISTED_S
