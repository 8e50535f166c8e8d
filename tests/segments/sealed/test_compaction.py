"""Batch compaction, checked against a simple model."""

import inspect
import random
from collections import Counter
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from walrusmq.protocol.records.batch import Producer, Record, decode_batch, encode_batch
from walrusmq.protocol.records.compression import MAX_UNPACKED_BYTES, Codec
from walrusmq.protocol.records.header import TRANSACTIONAL, parse_header, set_log_append_time
from walrusmq.protocol.records.markers import Marker, encode_marker
from walrusmq.protocol.records.record_bytes import pack
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.log_config import FOREVER
from walrusmq.segments.sealed import compaction
from walrusmq.segments.sealed.compaction import (
    HASH_BYTES,
    CompactionRules,
    NewestOffsets,
    Outcomes,
    compact_batches,
    plan_cleaning,
)
from walrusmq.segments.segment import Abort, SealedSegment

NOW_MS = 1_000_000
RETENTION_MS = 500

KEYS = st.sampled_from([b"a", b"b", b"c", b"d"])
VALUES = st.none() | st.binary(max_size=4)
BATCHES = st.lists(st.lists(st.tuples(KEYS, VALUES), min_size=1, max_size=5), min_size=1, max_size=12)


def batches_of(logs: list[list[tuple[bytes | None, bytes | None]]], codec: Codec = Codec.NONE) -> list[bytes]:
    """A batch for each list of keys and values, by producer 7, at consecutive offsets."""
    batches, offset = [], 0
    for entries in logs:
        records = [Record(offset + at, 10 + offset + at, key, value) for at, (key, value) in enumerate(entries)]
        batches.append(encode_batch(records, codec=codec, producer=Producer(7, 0, offset), leader_epoch=3))
        offset += len(entries)
    return batches


def tombstone_at(timestamp: int) -> bytes:
    return encode_batch([Record(0, timestamp, b"a", None)])


def rules(now_ms: int = NOW_MS, **producer_ends: int) -> CompactionRules:
    return CompactionRules(now_ms, RETENTION_MS, {int(name[1:]): end for name, end in producer_ends.items()})


def noted(batches: list[bytes], newest: NewestOffsets | None = None) -> NewestOffsets:
    newest = newest or NewestOffsets()
    for batch in batches:
        header = decode_batch(batch).header
        if not newest.has_room_for(header):
            break
        newest.add_keys(header, batch)
    newest.settle()
    return newest


def compact(
    batches: list[bytes], newest: NewestOffsets | None = None, by: CompactionRules | None = None
) -> list[bytes]:
    last_offset = decode_batch(batches[-1]).header.last_offset
    kept = list(compact_batches(batches, newest or noted(batches), by or rules(), last_offset))
    assert all(each.header == decode_batch(each.data).header for each in kept)
    assert all((each.data in batches) == each.is_as_it_was for each in kept)
    return [bytes(each.data) for each in kept]


def compact_bytes(batches: list[bytes]) -> list[bytes]:
    """As `compact`, for batches that can't be decoded."""
    newest = NewestOffsets()
    for batch in batches:
        newest.add_keys(parse_header(batch), batch)
    newest.settle()
    return [
        bytes(each.data) for each in compact_batches(batches, newest, rules(), parse_header(batches[-1]).last_offset)
    ]


def records_of(batches: list[bytes]) -> list[Record]:
    return [record for batch in batches for record in decode_batch(batch).records]


@given(BATCHES, st.sampled_from([Codec.NONE, Codec.GZIP]))
def test_only_the_last_value_of_each_key_is_kept(
    logs: list[list[tuple[bytes | None, bytes | None]]], codec: Codec
) -> None:
    batches = batches_of(logs, codec)
    newest = {record.key: record for record in records_of(batches)}
    assert records_of(compact(batches)) == sorted(newest.values(), key=lambda record: record.offset)


