"""Evens out how many partitions each node leads and follows, on a copy of their assignments.

Each step puts replicas into more racks, or lessens the imbalance. So the steps end, and a balanced cluster needs none.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence, Set
from dataclasses import dataclass

from walrusmq.broker.placement.disks import Disks
from walrusmq.broker.placement.layout import Layout
from walrusmq.broker.placement.leader_counts import NO_NODE, evened
from walrusmq.runtime.time_slicer import Steps

TOLERATED_PARTITIONS = 1.5
TOLERATED_SHARE = 0.1
"""A node is clearly off its share if it differs by more than both of these."""
MAX_PASSES = 8
"""The limit on passes over the partitions. Two are usually enough, and the next check does any rest."""


@dataclass(slots=True)
class Assignment:
    """A partition that the balancer may move."""

    topic_id: bytes
    index: int
    present: tuple[int, ...]
    """Its nodes, the leader first."""
    planned: tuple[int, ...]
    size_bytes: int = 0
    """What a node has to copy when it joins the partition. It is 0 if the sealed segments stay where they are."""
    is_stuck: bool = False
    """Whether it can't move now, for example during a failover. It still counts as load."""
    keeps_leader: bool = False

    @property
    def moves(self) -> bool:
        """Whether the plan changes its leader or a follower."""
        if self.planned is self.present:
            return False
        return self.planned[0] != self.present[0] or set(self.planned) != set(self.present)


