"""The queue in front of a blocking producer, and the futures of its records.

A program's thread checks and serializes a record, and puts it into the inbox. The client's thread moves all that has
gathered there into the producer. The inbox takes only what the producer has already allowed: see
`Accumulator.allowance_bytes`. Any other record needs a call, which raises or waits as the asyncio producer does.

The program's side takes no lock, because a signal handler may interrupt it, and then flush or close the producer.
"""

import logging
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from contextvars import Context, copy_context
from functools import partial
from typing import Any

from walrusmq.client.encoding import RECORD_OVERHEAD_BYTES, pack_headers
from walrusmq.client.enqueued import READERS, Enqueued
from walrusmq.client.partitioner import hash_ahead
from walrusmq.client.producer.batch import Batch, Delivery, RecordMetadata
from walrusmq.client.producer.producer import Prepared, Producer
from walrusmq.client.threads.client_thread import ClientThread

log = logging.getLogger("walrusmq.client")


class DeliveryFuture(Future[RecordMetadata]):
    """A future for a record's delivery. Once you retrieve its error, `flush` no longer raises that error."""

    # A real future costs more than its record. So it is only built for a caller that waits: see `__getattr__`.
    __slots__ = ("_inbox", "_place")

    def __init__(self, inbox: Inbox) -> None:
        self._inbox = inbox
        self._place: tuple[Batch, int] | None = None
        """The record's batch and its index there, once it has left the inbox."""

    def __getattr__(self, name: str) -> Any:
        """Take the attributes of a real future. Threads that do so at once agree on one, without a lock."""
        real: Future[RecordMetadata] = Future()
        if name not in vars(real):
            raise AttributeError(f"a delivery has no attribute {name!r}")

        real.set_running_or_notify_cancel()
        if self.done():
            self._settle(real)
        else:
            self._inbox.thread.post(partial(self._watch, self._settle))

        own = vars(self)
        for attribute, value in vars(own.setdefault("_real", real)).items():
            own.setdefault(attribute, value)
        return own[name]

    def _settle(self, future: Future[RecordMetadata]) -> None:
        if Future.done(future):
            return

        delivery = self._find_delivery()
        if (error := delivery.batch.error) is None:
            future.set_result(delivery.result())
        else:
            future.set_exception(error)

    def _find_delivery(self) -> Delivery:
        """A delivery changes when its record moves, so threads can't share one."""
        assert self._place is not None, "the record has left the inbox"
        delivery = Delivery()
        delivery.batch, delivery.index = self._place
        delivery._find_batch()
        return delivery

    def done(self) -> bool:
        return self._place is not None and self._find_delivery().done()

    def exception(self, timeout: float | None = None) -> BaseException | None:
        if not self.done():
            self._inbox.thread.check_caller()
            super().exception(timeout)
        return self._find_delivery().exception()

    def result(self, timeout: float | None = None) -> RecordMetadata:
        self.exception(timeout)
        return self._find_delivery().result()

    def add_done_callback(self, fn: Callable[[Future[RecordMetadata]], object]) -> None:
        """Callbacks run in order, so that of a finished delivery waits for those that were added before it."""
        due = self._inbox.due_callbacks
        if not due and self.done():
            self._call(fn)
        else:
            due.append(None)
            self._inbox.thread.post(partial(self._watch, partial(self._call_in_turn, fn)))

    def _watch(self, then: Callable[[Future[RecordMetadata]], object]) -> None:
        if self._place is None:
            self._inbox.empty()

        if self._inbox.thread.is_stopped:
            then(self)
        else:
            self._find_delivery().add_done_callback(lambda _: then(self))

    def _call_in_turn(self, callback: Callable[[Future[RecordMetadata]], object], _: object) -> None:
        try:
            self._call(callback)
        finally:
            self._inbox.due_callbacks.pop()

    def _call(self, callback: Callable[[Future[RecordMetadata]], object]) -> None:
        try:
            callback(self)
        except Exception:
            log.exception("a delivery callback has failed")


type Entry = tuple[DeliveryFuture, str, int | None, Prepared, tuple[Enqueued, ...], Context | None]
"""A record's future, topic, partition and content, its caller's `READERS`, and for a tracer the caller's context."""


