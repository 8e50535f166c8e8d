"""A node founds a cluster from the snapshots and segments in a folder store."""

import logging
import shutil
from itertools import count

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.nodes.embedded_clusters import leading, put, roll, three_nodes
from support.nodes.logins import log_in, node_with_logins
from support.nodes.restores import (
    QUICK,
    commit,
    committed,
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
from support.waiting import until
from support.wire.reading import only_partition, read_compacted
from support.wire.transactional_producer import TransactionalProducer

from walrusmq.broker.data_folder import DataFolderError
from walrusmq.broker.groups.share.share_state import ShareKey, StoredRun
from walrusmq.broker.metadata.commands import FEATURE_LEVEL, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.object_store import snapshot_objects
from walrusmq.broker.object_store.uploads import Uploads
from walrusmq.client import Acl, Admin, Consumer
from walrusmq.runtime.disk.files import OsFiles

pytestmark = pytest.mark.medium


async def refusal(folder, **given):
    with pytest.raises(DataFolderError) as raised:
        async with restored_node(folder, **given):
            pass
    return str(raised.value)


def errors(caplog):
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.ERROR]


@pytest.fixture
async def last(tmp_path):
    """The newest of several snapshots of a cluster that is gone."""
    async with old_node(tmp_path) as old:
        await commit(old, "behind", 1)
        await commit(old, "ahead", 3)
        await next_snapshot(old)
        await next_snapshot(old)
        await next_snapshot(old)  # the first may have come early, and then isn't kept
        await old.object_store.snapshots._taking.acquire()  # so that the kill interrupts none
    shutil.rmtree(tmp_path / "old")
    return max((tmp_path / "bucket").glob("*/snapshots/*"))


async def configure(node, name, **configs):
    changes = [NamedValue(name=key, value=value) for key, value in configs.items()]
    await node.proposer.propose(SetConfigs(resource_type=ResourceType.BROKER, name=name, configs=changes))


async def test_a_cluster_comes_back_with_its_records_settings_and_offsets(tmp_path, caplog):
    caplog.set_level(logging.INFO, "walrusmq.store")
    async with old_node(tmp_path) as old:
        await commit(old, "behind", 1)
        await commit(old, "ahead", 3)
        await configure(old, "", **{"log.retention.bytes": "123456789"})
        await configure(old, "1", **{"log.retention.bytes": "5"})
        await next_snapshot(old)
        await old.object_store.snapshots._taking.acquire()  # an interrupted write would go on after the kill
    shutil.rmtree(tmp_path / "old")
    before = {path: path.read_bytes() for path in (tmp_path / "bucket").rglob("*") if path.is_file()}

    async with restored_node(tmp_path, node_id=7) as new:
        assert new.cluster_id != old.cluster_id
        assert list(new.image.nodes) == [7]
        assert new.settings.log_retention_bytes == 123456789
        assert new.image.topics_by_name["t"].configs == {"retention.ms": "-1"}
        assert new.image.next_producer_id > old.image.next_producer_id + 1_000_000
        assert new.led.get("t", 0).leader_epoch > old.image.topics_by_name["t"].partitions[0].open.leader_epoch
        assert await put([new], "t", b"d", b"e") > 2, "c had offset 2"
        assert await values(new) == [b"a", b"b", b"d", b"e"]
        assert [await committed(new, group) for group in ("behind", "ahead")] == [1, 2]
        await seal(new)
        await until(lambda: all(each.stored_key.startswith(new.cluster_id) for each in sealed(new)))
        await next_snapshot(new)
        await until(lambda: "no longer needs another folder" in caplog.text)
    assert f"restored cluster {old.cluster_id} as {new.cluster_id}" in caplog.text
    assert " s old): topics 1, partitions 1, segments 1" in caplog.text
    assert "lowered to their partition's end: 1." in caplog.text
    assert "nodes 1 had some" in caplog.text
    after = {path: path.read_bytes() for path in (tmp_path / "bucket").rglob("*") if path.is_file()}
    assert {path: data for path, data in after.items() if new.cluster_id not in str(path)} == before

    async with restored_node(tmp_path, "third") as third:  # the lowered offset stays, although the partition has grown
        assert await values(third) == [b"a", b"b", b"d", b"e"]
        assert await committed(third, "ahead") == 2
    assert errors(caplog) == []


