"""Downloads and verifies the parts of segments in the object store. All calls may raise StoreError.

An object consists of *blocks* of batches, and a *table* with their positions and checksums (see ``objects``).
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import aclosing, contextmanager
from functools import partial

from walrusmq.broker.bucket_interface import Bucket
from walrusmq.broker.metadata.store_claim import KEY_PARTS
from walrusmq.broker.object_store.bucket import ObjectMissing, StoreError
from walrusmq.broker.object_store.objects import Block, CorruptObject, Table
from walrusmq.metrics import Metrics
from walrusmq.protocol.records.crc import crc32c
from walrusmq.runtime.disk.files import Buffer
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.work.tasks import SharedWork, start_task
from walrusmq.segments.segment import SealedSegment

MAX_TABLE_BYTES = 32 << 20
"""The memory for tables: enough for those of 40 GB of logs."""
TABLES_AT_ONCE = 32
BLOCKS_AT_ONCE = 3
"""How many blocks are downloaded in parallel while a whole object is read."""
COPIED_BYTES = 4 << 20
"""The size of each download when a node copies a segment back to its disk."""


class Downloads:
    """Reads segments from the object store, and keeps the tables that were used last.

    Tables and blocks are checked against their checksums, but the bytes from `read_log` aren't. An object that turns
    out to be missing or corrupt is reported to `on_fault`.
    """

    def __init__(
        self,
        bucket: Bucket,
        open_other: Callable[[str], Bucket],
        metrics: Metrics,
        on_fault: Callable[[str], None] = lambda key: None,
    ) -> None:
        self._bucket = bucket
        self._open_other = open_other
        self._others: dict[str, Bucket] = {}
        """Other stores, by URL. After a restore, segments may still be in the old cluster's store."""
        self._metrics = metrics
        self._tables: BoundedDict[str, Table] = BoundedDict(MAX_TABLE_BYTES, size_of=lambda table: table.size_bytes)
        self._table_slots = asyncio.Semaphore(TABLES_AT_ONCE)
        self._work = SharedWork()
        self._on_fault = on_fault
        """Called with the key of each object that turns out to be missing or corrupt."""

    async def stop(self) -> None:
        await self._work.end()
        for bucket in self._others.values():
            await bucket.close()

    def known_table(self, segment: SealedSegment) -> Table | None:
        """The segment's table, if it is in memory."""
        return self._tables.use(segment.stored_key)

    async def table(self, segment: SealedSegment) -> Table:
        return self.known_table(segment) or await self._work.outcome(segment.stored_key, partial(self._keep, segment))

    async def block(self, segment: SealedSegment, block: Block) -> Buffer:
        with self._watching(segment):
            data = await self._get(segment, block.position, block.position + block.size_bytes)
            if len(data) != block.size_bytes or crc32c(data) != block.checksum:
                raise CorruptObject(f"the object {segment.stored_key} is damaged after byte {block.position}")
        return data

    async def parts(self, segment: SealedSegment) -> AsyncGenerator[Buffer]:
        """Yield the object's verified blocks and then its table, bypassing all caches."""
        table = await self.read_table(segment)
        asked: deque[asyncio.Task[Buffer]] = deque()
        try:
            for block in table.blocks:
                asked.append(start_task(self.block(segment, block), name="downloading a block"))
                if len(asked) == BLOCKS_AT_ONCE:
                    yield await asked.popleft()
            while asked:
                yield await asked.popleft()
        finally:
            for task in asked:
                task.cancel()
            await asyncio.gather(*asked, return_exceptions=True)
        yield table.encode(segment)

    async def verify(self, segment: SealedSegment) -> None:
        """Read the whole object. Raises ObjectMissing or CorruptObject unless it is an intact copy of the segment."""
        async with aclosing(self.parts(segment)) as parts:
            async for _ in parts:
                pass

    async def read_log(self, segment: SealedSegment, position: int) -> bytes:
        """See `StoredLogs.read_log`."""
        try:
            with self._watching(segment):
                return bytes(await self._get(segment, position, min(segment.size_bytes, position + COPIED_BYTES)))
        except CorruptObject:
            return b""

    async def check_steady(self, segment: SealedSegment) -> None:
        """Raise StoreError unless two reads give the same log.

        If they differ, the corruption may have happened in transit, and the object itself may be intact.
        """
        for position in range(0, segment.size_bytes, COPIED_BYTES):
            if await self.read_log(segment, position) != await self.read_log(segment, position):
                raise StoreError(f"two reads of the object {segment.stored_key} give different bytes")

    async def is_intact(self, segment: SealedSegment) -> bool:
        """See `StoredLogs.is_intact`."""
        try:
            await self.verify(segment)
        except ObjectMissing, CorruptObject:
            return False
        return True

    async def written_ms(self, segment: SealedSegment) -> int:
        """See `StoredLogs.written_ms`."""
        return (await self.table(segment)).written_ms

    async def _keep(self, segment: SealedSegment) -> Table:
        async with self._table_slots:
            table = self._tables[segment.stored_key] = await self.read_table(segment)
        return table

    async def read_table(self, segment: SealedSegment) -> Table:
        """Like `table`, but always downloaded."""
        with self._watching(segment):
            return Table.decode(await self._get(segment, segment.size_bytes, None), segment)

    @contextmanager
    def _watching(self, segment: SealedSegment) -> Iterator[None]:
        try:
            yield
        except ObjectMissing, CorruptObject:
            self._on_fault(segment.stored_key)
            raise

    async def _get(self, segment: SealedSegment, start: int, end: int | None) -> Buffer:
        url, *parts = segment.stored_key.rsplit("/", KEY_PARTS) if "://" in segment.stored_key else ("",)
        bucket = self.bucket_at(url)
        key = "/".join(parts) or segment.stored_key
        try:
            data = await bucket.get(key, start, end)
        except StoreError as error:
            # Stores report a range beyond the object's end in different ways, so check the size.
            if type(error) is StoreError and "range" in str(error).lower() and await bucket.size_of(key) <= start:
                raise CorruptObject(f"the object {segment.stored_key} is damaged: it is too short") from None
            raise
        self._metrics.store_downloaded_bytes += len(data)
        return data

    def bucket_at(self, url: str) -> Bucket:
        """The bucket at this URL. An empty URL means the cluster's own bucket."""
        if url and url not in self._others:
            self._others[url] = self._open_other(url)
        return self._others[url] if url else self._bucket
