"""The partitions' folders in ``topics/``: which exist, and what happens to those that the metadata doesn't know.

To *set aside* a folder is to move it to a place for the operator, instead of deleting it.
"""

import logging
from collections.abc import Container
from functools import partial

from walrusmq.runtime.timing import clocks
from walrusmq.segments.log.journal_files import JOURNAL_FILES
from walrusmq.segments.log.partition_folder import PartitionFolder, folder_name, parse_folder_name
from walrusmq.segments.log.set_aside import SET_ASIDE, names_set_aside, set_aside
from walrusmq.segments.resources import StoreResources
from walrusmq.segments.restarts.folder_use import RUN_FILES, TOPICS_FOLDER
from walrusmq.segments.restarts.progress import PROGRESS_FILE
from walrusmq.segments.segment import PartitionKey
from walrusmq.segments.stamps import STAMP_FILES

logger = logging.getLogger("walrusmq.segments")

STOP_REMOVALS_S = 0.5
"""The time limit for removing deleted topics' folders at shutdown. The rest are removed at the next startup."""
_OTHER_NAMES = frozenset({SET_ASIDE, PROGRESS_FILE, *STAMP_FILES, *RUN_FILES, *JOURNAL_FILES})


class PartitionFolders:
    """Keeps track of the folders in a data folder's ``topics/``. It is called on the event loop's thread."""

    def __init__(self, resources: StoreResources, data_folder: str) -> None:
        self._resources = resources
        self._files = resources.files
        self.path = f"{data_folder}/{TOPICS_FOLDER}"
        self.names: set[str] = set()
        """The names of the folders that are known to exist."""
        self._was_set_aside: set[str] = set()
        self._unwritten_marks = resources.commit.journal.unwritten_marks
        self._removes_until_s = float("inf")

    def list_all(self) -> None:
        """Find the folders, once the journal has been replayed. Raises OSError."""
        self.names = set(self._files.listdir(self.path)) - _OTHER_NAMES
        self._was_set_aside = set(names_set_aside(self._files, self.path))
        if self.names:
            self._files.sync_folder(self.path)

    def has(self, key: PartitionKey) -> bool:
        """Whether a partition has a folder, even if that was set aside."""
        return (name := folder_name(*key)) in self.names or name in self._was_set_aside

    def folder_of(self, topic: str, topic_id: bytes, index: int) -> PartitionFolder:
        """Where a partition's files are, or would be."""
        return PartitionFolder(self._files, self.path, topic, topic_id, index, self._unwritten_marks)

    def own_folder(self, topic: str, topic_id: bytes, index: int) -> PartitionFolder:
        """Like `folder_of`, but prepare the folder for use, and move it back if it was set aside. Raises OSError."""
        folder = self.folder_of(topic, topic_id, index)
        self._resources.commit.journal.require_replay(folder, self._resources.file_thread(folder))
        name = folder_name(topic_id, index)
        if name in self._was_set_aside and name not in self.names:
            self._restore_set_aside(name, topic)
        folder.is_made = folder.is_durable = name in self.names
        return folder

    def register_folder(self, topic_id: bytes, index: int) -> None:
        """Record that the caller has created the partition's folder."""
        self.names.add(folder_name(topic_id, index))

    def partitions_on_disk(self) -> set[PartitionKey]:
        """List the partitions that have a folder. Any thread may call this. Raises OSError."""
        return set(filter(None, map(parse_folder_name, self._files.listdir(self.path))))

    def remove(self, name: str) -> None:
        """Remove a deleted topic's folder in the background."""
        path = f"{self.path}/{name}"
        self._resources.removals.add(f"removing {path}", partial(self._remove_deleted, path))

    def begin_shutdown(self) -> None:
        """Begin all removals now, and limit their time, because the node stops."""
        self._removes_until_s = clocks.steady_s() + STOP_REMOVALS_S
        self._resources.removals.start_now()

    def clear_strays(self, known: Container[PartitionKey], deleted_topics: Container[bytes]) -> None:
        """Deal with the folders of partitions that the cluster image doesn't know.

        The folders of deleted topics are removed in the background. All other folders are set aside, because the image
        may be older than they are. That happens when `metadata/` was restored from a backup.
        """
        for name in sorted(self.names):
            key = parse_folder_name(name)
            if key is None or key in known:
                continue
            if key[0] in deleted_topics:
                logger.info("removing %s/%s: its topic was deleted", self.path, name)
                self.remove(name)
            else:
                self.set_aside(name)

    def names_set_aside(self) -> list[str]:
        """The files that were set aside, as paths below the data folder. Raises OSError."""
        return [f"{TOPICS_FOLDER}/{SET_ASIDE}/{name}" for name in names_set_aside(self._files, self.path)]

    def set_aside(self, name: str) -> None:
        """Move a folder aside, and log an error. Raises OSError."""
        self._resources.commit.journal.sync_folder(f"{self.path}/{name}")
        path = set_aside(self._files, self.path, name)
        self.names.discard(name)
        self._was_set_aside.discard(name)
        logger.error(
            "the metadata doesn't know the topic of %s/%s: its records are kept in %s. If metadata/ is an older copy,"
            " put the latest one back and start again; if nobody needs the topic, delete that folder",
            self.path,
            name,
            path,
        )

    def _restore_set_aside(self, name: str, topic: str) -> None:
        """Move a set-aside folder back, because the image knows its partition again. Raises OSError."""
        aside = f"{self.path}/{SET_ASIDE}/{name}"
        path = f"{self.path}/{name}"
        try:
            self._files.replace(aside, path)
        except FileNotFoundError:
            if not self._files.exists(path):  # an operator, or an attempt whose sync failed, may have moved it back
                self._was_set_aside.discard(name)
                logger.error("the metadata knows topic %s again, but its folder %s has been deleted", topic, aside)
                return

        self._files.sync_folder(self.path)
        self.names.add(name)
        logger.warning(
            "the metadata knows topic %s again: its folder %s is back from where it was set aside", topic, name
        )

    def _remove_deleted(self, path: str) -> None:
        """Remove a deleted topic's folder, unless the shutdown has used up `STOP_REMOVALS_S`. Runs on a thread."""
        if clocks.steady_s() < self._removes_until_s:
            self._files.remove_tree(path)
