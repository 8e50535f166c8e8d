"""Stores snapshots of the metadata in the object store, for restores. The controller does this at intervals.

It first seals the segments with committed offsets, so that they are uploaded. It then copies each partition's list of
segments (its *chain*). Each chain is consistent in itself, but the chains may be from different moments. Only the
committed offsets are never newer than the records: see ``offset_cuts``.

A compacted partition is copied as ``rewrites`` describes. If its uploads are behind, the snapshot waits for a while,
and then lists it among its ``stale_partitions``.
"""

import asyncio
import copy
import logging
from array import array
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING

from walrusmq.broker.bucket_interface import Bucket
from walrusmq.broker.metadata.acls import ChangeAcls
from walrusmq.broker.metadata.commands import CreateTopic, RecordSnapshot, RecordTails
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.snapshot import UnreadableSnapshot
from walrusmq.broker.metadata.store_claim import ClaimStore, is_in_folder
from walrusmq.broker.metadata.tails import of_segment
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, SCHEMAS_TOPIC
from walrusmq.broker.metadata.users import DeleteCredential, SetCredentials
from walrusmq.broker.object_store.bucket import ObjectArchived, ObjectMissing, StoreError
from walrusmq.broker.object_store.lineage import Description, StalePartition, decode_origins
from walrusmq.broker.object_store.objects import CorruptObject
from walrusmq.broker.object_store.rewrites import Rewrites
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
from walrusmq.broker.object_store.stale_partitions import PreviousSnapshot
from walrusmq.broker.settings.topic_configs import topic_defaults
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.timing.clocks import is_ahead
from walrusmq.runtime.timing.time_slicer import Steps, batches
from walrusmq.segments.rollover_reason import RolloverReason

if TYPE_CHECKING:
    from walrusmq.broker.metadata.changes import MetadataChange
    from walrusmq.broker.metadata.image import PartitionImage
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.object_store.claim import Claim
    from walrusmq.broker.object_store.health import Health
    from walrusmq.broker.object_store.offset_cuts import Cut, OffsetCuts
    from walrusmq.broker.object_store.old_folders import OldFolders
    from walrusmq.broker.partition_services import PartitionServices
    from walrusmq.segments.segment import PartitionKey

logger = logging.getLogger("walrusmq.store")

LONGEST_CHECK_S = 1.0
"""How often a node checks whether it must take a snapshot."""
RETRY_MS = 10_000
UPLOADS_WAIT_S = 20.0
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
MAX_REPORTED = 100
"""How many stale partitions are named in metrics and reports."""
STALE = "keep all partitions up to date"  # in reports, this follows "the object store can't"
EXPIRY = "delete old snapshots"  # in reports, this follows "the object store can't"
OPERATION = "keep a recent snapshot of the metadata"  # in reports, this follows "the object store can't"


@dataclass(slots=True)
class _Copy:
    """The metadata for a snapshot."""

    image: ClusterImage
    tails_limit: int
    """It has the tails of open segments that were recorded up to this index of the metadata log."""
    newest_tail: int = 0
    stale: list[PartitionKey] = field(default_factory=list)
    unrestorable: set[PartitionKey] = field(default_factory=set)
    held_back: list[PartitionKey] = field(default_factory=list)
    """The partitions of ``__consumer_offsets`` that must stay as the previous snapshot has them."""


