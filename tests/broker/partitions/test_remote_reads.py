"""Data that was fetched from another node for a consumer."""

from __future__ import annotations

import asyncio
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from support.waiting import until

from walrusmq.broker.partitions import pending_reads, remote_reads
from walrusmq.segments.log_config import LogConfig


def a_partition() -> Mock:
    return Mock(config=LogConfig())


async def test_a_large_batch_outlasts_prefetches_and_smaller_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    async def ask(holder: int, request: Any, timeout_ms: int) -> Mock:
        return Mock(records=bytes(1 if request.offset else 1000), next_offset=request.offset + 1, aborts=[])

    monkeypatch.setattr(remote_reads, "KEEP_S", 0.0)
    monkeypatch.setattr(remote_reads, "MAX_KEPT_BYTES", 100)
    reads, partition = remote_reads.RemoteReads(ask), a_partition()
    segment = Mock(size_bytes=1000, holders=(2,), end_offset=9)
    assert reads.read(partition, segment, 0, 100, minimum_one=True) is None
    await until(lambda: reads.read(partition, segment, 5, 100, minimum_one=True))
    await until(lambda: not reads._pending and len(reads._kept) == 1)
    assert reads.read(partition, segment, 0, 100, minimum_one=True) == bytes(1000)
    await reads.stop()


async def test_data_that_no_consumer_comes_back_for_is_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_reads, "KEEP_FOR_CONSUMER_S", 0.0)
    reads = remote_reads.RemoteReads(
        AsyncMock(return_value=Mock(error_code=0, records=b"batch", next_offset=1, aborts=[]))
    )
    partition = a_partition()
    assert reads.read(partition, Mock(size_bytes=1000, holders=(2,)), 0, 100, minimum_one=True) is None
    await until(lambda: partition.notify.called and not reads._kept)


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
    monkeypatch.setattr(remote_reads, "PATIENCE_S", 0.01)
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
