"""Uploads sealed segments to the object store. The nodes that have a segment are its *holders*.

The first live holder uploads the segment, reads it back, and records the object's key with `SetHolders`. If that holder
fails, the next holder takes over (see ``upload_takeover``). A key is never used twice. So an upload with an unknown
outcome is simply repeated, and the sweeper deletes any leftover object.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import replace
from typing import TYPE_CHECKING

from walrusmq.broker.bucket_interface import Bucket
from walrusmq.broker.metadata.commands import (
    CompactSegment,
    MoveSegment,
    RolloverSegment,
    SetHolders,
)
from walrusmq.broker.metadata.holders import live_holders
from walrusmq.broker.metadata.image import StaleMove
from walrusmq.broker.metadata.reserve_shares import ReserveSpent, Share
from walrusmq.broker.metadata.store_claim import is_in_folder, segment_key
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.object_store.bucket import PART_BYTES, StoreError, UnreadableCopy
from walrusmq.broker.object_store.claim import Claim
from walrusmq.broker.object_store.local_retention import frees_space
from walrusmq.broker.object_store.objects import LogBlocks
from walrusmq.broker.object_store.turns import random_name
from walrusmq.broker.object_store.upload_takeover import Rank, UploadTakeover
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed, name_of
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.runtime.work.background import Background
from walrusmq.runtime.work.work_queue import RetryPolicy, WorkQueue

if TYPE_CHECKING:
    from walrusmq.broker.metadata.changes import MetadataChange
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.object_store.downloads import Downloads
    from walrusmq.broker.object_store.health import Health
    from walrusmq.broker.object_store.rewrites import Rewrites
    from walrusmq.broker.partition_services import PartitionServices
    from walrusmq.runtime.disk.files import Buffer, Files
    from walrusmq.segments.sealed.local_segments import LocalSegment
    from walrusmq.segments.segment import SealedSegment

logger = logging.getLogger("walrusmq.store")

MAX_CONCURRENT_SMALL = 8
MAX_CONCURRENT_LARGE = 2
SMALL_REWRITES_AT_ONCE = 4
LARGE_REWRITES_AT_ONCE = 2
"""The limits on parallel uploads. Multipart uploads and compacted segments have own queues, so they delay no others."""
FIRST_RETRY_S = 0.25
LAST_RETRY_S = 10.0
"""The pause after a failure. It doubles while uploads keep failing."""
MAX_PROPOSALS = 10
"""The limit on attempts to record an object's key, if its segment's metadata keeps changing."""
RECORD_AGAIN_S = 5.0
"""How often a node with a full disk tries to record the uploads for which the metadata log had no room."""
OFFSETS = -1
NEW = 0
FAILED = 1
"""The ranks in the queues. Committed offsets go first, because a snapshot waits for them."""
OPERATION = "take segments"  # in reports, this follows "the object store can't"


class Uploads:
    """Uploads the segments for which this node is responsible, and retries until each is uploaded or deleted.

    A key is only recorded after its object was read back whole.
    """

    def __init__(
        self,
        parts: NodeParts,
        files: Files,
        partitions: PartitionServices,
        bucket: Bucket,
        claim: Claim,
        downloads: Downloads,
        health: Health,
        rewrites: Rewrites,
    ) -> None:
        self._parts = parts
        self._image = parts.image
        self._files = files
        self._log_config = partitions.led.log_config
        self._changes = partitions.repair().changes
        self._bucket = bucket
        self._claim = claim
        self._downloads = downloads
        self._health = health
        self._thread = Background("walrus-uploads")
        self._rewrites = rewrites

        self._small = self._new_queue(MAX_CONCURRENT_SMALL)
        self._large = self._new_queue(MAX_CONCURRENT_LARGE)
        self._small_rewrites = self._new_queue(SMALL_REWRITES_AT_ONCE)
        self._large_rewrites = self._new_queue(LARGE_REWRITES_AT_ONCE)
        self._queues = self._small, self._large, self._small_rewrites, self._large_rewrites
        self._unrecorded: dict[SegmentName, tuple[LocalSegment, str]] = {}
        """The uploads that wait for room in the metadata log, with their keys. A restore finds them by a listing."""
        self._under_way: set[SegmentName] = set()
        self._unreadable: set[SegmentName] = set()
        """The segments whose last upload has failed because of this node's file."""
        self.upload_takeover = UploadTakeover()

    def _new_queue(self, at_once: int) -> WorkQueue[SegmentName]:
        retry_policy = RetryPolicy(FIRST_RETRY_S, LAST_RETRY_S, at_once)
        return WorkQueue(self._store, at_once, logger, "storing a segment", retry_policy)

    async def stop(self) -> None:
        """Abandon the uploads. The next start repeats them."""
        for queue in self._queues:
            await queue.stop()
        await self._thread.stop()

    @property
    def is_under_way(self) -> bool:
        """Whether a segment is being uploaded. Another try with a corrupt file doesn't count."""
        return not self._under_way <= self._unreadable

    def retry_now(self) -> None:
        """End the delays of the uploads that have failed."""
        for queue in self._queues:
            queue.retry_now()

    def follow(self, change: MetadataChange) -> None:
        """Check the segments that an applied command may have affected."""
        command = change.command
        if isinstance(command, RolloverSegment | SetHolders | CompactSegment | MoveSegment):
            self._consider(SegmentName(command.topic_id, command.partition, command.segment_id))

    async def store_due_rewrites(self) -> None:
        """Start the uploads of the compacted segments that have waited long enough."""
        async for name in self._parts.slicer.each(self._rewrites.newly_due()):
            if name is not None:
                self._consider(name)

    async def record_again(self) -> None:
        """Call this every `RECORD_AGAIN_S`."""
        async for name, (uploaded, _) in self._parts.slicer.each(list(self._unrecorded.items())):
            self._queue_of(uploaded).add(name, FAILED)

    async def stand_in(self) -> None:
        """Upload the segments that other holders have failed to upload in time, if this node can reach the store."""
        upload_takeover = self.upload_takeover
        slicer = self._parts.slicer
        clock = self._parts.awake
        overdue = await slicer.run(
            upload_takeover.overdue(lambda name: self._rank(find_sealed(self._image, name)), clock.monotonic())
        )
        if not overdue:
            return
        try:
            await self._claim.check()
        except StoreError as error:
            # Restart the waits. Otherwise every holder would upload everything once the store is back.
            self._health.failed(OPERATION, error)
            async for name in slicer.each(overdue):
                upload_takeover.wait_again(name, clock.monotonic())
        else:
            async for name in slicer.each(overdue):
                upload_takeover.take_over(name)
                self._consider(name)

    def found(self, found: LocalSegment) -> None:
        """Check a segment that a scan has found."""
        if self._is_wanted(found):
            self._consider(name_of(found))

    def _consider(self, name: SegmentName) -> None:
        if (current := self._mine(name)) is not None:
            self._queue_of(current).add(name, OFFSETS if current.topic == OFFSETS_TOPIC else NEW)

    def _queue_of(self, current: LocalSegment) -> WorkQueue[SegmentName]:
        is_large = current.segment.size_bytes > PART_BYTES
        if current.segment.generation:
            return self._large_rewrites if is_large else self._small_rewrites
        return self._large if is_large else self._small

    def _is_wanted(self, current: LocalSegment) -> bool:
        """Whether the segment needs an upload.

        An object in another cluster's folder doesn't count, as it may vanish.
        """
        segment = current.segment
        topic = self._image.topics.get(current.topic_id)
        if not segment.size_bytes or topic is None or is_in_folder(segment.stored_key, self._image.store.folder):
            return False
        return bool(self._log_config(topic).is_stored)

    def _rank(self, current: LocalSegment | None) -> Rank | None:
        if current is None or not self._is_wanted(current) or self._rewrites.is_deferred(current):
            return None

        able = live_holders(self._image, current.segment)
        if not able and current.segment.stored_key:
            able = [self._image.partition(current.topic_id, current.index).open.leader]
        me = self._parts.me.node_id
        return Rank(tuple(able[: able.index(me)]), current.segment.size_bytes) if me in able else None

    def _mine(self, name: SegmentName) -> LocalSegment | None:
        """The segment, if this node should upload it now. If other holders come first, start waiting for them."""
        current = find_sealed(self._image, name)
        rank = self._rank(current)
        if rank is None:
            self.upload_takeover.taken.discard(name)
            return None

        if rank.before and name not in self.upload_takeover.taken:
            self.upload_takeover.watch(name, rank, self._parts.awake.monotonic())
            return None
        return current

    async def _store(self, name: SegmentName) -> None:
        uploaded, key = self._unrecorded.pop(name, (None, ""))
        if (current := self._mine(name)) is None:
            self._unreadable.discard(name)
            return

        self._under_way.add(name)
        try:
            with self._parts.proposer.shares.offloading(name, self._share_of(current)):
                if uploaded is None or uploaded.key != current.key or not self._image.store.admits(key):
                    key = await self._upload(current)
                await self._record(current, key)
        except ReserveSpent:
            self._unrecorded[name] = current, key
        except (KafkaError, OSError, CorruptLog) as error:
            if isinstance(error, StoreError):
                self._health.failed(OPERATION, error)
                self.upload_takeover.taken.clear()  # this node can't upload either, so it stops standing in
            elif not isinstance(error, KafkaError) and find_sealed(self._image, name) == current:
                await self._report_corruption(current, error)
            self._queue_of(current).retry(name, FAILED)
        else:
            self.upload_takeover.taken.discard(name)
            self._unreadable.discard(name)
            self._health.worked(OPERATION)
        finally:
            self._under_way.discard(name)

    def _share_of(self, current: LocalSegment) -> Share:
        """How much of a full disk's reserve the segment's upload may use."""
        topic = self._image.topics[current.topic_id]
        sealed = topic.partitions[current.index].sealed
        is_freeing = frees_space(self._log_config(topic), sealed, current.segment, self._parts.clock.now_ms())
        return Share.SEALING if is_freeing else Share.ORDINARY

    async def _report_corruption(self, current: LocalSegment, error: Exception) -> None:
        try:
            if await self._changes.transfers.local.was_repaired(current):
                self._unreadable.discard(name_of(current))
                return
        except OSError as unreadable:
            error = unreadable

        self._unreadable.add(name_of(current))
        what = f"segment {current.segment.id} of {current.topic}-{current.index}"
        self._health.failed(OPERATION, UnreadableCopy(f"this node's copy of {what} can't be read: {error}"))

    async def _upload(self, current: LocalSegment) -> str:
        """Returns the key of a verified object. Raises StoreError, OSError, CorruptLog."""
        segment = current.segment
        folder = await self._claim.folder()
        key = segment_key(folder, *current.key, self._image.applied_index, random_name())
        if self._parts.me.node_id in segment.holders:
            path = self._changes.transfers.local.folder_of(current).log_of(segment)
            parts = self.parts_of(LogBlocks(self._files, path, segment))
        else:
            parts = self._downloads.parts(segment)

        await self.put(replace(segment, stored_key=key), parts)
        # If a network folder was unmounted, the upload has gone to the local disk without an error.
        await self._claim.check()
        return key

    async def put(self, segment: SealedSegment, parts: AsyncGenerator[Buffer]) -> None:
        """Store a segment or a tail under its key, and read it back. Raises StoreError, OSError, CorruptLog."""
        self._claim.record_created(segment.stored_key)
        async with aclosing(parts):
            if segment.size_bytes > PART_BYTES:
                await self._bucket.put_parts(segment.stored_key, parts)
            else:
                await self._bucket.put(segment.stored_key, b"".join([part async for part in parts]))

        await self._downloads.verify(segment)
        self._parts.metrics.store_uploads += 1
        self._parts.metrics.store_uploaded_bytes += segment.size_bytes

    async def parts_of(self, blocks: LogBlocks) -> AsyncGenerator[Buffer]:
        while not blocks.is_done:
            yield await self._thread.run(blocks.next_block)
        yield blocks.encode_table()

    async def _record(self, uploaded: LocalSegment, key: str) -> None:
        """Record the key in the metadata, and retry if the holders change meanwhile. Raises KafkaError."""
        for _ in range(MAX_PROPOSALS):
            current = find_sealed(self._image, name_of(uploaded))
            if current is None or current.key != uploaded.key or not self._is_wanted(current):
                return None
            try:
                return await self._changes.record(current, current.segment.holders, stored_key=key)
            except StaleMove:
                await asyncio.sleep(FIRST_RETRY_S)
        raise StaleMove(f"segment {uploaded.segment.id} keeps changing")
