"""Moves writes to a thread while the disk is slow, so that a stall doesn't block heartbeats and other clients.

A write that took longer than `SLOW_WRITE_S` proves little: a CPU limit may have paused the process in the middle of it.
And a write on the thread costs several times the CPU. So only the next `TRIAL_WRITES` go there. All writes move for
`RECOVERY_S` only if the disk blocks again and again.

The event loop still does the steps before and after the write (see `validate`). A partition has one write under way at
a time.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial

from walrusmq.protocol.errors import KafkaError, NotEnoughReplicasAfterAppend
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import write_exactly
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.work.background import Background
from walrusmq.segments.counters import StoreCounters
from walrusmq.segments.leader.partition import SLOW_WRITE_S, Partition
from walrusmq.segments.leader.transaction_admission import Origin
from walrusmq.segments.leader.validation import Appended, ValidatedBatch, validate
from walrusmq.segments.log.handles import OpenFile

logger = logging.getLogger("walrusmq.segments")

MAX_INLINE_BYTES = 1 << 22
"""Larger batches are always checked and written on a thread. Their writes never count as slow."""
RECOVERY_S = 10.0
"""Writes return to the event loop after this long in which the disk hasn't blocked."""
TRIAL_WRITES = 8
"""How many writes go to the thread after a slow one. If that many in a row are slow, the disk blocks."""
STALL_S = 0.18
"""The disk also blocks if two writes within `RECOVERY_S` take this long.

A container's CPU limit pauses a process for up to 100 ms. Linux pauses a writer that outruns the disk for up to 200 ms.
"""


@dataclass(slots=True)
class _Write:
    """One batch on its way to the disk."""

    partition: Partition
    batch: memoryview
    placed: ValidatedBatch
    handle: OpenFile
    position: int
    now_ms: int
    sender: int
    seconds: float = 0.0

    def run(self, files: Files) -> None:
        """Write the batch. Runs on the thread. Raises OSError."""
        started = clocks.steady_s()
        try:
            write_exactly(files, self.handle.fd, self.batch, self.position)
        finally:
            self.seconds = clocks.steady_s() - started


