"""After a restore from the store, no group has committed an input whose result is missing."""

import asyncio
import shutil
from itertools import count

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import known_to_all, put, roll, three_nodes
from support.nodes.restores import commit, committed, next_snapshot, restored_node, url_of
from support.nodes.sealed_replicas import copy_if_there
from support.nodes.tiered import hold_uploads
from support.waiting import until
from support.wire.group_members import make_coordinator
from support.wire.transactional_producer import TransactionalProducer
from support.wire.wire_transactions import Route

from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.object_store.tails import Tails

pytestmark = pytest.mark.medium

SETTINGS = {"remote_snapshot_interval_ms": 200, "offsets_topic_num_partitions": 1}


async def create_topics(node, inputs):
    """The inputs are in ``t``, and stored. Each gives one record in ``results``."""
    async with await Wire.to(node) as wire:
        for topic in ("t", "results"):
            await create_topic(wire, topic, retention_ms="-1")
    return [b"input"] * inputs


async def restored_progress(folder, name="new"):
    """How many inputs the group has committed, and how many results a consumer sees."""
    async with restored_node(folder, name) as new:
        return await committed(new, "g") or 0, len(await Route([new]).committed("results"))


async def test_at_any_moment_the_store_has_the_results_of_each_committed_transaction(tmp_path):
    copies = [tmp_path / str(number) for number in range(3)]

    async def process(producer):
        for number in count(1):
            steps = [producer.write("results", b"result"), producer.commit_offset("g", number), producer.commit()]
            assert [await step for step in steps] == [0, 0, 0]
            await asyncio.sleep(0.005)

    running = running_node(tmp_path / "old", remote_storage_url=url_of(tmp_path), **SETTINGS)
    async with running as old, await Wire.to(old) as wire:
        await put([old], "t", *await create_topics(old, 10_000))
        await roll([old], "t", 1)
        await commit(old, "g", 0)

        processing = asyncio.create_task(process(await TransactionalProducer.started(wire)))
        for copy in copies:
            for _ in range(2):
                await next_snapshot(old)
            shutil.copytree(tmp_path / "bucket", copy / "bucket", copy_function=copy_if_there)
        assert not processing.done()
        processing.cancel()

    progress = [await restored_progress(copy) for copy in copies]
    assert all(0 < inputs <= results for inputs, results in progress), progress
    assert progress[0] < progress[-1]


@pytest.mark.parametrize("is_sealed", [False, True])
async def test_commits_wait_for_the_uploads_of_another_node_and_then_follow(tmp_path, monkeypatch, is_sealed):
    held = set()
    store_soon = Tails.store_soon
    monkeypatch.setattr(Tails, "store_soon", lambda tails, each: each.topic in held or store_soon(tails, each))
    hold_uploads(monkeypatch, lambda current: held and current.key[0] == nodes[0].image.topics_by_name["results"].id)

    async def snapshots():
        for _ in range(3):
            await next_snapshot(nodes[0])

    async def process(number):
        await put(nodes, "results", b"result")
        await commit(coordinator(), "g", number)

    def coordinator():
        return nodes[nodes[0].image.topics_by_name[OFFSETS_TOPIC].partitions[0].open.leader - 1]

    async with three_nodes(tmp_path / "old", remote_storage_url=url_of(tmp_path), **SETTINGS) as nodes:
        await put(nodes, "t", *await create_topics(nodes[0], 2))
        await roll(nodes, "results", 2)
        async with await Wire.to(nodes[0]) as wire:
            await make_coordinator(wire)
        await known_to_all(nodes, OFFSETS_TOPIC)
        await until(lambda: not coordinator().coordinator.is_loading)
        await process(1)
        await snapshots()

        held.add("results")
        await put(nodes, "results", b"result")
        if is_sealed:
            await roll(nodes, "results", 2)
        await commit(coordinator(), "g", 2)
        await snapshots()
        shutil.copytree(tmp_path / "bucket", tmp_path / "early" / "bucket", copy_function=copy_if_there)

        held.clear()
        await until(lambda: not nodes[0].object_store._cuts.is_pending)
        await snapshots()
        shutil.copytree(tmp_path / "bucket", tmp_path / "late" / "bucket", copy_function=copy_if_there)

    assert await restored_progress(tmp_path / "early") == (1, 1)
    assert await restored_progress(tmp_path / "late") == (2, 2)
