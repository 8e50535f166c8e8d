"""Group commit: the thread that syncs appended batches, and the callbacks that wait for it.

A sync goes through three steps:

1. On the event loop, a partition writes a batch to its log and calls `CommitThread.request`. In its next iteration,
   the loop records where each requested log ends, and hands those ends to the thread.
2. The thread takes everything that has been submitted, and makes it durable in one sync round (``sync_rounds.py``).
   Requests that arrive meanwhile form the next round, so under load many batches share one sync.
3. Back on the loop, each partition's callback learns up to which end its log is durable.

The end is recorded before the sync begins, and only that end is reported. A batch that is written during a sync may
have missed it, and must not be acknowledged yet.

If a round has small appends to several logs, they share one sync of the `journal`. A second thread later *flushes* the
journal: it syncs the logs' own files, so that the journal can be emptied.
"""

import asyncio
import errno
import logging
import threading
from collections import deque
from collections.abc import Callable
from enum import Enum, auto
from functools import partial
from queue import Empty, SimpleQueue

from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.runtime.work.background import Background
from walrusmq.segments.counters import RecentSyncs, StoreCounters
from walrusmq.segments.log.open_log import MAX_JOURNALED_BYTES, OpenLog
from walrusmq.segments.log.segment_start import SegmentStart
from walrusmq.segments.sync.sync_rounds import LogSync as LogSync
from walrusmq.segments.sync.sync_rounds import SyncDone, SyncRounds

logger = logging.getLogger("walrusmq.segments")

MAX_PINNED = 256
"""The limit on extra descriptors that pending syncs hold. Over this limit, the thread opens files by path."""
MAX_RECENT_BYTES = 32 << 20
"""The limit on the copies of batches that pending syncs hold. Beyond it, the thread reads them from their logs."""
FLUSH_S = 10.0
"""How long a log's file may stay unsynced because of the journal. After 30 s, Linux writes the file back by itself,
and a later sync might not report an error from that write."""
FINAL_SYNCS_AT_ONCE = 16
"""How many logs a round syncs for sealing. A failover seals thousands, and new batches must not wait for them all."""


class _SyncPriority(Enum):
    """Who waits for a sync, in falling order of priority."""

    PRODUCER = auto()
    SEAL = auto()
    NOBODY = auto()


type _Start = tuple[SegmentStart, "asyncio.Future[bool]"]
type _Handed = tuple[list[LogSync], _SyncPriority]


