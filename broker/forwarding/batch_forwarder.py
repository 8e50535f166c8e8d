"""Forwards batches to their partition's leader, pipelined and in order.

The batches come from the append queue at a rollover, from clients that still use a former leader, and from the gateway.
Each partition has its own queue here. Four rules keep it in order while leaders change:

- All batches in flight go to one leader, in one epoch. Batches for a new leader or epoch wait until those are answered.
- A new leader gets only one request at first. It may not know yet that it leads. With two requests in flight, it could
  refuse the first and accept the second.
- A node never forwards a batch that it got from another node. It refuses the batch, and the original node's queue sends
  it to the next leader.
- A batch is resent only if the leader said that it didn't write the batch, and has stored no later batch of the same
  *sender* (client connection).

So no record is stored twice. If a leader dies with batches in flight, their clients decide whether to retry.

A request has one part for each partition. Parts from one iteration of the event loop share a request if they have the
same leader and the same senders. The response waits for the slowest part, so mixing senders would let one client delay
another.
"""

import asyncio
import logging
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.consensus.transport.errors import NotSent, RequestTooLarge, TransportError
from walrusmq.protocol.errors import (
    ErrorCode,
    InvalidTimestamp,
    KafkaError,
    MessageTooLarge,
    NotLeaderOrFollower,
    RequestTimedOut,
    UnknownTopicOrPartition,
    error_for,
)
from walrusmq.protocol.messages.internal.hand_over_batches import (
    BatchOrigin,
    BatchOutcome,
    HandedOverBatch,
    HandOverBatchesRequest,
    HandOverBatchesResponse,
    PartitionBatches,
    PartitionOutcomes,
)
from walrusmq.protocol.records.header import HEADER_BYTES, parse_header
from walrusmq.runtime.timing.backoff import doubling_pauses_s
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.segments.leader.preparation import RecordsWithoutKey, TimestampsOutOfRange
from walrusmq.segments.leader.queued_batches import BatchToForward, QueuedBatch
from walrusmq.segments.leader.transaction_admission import MARKER, PLACER, Origin, Ticket
from walrusmq.segments.leader.validation import Appended
from walrusmq.segments.log.producers import REFUSAL_MS, comes_after

if TYPE_CHECKING:
    from walrusmq.broker.cluster.peer_handlers import SendRequest
    from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
    from walrusmq.broker.partitions.earlier_batches import EarlierBatches
    from walrusmq.runtime.timing.awake_clock import AwakeClock
    from walrusmq.segments.leader.partition import Partition

logger = logging.getLogger("walrusmq.partitions")

type IsFailingOver = Callable[[PartitionImage], bool]
"""See `FailoverWaits.is_under_way`."""

MAX_PARTITIONS = 64
MAX_BATCHES = 500
MAX_BYTES = 1 << 22
"""The limits of one request, which is handled without yielding the event loop. A larger batch travels alone."""
MAX_REQUESTS_PER_NODE = 192
MAX_BYTES_PER_NODE = 1 << 24
"""The limits on what is in flight to one node. They keep its connection free for rollovers, which use it too."""
MAX_HELD_BYTES = 1 << 25
"""While the queues hold more bytes than this, a sender that has forwarded batches must wait for their outcome."""
BATCH_OVERHEAD_BYTES = 1_500
"""The memory that a batch uses besides its records."""
MAX_GAPS = 10_000
"""The limit on producers whose failed batch is remembered. Over this limit, tracking starts over."""
TIMEOUT_MS = 30_000
"""How long a slow leader may take to answer. The connection to a silent leader is closed much sooner."""
RETRY_PAUSES_S = doubling_pauses_s(first_s=0.0015, longest_s=0.6, count=11)
"""The pauses between tries while nodes disagree about who leads. After the last, the client gets the error."""
MAX_UNCONNECTED_TRIES = 8
"""The limit on retries while there is no connection to a live leader, which may have just joined."""
FAILOVER_POLL_S = 0.02
"""How often a queue looks for its partition's new leader during a failover."""
MOVED = frozenset({ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID})
"""Errors for a partition that a node no longer leads, or doesn't know yet. The request had no effect."""
UNKNOWN_OUTCOMES = frozenset({ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND})
"""Errors for a batch that a failover may keep or drop."""

