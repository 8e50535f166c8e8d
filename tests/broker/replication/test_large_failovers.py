"""Closing many segments on slow disks: nothing is begun twice, the urgent go first, and the log stays short."""

import asyncio
import logging
import time

import pytest
from support.nodes.embedded import Wire, batch_of, produce
from support.nodes.replicated_topic import replicated_topic
from support.waiting import until
from support.wire.reading import only_partition

from walrusmq.broker.pacing import bursts
from walrusmq.broker.partitions import rollovers
from walrusmq.broker.replication.failover import Failover
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.close_segments import Question, Step
from walrusmq.protocol.records.batch import Producer
from walrusmq.segments.log.producer_snapshots import encode_snapshot
from walrusmq.segments.log.segment_start import SegmentStart
from walrusmq.segments.rollover_reason import RolloverReason


async def offer_to_node_two(nodes):
    """Returns the asking task, and the file thread that the offer needs."""
    await nodes.create(1, 2, 3)
    await nodes.put(b"first", producer=Producer(7, 0, 0))
    for node in nodes.values():
        node.settings.replica_lag_time_max_ms = 1_000
    led = nodes[1].led.get("t", 0)
    producers = encode_snapshot(led.producers.snapshot(nodes[1].clock.now_ms()))
    question = Question(step=Step.OFFER, topic_id=led.topic_id, segment_id=1, next_first_offset=1, producers=producers)
    questions = nodes[1].partitions.replication().seals._requests
    return lambda: questions.ask(2, question), nodes[2].store.resources.file_thread(led.log.folder)


@pytest.mark.slow
async def test_a_node_with_a_long_queue_is_waited_for_and_does_the_work_once(tmp_path, monkeypatch):
    async with replicated_topic(tmp_path) as nodes:
        ask, thread = await offer_to_node_two(nodes)
        writes, write = [], SegmentStart.write
        monkeypatch.setattr(SegmentStart, "write", lambda start: writes.append(start) or write(start))
        for _ in range(100):
            thread.run(lambda: time.sleep(0.025))
        assert not (await ask()).error_code
        assert not (await ask()).error_code
        assert len(writes) == 1


async def test_a_node_that_makes_no_progress_is_given_up_and_its_late_work_is_used(tmp_path, monkeypatch):
    async with replicated_topic(tmp_path) as nodes:
        ask, _ = await offer_to_node_two(nodes)
        writes, write = [], SegmentStart.write
        monkeypatch.setattr(SegmentStart, "write", lambda start: writes.append(start) or write(start))
        with nodes.disks[2].held("fdatasync"):
            assert (await ask()).error_code == ErrorCode.REQUEST_TIMED_OUT
        await until(lambda: writes)
        assert not (await ask()).error_code
        assert len(writes) == 1


async def test_the_partitions_written_last_take_records_again_before_the_others_are_closed(tmp_path, monkeypatch):
    monkeypatch.setattr(rollovers, "CLOSES_AT_ONCE", 1)
    busy, others_may_close, close = (4, 5), asyncio.Event(), Failover._close

    async def close_only_the_busy(failover, key, partition):
        if key[1] not in busy:
            await others_may_close.wait()
        await close(failover, key, partition)

    async def write(index):
        async with await Wire.to(nodes[nodes.partition(index).open.leader]) as wire:
            assert not only_partition(await wire.ask(produce("t", batch_of(b"x"), partition=index), 9)).error_code

    monkeypatch.setattr(Failover, "_close", close_only_the_busy)
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(3, 1, 2, partitions=8)
        for index in (0, 1, 6, 7, *busy):
            await write(index)
        await nodes.kill(3)
        for index in busy:
            await until(
                lambda index=index: (
                    (leader := nodes.partition(index).open.leader) in nodes and nodes[leader].led.get("t", index)
                )
            )
            await write(index)
        assert [index for index in range(8) if nodes.partition(index).sealed] == list(busy)
        others_may_close.set()
        await until(lambda: all(nodes.partition(index).open.leader in nodes for index in range(8)))


@pytest.mark.slow
async def test_partitions_that_cant_go_on_dont_flood_the_log(tmp_path, caplog):
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(partitions=300, min_insync_replicas="3")
        await nodes.kill(3)
        await until(lambda: "partitions without a leader" in caplog.text and "can't open its next" in caplog.text)
        with caplog.at_level(logging.INFO, "walrusmq.rollovers"):
            await nodes.start(3)
            await until(lambda: "the failover is over" in caplog.text)
        seconds = caplog.records[-1].created - caplog.records[0].created
        assert sum(each.name == "walrusmq.rollovers" for each in caplog.records) < 30 * (seconds + 1)


@pytest.mark.slow
async def test_the_repairs_for_a_node_that_returns_give_way_to_producers(tmp_path, monkeypatch):
    monkeypatch.setattr(bursts, "BURST", 2)
    monkeypatch.setattr(bursts, "PERIOD_S", 0.5)
    monkeypatch.setattr(bursts, "ACTIVE_S", 3600)
    waits_s, try_to_begin = [], bursts.Bursts.try_to_begin
    monkeypatch.setattr(bursts.Bursts, "try_to_begin", lambda own: waits_s.append(try_to_begin(own)) or waits_s[-1])

    def repaired():
        return sum(len(nodes.partition(index).sealed[0].holders) == 3 for index in range(5))

    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(1, 2, 3, partitions=5)
        async with await Wire.to(nodes[1]) as wire:
            for index in range(5):
                await wire.ask(produce("t", batch_of(b"x"), partition=index), 9)
        await nodes.kill(3)
        await asyncio.wait(
            [nodes[1].rollovers.begin(partition, RolloverReason.REPLICA_LOST) for partition in nodes[1].led]
        )
        await nodes.start(3)
        await until(lambda: repaired() == 5)
    assert any(waits_s)
