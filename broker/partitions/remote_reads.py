"""Reads of sealed segments that other nodes hold, for the partitions that this node leads.

Leadership moves from segment to segment, so a leader often lacks older segments. It asks a *holder*, which is a node
with a replica. Whenever a consumer receives a chunk, the next chunk is prefetched. An uploaded segment is read from the
object store if no live node holds it, or its holders fail.
"""

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict, defaultdict
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from walrusmq.broker.partitions.pending_reads import PendingReads
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import KafkaError, KafkaStorageError
from walrusmq.protocol.messages.internal.find_timestamp import FindTimestampRequest, FindTimestampResponse
from walrusmq.protocol.messages.internal.read_segment import ReadSegmentRequest, ReadSegmentResponse
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_reads import small_segments_after
from walrusmq.segments.log.verification import KEEP_FOR_CONSUMER_S
from walrusmq.segments.reads.committed_reads import RecordsWithAborts
from walrusmq.segments.segment import Abort, SealedSegment

if TYPE_CHECKING:
    from walrusmq.broker.cluster.peer_handlers import CallPeer
    from walrusmq.protocol.frames import FileRegion
    from walrusmq.segments.resources import RemoteReader

logger = logging.getLogger("walrusmq.partitions")

MAX_RANGE_BYTES = 1 << 22
"""The limit on one remote read, however much the consumer asks for."""
MAX_KEPT_BYTES = 1 << 26
"""The total limit on data that waits for consumers, not counting its largest piece."""
MAX_READS_PER_HOLDER = 16
"""The limit on concurrent reads from one set of holders. A holder keeps each answer in memory until it is sent."""
KEEP_S = 10.0
"""How long prefetched data waits. Its consumer may have left, or followed the partition to another node."""
READ_TIMEOUT_MS = 5_000
SLOWEST_BYTES_PER_MS = 1_000
"""A read gets more time if its topic allows large batches: enough to receive one at this rate."""
PATIENCE_S = 0.3
"""How long to wait for one holder's answer before also asking the next."""
END_OF_TIME = 2**63 - 1
"""A timestamp that matches no record. It is used to ask only for a file's modification time."""

Key = tuple[bytes, int, int, int, int]
"""Topic id, partition, segment, generation and offset."""


class HolderUnreachable(KafkaStorageError):
    """The node that holds a segment is down, or didn't answer in time."""


class _Kept(NamedTuple):
    """Records that wait for their consumer."""

    records: bytes
    next_offset: int
    timer: asyncio.TimerHandle
    """Drops them."""


