"""The broker's assignors. Each computes a group's *target* assignment: which member should have which partitions.

The assignors for consumer groups are sticky: they try to leave partitions with their current members.
"""

import heapq
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from walrusmq.runtime.timing.time_slicer import Steps

#: If members subscribe to different topics, moving one partition can enable another move. A few passes find nearly all.
MAX_BALANCING_PASSES = 10
#: The limit on (member, partition) pairs in a share group's target. Each pair costs memory, and time in every fetch.
MAX_SHARED_PAIRS = 20_000

type PartitionId = tuple[bytes, int]
"""A topic's id, and a partition's index."""


class Subscriber(NamedTuple):
    """A member, as an assignor sees it."""

    topic_ids: frozenset[bytes]
    previous: frozenset[PartitionId]
    """Its part of the previous target."""


type Assignor = Callable[[Sequence[Subscriber], Mapping[bytes, int]], Steps[list[set[PartitionId]]]]
"""Takes the members and each topic's number of partitions. Returns each member's partitions, in the same order."""


class _Pool(NamedTuple):
    """Topics that have the same subscribers. A member is identified by its index in the assignor's list."""

    members: list[int]
    topic_ids: list[bytes]
    """The largest topic comes first."""


def uniform(subscribers: Sequence[Subscriber], sizes: Mapping[bytes, int]) -> Steps[list[set[PartitionId]]]:
    """Give the members equally many partitions, as far as their subscriptions allow, and move as few as possible."""
    owners: dict[PartitionId, int] = {}
    for member, subscriber in enumerate(subscribers):
        for partition in subscriber.previous:
            if partition[0] in subscriber.topic_ids:
                owners[partition] = member
            yield

    # Members keep what they have.
    pools = yield from _pools(subscribers, sizes)
    loads = [0] * len(subscribers)
    total_replica_size = []
    for pool in pools:
        total_replica_size.append((yield from _keep_owned_partitions(pool, sizes, owners, loads)))

    # Each partition without an owner goes to the member with the fewest.
    for pool, held in zip(pools, total_replica_size, strict=True):
        lightest = sorted((loads[member], member) for member in pool.members)
        for partition in ((topic_id, index) for topic_id in pool.topic_ids for index in range(sizes[topic_id])):
            if partition not in owners:
                _give(partition, lightest, held, loads)
            yield

    # Move partitions until the loads are even.
    for _ in range(MAX_BALANCING_PASSES):
        moves = 0
        for pool, held in zip(pools, total_replica_size, strict=True):
            moves += yield from _balance(pool, held, loads)
        if not moves:
            break

    target: list[set[PartitionId]] = [set() for _ in subscribers]
    for held in total_replica_size:
        for member, partitions in held.items():
            target[member].update(partitions)
            yield
    return target


def by_range(subscribers: Sequence[Subscriber], sizes: Mapping[bytes, int]) -> Steps[list[set[PartitionId]]]:
    """Give each member a range of each topic: the same range in topics with the same size and subscribers.

    Members keep their order, so that a member's new range stays close to its old one. New members come last.
    """
    starts: list[dict[bytes, int]] = []
    for subscriber in subscribers:
        starts.append({})
        for topic_id, index in subscriber.previous:
            starts[-1][topic_id] = min(index, starts[-1].get(topic_id, index))
            yield

    target: list[set[PartitionId]] = [set() for _ in subscribers]
    for pool in (yield from _pools(subscribers, sizes)):
        largest = pool.topic_ids[0]
        order = sorted((starts[member].get(largest, sizes[largest]), member) for member in pool.members)
        for topic_id in pool.topic_ids:
            share, extra = divmod(sizes[topic_id], len(order))
            for place, (_, member) in enumerate(order[: sizes[topic_id]]):
                start = place * share + min(place, extra)
                count = share + 1 if place < extra else share
                for index in range(start, start + count):
                    target[member].add((topic_id, index))
                    yield
    return target


