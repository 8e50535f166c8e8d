"""*Restore points*: what the metadata keeps of a deletion, so that it can be undone. No I/O.

Nothing is copied. A deleted topic stays in the image under a *hidden* name, and deleted records stay in their
partition's chain, below the log start. So uploads, repairs, snapshots and the sweeper treat them like any others.
"""

from collections.abc import Sequence
from typing import NamedTuple

HIDDEN_MARK = "~"
"""Stands between the former name and the id in a hidden name. No legal name has it."""
ID_DIGITS = 32
HIDDEN_CONFIGS = {
    "cleanup.policy": "delete",
    "local.retention.bytes": "0",
    "retention.bytes": "-1",
    "retention.ms": "-1",
    "segment.ms": "1",
    "walrus.rotation": "off",
}
"""With these, a hidden topic loses no record, and moves all from the nodes' disks to the object store."""
MAX_POINTS = 10
"""For each partition. The oldest goes first, so that routine purges don't pile up."""
SAME_POINT_MS = 86_400_000
"""A lowered retention deletes bit by bit. What it deletes within this time shares a point."""
BY_REQUEST = 0
"""The cause of a point that DeleteRecords has left."""


class RecordsPoint(NamedTuple):
    """Deleted offsets of a partition, whose segments are kept."""

    first_offset: int
    end_offset: int
    first_ms: int
    last_ms: int
    """When the first and the last of them were deleted."""
    cause: int = BY_REQUEST
    """The index in the metadata log of the command that lowered the retention, or `BY_REQUEST`."""
    retention_ms: int = -1
    """The limit of age that has deleted them, or -1."""


def with_point(points: Sequence[RecordsPoint], new: RecordsPoint) -> tuple[RecordsPoint, ...]:
    """A partition's points after another deletion, oldest first."""
    if points and new.cause != BY_REQUEST:
        last = points[-1]
        if last.cause == new.cause and new.last_ms - last.first_ms < SAME_POINT_MS:
            return (*points[:-1], new._replace(first_offset=last.first_offset, first_ms=last.first_ms))
    return (*points, new)[-MAX_POINTS:]


def hidden_name(name: str, topic_id: bytes) -> str:
    """The name of a deleted topic."""
    return f"{name}{HIDDEN_MARK}{topic_id.hex()}"


def is_hidden(name: str) -> bool:
    """Whether this name can only be that of a deleted topic, which no client may see."""
    return name[-ID_DIGITS - 1 : -ID_DIGITS] == HIDDEN_MARK


def former_name(name: str) -> str:
    """The name that clients knew. Any other than a hidden name stays as it is."""
    return name.partition(HIDDEN_MARK)[0]


def id_in(name: str) -> bytes:
    """The topic id in what `hidden_name` has returned."""
    return bytes.fromhex(name.partition(HIDDEN_MARK)[2])
