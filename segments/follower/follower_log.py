"""A follower's replica of an open segment. The file is byte for byte a prefix of the leader's log.

The follower also maintains the indexes, transactions and producer state, so that it can seal the segment if the leader
fails.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

from walrusmq.protocol.errors import KafkaError, KafkaStorageError
from walrusmq.protocol.records.header import PLACED, TRANSACTIONAL, BatchHeader
from walrusmq.protocol.records.markers import Marker
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.runtime.disk.whole_files import write_exactly
from walrusmq.runtime.timing import clocks
from walrusmq.segments.leader.partition import SLOW_WRITE_S
from walrusmq.segments.leader.slow_writes import MAX_INLINE_BYTES
from walrusmq.segments.log.checkpoint import CHECKPOINT_INTERVAL_BYTES, RecoveryPoint
from walrusmq.segments.log.indexes import MAX_RELATIVE_OFFSET
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.producers import Producers
from walrusmq.segments.log.scanner import LogPlace, scan_log
from walrusmq.segments.log.transactions import marker_at
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.resources import StoreResources
from walrusmq.segments.sync.commit import Acknowledged, Acknowledgements, LogSync, settles
from walrusmq.segments.sync_policy import begin_checkpoint, ever_syncs, sync_later, syncs_each

logger = logging.getLogger("walrusmq.segments")

MAX_JOINED_BYTES = 1 << 18
"""Queued batches share one trip to the thread up to this size. The event loop then verifies them in one go."""


class CorruptAppend(KafkaStorageError):
    """The received bytes are corrupt, or don't continue the follower's log."""


class FollowerLog:
    """Writes the leader's batches at the leader's positions, and says when they may be acknowledged.

    After a failed sync, it accepts no more batches. Its write queue needs no limit, because the leader limits its
    unacknowledged bytes. `FollowerLogs` creates it.
    """

    __slots__ = (
        "_is_closed",
        "_place",
        "_queued",
        "_resources",
        "_stored",
        "_synced",
        "_written",
        "config",
        "failure",
        "is_stopped",
        "log",
        "on_failed_sync",
        "producers",
        "received_position",
        "written_s",
    )

    def __init__(
        self,
        resources: StoreResources,
        log: OpenLog,
        producers: Producers,
        config: LogConfig,
        on_failed_sync: Callable[[], object] | None,
    ) -> None:
        self._resources = resources
        self.log = log
        self.producers = producers
        self.config = config

        self.received_position = log.position
        """The end of all received bytes. It is ahead of `log.position` while writes are queued."""
        self.is_stopped = False
        """Whether the segment is being sealed, so that nothing more may be acknowledged to the leader."""
        self.failure: KafkaError | None = None
        """The error that makes `append` ignore batches, or None. After a failed write, `retry` clears it."""
        self.on_failed_sync = on_failed_sync
        self.written_s = 0.0
        """When the last batches arrived, by `clocks.steady_s`."""

        self._place = LogPlace.of_open(log.segment, log.segment.first_offset + MAX_RELATIVE_OFFSET + 1, 0)
        self._is_closed = False
        self._queued: deque[bytes] = deque()
        self._stored = Acknowledgements()
        self._written = Acknowledgements()
        self._synced = Acknowledgements()

    def __str__(self) -> str:
        return f"{self.log.file.path} ({self.log.folder.topic})"

    def append(self, position: int, batches: bytes | memoryview) -> None:
        """Append whole batches, now or soon. If that fails, `failure` says why."""
        if self.failure is not None:
            return
        if position != self.received_position:
            self._fail(f"got bytes for position {position}, and ends at {self.received_position}")
            return

        self.received_position += len(batches)
        resources = self._resources
        self.written_s = clocks.steady_s()
        if self._queued or self.log.lacks_file or len(batches) > MAX_INLINE_BYTES or resources.slow_writes.is_slow():
            self._queued.append(bytes(batches))
            if len(self._queued) == 1:
                self._write_queued()
            return

        try:
            self.log.write(memoryview(batches))
        except OSError as error:
            self._write_failed(error)
            return

        if (seconds := clocks.steady_s() - self.written_s) > SLOW_WRITE_S:
            resources.slow_writes.report_slow(self, seconds)
        self._advance(memoryview(batches))

    @property
    def is_stored(self) -> bool:
        """Whether all received batches are written, and synced if the segment requires that."""
        log = self.log
        return (log.synced_position if log.segment.is_synced else log.position) == self.received_position

    def when_stored(self, callback: Acknowledged) -> None:
        """Call back once the batches received so far may be acknowledged, or with the error that prevents it."""
        assert not self.is_stopped, "a fenced follower acknowledges nothing"
        self._stored.add(self.received_position, callback)

    def stop(self) -> None:
        """Acknowledge nothing more to the leader, for good."""
        self.is_stopped = True
        self._stored.fail(KafkaStorageError(f"segment {self.log.segment.id} is being closed"))

    async def wait_for_writes(self) -> None:
        """Wait until nothing is being written, whether or not the writes succeed."""
        while self._queued:
            done: asyncio.Future[KafkaError | None] = asyncio.get_running_loop().create_future()
            self._written.add(0, settles(done))
            await done

    def retry(self) -> None:
        """Accept batches again after a failed write. This does nothing after a failed sync."""
        if self.log.sync_error is None and not self._queued and not self._is_closed:
            self.failure = None
            self.received_position = self.log.position

    async def finish(self, size_bytes: int) -> None:
        """Make the log ready to be sealed at this size. It must be at least that long. Raises KafkaStorageError."""
        log = self.log
        assert log.position >= size_bytes, "a holder has the whole segment"
        log.has_final_end = True

        if log.synced_position < size_bytes:
            self.sync_soon()
            if ever_syncs(self.config, log.segment):
                synced: asyncio.Future[KafkaError | None] = asyncio.get_running_loop().create_future()
                self._synced.add(size_bytes, settles(synced))
                if (failure := await synced) is not None:
                    raise KafkaStorageError(str(failure))

        error = log.sync_error if log.synced_position < size_bytes else await self._resources.commit.sync_file(log)
        if error is not None:
            self.sync_soon()  # its callback reports the failure, which this follower may not have seen yet
            raise KafkaStorageError(f"a sync of {self} has failed: {error}")

        if log.position == size_bytes and log.index_files.are_behind(size_bytes):
            blocks = log.index_files.next_blocks(log.indexes, size_bytes, log.end_offset)
            self._resources.file_thread(log.folder).start(
                f"writing the indexes of {self}", partial(log.index_files.write, blocks)
            )
        if log.transactions.abort_count:
            work = partial(log.write_aborts, log.position, log.end_offset)
            self._resources.file_thread(log.folder).start(f"writing the aborted transactions of {self}", work)

    def sync_soon(self) -> None:
        """Sync the log to its present end, whatever `fsync` says."""
        self._resources.commit.request(self.log, self._sync_ended)

    def close(self) -> None:
        """Release the log, because the segment was sealed or deleted, or the node is shutting down."""
        self.stop()
        self.on_failed_sync = None
        self._resources.commit.forget(self.log)
        self._is_closed = True
        self.failure = closed = KafkaStorageError(f"segment {self.log.segment.id} isn't open any more")
        self._synced.fail(closed)
        self.producers.clear()
        self.log.file.close()

    def _write_queued(self) -> None:
        self._join_queued()

        log = self.log
        log.folder.is_made = True
        work = partial(self._write_on_thread, self._queued[0], log.position, has_leftover=log.has_leftover)
        self._resources.file_thread(log.folder).run(work).add_done_callback(self._thread_wrote)

    def _join_queued(self) -> None:
        """Join the first queued batches. With one trip for each, a busy follower's queue would never empty."""
        joined = [self._queued.popleft()]
        size_bytes = len(joined[0])
        while self._queued and size_bytes + len(self._queued[0]) <= MAX_JOINED_BYTES:
            size_bytes += len(self._queued[0])
            joined.append(self._queued.popleft())

        self._queued.appendleft(b"".join(joined))

    def _write_on_thread(self, batches: bytes, position: int, *, has_leftover: bool) -> tuple[tuple[str, ...], float]:
        """Returns the folders that the next sync must include, and the seconds that the write took. Raises OSError."""
        files = self._resources.files
        log = self.log
        folders = () if position else log.folder.create(log.file.path)

        fd = files.open(log.file.path, create=not position)
        try:
            if has_leftover:
                files.ftruncate(fd, position)
            started_s = clocks.steady_s()
            write_exactly(files, fd, batches, position)
            return folders, clocks.steady_s() - started_s
        finally:
            files.close(fd)

    def _thread_wrote(self, writing: asyncio.Future[tuple[tuple[str, ...], float]]) -> None:
        batches = self._queued.popleft()
        error = writing.exception()
        if self.failure is None and error is not None:
            self.log.has_leftover = True
            self._write_failed(error)
        elif self.failure is None:
            folders, seconds = writing.result()
            self._resources.slow_writes.report_thread_write(self, len(batches), seconds)
            self.log.has_leftover = False
            self.log.folders_to_sync += folders
            self._advance(memoryview(batches))

        if self.failure is not None:
            self._queued.clear()
        if self._queued:
            self._write_queued()
        else:
            self._written.release(0)

    def _advance(self, batches: memoryview) -> None:
        """Verify the batches that were just written, and make them part of the log."""
        log = self.log
        producers = self.producers
        now_ms = self._resources.clock.now_ms()
        start = log.position

        def read(size: int, position: int) -> Any:
            """Return a view in place of bytes, because a scan doesn't need a copy."""
            return batches[position - start : position - start + size]

        try:
            for position, header in scan_log(read, start, start + len(batches), log.end_offset, self._place):
                if header.producer_id >= 0:
                    marker = None
                    if header.attributes & TRANSACTIONAL:
                        marker = self._track_transaction(read(header.size_bytes, position), header)
                    producers.observe(header, now_ms, marker)
                log.advance(header.size_bytes, header.last_offset_delta + 1, header.max_timestamp)
                if header.base_sequence == PLACED:
                    log.count_unused(header)
                log.indexes.offsets.add_bytes(read(header.size_bytes, position))
        except CorruptLog as corruption:
            log.undo_write()
            self._fail(f"got {corruption}", CorruptAppend)
            return

        log.written_ms = now_ms
        self._sync_as_configured()
        if log.position - log.checkpoint_position >= CHECKPOINT_INTERVAL_BYTES:
            begin_checkpoint(self._resources, log, producers, self.config, now_ms, self._when_synced_to)

    def _track_transaction(self, batch: memoryview, header: BatchHeader) -> Marker | None:
        marker = marker_at(lambda size, position: bytes(batch), self.log.position, header)
        self.log.transactions.observe(header, marker)
        return marker

    def _sync_as_configured(self) -> None:
        log = self.log
        commit = self._resources.commit
        if syncs_each(self.config, log.segment):
            commit.request(log, self._sync_ended)
        else:
            sync_later(commit, log, self.config, self._sync_ended)

        if not log.segment.is_synced:
            self._stored.release(log.position)

    def _when_synced_to(self, point: RecoveryPoint, then: Callable[[], None]) -> None:
        self._synced.add(point.position, lambda error: then() if error is None and not self.is_stopped else None)

    def _sync_ended(self, sync: LogSync) -> None:
        log = self.log
        if sync.error is not None:
            report = self.on_failed_sync
            self.on_failed_sync = None
            self._fail(f"couldn't be synced: {sync.error}")
            self._synced.fail(KafkaStorageError(f"a sync of {self} has failed: {sync.error}"))
            if report is not None:
                report()
        elif sync.position >= log.synced_position:
            log.synced_to(sync.end_offset, sync.position, sync.max_timestamp)
            self._synced.release(sync.position)
            self._stored.release(sync.position)

    def _write_failed(self, error: BaseException) -> None:
        self._resources.counters.failed_writes += 1
        self._fail(f"couldn't be written: {error}")

    def _fail(self, why: str, error: type[KafkaError] = KafkaStorageError) -> None:
        if self.failure is None:
            logger.warning("this node's replica %s %s: other nodes continue the segment without it", self, why)
            self.failure = error(f"its replica {why}")
            self._stored.fail(self.failure)
