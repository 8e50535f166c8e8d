"""The metadata keeps a segment's tails without a gap, and only while they can stand in for the segment."""

from dataclasses import replace
from math import log2

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.metadata.image_check import check_image
from support.metadata.image_commands import Applied, compact, create, register, roll, topic_id

from walrusmq.broker.metadata.commands import (
    FEATURE_LEVEL,
    EndSession,
    ForgetTails,
    MoveLogStart,
    NewTail,
    RecordSnapshot,
    RecordTails,
    RemoveNode,
    SetFeatureLevel,
    SetHolders,
)
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.node_removal import offsets_only_on
from walrusmq.broker.metadata.store_claim import ClaimStore, segment_key, tail_key
from walrusmq.broker.metadata.tails import (
    Tail,
    command_tail,
    count_tails_to_keep,
    cut_to_tails,
    held_from,
    with_aborts_of,
)
from walrusmq.segments.segment import Abort, OpenTransaction, SealedSegment

FOLDER = "cluster-0123456789ab"


def tail(first, end, segment_id=1, index=50, **more):
    """Each record has ten bytes, as in `roll`."""
    key = tail_key(FOLDER, topic_id(1), 0, segment_id, first * 10, index, f"{end}")
    return Tail(segment_id, 0, first * 10, (end - first) * 10, first, end, 5, first, 0, (), (), key)._replace(**more)


def record(*tails):
    return RecordTails(tails=[NewTail(topic_id=topic_id(1), tail=command_tail(each)) for each in tails])


def ranges(applied):
    return [(each.first_offset, each.end_offset) for each in applied.image.partition(topic_id(1), 0).tails]


@pytest.fixture
def applied():
    """Node 2 leads a partition whose open segment has two tails."""
    setup = register(1), register(2), SetFeatureLevel(level=FEATURE_LEVEL), ClaimStore(folder=FOLDER, floor=40)
    second = tail(10, 15, crossing_aborts=(Abort(7, 3, 11),), transactions=(OpenTransaction(8, 0, 12),))
    return Applied(*setup, create(assigned=(2,)), record(tail(0, 10)), record(second))


def test_a_tail_replaces_those_that_it_contains(applied):
    applied.apply(record(tail(10, 20)))
    assert ranges(applied) == [(0, 10), (10, 20)]


@pytest.mark.parametrize(
    "unfit",
    [tail(16, 20), tail(5, 20), tail(10, 12), tail(15, 20, segment_id=2), tail(15, 20, index=39), tail(15, 15)],
    ids=["gap", "overlap", "late", "other segment", "swept", "empty"],
)
def test_a_tail_that_doesnt_fit_is_ignored_and_the_others_count(applied, unfit):
    applied.apply(record(unfit, tail(15, 17)))
    assert ranges(applied) == [(0, 10), (10, 15), (15, 17)]


def test_tails_survive_a_snapshot(applied):
    applied.apply(RecordSnapshot(index=6))
    restored = ClusterImage.restore(applied.image.snapshot())
    assert restored.partition(topic_id(1), 0).tails == applied.image.partition(topic_id(1), 0).tails
    assert restored.store.snapshot_index == 6


def test_a_sealed_segment_keeps_its_tails_until_it_has_an_object(applied):
    applied.apply(roll(applied.image, entries=20))
    applied.apply(record(tail(15, 20)))
    assert ranges(applied) == [(0, 10), (10, 15)]
    assert held_from(applied.image.partition(topic_id(1), 0).tails) == 0
    key = segment_key(FOLDER, topic_id(1), 0, 1, 0, 50, "a")
    applied.apply(SetHolders(topic_id=topic_id(1), segment_id=1, holders=[2], size_bytes=200, stored_key=key))
    assert ranges(applied) == []


def test_no_tail_reaches_past_the_end_of_its_segment(applied):
    applied.apply(roll(applied.image, entries=12))
    assert ranges(applied) == [(0, 10)]


@pytest.mark.parametrize("size_bytes", [0, 190])
def test_tails_never_stand_in_for_a_rewritten_segment(applied, size_bytes):
    applied.apply(roll(applied.image, entries=20))
    applied.apply(compact(1, size_bytes=size_bytes))
    assert ranges(applied) == []


def test_only_the_replacement_of_a_lost_tail_asks_for_a_snapshot(applied):
    assert applied.apply(record(tail(15, 16))) is False
    applied.apply(ForgetTails(topic_id=topic_id(1), lost_key=tail(10, 15).stored_key))
    assert applied.apply(record(tail(10, 16))) is True