type Key = tuple[bytes, int]
"""Topic id and partition."""
type Outcome = Appended | KafkaError
type _Answer = HandOverBatchesResponse | PartitionOutcomes
"""A leader's response to one part."""


class _Gap(NamedTuple):
    """An idempotent batch that has failed here, and that its producer will send again."""

    sequence: int
    until_s: float


@dataclass(slots=True, eq=False)
class _Part:
    """The batches of one queue that are in one request."""

    queue: _Queue
    batches: list[QueuedBatch] = field(default_factory=list)
    size_bytes: int = 0
    is_sent: bool = False
    outcomes: Sequence[Outcome] | None = None


@dataclass(slots=True, eq=False)
class _Request:
    """Parts of different queues to one leader. More may join until it is sent, in the next iteration of the loop."""

    parts: list[_Part] = field(default_factory=list)
    batches: int = 0
    size_bytes: int = 0

    def has_room_for(self, part: _Part) -> bool:
        return (
            len(self.parts) < MAX_PARTITIONS
            and self.batches + len(part.batches) <= MAX_BATCHES
            and self.size_bytes + part.size_bytes <= MAX_BYTES
        )


@dataclass(slots=True, eq=False)
class _Queue:
    """One partition's batches that have no outcome yet. Oldest first: `refused`, `in_flight` and `waiting`."""

    key: Key
    waiting: deque[QueuedBatch] = field(default_factory=deque)
    in_flight: deque[_Part] = field(default_factory=deque)
    refused: dict[int, list[tuple[QueuedBatch, KafkaError]]] = field(default_factory=dict)
    """By sender: the batches that the leader has refused. They are resent once nothing is in flight."""
    leader: int = -1
    leader_epoch: int = -1
    applied_index: int = 0
    """An index of the metadata log at which `leader` is known to lead the partition."""
    is_confirmed: bool = False
    """Whether `leader` has accepted a request in this epoch, and refused no later request.

    Only then are requests pipelined.
    """
    is_connected: bool = True
    tries: int = 0
    timer: asyncio.Handle | None = None
    """While this timer is set, the queue sends nothing."""


@dataclass(slots=True)
class _Load:
    """The requests that are in flight to one node, and the queues that wait for room."""

    requests: int = 0
    size_bytes: int = 0
    queues: dict[_Queue, None] = field(default_factory=dict)
    unsent: dict[frozenset[int], _Request] = field(default_factory=dict)
    """The requests that parts may still join, by their senders."""

    @property
    def is_full(self) -> bool:
        return self.requests >= MAX_REQUESTS_PER_NODE or self.size_bytes >= MAX_BYTES_PER_NODE


class ForwardedBatches:
    """One sender's forwarded batches that have no outcome yet."""

    __slots__ = ("checked_index", "counts", "settled")

    def __init__(self) -> None:
        self.counts: dict[Key, int] = {}
        self.checked_index = -1
        """The metadata index at which this node last checked that it leads none of these partitions."""
        self.settled = asyncio.Event()
        """Set once all of these batches have their outcome."""


