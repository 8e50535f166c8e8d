"""Group commit: the thread that syncs appended batches, the callbacks that wait for it, and its counters.

The loop passes each log's current end to the thread, which then syncs. So everything up to that end is on disk when it
reports back. While one round runs, the next one accumulates, so thousands of batches share a sync.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import threading
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from queue import Empty, SimpleQueue

from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.clock import perf_counter
from walrusmq.runtime.files import Files
from walrusmq.runtime.time_slicer import TimeSlicer
from walrusmq.segments.log.handles import OpenFile
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import UNSYNCED

logger = logging.getLogger("walrusmq.segments")

MAX_RECENT_SYNCS = 256
"""How many syncs are counted together. Counting each one separately would add 3% to a lone Produce request."""
MAX_PINNED = 256
"""The limit on extra descriptors that pending syncs hold. Beyond it, the thread opens files by path."""
MAX_STOP_THREADS = 32
"""A stop syncs its logs on up to this many threads, because concurrent syncs share the disk's flushes."""
LOGS_PER_STOP_THREAD = 16


class LogSync:
    """One log to sync, up to where it ended when the loop handed it over."""

    __slots__ = ("done", "end_offset", "error", "folders", "handle", "log", "max_timestamp", "position", "seconds")

    def __init__(self, log: OpenLog, handle: OpenFile | None, done: SyncDone) -> None:
        self.log = log
        self.handle = handle
        self.done = done
        self.end_offset = log.end_offset
        self.position = log.position
        self.max_timestamp = log.indexes.max_timestamp
        self.folders = log.folders_to_sync
        self.error: OSError | None = None
        self.seconds = 0.0
        """How long the sync took; 0 if a later one of the same log covered it."""


SyncDone = Callable[[LogSync], None]
_Handed = tuple[LogSync, bool]


