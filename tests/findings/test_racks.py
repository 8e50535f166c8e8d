"""What is said about racks: the all-clear, an outage, and a removal that leaves too few."""

import pytest

from walrusmq.findings.placement import racks, removal_warning
from walrusmq.protocol.messages.describe_cluster import (
    DescribeClusterResponse,
    NodeDetails,
    PlacementDetails,
    ReplicaDetails,
    SomeTopics,
)


def cluster_in(names, dead=(), **placement):
    nodes = [
        NodeDetails(
            node_id=node_id,
            rack=rack,
            state="dead" if node_id in dead else "live",
            is_voter=node_id <= 3,
            highest_feature_level=11,
        )
        for node_id, rack in enumerate(names, 1)
    ]
    copies = ReplicaDetails(feature_level=11, placement=PlacementDetails(**placement))
    return DescribeClusterResponse(details=nodes, copies=copies)


@pytest.mark.parametrize(
    "misplaced",
    [
        {"returning_partitions": 1},
        {"moving_bytes": 1},
        {"crowded_rotating": SomeTopics(names=["orders"], total=1)},
        {"crowded_pinned": SomeTopics(names=["orders"], total=1)},
    ],
)
def test_there_is_no_all_clear_while_a_replica_is_misplaced(misplaced):
    (settled,) = racks(cluster_in("abcabc"))

    assert "survives the loss of any one" in settled.what
    assert racks(cluster_in("abcabc", **misplaced)) == []


def test_a_rack_is_down_only_if_all_its_nodes_are():
    (outage,) = racks(cluster_in("abcabc", dead=(1, 3, 6)))

    assert outage.what == "rack c is down, with all its 2 nodes"


@pytest.mark.parametrize(
    ("names", "warns"), [("abc", True), ("abbcc", True), ("abca", False), ("abcd", False), ([None] * 3, False)]
)
def test_a_removal_that_leaves_too_few_racks_gets_a_warning(names, warns):
    nodes = cluster_in(names).details

    assert ("node 1 is the last in rack a" in removal_warning(nodes[0], nodes)) == warns
