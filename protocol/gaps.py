"""Arithmetic on offsets that leaves out *gaps*, the ranges of offsets that hold no records.

A restore from a backup skips a huge range of offsets, which must not count as lag. The gaps are the ranges
between a partition's segments, and WalrusMQ tells them to clients that ask.
"""

from collections.abc import Sequence

type Gaps = Sequence[tuple[int, int]]
"""The first offset and the end of each range that lies in no segment of a partition, in order."""


def joined(*lists: Gaps) -> Gaps:
    """Several lists of gaps as one, in order and without overlaps.

    >>> joined([(0, 2), (8, 9)], [(1, 4)])
    [(0, 4), (8, 9)]
    """
    gaps: list[tuple[int, int]] = []
    for first, after in sorted(gap for ranges in lists for gap in ranges):
        if gaps and first <= gaps[-1][1]:
            gaps[-1] = gaps[-1][0], max(gaps[-1][1], after)
        else:
            gaps.append((first, after))
    return gaps


def count_between(start: int, end: int, gaps: Gaps) -> int:
    """How many offsets from ``start`` to ``end`` lie in segments.

    >>> count_between(3, 1002, [(5, 1000)])
    4
    """
    return max(0, end - start) - sum(max(0, min(end, after) - max(start, first)) for first, after in gaps)


def start_of_last(count: int, end: int, gaps: Gaps) -> int:
    """Where the last ``count`` offsets in segments begin. It may be before the partition's start.

    >>> start_of_last(4, 1002, [(5, 1000)])
    3
    """
    start = end - count
    for first, after in reversed(gaps):
        if start < after <= end:
            start -= after - first
    return start
