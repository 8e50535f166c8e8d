"""Implements `Consumer.process`: decides which record each free worker gets, and when to stop.

The partitions take turns, one attempt each. A record is read only when a worker is free, so a partition's `Window`
holds more than its running jobs only while their lanes are busy. `Dispatcher._take_turn` alone begins attempts, and
nothing is awaited between its checks and the call of the handler.

A partition *winds down* at a stop or a revocation. Only its *gaps* still begin then: the jobs below one that has
already begun. Without them, that later work couldn't be committed, and would be repeated.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import OrderedDict
from collections.abc import Iterator
from typing import NamedTuple

from walrusmq.client.consumer.attempts import Attempts
from walrusmq.client.consumer.positions import GROUP, Position
from walrusmq.client.consumer.progress import Holdup
from walrusmq.client.consumer.reader import GAP_SHARE, Reader
from walrusmq.client.consumer.window import LANE_OF, Job, Window
from walrusmq.client.errors import Unreadable
from walrusmq.client.handlers import CANCEL_S, FIRST_WARNING_S, IN_HANDLER, described, is_own_cancellation, wait_at_most
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.client_clock import TURN_S, client_clock
from walrusmq.client.network.connection import SILENCE_S
from walrusmq.runtime.text.plurals import some_of
from walrusmq.runtime.timing.clock import perf_counter

WAITING_PER_WORKER = 16
"""How far a partition reads past its busy lanes. With as many keys as workers, 94% of the workers then find a job."""
MAX_WAITING_BYTES = 32 << 20
"""The limit on the waiting jobs of all partitions. Beyond it, each partition may still have one."""
MAX_READS_PER_TURN = 256

log = logging.getLogger("walrusmq.client")


class Rules(NamedTuple):
    """The arguments of ``process`` that concern the dispatcher."""

    concurrency: int
    order: str
    stops_at_end: bool
    stop_timeout_s: float
    has_threads: bool
    """Whether the handlers run in threads. Those can't be cancelled, so they are waited for, and their work counts."""


