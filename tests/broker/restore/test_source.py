"""A restore follows one line of descent, keeps the old settings, and brings back all that the store has."""

import asyncio
import json
import logging
import shutil
import subprocess

import pytest
from support.external.buckets import MemoryBucket
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import put
from support.nodes.restores import (
    QUICK,
    decoded_snapshot,
    encoded_snapshot,
    next_snapshot,
    old_node,
    restored_node,
    seal,
    url_of,
    values,
)
from support.nodes.sealed_replicas import flip, sealed
from support.processes.broker_process import installed_command
from support.waiting import until
from support.wire.transactional_producer import TransactionalProducer

from walrusmq.broker.data_folder import DataFolderError
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.object_store.bucket import ObjectArchived, Refused, Throttled
from walrusmq.broker.restore import retrying_bucket
from walrusmq.broker.restore.check import check_store
from walrusmq.broker.settings.store_settings import RestoreUrl
from walrusmq.client import Consumer

pytestmark = pytest.mark.medium


async def refusal(folder, name, **given):
    with pytest.raises(DataFolderError) as raised:
        async with restored_node(folder, name, **given):
            pass
    return str(raised.value)


def as_at_level_8(folder):
    for path in folder.glob("bucket/*/snapshots/*[0-9][0-9][0-9]"):
        content, keys = decoded_snapshot(path.read_bytes())
        image = ClusterImage.restore(content.image())
        image.feature_level = 8
        image.cluster_values = {}
        for node in image.nodes.values():
            node.profile = None
        path.write_bytes(encoded_snapshot(keys, image.snapshot(), content.description))


def as_an_earlier_release_wrote_them(folder):
    for path in folder.glob("bucket/*/snapshots/*[0-9][0-9][0-9]"):
        content, keys = decoded_snapshot(path.read_bytes())
        path.write_bytes(encoded_snapshot(keys, content.image()))


async def test_a_practice_that_outlives_its_original_is_not_taken_for_it(tmp_path):
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
        async with restored_node(tmp_path, "drill", remote_snapshot_count=1) as drill:
            await next_snapshot(old)
            await old.kill()
            for _ in range(2):
                await next_snapshot(drill)
    message = await refusal(tmp_path, "new")
    assert f"{old.image.store.folder}/snapshots (until" in message
    assert f"restored from {old.image.store.folder}/snapshots/" in message
    async with restored_node(tmp_path, restore_ignore=drill.image.store.folder) as new:
        assert old.image.store.folder in new.me.restored_from


async def test_a_restored_cluster_is_not_left_out_because_its_lost_original_ran_once_more(tmp_path):
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
        async with restored_node(tmp_path, "successor") as successor:
            await next_snapshot(successor)
        await next_snapshot(old)

    message = await refusal(tmp_path, "new")
    assert f"{successor.image.store.folder}/snapshots (until" in message


async def test_a_trial_of_a_folder_backup_that_its_original_outlives_does_not_block_a_restore(tmp_path, caplog):
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
        shutil.copytree(tmp_path / "old", tmp_path / "trial", ignore=shutil.ignore_patterns("*.new"))
        async with running_node(tmp_path / "trial", **QUICK, remote_storage_url=url_of(tmp_path)) as trial:
            await until(lambda: trial.image.store.folder not in ("", old.image.store.folder))
            await next_snapshot(trial)
        await seal(old)
        await next_snapshot(old)

    async with restored_node(tmp_path) as new:
        assert await values(new) == [b"a", b"b", b"c"]
    assert f"its original has outlived: {url_of(tmp_path)}/{trial.image.store.folder}" in caplog.text


async def test_segments_that_were_stored_after_a_practice_keep_their_folder_and_their_line(tmp_path):
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
        old.settings.remote_snapshot_interval_ms = 0
        async with old.object_store.snapshots._taking, restored_node(tmp_path, "drill") as drill:
            await until(lambda: sealed(drill)[0].stored_key.startswith(drill.cluster_id))
        await seal(old)
    checked = await check_store(RestoreUrl.of(f"{url_of(tmp_path)}/{drill.image.store.folder}/snapshots"), old.settings)
    assert checked.why_needed == "it has segments that were stored after the restore"
    assert f"{old.image.store.folder}/snapshots (until" in await refusal(tmp_path, "new")


