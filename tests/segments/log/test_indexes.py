"""The sparse offset index against a plain list of batches."""

from hypothesis import given
from hypothesis import strategies as st

from walrusmq.segments.log.indexes import INDEX_INTERVAL_BYTES, OffsetIndex, SegmentIndexes, TimeIndex

#: Batches as (entries, bytes), of sizes around the interval.
batches = st.lists(st.tuples(st.integers(1, 50), st.integers(61, 3 * INDEX_INTERVAL_BYTES)), max_size=60)
first_offsets = st.sampled_from([0, 1, 1 << 40])


def index_of(first_offset: int, sizes: list[tuple[int, int]]) -> tuple[OffsetIndex, list[tuple[int, int]]]:
    index = OffsetIndex(first_offset)
    boundaries = []
    offset, position = first_offset, 0
    for entries, size in sizes:
        boundaries.append((offset, position))
        if position >= index.next_position:
            index.add(offset, position)
        offset, position = offset + entries, position + size
    return index, [*boundaries, (offset, position)]


@given(first_offsets, batches)
def test_a_lookup_finds_a_nearby_batch_at_or_before_the_offset(first_offset: int, sizes: list[tuple[int, int]]) -> None:
    index, boundaries = index_of(first_offset, sizes)
    for offset, position in boundaries[:-1]:
        found = index.lookup(offset)
        assert found in boundaries
        assert found[0] <= offset
        between = [other for other in boundaries[:-1] if found[1] < other[1] <= position]
        assert all(other[1] - found[1] < INDEX_INTERVAL_BYTES for other in between), "an entry is missing"


@given(first_offsets, batches, st.integers(0, 200_000))
def test_a_lookup_by_position_finds_the_last_entry_up_to_it(
    first_offset: int, sizes: list[tuple[int, int]], position: int
) -> None:
    index, _ = index_of(first_offset, sizes)
    known = [(first_offset, 0), *zip([first_offset + o for o in index.relative_offsets], index.positions, strict=True)]
    assert index.lookup_position(position) == max(entry for entry in known if entry[1] <= position)


@given(first_offsets, batches, st.data())
def test_a_truncated_index_equals_the_index_of_the_shorter_log(
    first_offset: int, sizes: list[tuple[int, int]], data: st.DataObject
) -> None:
    index, boundaries = index_of(first_offset, sizes)
    kept = data.draw(st.integers(0, len(sizes)))
    index.truncate(boundaries[kept][1])
    expected, _ = index_of(first_offset, sizes[:kept])
    assert list(index.positions) == list(expected.positions)
    assert list(index.relative_offsets) == list(expected.relative_offsets)
    assert index.next_position == expected.next_position


def test_an_empty_index_points_to_the_segments_start() -> None:
    index = OffsetIndex(42)
    assert index.lookup(1000) == index.lookup_position(1 << 40) == (42, 0)
    assert index.size_bytes == len(index) == 0


def test_positions_beyond_four_gigabytes_are_kept() -> None:
    index = OffsetIndex(0)
    index.add(2**32 - 1, 1 << 40)
    assert index.lookup(2**32) == (2**32 - 1, 1 << 40)


times = st.integers(-1, 50)


@given(st.lists(times, max_size=60), times)
def test_a_time_search_never_starts_after_a_matching_batch(timestamps: list[int], wanted: int) -> None:
    indexes = SegmentIndexes(100)
    for number, timestamp in enumerate(timestamps):
        indexes.add_batch(100 + number, number * INDEX_INTERVAL_BYTES, timestamp)
    start = indexes.times.start_for(wanted)
    assert all(timestamp < wanted for timestamp in timestamps[: start - 100])
    assert indexes.offsets.lookup(start)[0] == start, "the offset index knows that batch"
    late = [number for number, timestamp in enumerate(timestamps) if timestamp >= wanted]
    if late:
        assert late[0] - (start - 100) <= 1, "the first late batch is at most one interval behind it"
    assert indexes.max_timestamp == max(timestamps, default=-1)


def test_a_time_search_skips_a_run_of_equal_earlier_timestamps() -> None:
    index = TimeIndex(0)
    for timestamp, offset in [(5, 10), (5, 20), (5, 30), (6, 40)]:
        index.add(timestamp, offset)
    assert index.start_for(5) == 0
    assert index.start_for(6) == 30
    assert index.start_for(7) == 40


def test_a_truncated_time_index_has_no_entries_from_the_cut_on() -> None:
    index = TimeIndex(0)
    for timestamp, offset in [(1, 10), (2, 20), (3, 30)]:
        index.add(timestamp, offset)
    index.truncate(20)
    assert list(index.relative_offsets) == [10]
    assert index.start_for(99) == 10
    assert index.count_before(10) == 0
    assert index.size_bytes == 12
