"""A node restores one snapshot of a cluster that is still running."""

import pytest
from support.nodes.embedded import Wire
from support.nodes.restores import commit, committed, next_snapshot, old_node, restored_node, seal, url_of, values
from support.waiting import until

from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest

pytestmark = pytest.mark.medium


def address_of(node):
    return "{}:{}".format(*node.internal_address)


def rescue_settings(folder, snapshot):
    return {"restore": f"{url_of(folder)}/{snapshot.key}", "remote_storage_url": (folder / "rescue").as_uri()}


async def test_a_node_that_restores_one_snapshot_does_not_join_its_cluster_but_others_join_that_node(tmp_path, caplog):
    async with old_node(tmp_path) as live:
        given = rescue_settings(tmp_path, await next_snapshot(live))
        async with restored_node(tmp_path, join=address_of(live), **given) as rescue:
            assert await values(rescue) == [b"a", b"b"]
            assert "join is ignored" in caplog.text

            async with restored_node(tmp_path, "second", join=address_of(rescue), **given) as second:
                assert second.cluster_id == rescue.cluster_id != live.cluster_id

        assert list(live.image.nodes) == [1]


async def test_such_a_node_starts_again_with_the_same_settings(tmp_path):
    async with old_node(tmp_path) as live:
        given = rescue_settings(tmp_path, await next_snapshot(live))
        for _ in range(2):
            async with restored_node(tmp_path, join=address_of(live), **given) as rescue:
                assert await values(rescue) == [b"a", b"b"]

        assert list(live.image.nodes) == [1]


async def test_a_service_file_that_names_the_clusters_own_folder_still_joins_it(tmp_path):
    async with old_node(tmp_path) as live:
        snapshots = f"{url_of(tmp_path)}/{(await next_snapshot(live)).folder}/snapshots"
        async with restored_node(tmp_path, restore=snapshots, join=address_of(live)) as new:
            assert new.cluster_id == live.cluster_id


async def test_a_named_snapshot_has_the_offsets_of_a_topic_that_was_deleted_after_it(tmp_path):
    async with old_node(tmp_path, offsets_topic_num_partitions=1) as live, await Wire.to(live) as wire:
        await commit(live, "g", 1)
        await next_snapshot(live)
        snapshot = await next_snapshot(live)
        await live.object_store.pause()

        await wire.ask(DeleteTopicsRequest(topic_names=["t"], timeout_ms=10_000), 5)
        await until(lambda: not live.coordinator.shard("g").get_committed_offsets("g"))
        await seal(live, OFFSETS_TOPIC)

    async with restored_node(tmp_path, **rescue_settings(tmp_path, snapshot)) as rescue:
        assert await committed(rescue, "g") == 1
