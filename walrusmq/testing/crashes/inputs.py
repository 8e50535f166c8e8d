"""A crash test's bookkeeping: which inputs have results, and how many more the service needs. It does no I/O.

Inputs are numbered from 1. One without a result is *overtaken* once a later input of its partition has a result, and
that one was sent after the last restart. Until then, the service may simply not have reached it.
"""

from collections import Counter, deque
from collections.abc import Iterable, Sequence
from statistics import median

from walrusmq.testing.crashes.status import Position

BATCH_RECORDS = 4
"""Inputs without keys go to a partition in batches of this size, because a poll of one record hides mistakes."""
MIN_BACKLOG = 16
"""A service has to work off this many inputs after each kill, until it has turned out to be slow."""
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
        """The inputs without a result, in the partitions that the service reads."""
        self.unread_partitions: set[int] = set()
        """A key may belong to a partition that the service has never fetched."""
        self.first_of_run = 1
        """The first input after the last restart."""
        self.newest_results: dict[int, int] = {}
        """For each partition, the highest input since the restart that has a result."""
        self.most_recent_results = 0
        """The most results that have come within `BUSY_S`."""

        self._min_backlog = MIN_BACKLOG
        self._max_extra_backlog = MAX_BUSY_BACKLOG
        self._largest_bulk = 0
        self._overtaken_at_s: dict[int, float] = {}
        self._vanished_at_s: dict[int, float] = {}
        self._recent_results_s: deque[float] = deque(maxlen=MAX_BUSY_BACKLOG)
        self._last_result_s = 0.0
        self._longest_pauses_s = [0.0]
        """For each run, the longest time without a result."""

    @property
    def usual_backlog(self) -> int:
        """A backlog that is enough to make the service write. It grows to the size of the largest bulk write."""
        return max(self._min_backlog, self._largest_bulk)

    @property
    def result_pause_s(self) -> float:
        """How long the service usually goes without a result."""
        return median([pause_s for pause_s in self._longest_pauses_s if pause_s] or [0.0])

    def fit_backlog(self) -> None:
        """From now on, give a slow service no more than keeps it busy, because each kill costs it a whole backlog."""
        self._min_backlog = max(BATCH_RECORDS, min(self.most_recent_results // 2, MIN_BACKLOG))

    def drop_extra_backlog(self) -> None:
        """From now on, let a fast service idle at times. After each kill, it repeats all that it hasn't committed."""
        self._max_extra_backlog = 0

    def plan(self, count: int, partitions: Sequence[int]) -> dict[int, int]:
        """The numbers of the next inputs, each with the partition that it goes to if it has no key."""
        sent = len(self.positions)
        return {index + 1: partitions[index // BATCH_RECORDS % len(partitions)] for index in range(sent, sent + count)}

    def add(self, positions: Iterable[Position]) -> None:
        """Note where the next inputs were stored."""
        for number, position in enumerate(positions, len(self.positions) + 1):
            self.positions[number] = position
            if position.partition not in self.unread_partitions:
                self.missing.add(number)

    def begin_run(self, now_s: float) -> None:
        """Note that a new run of the service has begun to read."""
        self.first_of_run = len(self.positions) + 1
        self.newest_results.clear()
        self._overtaken_at_s.clear()
        self._vanished_at_s.clear()
        self._longest_pauses_s.append(0.0)
        self._last_result_s = now_s

    def update(self, result_counts: Counter[int], now_s: float) -> None:
        """Replace the results. One that has disappeared is missing again."""
        found = self.missing & result_counts.keys()
        has_repeated = result_counts.total() - self.result_counts.total() > len(found)
        self._note_vanished(result_counts, now_s)
        self.result_counts = result_counts
        self.missing = {
            number
            for number in self.positions.keys() - result_counts.keys()
            if self.positions[number].partition not in self.unread_partitions
        }

        found_in_run = [number for number in found if number >= self.first_of_run]
        for number in found_in_run:
            partition = self.positions[number].partition
            self.newest_results[partition] = max(number, self.newest_results.get(partition, 0))

        self._overtaken_at_s = {
            number: self._overtaken_at_s.get(number, now_s)
            for number in self.missing
            if number < self.newest_results.get(self.positions[number].partition, 0)
        }

        if found or has_repeated:  # a service that repeats its work isn't silent
            pause_s = now_s - self._last_result_s
            if pause_s > BURST_GAP_S:
                self._largest_bulk = max(self._largest_bulk, len(found_in_run))
            self._longest_pauses_s[-1] = max(self._longest_pauses_s[-1], pause_s)
            self._last_result_s = now_s

            self._recent_results_s.extend([now_s] * len(found))
            self.most_recent_results = max(self.most_recent_results, self._count_recent_results(now_s))

    def _note_vanished(self, result_counts: Counter[int], now_s: float) -> None:
        if self.newest_results:  # until this run has a result, the restart may be the cause
            self._vanished_at_s |= dict.fromkeys(self.result_counts.keys() - result_counts.keys(), now_s)
        for number in self._vanished_at_s.keys() & result_counts.keys():
            del self._vanished_at_s[number]

    def _count_recent_results(self, now_s: float) -> int:
        return sum(at_s > now_s - BUSY_S for at_s in self._recent_results_s)

    def vanished_by(self, time_s: float) -> set[int]:
        """The inputs whose results have been gone since that time, although the service was running."""
        return {number for number, at_s in self._vanished_at_s.items() if at_s <= time_s}

    def partitions_of_run(self) -> set[int]:
        """The partitions that the service reads, and that have got inputs since the last restart."""
        numbers = range(self.first_of_run, len(self.positions) + 1)
        return {self.positions[number].partition for number in numbers} - self.unread_partitions

    def count_backlog(self) -> int:
        """How many inputs since the last restart the service hasn't reached yet."""
        return sum(number >= self.first_of_run for number in self.missing - self._overtaken_at_s.keys())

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
        # A silent service may be waiting for a full batch, or just be slow. So its backlog grows slowly at first.
        silent_s = now_s - self._last_result_s
        extra = min(self._count_recent_results(now_s), self._max_extra_backlog)
        busy_backlog = self._min_backlog + extra + int(2 * silent_s**2)

        wanted = min(max(self.usual_backlog, busy_backlog), MAX_BACKLOG)
        return whole_batches(wanted - self.count_backlog())


def whole_batches(count: int) -> int:
    """Round a number of inputs up to whole batches. A negative number gives 0."""
    batches = (count + BATCH_RECORDS - 1) // BATCH_RECORDS
    return max(batches, 0) * BATCH_RECORDS
