"""An uploaded segment is one object: the bytes of its log, and then a table.

The table divides the log into *blocks* of whole batches. Each has a checksum and a sparse index, so it can be
downloaded, verified and read by itself. The table also has the segment's aborted transactions.
"""

from array import array
from bisect import bisect_right
from functools import partial
from operator import attrgetter
from struct import Struct
from typing import NamedTuple

from walrusmq.broker.object_store.bucket import StoreError
from walrusmq.protocol.records.crc import crc32c
from walrusmq.protocol.records.scan import CorruptLog, Read
from walrusmq.runtime.disk.files import Buffer, Files
from walrusmq.runtime.disk.whole_files import read_exactly
from walrusmq.runtime.work.background import Pace
from walrusmq.segments.log.gaps import load_gaps
from walrusmq.segments.log.indexes import SegmentIndexes
from walrusmq.segments.log.scanner import LogPlace, read_from, scan_log
from walrusmq.segments.log.small_files import little_endian, unwrap, wrap
from walrusmq.segments.log.transactions import AbortFinder, Aborts, marker_at
from walrusmq.segments.segment import NO_TIMESTAMP, SealedSegment

BLOCK_BYTES = 2 << 20
"""A block ends with the first batch that brings it to this size."""
INDEX_INTERVAL_BYTES = 16 << 10
"""The distance between index entries. It is wider than in a local index, as readers download the whole table."""

_KIND = b"WQst"
_VERSION = 1
_HEAD = Struct("<qqqIII")  # the segment's first offset and size, the file's time; blocks, index entries, aborts
_BLOCK = Struct("<qqqqqIII")


class CorruptObject(StoreError):
    """The object isn't what was uploaded."""


class Block(NamedTuple):
    """A run of whole batches. ``first_entry`` and ``end_entry`` give its part of the table's sparse index."""

    position: int
    size_bytes: int
    first_offset: int
    end_offset: int
    max_timestamp: int
    checksum: int
    first_entry: int
    end_entry: int


class Table:
    """The end of an uploaded segment: its blocks, their sparse index, and the aborted transactions.

    Index entries are relative to their block.
    """

    def __init__(self) -> None:
        self.blocks: list[Block] = []
        self.offsets = array("I")
        self.positions = array("Q")
        self.aborts = Aborts()
        self.written_ms = 0
        """The modification time of the segment's file. Retention uses it for records without timestamps."""

    @property
    def size_bytes(self) -> int:
        """An estimate of the table's size in memory."""
        return 1024 + 400 * len(self.blocks) + 12 * len(self.offsets) + self.aborts.size_bytes

    def block_at(self, offset: int) -> int:
        """The number of the first block that ends after the offset, or else the number of blocks."""
        return bisect_right(self.blocks, offset, key=attrgetter("end_offset"))

    def indexes_of(self, block: Block) -> SegmentIndexes:
        """The indexes of a file that has only this block."""
        indexes = SegmentIndexes(block.first_offset)
        indexes.offsets.relative_offsets = self.offsets[block.first_entry : block.end_entry]
        indexes.offsets.positions = self.positions[block.first_entry : block.end_entry]
        indexes.offsets.load_sums(b"")
        indexes.max_timestamp = block.max_timestamp
        return indexes

    def encode(self, segment: SealedSegment) -> bytes:
        aborts = self.aborts
        counts = (len(self.blocks), len(self.offsets), len(self.aborts))
        parts = [_HEAD.pack(segment.first_offset, segment.size_bytes, self.written_ms, *counts)]
        parts += [_BLOCK.pack(*block) for block in self.blocks]
        columns = self.offsets, self.positions, aborts.producer_ids, aborts.first_offsets, aborts.marker_offsets
        return wrap(_KIND, _VERSION, b"".join(parts + [little_endian(column[:]).tobytes() for column in columns]))

    @classmethod
    def decode(cls, data: Buffer, segment: SealedSegment) -> Table:
        """Decode the table at the end of a segment's object. Raises CorruptObject."""
        payload = unwrap(_KIND, _VERSION, data)
        if payload is None or _HEAD.unpack_from(payload)[:2] != (segment.first_offset, segment.size_bytes):
            raise CorruptObject(f"the object {segment.stored_key} is damaged: it doesn't end with its table")
        table = cls()
        _, _, table.written_ms, blocks, entries, aborts = _HEAD.unpack_from(payload)
        at = _HEAD.size + blocks * _BLOCK.size
        table.blocks = [Block(*fields) for fields in _BLOCK.iter_unpack(payload[_HEAD.size : at])]

        columns = []
        for kind, count in zip("IQqqq", (entries, entries, aborts, aborts, aborts), strict=True):
            begin = at
            at = at + count * array(kind).itemsize
            columns.append(little_endian(array(kind, payload[begin:at])))
        table.offsets, table.positions = columns[:2]
        table.aborts = Aborts.of_columns(*columns[2:])
        return table


