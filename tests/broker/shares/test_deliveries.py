"""Share sessions on one node: who gets which records, and what is stored."""

import asyncio
import logging
import shutil
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from support.nodes import tiered
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node
from support.nodes.embedded_clusters import put, roll
from support.nodes.sharing import SETTINGS, sharing_node
from support.waiting import PATIENCE_S, until
from support.wire import rights
from support.wire.wire_sharer import (
    ACCEPT,
    FOREVER_MS,
    GROUP,
    REJECT,
    RELEASE,
    RENEW,
    Sharer,
    acquired,
    configure,
    parts_of,
    share_group,
    waiting,
)
from support.wire.wire_transactions import Route, WireProducer

from walrusmq import Admin, Producer
from walrusmq.broker.groups.share.share_state import ShareKey
from walrusmq.broker.lifecycle import Phase
from walrusmq.broker.node import Node
from walrusmq.broker.shares import led_queue, sessions
from walrusmq.protocol.errors import ErrorCode, NotCoordinator
from walrusmq.protocol.messages import alter_share_group_offsets as altering
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest
from walrusmq.protocol.messages.share_fetch import ForgottenTopic
from walrusmq.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from walrusmq.protocol.records.batch import Record, decode_batches, encode_batch
from walrusmq.protocol.records.compression import Codec

OK = ErrorCode.NONE


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    async with sharing_node(tmp_path) as started:
        yield started


def refuse_writes(node: Node, patch: pytest.MonkeyPatch) -> list[asyncio.Handle]:
    """Make the store refuse each write. The list grows by one with each try."""
    tries = []

    def refuse(*arguments: object) -> None:
        tries.append(asyncio.get_running_loop().call_soon(arguments[-1], NotCoordinator("it is moving")))

    patch.setattr(node.services.share_store(), "write", refuse)
    return tries


def backlogs(node: Node) -> list[tuple[int, int]]:
    return [(each.backlog, each.in_flight) for each in node.services.shares().queues()]


async def test_members_get_different_records_and_only_the_holder_acknowledges(node: Node) -> None:
    await put([node], "t", b"0", b"1", b"2")
    await put([node], "t", b"3")
    async with await Sharer.at(node) as a, await Sharer.at(node, "b") as b:
        assert await a.take(1, max_records=2, share_acquire_mode=1) == [(0, b"0", 1), (1, b"1", 1)]
        assert await b.take(1, max_records=1) == [(2, b"2", 1)]
        assert await b.acknowledge((1, 2, ACCEPT)) == ErrorCode.INVALID_RECORD_STATE
        assert await b.acknowledge((2, 3, ACCEPT)) == ErrorCode.INVALID_REQUEST
        assert backlogs(node) == [(4, 3)]
        assert await a.acknowledge((0, 0, ACCEPT), (1, 1, RELEASE)) == OK
        assert acquired(await b.fetch((2, 2, REJECT))) == [(1, b"1", 2), (3, b"3", 1)]
        await until(lambda: node.services.shares().counts.dead_letters == 1)
        assert node.services.shares().delivery_counts(GROUP, "t", 0) == {1: 2, 3: 1}
        assert backlogs(node) == [(2, 2)]


async def test_a_restart_keeps_what_was_confirmed_and_the_delivery_counts(tmp_path: Path) -> None:
    async with running_node(tmp_path, **SETTINGS) as node:
        async with await Wire.to(node) as wire:
            await create_topic(wire, "t")
        await share_group([node])
        await put([node], "t", b"0", b"1", b"2", b"3")
        async with await Sharer.at(node) as a:
            await a.take(4)
            assert await a.close((0, 0, ACCEPT), (1, 1, RELEASE), (2, 3, ACCEPT)) == OK
    async with running_node(tmp_path, **SETTINGS) as node, await Sharer.at(node) as a:
        assert acquired(await a.fetch()) == [(1, b"1", 2)]


async def test_waiting_members_are_served_in_the_order_in_which_they_came(node: Node) -> None:
    members = [await Sharer.at(node, name) for name in "abc"]
    fetches = []
    for member in members:
        fetches.append(asyncio.create_task(member.take(1, max_records=1, share_acquire_mode=1)))
        await until(lambda: waiting(node) == len(fetches))
    await put([node], "t", b"0", b"1", b"2")
    assert [got[0][0] for got in await asyncio.gather(*fetches)] == [0, 1, 2]
    for member in members:
        member.wire.writer.close()


