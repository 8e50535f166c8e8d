"""What is said about a cluster that stays uneven, and what is left to the balancer."""

import pytest

from walrusmq.findings.finding import Verdict
from walrusmq.findings.placement import misplaced_topics, uneven_data, uneven_shares
from walrusmq.protocol.messages.describe_cluster import (
    DescribeClusterResponse,
    NodeDetails,
    PlacementDetails,
    ReplicaDetails,
    SomeTopics,
    UnevenShare,
)


def cluster_with(*, calm_checks=9, idle_checks=9, held_mb=(0, 0, 0, 0), is_balancing_on=True, **placement):
    nodes = [
        NodeDetails(node_id=node_id, rack=rack, state="live", size_bytes=size_mb << 20)
        for node_id, (rack, size_mb) in enumerate(zip("abcc", held_mb, strict=True), 1)
    ]
    nodes[0].calm_checks = calm_checks
    nodes[0].idle_checks = idle_checks
    details = PlacementDetails(is_balancing_on=is_balancing_on, **placement)
    return DescribeClusterResponse(details=nodes, copies=ReplicaDetails(feature_level=11, placement=details))


def uneven(pool):
    return [UnevenShare(pool=pool, counts_leaders=True, node_ids=[1, 2, 3, 4], counts=[15, 12, 5, 0])]


def test_uneven_leaders_are_reported_with_the_busiest_and_the_idlest_node():
    (finding,) = uneven_shares(cluster_with(uneven=uneven("ordinary")))

    assert finding.verdict is Verdict.WARNING
    assert finding.what == "the partitions of ordinary topics stay uneven: node 1 leads 15, and node 4 leads 0"


@pytest.mark.parametrize(
    ("pool", "facts", "warns"),
    [
        pytest.param("compacted", {"calm_checks": 0}, False, id="not before the balancer has had its turn"),
        pytest.param("compacted", {"moving_bytes": 1}, False, id="nor while data moves"),
        pytest.param("ordinary", {"idle_checks": 0}, False, id="nor while leaders rotate"),
        pytest.param("compacted", {"idle_checks": 0}, True, id="unless other topics rotate"),
        pytest.param("ordinary", {"calm_checks": 0, "idle_checks": 0, "is_balancing_on": False}, True, id="turned off"),
    ],
)
def test_only_what_stays_is_reported(pool, facts, warns):
    assert bool(uneven_shares(cluster_with(uneven=uneven(pool), **facts))) == warns


def test_data_is_compared_only_within_a_rack():
    assert not uneven_data(cluster_with(held_mb=(240, 240, 120, 120)))

    (finding,) = uneven_data(cluster_with(held_mb=(24, 24, 21, 3)))
    assert "node 3 holds 21 MiB, and node 4 only 3 MiB" in finding.what


@pytest.mark.parametrize(("calm_checks", "verdict"), [(0, Verdict.GOOD), (9, Verdict.WARNING)])
def test_moves_by_hand_are_advised_only_after_the_balancer_has_had_its_turn(calm_checks, verdict):
    crowded = SomeTopics(names=["orders"], total=1)
    (finding,) = misplaced_topics(cluster_with(calm_checks=calm_checks, crowded_rotating=crowded))

    assert finding.verdict is verdict
