"""Restore points on running nodes: what they hide and keep, who may use them, and when they end."""

import asyncio
import re
from pathlib import Path

import pytest
from support.clients.own import read_values, send_values
from support.external.buckets import MemoryBucket
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.nodes.logins import ADA, PASSWORD, node_with_logins
from support.nodes.tiered import in_folder, in_memory
from support.waiting import until
from support.wire.producing import put
from support.wire.reading import only_partition

from walrusmq.broker.activity import end_history
from walrusmq.broker.metadata.commands import DeleteTopic, MoveLogStart
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.restore_points import MAX_POINTS
from walrusmq.broker.node import Node
from walrusmq.broker.object_store.local_retention import LocalRetention
from walrusmq.broker.partitions import point_keeper
from walrusmq.cli.parsing.commands import Failed
from walrusmq.cli.topics import undo
from walrusmq.client import Admin, Producer, TopicPartition
from walrusmq.protocol.acls import Acl
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from walrusmq.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from walrusmq.runtime.disk.disk_health import DiskHealth

pytestmark = pytest.mark.usefixtures("virtual_time")

T0 = TopicPartition("t", 0)


def stored(bucket: MemoryBucket, **more: object) -> dict[str, object]:
    quick = {"monitor_check_ms": 200, "remote_storage_delete_delay_ms": 1_000, "offsets_topic_num_partitions": 1}
    return in_memory(bucket, **quick | {"remote_snapshot_interval_ms": 1_000, "remote_snapshot_count": 1} | more)


async def restore(admin: Admin, name: str = "t", target: str = "t") -> None:
    chosen = undo.choose(await undo.find_points(admin, name), name, None)
    await undo.restore(admin, chosen, target, validate_only=False)


async def purge(admin: Admin, offset: int = -1) -> None:
    topics = [DeleteRecordsTopic(name="t", partitions=[DeleteRecordsPartition(offset=offset)])]
    answer = await admin.ask(DeleteRecordsRequest(topics=topics, timeout_ms=5_000))
    assert not answer.topics[0].partitions[0].error_code


def has(contents: object, value: bytes) -> bool:
    return any(value in content for content in contents)


def on_disk(node: Node) -> list[bytes]:
    return [path.read_bytes() for path in Path(node.settings.data_dir, "topics").glob("*/*.log")]


async def test_no_client_reaches_a_deleted_topic_by_its_id_or_its_hidden_name(tmp_path):
    async with running_node(tmp_path, **stored(MemoryBucket())) as node, await Wire.to(node) as wire:
        topic_id = await create_topic(wire, "t")
        await put(wire, b"secret")
        async with Admin(node.bootstrap_servers) as admin:
            await admin.delete_topic("t")
            assert await admin.list_topics() == []
        hidden = node.image.topics[topic_id].name

        by_id, written = fetch("", 0), produce("", batch_of(b"late"))
        by_id.topics[0].topic_id = written.topic_data[0].topic_id = topic_id
        described = await wire.ask(MetadataRequest(topics=[MetadataRequestTopic(name=None, topic_id=topic_id)]), 12)
        assert described.topics[0].error_code == ErrorCode.UNKNOWN_TOPIC_ID
        assert only_partition(await wire.ask(by_id, 13)).error_code == ErrorCode.UNKNOWN_TOPIC_ID
        assert only_partition(await wire.ask(fetch(hidden, 0), 12)).error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        for request, version in ((written, 13), (produce(hidden, batch_of(b"late")), 9)):
            answer = (await wire.ask(request, version)).responses[0].partition_responses[0]
            assert answer.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

        reader, writer = await asyncio.open_connection(*node.http_address)
        writer.write(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        page = await reader.read()
        writer.close()
        assert b"walrus_partitions" in page
        assert re.findall(rb"\nwalrus_topics (.*)", page) == [b"0.0"]
        assert hidden.encode() not in page


@pytest.mark.parametrize("whole", [True, False], ids=["topic", "records"])
async def test_what_is_deleted_leaves_the_disk_at_once_and_the_store_when_its_time_is_over(tmp_path, whole):
    bucket = MemoryBucket()
    async with running_node(tmp_path, **stored(bucket)) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=1, configs={"walrus.restore.ms": "30000"})
        await send_values(node.bootstrap_servers, "t", b"secret")
        await (admin.delete_topic("t") if whole else purge(admin))
        await until(lambda: not has(on_disk(node), b"secret"))
        await asyncio.sleep(20)
        assert has(bucket.objects.values(), b"secret")

        await until(lambda: not has(bucket.objects.values(), b"secret"), patience_s=30)
        assert not (await undo.find_points(admin, "t")).topics