class ReplicaLoads:
    """Changes `Assignment.planned` of some partitions. Only the ``takers`` get anything new."""

    def __init__(self, layout: Layout, partitions: Sequence[Assignment], takers: Set[int], disks: Disks) -> None:
        self._layout = layout
        self._partitions = partitions
        self._takers = sorted(takers)
        self._disks = disks
        self._loads: Counter[int] = Counter()
        self._topic_loads: defaultdict[bytes, Counter[int]] = defaultdict(Counter)

    def count(self) -> Steps[None]:
        """Count the present loads. Call this first."""
        for partition in self._partitions:
            self._loads.update(partition.planned)
            self._topic_loads[partition.topic_id].update(partition.planned)
            yield

    def is_clearly_uneven(self) -> bool:
        """Whether a node is further from its share than the placement of new topics would explain."""
        led = Counter(partition.planned[0] for partition in self._partitions)
        fair = len(self._partitions) / max(1, len(self._layout.nodes))
        if any(_is_off(led[node_id], fair) for node_id in self._layout.nodes):
            return True
        return is_uneven(self._layout, Counter(partition.planned for partition in self._partitions))

    def even_leaders(self) -> Steps[None]:
        """Give each node the same number of partitions to lead, unless it has no room for more."""
        topics: defaultdict[bytes, list[Assignment]] = defaultdict(list)
        leaders: defaultdict[bytes, list[int]] = defaultdict(list)
        for partition in self._partitions:
            topics[partition.topic_id].append(partition)
            leaders[partition.topic_id].append(NO_NODE if partition.keeps_leader else partition.planned[0])
            yield

        led = Counter(partition.planned[0] for partition in self._partitions)
        mean = len(self._partitions) / max(1, len(self._takers))
        nodes = {node_id for node_id in self._takers if self._disks.has_room(node_id) or led[node_id] >= mean}

        for topic_id, place, leader in (yield from evened(list(leaders.items()), nodes)):
            partition = topics[topic_id][place]
            if not partition.is_stuck and self._may_have(partition, [leader]):
                self._assign(partition, self._led_by(partition, leader))
            yield

    def spread_over_racks(self) -> Steps[None]:
        """Move followers out of crowded racks."""
        layout = self._layout
        for partition in self._partitions:
            yield
            crowding = layout.crowding(partition.planned)
            if partition.is_stuck or crowding <= layout.least_crowding(len(partition.planned)):
                continue

            leader, *followers = partition.planned
            candidates = self._idlest_first(partition, followers) + self._newcomers(partition)
            nodes = layout.extend([leader], candidates, len(partition.planned))
            if layout.crowding(nodes) < crowding:
                self._assign(partition, nodes)

    def even_followers(self) -> Steps[None]:
        """Move followers to idler nodes. The layout's own choices come first, as they give a leader few followers."""
        for improve in (self._take_usual_followers, self._swap_a_follower):
            for _ in range(MAX_PASSES):
                has_changed = False
                for partition in self._partitions:
                    if not partition.is_stuck and len(partition.planned) < len(self._layout.nodes):
                        has_changed |= improve(partition)
                    yield
                if not has_changed:
                    break

    def _led_by(self, partition: Assignment, leader: int) -> Sequence[int]:
        """A partition's nodes under a new leader. If joining costs a copy, all others are nodes that it has."""
        if not partition.size_bytes and len(partition.planned) < len(self._layout.nodes):
            usual = self._usual_choices(partition, leader)
            if usual:
                return usual[0]
        return self._layout.extend([leader], self._idlest_first(partition, partition.planned), len(partition.planned))

    def _take_usual_followers(self, partition: Assignment) -> bool:
        for nodes in self._usual_choices(partition, partition.planned[0]):
            joining = [self._load(partition, node_id) for node_id in nodes if node_id not in partition.planned]
            leaving = [self._load(partition, node_id) for node_id in partition.planned if node_id not in nodes]
            if joining and max(joining) < min(leaving):
                self._assign(partition, nodes)
                return True
        return False

    def _swap_a_follower(self, partition: Assignment) -> bool:
        newcomers = self._newcomers(partition)
        for follower in reversed(self._idlest_first(partition, partition.planned[1:])):
            for newcomer in newcomers:
                if self._load(partition, newcomer) >= self._load(partition, follower):
                    break
                nodes = [newcomer if node_id == follower else node_id for node_id in partition.planned]
                if self._layout.crowding(nodes) <= self._layout.crowding(partition.planned):
                    self._assign(partition, nodes)
                    return True
        return False

    def _usual_choices(self, partition: Assignment, leader: int) -> list[tuple[int, ...]]:
        """The layout's choices for this leader that are possible now, the idlest first."""
        choices = self._layout.choices(leader, len(partition.planned))
        possible = [nodes for nodes in choices if self._may_have(partition, nodes)]
        return sorted(possible, key=lambda nodes: sum(self._load(partition, node_id) for node_id in nodes))

    def _newcomers(self, partition: Assignment) -> list[int]:
        """The nodes that could join the partition, the idlest first."""
        others = [node_id for node_id in self._takers if node_id not in partition.planned]
        roomy = [node_id for node_id in others if self._disks.has_room(node_id, partition.size_bytes)]
        return self._idlest_first(partition, roomy)

    def _may_have(self, partition: Assignment, nodes: Iterable[int]) -> bool:
        joining = [node_id for node_id in nodes if node_id not in partition.planned]
        return all(node in self._takers and self._disks.has_room(node, partition.size_bytes) for node in joining)

    def _idlest_first(self, partition: Assignment, nodes: Iterable[int]) -> list[int]:
        return sorted(nodes, key=lambda node_id: self._load(partition, node_id))

    def _load(self, partition: Assignment, node_id: int) -> int:
        """A node's other partitions. Those of the same topic count twice, since one topic may have all the traffic."""
        load = self._loads[node_id] + self._topic_loads[partition.topic_id][node_id]
        return load - 2 if node_id in partition.planned else load

    def _assign(self, partition: Assignment, nodes: Sequence[int]) -> None:
        assert len(set(nodes)) == len(partition.planned), "a move keeps the number of replicas"
        for loads in (self._loads, self._topic_loads[partition.topic_id]):
            loads.subtract(partition.planned)
            loads.update(nodes)
        self._disks.move(partition.planned, nodes, partition.size_bytes)
        partition.planned = tuple(nodes)


def is_uneven(layout: Layout, assignments: Counter[tuple[int, ...]]) -> bool:
    """Whether a node is clearly off its share of the replicas, given how many partitions have each assignment."""
    loads: Counter[int] = Counter()
    by_replicas: Counter[int] = Counter()
    for nodes, partitions in assignments.items():
        loads.update(dict.fromkeys(nodes, partitions))
        by_replicas[len(nodes)] += partitions

    fair = dict.fromkeys(layout.nodes, 0.0)
    for count, partitions in by_replicas.items():
        for node_id, share in layout.shares(count).items():
            fair[node_id] += share * partitions
    return any(_is_off(loads[node_id], fair[node_id]) for node_id in layout.nodes)


def _is_off(count: int, fair: float) -> bool:
    return abs(count - fair) > max(TOLERATED_PARTITIONS, TOLERATED_SHARE * fair)
