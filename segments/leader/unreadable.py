"""Finds batches whose records no client can decode, and makes consumers skip them.

Appends check only a batch's header and checksum, so malformed records may get stored. librdkafka consumers stop there,
sometimes without an error, and fetch the same offset again and again. That triggers a check of the batch. If its
records are unreadable, all consumers skip it, and the node logs that. If the disk has corrupted the batch, the
log is repaired instead.
"""

import logging
from asyncio import Future
from functools import partial
from typing import NamedTuple

from walrusmq.protocol.errors import CorruptMessage, InvalidRecord, KafkaError
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.records.compression import decompress
from walrusmq.protocol.records.header import HEADER_BYTES, BatchHeader
from walrusmq.protocol.records.record_bytes import InvalidOffsetDeltas, Pause, walk
from walrusmq.protocol.records.scan import CorruptLog, Read, scan_verified
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.work.background import Pace
from walrusmq.segments.leader.partition_reads import read_records
from walrusmq.segments.reads.readable_partition import ReadablePartition
from walrusmq.segments.reads.reading import UnreadableRanges

logger = logging.getLogger("walrusmq.segments")

MAX_CHECK_BYTES = 1 << 20
"""How much log is checked for one consumer. It covers several batches, since many in a row may be bad."""
MAX_CHECK_S = 0.1
"""The time limit for unpacking records. Once it has passed, only checksums are verified.

The first batch is always unpacked.
"""


class Unreadable(NamedTuple):
    """A range of offsets that can't be decoded, and the error of its first batch."""

    start: int
    end: int
    reason: str


def check_for_unreadable(partition: ReadablePartition, offset: int) -> None:
    """Check whether the records at `offset` are readable, because a consumer is stuck there. Raises KafkaError.

    Only one check runs at a time, so that clients can't flood the search thread. A stuck consumer fetches again.
    """
    resources = partition.resources
    if resources.is_checking_unreadable:
        return

    if partition.unreadable is not None:
        offset = partition.unreadable.past(offset)
    region = read_records(partition, offset, MAX_CHECK_BYTES, minimum_one=True)
    if region is None:
        return

    resources.is_checking_unreadable = True
    if isinstance(region, bytes):  # another node holds the segment
        read = partial(_from, region)
        start = 0
        end = len(region)
    else:
        read = partial(resources.files.pread, region.handle.fd)
        start = region.position
        end = region.position + region.size

    check = resources.searches.run(partial(_find, read, start, end, offset))
    check.add_done_callback(partial(_check_ended, partition, offset, region))


def _from(records: bytes, size: int, position: int) -> bytes:
    return records[position : position + size]


def _check_ended(
    partition: ReadablePartition, offset: int, region: FileRegion | bytes, check: Future[Unreadable | None]
) -> None:
    if not isinstance(region, bytes):
        region.handle.unpin()
    partition.resources.is_checking_unreadable = False

    if not check.cancelled() and isinstance(corruption := check.exception(), CorruptLog):
        logger.error("%s is damaged at or after offset %d, where a consumer reads: %s", partition, offset, corruption)
        if not partition.is_gone:
            partition.mark_suspect(offset)
        return
    if check.cancelled() or check.exception() is not None:
        logger.warning("%s: couldn't check the records at which a consumer is stuck: %s", partition, check)
        return

    found = check.result()
    known = partition.unreadable or UnreadableRanges()
    if found is not None and found.end <= partition.high_watermark and known.past(found.start) == found.start:
        partition.skip_unreadable(found.start, found.end)
        logger.error(
            "%s: consumers skip offsets %d to %d, because their producer wrote records that no client can read (%s)",
            partition,
            found.start,
            found.end - 1,
            found.reason,
        )


def _find(read: Read, start: int, limit: int, offset: int) -> Unreadable | None:
    """Find the unreadable range that begins at `offset`, if any. Runs on a thread. Raises CorruptLog, OSError."""
    pause = Pace().step
    stops_s = clocks.steady_s() + MAX_CHECK_S
    end = offset
    reason = ""
    batches = scan_verified(read, start, limit)

    try:
        for position, header in batches:
            records = memoryview(read(header.size_bytes, position))[HEADER_BYTES:]
            why = _why_unreadable(header, records, end, pause)
            if why is None:
                break
            reason = reason or why
            end = header.last_offset + 1
            if clocks.steady_s() > stops_s:
                break

        for _ in batches:  # verify the rest too: a corrupt length there can send a consumer to a random offset
            pause()
    except CorruptLog:
        if not reason:
            raise

    return Unreadable(offset, end, reason) if reason else None


def _why_unreadable(header: BatchHeader, packed: memoryview, offset: int, pause: Pause) -> str | None:
    """Why clients can't read the next record at or after `offset`, or None if it seems readable."""
    try:
        for _, _, _, offset_delta, *_ in walk(decompress(header.codec, packed), header, pause):
            if header.base_offset + offset_delta >= offset:
                break
    except InvalidOffsetDeltas:
        return None  # clients tolerate this
    except (CorruptMessage, InvalidRecord) as error:
        return str(error)
    except KafkaError:  # too large to unpack here, or the codec isn't installed
        return None
    return None
