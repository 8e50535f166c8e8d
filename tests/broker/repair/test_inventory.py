"""Each node keeps just the files of sealed segments that the cluster needs from it."""

import shutil
import threading
import time
from pathlib import Path

import pytest
from support.nodes.embedded_clusters import again, three_nodes
from support.nodes.sealed_replicas import (
    SETTINGS,
    VALUES,
    consume,
    content,
    copied,
    create,
    folder_of,
    holders,
    log_of,
    sealed,
    write_segment,
)
from support.waiting import until

from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed
from walrusmq.protocol.records.batch import Record, encode_batch

pytestmark = pytest.mark.medium


def batch_at(offset):
    return encode_batch([Record(offset, 1000, None, b"stale")], base_offset=offset)


def is_idle(node):
    inventory = node.partitions.repair().inventory
    return not (inventory._listings or inventory._checks)


async def test_a_node_that_lost_its_topics_is_refilled(tmp_path):
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        one, _, three = nodes
        await create(nodes)
        for _ in range(3):
            await write_segment(nodes)
        await copied(nodes, 3)
        versions = [segment.version for segment in sealed(one)]
        await three.stop()
        shutil.rmtree(tmp_path / "3" / "topics")
        async with again(three, **SETTINGS) as three:
            await until(lambda: [segment.version - 2 for segment in sealed(one)] == versions)  # dropped, and added
            assert holders(one) == [{1, 2, 3}] * 3
            assert all(content(log_of(three, each)) == content(log_of(one, each)) for each in sealed(one))
            assert three.store.counters.damaged_replicas == 3


async def test_what_a_former_member_has_is_used_or_cut(tmp_path):
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        one, two, three = nodes
        await create(nodes)
        await write_segment(nodes)
        data = content(log_of(one))
        await until(lambda: is_idle(two) and is_idle(three))
        for node, found in ((two, data[: len(data) // 2 + 7]), (three, data + batch_at(10))):
            folder_of(node).mkdir(exist_ok=True)
            log_of(node).write_bytes(found)
        await copied(nodes, 3)
        assert content(log_of(two)) == content(log_of(three)) == data
        assert (two.metrics.repaired_bytes, three.metrics.repaired_bytes) == (len(data) // 2, 0)
        await three.stop()
        log_of(three).write_bytes(data + b"more")
        async with again(three, **SETTINGS) as three:
            await until(lambda: content(log_of(three)) == data)


@pytest.mark.parametrize("how", ["running", "down", "by a snapshot"])
async def test_every_holder_removes_what_retention_has_dropped(tmp_path, how):
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        one, _, three = nodes
        await create(nodes)
        for _ in range(2):
            await write_segment(nodes)
        await copied(nodes, 3)
        await until(lambda: is_idle(three))
        if how == "down":
            await three.stop()
        elif how == "by a snapshot":
            three.partitions.repair().inventory.follow = lambda *_: None
        first, second = (log_of(three, each) for each in sealed(one))
        await one.proposer.propose(MoveLogStart(topic_id=one.image.topics_by_name["t"].id, log_start_offset=10))
        if how == "by a snapshot":
            await until(lambda: len(sealed(three)) == 1)
            three.partitions.repair().check_all()
        if how == "down":
            async with again(three, **SETTINGS):
                await until(lambda: not first.exists())
        await until(lambda: not list(first.parent.glob(f"{first.stem}.*")))
        assert second.exists()
        assert three.store.names_set_aside() == []


async def test_a_replica_that_is_no_longer_needed_stays_for_a_running_backup(tmp_path):
    async with three_nodes(tmp_path, log_segment_delete_delay_ms=600_000, **SETTINGS) as nodes:
        await create(nodes)
        await write_segment(nodes)
        await copied(nodes, 3)
        await copied(nodes, 1)
        await until(lambda: all(map(is_idle, nodes)))
        assert all(log_of(node).exists() for node in nodes)


async def test_a_confirmed_replica_stays_until_the_segment_changes(tmp_path):
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        one, two, _ = nodes
        await create(nodes)
        await write_segment(nodes)
        changes = one.partitions.repair().changes
        current = find_sealed(one.image, SegmentName(one.image.topics_by_name["t"].id, 0, sealed(one)[0].id))
        await changes.ask(current, [2])
        two.partitions.repair().check_all()
        await until(lambda: is_idle(two))
        assert log_of(two).exists()
        await changes.record(current, [1])
        await until(lambda: not log_of(two).exists())


async def test_a_replica_without_a_name_is_used_if_its_holder_has_lost_the_file(tmp_path):
    """As after a restore, if the segment moved while the backup was taken."""
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        one, two, _ = nodes
        await create(nodes)
        await write_segment(nodes)
        await two.stop()
        folder_of(two).mkdir(exist_ok=True)
        log_of(one).rename(log_of(two))
        async with again(two, **SETTINGS) as two:
            await until(
                lambda: sealed(one)[0].version and all(log_of(nodes[each - 1]).exists() for each in holders(one)[0])
            )
            assert await consume(one, 10) == VALUES


async def test_logs_that_the_metadata_does_not_know_are_set_aside_in_partitions_that_others_lead(tmp_path):
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        one, _, three = nodes
        await create(nodes)
        await write_segment(nodes)
        await three.stop()
        open_id = one.image.topics_by_name["t"].partitions[0].open.id
        folder_of(three).mkdir(exist_ok=True)
        for segment_id in (open_id - 1, open_id, open_id + 1):
            (folder_of(three) / f"{segment_id:010}.log").write_bytes(batch_at(500))
        async with again(three, **SETTINGS) as three:
            assert {Path(name).suffixes[0] for name in three.store.names_set_aside()} >= {
                f".{open_id:010}",
                f".{open_id + 1:010}",
            }
            await until(lambda: len(three.store.names_set_aside()) == 3)
            nodes = (*nodes[:2], three)
            await write_segment(nodes, [b"on one"], next_leader=3)
            await write_segment(nodes, [b"on three"])
            assert await consume(one, 12) == [*VALUES, b"on one", b"on three"]


async def test_a_log_that_a_follower_writes_after_the_seal_is_removed(tmp_path):
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        _, two, _ = nodes
        await create(nodes, file_delete_delay_ms="0")
        await until(lambda: is_idle(two))
        folder, is_sealed = two.store.folder_of("t", two.image.topics_by_name["t"].id, 0), threading.Event()
        log = Path(folder.file(two.image.topics_by_name["t"].partitions[0].open.id, "log"))

        def write_late():
            is_sealed.wait(10)
            log.parent.mkdir(exist_ok=True)
            log.write_bytes(batch_at(0))

        written = two.store.resources.file_thread(folder).run(write_late)
        await write_segment(nodes)
        await copied(nodes, 1)
        looked_s = time.monotonic() + 0.2
        await until(lambda: is_idle(two) or time.monotonic() > looked_s)
        is_sealed.set()
        await written
        await until(lambda: not log.exists())
