"""Which nodes should hold a sealed segment."""

from dataclasses import replace
from random import Random

import pytest
from support.seeds import seeds

from walrusmq.broker.metadata.commands import FEATURE_LEVEL
from walrusmq.broker.metadata.holders import Shortage, in_sync_nodes, shortage
from walrusmq.broker.metadata.image import ClusterImage, NodeImage, PartitionImage
from walrusmq.broker.metadata.members import DRAINING
from walrusmq.broker.placement.holders import wanted_holders
from walrusmq.broker.placement.layout import DRAWS
from walrusmq.segments.log_config import Compaction, LogConfig
from walrusmq.segments.segment import OpenSegment, SealedSegment


def world(holders, *, nodes=5, copies=3, dead=(), leaving=(), racks="", leader=1, assigned=(1,), size=100, absent=()):
    """Node 1 has written the segment. The ``absent`` members have missed its seal."""
    image = ClusterImage()
    for each in range(1, nodes + 1):
        rack = racks[each - 1] if racks else None
        image.nodes[each] = NodeImage(each, each, rack, {}, "", FEATURE_LEVEL, each not in dead, each in leaving)
    segment = SealedSegment(1, 1, 0, 0, 10, size, 5, 0, holders, absent_members=absent)
    partition = PartitionImage(assigned, 0, [segment], OpenSegment(2, leader, 1, 10, (leader,)), (leader,), copies)
    return image, partition, segment


@pytest.mark.parametrize(
    ("holders", "facts", "given_up", "wanted"),
    [
        pytest.param((5, 3, 4), {}, (), {3, 4, 5}, id="present holders stay"),
        pytest.param((1,), {}, (), {1, 2, 3}, id="likely members are added"),
        pytest.param((1,), {"nodes": 2, "copies": 0}, (), {1, 2}, id="auto follows the cluster"),
        pytest.param((1,), {"racks": "aabbc"}, (), {1, 3, 5}, id="racks are kept apart"),
        pytest.param((1, 2, 3), {"racks": "aaabb"}, (), {1, 2, 4}, id="a rack that is back gets a replica"),
        pytest.param((1, 2, 3), {"racks": "aaabb", "dead": [4, 5]}, (), {1, 2, 3}, id="but not before"),
        pytest.param((1, 2, 3), {"dead": [3]}, (), {1, 2, 3}, id="a dead holder is awaited"),
        pytest.param((1, 2), {"dead": [3], "absent": (3,)}, (), {1, 2}, id="a dead member is awaited"),
        pytest.param((1, 2, 3), {"dead": [3], "nodes": 4}, (3,), {1, 2, 4}, id="until it is given up"),
        pytest.param((1, 2, 3), {"dead": [2, 3]}, (), {1, 4, 5}, id="or too few are live"),
        pytest.param((1, 2, 3), {"dead": [3], "nodes": 3}, (3,), {1, 2, 3}, id="it stays without a replacement"),
        pytest.param((1, 2, 3), {"leaving": [2], "nodes": 4}, (), {1, 3, 4}, id="a leaving one is replaced"),
        pytest.param((1, 2, 3), {"leaving": [2], "nodes": 3}, (), {1, 3}, id="or the cluster shrinks"),
        pytest.param((1, 2), {"leaving": [2], "nodes": 3, "dead": [3]}, (3,), {1, 2}, id="but not onto a dead node"),
        pytest.param((2, 3), {"copies": 1, "dead": [2]}, (), {3}, id="a live one outlasts a dead one"),
        pytest.param((2,), {"size": 0, "dead": [2]}, (2,), {2}, id="an empty segment needs no repair"),
        pytest.param((2,), {"size": 0, "leaving": [2]}, (), {1}, id="but lets a node leave"),
    ],
)
def test_the_wanted_holders(holders, facts, given_up, wanted):
    image, partition, segment = world(holders, **facts)
    assert set(wanted_holders(image, partition, segment, LogConfig(), given_up)) == wanted
    settled = replace(segment, holders=tuple(wanted))
    assert set(wanted_holders(image, partition, settled, LogConfig(), given_up)) == wanted


@pytest.mark.parametrize("config", [LogConfig(compaction=Compaction()), LogConfig(is_reserved=True)])
def test_a_compacted_or_internal_partition_wants_its_leader_and_then_its_assigned_nodes(config):
    assert wanted_holders(*world((1, 2, 3), leader=5, assigned=(4, 3, 2)), config) == [5, 4, 3]
    assert wanted_holders(*world((1,), copies=1, leader=2), config) == [2]
    assert wanted_holders(*world((1,), copies=1, leaving=[1]), config) == [1]


def test_a_segment_lacks_replicas_or_a_live_holder():
    assert shortage(*world((1, 2, 3))) is None
    assert shortage(*world((1, 2, 3), dead=[3])) is Shortage.REPLICAS
    assert shortage(*world((2,), dead=[2])) is Shortage.LIVE_HOLDER
    assert shortage(*world((2,), dead=[2], size=0)) is None


@pytest.mark.parametrize(
    ("holders", "members", "dead", "in_sync"),
    [
        pytest.param((1, 2, 3), (1, 2, 3), (), {1, 2, 3}, id="all have everything"),
        pytest.param((3, 4, 5), (1, 2, 3), (), {1, 2, 3}, id="other nodes have all replicas"),
        pytest.param((1, 2), (1, 2, 3), (), {1, 2}, id="a member is owed a segment"),
        pytest.param((2, 3), (1, 2, 3), (), {2, 3}, id="even the leader"),
        pytest.param((3, 4, 5), (1, 2, 3), (5,), {1, 3}, id="a replica on another node is missing"),
        pytest.param((1, 2, 3), (1, 2, 3), (3,), {1, 2}, id="a dead node counts once"),
    ],
)
def test_the_isr_is_full_only_if_every_sealed_segment_has_its_replicas(holders, members, dead, in_sync):
    image, partition, segment = world(holders, dead=dead)
    partition.open, partition.member_incarnations = replace(partition.open, members=members), members
    assert set(in_sync_nodes(image, partition)) == in_sync
    partition.sealed[0] = replace(segment, stored_key="stored")
    partition.segments_changed()
    assert set(in_sync_nodes(image, partition)) == set(members) - set(dead)


