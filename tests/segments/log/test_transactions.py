"""The state of a log's transactions, and their producers', without files."""

import random

import pytest

from walrusmq.protocol.errors import InvalidProducerEpoch, NotEnoughReplicas, OutOfOrderSequenceNumber
from walrusmq.protocol.records.markers import NO_NUMBER, Marker
from walrusmq.segments.log import producers as producers_module
from walrusmq.segments.log.producer_snapshots import decode_snapshot, encode_snapshot, up_to
from walrusmq.segments.log.producers import MARKER_KEPT_MS, ProducerBatch, Producers
from walrusmq.segments.log.transactions import BLOCK_ABORTS, Aborts, Transactions
from walrusmq.segments.segment import Abort, OpenTransaction


def marker(producer_id: int, *, is_commit: bool = False, epoch: int = 0, number: int = 0) -> Marker:
    return Marker(producer_id, epoch, number, is_commit)


def opening(producers: Producers, producer_id: int, now_ms: int = 0) -> None:
    assert producers.check(producer_id, 0, 0, 0, now_ms) is None
    producers.record(producer_id, 0, ProducerBatch(0, 0, producer_id, producer_id + 1, 0), now_ms)
    producers.mark_transaction_open(producer_id)


def test_a_lookup_finds_exactly_the_aborts_that_overlap_a_range(chance: random.Random) -> None:
    every = [
        Abort(chance.randrange(5), at - chance.choice([1] * 200 + [at]), at) for at in range(2, 8 * BLOCK_ABORTS, 2)
    ]
    for aborts in Aborts(every), Aborts(every).before(2**62):
        for _ in range(100):
            offset = chance.randrange(8 * BLOCK_ABORTS)
            end = offset + chance.randrange(1, 50)
            assert aborts.overlapping(offset, end) == [
                each for each in every if each.marker_offset >= offset and each.first_offset < end
            ]


def test_a_transaction_holds_readers_back_until_the_high_watermark_has_passed_its_marker() -> None:
    transactions = Transactions(0)
    transactions.write(1, 0, 3)
    transactions.write(2, 0, 4)
    assert [transactions.first_unstable(each) for each in (2, 5)] == [2, 3]
    transactions.end(marker(2), 5, 5)
    transactions.end(marker(1, is_commit=True), 6, 5)
    transactions.write(2, 0, 7)
    assert [transactions.first_unstable(each) for each in (5, 6, 7, 8)] == [3, 3, 7, 7]


def test_a_checkpoint_has_the_open_transactions_and_the_aborts_that_began_earlier() -> None:
    assert Transactions(10).encode() == b""
    transactions = Transactions(10, [OpenTransaction(1, 3, 4), OpenTransaction(2, 0, 5)])
    transactions.write(3, 0, 10)
    transactions.end(marker(3), 11, 12)
    transactions.end(marker(2), 12, 13)
    decoded = Transactions.decode(10, transactions.encode())
    assert (decoded.still_open(), list(decoded.crossing)) == (((1, 3, 4),), [(2, 5, 12)])
    assert (decoded.abort_count, decoded.has_all_aborts) == (2, False)


def test_a_transaction_is_open_again_if_its_marker_is_lost() -> None:
    transactions = Transactions(10, [OpenTransaction(1, 3, 4)])
    transactions.write(2, 0, 10)
    transactions.end(marker(2, is_commit=True), 11, 11)
    transactions.end(marker(1), 12, 11)
    transactions.write(1, 4, 13)
    transactions.end(marker(1), 14, 11)
    transactions.rewind(11)
    assert transactions.still_open() == ((1, 3, 4), (2, 0, 10))
    assert (transactions.abort_count, list(transactions.crossing), transactions.first_unstable(11)) == (0, [], 4)


def test_a_marker_of_a_new_epoch_fences_the_old_one_and_survives_a_snapshot() -> None:
    before, producers = Producers(), Producers()
    opening(before, 7)
    before.record_marker(marker(7, epoch=1, number=5), 9, 0)
    producers.restore(decode_snapshot(encode_snapshot(before.snapshot(0))))
    assert (producers.epoch_of(7), producers.closed_number(7), producers.marker_end_offset(7)) == (1, 5, 9)
    assert (producers.last_offsets(0), producers.last_markers(0)) == ({}, {8})
    with pytest.raises(InvalidProducerEpoch):
        producers.check(7, 0, 1, 1, 0)
    with pytest.raises(OutOfOrderSequenceNumber):
        producers.check(7, 1, 1, 1, 0)
    assert producers.check(7, 1, 0, 0, 0) is None
    producers.record_marker(marker(7, epoch=1, number=NO_NUMBER), 10, 0)
    assert producers.closed_number(7) == 5
    producers.restore(up_to(producers.snapshot(0), 8))
    assert producers.closed_number(7) == 4


def test_a_producer_does_not_expire_during_its_transaction_or_soon_after() -> None:
    producers = Producers(expiration_ms=1)
    opening(producers, 7)
    assert producers.knows(7, 10**9)
    producers.record_marker(marker(7), 9, 10**9)
    assert [len(producers.snapshot(10**9 + each)) for each in (MARKER_KEPT_MS - 1, MARKER_KEPT_MS)] == [1, 0]


def test_newcomers_wait_while_the_limit_is_taken_by_transactions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(producers_module, "MAX_PRODUCERS", 3)
    producers = Producers()
    for producer_id in range(4):
        opening(producers, producer_id)
    producers.record_marker(marker(0), 9, 0)
    for now_ms in 0, MARKER_KEPT_MS - 1:
        with pytest.raises(NotEnoughReplicas):
            producers.check(9, 0, 0, 0, now_ms)
    assert len(producers) == 4
    producers.record_marker(marker(1), 10, 0)
    with pytest.raises(NotEnoughReplicas):  # a later batch must not overtake the refused one
        producers.check(9, 0, 1, 1, MARKER_KEPT_MS + 1000)
    with pytest.raises(NotEnoughReplicas):  # each eviction takes a tenth
        producers.check(9, 0, 0, 0, MARKER_KEPT_MS + 1000)
    opening(producers, 9, MARKER_KEPT_MS + 2000)
    assert [each.producer_id for each in producers.snapshot(MARKER_KEPT_MS + 2000)] == [2, 3, 9]


def test_an_open_transaction_keeps_its_first_offset_and_takes_its_producers_latest_epoch() -> None:
    transactions = Transactions(0)
    transactions.write(1, 0, 3)
    transactions.write(1, 2, 4)
    assert transactions.still_open() == ((1, 2, 3),)


def test_a_rewind_drops_the_transactions_that_begin_at_the_cut_and_keeps_earlier_markers_pending() -> None:
    transactions = Transactions(1000)
    transactions.write(1, 0, 1000)
    transactions.end(marker(1, is_commit=True), 1001, 1001)
    transactions.write(2, 0, 1002)
    transactions.end(marker(2), 1003, 1001)
    transactions.rewind(1002)
    assert (transactions.still_open(), transactions.abort_count) == ((), 0)
    assert [transactions.first_unstable(each) for each in (1001, 1002, 1003)] == [1000, 1002, 1003]


def test_a_lost_marker_does_not_hold_readers_back_once_the_transaction_has_ended_again() -> None:
    transactions = Transactions(10)
    transactions.write(1, 0, 10)
    transactions.end(marker(1, is_commit=True), 15, 11)
    transactions.rewind(11)
    transactions.end(marker(1, is_commit=True), 11, 11)
    assert [transactions.first_unstable(each) for each in (11, 12)] == [10, 12]
