"""Implements `ShareConsumer.process`, which calls the user's handler for each record, or *job*.

A group delivers each job only a limited number of times, and then gives it up. These rules keep a good job from using
up its deliveries:

- A job that failed waits before it is released, long enough to outlast an outage of a database, for example.
- A job on its last delivery runs alone. So no other job can crash the worker meanwhile. The only exception is a
  handler that seems to hang.
- A job that ends unfinished through no fault of its own is *put back*, which doesn't count as a delivery.
- The worker *holds* a job, and tries it again itself, during an outage and for the retries beyond the group's limit.
"""

import asyncio
import logging
import math
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Hashable
from contextvars import Context, copy_context
from dataclasses import dataclass, field
from operator import is_
from typing import Any, NamedTuple

from walrusmq.client.consumer.dead_letters import DeadLetters
from walrusmq.client.consumer.deserializers import Deserializers
from walrusmq.client.consumer.group.consumer_protocol import Assigned
from walrusmq.client.enqueued import Enqueued, next_tick, wait_for_spans
from walrusmq.client.errors import check_positive
from walrusmq.client.failures.outage import Outage
from walrusmq.client.failures.policy import Policy, Tries, Verdict
from walrusmq.client.handlers import (
    described,
    is_own_cancellation,
    is_records_fault,
    require_awaitable,
    warn_with_traceback,
)
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.network.connection import SILENCE_S
from walrusmq.client.process_calls import IN_HANDLER, STREAK_S, ProcessCall, workplace_of
from walrusmq.client.records import Record
from walrusmq.client.share.fetcher import MAX_RECORDS, ShareFetcher
from walrusmq.client.share.records import AcknowledgeType, AcquisitionLock, Job, ShareRecord, with_lock
from walrusmq.client.share.results import Results, failed_result
from walrusmq.client.tracing import Tracer
from walrusmq.runtime.text.plurals import first_few
from walrusmq.runtime.timing import clocks

MAX_WAITING = 1000
"""How many failed jobs may wait for their next attempt. No more are fetched then."""
PROBE_S = 1.0
"""While every job fails, the worker fetches only one job per interval, so that it uses up few deliveries."""
HUNG_S = 300.0
"""How long a job on its last delivery waits for the other handlers. The worker takes no jobs meanwhile."""

log = logging.getLogger("walrusmq.client")


class Handler(NamedTuple):
    """The user's handler, and what surrounds each of its calls."""

    handle: Callable[[ShareRecord[Any, Any]], Awaitable[object]]
    deserializers: Deserializers
    tracer: Tracer | None
    group: str
    check_consumer: Callable[[], object]
    """Raises if the consumer has been closed."""
    results: Results


@dataclass(slots=True)
class Streak:
    """The jobs that one task handles in a row: see `Workplace`. All but the last have been accepted."""

    task: asyncio.Task[None]
    job: Job
    enqueued: Enqueued = field(default_factory=Enqueued)
    count: int = 1
    began_at: float = 0.0
    busy_s: float = 0.0


@dataclass(slots=True, eq=False)
class FailedJob(Tries):
    """A job whose handler has failed in this delivery."""

    job: Job
    is_waiting: bool = False
    """Whether the worker holds it, and its next attempt hasn't begun."""

    @property
    def is_stale(self) -> bool:
        """Whether its lock has ended."""
        lock = self.job[1]
        return lock.lost is not None or lock.ack_type is not None

    @property
    def line(self) -> Hashable:
        """Jobs have no order, so all take turns."""
        return None

    def __str__(self) -> str:
        return str(self.job[1])


