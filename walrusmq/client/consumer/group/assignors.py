"""The strategies that a group's leader uses to assign partitions to members. No I/O."""

import heapq
from collections.abc import Callable, Mapping
from itertools import cycle
from typing import NamedTuple

from walrusmq.client.metadata import TopicPartition


class Subscription(NamedTuple):
    """A member's topics, the partitions that it owns, and the generation in which it got them."""

    topics: frozenset[str]
    owned: frozenset[TopicPartition] = frozenset()
    generation: int = -1
    instance_id: str | None = None


type Members = Mapping[str, Subscription]
"""Keyed by member id."""
type Counts = Mapping[str, int]
"""The number of partitions of each topic."""
type Assignment = dict[str, list[TopicPartition]]


def by_range(members: Members, counts: Counts) -> Assignment:
    """Split each topic into contiguous ranges. Partitions with the same number go to the same member.

    >>> by_range({"a": Subscription(frozenset({"t"})), "b": Subscription(frozenset({"t"}))}, {"t": 3})["a"]
    [TopicPartition(topic='t', partition=0), TopicPartition(topic='t', partition=1)]
    """
    assignment: Assignment = {member: [] for member in members}
    for topic in sorted(counts):
        readers = [member for member in _in_order(members) if topic in members[member].topics]
        start = 0
        for index, member in enumerate(readers):
            size, remainder = divmod(counts[topic], len(readers))
            if index < remainder:
                size += 1
            assignment[member] += [TopicPartition(topic, number) for number in range(start, start + size)]
            start += size
    return assignment


def round_robin(members: Members, counts: Counts) -> Assignment:
    """Assign the partitions of all topics to the members in turn."""
    assignment: Assignment = {member: [] for member in members}
    circle = cycle(_in_order(members))
    for where in _partitions(members, counts):
        member = next(candidate for candidate in circle if where.topic in members[candidate].topics)
        assignment[member].append(where)
    return assignment


def sticky(members: Members, counts: Counts) -> Assignment:
    """Assign partitions evenly, and let each member keep its own where possible."""
    owners = _owners(members)
    loads = dict.fromkeys(_in_order(members), 0)

    pools: dict[tuple[str, ...], Pool] = {}
    pool_of: dict[str, Pool] = {}
    for topic in sorted(counts):
        if readers := tuple(member for member in loads if topic in members[member].topics):
            pool_of[topic] = pools[readers] = pools.get(readers) or Pool(readers, loads)

    for where in _partitions(members, counts):
        pool_of[where.topic].add(where, owners.get(where))
    for readers in sorted(pools, key=len):
        pools[readers].assign_unowned()

    while sum(pool.even_out() for pool in pools.values()):  # each move makes the loads more even, so this ends
        pass

    assignment: Assignment = {member: [] for member in members}
    for pool in pools.values():
        for member, partitions in pool.assigned.items():
            assignment[member] += partitions
    return assignment


class Pool:
    """The partitions of all topics that have the same readers. ``loads`` counts a member's partitions in all pools."""

    def __init__(self, readers: tuple[str, ...], loads: dict[str, int]) -> None:
        self.assigned: Assignment = {}
        self._ranks = {member: rank for rank, member in enumerate(readers)}
        self._loads = loads
        self._unowned: list[TopicPartition] = []

    def add(self, where: TopicPartition, owner: str | None) -> None:
        """Leave a partition with its owner, if that still reads the topic."""
        if owner is not None and owner in self._ranks:
            self._give(where, owner)
        else:
            self._unowned.append(where)

    def assign_unowned(self) -> None:
        """Give each of the other partitions to the least loaded reader."""
        # The last partitions of a list move first. In this order, they come from all topics.
        for partitions in self.assigned.values():
            partitions.sort(key=lambda where: where.partition)

        takers = self._rank_takers()
        for where in self._unowned:
            self._give_to_first(where, takers)

    def even_out(self) -> int:
        """Move partitions from the most to the least loaded readers. Returns the number of moves."""
        loads = self._loads
        takers = self._rank_takers()
        givers = sorted((-loads[member], member) for member, partitions in self.assigned.items() if partitions)

        moves = 0
        while givers and loads[givers[0][-1]] - loads[takers[0][-1]] > 1:
            _, giver = heapq.heappop(givers)
            loads[giver] -= 1
            self._give_to_first(self.assigned[giver].pop(), takers)
            moves += 1

            if self.assigned[giver]:
                heapq.heappush(givers, (-loads[giver], giver))
        return moves

    def _rank_takers(self) -> list[tuple[int, int, str]]:
        takers = [(self._loads[member], rank, member) for member, rank in self._ranks.items()]
        heapq.heapify(takers)
        return takers

    def _give_to_first(self, where: TopicPartition, takers: list[tuple[int, int, str]]) -> None:
        _, rank, taker = takers[0]
        self._give(where, taker)
        heapq.heapreplace(takers, (self._loads[taker], rank, taker))

    def _give(self, where: TopicPartition, member: str) -> None:
        self.assigned.setdefault(member, []).append(where)
        self._loads[member] += 1


def cooperative_sticky(members: Members, counts: Counts) -> Assignment:
    """Like `sticky`, but a partition that changes hands is revoked first (KIP-429).

    Its old owner finishes with it and rejoins, and then the new owner gets it. Other partitions aren't interrupted.
    """
    owners = _owners(members)
    return {
        member: [where for where in partitions if owners.get(where, member) == member]
        for member, partitions in sticky(members, counts).items()
    }


def _owners(members: Members) -> dict[TopicPartition, str]:
    """The owner of each partition. If two members claim one, the later generation wins."""
    owners: dict[TopicPartition, str] = {}
    for member in sorted(members, key=lambda member: -members[member].generation):
        for where in sorted(members[member].owned):
            owners.setdefault(where, member)
    return owners


def _in_order(members: Members) -> list[str]:
    """Static members first, by their instance ids, so that a restart changes nothing."""
    return sorted(
        members, key=lambda member: (members[member].instance_id is None, members[member].instance_id, member)
    )


def _partitions(members: Members, counts: Counts) -> list[TopicPartition]:
    """All partitions of the subscribed topics."""
    requested = frozenset[str]().union(*(subscription.topics for subscription in members.values()))
    return [
        TopicPartition(topic, number) for topic in sorted(requested & counts.keys()) for number in range(counts[topic])
    ]


ASSIGNORS: dict[str, Callable[[Members, Counts], Assignment]] = {
    "cooperative-sticky": cooperative_sticky,
    "sticky": sticky,
    "range": by_range,
    "roundrobin": round_robin,
}
"""The assignors, under the names that Kafka uses for them."""
COOPERATIVE = frozenset({"cooperative-sticky"})
"""With these assignors, members keep their partitions during a rebalance."""
