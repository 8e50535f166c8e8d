"""Tracks the *backlog*: the records that aren't in the object store yet, and that a restore would therefore lose."""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING, Any

from walrusmq.broker.metadata.commands import RolloverSegment, SetHolders
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.broker.object_store.bucket import StoreError
from walrusmq.broker.object_store.claim import sealed_segments
from walrusmq.broker.object_store.snapshot_objects import in_words
from walrusmq.broker.repair.transfers import SegmentName, find_sealed, name_of
from walrusmq.runtime.time_slicer import batches
from walrusmq.runtime.work_queue import WorkQueue

if TYPE_CHECKING:
    from collections.abc import Iterator

    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.object_store.health import Health
    from walrusmq.broker.partition_services import PartitionServices
    from walrusmq.segments.leader.partition import Partition
    from walrusmq.segments.sealed.local_segments import LocalSegment

logger = logging.getLogger("walrusmq.store")

UPLOAD_MS = 600_000
"""A record is late if it isn't stored this long after its segment should have been sealed."""
SEALS_AT_ONCE = 50
POLL_S = 0.02
WHAT = "keep up"  # in reports, this follows "the object store can't"


class Backlog:
    """Measures the age of the backlog's oldest record, and has the backlog uploaded before a shutdown.

    It counts the cluster's sealed segments, and the open ones that this node leads.
    """

    def __init__(self, parts: NodeParts, partitions: PartitionServices, health: Health) -> None:
        self._parts = parts
        self._image = parts.image
        self._led = partitions.led
        self._rollovers = partitions.rollovers
        self._health = health
        self._scans: WorkQueue[None] = WorkQueue(self._scan, 1, logger, "looking for unstored segments")
        self._open_since_ms: dict[SegmentName, int] = {}
        self._sealed_since_ms: dict[SegmentName, int] = {}
        self._oldest_ms: int | None = None
        self.is_late = False

    async def stop(self) -> None:
        await self._scans.stop()

    @property
    def age_s(self) -> float:
        """The age of the oldest record that isn't uploaded yet, as of the last `measure`. 0 if there is none."""
        return 0 if self._oldest_ms is None else max(0, self._parts.clock.now_ms() - self._oldest_ms) / 1000

    def catch_up(self) -> None:
        """Schedule a scan of all segments."""
        self._scans.add(None)

    def follow(self, command: Any) -> None:
        if isinstance(command, RolloverSegment | SetHolders):
            name = SegmentName(command.topic_id, command.partition, command.segment_id)
            if self._waits(find_sealed(self._image, name)):
                self._sealed_since_ms.setdefault(name, self._open_since_ms.get(name, self._parts.clock.now_ms()))

    async def _scan(self, _: None) -> None:
        """Find the sealed segments that aren't uploaded. Their age is estimated from their newest timestamp.

        A compacted segment's age counts from now, since its records may have been uploaded before the compaction.
        """
        now_ms = self._parts.clock.now_ms()
        async for each in self._parts.slicer.each(sealed_segments(self._image)):
            if each is not None and self._waits(each):
                is_dated = 0 <= each.segment.max_timestamp < now_ms and not each.segment.generation
                self._sealed_since_ms.setdefault(name_of(each), each.segment.max_timestamp if is_dated else now_ms)

    def _waits(self, current: LocalSegment | None) -> bool:
        if current is None or current.segment.stored_key or not current.segment.size_bytes:
            return False
        topic = self._image.topics.get(current.topic_id)
        return topic is not None and bool(self._led.log_config(topic).is_stored)

    def _with_open_records(self) -> Iterator[Partition | None]:
        for each in self._led:
            yield each if each.config.is_stored and each.log.position and each.topic != TRANSACTIONS_TOPIC else None

    async def measure(self) -> None:
        """Update `age_s`. Open segments of internal topics don't count, because the snapshot's age covers them."""
        slicer, sealed = self._parts.slicer, self._sealed_since_ms
        self._open_since_ms = {
            SegmentName(each.topic_id, each.index, each.log.segment.id): each.log.started_ms
            async for each in slicer.each(self._with_open_records())
            if each is not None and not each.config.is_reserved and each.log.started_ms >= 0
        }
        async for name in slicer.each(list(sealed)):
            if not self._waits(find_sealed(self._image, name)):
                del sealed[name]
        self._oldest_ms = min([*self._open_since_ms.values(), *sealed.values()], default=None)
        seal_ms = self._parts.settings.remote_storage_seal_ms
        self.is_late = bool(seal_ms) and self.age_s * 1000 > seal_ms + UPLOAD_MS
        if self.is_late:
            age = in_words(int(self.age_s * 1000))
            self._health.failed(WHAT, StoreError(f"a restore would lose records that are {age} old"))
        else:
            self._health.worked(WHAT)

    async def store_all(self) -> None:
        """Seal this node's open segments, and wait until all its segments are uploaded. The caller limits the time."""
        slicer, me = self._parts.slicer, self._parts.me.node_id
        unsealed = [each async for each in slicer.each(self._with_open_records()) if each is not None]
        for some in batches(unsealed, SEALS_AT_ONCE):
            if seals := [self._rollovers.begin(each, "age") for each in some if each.is_open and not each.is_gone]:
                await asyncio.wait(seals)
        async for name in slicer.each(list(self._sealed_since_ms)):
            while (held := find_sealed(self._image, name)) and self._waits(held) and me in held.segment.holders:  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)
