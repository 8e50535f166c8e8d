"""Lets a test inspect the records and consumer groups of any broker."""

from __future__ import annotations

import asyncio
import inspect
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple, TypeVar, overload

from walrusmq.client import RecordMetadata
from walrusmq.client.descriptions import OPEN_STATES
from walrusmq.client.gaps import Gaps, count_between
from walrusmq.client.isolation import IsolationLevel, isolation_of
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.records import HeadersLike, Record
from walrusmq.runtime.clock import perf_counter
from walrusmq.runtime.wall_time import real_now_ms
from walrusmq.testing.broker_thread import Forked

__tracebackhide__ = True

T = TypeVar("T")

POLL_S = 0.005
"""The polling interval of `Contents.wait_for`."""
SHOWN_RECORDS = 10
OWN_CLIENT_ID = "walrusmq-testing"
"""The client id of this package's own requests."""
View = Literal["read_committed", "read_uncommitted", "aborted"]


@dataclass(frozen=True, slots=True)
class Member:
    """A consumer in a group."""

    group: str
    id: str
    """The member id that the broker assigned."""
    client_id: str
    partitions: tuple[TopicPartition, ...]
    """Its assigned partitions."""


@dataclass(frozen=True, slots=True)
class Group:
    """A snapshot of a consumer group or a share group."""

    name: str
    state: str
    """Kafka's name for the state: ``Stable`` once partitions are assigned, ``Empty`` without members."""
    members: tuple[Member, ...]
    offsets: Mapping[TopicPartition, int]
    """The committed offsets. Each is the offset of the next record to read.

    For a share group, these are the start offsets: all records before them are done.
    """
    is_share_group: bool = False

    @property
    def topics(self) -> set[str]:
        """The topics that it reads, or has read."""
        read = {each.topic for member in self.members for each in member.partitions}
        return read | {each.topic for each in self.offsets}


class Span(NamedTuple):
    """Where a partition begins and ends: the offsets of its first record and of the next one."""

    start: int
    end: int
    gaps: Gaps


