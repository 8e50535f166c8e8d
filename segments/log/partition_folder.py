"""A partition's folder: naming, creating, listing and removing its files.

Files are named after their segment's id. Compaction rewrites a log under a new *generation* number, which is part of
the name. Files with unexpected records aren't deleted, but *set aside*: moved to a folder for the operator.
"""

import logging
import re
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress

from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import UNFINISHED, read_whole, remove_if_present, write_exactly, write_whole
from walrusmq.segments.log.set_aside import DELETE_ADVICE, path_aside
from walrusmq.segments.segment import SealedSegment, merged_over

logger = logging.getLogger("walrusmq.segments")

TOPIC_ID_BYTES = 16
TOPIC_NAME_FILE = "topic"
LOG = "log"
INDEX = "index"
TIMES = "times"
SUMS = "sums"
PRODUCERS = "producers"
CHECKPOINT = "checkpoint"
ABORTS = "aborts"
GAPS = "gaps"
FLOOR = "floor"
UNSYNCED = "unsynced"
"""Marks a log whose sync failed. The page cache may hold data that it wrongly considers written."""
INDEXES = (INDEX, TIMES, SUMS, ABORTS)
OF_A_LOG = (LOG, *INDEXES, GAPS)
"""The files that exist once per generation of a segment."""
OF_A_SEGMENT = (PRODUCERS, CHECKPOINT, UNSYNCED, FLOOR)


def folder_name(topic_id: bytes, index: int) -> str:
    """`<topic id in hex>-<partition>`."""
    return f"{topic_id.hex()}-{index}"


def parse_folder_name(name: str) -> tuple[bytes, int] | None:
    """The topic id and partition of a folder's name; None if it isn't one of ours."""
    topic, _, index = name.partition("-")
    try:
        topic_id = bytes.fromhex(topic)
        found = (topic_id, int(index))
    except ValueError:
        return None
    return found if folder_name(*found) == name and len(topic_id) == TOPIC_ID_BYTES else None


