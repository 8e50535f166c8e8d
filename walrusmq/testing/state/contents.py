"""Lets a test inspect the records and consumer groups of any broker."""

from abc import abstractmethod
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, Literal, NamedTuple

from walrusmq.client import RecordMetadata
from walrusmq.client.admin.descriptions import OPEN_STATES
from walrusmq.client.consumer.isolation import isolation_of
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.records import HeadersLike, IsolationLevel, Record
from walrusmq.protocol.gaps import Gaps, count_between
from walrusmq.runtime.timing import clocks
from walrusmq.testing.results import Group
from walrusmq.testing.waits import Waits

__tracebackhide__ = True


OWN_CLIENT_ID = "walrusmq-testing"
"""The client id of this package's own requests."""
type View = Literal["read_committed", "read_uncommitted", "aborted"]


class Span(NamedTuple):
    """A partition's first offset, its end offset, and the ranges between them that hold no readable records."""

    start: int
    end: int
    gaps: Gaps

    def first_unread(self, committed: int | None) -> int:
        """Where a group's lag begins. Deleted records don't count."""
        return self.start if committed is None else max(committed, self.start)


class Contents(Waits):
    """Inspects a broker. All methods may be called from any thread. `Controls` describes the public ones."""

    @property
    @abstractmethod
    def bootstrap_servers(self) -> str:
        """The address to give to clients: ``127.0.0.1:41234``."""

    @abstractmethod
    def create_topic(
        self, name: str, *, partitions: int | None = None, replication_factor: int | None = None, **configs: object
    ) -> None:
        """Create a topic, which can be used at once."""

    def records(
        self, topic: str, *, isolation_level: IsolationLevel = "read_committed", decode: bool | str = False
    ) -> list[Record[Any, Any]]:
        isolation_of(isolation_level)
        records = self._records(topic, isolation_level)
        if not decode:
            return records

        url = decode if isinstance(decode, str) else getattr(self, "schema_registry_url", None)
        if url is None:
            raise ValueError("this broker has no schema registry of its own: pass a registry's URL as decode")
        return self._run(lambda: _decoded(records, url))

    def aborted_records(self, topic: str) -> list[Record]:
        return self._records(topic, "aborted")

    @abstractmethod
    def _records(self, topic: str, view: View) -> list[Record]:
        """A topic's committed records, all its records, or only the aborted ones, sorted by partition and offset."""

    @property
    @abstractmethod
    def transactions(self) -> dict[str, str]:
        """The transactional ids, with the state of each."""

    @property
    @abstractmethod
    def groups(self) -> dict[str, Group]:
        """The consumer groups by name, with their members and offsets."""

    @abstractmethod
    def _spans(self) -> dict[TopicPartition, Span]:
        """Where each partition of the users' topics begins and ends."""

    @abstractmethod
    def _run[T](self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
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
        servers = self._servers_for(topic)

        async def send() -> RecordMetadata:
            from walrusmq.client import Producer

            at_ms = clocks.real_wall_ms() if timestamp_ms is None else timestamp_ms
            async with Producer(servers, client_id=OWN_CLIENT_ID, compression_type=None) as producer:
                return await producer.send(
                    topic, value, key=key, headers=headers, partition=partition, timestamp_ms=at_ms
                )

        return self._run(send)

    def _groups_with(self, name: str) -> dict[str, Group]:
        """Like `groups`, but if this group exists, the others may be left out. Their coordinators may be down."""
        return self.groups

    def lag(self, group: str) -> int:
        groups = self._groups_with(group)
        found = groups.get(group)
        if found is None:
            raise no_group(group, groups)
        if not found.topics:
            raise LookupError(f"the group {group!r} doesn't read any topic yet: it is {found.state}")
        return self._backlog(found) if found.is_share_group else self._unread(found)

    def _why_behind(self, group: str | None) -> str:
        before = self._spans()
        groups = self.groups if group is None else self._groups_with(group)
        if group is None:
            chosen = [found for found in groups.values() if found.members or found.topics]
        elif group in groups:
            chosen = [groups[group]]
        else:
            return str(no_group(group, groups))

        if not chosen:
            return "no group reads yet"
        if joining := [found.name for found in chosen if not found.topics]:
            return f"the group {joining[0]!r} doesn't read any topic yet"

        lags = {found.name: self._backlog(found) if found.is_share_group else self._unread(found) for found in chosen}
        if any(lags.values()):
            return ", ".join(f"{name!r} has a lag of {lag}" for name, lag in lags.items() if lag)

        # One service may have written a record for another, after that one's lag was counted.
        topics = {topic for found in chosen for topic in found.topics}
        for partition, span in self._spans().items():
            if partition.topic in topics and before.get(partition) != span:
                return f"{partition.topic!r} still gets records"
        return ""

    @abstractmethod
    def _backlog(self, group: Group) -> int:
        """How many offsets a share group hasn't finished."""

    def _unread(self, group: Group) -> int:
        topics = group.topics
        spans = {partition: span for partition, span in self._spans().items() if partition.topic in topics}
        return sum(
            count_between(span.first_unread(group.offsets.get(partition)), span.end, span.gaps)
            for partition, span in spans.items()
        )

    def summary(self) -> str:
        sizes: dict[str, int] = {}
        for partition, span in self._spans().items():
            sizes[partition.topic] = sizes.get(partition.topic, 0) + count_between(*span)

        topics = ", ".join(f"{topic} ({size})" for topic, size in sorted(sizes.items()))
        groups = ", ".join(f"{group.name} ({group.state})" for group in self.groups.values())
        opened = ", ".join(name for name, state in self.transactions.items() if state in OPEN_STATES)
        holding = f"; open transactions, which hold readers back: {opened}" if opened else ""
        return f"topics and records: {topics or 'none'}; groups: {groups or 'none'}{holding}"


def no_group(name: str, known: Mapping[str, object]) -> LookupError:
    """The error for an unknown group. It lists the existing ones."""
    return LookupError(f"there is no group {name!r}; there are: {', '.join(sorted(known)) or 'none'}")


async def _decoded(records: list[Record], url: str) -> list[Record[Any, Any]]:
    from walrusmq.client import SchemaDeserializer
    from walrusmq.schemas.errors import AmbiguousMessage, DoesNotFit

    deserializer = SchemaDeserializer(url)

    async def part(data: bytes | None, record: Record, *, is_key: bool) -> Any:
        try:
            return None if data is None else await deserializer.decode(data, record.headers, is_key=is_key)
        except AmbiguousMessage:
            raise
        except DoesNotFit:
            return data

    return [
        record._replace(
            key=await part(record.key, record, is_key=True), value=await part(record.value, record, is_key=False)
        )
        for record in records
    ]
