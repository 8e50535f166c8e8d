"""The interface between a coordinator's logic and its I/O.

A *shard* holds the state of one partition of a coordinator's topic, such as its groups. It has no I/O and no clock. It
queues *effects* instead, such as a write or a reply, and ``shards.py`` carries them out.
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from walrusmq.broker.coordination.records import StateRecord
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.markers import Marker
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.leader.transaction_admission import Origin

NO_PRODUCER_ID = -1


class OldConnection(KafkaError):
    """A request came on a connection that its producer may have abandoned. Nothing more of it is executed.

    The handler closes that connection. A live client retries, and a delayed request has no effect (KAFKA-17754).
    """


@dataclass(slots=True)
class Reply:
    """Send a response. ``to`` is the opaque handle that the shard was given with the request."""

    to: object
    response: Any


@dataclass(slots=True)
class Write:
    """Append one batch to the shard's partition. The outcomes of writes are reported in log order.

    If the outcome is unknown, ``written`` is never called: the shard is dropped, and loaded again from the log.
    """

    records: Sequence[StateRecord] | Marker
    written: Callable[[int | KafkaError, int], None]
    """Called with the outcome and the time in ms.

    The outcome is the batch's first offset, or the error that kept it out of the log.
    """
    timed_out: Callable[[KafkaError, int], None] | None = None
    """Called before ``written`` if the write is slow, so that clients get an answer. The write stays pending."""
    origin: Origin | None = None
    """Set for the records of a transaction. It has the *ticket*: the transaction coordinator's permission to write."""
    is_state: bool = True
    """False for a snapshot, which only repeats what the log has."""


@dataclass(slots=True)
class Alarm:
    """Call `Shard.tick` at ``at_ms``. None cancels the alarm. If a tick comes early, the shard must set it again."""

    key: str
    at_ms: int | None


@dataclass(slots=True)
class Send:
    """Write a transaction's commit or abort marker to these partitions, retrying for as long as it takes."""

    marker: Marker
    partitions: Sequence[tuple[str, int]]
    sent: Callable[[int], None]
    """Called with the time in ms once every partition has acknowledged the marker."""


@dataclass(slots=True)
class Work:
    """Run long work in slices, between other calls. It is abandoned if the shard is unloaded."""

    steps: Steps[None]


type Effect = Reply | Write | Alarm | Send | Work


@dataclass(frozen=True, slots=True)
class Pause:
    """Time before ``now_ms`` in which the coordinator's process didn't run, and so couldn't hear its clients."""

    length_ms: int
    now_ms: int

    def extend(self, deadline_ms: int, timeout_ms: int) -> int:
        """Postpone a deadline by the length of the pause.

        The deadline may have been set after the pause, so it is never moved to more than one timeout from now.
        """
        return max(deadline_ms, min(deadline_ms + self.length_ms, self.now_ms + timeout_ms))


class Shard(Protocol):
    """The state that one partition stores. It gets requests only between `loaded` and `unload`."""

    index: int
    effects: deque[Effect]
    """The effects that the shard has asked for, in order. `Shards.run_effects` removes them and carries them out."""

    def replay(self, record: StateRecord, offset: int, producer_id: int) -> None:
        """Apply one of the `LiveRecords`. ``producer_id`` is NO_PRODUCER_ID unless its transaction is open."""

    def loaded(self, now_ms: int) -> Steps[None]:
        """Finish loading, now that all records have been replayed."""

    def postpone(self, key: str, pause: Pause) -> None:
        """Extend the deadlines of a key's clients. A `tick` follows."""

    def tick(self, key: str, now_ms: int) -> None:
        """Handle a key's alarm."""

    def unload(self) -> Steps[None]:
        """Release the shard's memory. Its waiting requests have already been answered."""
