"""A node's HTTP port: probes, metrics and the overview. It also switches on the slow-request log.

Each part is loaded on first use, so it costs nothing until somebody looks.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property, partial
from typing import TYPE_CHECKING

from walrusmq.broker.monitoring.endpoints import endpoints, import_in_thread
from walrusmq.broker.monitoring.host_guard import refuse_foreign_name
from walrusmq.broker.monitoring.node_metrics import Census
from walrusmq.broker.overview import PATHS
from walrusmq.broker.server.http import HttpRequest, HttpResponse, HttpServer
from walrusmq.runtime.address import HostPort
from walrusmq.runtime.sockets import naming_setting

if TYPE_CHECKING:
    from walrusmq.broker.groups.coordinator import GroupCoordinator
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.monitoring.readiness import Readiness
    from walrusmq.broker.overview.own_activity import OwnActivity
    from walrusmq.broker.overview.pages import OverviewPages
    from walrusmq.broker.server.dispatcher import Dispatcher
    from walrusmq.broker.server.listener import Listener
    from walrusmq.broker.server.tracing import Tracer
    from walrusmq.runtime.life import Life


class HttpPort:
    """Serves the HTTP port, and takes the measurements that its pages need."""

    def __init__(
        self,
        services: Services,
        life: Life,
        listener: Listener,
        dispatcher: Dispatcher,
        readiness: Readiness,
        coordinator: Callable[[], GroupCoordinator | None],
    ) -> None:
        self._services = services
        self._life = life
        self._listener = listener
        self._dispatcher = dispatcher
        self._coordinator = coordinator
        self._readiness = readiness
        self._http: HttpServer | None = None
        self._census: Census | None = None
        self._overview: OverviewPages | None = None
        self._slow_request_ms = -1

    async def start(self) -> HostPort:
        """Listen on ``http.listen``, and return the address with its real port. Raises OSError."""
        address = self._services.settings.http_listen
        pages = endpoints(
            self._services.metrics,
            self._readiness.reasons,
            self._readiness.warnings,
            self._services.slicer,
            self._before_scrape,
        )
        pages |= dict.fromkeys(PATHS, self._overview_page)
        self._http = HttpServer((address.host, address.port), pages, partial(refuse_foreign_name, self._services.image))
        with naming_setting("http.listen", address):
            await self._http.start()
        return self._http.address

    async def stop(self) -> None:
        """Stop measuring, and close the port."""
        if self._census is not None:
            self._tracer.stop_sampling()
        if self._http is not None:
            await self._http.stop()

    def log_slower_than(self, slow_request_ms: int) -> None:
        """Apply the setting ``slow.request.ms``."""
        if slow_request_ms != self._slow_request_ms:
            self._slow_request_ms = slow_request_ms
            self._tracer.log_slower_than(slow_request_ms)

    @cached_property
    def own_activity(self) -> OwnActivity:
        """This node's part of the overview, which other nodes ask for too."""
        from walrusmq.broker.overview.own_activity import OwnActivity

        return OwnActivity(
            self._services,
            self._listener,
            coordinator=self._coordinator,
            unready=self._readiness.reasons,
            warnings=self._readiness.warnings,
        )

    @cached_property
    def _tracer(self) -> Tracer:
        from walrusmq.broker.server.tracing import Tracer

        return Tracer(self._listener, self._dispatcher, self._services.store.counters.synced_s)

    async def _before_scrape(self) -> None:
        """Start the costly measurements on the first scrape, so that a node that is never scraped avoids them."""
        if self._life.is_stopping:
            return
        if self._census is None:
            self._census = Census(self._services, self._coordinator)
            self._tracer.start_sampling()
        await self._services.slicer.run(self._census.take())

    async def _overview_page(self, request: HttpRequest) -> HttpResponse:
        if self._overview is None:
            await import_in_thread("walrusmq.broker.overview.pages")
            from walrusmq.broker.overview.pages import OverviewPages

            self._overview = self._overview or OverviewPages(self._services, self.own_activity)
        return await self._overview.answer(request)
