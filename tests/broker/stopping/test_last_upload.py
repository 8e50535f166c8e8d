"""After a clean stop, the object store has all that was acknowledged, or the node and the check say what it lacks."""

import asyncio

import pytest
from support.metadata.made_up_images import image_with
from support.nodes.embedded import Wire, batch_of, produce, settings
from support.nodes.replicated_topic import replicated_topic
from support.nodes.restores import commit, committed, kept, restored_node, url_of, values
from support.nodes.tiered import hold_uploads
from support.processes.broker_process import BrokerProcess
from support.timing.clocks import pausable
from support.timing.futile_waits import no_clients_left
from support.waiting import PATIENCE_S, eventually, until

from walrusmq import Producer
from walrusmq.broker.metadata.commands import MarkStopping, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.broker.object_store import backlog, health, snapshots, uploads
from walrusmq.broker.object_store.bucket import BucketMissing, Refused, StoreError, Throttled, UnreadableCopy
from walrusmq.broker.object_store.lineage import StalePartition
from walrusmq.broker.object_store.snapshot_objects import read_snapshot
from walrusmq.broker.object_store.tails import Tails
from walrusmq.broker.restore.check import check_store
from walrusmq.broker.settings import store_settings
from walrusmq.broker.settings.store_settings import RestoreUrl
from walrusmq.broker.stopping import last_upload, partition_mover, sequence
from walrusmq.cli import main
from walrusmq.cli.storage import store as store_command
from walrusmq.protocol.errors import BrokerNotAvailable, ErrorCode, InvalidRequest
from walrusmq.protocol.messages.internal.last_upload import LastUploadRequest, Step
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.rollover_reason import RolloverReason

pytestmark = pytest.mark.medium

ALARM = "keep the disks: a restore from the object store may lack the latest records of"


@pytest.fixture(autouse=True)
def patient_stops(monkeypatch):
    monkeypatch.setattr(sequence, "STOPPING_S", PATIENCE_S)
    monkeypatch.setattr(store_settings, "STORE_STOP_S", PATIENCE_S)
    monkeypatch.setattr(last_upload, "ANSWER_S", PATIENCE_S)
    monkeypatch.setattr(last_upload, "NOTICE_S", PATIENCE_S)
    with no_clients_left():
        yield


def stored_cluster(folder, count, **given):
    return replicated_topic(folder, count, remote_storage_url=url_of(folder), offsets_topic_num_partitions=1, **given)


async def terminate(nodes, *node_ids):
    async def one(node):
        await node.drain()
        await node.stop()

    await asyncio.gather(*(one(nodes.pop(node_id)) for node_id in node_ids))


async def checked(folder):
    """What ``store check`` misses, and whether it knows of a clean stop of the whole cluster."""
    survey = (await check_store(RestoreUrl.of(url_of(folder)), settings(folder))).survey
    is_final = not any("isn't from a clean stop" in line for line in survey.recency_lines(0))
    return [missing.what for missing in survey.missing], is_final


def may_compact(node):
    return node.partitions.cleaner._store_limit((node.image.topics_by_name["t"].id, 0)) is not None


def hold_tails(node, monkeypatch):
    """The node uploads no tail until the event that this returns is set."""
    may_go = asyncio.Event()
    tails = node.object_store.backlog._tails
    upload = tails._upload

    async def upload_later(*arguments):
        await may_go.wait()
        return await upload(*arguments)

    monkeypatch.setattr(tails, "_upload", upload_later)
    return may_go


@pytest.mark.parametrize(("turns", "sealed_bytes"), [([[3], [2], [1]], 1 << 20), ([[1, 2, 3]], 1)])
async def test_a_whole_cluster_stores_what_its_last_node_leads(tmp_path, monkeypatch, caplog, turns, sealed_bytes):
    monkeypatch.setattr(backlog, "SEALED_BYTES", sealed_bytes)
    async with stored_cluster(tmp_path, 3) as nodes:
        await nodes.create(1, 2, 3, retention_ms="-1")
        await nodes.put(b"a")
        for node_ids in turns:
            await terminate(nodes, *node_ids)

    assert await checked(tmp_path) == ([], True)
    assert ALARM not in caplog.text
    async with restored_node(tmp_path) as new:
        assert await values(new) == [b"a"]


def watch_catch_up_rounds(node, monkeypatch):
    """Return a list that grows with each round."""
    rounds = []
    hurry = node.object_store.hurry_sealed
    monkeypatch.setattr(node.object_store, "hurry_sealed", lambda: rounds.append(1) or hurry())
    return rounds


