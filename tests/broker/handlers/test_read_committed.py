"""Fetch, ListOffsets and DescribeProducers on a partition that has transactions."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, create_topic, fetch, running_node
from support.nodes.embedded_clusters import put
from support.segments.transactional_log import READ_COMMITTED, abort, commit, end, write
from support.waiting import until
from support.wire.reading import found_in, only_partition

from walrusmq.broker.handlers.fetch import SHORT_STEPS
from walrusmq.broker.node import Node
from walrusmq.protocol.messages.describe_producers import DescribeProducersRequest, TopicRequest
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from walrusmq.segments.leader.partition import Partition

type Setup = tuple[Node, Wire, Partition]


@pytest.fixture
async def setup(tmp_path: Path) -> AsyncIterator[Setup]:
    """Offset 0 is plain, 1 and 2 were aborted, and 3 is in an open transaction of producer 2."""
    async with running_node(tmp_path, fsync="never") as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", SHORT_STEPS + 1, retention_ms="-1")
        await put([node], "t", b"plain")
        partition = node.led.find("t", 0, -1)
        write(partition, 1, b"aborted")
        abort(partition, 1)
        write(partition, 2, b"open")
        yield node, wire, partition


def summary(data: Any) -> tuple[Any, ...]:
    aborted = data.aborted_transactions and [
        (each.producer_id, each.first_offset) for each in data.aborted_transactions
    ]
    return data.error_code, [offset for offset, _ in found_in(data)], data.last_stable_offset, aborted


async def test_only_a_committed_read_stops_at_the_last_stable_offset_and_names_aborts(setup: Setup) -> None:
    _, wire, _ = setup
    for version in 4, 12:
        assert summary(only_partition(await wire.ask(fetch("t", 0), version))) == (0, [0, 1, 2, 3], 3, None)
        for offset, expected in (0, ([0, 1, 2], 3, [(1, 1)])), (3, ([], 3, [])), (4, ([], 3, [])):
            data = only_partition(await wire.ask(fetch("t", offset, isolation_level=READ_COMMITTED), version))
            assert (summary(data), data.high_watermark) == ((0, *expected), 4)


@pytest.mark.parametrize("others", [0, SHORT_STEPS])
@pytest.mark.parametrize("min_bytes", [1, 1000])
async def test_a_waiting_fetch_is_answered_by_the_marker_and_not_before(
    setup: Setup, min_bytes: int, others: int
) -> None:
    node, wire, partition = setup
    write(partition, 2, bytes(1000))
    request = fetch("t", 3, isolation_level=READ_COMMITTED, max_wait_ms=100_000, min_bytes=min_bytes)
    request.topics[0].partitions += [FetchPartition(partition=index + 1) for index in range(others)]
    wire.send(request, 12)
    await until(lambda: partition._watchers)
    await put([node], "t", b"plain")
    assert await wire.is_silent(0.02)
    commit(partition, 2)
    assert summary((await wire.receive(request, 12)).responses[0].partitions[0]) == (0, [3, 4, 5, 6], 7, [])


async def test_a_session_hears_of_a_new_last_stable_offset(setup: Setup) -> None:
    _, wire, partition = setup
    first = await wire.ask(fetch("t", 3, isolation_level=READ_COMMITTED, session_epoch=0), 12)

    async def next_fetch(epoch: int) -> Any:
        request = FetchRequest(isolation_level=READ_COMMITTED, session_id=first.session_id, session_epoch=epoch)
        return await wire.ask(request, 12)

    assert (await next_fetch(1)).responses == []
    abort(partition, 2)
    assert summary(only_partition(await next_fetch(2))) == (0, [3, 4], 5, [(2, 3)])


async def test_list_offsets_ends_at_the_last_stable_offset_for_committed_readers(setup: Setup) -> None:
    node, wire, partition = setup
    late_ms = node.clock.now_ms() + 1
    await until(lambda: node.clock.now_ms() >= late_ms)
    write(partition, 2, b"late")

    async def offset(timestamp: int, isolation_level: int) -> int:
        topics = [ListOffsetsTopic(name="t", partitions=[ListOffsetsPartition(timestamp=timestamp)])]
        request = ListOffsetsRequest(replica_id=-1, isolation_level=isolation_level, topics=topics)
        return only_partition(await wire.ask(request, 7)).offset

    assert [await offset(timestamp, level) for timestamp in (-1, late_ms) for level in (0, 1)] == [5, 3, 4, -1]


async def test_describe_producers_shows_where_open_transactions_begin(setup: Setup) -> None:
    _, wire, partition = setup
    end(partition, 3, is_commit=True, bumps_epoch=True)

    async def described() -> list[tuple[int, ...]]:
        request = DescribeProducersRequest(topics=[TopicRequest(name="t", partition_indexes=[0])])
        return [
            (each.producer_id, each.producer_epoch, each.last_sequence, each.current_txn_start_offset)
            for each in only_partition(await wire.ask(request, 0)).active_producers
        ]

    assert await described() == [(1, 0, 0, -1), (2, 0, 0, 3), (3, 1, -1, -1)]
    partition.producers.clear()
    assert await described() == [(2, 0, -1, 3)]
