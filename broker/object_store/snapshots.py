"""Stores snapshots of the metadata in the object store, for restores. The controller does this at intervals.

It first seals the segments with committed offsets, so that they are uploaded. It then copies each partition's list of
segments (its *chain*). Each chain is consistent in itself, but the chains may be from different moments.

A compacted partition is copied only once all its sealed segments are uploaded, because compaction may have removed
records whose newer values aren't uploaded yet. If that takes too long, the snapshot reuses that partition's segments
from the previous snapshot.
"""

from __future__ import annotations

import asyncio
import copy
import logging
from array import array
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import RecordSnapshot
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.snapshot import UnreadableSnapshot
from walrusmq.broker.metadata.store_claim import is_in_folder
from walrusmq.broker.metadata.tails import of_segment
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, SCHEMAS_TOPIC
from walrusmq.broker.object_store.bucket import Bucket, ObjectArchived, ObjectMissing, StoreError
from walrusmq.broker.object_store.lineage import Description, decode_origins
from walrusmq.broker.object_store.objects import DamagedObject
from walrusmq.broker.object_store.scans import objects_of
from walrusmq.broker.object_store.snapshot_objects import (
    SnapshotName,
    encode_snapshot,
    in_words,
    read_snapshot,
    snapshots_by_folder,
    snapshots_in,
    write_snapshot,
)
from walrusmq.broker.settings.topic_configs import topic_defaults
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.clock import is_ahead
from walrusmq.runtime.time_slicer import Steps, batches
from walrusmq.segments.rollover_reason import RolloverReason

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import PartitionImage
    from walrusmq.broker.metadata.tails import Tail
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.object_store.claim import Claim
    from walrusmq.broker.object_store.health import Health
    from walrusmq.broker.object_store.old_folders import OldFolders
    from walrusmq.broker.partition_services import PartitionServices
    from walrusmq.segments.segment import PartitionKey, SealedSegment

logger = logging.getLogger("walrusmq.store")

LONGEST_CHECK_S = 1.0
"""How often a node checks whether it must take a snapshot."""
RETRY_MS = 10_000
UPLOADS_WAIT_S = 60.0
"""How long a snapshot waits for the segments of compacted partitions, unless its interval is shorter."""
EARLY_MS = 2_000
"""The delay before a snapshot that `store_soon` has requested."""
RECORD_S = 1.0
"""How long a node waits for the metadata log after a snapshot. At a shutdown, the controller may be gone."""
POLL_S = 0.05
SEALS_AT_ONCE = 50
KEYS_PER_STEP = 2_000
LATE_INTERVALS = 3
MIN_LATE_MS = 120_000
"""The newest snapshot is reported as late once it is older than both `LATE_INTERVALS` intervals and this time."""
EXPIRY = "delete old snapshots"  # in reports, this follows "the object store can't"
WHAT = "keep a recent snapshot of the metadata"  # in reports, this follows "the object store can't"