def hold_segments(node, monkeypatch):
    """The node uploads no sealed segment until the event that this returns is set."""
    may_go = asyncio.Event()
    put = node.object_store.bucket.put

    async def put_later(key, *arguments, **options):
        if "/segments/" in key:
            await may_go.wait()
        return await put(key, *arguments, **options)

    monkeypatch.setattr(node.object_store.bucket, "put", put_later)
    return may_go


@pytest.mark.parametrize("leader", [1, 2])
@pytest.mark.parametrize("is_time_left", [True, False])
async def test_the_cluster_serves_while_its_backlog_is_uploaded(tmp_path, monkeypatch, caplog, leader, is_time_left):
    monkeypatch.setattr(last_upload, "PAUSE_S", 0)
    monkeypatch.setattr(last_upload, "LONGEST_RETRY_S", last_upload.POLL_S)
    async with stored_cluster(tmp_path, 2) as nodes:
        node = nodes[leader]
        await nodes.create(leader, walrus_rotation="off", retention_ms="-1")
        may_upload = hold_segments(node, monkeypatch)
        await nodes.put(b"a")
        await node.rollovers.begin(node.led.get("t", 0), RolloverReason.MANUAL)

        rounds = watch_catch_up_rounds(node, monkeypatch)
        stop = asyncio.create_task(nodes[1].drain())
        await until(lambda: len(rounds) > 2)
        assert (await nodes.send(b"b")).error_code == 0

        if not is_time_left:
            monkeypatch.setattr(last_upload, "PAUSE_S", PATIENCE_S)
            await until(lambda: node.store.resources.lease.is_paused)
        may_upload.set()
        await stop
        await nodes.kill(1, 2)

    assert await checked(tmp_path) == ([], True)
    async with restored_node(tmp_path) as new:
        assert await values(new) == [b"a", b"b"]


@pytest.mark.slow
async def test_a_cluster_that_uploads_its_backlog_replaces_a_lost_leader(tmp_path, monkeypatch):
    monkeypatch.setattr(last_upload, "PAUSE_S", 0)
    monkeypatch.setattr(last_upload, "LONGEST_RETRY_S", last_upload.POLL_S)
    async with stored_cluster(tmp_path, 3, drain_on_stop_ms=0) as nodes:
        await nodes.create(3, 1, 2, walrus_rotation="off", retention_ms="-1")
        may_upload = asyncio.Event()
        hold_uploads(monkeypatch, lambda _: not may_upload.is_set())
        await nodes.put(b"a")
        await nodes[3].rollovers.begin(nodes[3].led.get("t", 0), RolloverReason.MANUAL, 3)

        rounds = watch_catch_up_rounds(nodes[2], monkeypatch)
        stops = asyncio.gather(nodes[1].drain(), nodes[2].drain())
        await until(lambda: len(rounds) > 2)
        await nodes.kill(3)
        await until(lambda: nodes.partition().open.leader != 3)

        may_upload.set()
        await stops
        await nodes.kill(1, 2)


@pytest.mark.slow
@pytest.mark.parametrize("is_mounted", [True, False])
def test_a_stop_whose_last_upload_is_incomplete_exits_with_1(tmp_path, is_mounted):
    broker = BrokerProcess(tmp_path, {"remote.storage.url": url_of(tmp_path)}).start()
    try:
        assert main(["produce", "t", "a", "-b", broker.bootstrap]) == 0
        eventually(lambda: list((tmp_path / "bucket").glob("*/snapshots/*")))
        assert main(["produce", "t", "b", "-b", broker.bootstrap]) == 0
        if not is_mounted:
            (tmp_path / "bucket").rename(tmp_path / "unmounted")
    finally:
        code = broker.stop()

    assert code == (0 if is_mounted else 1)
    assert (tmp_path / "bucket").exists() == is_mounted


async def test_the_cluster_pauses_once_its_backlog_grows(tmp_path, monkeypatch):
    monkeypatch.setattr(last_upload, "PAUSE_S", 0)
    monkeypatch.setattr(last_upload, "CAUGHT_UP_S", 0)
    monkeypatch.setattr(last_upload, "LONGEST_RETRY_S", last_upload.POLL_S)
    async with stored_cluster(tmp_path, 1) as nodes:
        node = nodes[1]
        await nodes.create(1, walrus_rotation="off", retention_ms="-1")
        may_upload = hold_segments(node, monkeypatch)
        await nodes.put(b"a")
        await node.rollovers.begin(node.led.get("t", 0), RolloverReason.MANUAL)

        rounds = watch_catch_up_rounds(node, monkeypatch)
        stop = asyncio.create_task(node.drain())
        await until(lambda: len(rounds) > 2)
        await nodes.put(b"b")
        await node.rollovers.begin(node.led.get("t", 0), RolloverReason.MANUAL)

        await until(lambda: node.store.resources.lease.is_paused)
        may_upload.set()
        await stop
        await nodes.kill(1)

    assert await checked(tmp_path) == ([], True)


