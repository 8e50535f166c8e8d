"""Pins the logs that this node must keep although the metadata doesn't list them yet.

`Inventory` would remove a new replica, or a new generation. It is therefore *pinned* until the segment's
metadata changes. The pin needn't survive a restart, because the command that makes this node a holder is refused if
the node has restarted.
"""

import asyncio
from collections.abc import Callable, Container
from dataclasses import dataclass

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed, name_of
from walrusmq.segments.sealed.local_segments import LocalSegment
from walrusmq.segments.segment import SealedSegment


@dataclass(slots=True)
class Pin:
    """Protects a log from removal while the segment's metadata equals ``current``, or ``work`` is running."""

    current: SealedSegment
    work: asyncio.Task[None] | None = None


class KeptLogs:
    """The pins of one node. ``running`` has the tasks of the transfers that are under way."""

    def __init__(self, image: ClusterImage, running: Container[object]) -> None:
        self._image = image
        self._running = running
        self._pins: dict[SegmentName, dict[int, Pin]] = {}
        """By segment and generation."""
        self.on_abandoned: Callable[[SegmentName, int], None] | None = None
        """Hears of each abandoned generation. A failing disk may have kept its writer from removing it."""

    def keep(self, current: LocalSegment, generation: int) -> Pin:
        """Keep this generation of a segment's log until the segment changes."""
        pins = self._pins.setdefault(name_of(current), {})
        pin = pins.setdefault(generation, Pin(current.segment))

        if pin.current != current.segment and pin.work not in self._running:
            pin.work = None
        pin.current = current.segment
        return pin

    def abandon(self, name: SegmentName, generation: int) -> None:
        """Stop keeping a log that was never written, or that no other node has heard of."""
        self._pins.get(name, {}).pop(generation, None)
        if self.on_abandoned is not None:
            self.on_abandoned(name, generation)

    def forget_outdated(self, name: SegmentName) -> None:
        """Drop a segment's pins that no longer protect their logs."""
        current = find_sealed(self._image, name)
        valid = {
            generation: pin
            for generation, pin in self._pins.pop(name, {}).items()
            if (current is not None and pin.current == current.segment) or pin.work in self._running
        }
        if valid:
            self._pins[name] = valid

    def generations(self, name: SegmentName) -> set[int]:
        """Forget the outdated pins, and return the generations of a segment's log that are still kept."""
        self.forget_outdated(name)
        return self.known_generations(name)

    def known_generations(self, name: SegmentName) -> set[int]:
        """The generations that have a pin, even an outdated one."""
        return set(self._pins.get(name, ()))

    def segments(self) -> list[SegmentName]:
        """The segments that have `known_generations`."""
        return list(self._pins)
