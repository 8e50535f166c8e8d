"""Finding records by their timestamp, as ListOffsets asks for them.

A lookup finds the segment by its metadata, a starting point by the time index, and the batch by its header. Only that
batch is unpacked, on a thread, since it may hold a million records.

A producer can put a later timestamp in a header than any of its records has, which makes a lookup unpack that batch in
vain. So each lookup has a cost limit. Beyond the limit, the answer is the first batch whose header has a late enough
timestamp. All matching records are in or after that batch.
"""

from collections.abc import Awaitable, Callable
from functools import partial

from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.compression import CodecMissing
from walrusmq.protocol.records.record_bytes import first_since, unpack
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import read_exactly
from walrusmq.runtime.work.background import Background, Pace
from walrusmq.segments.chain import Chain
from walrusmq.segments.log.handles import LogFile
from walrusmq.segments.log.indexes import SegmentIndexes
from walrusmq.segments.log.scanner import LogPlace, scan_log
from walrusmq.segments.log.sealed_log import SealedLog
from walrusmq.segments.missing_codecs import warn_of
from walrusmq.segments.segment import NO_TIMESTAMP, SealedSegment

MAX_LOOKUP_BYTES = 32 << 20
"""The limit on unpacked bytes for one lookup in one log."""
HEADER_COST_BYTES = 256
"""The minimum cost of a batch: reading its header takes as long as unpacking this many bytes."""
RECORD_COST_BYTES = 64
"""The minimum cost of a record."""

type SearchRemote = Callable[[SealedSegment, int, int], Awaitable["tuple[int, int] | None"]]
"""As `search_sealed`, for a segment that other nodes hold (see `RemoteReader`)."""


def batch_with_max_timestamp(files: Files, fd: int, indexes: SegmentIndexes, place: LogPlace) -> int:
    """The offset of the first batch whose header has the log's largest timestamp; -1 if no batch has one.

    Nothing is unpacked. Raises CorruptLog, OSError.
    """
    timestamp = indexes.max_timestamp
    if timestamp == NO_TIMESTAMP:
        return NO_TIMESTAMP
    offset, position = _start(indexes, timestamp, 0)
    for _, header in scan_log(partial(files.pread, fd), position, place.size_bytes, offset, place):
        if header.max_timestamp >= timestamp:
            return header.base_offset
    return NO_TIMESTAMP


def _start(indexes: SegmentIndexes, timestamp: int, start_offset: int) -> tuple[int, int]:
    """The offset and the position of the batch at which the search starts."""
    return indexes.offsets.lookup(max(start_offset, indexes.times.start_for(timestamp)))


def _first_from(
    files: Files, fd: int, offset: int, position: int, place: LogPlace, timestamp: int, start_offset: int
) -> tuple[int, int] | None:
    """Search the batches starting at `position`, and return the timestamp and offset of the first match.

    Safe on any thread.
    """
    pause = Pace().step
    left = MAX_LOOKUP_BYTES
    claimed = None

    for at, header in scan_log(partial(files.pread, fd), position, place.size_bytes, offset, place):
        pause()
        left -= HEADER_COST_BYTES
        if header.max_timestamp >= timestamp and header.last_offset >= start_offset:
            as_claimed = header.max_timestamp, max(header.base_offset, start_offset)
            if header.has_log_append_time:
                return as_claimed

            claimed = claimed or as_claimed
            left -= header.record_count * RECORD_COST_BYTES
            if left > 0:
                try:
                    _, records = unpack(read_exactly(files, fd, header.size_bytes, at), left)
                    found = first_since(records, header, timestamp, start_offset, pause)
                except CodecMissing as error:
                    warn_of(error, "a search by time found only the batch, not the record")
                    return as_claimed
                except KafkaError:  # records that a producer packed wrongly
                    return as_claimed
                if found is not None:
                    return found
                left -= len(records)

        if left <= 0 and claimed is not None:
            return claimed
    return None


async def first_in_chain(
    files: Files,
    searches: Background,
    chain: Chain,
    search_remote: SearchRemote,
    timestamp: int,
    start_offset: int,
) -> tuple[int, int] | None:
    """Return the timestamp and offset of the sealed segments' first record at or after `timestamp` (ms).

    Raises KafkaStorageError, CorruptLog, OSError.
    """
    offset = start_offset
    while (place := _next_place(chain, timestamp, offset)) is not None:
        segment = chain.sealed[place]
        if chain.holds(segment):
            found = await search_sealed(files, searches, chain.log(place), timestamp, offset)
        else:
            found = await search_remote(segment, timestamp, offset)
        if found is not None:
            return found
        offset = segment.end_offset
    return None


def _next_place(chain: Chain, timestamp: int, offset: int) -> int | None:
    """The current index of the next segment that ends after `offset` and has a late enough record."""
    for place in range(max(chain.at_timestamp(timestamp), chain.at_offset(offset), 0), len(chain)):
        segment = chain.sealed[place]
        if segment.max_timestamp >= timestamp and segment.end_offset > offset:
            return place
    return None


async def search_sealed(
    files: Files, searches: Background, log: SealedLog, timestamp: int, start_offset: int
) -> tuple[int, int] | None:
    """Like `first_in_chain`, for one local segment. If it finds corruption, it starts a repair.

    Raises KafkaStorageError, CorruptLog, OSError.
    """
    indexes = log.indexes()
    whole = log.place()
    try:
        for run in log.runs():
            place = whole._replace(size_bytes=run.end_position)
            offset = max(start_offset, run.first_offset)
            if found := await first_in_log(files, searches, log.file, indexes, place, timestamp, offset):
                return found
    except CorruptLog, FileNotFoundError:
        log.repair()
        raise
    return None


async def first_in_log(
    files: Files,
    searches: Background,
    file: LogFile,
    indexes: SegmentIndexes,
    place: LogPlace,
    timestamp: int,
    start_offset: int,
) -> tuple[int, int] | None:
    """As `first_in_chain`, for one log, whose file stays open meanwhile."""
    if not place.size_bytes or indexes.max_timestamp < timestamp:
        return None
    handle = file.open()
    start = _start(indexes, timestamp, start_offset)
    handle.pin()
    try:
        return await searches.run(partial(_first_from, files, handle.fd, *start, place, timestamp, start_offset))
    finally:
        handle.unpin()
