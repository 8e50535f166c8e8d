"""Recovery points: positions in an open segment's log up to which crash recovery needn't scan.

A segment's `.checkpoint` file holds its latest point, and is written periodically. A clean shutdown writes the points
of all partitions to the *clean shutdown file*, so that the next start scans nothing. That start removes the file
before it appends anything.
"""

from dataclasses import dataclass
from struct import Struct

from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import read_whole, remove_durably, write_whole
from walrusmq.segments.log.partition_folder import CHECKPOINT, TOPIC_ID_BYTES, PartitionFolder
from walrusmq.segments.log.small_files import read_derived, unwrap, wrap
from walrusmq.segments.segment import OpenSegment

CHECKPOINT_INTERVAL_BYTES = 32 << 20
"""How much log a recovery may have to scan. That takes 50 ms, or 500 ms on a slow disk."""

CLEAN_SHUTDOWN_FILE = "segments.clean"
_VERSION = 1
_CHECKPOINT_KIND = b"WQcp"
_CLEAN_SHUTDOWN_KIND = b"WQcl"
_POINT = Struct("<QqqQqqII")
_PARTITION = Struct(f"<{TOPIC_ID_BYTES}sI")


@dataclass(frozen=True, slots=True)
class RecoveryPoint:
    """A position between two batches of an open segment, and the state of the log at that position.

    `producers` is an encoded snapshot of the producers at that point. Times are in ms; -1 stands for none.
    """

    segment_id: int
    first_offset: int
    end_offset: int
    position: int
    max_timestamp: int
    started_ms: int
    producers: bytes
    transactions: bytes = b""
    """The result of `Transactions.encode`. At position 0, the transactions come from the segment's metadata."""

    def is_about(self, segment: OpenSegment) -> bool:
        return (self.segment_id, self.first_offset) == (segment.id, segment.first_offset)

    def encode(self) -> bytes:
        head = _POINT.pack(
            self.segment_id,
            self.first_offset,
            self.end_offset,
            self.position,
            self.max_timestamp,
            self.started_ms,
            len(self.producers),
            len(self.transactions),
        )
        return head + self.producers + self.transactions


def _decode(data: bytes, at: int) -> tuple[RecoveryPoint, int]:
    """The point that begins at `at`, and where it ends. The data passed the checksum of its file."""
    segment_id, first_offset, end_offset, position, max_timestamp, started_ms, *sizes = _POINT.unpack_from(data, at)
    producers_bytes, transactions_bytes = sizes
    producers_at = at + _POINT.size
    transactions_at = producers_at + producers_bytes
    end = transactions_at + transactions_bytes

    point = RecoveryPoint(
        segment_id=segment_id,
        first_offset=first_offset,
        end_offset=end_offset,
        position=position,
        max_timestamp=max_timestamp,
        started_ms=started_ms,
        producers=data[producers_at:transactions_at],
        transactions=data[transactions_at:end],
    )
    return point, end


def read_checkpoint(files: Files, folder: PartitionFolder, segment_id: int, first_offset: int) -> RecoveryPoint | None:
    """The segment's last checkpoint, or None if it is missing or invalid. Raises OSError."""
    payload = unwrap(_CHECKPOINT_KIND, _VERSION, read_derived(files, folder.file(segment_id, CHECKPOINT)))
    if payload is None:
        return None
    point, _ = _decode(payload, 0)
    return point if (point.segment_id, point.first_offset) == (segment_id, first_offset) else None


def write_checkpoint(files: Files, folder: PartitionFolder, point: RecoveryPoint) -> None:
    """Replace the segment's checkpoint. The log must be synced up to `point`. Raises OSError."""
    path = folder.file(point.segment_id, CHECKPOINT)
    write_whole(files, path, wrap(_CHECKPOINT_KIND, _VERSION, point.encode()))


type Points = dict[tuple[bytes, int], RecoveryPoint]
"""The exact ends of partitions by (topic id, partition)."""


def remove_clean_shutdown(files: Files, folder: str) -> None:
    """Remove the clean shutdown file, if there is one. Raises OSError."""
    remove_durably(files, f"{folder}/{CLEAN_SHUTDOWN_FILE}")


def read_clean_shutdown(files: Files, folder: str) -> Points:
    """Read where each log ended at the last shutdown. Empty if that shutdown wasn't clean. Raises OSError."""
    data = read_whole(files, f"{folder}/{CLEAN_SHUTDOWN_FILE}")
    payload = unwrap(_CLEAN_SHUTDOWN_KIND, _VERSION, data) if data else None
    points: Points = {}
    at = 0
    while payload is not None and at < len(payload):
        topic_id, index = _PARTITION.unpack_from(payload, at)
        points[topic_id, index], at = _decode(payload, at + _PARTITION.size)
    return points


def write_clean_shutdown(files: Files, folder: str, points: Points) -> None:
    """Mark the shutdown as clean. All `points` must be synced, and nothing may be written after. Raises OSError."""
    payload = b"".join(_PARTITION.pack(*key) + point.encode() for key, point in points.items())
    write_whole(files, f"{folder}/{CLEAN_SHUTDOWN_FILE}", wrap(_CLEAN_SHUTDOWN_KIND, _VERSION, payload))
    files.sync_folder(folder)
