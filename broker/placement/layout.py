"""The nodes in their racks, and the rule that gives a leader its followers.

The rule puts replicas into as many racks as possible, and loads the nodes as evenly as that allows. It also gives a
leader few different followers, so that it sends few and full frames. It doesn't look at the present load: leaders
decide at the same time, so all of them would pick the same idle node.

Where a leader has a choice, a *draw* decides. That is a number which follows from the topic, the partition and the
segment, so every node gets the same answer.
"""

from bisect import bisect_right
from collections.abc import Collection, Iterable, Sequence
from functools import cached_property, lru_cache
from itertools import combinations
from typing import NamedTuple

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.segments.log_config import LogConfig

DRAWS = 120
"""How many different draws there are. Most rack sizes divide this number."""
PARTITION_STEP = 73
LAP_STEP = 49
SEGMENT_STEP = 89
"""Steps that visit all draws, and spread even the first few over the whole range. A hash is even only on average."""
UNIT = 1 << 30
"""The length of one replica on the line of `Layout._sample_followers`."""
CACHED_LAYOUTS = 16

type Rack = str | int
"""A rack's name. A node without a rack counts as a rack of its own, which has the node's id."""


class Position(NamedTuple):
    """What a layout knows about a node."""

    node_id: int
    rack: Rack
    is_leaving: bool = False


class Layout:
    """The cluster's nodes, live or not. Leaving out a dead node would shift all others at each restart."""

    def __init__(self, positions: Sequence[Position]) -> None:
        self._rack_by_node = {position.node_id: position.rack for position in positions}
        self.nodes = sorted(position.node_id for position in positions if not position.is_leaving)
        """The nodes that stay in the cluster."""
        self.racks: dict[Rack, list[int]] = {}
        for node_id in self.nodes:
            self.racks.setdefault(self.rack_of(node_id), []).append(node_id)
        self._draws: dict[tuple[int, int], list[tuple[int, ...]]] = {}

    def rack_of(self, node_id: int) -> Rack:
        return self._rack_by_node.get(node_id, node_id)

    @cached_property
    def has_shared_racks(self) -> bool:
        """Whether any two nodes are in the same rack."""
        return len(self.racks) < len(self.nodes)

    def crowding(self, node_ids: Iterable[int]) -> int:
        """How many pairs of these nodes share a rack. The fewer, the less a rack's loss costs."""
        return sum(one == other for one, other in combinations(map(self.rack_of, node_ids), 2))

    def keeps_racks(self, old: Collection[int], new: Collection[int]) -> bool:
        """Whether the ``new`` nodes are as far apart as the ``old`` ones."""
        has_as_many = len(set(map(self.rack_of, new))) >= len(set(map(self.rack_of, old)))
        return has_as_many and self.crowding(new) <= self.crowding(old)

    def least_crowding(self, count: int) -> int:
        """The lowest `crowding` that so many nodes can have."""
        return self.crowding(self.replicas(self.nodes[0], count, 0)) if self.has_shared_racks else 0

    def extend(self, chosen: Iterable[int], candidates: Iterable[int], count: int) -> list[int]:
        """Extend ``chosen`` to ``count`` nodes. Each step adds the first candidate from the least used rack."""
        nodes = list(chosen)
        left = [node_id for node_id in dict.fromkeys(candidates) if node_id not in nodes]
        while left and len(nodes) < count:
            used = [self.rack_of(node_id) for node_id in nodes]
            uses = [used.count(self.rack_of(node_id)) for node_id in left]
            nodes.append(left.pop(uses.index(min(uses))))
        return nodes

    def in_turn(self, node_ids: Iterable[int], draw: int) -> list[int]:
        """Order nodes so that, over all draws, each is equally often the first of its rack."""
        racks: dict[Rack, list[int]] = {}
        for node_id in sorted(node_ids):
            racks.setdefault(self.rack_of(node_id), []).append(node_id)

        groups = list(racks.values())
        # The draw has already decided which node needs a stand-in. Scatter it, or that would always be the same.
        first_rack, rest = divmod(draw * PARTITION_STEP % DRAWS * len(groups), DRAWS)
        ordered: list[int] = []
        for group in groups[first_rack:] + groups[:first_rack]:
            first = rest * len(group) // DRAWS
            ordered += group[first:] + group[:first]
        return ordered

    def draw(self, topic_id: bytes, partition: int, segment_id: int) -> int:
        """The draw of a segment. A node leads every n-th partition and segment, so those get successive steps."""
        size = max(1, len(self.nodes))
        lap, place = divmod(segment_id, size)
        steps = partition // size * PARTITION_STEP + lap * LAP_STEP + (place + partition % size) * SEGMENT_STEP
        return (int.from_bytes(topic_id[-4:]) + steps) % DRAWS

    def replicas(self, leader: int, count: int, draw: int) -> tuple[int, ...]:
        """The leader and its followers. A leader that is leaving gets none."""
        return self._all_draws(leader, count)[draw]

    def choices(self, leader: int, count: int) -> list[tuple[int, ...]]:
        """The different results of `replicas`."""
        return list(dict.fromkeys(self._all_draws(leader, count)))

    def _all_draws(self, leader: int, count: int) -> list[tuple[int, ...]]:
        if leader not in self.nodes:
            return [(leader,)] * DRAWS

        count = min(count, len(self.nodes))
        if (leader, count) not in self._draws:
            sizes = {len(rack) for rack in self.racks.values()}
            if len(sizes) == 1 and len(self.racks) >= count:
                self._draws[leader, count] = [self._same_position(leader, count)] * DRAWS
            else:
                self._draws[leader, count] = self._sample_followers(leader, count)
        return self._draws[leader, count]

    def _same_position(self, leader: int, count: int) -> tuple[int, ...]:
        """With equal racks, take the node at the leader's position in each of the next racks."""
        racks = list(self.racks.values())
        own = self.racks[self.rack_of(leader)]
        first = racks.index(own)
        return tuple(racks[(first + step) % len(racks)][own.index(leader)] for step in range(count))

    def _sample_followers(self, leader: int, count: int) -> list[tuple[int, ...]]:
        """With any racks, use systematic sampling, once for each draw.

        The nodes lie on a line, rack by rack, and each is as long as its share. The draw picks a point on the leader,
        and the followers are at whole units from there. So a rack that is no longer than a unit is hit at most once.
        """
        shares = self._lengths(count)
        line = list(shares)
        ends = []
        total = 0
        for length in shares.values():
            total += length
            ends.append(total)

        start = ends[line.index(leader)] - shares[leader]
        results = []
        for draw in range(DRAWS):
            point = start + shares[leader] * (2 * draw + 1) // (2 * DRAWS)
            followers = [line[bisect_right(ends, (point + step * UNIT) % total)] for step in range(1, count)]
            results.append((leader, *ring_after(followers, leader)))
        return results

    def shares(self, count: int) -> dict[int, float]:
        """The fraction of all segments with so many replicas that each node should have."""
        return {node_id: length / UNIT for node_id, length in self._lengths(min(count, len(self.nodes))).items()}

    def _lengths(self, count: int) -> dict[int, int]:
        """Each node's length on a line of ``count`` units, in the order of the racks."""
        racks = list(self.racks.values())
        lengths = {}
        for rack, rack_length in zip(racks, _rack_lengths([len(rack) for rack in racks], count), strict=True):
            length, rest = divmod(rack_length, len(rack))
            for place, node_id in enumerate(rack):
                lengths[node_id] = length + (place < rest)
        return lengths


