"""A node of a three-node cluster is killed for good, under load."""

from confluent_kafka.admin import AdminClient
from support.clients.confluent import committed

from benchmarks.containers import CLIENT_SETTINGS, PARTITIONS, PATIENCE_S, CheckedTraffic, ContainerCluster

SETTINGS = {"WALRUS_MONITOR_CHECK_MS": "100", "WALRUS_MAX_SEGMENT_ENTRIES": "25"}
GROUPS = [f"idle-{number}" for number in range(12)]
"""Enough that each node coordinates some."""


def test_no_record_or_offset_is_lost_with_a_node_that_never_returns_and_writes_go_on(image: str) -> None:
    with ContainerCluster(image, SETTINGS) as cluster:
        founder, *others = cluster.nodes
        left = ",".join(node.get_bootstrap_server() for node in others)
        with CheckedTraffic(cluster.bootstrap, "orders") as traffic:
            traffic.wait_for_progress()
            for number, group in enumerate(GROUPS):
                committed(cluster.bootstrap, group, "orders", PARTITIONS, commit=number)
            founder.get_wrapped_container().kill("SIGKILL")
            traffic.wait_for_progress(100)
        traffic.read_again()
        for number, group in enumerate(GROUPS):
            assert committed(left, group, "orders", PARTITIONS) == [number] * PARTITIONS
        assert sum(committed(left, "orders", "orders", PARTITIONS)) == traffic.sent
        admin = AdminClient({"bootstrap.servers": left, **CLIENT_SETTINGS})
        partitions = admin.list_topics("orders", PATIENCE_S).topics["orders"].partitions.values()
        assert [sorted(each.isrs) for each in partitions] == [[2, 3]] * PARTITIONS
