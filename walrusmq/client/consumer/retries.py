"""Decides when a job of `Consumer.process` gets its next attempt.

A failure that the program hasn't named may be poison or an outage. So while most attempts fail, a *last* attempt needs
one of a few *places*, and keeps it for a while if it fails. Dead letters then come no faster than if each worker had
waited out its record's retries, but first attempts go on.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import deque
from collections.abc import Callable

from walrusmq.client.consumer.attempts import Attempts, Outcome
from walrusmq.client.consumer.positions import Position
from walrusmq.client.consumer.window import Job
from walrusmq.client.handlers import LAST_RETRY_S
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.runtime.timing.clock import perf_counter

FIRST_RETRY_S = 0.1
RECENT_ATTEMPTS = 32
MOST = 0.5
LAST_PROBE_S = 5.0
"""The longest pause of a partition during an outage."""
OUTAGE_WARNING_S = 30.0
SUSPICIOUS_FAILURES = 3
"""How often a record fails while others succeed, before the log calls it bad. A pool may hold dead connections."""

log = logging.getLogger("walrusmq.client")


class Retries:
    """Holds the jobs between their attempts. ``make_ready`` gets each when it is due."""

    def __init__(self, attempts: Attempts, places: int, make_ready: Callable[[Job], None]) -> None:
        self._attempts = attempts
        self._make_ready = make_ready
        self._loop = asyncio.get_running_loop()
        self._outage = Outage(make_ready)

        self._failing_share = 0.0
        """A moving average over about `RECENT_ATTEMPTS`."""
        self._places = places
        self._max_refused = max(places, RECENT_ATTEMPTS)
        self._due: dict[Job, None] = {}
        """The jobs that wait for a place, in order."""
        self._placed: set[Job] = set()
        """The jobs whose last attempt is ready or running."""

    @property
    def is_all_down(self) -> bool:
        """Whether many records have met an outage, and none has been handled since."""
        return self._outage.refused >= self._max_refused

    def follow(self, job: Job, outcome: Outcome) -> None:
        """Note how an attempt has ended, and plan the next."""
        if outcome is Outcome.HANDLED:
            self._failing_share -= self._failing_share / RECENT_ATTEMPTS
            self._outage.note_success(job)
        elif outcome is Outcome.OUTAGE:
            self._outage.add(job, self._attempts.outage)
            if self._attempts.is_outage_by_cause:
                self._outage.explain_cause(job, self._attempts.outage)
        elif outcome is Outcome.VOID:
            self._loop.call_soon(self._make_ready, job)
        else:
            self._count_failure(job, outcome)

        if job.has_met_outage and outcome not in (Outcome.OUTAGE, Outcome.VOID):
            self._outage.end(job)

        self._placed.discard(job)
        if self._due:
            self.fill_places()

    def _count_failure(self, job: Job, outcome: Outcome) -> None:
        self._failing_share += (1 - self._failing_share) / RECENT_ATTEMPTS

        if outcome is Outcome.FAILED:
            job.backoff = job.backoff or Backoff(FIRST_RETRY_S, LAST_RETRY_S)
            pause_s = job.backoff.advance_s()
            job.retried_s += perf_counter() - job.attempt_at + pause_s
            self._loop.call_later(pause_s, self._end_pause, job)
        elif job in self._placed:
            self._places -= 1
            self._loop.call_later(job.retried_s, self._return_place)

    def _end_pause(self, job: Job) -> None:
        if self._attempts.is_last_next(job):
            self._due[job] = None
            self.fill_places()
        else:
            self._make_ready(job)

    def _return_place(self) -> None:
        self._places += 1
        self.fill_places()

    def fill_places(self) -> None:
        """Let due last attempts begin. Call this after a pause or a move too: such a partition's jobs take no place."""
        if not self._due:
            return

        self._placed = {job for job in self._placed if not job.is_stale}
        free = self._places - sum(not job.position.holds for job in self._placed)
        is_rationed = self._failing_share > MOST

        chosen = []
        for job in self._due:
            if job.is_stale or not is_rationed:
                chosen.append(job)
            elif free <= 0:
                break
            elif not job.position.holds:
                free -= 1
                self._placed.add(job)
                chosen.append(job)

        for job in chosen:
            del self._due[job]
            self._make_ready(job)