@given(BATCHES, st.integers(1, 4))
def test_several_rounds_with_a_small_key_limit_keep_exactly_the_last_values(
    logs: list[list[tuple[bytes | None, bytes | None]]], max_keys: int
) -> None:
    batches = dirty = batches_of(logs)
    before = records_of(batches)
    last = {record.key: record for record in before}
    while dirty:
        newest = noted(dirty, NewestOffsets(max_keys))
        covered = [batch for batch in dirty if parse_header(batch).base_offset < newest.end_offset]
        assert len(covered) == 1 or 0 < len({record.key for record in records_of(covered)}) <= max_keys
        batches, dirty = compact(batches, newest), dirty[len(covered) :]
        kept = records_of(batches)
        assert {record.key: record for record in kept} == last
        assert [record for record in kept if record.offset >= newest.end_offset] == before[newest.end_offset :]
    assert records_of(batches) == sorted(last.values(), key=lambda record: record.offset)


@given(BATCHES, BATCHES)
def test_incremental_compaction_equals_full_compaction(
    before: list[list[tuple[bytes | None, bytes | None]]], since: list[list[tuple[bytes | None, bytes | None]]]
) -> None:
    batches = batches_of(before + since)
    once = compact(batches[: len(before)])
    new = batches[len(before) :]
    assert records_of(compact(once + new, noted(new))) == records_of(compact(batches))


@given(BATCHES)
def test_batches_keep_their_offsets_and_producer_and_compacting_again_changes_nothing(
    logs: list[list[tuple[bytes | None, bytes | None]]],
) -> None:
    batches = batches_of(logs)
    headers = {decode_batch(batch).header.base_offset: decode_batch(batch).header for batch in batches}
    once = compact(batches)
    for batch in once:
        header = decode_batch(batch).header
        before = headers[header.base_offset]
        assert header.last_offset == before.last_offset
        assert header.partition_leader_epoch == before.partition_leader_epoch
        assert (header.producer_id, header.producer_epoch) == (before.producer_id, before.producer_epoch)
        assert (header.base_sequence, header.last_sequence) == (before.base_sequence, before.last_sequence)
    assert decode_batch(once[-1]).header.last_offset == decode_batch(batches[-1]).header.last_offset
    assert compact(once) == once


def test_a_tombstone_is_removed_when_its_retention_expires() -> None:
    batches = batches_of([[(b"a", b"1"), (b"b", b"2")], [(b"a", None)], [(b"c", b"3")]])
    once = compact(batches)
    assert [(record.offset, record.value) for record in records_of(once)] == [(1, b"2"), (2, None), (3, b"3")]
    assert decode_batch(once[1]).header.delete_horizon_ms == NOW_MS + RETENTION_MS
    assert records_of(once)[1].timestamp == 12, "its own time is no other for that"
    assert compact(once, by=rules(NOW_MS + RETENTION_MS - 1)) == once
    assert [record.offset for record in records_of(compact(once, by=rules(NOW_MS + RETENTION_MS)))] == [1, 3]


@pytest.mark.parametrize("is_marker", [False, True])
def test_a_clock_that_was_behind_shortens_no_tombstones_retention(is_marker: bool) -> None:
    first = encode_marker(Marker(7, 0, 1, is_commit=True), NOW_MS) if is_marker else tombstone_at(NOW_MS)
    once = compact([bytes(first), encode_batch([Record(1, NOW_MS, b"b", b"1")])], by=rules(0))
    assert compact(once, by=rules(NOW_MS + RETENTION_MS - 1)) == once
    assert compact(once, by=rules(NOW_MS + RETENTION_MS)) == once[1:]
    if not is_marker:
        assert next(compact_batches(once, noted(once), rules(), 1)).expiry_ms == NOW_MS + RETENTION_MS


def test_a_tombstone_from_the_future_stays_no_longer_than_any_other() -> None:
    once = compact([tombstone_at(2 * NOW_MS)])
    assert records_of(once)
    assert not records_of(compact(once, by=rules(NOW_MS + RETENTION_MS)))


