"""The entry point for appends. A batch is appended at once, or waits in its partition's queue.

A batch waits for its turn to be checked or unpacked (decompressed), while the segment is being sealed or its file is
being created, and while the disk or a follower is slow. Later batches for the partition queue up behind it, with three
exceptions:

- Unpacking delays only the batches of the same *sender* (client connection).
- After a leader change, a batch may arrive before the previous leader has forwarded its producer's earlier batches.
  Such an *early* batch waits for them outside the main queue.
- A batch that opens a transaction needs the coordinator's permission, called a *ticket*. Until that arrives, the batch
  and its producer's later batches are *parked* outside the main queue.

The fast path of Produce bypasses this module while `Partition.intake` is DIRECT, and otherwise asks
`AppendQueue.prepare_now`.
"""

import asyncio
import logging
import os
from collections import Counter, deque
from collections.abc import Callable
from functools import partial
from itertools import chain

from walrusmq.protocol.errors import (
    ConcurrentTransactions,
    InvalidProducerEpoch,
    InvalidTimestamp,
    KafkaError,
    KafkaStorageError,
    NotEnoughReplicas,
    NotEnoughReplicasAfterAppend,
    NotLeaderOrFollower,
    OutOfOrderSequenceNumber,
    RequestTimedOut,
    TransactionAbortable,
    UnsupportedCompressionType,
)
from walrusmq.protocol.records.compression import CodecMissing
from walrusmq.protocol.records.header import parse_header
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.runtime.work.background import FairThreads
from walrusmq.segments.leader.partition import DIRECT, Partition
from walrusmq.segments.leader.preparation import (
    check_packed_batch,
    is_out_of_time,
    needs_preparation,
    prepare_batch,
    prepare_small_batch,
    time_to_check,
)
from walrusmq.segments.leader.queued_batches import (
    BatchToForward,
    Done,
    PartitionQueue,
    QueuedBatch,
    ThreadWork,
    TicketSource,
    size_of,
)
from walrusmq.segments.leader.slow_writes import MAX_INLINE_BYTES, SlowWrites, append_error
from walrusmq.segments.leader.transaction_admission import MARKER, FencedTransaction, NeedsTicket, Origin, Ticket
from walrusmq.segments.leader.validation import Appended
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.producers import UNKNOWN_SENDER, EarlierBatchesPending, address_of
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.missing_codecs import warn_of

logger = logging.getLogger("walrusmq.segments")

MAX_WAITING_BYTES_PER_PARTITION = 1 << 25
MAX_WAITING_BYTES = 1 << 27
"""The queue limits, per partition and in total. Beyond them, nothing is written and producers must retry."""
MAX_WAITING_BATCHES_PER_PARTITION = 10_000
MAX_WAITING_BATCHES = 50_000
"""The same limits in batches, since each has 1.5 KB of overhead."""
ROOM_FOR_NEWCOMERS = 2
"""The limits are multiplied by this for a sender with nothing queued, so that heavy senders can't starve it."""
MAX_EARLY_S = 0.1
"""How long a batch waits for its producer's earlier ones. After that, the producer has to retry."""
MAX_TICKETS = 3
"""The limit on tickets for one batch. The first ticket may be useless, if it is for the previous transaction."""
MAX_THREADS = 4
"""The limit on threads that unpack batches. Each keeps one batch in memory, both compressed and decompressed."""
MAX_PREPARING_S = 0.002
"""How long one iteration of the event loop prepares small batches as they arrive. The rest wait for a slice."""

type AskAboutEarlier = Callable[[Partition, memoryview, Callable[[], None]], None]
"""Asks all nodes whether an unknown producer has sent batches before the given one, and calls back if it hasn't."""

_new_tuple = tuple.__new__


