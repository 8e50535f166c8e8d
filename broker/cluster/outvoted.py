"""Saves a node's records when it is *outvoted*: the majority has gone back to an older state, such as a disk snapshot.

1. The metadata log detects the conflict (``consensus/history.py``). The node writes a flag file, and stops.
2. The next start moves the old metadata into a subfolder, and writes that folder's name into the flag file. The node
   then gets the cluster's metadata (``lost_metadata``).
3. Before the node registers, it moves aside each segment that the cluster doesn't know, since the cluster may have
   reused the segment's id. Then it removes the flag file.

After a crash, the next start repeats the step that was interrupted.
"""

import logging
import os
from functools import partial
from itertools import chain
from operator import attrgetter
from pathlib import Path

from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
from walrusmq.broker.node_parts import NodeParts
from walrusmq.consensus.errors import MetadataDamaged
from walrusmq.consensus.group_storage import GroupStorage
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import read_whole, write_durably
from walrusmq.runtime.text.shell_commands import command
from walrusmq.segments.log.set_aside import OUTVOTED, SET_ASIDE, path_aside
from walrusmq.segments.restarts.folder_use import METADATA_FOLDER, TOPICS_FOLDER
from walrusmq.segments.segment import PartitionKey, SealedSegment, merged_over, place_of
from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.cluster")

_content_of = attrgetter("leader", "leader_epoch", "first_offset", "end_offset", "size_bytes", "max_timestamp")


def outvoted_problem(path: str) -> str:
    """The warning about saved records in ``path``, for the log, /readyz, the overview page and ``doctor``."""
    dump = command("dump", Path(path).absolute())
    return (
        f"the cluster has gone back to an older state, and lacks records that this node has kept in {path}. "
        f"{dump} lists them, and `walrusmq dump FILE --export | walrusmq produce TOPIC --json` sends "
        "them again. Groups may skip records until they are reset: see "
        "docs/reference/tiered-storage.md#recover-records-after-a-disk-rollback. Then delete that folder"
    )


def outvoted_problems(store: SegmentStore) -> list[str]:
    """A warning for each folder of saved records. Raises OSError."""
    names = (name for name in store.names_set_aside() if name.startswith(f"{TOPICS_FOLDER}/{SET_ASIDE}/{OUTVOTED}"))
    return [outvoted_problem(f"{store.folder}/{name}") for name in names]


class OutvotedFlag:
    """The flag file, which records across restarts which step is next. All calls may raise OSError."""

    def __init__(self, folder: str, files: Files) -> None:
        self._folder = folder
        self._path = os.path.join(folder, OUTVOTED)
        self._files = files

    def read(self) -> str | None:
        """The name of the folder with the old metadata. It is empty before step 2, and None without a flag file."""
        content = read_whole(self._files, self._path)
        return None if content is None else content.decode(errors="replace")

    def write(self, old_metadata: str = "") -> None:
        """Create or replace the flag file."""
        write_durably(self._files, self._path, os.path.basename(old_metadata).encode())

    def remove(self) -> None:
        """Remove the flag file durably."""
        self._files.unlink(self._path)
        self._files.sync_folder(self._folder)


async def set_aside_if_outvoted(parts: NodeParts, store: SegmentStore, flag: OutvotedFlag) -> None:
    """Carry out step 3, if it is due. This waits for a controller. Raises OSError, and the node's fatal errors."""
    if not (old_metadata := flag.read()):
        return

    log = parts.proposer.log
    image = parts.image
    run = store.background.run
    old = await run(partial(_old_image, store, old_metadata, has_zero_epochs=parts.me.has_zero_epochs))
    await parts.lifecycle.unless_failed(
        log.wait_until(lambda: log.applied_index > 0 and log.core.log.term_at(log.applied_index) == log.term, None)
    )

    target = ""
    for key in sorted(await run(store.folders.partitions_on_disk)):
        if key[0] in image.deleted_topics:
            continue

        folder = store.folder_of("", *key)
        logs = await run(folder.logs)
        ours = _partition(old, key)
        theirs = _partition(image, key)
        if forgotten := [name for name in logs if not _is_known(name[0], parts.me.node_id, ours, theirs)]:
            target = target or await run(partial(path_aside, store.files, f"{store.folder}/{TOPICS_FOLDER}", OUTVOTED))
            await run(partial(folder.move_logs, forgotten, target))
        if theirs is None:
            store.remove(*key)

    if target:
        logger.error("%s", outvoted_problem(target))
    else:
        logger.warning("this node has the cluster's metadata now, and has found no records that the cluster lacks")
    await run(flag.remove)


def _old_image(store: SegmentStore, name: str, *, has_zero_epochs: bool) -> ClusterImage:
    """Load the node's old metadata, on a thread. If it is unreadable, more segments than necessary are moved aside."""
    from walrusmq.broker.metadata.stored_image import stored_image

    storage = GroupStorage(os.path.join(store.folder, METADATA_FOLDER, name), store.files)
    try:
        return stored_image(storage.open(), has_zero_epochs=has_zero_epochs)
    except MetadataDamaged as error:
        logger.warning("this node's old metadata can't be read: %s: %s", error.path, error.finding)
        return ClusterImage()
    finally:
        storage.close()


def _is_known(segment_id: int, me: int, ours: PartitionImage | None, theirs: PartitionImage | None) -> bool:
    """Whether this node's log of a segment belongs to the cluster's history too.

    ``ours`` is from the old metadata, and ``theirs`` is from the cluster's metadata. The node has been away since the
    two diverged. So if the cluster lists it as a replica of a segment, that segment is from before the divergence.
    """
    if theirs is None:
        return False

    writers = (*theirs.open.members, *theirs.open.dropped_members)
    if segment_id >= theirs.open.id:
        # If this node is the only replica, no other node can have written later segments. Startup recovers them.
        is_only_member = theirs.open.members == (me,)
        return is_only_member or (segment_id == theirs.open.id and me in writers)

    if (sealed := _find_sealed_segment(theirs, segment_id) or merged_over(theirs.sealed, segment_id)) is None:
        return False

    # A merge after the divergence leaves nothing to compare. But a later segment may show that the piece is older.
    later = (segment.holders for segment in theirs.sealed if segment.id > segment_id)
    if sealed.epochs and any(me in nodes for nodes in chain(later, [writers])):
        return True

    own = None if ours is None else _find_sealed_segment(ours, segment_id)
    return me in sealed.holders or (own is not None and _content_of(own) == _content_of(sealed))


def _partition(image: ClusterImage, key: PartitionKey) -> PartitionImage | None:
    topic = image.topics.get(key[0])
    return topic.partitions[key[1]] if topic is not None and key[1] < len(topic.partitions) else None


def _find_sealed_segment(partition: PartitionImage, segment_id: int) -> SealedSegment | None:
    place = place_of(partition.sealed, segment_id)
    return None if place is None else partition.sealed[place]
