"""Producer ids for InitProducerId. The metadata log allocates them in blocks, so that each is unique."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

from walrusmq.broker.metadata.commands import AllocateProducerIds
from walrusmq.protocol.errors import CoordinatorLoadInProgress, KafkaError

if TYPE_CHECKING:
    from walrusmq.broker.data_folder import NodeIdentity
    from walrusmq.broker.metadata.proposer import Proposer

#: The block size, as in Kafka: one proposal per thousand producers. Unused ids are lost when the node stops.
BLOCK_SIZE = 1000

#: Allocates a number of unused ids, and returns the first.
type Allocate = Callable[[int], Coroutine[Any, Any, int]]


async def allocate_ids(me: NodeIdentity, proposer: Proposer, count: int) -> int:
    """Allocate ids in the metadata log, and return the first. Raises a KafkaError if that is refused."""
    command = AllocateProducerIds(node_id=me.node_id, incarnation=me.incarnation, count=count)
    first: int = await proposer.propose(command)
    return first


class ProducerIds:
    """The block that a node hands out now. Used on one event loop."""

    __slots__ = ("_allocate", "_end", "_lock", "_next")

    def __init__(self, allocate: Allocate) -> None:
        self._allocate = allocate
        self._next = 0
        self._end = 0
        self._lock = asyncio.Lock()

    def next_from_block(self) -> int | None:
        """An id from the current block, or None if the block is used up."""
        if self._next == self._end:
            return None
        self._next += 1
        return self._next - 1

    async def next(self) -> int:
        """An id that no producer has had. Raises CoordinatorLoadInProgress if the next block can't be allocated."""
        while (producer_id := self.next_from_block()) is None:
            async with self._lock:
                if self._next == self._end:
                    await self._begin_block()
        return producer_id

    async def _begin_block(self) -> None:
        try:
            first = await self._allocate(BLOCK_SIZE)
        except KafkaError as error:
            # Whatever the cause, the producer can safely retry. Kafka returns the same error.
            raise CoordinatorLoadInProgress(f"no producer ids can be allocated now: {error}") from error

        self._next = first
        self._end = first + BLOCK_SIZE
