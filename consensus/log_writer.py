"""Does the disk work of `MetadataLog` on threads, so that the event loop never waits for the disk.

There are three operations. Each runs at most once at a time, and has a thread to itself:

- Writing what the Raft core has handed out: the term and vote, a leader's snapshot, and entries.
- Saving this node's own snapshots, after which old files of the log can be removed.
- *Upkeep*: storing the history (see ``history``), and growing the reserve of disk space (see ``reserve``).

This module makes no Raft decisions. `MetadataLog` collects the outcome of each write, and acts on it.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, NamedTuple

from walrusmq.consensus.errors import EntriesRefused, EntriesUncertain
from walrusmq.consensus.group_storage import GroupStorage
from walrusmq.consensus.history_guard import HistoryGuard
from walrusmq.consensus.persistence import PersistBatch, PersistQueue
from walrusmq.consensus.raft.log_view import LogView
from walrusmq.consensus.raft.types import Message, Ready, Snapshot
from walrusmq.runtime.work.tasks import start_task

logger = logging.getLogger("walrusmq.metadata")


THREADS = 3
"""One thread for each operation, so that neither a snapshot nor upkeep delays proposals."""
RETRY_DISK_S = 0.25
"""The pause before a failed write is retried."""
SNAPSHOT_EVERY_BYTES = 512 << 10
"""Large entries, such as batches of commands, make a snapshot due at this size. Replaying them takes about 100 ms."""
REPLAY_COST = 4
"""A byte of the log takes up to this many times as long to replay as a byte of a snapshot takes to load."""


class WriteResult(NamedTuple):
    """The outcome of one write."""

    batch: PersistBatch
    error: Exception | None
    """None if the whole batch is synced."""


class LogWriter:
    """Schedules the writes to one metadata folder. Call it only on the event loop.

    Args:
        storage: The folder.
        snapshot_every_entries: The number of small entries between two snapshots of a small state.
        wake: Called when an operation has ended, or a retry is due.
    """

    def __init__(self, storage: GroupStorage, snapshot_every_entries: int, wake: Callable[[], None]) -> None:
        self._storage = storage
        self._snapshot_every_entries = snapshot_every_entries
        self._wake = wake

        self._executor = ThreadPoolExecutor(THREADS, thread_name_prefix="metadata-log")
        self._queue = PersistQueue()
        """The work that no write has begun on yet, in the order in which the core handed it out."""
        self._writing: asyncio.Future[WriteResult] | None = None
        """Set until `pop_written` returns the outcome. So a later batch can never overtake a failed batch."""
        self._retry_at_s = 0.0
        self._purge_index = 0
        """The next write removes the log's files up to this index, which all kept snapshots cover. 0 removes none."""

        self._saving_snapshot: asyncio.Task[None] | None = None
        self._snapshot_index = 0
        self._snapshot_at_bytes = 0
        self._snapshot_allowed_bytes = 0

        self._maintenance: asyncio.Future[None] | None = None
        self._reserved_snapshot_bytes = -1
        """The snapshot size for which the reserve was last grown, or -1."""

    @property
    def is_writing(self) -> bool:
        """Whether a write has begun, and its outcome hasn't been collected yet."""
        return self._writing is not None

    @property
    def has_queued(self) -> bool:
        """Whether anything waits for the next write."""
        return bool(self._queue)

    def in_thread[T](self, call: Callable[..., T], *arguments: Any) -> asyncio.Future[T]:
        """Run a blocking call on one of the threads."""
        return asyncio.get_running_loop().run_in_executor(self._executor, call, *arguments)

    async def wait(self) -> None:
        """Wait for the operations that are running."""
        if running := [operation for operation in (self._writing, self._maintenance) if operation is not None]:
            await asyncio.wait(running)
        if self._saving_snapshot is not None:
            await self._saving_snapshot

    def close(self) -> None:
        """Stop the threads, and only then close the files that they use."""
        self._executor.shutdown()
        self._storage.close()

    def add(self, ready: Ready) -> None:
        """Queue the state that a Ready persists, and the messages that must wait for it."""
        self._queue.add(ready)

    def start_write(self, log: LogView, now_s: float) -> list[Message]:
        """Begin to write everything that is queued, unless a write is running.

        If only messages were queued, all earlier writes are synced by now. Returns those messages, to be sent at once.
        """
        if self._writing is not None or now_s < self._retry_at_s or not (self._queue or self._purge_index):
            return []
        if self._queue.has_snapshot and self._saving_snapshot is not None:
            return []  # both operations would change the snapshot files

        batch = self._queue.drain()
        purge_index = self._purge_index
        self._purge_index = 0
        if not (batch.must_persist or purge_index):
            return batch.messages

        previous_term = log.term_at(batch.entries[0].index - 1) if batch.entries else 0
        self._writing = self.in_thread(self._write, batch, previous_term or 0, purge_index)
        self._writing.add_done_callback(lambda _: self._wake())
        return []

    def _write(self, batch: PersistBatch, previous_term: int, purge_index: int) -> WriteResult:
        """Runs on a thread. It also removes old files, because only one thread may use the log at a time."""
        if purge_index:
            try:
                self._storage.purge(purge_index)
            except OSError as error:
                logger.warning("old files of the metadata log couldn't be removed: %s", error)
        try:
            if batch.must_persist:
                self._storage.persist(batch.hard_state, batch.snapshot, batch.entries, previous_term)
        except (EntriesRefused, EntriesUncertain, OSError) as error:
            return WriteResult(batch, error)
        return WriteResult(batch, None)

    def pop_written(self) -> WriteResult | None:
        """Return the outcome of the last write. None if the write is still running, or was already collected."""
        if self._writing is None or not self._writing.done():
            return None
        done = self._writing
        self._writing = None
        return done.result()

    def retry_later(self, batch: PersistBatch, now_s: float) -> None:
        """Write a failed batch again after a pause, ahead of everything that was queued after it."""
        assert self._writing is None, "no write may overtake a failed write"
        self._queue.put_back(batch)
        self._retry_at_s = now_s + RETRY_DISK_S
        asyncio.get_running_loop().call_later(RETRY_DISK_S, self._wake)

    def plan_snapshot(self, last: Snapshot, written_bytes: int) -> None:
        """Schedule the snapshot after ``last``, which was taken when the log had ``written_bytes``.

        The log must first grow in proportion to ``last``. So the work per command stays the same as the state grows,
        and a start takes at most twice as long as one that has nothing to replay.
        """
        self._snapshot_at_bytes = written_bytes
        self._snapshot_allowed_bytes = written_bytes + len(last.data) // REPLAY_COST
        self._snapshot_index = last.last_index

    def is_snapshot_due(self, applied_index: int) -> bool:
        """Whether the log has grown enough since the last snapshot, and no snapshot is being saved."""
        entries = applied_index - self._snapshot_index
        written_bytes = self._storage.log.written_bytes
        max_bytes = min(self._storage.reserve.max_log_bytes or SNAPSHOT_EVERY_BYTES, SNAPSHOT_EVERY_BYTES)

        is_due = entries >= self._snapshot_every_entries or written_bytes - self._snapshot_at_bytes >= max_bytes
        is_allowed = entries > 0 and written_bytes >= self._snapshot_allowed_bytes
        return is_due and is_allowed and self._saving_snapshot is None

    def save_snapshot(self, finish: Callable[[], Awaitable[Snapshot]], saved: Callable[[Snapshot, int], None]) -> None:
        """Begin to save a snapshot. Once it is synced, ``saved`` gets it, and the last index of the older kept one."""
        assert self._saving_snapshot is None, "snapshots are saved one at a time"
        saving = self._save_snapshot(finish, self._storage.log.written_bytes, saved)
        self._saving_snapshot = start_task(saving)

    async def _save_snapshot(
        self, finish: Callable[[], Awaitable[Snapshot]], written_bytes: int, saved: Callable[[Snapshot, int], None]
    ) -> None:
        """Save first and remove afterwards, so that a crash always leaves a snapshot that the log continues."""
        snapshot = await finish()
        self.plan_snapshot(snapshot, written_bytes)
        try:
            self._purge_index = await self.in_thread(self._storage.save_snapshot, snapshot)
            saved(snapshot, self._purge_index)
        except OSError as error:
            logger.warning("a snapshot of the metadata at entry %d couldn't be written: %s", snapshot.last_index, error)
        finally:
            self._saving_snapshot = None
            self._wake()

    def start_maintenance(self, guard: HistoryGuard, snapshot_bytes: int, now_s: float) -> None:
        """Store the history or grow the reserve, if either is due. No proposal waits for them."""
        if self._maintenance is not None:
            if not self._maintenance.done():
                return
            done = self._maintenance
            self._maintenance = None
            done.result()  # upkeep handles disk errors itself, so this raises only for a bug

        work = guard.next_write(now_s)
        if work is None and snapshot_bytes > self._reserved_snapshot_bytes:
            work = partial(self._storage.reserve.grow, snapshot_bytes)
            self._reserved_snapshot_bytes = snapshot_bytes

        if work is not None:
            self._maintenance = self.in_thread(work)
            self._maintenance.add_done_callback(lambda _: self._wake())
