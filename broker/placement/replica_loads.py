"""Evens out how many partitions each node leads and follows, on a copy of their assignments.

Each step puts replicas into more racks, or lessens the imbalance. So the steps end, and a balanced cluster needs none.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Sequence, Set
from dataclasses import dataclass

from walrusmq.broker.placement.disks import Disks
from walrusmq.broker.placement.layout import Layout
from walrusmq.broker.placement.leader_counts import NO_NODE, even_out_leaders
from walrusmq.runtime.timing.time_slicer import Steps

TOLERATED_PARTITIONS = 1.5
TOLERATED_SHARE = 0.1
"""A node is clearly off its share if it differs by more than both of these."""
MAX_PASSES = 8
"""The limit on passes over the partitions. Two are usually enough, and the next check does any rest."""
MAX_CHAINS = 50
"""The limit on chains of hand-overs in one pass. Each takes a look at all partitions."""
SMALL_BYTES = 16 << 10
"""Copying a partition of this size costs no more than its rollover."""
SIZE_RATIO = 4
"""Partitions are in one size class if the largest is at most so many times as large."""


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
    leader_bytes: int = 0
    """What only its leader has to copy."""
    open_bytes: int = 0
    """The size of its open segment, if that is known."""
    copying: frozenset[int] = frozenset()
    """Its nodes that still lack sealed segments. A coordinator on one of them would have to wait for those."""
    is_stuck: bool = False
    """Whether it can't move now, for example during a failover. It still counts as load."""
    keeps_leader: bool = False

    @property
    def moves(self) -> bool:
        """Whether the plan changes its leader or a follower."""
        if self.planned is self.present:
            return False
        return self.planned[0] != self.present[0] or set(self.planned) != set(self.present)

    @property
    def copied_bytes(self) -> int:
        """What the plan costs."""
        new_leader_bytes = self.leader_bytes if self.planned[0] != self.present[0] else 0
        return new_leader_bytes + self.size_bytes * len(set(self.planned) - set(self.present))

    def plan(self, nodes: Sequence[int], disks: Disks) -> None:
        """Change the planned nodes, and what their disks are to get."""
        assert len(set(nodes)) == len(self.planned), "a move keeps the number of replicas"
        for planned, sign in ((self.planned, -1), (nodes, 1)):
            disks.move(self.present, planned, sign * self.size_bytes)
            disks.move(self.present[:1], planned[:1], sign * self.leader_bytes)
        self.planned = tuple(nodes)


def size_classes(partitions: Sequence[Assignment]) -> Steps[list[list[Assignment]]]:
    """Group partitions of about the same size. The largest class is first, and in each the cheapest partition."""
    classes: list[list[Assignment]] = []
    largest = 0
    for partition in sorted(partitions, key=_cost)[::-1]:
        if not classes or _cost(partition) * SIZE_RATIO < largest:
            largest = _cost(partition)
            classes.append([])
        classes[-1].append(partition)
        yield
    return [partitions[::-1] for partitions in classes]


