"""The journal: one sync makes small appends to any number of logs durable.

Batches are always written to their logs, and read from there. The journal holds a second copy until the log's own file
is synced. The journal has two files: while one gets new entries, `flush` syncs the logs named in the other file, and
then clears that file. After a crash, the node *replays* the journal: it writes the entries to their logs again, before
any log is read.

The first files of a new segment (`SegmentStart`) go the same way, so that many rollovers share one sync too.

The journal only saves time. If it is full, or the disk refuses it, the commit thread syncs each file instead.
"""

import errno
import logging
import math
import os
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from functools import partial
from threading import Lock

from walrusmq.runtime.disk.disk_space import DiskSpace
from walrusmq.runtime.disk.files import Buffer, Files
from walrusmq.runtime.disk.recovery_table import judge
from walrusmq.runtime.system import system
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.work.background import Background
from walrusmq.segments.log.corruption import ByteRange, copy_out
from walrusmq.segments.log.expected_files import ExpectedFiles
from walrusmq.segments.log.journal_files import (
    BATCHES,
    CREATED,
    ENTRY_BYTES,
    GROWTH_BYTES,
    JOURNAL_FILES,
    SHRUNK_BYTES,
    SYNCED,
    JournaledLog,
    JournalFile,
    journaled_logs,
    load_journal,
    pack_entry,
)
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import PartitionFolder
from walrusmq.segments.log.segment_start import SegmentStart
from walrusmq.segments.log.set_aside import path_aside

logger = logging.getLogger("walrusmq.segments")


MAX_FILE_BYTES = 32 << 20
"""The limit on the batches in each of the two files, and so on the time of a replay."""
FLUSH_BYTES = 24 << 20
"""A flush is due at this size. A flush syncs each busy log once, so a smaller journal would cost more syncs."""
MIN_STOP_FLUSH_S = 0.2
"""A shutdown syncs logs for at least this long, even if its other steps have used up the time."""
LOGS_PER_SYNC_THREAD = 16

type Appended = tuple[OpenLog, int, Buffer, tuple[str, ...]]
"""A log, a position, the bytes from there on, and the folders that must be synced if the log's file is new."""


class _OutOfTime(Exception):
    """A shutdown has no time left to sync more logs."""


class _DriveFlushFailed(OSError):
    """On macOS, several syncs share one flush of the drive's cache. That flush failed, so none of them is durable."""


@dataclass(slots=True)
class _Postponed:
    """A partition's logs that couldn't be replayed at startup, and so may lack acknowledged batches."""

    error: OSError
    logged_errno: int | None
    logs: list[JournaledLog] = field(default_factory=list)
    is_queued: bool = False
    """Whether another attempt is waiting or running."""


