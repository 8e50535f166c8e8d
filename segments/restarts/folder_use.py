"""Detects what has happened to a data folder since its last use: a power loss, or a restore from a backup.

The folder has two parts, ``metadata/`` and ``topics/``, which may be restored separately. Each has a *stamp*, a file
that shows whether the part is the original or a copy. See ``stamps``.
"""

from __future__ import annotations

import logging
from typing import NamedTuple

from walrusmq.runtime.files import Files
from walrusmq.runtime.whole_files import UNFINISHED, read_whole, write_whole
from walrusmq.segments.log.checkpoint import MARKER_FILE, read_marker
from walrusmq.segments.log.partition_folder import LOG, PartitionFolder, parse_folder_name
from walrusmq.segments.stamps import is_copy, is_other_id, mark_as_copy, stamp

logger = logging.getLogger("walrusmq.segments")

METADATA_FOLDER = "metadata"
TOPICS_FOLDER = "topics"
USE_FILE = "segments.use"
"""Records the boot id and the id of the topics folder at the last start."""
RUN_FILE = "run"
"""A file in the topics folder that identifies the last start that this node registered with its cluster."""
RUN_FILES = frozenset({RUN_FILE, RUN_FILE + UNFINISHED})


class Restored(NamedTuple):
    """Which parts of a data folder were restored from a copy. Clients may have seen data that the copy lacks."""

    metadata: bool = False
    topics: bool = False


def may_have_lost_power(files: Files, folder: str) -> bool:
    """Whether the machine may have lost power since the last `record_use`. Raises OSError."""
    boot_id, last_use = files.boot_id(), _last_use(files, folder)
    return not boot_id or last_use is None or last_use[0] != boot_id


def record_use(files: Files, folder: str) -> None:
    """Record this start in `USE_FILE`.

    Call it only after the node has registered, and so has reported any power loss. Raises OSError.
    """
    use = files.boot_id(), str(files.folder_id(f"{folder}/{TOPICS_FOLDER}"))
    if use != _last_use(files, folder):
        write_whole(files, f"{folder}/{USE_FILE}", " ".join(use).encode())


def add_empty_logs(files: Files, folder: str) -> None:
    """Create the log files of empty open segments, in a folder from the first release.

    That release didn't create them, and recovery would now report them as lost. Raises OSError.
    """
    topics, points = f"{folder}/{TOPICS_FOLDER}", read_marker(files, folder)
    for key in map(parse_folder_name, files.listdir(topics) if files.exists(topics) else ()):
        if key is None or (key in points and points[key].position):
            continue
        partition = PartitionFolder(files, topics, "", *key)
        try:
            last = max(partition.segment_ids(), default=1)
            if partition.had_log(last) and last not in dict(partition.logs()):
                files.close(files.open(partition.file(last, LOG), create=True))
                files.sync_folder(partition.path)
        except OSError as error:  # one partition's bad folder must not stop the node
            logger.warning("%s couldn't be given an empty log: %s", partition.path, error)


def _last_use(files: Files, folder: str) -> tuple[str, str] | None:
    content = read_whole(files, f"{folder}/{USE_FILE}")
    if content is None:
        return None
    boot_id, _, folder_id = content.decode(errors="replace").partition(" ")
    return boot_id, folder_id


class FolderStamps:
    """The stamps of both parts of a data folder."""

    def __init__(self, files: Files, folder: str) -> None:
        self._files = files
        self._folder = folder
        self._metadata = f"{folder}/{METADATA_FOLDER}"
        self._topics = f"{folder}/{TOPICS_FOLDER}"
        self._lacks_topics = False

    def check(self, *, had_lock: bool) -> Restored:
        """Find out which parts are copies, and mark them as such until `renew` is called. Raises OSError.

        Call this before any other method.

        ``had_lock`` says whether the folder came with a lock file. A folder of the first release has no stamps, so it
        counts as a backup if it has neither a lock file nor the clean marker.
        """
        files = self._files
        is_new = not any(files.exists(each) and files.listdir(each) for each in (self._metadata, self._topics))
        for each in (self._metadata, self._topics):
            files.mkdir(each)
        files.sync_folder(self._folder)
        restored = Restored() if is_new else self._find_copies(had_lock)
        if restored.topics and not files.listdir(self._topics) and files.exists(f"{self._folder}/{MARKER_FILE}"):
            # The topics folder may be an unmounted volume. Don't treat it as restored: the clean marker has the end of
            # each log, so the partitions can wait for their files.
            self._lacks_topics, restored = True, restored._replace(topics=False)
        if restored.metadata:
            mark_as_copy(files, self._metadata)
        if restored.topics:
            mark_as_copy(files, self._topics)
        if not any(restored):
            self.renew()
        return restored

    def give_up_missing_topics(self) -> bool:
        """If `check` found the topics folder unexpectedly empty, mark it as restored and return True.

        Raises OSError.
        """
        lacked, self._lacks_topics = self._lacks_topics, False
        if lacked:
            mark_as_copy(self._files, self._topics)
        return lacked

    def _find_copies(self, had_lock: bool) -> Restored:
        metadata, topics = is_copy(self._files, self._metadata), is_copy(self._files, self._topics)
        last_use, folder_id = _last_use(self._files, self._folder), self._files.folder_id(self._topics)
        is_swapped = last_use is not None and is_other_id(last_use[1], folder_id)
        if metadata is None and topics is None:
            is_whole = had_lock or self._files.exists(f"{self._folder}/{MARKER_FILE}")
            is_restored = is_swapped or (last_use is None and not is_whole)
            return Restored(is_restored, is_restored)
        if topics is None:  # a first start may have crashed between the two stamps
            topics = last_use is not None or bool(metadata)
        return Restored(metadata is not False, topics or is_swapped)

    def renew(self) -> None:
        """Make both parts count as originals. If the disk refuses, the old stamps stay."""
        try:
            stamp(self._files, self._metadata)
            if not self._lacks_topics:
                stamp(self._files, self._topics)
        except OSError as error:
            logger.warning("%s couldn't be stamped, so the next start may take it for a copy: %s", self._folder, error)

    def mark_as_moved(self) -> None:
        """Make the metadata count as the original. Raises OSError."""
        stamp(self._files, self._metadata)

    def mark_as_restored(self) -> None:
        """Make the next start treat the metadata as an older copy. Raises OSError."""
        mark_as_copy(self._files, self._metadata)
