"""The object store gets an open segment's records without a seal, and a restore brings them back."""

import asyncio
import os
import shutil
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from support.external.buckets import MemoryBucket
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node
from support.nodes.embedded_clusters import leading, others, put, roll, three_nodes
from support.nodes.restores import (
    QUICK,
    commit,
    committed,
    next_snapshot,
    old_node,
    restored_node,
    seal,
    url_of,
    values,
)
from support.nodes.sealed_replicas import create, sealed
from support.nodes.tiered import configure, hold_uploads, in_memory, stored
from support.timing.clocks import StoppedClock
from support.waiting import until
from support.wire.producing import put_batch
from support.wire.transactional_producer import TransactionalProducer

from walrusmq.broker.metadata.commands import RecordTails
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.broker.object_store import backlog, snapshots
from walrusmq.broker.object_store.bucket import StoreError
from walrusmq.broker.restore.check import check_store
from walrusmq.broker.restore.source import NotRestorable
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.store_settings import RestoreUrl
from walrusmq.client import Consumer
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.segments.log.checkpoint import CLEAN_SHUTDOWN_FILE
from walrusmq.segments.sealed import merging

pytestmark = pytest.mark.medium


@pytest.fixture
def bucket():
    return MemoryBucket()


@asynccontextmanager
async def tailing(folder, bucket, partitions=1, **given):
    settings = {**QUICK, "remote_storage_upload_ms": 20, "monitor_check_ms": 20, **given}
    async with running_node(folder / "old", **in_memory(bucket, **settings)) as node:
        async with await Wire.to(node) as wire:
            await create_topic(wire, "t", partitions=partitions, retention_ms="-1")
        yield node
        await node.kill()


def restored(folder, bucket, snapshot_key=""):
    (folder / "bucket").mkdir()  # a restore checks that a file:// URL exists
    given = {"remote_storage_url": url_of(folder), "restore": f"{url_of(folder)}/{snapshot_key}"}
    return running_node(folder / "new", **in_memory(bucket, **QUICK, **given))


def tails(node, index=0):
    return node.image.topics_by_name["t"].partitions[index].tails


async def in_tails(node):
    """Wait until the tails have all records."""
    partition = node.led.get("t", 0)
    await until(lambda: tails(node) and tails(node)[-1].end_offset == partition.log_end_offset)


async def store(node, *records):
    for each in records:
        await put([node], "t", each)
        await in_tails(node)


def refuse(monkeypatch, bucket, part):
    """Make uploads fail whose keys have this part."""
    put_object = bucket.put

    async def failing(key, data):
        if part in key:
            raise StoreError("refused")
        await put_object(key, data)

    monkeypatch.setattr(bucket, "put", failing)


async def committed_values(node):
    await put([node], "t", b"end")
    found = []
    async with Consumer(node.bootstrap_servers, "t", isolation_level="read_committed") as consumer:
        async for record in consumer:
            if record.value == b"end":
                break
            found.append(record.value)
    return found


async def test_a_restore_has_the_records_of_a_segment_that_stayed_open(tmp_path, bucket):
    records = [b"%d" % number for number in range(7)]
    async with tailing(tmp_path, bucket) as old:
        await store(old, *records)
        await commit(old, "g", 7)
        assert (sealed(old), len(tails(old))) == ([], 3)
        await next_snapshot(old)
        await until(lambda: not old.object_store.backlog.age_s)
    async with restored(tmp_path, bucket) as new:
        assert await put([new], "t", b"new") > 7
        assert await values(new) == [*records, b"new"]
        assert await committed(new, "g") == 7
        await until(lambda: all(each.stored_key.startswith(new.cluster_id) for each in sealed(new)))


async def test_a_record_counts_as_unstored_until_a_snapshot_names_its_tail(tmp_path, bucket):
    async with tailing(tmp_path, bucket) as node:
        async with node.object_store.snapshots._taking:
            await store(node, b"a")
            await node.object_store.backlog.check()
            assert node.object_store.backlog.age_s
        await until(lambda: not node.object_store.backlog.age_s)


