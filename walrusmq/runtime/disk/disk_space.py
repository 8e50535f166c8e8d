"""The one rule for how full a disk is. Nodes act on it, and /readyz, the overview page and ``doctor`` report it."""

from typing import NamedTuple

from walrusmq.runtime.disk.files import Files

EXHAUSTED_BYTES = 4 << 20
"""With less free space, the next few writes would fail."""
FULL_BYTES = 64 << 20
"""This much free space is reserved for open segments and the metadata log. The alert WalrusDiskFull uses it too."""
TIGHT_BYTES = 128 << 20
"""`FULL_BYTES`, and room for both files of the journal."""
LOW_SHARE = 0.05
REPAIR_SHARE = 0.15
"""The fraction of a disk that re-replication leaves free for new records, on top of `FULL_BYTES`."""


class DiskSpace(NamedTuple):
    """The space on a node's disk. Exhausted implies full, which implies tight, which implies low."""

    free_bytes: int
    total_bytes: int

    @classmethod
    def of(cls, files: Files, folder: str) -> DiskSpace:
        """The space on the disk that holds a folder. Raises OSError."""
        return cls(files.free_bytes(folder), files.total_bytes(folder))

    def after(self, size_bytes: int) -> DiskSpace:
        """The space once this much more is written."""
        return self._replace(free_bytes=self.free_bytes - size_bytes)

    @property
    def is_exhausted(self) -> bool:
        """Whether the disk is too full for the node to store new segments, even as a follower.

        Partitions with a failed write stay unwritable.
        """
        return self.free_bytes < EXHAUSTED_BYTES

    @property
    def is_full(self) -> bool:
        """Whether the node must not lead new segments or receive more replicas. Operators see this as a problem."""
        return self.free_bytes < FULL_BYTES

    @property
    def is_tight(self) -> bool:
        """Whether the write-ahead journal must stop growing, and free its space after each flush."""
        return self.free_bytes < TIGHT_BYTES

    @property
    def is_low(self) -> bool:
        """Whether operators should get a warning."""
        return self.is_tight or self.free_bytes < LOW_SHARE * self.total_bytes

    def has_room_for_repair(self, held_bytes: int) -> bool:
        """Whether the node has room for replicas that aren't urgent.

        The reserve is at most ``held_bytes``, the size of the node's own data, so that a disk filled by other programs
        doesn't block a small node.
        """
        return self.free_bytes >= FULL_BYTES + min(REPAIR_SHARE * self.total_bytes, held_bytes)

    def __str__(self) -> str:
        return f"its disk has only {max(0, self.free_bytes) >> 20} MB left"
