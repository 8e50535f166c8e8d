"""Serves reads from the object store, one *block* of a segment at a time, for the partitions that this node leads.

A read never waits: it starts a download, and the partition's watchers are told when the block is in the cache. So all
partitions of a Fetch are served at once. The longer a consumer keeps reading, the further ahead blocks are downloaded.
"""

import asyncio
import logging
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.object_store.bucket import StoreError
from walrusmq.broker.object_store.objects import BLOCK_BYTES, Block, Table
from walrusmq.broker.partitions.pending_reads import PendingReads
from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.runtime.disk.whole_files import read_exactly
from walrusmq.runtime.work.tasks import SharedWork, Tasks
from walrusmq.segments.log.scanner import LogPlace
from walrusmq.segments.log.verification import FRESH_S
from walrusmq.segments.reads.committed_reads import RecordsWithAborts, cut_committed
from walrusmq.segments.reads.lookups import first_in_log
from walrusmq.segments.reads.reading import NOTHING_HERE, cut_region

if TYPE_CHECKING:
    from walrusmq.broker.object_store.cache import BlockCache, CachedBlock, Key
    from walrusmq.broker.object_store.downloads import Downloads
    from walrusmq.broker.object_store.health import Health
    from walrusmq.runtime.disk.files import Buffer
    from walrusmq.segments.reads.readable_partition import ReadablePartition
    from walrusmq.segments.resources import StoreResources
    from walrusmq.segments.segment import SealedSegment

logger = logging.getLogger("walrusmq.store")

MAX_AHEAD_BYTES = 32 << 20
"""The limit on read-ahead for one consumer."""
MAX_AHEAD = 16
MAX_AWAITED = 32
"""The limits on parallel downloads: for read-ahead, and for waiting consumers. Each keeps a block in memory."""
MAX_COPIED_BYTES = 4 << 20
"""How much is copied from blocks in memory in one iteration of the event loop. That takes about 6 ms."""
ROOM_POLL_S = 0.02
OPERATION = "be read"  # in reports, this follows "the object store can't"
CACHING = "be cached on this node's disk"

type Place = tuple[str, int]
"""An object's key, and an offset."""