async def test_an_older_snapshot_keeps_the_tails_that_were_replaced_since(tmp_path, bucket):
    async with tailing(tmp_path, bucket, remote_snapshot_count=1000) as old:
        await store(old, b"a")
        chosen, first = await next_snapshot(old), tails(old)[0].stored_key
        async with old.object_store.snapshots._taking:
            await store(old, b"b" * 100)
            unnamed = tails(old)[0].stored_key
            await store(old, b"c" * 500)
            old.settings.remote_storage_delete_delay_ms = 0
            await old.object_store.sweeper.sweep()
            assert [key in bucket.objects for key in (first, unnamed)] == [True, False]
            await old.kill()
    async with restored(tmp_path, bucket, chosen.key) as new:
        assert await values(new) == [b"a"]


@pytest.mark.parametrize("is_continued", [False, True], ids=["at the end", "before a later segment"])
async def test_transactions_that_are_open_where_the_tails_end_are_aborted(tmp_path, bucket, is_continued):
    async with tailing(tmp_path, bucket) as old, await Wire.to(old) as wire:
        done, aborted, running = [await TransactionalProducer.started(wire, name) for name in "xyz"]
        for producer in (done, aborted, running):
            assert await producer.write("t", producer.name.encode() * 1000) == 0
        await in_tails(old)
        assert [await done.commit(), await aborted.abort()] == [0, 0]
        await until(lambda: len(old.led.get("t", 0).log.transactions.open) == 1)
        await in_tails(old)
        assert len(tails(old)) > 1
        await next_snapshot(old)
        await old.object_store.snapshots._taking.acquire()
        if is_continued:
            await roll([old], "t", old.node_id)
            assert await running.abort() == 0
            await put([old], "t", b"later")
            await roll([old], "t", old.node_id)
            await stored([old])
            await old.kill()
            del bucket.objects[sealed(old)[0].stored_key]
    async with restored(tmp_path, bucket) as new:
        assert await committed_values(new) == [b"x" * 1000, *[b"later"] * is_continued]


async def test_a_transaction_stays_committed_if_the_tails_have_all_of_a_sealed_segment(tmp_path, bucket, monkeypatch):
    refuse(monkeypatch, bucket, "/segments/")
    async with tailing(tmp_path, bucket) as old, await Wire.to(old) as wire:
        done, aborted = [await TransactionalProducer.started(wire, name) for name in "xy"]
        assert [await done.write("t", b"first"), await aborted.write("t", b"aborted")] == [0, 0]
        await in_tails(old)
        await roll([old], "t", old.node_id)
        assert [await done.write("t", b"second"), await done.commit(), await aborted.abort()] == [0, 0, 0]
        await until(lambda: not old.led.get("t", 0).log.transactions.open)
        await in_tails(old)
        await next_snapshot(old)
    async with restored(tmp_path, bucket) as new:
        assert await committed_values(new) == [b"first", b"second"]


async def test_a_transaction_stays_committed_if_its_segment_was_sealed_after_the_snapshot(tmp_path, bucket):
    async with tailing(tmp_path, bucket) as old, await Wire.to(old) as wire:
        done, aborted, running = [await TransactionalProducer.started(wire, name) for name in "xyz"]
        for producer in (done, aborted, running):
            assert await producer.write("t", producer.name.encode()) == 0
        await in_tails(old)
        await next_snapshot(old)
        await old.object_store.snapshots._taking.acquire()

        await roll([old], "t", old.node_id)
        assert [await done.write("t", b"second"), await done.commit(), await aborted.abort()] == [0, 0, 0]
        await until(lambda: len(old.led.get("t", 0).log.transactions.open) == 1)
        await roll([old], "t", old.node_id)
        await stored([old])
        await old.kill()
        del bucket.objects[sealed(old)[0].stored_key]

    async with restored(tmp_path, bucket) as new:
        assert await committed_values(new) == [b"x", b"second"]


async def test_compaction_waits_for_the_upload_and_the_tails_count_until_its_result_is_stored(
    tmp_path, bucket, monkeypatch
):
    monkeypatch.setattr(snapshots, "UPLOADS_WAIT_S", 0.05)
    held_from = [0]
    hold_uploads(monkeypatch, lambda current: current.segment.generation >= held_from[0])
    async with tailing(tmp_path, bucket, log_cleaner_backoff_ms=10**6) as old, await Wire.to(old) as wire:
        await configure(old, cleanup_policy="compact")
        for value in (b"old", b"new"):
            await wire.ask(produce("t", batch_of(value, key=b"k")), 9)
        await in_tails(old)
        await next_snapshot(old)
        async with old.object_store.snapshots._taking:
            await roll([old], "t", old.node_id)
            await old.partitions.cleaner.compact_all()
            assert not sealed(old)[0].generation
            held_from[0] = 1
            await stored([old])
            await old.partitions.cleaner.compact_all()
            assert sealed(old)[0].generation
        await next_snapshot(old)
    async with restored(tmp_path, bucket) as new:
        assert (await values(new))[-1] == b"new"


