"""What a chain's facts say about the previous leader."""

from __future__ import annotations

from dataclasses import replace

import pytest

from walrusmq.segments.segment import OpenSegment, SealedSegment, is_taken_over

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
