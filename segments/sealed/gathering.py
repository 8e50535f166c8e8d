"""Rebuilds segments from logs that have other bounds, because a merge lies between the metadata and the files.

After a backup is put back, the folder may have the pieces of a segment that the metadata knows as merged, or a merged
log whose pieces the metadata still lists. A log's name says only where it ends. So batches are chosen by their offsets,
from all *stray* logs, which are those that the metadata doesn't list. All calls run on a thread, and may raise OSError.
"""

import heapq
import logging
from collections import deque
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing
from functools import partial
from typing import NamedTuple

from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import read_whole
from walrusmq.segments.log.gaps import Gaps, decode_any_gaps
from walrusmq.segments.log.partition_folder import CHECKPOINT, GAPS, LOG, PartitionFolder
from walrusmq.segments.log.scanner import LogPlace
from walrusmq.segments.sealed.compacted_files import intact_batches, read_readable, write_salvaged
from walrusmq.segments.sealed.compaction import RetainedBatch
from walrusmq.segments.sealed.replica_files import first_offsets_in
from walrusmq.segments.segment import NO_TIMESTAMP, EpochSpan, OpenSegment, SealedSegment, extend_spans, span_at

logger = logging.getLogger("walrusmq.segments")


class StrayLog(NamedTuple):
    """A log, and where it begins."""

    first_offset: int
    generation: int
    segment_id: int
    gaps: Gaps | None = None
    """If these are known, `first_offset` is the segment's, and not just that of its first batch."""
    is_complete: bool = False
    """Whether the log is known to have its full size."""

    def overlaps(self, segment: SealedSegment) -> bool:
        if self.segment_id < segment.id:
            return segment.first_offset <= self.first_offset < segment.end_offset
        return self.first_offset < segment.end_offset

    def is_rewrite_of(self, segment: SealedSegment) -> bool:
        """Whether this is a later generation with the segment's bounds. An interrupted salvage leaves such a log."""
        has_bounds = self.segment_id == segment.id and self.first_offset >= segment.first_offset
        return has_bounds and self.generation > segment.generation

    def includes(self, segment: SealedSegment) -> bool:
        """Whether this is a complete log of the segment, or of a merged segment of which it is a piece."""
        return self.is_complete and self.first_offset <= segment.first_offset and self.segment_id >= segment.id


def stray_logs(files: Files, folder: PartitionFolder, logs: Iterable[tuple[int, int]]) -> list[StrayLog]:
    """Describe these logs (id, generation), except those that don't begin with an intact batch."""
    found = []
    for segment_id, generation in logs:
        path = folder.file(segment_id, LOG, generation)
        data = read_whole(files, folder.file(segment_id, GAPS, generation)) if generation else None
        if (known := decode_any_gaps(data or b"")) is not None and (size := files.size_of(path)):
            gaps, first_offset, full_size = known
            found.append(StrayLog(first_offset, generation, segment_id, gaps, size == full_size))
        elif offsets := first_offsets_in(files, path):
            found.append(StrayLog(min(offsets), generation, segment_id))
    return found


def sources_of(segment: SealedSegment, strays: Iterable[StrayLog]) -> list[StrayLog]:
    """The logs to gather a segment from. None are needed if it has no logs but other generations of itself."""
    found = [stray for stray in strays if stray.overlaps(segment)]
    has_other_bounds = any(
        stray.segment_id != segment.id or stray.first_offset < segment.first_offset for stray in found
    )
    return found if segment.epochs or has_other_bounds else []


def gather(
    files: Files, folder: PartitionFolder, wanted: Iterable[tuple[SealedSegment, int]], sources: Sequence[StrayLog]
) -> list[SealedSegment]:
    """Write the given generation of each segment, oldest first, in one pass over the sources.

    Returns their metadata. A size of 0 means that the sources have nothing of that segment.
    """
    with closing(_in_order(files, folder, sources)) as batches:
        upcoming = next(batches, None)

        def batches_of(segment: SealedSegment) -> Iterator[RetainedBatch]:
            nonlocal upcoming
            next_offset = segment.first_offset
            while upcoming is not None and upcoming.header.base_offset < segment.end_offset:
                kept = upcoming
                upcoming = next(batches, None)
                if kept.header.base_offset >= next_offset and _belongs(kept, segment):
                    next_offset = kept.header.last_offset + 1
                    yield kept

        dated_by = folder.file(sources[-1].segment_id, LOG, sources[-1].generation)
        return [
            write_salvaged(
                files=files,
                folder=folder,
                segment=segment,
                generation=generation,
                batches=batches_of(segment),
                aborts=None,
                dated_by=dated_by,
            )
            for segment, generation in wanted
        ]


