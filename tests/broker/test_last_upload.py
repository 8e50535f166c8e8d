"""After a clean stop, the object store has all that was acknowledged, or the node and the check say what it lacks."""

from __future__ import annotations

import asyncio

import pytest
from support.nodes.embedded import settings
from support.nodes.replicated_topic import replicated_topic
from support.nodes.restores import commit, committed, restored_node, url_of, values
from support.timing.futile_waits import no_clients_left
from support.waiting import PATIENCE_S, until

from walrusmq import Producer
from walrusmq.broker import node as node_module
from walrusmq.broker.assembly import last_upload
from walrusmq.broker.object_store import backlog
from walrusmq.broker.object_store.bucket import StoreError
from walrusmq.broker.object_store.tails import Tails
from walrusmq.broker.restore.check import check_store
from walrusmq.broker.settings import store_settings
from walrusmq.broker.settings.store_settings import RestoreUrl
from walrusmq.protocol.errors import BrokerNotAvailable, ErrorCode, InvalidRequest
from walrusmq.protocol.messages.internal.last_upload import LastUploadRequest, Step

ALARM = "keep the disks: a restore from the object store may lack the latest records of"


@pytest.fixture(autouse=True)
def patient_stops(monkeypatch):
    monkeypatch.setattr(node_module, "STOPPING_S", PATIENCE_S)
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


async def test_a_node_stays_paused_until_the_majority_is_back(tmp_path):
    async with stored_cluster(tmp_path, 2) as nodes:
        await nodes.create(2, retention_ms="-1")
        await nodes.put(b"a")
        await terminate(nodes, 1)
        assert (await nodes.send(b"refused")).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert nodes[2].image.nodes[2].has_uploaded
        assert not nodes[2].object_store._periodic_snapshots

        await nodes.start(1)
        await until(lambda: not nodes[2].store.resources.lease.is_paused)
        assert not nodes[2].image.nodes[2].has_uploaded
        assert nodes[2].object_store._periodic_snapshots
        await nodes.put(b"b")
        await terminate(nodes, 2)
        await nodes.kill(1)

    async with restored_node(tmp_path) as new:
        assert await values(new) == [b"a", b"b"]


async def test_a_pause_ends_if_the_stopping_node_never_exits(tmp_path):
    async with stored_cluster(tmp_path, 2) as nodes:
        await nodes[1].drain()
        assert nodes[2].store.resources.lease.is_paused

        nodes[2]._last_upload()._paused_until_s = 0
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


async def test_uploads_that_never_end_are_named_and_cost_no_commit(tmp_path, monkeypatch, caplog):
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
        assert await committed(new, "g") == 0
    assert "left out the latest records of t-0" in caplog.text
    assert "the restore is incomplete" in caplog.text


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
        found = await node._last_upload()._run_round(last_upload.Scope.CLUSTER)
        assert (found.names, found.is_busy) == ({last_upload.TRANSACTIONS}, True)

        send_due(*held)
        await stop
        assert (partition.tails[-1].end_offset, partition.tails[-1].transactions) == (2, ())


def test_a_long_list_of_names_is_cut(monkeypatch):
    monkeypatch.setattr(last_upload, "MAX_LISTED", 2)
    assert last_upload.listed("ba") == ["a", "b"]
    assert last_upload.listed("cba") == ["a", "b", last_upload.MORE]