class BatchForwarder:
    """Forwards batches to their leaders. Each gets one outcome, and success means that the leader acknowledged it."""

    def __init__(
        self,
        image: ClusterImage,
        send_request: SendRequest,
        earlier: EarlierBatches,
        is_failing_over: IsFailingOver,
        awake: AwakeClock,
    ) -> None:
        self.earlier = earlier
        self._awake = awake
        self._is_failing_over = is_failing_over
        """Tells whether a partition is about to get a new leader.

        Its batches then wait here, because an error would make clients back off for longer than the failover takes.
        """

        self.forwarded: dict[int, ForwardedBatches] = {}
        """The unfinished batches of each sender."""
        self.held_bytes = 0
        self.requests: Counter[int] = Counter()
        self.failures: Counter[int] = Counter()
        """By node: the requests that were sent to it, and the times that it couldn't be reached."""
        self.retries = 0

        self._image = image
        self._send_request = send_request
        self._tasks = Tasks(logger)
        self._queues: dict[Key, _Queue] = {}
        self._loads: dict[int, _Load] = defaultdict(_Load)
        self._gaps: dict[Key, dict[tuple[int, int, int], _Gap]] = {}
        """By partition, and then by sender, producer id and producer epoch."""
        self._gaps_made = 0
        self._is_finished = False

    @property
    def is_full(self) -> bool:
        """Whether senders must be slowed down."""
        return self.held_bytes > MAX_HELD_BYTES

    def begin(self, partition: Partition, waiting: Iterable[BatchToForward]) -> None:
        """Forward the batches that were queued when this node stopped leading the partition."""
        key = partition.topic_id, partition.index
        self.earlier.remember_refusals(partition)
        for queued in waiting:
            self.forward(key, QueuedBatch(queued.batch, queued.done, queued.sender, queued.origin))

    def forward(self, key: Key, batch: QueuedBatch) -> None:
        """Send a batch to the partition's leader, after the earlier ones. Its bytes must stay as they are."""
        queue = self._queues.get(key)
        if queue is None:
            queue = self._queues[key] = _Queue(key)

        if batch.sender not in self.forwarded:
            self.forwarded[batch.sender] = ForwardedBatches()
        counts = self.forwarded[batch.sender].counts
        counts[key] = counts.get(key, 0) + 1
        self.held_bytes += batch.size + BATCH_OVERHEAD_BYTES
        self.earlier.remember(*key, batch.batch)

        queue.waiting.append(batch)
        if queue.timer is None:  # more may follow in this loop iteration
            queue.timer = asyncio.get_running_loop().call_soon(self._resume, queue)

    def forget_gaps(self, key: Key) -> None:
        """Forget a partition's failed batches. While this node led it, their retries didn't pass through a queue."""
        self._gaps.pop(key, None)

    def resume_forwarding(self, key: Key) -> None:
        """Resume a paused queue at once, because its partition has a new segment, and perhaps a new leader."""
        queue = self._queues.get(key)
        if queue is not None and queue.timer is not None:
            queue.timer.cancel()
            queue.timer = asyncio.get_running_loop().call_soon(self._resume, queue)

    async def cancel(self) -> None:
        """Cancel the work in progress."""
        self._is_finished = True
        await self._tasks.end()
        await self.earlier.stop()

    def _pause(self, queue: _Queue, pause_s: float) -> None:
        if queue.timer is not None:
            queue.timer.cancel()
        queue.timer = asyncio.get_running_loop().call_later(pause_s, self._resume, queue)

    def _resume(self, queue: _Queue) -> None:
        queue.timer = None
        self._advance(queue)

    def _advance(self, queue: _Queue) -> None:
        """Send as many of the queue's waiting batches as the rules and limits allow."""
        while queue.waiting and not queue.refused and queue.timer is None and self._may_send(queue):
            load = self._loads[queue.leader]
            if load.is_full:
                load.queues[queue] = None
                return

            part = self._next_part(queue)
            if part.batches:
                self._add_to_request(part, load)

        if not (queue.waiting or queue.in_flight or queue.refused) and self._queues.get(queue.key) is queue:
            del self._queues[queue.key]

    def _may_send(self, queue: _Queue) -> bool:
        """Update the queue's leader, and return whether a request may be sent now.

        If the partition has no leader, and no failover is under way, the waiting batches are refused.
        """
        topic = self._image.topics.get(queue.key[0])
        partition = None if topic is None or self._is_finished else topic.partitions[queue.key[1]]
        is_led = partition is not None and self._image.has_leader(partition)

        if partition is not None and is_led:
            leadership = partition.open.leader, partition.open.leader_epoch
            if leadership == (queue.leader, queue.leader_epoch):
                return queue.is_confirmed or not queue.in_flight
            if not queue.in_flight:
                queue.leader, queue.leader_epoch = leadership
                queue.applied_index = self._image.applied_index
                queue.is_confirmed = False
                queue.tries = 0

        if queue.in_flight or is_led:
            return not queue.in_flight

        if topic is None:
            self._refuse_waiting(queue, UnknownTopicOrPartition("the topic was deleted"))
        elif partition is not None and self._is_failing_over(partition):
            self._pause(queue, FAILOVER_POLL_S)
        else:
            self._refuse_waiting(queue, NotLeaderOrFollower("the partition's leader is down: nothing was written"))
        return False

    def _next_part(self, queue: _Queue) -> _Part:
        part = _Part(queue)
        while queue.waiting and len(part.batches) < MAX_BATCHES:
            if part.batches and part.size_bytes + queue.waiting[0].size > MAX_BYTES:
                break
            batch = queue.waiting.popleft()
            if batch.is_withdrawn:
                self._settle(queue, batch, RequestTimedOut("the batch waited too long for its leader"))
            elif self._gaps and self._is_behind_gap(queue, batch):
                self._settle(queue, batch, _behind_gap())
            else:
                part.batches.append(batch)
                part.size_bytes += batch.size
        return part

    def _add_to_request(self, part: _Part, load: _Load) -> None:
        """Add a part to an unsent request of the same senders, or else to a new one.

        Requests are sent in the order in which they were made. So if the queue's previous part is unsent, the new
        part needs a new request. In an older request, it could overtake the previous part.
        """
        queue = part.queue
        senders = frozenset([batch.sender for batch in part.batches])
        may_join = not queue.in_flight or queue.in_flight[-1].is_sent
        request = load.unsent.get(senders)
        if request is None or not may_join or not request.has_room_for(part):
            request = load.unsent[senders] = _Request()
            load.requests += 1
            self._tasks.run(self._forward_request(queue.leader, senders, request), "forwarding batches")

        queue.in_flight.append(part)
        request.parts.append(part)
        request.batches += len(part.batches)
        request.size_bytes += part.size_bytes
        load.size_bytes += part.size_bytes

    async def _forward_request(self, leader: int, senders: frozenset[int], request: _Request) -> None:
        load = self._loads[leader]
        if load.unsent.get(senders) is request:
            del load.unsent[senders]

        outcomes = await self._send_parts(leader, request.parts)
        load.requests -= 1
        load.size_bytes -= request.size_bytes

        for part, part_outcomes in zip(request.parts, outcomes, strict=True):
            part.outcomes = part_outcomes
            self._handle_answered(part.queue)

        while load.queues and not load.is_full:
            waiting = next(iter(load.queues))
            del load.queues[waiting]
            self._advance(waiting)
        for part in request.parts:
            self._advance(part.queue)

    async def _send_parts(self, leader: int, parts: list[_Part]) -> list[Sequence[Outcome]]:
        """Send one request, and return the outcomes of each part's batches."""
        for part in parts:
            part.is_sent = True
            part.queue.is_connected = True

        self.requests[leader] += 1
        request = HandOverBatchesRequest(partitions=[_build_part(part) for part in parts])
        try:
            response: HandOverBatchesResponse = await self._send_request(leader, request, TIMEOUT_MS)
        except RequestTooLarge as reason:
            error: KafkaError = MessageTooLarge(f"the batch can't be forwarded to node {leader}: {reason}")
        except NotSent as reason:
            for part in parts:
                part.queue.is_connected = False
            error = NotLeaderOrFollower(f"node {leader} leads the partition: nothing was written ({reason})")
        except TransportError as reason:
            self.failures[leader] += 1
            error = RequestTimedOut(f"node {leader} leads the partition, and didn't say what it wrote: {reason}")
        else:
            answers: Sequence[_Answer] = response.partitions or [response] * len(parts)
            return [_outcomes_in(answer, part) for answer, part in zip(answers, parts, strict=True)]
        return [[error] * len(part.batches) for part in parts]

    def _handle_answered(self, queue: _Queue) -> None:
        """Process the outcomes of a queue's parts in order, although the responses come in any order."""
        while queue.in_flight and (outcomes := queue.in_flight[0].outcomes) is not None:
            queue.is_confirmed = True
            for batch, outcome in zip(queue.in_flight.popleft().batches, outcomes, strict=True):
                self._handle_outcome(queue, batch, outcome)

        if not queue.refused:
            queue.tries = 0
        elif not queue.in_flight:
            self._retry_later(queue)

    def _handle_outcome(self, queue: _Queue, batch: QueuedBatch, outcome: Outcome) -> None:
        if isinstance(outcome, KafkaError):
            is_gap = outcome.code == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
            if is_gap and (batch.sender in queue.refused or self._is_behind_gap(queue, batch)):
                outcome = _behind_gap()
            if outcome.code in MOVED:
                queue.refused.setdefault(batch.sender, []).append((batch, outcome))
                return

        if queue.refused:
            for earlier, error in queue.refused.pop(batch.sender, ()):
                self._settle(queue, earlier, error)
        self._settle(queue, batch, outcome)

    def _retry_later(self, queue: _Queue) -> None:
        refused = [refusal for batches in queue.refused.values() for refusal in batches]
        queue.refused = {}
        queue.is_confirmed = False
        queue.waiting.extendleft(batch for batch, _ in reversed(refused))

        topic = self._image.topics.get(queue.key[0])
        partition = None if topic is None else topic.partitions[queue.key[1]]
        if partition is None or partition.open.leader_epoch != queue.leader_epoch:
            self.retries += len(refused)
        elif self._is_failing_over(partition):
            self._pause(queue, FAILOVER_POLL_S)
        elif queue.tries < (len(RETRY_PAUSES_S) if queue.is_connected else MAX_UNCONNECTED_TRIES):
            self._pause(queue, RETRY_PAUSES_S[queue.tries])
            self.retries += len(refused)
            queue.tries += 1
        else:  # the retries are used up
            # Fail all waiting batches. Retrying each in turn would delay the other responses on their connections.
            self.failures[queue.leader] += 0 if queue.is_connected else 1
            self._refuse_waiting(queue, NotLeaderOrFollower(str(refused[0][1])))
            queue.tries = 0

    def _refuse_waiting(self, queue: _Queue, error: KafkaError) -> None:
        waiting = queue.waiting
        queue.waiting = deque()
        for batch in waiting:
            self._settle(queue, batch, error)

    def _settle(self, queue: _Queue, batch: QueuedBatch, outcome: Outcome) -> None:
        if isinstance(outcome, KafkaError) and (outcome.code in MOVED or outcome.code in UNKNOWN_OUTCOMES):
            queue.is_confirmed = False
            self._leave_gap(queue, batch)

        self.held_bytes -= batch.size + BATCH_OVERHEAD_BYTES
        counts = self.forwarded[batch.sender].counts
        counts[queue.key] -= 1
        if not counts[queue.key]:
            del counts[queue.key]
        if not counts:
            self.forwarded.pop(batch.sender).settled.set()

        batch.done(outcome)

    def _leave_gap(self, queue: _Queue, batch: QueuedBatch) -> None:
        if (place := _place_in_sequence(batch)) is None:
            return

        self._gaps_made += 1
        if self._gaps_made > MAX_GAPS:
            self._gaps = {}
            self._gaps_made = 0

        producer, sequence = place
        gap = _Gap(sequence, self._awake.monotonic() + REFUSAL_MS / 1000)
        self._gaps.setdefault(queue.key, {}).setdefault(producer, gap)

    def _is_behind_gap(self, queue: _Queue, batch: QueuedBatch) -> bool:
        """Whether the batch would overtake a failed batch of its producer. If not, that failure is forgotten.

        On a direct connection, such batches would be dropped when the connection broke. Forwarded ones would instead
        reach the leader once it is back, ahead of the retry.
        """
        gaps = self._gaps.get(queue.key)
        if gaps is None or (place := _place_in_sequence(batch)) is None:
            return False

        producer, sequence = place
        gap = gaps.get(producer)
        if gap is None:
            return False
        if comes_after(sequence, gap.sequence) and self._awake.monotonic() < gap.until_s:
            return True

        del gaps[producer]
        if not gaps:
            del self._gaps[queue.key]
        return False


