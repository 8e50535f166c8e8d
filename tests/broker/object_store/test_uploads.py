"""Segments go to the object store, leave the nodes only once they are safe there, and come back."""

from pathlib import Path

import pytest
from support.external.buckets import MemoryBucket
from support.nodes.embedded import Wire, create_topic, produce, running_node
from support.nodes.embedded_clusters import leading, put, roll, three_nodes
from support.nodes.restores import commit, next_snapshot
from support.nodes.sealed_replicas import (
    VALUES,
    consume,
    copied,
    create,
    flip,
    holders,
    log_of,
    logs_of,
    sealed,
    write_segment,
)
from support.nodes.tiered import QUICK, configure, fetch_error, in_folder, in_memory, only_stored, stored, warnings
from support.waiting import until
from support.wire.reading import only_partition, read_compacted
from support.wire.wire_transactions import Route

from walrusmq.broker.metadata.commands import MarkLeaving, NamedValue, RemoveNode, ResourceType, SetConfigs
from walrusmq.broker.object_store import upload_takeover
from walrusmq.broker.object_store.bucket import StoreError
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.records.batch import Record, encode_batch

pytestmark = pytest.mark.medium


async def test_local_retention_keeps_the_newest_bytes_and_the_young_records(tmp_path: Path) -> None:
    async with running_node(tmp_path, **in_memory(MemoryBucket(), monitor_check_ms=50)) as node:
        await create([node])
        for _ in range(4):
            await write_segment([node])
        await stored([node])
        await configure(node, local_retention_bytes=str(sealed(node)[0].size_bytes + 1))
        await until(lambda: holders(node) == [set(), set(), {1}, {1}] and len(logs_of(node)) == 2)
        for timestamp in (node.clock.now_ms(), -1):
            async with await Wire.to(node) as wire:
                await wire.ask(produce("t", encode_batch([Record(0, timestamp, None, b"young", ())])), 9)
            await roll([node], "t", 1)
        await stored([node])
        await configure(node, local_retention_bytes="-2", local_retention_ms="3600000")
        await until(lambda: holders(node)[:4] == [set()] * 4)
        assert await consume(node, 42) == [*VALUES * 4, b"young", b"young"]
        assert holders(node)[4:] == [{1}, {1}]
        await put([node], "t", b"in a segment that nothing else seals")
        await configure(node, local_retention_ms="1")
        await only_stored([node])


@pytest.mark.parametrize("fault", ["is_full", "garbles", "is_gone"])
async def test_no_replica_goes_while_the_store_fails(tmp_path: Path, fault: str) -> None:
    bucket = MemoryBucket()
    async with running_node(tmp_path, **in_memory(bucket)) as node:
        await until(lambda: node.image.store.folder)
        setattr(bucket, fault, True)
        await create([node], local_retention_bytes="0")
        await write_segment([node])
        await until(lambda: "can't take segments" in warnings(node))
        assert [(each.holders, each.stored_key) for each in sealed(node)] == [((1,), "")]
        setattr(bucket, fault, False)
        await only_stored([node])
        assert await consume(node, 10) == VALUES


@pytest.mark.parametrize("harm", ["removed", "cut", "flipped"])
async def test_an_object_that_was_harmed_since_its_upload_is_stored_again(tmp_path: Path, harm: str) -> None:
    async with running_node(tmp_path / "1", **in_folder(tmp_path / "bucket")) as node:
        await create([node])
        await write_segment([node])
        await stored([node])
        path = tmp_path / "bucket" / sealed(node)[0].stored_key
        {"removed": path.unlink, "cut": lambda: path.write_bytes(b"short"), "flipped": lambda: flip(path, 99)}[harm]()
        await configure(node, local_retention_bytes="0")
        await only_stored([node])
        assert await consume(node, 10) == VALUES


async def test_the_sweeper_notices_an_object_that_is_cut_short(tmp_path: Path) -> None:
    bucket = MemoryBucket()
    async with running_node(tmp_path, **in_memory(bucket, remote_storage_delete_delay_ms=0)) as node:
        await create([node])
        await write_segment([node])
        await stored([node])
        key = sealed(node)[0].stored_key
        bucket.objects[key] = bucket.objects[key][:100]
        await until(lambda: sealed(node)[0].stored_key not in ("", key))


async def test_a_damaged_replica_is_mended_from_the_store(tmp_path: Path) -> None:
    async with running_node(tmp_path, **in_memory(MemoryBucket())) as node:
        await create([node])
        await write_segment([node])
        await stored([node])
        path = log_of(node)
    whole = path.read_bytes()
    path.write_bytes(whole[:500])
    async with running_node(tmp_path, **in_memory(node.object_store.bucket)) as node:
        assert await consume(node, 10) == VALUES
        assert path.read_bytes() == whole


async def test_turning_it_off_brings_the_segments_back_first(tmp_path: Path) -> None:
    bucket = MemoryBucket()
    async with running_node(tmp_path, **in_memory(bucket, remote_snapshot_interval_ms=0)) as node:
        await create([node], local_retention_bytes="0")
        await write_segment([node])
        await only_stored([node])
    async with running_node(tmp_path, **QUICK) as node:
        assert "this node has no remote.storage.url" in warnings(node)
        assert await fetch_error(node) == ErrorCode.KAFKA_STORAGE_ERROR
    bucket.is_gone = True
    async with running_node(tmp_path, **in_memory(bucket, remote_storage_delete_delay_ms=0)) as node:
        await configure(node, remote_storage_enable="false")
        await until(lambda: "the store is gone" in (node.partitions.repair().reconciler.problem or ""))
        bucket.is_gone = False
        await until(lambda: not bucket.segments())
    async with running_node(tmp_path, **QUICK) as node:
        assert await consume(node, 10) == VALUES
        assert not warnings(node)


