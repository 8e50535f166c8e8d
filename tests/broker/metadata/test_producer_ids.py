"""Allocating producer ids in blocks."""

import asyncio

import pytest

from walrusmq.broker.metadata.producer_ids import BLOCK_SIZE, ProducerIds
from walrusmq.protocol.errors import CoordinatorLoadInProgress, KafkaStorageError


class Blocks:
    """Allocates consecutive blocks, and fails on demand."""

    def __init__(self) -> None:
        self.given = 0
        self.failures = 0

    async def allocate(self, count: int) -> int:
        await asyncio.sleep(0)
        if self.failures:
            self.failures -= 1
            raise KafkaStorageError("the disk refused")
        self.given += 1
        return (self.given - 1) * count


def test_there_is_nothing_to_take_before_the_first_block() -> None:
    assert ProducerIds(Blocks().allocate).next_from_block() is None


async def test_a_block_is_used_up_before_the_next_is_requested() -> None:
    blocks = Blocks()
    ids = ProducerIds(blocks.allocate)
    got = [await ids.next() for _ in range(BLOCK_SIZE)]
    given = blocks.given
    got, given, after = got, given, await ids.next()
    assert got == list(range(BLOCK_SIZE))
    assert given == 1
    assert after == BLOCK_SIZE


async def test_concurrent_requests_share_blocks_and_get_unique_ids() -> None:
    blocks = Blocks()
    ids = ProducerIds(blocks.allocate)
    got = await asyncio.gather(*(ids.next() for _ in range(BLOCK_SIZE + 500)))
    got, given = got, blocks.given
    assert sorted(got) == list(range(BLOCK_SIZE + 500))
    assert given == 2


async def test_a_failed_allocation_fails_one_request_and_is_retried() -> None:
    blocks = Blocks()
    ids = ProducerIds(blocks.allocate)
    blocks.failures = 1
    with pytest.raises(CoordinatorLoadInProgress, match="the disk refused"):
        await ids.next()
    assert await ids.next() == 0
