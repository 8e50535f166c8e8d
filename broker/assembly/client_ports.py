"""A node's ports for Kafka clients: its listeners and its gateway, which get the same limits and rules."""

from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.handlers import HANDLER_MODULES, SLOW_IMPORTS
from walrusmq.broker.handlers.context import Context, Services
from walrusmq.broker.handlers.guards.routes import checked_route
from walrusmq.broker.monitoring.node_metrics import new_metrics
from walrusmq.broker.on_demand import OnDemand
from walrusmq.broker.server.dispatcher import Dispatcher, NewRoute
from walrusmq.broker.server.encryption import Encryption
from walrusmq.broker.server.listener import Listener
from walrusmq.broker.server.request_memory import ConnectionLimits
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.listeners import GATEWAY
from walrusmq.broker.settings.value_types import AddressLimits
from walrusmq.runtime.limits.process import room_for_buffers, room_for_connections
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.network.sockets import IPV6_LOOPBACK, IPV6_WILDCARD, is_wildcard, naming_setting

if TYPE_CHECKING:
    from walrusmq.broker.forwarding.read_forwarder import ReadForwarder
    from walrusmq.broker.gateway.listener import Gateway
    from walrusmq.broker.server.connection import Connection


class ClientPorts:
    """Owns the `Listener` that serves all named listeners, its dispatcher, and the gateway: a second `Listener`."""

    def __init__(self, services: Services, encryption: Encryption, new_route: NewRoute) -> None:
        self._services = services
        self._settings = services.settings
        self._encryption = encryption

        self.dispatcher = Dispatcher(
            modules=HANDLER_MODULES,
            new_context=partial(Context, services),
            clock=services.clock,
            metrics=services.metrics,
            slicer=services.slicer,
            new_route=partial(checked_route, services, new_route),
            slow_imports=SLOW_IMPORTS,
        )
        self.listener = Listener(
            dispatcher=self.dispatcher,
            limits=_limits(self._settings),
            max_frame_bytes=self._settings.socket_request_max_bytes,
            clock=services.clock,
            metrics=services.metrics,
            slicer=services.slicer,
            awake=services.awake,
            logins=services.logins,
            refused=services.refused_clients,
            on_closed=self._forget_reads,
        )
        self.gateway: Gateway | None = None
        self.reads = OnDemand(self._start_reads)

    @property
    def listeners(self) -> list[Listener]:
        """The listener, and the gateway once it is bound."""
        return [self.listener] if self.gateway is None else [self.listener, self.gateway]

    def bind(self) -> dict[str, tuple[str, int]]:
        """Open the named listeners, and return their addresses, the main one first. Raises OSError."""
        addresses = {}
        on_ipv6 = {spec.address.port for spec in self._settings.client_listeners if ":" in spec.address.host} - {0}
        for spec in self._settings.client_listeners:
            with naming_setting(spec.setting, spec.address):
                port = self._encryption.port(spec.name, spec.protocol, spec.key)
                twin = None if spec.address.port in on_ipv6 else self._twin_of(spec.setting, spec.address)
                addresses[spec.name] = self.listener.bind(port, spec.address, twin=twin)

        self._settings.real_ports = {name: port for name, (_, port) in addresses.items()}
        return addresses

    def bind_gateway(self, address: Address) -> tuple[str, int]:
        """Open the gateway, and return its address. Raises OSError."""
        from walrusmq.broker.gateway.listener import Gateway

        ports = self.listener.ports
        self.gateway = Gateway(self._services, ports, self._encryption, _limits(self._settings), new_metrics())
        port = self._encryption.port(GATEWAY, self._settings.gateway_protocol, ports[0].key)
        with naming_setting("gateway.listen", address):
            return self.gateway.bind(port, address, twin=self._twin_of("gateway.listen", address))

    def _twin_of(self, setting: str, address: Address) -> str:
        """The IPv6 address on which a port listens too.

        In Kafka's ``listeners``, 0.0.0.0 includes all IPv6 addresses. In our own settings, only an omitted host does.
        """
        is_for_both = setting == "listeners" or setting in self._settings.without_host
        return IPV6_WILDCARD if is_for_both and is_wildcard(address) else IPV6_LOOPBACK

    def _start_reads(self) -> ReadForwarder:
        from walrusmq.broker.forwarding.read_forwarder import ReadForwarder

        reads = ReadForwarder(self._services, self.listener.ports, self._encryption, _limits(self._settings))
        reads.start()
        return reads

    def _forget_reads(self, connection: Connection) -> None:
        if self.reads.started is not None:
            self.reads.started.forget(connection)

    async def stop_forwarding(self) -> None:
        """Close the connections on which this node forwards its clients' reads to other nodes."""
        if self.reads.started is not None:
            await self.reads.started.stop()

    def follow_settings(self) -> None:
        """Apply limits that were changed at run time."""
        for listener in self.listeners:
            listener.change_limits(_limits(self._settings))
        if self.reads.started is not None:
            self.reads.started.change_limits(_limits(self._settings))

    def follow_rules(self, *, has_new_quotas: bool) -> None:
        """Apply changed ACLs and quotas to the open connections."""
        self.dispatcher.forget_routes()
        if self.gateway is not None:
            self.gateway.handling.forget_routes()
        for listener in self.listeners:
            for connection in listener.connections:
                # Drop the fast path, which skips ACLs and quotas. Keep it until the client has logged in, because after
                # SaslHandshake v0 the fast path is what reads the SASL messages.
                if connection.login is None or connection.login.has_logged_in:
                    connection.fast_path = None
                if has_new_quotas:
                    connection.unmute()

    def abort(self) -> None:
        """Stop accepting, and close all connections without sending their buffered responses."""
        for listener in self.listeners:
            listener.stop_accepting()
            for connection in list(listener.connections):
                connection.abort()


def buffered_bytes(settings: Settings) -> int:
    """The memory limit for buffers: ``max.buffered.bytes``. Its default is reduced to fit the container."""
    requested = settings.max_buffered_bytes
    return requested if settings.is_given("max.buffered.bytes") else room_for_buffers(requested)


def _limits(settings: Settings) -> ConnectionLimits:
    return ConnectionLimits(
        connections=settings.max_connections,
        connections_for_files=room_for_connections(settings.max_open_files),
        connections_per_address=settings.max_connections_per_ip,
        connections_by_address=AddressLimits.by_address(settings.max_connections_per_ip_overrides),
        idle_ms=settings.connections_max_idle_ms,
        unanswered_requests=settings.max_unanswered_requests,
        unanswered_bytes=settings.max_unanswered_bytes,
        buffered_bytes=buffered_bytes(settings),
    )
