"""What is deleted from the object store, and who may write there."""

import shutil
from pathlib import Path

import pytest
from support.external.buckets import MemoryBucket
from support.nodes.embedded import running_node
from support.nodes.sealed_replicas import VALUES, consume, create, holders, sealed, write_segment
from support.nodes.tiered import in_folder, in_memory, only_stored, stored, warnings
from support.waiting import until

from walrusmq.broker.metadata.commands import DeleteTopic, MoveLogStart
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.store_claim import segment_key
from walrusmq.broker.object_store.bucket import StoreError
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed
from walrusmq.protocol.errors import InvalidRequest


async def test_only_what_nothing_has_named_for_the_delay_is_swept(tmp_path: Path) -> None:
    bucket = MemoryBucket()
    async with running_node(tmp_path, **in_memory(bucket)) as node:
        await create([node])
        for _ in range(3):
            await write_segment([node])
        await stored([node])
        sweeper, topic_id = node.object_store.sweeper, node.image.topics_by_name["t"].id
        removed, protected, named = bucket.segments()
        bucket.objects[f"{node.image.store.folder}/segments/notes.txt"] = b"not ours"
        await node.proposer.propose(MoveLogStart(topic_id=topic_id, log_start_offset=20))
        before = set(lasting_objects(bucket))
        for _ in range(2):
            await sweeper.sweep()
        assert set(lasting_objects(bucket)) == before

        async def failing(keys) -> list[str]:
            raise StoreError("a snapshot can't be read")

        async def protecting(keys) -> list[str]:
            return [key for key in keys if key != protected]

        node.settings.remote_storage_delete_delay_ms = 0
        sweeper._unprotected = failing
        await sweeper.sweep()
        assert set(lasting_objects(bucket)) == before
        sweeper._unprotected = protecting
        await sweeper.sweep()
        assert before - set(lasting_objects(bucket)) == {removed}
        del bucket.objects[named]
        await sweeper.sweep()
        await stored([node])
        assert sealed(node)[0].stored_key in bucket.objects
        restored = ClusterImage.restore(node.image.snapshot())
        assert (restored.store, restored.topics) == (node.image.store, node.image.topics)


async def test_an_upload_that_was_swept_is_never_recorded(tmp_path: Path) -> None:
    bucket = MemoryBucket()
    async with running_node(tmp_path, **in_memory(bucket, remote_storage_delete_delay_ms=0)) as node:
        await create([node])
        await write_segment([node])
        await stored([node])
        current = find_sealed(node.image, SegmentName(node.image.topics_by_name["t"].id, 0, sealed(node)[0].id))
        late = segment_key(node.image.store.folder, *current.key, node.image.applied_index, "late")
        bucket.objects[late] = bucket.objects[current.segment.stored_key]
        await until(lambda: late not in bucket.objects)
        with pytest.raises(InvalidRequest, match="may have been swept"):
            await node.partitions.repair().changes.record(current, [], stored_key=late)


def lasting_objects(bucket: MemoryBucket) -> dict[str, bytes]:
    """All objects, except for those that the owner may add at any time."""
    folder = bucket.segments()[0].partition("/")[0]
    own = f"{folder}/snapshots/", f"{folder}/turns/"
    return {key: data for key, data in bucket.objects.items() if not key.startswith(own)}


async def test_two_clusters_cannot_share_a_prefix_even_with_one_id(tmp_path: Path) -> None:
    bucket = MemoryBucket()
    given = in_memory(bucket, cluster_id="a" * 22, remote_storage_delete_delay_ms=0)
    async with running_node(tmp_path / "first", **given) as first:
        await create([first])
        await write_segment([first])
        await stored([first])
        before = lasting_objects(bucket)
        async with running_node(tmp_path / "second", **given) as second:
            await create([second], local_retention_bytes="0")
            await write_segment([second])
            await until(lambda: "can't take segments: file:///in-memory belongs to another" in warnings(second))
            await second.object_store.sweeper.sweep()
            assert holders(second) == [{1}]
        assert lasting_objects(bucket) == before


async def test_a_copy_of_the_data_folder_takes_its_segments_along_and_harms_nothing(tmp_path: Path) -> None:
    bucket = MemoryBucket()
    given = in_memory(bucket, remote_storage_delete_delay_ms=0)
    async with running_node(tmp_path / "original", **given) as node:
        await create([node], local_retention_bytes="0")
        await write_segment([node])
        await only_stored([node])
    (original,) = bucket.segments()
    shutil.copytree(tmp_path / "original", tmp_path / "copy")
    async with running_node(tmp_path / "copy", **given) as node:
        await until(lambda: sealed(node)[0].stored_key != original)
        assert await consume(node, 10) == VALUES
        await node.proposer.propose(DeleteTopic(topic_id=node.image.topics_by_name["t"].id))
        await until(lambda: bucket.segments() == [original])


async def test_an_empty_folder_in_place_of_the_store_gets_no_segments(tmp_path: Path) -> None:
    folder = tmp_path / "bucket"
    async with running_node(tmp_path / "1", **in_folder(folder)) as node:
        await create([node], local_retention_bytes="0")
        await write_segment([node])
        await only_stored([node])
        folder.rename(tmp_path / "unmounted")
        folder.mkdir(exist_ok=True)
        await write_segment([node])
        await until(lambda: "Is its disk or share mounted?" in warnings(node))
        assert holders(node) == [set(), {1}]
        assert not any(folder.iterdir())
        shutil.rmtree(folder)
        (tmp_path / "unmounted").rename(folder)
        await only_stored([node])
        assert await consume(node, 20) == VALUES * 2
