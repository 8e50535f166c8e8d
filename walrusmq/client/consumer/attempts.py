"""The attempts of `Consumer.process` at a record: the call of the handler, and what follows if that fails."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any

from walrusmq.client.consumer.dead_letters import DeadLetters
from walrusmq.client.consumer.deserializers import Deserializers
from walrusmq.client.consumer.window import Item, Window
from walrusmq.client.dead_letter_headers import GIVEN_UP, latest_header
from walrusmq.client.enqueued import Enqueued
from walrusmq.client.failures.outage import Outage
from walrusmq.client.failures.policy import Policy, Verdict
from walrusmq.client.handlers import described, is_own_cancellation, is_records_fault, require_awaitable
from walrusmq.client.process_calls import STREAK_S, ProcessCall, workplace_of
from walrusmq.client.records import Record
from walrusmq.client.tracing import Tracer
from walrusmq.runtime.timing import clocks

CURRENT_RECORD: ContextVar[Record | None] = ContextVar("current record", default=None)
"""The record whose handler is calling, also through a task or a thread that it has started."""

log = logging.getLogger("walrusmq.client")

RECENT_ATTEMPTS = 32
MOST = 0.5


class Outcome(Enum):
    """How an attempt has ended."""

    HANDLED = auto()
    GIVEN_UP = auto()
    """The record is in the dead letters."""
    FAILED = auto()
    """The record has used up a retry."""
    OUTAGE = auto()
    VOID = auto()
    """The attempt says nothing about its record."""


@dataclass(slots=True)
class Streak:
    """The attempts that one worker makes in a row in one partition. All but the last have succeeded."""

    item: Item
    window: Window
    go_on: Callable[[Streak], bool]
    """Called after a success. If it returns True, `item` is the next one."""
    ends_at: float = 0.0
    is_open: bool = True
    """Whether the attempt at `item` has yet to be ended."""
    enqueued: Enqueued = field(default_factory=Enqueued)
    owns_results: bool = True
    """Whether the results of the earlier items were stored before the attempt at `item` began."""


@dataclass(slots=True)
class Attempts:
    """The user's handler, and the rules for its failures."""

    handle: Callable[[Record[Any, Any]], Awaitable[object]]
    deserializers: Deserializers
    tracer: Tracer | None
    group: str | None
    policy: Policy
    dead_letters: DeadLetters | None = None
    is_cancelled: bool = False
    """Whether the handlers have been cancelled. Whatever they return or raise then, their records aren't handled."""

    def is_last_next(self, item: Item) -> bool:
        """Whether one more failure makes a dead letter of the item."""
        return self.dead_letters is not None and item.failures + 1 >= self.policy.count_attempts()

    @property
    def has_retry_topic(self) -> bool:
        """Whether a record that is sent to the dead letters gets further attempts."""
        return self.dead_letters is not None and self.dead_letters.is_retry_topic()

    def wait_s_for(self, item: Item) -> float:
        """How long an item that has just been read must wait, because it is a young copy in a retry topic."""
        if self.dead_letters is None or not self.dead_letters.is_copy(item.record):
            return 0.0
        return self.dead_letters.wait_s_for(item.record, item.position.high_watermark)

    def is_routine(self, record: Record) -> bool:
        """Whether a record needs nothing but a call of the handler, so that it can be part of a streak."""
        if self.dead_letters is not None and self.dead_letters.is_copy(record):
            return False
        return not (self.deserializers.is_loading and self.deserializers.lacks_schema(record))

    async def make(self, streak: Streak, call: ProcessCall) -> Outcome:
        """Call the handler once for each item of a streak, and return the last outcome. Raises a final error."""
        record = streak.item.record
        is_copy = self.dead_letters is not None and self.dead_letters.is_copy(record)
        if is_copy and latest_header(record, GIVEN_UP) is not None:
            return Outcome.GIVEN_UP

        if self.deserializers.lacks_schema(record):
            await self.deserializers.try_to_load(record)
            return Outcome.VOID  # the partition may have been paused or moved meanwhile

        try:
            await workplace_of(self.handle).run(self._run(streak))
        except BaseException as error:
            if self.is_cancelled or is_own_cancellation(error) or not is_records_fault(error):
                raise
            if streak.owns_results:
                streak.enqueued.excuse()
            return await self._handle_failure(streak.item, error, call)
        finally:
            streak.enqueued.close()

        return Outcome.VOID if self.is_cancelled else Outcome.HANDLED

    async def _run(self, streak: Streak) -> None:
        handle = self.handle
        deserialize = self.deserializers.of_one
        streak.ends_at = clocks.steady_s() + STREAK_S
        enqueued = streak.enqueued
        enqueued.include_caller()

        while True:
            record = streak.item.record
            CURRENT_RECORD.set(record)
            if self.tracer is None:
                await require_awaitable(handle(deserialize(record)))
            else:
                with self.tracer.process(record, self.group):
                    await require_awaitable(handle(deserialize(record)))

            streak.owns_results = enqueued.is_settled
            if not streak.go_on(streak):
                return

    async def _handle_failure(self, item: Item, error: BaseException, call: ProcessCall) -> Outcome:
        verdict = self.policy.judge(item, error, self.policy.count_attempts())
        if verdict is Verdict.OUTAGE:
            return Outcome.OUTAGE

        is_passed_on = item.fills_gap and self.has_retry_topic
        may_retry = verdict is Verdict.RETRY and not is_passed_on
        if not may_retry and self.dead_letters is None:
            if isinstance(error, asyncio.CancelledError):  # raising that would end the caller's task in silence
                raise RuntimeError(f"the handler of {item} has awaited something that was cancelled") from error
            raise error

        if not may_retry:
            await call.wait_in_case_of_stop()

        if item.is_stale:
            log.warning("handling %s failed after a seek or a rebalance: %r", item, described(error))
            return Outcome.VOID

        if call.is_ending or (item.is_after_stop and not is_passed_on):
            log.warning("handling %s failed during a stop, so the record will come again: %r", item, described(error))
            return Outcome.VOID

        if may_retry:
            log.warning("handling %s failed, retrying: %r", item, described(error))
            return Outcome.FAILED

        assert self.dead_letters is not None
        await self.dead_letters.give_up(item.record, error)
        return Outcome.GIVEN_UP


