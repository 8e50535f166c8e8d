"""The data structures of ``append_queue``: a waiting batch, and one partition's queue.

A *sender* is a client connection. A *ticket* is the coordinator's permission to open a transaction in a partition.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from enum import Enum, auto
from typing import NamedTuple, Protocol

from walrusmq.protocol.errors import KafkaError
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.transaction_admission import Origin, Ticket
from walrusmq.segments.leader.validation import Appended

type Done = Callable[[Appended | KafkaError], None]
"""A callback that gets the outcome of a queued append: its offsets, or an error."""


class TicketSource(Protocol):
    """Where a leader gets tickets."""

    def issue_local_ticket(self, partition: Partition, origin: Origin, producer_id: int, epoch: int) -> Ticket | None:
        """Return a ticket if this node is the coordinator, and can issue one without waiting."""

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
        """How many tickets this node has obtained for the batch."""
        self.done = done
        self.sender = sender
        self.is_checked = False
        """Whether a thread has verified its header and checksum."""
        self.is_withdrawn = False
        self.is_from_peer = False
        """Whether another node forwarded the batch.

        It is never forwarded again, because only that node can keep it in order with the sender's other batches.
        """
        self.timer: asyncio.TimerHandle | None = None
        """Ends the wait for the producer's earlier batches, by setting `is_overdue`."""
        self.is_overdue = False

    def withdraw(self) -> None:
        """Cancel the append because the request timed out, unless it has already started."""
        self.is_withdrawn = True


class BatchToForward(NamedTuple):
    """A batch that was still queued when the leader changed, and is forwarded to the new leader."""

    batch: memoryview
    sender: int
    done: Done
    origin: Origin | None = None


def size_of(batch: memoryview, origin: Origin | None) -> int:
    """A batch's size for the queue limits. It includes the transactional id, which may be longer than the batch."""
    return len(batch) if origin is None else len(batch) + len(origin.transactional_id)


class ThreadWork(Enum):
    """The steps of an append that would hold up the event loop."""

    MAKING_FILE = auto()
    CHECKING = auto()
    WRITING = auto()


class PartitionQueue:
    """One partition's queue.

    Each batch is in exactly one of `ready`, `unpacking`, `early` and `parked`, unless a thread is writing it. It
    enters through `unpacking`, and is appended from the front of `ready`. From there it may step aside into `early` or
    `parked`, which both lead back to `ready`.
    """

    __slots__ = (
        "early",
        "is_due",
        "is_handed_over",
        "parked",
        "parked_batches",
        "partition",
        "ready",
        "refusal",
        "thread_work",
        "unpacking",
        "waiting_batches",
        "waiting_bytes",
    )

    def __init__(self, partition: Partition) -> None:
        self.partition = partition
        self.ready: deque[QueuedBatch] = deque()
        """The batches that can be appended, in order."""
        self.unpacking: dict[int, deque[QueuedBatch]] = {}
        """By sender. The first batch is being unpacked, and the others wait for it."""
        self.early: dict[int, list[QueuedBatch]] = {}
        """By producer id: batches that wait for the producer's earlier ones."""
        self.parked: dict[int, list[QueuedBatch]] = {}
        """By producer id: batches that wait for a ticket."""

        self.parked_batches = 0
        self.waiting_bytes = 0
        self.waiting_batches = 0

        self.thread_work: ThreadWork | None = None
        """What a thread is doing for the first batch. The others wait for it."""
        self.is_due = False
        """Whether a call to process this queue is already scheduled on the event loop."""
        self.is_handed_over = False
        """Whether its batches were handed over to the next leader."""
        self.refusal: Callable[[], KafkaError] | None = None
        """While no segment can be opened, this creates the error for each batch.

        One shared error would leak memory, because its traceback keeps the batches alive.
        """

    @property
    def is_blocking(self) -> bool:
        """Whether new batches must be queued.

        Parked batches don't count: they delay only their own producer, whose next batch needs a ticket too, and is
        parked behind them.
        """
        return self.waiting_batches > self.parked_batches or self.refusal is not None or self.thread_work is not None

    def park(self, producer_id: int, waiting: QueuedBatch) -> bool:
        """Hold a batch until its producer has a ticket. Returns True if the caller must request that ticket."""
        parked = self.parked.setdefault(producer_id, [])
        parked.append(waiting)
        self.parked_batches += 1
        return len(parked) == 1

    def unpark(self, producer_id: int) -> list[QueuedBatch]:
        """Remove and return a producer's parked batches."""
        parked = self.parked.pop(producer_id, [])
        self.parked_batches -= len(parked)
        return parked
