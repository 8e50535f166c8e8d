"""The `.index` and `.times` files of one segment: its sparse indexes on disk, in checksummed blocks.

A block holds the entries for a range of the log, in two columns, and the position where that range ends. Blocks cover
only synced data, and are never synced themselves. The checksum detects a torn or invalid block, and the rest is then
rebuilt from the log.

A log of small batches also has a `.sums` file, with four bytes for each entry of its offset index. It needs neither
blocks nor a rebuild, because a wrong sum only sends a read to the slower check (see `running_sums`).
"""

import logging
import sys
from array import array
from dataclasses import dataclass
from struct import Struct

from walrusmq.protocol.records.crc import crc32c
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import write_exactly
from walrusmq.segments.log.indexes import SegmentIndexes
from walrusmq.segments.log.partition_folder import INDEX, SUMS, TIMES, PartitionFolder
from walrusmq.segments.log.small_files import little_endian, read_derived

logger = logging.getLogger("walrusmq.segments")

SMALL_REST_BYTES = 64 << 10
"""How much of a log's tail may be missing from the index files.

Scanning that much takes a single read, so small segments need no index files.
"""

_HEAD = Struct("<IIQ")  # CRC-32C of all that follows it, entries, covered position
_CRC_BYTES = 4

type Columns = tuple["array[int]", "array[int]"]


def encode_block(columns: Columns, start: int, end: int, covered: int) -> bytes:
    """Entries `start` to `end` of two columns, covering the log up to the position `covered`."""
    body = b"".join(little_endian(column[start:end]).tobytes() for column in columns)
    head = _HEAD.pack(0, end - start, covered)[_CRC_BYTES:]
    return crc32c(body, crc32c(head)).to_bytes(_CRC_BYTES, "little") + head + body


def decode_blocks(data: bytes, columns: Columns, end_position: int) -> tuple[int, int]:
    """Fill the columns from the good blocks that cover no more than `end_position` of log.

    Returns (the file's size up to there, the position up to which they cover the log).
    """
    at = covered = 0
    while len(data) - at >= _HEAD.size:
        checksum, count, block_covered = _HEAD.unpack_from(data, at)
        body_at = at + _HEAD.size
        size = count * sum(column.itemsize for column in columns)
        if size > len(data) - body_at or not covered <= block_covered <= end_position:
            break
        if crc32c(memoryview(data)[at + _CRC_BYTES : body_at + size]) != checksum:
            break

        parts = []
        for column in columns:
            part = array(column.typecode)
            part.frombytes(data[body_at : body_at + count * column.itemsize])
            parts.append(little_endian(part))
            body_at += count * column.itemsize
        if count and any(column and part[0] < column[-1] for column, part in zip(columns, parts, strict=True)):
            break

        for column, part in zip(columns, parts, strict=True):
            column.extend(part)
        at = body_at
        covered = block_covered
    return at, covered


@dataclass(slots=True)
class IndexBlocks:
    """The next block of each index file, and the position at which to write it."""

    index: bytes
    index_at: int
    times: bytes
    times_at: int
    sums: bytes = b""
    sums_at: int = 0


