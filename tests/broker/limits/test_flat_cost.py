"""The cost of a request doesn't depend on the number of partitions and segments."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import patch

import pytest
from support.nodes.chains import no_rollover, sealed_of
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.timing.counted_work import CountedFiles, Work, counted
from support.waiting import until
from support.wire.producing import put_zeros
from support.wire.reading import found_in, only_partition

from walrusmq.broker.metadata.commands import NamedValue, ResourceType, SetConfigs
from walrusmq.broker.node import Node

pytestmark = pytest.mark.slow

FEW_PARTITIONS, MANY_PARTITIONS = 10, 2000
FEW_SEGMENTS, MANY_SEGMENTS = 1, 500
REQUESTS = 200
SPREAD = 200
"""The number of partitions written in turn. It is below the open file limit of any system."""
NEARLY = 1.2
"""The same within 20 %."""
NEVER_MS = "1000000000"
CENTURY_MS = "3155760000000"


@pytest.fixture(autouse=True)
def only_work_for_requests(monkeypatch):
    """The count of writes is stored ten times a second, and the logs' ends once, however many requests there are."""
    monkeypatch.setattr("walrusmq.segments.restarts.log_ends.NOTE_S", int(NEVER_MS) / 1000)
    monkeypatch.setattr("walrusmq.segments.restarts.progress.Progress.advance", lambda _: None)


@pytest.fixture(autouse=True)
def no_timed_flush(monkeypatch):
    """On a slow machine, the journal's flush of the preparations would be counted as a request's cost."""
    monkeypatch.setattr("walrusmq.segments.sync.commit.FLUSH_S", int(NEVER_MS) / 1000)


@asynccontextmanager
async def counted_node(
    folder: Path, partitions: int = 1, **configs: str
) -> AsyncIterator[tuple[Node, CountedFiles, Wire]]:
    """A node with a topic ``t`` and a disk that counts its calls."""
    files = CountedFiles()
    async with running_node(folder, files=files, monitor_check_ms=NEVER_MS) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", partitions, **configs)
        yield node, files, wire


async def put_in_turn(wire: Wire, times: int, partitions: int = 1) -> None:
    """Produce ``times`` records, one per request, to the first partitions in turn."""
    for number in range(times):
        await put_zeros(wire, size=100, partition=number % partitions)


async def cost_of_produce(files: CountedFiles, wire: Wire, partitions: int = 1) -> Work:
    """The cost of REQUESTS requests to the partitions in turn, after a warm-up."""
    await put_in_turn(wire, 2 * partitions, partitions)
    with counted(files) as work:
        await put_in_turn(wire, REQUESTS, partitions)
    return work


async def cost_of_reading(files: CountedFiles, wire: Wire, offset: int) -> Work:
    """The cost of REQUESTS fetches that alternate between two offsets, after a warm-up.

    A consumer that repeats one offset counts as stuck, which costs more.
    """
    requests = {each: fetch("t", each, partition_max_bytes=1) for each in (offset, offset + 1)}
    for request in requests.values():
        await wire.ask(request, 12)
    with counted(files) as work:
        for _ in range(REQUESTS // 2):
            for each, request in requests.items():
                assert found_in(only_partition(await wire.ask(request, 12)))[0][0] == each
    return work


def assert_same(one: Work, other: Work) -> None:
    assert one.disk == other.disk
    low, high = sorted((one.calls, other.calls))
    assert low * NEARLY >= high, f"{low / REQUESTS} calls and {high / REQUESTS}"


async def seal(node: Node, wire: Wire, segments: int) -> None:
    """Create this many sealed segments of two records each, then stop rolling over."""
    await put_in_turn(wire, 2 * segments)
    await no_rollover(node)
    assert len(sealed_of(node, "t")) == segments
    large = NamedValue(name="walrus.segment.entries", value="1000000")
    await node.proposer.propose(SetConfigs(resource_type=ResourceType.TOPIC, name="t", configs=[large]))
    await put_in_turn(wire, 1)  # the open log is listed after the rollover, but before the next sync


@pytest.mark.parametrize("is_spread", [False, True], ids=["to one", "to many in turn"])
def test_producing_costs_the_same_with_ten_and_with_two_thousand_partitions(tmp_path: Path, is_spread: bool) -> None:
    async def cost(partitions: int) -> Work:
        async with counted_node(tmp_path / f"{partitions}", partitions) as (_, files, wire):
            return await cost_of_produce(files, wire, min(partitions, SPREAD) if is_spread else 1)

    assert_same(asyncio.run(cost(FEW_PARTITIONS)), asyncio.run(cost(MANY_PARTITIONS)))


async def test_reading_anywhere_and_producing_cost_the_same_with_one_and_five_hundred_segments(tmp_path: Path) -> None:
    async with counted_node(tmp_path / "short", walrus_segment_entries="1") as (node, files, wire):
        await seal(node, wire, FEW_SEGMENTS)
        reading, producing = await cost_of_reading(files, wire, 0), await cost_of_produce(files, wire)
    async with counted_node(tmp_path / "long", walrus_segment_entries="1") as (node, files, wire):
        await seal(node, wire, MANY_SEGMENTS)
        last, middle, first = [
            await cost_of_reading(files, wire, at) for at in (2 * MANY_SEGMENTS - 2, MANY_SEGMENTS, 0)
        ]
        assert_same(last, middle)
        assert_same(last, first)
        assert_same(reading, first)
        assert_same(producing, await cost_of_produce(files, wire))


async def test_a_request_for_one_partition_makes_one_write_and_shares_its_sync(tmp_path: Path) -> None:
    async with counted_node(tmp_path) as (_, files, wire):
        work = await cost_of_produce(files, wire)
        assert work.disk == {"pwrite": REQUESTS, "fdatasync": REQUESTS}
        with counted(files) as work:
            with files.sync_lock:
                written = files.calls["pwrite"]
                for _ in range(REQUESTS):
                    wire.send(produce("t", batch_of(b"x")), 9)
                await until(lambda: files.calls["pwrite"] >= written + REQUESTS)
            for _ in range(REQUESTS):
                await wire.receive(produce("t", None), 9)
        assert work.disk["pwrite"] == REQUESTS
        assert work.disk["fdatasync"] <= 3


async def test_an_idle_node_touches_no_file(tmp_path: Path) -> None:
    files = CountedFiles()
    async with (
        running_node(
            tmp_path, files=files, monitor_check_ms=1, log_retention_check_interval_ms=1, log_cleaner_backoff_ms=1
        ) as node,
        await Wire.to(node) as wire,
    ):
        await create_topic(wire, "t", 100, retention_ms=CENTURY_MS)
        await put_in_turn(wire, 100, 100)
        await put_in_turn(wire, 1)  # a new log is listed after its acknowledgement, but before the next sync
        before = files.calls.copy()
        with patch.object(node.partitions.retention, "apply", wraps=node.partitions.retention.apply) as checks:
            await until(lambda: checks.call_count > 50)
        asked = files.calls - before
        assert asked.pop("free_bytes", 0) <= checks.call_count + 1, "each check asks once whether the disk is full"
        assert not asked
