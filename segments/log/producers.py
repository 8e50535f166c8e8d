"""A partition's idempotent producer state (KIP-98). It detects duplicate batches and gaps.

This module does no I/O. Its rules and error codes match Kafka 4.4. A retry of one of a producer's last five batches is
recognised by its sequence numbers. An older retry is refused as out of order. Only `check_after_marker` has a rule that
Kafka lacks.

Kafka remembers any number of producers until they expire. Here the number is limited. Eviction picks the address with
the most producers, and then that address's connection with the most. So one client can't evict the others. A producer
with an open transaction or a recent commit or abort marker is never evicted. Otherwise a delayed marker could end the
wrong transaction.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from itertools import islice
from typing import NamedTuple

from walrusmq.protocol.errors import (
    InvalidProducerEpoch,
    KafkaError,
    NotEnoughReplicas,
    NotLeaderOrFollower,
    OutOfOrderSequenceNumber,
    UnknownProducerId,
)
from walrusmq.protocol.records.crc import crc32c
from walrusmq.protocol.records.header import MAX_SEQUENCE, TRANSACTIONAL, BatchHeader
from walrusmq.protocol.records.markers import NO_NUMBER, Marker
from walrusmq.runtime.timing.clocks import is_ahead

REMEMBERED_BATCHES = 5
"""As many as a producer may have in flight (max.in.flight.requests.per.connection with idempotence)."""
MAX_PRODUCERS = 5_000
"""The limit on producers per partition. It bounds the size of a snapshot.

An evicted producer may start at any sequence number, so a late retry would be stored twice.
"""
MAX_PRODUCERS_IN_ALL = 500_000
"""The limit on producers in all partitions of a node (about 250 MB).

Over this limit, a partition must evict a producer to add another, unless it has fewer than the average.
"""
EVICT_ONE_IN = 10
"""At the limit, one in this many producers is evicted. Evicting several at once keeps evictions rare."""
MARKER_KEPT_MS = 60_000
"""How long a producer is safe from eviction after a marker.

It must exceed `TICKET_MS`, so that a delayed batch can't reopen the transaction.
"""
CROWDED_MS = 100
"""If no producer could be evicted, new producers are refused for this long before eviction is tried again."""
UNKNOWN_SENDER = 0
DEFAULT_EXPIRATION_MS = 86_400_000

_ADDRESS_SHIFT = 32


class EarlierBatchesPending(NotLeaderOrFollower):
    """Earlier batches are missing, but the previous leader may still hand them over. Nothing was written."""


class ProducerBatch(NamedTuple):
    """One of the last batches of a producer, as it was appended. Timestamps are in ms."""

    base_sequence: int
    last_sequence: int
    base_offset: int
    end_offset: int
    max_timestamp: int


class TransactionState(NamedTuple):
    """A producer's transaction state. The last three fields describe its last marker, and are -1 without one."""

    is_open: bool = False
    closed_number: int = NO_NUMBER
    marker_end_offset: int = -1
    marker_ms: int = -1


NO_TRANSACTIONS = TransactionState()

MAX_REFUSALS = 1000
"""The limit on producers with a refused batch. They retry at once, so there are few at a time."""
REFUSAL_MS = 120_000
"""How long to wait for a refused batch to be resent. This is the delivery timeout of Kafka's producer."""
MAX_ADMITTED = 256
"""How many calls of `Producers.admit` are remembered. Each is needed only until its batch is appended."""
HAND_OVER_MS = 10_000
"""How long the previous leader may take to hand over its queued batches."""


class _Refusal(NamedTuple):
    """A batch that was refused for now, or lost: its producer will send it again."""

    epoch: int
    base_sequence: int
    until_ms: int
    error: type[KafkaError]
    text: str


def sender_id(host: str, port: int) -> int:
    """A non-negative int64 that identifies a client's connection. The upper half identifies its address."""
    return crc32c(host.encode()) >> 1 << _ADDRESS_SHIFT | port


