"""Clusters that store snapshots, and clusters that are restored from the snapshots."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any

from support.nodes.embedded import Wire, create_topic, fetch, running_node
from support.nodes.embedded_clusters import put, roll
from support.waiting import PATIENCE_S, until
from support.wire.reading import found_in, only_partition

from walrusmq.broker.node import Node
from walrusmq.broker.object_store.lineage import Description
from walrusmq.broker.object_store.snapshot_objects import (
    SnapshotContent,
    SnapshotDecoder,
    SnapshotName,
    encode_snapshot,
    snapshots_in,
)
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from walrusmq.protocol.records.batch import decode_batches
from walrusmq.runtime.timing.time_slicer import run_to_end

QUICK: dict[str, Any] = {"remote_snapshot_interval_ms": 200, "offsets_topic_num_partitions": 2}


@asynccontextmanager
async def old_node(folder: Path, **given: Any) -> AsyncIterator[Node]:
    """A node that uploads only sealed segments to ``bucket``. Topic ``t`` has a and b in one, and c in the open one."""
    usual = {**QUICK, "remote_storage_url": url_of(folder), "remote_storage_upload_ms": 0}
    async with running_node(folder / "old", **usual | given) as node:
        async with await Wire.to(node) as wire:
            await create_topic(wire, "t", retention_ms="-1")
        await put([node], "t", b"a", b"b")
        await seal(node)
        await put([node], "t", b"c")
        yield node
        await node.kill()  # a clean stop would store c


def restored_node(folder: Path, name: str = "new", **given: Any) -> AbstractAsyncContextManager[Node]:
    return running_node(folder / name, **{**QUICK, "restore": url_of(folder), **given})


def url_of(folder: Path) -> str:
    return f"file://{folder}/bucket"


async def seal(node: Node, topic: str = "t") -> None:
    """Seal a topic's open segment, and wait until it is stored."""
    await roll([node], topic, node.node_id)
    await until(lambda: all(each.stored_key for each in node.image.topics_by_name[topic].partitions[0].sealed))


async def values(node: Node) -> list[bytes | None]:
    """All of topic ``t``. A segment may have to be downloaded first."""
    found: list[tuple[int, bytes | None]] = []
    offset = 0
    async with await Wire.to(node) as wire, asyncio.timeout(PATIENCE_S):
        while True:
            data = only_partition(await wire.ask(fetch("t", offset, max_wait_ms=200), 12))
            assert data.error_code == 0
            found += [each for each in found_in(data) if each[0] >= offset]
            offset = max([offset, *(batch.header.last_offset + 1 for batch in decode_batches(data.records or b""))])
            if found and offset == data.high_watermark:
                assert all(earlier[0] < later[0] for earlier, later in pairwise(found))
                return [value for _, value in found]


async def kept(node: Node) -> list[SnapshotName]:
    assert node.object_store is not None
    return await snapshots_in(node.object_store.bucket, await node.object_store.claim.folder())


async def next_snapshot(node: Node) -> SnapshotName:
    """Wait for a snapshot that includes all changes so far."""
    since_ms = node.clock.now_ms()
    async with asyncio.timeout(PATIENCE_S):
        while not (names := await kept(node)) or names[-1].taken_ms <= since_ms:  # noqa: ASYNC110
            await asyncio.sleep(0.02)
    return names[-1]


async def commit(node: Node, group: str, offset: int) -> None:
    wanted = OffsetCommitRequestPartition(partition_index=0, committed_offset=offset, committed_metadata="kept")
    request = OffsetCommitRequest(group_id=group, topics=[OffsetCommitRequestTopic(name="t", partitions=[wanted])])
    async with await Wire.to(node) as wire:
        await wire.ask(FindCoordinatorRequest(coordinator_keys=[group]), 4)
        assert only_partition(await wire.ask(request, 8)).error_code == 0


async def committed(node: Node, group: str) -> int | None:
    await until(lambda: not node.coordinator.is_loading)
    shard = node.coordinator.shard(group)
    assert group not in shard.pending
    found = shard.get_committed_offsets(group).get("t", {}).get(0)
    return None if found is None else found.offset


def decoded_snapshot(data: bytes) -> tuple[SnapshotContent, list[str]]:
    """A snapshot's content and its keys."""
    keys: list[str] = []
    for decoder in (SnapshotDecoder("", keys.extend), SnapshotDecoder("")):
        run_to_end(decoder.feed(data))
    return decoder.end(), keys


def encoded_snapshot(keys: list[str], image: bytes, description: Description | None = None) -> bytes:
    return b"".join(run_to_end(encode_snapshot(lambda: [keys], image, description))[1])
