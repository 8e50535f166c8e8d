"""For up to 30 nodes in any racks and any order: replicas are apart, loads are even, and balancing comes to an end."""

from collections import Counter
from itertools import combinations, product
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import settings as examples
from hypothesis import strategies as st
from support.metadata.image_commands import Applied, create, register, roll, topic_id
from support.nodes.embedded import settings

from walrusmq.broker.metadata.commands import FEATURE_LEVEL, EndSession, MarkAutomatic, MarkLeaving, SetFeatureLevel
from walrusmq.broker.metadata.members import confirmations
from walrusmq.broker.placement import balance
from walrusmq.broker.placement.disks import Disk, Disks
from walrusmq.broker.placement.layout import DRAWS, Layout, Position
from walrusmq.broker.placement.members import assignment
from walrusmq.broker.placement.new_partitions import places_of_new_topic
from walrusmq.broker.placement.survey import survey
from walrusmq.broker.placement.voters import next_change, racks_to_grow, survives_any_rack
from walrusmq.consensus.raft.configuration import Configuration, PromoteLearners, QuorumMember
from walrusmq.runtime.disk.disk_space import DiskSpace
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.log_config import LogConfig

SETTINGS = settings(Path("unused"))
GB = 10**9

any_racks = st.lists(st.sampled_from([*"aaabbcde", None]), min_size=1, max_size=30)
equal_racks = (
    st.sampled_from([(racks, size) for racks in range(1, 11) for size in range(1, 31) if 4 <= racks * size <= 30])
    .map(lambda shape: [f"rack {number}" for number in range(shape[0])] * shape[1])
    .flatmap(st.permutations)
)


