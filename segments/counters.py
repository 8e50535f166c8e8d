"""Counters of a store's writes and syncs. They are plain numbers, which the metrics exporter reads."""

from collections.abc import Callable

from walrusmq.runtime.timing import clocks

MAX_RECENT_SYNCS = 256
"""How many syncs are buffered before the metrics are updated.

Updating after each sync would add 3% to the cost of a small Produce request.
"""


class RecentSyncs:
    """Buffers the duration and record count of each sync, and passes them to `count` in bulk."""

    __slots__ = ("_count", "entries", "seconds")

    def __init__(self, count: Callable[[list[float], list[int]], None]) -> None:
        self._count = count
        self.seconds: list[float] = []
        self.entries: list[int] = []

    def add(self, seconds: float, entries: int) -> None:
        self.seconds.append(seconds)
        self.entries.append(max(0, entries))
        if len(self.seconds) >= MAX_RECENT_SYNCS:
            self.flush()

    def flush(self) -> None:
        """Pass the buffered syncs to the metrics now."""
        self._count(self.seconds, self.entries)
        self.seconds = []
        self.entries = []


class StoreCounters:
    """Totals since the node started."""

    __slots__ = (
        "damaged_replicas",
        "failed_syncs",
        "failed_writes",
        "recent_syncs",
        "slow_writes",
        "sync_began_at",
        "sync_seconds",
        "syncs",
    )

    def __init__(self) -> None:
        self.syncs = 0
        """Calls of fdatasync that the commit thread makes for batches, in their logs or in the journal."""
        self.sync_seconds = 0.0
        """The time spent in those syncs."""
        self.sync_began_at = 0.0
        """When the running sync began; 0 if there is none."""
        self.recent_syncs: RecentSyncs | None = None
        """Collects each sync for the histograms. None until monitoring sets it."""
        self.damaged_replicas = 0
        """Sealed logs that were found missing or corrupt."""
        self.failed_syncs = 0
        self.failed_writes = 0
        self.slow_writes = 0
        """Writes of batches that took longer than SLOW_WRITE_S, whether on the event loop or on the thread."""

    def begin_sync(self) -> float:
        """Record that the calling thread begins a sync. Returns the start time, for `end_sync`."""
        started = self.sync_began_at = clocks.steady_s()
        return started

    def end_sync(self, started: float) -> float:
        """Count the sync, and return how long it took."""
        seconds = clocks.steady_s() - started
        self.sync_began_at = 0.0
        self.sync_seconds += seconds
        self.syncs += 1
        return seconds

    def synced_s(self) -> float:
        """The time spent in syncs so far, including one that is still running."""
        finished_s = self.sync_seconds
        began_at = self.sync_began_at
        return finished_s + (clocks.steady_s() - began_at if began_at else 0.0)
