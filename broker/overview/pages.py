"""The page for browsers: its static files, and the events that keep it up to date."""

from __future__ import annotations

import json
from collections import Counter
from importlib.resources import files
from typing import TYPE_CHECKING
from urllib.parse import parse_qs

from walrusmq.broker.overview.cluster_activity import ClusterActivity
from walrusmq.broker.overview.kafka_metrics import CONTENT_TYPE, KafkaMetrics
from walrusmq.broker.overview.lag import LagWatch
from walrusmq.broker.overview.last_records import LastRecords, may_read
from walrusmq.broker.overview.live_picture import LivePicture, client_address
from walrusmq.broker.server.http import HttpRequest, HttpResponse
from walrusmq.client.errors import ClientError
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.tasks import SharedWork

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.overview.own_activity import OwnActivity

MAX_VIEWERS = 16
"""The limit on open pages. Further ones get an error, so that probes and scrapes can still connect."""
MAX_WAITING = 16
"""The limit on clients waiting for one page. Some pages take seconds, and probes must still be able to connect."""
STATIC = {
    path: (files(__package__).joinpath("static", name).read_bytes(), f"{content_type}; charset=utf-8")
    for path, name, content_type in (
        ("/", "index.html", "text/html"),
        ("/overview.js", "overview.js", "text/javascript"),
        ("/overview.css", "overview.css", "text/css"),
        ("/cluster.js", "cluster.js", "text/javascript"),
        ("/strip.js", "strip.js", "text/javascript"),
        ("/elements.js", "elements.js", "text/javascript"),
    )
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


class OverviewPages:
    """Answers every path of the overview."""

    def __init__(self, node: Services, own: OwnActivity) -> None:
        self._node = node
        self._image = node.image

        def new_activity() -> ClusterActivity:
            return ClusterActivity(node.me, node.image, own, node.cluster.request)

        self._lag = LagWatch(node)
        self._picture = LivePicture(
            node.me,
            node.image,
            node.led.log_config,
            new_activity(),
            self._lag,
            node.slicer,
            lambda: node.proposer.log.leader,
        )
        self._scraped = new_activity()
        """Scrapes poll separately, because the picture tracks changes since its own last poll."""
        self._scrapes = SharedWork()
        self._last_records = LastRecords()
        self._waiting: Counter[str] = Counter()
        """How many clients wait for each page, by path."""

    async def answer(self, request: HttpRequest) -> HttpResponse:
        """The file or the stream that is asked for."""
        if self._waiting[request.path] >= MAX_WAITING:
            return _refused(503, f"{MAX_WAITING} clients are already waiting for this page. Try again later.")
        self._waiting[request.path] += 1
        try:
            return await self._answer(request)
        finally:
            self._waiting[request.path] -= 1

    async def _answer(self, request: HttpRequest) -> HttpResponse:
        if request.path == "/metrics/kafka":
            return await self._scrapes.outcome("/metrics/kafka", self._kafka_metrics)
        if request.path == "/live":
            return self._live()
        if request.path == "/records":
            return await self._records(request)
        body, content_type = STATIC[request.path]
        return HttpResponse(200, body, content_type, SECURITY_HEADERS)

    def _live(self) -> HttpResponse:
        if self._picture.viewers >= MAX_VIEWERS:
            return _refused(503, f"{MAX_VIEWERS} pages are already open. Close one, or open the page of another node.")
        return HttpResponse(200, b"", "text/event-stream", SECURITY_HEADERS, self._picture.events())

    async def _kafka_metrics(self) -> HttpResponse:
        await self._scraped.refresh()
        lags = await self._lag.measure(self._scraped)
        metrics = KafkaMetrics(self._image, self._scraped, lags, self._node.settings, self._node.led.log_config)
        return HttpResponse(200, await metrics.render(self._node.slicer), CONTENT_TYPE)

    async def _records(self, request: HttpRequest) -> HttpResponse:
        if not may_read(request):
            return _refused(403, "Records are only shown to a browser on the node's own machine.")
        name = parse_qs(request.query).get("topic", [""])[0]
        topic = self._image.topics_by_name.get(name)
        if topic is None:
            return _refused(404, f"There is no topic {name}.")
        try:
            records = await self._last_records.read(client_address(self._image, self._node.me.node_id), topic)
        except (ClientError, KafkaError, TimeoutError) as error:
            return _refused(503, str(error) or "Reading the records timed out.")
        return HttpResponse(200, json.dumps(records).encode(), "application/json", SECURITY_HEADERS)


def _refused(status: int, why: str) -> HttpResponse:
    return HttpResponse(status, f"{why}\n".encode(), headers=SECURITY_HEADERS)
