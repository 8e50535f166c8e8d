"""Reads the records between two offsets, for the commands that look at records before they change something."""

import asyncio
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

from walrusmq.cli.output.progress import BAR
from walrusmq.cli.parsing.commands import Failed
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.client import Consumer, Record, TopicPartition

POLL_MS = 500
MAX_BATCH_RECORDS = 250
"""The caller works on a batch without yielding to the event loop."""
MAX_STALL_S = 30
"""How long to wait for a record that is behind an open transaction, or on a node that is down."""


async def read_span(consumer: Consumer, where: TopicPartition, start: int, end: int) -> AsyncIterator[list[Record]]:
    """Yield the records from ``start`` to just before ``end``, in batches. Raises Failed if they don't arrive."""
    if start >= end:
        return

    await consumer.assign([where])
    consumer.seek(where, start)

    position = start
    deadline_s = clocks.steady_s() + MAX_STALL_S
    while position < end:
        fetched = await consumer.getmany(timeout_ms=POLL_MS, max_records=MAX_BATCH_RECORDS)
        if records := [record for record in fetched.get(where, ()) if record.offset < end]:
            yield records
            await asyncio.sleep(0)

        reached = consumer.position(where) or position
        if reached > position:
            position = reached
            deadline_s = clocks.steady_s() + MAX_STALL_S
        elif clocks.steady_s() > deadline_s:
            raise Failed(f"can't read offset {position} of {where}: a transaction is open, or a node is down")
        BAR.show(f"reading {where}", min(position, end) - start, end - start)


async def first_records(consumer: Consumer, where: TopicPartition, start: int, end: int, most: int) -> list[Record]:
    """Up to ``most`` records of a span."""
    found: list[Record] = []
    async for records in read_span(consumer, where, start, end):
        found += records
        if len(found) >= most:
            break

    return found[:most]