class Snapshots:
    """Takes the snapshots that a restore begins with, and deletes the expired ones.

    An old snapshot is deleted only after a new snapshot was read back. `unprotected` keeps the sweeper from deleting
    the segments of any snapshot, including a snapshot in progress.
    """

    def __init__(
        self, parts: NodeParts, partitions: PartitionServices, bucket: Bucket, claim: Claim, health: Health,
        old_folders: OldFolders,
    ) -> None:  # fmt: skip
        self._parts = parts
        self._image = parts.image
        self._log_config = partitions.led.log_config
        self._rollovers = partitions.requested_rollovers
        self._bucket = bucket
        self._claim = claim
        self._health = health
        self._newest_ms: int | None = None
        """When the newest snapshot was taken, or else when this node became the controller. None on other nodes."""
        self._due_ms = 0
        self._sealed_ms: int | None = None
        """When the segments with committed offsets were sealed, for a snapshot that isn't stored yet."""
        self._chains: dict[PartitionKey, PartitionImage] = {}
        """The partitions of the snapshot that is being taken."""
        self._named: dict[SnapshotName, array[int]] = {}
        """The hashes of each known snapshot's keys in this cluster's folder. A collision only keeps an object."""
        self._old_folders = old_folders
        self._wanted_index = 0
        """A snapshot is taken early unless the newest snapshot includes this index of the metadata log."""
        self._taking = asyncio.Lock()

    def store_soon(self) -> None:
        """Request an early snapshot, because users or ACLs have changed, or the cluster's folder has no snapshot."""
        self._wanted_index = self._image.applied_index
        self._due_ms = min(self._due_ms, self._parts.clock.now_ms() + EARLY_MS)

    def check_s(self) -> float:
        return min(max(self._interval_ms / 4000, POLL_S), LONGEST_CHECK_S) if self._interval_ms else LONGEST_CHECK_S

    @property
    def age_s(self) -> float:
        """The age of the newest snapshot. 0 unless this node is the controller, and snapshots are on."""
        return 0 if self._newest_ms is None else max(0, self._parts.clock.now_ms() - self._newest_ms) / 1000

    @property
    def is_late(self) -> bool:
        return self.age_s * 1000 > max(LATE_INTERVALS * self._interval_ms, MIN_LATE_MS)

    @property
    def _interval_ms(self) -> int:
        return self._parts.settings.remote_snapshot_interval_ms

    @property
    def _is_controller(self) -> bool:
        return self._parts.proposer.log.leader == self._parts.me.node_id

    async def store_if_due(self) -> None:
        now_ms = self._parts.clock.now_ms()
        if not (self._is_controller and self._interval_ms):
            self._newest_ms, self._sealed_ms, self._due_ms = None, None, 0
            self._health.worked(WHAT)
            return
        if self._newest_ms is None or self._newest_ms > now_ms:  # after a wrong clock, the age counts from now
            self._newest_ms = now_ms
        # A due time more than one interval ahead means that the interval or the clock has changed, so it is ignored.
        if 0 < self._due_ms - now_ms <= self._interval_ms:
            return
        try:
            async with self._taking:
                newest = await self._keep_recent(now_ms)
        except KafkaError as error:
            self._due_ms = self._parts.clock.now_ms() + min(RETRY_MS, self._interval_ms)
            if self.is_late:
                age = in_words(int(self.age_s * 1000))
                self._health.failed(WHAT, StoreError(f"there has been none for {age}: {error}"))
            else:
                logger.info("the snapshot of the metadata is put off: %s", error)
        else:
            self._due_ms = newest.taken_ms + self._interval_ms
            if newest.log_index < self._wanted_index:
                self.store_soon()
            self._health.worked(WHAT)

    async def store_last(self) -> None:
        """Take a snapshot at shutdown. Every node does this, as the controller may be gone. Raises KafkaError."""
        if self._interval_ms:
            async with self._taking:
                kept = await snapshots_in(self._bucket, await self._claim.folder())
                await self._store_snapshot(kept, self._parts.clock.now_ms(), wait_s=0)

    async def _keep_recent(self, now_ms: int) -> SnapshotName:
        """Take a snapshot unless the store has a recent one. Returns the newest snapshot. Raises KafkaError."""
        await self._claim.check()
        kept = await snapshots_in(self._bucket, await self._claim.folder())
        if kept:
            if not is_ahead(kept[-1].taken_ms, now_ms):
                self._newest_ms = kept[-1].taken_ms
            if 0 <= now_ms - kept[-1].taken_ms < self._interval_ms and kept[-1].log_index >= self._wanted_index:
                return kept[-1]
        if self._sealed_ms is None or not 0 <= now_ms - self._sealed_ms < self._interval_ms:
            await self._seal_offsets()  # not for each retry, or small segments would pile up
            self._sealed_ms = now_ms
        name = await self._store_snapshot(
            kept, self._sealed_ms, min(UPLOADS_WAIT_S, max(self._interval_ms, EARLY_MS) / 1000)
        )
        self._sealed_ms, self._newest_ms = None, name.taken_ms
        expired = expired_among([*kept, name], self._parts.settings.remote_snapshot_count, self._interval_ms)
        try:
            await self._claim.delete([each.key for each in expired], name.log_index)
        except StoreError as error:
            self._health.failed(EXPIRY, error, self._interval_ms / 1000)
        else:
            self._health.worked(EXPIRY)
        return name

    async def _store_snapshot(self, kept: list[SnapshotName], taken_ms: int, wait_s: float) -> SnapshotName:
        """Store a snapshot, and read it back, because older ones will be deleted in its favour. Raises KafkaError."""
        slicer = self._parts.slicer
        try:
            await self._copy_compacted(kept, wait_s)
            image, named_index = await slicer.run(self._copy_image())
            folder, lineage = await self._claim.confirm(image.applied_index), self._image.store_lineage
            if folder != image.store.folder or (kept and kept[-1].folder != folder):
                raise StoreError("the cluster's folder has changed meanwhile")
            description = Description(
                lineage.writer, kept[-1].key if kept else "", lineage.former_folder, decode_origins(lineage.origins),
                topic_defaults(self._parts.settings),
            )  # fmt: skip
            name = SnapshotName(folder, image.applied_index, taken_ms)
            self._claim.record_created(name.key)
            encoded = await slicer.run(image.snapshot_in_steps())
            size_bytes, pieces = await slicer.run(
                encode_snapshot(partial(_keys_of, self._chains.values()), encoded, description)
            )
            await write_snapshot(self._bucket, name, size_bytes, pieces, slicer)
            is_all_own = await self._read_back(name)
        finally:
            self._chains = {}
        if named_index > self._image.store.snapshot_index:
            await self._record(named_index)
        self._old_folders.follow(folder, is_all_own=is_all_own, is_first=not kept)
        return name

    async def _read_back(self, name: SnapshotName) -> bool:
        """Verify a new snapshot. Returns whether all its objects are in the cluster's own folder."""
        are_own: set[bool] = set()

        def check(keys: list[str]) -> None:
            are_own.update(is_in_folder(key, name.folder) for key in keys)

        try:
            await read_snapshot(self._bucket, name, self._parts.slicer, check)
        except DamagedObject:  # Delete the damaged snapshot, or it would postpone the next attempt.
            await self._claim.delete([name.key], name.log_index)
            raise
        return False not in are_own

    async def _record(self, named_index: int) -> None:
        """Tell the leaders that their tails count now. If that fails, the next snapshot does it."""
        try:
            async with asyncio.timeout(RECORD_S):
                await self._parts.proposer.propose(RecordSnapshot(index=named_index))
        except (TimeoutError, KafkaError) as error:
            logger.info("the snapshot is stored, but the nodes may not know yet: %s", str(error) or "no answer")

    async def _seal_offsets(self) -> None:
        for name in (OFFSETS_TOPIC, SCHEMAS_TOPIC):
            await self._seal_state(name)

    async def _seal_state(self, name: str) -> None:
        """Seal the open segments of a coordinator's topic. ``remote.storage.seal.ms`` doesn't apply to such topics."""
        topic = self._image.topics_by_name.get(name)
        if topic is None or not ((config := self._log_config(topic)).is_stored and config.is_reserved):
            return
        for some in batches(range(len(topic.partitions)), SEALS_AT_ONCE):
            seals = [self._rollovers.roll_over(topic.id, index, reason=RolloverReason.AGE) for index in some]
            for index, error in zip(some, await asyncio.gather(*seals, return_exceptions=True), strict=True):
                if isinstance(error, KafkaError):
                    logger.warning("the snapshot lacks the latest commits in %s-%d: %s", name, index, error)
                elif error is not None:
                    raise error

    async def _copy_compacted(self, kept: list[SnapshotName], wait_s: float) -> None:
        slicer, until_s = self._parts.slicer, self._parts.clock.monotonic() + wait_s
        while (awaited := await slicer.run(self._copy_stored())) and self._parts.clock.monotonic() < until_s:  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
        if not awaited:
            return
        last = await self._last_image(kept)
        async for topic_id, index in slicer.each(awaited):
            topic, before = self._image.topics.get(topic_id), last.topics.get(topic_id)
            if topic is not None and before is not None and index < len(before.partitions):
                chain = self._chain(topic_id, index, topic.partitions[index])
                if was_merged_since(chain, before.partitions[index]):  # a restore finds later objects by their keys
                    self._chains[topic_id, index] = before.partitions[index]
                    continue
                chain.sealed = with_earlier(chain, before.partitions[index].sealed)
                chain.tails = earlier_tails(chain, before.partitions[index])

    async def _last_image(self, kept: list[SnapshotName]) -> ClusterImage:
        """The image in the newest readable snapshot, or an empty image if there is none."""
        image = ClusterImage()
        for name in reversed(kept):
            with suppress(ObjectMissing, DamagedObject, UnreadableSnapshot):  # the sweeper reports it
                content = await read_snapshot(self._bucket, name, self._parts.slicer)
                await self._parts.slicer.run(image.load_in_steps(content.image()))
                break
        return image

    def _copy_stored(self) -> Steps[list[PartitionKey]]:
        """Copy the chains of the compacted partitions that are fully uploaded. Returns the remaining partitions."""
        awaited = []
        for topic in list(self._image.topics.values()):
            config = self._log_config(topic)
            for index, partition in enumerate(topic.partitions if config.is_stored and config.compaction else ()):
                if (topic.id, index) in self._chains:
                    continue
                if all(each.stored_key or not each.size_bytes for each in reversed(partition.sealed)):
                    self._chain(topic.id, index, partition)
                else:
                    awaited.append((topic.id, index))
                yield
            yield
        return awaited

    def _chain(self, topic_id: bytes, index: int, partition: PartitionImage) -> PartitionImage:
        if (topic_id, index) not in self._chains:
            self._chains[topic_id, index] = replace(partition, sealed=partition.sealed[:])
        return self._chains[topic_id, index]

    def _copy_image(self) -> Steps[tuple[ClusterImage, int]]:
        """Copy the metadata just deeply enough to save it while further commands are applied.

        Also returns the index for `RecordSnapshot`, up to which the copy has the tails of all open segments.
        """
        image, newest, limit = copy.copy(self._image), 0, self._image.applied_index
        for owner in (image, *(_copy_attribute(image, name) for name in ("acls", "users"))):
            for name, value in vars(owner).items():
                if isinstance(value, dict | set):
                    _copy_attribute(owner, name)
        for topic in list(image.topics.values()):
            partitions = []
            for index, partition in enumerate(topic.partitions):
                partitions.append(chain := self._chain(topic.id, index, partition))
                tails = of_segment(partition.tails, partition.open.id)
                if chain.open.id == partition.open.id:  # a compacted partition's chain may be from an earlier moment
                    chain.tails = (*(each for each in chain.tails if each.segment_id != chain.open.id), *tails)
                elif tails:
                    limit = 0
                newest = max([newest, *(each.recorded_at for each in tails)])
                yield
            image.topics[topic.id] = replace(topic, partitions=partitions)
        # Use the latest index: the copied segments may refer to entries that were applied during the copy.
        image.applied_index = self._image.applied_index
        return image, min(newest, limit)

    async def unprotected(self, keys: list[str]) -> list[str]:
        """Those keys that no snapshot refers to, not even one of another cluster. Raises StoreError."""
        if not keys:
            return []
        slicer, folder = self._parts.slicer, self._image.store.folder
        left = {hash(key): key async for key in slicer.each(keys)}
        # Read `_chains` before listing the store. A snapshot that finishes in between is then seen at least once.
        async for some in slicer.each(_keys_of(list(self._chains.values()))):
            for key in some:
                left.pop(hash(key), None)
        names = [name for some in (await snapshots_by_folder(self._bucket)).values() for name in some]
        self._named = {name: self._named[name] for name in names if name in self._named}
        for name in names:
            if name not in self._named and (found := await self._keys_in(name, folder)) is not None:
                self._named[name] = found
            async for hashes in slicer.each(batches(self._named.get(name, ()), KEYS_PER_STEP)):
                for each in left.keys() & hashes:
                    del left[each]
        return list(left.values())

    async def _keys_in(self, name: SnapshotName, folder: str) -> array[int] | None:
        """The hashes of a snapshot's keys in ``folder``. None if it is unreadable, and then the next sweep retries."""
        hashes = array("q")

        def keep(keys: list[str]) -> None:
            hashes.extend(hash(key) for key in keys if is_in_folder(key, folder))

        try:
            await read_snapshot(self._bucket, name, self._parts.slicer, keep)
        except ObjectArchived:
            raise
        except ObjectMissing:  # it has just expired
            return None
        except DamagedObject as error:
            logger.error("%s. Nothing can be restored from it", error)
            return None
        return hashes


