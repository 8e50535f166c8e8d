"""Implements `ShareConsumer.process`, which calls the user's handler for each record, or *job*.

A group delivers each job only a limited number of times, and then gives it up. These rules keep a good job from using
up its deliveries:

- A job that failed waits before it is released, long enough to outlast an outage of a database, for example.
- A job on its last delivery runs alone. So no other job can crash the worker meanwhile. The only exception is a
  handler that seems to hang.
- A job that ends unfinished through no fault of its own is *put back*, which doesn't count as a delivery.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable
from functools import partial
from typing import NamedTuple

from walrusmq.client.consumer.group.consumer_protocol import Assigned
from walrusmq.client.errors import check_positive
from walrusmq.client.handlers import (
    CANCEL_S,
    IN_HANDLER,
    LAST_RETRY_S,
    described,
    is_own_cancellation,
    is_records_fault,
    wait_at_most,
)
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.network.connection import SILENCE_S
from walrusmq.client.records import Record
from walrusmq.client.share.fetcher import MAX_RECORDS, ShareFetcher
from walrusmq.client.share.records import AcknowledgeType, AcquisitionLock
from walrusmq.runtime.text.plurals import first_few
from walrusmq.runtime.timing.clock import perf_counter

DEFAULT_RETRY_DELAY_MS = 100
DEFAULT_OUTAGE_MS = 60_000
OUTAGE_GROWTH = 6
"""Retry delays grow towards ``outage_ms`` by this factor, so that a short outage costs only a short wait."""
MAX_DOUBLINGS = 20
MAX_WAITING = 1000
"""How many failed jobs may wait for their release. No more are fetched then."""
PROBE_S = 1.0
"""While every job fails, the worker fetches only one job per interval, so that it uses up few deliveries."""
HUNG_S = 300.0
"""How long a job on its last delivery waits for the other handlers. The worker takes no jobs meanwhile."""

log = logging.getLogger("walrusmq.client")

Job = tuple[Record, AcquisitionLock]


class Rules(NamedTuple):
    """The arguments of ``process``."""

    concurrency: int
    retry_delay_s: float
    outage_s: float
    stop_timeout_s: float

    @classmethod
    def of(cls, concurrency: int, retry_delay_ms: int, outage_ms: int | None, stop_timeout_ms: int) -> Rules:
        """Check the arguments, and convert them to seconds. Raises ValueError."""
        check_positive(concurrency=concurrency)
        if outage_ms is None:
            outage_ms = DEFAULT_OUTAGE_MS if retry_delay_ms >= DEFAULT_RETRY_DELAY_MS else 0
        times = {"retry_delay_ms": retry_delay_ms, "outage_ms": outage_ms, "stop_timeout_ms": stop_timeout_ms}
        for name, value in times.items():
            if not value >= 0:
                raise ValueError(f"{name} can't be negative, but is {value}")
        return cls(concurrency, retry_delay_ms / 1000, outage_ms / 1000, stop_timeout_ms / 1000)

    def delay_s(self, delivery_count: int, limit: int) -> float:
        """How long a failed job waits for its release. Before its last delivery, that is at least ``outage_s``."""
        doubled_s = self.retry_delay_s * 2.0 ** min(delivery_count - 1, MAX_DOUBLINGS)
        outage_delay_s = self.outage_s / float(OUTAGE_GROWTH) ** min(limit - 1 - delivery_count, MAX_DOUBLINGS)
        return max(min(doubled_s, LAST_RETRY_S), self.retry_delay_s, outage_delay_s)


class Worker:
    """The state of one ``process`` call. Until it is acknowledged, a job is queued, running, or waiting for a retry."""

    def __init__(
        self, fetcher: ShareFetcher, handle: Callable[[Record, AcquisitionLock], Awaitable[object]], rules: Rules
    ) -> None:
        self._clock = client_clock()
        self._fetcher = fetcher
        self._handle = handle
        self._rules = rules
        self._queued: list[Job] = []
        """Fetched jobs that can't start yet.

        They are kept, because Kafka would count a delivery if they were put back.
        """
        self._running: dict[asyncio.Task[None], AcquisitionLock] = {}
        self._hung: set[asyncio.Task[None]] = set()
        """Handlers that seem to hang.

        A job on its last delivery doesn't wait for them, but stopping the worker does.
        """
        self._waiting: dict[AcquisitionLock, asyncio.TimerHandle] = {}
        self._is_alone = False
        """Whether the running job is on its last delivery."""
        self._due: Assigned | None = None
        """The partition of a job that was put back because it must run alone. It is fetched once no handler runs."""
        self._is_wary = True
        """Whether to fetch only one job, since several might be on their last delivery."""
        self._probe_at: float | None = None
        """When to take the next job, if the last one has failed."""
        self._changes = 0
        self._stop_at = math.inf
        self._has_cancelled = False
        self._fatal: BaseException | None = None

    def stop(self) -> None:
        """Take no more jobs, and let `run` return once the handlers have finished."""
        self._stop_at = min(self._stop_at, perf_counter() + self._rules.stop_timeout_s)
        self._hung.clear()
        self._note_change()

    async def run(self, idle_s: float, closing: asyncio.Lock) -> None:
        """Work until the queue is idle, or `stop` is called. Raises a handler's fatal error, such as SystemExit."""
        self._fetcher.idle_s = 0
        try:
            await self._work(idle_s)
        finally:
            self.stop()
            try:
                async with closing:  # a handler may be closing the consumer, and must not be cancelled before that
                    pass
            finally:
                await self._wind_down()
            if self._fatal is not None:
                raise self._fatal

    @property
    def _is_stopping(self) -> bool:
        return self._stop_at < math.inf

    @property
    def _is_busy(self) -> bool:
        """Whether there is a handler to wait for."""
        return len(self._running) > len(self._hung)

    def _note_change(self) -> None:
        self._changes += 1
        self._fetcher.idle_s = 0
        self._fetcher.notify()

    async def _work(self, idle_s: float) -> None:
        while self._fatal is None and perf_counter() < self._stop_at:
            if self._is_stopping:
                self._end_waits()

            if self._is_busy and self._is_stopping:
                await self._wait_for_handlers("the worker is stopping", self._fetcher.change)
            elif self._is_busy and (self._queued or self._due):
                await self._make_way()
            elif self._queued:
                await self._start_queued()
            elif self._is_stopping:
                return
            elif self._is_alone and not self._is_busy:
                await self._fetcher.flush()  # the next job may kill the worker
                self._is_alone = False
            elif (room := self._room()) <= 0:
                await wait_at_most(PROBE_S if self._probe_at else None, self._fetcher.change)
            elif not await self._fetch(room, idle_s):
                return

    def _room(self) -> int:
        """How many jobs to fetch now."""
        if self._is_alone or len(self._waiting) >= MAX_WAITING:
            return 0
        room = min(self._rules.concurrency - len(self._running), 1 if self._is_wary else MAX_RECORDS)
        if self._probe_at is not None and len(self._waiting) >= self._rules.concurrency:
            return min(room, int(perf_counter() >= self._probe_at))
        return room

    async def _fetch(self, room: int, idle_s: float) -> bool:
        """Take jobs, and start those that may run. False if the worker is idle."""
        fetcher = self._fetcher
        changes = self._changes
        due = self._due
        if due is not None:
            await fetcher.flush()
            jobs = await fetcher.next_records(1, 0, only=due)
            self._due = None
        else:
            jobs = await fetcher.next_records(room, idle_s=idle_s, is_wanted=lambda: self._changes == changes)
        if jobs:
            self._admit(jobs)
            await asyncio.sleep(0)  # quick handlers finish, so that the next fetch carries their answers
        elif due is None and self._changes == changes:
            fetcher.idle_s = 0
            return bool(self._running) or any(lock.lost is None for lock in self._waiting)
        return True

    def _admit(self, jobs: list[Job]) -> None:
        self._is_wary = any(
            not lock.limit.can_put_back and lock.delivery_count + 1 >= lock.limit.deliveries for _, lock in jobs
        )
        if self._probe_at is not None:
            self._probe_at = perf_counter() + PROBE_S

        for record, lock in sorted(jobs, key=lambda job: not job[1].is_last):
            lock.is_kept = True
            is_first = not self._is_busy and not self._queued
            if self._is_stopping and lock.limit.can_put_back:
                self._put_back([lock])
            elif not (lock.is_last or self._queued or self._fatal):
                self._start(record, lock)
            elif is_first or not lock.limit.can_put_back:
                self._queued.append((record, lock))
            else:  # don't queue this job: it would lose a delivery if a running job crashed the worker
                self._put_back([lock])
                if lock.is_last:
                    self._due = lock.assigned

    async def _make_way(self) -> None:
        """Wait for the running handlers, so that a job can run alone.

        After `HUNG_S`, mark them as hung, unless the running job is itself on its last delivery.
        """
        hung_at = math.inf if self._is_alone else perf_counter() + HUNG_S
        await self._wait_for_handlers("a job on its last delivery must run alone", self._fetcher.change, hung_at)
        if self._is_busy and not self._is_stopping and perf_counter() >= hung_at:
            log.error("the handler of %s seems to hang, so last deliveries no longer wait for it", self._names())
            self._hung.update(self._running)

    async def _start_queued(self) -> None:
        await self._fetcher.flush()  # the next job may kill the worker
        self._is_alone = False
        while self._queued and not self._is_alone:
            record, lock = self._queued.pop(0)
            if lock.lost is None and lock.ack_type is None:  # closing the consumer may have put the job back
                self._start(record, lock)

    def _start(self, record: Record, lock: AcquisitionLock) -> None:
        if lock.is_last:
            self._is_alone = True
            log.warning(
                "%s is in its last delivery, and runs alone: if it fails or kills the worker, it is given up", lock
            )
        task = asyncio.create_task(self._do(record, lock))
        self._running[task] = lock
        task.add_done_callback(self._end)

    async def _do(self, record: Record, lock: AcquisitionLock) -> None:
        IN_HANDLER.set(self)
        if self._clock.is_behind:
            await self._clock.catch_up()
        if not self._may_begin(lock):
            return

        try:
            await self._handle(record, lock)
        except BaseException as error:  # a task would throw SystemExit out of the event loop
            if is_own_cancellation(error):
                raise
            if is_records_fault(error):
                self._fail(lock, error)
            else:  # stop the worker, or it would use up the deliveries of every job
                self._fatal = self._fatal or error
        else:
            self._probe_at = None
            self._fetcher.auto_acknowledge(lock, AcknowledgeType.ACCEPT)

    def _may_begin(self, lock: AcquisitionLock) -> bool:
        """Whether a job is still wanted. Other handlers may have run since it was fetched."""
        if lock.lost is not None or lock.ack_type is not None or perf_counter() >= lock.expires_at:
            return False
        return self._fatal is None and not (self._is_stopping and lock.limit.can_put_back)

    def _fail(self, lock: AcquisitionLock, error: BaseException) -> None:
        if self._has_cancelled:  # our cancellation may have caused the failure, so the job is put back
            log.warning("handling %s failed as the worker stopped: %r", lock, described(error), exc_info=error)
            return
        is_retried = lock.ack_type is None and not lock.is_last
        delay_s = self._rules.delay_s(lock.delivery_count, lock.limit.deliveries) if is_retried else 0
        then = f"; it is tried again in {delay_s:.2g} s" if delay_s and not self._is_stopping else ""
        log.warning(
            "handling %s failed in delivery %d: %r%s", lock, lock.delivery_count, described(error), then, exc_info=error
        )
        self._probe_at = perf_counter() + PROBE_S
        if delay_s:
            self._waiting[lock] = asyncio.get_running_loop().call_later(delay_s, self._release, lock)
        else:
            self._fetcher.auto_acknowledge(lock, AcknowledgeType.RELEASE)

    def _release(self, lock: AcquisitionLock) -> None:
        del self._waiting[lock]
        self._fetcher.auto_acknowledge(lock, AcknowledgeType.RELEASE)
        self._note_change()

    def _end(self, task: asyncio.Task[None]) -> None:
        lock = self._running.pop(task)
        self._hung.discard(task)
        if lock not in self._waiting:
            self._put_back([lock])  # does nothing if the job is already acknowledged
        elif self._is_stopping:
            self._end_waits()
        self._note_change()

    def _end_waits(self) -> None:
        """Release the failed jobs before their delays are over.

        A job whose next delivery would be its last is put back instead, so that it still gets its full delay later.
        """
        while self._waiting:
            lock, timer = self._waiting.popitem()
            timer.cancel()
            is_last_next = lock.delivery_count + 1 >= lock.limit.deliveries
            self._fetcher.auto_acknowledge(lock, AcknowledgeType.PUT_BACK if is_last_next else AcknowledgeType.RELEASE)

    def _put_back(self, locks: list[AcquisitionLock]) -> None:
        for lock in locks:
            self._fetcher.auto_acknowledge(lock, AcknowledgeType.PUT_BACK)

    async def _wait_for_handlers(
        self, why: str, change: Callable[[], Awaitable[object]], end_at: float = math.inf
    ) -> None:
        """Wait until the handlers have ended, the worker fails or is stopped, or the time ``end_at`` has come."""
        warn_at = perf_counter() + SILENCE_S
        fatal = self._fatal
        stop_at = self._stop_at
        end_at = min(end_at, stop_at)
        while self._is_busy and (fatal, stop_at) == (self._fatal, self._stop_at) and (now := perf_counter()) < end_at:
            if now >= warn_at:
                warn_at = math.inf
                log.warning("%s, and waits for the handler of %s", why, self._names())
            left_s = min(warn_at, end_at) - now
            await wait_at_most(None if left_s == math.inf else left_s, change)

    async def _wind_down(self) -> None:
        self._end_waits()
        self._put_back([lock for _, lock in self._queued])

        self._has_cancelled = True
        for task in self._running:
            task.cancel()

        self._stop_at = max(self._stop_at, perf_counter() + CANCEL_S)
        change = partial(asyncio.wait, self._running.keys(), return_when=asyncio.FIRST_COMPLETED)
        try:
            while self._running and perf_counter() < self._stop_at:
                await self._wait_for_handlers("the worker is stopping", change)
        finally:
            if self._running:
                log.error("the worker stops without the handler of %s, which may come again", self._names())
            self._put_back(list(self._running.values()))
            for task in self._running:
                task.cancel()

    def _names(self) -> str:
        return first_few([str(lock) for task, lock in self._running.items() if task not in self._hung], 1)
