"""What a chain's facts say about the previous leader."""

from dataclasses import replace

import pytest

from walrusmq.segments.segment import (
    Abort,
    EpochSpan,
    OpenSegment,
    SealedSegment,
    is_taken_over,
    merge_pieces,
    merged_over,
    place_of,
)

FIRST = SealedSegment(1, 1, 0, 0, 10, 700, 5, 0, (1,))
SECOND = SealedSegment(2, 2, 1, 10, 20, 700, 5, 10, (2,))


@pytest.mark.parametrize(
    ("sealed", "opened", "expected"),
    [
        ([], OpenSegment(1, 1, 0, 0, (1,)), False),
        ([FIRST], OpenSegment(2, 1, 0, 10, (1,)), False),
        ([FIRST], OpenSegment(2, 2, 1, 10, (2,)), True),
        ([FIRST], OpenSegment(3, 1, 2, 10, (1,)), True),  # node 2 led segment 2, and got no records
        ([], OpenSegment(3, 1, 2, 20, (1,)), True),  # retention removed all earlier segments
        ([replace(SECOND, leader_epoch=1)], OpenSegment(4, 2, 1, 30, (2,)), False),  # 3 was compacted away
        ([FIRST], OpenSegment(2, 1, 1, 10, (1,)), False),  # the same leader continues after a recovery
    ],
)
def test_a_partition_is_taken_over_from_the_last_leader_even_if_that_one_got_no_records(
    sealed: list[SealedSegment], opened: OpenSegment, expected: bool
) -> None:
    assert is_taken_over(sealed, opened) == expected


@pytest.mark.parametrize(
    ("holders", "members", "epoch", "expected"),
    [((1, 2), (1,), 1, True), ((1,), (1, 2), 1, True), ((1, 2), (1, 2), 0, False)],
)
def test_a_failover_to_the_same_leader_counts_as_a_take_over(holders, members, epoch, expected) -> None:
    assert is_taken_over([replace(FIRST, holders=holders)], OpenSegment(2, 1, epoch, 10, members)) == expected


@pytest.mark.parametrize(("segment_id", "epoch", "expected"), [(1, 5, False), (2, 0, False), (2, 1, True)])
def test_without_a_chain_only_a_later_segment_of_a_later_epoch_was_taken_over(segment_id, epoch, expected) -> None:
    assert is_taken_over([], OpenSegment(segment_id, 1, epoch, 0, (1,))) == expected


def test_a_missing_id_may_lie_only_in_the_merged_segment_that_follows_it() -> None:
    merged = replace(SECOND, id=5, epochs=(EpochSpan(1, 10, 20),))
    sealed = [replace(FIRST, id=2), merged]

    assert [place_of(sealed, each) for each in range(1, 7)] == [None, 0, None, None, 1, None]
    assert [merged_over(sealed, each) for each in range(1, 7)] == [None, None, merged, merged, None, None]


def test_a_merged_segment_lists_only_the_aborts_that_cross_its_own_bounds() -> None:
    earlier, inner, inherited = Abort(1, 9, 12), Abort(2, 10, 29), Abort(3, 25, 30)
    first = replace(SECOND, abort_count=2, crossing_aborts=(earlier,))
    last = replace(SECOND, id=3, first_offset=20, end_offset=30, abort_count=1, crossing_aborts=(inner, inherited))

    merged = merge_pieces([first, last])

    assert (merged.abort_count, merged.crossing_aborts) == (3, (earlier, inherited))