def _behind_gap() -> KafkaError:
    return NotLeaderOrFollower("an earlier batch of this producer failed: nothing was written")


def _place_in_sequence(batch: QueuedBatch) -> tuple[tuple[int, int, int], int] | None:
    """An idempotent batch's sender, producer id and epoch, and its first sequence number."""
    if len(batch.batch) < HEADER_BYTES or not (header := parse_header(batch.batch)).has_sequence:
        return None
    return (batch.sender, header.producer_id, header.producer_epoch), header.base_sequence


def _build_part(part: _Part) -> PartitionBatches:
    queue = part.queue
    return PartitionBatches(
        topic_id=queue.key[0],
        partition=queue.key[1],
        applied_index=queue.applied_index,
        leader_epoch=queue.leader_epoch,
        batches=[_message(batch) for batch in part.batches],
    )


def _message(waiting: QueuedBatch) -> HandedOverBatch:
    origin = waiting.origin
    message = HandedOverBatch(sender=waiting.sender, records=bytes(waiting.batch), is_marker=origin is MARKER)
    if origin is PLACER:
        message.may_be_placed = True
    elif origin is not None and origin is not MARKER:
        sent = message.origin = BatchOrigin(
            transactional_id=origin.transactional_id, adds_partition=origin.adds_partition
        )
        if origin.ticket is not None:
            sent.producer_id, sent.producer_epoch, sent.number, sent.expires_ms = origin.ticket
    return message


