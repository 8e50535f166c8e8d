"""Inspects any Kafka cluster through the Kafka protocol."""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any

from walrusmq.client import Admin, ConnectError, Consumer
from walrusmq.client.admin import listings
from walrusmq.client.admin.offset_queries import find_gaps
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.records import IsolationLevel, Record
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from walrusmq.testing.nodes.broker_thread import BrokerThread
from walrusmq.testing.polling import POLL_S
from walrusmq.testing.results import Group, Member
from walrusmq.testing.state.contents import OWN_CLIENT_ID, Contents, Span, View
from walrusmq.testing.state.topics import plain_configs

__tracebackhide__ = True


MARKER_CHECKS = 200
"""How many times a read polls for ending transactions to finish, before it goes ahead anyway."""
LISTING_CHECKS = 200
"""How many times a broker is asked for a new topic. One that lags for longer isn't waited for."""


class OverTheWire(Contents):
    """Uses a client in a separate thread, so that it also works while an event loop is running."""

    def __init__(self, bootstrap_servers: str, thread: BrokerThread | None = None) -> None:
        self._bootstrap_servers = bootstrap_servers
        self._thread = thread

    @property
    def bootstrap_servers(self) -> str:
        return self._bootstrap_servers

    def create_topic(
        self, name: str, *, partitions: int | None = None, replication_factor: int | None = None, **configs: object
    ) -> None:
        named = plain_configs(name, configs)
        given = {"partitions": partitions, "replication_factor": replication_factor}
        counts: dict[str, Any] = {name: count for name, count in given.items() if count is not None}

        async def create(admin: Admin) -> None:
            await admin.create_topic(name, configs=named, **counts)
            await _wait_until_usable(admin, name)

        self._ask(create)

    def _records(self, topic: str, view: View) -> list[Record]:
        async def read(level: IsolationLevel) -> list[Record]:
            consumer: Consumer = Consumer(self.bootstrap_servers, topic, client_id=OWN_CLIENT_ID, isolation_level=level)
            async with consumer:
                return [record async for record in consumer.read(until="end")]

        async def find(admin: Admin) -> list[Record]:
            if topic not in await admin.list_topics():
                return []
            await _wait_for_markers(admin)
            if view != "aborted":
                return await read(view)

            # Below the last stable offset, each record that isn't committed is aborted.
            ends = await admin.find_offsets(topic, isolation_level="read_committed")
            committed = {(record.partition, record.offset) for record in await read("read_committed")}
            return [
                record
                for record in await read("read_uncommitted")
                if record.offset < ends.get(TopicPartition(topic, record.partition), 0)
                and (record.partition, record.offset) not in committed
            ]

        return sorted(self._ask(find), key=lambda record: (record.partition, record.offset))

    def _count_offsets(self, topic: str) -> int:
        async def count(admin: Admin) -> int:
            if topic not in await admin.list_topics():
                return 0
            starts, ends = await asyncio.gather(admin.find_offsets(topic, "earliest"), admin.find_offsets(topic))
            return sum(ends.values()) - sum(starts.values())

        return self._ask(count)

    @property
    def transactions(self) -> dict[str, str]:
        return dict(sorted(self._ask(_transactions).items()))

    @property
    def groups(self) -> dict[str, Group]:
        async def describe(admin: Admin) -> dict[str, Group]:
            names = sorted(await admin.list_groups())
            return {name: await _described(admin, name) for name in names}

        return self._ask(describe)

    def _groups_with(self, name: str) -> dict[str, Group]:
        async def describe(admin: Admin) -> dict[str, Group]:
            listing = await listings.list_available(admin, listings.GROUPS, is_patient=False)
            return {name: await _described(admin, name)} if name in listing.entries else {}

        return self._ask(describe) or self.groups

    def _spans(self) -> dict[TopicPartition, Span]:
        async def find(admin: Admin) -> dict[TopicPartition, Span]:
            spans: dict[TopicPartition, Span] = {}
            for topic in await admin.list_topics():
                starts, ends, gaps = await asyncio.gather(
                    admin.find_offsets(topic, "earliest"),
                    admin.find_offsets(topic, "latest"),
                    find_gaps(admin, [topic]),
                )
                spans |= {
                    partition: Span(start, ends[partition], gaps.get(partition, ()))
                    for partition, start in starts.items()
                }
            return spans

        return self._ask(find)

    def _unread(self, group: Group) -> int:
        spans = {partition: span for partition, span in self._spans().items() if partition.topic in group.topics}
        ranges = {
            partition: (span.first_unread(group.offsets.get(partition)), span.end) for partition, span in spans.items()
        }
        return sum(self._ask(lambda admin: admin.count_records(ranges)).values())

    def _backlog(self, group: Group) -> int:
        positions = self._ask(lambda admin: admin.share_group_offsets(group.name))
        known = {
            partition: position.backlog for partition, position in positions.items() if position.backlog is not None
        }
        spans = {partition: span for partition, span in self._spans().items() if partition.topic in group.topics}
        return sum(known.get(partition, span.end - span.start) for partition, span in spans.items())

    def _ask[T](self, question: Callable[[Admin], Coroutine[Any, Any, T]]) -> T:
        async def ask() -> T:
            async with Admin(self.bootstrap_servers, client_id=OWN_CLIENT_ID) as admin:
                return await question(admin)

        return self._run(ask)

    def _run[T](self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        if self._thread is None:
            raise RuntimeError("this isn't running: use it in a with block, or call start() first")
        return self._thread.run(work())


@contextmanager
def _if_offered() -> Iterator[None]:
    """Another kind of broker may not list transactions."""
    try:
        yield
    except ConnectError as error:
        if error.reason != ConnectError.VERSION:
            raise


async def _transactions(admin: Admin) -> dict[str, str]:
    with _if_offered():
        return await admin.list_transactions()
    return {}


async def _wait_for_markers(admin: Admin) -> None:
    """Wait until no transaction is still ending. Kafka confirms a commit before its records can be read.

    A transaction without a coordinator can't end, so it is waited for only as long as a move takes.
    """
    is_patient = True
    with _if_offered():
        for _ in range(MARKER_CHECKS):
            listing = await listings.list_available(admin, listings.TRANSACTIONS, is_patient=is_patient)
            if not any(state.startswith("Prepare") for state in listings.transaction_states(listing.entries).values()):
                return

            is_patient = not listing.gap
            await asyncio.sleep(POLL_S)


async def _described(admin: Admin, name: str) -> Group:
    group = await admin.describe_group(name)
    members = (Member(name, member.member_id, member.client_id, member.partitions) for member in group.members)
    if group.protocol != "share":
        return Group(name, group.state, tuple(members), await admin.group_offsets(name))
    positions = await admin.share_group_offsets(name)
    starts = {
        partition: position.start_offset
        for partition, position in positions.items()
        if position.start_offset is not None
    }
    return Group(name, group.state, tuple(members), starts, is_share_group=True)


async def _wait_until_usable(admin: Admin, name: str) -> None:
    """Kafka's leaders open a new topic's partitions after it is listed, and each broker lists it in its own time."""
    await admin.find_offsets(name)  # it retries until every leader answers

    request = MetadataRequest(topics=[MetadataRequestTopic(name=name)], allow_auto_topic_creation=False)
    for node in (await admin.describe_cluster()).nodes:
        for _ in range(LISTING_CHECKS):
            try:
                response = await admin.ask(request, node=node.node_id)
            except ConnectError:  # no client reaches that broker either
                break
            if not any(topic.error_code for topic in response.topics):
                break
            await asyncio.sleep(POLL_S)
