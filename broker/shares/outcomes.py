"""Remembers how each share group's deliveries on this node have ended lately, as evidence of a broken queue."""

from collections.abc import Iterator
from dataclasses import dataclass

from walrusmq.protocol.messages.clients import UNMOVED_MS
from walrusmq.protocol.messages.internal.describe_activity import NEVER, QueueOutcomes
from walrusmq.runtime.limits.bounded_dict import BoundedDict

MAX_TALLIES = 5_000
"""The limit on pairs of a group and a topic. The least active are forgotten."""
MAX_BREAK_MS = UNMOVED_MS
"""A group that has been away for longer starts afresh. So a crash loop doesn't, nor does a partition that moves."""
FORGET_MS = 5 * 60_000
"""Failures stop counting when the last is this old."""


@dataclass(slots=True)
class Tally:
    """One group in one topic. The times are those of a monotonic clock."""

    began_ms: int
    left_ms: int = 0
    open_queues: int = 0
    accepted_ms: int | None = None
    failed_ms: int = 0
    failures: int = 0
    """The failed deliveries since the last accepted one."""


class Outcomes:
    """A tally outlives its queues, which close whenever their workers leave, or their partitions move."""

    def __init__(self) -> None:
        self._tallies: BoundedDict[tuple[str, str], Tally] = BoundedDict(MAX_TALLIES)

    def opened(self, group_id: str, topic: str, now_ms: int) -> None:
        """Note that a queue has been opened."""
        tally = self._tallies.use((group_id, topic))
        if tally is None or (not tally.open_queues and now_ms - tally.left_ms > MAX_BREAK_MS):
            tally = self._tallies[group_id, topic] = Tally(began_ms=now_ms)
        tally.open_queues += 1

    def closed(self, group_id: str, topic: str, now_ms: int) -> None:
        """Note that a queue has been closed."""
        if (tally := self._tallies.use((group_id, topic))) is not None:
            tally.open_queues = max(0, tally.open_queues - 1)
            tally.left_ms = now_ms

    def add(self, group_id: str, topic: str, now_ms: int, *, accepted: int, failed: int) -> None:
        """Count deliveries that have ended."""
        tally = self._tallies.use((group_id, topic))
        if tally is None:
            return

        if accepted:
            tally.accepted_ms = now_ms
            tally.failures = 0
        elif failed:
            tally.failures = failed + (tally.failures if now_ms - tally.failed_ms < FORGET_MS else 0)
            tally.failed_ms = now_ms

    def report(self, now_ms: int) -> Iterator[QueueOutcomes]:
        """The tallies that still say something. The others are forgotten."""
        for group_id, topic in list(self._tallies):
            if (group_id, topic) not in self._tallies:  # the caller may pause in between
                continue

            tally = self._tallies[group_id, topic]
            if tally.open_queues or now_ms - tally.left_ms <= MAX_BREAK_MS:
                yield QueueOutcomes(
                    group_id=group_id,
                    topic=topic,
                    watched_ms=now_ms - tally.began_ms,
                    accepted_age_ms=NEVER if tally.accepted_ms is None else max(0, now_ms - tally.accepted_ms),
                    failures=tally.failures if now_ms - tally.failed_ms < FORGET_MS else 0,
                )
            else:
                del self._tallies[group_id, topic]