async def test_tails_that_a_snapshot_had_to_leave_out_dont_count(tmp_path, bucket, monkeypatch):
    monkeypatch.setattr(snapshots, "UPLOADS_WAIT_S", 0.05)
    hold_uploads(monkeypatch, lambda current: True)
    async with tailing(tmp_path, bucket, 2) as node, await Wire.to(node) as wire:
        await configure(node, cleanup_policy="compact")
        await next_snapshot(node)
        async with node.object_store.snapshots._taking:
            node.settings.remote_storage_upload_ms = 10**6
            await wire.ask(produce("t", batch_of(b"old", b"a", key=b"k")), 9)
            await roll([node], "t", node.node_id)
            await node.partitions.cleaner.compact_all()
            node.settings.remote_storage_upload_ms = 20
            for index in range(2):
                await wire.ask(produce("t", batch_of(b"b", key=b"k"), partition=index), 9)
            await in_tails(node)
            await until(lambda: tails(node, 1))
        for _ in range(2):
            await next_snapshot(node)
        assert node.image.store.snapshot_index < tails(node)[-1].recorded_at


async def test_a_missing_tail_is_reported_and_the_others_come_back(tmp_path):
    async with old_node(tmp_path, remote_storage_upload_ms=20, monitor_check_ms=20) as old:
        await store(old, b"d" * 1000, b"e")
        name = await next_snapshot(old)
    (tmp_path / "bucket" / tails(old)[0].stored_key).unlink()
    checked = await check_store(RestoreUrl.of(url_of(tmp_path)), old.settings)
    assert [each.what for each in checked.survey.missing] == ["offsets 2 to 3 of t-0"]
    with pytest.raises(NotRestorable, match="segments are missing or damaged"):
        async with restored_node(tmp_path):
            pass
    async with restored_node(tmp_path, restore=f"{url_of(tmp_path)}/{name.key}") as new:
        assert await values(new) == [b"a", b"b", b"e"]


async def test_a_lost_tail_is_uploaded_again(tmp_path, bucket):
    async with tailing(tmp_path, bucket) as old:
        await store(old, b"a" * 500, b"b")
        lost = tails(old)[0].stored_key
        del bucket.objects[lost]
        await old.object_store.sweeper.sweep()
        await until(lambda: all(each.stored_key in bucket.objects for each in tails(old)))
        await next_snapshot(old)
    async with restored(tmp_path, bucket) as new:
        assert await values(new) == [b"a" * 500, b"b"]


def flip_bit(log):
    log.write_bytes(log.read_bytes().replace(b"aaaa", b"aaba", 1))


@pytest.mark.parametrize(
    "harm",
    [flip_bit, Path.unlink, lambda log: os.truncate(log, 100), lambda log: shutil.rmtree(log.parents[1])],
    ids=["damaged", "missing", "short", "no topics folder"],
)
@pytest.mark.parametrize("is_clean", [False, True], ids=["killed", "stopped"])
@pytest.mark.medium
async def test_the_only_replica_of_an_open_segment_is_repaired_from_its_tails(tmp_path, bucket, harm, is_clean):
    async with tailing(tmp_path, bucket) as old, await Wire.to(old) as wire:
        await store(old, b"a" * 2000)
        aborted = await TransactionalProducer.started(wire)
        assert [await aborted.write("t", b"aborted"), await aborted.abort()] == [0, 0]
        await until(lambda: not old.led.get("t", 0).log.transactions.open)
        await store(old, b"b")
        log = Path(old.led.get("t", 0).log.file.path)
        if is_clean:
            await old.stop()
    for journal in log.parents[1].glob("journal-*") if harm is flip_bit else ():
        journal.write_bytes(journal.read_bytes().replace(b"aaaa", b"aaba", 1))
    harm(log)
    async with running_node(tmp_path / "old", **in_memory(bucket, **QUICK)) as node:
        assert await committed_values(node) == [b"a" * 2000, b"b"]


