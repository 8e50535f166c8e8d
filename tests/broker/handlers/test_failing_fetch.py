"""A fetch that fails is held back if retrying at once can't help. Other records and new errors aren't."""

import asyncio
import time
from contextlib import asynccontextmanager

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.nodes.embedded_clusters import leading, put, roll, three_nodes
from support.timing.long_leases import LONG_LEASES
from support.waiting import PATIENCE_S, until
from support.wire.reading import found_in, only_partition

from walrusmq.broker.handlers.records import fetch_errors
from walrusmq.broker.partitions import pending_reads
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.fetch import FetchPartition
from walrusmq.protocol.messages.metadata import MetadataRequest

FOREVER_MS = 200_000
WAIT_MS = 100


@pytest.fixture(autouse=True)
def _any_pause_is_a_repeat(monkeypatch):
    monkeypatch.setattr(fetch_errors, "IMMEDIATE_RETRY_S", 3600)


@asynccontextmanager
async def with_a_dead_holder(folder):
    """Partition 0 has a segment on a node that is down. Partition 1 has the same leader, and 2 has another."""
    async with three_nodes(folder, gateway_listen="127.0.0.1:0", **LONG_LEASES) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await create_topic(wire, "t", 3)
        await roll(nodes, "t", 3)
        await put(nodes, "t", b"out of reach")
        for partition, leader in enumerate((1, 1, 2)):
            await roll(nodes, "t", leader, partition)
        await nodes[2].stop()
        yield nodes[:2]


def with_partitions(request, *partitions):
    request.topics[0].partitions += [
        FetchPartition(partition=index, fetch_offset=0, partition_max_bytes=1 << 20) for index in partitions
    ]
    return request


async def timed(wire, request):
    await wire.ask(MetadataRequest(topics=[]), 12)  # as clients do after an error
    began_s = time.monotonic()
    answer = await wire.ask(request, 12)
    return answer.responses[0].partitions[0].error_code, (time.monotonic() - began_s) * 1000


async def test_a_segment_out_of_reach_is_reported_after_max_wait_and_delays_no_other_records(tmp_path, monkeypatch):
    monkeypatch.setattr(fetch_errors, "MAX_HOLD_MS", FOREVER_MS)
    monkeypatch.setattr(pending_reads, "RETRY_S", 3600)  # the test decides when the cached error expires

    async def code_after_max_wait(wire, *other_partitions):
        code, ms = await timed(wire, with_partitions(fetch("t", 0, max_wait_ms=WAIT_MS), *other_partitions))
        assert ms >= WAIT_MS - 2
        return code

    async with with_a_dead_holder(tmp_path) as nodes:
        async with await Wire.to(nodes[0]) as wire, asyncio.timeout(PATIENCE_S):
            while not await code_after_max_wait(wire, 1):
                pass  # the response is empty until the read from the dead node has failed
            assert await code_after_max_wait(wire, 1) == ErrorCode.KAFKA_STORAGE_ERROR
            with monkeypatch.context() as patch:  # the error expires while the fetch waits
                patch.setattr(pending_reads.PendingReads, "error", lambda self, key: self._errors.pop(key, None))
                assert await code_after_max_wait(wire, 1) == ErrorCode.KAFKA_STORAGE_ERROR
        async with await Wire.through(nodes[0]) as wire:
            for _ in range(2):
                await code_after_max_wait(wire, 1, 2)
        async with await Wire.to(nodes[0]) as wire:
            request = with_partitions(fetch("t", 0, max_wait_ms=FOREVER_MS), 1)
            wire.send(request, 12)
            await until(lambda: nodes[0].services.fetches.waiting)
            await put(nodes, "t", b"healthy", partition=1)
            assert found_in((await wire.receive(request, 12)).responses[0].partitions[1]) == [(0, b"healthy")]


async def test_a_new_leader_ends_the_wait_of_a_fetch_that_is_held_back(tmp_path, monkeypatch):
    monkeypatch.setattr(fetch_errors, "MAX_HOLD_MS", FOREVER_MS)
    async with with_a_dead_holder(tmp_path) as nodes, await Wire.to(leading(nodes, "t")) as wire:
        request = fetch("t", 0, max_wait_ms=FOREVER_MS)
        nodes[0].led.moves.is_redirecting = True
        wire.send(request, 12)
        await until(lambda: nodes[0].services.fetches.waiting)
        await roll(nodes, "t", 2)
        assert only_partition(await wire.receive(request, 12)).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER


async def test_a_failing_disk_is_reported_before_a_very_long_wait_is_over(tmp_path, monkeypatch):
    monkeypatch.setattr(fetch_errors, "MAX_HOLD_MS", WAIT_MS)
    disk = CrashDisk(tmp_path)
    async with running_node(tmp_path, files=disk) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await wire.ask(produce("t", batch_of(b"unreadable")), 9)
    async with running_node(tmp_path, files=disk) as node, await Wire.to(node) as wire:
        disk.fail("open", path=".log", times=100)
        code, ms = await timed(wire, fetch("t", 0, max_wait_ms=FOREVER_MS))
        assert code == ErrorCode.KAFKA_STORAGE_ERROR
        assert ms >= WAIT_MS - 2
        disk.heal()


@pytest.mark.parametrize(
    ("topic", "offset", "epoch", "error"),
    [
        ("gone", 0, -1, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        ("t", 9, -1, ErrorCode.OFFSET_OUT_OF_RANGE),
        ("t", 0, 9, ErrorCode.UNKNOWN_LEADER_EPOCH),
    ],
)
async def test_any_other_error_comes_at_once_and_then_ever_more_slowly(tmp_path, topic, offset, epoch, error):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        request = fetch(topic, offset, max_wait_ms=FOREVER_MS)
        request.topics[0].partitions[0].current_leader_epoch = epoch
        answers = [await timed(wire, request) for _ in range(7)]
        assert {code for code, _ in answers} == {error}
        assert answers[-1][1] >= WAIT_MS


async def test_a_different_error_is_not_held_back(tmp_path, monkeypatch):
    monkeypatch.setattr(fetch_errors, "FIRST_HOLD_MS", FOREVER_MS)
    monkeypatch.setattr(fetch_errors, "MAX_HOLD_MS", FOREVER_MS)
    async with three_nodes(tmp_path, **LONG_LEASES) as nodes, await Wire.to(nodes[0]) as wire:
        await create_topic(wire, "t")
        request = fetch("t", 0, max_wait_ms=FOREVER_MS)
        nodes[0].led.moves.is_redirecting = True
        for leader in (2, 3, 2):
            await roll(nodes, "t", leader)
            assert (await timed(wire, request))[0] == ErrorCode.NOT_LEADER_OR_FOLLOWER
        again = asyncio.create_task(timed(wire, request))
        await until(lambda: nodes[0].services.fetches.waiting)
        nodes[0].services.fetches.end_waits()
        assert (await again)[0] == ErrorCode.NOT_LEADER_OR_FOLLOWER
