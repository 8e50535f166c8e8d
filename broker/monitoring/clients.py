"""Reports this node's clients to ``walrusmq clients`` and the page, and the evidence against some to ``doctor``."""

from collections import Counter
from collections.abc import Iterable
from heapq import nsmallest
from typing import TYPE_CHECKING

from walrusmq.broker.monitoring.busy_clients import describe_load
from walrusmq.broker.monitoring.load import LoadWatch
from walrusmq.broker.monitoring.unmoved_offsets import find_fully_spread, find_read_rates, find_unmoved_offsets
from walrusmq.broker.server.client_activity import OneRecordConnection
from walrusmq.protocol.acls import Operation, ResourceType
from walrusmq.protocol.messages.clients import (
    UNMOVED_MS,
    ClientConnection,
    ClientQuery,
    ClientReport,
    FlappingGroup,
    OneRecordProducer,
    WrittenTopic,
)
from walrusmq.protocol.messages.internal.describe_clients import DescribeClientsRequest, DescribeClientsResponse
from walrusmq.runtime.limits.log_budget import shortened
from walrusmq.runtime.timing.time_slicer import Steps, batches

if TYPE_CHECKING:
    from walrusmq.broker.groups.coordinator import GroupCoordinator
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.security.authorizer import Access
    from walrusmq.broker.server.connection import Connection
    from walrusmq.broker.server.listener import Listener

#: A page ends at this many connections, or once it names this many topics.
PAGE_CONNECTIONS = 500
PAGE_TOPICS = 10_000
#: A program makes a new producer for each record if this many of its connections have each written one record and
#: closed, within `ONE_RECORD_S`. It takes more to tell if they stay open, because many workers may have just started.
CLOSED_ONE_RECORD_CONNECTIONS = 10
OPEN_ONE_RECORD_CONNECTIONS = 100
ONE_RECORD_S = 60.0
#: The limit on the producers and on the groups in a report of troubles. The worst come first.
MAX_TROUBLES = 20


