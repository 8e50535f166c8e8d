"""Builds a node's probes and metrics, and serves them and the overview over HTTP. It also logs slow requests.

Each costly part is loaded on first use, so it costs nothing until a page is requested.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any

from walrusmq.broker.cluster.registration import command_address
from walrusmq.broker.monitoring import node_metrics
from walrusmq.broker.monitoring.catching_up import CatchingUp
from walrusmq.broker.monitoring.endpoints import OPEN_PATHS, endpoints
from walrusmq.broker.monitoring.load import LoadWatch
from walrusmq.broker.monitoring.node_metrics import ScrapeTotals
from walrusmq.broker.monitoring.readiness import Readiness, without_names
from walrusmq.broker.monitoring.share_metrics import ShareMetrics
from walrusmq.broker.overview import PATHS
from walrusmq.broker.security.host_guard import refuse_foreign_name
from walrusmq.broker.server.http import MAX_LOGGING_IN, HttpRequest, HttpResponse, HttpServer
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
from walrusmq.runtime.address import HostPort
from walrusmq.runtime.background import import_in_thread
from walrusmq.runtime.shell_commands import aim
from walrusmq.runtime.sockets import naming_setting
from walrusmq.runtime.tasks import aligned_delay_s

if TYPE_CHECKING:
    from walrusmq.broker.cluster.peer_handlers import PeerHandler
    from walrusmq.broker.gateway.listener import Gateway
    from walrusmq.broker.groups.coordinator import GroupCoordinator
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.object_store.assembly import ObjectStore
    from walrusmq.broker.overview.own_activity import OwnActivity
    from walrusmq.broker.overview.pages import OverviewPages
    from walrusmq.broker.partition_services import PartitionServices
    from walrusmq.broker.security.gateway_tokens import Client
    from walrusmq.broker.server.dispatcher import Dispatcher
    from walrusmq.broker.server.encryption import Encryption
    from walrusmq.broker.server.listener import Listener
    from walrusmq.broker.server.tracing import Tracer
    from walrusmq.broker.transactions.coordinator import TransactionCoordinator
    from walrusmq.protocol.messages.describe_cluster import ReportedWarning
    from walrusmq.protocol.messages.internal.describe_activity import NodeHealth
    from walrusmq.runtime.lifecycle import Lifecycle

#: The HTTP logins in progress are limited to ``max.open.files`` divided by this number.
FILES_PER_LOGIN = 8


class Monitoring:
    """Serves the HTTP port, and takes the measurements that its pages need."""

    def __init__(
        self,
        services: Services,
        lifecycle: Lifecycle,
        partitions: PartitionServices,
        listener: Listener,
        dispatcher: Dispatcher,
        *,
        coordinator: Callable[[], GroupCoordinator | None],
        transactions: Callable[[], TransactionCoordinator | None],
        gateway: Callable[[], Gateway | None],
        encryption: Encryption,
        object_store: ObjectStore | None,
    ) -> None:
        """``coordinator``, ``transactions`` and ``gateway`` return None while the node has none."""
        self._services = services
        self._lifecycle = lifecycle
        self._listener = listener
        self._dispatcher = dispatcher
        self._coordinator = coordinator
        self._transactions = transactions
        self._partitions = partitions
        self._encryption = encryption
        self._object_store = object_store

        self.catching_up = CatchingUp(
            services, lambda: partitions.loaded_repair is not None and partitions.loaded_repair.inventory.is_checking
        )
        self.readiness = Readiness(
            me=services.me,
            lifecycle=lifecycle,
            store=services.store,
            proposer=services.proposer,
            leases=partitions.leases,
            disk=services.disk,
            catching_up=self.catching_up,
            store_problems=services.store_problems,
            unopened=partitions.led.unopened,
        )
        self.loop_lag = LoopLag(aligned_delay_s)
        self.load = LoadWatch(listener, gateway, services.slicer)

        metrics = services.metrics
        node_metrics.provide_node_metrics(metrics, services.image, services.store, listener, self.loop_lag)
        node_metrics.provide_disk_metrics(metrics, services.disk)
        node_metrics.provide_gateway_metrics(metrics, gateway)
        node_metrics.provide_transport_metrics(metrics, services.cluster.counters)
        node_metrics.provide_cluster_metrics(metrics, services, coordinator)
        node_metrics.provide_follower_metrics(metrics, partitions.follower_backlogs)
        node_metrics.provide_tls_metrics(metrics, encryption)

        metrics.provide(CATCHING_UP, lambda: int(bool(self.catching_up.waits_for)))
        metrics.provide(STORE_FAILING, lambda: int(bool(services.store_problems())))
        metrics.provide(STORE_CACHE, lambda: 0 if object_store is None else object_store.cache.size_bytes)
        metrics.provide(STORE_SNAPSHOT_AGE, lambda: 0 if object_store is None else object_store.snapshots.age_s)
        metrics.provide(
            STORE_STALE_PARTITION_AGE, dict if object_store is None else object_store.snapshots.stale_ages_s
        )
        metrics.provide(STORE_SNAPSHOT_LATE, lambda: int(object_store is not None and object_store.snapshots.is_late))
        metrics.provide(STORE_UNSTORED_AGE, lambda: max(0, services.unstored_age_ms()) / 1000)
        metrics.provide(STORE_UNSTORED_LATE, lambda: int(object_store is not None and object_store.backlog.is_late))
        metrics.provide(OUTVOTED, lambda: int(bool(self.readiness.outvoted())))
        metrics.provide(REQUEST_WAIT, lambda: self.load.wait_s)
        metrics.provide(READY, lambda: int(not self.readiness.reasons()))

        services.cluster.register_handlers(lambda: self.own_activity.peer_handlers())
        services.cluster.register_handlers(self._client_handlers)

        self._gateway = gateway
        self._shares = ShareMetrics(services, coordinator)
        self._http: HttpServer | None = None
        self._health: HttpServer | None = None
        self._totals: ScrapeTotals | None = None
        self._overview: OverviewPages | None = None
        self._slow_request_ms = -1

    async def start(self) -> HostPort:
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
        pages |= dict.fromkeys(PATHS, self._overview_page)
        if settings.protection.is_on:
            from walrusmq.broker.security.page_guard import PageGuard

            guard = PageGuard(settings, self._lifecycle, services.logins, self._encryption.user_of)
            pages |= {path: partial(guard.answer, pages[path]) for path in pages.keys() - OPEN_PATHS}
        rules = None if services.logins is None else services.logins.rules
        self._http = HttpServer(
            (address.host, address.port),
            pages,
            partial(refuse_foreign_name, self._services.image),
            credentials=self._encryption.http,
            max_token_bytes=rules.max_frame_bytes if rules is not None and rules.tokens is not None else 0,
            max_logging_in=min(MAX_LOGGING_IN, settings.max_open_files // FILES_PER_LOGIN),
        )
        with naming_setting("http.listen", address):
            await self._http.start()
        if settings.health_listen is not None:
            probes = {path: pages[path] for path in OPEN_PATHS}
            self._health = HttpServer(settings.health_listen, probes, partial(refuse_foreign_name, services.image))
            with naming_setting("health.listen", settings.health_listen):
                await self._health.start()
        return self._http.address

    def _aim_commands(self, find_lines: Callable[[], list[str]]) -> list[str]:
        address = command_address(self._services.image, self._services.me.node_id)
        return [aim(line, ("-b", address) if address else ()) for line in find_lines()]

    async def stop(self) -> None:
        """Stop measuring, and close the ports."""
        self._services.audit_log.flush()
        if self._totals is not None:
            self._tracer.stop_sampling()
        for server in (self._http, self._health):
            if server is not None:
                await server.stop()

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
            transactions=self._transactions,
            unready=self.readiness.reasons,
            warnings=self.readiness.warnings,
            is_catching_up=lambda: bool(self.catching_up.waits_for),
            sealed=lambda: self._partitions.loaded_repair,
            health=self._own_health,
        )

    def _own_health(self) -> NodeHealth:
        from walrusmq.broker.monitoring.own_findings import Subject, own_health
        from walrusmq.protocol.messages.internal.describe_activity import NodeHealth

        if not self._lifecycle.is_serving:  # its parts may not be ready, and `readiness` says why
            return NodeHealth()

        subject = Subject(
            node_id=self._services.me.node_id,
            services=self._services,
            partitions=self._partitions,
            encryption=self._encryption,
            object_store=self._object_store,
            groups=self._coordinator(),
            transactions=self._transactions(),
            listeners=self._listeners(),
        )
        return own_health(subject)

    async def diagnose(self, user: Client, examined: list[int]) -> list[ReportedWarning]:
        """See `Services.diagnose`."""
        overview = await self._loaded_overview()
        return await overview.diagnose(user, examined)

    async def describe_clients(self, request: Any) -> Any:
        """Answer a DescribeClients request for this node."""
        from walrusmq.broker.monitoring.clients import Clients

        return await Clients(self._services, self._listeners(), self._coordinator(), self.load).describe(request)

    def _listeners(self) -> list[Listener]:
        return [self._listener, *filter(None, [self._gateway()])]

    def _client_handlers(self) -> dict[type, PeerHandler]:
        from walrusmq.protocol.messages.internal.describe_clients import DescribeClientsRequest

        return {DescribeClientsRequest: lambda request, _: self.describe_clients(request)}

    @cached_property
    def _tracer(self) -> Tracer:
        from walrusmq.broker.server.tracing import Tracer

        return Tracer(self._listener, self._dispatcher, self._services.store.counters.synced_s)

    async def _before_scrape(self) -> None:
        """Start the costly measurements on the first scrape, so that a node that is never scraped avoids them."""
        if self._lifecycle.is_stopping:
            return
        if self._totals is None:
            self._totals = ScrapeTotals(self._services, self._coordinator, self._transactions)
            self._tracer.start_sampling()
        await self._shares.refresh()
        await self._services.slicer.run(self._totals.refresh())

    async def _overview_page(self, request: HttpRequest) -> HttpResponse:
        overview = await self._loaded_overview()
        return await overview.answer(request)

    async def _loaded_overview(self) -> OverviewPages:
        if self._overview is None:
            await import_in_thread("walrusmq.broker.overview.pages")
            from walrusmq.broker.overview.pages import OverviewPages

            self._overview = self._overview or OverviewPages(self._services, self.own_activity, self._encryption)
        return self._overview
