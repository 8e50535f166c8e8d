"""DeleteRecords: moving the log start offset, and the requests that are rejected."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from support.disks.crash_disk import CrashDisk
from support.metadata.handler_fakes import FakeNode, FakePartition, answer
from support.nodes.embedded import Wire, create_topic, fetch, running_node
from support.wire.producing import put_zeros
from support.wire.reading import listed

from walrusmq.broker.handlers.delete_records import delete_records
from walrusmq.broker.metadata.commands import CreateTopic, NamedValue, NewPartition
from walrusmq.broker.node import Node
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.topic_configs import log_config
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.delete_records import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
)
from walrusmq.segments.rollover_reason import RolloverReason

RECORDS = 10
#: In ListOffsets: the first record with the largest timestamp (KIP-734).
MAX_TIMESTAMP = -3


def wish(name: str, *offsets: tuple[int, int]) -> DeleteRecordsTopic:
    wanted = [DeleteRecordsPartition(partition_index=index, offset=offset) for index, offset in offsets]
    return DeleteRecordsTopic(name=name, partitions=wanted)


async def delete(
    wire: Wire, *topics: DeleteRecordsTopic, timeout_ms: int = 10_000, version: int = 2
) -> list[tuple[str, int, int, int]]:
    response = await wire.ask(DeleteRecordsRequest(topics=list(topics), timeout_ms=timeout_ms), version)
    return [
        (topic.name, each.partition_index, each.low_watermark, each.error_code)
        for topic in response.topics
        for each in topic.partitions
    ]


async def found(wire: Wire, offset: int) -> tuple[int, int, bool]:
    """Fetch at an offset. Return the error code, the log start offset and whether there were records."""
    read = (await wire.ask(fetch("t", offset), 11)).responses[0].partitions[0]
    return read.error_code, read.log_start_offset, bool(read.records)


@asynccontextmanager
async def with_records(folder: Path, **given: Any) -> AsyncIterator[tuple[Node, Wire]]:
    async with running_node(folder, **given) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 2)
        await put_zeros(wire, RECORDS, size=1)
        yield node, wire


@pytest.mark.parametrize("version", range(3))
async def test_the_log_start_moves_and_earlier_offsets_are_out_of_range(tmp_path: Path, version: int) -> None:
    async with with_records(tmp_path) as (_, wire):
        assert await delete(wire, wish("t", (0, 4)), version=version) == [("t", 0, 4, 0)]
        assert await found(wire, 3) == (ErrorCode.OFFSET_OUT_OF_RANGE, -1, False)
        assert await found(wire, 4) == (0, 4, True)


async def test_minus_one_deletes_up_to_the_high_watermark(tmp_path: Path) -> None:
    async with with_records(tmp_path) as (_, wire):
        assert await delete(wire, wish("t", (0, -1), (1, -1))) == [("t", 0, RECORDS, 0), ("t", 1, 0, 0)]
        await put_zeros(wire, 1, size=1)
        assert await found(wire, RECORDS) == (0, RECORDS, True)


@pytest.mark.parametrize("is_sealed", [False, True])
async def test_timestamp_lookups_find_nothing_after_all_records_are_deleted(tmp_path: Path, is_sealed: bool) -> None:
    async with with_records(tmp_path) as (node, wire):
        await delete(wire, wish("t", (0, -1)))
        if is_sealed:
            await node.rollovers.begin(node.led.by_name["t"][0], RolloverReason.MANUAL)
        for timestamp in (0, MAX_TIMESTAMP):
            assert await listed(wire, timestamp) == (ErrorCode.NONE, -1)
        await put_zeros(wire, 1, size=1)
        for timestamp in (0, MAX_TIMESTAMP):
            assert await listed(wire, timestamp) == (ErrorCode.NONE, RECORDS)


async def test_an_offset_below_the_start_changes_nothing(tmp_path: Path) -> None:
    async with with_records(tmp_path) as (node, wire):
        await delete(wire, wish("t", (0, 4)))
        index = node.image.applied_index
        assert await delete(wire, wish("t", (0, 2))) == [("t", 0, 4, 0)]
        assert node.image.applied_index == index


async def test_each_partition_gets_its_own_result(tmp_path: Path) -> None:
    async with with_records(tmp_path) as (_, wire):
        wishes = wish("t", (0, 5), (9, 1), (1, 99), (-1, 0)), wish("none", (0, 1)), wish("a b", (0, 1))
        assert await delete(wire, *wishes) == [
            ("t", 0, 5, 0),
            ("t", 9, -1, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
            ("t", 1, -1, ErrorCode.OFFSET_OUT_OF_RANGE),
            ("t", -1, -1, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
            ("none", 0, -1, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
            ("a b", 0, -1, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        ]
        assert await delete(wire, wish("t", (0, -2))) == [("t", 0, -1, ErrorCode.OFFSET_OUT_OF_RANGE)]
        assert await delete(wire) == []


async def test_the_last_offset_wins_for_a_duplicate_partition(tmp_path: Path) -> None:
    async with with_records(tmp_path) as (_, wire):
        assert await delete(wire, wish("t", (0, 7), (0, 2)), wish("t", (0, 3))) == [("t", 0, 3, 0)]


@pytest.mark.parametrize("timeout_ms", [0, -1])
async def test_any_timeout_is_enough_without_followers(tmp_path: Path, timeout_ms: int) -> None:
    async with with_records(tmp_path) as (_, wire):
        assert await delete(wire, wish("t", (0, 4)), timeout_ms=timeout_ms) == [("t", 0, 4, 0)]


async def test_segments_entirely_below_the_log_start_are_deleted(tmp_path: Path) -> None:
    async with with_records(tmp_path) as (node, wire):
        partition = node.led.by_name["t"][0]
        await node.rollovers.begin(partition, RolloverReason.MANUAL)
        await put_zeros(wire, 2, size=1)
        assert len(partition.chain) == 1
        assert await delete(wire, wish("t", (0, RECORDS + 1))) == [("t", 0, RECORDS + 1, 0)]
        assert len(partition.chain) == 0
        assert await found(wire, RECORDS + 1) == (0, RECORDS + 1, True)


async def test_the_log_start_survives_a_restart(tmp_path: Path) -> None:
    async with with_records(tmp_path) as (_, wire):
        await delete(wire, wish("t", (0, 4)))
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        assert await found(wire, 3) == (ErrorCode.OFFSET_OUT_OF_RANGE, -1, False)
        assert await found(wire, 4) == (0, 4, True)


@pytest.mark.parametrize("fsync", ["interval", "never"])
async def test_records_are_synced_before_the_log_start_moves_past_them(tmp_path: Path, fsync: str) -> None:
    async with with_records(tmp_path, fsync=fsync, fsync_interval_ms=3_600_000) as (node, wire):
        partition = node.led.by_name["t"][0]
        assert partition.log.synced_offset < RECORDS, "the test needs unsynced records"
        assert await delete(wire, wish("t", (0, -1))) == [("t", 0, RECORDS, 0)]
        assert partition.log.synced_offset == RECORDS


async def test_a_failed_sync_does_not_move_the_log_start(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)

    async with with_records(tmp_path, files=disk, fsync="interval", fsync_interval_ms=3_600_000) as (node, wire):
        disk.fail("fdatasync", path="topics")
        ((_, _, low, code),) = await delete(wire, wish("t", (0, -1)))
        assert (low, code) == (-1, ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND)
        assert node.image.topics_by_name["t"].partitions[0].log_start_offset == 0


def fake_with(name: str, policy: str) -> FakeNode:
    node = FakeNode()
    configs = [NamedValue(name="cleanup.policy", value=policy)]
    parts = [NewPartition(assigned=[1])]
    node.apply(CreateTopic(topic_id=b"_" * 16, name=name, partitions=parts, configs=configs))
    config = log_config({"cleanup.policy": policy}, Settings.load())
    node.led.by_name = {name: {0: FakePartition(high_watermark=3, config=config)}}
    return node


def code(node: FakeNode, name: str, offset: int) -> int:
    request = DeleteRecordsRequest(topics=[wish(name, (0, offset))], timeout_ms=5000)
    error_code: int = answer(delete_records, request, node, 2).topics[0].partitions[0].error_code
    return error_code


def test_records_cannot_be_deleted_from_a_compact_only_topic() -> None:
    node = fake_with("t", "compact")
    assert [code(node, "t", offset) for offset in (0, 2, 99)] == [ErrorCode.POLICY_VIOLATION] * 3
    for policy in ("compact,delete", ""):
        assert code(fake_with("t", policy), "t", 0) == 0


def test_a_topic_without_partitions_is_left_out_of_the_response() -> None:
    request = DeleteRecordsRequest(topics=[wish("t"), wish("none")], timeout_ms=5000)
    assert answer(delete_records, request, fake_with("t", "delete"), 2).topics == []


async def test_the_nodes_cleanup_policy_applies_to_topics_without_one(tmp_path: Path) -> None:
    async with running_node(tmp_path, log_cleanup_policy="compact") as node, await Wire.to(node) as wire:
        await create_topic(wire, "inherits")
        await create_topic(wire, "own", cleanup_policy="delete")
        wishes = wish("inherits", (0, 0)), wish("own", (0, 0))
        assert await delete(wire, *wishes) == [("inherits", 0, -1, ErrorCode.POLICY_VIOLATION), ("own", 0, 0, 0)]


def test_records_cannot_be_deleted_from_internal_topics() -> None:
    node = fake_with("__consumer_offsets", "compact")
    assert code(node, "__consumer_offsets", 1) == ErrorCode.INVALID_TOPIC_EXCEPTION
    assert not node.proposed