async def test_a_session_takes_from_its_partitions_in_turn(virtual_time, node: Node) -> None:
    async with await Sharer.at(node, partitions=[0, 1]) as a, asyncio.timeout(PATIENCE_S):
        while any(part.error_code for part in parts_of(await a.fetch(max_wait_ms=0))):  # noqa: ASYNC110
            await asyncio.sleep(0.01)  # a queue is still loading
        for index in (0, 1):
            await put([node], "t", b"%d" % index, b"%d" % index, partition=index)
        taken = await a.take(4, max_records=1, share_acquire_mode=1)
    assert [value for _, value, _ in taken] in ([b"0", b"1"] * 2, [b"1", b"0"] * 2)


async def test_the_end_of_a_session_or_its_connection_releases_its_records(node: Node) -> None:
    await put([node], "t", b"0")
    async with await Sharer.at(node) as a, await Sharer.at(node, "c") as c:
        await a.take(1)
        assert await a.close() == OK
        async with await Sharer.at(node, "b") as b:
            assert await b.take(1) == [(0, b"0", 2)]
            fetching = asyncio.create_task(c.take(1))
            await until(lambda: waiting(node))
        assert await fetching == [(0, b"0", 3)]
    await until(lambda: not node.services.shares().queues() and not node.services.shares().sessions)
    assert node.led.get("t", 0).share_groups == 0


async def test_a_member_that_hangs_up_while_it_waits_acquires_nothing(node: Node) -> None:
    async with await Sharer.at(node) as a:
        fetching = asyncio.create_task(a.take(1))
        await until(lambda: waiting(node))
        fetching.cancel()
    await until(lambda: not node.services.fetches.waiting)
    await put([node], "t", b"0")
    async with await Sharer.at(node, "b") as b:
        assert await b.take(1) == [(0, b"0", 1)]


async def test_a_member_that_reconnects_ends_its_earlier_fetch(node: Node) -> None:
    async with await Sharer.at(node) as earlier, await Sharer.at(node) as later:
        abandoned = asyncio.create_task(earlier.fetch(max_wait_ms=FOREVER_MS))
        await until(lambda: waiting(node))

        await later.fetch()
        await put([node], "t", b"0")
        assert acquired(await abandoned) == []
        assert await later.take(1) == [(0, b"0", 1)]


async def test_a_member_leaves_a_dropped_partition_with_its_last_acknowledgement(node: Node) -> None:
    await put([node], "t", b"0")
    dropped = ForgottenTopic(topic_id=node.image.topics_by_name["t"].id, partitions=[0])
    async with await Sharer.at(node) as a:
        await a.take(1)
        await a.fetch(topics=[], forgotten_topics_data=[dropped])
        assert backlogs(node) == [(1, 1)]

        assert await a.acknowledge((0, 0, ACCEPT)) == OK
        await until(lambda: not node.services.shares().queues())


