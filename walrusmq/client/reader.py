"""Hands out a consumer's records, and tracks which of them have been handled."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping

from walrusmq.client.cluster import Cluster
from walrusmq.client.fetcher import Fetcher
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.offsets import find_offsets
from walrusmq.client.positions import GROUP, USER, Position
from walrusmq.client.records import Record

log = logging.getLogger("walrusmq.client")


class Reader:
    """Sits between the fetcher and the user's loop.

    Records are in progress ("in hand") until the loop asks for more.
    """

    def __init__(self, cluster: Cluster, fetcher: Fetcher, first_timestamp: int) -> None:
        self.fetcher = fetcher
        self._cluster = cluster
        self._first_timestamp = first_timestamp
        self._in_hand: Position | None = None
        self._holder: asyncio.Task[object] | None = None
        """The task that asked for records last."""
        self._handled = asyncio.Event()

    async def poll(self, wanted: Collection[Position] | None = None) -> Position | None:
        """Mark the previous records as handled. Return a position with unpacked records, or None after a change."""
        fetcher, current = self.fetcher, self._in_hand
        self._holder = asyncio.current_task()
        if current is not None:
            current.hand = 0
        if fetcher.failure is not None:
            raise fetcher.failure
        if current is not None and current.is_amid_batch and (wanted is None or current in wanted):
            current.records()
            if current.is_readable:
                return current
        self.handled()
        for position in fetcher.readable:
            if wanted is None or position in wanted:
                self._in_hand = position
                position.records()
                fetcher.look_at(position)
                await asyncio.sleep(0)  # with a large backlog, nothing else would yield to the event loop
                return position if position.is_readable else None
        await fetcher.change()
        return None

    async def each(self) -> AsyncIterator[Record]:
        """All records, one by one."""
        while True:
            position = await self.poll()
            if position is None:
                continue
            records = position.unpacked
            while (at := position.at) < len(records):
                position.at, position.hand = at + 1, 1
                yield records[at]
                if position.unpacked is not records or position.holds:  # there was a seek or a pause while we waited
                    break

    async def each_before(self, ends: Mapping[TopicPartition, int]) -> AsyncIterator[Record]:
        """The records before these offsets. Partitions that are paused or go to another member are left out."""
        assigned = self.fetcher.positions

        def has_more(position: Position) -> bool:
            is_read = assigned.get(position.where) is position and USER not in position.holds
            return is_read and (position.next_offset is None or position.next_offset < ends[position.where])

        def unfinished(positions: Iterable[Position]) -> set[Position]:
            return {each for each in positions if each.where in ends and has_more(each)}

        left = unfinished(assigned.values())
        while left:
            position = await self.poll(left)
            if position is None:
                left = unfinished(left)
                continue
            records, end = position.unpacked, ends[position.where]
            while (at := position.at) < len(records) and records[at].offset < end:
                position.at, position.hand = at + 1, 1
                yield records[at]
                if position.unpacked is not records or position.holds:
                    break
            if not has_more(position):
                left.remove(position)
            left = left or unfinished(assigned.values())  # the loop may have rewound
        self.handled()

    async def has_records_by(self, deadline: float) -> bool:
        """Wait until `poll` has work, or until this deadline on the event loop's clock."""
        self.handled()
        limit = asyncio.timeout_at(deadline)
        try:
            async with limit:
                while not self.fetcher.readable:
                    await self.fetcher.change()
        except TimeoutError:
            if not limit.expired():
                raise
        return bool(self.fetcher.readable)

    def handled(self) -> None:
        """Mark everything that the loop has received as handled."""
        if self._in_hand is not None:
            self._in_hand.hand = 0
            self.fetcher.look_at(self._in_hand)
            self._in_hand = None
        self._handled.set()

    def close(self) -> None:
        """Mark the records in progress as handled, unless their task failed, was cancelled, or is still busy."""
        holder = self._holder
        if (
            holder is None
            or holder is asyncio.current_task()
            or (holder.done() and not holder.cancelled() and holder.exception() is None)
        ):
            self.handled()

    def notify_progress(self) -> None:
        """Signal that a concurrent handler has finished a record."""
        self._handled.set()

    def rewind(self) -> None:
        """Seek back to the first records that the concurrent handlers didn't finish."""
        for position in self.fetcher.positions.values():
            if position.is_in_hand:
                self.fetcher.move(position, position.finished)

    def finished(self) -> dict[TopicPartition, int]:
        """The offset after the handled records of each partition."""
        positions = self.fetcher.positions
        return {where: each.finished for where, each in positions.items() if each.finished is not None}

    async def begin(
        self, offsets: Mapping[TopicPartition, int | None], then: Callable[[], Awaitable[None]] | None = None
    ) -> None:
        """Add partitions. Those without an offset start at the first timestamp. ``then`` runs before any record."""
        unknown = {where: self._first_timestamp for where, offset in offsets.items() if offset is None}
        found = await find_offsets(self._cluster, unknown) if unknown else {}
        added = [self.fetcher.add(where, found[where] if at is None else at) for where, at in offsets.items()]
        if then is None:
            return
        for position in added:
            self.fetcher.hold(position, GROUP)
        await then()
        for position in added:
            self.fetcher.release(position, GROUP)

    async def settle(self, partitions: Collection[TopicPartition], timeout_s: float) -> None:
        """Stop returning records from these partitions, and wait for the ones in progress."""
        positions = [self.fetcher.positions[where] for where in partitions if where in self.fetcher.positions]
        for position in positions:
            self.fetcher.hold(position, GROUP)
        try:
            async with asyncio.timeout(timeout_s):
                while any(position.is_in_hand for position in positions):
                    self._handled.clear()
                    await self._handled.wait()
        except TimeoutError:
            slow = ", ".join(str(position) for position in positions if position.is_in_hand)
            log.warning(
                "records of %s have been in progress for %g s; another member will get them too", slow, timeout_s
            )

    def drop(self, partitions: Collection[TopicPartition]) -> None:
        """Drop these partitions. The loop gets no more of their records, even from the current batch."""
        for where in partitions:
            if where in self.fetcher.positions:
                self.fetcher.remove(where)