class Clients:
    """Answers one query of any node, including this one."""

    def __init__(self, node: Services, listeners: list[Listener], load: LoadWatch) -> None:
        self._load = load
        self._node = node
        self._listeners = listeners

    async def describe(self, request: DescribeClientsRequest) -> DescribeClientsResponse:
        """List a page of connections, or the troubles."""
        report = ClientReport(node_id=self._node.me.node_id)
        access = self._node.access_of(request.principal, request.host)
        run = self._node.slicer.run

        if not request.query.troubles:
            await run(self._list(request.query, access, report))
            return DescribeClientsResponse(report=report)

        if access.sees():
            report.load = await run(describe_load(self._load, self._node.image, access))
            await run(self._find_one_record_producers(access, report))

        if (coordinator := self._node.groups.started) is not None:
            await run(_find_flapping_groups(coordinator, access, report))
            report.unmoved_since_ms = self._node.clock.now_ms() - UNMOVED_MS
            report.unmoved_ms = UNMOVED_MS
            await run(find_unmoved_offsets(coordinator, self._node.image, access, report))
            await run(find_read_rates(coordinator, access, report, self._node.clock.now_ms()))
            await run(find_fully_spread(coordinator, self._node.image, access, report))
        return DescribeClientsResponse(report=report)

    def _list(self, query: ClientQuery, access: Access, report: ClientReport) -> Steps[None]:
        topic = self._node.image.topics_by_name.get(query.topic)
        if (query.topic and (topic is None or not access.sees(topic.name))) or (
            query.group and not access.sees(group=query.group)
        ):
            return
        keys = () if topic is None else (topic.name, topic.id)
        group = shortened(query.group)

        def is_wanted(connection: Connection) -> bool:
            activity = connection.activity
            return (
                activity.number > query.after
                and not connection.is_from_gateway  # the gateway lists its client
                and query.principal in ("", connection.principal)
                and (not group or group in activity.groups)
                and (not keys or any(key in activity.writes or key in activity.reads for key in keys))
            )

        first: list[Connection] = []
        for batch in batches(self._load.connections(), PAGE_CONNECTIONS):
            first = nsmallest(
                PAGE_CONNECTIONS + 1, [*first, *filter(is_wanted, batch)], lambda connection: connection.activity.number
            )
            yield
        room = PAGE_TOPICS
        for connection in first[:PAGE_CONNECTIONS]:
            described = yield from self._describe_connection(connection, access)
            if not query.topic or query.topic in (*described.reads, *(written.name for written in described.writes)):
                report.connections.append(described)
            room -= len(described.writes) + len(described.reads)
            report.next_after = 0 if connection is first[-1] else connection.activity.number
            if room <= 0:
                return

    def _describe_connection(self, connection: Connection, access: Access) -> Steps[ClientConnection]:
        activity = connection.activity
        now_s = self._node.clock.monotonic()
        rates = self._load.rates(connection)

        described = ClientConnection(
            address=connection.peer,
            principal=shortened(connection.principal),
            client_id=connection.client_id,
            software=connection.software,
            software_version=connection.software_version,
            age_ms=int((now_s - connection.opened_at) * 1000),
            idle_ms=int((now_s - connection.last_request_at) * 1000),
            groups=[group for group in activity.groups if access.sees(group=group)],
            has_more=activity.has_forgotten,
            requests_per_s=round(rates.requests, 1),
            received_bytes_per_s=round(rates.received_bytes),
            sent_bytes_per_s=round(rates.sent_bytes),
        )

        own = self._node.access_of(connection.principal, connection.client_host)
        for name, key in (yield from self._name_topics(activity.writes, access)).items():
            if (writing := activity.writes.get(key)) is not None:
                described.writes.append(WrittenTopic(name=name, **writing._asdict()))
            yield
        for name in (yield from self._name_topics(activity.reads, access)):
            if own.allows(Operation.READ, ResourceType.TOPIC, name):  # a fetch is checked after it is recorded
                described.reads.append(name)
            yield
        yield
        return described

    def _name_topics(self, keys: Iterable[str | bytes], access: Access) -> Steps[dict[str, str | bytes]]:
        """The keys by name, without the topics that were deleted or that the user may not see."""
        named = {}
        for key in list(keys):
            if (topic := self._node.image.topic(key)) is not None and access.sees(topic.name):
                named[topic.name] = key
            yield
        return named

    def _find_one_record_producers(self, access: Access, report: ClientReport) -> Steps[None]:
        since_s = self._node.clock.monotonic() - ONE_RECORD_S
        closed = [ended for listener in self._listeners for ended in listener.one_record_connections]
        still_open = []
        for connection in self._load.connections():
            if (found := connection.as_one_record_connection()) is not None:
                still_open.append(found)
            yield

        for connections, least in ((closed, CLOSED_ONE_RECORD_CONNECTIONS), (still_open, OPEN_ONE_RECORD_CONNECTIONS)):
            counts: Counter[tuple[str, str, str, str]] = Counter()
            examples: dict[tuple[str, str, str, str], OneRecordConnection] = {}
            for seen in connections:
                if seen.opened_at >= since_s and access.sees(seen.topic):
                    program = seen.principal, seen.host, seen.software, seen.topic  # many libraries number their ids
                    counts[program] += 1
                    examples[program] = seen
                yield

            for program, count in counts.most_common(MAX_TROUBLES):
                if count >= least:
                    example = examples[program]
                    producer = OneRecordProducer(
                        client_id=example.client_id,
                        principal=shortened(example.principal),
                        host=example.host,
                        topic=example.topic,
                        connections=count,
                    )
                    report.one_record_producers.append(producer)


def _find_flapping_groups(coordinator: GroupCoordinator, access: Access, report: ClientReport) -> Steps[None]:
    now_ms = coordinator.now_ms()
    found = []
    for group_id, history in coordinator.history.histories():
        shard = coordinator.shards.find(group_id) if history.is_flapping(now_ms) else None
        group = None if shard is None else shard.groups.get(group_id)
        if group is not None and group.group_type != "share" and access.sees(group=group_id):
            during_ms = now_ms - history.first_cycle_ms
            found.append(
                FlappingGroup(group_id=group_id, rounds=history.cycles, during_ms=during_ms, cause=history.last_cause)
            )
        yield
    report.flapping_groups = nsmallest(MAX_TROUBLES, found, lambda group: -group.rounds)
