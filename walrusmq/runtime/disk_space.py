"""The one rule for how full a disk is. Nodes act on it, and /readyz, the overview page and ``doctor`` report it."""

from __future__ import annotations

from typing import NamedTuple

from walrusmq.runtime.files import Files

EXHAUSTED_BYTES = 4 << 20
"""With less, the next few batches would be refused."""
FULL_BYTES = 64 << 20
"""The rest is kept for the open segments and the metadata log. The alert WalrusDiskFull has the same limit."""
TIGHT_BYTES = 128 << 20
"""`FULL_BYTES`, and room for both files of the journal."""
LOW_SHARE = 0.05
REPAIR_SHARE = 0.15
"""Repair leaves this much of a disk to new records, on top of `FULL_BYTES`."""


class DiskSpace(NamedTuple):
    """The space on a node's disk. Each of the four states implies those below it."""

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
        """The node follows no new segments, and partitions that were refused a write still count as unwritable."""
        return self.free_bytes < EXHAUSTED_BYTES

    @property
    def is_full(self) -> bool:
        """The node leads no new segments and takes no copies. Operators are told that this is a problem."""
        return self.free_bytes < FULL_BYTES

    @property
    def is_tight(self) -> bool:
        """The journal doesn't grow, and a flush gives its space back to the logs."""
        return self.free_bytes < TIGHT_BYTES

    @property
    def is_low(self) -> bool:
        """Operators get a warning."""
        return self.is_tight or self.free_bytes < LOW_SHARE * self.total_bytes

    def has_room_for_repair(self, held_bytes: int) -> bool:
        """Whether a node takes copies that could wait. One that holds little isn't what fills the disk."""
        return self.free_bytes >= FULL_BYTES + min(REPAIR_SHARE * self.total_bytes, held_bytes)

    def __str__(self) -> str:
        return f"its disk has only {max(0, self.free_bytes) >> 20} MB left"