def address_of(sender: int) -> int:
    """The address part of a sender id."""
    return sender >> _ADDRESS_SHIFT


class _Producer:
    __slots__ = ("batches", "epoch", "last_seen_ms", "next_sequence", "sender", "transactions")

    def __init__(self, epoch: int, sender: int) -> None:
        self.epoch = epoch
        self.sender = sender
        """The `sender_id` of the connection that sent the producer's first batch."""
        self.batches: list[ProducerBatch] = []
        self.next_sequence = 0
        self.last_seen_ms = 0
        self.transactions = NO_TRANSACTIONS

    def must_stay(self, now_ms: int) -> bool:
        is_open, _, marker_end_offset, marker_ms = self.transactions
        return is_open or (marker_end_offset >= 0 and now_ms - marker_ms < MARKER_KEPT_MS)

    def has_expired(self, now_ms: int, expiration_ms: int) -> bool:
        return now_ms - self.last_seen_ms >= expiration_ms and not self.must_stay(now_ms)

    @property
    def end_offset(self) -> int:
        return max(self.batches[-1].end_offset if self.batches else -1, self.transactions.marker_end_offset)


class ProducerSnapshot(NamedTuple):
    """The state of one producer. It has no batches if a marker began its epoch."""

    producer_id: int
    epoch: int
    last_seen_ms: int
    batches: tuple[ProducerBatch, ...]
    sender: int = UNKNOWN_SENDER
    transactions: TransactionState = NO_TRANSACTIONS


type Snapshot = list[ProducerSnapshot]
"""A copy of the state that can be encoded on another thread."""


class ProducerTotals:
    """How many producers all partitions of a node remember."""

    __slots__ = ("partitions", "producers")

    def __init__(self) -> None:
        self.partitions = 0
        """The number of partitions that have producers."""
        self.producers = 0

    def change(self, before: int, after: int) -> None:
        """Record a change in a partition's producer count."""
        self.producers += after - before
        if after and not before:
            self.partitions += 1
        elif before and not after:
            self.partitions -= 1

    def leave_room_for(self, producers: int) -> bool:
        """Whether a partition with this many producers may have one more."""
        return self.producers < MAX_PRODUCERS_IN_ALL or producers * self.partitions < self.producers