@pytest.mark.parametrize("whole", [True, False], ids=["topic", "records"])
async def test_what_is_erased_leaves_the_read_cache_and_other_records_stay_in_it(tmp_path, whole):
    def cached() -> list[bytes]:
        return [path.read_bytes() for path in Path(node.settings.data_dir, "cache").glob("*.block")]

    async with running_node(tmp_path, **stored(MemoryBucket())) as node, Admin(node.bootstrap_servers) as admin:
        for name, value in (("t", b"secret"), ("other", b"public")):
            await admin.create_topic(name, partitions=1, configs={"local.retention.bytes": "0", "segment.ms": "1"})
            await send_values(node.bootstrap_servers, name, value)
            await until(lambda value=value: not has(on_disk(node), value))
            assert await read_values(node.bootstrap_servers, name) == [value]
        assert has(cached(), b"secret")

        await (admin.delete_topic("t") if whole else purge(admin))
        await undo.erase(admin, "t", validate_only=False)
        await asyncio.sleep(1)
        assert not has(cached(), b"secret")
        assert has(cached(), b"public")


async def test_a_deleted_topic_that_has_left_the_disk_is_neither_sampled_nor_checked(tmp_path, monkeypatch):
    work = []
    async with running_node(tmp_path, **stored(MemoryBucket())) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=1)
        await send_values(node.bootstrap_servers, "t", b"secret")
        await admin.delete_topic("t")
        await until(lambda: not has(on_disk(node), b"secret"))

        candidates = LocalRetention._candidates
        monkeypatch.setattr(LocalRetention, "_candidates", lambda *given: work.append("check") or candidates(*given))
        monkeypatch.setattr(end_history, "add_sample", lambda *_: work.append("sample"))
        await asyncio.sleep(35)
        assert not work

        await restore(admin)
        await asyncio.sleep(6)
        assert "sample" in work


async def test_a_compacted_topic_returns_from_the_store_after_a_restart_and_is_compacted_again(tmp_path):
    settings = stored(MemoryBucket())
    configs = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01", "walrus.segment.entries": "1"}
    async with running_node(tmp_path, **settings) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=1, configs=configs)
        async with await Wire.to(node) as wire:
            await put(wire, b"stays", key=b"a")
            await put(wire, b"goes", key=b"b")
        await admin.delete_topic("t")
        await until(lambda: not has(on_disk(node), b"goes"))
        assert ClusterImage.restore(node.image.snapshot()).hidden_topics == node.image.hidden_topics

    async with running_node(tmp_path, **settings) as node, Admin(node.bootstrap_servers) as admin:
        await restore(admin)
        assert node.image.topics_by_name["t"].configs == configs
        assert await read_values(node.bootstrap_servers, "t") == [b"stays", b"goes"]
        async with await Wire.to(node) as wire:
            await put(wire, b"new", key=b"b")
        await asyncio.sleep(10)
        assert await read_values(node.bootstrap_servers, "t") == [b"stays", b"new"]


async def test_a_transaction_that_commits_after_the_deletion_returns_with_its_offsets(tmp_path):
    async with running_node(tmp_path, **stored(MemoryBucket())) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=1)
        await send_values(node.bootstrap_servers, "t", b"input")
        async with Producer(node.bootstrap_servers, transactional_id="x") as producer:
            await producer.begin_transaction()
            await producer.send("t", b"output")
            await producer.flush()
            await producer.send_offsets_to_transaction({T0: 1}, "g")
            await admin.delete_topic("t")
            with pytest.raises(Failed, match="a transaction is still open"):
                await restore(admin, target="other")
            await producer.commit_transaction()
            await asyncio.sleep(2)

        assert await admin.group_offsets("g") == {}
        await restore(admin, target="other")
        assert await admin.group_offsets("g") == {TopicPartition("other", 0): 1}
        assert await read_values(node.bootstrap_servers, "other") == [b"input", b"output"]