class RemoteReads:
    """The `RemoteReader` of a node's store: it reads a sealed segment from a holder, or from the object store."""

    def __init__(self, call_peer: CallPeer, is_live: Callable[[int], bool] = lambda node_id: True) -> None:
        self._is_live = is_live
        self._slow: set[int] = set()
        """The nodes whose last request failed, or was answered sooner by another node. They are asked last."""
        self._call_peer = call_peer
        self._kept: OrderedDict[Key, _Kept] = OrderedDict()
        self._kept_bytes = 0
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

    def read(
        self, partition: Partition, segment: SealedSegment, offset: int, max_bytes: int, minimum_one: bool
    ) -> FileRegion | bytes | None:
        """See `RemoteReader.read`."""
        if self._is_only_stored(segment):
            return self._store().read(partition, segment, offset, max_bytes, minimum_one)
        key = partition.topic_id, partition.index, segment.id, segment.generation, offset
        if (error := self._pending.error(key)) is not None:
            if segment.stored_key:
                return self._store().read(partition, segment, offset, max_bytes, minimum_one)
            raise KafkaStorageError(f"{partition} can't be read at offset {offset}: {error}")
        kept = self._kept.get(key)
        if kept is None:
            self._begin(partition, segment, offset, max_bytes, KEEP_FOR_CONSUMER_S)
            return None
        if len(kept.records) > max_bytes and not minimum_one:
            return None
        self._forget(key)
        if offset < kept.next_offset < segment.end_offset:
            self._begin(partition, segment, kept.next_offset, max_bytes, KEEP_S)
        elif len(kept.records) == segment.size_bytes:
            for later in small_segments_after(partition, offset, max_bytes - segment.size_bytes):
                if not (partition.chain.holds(later) or self._is_only_stored(later)):
                    self._begin(partition, later, later.first_offset, later.size_bytes, KEEP_S)
        return kept.records

    async def first_since(
        self, partition: Partition, segment: SealedSegment, timestamp: int, start_offset: int
    ) -> tuple[int, int] | None:
        """See `RemoteReader.first_since`."""
        response = await self._search(partition, segment, timestamp, start_offset)
        if response is None:
            return await self._store().first_since(partition, segment, timestamp, start_offset)
        return None if response.offset < 0 else (response.timestamp, response.offset)

    async def written_ms(self, partition: Partition, segment: SealedSegment) -> int:
        """See `RemoteReader.written_ms`."""
        response = await self._search(partition, segment, END_OF_TIME, segment.end_offset)
        if response is None:
            return await self._store().written_ms(partition, segment)
        if response.written_ms < 0:
            raise KafkaStorageError(f"the node that holds segment {segment.id} runs an older version")
        return response.written_ms

    def _is_only_stored(self, segment: SealedSegment) -> bool:
        return bool(segment.stored_key) and not any(map(self._is_live, segment.holders))

    def _store(self) -> RemoteReader:
        if self.stored is None:
            raise KafkaStorageError("the segment is in the object store, and this node has no remote.storage.url")
        return self.stored

    async def _search(
        self, partition: Partition, segment: SealedSegment, timestamp: int, start_offset: int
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
            response: FindTimestampResponse = await self._ask_holders(segment.holders, request, READ_TIMEOUT_MS)
        except KafkaStorageError as error:
            if segment.stored_key:
                return None
            raise type(error)(f"segment {segment.id} of {partition} can't be searched: {error}") from error
        return response

    def _begin(self, partition: Partition, segment: SealedSegment, offset: int, max_bytes: int, keep_s: float) -> None:
        key = partition.topic_id, partition.index, segment.id, segment.generation, offset
        if key not in self._kept:
            self._pending.begin(partition, key, partial(self._load, key, partition, segment, max_bytes, keep_s))

    async def _load(
        self, key: Key, partition: Partition, segment: SealedSegment, max_bytes: int, keep_s: float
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
            response: ReadSegmentResponse = await self._ask_holders(segment.holders, request, timeout_ms)
        timer = asyncio.get_running_loop().call_later(keep_s, self._forget, key)
        self._keep(key, _Kept(_records_of(response), response.next_offset, timer))

    async def _ask_holders(self, holders: tuple[int, ...], request: Any, timeout_ms: int) -> Any:
        """Return the first successful response from a holder. Raises KafkaStorageError if all holders fail."""
        unasked = sorted(holders, key=lambda each: (not self._is_live(each), each in self._slow))
        asked: dict[asyncio.Task[Any], int] = {}
        error = KafkaStorageError("nobody holds it")
        try:
            while unasked or asked:
                if unasked:
                    holder = unasked.pop(0)
                    self._slow.add(holder)
                    asked[asyncio.create_task(self._ask(holder, request, timeout_ms), name="asking a holder")] = holder
                patience_s = PATIENCE_S if unasked else None
                await asyncio.wait(asked, timeout=patience_s, return_when=asyncio.FIRST_COMPLETED)
                for task in [task for task in asked if task.done()]:
                    holder, outcome = asked.pop(task), task.result()
                    if isinstance(outcome, KafkaStorageError):
                        error = outcome
                    elif isinstance(outcome, ReadSegmentResponse) and outcome.next_offset < 0:
                        # an older release sends even the batches that it knows to be damaged
                        error = KafkaStorageError(f"the replica on node {holder} is damaged")
                    else:
                        self._slow.discard(holder)
                        return outcome
        finally:
            for task in asked:
                task.cancel()
        raise error

    async def _ask(self, holder: int, request: Any, timeout_ms: int) -> Any:
        """A holder's response, or else a KafkaStorageError."""
        try:
            return await self._call_peer(holder, request, timeout_ms)
        except TransportError as error:
            return HolderUnreachable(f"node {holder}, which holds it, can't be reached: {error}")
        except KafkaError as error:
            return KafkaStorageError(f"node {holder}, which holds it, says: {error}")

    def _keep(self, key: Key, kept: _Kept) -> None:
        self._kept[key] = kept
        self._kept_bytes += len(kept.records)
        while self._kept_bytes > MAX_KEPT_BYTES:
            if self._kept_bytes - max(len(each.records) for each in self._kept.values()) <= MAX_KEPT_BYTES:
                break
            self._forget(next(iter(self._kept)))

    def _forget(self, key: Key) -> None:
        kept = self._kept.pop(key, None)
        if kept is not None:
            kept.timer.cancel()
            self._kept_bytes -= len(kept.records)


def _records_of(response: ReadSegmentResponse) -> bytes:
    if not response.aborts:
        return bytes(response.records)
    records = RecordsWithAborts(response.records)
    records.aborts = [Abort(each.producer_id, each.first_offset, each.marker_offset) for each in response.aborts]
    return records
