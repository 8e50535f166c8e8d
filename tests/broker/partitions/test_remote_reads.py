"""Data that was fetched from another node for a consumer."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest
from support.waiting import until

from walrusmq.broker.partitions import pending_reads, remote_reads


async def test_data_that_no_consumer_comes_back_for_is_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_reads, "KEEP_S", 0.0)
    reads = remote_reads.RemoteReads(
        AsyncMock(return_value=Mock(error_code=0, records=b"batch", next_offset=1, aborts=[]))
    )
    partition = Mock()
    assert reads.read(partition, Mock(holders=(2,)), 0, 100, minimum_one=True) is None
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
        partition, facts = Mock(), Mock(holders=(holder,))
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
    partition, segment = Mock(), Mock(holders=(2, 3, 4), end_offset=1)
    for _ in range(2):
        await until(lambda: reads.read(partition, segment, 0, 100, minimum_one=True))
    assert asked == [3, 4, 4]
