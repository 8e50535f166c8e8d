"""Objects that go missing or bad: nothing is dropped on their account, and they are stored again or salvaged."""

from pathlib import Path

import pytest
from support.external.buckets import MemoryBucket
from support.nodes.embedded import running_node
from support.nodes.embedded_clusters import three_nodes
from support.nodes.restores import next_snapshot, old_node, restored_node, values
from support.nodes.sealed_replicas import VALUES, consume, create, flip, holders, logs_of, sealed, write_segment
from support.nodes.tiered import configure, in_memory, only_stored, stored, warnings
from support.waiting import until

from walrusmq.broker.object_store import repairs
from walrusmq.broker.object_store.bucket import ObjectArchived, StoreError

pytestmark = pytest.mark.medium


def damage(bucket, key):
    bucket.objects[key] = bucket.objects[key].replace(VALUES[3], b"?" * len(VALUES[3]), 1)


async def stored_again(node, bucket, old_key):
    await until(lambda: sealed(node)[0].stored_key != old_key and sealed(node)[0].stored_key in bucket.objects)


@pytest.fixture(autouse=True)
def no_pause(monkeypatch):
    monkeypatch.setattr(repairs, "LASTING_S", 0)


@pytest.mark.parametrize("harm", [damage, lambda bucket, key: bucket.objects.pop(key)])
async def test_a_file_that_waits_for_its_removal_saves_a_harmed_object(tmp_path, harm):
    bucket = MemoryBucket()
    async with running_node(tmp_path, **in_memory(bucket)) as node:
        await create([node], local_retention_bytes="0", file_delete_delay_ms="1000000")
        await write_segment([node])
        await until(lambda: holders(node) == [set()])
        harm(bucket, key := sealed(node)[0].stored_key)
        await configure(node, file_delete_delay_ms="0")
    async with running_node(tmp_path, **in_memory(bucket)) as node:
        await stored_again(node, bucket, key)
        await only_stored([node])
        assert await consume(node, 10) == VALUES


async def test_the_scrubber_finds_damage_that_nobody_reads(tmp_path):
    bucket = MemoryBucket()
    async with running_node(tmp_path, **in_memory(bucket, scrub_bytes_per_second=1 << 40)) as node:
        await create([node])
        await write_segment([node])
        await stored([node])
        damage(bucket, key := sealed(node)[0].stored_key)
        await node.object_store._repairs.scrub()
        await stored_again(node, bucket, key)


async def test_only_the_damaged_batch_of_a_last_replica_is_given_up(tmp_path, caplog):
    bucket = MemoryBucket()
    async with running_node(tmp_path, **in_memory(bucket)) as node:
        await create([node], local_retention_bytes="0")
        await write_segment([node])
        await only_stored([node])
        damage(bucket, key := sealed(node)[0].stored_key)
        await node.object_store._repairs.repair(key)
        assert await consume(node, 9) == VALUES[:3] + VALUES[4:]
        await stored_again(node, bucket, key)
    assert "consumers skip the rest of offsets 0 to 9" in caplog.text


async def test_nothing_is_given_up_while_a_node_that_may_have_a_replica_is_down(tmp_path):
    bucket = MemoryBucket()
    async with three_nodes(tmp_path, **in_memory(bucket)) as nodes:
        await create(nodes, local_retention_bytes="0")
        await write_segment(nodes)
        await only_stored(nodes)
        await nodes[2].stop()
        await until(lambda: not nodes[0].image.is_live(3))
        damage(bucket, key := sealed(nodes[0])[0].stored_key)
        await nodes[0].object_store._repairs.repair(key)
        assert "node 3 may have a copy" in warnings(nodes[0])
        assert sealed(nodes[0])[0].stored_key == key


async def test_an_archived_object_is_not_given_up_for_a_damaged_file(tmp_path, monkeypatch):
    async def get(key, *span):
        if key == archived:
            raise ObjectArchived(f"{key} is archived")
        return await MemoryBucket.get(bucket, key, *span)

    bucket = MemoryBucket()
    async with running_node(tmp_path, **in_memory(bucket)) as node:
        await create([node])
        await write_segment([node])
        await stored([node])
        archived = sealed(node)[0].stored_key
        monkeypatch.setattr(bucket, "get", get)
        flip(min(logs_of(node)), 70)
        await node.object_store._repairs.repair(archived)
        assert sealed(node)[0].stored_key == archived
        assert "no live node has it intact" in warnings(node)


async def test_a_missing_last_replica_is_awaited_until_an_empty_object_gives_it_up(tmp_path):
    bucket = MemoryBucket()
    async with running_node(tmp_path, **in_memory(bucket)) as node:
        await create([node], local_retention_bytes="0")
        for _ in range(2):
            await write_segment([node])
        await only_stored([node])
        del bucket.objects[key := sealed(node)[0].stored_key]
        await node.object_store.sweeper.sweep()
        assert "objects are missing (1)" in warnings(node)
        bucket.objects[key] = b""
        await node.object_store.sweeper.sweep()
        assert await consume(node, 10) == VALUES


@pytest.mark.parametrize("harm", [lambda path: flip(path, 70), Path.unlink])
async def test_a_restored_cluster_mends_its_replica_from_the_old_folder(tmp_path, harm):
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
    async with restored_node(tmp_path) as new:
        await until(lambda: sealed(new)[0].stored_key.startswith(new.cluster_id))
        harm(tmp_path / "bucket" / sealed(new)[0].stored_key)
        await new.object_store._repairs.repair(sealed(new)[0].stored_key)
        await until(lambda: holders(new) == [{1}])
        assert await values(new) == [b"a", b"b"]


@pytest.mark.parametrize("is_all_lost", [False, True])
async def test_a_folder_that_has_lost_its_label_is_filled_again(tmp_path, is_all_lost):
    bucket = MemoryBucket()
    async with running_node(tmp_path, **in_memory(bucket)) as node:
        await create([node])
        await write_segment([node])
        await stored([node])
        bucket.objects = {key: bucket.objects[key] for key in bucket.segments() if not is_all_lost}
        await write_segment([node])
        await until(lambda: all(each.stored_key in bucket.objects for each in sealed(node)) and len(sealed(node)) == 2)
        await until(lambda: "owner" in bucket.objects and any("/snapshots/" in key for key in bucket.objects))
        assert len(logs_of(node)) == 2


async def test_one_node_with_a_wrong_url_does_not_take_the_bucket_for_lost(tmp_path):
    async with three_nodes(tmp_path, **in_memory(MemoryBucket())) as nodes:
        await create(nodes)
        await write_segment(nodes)
        await stored(nodes)
        claim, elsewhere = nodes[2].object_store.claim, MemoryBucket()
        others = elsewhere.objects = {f"{await claim.folder()}/notes": b""}
        claim._bucket = elsewhere
        for _ in range(2):  # the first may join a check that had begun
            outcome = await until_refused(claim)
        assert "isn't where this cluster has stored its segments" in outcome
        assert len(others) == 1


async def until_refused(claim):
    try:
        return await claim.check()
    except StoreError as error:
        return str(error)