class Outage:
    """The jobs that have met one of the ``outage_errors``. Each partition tries one after each pause, in turn."""

    def __init__(self, make_ready: Callable[[Job], None]) -> None:
        self._make_ready = make_ready
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[Position, deque[Job]] = {}

        self.refused = 0
        """How many jobs have met the outage since the last success."""
        self._worked_at = -math.inf
        """When the latest successful attempt began."""

        self._began_at = math.inf
        self._warned_at = -math.inf
        self._suspected_at = -math.inf
        self._explained_at = -math.inf

    def note_success(self, job: Job) -> None:
        """Note that a job has been handled."""
        self.refused = 0
        if job.attempt_at > self._worked_at:
            self._worked_at = job.attempt_at

    def add(self, job: Job, error: str) -> None:
        """Hold a job back."""
        self._warn(job, error)
        if not job.has_met_outage:
            job.has_met_outage = True
            job.met_outage_at = perf_counter()
            job.lone_failures = 0
            self.refused += 1
        elif self._worked_at > job.met_outage_at:
            self._suspect(job, error)

        if job.position not in self._waiting:
            jobs = self._waiting[job.position] = deque()
            backoff = Backoff(FIRST_RETRY_S, LAST_PROBE_S)
            self._loop.call_later(backoff.advance_s(), self._probe, job.position, jobs, backoff)
        self._waiting[job.position].append(job)

    def explain_cause(self, job: Job, error: str) -> None:
        """Log that a job's error is none of the ``outage_errors`` itself. The handler may have meant to give it up."""
        now = perf_counter()
        if now - self._explained_at >= OUTAGE_WARNING_S:
            self._explained_at = now
            log.warning(
                "the failure of %s counts as an outage only because of its cause: %r. If that record is at fault, use"
                " `raise ... from None` in the handler. Otherwise it is tried until it succeeds",
                *(job, error),
            )

    def end(self, job: Job) -> None:
        """Release the partition of a job that has got through."""
        job.has_met_outage = False
        for other in self._waiting.pop(job.position, ()):
            self._make_ready(other)

        if not any(self._waiting.values()) and self._began_at < math.inf:
            log.warning("process() carries on after an outage of %.1f s", perf_counter() - self._began_at)
            self._began_at = math.inf
            self._warned_at = -math.inf

    def _probe(self, position: Position, jobs: deque[Job], backoff: Backoff) -> None:
        if self._waiting.get(position) is not jobs:
            return

        while jobs and jobs[0].is_stale:
            jobs.popleft()

        if jobs:
            self._make_ready(jobs.popleft())
        elif not position.is_shared:
            del self._waiting[position]
            return
        self._loop.call_later(backoff.advance_s(), self._probe, position, jobs, backoff)

    def _suspect(self, job: Job, error: str) -> None:
        job.lone_failures += 1
        now = perf_counter()
        if job.lone_failures >= SUSPICIOUS_FAILURES and now - self._suspected_at >= OUTAGE_WARNING_S:
            self._suspected_at = now
            log.warning(
                "%s is probably a bad record: it keeps failing with %r while others succeed, and holds up the commit."
                " To skip it, let the handler return for it. To make it a dead letter, raise an error `from None` that"
                " isn't one of the outage_errors",
                *(job, error),
            )

    def _warn(self, job: Job, error: str) -> None:
        now = perf_counter()
        self._began_at = min(self._began_at, now)
        if now - self._warned_at >= OUTAGE_WARNING_S:
            self._warned_at = now
            log.warning("process() waits out an outage, and gives no record up: %s failed with %r", job, error)
