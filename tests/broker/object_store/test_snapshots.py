"""The controller's snapshots in the object store."""

import asyncio
import shutil
import subprocess

import pytest
from support.external.buckets import MemoryBucket
from support.nodes.embedded import Wire, batch_of, create_topic, produce
from support.nodes.embedded_clusters import roll
from support.nodes.restores import commit, kept, next_snapshot, old_node, restored_node, seal, values
from support.nodes.sealed_replicas import sealed
from support.nodes.tiered import hold_uploads
from support.processes.broker_process import installed_command
from support.waiting import until
from support.wire.reading import read_compacted

from walrusmq.broker.metadata.commands import DeleteTopic
from walrusmq.broker.object_store import snapshots
from walrusmq.broker.object_store.snapshot_objects import SnapshotName
from walrusmq.client import Admin
from walrusmq.protocol.errors import RequestTimedOut
from walrusmq.segments.sealed import merging

pytestmark = pytest.mark.medium


async def test_objects_stay_until_the_last_snapshot_that_names_them_expires(tmp_path):
    async with old_node(tmp_path, remote_snapshot_count=2, remote_storage_delete_delay_ms=0) as node:
        await commit(node, "g", 1)
        await next_snapshot(node)
        node.settings.remote_snapshot_interval_ms = 0
        stored = tmp_path / "bucket" / sealed(node)[0].stored_key
        offsets = node.image.topics_by_name["__consumer_offsets"].partitions
        await node.proposer.propose(DeleteTopic(topic_id=node.image.topics_by_name["t"].id))
        for _ in range(2):
            await node.object_store.sweeper.sweep()
        assert stored.exists()
        node.settings.remote_snapshot_interval_ms = 200
        await until(lambda: not stored.exists())
        assert len(await kept(node)) in (2, 3)  # the oldest goes once the newest is there
        assert min(each.open.id for each in offsets) == 1, "an empty segment isn't sealed"


async def test_a_snapshot_that_was_garbled_once_still_protects_its_objects(tmp_path):
    async with old_node(tmp_path) as node:
        path = tmp_path / "bucket" / (await next_snapshot(node)).key
        intact, key = path.read_bytes(), sealed(node)[0].stored_key
        (other := tmp_path / "bucket" / "other-0123456789ab" / "snapshots" / path.name).parent.mkdir(parents=True)
        node.settings.remote_snapshot_interval_ms = 0
        async with node.object_store.snapshots._taking:
            shutil.rmtree(path.parent)
            other.write_bytes(intact[:-1])
            assert await node.object_store.snapshots.find_unprotected_keys([key]) == [key]
            other.write_bytes(intact)
            assert not await node.object_store.snapshots.find_unprotected_keys([key])


async def test_the_old_cluster_keeps_what_a_restored_one_has_not_copied_yet(tmp_path, monkeypatch):
    async with old_node(tmp_path, remote_snapshot_count=1, remote_storage_delete_delay_ms=0) as old:
        await next_snapshot(old)
        stored, is_held = tmp_path / "bucket" / sealed(old)[0].stored_key, True
        hold_uploads(monkeypatch, lambda _: is_held)
        old.settings.remote_snapshot_count = 100
        async with restored_node(tmp_path, remote_snapshot_count=1) as new:
            await next_snapshot(new)
            old.settings.remote_snapshot_count = 1
            await old.proposer.propose(DeleteTopic(topic_id=old.image.topics_by_name["t"].id))
            for _ in range(2):
                await next_snapshot(old)
                await old.object_store.sweeper.sweep()
            assert stored.exists()
            is_held = False
            await until(lambda: not stored.exists())
            assert await values(new) == [b"a", b"b"]


