"""Serves the overview page: its static files, its stream of live events, and its queries for records and clients."""

import asyncio
import json
import math
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable, Container
from contextlib import aclosing
from importlib.resources import files
from typing import TYPE_CHECKING

from walrusmq.broker.activity.cluster_activity import ClusterActivity
from walrusmq.broker.activity.kafka_metrics import CONTENT_TYPE, KafkaMetrics
from walrusmq.broker.cluster.registration import command_address
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.overview import FILES
from walrusmq.broker.overview.live_picture import LivePicture
from walrusmq.broker.overview.page_commands import commands_about
from walrusmq.broker.overview.segment_map import Json
from walrusmq.broker.record_browser.record_pages import RecordPageRequest
from walrusmq.broker.record_browser.record_query import BadQuery, RecordQuery, may_read, parameters, wanted_versions
from walrusmq.broker.record_browser.viewers_client import CLIENT_ID, Viewer, ViewersThread, is_unanswered
from walrusmq.broker.security.authorizer import Access
from walrusmq.broker.security.gateway_tokens import Client
from walrusmq.broker.security.host_guard import is_own_name
from walrusmq.broker.security.meters import CONSUMER_BYTE_RATE, find_quota
from walrusmq.broker.server.http import HttpRequest, HttpResponse
from walrusmq.client.admin.admin import Admin
from walrusmq.client.errors import BrokerError, ClientError, ConnectError
from walrusmq.findings.lags import Lag
from walrusmq.protocol.acls import USER_PREFIX, Operation, ResourceType
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.describe_cluster import UNKNOWN
from walrusmq.runtime.network.address import is_loopback
from walrusmq.runtime.timing.time_slicer import preferred
from walrusmq.runtime.work.background import import_in_thread
from walrusmq.runtime.work.tasks import SharedWork

if TYPE_CHECKING:
    from walrusmq.broker.diagnosis.reports import ClusterReports
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.record_browser.viewers_registry import ViewersRegistry
    from walrusmq.broker.server.encryption import Encryption

MAX_VIEWERS = 16
"""The limit on open pages. Further ones get an error, so that probes and scrapes can still connect."""
MAX_WAITING = 16
"""The limit on clients waiting for one page. Some pages take seconds, and probes must still be able to connect."""
MAX_PAUSE_S = 20.0
"""The longest that a quota delays a response. If the pause is longer, further requests are refused until it ends."""
CONTENT_TYPES = {"html": "text/html", "css": "text/css", "js": "text/javascript"}
STATIC = {
    path: (
        files(__package__).joinpath("static", name).read_bytes(),
        f"{CONTENT_TYPES[name.rpartition('.')[2]]}; charset=utf-8",
    )
    for path, name in FILES.items()
}
"""Body and content type by path."""
SECURITY_HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; base-uri 'none';"
        " form-action 'none'; frame-ancestors 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Resource-Policy": "same-origin",
}
STREAM_HEADERS = SECURITY_HEADERS | {"X-Accel-Buffering": "no"}
"""Without that header, nginx holds events back until its buffer is full."""
MAX_MEMBERS = 1_000
"""The limit on the group members that are listed. Further members are only counted."""
MAX_PRODUCERS = 200
"""The limit on the producers of a topic that are listed. Those that have been idle the longest are only counted."""


