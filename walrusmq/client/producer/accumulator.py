"""A producer's undelivered records: records in batches, batches in queues. No I/O and no clock.

A partition's next batch grows while an earlier one is in flight. ``batch`` says when it needn't wait for the answer.

The `Producer` adds records, and the `Sender` removes batches. To *place* a record is to choose its partition, which has
to wait until the topic's metadata is known. An *identity* is an idempotent producer's id and epoch.
"""

import logging
import random
from collections import OrderedDict
from collections.abc import Callable, Mapping

from walrusmq.client.encoding import FIELDS, NO_HEADERS, RECORD_OVERHEAD_BYTES, Fields, one_by_one, size_of
from walrusmq.client.errors import ClientError, TransactionAborted
from walrusmq.client.metadata import NO_TOPIC_ID
from walrusmq.client.partitioner import HASHES, hash_ahead, partition_for
from walrusmq.client.producer.batch import (
    ANONYMOUS,
    CLOSED,
    MAX_SEQUENCE,
    Batch,
    Delivery,
    Losses,
    PartitionQueue,
    ProducerIdentity,
)
from walrusmq.runtime.text.plurals import counted

STALL_S = 1.0
"""A partition has stalled if one of its batches has waited this long."""

log = logging.getLogger("walrusmq.client")


def check_topic(topic: object) -> None:
    """Raise TypeError unless this is a string."""
    if not isinstance(topic, str):
        raise TypeError(f"a topic name must be a string, not {type(topic).__name__}") from None


class TopicQueue:
    """The queues of a topic's partitions. Records wait here until the partition count is known."""

    __slots__ = ("name", "partitions", "problem", "sticky", "used_at", "waiting")

    def __init__(self, name: str) -> None:
        self.name = name
        self.partitions: list[PartitionQueue] = []
        self.sticky: Batch | None = None
        """The batch that takes keyless records until it is sent (KIP-480)."""
        self.waiting: Batch | None = None
        """The records that have no partition yet."""
        self.used_at = 0.0
        self.problem: ClientError | None = None
        """Why some of the topic's records are still waiting after the last Metadata response."""

    def batches(self) -> list[Batch]:
        """All batches that aren't done."""
        found = [batch for queue in self.partitions for batch in (*queue.in_flight, *queue.batches)]
        return [batch for batch in (*found, self.waiting) if batch is not None]