class IndexFiles:
    """Tracks the index files. `next_blocks` is called on the loop, `write` on the file thread."""

    __slots__ = (
        "_files",
        "_index_bytes",
        "_index_entries",
        "_index_path",
        "_sums_path",
        "_times_bytes",
        "_times_entries",
        "_times_path",
        "covered",
    )

    def __init__(self, files: Files, folder: PartitionFolder, segment_id: int, generation: int = 0) -> None:
        self._files = files
        self._index_path = folder.file(segment_id, INDEX, generation)
        self._times_path = folder.file(segment_id, TIMES, generation)
        self._sums_path = folder.file(segment_id, SUMS, generation)
        self._index_bytes = self._times_bytes = 0
        self._index_entries = self._times_entries = 0
        self.covered = 0
        """The position up to which the files cover the log, including pending writes."""

    def load(self, first_offset: int, end_position: int) -> tuple[SegmentIndexes, int]:
        """The valid part of the indexes, and the position up to which they cover the log.

        The rest of each file is overwritten by the next `write`. Raises OSError.
        """
        index_data = read_derived(self._files, self._index_path)
        times_data = read_derived(self._files, self._times_path)
        indexes, index_covered, times_covered = self._decode(index_data, times_data, first_offset, end_position)
        covered = min(index_covered, times_covered)
        if index_covered != times_covered:
            indexes, _, _ = self._decode(index_data, times_data, first_offset, covered)

        indexes.offsets.truncate(covered)
        if indexes.offsets:
            indexes.offsets.load_sums(self._read_sums())

        self._index_entries = len(indexes.offsets)
        self._times_entries = len(indexes.times)
        if indexes.times:
            indexes.max_timestamp = indexes.times.timestamps[-1]
        self.covered = covered
        return indexes, covered

    def _read_sums(self) -> bytes:
        try:
            return read_derived(self._files, self._sums_path)
        except OSError as error:
            logger.info("%s can't be read, so reads of its log take longer: %s", self._sums_path, error)
            return b""

    def synced_bytes(self) -> int:
        """How much of the log the offset index proves to have been synced. Raises OSError."""
        offsets = SegmentIndexes(0).offsets
        data = read_derived(self._files, self._index_path)
        return decode_blocks(data, (offsets.relative_offsets, offsets.positions), sys.maxsize)[1]

    def _decode(
        self, index_data: bytes, times_data: bytes, first_offset: int, end_position: int
    ) -> tuple[SegmentIndexes, int, int]:
        indexes = SegmentIndexes(first_offset)
        offsets = indexes.offsets
        times = indexes.times
        self._index_bytes, index_covered = decode_blocks(
            index_data, (offsets.relative_offsets, offsets.positions), end_position
        )
        self._times_bytes, times_covered = decode_blocks(
            times_data, (times.timestamps, times.relative_offsets), end_position
        )
        return indexes, index_covered, times_covered

    def are_behind(self, position: int) -> bool:
        """Whether enough log before `position` is unindexed to justify a write or a warning."""
        return position - self.covered > SMALL_REST_BYTES

    def next_blocks(self, indexes: SegmentIndexes, covered: int, end_offset: int) -> IndexBlocks:
        """Encode the entries that aren't in the files yet, up to position `covered`, which is at `end_offset`."""
        offsets = indexes.offsets
        times = indexes.times
        entries = offsets.count_before(covered)
        time_entries = times.count_before(end_offset)

        blocks = IndexBlocks(
            encode_block((offsets.relative_offsets, offsets.positions), self._index_entries, entries, covered),
            self._index_bytes,
            encode_block((times.timestamps, times.relative_offsets), self._times_entries, time_entries, covered),
            self._times_bytes,
        )
        if any(sums := offsets.sums[self._index_entries : entries]):
            blocks.sums = little_endian(sums).tobytes()
            blocks.sums_at = self._index_entries * _CRC_BYTES

        self._index_entries = entries
        self._times_entries = time_entries
        self._index_bytes += len(blocks.index)
        self._times_bytes += len(blocks.times)
        self.covered = covered
        return blocks

    def write(self, blocks: IndexBlocks) -> None:
        """Append the blocks to the files. Raises OSError."""
        self._write(self._index_path, blocks.index, blocks.index_at)
        self._write(self._times_path, blocks.times, blocks.times_at)
        if blocks.sums:
            try:
                self._write(self._sums_path, blocks.sums, blocks.sums_at)
            except OSError as error:
                logger.info("%s can't be written, so reads of its log take longer: %s", self._sums_path, error)

    def _write(self, path: str, block: bytes, position: int) -> None:
        fd = self._files.open(path, create=True)
        try:
            write_exactly(self._files, fd, block, position)
            self._files.ftruncate(fd, position + len(block))
        finally:
            self._files.close(fd)
