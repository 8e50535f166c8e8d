"""Tells the operator when the object store's folder that a cluster was restored from is safe to delete.

The restored cluster copies the old segments into its own folder. In doubt, the advice is to keep the old folder.
"""

import logging
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from walrusmq.broker.bucket_interface import Bucket, ListedObject
from walrusmq.broker.metadata.store_claim import SEGMENTS, TAILS, begun_at, is_in_folder
from walrusmq.broker.object_store.bucket import StoreError
from walrusmq.broker.object_store.lineage import Origin, decode_origins
from walrusmq.broker.object_store.scans import sealed_segments
from walrusmq.broker.object_store.snapshot_objects import SnapshotName, read_snapshot, snapshots_by_folder
from walrusmq.protocol.records.header import HEADER_BYTES, parse_header
from walrusmq.runtime.work.work_queue import WorkQueue

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.object_store.downloads import Downloads
    from walrusmq.runtime.timing.time_slicer import TimeSlicer
    from walrusmq.segments.segment import SealedSegment

logger = logging.getLogger("walrusmq.store")


async def list_objects(
    bucket: Bucket, folder: str, partition: str = "", kinds: Sequence[str] = (SEGMENTS, TAILS)
) -> AsyncIterator[Sequence[ListedObject]]:
    """The segments and tails in a cluster's folder, or only those of one partition. Raises StoreError."""
    for kind in kinds:
        async for some in bucket.list(f"{folder}/{kind}/{partition}".rstrip("/")):
            yield some


async def last_upload_in(bucket: Bucket, folder: str, kinds: Sequence[str] = (SEGMENTS, TAILS)) -> int:
    """The index of the metadata log at which the folder's newest upload began, or -1. Raises StoreError."""
    listing = list_objects(bucket, folder, kinds=kinds)
    return max([max((begun_at(listed.key) for listed in some), default=-1) async for some in listing], default=-1)


async def why_needed(origin: Origin, downloads: Downloads, slicer: TimeSlicer) -> str | None:
    """A reason to keep the old folder even after its segments are copied, or None. Raises StoreError."""
    if not origin.is_whole:
        return "the restore couldn't bring back everything"

    bucket = downloads.bucket_at(origin.other_url)
    by_folder = await snapshots_by_folder(bucket)
    if (names := by_folder.pop(origin.folder, None)) and names[-1].key != origin.snapshot:
        return "it has later snapshots than the one that was restored"
    if await last_upload_in(bucket, origin.folder) > origin.last_upload:
        return "it has segments that were stored after the restore"

    for folder, others in by_folder.items():
        if await _needs(bucket, others[-1], origin.folder, slicer):
            return f"the newest snapshot in {folder} needs objects in it"
    return None


async def _needs(bucket: Bucket, name: SnapshotName, folder: str, slicer: TimeSlicer) -> bool:
    found: set[bool] = set()
    await read_snapshot(bucket, name, slicer, lambda keys: found.update(is_in_folder(key, folder) for key in keys))
    return True in found


class OldFolders:
    """Logs when a restored or cloned cluster has copied all that it needs from its old folder. It deletes nothing."""

    def __init__(self, image: ClusterImage, slicer: TimeSlicer, downloads: Downloads) -> None:
        self._image = image
        self._slicer = slicer
        self._downloads = downloads
        self._verdicts = WorkQueue(self._judge, 1, logger, "verifying the copies of an old folder")
        self._is_due = False

    async def stop(self) -> None:
        await self._verdicts.stop()

    def follow(self, folder: str, *, is_all_own: bool, is_first: bool) -> None:
        """Called after each snapshot. Verification begins once all its segments are in the cluster's ``folder``."""
        lineage = self._image.store_lineage
        if not is_all_own:
            self._is_due = True
        elif self._is_due or (is_first and lineage.origins):
            self._is_due = False
            self._verdicts.add(folder)

    async def _judge(self, folder: str) -> None:
        image = self._image
        slicer = self._slicer
        origins = decode_origins(image.store_lineage.origins)
        if image.store_lineage.former_folder or not origins:
            logger.info("all stored segments are in %s now. Keep the old folder: it may have later records", folder)
            return

        old = origins[-1].folder
        try:
            if origins[-1].is_whole:
                await self._verify_objects()
            reason = await why_needed(origins[-1], self._downloads, slicer)
        except StoreError as error:
            logger.info("the copies of the segments in %s are verified after the next snapshot: %s", old, error)
            self._is_due = True
            return

        if reason is None:
            logger.info("this cluster no longer needs another folder: all of %s is in %s, and verified", old, folder)
        else:
            logger.warning("all stored segments are in %s now. But keep the folder %s: %s", folder, old, reason)

    async def _verify_objects(self) -> None:
        """Verify this cluster's objects of the restored segments. Raises StoreError.

        A restored segment is recognised by a leader epoch below its topic's `epoch_floor`.
        """
        image = self._image
        async for held in self._slicer.each(sealed_segments(image)):
            if held is None or (topic := image.topics.get(held.topic_id)) is None:
                continue
            if held.segment.size_bytes and held.segment.leader_epoch < topic.epoch_floor:
                if held.segment.generation and not held.segment.stored_key:
                    continue  # compaction has rewritten it, and the snapshot names its original
                if not held.segment.stored_key:
                    raise StoreError(f"segment {held.segment.id} of {held.topic}-{held.index} isn't stored")
                await self._downloads.verify(held.segment)


async def original_of(image: ClusterImage, segment: SealedSegment, downloads: Downloads) -> SealedSegment | None:
    """Find an intact object for the segment in the folder that the cluster was restored from. Raises StoreError.

    Returns the segment with that object's key, or None. The old cluster may have kept running, and used the segment's
    id for other records. So the leader epoch must match too.
    """
    if not (origins := decode_origins(image.store_lineage.origins)):
        return None

    url = origins[-1].other_url
    *_, partition, name = segment.stored_key.split("/")
    bucket = downloads.bucket_at(url)
    folder = origins[-1].folder
    alike = f"{folder}/{SEGMENTS}/{partition}/{name.rsplit('-', 2)[0]}-", f"{folder}/{TAILS}/"

    listing = list_objects(bucket, folder, partition)
    for key in [listed.key async for some in listing for listed in some if listed.key.startswith(alike)]:
        original = replace(segment, stored_key=f"{url}/{key}" if url else key)
        if original == segment or not await downloads.is_intact(original):
            continue
        first = parse_header(await bucket.get(key, 0, HEADER_BYTES))
        if first.partition_leader_epoch == segment.epoch_at(first.base_offset):
            return original
    return None
