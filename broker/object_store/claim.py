"""Claims a folder of the object store for this cluster. The deletions of segments and snapshots go through here.

The object ``owner`` names the cluster that may use the store's URL. That cluster writes and deletes only in its own
folder, which has a random name. The *label*, an object in the folder, shows that the URL leads to the right store. A
*clone* is a cluster that runs on copies of this cluster's disks. Taking a *turn* fences such clones (see ``turns``).
"""

import logging
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from walrusmq.broker.bucket_interface import Bucket
from walrusmq.broker.metadata.commands import RecordTails, SetHolders
from walrusmq.broker.metadata.store_claim import SEGMENTS, ClaimStore, MissFolder, is_in_folder
from walrusmq.broker.object_store.bucket import BucketMissing, ObjectMissing, Refused, Rejected, StoreError
from walrusmq.broker.object_store.scans import sealed_segments, segment_at
from walrusmq.broker.object_store.turns import OtherWriter, Turns, random_name, trial_key
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.text.shell_commands import backticked, quote
from walrusmq.runtime.work.tasks import SharedWork, all_of

if TYPE_CHECKING:
    from walrusmq.broker.metadata.changes import MetadataChange
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.object_store.health import Health

logger = logging.getLogger("walrusmq.store")

OWNER = "owner"
LABEL = "cluster"
MAX_OWNER_BYTES = 200
MAX_MADE = 200_000
"""The limit on remembered uploads, for a store without conditional writes.

Turns can't shut a clone out of such a store, so a node deletes only the objects that it remembers storing.
"""
DELETES_AT_ONCE = 16
MAX_FAILED_DELETES = 20
"""After this many failed deletions in a row, the store counts as down. Permission errors aren't counted."""