def test_a_retained_tombstone_removes_earlier_values_of_its_key() -> None:
    once = compact(batches_of([[(b"a", b"1")], [(b"a", None)]]))
    assert [(record.offset, record.value) for record in records_of(once)] == [(1, None)]


def test_a_producers_last_batch_is_kept_even_when_empty() -> None:
    batches = batches_of([[(b"a", b"1")], [(b"a", b"2")], [(b"a", b"3")]])
    kept = [decode_batch(batch) for batch in compact(batches, by=rules(p7=1))]
    assert [(batch.header.base_offset, len(batch.records)) for batch in kept] == [(1, 0), (2, 1)]
    assert kept[0].header.base_sequence == 1
    assert kept[0].header.max_timestamp == 11


def test_a_segments_last_batch_is_kept_even_when_empty() -> None:
    first, second = batches_of([[(b"a", b"1")], [(b"a", b"2")]])
    newest = noted([first, second])
    (empty,) = compact([first], newest)
    assert decode_batch(empty).header.last_offset == 0
    assert decode_batch(empty).records == []


def forged(record: bytes, offset: int) -> bytes:
    """A batch of one raw record, which may be malformed."""
    header = parse_header(encode_batch([Record(offset, 10, b"a", b"")]))
    return bytes(pack(header, record, Codec.ZSTD))


@pytest.mark.parametrize(
    "record",
    [b"\x0e\0\0\x0a\2a\1\0", b"\x0e\0\0\5\2a\1\0", b"\x7e\0\0\0\2a\1\0", bytes(MAX_UNPACKED_BYTES + 1)],
    ids=["numbered 5", "numbered -3", "cut", "endless"],
)
def test_an_unreadable_batch_is_kept_and_supersedes_nothing(record: bytes) -> None:
    first, last = batches_of([[(b"a", b"1")], [(b"a", b"2")], [(b"b", b"3")]])[::2]
    bad = forged(record, 1)
    assert compact_bytes([first, bad, last]) == [first, bad, last]


def test_a_record_without_a_key_is_removed() -> None:
    assert [record.offset for record in records_of(compact(batches_of([[(None, b"1"), (b"a", b"2")]])))] == [1]


@pytest.mark.parametrize("size", [HASH_BYTES - 1, HASH_BYTES, HASH_BYTES + 1])
def test_keys_that_are_long_enough_to_be_hashed_replace_each_other_too(size: int) -> None:
    one, other = bytes(size), b"x" * size
    batches = batches_of([[(one, b"1"), (other, b"2"), (one, b"3")]])
    assert [record.value for record in records_of(compact(batches))] == [b"2", b"3"]


def test_a_round_takes_the_segments_between_the_cleaned_offset_and_the_first_young_record() -> None:
    times = [0, 0, 0, NOW_MS - 50, NOW_MS - 49, 0]
    chain = [SealedSegment(at + 1, 1, 0, 10 * at, 10 * at + 10, 5, time, 0, (1,)) for at, time in enumerate(times)]

    def planned(*arguments):
        return run_to_end(plan_cleaning(*arguments))

    assert planned(chain, 20, NOW_MS, 50) == (chain[2:4], 0.5)
    assert planned(chain, 30, 0, 0) == (chain[3:], 0.5), "without a lag, records from the future count too"
    assert planned(chain, 60, NOW_MS, 0) == planned([], 0, NOW_MS, 0) == ([], 0.0)


def in_transaction(offset: int, key: bytes) -> bytes:
    return encode_batch([Record(offset, 10, key, b"")], producer=Producer(7, 0, offset), flags=TRANSACTIONAL)


def marker_at(offset: int) -> bytes:
    return offset.to_bytes(8) + encode_marker(Marker(7, 0, offset, is_commit=True), 10)[8:]


