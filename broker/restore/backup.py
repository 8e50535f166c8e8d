"""``walrusmq backup``: copies the newest snapshot and its objects to a second store, and deletes older copies there.

The objects keep their keys, so a restore reads a backup like any other store. The snapshot is written last, and lists
every object that it needs. So an interrupted run leaves the earlier snapshots as they were.

Objects are only written or deleted in folders that have the object `MARK`, and never in a cluster's store.
"""

from collections.abc import Collection, Iterable, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.bucket_interface import Bucket
from walrusmq.broker.metadata.store_claim import begun_at
from walrusmq.broker.object_store.bucket import PART_BYTES, BucketMissing, ObjectMissing, StoreError, open_bucket
from walrusmq.broker.object_store.claim import LABEL, OWNER
from walrusmq.broker.object_store.downloads import Downloads
from walrusmq.broker.object_store.objects import CorruptObject
from walrusmq.broker.object_store.old_folders import list_objects
from walrusmq.broker.object_store.snapshot_objects import (
    SnapshotName,
    encode_snapshot,
    read_snapshot,
    snapshots_by_folder,
    write_snapshot,
)
from walrusmq.broker.restore.check import reading
from walrusmq.broker.restore.source import Source, Sources
from walrusmq.broker.restore.survey import OBJECTS_AT_ONCE, Survey
from walrusmq.broker.settings.store_settings import RestoreUrl
from walrusmq.metrics import Metrics
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.runtime.work.tasks import all_of

if TYPE_CHECKING:
    from walrusmq.broker.settings import Settings
    from walrusmq.segments.segment import SealedSegment

MARK = "backup"
ABANDONED_MS = 7 * 86_400_000
"""An object that no snapshot has ever named stays this long, since another run may still be copying."""


class NoBackup(Exception):
    """The backup can't be made. The message says why, and what to do."""


@dataclass(slots=True)
class BackupResult:
    """What a run has done."""

    name: SnapshotName
    topics: int = 0
    """How many the snapshot has."""
    copied_objects: int = 0
    copied_bytes: int = 0
    deleted_snapshots: int = 0
    deleted_objects: int = 0
    faults: list[str] = field(default_factory=list)
    """What a restore from the backup would lack. If there is anything, nothing was deleted."""


async def back_up(settings: Settings, url: str, target_settings: Settings, keep: int | None) -> BackupResult:
    """Copy the store of ``settings`` to ``url``. Raises NoBackup, NotRestorable, StoreError, SettingError."""
    assert settings.remote_storage_url is not None
    store = RestoreUrl.of(settings.remote_storage_url)

    async with reading(store.root, settings) as original:
        sources = Sources(original.bucket_at(""), TimeSlicer())
        await sources.read()
        source = await sources.load(sources.choose(store, settings.ignored_folders))

        target = open_bucket(url, target_settings)
        copies = Downloads(target, partial(open_bucket, settings=target_settings), Metrics("", {}, {}))
        try:
            return await _Backup(source, original, target, copies).run(sources, keep)
        finally:
            await copies.stop()
            await target.close()