class Snapshots:
    """Takes the snapshots that a restore begins with, and deletes the expired ones.

    An old snapshot is deleted only after a new snapshot was read back. `find_unprotected_keys` keeps the sweeper from
    deleting the segments of any snapshot, including a snapshot in progress.
    """

    def __init__(
        self,
        parts: NodeParts,
        partitions: PartitionServices,
        bucket: Bucket,
        claim: Claim,
        health: Health,
        old_folders: OldFolders,
        rewrites: Rewrites,
        cuts: OffsetCuts,
    ) -> None:
        self._parts = parts
        self._image = parts.image
        self._log_config = partitions.led.log_config
        self._rollovers = partitions.requested_rollovers
        self._bucket = bucket
        self._claim = claim
        self._health = health
        self._rewrites = rewrites
        self._cuts = cuts

        self._stale: Sequence[StalePartition] = ()
        """The stale partitions of the snapshot `_described`, oldest first."""
        self._is_final = False
        """Whether that snapshot is from a stop of the whole cluster."""
        self._described: SnapshotName | None = None
        self._newest_ms: int | None = None
        """When the newest snapshot was taken, as far as the controller knows. None on other nodes."""
        self._seen_ms: int | None = None
        """The same on another node. As the next controller, it may not reach the store to find out."""
        self._looked_ms = 0
        """When such a node last listed the snapshots."""
        self._due_ms = 0

        self._sealed_ms: int | None = None
        """When the segments with committed offsets were sealed, for a snapshot that isn't stored yet."""
        self._unsealed: dict[PartitionKey, int] = {}
        """The ids of the segments among those that couldn't be sealed."""

        self._chains: dict[PartitionKey, PartitionImage] = {}
        """The partitions of the snapshot that is being taken."""
        self._named: dict[SnapshotName, array[int]] = {}
        """The hashes of each known snapshot's keys in this cluster's folder. A collision only keeps an object."""
        self._old_folders = old_folders
        self._wanted_index = 0
        """A snapshot is taken early unless the newest snapshot includes this index of the metadata log."""
        self._taking = asyncio.Lock()

    def follow(self, change: MetadataChange) -> None:
        """Request an early snapshot if a restore from the newest one would be wrong in a way that matters."""
        match command := change.command:
            case RecordTails() if change.result:  # the newest snapshot names a tail that is lost
                self.store_soon()
            case ClaimStore() if command.folder:  # the new folder has no snapshot
                self.store_soon()
            case CreateTopic() if command.name == SCHEMAS_TOPIC:  # a restore finds only the topics of a snapshot
                self.store_soon()
            case SetCredentials() | DeleteCredential() | ChangeAcls():
                self.store_soon()

    def store_soon(self) -> None:
        """Request a snapshot within `EARLY_MS`."""
        self._wanted_index = self._image.applied_index
        self._due_ms = min(self._due_ms, self._parts.clock.now_ms() + EARLY_MS)

    def look_again(self) -> None:
        """Check the newest snapshot at the next call of `store_if_due`. It may say that the cluster has stopped."""
        self._due_ms = 0

    def check_s(self) -> float:
        return min(max(self._interval_ms / 4000, POLL_S), LONGEST_CHECK_S) if self._interval_ms else LONGEST_CHECK_S

    @property
    def age_s(self) -> float:
        """The age of the newest snapshot's oldest partition. 0 unless this is the controller, and snapshots are on."""
        if self._newest_ms is None:
            return 0
        return self._age_s(min([self._newest_ms, *(stale.as_of_ms for stale in self._stale[:1])]))

    def stale_ages_s(self) -> dict[tuple[str, ...], float]:
        """The ages of the partitions that are older than the newest snapshot, by topic and index, oldest first."""
        return {
            (stale.topic, str(stale.partition)): self._age_s(stale.as_of_ms) for stale in self._stale[:MAX_REPORTED]
        }

    def _age_s(self, time_ms: int) -> float:
        return max(0, self._parts.clock.now_ms() - time_ms) / 1000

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
            self._resign()
            await self._cuts.forget()
            await self._look_for_newest(now_ms)
            return

        self._watch_stale()
        if self._newest_ms is None:
            self._newest_ms = self._seen_ms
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
                age = in_words(now_ms - self._newest_ms)
                self._health.failed(OPERATION, StoreError(f"there has been none for {age}: {error}"))
            else:
                logger.info("the snapshot of the metadata is put off: %s", error)
        else:
            self._due_ms = newest.taken_ms + self._interval_ms
            if newest.log_index < self._wanted_index:
                self.store_soon()
            self._health.worked(OPERATION)

    async def _look_for_newest(self, now_ms: int) -> None:
        """Note the time of the newest snapshot, once in each interval."""
        folder = self._image.store.folder
        if not (folder and self._interval_ms) or 0 <= now_ms - self._looked_ms < self._interval_ms:
            return

        self._looked_ms = now_ms
        try:
            kept = await snapshots_in(self._bucket, folder)
        except StoreError as error:  # the claim reports a store that fails
            logger.debug("the snapshots can't be listed: %s", error)
        else:
            self._seen_ms = kept[-1].taken_ms if kept else None

    def _resign(self) -> None:
        self._seen_ms = self._newest_ms or self._seen_ms
        self._newest_ms = None
        self._sealed_ms = None
        self._due_ms = 0
        self._unsealed = {}
        self._described = None
        self._stale = ()
        self._is_final = False
        self._health.worked(OPERATION)
        self._health.worked(STALE)

    def _watch_stale(self) -> None:
        """Report the stale partitions once they are late. Take a snapshot early if the oldest have caught up."""
        if self._stale and self.is_late:
            age = in_words(int(self.age_s * 1000))
            why = f"the newest snapshot has stale partitions ({len(self._stale)}), which are up to {age} old"
            self._health.failed(STALE, StoreError(why), where=f"the oldest is {self._stale[0]}")
        else:
            self._health.worked(STALE)

        is_requested = self._described is not None and self._wanted_index > self._described.log_index
        if self._stale and not is_requested and all(map(self._has_caught_up, self._stale[:MAX_REPORTED])):
            self.store_soon()

    def _has_caught_up(self, stale: StalePartition) -> bool:
        topic = self._image.topics_by_name.get(stale.topic)
        if topic is None or stale.partition >= len(topic.partitions):
            return True

        if topic.name == OFFSETS_TOPIC and self._cuts.is_pending:
            return False

        key = topic.id, stale.partition
        is_unsealed = self._is_unsealed(key, topic.partitions[stale.partition])
        return not is_unsealed and self._is_stored_up_to(key, stale.end_offset)

    def _is_unsealed(self, key: PartitionKey, partition: PartitionImage) -> bool:
        return self._unsealed.get(key) == partition.open.id

    def _is_stored_up_to(self, key: PartitionKey, offset: int) -> bool:
        return self._rewrites.is_restorable(key) and self._rewrites.stored_offset(key) >= offset

    async def _read_description(self, name: SnapshotName) -> None:
        """Learn what is in the description of a snapshot that another node has taken. Raises StoreError."""
        if name == self._described:
            return

        with suppress(ObjectMissing, CorruptObject):  # the sweeper reports it
            content = await read_snapshot(self._bucket, name, self._parts.slicer, on_keys=lambda keys: None)
            if content.description is not None:
                self._stale = content.description.stale_partitions or ()
                self._is_final = content.description.is_final
        self._described = name

    async def store_last(self, unstored: Sequence[str] = (), *, is_final: bool = False) -> Sequence[StalePartition]:
        """Take a snapshot at a stop, on any node, and return its stale partitions. Raises KafkaError.

        The arguments are as in `Description`.
        """
        if not self._interval_ms:
            return ()

        async with self._taking:
            kept = await snapshots_in(self._bucket, await self._claim.folder())
            await self._store_snapshot(kept, self._parts.clock.now_ms(), None, unstored=unstored, is_final=is_final)
            return self._stale

    async def amend_newest(self, unstored: Sequence[str]) -> None:
        """Store the newest snapshot again, with these partitions as `Description.unstored`. Raises StoreError.

        It names no other objects, so this takes neither a turn nor a majority.
        """
        slicer = self._parts.slicer
        kept = await snapshots_in(self._bucket, await self._claim.check())
        if not kept or kept[-1].log_index > self._image.applied_index:  # the cluster has gone on without this node
            return

        newest = kept[-1]
        content = await read_snapshot(self._bucket, newest, slicer)
        if content.description is None:
            return

        keys: list[list[str]] = []
        await read_snapshot(self._bucket, newest, slicer, keys.append)
        description = content.description._replace(unstored=sorted({*content.description.unstored, *unstored}))
        size_bytes, pieces = await slicer.run(encode_snapshot(lambda: keys, content.image(), description))
        await write_snapshot(self._bucket, newest._replace(taken_ms=newest.taken_ms + 1), size_bytes, pieces, slicer)

    async def _keep_recent(self, now_ms: int) -> SnapshotName:
        """Take a snapshot unless the store has a recent one. Returns the newest snapshot. Raises KafkaError."""
        await self._claim.check()
        kept = await snapshots_in(self._bucket, await self._claim.folder())
        if kept:
            if not is_ahead(kept[-1].taken_ms, now_ms):
                self._newest_ms = kept[-1].taken_ms
            if 0 <= now_ms - kept[-1].taken_ms < self._interval_ms and kept[-1].log_index >= self._wanted_index:
                await self._read_description(kept[-1])
                if not self._is_final:  # or it would vouch for the next stop too, if that one's snapshot fails
                    return kept[-1]

        if self._sealed_ms is None or not 0 <= now_ms - self._sealed_ms < self._interval_ms:
            await self._seal_offsets()  # not for each retry, or small segments would pile up
            self._sealed_ms = now_ms

        name = await self._store_snapshot(
            kept, self._sealed_ms, min(UPLOADS_WAIT_S, max(self._interval_ms, EARLY_MS) / 1000)
        )
        self._sealed_ms = None
        self._newest_ms = name.taken_ms

        expired = expired_among([*kept, name], self._parts.settings.remote_snapshot_count, self._interval_ms)
        try:
            await self._claim.delete([old.key for old in expired], name.log_index)
        except StoreError as error:
            self._health.failed(EXPIRY, error, self._interval_ms / 1000)
        else:
            self._health.worked(EXPIRY)
        return name

    async def _store_snapshot(
        self,
        kept: list[SnapshotName],
        taken_ms: int,
        wait_s: float | None,
        *,
        unstored: Sequence[str] = (),
        is_final: bool = False,
    ) -> SnapshotName:
        """Store a snapshot, and read it back, because older ones will be deleted in its favour. Raises KafkaError.

        ``wait_s`` is None at a stop, which has done its own waiting.
        """
        slicer = self._parts.slicer
        try:
            due_offsets = await self._await_uploads(wait_s or 0)
            has_all_records = is_final and all(name.startswith(OFFSETS_TOPIC) for name in unstored)
            cut = None
            if self._cuts.are_needed and not has_all_records:
                cut = {} if wait_s is None else await self._cuts.newest_ready(wait_s) or {}

            copied = await slicer.run(self._copy_image(due_offsets, cut))
            copied_ms = self._parts.clock.now_ms()
            # While the cluster goes on, the stop of one node isn't expected to bring newer offsets.
            stale = await self._settle_stale(copied, kept, taken_ms, expects_offsets=is_final or wait_s is not None)

            image = copied.image
            folder = await self._claim.confirm(image.applied_index)
            if folder != image.store.folder or (kept and kept[-1].folder != folder):
                raise StoreError("the cluster's folder has changed meanwhile")

            description = self._describe(kept, stale)._replace(
                unstored=unstored, is_final=is_final, copied_ms=copied_ms
            )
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

        self._described = name
        self._stale = stale
        self._is_final = is_final
        named_index = min(copied.newest_tail, copied.tails_limit)
        if named_index > self._image.store.snapshot_index:
            await self._record(named_index)
        self._old_folders.follow(folder, is_all_own=is_all_own, is_first=not kept)
        return name

    def _describe(self, kept: list[SnapshotName], stale: list[StalePartition]) -> Description:
        lineage = self._image.store_lineage
        return Description(
            writer=lineage.writer,
            parent=kept[-1].key if kept else "",
            former_folder=lineage.former_folder,
            origins=decode_origins(lineage.origins),
            topic_defaults=topic_defaults(self._parts.settings),
            stale_partitions=stale,
        )

    async def _read_back(self, name: SnapshotName) -> bool:
        """Verify a new snapshot. Returns whether all its objects are in the cluster's own folder."""
        are_own: set[bool] = set()

        def check(keys: list[str]) -> None:
            are_own.update(is_in_folder(key, name.folder) for key in keys)

        try:
            await read_snapshot(self._bucket, name, self._parts.slicer, check)
        except CorruptObject:  # Delete the corrupt snapshot, or it would postpone the next attempt.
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
        self._unsealed = {}
        for name in (OFFSETS_TOPIC, SCHEMAS_TOPIC):
            await self._seal_state(name)

    async def _seal_state(self, name: str) -> None:
        """Seal the open segments of a coordinator's topic. ``remote.storage.seal.ms`` doesn't apply to such topics."""
        topic = self._image.topics_by_name.get(name)
        if topic is None or not ((config := self._log_config(topic)).is_stored and config.is_reserved):
            return

        for some in batches(range(len(topic.partitions)), SEALS_AT_ONCE):
            open_ids = {index: topic.partitions[index].open.id for index in some}
            seals = [self._rollovers.roll_over(topic.id, index, reason=RolloverReason.AGE) for index in some]
            for index, error in zip(some, await asyncio.gather(*seals, return_exceptions=True), strict=True):
                if isinstance(error, KafkaError):
                    self._unsealed[topic.id, index] = open_ids[index]
                    logger.warning("the snapshot lacks the latest commits in %s-%d: %s", name, index, error)
                elif error is not None:
                    raise error

    async def _await_uploads(self, wait_s: float) -> dict[PartitionKey, int]:
        """Wait until the store has what the compacted partitions have sealed by now. Returns those offsets."""
        slicer = self._parts.slicer
        until_s = self._parts.clock.monotonic() + wait_s

        offsets = {}
        async for topic in slicer.each(list(self._image.topics.values())):
            config = self._log_config(topic)
            if config.is_stored and config.compaction:
                async for index, partition in slicer.each(enumerate(topic.partitions)):
                    offsets[topic.id, index] = partition.open.first_offset

        async for key, offset in slicer.each(offsets.items()):
            while not self._is_stored_up_to(key, offset) and self._parts.clock.monotonic() < until_s:  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)
        return offsets

    def _copy_image(self, due_offsets: dict[PartitionKey, int], cut: Cut | None) -> Steps[_Copy]:
        """Copy the metadata just deeply enough to save it while further commands are applied.

        With a ``cut``, the committed offsets come from there.
        """
        image = copy.copy(self._image)
        for owner in (image, *(_copy_attribute(image, name) for name in ("acls", "users"))):
            for name, value in vars(owner).items():
                if isinstance(value, dict | set):
                    _copy_attribute(owner, name)

        copied = _Copy(image, tails_limit=image.applied_index)
        for topic in list(image.topics.values()):
            partitions = []
            for index, partition in enumerate(topic.partitions):
                key = topic.id, index
                if cut is not None and topic.name == OFFSETS_TOPIC and key not in cut:
                    copied.held_back.append(key)
                elif self._is_unsealed(key, partition) or not self._is_stored_up_to(key, due_offsets.get(key, 0)):
                    copied.stale.append(key)

                if cut is not None and key in cut:
                    self._chains[key] = cut[key]
                else:
                    self._chains[key] = replace(partition, sealed=self._rewrites.restorable_segments(key, partition))
                    copied.unrestorable.update(() if self._rewrites.is_restorable(key) else [key])
                partitions.append(self._chains[key])
                for tail in of_segment(partition.tails, partition.open.id):
                    copied.newest_tail = max(copied.newest_tail, tail.recorded_at)
                yield
            image.topics[topic.id] = replace(topic, partitions=partitions)

        # Use the latest index: the copied segments may refer to entries that were applied during the copy.
        image.applied_index = self._image.applied_index
        return copied

    async def _settle_stale(
        self, copied: _Copy, kept: list[SnapshotName], taken_ms: int, *, expects_offsets: bool
    ) -> list[StalePartition]:
        """Take some partitions from the previous snapshot. Returns all stale ones, oldest first."""
        if not (copied.stale or copied.held_back):
            return []

        previous = await self._previous(kept, taken_ms)
        stale = []
        async for topic_id, index in self._parts.slicer.each(copied.held_back):
            topic = copied.image.topics[topic_id]
            stored = previous.as_it_was(topic, index)
            if expects_offsets and stored.open.first_offset < topic.partitions[index].open.first_offset:
                stale.append(previous.describe(topic, index, stored))
            topic.partitions[index] = self._chains[topic_id, index] = stored

        async for topic_id, index in self._parts.slicer.each(copied.stale):
            topic = copied.image.topics[topic_id]
            present = topic.partitions[index]
            stored = previous.stand_in(topic, index) if (topic_id, index) in copied.unrestorable else present
            described = previous.describe(topic, index, stored)
            if self._is_unsealed((topic_id, index), present):  # only its leader knows where the open segment ends
                described = described._replace(end_offset=described.end_offset + 1)
            stale.append(described)

            topic.partitions[index] = self._chains[topic_id, index] = stored
            if stored is not present and of_segment(present.tails, present.open.id):
                copied.tails_limit = 0
        return sorted(stale, key=attrgetter("as_of_ms"))

    async def _previous(self, kept: list[SnapshotName], taken_ms: int) -> PreviousSnapshot:
        for name in reversed(kept):
            with suppress(ObjectMissing, CorruptObject, UnreadableSnapshot):  # the sweeper reports it
                content = await read_snapshot(self._bucket, name, self._parts.slicer)
                previous = PreviousSnapshot(min(name.taken_ms, taken_ms))
                await self._parts.slicer.run(previous.image.load_in_steps(content.image()))

                if content.description and (listed := content.description.stale_partitions) is not None:
                    previous.stale = {(stale.topic, stale.partition): stale for stale in listed}
                return previous
        return PreviousSnapshot(taken_ms)

    async def find_unprotected_keys(self, keys: list[str]) -> list[str]:
        """Those keys that no snapshot refers to, not even one of another cluster. Raises StoreError."""
        if not keys:
            return []
        slicer = self._parts.slicer
        folder = self._image.store.folder
        left = {hash(key): key async for key in slicer.each(keys)}
        async for some in slicer.each(self._rewrites.original_keys()):
            for key in some:
                left.pop(hash(key), None)

        # Read `_chains` before listing the store. A snapshot that finishes in between is then seen at least once.
        async for some in slicer.each(_keys_of([*self._chains.values(), *self._cuts.partitions])):
            for key in some:
                left.pop(hash(key), None)

        names = [name for some in (await snapshots_by_folder(self._bucket)).values() for name in some]
        self._named = {name: self._named[name] for name in names if name in self._named}
        for name in names:
            if name not in self._named and (found := await self._keys_in(name, folder)) is not None:
                self._named[name] = found
            async for hashes in slicer.each(batches(self._named.get(name, ()), KEYS_PER_STEP)):
                for key_hash in left.keys() & hashes:
                    del left[key_hash]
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
        except CorruptObject as error:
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


def _keys_of(partitions: Iterable[PartitionImage]) -> Iterator[list[str]]:
    return ([segment.stored_key for segment in page] for partition in partitions for page in objects_of(partition))


def _copy_attribute(owner: object, name: str) -> object:
    copied = copy.copy(getattr(owner, name))
    setattr(owner, name, copied)
    return copied
