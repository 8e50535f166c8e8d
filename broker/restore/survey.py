"""Finds which data a restore can recover from the object store, and which is missing. It changes nothing there.

A restore and ``walrusmq store check`` both use `Survey`, so the check predicts what the restore would do.
"""

import asyncio
import logging
from collections.abc import Collection, Container, Iterable
from itertools import groupby
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.broker.metadata.store_claim import SEGMENTS, TAILS, begun_at
from walrusmq.broker.metadata.topics import INTERNAL_TOPICS, OFFSETS_TOPIC
from walrusmq.broker.migrations.old_snapshots import find_unlisted
from walrusmq.broker.object_store.bucket import StoreError, Throttled
from walrusmq.broker.object_store.lineage import StalePartition
from walrusmq.broker.object_store.old_folders import last_upload_in
from walrusmq.broker.object_store.snapshot_objects import in_words
from walrusmq.broker.object_store.turns import newest_writer
from walrusmq.broker.restore import later_segments, new_image, used_offsets
from walrusmq.broker.restore.first_batches import StoredGroups
from walrusmq.broker.restore.from_tails import seal_at_tails, use_tails
from walrusmq.broker.restore.source import CLOCKS_APART_MS, Source, Sources, dated, utc
from walrusmq.broker.settings.topic_configs import forbids_uploads
from walrusmq.runtime.text.plurals import first_few
from walrusmq.runtime.timing.clocks import is_dated
from walrusmq.segments.segment import place_of

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import PartitionImage, TopicImage
    from walrusmq.broker.object_store.downloads import Downloads
    from walrusmq.broker.restore.later_segments import UnreferencedObject
    from walrusmq.runtime.timing.time_slicer import TimeSlicer
    from walrusmq.segments.segment import SealedSegment

logger = logging.getLogger("walrusmq.restore")

TAILS_LISTING_S = 30.0
"""A restore does without a slower listing of the tails, since its snapshot names all that it needs."""
TABLES_AT_ONCE = 32
OBJECTS_AT_ONCE = 8
"""How many whole objects are verified in parallel. Each keeps a few blocks in memory."""
MAX_NAMED = 10
"""How many topics a line of the report lists."""


class MissingRecords(NamedTuple):
    """Records that the old cluster had sealed or uploaded, but that can't be restored."""

    what: str
    why: str
    is_unreadable: bool = False
    """Whether the records were uploaded, and their object is now missing or corrupt."""

    def __str__(self) -> str:
        return f"{self.what}: {self.why}"