async def test_turning_it_off_for_all_topics_brings_the_offsets_back_too(tmp_path: Path) -> None:
    given = in_memory(MemoryBucket(), remote_snapshot_interval_ms=100, offsets_topic_num_partitions=1)
    async with running_node(tmp_path, **given) as node:
        await create([node], local_retention_bytes="0")
        await write_segment([node])
        await commit(node, "g", 1)
        await next_snapshot(node)
        off = {"log.remote.storage.enable": "false", "remote.snapshot.interval.ms": "0"}
        configs = [NamedValue(name=name, value=value) for name, value in off.items()]
        await node.proposer.propose(SetConfigs(resource_type=ResourceType.BROKER, name="", configs=configs))
        await until(lambda: not any(each.stored_key for _, _, one in node.image.partitions() for each in one.sealed))
    async with running_node(tmp_path, **QUICK) as node:
        assert await consume(node, 10) == VALUES
        assert not warnings(node)


async def test_another_holder_stores_what_the_first_cannot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(*_: object) -> None:
        raise StoreError("this node's key may only read")

    monkeypatch.setattr(upload_takeover, "TAKEOVER_DELAY_S", 0.1)
    async with three_nodes(tmp_path, **in_memory(MemoryBucket(), replica_rejoin_ms=0)) as nodes:
        await create(nodes, remote_storage_enable="false")
        await write_segment(nodes)
        await copied(nodes, 3)
        first = nodes[sealed(nodes[0])[0].holders[0] - 1]
        monkeypatch.setattr(first.object_store._uploads, "_upload", refuse)
        await configure(nodes[0], remote_storage_enable="true")
        await stored(nodes)


async def test_a_topic_can_only_ask_for_a_store_that_there_is(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        with pytest.raises(AssertionError, match=r"set remote\.storage\.url"):
            await create_topic(wire, "t", remote_storage_enable="true")


async def test_a_new_node_serves_all_history_and_a_leaving_one_copies_nothing(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, **in_memory(MemoryBucket())) as nodes:
        one, two, three = nodes
        await create(nodes, leader=3, local_retention_bytes="0")
        await write_segment(nodes, next_leader=2)
        await only_stored(nodes)
        await one.proposer.propose(MarkLeaving(node_id=3, is_leaving=True))
        await only_stored(nodes)
        await one.proposer.propose(RemoveNode(node_id=3, incarnation=three.me.incarnation, heirs=[1]))
        assert await consume(two, 10) == VALUES
        assert not any(node.metrics.repaired_bytes for node in nodes)


async def test_the_store_stands_in_for_a_dead_holder_whose_removal_loses_nothing(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, **in_memory(MemoryBucket())) as nodes:
        one, _, three = nodes
        await create(nodes, leader=3)
        await write_segment(nodes)
        await stored(nodes)
        await three.kill()
        assert await consume(one, 10) == VALUES
        await one.proposer.propose(RemoveNode(node_id=3, incarnation=three.me.incarnation, heirs=[1]))
        assert await consume(one, 10) == VALUES


async def test_a_dead_holder_of_a_stored_segment_is_replaced(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, **in_memory(MemoryBucket(), repair_delay_ms=100)) as nodes:
        await create(nodes, leader=3)
        await write_segment(nodes)
        await stored(nodes)
        await nodes[2].kill()
        await until(lambda: holders(nodes[0]) in ([{1}], [{2}]))


async def test_a_compacted_topic_stays_on_its_leader_alone_and_each_generation_is_stored(tmp_path: Path) -> None:
    bucket = MemoryBucket()
    async with three_nodes(
        tmp_path,
        **in_memory(bucket, remote_storage_delete_delay_ms=100, replica_rejoin_ms=0, remote_snapshot_interval_ms=0),
    ) as nodes:
        await create(nodes, cleanup_policy="compact", min_cleanable_dirty_ratio="0", local_retention_bytes="0")
        await copied(nodes, 2)
        await until(lambda: all(node.image.topics_by_name["t"].partitions[0].open.is_replicated for node in nodes))
        route = Route(nodes)
        for leader, keys in ((1, b"abc"), (3, b"ab"), (3, b"a")):
            records = [Record(at, 1000, bytes([key]), keys, ()) for at, key in enumerate(keys)]
            request = produce("t", encode_batch(records))
            await route.ask(lambda: route.leader("t"), request, 9, lambda answer: only_partition(answer).error_code)
            await roll(nodes, "t", leader)
            await stored(nodes)
            await until(lambda leader=leader: all(each == {leader} for each in holders(nodes[0])))
        node = leading(nodes, "t")
        await until(lambda: [bool(each.generation and each.stored_key) for each in sealed(node)[:2]] == [True, True])
        await until(lambda: bucket.segments() == [each.stored_key for each in sealed(node)])
        async with await Wire.to(node) as wire:
            found = await read_compacted(wire, "t")
        assert [(each.key, each.value) for each in found] == [(b"c", b"abc"), (b"b", b"ab"), (b"a", b"a")]
