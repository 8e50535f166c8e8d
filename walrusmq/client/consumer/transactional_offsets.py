"""A consumer's part in a producer's transaction: the offsets to commit, and the rewind after an abort.

A transaction covers all records that the consumer has returned since its last commit. A blocking consumer has an event
loop of its own, so each call crosses over to the consumer's loop.
"""

import asyncio
import contextlib
import math
import os
from collections.abc import Coroutine, Iterable
from enum import Enum
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from walrusmq.client.consumer.positions import IN_DOUBT, Position
from walrusmq.client.errors import ClientError, Closed, TransactionAborted
from walrusmq.client.metadata import TopicPartition

if TYPE_CHECKING:  # a program that only produces needn't load these modules
    from walrusmq.client.consumer.committer import Committer
    from walrusmq.client.consumer.group.classic_protocol import Membership
    from walrusmq.client.consumer.reader import Reader

CHECK_S = 0.5
"""How often a call into another event loop checks that this loop still runs."""


class Outcome(Enum):
    """How a transaction has ended, as far as its producer knows."""

    COMMITTED = "committed"
    ABORTED = "aborted"
    UNKNOWN = "unknown"


class GroupOffsets(NamedTuple):
    """A group's offsets, and the member that commits them. With the defaults, a non-member commits."""

    group: str
    offsets: dict[TopicPartition, int]
    generation: int = -1
    member_id: str = ""
    instance_id: str | None = None
    metadata: str = ""


class Consumed:
    """Ties a consumer to one transaction, from `enter` until `leave`.

    Meanwhile, a rebalance waits before it revokes a partition whose records the transaction covers.
    """

    def __init__(self, member: Membership, reader: Reader, committer: Committer) -> None:
        self._member = member
        self._reader = reader
        self._committer = committer
        self._offsets: dict[Position, tuple[bytes, int]] = {}
        self._metadata = ""
        """The metadata string that is committed with the offsets.

        If the group may already have one of these offsets, finding that offset later doesn't prove that the transaction
        has committed. The string is then random, so that it can serve as the proof.
        """
        self._is_entered = self._is_over = False

    async def enter(self) -> None:
        """Join the transaction. Raises ValueError if the consumer can't take part."""
        await self._run(self._enter())

    async def _enter(self) -> None:
        positions = self._reader.fetcher.positions.values()
        if self._is_over:
            return
        self._is_over = True  # if a check below fails, `leave` must not rewind the consumer
        if self._reader.is_in_transaction:
            raise ValueError("the consumer is in another transaction")
        if any(position.is_shared for position in positions):
            raise ValueError("process() reads ahead, so its records can't be part of a transaction: use batches()")
        self._is_over = False
        self._is_entered = True
        self._reader.is_in_transaction = True

    async def capture_offsets(self) -> None:
        """Fix the offsets to commit, which cover all records returned so far. Raises TransactionAborted."""
        await self._run(self._capture_offsets())

    async def _capture_offsets(self) -> None:
        self._check()
        for position in self._reader.fetcher.positions.values():
            offset = position.next_offset
            if offset is None or IN_DOUBT in position.holds:
                continue
            if offset <= position.last_handed:
                raise self._explain_abort(f"has gone back in {position}, so it would return records again")

            # Records that were read again after a seek can end exactly at the committed offset, and still need a
            # commit.
            is_replayed = position.uncommitted.start != offset
            if offset != position.committed or is_replayed:
                self._offsets[position] = position.topic_id, offset
                if position.committed in (offset, None):
                    self._metadata = os.urandom(8).hex()

        self._reader.progress.finish()

    async def offsets(self) -> GroupOffsets:
        """The offsets with the member's current generation. Raises TransactionAborted if it has lost a partition."""
        return await self._run(self._current_offsets())

    async def _current_offsets(self) -> GroupOffsets:
        member = self._member
        fetcher = self._reader.fetcher
        deleted = await self._committer.deleted(
            {position: topic_id for position, (topic_id, _) in self._offsets.items()}
        )
        self._check()

        self._offsets = {
            position: entry
            for position, entry in self._offsets.items()
            if fetcher.has(position) and position not in deleted
        }
        if member.generation < 0 and self._offsets:
            raise self._explain_abort("has been dropped by its group")

        offsets = {position.where: offset for position, (_, offset) in self._offsets.items()}
        return GroupOffsets(
            member.group, offsets, member.generation, member.member_id, member.instance_id, self._metadata
        )

    def has_superseded(self, sent: GroupOffsets) -> bool:
        """Whether the member's own rejoin may have outdated the generation in ``sent``, so that a retry can succeed."""
        return self._member.has_superseded(sent.generation)

    def _check(self) -> None:
        if (failure := self._reader.fetcher.failure) is not None:
            raise Closed(f"the transaction can't commit without its consumer: {failure}")
        if self._reader.lost is not None:
            raise self._explain_abort(f"has lost {self._reader.lost}, so another member gets the same records")

    def _explain_abort(self, what: str) -> TransactionAborted:
        return TransactionAborted(f"the transaction was aborted: its consumer in group {self._member.group} {what}")

    def _enter_transaction(self) -> Consumed:
        return Consumed(self._member, self._reader, self._committer)

    def leave(self, outcome: Outcome) -> None:
        """Leave the transaction, and rewind unless it has committed. This happens before the consumer's next call."""
        loop = self._reader.loop
        if loop is asyncio._get_running_loop():
            self._leave(outcome)
        else:
            with contextlib.suppress(RuntimeError):  # the consumer is closed, and its loop with it
                loop.call_soon_threadsafe(self._leave, outcome)
            self._reader.turn_ends_at = -math.inf  # the next record needs a call, which comes after the rewind

    def _leave(self, outcome: Outcome) -> None:
        if self._is_over or (self._reader.is_in_transaction and not self._is_entered):
            return

        reader = self._reader
        self._is_over = True
        offsets = {
            position: offset for position, (topic_id, offset) in self._offsets.items() if position.topic_id == topic_id
        }

        if outcome is Outcome.COMMITTED:
            for position, offset in offsets.items():
                if (position.next_offset or 0) >= offset:
                    position.min_commit = offset
                position.confirm(offset)
            for position in reader.fetcher.positions.values():
                position.keep_seeks()
        else:
            self._go_back()
            if outcome is Outcome.UNKNOWN:
                self._committer.doubt(offsets, self._metadata)

        reader.is_in_transaction = False
        reader.progress.advanced.set()

    def _go_back(self) -> None:
        fetcher = self._reader.fetcher
        self._reader.lost = None
        for position in fetcher.positions.values():
            if position.go_back():
                fetcher.moved(position)

    async def _run[T](self, work: Coroutine[Any, Any, T]) -> T:
        loop = self._reader.loop
        if loop is asyncio.get_running_loop():
            return await work

        try:
            result = asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, loop))
        except RuntimeError:
            work.close()
        else:
            try:
                while loop.is_running() and not result.done():
                    await asyncio.wait([result], timeout=CHECK_S)
                if result.done() and not result.cancelled():
                    return result.result()
            finally:
                result.cancel()
        raise Closed("the transaction can't commit without its consumer, which is closed")


class GroupConsumer(Protocol):
    """A `Consumer`, as a producer's transaction sees it."""

    def _enter_transaction(self) -> Consumed: ...


def send_back(consumers: Iterable[GroupConsumer]) -> None:
    """Rewind these consumers as after an abort, because their transaction's producer has closed or failed."""
    for consumer in consumers:
        with contextlib.suppress(ClientError, ValueError):  # a consumer that can't take part has nothing to undo
            consumer._enter_transaction().leave(Outcome.ABORTED)
