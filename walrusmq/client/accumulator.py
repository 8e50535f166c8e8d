"""A producer's undelivered records: records in batches, batches in queues. No I/O and no clock.

Each partition has one batch in flight at a time. This keeps its records in order across retries, and lets batches grow
while the broker is busy.
"""

from __future__ import annotations

import random
from collections import OrderedDict, deque
from collections.abc import Callable

from walrusmq.client.batch import CLOSED, Batch, Delivery, PartitionQueue
from walrusmq.client.encoding import NO_HEADERS
from walrusmq.client.partitioner import partition_for

MAX_SEQUENCE = 2**31 - 1
"""Sequence numbers wrap to 0 after this."""
MAX_FAILURES = 1000
"""Failed batches that are remembered until the next flush."""

Fields = tuple[int, bytes | None, bytes | None, bytes]
"""One record's timestamp in ms, key, value and packed headers."""


class TopicQueue:
    """The queues of a topic's partitions. Records wait here until the partition count is known."""

    __slots__ = ("name", "partitions", "sticky", "unplaced", "waiting")

    def __init__(self, name: str) -> None:
        self.name = name
        self.partitions: list[PartitionQueue] = []
        self.sticky: Batch | None = None
        """The batch that takes keyless records until it is sent (KIP-480)."""
        self.waiting: Batch | None = None
        """A placeholder batch for the deliveries of unplaced records."""
        self.unplaced: list[tuple[Delivery, Fields, int | None, int]] = []

    def another_queue(self) -> PartitionQueue:
        """Choose a queue at random, preferring an idle one."""
        if len(self.partitions) == 1:
            return self.partitions[0]
        choices = random.sample(self.partitions, 2)
        return min(choices, key=lambda queue: (queue.in_flight is not None) + len(queue.batches))


class Run:
    """Values with no key or headers that follow the last record of a batch, within the same millisecond.

    The producer appends to it directly. The accumulator does the bookkeeping for all of them when the run ends.
    """

    __slots__ = (
        "batch",
        "from_s",
        "granted_bytes",
        "next_index",
        "room_bytes",
        "timestamp_ms",
        "topic",
        "until_s",
        "values",
    )

    def __init__(self, batch: Batch, timestamp_ms: int, room_bytes: int) -> None:
        self.batch = batch
        self.topic = batch.queue.topic
        self.timestamp_ms = timestamp_ms
        self.from_s, self.until_s = timestamp_ms / 1000, (timestamp_ms + 1) / 1000
        self.room_bytes = self.granted_bytes = room_bytes
        self.next_index = batch.count
        self.values: list[bytes] = []