@pytest.mark.parametrize("kind", ["folder", "snapshot", "elsewhere"])
async def test_a_command_that_is_left_in_a_service_file_never_goes_back_in_time(tmp_path, kind):
    async with old_node(tmp_path) as old:
        name = await next_snapshot(old)
    given = {
        "folder": {"restore": f"{url_of(tmp_path)}/{name.folder}/snapshots"},
        "snapshot": {"restore": f"{url_of(tmp_path)}/{name.key}"},
        "elsewhere": {"remote_storage_url": f"file://{tmp_path}/elsewhere"},
    }[kind]
    async with restored_node(tmp_path, **given) as new:
        await put([new], "t", b"d")
    advice = (await refusal(tmp_path, "again", **given)).partition("restore from ")[2].partition("restore from ")[2]
    async with restored_node(tmp_path, "again", restore=advice.partition(". ")[0]) as again:
        assert await values(again) == [b"a", b"b", b"d"]


@pytest.mark.parametrize(
    ("given", "is_earlier", "configs"),
    [
        ({}, False, {"retention.ms": "-1", "segment.bytes": "5000000"}),
        ({"log_retention_ms": 1000, "log_segment_bytes": 7_000_000}, False, {"retention.ms": "-1"}),
        ({"log_retention_ms": -1}, False, {"segment.bytes": "5000000"}),
        ({}, True, {"retention.ms": "-1"}),
    ],
)
async def test_topics_keep_the_old_nodes_defaults_from_before_level_9(tmp_path, given, is_earlier, configs):
    settings = {**QUICK, "remote_storage_url": url_of(tmp_path), "log_retention_ms": -1, "log_segment_bytes": 5_000_000}
    async with running_node(tmp_path / "old", **settings) as old, await Wire.to(old) as wire:
        await create_topic(wire, "t")
        await put([old], "t", b"from 1970")
    as_at_level_8(tmp_path)
    if is_earlier:
        as_an_earlier_release_wrote_them(tmp_path)
    async with restored_node(tmp_path, **given) as new:
        assert new.image.topics_by_name["t"].configs == configs


@pytest.mark.parametrize(
    ("given", "segment_bytes"),
    [({}, 5_000_000), ({"log_retention_ms": 1000, "log_segment_bytes": 7_000_000}, 7_000_000)],
)
async def test_topics_keep_the_old_nodes_defaults(tmp_path, given, segment_bytes):
    settings = {**QUICK, "remote_storage_url": url_of(tmp_path), "log_retention_ms": -1, "log_segment_bytes": 5_000_000}
    async with (
        running_node(tmp_path / "old", default_replication_factor=3, **settings) as old,
        await Wire.to(old) as wire,
    ):
        await create_topic(wire, "t")
        await put([old], "t", b"from 1970")

    for _ in ("restore", "restart"):
        async with restored_node(tmp_path, **given) as new:
            config = new.led.get("t", 0).config
            assert (config.retention_ms, config.segment_bytes) == (-1, segment_bytes)
            assert not new.settings.is_given("default.replication.factor")


async def test_a_cluster_that_an_earlier_release_restored_continues_its_line(tmp_path):
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
    async with restored_node(tmp_path) as new:
        await put([new], "t", b"d")
    as_an_earlier_release_wrote_them(tmp_path)
    async with restored_node(tmp_path, "third") as third:
        assert await values(third) == [b"a", b"b", b"d"]


