"""The pages on ``http.listen``: ``/metrics`` for Prometheus, ``/healthz`` and ``/readyz`` for supervisors."""

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.security.authorizer import UNRESTRICTED, Access
from walrusmq.broker.server.http import HttpRequest, HttpResponse, Page
from walrusmq.protocol.acls import Operation, ResourceType
from walrusmq.runtime.timing.time_slicer import TimeSlicer, preferred
from walrusmq.runtime.work.background import import_in_thread
from walrusmq.runtime.work.tasks import SharedWork

if TYPE_CHECKING:
    from walrusmq.metrics import Metrics
    from walrusmq.metrics.exporter import Exporter

EXPORTER_MODULE = "walrusmq.metrics.exporter"

type BeforeScrape = Callable[[], Awaitable[None]]
"""Updates the metrics that take more than one iteration of the event loop."""
type AccessOf = Callable[[str, str], Access]
"""Gives the permissions of a principal at an address."""
OPEN_PATHS = ("/healthz", "/readyz")
"""The health probes, which need no authentication."""


def endpoints(
    metrics: Metrics,
    unready: Callable[[], list[str]],
    warnings: Callable[[], list[str]],
    slicer: TimeSlicer,
    before_scrape: BeforeScrape | None = None,
    access_of: AccessOf | None = None,
) -> dict[str, Page]:
    """The pages of one node, by path.

    ``unready`` returns the reasons why the node isn't ready, one line each. ``warnings`` returns problems that need
    attention but don't stop clients.
    """
    return {
        "/metrics": MetricsPage(metrics, slicer, before_scrape, access_of),
        "/healthz": health,
        "/readyz": ReadyPage(unready, warnings),
    }


class MetricsPage:
    """Serves /metrics. The first scrape imports the exporter in a thread, since that takes tens of milliseconds.

    All requests in one iteration of the loop get the same text: many scrapers cost hardly more than one.
    """

    def __init__(
        self,
        metrics: Metrics,
        slicer: TimeSlicer,
        before_scrape: BeforeScrape | None = None,
        access_of: AccessOf | None = None,
    ) -> None:
        self._access_of = access_of
        self._before_scrape = before_scrape
        self._metrics = metrics
        self._exporter: Exporter | None = None
        self._scrapes = SharedWork()
        self._slicer = slicer

    async def __call__(self, request: HttpRequest) -> HttpResponse:
        accept = request.headers.get("accept", "")
        access = UNRESTRICTED if self._access_of is None else self._access_of(request.principal, request.peer)
        sees_names = request.sees_names
        with preferred():
            return await self._scrapes.outcome(
                (accept, access.identity, sees_names), lambda: self._scrape(accept, access, sees_names=sees_names)
            )

    async def _scrape(self, accept: str, access: Access, *, sees_names: bool) -> HttpResponse:
        exporter = self._exporter
        if exporter is None:
            await import_in_thread(EXPORTER_MODULE)
            from walrusmq.metrics.exporter import Exporter

            exporter = self._exporter = Exporter(self._metrics)
        if self._before_scrape is not None:
            await self._before_scrape()
        shown = None
        if access.identity is not None or not sees_names:
            sees_cluster = access.refusal(Operation.DESCRIBE, ResourceType.CLUSTER) is None
            shown = partial(_may_see, access if sees_names else None, sees_cluster)
        pieces, content_type = exporter.render(accept, shown)
        body = b"".join([piece async for piece in self._slicer.each(pieces)])
        return HttpResponse(200, body, content_type)


def _may_see(access: Access | None, sees_cluster: bool, labels: Mapping[str, str]) -> bool:
    """Whether a viewer may see a series. It needs DESCRIBE on the series' topic and group, or else on the cluster."""
    if "topic" not in labels:
        return sees_cluster
    return access is not None and access.sees(labels["topic"], labels.get("group"))


async def health(request: HttpRequest) -> HttpResponse:
    """200 whenever the event loop runs. A supervisor that gets no response may restart the node."""
    return HttpResponse(200, b"ok\n")


class ReadyPage:
    """200 when the node is ready, with any warnings after the first line; else 503 with the reasons."""

    def __init__(self, unready: Callable[[], list[str]], warnings: Callable[[], list[str]]) -> None:
        self._unready = unready
        self._warnings = warnings

    async def __call__(self, request: HttpRequest) -> HttpResponse:
        reasons = self._unready()
        if reasons:
            return HttpResponse(503, "".join(f"{reason}\n" for reason in reasons).encode())
        return HttpResponse(200, "".join(f"{line}\n" for line in ("ready", *self._warnings())).encode())