@pytest.mark.parametrize("is_missing", [False, True], ids=["damaged", "missing"])
async def test_a_lost_log_gets_back_the_intact_batches_around_a_bad_tail(tmp_path, bucket, is_missing):
    async with tailing(tmp_path, bucket) as old, await Wire.to(old) as wire:
        aborted = await TransactionalProducer.started(wire)
        assert await aborted.write("t", b"aborted") == 0
        await store(old, b"a" * 5000)
        assert await aborted.abort() == 0
        await until(lambda: not old.led.get("t", 0).log.transactions.open)
        await store(old, b"b" * 500, b"c")
        log, (_, bad, _) = Path(old.led.get("t", 0).log.file.path), tails(old)
        await old.stop()
    os.remove(log)
    bucket.objects[bad.stored_key] = bytes(bad.size_bytes) + bucket.objects[bad.stored_key][bad.size_bytes :]
    if is_missing:
        del bucket.objects[bad.stored_key]
    async with running_node(tmp_path / "old", **in_memory(bucket, **QUICK)) as node:
        await stored([node])
        assert await committed_values(node) == [b"a" * 5000, b"c"]


async def seal_in_outage(monkeypatch, bucket, nodes):
    """Seal a segment that can't be uploaded. Its tails have "a", and an aborted record without its marker."""
    leader = leading(nodes, "t")
    async with await Wire.to(nodes[0]) as wire, await Wire.to(leader) as to_leader:
        await wire.ask(FindCoordinatorRequest(key_type=1, coordinator_keys=["x"]), 4)
        await roll(nodes, TRANSACTIONS_TOPIC, 1)
        aborted = await TransactionalProducer.started(wire)
        assert await aborted.write("t", b"aborted", wire=to_leader) == 0
        await store(leader, b"a")
        refuse(monkeypatch, bucket, leader.image.topics_by_name["t"].id.hex())
        assert await aborted.abort() == 0
        await until(lambda: not leader.led.get("t", 0).log.transactions.open)
    await put(nodes, "t", b"in no tail")
    await roll(nodes, "t", 1)


@pytest.mark.medium
async def test_a_lost_sealed_log_is_salvaged_from_its_tails_and_uploaded(tmp_path, bucket, monkeypatch):
    async with tailing(tmp_path, bucket, transaction_state_log_num_partitions=1) as old:
        await seal_in_outage(monkeypatch, bucket, [old])
    monkeypatch.undo()
    shutil.rmtree(tmp_path / "old" / "topics")
    async with running_node(tmp_path / "old", **in_memory(bucket, **QUICK)) as node:
        await stored([node])
        assert await committed_values(node) == [b"a"]


@pytest.mark.slow
async def test_a_removed_nodes_sealed_segment_survives_as_far_as_its_tails_go(tmp_path, bucket, monkeypatch):
    given = {"remote_storage_upload_ms": 20, "monitor_check_ms": 20, "transaction_state_log_num_partitions": 1}
    async with three_nodes(tmp_path, **in_memory(bucket, **QUICK, **given, lease_ms=1500)) as nodes:
        await create(nodes, 3)
        await seal_in_outage(monkeypatch, bucket, nodes)
        await nodes[2].kill()
        monkeypatch.undo()
        await until(lambda: not nodes[0].image.is_live(3) and others(nodes[0]).controller.has_no_lease(3))
        assert "t-0 (offsets 2 to 3)" in (await nodes[0].cluster.remove_node(3)).message
        assert not (await nodes[0].cluster.remove_node(3, loses_records=True)).code
        await stored(nodes[:2])
        assert await committed_values(nodes[0]) == [b"a"]


@pytest.mark.parametrize("part", ["/tails/", "/snapshots/"])
async def test_a_segment_is_sealed_if_its_tail_or_the_snapshot_is_overdue(tmp_path, bucket, monkeypatch, part):
    async with tailing(tmp_path, bucket) as old:
        await next_snapshot(old)
        refuse(monkeypatch, bucket, part)
        monkeypatch.setattr(backlog, "GRACE_MS", 0)
        await put([old], "t", b"a")
        await until(lambda: sealed(old) and sealed(old)[0].stored_key and not tails(old))
    async with restored(tmp_path, bucket) as new:
        assert await values(new) == [b"a"]