class SlowWrites:
    """Writes batches on a thread while the disk is slow, one at a time for each partition.

    All but `_Write.run` happens on the event loop's thread.
    """

    def __init__(self, files: Files, counters: StoreCounters, partitions: Iterable[Partition]) -> None:
        self._files = files
        self._counters = counters
        self._partitions = partitions
        self._in_flight: dict[Partition, asyncio.Future[None]] = {}
        self._background = Background("walrus-writes")
        self._is_slow = False
        self._trial_writes_left = 0
        self._slow_writes_in_a_row = 0
        self._stall_ended_s = -math.inf
        self._blocked_s: float | None = None
        """When the disk last blocked. None once it hasn't blocked for `RECOVERY_S`."""

    def report_slow(self, partition: object, seconds: float) -> None:
        """Count a write that took longer than `SLOW_WRITE_S`, and move the following writes to the thread."""
        self._counters.slow_writes += 1
        self._slow_writes_in_a_row += 1
        self._trial_writes_left = TRIAL_WRITES

        if self._record_stall(seconds) or self._slow_writes_in_a_row >= TRIAL_WRITES:
            self._record_blocked(partition, seconds)

        if not self._is_slow:
            self._is_slow = True
            for led in self._partitions:
                led.queue_appends()

    def _record_stall(self, seconds: float) -> bool:
        """Returns whether this write has stalled soon after another. Writes that overlap may share one pause."""
        if seconds < STALL_S:
            return False

        now_s = clocks.steady_s()
        since_last_s = now_s - self._stall_ended_s
        self._stall_ended_s = now_s
        return STALL_S <= since_last_s <= seconds + RECOVERY_S

    def _record_blocked(self, partition: object, seconds: float) -> None:
        if self._blocked_s is None:
            logger.warning(
                "a write to %s took %d ms: a thread does all writes until none has been slow for %d s",
                partition,
                seconds * 1000,
                RECOVERY_S,
            )
        self._blocked_s = clocks.steady_s()

    def report_thread_write(self, partition: object, size_bytes: int, seconds: float) -> None:
        """Record how long a write on a thread took."""
        if seconds <= SLOW_WRITE_S:
            self._slow_writes_in_a_row = 0
            self._trial_writes_left = max(0, self._trial_writes_left - 1)
        elif size_bytes <= MAX_INLINE_BYTES:
            self.report_slow(partition, seconds)

    def is_slow(self) -> bool:
        """Whether batches are written on the thread now."""
        if not self._is_slow:
            return False

        if self._blocked_s is not None and clocks.steady_s() - self._blocked_s > RECOVERY_S:
            self._blocked_s = None
            self._trial_writes_left = 0
            logger.info("no write was slow for %d s: the event loop does the writes again", RECOVERY_S)

        self._is_slow = self._blocked_s is not None or self._trial_writes_left > 0
        return self._is_slow

    def append(
        self,
        partition: Partition,
        batch: memoryview,
        now_ms: int,
        sender: int,
        origin: Origin | None,
        done: Callable[[Appended | KafkaError], None],
        *,
        is_checked: bool,
    ) -> Appended | None:
        """Start writing a batch on the thread, and return None. `done` gets the outcome later.

        A duplicate returns its offsets at once, and an invalid batch raises, as in `Partition.append`.
        """
        validated = validate(partition, batch, now_ms, origin, is_checked)
        if type(validated) is Appended:
            return validated

        try:
            handle = partition.log.open_for_write()
        except OSError as error:
            raise partition.write_failed(validated, error, now_ms) from error

        handle.pin()
        write = _Write(partition, batch, validated, handle, partition.log.position, now_ms, sender)
        writing = self._background.run(partial(write.run, self._files))
        writing.add_done_callback(partial(self._written, write, done))
        self._in_flight[partition] = writing
        return None

    def is_writing(self, partition: Partition) -> bool:
        """Whether a thread is writing a batch that the partition's log doesn't count yet."""
        return partition in self._in_flight

    async def settle(self, partition: Partition) -> None:
        """Return once no write of the partition is under way."""
        if partition in self._in_flight:
            await asyncio.wait([self._in_flight[partition]])

    async def stop(self) -> None:
        """End the thread."""
        await self._background.stop()

    def _written(
        self, write: _Write, done: Callable[[Appended | KafkaError], None], writing: asyncio.Future[None]
    ) -> None:
        partition = write.partition
        del self._in_flight[partition]
        write.handle.unpin()
        self.report_thread_write(partition, len(write.batch), write.seconds)

        try:
            outcome = _outcome(write, writing.exception())
        except Exception as error:
            outcome = append_error(partition, error)
        done(outcome)


def _outcome(write: _Write, error: BaseException | None) -> Appended | KafkaError:
    """Finish the append. The segment may have been stopped meanwhile, but its seal waits for this batch."""
    partition = write.partition
    if partition.is_gone or partition.log.is_rewound:
        refusal = partition.unacknowledged_error()
        partition.refuse(write.batch, refusal, write.now_ms)
        return refusal
    if error is None:
        return Appended._make(partition.finish_append(write.batch, write.placed, write.now_ms, write.sender))
    partition.log.undo_write()
    if not isinstance(error, OSError):
        raise error
    return partition.write_failed(write.placed, error, write.now_ms)


def append_error(partition: Partition, error: Exception) -> KafkaError:
    """The error for a failed append. After a bug, it is unknown whether the batch was written."""
    if isinstance(error, KafkaError):
        return error
    logger.error("an append to %s failed unexpectedly", partition, exc_info=error)
    return NotEnoughReplicasAfterAppend(f"the append to {partition} failed: {type(error).__name__}: {error}")
