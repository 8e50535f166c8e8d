"""A client's view of the cluster: nodes, topics and partition leaders. No I/O."""

import re
from collections.abc import Iterable
from typing import Any, NamedTuple, Protocol

from walrusmq.protocol.messages.metadata import MetadataResponse
from walrusmq.protocol.topic_partition import TopicPartition as TopicPartition

MAX_RACK_BYTES = 255
NOBODY = -1
"""The id of a leader or controller that isn't known."""
NO_TOPIC_ID = bytes(16)
"""The id of every topic on a broker that doesn't give topics ids."""
CREATION_TIMEOUT_S = 5.0
"""How long to retry an unknown topic, which a broker may be creating."""
MAX_TOPIC_NAME_LENGTH = 249
"""Kafka's limit."""


def is_legal_topic_name(name: str) -> bool:
    """Whether a topic may have this name, by Kafka's rule."""
    return can_name_a_topic(name) and name not in (".", "..") and re.fullmatch(r"[a-zA-Z0-9._-]+", name) is not None


def can_name_a_topic(name: object) -> bool:
    """Whether a broker can be asked about this name. A name that can't be encoded would fail the whole request.

    >>> can_name_a_topic("orders"), can_name_a_topic("x" * 250), can_name_a_topic(None)
    (True, False, False)
    """
    return isinstance(name, str) and 0 < len(name) <= MAX_TOPIC_NAME_LENGTH and name.isprintable()


class Node(NamedTuple):
    """A node of the cluster, and where clients reach it."""

    node_id: int
    host: str
    port: int
    rack: str | None = None


class Topic:
    """A topic and its leaders, indexed by partition."""

    __slots__ = ("epochs", "leaders", "name", "topic_id")

    def __init__(self, name: str, topic_id: bytes, leaders: list[int], epochs: list[int]) -> None:
        self.name = name
        self.topic_id = topic_id
        self.leaders = leaders
        self.epochs = epochs


class Endpoint(Protocol):
    """A node in a response that names a new leader (KIP-951)."""

    node_id: int
    host: str
    port: int
    rack: str | None


class Metadata:
    """The cluster as the latest responses described it."""

    def __init__(self) -> None:
        self.cluster_id: str | None = None
        self.controller_id = NOBODY
        self.nodes: dict[int, Node] = {}
        self.topics: dict[str, Topic] = {}
        self.changes = 0
        """Grows whenever a topic, a leader or a node may have changed."""

    def apply(self, response: MetadataResponse) -> None:
        """Apply a response. Topics that it reports an error for are forgotten."""
        self.changes += 1
        self.cluster_id = response.cluster_id
        self.controller_id = response.controller_id
        self.nodes = {
            broker.node_id: Node(broker.node_id, broker.host, broker.port, broker.rack) for broker in response.brokers
        }

        for described in response.topics:
            if described.name is None:
                continue
            if described.error_code:
                self.forget(described.name)
                continue

            partitions = sorted(described.partitions, key=lambda partition: partition.partition_index)
            leaders = [partition.leader_id for partition in partitions]
            topic = Topic(
                described.name, described.topic_id, leaders, [partition.leader_epoch for partition in partitions]
            )
            known = self.topics.get(described.name)
            # Without an id, it may be a new topic with the same name.
            if known is not None and known.topic_id == described.topic_id and known.topic_id != NO_TOPIC_ID:
                self._keep_newer(known, topic)

            self.forget(described.name)
            self.topics[described.name] = topic

    def _keep_newer(self, known: Topic, topic: Topic) -> None:
        """Keep each known leader whose epoch is newer. A Produce or Fetch response may have named it (KIP-951)."""
        for partition, epoch in enumerate(known.epochs[: len(topic.epochs)]):
            if epoch > topic.epochs[partition] and known.leaders[partition] in self.nodes:
                topic.leaders[partition] = known.leaders[partition]
                topic.epochs[partition] = epoch

    def forget(self, name: str) -> None:
        """Forget a topic that may have been deleted."""
        self.changes += 1
        self.topics.pop(name, None)

    def leader(self, topic: str, partition: int) -> int | None:
        """A partition's leader, if known."""
        known = self.topics.get(topic)
        if known is None or not 0 <= partition < len(known.leaders):
            return None
        leader = known.leaders[partition]
        return leader if leader in self.nodes else None

    def follow(self, topic: str, partition: int, hint: Any, endpoints: Iterable[Endpoint]) -> bool:
        """Follow the leader hint in an error response. Returns False unless it names a new, reachable leader."""
        self.changes += 1
        for endpoint in endpoints:
            self.nodes[endpoint.node_id] = Node(endpoint.node_id, endpoint.host, endpoint.port, endpoint.rack)
        known = self.topics.get(topic)
        if known is None or partition >= len(known.leaders) or hint.leader_id not in self.nodes:
            return False
        if hint.leader_epoch <= known.epochs[partition]:
            return False
        known.leaders[partition] = hint.leader_id
        known.epochs[partition] = hint.leader_epoch
        return True

    def lose_leader(self, topic: str, partition: int) -> None:
        """Forget a partition's leader, because that node says it no longer leads."""
        self.changes += 1
        known = self.topics.get(topic)
        if known is not None and partition < len(known.leaders):
            known.leaders[partition] = NOBODY

    def forget_node(self, node_id: int) -> None:
        """Forget a node that can't be reached. The next response lists it again if it is still a member."""
        self.changes += 1
        self.nodes.pop(node_id, None)


def check_rack(rack: str | None) -> str | None:
    """Return a consumer's argument ``rack``. Raises TypeError, ValueError."""
    if rack is not None and not isinstance(rack, str):
        raise TypeError(f"rack must be text or None, not {rack!r}")
    if rack is not None and len(rack.encode()) > MAX_RACK_BYTES:
        raise ValueError(f"rack must have at most {MAX_RACK_BYTES} bytes")
    return rack
