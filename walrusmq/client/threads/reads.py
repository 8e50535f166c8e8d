"""The reads of the blocking consumers. A call gets one record, and a `Tray` then has those that follow it.

Single records are deserialized in the program's thread, as it takes them. So none is deserialized in vain, and a slow
deserializer holds up no heartbeat.
"""

import math
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import Any, Protocol

from walrusmq.client.consumer.consumer import Consumer
from walrusmq.client.consumer.loops import Begin, Source
from walrusmq.client.consumer.reader import Following
from walrusmq.client.errors import Closed, SchemaUnavailable, Unreadable
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.client_clock import TURN_S
from walrusmq.client.records import Record
from walrusmq.client.share.consumer import ShareConsumer
from walrusmq.client.share.fetcher import ShareFetcher
from walrusmq.client.share.records import AcknowledgeType, AcquisitionLock, Job, ShareRecord
from walrusmq.client.threads.client_thread import ClientThread
from walrusmq.client.threads.tray import Tray
from walrusmq.runtime.timing import clocks

type Steps[R] = Callable[[], Coroutine[Any, Any, R | None]]
"""Each call returns a loop's next item, or None at its end."""


class Caller(Protocol):
    """A blocking consumer, as its reads see it."""

    def _run[R](self, work: Coroutine[Any, Any, R], undo: Callable[[], None] | None = None) -> R: ...
    def _require_thread(self) -> ClientThread: ...


class ThreadsIterator[R](Iterator[R]):
    """The blocking side of a `SharedIterator`. Each thread has its own generator, and its own tray."""

    def __init__(self, source: Source[Any], begin: Begin, run: Callable[[Steps[Any]], Iterator[R]]) -> None:
        """``run`` turns the steps of one thread into its items."""
        self._source = source
        self._begin = begin
        self._run = run
        self._own = threading.local()
        self._join(begin)

    def __iter__(self) -> Iterator[R]:
        if not hasattr(self._own, "items"):
            self._join(self._begin)
        return self

    def __next__(self) -> R:
        try:
            items: Iterator[R] = self._own.items
        except AttributeError:
            items = self._join(None)

        for item in items:  # after a call of `next`, Ctrl-C could lose the item
            return item
        raise StopIteration

    def _join(self, begin: Begin | None) -> Iterator[R]:
        self._own.items = items = self._run(steps_of(self._source, begin))
        return items


class BlockingLoop[R](Iterator[R]):
    """The blocking side of a `Loop`: each ``for`` begins a new loop over the same items."""

    def __init__(self, begin: Callable[[], Iterator[R]]) -> None:
        self._begin = begin
        self._latest: Iterator[R] | None = None

    def __iter__(self) -> Iterator[R]:
        self._latest = self._begin()
        return self._latest

    def __next__(self) -> R:
        return next(self._latest or iter(self))


def steps_of[R](source: Source[R], begin: Begin | None) -> Steps[R]:
    """The steps of a generator that is made in the client's thread."""
    iterator: AsyncIterator[R] | None = None

    async def step() -> R | None:
        nonlocal iterator
        if iterator is None:
            iterator = source()
            if begin is not None:
                begin(iterator)
        return await anext(iterator, None)

    return step


