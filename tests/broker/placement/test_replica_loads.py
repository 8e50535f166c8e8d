"""The single steps that even out leaders and followers, on assignments without a cluster."""

import random
from collections import Counter

import pytest
from support.seeds import seeds

from walrusmq.broker.placement.disks import Disk, Disks
from walrusmq.broker.placement.layout import Layout, Position
from walrusmq.broker.placement.leader_counts import NO_NODE, even_out_leaders
from walrusmq.broker.placement.replica_loads import SMALL_BYTES, Assignment, ReplicaLoads
from walrusmq.runtime.disk.disk_space import DiskSpace
from walrusmq.runtime.timing.time_slicer import run_to_end

GB = 1 << 30
STEPS = ("spread_over_racks", "hand_over_leaders", "even_leaders", "even_followers")


def assignments(text, **facts):
    """``12 b21`` is a partition on the nodes 1 and 2, and one of the topic b on 2 and 1. The leader is first."""
    places = [(word.rstrip("0123456789"), tuple(map(int, word.lstrip("ab")))) for word in text.split()]
    return [Assignment(topic.encode(), at, nodes, nodes, **facts) for at, (topic, nodes) in enumerate(places)]


def layout_for(racks):
    return Layout([Position(node_id, rack) for node_id, rack in enumerate(racks, 1)])


def loads_of(racks, *classes, takers=None, shedding=frozenset(), room=None):
    """``room`` is how many more bytes node 2 may get. Below 0, its disk is full."""
    layout = layout_for(racks)
    reports = {} if room is None else {2: Disk(DiskSpace(0 if room < 0 else 30 * GB + room + 99, 100 * GB), 70 * GB)}
    loads = ReplicaLoads(layout, set(takers or layout.nodes), Disks(reports), shedding)
    for partitions in classes:
        run_to_end(loads.include(partitions))
    return loads


def planned(partitions):
    return " ".join(each.topic_id.decode() + "".join(map(str, each.planned)) for each in partitions)


@pytest.mark.parametrize(
    ("step", "racks", "before", "after"),
    [
        ("hand_over_leaders", "ab", "12 12 21", "12 12 21"),
        ("hand_over_leaders", "ab", "a12 a21 b12 b12", "a12 a21 b21 b12"),
        ("hand_over_leaders", "ab", "a12 b12", "a21 b12"),
        ("hand_over_leaders", "abc", "123 123 213", "312 123 213"),
        ("hand_over_leaders", "abc", "12 12 23", "21 12 32"),
        ("hand_over_leaders", "abc", "12 12 21", "12 12 21"),
        ("even_leaders", "ab", "a1 a2 b1 b1", "a1 a2 b2 b1"),
        ("even_leaders", "abc", "12 12 21", "31 12 21"),
        ("spread_over_racks", "aabb", "12 31", "14 31"),
        ("spread_over_racks", "aabb", "123", "123"),
        ("spread_over_racks", "aabc", "123", "134"),
        ("even_followers", "abc", "12 21 12", "13 23 12"),
        ("even_followers", "abc", "12 21", "12 23"),
        ("even_followers", "aab", "13 13 13", "13 13 13"),
    ],
)
def test_each_step_makes_the_fewest_changes_and_prefers_those_that_even_out_a_topic(step, racks, before, after):
    partitions = assignments(before)
    run_to_end(getattr(loads_of(racks, partitions), step)())
    assert planned(partitions) == after


@pytest.mark.parametrize(
    ("facts", "options", "is_handed_over"),
    [
        ({"size_bytes": GB}, {"room": 0, "shedding": {2}}, True),
        ({"is_stuck": True}, {}, False),
        ({"keeps_leader": True}, {}, False),
        ({"copying": frozenset({2})}, {}, False),
        ({}, {"takers": [1]}, False),
        ({}, {"room": -1}, False),
        ({"leader_bytes": SMALL_BYTES}, {}, True),
        ({"leader_bytes": SMALL_BYTES + 1}, {}, False),
        ({"leader_bytes": 1000, "size_bytes": 1000}, {"room": 2000}, True),
        ({"leader_bytes": 1000, "size_bytes": 1000}, {"room": 1500}, False),
    ],
)
def test_a_follower_leads_only_if_it_is_ready_and_has_next_to_nothing_to_copy(facts, options, is_handed_over):
    partitions = assignments("12 12", **facts)
    run_to_end(loads_of("ab", partitions, **options).hand_over_leaders())
    assert planned(partitions) == ("21 12" if is_handed_over else "12 12")


