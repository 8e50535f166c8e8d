"""The checks of a batch's header against its partition: the lease, placed batches, clocks and transactions."""

import pytest
from support.segments.segment_stores import NOW_MS, Image, a_partition, a_store, append, batch, read_batches
from support.segments.transactional_log import abort, commit, write

from walrusmq.protocol.errors import (
    InvalidRecord,
    InvalidTimestamp,
    KafkaStorageError,
    NotEnoughReplicas,
    NotLeaderOrFollower,
    OutOfOrderSequenceNumber,
)
from walrusmq.protocol.records.batch import Producer, Record, encode_batch
from walrusmq.protocol.records.header import MAX_SEQUENCE, PLACED, TRANSACTIONAL, pack_place, parse_header
from walrusmq.protocol.records.markers import Marker, encode_marker
from walrusmq.segments.leader.transaction_admission import MARKER, PLACER, Origin, Ticket
from walrusmq.segments.leader.validation import Appended, MayNotPlace
from walrusmq.segments.log_config import Durability, LogConfig, TimestampType
from walrusmq.segments.segment import IN_DOUBT_EPOCH, OpenSegment, OpenTransaction

NEVER = LogConfig(durability=Durability.NEVER)


def placed(*offsets):
    data = bytearray(
        encode_batch([Record(each, NOW_MS, None, b"v") for each in offsets], producer=Producer(-1, -1, PLACED))
    )
    pack_place(data, 0, ~offsets[0], parse_header(data).batch_length, -1)
    return memoryview(data)


def append_transactional(partition, producer, *, adds_partition=False):
    data = bytearray(encode_batch([Record(0, NOW_MS, None, b"v")], producer=producer, flags=TRANSACTIONAL))
    ticket = Ticket(producer.id, producer.epoch, 5, NOW_MS + 1)
    return partition.append(memoryview(data), NOW_MS, origin=Origin("id", adds_partition, ticket))


def with_open(store, transaction):
    return a_partition(store, Image(open=OpenSegment(2, 1, 0, 10, (1,), transactions=(transaction,))), NEVER)


async def test_without_a_lease_nothing_is_written_and_no_batch_overtakes_a_refused_one(store):
    partition = a_partition(store, config=NEVER)
    write(partition, 1, b"open")

    partition.lease.valid_until_s = NOW_MS / 1000
    with pytest.raises(NotLeaderOrFollower, match="until a controller answers"):
        commit(partition, 1)
    with pytest.raises(NotLeaderOrFollower, match="until a controller answers"):
        append(partition, "first", producer=Producer(7, 0, 0))

    partition.lease.valid_until_s += 1
    with pytest.raises(NotLeaderOrFollower, match="an earlier batch was refused"):
        append(partition, "second", producer=Producer(7, 0, 1))
    assert append(partition, "first", producer=Producer(7, 0, 0)).base_offset == 1


async def test_a_placed_batch_needs_the_right_and_must_begin_at_the_end_of_the_log(store):
    partition = a_partition(store, config=NEVER)
    with pytest.raises(MayNotPlace):
        partition.append(placed(0), NOW_MS)

    assert partition.append(placed(0, 4), NOW_MS, origin=PLACER)[:2] == (0, 5)
    assert partition.log.unused_offsets == 3

    for wrong in 0, 4, 6:
        with pytest.raises(OutOfOrderSequenceNumber):
            partition.append(placed(wrong), NOW_MS, origin=PLACER)
    assert partition.append(placed(5), NOW_MS, origin=PLACER)[:2] == (5, 6)


async def test_timestamps_may_also_match_the_frozen_clock_of_the_clients(store):
    frozen_ms = 5_000_000
    store.resources.clients_now_ms = lambda: frozen_ms
    config = LogConfig(durability=Durability.NEVER, timestamp_before_max_ms=10, timestamp_after_max_ms=20)
    partition = a_partition(store, config=config)

    for clock_ms in NOW_MS, frozen_ms:
        for distance_ms in -10, 20:
            append(partition, "in time", timestamps=[clock_ms + distance_ms])
        for distance_ms in -11, 21:
            with pytest.raises(InvalidTimestamp):
                append(partition, "out of time", timestamps=[clock_ms + distance_ms])

    assert partition.log_end_offset == 4


async def test_sequence_numbers_wrap_around_inside_a_batch(store):
    partition = a_partition(store, config=NEVER)

    for _ in range(2):
        assert append(partition, *"abc", producer=Producer(7, 0, MAX_SEQUENCE - 1)).base_offset == 0

    assert append(partition, "d", producer=Producer(7, 0, 1)).base_offset == 3


@pytest.mark.parametrize("producer", [Producer(-1, 0, 0), Producer(0, -1, 0)])
async def test_a_transactional_batch_needs_a_producer_id_and_an_epoch(store, producer):
    partition = a_partition(store, config=NEVER)

    with pytest.raises(InvalidRecord):
        append_transactional(partition, producer)
    assert append_transactional(partition, Producer(0, 0, 0)).base_offset == 0


