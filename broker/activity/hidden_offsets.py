"""Finds the offsets that consumers never see, of markers, aborted records and empty batches, to leave them out of lag.

Otherwise a consumer that has read everything would still show a lag. A consumer that is further behind has a real lag,
in which a few markers hardly matter. Only batch headers are read, and each of them once.
"""

import asyncio
import contextlib
import logging
from collections import deque
from collections.abc import Generator, Iterable, Sequence

from walrusmq.broker.handlers.context import Services
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.lag import MAX_COUNTED_OFFSETS
from walrusmq.protocol.records.header import HEADER_BYTES, PLACED, BatchHeader, parse_header
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_reads import read_committed
from walrusmq.segments.segment import Abort

logger = logging.getLogger("walrusmq.overview")

MAX_RUNS = 200
"""How many ranges of markers and aborted records are kept for a partition."""
READ_BYTES = 256 << 10
READING_S = 0.15
"""The time limit for one refresh. The next refresh begins with the partitions that this one didn't reach."""
RETRY_S = 0.005
"""The pause before retrying a read that waits for another node, or for an index to be built."""


class MarkerScan:
    """Scans the end of one partition for hidden offsets, up to its last stable offset."""

    __slots__ = ("_has_transactions", "_max_offsets", "hidden", "scanned")

    def __init__(self, max_offsets: int = MAX_COUNTED_OFFSETS, max_runs: int = MAX_RUNS) -> None:
        self.scanned = 0
        self.hidden: deque[tuple[int, int]] = deque(maxlen=max_runs)
        """The first offset and the end of each run of markers and aborted records."""
        self._max_offsets = max_offsets
        self._has_transactions = False

    def advance(self, partition: Partition, files: Files) -> Steps[bool]:
        """Look at the new batches. False if some can't be read yet. Raises KafkaError and OSError."""
        stable = partition.last_stable_offset
        start = partition.log_start_offset

        if not self._has_transactions and stable > max(self.scanned, start):
            with contextlib.closing(_batches(partition, files, stable - 1, 1)) as batches:
                if (last := next(batches, None)) is None:
                    return False
            self._has_transactions = last[0].is_transactional or last[0].base_sequence == PLACED
            self.scanned = start if self._has_transactions else stable

        self.scanned = max(self.scanned, start, stable - self._max_offsets)
        while (before := self.scanned) < stable and not partition.is_gone:
            with contextlib.closing(_batches(partition, files, before, READ_BYTES)) as batches:
                for header, is_hidden in batches:
                    self._mark_scanned(max(header.base_offset, self.scanned), header.last_offset + 1, is_hidden)
                    yield
            if self.scanned == before:
                return False

        return True

    def _mark_scanned(self, first: int, end: int, is_hidden: bool) -> None:
        if is_hidden and first < end:
            is_joined = self.hidden and self.hidden[-1][1] == first
            self.hidden.append((self.hidden.pop()[0] if is_joined else first, end))
        self.scanned = max(self.scanned, end)


class HiddenOffsets:
    """The scans of the partitions that this node leads."""

    def __init__(self, node: Services) -> None:
        self._node = node
        self._scans: dict[Partition, MarkerScan] = {}
        """Each partition's scan, the least recently scanned first."""
        self._reading = asyncio.Lock()

    async def scan(self, partitions: Iterable[Partition]) -> dict[Partition, MarkerScan]:
        """Bring the scans of these partitions up to date, as far as the time allows, and forget all others."""
        async with self._reading:
            known = self._scans
            led = dict.fromkeys(partitions)
            self._scans = {
                partition: MarkerScan() async for partition in self._node.slicer.each(led) if partition not in known
            }
            self._scans |= {partition: scan for partition, scan in known.items() if partition in led}
            clock = asyncio.get_running_loop().time

            waiting = list(self._scans)
            ends_s = clock() + READING_S
            while waiting:
                each_in_turn = self._node.slicer.each(waiting)
                waiting = [
                    partition async for partition in each_in_turn if clock() < ends_s and await self._waits(partition)
                ]
                if waiting:
                    await asyncio.sleep(RETRY_S)
            return self._scans.copy()

    async def _waits(self, partition: Partition) -> bool:
        scan = self._scans[partition] = self._scans.pop(partition)
        if partition.is_gone or scan.scanned >= partition.last_stable_offset:
            return False
        try:
            return not await self._node.slicer.run(scan.advance(partition, self._node.store.files))
        except (KafkaError, OSError) as error:  # consumers get this error too, so it isn't hidden
            logger.debug("markers count as lag in %s: %s", partition, error)
            return False


def _batches(partition: Partition, files: Files, offset: int, max_bytes: int) -> Generator[tuple[BatchHeader, bool]]:
    """Yield the batch headers of one read, each with whether read_committed consumers skip the batch."""
    records, aborts, _ = read_committed(partition, offset, max_bytes, True)
    if records is None:
        return

    by_producer: dict[int, list[Abort]] = {}
    for abort in aborts:
        by_producer.setdefault(abort.producer_id, []).append(abort)

    try:
        at = 0
        size = records.size if isinstance(records, FileRegion) else len(records)
        while at + HEADER_BYTES <= size:
            if isinstance(records, FileRegion):
                header = parse_header(files.pread(records.handle.fd, HEADER_BYTES, records.position + at))
            else:
                header = parse_header(records, at)
            is_hidden = header.is_control or not header.record_count
            yield header, is_hidden or is_aborted(header, by_producer.get(header.producer_id, ()))
            at += max(header.size_bytes, HEADER_BYTES)
    finally:
        if isinstance(records, FileRegion):
            records.handle.unpin()


def is_aborted(header: BatchHeader, aborts: Sequence[Abort]) -> bool:
    """Whether a batch belongs to one of these transactions."""
    return header.is_transactional and any(
        abort.producer_id == header.producer_id and abort.first_offset <= header.last_offset < abort.marker_offset
        for abort in aborts
    )
