"""Tracks which records the user's code is still working on, so that no commit covers them, and notices stalls.

The task or thread that got a record is its *holder*. The record is *in progress* until its holder asks for more records
or calls ``commit()``, and is then *handled*. An exception, a cancellation or a signal never marks a record as handled.
If another task reads meanwhile, the first holder keeps its records in progress through a *claim*. So does the holder
of a batch from several partitions. A *loan* is a record that stays in progress without a holder, until it is ended.

Nor does leaving a loop mark a record: a ``break`` may come before the work or after it. So in a group, the next read
after a loop, and the first read of a loop, *repeat* the caller's records in progress.
"""

import asyncio
import logging
import math
import threading
import weakref
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple, Protocol

from walrusmq.client.consumer.fetcher import Fetcher
from walrusmq.client.consumer.positions import Position
from walrusmq.client.handlers import FIRST_WARNING_S, NEXT_WARNING_S, described
from walrusmq.client.metadata import TopicPartition
from walrusmq.runtime.timing import clocks

type Holder = asyncio.Task[Any] | threading.Thread

THREAD: ContextVar[threading.Thread | None] = ContextVar("thread", default=None)
"""The thread on whose behalf a blocking client runs this task."""
_PARENT: ContextVar[Holder | None] = ContextVar("parent", default=None)
"""The task that last read. Its child tasks, such as that of `asyncio.wait_for`, count as the same reader."""
_watched: weakref.WeakSet[threading.Thread] = weakref.WeakSet()
_crashed: weakref.WeakSet[threading.Thread] = weakref.WeakSet()

log = logging.getLogger("walrusmq.client")

CHECK_S = 1.0


class Claim(NamedTuple):
    """The partitions in which a holder has records in progress, and since when."""

    positions: list[Position]
    since: float


@dataclass(frozen=True, slots=True, eq=False)
class Loan:
    """A record that any task may finish."""

    position: Position
    epoch: int
    offset: int
    since: float


class Holdup(NamedTuple):
    """A record that keeps its partition from being committed any further."""

    where: TopicPartition
    offset: int
    cause: str
    since: float
    attempt_since: float
    """When the program last got the record. ``max_poll_interval_ms`` counts from then."""