class CommitThread:
    """Syncs logs for their partitions. Everything but `_run` and what it calls happens on the event loop's thread."""

    def __init__(self, files: Files, interval_ms: int, counters: StoreCounters, slicer: TimeSlicer) -> None:
        self._files = files
        self._slicer = slicer
        self._interval_s = interval_ms / 1000
        self._counters = counters
        self._queue: SimpleQueue[_Handed | None] = SimpleQueue()
        self._wanted: dict[OpenLog, SyncDone] = {}
        self._dirty: dict[OpenLog, SyncDone] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._timers: dict[OpenLog, asyncio.TimerHandle] = {}
        self._pinned = 0
        self._is_stopping = False
        self._is_closed = False
        self._unreported: deque[LogSync] = deque()
        self._thread: threading.Thread | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._ended: asyncio.Future[None] | None = None

    def request(self, log: OpenLog, done: SyncDone) -> None:
        """Sync soon: all appends of this loop iteration share the sync. `done` is called on the loop."""
        requested = self._wanted
        if log not in requested:
            if not requested:
                self._running_loop().call_soon(self._hand_over)
            requested[log] = done

    def request_later(self, log: OpenLog, done: SyncDone) -> None:
        """Sync within `fsync.interval.ms`, after any urgent syncs."""
        dirty = self._dirty
        if log not in dirty:
            if not dirty:
                self._timer = self._running_loop().call_later(self._interval_s, self._hand_over_dirty)
            dirty[log] = done

    def request_within(self, log: OpenLog, done: SyncDone, delay_ms: int) -> None:
        """Sync at most `flush.ms` after the first call since the last sync."""
        if log not in self._timers:
            self._timers[log] = self._running_loop().call_later(delay_ms / 1000, self._due, log, done)

    def forget(self, log: OpenLog) -> None:
        """Start no more syncs of a log that is being removed."""
        self._wanted.pop(log, None)
        self._dirty.pop(log, None)
        timer = self._timers.pop(log, None)
        if timer is not None:
            timer.cancel()

    async def stop(self) -> None:
        """Stop the thread once all pending syncs are done and reported. Later requests are ignored."""
        if self._timer is not None:
            self._timer.cancel()
        for timer in self._timers.values():
            timer.cancel()
        self._is_stopping = bool(self._thread or self._wanted)
        self._hand_over()
        self._is_closed = True
        thread = self._thread
        if thread is None:
            return
        self._ended = self._running_loop().create_future()
        self._queue.put(None)
        await self._ended
        thread.join()
        self._thread, self._is_stopping = None, False

    def _running_loop(self) -> asyncio.AbstractEventLoop:
        if self._loop is None:
            self._loop = asyncio.get_running_loop()
        return self._loop

    def _hand_over(self) -> None:
        requested, self._wanted = self._wanted, {}
        self._put(requested, is_urgent=True)

    def _hand_over_dirty(self) -> None:
        dirty, self._dirty = self._dirty, {}
        self._put(dirty, is_urgent=False)

    def _due(self, log: OpenLog, done: SyncDone) -> None:
        del self._timers[log]
        self._put({log: done}, is_urgent=False)

    def _put(self, logs: dict[OpenLog, SyncDone], *, is_urgent: bool) -> None:
        if self._is_closed:
            return
        if logs and self._thread is None:
            self._thread = threading.Thread(target=self._run, name="walrus-commit", daemon=True)
            self._thread.start()
        for log, done in logs.items():
            handle = log.file.handle if self._pinned < MAX_PINNED else None
            if handle is not None:
                handle.pin()
                self._pinned += 1
            self._queue.put((LogSync(log, handle, done), is_urgent))

    def _report(self, finished: list[LogSync]) -> None:
        """On the loop, report the results of one round."""
        recent = self._counters.recent_syncs
        for sync in finished:
            if recent is not None and sync.seconds:
                recent.seconds.append(sync.seconds)
                recent.entries.append(max(0, sync.end_offset - sync.log.synced_offset))
                if len(recent.seconds) >= MAX_RECENT_SYNCS:
                    recent.flush()
            if sync.handle is not None:
                sync.handle.unpin()
                self._pinned -= 1
        is_reporting = bool(self._unreported)
        self._unreported.extend(finished)
        if not is_reporting:
            self._slicer.work_off(self._report_next)

    def _report_next(self) -> bool:
        if self._unreported:
            sync = self._unreported.popleft()
            sync.done(sync)
        return bool(self._unreported)

    def _run(self) -> None:
        """The thread's main loop. Each round syncs all urgent logs and one other. The last round syncs them all."""
        assert self._loop is not None
        later: deque[LogSync] = deque()
        must_end = False
        while not must_end:
            gathered, must_end = self._gather(wait=not later)
            while self._is_stopping and not must_end:  # the stop is still handing over its logs
                more, must_end = self._gather(wait=True)
                gathered += more
            urgent = [sync for sync, is_urgent in gathered if is_urgent]
            later.extend(sync for sync, is_urgent in gathered if not is_urgent)
            if must_end:
                urgent = sorted([*later, *urgent], key=lambda sync: sync.end_offset)
                later.clear()
            for round_of in (urgent, [later.popleft()] if later else []):
                if round_of:
                    self._sync_all(round_of)
                    self._loop.call_soon_threadsafe(self._report, round_of)
        self._loop.call_soon_threadsafe(self._end)

    def _end(self) -> None:
        assert self._ended is not None
        if self._unreported:
            self._running_loop().call_soon(self._end)
        else:
            self._ended.set_result(None)

    def _gather(self, *, wait: bool) -> tuple[list[_Handed], bool]:
        """Collect the pending requests, and whether they are the last."""
        handed: list[_Handed] = []
        try:
            item = self._queue.get(block=wait)
            for _ in range(self._queue.qsize()):
                if item is None:
                    break
                handed.append(item)
                item = self._queue.get_nowait()
        except Empty:
            return handed, False
        if item is None:
            return handed, True
        handed.append(item)
        return handed, False

    def _sync_all(self, syncs: list[LogSync]) -> None:
        """Sync each log once, even if it was requested several times. The last request has the furthest end."""
        last = {sync.log: sync for sync in syncs}
        if self._is_stopping and len(last) > LOGS_PER_STOP_THREAD:
            from concurrent.futures import ThreadPoolExecutor

            every, threads = list(last.values()), min(len(last) // LOGS_PER_STOP_THREAD, MAX_STOP_THREADS)
            with ThreadPoolExecutor(threads, "walrus-commit") as pool:
                list(pool.map(self._sync_each, (every[first::threads] for first in range(threads))))
        else:
            self._sync_each(last.values())
        for sync in syncs:
            sync.error = sync.log.sync_error

    def _sync_each(self, syncs: Iterable[LogSync]) -> None:
        for sync in syncs:
            log = sync.log
            if log.sync_error is None:
                try:
                    self._sync(sync)
                except OSError as error:
                    log.sync_error = error
                except Exception as error:
                    logger.exception("syncing %s failed unexpectedly", log.file.path)
                    log.sync_error = OSError(errno.EIO, f"{type(error).__name__}: {error}")
                if log.sync_error is not None:
                    self._counters.failed_syncs += 1
                    self._mark(log)

    def _sync(self, sync: LogSync) -> None:
        counters = self._counters
        started = counters.sync_began_at = perf_counter()
        try:
            if sync.handle is not None:
                self._files.fdatasync(sync.handle.fd)
            else:
                self._sync_by_path(sync.log.file.path)
            for folder in sync.folders:
                self._files.sync_folder(folder)
        finally:
            sync.seconds = perf_counter() - started
            counters.sync_began_at = 0.0
            counters.sync_seconds += sync.seconds
            counters.syncs += 1

    def _mark(self, log: OpenLog) -> None:
        """Record the failure for the next start, in case this process is killed.

        A power loss drops both this mark and the cache.
        """
        with suppress(OSError):
            self._files.close(self._files.open(log.folder.file(log.segment.id, UNSYNCED), create=True))

    def _sync_by_path(self, path: str) -> None:
        """Sync a file that the pool had to close. Linux (since 4.17) still reports its earlier write errors."""
        fd = self._files.open(path)
        try:
            self._files.fdatasync(fd)
        finally:
            self._files.close(fd)


Acknowledged = Callable[[KafkaError | None], None]


def settles(outcome: asyncio.Future[KafkaError | None]) -> Acknowledged:
    """A callback that resolves a future, unless it was cancelled."""

    def settle(error: KafkaError | None) -> None:
        if not outcome.done():
            outcome.set_result(error)

    return settle


class Acknowledgements:
    """Callbacks by the end offset that they wait for. Called on the event loop's thread, in order."""

    __slots__ = ("_waiting",)

    def __init__(self) -> None:
        self._waiting: deque[tuple[int, Acknowledged]] | None = None  # an empty deque takes 0.7 KB

    def __len__(self) -> int:
        return len(self._waiting or ())

    def add(self, end_offset: int, callback: Acknowledged) -> None:
        """Call `callback` once the log is synced up to `end_offset`, after those added before."""
        if self._waiting is None:
            self._waiting = deque()
        self._waiting.append((end_offset, callback))

    def release(self, synced_offset: int) -> None:
        """Run the callbacks up to the synced offset."""
        waiting = self._waiting
        while waiting and waiting[0][0] <= synced_offset:
            waiting.popleft()[1](None)

    def fail(self, error: KafkaError) -> None:
        """Fail all waiting callbacks."""
        waiting, self._waiting = self._waiting, None
        for _, callback in waiting or ():
            callback(error)


class RecentSyncs:
    """The duration and the entries of each sync that isn't counted yet. Used on the event loop."""

    __slots__ = ("_count", "entries", "seconds")

    def __init__(self, count: Callable[[list[float], list[int]], None]) -> None:
        self._count = count
        self.seconds: list[float] = []
        self.entries: list[int] = []

    def flush(self) -> None:
        """Count them now."""
        self._count(self.seconds, self.entries)
        self.seconds, self.entries = [], []


class StoreCounters:
    """Counts since the start."""

    __slots__ = (
        "failed_syncs",
        "failed_writes",
        "recent_syncs",
        "slow_writes",
        "sync_began_at",
        "sync_seconds",
        "syncs",
    )

    def __init__(self) -> None:
        self.syncs = 0
        """Calls of fdatasync for log files on the commit thread."""
        self.sync_seconds = 0.0
        """Time spent in them, including folder syncs."""
        self.sync_began_at = 0.0
        """When the running sync began; 0 if there is none."""
        self.recent_syncs: RecentSyncs | None = None
        """Set by whoever wants to know about each sync."""
        self.failed_syncs = 0
        self.failed_writes = 0
        self.slow_writes = 0
        """Writes of batches that took longer than SLOW_WRITE_S, whether on the event loop or on the thread."""

    def synced_s(self) -> float:
        """The time spent in syncs so far, including one that is still running."""
        finished_s, began_at = self.sync_seconds, self.sync_began_at
        return finished_s + (perf_counter() - began_at if began_at else 0.0)
