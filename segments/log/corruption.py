"""Finds corrupt ranges in the middle of a log, and moves them aside so that readers skip them.

A log is batches back to back. A write that was cut short leaves a torn tail, with nothing after it. Corruption is
different: a bit has flipped or a sector is gone, and the batches after it are intact.
"""

import re
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from struct import Struct
from typing import NamedTuple

from walrusmq.protocol.records.crc import crc32c
from walrusmq.protocol.records.header import HEADER_BYTES, BatchHeader, parse_header
from walrusmq.protocol.records.legacy import CRC_COVERS_FROM, CURRENT_MAGIC, MIN_BATCH_LENGTH
from walrusmq.protocol.records.scan import CorruptLog, Read, scan_verified
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import UNFINISHED, opened, write_exactly
from walrusmq.segments.log.indexes import MAX_RELATIVE_OFFSET
from walrusmq.segments.log.scanner import LogPlace, header_at, scan_log

COPY_BYTES = 1 << 20
"""The buffer size for searching or copying a log."""
SECTOR_BYTES = 512
"""The least that a disk writes or loses as a whole."""
MAX_FALSE_BATCHES = 1000
"""The search for an intact batch gives up after this many false matches. Record values can imitate batch headers."""
MAX_NAMED_RANGES = 20
"""How many ranges of missing offsets one message lists."""

_EPOCH_AND_MAGIC = Struct(">ib")
_SMALL_EPOCH_AND_MAGIC = rb"(?s)\x00\x00..\x02"
_ANY_EPOCH_AND_MAGIC = rb"(?s)....\x02"
_EPOCH_AT = 12
_UNWRITTEN = bytes(SECTOR_BYTES)


class ByteRange(NamedTuple):
    """A byte range in a log."""

    start: int
    end: int


def scan_intact(read: Read, end: int, place: LogPlace) -> Iterator[tuple[int, BatchHeader]]:
    """Like `scan_log` for a whole log, but skip what is corrupt. Raises OSError."""
    return _scan_past_corruption(read, 0, end, place.first_offset, place, [])


def find_corruption(read: Read, position: int, end: int, next_offset: int, place: LogPlace) -> list[ByteRange]:
    """Find the corrupt ranges that are followed by intact batches, from the `position` where a scan stopped.

    If there are none, the log ends in a torn tail. Raises OSError.
    """
    ranges: list[ByteRange] = []
    for _ in _scan_past_corruption(read, position, end, next_offset, place, ranges):
        pass
    return ranges


def end_of_intact(read: Read, position: int, end: int, next_offset: int, place: LogPlace) -> tuple[int, int]:
    """The position and the offset behind the last intact batch, searching from `position`. Raises OSError."""
    found = position, next_offset
    for at, header in _scan_past_corruption(read, position, end, next_offset, place, []):
        found = at + header.size_bytes, header.last_offset + 1
    return found


def describe_missing(read: Read, position: int, end: int, next_offset: int, place: LogPlace) -> str:
    """Name the offsets that are lost to the corruption starting at `position`, as in "offsets 3 to 5, 9".

    Raises OSError.
    """
    missing = []
    for at, header in _scan_past_corruption(read, position, end, next_offset, place, []):
        if at > position and header.base_offset > next_offset:
            missing.append((next_offset, header.base_offset - 1))
        position = at + header.size_bytes
        next_offset = header.last_offset + 1
    if position < max(end, place.size_bytes) and next_offset < place.end_offset:
        missing.append((next_offset, place.end_offset - 1))

    if not missing:
        return "the damaged batches"
    names = [str(first) if first == last else f"{first} to {last}" for first, last in missing[:MAX_NAMED_RANGES]]
    if len(missing) > MAX_NAMED_RANGES:
        names.append(f"and others up to {missing[-1][1]}")
    return f"{'offset' if missing[0][0] == missing[-1][1] else 'offsets'} {', '.join(names)}"


def _scan_past_corruption(
    read: Read, position: int, end: int, next_offset: int, place: LogPlace, skipped: list[ByteRange]
) -> Iterator[tuple[int, BatchHeader]]:
    """Yield the intact batches at or after `position`, and add the ranges between them to `skipped`."""
    while position < end:
        # Skipped corruption leaves a gap in the offsets, so the first batch after it may have any later offset.
        after_corruption = place._replace(gaps=None, max_last_gap_offset=sys.maxsize) if skipped else place
        try:
            _, first = next(scan_log(read, position, end, next_offset, after_corruption))
            for at, header in scan_log(read, position, end, first.base_offset, place):
                yield at, header
                next_offset = header.last_offset + 1
            return
        except CorruptLog as corruption:
            following = next_whole_batch(read, corruption.position, end, next_offset, place)
            if following is None:
                return
            skipped.append(ByteRange(corruption.position, following))
            position = following


def may_be_unwritten(read: Read, bad: ByteRange) -> bool:
    """Whether a power loss explains these bad bytes: a sector of them never reached the disk, and reads as zeros."""
    first_end = bad.start + SECTOR_BYTES - bad.start % SECTOR_BYTES
    if not any(read(min(first_end, bad.end) - bad.start, bad.start)):
        return True
    for position in range(first_end, bad.end, COPY_BYTES):
        block = read(COPY_BYTES, position)
        starts = range(0, min(COPY_BYTES, bad.end - position), SECTOR_BYTES)
        if any(block.startswith(_UNWRITTEN, start) for start in starts):
            return True
    return False