def _rack_lengths(sizes: Sequence[int], count: int) -> list[int]:
    """Share ``count`` units among racks in proportion to their sizes, as far as that keeps replicas apart."""
    most_in_a_rack = 1
    while sum(min(size, most_in_a_rack) for size in sizes) < count:
        most_in_a_rack += 1
    lowest = [min(size, most_in_a_rack - 1) * UNIT for size in sizes]
    highest = [min(size, most_in_a_rack) * UNIT for size in sizes]

    def lengths_for(node_length: int) -> list[int]:
        return [max(low, min(size * node_length, high)) for size, low, high in zip(sizes, lowest, highest, strict=True)]

    node_length = bisect_right(range(UNIT + 1), count * UNIT, key=lambda length: sum(lengths_for(length))) - 1
    lengths = lengths_for(node_length)

    for place, high in enumerate(highest):  # give out what rounding has left over
        lengths[place] += min(high - lengths[place], count * UNIT - sum(lengths))
    assert sum(lengths) == count * UNIT
    return lengths


def ring_after(node_ids: Iterable[int], node_id: int) -> list[int]:
    """The nodes in the order of their ids, starting after ``node_id`` and wrapping around."""
    return sorted(node_ids, key=lambda other: (other <= node_id, other))


def layout_of(image: ClusterImage) -> Layout:
    """The layout of the registered nodes."""
    return _build_layout(tuple((node.id, node.rack or node.id, node.is_leaving) for node in image.nodes.values()))


def draw_of(image: ClusterImage, topic_id: bytes, partition: int, segment_id: int, config: LogConfig) -> int:
    """The draw of a segment. All segments of a partition that doesn't rotate share one, so they stay together."""
    return layout_of(image).draw(topic_id, partition, segment_id if config.rotates_leader else 0)


@lru_cache(CACHED_LAYOUTS)
def _build_layout(positions: tuple[tuple[int, Rack, bool], ...]) -> Layout:
    return Layout([Position(*position) for position in positions])
