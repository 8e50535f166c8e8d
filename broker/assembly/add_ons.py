"""Attaches a node's add-ons: the overview page with its record browser, and the schema registry.

No other part of the node imports them, or the client that they use. Their code is imported only when it is needed.
"""

from typing import TYPE_CHECKING, Any

from walrusmq.broker.handlers.context import OwnRegistry
from walrusmq.broker.on_demand import OnDemand
from walrusmq.broker.overview import PATHS
from walrusmq.broker.settings.sources import SettingError
from walrusmq.metrics.catalogue import REGISTRY_RESPONSES, REGISTRY_SIZE, REGISTRY_VERSIONS
from walrusmq.protocol.errors import CoordinatorNotAvailable
from walrusmq.runtime.work.background import import_in_thread

if TYPE_CHECKING:
    from collections.abc import Mapping
    from contextlib import AsyncExitStack

    from walrusmq.broker.cluster.peer_handlers import PeerHandler
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.monitoring.diagnostics import NodeDiagnostics
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.overview.pages import OverviewPages
    from walrusmq.broker.registry.coordinator import Registry
    from walrusmq.broker.registry.port import RegistryPort
    from walrusmq.broker.registry.shard import RegistryShard
    from walrusmq.broker.server.encryption import Encryption
    from walrusmq.broker.server.http import HttpRequest, HttpResponse, Page
    from walrusmq.runtime.network.address import Address


class Overview:
    """Owns the overview's pages, and loads them for the first request."""

    def __init__(self, services: Services, diagnostics: NodeDiagnostics, encryption: Encryption) -> None:
        self.pages: dict[str, Page] = dict.fromkeys(PATHS, self._answer)
        """What the HTTP port serves for the overview, by path."""
        self.loaded: OverviewPages | None = None
        self._services = services
        self._diagnostics = diagnostics
        self._encryption = encryption

    async def _answer(self, request: HttpRequest) -> HttpResponse:
        if self.loaded is None:
            reports = await self._diagnostics.load_reports()
            await import_in_thread("walrusmq.broker.overview.pages")
            from walrusmq.broker.overview.pages import OverviewPages

            # Another request may have loaded them meanwhile.
            self.loaded = self.loaded or OverviewPages(self._services, reports, self._encryption)
        return await self.loaded.answer(request)


class SchemaRegistry:
    """Owns the registry and its port.

    A node without the port may still lead the topic ``_schemas``. It then starts the registry when another node
    forwards a request.
    """

    def __init__(self, parts: NodeParts, services: Services, opened: AsyncExitStack) -> None:
        self.coordinator = OnDemand(self._start_coordinator)
        self.port: RegistryPort | None = None
        self.ids_before_reset: dict[str, int] = {}
        """The highest schema ids before the test kit deleted ``_schemas``. Clients may have cached them."""
        self._parts = parts
        self._services = services
        self._opened = opened

        services.cluster.register_handlers(self._peer_handlers)
        metrics = parts.metrics
        metrics.provide(REGISTRY_VERSIONS, lambda: sum(shard.version_count for shard in self.shards))
        metrics.provide(REGISTRY_SIZE, lambda: sum(shard.size_bytes for shard in self.shards))
        metrics.provide(
            REGISTRY_RESPONSES,
            lambda: {(str(status),): count for status, count in self.port.responses.items()} if self.port else {},
        )

    @property
    def shards(self) -> list[RegistryShard]:
        """The registry's in-memory state: a list of one shard if this node has loaded it, and otherwise empty."""
        coordinator = self.coordinator.started
        return [] if coordinator is None else coordinator.shards.loaded

    def check_extra(self) -> None:
        """Raise SettingError if the registry is turned on, but its libraries are missing."""
        if self._parts.settings.schema_registry:
            from walrusmq.schemas.formats import MissingExtra, require

            try:
                require()
            except MissingExtra as error:
                origin = self._parts.settings.origin("schema.registry")
                raise SettingError(f"schema.registry is on ({origin}), but {error}") from None

    async def open(self, address: Address) -> RegistryPort:
        """Listen, once the partitions are open. Raises OSError."""
        if self.port is None:
            from walrusmq.broker.registry.port import RegistryPort

            port = RegistryPort(self._parts, self._services, self.coordinator(), address)
            self._opened.push_async_callback(port.stop)
            await port.start()
            self.port = port
            self._services.registry = OwnRegistry(port.url, self.coordinator().read)
        return self.port

    def _start_coordinator(self) -> Registry:
        from walrusmq.broker.registry.coordinator import Registry

        self._services.led.reserve_schemas()
        coordinator = Registry(self._parts, self._services, self.ids_before_reset)
        coordinator.start()
        self._opened.push_async_callback(coordinator.stop)
        return coordinator

    async def _answer_peer(self, request: Any, _: object) -> Any:
        if not self._parts.lifecycle.is_serving:
            raise CoordinatorNotAvailable("the node is starting or stopping")
        return await self.coordinator().answer(request)

    def _peer_handlers(self) -> Mapping[type, PeerHandler]:
        from walrusmq.protocol.messages.internal.ask_registry import AskRegistryRequest

        return {AskRegistryRequest: self._answer_peer}