class Retries:
    """Holds the items between their attempts. ``make_ready`` gets each when it is due.

    A failure that the program hasn't named may be poison or an outage. So while most attempts fail, a *last* attempt
    needs one of a few *places*, and keeps it for a while if it fails. Dead letters then come no faster than if each
    worker had waited out its record's retries, but first attempts go on.
    """

    def __init__(self, attempts: Attempts, places: int, make_ready: Callable[[Item], None]) -> None:
        self._attempts = attempts
        self._make_ready = make_ready
        self._loop = asyncio.get_running_loop()
        self._outage = Outage(make_ready)

        self._failing_share = 0.0
        """A moving average over about `RECENT_ATTEMPTS`."""
        self._places = places
        self._max_refused = max(places, RECENT_ATTEMPTS)
        self._due: dict[Item, None] = {}
        """The items that wait for a place, in order."""
        self._placed: set[Item] = set()
        """The items whose last attempt is ready or running."""

    @property
    def is_all_down(self) -> bool:
        """Whether many records have met an outage, and none has been handled since."""
        return self._outage.refused >= self._max_refused

    def follow(self, item: Item, outcome: Outcome) -> None:
        """Note how an attempt has ended, and plan the next."""
        if outcome is Outcome.HANDLED:
            self.note_success(item)
        elif outcome is Outcome.OUTAGE:
            self._outage.add(item)
        elif outcome is Outcome.VOID:
            self._loop.call_soon(self._make_ready, item)
        else:
            self._count_failure(item, outcome)

        if outcome not in (Outcome.OUTAGE, Outcome.VOID):
            self._outage.end(item)

        self._placed.discard(item)
        if self._due:
            self.fill_places()

    def note_success(self, item: Item) -> None:
        """All that `follow` does for an item that has never failed. This needs no event loop."""
        self._failing_share -= self._failing_share / RECENT_ATTEMPTS
        self._outage.note_success(item.attempt_at)

    def _count_failure(self, item: Item, outcome: Outcome) -> None:
        self._failing_share += (1 - self._failing_share) / RECENT_ATTEMPTS

        if outcome is Outcome.FAILED:
            policy = self._attempts.policy
            pause_s = policy.delay_s(item.failures, policy.count_attempts())
            item.retried_s += clocks.steady_s() - item.attempt_at + pause_s
            self._loop.call_later(pause_s, self._end_pause, item)
        elif item in self._placed:
            self._places -= 1
            self._loop.call_later(item.retried_s, self._return_place)

    def _end_pause(self, item: Item) -> None:
        if self._attempts.is_last_next(item):
            self._due[item] = None
            self.fill_places()
        else:
            self._make_ready(item)

    def _return_place(self) -> None:
        self._places += 1
        self.fill_places()

    def fill_places(self) -> None:
        """Let due last attempts begin. Call this after a pause or a move too, since those free their places."""
        if not self._due:
            return

        self._placed = {item for item in self._placed if not item.is_stale}
        free = self._places - sum(not item.position.holds for item in self._placed)
        is_rationed = self._failing_share > MOST

        chosen = []
        for item in self._due:
            if item.is_stale or not is_rationed:
                chosen.append(item)
            elif free <= 0:
                break
            elif not item.position.holds:
                free -= 1
                self._placed.add(item)
                chosen.append(item)

        for item in chosen:
            del self._due[item]
            self._make_ready(item)