def origin_of(message: HandedOverBatch) -> Origin | None:
    """The origin that a batch had on the node that has forwarded it."""
    sent = message.origin
    if message.may_be_placed:
        return PLACER
    if sent is None:
        return MARKER if message.is_marker else None
    ticket = Ticket(sent.producer_id, sent.producer_epoch, sent.number, sent.expires_ms) if sent.number >= 0 else None
    return Origin(sent.transactional_id, sent.adds_partition, ticket)


def _outcomes_in(answer: _Answer, part: _Part) -> Sequence[Outcome]:
    if not answer.error_code:
        return [_outcome(outcome) for outcome in answer.outcomes]
    error = error_for(answer.error_code, answer.error_message or "")
    if error.code == ErrorCode.INVALID_REQUEST:  # it is starting, or doesn't know this node yet
        error = NotLeaderOrFollower(f"node {part.queue.leader} leads the partition: nothing was written ({error})")
    return [error] * len(part.batches)


def _outcome(reported: BatchOutcome) -> Outcome:
    if not reported.error_code:
        return Appended(reported.base_offset, reported.end_offset, reported.log_append_time_ms, acknowledged=True)
    if not reported.record_faults:
        return error_for(reported.error_code, reported.error_message or "")
    kind = TimestampsOutOfRange if reported.error_code == InvalidTimestamp.code else RecordsWithoutKey
    return kind(reported.error_message or "", {fault.place: fault.text or "" for fault in reported.record_faults})
