"""Builds and runs a node's parts for tiered storage. Starting the node never waits for the object store."""

import logging
import math
import os
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from walrusmq.broker.bucket_interface import Bucket
from walrusmq.broker.object_store import tails, uploads
from walrusmq.broker.object_store.availability import Availability
from walrusmq.broker.object_store.backlog import Backlog
from walrusmq.broker.object_store.bucket import open_bucket
from walrusmq.broker.object_store.cache import BlockCache
from walrusmq.broker.object_store.claim import Claim
from walrusmq.broker.object_store.downloads import Downloads
from walrusmq.broker.object_store.health import Health
from walrusmq.broker.object_store.local_retention import LocalRetention
from walrusmq.broker.object_store.offset_cuts import OffsetCuts, TransactionShards
from walrusmq.broker.object_store.old_folders import OldFolders
from walrusmq.broker.object_store.reads import StoredReads
from walrusmq.broker.object_store.repairs import RETRY_S, Repairs
from walrusmq.broker.object_store.rewrites import Rewrites
from walrusmq.broker.object_store.scans import Scans, segment_at
from walrusmq.broker.object_store.snapshots import Snapshots
from walrusmq.broker.object_store.sweeper import KINDS, Sweeper
from walrusmq.broker.object_store.tails import Tails
from walrusmq.broker.object_store.uploads import Uploads
from walrusmq.broker.settings.sources import SettingError
from walrusmq.runtime.system import system
from walrusmq.runtime.work.tasks import Tasks

if TYPE_CHECKING:
    from walrusmq.broker.cluster.cluster import Cluster
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.partition_services import PartitionServices
    from walrusmq.segments.segment import PartitionKey
    from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.store")

LAST_SNAPSHOT_S = 2.0
"""The time that a stop keeps for its snapshot. Without one, no uploaded tail counts."""
HURRIED_RETRY_S = 0.5
"""During a last upload, a segment whose upload has failed waits at most this long."""
CACHE_FOLDER = "cache"


