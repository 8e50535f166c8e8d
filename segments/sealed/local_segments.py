"""Sealed segments of partitions that other nodes lead: this node holds them, and reads them for the leader."""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.records.scan import DamagedLog, scan_headers, scan_verified
from walrusmq.runtime.background import Background, Pace
from walrusmq.runtime.files import Files
from walrusmq.runtime.whole_files import read_exactly
from walrusmq.segments.log.indexes import OffsetIndex
from walrusmq.segments.log.sealed_log import SealedLog
from walrusmq.segments.reads.committed_reads import cut_sealed_committed
from walrusmq.segments.reads.lookups import search_sealed
from walrusmq.segments.reads.reading import OffsetInGap, cut_sealed
from walrusmq.segments.segment import Abort, SealedSegment

MAX_OPEN = 256
"""How many segments keep their files open."""
MAX_RECENT_READS = 4096
"""How many reads are remembered. A consumer that is stuck on damaged data repeats its read, which triggers a check."""
VERIFY_EVERY = 4
"""Not every repeat is checked, because several groups may simply read the same records."""

Key = tuple[bytes, int, int, int]
"""Topic id, partition, segment and generation."""


@dataclass(frozen=True, slots=True)
class LocalSegment:
    """A sealed segment of another node's partition."""

    topic: str
    topic_id: bytes
    index: int
    segment: SealedSegment

    @property
    def key(self) -> Key:
        return self.topic_id, self.index, self.segment.id, self.segment.generation


class BatchRange(NamedTuple):
    """Whole batches of a segment, and the offset after them. That offset is -1 if they are damaged."""

    records: bytes
    next_offset: int
    aborts: Sequence[Abort] = ()
    """The aborted transactions among them whose markers are in this segment."""


class LocalSegments:
    """Reads this node's sealed segments for their leaders, and keeps the last `MAX_OPEN` of them open.

    It is called on the event loop, and reads on the search thread.
    """

    def __init__(self, files: Files, searches: Background) -> None:
        self._files = files
        self._searches = searches
        self._logs: OrderedDict[Key, SealedLog] = OrderedDict()
        self._recent_reads: Counter[tuple[Key, int]] = Counter()

    async def read(self, key: Key, make_log: Callable[[], SealedLog], offset: int, max_bytes: int) -> BatchRange:
        """Whole batches, starting with the one that holds `offset`. Empty if there are none at or after it.

        Raises KafkaStorageError, IndexBeingRebuilt, OSError.
        """
        log = self._log(key, make_log)
        try:
            region = cut_sealed(self._files, log, offset, max_bytes, minimum_one=True)
        except OffsetInGap:
            return BatchRange(b"", log.segment.end_offset)
        assert region is not None, "one batch is always read"
        aborts: Sequence[Abort] = ()
        if log.segment.abort_count:
            records, aborts, end_offset = cut_sealed_committed(self._files, region, log, offset, log.segment.end_offset)
            if isinstance(records, bytes):
                return BatchRange(records, end_offset)
        if len(self._recent_reads) >= MAX_RECENT_READS:
            self._recent_reads.clear()
        self._recent_reads[key, offset] += 1
        is_repeated = self._recent_reads[key, offset] % VERIFY_EVERY == 0
        try:
            batch_range = await self._searches.run(partial(self._read, region, log.indexes().offsets, is_repeated))
        finally:
            region.handle.unpin()
        if batch_range.next_offset < 0:
            log.mark_suspect()
        return batch_range._replace(aborts=aborts)

    async def first_since(
        self, key: Key, make_log: Callable[[], SealedLog], timestamp: int, start_offset: int
    ) -> tuple[int, int] | None:
        """See `lookups.search_sealed`."""
        return await search_sealed(self._files, self._searches, self._log(key, make_log), timestamp, start_offset)

    def forget(self, key: Key) -> None:
        """The segment isn't held any more."""
        log = self._logs.pop(key, None)
        if log is not None:
            log.close()

    def close(self) -> None:
        """Close all files."""
        for log in self._logs.values():
            log.close()
        self._logs.clear()

    def _log(self, key: Key, make_log: Callable[[], SealedLog]) -> SealedLog:
        log = self._logs.get(key)
        if log is None:
            log = self._logs[key] = make_log()
            if len(self._logs) > MAX_OPEN:
                self._logs.popitem(last=False)[1].close()
        else:
            self._logs.move_to_end(key)
        return log

    def _read(self, region: FileRegion, index: OffsetIndex, is_repeated: bool) -> BatchRange:
        end = region.position + region.size
        records = read_exactly(self._files, region.handle.fd, region.size, region.position)
        begin = max(index.floor_position(end - 1)[1], region.position)  # near the end, or at the first batch
        next_offset = -1

        def read(size: int, position: int) -> bytes:
            return records[position - region.position : position - region.position + size]

        with suppress(DamagedLog):  # consumers get what is there, as they do from the leader's own files
            if is_repeated:
                pace = Pace()
                for _ in scan_verified(read, region.position, end):
                    pace.step()
            for _, header in scan_headers(read, begin, end):
                next_offset = header.last_offset + 1
        return BatchRange(records, next_offset)