COMPACTED = LogConfig(compaction=Compaction())


@pytest.mark.parametrize(
    ("holders", "facts", "passed_over", "wanted"),
    [
        pytest.param((1, 2), {"dead": [5]}, (), {4, 2}, id="a new node fails"),
        pytest.param((1, 2), {}, (5,), {4, 2}, id="or refuses"),
        pytest.param((1, 2), {"dead": [2, 5]}, (), {4, 2}, id="or fails with the old one"),
        pytest.param((1, 2), {"leader": 1}, (), {1, 5}, id="the leader has yet to move"),
        pytest.param((4, 1), {"dead": [5]}, (), {4, 2}, id="a lost rack is regained"),
        pytest.param((1, 2), {"assigned": (4, 1)}, (), {4, 1}, id="an operator may choose one rack"),
    ],
)
def test_a_partition_that_moves_keeps_its_racks(holders, facts, passed_over, wanted):
    facts = {"nodes": 6, "racks": "abcabc", "copies": 2, "leader": 4, "assigned": (4, 5)} | facts
    image, partition, segment = world(holders, **facts)

    assert set(wanted_holders(image, partition, segment, COMPACTED, passed_over=passed_over)) == wanted


def test_a_leaving_node_waits_for_the_other_node_of_its_rack_until_that_is_given_up():
    situation = world((1, 2, 3), nodes=6, racks="abcabc", leaving=[3], dead=[6])

    assert set(wanted_holders(*situation, LogConfig())) == {1, 2, 3}
    assert 3 not in wanted_holders(*situation, LogConfig(), given_up=[6])


@pytest.mark.parametrize("seed", seeds(2, 50))
def test_no_move_costs_a_live_replica_or_a_rack_and_the_moves_end(seed):
    chance = Random(seed)
    for _ in range(400):
        racks = chance.choice(["abcabc", "aabb", "aabc", "aaabbbccc", "aabcd", "aaaab"])
        nodes = range(1, len(racks) + 1)
        copies = chance.randint(1, 3)
        dead, leaving, refusing = (chance.sample(nodes, chance.randint(0, most)) for most in (2, 1, 1))
        image, partition, segment = world(
            tuple(chance.sample(nodes, chance.randint(1, copies + 1))),
            nodes=len(racks),
            copies=copies,
            dead=dead,
            leaving=leaving,
            racks=racks,
            leader=chance.choice(nodes),
            assigned=tuple(chance.sample(nodes, copies)),
        )
        partition.is_automatic = True
        config = chance.choice([LogConfig(), COMPACTED])
        given_up = dead[: chance.randint(0, 2)]
        usable_racks = {racks[node - 1] for node in nodes if node not in dead + leaving}

        for _ in range(4):
            wanted = wanted_holders(image, partition, segment, config, given_up, refusing, draw=chance.randrange(DRAWS))
            if set(wanted) == set(segment.holders):
                break

            old, new = ([racks[node - 1] for node in each if node not in dead] for each in (segment.holders, wanted))
            assert len(new) >= min(len(old), copies)
            assert len(set(new)) >= min(len(set(old)), copies, len(usable_racks))
            segment = replace(segment, holders=tuple(wanted))
        else:
            pytest.fail(f"{segment} of {partition} keeps moving")


@pytest.mark.parametrize(
    ("holders", "given_up", "wanted"), [((1, 2, 3), (3,), [1, 2, 3]), ((1, 2), (), [1, 2]), ((1, 2), (3,), [1, 2, 4])]
)
def test_a_stopping_node_keeps_its_replica_and_gets_no_new_one(holders, given_up, wanted):
    image, partition, segment = world(holders, absent=(3,))
    image.nodes[3].is_stopping = True
    assert wanted_holders(image, partition, segment, LogConfig(), given_up) == wanted


def test_an_empty_segment_stays_on_a_leaving_node_while_no_other_can_take_it():
    assert wanted_holders(*world((1,), nodes=2, size=0, leaving=[1], dead=[2]), LogConfig()) == [1]


@pytest.mark.parametrize(
    ("options", "wanted"),
    [
        ({"emptiest": [4, 5]}, [1, 2, 4]),
        ({"emptiest": [5, 4]}, [1, 2, 5]),
        ({"emptiest": [4, 5], "passed_over": [4]}, [1, 2, 5]),
        ({"is_settled": False}, [1, 2, 3]),
    ],
)
def test_a_missing_rack_gets_its_replica_on_the_emptiest_able_node_once_the_cluster_has_settled(options, wanted):
    image, partition, segment = world((1, 2, 3), racks="aaabb")
    assert wanted_holders(image, partition, segment, LogConfig(), **options) == wanted


@pytest.mark.parametrize(("nodes", "wanted"), [(4, [1, 2, 4]), (3, [1, 2, 3])])
def test_a_draining_node_gets_a_replica_only_if_no_other_can(nodes, wanted):
    image, partition, segment = world((1, 2), nodes=nodes)
    image.node_configs["3"] = {DRAINING: "true"}
    assert wanted_holders(image, partition, segment, LogConfig()) == wanted
