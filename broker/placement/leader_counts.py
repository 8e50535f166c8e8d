"""Finds the fewest changes of leaders after which all nodes lead the same number of partitions."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from walrusmq.runtime.timing.time_slicer import Steps

NO_NODE = -1
"""As a leader, this marks a partition that is neither moved nor counted."""

type Leaders = list[int]
"""The leader of each partition of a topic."""


class LeaderMove(NamedTuple):
    """A new leader for the partition at this place in its topic's `Leaders`."""

    topic_id: bytes
    place: int
    next_leader: int


def even_out_leaders(
    topics: Sequence[tuple[bytes, Leaders]], nodes: set[int], fixed: Mapping[int, int] = {}
) -> Steps[list[LeaderMove]]:
    """The fewest moves after which the nodes' leader counts differ by at most one.

    Partitions whose leader isn't in ``nodes`` are ignored. The moves are also applied to the lists in ``topics``.
    ``fixed`` says how many other partitions each node leads. Those don't move, so a larger difference may remain.
    """
    led = Counter({node: fixed.get(node, 0) for node in nodes})
    for _, leaders in topics:
        yield
        led.update(leader for leader in leaders if leader in nodes)

    shares = _target_counts(led, fixed)
    excess = {node: count - shares[node] for node, count in led.items() if count > shares[node]}
    room = {node: shares[node] - count for node, count in led.items() if count < shares[node]}

    moves: list[LeaderMove] = []
    for min_gap in (2, 1):  # prefer moves that also balance their own topic
        for topic_id, leaders in topics:
            yield
            if not room:
                return moves
            moves += yield from _moves_of(topic_id, leaders, excess, room, min_gap)
    assert fixed or not room, "a node above its overall share is above its share of some topic"
    return moves


def _moves_of(
    topic_id: bytes, leaders: Leaders, excess: dict[int, int], room: dict[int, int], min_gap: int
) -> Steps[list[LeaderMove]]:
    """Moves of one topic's partitions, each to a node that leads at least ``min_gap`` fewer of them."""
    moves = []
    counts = Counter(leaders)
    for partition, leader in enumerate(leaders):
        if leader not in excess or not room:
            continue

        yield
        taker = min(room, key=lambda node: (counts[node], -room[node], node))
        if counts[leader] - counts[taker] < min_gap:
            continue

        moves.append(LeaderMove(topic_id, partition, taker))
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


def _target_counts(led: Mapping[int, int], fixed: Mapping[int, int]) -> dict[int, int]:
    """How many partitions each node should lead. Any remainder goes to the nodes that now lead the most partitions."""
    targets: dict[int, int] = {}
    ranked = sorted(led, key=lambda node: (-led[node], node))
    while ranked:
        share, left = divmod(sum(led.values()) - sum(targets.values()), len(ranked))
        fullest = max(ranked, key=lambda node: fixed.get(node, 0))
        if fixed.get(fullest, 0) <= share:
            return targets | {node: share + (place < left) for place, node in enumerate(ranked)}

        targets[fullest] = fixed[fullest]
        ranked.remove(fullest)
    return targets
