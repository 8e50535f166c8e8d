"""The numbers on ``/metrics`` match what happened."""

from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families
from support.nodes.embedded import Wire, batch_of, create_topic, running_node
from support.nodes.embedded_clusters import leading, put, roll, three_nodes
from support.nodes.live_events import get
from support.timing.clocks import MovedClock
from support.timing.long_leases import LONG_LEASES
from support.waiting import until

from walrusmq import Admin
from walrusmq.broker.node import Node
from walrusmq.testing.nodes.local_cluster import LocalCluster

VALUES = b"a", b"b", b"c"
BATCH_BYTES = len(batch_of(*VALUES))


async def scraped(node: Node, name: str) -> dict[str, float]:
    """The samples of a metric, by the value of its label."""
    families = text_string_to_metric_families((await get(node, "/metrics"))[2])
    samples = [sample for family in families for sample in family.samples if sample.name == f"walrus_{name}"]
    return {"".join(sample.labels.values()): sample.value for sample in samples}


async def test_each_node_counts_its_share_of_a_topic_whose_segments_travel(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, **LONG_LEASES) as nodes, await Wire.to(nodes[0]) as wire:
        await create_topic(wire, "t", retention_ms="-1")
        await until(lambda: all("t" in node.image.topics_by_name for node in nodes))
        one = leading(nodes, "t")
        two = nodes[one.node_id % 3]
        await put(nodes, "t", *VALUES)
        for leader in (two, one, one):
            await roll(nodes, "t", leader.node_id)
            await put(nodes, "t", *VALUES)
        assert await scraped(one, "topic_entries_appended_total") == {"t": 9}
        assert await scraped(one, "topic_bytes_appended_total") == {"t": 3 * BATCH_BYTES}
        assert await scraped(two, "topic_entries_appended_total") == {"t": 3}
        assert await scraped(one, "held_entries") == {"open": 3, "sealed": 6}
        assert await scraped(two, "held_bytes") == {"open": 0, "sealed": BATCH_BYTES}
        assert await scraped(two, "segments") == {"open": 1, "sealed": 3, "unavailable": 0}


async def test_topics_above_the_limit_share_a_series_and_deleted_ones_have_none(tmp_path: Path) -> None:
    async with running_node(tmp_path, metrics_partitions=1) as node, Admin(node.bootstrap_servers) as admin:
        for topic in "abc":
            await admin.create_topic(topic)
            await put([node], topic, *VALUES)
        assert await scraped(node, "topic_entries_appended_total") == {"a": 3, "(other)": 6}
        await admin.delete_topic("a")
        assert await scraped(node, "topic_entries_appended_total") == {"(other)": 6}
    async with running_node(tmp_path) as node:
        await put([node], "b", *VALUES)
        assert await scraped(node, "topic_bytes_appended_total") == {"b": BATCH_BYTES, "c": 0}


async def test_syncs_and_retention_are_counted(tmp_path: Path) -> None:
    clock = MovedClock()
    async with running_node(tmp_path, clock=clock) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        assert await scraped(node, "fsync_entries_count") == {"": 0}
        for _ in range(2):
            await put([node], "t", *VALUES)
        assert await scraped(node, "fsync_entries_sum") == {"": 6}
        assert await scraped(node, "fsync_duration_seconds_count") == {"": 2}
        await roll([node], "t", 1)
        clock.ms += 8 * 86_400_000
        await node.partitions.retention.apply()
        assert await scraped(node, "retention_removed_bytes_total") == {"": 2 * BATCH_BYTES}


async def test_a_node_reports_the_nodes_that_it_has_lost_even_without_a_majority() -> None:
    with LocalCluster(**LONG_LEASES) as nodes:
        first, second, third = nodes.brokers
        (node,) = (host.node for host in nodes._hosts if host.node.node_id == 1)
        await until(lambda: not node.cluster.unreachable_nodes())
        assert await scraped(node, "node_up") == {"1": 1, "2": 1, "3": 1}

        with nodes.cut_link(first, second), nodes.cut_link(first, third), nodes.cut_link(second, third):
            await until(lambda: len(node.cluster.unreachable_nodes()) == 2)
            assert await scraped(node, "node_up") == {"1": 1, "2": 0, "3": 0}