def _cost(partition: Assignment) -> int:
    """The minimum puts all small partitions, and only those, into one class with the empty ones."""
    return max(SMALL_BYTES // SIZE_RATIO, partition.size_bytes + partition.leader_bytes)


class ReplicaLoads:
    """Changes `Assignment.planned` of some partitions. Only the ``takers`` get anything new.

    The ``shedding`` nodes give up partitions for the sake of their disks. They may lead only what they follow.
    """

    def __init__(self, layout: Layout, takers: Set[int], disks: Disks, shedding: Set[int] = frozenset()) -> None:
        self._layout = layout
        self._takers = [node_id for node_id in sorted(takers) if disks.has_room(node_id)]
        self._disks = disks
        self._shedding = shedding
        self._partitions: list[Assignment] = []
        self._movable: Sequence[Assignment] = ()
        self._loads: Counter[int] = Counter()
        self._topic_loads: defaultdict[bytes, Counter[int]] = defaultdict(Counter)
        self._led: Counter[int] = Counter()
        self._topic_led: defaultdict[bytes, Counter[int]] = defaultdict(Counter)

    def include(self, partitions: Sequence[Assignment]) -> Steps[None]:
        """Count more partitions. From now on, only these get other nodes. The earlier ones still count as load."""
        self._partitions = [*partitions, *self._partitions]
        self._movable = partitions
        for partition in partitions:
            self._count(partition, 1)
            yield

    def is_clearly_uneven(self) -> bool:
        """Whether a node is further from its share than the placement of new topics would explain."""
        fair = len(self._partitions) / max(1, len(self._layout.nodes))
        if any(_is_off(self._led[node_id], fair) for node_id in self._layout.nodes):
            return True
        return is_uneven(self._layout, Counter(partition.planned for partition in self._partitions))

    def even_leaders(self) -> Steps[None]:
        """Give each node the same number of partitions to lead, even if it has to join some."""
        topics: defaultdict[bytes, list[Assignment]] = defaultdict(list)
        leaders: defaultdict[bytes, list[int]] = defaultdict(list)
        fixed = Counter(partition.planned[0] for partition in self._partitions[len(self._movable) :])
        for partition in self._movable:
            topics[partition.topic_id].append(partition)
            leaders[partition.topic_id].append(NO_NODE if partition.keeps_leader else partition.planned[0])
            yield

        for topic_id, place, leader in (yield from even_out_leaders(list(leaders.items()), set(self._takers), fixed)):
            partition = topics[topic_id][place]
            if self._may_lead(partition, leader) and self._may_have(partition, [leader]):
                nodes = self._led_by(partition, leader)
                if self._layout.keeps_racks(partition.planned, nodes) and self._is_worth_its_cost(partition, nodes):
                    self._assign(partition, nodes)
            yield

    def hand_over_leaders(self) -> Steps[None]:
        """Even out the leaders among the nodes that each partition has. That copies nothing, and takes no space."""
        for min_topic_gap in (2, 1):  # prefer moves that also balance their own topic
            for partition in self._partitions:
                yield
                leader = partition.planned[0]
                of_topic = self._topic_led[partition.topic_id]
                idlest = min(self._heirs(partition), key=lambda node: (self._led[node], of_topic[node]), default=leader)
                if self._led[leader] - self._led[idlest] >= 2 and of_topic[leader] - of_topic[idlest] >= min_topic_gap:
                    self._hand_over(partition, idlest)

        for _ in range(MAX_CHAINS):
            chain = yield from self._find_chain()
            if not chain:
                return
            for partition, heir in chain:
                self._hand_over(partition, heir)

    def _find_chain(self) -> Steps[list[tuple[Assignment, int]]]:
        """Hand-overs that take a leadership from a busy node to an idle one, by way of others if they share nothing."""
        counts = [self._led[node_id] for node_id in self._takers]
        if not counts or max(counts) - min(counts) < 2:
            return []

        links: defaultdict[int, dict[int, Assignment]] = defaultdict(dict)
        for partition in self._partitions:
            for heir in self._heirs(partition):
                links[partition.planned[0]].setdefault(heir, partition)
            yield

        for busy in sorted(self._takers, key=lambda node_id: -self._led[node_id]):
            chains: dict[int, list[tuple[Assignment, int]]] = {busy: []}
            reached = deque([busy])
            while reached:
                node_id = reached.popleft()
                if self._led[busy] - self._led[node_id] >= 2:
                    return chains[node_id]
                for heir in sorted(links[node_id].keys() - chains.keys()):
                    chains[heir] = [*chains[node_id], (links[node_id][heir], heir)]
                    reached.append(heir)
            yield
        return []

    def _heirs(self, partition: Assignment) -> list[int]:
        """The followers that could lead the partition without a copy."""
        if partition.leader_bytes > SMALL_BYTES:
            return []
        return [node_id for node_id in partition.planned[1:] if self._may_lead(partition, node_id)]

    def _may_lead(self, partition: Assignment, node_id: int) -> bool:
        if partition.is_stuck or partition.keeps_leader or node_id in partition.copying or node_id not in self._takers:
            return False
        return not partition.leader_bytes or self._disks.has_room(
            node_id, partition.leader_bytes + partition.size_bytes
        )

    def _hand_over(self, partition: Assignment, heir: int) -> None:
        self._assign(partition, [heir, *(node_id for node_id in partition.planned if node_id != heir)])

    def _is_worth_its_cost(self, partition: Assignment, nodes: Sequence[int]) -> bool:
        """Data is copied only to even out the replicas, never for the sake of the leaders alone."""
        joining = [self._load(partition, node_id) for node_id in nodes if node_id not in partition.planned]
        leaving = [self._load(partition, node_id) for node_id in partition.planned if node_id not in nodes]
        return partition.size_bytes <= SMALL_BYTES or not joining or max(joining) < min(leaving)

    def spread_over_racks(self) -> Steps[None]:
        """Move followers out of crowded racks."""
        layout = self._layout
        for partition in self._movable:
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
                for partition in self._movable:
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
                if self._layout.keeps_racks(partition.planned, nodes):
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
        return self._idlest_first(partition, [node_id for node_id in others if self._may_have(partition, [node_id])])

    def _may_have(self, partition: Assignment, nodes: Iterable[int]) -> bool:
        return all(
            node_id in self._takers
            and node_id not in self._shedding
            and self._disks.has_room(node_id, partition.size_bytes)
            for node_id in nodes
            if node_id not in partition.planned
        )

    def _idlest_first(self, partition: Assignment, nodes: Iterable[int]) -> list[int]:
        return sorted(nodes, key=lambda node_id: self._load(partition, node_id))

    def _load(self, partition: Assignment, node_id: int) -> int:
        """A node's other partitions. Those of the same topic count twice, since one topic may have all the traffic."""
        load = self._loads[node_id] + self._topic_loads[partition.topic_id][node_id]
        return load - 2 if node_id in partition.planned else load

    def _assign(self, partition: Assignment, nodes: Sequence[int]) -> None:
        self._count(partition, -1)
        partition.plan(nodes, self._disks)
        self._count(partition, 1)

    def _count(self, partition: Assignment, change: int) -> None:
        of_topic = self._topic_loads[partition.topic_id]
        for node_id in partition.planned:
            self._loads[node_id] += change
            of_topic[node_id] += change

        self._led[partition.planned[0]] += change
        self._topic_led[partition.topic_id][partition.planned[0]] += change


def is_uneven(layout: Layout, assignments: Counter[tuple[int, ...]]) -> bool:
    """Whether a node is clearly off its share of the replicas, given how many partitions have each assignment."""
    return any(_is_off(count, fair) for count, fair in replica_shares(layout, assignments).values())


def replica_shares(layout: Layout, assignments: Counter[tuple[int, ...]]) -> dict[int, tuple[int, float]]:
    """How many replicas each node has, and how many it should have."""
    loads: Counter[int] = Counter()
    by_replicas: Counter[int] = Counter()
    for nodes, partitions in assignments.items():
        loads.update(dict.fromkeys(nodes, partitions))
        by_replicas[len(nodes)] += partitions

    fair = dict.fromkeys(layout.nodes, 0.0)
    for count, partitions in by_replicas.items():
        for node_id, share in layout.shares(count).items():
            fair[node_id] += share * partitions
    return {node_id: (loads[node_id], fair[node_id]) for node_id in layout.nodes}


def _is_off(count: int, fair: float) -> bool:
    return abs(count - fair) > max(TOLERATED_PARTITIONS, TOLERATED_SHARE * fair)
