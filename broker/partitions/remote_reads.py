"""Reads of sealed segments that other nodes hold, for the partitions that this node serves.

Leadership moves from segment to segment, so a leader often lacks older segments. It asks a *holder*, which is a node
with a replica. Whenever a consumer gets a chunk, the next is prefetched if it fits. An uploaded segment is read from
the object store if no live node holds it, or its holders fail.
"""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from walrusmq.broker.partitions.fetched_chunks import FetchedChunks
from walrusmq.broker.partitions.holder_requests import HolderRequests
from walrusmq.broker.partitions.pending_reads import PendingReads
from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.messages.internal.find_timestamp import FindTimestampRequest, FindTimestampResponse
from walrusmq.protocol.messages.internal.read_segment import ReadSegmentRequest, ReadSegmentResponse
from walrusmq.segments.leader.partition_reads import small_segments_after
from walrusmq.segments.log.verification import KEEP_FOR_CONSUMER_S
from walrusmq.segments.reads.committed_reads import RecordsWithAborts
from walrusmq.segments.reads.readable_partition import ReadablePartition
from walrusmq.segments.segment import Abort, SealedSegment

if TYPE_CHECKING:
    from walrusmq.broker.cluster.peer_handlers import CallPeer
    from walrusmq.protocol.frames import FileRegion
    from walrusmq.segments.resources import RemoteReader

logger = logging.getLogger("walrusmq.partitions")

MAX_RANGE_BYTES = 1 << 22
"""The limit on one remote read, however much the consumer asks for."""
MAX_READS_PER_HOLDER = 16
"""The limit on concurrent reads from one set of holders. A holder keeps each answer in memory until it is sent."""
KEEP_S = 60.0
"""How long prefetched data waits. Its consumer may have left, or followed the partition to another node."""
READ_TIMEOUT_MS = 5_000
SLOWEST_BYTES_PER_MS = 1_000
"""A read gets more time if its topic allows large batches: enough to receive one at this rate."""
END_OF_TIME = 2**63 - 1
"""A timestamp that matches no record. It is used to ask only for a file's modification time."""

type Key = tuple[bytes, int, int, int, int]
"""Topic id, partition, segment, generation and offset."""