def is_table(head: Buffer) -> bool:
    """Whether these bytes begin a table. Read as a batch, they would have an impossibly high offset."""
    return bytes(head[: len(_KIND)]) == _KIND


def table_head(data: Buffer) -> tuple[int, int, int] | None:
    """The first offset, the size and `written_ms` of the segment that a table belongs to. None if it is corrupt."""
    payload = unwrap(_KIND, _VERSION, data)
    return None if payload is None else _HEAD.unpack_from(payload)[:3]


class LogBlocks:
    """Cuts a local log into blocks, verifies each batch, and builds the table. Called on a thread."""

    def __init__(self, files: Files, path: str, segment: SealedSegment, start: int = 0) -> None:
        """For a tail, ``segment`` describes only the part of the file that begins at the byte ``start``."""
        self._start = start
        self._files = files
        self._path = path
        self._segment = segment
        self._aborts = AbortFinder(segment.crossing_aborts)
        self._position = 0
        self._next_offset = segment.first_offset
        self._place: LogPlace | None = None
        self.table = Table()
        self.table.aborts = self._aborts.aborts

    @property
    def is_done(self) -> bool:
        return self._position == self._segment.size_bytes

    def encode_table(self) -> bytes:
        return self.table.encode(self._segment)

    def _read(self, fd: int, size: int, position: int) -> bytes:
        return read_exactly(self._files, fd, size, self._start + position)

    def next_block(self) -> bytes:
        """Read and verify the log's next block, and add it to the table. Raises CorruptLog, OSError."""
        files = self._files
        table = self.table
        written_ms = self._segment.written_ms
        table.written_ms = written_ms if written_ms >= 0 else files.modified_ms(self._path)

        fd = files.open(self._path)
        try:
            self._place = self._place or LogPlace.of_sealed(self._segment, load_gaps(files, self._path, self._segment))
            read = partial(self._read, fd)
            first_offset = self._next_offset
            block = self._scan(read, self._place)
            data = read(block.size_bytes, block.position)

            # Verify the exact bytes that are uploaded, because the object may become the only copy.
            end = block.position + block.size_bytes
            pace = Pace()
            for _ in scan_log(read_from(data, block.position, read), block.position, end, first_offset, self._place):
                pace.step()
        finally:
            files.close(fd)
        if len(data) < block.size_bytes:
            raise CorruptLog(block.position + len(data), "the file ends")
        table.blocks.append(block._replace(checksum=crc32c(data)))
        return data

    def _scan(self, read: Read, place: LogPlace) -> Block:
        segment = self._segment
        table = self.table
        pace = Pace()
        begin = indexed = self._position
        first_offset = -1
        first_entry = len(table.offsets)
        max_timestamp = NO_TIMESTAMP

        for at, header in scan_log(read, begin, segment.size_bytes, self._next_offset, place):
            if at == begin:
                first_offset = header.base_offset
            elif at - indexed >= INDEX_INTERVAL_BYTES:
                table.offsets.append(header.base_offset - first_offset)
                table.positions.append(at - begin)
                indexed = at
            if segment.abort_count:
                self._aborts.observe(header, marker_at(read, at, header))
            max_timestamp = max(max_timestamp, header.max_timestamp)
            self._position = at + header.size_bytes
            self._next_offset = header.last_offset + 1
            if self._position - begin >= BLOCK_BYTES:
                break
            pace.step()
        size = self._position - begin
        return Block(
            position=begin,
            size_bytes=size,
            first_offset=first_offset,
            end_offset=self._next_offset,
            max_timestamp=max_timestamp,
            checksum=0,
            first_entry=first_entry,
            end_entry=len(table.offsets),
        )