class Survey:
    """Compares a snapshot with the objects in the store, and adds the segments that were stored after it.

    After `run`, the restored metadata (`source.image`) has only segments that can be read, and `missing` lists the
    others.
    """

    def __init__(
        self, source: Source, downloads: Downloads, slicer: TimeSlicer, *, reads_all: bool, is_exact: bool = False
    ) -> None:
        """With ``reads_all``, every object is verified in full.

        Otherwise only the objects of ``__consumer_offsets`` are verified in full, and only the index of the others.
        With ``is_exact``, the segments that were sealed after the snapshot are left out.
        """
        self.source = source
        self._image = source.image
        self._downloads = downloads
        self._slicer = slicer
        self._reads_all = reads_all
        self.is_exact = is_exact

        self.missing: list[MissingRecords] = []
        described = source.description
        listed = described.stale_partitions if described else None
        self._lists_stale = listed is not None
        self.stale: dict[tuple[str, int], StalePartition] = {
            (stale.topic, stale.partition): stale for stale in listed or ()
        }
        """The partitions that are older than the snapshot, by topic and index. `missing` has them too."""

        self.unstored = described.unstored if described else ()
        """See `Description.unstored`. `missing` has them too."""
        why = "a node stopped before it could make sure of their upload"
        self.missing += [MissingRecords(f"the latest records of {name}", why) for name in self.unstored]

        self.groups: list[StoredGroups] = []
        """The groups in each partition of ``__consumer_offsets``."""
        self.later_segments = 0
        self._lacking_tombstones: list[str] = []
        """The partitions whose later segments may have lost tombstones to compaction."""
        self.last_upload = -1
        """The index of the metadata log at which the newest upload began. The survey may have missed later ones."""
        self.ends = used_offsets.known_ends(source.image)
        self._is_from_last_stop = False
        """Whether the snapshot is from a stop of the whole cluster, which doesn't seem to have run since."""
        self._dropped: Collection[bytes] = ()
        """The ids of the internal topics that are never restored."""

    async def run(self, sources: Sources) -> None:
        """Fit the image to what the store holds, note what is missing, and load the groups. Raises StoreError."""
        image = self._image
        self._dropped = new_image.drop_transactions(image)
        self.stale = {key: stale for key, stale in self.stale.items() if stale.topic in image.topics_by_name}
        self.last_upload = await self._find_last_upload()
        if self.is_exact:  # the old folder keeps the later uploads to itself
            self.last_upload = min(self.last_upload, self.source.name.log_index)
        self._is_from_last_stop = await self._has_not_run_again(sources)

        named = [
            (topic, segment) for topic, _, chain in image.partitions() for segment in chain.sealed if segment.stored_key
        ]
        faults = await self._faults_among(named)
        await self._add_later({segment.stored_key for _, segment in named}, faults, sources)

        tails = [(topic, tail) for topic, _, chain in image.partitions() for tail in use_tails(chain, faults)]
        faults |= await self._faults_among((topic, tail) for topic, tail in tails if tail.stored_key)

        async for topic, index, partition in self._slicer.each(image.partitions()):
            self._record_stale(topic, index, partition, faults)
            self._record_missing(topic, index, partition, faults)
            new_image.keep_stored(partition, faults)

        if offsets := image.topics_by_name.get(OFFSETS_TOPIC):
            for partition in offsets.partitions:
                groups = StoredGroups()
                await groups.load(partition, self._downloads, self._slicer)
                self.groups.append(groups)

    def has_ended(self, topic: TopicImage, index: int) -> bool:
        """Whether the old cluster has acknowledged nothing in a partition beyond its offset in `ends`."""
        is_named = any(name == f"{topic.name}-{index}" or " " in name for name in self.unstored)  # or "any partition"
        is_behind = is_named or (topic.name, index) in self.stale or not self._is_stored(topic)
        return self._is_from_last_stop and not is_behind

    def _is_stored(self, topic: TopicImage) -> bool:
        is_off = self._configs_of(topic).get("remote.storage.enable", "").lower() == "false"
        return (topic.name == OFFSETS_TOPIC or not is_off) and not forbids_uploads(topic.configs)

    async def _has_not_run_again(self, sources: Sources) -> bool:
        """Each start of a node takes a turn. Raises StoreError."""
        name, _, description, _ = self.source
        if description is None or not description.is_final or name != sources.by_folder[name.folder][-1]:
            return False
        return await newest_writer(self._downloads.bucket_at(""), name.folder) in ("", description.writer)

    async def _find_last_upload(self) -> int:
        """A result that is too low only makes a later restore ask which cluster is meant. Raises StoreError."""
        bucket = self._downloads.bucket_at("")
        name = self.source.name
        last_segment = await last_upload_in(bucket, name.folder, [SEGMENTS])

        try:
            async with asyncio.timeout(TAILS_LISTING_S):
                last_tail = await last_upload_in(bucket, name.folder, [TAILS])
        except (TimeoutError, StoreError) as error:
            logger.warning("the tails can't be listed, which costs no records: %s", str(error) or "it takes too long")
            last_tail = name.log_index
        return max(last_segment, last_tail)

    async def _faults_among(self, named: Iterable[tuple[TopicImage, SealedSegment]]) -> dict[str, StoreError]:
        """Check the segments' objects, and return the errors by key. Raises StoreError if the whole store fails."""
        faults = {}
        left = iter(named)

        async def read_some() -> None:
            for topic, segment in left:
                is_read_whole = self._reads_all or topic.name == OFFSETS_TOPIC
                try:
                    if is_read_whole:
                        await self._downloads.verify(segment)
                    else:
                        await self._downloads.read_table(segment)
                except StoreError as error:
                    faults[segment.stored_key] = await self._own_fault(error)

        try:
            async with asyncio.TaskGroup() as readers:
                for _ in range(OBJECTS_AT_ONCE if self._reads_all else TABLES_AT_ONCE):
                    readers.create_task(read_some())
        except ExceptionGroup as failures:
            raise failures.exceptions[0] from None
        return faults

    async def _own_fault(self, error: StoreError) -> StoreError:
        """Return the error if it concerns only one object. Raises StoreError if the whole store fails."""
        if isinstance(error, Throttled):
            raise error
        if type(error) is StoreError:
            await self._downloads.bucket_at("").size_of(self.source.name.key)
        return error

    async def _add_later(self, named: set[str], faults: Collection[str], sources: Sources) -> None:
        """Add the objects that were uploaded after the snapshot.

        If the user chose the snapshot, only the segments that were sealed by its time are added. Later committed
        offsets are never added, because they may be newer than the records.
        """
        image = self._image
        name = self.source.name
        is_newest = not self.is_exact and self.source.passed == sources.by_folder[name.folder][-1]
        shared_ms = sources.shared_until_ms(name)

        unnamed = await later_segments.unnamed_objects(self._downloads.bucket_at(""), name.folder, named)
        for (topic_id, index), objects in unnamed.items():
            topic = image.topics.get(topic_id)
            if topic is not None and index < len(topic.partitions):
                partition = topic.partitions[index]
                own = [found for found in objects if found.modified_ms > shared_ms]
                if not self._lists_stale and (stale := find_unlisted(self.source, topic, index, own)):
                    self.stale[topic.name, index] = stale

                await self._repair(partition, own, faults)

                later = [found for found in objects if found.segment_id >= partition.open.id]
                if topic.name == OFFSETS_TOPIC:
                    later = []
                elif not is_newest:
                    is_stale = (topic.name, index) in self.stale
                    later = [found for found in later if is_stale and begun_at(found.key) <= name.log_index]
                if any(found.modified_ms <= shared_ms for found in later):
                    why = "they were stored after the snapshot, by this cluster or by a copy of it"
                    self.missing.append(MissingRecords(f"later segments of {topic.name}-{index}", why))

                own_later = [found for found in later if found.modified_ms > shared_ms]
                await self._continue(topic, index, own_later, faults)
                if self._may_lack_tombstones(topic, partition, own_later):
                    self._lacking_tombstones.append(f"{topic.name}-{index}")
                continue

            is_new = any(begun_at(found.key) > name.log_index for found in objects)
            if is_newest and is_new and topic_id not in self._dropped:
                why = "its topic or partition is newer than the snapshot"
                self.missing.append(MissingRecords(objects[0].key.rpartition("/")[0], why))

    def _may_lack_tombstones(
        self, topic: TopicImage, partition: PartitionImage, later: Iterable[UnreferencedObject]
    ) -> bool:
        """Whether the partition uses an object that was compacted ``delete.retention.ms`` after the snapshot."""
        compacted_keys = self._compacted_late(topic, later)
        return any(segment.stored_key in compacted_keys for segment in partition.sealed)

    def _compacted_late(self, topic: TopicImage, later: Iterable[UnreferencedObject]) -> set[str]:
        """The keys of the objects that may lack tombstones and markers which were written after the snapshot."""
        retention_ms = int(self._configs_of(topic).get("delete.retention.ms", 0))
        expiry_ms = self.source.name.taken_ms + retention_ms - CLOCKS_APART_MS
        return {found.key for found in later if found.generation and found.modified_ms >= expiry_ms}

    def _configs_of(self, topic: TopicImage) -> dict[str, str]:
        """The topic's configs, and the old nodes' defaults if the snapshot has them."""
        described = self.source.description
        defaults = described.topic_defaults if described else {}
        return {**defaults, **topic.configs}

    async def _repair(
        self, partition: PartitionImage, objects: Iterable[UnreferencedObject], faults: Collection[str]
    ) -> None:
        """Use newer objects for the snapshot's sealed segments that have no object, or an unreadable object."""
        for unnamed in objects:
            if (place := place_of(partition.sealed, unnamed.segment_id)) is None:
                continue

            old = partition.sealed[place]
            if unnamed.generation >= old.generation and (not old.stored_key or old.stored_key in faults):
                try:
                    new = await later_segments.stored_as(self._downloads, old, unnamed)
                except StoreError as error:
                    await self._own_fault(error)  # the segment is listed as missing
                else:
                    partition.sealed[place] = new
                    self._record_use(new)

            await self._use_merged(partition, [unnamed], faults, has_all_markers=False)

    async def _use_merged(
        self,
        partition: PartitionImage,
        objects: Iterable[UnreferencedObject],
        faults: Collection[str],
        has_all_markers: bool,
    ) -> None:
        for unnamed in objects:  # a later generation may reach further back
            try:
                if await later_segments.use_merged(self._downloads, partition, unnamed, faults, has_all_markers):
                    self._record_use(next(segment for segment in partition.sealed if segment.id == unnamed.segment_id))
            except StoreError as error:
                await self._own_fault(error)

    def _record_use(self, segment: SealedSegment) -> None:
        """The cluster had come as far as this object shows."""
        self._image.applied_index = max(self._image.applied_index, begun_at(segment.stored_key))

    async def _continue(
        self, topic: TopicImage, index: int, later: Collection[UnreferencedObject], faults: Collection[str]
    ) -> None:
        partition = topic.partitions[index]
        bucket = self._downloads.bucket_at("")

        # If a marker has expired, the next one is another transaction's. So what is open before a gap stays aborted.
        has_all_markers = not self._compacted_late(topic, later)

        for segment_id, alike in groupby(later, attrgetter("segment_id")):
            objects = list(alike)
            for unnamed in objects:
                try:
                    segment, still_open = await later_segments.describe(bucket, unnamed, partition.open)
                    await self._downloads.verify(segment)
                    if has_all_markers and seal_at_tails(partition, segment):
                        segment, still_open = await later_segments.describe(bucket, unnamed, partition.open)
                except StoreError as error:
                    fault = await self._own_fault(error)
                else:
                    later_segments.append(partition, segment, still_open)
                    self._record_use(segment)
                    if topic.name not in INTERNAL_TOPICS:
                        self.later_segments += 1
                    break

            await self._use_merged(partition, objects, faults, has_all_markers)
            if partition.open.id <= segment_id:
                self.missing.append(MissingRecords(f"segment {segment_id} of {topic.name}-{index}", str(fault)))

    def _record_stale(self, topic: TopicImage, index: int, partition: PartitionImage, faults: Collection[str]) -> None:
        stale = self.stale.get((topic.name, index))
        if stale is None:
            return

        if _is_gap_recovered(stale, partition, faults):
            del self.stale[topic.name, index]
            return

        behind = in_words(self.source.name.taken_ms - stale.as_of_ms)
        why = (
            f"the snapshot has this partition as of {utc(stale.as_of_ms)}, {behind} before its own time. Later "
            "changes may be missing, and keys that were deleted since may be back"
        )
        self.missing.insert(0, MissingRecords(f"the latest changes of {stale}", why))

    def _record_missing(
        self, topic: TopicImage, index: int, partition: PartitionImage, faults: dict[str, StoreError]
    ) -> None:
        is_stored = self._is_stored(topic)
        for segment in partition.sealed:
            is_unreadable = segment.stored_key in faults
            if is_unreadable or (is_stored and segment.size_bytes and not segment.stored_key):
                what = f"offsets {segment.first_offset} to {segment.end_offset - 1} of {topic.name}-{index}"
                self.missing.append(
                    MissingRecords(what, str(faults.get(segment.stored_key, "never stored")), is_unreadable)
                )

    def counts(self) -> dict[str, int]:
        """How many topics, segments, users and so on the restore recovers.

        Of deleted topics, only the segments and their bytes count.
        """
        image = self._image
        topics = self._topics()
        live = [topic for topic in topics if not topic.is_hidden]
        segments = [segment for topic in topics for partition in topic.partitions for segment in partition.sealed]
        return {
            "topics": len(live),
            "partitions": sum(len(topic.partitions) for topic in live),
            "segments": len(segments),
            "bytes": sum(segment.size_bytes for segment in segments),
            "groups": sum(len(groups.offsets) for groups in self.groups),
            "users": len(image.users.by_name),
            "ACLs": len(image.acls.rules),
            "quotas": len(image.quotas),
        }

    def summary(self, now_ms: int) -> str:
        counts = [f"{what} {count:,}" for what, count in self.counts().items()]
        if deleted := sum(topic.is_hidden for topic in self._topics()):
            counts.append(f"deleted topics {deleted:,}")
        return f"its snapshot of {dated(self.source.name.taken_ms, now_ms)}: {', '.join(counts)}"

    def recency_lines(self, now_ms: int) -> list[str]:
        """The lines of the report that say how recent the restored records are."""
        topics = self._topics()
        times = (segment.max_timestamp for topic in topics for chain in topic.partitions for segment in chain.sealed)
        dated_times = (time_ms for time_ms in times if is_dated(time_ms, now_ms))
        newest_ms = min(max(dated_times, default=-1), now_ms)

        lines = []
        if newest_ms >= 0:
            lines.append(f"the newest record is from {utc(newest_ms)} ({in_words(now_ms - newest_ms)} old)")
        described = self.source.description
        if described and described.is_backup:
            lines.append("this is a backup, so it lacks whatever the cluster has taken since the snapshot")
        elif described and described.is_final:
            lines.append(
                "the snapshot is from a clean stop of the whole cluster. If the cluster has run again since, later "
                "records may be lost: only the nodes' logs tell"
            )
        else:
            lines.append(
                "the snapshot isn't from a clean stop of the whole cluster, so later records may be lost. If the "
                "cluster was stopped, keep its disks, and read the nodes' logs"
            )
        if self.later_segments:
            lines.append(f"segments that were stored after the snapshot, and come back too: {self.later_segments:,}")
        if named := first_few(sorted(self._lacking_tombstones), MAX_NAMED):
            lines.append(
                f"keys that were deleted after the snapshot may be back in {named}: "
                "compaction may have removed their tombstones"
            )
        if empty := [topic.name for topic in topics if not any(chain.sealed for chain in topic.partitions)]:
            lines.append(f"these topics had no stored segment, and are empty: {first_few(sorted(empty), MAX_NAMED)}")
        return lines

    def _topics(self) -> list[TopicImage]:
        return [topic for topic in self._image.topics.values() if topic.name not in INTERNAL_TOPICS]


def _is_gap_recovered(stale: StalePartition, partition: PartitionImage, unreadable: Container[str]) -> bool:
    """Whether the restore has found all that the snapshot lacks, in segments that compaction hasn't changed."""
    offset = stale.first_offset
    for segment in partition.sealed:
        if segment.end_offset <= offset or offset >= stale.end_offset:
            continue

        is_readable = segment.stored_key and segment.stored_key not in unreadable
        if segment.generation or segment.first_offset > offset or not is_readable:
            return False
        offset = segment.end_offset
    return offset >= stale.end_offset
