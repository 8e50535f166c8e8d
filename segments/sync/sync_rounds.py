"""Runs the sync rounds on the commit thread. Each makes a set of logs durable.

Small appends to several logs are copied to the journal, and share one sync of it. Every other log has its own file
synced. A round with only one log normally skips the journal, which would add a write and save no sync.
"""

import errno
import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from operator import call

from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import read_exactly
from walrusmq.segments.counters import StoreCounters
from walrusmq.segments.log.handles import OpenFile
from walrusmq.segments.log.open_log import MAX_JOURNALED_BYTES, OpenLog
from walrusmq.segments.log.producer_files import parse_producers
from walrusmq.segments.log.segment_start import SegmentStart
from walrusmq.segments.sync.journal import LOGS_PER_SYNC_THREAD, MAX_FILE_BYTES, Appended, Journal, in_parallel

logger = logging.getLogger("walrusmq.segments")


SHORTEST_SYNC_S = 1e-9
"""The duration that is reported if the clock is too coarse to time a sync. A duration of 0 would mean failure."""
MAX_STOP_FILE_SYNCS = 32
"""Even a slow disk syncs this many logs within the time limit of a shutdown."""
SLOW_SYNC_S = 0.005
"""If a sync takes this long, it is worth starting a thread for every two files."""
CRAWLING_SYNC_S = 0.05
"""From here on, each file and folder gets a thread."""


class LogSync:
    """One log to sync, up to where it ended when the loop handed it over."""

    __slots__ = (
        "done",
        "end_offset",
        "error",
        "folders",
        "handle",
        "log",
        "max_timestamp",
        "needs_file",
        "position",
        "recent",
        "recent_bytes",
        "seconds",
    )

    def __init__(self, log: OpenLog, handle: OpenFile | None, done: SyncDone, needs_file: bool) -> None:
        self.log = log
        self.handle = handle
        self.done = done
        self.needs_file = needs_file
        """Whether the log's own file must be synced, because a copy in the journal isn't enough."""

        self.end_offset = log.end_offset
        self.position = log.position
        self.max_timestamp = log.indexes.max_timestamp
        self.folders = log.folders_to_sync
        self.recent: bytearray | None = None
        """A copy of the bytes appended since the last sync. If the copy is incomplete, they are read from the file."""
        self.recent_bytes = 0
        """The size that was counted for the copy, which a shutdown may drop."""

        self.error: OSError | None = None
        self.seconds = 0.0
        """How long the sync of the file took; 0 if another sync covered it."""


type SyncDone = Callable[[LogSync], None]
type Started = Callable[[bool], object]
type Report = Callable[[list[LogSync], float], None]
"""Called with finished syncs, and the seconds that their shared sync of the journal took (0 if there was none)."""


def _needs_listing(sync: LogSync) -> bool:
    """Whether this sync has made a log durable that must go into `ExpectedFiles`, which reveals missing files.

    Most logs have a `.producers` file, which already proves that they existed. A folder's first log has none, and the
    disk may have refused that of a later log.
    """
    log = sync.log
    return sync.error is None and (log.segment.id == 1 or len(sync.folders) > 1 or log.unwritten_producers is not None)


def _sync_producers(log: OpenLog, start: SegmentStart) -> None:
    """Sync a log's `.producers` file. Raises OSError only if other replicas can take over.

    The only replica must not lose records for a file that recovery rebuilds from the earlier segments.
    """
    try:
        start.sync_content()
    except OSError as error:
        if log.segment.is_replicated:
            raise
        logger.warning("%s: its producer state couldn't be synced: %s", log.file.path, error)
        log.unwritten_producers = parse_producers(start.content, log.segment.first_offset)