class AppendQueue:
    """Appends batches to a store's partitions, now or later. Each queued batch gets exactly one outcome.

    - `now_ms` returns the wall-clock time.
    - `slow_writes` writes batches on a thread.
    - `slicer` limits how long a queue may hold the event loop.
    """

    def __init__(self, now_ms: Callable[[], int], slow_writes: SlowWrites, slicer: TimeSlicer) -> None:
        self._slicer = slicer
        self._now_ms = now_ms
        self._slow_writes = slow_writes
        self._threads = FairThreads("walrus-codecs", min(MAX_THREADS, os.process_cpu_count() or 1))
        self._preparing_s = 0.0
        """How much of `MAX_PREPARING_S` this iteration of the event loop has used."""

        self._queues: dict[Partition, PartitionQueue] = {}
        """The partitions that have queued batches, or that refuse appends. Other queues are removed."""
        self._waiting_of: Counter[int] = Counter()
        """The number of queued batches per sender."""
        self._settled: asyncio.Future[None] | None = None
        """Created by `stop`, and completed when the last queued batch has its outcome."""

        self.waiting_bytes = 0
        self.waiting_batches = 0
        """Both counts are sums over all queues. `_enqueue` adds each batch once, and `_release` subtracts it."""
        self._max_waiting_bytes = MAX_WAITING_BYTES

        self.ask_about_earlier: AskAboutEarlier | None = None
        """Finds out whether an unknown producer's batch is really early. The node sets this, and `tickets` too."""
        self.tickets: Callable[[], TicketSource] | None = None
        """None after `stop`, or without a node. A batch that needs a ticket is then refused."""

    def limit_memory(self, max_bytes: int) -> None:
        """Lower the limit for all partitions, so that waiting batches fit into about this much memory."""
        self._max_waiting_bytes = max(MAX_INLINE_BYTES, max_bytes // ROOM_FOR_NEWCOMERS)

    def append(
        self,
        partition: Partition,
        batch: memoryview,
        done: Done,
        sender: int = UNKNOWN_SENDER,
        origin: Origin | None = None,
    ) -> Appended | QueuedBatch:
        """Append a batch now and return the result, or queue a copy and call `done` later.

        A batch of more than `MAX_INLINE_BYTES` isn't copied: its bytes must stay as they are until it is done. Batches
        of one `sender` (see `sender_id`) keep their order. Raises the KafkaError that says why nothing was written.
        """
        if len(batch) > MAX_INLINE_BYTES:
            return self._enqueue(partition, batch, done, sender, origin)
        prepared = batch if partition.intake is DIRECT else self.prepare_now(partition, batch, origin)
        if prepared is None:
            return self._enqueue(partition, batch, done, sender, origin)

        try:
            return _new_tuple(Appended, partition.append_fields(prepared, self._now_ms(), sender, origin))
        # A batch with bad timestamps is queued, so that a thread can find the records at fault for the response.
        except InvalidTimestamp as error:
            return self._enqueue(partition, batch, done, sender, origin, refusal=error)
        except EarlierBatchesPending:
            return self._enqueue(partition, batch, done, sender, origin)
        except NeedsTicket:
            if origin is None or self.tickets is None or partition.config.is_reserved:
                raise

        if (with_ticket := self.with_known_ticket(partition, batch, origin)) is not None:
            return self.append(partition, batch, done, sender, with_ticket)
        return self._enqueue(partition, batch, done, sender, origin)

    def with_known_ticket(self, partition: Partition, batch: memoryview, origin: Origin) -> Origin | None:
        """Handle NeedsTicket without queueing, if possible: return `origin` with a ticket added.

        Returns None if the coordinator has to be waited for, or if the batch would overtake a parked batch of its
        producer.
        """
        if origin.ticket is not None or self.tickets is None or partition.config.is_reserved:
            return None

        header = parse_header(batch)
        queue = self._queues.get(partition)
        if queue is not None and header.producer_id in queue.parked:
            return None
        ticket = self.tickets().issue_local_ticket(partition, origin, header.producer_id, header.producer_epoch)
        return None if ticket is None else origin._replace(ticket=ticket)

    def resume(self, partition: Partition) -> None:
        """Process the partition's queue, now that its next segment is open or the partition is gone."""
        queue = self._queues.get(partition)
        if queue is not None:
            queue.refusal = None
            self._soon(queue)

    def hand_over(self, partition: Partition) -> list[BatchToForward]:
        """Remove and return the partition's queued batches, in order, because another node now leads it.

        The caller must call each batch's `done`.
        """
        queue = self._queues.pop(partition, None)
        if queue is None:
            return []

        # Early and parked batches have already been at the front of the queue, so they are the oldest.
        waiting = list(chain(*queue.early.values(), *queue.parked.values(), queue.ready, *queue.unpacking.values()))
        queue.ready.clear()
        queue.parked.clear()
        queue.is_handed_over = True

        handed_over = []
        for queued in waiting:
            if queued.is_withdrawn:
                self._report(queue, queued, RequestTimedOut(f"the batch waited too long for {partition}"))
            elif queued.is_from_peer:
                self._report(queue, queued, NotLeaderOrFollower(f"{partition} has moved on: nothing was written"))
            else:
                self._release(queue, queued)
                handed_over.append(
                    BatchToForward(queued.batch, queued.sender, partial(_report, partition, queued), queued.origin)
                )
        return handed_over

    def refuse(self, partition: Partition, why: str, kind: type[KafkaError] = KafkaStorageError) -> None:
        """Refuse queued and new batches until `resume`, because no segment can be opened."""
        queue = self._queues.setdefault(partition, PartitionQueue(partition))
        # if another node may lead by now, only NotLeaderOrFollower makes clients look for it
        queue.refusal = lambda: NotLeaderOrFollower(why) if partition.may_be_deposed else kind(why)
        self._soon(queue)

    def fail_on_lease_expiry(self, partition: Partition) -> None:
        """Answer the batches that wait for followers or for the next segment, because this node's lease has ended."""
        why = "this node has lost touch with its cluster, and another node may lead the partition"
        if partition.high_watermark < partition.log_end_offset:
            partition.give_up_waiting(NotEnoughReplicasAfterAppend(why))

        queue = self._queues.get(partition)
        if queue is None or queue.refusal is not None:
            return

        if partition.is_open:
            partition.release()  # each append checks the lease, and is refused
            self._soon(queue)
        else:
            self.refuse(partition, why, NotLeaderOrFollower)

    async def stop(self) -> None:
        """Append the queued batches, refuse those that wait for a segment or a ticket, and stop the threads."""
        self.tickets = None

        for queue in list(self._queues.values()):
            for producer_id in list(queue.parked):
                self._unpark(queue, producer_id, _shutting_down())
            queue.partition.release()
            if not queue.partition.is_open and queue.refusal is None:
                queue.refusal = _shutting_down
            self._soon(queue)

        if self.waiting_batches:
            self._settled = asyncio.get_running_loop().create_future()
            await self._settled
        self._threads.stop()
        await self._slow_writes.stop()

    def prepare_now(self, partition: Partition, batch: memoryview, origin: Origin | None) -> memoryview | None:
        """Return the batch as `Partition.append_fields` needs it, or None if it has to be queued.

        Also records whether later batches can skip this call. Raises a KafkaError if the partition is gone.
        """
        if partition.is_gone:
            raise partition.gone_error()
        if partition.is_held or (partition in self._queues and self._queues[partition].is_blocking):
            return None
        if not partition.is_open or partition.log.lacks_file or self._slow_writes.is_slow():
            return None

        partition.allow_direct_appends()
        config = partition.config
        if origin is MARKER or not needs_preparation(batch, config):
            return batch
        if self._preparing_s >= MAX_PREPARING_S:
            return None
        return self._prepare_on_loop(batch, config, self._now_ms())

    def _prepare_on_loop(self, batch: memoryview, config: LogConfig, now_ms: int) -> memoryview | None:
        """Call `prepare_small_batch`, and count its time. A thread would cost more, and compete for the GIL."""
        if not self._preparing_s:
            asyncio.get_running_loop().call_soon(self._reset_preparing_time)

        began_s = self._slicer.clock()
        try:
            return prepare_small_batch(batch, config, now_ms)
        except Exception:  # such as a MemoryError, which must not stop the queue
            logger.exception("preparing a small batch failed unexpectedly: a thread tries again")
            return None
        finally:
            self._preparing_s += self._slicer.clock() - began_s

    def _reset_preparing_time(self) -> None:
        self._preparing_s = 0.0

    def _enqueue(
        self,
        partition: Partition,
        batch: memoryview,
        done: Done,
        sender: int,
        origin: Origin | None,
        refusal: InvalidTimestamp | None = None,
    ) -> QueuedBatch:
        """Queue a batch, or raise if the queue is full or refuses appends. `refusal` replaces the usual error."""
        queue = self._queues.get(partition) or PartitionQueue(partition)
        if queue.refusal is not None or self._is_full(queue, size_of(batch, origin), sender):
            if refusal is not None:
                raise refusal
            too_much = partial(NotLeaderOrFollower, f"the append queue of {partition} is full: nothing was written")
            new_error = queue.refusal or too_much
            partition.refuse(batch, new_error(), self._now_ms())
            raise new_error()  # an error in a variable would form a cycle with its traceback, and keep the request

        # Later batches must go through the queue too, or they would overtake this one.
        self._queues[partition] = queue
        partition.queue_appends()

        if len(batch) <= MAX_INLINE_BYTES or batch.readonly:
            # The caller may reuse its buffer, and the append needs a writable header.
            batch = memoryview(bytearray(batch))

        waiting = QueuedBatch(batch, done, sender, origin)
        queue.waiting_bytes += waiting.size
        queue.waiting_batches += 1
        self.waiting_bytes += waiting.size
        self.waiting_batches += 1
        self._waiting_of[sender] += 1

        self._add(queue, waiting)
        return waiting

    def _is_full(self, queue: PartitionQueue, size: int, sender: int) -> bool:
        """Whether the queue is full. One batch always fits, however large the topic allows it to be."""
        room = 1 if sender in self._waiting_of else ROOM_FOR_NEWCOMERS
        return bool(self.waiting_batches) and (
            queue.waiting_bytes + size > MAX_WAITING_BYTES_PER_PARTITION * room
            or self.waiting_bytes + size > min(MAX_WAITING_BYTES, self._max_waiting_bytes) * room
            or queue.waiting_batches >= MAX_WAITING_BATCHES_PER_PARTITION * room
            or self.waiting_batches >= MAX_WAITING_BATCHES * room
        )

    def _add(self, queue: PartitionQueue, waiting: QueuedBatch) -> None:
        batches = queue.unpacking.get(waiting.sender)
        if batches is None:
            queue.unpacking[waiting.sender] = deque((waiting,))
            self._unpack(queue, waiting.sender)
        else:
            batches.append(waiting)

    def _unpack(self, queue: PartitionQueue, sender: int, due: QueuedBatch | None = None) -> None:
        """Make the sender's batches ready, up to the first that has to wait for a slice or a thread.

        `due` has already waited for a slice, so that new arrivals can't starve it.
        """
        if queue.is_handed_over:
            return

        batches = queue.unpacking[sender]
        while batches:
            waiting = batches[0]
            config = queue.partition.config
            now_ms = time_to_check(waiting.batch, config, self._now_ms(), queue.partition.resources.clients_now_ms)
            must_unpack = needs_preparation(waiting.batch, config) or is_out_of_time(waiting.batch, config, now_ms)
            if must_unpack and waiting.origin is not MARKER:
                if self._preparing_s >= MAX_PREPARING_S and waiting is not due:
                    self._slicer.schedule(partial(self._unpack, queue, sender, waiting))
                    break

                prepared = self._prepare_on_loop(waiting.batch, config, now_ms)
                if prepared is None:
                    work = partial(_prepare_copy, waiting.batch, config, now_ms)
                    self._threads.run((address_of(sender), sender), work, partial(self._unpacked, queue, sender))
                    break
                waiting.batch = prepared
            queue.ready.append(batches.popleft())

        if not batches:
            del queue.unpacking[sender]
        if queue.ready or not batches:
            self._soon(queue)

    def _unpacked(self, queue: PartitionQueue, sender: int, outcome: memoryview | BaseException) -> None:
        if queue.is_handed_over:
            return

        waiting = queue.unpacking[sender].popleft()
        if isinstance(outcome, memoryview):
            waiting.batch = outcome
            waiting.is_checked = True
            queue.ready.append(waiting)
        else:
            self._report(queue, waiting, self._not_unpacked(queue.partition, waiting.batch, outcome))
        self._unpack(queue, sender)

    def _not_unpacked(self, partition: Partition, batch: memoryview, error: BaseException) -> KafkaError:
        if isinstance(error, CodecMissing):
            warn_of(error, "refused a batch that this broker has to unpack or compress")
            return UnsupportedCompressionType(f"on the broker, {error}")
        if isinstance(error, KafkaError):
            return error
        logger.error("unpacking a batch for %s failed unexpectedly", partition, exc_info=error)
        refusal = KafkaStorageError(f"the batch couldn't be unpacked: {type(error).__name__}: {error}")
        partition.refuse(batch, refusal, self._now_ms())
        return refusal

    def _soon(self, queue: PartitionQueue) -> None:
        if not queue.is_due:
            queue.is_due = True
            self._slicer.schedule(partial(self._append_ready, queue))

    def _append_ready(self, queue: PartitionQueue) -> None:
        """Append the partition's ready batches, until it is time to yield."""
        queue.is_due = False
        ends_s = self._slicer.deadline()
        partition = queue.partition

        while queue.ready and queue.thread_work is None:
            if not (partition.is_open or partition.is_gone or queue.refusal):
                return
            if partition.is_open and partition.is_held:
                return
            if partition.is_open and partition.log.lacks_file:
                self._make_file(queue)
                return
            if partition.is_open and queue.ready[0].size > MAX_INLINE_BYTES and not queue.ready[0].is_checked:
                self._check(queue)
                return

            waiting = queue.ready.popleft()
            outcome = self._outcome(queue, waiting)
            if outcome is None:
                queue.thread_work = ThreadWork.WRITING
            elif type(outcome) is EarlierBatchesPending and not waiting.is_overdue:
                self._step_aside(queue, waiting)
            elif type(outcome) is NeedsTicket and waiting.tickets < MAX_TICKETS and not partition.config.is_reserved:
                self._park(queue, waiting)
            else:
                self._report(queue, waiting, outcome)

            if queue.ready and self._slicer.clock() >= ends_s:
                self._soon(queue)
                return

        if not (queue.waiting_batches or queue.refusal) and self._queues.get(partition) is queue:
            del self._queues[partition]

    def _outcome(self, queue: PartitionQueue, waiting: QueuedBatch) -> Appended | KafkaError | None:
        """The outcome of an append, or None while a thread writes it."""
        partition = queue.partition
        now_ms = self._now_ms()
        try:
            refusal = queue.refusal() if queue.refusal is not None else None
            if waiting.is_withdrawn:
                refusal = RequestTimedOut(f"the batch waited too long for {partition}: nothing was written")
            if refusal is not None:
                partition.refuse(waiting.batch, refusal, now_ms)
                return refusal

            if partition.is_open and (len(waiting.batch) > MAX_INLINE_BYTES or self._slow_writes.is_slow()):
                written = partial(self._written, queue, waiting)
                return self._slow_writes.append(
                    partition,
                    waiting.batch,
                    now_ms,
                    waiting.sender,
                    waiting.origin,
                    written,
                    is_checked=waiting.is_checked,
                )
            return partition.append(waiting.batch, now_ms, waiting.sender, waiting.origin)
        except Exception as error:
            return append_error(partition, error)

    def _park(self, queue: PartitionQueue, waiting: QueuedBatch) -> None:
        header = parse_header(waiting.batch)
        if not queue.park(header.producer_id, waiting):
            return
        answered = partial(self._unpark, queue, header.producer_id)
        if self.tickets is None or waiting.origin is None:
            answered(NotEnoughReplicas("no transaction coordinator can be asked now: nothing was written"))
        else:
            self.tickets().request(queue.partition, waiting.origin, header.producer_id, header.producer_epoch, answered)

    def _unpark(self, queue: PartitionQueue, producer_id: int, answer: Ticket | KafkaError) -> None:
        """Put a producer's parked batches at the front of the queue, or refuse them."""
        parked = queue.unpark(producer_id)
        if not parked:
            return

        if isinstance(answer, Ticket):
            for waiting in parked:
                assert waiting.origin is not None, "only a batch with an origin asks for a ticket"
                waiting.origin = waiting.origin._replace(ticket=answer)
                waiting.tickets += 1
        elif isinstance(answer, NotEnoughReplicas | ConcurrentTransactions | NotLeaderOrFollower):
            while parked:
                queue.partition.refuse(parked[0].batch, answer, self._now_ms())
                self._report(queue, parked.pop(0), answer)
        else:
            # Refuse only the first batch. Later ones may belong to the producer's next transaction, so they ask for
            # their own ticket.
            # Record the gap in the sequence numbers, so that the producer's later batches are refused too.
            if isinstance(answer, TransactionAbortable):
                gap = OutOfOrderSequenceNumber("its partition wasn't in the transaction")
                queue.partition.refuse(parked[0].batch, gap, self._now_ms())
            is_fenced = isinstance(answer, InvalidProducerEpoch)
            self._report(queue, parked.pop(0), FencedTransaction(str(answer)) if is_fenced else answer)

        if parked:
            queue.ready.extendleft(reversed(parked))
            queue.partition.queue_appends()
        self._soon(queue)

    def _step_aside(self, queue: PartitionQueue, waiting: QueuedBatch) -> None:
        """Hold an early batch back until another batch of its producer is appended, or `MAX_EARLY_S` has passed."""
        partition = queue.partition
        producer_id = parse_header(waiting.batch).producer_id
        queue.early.setdefault(producer_id, []).append(waiting)
        if waiting.timer is None:
            waiting.timer = asyncio.get_running_loop().call_later(MAX_EARLY_S, self._overdue, queue, waiting)
            if self.ask_about_earlier is not None and not partition.producers.knows(producer_id, self._now_ms()):
                self.ask_about_earlier(partition, waiting.batch, partial(self._admitted, partition, waiting))

    def _admitted(self, partition: Partition, waiting: QueuedBatch) -> None:
        if (queue := self._queues.get(partition)) is not None:
            self._retry_early(queue, waiting)

    def _overdue(self, queue: PartitionQueue, waiting: QueuedBatch) -> None:
        waiting.is_overdue = True
        self._retry_early(queue, waiting)

    def _retry_early(self, queue: PartitionQueue, waiting: QueuedBatch) -> None:
        """Requeue the early batches that have the same producer as `waiting`."""
        queue.ready += queue.early.pop(parse_header(waiting.batch).producer_id, ())
        self._soon(queue)

    def _check(self, queue: PartitionQueue) -> None:
        """Check the first batch in a thread, because its checksum would hold up the event loop."""
        queue.thread_work = ThreadWork.CHECKING
        work = partial(check_packed_batch, queue.ready[0].batch, queue.partition.config)
        queue.partition.resources.file_thread(queue.partition.log.folder).run(work).add_done_callback(
            partial(self._checked, queue, queue.ready[0])
        )

    def _checked(self, queue: PartitionQueue, waiting: QueuedBatch, check: asyncio.Future[memoryview]) -> None:
        queue.thread_work = None
        error = check.exception()
        if queue.is_handed_over:
            return
        if error is None:
            waiting.is_checked = True
        else:
            queue.ready.remove(waiting)
            self._report(queue, waiting, self._not_unpacked(queue.partition, waiting.batch, error))
        self._soon(queue)

    def _make_file(self, queue: PartitionQueue) -> None:
        """Create a new segment's file in a thread, because the event loop can't wait for a busy disk."""
        queue.thread_work = ThreadWork.MAKING_FILE
        log = queue.partition.log
        log.folder.is_made = True
        queue.partition.resources.file_thread(log.folder).run(log.make_file).add_done_callback(
            partial(self._file_made, queue, log)
        )

    def _file_made(
        self, queue: PartitionQueue, log: OpenLog, made: asyncio.Future[tuple[tuple[str, ...], int]]
    ) -> None:
        queue.thread_work = None
        log.file_error = made.exception()
        if log.file_error is None:
            log.adopt_file(*made.result())
            if queue.partition.is_gone:
                log.file.close()
        self._soon(queue)

    def _written(self, queue: PartitionQueue, waiting: QueuedBatch, outcome: Appended | KafkaError) -> None:
        """Called when a thread has written the first batch, or has failed to."""
        queue.thread_work = None
        self._report(queue, waiting, outcome)
        self._soon(queue)

    def _report(self, queue: PartitionQueue, waiting: QueuedBatch, outcome: Appended | KafkaError) -> None:
        """Dequeue a batch, and then report its outcome. In this order, a callback that appends sees the freed room."""
        self._release(queue, waiting)
        if queue.early and isinstance(outcome, Appended):
            self._retry_early(queue, waiting)
        _report(queue.partition, waiting, outcome)

    def _release(self, queue: PartitionQueue, waiting: QueuedBatch) -> None:
        if waiting.timer is not None:
            waiting.timer.cancel()
        queue.waiting_bytes -= waiting.size
        queue.waiting_batches -= 1
        self.waiting_bytes -= waiting.size
        self.waiting_batches -= 1
        self._waiting_of[waiting.sender] -= 1
        if not self._waiting_of[waiting.sender]:
            del self._waiting_of[waiting.sender]
        if self._settled is not None and not self.waiting_batches and not self._settled.done():
            self._settled.set_result(None)


def _report(partition: Partition, waiting: QueuedBatch, outcome: Appended | KafkaError) -> None:
    """Report a batch's outcome. A failing callback doesn't affect other batches."""
    try:
        waiting.done(outcome)
    except Exception:
        logger.exception("couldn't report the outcome of an append to %s", partition)


def _shutting_down() -> KafkaError:
    return NotLeaderOrFollower("the node is shutting down: nothing was written")


def _prepare_copy(batch: memoryview, config: LogConfig, now_ms: int) -> memoryview:
    """On a thread, prepare the batch for appending. Works on a copy, since `batch` may be handed over meanwhile."""
    return prepare_batch(memoryview(bytearray(batch)), config, now_ms)
