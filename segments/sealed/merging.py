"""Chooses the runs of small, compacted neighbours that are merged into one segment. No I/O.

Each segment costs memory, files and an object, however small it is. The segments of a run are its *pieces*.
"""

from collections.abc import Callable, Sequence

from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.segment import SealedSegment

MIN_PIECES = 16
"""Shorter runs wait, so that a record is copied only a few times in its life."""
MAX_PIECES = 1000
"""Limits the size of the merge command."""
MAX_MERGED_BYTES = 16 << 20
"""One changed key makes compaction rewrite and copy the whole result."""
MAX_EPOCHS = 1000
"""The metadata lists a merged segment's leader epochs."""
MAX_OFFSETS = 2**31
"""The indexes have relative offsets. A restore or an unclean election skips at least this many, so no run spans one."""


def plan_merges(
    sealed: Sequence[SealedSegment], max_bytes: int, may_merge: Callable[[SealedSegment], bool]
) -> Steps[list[list[SealedSegment]]]:
    """Find the runs to merge, oldest first. A run's largest piece has at most half of its bytes."""
    runs = []
    start = 0
    while len(sealed) - start >= MIN_PIECES:
        count = _run_length(sealed[start : start + MAX_PIECES], min(max_bytes, MAX_MERGED_BYTES), may_merge)
        if count:
            runs.append(list(sealed[start : start + count]))
        start += count or 1
        yield
    return runs


def _run_length(sealed: Sequence[SealedSegment], max_bytes: int, may_merge: Callable[[SealedSegment], bool]) -> int:
    """How many segments the longest run has that begins with the first. 0 if there is none."""
    length = size_bytes = largest_bytes = 0
    epochs: set[int] = set()
    for count, segment in enumerate(sealed, 1):
        size_bytes += segment.size_bytes
        largest_bytes = max(largest_bytes, segment.size_bytes)
        epochs.update(span.epoch for span in segment.spans)
        if (
            size_bytes > max_bytes
            or len(epochs) > MAX_EPOCHS
            or segment.end_offset - sealed[0].first_offset > MAX_OFFSETS
        ):
            break

        # The aborts that a segment has inherited from a lost one have no marker that a merged log could keep.
        has_inherited = any(abort.marker_offset >= segment.end_offset for abort in segment.crossing_aborts)
        if not segment.size_bytes or has_inherited or not may_merge(segment):
            break

        if count >= MIN_PIECES and 2 * largest_bytes <= size_bytes:
            length = count
    return length
