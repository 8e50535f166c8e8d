"""A rollover's gap is the longest pause near it. Distant pauses and the order of the input don't matter."""

from benchmarks.rollovers import SEGMENT_ENTRIES, longest_gaps


def test_the_longest_gap_near_each_rollover_counts() -> None:
    times = [float(number) for number in range(10 * SEGMENT_ENTRIES)]
    first, second = 3 * SEGMENT_ENTRIES, 7 * SEGMENT_ENTRIES
    for place, pause_s in ((first + 5, 10.0), (second - 5, 20.0), (5 * SEGMENT_ENTRIES, 90.0)):
        times = [at_s + pause_s * (number >= place) for number, at_s in enumerate(times)]
    acknowledged = [(at_s, offset) for offset, at_s in enumerate(times)]
    assert longest_gaps(acknowledged[::-1], [first, second]) == [11.0, 21.0]
