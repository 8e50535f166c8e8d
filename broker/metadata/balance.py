"""Decides which partitions should change leaders after nodes join or leave. No I/O.

Busy partitions spread by themselves through *rotation*: when a segment is full, the next segment opens on the next
node. Idle partitions must be moved, or a new node would lead none of them. Partitions that don't rotate return to their
first assigned node after a failover or a drain. The partitions of internal topics are spread too, or the cluster's
first node would coordinate all groups.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.image_parts import PartitionImage, TopicImage
from walrusmq.broker.metadata.members import is_draining
from walrusmq.broker.metadata.placement import can_lead_again, is_compacted
from walrusmq.broker.metadata.topics import is_internal
from walrusmq.broker.settings import Settings
from walrusmq.runtime.time_slicer import Steps

MOVES_AT_ONCE = 100
"""How many partitions move per check. Each move takes about 10 ms, during which its producers wait."""
SPARE_CHECKS = 3
"""Extra checks beyond the minimum, because partitions also roll over by themselves, and a node may refuse some."""
NO_NODE = -1

Leaders = list[int]
"""The leader of each partition of a topic."""


class Move(NamedTuple):
    """A partition whose next segment should open on another node."""

    topic_id: bytes
    partition: int
    next_leader: int


class Balance:
    """Proposes moves until the leaders are balanced, then stays quiet until the set of eligible nodes changes.

    Nothing moves until two checks have found the same nodes, so that a rolling restart is over first.
    """

    def __init__(self) -> None:
        self._nodes: dict[int, int] = {}
        """The nodes that accept segments, with their incarnations, as of the last check."""
        self._refused: set[int] = set()
        self._checks_left: int | None = 0
        """None until the number of checks has been calculated."""

    def plan_moves(self, image: ClusterImage, settings: Settings) -> Steps[list[Move]]:
        """Plan the next moves.

        Up to `MOVES_AT_ONCE` partitions go back to their first assigned node. Up to as many more move to even out the
        number of partitions that each node leads.
        """
        willing = [node for node in image.live_nodes if not (node.is_leaving or is_draining(image, node.id))]
        nodes = {node.id: node.incarnation for node in willing}
        if nodes != self._nodes:
            self._nodes, self._refused, self._checks_left = nodes, set(), None
            return []
        returns = yield from self._returns(image, settings)
        if self._checks_left == 0:
            return returns
        topics: list[tuple[bytes, Leaders]] = []
        for topic in list(image.topics.values()):
            yield
            if _moves_by_itself(topic, settings):
                topics.append((topic.id, [_counted_leader(each) for each in topic.partitions]))
        moves = yield from evened(topics, nodes.keys() - self._refused)
        for topic in list(image.topics.values()) if image.supports(Feature.REPLICATION) else ():
            if is_internal(topic.name):
                homes = [NO_NODE if each.former_assigned else each.assigned[0] for each in topic.partitions]
                moves += yield from evened([(topic.id, homes)], nodes.keys() - self._refused)
        if self._checks_left is None:
            self._checks_left = len(moves) // MOVES_AT_ONCE + SPARE_CHECKS
        self._checks_left = self._checks_left - 1 if moves else 0
        return returns + moves[:MOVES_AT_ONCE]

    def _returns(self, image: ClusterImage, settings: Settings) -> Steps[list[Move]]:
        """The moves back to each partition's first assigned node.

        Every check looks for these moves, because that node may come back in sync at any time.
        """
        moves: list[Move] = []
        for topic in list(image.topics.values()):
            yield
            for index, partition in enumerate(() if _moves_by_itself(topic, settings) else topic.partitions):
                first = partition.assigned[0]
                if first != partition.open.leader and first not in self._refused and can_lead_again(image, partition):
                    moves.append(Move(topic.id, index, first))
                    if len(moves) == MOVES_AT_ONCE:
                        return moves
                yield
        return moves

    def refused(self, node_id: int) -> None:
        """Record that a node refused a segment. It gets no more until `start_over`, or until nodes join or leave."""
        self._refused.add(node_id)

    def start_over(self) -> None:
        """Balance the leaders again at the next check, and include the nodes that have refused."""
        self._refused, self._checks_left = set(), None


def evened(topics: Sequence[tuple[bytes, Leaders]], nodes: set[int]) -> Steps[list[Move]]:
    """The fewest moves after which the nodes' leader counts differ by at most one.

    Partitions whose leader isn't in ``nodes`` are ignored. The moves are also applied to the lists in ``topics``.
    """
    led = Counter(dict.fromkeys(nodes, 0))
    for _, leaders in topics:
        yield
        led.update(leader for leader in leaders if leader in nodes)
    shares = _target_counts(led)
    excess = {node: count - shares[node] for node, count in led.items() if count > shares[node]}
    room = {node: shares[node] - count for node, count in led.items() if count < shares[node]}
    moves: list[Move] = []
    for min_gap in (2, 1):  # prefer moves that also balance their own topic
        for topic_id, leaders in topics:
            yield
            if not room:
                return moves
            moves += _moves_of(topic_id, leaders, excess, room, min_gap)
    assert not room, "a node above its overall share is above its share of some topic"
    return moves


def _moves_of(
    topic_id: bytes, leaders: Leaders, excess: dict[int, int], room: dict[int, int], min_gap: int
) -> list[Move]:
    """Moves of one topic's partitions, each to a node that leads at least ``min_gap`` fewer of them."""
    moves = []
    counts = Counter(leaders)
    for partition, leader in enumerate(leaders):
        if leader not in excess or not room:
            continue
        taker = min(room, key=lambda node: (counts[node], -room[node], node))
        if counts[leader] - counts[taker] < min_gap:
            continue
        moves.append(Move(topic_id, partition, taker))
        leaders[partition] = taker
        counts[leader] -= 1
        counts[taker] += 1
        _decrement(excess, leader)
        _decrement(room, taker)
    return moves


def _decrement(counts: dict[int, int], node: int) -> None:
    counts[node] -= 1
    if not counts[node]:
        del counts[node]


def _target_counts(led: Mapping[int, int]) -> dict[int, int]:
    """How many partitions each node should lead. Any remainder goes to the nodes that now lead the most partitions."""
    if not led:
        return {}
    each, left = divmod(sum(led.values()), len(led))
    ranked = sorted(led, key=lambda node: (-led[node], node))
    return {node: each + (place < left) for place, node in enumerate(ranked)}


def _counted_leader(partition: PartitionImage) -> int:
    """The leader, or NO_NODE for a partition that is being reassigned, which balancing must leave alone."""
    return NO_NODE if partition.former_assigned else partition.open.leader


def _moves_by_itself(topic: TopicImage, settings: Settings) -> bool:
    """Whether the topic's next segments open on other nodes anyway."""
    return (
        topic.configs.get("walrus.rotation", settings.segment_rotation) == "on"
        and not is_compacted(topic, settings)
        and not is_internal(topic.name)
    )