@pytest.mark.parametrize(("lost", "expected"), [(None, [b"c", b"w", b"y", b"end"]), (2, [b"c", b"end"])])
async def test_segments_that_were_stored_after_the_snapshot_come_back(tmp_path, lost, expected):
    async with old_node(tmp_path) as old, await Wire.to(old) as wire:
        await next_snapshot(old)
        old.settings.remote_snapshot_interval_ms = 0
        done, aborted, late, running = [await TransactionalProducer.started(wire, name) for name in "wxyz"]
        for producer in (done, aborted, late, running):
            assert await producer.write("t", producer.name.encode()) == 0
        await seal(old)
        assert [await done.commit(), await aborted.abort(), await late.commit()] == [0, 0, 0]
        await until(lambda: len(old.led.get("t", 0).log.transactions.open) == 1)
        await seal(old)
        await put([old], "t", b"end")
        await seal(old)
    if lost:
        (tmp_path / "bucket" / sealed(old)[lost].stored_key).unlink()
    seen = []
    async with restored_node(tmp_path) as new, Consumer(new.bootstrap_servers, "t") as consumer:
        while seen[-1:] != [b"end"]:
            seen.append((await consumer.getone()).value)
    assert seen == [b"a", b"b", *expected]


@pytest.mark.parametrize("fault", [ObjectArchived, Refused])
async def test_throttling_is_waited_out_and_an_unreadable_object_costs_only_itself(tmp_path, monkeypatch, fault):
    class Busy(MemoryBucket):
        calls, unreadable = 0, None

        async def _travel(self):
            self.calls += 1
            if self.unreadable and self.calls % 7 < 2 and not (tmp_path / "new" / "node.json").exists():
                raise Throttled("slow down")

        async def get(self, key, start=0, end=None):
            if key == self.unreadable:
                raise fault("it is out of reach")
            return await super().get(key, start, end)

    monkeypatch.setattr(retrying_bucket, "FIRST_RETRY_S", 0)
    (tmp_path / "bucket").mkdir()
    async with old_node(tmp_path, bucket=(bucket := Busy())) as old:
        await seal(old)
        name = await next_snapshot(old)
    bucket.unreadable = sealed(old)[0].stored_key
    async with restored_node(tmp_path, bucket=bucket, restore=f"{url_of(tmp_path)}/{name.key}") as new:
        assert await values(new) == [b"c"]


async def check(*words):
    command = [*installed_command(), "store", "check", *words]
    return await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)


def files_in(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.mark.slow
async def test_the_check_says_what_a_restore_gives_and_whether_the_old_folder_can_go(tmp_path, caplog):
    caplog.set_level(logging.INFO, "walrusmq.store")
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
    async with restored_node(tmp_path) as new:
        await until(lambda: "no longer needs another folder" in caplog.text)
    before, done = files_in(tmp_path / "bucket"), await check(url_of(tmp_path))
    assert (done.returncode, done.stderr) == (0, "")
    assert "topics 1, partitions 1, segments 1" in done.stdout
    assert f"no longer needs the folder that it was restored from: {old.image.store.folder}" in done.stdout
    assert files_in(tmp_path / "bucket") == before

    flip(tmp_path / "bucket" / sealed(new)[0].stored_key, 70)
    done = await check("--json", "--remote-storage-url", url_of(tmp_path))
    result = json.loads(done.stdout)
    assert (done.returncode, result["segments"], result["old_folder"]["needed"]) == (1, 0, True)
    assert [each["what"] for each in result["missing"]] == ["offsets 0 to 1 of t-0"]

    shutil.rmtree(tmp_path / "bucket")
    done = await check(url_of(tmp_path))
    assert (done.returncode, "there is no such folder" in done.stderr) == (1, True)
    assert not (tmp_path / "bucket").exists()


@pytest.mark.slow
async def test_the_check_needs_no_old_url_that_was_deleted_but_names_a_damaged_snapshot(tmp_path):
    url = f"file://{tmp_path}/elsewhere"
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
    async with restored_node(tmp_path, remote_storage_url=url) as new:
        await until(lambda: sealed(new)[0].stored_key.startswith(new.cluster_id))
        await next_snapshot(new)
    shutil.rmtree(tmp_path / "bucket")
    done = await check(url)
    assert (done.returncode, done.stderr, "all objects are intact" in done.stdout) == (0, "", True)

    flip(newest := max(tmp_path.glob("elsewhere/*/snapshots/*[0-9][0-9][0-9]")), 70)
    done = await check(url)
    assert (done.returncode, "all objects are intact" in done.stdout) == (1, False)
    assert newest.name in done.stdout.splitlines()[-1]
