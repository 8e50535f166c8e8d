"""The records of a share consumer, and their decoding from a ShareFetch response. No I/O.

Each has an *acquisition lock* (KIP-932), until an *acknowledgement* ends it: accept, release, reject or put back.
"""

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, NamedTuple, Protocol

from walrusmq.client.consumer.group.consumer_protocol import Assigned
from walrusmq.client.decoding import decode_records
from walrusmq.client.encoding import MAX_UNPACKED_BYTES
from walrusmq.client.enqueued import Enqueued
from walrusmq.client.errors import ClientError
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.connection import Connection
from walrusmq.client.records import Record
from walrusmq.protocol.errors import CorruptMessage
from walrusmq.protocol.records.header import HEADER_BYTES, parse_header
from walrusmq.protocol.records.legacy import CURRENT_MAGIC
from walrusmq.protocol.records.record_bytes import unpack
from walrusmq.runtime.timing import clocks


class AcknowledgeType(IntEnum):
    """The types of acknowledgements. A gap is an offset without a record, such as a transaction's marker."""

    GAP = 0
    ACCEPT = 1
    RELEASE = 2
    REJECT = 3
    RENEW = 4
    PUT_BACK = 5
    """It is sent as a release, with a field of our own that asks the leader not to count the delivery."""


class Limit(NamedTuple):
    """A share group's limit on the deliveries of one record."""

    deliveries: int = 5
    is_known: bool = False
    """Whether the broker has reported the limit. Otherwise ``deliveries`` is Kafka's default."""
    can_put_back: bool = False
    """Whether the leader supports `AcknowledgeType.PUT_BACK`. Other brokers treat it as a release."""


class LockSession(Protocol):
    """A `ShareSession`, as its locks see it."""

    member_id: str
    connection: Connection

    def acknowledge(self, lock: AcquisitionLock, ack_type: AcknowledgeType) -> None: ...


@dataclass(slots=True, eq=False)
class AcquisitionLock:
    """One delivery of a record: the lock that a session has on it.

    Times come from `clocks.steady_s`, which keeps running even if a test freezes the clock.
    """

    session: LockSession
    assigned: Assigned
    where: TopicPartition
    offset: int
    delivery_count: int
    limit: Limit
    lock_s: float
    """How long the lock lasts. A change of the group's config takes effect at the next renewal."""
    locked_at: float
    """When the request for the lock or its last renewal was sent. The broker's timer began no earlier."""
    expires_at: float
    """The time by which the broker's lock has certainly expired."""
    warn_at: float = 0.0
    """When the log next warns that the record is unfinished. Its lock can stall the partition."""
    ack_type: AcknowledgeType | None = None
    """How the record was answered. Renewing its lock isn't an answer."""
    answer: AcknowledgeType | None = None
    """The program's own answer. A blocking consumer sets this at once, and `ack_type` later, in the client's thread."""
    error: str = ""
    """Why ``process`` has given the record up. The broker puts that into its dead letter."""
    is_automatic: bool = False
    """Whether the client chose the answer on the user's behalf. A failure of such an answer is only logged."""
    is_with_caller: bool = False
    """Whether the caller has got the record outside ``process``, and must answer it."""
    has_worker: bool = False
    """Whether an attempt of ``process`` has the record, and will answer it unless its handler does."""
    results: Enqueued | None = None
    """What was enqueued for the record, until it has its answer."""
    handed_tick: int = 0
    """When the program got the record: see `next_tick`."""
    is_reported: bool = False
    """Whether it has been logged that the record won't be delivered again."""
    is_renewing: bool = False
    is_kept: bool = False
    """Whether the lock is renewed automatically."""
    next_renewal_at: float = 0.0
    """A renewal that has failed isn't tried again before this."""
    is_doubtful: bool = False
    """Whether its last renewal has failed."""
    lost: ClientError | None = None
    """Why the lock has ended without an answer."""

    @property
    def is_last(self) -> bool:
        """Whether the group gives the record up unless this delivery succeeds."""
        return self.delivery_count >= self.limit.deliveries

    def __str__(self) -> str:
        return f"{self.where} at offset {self.offset}"


type Job = tuple[Record, AcquisitionLock]
"""A record before it is deserialized, and its lock."""


class ShareRecord[K = bytes, V = bytes](Record[K, V]):
    """A `Record` that a `ShareConsumer` holds until it accepts, releases or rejects it."""

    delivery_count: int
    """How often the group has handed this record out, this time included."""
    _lock: AcquisitionLock | None = None

    @property
    def is_held(self) -> bool:
        """Whether the consumer still has the record's lock, as far as it knows. If not, another worker may have it."""
        lock = self._lock
        if lock is None or lock.ack_type is not None or lock.answer is not None:
            return False
        if lock.lost is not None or lock.session.connection.lost is not None:
            return False
        return not lock.is_doubtful and clocks.steady_s() < lock.locked_at + lock.lock_s

    def __getstate__(self) -> dict[str, Any]:
        """Leave the lock out of a copy or a pickle, because only this consumer can acknowledge the record."""
        return {name: value for name, value in vars(self).items() if name != "_lock"}

    def __repr__(self) -> str:
        count = f", delivery_count={self.delivery_count}" if self.__dict__ else ""  # `_replace` drops the count
        return f"{super().__repr__()[:-1]}{count})"


def with_lock(record: Record[Any, Any], lock: AcquisitionLock) -> ShareRecord[Any, Any]:
    """A record with its lock."""
    result: ShareRecord[Any, Any] = tuple.__new__(ShareRecord, record)
    result.delivery_count = lock.delivery_count
    result._lock = lock
    return result


def acquired_in(data: memoryview, where: TopicPartition, offsets: Collection[int]) -> Iterator[Record]:
    """The records with these offsets. A leader sends whole batches, which may have others too. Raises KafkaError."""
    at = 0
    first = min(offsets)
    last = max(offsets)
    while at < len(data):
        header = parse_header(data, at)
        if header.magic != CURRENT_MAGIC or not HEADER_BYTES <= header.size_bytes <= len(data) - at:
            raise CorruptMessage("the batch's header is damaged")

        batch = data[at : at + header.size_bytes]
        at = at + header.size_bytes
        if header.last_offset < first:
            continue

        # Unpack control batches too: only the checksum proves that their control flag is real.
        header, body = unpack(batch, MAX_UNPACKED_BYTES)
        if not header.is_control:
            for records in decode_records(*where, header, body):
                if records[-1].offset >= first:
                    yield from [record for record in records if record.offset in offsets]
                if records[-1].offset >= last:
                    return

        if header.last_offset >= last:
            return