async def test_a_lock_runs_out_unless_it_is_renewed(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    await put([node], "t", b"0", b"1")
    async with await Sharer.at(node) as a, await Sharer.at(node, "b") as b:
        await a.take(2)
        (queue,) = node.services.shares()._queues.values()
        monkeypatch.setattr(queue, "_monotonic", lambda: node.awake.monotonic() + 29.99)
        assert await a.acknowledge((0, 0, RENEW)) == OK
        queue._expire_at(0)  # the timer was set by the old clock
        assert await b.take(1) == [(1, b"1", 2)]
        assert await a.acknowledge((1, 1, ACCEPT)) == ErrorCode.INVALID_RECORD_STATE
        assert node.services.shares().expire_locks(GROUP, offset=0) == 1
        assert await b.take(1) == [(0, b"0", 2)]


async def test_a_new_group_begins_where_its_config_says(node: Node) -> None:
    now_ms = int(time.time() * 1000)
    async with await Wire.to(node) as wire:
        for age_ms in (7_200_000, 0):
            await wire.ask(produce("t", encode_batch([Record(0, now_ms - age_ms, None, b"v")])), 9)
    for group, reset, first in (("early", "earliest", 0), ("hour", "by_duration:PT1H", 1), ("late", "latest", 2)):
        await share_group([node], group, share_auto_offset_reset=reset)
        async with await Sharer.at(node, group=group) as a:
            assert acquired(await a.fetch(max_records=0)) == []
            assert await a.close() == OK
        if reset == "latest":
            await put([node], "t", b"v")
        async with await Sharer.at(node, group=group) as a:
            assert (await a.take(1))[0][0] == first


@pytest.mark.parametrize("is_sealed", [False, True])
async def test_a_committed_group_gets_no_aborted_records_and_no_group_gets_markers(node: Node, is_sealed: bool) -> None:
    await share_group([node], "committed")
    await configure([node], share_isolation_level="read_uncommitted")
    producer = await WireProducer(Route([node]), adds=True).init()
    for value, commits in ((b"aborted", False), (b"committed", True), (b"aborted", False)):
        await producer.put("t", value)
        await producer.end(commits=commits)
    await producer.put("t", b"open")
    if is_sealed:
        await roll([node], "t", node.node_id)
    async with await Sharer.at(node) as a, await Sharer.at(node, group="committed") as b:
        assert [offset for offset, _, _ in await a.take(4)] == [0, 2, 4, 6]
        assert await b.take(1) == [(2, b"committed", 1)]
        assert acquired(await b.fetch()) == []
        fetching = asyncio.create_task(b.take(1))
        await producer.end(commits=True)
        assert await fetching == [(6, b"open", 1)]


async def test_deleted_records_are_skipped_but_their_holder_may_still_acknowledge(node: Node) -> None:
    for value in (b"0", b"1", b"2"):
        await put([node], "t", value)
    async with await Sharer.at(node) as a:
        await a.take(1, max_records=1)
        topic = DeleteRecordsTopic(name="t", partitions=[DeleteRecordsPartition(offset=2)])
        await a.wire.ask(DeleteRecordsRequest(topics=[topic], timeout_ms=10_000), 2)
        assert await a.take(1) == [(2, b"2", 1)]
        assert await a.acknowledge((0, 0, RELEASE), (2, 2, ACCEPT)) == OK
        assert acquired(await a.fetch()) == []
        assert backlogs(node) == [(0, 0)]


async def test_gaps_of_compaction_count_as_done_even_if_they_are_wider_than_the_window(tmp_path: Path) -> None:
    async with running_node(tmp_path, **SETTINGS, log_cleaner_backoff_ms=10) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", cleanup_policy="compact", min_cleanable_dirty_ratio="0")
        await share_group([node], share_partition_max_record_locks=100)
        for keys in ([b"first"], [b"same"] * 300, [b"same"]):
            await wire.ask(produce("t", encode_batch([Record(at, 1, key, key) for at, key in enumerate(keys)])), 9)
        await roll([node], "t", node.node_id)
        await until(lambda: node.image.topics_by_name["t"].partitions[0].sealed[0].generation)
        async with await Sharer.at(node) as a:
            assert await a.take(2) == [(0, b"first", 1), (301, b"same", 1)]
            assert await a.acknowledge((0, 0, ACCEPT)) == OK
            assert backlogs(node) == [(1, 1)]


async def test_records_that_only_the_object_store_has_are_delivered_again_after_a_release(tmp_path: Path) -> None:
    async with running_node(tmp_path / "data", **tiered.in_folder(tmp_path / "bucket") | SETTINGS) as node:
        async with await Wire.to(node) as wire:
            await create_topic(wire, "t", local_retention_ms="1", remote_storage_enable="true")
        await share_group([node])
        for value in (b"0", b"1"):
            await put([node], "t", value, value)
            await roll([node], "t", node.node_id)
        await tiered.only_stored([node])
        async with await Sharer.at(node) as a:
            assert [value for _, value, _ in await a.take(4)] == [b"0", b"0", b"1", b"1"]
            assert await a.acknowledge((0, 0, ACCEPT), (1, 1, RELEASE), (2, 3, ACCEPT)) == OK
            assert await a.take(1) == [(1, b"0", 2)]


async def test_a_damaged_offset_is_an_error_and_skips_nothing(node: Node) -> None:
    await put([node], "t", b"0")
    with open(node.led.get("t", 0).log.file.path, "r+b") as file:  # noqa: ASYNC230
        file.write((1000).to_bytes(8))
    async with await Sharer.at(node) as a:
        (part,) = parts_of(await a.fetch())
        assert part.error_code == ErrorCode.KAFKA_STORAGE_ERROR
        assert backlogs(node) == [(1, 0)]


async def test_a_member_that_loses_its_right_to_a_topic_neither_acknowledges_nor_gets_more(tmp_path: Path) -> None:
    async with (
        running_node(tmp_path, **SETTINGS, **rights.SETTINGS) as node,
        rights.prepared(node.listen_address) as broker,
    ):
        await share_group([node])
        await put([node], "t", b"0")
        await broker.grant(*rights.on_g("read"), *rights.on_t("read"))
        async with Sharer(await rights.guest(node.listen_address), broker.topic_ids["t"], "a", GROUP, [0]) as a:
            await a.take(1)
            fetching = asyncio.create_task(a.fetch(max_wait_ms=FOREVER_MS))
            await until(lambda: waiting(node))
            await broker.grant(*rights.on_g("read"))
            await put([node], "t", b"1")
            (part,) = parts_of(await fetching)
            assert (part.error_code, part.records) == (ErrorCode.TOPIC_AUTHORIZATION_FAILED, b"")
            assert await a.acknowledge((0, 0, ACCEPT)) == ErrorCode.TOPIC_AUTHORIZATION_FAILED


async def test_altered_offsets_reach_a_session_that_is_still_open(node: Node) -> None:
    await put([node], "t", b"0")
    async with await Sharer.at(node) as a:
        await a.take(1)
        assert await a.acknowledge((0, 0, ACCEPT)) == OK
        topic = altering.AlterShareGroupOffsetsRequestTopic(
            topic_name="t", partitions=[altering.AlterShareGroupOffsetsRequestPartition(start_offset=0)]
        )
        await a.wire.ask(altering.AlterShareGroupOffsetsRequest(group_id=GROUP, topics=[topic]), 0)
        assert await a.take(1) == [(0, b"0", 1)]


async def test_a_leader_that_missed_a_reset_finds_out_when_a_worker_comes(node: Node) -> None:
    await put([node], "t", b"0")
    async with await Sharer.at(node) as frozen, await Sharer.at(node, "b") as b, Admin(node.bootstrap_servers) as admin:
        await frozen.take(1)
        assert await frozen.acknowledge((0, 0, ACCEPT)) == OK
        node.services.shares().void = lambda *_: None
        await admin.reset_share_group(GROUP, "earliest", "t")
        assert await b.take(1) == [(0, b"0", 1)]


async def test_nothing_is_confirmed_or_delivered_until_the_state_is_stored(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    await put([node], "t", b"0")
    async with await Sharer.at(node) as a, await Sharer.at(node, "b") as b:
        await a.take(1)
        with monkeypatch.context() as patch:
            refuse_writes(node, patch)
            patch.setattr(led_queue, "STORE_WAIT_S", 0)
            assert await a.acknowledge((0, 0, ACCEPT)) == ErrorCode.REQUEST_TIMED_OUT
            assert await a.acknowledge((0, 0, ACCEPT)) == ErrorCode.REQUEST_TIMED_OUT  # although it is below the start
            await put([node], "t", b"1")
            assert acquired(await b.fetch()) == []
        assert await b.take(1) == [(1, b"1", 1)]
        assert await a.acknowledge((0, 0, ACCEPT)) == OK


async def test_errors_of_sessions_and_their_limits(node: Node, monkeypatch: pytest.MonkeyPatch, way: str) -> None:
    async with await Sharer.at(node) as a, await Sharer.at(node, "b", partitions=[0, 1, 7]) as b:
        assert (await a.fetch(share_session_epoch=1)).error_code == ErrorCode.SHARE_SESSION_NOT_FOUND
        assert await a.acknowledge() == ErrorCode.INVALID_SHARE_SESSION_EPOCH
        for wrong in ({"group_id": None}, {"member_id": "m" * 37}, {"share_acquire_mode": 2}, {"is_renew_ack": True}):
            assert (await a.fetch(**wrong)).error_code == ErrorCode.INVALID_REQUEST
        assert (await a.fetch((0, 0, ACCEPT))).error_code == ErrorCode.INVALID_REQUEST
        await a.fetch()
        assert (await a.fetch(share_session_epoch=2)).error_code == ErrorCode.INVALID_SHARE_SESSION_EPOCH
        codes = {part.partition_index: part.error_code for part in parts_of(await b.fetch(max_wait_ms=FOREVER_MS))}
        assert codes == {0: OK, 1: OK, 7: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}
        (part,) = parts_of(await a.fetch(group_id="none", share_session_epoch=0))
        assert "not found" in part.error_message
        monkeypatch.setattr(sessions, "MAX_PARTITIONS_PER_SESSION", 2)
        assert (await b.fetch(share_session_epoch=0)).error_code == ErrorCode.SHARE_SESSION_LIMIT_REACHED
        held = node.gateway._share_sessions if way == "gateway" else node.services.shares().sessions
        monkeypatch.setattr(held, "_max_sessions", lambda: 3)
        assert (await a.fetch(member_id="c", share_session_epoch=0)).error_code == ErrorCode.SHARE_SESSION_LIMIT_REACHED


async def test_a_quota_holds_share_fetches_too(node: Node) -> None:
    async with Admin(node.bootstrap_servers) as admin:
        await admin.alter_quotas({"consumer_byte_rate": 1000}, client_id="test")
    await put([node], "t", bytes(10_000))
    async with await Sharer.at(node) as a:
        response = await a.fetch()
    assert len(acquired(response)) == 1
    assert response.throttle_time_ms > 1000


async def letters(node: Node, name: str = "dlq.t") -> list[Record]:
    return [each for batch in decode_batches((await Route([node]).fetch(name, 0)).records) for each in batch.records]


async def test_a_record_is_done_only_once_its_dead_letter_is_written(
    node: Node, caplog: pytest.LogCaptureFixture
) -> None:
    await configure(
        [node], errors_deadletterqueue_topic_name="dlq.t", errors_deadletterqueue_copy_record_enable="true",
        share_delivery_count_limit=2,
    )  # fmt: skip
    async with await Sharer.at(node) as a:
        await a.wire.ask(produce("t", batch_of(b"rejected", b"released", bytes(5000), codec=Codec.GZIP)), 9)
        await a.take(3)
        with caplog.at_level(logging.WARNING):
            assert acquired(await a.fetch((0, 0, REJECT), (1, 1, RELEASE), (2, 2, REJECT))) == [(1, b"released", 2)]
            assert await a.close() == OK
            await until(lambda: "create the topic 'dlq.t'" in caplog.text and not backlogs(node))
    async with await Sharer.at(node) as a:
        assert acquired(await a.fetch()) == []
        assert backlogs(node) == [(3, 0)]
        await create_topic(a.wire, "dlq.t", errors_deadletterqueue_group_enable="true", max_message_bytes="2000")
        await until(lambda: backlogs(node) == [(0, 0)])
    found = await letters(node)
    assert [each.value for each in found] == [b"rejected", b"released", None]
    assert dict(found[1].headers[:6]) == {
        "__dlq.errors.topic": b"t", "__dlq.errors.partition": b"0", "__dlq.errors.offset": b"1",
        "__dlq.errors.group": b"g", "__dlq.errors.delivery.count": b"2",
        "__dlq.errors.message": b"Offset delivery count exceeded the threshold.",
    }  # fmt: skip


async def test_a_node_may_create_the_topic_for_dead_letters(tmp_path: Path) -> None:
    async with running_node(tmp_path, **SETTINGS, errors_deadletterqueue_auto_create_topics_enable="true") as node:
        async with await Wire.to(node) as wire:
            await create_topic(wire, "t")
        await share_group([node], errors_deadletterqueue_topic_name="dlq.t")
        await put([node], "t", b"0")
        async with await Sharer.at(node) as a:
            await a.take(1)
            assert await a.close((0, 0, REJECT)) == OK
        await until(lambda: not backlogs(node))
        assert [(each.value, dict(each.headers)["__dlq.errors.offset"]) for each in await letters(node)] == [
            (None, b"0")
        ]


async def test_a_record_of_the_dead_letter_topic_gets_no_second_letter(tmp_path: Path) -> None:
    async with running_node(tmp_path, **SETTINGS, errors_deadletterqueue_topic_name_prefix="t") as node:
        async with await Wire.to(node) as wire:
            await create_topic(wire, "t", errors_deadletterqueue_group_enable="true")
        await share_group([node], errors_deadletterqueue_topic_name="t")
        await put([node], "t", b"0")
        async with await Sharer.at(node) as a:
            await a.take(1)
            assert await a.close((0, 0, REJECT)) == OK
        await until(lambda: not backlogs(node))
        assert [each.value for each in await letters(node, "t")] == [b"0"]


async def test_added_partitions_are_read_from_their_first_record_even_after_a_restart(tmp_path: Path) -> None:
    async with running_node(tmp_path, **SETTINGS) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=2)
        await share_group([node], share_auto_offset_reset="latest")
        async with await Sharer.at(node) as a:
            assert acquired(await a.fetch()) == []
        await admin.add_partitions("t", 4)
    async with running_node(tmp_path, **SETTINGS) as node, Producer(node.bootstrap_servers) as producer:
        for index, expected in ((3, 1), (2, 1), (1, 0)):
            await producer.send("t", b"v", partition=index)
            async with await Sharer.at(node, str(index), partitions=[index]) as a:
                assert len(acquired(await a.fetch())) == expected


async def test_the_gap_of_a_copied_folder_is_no_backlog(tmp_path: Path) -> None:
    async with running_node(tmp_path / "data", **SETTINGS) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=1)
        await put([node], "t", b"0", b"1")
        await admin.reset_share_group(GROUP, "earliest", "t")
    copy = shutil.copytree(tmp_path / "data", tmp_path / "copy")
    async with running_node(copy, **SETTINGS) as node, Admin(node.bootstrap_servers) as admin:
        await put([node], "t", b"2")
        assert [each.backlog for each in (await admin.share_group_offsets(GROUP)).values()] == [3]
        async with await Sharer.at(node) as a:
            assert [value for _, value, _ in await a.take(2)] == [b"0", b"1"]
            assert await a.acknowledge((0, 0, ACCEPT), (1, 1, RELEASE)) == OK
            assert [each.backlog for each in (await admin.share_group_offsets(GROUP)).values()] == [2]
            await a.take(1)
            assert await a.acknowledge((1, 1, ACCEPT)) == OK
            ((offset, value, _),) = await a.take(1)
            assert (offset > 10**12, value) == (True, b"2")


