"""``consume`` on a segment that only a slow object store has."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from support.external.buckets import MemoryBucket
from support.nodes.embedded import running_node
from support.nodes.embedded_clusters import put
from support.nodes.sealed_replicas import create, write_segment
from support.nodes.tiered import in_memory, only_stored
from support.waiting import until

from walrusmq.broker.node import Node
from walrusmq.cli import FAILED, main
from walrusmq.cli.consume import command as consume
from walrusmq.client import Producer
from walrusmq.protocol.messages.describe_topic_partitions import DescribeTopicPartitionsRequest

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def quick_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(consume, "CHECK_INTERVAL_S", 0.05)
    monkeypatch.setattr(consume, "STUCK_AFTER_S", 0)


@asynccontextmanager
async def held_downloads(folder: Path) -> AsyncIterator[tuple[Node, MemoryBucket]]:
    bucket = MemoryBucket()
    async with running_node(folder, **in_memory(bucket)) as node:
        await create([node], local_retention_bytes="0")
        await write_segment([node], [b"stored"])
        await only_stored([node])
        await put([node], "t", b"local")

        bucket.gate.clear()
        try:
            yield node, bucket
        finally:
            bucket.gate.set()


def start_consume(node: Node, *options: str) -> asyncio.Task[int]:
    words = ["consume", "t", *options, "--bootstrap", node.bootstrap_servers]
    return asyncio.create_task(asyncio.to_thread(main, words))


def segment_lookups(node: Node) -> int:
    return node.metrics.requests[DescribeTopicPartitionsRequest.SCHEMA.api_key]


async def test_consume_waits_for_a_download(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    async with held_downloads(tmp_path) as (node, bucket):
        command = start_consume(node)
        await until(lambda: command.done() or segment_lookups(node) > 5)
        bucket.gate.set()

        assert await command == 0
        assert capfd.readouterr().out == "stored\nlocal\n"


@pytest.mark.parametrize("looks", [1, 2])
async def test_consume_names_the_records_that_the_store_never_delivers(
    tmp_path: Path, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, looks: int
) -> None:
    unreadable = consume.Partitions.unreadable

    async def look(*arguments, **options):
        answers = [await unreadable(*arguments, **options) for _ in range(looks)]
        return answers[-1]

    monkeypatch.setattr(consume.Partitions, "unreadable", look)
    monkeypatch.setattr(consume, "STORE_WAIT_S", 0)
    async with held_downloads(tmp_path) as (node, _):
        assert await start_consume(node) == FAILED

    printed = capfd.readouterr()
    assert printed.out == "local\n"
    assert "can't read offset 0 of t-0: the object store is slow" in printed.err
    assert printed.err.count("can't read offset 0 of t-0") == 1


async def test_a_share_group_that_gets_nothing_is_told_of_its_backlog(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    async with held_downloads(tmp_path) as (node, _):
        assert await start_consume(node, "--share-group", "workers", "--from-beginning") == 0

    assert "has 2 unfinished records" in capfd.readouterr().err


async def test_a_share_group_that_gets_only_some_records_is_told_of_the_rest(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    async with held_downloads(tmp_path) as (node, _):
        async with Producer(node.bootstrap_servers) as producer:
            await producer.send("other", b"at hand")

        assert await start_consume(node, "other", "--share-group", "workers", "--from-beginning") == 0
        printed = capfd.readouterr()
        assert printed.out == "at hand\n"
        assert "has 2 unfinished records" in printed.err
