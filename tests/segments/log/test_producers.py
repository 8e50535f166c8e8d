"""Idempotent producers: the verdicts that Kafka 4.4 gave on the wire, and a model of them under random traffic."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from walrusmq.protocol.errors import (
    InvalidProducerEpoch,
    KafkaError,
    KafkaStorageError,
    NotEnoughReplicas,
    NotLeaderOrFollower,
    OutOfOrderSequenceNumber,
)
from walrusmq.protocol.records.batch import Producer, Record, encode_batch
from walrusmq.protocol.records.header import MAX_SEQUENCE, parse_header
from walrusmq.protocol.records.markers import NO_NUMBER, Marker
from walrusmq.segments.log import producers as producers_module
from walrusmq.segments.log.producer_snapshots import decode_snapshot, encode_snapshot
from walrusmq.segments.log.producers import (
    HAND_OVER_MS,
    MAX_ADMITTED,
    REFUSAL_MS,
    REMEMBERED_BATCHES,
    EarlierBatchesPending,
    ProducerBatch,
    Producers,
    ProducerTotals,
    comes_after,
    sender_id,
)

NOW_MS = 1_000_000
DAY_MS = 86_400_000


class Log:
    """Appends as a partition does: check, then record."""

    def __init__(self) -> None:
        self.producers = Producers(DAY_MS)
        self.end_offset = 0

    def append(
        self, sequence: int, entries: int = 1, *, id: int = 7, epoch: int = 0, now_ms: int = NOW_MS, sender: int = 0
    ) -> int:
        """Return the base offset that the producer would get."""
        last = (sequence + entries - 1) & MAX_SEQUENCE
        original = self.producers.check(id, epoch, sequence, last, now_ms)
        if original is not None:
            return original.base_offset
        base_offset, self.end_offset = self.end_offset, self.end_offset + entries
        batch = ProducerBatch(sequence, last, base_offset, self.end_offset, 5)
        self.producers.record(id, epoch, batch, now_ms, sender)
        return base_offset


def test_verdicts_match_those_recorded_from_kafka() -> None:
    log = Log()
    assert [log.append(*batch) for batch in [(0, 2), (0, 2), (2, 1), (3, 3), (2, 1), (0, 2)]] == [0, 0, 2, 3, 2, 0]
    for refused in [(9, 1), (4, 3), (3, 2)]:
        with pytest.raises(OutOfOrderSequenceNumber):
            log.append(*refused)
    assert [log.append(sequence) for sequence in range(6, 12)] == [6, 7, 8, 9, 10, 11]
    with pytest.raises(OutOfOrderSequenceNumber):
        log.append(0, 2)
    assert log.append(7) == 7


def test_a_new_epoch_begins_at_zero_and_fences_the_old_one() -> None:
    log = Log()
    log.append(0, epoch=1)
    with pytest.raises(InvalidProducerEpoch):
        log.append(1, epoch=0)
    with pytest.raises(OutOfOrderSequenceNumber):
        log.append(1, epoch=2)
    assert log.append(0, epoch=2) == 1
    assert log.append(0, epoch=2) == 1
    with pytest.raises(InvalidProducerEpoch):
        log.append(0, epoch=1)


def test_an_unknown_producer_may_start_anywhere() -> None:
    log = Log()
    assert log.append(5, epoch=3) == 0
    assert log.append(6, epoch=3) == 1


def test_sequence_numbers_wrap_to_zero() -> None:
    log = Log()
    assert [log.append(MAX_SEQUENCE - 1), log.append(MAX_SEQUENCE, 2), log.append(MAX_SEQUENCE, 2)] == [0, 1, 1]
    assert log.append(1) == 3
    with pytest.raises(OutOfOrderSequenceNumber):
        log.append(5)


def test_a_producer_that_was_idle_too_long_is_forgotten() -> None:
    log = Log()
    log.append(0)
    with pytest.raises(OutOfOrderSequenceNumber):
        log.append(9, now_ms=NOW_MS + DAY_MS - 1)
    assert log.append(9, now_ms=NOW_MS + DAY_MS) == 1
    assert log.producers.snapshot(NOW_MS + 3 * DAY_MS) == []


def knows(log: Log, id: int) -> bool:
    """Whether the log still remembers the producer."""
    state = {each.producer_id for each in log.producers.snapshot(NOW_MS)}
    return id in state


@given(st.ip_addresses(), st.integers(0, 65535))
def test_a_sender_id_fits_a_non_negative_int64(host: object, port: int) -> None:
    assert 0 <= sender_id(str(host), port) < 2**63


@given(st.integers(-(2**63), 2**63 - 1))
def test_any_sender_id_from_another_node_can_be_stored(sender: int) -> None:
    log = Log()
    log.append(0, sender=sender)
    stored = log.producers.snapshot(NOW_MS)
    assert decode_snapshot(encode_snapshot(stored)) == stored


def test_eviction_starts_with_the_sender_that_has_the_most_producers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(producers_module, "MAX_PRODUCERS", 100)
    log = Log()
    log.append(0, id=1, sender=sender_id("10.0.0.1", 5000))
    log.append(0, id=2, sender=sender_id("10.0.0.2", 5000), now_ms=NOW_MS + 1)
    for number in range(1000):
        log.append(0, id=100 + number, sender=sender_id("10.0.0.2", 6000), now_ms=NOW_MS + 2 + number)
        log.append(0, id=9000 + number, sender=sender_id("10.0.0.3", number), now_ms=NOW_MS + 2 + number)
    assert len(log.producers) <= 100
    assert knows(log, 1), "a flood from another address doesn't push it out"
    assert knows(log, 2), "nor does one through another connection from its own"
    assert knows(log, 1099)
    assert not knows(log, 100)


def test_the_longest_idle_producers_are_evicted_when_senders_are_tied(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(producers_module, "MAX_PRODUCERS", 100)
    log = Log()
    for number in range(100):
        log.append(0, id=number, now_ms=NOW_MS + number, sender=number)
    log.append(1, id=0, now_ms=NOW_MS + 500)
    log.append(0, id=100, now_ms=NOW_MS + 501)
    assert len(log.producers) == 90
    assert [knows(log, id) for id in (0, 1, 11, 12, 100)] == [True, False, False, True, True]


def test_the_node_wide_limit_evicts_from_the_fullest_partitions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(producers_module, "MAX_PRODUCERS_IN_ALL", 100)
    totals = ProducerTotals()
    full, small = Producers(DAY_MS, totals), Producers(DAY_MS, totals)
    for number in range(500):
        full.record(number, 0, ProducerBatch(0, 0, number, number + 1, 5), NOW_MS)
    for number in range(10):
        small.record(number, 0, ProducerBatch(0, 0, number, number + 1, 5), NOW_MS)
    assert len(small) == 10
    assert len(full) <= 100
    assert (totals.producers, totals.partitions) == (len(full) + len(small), 2)
    full.clear()
    small.clear()
    assert (totals.producers, totals.partitions) == (0, 0)


@pytest.mark.parametrize("known", [0, 3])
@pytest.mark.parametrize("start", [0, MAX_SEQUENCE - 1])
def test_batches_after_a_refused_one_get_its_error_until_it_is_retried(known: int, start: int) -> None:
    log = Log()
    sequences = [(start + step) & MAX_SEQUENCE for step in range(known + 3)]
    for sequence in sequences[:known]:
        log.append(sequence)
    first, second, third = sequences[known:]
    log.producers.refuse(7, 0, first, KafkaStorageError("the disk is full"), NOW_MS)
    for behind in (second, third, second):
        with pytest.raises(KafkaStorageError, match="the disk is full"):
            log.append(behind)
        log.producers.refuse(7, 0, behind, KafkaStorageError("and these were refused too"), NOW_MS)
    assert [log.append(sequence) for sequence in (first, second, third)] == [known, known + 1, known + 2]
    with pytest.raises(OutOfOrderSequenceNumber):
        log.append((third + 2) & MAX_SEQUENCE)


def test_a_flood_of_refusals_does_not_evict_a_known_producers_refusal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(producers_module, "MAX_REFUSALS", 20)
    log = Log()
    log.append(0, sender=1)
    log.producers.refuse(7, 0, 1, KafkaStorageError("full"), NOW_MS)
    for stranger in range(1000, 1100):
        log.producers.refuse(stranger, 0, 0, KafkaStorageError("full"), NOW_MS)
    with pytest.raises(KafkaStorageError):
        log.append(2)


def test_a_gap_during_a_hand_over_gets_a_retriable_error() -> None:
    log = Log()
    log.append(0)
    log.producers.await_hand_over(NOW_MS)
    for producer_id in (7, 8):
        with pytest.raises(NotLeaderOrFollower):
            log.append(2, id=producer_id)
    assert [log.append(1), log.append(2), log.append(0, id=8), log.append(0, epoch=1)] == [1, 2, 3, 4]
    with pytest.raises(OutOfOrderSequenceNumber):
        log.append(9, epoch=1, now_ms=NOW_MS + HAND_OVER_MS)


@pytest.mark.parametrize("is_refused", [False, True])
def test_a_pause_does_not_count_towards_the_wait_for_an_earlier_batch(is_refused: bool) -> None:
    paused_s = 50
    producers = Producers(DAY_MS, paused_s=lambda: paused_s)
    if is_refused:
        producers.refuse(7, 0, 0, NotLeaderOrFollower("no lease"), NOW_MS)
    else:
        producers.await_hand_over(NOW_MS)
    paused_s += 3600
    until_ms = NOW_MS + 3_600_000 + (REFUSAL_MS if is_refused else HAND_OVER_MS)
    with pytest.raises(NotLeaderOrFollower):
        producers.check(7, 0, 1, 1, until_ms - 1)
    assert bool(producers.list_expected_retries(until_ms - 1)) == is_refused
    assert producers.check(7, 0, 1, 1, until_ms) is None


def test_a_refused_batch_that_is_never_retried_eventually_becomes_a_gap() -> None:
    log = Log()
    log.append(0)
    log.producers.refuse(7, 0, 1, KafkaStorageError("full"), NOW_MS)
    with pytest.raises(KafkaStorageError):
        log.append(2, now_ms=NOW_MS + REFUSAL_MS - 1)
    with pytest.raises(OutOfOrderSequenceNumber):
        log.append(2, now_ms=NOW_MS + REFUSAL_MS)


def test_a_scan_of_the_log_finds_the_same_state() -> None:
    log = Log()
    scanned = Producers(DAY_MS)
    for sequence, entries, epoch in [(0, 2, 0), (2, 1, 0), (0, 4, 1)]:
        base_offset = log.append(sequence, entries, epoch=epoch)
        records = [Record(base_offset + delta, 5, None, b"x") for delta in range(entries)]
        scanned.observe(parse_header(encode_batch(records, producer=Producer(7, epoch, sequence))), NOW_MS)
    scanned.observe(parse_header(encode_batch([Record(9, 5, None, b"nobody's")])), NOW_MS)
    assert scanned.snapshot(NOW_MS) == log.producers.snapshot(NOW_MS)


@given(
    st.lists(
        st.tuples(st.integers(0, 2), st.integers(0, 2), st.integers(-3, 3), st.integers(1, 3)),
        max_size=60,
    ),
    st.sampled_from([0, 1000, MAX_SEQUENCE - 3]),
)
def test_verdicts_match_a_model(traffic: list[tuple[int, int, int, int]], start: int) -> None:
    """Each step: a producer, an epoch, how far its sequence is from the expected one, how many entries."""
    log = Log()
    accepted: dict[int, list[tuple[int, int, int, int]]] = {}  # by producer: (epoch, sequence, entries, base offset)
    for id, epoch, skew, entries in traffic:
        known = accepted.setdefault(id, [])
        last_epoch = known[-1][0] if known else -1
        of_epoch = [batch for batch in known if batch[0] == last_epoch]
        following = (of_epoch[-1][1] + of_epoch[-1][2]) & MAX_SEQUENCE if known else start
        sequence = max(0, skew) if epoch > last_epoch >= 0 else (following + skew) & MAX_SEQUENCE
        repeated = [b[3] for b in of_epoch[-REMEMBERED_BATCHES:] if b[:3] == (epoch, sequence, entries)]
        expected: int | type[KafkaError] = log.end_offset
        if repeated:
            expected = repeated[0]
        elif known and epoch < last_epoch:
            expected = InvalidProducerEpoch
        elif known and sequence != (following if epoch == last_epoch else 0):
            expected = OutOfOrderSequenceNumber
        if isinstance(expected, int):
            assert log.append(sequence, entries, id=id, epoch=epoch) == expected
            if not repeated:
                known.append((epoch, sequence, entries, expected))
        else:
            with pytest.raises(expected):
                log.append(sequence, entries, id=id, epoch=epoch)
        log.producers.restore(decode_snapshot(encode_snapshot(log.producers.snapshot(NOW_MS))))


def test_after_a_wrong_clock_waits_and_ages_count_from_now() -> None:
    log, ahead_ms = Log(), NOW_MS + 100 * DAY_MS
    log.append(0, now_ms=ahead_ms)
    log.producers.await_hand_over(ahead_ms)
    log.producers.refuse(8, 0, 0, KafkaStorageError("full"), ahead_ms)
    with pytest.raises(NotLeaderOrFollower):
        log.append(2)
    with pytest.raises(OutOfOrderSequenceNumber):
        log.append(2, now_ms=NOW_MS + HAND_OVER_MS)
    assert log.producers.list_expected_retries(NOW_MS + REFUSAL_MS) == []
    assert log.producers.snapshot(NOW_MS + DAY_MS) == []


def test_what_is_known_of_a_producer_follows_its_batches_and_markers() -> None:
    def facts() -> tuple[int, ...]:
        asked = producers.epoch_of, producers.last_seen_ms, producers.closed_number, producers.marker_end_offset
        return tuple(ask(7) for ask in asked)

    producers = Producers()
    assert facts() == (-1, -1, NO_NUMBER, -1)

    producers.record(7, 2, ProducerBatch(0, 4, 10, 15, 0), 100)
    assert (facts(), producers.last_offsets(100), producers.last_markers(100)) == (
        (2, 100, NO_NUMBER, -1),
        {7: 14},
        set(),
    )

    producers.record_marker(Marker(7, 2, 5, is_commit=True), 16, 200)
    assert (facts(), producers.last_offsets(200), producers.last_markers(200)) == ((2, 200, 5, 16), {7: 14}, {15})

    producers.record_marker(Marker(7, 3, NO_NUMBER, is_commit=False), 17, 300)
    assert (facts(), producers.last_offsets(300), producers.last_markers(300)) == ((3, 300, 5, 17), {}, {16})


def test_a_retry_is_expected_of_each_producers_earliest_refused_or_lost_batch_until_it_comes_or_is_overdue() -> None:
    producers, error = Producers(), NotEnoughReplicas("no")
    for sequence in range(3):
        producers.record(1, 0, ProducerBatch(sequence, sequence, sequence, sequence + 1, 0), 0)
    producers.refuse_lost(3, error, 0)
    assert producers.list_expected_retries(0) == []

    producers.refuse_lost(1, error, 0)
    for sequence in 5, 6, 4:
        producers.refuse(2, 0, sequence, error, 0)
    for epoch, sequence in (0, 5), (1, 9):
        producers.refuse(3, epoch, sequence, error, 0)
    assert producers.list_expected_retries(REFUSAL_MS - 1) == [(1, 0, 1), (2, 0, 4), (3, 1, 9)]
    assert producers.list_expected_retries(REFUSAL_MS) == []

    for producer_id, epoch, sequence in (1, 0, 0), (2, 0, 4), (3, 2, 0):
        producers.record(producer_id, epoch, ProducerBatch(sequence, sequence, 9, 10, 0), 0)
    assert producers.list_expected_retries(0) == [(1, 0, 1)]

    producers.refuse(1, 0, 8, error, REFUSAL_MS)
    assert producers.list_expected_retries(REFUSAL_MS) == [(1, 0, 8)]


def test_only_the_latest_admitted_batches_of_unknown_producers_pass_during_a_hand_over() -> None:
    producers = Producers()
    producers.await_hand_over(0)
    for producer_id in range(MAX_ADMITTED + 1):
        producers.admit(producer_id, 0, 5)
    producers.record(2, 0, ProducerBatch(0, 0, 0, 1, 0), 0)

    assert producers.check(1, 0, 5, 5, 0) is None
    for producer_id, sequence in (0, 5), (1, 6), (2, 5):
        with pytest.raises(EarlierBatchesPending):
            producers.check(producer_id, 0, sequence, sequence, 0)


def test_a_seal_frees_the_expired_producers_and_the_nodes_totals_follow() -> None:
    totals = ProducerTotals()
    producers, other = Producers(100, totals), Producers(100, totals)
    for producer_id in range(3):
        producers.record(producer_id, 0, ProducerBatch(0, 0, 0, 1, 0), 10 * producer_id)
    other.restore(producers.snapshot(20))
    assert (totals.partitions, totals.producers) == (2, 6)

    assert [each.producer_id for each in producers.snapshot_and_expire(100)] == [1, 2]
    assert (len(producers), totals.partitions, totals.producers) == (2, 2, 5)

    other.clear()
    assert (totals.partitions, totals.producers) == (1, 2)


def test_half_of_all_sequence_numbers_come_after_any_one() -> None:
    half = MAX_SEQUENCE // 2
    for other in 0, 5, MAX_SEQUENCE:
        found = [comes_after((other + distance) & MAX_SEQUENCE, other) for distance in (-1, 0, 1, half, half + 1)]
        assert found == [False, False, True, True, False]


def test_after_a_restore_a_producer_may_skip_sequence_numbers_once_but_never_go_back() -> None:
    producers = Producers()
    producers.record(7, 0, ProducerBatch(5, 5, 8, 9, 0), 0)
    producers.restored_offset = 10

    assert producers.check(7, 0, 20, 20, 0) is producers.check(7, 1, 20, 20, 0) is None
    with pytest.raises(OutOfOrderSequenceNumber):
        producers.check(7, 0, 4, 4, 0)

    producers.record(7, 0, ProducerBatch(20, 20, 9, 10, 0), 0)
    with pytest.raises(OutOfOrderSequenceNumber):
        producers.check(7, 0, 30, 30, 0)