class PartitionFolder:
    """Where one partition's files are. The folder is only created by the first append."""

    __slots__ = (
        "_files",
        "_has_name",
        "_parent",
        "_unwritten_marks",
        "index",
        "is_durable",
        "is_made",
        "path",
        "topic",
        "topic_id",
    )

    def __init__(
        self,
        files: Files,
        parent: str,
        topic: str,
        topic_id: bytes,
        index: int,
        unwritten_marks: set[str] | None = None,
    ) -> None:
        """``unwritten_marks`` is the store's set of `UNSYNCED` files that couldn't be created on disk."""
        self._files = files
        self._unwritten_marks = set() if unwritten_marks is None else unwritten_marks
        self._parent = parent
        self._has_name = False
        self.topic = topic
        self.topic_id = topic_id
        self.index = index
        self.path = f"{parent}/{folder_name(topic_id, index)}"
        self.is_made = False
        """Whether there is a folder, or a first append has begun to make it."""
        self.is_durable = False
        """Whether the folder's own entry in its parent is on disk."""

    def file(self, segment_id: int, suffix: str, generation: int = 0) -> str:
        """Return the path of a segment's file. `generation` applies only to the suffixes in `OF_A_LOG`."""
        return f"{self.path}/{segment_id:010d}{f'-{generation}' if generation else ''}.{suffix}"

    def log_of(self, segment: SealedSegment) -> str:
        """The path of a sealed segment's log."""
        return self.file(segment.id, LOG, segment.generation)

    def sync(self) -> None:
        """Sync the folder and its parent, so that the folder and its file names survive a power loss.

        Raises OSError.
        """
        self._files.sync_folder(self.path)
        self.sync_name()

    def sync_log(self, fd: int, segment_id: int) -> None:
        """Sync a segment's log. If that fails, call `mark_unsynced`, and raise the OSError."""
        try:
            self._files.fdatasync(fd)
        except OSError:
            self.mark_unsynced(segment_id)
            raise

    def mark_unsynced(self, segment_id: int) -> None:
        """Record that a sync of this log has failed, so that it is rewritten before its next sync.

        The mark needs no sync: a power loss that drops it also drops the unreliable pages from the cache.
        """
        path = self.file(segment_id, UNSYNCED)
        try:
            self._files.close(self._files.open(path, create=True))
        except OSError:  # the caller reports the failed sync
            self._unwritten_marks.add(path)

    def is_unsynced(self, segment_id: int) -> bool:
        """Whether a sync of the segment's log has failed, and the log hasn't been rewritten yet. Raises OSError."""
        path = self.file(segment_id, UNSYNCED)
        return path in self._unwritten_marks or self._files.exists(path)

    def unmark_unsynced(self, segment_id: int) -> None:
        """Remove the mark of a failed sync, after the log was rewritten and synced. Raises OSError."""
        self.remove_file(segment_id, UNSYNCED)
        self._unwritten_marks.discard(self.file(segment_id, UNSYNCED))

    def allow_gaps(self, segment_id: int) -> None:
        """Record that an open log may skip offsets, so that recovery doesn't mistake a gap for corruption.

        The mark is an empty `GAPS` file.
        """
        path = self.file(segment_id, GAPS)
        try:
            self._files.close(self._files.open(path, create=True))
            self._files.sync_folder(self.path)
        except OSError as error:  # a full disk mustn't stop the recovery, and the segment is about to be sealed
            logger.warning("%s couldn't be made: %s", path, error)

    def allows_gaps(self, segment_id: int) -> bool:
        """Whether `allow_gaps` was called for this log. Raises OSError."""
        return self._files.exists(self.file(segment_id, GAPS))

    def sync_name(self) -> None:
        """Sync the parent folder, so that this folder survives a power loss. Raises OSError."""
        self._files.sync_folder(self._parent)

    def set_aside_unknown(self, segment_id: int, generation: int) -> None:
        """Set aside a log whose records the metadata doesn't know. Raises OSError."""
        path, kept_path = self._set_aside(segment_id, generation)
        self._report_unknown(path, kept_path)

    def _report_unknown(self, path: str, kept_path: str) -> None:
        logger.error(
            "the metadata doesn't know %s (%s): it is kept as %s. `walrusmq dump FILE --export` prints its records. "
            "Delete the file once you don't need them",
            path,
            self.topic,
            kept_path,
        )

    def set_aside_corrupt(self, segment_id: int, generation: int) -> None:
        """Set aside a log that has unreadable parts. Raises OSError."""
        path, kept_path = self._set_aside(segment_id, generation)
        logger.error("%s (%s) is damaged: it is kept as %s. %s", path, self.topic, kept_path, DELETE_ADVICE)

    def move_logs(self, logs: Iterable[tuple[int, int]], parent: str) -> None:
        """Move logs, given by id and generation, to this partition's folder in ``parent``. Raises OSError."""
        files = self._files
        target = PartitionFolder(self._files, parent, self.topic, self.topic_id, self.index)

        files.mkdir(parent)
        files.mkdir(target.path)
        topic_name = read_whole(files, f"{self.path}/{TOPIC_NAME_FILE}") or b""
        write_whole(files, f"{target.path}/{TOPIC_NAME_FILE}", topic_name)
        for folder in (self._parent, parent.rpartition("/")[0], parent):
            files.sync_folder(folder)

        for segment_id, generation in logs:
            self._set_aside(segment_id, generation, target.file(segment_id, LOG, generation))

    def _set_aside(self, segment_id: int, generation: int, kept_path: str = "") -> tuple[str, str]:
        path = self.file(segment_id, LOG, generation)
        kept_path = kept_path or self.path_aside(path)
        self.remove_file(segment_id, CHECKPOINT)
        for suffix in (*INDEXES, GAPS):
            self.remove_file(segment_id, suffix, generation)
        self._move_out(path, kept_path)
        return path, kept_path

    def _move_out(self, path: str, kept_path: str) -> None:
        """Move a file to another folder. The new name is synced first, so that a power loss can't lose both names."""
        self._files.replace(path, kept_path)
        self._files.sync_folder(kept_path.rpartition("/")[0])
        self._files.sync_folder(self.path)

    def path_aside(self, path: str) -> str:
        """Where one of the folder's files, or a part of it, can be set aside. Raises OSError."""
        return path_aside(self._files, self._parent, path.removeprefix(f"{self._parent}/"))

    def create(self, log_path: str) -> tuple[str, ...]:
        """Create the folder, its first log and the topic name file. Returns the folders that need a sync.

        Creates nothing if the folder is durable, or if an earlier call has succeeded. Raises OSError.
        """
        if self.is_durable:
            return (self.path,)
        if self._has_name:
            return (self.path, self._parent)

        self.is_made = True
        name = self.topic.encode()
        self._files.mkdir(self.path)
        self._files.close(self._files.open(log_path, create=True))  # before the name file, see `had_log`

        fd = self._files.open(f"{self.path}/{TOPIC_NAME_FILE}", create=True)
        try:
            write_exactly(self._files, fd, name, 0)
        finally:
            self._files.close(fd)

        self._has_name = True
        return (self.path, self._parent)

    def make_again(self) -> None:
        """Make the folder if somebody has removed it while the node ran. Raises OSError."""
        if not self._files.exists(self.path):
            logger.error("%s (%s) has been removed, and is made again", self.path, self.topic)
            self._files.mkdir(self.path)
            self._files.sync_folder(self._parent)

    def had_log(self, segment_id: int) -> bool:
        """Whether a segment's log ever existed, judging by the files that are only written after the log."""
        evidence = f"{self.path}/{TOPIC_NAME_FILE}" if segment_id == 1 else self.file(segment_id, PRODUCERS)
        return self._files.exists(evidence)

    def logs(self, first: tuple[int, int] = (0, 0)) -> list[tuple[int, int]]:
        """Segment id and generation of each log that isn't empty, starting at ``first``. Raises OSError."""
        found = []
        for name in self._files.listdir(self.path):
            parsed = parse_file_name(name)
            is_log = parsed is not None and parsed[2] == LOG and parsed[:2] >= first
            if parsed is not None and is_log and self._files.size_of(f"{self.path}/{name}"):
                found.append(parsed[:2])
        return found

    def log_sizes(self) -> dict[int, dict[int, int]]:
        """For each segment that has any file, the sizes of its logs by generation. Raises OSError."""
        found: dict[int, dict[int, int]] = {}
        with suppress(FileNotFoundError):
            for name in self._files.listdir(self.path):
                if (parsed := parse_file_name(name)) is not None:
                    sizes = found.setdefault(parsed[0], {})
                    if parsed[2] == LOG:
                        sizes[parsed[1]] = self._files.size_of(f"{self.path}/{name}") or 0
        return found

    def segment_ids(self) -> set[int]:
        """The segments that have any file. Raises OSError."""
        return {parsed[0] for name in self._files.listdir(self.path) if (parsed := parse_file_name(name)) is not None}

    def rename_log(self, segment_id: int, generation: int, requested: int) -> None:
        """Give a segment's log the number of another generation; its indexes are rebuilt. Raises OSError."""
        self.remove_file(segment_id, CHECKPOINT)
        for suffix in (*INDEXES, GAPS):
            self.remove_file(segment_id, suffix, generation)
            self.remove_file(segment_id, suffix, requested)
        if not requested:
            self.allow_gaps(segment_id)
        self._files.replace(self.file(segment_id, LOG, generation), self.file(segment_id, LOG, requested))
        self._files.sync_folder(self.path)

    def remove_leftovers(
        self,
        sealed: Sequence[SealedSegment],
        open_id: int,
        holds_alone: Callable[[SealedSegment], bool] = lambda segment: True,
    ) -> None:
        """Remove files of segments that the partition no longer has, and unfinished files. Raises OSError.

        A log with records is removed only if it was replaced or dropped, and every file in the metadata exists.
        Otherwise it is set aside. A log after the open segment is set aside too, because its rollover wasn't recorded.
        Segments that have replicas elsewhere are skipped, because `Inventory` decides about their files and pieces.
        """
        generations = {segment.id: segment.generation for segment in sealed}
        shared = {segment.id for segment in sealed if not holds_alone(segment)}

        for name in self._files.listdir(self.path):
            path = f"{self.path}/{name}"
            if name.endswith(UNFINISHED):
                self._files.unlink(path)

            parsed = parse_file_name(name)
            if parsed is None:
                continue
            segment_id, generation, suffix = parsed
            owner_id = segment_id if (whole := merged_over(sealed, segment_id)) is None else whole.id
            if (segment_id == open_id and not generation) or owner_id in shared:
                continue
            if suffix == PRODUCERS and segment_id in generations:
                continue
            if suffix in OF_A_LOG and generations.get(segment_id) == generation:
                continue

            if suffix == LOG and self._files.size_of(path):
                if segment_id > open_id or not self._has_all(filter(holds_alone, sealed)):
                    kept_path = self.path_aside(path)
                    self._move_out(path, kept_path)
                    self._report_unknown(path, kept_path)
                    continue
                logger.info("removing %s, which was compacted or dropped", path)
            self._files.unlink(path)

    def _has_all(self, sealed: Iterable[SealedSegment]) -> bool:
        return all(
            (self._files.size_of(self.file(segment.id, LOG, segment.generation)) or 0) >= segment.size_bytes
            for segment in sealed
        )

    def remove_segments(self, segments: Iterable[tuple[int, int]]) -> None:
        """Remove all files of these segments (id, generation) that are there. Raises OSError."""
        for segment_id, generation in segments:
            self.remove_log(segment_id, generation)
            self.remove_companions(segment_id)

    def remove_companions(self, segment_id: int) -> None:
        """Remove the files that all generations of a segment share. Raises OSError."""
        for suffix in OF_A_SEGMENT:
            self.remove_file(segment_id, suffix)

    def remove_empty(self, segment_ids: Iterable[int]) -> None:
        """Remove the files of each listed segment whose log of generation 0 is empty or missing. Raises OSError."""
        self.remove_segments(
            (segment_id, 0) for segment_id in segment_ids if not self._files.size_of(self.file(segment_id, LOG))
        )

    def remove_log(self, segment_id: int, generation: int) -> None:
        """Remove one generation of a segment's log. Raises OSError."""
        for suffix in OF_A_LOG:
            self.remove_file(segment_id, suffix, generation)

    def remove_checkpoints(self) -> None:
        """Have the next recovery scan each log from its start. Raises OSError."""
        for name in self._files.listdir(self.path):
            if name.endswith(f".{CHECKPOINT}"):
                self._files.unlink(f"{self.path}/{name}")
                self._files.sync_folder(self.path)

    def remove_file(self, segment_id: int, suffix: str, generation: int = 0) -> None:
        """Remove one file if it is there. Raises OSError."""
        remove_if_present(self._files, self.file(segment_id, suffix, generation))


def parse_file_name(name: str) -> tuple[int, int, str] | None:
    """Segment id, generation and suffix of a segment's file; None for any other file."""
    numbers, _, suffix = name.partition(".")
    found = re.fullmatch(r"([0-9]{10})(?:-([1-9][0-9]*))?", numbers)
    if found is None or suffix not in (*OF_A_LOG, *OF_A_SEGMENT):
        return None
    return int(found[1]), int(found[2] or 0), suffix
