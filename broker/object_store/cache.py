"""A disk cache for the parts (*blocks*) of segments that consumers read from the object store. Startup empties it.

Most blocks are read once, by a consumer that scans a topic. Such blocks are evicted early, and only a block that is
read again stays (as in 2Q: Johnson and Shasha, 1994). So a scan doesn't evict popular blocks, and its files are usually
deleted before the kernel writes them to disk. A file is never overwritten, because a socket may still be sending it.

A block that can't be written stays in memory, so that records stay readable when the disk is full or broken.
"""

import os
import sys
from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from itertools import count
from typing import cast

from walrusmq.runtime.disk.files import CLOSED_MODE, Buffer, Files
from walrusmq.runtime.disk.whole_files import remove_if_present, write_exactly
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.work.background import Background
from walrusmq.segments.log.handles import HandlePool, LogFile
from walrusmq.segments.log.indexes import SegmentIndexes
from walrusmq.segments.resources import StoreResources

MIN_COST_BYTES = 64 << 10
"""The minimum size that a block is charged for, so that the number of files is bounded too."""
KEEP_UNREAD_S = 5.0
"""How long a block is protected from eviction while it waits for its first reader."""
KEEP_IN_USE_S = 1.0
"""For this long after its last read, a partly read block isn't evicted to make room for read-ahead."""
MAX_PASSED_BYTES = 32 << 20
"""The limit on *passed* blocks, which were read to their end once. They serve a second consumer close behind."""
MAX_REMEMBERED = 16_384
"""How many fully read blocks are remembered, to detect a second read. This covers 32 GB."""
MAX_MEMORY_BYTES = 64 << 20
"""The limit on blocks in memory, unless a single one is larger. It has room for 32 consumers in different blocks."""

type Key = tuple[str, int]
"""An object's key, and a block's number."""


class _BlockInMemory:
    """The calls of `Files` that read one file, so that the same code finds batches in memory and on the disk."""

    def __init__(self, data: Buffer) -> None:
        self._data = memoryview(data)

    def open(self, path: str, /, *, create: bool = False) -> int:
        return sys.maxsize  # no real file has this descriptor, so it can't reach the disk by mistake

    def close(self, fd: int, /) -> None:
        """Do nothing: the memory is freed with its last reader."""

    def pread(self, fd: int, size: int, position: int, /) -> bytes:
        return bytes(self._data[position : position + size])


class CachedBlock:
    """A block that is being downloaded, or has its ``file``."""

    __slots__ = ("ahead_bytes", "cost_bytes", "file", "files", "filled_s", "indexes", "is_finished", "used_s")

    def __init__(self, cost_bytes: int, indexes: SegmentIndexes, files: Files) -> None:
        self.cost_bytes = cost_bytes
        self.indexes = indexes
        self.file: LogFile | None = None
        self.files = files
        """Reads ``file``, which may be in memory."""
        self.filled_s = 0.0
        """When its file was written, from bytes that matched the block's checksum."""
        self.used_s: float | None = None
        """When it was last read."""
        self.is_finished = False
        """Whether the last read reached its end."""
        self.ahead_bytes = 0
        """The size of the read-ahead that fetched this block. The next read-ahead doubles it."""

    @property
    def is_in_memory(self) -> bool:
        """If so, no region of its file may be passed on: only ``files`` can read it."""
        return isinstance(self.files, _BlockInMemory)


