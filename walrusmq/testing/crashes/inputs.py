"""A crash test's bookkeeping: which inputs have results, and how many more the service needs. It does no I/O.

Inputs are numbered from 1. One without a result is *overtaken* once a later input of its partition has a result, and
that one was sent after the last restart. Until then, the service may simply not have reached it.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Sequence

from walrusmq.testing.crashes.status import Position

BATCH_RECORDS = 4
"""Inputs go to a partition in batches of this size, because a poll of a single record hides many mistakes."""
MIN_BACKLOG = 16
"""A slow service has to work off this many inputs after each kill."""
MAX_BACKLOG = 5000
MAX_BUSY_BACKLOG = 100
"""The most that a fast service gets on top. Each look at the results reads all of them, so they must stay few."""
BUSY_S = 0.5
"""A busy service has a backlog for about this long."""
BURST_GAP_S = 1.0
"""Results that follow a pause longer than this count as one bulk write."""


class Inputs:
    """The inputs that were sent, and their results."""

    def __init__(self) -> None:
        self.positions: dict[int, Position] = {}
        self.result_counts: Counter[int] = Counter()
        self.missing: set[int] = set()
        """The inputs without a result."""
        self.first_of_run = 1
        """The first input after the last restart."""
        self.newest_results: dict[int, int] = {}
        """For each partition, the highest input since the restart that has a result."""
        self.usual_backlog = MIN_BACKLOG
        """A backlog that is enough to make the service write. It grows to the size of the largest bulk write."""

        self._overtaken_at_s: dict[int, float] = {}
        self._recent_results_s: deque[float] = deque(maxlen=MAX_BUSY_BACKLOG)
        self._last_result_s = 0.0

    def plan(self, count: int, partitions: Sequence[int]) -> dict[int, int]:
        """The numbers of the next inputs, each with its partition."""
        sent = len(self.positions)
        return {index + 1: partitions[index // BATCH_RECORDS % len(partitions)] for index in range(sent, sent + count)}

    def add(self, positions: Iterable[Position]) -> None:
        """Note where the next inputs were stored."""
        for number, position in enumerate(positions, len(self.positions) + 1):
            self.positions[number] = position
            self.missing.add(number)

    def begin_run(self, now_s: float) -> None:
        """Note that a new run of the service has begun to read."""
        self.first_of_run = len(self.positions) + 1
        self.newest_results.clear()
        self._overtaken_at_s.clear()
        self._last_result_s = now_s

    def update(self, result_counts: Counter[int], now_s: float) -> None:
        """Replace the results. One that has disappeared is missing again."""
        found = self.missing & result_counts.keys()
        self.result_counts = result_counts
        self.missing = self.positions.keys() - result_counts.keys()

        found_in_run = [number for number in found if number >= self.first_of_run]
        for number in found_in_run:
            partition = self.positions[number].partition
            self.newest_results[partition] = max(number, self.newest_results.get(partition, 0))

        self._overtaken_at_s = {
            number: self._overtaken_at_s.get(number, now_s)
            for number in self.missing
            if number < self.newest_results.get(self.positions[number].partition, 0)
        }

        if found:
            if now_s > self._last_result_s + BURST_GAP_S:
                self.usual_backlog = max(self.usual_backlog, len(found_in_run))
            self._recent_results_s.extend([now_s] * len(found))
            self._last_result_s = now_s

    def missing_from_earlier_runs(self) -> set[int]:
        """The inputs without a result that were sent before the last restart."""
        return {number for number in self.missing if number < self.first_of_run}

    def overtaken_by(self, time_s: float) -> set[int]:
        """The inputs without a result that were already overtaken at that time."""
        return {number for number, at_s in self._overtaken_at_s.items() if at_s <= time_s}

    def repeated(self) -> set[int]:
        """The inputs with more than one result."""
        return {number for number, count in self.result_counts.items() if count > 1}

    def shortfall(self, now_s: float) -> int:
        """How many inputs to send now, to keep the service busy."""
        recent_results = sum(at_s > now_s - BUSY_S for at_s in self._recent_results_s)

        # A silent service may be waiting for a full batch, or just be slow. So its backlog grows slowly at first.
        silent_s = now_s - self._last_result_s
        wanted = max(self.usual_backlog, MIN_BACKLOG + recent_results + int(2 * silent_s**2))

        backlog = sum(number >= self.first_of_run for number in self.missing - self._overtaken_at_s.keys())
        return whole_batches(min(wanted, MAX_BACKLOG) - backlog)


def whole_batches(count: int) -> int:
    """Round a number of inputs up to whole batches. A negative number gives 0."""
    batches = (count + BATCH_RECORDS - 1) // BATCH_RECORDS
    return max(batches, 0) * BATCH_RECORDS