def test_only_transactional_batches_between_an_aborts_offsets_are_aborted() -> None:
    outcomes = Outcomes()
    outcomes.enter([Abort(7, 2, 4), Abort(7, 7, 8)])
    aborted = [at for at in (1, 2, 3, 5, 6, 7, 9) if outcomes.is_aborted(parse_header(in_transaction(at, b"a")))]
    assert aborted == [2, 3, 7]
    assert not outcomes.is_aborted(parse_header(encode_batch([Record(3, 10, b"a", b"")], producer=Producer(7, 0, 3))))


def test_a_marker_outlasts_its_records_by_the_delete_retention_and_a_producers_last_one_stays() -> None:
    def offsets(batches: list[bytes]) -> list[int]:
        return [parse_header(batch).base_offset for batch in batches]

    last = encode_batch([Record(4, 10, b"a", b"")])
    once = compact([in_transaction(0, b"b"), marker_at(1), in_transaction(2, b"a"), marker_at(3), last])
    assert offsets(once) == [0, 1, 3, 4]
    assert compact(once, by=rules(NOW_MS + RETENTION_MS - 1)) == once
    later = rules(NOW_MS + RETENTION_MS)
    assert offsets(compact(once, by=later)) == [0, 1, 4]
    assert compact(once, by=replace(later, last_markers={3})) == once


def test_producer_id_0_keeps_its_last_batch_too() -> None:
    header = parse_header(encode_batch([Record(5, 10, b"a", b"")], producer=Producer(0, 0, 0)))
    assert rules(p0=5).is_producers_end(header)


def test_an_aborted_batch_goes_and_an_empty_key_stays() -> None:
    batches, outcomes = [in_transaction(0, b"a"), encode_batch([Record(1, 10, b"", b"value")])], Outcomes()
    outcomes.enter([Abort(7, 0, 2)])
    assert [each.data for each in compact_batches(batches, noted(batches), rules(), 1, outcomes=outcomes)] == batches[
        1:
    ]


def test_a_batch_that_loses_records_stays_in_its_transaction_and_gets_the_time_of_those_left() -> None:
    records = [Record(0, 10, b"a", b"1"), Record(1, 20, b"b", b"2"), Record(2, 30, b"c", b"3")]
    batch = bytearray(encode_batch(records, producer=Producer(7, 0, 0), flags=TRANSACTIONAL))
    later = encode_batch([Record(3, 40, b"c", b"4")])
    header = parse_header(compact([bytes(batch), later])[0])
    assert (header.record_count, header.is_transactional, header.max_timestamp) == (2, True, 20)
    set_log_append_time(memoryview(batch), 99)
    assert [record.timestamp for record in records_of(compact([bytes(batch), later]))] == [99, 99, 40]


def test_a_tombstone_keeps_its_horizon_when_its_batch_loses_other_records() -> None:
    first, later = batches_of([[(b"a", None), (b"b", b"1")], [(b"b", b"2")]])
    again = compact([*compact([first]), later], by=rules(NOW_MS + 1))
    assert parse_header(again[0]).delete_horizon_ms == NOW_MS + RETENTION_MS


def test_the_first_batch_behind_the_noted_ones_is_left_as_it_is() -> None:
    batches = batches_of([[(b"a", b"1")], [(b"b", None)]])
    assert compact(batches, noted(batches[:1])) == batches


def test_the_record_at_offset_0_stays_if_its_key_does_not_come_again() -> None:
    batches = batches_of([[(b"a", b"1")], [(b"b", b"2")]])
    assert compact(batches, noted(batches[1:])) == batches


def test_a_last_batch_without_keys_is_emptied_once_and_then_counts_as_unchanged() -> None:
    once = compact(batches_of([[(b"a", b"1")], [(None, b"2")]]))
    assert [parse_header(each).record_count for each in once] == [1, 0]
    assert compact(once) == once