@pytest.mark.parametrize(
    ("step", "racks", "before"),
    [("even_leaders", "ab", "1 1"), ("spread_over_racks", "aba", "13"), ("even_followers", "abc", "13 31")],
)
@pytest.mark.parametrize(
    ("facts", "options", "joins"),
    [
        ({}, {"room": 1000}, True),
        ({}, {"room": 500}, False),
        ({}, {"shedding": {2}}, False),
        ({}, {"takers": [1, 3]}, False),
        ({"is_stuck": True}, {}, False),
    ],
)
def test_a_node_joins_a_partition_only_if_it_takes_data_and_has_room(step, racks, before, facts, options, joins):
    partitions = assignments(before, size_bytes=1000, **facts)
    run_to_end(getattr(loads_of(racks, partitions, **options), step)())
    assert ("2" in planned(partitions)) == joins


@pytest.mark.parametrize(("size_bytes", "copies"), [(SMALL_BYTES, 2), (SMALL_BYTES + 1, 0)])
def test_only_small_partitions_are_copied_for_the_sake_of_the_leaders(size_bytes, copies):
    partitions = assignments("14 14 32 32", size_bytes=size_bytes)
    run_to_end(loads_of("abcd", partitions).even_leaders())
    assert sum(each.copied_bytes for each in partitions) == copies * size_bytes


def test_partitions_that_were_included_earlier_count_as_load_but_stay():
    large, small = assignments("1 1 1 1"), assignments("a1 b1")
    loads = loads_of("ab", large, small)
    assert loads.is_clearly_uneven()

    run_to_end(loads.even_leaders())
    assert (planned(large), planned(small), loads.is_clearly_uneven()) == ("1 1 1 1", "a2 b2", False)


@pytest.mark.parametrize(("before", "is_uneven"), [("12 12 12", False), ("12 12 12 12", True)])
def test_the_leaders_alone_can_make_a_pool_uneven(before, is_uneven):
    assert loads_of("ab", assignments(before)).is_clearly_uneven() == is_uneven


@pytest.mark.parametrize(
    ("leaders", "fixed", "after"),
    [
        ([1, 1, 1, NO_NODE, 9], {}, [2, 3, 1, NO_NODE, 9]),
        ([1, 1], {1: 5}, [2, 3]),
        ([2, 2], {1: 1}, [3, 2]),
        ([1] * 4, {2: 9}, [3, 3, 1, 1]),
    ],
)
def test_leaders_are_evened_out_around_those_that_cannot_move(leaders, fixed, after):
    leaders = list(leaders)
    run_to_end(even_out_leaders([(b"t", leaders)], {1, 2, 3}, fixed))
    assert leaders == after


@pytest.mark.parametrize("seed", seeds(15, 500))
def test_no_step_costs_a_rack_or_moves_what_must_stay_and_the_followers_end_up_even(seed):
    chance = random.Random(seed)
    racks = chance.choice(["abcde", "aabb", "aabbcc", "aaabb"])
    layout = layout_for(racks)
    partitions = assignments(" ".join("".join(map(str, chance.sample(layout.nodes[:-1], 2))) for _ in range(12)))
    for partition in partitions:
        partition.size_bytes = chance.choice([0, 1, GB])
    partitions[0].is_stuck = partitions[1].keeps_leader = True
    loads = loads_of(racks, partitions)

    for step in STEPS:
        before = [each.planned for each in partitions]
        run_to_end(getattr(loads, step)())
        assert all(map(layout.keeps_racks, before, (each.planned for each in partitions), strict=False))

    assert (partitions[0].moves, partitions[1].planned[0]) == (False, partitions[1].present[0])
    counts = Counter(node_id for each in partitions for node_id in each.planned)
    for partition in partitions[1:]:
        leader, follower = partition.planned
        others = [node_id for node_id in layout.nodes if not layout.crowding([leader, node_id])]
        assert follower in others
        assert counts[follower] <= min(counts[node_id] for node_id in others) + 1