def share_all_partitions(
    subscribers: Sequence[Subscriber], sizes: Mapping[bytes, int]
) -> Steps[list[set[PartitionId]]]:
    """For share groups: each member gets all partitions of its topics, so that an idle one can take any record.

    If that exceeds `MAX_SHARED_PAIRS`, each member gets a slice, and all partitions get the same number of members.
    """
    pools = yield from _pools(subscribers, sizes)
    total = sum(sizes[topic_id] for pool in pools for topic_id in pool.topic_ids)
    target: list[set[PartitionId]] = [set() for _ in subscribers]

    for pool in pools:
        partitions: list[PartitionId] = []
        for topic_id in pool.topic_ids:
            partitions += [(topic_id, index) for index in range(sizes[topic_id])]
            yield

        count = len(partitions)
        members = len(pool.members)
        pairs = count * min(members, max(MAX_SHARED_PAIRS // total, -(-members // count)))
        for place, member in enumerate(pool.members):
            for pair in range(place * pairs // members, (place + 1) * pairs // members):
                target[member].add(partitions[pair % count])
                yield
    return target


ASSIGNORS: dict[str, Assignor] = {"uniform": uniform, "range": by_range}
SHARE_ASSIGNORS: dict[str, Assignor] = {"simple": share_all_partitions}


def _pools(subscribers: Sequence[Subscriber], sizes: Mapping[bytes, int]) -> Steps[list[_Pool]]:
    """Group the topics by their set of subscribers. The pools with the fewest members come first."""
    alike: dict[frozenset[bytes], list[int]] = defaultdict(list)
    for member, subscriber in enumerate(subscribers):
        alike[subscriber.topic_ids].append(member)
        yield

    kinds_by_topic: dict[bytes, list[int]] = defaultdict(list)
    for kind, topic_ids in enumerate(alike):
        for topic_id in topic_ids:
            kinds_by_topic[topic_id].append(kind)
            yield

    members_by_kind = list(alike.values())
    pools: dict[tuple[int, ...], _Pool] = {}
    for topic_id in sorted(sizes, key=sizes.__getitem__, reverse=True):
        kinds = tuple(kinds_by_topic[topic_id])
        if kinds not in pools:
            pools[kinds] = _Pool([member for kind in kinds for member in members_by_kind[kind]], [])
        pools[kinds].topic_ids.append(topic_id)
        yield

    return sorted((pool for pool in pools.values() if pool.members), key=lambda pool: len(pool.members))


def _keep_owned_partitions(
    pool: _Pool, sizes: Mapping[bytes, int], owners: Mapping[PartitionId, int], loads: list[int]
) -> Steps[dict[int, list[PartitionId]]]:
    """Return the partitions of a pool that each member already has, and add them to ``loads``.

    Each list interleaves the topics, so a member that gives up partitions loses some of each topic.
    """
    held: dict[int, list[PartitionId]] = defaultdict(list)
    for index in range(sizes[pool.topic_ids[0]]):
        for topic_id in pool.topic_ids:
            if index >= sizes[topic_id]:
                break
            member = owners.get((topic_id, index))
            if member is not None:
                held[member].append((topic_id, index))
                loads[member] += 1
            yield
    return held


def _give(
    partition: PartitionId, lightest: list[tuple[int, int]], held: dict[int, list[PartitionId]], loads: list[int]
) -> None:
    """Give a partition to the least loaded member. ``lightest`` is a heap of (load, member) pairs."""
    _, member = lightest[0]
    held[member].append(partition)
    loads[member] += 1
    heapq.heapreplace(lightest, (loads[member], member))


def _balance(pool: _Pool, held: dict[int, list[PartitionId]], loads: list[int]) -> Steps[int]:
    """Move partitions from a pool's heaviest members to its lightest. Returns the number of moves.

    A member that gives up partitions never ends up with fewer than a receiver, so the two heaps are independent.
    """
    lightest = sorted((loads[member], member) for member in pool.members)
    heaviest = sorted((-loads[member], member) for member, partitions in held.items() if partitions)
    moves = 0
    yield

    while heaviest and loads[heaviest[0][1]] > loads[lightest[0][1]] + 1:
        _, giver = heapq.heappop(heaviest)
        loads[giver] -= 1
        _give(held[giver].pop(), lightest, held, loads)
        if held[giver]:
            heapq.heappush(heaviest, (-loads[giver], giver))
        moves += 1
        yield
    return moves
