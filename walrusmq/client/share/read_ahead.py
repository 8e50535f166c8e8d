"""Decides how many jobs a share consumer fetches beyond those that its program waits for. No I/O and no clock.

A fetch costs far more than a quick job. But no other worker can have a fetched job, and it loses a delivery if this
worker dies. So only a program that keeps finishing its jobs quickly reads ahead, and only under three rules:

- The leader can take a job back without counting the delivery.
- A job that the program hasn't taken within `MAX_AHEAD_S` is put back.
- Jobs wait only beside other first deliveries. So a job that kills its workers costs the others one delivery each.
"""

QUICK_S = 0.001
"""The longest average time between two jobs that counts as quick."""
MAX_PAUSE_S = 0.05
"""How far a program may fall behind that pace. A busy machine or a garbage collection pauses even the quickest one."""
MIN_QUICK_JOBS = 8
"""Reading ahead begins after this many quick jobs, and then at most doubles with each fetch."""
MAX_AHEAD = 200
"""By default, a group may lock ten times as many records of a partition."""
MAX_AHEAD_S = 0.25


class ReadAhead:
    """Follows the program's pace."""

    def __init__(self) -> None:
        self._quick_count = 0
        self._count = 0
        self._busy_s = 0.0
        self._behind_s = 0.0

    def note(self, count: int, busy_s: float) -> None:
        """Note that some jobs have kept the program busy for this long."""
        self._count += count
        self._busy_s += busy_s

    def stop(self) -> None:
        """Start again without reading ahead, after a failed or repeated job."""
        self._quick_count = 0
        self._count = 0
        self._busy_s = 0.0

    def plan(self) -> int:
        """How many more jobs the next fetch may ask for."""
        excess_s = self._busy_s - self._count * QUICK_S
        self._behind_s = max(self._behind_s + excess_s, 0)
        if self._behind_s > MAX_PAUSE_S:
            self._behind_s = MAX_PAUSE_S
            self._quick_count = 0
        elif excess_s <= 0:
            self._quick_count = min(self._quick_count + self._count, MAX_AHEAD)

        self._count = 0
        self._busy_s = 0.0
        return self._quick_count if self._quick_count >= MIN_QUICK_JOBS else 0