@pytest.mark.parametrize(("passes_s", "count"), [([1, 1], 1), ([90, 20, 1, 1], 3), ([20, 30, 1], 2)])
async def test_catching_up_ends_once_the_backlog_is_short_or_stops_shrinking(tmp_path, monkeypatch, passes_s, count):
    taken_s = []

    async def take_a_pass(_):
        taken_s.append(passes_s[len(taken_s)])
        return True

    async with stored_cluster(tmp_path, 1) as nodes:
        upload = nodes[1]._stop.last_upload()
        with monkeypatch.context() as patch:
            patch.setattr(upload, "_now_s", lambda: sum(taken_s))
            patch.setattr(upload, "_until_s", 570)
            patch.setattr(upload, "_wait_for_sealed", take_a_pass)
            await upload._catch_up(last_upload.Scope.CLUSTER)

    assert len(taken_s) == count


async def test_catching_up_doesnt_wait_for_all_busy_partitions_at_once(tmp_path, monkeypatch):
    monkeypatch.setattr(last_upload, "LONGEST_RETRY_S", 0)
    rounds = [last_upload.Unstored(awaited=set(names), is_uploading=True) for names in ("ab", "ac", "bc", "a")]
    async with stored_cluster(tmp_path, 1) as nodes:
        upload = nodes[1]._stop.last_upload()
        with monkeypatch.context() as patch:
            patch.setattr(upload, "_until_s", nodes[1].awake.monotonic() + 570)
            patch.setattr(upload, "_run_round", lambda *_: asyncio.sleep(0, rounds.pop(0)))
            await upload._wait_for_sealed(last_upload.Scope.CLUSTER)

    assert len(rounds) == 1


async def test_a_node_stays_paused_until_the_majority_is_back(tmp_path):
    async with stored_cluster(tmp_path, 2) as nodes:
        await nodes.create(2, retention_ms="-1")
        await nodes.put(b"a")
        await terminate(nodes, 1)
        assert (await nodes.send(b"refused")).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert nodes[2].image.nodes[2].has_uploaded
        assert not nodes[2].object_store._periodic_snapshots
        assert not may_compact(nodes[2])
        assert nodes[2].lifecycle.keeps_lost_members

        await nodes.start(1)
        await until(lambda: not nodes[2].store.resources.lease.is_paused)
        assert not nodes[2].image.nodes[2].has_uploaded
        assert nodes[2].object_store._periodic_snapshots
        assert may_compact(nodes[2])
        await nodes.put(b"b")
        await terminate(nodes, 2)
        await nodes.kill(1)

    async with restored_node(tmp_path) as new:
        assert await values(new) == [b"a", b"b"]


async def test_a_pause_ends_if_the_stopping_node_never_exits(tmp_path):
    async with stored_cluster(tmp_path, 2) as nodes:
        await nodes[1].drain()
        assert nodes[2].store.resources.lease.is_paused

        nodes[2]._stop.last_upload()._paused_until_s = 0
        await until(lambda: not nodes[2].store.resources.lease.is_paused)


async def test_no_node_pauses_for_a_store_that_is_down_or_while_a_majority_stays(tmp_path, monkeypatch, caplog):
    async def refuse():
        raise StoreError("it is down")

    async with stored_cluster(tmp_path, 2) as nodes:
        await nodes.create(2)
        for step, error in ((Step.UPLOAD, BrokerNotAvailable), (7, InvalidRequest)):
            with pytest.raises(error):
                await nodes[1].cluster.call(2, LastUploadRequest(step=step), PATIENCE_S * 1000)

        monkeypatch.setattr(nodes[1].object_store.claim, "check", refuse)
        monkeypatch.setattr(sequence, "STOPPING_S", 1)
        await terminate(nodes, 1)
        await nodes.put(b"a")
        assert "without a last snapshot in the object store: it is down" in caplog.text
        assert f"{ALARM} t-0" in caplog.text