class Producers:
    """The producers of one partition."""

    __slots__ = (
        "_admitted",
        "_complete_ms",
        "_crowded_ms",
        "_paused_s",
        "_refusals",
        "_states",
        "_totals",
        "expiration_ms",
        "restored_offset",
    )

    def __init__(
        self,
        expiration_ms: int = DEFAULT_EXPIRATION_MS,
        totals: ProducerTotals | None = None,
        paused_s: Callable[[], float] = lambda: 0.0,
    ) -> None:
        """``paused_s`` is `AwakeClock.paused_s`. A pause doesn't count towards the wait for an earlier batch."""
        self._paused_s = paused_s
        self.expiration_ms = expiration_ms
        """How long a producer is remembered after its last batch; may be changed at any time."""
        self.restored_offset = 0
        """The offset at which the log continued after a restore.

        A producer that last wrote before it may skip sequence numbers, because the backup may lack its later batches.
        """
        self._states: dict[int, _Producer] = {}
        self._totals = totals or ProducerTotals()
        self._refusals: dict[int, _Refusal] = {}
        self._complete_ms = 0
        """The deadline for the previous leader's hand-over."""
        self._admitted: tuple[tuple[int, int, int], ...] = ()
        self._crowded_ms = 0
        """The earliest time for the next eviction, if the last one freed no room. Otherwise 0."""

    def __len__(self) -> int:
        return len(self._states)

    def check(
        self, producer_id: int, epoch: int, base_sequence: int, last_sequence: int, now_ms: int
    ) -> ProducerBatch | None:
        """The earlier batch that this one duplicates, or None if it is new and may be appended.

        Raises OutOfOrderSequenceNumber for a gap (and for a repeat too old to be known), InvalidProducerEpoch for an
        epoch below the last one. A batch that follows a temporarily refused one gets the same error. Raises
        EarlierBatchesPending for a gap that may be filled by what another node hands over, and NotEnoughReplicas for
        a new producer while there is no room.
        """
        state = self._states.get(producer_id)
        if state is not None and epoch == state.epoch:
            if base_sequence == state.next_sequence:
                return None
            for batch in state.batches:
                if batch.base_sequence == base_sequence and batch.last_sequence == last_sequence:
                    return batch

        if is_ahead(self._complete_ms - HAND_OVER_MS, now_ms) or is_ahead(self._crowded_ms, now_ms):
            self._lower_future_times(now_ms)
        if self._refusals:
            self._refuse_behind(producer_id, epoch, base_sequence, now_ms)

        may_be_early = (
            base_sequence and (state is None or epoch >= state.epoch) and self._awake_ms(now_ms) < self._complete_ms
        )
        if may_be_early and (
            self.knows(producer_id, now_ms) or (producer_id, epoch, base_sequence) not in self._admitted
        ):
            raise EarlierBatchesPending(
                f"producer {producer_id}: earlier batches may still come from the previous leader"
            )

        if state is None:
            if self._crowded_ms:
                self._check_room(producer_id, epoch, base_sequence, now_ms)
            return None
        if state.has_expired(now_ms, self.expiration_ms):
            self._forget([producer_id])
            return None

        if epoch < state.epoch:
            raise InvalidProducerEpoch(f"producer {producer_id} sent epoch {epoch}, its epoch here is {state.epoch}")
        if epoch > state.epoch and base_sequence == 0:
            return None

        is_later = epoch > state.epoch or comes_after(base_sequence, state.next_sequence)
        if is_later and state.end_offset < self.restored_offset:
            return None

        expected = state.next_sequence if epoch == state.epoch else 0
        raise OutOfOrderSequenceNumber(
            f"producer {producer_id}, epoch {epoch}: sequence number {base_sequence} where {expected} is next"
        )

    def check_after_marker(self, producer_id: int, epoch: int, base_sequence: int) -> None:
        """Raise UnknownProducerId for a sequence number that an ended transaction has used.

        On an abort, librdkafka reuses the sequence numbers of its unanswered batches for new batches. Treating the new
        batches as duplicates would lose them. This error makes the client abort again, and begin a new epoch.
        """
        state = self._states.get(producer_id)
        if state is None or epoch != state.epoch or base_sequence == state.next_sequence:
            return
        ended = [batch for batch in state.batches if batch.end_offset <= state.transactions.marker_end_offset]
        if ended and not comes_after(base_sequence, ended[-1].last_sequence):
            raise UnknownProducerId(
                f"producer {producer_id}, epoch {epoch}: sequence number {base_sequence} belongs to a transaction "
                "that has ended. Nothing was written"
            )

    def await_hand_over(self, now_ms: int) -> None:
        """Expect the previous leader's queued batches, which may arrive after later ones."""
        self._complete_ms = self._awake_ms(now_ms) + HAND_OVER_MS

    def _awake_ms(self, now_ms: int) -> int:
        """The time without this process's pauses, for the deadlines of the hand-over and of refusals."""
        return now_ms - int(self._paused_s() * 1000)

    def knows(self, producer_id: int, now_ms: int) -> bool:
        """Whether a producer is remembered, and hasn't expired."""
        state = self._states.get(producer_id)
        return state is not None and not state.has_expired(now_ms, self.expiration_ms)

    def epoch_of(self, producer_id: int) -> int:
        """The epoch of a producer's last batch or marker, or -1."""
        state = self._states.get(producer_id)
        return -1 if state is None else state.epoch

    def last_seen_ms(self, producer_id: int) -> int:
        """When a producer's last batch or marker was appended, or -1."""
        state = self._states.get(producer_id)
        return -1 if state is None else state.last_seen_ms

    def closed_number(self, producer_id: int) -> int:
        """The number of the last transaction that a producer has ended here, or NO_NUMBER."""
        state = self._states.get(producer_id)
        return NO_NUMBER if state is None else state.transactions.closed_number

    def marker_end_offset(self, producer_id: int) -> int:
        """The offset after a producer's last marker, or -1."""
        state = self._states.get(producer_id)
        return -1 if state is None else state.transactions.marker_end_offset

    def admit(self, producer_id: int, epoch: int, base_sequence: int) -> None:
        """Let an unknown producer begin at this sequence number after a leader change.

        The caller has checked that no node is forwarding an earlier batch.
        """
        self._admitted = (*self._admitted[1 - MAX_ADMITTED :], (producer_id, epoch, base_sequence))

    def list_expected_retries(self, now_ms: int) -> list[tuple[int, int, int]]:
        """The producer id, epoch and sequence number of the batches that are expected to be sent again."""
        return [
            (key, refusal.epoch, refusal.base_sequence)
            for key, refusal in self._refusals.items()
            if self._awake_ms(now_ms) < refusal.until_ms
        ]

    def refuse(self, producer_id: int, epoch: int, base_sequence: int, error: KafkaError, now_ms: int) -> None:
        """Record a temporary refusal. Until the batch is resent, its producer's later batches get the same error.

        Otherwise the later batches would get OUT_OF_ORDER_SEQUENCE_NUMBER. On that error, librdkafka begins a new
        epoch, and resends records that other partitions have stored. And if the producer is unknown, it may start at
        any sequence number, so its later batches would be stored ahead of the refused batch.
        """
        refusal = self._refusals.get(producer_id)
        awake_ms = self._awake_ms(now_ms)
        if refusal is not None and refusal.epoch == epoch and awake_ms < refusal.until_ms:
            if comes_after(base_sequence, refusal.base_sequence):
                return
        elif len(self._refusals) >= MAX_REFUSALS:
            self._forget_refusals()

        self._refusals[producer_id] = _Refusal(epoch, base_sequence, awake_ms + REFUSAL_MS, type(error), str(error))

    def refuse_lost(self, end_offset: int, error: KafkaError, now_ms: int) -> None:
        """Expect retries of the batches at or after this offset, which a failed sync has lost. See `refuse`."""
        for producer_id, state in self._states.items():
            lost = [batch for batch in state.batches if batch.end_offset > end_offset]
            if lost:
                self.refuse(producer_id, state.epoch, lost[0].base_sequence, error, now_ms)

    def _refuse_behind(self, producer_id: int, epoch: int, base_sequence: int, now_ms: int) -> None:
        refusal = self._refusals.get(producer_id)
        if refusal is None:
            return
        if is_ahead(refusal.until_ms - REFUSAL_MS, now_ms):
            self._lower_future_times(now_ms)
        if self._awake_ms(now_ms) >= refusal.until_ms:
            del self._refusals[producer_id]
        elif refusal.epoch == epoch and comes_after(base_sequence, refusal.base_sequence):
            raise refusal.error(f"an earlier batch was refused: {refusal.text}")

    def record(
        self, producer_id: int, epoch: int, batch: ProducerBatch, now_ms: int, sender: int = UNKNOWN_SENDER
    ) -> None:
        """Remember a batch that was appended. `sender` is the `sender_id` of the client's connection."""
        state = self._states.get(producer_id)
        if self._refusals:
            self._clear_refusal(producer_id, epoch, batch.base_sequence)
        if state is None:
            state = self._add(producer_id, epoch, sender, now_ms)

        batches = state.batches
        if epoch != state.epoch:
            state.epoch = epoch
            batches.clear()
        batches.append(batch)
        if len(batches) > REMEMBERED_BATCHES:
            del batches[0]

        state.next_sequence = (batch[1] + 1) & MAX_SEQUENCE
        state.last_seen_ms = now_ms

    def mark_transaction_open(self, producer_id: int) -> None:
        """Record that the producer has an open transaction. Call `record` for its batch first."""
        state = self._states[producer_id]
        if not state.transactions.is_open:
            state.transactions = state.transactions._replace(is_open=True)

    def record_marker(self, marker: Marker, end_offset: int, now_ms: int) -> None:
        """Remember a marker that was appended. A new epoch begins at sequence number 0."""
        state = self._states.get(marker.producer_id)
        if state is None:
            state = self._add(marker.producer_id, marker.epoch, UNKNOWN_SENDER, now_ms)
        if marker.epoch > state.epoch:
            state.epoch = marker.epoch
            state.next_sequence = 0
            state.batches.clear()

        number = state.transactions.closed_number if marker.number == NO_NUMBER else marker.number
        state.transactions = TransactionState(False, number, end_offset, now_ms)
        state.last_seen_ms = now_ms

    def observe(self, header: BatchHeader, now_ms: int, marker: Marker | None = None) -> None:
        """Remember a batch that a scan found in the log. A control batch comes with its marker."""
        if marker is not None:
            self.record_marker(marker, header.last_offset + 1, now_ms)
        elif header.producer_id >= 0:
            end_offset = header.last_offset + 1
            batch = ProducerBatch(
                header.base_sequence, header.last_sequence, header.base_offset, end_offset, header.max_timestamp
            )
            self.record(header.producer_id, header.producer_epoch, batch, now_ms)
            if header.attributes & TRANSACTIONAL:
                self.mark_transaction_open(header.producer_id)

    def snapshot(self, now_ms: int) -> Snapshot:
        """The current state, without producers that have expired."""
        self._lower_future_times(now_ms)
        return [
            ProducerSnapshot(
                key, state.epoch, state.last_seen_ms, tuple(state.batches), state.sender, state.transactions
            )
            for key, state in self._states.items()
            if not state.has_expired(now_ms, self.expiration_ms)
        ]

    def snapshot_and_expire(self, now_ms: int) -> Snapshot:
        """Take a `snapshot`, and free the expired producers, which would otherwise stay until their room is needed."""
        snapshot = self.snapshot(now_ms)
        if len(snapshot) < len(self._states):
            self._forget(self._states.keys() - {producer.producer_id for producer in snapshot})
        return snapshot

    def last_offsets(self, now_ms: int) -> dict[int, int]:
        """Map the id of each unexpired producer to the last offset of its last batch."""
        return {state.producer_id: state.batches[-1].end_offset - 1 for state in self.snapshot(now_ms) if state.batches}

    def last_markers(self, now_ms: int) -> set[int]:
        """Return the offsets of the unexpired producers' last markers."""
        return {end - 1 for state in self.snapshot(now_ms) if (end := state.transactions.marker_end_offset) >= 0}

    def restore(self, snapshot: Snapshot) -> None:
        """Replace the state with a snapshot."""
        self._forget(list(self._states))
        for producer_id, epoch, last_seen_ms, batches, sender, transactions in snapshot:
            state = self._states[producer_id] = _Producer(epoch, sender)
            state.batches.extend(batches)
            state.next_sequence = (batches[-1].last_sequence + 1) & MAX_SEQUENCE if batches else 0
            state.last_seen_ms = last_seen_ms
            state.transactions = transactions
        self._totals.change(0, len(self._states))

    def clear(self) -> None:
        """Drop all state, because the partition is gone."""
        self.restore([])

    def _clear_refusal(self, producer_id: int, epoch: int, base_sequence: int) -> None:
        refusal = self._refusals.get(producer_id)
        if refusal is not None and (refusal.epoch != epoch or refusal.base_sequence == base_sequence):
            del self._refusals[producer_id]

    def _is_full(self) -> bool:
        return len(self._states) >= MAX_PRODUCERS or not self._totals.leave_room_for(len(self._states))

    def _check_room(self, producer_id: int, epoch: int, base_sequence: int, now_ms: int) -> None:
        if now_ms >= self._crowded_ms:
            self._crowded_ms = 0
            if self._is_full():
                self._make_room(now_ms)
        if self._crowded_ms:
            error = NotEnoughReplicas("the partition has too many producers with recent transactions")
            self.refuse(producer_id, epoch, base_sequence, error, now_ms)
            raise error

    def _add(self, producer_id: int, epoch: int, sender: int, now_ms: int) -> _Producer:
        if self._is_full() and now_ms >= self._crowded_ms:
            self._make_room(now_ms)
        count = len(self._states)
        state = self._states[producer_id] = _Producer(epoch, sender)
        self._totals.change(count, count + 1)
        return state

    def _lower_future_times(self, now_ms: int) -> None:
        """After a wrong clock, let everything that is dated in the future count from now."""
        awake_ms = self._awake_ms(now_ms)
        self._complete_ms = min(self._complete_ms, awake_ms + HAND_OVER_MS)
        self._crowded_ms = min(self._crowded_ms, now_ms + CROWDED_MS)
        for producer_id, refusal in self._refusals.items():
            if is_ahead(refusal.until_ms - REFUSAL_MS, now_ms):
                self._refusals[producer_id] = refusal._replace(until_ms=awake_ms + REFUSAL_MS)
        for state in self._states.values():
            if is_ahead(state.last_seen_ms, now_ms):
                state.last_seen_ms = now_ms
            if is_ahead(state.transactions.marker_ms, now_ms):
                state.transactions = state.transactions._replace(marker_ms=now_ms)

    def _make_room(self, now_ms: int) -> None:
        """Evict expired producers, then the longest idle ones of the sender with the most producers."""
        self._lower_future_times(now_ms)
        states = {key: state for key, state in self._states.items() if not state.must_stay(now_ms)}
        expired = now_ms - self.expiration_ms
        of_sender = Counter(state.sender for state in states.values())
        of_address: Counter[int] = Counter()
        for sender, count in of_sender.items():
            of_address[address_of(sender)] += count
        rank = {sender: (-of_address[address_of(sender)], -count) for sender, count in of_sender.items()}

        def order(producer_id: int) -> tuple[bool, tuple[int, int], int]:
            state = states[producer_id]
            return state.last_seen_ms > expired, rank[state.sender], state.last_seen_ms

        requested = 1 + len(states) // EVICT_ONE_IN
        self._forget(
            producer_id
            for place, producer_id in enumerate(sorted(states, key=order))
            if place < requested or states[producer_id].last_seen_ms <= expired
        )
        self._crowded_ms = now_ms + CROWDED_MS if len(self._states) >= MAX_PRODUCERS else 0

    def _forget_refusals(self) -> None:
        """Evict the oldest refusals of the sender with the most refusals. Unknown producers count as one sender."""
        states = self._states
        senders = {key: states[key].sender if key in states else UNKNOWN_SENDER for key in self._refusals}
        ((maximum, count),) = Counter(senders.values()).most_common(1)
        theirs = (producer_id for producer_id, sender in senders.items() if sender == maximum)
        for producer_id in islice(theirs, 1 + count // EVICT_ONE_IN):
            del self._refusals[producer_id]

    def _forget(self, producer_ids: Iterable[int]) -> None:
        before = len(self._states)
        for producer_id in producer_ids:
            del self._states[producer_id]
        self._totals.change(before, len(self._states))


def comes_after(sequence: int, other: int) -> bool:
    """Whether a sequence number comes after another one, allowing for wraparound."""
    return 0 < (sequence - other) & MAX_SEQUENCE <= MAX_SEQUENCE // 2
