"""A coordinator's topic on a real node: how it is made, and how appends and reads end."""

import asyncio
import logging

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import running_node
from support.waiting import until

from walrusmq.broker.coordination.effects import Write
from walrusmq.broker.coordination.records import RecordTable, StateRecord
from walrusmq.broker.coordination.state_log import (
    MIN_SEGMENT_BYTES,
    StateLog,
    StateTopic,
    UnknownOutcome,
    _batches,
    coordinator_error,
)
from walrusmq.broker.metadata.commands import DeleteTopic
from walrusmq.protocol import errors
from walrusmq.protocol.errors import CoordinatorNotAvailable, CorruptMessage, KafkaStorageError, NotCoordinator
from walrusmq.protocol.records.batch import Record, encode_batch

TOPIC = StateTopic("state", RecordTable(), 2, 1000, logging.getLogger("walrusmq.state"))


def append(log, *values, index=0, is_state=True):
    outcome = asyncio.get_running_loop().create_future()
    records = [StateRecord(b"key", value) for value in values]
    log.append(index, Write(records, lambda *_: None, is_state=is_state), outcome.set_result)
    return outcome


async def offsets(log, offset, end_offset):
    return [batch.header.base_offset async for batch in log.read(0, offset, end_offset)]


@pytest.mark.parametrize("segment_bytes", [1000, 2 * MIN_SEGMENT_BYTES])
async def test_the_topic_is_proposed_once_however_many_ask_and_its_leader_must_be_live(bench, segment_bytes):
    log = StateLog(TOPIC._replace(segment_bytes=segment_bytes), bench.build().parts, None)
    assert (log.count, log.index_of("a"), log.led_segments) == (0, -1, {})

    bench.commit_s = 1
    leaders = await asyncio.gather(log.leader_for("b"), log.leader_for("a"))
    assert leaders == [partition.open.leader for partition in log.topic.partitions]
    assert bench.diary() == ["0 propose CreateTopic", "1 others have applied"]
    assert (log.count, log.index_of("a"), len(log.topic.partitions[0].open.members)) == (2, 1, 3)
    assert log.topic.configs == {
        "cleanup.policy": "compact",
        "compression.type": "producer",
        "segment.bytes": str(max(segment_bytes, MIN_SEGMENT_BYTES)),
    }

    bench.kill(leaders[1])
    with pytest.raises(CoordinatorNotAvailable, match="that stores a has no leader"):
        await log.leader_for("a")


@pytest.mark.parametrize(
    ("refusal", "why"),
    [(errors.TopicAlreadyExists("?"), "has no leader now"), (errors.RequestTimedOut("late"), "can't be created: late")],
)
async def test_a_client_tries_again_if_this_node_could_not_create_the_topic(bench, refusal, why):
    log = StateLog(TOPIC, bench.build().parts, None)
    bench.refusals = [refusal]

    with pytest.raises(CoordinatorNotAvailable, match=why):
        await log.leader_for("a")


async def test_appends_are_counted_and_read_back_by_range_until_the_topic_is_gone(tmp_path):
    async with running_node(tmp_path, fsync="never") as node:
        log = StateLog(TOPIC, node._parts, node.led)
        await log.make()
        assert (log.is_empty(0), log.may_be_outdated(0), log.may_be_deposed(0)) == (True, False, False)
        assert log.is_empty(0), "although it is open now"

        assert [await append(log, b"0", b"1"), await append(log, b"2"), await append(log, None)] == [0, 2, 3]
        sizes = [batch.header.size_bytes async for batch in log.read(0, 0, None)]
        assert await append(log, b"snapshot", is_state=False) == 4
        assert isinstance(await append(log, bytes(2 << 20)), errors.MessageTooLarge)
        assert (log.written_bytes, log.is_writing) == ({0: sum(sizes)}, False)
        assert (log.is_empty(0), log.is_empty(1)) == (False, True)

        for offset, end_offset, expected in [(-9, 3, [0, 2]), (1, 1, []), (1, 2, [0]), (3, 99, [3, 4]), (5, None, [])]:
            assert await offsets(log, offset, end_offset) == expected

        reading = log.read(0, 4, None)
        await anext(reading)
        await node._parts.proposer.propose(DeleteTopic(topic_id=log.topic.id))
        with pytest.raises(NotCoordinator, match="no longer leads state/0"):
            await anext(reading)
        assert isinstance(await append(log, b"late"), NotCoordinator)
        assert log.may_be_deposed(0)