class CommitThread:
    """Syncs the open logs of one node. Only `_run`, and the functions that it calls, run on the commit thread.

    ``files`` is the file system, and ``interval_ms`` is the setting ``fsync.interval.ms``. ``counters`` gets the
    metrics. ``slicer`` spreads the callbacks of a large round over several iterations of the event loop.
    """

    def __init__(self, files: Files, interval_ms: int, counters: StoreCounters, slicer: TimeSlicer) -> None:
        self._slicer = slicer
        self._interval_s = interval_ms / 1000
        self._counters = counters
        self._rounds = SyncRounds(files, counters, self._report_soon)
        self.journal = self._rounds.journal
        """Until the store has started the journal, each log is synced separately."""
        self.after_round: Callable[[], None] = lambda: None
        """Runs on the commit thread after each pass, once the producers have been told."""

        self._flusher = Background("walrus-journal")
        self._flush_timer: asyncio.TimerHandle | None = None
        """Starts the next flush of the journal. It is never set while a flush runs."""
        self._is_flushing = False

        self._queue: SimpleQueue[_Handed | None] = SimpleQueue()
        """Carries syncs to the thread. None is always the last item, and ends the thread."""
        self._starts: deque[_Start] = deque()
        """The files that wait for the journal. The thread takes them with its next round for producers."""

        self._requested: dict[OpenLog, SyncDone] = {}
        """The logs that were passed to `request`. While there are any, `_submit_requested` is scheduled."""
        self._dirty: dict[OpenLog, SyncDone] = {}
        """The logs that were passed to `request_later`. While there are any, `_timer` is running."""
        self._timer: asyncio.TimerHandle | None = None
        self._timers: dict[OpenLog, asyncio.TimerHandle] = {}
        """The logs that were passed to `request_within`, each with its own timer."""

        self._pinned = 0
        """How many of the syncs that were handed to the thread keep a file open. It never exceeds `MAX_PINNED`."""
        self._recent_bytes = 0
        """The total size of the batches that were copied for the journal, in all syncs that were submitted."""

        self._is_stopping = False
        """Set before `stop` submits the last requests, so that the thread syncs them all in one round."""
        self._is_closed = False
        """Set after `stop` has submitted the last requests. No sync enters the queue from then on."""

        self._unreported: deque[LogSync] = deque()
        """Finished syncs whose callbacks haven't run, oldest first. While there are any, the slicer works on them."""
        self._thread: threading.Thread | None = None
        """Started by the first sync, so that an idle node has no commit thread."""
        self._loop: asyncio.AbstractEventLoop | None = None
        self._ended: asyncio.Future[None] | None = None
        """Resolved once the thread has finished its last round and every callback has run."""

    def request(self, log: OpenLog, done: SyncDone) -> None:
        """Sync soon: all appends of this loop iteration share the sync. `done` is called on the loop."""
        requested = self._requested
        if log not in requested:
            if not requested:
                self._running_loop().call_soon(self._submit_requested)
            requested[log] = done

    def request_later(self, log: OpenLog, done: SyncDone) -> None:
        """Sync within `fsync.interval.ms`, after any urgent syncs."""
        dirty = self._dirty
        if log not in dirty:
            if not dirty:
                self._timer = self._running_loop().call_later(self._interval_s, self._submit_dirty)
            dirty[log] = done

    def request_within(self, log: OpenLog, done: SyncDone, delay_ms: int) -> None:
        """Sync at most `flush.ms` after the first call since the last sync."""
        if log not in self._timers:
            self._timers[log] = self._running_loop().call_later(delay_ms / 1000, self._due, log, done)

    async def sync_file(self, log: OpenLog) -> OSError | None:
        """Sync the file of a log that gets no more batches. Returns the error if any sync of the log has failed.

        A replay of the journal then no longer writes to the file, so it may be cut, replaced, moved or removed.
        """
        if log.synced_position == log.position and not self.journal.has(log):
            return log.sync_error
        if self._is_closed:
            return OSError(errno.ESHUTDOWN, "the node is stopping")
        ended: asyncio.Future[OSError | None] = self._running_loop().create_future()

        def done(sync: LogSync) -> None:
            if not ended.done():
                ended.set_result(sync.error)

        self._put({log: done}, _SyncPriority.SEAL, needs_file=True)
        return await ended

    async def keep_start(self, start: SegmentStart) -> bool:
        """Put a segment's written files into the journal. If this returns False, the caller must sync them itself."""
        if self._is_stopping or not self.journal.is_in_use or len(start.content) > MAX_JOURNALED_BYTES:
            return False
        is_kept: asyncio.Future[bool] = self._running_loop().create_future()
        self._starts.append((start, is_kept))
        self._enqueue([], _SyncPriority.PRODUCER)
        return await is_kept

    def forget(self, log: OpenLog) -> None:
        """Start no more syncs of a log that is being removed. The journal drops it soon."""
        self._requested.pop(log, None)
        self._dirty.pop(log, None)
        timer = self._timers.pop(log, None)
        if timer is not None:
            timer.cancel()
        if self.journal.has(log):
            self._flush()

    async def stop(self) -> bool:
        """Stop the threads once all pending syncs are done and reported. Later requests are ignored.

        Returns whether the logs' own files have everything that was reported as synced.
        """
        for timer in (self._timer, self._flush_timer, *self._timers.values()):
            if timer is not None:
                timer.cancel()

        self._is_stopping = True
        self._submit_requested()
        self._is_closed = True

        if (thread := self._thread) is not None:
            self._ended = self._running_loop().create_future()
            self._queue.put(None)
            await self._ended
            thread.join()
            self._thread = None
        assert self._pinned == self._recent_bytes == len(self._unreported) == 0, "every sync has been reported"

        # The journal stops last, because the thread's last round may have written to it.
        is_whole = await self._flusher.run(self.journal.stop) if self.journal.has_files else self.journal.stop()
        await self._flusher.stop()
        return is_whole

    def _running_loop(self) -> asyncio.AbstractEventLoop:
        if self._loop is None:
            self._loop = asyncio.get_running_loop()
        return self._loop

    def _submit_requested(self) -> None:
        requested = self._requested
        self._requested = {}
        self._put(requested, _SyncPriority.PRODUCER, needs_file=self._is_stopping or not self.journal.is_in_use)

    def _submit_dirty(self) -> None:
        dirty = self._dirty
        self._dirty = {}
        self._put(dirty, _SyncPriority.NOBODY, needs_file=True)

    def _due(self, log: OpenLog, done: SyncDone) -> None:
        del self._timers[log]
        self._put({log: done}, _SyncPriority.NOBODY, needs_file=True)

    def _put(self, logs: dict[OpenLog, SyncDone], need: _SyncPriority, *, needs_file: bool) -> None:
        """Record where each log ends now, and queue its sync. ``needs_file`` rules out the journal."""
        if self._is_closed or not logs:
            return

        syncs = []
        for log, done in logs.items():
            handle = log.file.handle if self._pinned < MAX_PINNED else None
            if handle is not None:
                handle.pin()
                self._pinned += 1

            sync = LogSync(log, handle, done, needs_file or log.needs_own_sync)
            if log.recent and self._recent_bytes < MAX_RECENT_BYTES:
                sync.recent = log.recent
                sync.recent_bytes = len(log.recent)
                self._recent_bytes += sync.recent_bytes
            log.recent = None if sync.needs_file else bytearray()
            syncs.append(sync)

        self._enqueue(syncs, need)

    def _enqueue(self, syncs: list[LogSync], need: _SyncPriority) -> None:
        if self._thread is None:
            self._thread = threading.Thread(target=self._run, name="walrus-commit", daemon=True)
            self._thread.start()
        self._queue.put((syncs, need))

    def _report(self, finished: list[LogSync], journal_s: float) -> None:
        """On the loop, report finished syncs. `journal_s` is how long their shared sync of the journal took, or 0."""
        for sync in finished:
            if sync.handle is not None:
                sync.handle.unpin()
                self._pinned -= 1
            self._recent_bytes -= sync.recent_bytes

        if self._counters.recent_syncs is not None:
            _count(self._counters.recent_syncs, finished, journal_s)

        is_reporting = bool(self._unreported)
        self._unreported.extend(finished)
        if not is_reporting:
            self._slicer.work_off(self._report_next)

        if self.journal.has_files:
            self._plan_flush()

    def _report_next(self) -> bool:
        if self._unreported:
            sync = self._unreported.popleft()
            sync.done(sync)
        return bool(self._unreported)

    def _plan_flush(self) -> None:
        if self._is_flushing or self._is_stopping:
            return
        if self.journal.needs_flush:
            self._flush()
        elif self._flush_timer is None and not self.journal.is_empty:
            self._flush_timer = self._running_loop().call_later(FLUSH_S, self._flush)

    def _flush(self) -> None:
        if self._flush_timer is not None:
            self._flush_timer.cancel()
            self._flush_timer = None
        if not (self._is_flushing or self._is_stopping):
            self._is_flushing = True
            self._flusher.run(self.journal.flush).add_done_callback(self._flushed)

    def _flushed(self, flushing: asyncio.Future[None]) -> None:
        self._is_flushing = False
        if (error := flushing.exception()) is not None:
            logger.error("the logs in the journal couldn't be synced, which is tried again later: %s", error)
        self._plan_flush()

    def _run(self) -> None:
        """The thread's main loop. Each pass syncs all logs that producers wait for, and then a few of the others.

        So a producer's sync may overtake an older sync of the same log. The last pass syncs everything that is left.
        """
        assert self._loop is not None
        final: deque[LogSync] = deque()
        later: deque[LogSync] = deque()
        must_end = False
        while not must_end:
            gathered, must_end = self._gather(wait=not (final or later))
            while self._is_stopping and not must_end:  # the shutdown is still queueing logs
                more, must_end = self._gather(wait=True)
                gathered += more

            urgent: list[LogSync] = []
            for syncs, need in gathered:
                if need is _SyncPriority.PRODUCER:
                    urgent.extend(syncs)
                elif need is _SyncPriority.SEAL:
                    final.extend(syncs)
                else:
                    later.extend(syncs)

            if must_end:
                self._rounds.prefer_journal(urgent, later)
                urgent = sorted([*later, *final, *urgent], key=lambda sync: sync.end_offset)
                final.clear()
                later.clear()

            if starts := [self._starts.popleft() for _ in range(len(self._starts))]:
                started = partial(self._report_starts_soon, starts)
                self._rounds.run(urgent, [start for start, _ in starts], started)
            elif urgent:
                self._rounds.run(urgent)

            if final:
                self._rounds.run([final.popleft() for _ in range(min(len(final), FINAL_SYNCS_AT_ONCE))])
            if later:
                self._rounds.run([later.popleft()])
            self.after_round()

        self._loop.call_soon_threadsafe(self._end)

    def _report_soon(self, finished: list[LogSync], journal_s: float) -> None:
        assert self._loop is not None
        self._loop.call_soon_threadsafe(self._report, finished, journal_s)

    def _report_starts_soon(self, starts: list[_Start], are_kept: bool) -> None:
        assert self._loop is not None
        self._loop.call_soon_threadsafe(_report_starts, starts, are_kept)

    def _end(self) -> None:
        assert self._ended is not None
        if self._unreported:
            self._running_loop().call_soon(self._end)
        else:
            self._ended.set_result(None)

    def _gather(self, *, wait: bool) -> tuple[list[_Handed], bool]:
        """Empty the queue. Returns its syncs, and whether the thread must end after them."""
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


