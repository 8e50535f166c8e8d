"""Balancing leaders after nodes join or leave: it takes few moves, ends up even, and then stops."""

from collections import Counter
from itertools import pairwise
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.metadata.image_commands import Applied, create, register, roll, topic_id
from support.nodes.embedded import settings

from walrusmq.broker.metadata.commands import (
    FEATURE_LEVEL,
    EndSession,
    NamedValue,
    ResourceType,
    SetConfigs,
    SetFeatureLevel,
)
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.placement import balance
from walrusmq.broker.placement.balance import Balance, Move
from walrusmq.broker.placement.disks import Disks
from walrusmq.broker.placement.leader_counts import even_out_leaders
from walrusmq.runtime.timing.time_slicer import run_to_end

SETTINGS = settings(Path("unused"))


class Cluster(Applied):
    """An image whose controller checks the balance and applies its moves at once."""

    def __init__(self, *commands: object) -> None:
        super().__init__(*commands)
        self.balance = Balance()

    def plan_moves(self) -> list[Move]:
        moves = run_to_end(self.balance.plan(self.image, SETTINGS, Disks({}))).moves
        for topic, partition, taker, _ in moves:
            number = int.from_bytes(topic, "big")
            self.apply(roll(self.image, number, partition, 0, next_leader=taker, next_members=[taker]))
        return moves

    def settle(self) -> int:
        """Check until nothing moves several times in a row. Return the number of moves."""
        moved, quiet = 0, 0
        for _ in range(100):
            count = len(self.plan_moves())
            moved, quiet = moved + count, 0 if count else quiet + 1
            if quiet == 5:
                return moved
        raise AssertionError("it doesn't settle")

    @property
    def led(self) -> list[int]:
        return [self.image.led_counts[node] for node in sorted(self.image.nodes)]


def test_nodes_that_join_get_their_share_of_idle_partitions_and_then_nothing_moves() -> None:
    cluster = Cluster(register(1), *(create(number, 3) for number in range(1, 5)))
    assert cluster.settle() == 0
    cluster.apply(register(2))
    cluster.apply(register(3))
    assert cluster.plan_moves() == [], "new nodes may leave again at once"
    assert cluster.settle() == 8
    assert cluster.led == [4, 4, 4]
    for topic in cluster.image.topics.values():
        assert {partition.open.leader for partition in topic.partitions} == {1, 2, 3}


def test_the_founder_doesnt_keep_all_groups() -> None:
    offsets = create(1, 50)
    offsets.name = OFFSETS_TOPIC
    offsets.is_automatic = True
    cluster = Cluster(register(1), SetFeatureLevel(level=FEATURE_LEVEL), offsets, *map(register, range(2, 6)))
    assert cluster.settle() == 40
    assert cluster.led == [10] * 5


def test_a_rolling_restart_moves_nothing() -> None:
    nodes = [register(node) for node in (1, 2, 3)]
    cluster = Cluster(*nodes, *(create(node, 2, (node,)) for node in (1, 2, 3)))
    cluster.settle()
    for node in (1, 2, 3):
        cluster.apply(EndSession(node_id=node, incarnation=cluster.image.nodes[node].incarnation))
        assert cluster.plan_moves() == []
        cluster.apply(register(node))
        assert cluster.plan_moves() == []
    assert cluster.settle() == 0


def test_a_node_gets_partitions_again_when_its_drain_ends() -> None:
    cluster = Cluster(register(1), register(2), create(1, 4, (2,)))
    drain = SetConfigs(
        resource_type=ResourceType.BROKER, name="1", configs=[NamedValue(name="node.draining", value="true")]
    )
    cluster.apply(drain)
    assert (cluster.settle(), cluster.led) == (0, [0, 4])
    drain.configs[0].value = None
    cluster.apply(drain)
    assert (cluster.settle(), cluster.led) == (2, [2, 2])


def test_pinned_partitions_are_neither_moved_nor_counted() -> None:
    pinned = create(1, 5, walrus_rotation="off")
    compacted = create(2, 5, cleanup_policy="delete,compact")
    internal = create(3, 5)
    internal.name = OFFSETS_TOPIC
    cluster = Cluster(register(1), register(2), pinned, compacted, internal, create(4, 2))
    assert cluster.plan_moves() == []
    assert cluster.plan_moves() == [Move(topic_id(4), 0, 2, (2,))]
    assert cluster.settle() == 0


def test_rotation_does_not_trigger_rebalancing() -> None:
    cluster = Cluster(register(1), register(2), register(3), create(1, 9))
    cluster.settle()
    for _ in range(20):
        cluster.apply(roll(cluster.image, next_leader=1, next_members=[1]))
        assert cluster.plan_moves() == []


def test_a_node_that_refuses_a_partition_is_skipped_until_the_nodes_change() -> None:
    cluster = Cluster(register(1), register(2), register(3), create(1, 6))
    cluster.plan_moves()
    moves = run_to_end(cluster.balance.plan(cluster.image, SETTINGS, Disks({}))).moves
    assert {move.next_leader for move in moves} == {2, 3}
    cluster.balance.record_refusal(3)
    cluster.settle()
    assert cluster.led == [3, 3, 0]
    cluster.apply(register(3))
    cluster.settle()
    assert cluster.led == [2, 2, 2]


def test_many_partitions_move_in_several_rounds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(balance, "MOVES_AT_ONCE", 7)
    cluster = Cluster(register(1), register(2), create(1, 100))
    cluster.plan_moves()
    assert [len(cluster.plan_moves()) for _ in range(9)] == [7, 7, 7, 7, 7, 7, 7, 1, 0]


def test_the_moves_of_a_large_topic_are_planned_in_small_steps() -> None:
    leaders = [1] * 300
    left = [leaders.count(1) for _ in even_out_leaders([(topic_id(1), leaders)], {1, 2, 3})]

    assert left[-1] == 100
    assert max(before - after for before, after in pairwise(left)) == 1


@given(st.lists(st.lists(st.integers(1, 5), min_size=1, max_size=12), max_size=12), st.sets(st.integers(1, 5)))
def test_any_cluster_is_balanced_with_the_fewest_moves(topics: list[list[int]], nodes: set[int]) -> None:
    named = [(topic_id(number), list(leaders)) for number, leaders in enumerate(topics)]
    before = Counter(leader for leaders in topics for leader in leaders)
    moves = run_to_end(even_out_leaders(named, nodes))
    for topic, partition, taker in moves:
        leaders = topics[int.from_bytes(topic, "big")]
        assert leaders[partition] in nodes
        assert taker in nodes
        leaders[partition] = taker
    after = Counter(leader for leaders in topics for leader in leaders)
    counts = [after[node] for node in nodes]
    assert not counts or max(counts) - min(counts) <= 1
    assert len(moves) == sum(max(0, after[node] - before[node]) for node in nodes), "no partition moves twice"
    assert all(after[node] == before[node] for node in before.keys() - nodes)