class OverviewPages:
    """Answers every path of the overview."""

    def __init__(self, node: Services, reports: ClusterReports, encryption: Encryption) -> None:
        self._node = node
        self._image = node.image
        self._own = reports.own
        self._encryption = encryption

        self._lag = reports.lag
        self._pictures: dict[object, LivePicture] = {}
        """The live cluster views, by their viewers' identity. Unused ones are dropped when a new one is created."""

        self._scraped = ClusterActivity(node, reports.own, include_health=False)
        """Scrapes poll the nodes separately, because a `LivePicture` relies on the changes since its own last poll."""
        self._scrapes = SharedWork()

        self._reading = ViewersThread()
        self._describing = ViewersThread()
        self._listing_schemas = ViewersThread()
        """Schemas have their own thread, so that a registry that hangs doesn't hold up the other pages."""
        self._registry: ViewersRegistry | None = None

        self._waiting: Counter[str] = Counter()
        """How many clients wait for each page, by path."""

    async def answer(self, request: HttpRequest) -> HttpResponse:
        """The file or the stream that is asked for."""
        if self._waiting[request.path] >= MAX_WAITING:
            return _build_refusal(503, f"{MAX_WAITING} clients are already waiting for this page. Try again later.")
        self._waiting[request.path] += 1
        try:
            return await self._answer(request)
        finally:
            self._waiting[request.path] -= 1

    async def _answer(self, request: HttpRequest) -> HttpResponse:
        access = self._node.access_of(request.principal, request.peer)
        if request.path == "/metrics/kafka":
            return await self._scrapes.outcome(access.identity, lambda: self._kafka_metrics(access))
        if request.path == "/live":
            return self._live(request, access)
        if request.path == "/commands":
            address = command_address(self._image, self._node.me.node_id, is_remote=_is_remote(request))
            commands = commands_about(parameters(request.query), address)
            return HttpResponse(200, json.dumps(commands).encode(), "application/json", SECURITY_HEADERS)

        try:
            if request.path in ("/records", "/browse", "/schemas"):
                return await self._records(request, access)
            if request.path == "/members":
                return await self._members(request, access)
            if request.path == "/producers":
                return await self._producers(request, access)
            if request.path == "/settings":
                return await self._settings(request, access)
        except BadQuery as error:
            return _build_refusal(400, f"{error}.")

        body, content_type = STATIC[request.path]
        return HttpResponse(200, body, content_type, SECURITY_HEADERS)

    def _live(self, request: HttpRequest, access: Access) -> HttpResponse:
        if sum(picture.viewers for picture in self._pictures.values()) >= MAX_VIEWERS:
            return _build_refusal(
                503, f"{MAX_VIEWERS} pages are already open. Close one, or open the page of another node."
            )
        return HttpResponse(200, b"", "text/event-stream", STREAM_HEADERS, self._events(request, access))

    async def _events(self, request: HttpRequest, access: Access) -> AsyncGenerator[bytes]:
        """Viewers with the same permissions share a picture. Those on other machines get other commands."""
        is_remote = _is_remote(request)
        picture = self._pictures.get((access.identity, is_remote))
        if picture is None:
            self._pictures = {identity: picture for identity, picture in self._pictures.items() if picture.viewers}
            activity = ClusterActivity(self._node, self._own, include_health=True)
            user = Client(request.principal, request.peer)
            picture = LivePicture(self._node, activity, self._lag, user, is_remote=is_remote)
            self._pictures[access.identity, is_remote] = picture

        async with aclosing(picture.events()) as events:
            async for event in events:
                yield event

    async def _measure(self) -> list[Lag]:
        await self._scraped.refresh()
        return await self._lag.measure(self._scraped)

    async def _kafka_metrics(self, access: Access) -> HttpResponse:
        node = self._node
        with preferred():
            lags = await self._scrapes.outcome(Lag, self._measure)
            metrics = KafkaMetrics(
                node.me.cluster_id, self._image, self._scraped, lags, node.settings, node.led.log_config, access
            )
            return HttpResponse(200, await metrics.render(node.slicer, node.clock.now_ms()), CONTENT_TYPE)

    async def _records(self, request: HttpRequest, access: Access) -> HttpResponse:
        is_local = may_read(request) and is_own_name(request.host, self._image)  # a proxy needn't add a header
        if not (self._node.settings.has_logins or request.certificate or is_local):
            return _build_refusal(403, "Records are only shown to a browser on the node's own machine.")

        given = parameters(request.query)
        name = given.get("topic", "")
        if error := access.refusal(Operation.READ, ResourceType.TOPIC, name):
            return _build_refusal(403, f"{error}.")

        topic = self._image.topics_by_name.get(name)
        if topic is None:
            return self._refuse_missing_topic(name)

        if request.path == "/schemas":
            return await self._schemas(request, name, wanted_versions(given))

        is_last = request.path == "/records"
        query = RecordQuery.of({} if is_last else given, len(topic.partitions))
        registry = await self._schema_registry() if query.decodes else None
        browsing = RecordPageRequest(
            self._image, topic, query, None if registry is None else registry.decoder(request, access)
        )
        await self._node.slicer.run(browsing.prepare())

        work = browsing.last_records if is_last else browsing.page
        return await self._within_quota(request, lambda: self._as_viewer(request, self._reading, work))

    def _refuse_missing_topic(self, name: str) -> HttpResponse:
        if self._node.proposer.controller_id == UNKNOWN:  # the other nodes may have created it
            why = f"Whether there is a topic {name} can't be known now, since this node reaches no controller."
            return _build_refusal(503, why)
        return _build_refusal(404, f"There is no topic {name}.")

    async def _schema_registry(self) -> ViewersRegistry | None:
        if self._node.settings.schema_registry_url is None and self._node.registry is None:
            return None
        if self._registry is None:
            await import_in_thread("walrusmq.broker.record_browser.viewers_registry")
            from walrusmq.broker.record_browser.viewers_registry import ViewersRegistry

            self._registry = self._registry or ViewersRegistry(self._node)
        return self._registry

    async def _schemas(self, request: HttpRequest, topic: str, wanted: dict[str, int | None]) -> HttpResponse:
        if (registry := await self._schema_registry()) is None:
            return HttpResponse(200, b'{"subjects": [], "problem": null}', "application/json", SECURITY_HEADERS)
        return await self._as_viewer(request, self._listing_schemas, lambda _: registry.schemas(request, topic, wanted))

    async def _within_quota(self, request: HttpRequest, read: Callable[[], Awaitable[HttpResponse]]) -> HttpResponse:
        """Apply the viewer's fetch quota. The Kafka port doesn't, because it treats the page's client as a gateway."""
        node = self._node
        user = request.principal.removeprefix(USER_PREFIX)
        quota = find_quota(node.image.quotas, CONSUMER_BYTE_RATE, user, CLIENT_ID)
        if quota is None or not node.knows_clients:
            return await read()
        if (pause_s := node.meters.pause_s(quota, node.clock.monotonic())) > 0:
            return _build_refusal(429, f"The quota consumer_byte_rate is used up. Try again in {math.ceil(pause_s)} s.")
        response = await read()
        pause_s = node.meters.charge(quota, len(response.body), node.clock.monotonic())
        node.metrics.throttled_seconds[CONSUMER_BYTE_RATE,] += pause_s
        await asyncio.sleep(min(pause_s, MAX_PAUSE_S))
        return response

    async def _members(self, request: HttpRequest, access: Access) -> HttpResponse:
        name = parameters(request.query).get("group", "")
        if error := access.refusal(Operation.DESCRIBE, ResourceType.GROUP, name):
            return _build_refusal(403, f"{error}.")
        if OFFSETS_TOPIC not in self._image.topics_by_name:  # asking for a coordinator would create it
            return _build_refusal(404, f"There is no group {name}.")

        topics = self._node.slicer.each(list(self._image.topics_by_name))
        seen = {topic async for topic in topics if access.sees(topic)}
        return await self._as_viewer(request, self._describing, lambda admin: members_of(admin, name, seen))

    async def _producers(self, request: HttpRequest, access: Access) -> HttpResponse:
        name = parameters(request.query).get("topic", "")
        if not access.sees(name):
            return _build_refusal(403, "You may not describe this topic.")
        if name not in self._image.topics_by_name:
            return self._refuse_missing_topic(name)
        if not access.sees():  # many viewers lack this right, and the page asks without being told to
            refusal = {"producers": [], "producerCount": 0, "problem": "This needs the right to describe the cluster."}
            return HttpResponse(200, json.dumps(refusal).encode(), "application/json", SECURITY_HEADERS)
        return await self._as_viewer(request, self._describing, lambda admin: producers_of(admin, name))

    async def _settings(self, request: HttpRequest, access: Access) -> HttpResponse:
        name = parameters(request.query).get("topic", "")
        if not access.sees(name):
            return _build_refusal(403, "You may not describe this topic.")
        if name not in self._image.topics_by_name:
            return self._refuse_missing_topic(name)

        # Many viewers lack this right, and the page asks without being told to.
        if not access.allows(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, name):
            refusal = {"settings": [], "problem": "This needs the right to describe the topic's settings."}
            return HttpResponse(200, json.dumps(refusal).encode(), "application/json", SECURITY_HEADERS)

        return await self._as_viewer(request, self._describing, lambda admin: settings_of(admin, name))

    async def _as_viewer(
        self, request: HttpRequest, thread: ViewersThread, work: Callable[[Admin], Awaitable[object]]
    ) -> HttpResponse:
        async def as_json(admin: Admin) -> bytes:
            # Unlike ``dumps``, this gives up the GIL between the pieces.
            return "".join(json.JSONEncoder().iterencode(await work(admin))).encode()

        try:
            viewer = Viewer(self._node, self._encryption, Client(request.principal, request.peer))
            body = await thread.run(viewer, as_json)
        except (ClientError, KafkaError, TimeoutError) as error:
            if isinstance(error, ConnectError) and error.address and is_unanswered(error):
                return _build_refusal(503, f"The node at {error.address} doesn't answer.")
            is_missing = isinstance(error, BrokerError) and error.code == ErrorCode.GROUP_ID_NOT_FOUND
            return _build_refusal(404 if is_missing else 503, str(error) or "The cluster took too long to answer.")
        return HttpResponse(200, body, "application/json", SECURITY_HEADERS)


