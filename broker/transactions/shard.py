"""A *shard*: the transactional ids of one partition of ``__transaction_state``.

A shard has no I/O. It queues *effects*, such as writes and replies, which ``coordination/shards.py`` carries out. Each
change is written before it is applied in memory, and an id has one change in flight at most. A request's reply is the
resulting state, or a KafkaError.
"""

import logging
from collections import Counter, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial

from walrusmq.broker.coordination.effects import Alarm, Effect, OldConnection, Pause, Reply, Send, Write
from walrusmq.broker.coordination.records import StateRecord
from walrusmq.broker.pacing.fair_share import FairBudget
from walrusmq.broker.transactions.transaction import (
    NOBODY,
    State,
    Transaction,
    complete_transaction,
    fence_producer,
    transaction_of,
    transaction_record,
)
from walrusmq.protocol.errors import ConcurrentTransactions, KafkaError, PolicyViolation
from walrusmq.runtime.timing.clocks import is_ahead
from walrusmq.runtime.timing.time_slicer import Steps

logger = logging.getLogger("walrusmq.transactions")

#: How long EndTxn waits for the markers, so that a reader normally sees a commit as soon as it is answered.
MARKERS_WAIT_MS = 200
#: How long a request waits for the id's last change. Clients pause for 20 to 100 ms after CONCURRENT_TRANSACTIONS.
CONCURRENT_WAIT_MS = 1000
MAX_WAITING_PER_ID = 1000
#: How long the record of a completed transaction is put off. It isn't needed if the next transaction begins first, and
#: if it is lost, the markers are simply resent. This is also the delay before the shard retries a write of its own.
STORE_LATER_MS = 500
#: The limit on a transaction's topics and partitions in its record. Each change writes all of them again.
MAX_PARTITIONS_BYTES = 1 << 17
#: A change takes about 10 ms with this many topics.
MAX_TOPICS = 4000
#: The memory per id, and per topic and partition of an open transaction, excluding names.
ID_BYTES = 800
TOPIC_BYTES = 350
PARTITION_BYTES = 100

type Rule = Callable[[Transaction | None, int], Transaction]
"""Computes an id's next state from its stored state and the time in ms. See ``transaction.py``."""


class TransactionMemoryFull(PolicyViolation):
    """A client address has used up its part of ``max.transactions.bytes``. Evicting idle ids may make room."""

    owner = ""
    """The address whose memory budget is full."""


@dataclass(slots=True)
class Request:
    """A request about one transactional id, from a client or from a partition's leader."""

    rule: Rule
    to: object
    host: str = ""
    """The address that is charged for the id's memory. If it is empty, the previous address stays."""
    connected_ms: float | None = None
    """When the client's connection was opened."""
    may_be_late: bool = False
    """Whether a delayed copy could be mistaken for a request of the next transaction, like EndTxn before KIP-890."""
    repeats_after_abort: bool = False
    """Whether the request runs again after it has aborted the ongoing transaction, as InitProducerId does."""
    until_ms: int = 0


@dataclass(slots=True)
class _Entry:
    """One transactional id."""

    stored: Transaction | None
    newest_connection_ms: float
    host: str = ""
    charged: tuple[int, int] = (0, 0)
    """The memory for the id, and for its partitions."""
    is_writing: bool = False
    waiting: list[Request] = field(default_factory=list)
    end_txn_request: Request | None = None
    """The request that has decided the transaction, while it waits for the markers."""
    store_at_ms: int | None = None
    """When to store the completion, or to retry the abort of a transaction that has timed out."""
    postponed_to_ms: int = 0
    """The deadline of the ongoing transaction, if a pause of the coordinator has extended it."""