def split_later_logs(files: Files, folder: PartitionFolder, opened: OpenSegment, strays: Sequence[StrayLog]) -> None:
    """Rewrite the merged logs that are newer than the metadata, so that each can be sealed as an ordinary segment.

    Afterwards each log from the open segment on has one epoch, and none overlaps another. The caller must have gathered
    the sealed segments. An interrupted call can be repeated.
    """
    previous_id = opened.id - 1
    generation = max(stray.generation for stray in strays) + 1
    for group in _overlapping(files, folder, strays):
        last_id = group[-1].segment_id
        spans = _spans(files, folder, group, opened.first_offset)
        # Each epoch had a piece of its own, so the ids suffice, unless an upgrade or a restore has renumbered epochs.
        if (surplus := len(spans) - (last_id - previous_id)) > 0:
            spans[: surplus + 1] = [spans[surplus]._replace(first_offset=spans[0].first_offset)]
        previous_id = last_id

        is_one_segment = all(
            stray.segment_id == last_id and stray.first_offset >= opened.first_offset for stray in group
        )
        if is_one_segment and len(spans) == 1:
            continue

        segments = [
            SealedSegment(
                id=segment_id,
                leader=opened.leader,
                leader_epoch=epoch,
                first_offset=first,
                end_offset=end,
                size_bytes=0,
                max_timestamp=NO_TIMESTAMP,
                max_timestamp_offset=NO_TIMESTAMP,
                holders=opened.members,
            )
            for segment_id, (epoch, first, end) in enumerate(spans, last_id - len(spans) + 1)
        ]
        gather(files, folder, [(segment, generation) for segment in segments], group)

        for stray in group:
            folder.remove_file(stray.segment_id, CHECKPOINT)
            folder.remove_log(stray.segment_id, stray.generation)
        folder.sync()


def _overlapping(files: Files, folder: PartitionFolder, strays: Iterable[StrayLog]) -> list[list[StrayLog]]:
    """Group the logs that share offsets or an id. The groups and their logs are in the order of their ids."""
    groups: list[tuple[list[StrayLog], int]] = []
    for stray in sorted(strays, key=lambda log: log.segment_id):
        ends = (kept.header.last_offset + 1 for kept in _batches(files, folder, stray))
        group = [stray]
        end_offset = max(ends, default=0)
        while groups and (stray.first_offset < groups[-1][1] or groups[-1][0][-1].segment_id == stray.segment_id):
            earlier, earlier_end = groups.pop()
            group = earlier + group
            end_offset = max(end_offset, earlier_end)
        groups.append((group, end_offset))
    return [group for group, _ in groups]


def _spans(files: Files, folder: PartitionFolder, logs: Sequence[StrayLog], first_offset: int) -> list[EpochSpan]:
    spans: list[EpochSpan] = []
    for kept in _in_order(files, folder, logs):
        if kept.header.base_offset >= first_offset:
            header = kept.header
            extend_spans(spans, EpochSpan(header.partition_leader_epoch, header.base_offset, header.last_offset + 1))
    return spans


def _belongs(kept: RetainedBatch, segment: SealedSegment) -> bool:
    """A follower's log may end with batches that a failover has dropped. The next epoch has reused their offsets."""
    header = kept.header
    span = span_at(segment.spans, header.base_offset)
    has_exact_epochs = bool(segment.epochs) or segment.was_replicated
    is_inside = span.first_offset <= header.base_offset and header.last_offset < span.end_offset
    return is_inside and (header.partition_leader_epoch == span.epoch or not has_exact_epochs)


def _in_order(files: Files, folder: PartitionFolder, logs: Iterable[StrayLog]) -> Generator[RetainedBatch]:
    """The intact batches of all logs by offset, each in its newest generation first.

    What a newer log has dropped is left out, since the tombstones for it may be gone too. There may be thousands of
    logs, so each is opened only when its turn has come.
    """
    waiting = deque(sorted(logs, key=lambda stray: stray[:3]))
    heads: list[tuple[int, int, int, StrayLog, RetainedBatch, Iterator[RetainedBatch]]] = []

    def advance(log: StrayLog, batches: Iterator[RetainedBatch]) -> None:
        if (kept := next(batches, None)) is not None:
            heapq.heappush(heads, (kept.header.base_offset, -log.generation, log.segment_id, log, kept, batches))

    with ExitStack() as opened:
        while waiting or heads:
            if waiting and (not heads or waiting[0].first_offset <= heads[0][0]):
                log = waiting.popleft()
                advance(log, opened.enter_context(closing(_batches(files, folder, log))))
                continue

            offset, _, _, log, kept, batches = heapq.heappop(heads)
            newer = (other.gaps for _, _, _, other, _, _ in heads if other.generation > log.generation)
            if not any(gaps is not None and offset in gaps for gaps in newer):
                yield kept
            advance(log, batches)


def _batches(files: Files, folder: PartitionFolder, log: StrayLog) -> Generator[RetainedBatch]:
    path = folder.file(log.segment_id, LOG, log.generation)
    fd = files.open(path)
    try:
        place = LogPlace(log.first_offset, None, size_bytes=files.size(fd), gaps=log.gaps)
        intact_bytes = 0
        for kept in intact_batches(partial(read_readable, files, fd), place):
            intact_bytes += len(kept.data)
            yield kept
        if intact_bytes < place.size_bytes:
            logger.warning("%s (%s) has %d damaged bytes", path, folder.topic, place.size_bytes - intact_bytes)
    finally:
        files.close(fd)
