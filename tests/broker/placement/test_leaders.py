"""Where a node's partitions go when it hands them over."""

from __future__ import annotations

from collections import Counter

from support.metadata.image_commands import Applied, register, topic_id

from walrusmq.broker.placement.leaders import spread_over_others


def test_moved_partitions_spread_across_all_other_nodes() -> None:
    image = Applied(*(register(node) for node in (1, 2, 3, 4))).image
    of_one_topic = [spread_over_others(image, 2, topic_id(7), index) for index in range(6)]
    assert Counter(nodes[0] for nodes in of_one_topic) == {1: 2, 3: 2, 4: 2}
    assert all(sorted(nodes) == [1, 3, 4] for nodes in of_one_topic)
    topics = [(number << 96).to_bytes(16, "big") for number in range(6)]
    assert Counter(spread_over_others(image, 2, each, 0)[0] for each in topics) == {1: 2, 3: 2, 4: 2}


def test_a_single_node_has_nowhere_to_move_partitions_to() -> None:
    assert spread_over_others(Applied(register(1)).image, 1, topic_id(7), 0) == []
