"""Which offsets an abort returns to after seeks and commits, against a plain set of the skipped ones."""

from itertools import combinations, product

from walrusmq.client.consumer.positions import Uncommitted

OFFSETS = range(7)
STATES = [
    Uncommitted(1, tuple(range(*edges[at : at + 2]) for at in range(0, count, 2)))
    for count in (0, 2, 4)
    for edges in combinations(OFFSETS[2:], count)
]


def ranges_of(offsets):
    starts = sorted(each for each in offsets if each - 1 not in offsets)
    stops = sorted(each + 1 for each in offsets if each + 1 not in offsets)
    return tuple(map(range, starts, stops, strict=False))


def test_a_seek_forward_skips_the_offsets_between_and_a_seek_back_cancels_later_skips():
    for state, origin, offset in product(STATES, OFFSETS[1:], OFFSETS):
        skipped = {each for span in state.skipped for each in span}
        later = {each for span in state.skipped if span.start > offset for each in span}
        earlier = {each for each in skipped if each < offset}

        if offset < state.start:
            expected = unreturned = (offset, ())
        elif offset < origin:
            expected = unreturned = (state.start, ranges_of(earlier))
        else:
            expected = (state.start, ranges_of(earlier | later | set(range(origin, offset))))
            unreturned = (offset, ranges_of(later))
        assert (state.after_seek(origin, offset, 1), state.after_seek(origin, offset, 0)) == (expected, unreturned)


def test_a_commit_moves_the_start_past_a_skip_that_it_has_reached():
    for state, offset in product(STATES, OFFSETS):
        skipped = {each for span in state.skipped for each in span}
        start = min(set(range(offset, 9)) - skipped)
        assert state.after_commit(offset) == (start, ranges_of({each for each in skipped if each > start}))
