"""Appends that the disk refuses, usually because it is full.

Nothing of such a batch stays in the log. Its producer gets KAFKA_STORAGE_ERROR and retries, reads continue, and /readyz
gives the reason. Every append tries the disk again, so the partition recovers as soon as there is space.

`log/open_log.py` undoes the failed write, and `partition.py` reports it here.
"""

import errno
import logging

from walrusmq.runtime.disk.disk_space import DiskSpace
from walrusmq.runtime.disk.files import Files
from walrusmq.segments.counters import StoreCounters

logger = logging.getLogger("walrusmq.segments")


class RefusedWrites:
    """The partitions whose last append the disk refused."""

    def __init__(self, files: Files, counters: StoreCounters) -> None:
        self._files = files
        self._counters = counters
        self._errors: dict[object, OSError] = {}

    def __contains__(self, partition: object) -> bool:
        return partition in self._errors

    def __len__(self) -> int:
        return len(self._errors)

    def add(self, partition: object, error: OSError) -> None:
        """Record a failed append. It is logged once, until an append succeeds."""
        self._counters.failed_writes += 1
        if partition not in self._errors:
            logger.error("%s can't be written, so its producers get an error: %s", partition, error)
        self._errors[partition] = error

    def discard(self, partition: object) -> None:
        """Forget a partition's error, because an append has succeeded or the partition is gone."""
        self._errors.pop(partition, None)

    def clear(self) -> None:
        """Forget all errors except a full disk, because the disk has recovered.

        Waiting for a successful append isn't enough: a node that reports itself as not ready may get no more requests.
        """
        self._errors = {partition: error for partition, error in self._errors.items() if error.errno == errno.ENOSPC}

    def describe(self, folder: str) -> list[str]:
        """The partitions that can't be written now and why, one line each."""
        full = [partition for partition, error in self._errors.items() if error.errno == errno.ENOSPC]
        if full and not DiskSpace.of(self._files, folder).is_exhausted:
            for partition in full:
                del self._errors[partition]
        return [f"{partition} can't be written: {error}" for partition, error in self._errors.items()]
