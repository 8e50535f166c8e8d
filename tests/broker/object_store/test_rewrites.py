"""A compacted partition stays restorable while it is rewritten. If it doesn't, the node and the restore say so."""

from contextlib import asynccontextmanager

import pytest
from support.external.buckets import MemoryBucket
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import roll
from support.nodes.restores import QUICK, next_snapshot, restored_node, seal, url_of
from support.nodes.sealed_replicas import sealed
from support.nodes.tiered import hold_uploads, stored, warnings
from support.waiting import until
from support.wire.producing import put_batch
from support.wire.reading import read_compacted

from walrusmq.broker.object_store import availability, rewrites, snapshots
from walrusmq.broker.object_store.lineage import Description
from walrusmq.broker.restore.check import check_store
from walrusmq.broker.settings.store_settings import RestoreUrl
from walrusmq.metrics.catalogue import STORE_STALE_PARTITION_AGE
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.segments.log_config import FOREVER

pytestmark = pytest.mark.medium

WRITTEN_MS = 1_000_000


@asynccontextmanager
async def table_node(folder, **given):
    """A node with the compacted topic ``t``, whose tombstones expire at once."""
    settings = {**QUICK, "remote_storage_url": url_of(folder), "log_cleaner_backoff_ms": 20, **given}
    async with running_node(folder / "old", **settings) as node:
        async with await Wire.to(node) as wire:
            await create_topic(
                wire, "t", cleanup_policy="compact", min_cleanable_dirty_ratio="0", delete_retention_ms="0"
            )
        yield node
        await node.kill()


async def write(node, **values):
    async with await Wire.to(node) as wire:
        for key, value in values.items():
            await put_batch(wire, encode_batch([Record(0, WRITTEN_MS, key.encode(), value)]))


async def write_segment(node, **values):
    await write(node, **values)
    await roll([node], "t", node.node_id)


async def compacted(node):
    partition = node.image.topics_by_name["t"].partitions[0]
    await until(lambda: partition.cleaned.offset == partition.open.first_offset)


async def records_of(node):
    await until(lambda: all(segment.holders for segment in node.led.get("t", 0).chain.sealed))
    async with await Wire.to(node) as wire:
        return [(record.key, record.value) for record in await read_compacted(wire, "t")]


async def test_a_snapshot_is_fresh_although_no_rewrite_is_uploaded(tmp_path, monkeypatch):
    hold_uploads(monkeypatch, lambda current: current.segment.generation)
    async with table_node(tmp_path, remote_snapshot_interval_ms=10**6, remote_storage_delete_delay_ms=0) as old:
        for values in ({"kept": b"1", "gone": b"1"}, {"gone": None}, {"new": b"2"}):
            await write_segment(old, **values)
            await compacted(old)
        await old.object_store.sweeper.sweep()
        await old.object_store.snapshots.store_last()
        assert not old.object_store.snapshots.stale_ages_s()

    async with restored_node(tmp_path, log_cleaner_backoff_ms=10**6) as new:
        assert dict(await records_of(new)) == {b"kept": b"1", b"gone": None, b"new": b"2"}


async def test_a_segment_that_is_sealed_while_the_cleaner_plans_is_not_used_before_its_upload(tmp_path, monkeypatch):
    async with table_node(tmp_path, log_cleaner_backoff_ms=10**6) as node:
        await write(node, a=b"1")
        await seal(node)
        hold_uploads(monkeypatch, lambda current: True)
        cleaner = node.partitions.cleaner
        plan = cleaner._due

        async def seal_and_plan(*arguments):
            await write_segment(node, a=b"2")
            return await plan(*arguments)

        monkeypatch.setattr(cleaner, "_due", seal_and_plan)
        await cleaner._compact_due()
        assert await records_of(node) == [(b"a", b"1"), (b"a", b"2")]


async def test_a_segment_that_is_rewritten_often_is_uploaded_once(tmp_path):
    large = bytes(rewrites.DEFERRED_BYTES)
    async with table_node(tmp_path, remote_snapshot_interval_ms=10**6) as node:
        await write_segment(node, large=large, a=b"1", b=b"1", c=b"1")
        for key in "abc":
            await write_segment(node, **{key: b"2"})
            await compacted(node)
        await node.object_store.backlog.check()
        assert not node.object_store.backlog.age_s

        await node.stop()
        assert sealed(node)[0].stored_key
        assert node.metrics.store_uploaded_bytes // len(large) == 2


