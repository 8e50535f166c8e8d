"""The clients for programs without asyncio: ``from walrusmq.blocking import Producer, Consumer, ShareConsumer, Admin``.

Methods have the names and arguments of those in `walrusmq.client`, and return when the work is done. Each client has an
event loop in a thread of its own. Ctrl-C interrupts every call.
"""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import sys
import threading
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from functools import partial, wraps
from types import TracebackType
from typing import Any, Concatenate, Generic, ParamSpec, Protocol, Self, TypeVar

from walrusmq import client
from walrusmq.client.consumer.attempts import ErrorTypes
from walrusmq.client.consumer.group.callbacks import Partitions, inside_a_listener
from walrusmq.client.consumer.progress import THREAD
from walrusmq.client.enqueued import notes_reader
from walrusmq.client.handlers import (
    DEFAULT_STOP_TIMEOUT_MS,
)
from walrusmq.client.producer.transactions import Transaction
from walrusmq.client.records import K, Record, V
from walrusmq.client.share.consumer import DEFAULT_MAX_RECORDS
from walrusmq.client.share.processing import DEFAULT_RETRY_DELAY_MS
from walrusmq.client.share.records import ShareRecord
from walrusmq.client.threads.client_thread import Call, ClientThread
from walrusmq.client.threads.exit_hook import Exit
from walrusmq.client.threads.user_threads import BlockingLoop, call_in_thread, iterate, process_in_threads

LISTENERS = ("on_assigned", "on_revoked", "on_lost")

_exit = Exit()


class AsyncClient(Protocol):
    """What the asyncio clients have in common."""

    async def start(self) -> None: ...
    async def close(self) -> None: ...
    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None: ...


P = ParamSpec("P")
R = TypeVar("R")
C = TypeVar("C", bound=AsyncClient)
AsyncProducer = client.Producer[Any, Any]
AsyncConsumer = client.Consumer[Any, Any]
AsyncShareConsumer = client.ShareConsumer[Any, Any]
AnyConsumer = TypeVar("AnyConsumer", bound=AsyncConsumer | AsyncShareConsumer)


class Blocking(Generic[C]):
    """An asyncio client, and the thread in which it runs."""

    _client: C
    _thread: ClientThread | None = None

    def start(self) -> None:
        """Connect. Raises ConnectError if no broker answers."""
        if (thread := self._thread) is not None:
            thread.check_caller()
            if self._is_in_listener():  # the first start may be waiting for this caller
                return

        # The lock is made only now, so that a client can be copied until it starts.
        with vars(self).setdefault("_starting", threading.RLock()):
            if self._thread is None:
                self._start()

    def _is_in_listener(self) -> bool:
        return False

    def _start(self) -> None:
        self._thread = ClientThread.open(f"walrusmq {type(self).__name__}")
        try:
            self._run(self._client.start())
        except BaseException:
            self._stop()
            raise

    def close(self) -> None:
        """Finish any pending work, and disconnect."""
        self._close(self._client.close)

    stop = close

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._close(partial(self._client.__aexit__, kind, error, traceback))

    def _close(self, close: Callable[[], Coroutine[Any, Any, None]]) -> None:
        thread = self._thread
        if thread is None or thread.is_forked:
            return

        thread.check_caller()
        try:
            self._run(close())
        finally:
            self._stop()

    def _run(self, work: Coroutine[Any, Any, R], undo: Callable[[], None] | None = None) -> R:
        """Run work in the client's event loop, and wait for it. For ``undo``, see `ClientThread.wait_for`."""
        thread = self._thread
        if thread is None:
            work.close()
            raise client.Closed("the client isn't open: use `with`, or call start()")

        context = contextvars.copy_context()
        context.run(THREAD.set, threading.current_thread())
        return thread.wait_for(Call(work), context, undo)

    def _stop(self) -> None:
        _exit.producers -= {self}
        thread = self._thread
        self._thread = None
        if thread is not None:
            thread.release()


def arguments_of(make: Callable[P, object]) -> Callable[[Callable[..., None]], Callable[Concatenate[Any, P], None]]:
    """Tell type checkers and editors that a constructor takes the arguments of an asyncio client."""
    return lambda constructor: constructor