async def test_a_groups_offsets_outlive_their_retention_and_a_restart_while_the_topic_is_deleted(tmp_path):
    settings = stored(MemoryBucket(), offsets_retention_minutes=1, offsets_retention_check_interval_ms=5_000)
    settings |= {"remote_snapshot_interval_ms": 60_000, "log_cleaner_backoff_ms": 10_000}
    async with running_node(tmp_path, **settings) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=1)
        await send_values(node.bootstrap_servers, "t", b"a", b"b")
        await admin.reset_group("g", {T0: 1})
        await admin.delete_topic("t")
        await asyncio.sleep(90)

    async with running_node(tmp_path, **settings) as node, Admin(node.bootstrap_servers) as admin:
        await restore(admin)
        assert await admin.group_offsets("g") == {T0: 1}


async def test_a_group_with_a_pattern_is_given_no_deleted_topic(tmp_path):
    async with running_node(tmp_path, **stored(MemoryBucket())) as node, Admin(node.bootstrap_servers) as admin:
        for name in ("t", "t2"):
            await admin.create_topic(name, partitions=1)
        await admin.delete_topic("t")
        await admin.group_offsets("g")
        request = ConsumerGroupHeartbeatRequest(
            group_id="g", member_id="m", rebalance_timeout_ms=10_000, subscribed_topic_regex="t.*", topic_partitions=[]
        )
        while not ((answer := await admin.ask(request)).assignment and answer.assignment.topic_partitions):
            assert not answer.error_code
            request.member_epoch = answer.member_epoch
            await asyncio.sleep(1)
        assert [each.topic_id for each in answer.assignment.topic_partitions] == [node.image.topics_by_name["t2"].id]


async def test_routine_purges_dont_pile_up(tmp_path):
    async with running_node(tmp_path, **stored(MemoryBucket())) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=1, configs={"walrus.segment.entries": "1"})
        async with await Wire.to(node) as wire:
            for number in range(3 * MAX_POINTS):
                await put(wire, b"%d" % number)
                await purge(admin)
                await asyncio.sleep(0.5)

        (partition,) = node.image.topics_by_name["t"].partitions
        assert len(partition.points) == len(partition.sealed) == MAX_POINTS

        found = await undo.find_points(admin, "t")
        (limit,) = undo.limit_lines(found, undo.choose(found, "t", 1), "t")
        assert limit.startswith(f"t-0 can only be restored from offset {2 * MAX_POINTS} on.")
        later = undo.choose(found, "t", partition.points[1].last_ms)
        assert not list(undo.limit_lines(found, later, "t"))


async def test_retention_goes_on_behind_a_point_and_doesnt_count_it(tmp_path):
    async with running_node(tmp_path, **stored(MemoryBucket())) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=1, configs={"walrus.segment.entries": "1", "retention.ms": "5000"})
        async with await Wire.to(node) as wire:
            await put(wire, b"purged")
            await purge(admin)
            await asyncio.sleep(1)
            await put(wire, b"expires")
            await asyncio.sleep(10)
            await put(wire, b"new")

        await restore(admin)
        await asyncio.sleep(2)
        assert await read_values(node.bootstrap_servers, "t") == [b"purged", b"new"]
        await asyncio.sleep(10)
        assert await read_values(node.bootstrap_servers, "t") == []
        assert not (await undo.find_points(admin, "t")).topics


@pytest.mark.parametrize(
    ("kind", "name", "setting", "low"),
    [(2, "t", "retention.bytes", "1"), (4, "", "log.retention.ms", "1000"), (4, "", "log.retention.bytes", "1")],
)
async def test_each_lowered_limit_leaves_a_point_and_must_be_raised_again(tmp_path, kind, name, setting, low):
    async def set_to(value: str) -> None:
        change = AlterableConfig(name=setting, config_operation=0, value=value)
        resource = AlterConfigsResource(resource_type=kind, resource_name=name, configs=[change])
        assert not (await admin.ask(IncrementalAlterConfigsRequest(resources=[resource]))).responses[0].error_code

    async with running_node(tmp_path, **stored(MemoryBucket())) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=1, configs={"walrus.segment.entries": "1"})
        async with await Wire.to(node) as wire:
            for value in (b"a", b"b", b"c"):
                await put(wire, value)

        await set_to(low)
        await until(lambda: node.image.topics_by_name["t"].partitions[0].log_start_offset)
        with pytest.raises(Failed, match="raise it"):
            await restore(admin)
        await set_to("-1")
        await restore(admin)
        assert await read_values(node.bootstrap_servers, "t") == [b"a", b"b", b"c"]