async def test_a_read_to_the_end_waits_for_the_appends_in_flight_and_reports_a_failing_disk(tmp_path):
    disk = CrashDisk(tmp_path)
    async with running_node(tmp_path, files=disk) as node:
        log = StateLog(TOPIC._replace(is_durable=True), node._parts, node.led)
        await log.make()
        await append(log, b"0")

        with disk.held("fdatasync"):
            appending = append(log, b"1")
            reading = asyncio.create_task(offsets(log, 0, None))
            await until(lambda: disk.held_calls)
            assert await offsets(log, 0, 1) == [0]
            assert (log.is_writing, appending.done(), reading.done()) == (True, False, False)
        assert (await appending, await reading, log.is_writing) == (1, [0, 1], False)

        with disk.held("fdatasync"):
            appending = append(log, b"2")
            await until(lambda: disk.held_calls)
            log.open(0).acknowledgements.fail(errors.NotEnoughReplicasAfterAppend("a follower is lost"))
            outcome = await appending
        assert (type(outcome), str(outcome)) == (UnknownOutcome, "a follower is lost")

        disk.fail("pread", path=".log")
        with pytest.raises(KafkaStorageError):
            await offsets(log, 0, None)


@pytest.mark.parametrize(
    ("offset", "bases", "is_sound"),
    [(0, [0, 1], True), (2, [2], True), (0, [0, 0], False), (0, [0, 3], False), (1, [0], False)],
)
def test_batches_must_ascend_stay_within_the_log_and_reach_the_wanted_offset(offset, bases, is_sound):
    class Partition:
        log_end_offset = 3

    batches = _batches(Partition(), offset, b"".join(encode_batch([Record(base, 1, b"k", b"v")]) for base in bases))
    if is_sound:
        assert [batch.header.base_offset for batch in batches] == bases
    else:
        with pytest.raises(CorruptMessage):
            list(batches)


@pytest.mark.parametrize(
    ("kind", "expected"),
    [
        (errors.UnknownTopicOrPartition, CoordinatorNotAvailable),
        (errors.NotEnoughReplicas, CoordinatorNotAvailable),
        (errors.NotEnoughReplicasAfterAppend, CoordinatorNotAvailable),
        (errors.RequestTimedOut, CoordinatorNotAvailable),
        (errors.NotLeaderOrFollower, NotCoordinator),
        (KafkaStorageError, NotCoordinator),
        (errors.MessageTooLarge, errors.MessageTooLarge),
    ],
)
def test_an_appends_error_becomes_one_that_clients_expect_from_a_coordinator(kind, expected):
    error = coordinator_error(kind("why"))
    assert (type(error), str(error)) == (expected, "why")


@pytest.mark.parametrize("is_durable", [False, True])
async def test_only_a_durable_topic_waits_for_a_sync_that_its_records_do_not_need(tmp_path, is_durable):
    async with running_node(tmp_path, fsync="interval", fsync_interval_ms=3_600_000) as node:
        log = StateLog(TOPIC._replace(is_durable=is_durable), node._parts, node.led)
        await log.make()
        await append(log, b"0")
        assert log.open(0).log.synced_offset == is_durable

        await append(StateLog(TOPIC, node._parts, node.led), b"left by a killed process")
        assert await offsets(log, 0, None) == [0, 1]
        assert log.open(0).log.synced_offset == 2 * is_durable
