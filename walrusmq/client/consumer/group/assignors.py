"""The strategies that a group's leader uses to assign partitions to members. No I/O."""

from __future__ import annotations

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


Members = Mapping[str, Subscription]
"""Keyed by member id."""
Counts = Mapping[str, int]
"""The number of partitions of each topic."""
Assignment = dict[str, list[TopicPartition]]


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
    assignment: Assignment = {member: [] for member in members}
    left = dict.fromkeys(_partitions(members, counts))
    for where, member in _owners(members).items():
        if where in left and where.topic in members[member].topics:
            assignment[member].append(where)
            del left[where]
    readers = {
        topic: [member_id for member_id in _in_order(members) if topic in members[member_id].topics] for topic in counts
    }

    def least_loaded(topic: str) -> str:
        return min(readers[topic], key=lambda member: len(assignment[member]))

    for where in left:
        assignment[least_loaded(where.topic)].append(where)
    moved = True
    while moved:  # each move makes the loads more even, so this terminates
        moved = False
        for giver in sorted(members, key=lambda member: -len(assignment[member])):
            for topic in sorted({where.topic for where in assignment[giver]}):
                taker = least_loaded(topic)
                if len(assignment[giver]) - len(assignment[taker]) > 1:
                    where = next(where for where in reversed(assignment[giver]) if where.topic == topic)
                    assignment[giver].remove(where)
                    assignment[taker].append(where)
                    moved = True
    return assignment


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
