"""Builds a node's probes and metrics, and serves them and the add-ons' pages over HTTP. It also logs slow requests.

Each costly part is loaded on first use, so it costs nothing until a page is requested.
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.cluster.registration import command_address
from walrusmq.broker.monitoring import node_metrics
from walrusmq.broker.monitoring.catching_up import CatchingUp
from walrusmq.broker.monitoring.diagnostics import NodeDiagnostics, Ports
from walrusmq.broker.monitoring.endpoints import OPEN_PATHS, endpoints
from walrusmq.broker.monitoring.load import LoadWatch
from walrusmq.broker.monitoring.node_metrics import ScrapeTotals
from walrusmq.broker.monitoring.readiness import Readiness, without_names
from walrusmq.broker.monitoring.share_metrics import ShareMetrics
from walrusmq.broker.on_demand import OnDemand
from walrusmq.broker.security.host_guard import admit, public_names
from walrusmq.broker.server.http import MAX_LOGGING_IN, HttpServer, Page
from walrusmq.metrics import LoopLag
from walrusmq.metrics.catalogue import (
    CATCHING_UP,
    OUTVOTED,
    READY,
    REQUEST_WAIT,
    STORE_CACHE,
    STORE_FAILING,
    STORE_SNAPSHOT_AGE,
    STORE_SNAPSHOT_LATE,
    STORE_STALE_PARTITION_AGE,
    STORE_UNSTORED_AGE,
    STORE_UNSTORED_LATE,
)
from walrusmq.runtime.network.address import HostPort
from walrusmq.runtime.network.sockets import naming_setting
from walrusmq.runtime.text.shell_commands import aim
from walrusmq.runtime.work.tasks import aligned_delay_s

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.object_store.assembly import ObjectStore
    from walrusmq.broker.partition_services import PartitionServices
    from walrusmq.broker.server.tracing import Tracer
    from walrusmq.protocol.messages.describe_cluster import PortSecurity

#: The HTTP logins in progress are limited to ``max.open.files`` divided by this number.
FILES_PER_LOGIN = 8


class Monitoring:
    """Serves the HTTP port, and takes the measurements that its pages need."""

    def __init__(
        self,
        parts: NodeParts,
        services: Services,
        partitions: PartitionServices,
        ports: Ports,
        object_store: ObjectStore | None,
        describe_ports: Callable[[], list[PortSecurity]],
    ) -> None:
        self._services = services
        self._lifecycle = parts.lifecycle
        self._encryption = parts.encryption
        self._ports = ports

        repair = partitions.repair
        self.catching_up = CatchingUp(
            services, lambda: repair.started is not None and repair.started.inventory.is_checking
        )
        self.readiness = Readiness(parts, services.store, partitions, object_store, self.catching_up)
        self.loop_lag = LoopLag(aligned_delay_s)
        self.load = LoadWatch(ports.listener, lambda: ports.gateway, services.slicer)
        self.diagnostics = NodeDiagnostics(
            parts=parts,
            services=services,
            partitions=partitions,
            ports=ports,
            object_store=object_store,
            readiness=self.readiness,
            load=self.load,
            describe_ports=describe_ports,
        )

        self._provide_metrics(partitions)
        self._provide_store_metrics(object_store)
        self._shares = ShareMetrics(services)
        self._totals = OnDemand(self._start_totals)
        self._tracer = OnDemand(self._new_tracer)

        self._http: HttpServer | None = None
        self._health: HttpServer | None = None
        self._slow_request_ms = -1

    def _provide_metrics(self, partitions: PartitionServices) -> None:
        services = self._services
        metrics = services.metrics
        node_metrics.provide_node_metrics(metrics, services.image, services.store, self._ports.listener, self.loop_lag)
        node_metrics.provide_disk_metrics(metrics, services.disk)
        node_metrics.provide_gateway_metrics(metrics, lambda: self._ports.gateway)
        node_metrics.provide_transport_metrics(metrics, services.cluster.counters)
        node_metrics.provide_cluster_metrics(metrics, services)
        node_metrics.provide_follower_metrics(metrics, partitions.follower_backlogs)
        node_metrics.provide_tls_metrics(metrics, self._encryption)

        metrics.provide(CATCHING_UP, lambda: int(self.readiness.is_catching_up()))
        metrics.provide(OUTVOTED, lambda: int(bool(self.readiness.describe_outvoted())))
        metrics.provide(REQUEST_WAIT, lambda: self.load.wait_s)
        metrics.provide(READY, lambda: int(not self.readiness.reasons()))

    def _provide_store_metrics(self, store: ObjectStore | None) -> None:
        provide = self._services.metrics.provide
        provide(STORE_FAILING, lambda: int(bool(self.readiness.store_problems())))
        provide(STORE_CACHE, lambda: 0 if store is None else store.cache.size_bytes)
        provide(STORE_SNAPSHOT_AGE, lambda: 0 if store is None else store.snapshots.age_s)
        provide(STORE_STALE_PARTITION_AGE, dict if store is None else store.snapshots.stale_ages_s)
        provide(STORE_SNAPSHOT_LATE, lambda: int(store is not None and store.snapshots.is_late))
        provide(STORE_UNSTORED_AGE, lambda: max(0, self.diagnostics.unstored_age_ms()) / 1000)
        provide(STORE_UNSTORED_LATE, lambda: int(store is not None and store.backlog.is_late))

    async def start(self, more_pages: Mapping[str, Page]) -> HostPort:
        """Listen on ``http.listen``, and return the address with its real port. Raises OSError."""
        settings = self._services.settings
        address = settings.http_listen
        unready = partial(self._aim_commands, self.readiness.unready)
        warnings = partial(self._aim_commands, self.readiness.warnings)
        if settings.protection.is_on:
            unready = partial(without_names, unready, "not ready")
            warnings = partial(without_names, warnings, "warning")
        services = self._services
        pages = endpoints(services.metrics, unready, warnings, services.slicer, self._before_scrape, services.access_of)
        pages |= more_pages
        if settings.protection.is_on:
            from walrusmq.broker.security.page_guard import PageGuard

            guard = PageGuard(settings, self._lifecycle, services.logins, self._encryption.user_of)
            pages |= {path: partial(guard.answer, pages[path]) for path in pages.keys() - OPEN_PATHS}
        rules = None if services.logins is None else services.logins.rules
        host_guard = partial(admit, services.image, public_names(settings))
        self._http = HttpServer(
            (address.host, address.port),
            pages,
            host_guard,
            credentials=self._encryption.for_http(address),
            max_token_bytes=rules.max_frame_bytes if rules is not None and rules.tokens is not None else 0,
            max_logging_in=min(MAX_LOGGING_IN, settings.max_open_files // FILES_PER_LOGIN),
        )
        with naming_setting("http.listen", address):
            await self._http.start()
        if settings.health_listen is not None:
            probes = {path: pages[path] for path in OPEN_PATHS}
            self._health = HttpServer(settings.health_listen, probes, host_guard)
            with naming_setting("health.listen", settings.health_listen):
                await self._health.start()

        self.diagnostics.ends.start()
        return self._http.address

    def _aim_commands(self, find_lines: Callable[[], list[str]]) -> list[str]:
        address = command_address(self._services.image, self._services.me.node_id)
        return [aim(line, ("-b", address) if address else ()) for line in find_lines()]

    async def stop(self) -> None:
        """Stop measuring, and close the ports."""
        self._services.audit_log.flush()
        await self.diagnostics.ends.stop()
        if self._totals.started is not None:
            self._tracer().stop_sampling()
        for server in (self._http, self._health):
            if server is not None:
                await server.stop()

    def log_slower_than(self, slow_request_ms: int) -> None:
        """Apply the setting ``slow.request.ms``."""
        if slow_request_ms != self._slow_request_ms:
            self._slow_request_ms = slow_request_ms
            self._tracer().log_slower_than(slow_request_ms)

    def _new_tracer(self) -> Tracer:
        from walrusmq.broker.server.tracing import Tracer

        return Tracer(self._ports.listener, self._ports.dispatcher, self._services.store.counters.synced_s)

    def _start_totals(self) -> ScrapeTotals:
        totals = ScrapeTotals(self._services)
        self._tracer().start_sampling()
        return totals

    async def _before_scrape(self) -> None:
        """Start the costly measurements on the first scrape, so that a node that is never scraped avoids them."""
        if self._lifecycle.is_shutting_down:
            return

        totals = self._totals()
        await self._shares.refresh()
        await self._services.slicer.run(totals.refresh())
