"""Reports this node's clients to ``walrusmq clients`` and the page, and the evidence against some to ``doctor``."""

from collections import Counter
from collections.abc import Iterable
from heapq import nlargest, nsmallest
from itertools import chain, islice
from typing import TYPE_CHECKING

from walrusmq.broker.monitoring.load import LoadWatch
from walrusmq.broker.monitoring.unmoved_offsets import find_fully_spread, find_read_rates, find_unmoved_offsets
from walrusmq.broker.server.client_activity import OneRecordConnection
from walrusmq.protocol.acls import Operation, ResourceType
from walrusmq.protocol.messages.clients import (
    UNMOVED_MS,
    BusyClient,
    ClientConnection,
    ClientQuery,
    ClientReport,
    FlappingGroup,
    NodeLoad,
    OneRecordProducer,
    WrittenTopic,
)
from walrusmq.protocol.messages.internal.describe_clients import DescribeClientsRequest, DescribeClientsResponse
from walrusmq.runtime.limits.log_budget import shortened
from walrusmq.runtime.timing.time_slicer import Steps, batches

if TYPE_CHECKING:
    from walrusmq.broker.groups.coordinator import GroupCoordinator
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.monitoring.load import LoadWatch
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

MAX_NAMED = 3
MIN_SHARE = 0.1
"""A client or topic is named only if it has this share of the busiest one's load."""
MAX_TOPICS_OF_CONNECTION = 20
BYTES_PER_REQUEST = 10_000
"""For the ranking, this many bytes count as one more request."""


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


def describe_load(watch: LoadWatch, image: ClusterImage, access: Access) -> Steps[NodeLoad]:
    """Requests aren't counted by topic, so a connection's topics share its load equally."""
    clients: dict[tuple[str, str], BusyClient] = {}
    topics: Counter[str] = Counter()

    for connection in watch.connections():
        yield
        rates = watch.rates(connection)
        if not rates.requests:
            continue

        program = (connection.client_id, connection.client_host)
        client = clients.setdefault(program, BusyClient(client_id=connection.client_id, host=connection.client_host))
        client.requests_per_s += rates.requests
        client.bytes_per_s += rates.received_bytes + rates.sent_bytes
        client.writes |= bool(connection.activity.writes)
        client.lacks_idempotence |= any(not writing.is_idempotent for writing in connection.activity.writes.values())

        names = _topics(connection, image)
        for name in filter(access.sees, names):
            topics[name] += _cost(rates.requests, rates.received_bytes + rates.sent_bytes) // len(names)

    costs = {program: _cost(client.requests_per_s, client.bytes_per_s) for program, client in clients.items()}
    return NodeLoad(
        wait_ms=round(watch.wait_s * 1000),
        cpu_share=watch.cpu_share,
        requests_per_s=sum(client.requests_per_s for client in clients.values()),
        clients=[clients[program] for program in _busiest(costs)],
        topics=_busiest(topics),
    )


def _topics(connection: Connection, image: ClusterImage) -> list[str]:
    keys = islice(chain(connection.activity.writes, connection.activity.reads), MAX_TOPICS_OF_CONNECTION)
    return [topic.name for topic in map(image.topic, keys) if topic is not None]


def _cost(requests: float, size_bytes: float) -> int:
    return round(requests * BYTES_PER_REQUEST + size_bytes)


def _busiest[K](costs: dict[K, int]) -> list[K]:
    ranked = nlargest(MAX_NAMED, costs, key=lambda key: costs[key])
    return [key for key in ranked if costs[key] >= MIN_SHARE * costs[ranked[0]]]