def _is_remote(request: HttpRequest) -> bool:
    """The peer's address can't tell: a container sees its own host as another machine."""
    return bool(request.host) and not is_loopback(request.host)


def _build_refusal(status: int, why: str) -> HttpResponse:
    return HttpResponse(status, f"{why}\n".encode(), headers=SECURITY_HEADERS)


async def members_of(admin: Admin, group: str, topics: Container[str]) -> Json:
    """Describe a group. Only partitions of these ``topics`` are named. Raises a ClientError."""
    described = await admin.describe_group(group)

    members = []
    members_in_order = sorted(described.members, key=lambda member: (member.client_id, member.member_id))
    for member in members_in_order[:MAX_MEMBERS]:
        partitions: dict[str, list[int]] = {}
        for topic, index in sorted(member.partitions):
            if topic in topics:
                partitions.setdefault(topic, []).append(index)
        members.append(
            {
                "id": member.member_id,
                "instance": member.instance_id,
                "client": member.client_id,
                "host": member.host.removeprefix("/"),
                "partitions": partitions,
            }
        )

    rebalances = [
        {
            "timeMs": rebalance.time_ms,
            "reason": rebalance.reason,
            "host": rebalance.host,
            "members": rebalance.members,
            "client": None if rebalance.member_id is None else rebalance.client_id,
        }
        for rebalance in await admin.list_rebalances(group)
    ]

    return {
        "coordinator": described.coordinator,
        "memberCount": len(described.members),
        "members": members,
        "rebalances": rebalances,
    }


