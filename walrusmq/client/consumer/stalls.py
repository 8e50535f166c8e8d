"""Notices a program that has stopped finishing its records. Its heartbeats go on, so the group can't tell.

Each holdup is logged. The member is *stuck*, and leaves its group, only after ``max_poll_interval_ms`` or if its
reading task has crashed. With a limit by default, a record that is merely slow would be repeated forever.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Iterator
from typing import Protocol

from walrusmq.client.consumer.fetcher import Fetcher
from walrusmq.client.consumer.progress import HandedRecords, Holdup
from walrusmq.client.handlers import FIRST_WARNING_S, NEXT_WARNING_S
from walrusmq.client.metadata import TopicPartition
from walrusmq.runtime.timing import clocks

CHECK_S = 1.0

log = logging.getLogger("walrusmq.client")


class HasHoldups(Protocol):
    """A `Dispatcher`, as the watch sees it."""

    def holdups(self) -> Iterator[Holdup]: ...


class StallWatch:
    """Looks at the records in progress once a second, so that reading needs no timer for each."""

    def __init__(self, fetcher: Fetcher, progress: HandedRecords) -> None:
        self.dispatchers: set[HasHoldups] = set()
        self._fetcher = fetcher
        self._progress = progress

        self._limit_s = math.inf
        self._on_stuck: Callable[[str], None] | None = None
        """None without a group."""
        self._unread_since = math.inf
        self._warned_at: dict[tuple[TopicPartition, int], float] = {}

    def report_to(self, on_stuck: Callable[[str], None], max_poll_interval_ms: int | None) -> None:
        """Call a group's ``on_stuck`` with the reason, for as long as the member is stuck."""
        self._on_stuck = on_stuck
        if max_poll_interval_ms is not None:
            self._limit_s = max_poll_interval_ms / 1000

    async def run(self) -> None:
        """Check until cancelled."""
        while True:
            await asyncio.sleep(min(CHECK_S, self._limit_s))
            self.warn()
            if self._on_stuck is not None and (why := self._why_stuck()) is not None:
                self._on_stuck(why)

    def has_resumed(self, since: float) -> bool:
        """Whether the program is ready for records again."""
        return self._why_stuck() is None if self.dispatchers else self._progress.read_at > since

    def warn(self) -> None:
        """Name the first record of each partition that has been held up for long."""
        now = clocks.steady_s()
        lasting = [holdup for holdup in self._holdups() if now - holdup.since >= FIRST_WARNING_S]
        first_ones = {holdup.where: holdup for holdup in sorted(lasting, reverse=True)}

        earlier = self._warned_at
        self._warned_at = {}
        for where, offset, cause, since, _ in first_ones.values():
            warned_at = earlier.get((where, offset), -math.inf)
            if now - warned_at >= NEXT_WARNING_S:
                warned_at = now
                log.warning("%s has been held up at offset %d for %.0f s: %s", where, offset, now - since, cause)
            self._warned_at[where, offset] = warned_at

    def _why_stuck(self) -> str | None:
        oldest = min(self._holdups(), key=lambda holdup: holdup.attempt_since, default=None)
        if oldest is None:
            return None

        now = clocks.steady_s()
        if now - oldest.attempt_since >= self._limit_s:
            return f"{oldest.where} at offset {oldest.offset} has taken longer than max_poll_interval_ms"

        is_deserted = not self.dispatchers and now - self._progress.read_at >= FIRST_WARNING_S
        return self._progress.describe_crash() if is_deserted else None

    def _holdups(self) -> list[Holdup]:
        holdups = [holdup for dispatcher in self.dispatchers for holdup in dispatcher.holdups()]
        if self._on_stuck is None:  # without a group, a program may stop reading for as long as it likes
            return holdups

        holdups += self._progress.holdups()
        unread = self._find_unread()
        return holdups or unread

    def _find_unread(self) -> list[Holdup]:
        position = next((position for position in self._fetcher.readable if position.has_unread), None)
        if position is None or self.dispatchers:
            self._unread_since = math.inf
            return []

        self._unread_since = min(self._unread_since, clocks.steady_s())
        since = max(self._unread_since, self._progress.read_at)
        return [Holdup(position.where, position.next_offset or 0, "the program doesn't read", since, since)]
