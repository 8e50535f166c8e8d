"""Moves writes to a thread while the disk is slow, so that a stall doesn't block heartbeats and other clients.

After a write that took longer than `SLOW_WRITE_S`, a thread writes the batches of all partitions for a while. Each is
checked and placed on the event loop, written on the thread, and only then counted as appended, on the loop again. So an
append that fails leaves nothing behind. A partition has one write under way at a time.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable
from time import perf_counter
from typing import TYPE_CHECKING

from walrusmq.protocol.errors import KafkaError, NotEnoughReplicasAfterAppend
from walrusmq.protocol.records.header import HEADER_BYTES
from walrusmq.segments.partition import PLACED, SLOW_WRITE_S, Appended, Partition

if TYPE_CHECKING:
    from concurrent.futures import Future, ThreadPoolExecutor

    from walrusmq.segments.commit import StoreCounters
    from walrusmq.segments.files import Files
    from walrusmq.segments.log.handles import OpenFile

logger = logging.getLogger("walrusmq.segments")

MAX_INLINE_BYTES = 1 << 22
"""Threads always check and write larger batches. How long that takes says nothing about the disk."""
CALM_S = 10.0
"""The loop takes over the writes again after this long without a slow one."""


class _Write:
    """One batch on its way to the disk."""

    def __init__(self, files: Files, batch: memoryview, now_ms: int, sender: int) -> None:
        self._files = files
        self.batch = batch
        self.now_ms = now_ms
        self.sender = sender
        self.sent = bytes(batch[:HEADER_BYTES])
        """The header as the producer sent it."""
        self.handle: OpenFile | None = None
        self.position = 0
        self.placed = b""
        """The header as it goes to the disk."""
        self.future: Future[int] | None = None
        self.seconds = 0.0
        self.was_taken = False

    def step(self, handle: OpenFile, batch: memoryview, position: int) -> int | None:
        """First note where the batch goes (None). Then say how much of it was written, or raise the OSError."""
        if self.future is None:
            self.handle, self.position, self.placed = handle, position, bytes(batch[:HEADER_BYTES])
            return None
        self.was_taken = True
        if position != self.position or batch[:HEADER_BYTES] != self.placed:  # the settings have changed
            return self._files.pwrite(handle.fd, batch, position)
        return self.future.result()

    def run(self, fd: int) -> int:
        """On the thread: write the batch where it was placed. Raises OSError."""
        started = perf_counter()
        try:
            return self._files.pwrite(fd, self.batch, self.position)
        finally:
            self.seconds = perf_counter() - started


class SlowWrites:
    """One per store. All but `_Write.run` happens on the event loop's thread."""

    def __init__(self, files: Files, counters: StoreCounters, partitions: Iterable[Partition]) -> None:
        self._files = files
        self._counters = counters
        self._partitions = partitions
        self._in_flight: dict[Partition, asyncio.Future[None]] = {}
        self._executor: ThreadPoolExecutor | None = None
        self._is_slow = False
        self._last_slow_s = 0.0

    def note(self, partition: Partition, seconds: float) -> None:
        """A write took longer than `SLOW_WRITE_S`, on the loop or on the thread."""
        self._counters.slow_writes += 1
        if not self._is_slow:
            self._is_slow = True
            logger.warning(
                "a write to %s took %d ms: a thread does all writes until none has been slow for %d s",
                partition,
                seconds * 1000,
                CALM_S,
            )
            for each in self._partitions:
                each.takes_directly = False
        self._last_slow_s = perf_counter()

    def is_slow(self) -> bool:
        """Whether batches are written on the thread now."""
        if self._is_slow and perf_counter() - self._last_slow_s > CALM_S:
            self._is_slow = False
            logger.info("no write was slow for %d s: the event loop does the writes again", CALM_S)
        return self._is_slow

    def append(
        self,
        partition: Partition,
        batch: memoryview,
        now_ms: int,
        sender: int,
        done: Callable[[Appended | KafkaError], None],
        *,
        is_checked: bool,
    ) -> Appended | None:
        """Like `Partition.append` if the batch is refused or needs no write. Otherwise returns None, and calls `done`.

        `done` gets SegmentStopped, with the batch unchanged, if a failed sync has truncated the log meanwhile.
        """
        write = _Write(self._files, batch, now_ms, sender)
        appended = _append(partition, write, is_checked=is_checked)
        if appended != PLACED:
            return appended
        handle = write.handle
        assert handle is not None
        handle.pin()
        loop = asyncio.get_running_loop()
        self._in_flight[partition] = loop.create_future()
        if self._executor is None:
            from concurrent.futures import ThreadPoolExecutor

            self._executor = ThreadPoolExecutor(1, thread_name_prefix="walrus-writes")
        write.future = self._executor.submit(write.run, handle.fd)
        write.future.add_done_callback(lambda _: loop.call_soon_threadsafe(self._written, partition, write, done))
        return None

    async def settle(self, partition: Partition) -> None:
        """Return once no write of the partition is under way."""
        if partition in self._in_flight:
            await self._in_flight[partition]

    def stop(self) -> None:
        """End the thread. No write may be under way."""
        if self._executor is not None:
            executor, self._executor = self._executor, None
            executor.shutdown(wait=True)

    def _written(self, partition: Partition, write: _Write, done: Callable[[Appended | KafkaError], None]) -> None:
        assert write.handle is not None
        write.handle.unpin()
        write.batch[:HEADER_BYTES] = write.sent
        if write.seconds > SLOW_WRITE_S and len(write.batch) <= MAX_INLINE_BYTES:
            self.note(partition, write.seconds)
        outcome: Appended | KafkaError
        try:
            if partition.is_gone or partition.log.is_rewound:
                outcome = partition.append(write.batch, write.now_ms)  # raises the reason for the refusal
            else:  # it may have stopped meanwhile: its seal waits for this batch
                outcome = _append(partition, write, is_checked=True)
        except Exception as error:
            outcome = append_error(partition, error)
        write.future = None  # its callback refers to the write, and that cycle would keep the batch in memory
        if not write.was_taken:
            partition.log.has_leftover = True
        self._in_flight.pop(partition).set_result(None)
        done(outcome)


def _append(partition: Partition, write: _Write, *, is_checked: bool) -> Appended:
    log = partition.log
    log.slow_write = write.step
    try:
        return Appended._make(partition.append_fields(write.batch, write.now_ms, write.sender, is_checked))
    finally:
        log.slow_write = None


def append_error(partition: Partition, error: Exception) -> KafkaError:
    """The error for a failed append. After a bug, it is unknown whether the batch was written."""
    if isinstance(error, KafkaError):
        return error
    logger.error("an append to %s failed unexpectedly", partition, exc_info=error)
    return NotEnoughReplicasAfterAppend(f"the append to {partition} failed: {type(error).__name__}: {error}")