class HandedRecords:
    """Tracks the records handed out last (`Position.hand`), and those that earlier callers still have."""

    def __init__(self, fetcher: Fetcher) -> None:
        self.position: Position | None = None
        """Where the last records came from."""
        self.advanced = asyncio.Event()
        """Set whenever records stop being in progress."""
        self.read_at = clocks.steady_s()
        """When the program last asked for records or got some, give or take a partition's turn."""
        self.holder: Holder | None = None
        """Who has read or committed last."""
        self._fetcher = fetcher
        self._claims: dict[Holder, Claim] = {}
        self._loans: set[Loan] = set()
        self._loops: weakref.WeakKeyDictionary[Holder, weakref.ref[object]] = weakref.WeakKeyDictionary()
        """The iterator of each holder's newest loop. Python frees it when the loop is left."""
        self._last_repeat: tuple[TopicPartition, int] | None = None

    def begin_loop(self, iterator: object) -> None:
        """Note that the caller begins a loop in a group."""
        self.repeat_unfinished()
        if self.holder is not None:
            self._loops[self.holder] = weakref.ref(iterator)

    def ask_for_more(self) -> None:
        """Mark the caller's records as handled, unless they come from a loop that it has left."""
        if self._loops and (self._has_left_loop(current_holder()) or self._has_left_loop(_PARENT.get())):
            self.repeat_unfinished()
        self.finish()

    def _has_left_loop(self, holder: Holder | None) -> bool:
        return holder is not None and (iterator := self._loops.get(holder)) is not None and iterator() is None

    def repeat_unfinished(self) -> None:
        """Go back to the caller's records in progress, and to those of tasks and threads that have ended."""
        self._take_over()
        callers = [holder for holder in (self.holder, _PARENT.get()) if holder is not None]
        for holder in filter(self._has_left_loop, callers):
            del self._loops[holder]

        if self.position is not None and self.position.hand:
            self._repeat(self.position)
        for holder in list(self._claims):
            if holder in callers or _has_ended(holder):
                self._end_claim(holder, is_handled=False)

    def _repeat(self, position: Position) -> None:
        """A commit of explicit offsets says that the records before them are handled."""
        finished = position.finished
        next_offset = position.next_offset
        assert finished is not None and next_offset is not None, "the position has handed out records"  # noqa: PT018

        offset = max(finished, position.min_commit)
        if offset >= next_offset:
            return

        if self._last_repeat != (position.where, offset):  # a program may retry one record for hours
            self._last_repeat = position.where, offset
            log.getChild("advice").warning(
                "reading %s from offset %d again, since that record was left unfinished: if it was handled,"
                " call commit() before you leave a loop or begin another",
                *(position, offset),
            )
        self._move(position, offset)

    def begin(self, position: Position) -> None:
        """Make the caller the holder of the records that this position hands out next."""
        self._take_over()
        self.position = position
        self.read_at = clocks.steady_s()

    def claim(self, positions: list[Position]) -> None:
        """Keep what these positions have just handed out in progress, as one batch. Call this right after `finish`."""
        assert self.holder is not None
        assert self.holder not in self._claims

        for position in positions:
            position.claim(self.holder)

        self.position = None
        self.read_at = clocks.steady_s()
        self._claims[self.holder] = Claim(positions, self.read_at)

    def lend(self) -> Callable[[], None]:
        """Make a loan of the records that have just been handed out. Returns the function that marks them handled."""
        position = self.position
        assert position is not None and position.hand  # noqa: PT018

        loan = Loan(position, position.epoch, position.unpacked[position.at - position.hand].offset, clocks.steady_s())
        position.hand = 0
        position.begin(loan.offset)
        self._loans.add(loan)
        return partial(self._end_loan, loan)

    def _end_loan(self, loan: Loan) -> None:
        position = loan.position
        if loan in self._loans and loan.epoch == position.epoch:
            position.finish(loan.offset)
            if position.is_drained:
                self._fetcher.recheck(position)

        self._loans.discard(loan)
        self.advanced.set()

    def finish(self) -> None:
        """Mark the caller's records as handled."""
        self._take_over()
        self._finish_last()
        if self._claims:
            self._settle_claims()
        if _PARENT.get() is not self.holder:
            _PARENT.set(self.holder)

    def _finish_last(self) -> None:
        position = self.position
        if position is not None:
            position.hand = 0
            if not position.is_amid_batch:
                self.position = None
                self._fetcher.recheck(position)
        self.advanced.set()

    def _take_over(self) -> None:
        """Make the caller the holder. The previous holder gets a claim on its unfinished records."""
        caller = current_holder()
        if caller is self.holder:
            return
        position = self.position
        holder = self.holder
        if position is not None and holder is not None and position.hand:
            position.claim(holder)
            self._claims[holder] = Claim([position], self.read_at)
        self._finish_last()
        self.holder = caller
        if isinstance(caller, threading.Thread):
            _notice_crash(caller)

    def _settle_claims(self) -> None:
        """End the caller's claims, and those of tasks and threads that have ended."""
        for holder in list(self._claims):
            if holder in (self.holder, _PARENT.get()):
                self._end_claim(holder, is_handled=not _has_failed(holder))
            elif _has_ended(holder) or _has_failed(holder):
                # A task that only fetched a record has passed it on. One with a loop has left that loop.
                self._end_claim(holder, is_handled=not _has_failed(holder) and holder not in self._loops)

    def _end_claim(self, holder: Holder, *, is_handled: bool) -> None:
        for position in self._claims.pop(holder).positions:
            if holder in position.claims and not is_handled:
                self._repeat(position)
            position.claims.pop(holder, None)
            self._fetcher.recheck(position)

    def give_back(self, holder: Holder) -> None:
        """Go back to the records that were last handed out to ``holder``, because they never reached it."""
        if (claim := self._claims.pop(holder, None)) is not None:
            for position in claim.positions:
                self.rewind(position)
        elif holder is self.holder and (last := self.position) is not None:
            last.put_back(last.hand)
            self._fetcher.recheck(last)
            self.advanced.set()

    def rewind(self, position: Position) -> None:
        """Go back to the first record that is in progress."""
        if position.is_in_progress:
            self._move(position, position.finished)

    def _move(self, position: Position, offset: int | None) -> None:
        position.move(offset)
        self._fetcher.recheck(position)
        self.advanced.set()

    def holdups(self) -> Iterator[Holdup]:
        """The first record in progress of each holder."""
        for holder, (positions, since) in self._claims.items():
            for position in positions:
                if holder in position.claims:
                    yield Holdup(position.where, position.claims[holder], _describe_holder(holder), since, since)

        for loan in self._loans:
            if loan.epoch == loan.position.epoch:
                yield Holdup(loan.position.where, loan.offset, "its handler hasn't finished", loan.since, loan.since)

        last = self.position
        if last is not None and last.hand and self.holder is not None:
            offset = last.unpacked[last.at - last.hand].offset
            yield Holdup(last.where, offset, _describe_holder(self.holder), self.read_at, self.read_at)

    def describe_crash(self) -> str | None:
        """Say how the task or thread that read last has ended, if that was by an exception."""
        holder = self.holder
        if holder is None:
            return None
        if not isinstance(holder, asyncio.Task):  # under gevent, the main thread is no instance of Thread
            return f"{holder.name}, which read its records, has crashed" if holder in _crashed else None

        if not holder.done() or holder.cancelled() or (error := holder.exception()) is None:
            return None
        return f"{holder.get_name()}, which read its records, has crashed with {described(error)!r}"


