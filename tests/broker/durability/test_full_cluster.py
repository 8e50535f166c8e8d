"""With no byte free, a node or a cluster can still free its disks, however many partitions and commands it has."""

import asyncio
from glob import glob

import pytest
from support.disks.crash_disk import CrashDisk
from support.external.buckets import MemoryBucket
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node
from support.nodes.embedded_clusters import put, roll
from support.nodes.replicated_topic import replicated_topic
from support.nodes.tiered import in_memory
from support.waiting import until
from support.wire.reading import only_partition

from walrusmq import Admin
from walrusmq.broker.metadata.commands import DeleteTopic, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.metadata.reserve_shares import ReserveSpent
from walrusmq.broker.node import Node
from walrusmq.cli.topics.purge import delete_records, plan_purge
from walrusmq.consensus import reserve
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from walrusmq.protocol.records.batch import Producer

pytestmark = pytest.mark.slow

QUICK = {"monitor_check_ms": 20, "log_segment_delete_delay_ms": "1h"}


def setting(kind: ResourceType, name: str, config: str, value: str) -> SetConfigs:
    return SetConfigs(resource_type=kind, name=name, configs=[NamedValue(name=config, value=value)])


def deletion(offset: int, partitions: int = 1) -> DeleteRecordsRequest:
    named = [DeleteRecordsPartition(partition_index=index, offset=offset) for index in range(partitions)]
    return DeleteRecordsRequest(topics=[DeleteRecordsTopic(name="t", partitions=named)], timeout_ms=60_000)


def log_bytes(node: Node) -> int:
    """Unlike `Path.glob`, `glob` skips a folder that the node removes meanwhile."""
    files, folder = node.store.files, node.store.folder
    return sum(files.size_of(f"{folder}/{path}") or 0 for path in glob("topics/*/*.log", root_dir=folder))


async def spend_reserve(node: Node) -> None:
    """Propose commands that free nothing, until they are refused."""
    with pytest.raises(ReserveSpent):  # noqa: PT012
        for number in range(1_000):  # each adds to the metadata, so that no snapshot frees their space
            group = f"{number:g>1000}"
            await node.proposer.propose(setting(ResourceType.GROUP, group, "share.auto.offset.reset", "latest"))
            await asyncio.sleep(0.005)


@pytest.mark.parametrize("way", ["retention", "DeleteRecords", "purge"])
async def test_a_node_frees_more_partitions_than_its_reserve_has_commands_for(tmp_path, monkeypatch, way):
    monkeypatch.setattr(reserve, "RESERVE_BYTES", 24 << 10)
    disk, count = CrashDisk(tmp_path), 120
    async with running_node(tmp_path, files=disk, fsync="never", **QUICK) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", count, retention_ms="-1")
        for index in range(count):
            await wire.ask(produce("t", batch_of(bytes(5000)), partition=index), 9)
        disk.room = 0
        await spend_reserve(node)
        if way == "retention":
            await node.proposer.propose(setting(ResourceType.TOPIC, "t", "retention.ms", "1000"))
        elif way == "purge":
            async with Admin(node.bootstrap_servers) as admin:
                (topic,) = await admin.describe_topics("t")
                await delete_records(admin, await plan_purge(admin, topic, before=None))
        else:
            assert not any(each.error_code for each in (await wire.ask(deletion(1, count), 2)).topics[0].partitions)
        await until(lambda: not log_bytes(node))
        assert only_partition(await wire.ask(produce("t", batch_of(b"next")), 9)).base_offset == 1


async def test_a_node_with_room_leaves_the_others_enough_to_delete_a_topic(tmp_path, monkeypatch):
    monkeypatch.setattr(reserve, "CATCH_UP_BYTES", 256 << 10)
    async with replicated_topic(tmp_path, **QUICK) as nodes:
        await nodes.create(1, 2, 3)
        await nodes.put(bytes(500_000))
        nodes.disks[2].room = nodes.disks[3].room = 0
        await spend_reserve(nodes[1])
        await nodes[1].proposer.propose(DeleteTopic(topic_id=nodes[1].image.topics_by_name["t"].id))
        await until(lambda: not any(map(log_bytes, nodes.values())))
        await until(lambda: not nodes[1].proposer.shares.voters_used_percent)


async def test_a_batch_that_only_the_leader_had_is_stored_once_when_it_is_retried(tmp_path):
    async with replicated_topic(tmp_path, **QUICK) as nodes:
        await nodes.create(1, 2, 3)
        await nodes.put(bytes(6 << 17), producer=Producer(7, 0, 0))
        nodes.disks[2].room = nodes.disks[3].room = 0
        unstored = await nodes.send(b"retried", producer=Producer(7, 0, 1))
        assert unstored.error_code == ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND
        nodes.disks[1].room = 0
        async with await Wire.to(nodes[1]) as wire:
            assert only_partition(await wire.ask(deletion(1), 2)).low_watermark == 1
        await until(lambda: not any(map(log_bytes, nodes.values())))
        for disk in nodes.disks.values():
            disk.room = None
        await nodes.kill(1)
        await until(
            lambda: all(node.image.topics_by_name["t"].partitions[0].open.leader != 1 for node in nodes.values())
        )
        assert await nodes.put(b"deleted", producer=Producer(7, 0, 0)) == 0, "a duplicate"
        assert await nodes.put(b"retried", producer=Producer(7, 0, 1)) == 1
        assert nodes.leader.led.get("t", 0).high_watermark == 2


async def test_a_single_full_node_follows_more_changes_than_its_reserve_holds(tmp_path, monkeypatch):
    monkeypatch.setattr(reserve, "CATCH_UP_BYTES", 128 << 10)
    async with replicated_topic(tmp_path, log_retention_check_interval_ms=50, **QUICK) as nodes:
        await nodes.create(1, 2, 3, retention_ms="-1")
        await nodes.put(bytes(500_000))
        await until(lambda: log_bytes(nodes[3]) > 500_000)
        nodes.disks[3].room = 0

        change = setting(ResourceType.GROUP, "g" * 8000, "share.auto.offset.reset", "latest")
        for _ in range(80):
            await nodes[1].proposer.propose(change)
            await until(lambda: nodes[3].image.applied_index == nodes[1].image.applied_index)

        await nodes[1].proposer.propose(setting(ResourceType.TOPIC, "t", "retention.ms", "1"))
        await until(lambda: not log_bytes(nodes[3]))


async def test_a_disk_that_has_filled_during_an_outage_of_the_store_is_freed_afterwards(tmp_path):
    disk = CrashDisk(tmp_path)
    bucket = MemoryBucket()
    async with running_node(tmp_path, files=disk, **in_memory(bucket, **QUICK)) as node, await Wire.to(node) as wire:
        await node.object_store.claim.folder()
        await create_topic(wire, "t", retention_ms="-1", local_retention_bytes="0")
        await put([node], "t", bytes(500_000))

        bucket.is_full = True
        disk.room = 0
        await roll([node], "t", node.node_id)
        await spend_reserve(node)
        log = node.led.get("t", 0).log
        assert log.unwritten_producers is not None

        bucket.is_full = False
        await until(lambda: not log_bytes(node))
        await until(lambda: log.unwritten_producers is None)
