"""The batches that wait in a partition's queue, and what each of them waits for. ``append_queue`` moves them on."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import NamedTuple, Protocol

from walrusmq.protocol.errors import KafkaError
from walrusmq.segments.leader.partition import Appended, Partition
from walrusmq.segments.leader.tickets import Origin, Ticket

Done = Callable[["Appended | KafkaError"], None]
"""Gets what `AppendQueue.append` would have returned or raised."""


class TicketSource(Protocol):
    """Where a leader gets tickets."""

    def known(self, partition: Partition, origin: Origin, producer_id: int, epoch: int) -> Ticket | None:
        """The ticket, if this node is the coordinator and needn't wait."""

    def request(
        self,
        partition: Partition,
        origin: Origin,
        producer_id: int,
        epoch: int,
        done: Callable[[Ticket | KafkaError], None],
    ) -> None:
        """Ask the coordinator. `done` is called later, within a few seconds."""


class QueuedBatch:
    """A queued batch."""

    __slots__ = (
        "batch",
        "done",
        "is_checked",
        "is_from_peer",
        "is_overdue",
        "is_withdrawn",
        "origin",
        "sender",
        "size",
        "tickets",
        "timer",
    )

    def __init__(self, batch: memoryview, done: Done, sender: int, origin: Origin | None) -> None:
        self.batch = batch
        self.size = size_of(batch, origin)
        self.origin = origin
        self.tickets = 0
        """How many tickets this node has got for it."""
        self.done = done
        self.sender = sender
        self.is_checked = False
        """Whether a thread has verified its header and checksum."""
        self.is_withdrawn = False
        self.is_from_peer = False
        """Whether another node has forwarded it. Only that node keeps its order, so it is never handed over."""
        self.timer: asyncio.TimerHandle | None = None
        """Limits its wait for earlier batches, and then sets `is_overdue`."""
        self.is_overdue = False

    def withdraw(self) -> None:
        """Cancel the append because the request timed out, unless it has already started."""
        self.is_withdrawn = True


class HandedOver(NamedTuple):
    """A batch that waited, for the partition's next leader to append."""

    batch: memoryview
    sender: int
    done: Done
    origin: Origin | None = None


def size_of(batch: memoryview, origin: Origin | None) -> int:
    """The bytes that a waiting batch counts for. A transactional id may be far longer than its batch."""
    return len(batch) if origin is None else len(batch) + len(origin.transactional_id)


class PartitionQueue:
    """One partition's queue."""

    __slots__ = (
        "early",
        "is_due",
        "is_handed_over",
        "is_writing",
        "parked",
        "parked_batches",
        "partition",
        "ready",
        "refusal",
        "unpacking",
        "waiting_batches",
        "waiting_bytes",
    )

    def __init__(self, partition: Partition) -> None:
        self.partition = partition
        self.ready: deque[QueuedBatch] = deque()
        """In the order in which they will be appended."""
        self.unpacking: dict[int, deque[QueuedBatch]] = {}
        """By sender. The first batch is being unpacked, and the others wait for it."""
        self.early: dict[int, list[QueuedBatch]] = {}
        """By producer id: batches that wait for the producer's earlier ones."""
        self.parked: dict[int, list[QueuedBatch]] = {}
        """By producer id: batches that wait for a ticket."""
        self.parked_batches = 0
        self.waiting_bytes = 0
        self.waiting_batches = 0
        self.is_writing = False
        """Whether a thread is checking or writing the first batch, or creating its file."""
        self.is_due = False
        """Whether it is scheduled on the event loop."""
        self.is_handed_over = False
        """Whether its batches were handed over to the next leader."""
        self.refusal: Callable[[], KafkaError] | None = None
        """Why no segment can be opened now.

        Each batch gets a new error, because a raised error keeps its batch alive.
        """

    @property
    def is_blocking(self) -> bool:
        """Whether new batches must queue up. Parked ones delay only their own producer's, which need a ticket too."""
        return self.waiting_batches > self.parked_batches or self.refusal is not None or self.is_writing

    def park(self, producer_id: int, waiting: QueuedBatch) -> bool:
        """Set a batch aside until its producer has a ticket. Returns whether it is the first, which has to ask."""
        parked = self.parked.setdefault(producer_id, [])
        parked.append(waiting)
        self.parked_batches += 1
        return len(parked) == 1

    def unpark(self, producer_id: int) -> list[QueuedBatch]:
        """Remove and return a producer's parked batches."""
        parked = self.parked.pop(producer_id, [])
        self.parked_batches -= len(parked)
        return parked