class StoredReads:
    """The `RemoteReader` for uploaded segments. Consumers only get bytes from the cache, whose blocks were verified."""

    def __init__(self, shared: StoreResources, downloads: Downloads, cache: BlockCache, health: Health) -> None:
        self._shared = shared
        self._downloads = downloads
        self._cache = cache
        self._health = health
        self._pending: PendingReads[Place] = PendingReads(logger)
        self._slots = asyncio.Semaphore(MAX_AWAITED)
        self._work = SharedWork()
        self._ahead = Tasks(logger)
        self._tables_ahead = Tasks(logger)
        self._copied_bytes = 0

    async def stop(self) -> None:
        """Cancel the downloads in progress."""
        await self._pending.stop()
        for work in (self._tables_ahead, self._ahead, self._work):
            await work.end()

    def read(
        self, partition: ReadablePartition, segment: SealedSegment, offset: int, max_bytes: int, minimum_one: bool
    ) -> FileRegion | bytes | None:
        """See `RemoteReader.read`."""
        table = self._downloads.known_table(segment)
        if table is not None:
            number = table.block_at(offset)
            if number == len(table.blocks):
                return NOTHING_HERE

            cached = self._cache.get(key := (segment.stored_key, number))
            if cached is not None and cached.file is not None:
                is_first_read = cached.used_s is None
                try:
                    records = self._cut(
                        partition,
                        segment,
                        table,
                        number,
                        cached,
                        offset=offset,
                        max_bytes=max_bytes,
                        minimum_one=minimum_one,
                    )
                except CorruptLog as corruption:
                    logger.warning("%s is damaged, and is downloaded again: %s", cached.file.path, corruption)
                    self._cache.remove(key)
                    raise KafkaStorageError(
                        f"{partition} can't be read at offset {offset}: {corruption}"
                    ) from corruption
                except KafkaStorageError, OSError:
                    self._cache.remove(key)
                    raise

                if is_first_read:
                    self._read_ahead(partition, segment, table, number, cached.ahead_bytes)
                return records

        place = segment.stored_key, offset
        if (error := self._pending.error(place)) is not None:
            raise KafkaStorageError(f"{partition} can't be read at offset {offset}: {error}")
        self._pending.begin(partition, place, partial(self._load, segment, offset))
        return None

    async def first_since(
        self, partition: ReadablePartition, segment: SealedSegment, timestamp: int, start_offset: int
    ) -> tuple[int, int] | None:
        """See `RemoteReader.first_since`."""
        shared = self._shared
        try:
            table = await self._downloads.table(segment)
            for number, block in enumerate(table.blocks):
                if block.max_timestamp >= timestamp and block.end_offset > start_offset:
                    cached = await self._await_block(segment, table, number)
                    assert cached.file is not None, "it has just been downloaded"
                    self._cache.use((segment.stored_key, number))

                    start = max(start_offset, block.first_offset)
                    place = _place_of(segment, block)._replace(leader_epoch=None)
                    found = await first_in_log(
                        cached.files, shared.searches, cached.file, cached.indexes, place, timestamp, start
                    )
                    if found is not None:
                        return found
        except StoreError as error:
            self._health.failed(OPERATION, error)
            raise
        return None

    async def written_ms(self, partition: ReadablePartition, segment: SealedSegment) -> int:
        """See `RemoteReader.written_ms`."""
        return await self._downloads.written_ms(segment)

    def _cut(
        self,
        partition: ReadablePartition,
        segment: SealedSegment,
        table: Table,
        number: int,
        cached: CachedBlock,
        offset: int,
        max_bytes: int,
        minimum_one: bool,
    ) -> FileRegion | bytes | None:
        files = cached.files
        block = table.blocks[number]
        index = cached.indexes.offsets
        assert cached.file is not None
        offset = max(offset, block.first_offset)
        self._cache.use((segment.stored_key, number))

        verifier = self._shared.verifier
        place = partial(_place_of, segment, block)
        is_fresh = cached.is_in_memory or self._shared.clock.monotonic() - cached.filled_s < FRESH_S
        allowed_bytes = verifier.allowance(max_bytes, minimum_one)
        max_bytes = max_bytes if is_fresh else allowed_bytes
        if cached.is_in_memory:
            max_bytes = max(0, min(max_bytes, MAX_COPIED_BYTES - self._copied_bytes))

        region = cut_region(
            files,
            cached.file,
            index,
            place,
            offset,
            limit=block.size_bytes,
            max_bytes=max_bytes,
            minimum_one=minimum_one,
        )
        if not is_fresh:
            region = verifier.verify_region(region, index, place(), partition.notify)
        if region is None:
            return None

        cached.is_finished = region.position + region.size == block.size_bytes
        if cached.is_finished:
            self._cache.finish((segment.stored_key, number))
        if cached.is_in_memory:
            self._count_copy(region.size)
        elif not segment.abort_count and segment.end_offset <= partition.last_stable_offset:
            return region
        return self._with_aborts(region, segment, table, block, cached, offset)

    def _count_copy(self, size_bytes: int) -> None:
        if not self._copied_bytes:
            asyncio.get_running_loop().call_soon(self._forget_copies)
        self._copied_bytes += size_bytes

    def _forget_copies(self) -> None:
        self._copied_bytes = 0

    def _with_aborts(
        self, region: FileRegion, segment: SealedSegment, table: Table, block: Block, cached: CachedBlock, offset: int
    ) -> bytes:
        files = cached.files
        offsets = range(offset, block.end_offset)
        region.handle.pin()  # the next call may unpin the file, which we still need
        try:
            cut = cut_committed(
                files, region, cached.indexes.offsets, table.aborts, offsets, block.end_offset, segment.epoch_at(offset)
            )
            if isinstance(cut.records, bytes):
                return cut.records
            region.handle.unpin()
            records = RecordsWithAborts(read_exactly(files, region.handle.fd, region.size, region.position))
        finally:
            region.handle.unpin()

        records.aborts = cut.aborts
        return records

    async def _load(self, segment: SealedSegment, offset: int) -> None:
        """Get the block with this offset into the cache. Raises StoreError."""
        try:
            table = await self._downloads.table(segment)
            if (number := table.block_at(offset)) < len(table.blocks):
                await self._await_block(segment, table, number)
        except StoreError as error:
            self._health.failed(OPERATION, error)
            raise
        self._health.worked(OPERATION)

    async def _await_block(self, segment: SealedSegment, table: Table, number: int) -> CachedBlock:
        """Return a block from the cache, after downloading it if necessary. Raises StoreError."""
        key = (segment.stored_key, number)
        block = table.blocks[number]
        async with self._slots:
            while (cached := self._cache.get(key)) is None or cached.file is None:
                if cached or self._cache.reserve(key, block.size_bytes, table.indexes_of(block), is_awaited=True):
                    await self._work.outcome(key, partial(self._download, segment, block, number))
                else:  # the whole cache is reserved for other readers
                    await asyncio.sleep(ROOM_POLL_S)
        return cached

    async def _download(self, segment: SealedSegment, block: Block, number: int) -> None:
        """Fill a reserved block, or give up its room. Raises StoreError."""
        key = segment.stored_key, number
        if (cached := self._cache.get(key)) is None or cached.file is not None:
            return
        try:
            await self._fill(key, await self._downloads.block(segment, block))
        finally:
            if cached.file is None:
                self._cache.remove(key)

    async def _fill(self, key: Key, data: Buffer) -> None:
        try:
            await self._cache.fill(key, data)
        except OSError as error:
            self._health.failed(CACHING, error)
            self._cache.fill_in_memory(key, data)
        else:
            self._health.worked(CACHING)

    def _read_ahead(
        self, partition: ReadablePartition, segment: SealedSegment, table: Table, number: int, so_far: int
    ) -> None:
        """Prefetch what follows a block, at its first read. The distance doubles each time, up to `MAX_AHEAD_BYTES`."""
        ahead = min(max(2 * so_far, BLOCK_BYTES), MAX_AHEAD_BYTES)
        left = self._prefetch(segment, table, number + 1, ahead, ahead)

        place = partition.chain.at_offset(segment.first_offset) + 1
        for later in partition.chain.sealed[place : place + MAX_AHEAD]:
            if left <= 0 or (later.size_bytes and (later.holders or not later.stored_key)):
                return
            if (known := self._downloads.known_table(later)) is not None:
                self._prefetch(later, known, 0, left, ahead)
            elif later.size_bytes and len(self._tables_ahead) < 2 * MAX_AHEAD:
                self._tables_ahead.run(self._prefetch_start(later, left, ahead), "reading ahead")
            left -= max(later.size_bytes, BLOCK_BYTES // 2)

    def _prefetch(self, segment: SealedSegment, table: Table, first: int, left: int, ahead: int) -> int:
        """Start downloading up to ``left`` bytes at block ``first``. Returns how many more may be prefetched."""
        for number in range(first, len(table.blocks)):
            if left <= 0:
                break
            key = (segment.stored_key, number)
            block = table.blocks[number]
            cached = self._cache.get(key)
            if cached is None and len(self._ahead) < MAX_AHEAD:
                cached = self._cache.reserve(key, block.size_bytes, table.indexes_of(block), is_awaited=False)
                if cached is not None:
                    self._ahead.run(self._download_ahead(segment, block, number), "reading ahead")
            if cached is None:
                return 0

            cached.ahead_bytes = ahead
            left -= block.size_bytes
        return left

    async def _prefetch_start(self, segment: SealedSegment, left: int, ahead: int) -> None:
        try:
            self._prefetch(segment, await self._downloads.table(segment), 0, left, ahead)
        except StoreError as error:
            self._health.failed(OPERATION, error)

    async def _download_ahead(self, segment: SealedSegment, block: Block, number: int) -> None:
        try:
            await self._work.outcome((segment.stored_key, number), partial(self._download, segment, block, number))
        except StoreError as error:
            self._health.failed(OPERATION, error)


def _place_of(segment: SealedSegment, block: Block) -> LogPlace:
    """The expected offsets and size of a cached block, which is read like a small segment."""
    place = LogPlace.of_sealed(segment, None)
    return place._replace(first_offset=block.first_offset, end_offset=block.end_offset, size_bytes=block.size_bytes)