class ObjectStore:
    """Builds, starts and stops the parts that use the object store.

    The constructor raises SettingError if the library obstore is missing, or the URL is unsafe.
    """

    def __init__(
        self,
        parts: NodeParts,
        store: SegmentStore,
        partitions: PartitionServices,
        cluster: Cluster,
        transaction_shards: TransactionShards,
        bucket: Bucket | None,
    ) -> None:
        """``bucket`` replaces the configured store, in tests."""
        settings = parts.settings
        assert settings.remote_storage_url is not None
        self._parts = parts
        self._cleaner = partitions.cleaner

        if bucket is None:
            bucket = open_bucket(settings.remote_storage_url, settings)
            _refuse_store_in(store.folder, settings.remote_storage_url)
        self.bucket = bucket

        self.health = health = Health(parts.clock, parts.metrics)
        self.claim = claim = Claim(parts, bucket, health, self._reupload_missing)
        self._availability = Availability(parts.clock, claim, health)
        self._downloads = downloads = Downloads(
            bucket, partial(open_bucket, settings=settings), parts.metrics, lambda key: self._repairs.suspect(key)
        )

        folder = os.path.join(store.folder, CACHE_FOLDER)
        self.cache = BlockCache(store.resources, folder, lambda: settings.remote_storage_cache_bytes)
        self._reads = StoredReads(store.resources, downloads, self.cache, health)

        self._rewrites = rewrites = Rewrites(parts, partitions.led.log_config, self._availability.is_down)
        self._uploads = Uploads(
            parts=parts,
            files=store.files,
            partitions=partitions,
            bucket=bucket,
            claim=claim,
            downloads=downloads,
            health=health,
            rewrites=rewrites,
        )
        self._retention = LocalRetention(parts, partitions, claim, downloads, health)
        self._repairs: Repairs = Repairs(parts, store.files, partitions.repair().changes, claim, downloads, health)
        self._old_folders = OldFolders(parts.image, parts.slicer, downloads)
        self._tails = Tails(parts, store.files, self._uploads, claim, health)
        self.backlog = Backlog(parts, partitions, self._tails, health, rewrites)
        self._scans = Scans(parts.image, parts.slicer, self._uploads.found, self.backlog.found)

        self._cuts = OffsetCuts(
            parts,
            cluster=cluster,
            transaction_shards=transaction_shards,
            led=partitions.led,
            backlog=self.backlog,
            rewrites=rewrites,
        )
        self.snapshots = Snapshots(parts, partitions, bucket, claim, health, self._old_folders, rewrites, self._cuts)
        self.sweeper = Sweeper(parts, self._repairs, bucket, claim, health, self.snapshots.find_unprotected_keys)

        # The image calls these in order. `Rewrites` comes first, because `Uploads` asks it about the changed segment.
        self._subscribers = (
            rewrites.follow,
            self._uploads.follow,
            self.backlog.follow,
            self._availability.follow,
            claim.follow,
            self._scans.follow,
            self.snapshots.follow,
            self._retention.follow,
        )

        self._tasks = Tasks(logger)
        self._periodic_snapshots = Tasks(logger)
        self._retried_s = -math.inf
        partitions.cleaner.use_object_store(rewrites.cleaner_limit)
        partitions.remote_reads.use_object_store(self._reads)
        partitions.repair().transfers.stored.use(downloads)

    def start(self) -> None:
        """Call this once the partitions are open, before anything reads them."""
        self.cache.start()
        self._rewrites.forget()  # it has missed the commands so far
        for subscriber in self._subscribers:
            self._parts.image.subscribe(subscriber)

        self._tasks.run(self._availability.keep_checking(), "checking the object store")
        self._tasks.every(
            self._uploads.upload_takeover.check_s, self._uploads.stand_in, "standing in for other holders"
        )
        self._tasks.every(lambda: uploads.RECORD_AGAIN_S, self._uploads.record_again, "recording uploads")
        self._tasks.every(self._retention.check_s, self._retention.schedule_all, "applying local retention")
        for kind in KINDS:
            interval_s = partial(self.sweeper.interval_s, kind)
            self._tasks.every(interval_s, partial(self.sweeper.sweep, [kind]), "sweeping the object store")
        self.resume()
        self._tasks.every(self.snapshots.check_s, self._uploads.store_due_rewrites, "storing compacted segments")
        self._tasks.every(lambda: RETRY_S, self._repairs.forget_checks, "forgetting the checked objects")
        self._tasks.every(self._repairs.scrub_pause_s, self._repairs.scrub, "scrubbing the object store")
        self._tasks.every(self.backlog.check_s, self.backlog.check, "checking the backlog")
        self._tasks.every(lambda: self._parts.settings.monitor_check_ms / 1000, self._prune_cache, "pruning the cache")
        self._scans.schedule()

    async def pause(self) -> None:
        """Before a last upload, begin no more compactions, and take no snapshot that could replace the last one.

        Failed uploads are tried again at once, since the store may have recovered.
        """
        self._cleaner.use_object_store(lambda key: None)
        self.health.forget_rejections()
        self._uploads.retry_now()
        await self._periodic_snapshots.end()
        await self._cuts.forget()

    def resume(self) -> None:
        """Run what `pause` suspends."""
        self._cleaner.use_object_store(self._rewrites.cleaner_limit)
        self.snapshots.look_again()
        self._periodic_snapshots.every(self.snapshots.check_s, self.snapshots.store_if_due, "storing a snapshot")

    async def hurry(self) -> list[str]:
        """Start the uploads that would otherwise wait. Returns the partitions whose open segments need one."""
        await self.hurry_sealed()
        return await self.backlog.hurry()

    async def hurry_sealed(self) -> None:
        """Like `hurry`, but leave the open segments alone."""
        now_s = self._parts.clock.monotonic()
        if now_s - self._retried_s >= HURRIED_RETRY_S:
            self._retried_s = now_s
            self._uploads.retry_now()

        self._rewrites.end_deferrals()
        await self._uploads.store_due_rewrites()

    @property
    def are_uploads_rejected(self) -> bool:
        """Whether the store keeps rejecting this node's segments, or its tails."""
        return any(map(self.health.is_rejected, (uploads.OPERATION, tails.OPERATION)))

    @property
    def is_uploading(self) -> bool:
        """Whether waiting for the store may help: an upload is under way, or has met an error that may pass."""
        health = self.health
        under_way = {uploads.OPERATION: self._uploads.is_under_way, tails.OPERATION: self._tails.is_under_way}
        return any(
            health.is_postponed(what) or (is_under_way and not health.is_rejected(what))
            for what, is_under_way in under_way.items()
        )

    def has_all_originals(self, key: PartitionKey) -> bool:
        """See `Rewrites.has_all_originals`."""
        return self._rewrites.has_all_originals(key)

    async def stop(self) -> None:
        """Abandon all work."""
        for subscriber in self._subscribers:
            self._parts.image.unsubscribe(subscriber)

        await self._tasks.end()
        await self._periodic_snapshots.end()
        await self._cuts.forget()

        workers = self._scans, self._tails, self._uploads, self._retention, self._repairs, self._old_folders
        for part in (*workers, self.backlog, self._reads, self._downloads, self.claim, self.cache):
            await part.stop()
        await self.bucket.close()

    async def _prune_cache(self) -> None:
        """Remove the cached blocks of objects that no segment has any more, so that erased records leave the disk."""
        slicer = self._parts.slicer
        async for key in slicer.each(self.cache.filled_keys()):
            if await slicer.run(segment_at(self._parts.image, key[0])) is None:
                block = self.cache.get(key)  # it may have been evicted meanwhile
                if block is not None and block.file is not None:
                    self.cache.remove(key)

    def _reupload_missing(self) -> None:
        self._rewrites.end_deferrals()
        self._tasks.run(self.sweeper.sweep_here(), "looking for missing objects")
        self.snapshots.store_soon()


def _refuse_store_in(data_dir: str, url: str) -> None:
    """Refuse a store inside the data folder, because the node removes files there, such as the cache at each start."""
    folder = system.folder_of_url(url)
    if folder != url and Path(os.path.realpath(folder)).is_relative_to(os.path.realpath(data_dir)):
        raise SettingError(f"remote.storage.url is {url}, but must be outside the data folder, {data_dir}")
