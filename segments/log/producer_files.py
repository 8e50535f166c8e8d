"""A segment's `.producers` file: the producer state at the segment's first offset.

With this file, recovery can find the sequence numbers of idempotent producers from one segment alone. If it is missing
or invalid, it is rebuilt from earlier segments.
"""

import logging
from collections.abc import Sequence
from functools import partial
from struct import Struct

from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import read_whole, write_whole
from walrusmq.segments.log.corruption import scan_intact
from walrusmq.segments.log.gaps import load_gaps
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import LOG, PRODUCERS, PartitionFolder
from walrusmq.segments.log.producer_snapshots import decode_snapshot, encode_snapshot
from walrusmq.segments.log.producers import Producers, Snapshot
from walrusmq.segments.log.scanner import LogPlace, scan_log
from walrusmq.segments.log.small_files import unwrap, wrap
from walrusmq.segments.log.transactions import marker_at
from walrusmq.segments.segment import SealedSegment

_KIND = b"WQpr"
_VERSION = 1
_FIRST_OFFSET = Struct("<q")

logger = logging.getLogger("walrusmq.segments")


def write_producers(
    files: Files, folder: PartitionFolder, segment_id: int, first_offset: int, snapshot: Snapshot
) -> None:
    """Write a segment's `.producers` file, after creating an empty log if there is none. Raises OSError."""
    files.close(files.open(folder.file(segment_id, LOG), create=True))
    # Recovery takes this file as proof that the log existed. So a power loss must not keep the file and lose the log.
    files.sync_folder(folder.path)
    write_whole(files, folder.file(segment_id, PRODUCERS), producers_file(first_offset, encode_snapshot(snapshot)))


def producers_file(first_offset: int, encoded_snapshot: bytes) -> bytes:
    """The content of a `.producers` file."""
    return wrap(_KIND, _VERSION, _FIRST_OFFSET.pack(first_offset) + encoded_snapshot)


def save_producers(files: Files, log: OpenLog, snapshot: Snapshot) -> None:
    """Write the open segment's `.producers` file. If that fails, keep the snapshot in memory for a later retry."""
    try:
        write_producers(files, log.folder, log.segment.id, log.segment.first_offset, snapshot)
        files.sync_folder(log.folder.path)
        log.unwritten_producers = None
    except OSError as error:
        logger.warning("%s: its producer state couldn't be written: %s", log.file.path, error)
        log.unwritten_producers = snapshot


def read_producers(files: Files, folder: PartitionFolder, segment_id: int, first_offset: int) -> Snapshot | None:
    """The state at the segment's first offset, or None if the file is missing or invalid. Raises OSError."""
    return parse_producers(read_whole(files, folder.file(segment_id, PRODUCERS)), first_offset)


def parse_producers(data: bytes | None, first_offset: int) -> Snapshot | None:
    """Like `read_producers`, for the file's content."""
    payload = unwrap(_KIND, _VERSION, data) if data else None
    if payload is None or _FIRST_OFFSET.unpack_from(payload) != (first_offset,):
        return None
    return decode_snapshot(payload[_FIRST_OFFSET.size :])


def load_producers(
    files: Files, log: OpenLog, sealed: Sequence[SealedSegment], producers: Producers, now_ms: int
) -> bool:
    """Fill `producers` with the state at the open segment's first offset. Returns whether it had to scan `sealed`.

    `sealed` lists the earlier segments. Raises OSError.
    """
    folder = log.folder
    segment = log.segment
    snapshot = read_producers(files, folder, segment.id, segment.first_offset)
    begin = len(sealed)
    while snapshot is None and begin > 0:
        begin -= 1
        snapshot = read_producers(files, folder, sealed[begin].id, sealed[begin].first_offset)

    producers.restore(snapshot or [])
    for info in sealed[begin:]:
        _observe(files, folder, info, producers, now_ms)
    if begin == len(sealed):
        return False

    # The rebuilt state may be incomplete. A file would keep a failover from asking other replicas for the exact state.
    if not segment.is_replicated:
        save_producers(files, log, producers.snapshot(now_ms))
    return True


def observe_log(files: Files, path: str, place: LogPlace, producers: Producers, now_ms: int) -> None:
    """Advance `producers` from the start of a log to its end. Raises CorruptLog, OSError."""
    if not place.size_bytes:
        return
    fd = files.open(path)
    try:
        read = partial(files.pread, fd)
        for position, header in scan_log(read, 0, place.size_bytes, place.first_offset, place):
            producers.observe(header, now_ms, marker_at(read, position, header))
    finally:
        files.close(fd)


def _observe(files: Files, folder: PartitionFolder, segment: SealedSegment, producers: Producers, now_ms: int) -> None:
    if not segment.size_bytes:
        return

    path = folder.file(segment.id, LOG, segment.generation)
    try:
        fd = files.open(path)
    except FileNotFoundError:
        logger.error("%s is missing: the sequence numbers in it are lost", path)
        return

    try:
        read = partial(files.pread, fd)
        size = min(files.size(fd), segment.size_bytes)
        intact_bytes = 0
        for position, header in scan_intact(read, size, LogPlace.of_sealed(segment, load_gaps(files, path, segment))):
            intact_bytes += header.size_bytes
            producers.observe(header, now_ms, marker_at(read, position, header))
        if intact_bytes < size:
            logger.error("%s is damaged, and the sequence numbers in %d bytes are lost", path, size - intact_bytes)
    except CorruptLog as corruption:
        logger.error("%s is damaged, and the sequence numbers after that are lost: %s", path, corruption)
    finally:
        files.close(fd)
