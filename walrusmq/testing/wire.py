"""Inspects any Kafka cluster through the Kafka protocol."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from walrusmq.client import Admin, Consumer
from walrusmq.client.addresses import plain_addresses
from walrusmq.client.gaps import find_gaps
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.records import Record
from walrusmq.testing.broker_thread import BrokerThread
from walrusmq.testing.contents import OWN_CLIENT_ID, Contents, Group, Member, Span
from walrusmq.testing.topics import plain_configs

__tracebackhide__ = True

T = TypeVar("T")


class OverTheWire(Contents):
    """Uses a client in a separate thread, so that it also works while an event loop is running."""

    def __init__(self, bootstrap_servers: str, thread: BrokerThread | None = None) -> None:
        self._bootstrap_servers = bootstrap_servers
        self._thread = thread

    @property
    def bootstrap_servers(self) -> str:
        """The address to give to clients."""
        return self._bootstrap_servers

    def create_topic(
        self, name: str, *, partitions: int | None = None, replication_factor: int | None = None, **configs: object
    ) -> None:
        """Create a topic, which can be used at once. Raises BrokerError."""
        named = plain_configs(name, configs)
        given = {"partitions": partitions, "replication_factor": replication_factor}
        counts = {name: count for name, count in given.items() if count is not None}
        self._ask(lambda admin: admin.create_topic(name, configs=named, **counts))

    def records(self, topic: str) -> list[Record]:
        """A topic's readable records, sorted by partition and offset. Empty if the topic doesn't exist."""

        async def read(admin: Admin) -> list[Record]:
            if topic not in await admin.list_topics():
                return []
            async with Consumer(self.bootstrap_servers, topic, client_id=OWN_CLIENT_ID) as consumer:
                return [record async for record in consumer.read(until="end")]

        return sorted(self._ask(read), key=lambda record: (record.partition, record.offset))

    @property
    def groups(self) -> dict[str, Group]:
        """The consumer groups by name, with their members and offsets."""

        async def describe(admin: Admin) -> dict[str, Group]:
            names = sorted(await admin.list_groups())
            return {name: await _described(admin, name) for name in names}

        return self._ask(describe)

    def _spans(self) -> dict[TopicPartition, Span]:
        async def find(admin: Admin) -> dict[TopicPartition, Span]:
            spans: dict[TopicPartition, Span] = {}
            for topic in await admin.list_topics():
                starts, ends, gaps = await asyncio.gather(
                    admin.find_offsets(topic, "earliest"),
                    admin.find_offsets(topic, "latest"),
                    find_gaps(admin.describe_segments, [topic]),
                )
                spans |= {where: Span(start, ends[where], gaps.get(where, ())) for where, start in starts.items()}
            return spans

        return self._ask(find)

    def _ask(self, question: Callable[[Admin], Coroutine[Any, Any, T]]) -> T:
        async def ask() -> T:
            async with Admin(self.bootstrap_servers, client_id=OWN_CLIENT_ID) as admin:
                return await question(admin)

        return self._run(ask)

    def _run(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        if self._thread is None:
            raise RuntimeError("this isn't running: use it in a with block, or call start() first")
        return self._thread.run(work())


class ExistingBroker(OverTheWire):
    """An existing broker, such as Apache Kafka. Topics and groups that a test creates are deleted afterwards.

    It doesn't support faults, so tests that use them are skipped.
    """

    def __init__(self, bootstrap_servers: str) -> None:
        super().__init__(plain_addresses(bootstrap_servers))
        self._topics: set[str] = set()
        self._groups: set[str] = set()

    def __enter__(self) -> ExistingBroker:
        self._thread = BrokerThread("walrusmq-client")
        self._thread.start()
        try:
            self._topics, self._groups = self._ask(_names)
        except BaseException:
            self._thread.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        assert self._thread is not None, "entered first"
        try:
            if not self._thread.is_forked:
                self._ask(self._clean_up)
        finally:
            self._thread.stop()
            self._thread = None

    def __getattr__(self, name: str) -> Any:
        from unittest import SkipTest

        from walrusmq.testing.broker import Broker

        if hasattr(Broker, name):
            raise SkipTest(f"{name} needs a broker of the test's own, not the one at {self._bootstrap_servers}")
        raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")

    async def _clean_up(self, admin: Admin) -> None:
        topics, groups = await _names(admin)
        for group in groups - self._groups:
            await admin.delete_group(group)
        for topic in topics - self._topics:
            await admin.delete_topic(topic)


async def _names(admin: Admin) -> tuple[set[str], set[str]]:
    return set(await admin.list_topics()), set(await admin.list_groups())


async def _described(admin: Admin, name: str) -> Group:
    group, offsets = await admin.describe_group(name), await admin.group_offsets(name)
    members = (Member(name, each.member_id, each.client_id, each.partitions) for each in group.members)
    return Group(name, group.state, tuple(members), offsets)
