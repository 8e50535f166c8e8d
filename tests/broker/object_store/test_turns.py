"""A cluster and a clone of its disks never delete what the other needs."""

import asyncio
import shutil

import pytest
from support.external.buckets import MemoryBucket
from support.nodes.embedded import running_node
from support.nodes.embedded_clusters import again, three_nodes
from support.nodes.sealed_replicas import VALUES, consume, create, sealed, write_segment
from support.nodes.tiered import in_folder, in_memory, only_stored, stored, warnings
from support.waiting import until

from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.broker.object_store.bucket import Refused
from walrusmq.broker.object_store.turns import KEPT_TURNS
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.segments.stamps import stamp


def clone_disk(original, clone):
    """A block copy keeps inodes and birth times, so the stamps fit."""
    shutil.copytree(original, clone)
    files = OsFiles()
    for part in ("metadata", "topics"):
        stamp(files, f"{clone}/{part}")
    (clone / "segments.use").write_text(f"{files.boot_id()} {files.folder_id(f'{clone}/topics')}")


async def drop_before(node, offset):
    await node.proposer.propose(MoveLogStart(topic_id=node.image.topics_by_name["t"].id, log_start_offset=offset))


async def test_the_one_that_finds_the_others_turn_takes_a_folder_of_its_own(tmp_path):
    given = in_folder(tmp_path / "bucket", remote_storage_delete_delay_ms=0, remote_snapshot_interval_ms=0)
    async with running_node(tmp_path / "original", **given) as original:
        await create([original], local_retention_bytes="0")
        await write_segment([original])
        await only_stored([original])
    clone_disk(tmp_path / "original", tmp_path / "clone")
    async with running_node(tmp_path / "original", **given) as original:
        await write_segment([original])
        await only_stored([original])
        folder = original.image.store.folder
        async with running_node(tmp_path / "clone", **given) as clone:
            await until(lambda: clone.image.store.folder != folder)
            assert "One of the two runs on a clone" in warnings(clone)
            await until(lambda: sealed(clone)[0].stored_key.startswith(clone.image.store.folder))
            await drop_before(clone, 10)
            await until(lambda: clone.metrics.store_deleted_objects)
        assert original.image.store.folder == folder
        assert await consume(original, 20) == VALUES * 2


async def test_a_turn_that_a_clone_has_deleted_as_old_does_not_count_as_won(tmp_path):
    class Overtaken(MemoryBucket):
        is_cloned = False

        async def create(self, key, data):
            turns, _, number = key.rpartition("/")
            if self.is_cloned and number.isdigit():
                self.is_cloned = False
                for later in range(1, KEPT_TURNS + 1):
                    self.objects[f"{turns}/{int(number) + later:012}"] = b"the clone"
            return await super().create(key, data)

    async with running_node(tmp_path, **in_memory(bucket := Overtaken())) as node:
        claim = node.object_store.claim
        folder = await claim.folder()
        bucket.is_cloned = True
        assert await claim.confirm(node.image.applied_index) != folder


async def test_the_nodes_of_one_cluster_take_turns_without_alarm(tmp_path):
    async with three_nodes(tmp_path, **in_memory(MemoryBucket())) as nodes:
        folder = await nodes[0].object_store.claim.folder()
        for _ in range(5):
            turns = [node.object_store.claim.confirm(node.image.applied_index) for node in nodes]
            assert await asyncio.gather(*turns) == [folder] * 3


async def test_a_node_that_moves_to_another_disk_leaves_its_cluster_in_its_folder(tmp_path, caplog):
    given = in_memory(MemoryBucket())
    async with three_nodes(tmp_path, **given) as (one, _, three):
        folder = await one.object_store.claim.folder()
        await three.stop()
        (tmp_path / "3").rename(tmp_path / "old disk")
        shutil.copytree(tmp_path / "old disk", tmp_path / "3")
        async with again(three, **given) as moved:
            assert "the data folder was restored or copied" in caplog.text
            assert await moved.object_store.claim.folder() == folder


class Careless(MemoryBucket):
    async def create(self, key, data):
        await self.put(key, data)
        return True


@pytest.mark.parametrize(("kind", "left"), [(MemoryBucket, 0), (Careless, 1)])
async def test_without_conditional_writes_a_node_deletes_only_what_it_has_seen_made(tmp_path, kind, left):
    bucket = kind()
    given = in_memory(bucket, remote_storage_delete_delay_ms=0, remote_snapshot_interval_ms=0)
    for is_last in (False, True):
        async with running_node(tmp_path, **given) as node:
            if not is_last:
                await create([node])
            await write_segment([node])
            await stored([node])
            if is_last:
                keys = bucket.segments()
                await drop_before(node, 20)
                for _ in range(2):
                    await node.object_store.sweeper.sweep()
    assert bucket.segments() == keys[:left]


async def test_an_object_that_cannot_be_deleted_holds_up_no_other(tmp_path):
    class Locked(MemoryBucket):
        async def delete(self, keys):
            if keys == self.segments()[:1]:
                raise Refused("the object is locked")
            await super().delete(keys)

    given = in_memory(bucket := Locked(), remote_storage_delete_delay_ms=0, remote_snapshot_interval_ms=0)
    async with running_node(tmp_path, **given) as node:
        await create([node])
        for _ in range(3):
            await write_segment([node])
        await stored([node])
        await drop_before(node, 30)
        await until(lambda: len(bucket.segments()) == 1 and "the object is locked" in warnings(node))