def described_like(original: type) -> Callable[[R], R]:
    """Append the list of arguments from an asyncio client's docstring to the docstring of a blocking client."""

    def describe(wrapper: R) -> R:
        _, heading, arguments = inspect.cleandoc(original.__doc__ or "").partition("\n\nArgs:\n")
        wrapper.__doc__ = inspect.cleandoc(wrapper.__doc__ or "") + heading + arguments
        return wrapper

    return describe


def waiting(method: Callable[Concatenate[C, P], Coroutine[Any, Any, R]]) -> Callable[Concatenate[Blocking[C], P], R]:
    """Wrap a coroutine method of the asyncio client as a blocking method."""

    @wraps(method)
    def call(self: Blocking[C], /, *args: P.args, **kwargs: P.kwargs) -> R:
        return self._run(method(self._client, *args, **kwargs))

    return call


class DeliveryFuture(Future[client.RecordMetadata]):
    """A future for a record's delivery. Once you retrieve its error, `flush` no longer raises that error."""

    def __init__(self, delivery: client.Delivery, thread: ClientThread | None = None) -> None:
        super().__init__()
        self._thread = thread
        self.set_running_or_notify_cancel()
        self._delivery = delivery
        delivery.add_done_callback(self._finish)

    def _finish(self, delivery: client.Delivery) -> None:
        if delivery.batch.error is None:
            self.set_result(delivery.result())
        else:
            self.set_exception(delivery.batch.error)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        if self._thread is not None and not self.done():
            self._thread.check_caller()
        super().exception(timeout)
        return self._delivery.exception()

    def result(self, timeout: float | None = None) -> client.RecordMetadata:
        self.exception(timeout)
        return super().result()


def delivering(
    method: Callable[Concatenate[C, P], Coroutine[Any, Any, client.Delivery]],
) -> Callable[Concatenate[Blocking[C], P], Future[client.RecordMetadata]]:
    """Wrap a method so that it returns a future with a blocking ``result()``."""

    @wraps(method)
    def call(self: Blocking[C], /, *args: P.args, **kwargs: P.kwargs) -> Future[client.RecordMetadata]:
        thread = self._thread

        async def work() -> DeliveryFuture:
            delivery = await method(self._client, *args, **kwargs)
            assert isinstance(self._client, client.Producer)
            await self._client._wait_if_deferred()  # the next call runs in another task
            return DeliveryFuture(delivery, thread)

        future = self._run(work())
        if _exit.has_begun:  # no later exit hook would deliver this record
            _exit.flush()
        return future

    return call


def passing_on(method: Callable[Concatenate[C, P], R]) -> Callable[Concatenate[Blocking[C], P], R]:
    """Wrap a plain method of the asyncio client, so that it runs in the client's thread."""

    @wraps(method)
    def call(self: Blocking[C], /, *args: P.args, **kwargs: P.kwargs) -> R:
        async def work() -> R:
            return method(self._client, *args, **kwargs)

        result = self._run(work())

        # No later exit hook would send a share consumer's acknowledgement.
        if _exit.has_begun and isinstance(self, ShareConsumer):
            _exit.flush()
        return result

    return call