class TransactionShard:
    """The ids of one partition. ``counts`` tallies its ``committed``, ``aborted`` and ``timed_out`` transactions."""

    def __init__(
        self, index: int, memory: FairBudget, max_record_bytes: int, counts: Counter[str], now_ms: int
    ) -> None:
        self.index = index
        self.effects: deque[Effect] = deque()
        self.open_by_producer: dict[int, str] = {}
        """The transactional ids that have an open transaction, by producer id."""
        self.committed_by_producer: dict[int, str] = {}
        """Likewise, those whose latest transaction has committed, and had an epoch of its own (KIP-890)."""
        self._memory = memory
        self._max_partitions_bytes = min(MAX_PARTITIONS_BYTES, max_record_bytes // 2)
        self._counts = counts
        self._taken_over_ms = now_ms
        self._entries: dict[str, _Entry] = {}

    def replay(self, record: StateRecord, offset: int, producer_id: int) -> None:
        """Apply a stored record."""
        key = record.key.transactional_id
        stored = None if record.value is None else transaction_of(record.value)
        if stored is not None and is_ahead(stored.updated_ms, self._taken_over_ms):
            stored = stored._replace(updated_ms=self._taken_over_ms)
        entry = self._entries.setdefault(key, _Entry(None, self._taken_over_ms))
        self._apply(key, entry, stored)
        if stored is None:
            del self._entries[key]

    def loaded(self, now_ms: int) -> Steps[None]:
        """Send the markers of decided transactions again. Ongoing ones keep their deadlines."""
        for key in self.open_by_producer.values():
            entry = self._entries[key]
            assert entry.stored is not None
            if entry.stored.is_ending:
                self._send_markers(key, entry)
            else:  # the last coordinator's clock may have been ahead
                entry.stored = entry.stored._replace(started_ms=min(entry.stored.started_ms, now_ms))
                self._set_alarm(key, entry)
            yield

    def unload(self) -> Steps[None]:
        """Give back the memory."""
        while self._entries:
            key, entry = self._entries.popitem()
            self._charge(key, entry, None, entry.host)
            yield
        self.effects.clear()

    def get(self, key: str) -> Transaction | None:
        """An id's stored state."""
        entry = self._entries.get(key)
        return None if entry is None else entry.stored

    @property
    def ids(self) -> list[str]:
        """All ids. `get` returns None for one whose first write is pending."""
        return list(self._entries)

    def ask(self, key: str, request: Request, now_ms: int) -> None:
        """Run a request now, or once the id's last change is over."""
        entry = self._entries.get(key)
        if entry is None:
            entry = self._entries[key] = _Entry(None, 0)
        if len(entry.waiting) >= MAX_WAITING_PER_ID:
            self.effects.append(Reply(request.to, ConcurrentTransactions("too many requests wait for this id")))
            return
        request.until_ms = now_ms + CONCURRENT_WAIT_MS
        if not self._run(key, entry, request, now_ms):
            entry.waiting.append(request)
        self._drop_if_unused(key, entry)

    def postpone(self, key: str, pause: Pause) -> None:
        """Extend the deadline of an ongoing transaction."""
        entry = self._entries.get(key)
        if entry is not None and (stored := entry.stored) is not None and stored.state is State.ONGOING:
            entry.postponed_to_ms = pause.extend(max(stored.deadline_ms, entry.postponed_to_ms), stored.timeout_ms)

    def tick(self, key: str, now_ms: int) -> None:
        """End the waits that are over, abort a transaction at its deadline, and store a completion."""
        entry = self._entries.get(key)
        if entry is None:
            return

        if entry.end_txn_request is not None and now_ms >= entry.end_txn_request.until_ms:
            self._answer_end_txn(entry)
        while entry.waiting and now_ms >= entry.waiting[0].until_ms:
            error = ConcurrentTransactions("the last change to this transactional id isn't over yet")
            self.effects.append(Reply(entry.waiting.pop(0).to, error))

        due_ms = self._due_ms(entry)
        stored = entry.stored
        if stored is not None and due_ms is not None and now_ms >= due_ms:
            self._write(key, entry, fence_producer(stored, now_ms) if stored.state is State.ONGOING else stored, None)
        self._drop_if_unused(key, entry)

    def remove(self, keys: Sequence[str], since_ms: int, to: object) -> None:
        """Forget those of these ids that are still idle. The reply is None or a KafkaError."""
        chosen = {key: self._entries[key] for key in keys if self.is_idle(key, since_ms)}
        for entry in chosen.values():
            entry.is_writing = True

        def written(outcome: int | KafkaError, now_ms: int) -> None:
            for key, entry in chosen.items():
                entry.is_writing = False
                if not isinstance(outcome, KafkaError):
                    self._apply(key, entry, None)
                self._run_waiting(key, entry, now_ms)
            self.effects.append(Reply(to, outcome if isinstance(outcome, KafkaError) else None))

        records = [transaction_record(key, None) for key in chosen]
        self.effects.append(Write(records, written, partial(self._fail, to)) if records else Reply(to, None))

    def is_idle(self, key: str, since_ms: int) -> bool:
        """Whether an id has no open transaction, and hasn't changed since ``since_ms``."""
        entry = self._entries.get(key)
        if entry is None or entry.stored is None or entry.is_writing:
            return False
        return not entry.stored.is_open and entry.stored.updated_ms <= since_ms

    def owner_of(self, key: str) -> str:
        """The address that is charged for an id. Empty if the id hasn't changed since it was loaded."""
        return self._entries[key].host

    def _run(self, key: str, entry: _Entry, request: Request, now_ms: int) -> bool:
        """Answer a request, or begin its write. Returns False if it must wait."""
        if entry.is_writing:
            return False

        try:
            wanted = request.rule(entry.stored, now_ms)
            if wanted is not entry.stored:
                self._check(key, entry, request, wanted)
        except ConcurrentTransactions:
            return False
        except KafkaError as error:
            self.effects.append(Reply(request.to, error.with_traceback(None)))
            return True

        if request.connected_ms is not None:
            entry.newest_connection_ms = max(entry.newest_connection_ms, request.connected_ms)
        if wanted is entry.stored:
            self.effects.append(Reply(request.to, wanted))
        else:
            self._write(key, entry, wanted, request)
        return True

    def _check(self, key: str, entry: _Entry, request: Request, wanted: Transaction) -> None:
        """Raise OldConnection or PolicyViolation for a change that the rules allow, but the shard doesn't."""
        if (
            request.may_be_late
            and request.connected_ms is not None
            and request.connected_ms < entry.newest_connection_ms
        ):
            raise OldConnection("the producer may have given up this EndTxn, and begun its next transaction")

        host = request.host or entry.host
        if entry.stored is None:
            self._check_room(host, _memory_bytes(key, wanted)[0])
        elif wanted.state is State.ONGOING:
            if len(wanted.partitions) > MAX_TOPICS:
                raise PolicyViolation(f"a transaction can have at most {MAX_TOPICS} topics")
            partitions_bytes = sum(len(topic) + 4 + 4 * len(held) for topic, held in wanted.partitions.items())
            if partitions_bytes > self._max_partitions_bytes:
                raise PolicyViolation(f"a transaction's partitions must fit in {self._max_partitions_bytes} bytes")
            self._check_room(_open_at(host), _memory_bytes(key, wanted)[1] - entry.charged[1])

    def _check_room(self, owner: str, more_bytes: int) -> None:
        if not self._memory.has_room(owner, more_bytes):
            error = TransactionMemoryFull(
                f"transactions from {owner} hold {self._memory.held_by(owner):,} of the {self._memory.used:,} bytes in "
                f"use, and max.transactions.bytes is {self._memory.capacity:,}"
            )
            error.owner = owner
            raise error

    def _write(self, key: str, entry: _Entry, wanted: Transaction, request: Request | None) -> None:
        entry.is_writing = True
        self._charge(key, entry, wanted, entry.host if request is None else request.host or entry.host)
        has_timed_out = False

        def timed_out(error: KafkaError, now_ms: int) -> None:
            nonlocal has_timed_out
            has_timed_out = True
            if request is not None:
                self._fail(request.to, error, now_ms)

        def written(outcome: int | KafkaError, now_ms: int) -> None:
            entry.is_writing = False
            asking = None if has_timed_out else request
            if not isinstance(outcome, KafkaError):
                if wanted.is_ending:
                    self._count(key, wanted, has_expired=request is None)
                self._stored(key, entry, wanted, asking, now_ms)
            else:
                self._charge(key, entry, entry.stored, entry.host)
                if request is None:
                    entry.store_at_ms = now_ms + STORE_LATER_MS
                elif asking is not None:
                    self._fail(asking.to, outcome, now_ms)
            self._run_waiting(key, entry, now_ms)

        self.effects.append(Write([transaction_record(key, wanted)], written, timed_out))

    def _count(self, key: str, decided: Transaction, *, has_expired: bool) -> None:
        if has_expired:
            logger.info("aborting the transaction of %r after its timeout of %d ms", key, decided.timeout_ms)
            self._counts["timed_out"] += 1
        else:
            self._counts["committed" if decided.marker.is_commit else "aborted"] += 1

    def _stored(self, key: str, entry: _Entry, stored: Transaction, request: Request | None, now_ms: int) -> None:
        self._apply(key, entry, stored)
        if stored.is_ending:
            self._send_markers(key, entry)
        if request is None:
            return
        if not stored.is_ending:
            self.effects.append(Reply(request.to, stored))
        elif request.repeats_after_abort:
            entry.waiting.insert(0, request)
        else:
            entry.end_txn_request = request
            request.until_ms = now_ms + MARKERS_WAIT_MS

    def _send_markers(self, key: str, entry: _Entry) -> None:
        decided = entry.stored
        assert decided is not None

        def sent(now_ms: int) -> None:
            self._apply(key, entry, complete_transaction(decided, now_ms))
            entry.store_at_ms = now_ms + STORE_LATER_MS
            self._answer_end_txn(entry)
            self._run_waiting(key, entry, now_ms)

        partitions = [(topic, index) for topic, held in decided.partitions.items() for index in held]
        self.effects.append(Send(decided.marker, partitions, sent))

    def _answer_end_txn(self, entry: _Entry) -> None:
        if entry.end_txn_request is not None:
            self.effects.append(Reply(entry.end_txn_request.to, entry.stored))
            entry.end_txn_request = None

    def _fail(self, to: object, error: KafkaError, _: int) -> None:
        self.effects.append(Reply(to, error))

    def _run_waiting(self, key: str, entry: _Entry, now_ms: int) -> None:
        entry.waiting = [request for request in entry.waiting if not self._run(key, entry, request, now_ms)]
        self._drop_if_unused(key, entry)

    def _apply(self, key: str, entry: _Entry, stored: Transaction | None) -> None:
        if entry.stored is not None:
            self.open_by_producer.pop(entry.stored.producer_id, None)
            self.committed_by_producer.pop(entry.stored.producer_id, None)
        if stored is not None and stored.is_open:
            self.open_by_producer[stored.producer_id] = key
        if stored is not None and stored.state is State.COMPLETE_COMMIT and stored.previous != NOBODY:
            self.committed_by_producer[stored.producer_id] = key
        if stored is None or stored.state is not State.ONGOING:
            entry.postponed_to_ms = 0
        entry.stored = stored
        entry.store_at_ms = None
        self._charge(key, entry, stored, entry.host)

    def _charge(self, key: str, entry: _Entry, state: Transaction | None, host: str) -> None:
        charged = (0, 0) if state is None else _memory_bytes(key, state)
        if charged == entry.charged and host == entry.host:
            return
        self._memory.give_back(entry.host, entry.charged[0])
        self._memory.give_back(_open_at(entry.host), entry.charged[1])
        entry.host = host
        entry.charged = charged
        for owner, size_bytes in zip((host, _open_at(host)), entry.charged, strict=True):
            if size_bytes:
                self._memory.reserve(owner, size_bytes)

    def _drop_if_unused(self, key: str, entry: _Entry) -> None:
        if entry.stored is None and not entry.is_writing and not entry.waiting:
            del self._entries[key]
            self.effects.append(Alarm(key, None))
        else:
            self._set_alarm(key, entry)

    def _due_ms(self, entry: _Entry) -> int | None:
        """When the shard must next write without a request: to abort after a timeout, or to store a completion."""
        if entry.is_writing or entry.stored is None:
            return None
        if entry.stored.state is State.ONGOING:
            return max(entry.stored.deadline_ms, entry.postponed_to_ms, entry.store_at_ms or 0)
        return entry.store_at_ms

    def _set_alarm(self, key: str, entry: _Entry) -> None:
        first_waiting = entry.waiting[0] if entry.waiting else None
        times = [
            self._due_ms(entry),
            *(request.until_ms for request in (entry.end_txn_request, first_waiting) if request is not None),
        ]
        at_ms = min((time_ms for time_ms in times if time_ms is not None), default=None)
        if at_ms is not None:
            self.effects.append(Alarm(key, at_ms))


def _open_at(host: str) -> str:
    """The budget key for an address's open transactions. It is separate, so that idle ids can't block them."""
    return f"{host} while open"


def _memory_bytes(key: str, state: Transaction) -> tuple[int, int]:
    """The memory for an id, and for its partitions."""
    partitions = sum(TOPIC_BYTES + len(topic) + PARTITION_BYTES * len(held) for topic, held in state.partitions.items())
    return ID_BYTES + len(key.encode("utf-8", "surrogatepass")), partitions
