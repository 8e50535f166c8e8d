"""Shared code for the tests of ``walrusmq copy``."""

import asyncio
import contextlib
from collections.abc import Iterator
from typing import Any

import pytest
from support.nodes.embedded import produce
from support.wire.reading import only_partition

from walrusmq import client
from walrusmq.blocking import Admin
from walrusmq.cli.copy.sides import Side
from walrusmq.client import TopicPartition
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic

SMALL = {"offsets_topic_num_partitions": 1, "transaction_state_log_num_partitions": 1}


class Killed(BaseException):
    """Ends the command without any further request."""


def read(servers: str, topic: str, isolation: Any = "read_committed") -> list[Any]:
    async def records() -> list[Any]:
        async with client.Consumer(servers, topic, auto_offset_reset="earliest", isolation_level=isolation) as consumer:
            return [each async for each in consumer.read(until="end")]

    return sorted(asyncio.run(records()), key=lambda each: (each.partition, each.offset))


def assert_same(source: str, target: str, topic: str) -> None:
    """Even a reader of uncommitted records finds nothing else."""
    expected = [each._replace(offset=0) for each in read(source, topic)]
    assert expected
    assert [each._replace(offset=0) for each in read(target, topic, "read_uncommitted")] == expected


def bounds(servers: str, topic: str) -> tuple[dict[TopicPartition, int], dict[TopicPartition, int]]:
    """The partitions' first offsets, and their ends."""
    with Admin(servers) as admin:
        return admin.find_offsets(topic, "earliest"), admin.find_offsets(topic, "latest")


def assert_same_offsets(source: str, target: str, topic: str) -> None:
    """Like `assert_same`, with the offsets of the records and of the partitions' bounds."""
    assert read(target, topic, "read_uncommitted") == read(source, topic)
    assert bounds(target, topic) == bounds(source, topic)


def place(servers: str, topic: str, *batches: bytes) -> None:
    """Store placed batches in partition 0 of a single node."""
    with Admin(servers) as admin:
        for batch in batches:
            assert not only_partition(admin.ask(produce(topic, batch), leader=(topic, 0), version=9)).error_code


def fill_with_gaps(servers: str, topic: str, rounds: int, size: int = 2) -> None:
    """Committed and aborted transactions in partition 0."""

    async def fill() -> None:
        async with client.Producer(servers, transactional_id=topic) as producer:
            for number in range(rounds):
                await producer.begin_transaction()
                for each in range(size):
                    await producer.enqueue(topic, f"{number}.{each}", key=f"{number}.{each}", partition=0)
                await producer.flush()
                await (producer.abort_transaction if number % 3 == 1 else producer.commit_transaction)()

    asyncio.run(fill())
    with Admin(servers) as admin:
        while admin.find_offsets(topic) != admin.find_offsets(topic, isolation_level="read_committed"):
            pass  # the last marker is on its way


def commit(servers: str, group: str, topic: str, offset: int) -> None:
    with Admin(servers) as admin:
        admin.reset_group(group, {TopicPartition(topic, 0): offset})


def committed(servers: str, group: str) -> int | None:
    with Admin(servers) as admin:
        return next(iter(admin.group_offsets(group).values()), None)


def delete_records(servers: str, topic: str, offset: int) -> None:
    wanted = DeleteRecordsTopic(name=topic, partitions=[DeleteRecordsPartition(partition_index=0, offset=offset)])
    with Admin(servers) as admin:
        response = admin.ask(DeleteRecordsRequest(topics=[wanted], timeout_ms=10_000), leader=(topic, 0))
    assert not response.topics[0].partitions[0].error_code


@contextlib.contextmanager
def killed_at(write: int, *, arrives: bool = True) -> Iterator[list[bytearray]]:
    """End the command at its nth write of records or of progress. Yields a list that receives that batch."""
    send, left, last = Side.produce, [write], []

    async def fatal(side: Side, where: TopicPartition, batch: bytearray) -> int:
        left[0] -= 1
        offset = await send(side, where, batch) if left[0] > 0 or (arrives and left[0] == 0) else -1
        if left[0] <= 0:
            last.append(batch)
            raise Killed
        return offset

    with pytest.MonkeyPatch.context() as patch, contextlib.suppress(Killed):
        patch.setattr(Side, "produce", fatal)
        yield last
