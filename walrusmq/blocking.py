"""The clients for programs without asyncio: ``from walrusmq.blocking import Producer, Consumer, ShareConsumer, Admin``.

Methods have the names and arguments of those in `walrusmq.client`, and return when the work is done. Each client has an
event loop in a thread of its own. Ctrl-C interrupts every call.

- A producer that you don't close delivers its remaining records when the program ends, also in Celery's children.
- ``enqueue`` returns a ``concurrent.futures.Future``, and there is no ``send_nowait``. The callbacks of a partition run
  in order.
- With deserializers, name the types: ``blocking.Consumer[bytes, float]``.
- The clients work under gevent, while a test freezes the clock, and in any number of threads.
- Delivery callbacks run in the client's own thread, so they can't call that client. Nor can deserializers, which may
  run there.
- Serializers run in the thread that calls ``send`` or ``enqueue``. A client never runs two serializers or deserializers
  at once.
- ``enqueue``, loops and ``process`` pass many records between the threads at once, so they are about as fast as with
  asyncio. ``send`` and ``commit`` wait for the broker each time.
"""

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
from typing import Any, Concatenate, Protocol, Self

from walrusmq import client
from walrusmq.client.consumer.group.membership import Partitions, inside_a_listener
from walrusmq.client.consumer.progress import THREAD
from walrusmq.client.enqueued import notes_reader
from walrusmq.client.failures.policy import DEFAULT_RETRY_DELAY_MS, ErrorTypes
from walrusmq.client.handlers import DEFAULT_STOP_TIMEOUT_MS
from walrusmq.client.producer.accumulator import check_topic
from walrusmq.client.producer.producer import Prepared
from walrusmq.client.producer.transactions import Transaction
from walrusmq.client.records import HeadersLike, Record
from walrusmq.client.share.consumer import DEFAULT_MAX_RECORDS
from walrusmq.client.share.records import AcknowledgeType, ShareRecord
from walrusmq.client.threads.client_thread import Call, ClientThread
from walrusmq.client.threads.exit_hook import Exit
from walrusmq.client.threads.inbox import DeliveryFuture, Inbox
from walrusmq.client.threads.reads import BlockingLoop, JobLoop, Reads, job_batches
from walrusmq.client.threads.user_threads import call_in_thread, process_in_threads

LISTENERS = ("on_assigned", "on_revoked", "on_lost")
MAX_LOADED_KINDS = 10_000
"""For how many topics and classes a producer remembers that their schemas are loaded."""
NOT_OPEN = "the client isn't open: use `with`, or call start()"

_exit = Exit()


class AsyncClient(Protocol):
    """What the asyncio clients have in common."""

    async def start(self) -> None: ...
    async def close(self) -> None: ...
    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None: ...


AsyncProducer = client.Producer[Any, Any]
AsyncConsumer = client.Consumer[Any, Any]
AsyncShareConsumer = client.ShareConsumer[Any, Any]


class Blocking[C: AsyncClient]:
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
        thread = ClientThread.open(f"walrusmq {type(self).__name__}")
        try:
            self._attach(thread)
            self._run(self._client.start())
        except BaseException:
            self._stop()
            raise

    def _attach(self, thread: ClientThread) -> None:
        self._thread = thread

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

    def _run[R](self, work: Coroutine[Any, Any, R], undo: Callable[[], None] | None = None) -> R:
        """Run work in the client's event loop, and wait for it. For ``undo``, see `ClientThread.wait_for`."""
        thread = self._thread
        if thread is None:
            work.close()
            raise client.Closed(NOT_OPEN)

        context = contextvars.copy_context()
        context.run(THREAD.set, threading.current_thread())
        return thread.wait_for(Call(work), context, undo)

    def _require_thread(self) -> ClientThread:
        if (thread := self._thread) is None:
            raise client.Closed(NOT_OPEN)
        return thread

    def _stop(self) -> None:
        _exit.producers -= {self}
        thread = self._thread
        self._thread = None
        if thread is not None:
            thread.release()


def arguments_of[**P](
    make: Callable[P, object],
) -> Callable[[Callable[..., None]], Callable[Concatenate[Any, P], None]]:
    """Tell type checkers and editors that a constructor takes the arguments of an asyncio client."""
    return lambda constructor: constructor


