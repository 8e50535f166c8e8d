"""Where a node's partitions go when it hands them over."""

from collections import Counter

import pytest
from support.metadata.image_commands import Applied, register, topic_id
from support.metadata.made_up_images import image_with

from walrusmq.broker.placement.leaders import after_failover, can_lead_again, spread_over_others, successors


def test_moved_partitions_spread_across_all_other_nodes() -> None:
    image = Applied(*(register(node) for node in (1, 2, 3, 4))).image
    of_one_topic = [spread_over_others(image, 2, topic_id(7), index) for index in range(6)]
    assert Counter(nodes[0] for nodes in of_one_topic) == {1: 2, 3: 2, 4: 2}
    assert all(sorted(nodes) == [1, 3, 4] for nodes in of_one_topic)
    topics = [(number << 96).to_bytes(16, "big") for number in range(6)]
    assert Counter(spread_over_others(image, 2, each, 0)[0] for each in topics) == {1: 2, 3: 2, 4: 2}


def test_a_single_node_has_nowhere_to_move_partitions_to() -> None:
    assert spread_over_others(Applied(register(1)).image, 1, topic_id(7), 0) == []


def test_followers_succeed_a_leader_first_then_assigned_nodes_and_never_leaving_ones() -> None:
    image = image_with((1, 4, 5), nodes=6, assigned=(1, 3, 5), leaving=[6])
    assert successors(image, bytes(16), 0) == [5, 4, 3, 2]


def test_after_a_failover_assigned_nodes_lead_first_then_the_closer_and_then_those_that_answered() -> None:
    image = image_with(nodes=7, assigned=(1, 3, 6), dead=[1], leaving=[6])
    partition = image.partition(bytes(16), 0)
    assert after_failover(image, partition, 4, [9, 6, 2]) == [3, 4, 2, 5, 7]


@pytest.mark.parametrize(
    ("members", "facts", "can"),
    [
        ((2, 1), {}, True),
        ((1, 2), {}, False),
        ((2, 3), {}, False),
        ((2, 1), {"restarted": [1]}, False),
        ((2, 1), {"leaving": [1]}, False),
        ((2, 1), {"dead": [2]}, False),
    ],
)
def test_the_preferred_leader_can_take_over_only_as_a_willing_follower_of_a_live_leader(members, facts, can) -> None:
    image = image_with(members, **facts)
    assert can_lead_again(image, image.partition(bytes(16), 0)) == can
