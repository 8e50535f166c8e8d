"""The records that a leader has fetched from other nodes, until their consumers collect them.

Memory is limited by not fetching, rather than by dropping what was fetched: that is just what is wanted next. A chunk
is dropped only if its consumer stays away while others keep waiting for room.
"""

import asyncio
from collections import Counter
from collections.abc import Hashable
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from walrusmq.segments.reads.readable_partition import ReadablePartition

MAX_KEPT_BYTES = 1 << 25
"""The limit on chunks that are kept or on their way, not counting the largest. Prefetches get only half of it."""
SPARE_BYTES = 1 << 24
"""More room for chunks on their way, for holders that owe none. Otherwise reads from a frozen node would block all."""
CHECK_S = 0.25
"""How often to look for chunks to drop, while reads find no room."""
ABANDONED_S = 10.0
"""An older chunk gives way to reads that keep waiting."""
STALLED_SHARE = 0.25
"""If reads keep waiting and no chunk at all is collected, this much of the room is freed, whatever its age."""


class Chunk(NamedTuple):
    """Whole batches that wait for their consumer."""

    records: bytes
    next_offset: int
    arrived_s: float
    expiry: asyncio.TimerHandle


class FetchedChunks:
    """Holds chunks by key, the oldest first, and says whether another may be fetched."""

    def __init__(self) -> None:
        self._chunks: dict[Hashable, Chunk] = {}
        self._kept_bytes = 0
        self._reserved_bytes = 0
        self._owed_chunks: Counter[tuple[int, ...]] = Counter()
        """How many chunks are on their way from each set of holders."""
        self._waiting: dict[ReadablePartition, None] = {}
        """The partitions with a read that has found no room."""
        self._check: asyncio.TimerHandle | None = None
        self._has_refused = False
        self._has_delivered = False
        """Whether a read has found no room, and whether a chunk was collected, since the last check."""

    def __len__(self) -> int:
        return len(self._chunks)

    def get(self, key: Hashable) -> Chunk | None:
        return self._chunks.get(key)

    def stop(self) -> None:
        """Drop everything."""
        if self._check is not None:
            self._check.cancel()
        self._waiting.clear()
        for key in list(self._chunks):
            self._drop(key)

    def admits_prefetch(self, size_bytes: int) -> bool:
        """Whether there is room for a chunk that nobody has asked for yet."""
        return self._kept_bytes + self._reserved_bytes + size_bytes <= MAX_KEPT_BYTES // 2

    def admits(self, partition: ReadablePartition, holders: tuple[int, ...]) -> bool:
        """Whether there is room for a chunk that a consumer waits for. If not, the partition is notified later."""
        reserved_bytes = self._reserved_bytes
        if holders not in self._owed_chunks:
            reserved_bytes = max(0, reserved_bytes - SPARE_BYTES)
        if not self._exceeds(MAX_KEPT_BYTES - reserved_bytes):
            return True

        self._waiting[partition] = None
        self._has_refused = True
        if self._check is None:
            self._check = asyncio.get_running_loop().call_later(CHECK_S, self._wake_and_check_again)
        return False

    @property
    def is_overfull(self) -> bool:
        """Whether the chunks alone exceed the limit, because batches were larger than the room reserved for them."""
        return self._exceeds(MAX_KEPT_BYTES)

    def reserve(self, holders: tuple[int, ...], size_bytes: int) -> None:
        """Count a chunk that is on its way, until `release`."""
        self._reserved_bytes += size_bytes
        self._owed_chunks[holders] += 1

    def release(self, holders: tuple[int, ...], size_bytes: int) -> None:
        self._reserved_bytes -= size_bytes
        self._owed_chunks[holders] -= 1
        if not self._owed_chunks[holders]:
            del self._owed_chunks[holders]

    def keep(self, key: Hashable, records: bytes, next_offset: int, keep_s: float) -> None:
        """Keep a chunk for at most so long."""
        assert key not in self._chunks, "a chunk that is here isn't fetched again"
        loop = asyncio.get_running_loop()
        self._chunks[key] = Chunk(records, next_offset, loop.time(), loop.call_later(keep_s, self._drop, key))
        self._kept_bytes += len(records)

    def forget_chunk(self, key: Hashable) -> None:
        """Forget a chunk that has gone to its consumer."""
        self._has_delivered = True
        self._drop(key)

    def _exceeds(self, limit_bytes: int) -> bool:
        if self._kept_bytes < limit_bytes:
            return False
        largest_bytes = max((len(chunk.records) for chunk in self._chunks.values()), default=0)
        return self._kept_bytes - largest_bytes >= limit_bytes

    def _drop(self, key: Hashable) -> None:
        chunk = self._chunks.pop(key)
        chunk.expiry.cancel()
        self._kept_bytes -= len(chunk.records)
        self._wake()

    def _wake(self) -> None:
        for partition in self._waiting:
            asyncio.get_running_loop().call_soon(partition.notify)  # a fetch may be reading the partition right now
        self._waiting.clear()

    def _wake_and_check_again(self) -> None:
        """A fetch that still waits will now be refused again. One that has returned with other records won't."""
        self._has_refused = False
        self._has_delivered = False
        self._wake()
        self._check = asyncio.get_running_loop().call_later(CHECK_S, self._make_room)

    def _make_room(self) -> None:
        self._check = None
        if not self._has_refused:
            return

        is_stalled = not self._has_delivered and not self._reserved_bytes
        due_bytes = STALLED_SHARE * MAX_KEPT_BYTES if is_stalled else 0
        abandoned_s = asyncio.get_running_loop().time() - ABANDONED_S
        largest = max(reversed(self._chunks.values()), key=lambda chunk: len(chunk.records), default=None)
        for key, chunk in list(self._chunks.items()):
            if chunk is not largest and (due_bytes > 0 or chunk.arrived_s < abandoned_s):
                due_bytes -= len(chunk.records)
                self._drop(key)

        self._wake_and_check_again()