class SyncRounds:
    """Runs the commit thread's rounds. A round syncs each log once, through the journal or by itself."""

    def __init__(self, files: Files, counters: StoreCounters, report: Report) -> None:
        self._files = files
        self._counters = counters
        self._report = report
        self.journal = Journal(files, self._record_failure)
        self._last_sync_s = 0.0

    def prefer_journal(self, last: list[LogSync], waiting: Iterable[LogSync]) -> None:
        """At shutdown, sync through the journal if there are many logs. There may be no time to sync each file."""
        logs = {sync.log for sync in last}  # other waiting logs may be sealed, and then need their own file synced
        if self.journal.is_in_use and len(logs) > MAX_STOP_FILE_SYNCS:
            for sync in [*last, *(other for other in waiting if other.log in logs)]:
                sync.needs_file = sync.log.needs_own_sync
                sync.recent = None

    def run(self, syncs: list[LogSync], starts: Sequence[SegmentStart] = (), started: Started | None = None) -> None:
        """Sync each log once, even if it was requested several times. The last request has the furthest end.

        ``starts`` share the journal's sync, and ``started`` is told whether the journal has taken them.
        """
        last = {sync.log: sync for sync in syncs}
        if starts or len(last) > 1 or self.journal.has(syncs[0].log):
            small = self._small_appends(syncs, last)
            if starts and not self._has_room(small, starts):
                starts = ()
            seconds = self._sync_journal(small, starts) if small or starts else 0.0
            if started is not None:
                started(bool(starts and seconds))

            if seconds or not syncs:
                if len(small) == len(last):
                    self._finish(syncs, seconds)
                    return
                for log, *_ in small:
                    del last[log]
                self._finish([sync for sync in syncs if sync.log not in last], seconds)
                syncs = [sync for sync in syncs if sync.log in last]

        try:
            self._sync_files(last)
        except OSError as error:  # the syncs share one flush of the drive's cache, and that flush has failed
            for log in last:
                log.sync_error = log.sync_error or error
                self._record_failure(log)

        self.journal.release(last)
        self._finish(syncs, 0.0)

    def _has_room(self, small: list[Appended], starts: Sequence[SegmentStart]) -> bool:
        size = sum(len(data) for _, _, data, _ in small) + sum(len(start.content) for start in starts)
        return self.journal.has_room(size, len(small) + 2 * len(starts))

    def _sync_files(self, last: dict[OpenLog, LogSync]) -> None:
        """Sync the logs, and the other files and the folders that they need. Raises as `in_parallel`."""
        work: list[Callable[[], None]] = []
        folders: dict[str, list[OpenLog]] = {}  # new partitions share a parent folder, which needs only one sync
        for log, sync in last.items():
            if log.sync_error is None:
                work.append(partial(self._for_logs, [log], self._sync_file, sync))
                if (start := self.journal.start_of(log)) is not None:
                    work.append(partial(self._for_logs, [log], partial(_sync_producers, log), start))
                for folder in self.journal.folders_for(log, sync.folders):
                    folders.setdefault(folder, []).append(log)
        work += [partial(self._for_logs, logs, self._files.sync_folder, folder) for folder, logs in folders.items()]
        per_thread = 2 if self._last_sync_s >= SLOW_SYNC_S else LOGS_PER_SYNC_THREAD
        in_parallel(call, work, 1 if self._last_sync_s >= CRAWLING_SYNC_S else per_thread)

    def _finish(self, syncs: list[LogSync], journal_s: float) -> None:
        for sync in syncs:
            log = sync.log
            sync.error = log.sync_error
            if sync.position > log.durable_position:
                log.durable_position = sync.position
        new = [sync.log for sync in syncs if sync.folders and sync.position and _needs_listing(sync)]
        self._report(syncs, journal_s)
        self.journal.list_new_files(new)

    def _small_appends(self, syncs: list[LogSync], last: dict[OpenLog, LogSync]) -> list[Appended]:
        """Return the appends that go to the journal. The list is empty unless the journal has room for them all."""
        recent: dict[OpenLog, list[bytearray]] = {}
        if len(syncs) > len(last):
            for sync in syncs:
                recent.setdefault(sync.log, []).append(sync.recent or bytearray())

        excluded = {sync.log for sync in syncs if sync.needs_file}
        small: list[Appended] = []
        total = 0
        for log, sync in last.items():
            start = log.durable_position or log.synced_position
            size = sync.position - start
            if log in excluded or log.sync_error is not None or not 0 <= size <= MAX_JOURNALED_BYTES:
                continue

            total += size
            if total > MAX_FILE_BYTES:
                return []

            data = b"".join(recent[log]) if recent else sync.recent
            if data is None or len(data) != size:
                data = self._read_back(sync, start)
            if data is not None:
                small.append((log, start, data, sync.folders))

        return small if small and self.journal.has_room(total, len(small)) else []

    def _read_back(self, sync: LogSync, start: int) -> bytes | None:
        """The log's bytes at or after `start`. None if they can't be read, so that the log's file is synced."""
        size = sync.position - start
        with suppress(OSError), self._open_log(sync) as fd:
            data = read_exactly(self._files, fd, size, start)
            return data if len(data) == size else None
        return None

    def _sync_journal(self, appended: list[Appended], starts: Sequence[SegmentStart]) -> float:
        """Write the appends to the journal, and sync it. Returns how many seconds that took, or 0 if it failed."""
        started = self._counters.begin_sync()
        is_durable = self.journal.append(appended, starts)
        seconds = self._last_sync_s = self._counters.end_sync(started)
        return max(seconds, SHORTEST_SYNC_S) if is_durable else 0.0

    def _sync_file(self, sync: LogSync) -> None:
        started = self._counters.begin_sync()
        try:
            if sync.handle is not None:
                sync.log.sync(sync.handle.fd)
            else:
                with self._open_log(sync) as fd:
                    sync.log.sync(fd)
        finally:
            sync.seconds = self._last_sync_s = self._counters.end_sync(started)

    def _for_logs[T](self, logs: list[OpenLog], sync: Callable[[T], None], what: T) -> None:
        """Make one sync. If it fails, so have the logs that need it."""
        try:
            sync(what)
            return
        except OSError as error:
            failure = error
        except Exception as error:
            logger.exception("syncing %s failed unexpectedly", logs[0].file.path)
            failure = OSError(errno.EIO, f"{type(error).__name__}: {error}")
        for log in logs:
            if log.sync_error is None or log.sync_error is failure:
                log.sync_error = failure
                self._record_failure(log)

    def _record_failure(self, log: OpenLog) -> None:
        """Count a failed sync, and record it for the next start, in case this process is killed."""
        self._counters.failed_syncs += 1
        if not isinstance(log.sync_error, FileNotFoundError):  # the mark file would block the folder's removal
            log.folder.mark_unsynced(log.segment.id)

    @contextmanager
    def _open_log(self, sync: LogSync) -> Iterator[int]:
        """Yield the log's descriptor, reopening the file if needed. Linux 4.17+ still reports earlier write errors."""
        fd = self._files.open(sync.log.file.path) if sync.handle is None else sync.handle.fd
        try:
            yield fd
        finally:
            if sync.handle is None:
                self._files.close(fd)
