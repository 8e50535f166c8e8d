"""``walrusmq backup`` copies a store, and a cluster comes back from the copy alone."""

import asyncio
import os
import shutil

import pytest
from support.nodes.embedded import settings
from support.nodes.embedded_clusters import put
from support.nodes.restores import commit, committed, next_snapshot, old_node, restored_node, seal, url_of, values
from support.nodes.sealed_replicas import flip, sealed
from support.waiting import until

from walrusmq.broker.metadata.commands import DeleteTopic
from walrusmq.broker.object_store import bucket as buckets
from walrusmq.broker.object_store.bucket import StoreError
from walrusmq.broker.restore.backup import NoBackup, back_up
from walrusmq.broker.restore.check import check_store
from walrusmq.broker.restore.source import NotRestorable
from walrusmq.broker.settings.store_settings import RestoreUrl
from walrusmq.cli import main

pytestmark = pytest.mark.medium

STEADY = {"remote_snapshot_count": 500}


def safe_url(folder):
    return f"file://{folder}/safe"


async def run(folder, keep=None, url=None, **given):
    given = settings(folder, **{"remote_storage_url": url_of(folder), **given})
    return await back_up(given, url or safe_url(folder), given, keep)


def files_in(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def snapshots(folder):
    return sorted(folder.glob("safe/*/snapshots/*"))


async def lacking(folder, url):
    return (await check_store(RestoreUrl.of(url), settings(folder))).survey.missing


def restored(folder, **given):
    return restored_node(folder, **{"restore": safe_url(folder), "remote_storage_url": f"file://{folder}/own"} | given)


async def test_records_tails_and_offsets_come_back_after_the_store_is_lost(tmp_path):
    async with old_node(tmp_path, remote_storage_upload_ms=50) as old:
        await commit(old, "g", 1)
        await until(lambda: old.image.topics_by_name["t"].partitions[0].tails)
        for _ in range(2):
            await next_snapshot(old)

    before = files_in(tmp_path / "bucket")
    assert not (await run(tmp_path)).faults
    assert files_in(tmp_path / "bucket") == before

    shutil.rmtree(tmp_path / "bucket")
    saved = files_in(tmp_path / "safe")
    async with restored(tmp_path) as new:
        assert (await values(new), await committed(new, "g")) == ([b"a", b"b", b"c"], 1)
    assert files_in(tmp_path / "safe") == saved


async def test_only_what_is_new_is_copied_and_each_kept_snapshot_stays_whole(tmp_path):
    async with old_node(tmp_path, **STEADY) as old:
        await next_snapshot(old)
        first = await run(tmp_path, keep=2)
        await seal(old)
        await next_snapshot(old)
        second = await run(tmp_path, keep=2)
        assert (first.copied_objects, second.copied_objects) == (1, 1)
        assert first.topics == 1
        objects = [tmp_path / "safe" / segment.stored_key for segment in sealed(old)]

        await old.services.proposer.propose(DeleteTopic(topic_id=old.image.topics_by_name["t"].id))
        await next_snapshot(old)
        assert (await run(tmp_path, keep=2)).deleted_snapshots == 1
        assert not await lacking(tmp_path, f"{safe_url(tmp_path)}/{second.name.key}")

        await next_snapshot(old)
        assert (await run(tmp_path, keep=2)).deleted_objects == 2
    assert (len(snapshots(tmp_path)), [path.exists() for path in objects]) == (2, [False, False])


async def test_a_deletion_can_still_be_undone_in_a_cluster_from_a_backup(tmp_path):
    async with old_node(tmp_path) as old:
        await seal(old)
        assert await asyncio.to_thread(main, ["topics", "delete", "t", "--yes", "-b", old.bootstrap_servers]) == 0
        await next_snapshot(old)
    assert not (await run(tmp_path)).faults

    shutil.rmtree(tmp_path / "bucket")
    async with restored(tmp_path) as new:
        assert await asyncio.to_thread(main, ["topics", "restore", "t", "--yes", "-b", new.bootstrap_servers]) == 0
        assert await values(new) == [b"a", b"b", b"c"]


async def test_a_second_run_writes_nothing(tmp_path):
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
    await run(tmp_path, keep=1)
    written = {path: path.stat().st_mtime_ns for path in files_in(tmp_path / "safe")}

    assert (await run(tmp_path, keep=1)).copied_objects == 0
    assert {path: path.stat().st_mtime_ns for path in files_in(tmp_path / "safe")} == written


async def test_a_damaged_original_fails_the_run_and_costs_no_older_snapshot(tmp_path):
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
        first = await run(tmp_path, keep=1)
        await seal(old)
        await next_snapshot(old)
    flip(tmp_path / "bucket" / sealed(old)[1].stored_key, 65)

    (fault,) = (await run(tmp_path, keep=1)).faults
    assert fault.startswith("offsets 2 to 2 of t-0")
    assert not await lacking(tmp_path, f"{safe_url(tmp_path)}/{first.name.key}")


async def test_an_object_that_the_cluster_has_lost_stays_in_the_backup(tmp_path):
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
        await run(tmp_path, keep=1)
        await next_snapshot(old)
    (tmp_path / "bucket" / sealed(old)[0].stored_key).unlink()

    result = await run(tmp_path, keep=1)
    assert (result.faults, result.deleted_snapshots) == ([], 1)
    async with restored(tmp_path) as new:
        assert await values(new) == [b"a", b"b"]


async def test_a_copy_that_arrives_garbled_is_noticed_and_the_next_run_mends_it(tmp_path, monkeypatch):
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
    put_whole = buckets._Obstore.put

    with monkeypatch.context() as patch:
        patch.setattr(buckets._Obstore, "put", lambda me, key, data: put_whole(me, key, b"?" + data[1:]))
        with pytest.raises(StoreError, match="differs from the original"):
            await run(tmp_path)
    assert not snapshots(tmp_path)

    key = sealed(old)[0].stored_key
    shutil.copy(tmp_path / "bucket" / key, tmp_path / "safe" / key)
    flip(tmp_path / "safe" / key, 65)  # as a run leaves it that is killed before it verifies
    assert (await run(tmp_path)).copied_objects == 1
    assert not await lacking(tmp_path, safe_url(tmp_path))


async def test_what_no_snapshot_names_goes_only_once_no_run_can_need_it(tmp_path):
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
    await run(tmp_path)
    copied = tmp_path / "safe" / sealed(old)[0].stored_key
    recent, abandoned, foreign = (copied.with_name(name) for name in ("7-0-1-a", "8-0-1-a", "notes"))
    for path in (recent, abandoned, foreign):
        path.write_bytes(b"x")
    for path in (copied, abandoned, foreign):
        os.utime(path, (0, 0))

    await run(tmp_path, keep=1)
    assert set(copied.parent.iterdir()) == {copied, recent, foreign}


@pytest.mark.parametrize("whose", ["bucket", "other/bucket"])
async def test_a_store_of_a_cluster_is_never_written(tmp_path, whose):
    for folder in (tmp_path, tmp_path / "other"):
        async with old_node(folder) as old:
            await next_snapshot(old)

    before = files_in(tmp_path / whose)
    with pytest.raises(NoBackup, match="a cluster stores its segments there"):
        await run(tmp_path, keep=1, url=f"file://{tmp_path}/{whose}")
    assert files_in(tmp_path / whose) == before


@pytest.mark.parametrize("is_stated", [False, True])
async def test_a_backup_never_becomes_the_store_of_the_cluster_that_it_restores(tmp_path, is_stated):
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
    await run(tmp_path)

    before = files_in(tmp_path / "safe")
    store = {"remote_storage_url": f"{safe_url(tmp_path)}/"} if is_stated else {}
    with pytest.raises(NotRestorable, match="that is a backup"):
        async with restored_node(tmp_path, "trial", restore=safe_url(tmp_path), **store):
            pass
    assert files_in(tmp_path / "safe") == before


async def test_offsets_jump_although_the_backup_was_taken_during_a_clean_stop(tmp_path):
    async with old_node(tmp_path) as old:
        await old.stop()
    assert (await check_store(RestoreUrl.of(url_of(tmp_path)), settings(tmp_path))).survey.source.description.is_final
    await run(tmp_path)
    checked = await check_store(RestoreUrl.of(safe_url(tmp_path)), settings(tmp_path))
    assert "clean stop" not in " ".join(checked.survey.recency_lines(0))

    async with restored(tmp_path) as new:
        assert new.image.topics_by_name["t"].partitions[0].open.first_offset > 2**31


async def test_the_successor_of_a_cluster_is_backed_up_to_the_same_url(tmp_path):
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
        await run(tmp_path, keep=1)
        await next_snapshot(old)
    async with restored_node(tmp_path, "second") as second:
        await put([second], "t", b"d")
        await seal(second)
        await next_snapshot(second)

    assert not (await run(tmp_path, keep=1)).faults
    async with restored(tmp_path) as new:
        assert await values(new) == [b"a", b"b", b"d"]
