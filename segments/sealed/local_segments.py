"""Reads this node's replicas of sealed segments on behalf of the nodes that now lead their partitions."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.runtime.disk.whole_files import read_exactly
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.work.background import Pace
from walrusmq.segments.log.indexes import OffsetIndex
from walrusmq.segments.log.partition_folder import PartitionFolder
from walrusmq.segments.log.scanner import LogPlace, read_from, scan_log
from walrusmq.segments.log.sealed_log import IndexBeingRebuilt, SealedLog
from walrusmq.segments.reads.committed_reads import cut_sealed_committed
from walrusmq.segments.reads.lookups import search_sealed
from walrusmq.segments.reads.reading import OffsetInGap, cut_sealed
from walrusmq.segments.resources import StoreResources
from walrusmq.segments.segment import Abort, SealedSegment

MAX_OPEN = 256
"""How many segments keep their files open."""

type Key = tuple[bytes, int, int, int]
"""Topic id, partition, segment and generation."""


@dataclass(frozen=True, slots=True)
class LocalSegment:
    """A sealed segment, together with the partition that it belongs to."""

    topic: str
    topic_id: bytes
    index: int
    segment: SealedSegment

    @property
    def key(self) -> Key:
        return self.topic_id, self.index, self.segment.id, self.segment.generation


class BatchRange(NamedTuple):
    """Whole batches of a segment, and the offset after them."""

    records: bytes
    next_offset: int
    aborts: Sequence[Abort] = ()
    """The aborted transactions in these batches whose markers are in this segment."""


class LocalSegments:
    """Reads this node's sealed segments for their leaders, and keeps the last `MAX_OPEN` of them open.

    It is called on the event loop, and reads on the search thread.
    """

    def __init__(self, resources: StoreResources, folder_of: Callable[[str, bytes, int], PartitionFolder]) -> None:
        self._resources = resources
        self._files = resources.files
        self._searches = resources.searches
        self._folder_of = folder_of
        self._logs: BoundedDict[Key, SealedLog] = BoundedDict(MAX_OPEN, on_evicted=lambda log: log.close())

    async def read(self, held: LocalSegment, offset: int, max_bytes: int) -> BatchRange:
        """Intact batches, starting with the one that holds `offset`. Empty if there are none at or after it.

        Raises KafkaStorageError, IndexBeingRebuilt, OSError.
        """
        log = self._log(held)
        index = log.indexes().offsets
        place = log.place()

        try:
            region = cut_sealed(self._files, log, offset, max_bytes, minimum_one=True)
            assert region is not None, "one batch is always read"
            return await self._read_region(log, region, index, place, offset)
        except OffsetInGap:
            return BatchRange(b"", log.segment.end_offset)
        except IndexBeingRebuilt:
            raise
        except (CorruptLog, KafkaStorageError, FileNotFoundError) as corruption:
            log.repair()
            raise KafkaStorageError(f"{log.file.path} is damaged: {corruption}") from corruption

    async def _read_region(
        self, log: SealedLog, region: FileRegion, index: OffsetIndex, place: LogPlace, offset: int
    ) -> BatchRange:
        """Read a region (a byte range of the log), and find the aborted transactions in it.

        A region with aborted transactions may be shortened first, based on its batch headers. The original region is
        still verified in full, because a corrupt header could have put the new end in the wrong place.
        """
        end = region.position + region.size
        cut = None
        try:
            if log.segment.abort_count:
                region.handle.pin()  # the next call may unpin the file, which we still need
                cut = cut_sealed_committed(self._files, region, log, offset, log.segment.end_offset)
                if cut.records is region:
                    region.handle.unpin()
            batch_range = await self._searches.run(partial(self._read, region, end, index, place))
        finally:
            region.handle.unpin()

        if cut is not None and isinstance(cut.records, bytes):
            return BatchRange(cut.records, cut.end_offset)
        return batch_range._replace(aborts=() if cut is None else cut.aborts)

    async def first_since(self, held: LocalSegment, timestamp: int, start_offset: int) -> tuple[int, int] | None:
        """See `lookups.search_sealed`."""
        return await search_sealed(self._files, self._searches, self._log(held), timestamp, start_offset)

    def forget(self, key: Key) -> None:
        """Close a segment's log, because the segment has changed or was removed."""
        log = self._logs.pop(key, None)
        if log is not None:
            log.close()

    def close(self) -> None:
        """Close all files."""
        for log in self._logs.values():
            log.close()
        self._logs.clear()

    def _log(self, held: LocalSegment) -> SealedLog:
        log = self._logs.use(key := held.key)
        if log is None:
            folder = self._folder_of(held.topic, held.topic_id, held.index)
            log = self._logs[key] = self._resources.make_sealed_log(folder, held.segment)
        return log

    def _read(self, region: FileRegion, end: int, index: OffsetIndex, place: LogPlace) -> BatchRange:
        """Read a region, and verify the log up to `end`. Runs on the search thread. Raises CorruptLog, OSError."""
        read = partial(read_exactly, self._files, region.handle.fd)
        pace = Pace()
        next_offset, begin = index.lookup_position(region.position)
        data = read(end - begin, begin)
        for at, header in scan_log(read_from(data, begin, read), begin, end, next_offset, place):
            pace.step()
            if at < region.position + region.size:
                next_offset = header.last_offset + 1

        start = region.position - begin
        return BatchRange(data[start : start + region.size], next_offset)