async def test_a_share_group_comes_back_within_its_partitions(tmp_path):
    async with old_node(tmp_path) as old:
        await commit(old, "other", 1)
        key = ShareKey("queue", old.image.topics_by_name["t"].id, 0)
        await old.coordinator.shares.reset("queue", {key[1:]: 0}, "")
        state, outcomes = await old.services.share_store().claim(key, 99), []
        old.services.share_store().write(key, state.state_epoch, 0, [StoredRun(1, 2, 2, 1)], outcomes.append)
        await until(lambda: outcomes == [None])
        await next_snapshot(old)
        await next_snapshot(old)
    async with restored_node(tmp_path) as new:
        await until(lambda: not new.coordinator.is_loading)
        state = await new.services.share_store().claim(key, new.led.get("t", 0).leader_epoch)
        assert (state.start_offset, state.runs) == (0, [StoredRun(1, 1, 2, 1)])


async def test_users_acls_and_quotas_come_back(tmp_path):
    async with old_node(tmp_path, authorizer="standard", super_users="User:ANONYMOUS") as old:
        async with Admin(old.bootstrap_servers) as admin:
            await admin.set_user("grace", "her own secret")
            await admin.create_acls([Acl.allow("grace", "read", topic="t")])
            await admin.alter_quotas({"producer_byte_rate": 1e6}, user="grace")
        await next_snapshot(old)

    given = {"restore": url_of(tmp_path), "authorizer": "standard", "first_user": None, "first_password": None}
    async with node_with_logins(tmp_path / "new", **given) as new, await Wire.to(new) as wire:
        assert (await log_in(wire, "SCRAM-SHA-256", "grace", "her own secret"))[-1].error_code == 0
        assert only_partition(await wire.ask(fetch("t", 0), 12)).error_code == 0
        assert only_partition(await wire.ask(produce("t", batch_of(b"d")), 9)).error_code == 29
        assert list(new.image.quotas.values()) == [{"producer_byte_rate": 1e6}]


async def test_transactions_without_a_stored_marker_are_aborted(tmp_path, caplog):
    async with old_node(tmp_path) as old, await Wire.to(old) as wire:
        done, aborted, late, running = [await TransactionalProducer.started(wire, name) for name in "wxyz"]
        await commit(old, "g", 0)
        for producer in (done, aborted, late, running):
            assert await producer.write("t", producer.name.encode()) == 0
        assert [await done.commit_offset("g", 1), await done.commit(), await aborted.abort()] == [0, 0, 0]
        assert await running.commit_offset("g", 2) == 0
        await until(lambda: len(old.led.get("t", 0).log.transactions.open) == 2)
        await seal(old)
        assert await late.abort() == 0
        await next_snapshot(old)

    async with restored_node(tmp_path) as new, await Wire.to(new) as wire:
        partition = new.led.get("t", 0)
        assert partition.last_stable_offset == partition.high_watermark
        assert await committed(new, "g") == 1
        again = await TransactionalProducer.started(wire, "z")
        running.wire = wire
        assert await running.commit() != 0
        assert [await again.write("t", b"new"), await again.commit()] == [0, 0]
        seen = []
        async with Consumer(new.bootstrap_servers, "t", isolation_level="read_committed") as consumer:
            async for record in consumer:
                seen.append(record.value)
                if record.value == b"new":
                    break
        assert seen == [b"a", b"b", b"c", b"w", b"new"]
    assert "Open transactions that were aborted: 2" in caplog.text
    assert errors(caplog) == []


@pytest.mark.slow
async def test_a_cluster_of_three_comes_back_and_grows_again(tmp_path):
    given = {**QUICK, "remote_storage_url": url_of(tmp_path), "segment_rotation": "off"}
    async with three_nodes(tmp_path / "old", **given) as nodes:
        async with Admin(nodes[0].bootstrap_servers) as admin:
            await admin.create_topic("t", partitions=1, configs={"retention.ms": "-1"})
        await put(nodes, "t", b"a")
        await nodes[0].partitions.requested_rollovers.roll_over(nodes[0].image.topics_by_name["t"].id, 0)
        await nodes[0].coordinator.shards.log.make()
        groups = {nodes[0].coordinator.shards.log.index_of(name): name for name in "ghij"}
        for index, name in groups.items():
            await commit(leading(nodes, "__consumer_offsets", index), name, 5)
        await until(lambda: any(each.stored_key for each in sealed(nodes[0])))
        await next_snapshot(nodes[0])

    async with three_nodes(tmp_path / "new", **QUICK, restore=url_of(tmp_path)) as nodes:
        await until(lambda: len(nodes[2].image.topics_by_name["t"].partitions[0].open.members) == 3)
        await put(nodes, "t", b"b")
        assert await values(leading(nodes, "t")) == [b"a", b"b"]
        assert len(groups) == 2
        for index, name in groups.items():
            assert await committed(leading(nodes, "__consumer_offsets", index), name) == 1