class Reads:
    """Reads from a `Consumer` on behalf of the calling thread."""

    def __init__(self, caller: Caller, consumer: Consumer[Any, Any], check_caller: Callable[[], None]) -> None:
        self._check_caller = check_caller
        self._caller = caller
        self._consumer = consumer
        self._last: tuple[threading.Thread, Tray[Record]] | None = None
        """Who has last called `getone`, and the records that follow."""

    def call[R](self, read: Callable[[], Awaitable[R]]) -> R:
        """Run one read. If Ctrl-C keeps its records from reaching the caller, the next read returns them."""
        self._check_caller()
        thread = self._caller._require_thread()
        self._consumer._note_reader()

        async def work() -> R:
            thread.set_tray(self, None)
            return await read()

        return self._caller._run(work(), partial(self._consumer._give_back, threading.current_thread()))

    def batches[R](self, source: Source[R]) -> Iterator[R]:
        """One loop over batches."""
        return ThreadsIterator(source, self._consumer._begin_loop, self._find_batches)

    def _find_batches[R](self, step: Steps[R]) -> Iterator[R]:
        while (batch := self.call(step)) is not None:
            yield batch

    def each(self, source: Source[Record], *, stops_at_end: bool) -> Iterator[Record[Any, Any]]:
        """One loop over single records."""
        return ThreadsIterator(source, self._consumer._begin_loop, partial(self._find_records, stops_at_end))

    def _find_records(self, stops_at_end: bool, step: Steps[Record]) -> Iterator[Record[Any, Any]]:
        raw_records = chain.from_iterable(self._find_runs(step, stops_at_end))
        return raw_records if self._consumer._is_plain else self._present_each(raw_records)

    def _find_runs(self, step: Steps[Record], stops_at_end: bool) -> Iterator[Iterable[Record]]:
        read = partial(self._read_with_tray, step, stops_at_end)
        while (found := self.call(read)) is not None:
            record, tray = found
            yield [record]
            yield tray.take()

    def getone(self) -> Record[Any, Any]:
        """The next record."""
        if self._consumer._is_plain:
            return self._get_raw()

        for record in self._present_each(self._get_each_raw()):
            return record
        raise AssertionError("the records never end")

    def _get_each_raw(self) -> Iterator[Record]:
        while True:
            yield self._get_raw()

    def _get_raw(self) -> Record:
        caller = threading.current_thread()
        if (last := self._last) is not None and last[0] is caller:
            for record in last[1].take():
                return record

        found = self.call(partial(self._read_with_tray, self._consumer._get_raw, False))
        assert found is not None
        self._last = caller, found[1]
        return found[0]

    async def _read_with_tray(self, step: Steps[Record], stops_at_end: bool) -> tuple[Record, Tray[Record]] | None:
        record = await step()
        if record is None:
            return None

        reader = self._consumer._reader
        assert reader is not None
        position = reader.fetcher.positions[TopicPartition(record.topic, record.partition)]
        tray = Tray(Following(reader.fetcher, position, stops_at_end=stops_at_end), reader)
        self._caller._require_thread().set_tray(self, tray)
        return record, tray

    def _present_each(self, records: Iterator[Record]) -> Iterator[Record[Any, Any]]:
        """A record that doesn't reach the caller is put back, whatever the reason."""
        present = self._consumer._deserializers.present
        for record in records:
            try:
                presented = present([record])
                if not presented:
                    self._caller._run(self._load_schema(record, threading.current_thread()))
                    continue
            except BaseException as error:
                with suppress(Closed):
                    self._caller._run(self._put_back(threading.current_thread(), error))
                raise

            yield presented[0]

    async def _put_back(self, holder: threading.Thread, error: BaseException) -> None:
        self._consumer._give_back(holder)
        if isinstance(error, Unreadable):
            self._consumer._note_unreadable(error)

    async def _load_schema(self, record: Record, holder: threading.Thread) -> None:
        self._consumer._give_back(holder)
        await self._consumer._deserializers.try_to_load(record)


def job_batches[R](caller: Caller, consumer: ShareConsumer[Any, Any], source: Source[R]) -> Iterator[R]:
    """One loop over the batches of a `ShareConsumer`."""

    def find_batches(step: Steps[R]) -> Iterator[R]:
        consumer._note_reader()
        while (batch := caller._run(step())) is not None:
            yield batch
            consumer._note_reader()

    return ThreadsIterator(source, lambda _: None, find_batches)


class JobLoop(Iterator[ShareRecord[Any, Any]]):
    """One loop over a `ShareConsumer`, which threads may share. It is its tray's `Stock` and `Turn`."""

    def __init__(self, caller: Caller, consumer: ShareConsumer[Any, Any]) -> None:
        self.turn_ends_at = 0.0
        self._caller = caller
        self._consumer = consumer
        self._is_stopped = consumer._calls.loops.watch()
        self._tray = Tray(self, self)

        self._count = 0
        """How many jobs have been handed out since the last call."""
        self._handed_at = 0.0

    def __next__(self) -> ShareRecord[Any, Any]:
        for record, lock in self._tray.take():
            if lock.lost is None:
                return self._present(record, lock)

        jobs = self._caller._run(self._read(clocks.steady_s() - self._handed_at))
        if not jobs:
            raise StopIteration

        self._handed_at = clocks.steady_s()
        return self._present(*jobs[0])

    async def _read(self, busy_s: float) -> list[Job]:
        consumer = self._consumer
        if self._count:
            consumer._require_fetching().read_ahead.note(self._count, busy_s)
            self._count = 0

        jobs = await consumer._take(1, math.inf, math.inf, self._is_stopped, may_read_ahead=True)
        self._count += len(jobs)
        self.turn_ends_at = clocks.steady_s() + TURN_S
        self._caller._require_thread().set_tray(consumer, self._tray)
        return jobs

    def peek(self) -> list[Job]:
        """Empty beside ``process``, whose threads take the same jobs."""
        if self._consumer._calls.running or self._is_stopped():
            return []
        return self._fetcher.peek()

    def advance(self, count: int) -> None:
        """See `Stock`."""
        self._count += count
        self._fetcher.drop(count)

    @property
    def _fetcher(self) -> ShareFetcher:
        assert self._consumer._fetcher is not None
        return self._consumer._fetcher

    def _present(self, record: Record, lock: AcquisitionLock) -> ShareRecord[Any, Any]:
        consumer = self._consumer
        if consumer._deserializers.lacks_schema(record):
            self._caller._run(consumer._load_schemas([(record, lock)]))

        try:
            job = consumer._present(record, lock)
        except Unreadable:
            self._caller._require_thread().post(partial(consumer._send_answer, lock, AcknowledgeType.RELEASE))
            raise
        except SchemaUnavailable:
            self._caller._require_thread().post(partial(consumer._send_answer, lock, AcknowledgeType.PUT_BACK))
            raise

        consumer._results.hand_out([lock])
        if consumer._tracer is not None:
            consumer._tracer.receive([job], consumer._group)
        return job