def _describe_holder(holder: Holder) -> str:
    name = holder.get_name() if isinstance(holder, asyncio.Task) else holder.name
    return f"{name} got that record, and has neither asked for more nor called commit()"


def current_holder() -> Holder | None:
    """The task or thread that is calling. None outside an event loop."""
    try:
        return THREAD.get() or asyncio.current_task()
    except RuntimeError:
        return None


def _has_ended(holder: Holder) -> bool:
    return holder.done() if isinstance(holder, asyncio.Task) else not holder.is_alive()


def _has_failed(holder: Holder) -> bool:
    if not isinstance(holder, asyncio.Task):
        return holder in _crashed
    return holder.done() and (holder.cancelled() or holder.cancelling() > 0 or holder.exception() is not None)


def _notice_crash(thread: threading.Thread) -> None:
    """Add the thread to `_crashed` if it ends with an uncaught exception.

    Python has no public way to find that out, so this wraps the thread's private exception hook.
    """
    report = getattr(thread, "_invoke_excepthook", None)
    if report is not None and thread not in _watched:

        def crashed(thread: threading.Thread) -> None:
            _crashed.add(thread)
            report(thread)

        _watched.add(thread)
        vars(thread)["_invoke_excepthook"] = crashed


class HasHoldups(Protocol):
    """A `Dispatcher`, as the watch sees it."""

    def holdups(self) -> Iterator[Holdup]: ...


class StallWatch:
    """Notices a program that has stopped finishing its records. Its heartbeats go on, so the group can't tell.

    Each holdup is logged. The member is *stuck*, and leaves its group, only after ``max_poll_interval_ms`` or if its
    reading task has crashed. With a limit by default, a record that is merely slow would be repeated forever.

    It looks at the records in progress once a second, so that reading needs no timer for each.
    """

    def __init__(self, fetcher: Fetcher, progress: HandedRecords) -> None:
        self.dispatchers: set[HasHoldups] = set()
        self._fetcher = fetcher
        self._progress = progress

        self._limit_s = math.inf
        self._on_stuck: Callable[[str], None] | None = None
        """None without a group."""
        self._unread_since = math.inf
        self._warned_at: dict[tuple[TopicPartition, int], float] = {}

    def report_to(self, on_stuck: Callable[[str], None], max_poll_interval_ms: int | None) -> None:
        """Call a group's ``on_stuck`` with the reason, for as long as the member is stuck."""
        self._on_stuck = on_stuck
        if max_poll_interval_ms is not None:
            self._limit_s = max_poll_interval_ms / 1000

    async def run(self) -> None:
        """Check until cancelled."""
        while True:
            await asyncio.sleep(min(CHECK_S, self._limit_s))
            self.warn()
            if self._on_stuck is not None and (why := self._why_stuck()) is not None:
                self._on_stuck(why)

    def has_resumed(self, since: float) -> bool:
        """Whether the program is ready for records again."""
        return self._why_stuck() is None if self.dispatchers else self._progress.read_at > since

    def warn(self) -> None:
        """Name the first record of each partition that has been held up for long."""
        now = clocks.steady_s()
        lasting = [holdup for holdup in self._holdups() if now - holdup.since >= FIRST_WARNING_S]
        first_ones = {holdup.where: holdup for holdup in sorted(lasting, reverse=True)}

        earlier = self._warned_at
        self._warned_at = {}
        for where, offset, cause, since, _ in first_ones.values():
            warned_at = earlier.get((where, offset), -math.inf)
            if now - warned_at >= NEXT_WARNING_S:
                warned_at = now
                log.warning("%s has been held up at offset %d for %.0f s: %s", where, offset, now - since, cause)
            self._warned_at[where, offset] = warned_at

    def _why_stuck(self) -> str | None:
        oldest = min(self._holdups(), key=lambda holdup: holdup.attempt_since, default=None)
        if oldest is None:
            return None

        now = clocks.steady_s()
        if now - oldest.attempt_since >= self._limit_s:
            return f"{oldest.where} at offset {oldest.offset} has taken longer than max_poll_interval_ms"

        is_deserted = not self.dispatchers and now - self._progress.read_at >= FIRST_WARNING_S
        return self._progress.describe_crash() if is_deserted else None

    def _holdups(self) -> list[Holdup]:
        holdups = [holdup for dispatcher in self.dispatchers for holdup in dispatcher.holdups()]
        if self._on_stuck is None:  # without a group, a program may stop reading for as long as it likes
            return holdups

        holdups += self._progress.holdups()
        unread = self._find_unread()
        return holdups or unread

    def _find_unread(self) -> list[Holdup]:
        position = next((position for position in self._fetcher.readable if position.has_unread), None)
        if position is None or self.dispatchers:
            self._unread_since = math.inf
            return []

        self._unread_since = min(self._unread_since, clocks.steady_s())
        since = max(self._unread_since, self._progress.read_at)
        return [Holdup(position.where, position.next_offset or 0, "the program doesn't read", since, since)]