def described_like[R](original: type) -> Callable[[R], R]:
    """Append the list of arguments from an asyncio client's docstring to the docstring of a blocking client."""

    def describe(wrapper: R) -> R:
        _, heading, arguments = inspect.cleandoc(original.__doc__ or "").partition("\n\nArgs:\n")
        wrapper.__doc__ = inspect.cleandoc(wrapper.__doc__ or "") + heading + arguments
        return wrapper

    return describe


def waiting[C: AsyncClient, **P, R](
    method: Callable[Concatenate[C, P], Coroutine[Any, Any, R]],
) -> Callable[Concatenate[Blocking[C], P], R]:
    """Wrap a coroutine method of the asyncio client as a blocking method."""

    @wraps(method)
    def call(self: Blocking[C], /, *args: P.args, **kwargs: P.kwargs) -> R:
        return self._run(method(self._client, *args, **kwargs))

    return call


def passing_on[C: AsyncClient, **P, R](
    method: Callable[Concatenate[C, P], R],
) -> Callable[Concatenate[Blocking[C], P], R]:
    """Wrap a plain method of the asyncio client, so that it runs in the client's thread."""

    @wraps(method)
    def call(self: Blocking[C], /, *args: P.args, **kwargs: P.kwargs) -> R:
        async def work() -> R:
            return method(self._client, *args, **kwargs)

        return self._run(work())

    return call


def answering(method: Callable[..., None], ack_type: AcknowledgeType) -> Callable[[Any, ShareRecord[Any, Any]], None]:
    """Wrap a share consumer's method for an answer, so that it doesn't wait for the client's thread."""

    @wraps(method)
    def call(self: Blocking[AsyncShareConsumer], record: ShareRecord[Any, Any]) -> None:
        thread = self._require_thread()
        thread.check_caller()
        thread.post_one_of_many(self._client._note_answer(record, ack_type))
        if _exit.has_begun:  # no later exit hook would send it
            _exit.flush()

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

    _inbox: Inbox | None = None

    @arguments_of(AsyncProducer)
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self._client = client.Producer(*args, **kwargs)
        self._has_serializer = self._client._key_serializer is not None or self._client._value_serializer is not None
        self._loaded: set[tuple[str, type, type]] = set()

    def _attach(self, thread: ClientThread) -> None:
        self._serializing = threading.RLock()  # a serializer needn't be safe for threads
        self._inbox = Inbox(self._client, thread)
        super()._attach(thread)

    def _stop(self) -> None:
        inbox = self._inbox
        self._inbox = None
        super()._stop()
        if inbox is not None:
            inbox.is_closed = True

    def _close(self, close: Callable[[], Coroutine[Any, Any, None]]) -> None:
        super()._close(partial(self._cut_off_and, close))

    def _run[R](self, work: Coroutine[Any, Any, R], undo: Callable[[], None] | None = None) -> R:
        try:
            return super()._run(work, undo)
        except BaseException:
            if (inbox := self._inbox) is not None:
                inbox.may_overtake = True
            raise

    async def _cut_off_and(self, end: Callable[[], Coroutine[Any, Any, None]]) -> None:
        if (inbox := self._inbox) is not None:
            inbox.cut_off()
        await end()

    async def _empty_inbox_and[R](self, work: Callable[[], Coroutine[Any, Any, R]]) -> R:
        if (inbox := self._inbox) is not None:
            inbox.empty()
        return await work()

    def start(self) -> None:
        """Connect. Raises ConnectError if no broker answers."""
        super().start()
        _exit.add(self)

    _loss = "records were lost"

    def _flush(self) -> None:
        self.flush()

    def send(
        self,
        topic: str,
        value: Any = None,
        key: Any = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        headers: HeadersLike | None = None,
    ) -> client.RecordMetadata:
        """Send a record, and wait until it is stored. See `walrusmq.client.Producer.send`."""
        prepare = self._serialize if self._has_serializer else self._client._prepare_record
        record = prepare(topic, value, key, headers, partition, timestamp_ms)
        return self._run(self._empty_inbox_and(partial(self._client._send_prepared, topic, partition, record)))

    send_and_wait = send

    def enqueue(
        self,
        topic: str,
        value: Any = None,
        key: Any = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        headers: HeadersLike | None = None,
    ) -> Future[client.RecordMetadata]:
        """Accept a record, and wait only if the brokers can't keep up. See `walrusmq.client.Producer.enqueue`."""
        inbox = self._inbox
        if inbox is None:
            raise client.Closed(NOT_OPEN)
        if type(topic) is not str:
            check_topic(topic)

        if self._has_serializer:
            record = self._serialize(topic, value, key, headers, partition, timestamp_ms)
        else:
            record = self._client._prepare_record(topic, value, key, headers, partition, timestamp_ms)

        future = DeliveryFuture(inbox)
        if not inbox.put(future, topic, partition, record):
            self._run(inbox.accept(future, topic, partition, record))
            inbox.may_overtake = False
        if _exit.has_begun:  # no later exit hook would deliver this record
            _exit.flush()
        return future

    def _serialize(
        self,
        topic: str,
        value: Any,
        key: Any,
        headers: HeadersLike | None,
        partition: int | None,
        timestamp_ms: int | None,
    ) -> Prepared:
        self._require_thread().check_caller()  # after a fork, the lock may be held for ever

        loading = self._client._loading
        if loading is not None and (kind := (topic, type(key), type(value))) not in self._loaded:
            self._run(self._client._load(loading, topic, key, value))
            if len(self._loaded) >= MAX_LOADED_KINDS:
                self._loaded.clear()
            self._loaded.add(kind)

        with self._serializing:
            return self._client._prepare_record(topic, value, key, headers, partition, timestamp_ms)

    def flush(self) -> None:
        """Wait until all records accepted so far are stored or have failed. See `walrusmq.client.Producer.flush`."""
        self._run(self._empty_inbox_and(self._client.flush))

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
            self._run(self._cut_off_and(end))
        except Exception:
            self._client._send_back()
            raise
        except BaseException:
            with suppress(client.Closed):  # a signal handler has closed the producer
                self._run(self._cut_off_and(leave))
            raise


