"""What isn't stored yet is shown, sealed in time, and stored at a clean stop."""

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import leading, put, three_nodes
from support.nodes.restores import QUICK, commit, committed, old_node, restored_node, url_of, values
from support.nodes.sealed_replicas import sealed
from support.nodes.tiered import warnings
from support.waiting import until

from walrusmq.broker.object_store import backlog
from walrusmq.broker.object_store.uploads import Uploads
from walrusmq.client import Admin
from walrusmq.protocol.messages.describe_cluster import DescribeClusterRequest


async def test_a_quiet_partition_is_stored_in_time_and_an_idle_one_makes_no_object(tmp_path):
    async with old_node(tmp_path, remote_storage_seal_ms=1000, monitor_check_ms=20) as node:
        async with await Wire.to(node) as wire:
            await create_topic(wire, "idle")
        await until(lambda: sealed(node)[-1].end_offset == 3 and sealed(node)[-1].stored_key)
        await until(lambda: not node.object_store.backlog.age_s)
        assert node.image.topics_by_name["idle"].partitions[0].open.id == 1


async def test_an_old_unstored_record_is_reported(tmp_path, monkeypatch):
    async with old_node(tmp_path, monitor_check_ms=20) as node:
        await until(lambda: node.services.diagnostics.unstored_age_ms() > 0)
        assert not warnings(node)
        monkeypatch.setattr(backlog, "UPLOAD_MS", -600_000)
        await until(lambda: "a restore would lose records that are" in warnings(node))
        assert node.object_store.backlog.is_late


@pytest.mark.parametrize("is_sealed", [False, True])
async def test_doctor_counts_records_that_came_since_the_last_check(tmp_path, monkeypatch, is_sealed):
    monkeypatch.setattr(Uploads, "follow", lambda *_: None)
    given = {"remote_storage_url": url_of(tmp_path), "monitor_check_ms": 10**6}
    async with running_node(tmp_path / "node", **given) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t")
        assert await unstored_age_ms(admin) == 0

        await put([node], "t", b"a")
        if is_sealed:
            await admin.roll_over("t")
        assert await unstored_age_ms(admin) > 0


async def unstored_age_ms(admin):
    return (await admin.ask(DescribeClusterRequest(include_details=True))).unstored_age_ms


async def test_a_clean_stop_stores_the_open_segments_and_the_offsets(tmp_path):
    given = {**QUICK, "remote_storage_url": url_of(tmp_path), "remote_snapshot_interval_ms": 10**6}
    async with running_node(tmp_path / "old", **given) as old, await Wire.to(old) as wire:
        await create_topic(wire, "t", retention_ms="-1")
        await put([old], "t", b"a")
        await commit(old, "g", 1)
    async with restored_node(tmp_path) as new:
        assert await values(new) == [b"a"]
        assert await committed(new, "g") == 1


async def test_a_node_of_a_cluster_stores_what_it_leads_before_it_stops(tmp_path):
    given = {**QUICK, "remote_storage_url": url_of(tmp_path), "remote_snapshot_interval_ms": 10**6}
    async with three_nodes(tmp_path / "old", **given) as nodes:
        async with Admin(nodes[0].bootstrap_servers) as admin:
            await admin.create_topic("t", partitions=1, configs={"retention.ms": "-1"})
        await put(nodes, "t", b"a")
        await leading(nodes, "t").stop()
        for node in nodes:
            await node.kill()
    async with restored_node(tmp_path) as new:
        assert await values(new) == [b"a"]
