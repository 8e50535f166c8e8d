"""One attempt of `Consumer.process` at a record: the call of the handler, and what follows if that fails."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from walrusmq.client.consumer.deserializers import Deserializers
from walrusmq.client.consumer.window import Job
from walrusmq.client.handlers import LAST_RETRY_S, described, is_own_cancellation, is_records_fault, require_awaitable
from walrusmq.client.producer.producer import Producer
from walrusmq.client.records import Record
from walrusmq.client.tracing import Tracer
from walrusmq.runtime.timing.backoff import Backoff

FIRST_RETRY_S = 0.1

CURRENT_JOB: ContextVar[Job | None] = ContextVar("current job", default=None)
"""The job whose handler is calling, also through a task or a thread that it has started."""

log = logging.getLogger("walrusmq.client")


@dataclass(slots=True)
class Attempts:
    """The user's handler, and the rules for its failures."""

    handle: Callable[[Record[Any, Any]], Awaitable[object]]
    deserializers: Deserializers
    tracer: Tracer | None
    group: str | None
    retries: int
    dead_letters: tuple[Producer, str] | None = None
    is_cancelled: bool = False
    """Whether the handlers have been cancelled. Whatever they return or raise then, their records aren't handled."""

    async def make(self, job: Job) -> float | None:
        """Return None if the record is handled, or else the seconds until its next attempt. Raises a final error."""
        record = job.record
        if self.deserializers.lacks_schema(record):
            await self.deserializers.try_to_load(record)
            return 0  # the partition may have been paused or moved meanwhile

        CURRENT_JOB.set(job)
        try:
            if self.tracer is None:
                await self._call(record)
            else:
                with self.tracer.process(record, self.group):
                    await self._call(record)
        except BaseException as error:
            if self.is_cancelled or is_own_cancellation(error) or not is_records_fault(error):
                raise
            return await self._handle_failure(job, error)

        return 0 if self.is_cancelled else None

    def _call(self, record: Record) -> Awaitable[object]:
        return require_awaitable(self.handle(self.deserializers.of_one(record)))

    async def _handle_failure(self, job: Job, error: BaseException) -> float | None:
        job.failures += 1
        may_retry = job.failures <= self.retries
        if not may_retry and self.dead_letters is None:
            if isinstance(error, asyncio.CancelledError):  # raising that would end the caller's task in silence
                raise RuntimeError(f"the handler of {job} has awaited something that was cancelled") from error
            raise error

        if job.is_stale:
            log.warning("handling %s failed after a seek or a rebalance: %r", job, described(error))
            return 0

        if may_retry:
            log.warning("handling %s failed, retrying: %r", job, described(error))
            job.backoff = job.backoff or Backoff(FIRST_RETRY_S, LAST_RETRY_S)
            return job.backoff.advance_s()

        await self._send_dead_letter(job, error)
        return None

    async def _send_dead_letter(self, job: Job, error: BaseException) -> None:
        assert self.dead_letters is not None
        producer, topic = self.dead_letters
        record = job.record
        origin = {
            "dead-letter-topic": record.topic,
            "dead-letter-partition": str(record.partition),
            "dead-letter-offset": str(record.offset),
            "dead-letter-error": described(error),
        }

        headers = [*record.headers, *origin.items()]
        timestamp_ms = record.timestamp if record.timestamp >= 0 else None
        await producer.send(topic, record.value, key=record.key, headers=headers, timestamp_ms=timestamp_ms)
        log.error("handling %s failed, and the record was sent to %s: %r", job, topic, described(error))