class _Backup:
    """One run. It only reads from the cluster's store."""

    def __init__(self, source: Source, original: Downloads, target: Bucket, copies: Downloads) -> None:
        """``original`` reads the cluster's store, and ``copies`` reads ``target``."""
        self._source = source
        self._original = original
        self._target = target
        self._copies = copies
        self._slicer = TimeSlicer()
        self._result = BackupResult(source.name)

    async def run(self, sources: Sources, keep: int | None) -> BackupResult:
        """Copy the snapshot, and keep the cluster's ``keep`` newest ones."""
        source = self._source
        if source.passed != source.name:
            self._result.faults.append(f"the latest changes, since this snapshot can't be read: {source.passed.key}")

        survey = Survey(source, self._original, self._slicer, reads_all=False, is_exact=True)
        await survey.run(sources)
        self._result.topics = survey.counts()["topics"]
        segments = [segment for _, _, partition in source.image.partitions() for segment in partition.sealed]
        keys = {segment.stored_key for segment in segments}
        keys |= await self._keys_in(self._original.bucket_at(""), [source.name])
        if any("://" in key for key in keys):
            raise NoBackup("the cluster is still copying its segments from the store that it was restored from")

        folders = {source.name.folder, *(key.partition("/")[0] for key in keys)}
        await self._mark(folders)
        await self._copy_segments(segments)
        await self._copy_snapshot(sorted(keys))

        await self._check_copy()
        if keep is not None and not self._result.faults:
            await self._delete_old(keep, keys)
        return self._result

    async def _has(self, key: str) -> bool:
        try:
            await self._target.get(key)
        except ObjectMissing, BucketMissing:  # some stores create a bucket at the first write
            return False
        return True

    async def _mark(self, folders: Collection[str]) -> None:
        """Mark the folders as a backup's, unless nodes write there."""
        if await self._has(OWNER) or any([await self._has(f"{folder}/{LABEL}") for folder in folders]):
            raise NoBackup("a cluster stores its segments there. Give the backup a URL of its own")

        for folder in folders:
            if not await self._has(f"{folder}/{MARK}"):
                await self._target.put(f"{folder}/{MARK}", b"walrusmq backup writes and deletes in this folder\n")

    async def _copy_segments(self, segments: Sequence[SealedSegment]) -> None:
        stored = await snapshots_by_folder(self._target)
        verified = await self._keys_in(self._target, stored.get(self._source.name.folder, []))
        left = iter(segments)

        async def copy_some() -> None:
            for segment in left:
                if not await self._has_copy(segment, is_verified=segment.stored_key in verified):
                    with suppress(ObjectMissing, CorruptObject):  # `_check_copy` reports it, and the rest is saved
                        await self._copy(segment)

        await all_of(*(copy_some() for _ in range(OBJECTS_AT_ONCE)))

    async def _has_copy(self, segment: SealedSegment, *, is_verified: bool) -> bool:
        """An interrupted run may have left a copy that it hasn't verified."""
        try:
            await (self._copies.read_table(segment) if is_verified else self._copies.verify(segment))
        except ObjectMissing, CorruptObject:
            return False
        return True

    async def _copy(self, segment: SealedSegment) -> None:
        key = segment.stored_key
        async with aclosing(self._original.parts(segment)) as parts:
            if segment.size_bytes > PART_BYTES:
                await self._target.put_parts(key, parts)
            else:
                await self._target.put(key, b"".join([part async for part in parts]))

        if not await self._copies.is_intact(segment):
            await self._target.delete([key])
            raise StoreError(f"the copy of {key} differs from the original")
        self._result.copied_objects += 1
        self._result.copied_bytes += segment.size_bytes

    async def _copy_snapshot(self, keys: list[str]) -> None:
        name = self._source.name
        with suppress(ObjectMissing):
            if keys and await self._keys_in(self._target, [name]) >= set(keys):
                return

        content = await read_snapshot(self._original.bucket_at(""), name, self._slicer)
        # A backup never learns that a stopped cluster has run again, so a restore must let the offsets jump.
        description = content.description and content.description._replace(is_final=False, is_backup=True)
        size_bytes, pieces = await self._slicer.run(encode_snapshot(lambda: [keys], content.image(), description))
        await write_snapshot(self._target, name, size_bytes, pieces, self._slicer)

    async def _check_copy(self) -> None:
        """Find out what a restore from the copy would lack."""
        sources = Sources(self._copies.bucket_at(""), self._slicer)
        await sources.read()
        copied = await sources.load([self._source.name])
        survey = Survey(copied, self._copies, self._slicer, reads_all=False, is_exact=True)
        await survey.run(sources)
        self._result.faults += map(str, survey.missing)

    async def _delete_old(self, keep: int, own_keys: set[str]) -> None:
        """Delete snapshots before their objects, so that each snapshot that is left is whole."""
        target = self._target
        by_folder = await snapshots_by_folder(target)
        expired = [name for name in by_folder[self._source.name.folder][:-keep] if name != self._source.name]
        staying = [name for names in by_folder.values() for name in names if name not in expired]
        needed = own_keys | await self._keys_in(target, staying)
        released = await self._keys_in(target, expired)

        await target.delete([name.key for name in expired])
        self._result.deleted_snapshots = len(expired)

        abandoned_ms = clocks.wall_ms() - ABANDONED_MS
        unused = [
            key
            for folder in await target.folders()
            if await self._has(f"{folder}/{MARK}")
            async for some in list_objects(target, folder)
            for key, _, modified_ms in some
            if key not in needed and begun_at(key) >= 0 and (key in released or modified_ms < abandoned_ms)
        ]
        await all_of(*(target.delete(unused[first::OBJECTS_AT_ONCE]) for first in range(OBJECTS_AT_ONCE)))
        self._result.deleted_objects = len(unused)

    async def _keys_in(self, bucket: Bucket, names: Iterable[SnapshotName]) -> set[str]:
        """The objects that these snapshots need. One that is corrupt needs none, since nothing can come from it."""
        keys: set[str] = set()
        for name in names:
            own: set[str] = set()
            with suppress(CorruptObject):
                await read_snapshot(bucket, name, self._slicer, own.update)
                keys |= own
        return keys