class Dispatcher:
    """The state of one ``process`` call."""

    def __init__(self, reader: Reader, attempts: Attempts, rules: Rules) -> None:
        self._reader = reader
        self._fetcher = reader.fetcher
        self._attempts = attempts
        self._rules = rules
        self._lane_of = LANE_OF[rules.order]
        self._clock = client_clock()

        self._windows: dict[TopicPartition, Window] = {}
        self._waiting_bytes = 0
        self._turns: OrderedDict[Position, None] = OrderedDict()
        """The partitions that may have a job. One that has none leaves the line until it changes."""

        self._workers: set[asyncio.Task[None]] = set()
        self._busy_workers = 0
        self._yield_at = 0.0

        self._stopped_at: float | None = None
        self._fill_until = math.inf
        """Until when gaps may begin after the stop."""
        self._error: BaseException | None = None
        self._is_cut_short = False
        """Whether `run` no longer waits for the handlers to finish."""

    async def run(self, closing: asyncio.Lock) -> None:
        """Handle records until the end or a stop. If one fails for good, raise the handler's last exception."""
        self._reader.begin_read()
        self._reader.stalls.dispatchers.add(self)
        self._fetcher.watchers.add(self._offer_turn)
        self._turns.update(dict.fromkeys(self._fetcher.readable))
        ending = asyncio.create_task(self._stop_at_end())

        try:
            await self._supervise()
            async with closing:  # a handler may be closing the consumer, and must not be cancelled before that is done
                pass
        except asyncio.CancelledError:
            if self._rules.has_threads:
                self.stop()
                await self._supervise()
            if self._error is not None:
                log.error("process() was cancelled after it had failed: %r", described(self._error))
            raise
        finally:
            ending.cancel()
            await self._shut_down()

        if self._error is not None:
            raise self._error

    def stop(self) -> None:
        """Wind all partitions down, and let `run` return once the handlers have finished."""
        if self._stopped_at is None:
            self._stopped_at = perf_counter()
            self._fill_until = self._stopped_at + self._rules.stop_timeout_s * GAP_SHARE
        self._fetcher.notify()

    def holdups(self) -> Iterator[Holdup]:
        """The jobs that have begun and aren't finished."""
        for where, window in self._windows.items():
            for job in window.running:
                yield Holdup(where, job.record.offset, "its handler is running", job.first_attempt_at, job.attempt_at)
            for job in window.failed:
                if not job.is_stale:
                    yield Holdup(where, job.record.offset, "it waits for a retry", job.first_attempt_at, math.inf)

    def _fail(self, error: BaseException) -> None:
        """Begin nothing more, and let `run` raise the error."""
        if self._error is None and not self._attempts.is_cancelled:
            self._error = error
        elif error is not self._error and error is not self._fetcher.failure:
            log.warning("a handler failed while process() was ending: %r", described(error))

        self.stop()
        self._fill_until = -math.inf

        # A program may call `process` again after each unreadable record, so the other handlers get a few seconds.
        if not self._rules.has_threads and not isinstance(error, Unreadable):
            self._is_cut_short = True

    async def _stop_at_end(self) -> None:
        if not self._rules.stops_at_end:
            return

        try:
            async for unfinished in self._reader.find_unfinished():
                for position in unfinished:
                    self._offer_turn(position)
                self._add_worker()

                for position in unfinished:
                    while self._reader.is_unfinished(position):
                        await self._fetcher.change()
        except Exception as error:
            self._fail(error)
        else:
            self.stop()

    async def _supervise(self) -> None:
        """Keep the workers busy until the stop, and then wait for them."""
        while self._stopped_at is None:
            await self._dispatch_and_wait(math.inf)

        deadline = self._stopped_at + self._rules.stop_timeout_s
        await self._wait_for_workers(min(self._stopped_at + SILENCE_S, deadline))
        if self._error is not None and not self._rules.has_threads:
            return

        if self._busy_workers and not self._is_cut_short:
            why = "is stopping" if self._error is None else f"has failed with {described(self._error)!r}"
            log.warning("process() %s, and waits for the handler of %s", why, self._name_running())
        await self._wait_for_workers(deadline)

    async def _wait_for_workers(self, deadline: float) -> None:
        while self._workers and not self._is_cut_short and perf_counter() < deadline:
            await self._dispatch_and_wait(deadline)

    async def _dispatch_and_wait(self, deadline: float) -> None:
        if (failure := self._fetcher.failure) is not None:
            self._fail(failure)
            self._is_cut_short = True
            return

        self._add_worker()
        self._hand_over_leaving()

        now = perf_counter()
        if self._reader.fill_until > now:
            deadline = min(deadline, self._reader.fill_until)
        await wait_at_most(None if deadline == math.inf else deadline - now, self._fetcher.wakeup.wait)

    def _hand_over_leaving(self) -> None:
        """Give back the jobs of each revoked partition that has wound down. The group waits for that."""
        for where in self._reader.leaving:
            window = self._windows.get(where)
            if window is not None and not window.running and not self._may_fill_gap(window):
                self._reader.progress.rewind(window.position)

    def _offer_turn(self, position: Position) -> None:
        if self._fetcher.has(position):
            self._turns[position] = None
            return

        self._turns.pop(position, None)
        if (window := self._windows.get(position.where)) is not None:
            window.follow(window.position)
            if window.is_empty:
                del self._windows[position.where]

    def _add_worker(self) -> None:
        """Have one free worker look for a job. If it finds one, it adds the next worker."""
        if self._turns and len(self._workers) == self._busy_workers < self._rules.concurrency:
            worker = asyncio.create_task(self._work())
            self._workers.add(worker)
            worker.add_done_callback(self._remove_worker)

    def _remove_worker(self, worker: asyncio.Task[None]) -> None:
        self._workers.remove(worker)
        if worker.cancelled() and not self._attempts.is_cancelled:  # the program has cancelled all tasks
            self._fail(asyncio.CancelledError())
        if self._turns or self._stopped_at is not None:
            self._fetcher.notify()

    async def _work(self) -> None:
        IN_HANDLER.set(self)
        await asyncio.sleep(0)  # with an eager task factory, this worker isn't counted yet
        try:
            while self._turns:
                if perf_counter() > self._yield_at:
                    await self._clock.catch_up()
                    self._yield_at = perf_counter() + TURN_S
                if self._turns and (job := self._take_turn()) is not None:
                    await self._attempt(job)
        except BaseException as error:  # a task would throw SystemExit out of the event loop
            if is_own_cancellation(error):
                raise
            self._fail(error)

    def _take_turn(self) -> Job | None:
        """Begin an attempt in the next partition, if it has a job that may begin. Raises a ClientError."""
        position = next(iter(self._turns))
        window = self._windows.get(position.where)
        is_new = window is None
        if window is None:
            window = self._windows[position.where] = Window(position, self._count_bytes)
        window.follow(position)

        if position.holds or self._stopped_at is not None or self._fetcher.failure is not None:
            has_more = self._may_fill_gap(window)
        else:
            has_more = self._read_until_ready(window)

        if not has_more:
            if window.is_empty and not is_new:  # without a change, two dispatchers would keep waking each other
                self._fetcher.recheck(position)
            self._leave_line(window)
            return None

        if not self._fetcher.is_full:
            self._turns.move_to_end(position)
        return window.begin() if window.has_ready else None

    def _leave_line(self, window: Window) -> None:
        position = window.position
        if window.is_empty:
            del self._windows[position.where]
        del self._turns[position]

    def _may_fill_gap(self, window: Window) -> bool:
        position = window.position
        deadline = self._fill_until
        if position.holds:
            is_only_leaving = position.holds == {GROUP} and position.where in self._reader.leaving
            deadline = min(deadline, self._reader.fill_until) if is_only_leaving else -math.inf

        return window.has_gap and perf_counter() < deadline and self._fetcher.failure is None

    def _read_until_ready(self, window: Window) -> bool:
        """Read records until a job is ready or the turn is over. Returns False if the partition has to wait."""
        position = window.position
        for _ in range(MAX_READS_PER_TURN):
            if window.has_ready:
                break
            if not self._has_room(window):
                return False

            end = (position.until or 0) if self._rules.stops_at_end else math.inf
            record = self._reader.take(position, end)
            if record is None:
                return False
            window.add(Job(record, self._lane_of(record), position, position.epoch))
        return True

    def _has_room(self, window: Window) -> bool:
        concurrency = self._rules.concurrency
        if self._rules.order == "partition":
            return window.is_empty

        # Failed jobs count, or an outage of a database would use up the retries of a whole backlog at once.
        if len(window.running) + len(window.failed) >= concurrency:
            return False
        if not window.waiting:
            return True

        is_within_share = window.waiting_bytes < MAX_WAITING_BYTES / len(self._windows)
        has_memory = is_within_share and self._waiting_bytes < MAX_WAITING_BYTES
        return has_memory and window.waiting < concurrency * WAITING_PER_WORKER

    def _count_bytes(self, size_bytes: int) -> None:
        self._waiting_bytes += size_bytes

    async def _attempt(self, job: Job) -> None:
        assert not job.is_stale, "a moved partition drops its jobs"
        window = self._windows[job.position.where]
        job.attempt_at = perf_counter()
        job.first_attempt_at = job.first_attempt_at or job.attempt_at

        self._busy_workers += 1
        self._add_worker()

        retry_s: float | None = 0
        try:
            retry_s = await self._attempts.make(job)
        finally:
            self._end_attempt(window, job, is_handled=retry_s is None)

        if retry_s is not None:
            self._reader.loop.call_later(retry_s, self._retry, window, job)

    def _end_attempt(self, window: Window, job: Job, *, is_handled: bool) -> None:
        if perf_counter() - job.attempt_at >= FIRST_WARNING_S:  # a handler that blocks can't be named any earlier
            self._reader.stalls.warn()

        self._busy_workers -= 1
        window.end(job, is_handled=is_handled)
        self._offer_turn(window.position)

        if job.position.holds or job.is_stale:  # the group may be waiting for this attempt
            self._reader.progress.advanced.set()
            self._fetcher.notify()

    def _retry(self, window: Window, job: Job) -> None:
        if not job.is_stale:
            window.make_ready(job)
            self._offer_turn(job.position)
            self._add_worker()

    async def _shut_down(self) -> None:
        """Cancel the handlers that still run, and rewind to the records that aren't handled."""
        self.stop()
        self._fill_until = -math.inf
        self._attempts.is_cancelled = True
        for worker in self._workers:
            worker.cancel()

        self._reader.stalls.dispatchers.remove(self)
        self._fetcher.watchers.remove(self._offer_turn)
        for window in self._windows.values():
            self._reader.progress.rewind(window.position)

        assert self._stopped_at is not None
        left_s = self._stopped_at + self._rules.stop_timeout_s - perf_counter()
        if self._busy_workers and left_s <= 0:
            log.error("process() stops without the handler of %s, which will come again", self._name_running())

        if self._workers:
            await asyncio.wait(self._workers, timeout=CANCEL_S)
        if self._busy_workers and left_s > CANCEL_S:
            log.warning("process() waits for the cancelled handler of %s", self._name_running())
            await asyncio.wait(self._workers, timeout=left_s - CANCEL_S)

    def _name_running(self) -> str:
        jobs = [job for window in self._windows.values() for job in window.running]
        oldest = min(jobs, key=lambda job: job.attempt_at)
        return some_of([str(oldest)], len(jobs))
