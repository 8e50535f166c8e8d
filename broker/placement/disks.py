"""Decides which disks must give up data, and which have room for more."""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass

from walrusmq.broker.placement.layout import Layout
from walrusmq.runtime.disk_space import DiskSpace

FILLING_SHARE = 0.80
"""Data leaves a disk that is fuller than this."""
RELIEVED_SHARE = 0.75
"""It does so until the disk is only this full."""
ROOMY_SHARE = 0.70
"""No move fills a disk beyond this. The margin keeps data from moving back."""
FOREIGN_SHARE = 0.50
"""If other programs use more of a disk than this, its fullness says nothing about the node."""


@dataclass(slots=True)
class Disk:
    """A node's disk, as it will be once the moves under way have ended."""

    space: DiskSpace
    held_bytes: int
    """The size of the node's replicas."""

    def add(self, size_bytes: int) -> None:
        """Count bytes that arrive, or with a negative size, that leave."""
        self.space = self.space.after(size_bytes)
        self.held_bytes += size_bytes

    def used_share(self, more_bytes: int = 0) -> float:
        return 1 - self.space.after(more_bytes).free_bytes / self.space.total_bytes

    @property
    def is_mostly_foreign(self) -> bool:
        return self.used_share(-self.held_bytes) > FOREIGN_SHARE

    def has_room(self, size_bytes: int) -> bool:
        """Whether a move that evens out the load may bring so many bytes."""
        if not self.space.after(size_bytes).has_room_for_repair(self.held_bytes + size_bytes):
            return False
        return self.used_share(size_bytes) <= ROOMY_SHARE or self.is_mostly_foreign


class Disks:
    """The disks of the nodes that have reported their space, during one round of planning."""

    def __init__(self, by_node: dict[int, Disk], without_room: Container[int] = ()) -> None:
        """``without_room`` are the nodes that had no room when they last reported."""
        self.by_node = by_node
        self._without_room = without_room
        self._are_all_filled = not any(disk.has_room(0) for disk in by_node.values())

    def filling(self, relieving: Iterable[int] = ()) -> set[int]:
        """The nodes that should give up data. Those that have begun ``relieving`` their disks go on for longer."""
        limits = dict.fromkeys(relieving, RELIEVED_SHARE)
        return {
            node_id
            for node_id, disk in self.by_node.items()
            if disk.used_share() > limits.get(node_id, FILLING_SHARE) and not disk.is_mostly_foreign
        }

    def is_relieved(self, node_id: int) -> bool:
        return self.by_node[node_id].used_share() <= RELIEVED_SHARE

    def has_room(self, node_id: int, size_bytes: int = 0) -> bool:
        """See `Disk.has_room`. A node that has never reported may be asked, since it refuses what doesn't fit."""
        disk = self.by_node.get(node_id)
        if disk is None:
            return node_id not in self._without_room
        if disk.has_room(size_bytes):
            return True

        # If all disks are well filled, a move that copies nothing makes none of them worse off than the others.
        return not size_bytes and not disk.space.is_full and self._are_all_filled

    def move(self, old: Iterable[int], new: Iterable[int], size_bytes: int) -> None:
        """Count that replicas of this size will be on the ``new`` nodes instead of the ``old`` ones."""
        for nodes, change in ((old, -size_bytes), (new, size_bytes)):
            for node_id in nodes:
                if node_id in self.by_node:
                    self.by_node[node_id].add(change)

    def taker(
        self, layout: Layout, holders: Sequence[int], source: int, size_bytes: int, candidates: Iterable[int]
    ) -> int | None:
        """The emptiest node that can take a replica in place of ``source``, without bringing the racks closer."""
        others = [node_id for node_id in holders if node_id != source]
        shares = {}
        for node_id in candidates:
            disk = self.by_node.get(node_id)
            if disk is None or node_id in holders or not disk.has_room(size_bytes):
                continue
            keeps_racks = layout.crowding([*others, node_id]) <= layout.crowding(holders)
            if keeps_racks and disk.used_share(size_bytes) <= ROOMY_SHARE:
                shares[node_id] = disk.used_share(size_bytes)
        return min(shares, key=shares.__getitem__, default=None)
