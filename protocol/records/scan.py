"""Reads the batches of a log file by their headers, for recovery and for rebuilding an index.

Both scans yield `(position, header)` for each batch at or after `position`. They end normally if the last batch ends
exactly at `end`. At the first batch that is torn or wrong they raise CorruptLog, which says where and why. What was
yielded before is good. `read(size, position)` is a pread: it returns fewer bytes only at the end of the file.
"""

from collections.abc import Callable, Iterator

from walrusmq._pickling import PicklableError
from walrusmq.protocol.records.crc import crc32c
from walrusmq.protocol.records.header import HEADER_BYTES, BatchHeader, parse_header, unpack_header
from walrusmq.protocol.records.legacy import CRC_COVERS_FROM, CURRENT_MAGIC, LOG_OVERHEAD_BYTES, MIN_BATCH_LENGTH

HEADER_SCAN_BLOCK_BYTES = 64 * 1024
"""One read covers hundreds of small batches, but skips most of a large batch."""
VERIFIED_SCAN_BLOCK_BYTES = 256 * 1024
"""How much a verifying scan keeps in memory, whatever the size of a batch. It fits the processor's cache."""

type Read = Callable[[int, int], bytes]

_new_tuple = tuple.__new__


class CorruptLog(PicklableError):
    """A log has a torn or corrupt batch. `position` is where that batch begins, and `reason` says what is wrong."""

    def __init__(self, position: int, reason: str) -> None:
        super().__init__(f"{reason} at position {position}")
        self.position = position
        self.reason = reason


class _Window:
    """A block of the file in memory. It moves when other bytes are needed."""

    def __init__(self, read: Read, end: int, block_bytes: int, block: bytes | memoryview = b"", start: int = 0) -> None:
        self._read = read
        self._end = end
        self._block_bytes = block_bytes
        self._block = memoryview(block)
        self._start = start

    def whole(self, position: int, size: int) -> memoryview:
        """`size` bytes starting at `position`, or as many as there are before the end; at most a block of them."""
        if not self._start <= position <= self._start + len(self._block) - size:
            self._move_to(position)
        return self._block[position - self._start :][:size]

    def piece(self, position: int, size: int) -> memoryview:
        """Up to `size` bytes starting at `position`, from memory if any are buffered. Empty past the end."""
        if not self._start <= position < self._start + len(self._block):
            self._move_to(position)
        return self._block[position - self._start :][:size]

    def read_buffered(self, position: int) -> memoryview:
        """The rest of the block, from a position in it."""
        return self._block[position - self._start :]

    def _move_to(self, position: int) -> None:
        self._block = memoryview(self._read(min(self._block_bytes, self._end - position), position))
        self._start = position


def scan_headers(read: Read, position: int, end: int) -> Iterator[tuple[int, BatchHeader]]:
    """Scan batches without verifying checksums, for a log that is known to be intact."""
    window = _Window(read, end, HEADER_SCAN_BLOCK_BYTES)
    while position < end:
        header = _header_at(window, position, end)
        yield position, header
        position += header.size_bytes


def scan_verified(read: Read, position: int, end: int) -> Iterator[tuple[int, BatchHeader]]:
    """Scan batches and verify their checksums, for a log whose end may be torn. Reads the whole log once."""
    if position >= end:
        return

    block = memoryview(read(min(VERIFIED_SCAN_BLOCK_BYTES, end - position), position))
    window = None
    while True:
        # The fast path handles the intact batches that lie entirely within the block.
        at = 0
        size = len(block)
        while size - at >= HEADER_BYTES:
            header = _new_tuple(BatchHeader, unpack_header(block, at))
            after = at + header.batch_length + LOG_OVERHEAD_BYTES
            if after > size or after - at < HEADER_BYTES or header.magic != CURRENT_MAGIC:
                break
            if crc32c(block[at + CRC_COVERS_FROM : after]) != header.crc:
                break
            yield position + at, header
            at = after

        position += at
        if position >= end:
            return

        # The next batch crosses the end of the block, or is corrupt.
        window = window or _Window(read, end, VERIFIED_SCAN_BLOCK_BYTES, block, position - at)
        header = _header_at(window, position, end)
        batch_end = position + header.size_bytes
        if _checksum(window, position + CRC_COVERS_FROM, batch_end) != header.crc:
            raise CorruptLog(position, "a batch doesn't match its checksum")
        yield position, header
        block = window.read_buffered(batch_end)
        position = batch_end


def _header_at(window: _Window, position: int, end: int) -> BatchHeader:
    view = window.whole(position, HEADER_BYTES)
    if len(view) < HEADER_BYTES:
        raise CorruptLog(position, f"{len(view)} bytes of a batch's header")
    header = parse_header(view)
    if header.batch_length < MIN_BATCH_LENGTH:
        raise CorruptLog(position, f"a batch of length {header.batch_length}")
    if header.magic != CURRENT_MAGIC:
        raise CorruptLog(position, f"a batch of magic {header.magic}")
    if header.size_bytes > end - position:
        raise CorruptLog(position, f"{end - position} of a batch's {header.size_bytes} bytes")
    return header


def _checksum(window: _Window, position: int, end: int) -> int:
    """CRC-32C of the bytes up to `end`. If the file is too short, it covers fewer bytes and won't match."""
    checksum = 0
    while position < end:
        piece = window.piece(position, end - position)
        if not piece:
            break
        checksum = crc32c(piece, checksum)
        position += len(piece)
    return checksum
