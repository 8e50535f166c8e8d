"""An open segment's `.floor` file, which says that the offsets below a number may have been used.

A partition that has lost its last records skips their offsets, and the metadata records that when the segment is
sealed. But the repair comes first, and removes the evidence of the loss. If the node dies in between, this file tells
the next recovery how far to skip. Replicated segments don't use it, because their other replicas know the end.
"""

import logging
from struct import Struct

from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import read_whole, write_durably
from walrusmq.segments.log.checkpoint import RecoveryPoint
from walrusmq.segments.log.partition_folder import FLOOR, LOG, PartitionFolder
from walrusmq.segments.log.small_files import unwrap, wrap

logger = logging.getLogger("walrusmq.segments")

_KIND = b"WQfl"
_VERSION = 1
_OFFSET = Struct("<q")


def read_floor(files: Files, folder: PartitionFolder, segment_id: int) -> int:
    """The lowest offset that a new record may get, or 0 without a valid file. Raises OSError."""
    payload = unwrap(_KIND, _VERSION, read_whole(files, folder.file(segment_id, FLOOR)) or b"")
    return 0 if payload is None else int(_OFFSET.unpack(payload)[0])


def raise_floor(files: Files, folder: PartitionFolder, segment_id: int, offset: int) -> None:
    """Store a segment's floor, unless it is already that high."""
    path = folder.file(segment_id, FLOOR)
    try:
        if offset > read_floor(files, folder, segment_id):
            write_durably(files, path, wrap(_KIND, _VERSION, _OFFSET.pack(offset)))
    except OSError as error:  # a full disk mustn't stop the recovery
        logger.warning("%s can't be written, so a crash during this recovery may reuse offsets: %s", path, error)


def keep_end_of_short_log(files: Files, folder: PartitionFolder, point: RecoveryPoint) -> None:
    """If a log has shrunk since a clean shutdown, make its former end the floor. A start removes the only record."""
    try:
        size = files.size_of(folder.file(point.segment_id, LOG))
    except OSError:  # opening the partition reports it
        size = 0
    if size is not None and size < point.position:
        raise_floor(files, folder, point.segment_id, point.end_offset)