def expired_among(names: list[SnapshotName], count: int, interval_ms: int) -> list[SnapshotName]:
    """The snapshots to delete, so that ``count`` stay.

    The kept snapshots are at least an interval apart, except for the newest. So a burst of early snapshots doesn't push
    out the older history.
    """
    spaced: list[SnapshotName] = []
    for name in names[:-1]:
        if not (spaced and 0 <= name.taken_ms - spaced[-1].taken_ms < interval_ms):
            spaced.append(name)
    staying = {*[*spaced, names[-1]][-count:], max(names)}
    return [name for name in names if name not in staying]


def was_merged_since(partition: PartitionImage, earlier: PartitionImage) -> bool:
    """Whether a segment has other bounds than in an earlier snapshot, so that the two chains can't be combined."""
    known = {(each.id, each.first_offset) for each in earlier.sealed}
    return any(each.epochs and (each.id, each.first_offset) not in known for each in partition.sealed)


def with_earlier(partition: PartitionImage, earlier: list[SealedSegment]) -> list[SealedSegment]:
    """The chain of a compacted partition with pending uploads, using the segments of the ``earlier`` snapshot."""
    by_id = {each.id: each for each in partition.sealed}
    for old in earlier:
        now = by_id.get(old.id)
        is_current = now is not None and now.stored_key and now.generation == old.generation
        if old.stored_key and not is_current and old.end_offset > partition.log_start_offset:
            by_id[old.id] = old
    return [by_id[each] for each in sorted(by_id)]


def earlier_tails(partition: PartitionImage, earlier: PartitionImage) -> tuple[Tail, ...]:
    """The tails for such a chain. They stand for the segments that were compacted since, and have no object now."""
    sealed, own = partition.sealed, {each.segment_id for each in partition.tails}

    def is_needed(tail: Tail) -> bool:
        place = bisect_right(sealed, tail.first_offset, key=attrgetter("end_offset"))
        now = sealed[place] if place < len(sealed) else None
        if now is not None and now.first_offset <= tail.first_offset:
            return not now.stored_key and tail.end_offset <= now.end_offset
        return tail.end_offset <= (now or partition.open).first_offset

    kept = [each for each in earlier.tails if each.segment_id not in own and is_needed(each)]
    return tuple(sorted([*kept, *partition.tails], key=attrgetter("segment_id", "position")))


def _keys_of(partitions: Iterable[PartitionImage]) -> Iterator[list[str]]:
    return ([each.stored_key for each in page] for partition in partitions for page in objects_of(partition))


def _copy_attribute(owner: object, name: str) -> object:
    copied = copy.copy(getattr(owner, name))
    setattr(owner, name, copied)
    return copied