def next_whole_batch(read: Read, position: int, end: int, next_offset: int, place: LogPlace) -> int | None:
    """The start of the next intact batch after the corrupt one at `position`, or `end` if the search gave up.

    A record's value may itself contain a batch. So a match inside the corrupt batch counts only if the corruption is in
    that batch's length field. The checksum doesn't cover that field, so it is then valid for the bytes up to the match.
    """
    corrupt = parse_header(read(HEADER_BYTES, position)) if end - position >= HEADER_BYTES else None
    claimed_end = position
    if corrupt is not None and (_fits(corrupt, next_offset, place) or is_whole(read, position, end)):
        claimed_end = position + corrupt.size_bytes

    false_batches = 0
    checksum = 0
    summed = position + CRC_COVERS_FROM
    for at, header in _candidates(read, position + 1, end, next_offset, place):
        if at < claimed_end and corrupt is not None:
            if header.base_offset <= corrupt.last_offset or at < summed:
                continue
            checksum = _checksum(read, summed, at, checksum)
            summed = at
            if checksum != corrupt.crc:
                continue

        if is_whole(read, at, end):
            return at
        false_batches += 1
        if false_batches == MAX_FALSE_BATCHES:
            return end
    return None


def _candidates(
    read: Read, position: int, end: int, next_offset: int, place: LogPlace
) -> Iterator[tuple[int, BatchHeader]]:
    """Yield possible batch starts at or after `position`, by searching for the bytes of the leader epoch and the magic.

    Both the segment's epoch and the epoch of the log's first batch are searched for. Without a known epoch, or with
    several, any will do.
    """
    if place.leader_epoch is None or len(place.epochs) > 1:
        yield from _matches(read, position, end, next_offset, place, _ANY_EPOCH_AND_MAGIC)
        return

    epochs = [place.leader_epoch]
    if (first := header_at(read, 0, end)) is not None:
        epochs.append(first.partition_leader_epoch)
    patterns = {re.escape(_EPOCH_AND_MAGIC.pack(epoch, CURRENT_MAGIC)) for epoch in epochs}
    yield from _matches(read, position, end, next_offset, place, b"|".join(sorted(patterns)))

    # An upgrade or a restore may have changed the segment's epoch. If the first header is corrupt too, the epoch in the
    # batches is unknown, so try every plausible value.
    if place.max_other_epoch > 0 and next_offset == place.first_offset:
        for at, header in _matches(read, position, end, next_offset, place, _SMALL_EPOCH_AND_MAGIC):
            if header.partition_leader_epoch <= place.max_other_epoch and header.partition_leader_epoch not in epochs:
                yield at, header


def _matches(
    read: Read, position: int, end: int, next_offset: int, place: LogPlace, pattern: bytes
) -> Iterator[tuple[int, BatchHeader]]:
    """The plausible headers at or after `position` whose epoch and magic match a regular expression."""
    search = re.compile(pattern).search
    while end - position >= HEADER_BYTES:
        block = read(min(COPY_BYTES, end - position), position)
        last = len(block) - HEADER_BYTES
        found = search(block, _EPOCH_AT)
        while found is not None and (start := found.start() - _EPOCH_AT) <= last:
            header = parse_header(block, start)
            if _fits(header, next_offset, place):
                yield position + start, header
            found = search(block, found.start() + 1)
        position += max(last, 0) + 1


def _fits(header: BatchHeader, next_offset: int, place: LogPlace) -> bool:
    """Whether this may be the header of a batch in this segment, at or after `next_offset`."""
    return (
        header.magic == CURRENT_MAGIC
        and header.batch_length >= MIN_BATCH_LENGTH
        and next_offset <= header.base_offset <= place.first_offset + MAX_RELATIVE_OFFSET
    )


def is_whole(read: Read, position: int, end: int) -> bool:
    """Whether a batch that matches its checksum begins at `position`, whatever its offset and epoch."""
    try:
        next(scan_verified(read, position, end))
    except CorruptLog:
        return False
    return True


def _checksum(read: Read, position: int, end: int, checksum: int) -> int:
    for at in range(position, end, COPY_BYTES):
        checksum = crc32c(read(min(COPY_BYTES, end - at), at), checksum)
    return checksum


def remove_ranges(files: Files, path: str, ranges: Sequence[ByteRange], kept_path: str) -> None:
    """Rewrite a log without these ranges, and save their bytes to `kept_path`. Raises OSError.

    A crash leaves either the old log or the new one. If the disk has no room for the copies, they are removed again.
    """
    with opened(files, path) as fd:
        size = files.size(fd)
        is_tail = ranges[0].end == size
        starts = [0, *(batch_range.end for batch_range in ranges)]
        ends = [*(batch_range.start for batch_range in ranges), size]

        try:
            copy_out(files, path, ranges, kept_path)
            if not is_tail:
                copy_out(files, path, list(map(ByteRange, starts, ends, strict=False)), path + UNFINISHED)
        except OSError:
            for unfinished in (path + UNFINISHED, kept_path):
                with suppress(OSError):  # the first error is the one to report
                    files.unlink(unfinished)
            raise

        if is_tail:
            files.ftruncate(fd, ranges[0].start)
            return
    files.replace(path + UNFINISHED, path)


def copy_out(files: Files, path: str, ranges: Sequence[ByteRange], kept_path: str) -> None:
    """Save these ranges of a file to `kept_path`. Raises OSError."""
    with opened(files, path) as source, opened(files, kept_path, create=True) as fd:
        position = 0
        for start, end in ranges:
            for at in range(start, end, COPY_BYTES):
                piece = files.pread(source, min(COPY_BYTES, end - at), at)
                write_exactly(files, fd, piece, position)
                position += len(piece)
        files.ftruncate(fd, position)
        files.fdatasync(fd)
    files.sync_folder(kept_path.rpartition("/")[0])  # the copy's name must be durable before the original loses bytes