class Journal:
    """Keeps a synced copy of small appends until their own logs are synced.

    The commit thread and the thread that flushes use it. The event loop never takes its lock.
    """

    def __init__(self, files: Files, sync_failed: Callable[[OpenLog], None]) -> None:
        self._files = files
        self._sync_failed = sync_failed
        self._folder = ""
        self.unwritten_marks: set[str] = set()
        """The store's marks of failed syncs that the disk had no room for: see `PartitionFolder`."""

        self.expected = ExpectedFiles(files)
        self._listed: set[JournalFile] = set()
        """The journal's files that are already listed in `expected`, which reveals missing files at startup."""

        self._lock = Lock()
        """Held while the journal's files are used. A flush releases the lock while it syncs the logs."""
        self._pair: list[JournalFile] = []
        """The older file, and the one that gets new entries."""
        self._logs: dict[JournalFile, set[OpenLog]] = {}
        """The logs whose entries a replay would apply."""
        self._folders: dict[OpenLog, tuple[str, ...]] = {}
        """For each new log, the folders that aren't synced yet. Until they are, a replay would create the file."""
        self._starts: dict[JournalFile, dict[bytes, SegmentStart]] = {}
        """By log id, the segments whose first files a replay would make."""

        self._is_failing = False
        self._needs_replay = False
        self._flushes_until_s = math.inf
        """When a flush gives up, by `clocks.steady_s`."""
        self.has_files = False
        """Whether the journal has been written to since the node started."""
        self.is_in_use = False
        """Whether the journal accepts entries. It does after `start`, unless a log couldn't be replayed."""

        self._postponed: dict[str, _Postponed] = {}
        """By the path of the partition's folder."""
        self._is_copy = False

    def start(
        self,
        topics_folder: str,
        *,
        is_outdated: bool = False,
        is_copy: bool = False,
        has_lost_power: bool = True,
        on_loss: Callable[[], None] = lambda: None,
    ) -> bool:
        """Replay the entries that the last run left in the journal. Raises OSError.

        With ``is_outdated``, nothing is replayed, because the logs have been used since that run.

        Returns whether the journal has lost entries. Any log may then lack its last batches, and ``on_loss`` must
        record that durably.
        """
        self._folder = topics_folder
        self._pair = [JournalFile(self._files, f"{topics_folder}/{name}") for name in JOURNAL_FILES]
        self._logs = {file: set() for file in self._pair}
        self._starts = {file: {} for file in self._pair}
        self._needs_replay = True

        self.expected.load(topics_folder, is_void=is_copy)
        found = load_journal(self._pair)
        has_lost = not is_outdated and self._set_aside_corruption(has_lost_power=has_lost_power)
        if has_lost:
            on_loss()
            is_copy = False  # so that the entries after a hole in a log are replayed too
            for log in found.values():
                log.topic = log.topic or ""  # the entry that creates the log's file may have been lost
        self._is_copy = is_copy

        replayed: set[bytes] = set()
        if found and not is_outdated:
            if not is_copy:
                for log in found.values():
                    _, path = log.place(self._files, topics_folder)
                    self.expected.expect(path, log.synced_bytes)
            in_parallel(lambda log: self._replay(log, replayed), list(found.values()))
            logger.info("replayed the journal after an unclean stop: %d logs", len(replayed))

        self.expected.rewrite(without=JOURNAL_FILES)
        if self._postponed:
            self._cancel_replayed([found[log_id] for log_id in sorted(replayed)])
            return has_lost

        for file in self._pair:  # the older file first, because the newer file may cancel entries in the older one
            file.remove()
        self._pair[1].begin(1)
        self.is_in_use = True
        self._needs_replay = False
        return has_lost

    def _set_aside_corruption(self, *, has_lost_power: bool) -> bool:
        """Report each file that has lost entries, and keep a copy of it. Returns whether there is one."""
        has_lost = False
        for file in self._pair:
            size = self._files.size_of(file.path)
            verdict = file.verdict
            # unless the machine has lost power, the logs have everything that a missing or short journal had
            if has_lost_power and not verdict.is_loss:
                listed_bytes = self.expected.synced_bytes(file.path) or 0
                needs_start = listed_bytes >= SHRUNK_BYTES  # 0.12.0 listed one byte, and kept no start in a shrunk file
                intact_bytes = 0 if needs_start and not file.has_valid_start else size or 0
                verdict = judge(size, intact_bytes, synced_bytes=max(file.synced_bytes, listed_bytes))

            if verdict.is_loss:
                has_lost = True
                logger.error(
                    "%s %s, so any partition may lack records that were acknowledged in the last seconds before the "
                    "stop. What is intact is replayed, and no offset is used again%s",
                    file.path,
                    verdict.value,
                    self._keep_copy(file.path, size) if size else "",
                )
        return has_lost

    def _keep_copy(self, path: str, size_bytes: int) -> str:
        try:
            kept_path = path_aside(self._files, self._folder, os.path.basename(path))
            copy_out(self._files, path, [ByteRange(0, size_bytes)], kept_path)
        except OSError as error:  # the disk may be full
            return f". No copy of the file could be kept: {error}"
        return f". The file is kept as {kept_path}"

    def _replay(self, log: JournaledLog, replayed: set[bytes]) -> None:
        try:
            log.replay(self._files, self._folder, self.unwritten_marks, is_copy=self._is_copy)
        except OSError as error:
            self._postpone(log, error)
        else:
            replayed.add(log.log_id)

    def _cancel_replayed(self, logs: list[JournaledLog]) -> None:
        """Keep the next start from replaying these logs again. If that fails, they can't be used yet either."""
        try:
            if logs:
                self._cancel(logs)
        except OSError as error:
            for log in logs:
                self._postpone(log, error)

    def _cancel(self, logs: list[JournaledLog]) -> None:
        with self._lock, closing(self._pair[1]) as file:
            file.append(_synced_entries(log.log_id for log in logs))

    def _postpone(self, log: JournaledLog, error: OSError) -> None:
        folder, path = log.place(self._files, self._folder)
        lacks = "free space" if error.errno == errno.ENOSPC else "that to be fixed"
        why = f"the journal has records for {path}, which can't be written: {error}. Its partition waits for {lacks}"
        logger.error("%s", why)
        self._postponed.setdefault(folder.path, _Postponed(OSError(error.errno, why), error.errno)).logs.append(log)

    def postponed_folders(self) -> set[str]:
        """The names of the folders in which a postponed replay will create a log. They may not exist yet."""
        waiting = self._postponed.items()
        return {os.path.basename(path) for path, replay in waiting if any(log.topic is not None for log in replay.logs)}

    def require_replay(self, folder: PartitionFolder, thread: Background) -> None:
        """Raise OSError if a partition must not be opened, because its logs couldn't be replayed at startup.

        The replay is then tried again on the partition's ``thread``, so a later call may succeed.
        """
        waiting = self._postponed.get(folder.path)
        if waiting is None:
            return
        if not waiting.is_queued:
            waiting.is_queued = True
            thread.start(f"replaying the journal for {folder.path}", partial(self._finish_replay, folder.path))
        raise OSError(*waiting.error.args)

    def _finish_replay(self, path: str) -> None:
        waiting = self._postponed[path]
        needed_bytes = GROWTH_BYTES + sum(len(run.data) for log in waiting.logs for run in log.runs)
        try:
            if DiskSpace.of(self._files, self._folder).free_bytes > needed_bytes:
                for log in waiting.logs:
                    log.replay(self._files, self._folder, self.unwritten_marks, is_copy=self._is_copy)
                self._cancel(waiting.logs)
                del self._postponed[path]
                logger.info("replayed the journal for %s, now that the disk takes it", path)
        except OSError as error:
            if error.errno != waiting.logged_errno:
                waiting.logged_errno = error.errno
                logger.error("the journal still can't be replayed for %s: %s", path, error)
        finally:
            waiting.is_queued = False

    def has(self, log: OpenLog) -> bool:
        """Whether a replay would write to this log, or would make it again although it has records."""
        if not self.has_files:
            return False
        return any(log in logs for logs in self._logs.values()) or bool(log.position and self.start_of(log))

    def start_of(self, log: OpenLog) -> SegmentStart | None:
        """The log's first files, if they are durable only in the journal."""
        for starts in self._starts.values():
            if (start := starts.get(log.id)) is not None:
                return start
        return None

    @property
    def is_empty(self) -> bool:
        return not self.is_in_use or not any(map(self._is_used, self._pair))

    def _is_used(self, file: JournalFile) -> bool:
        return bool(file.position or self._logs[file] or self._starts[file])

    @property
    def needs_flush(self) -> bool:
        """Whether the journal will soon be full."""
        return self._pair[1].position >= FLUSH_BYTES and self._has_time()

    def limit_flushing(self, seconds: float) -> None:
        """Make flushes give up this many seconds from now, to bound a shutdown. The next start replays the rest."""
        self._flushes_until_s = clocks.steady_s() + seconds

    def _has_time(self) -> bool:
        return clocks.steady_s() < self._flushes_until_s

    def has_room(self, batch_bytes: int, logs: int) -> bool:
        """Whether `append` should be tried."""
        size = batch_bytes + logs * ENTRY_BYTES
        file = self._pair[1]
        return file.position + size <= MAX_FILE_BYTES and not (file.must_grow_for(size) and self._is_disk_tight())

    def append(self, appended: Iterable[Appended], starts: Iterable[SegmentStart] = ()) -> bool:
        """Make these appends and files durable with one sync. Returns False if the write or the sync failed.

        Each log must already be durable up to the position of its append.
        """
        parts: list[Buffer] = []
        with self._lock:
            logs = self._logs[self._pair[1]]
            self.has_files = True
            for start in starts:
                self._starts[self._pair[1]][start.log_id] = start
                parts.append(start.entries())

            for log, position, data, folders in appended:
                logs.add(log)  # add the log first, because its entry may be replayed even if the sync fails
                if folders and not (log.has_file and log.folder.is_durable):
                    self._folders[log] = folders
                    topic = log.folder.topic.encode()
                    parts += pack_entry(log.id, CREATED, 0, len(topic)), topic
                parts += pack_entry(log.id, BATCHES, position, len(data)), data
            return self._write(*parts)

    def list_new_files(self, logs: Iterable[OpenLog]) -> None:
        """After a round of syncs, list the journal's files and these new logs as `expected`."""
        used = [file for file in self._pair if file.position and file not in self._listed]
        self._listed.update(used)
        self.expected.add({file.path: SHRUNK_BYTES for file in used} | {log.file.path: 1 for log in logs})

    @property
    def has_starts(self) -> bool:
        """Whether any segment's first files are durable only in the journal."""
        return any(self._starts.values())

    def folders_for(self, log: OpenLog, folders: tuple[str, ...]) -> tuple[str, ...]:
        """The folders to sync along with a log's file: these, and any that are durable only in the journal."""
        if not (self._folders or self.has_starts):
            return folders
        # An earlier log of the partition may have made the folder.
        if folders or log in self._folders or self.start_of(log) is not None:
            return log.folder.path, self._folder
        return ()

    def release(self, logs: Iterable[OpenLog]) -> None:
        """Cancel the entries of these logs, after a sync of their own files. No replay writes to them any more."""
        released = [log for log in logs if self.has(log)]
        if not released:
            return

        with self._lock:
            try:
                self._rewrite_failed(released)
            except OSError as error:
                logger.error("the journal keeps the records of a log that can't be synced: %s", error)
                released = [log for log in released if log.sync_error is None]

            if released and self._write(_synced_entries(log.id for log in released)):
                for log in released:
                    self._folders.pop(log, None)
                    for starts in self._starts.values():
                        starts.pop(log.id, None)
                for kept in self._logs.values():
                    kept.difference_update(released)

    def flush(self) -> None:
        """Sync the logs that have entries in the older file, and clear it. Raises OSError, and can be repeated.

        If its time runs out, the file keeps all its entries.
        """
        with self._lock:
            older, newer = self._pair
            if not self._is_used(older):
                older.begin(newer.number + 1)
                self._pair = [newer, older]
                older = newer
            logs = list(self._logs[older])
            starts = list(self._starts[older].values())

        synced_folders: set[str] = set()  # new partitions share a parent folder, which needs only one sync
        try:
            in_parallel(lambda log: self._sync_file(log, synced_folders, self._check_time), logs)
            in_parallel(lambda start: self._sync_start(start, synced_folders), starts)
        except _OutOfTime:
            return
        except _DriveFlushFailed as error:  # another sync might succeed without the bytes, so they are written again
            for log in logs:
                log.sync_error = log.sync_error or error
                self._sync_failed(log)
            raise

        with self._lock:
            self._rewrite_failed(self._logs[older])
            older.clear()
            for log in self._logs[older]:
                self._folders.pop(log, None)
            self._logs[older] = set()
            self._starts[older] = {}
            if self._is_disk_tight():
                older.shrink()

    def _sync_start(self, start: SegmentStart, synced_folders: set[str]) -> None:
        self._check_time()
        start.sync_content()
        for folder in start.folders:
            if folder not in synced_folders:
                with suppress(FileNotFoundError):  # its topic was deleted
                    self._files.sync_folder(folder)
                synced_folders.add(folder)

    def _check_time(self) -> None:
        if not self._has_time():
            raise _OutOfTime

    def sync_folder(self, path: str) -> None:
        """Sync the logs in a partition's folder before it is moved, since no replay would find them. Raises OSError."""
        for log in {log for logs in self._logs.values() for log in logs.copy() if log.folder.path == path}:
            self._sync_file(log, set())

        all_starts = [start for starts in self._starts.values() for start in starts.copy().values()]
        for start in all_starts:
            if start.folder.path == path:
                start.sync()

    def stop(self) -> bool:
        """Sync all logs and remove the files. Returns False if the next start has to replay them."""
        self._flushes_until_s = max(self._flushes_until_s, clocks.steady_s() + MIN_STOP_FLUSH_S)
        try:
            while not self.is_empty:
                self._check_time()
                self.flush()

            if self.is_in_use:
                self.expected.rewrite(without=JOURNAL_FILES)
            if self.has_files:
                for file in self._pair:
                    file.remove()
        except _OutOfTime:
            logger.info("there is no time to sync each log, so the journal keeps their last records for the next start")
            self._needs_replay = True
        except OSError as error:
            logger.warning("the journal couldn't be emptied, so the next start replays it: %s", error)
            self._needs_replay = True
        finally:
            if self.is_in_use:  # otherwise a postponed replay may be using a file
                for file in self._pair:
                    file.close()
            self.is_in_use = self.has_files = False

        return not self._needs_replay

    def _write(self, *parts: Buffer) -> bool:
        file = self._pair[1]
        try:
            file.append(*parts)
        except Exception as error:  # even a bug mustn't end the commit thread
            if not self._is_failing:
                logger.warning("%s can't be written, so each log is synced by itself: %s", file.path, error)
            self._is_failing = True
            return False
        self._is_failing = False
        return True

    def _sync_file(
        self, log: OpenLog, synced_folders: set[str], before_sync: Callable[[], None] = lambda: None
    ) -> None:
        """Sync a log's file. Raises OSError if the file can't be opened. A failed sync sets `sync_error` instead."""
        if log.sync_error is not None or not self.has(log):
            return

        before_sync()
        with suppress(FileNotFoundError):  # it was removed on purpose
            fd = self._files.open(log.file.path)
            try:
                log.sync(fd)
            except OSError as error:
                logger.error("%s: a sync failed (%s), so the journal's records are written again", log.file.path, error)
                self._sync_failed(log)
            finally:
                self._files.close(fd)

            for folder in self._folders.get(log, ()):
                if folder not in synced_folders:
                    before_sync()
                    self._files.sync_folder(folder)
                    synced_folders.add(folder)

    def _rewrite_failed(self, logs: Collection[OpenLog]) -> None:
        """Replay the journal into those logs whose sync has failed. Raises OSError.

        A failed sync may have dropped acknowledged batches from the page cache.
        """
        failed = [log for log in logs if log.sync_error is not None and self._files.exists(log.file.path)]
        if failed:
            found = journaled_logs(frame for file in self._pair for frame in file.frames())
            for log in failed:
                if log.id in found:
                    found[log.id].replay(self._files, self._folder, self.unwritten_marks)

    def _is_disk_tight(self) -> bool:
        try:
            return DiskSpace.of(self._files, self._folder).is_tight
        except OSError:
            return True