class Inbox:
    """Any thread may call `put`, and ask `has_records`. The rest runs in the client's thread."""

    def __init__(self, producer: Producer[Any, Any], thread: ClientThread) -> None:
        self.thread = thread
        self.is_closed = False
        self.may_overtake = False
        """Whether a call may still be under way, as after Ctrl-C. The next record then needs a call, to stay behind."""
        self.due_callbacks: list[None] = []
        """One entry for each delivery's callback that hasn't returned. Unlike a number, it needs no lock."""
        self._producer = producer
        self._accumulator = producer._accumulator
        self._is_traced = producer._tracer is not None

        self._entries: deque[Entry] = deque()
        self._size_bytes = 0
        self._is_due = False
        """Whether `empty` has been posted."""
        self._is_emptying = False
        self._last_readers: tuple[Enqueued, ...] = ()

    @property
    def has_records(self) -> bool:
        """Whether there are records that the producer doesn't have yet."""
        return bool(self._entries) or self._is_emptying

    def put(self, future: DeliveryFuture, topic: str, partition: int | None, record: Prepared) -> bool:
        """Accept a record. Returns False if that needs a call of `accept`."""
        entries = self._entries
        must_call = self.may_overtake or self._size_bytes >= self._accumulator.allowance_bytes
        if must_call or threading.get_ident() == self.thread.ident:
            return False

        readers = READERS.get()
        if readers is not self._last_readers:
            for reader in readers:
                reader.include_inbox(self)
            self._last_readers = readers

        _, key, value, headers = record
        size_bytes = RECORD_OVERHEAD_BYTES + len(key or b"") + len(value or b"")
        if headers:
            size_bytes += len(pack_headers(headers))  # this also raises for a name that can't be encoded

        entry = future, topic, partition, record, readers, copy_context() if self._is_traced else None
        self._size_bytes += size_bytes
        entries.append(entry)
        if entries is not self._entries:  # `cut_off` has come between, and may have missed the record
            with suppress(ValueError):
                entries.remove(entry)
                return False

        if not self._is_due:
            self._wake()
        return True

    def _wake(self) -> None:
        try:
            self._is_due = True
            self.thread.post(self.empty)
        except BaseException:  # after Ctrl-C, the next record must try again
            self._is_due = False
            raise

    async def accept(self, future: DeliveryFuture, topic: str, partition: int | None, record: Prepared) -> None:
        """Accept a record after those in the inbox, once the producer has room for it."""
        self.empty()
        delivery = await self._producer._enqueue_when_ready(topic, partition, record)
        future._place = delivery.batch, delivery.index
        await self._producer._wait_if_deferred()  # the next call runs in another task

    def empty(self) -> None:
        """Move the records into the producer."""
        self._is_due = False
        if self._entries:
            self._is_emptying = True
            self._move(self._entries)

    def cut_off(self) -> None:
        """Like `empty`, but the next record needs a call. Do this just before the producer stops accepting records."""
        self._is_emptying = True
        self._accumulator.allow(0)
        entries = self._entries
        self._entries = deque()
        self._move(entries)

    def _move(self, entries: deque[Entry]) -> None:
        try:
            while taken := _pop_all(entries):
                self._add(taken)
            self._producer._fail_if_stopped()
        finally:
            self._size_bytes = 0
            self._is_emptying = False

    def _add(self, entries: list[Entry]) -> None:
        producer = self._producer
        hash_ahead([record[1] for _, _, partition, record, _, _ in entries if partition is None])

        for future, topic, partition, (time_ms, key, value, headers), readers, context in entries:
            try:
                if context is None:
                    delivery = producer._add(topic, partition, time_ms, key, value, headers)
                else:
                    delivery = context.run(producer._accept, topic, partition, time_ms, key, value, headers)
            except Exception as error:  # the tracer has failed, and the caller has long returned
                delivery = self._accumulator.refuse(topic, error)

            if delivery.batch.readers is not readers:
                producer._track(delivery, readers)
            future._place = delivery.batch, delivery.index

    def post(self, callback: Callable[[], object]) -> None:
        """Call this in the client's thread, once the present records have left the inbox."""

        def call() -> None:
            self.empty()
            callback()

        self.thread.post(call)


def _pop_all(entries: deque[Entry]) -> list[Entry]:
    """Other threads may add and withdraw entries meanwhile."""
    taken = []
    with suppress(IndexError):
        for _ in range(len(entries)):
            taken.append(entries.popleft())
    return taken
