"""Verifies the batches of a read before they are sent, unless this process has only just written them.

The work is done on the event loop, like the `sendfile` that follows it. So each response has a budget, and its
*regions* (the file ranges to send) are shortened to fit that budget. Only a batch that is larger than the whole budget
goes to a thread.
"""

import asyncio
import sys
from collections.abc import Callable, Iterator
from functools import partial

from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.records.scan import Read
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.work.background import Background
from walrusmq.segments.log.indexes import OffsetIndex
from walrusmq.segments.log.running_sums import follow_sums
from walrusmq.segments.log.scanner import LogPlace, scan_log, skim_log

BUDGET_BYTES = 8 << 20
"""How much is verified for one response. That holds the event loop for 3 to 11 ms."""
BATCH_COST_BYTES = 4096
SKIMMED_BATCH_COST_BYTES = 2560
"""How much of the budget each batch uses in addition to its size, in `scan_log` and in the faster `skim_log`."""
FRESH_S = 10.0
"""How long bytes are trusted after they were written. They come from the page cache then, and not from the disk."""
KEEP_VERDICT_S = 10.0
"""How long the result of verifying a large batch is kept after its first use, or if it is an error."""
KEEP_FOR_CONSUMER_S = 3600.0
"""How long work that a fetch has asked for waits for its consumer's next fetch.

A fetch doesn't wait for such work while other partitions have records. If the work were dropped before a slow consumer
comes back, that consumer would never get the batch.
"""


class FreshOffsets:
    """Knows which records of an open log were appended within `FRESH_S`, at no cost to the appends.

    Now and then, a read notes the log's end offset and the time. Any record beyond that offset must have been appended
    after that time.
    """

    __slots__ = ("_newer_offset", "_newer_s", "_older_offset", "_older_s")

    def __init__(self) -> None:
        self._older_offset = self._newer_offset = sys.maxsize
        self._older_s = self._newer_s = float("-inf")

    def is_fresh(self, offset: int, end_offset: int, now_s: float) -> bool:
        """Whether a read that starts at `offset` needs no verification. The log now ends at `end_offset`."""
        if now_s - self._newer_s >= FRESH_S / 2:
            self._older_offset = self._newer_offset
            self._older_s = self._newer_s
            self._newer_offset = end_offset
            self._newer_s = now_s
        return offset >= self._newer_offset or (offset >= self._older_offset and now_s - self._older_s < FRESH_S)


class ReadVerifier:
    """Verifies the regions that a store's partitions read. Called on the event loop's thread."""

    def __init__(self, files: Files, searches: Background) -> None:
        """Large batches are verified on the thread `searches`."""
        self.files = files
        self._searches = searches
        self._left_bytes = BUDGET_BYTES
        self._verdicts: dict[tuple[object, int], asyncio.Future[tuple[int, int]]] = {}
        """The running and recent verifications of large batches, by open file and position."""
        self._unused: dict[tuple[object, int], asyncio.TimerHandle] = {}
        """The timers that drop the verdicts which no read has used yet."""

    def begin_response(self) -> None:
        """Renew the budget."""
        self._left_bytes = BUDGET_BYTES

    def allowance(self, max_bytes: int, minimum_one: bool) -> int:
        """How much of `max_bytes` the next read may have. A read with `minimum_one` is the first of its response."""
        if minimum_one:
            self.begin_response()
        return max(0, min(max_bytes, self._left_bytes))

    def charge_batches(self, batches: int) -> None:
        """Take other work on so many of a response's batches out of its budget."""
        self._left_bytes -= batches * BATCH_COST_BYTES

    def verify_region(
        self, region: FileRegion | None, index: OffsetIndex, place: LogPlace, when_ready: Callable[[], None]
    ) -> FileRegion | None:
        """Verify a region, and shorten it to the batches that fit the budget.

        Returns None while a thread verifies it, and calls `when_ready` afterwards. Raises CorruptLog and OSError.
        A region that isn't returned is unpinned.
        """
        if region is None:
            return None

        scan = partial(self._scan, region, *index.lookup_position(region.position), place, self._left_bytes)
        size = 0
        try:
            if region.size <= BUDGET_BYTES:
                size, cost = scan(index)
            else:
                size, cost = self._scan_on_thread(region, partial(scan, None), when_ready)
        finally:
            if not size:
                region.handle.unpin()
        if not size:
            return None

        region.size = size
        self._left_bytes -= cost
        return region

    def _scan(
        self, region: FileRegion, offset: int, begin: int, place: LogPlace, budget: int, index: OffsetIndex | None
    ) -> tuple[int, int]:
        """Verify a region, starting at the index entry before it.

        Returns the region's verified size, and the budget used. Without an ``index``, it is safe on any thread.
        """
        start = region.position
        end = region.position + region.size
        cost = 0
        read = partial(self.files.pread, region.handle.fd)

        for position, next_offset, batches in _verify_quickly(read, begin, end, offset, place, index):
            cost += position - begin + batches * SKIMMED_BATCH_COST_BYTES
            begin = position
            offset = next_offset
            if cost >= budget and position > start:
                return position - start, cost

        for at, header in scan_log(read, begin, end, offset, place):
            cost += header.batch_length + BATCH_COST_BYTES
            if cost >= budget and at >= start:
                return at + header.size_bytes - start, cost
        return end - start, cost

    def _scan_on_thread(
        self, region: FileRegion, scan: Callable[[], tuple[int, int]], when_ready: Callable[[], None]
    ) -> tuple[int, int]:
        key = region.handle, region.position
        if (verdict := self._verdicts.get(key)) is not None:
            if (timer := self._unused.pop(key, None)) is not None:
                timer.cancel()
                asyncio.get_running_loop().call_later(KEEP_VERDICT_S, self._forget, key)
            return verdict.result() if verdict.done() else (0, 0)

        def ended(verdict: asyncio.Future[tuple[int, int]]) -> None:
            region.handle.unpin()
            loop = asyncio.get_running_loop()
            if verdict.cancelled() or verdict.exception() is not None:  # the next read raises it
                loop.call_later(KEEP_VERDICT_S, self._forget, key)
            else:
                self._unused[key] = loop.call_later(KEEP_FOR_CONSUMER_S, self._forget, key)
            if not verdict.cancelled():
                when_ready()

        self._verdicts[key] = self._searches.run(scan)
        self._verdicts[key].add_done_callback(ended)
        region.handle.pin()
        return 0, 0

    def _forget(self, key: tuple[object, int]) -> None:
        del self._verdicts[key]
        self._unused.pop(key, None)


def _verify_quickly(
    read: Read, position: int, end: int, offset: int, place: LogPlace, index: OffsetIndex | None
) -> Iterator[tuple[int, int, int]]:
    """Follow the index's sums as far as they lead, and skim the rest. Yields what `skim_log` does."""
    if index is not None:
        for reached in follow_sums(read, index, position, end, place):
            position, offset, _ = reached
            yield reached
    yield from skim_log(read, position, end, offset, place)
