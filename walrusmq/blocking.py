"""The clients for programs without asyncio: ``from walrusmq.blocking import Producer, Consumer, Admin``.

Methods have the names and arguments of those in `walrusmq.client`, and return when the work is done. Each client has an
event loop in a thread of its own. Ctrl-C interrupts every call.
"""

from __future__ import annotations

import asyncio
import contextvars
import sys
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial, wraps
from types import TracebackType
from typing import Any, Concatenate, Generic, ParamSpec, Protocol, Self, TypeVar

from walrusmq import client
from walrusmq.client.records import K, Record, V

WIND_DOWN_S = 5.0
"""The wait for tasks that are still running when a client stops. They are cancelled, and usually end at once."""
LISTENERS = ("on_assigned", "on_revoked", "on_lost")


class AsyncClient(Protocol):
    """What the asyncio clients have in common."""

    async def start(self) -> None: ...
    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None: ...


P = ParamSpec("P")
R = TypeVar("R")
C = TypeVar("C", bound=AsyncClient)
AsyncProducer = client.Producer[Any, Any]
AsyncConsumer = client.Consumer[Any, Any]


class Blocking(Generic[C]):
    """An asyncio client, and the thread in which it runs."""

    _client: C

    def start(self) -> None:
        """Connect. Raises ConnectError if no broker answers."""
        if self._is_open():
            return
        self._loop = asyncio.new_event_loop()
        name = f"walrusmq {type(self).__name__}"
        self._thread = threading.Thread(target=self._loop.run_forever, name=name, daemon=True)
        self._thread.start()
        try:
            self._run(self._client.start())
        except BaseException:
            self._stop()
            raise

    def close(self) -> None:
        """Finish, and disconnect."""
        self.__exit__(*sys.exc_info())

    stop = close

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if not self._is_open():
            return
        try:
            self._run(self._client.__aexit__(kind, error, traceback))
        finally:
            self._stop()

    def _run(self, work: Coroutine[Any, Any, R]) -> R:
        """Run work in the client's event loop, and wait for it."""
        if not self._is_open():
            work.close()
            raise client.Closed("the client isn't open: use `with`, or call start()")
        future = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return future.result()
        except BaseException:
            future.cancel()
            raise

    def _iterate(self, iterator: AsyncIterator[R]) -> Iterator[R]:
        async def advance() -> tuple[R] | None:
            async for each in iterator:
                return (each,)
            return None

        while (found := self._run(advance())) is not None:
            yield found[0]

    def _is_open(self) -> bool:
        return hasattr(self, "_loop") and not self._loop.is_closed()

    def _stop(self) -> None:
        async def wind_down() -> None:
            """Let a call that Ctrl-C has interrupted close its connections."""
            if others := asyncio.all_tasks() - {asyncio.current_task()}:
                await asyncio.wait(others, timeout=WIND_DOWN_S)
            await self._loop.shutdown_asyncgens()
            self._loop.stop()

        asyncio.run_coroutine_threadsafe(wind_down(), self._loop)
        self._thread.join()
        self._loop.close()


def arguments_of(make: Callable[P, object]) -> Callable[[Callable[..., None]], Callable[Concatenate[Any, P], None]]:
    """Tell type checkers and editors that a constructor takes the arguments of an asyncio client."""
    return lambda constructor: constructor


def waiting(method: Callable[Concatenate[C, P], Coroutine[Any, Any, R]]) -> Callable[Concatenate[Blocking[C], P], R]:
    """Wrap a coroutine method of the asyncio client as a blocking method."""

    @wraps(method)
    def call(self: Blocking[C], /, *args: P.args, **kwargs: P.kwargs) -> R:
        return self._run(method(self._client, *args, **kwargs))

    return call


