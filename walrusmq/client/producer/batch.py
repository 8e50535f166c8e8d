"""A producer's batches, and the deliveries that report the outcome of each record. No I/O and no clock.

Several batches of a partition may be in flight. The oldest batch in flight is the *head*, and the others *trail* it.
The broker refuses a batch whose sequence number leaves a gap. But it takes any number from a producer that it doesn't
know, so batches trail only after a recent success, and only on the head's connection. If the broker has forgotten the
producer all the same, a trailing batch can overtake a refused one. That one then fails, instead of being stored out of
order.

If the head isn't stored, all answers are awaited. The trailing batches then go back into the queue with their bytes
unchanged, and the head is dealt with as if it had been alone. They are sent again one at a time, so each is a head when
its fate is decided. The broker recognizes those that it has stored.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Generator, Iterable
from itertools import takewhile
from typing import Any, NamedTuple, Protocol

from walrusmq.client.encoding import Unsent, encode_batch, one_by_one, size_of, timestamps_of
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.records.compression import Codec

CLOSED = -1
MAX_SEQUENCE = 2**31 - 1
"""Sequence numbers wrap to 0 after this."""
MAX_FAILURES = 1000
"""How many failed batches are remembered until the next flush. The records of further ones are only counted."""

MAX_BATCHES_IN_FLIGHT = 5
"""A broker remembers this many batches of a producer in each partition."""
MAX_IDLE_S = 60.0
"""After a longer pause, one batch goes alone, since the broker may have forgotten the producer."""
MIN_GAP_S = 0.005
"""A batch that isn't full trails no sooner than this. So a near broker gets batches as large as with one in flight."""


class RecordMetadata(NamedTuple):
    """Where a record has been stored.

    Args:
        topic: The topic's name.
        partition: The partition's number, counted from 0.
        offset: The record's offset. It is -1 with ``acks=0``, or if the broker only said that the record is a
            duplicate.
        timestamp: The record's time, in ms since 1970.
    """

    topic: str
    partition: int
    offset: int
    timestamp: int


class Delivery:
    """A pending record. Await it to learn where it was stored, or why it wasn't.

    >>> async with Producer("localhost:9092") as producer:
    ...     delivery = producer.send_nowait("parcels", b"fragile")
    ...     print(delivery.done())
    ...     print((await delivery).topic, delivery.done())
    False
    parcels True

    It has the methods of a future, but is much cheaper to create. Cancelling a wait doesn't withdraw the record.
    """

    __slots__ = ("batch", "index")

    # The accumulator sets both fields. A constructor would make each record 25% more expensive.
    batch: Batch
    index: int

    def __await__(self) -> Generator[Any, None, RecordMetadata]:
        if not self.done():
            woken = asyncio.get_running_loop().create_future()
            self._when_done(lambda: None if woken.done() else woken.set_result(None))
            yield from woken
        return self.result()

    def done(self) -> bool:
        """Whether the record has been stored, or has failed."""
        return self._find_batch().is_done

    def result(self) -> RecordMetadata:
        """Where the record was stored. Raises its error if it failed, or InvalidStateError if it is still pending."""
        if (error := self.exception()) is not None:
            raise error.with_traceback(None)  # thousands of records may share this error object
        queue = self.batch.queue
        offset = self.batch.base_offset
        offset = offset + self.index if offset >= 0 else offset
        return RecordMetadata(queue.topic, queue.partition, offset, self.batch.timestamps[self.index])

    def exception(self) -> BaseException | None:
        """The record's error, or None if it was stored. Raises InvalidStateError if it is still pending."""
        if not self.done():
            raise asyncio.InvalidStateError("the record is still pending: await the delivery")
        if self.batch.losses is not None:
            self.batch.losses.see(self.batch, self.index)
        return self.batch.error

    def add_done_callback(self, callback: Callable[[Delivery], object]) -> None:
        """Call ``callback`` with this delivery when it is done."""
        loop = asyncio.get_running_loop()
        self._when_done(lambda: loop.call_soon(callback, self))

    def _when_done(self, call: Callable[[], object]) -> None:
        if self.done():
            call()
        else:
            self.batch.watchers.append(lambda: self._when_done(call))  # the record may move to another batch

    def _find_batch(self) -> Batch:
        """The batch that has the record now."""
        while self.batch.moved is not None:
            successor = self.batch.moved[self.index]
            self.batch = successor.batch
            self.index = successor.index
        return self.batch


class Losses:
    """Counts the failed records whose errors the user hasn't retrieved, so that `flush` can raise them."""

    def __init__(self) -> None:
        self.count = 0
        self._batches: dict[Batch, None] = {}
        self._last_error: BaseException | None = None

    def fail(self, batch: Batch, error: BaseException) -> None:
        """Fail a batch, and count its records."""
        batch.losses = self
        batch.seen = set()
        self.count += batch.count
        if len(self._batches) < MAX_FAILURES:
            self._batches[batch] = None
        else:
            self._last_error = error

        batch.finish(error)  # last, since a blocking producer's users may look at once

    def see(self, batch: Batch, index: int) -> None:
        """Mark one record's error as retrieved. The other records of its batch still count."""
        if index not in batch.seen:
            batch.seen.add(index)
            self.count -= 1
            if len(batch.seen) == batch.count:
                self._batches.pop(batch, None)

    def first_error(self) -> BaseException | None:
        """The first error that the user hasn't retrieved, if there is one."""
        batches = list(self._batches)  # the users of a blocking producer call `see` from other threads
        if batches:
            return batches[0].error
        return self._last_error if self.count else None