async def test_a_restart_with_a_lower_default_leaves_a_point_and_a_raised_limit_leaves_none(tmp_path):
    settings = stored(MemoryBucket())
    async with running_node(tmp_path, **settings) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=1)
        await admin.create_topic("raised", partitions=1, configs={"retention.ms": "2000"})
        for name in ("t", "raised"):
            await send_values(node.bootstrap_servers, name, b"a")
        await admin.alter_configs("raised", {"retention.ms": "3000"})

    async with (
        running_node(tmp_path, log_retention_ms=1_000, **settings) as node,
        Admin(node.bootstrap_servers) as admin,
    ):
        await until(lambda: all(chain.log_start_offset for _, _, chain in node.image.partitions()))
        assert [topic.name for topic in (await undo.find_points(admin, "")).topics] == ["t"]


@pytest.mark.parametrize("whole", [True, False], ids=["topic", "records"])
async def test_a_full_disk_ends_only_the_points_that_are_on_it_even_without_the_store(tmp_path, monkeypatch, whole):
    bucket = MemoryBucket()
    async with running_node(tmp_path, **stored(bucket)) as node, Admin(node.bootstrap_servers) as admin:
        for name, value in (("old", b"uploaded"), ("t", b"local")):
            await admin.create_topic(name, partitions=1)
            await send_values(node.bootstrap_servers, name, value)
        await admin.delete_topic("old")
        await until(lambda: not has(on_disk(node), b"uploaded"))

        bucket.is_gone = True
        await (admin.delete_topic("t") if whole else purge(admin))
        await asyncio.sleep(5)
        assert has(on_disk(node), b"local")

        monkeypatch.setattr(DiskHealth, "is_full", lambda _: True)
        await until(lambda: not has(on_disk(node), b"local"), patience_s=1)
        assert [topic.name for topic in (await undo.find_points(admin, "")).topics] == ["old"]
        bucket.is_gone = False


async def test_the_oldest_deleted_topics_go_when_there_are_too_many(tmp_path, monkeypatch):
    monkeypatch.setattr(point_keeper, "MAX_HIDDEN_PARTITIONS", 4)
    async with running_node(tmp_path, **stored(MemoryBucket())) as node, Admin(node.bootstrap_servers) as admin:
        for name in "abc":
            await admin.create_topic(name, partitions=2)
            await admin.delete_topic(name)
            await asyncio.sleep(1)
        assert sorted(node.image.hidden_topics) == ["b", "c"]


async def test_a_deletion_that_was_decided_before_a_restore_is_refused_after_it(tmp_path):
    async with running_node(tmp_path, **stored(MemoryBucket())) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=1)
        await send_values(node.bootstrap_servers, "t", b"a")
        topic = node.image.topics_by_name["t"]
        await admin.delete_topic("t")
        late = [
            DeleteTopic(topic_id=topic.id, deleted_ms=topic.deleted_ms),
            MoveLogStart(topic_id=topic.id, log_start_offset=1, restored_ms=topic.restored_ms),
        ]

        await restore(admin)
        for command in late:
            with pytest.raises(KafkaError, match="restored meanwhile"):
                await node.proposer.propose(command)
        assert await read_values(node.bootstrap_servers, "t") == [b"a"]


async def test_a_restore_needs_each_of_its_rights(tmp_path):
    needed = [
        Acl.allow("User:bob", "alter", cluster=True),
        Acl.allow("User:bob", "read", topic="t"),
        Acl.allow("User:bob", "create", topic="mine"),
    ]
    guarded = {"authorizer": "standard", "super_users": "User:ada", **in_folder(tmp_path / "store")}
    (tmp_path / "store").mkdir()
    async with (
        node_with_logins(tmp_path / "data", **guarded) as node,
        Admin(node.bootstrap_servers, **ADA) as ada,
    ):
        await ada.set_user("bob", PASSWORD)
        await ada.create_topic("t", partitions=1)
        await ada.delete_topic("t")

        async with Admin(node.bootstrap_servers, **ADA | {"sasl_plain_username": "bob"}) as bob:
            assert not (await undo.find_points(bob, "")).topics
            await ada.create_acls([Acl.allow("User:bob", "describe", topic="t"), *needed])
            with pytest.raises(Failed, match="lacks the right DELETE"):
                await undo.erase(bob, "t", validate_only=False)

            for rule in needed:
                await ada.delete_acls([rule])
                with pytest.raises(Failed, match=f"lacks the right {rule.operation.name}"):
                    await restore(bob, target="mine")
                await ada.create_acls([rule])
            await restore(bob, target="mine")
        assert await ada.list_topics() == ["mine"]
