"""Reads that have to wait for another node or the object store."""

import asyncio
import logging
from random import Random
from unittest.mock import AsyncMock, Mock

import pytest
from support.seeds import seeds
from support.waiting import until

from walrusmq.broker.partitions import pending_reads
from walrusmq.broker.partitions.pending_reads import PendingReads, read_when_ready
from walrusmq.protocol.errors import KafkaStorageError

LOGGER = logging.getLogger("walrusmq.partitions")


@pytest.mark.parametrize("seed", seeds(3, 100))
async def test_reads_that_succeed_and_fail_in_any_order_stay_within_their_limit(virtual_time, monkeypatch, seed):
    monkeypatch.setattr(pending_reads, "MAX_READS_PER_PARTITION", 2)
    chance = Random(seed)
    reads, partitions = PendingReads(LOGGER), [Mock(), Mock()]
    running = {}
    """For each key, its outcome and the partitions that wait for it. The first has begun it."""
    failed_s = {}
    told = dict.fromkeys(partitions, 0)

    for _ in range(300):
        key = chance.randrange(6)
        has_just_failed = virtual_time.elapsed_s < failed_s.get(key, -1) + pending_reads.RETRY_S
        assert (reads.error(key), key in reads) == ("it is down" if has_just_failed else None, key in running)

        if key in running and chance.random() < 0.7:
            outcome, waiting = running.pop(key)
            if chance.random() < 0.5:
                outcome.set_result(None)
            else:
                outcome.set_exception(KafkaStorageError("it is down"))
                failed_s[key] = virtual_time.elapsed_s
            for partition in set(waiting):
                told[partition] += 1
        else:
            partition, outcome = chance.choice(partitions), asyncio.Future()
            has_room = sum(waiting[0] is partition for _, waiting in running.values()) < 2
            must_run = has_room and key not in running and not has_just_failed
            assert reads.begin(partition, key, lambda outcome=outcome: outcome) == must_run
            if must_run or key in running:
                running.setdefault(key, (outcome, []))[1].append(partition)

        await asyncio.sleep(0.07)
        assert {partition: partition.notify.call_count for partition in partitions} == told
        assert len(reads) == len(running)

    await reads.stop()


async def test_partitions_that_want_the_same_key_share_a_read_and_are_all_told():
    reads, load, partitions = PendingReads(LOGGER), AsyncMock(), [Mock(), Mock()]
    for partition in partitions:
        reads.begin(partition, "key", load)
    await until(lambda: not reads)
    assert (load.await_count, [each.notify.call_count for each in partitions]) == (1, [1, 1])


async def test_a_read_that_has_just_failed_is_not_repeated(monkeypatch):
    monkeypatch.setattr(pending_reads, "RETRY_S", 3600)
    reads, load, partition = PendingReads(LOGGER), AsyncMock(side_effect=KafkaStorageError("it is down")), Mock()
    reads.begin(partition, "key", load)
    await until(lambda: partition.notify.called)
    reads.begin(partition, "key", load)
    assert (reads.error("key"), len(reads)) == ("it is down", 0)


async def test_an_error_is_forgotten_after_a_while(monkeypatch):
    monkeypatch.setattr(pending_reads, "RETRY_S", 0)
    reads, partition = PendingReads(LOGGER), Mock()
    reads.begin(partition, "key", AsyncMock(side_effect=KafkaStorageError("it is down")))
    await until(lambda: partition.notify.called and reads.error("key") is None)


@pytest.mark.traceback
async def test_an_unexpected_error_does_not_block_its_key_for_good(caplog):
    reads, load, partition = PendingReads(LOGGER), AsyncMock(side_effect=[ValueError("a bug"), None]), Mock()
    reads.begin(partition, "key", load)
    await until(lambda: "a bug" in caplog.text)
    reads.begin(partition, "key", load)
    await until(lambda: partition.notify.called)


async def test_an_awaited_read_goes_on_when_the_partition_changes_and_ends_when_it_has_gone(monkeypatch):
    monkeypatch.setattr(pending_reads, "LOOK_AGAIN_S", 3600)
    for is_gone, expected in ((False, b"batch"), (True, None)):
        partition = Mock(is_gone=False)
        monkeypatch.setattr(pending_reads, "read_records", Mock(side_effect=[None, b"batch"]))
        reading = asyncio.create_task(read_when_ready(partition, 0, 100))
        await asyncio.sleep(0)
        (wake,) = partition.watch.call_args.args
        partition.is_gone = is_gone
        wake(partition)
        assert await reading == expected
        partition.unwatch.assert_called_once_with(wake)