async def producers_of(admin: Admin, topic: str) -> Json:
    """List who writes to a topic. A producer's connections to several nodes make one entry. Raises a ClientError."""
    found: dict[tuple[object, ...], Json] = {}
    for client in sorted(await admin.list_clients(topic=topic), key=lambda client: client.idle_ms):
        for _, acks, is_idempotent, is_transactional in (write for write in client.writes if write.topic == topic):
            producer: Json = {
                "client": client.client_id,
                "host": client.address.rpartition(":")[0].strip("[]"),
                "user": client.user,
                "library": client.library and f"{client.library} {client.version}",
                "acks": acks,
                "isIdempotent": is_idempotent,
                "isTransactional": is_transactional,
            }
            entry = found.setdefault(tuple(producer.values()), producer | {"idleMs": client.idle_ms, "connections": 0})
            entry["connections"] += 1

    listed = sorted(list(found.values())[:MAX_PRODUCERS], key=lambda entry: (entry["client"], entry["host"]))
    return {"producers": listed, "producerCount": len(found), "problem": None}


async def settings_of(admin: Admin, topic: str) -> Json:
    """List a topic's settings by name. Raises a ClientError."""
    configs = await admin.describe_configs(topic)
    settings = [
        {"name": name, "value": config.value, "isDefault": config.is_default}
        for name, config in sorted(configs.items())
    ]
    return {"settings": settings, "problem": None}
