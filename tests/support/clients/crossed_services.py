"""A service that stores records as the guide advises, in each way to read and to stop, with and without asyncio."""

import asyncio
import threading
import time
from collections import Counter
from contextlib import suppress
from typing import NamedTuple

from walrusmq import blocking
from walrusmq.client import Closed, Consumer, TopicPartition, Unreadable

CONCURRENCY = 16
BATCH_RECORDS = 23
LOOPS = {
    "records": lambda consumer: consumer,
    "to_end": lambda consumer: consumer.read(until="end"),
    "batches": lambda consumer: consumer.batches(BATCH_RECORDS),
    "timed_batches": lambda consumer: consumer.batches(BATCH_RECORDS, max_wait_ms=20),
}


class Case(NamedTuple):
    read: str
    stop: str
    trouble: str
    form: str

    def __str__(self):
        return "-".join(self)


class Crash(BaseException):
    """Like SystemExit, it is no record's fault."""


class DatabaseError(Exception):
    """As of an ORM."""


def refuse(way):
    """Raise the error of an outage, as one of several libraries would."""
    error = ConnectionRefusedError("the database restarts")
    match way:
        case "wrapped":
            raise DatabaseError from error
        case "timeout":
            raise TimeoutError from error
        case "group":
            raise ExceptionGroup("tasks", [error])
    raise error


def number_of(record):
    return int(record.key)


class Service:
    """One run. It stops itself at ``last_rows`` if its way to stop is its own."""

    def __init__(self, case, bootstrap, topic, last_rows, bad):
        self.case = case
        self.rows = Counter()
        self.refused = set()
        self.refusals = 0
        self.is_down = False
        self.stopped_at = None
        self.late_rows = 0
        """How many records the service got after it had stopped itself."""

        self._topic = topic
        self._last_rows = last_rows
        self._bad = bad
        self._lock = threading.Lock()
        self._has_stopped = False

        kind = Consumer if case.form == "asyncio" else blocking.Consumer
        deserializer = self._deserialize if case.trouble == "unreadable" else None
        self.consumer = kind(bootstrap, topic, group=topic, heartbeat_interval_ms=20, value_deserializer=deserializer)

    def run(self):
        with suppress(Crash, Closed, asyncio.CancelledError):
            if self.case.form == "asyncio":
                asyncio.run(self._run_with_asyncio())
            else:
                self._run_blocking()

    def call(self, method):
        """Call a method of the consumer from another thread, as a signal handler would."""
        if self.case.form == "blocking":
            getattr(self.consumer, method)()
        elif method == "close":
            self._loop.call_soon_threadsafe(self._close_soon)
        else:
            self._loop.call_soon_threadsafe(getattr(self.consumer, method))

    def _close_soon(self):
        self._closing = asyncio.create_task(self.consumer.close())

    def cancel(self):
        self._loop.call_soon_threadsafe(self._task.cancel)

    def cut_connections(self):
        is_blocking = self.case.form == "blocking"
        cluster = (self.consumer._client if is_blocking else self.consumer)._cluster

        def cut():
            for connection in list(cluster._connections.values()):
                connection.close()

        (self.consumer._thread.loop if is_blocking else self._loop).call_soon_threadsafe(cut)

    def _deserialize(self, value):
        if int(value) in self._bad:
            raise KeyError("customer")
        return value

    def _store(self, records):
        """Return whether to leave the loop."""
        records = records if isinstance(records, list) else [records]
        with self._lock:
            self.late_rows += len(records) if self._has_stopped else 0
            is_last = not self.stopped_at and len(self.rows) + len(records) >= self._last_rows
            if is_last and self.case.stop in ("break", "own_stop", "crash"):
                self.stopped_at = time.monotonic()
                self._has_stopped = self.case.stop != "own_stop"
                if self.case.stop == "crash":
                    raise Crash
            self.rows.update(map(number_of, records))

        if is_last and self.case.stop == "own_stop":
            self.consumer.stop_processing()
            self._has_stopped = True  # only now: other handlers go on while this thread waits for the CPU
        return is_last and self.case.stop == "break"

    def _handle(self, record):
        number = number_of(record)
        if self.is_down:
            self.refused.add(number)
            self.refusals += 1
            refuse(("plain", "wrapped", "timeout", "group")[number % 4])
        if self.case.trouble == "poison" and number in self._bad:
            raise ExceptionGroup("tasks", [KeyError("customer")])
        self._store(record)

    async def _handle_later(self, record):
        await asyncio.sleep(number_of(record) % 3 / 1000)
        self._handle(record)

    @property
    def _rules(self):
        return {"concurrency": CONCURRENCY, "dead_letter": f"dead-{self._topic}", "outage_errors": ConnectionError}

    def _skip(self, error):
        self.consumer.seek(TopicPartition(error.topic, error.partition), error.offset + 1)

    async def _run_with_asyncio(self):
        self._loop = asyncio.get_running_loop()
        self._task = asyncio.current_task()

        async with self.consumer:
            while True:
                try:
                    if await self._read_with_asyncio(self.consumer):
                        return
                except Unreadable as error:
                    self._skip(error)

    async def _read_with_asyncio(self, consumer):
        """Return whether the service is done."""
        if self.case.read == "process":
            await consumer.process(self._handle_later, **self._rules)
            return True

        if self.case.read in LOOPS:
            async for records in LOOPS[self.case.read](consumer):
                if self._store(records):
                    await consumer.commit()
                    return True
            return self.case.read != "to_end"

        if self.case.read == "getone":
            records = await consumer.getone()
        else:
            records = next(iter((await consumer.getmany(timeout_ms=20, max_records=BATCH_RECORDS)).values()), [])
        if is_done := self._store(records):
            await consumer.commit()
        return is_done

    def _run_blocking(self):
        with self.consumer:
            while True:
                try:
                    if self._read_blocking(self.consumer):
                        return
                except Unreadable as error:
                    self._skip(error)

    def _read_blocking(self, consumer):
        if self.case.read == "process":
            consumer.process(self._handle, **self._rules)
            return True

        if self.case.read in LOOPS:
            for records in LOOPS[self.case.read](consumer):
                if self._store(records):
                    consumer.commit()
                    return True
            return self.case.read != "to_end"

        if self.case.read == "getone":
            records = consumer.getone()
        else:
            records = next(iter(consumer.getmany(timeout_ms=20, max_records=BATCH_RECORDS).values()), [])
        if is_done := self._store(records):
            consumer.commit()
        return is_done