@pytest.mark.parametrize("is_killed", [False, True])
async def test_a_single_replica_is_missed_only_if_its_node_hasnt_uploaded_it(tmp_path, caplog, is_killed):
    async with stored_cluster(tmp_path, 2) as nodes:
        await nodes.create(2, walrus_rotation="off", retention_ms="-1")
        await nodes.put(b"a")
        await (nodes.kill(2) if is_killed else terminate(nodes, 2))
        await terminate(nodes, 1)

    assert await checked(tmp_path) == (["the latest records of t-0"] * is_killed, True)
    assert (f"{ALARM} t-0" in caplog.text) == is_killed


async def test_a_node_without_a_majority_notes_in_the_store_what_is_missing(tmp_path, caplog):
    async with stored_cluster(tmp_path, 2) as nodes:
        await nodes.create(2, retention_ms="-1")
        await nodes[1].object_store.pause()
        await nodes[2].object_store.snapshots.store_last()
        await nodes.put(b"a")
        await nodes.kill(1)
        await terminate(nodes, 2)

    assert await checked(tmp_path) == (["the latest records of t-0"], False)
    assert f"{ALARM} t-0" in caplog.text


async def test_a_record_that_may_still_be_acknowledged_counts_as_missing(tmp_path):
    async with stored_cluster(tmp_path, 2) as nodes:
        await nodes.create(1, 2, retention_ms="-1")
        find_unrestorable = nodes[1].object_store.backlog.find_unrestorable
        partition = nodes[1].led.get("t", 0)
        assert await find_unrestorable() == []

        held = []
        streamed = nodes[2].cluster.streamed
        nodes[2].cluster.streamed = lambda *frame: held.append(frame)
        put = asyncio.create_task(nodes.put(b"a"))
        await until(lambda: held and partition.log.position)
        missing = await find_unrestorable()

        nodes[2].cluster.streamed = streamed
        for frame in held:
            streamed(*frame)
        assert (await put, missing) == (0, ["t-0"])


