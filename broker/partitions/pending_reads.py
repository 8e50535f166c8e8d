"""Reads that can't be served at once, because their records are on another node or in the object store.

`read_records` never waits. It returns None, and the partition's watchers are told when it is worth another try.
"""

import asyncio
import contextlib
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Hashable
from typing import TYPE_CHECKING

from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.segments.leader.partition_reads import read_records

if TYPE_CHECKING:
    from walrusmq.protocol.frames import FileRegion
    from walrusmq.segments.reads.readable_partition import ReadablePartition


MAX_READS_PER_PARTITION = 16
"""The limit on a partition's unfinished reads. When a read ends, the partition's waiting fetches try again."""
RETRY_S = 0.5
"""How long a failed read's error is returned to consumers, before the read is tried again."""
LOOK_AGAIN_S = 0.1
"""How often a waiting read tries again. Some changes, such as a rebuilt index, don't notify the watchers."""


class PendingReads[Key: Hashable]:
    """The reads that one remote reader has under way, and those that have just failed.

    A key is read only once at a time, and all partitions that wait for it are notified when that ends.
    """

    def __init__(self, logger: logging.Logger) -> None:
        self._waiting: dict[Key, set[ReadablePartition]] = {}
        self._unfinished: Counter[ReadablePartition] = Counter()
        self._errors: dict[Key, str] = {}
        self._tasks = Tasks(logger)

    def __len__(self) -> int:
        return len(self._waiting)

    def __contains__(self, key: Key) -> bool:
        return key in self._waiting

    async def stop(self) -> None:
        """Cancel the reads."""
        await self._tasks.end()

    def error(self, key: Key) -> str | None:
        """Why this key's read has failed, if that was within `RETRY_S`."""
        return self._errors.get(key)

    def begin(self, partition: ReadablePartition, key: Key, load: Callable[[], Awaitable[None]]) -> bool:
        """Start a read or join it, unless it has just failed or the partition is at its limit.

        ``load`` puts the records where the reader will find them, or raises KafkaStorageError. Returns whether it runs.
        """
        if key in self._waiting:
            self._waiting[key].add(partition)
        elif key not in self._errors and self._unfinished[partition] < MAX_READS_PER_PARTITION:
            self._unfinished[partition] += 1
            self._waiting[key] = {partition}
            self._tasks.run(self._read(partition, key, load), f"reading {partition}")
            return True
        return False

    async def _read(self, reader: ReadablePartition, key: Key, load: Callable[[], Awaitable[None]]) -> None:
        try:
            await load()
        except KafkaStorageError as error:
            self._errors[key] = str(error)
            asyncio.get_running_loop().call_later(RETRY_S, self._errors.pop, key, None)
        finally:
            self._unfinished[reader] -= 1
            if not self._unfinished[reader]:
                del self._unfinished[reader]
            waiting = self._waiting.pop(key)

        for partition in waiting:
            partition.notify()


async def read_when_ready(partition: ReadablePartition, offset: int, max_bytes: int) -> FileRegion | bytes | None:
    """Like `read_records`, but wait for at least one batch. None if the partition goes away meanwhile.

    The caller limits the time.
    """
    while not partition.is_gone:
        if (records := read_records(partition, offset, max_bytes, minimum_one=True)) is not None:
            return records
        await wait_for_change(partition)
    return None


async def wait_for_change(partition: ReadablePartition) -> None:
    """Wait until a read that has found nothing is worth another try."""
    changed = asyncio.Event()

    def wake(_: ReadablePartition) -> None:
        changed.set()

    partition.watch(wake)
    try:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LOOK_AGAIN_S):
                await changed.wait()
    finally:
        partition.unwatch(wake)
