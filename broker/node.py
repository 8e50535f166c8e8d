"""A node: one data folder, its listeners, and everything in between. One process can run several.

``walrusmq serve``, the test kit and programs that embed a broker all use `Node`. Its life has three stages:

1. The constructor builds the components, from the disk up to the ports. Each gets only those that were built before
   it. A lower one that must call a higher one has a hook, which is set when that exists. Parts that a node may never
   need are behind an `OnDemand`.
2. `Node.start` opens the data folder and the metadata log, registers with the cluster, opens the partitions, and
   only then accepts clients. Each step pushes its own cleanup onto one exit stack. ``assembly/startup`` has the
   steps that read the folder.
3. `Node.drain` and `Node.stop` run ``stopping/sequence``, which ends by unwinding that stack. Components therefore stop
   in the reverse order of their start, and a failed start closes exactly what it had opened.

The *image* is this node's in-memory copy of the cluster's metadata, built by applying the metadata log.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable
from typing import TYPE_CHECKING

from walrusmq.broker.assembly import logins, port_security
from walrusmq.broker.assembly.add_ons import Overview, SchemaRegistry
from walrusmq.broker.assembly.client_ports import ClientPorts
from walrusmq.broker.assembly.cluster_settings import SettingsLog, adopt_settings
from walrusmq.broker.assembly.components import build_object_store, build_parts, build_services, build_store
from walrusmq.broker.assembly.coordinators import Coordinators
from walrusmq.broker.assembly.startup import Startup
from walrusmq.broker.bucket_interface import Bucket
from walrusmq.broker.cluster.cluster import Cluster
from walrusmq.broker.cluster.errors import RemovedFromCluster
from walrusmq.broker.cluster.runs import NodeRun
from walrusmq.broker.handlers.cluster_view.failover_waits import FailoverWaits
from walrusmq.broker.metadata.acls import ChangeAcls
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import ALL_NODES, ResourceType, RestoreTopic, SetConfigs
from walrusmq.broker.metadata.image import ImageReplaced
from walrusmq.broker.metadata.quotas import SetQuotas
from walrusmq.broker.metadata.users import DeleteCredential, SetCredentials
from walrusmq.broker.monitoring.monitoring import Monitoring
from walrusmq.broker.node_parts import ServingCallbacks
from walrusmq.broker.partition_services import PartitionServices
from walrusmq.broker.security.denials import new_authorizer
from walrusmq.broker.server.dispatcher import NewRoute
from walrusmq.broker.server.handling import Route
from walrusmq.broker.settings.listeners import GATEWAY
from walrusmq.broker.settings.node_settings import Settings
from walrusmq.broker.settings.sources import SettingError
from walrusmq.broker.stopping.sequence import Stop
from walrusmq.consensus.metadata_log import MetadataLog
from walrusmq.protocol.messages.describe_cluster import PortSecurity
from walrusmq.runtime.disk.files import Files, OsFiles
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.timing.clocks import Clock, SystemClock
from walrusmq.runtime.timing.waits import DeadlineTimer
from walrusmq.segments.restarts.verdict import FolderVerdict

if TYPE_CHECKING:
    from walrusmq.broker.gateway.listener import Gateway
    from walrusmq.broker.groups.coordinator import GroupCoordinator

logger = logging.getLogger("walrusmq.node")


class Node:
    """A broker in the running event loop: ``async with Node(settings) as node``, or ``start`` and ``stop``.

    ``Settings.load`` takes settings by their dotted names, as text, numbers, booleans, paths or lists, and raises
    SettingError for an invalid one. It ignores the environment and settings files unless you pass them:
    ``environ=os.environ``, ``file="walrus.toml"``.

    Give ``bootstrap_servers`` to clients. ``listen_address`` and ``http_address`` are ``(host, port)`` pairs, and
    ``addresses`` has all listeners by name. The ``asyncio.Event`` ``has_failed`` is set on a fatal error, and
    ``failure`` says why. Call `stop` then. A node starts only once, so create a new one for the same folder.

    It logs below the logger ``walrusmq``, and also runs on uvloop and with ``asyncio.eager_task_factory``.

    Args:
        settings: The node's settings, from `Settings.load`. The node works on a copy.
        files: The file system. Tests pass one that injects disk faults.
        clock: The source of wall-clock and monotonic time. The default is the system's clock.
        new_route: Builds the route (codecs and handler) of one version of an API. Tests use it to inject faults.
        bucket: An object store to use instead of connecting to ``remote.storage.url``, which must still be set.
        clients_now_ms: A second clock against which record timestamps are accepted, for tests that freeze time.
    """

    def __init__(
        self,
        settings: Settings,
        *,
        files: Files | None = None,
        clock: Clock | None = None,
        new_route: NewRoute = Route,
        bucket: Bucket | None = None,
        clients_now_ms: Callable[[], int] | None = None,
    ) -> None:
        self.files: Files = files if files is not None else OsFiles()
        self._parts = parts = build_parts(settings, self.files, clock if clock is not None else SystemClock())
        self.store = store = build_store(parts, clients_now_ms)
        self._deadline_timer = DeadlineTimer(parts.clock.monotonic)
        #: The cleanup of everything that has been started so far.
        self._opened = opened = contextlib.AsyncExitStack()
        opened.callback(self._deadline_timer.stop)

        run = NodeRun(store)
        serving = ServingCallbacks(self._withdraw, self._removal_confirmed, self._reject_clients)
        self.cluster = cluster = Cluster(parts, run, serving)
        failovers = FailoverWaits(parts.image, cluster.is_connected, parts.slicer, parts.clock.monotonic)
        self.partitions = partitions = PartitionServices(parts, store, cluster, failovers.is_under_way)
        self._startup = Startup(parts, self.files, store, run, cluster, partitions, opened)
        self._settings_log = SettingsLog(parts)

        deadlines = self._deadline_timer.deadlines
        authorizer = new_authorizer(parts.settings, parts.image, parts.metrics, parts.clock)
        self._coordinators = coordinators = Coordinators(parts, partitions.led, cluster, deadlines, authorizer, opened)
        store.appends.tickets = lambda: coordinators.transaction_peers().tickets
        self.object_store = build_object_store(parts, store, partitions, cluster, coordinators, bucket)
        self.services = services = build_services(
            parts, store, cluster, failovers, partitions, coordinators, deadlines, authorizer
        )

        self.registry = SchemaRegistry(parts, services, opened)
        self._ports = ports = ClientPorts(services, parts.encryption, new_route)
        self.monitoring = Monitoring(parts, services, partitions, ports, self.object_store, self._describe_ports)
        services.reads = ports.reads
        services.diagnostics = self.monitoring.diagnostics
        self.overview = Overview(services, self.monitoring.diagnostics, parts.encryption)

        self._stop = Stop(
            parts,
            store=store,
            cluster=cluster,
            partitions=partitions,
            object_store=self.object_store,
            coordinators=coordinators,
            ports=ports,
            fetches=services.fetches,
            opened=opened,
        )

        # Short names for the parts that the node's owners use.
        self.settings = parts.settings
        self.me = parts.me
        self.clock = parts.clock
        self.awake = parts.awake
        self.slicer = parts.slicer
        self.lifecycle = parts.lifecycle
        self.metrics = parts.metrics
        self.image = parts.image
        self.proposer = parts.proposer
        self.encryption = parts.encryption
        self.disk = parts.disk
        self.deadlines = deadlines
        self.led = partitions.led
        self.rollovers = partitions.rollovers
        self.listener = ports.listener

        #: The address of the main listener, and those of all listeners by name.
        self.listen_address: tuple[str, int] = ("", 0)
        self.addresses: dict[str, tuple[str, int]] = {}
        self.http_address: tuple[str, int] = ("", 0)
        #: None without the setting ``gateway.listen``.
        self.gateway_address: tuple[str, int] | None = None

        #: Whether `stop` has returned while the disk still blocks the shutdown.
        self.is_stuck = False
        self._was_started = False

    async def __aenter__(self) -> Node:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    @property
    def log(self) -> MetadataLog:
        """The metadata log. It exists only after `start` has read the node's identity, which Raft needs."""
        return self.proposer.log

    @property
    def gateway(self) -> Gateway | None:
        """None without the setting ``gateway.listen``."""
        return self._ports.gateway

    @property
    def bootstrap_servers(self) -> str:
        """The address to give to clients: ``host:port``."""
        return str(Address(*self.listen_address))

    async def start(self) -> None:
        """Open the data folder, recover what is in it, register, and serve.

        Raises OSError if an address can't be listened on, SettingError for bad TLS files, DataFolderError if the
        folder can't be used, and RuntimeError if the node has been started before.
        """
        if self._was_started:
            raise RuntimeError("a node starts only once: create a new Node with the same settings")
        self._was_started = True
        try:
            await self._start()
        except BaseException:
            await self.stop()
            raise

    async def _start(self) -> None:
        await self._check_settings()
        startup = self._startup
        await startup.open_folder(self.object_store)

        self.image.subscribe(self._follow_access)
        verdict = await startup.open_logs(self._stop.close_metadata_log)
        self.apply_changed_settings()
        await startup.check_backup(verdict)
        self._settings_log.follow()
        self.image.subscribe(self._follow_settings)

        await self._bind_ports()
        await startup.register({port.key: port.address for port in self.listener.ports})
        self.apply_changed_settings()  # before anything can delete: the cluster's values now count this node
        self._settings_log.start()
        await startup.create_users_and_topics()

        await self._open_partitions(verdict)
        await self._accept_clients()

    async def _check_settings(self) -> None:
        """Load certificates and keys. This comes first, so that a mistake in them leaves the data folder untouched."""
        settings = self.settings
        for level, line in settings.notes:
            logger.log(level, "%s", line)
        if settings.previous_cluster_secret is not None and settings.cluster_secret is None:
            raise SettingError("previous.cluster.secret is set, so set cluster.secret to the new secret")

        self.registry.check_extra()
        self.encryption.start()
        self._opened.push_async_callback(self.encryption.stop)
        await logins.start_logins(settings, self.services.logins, self._opened)

    async def _bind_ports(self) -> None:
        """Bind the ports before the node registers, because the registration publishes their real numbers.

        Clients aren't accepted yet. The HTTP port answers from here on, so probes can watch a slow start.
        """
        settings = self.settings
        self._opened.push_async_callback(self._stop.close_ports)
        self.addresses = self._ports.bind()
        self.listen_address = self.listener.ports[0].address

        if settings.gateway_listen is not None:
            self.gateway_address = self._ports.bind_gateway(settings.gateway_listen)

        self._opened.push_async_callback(self.monitoring.stop)
        self.http_address = await self.monitoring.start(self.overview.pages)

    async def _open_partitions(self, verdict: FolderVerdict) -> None:
        """Recover the partitions, and then start the components that read them or keep their state in topics."""
        settings = self.settings
        await self.partitions.open(verdict, self._startup.folder, self._opened)
        self.partitions.follow_image()
        if self.object_store is not None:
            self.object_store.start()
            self._opened.push_async_callback(self.object_store.stop)

        self._coordinators.start()
        if settings.schema_registry and settings.schema_registry_listen is not None:
            await self.registry.open(settings.schema_registry_listen)

        self.partitions.start_background_work(self._opened)
        await self.partitions.note_log_ends(self._opened)

    async def _accept_clients(self) -> None:
        """Start serving. This comes last, so that no client's request finds a component that hasn't started."""
        settings = self.settings
        self.monitoring.loop_lag.start()
        self._opened.callback(self.monitoring.loop_lag.stop)
        self.monitoring.load.start()
        self._opened.push_async_callback(self.monitoring.load.stop)

        for listener in self._ports.listeners:
            await listener.accept()
        self.monitoring.catching_up.start()
        self._opened.push_async_callback(self.monitoring.catching_up.stop)

        port_security.report_open_ports(
            [port for port in self._describe_ports() if port.name != settings.hosts_listener]
        )
        logins.report_lockout(settings, self.image)
        self.lifecycle.is_serving = True

    async def drain(self) -> None:
        """Before `stop`, move this node's work to the others, while it still serves.

        If the whole cluster stops, make its last upload instead. This takes at most `extra_stop_s`.
        """
        await self._stop.prepare()

    @property
    def extra_stop_s(self) -> float:
        """How much longer than three seconds it may take to `drain` and `stop`."""
        return self._stop.budget.extra_s

    async def stop(self) -> None:
        """Stop accepting requests, finish those in progress, sync, and close everything, within three seconds.

        Storing the last records in an object store may take a few seconds more.
        If the disk doesn't answer in time, this returns with ``is_stuck`` set, and the data folder stays locked until
        the disk answers. To wait longer, call `stop` again. Nothing acknowledged is lost: the next start checks the
        logs.
        """
        self.is_stuck = not await self._stop.shut_down()

    @property
    def has_unstored_data(self) -> bool:
        """Whether the last upload of its stop was incomplete, so that the object store lacks something."""
        last_upload = self._stop.last_upload.started
        return last_upload is not None and last_upload.is_incomplete

    async def kill(self) -> None:
        """Stop like a killed process: send no responses, and notify no other node.

        The files end up as after a clean shutdown, unless the injected ``files`` now refuse writes.
        """
        self.lifecycle.is_killed = True
        self._ports.abort()
        await self.stop()

    @property
    def node_id(self) -> int:
        """The id of this node, or -1 until the node has started."""
        return self.me.node_id

    @property
    def cluster_id(self) -> str:
        """The id of the cluster that it belongs to; empty until it has started."""
        return self.me.cluster_id

    @property
    def internal_address(self) -> tuple[str, int] | None:
        """The address for other nodes. None until it is listening."""
        return self.cluster.internal_address

    @property
    def is_stopping(self) -> bool:
        """Whether `stop` has been called."""
        return self.lifecycle.is_shutting_down

    @property
    def failure(self) -> BaseException | None:
        """The fatal error, if any: the node can't apply the metadata log, or was removed from the cluster."""
        return self.lifecycle.failure

    @property
    def has_failed(self) -> asyncio.Event:
        """Set on a fatal error. The node's owner must then stop it."""
        return self.lifecycle.has_failed

    def _withdraw(self) -> None:
        """Stop serving clients, because this node was removed. It still votes in Raft until `_removal_confirmed`."""
        if self.lifecycle.is_serving:
            logger.warning("%s", RemovedFromCluster(self.node_id))
            self._stop.withdraw()

    def disconnect_without_lease(self) -> None:
        """Disconnect all clients if the lease has expired, so that they look for the new leaders.

        A watchdog thread calls this while the disk blocks the event loop.
        """
        if not self.store.resources.lease.is_valid:
            for listener in self._ports.listeners:
                listener.disconnect_all()

    def _reject_clients(self, is_aside: bool) -> None:
        for listener in self._ports.listeners:
            listener.reject_all(is_aside)

    def _removal_confirmed(self) -> None:
        """Signal that the node is no longer a member, so that its owner stops it."""
        error = RemovedFromCluster(self.node_id)
        if self.lifecycle.is_serving:
            logger.warning("%s", error)
        self.lifecycle.fail(error)

    def apply_changed_settings(self) -> None:
        """Apply the cluster-wide and per-node settings from the image."""
        adopt_settings(self.settings, self.image, self.node_id)
        self._settings_log.update()
        self._ports.follow_settings()
        if self.services.logins is not None:
            self.services.logins.rules = logins.login_rules(self.settings)
        self.store.forget_producers_after(self.settings.producer_id_expiration_ms)
        self.monitoring.log_slower_than(self.settings.slow_request_ms)

    @property
    def coordinator(self) -> GroupCoordinator:
        """The group coordinator. It starts with the node if there have been groups, and otherwise on first use."""
        return self.services.groups()

    def _describe_ports(self) -> list[PortSecurity]:
        others = {
            GATEWAY: self.gateway_address,
            port_security.HTTP: self.http_address,
            port_security.INTERNAL: self.internal_address,
            port_security.REGISTRY: None if self.registry.port is None else self.registry.port.address,
        }
        between_nodes = self.encryption.between_nodes
        return port_security.describe_ports(
            self.settings,
            {**self.addresses, **others},
            needs_secret=self.cluster.cluster_secret.is_required,
            needs_node_tls=between_nodes is not None and not between_nodes.allows_plaintext,
        )

    def _follow_settings(self, change: MetadataChange) -> None:
        command = change.command
        is_for_me = (
            isinstance(command, SetConfigs)
            and command.resource_type == ResourceType.BROKER
            and command.name in (ALL_NODES, str(self.me.node_id))
        )
        if is_for_me or change.affects_everything:
            self.apply_changed_settings()

    def _follow_access(self, change: MetadataChange) -> None:
        """Apply the ACLs, quotas and users that a command or a snapshot has changed."""
        command = change.command
        if isinstance(command, ImageReplaced):
            if self.services.logins is not None:
                self.services.logins.revoke_removed()
            self._ports.follow_rules(has_new_quotas=True)
        elif isinstance(command, ChangeAcls | SetQuotas | RestoreTopic):  # under a new name, an id has other rules
            self._ports.follow_rules(has_new_quotas=isinstance(command, SetQuotas))
        elif isinstance(command, DeleteCredential | SetCredentials) and self.services.logins is not None:
            self.services.logins.revoke_removed(command.name)