async def test_uploads_that_never_end_are_named_and_hold_the_commits_back(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(Tails, "store_soon", lambda *_: None)
    async with stored_cluster(tmp_path, 1) as nodes:
        node = nodes[1]
        await nodes.create(1, retention_ms="-1")
        await nodes.put(b"a")
        await commit(node, "g", 0)

        stop = asyncio.create_task(terminate(nodes, 1))
        (offsets,) = node.image.topics_by_name["__consumer_offsets"].partitions
        await until(lambda: offsets.sealed and offsets.sealed[-1].stored_key)
        monkeypatch.setattr(last_upload, "NO_PROGRESS_S", 0)
        await stop

    assert "the latest records of t-0" in (await checked(tmp_path))[0]
    async with restored_node(tmp_path) as new:
        assert await committed(new, "g") is None, "the commit may be that of an input whose result is lost"
    assert node.has_unstored_data
    assert "left out the latest records of t-0" in caplog.text
    assert "the restore is incomplete. Segments that are missing: 0." in caplog.text
    assert "Partitions without a last upload: " in caplog.text


async def test_a_committed_transactions_markers_are_awaited(tmp_path, monkeypatch):
    async with stored_cluster(tmp_path, 1, transaction_state_log_num_partitions=1) as nodes:
        node = nodes[1]
        await nodes.create(1, retention_ms="-1")
        markers = node._coordinators.transaction_peers().markers
        held = []
        send_due = markers._send_due
        monkeypatch.setattr(markers, "_send_due", held.append)
        monkeypatch.setattr("walrusmq.broker.transactions.shard.MARKERS_WAIT_MS", 1)
        async with Producer(node.bootstrap_servers, transactional_id="id") as producer, producer.transaction():
            await producer.send("t", b"a")

        stop = asyncio.create_task(terminate(nodes, 1))
        (partition,) = node.image.topics_by_name["t"].partitions
        await until(lambda: partition.tails)
        found = await node._stop.last_upload()._run_round(last_upload.Scope.CLUSTER)
        assert (found.names, found.is_busy) == ({last_upload.TRANSACTIONS}, True)

        send_due(*held)
        await stop
        assert (partition.tails[-1].end_offset, partition.tails[-1].transactions) == (2, ())


def test_a_long_list_of_names_is_cut(monkeypatch):
    monkeypatch.setattr(last_upload, "MAX_LISTED", 2)
    assert last_upload.listed("ba") == ["a", "b"]
    assert last_upload.listed("cba") == ["a", "b", last_upload.MORE]


@pytest.mark.slow
async def test_a_partition_that_had_no_time_to_move_doesnt_wait_for_the_last_upload(tmp_path, monkeypatch):
    monkeypatch.setattr("walrusmq.broker.stopping.sequence.MARK_S", PATIENCE_S)
    monkeypatch.setattr(partition_mover, "IN_USE_MS", 3_600_000)
    monkeypatch.setattr(partition_mover.PartitionMover, "move_active", lambda *_: asyncio.sleep(0))
    async with stored_cluster(tmp_path, 3, drain_on_stop_ms=0) as nodes:
        await nodes.create(3, 1, 2, retention_ms="-1")
        await nodes.put(b"a")
        stopping = nodes[3]
        store_answers = asyncio.Event()

        with monkeypatch.context() as patch:
            patch.setattr(stopping.object_store.claim, "check", store_answers.wait)
            stop = asyncio.create_task(terminate(nodes, 3))
            await nodes.has_members(1, 2)
            assert await nodes.put(b"b") == 1
            assert not stopping._stop.last_upload().is_over
            assert stopping.monitoring.readiness.reasons()

        store_answers.set()
        await stop


async def test_a_node_that_stops_alone_answers_only_for_its_own_records(tmp_path, caplog):
    async with stored_cluster(tmp_path, 2) as nodes:
        await nodes.create(1, retention_ms="-1")
        await nodes.put(b"a")
        await nodes[1].object_store.pause()
        await terminate(nodes, 2)

        assert await nodes.put(b"b") == 1
        assert await checked(tmp_path) == ([], False)
        assert ALARM not in caplog.text


async def test_a_pause_outlasts_the_stopping_node_and_the_lease(tmp_path, monkeypatch):
    async with stored_cluster(tmp_path, 2) as nodes:
        voter, other = nodes.values()
        await voter.proposer.propose(MarkStopping(node_id=1, incarnation=voter.me.incarnation))
        began_s = other.awake.monotonic()
        for exit_ms in (3_600_000, 0):
            request = LastUploadRequest(step=Step.UPLOAD, applied_index=voter.image.applied_index, exit_ms=exit_ms)
            await voter.cluster.call(2, request, PATIENCE_S * 1000)

        upload = other._stop.last_upload()
        assert upload._paused_until_s >= began_s + 3600 + other.settings.lease_ms / 1000
        assert not other.lifecycle.keeps_lost_members
        assert not other.image.nodes[2].has_uploaded

        upload._paused_until_s = 0
        with monkeypatch.context() as patch:
            patch.setattr(other.store.resources.lease, "valid_until_s", 0)
            assert upload._must_stay_paused()

        await until(lambda: not other.store.resources.lease.is_paused)
        assert other.lifecycle.keeps_lost_members


async def test_a_node_records_that_it_has_uploaded_only_once_it_has(tmp_path, monkeypatch):
    async with stored_cluster(tmp_path, 2) as nodes:
        voter, other = nodes.values()
        await nodes.create(2, retention_ms="-1")
        may_upload = hold_tails(other, monkeypatch)
        await nodes.put(b"a")
        await voter.proposer.propose(MarkStopping(node_id=1, incarnation=voter.me.incarnation))
        request = LastUploadRequest(step=Step.RECORD, applied_index=voter.image.applied_index, exit_ms=3_600_000)

        answer = await other._stop.last_upload().answer(request)
        assert (answer.missing, answer.is_busy, other.image.nodes[2].has_uploaded) == (["t-0"], True, False)

        may_upload.set()
        await until(lambda: other.image.topics_by_name["t"].partitions[0].tails)
        with monkeypatch.context() as patch:
            patch.setitem(other.led.unopened, (other.image.topics_by_name["t"].id, 0), "its folder can't be read")
            answer = await other._stop.last_upload().answer(request)
        assert (answer.missing, answer.is_busy, other.image.nodes[2].has_uploaded) == (["t-0"], False, False)

        answer = await other._stop.last_upload().answer(request)
        assert (answer.missing, answer.is_busy, other.image.nodes[2].has_uploaded) == ([], False, True)


async def test_a_tail_counts_only_once_a_snapshot_names_it(tmp_path):
    async with stored_cluster(tmp_path, 1) as nodes:
        store = nodes[1].object_store
        await store.pause()
        await nodes.create(1, retention_ms="-1")
        await nodes.put(b"a")

        assert await store.hurry() == ["t-0"]
        await until(lambda: nodes.partition().tails)
        assert await store.hurry() == []
        assert await store.backlog.find_unrestorable() == ["t-0"]

        await store.snapshots.store_last()
        assert await store.backlog.find_unrestorable() == []


@pytest.mark.parametrize("sealed_bytes", [1, 1 << 20])
async def test_a_round_begins_only_so_many_uploads_and_the_offsets_first(tmp_path, monkeypatch, sealed_bytes):
    async with stored_cluster(tmp_path, 1) as nodes:
        node = nodes[1]
        await nodes.create(1, partitions=4, retention_ms="-1")
        async with await Wire.to(node) as wire:
            for index in range(4):
                await wire.ask(produce("t", batch_of(b"a"), partition=index), 9)
        await commit(node, "g", 0)

        sealed = []
        may_upload = hold_tails(node, monkeypatch)
        with monkeypatch.context() as patch:
            patch.setattr(backlog, "SEALED_BYTES", sealed_bytes)
            patch.setattr(backlog, "SEALS_AT_ONCE", 2)
            patch.setattr(backlog, "TAILS_AT_ONCE", 3)
            patch.setattr(node.object_store.backlog, "_seal_now", lambda partition: sealed.append(partition.topic))
            assert len(await node.object_store.hurry()) == 5

        expected = (["__consumer_offsets", "t"], 0) if sealed_bytes == 1 else (["__consumer_offsets"], 3)
        assert (sealed, node.object_store.backlog._tails.due_count) == expected
        may_upload.set()


async def test_each_node_adds_to_what_the_newest_snapshot_lacks(tmp_path):
    async with stored_cluster(tmp_path, 1) as nodes:
        node = nodes[1]
        store = node.object_store
        await nodes.create(1, retention_ms="-1")
        await nodes.put(b"a")
        await store.pause()
        await store.hurry()
        await until(lambda: nodes.partition().tails)

        await store.snapshots.store_last(["x-0"], is_final=True)
        await store.snapshots.amend_newest(["y-0"])
        *_, original, amended = await kept(node)
        assert amended.log_index == original.log_index

        keys = []
        await read_snapshot(store.bucket, amended, node.slicer, keys.extend)
        assert keys == [nodes.partition().tails[0].stored_key]
        await nodes.kill(1)

    assert await checked(tmp_path) == (["the latest records of x-0", "the latest records of y-0"], True)


async def test_a_node_that_the_cluster_has_left_behind_amends_no_snapshot(tmp_path, monkeypatch):
    async with stored_cluster(tmp_path, 1) as nodes:
        node = nodes[1]
        await node.object_store.pause()
        await node.object_store.snapshots.store_last()
        *_, newest = await kept(node)

        for behind, name in ((1, "x-0"), (0, "y-0")):
            with monkeypatch.context() as patch:
                patch.setattr(node.image, "applied_index", newest.log_index - behind)
                await node.object_store.snapshots.amend_newest([name])
        assert await checked(tmp_path) == (["the latest records of y-0"], False)


@pytest.mark.parametrize(
    ("error", "failures", "is_given_up"),
    [(Refused, 2, False), (Refused, 3, True), (Throttled, 9, False), (StoreError, 9, False)],
)
async def test_a_last_snapshot_is_given_up_only_if_the_store_keeps_rejecting_it(
    tmp_path, monkeypatch, caplog, error, failures, is_given_up
):
    monkeypatch.setattr(last_upload, "LONGEST_RETRY_S", last_upload.POLL_S)
    errors = [error("not now")] * failures
    async with stored_cluster(tmp_path, 1) as nodes:
        snapshots = nodes[1].object_store.snapshots
        store_last = snapshots.store_last

        async def fail_at_first(*arguments, **options):
            if errors:
                raise errors.pop()
            return await store_last(*arguments, **options)

        monkeypatch.setattr(snapshots, "store_last", fail_at_first)
        await nodes.create(1, retention_ms="-1")
        await nodes.put(b"a")
        await terminate(nodes, 1)

    assert (f"{ALARM} t-0" in caplog.text) == is_given_up


@pytest.mark.parametrize("is_stored", [True, False])
async def test_a_partition_that_cant_be_opened_is_named_if_it_belongs_into_the_store(tmp_path, caplog, is_stored):
    async with stored_cluster(tmp_path, 1) as nodes:
        await nodes.create(1, partitions=2, remote_storage_enable=str(is_stored).lower())
        await nodes.put(b"a")
        nodes[1].led.unopened[nodes[1].image.topics_by_name["t"].id, 1] = "its folder can't be read"
        await terminate(nodes, 1)

    assert await checked(tmp_path) == (["the latest records of t-1"] * is_stored, True)
    assert (ALARM in caplog.text) == is_stored


async def test_what_the_metadata_alone_shows_to_be_missing(tmp_path, monkeypatch):
    """Node 1 searches. It is busy while another round could bring something."""
    nothing, awaited, lost = (set(), False), ({"t-0"}, True), ({"t-0"}, False)
    single = {"members": (3,), "copies": 1}
    cases = [
        ({}, True, nothing),
        ({"sealed": [(1, 2)]}, False, awaited),
        ({"sealed": [(2, 3)]}, False, nothing),
        ({"sealed": [(2, 3)], "dead": [3]}, True, awaited),
        ({"sealed": [(3,)], "dead": [3]}, True, lost),
        ({"sealed": [(2,)], "dead": [3], **single}, True, awaited),
        ({"members": (3, 1, 2), "dead": [3]}, True, awaited),
        ({"members": (2, 1, 3), "restarted": [2]}, True, awaited),
        ({"dead": [3], **single}, True, lost),
        ({"dead": [3], **single}, False, nothing),
    ]

    async with stored_cluster(tmp_path, 1) as nodes:
        upload = nodes[1]._stop.last_upload()
        for facts, is_for_all, expected in cases:
            with monkeypatch.context() as patch:
                patch.setattr(upload, "_image", image_with(**facts))
                found = run_to_end(upload._search_image([1, 2], is_for_all=is_for_all))
            assert (found.names, found.is_busy) == expected, facts


async def test_what_the_preparation_of_a_stop_has_used_is_taken_from_the_last_upload(tmp_path, monkeypatch, caplog):
    async with stored_cluster(tmp_path, 2) as nodes:
        await nodes.create(2, walrus_rotation="off", retention_ms="-1")
        await nodes.put(b"a")
        with monkeypatch.context() as patch:
            patch.setattr(sequence, "STOPPING_S", 0)
            await terminate(nodes, 2)

        assert "without a last snapshot in the object store: it takes too long" in caplog.text
        assert f"{ALARM} t-0" in caplog.text


async def test_the_rounds_end_only_after_two_in_a_row_without_work(tmp_path, monkeypatch):
    rounds = [last_upload.Unstored({str(number)}, is_busy=number == 1) for number in range(5)]
    async with stored_cluster(tmp_path, 1) as nodes:
        upload = nodes[1]._stop.last_upload()
        with monkeypatch.context() as patch:
            patch.setattr(upload, "_until_s", nodes[1].awake.monotonic() + PATIENCE_S)
            patch.setattr(upload, "_run_round", lambda _: asyncio.sleep(0, rounds.pop(0)))
            assert (await upload._upload_in_rounds(last_upload.Scope.CLUSTER)).names == {"3"}


async def test_one_failure_in_a_long_upload_doesnt_end_the_rounds(tmp_path, monkeypatch):
    rounds = [last_upload.Unstored({"orders-0"}, is_busy=True) for _ in range(6)]
    rounds[4].is_failing = True
    rounds += [last_upload.Unstored(), last_upload.Unstored()]

    async with stored_cluster(tmp_path, 1) as nodes:
        upload = nodes[1]._stop.last_upload()
        with monkeypatch.context() as patch:
            patch.setattr(last_upload, "FAILING_S", 3 / 64)
            patch.setattr(upload, "_now_s", lambda: -len(rounds) / 64)  # the clock moves only with the rounds
            patch.setattr(upload, "_until_s", PATIENCE_S)
            patch.setattr(upload, "_run_round", lambda _: asyncio.sleep(0, rounds.pop(0)))
            assert not (await upload._upload_in_rounds(last_upload.Scope.CLUSTER)).names


async def test_one_nodes_rejected_uploads_dont_end_anothers_slow_ones(tmp_path, monkeypatch):
    rounds = [last_upload.Unstored({"orders-0"}, is_busy=True, is_failing=True, is_uploading=True) for _ in range(6)]
    rounds += [last_upload.Unstored(), last_upload.Unstored()]

    async with stored_cluster(tmp_path, 1) as nodes:
        upload = nodes[1]._stop.last_upload()
        with monkeypatch.context() as patch:
            patch.setattr(last_upload, "FAILING_S", 3 / 64)
            patch.setattr(upload, "_now_s", lambda: -len(rounds) / 64)
            patch.setattr(upload, "_until_s", PATIENCE_S)
            patch.setattr(upload, "_run_round", lambda _: asyncio.sleep(0, rounds.pop(0)))
            assert not (await upload._upload_in_rounds(last_upload.Scope.CLUSTER)).names


async def test_only_repeated_rejections_during_the_pause_count(tmp_path, monkeypatch):
    pause = pausable(monkeypatch)
    async with stored_cluster(tmp_path, 1) as nodes:
        store = nodes[1].object_store

        def after(*errors):
            for error in errors:
                pause(health.REJECTING_S)
                store.health.failed(uploads.OPERATION, error("no"))
            return store.are_uploads_rejected, store.is_uploading

        assert after(UnreadableCopy, UnreadableCopy) == (False, False)
        assert after(Refused, Refused) == (True, False)
        await store.pause()
        assert after(Refused) == (False, False)
        assert after(Throttled, Refused, StoreError) == (False, True)
        assert after(BucketMissing, UnreadableCopy, Refused) == (True, False)
        store.health.worked(uploads.OPERATION)
        assert after() == (False, False)


async def test_a_stale_partition_is_missing_only_if_no_later_snapshot_will_come(tmp_path, monkeypatch):
    stale = [StalePartition(topic, 0, 0, 0, 1) for topic in ("t", TRANSACTIONS_TOPIC)]
    async with stored_cluster(tmp_path, 1) as nodes:
        upload = nodes[1]._stop.last_upload()
        with monkeypatch.context() as patch:
            patch.setattr(nodes[1].object_store.snapshots, "store_last", lambda *_, **__: asyncio.sleep(0, stale))
            assert await upload._store_snapshot(["a-0"], last_upload.Scope.CLUSTER) == ["a-0", "t-0"]
            assert await upload._store_snapshot(["a-0"], last_upload.Scope.NODE) == ["a-0"]


async def test_a_partitions_first_batch_counts_as_missing_while_it_is_written(tmp_path, monkeypatch):
    async with stored_cluster(tmp_path, 1) as nodes:
        await nodes.create(1)
        slow_writes = nodes[1].led.get("t", 0).resources.slow_writes
        with monkeypatch.context() as patch:
            patch.setattr(type(slow_writes), "is_writing", lambda *_: True)
            assert await nodes[1].object_store.hurry() == ["t-0"]
            assert await nodes[1].object_store.backlog.find_unrestorable() == ["t-0"]


@pytest.mark.slow
async def test_nodes_that_all_drain_store_everything_before_any_of_them_stops(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("walrusmq.broker.stopping.sequence.MARK_S", PATIENCE_S)
    monkeypatch.setattr("walrusmq.broker.stopping.sequence.OTHER_MARKS_S", PATIENCE_S)
    async with stored_cluster(tmp_path, 3, drain_on_stop_ms="1h") as nodes:
        await nodes.create(1, 2, 3, retention_ms="-1")
        await nodes.put(b"a")
        draining = [NamedValue(name="node.draining", value="true")]
        await nodes[1].proposer.propose(SetConfigs(resource_type=ResourceType.BROKER, name="", configs=draining))
        await until(lambda: all(node.settings.node_draining for node in nodes.values()))
        await until(lambda: nodes[1]._stop.majority.staying_nodes() == {1, 2, 3})

        first = asyncio.create_task(nodes[1].drain())
        await until(lambda: nodes[1].image.is_stopping(1))
        done, _ = await asyncio.wait([first], timeout=0.1)
        assert not done

        await asyncio.gather(first, nodes[2].drain(), nodes[3].drain())
        await nodes.kill(1, 2, 3)

    assert await checked(tmp_path) == ([], True)
    assert ALARM not in caplog.text
    async with restored_node(tmp_path) as new:
        assert await values(new) == [b"a"]


async def test_the_check_counts_lost_segments_apart_from_an_incomplete_last_upload(tmp_path, capsys):
    async with stored_cluster(tmp_path, 1) as nodes:
        node = nodes[1]
        await nodes.create(1, retention_ms="-1")
        await nodes.put(b"a")
        await node.rollovers.begin(node.led.get("t", 0), RolloverReason.MANUAL)
        await until(lambda: nodes.partition().sealed[0].stored_key)

        await node.object_store.pause()
        await node.object_store.snapshots.store_last(["u-0"])
        (segment,) = tmp_path.rglob(nodes.partition().sealed[0].stored_key)
        segment.unlink()
        store_command._print(await check_store(RestoreUrl.of(url_of(tmp_path)), settings(tmp_path)), "")

    said = capsys.readouterr().out
    assert "a restore would lack 1 segment\n" in said
    assert "a last upload is incomplete" in said
    assert "intact" not in said


async def test_an_older_releases_snapshot_without_a_description_isnt_amended(tmp_path, monkeypatch):
    async def read_older(*arguments):
        return (await read_snapshot(*arguments))._replace(description=None)

    async with stored_cluster(tmp_path, 1) as nodes:
        store = nodes[1].object_store
        await store.pause()
        await store.snapshots.store_last()
        with monkeypatch.context() as patch:
            patch.setattr(snapshots, "read_snapshot", read_older)
            await store.snapshots.amend_newest(["t-0"])

        assert await checked(tmp_path) == ([], False)