@described_like(client.Producer)
class Producer(Blocking[AsyncProducer]):
    """Sends records to topics. See `walrusmq.client.Producer`.

    >>> with Producer("localhost:9092") as producer:
    ...     sent = producer.send("visits", b"hello")
    ...     deliveries = [producer.enqueue("visits", f"visitor {number}") for number in range(100)]
    >>> sent.topic, deliveries[-1].result().topic
    ('visits', 'visits')
    """

    @arguments_of(AsyncProducer)
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self._client = client.Producer(*args, **kwargs)

    def start(self) -> None:
        """Connect. Raises ConnectError if no broker answers."""
        super().start()
        _exit.add(self)

    _loss = "records were lost"

    def _flush(self) -> None:
        self.flush()

    send = waiting(AsyncProducer.send)
    enqueue = delivering(AsyncProducer.enqueue)
    send_and_wait = send
    flush = waiting(AsyncProducer.flush)
    send_offsets_to_transaction = waiting(AsyncProducer.send_offsets_to_transaction)

    @contextmanager
    def transaction(self, *consumers: Consumer[Any, Any]) -> Iterator[None]:
        """Atomically commit the records that the block sends, and the offsets of the records that ``consumers`` read.

        >>> with Producer("localhost:9092", transactional_id="till") as producer, producer.transaction():
        ...     sale = producer.enqueue("sales", b"tea")
        ...     stock = producer.enqueue("stock", b"-1", key=b"tea")
        """
        self.begin_transaction(*consumers)
        transaction = self._in_use
        try:
            yield
        except BaseException as error:
            if self._in_use is transaction:
                self._end_transaction(partial(self._client._abort_for, error))
            self._client._send_back()
            raise
        if self._in_use is transaction or self._thread is None:  # otherwise the block has ended the transaction
            self.commit_transaction()

    def begin_transaction(self, *consumers: Consumer[Any, Any]) -> None:
        """Begin a transaction without a ``with`` block."""
        if not all(isinstance(consumer, Consumer) for consumer in consumers):
            raise TypeError("a blocking producer's transaction takes blocking consumers")
        begin = self._client.begin_transaction(*(consumer._client for consumer in consumers))
        try:
            self._run(begin, lambda: self._client._leave(self._in_use))
        except client.Closed:
            self._client._send_back(consumer._client for consumer in consumers)
            raise

    def commit_transaction(self) -> None:
        """Commit the open transaction. After OutcomeUnknown, call it again to learn the outcome."""
        self._end_transaction(self._client.commit_transaction)

    def abort_transaction(self) -> None:
        """Abort the open transaction, if there is one. Raises Fenced."""
        self._end_transaction(self._client.abort_transaction)

    @property
    def _in_use(self) -> Transaction | None:
        return None if self._client._transactions is None else self._client._transactions.in_use

    def _end_transaction(self, end: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Commit or abort. Even after Ctrl-C, rewind the consumers if necessary before the program reads on."""
        transaction = self._in_use

        async def leave() -> None:
            self._client._leave(transaction)

        try:
            self._run(end())
        except Exception:
            self._client._send_back()
            raise
        except BaseException:
            with suppress(client.Closed):  # a signal handler has closed the producer
                self._run(leave())
            raise


class Processing(Blocking[AnyConsumer]):
    """A blocking client that has ``process``."""

    _is_closing = False

    def _close(self, close: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Let ``process`` finish its running handlers before closing, because their threads can't be cancelled."""

        async def finish_and_close() -> None:
            self._is_closing = True
            try:
                await self._client._calls.finish()
            finally:
                await close()

        super()._close(finish_and_close)

    def stop_processing(self) -> None:
        """End ``process`` or a loop once its current work is done. Any thread, or a signal handler, may call this."""

        async def stop() -> None:
            self._client.stop_processing()

        try:
            self._run(stop())
        except client.Closed:  # a signal may come before the consumer starts, or after it closes
            self._client._calls.stop_later()


@described_like(client.Consumer)
class Consumer(Processing[AsyncConsumer], Generic[K, V]):
    """Reads records from topics. See `walrusmq.client.Consumer`.

    >>> with Producer("localhost:9092") as producer, Consumer("localhost:9092", "guests") as consumer:
    ...     sent = producer.send("guests", b"Ada")
    ...     print([record.value for record in consumer.read(until="end")])
    [b'Ada']
    """

    @arguments_of(AsyncConsumer)
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self._listening: set[threading.Thread] = set()
        for name in LISTENERS:  # rebalance callbacks run in threads, so that they may block
            if kwargs.get(name) is not None:
                kwargs[name] = partial(asyncio.to_thread, partial(self._listen, kwargs[name]))
        self._client = client.Consumer(*args, **kwargs)

    def _listen(self, listener: Callable[[Partitions], object], partitions: Partitions) -> None:
        self._listening.add(threading.current_thread())
        try:
            call_in_thread(listener, partitions)
        finally:
            self._listening.remove(threading.current_thread())

    def _is_in_listener(self) -> bool:
        return threading.current_thread() in self._listening

    def _refuse_in_listener(self) -> None:
        if self._is_in_listener():
            raise inside_a_listener()

    def close(self) -> None:
        """Commit what has been handled, leave the group, and disconnect. See `walrusmq.client.Consumer.close`."""
        self._close(partial(self._client._close, sys.exception()))  # the client's thread can't see that exception

    stop = close

    def _close(self, close: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._refuse_in_listener()
        super()._close(close)

    def _note_reader(self) -> None:
        self._client._note_reader()

    def _read(self, read: Callable[[], Coroutine[Any, Any, R]]) -> R:
        """Run one read. If Ctrl-C keeps its records from reaching the caller, the next read returns them."""
        self._refuse_in_listener()
        self._note_reader()
        return self._run(read(), partial(self._client._give_back, threading.current_thread()))

    beginning_offsets = waiting(AsyncConsumer.beginning_offsets)
    end_offsets = waiting(AsyncConsumer.end_offsets)
    seek_to_beginning = waiting(AsyncConsumer.seek_to_beginning)
    seek_to_end = waiting(AsyncConsumer.seek_to_end)
    committed = waiting(AsyncConsumer.committed)
    commit = waiting(AsyncConsumer.commit)
    assign = waiting(AsyncConsumer.assign)
    assignment = passing_on(AsyncConsumer.assignment)
    seek = passing_on(AsyncConsumer.seek)
    seek_to = waiting(AsyncConsumer.seek_to)
    position = passing_on(AsyncConsumer.position)
    lag = waiting(AsyncConsumer.lag)
    pause = passing_on(AsyncConsumer.pause)
    resume = passing_on(AsyncConsumer.resume)
    paused = passing_on(AsyncConsumer.paused)

    def __iter__(self) -> Iterator[Record[K, V]]:
        return iterate(self._client, self._read)

    def read(self, *, until: str) -> Iterator[Record[K, V]]:
        """Read up to the current end of each partition, then stop. ``until`` must be ``"end"``."""
        return BlockingLoop(self._client.read(until=until), self._read)

    def batches(
        self, max_records: int | None = None, *, max_wait_ms: float | None = None, max_bytes: int | None = None
    ) -> Iterator[list[Record[K, V]]]:
        """Read records in batches. See `walrusmq.client.Consumer.batches`."""
        batches = self._client.batches(max_records, max_wait_ms=max_wait_ms, max_bytes=max_bytes)
        return BlockingLoop(batches, self._read)

    @notes_reader
    def getone(self) -> Record[K, V]:
        """Wait for the next record, and return it."""
        return self._read(self._client.getone)

    @notes_reader
    def getmany(
        self, *, timeout_ms: float = 0, max_records: int | None = None
    ) -> dict[client.TopicPartition, list[Record[K, V]]]:
        """The next records of one partition. Empty if none arrive within ``timeout_ms``."""
        return self._read(partial(self._client.getmany, timeout_ms=timeout_ms, max_records=max_records))

    def process(
        self,
        handle: Callable[[Record[K, V]], object],
        *,
        concurrency: int = 1,
        order: str = "key",
        retries: int = 0,
        dead_letter: str | None = None,
        outage_errors: ErrorTypes = (),
        until: str | None = None,
        stop_timeout_ms: int = DEFAULT_STOP_TIMEOUT_MS,
    ) -> None:
        """Call ``handle`` in up to ``concurrency`` threads. After Ctrl-C or `close`, the calls in progress finish."""
        self._refuse_in_listener()
        process_in_threads(
            self._client,
            self._run,
            handle,
            concurrency=concurrency,
            order=order,
            retries=retries,
            dead_letter=dead_letter,
            outage_errors=outage_errors,
            until=until,
            stop_timeout_ms=stop_timeout_ms,
        )
        if self._is_closing:
            raise client.Closed("the consumer is closed")


@described_like(client.ShareConsumer)
class ShareConsumer(Processing[AsyncShareConsumer], Generic[K, V]):
    """A worker in a share group. See `walrusmq.client.ShareConsumer`."""

    @arguments_of(AsyncShareConsumer)
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self._client = client.ShareConsumer(*args, **kwargs)

    def start(self) -> None:
        """Connect, and join the group. Raises a ClientError."""
        super().start()
        _exit.add(self)

    _loss = "answers were lost"

    def _flush(self) -> None:
        self.commit()

    put_back = passing_on(AsyncShareConsumer.put_back)
    accept = passing_on(AsyncShareConsumer.accept)
    release = passing_on(AsyncShareConsumer.release)
    reject = passing_on(AsyncShareConsumer.reject)
    renew = passing_on(AsyncShareConsumer.renew)
    commit = waiting(AsyncShareConsumer.commit)
    assignment = passing_on(AsyncShareConsumer.assignment)

    def __iter__(self) -> Iterator[ShareRecord[K, V]]:
        is_stopped = self._client._calls.loops.watch()
        return iter(lambda: self._run(self._client._read_one(is_stopped)), None)

    def batches(
        self, max_records: int = DEFAULT_MAX_RECORDS, *, idle_timeout_ms: int | None = None
    ) -> Iterator[list[ShareRecord[K, V]]]:
        """Yield lists of records. See `walrusmq.client.ShareConsumer.batches`."""
        return iterate(
            self._client.batches(max_records, idle_timeout_ms=idle_timeout_ms), lambda step: self._run(step())
        )

    def getone(self) -> ShareRecord[K, V]:
        """Wait for a record, and return it."""
        return self._run(self._client.getone())

    def getmany(
        self, *, timeout_ms: float = 0, max_records: int = DEFAULT_MAX_RECORDS
    ) -> dict[client.TopicPartition, list[ShareRecord[K, V]]]:
        """Up to ``max_records`` records. Empty if none arrive within ``timeout_ms``."""
        return self._run(self._client.getmany(timeout_ms=timeout_ms, max_records=max_records))

    def process(
        self,
        handle: Callable[[ShareRecord[K, V]], object],
        *,
        concurrency: int = 1,
        retry_delay_ms: int = DEFAULT_RETRY_DELAY_MS,
        idle_timeout_ms: int | None = None,
        outage_ms: int | None = None,
        stop_timeout_ms: int = DEFAULT_STOP_TIMEOUT_MS,
    ) -> None:
        """Call ``handle`` in up to ``concurrency`` threads. After Ctrl-C or `close`, the calls in progress finish."""
        process_in_threads(
            self._client,
            self._run,
            handle,
            concurrency=concurrency,
            retry_delay_ms=retry_delay_ms,
            idle_timeout_ms=idle_timeout_ms,
            outage_ms=outage_ms,
            stop_timeout_ms=stop_timeout_ms,
        )


@described_like(client.Admin)
class Admin(Blocking[client.Admin]):
    """Manages topics, consumer groups and nodes. See `walrusmq.client.Admin`.

    >>> with Admin("localhost:9092") as admin:
    ...     admin.create_topic("invoices", partitions=2)
    ...     print(len(admin.find_offsets("invoices")))
    2
    """

    @arguments_of(client.Admin)
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self._client = client.Admin(*args, **kwargs)

    ask = waiting(client.Admin.ask)
    list_topics = waiting(client.Admin.list_topics)
    describe_topics = waiting(client.Admin.describe_topics)
    create_topic = waiting(client.Admin.create_topic)
    delete_topic = waiting(client.Admin.delete_topic)
    add_partitions = waiting(client.Admin.add_partitions)
    alter_replicas = waiting(client.Admin.alter_replicas)
    describe_configs = waiting(client.Admin.describe_configs)
    alter_configs = waiting(client.Admin.alter_configs)
    list_acls = waiting(client.Admin.list_acls)
    create_acls = waiting(client.Admin.create_acls)
    delete_acls = waiting(client.Admin.delete_acls)
    list_quotas = waiting(client.Admin.list_quotas)
    alter_quotas = waiting(client.Admin.alter_quotas)
    find_offsets = waiting(client.Admin.find_offsets)
    list_groups = waiting(client.Admin.list_groups)
    list_group_protocols = waiting(client.Admin.list_group_protocols)
    describe_group = waiting(client.Admin.describe_group)
    group_offsets = waiting(client.Admin.group_offsets)
    reset_group = waiting(client.Admin.reset_group)
    delete_group = waiting(client.Admin.delete_group)
    delete_group_offsets = waiting(client.Admin.delete_group_offsets)
    share_group_offsets = waiting(client.Admin.share_group_offsets)
    reset_share_group = waiting(client.Admin.reset_share_group)
    delete_share_group_offsets = waiting(client.Admin.delete_share_group_offsets)
    describe_group_configs = waiting(client.Admin.describe_group_configs)
    alter_group_configs = waiting(client.Admin.alter_group_configs)
    count_records = waiting(client.Admin.count_records)
    find_last = waiting(client.Admin.find_last)
    find_times = waiting(client.Admin.find_times)
    list_rebalances = waiting(client.Admin.list_rebalances)
    list_clients = waiting(client.Admin.list_clients)
    list_transactions = waiting(client.Admin.list_transactions)
    describe_transaction = waiting(client.Admin.describe_transaction)
    abort_transaction = waiting(client.Admin.abort_transaction)
    describe_segments = waiting(client.Admin.describe_segments)
    set_user = waiting(client.Admin.set_user)
    delete_user = waiting(client.Admin.delete_user)
    list_users = waiting(client.Admin.list_users)
    describe_cluster = waiting(client.Admin.describe_cluster)
