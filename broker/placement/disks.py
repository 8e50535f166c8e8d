"""Decides which disks must give up data, and which have room for more."""

from collections.abc import Collection, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass

from walrusmq.broker.placement.layout import Layout
from walrusmq.runtime.disk.disk_space import LOW_SHARE, DiskSpace
from walrusmq.segments.segment import PartitionKey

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
    """A node's disk as it was reported, and the moves that are planned or under way."""

    space: DiskSpace
    held_bytes: int
    """The size of the node's replicas."""
    arriving_bytes: int = 0
    leaving_bytes: int = 0
    """These make no room for other moves, since they may leave last."""

    def peak_share(self, more_bytes: int = 0) -> float:
        """How full the disk gets if everything arrives before anything leaves."""
        return self._share(self.arriving_bytes + more_bytes)

    @property
    def final_share(self) -> float:
        """How full the disk is after all moves."""
        return self._share(self.arriving_bytes - self.leaving_bytes)

    @property
    def is_mostly_foreign(self) -> bool:
        return self._share(-self.held_bytes) > FOREIGN_SHARE

    def has_room(self, size_bytes: int) -> bool:
        """Whether a move may bring so many bytes. One that brings none only needs a disk that isn't about to fill."""
        if not size_bytes:
            return not self.space.is_full and (self.peak_share() <= 1 - LOW_SHARE or self.is_mostly_foreign)

        more_bytes = self.arriving_bytes + size_bytes
        if not self.space.after(more_bytes).has_room_for_repair(self.held_bytes + more_bytes):
            return False
        return self.peak_share(size_bytes) <= ROOMY_SHARE or self.is_mostly_foreign

    def _share(self, more_bytes: int) -> float:
        return 1 - self.space.after(more_bytes).free_bytes / self.space.total_bytes


class Disks:
    """What the nodes have reported about their data, during one round of planning."""

    def __init__(
        self,
        by_node: dict[int, Disk],
        open_bytes: Mapping[PartitionKey, int] | None = None,
        shared: Set[PartitionKey] | None = None,
    ) -> None:
        self.by_node = by_node
        self.open_bytes = open_bytes
        """The sizes of the open segments that aren't empty, which the metadata lacks. None if they are unknown."""
        self.shared = shared
        """The partitions that share groups read. None if that is unknown."""

    def filling(self, relieving: Iterable[int] = ()) -> set[int]:
        """The nodes that should give up data. Those that have begun ``relieving`` their disks go on for longer."""
        limits = dict.fromkeys(relieving, RELIEVED_SHARE)
        return {
            node_id
            for node_id, disk in self.by_node.items()
            if disk.final_share > limits.get(node_id, FILLING_SHARE) and not disk.is_mostly_foreign
        }

    def is_relieved(self, node_id: int) -> bool:
        return self.by_node[node_id].final_share <= RELIEVED_SHARE

    def has_room(self, node_id: int, size_bytes: int = 0) -> bool:
        """See `Disk.has_room`. A node that has never reported may be asked, since it refuses what doesn't fit."""
        disk = self.by_node.get(node_id)
        return disk is None or disk.has_room(size_bytes)

    def move(self, old: Collection[int], new: Collection[int], size_bytes: int) -> None:
        """Count that replicas of this size go from the ``old`` nodes to the ``new``. A negative size undoes that."""
        for node_id in old:
            if node_id not in new and node_id in self.by_node:
                self.by_node[node_id].leaving_bytes += size_bytes
        for node_id in new:
            if node_id not in old and node_id in self.by_node:
                self.by_node[node_id].arriving_bytes += size_bytes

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
            if layout.keeps_racks(holders, [*others, node_id]) and disk.peak_share(size_bytes) <= ROOMY_SHARE:
                shares[node_id] = disk.peak_share(size_bytes)
        return min(shares, key=shares.__getitem__, default=None)