async def test_a_compacted_partition_that_is_not_stored_keeps_its_last_chain_and_holds_up_no_other(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(snapshots, "UPLOADS_WAIT_S", 0.1)
    async with old_node(tmp_path, log_cleaner_backoff_ms=10**6) as old, await Wire.to(old) as wire:
        await create_topic(wire, "c", cleanup_policy="compact")
        await wire.ask(produce("c", batch_of(b"first", key=b"k")), 9)
        await seal(old, "c")
        await next_snapshot(old)
        hold_uploads(monkeypatch, lambda current: current.topic == "c")
        await wire.ask(produce("c", batch_of(b"second", key=b"k")), 9)
        await roll([old], "c", 1)
        await old.partitions.cleaner.compact_all()
        assert not any(each.stored_key for each in old.image.topics_by_name["c"].partitions[0].sealed)
        await seal(old)
        await next_snapshot(old)
    async with restored_node(tmp_path) as new, await Wire.to(new) as wire:
        assert await values(new) == [b"a", b"b", b"c"]
        await until(lambda: all(each.holders for each in new.led.get("c", 0).chain.sealed))
        assert [each.value for each in await read_compacted(wire, "c")] == [b"first"]


@pytest.mark.medium
async def test_a_deleted_user_is_in_no_newest_snapshot_for_long(tmp_path, monkeypatch):
    monkeypatch.setattr(snapshots, "EARLY_MS", 50)
    async with old_node(tmp_path, remote_snapshot_interval_ms=10**6) as old, Admin(old.bootstrap_servers) as admin:
        for change in (lambda: admin.set_user("grace", "her own secret"), lambda: admin.delete_user("grace")):
            await change()
            index = old.image.applied_index
            await until(lambda index=index: max(indexes_in(tmp_path), default=0) >= index)
    async with restored_node(tmp_path) as new:
        assert not new.image.users.by_name


def indexes_in(folder):
    return [int(each.name.partition("-")[0]) for each in folder.glob("bucket/*/snapshots/*") if "#" not in each.name]


def test_early_snapshots_do_not_push_out_the_history():
    names = [SnapshotName("f", at, taken_ms) for at, taken_ms in enumerate([0, 100, 200, 210, 220, 230])]
    assert [each.taken_ms for each in snapshots.expired_among(names, 3, 100)] == [0, 210, 220]


async def test_a_late_snapshot_is_reported(tmp_path, monkeypatch):
    monkeypatch.setattr(snapshots, "MIN_LATE_MS", 0)
    bucket = MemoryBucket()
    async with old_node(tmp_path, bucket=bucket, monitor_check_ms=20) as node:
        await next_snapshot(node)
        bucket.is_full, warnings = True, node.monitoring.readiness.warnings
        await until(lambda: "keep a recent snapshot of the metadata: there has been none for" in "".join(warnings()))
        await until(lambda: node.object_store.backlog.age_s)
        assert node.object_store.snapshots.is_late
        assert node.object_store.snapshots.age_s > 0.6
        command = [*installed_command(), "doctor", "--bootstrap", node.bootstrap_servers]
        doctor = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
        assert doctor.returncode == 1
        assert "can't keep a recent snapshot" in " ".join(doctor.stdout.split())
        assert "the oldest record that isn't in the object store is" in " ".join(doctor.stdout.split())
        bucket.is_full = False
        await until(lambda: not warnings() and not node.object_store.snapshots.is_late)


@pytest.mark.parametrize("has_pieces", [True, False])
async def test_a_snapshot_does_not_mix_a_merged_segment_with_its_earlier_pieces(tmp_path, monkeypatch, has_pieces):
    async def write(keys):
        for key in keys:
            await wire.ask(produce("c", batch_of(bytes([key]), key=bytes([key]))), 9)
            await seal(old, "c")

    monkeypatch.setattr(snapshots, "UPLOADS_WAIT_S", 0.1)
    monkeypatch.setattr(merging, "MIN_PIECES", 3)
    async with old_node(tmp_path, log_cleaner_backoff_ms=10**6) as old, await Wire.to(old) as wire:
        await create_topic(wire, "c", cleanup_policy="compact")
        await write(b"ab")
        await next_snapshot(old)
        async with old.object_store.snapshots._taking:
            await write(b"cde")
            chain = old.image.topics_by_name["c"].partitions[0].sealed
            later = [each.stored_key for each in chain[2:4]]
            hold_uploads(monkeypatch, lambda current: current.segment.id > 5 or (has_pieces and current.segment.epochs))
            await wire.ask(produce("c", batch_of(b"unstored", key=b"x")), 9)
            await old.partitions.cleaner.compact_all()
            await until(lambda: chain[0].epochs and (has_pieces or chain[0].stored_key))
            await roll([old], "c", 1)
        await next_snapshot(old)
    for key in () if has_pieces else later:
        next(tmp_path.glob(f"**/{key}")).unlink()
    async with restored_node(tmp_path) as new, await Wire.to(new) as wire:
        sealed = new.image.topics_by_name["c"].partitions[0].sealed
        assert [each.id for each in sealed[:2]] == ([1, 2] if has_pieces else [4, 5])
        await until(lambda: all(each.holders for each in new.led.get("c", 0).chain.sealed))
        assert [each.value for each in await read_compacted(wire, "c")][:5] == [b"a", b"b", b"c", b"d", b"e"]


async def test_committed_offsets_that_cannot_be_sealed_count_as_stale(tmp_path, monkeypatch):
    async def time_out(*_, **__):
        raise RequestTimedOut("the rollover isn't recorded yet")

    async with old_node(tmp_path) as node:
        monkeypatch.setattr(node.partitions.requested_rollovers, "roll_over", time_out)
        await commit(node, "g", 1)
        await until(lambda: ("__consumer_offsets", "0") in node.object_store.snapshots.stale_ages_s())

        monkeypatch.undo()
        await until(lambda: not node.object_store.snapshots.stale_ages_s())