class Accumulator:
    """All records that a producer holds.

    ``wake`` is called for each new batch, and told whether a full one is waiting.
    """

    def __init__(
        self, batch_bytes: int, timeout_s: float, now: Callable[[], float], wake: Callable[[bool], None]
    ) -> None:
        self.allowance_bytes = 0
        """Counts down with each record. While it is positive, the producer needn't check anything else."""
        self.run: Run | None = None
        self._reserved_bytes = 0
        """The buffered bytes plus the allowance."""
        self._failed: deque[Batch] = deque()
        self._unfinished: set[Batch] = set()
        self.ready: OrderedDict[PartitionQueue, None] = OrderedDict()
        """Queues with something to send and nothing in flight, the longest waiting first."""
        self.unplaced: dict[str, float] = {}
        """Topics with records that wait until their partitions are known, and since when."""
        self._topics: dict[str, TopicQueue] = {}
        self._batch_bytes = batch_bytes
        self.timeout_s = timeout_s
        """How long a record may wait."""
        self._now = now
        self._wake = wake

    @property
    def size_bytes(self) -> int:
        """The approximate size of the pending records."""
        in_run_bytes = 0 if self.run is None else self.run.granted_bytes - self.run.room_bytes
        return self._reserved_bytes - self.allowance_bytes + in_run_bytes

    def holds_records_from(self, time: float) -> bool:
        """Whether a record accepted by this time may still be pending."""
        deadline = time + self.timeout_s
        return any(batch.deadline <= deadline for batch in self._unfinished) or any(
            since <= time for since in self.unplaced.values()
        )

    def allow(self, size_bytes: int) -> None:
        """Set the allowance."""
        self._end_run()
        self._reserved_bytes = self.size_bytes + size_bytes
        self.allowance_bytes = size_bytes

    def add(self, topic: str, partition: int | None, record: Fields, size_bytes: int) -> Delivery:
        """Accept a record. This is the hot path of a producer."""
        if self.run is not None:
            self._end_run()
        try:
            queues = self._topics[topic]
        except KeyError:
            if not isinstance(topic, str):
                raise TypeError(f"a topic name must be a string, not {type(topic).__name__}") from None
            queues = self._topics[topic] = TopicQueue(topic)
        self.allowance_bytes -= size_bytes
        batch = queues.sticky if partition is None and record[1] is None else None
        if batch is None or (grown_bytes := batch.size_bytes + size_bytes) > batch.limit_bytes:
            if queues.waiting is not None or (partition or 0) >= len(queues.partitions):
                return self._keep_unplaced(queues, partition, record, size_bytes)
            batch = self._find_batch(queues, partition, record[1], size_bytes)
            grown_bytes = batch.size_bytes + size_bytes
        batch.size_bytes = grown_bytes
        delivery = Delivery()
        delivery.batch = batch
        delivery.index = batch.count
        batch.count += 1
        batch.records += record
        return delivery

    def begin_run(self, batch: Batch, timestamp_ms: int) -> None:
        """Let values follow the record that was just added to this batch."""
        self.run = Run(batch, timestamp_ms, min(self.allowance_bytes, batch.limit_bytes - batch.size_bytes))

    def _end_run(self) -> None:
        run, self.run = self.run, None
        if run is not None and run.values:
            size_bytes = run.granted_bytes - run.room_bytes
            self.allowance_bytes -= size_bytes
            run.batch.size_bytes += size_bytes
            run.batch.count = run.next_index
            run.batch.records += (run.timestamp_ms, None, run.values, NO_HEADERS)

    def _find_batch(self, queues: TopicQueue, partition: int | None, key: bytes | None, size_bytes: int) -> Batch:
        """The last batch of the partition where the record belongs, or a new one if it has no room."""
        if partition is not None:
            queue = queues.partitions[partition]
        elif key is not None:
            queue = queues.partitions[partition_for(key, len(queues.partitions))]
        else:
            if queues.sticky is not None and queues.sticky.limit_bytes != CLOSED:
                self._wake(True)
            queue = queues.another_queue()
        batch = queue.batches[-1] if queue.batches else None
        if batch is None or batch.size_bytes + size_bytes > batch.limit_bytes:
            self._wake(batch is not None)
            if batch is not None:
                batch.limit_bytes = CLOSED  # if it is the sticky one, a smaller record could overtake this one
            batch = Batch(queue, self._now() + self.timeout_s, max(self._batch_bytes, size_bytes))
            queue.batches.append(batch)
            self._unfinished.add(batch)
            if queue.in_flight is None:
                self.ready[queue] = None
        if key is None and partition is None:
            queues.sticky = batch
        return batch

    def _keep_unplaced(self, queues: TopicQueue, partition: int | None, record: Fields, size_bytes: int) -> Delivery:
        if queues.waiting is None:
            queues.waiting = Batch(PartitionQueue(queues.name, -1), self._now() + self.timeout_s, CLOSED)
            queues.sticky = None  # later records must not overtake this one
            self.unplaced[queues.name] = self._now()
            self._wake(True)
        delivery = Delivery()
        delivery.batch, delivery.index = queues.waiting, 0
        queues.unplaced.append((delivery, record, partition, size_bytes))
        return delivery

    def place(self, topic: str, partitions: int) -> None:
        """Set a topic's partition count, and place the records that were waiting for it."""
        self.grow(topic, partitions)
        queues = self._topics[topic]
        unplaced, waiting = self._take_unplaced(queues)
        for delivery, record, wanted, size_bytes in unplaced:
            if wanted is None or wanted < partitions:
                placed = self.add(topic, wanted, record, size_bytes)
                delivery.batch, delivery.index = placed.batch, placed.index
                placed.batch.deadline = min(placed.batch.deadline, waiting.deadline)
            else:
                delivery.batch = Batch(waiting.queue, 0, CLOSED)
                self._give_up(
                    delivery.batch, IndexError(f"{topic} has no partition {wanted}, only {partitions} in all")
                )
        waiting.finish()

    def grow(self, topic: str, partitions: int) -> None:
        """Start using a topic's new partitions."""
        known = self._topics[topic].partitions
        known += [PartitionQueue(topic, number) for number in range(len(known), partitions)]

    def topics(self) -> list[str]:
        """The topics that records have been sent to."""
        return list(self._topics)

    def _take_unplaced(self, queues: TopicQueue) -> tuple[list[tuple[Delivery, Fields, int | None, int]], Batch]:
        del self.unplaced[queues.name]
        unplaced, waiting = queues.unplaced, queues.waiting
        assert waiting is not None
        queues.unplaced, queues.waiting = [], None
        self._reserved_bytes -= sum(size_bytes for _, _, _, size_bytes in unplaced)
        return unplaced, waiting

    def take(self, queue: PartitionQueue) -> Batch:
        """Take the next batch of a ready queue, to send it."""
        self._end_run()
        del self.ready[queue]
        batch = queue.in_flight = queue.batches.popleft()
        batch.limit_bytes = CLOSED
        return batch

    def put_back(self, batch: Batch) -> None:
        """Requeue a batch ahead of all later ones."""
        queue = batch.queue
        queue.in_flight = None
        batch.attempts += 1
        queue.batches.appendleft(batch)
        self.ready[queue] = None

    def split(self, batch: Batch) -> None:
        """Split a batch that the broker rejected as too large."""
        rest = batch.split_off()
        self._unfinished.add(rest)
        batch.queue.batches.appendleft(rest)
        self.put_back(batch)

    def succeed(self, batch: Batch, base_offset: int, log_append_time: int) -> None:
        """The broker has stored a batch."""
        queue = batch.queue
        queue.sequence = (queue.sequence + batch.count) & MAX_SEQUENCE
        self._finish(batch)
        batch.succeed(base_offset, log_append_time)

    def fail(self, batch: Batch, error: Exception) -> None:
        """A batch wasn't stored."""
        self._finish(batch)
        self._give_up(batch, error)

    def fail_unplaced(self, topic: str, error: BaseException) -> None:
        """Fail the records of a topic whose partitions can't be determined."""
        _, waiting = self._take_unplaced(self._topics[topic])
        self._give_up(waiting, error)

    def fail_all(self, error: BaseException) -> None:
        """Fail everything that is left."""
        self._end_run()
        for topic in list(self.unplaced):
            self.fail_unplaced(topic, error)
        while self._unfinished:
            self._unfinished.pop().finish(error)
        self.ready.clear()
        self._reserved_bytes = self.allowance_bytes = 0

    def take_unreported(self) -> BaseException | None:
        """The first failure since the last call that the user hasn't looked at."""
        failed, self._failed = self._failed, deque()
        return next((batch.error for batch in failed if not batch.is_reported), None)

    def _give_up(self, batch: Batch, error: BaseException) -> None:
        batch.finish(error)
        while self._failed and self._failed[0].is_reported:
            self._failed.popleft()
        if len(self._failed) < MAX_FAILURES:
            self._failed.append(batch)

    def _finish(self, batch: Batch) -> None:
        self._unfinished.remove(batch)
        self._reserved_bytes -= batch.size_bytes
        queue = batch.queue
        queue.in_flight = None
        if queue.batches:
            self.ready[queue] = None