class ProducerIdentity(NamedTuple):
    """An idempotent producer's id and epoch."""

    producer_id: int
    epoch: int
    attributes: int = 0
    """The attribute bits for the producer's batches: the transactional flag, or 0."""


ANONYMOUS = ProducerIdentity(-1, -1)


class PartitionQueue:
    """The batches of one partition, in order. The last one may still grow."""

    __slots__ = (
        "batches",
        "connection",
        "end_offset",
        "identity",
        "in_flight",
        "partition",
        "round_trip_s",
        "sequence",
        "stored_at",
        "topic",
        "topic_id",
    )

    def __init__(self, topic: str, partition: int, topic_id: bytes = b"") -> None:
        self.topic = topic
        self.topic_id = topic_id
        self.end_offset = 0
        """The offset after the last record that this producer stored here."""
        self.partition = partition
        self.batches: deque[Batch] = deque()
        self.in_flight: list[Batch] = []
        """The batches that were sent, oldest first. One that waits for its retry counts too."""
        self.connection: object = None
        """Where they were sent."""
        self.round_trip_s: float | None = None
        """How long the last attempt took. None unless it has succeeded, with the present identity."""
        self.stored_at = 0.0
        """When that attempt ended."""
        self.identity: ProducerIdentity | None = None
        self.sequence = 0
        """The sequence number after the last stored record. The broker uses it to detect gaps and duplicates."""

    @property
    def oldest(self) -> Batch | None:
        """The first batch in flight, or else the next one to be sent."""
        batches = self.in_flight or self.batches
        return batches[0] if batches else None

    def begin_identity(self, identity: ProducerIdentity) -> None:
        """Start again at sequence number 0."""
        self.identity = identity
        self.sequence = 0
        self.round_trip_s = None

    def __repr__(self) -> str:
        return f"{self.topic}-{self.partition}" if self.partition >= 0 else repr(self.topic)


class Answer(NamedTuple):
    """What an attempt has shown about a batch."""

    settle: Callable[[], None]
    """Finishes, splits or retries the batch. It is only called for a head."""
    error: ClientError | None = None
    is_doubtful: bool = False
    """Whether the broker may have stored the batch in spite of the error."""


class OpenSpan(Protocol):
    """The last `Span` of a batch, which the next one ends."""

    end: int | None