class DeliveryFuture(Future[client.RecordMetadata]):
    """A delivery that threads can wait for. As with a delivery, `flush` raises only errors that nobody has seen."""

    def __init__(self, delivery: client.Delivery) -> None:
        super().__init__()
        self.set_running_or_notify_cancel()
        self._delivery = delivery
        delivery.add_done_callback(self._finish)

    def _finish(self, delivery: client.Delivery) -> None:
        if delivery.batch.error is None:
            self.set_result(delivery.result())
        else:
            self.set_exception(delivery.batch.error)

    def exception(self, timeout: float | None = None) -> BaseException | None:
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
        async def work() -> DeliveryFuture:
            return DeliveryFuture(await method(self._client, *args, **kwargs))

        return self._run(work())

    return call


def passing_on(method: Callable[Concatenate[C, P], R]) -> Callable[Concatenate[Blocking[C], P], R]:
    """Wrap a plain method of the asyncio client, so that it runs in the client's thread."""

    @wraps(method)
    def call(self: Blocking[C], /, *args: P.args, **kwargs: P.kwargs) -> R:
        async def work() -> R:
            return method(self._client, *args, **kwargs)

        return self._run(work())

    return call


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

    send = waiting(AsyncProducer.send)
    enqueue = delivering(AsyncProducer.enqueue)
    send_and_wait = send
    flush = waiting(AsyncProducer.flush)


class Consumer(Blocking[AsyncConsumer], Generic[K, V]):
    """Reads records from topics. See `walrusmq.client.Consumer`.

    >>> with Producer("localhost:9092") as producer, Consumer("localhost:9092", "guests") as consumer:
    ...     sent = producer.send("guests", b"Ada")
    ...     print([record.value for record in consumer.read(until="end")])
    [b'Ada']
    """

    @arguments_of(AsyncConsumer)
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        for name in LISTENERS:  # they run in threads, so that they may block
            if kwargs.get(name) is not None:
                kwargs[name] = partial(asyncio.to_thread, kwargs[name])
        self._client = client.Consumer(*args, **kwargs)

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
        return self._iterate(aiter(self._client))

    def read(self, *, until: str) -> Iterator[Record[K, V]]:
        """Read up to the current end of each partition, then stop. ``until`` must be ``"end"``."""
        return self._iterate(self._client.read(until=until))

    def batches(self, max_records: int | None = None) -> Iterator[list[Record[K, V]]]:
        """Read records in batches, each from one partition."""
        return self._iterate(self._client.batches(max_records))

    def getone(self) -> Record[K, V]:
        """Wait for the next record, and return it."""
        return self._run(self._client.getone())

    def getmany(
        self, *, timeout_ms: float = 0, max_records: int | None = None
    ) -> dict[client.TopicPartition, list[Record[K, V]]]:
        """The next records of one partition. Empty if none arrive within ``timeout_ms``."""
        return self._run(self._client.getmany(timeout_ms=timeout_ms, max_records=max_records))

    def process(
        self,
        handle: Callable[[Record[K, V]], object],
        *,
        concurrency: int = 1,
        order: str = "key",
        retries: int = 0,
        dead_letter: str | None = None,
        until: str | None = None,
    ) -> None:
        """Call ``handle`` in threads, for up to ``concurrency`` records at the same time."""
        with ThreadPoolExecutor(concurrency) as threads:

            async def in_thread(record: Record[K, V]) -> None:
                context = contextvars.copy_context()
                await asyncio.wrap_future(threads.submit(lambda: context.run(handle, record)))

            work = self._client.process(
                in_thread, concurrency=concurrency, order=order, retries=retries, dead_letter=dead_letter, until=until
            )
            self._run(work)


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
    describe_configs = waiting(client.Admin.describe_configs)
    alter_configs = waiting(client.Admin.alter_configs)
    find_offsets = waiting(client.Admin.find_offsets)
    list_groups = waiting(client.Admin.list_groups)
    describe_group = waiting(client.Admin.describe_group)
    group_offsets = waiting(client.Admin.group_offsets)
    reset_group = waiting(client.Admin.reset_group)
    delete_group = waiting(client.Admin.delete_group)
    describe_segments = waiting(client.Admin.describe_segments)
    describe_cluster = waiting(client.Admin.describe_cluster)
