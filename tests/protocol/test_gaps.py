"""The arithmetic on offsets with gaps, against plain sets of offsets."""

from itertools import pairwise
from random import Random

from walrusmq.protocol.gaps import count_between, joined, start_of_last

END = 24


def offsets_in(ranges):
    return {offset for first, end in ranges for offset in range(first, end)}


def some_ranges(chance):
    cuts = sorted(chance.sample(range(END + 1), 2 * chance.randrange(4)))
    return list(zip(cuts[::2], cuts[1::2], strict=True))


def test_gaps_are_joined_counted_and_skipped_like_their_offsets():
    for seed in range(300):
        chance = Random(seed)
        one, other = some_ranges(chance), some_ranges(chance)
        gaps = joined(one, other)
        assert offsets_in(gaps) == offsets_in(one) | offsets_in(other)
        assert all(earlier[1] < later[0] for earlier, later in pairwise(gaps))

        used = sorted(set(range(END)) - offsets_in(gaps))
        start, end = chance.randrange(END), chance.randrange(END)
        assert count_between(start, end, gaps) == sum(start <= offset < end for offset in used)
        assert [start_of_last(count + 1, END, gaps) for count in range(len(used))] == used[::-1]
