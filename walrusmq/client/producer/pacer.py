"""Slows a producer down to the rate at which its records are acknowledged, so that they don't expire in its buffer.

Each leader has a *window*: the bytes that it has acknowledged within the last quarter of the delivery timeout. A leader
is *backlogged* while more than that waits for it. A window starts small and doubles with each round trip, as in TCP's
slow start. So on a fast link, only the size of the buffer limits the producer.

A task waits between two of its own records, so pacing can't reorder the records of concurrent calls.
"""

import asyncio
import math
from collections import Counter, deque
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

from walrusmq.client.metadata import NOBODY, Metadata
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.producer.accumulator import STALL_S, Accumulator
from walrusmq.client.producer.batch import Batch, Delivery, PartitionQueue

QUEUEING_FRACTION = 0.25
"""The part of the delivery timeout that a record should spend in the buffer. The rest is for retries and slowdowns."""
MIN_WINDOW_BYTES = 256 << 10
"""The window of a leader whose rate isn't known. At 100 kbit/s, this still arrives within the default timeout."""
MIN_RECOUNT_BYTES = 32 << 10
"""Counting the backlogs visits every batch, so at least this much is accepted between two counts."""
MIN_SAMPLE_BYTES = 1024
"""A lone batch below this size says nothing about the rate of its link."""
PERIODS = 16
"""Acknowledged bytes are summed in this many periods, which leave the windows one at a time."""


class Period(NamedTuple):
    """The bytes that each leader has acknowledged during a short time."""

    began: float
    acknowledged_bytes: Counter[int]