def test_the_tails_of_a_removed_node_become_sealed_segments(applied):
    applied.apply(EndSession(node_id=2, incarnation=2))
    applied.apply(RemoveNode(node_id=2, incarnation=2, loses_records=True, heirs=[1]))
    check_image(applied.image)
    partition = applied.image.partition(topic_id(1), 0)
    assert [each.stored_key for each in partition.sealed] == [tail(0, 10).stored_key, tail(10, 15).stored_key]
    assert [each.id for each in (*partition.sealed, partition.open)] == [3, 4, 6]
    assert (partition.tails, partition.open.transactions) == ((), (OpenTransaction(8, 0, 12),))


@pytest.mark.parametrize(("log_start", "kept"), [(9, [10, 15]), (10, [15]), (14, [15]), (15, [])])
def test_a_tail_whose_records_are_all_deleted_becomes_no_segment(applied, log_start, kept):
    applied.apply(MoveLogStart(topic_id=topic_id(1), partition=0, log_start_offset=log_start))
    applied.apply(EndSession(node_id=2, incarnation=2))
    applied.apply(RemoveNode(node_id=2, incarnation=2, loses_records=True, heirs=[1]))

    check_image(applied.image)
    assert [each.end_offset for each in applied.image.partition(topic_id(1), 0).sealed] == kept


@given(st.lists(st.integers(7, 100_000), min_size=1, max_size=300))
def test_a_segment_has_few_tails_and_a_byte_is_uploaded_few_times(counts):
    tails, end, uploaded = [], 0, 0
    for count in counts:
        end += count
        del tails[count_tails_to_keep(tails, end * 10) :]
        tails.append(tail(tails[-1].end_offset if tails else 0, end))
        uploaded += tails[-1].end_offset - tails[-1].first_offset
        assert len(tails) <= log2(end / min(counts)) + 2
    assert uploaded <= end * (log2(end / min(counts)) + 2)


#: The first abort began before the segment, and the second in the first tail. A transaction is open at the end.
TWO_TAILS = (
    tail(100, 110, position=0, max_timestamp=9, abort_count=1, crossing_aborts=(Abort(6, 99, 105),)),
    tail(110, 115, position=100, abort_count=2, crossing_aborts=(Abort(7, 100, 111),))._replace(
        transactions=(OpenTransaction(8, 0, 112),)
    ),
)
SEALED = SealedSegment(1, 1, 0, 100, 120, 200, 30, 118, (1,), abort_count=5, crossing_aborts=(Abort(5, 0, 119),))


def test_a_segment_that_is_cut_to_its_tails_keeps_its_offsets_and_aborts_what_was_open():
    facts = {"size_bytes": 150, "max_timestamp": 9, "max_timestamp_offset": 100, "abort_count": 3}
    aborts = Abort(6, 99, 105), Abort(8, 112, 120)
    assert cut_to_tails(SEALED, TWO_TAILS) == replace(SEALED, crossing_aborts=aborts, **facts)

    covered = replace(SEALED, size_bytes=150)
    assert cut_to_tails(covered, TWO_TAILS) == covered


@pytest.mark.parametrize(
    ("sealed_bytes", "log_bytes", "aborts_open"), [(200, 150, True), (200, 151, False), (150, 9, False)]
)
def test_a_salvage_aborts_the_open_transactions_only_if_all_after_the_tails_is_lost(
    sealed_bytes, log_bytes, aborts_open
):
    salvaged = with_aborts_of(TWO_TAILS, replace(SEALED, size_bytes=sealed_bytes), log_bytes)
    assert [abort.producer_id for abort in salvaged.crossing_aborts] == [6, 7, 5, *[8] * aborts_open]


@pytest.mark.parametrize(
    ("lost", "at_risk", "kept"), [(None, "15 and later", [150]), (1, "10 and later", [100]), (0, "0 and later", [])]
)
def test_a_sealed_segment_of_a_removed_node_goes_to_an_heir_as_far_as_its_tails_reach(applied, lost, at_risk, kept):
    partition = applied.image.partition(topic_id(1), 0)
    if lost is not None:
        applied.apply(ForgetTails(topic_id=topic_id(1), lost_key=partition.tails[lost].stored_key))
    applied.apply(roll(applied.image, entries=20))
    assert list(map(str, offsets_only_on(applied.image, partition, [2]))) == [at_risk]

    applied.apply(roll(applied.image, entries=0, next_leader=1, next_members=[1]))
    assert list(map(str, offsets_only_on(applied.image, partition, [2]))) == [at_risk.replace("and later", "to 19")]

    applied.apply(EndSession(node_id=2, incarnation=2))
    applied.apply(RemoveNode(node_id=2, incarnation=2, heirs=[2, 1], loses_records=True))
    found = [(each.size_bytes, each.end_offset, each.holders, each.version) for each in partition.sealed]
    assert found == [(size_bytes, 20, (1,), 1) for size_bytes in kept]
    check_image(applied.image)