class Claim:
    """Finds or makes the cluster's folder in the store, and makes sure that no other cluster uses it.

    The cluster takes a turn after it decides to delete an object or a local replica, and before it deletes. So a clone
    never deletes data that this cluster needs.
    """

    def __init__(self, parts: NodeParts, bucket: Bucket, health: Health, on_emptied: Callable[[], None]) -> None:
        self._parts = parts
        self._image = parts.image
        self._bucket = bucket
        self._health = health
        self._turns = Turns(parts.image, parts.proposer, bucket)
        self._work = SharedWork()
        self._checked = ""
        self._confirmed = "", -1
        """The folder of this node's last turn, and the index of the metadata log that was applied before that turn."""
        self._made: BoundedDict[str, None] = BoundedDict(MAX_MADE)
        """The keys that were stored since this node started. Kept only if the store may lack conditional writes."""
        self._on_emptied = on_emptied
        """Called when the folder's label was missing, because other objects may then be missing too."""

    async def stop(self) -> None:
        await self._work.end()

    def follow(self, change: MetadataChange) -> None:
        """Remember the objects that any node of this cluster has stored."""
        match command := change.command:
            case SetHolders() if command.stored_key:
                self.record_created(command.stored_key)
            case RecordTails():
                for recorded in command.tails:
                    self.record_created(recorded.tail.stored_key)

    async def folder(self) -> str:
        """The cluster's folder, which is made if there is none. Raises StoreError unless this node may write there."""
        if not (self._checked and self._checked == self._image.store.folder):
            await self.check()
        return await self.confirm(0)

    async def check(self) -> str:
        """Ask the store whether the folder is there. Raises StoreError."""
        return await self._work.outcome("claiming the object store", self._check)

    async def try_write(self) -> None:
        """Find out whether the store takes writes. Raises StoreError."""
        await self._bucket.put(trial_key(await self.folder()), b"")

    async def watch(self) -> None:
        """Like `check`, but also move to a new folder if a clone has taken over this folder."""
        await self.check()
        folder = await self.folder()
        if self._turns.is_exclusive is None:  # this node has taken no turn yet
            folder = await self.confirm(self._image.applied_index)
        try:
            await self._turns.verify(folder)
        except OtherWriter:
            await self.confirm(self._image.applied_index)
        except KafkaError as error:
            raise _as_store_error(error) from None

    async def confirm(self, index: int) -> str:
        """Take a turn, unless this node took one after it applied the entry ``index``. Returns the folder.

        Afterwards, no clone that was made before that entry can use the folder. Raises StoreError.
        """
        while self._confirmed[0] != self._image.store.folder or self._confirmed[1] < index:
            await self._work.outcome("taking a turn in the object store", self._begin_turn)
        return self._confirmed[0]

    def record_created(self, key: str) -> None:
        """Record that this cluster is creating an object, and so may delete it later."""
        if not self._turns.is_exclusive:
            self._made[key] = None

    def may_delete(self, key: str) -> bool:
        return is_in_folder(key, self._image.store.folder) and (bool(self._turns.is_exclusive) or key in self._made)

    async def delete(self, keys: Sequence[str], decided_at: int, on_deleted: Callable[[], None] = lambda: None) -> None:
        """Delete objects that were unused at the log index ``decided_at``.

        A failed deletion doesn't stop the others, up to `MAX_FAILED_DELETES` in a row. The first StoreError is raised
        at the end.
        """
        failure: StoreError | None = None
        in_a_row = 0
        left = iter(keys)

        async def delete_some() -> None:
            nonlocal failure, in_a_row
            async for key in self._parts.slicer.each(left):
                await self.confirm(decided_at)
                if in_a_row >= MAX_FAILED_DELETES:
                    return
                if not self.may_delete(key):
                    continue

                try:
                    await self._bucket.delete([key])
                except StoreError as error:
                    failure = failure or error
                    if not isinstance(error, Refused):
                        in_a_row += 1
                else:
                    in_a_row = 0
                    self._made.pop(key, None)
                    on_deleted()

        await all_of(*(delete_some() for _ in range(min(len(keys), DELETES_AT_ONCE))))
        if failure is not None:
            raise failure

    async def _begin_turn(self) -> None:
        folder = await self.check()
        index = self._image.applied_index
        try:
            try:
                await self._turns.begin(folder)
            except OtherWriter:
                self._confirmed = "", -1
                await self._leave(folder)
            else:
                self._confirmed = folder, index
        except KafkaError as error:
            raise _as_store_error(error) from None

        if self._turns.is_exclusive:
            self._made.clear()

    async def _leave(self, folder: str) -> None:
        why = (
            f"another cluster has written in {folder}. One of the two runs on a clone of the other's disks, or these "
            "disks were rolled back. This one deletes nothing more there, and copies its segments to a new folder"
        )
        self._health.failed("be shared", StoreError(why))
        await self._make_folder(folder)

    async def _check(self) -> str:
        image = self._image
        try:
            while not ((folder := image.store.folder) and await self._has_label(folder)):
                if folder:
                    await self._mark_again(folder)
                else:
                    await self._make_folder("")
        except KafkaError as error:
            self._checked = ""
            raise _as_store_error(error) from None

        self._checked = folder
        return folder

    async def _has_label(self, folder: str) -> bool:
        try:
            await self._bucket.get(f"{folder}/{LABEL}")  # A GET, because the error response to a HEAD has no reason.
        except ObjectMissing:
            return False
        return True

    async def _mark_again(self, folder: str) -> None:
        """Write the folder's missing label again, unless the URL seems to lead to the wrong store."""
        image = self._image
        url = self._parts.settings.remote_storage_url
        slicer = self._parts.slicer

        if str(url).startswith("file://") and folder not in await self._bucket.folders():
            raise Rejected(
                f"{url} lacks this cluster's folder, {folder}. Is its disk or share mounted? If it is, and the folder "
                "is lost for good, create it, and the nodes store their segments again"
            )

        has_objects = False
        async for some in self._bucket.list(f"{folder}/{SEGMENTS}"):
            for listed in some:
                if has_objects:
                    break
                has_objects = await slicer.run(segment_at(image, listed.key)) is not None

        if not has_objects:
            is_all_held = True
            async for held in slicer.each(sealed_segments(image)):
                if held is not None and is_in_folder(held.segment.stored_key, folder) and not held.segment.holders:
                    is_all_held = False
            if not (is_all_held and await self._do_all_miss_it()):
                raise Rejected(
                    f"{url} lacks {folder}/{LABEL}, so it isn't where this cluster has stored its segments. All nodes "
                    "need the same bucket, or the same shared folder. If it is the right place, and its objects are "
                    "lost for good, create that object, with any content"
                )
            await self._check_owner()

        await self._bucket.put(f"{folder}/{LABEL}", f"{self._parts.me.cluster_id}\n".encode())
        logger.error("%s had lost %s/%s. What else it lacks is stored again from the nodes", url, folder, LABEL)
        self._confirmed = "", -1
        self._on_emptied()

        if await self._owner() is None:
            await self._bucket.create(OWNER, f"{image.store.owner}\n".encode())

    async def _do_all_miss_it(self) -> bool:
        """Whether all live nodes find the folder empty. If only some do, those nodes have a wrong URL."""
        image = self._image
        me = self._parts.me.node_id
        others = {node.id for node in image.live_nodes} - {me}
        if others and me not in image.store_lineage.missed_by:
            await self._parts.proposer.propose(MissFolder(node_id=me))
        return others <= set(image.store_lineage.missed_by)

    async def _owner(self) -> str | None:
        try:
            return bytes(await self._bucket.get(OWNER, 0, MAX_OWNER_BYTES)).decode(errors="replace").strip()
        except ObjectMissing:
            return None

    async def _check_owner(self) -> None:
        wanted = self._image.store.owner
        try:
            owner = await self._owner()
        except BucketMissing:
            owner = None  # some stores, such as SeaweedFS, create a bucket at the first write

        if owner is None:
            await self._bucket.create(OWNER, f"{wanted}\n".encode())
            owner = await self._owner() or wanted  # an archived object exists, but can't be read

        if owner != wanted:
            url = self._parts.settings.remote_storage_url
            restore = backticked("--restore", lambda: f"--restore {quote(str(url))}")
            raise Rejected(
                f"{url} belongs to another cluster ({owner!r}). If this node replaces one whose disk is lost, start it "
                f"with an empty data folder and {restore}. Otherwise give each cluster a prefix of its own"
            )

    async def _make_folder(self, replaced: str) -> None:
        """Choose the owner and a new folder, in the metadata and in the store.

        The owner is recorded in the metadata before it is written to the store. The folder is created in the store
        before it is recorded in the metadata. In this order, a retry succeeds after a crash at any step.
        """
        parts = self._parts
        image = self._image
        bucket = self._bucket
        url = parts.settings.remote_storage_url
        name = f"{parts.me.cluster_id}-{random_name()}"

        if not image.store.owner:
            await parts.proposer.propose(ClaimStore(owner=name))
        await self._check_owner()

        await bucket.put(f"{name}/{LABEL}", f"{parts.me.cluster_id}\n".encode())
        await parts.proposer.propose(ClaimStore(folder=name, replaced_folder=replaced))

        if image.store.folder != name:  # another node was first
            await bucket.delete([f"{name}/{LABEL}"])
        elif former := image.store_lineage.former_folder:
            logger.warning(
                "this cluster stores its segments in %s/%s from now on, and uploads them all again. It is a copy, or "
                "has one, and leaves %s to the other",
                url,
                name,
                former,
            )
        else:
            logger.info("this cluster stores its segments in %s/%s", url, name)


def _as_store_error(error: KafkaError) -> StoreError:
    return error if isinstance(error, StoreError) else StoreError(f"it isn't claimed yet: {error}")
