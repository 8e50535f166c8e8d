"""Chooses the metadata snapshot to restore. Each cluster that has used the object store has its own folder there.

A cluster *continues* a folder if it was restored from that folder's newest snapshot and segments. A URL that names no
folder selects the one folder that no cluster continues. A copy that its original has outlived doesn't count. If there
are several, the user must choose.
"""

import logging
import time
from collections.abc import Collection
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.broker.bucket_interface import Bucket
from walrusmq.broker.data_folder import DataFolderError
from walrusmq.broker.metadata.commands import FEATURE_LEVEL
from walrusmq.broker.metadata.floors import EPOCH_MS, ORIGIN_MS
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.snapshot import UnreadableSnapshot
from walrusmq.broker.object_store.bucket import SNAPSHOTS, ObjectMissing, Refused
from walrusmq.broker.object_store.objects import CorruptObject
from walrusmq.broker.object_store.old_folders import last_upload_in
from walrusmq.broker.object_store.snapshot_objects import (
    SnapshotName,
    in_words,
    read_snapshot,
    snapshots_by_folder,
)
from walrusmq.runtime.timing.clocks import is_ahead

if TYPE_CHECKING:
    from walrusmq.broker.object_store.lineage import Description, Origin
    from walrusmq.broker.settings.store_settings import RestoreUrl
    from walrusmq.runtime.timing.time_slicer import TimeSlicer

logger = logging.getLogger("walrusmq.restore")

CLOCKS_APART_MS = 60_000
"""How far the store's clock may be ahead of a node's clock."""


class NotRestorable(DataFolderError):
    """No cluster can be restored from this URL. The message says why, and what to do."""


class Source(NamedTuple):
    """A snapshot that can be read."""

    name: SnapshotName
    image: ClusterImage
    description: Description | None
    passed: SnapshotName
    """The newest snapshot that the URL matched.

    If it differs from ``name``, the snapshots after ``name`` are corrupt.
    """


class Folder(NamedTuple):
    """A cluster's folder, with the history of restores that its newest snapshot records."""

    newest: SnapshotName
    origins: Collection[Origin] = ()
    former_folder: str = ""
    restored_ms: int = 0
    """When the cluster was restored, derived from its leader epochs.

    It is needed for snapshots of older releases, which have no `origins`.
    """
    last_upload: int = -1
    """The log index of the folder's last upload. Read only if a cluster was restored from the newest snapshot."""

    def continues(self, other: Folder) -> bool:
        if self.origins or self.former_folder:
            # A backup may lack the last snapshots of the folder that was restored.
            return any(
                origin.folder == other.newest.folder
                and origin.passed >= other.newest.key
                and origin.last_upload >= other.last_upload
                for origin in self.origins
            )
        return self.newest.cluster_id != other.newest.cluster_id and self.restored_ms >= other.newest.taken_ms

    def outlives(self, other: Folder) -> bool:
        """Whether ``other`` began on a copy of this cluster's disks, and this one has stored snapshots after its last.

        A restore doesn't count: it may be the real successor of a cluster whose node came back for a moment.
        """
        return self.newest.folder == other.former_folder and self.newest.taken_ms > other.newest.taken_ms

    def offered_at(self, root: str) -> str:
        descent = "the first of its line"
        if self.former_folder:
            descent = f"a copy of the disks of {self.former_folder}, or their original"
        elif self.origins:
            descent = f"restored from {list(self.origins)[-1].snapshot}"
        elif self.restored_ms > ORIGIN_MS + EPOCH_MS * 2**20:
            descent = f"restored or copied at {utc(self.restored_ms)}"
        return f"{root}/{self.newest.folder}/{SNAPSHOTS} (until {utc(self.newest.taken_ms)}; {descent})"


