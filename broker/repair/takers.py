"""Says which nodes should take the sealed segments that a lost or leaving node had: those that hold the least."""

import math
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from walrusmq.broker.cluster.disk_reports import DiskReports
from walrusmq.broker.placement.holdings import Holdings
from walrusmq.broker.placement.layout import layout_of
from walrusmq.runtime.work.tasks import SharedWork

if TYPE_CHECKING:
    from walrusmq.broker.cluster.peer_handlers import CallPeer
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.repair.segment_names import SegmentName

MAX_AGE_S = 10.0
"""Other leaders fill the same nodes. After this time, what they have copied is counted."""


class Takers:
    """Keeps each segment's order of nodes until its repair has ended, so that a retry continues the same copy."""

    def __init__(self, parts: NodeParts, call_peer: CallPeer) -> None:
        self._parts = parts
        self._reports = DiskReports(parts.image, parts.slicer, call_peer)
        self._shared_work = SharedWork()
        self._holdings: Holdings | None = None
        self._counted_s = -math.inf
        self._orders: dict[SegmentName, list[int]] = {}

    async def stop(self) -> None:
        """Stop counting."""
        await self._shared_work.end()

    def start_over(self) -> None:
        """Call this when the nodes have changed."""
        self._counted_s = -math.inf
        self._orders.clear()

    async def update(self) -> None:
        """Count what the nodes hold, unless that was done recently."""
        if self._parts.awake.monotonic() > self._counted_s + MAX_AGE_S:
            await self._shared_work.outcome(Holdings, self._count)

    async def _count(self) -> None:
        parts = self._parts
        holdings = Holdings(parts.settings, await self._reports.collect())
        await parts.slicer.run(holdings.count(parts.image))
        self._holdings = holdings
        self._counted_s = parts.awake.monotonic()

    def choose(self, name: SegmentName, size_bytes: int) -> bool:
        """Give a segment its order of nodes. Returns False if it has one already."""
        if name in self._orders or self._holdings is None:
            return False
        self._orders[name] = self._holdings.emptiest_first(layout_of(self._parts.image).nodes, size_bytes)
        return True

    def order_for(self, name: SegmentName) -> Sequence[int]:
        """The nodes, the emptiest first. Empty before `choose`."""
        return self._orders.get(name, ())

    def count(self, node_ids: Collection[int], size_bytes: int) -> None:
        """Count that these nodes are about to copy a segment."""
        if self._holdings is not None:
            self._holdings.add(node_ids, size_bytes)

    def forget(self, name: SegmentName) -> None:
        """Call this when a segment needs no more repair."""
        self._orders.pop(name, None)