class Cluster(Applied):
    """An image with one topic, and a controller whose moves take effect at once."""

    def __init__(self, racks, partitions, **configs):
        super().__init__()
        self.join(racks)
        self.apply(SetFeatureLevel(level=FEATURE_LEVEL))

        command = create(1, **configs)
        command.partitions = run_to_end(places_of_new_topic(self.image, Counter(), command.topic_id, 3, partitions))
        command.copies = 3
        command.is_automatic = True
        self.partitions = self.apply(command).partitions
        self.balance = balance.Balance()
        self.plan()

    def join(self, racks):
        for rack in racks:
            self.apply(register(len(self.image.nodes) + 1, rack=rack))

    def roll(self, index, nodes, size_bytes=0):
        following = {"next_leader": nodes[0], "next_members": list(nodes), "next_assigned": list(nodes)}
        confirmed = list(confirmations(self.image).values())
        self.apply(roll(self.image, 1, index, size_bytes // 10, confirmed_by=confirmed, **following))

    def seal_all(self, size_bytes):
        for index, partition in enumerate(self.partitions):
            self.roll(index, partition.assigned, size_bytes)

    def plan(self, disks=None):
        return run_to_end(self.balance.plan(self.image, SETTINGS, Disks(disks or {})))

    def settle(self):
        moves = []
        for _ in range(8):
            plan = self.plan()
            for move in plan.moves:
                self.roll(move.partition, move.assigned)
            moves += plan.moves
        assert not plan.moves
        return moves

    def written(self):
        return Counter(node_id for partition in self.partitions for node_id in partition.open.members)

    def assert_even(self):
        for loads in (self.written(), self.image.led_counts):
            assert max(loads.values()) <= 1.2 * loads.total() / len(self.image.nodes)

        racks = len({node.rack for node in self.image.nodes.values()})
        for partition in self.partitions:
            assert len({self.image.nodes[node_id].rack for node_id in partition.assigned}) == min(3, racks)


def layout_with(racks):
    return Layout([Position(node_id, rack or node_id) for node_id, rack in enumerate(racks, 1)])


@examples(max_examples=30)
@given(any_racks, st.integers(1, 5))
def test_replicas_are_in_as_many_racks_as_possible_and_each_node_gets_its_share(racks, count):
    layout = layout_with(racks)
    held = Counter()
    for leader, draw in product(layout.nodes, range(DRAWS)):
        nodes = layout.replicas(leader, count, draw)
        assert nodes[0] == leader
        assert len(set(nodes)) == min(count, len(racks))
        assert len(set(map(layout.rack_of, nodes))) == min(count, len(layout.racks))
        held.update(nodes)

    for node_id, share in layout.shares(count).items():
        assert held[node_id] == pytest.approx(share * len(racks) * DRAWS, rel=0.05)
    if max(map(len, layout.racks.values())) * count <= len(racks):
        assert max(held.values()) <= 1.05 * min(held.values())


@examples(max_examples=25)
@given(equal_racks)
def test_with_equal_racks_no_node_has_over_a_fifth_more_than_the_mean(racks):
    Cluster(racks, partitions=10 * len(racks)).assert_even()


@examples(max_examples=8)
@given(equal_racks, st.sampled_from(["delete", "compact"]))
def test_three_nodes_grow_to_an_even_cluster_and_a_new_controller_moves_nothing(racks, policy):
    cluster = Cluster(racks[:3], partitions=6 * len(racks), cleanup_policy=policy)
    cluster.join(racks[3:])
    cluster.settle()
    cluster.assert_even()

    cluster.balance = balance.Balance()
    assert cluster.settle() == []


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_doubling_three_racks_moves_half_of_the_partitions_and_leaves_each_leader_two_followers(policy):
    cluster = Cluster("abc", partitions=24, cleanup_policy=policy)
    cluster.join("cab")
    assert len(cluster.settle()) == 12
    assert {tuple(sorted(partition.assigned)) for partition in cluster.partitions} == {(1, 2, 3), (4, 5, 6)}


def test_a_compacted_partition_that_was_assigned_by_hand_stays():
    cluster = Cluster("abc", partitions=8, cleanup_policy="compact")
    for index in range(4):
        cluster.apply(MarkAutomatic(topic_id=topic_id(1), partition=index, is_automatic=False))
    cluster.join("abc")
    assert min(move.partition for move in cluster.settle()) >= 4


def test_compacted_partitions_wait_until_earlier_ones_have_copied_their_data():
    cluster = Cluster("abc", partitions=12, cleanup_policy="compact")
    cluster.seal_all(GB)
    cluster.join("abc")
    assert len(cluster.settle()) == 1
    assert cluster.plan().later_moves == 5


def test_the_followers_of_a_partition_move_although_its_leader_must_stay():
    cluster = Cluster("abc", partitions=12)
    cluster.join("abc")
    cluster.plan()
    for index in range(12):
        cluster.balance.keep_leader(topic_id(1), index)
    cluster.settle()
    assert cluster.image.led_counts == {1: 4, 2: 4, 3: 4}
    assert set(cluster.written().values()) == {6}


def test_a_dead_node_is_replaced_from_all_of_its_rack_and_awaited_if_it_is_the_only_one():
    cluster = Cluster("abbbc", partitions=1)
    for node_id in (2, 5):
        cluster.apply(EndSession(node_id=node_id, incarnation=node_id))
    chosen = Counter(node_id for draw in range(DRAWS) for node_id in assignment(cluster.image, 1, 3, draw))
    assert chosen[5] == DRAWS
    assert chosen[3] == pytest.approx(chosen[4], rel=0.2)
    assert not chosen[2]


def test_nothing_moves_while_all_nodes_are_leaving():
    cluster = Cluster("abc", partitions=3, cleanup_policy="compact")
    for node_id in (1, 2, 3):
        cluster.apply(MarkLeaving(node_id=node_id, is_leaving=True))

    cluster.balance = balance.Balance()
    assert cluster.settle() == []


@pytest.mark.parametrize(("new_rack", "moving_bytes"), [("a", 0), ("b", GB)])
def test_a_segment_in_one_rack_is_still_to_move_only_if_there_is_another_rack(new_rack, moving_bytes):
    cluster = Cluster("aaa", partitions=1)
    cluster.join(new_rack)
    cluster.roll(0, (2, 3, 4), GB)

    found = run_to_end(survey(cluster.image, lambda _: LogConfig()))
    assert found.moving_bytes == moving_bytes


def test_a_partition_with_a_stand_in_is_still_to_move_while_its_assigned_node_would_take_it():
    cluster = Cluster("abca", partitions=1)
    cluster.roll(0, (1, 2, 3))

    def returning():
        return run_to_end(survey(cluster.image, lambda _: LogConfig())).returning_partitions

    assert returning() == 0

    confirmed = list(confirmations(cluster.image).values())
    cluster.apply(
        roll(
            cluster.image,
            1,
            0,
            0,
            confirmed_by=confirmed,
            next_leader=1,
            next_members=[1, 2, 4],
            next_assigned=[1, 2, 3],
        )
    )
    assert returning() == 1

    cluster.apply(MarkLeaving(node_id=3, is_leaving=True))
    assert returning() == 0


def disk(used_gb, held_gb=None):
    return Disk(DiskSpace((10 - used_gb) * GB, 10 * GB), (held_gb or used_gb) * GB)


@pytest.mark.parametrize(
    ("source", "rack_mate", "moved"),
    [
        pytest.param(disk(9), disk(3), 2, id="to three quarters"),
        pytest.param(disk(7.9), disk(3), 0, id="not below four fifths"),
        pytest.param(disk(9), disk(5.5), 1, id="as far as its rack has room"),
        pytest.param(disk(9, held_gb=3), disk(3), 0, id="not if other programs have filled it"),
    ],
)
def test_a_filling_disk_is_relieved(source, rack_mate, moved):
    cluster = Cluster("abcabc", partitions=18)
    cluster.seal_all(GB)
    plan = cluster.plan({1: source, 4: rack_mate} | {node_id: disk(1) for node_id in (2, 3, 5, 6)})
    assert [(move.source, move.target) for move in plan.replica_moves] == [(1, 4)] * moved
    assert not plan.moves


@examples(max_examples=60)
@given(st.lists(st.sampled_from("abcd"), min_size=3, max_size=10))
def test_the_voters_survive_any_rack_if_some_choice_does(racks):
    layout = layout_with(racks)
    voters = {1}
    for size in range(2, len(racks) + 1):
        nodes = set(range(1, size + 1))
        for _ in range(10):
            members = Configuration(tuple(QuorumMember(node, "h", 1, is_voter=node in voters) for node in nodes))
            change = next_change(members, 1, leaving=set(), able=nodes, silent=set(), lost=set(), layout=layout)
            if change is None:
                break
            voters ^= set(change.node_ids) if isinstance(change, PromoteLearners) else {change.node_id}
        assert change is None

        assert len(voters) == min(7, (size - 1) | 1)
        is_possible = any(survives_any_rack(layout, choice) for choice in combinations(nodes, len(voters)))
        assert survives_any_rack(layout, voters) == is_possible


@pytest.mark.parametrize(("racks", "added"), [("aabc", ""), ("aaabc", "b"), ("aaaabc", "bc")])
def test_the_nodes_to_add_for_safe_voters(racks, added):
    assert racks_to_grow(layout_with(racks)) == list(added)
