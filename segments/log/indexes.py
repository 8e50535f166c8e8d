"""The two sparse indexes of a segment: by offset and by time. Appends and rebuilds fill them the same way.

The offset index has an entry for each 4 KiB of log. Its entries are batch boundaries, so they serve both ends of a
read: the place to start walking from, and the place to stop. The time index has entries for the same batches. Each
holds the largest timestamp before its batch. Timestamps may decrease, but their running maximum never does.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable

from walrusmq.protocol.records.crc import crc32c
from walrusmq.protocol.records.header import BatchHeader
from walrusmq.segments.log.gaps import Gaps
from walrusmq.segments.log.scanner import SMALL_BATCH_BYTES
from walrusmq.segments.log.small_files import little_endian
from walrusmq.segments.log.transactions import Aborts
from walrusmq.segments.segment import NO_TIMESTAMP

INDEX_INTERVAL_BYTES = 4096
"""The minimum distance between two entries. A lookup then scans one page or one batch."""
NO_SUM = 0
"""An entry's sum if it isn't known. The next sum begins anew."""
MAX_RELATIVE_OFFSET = 2**32 - 1
"""Offsets are stored in 32 bits, relative to the segment's first. A segment rolls over before they overflow."""


class SegmentIndexes:
    """Offset index, time index, and the largest timestamp so far in ms (-1: none)."""

    __slots__ = ("aborts", "gaps", "max_timestamp", "offsets", "times")

    def __init__(self, first_offset: int) -> None:
        self.offsets = OffsetIndex(first_offset)
        self.times = TimeIndex(first_offset)
        self.max_timestamp = NO_TIMESTAMP
        self.aborts: Aborts | None = None
        """A sealed log's aborted transactions. None if it has none."""
        self.gaps: Gaps | None = None
        """The gaps in a sealed log's offsets. None if they aren't known."""

    @property
    def size_bytes(self) -> int:
        """The memory used by the entries."""
        return sum(part.size_bytes for part in (self.offsets, self.times, self.aborts, self.gaps) if part)

    def add_batch(self, offset: int, position: int, max_timestamp: int) -> None:
        """Index the next batch. Call this for every batch, in order."""
        offsets = self.offsets
        if position >= offsets.next_position:
            offsets.add(offset, position)
            self.times.add(self.max_timestamp, offset)
        if max_timestamp > self.max_timestamp:
            self.max_timestamp = max_timestamp

    def thin_entries(self, max_entries: int) -> SegmentIndexes:
        """A copy of a sealed log's indexes with fewer entries, evenly spaced. Lookups then scan a little more."""
        thin = SegmentIndexes(self.offsets.first_offset)
        step = -(-len(self.offsets) // max_entries)  # rounded up
        thin.offsets.relative_offsets = self.offsets.relative_offsets[::step]
        thin.offsets.positions = self.offsets.positions[::step]
        thin.offsets.sums = self.offsets.sums[::step]
        thin.times.timestamps = self.times.timestamps[::step]
        thin.times.relative_offsets = self.times.relative_offsets[::step]
        thin.max_timestamp = self.max_timestamp
        thin.aborts = self.aborts
        thin.gaps = self.gaps
        return thin

    def add_batches(self, batches: Iterable[tuple[int, BatchHeader]]) -> None:
        """Index the (position, header) pairs of a scan."""
        for position, header in batches:
            self.add_batch(header.base_offset, position, header.max_timestamp)


class OffsetIndex:
    """Ascending (offset, position) pairs of batches. Positions have 64 bits. Methods use absolute offsets.

    The segment's first batch needs no entry: without one, the answer is its first offset at position 0.
    """

    __slots__ = ("_running_sum", "first_offset", "next_position", "positions", "relative_offsets", "sums")

    def __init__(self, first_offset: int) -> None:
        self.first_offset = first_offset
        self.relative_offsets = array("I")
        self.positions = array("Q")
        self.sums = array("I")
        """The running checksum of the log at each entry: see `running_sums`."""
        self._running_sum = NO_SUM
        self.next_position = INDEX_INTERVAL_BYTES
        """A batch that begins here or later needs an entry."""

    def __len__(self) -> int:
        return len(self.positions)

    @property
    def size_bytes(self) -> int:
        """The memory used by the entries."""
        return len(self.positions) * (self.positions.itemsize + self.relative_offsets.itemsize + self.sums.itemsize)

    def add(self, offset: int, position: int) -> None:
        """Add an entry. The caller has checked `next_position`."""
        self.relative_offsets.append(offset - self.first_offset)
        self.positions.append(position)
        self.sums.append(self._running_sum)
        self.next_position = position + INDEX_INTERVAL_BYTES

    def add_bytes(self, batch: bytes | memoryview) -> None:
        """Continue the running checksum over a verified batch, after it was indexed.

        A large batch is left out, because checking it alone costs no more.
        """
        self._running_sum = crc32c(batch, self._running_sum) if len(batch) <= SMALL_BATCH_BYTES else NO_SUM

    def load_sums(self, data: bytes) -> None:
        """Give loaded entries their sums from a file's bytes, which may be too few or too many."""
        size = len(self.positions) * self.sums.itemsize
        self.sums = little_endian(array("I", data[:size].ljust(size, b"\0")))

    def lookup(self, offset: int) -> tuple[int, int]:
        """(offset, position) of the last known batch that begins at or before `offset`."""
        at = bisect_right(self.relative_offsets, offset - self.first_offset) - 1
        return (self.first_offset, 0) if at < 0 else self.entry(at)

    def lookup_position(self, position: int) -> tuple[int, int]:
        """(offset, position) of the last known batch that begins at or before `position`."""
        at = bisect_right(self.positions, position) - 1
        return (self.first_offset, 0) if at < 0 else self.entry(at)

    def ceiling_offset(self, position: int) -> int | None:
        """The offset of the first known batch that begins at or after `position`, if there is one."""
        at = bisect_left(self.positions, position)
        return self.entry(at)[0] if at < len(self.positions) else None

    def count_before(self, position: int) -> int:
        """How many entries are for batches that begin before `position`."""
        return bisect_left(self.positions, position)

    def truncate(self, end_position: int) -> None:
        """Forget batches that begin at `end_position` or later: the log was cut there."""
        kept = self.count_before(end_position)
        del self.positions[kept:]
        del self.sums[kept:]
        del self.relative_offsets[kept:]
        self.next_position = (self.positions[-1] if kept else 0) + INDEX_INTERVAL_BYTES

    def entry(self, at: int) -> tuple[int, int]:
        """(offset, position) of an entry, by its number."""
        return self.first_offset + self.relative_offsets[at], self.positions[at]


class TimeIndex:
    """Ascending pairs of (largest timestamp so far in ms, offset). Each offset is also in the offset index."""

    __slots__ = ("first_offset", "relative_offsets", "timestamps")

    def __init__(self, first_offset: int) -> None:
        self.first_offset = first_offset
        self.timestamps = array("q")
        self.relative_offsets = array("I")

    def __len__(self) -> int:
        return len(self.timestamps)

    @property
    def size_bytes(self) -> int:
        """The memory used by the entries."""
        return len(self.timestamps) * (self.timestamps.itemsize + self.relative_offsets.itemsize)

    def add(self, max_timestamp: int, offset: int) -> None:
        """Note that the batches before `offset` have timestamps up to `max_timestamp`."""
        self.timestamps.append(max_timestamp)
        self.relative_offsets.append(offset - self.first_offset)

    def start_for(self, timestamp: int) -> int:
        """A batch's first offset, such that all earlier records are older than `timestamp`."""
        at = bisect_left(self.timestamps, timestamp) - 1
        return self.first_offset + (self.relative_offsets[at] if at >= 0 else 0)

    def count_before(self, offset: int) -> int:
        """How many entries come before `offset`."""
        return bisect_left(self.relative_offsets, offset - self.first_offset)

    def truncate(self, end_offset: int) -> None:
        """Forget entries at `end_offset` or later: the log was cut there."""
        kept = self.count_before(end_offset)
        del self.relative_offsets[kept:]
        del self.timestamps[kept:]