def irregular_batches(chance: random.Random) -> list[bytes]:
    keys = [chance.randbytes(chance.choice((0, 16, 36, 46, 47, 48))) for _ in range(chance.choice((9, 200, 2000)))]
    batches, offset = [], 0
    for _ in range(6):
        odd_keys = chance.choice(([], [], [None] * 9, [b"x" * 64]))
        step = chance.choice((1, 1, 1, 2))
        records = []
        for key in chance.choices(keys + odd_keys, k=chance.choice((1, 7, 8, 100, 300))):
            value = chance.choice((None, b"", b"v", b"v" * 300))
            records.append(Record(offset, 100 + chance.randrange(50), key, value))
            offset += step
        batches.append(encode_batch(records, codec=chance.choice((Codec.NONE, Codec.LZ4))))
    return batches


@pytest.mark.parametrize("seed", range(8))
def test_skimmed_and_sharded_keys_give_the_same_bytes_as_walking_each_record(seed: int, monkeypatch) -> None:
    batches = irregular_batches(random.Random(seed))

    def rounds() -> list[list[bytes]]:
        first = compact(batches)
        return [first, compact(first, by=rules(NOW_MS + RETENTION_MS)), compact(batches, noted(batches[2:5]))]

    with monkeypatch.context() as slowly:
        slowly.setattr(compaction, "skim", lambda *_: None)
        expected = rounds()
    assert rounds() == expected
    monkeypatch.setattr(compaction, "MAX_UNSHARDED_KEYS", 5)
    assert rounds() == expected

    newest = {record.key: record for record in records_of(batches) if record.key is not None}
    assert records_of(expected[0]) == sorted(newest.values(), key=lambda record: record.offset)
    for batch in map(decode_batch, expected[0][:-1]):
        assert not batch.records or batch.header.max_timestamp == max(each.timestamp for each in batch.records)


def test_the_survivors_are_known_only_for_long_batches_that_were_skimmed() -> None:
    entries = [(b"%d" % number, b"v") for number in range(8)]
    batches = batches_of([[*entries, (None, b"v")], entries, entries[1:]])
    newest = noted(batches)
    assert [newest.survivors(parse_header(batch)) for batch in batches] == [None, [0], None]


@pytest.mark.parametrize(("count", "steps"), [(10, 1), (11, compaction.KEY_SHARDS)])
def test_many_keys_are_counted_once_and_freed_in_steps(count: int, steps: int, monkeypatch) -> None:
    monkeypatch.setattr(compaction, "MAX_UNSHARDED_KEYS", 10)
    batches = batches_of([[(b"%d" % number, b"v") for number in range(count)]] * 3)
    newest = noted(batches, NewestOffsets(2 * count))
    assert newest.end_offset == 3 * count
    assert not newest.has_room_for(parse_header(batches[0])._replace(record_count=count + 1))
    assert len(list(iter(newest.release_some, False))) == steps - 1


def test_one_step_frees_a_limited_number_of_keys() -> None:
    newest = noted(batches_of([[(b"%d" % number, b"v") for number in range(compaction.KEYS_PER_STEP + 1)]]))
    assert [newest.release_some(), newest.release_some()] == [True, False]


def test_a_malformed_marker_stays_as_it_is() -> None:
    header = parse_header(encode_marker(Marker(7, 0, 0, True), 5))
    marker = bytes(pack(header, b"\x7e" * 9, Codec.NONE))
    assert compact_bytes([marker]) == [marker]


def distinct_keys(count: int) -> list[tuple[bytes | None, bytes | None]]:
    return [(b"%d" % number, b"v") for number in range(count)]


def test_a_batch_that_unpacks_beyond_its_limit_takes_the_room_of_one_key() -> None:
    batches = batches_of([[(b"a", bytes(100))]] * 3, Codec.GZIP)
    newest = NewestOffsets(2)

    for batch, has_room in zip(batches, [True, False], strict=False):
        newest.add_keys(parse_header(batch), batch, 99)
        assert newest.has_room_for(parse_header(batches[2])) == has_room
    assert newest.unread == 2


