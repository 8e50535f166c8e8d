"""Syncs take time, and a disk serves only a few at once. The others wait in line."""

from heapq import heapreplace


class SyncQueue:
    """One disk's queue. A sync is served by whichever of its ``lanes`` is free first."""

    def __init__(self, sync_us: int = 0, lanes: int = 1) -> None:
        self._sync_us = sync_us
        self._free_us = [0] * lanes

    def join(self, now_us: int) -> int:
        """Queue a sync, and return how long it takes from now on."""
        done_us = max(now_us, self._free_us[0]) + self._sync_us
        heapreplace(self._free_us, done_us)
        return done_us - now_us
