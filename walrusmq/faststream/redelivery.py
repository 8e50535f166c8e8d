"""Applies the clients' `Policy` to the messages of a subscriber that states no acknowledgement policy.

A failed message stays uncommitted, and its partition pauses. After the pause, the subscriber's next read gets that
message again. So nothing waits inside a handler, where it would hold up a stop or a rebalance.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass
from typing import Any

from walrusmq.client import ClientError, Record
from walrusmq.client.consumer.dead_letters import DeadLetters
from walrusmq.client.consumer.positions import GROUP, USER, Position
from walrusmq.client.consumer.reader import Reader
from walrusmq.client.failures.outage import Outage
from walrusmq.client.failures.policy import Policy, Tries, Verdict
from walrusmq.client.handlers import described

RETRY = "retry"
"""The reason why a partition with a failed message is paused."""

log = logging.getLogger("walrusmq.client")


@dataclass(slots=True, eq=False)
class Handout(Tries):
    """A message or a batch that FastStream has got."""

    messages: list[Any]
    records: list[Record]
    """The same, before the deserializers."""
    position: Position
    epoch: int
    end_loan: Callable[[], None] | None = None
    """Marks the messages as handled, if the next read doesn't."""
    is_running: bool = True
    is_over: bool = False

    @property
    def is_stale(self) -> bool:
        """Whether the messages are finished, or their partition has been moved or removed."""
        return self.is_over or self.epoch != self.position.epoch

    @property
    def line(self) -> Hashable:
        """Each partition tries its own messages."""
        return self.position

    def __str__(self) -> str:
        return f"{self.position} at offset {self.records[0].offset}"


class Redelivery:
    """One consumer's failed messages. There are no more than FastStream had taken when their partitions paused."""

    def __init__(self, reader: Reader, policy: Policy, dead_letters: DeadLetters | None, *, has_group: bool) -> None:
        self._reader = reader
        self._policy = policy
        self._dead_letters = dead_letters
        self._has_group = has_group

        self._failed: dict[Position, set[Handout]] = {}
        self._ready: deque[Handout] = deque()
        self._outage = Outage(self._make_ready, "the subscriber")
        self._wait: asyncio.Timeout | None = None
        reader.fetcher.watchers.add(self._notice_change)

    async def next_or[T](self, read: Callable[[], Awaitable[T]]) -> Handout | T:
        """A failed message whose pause is over, or the result of a read, whichever comes first."""
        while (handout := self._take_ready()) is None:
            wait = self._wait = asyncio.timeout(None)
            try:
                async with wait:
                    return await read()
            except TimeoutError:
                if not wait.expired():
                    raise
            finally:
                self._wait = None
        return handout

    def _take_ready(self) -> Handout | None:
        if self._ready:
            self._ready = deque(handout for handout in self._ready if not handout.is_stale)

        for handout in self._ready:
            if USER not in handout.position.holds:
                self._ready.remove(handout)
                self._reader.begin_read()
                handout.is_running = True
                return handout
        return None

    def _make_ready(self, handout: Handout) -> None:
        self._ready.append(handout)
        self._interrupt_read()

    def _interrupt_read(self) -> None:
        if self._wait is not None and not self._wait.expired():
            self._wait.reschedule(self._reader.loop.time())

    def note_success(self, handout: Handout) -> None:
        """Note that a handler has ended well."""
        self._outage.note_success(handout.attempt_at)
        self._outage.end(handout)
        self._forget(handout)

    async def note_failure(self, handout: Handout, error: BaseException) -> bool:
        """Note that a handler has failed. Returns whether its messages are given up, and count as handled."""
        attempts = self._policy.count_attempts()
        verdict = self._policy.judge(handout, error, attempts)
        if verdict is not Verdict.OUTAGE:
            self._outage.end(handout)

        if handout.is_stale or (verdict is Verdict.GIVE_UP and await self._give_up(handout, error)):
            self._forget(handout)
            return True

        self._hold(handout)
        if verdict is Verdict.OUTAGE:
            self._outage.add(handout)
            return False

        delay_s = self._policy.delay_s(handout.failures, attempts)
        advice = "" if verdict is Verdict.RETRY else ", until it succeeds or becomes a dead_letter"
        log.warning("handling %s failed, retrying in %.2g s%s: %r", handout, delay_s, advice, described(error))
        self._reader.loop.call_later(delay_s, self._make_ready, handout)
        return False

    async def _give_up(self, handout: Handout, error: BaseException) -> bool:
        """Returns False if the messages would be lost to their group."""
        if self._dead_letters is None:
            return not self._has_group

        try:
            for record in handout.records:
                await self._dead_letters.give_up(record, error)
        except ClientError as problem:
            log.error("%s can't become a dead letter: %s", handout, problem)
            return False
        return True

    def _hold(self, handout: Handout) -> None:
        position = handout.position
        progress = self._reader.progress
        if self._has_group and handout.end_loan is None and progress.position is position and position.hand:
            handout.end_loan = progress.lend()

        handout.is_running = False
        self._failed.setdefault(position, set()).add(handout)
        self._reader.fetcher.hold(position, RETRY)

    def _forget(self, handout: Handout) -> None:
        handout.is_over = True
        position = handout.position
        if (failed := self._failed.get(position)) is None:
            return

        failed.discard(handout)
        if not failed:
            del self._failed[position]
            self._reader.fetcher.release(position, RETRY)
        else:
            self._notice_change(position)

    def _notice_change(self, position: Position) -> None:
        if position in self._failed:
            self._reader.loop.call_soon(self._follow, position)

    def _follow(self, position: Position) -> None:
        """React to a seek, a rebalance or a `resume`."""
        failed = self._failed.get(position, set())
        is_leaving = GROUP in position.holds and position.where in self._reader.leaving
        if is_leaving and position.unfinished_count <= sum(not handout.is_running for handout in failed):
            self._reader.progress.rewind(position)

        for handout in [handout for handout in failed if handout.is_stale]:
            if handout.end_loan is not None:
                handout.end_loan()
            self._forget(handout)

        if USER not in position.holds and any(handout.position is position for handout in self._ready):
            self._interrupt_read()
