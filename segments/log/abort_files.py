"""A log's `.aborts` file, which lists the aborted transactions whose abort markers are in that log.

read_committed consumers need the list to skip aborted records. The segment's metadata or checkpoint has the number of
aborts, so a missing file is noticed, and rebuilt from the log.
"""

from array import array
from collections.abc import Iterable
from struct import Struct

from walrusmq.protocol.records.scan import Read
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import write_whole
from walrusmq.segments.log.scanner import LogPlace, scan_log
from walrusmq.segments.log.small_files import little_endian, read_derived, unwrap, wrap
from walrusmq.segments.log.transactions import AbortFinder, Aborts, marker_at
from walrusmq.segments.segment import Abort

_KIND = b"WQab"
_VERSION = 1
_HEAD = Struct("<QQ")  # the position up to which it covers the log, entries
_COLUMNS = 3
_VALUE_BYTES = 8


def write_aborts(files: Files, path: str, aborts: Aborts, position: int, end_offset: int) -> None:
    """Store the aborts before the batch boundary at `position` and `end_offset`. Raises OSError."""
    earlier = aborts.before(end_offset)
    columns = earlier.producer_ids, earlier.first_offsets, earlier.marker_offsets
    payload = _HEAD.pack(position, len(earlier)) + b"".join(little_endian(column).tobytes() for column in columns)
    write_whole(files, path, wrap(_KIND, _VERSION, payload))


def decode_aborts(data: bytes) -> tuple[Aborts, int] | None:
    """A file's aborts, and the position up to which they cover the log. None if the file is invalid."""
    payload = unwrap(_KIND, _VERSION, data)
    if payload is None:
        return None
    position, count = _HEAD.unpack_from(payload)
    starts = [_HEAD.size + column * count * _VALUE_BYTES for column in range(_COLUMNS)]
    columns = [little_endian(array("q", payload[start : start + count * _VALUE_BYTES])) for start in starts]
    return Aborts.of_columns(*columns), position


def read_aborts(files: Files, path: str, position: int, end_offset: int) -> Aborts | None:
    """Read the aborts before the batch at `position` and `end_offset`.

    Returns None if the file is missing or invalid, or doesn't cover the log that far. Raises OSError.
    """
    aborts, covered = decode_aborts(read_derived(files, path)) or (None, 0)
    if aborts is None or covered < position:
        return None
    return aborts if covered == position else aborts.before(end_offset)


def find_aborts(read: Read, position: int, place: LogPlace, crossing: Iterable[Abort]) -> Aborts:
    """Rebuild the aborts by scanning the log up to `position`.

    `crossing` lists the aborted transactions that began in an earlier segment. Raises CorruptLog, OSError.
    """
    finder = AbortFinder(crossing)
    for at, header in scan_log(read, 0, position, place.first_offset, place):
        finder.observe(header, marker_at(read, at, header))
    return finder.aborts
