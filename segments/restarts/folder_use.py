"""Gathers the evidence about a data folder's last use for ``verdict``, and leaves the evidence for the next start.

The folder has two parts, ``metadata/`` and ``topics/``, which may be restored separately. Each has a *stamp*, a file
that shows whether the part is the original or a copy. See ``stamps``.
"""

import logging

from walrusmq.runtime.disk.files import CLOSED_MODE, Files
from walrusmq.runtime.disk.whole_files import UNFINISHED, read_whole, write_whole
from walrusmq.segments.log.checkpoint import CLEAN_SHUTDOWN_FILE
from walrusmq.segments.restarts.progress import Progress
from walrusmq.segments.restarts.verdict import Action, Evidence, FolderVerdict, judge
from walrusmq.segments.stamps import Stamp, is_other_id, read_stamp, stamp, void_stamp

logger = logging.getLogger("walrusmq.segments")

METADATA_FOLDER = "metadata"
TOPICS_FOLDER = "topics"
USE_FILE = "segments.use"
"""Records the boot id and the id of the topics folder at the last start."""
RUN_FILE = "run"
"""A file in the topics folder that identifies the last start that this node registered with its cluster."""
RUN_FILES = frozenset({RUN_FILE, RUN_FILE + UNFINISHED})


def record_use(files: Files, folder: str, boot_id: str | None = None) -> None:
    """Record this start in `USE_FILE`.

    Call it only after the node has registered, and so has reported any power loss. Raises OSError.
    """
    use = files.boot_id() if boot_id is None else boot_id, str(files.folder_id(f"{folder}/{TOPICS_FOLDER}"))
    if use != _last_use(files, folder):
        write_whole(files, f"{folder}/{USE_FILE}", " ".join(use).encode())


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
        self.progress = Progress(files, folder, self._topics)

    def gather(self, *, had_lock: bool) -> Evidence:
        """Create the missing parts, and describe the folder, which may have come with a lock file. Raises OSError."""
        files = self._files
        folder = self._folder
        for path in (self._metadata, self._topics):
            files.mkdir(path, CLOSED_MODE)
        files.sync_folder(folder)

        lacks_topics = not files.listdir(self._topics)
        last_use = _last_use(files, folder)
        is_new_boot = not (boot_id := files.boot_id()) or last_use is None or last_use[0] != boot_id
        return Evidence(
            is_empty=lacks_topics and not files.listdir(self._metadata),
            metadata=read_stamp(files, self._metadata),
            topics=read_stamp(files, self._topics),
            lacks_topics=lacks_topics,
            was_used=last_use is not None,
            is_swapped=last_use is not None and is_other_id(last_use[1], files.folder_id(self._topics)),
            is_rolled_back=self.progress.is_rolled_back(is_new_boot=is_new_boot),
            is_new_boot=is_new_boot,
            had_lock=had_lock,
            was_clean=files.exists(f"{folder}/{CLEAN_SHUTDOWN_FILE}"),
        )

    def void_outdated_stamps(self, verdict: FolderVerdict) -> None:
        """Persist the verdict until `renew`, so that it survives a crash during startup. Raises OSError."""
        for path in (f"{self._folder}/{name}" for name in verdict.copied_parts):
            if not (verdict.demands(Action.ALLOW_MOVE) and read_stamp(self._files, path) is Stamp.FOREIGN):
                void_stamp(self._files, path)

    def renew(self, verdict: FolderVerdict | None = None) -> None:
        """Make both parts count as originals. If the disk refuses, the old stamps stay."""
        try:
            stamp(self._files, self._metadata)
            if verdict is None or not verdict.demands(Action.AWAIT_TOPICS):
                stamp(self._files, self._topics)
                self.progress.begin()
        except OSError as error:
            logger.warning("%s couldn't be stamped, so the next start may take it for a copy: %s", self._folder, error)

    def mark_as_moved(self, *, has_other_voters: bool) -> bool:
        """Make the metadata count as the original, and after a clean shutdown the topics too. Raises OSError.

        Returns whether the next start keeps the offsets. Metadata that was marked as outdated is accepted only so that
        the node can vote. A sole voter doesn't need that, and its mark may stand for the offsets of lost nodes.
        """
        files = self._files
        found = self.gather(had_lock=True)
        if judge(found).demands(Action.ALLOW_MOVE):
            record_use(files, self._folder, (_last_use(files, self._folder) or [""])[0])
            files.sync_folder(self._folder)
            stamp(files, self._topics)
        if has_other_voters or found.metadata is not Stamp.VOID:
            stamp(files, self._metadata)

        verdict = judge(self.gather(had_lock=True))
        return not (verdict.demands(Action.SKIP_OFFSETS) or verdict.demands(Action.AWAIT_TOPICS))

    def mark_as_restored(self) -> None:
        """Make the next start treat the metadata as an older copy. Raises OSError."""
        void_stamp(self._files, self._metadata)
