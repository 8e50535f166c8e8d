"""Metrics, Metadata, the page's events and the commands tell the same story about replicas."""

import asyncio
import json

import pytest
from prometheus_client.parser import text_string_to_metric_families
from support.nodes.embedded import Wire, batch_of
from support.nodes.embedded_clusters import again, put, roll, three_nodes
from support.nodes.live_events import get, watching
from support.timing.long_leases import LONG_LEASES
from support.waiting import PATIENCE_S, until

from walrusmq import Admin
from walrusmq.broker.partitions.partition_sizes import total_replica_size
from walrusmq.cli import main
from walrusmq.protocol.messages.describe_log_dirs import DescribeLogDirsRequest
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic

pytestmark = pytest.mark.slow

VALUES = b"a" * 1000, b"b", b"c"
BATCH_BYTES = len(batch_of(*VALUES))
SHORTAGES = (
    "partitions_without_leader", "partitions_under_min_isr", "partitions_under_replicated",
    "sealed_segments_unreadable", "sealed_segments_under_replicated", "repair_backlog_bytes",
)  # fmt: skip


async def scraped(node):
    """The samples of both pages, by name without ``walrus_`` and label values."""
    pages = [(await get(node, path))[2] for path in ("/metrics", "/metrics/kafka")]
    return {
        " ".join([sample.name.removeprefix("walrus_"), *sample.labels.values()]): sample.value
        for page in pages
        for family in text_string_to_metric_families(page)
        for sample in family.samples
    }


async def filled(nodes, name="t", **how):
    """A topic that node 1 leads, with one batch in a sealed segment and one in the open one."""
    async with Admin(nodes[0].bootstrap_servers) as admin:
        await admin.create_topic(name, configs={"retention.ms": "-1"}, **how)
    await until(lambda: all(name in node.image.topics_by_name for node in nodes))
    await roll(nodes, name, 3)
    await put(nodes, name, *VALUES)
    await roll(nodes, name, 1)
    await put(nodes, name, *VALUES)


async def lose_node_3(nodes):
    await nodes[2].kill()
    await until(lambda: all(len(node.image.topics_by_name["t"].partitions[0].open.members) == 2 for node in nodes[:2]))
    await until(lambda: not nodes[0].image.is_live(3))


@pytest.mark.usefixtures("no_late_reports")
async def test_a_topic_counts_once_and_each_disk_counts_its_replicas(tmp_path):
    async with three_nodes(tmp_path, **LONG_LEASES) as nodes:
        await filled(nodes)
        pages = [await scraped(node) for node in nodes]
        assert sum(page.get("topic_entries_appended_total t", 0) for page in pages) == 6
        assert sum(page["bytes_appended_total"] for page in pages) == 2 * BATCH_BYTES
        assert sum(page["replicated_bytes_total"] for page in pages) == 4 * BATCH_BYTES
        assert pages[0]["follower_unacknowledged_bytes 2"] == pages[0]["follower_lag_seconds 3"] == 0
        for node, page in zip(nodes, pages, strict=True):
            assert [page[name] for name in SHORTAGES] == [0] * len(SHORTAGES)
            for state in ("open", "sealed"):
                assert page[f"held_bytes {state}"] == page[f"topic_size_bytes {state} t"] == BATCH_BYTES
                assert page[f"held_entries {state}"] == page[f"topic_entries {state} t"] == 3
            assert page["held_segments open"] == page["segments open"] == 1
            assert await total_replica_size(node.image, node.store, node.slicer) == (6, 2 * BATCH_BYTES)
            async with await Wire.to(node) as wire:
                (folder,) = (await wire.ask(DescribeLogDirsRequest(topics=None), 4)).results
            assert folder.topics[0].partitions[0].partition_size == 2 * BATCH_BYTES


@pytest.mark.usefixtures("no_late_reports")
async def test_a_lost_node_shows_in_metrics_and_commands(tmp_path, capsys):
    async def run(*words):
        code = await asyncio.to_thread(main, [*words, "-b", nodes[0].bootstrap_servers])
        return code, *capsys.readouterr()

    async with three_nodes(tmp_path) as nodes:
        await filled(nodes)
        await filled(nodes, "single", replication_factor=1)
        await lose_node_3(nodes)
        page = await scraped(nodes[0])
        assert [page[name] for name in SHORTAGES] == [0, 0, 1, 1, 1, BATCH_BYTES]
        assert (page["segments unavailable"], page["topic_segments unavailable single"]) == (1, 1)
        async with await Wire.to(nodes[0]) as wire:
            (topic,) = (await wire.ask(MetadataRequest(topics=[MetadataRequestTopic(name="t")]), 9)).topics
        (partition,) = topic.partitions
        assert page["kafka_topic_partition_replicas 0 t"] == len(partition.replica_nodes) == 3
        assert page["kafka_topic_partition_in_sync_replica 0 t"] == len(partition.isr_nodes) == 2
        assert page["kafka_topic_partition_under_replicated_partition 0 t"] == 1
        assert (page["kafka_cluster_partition_atminisr t"], page["kafka_cluster_partition_underminisr t"]) == (1, 0)

        state = json.loads((await run("state", "t"))[1])
        assert (state["copies"], sorted(state["in_sync_nodes"]), state["unreadable_segments"]) == (3, [1, 2], [])
        *sealed, opened = state["under_replicated_segments"]
        assert ([state["sealed_segments"][str(each)] for each in sealed], opened) == ([3], state["current_segment"])
        state = json.loads((await run("state", "single"))[1])
        assert [state["segment_holders"][str(each)] for each in state["unreadable_segments"]] == [[3]]

        shown = json.loads((await run("nodes", "--json"))[1])
        assert [node["copies"] for node in shown["nodes"]] == [3, 2, 2]
        assert list(shown["copies"].values()) == [page[name] for name in SHORTAGES]
        assert "copies are missing for 1 partition and 1 sealed segment" in (await run("nodes"))[2]

        code, out, _ = await run("doctor")
        assert code == 1
        for text in ("node 3 is dead, and clients wait for it", "1 segment can't be read, in single", "to copy), in t"):
            assert text in out
        assert "`walrusmq topics alter single --replicas 3 -b " in out


async def test_an_open_page_follows_a_loss_and_its_repair(tmp_path):
    async def told_when(condition):
        async with asyncio.timeout(PATIENCE_S):
            while not condition(told := (await events.next())[1]):
                assert all("Other nodes have copies of all its records" in line for line in told["problems"])
        return told

    async with three_nodes(tmp_path, replica_rejoin_ms=0) as nodes:
        await filled(nodes)
        async with watching(nodes[0]) as events:
            (chain,) = (await events.next())[1]["topics"]["t"]["chains"]
            assert [sorted(each) for each in (chain["sealed"][-1][5], chain["inSync"])] == [[1, 2, 3]] * 2
            await lose_node_3(nodes)
            await put(nodes[:2], "t", *VALUES)
            await roll(nodes[:2], "t", 1)
            told = await told_when(lambda told: told["away"] == [3] and told["problems"])
            assert told["problems"][0].startswith("Node 3 is dead.")
            async with again(nodes[2], segment_copy_bytes_per_second=1) as three:
                told = await told_when(lambda told: told["repairs"])
                topic, partition, _, node_id, _, _, size_bytes = told["repairs"][0]
                assert (topic, partition, node_id, size_bytes) == ("t", 0, 3, 2 * BATCH_BYTES)
                assert three.monitoring.readiness.unready()