async def test_made_up_group_ids_leave_nothing_behind(node: Node) -> None:
    for number in range(5):
        async with await Sharer.at(node, group=f"nobody{number}") as a:
            await a.fetch(topics=[])
            assert (await a.fetch(group_id="g" * 256, share_session_epoch=0)).error_code == ErrorCode.INVALID_REQUEST
    assert len(node.services.shares().rules._cached) <= 1


@pytest.mark.parametrize("codec", [Codec.NONE, Codec.LZ4])
async def test_a_job_from_a_large_batch_comes_without_the_others(node: Node, codec: Codec) -> None:
    values = [b"job %d" % number for number in range(300)]
    async with await Wire.to(node) as wire, await Sharer.at(node) as a:
        await wire.ask(produce("t", batch_of(*values, codec=codec)), 9)
        for offsets in (range(1), range(1, 4), range(4, 300)):
            response = await a.fetch(max_wait_ms=FOREVER_MS, max_records=len(offsets), share_acquire_mode=1)
            assert acquired(response) == [(offset, values[offset], 1) for offset in offsets]
            (batch,) = decode_batches(parts_of(response)[0].records)
            assert len(batch.records) == (len(offsets) if len(offsets) < 150 else 300)
        again = await a.fetch((2, 2, RELEASE), max_wait_ms=FOREVER_MS, max_records=1, share_acquire_mode=1)
        assert acquired(again) == [(2, values[2], 2)]


