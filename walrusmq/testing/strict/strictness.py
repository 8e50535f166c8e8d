"""The settings and the watchers with which a test broker imitates Kafka's delays and limits."""

from __future__ import annotations

from collections.abc import Container
from typing import TYPE_CHECKING

from walrusmq.testing.strict.late_writes import HastyWrites, Holds, LateMarkers
from walrusmq.testing.strict.limits import Limits

if TYPE_CHECKING:
    from walrusmq.testing.faults.injection import Watcher

SETTINGS = {
    "group.initial.rebalance.delay.ms": 3000,
    "group.consumer.heartbeat.interval.ms": 5000,
    "group.share.heartbeat.interval.ms": 5000,
    "monitor.check.ms": 1000,  # or retention would lag behind a short log.retention.check.interval.ms
}
"""Kafka's timing. A setting that the test or its container gives wins."""


class Strictness:
    """What the nodes of one broker or cluster share."""

    def __init__(self, *, is_strict: bool) -> None:
        self.is_strict = is_strict
        self.markers = Holds()
        self.replication = Holds()
        self._shared_watchers: list[Watcher] = []
        if is_strict:
            from walrusmq.testing.strict.late_assignments import LateAssignments
            from walrusmq.testing.strict.late_metadata import LateMetadata

            self._shared_watchers += [LateMetadata(), LateAssignments(), LateMarkers(self.markers)]

    @property
    def settings(self) -> dict[str, int]:
        return SETTINGS if self.is_strict else {}

    def new_hasty_writes(self) -> HastyWrites:
        return HastyWrites(self.replication if self.is_strict else None)

    def watchers(self, given: Container[str]) -> list[Watcher]:
        """The watchers for one node. ``given`` has the names of the settings that the test has chosen."""
        return [*self._shared_watchers, Limits(given, is_strict=self.is_strict)]