def _report_starts(starts: list[_Start], are_kept: bool) -> None:
    for _, is_kept in starts:
        if not is_kept.done():
            is_kept.set_result(are_kept)


def _count(recent: RecentSyncs, finished: list[LogSync], journal_s: float) -> None:
    """Count the syncs of a round. This must come before their callbacks, which advance each log's `synced_offset`."""
    if journal_s and finished:
        recent.add(journal_s, sum(map(_count_records, {sync.log: sync for sync in finished}.values())))
        return
    for sync in finished:
        if sync.seconds:
            recent.add(sync.seconds, _count_records(sync))


def _count_records(sync: LogSync) -> int:
    log = sync.log
    offsets = sync.end_offset - log.synced_offset
    if not log.unsynced_unused or offsets <= 0:
        return offsets

    unused = min(offsets, log.unsynced_unused)
    log.unsynced_unused -= unused
    return offsets - unused


type Acknowledged = Callable[[KafkaError | None], None]


def settles(outcome: asyncio.Future[KafkaError | None]) -> Acknowledged:
    """A callback that resolves a future, unless it was cancelled."""

    def settle(error: KafkaError | None) -> None:
        if not outcome.done():
            outcome.set_result(error)

    return settle


class Acknowledgements:
    """A queue of callbacks that each wait for a log to be durable up to an offset. They run on the loop, in order."""

    __slots__ = ("_waiting",)

    def __init__(self) -> None:
        self._waiting: deque[tuple[int, Acknowledged, bool]] | None = None  # an empty deque takes 0.7 KB

    def __len__(self) -> int:
        return len(self._waiting or ())

    @property
    def first_unanswered_end(self) -> int | None:
        """The end offset of the oldest batch whose producer still waits for its answer."""
        return next((end_offset for end_offset, _, is_answer in self._waiting or () if is_answer), None)

    def add(self, end_offset: int, callback: Acknowledged, *, is_answer: bool = False) -> None:
        """Call `callback` once the log is synced up to `end_offset`, after those added before.

        ``is_answer`` is true if the callback answers a producer, and false if it serves a checkpoint or a seal.
        """
        if self._waiting is None:
            self._waiting = deque()
        self._waiting.append((end_offset, callback, is_answer))

    def release(self, synced_offset: int) -> None:
        """Run the callbacks up to the synced offset."""
        waiting = self._waiting
        while waiting and waiting[0][0] <= synced_offset:
            waiting.popleft()[1](None)

    def fail(self, error: KafkaError) -> None:
        """Fail all waiting callbacks."""
        waiting = self._waiting
        self._waiting = None
        for _, callback, _ in waiting or ():
            callback(error)
