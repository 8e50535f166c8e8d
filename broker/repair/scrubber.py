"""Slowly verifies all sealed segments on this node, to find disk corruption while other replicas are still intact.

A single node has no other replica to repair from. It reports the corruption early, while a backup may still have the
records.
"""

import logging
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from walrusmq.broker.pacing.throttle import Throttle
from walrusmq.runtime.work.tasks import Tasks

if TYPE_CHECKING:
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.repair.local_replicas import LocalReplicas
    from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.repair")


SPREAD = 2_654_435_761
"""A large prime, so that consecutive starts of a node begin scrubbing at very different segments."""
PAUSE_BYTES = 1 << 30
"""Before each pass, the scrubber pauses for as long as reading this much would take.

Otherwise it would reread a small amount of data all the time.
"""
MIN_READ_BYTES = 1 << 16
"""The least that one read is charged against ``scrub.bytes.per.second``."""
MIN_PAUSE_S = 0.1


class Scrubber:
    """Verifies this node's sealed segments one after the other, at ``scrub.bytes.per.second``."""

    def __init__(self, parts: NodeParts, store: SegmentStore, local: Callable[[], LocalReplicas]) -> None:
        """``local`` is a function, so that the repair code isn't imported until the first pass."""
        self._parts = parts
        self._store = store
        self._local = local
        self._throttle = Throttle(lambda: parts.settings.scrub_bytes_per_second)
        self._tasks = Tasks(logger)

    def start(self) -> None:
        """Start scrubbing in the background. The first pass begins after a pause."""
        self._tasks.every(lambda: MIN_PAUSE_S, self._scrub_all, "scrubbing")

    async def stop(self) -> None:
        """Abandon the pass."""
        await self._tasks.end()

    async def _scrub_all(self) -> None:
        await self._throttle.spend(PAUSE_BYTES)
        async for name in self._parts.slicer.each(self._list_held_segments()):
            try:
                if name is not None:
                    await self._scrub(*name)
            except OSError as error:
                logger.warning("a segment can't be scrubbed: %s", error)

    def _list_held_segments(self) -> Iterator[tuple[bytes, int, int] | None]:
        """The segments that this node holds, with None in between so that the caller can yield to other work.

        Each start of the node begins at another segment, since a pass may take days.
        """
        image = self._parts.image
        shift = self._parts.me.incarnation
        for topic in _rotate_list(list(image.topics.values()), shift):
            for index in _rotate_list(list(range(len(topic.partitions))), shift):
                yield None
                for segment in _rotate_list(topic.partitions[index].sealed, shift):
                    yield (topic.id, index, segment.id) if self._store.holds(segment) else None

    async def _scrub(self, topic_id: bytes, index: int, segment_id: int) -> None:
        from walrusmq.broker.repair.segment_names import SegmentName, find_sealed
        from walrusmq.segments.sealed.replica_files import SealedReplica

        image = self._parts.image
        local = self._local()
        name = SegmentName(topic_id, index, segment_id)
        held = find_sealed(image, name)
        if held is None or not self._store.holds(held.segment):
            return

        folder = local.folder_of(held)
        replica = SealedReplica(self._store.files, folder, held.segment)
        while not replica.is_whole and find_sealed(image, name) == held:
            begin = replica.position
            corruption = await local.run(name, replica.check)
            self._parts.metrics.scrubbed_bytes += replica.position - begin

            # A read error may be temporary, so a single node doesn't give its only replica up. `ReadErrors` logs it.
            may_pass = replica.is_unreadable and len(image.nodes) == 1 and self._store.holds_alone(held.segment)
            if corruption is not None and not may_pass and find_sealed(image, name) == held:
                self._store.resources.report_corruption(folder, held.segment, corruption)

            await self._throttle.spend(max(replica.position - begin, MIN_READ_BYTES))
            if corruption is not None:
                return


def _rotate_list[T](items: list[T], shift: int) -> list[T]:
    place = shift * SPREAD % len(items) if items else 0
    return items[place:] + items[:place]
