"""Which stray logs belong to a segment."""

from dataclasses import replace

import pytest

from walrusmq.segments.sealed.gathering import StrayLog, sources_of
from walrusmq.segments.segment import EpochSpan, SealedSegment

SEGMENT = SealedSegment(5, 1, 0, 10, 20, 700, 5, 10, (1,), generation=2)


@pytest.mark.parametrize(
    ("segment_id", "first_offset", "generation", "relations"),
    [
        (4, 9, 3, set()),
        (4, 10, 3, {"overlaps"}),
        (4, 19, 3, {"overlaps"}),
        (4, 20, 3, set()),
        (5, 9, 3, {"overlaps", "includes"}),
        (5, 10, 2, {"overlaps", "includes"}),
        (5, 10, 3, {"overlaps", "includes", "is_rewrite_of"}),
        (5, 11, 3, {"overlaps", "is_rewrite_of"}),
        (6, 0, 3, {"overlaps", "includes"}),
        (6, 19, 3, {"overlaps"}),
        (6, 20, 3, set()),
    ],
)
def test_a_logs_id_says_where_it_ends_and_its_first_offset_where_it_begins(
    segment_id, first_offset, generation, relations
):
    stray = StrayLog(first_offset, generation, segment_id, is_complete=True)

    assert {name for name in ("overlaps", "includes", "is_rewrite_of") if getattr(stray, name)(SEGMENT)} == relations
    assert not stray._replace(is_complete=False).includes(SEGMENT)


def test_a_segment_is_gathered_only_if_it_or_a_stray_log_was_merged():
    own, unrelated = StrayLog(10, 1, 5), StrayLog(20, 1, 6)
    assert sources_of(SEGMENT, [own, unrelated]) == []
    assert sources_of(replace(SEGMENT, epochs=(EpochSpan(0, 10, 20),)), [own, unrelated]) == [own]

    for other in StrayLog(9, 1, 5), StrayLog(10, 1, 6):
        assert sources_of(SEGMENT, [own, other, unrelated]) == [own, other]