class Batch:
    """Records for one partition, or for partition -1 while they wait until their topic's partitions are known."""

    __slots__ = (
        "answer",
        "attempts",
        "base_offset",
        "chosen",
        "count",
        "deadline",
        "error",
        "identity",
        "is_done",
        "limit_bytes",
        "losses",
        "may_be_overtaken",
        "may_be_stored",
        "may_create",
        "moved",
        "packed",
        "problem",
        "queue",
        "readers",
        "records",
        "seen",
        "sent_at",
        "sequence",
        "size_bytes",
        "span",
        "timestamps",
        "watchers",
    )

    seen: set[int]
    """The indexes of the records whose error the user has retrieved. This is set only once the batch has failed."""

    def __init__(self, queue: PartitionQueue, deadline: float, limit_bytes: int) -> None:
        self.queue = queue
        self.is_done = False
        self.error: BaseException | None = None
        self.losses: Losses | None = None
        """The `Losses` that counts this batch's records, if the batch has failed."""
        self.watchers: list[Callable[[], None]] = []
        self.readers: tuple[object, ...] = ()
        self.span: OpenSpan | None = None
        """The `READERS` of the last record that was enqueued, and its span if it has any."""

        self.deadline = deadline
        self.limit_bytes = limit_bytes
        """The batch's size limit, or CLOSED if it accepts no more records."""
        self.size_bytes = 0
        self.count = 0
        self.records: Unsent = []
        self.chosen: dict[int, int] = {}
        """The partitions that the user has asked for, by the index of the record."""
        self.moved: list[Delivery] | None = None
        """Where each record is now, if the batch has been split or its records were assigned to partitions."""

        self.may_create = True
        """Whether the topic may be auto-created for these records. This becomes False once the topic is known to exist,
        so that a retry doesn't re-create a deleted topic.
        """
        self.attempts = 0
        self.problem: ClientError | None = None
        """Why the last attempt failed."""
        self.sent_at = 0.0
        self.answer: Answer | None = None
        """The outcome of the attempt in flight, while it waits for those of the partition's other batches."""
        self.packed: bytearray | None = None
        self.identity: ProducerIdentity | None = None
        self.sequence = 0
        """The identity and the first sequence number in `packed`."""
        self.may_be_stored = False
        """Whether an attempt ended without an answer, so that the broker may have the records."""
        self.may_be_overtaken = False
        """Whether the broker may have a later batch. Only the sequence numbers of `identity` then keep the order."""

        self.base_offset = -1
        self.timestamps: list[int] = []
        """Each record's timestamp. They are copied here on success, so that the records can be freed."""

    @property
    def found_no_topic(self) -> bool:
        """Whether the broker answered the last attempt by saying that there is no such partition."""
        return isinstance(self.problem, BrokerError) and self.problem.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

    def encode(self, codec: Codec) -> bytearray:
        """Encode the batch, identically on each retry so that the broker detects duplicates. Raises CodecMissing."""
        if self.packed is None:
            queue = self.queue
            self.identity = queue.identity
            identity = queue.identity or ANONYMOUS
            earlier = takewhile(lambda batch: batch is not self, queue.in_flight)
            self.sequence = (queue.sequence + sum(batch.count for batch in earlier)) & MAX_SEQUENCE
            sequence = self.sequence if identity is not ANONYMOUS else -1
            self.packed = encode_batch(
                self.records, codec, identity.producer_id, identity.epoch, sequence, identity.attributes
            )
        return self.packed

    def succeed(self, base_offset: int, log_append_time: int) -> None:
        """Mark the batch as stored. ``log_append_time`` is -1 if the records keep their own timestamps."""
        self.base_offset = base_offset
        self.timestamps = timestamps_of(self.records) if log_append_time < 0 else [log_append_time] * self.count
        self.finish()

    def finish(self, error: BaseException | None = None) -> None:
        """Drop the records, and notify the waiters."""
        self.error = error
        self.is_done = True
        self.records = []
        self.packed = None
        self.limit_bytes = CLOSED
        for watcher in self.watchers:
            watcher()
        self.watchers.clear()

    def split(self, groups: Iterable[Iterable[int]]) -> list[Batch]:
        """Move the records to new batches, one for each group of indexes. Every record must be in a group."""
        records = one_by_one(self.records)
        parts = []
        moved = [Delivery() for _ in records]

        for group in groups:
            part = Batch(self.queue, self.deadline, CLOSED)
            part.identity = self.identity
            part.may_be_overtaken = self.may_be_overtaken
            part.may_be_stored = self.may_be_stored
            part.may_create = False
            for index in group:
                moved[index].batch = part
                moved[index].index = part.count
                if index in self.chosen:
                    part.chosen[part.count] = self.chosen[index]
                part.records += records[index]
                part.size_bytes += size_of(records[index])
                part.count += 1
            parts.append(part)

        self.moved = moved
        self.finish()
        return parts


def find_trailing_time(queue: PartitionQueue, linger_s: float) -> float | None:
    """When a queue's next batch may trail. None if it must wait for an answer."""
    if not queue.batches or not 0 < len(queue.in_flight) < MAX_BATCHES_IN_FLIGHT:
        return None

    batch = queue.batches[0]
    if queue.round_trip_s is None or queue.identity in (None, ANONYMOUS):
        return None
    head = queue.in_flight[0]
    if batch.attempts or head.attempts or batch.may_be_overtaken or head.sent_at > queue.stored_at + MAX_IDLE_S:
        return None
    if batch.limit_bytes == CLOSED:
        return queue.in_flight[-1].sent_at

    # Batches that left in a burst would use up the limit, and the next records would wait for most of a round trip.
    return queue.in_flight[-1].sent_at + max(queue.round_trip_s / MAX_BATCHES_IN_FLIGHT, MIN_GAP_S, linger_s)


def has_lost_its_place(batch: Batch) -> bool:
    """Whether a batch needs the sequence numbers of a new identity, with which it might land behind a later batch."""
    return batch.may_be_overtaken and batch.packed is None and batch.identity is not batch.queue.identity


def conclude(batch: Batch, answer: Answer, now: float) -> None:
    """Note the answer for a batch in flight, and settle what can be settled."""
    queue = batch.queue
    flight = queue.in_flight
    batch.answer = answer

    while flight and (first := flight[0].answer) is not None and first.error is None:
        queue.round_trip_s = now - flight[0].sent_at
        queue.stored_at = now
        flight[0].answer = None
        first.settle()

    if any(other.answer is not None for other in flight):
        queue.round_trip_s = None
        if all(other.answer is not None for other in flight):
            _go_back(queue)


def _go_back(queue: PartitionQueue) -> None:
    head = queue.in_flight[0]
    may_have_later = False
    while (batch := queue.in_flight[-1]) is not head:
        answer = _pop_answer(batch)
        batch.may_be_stored |= answer.error is None or answer.is_doubtful
        batch.may_be_overtaken |= may_have_later
        may_have_later |= batch.may_be_stored

        batch.problem = answer.error
        batch.may_create = batch.may_create and batch.found_no_topic
        batch.attempts += 1
        queue.batches.appendleft(queue.in_flight.pop())

    head.may_be_overtaken |= may_have_later
    _pop_answer(head).settle()


def _pop_answer(batch: Batch) -> Answer:
    answer = batch.answer
    assert answer is not None
    batch.answer = None
    return answer