async def test_a_large_segment_is_sealed_instead(tmp_path, bucket, monkeypatch):
    monkeypatch.setattr(backlog, "SEALED_BYTES", 1000)
    async with tailing(tmp_path, bucket) as node:
        await store(node, b"a")
        await put([node], "t", b"b" * 1000)
        await until(lambda: sealed(node) and sealed(node)[0].stored_key and not tails(node))


async def test_a_tail_has_no_record_that_a_power_loss_could_take(tmp_path, bucket):
    async with tailing(tmp_path, bucket, fsync="never") as node:
        await store(node, b"a")
        assert node.led.get("t", 0).log.synced_offset == 1


async def test_no_merge_comes_between_a_shutdowns_last_upload_and_its_snapshot(tmp_path, bucket, monkeypatch):
    """A snapshot can't name a merged segment before its upload, so it would repeat the previous snapshot's chain."""
    rarely = {"remote_storage_upload_ms": 10**6, "remote_snapshot_interval_ms": 10**6, "log_cleaner_backoff_ms": 1}
    written = [b"a", b"b", b"c", b"d", b"open"]
    async with tailing(tmp_path, bucket, **rarely) as old, await Wire.to(old) as wire:
        await configure(old, cleanup_policy="compact")
        at_work, store_last = old.partitions.cleaner._is_at_work, old.object_store.snapshots.store_last
        await at_work.acquire()
        for value in written:
            await put_batch(wire, encode_batch([Record(0, 1000, value, value)]))
            if value != b"open":
                await seal(old)
            if value == b"c":
                await old.object_store.snapshots.store_last()

        async def let_the_cleaner_run_first(*given, **named):
            hold_uploads(monkeypatch, lambda _: True)
            at_work.release()
            async with at_work:
                return await store_last(*given, **named)

        monkeypatch.setattr(merging, "MIN_PIECES", 3)
        monkeypatch.setattr(old.object_store.snapshots, "store_last", let_the_cleaner_run_first)
        await old.stop()
    async with restored(tmp_path, bucket) as new:
        assert await values(new) == written


async def test_many_partitions_share_a_command(tmp_path, bucket, monkeypatch):
    monkeypatch.setattr("walrusmq.broker.object_store.tails.LINGER_S", 60)
    async with tailing(tmp_path, bucket, 20, remote_storage_upload_ms=10**6) as node:
        commands = []
        node.image.subscribe(lambda change: commands.append(type(change.command)))
        for index in range(20):
            await put([node], "t", b"a", partition=index)
        await node.object_store.backlog.hurry()
        await until(lambda: all(tails(node, index) for index in range(20)))
        assert commands.count(RecordTails) == 1


async def test_tails_that_fall_due_together_are_spread_out(tmp_path, bucket, monkeypatch):
    clock, asked, counts = StoppedClock(), set(), []
    async with tailing(tmp_path, bucket, 40, clock=clock, remote_storage_upload_ms=8_000) as node:
        monkeypatch.setattr(node.object_store._tails, "store_soon", asked.add)
        for index in range(40):
            await put([node], "t", b"a", partition=index)
        await node.object_store.backlog.check()
        for seconds in (5.875, 1.125, 1):
            clock.run_for(seconds, node)
            await node.object_store.backlog.check()
            counts.append(len(asked))
        assert 0 == counts[0] < counts[1] < counts[2] == 40


async def test_a_topic_that_leaves_the_store_drops_its_tails(tmp_path, bucket):
    async with tailing(tmp_path, bucket) as node:
        await store(node, b"a")
        await configure(node, remote_storage_enable="false")
        await until(lambda: not tails(node))


@pytest.mark.parametrize(
    ("given", "tails_ms", "within_ms"),
    [
        ({}, 240_000, 240_000),
        ({"remote.storage.seal.ms": 600_000}, 0, 600_000),
        ({"remote.storage.seal.ms": 0}, 0, 0),
        ({"remote.storage.seal.ms": 5_000, "remote.storage.upload.ms": 1_000}, 1_000, 1_000),
        ({"remote.storage.upload.ms": 0}, 0, 600_000),
        ({"remote.snapshot.interval.ms": 0}, 0, 600_000),
        ({"remote.snapshot.interval.ms": 3_600_000}, 0, 600_000),
        ({"remote.snapshot.interval.ms": 3_600_000, "remote.storage.upload.ms": 3_600_000}, 3_600_000, 3_600_000),
    ],
)
def test_the_settings_decide_between_tails_and_seals(given, tails_ms, within_ms):
    settings = Settings.load({"remote.storage.url": "file:///store", **given})
    assert (settings.store_tails_ms, settings.store_within_ms) == (tails_ms, within_ms)


