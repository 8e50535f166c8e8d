"""A producer's batches, and the deliveries that report the outcome of each record. No I/O and no clock."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Generator
from typing import Any, NamedTuple

from walrusmq.client.encoding import FIELDS, Unsent, encode_batch, timestamps_of, without_runs
from walrusmq.client.errors import ClientError
from walrusmq.protocol.records.compression import Codec

CLOSED = -1


class RecordMetadata(NamedTuple):
    """Where a record has been stored. ``timestamp`` is in ms since 1970.

    ``offset`` is -1 if the broker didn't report it: with ``acks=0``, or if it only said that the record is a duplicate.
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

    # The accumulator sets both. A constructor would add a quarter to the cost of a record.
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
            raise error.with_traceback(None)  # thousands of records may share it
        queue, offset = self.batch.queue, self.batch.base_offset
        offset = offset + self.index if offset >= 0 else offset
        return RecordMetadata(queue.topic, queue.partition, offset, self.batch.timestamps[self.index])

    def exception(self) -> BaseException | None:
        """The record's error, or None if it was stored. Raises InvalidStateError if it is still pending."""
        if not self.done():
            raise asyncio.InvalidStateError("the record is still pending: await the delivery")
        self.batch.is_reported = True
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
        """The batch that has the record now. It may have been split."""
        while self.batch.rest is not None and self.index >= self.batch.rest_from:
            self.index -= self.batch.rest_from
            self.batch = self.batch.rest
        return self.batch


class Identity(NamedTuple):
    """An idempotent producer's id and epoch."""

    producer_id: int
    epoch: int


ANONYMOUS = Identity(-1, -1)


class PartitionQueue:
    """The batches of one partition, in order. The last one may still grow."""

    __slots__ = ("batches", "identity", "in_flight", "partition", "sequence", "topic")

    def __init__(self, topic: str, partition: int) -> None:
        self.topic = topic
        self.partition = partition
        self.batches: deque[Batch] = deque()
        self.in_flight: Batch | None = None
        self.identity: Identity | None = None
        self.sequence = 0
        """The next record's sequence number. The broker uses it to detect gaps and duplicates."""

    def __repr__(self) -> str:
        return f"{self.topic}-{self.partition}"


class Batch:
    """Records for one partition."""

    __slots__ = (
        "attempts",
        "base_offset",
        "count",
        "deadline",
        "error",
        "is_done",
        "is_reported",
        "limit_bytes",
        "may_be_stored",
        "packed",
        "problem",
        "queue",
        "records",
        "rest",
        "rest_from",
        "size_bytes",
        "timestamps",
        "watchers",
    )

    def __init__(self, queue: PartitionQueue, deadline: float, limit_bytes: int) -> None:
        self.queue = queue
        self.is_done = False
        self.error: BaseException | None = None
        self.is_reported = False
        """Whether the user has looked at the outcome."""
        self.watchers: list[Callable[[], None]] = []
        self.deadline = deadline
        self.limit_bytes = limit_bytes
        """The batch's size limit, or CLOSED if it accepts no more records."""
        self.size_bytes = 0
        self.count = 0
        self.records: Unsent = []
        self.rest: Batch | None = None
        """The batch that has the records from ``rest_from`` on, if this one has been split."""
        self.rest_from = 0
        self.attempts = 0
        self.problem: ClientError | None = None
        """Why the last attempt failed."""
        self.packed: bytearray | None = None
        self.may_be_stored = False
        """Whether an attempt ended without an answer, so that the broker may have the records."""
        self.base_offset = -1
        self.timestamps: list[int] = []
        """Set when the batch is done, so that its records can be dropped."""

    def encode(self, codec: Codec) -> bytearray:
        """Encode the batch, identically on each retry so that the broker detects duplicates. Raises CodecMissing."""
        if self.packed is None:
            identity = self.queue.identity or ANONYMOUS
            sequence = self.queue.sequence if identity is not ANONYMOUS else -1
            self.packed = encode_batch(self.records, codec, identity.producer_id, identity.epoch, sequence)
        return self.packed

    def succeed(self, base_offset: int, log_append_time: int) -> None:
        """The records are stored. ``log_append_time`` is -1 if they keep their own timestamps."""
        self.base_offset = base_offset
        self.timestamps = timestamps_of(self.records) if log_append_time < 0 else [log_append_time] * self.count
        self.finish()

    def finish(self, error: BaseException | None = None) -> None:
        """Drop the records, and notify the waiters."""
        self.is_done, self.error = True, error
        self.records, self.packed, self.limit_bytes = [], None, CLOSED
        for watcher in self.watchers:
            watcher()
        self.watchers.clear()

    def split_off(self) -> Batch:
        """Move the second half of the records to a new batch."""
        rest = Batch(self.queue, self.deadline, CLOSED)
        middle, records = self.count // 2, without_runs(self.records)
        rest.records, self.records = records[middle * FIELDS :], records[: middle * FIELDS]
        rest.count, self.count = self.count - middle, middle
        rest.rest, rest.rest_from = self.rest, self.rest_from - middle
        self.rest, self.rest_from = rest, middle
        rest.size_bytes = self.size_bytes // 2
        self.size_bytes -= rest.size_bytes
        self.packed = None
        return rest
