"""Implements `Consumer.process`: handles records concurrently, in the chosen order, and never skips a failed record."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import AsyncIterable, Awaitable, Callable

from walrusmq.client.consumer.positions import Position
from walrusmq.client.consumer.reader import Reader
from walrusmq.client.errors import SchemaUnavailable, WrongHandler
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.producer.producer import Producer
from walrusmq.client.records import Record
from walrusmq.runtime.backoff import Backoff

WAITING_PER_WORKER = 16
"""How many records may be queued per worker."""
FIRST_RETRY_S = 0.1
LAST_RETRY_S = 10.0
MAX_ERROR_CHARACTERS = 1000
"""The limit on an error's text. An error may quote its whole record, which could make the dead letter too large."""
ORDERS = ("key", "partition", "none")

log = logging.getLogger("walrusmq.client")

Handler = Callable[[Record], Awaitable[object]]
Lane = deque[tuple[Position, Record]]
"""Records that have to be handled one after the other."""


class Processor:
    """A pool of workers that take records from lanes. A lane has one worker at a time."""

    def __init__(
        self, reader: Reader, handle: Handler, *, order: str, retries: int, dead_letters: tuple[Producer, str] | None
    ) -> None:
        self._reader = reader
        self._handle = handle
        self._order = order
        self._retries = retries
        self._dead_letters = dead_letters
        self._is_running = True
        self._lanes: dict[object, Lane] = {}
        self._ready: asyncio.Queue[object] = asyncio.Queue()
        """Lanes that are waiting for a worker. The limit on queued records bounds this."""

    async def run(self, records: AsyncIterable[Record], concurrency: int, closing: asyncio.Lock) -> None:
        """Handle these records. If one fails for good, raise the handler's last exception."""
        room = asyncio.Semaphore(concurrency * (1 + WAITING_PER_WORKER))
        self._reader.progress.finish()
        tasks = [asyncio.create_task(self._work(room)) for _ in range(concurrency)]
        tasks.append(asyncio.create_task(self._fill(records, room)))

        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            self._is_running = False
            async with closing:  # a handler may be closing the consumer, and must not be cancelled before that is done
                pass
            for task in done:
                task.result()
        finally:
            self._is_running = False  # a handler may swallow its cancellation
            for task in tasks:
                task.cancel()
            for position in self._reader.fetcher.positions.values():
                self._reader.progress.rewind(position)
            await asyncio.wait(tasks)

    async def _fill(self, records: AsyncIterable[Record], room: asyncio.Semaphore) -> None:
        positions = self._reader.fetcher.positions
        async for record in records:
            position = positions[TopicPartition(record.topic, record.partition)]
            position.begin(record.offset)
            await room.acquire()
            name = self._lane_of(record)
            lane = self._lanes.get(name)
            if lane is None:
                lane = self._lanes[name] = deque()
                self._ready.put_nowait(name)
            lane.append((position, record))
        await self._ready.join()

    def _lane_of(self, record: Record) -> object:
        if self._order == "partition" or (self._order == "key" and record.key is None):
            return record.topic, record.partition
        if self._order == "key":
            return record.topic, record.partition, record.key
        return record[:3]

    async def _work(self, room: asyncio.Semaphore) -> None:
        while self._is_running:
            name = await self._ready.get()
            lane = self._lanes[name]
            position, record = lane[0]
            if self._reader.fetcher.has(position):
                await self._handle_or_set_aside(record)
                self._reader.progress.finish_concurrent(position, record.offset)
            lane.popleft()
            if lane:
                self._ready.put_nowait(name)
            else:
                del self._lanes[name]
            self._ready.task_done()
            room.release()

    async def _handle_or_set_aside(self, record: Record) -> None:
        backoff = Backoff(FIRST_RETRY_S, LAST_RETRY_S)
        for attempt in range(self._retries + 1):
            try:
                await self._handle(record)
                return
            except (WrongHandler, SchemaUnavailable):  # not this record's fault: all records would fail
                raise
            except Exception as error:
                where = f"{record.topic}-{record.partition} at offset {record.offset}"
                if attempt < self._retries:
                    log.warning("handling %s failed, retrying: %r", where, described(error))
                elif self._dead_letters is None:
                    raise
                else:
                    await self._set_aside(record, error)
                    topic = self._dead_letters[1]
                    log.error("handling %s failed, and the record was sent to %s: %r", where, topic, described(error))
                    return

            await backoff.sleep()

    async def _set_aside(self, record: Record, error: Exception) -> None:
        """Send a failed record to the dead-letter topic, with its origin and the error."""
        assert self._dead_letters is not None
        producer, topic = self._dead_letters
        origin = {
            "dead-letter-topic": record.topic,
            "dead-letter-partition": str(record.partition),
            "dead-letter-offset": str(record.offset),
            "dead-letter-error": described(error),
        }
        headers = [*record.headers, *origin.items()]
        timestamp_ms = record.timestamp if record.timestamp >= 0 else None
        await producer.send(topic, record.value, key=record.key, headers=headers, timestamp_ms=timestamp_ms)


def described(error: BaseException) -> str:
    """A handler's error as a short text."""
    text = f"{type(error).__name__}: {error}"
    if len(text) > MAX_ERROR_CHARACTERS:
        text = f"{text[:MAX_ERROR_CHARACTERS]}... ({len(text)} characters)"
    return text.encode(errors="backslashreplace").decode()