async def test_the_flag_can_stay_but_never_replaces_other_data(tmp_path, last):
    async with restored_node(tmp_path) as new:
        await put([new], "t", b"d")
    async with restored_node(tmp_path) as restarted:
        assert restarted.cluster_id == new.cluster_id
        assert await values(restarted) == [b"a", b"b", b"d"]
    assert "isn't empty" in await refusal(tmp_path, restore=url_of(tmp_path) + "2")
    async with running_node(tmp_path / "other"):
        pass
    assert "isn't empty. It holds node 1" in await refusal(tmp_path, name="other")
    (tmp_path / "foreign" / "topics").mkdir(parents=True)
    (tmp_path / "foreign" / "restoring").write_text("somebody's notes")
    assert "give this node another data.dir" in await refusal(tmp_path, name="foreign")
    assert (tmp_path / "foreign" / "topics").exists()


class Interrupted(OsFiles):
    """Fails at one of the renames, which end each step."""

    def __init__(self, left):
        super().__init__()
        self.left = left
        self.is_done = False
        self.replace = self._replace

    def _replace(self, source, target, /):
        self.left -= 1
        if self.left < 0 and not self.is_done:
            raise OSError("interrupted")
        OsFiles.replace(source, target)
        self.is_done |= target.endswith("node.json")


async def test_an_interrupted_restore_begins_again(tmp_path, last):
    for step in count():
        try:
            async with restored_node(tmp_path, files=Interrupted(step)) as new:
                assert await values(new) == [b"a", b"b"]
                assert await committed(new, "ahead") == 2
            break
        except OSError as error:
            assert "interrupted" in str(error)  # noqa: PT017
        if step:
            with pytest.raises(DataFolderError, match="start the node with --restore again"):
                async with running_node(tmp_path / "new"):
                    pass
    assert step > 5


