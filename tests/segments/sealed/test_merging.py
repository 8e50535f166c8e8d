"""Which segments are merged, and what the merged segment's metadata says."""

from dataclasses import replace

from hypothesis import given, settings
from hypothesis import strategies as st

from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.sealed.merging import MAX_MERGED_BYTES, MIN_PIECES, plan_merges
from walrusmq.segments.segment import Abort, SealedSegment, merge_pieces


def chain(sizes):
    return [SealedSegment(at + 1, 1, at // 4, 10 * at, 10 * at + 10, size, 0, 0, (1,)) for at, size in enumerate(sizes)]


def runs(sealed, max_bytes=1 << 30):
    return [(run[0].id, run[-1].id) for run in run_to_end(plan_merges(sealed, max_bytes, lambda _: True))]


def test_a_run_has_sixteen_pieces_of_which_none_is_more_than_half():
    assert runs(chain([10] * 15)) == []
    assert runs(chain([10] * 40)) == [(1, 40)]
    assert runs(chain([160] + [10] * 16)) == [(1, 17)]
    assert runs(chain([161] + [10] * 16)) == [(2, 17)]


def test_a_run_is_limited_by_bytes():
    assert runs(chain([10] * 50), max_bytes=200) == [(1, 20), (21, 40)]
    assert runs(chain([MAX_MERGED_BYTES // 16] * 20)) == [(1, 16)]


def test_no_run_spans_a_jump_an_empty_segment_or_a_lost_abort():
    sealed = chain([10] * 40)
    jumped = [
        replace(each, first_offset=each.first_offset + 2**31, end_offset=each.end_offset + 2**31) for each in sealed
    ]
    assert runs(sealed[:20] + jumped[20:]) == [(1, 20), (21, 40)]
    for changes in ({"size_bytes": 0}, {"crossing_aborts": (Abort(7, 0, 205),)}):
        assert runs([*sealed[:19], replace(sealed[19], **changes), *sealed[20:]]) == [(1, 19), (21, 40)]


def test_a_merged_segment_keeps_the_bounds_of_the_epochs_that_have_batches():
    pieces = chain([10] * 12)
    whole = merge_pieces([merge_pieces(pieces[:6]), *pieces[6:]], epochs={0})
    assert (whole.id, whole.leader_epoch, whole.first_offset, whole.end_offset) == (12, 2, 0, 120)
    assert whole.epochs == ((0, 0, 40), (2, 80, 120))
    assert [whole.epoch_at(offset) for offset in (0, 39, 40, 119)] == [0, 0, 2, 2]


@settings(max_examples=5, deadline=None)
@given(st.lists(st.integers(1, 1000), min_size=1, max_size=8))
def test_a_growing_chain_stays_short_and_is_copied_only_a_few_times(pattern):
    sizes, copied = [], 0
    for size in (added := (pattern * 300)[:300]):
        sizes.append(size)
        for first, last in reversed(runs(chain(sizes))):
            sizes[first - 1 : last] = [total := sum(sizes[first - 1 : last])]
            copied += total
    assert len(sizes) < 2 * MIN_PIECES
    assert copied < 6 * sum(added)