async def test_a_topic_that_is_created_while_a_member_waits_for_it_is_read_from_its_first_record(node: Node) -> None:
    await share_group([node], "idle", share_auto_offset_reset="latest")
    await configure([node], share_auto_offset_reset="latest")
    async with await Wire.to(node) as wire:
        await wire.ask(ShareGroupHeartbeatRequest(group_id=GROUP, member_id="a", subscribed_topic_names=["t"]), 1)
        await wire.ask(DeleteTopicsRequest(topic_names=["t"], timeout_ms=5000), 5)
        await create_topic(wire, "t", 2)
    for index in (0, 1):
        await put([node], "t", b"first", partition=index)
        async with await Sharer.at(node, partitions=[index]) as a, await Sharer.at(node, group="idle") as late:
            assert acquired(await a.fetch()) == [(0, b"first", 1)]
            assert acquired(await late.fetch()) == []


async def test_what_is_given_up_or_deleted_before_it_is_done_is_counted_and_logged(
    node: Node, caplog, monkeypatch
) -> None:
    await configure([node], share_delivery_count_limit=2)
    await put([node], "t", b"poison")
    async with await Sharer.at(node) as a, await Wire.to(node) as wire:
        monkeypatch.setattr(type(node.services.shares()._parts.lines), "admit", lambda *_: "")
        for _ in range(2):
            await a.take(1)
            node.services.shares().expire_locks(GROUP)
        await put([node], "t", b"1", b"2", b"3")
        topic = DeleteRecordsTopic(name="t", partitions=[DeleteRecordsPartition(partition_index=0, offset=3)])
        await wire.ask(DeleteRecordsRequest(topics=[topic], timeout_ms=5000), 2)
        assert await a.take(1) == [(3, b"3", 1)]
    counts = node.services.shares().counts
    assert (counts.exhausted, counts.deleted) == (1, 2)
    assert (
        "gives up 1 of the records at offsets 0 to 0 after 2 deliveries, and moves them to dlq.share.t" in caplog.text
    )
    assert "skips 2 offsets before 3" in caplog.text