async def test_what_cannot_be_restored_is_refused_with_its_reason(tmp_path, last, monkeypatch):
    assert "there is no such folder" in await refusal(tmp_path, restore=url_of(tmp_path) + "2")
    assert "there is no snapshot" in await refusal(tmp_path, restore=f"file://{tmp_path}")
    assert "no such snapshot" in await refusal(tmp_path, restore=f"file://{last}0")
    assert "as in the old cluster" in await refusal(tmp_path, cluster_id=last.parent.parent.name[:-13])

    image = ClusterImage.restore(decoded_snapshot(last.read_bytes())[0].image())
    image.feature_level = FEATURE_LEVEL + 1
    for newer in (image.snapshot(), b"\x7f\x00"):
        last.write_bytes(encoded_snapshot([], newer))
        assert "needs a newer version" in await refusal(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(snapshot_objects, "FORMAT_VERSION", 2)
        last.write_bytes(encoded_snapshot([], b""))
    assert "it has format 2" in await refusal(tmp_path)
    for each in last.parent.iterdir():
        each.write_bytes(each.read_bytes()[:-1])
    assert "snapshots are damaged" in await refusal(tmp_path)
    assert [each.name for each in (tmp_path / "new").iterdir()] == ["lock"]


async def test_damage_is_passed_over_only_with_a_warning(tmp_path, last, caplog):
    flip(last, 100)
    async with restored_node(tmp_path, remote_storage_url=f"file://{tmp_path}/elsewhere") as new:
        assert await values(new) == [b"a", b"b"]
        key = sealed(new)[0].stored_key
    assert f"{last.name} is damaged" in caplog.text

    (segment,) = (tmp_path / "bucket").glob(f"*/segments/{key.split('/')[-2]}/*")
    segment.unlink()
    message = await refusal(tmp_path, name="partly")
    assert "offsets 0 to 1 of t-0" in message
    async with restored_node(tmp_path, "partly", allow_incomplete_backup=True) as new:
        assert await put([new], "t", b"d") > 2
        assert await committed(new, "ahead") == 2
    assert "left out offsets 0 to 1 of t-0" in caplog.text


async def test_no_offset_stays_pending_if_its_marker_is_left_out(tmp_path):
    async with old_node(tmp_path, offsets_topic_num_partitions=1, log_cleaner_backoff_ms=10**6) as old:
        await commit(old, "g", 1)
        async with await Wire.to(old) as wire:
            producer = await TransactionalProducer.started(wire)
            assert await producer.commit_offset("g", 2) == 0
            await next_snapshot(old)
            assert await producer.commit() == 0
        await until(lambda: "g" not in old.coordinator.shard("g").pending)
        name = await next_snapshot(old)
    (tmp_path / "bucket" / old.image.topics_by_name["__consumer_offsets"].partitions[0].sealed[-1].stored_key).unlink()
    async with restored_node(tmp_path, restore=f"{url_of(tmp_path)}/{name.key}") as new:
        assert await committed(new, "g") == 1


async def test_of_two_clusters_that_ran_side_by_side_one_must_be_named(tmp_path):
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
        async with restored_node(tmp_path) as drill:
            await next_snapshot(drill)
            await seal(old)
            name = await next_snapshot(old)
            await next_snapshot(drill)
    wanted = f"{url_of(tmp_path)}/{name.folder}/snapshots"
    assert wanted in await refusal(tmp_path, name="third")
    async with restored_node(tmp_path, "third", restore=wanted) as new:
        assert await values(new) == [b"a", b"b", b"c"]
        assert new.settings.remote_storage_url == url_of(tmp_path)


async def test_a_key_keeps_its_value_if_the_transaction_that_replaced_it_is_aborted(tmp_path):
    async with old_node(tmp_path, log_cleaner_backoff_ms=10**6) as old, await Wire.to(old) as wire:
        await create_topic(wire, "c", cleanup_policy="compact")
        await wire.ask(produce("c", batch_of(b"first", b"second", key=b"k")), 9)
        await seal(old, "c")
        producer = await TransactionalProducer.started(wire)
        assert await producer.write("c", b"third", key=b"k") == 0
        await seal(old, "c")
        assert await producer.commit() == 0  # its marker is in the open segment
        await until(lambda: old.led.get("c", 0).last_stable_offset == 4)
        await old.partitions.cleaner.compact_all()
        await next_snapshot(old)
        await configure(old, "", **{"remote.snapshot.interval.ms": "0"})

        async with restored_node(tmp_path, log_cleaner_backoff_ms=10**6) as new, await Wire.to(new) as other:
            await until(lambda: all(each.holders for each in new.led.get("c", 0).chain.sealed))
            assert b"second" in [each.value for each in await read_compacted(other, "c")]
        await seal(old, "c")
        await old.partitions.cleaner.compact_all()
        assert b"second" not in [each.value for each in await read_compacted(wire, "c")]


async def test_stored_records_behind_a_gap_come_back_and_the_old_folder_stays_needed(tmp_path, caplog, monkeypatch):
    async with old_node(tmp_path) as old:
        is_wanted = Uploads._is_wanted
        monkeypatch.setattr(Uploads, "_is_wanted", lambda me, one: is_wanted(me, one) and one.segment.first_offset != 2)
        await roll([old], "t", 1)
        await put([old], "t", b"d", b"e")
        await roll([old], "t", 1)
        await until(lambda: sealed(old)[-1].stored_key)
        await next_snapshot(old)
    async with restored_node(tmp_path) as new:
        assert await values(new) == [b"a", b"b", b"d", b"e"]
        await until(lambda: "But keep the folder" in caplog.text)
    assert "left out offsets 2 to 2 of t-0: never stored" in caplog.text
    assert "the restore is incomplete. Segments that are missing: 1" in caplog.text


async def test_damage_inside_the_committed_offsets_does_not_prevent_a_restore(tmp_path, last, caplog):
    for path in (tmp_path / "bucket").glob("*/segments/*/*"):
        if b"behind" in path.read_bytes():
            flip(path, 70)
    message = await refusal(tmp_path)
    assert message.endswith("set allow.incomplete.backup=true")
    async with restored_node(tmp_path, allow_incomplete_backup=True) as new:
        assert await values(new) == [b"a", b"b"]
    assert " of __consumer_offsets-" in caplog.text