class Sources:
    """Lists the snapshots at one URL, and picks and loads the one to restore.

    All calls may raise NotRestorable and StoreError.
    """

    def __init__(self, bucket: Bucket, slicer: TimeSlicer) -> None:
        self._bucket = bucket
        self._slicer = slicer
        self.by_folder: dict[str, list[SnapshotName]] = {}
        self.folders: dict[str, Folder] = {}
        """The history of every folder, including ignored folders. Empty if the store has only one folder."""

    async def read(self) -> None:
        self.by_folder = await snapshots_by_folder(self._bucket)
        if len(self.by_folder) > 1:
            for folder, names in self.by_folder.items():
                self.folders[folder] = await self._descent(names)

        passed = {origin.passed for history in self.folders.values() for origin in history.origins}
        for folder, history in self.folders.items():
            if history.newest.key in passed:
                self.folders[folder] = history._replace(last_upload=await last_upload_in(self._bucket, folder))

    async def _descent(self, names: list[SnapshotName]) -> Folder:
        try:
            source = await self.load(names, level=logging.DEBUG)
        except NotRestorable:  # without a readable snapshot, the folder continues no other
            return Folder(names[-1])

        restored_ms = ORIGIN_MS + (source.image.first_epochs.floor + 1) * EPOCH_MS
        described = source.description
        if described is None:
            return Folder(names[-1], restored_ms=restored_ms)
        return Folder(names[-1], described.origins, described.former_folder, restored_ms)

    def choose(self, url: RestoreUrl, ignored: Collection[str]) -> list[SnapshotName]:
        """The snapshots that the URL allows, oldest first."""
        if url.folder:
            names = self.by_folder.get(url.folder, [])
            if not (names := [name for name in names if name.key.endswith(f"/{url.name}") or not url.name]):
                raise NotRestorable("there is no such snapshot")
            return names

        if not (left := [folder for folder in self.by_folder if folder not in ignored]):
            raise NotRestorable(
                "there is no snapshot. The URL must be the remote.storage.url of the old cluster, with its prefix"
            )
        if len(left) == 1:
            return self.by_folder[left[0]]

        folders = [self.folders[folder] for folder in left]
        ends = [folder for folder in folders if not any(other.continues(folder) for other in folders)] or folders
        trials = [folder for folder in ends if any(other.outlives(folder) for other in ends)]
        ends = [folder for folder in ends if folder not in trials]
        for trial in trials:
            logger.warning("left out a copy that its original has outlived: %s", trial.offered_at(url.root))

        if len(ends) > 1:
            choices = " or ".join(folder.offered_at(url.root) for folder in ends)
            raise NotRestorable(
                f"several clusters have stored snapshots there, and none continues the others. Name one: {choices}. "
                "To leave out a practice restore instead, give its folder to --restore-ignore"
            )
        return self.by_folder[ends[0].newest.folder]

    def made_by(self, url: RestoreUrl) -> list[SnapshotName]:
        """The newest snapshot of each cluster that descends from an earlier restore with this same URL."""
        named = self.folders.get(url.folder)
        if named is None:
            return []

        def is_descendant(folder: Folder) -> bool:
            if folder.origins:
                return any(origin.command_url == str(url) for origin in folder.origins)
            return folder.continues(named)

        return [folder.newest for folder in self.folders.values() if is_descendant(folder)]

    def shared_until_ms(self, name: SnapshotName) -> int:
        """Until when a clone of the cluster may have uploaded into this snapshot's folder. -1 if no clone is known."""
        clones = (folder for folder, history in self.folders.items() if history.former_folder == name.folder)
        return max((self.by_folder[folder][0].taken_ms + CLOCKS_APART_MS for folder in clones), default=-1)

    async def load_at(self, names: list[SnapshotName], at_ms: int | None) -> Source:
        """Like `load`, but with ``at_ms`` only from the snapshots that have nothing from after that time."""
        if at_ms is None:
            return await self.load(names)

        earlier = [name for name in names if name.taken_ms <= at_ms]
        while earlier:
            source = await self.load(earlier)
            if source.description is None or source.description.copied_ms <= at_ms:
                return source
            del earlier[earlier.index(source.name) :]
        raise NotRestorable(
            f"no snapshot in {names[0].folder} was complete at {utc(at_ms)}. The oldest began at "
            f"{utc(names[0].taken_ms)}"
        )

    async def load(self, names: list[SnapshotName], level: int = logging.WARNING) -> Source:
        """Load the newest undamaged snapshot among ``names``. Corrupt snapshots are logged at ``level``."""
        for name in reversed(names):
            image = ClusterImage()
            try:
                content = await read_snapshot(self._bucket, name, self._slicer)
                await self._slicer.run(image.load_in_steps(content.image()))
                if image.feature_level > FEATURE_LEVEL:
                    raise UnreadableSnapshot(f"it has feature level {image.feature_level}")
            except (CorruptObject, ObjectMissing) as error:
                logger.log(level, "%s", error)
            except Refused as error:
                if name == names[0]:
                    raise
                logger.log(level, "%s", error)
            except UnreadableSnapshot as error:
                raise NotRestorable(f"{name.key} needs a newer version of WalrusMQ ({error})") from None
            else:
                return Source(name, image, content.description, names[-1])
        raise NotRestorable("the snapshot is damaged" if len(names) == 1 else f"all {len(names)} snapshots are damaged")


def dated(time_ms: int, now_ms: int) -> str:
    """A time with its age."""
    age = "a clock is or was wrong" if is_ahead(time_ms, now_ms) else f"{in_words(now_ms - time_ms)} old"
    return f"{utc(time_ms)} ({age})"


def utc(time_ms: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(time_ms // 1000))
