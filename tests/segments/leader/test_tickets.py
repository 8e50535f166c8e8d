"""Transactional batches need tickets, and markers end each transaction once, however late either of them comes."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.segments.appends import offset, refusal, send, send_batch
from support.segments.segment_stores import NOW_MS, Image, a_partition, a_store, read_batches, roll
from support.waiting import until

from walrusmq.protocol.errors import (
    ConcurrentTransactions,
    ErrorCode,
    InvalidProducerEpoch,
    KafkaError,
    NotEnoughReplicas,
    NotLeaderOrFollower,
    OutOfOrderSequenceNumber,
    RequestTimedOut,
    TransactionAbortable,
)
from walrusmq.protocol.records.batch import Producer, Record, encode_batch
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import MAX_SEQUENCE, TRANSACTIONAL
from walrusmq.protocol.records.markers import Marker, encode_marker, read_marker
from walrusmq.segments.leader.append_queue import MAX_TICKETS
from walrusmq.segments.leader.partition import DIRECT, Partition
from walrusmq.segments.leader.transaction_admission import (
    MARKER,
    TICKET_MS,
    FencedTransaction,
    NeedsTicket,
    Origin,
    Ticket,
)
from walrusmq.segments.leader.validation import Appended
from walrusmq.segments.log.producers import REMEMBERED_BATCHES
from walrusmq.segments.log_config import Compaction, Durability, LogConfig
from walrusmq.segments.store import SegmentStore

PLAIN = LogConfig(durability=Durability.NEVER)
PRODUCER = 7
ORIGIN = Origin("id", adds_partition=False)

Outcome = asyncio.Future[Appended | KafkaError]


def ticket(number: int, epoch: int = 0, producer_id: int = PRODUCER, expires_ms: int = NOW_MS + TICKET_MS) -> Ticket:
    return Ticket(producer_id, epoch, number, expires_ms)


def transactional(sequence: int, epoch: int = 0, producer_id: int = PRODUCER) -> bytearray:
    records = [Record(0, NOW_MS, b"key", b"%d" % sequence)]
    return bytearray(encode_batch(records, producer=Producer(producer_id, epoch, sequence), flags=TRANSACTIONAL))


class Leader:
    """A partition, and the test in the role of the coordinator."""

    def __init__(self, store: SegmentStore, config: LogConfig = PLAIN) -> None:
        self.store = store
        self.image = Image()
        self.partition = a_partition(store, self.image, config)
        self.at_once: Ticket | None = None
        self.questions: list[Callable[[Ticket | KafkaError], None]] = []
        store.appends.tickets = lambda: self

    def issue_local_ticket(self, *_: object) -> Ticket | None:
        return self.at_once

    def request(self, partition: Partition, origin: Origin, producer_id: int, epoch: int, done: Callable) -> None:
        self.questions.append(done)

    async def answer(self, answer: Ticket | KafkaError) -> None:
        await until(lambda: self.questions)
        self.questions.pop(0)(answer)

    def send(self, sequence: int, epoch: int = 0, given: Ticket | None = None) -> Outcome:
        return send_batch(
            self.store, self.partition, transactional(sequence, epoch), origin=ORIGIN._replace(ticket=given)
        )

    def mark(self, number: int, epoch: int = 0, producer_id: int = PRODUCER) -> Outcome:
        data = bytearray(encode_marker(Marker(producer_id, epoch, number, is_commit=True), NOW_MS))
        return send_batch(self.store, self.partition, data, origin=MARKER)

    @property
    def is_open(self) -> bool:
        return PRODUCER in self.partition.log.transactions.open


@pytest.fixture
async def leader(tmp_path: Path) -> AsyncIterator[Leader]:
    leader = Leader(a_store(tmp_path))
    assert await offset(send(leader.store, leader.partition, "makes the file")) == 0
    yield leader
    await leader.store.stop()


async def test_only_the_first_batch_of_a_transaction_asks_for_a_ticket(leader: Leader) -> None:
    parked = [leader.send(sequence) for sequence in range(3)]
    await leader.answer(ticket(0))
    assert [await offset(each) for each in parked] == [1, 2, 3]
    assert leader.send(3).result().base_offset == 4
    assert not leader.questions


async def test_a_ticket_that_is_known_here_needs_no_wait(leader: Leader) -> None:
    leader.at_once = ticket(0)
    assert leader.send(0).result().base_offset == 1


async def test_a_parked_batch_delays_no_other_producer(leader: Leader) -> None:
    parked = leader.send(0)
    await until(lambda: leader.questions)
    assert send(leader.store, leader.partition, "plain").result().base_offset == 1
    assert leader.partition.intake is DIRECT
    behind = leader.send(1)
    await leader.answer(ticket(0))
    assert (await offset(parked), await offset(behind)) == (2, 3)


async def test_parked_batches_stay_ahead_of_those_that_wait_for_a_rollover(leader: Leader) -> None:
    first = leader.send(0)
    await until(lambda: leader.questions)
    leader.partition.stop()
    second = leader.send(1)
    await leader.answer(ticket(0))
    await roll(leader.partition, leader.image)
    leader.store.appends.resume(leader.partition)
    assert (await offset(first), await offset(second)) == (1, 2)


@pytest.mark.parametrize(
    "stale",
    [ticket(4), ticket(3), ticket(5, epoch=1), ticket(5, producer_id=8), ticket(5, expires_ms=NOW_MS)],
    ids=["closed", "closed earlier", "another epoch", "another producer", "expired"],
)
async def test_a_stale_ticket_opens_no_transaction(leader: Leader, stale: Ticket) -> None:
    parked = leader.send(0)
    await until(lambda: leader.questions)
    await offset(leader.mark(4))
    for _ in range(MAX_TICKETS):
        await leader.answer(stale)
    assert (await refusal(parked)).code == ErrorCode.INVALID_TXN_STATE
    assert not leader.is_open


async def test_a_batch_asks_again_if_its_ticket_was_for_the_previous_transaction(leader: Leader) -> None:
    await offset(leader.mark(0))
    parked = leader.send(0, given=ticket(0))
    await leader.answer(ticket(1))
    assert await offset(parked) == 2


async def test_without_a_coordinator_later_batches_wait_until_the_first_is_resent(leader: Leader) -> None:
    parked = [leader.send(5), leader.send(6)]
    await leader.answer(NotEnoughReplicas("no answer"))
    assert [type(await refusal(each)) for each in parked] == [NotEnoughReplicas] * 2
    leader.at_once = ticket(0)
    assert type(await refusal(leader.send(6))) is NotEnoughReplicas
    assert (await offset(leader.send(5)), await offset(leader.send(6))) == (1, 2)


async def test_a_refusal_for_an_abandoned_batch_spares_the_next_transaction(leader: Leader) -> None:
    abandoned, wanted = leader.send(0), leader.send(0, epoch=1)
    await leader.answer(TransactionAbortable("not in the transaction"))
    await leader.answer(ticket(1, epoch=1))
    assert (type(await refusal(abandoned)), await offset(wanted)) == (TransactionAbortable, 1)


async def test_a_batch_is_no_duplicate_of_one_whose_transaction_has_ended(leader: Leader) -> None:
    await offset(leader.send(0, given=ticket(0)))
    await offset(leader.mark(0))
    assert (await refusal(leader.send(0))).code == ErrorCode.UNKNOWN_PRODUCER_ID
    assert (leader.questions, leader.is_open) == ([], False)
    original = await offset(leader.send(1, given=ticket(1)))
    assert (await refusal(leader.send(0))).code == ErrorCode.UNKNOWN_PRODUCER_ID
    assert await offset(leader.send(1)) == original


async def test_a_repeated_batch_is_a_duplicate_only_while_its_transaction_is_open(leader: Leader, chance) -> None:
    epoch = number = sequence = 0
    sent: list[tuple[int, int, int, int]] = []
    for _ in range(200):
        if chance.random() < 0.6:
            sent.append((sequence, epoch, number, await offset(leader.send(sequence, epoch, ticket(number, epoch)))))
            sequence += 1
        else:
            if chance.random() < 0.3:
                epoch, sequence = epoch + 1, 0
            await offset(leader.mark(number, epoch))
            number += 1
        end_offset = leader.partition.log.end_offset
        for its_sequence, its_epoch, its_number, its_offset in sent[-REMEMBERED_BATCHES:]:
            repeated = leader.send(its_sequence, its_epoch)
            if its_number == number:
                assert await offset(repeated) == its_offset
            else:
                code = ErrorCode.UNKNOWN_PRODUCER_ID if its_epoch == epoch else ErrorCode.INVALID_PRODUCER_EPOCH
                assert (await refusal(repeated)).code == code
        assert (leader.partition.log.end_offset, leader.questions) == (end_offset, [])


@pytest.mark.parametrize(("last", "following"), [(0, 1), (MAX_SEQUENCE, 0)])
async def test_a_late_marker_does_not_end_the_next_transaction(leader: Leader, last: int, following: int) -> None:
    await offset(leader.send(0, given=ticket(last)))
    original = await leader.mark(last)
    await offset(leader.send(1, given=ticket(following)))
    assert (await leader.mark(last))[:2] == (-1, original.end_offset)
    assert (await leader.mark((last - 1) & MAX_SEQUENCE)).base_offset == -1
    assert leader.is_open
    assert await offset(leader.mark(following)) == 4
    assert not leader.is_open


async def test_a_higher_epoch_fences_batches_and_markers_whatever_their_numbers(leader: Leader) -> None:
    await offset(leader.mark(9, epoch=1))
    assert (await refusal(leader.send(0, given=ticket(10)))).code == ErrorCode.INVALID_PRODUCER_EPOCH
    await offset(leader.send(0, epoch=2, given=ticket(3, epoch=2)))
    assert await offset(leader.mark(10, epoch=1)) == -1
    assert leader.is_open


async def test_a_new_transaction_does_not_absorb_a_hanging_one(leader: Leader) -> None:
    await offset(leader.send(0, given=ticket(0)))
    assert (await refusal(leader.send(0, epoch=1, given=ticket(1, epoch=1)))).code == ErrorCode.INVALID_TXN_STATE


async def test_kafkas_errors_for_batches_that_do_not_fit_their_request(leader: Leader) -> None:
    await offset(leader.send(0, given=ticket(0)))
    without_id = send_batch(leader.store, leader.partition, transactional(1))
    assert (await refusal(without_id)).code == ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    plain = send(leader.store, leader.partition, "plain", producer=Producer(PRODUCER, 0, 1))
    assert (await refusal(plain)).code == ErrorCode.INVALID_TXN_STATE
    forged = bytearray(encode_marker(Marker(PRODUCER, 0, 0, is_commit=True), NOW_MS))
    assert (
        await refusal(send_batch(leader.store, leader.partition, forged, origin=ORIGIN))
    ).code == ErrorCode.INVALID_RECORD


async def test_the_nodes_own_batches_are_never_parked_and_never_join_the_next_transaction(leader: Leader) -> None:
    leader.partition.config = replace(PLAIN, is_reserved=True)
    assert [await offset(leader.send(0, given=ticket(0))) for _ in range(2)] == [1, 2], "there is no sequence check"
    await offset(leader.mark(0))
    await offset(leader.send(0, given=ticket(1)))
    assert (await refusal(leader.send(0, given=ticket(0)))).code == ErrorCode.INVALID_TXN_STATE
    assert not leader.questions


async def test_a_topics_rules_apply_to_transactional_batches_but_not_to_markers(leader: Leader) -> None:
    leader.partition.config = replace(PLAIN, codec=Codec.GZIP, compaction=Compaction())
    parked = leader.send(0)
    await leader.answer(ticket(0))
    await offset(parked)
    leader.partition.config = replace(leader.partition.config, max_message_bytes=1)
    await offset(leader.mark(0))
    data, marker = (each.header for each in read_batches(leader.partition, 1))
    assert (data.codec, data.is_transactional, marker.codec, marker.is_control) == (Codec.GZIP, True, Codec.NONE, True)


async def test_a_refused_marker_does_not_hold_back_its_producers_batches(leader: Leader) -> None:
    leader.partition.stop()
    leader.store.appends.refuse(leader.partition, "no room")
    await refusal(leader.mark(0))
    await roll(leader.partition, leader.image)
    leader.store.appends.resume(leader.partition)
    assert await offset(leader.send(3, given=ticket(0))) == 1


async def test_parked_batches_and_markers_are_handed_over_in_order(leader: Leader) -> None:
    leader.send(0)
    await until(lambda: leader.questions)
    leader.partition.stop()
    leader.send(1, given=ticket(0))
    leader.mark(0)
    handed_over = leader.store.appends.hand_over(leader.partition)
    assert [each.origin for each in handed_over] == [ORIGIN, ORIGIN._replace(ticket=ticket(0)), MARKER]
    assert read_marker(handed_over[-1].batch).number == 0
    await leader.answer(ticket(0))
    assert leader.store.appends.waiting_batches == leader.store.appends.waiting_bytes == 0


async def test_a_parked_batch_can_be_withdrawn(leader: Leader) -> None:
    outcomes: list[object] = []
    leader.store.appends.append(leader.partition, memoryview(transactional(0)), outcomes.append, 1, ORIGIN).withdraw()
    await until(lambda: outcomes)
    assert (type(outcomes[0]), leader.is_open) == (RequestTimedOut, False)


async def test_a_stop_refuses_parked_batches(tmp_path: Path) -> None:
    leader = Leader(a_store(tmp_path))
    parked = leader.send(0)
    await until(lambda: leader.questions)
    await leader.store.stop()
    assert type(parked.result()) is NotLeaderOrFollower


@pytest.mark.parametrize("durability", list(Durability))
async def test_a_marker_is_synced_before_it_counts_unless_fsync_is_never(
    tmp_path: Path, durability: Durability
) -> None:
    store = a_store(tmp_path, CrashDisk(tmp_path), fsync_interval_ms=3_600_000)
    leader = Leader(store, LogConfig(durability=durability))
    synced: list[tuple[KafkaError | None, int]] = []
    marker = await leader.mark(0)
    leader.partition.when_durable(
        marker.end_offset, lambda error: synced.append((error, leader.partition.log.synced_offset))
    )
    await until(lambda: synced)
    assert synced == [(None, 0 if durability is Durability.NEVER else 1)]
    await store.stop()


class Producers:
    """Producers that share a partition, and the offset that each of their batches must get."""

    def __init__(self, leader: Leader) -> None:
        self.leader = leader
        self.end_offset = leader.partition.log.end_offset
        self.sequences: Counter[int] = Counter()
        self.numbers: Counter[int] = Counter()
        self.open: set[int] = set()
        self.parked: dict[int, list[Outcome]] = {}
        """In the order of the questions to the coordinator."""

    async def send(self, producer_id: int, *, is_ticket_known: bool) -> None:
        leader = self.leader
        leader.at_once = self._ticket(producer_id) if is_ticket_known else None
        data = transactional(self.sequences[producer_id], producer_id=producer_id)
        outcome = send_batch(leader.store, leader.partition, data, sender=producer_id, origin=ORIGIN)
        self.sequences[producer_id] += 1

        if producer_id in self.parked or not (is_ticket_known or producer_id in self.open):
            self.parked.setdefault(producer_id, []).append(outcome)
        else:
            assert outcome.done(), "it waits for another producer"
            await self._expect_next(outcome)
            self.open.add(producer_id)

    async def answer(self, producer_id: int, *, is_granted: bool) -> None:
        done = self.leader.questions.pop(list(self.parked).index(producer_id))
        done(self._ticket(producer_id) if is_granted else NotEnoughReplicas("no answer"))

        for outcome in self.parked.pop(producer_id):
            if is_granted:
                await self._expect_next(outcome)
                self.open.add(producer_id)
            else:
                assert type(await refusal(outcome)) is NotEnoughReplicas
                self.sequences[producer_id] -= 1

    async def commit(self, producer_id: int) -> None:
        await self._expect_next(self.leader.mark(self.numbers[producer_id], producer_id=producer_id))
        self.numbers[producer_id] += 1
        self.open.remove(producer_id)

    def _ticket(self, producer_id: int) -> Ticket:
        return ticket(self.numbers[producer_id], producer_id=producer_id)

    async def _expect_next(self, outcome: Outcome) -> None:
        assert await offset(outcome) == self.end_offset
        self.end_offset += 1

    def check(self) -> None:
        leader = self.leader
        waiting = [outcome for outcomes in self.parked.values() for outcome in outcomes]
        assert not any(outcome.done() for outcome in waiting)
        assert leader.store.appends.waiting_batches == len(waiting)
        assert bool(leader.store.appends.waiting_bytes) == bool(waiting)
        assert len(leader.questions) == len(self.parked)
        assert leader.partition.log.end_offset == self.end_offset
        assert set(leader.partition.log.transactions.open) == self.open


async def test_a_batch_waits_only_for_its_own_producers_ticket_and_overtakes_none_of_its_batches(
    virtual_time, leader: Leader, chance
) -> None:
    producers = Producers(leader)
    for _ in range(300):
        producer_id = chance.randrange(1, 5)
        if chance.random() < 0.6 or producer_id not in {*producers.parked, *producers.open}:
            await producers.send(producer_id, is_ticket_known=chance.random() < 0.5)
        elif producer_id in producers.parked:
            await producers.answer(producer_id, is_granted=chance.random() < 0.7)
        else:
            await producers.commit(producer_id)

        await asyncio.sleep(0.001)  # in virtual time, this returns when the queue has nothing left to do
        producers.check()


@pytest.mark.parametrize("reason", ["no coordinator", "the node's own batch"])
async def test_a_batch_that_cannot_get_a_ticket_is_refused_at_once(leader: Leader, reason: str) -> None:
    leader.at_once = ticket(0)
    if reason == "no coordinator":
        leader.store.appends.tickets = None
    else:
        leader.partition.config = replace(PLAIN, is_reserved=True)

    assert type(leader.send(0).result()) is NeedsTicket
    assert leader.store.appends.with_known_ticket(leader.partition, memoryview(transactional(0)), ORIGIN) is None


async def test_a_queued_batch_without_a_coordinator_may_be_retried(leader: Leader) -> None:
    leader.store.appends.tickets = None
    leader.partition.config = replace(PLAIN, codec=Codec.GZIP)

    assert type(await refusal(leader.send(0))) is NotEnoughReplicas


async def test_after_a_stale_local_ticket_the_coordinator_is_asked(leader: Leader) -> None:
    leader.at_once = ticket(0, expires_ms=NOW_MS)

    parked = leader.send(0)
    await leader.answer(ticket(0))

    assert await offset(parked) == 1


async def test_no_batch_overtakes_those_that_have_just_got_their_ticket(leader: Leader) -> None:
    parked = leader.send(0)
    await until(lambda: leader.questions)
    await offset(send(leader.store, leader.partition, "plain"))

    await leader.answer(ticket(0))
    behind = leader.send(1, given=ticket(0))

    assert (await offset(parked), await offset(behind)) == (2, 3)


@pytest.mark.parametrize(
    ("answer", "first", "second"),
    [
        (ConcurrentTransactions, ConcurrentTransactions, ConcurrentTransactions),
        (NotLeaderOrFollower, NotLeaderOrFollower, NotLeaderOrFollower),
        (TransactionAbortable, TransactionAbortable, OutOfOrderSequenceNumber),
        (InvalidProducerEpoch, FencedTransaction, Appended),
    ],
)
async def test_the_coordinators_refusal_decides_about_the_batches_behind_the_first(
    virtual_time, leader: Leader, answer: type, first: type, second: type
) -> None:
    parked = [leader.send(0), leader.send(1)]
    await leader.answer(answer("no"))
    await asyncio.sleep(1)

    assert len(leader.questions) == (second is not answer)
    for done in leader.questions:
        done(ticket(0))
    assert [type(await each) for each in parked] == [first, second]


async def test_the_transactional_id_counts_towards_the_size_of_a_waiting_batch(leader: Leader) -> None:
    leader.send(0)

    assert leader.store.appends.waiting_bytes == len(transactional(0)) + len(ORIGIN.transactional_id)


async def test_a_batch_that_leaves_the_queue_makes_room_for_exactly_its_size(leader: Leader, monkeypatch) -> None:
    size = len(transactional(0)) + len(ORIGIN.transactional_id)
    monkeypatch.setattr("walrusmq.segments.leader.append_queue.MAX_WAITING_BYTES_PER_PARTITION", 3 * size)
    first, *_ = (leader.send(sequence) for sequence in range(3))

    await leader.answer(InvalidProducerEpoch("only the first batch is refused"))
    await refusal(first)

    assert [leader.send(sequence).done() for sequence in (3, 4)] == [False, True]
