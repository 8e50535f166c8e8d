"""Data that was fetched from another node for a consumer."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from support.timing.virtual_time import with_skipped_waits
from support.waiting import until

from walrusmq.broker.partitions import fetched_chunks, holder_requests, pending_reads, remote_reads
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.segment import SealedSegment


def a_partition() -> Mock:
    return Mock(config=LogConfig())


async def test_a_large_batch_outlasts_prefetches_and_smaller_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    async def ask(holder: int, request: Any, timeout_ms: int) -> Mock:
        return Mock(records=bytes(1 if request.offset else 1000), next_offset=request.offset + 1, aborts=[])

    monkeypatch.setattr(remote_reads, "KEEP_S", 0.0)
    monkeypatch.setattr(fetched_chunks, "MAX_KEPT_BYTES", 100)
    reads, partition = remote_reads.RemoteReads(ask), a_partition()
    segment = Mock(size_bytes=1000, holders=(2,), end_offset=9)
    assert reads.read(partition, segment, 0, 100, minimum_one=True) is None
    await until(lambda: reads.read(partition, segment, 5, 100, minimum_one=True))
    await until(lambda: not reads._pending and len(reads._chunks) == 1)
    assert reads.read(partition, segment, 0, 100, minimum_one=True) == bytes(1000)
    await reads.stop()


async def test_data_that_no_consumer_comes_back_for_is_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_reads, "KEEP_FOR_CONSUMER_S", 0.0)
    reads = remote_reads.RemoteReads(
        AsyncMock(return_value=Mock(error_code=0, records=b"batch", next_offset=1, aborts=[]))
    )
    partition = a_partition()
    assert reads.read(partition, Mock(size_bytes=1000, holders=(2,)), 0, 100, minimum_one=True) is None
    await until(lambda: partition.notify.called and not reads._chunks)


async def test_reads_are_limited_for_each_holder_and_each_partition() -> None:
    asked: list[int] = []
    answers = asyncio.Event()

    async def ask(holder: int, *_: object) -> Mock:
        asked.append(holder)
        await answers.wait()
        return Mock(error_code=0, records=b"batch", next_offset=1, aborts=[])

    reads = remote_reads.RemoteReads(ask)
    for holder in (2, 2, 3):
        partition, facts = a_partition(), Mock(size_bytes=1000, holders=(holder,))
        for offset in range(100):
            reads.read(partition, facts, offset, 100, minimum_one=True)
    await until(lambda: 3 in asked)
    assert asked.count(2) == remote_reads.MAX_READS_PER_HOLDER
    answers.set()
    await until(lambda: not reads._pending)
    assert len(asked) == 3 * pending_reads.MAX_READS_PER_PARTITION


async def test_a_dead_holder_is_asked_last_and_a_silent_one_is_not_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(holder_requests, "HEDGE_DELAY_S", 0.01)
    asked: list[int] = []

    async def ask(holder: int, *_: object) -> Mock:
        asked.append(holder)
        if holder != 4:
            await asyncio.Event().wait()
        return Mock(error_code=0, records=b"batch", next_offset=1, aborts=[])

    reads = remote_reads.RemoteReads(ask, lambda node_id: node_id != 2)
    partition, segment = a_partition(), Mock(size_bytes=1000, holders=(2, 3, 4), end_offset=1)
    for _ in range(2):
        await until(lambda: reads.read(partition, segment, 0, 100, minimum_one=True))
    assert asked == [3, 4, 4]


class Holders:
    """Holders that send one chunk at a time, each in 0.1 s."""

    def __init__(self):
        self.asked = []
        self._link = asyncio.Lock()

    async def ask(self, holder, request, timeout_ms):
        self.asked.append(holder)
        async with self._link:
            await asyncio.sleep(0.1)
        return SimpleNamespace(records=CHUNK, next_offset=request.offset + 1, aborts=[])


CHUNK = bytes(1 << 20)
SEGMENT = SealedSegment(1, 2, 0, 0, 3, 3 * len(CHUNK), 0, 0, holders=(2, 3, 4))


async def replay(reads):
    partition = a_partition()
    changed = asyncio.Event()
    partition.notify = changed.set
    for offset in range(SEGMENT.end_offset):
        while reads.read(partition, SEGMENT, offset, len(CHUNK), minimum_one=True) is None:
            changed.clear()
            await changed.wait()
            await asyncio.sleep(0.2)


@with_skipped_waits
async def test_many_replays_fetch_each_chunk_once_from_the_nearest_holder():
    holders = Holders()
    reads = remote_reads.RemoteReads(holders.ask, nearest_first=lambda *_: (3, 2, 4))

    await asyncio.gather(*(replay(reads) for _ in range(100)))

    assert holders.asked == [3] * 100 * SEGMENT.end_offset


@with_skipped_waits
async def test_chunks_stay_within_their_limit_and_give_way_if_their_consumers_are_gone():
    reads = remote_reads.RemoteReads(Holders().ask)
    for _ in range(2):
        for _ in range(100):
            reads.read(a_partition(), SEGMENT, 0, len(CHUNK), minimum_one=True)
        await asyncio.sleep(4)
    assert len(reads._chunks) == fetched_chunks.MAX_KEPT_BYTES // len(CHUNK) + 1

    async with asyncio.timeout(1.9):
        await replay(reads)


@with_skipped_waits
async def test_reads_that_wait_for_frozen_nodes_do_not_hold_up_those_from_other_nodes():
    holders = Holders()
    frozen = (8, 9)

    async def ask(holder, request, timeout_ms):
        if holder in frozen:
            await asyncio.Event().wait()
        return await holders.ask(holder, request, timeout_ms)

    reads = remote_reads.RemoteReads(ask)
    for holder in frozen * 50:
        reads.read(a_partition(), replace(SEGMENT, holders=(holder,)), 0, len(CHUNK), minimum_one=True)

    async with asyncio.timeout(4):
        await replay(reads)
    await reads.stop()