async def test_an_unknown_producer_begins_at_zero_if_the_coordinator_adds_its_partitions(store):
    partition = a_partition(store, config=NEVER)
    with pytest.raises(OutOfOrderSequenceNumber):
        append_transactional(partition, Producer(1, 0, 1), adds_partition=True)

    append_transactional(partition, Producer(1, 0, 0), adds_partition=True)
    append_transactional(partition, Producer(2, 0, 1))
    commit(partition, 2)
    append_transactional(partition, Producer(2, 0, 2), adds_partition=True)

    assert list(partition.log.transactions.open) == [1, 2]


@pytest.mark.parametrize("epoch", [3, -1])
async def test_a_transaction_continues_although_its_producers_state_is_lost(store, epoch):
    partition = with_open(store, OpenTransaction(7, epoch, 4))

    append_transactional(partition, Producer(7, 3, 20), adds_partition=True)

    assert partition.log.transactions.still_open() == (OpenTransaction(7, 3, 4),)


@pytest.mark.parametrize("outcome", ["abort", "accepted commit"])
async def test_a_transaction_in_doubt_must_end_before_its_producer_continues(store, outcome):
    partition = with_open(store, OpenTransaction(7, IN_DOUBT_EPOCH, 4))
    with pytest.raises(NotEnoughReplicas, match="after a loss"):
        append_transactional(partition, Producer(7, 0, 0))
    with pytest.raises(NotEnoughReplicas, match="after a loss"):
        commit(partition, 7)

    if outcome == "abort":
        abort(partition, 7)
    else:
        partition.log.transactions.accept_commit(7)
        commit(partition, 7)

    with pytest.raises(NotEnoughReplicas, match="an earlier batch was refused"):
        append_transactional(partition, Producer(7, 0, 1))
    assert append_transactional(partition, Producer(7, 0, 0)).base_offset == 11


async def test_no_batch_overtakes_one_that_found_too_many_open_transactions(store, monkeypatch):
    monkeypatch.setattr("walrusmq.segments.leader.validation.MAX_OPEN_TRANSACTIONS", 1)
    partition = with_open(store, OpenTransaction(1, 0, 4))
    with pytest.raises(NotEnoughReplicas, match="open transactions"):
        append_transactional(partition, Producer(2, 0, 0))

    commit(partition, 1)

    with pytest.raises(NotEnoughReplicas, match="an earlier batch was refused"):
        append_transactional(partition, Producer(2, 0, 1))


@pytest.mark.parametrize(
    ("timestamp_type", "timestamp"), [(TimestampType.CREATE_TIME, 5), (TimestampType.LOG_APPEND_TIME, NOW_MS)]
)
async def test_a_marker_is_stamped_like_the_topics_records_and_written_once(store, timestamp_type, timestamp):
    partition = a_partition(store, config=LogConfig(durability=Durability.NEVER, timestamp_type=timestamp_type))
    marker = encode_marker(Marker(7, 0, 0, is_commit=True), 5)

    first, repeat = (partition.append(memoryview(bytearray(marker)), NOW_MS, origin=MARKER) for _ in range(2))

    assert (first, repeat) == (Appended(0, 1, -1, acknowledged=True), Appended(-1, 1, -1, acknowledged=False))
    (stored,) = read_batches(partition, 0)
    assert stored.header.max_timestamp == partition.log.indexes.max_timestamp == timestamp


async def test_a_marker_is_compared_with_the_state_that_a_clean_stop_has_saved(tmp_path):
    marker = encode_marker(Marker(7, 0, 0, is_commit=True), NOW_MS)

    for expected in 0, -1:
        store = a_store(tmp_path)
        appended = a_partition(store).append(memoryview(bytearray(marker)), NOW_MS, origin=MARKER)
        await store.stop()
        assert appended.base_offset == expected


@pytest.mark.parametrize("producer_id", [0, 7])
async def test_no_batch_overtakes_one_whose_partition_could_not_be_loaded(tmp_path, disk, producer_id):
    store = a_store(tmp_path, disk)
    append(a_partition(store), "before the restart")
    await store.stop()

    store = a_store(tmp_path, disk)
    partition = a_partition(store)
    disk.fail("open", path=".log")
    with pytest.raises(KafkaStorageError, match="can't be read"):
        partition.append(memoryview(batch("a", producer=Producer(producer_id, 0, 0))), NOW_MS)
    assert partition.cannot_load

    with pytest.raises(KafkaStorageError, match="an earlier batch was refused"):
        append(partition, "b", producer=Producer(producer_id, 0, 1))
    assert append(partition, "a", producer=Producer(producer_id, 0, 0)).base_offset == 1
    await store.stop()
