"""A node's readiness, and its reasons when it isn't ready."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node, settings
from support.waiting import PATIENCE_S, until
from support.wire.reading import only_partition

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.monitoring.readiness import MAX_REASONS
from walrusmq.broker.node import Node
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest


async def test_a_node_is_only_ready_between_starting_and_stopping(tmp_path: Path) -> None:
    node = Node(settings(tmp_path))
    assert node.monitoring.readiness.reasons() == ["starting"]
    await node.start()
    assert node.monitoring.readiness.reasons() == []
    stop = asyncio.create_task(node.stop())
    await until(lambda: node.is_stopping)
    assert node.monitoring.readiness.reasons() == ["stopping"]
    await stop


async def test_the_number_of_unready_reasons_is_limited(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    async with running_node(tmp_path, files=disk) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 2 * MAX_REASONS)
        disk.room = 0
        for partition in range(2 * MAX_REASONS):
            assert only_partition(await wire.ask(produce("t", batch_of(b"x"), partition=partition), 9)).error_code == 56
        assert len(node.monitoring.readiness.reasons()) == MAX_REASONS


@pytest.mark.traceback
async def test_a_node_that_cannot_apply_its_metadata_fails_with_the_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    apply = ClusterImage.begin_entry
    is_broken = False

    def may_break(image: ClusterImage, *entry: Any) -> Any:
        if is_broken:
            raise RuntimeError("a command from the future")
        return apply(image, *entry)

    monkeypatch.setattr(ClusterImage, "begin_entry", may_break)
    node = Node(settings(tmp_path))
    await node.start()
    assert not node.has_failed.is_set()
    is_broken = True
    async with await Wire.to(node) as wire:
        topic = CreatableTopic(name="t", num_partitions=1, replication_factor=1)
        answer = await wire.ask(CreateTopicsRequest(topics=[topic], timeout_ms=10_000), 7)
        assert answer.topics[0].error_code != 0
    async with asyncio.timeout(PATIENCE_S):
        await node.has_failed.wait()
    assert node.monitoring.readiness.reasons() == ["the metadata log can't be applied: a command from the future"]
    await node.stop()