async def test_a_dead_letter_waits_until_the_rejection_is_stored(node: Node, monkeypatch) -> None:
    async with await Wire.to(node) as wire:
        await create_topic(wire, "dlq.t", errors_deadletterqueue_group_enable="true")
    await configure([node], errors_deadletterqueue_topic_name="dlq.t")
    await put([node], "t", b"0")
    store, deliveries, held, letters = node.services.share_store(), node.services.shares(), [], []
    write, write_letters = store.write, deliveries._parts.dead_letters.write
    monkeypatch.setattr(
        deliveries._parts.dead_letters, "write", lambda *given: letters.append(given) or write_letters(*given)
    )
    async with await Sharer.at(node) as a:
        await a.take(1)
        with monkeypatch.context() as patch:
            patch.setattr(store, "write", lambda *given: held.append(given))
            rejecting = asyncio.create_task(a.acknowledge((0, 0, REJECT)))
            await until(lambda: held)
            for _ in range(20):
                await asyncio.sleep(0)
            assert not letters
        write(*held[0])
        assert await rejecting == OK
        await until(lambda: deliveries.counts.dead_letters == 1)


@pytest.mark.direct
async def test_a_node_that_shuts_down_neither_retries_a_write_nor_loads_a_queue(node: Node, monkeypatch) -> None:
    await put([node], "t", b"0")
    async with await Sharer.at(node) as member:
        await member.take(1)
        with monkeypatch.context() as patch:
            tries = refuse_writes(node, patch)
            patch.setattr(node.lifecycle, "phase", Phase.SHUTTING_DOWN)
            assert await member.acknowledge((0, 0, ACCEPT)) == ErrorCode.REQUEST_TIMED_OUT
            assert len(tries) == 1

            (part,) = parts_of(await member.fetch())
            assert part.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER


@pytest.mark.direct
async def test_an_operator_sees_and_ends_the_locks_of_just_the_queues_that_they_name(node: Node) -> None:
    await share_group([node], "other")
    for index in (0, 1):
        await put([node], "t", b"0", b"1", b"2", partition=index)
    topic_id = node.image.topics_by_name["t"].id

    async with await Sharer.at(node, partitions=[0, 1]) as a, await Sharer.at(node, group="other") as b:
        await a.take(6)
        await b.take(3)
        assert await a.acknowledge((0, 0, ACCEPT), (2, 2, ACCEPT), partition=1) == OK
        shares = node.services.shares()

        assert sorted(shares.queues()) == [
            (GROUP, "t", 0, 0, 3, 3, 1, 3),
            (GROUP, "t", 1, 1, 1, 1, 1, 3),
            ("other", "t", 0, 0, 3, 3, 1, 3),
        ]
        assert (shares.delivery_counts(GROUP, "t", 1), shares.runs("other", "t", 1)) == ({1: 1}, None)
        assert [shares.count_locked(ShareKey(GROUP, topic_id, index)) for index in range(3)] == [3, 1, 0]

        places = [("u",), ("t", 0, 1), ("t", 0), ()]
        assert [shares.expire_locks(GROUP, *place) for place in places] == [0, 1, 2, 1]

        key = ShareKey("other", topic_id, 0)
        state_epoch = shares._queues[key].state_epoch
        for voided, locked in ((state_epoch - 1, 3), (state_epoch, 0), (state_epoch, 0)):
            shares.void(key, voided)
            assert shares.count_locked(key) == locked
