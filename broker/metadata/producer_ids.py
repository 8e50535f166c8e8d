"""Producer ids for InitProducerId. The metadata log allocates them in blocks, so that each is unique."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

#: The block size, as in Kafka: one proposal per thousand producers. Unused ids are lost when the node stops.
BLOCK_SIZE = 1000

#: Allocates a number of unused ids, and returns the first.
Allocate = Callable[[int], Coroutine[Any, Any, int]]


class ProducerIds:
    """The block that a node hands out now. Used on one event loop."""

    __slots__ = ("_end", "_lock", "_next")

    def __init__(self) -> None:
        self._next = 0
        self._end = 0
        self._lock = asyncio.Lock()

    def next_from_block(self) -> int | None:
        """An id from the current block, or None if the block is used up."""
        if self._next == self._end:
            return None
        self._next += 1
        return self._next - 1

    async def next(self, allocate: Allocate) -> int:
        """The next id, from a new block if needed. Raises a KafkaError if the allocation is refused."""
        while True:
            producer_id = self.next_from_block()
            if producer_id is not None:
                return producer_id
            async with self._lock:
                if self._next == self._end:
                    first = await allocate(BLOCK_SIZE)
                    self._next = first
                    self._end = first + BLOCK_SIZE
