"""``/metrics/kafka``: the cluster under kafka_exporter's names, the same from any node."""

import asyncio
import shutil
import subprocess
import time
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import leading, put, roll, three_nodes
from support.nodes.live_events import get
from support.timing.clocks import MovedClock
from support.timing.long_leases import LONG_LEASES
from support.waiting import until

from walrusmq import Admin, Consumer, Producer
from walrusmq.broker.activity import lag, own_activity
from walrusmq.broker.node import Node
from walrusmq.client.metadata import TopicPartition
from walrusmq.metrics.kafka_names import KAFKA_CATALOGUE
from walrusmq.segments.rollover_reason import RolloverReason

pytestmark = pytest.mark.medium

LAG_SECONDS = "walrus_consumergroup_lag_seconds"
type Samples = dict[tuple[str, ...], float]


async def scrape(node: Node) -> tuple[str, Samples]:
    """The page, and its samples by name and label values. Those of internal topics are left out."""
    status, _, page = await get(node, "/metrics/kafka", "any.name")
    assert status == 200
    samples = {
        (sample.name, *(value for _, value in sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(page)
        for sample in family.samples
        if sample.labels.get("topic") != "__consumer_offsets"
    }
    return page, samples


@pytest.mark.usefixtures("no_late_reports")
async def test_every_node_reports_the_offsets_leaders_and_lag_of_the_whole_cluster(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await create_topic(wire, "orders", 3, retention_bytes="5000000")
        for partition in range(3):
            await put(nodes, "orders", *[b"x"] * 10 * (partition + 1), partition=partition)
        async with Admin(nodes[0].bootstrap_servers) as admin:
            # the group is ahead in partition 2, as can happen if it commits during a slow scrape
            committed = {TopicPartition("orders", index): offset for index, offset in enumerate((4, 20, 33))}
            await admin.reset_group("billing", committed)
        pages = [await scrape(node) for node in nodes]
        ages = [samples.pop((LAG_SECONDS, "billing", "orders")) for _, samples in pages]
        assert all(age > 1_000_000 for age in ages), "the records of this test are from 2023"
        assert pages[0][1] == pages[1][1] == pages[2][1]
        _, samples = pages[0]
        assert samples["kafka_brokers",] == 3
        assert samples["kafka_topic_config", "retention.bytes", "orders"] == 5_000_000
        assert samples["kafka_topic_config", "retention.ms", "orders"] == nodes[0].settings.log_retention_ms
        assert samples["kafka_topic_config_info", "cleanup.policy", "orders", "delete"] == 1
        assert samples["kafka_topic_partitions", "orders"] == 3
        for index in range(3):
            where = str(index), "orders"
            assert samples["kafka_topic_partition_current_offset", *where] == 10 * (index + 1)
            assert samples["kafka_topic_partition_leader", *where] == leading(nodes, "orders", index).node_id
            assert samples["kafka_topic_partition_leader_is_preferred", *where] == 1
            assert samples["kafka_topic_partition_under_replicated_partition", *where] == 0
        assert [samples["kafka_consumergroup_lag", "billing", str(index), "orders"] for index in range(3)] == [6, 0, 0]
        assert samples["kafka_consumergroup_lag_sum", "billing", "orders"] == 6
        assert samples["kafka_consumergroup_members", "billing"] == 0
        assert samples["walrus_consumergroup_protocol", "billing", "classic"] == 1
        assert samples["walrus_topic_entries", "open", "orders"] == 60
        assert samples["walrus_topic_segments", "sealed", "orders"] == 0
        elsewhere = {LAG_SECONDS, "walrus_transaction_open_seconds"}
        elsewhere |= {"walrus_share_failures_in_a_row", "walrus_dead_letters_waiting"}
        elsewhere |= {"walrus_mirror_unfed", "walrus_mirror_fed_age_seconds"}
        assert {metric.name for metric in KAFKA_CATALOGUE} - elsewhere == {name for name, *_ in samples}


async def test_lag_in_seconds_is_the_age_of_the_oldest_unread_record(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("orders")
        now_ms = node.clock.now_ms()
        async with Producer(node.bootstrap_servers) as producer:
            for age_s in (3000, 2000, 1000):
                await producer.send("orders", b"x", timestamp_ms=now_ms - age_s * 1000)
        for committed, expected_s in ((0, 3000), (1, 2000), (2, 1000), (3, 0)):
            await admin.reset_group("billing", {TopicPartition("orders", 0): committed})
            _, samples = await scrape(node)
            age_s = samples[LAG_SECONDS, "billing", "orders"]
            assert expected_s <= age_s < expected_s + (100 if expected_s else 1)
        partition = node.led.get("orders", 0)
        assert partition is not None
        await node.rollovers.begin(partition, RolloverReason.MANUAL)
        await admin.reset_group("billing", {TopicPartition("orders", 0): 1})
        _, samples = await scrape(node)
        assert 2000 <= samples[LAG_SECONDS, "billing", "orders"] < 2100


async def test_lag_in_seconds_works_for_remote_segments_and_is_logged_once(
    virtual_time, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "walrusmq.groups")
    async with three_nodes(tmp_path, **LONG_LEASES) as nodes, Admin(nodes[0].bootstrap_servers) as admin:
        await admin.create_topic("orders")
        async with Producer(nodes[0].bootstrap_servers) as producer:
            for age_s in (7200, 1):
                await producer.send("orders", b"x", timestamp_ms=nodes[0].clock.now_ms() - age_s * 1000)
        await until(lambda: all("orders" in node.image.topics_by_name for node in nodes))
        holder = leading(nodes, "orders")
        await roll(nodes, "orders", holder.node_id % 3 + 1)
        for committed, expected_s in ((0, 7200), (0, 7200), (2, 0)):
            await admin.reset_group("billing", {TopicPartition("orders", 0): committed})
            async with asyncio.timeout(30):  # a scrape doesn't wait for a node that stalls
                while not 0 <= (await scrape(holder))[1].get((LAG_SECONDS, "billing", "orders"), -1) - expected_s < 100:  # noqa: ASYNC110
                    await asyncio.sleep(0.05)
    assert [line for line in caplog.messages if line.startswith("group ")] == [
        "group billing is 2 hours behind in orders. None of its consumers is running.",
        "group billing has caught up in orders",
    ]


async def test_the_number_of_series_is_limited_but_sums_are_complete(tmp_path: Path) -> None:
    async with running_node(tmp_path, metrics_partitions=2) as node:
        async with await Wire.to(node) as wire:
            await create_topic(wire, "orders", 5)
        await put([node], "orders", b"x", b"y", partition=4)
        async with Admin(node.bootstrap_servers) as admin:
            await admin.reset_group("billing", {TopicPartition("orders", index): 0 for index in range(5)})
        _, samples = await scrape(node)
        assert sum(name == "kafka_topic_partition_leader" for name, *_ in samples) == 2
        assert sum(name == "kafka_consumergroup_lag" for name, *_ in samples) == 2
        assert samples["kafka_consumergroup_lag_sum", "billing", "orders"] == 2
        assert samples["walrus_metrics_left_out", "group_partitions"] == 3
        assert samples["walrus_metrics_left_out", "partitions"] > 3
        assert samples["walrus_metrics_left_out", "groups"] == 0


async def test_groups_beyond_the_limit_are_counted_as_left_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(own_activity, "MAX_GROUPS", 2)
    async with running_node(tmp_path) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("orders")
        for number in range(5):
            await admin.reset_group(f"group-{number}", {TopicPartition("orders", 0): 0})
        _, samples = await scrape(node)
        assert sum(name == "kafka_consumergroup_members" for name, *_ in samples) == 2
        assert samples["walrus_metrics_left_out", "groups"] == 3


async def test_a_limit_leaves_out_the_groups_that_have_been_idle_the_longest(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(own_activity, "MAX_GROUPS", 3)
    monkeypatch.setattr(lag, "MAX_TIMED_RECORDS", 2)
    start, clock = {TopicPartition("orders", 0): 0}, MovedClock(int(time.time() * 1000))
    async with running_node(tmp_path, clock=clock) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("orders")
        await put([node], "orders", b"x")
        for name in ("running", *(f"job-{number}" for number in range(20))):
            await admin.reset_group(name, start)
            clock.ms += 1000
        async with Consumer(node.bootstrap_servers, "orders", group="running"):
            await until(lambda: node.coordinator.group("running").has_members)
            _, samples = await scrape(node)
            listed = [labels[0] for name, *labels in samples if name == "kafka_consumergroup_members"]
            assert listed == ["running", "job-19", "job-18"]
            assert [labels[0] for name, *labels in samples if name == "walrus_consumergroup_lag_seconds"] == listed[:2]
            assert samples["walrus_metrics_left_out", "groups"] == 18
            assert samples["walrus_metrics_left_out", "running_groups"] == 0
            monkeypatch.setattr(own_activity, "MAX_GROUP_OFFSETS", 1)
            assert (await scrape(node))[1]["walrus_metrics_left_out", "running_groups"] == 1


async def test_a_node_reports_all_of_its_own_metrics(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "orders", 2)
        _, _, page = await get(node, "/metrics")
        assert {metric.name for metric in node.metrics.missing()} == set()
        values = {
            sample.name: sample.value for family in text_string_to_metric_families(page) for sample in family.samples
        }
        assert values["walrus_ready"] == values["walrus_raft_leader"] == 1
        assert values["walrus_partitions_led"] == 2
        assert 0 < values["walrus_disk_free_bytes"] <= values["walrus_disk_size_bytes"]


async def test_any_group_name_comes_back_from_the_page_as_it_is(tmp_path):
    names = {'a"b\\c\nd', "\\n", "} 1\n# HELP", "a\rb\x00", "\u202e\u2028\x85", "__proto__"}
    async with running_node(tmp_path) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("orders")
        for name in names:
            await admin.reset_group(name, {TopicPartition("orders", 0): 0})
        _, samples = await scrape(node)
    assert {key[1] for key in samples if key[0] == "kafka_consumergroup_members"} == names


async def test_a_partition_whose_node_is_down_has_no_leader(tmp_path):
    async with three_nodes(tmp_path) as nodes, await Wire.to(nodes[0]) as wire:
        await create_topic(wire, "orders", 3)
        await nodes[2].stop()
        await until(lambda: not nodes[0].image.is_live(3))
        _, samples = await scrape(nodes[0])
        assert sorted(value for key, value in samples.items() if key[0] == "kafka_topic_partition_leader") == [1, 2]


@pytest.mark.skipif(shutil.which("promtool") is None, reason="needs promtool")
@pytest.mark.parametrize("path", ["/metrics", "/metrics/kafka"])
async def test_promtool_has_no_warning(tmp_path: Path, path: str) -> None:
    async with running_node(tmp_path) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("orders")
        await put([node], "orders", b"x")
        await admin.reset_group("billing", {TopicPartition("orders", 0): 0})
        _, _, page = await get(node, path)
    assert 'topic="orders"' in page
    done = await asyncio.to_thread(
        subprocess.run, ["promtool", "check", "metrics"], input=page, capture_output=True, text=True
    )
    assert (done.returncode, done.stdout + done.stderr) == (0, "")