class Pacer:
    """Decides when the caller of `Producer.enqueue` must wait."""

    def __init__(self, accumulator: Accumulator, metadata: Metadata) -> None:
        self.backlogged: set[int] = set()
        """The ids of the backlogged leaders. NOBODY stands for the records that have no working leader."""
        self._accumulator = accumulator
        self._metadata = metadata
        self._clock = client_clock()
        self._window_s = accumulator.timeout_s * QUEUEING_FRACTION
        self._periods: deque[Period] = deque(maxlen=PERIODS)
        self._slow_until = -math.inf
        """The network counts as slow until then."""
        self._acknowledged_bytes = 0
        self._recount_at_bytes = 0
        self._counted_at = -math.inf
        self._waiters: dict[tuple[Batch, bool], asyncio.Event] = {}
        """The waiting callers, by their record's batch and `has_choice`."""
        self._deferred: WeakKeyDictionary[asyncio.Task[Any], tuple[Delivery, bool]] = WeakKeyDictionary()

    def acknowledged(self, batch: Batch) -> None:
        """Add a stored batch to its leader's window."""
        self._acknowledged_bytes += batch.size_bytes
        if len(self._accumulator.unfinished) == 1 and batch.size_bytes < MIN_SAMPLE_BYTES:
            return

        now = self._clock.monotonic()
        timeout_s = self._accumulator.timeout_s
        waited_s = now - (batch.deadline - timeout_s)
        if waited_s > STALL_S and self.backlogged:
            self._slow_until = now + timeout_s

        if not self._periods or now - self._periods[-1].began >= self._window_s / PERIODS:
            self._periods.append(Period(now, Counter()))

        # A batch that took longer than the window lasts has only partly moved within it.
        weight = self._window_s / max(waited_s, self._window_s)
        self._periods[-1].acknowledged_bytes[self._leader(batch.queue)] += int(batch.size_bytes * weight)

    def is_backlogged(self, queue: PartitionQueue) -> bool:
        """Whether more waits for a partition's leader than its window allows."""
        return bool(self.backlogged) and self._working_leader(queue) in self.backlogged

    def defer(self, delivery: Delivery, *, has_choice: bool) -> None:
        """Make the present task `wait` before its next record.

        If it waited now, a timeout could cancel a call whose record is accepted, and a retry would double the record.
        """
        self._recount_if_due()
        if self.backlogged and (task := asyncio.current_task()) is not None:
            self._deferred[task] = delivery, has_choice
            self._accumulator.allow(0)

    async def wait_if_deferred(self) -> None:
        """Do the wait that `defer` has put off. If it is cancelled, it is still due."""
        task = asyncio.current_task()
        if task is not None and task in self._deferred:
            delivery, has_choice = self._deferred[task]
            await self.wait(delivery, has_choice=has_choice)
            del self._deferred[task]

    async def wait(self, delivery: Delivery, *, has_choice: bool) -> None:
        """Wait while a record is pending and its leader is backlogged. The record's deadline limits the wait.

        ``has_choice`` says that the record has neither a key nor a partition, so the next one may go to another leader.
        """
        self._recount_if_due()
        while self.backlogged and not delivery.done() and self._holds_back(delivery.batch, has_choice):
            self._accumulator.allow(0)  # other tasks must check their records too
            self._accumulator.stop_lingering()
            await self._waiters.setdefault((delivery.batch, has_choice), asyncio.Event()).wait()

        if not self.backlogged:
            return
        if not has_choice:
            self._accumulator.allow(0)  # the next record may be for a backlogged leader
        elif self.is_backlogged(delivery.batch.queue):
            self._accumulator.seal(delivery.batch)

    def recheck(self) -> None:
        """Release the callers that may go on, now that batches have ended or leaders have changed."""
        if self.backlogged:
            self._recount()

    def _holds_back(self, batch: Batch, has_choice: bool) -> bool:
        if batch.is_done or not self.is_backlogged(batch.queue):
            return False
        if not has_choice or batch.queue.partition < 0:
            return True
        return not self._accumulator.has_moving_partition(batch.queue.topic)

    def _recount_if_due(self) -> None:
        pending_bytes = self._accumulator.size_bytes
        if pending_bytes <= MIN_WINDOW_BYTES:
            return

        is_room_used_up = self._acknowledged_bytes + pending_bytes >= self._recount_at_bytes
        if is_room_used_up or self._clock.monotonic() - self._counted_at >= self._window_s / PERIODS:
            self._recount()

    def _recount(self) -> None:
        self._counted_at = self._clock.monotonic()
        rooms = {leader: self._window_bytes(leader) - size for leader, size in self._backlog_bytes().items()}
        self.backlogged = {leader for leader, room_bytes in rooms.items() if room_bytes < 0}

        # No leader can become backlogged before the smallest room is used up.
        room_bytes = max(min(rooms.values(), default=0), MIN_RECOUNT_BYTES)
        self._recount_at_bytes = self._acknowledged_bytes + self._accumulator.size_bytes + room_bytes

        for batch, has_choice in list(self._waiters):
            if not self._holds_back(batch, has_choice):
                self._waiters.pop((batch, has_choice)).set()

    def _backlog_bytes(self) -> Counter[int]:
        """What waits for each leader. An outage may fill the whole buffer, unless the network was slow before it."""
        is_slow = self._clock.monotonic() < self._slow_until
        backlogs: Counter[int] = Counter()
        for batch in self._accumulator.unfinished:
            leader = self._working_leader(batch.queue)
            is_unplaced = batch.queue.partition < 0
            if leader != NOBODY or is_unplaced or is_slow:
                backlogs[leader] += batch.size_bytes
        return backlogs

    def _window_bytes(self, leader: int) -> int:
        since = self._clock.monotonic() - self._window_s
        recent_bytes = sum(period.acknowledged_bytes[leader] for period in self._periods if period.began >= since)
        return max(recent_bytes, MIN_WINDOW_BYTES)

    def _working_leader(self, queue: PartitionQueue) -> int:
        """NOBODY for a partition that is retrying, so that it doesn't hold back the others of its leader."""
        oldest = queue.oldest
        is_retrying = oldest is not None and oldest.attempts > 1
        return NOBODY if is_retrying else self._leader(queue)

    def _leader(self, queue: PartitionQueue) -> int:
        leader = self._metadata.leader(queue.topic, queue.partition)
        return NOBODY if leader is None else leader
