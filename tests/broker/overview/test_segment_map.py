"""The chains that the overview page draws."""

import pytest

from walrusmq.broker.overview.segment_map import _main_holder
from walrusmq.segments.segment import STORE, SealedSegment


@pytest.mark.parametrize(
    ("holders", "key", "colour"), [((3, 2), "", 2), ((3, 1), "", 3), ((), "key", STORE), ((), "", 2)]
)
def test_each_segment_has_a_colour_even_if_it_was_discarded(holders, key, colour):
    assert _main_holder(SealedSegment(1, 2, 0, 0, 5, 0, -1, -1, holders, stored_key=key)) == colour