class BlockCache:
    """Keeps downloaded blocks in files, and decides which ones make room for others.

    A block gets its room from `reserve` before it is downloaded. The cache stays within ``remote.storage.cache.bytes``,
    and its files within half of the disk's free space, unless a single block is larger.
    """

    def __init__(self, shared: StoreResources, folder: str, max_bytes: Callable[[], int]) -> None:
        self._shared = shared
        self._files = shared.files
        self._folder = folder
        self._max_bytes = max_bytes
        self._room_bytes: int | None = None
        self._thread = Background("walrus-cache")
        self._names = count()

        self._blocks: OrderedDict[Key, CachedBlock] = OrderedDict()
        """The least recently used first."""
        self._unread: dict[Key, float] = {}
        """The blocks that wait for their first reader, and since when."""
        self._promised_bytes = 0
        """The cache space taken by unread blocks and by those being downloaded."""

        self._passed: OrderedDict[Key, None] = OrderedDict()
        """The cached blocks that were read to their end once, and not again, oldest first."""
        self._passed_bytes = 0
        self._remembered: BoundedDict[Key, None] = BoundedDict(MAX_REMEMBERED)
        """The blocks that were read to their end, including evicted blocks."""

        self._in_memory: OrderedDict[Key, None] = OrderedDict()
        """The blocks that couldn't be written, oldest first."""
        self.size_bytes = 0
        self.memory_bytes = 0
        """The part of ``size_bytes`` that is in memory."""

    def start(self) -> None:
        self._thread.start("emptying the cache", partial(self._files.remove_tree, self._folder))

    async def stop(self) -> None:
        for block in self._blocks.values():
            if block.file is not None:
                block.file.close()
        self.start()
        await self._thread.stop()

    def get(self, key: Key) -> CachedBlock | None:
        return self._blocks.get(key)

    def filled_keys(self) -> list[Key]:
        """The blocks whose download has ended."""
        return [key for key, block in self._blocks.items() if block.file is not None]

    def use(self, key: Key) -> None:
        """Record that a block is being read."""
        self._blocks[key].used_s = self._shared.clock.monotonic()
        self._blocks.move_to_end(key)
        self._release(key)

    def finish(self, key: Key) -> None:
        """Record that a read has reached the block's end."""
        if key in self._remembered:
            self._remembered.use(key)
            return

        self._remembered[key] = self._passed[key] = None
        self._passed_bytes += self._blocks[key].cost_bytes

    def reserve(self, key: Key, size_bytes: int, indexes: SegmentIndexes, *, is_awaited: bool) -> CachedBlock | None:
        """Make room for a block, if that is possible now. Read-ahead leaves half of the cache to waiting readers."""
        now_s = self._shared.clock.monotonic()
        cost = max(size_bytes, MIN_COST_BYTES)
        limit = self._max_bytes() if self._room_bytes is None else min(self._max_bytes(), self._room_bytes)

        while self._unread and (oldest := next(iter(self._unread.items())))[1] < now_s - KEEP_UNREAD_S:
            self._release(oldest[0])
        if not is_awaited and self._promised_bytes + cost > limit // 2:
            return None

        while self._passed_bytes > MAX_PASSED_BYTES:
            self.remove(next(iter(self._passed)))
        while self._blocks and self.size_bytes + cost > limit:
            spare = self._spare(now_s - KEEP_IN_USE_S) or (self._spare(now_s) if is_awaited else None)
            if spare is None:
                return None
            self.remove(spare)

        block = self._blocks[key] = CachedBlock(cost, indexes, self._files)
        self.size_bytes += cost
        self._promised_bytes += cost
        return block

    async def fill(self, key: Key, data: Buffer) -> None:
        """Write a reserved block. Raises OSError, after which the caller can use `fill_in_memory`."""
        path = os.path.join(self._folder, f"{next(self._names)}.block")
        try:
            free_bytes = await self._thread.run(partial(self._write, path, data))
        except OSError:
            self._room_bytes = (self.size_bytes - self.memory_bytes) // 2 + MAX_MEMORY_BYTES
            raise
        self._room_bytes = (free_bytes + self.size_bytes - self.memory_bytes) // 2 + self.memory_bytes
        self._filled(key, LogFile(self._shared.handles, path))

    def fill_in_memory(self, key: Key, data: Buffer) -> None:
        """Keep a reserved block without writing it."""
        block = self._blocks[key]
        # `reserve` can't know which writes will fail, so it may have promised more than fits here.
        while self._in_memory and self.memory_bytes + block.cost_bytes > MAX_MEMORY_BYTES:
            self.remove(next(iter(self._in_memory)))

        self._in_memory[key] = None
        self.memory_bytes += block.cost_bytes
        block.files = cast(Files, _BlockInMemory(data))
        self._filled(key, LogFile(HandlePool(block.files, sys.maxsize), f"block {key[1]} of {key[0]}"))

    def _filled(self, key: Key, file: LogFile) -> None:
        self._blocks[key].file = file
        self._unread[key] = self._blocks[key].filled_s = self._shared.clock.monotonic()

    def remove(self, key: Key) -> None:
        """Drop a block. Responses that are being sent keep their open file."""
        self._release(key)
        block = self._blocks.pop(key)
        self.size_bytes -= block.cost_bytes
        if block.file is None:
            self._promised_bytes -= block.cost_bytes
            return
        block.file.close()
        if block.is_in_memory:
            del self._in_memory[key]
            self.memory_bytes -= block.cost_bytes
        else:
            self._thread.start("removing a cached block", partial(self._unlink, block.file.path))

    def _release(self, key: Key) -> None:
        """Count a block neither as unread nor as passed."""
        if self._unread.pop(key, None) is not None:
            self._promised_bytes -= self._blocks[key].cost_bytes
        if key in self._passed:
            del self._passed[key]
            self._passed_bytes -= self._blocks[key].cost_bytes

    def _spare(self, used_until_s: float) -> Key | None:
        for key, block in self._blocks.items():
            is_idle = block.is_finished or block.used_s is None or block.used_s <= used_until_s
            if is_idle and block.file is not None and key not in self._unread:
                return key
        return None

    def _write(self, path: str, data: Buffer) -> int:
        files = self._files
        files.mkdir(self._folder, CLOSED_MODE)
        fd = files.open(path, create=True)
        try:
            write_exactly(files, fd, data, 0)
            return files.free_bytes(self._folder)
        except OSError:
            self._unlink(path)
            raise
        finally:
            files.close(fd)

    def _unlink(self, path: str) -> None:
        remove_if_present(self._files, path)