def test_the_key_of_a_marker_supersedes_no_record() -> None:
    marker = encode_marker(Marker(7, 0, 0, True), 5)
    (record,) = decode_batch(marker).records
    newest = noted([(9).to_bytes(8) + marker[8:]])

    assert newest.is_newest(record.key, 0)
    assert (newest.start_offset, newest.end_offset) == (9, 10)


def test_no_key_is_mistaken_for_the_hash_of_another() -> None:
    long = b"x" * 100
    batches = batches_of([[(long, b"1"), (compaction._hash(long), b"2")]])
    assert compact(batches) == batches


def test_no_more_skimmed_batches_are_remembered_than_keys() -> None:
    batches = batches_of([[(b"a", b"v")] * 8] * 10)
    newest = noted(batches, NewestOffsets(9))
    assert [newest.survivors(parse_header(batch)) for batch in batches] == [[]] * 9 + [None]


def test_each_long_step_of_the_first_pass_has_pauses(monkeypatch) -> None:
    monkeypatch.setattr(compaction, "MAX_UNSHARDED_KEYS", 1000)
    (batch,) = batches_of([distinct_keys(1024)])
    newest = NewestOffsets()
    callers = Counter()

    def pause() -> None:
        callers[inspect.currentframe().f_back.f_code.co_name] += 1

    newest.add_keys(parse_header(batch), batch, pause=pause)
    newest.settle(pause=pause)
    assert callers == {"skim": 5, "add_keys": 4, "_store": 4, "_sort_offsets": 4}


def test_the_offsets_of_a_long_stretch_are_sorted_in_few_buckets() -> None:
    first = 10**12
    newest = NewestOffsets()
    deltas = 0, 600, 1200, 1_000_000, 1_000_600, 1_001_200
    batch = encode_batch([Record(first + delta, 0, b"%d" % delta, b"") for delta in deltas])
    newest.add_keys(parse_header(batch), batch)

    pauses = []
    newest.settle(pause=lambda: pauses.append(None))
    assert len(pauses) == 1 + 4


def test_the_survivors_of_a_skimmed_batch_are_not_looked_up_again(monkeypatch) -> None:
    monkeypatch.delattr(NewestOffsets, "is_newest")
    batches = batches_of([distinct_keys(9), distinct_keys(8)])
    assert [record.offset for record in records_of(compact(batches))] == list(range(8, 17))


def test_exactly_the_noted_batches_are_known() -> None:
    batches = batches_of([distinct_keys(1)] * 4)
    newest = noted(batches[1:3])
    assert [newest.knows_all_of(parse_header(batch)) for batch in batches] == [False, True, True, False]


@pytest.mark.parametrize("size", [HASH_BYTES - 1, HASH_BYTES, HASH_BYTES + 1])
def test_no_key_is_mistaken_for_an_unreadable_batch(size: int) -> None:
    first, second = batches_of([[(b"a", b"1")], [(bytes(size), b"2")]])
    batches = [bytes(pack(parse_header(first), b"\x7e" * 9, Codec.NONE)), second]
    assert compact_bytes(batches) == batches


@pytest.mark.parametrize(
    ("later_key", "may_expire", "expiry_ms"),
    [(b"c", True, NOW_MS + RETENTION_MS), (b"c", False, FOREVER), (b"a", True, FOREVER)],
)
def test_only_a_tombstone_that_can_expire_asks_for_another_round(later_key, may_expire, expiry_ms) -> None:
    first, second = batches_of([[(b"a", None), (b"b", b"1")], [(later_key, b"2")]])
    batches = [*compact([first]), second]

    kept = compact_batches(batches, noted(batches), CompactionRules(NOW_MS, RETENTION_MS, {}, may_expire=may_expire), 2)
    assert [batch.expiry_ms for batch in kept] == [expiry_ms, FOREVER]