@asynccontextmanager
async def stale_table(folder, monkeypatch):
    """A node that has compacted a segment before its upload. Also gives a function that lets the uploads go on."""
    held = {2}
    monkeypatch.setattr(snapshots, "UPLOADS_WAIT_S", 0.01)
    async with table_node(folder, log_cleaner_backoff_ms=10**6, monitor_check_ms=20) as node:
        await write(node, a=b"1")
        await seal(node)
        await next_snapshot(node)

        hold_uploads(monkeypatch, lambda current: current.segment.id in held)
        async with node.object_store.snapshots._taking:
            await write_segment(node, a=b"2", b=b"1")
            await write_segment(node, b=b"2")
            await node.partitions.cleaner.compact_all()
            await until(lambda: sealed(node)[-1].stored_key)
        await next_snapshot(node)
        yield node, held.clear


async def test_a_stale_partition_is_named_with_its_age_until_it_has_caught_up(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(snapshots, "MIN_LATE_MS", 0)
    async with stale_table(tmp_path, monkeypatch) as (node, release):
        noticed_ms = node.clock.now_ms()
        await until(lambda: "has stale partitions (1)" in warnings(node))
        assert list(dict(node.metrics.read())[STORE_STALE_PARTITION_AGE]) == [("t", "0")]
        assert "newest snapshot has t-0 as it was" in str(node.monitoring.diagnostics.describe_health().warnings)
        assert "the oldest is t-0" in caplog.text

        for _ in range(2):
            await next_snapshot(node)
        survey = (await check_store(RestoreUrl.of(url_of(tmp_path)), node.settings)).survey
        assert WRITTEN_MS < survey.stale["t", 0].as_of_ms < noticed_ms
        assert survey.missing[0].what == "the latest changes of t-0"

        release()
        await until(lambda: not node.object_store.snapshots.stale_ages_s())
        assert not (await check_store(RestoreUrl.of(url_of(tmp_path)), node.settings)).survey.missing


async def test_a_restore_finds_a_stale_partition_that_its_snapshot_does_not_list(tmp_path, monkeypatch, caplog):
    encode = Description.encode
    monkeypatch.setattr(Description, "encode", lambda described: encode(described._replace(stale_partitions=None)))
    async with stale_table(tmp_path, monkeypatch) as (node, _):
        await next_snapshot(node)

    monkeypatch.undo()
    async with restored_node(tmp_path):
        assert "the latest changes of t-0: the snapshot has this partition as of 1970-01-01 00:16:40" in caplog.text
        assert "no stored segment is missing" not in caplog.text
        assert "Stale partitions: 1." in caplog.text


async def test_while_the_store_is_down_later_segments_are_compacted_and_keep_their_tombstones(tmp_path, monkeypatch):
    monkeypatch.setattr(availability, "DOWN_AFTER_S", 0.01)
    bucket = MemoryBucket()
    async with table_node(tmp_path, bucket=bucket, remote_storage_upload_ms=20) as node:
        await write(node, gone=b"1")
        await until(lambda: node.image.topics_by_name["t"].partitions[0].tails)

        bucket.is_full = True
        await roll([node], "t", node.node_id)
        for rounds, values in enumerate(({"gone": None, "a": b"1"}, {"a": b"2"}, {"a": b"3"}), 1):
            await write_segment(node, **values)
            await until(lambda rounds=rounds: node.metrics.compactions == rounds)
        assert await records_of(node) == [(b"gone", b"1"), (b"gone", None), (b"a", b"3")]

        bucket.is_full = False
        await until(lambda: len(sealed(node)) == 1)
        await stored([node])
        assert await records_of(node) == [(b"a", b"3")]


async def test_the_cleaner_does_not_wait_for_ever_for_an_upload_that_hangs(tmp_path, monkeypatch):
    monkeypatch.setattr(rewrites, "FIRST_WAIT_S", 0.05)
    hold_uploads(monkeypatch, lambda current: True)
    async with table_node(tmp_path) as node:
        await write(node, a=b"1")
        await write_segment(node, a=b"2")
        await compacted(node)
        assert await records_of(node) == [(b"a", b"2")]


async def test_a_partition_that_is_always_one_upload_behind_does_not_grow_older(tmp_path, monkeypatch):
    held = set()
    hold_uploads(monkeypatch, lambda current: current.segment.id in held)
    async with table_node(tmp_path, log_cleaner_backoff_ms=10**6) as node:
        await next_snapshot(node)
        await node.object_store._periodic_snapshots.end()

        surveys = []
        for segment_id in (1, 2, 3):
            held.add(segment_id)
            await write_segment(node, a=b"1")
            held.discard(segment_id - 1)
            await until(lambda: all(segment.stored_key for segment in sealed(node)[:-1]))

            await node.object_store.snapshots.store_last()
            checked = await check_store(RestoreUrl.of(url_of(tmp_path)), node.settings)
            surveys.append(checked.survey)

    assert surveys[-1].stale["t", 0].as_of_ms == surveys[-2].source.name.taken_ms


async def test_a_restore_warns_if_tombstones_may_have_expired_since_its_snapshot(tmp_path, caplog):
    async with table_node(tmp_path, remote_storage_delete_delay_ms=0) as old:
        await write(old, kept=b"1", gone=b"1")
        await seal(old)
        await next_snapshot(old)
        await old.object_store._periodic_snapshots.end()

        await write_segment(old, gone=None, new=b"2")
        await compacted(old)
        await until(lambda: old.image.topics_by_name["t"].partitions[0].cleaned.expiry_ms == FOREVER)
        await stored([old])
        await until(lambda: len(list(tmp_path.glob("*/*/segments/*/*"))) == 3)  # two current ones, and the snapshot's
        assert b"gone" not in dict(await records_of(old))

    async with restored_node(tmp_path) as new:
        assert dict(await records_of(new)) == {b"kept": b"1", b"gone": b"1", b"new": b"2"}
        assert "keys that were deleted after the snapshot may be back in t-0" in caplog.text


async def test_originals_stand_in_for_rewrites_but_not_for_new_segments(tmp_path, monkeypatch):
    hold_uploads(monkeypatch, lambda current: current.segment.generation or current.segment.id == 3)
    async with table_node(tmp_path, remote_snapshot_interval_ms=10**6) as node:
        key = node.image.topics_by_name["t"].id, 0
        assert not node.object_store.has_all_originals(key)

        for values in ({"kept": b"1", "changed": b"1"}, {"changed": b"2"}):
            await write_segment(node, **values)
            await compacted(node)
        assert node.object_store.has_all_originals(key)
        assert await node._stop.last_upload()._find_unrestorable() == []

        await write_segment(node, new=b"3")
        assert not node.object_store.has_all_originals(key)
        assert await node._stop.last_upload()._find_unrestorable() == ["t-0"]


async def test_a_rewrite_is_uploaded_in_the_end_however_rare_snapshots_are(tmp_path, monkeypatch):
    monkeypatch.setattr(rewrites, "LONGEST_DEFERRAL_MS", 50)
    async with table_node(tmp_path, remote_snapshot_interval_ms=10**9) as node:
        for values in ({"kept": bytes(rewrites.DEFERRED_BYTES), "changed": b"1"}, {"changed": b"2"}):
            await write_segment(node, **values)
            await compacted(node)

        (partition,) = node.image.topics_by_name["t"].partitions
        await until(lambda: partition.sealed[0].generation and partition.sealed[0].stored_key)


async def test_a_last_upload_doesnt_wait_until_rewrites_are_due(tmp_path):
    large = bytes(rewrites.DEFERRED_BYTES)
    async with table_node(tmp_path, remote_snapshot_interval_ms=10**6) as node:
        for values in ({"kept": large, "changed": b"1"}, {"changed": b"2"}):
            await write_segment(node, **values)
            await compacted(node)
        (partition,) = node.image.topics_by_name["t"].partitions
        assert not partition.sealed[0].stored_key

        await node.object_store.hurry()
        await until(lambda: partition.sealed[0].stored_key)