@pytest.mark.parametrize("ending", ["stopped", "killed", "killed and cut"])
async def test_damage_between_intact_batches_is_repaired_from_the_tails(tmp_path, bucket, ending):
    records = [b"first", b"a" * 2000, b"third", b"last"]
    async with tailing(tmp_path, bucket) as old:
        await store(old, *records)
        log = Path(old.led.get("t", 0).log.file.path)
        if ending == "stopped":
            await old.stop()
        elif ending == "killed":
            bucket.is_full = True
            records.append(b"in no tail")
            await put([old], "t", records[-1])

    bucket.is_full = False
    flip_bit(log)
    if ending != "stopped":
        (tmp_path / "old" / CLEAN_SHUTDOWN_FILE).unlink()
    if ending == "killed and cut":
        os.truncate(log, tails(old)[-1].end_position - 10)

    async with running_node(tmp_path / "old", **in_memory(bucket, **QUICK)) as node:
        assert await committed_values(node) == records


async def test_a_tail_that_hangs_holds_up_no_other(tmp_path, bucket, monkeypatch):
    store_object = bucket.put
    hanging = []

    async def hang_in_partition_1(key, data):
        if "-1/" in key:
            hanging.append(key)
            await asyncio.Event().wait()
        await store_object(key, data)

    monkeypatch.setattr(bucket, "put", hang_in_partition_1)
    monkeypatch.setattr("walrusmq.broker.object_store.tails.LINGER_S", 0.01)
    async with tailing(tmp_path, bucket, 2) as node:
        await put([node], "t", b"slow", partition=1)
        await until(lambda: hanging)

        await store(node, b"a")
        assert not tails(node, 1)


async def test_a_shutdown_does_not_wait_for_a_snapshot_that_hangs(tmp_path, bucket, monkeypatch):
    store_object = bucket.put
    hanging = []

    async def hang_once(key, data):
        if "/snapshots/" in key and not hanging:
            hanging.append(key)
            await asyncio.Event().wait()
        await store_object(key, data)

    async with tailing(tmp_path, bucket) as old:
        monkeypatch.setattr(bucket, "put", hang_once)
        await until(lambda: hanging)
        await store(old, b"a")
        await old.stop()

    async with restored(tmp_path, bucket) as new:
        assert new.led.get("t", 0).high_watermark == 1


async def test_a_listing_of_tails_that_hangs_holds_up_no_sweep_of_segments_and_no_restore(
    tmp_path, bucket, monkeypatch
):
    list_objects = bucket.list

    async def hang_for_tails(prefix):
        if prefix.endswith("/tails"):
            await asyncio.Event().wait()
        async for listed in list_objects(prefix):
            yield listed

    monkeypatch.setattr(bucket, "list", hang_for_tails)
    monkeypatch.setattr("walrusmq.broker.restore.survey.TAILS_LISTING_S", 0.01)
    async with tailing(tmp_path, bucket, remote_storage_delete_delay_ms=0) as old:
        await store(old, b"a")
        unused = f"{old.image.store.folder}/segments/{'0' * 32}-0/0000000001-0-1-unused"
        bucket.objects[unused] = b"unused"
        await until(lambda: unused not in bucket.objects)
        await next_snapshot(old)

    async with restored(tmp_path, bucket) as new:
        assert await values(new) == [b"a"]


async def test_a_large_segment_is_sealed_only_after_both_intervals(tmp_path, bucket, monkeypatch):
    monkeypatch.setattr(backlog, "SEALED_BYTES", 1)
    clock = StoppedClock()
    intervals = {"remote_storage_upload_ms": 4_000, "remote_snapshot_interval_ms": 5_000}
    async with tailing(tmp_path, bucket, clock=clock, **intervals) as node:
        await put([node], "t", b"a")
        await node.object_store.backlog.check()

        clock.run_for(8, node)
        await node.object_store.backlog.check()
        await put([node], "t", b"b")

        clock.run_for(2, node)
        await until(lambda: sealed(node))
        assert sealed(node)[0].end_offset == 2