class RemoteReads:
    """The `RemoteReader` of a node's store: it reads a sealed segment from a holder, or from the object store."""

    def __init__(
        self,
        call_peer: CallPeer,
        is_live: Callable[[int], bool] = lambda node_id: True,
        nearest_first: Callable[[ReadablePartition, SealedSegment], Sequence[int]] = lambda _, segment: segment.holders,
    ) -> None:
        self._is_live = is_live
        self._nearest_first = nearest_first
        self._requests = HolderRequests(call_peer, is_live)
        self._chunks = FetchedChunks()
        self._pending: PendingReads[Key] = PendingReads(logger)
        self._slots: dict[tuple[int, ...], asyncio.Semaphore] = defaultdict(
            lambda: asyncio.Semaphore(MAX_READS_PER_HOLDER)
        )
        self.stored: RemoteReader | None = None
        """Reads from the object store, if this node has one."""

    def use_object_store(self, reader: RemoteReader) -> None:
        """Read from the object store too. The store depends on the partitions' services, so it is built later."""
        self.stored = reader

    async def stop(self) -> None:
        """Cancel the reads in progress."""
        await self._pending.stop()
        self._chunks.stop()

    def read(
        self, partition: ReadablePartition, segment: SealedSegment, offset: int, max_bytes: int, minimum_one: bool
    ) -> FileRegion | bytes | None:
        """See `RemoteReader.read`."""
        if self._is_only_stored(segment):
            return self._store().read(partition, segment, offset, max_bytes, minimum_one)
        key = partition.topic_id, partition.index, segment.id, segment.generation, offset
        if (error := self._pending.error(key)) is not None:
            if segment.stored_key:
                return self._store().read(partition, segment, offset, max_bytes, minimum_one)
            raise KafkaStorageError(f"{partition} can't be read at offset {offset}: {error}")

        chunk = self._chunks.get(key)
        if chunk is None:
            if key in self._pending or self._chunks.admits(partition, segment.holders):
                self._begin(partition, segment, offset, max_bytes, KEEP_FOR_CONSUMER_S)
            return None
        if len(chunk.records) > max_bytes and not minimum_one:
            return None
        self._chunks.forget_chunk(key)

        if offset < chunk.next_offset < segment.end_offset:
            self._prefetch(partition, segment, chunk.next_offset, max_bytes)
        elif len(chunk.records) == segment.size_bytes:
            for later in small_segments_after(partition, offset, max_bytes - segment.size_bytes):
                if not (partition.chain.holds(later) or self._is_only_stored(later)):
                    self._prefetch(partition, later, later.first_offset, later.size_bytes)
        return chunk.records

    async def first_since(
        self, partition: ReadablePartition, segment: SealedSegment, timestamp: int, start_offset: int
    ) -> tuple[int, int] | None:
        """See `RemoteReader.first_since`."""
        response = await self._search(partition, segment, timestamp, start_offset)
        if response is None:
            return await self._store().first_since(partition, segment, timestamp, start_offset)
        return None if response.offset < 0 else (response.timestamp, response.offset)

    async def written_ms(self, partition: ReadablePartition, segment: SealedSegment) -> int:
        """See `RemoteReader.written_ms`."""
        response = await self._search(partition, segment, END_OF_TIME, segment.end_offset)
        if response is None:
            return await self._store().written_ms(partition, segment)
        return response.written_ms

    def _is_only_stored(self, segment: SealedSegment) -> bool:
        return bool(segment.stored_key) and not any(map(self._is_live, segment.holders))

    def _store(self) -> RemoteReader:
        if self.stored is None:
            raise KafkaStorageError("the segment is in the object store, and this node has no remote.storage.url")
        return self.stored

    async def _search(
        self, partition: ReadablePartition, segment: SealedSegment, timestamp: int, start_offset: int
    ) -> FindTimestampResponse | None:
        """Ask the segment's holders to find a timestamp.

        Returns None if the caller should ask the object store instead.
        """
        if self._is_only_stored(segment):
            return None
        request = FindTimestampRequest(
            topic_id=partition.topic_id,
            partition=partition.index,
            segment_id=segment.id,
            timestamp=timestamp,
            start_offset=start_offset,
            generation=segment.generation if segment.epochs else 0,
        )
        try:
            response: FindTimestampResponse = await self._requests.ask(
                self._nearest_first(partition, segment), request, READ_TIMEOUT_MS
            )
        except KafkaStorageError as error:
            if segment.stored_key:
                return None
            raise type(error)(f"segment {segment.id} of {partition} can't be searched: {error}") from error
        return response

    def _prefetch(self, partition: ReadablePartition, segment: SealedSegment, offset: int, max_bytes: int) -> None:
        if self._chunks.admits_prefetch(_expected_bytes(partition, segment, max_bytes)):
            self._begin(partition, segment, offset, max_bytes, KEEP_S)

    def _begin(
        self, partition: ReadablePartition, segment: SealedSegment, offset: int, max_bytes: int, keep_s: float
    ) -> None:
        key = partition.topic_id, partition.index, segment.id, segment.generation, offset
        if self._chunks.get(key) is not None:
            return
        reserved_bytes = _expected_bytes(partition, segment, max_bytes)

        async def load() -> None:
            try:
                await self._load(key, partition, segment, max_bytes, keep_s)
            finally:
                self._chunks.release(segment.holders, reserved_bytes)

        if self._pending.begin(partition, key, load):
            self._chunks.reserve(segment.holders, reserved_bytes)

    async def _load(
        self, key: Key, partition: ReadablePartition, segment: SealedSegment, max_bytes: int, keep_s: float
    ) -> None:
        topic_id, index, segment_id, generation, offset = key
        largest_bytes = min(segment.size_bytes, partition.config.max_message_bytes)
        timeout_ms = READ_TIMEOUT_MS + largest_bytes // SLOWEST_BYTES_PER_MS
        request = ReadSegmentRequest(
            topic_id=topic_id,
            partition=index,
            segment_id=segment_id,
            offset=offset,
            max_bytes=min(max_bytes, MAX_RANGE_BYTES),
            generation=generation,
        )

        async with self._slots[segment.holders]:
            if self._chunks.is_overfull:
                return  # its consumer asks again, and then waits for room
            response = await self._requests.ask(self._nearest_first(partition, segment), request, timeout_ms)
        self._chunks.keep(key, _records_of(response), response.next_offset, keep_s)


def _expected_bytes(partition: ReadablePartition, segment: SealedSegment, max_bytes: int) -> int:
    """The room to reserve for a read. A holder sends at least one batch, however little the consumer asks for."""
    return min(max(max_bytes, partition.config.max_message_bytes), MAX_RANGE_BYTES, segment.size_bytes)


def _records_of(response: ReadSegmentResponse) -> bytes:
    if not response.aborts:
        return bytes(response.records)
    records = RecordsWithAborts(response.records)
    records.aborts = [Abort(abort.producer_id, abort.first_offset, abort.marker_offset) for abort in response.aborts]
    return records