class Processing[C: AsyncConsumer | AsyncShareConsumer](Blocking[C]):
    """A blocking client that has ``process``."""

    _is_closing = False

    def _attach(self, thread: ClientThread) -> None:
        self._client._calls.has_threads = True
        self._client._deserializers.lock = threading.RLock()
        super()._attach(thread)

    def _close(self, close: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Let ``process`` finish its running handlers before closing, because their threads can't be cancelled."""

        async def finish_and_close() -> None:
            self._is_closing = True
            try:
                await self._client._calls.finish()
            finally:
                await close()

        super()._close(finish_and_close)

    def _note_reader(self) -> None:
        self._client._note_reader()

    def stop_processing(self) -> None:
        """End ``process`` or a loop once its current work is done. Any thread, or a signal handler, may call this."""

        async def stop() -> None:
            self._client.stop_processing()

        try:
            self._run(stop())
        except client.Closed:  # a signal may come before the consumer starts, or after it closes
            self._client._calls.stop_later()


@described_like(client.Consumer)
class Consumer[K = bytes, V = bytes](Processing[AsyncConsumer]):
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
        self._reads = Reads(self, self._client, self._refuse_in_listener)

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
        return self._reads.each(self._client._each(), stops_at_end=False)

    def read(self, *, until: str) -> Iterator[Record[K, V]]:
        """Read up to the current end of each partition, then stop. ``until`` must be ``"end"``."""
        return BlockingLoop(partial(self._reads.each, self._client._each_until(until), stops_at_end=True))

    def batches(
        self, max_records: int | None = None, *, max_wait_ms: float | None = None, max_bytes: int | None = None
    ) -> Iterator[list[Record[K, V]]]:
        """Read records in batches. See `walrusmq.client.Consumer.batches`."""
        batches = self._client._each_batch(max_records, max_wait_ms, max_bytes)
        return BlockingLoop(partial(self._reads.batches, batches))

    @notes_reader
    def getone(self) -> Record[K, V]:
        """Wait for the next record, and return it."""
        return self._reads.getone()

    @notes_reader
    def getmany(
        self, *, timeout_ms: float = 0, max_records: int | None = None
    ) -> dict[client.TopicPartition, list[Record[K, V]]]:
        """The next records of one partition. Empty if none arrive within ``timeout_ms``."""
        return self._reads.call(partial(self._client.getmany, timeout_ms=timeout_ms, max_records=max_records))

    def process(
        self,
        handle: Callable[[Record[K, V]], object],
        *,
        concurrency: int = 1,
        order: str = "key",
        retries: int = 0,
        retry_delay_ms: int = DEFAULT_RETRY_DELAY_MS,
        outage_ms: int | None = None,
        outage_errors: ErrorTypes = (),
        dead_letter: str | None = None,
        until: str | None = None,
        stop_timeout_ms: int = DEFAULT_STOP_TIMEOUT_MS,
    ) -> None:
        """Call ``handle`` in up to ``concurrency`` threads. After Ctrl-C or `close`, the calls in progress finish."""
        self._refuse_in_listener()
        process_in_threads(
            self._client,
            self._require_thread(),
            self._run,
            handle,
            concurrency=concurrency,
            order=order,
            retries=retries,
            retry_delay_ms=retry_delay_ms,
            outage_ms=outage_ms,
            outage_errors=outage_errors,
            dead_letter=dead_letter,
            until=until,
            stop_timeout_ms=stop_timeout_ms,
        )
        if self._is_closing:
            raise client.Closed("the consumer is closed")


@described_like(client.ShareConsumer)
class ShareConsumer[K = bytes, V = bytes](Processing[AsyncShareConsumer]):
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

    put_back = answering(AsyncShareConsumer.put_back, AcknowledgeType.PUT_BACK)
    accept = answering(AsyncShareConsumer.accept, AcknowledgeType.ACCEPT)
    release = answering(AsyncShareConsumer.release, AcknowledgeType.RELEASE)
    reject = answering(AsyncShareConsumer.reject, AcknowledgeType.REJECT)
    renew = answering(AsyncShareConsumer.renew, AcknowledgeType.RENEW)
    commit = waiting(AsyncShareConsumer.commit)
    assignment = passing_on(AsyncShareConsumer.assignment)

    def __iter__(self) -> Iterator[ShareRecord[K, V]]:
        return JobLoop(self, self._client)

    def batches(
        self, max_records: int = DEFAULT_MAX_RECORDS, *, idle_timeout_ms: int | None = None
    ) -> Iterator[list[ShareRecord[K, V]]]:
        """Yield lists of records. See `walrusmq.client.ShareConsumer.batches`."""
        return job_batches(self, self._client, self._client._each_batch(max_records, idle_timeout_ms))

    @notes_reader
    def getone(self) -> ShareRecord[K, V]:
        """Wait for a record, and return it."""
        return self._run(self._client.getone())

    @notes_reader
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
        retries: int | None = None,
        retry_delay_ms: int = DEFAULT_RETRY_DELAY_MS,
        outage_ms: int | None = None,
        outage_errors: ErrorTypes = (),
        dead_letter: str | None = None,
        idle_timeout_ms: int | None = None,
        stop_timeout_ms: int = DEFAULT_STOP_TIMEOUT_MS,
    ) -> None:
        """Call ``handle`` in up to ``concurrency`` threads. After Ctrl-C or `close`, the calls in progress finish."""
        process_in_threads(
            self._client,
            self._require_thread(),
            self._run,
            handle,
            concurrency=concurrency,
            retries=retries,
            retry_delay_ms=retry_delay_ms,
            outage_ms=outage_ms,
            outage_errors=outage_errors,
            dead_letter=dead_letter,
            idle_timeout_ms=idle_timeout_ms,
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
    delete_records = waiting(client.Admin.delete_records)
    list_restore_points = waiting(client.Admin.list_restore_points)
    restore_topic = waiting(client.Admin.restore_topic)
    erase_restore_points = waiting(client.Admin.erase_restore_points)
    roll_over = waiting(client.Admin.roll_over)
    balance_topic = waiting(client.Admin.balance_topic)
    alter_node_configs = waiting(client.Admin.alter_node_configs)
    remove_node = waiting(client.Admin.remove_node)