def _synced_entries(log_ids: Iterable[bytes]) -> bytes:
    return b"".join(pack_entry(log_id, SYNCED, 0, 0) for log_id in log_ids)


def in_parallel[T](sync: Callable[[T], None], logs: Sequence[T], per_thread: int = LOGS_PER_SYNC_THREAD) -> None:
    """Call `sync` for each log, on several threads if there are many. Raises what a call has raised.

    The syncs are durable only once this returns. It raises OSError if the drive's last flush fails.
    """

    failed_flushes: list[_DriveFlushFailed] = []

    def sync_each(some: Sequence[T]) -> None:
        with ExitStack() as batch:
            batch.enter_context(system.sync_batch())
            for log in some:
                sync(log)
            try:
                batch.close()
            except OSError as error:
                failed_flushes.append(failure := _DriveFlushFailed(*error.args))
                raise failure from error

    if len(logs) == 1:
        sync(logs[0])
        return
    threads = min(len(logs) // per_thread, system.max_sync_threads)
    if threads < 2:
        sync_each(logs)
        return
    from concurrent.futures import ThreadPoolExecutor

    try:
        with ThreadPoolExecutor(threads, "walrus-syncs") as pool:
            list(pool.map(sync_each, (logs[first::threads] for first in range(threads))))
    except RuntimeError:  # no more threads can be started
        sync_each(logs)
    finally:
        if failed_flushes:  # bytes may be lost, so another thread's error must not hide this one
            raise failed_flushes[0]
