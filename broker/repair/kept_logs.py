"""Marks the logs that this node must keep although the metadata doesn't list them yet.

`Inventory` would remove a new replica, or a new generation. It is therefore marked as *kept* until the segment's
metadata changes. The mark needn't survive a restart, because the command that makes this node a holder is refused if
the node has restarted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container
from dataclasses import dataclass

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed, name_of
from walrusmq.segments.sealed.local_segments import LocalSegment
from walrusmq.segments.segment import SealedSegment


@dataclass(slots=True)
class Mark:
    """Protects a log from removal while the segment's metadata equals ``current``, or ``work`` is running."""

    current: SealedSegment
    work: asyncio.Task[None] | None = None


class KeptLogs:
    """The marks of one node. ``running`` has the tasks of the transfers that are under way."""

    def __init__(self, image: ClusterImage, running: Container[object]) -> None:
        self._image = image
        self._running = running
        self._marks: dict[SegmentName, dict[int, Mark]] = {}
        """By segment and generation."""
        self.on_abandoned: Callable[[SegmentName, int], None] | None = None
        """Hears of each abandoned generation. A failing disk may have kept its writer from removing it."""

    def keep(self, current: LocalSegment, generation: int) -> Mark:
        """Keep this generation of a segment's log until the segment changes."""
        marks = self._marks.setdefault(name_of(current), {})
        mark = marks.setdefault(generation, Mark(current.segment))

        if mark.current != current.segment and mark.work not in self._running:
            mark.work = None
        mark.current = current.segment
        return mark

    def abandon(self, name: SegmentName, generation: int) -> None:
        """Stop keeping a log that was never written, or that no other node has heard of."""
        self._marks.get(name, {}).pop(generation, None)
        if self.on_abandoned is not None:
            self.on_abandoned(name, generation)

    def forget_outdated(self, name: SegmentName) -> None:
        """Drop a segment's marks that no longer protect their logs."""
        current = find_sealed(self._image, name)
        valid = {
            generation: mark
            for generation, mark in self._marks.pop(name, {}).items()
            if (current is not None and mark.current == current.segment) or mark.work in self._running
        }
        if valid:
            self._marks[name] = valid

    def generations(self, name: SegmentName) -> set[int]:
        """Forget the outdated marks, and return the generations of a segment's log that are still kept."""
        self.forget_outdated(name)
        return self.known_generations(name)

    def known_generations(self, name: SegmentName) -> set[int]:
        """The generations that have a mark, even an outdated one."""
        return set(self._marks.get(name, ()))

    def segments(self) -> list[SegmentName]:
        """The segments that have `known_generations`."""
        return list(self._marks)