class Rules(NamedTuple):
    """The arguments of ``process``."""

    concurrency: int
    stop_timeout_s: float
    policy: Policy

    @classmethod
    def of(cls, concurrency: int, stop_timeout_ms: int, policy: Policy) -> Rules:
        """Check the arguments. Raises ValueError."""
        check_positive(concurrency=concurrency)
        if not stop_timeout_ms >= 0:
            raise ValueError(f"stop_timeout_ms can't be negative, but is {stop_timeout_ms}")
        return cls(concurrency, stop_timeout_ms / 1000, policy)

    def count_attempts(self, lock: AcquisitionLock) -> int:
        """How many attempts a job gets."""
        return self.policy.count_attempts(lock.limit.deliveries)

    def count_held_retries(self, lock: AcquisitionLock) -> int:
        """How many of them the group has no deliveries for. They all happen in the first delivery."""
        return max(self.count_attempts(lock) - lock.limit.deliveries, 0)

    def count_earlier_failures(self, lock: AcquisitionLock) -> int:
        """How many attempts a job has used up before this delivery."""
        return 0 if lock.delivery_count <= 1 else lock.delivery_count - 1 + self.count_held_retries(lock)


class Worker(ProcessCall):
    """The state of one ``process`` call. Until it is acknowledged, a job is queued, running, or waiting for a retry."""

    _subject = "the worker"
    _fetcher: ShareFetcher

    def __init__(
        self,
        fetcher: ShareFetcher,
        handler: Handler,
        rules: Rules,
        *,
        idle_s: float,
        has_threads: bool,
    ) -> None:
        super().__init__(fetcher, rules.stop_timeout_s, has_threads=has_threads)
        self.dead_letters: DeadLetters | None = None
        self._clock = client_clock()
        self._idle_s = idle_s
        self._handler = handler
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
        """The failed jobs that wait for their release."""
        self._held: dict[AcquisitionLock, FailedJob] = {}
        self._ready: deque[FailedJob] = deque()
        """The held jobs whose pause is over."""
        self._outage = Outage(self._make_ready)
        self._is_alone = False
        """Whether the running job is on its last delivery."""
        self._due: Assigned | None = None
        """The partition of a job that was put back because it must run alone. It is fetched once no handler runs."""
        self._is_wary = True
        """Whether to fetch only one job, since several might be on their last delivery."""
        self._probe_at: float | None = None
        """When to take the next job, if the last one has failed."""
        self._changes = 0

    async def run(self, closing: asyncio.Lock) -> None:
        """Work until the queue is idle, or `stop` is called. Raises a handler's fatal error, such as SystemExit."""
        self._fetcher.idle_s = 0
        try:
            await super().run(closing)
        finally:
            self._put_back(list(self._running.values()))

    def stop(self) -> None:
        super().stop()
        self._hung.clear()
        self._note_change()

    @property
    def _is_busy(self) -> bool:
        """Whether there is a handler to wait for."""
        return len(self._running) > len(self._hung)

    def _note_change(self) -> None:
        self._changes += 1
        self._fetcher.idle_s = 0
        self._fetcher.notify()

    def _tasks(self) -> Collection[asyncio.Task[None]]:
        return self._running

    def _has_work(self) -> bool:
        return bool(self._running or (self._queued and not self._is_interrupted))

    async def _advance(self, deadline: float) -> None:
        if self._is_stopping:
            self._end_waits()
        if self._held:
            self._held = {lock: failed for lock, failed in self._held.items() if not failed.is_stale}

        if self._is_busy and self._is_stopping:
            await self._wait_for_change(deadline)
        elif self._is_busy and (self._queued or self._due):
            await self._make_way()
        elif self._queued:
            await self._start_queued()
        elif self._is_alone and not self._is_busy:
            await self._fetcher.links.flush()  # the next job may kill the worker
            self._is_alone = False
        elif self._ready and not self._is_alone and len(self._running) < self._rules.concurrency:
            self._start_again(self._ready.popleft())
        elif (room := self._room()) <= 0:
            await self._wait_for_change(clocks.steady_s() + PROBE_S if self._probe_at else math.inf)
        elif not await self._fetch(room):
            self.stop()

    def _room(self) -> int:
        """How many jobs to fetch now."""
        failed_count = len(self._waiting) + len(self._held)
        if self._is_alone or failed_count >= MAX_WAITING:
            return 0
        room = min(self._rules.concurrency - len(self._running), 1 if self._is_wary else MAX_RECORDS)
        if self._probe_at is not None and failed_count >= self._rules.concurrency:
            return min(room, int(clocks.steady_s() >= self._probe_at))
        return room

    async def _fetch(self, room: int) -> bool:
        """Take jobs, and start those that may run. False if the worker is idle."""
        fetcher = self._fetcher
        changes = self._changes
        due = self._due
        if due is not None:
            await fetcher.links.flush()
            jobs = await fetcher.next_records(1, 0, only=due)
            self._due = None
        else:
            jobs = await fetcher.next_records(
                room, idle_s=self._idle_s, is_wanted=lambda: self._changes == changes, may_read_ahead=True
            )
        if jobs:
            self._admit(jobs)
            await asyncio.sleep(0)  # quick handlers finish, so that the next fetch carries their answers
        elif due is None and self._changes == changes:
            fetcher.idle_s = 0
            return bool(self._running) or any(lock.lost is None for lock in (*self._waiting, *self._held))
        return True

    def _admit(self, jobs: list[Job]) -> None:
        self._is_wary = any(
            not lock.limit.can_put_back and lock.delivery_count + 1 >= lock.limit.deliveries for _, lock in jobs
        )
        if self._probe_at is not None:
            self._probe_at = clocks.steady_s() + PROBE_S

        for record, lock in sorted(jobs, key=lambda job: not job[1].is_last):
            lock.is_kept = True
            is_first = not self._is_busy and not self._queued
            if self._is_stopping and lock.limit.can_put_back:
                self._put_back([lock])
            elif not (lock.is_last or self._queued or self._is_interrupted):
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
        hung_at = math.inf if self._is_alone else clocks.steady_s() + HUNG_S
        warning = asyncio.get_running_loop().call_later(SILENCE_S, self._warn_of_last_delivery)

        try:
            while self._is_busy and not self._is_stopping and self._fetcher.failure is None:
                if clocks.steady_s() < hung_at:
                    await self._wait_for_change(hung_at)
                else:
                    self._mark_hung()
        finally:
            warning.cancel()

    def _warn_of_last_delivery(self) -> None:
        log.warning("a job on its last delivery must run alone, and waits for the handler of %s", self._name_running())

    def _mark_hung(self) -> None:
        log.error("the handler of %s seems to hang, so last deliveries no longer wait for it", self._name_running())
        self._hung.update(self._running)

    async def _start_queued(self) -> None:
        await self._fetcher.links.flush()  # the next job may kill the worker
        self._is_alone = False
        while self._queued and not self._is_alone:
            record, lock = self._queued.pop(0)
            if lock.lost is None and lock.ack_type is None:  # closing the consumer may have put the job back
                self._start(record, lock)

    def _make_ready(self, failed: FailedJob) -> None:
        if not failed.is_stale:
            self._ready.append(failed)
            self._note_change()

    def _start_again(self, failed: FailedJob) -> None:
        failed.is_waiting = False
        if failed.is_stale:
            return

        if failed.job[1].is_last:
            self._queued.append(failed.job)
        else:
            self._start(*failed.job)

    def _start(self, record: Record, lock: AcquisitionLock) -> None:
        self._is_alone |= lock.is_last
        if lock.is_last and lock not in self._held:
            log.warning(
                "%s is in its last delivery, and runs alone: if it fails or kills the worker, it is given up", lock
            )

        task = asyncio.create_task(self._do(record, lock))
        self._running[task] = lock
        task.add_done_callback(self._end)

    async def _do(self, record: Record, lock: AcquisitionLock) -> None:
        IN_HANDLER.set(self)
        if asyncio.current_task() not in self._running:  # an eager task factory has started it
            await asyncio.sleep(0)
        if self._clock.has_stalled:
            await self._clock.catch_up()
        if not self._may_begin(lock):
            return

        task = asyncio.current_task()
        assert task is not None
        streak = Streak(task, (record, lock))
        try:
            await self._handle(streak)
        except BaseException as error:  # a task would throw SystemExit out of the event loop
            if is_own_cancellation(error):
                raise
            if is_records_fault(error):
                self._fetcher.read_ahead.stop()
                await self._handle_failure(streak, error)
            else:  # stop the worker, or it would use up the deliveries of every job
                self._fail(error)
        else:
            self._probe_at = None
            self._outage.note_success(streak.began_at)
            if (failed := self._held.get(lock)) is not None:
                self._outage.end(failed)
            self._fetcher.read_ahead.note(streak.count, streak.busy_s / self._rules.concurrency)
            self._fetcher.links.auto_acknowledge(streak.job[1], AcknowledgeType.ACCEPT)

    async def _handle(self, streak: Streak) -> None:
        """Raises the error of the streak's last job."""
        handler = self._handler
        if handler.deserializers.is_loading:
            await handler.deserializers.load(streak.job[0], handler.check_consumer)

        workplace = workplace_of(handler.handle)
        streak.enqueued.include_caller()
        await workplace.run(self._run(streak, workplace.guard(self._go_on)))

        if pending := streak.enqueued.pending():
            waiting_from = clocks.steady_s()
            await wait_for_spans(pending)
            streak.busy_s += clocks.steady_s() - waiting_from

        await handler.results.wait_for(streak.job[1])
        if (error := streak.enqueued.find_unchecked_error()) is not None:
            raise failed_result(error)

    async def _run(self, streak: Streak, go_on: Callable[[Streak], bool]) -> None:
        handle, deserializers, tracer, group, *_ = self._handler
        context = copy_context()
        streak.began_at = clocks.steady_s()

        while True:
            record, lock = streak.job
            lock.has_worker = True
            lock.results = streak.enqueued
            lock.handed_tick = next_tick()

            if tracer is None:
                await require_awaitable(handle(with_lock(deserializers.of_one(record), lock)))
            else:
                with tracer.process(record, group):
                    await require_awaitable(handle(with_lock(deserializers.of_one(record), lock)))

            streak.busy_s = clocks.steady_s() - streak.began_at
            if streak.busy_s > STREAK_S or not _is_present(context) or not go_on(streak):
                return

    def _go_on(self, streak: Streak) -> bool:
        """Accept a job that has succeeded, and begin one that was read ahead, if all is calm."""
        if self._stopped_at < math.inf or self._is_alone or self._queued or self._due or self._probe_at is not None:
            return False

        lock = streak.job[1]
        is_accept_waiting = lock.answer is not None and lock.results is not None
        if is_accept_waiting or lock in self._held:
            return False
        if not streak.enqueued.is_settled or (job := self._fetcher.take_if(self._is_routine)) is None:
            return False

        self._fetcher.links.queue_automatic(lock, AcknowledgeType.ACCEPT)
        job[1].is_kept = True
        self._running[streak.task] = job[1]
        streak.job = job
        streak.count += 1
        return True

    def _is_routine(self, job: Job) -> bool:
        record, lock = job
        if lock.delivery_count > 1 or lock.is_last or not self._may_begin(lock):
            return False
        return not (self._handler.deserializers.is_loading and self._handler.deserializers.lacks_schema(record))

    def _may_begin(self, lock: AcquisitionLock) -> bool:
        """Whether a job is still wanted. Other handlers may have run since it was fetched."""
        if lock.lost is not None or lock.ack_type is not None or clocks.steady_s() >= lock.expires_at:
            return False
        return not self._is_interrupted and not (self._is_stopping and lock.limit.can_put_back)

    async def _handle_failure(self, streak: Streak, error: BaseException) -> None:
        lock = streak.job[1]
        await self._handler.results.wait_for(lock)

        rules = self._rules
        failed = self._held.get(lock) or FailedJob(streak.job, failures=rules.count_earlier_failures(lock))
        verdict = rules.policy.judge(failed, error, rules.count_attempts(lock))
        if await self._is_excused(lock, error, verdict):
            return

        self._probe_at = clocks.steady_s() + PROBE_S
        is_open = lock.answer is None and not failed.is_stale
        if verdict is Verdict.OUTAGE and is_open:
            self._hold(failed)
            self._outage.add(failed)
            return

        self._outage.end(failed)
        failure = f"handling {lock} failed in delivery {lock.delivery_count}: {described(error)!r}"
        if is_open and verdict is Verdict.RETRY:
            delay_s = rules.policy.delay_s(failed.failures, rules.count_attempts(lock))
            then = f"; it is tried again in {delay_s:.2g} s" if delay_s and not self._is_stopping else ""
            warn_with_traceback(log, failure + then, error)
            self._plan_retry(failed, delay_s)
        elif is_open and self.dead_letters is not None:
            await self._send_letter(self.dead_letters, streak.job, error)
        else:
            warn_with_traceback(log, failure, error)
            lock.error = described(error)
            is_given_up_early = is_open and not lock.is_last
            answer = AcknowledgeType.REJECT if is_given_up_early else AcknowledgeType.RELEASE
            self._fetcher.links.auto_acknowledge(lock, answer)

    async def _is_excused(self, lock: AcquisitionLock, error: BaseException, verdict: Verdict) -> bool:
        """Whether the worker's end may have caused the failure, so that the job is put back."""
        is_excused = True  # also if the wait is cancelled
        try:
            if verdict is Verdict.GIVE_UP:
                await self.wait_in_case_of_stop()
            is_excused = self.is_ending
        finally:
            if is_excused:
                warn_with_traceback(log, f"handling {lock} failed as the worker stopped: {described(error)!r}", error)
        return is_excused

    def _hold(self, failed: FailedJob) -> None:
        failed.is_waiting = True
        self._held[failed.job[1]] = failed

    def _plan_retry(self, failed: FailedJob, delay_s: float) -> None:
        lock = failed.job[1]
        loop = asyncio.get_running_loop()
        if failed.failures <= self._rules.count_held_retries(lock):
            self._hold(failed)
            loop.call_later(delay_s, self._make_ready, failed)
        elif delay_s:
            self._waiting[lock] = loop.call_later(delay_s, self._release, lock)
        else:
            self._fetcher.links.auto_acknowledge(lock, AcknowledgeType.RELEASE)

    async def _send_letter(self, dead_letters: DeadLetters, job: Job, error: BaseException) -> None:
        """The job is accepted, since the broker would make a second dead letter of a rejected one."""
        record, lock = job
        try:
            await dead_letters.give_up(record, error)
        except Exception as problem:
            self._fail(problem)
        else:
            self._fetcher.links.auto_acknowledge(lock, AcknowledgeType.ACCEPT)

    def _release(self, lock: AcquisitionLock) -> None:
        del self._waiting[lock]
        self._fetcher.links.auto_acknowledge(lock, AcknowledgeType.RELEASE)
        self._note_change()

    def _end(self, task: asyncio.Task[None]) -> None:
        lock = self._running.pop(task)
        self._hung.discard(task)
        lock.has_worker = False
        if lock in self._held and not self._held[lock].is_waiting:
            del self._held[lock]

        if lock not in self._waiting and lock not in self._held:
            self._put_back([lock])  # does nothing if the job is already acknowledged
        elif self._is_stopping:
            self._end_waits()
        self._note_change()

    def _end_waits(self) -> None:
        """Release the failed jobs before their delays are over.

        A job whose next delivery would be its last is put back instead, so that it still gets its full delay later.
        So is a job that the worker holds.
        """
        self._put_back([lock for lock, failed in self._held.items() if failed.is_waiting])
        self._ready.clear()

        while self._waiting:
            lock, timer = self._waiting.popitem()
            timer.cancel()
            is_last_next = lock.delivery_count + 1 >= min(lock.limit.deliveries, self._rules.count_attempts(lock))
            self._fetcher.links.auto_acknowledge(
                lock, AcknowledgeType.PUT_BACK if is_last_next else AcknowledgeType.RELEASE
            )

    def _put_back(self, locks: list[AcquisitionLock]) -> None:
        for lock in locks:
            self._fetcher.links.auto_acknowledge(lock, AcknowledgeType.PUT_BACK)

    def _give_back(self) -> None:
        self._end_waits()
        self._put_back([lock for _, lock in self._queued])

    def _name_running(self) -> str:
        return first_few([str(lock) for task, lock in self._running.items() if task not in self._hung], 1)


def _is_present(context: Context) -> bool:
    """Whether no context variable has been set since this copy. One job's variables must not reach the next job."""
    present = copy_context()
    return len(present) == len(context) and all(map(is_, present.values(), context.values(), strict=False))