class ValueRun:
    """Consecutive records without keys or headers, which are added to one batch within the same millisecond.

    For speed, the producer appends their values directly. The accumulator updates its counters when the run ends.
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
        self.from_s = timestamp_ms / 1000
        self.until_s = (timestamp_ms + 1) / 1000
        self.room_bytes = self.granted_bytes = room_bytes
        self.next_index = batch.count
        self.values: list[bytes] = []


class Accumulator:
    """All records that a producer holds."""

    def __init__(self, batch_bytes: int, timeout_s: float, now: Callable[[], float], *, is_idempotent: bool) -> None:
        self._wake: Callable[[bool], None] = lambda _: None
        self._is_available: Callable[[PartitionQueue], bool] = lambda _: True
        self._on_failure: Callable[[BaseException], None] = lambda _: None
        self.identity: ProducerIdentity | None = None if is_idempotent else ANONYMOUS
        """The identity that a queue gets when it starts at sequence number 0.

        None until the broker has assigned one.
        """
        self.losses = Losses()
        self.allowance_bytes = 0
        """How many more bytes the producer may add before it checks its state and the buffer's limit again."""
        self.run: ValueRun | None = None
        self._reserved_bytes = 0
        """The buffered bytes plus the allowance."""
        self.unfinished: dict[Batch, None] = {}
        self.ready: OrderedDict[PartitionQueue, None] = OrderedDict()
        """Queues with something to send and nothing in flight, the longest waiting first."""
        self.trailing: dict[PartitionQueue, None] = {}
        """Queues that may have something to send behind a batch in flight."""
        self.unplaced: dict[str, Batch] = {}
        """The records that wait until their topic's partitions are known."""
        self.topics: dict[str, TopicQueue] = {}
        self._batch_bytes = batch_bytes
        self.timeout_s = timeout_s
        """How long a record may wait."""
        self._now = now

    def attach(
        self,
        wake: Callable[[bool], None],
        is_available: Callable[[PartitionQueue], bool],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        """Connect the sender's callbacks. The sender needs a running event loop, so it is created later.

        ``wake`` is called for each new batch, with True if a batch should be sent without lingering. ``is_available``
        says whether a partition has a reachable leader that keeps up. ``on_failure`` is called when records fail.
        """
        self._wake = wake
        self._is_available = is_available
        self._on_failure = on_failure

    @property
    def size_bytes(self) -> int:
        """The approximate size of the pending records."""
        in_run_bytes = 0 if self.run is None else self.run.granted_bytes - self.run.room_bytes
        return self._reserved_bytes - self.allowance_bytes + in_run_bytes

    @property
    def count(self) -> int:
        """The number of pending records."""
        run = self.run
        return sum(batch.count for batch in list(self.unfinished)) + (0 if run is None else len(run.values))

    def holds_records_from(self, time: float) -> bool:
        """Whether a record accepted by this time may still be pending."""
        deadline = time + self.timeout_s
        return any(batch.deadline <= deadline for batch in self.unfinished)

    def is_held_up_by_others(self, topic: str, partition: int | None, key: bytes | None) -> bool:
        """Whether some partition has stalled, but the partition that this record would go to hasn't."""
        since = self._now() - STALL_S
        if not self.holds_records_from(since):
            return False
        queues = self.topics.get(topic)
        if queues is None:
            return True
        if queues.waiting is not None or (partition or 0) >= len(queues.partitions):
            return False
        if partition is None and key is not None:
            partition = partition_for(key, len(queues.partitions))
        return any(map(self._is_moving, queues.partitions if partition is None else [queues.partitions[partition]]))

    def has_moving_partition(self, topic: str) -> bool:
        """Whether a record without a key would find a partition that is available and hasn't stalled."""
        return any(map(self._is_moving, self.topics[topic].partitions))

    def stop_lingering(self) -> None:
        """Have the sender send what is ready now."""
        self._wake(True)

    def _is_moving(self, queue: PartitionQueue) -> bool:
        oldest = queue.oldest
        has_stalled = oldest is not None and oldest.deadline - self.timeout_s <= self._now() - STALL_S
        return not has_stalled and self._is_available(queue)

    def allow(self, size_bytes: int) -> None:
        """Set `allowance_bytes`. With 0, the producer runs all its checks for the next record."""
        self._end_run()
        self._reserved_bytes = self.size_bytes + size_bytes
        self.allowance_bytes = size_bytes

    def add(self, topic: str, partition: int | None, record: Fields, size_bytes: int) -> Delivery:
        """Accept a record. This is the hot path of a producer."""
        if self.run is not None:
            self._end_run()

        try:
            queues = self.topics[topic]
        except KeyError:
            check_topic(topic)
            queues = self.topics[topic] = TopicQueue(topic)

        self.allowance_bytes -= size_bytes
        batch = queues.sticky if partition is None and record[1] is None else None
        if batch is None or (grown_bytes := batch.size_bytes + size_bytes) > batch.limit_bytes:
            if queues.waiting is not None or (partition or 0) >= len(queues.partitions):
                batch = queues.waiting or self._begin_waiting(queues)
            else:
                batch = self._find_batch(queues, partition, record[1], size_bytes)
            if partition is not None:
                batch.chosen[batch.count] = partition
            grown_bytes = batch.size_bytes + size_bytes

        batch.size_bytes = grown_bytes
        delivery = Delivery()
        delivery.batch = batch
        delivery.index = batch.count
        batch.count += 1
        batch.records += record
        return delivery

    def add_keyed(
        self, topic: str, timestamp_ms: int, key: bytes, value: bytes, headers: bytes = NO_HEADERS
    ) -> Delivery:
        """Like `add`, but faster for a record with a key and a value whose partition has an open batch."""
        size_bytes = RECORD_OVERHEAD_BYTES + len(key) + len(value) + len(headers) - len(NO_HEADERS)
        queues = self.topics.get(topic)
        if queues is not None and queues.waiting is None and self.run is None and (partitions := queues.partitions):
            count = len(partitions)
            batches = partitions[HASHES[key] % count if count > 1 else 0].batches
            if batches:
                batch = batches[-1]
                grown_bytes = batch.size_bytes + size_bytes
                if grown_bytes <= batch.limit_bytes:
                    self.allowance_bytes -= size_bytes
                    batch.size_bytes = grown_bytes

                    delivery = Delivery()
                    delivery.batch = batch
                    delivery.index = batch.count

                    batch.count += 1
                    batch.records += (timestamp_ms, key, value, headers)
                    return delivery

        return self.add(topic, None, (timestamp_ms, key, value, headers), size_bytes)

    def begin_run(self, batch: Batch, timestamp_ms: int) -> None:
        """Start a `ValueRun` after the record that was just added to this batch."""
        self.run = ValueRun(batch, timestamp_ms, min(self.allowance_bytes, batch.limit_bytes - batch.size_bytes))

    def _end_run(self) -> None:
        run = self.run
        self.run = None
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
            queue = self._another_queue(queues.partitions)

        batch = queue.batches[-1] if queue.batches else None
        if batch is None or batch.size_bytes + size_bytes > batch.limit_bytes:
            self._wake(batch is not None)
            if batch is not None:
                # If the full batch stayed open for keyless records, a smaller record could overtake this record.
                batch.limit_bytes = CLOSED
            batch = self._begin_batch(queues, queue, max(self._batch_bytes, size_bytes))
            queue.batches.append(batch)
            (self.trailing if queue.in_flight else self.ready)[queue] = None

        if key is None and partition is None:
            queues.sticky = batch
        return batch

    def _another_queue(self, partitions: list[PartitionQueue]) -> PartitionQueue:
        """Choose a queue at random among those that can take records, preferring an idle one."""
        if len(partitions) == 1:
            return partitions[0]
        choices = random.sample(partitions, 2)
        if not all(map(self._is_moving, choices)):
            better = list(filter(self._is_moving, partitions)) or list(filter(self._is_available, partitions))
            choices = random.sample(better, min(2, len(better))) or choices
        return min(choices, key=lambda queue: len(queue.batches) + len(queue.in_flight))

    def _begin_batch(self, queues: TopicQueue, queue: PartitionQueue, limit_bytes: int) -> Batch:
        queues.used_at = self._now()
        batch = Batch(queue, queues.used_at + self.timeout_s, limit_bytes)
        self.unfinished[batch] = None
        return batch

    def _begin_waiting(self, queues: TopicQueue) -> Batch:
        batch = self._begin_batch(queues, PartitionQueue(queues.name, -1), CLOSED)
        queues.waiting = self.unplaced[queues.name] = batch
        queues.sticky = None  # later records must not overtake this one
        self._wake(True)
        return batch

    def seal(self, batch: Batch) -> None:
        """Close a batch, so that no more records are added to it."""
        self._end_run()
        batch.limit_bytes = CLOSED

    def place(self, topic: str, topic_id: bytes, count: int) -> bool:
        """Learn a topic's id and partition count, and place the records that were waiting for them.

        If the topic was deleted and created again, all its records are placed again. While batches are in flight, that
        would reorder records, so nothing is done and the result is False.
        """
        self._end_run()
        queues = self.topics[topic]
        batches = []
        known = queues.partitions

        is_recreated = known and (known[0].topic_id != topic_id or (topic_id == NO_TOPIC_ID and count < len(known)))
        if is_recreated:
            if any(queue.in_flight for queue in known):
                return False
            batches = [batch for queue in known for batch in self._reset_for_new_topic(queue, topic_id, count)]
            del known[count:]
            queues.sticky = None

        known += [PartitionQueue(topic, number, topic_id) for number in range(len(known), count)]
        if queues.waiting is not None:
            batches.append(self.unplaced.pop(topic))
            queues.waiting = None

        for batch in batches:
            self._place_records(batch, count)
        return True

    def _reset_for_new_topic(self, queue: PartitionQueue, topic_id: bytes, count: int) -> list[Batch]:
        """Reuse a queue for a re-created topic. Returns the batches whose records must be placed again.

        Produce requests identify topics by name, so a batch that was sent may already be stored in the new topic. That
        batch stays in the queue unchanged, so that the broker recognizes its retry as a duplicate.
        """
        batches = list(queue.batches)
        queue.batches.clear()
        queue.topic_id = topic_id
        queue.end_offset = 0
        queue.round_trip_s = None

        kept_count = 0
        for number, batch in enumerate(batches if queue.partition < count else (), 1):
            if batch.packed is not None and (batch.may_be_stored or not batch.found_no_topic):
                kept_count = number

        queue.batches += batches[:kept_count]
        if not kept_count:
            self.ready.pop(queue, None)
            self.reset_sequences(queue)
        return batches[kept_count:]

    def _place_records(self, batch: Batch, count: int) -> None:
        topic = batch.queue.topic
        moved = []
        refused: dict[int, Batch] = {}
        hash_ahead(batch.records[1::FIELDS])
        for index, record in enumerate(one_by_one(batch.records)):
            requested = batch.chosen.get(index)
            if requested is None or requested < count:
                delivery = self.add(topic, requested, record, size_of(record))
                delivery.batch.deadline = min(delivery.batch.deadline, batch.deadline)
            else:
                delivery = Delivery()
                delivery.batch = refused.setdefault(requested, Batch(batch.queue, 0, CLOSED))
                delivery.index = delivery.batch.count
                delivery.batch.count += 1
            moved.append(delivery)

        for requested, part in refused.items():
            self._give_up(part, IndexError(f"{topic} has no partition {requested}, only {count} in all"))

        self._release(batch)
        batch.moved = moved
        batch.finish()

    def forget_idle(self, since: float) -> list[str]:
        """Forget the topics that have had no records since this time. Returns their names."""
        idle = [name for name, queues in self.topics.items() if queues.used_at < since and not queues.batches()]
        for name in idle:
            for queue in self.topics.pop(name).partitions:
                self.reset_sequences(queue)
        return idle

    def reset_sequences(self, queue: PartitionQueue) -> None:
        """Restart at sequence 0 with a new identity. The broker would treat a reused number as a duplicate."""
        if queue.identity is self.identity and self.identity is not ANONYMOUS:
            self.identity = None
        queue.identity = None

    def pop_batch(self, queue: PartitionQueue) -> Batch:
        """Take the next batch of a ready or a trailing queue, to send it."""
        self._end_run()
        self.ready.pop(queue, None)
        batch = queue.batches.popleft()
        batch.limit_bytes = CLOSED

        queue.in_flight.append(batch)
        if queue.batches:
            self.trailing[queue] = None
        return batch

    def put_back(self, batch: Batch) -> None:
        """Requeue the only batch in flight, ahead of all later ones."""
        queue = batch.queue
        queue.in_flight.remove(batch)
        batch.attempts += 1
        queue.batches.appendleft(batch)
        self.ready[queue] = None

    def split(self, batch: Batch, culprits: Mapping[int, ClientError]) -> None:
        """Split a batch that the broker has refused, and fail the records that it named as the cause.

        ``culprits`` has their errors by index. The other records are requeued as two halves, so that further refusals
        narrow down any other bad record.
        """
        queue = batch.queue
        others = [index for index in range(batch.count) if index not in culprits]
        halves = [half for half in (others[: len(others) // 2], others[len(others) // 2 :]) if half]
        parts = batch.split([*halves, *([index] for index in culprits)])

        for part in reversed(parts[: len(halves)]):
            self.unfinished[part] = None
            self._reserved_bytes += part.size_bytes
            queue.batches.appendleft(part)
        self._finish(batch)

        for part, error in zip(parts[len(halves) :], culprits.values(), strict=True):
            self.losses.fail(part, error)
        if culprits:
            self._report(len(culprits), f" for {queue}", next(iter(culprits.values())))

    def succeed(self, batch: Batch, base_offset: int, log_append_time: int) -> None:
        """Finish a batch that the broker has stored, and advance its partition's sequence number."""
        queue = batch.queue
        if batch.identity is queue.identity:
            queue.sequence = (batch.sequence + batch.count) & MAX_SEQUENCE
        else:  # it had trailed a batch that has failed, so the broker may not know the present identity
            queue.round_trip_s = None
        if base_offset >= 0:
            queue.end_offset = base_offset + batch.count
        self._finish(batch)
        batch.succeed(base_offset, log_append_time)

    def fail(self, batch: Batch, error: Exception) -> None:
        """Fail the batch that is in flight. If the broker may have stored it, its sequence numbers can't be reused."""
        if batch.attempts or batch.may_be_stored:
            self.reset_sequences(batch.queue)
        self._finish(batch)
        self._give_up(batch, error)

    def refuse(self, topic: str, error: BaseException) -> Delivery:
        """Fail a record that couldn't be added, after its caller has returned."""
        delivery = Delivery()
        delivery.batch = Batch(PartitionQueue(topic, -1), 0, CLOSED)
        delivery.index = 0
        delivery.batch.count = 1
        self._give_up(delivery.batch, error)
        return delivery

    def fail_unplaced(self, topic: str, error: BaseException) -> None:
        """Fail the records of a topic whose partitions can't be determined."""
        self._end_run()
        batch = self.unplaced.pop(topic)
        queues = self.topics[topic]
        queues.waiting = None
        if not queues.partitions:
            del self.topics[topic]
        self._release(batch)
        self._give_up(batch, error)

    def fail_all(self, error: BaseException) -> None:
        """Fail everything that is left."""
        self._end_run()
        if count := self.count:
            self._report(count, "", error)
        for batch in self.unfinished:
            self.losses.fail(batch, error)
        for collection in (self.unfinished, self.ready, self.trailing, self.unplaced, self.topics):
            collection.clear()
        self._reserved_bytes = self.allowance_bytes = 0

    def pop_unreported(self) -> BaseException | None:
        """The first failure since the last call that the user hasn't looked at."""
        losses = self.losses
        self.losses = Losses()
        return losses.first_error()

    def _give_up(self, batch: Batch, error: BaseException) -> None:
        self._report(batch.count, f" for {batch.queue}", error)
        self.losses.fail(batch, error)

    def _report(self, count: int, where: str, error: BaseException) -> None:
        self._on_failure(error)
        if not isinstance(error, TransactionAborted):  # the transaction reports its own abort
            verb = "wasn't" if count == 1 else "weren't"
            log.error("%s%s %s delivered: %s", counted(count, "record"), where, verb, error)

    def _release(self, batch: Batch) -> None:
        del self.unfinished[batch]
        self._reserved_bytes -= batch.size_bytes

    def _finish(self, batch: Batch) -> None:
        self._release(batch)
        queue = batch.queue
        queue.in_flight.remove(batch)
        if queue.batches:
            (self.trailing if queue.in_flight else self.ready)[queue] = None