class Contents(ABC):
    """Inspects a broker. All methods may be called from any thread."""

    @property
    @abstractmethod
    def bootstrap_servers(self) -> str:
        """The address to give to clients: ``127.0.0.1:41234``."""

    @abstractmethod
    def create_topic(
        self, name: str, *, partitions: int | None = None, replication_factor: int | None = None, **configs: object
    ) -> None:
        """Create a topic, which can be used at once.

        ``configs`` are Kafka's, with underscores for dots: ``cleanup_policy="compact"``. Raises an error that says what
        is wrong with the topic.
        """

    @overload
    def records(self, topic: str, *, isolation_level: IsolationLevel = ...) -> list[Record]: ...
    @overload
    def records(
        self, topic: str, *, isolation_level: IsolationLevel = ..., decode: bool | str
    ) -> list[Record[Any, Any]]: ...
    def records(
        self, topic: str, *, isolation_level: IsolationLevel = "read_committed", decode: bool | str = False
    ) -> list[Record[Any, Any]]:
        """A topic's readable records, sorted by partition and offset. Empty if the topic doesn't exist.

        As for a consumer, a partition ends where its first open transaction begins, and aborted records are left out.
        With ``isolation_level="read_uncommitted"``, all are there.

        With ``decode=True``, keys and values that name a schema of this broker's registry are decoded. For another
        registry, pass its URL. What names no known schema, or doesn't fit it, stays bytes.
        """
        isolation_of(isolation_level)
        records = self._records(topic, isolation_level)
        if not decode:
            return records
        url = decode if isinstance(decode, str) else getattr(self, "schema_registry_url", None)
        if url is None:
            raise ValueError("this broker has no schema registry of its own: pass a registry's URL as decode")
        return self._run(lambda: _decoded(records, url))

    def aborted_records(self, topic: str) -> list[Record]:
        """The records that a committed reader skips, because their transactions were aborted."""
        return self._records(topic, "aborted")

    @abstractmethod
    def _records(self, topic: str, view: View) -> list[Record]:
        """These records of a topic, sorted by partition and offset."""

    @property
    @abstractmethod
    def transactions(self) -> dict[str, str]:
        """The transactional ids, with Kafka's name for the state of each, such as ``Ongoing`` or ``CompleteCommit``."""

    @property
    @abstractmethod
    def groups(self) -> dict[str, Group]:
        """The consumer groups by name, with their members and offsets."""

    @abstractmethod
    def _spans(self) -> dict[TopicPartition, Span]:
        """Where each partition of the users' topics begins and ends."""

    @abstractmethod
    def _run(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run a coroutine in this object's thread, and return its result."""

    def _servers_for(self, topic: str) -> str:
        """The addresses through which `send` reaches a topic."""
        return self.bootstrap_servers

    def send(
        self,
        topic: str,
        value: bytes | str | None = None,
        *,
        key: bytes | str | None = None,
        headers: HeadersLike | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> RecordMetadata:
        """Send a record to a topic. Planned faults don't affect it. Raises a ClientError.

        It isn't compressed, so every client can read it. By default it has the real time, even if the test's is frozen.

        >>> broker.send("orders", b"42", key="customer-7")
        """
        servers = self._servers_for(topic)

        async def send() -> RecordMetadata:
            from walrusmq.client import Producer

            at_ms = real_now_ms() if timestamp_ms is None else timestamp_ms
            async with Producer(servers, client_id=OWN_CLIENT_ID, compression_type=None) as producer:
                return await producer.send(
                    topic, value, key=key, headers=headers, partition=partition, timestamp_ms=at_ms
                )

        return self._run(send)

    def lag(self, group: str) -> int:
        """How many records of its topics a consumer group hasn't committed. Markers and aborted records don't count.

        For a share group, this is its backlog: the offsets that aren't accepted or given up.
        Raises LookupError if there is no such group, or if it doesn't read any topic yet.
        """
        groups = self.groups
        found = groups.get(group)
        if found is None:
            raise no_group(group, groups)
        if not found.topics:
            raise LookupError(f"the group {group!r} doesn't read any topic yet: it is {found.state}")
        return self._backlog(found) if found.is_share_group else self._unread(found)

    @abstractmethod
    def _backlog(self, group: Group) -> int:
        """How many offsets a share group hasn't finished."""

    def _unread(self, group: Group) -> int:
        topics = group.topics
        spans = {where: span for where, span in self._spans().items() if where.topic in topics}
        return sum(
            count_between(group.offsets.get(where, span.start), span.end, span.gaps) for where, span in spans.items()
        )

    def wait_for_records(self, topic: str, count: int = 1, *, timeout: float = 10) -> list[Record]:
        """Wait until a topic has at least ``count`` records, and return all of them.

        Raises AssertionError after ``timeout`` seconds, with the records that were there.
        """
        ends_s = perf_counter() + timeout
        while len(records := self.records(topic)) < count:
            if _has_passed(ends_s):
                raise self._too_few(topic, records, count, timeout)
            time.sleep(POLL_S)
        return records

    async def wait_for_records_async(self, topic: str, count: int = 1, *, timeout: float = 10) -> list[Record]:
        """Like ``wait_for_records``, but the event loop keeps running."""
        ends_s = perf_counter() + timeout
        while len(records := await asyncio.to_thread(self.records, topic)) < count:
            if _has_passed(ends_s):
                raise await asyncio.to_thread(self._too_few, topic, records, count, timeout)
            await _sleep()
        return records

    def wait_for(self, condition: Callable[[], T], *, timeout: float = 10) -> T:
        """Call ``condition`` until it returns a true value, and return that. An exception counts as false.

        Raises AssertionError after ``timeout`` seconds, with the last result and a summary of the broker.

        >>> broker.wait_for(lambda: broker.lag("billing") == 0)
        """
        ends_s = perf_counter() + timeout
        while True:
            value, error = _tried(condition)
            if inspect.iscoroutine(value):  # it would count as true
                value.close()
                raise TypeError("this condition must be awaited: use `await wait_for_async(condition)`")
            if value:
                return value
            if _has_passed(ends_s):
                raise self._not_met(value, error, timeout) from error
            time.sleep(POLL_S)

    @overload
    async def wait_for_async(self, condition: Callable[[], Awaitable[T]], *, timeout: float = 10) -> T: ...
    @overload
    async def wait_for_async(self, condition: Callable[[], T], *, timeout: float = 10) -> T: ...
    async def wait_for_async(self, condition: Callable[[], Any], *, timeout: float = 10) -> Any:
        """Like ``wait_for``, but the event loop keeps running. ``condition`` may be a coroutine function."""
        ends_s = perf_counter() + timeout
        while True:
            value, error = _tried(condition)
            if inspect.isawaitable(value):
                value, error = await _awaited(value, ends_s)
            if value:
                return value
            if _has_passed(ends_s):
                raise await asyncio.to_thread(self._not_met, value, error, timeout) from error
            await _sleep()

    def _too_few(self, topic: str, records: list[Record], count: int, timeout: float) -> AssertionError:
        shown = [record.value for record in records[:SHOWN_RECORDS]]
        return self._timed_out(f"{topic!r} had {len(records)} of {count} records after {timeout:g} s: {shown}")

    def _not_met(self, value: object, error: Exception | None, timeout: float) -> AssertionError:
        last = repr(value) if error is None else f"{type(error).__name__}: {error}"
        return self._timed_out(f"still waiting after {timeout:g} s: the condition gave {last}")

    def _timed_out(self, found: str) -> AssertionError:
        summary, error = _tried(self.summary)  # the broker may be paused or killed
        return AssertionError(f"{found}; {summary or error}{_advice()}")

    def summary(self) -> str:
        """Summarise the topics and groups in one line."""
        sizes: dict[str, int] = {}
        for where, span in self._spans().items():
            sizes[where.topic] = sizes.get(where.topic, 0) + count_between(*span)
        topics = ", ".join(f"{topic} ({size})" for topic, size in sorted(sizes.items()))
        groups = ", ".join(f"{group.name} ({group.state})" for group in self.groups.values())
        opened = ", ".join(name for name, state in self.transactions.items() if state in OPEN_STATES)
        holding = f"; open transactions, which hold readers back: {opened}" if opened else ""
        return f"topics and records: {topics or 'none'}; groups: {groups or 'none'}{holding}"


def no_group(name: str, known: Mapping[str, object]) -> LookupError:
    """The error for an unknown group. It lists the existing ones."""
    return LookupError(f"there is no group {name!r}; there are: {', '.join(sorted(known)) or 'none'}")


def _has_passed(ends_s: float) -> bool:
    return not perf_counter() <= ends_s  # true for a timeout of NaN, too


def _tried(call: Callable[[], T]) -> tuple[T | None, Exception | None]:
    """The result of a call, or its error. Raises Forked, which no wait can mend."""
    try:
        return call(), None
    except Forked:
        raise
    except Exception as error:
        return None, error


async def _awaited(awaitable: Awaitable[T], ends_s: float) -> tuple[T | None, Exception | None]:
    """The result of an awaitable, or its error. It is cancelled at ``ends_s``."""
    task = asyncio.ensure_future(awaitable)
    try:
        while not task.done():
            await _sleep()
            if not task.done() and _has_passed(ends_s):
                return None, TimeoutError("it hasn't returned")
        return _tried(task.result)
    finally:
        if task is not awaitable:
            task.cancel()


async def _sleep() -> None:
    """``asyncio.sleep`` never ends while freezegun stops the event loop's clock."""
    await asyncio.to_thread(time.sleep, POLL_S)


def _advice() -> str:
    """A hint for a wait that blocked the event loop, and so the clients that it waited for."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return ""
    return "; this wait blocked the event loop: in a coroutine, await wait_for_async or wait_for_records_async"


async def _decoded(records: list[Record], url: str) -> list[Record[Any, Any]]:
    from walrusmq.client import SchemaDeserializer
    from walrusmq.schemas.schema import DoesNotFit

    deserializer = SchemaDeserializer(url)

    async def part(data: bytes | None, record: Record, *, is_key: bool) -> Any:
        try:
            return None if data is None else await deserializer.decode(data, record.headers, is_key=is_key)
        except DoesNotFit:
            return data

    return [
        each._replace(key=await part(each.key, each, is_key=True), value=await part(each.value, each, is_key=False))
        for each in records
    ]
