"""A node: one data folder, its listeners, and everything in between. One process can run several.

``walrusmq serve``, the test kit and programs that embed a broker all use `Node`. Its life has three stages:

1. The constructor builds the components, from the disk up to the ports. The disk and the store have hooks, which
   their users set. Where two components need each other, the first gets a function that finds the second later.
2. `Node.start` opens the data folder and the metadata log, registers with the cluster, opens the partitions, and
   only then accepts clients. Each step pushes its own cleanup onto one exit stack. ``assembly/startup`` has the
   steps that read the folder.
3. `Node.stop` finishes the requests in progress, and unwinds that stack. Components therefore stop in the reverse
   order of their start, and a failed start closes exactly what it had opened.

The *image* is this node's in-memory copy of the cluster's metadata, built by applying the metadata log.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import logging
import os
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.assembly import logins, port_security
from walrusmq.broker.assembly.client_ports import ClientPorts, buffered_bytes
from walrusmq.broker.assembly.coordinators import Coordinators
from walrusmq.broker.assembly.schema_registry import SchemaRegistry
from walrusmq.broker.assembly.startup import Startup
from walrusmq.broker.cluster.cluster import Cluster
from walrusmq.broker.cluster.errors import RemovedFromCluster
from walrusmq.broker.cluster.runs import NodeRun
from walrusmq.broker.data_folder import NodeIdentity
from walrusmq.broker.handlers import HANDLER_MODULES, SLOW_IMPORTS
from walrusmq.broker.handlers.cluster_view.failover_waits import FailoverWaits
from walrusmq.broker.handlers.context import Context, OnDemand, Services
from walrusmq.broker.handlers.guards.routes import checked_route
from walrusmq.broker.metadata.acls import ChangeAcls
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import ALL_NODES, ResourceType, SetConfigs
from walrusmq.broker.metadata.image import ClusterImage, ImageReplaced
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.metadata.quotas import SetQuotas
from walrusmq.broker.metadata.users import DeleteCredential, SetCredentials
from walrusmq.broker.monitoring.monitoring import Monitoring
from walrusmq.broker.monitoring.node_metrics import (
    new_metrics,
)
from walrusmq.broker.node_parts import ClusterCallbacks, NodeParts
from walrusmq.broker.partition_services import PartitionServices
from walrusmq.broker.partitions.leases import Leases
from walrusmq.broker.partitions.partition_sizes import led_segments, total_replica_size
from walrusmq.broker.security.denials import new_authorizer
from walrusmq.broker.server.dispatcher import Dispatcher, NewRoute
from walrusmq.broker.server.encryption import Encryption
from walrusmq.broker.server.handling import Route
from walrusmq.broker.settings.listeners import GATEWAY
from walrusmq.consensus.metadata_log import MetadataLog
from walrusmq.protocol.messages.describe_cluster import PortSecurity
from walrusmq.runtime.address import Address
from walrusmq.runtime.awake_clock import AwakeClock
from walrusmq.runtime.clock import Clock, SystemClock
from walrusmq.runtime.disk_health import DiskHealth
from walrusmq.runtime.files import Files, OsFiles
from walrusmq.runtime.lifecycle import Lifecycle
from walrusmq.runtime.time_slicer import TimeSlicer
from walrusmq.runtime.waits import DEADLINE_GRAIN_S, Deadlines
from walrusmq.segments.restarts.folder_use import TOPICS_FOLDER
from walrusmq.segments.restarts.verdict import FolderVerdict
from walrusmq.segments.store import SegmentStore

if TYPE_CHECKING:
    from collections.abc import Callable

    from walrusmq.broker.gateway.listener import Gateway
    from walrusmq.broker.groups.coordinator import GroupCoordinator
    from walrusmq.broker.object_store.assembly import ObjectStore
    from walrusmq.broker.object_store.bucket import Bucket
    from walrusmq.broker.settings.node_settings import Settings

logger = logging.getLogger("walrusmq.node")

#: The time limit for a shutdown, whatever clients, the cluster and the disk do. The waits below leave part of it for
#: the disk.
MAX_STOP_S = 2.7
#: After this fraction of `MAX_STOP_S`, a shutdown syncs no more segment files. Their records are safe in the journal.
STOP_SYNCS_FRACTION = 0.7
#: How long a shutdown waits for requests in progress, and for their responses to be sent.
STOP_GRACE_S = 1.0
#: How long a shutdown waits for pending rollovers to reach the metadata log. The next start finishes any that remain.
ROLLOVERS_GRACE_S = 0.4
#: How long a shutdown tries to notify the other nodes, which needs a majority.
LEAVE_TIMEOUT_S = 0.8


class Node:
    """A broker in the running event loop: ``async with Node(settings) as node``, or ``start`` and ``stop``.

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
        #: A copy, because run-time changes modify it.
        self.settings = copy.copy(settings)
        settings = self.settings
        self.clock: Clock = clock if clock is not None else SystemClock()
        #: The clock for the timeouts of peers and clients. It doesn't count time in which this process was paused.
        self.awake = AwakeClock(self.clock.monotonic)
        self.files: Files = files if files is not None else OsFiles()

        #: A placeholder until the data folder is open. It is filled in place, because the components share it.
        self.me = NodeIdentity(-1, "")
        self.image = ClusterImage()
        self.lifecycle = Lifecycle()
        self.slicer = TimeSlicer(self.clock.monotonic)
        # A cycle: the cluster proposes commands, and whoever proposes one may wait for the cluster to apply it.
        self.proposer = Proposer(self.image, self.slicer, lambda: self.cluster.others_have_applied())

        #: The address of the main listener, and those of all listeners by name.
        self.listen_address: tuple[str, int] = ("", 0)
        self.addresses: dict[str, tuple[str, int]] = {}
        self.encryption = Encryption(settings)
        self.http_address: tuple[str, int] = ("", 0)
        #: None without the setting ``gateway.listen``.
        self.gateway_address: tuple[str, int] | None = None
        #: Whether `stop` has returned while the disk still blocks the shutdown.
        self.is_stuck = False
        self.deadlines = Deadlines(when_needed=self._watch_deadlines)

        folder = os.path.abspath(settings.data_dir)
        self.disk = DiskHealth(self.files, folder, (TOPICS_FOLDER, "metadata"), lambda: settings.disk_timeout_ms / 1000)
        self.store = SegmentStore(
            folder,
            self.disk.files,
            self.clock,
            max_open_files=settings.max_open_files,
            fsync_interval_ms=settings.fsync_interval_ms,
            slicer=self.slicer,
            paused_s=self.awake.paused_s,
        )
        self.store.resources.clients_now_ms = clients_now_ms
        self.disk.on_recovery = self.store.resources.refused_writes.clear
        self.store.appends.limit_memory(buffered_bytes(settings))

        self.metrics = new_metrics()
        self._parts = parts = NodeParts(
            me=self.me,
            settings=settings,
            clock=self.clock,
            slicer=self.slicer,
            lifecycle=self.lifecycle,
            metrics=self.metrics,
            image=self.image,
            proposer=self.proposer,
            encryption=self.encryption,
            disk=self.disk,
            awake=self.awake,
        )

        run = NodeRun(self.store)
        leases = Leases(self.me, self.image, self.store.resources.lease, self.metrics, self.lifecycle)
        # A cycle: replication sends batches through the cluster, and the cluster hands it those that arrive.
        callbacks = ClusterCallbacks(
            total_replica_size=partial(total_replica_size, self.image, self.store, self.slicer),
            led_segments=partial(led_segments, self.store, self.slicer),
            balance_progress=lambda: self.partitions.balance_progress,
            live_until=leases.lasts_until,
            withdraw=self._withdraw,
            removal_confirmed=self._removal_confirmed,
            reject_clients=self._reject_clients,
            stream_handler=lambda: self.partitions.replication.streamed,
        )
        self.cluster: Cluster = Cluster(parts, run, callbacks)

        waits = FailoverWaits(self.image, self.cluster.is_connected, self.slicer, self.clock.monotonic)
        self.partitions = partitions = PartitionServices(parts, self.store, self.cluster, leases, waits.is_under_way)
        self.led = partitions.led
        self.rollovers = partitions.rollovers

        self.object_store: ObjectStore | None = None
        if settings.remote_storage_url is not None:
            from walrusmq.broker.object_store import assembly

            self.object_store = assembly.ObjectStore(parts, self.store, partitions, folder, bucket)

        #: The cleanup of everything that has been started so far.
        self._opened = contextlib.AsyncExitStack()
        self._startup = Startup(
            parts=parts,
            files=self.files,
            store=self.store,
            run=run,
            cluster=self.cluster,
            partitions=partitions,
            opened=self._opened,
        )
        # A cycle: handlers reach the coordinators through the services, and the coordinators use the services too.
        self._coordinators = coordinators = Coordinators(parts, lambda: self.services, self._opened)
        self.store.appends.tickets = lambda: coordinators.transaction_peers().tickets

        self.services = Services(
            me=self.me,
            settings=self.settings,
            clock=self.clock,
            awake=self.awake,
            metrics=self.metrics,
            image=self.image,
            proposer=self.proposer,
            store=self.store,
            disk=self.disk,
            led=self.led,
            followed=lambda: partitions.replication.followed,
            appends=self.store.appends,
            deadlines=self.deadlines,
            slicer=self.slicer,
            authorizer=new_authorizer(settings, self.image, self.metrics, self.clock),
            cluster=self.cluster,
            failovers=waits,
            requested_rollovers=partitions.requested_rollovers,
            groups=coordinators.groups,
            transactions=coordinators.transactions,
            transaction_peers=coordinators.transaction_peers,
            share_store=coordinators.share_store,
            shares=OnDemand(coordinators.start_deliveries),
            # A cycle: the ports serve the handlers, and a handler forwards reads with the ports' addresses and limits.
            reads=lambda: self._ports.reads(),
            logins=logins.new_logins(settings, self.image, self.metrics),
            port_security=self._describe_ports,
            store_problems=lambda: self.object_store.health.problems() if self.object_store else partitions.lacks_store,
            unstored_age_ms=lambda: int(self.object_store.backlog.age_s * 1000) if self.object_store else -1,
            # A cycle: monitoring watches the handlers, and one of them reports what monitoring has seen.
            own_problems=lambda: self.monitoring.readiness.for_doctor(partitions),
            describe_clients=lambda request: self.monitoring.describe_clients(request),
            diagnose=lambda user, examined: self.monitoring.diagnose(user, examined),
            count_set_aside=lambda: self.monitoring.readiness.count_set_aside(),
        )

        self.cluster.register_handlers(coordinators.peer_handlers)
        self.registry = SchemaRegistry(parts, self.services, self._opened)
        self.cluster.register_handlers(self.services.gateway_tokens.peer_handlers)

        new_route = partial(checked_route, self.services, new_route)
        self._dispatcher = Dispatcher(
            modules=HANDLER_MODULES,
            new_context=partial(Context, self.services),
            clock=self.clock,
            metrics=self.metrics,
            slicer=self.services.slicer,
            new_route=new_route,
            slow_imports=SLOW_IMPORTS,
        )
        self._ports = ClientPorts(self.services, self._dispatcher, self.encryption)
        self.listener = self._ports.listener

        self.monitoring = Monitoring(
            self.services,
            self.lifecycle,
            partitions,
            self.listener,
            self._dispatcher,
            coordinator=lambda: coordinators.started_groups,
            transactions=lambda: coordinators.started_transactions,
            gateway=lambda: self.gateway,
            encryption=self.encryption,
            object_store=self.object_store,
        )

        #: Runs only while requests are waiting, so it doesn't wake an idle node.
        self._deadline_timer: asyncio.TimerHandle | None = None
        self._was_started = False
        #: Closes the client ports after the cluster has removed this node.
        self._withdrawing: asyncio.Future[list[None]] | None = None
        #: The shutdown. It is created once, and every call of `stop` waits for the same task.
        self._stopping: asyncio.Task[None] | None = None
        #: The loop time at which a shutdown stops waiting for clients. All its waits share this one deadline.
        self._answer_until_s = 0.0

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

        Raises OSError if an address can't be listened on, SettingError for bad TLS files, an error from
        ``data_folder`` if the folder can't be used, and RuntimeError if the node has been started before.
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
        verdict = await startup.open_logs(self._stop_log)
        self.apply_changed_settings()
        self.image.subscribe(self._follow_settings)

        await self._bind_ports()
        await startup.register({port.key: port.address for port in self.listener.ports})
        await startup.create_users_and_topics()

        await self._open_partitions(verdict)
        await self._accept_clients()

    async def _check_settings(self) -> None:
        """Load certificates and keys. This comes first, so that a mistake in them leaves the data folder untouched."""
        settings = self.settings
        for level, line in settings.notes:
            logger.log(level, "%s", line)
        self.registry.check_extra()
        self.encryption.start()
        self._opened.push_async_callback(self.encryption.stop)
        await logins.start_logins(settings, self.services.logins, self._opened)

    async def _bind_ports(self) -> None:
        """Bind the ports before the node registers, because the registration publishes their real numbers.

        Clients aren't accepted yet. The HTTP port answers from here on, so probes can watch a slow start.
        """
        settings = self.settings
        self._opened.push_async_callback(self._stop_listener)
        self.addresses = self._ports.bind()
        self.listen_address = self.listener.ports[0].address

        if settings.gateway_listen is not None:
            self.gateway_address = self._ports.bind_gateway(settings.gateway_listen)

        self._opened.push_async_callback(self.monitoring.stop)
        self.http_address = await self.monitoring.start()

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
        logins.report_unused_settings(settings, self.image)
        self.lifecycle.is_serving = True

    async def drain(self) -> None:
        """Before `stop`, move all partitions away, and wait until the cluster can do without this node.

        This takes at most ``drain.on.stop.ms``.
        """
        if self.settings.drain_on_stop_ms and len(self.image.nodes) > 1:
            from walrusmq.broker.assembly.draining import Drain

            await Drain(self._parts, self.partitions).run()

    async def stop(self) -> None:
        """Stop accepting requests, finish those in progress, sync, and close everything, within `MAX_STOP_S`.

        Storing the last records in an object store may take a few seconds more.
        If the disk doesn't answer in time, this returns with ``is_stuck`` set, and the data folder stays locked until
        the disk answers. To wait longer, call `stop` again. Nothing acknowledged is lost: the next start checks the
        logs.
        """
        if self._stopping is None:
            self._stopping = asyncio.get_running_loop().create_task(self._stop(), name="stop")
        await asyncio.wait([self._stopping], timeout=MAX_STOP_S + self.settings.store_stop_s)

        self.is_stuck = not self._stopping.done()
        if not self.is_stuck:
            return self._stopping.result()

        if (call := self.disk.slow_call) is None:
            what = f"the shutdown has taken more than {MAX_STOP_S:g} s, though no call to the disk hangs (a busy CPU?)"
        else:
            what = f"the disk has blocked the shutdown for more than {MAX_STOP_S:g} s ({call.name} of {call.path})"
        logger.error("%s: acknowledged records are safe, and the next start checks the rest", what)
        return None

    async def kill(self) -> None:
        """Stop like a killed process: send no responses, and notify no other node.

        The files end up as after a clean shutdown, unless the injected ``files`` now refuse writes.
        """
        self.lifecycle.is_killed = True
        self._ports.abort()
        await self.stop()

    async def _stop(self) -> None:
        self.lifecycle.is_stopping = True
        self.store.limit_stop(MAX_STOP_S * STOP_SYNCS_FRACTION + self.settings.store_stop_s)
        self._answer_until_s = asyncio.get_running_loop().time() + (0 if self.lifecycle.is_killed else STOP_GRACE_S)

        may_lead = self.lifecycle.is_serving and not (self.lifecycle.is_killed or self.lifecycle.is_aside)
        # Move leadership while the node still serves, so that its responses can send clients to the new leaders.
        if may_lead and len(self.image.live_nodes) > 1:
            await self.partitions.move_active()

        self.lifecycle.is_serving = False
        if self.gateway is not None:  # first, because its requests need the node's own port
            await self.gateway.stop(self._answer_grace_s() / 2)
        self.listener.stop_accepting()

        # Answer the waiting fetches now, or they would use up the whole grace period.
        self.services.end_waits()
        await self._dispatcher.finish(self._answer_grace_s())
        if self._withdrawing is not None:
            await self._withdrawing

        # Upload after the last request has appended its records, and before the logs are closed.
        if may_lead and self.object_store is not None and self.failure is None:
            await self.object_store.store_all()
        await self._opened.aclose()
        if self._deadline_timer is not None:
            self._deadline_timer.cancel()
        self.deadlines.expire_all()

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
        return self.lifecycle.is_stopping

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
        if not self.lifecycle.is_serving:
            return
        logger.warning("%s", RemovedFromCluster(self.node_id))
        self.lifecycle.is_serving = False
        self.lifecycle.is_withdrawn = True
        self.services.end_waits()
        self._withdrawing = asyncio.gather(*(listener.stop(STOP_GRACE_S) for listener in self._ports.listeners))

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
        configs = self.image.node_configs
        self.settings.change(configs.get(ALL_NODES, {}), configs.get(str(self.node_id), {}))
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
        return port_security.describe_ports(
            self.settings, {**self.addresses, **others}, needs_secret=self.cluster.cluster_secret.is_required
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
        elif isinstance(command, ChangeAcls | SetQuotas):
            self._ports.follow_rules(has_new_quotas=isinstance(command, SetQuotas))
        elif isinstance(command, DeleteCredential | SetCredentials) and self.services.logins is not None:
            self.services.logins.revoke_removed(command.name)
            if self.lifecycle.is_serving:  # a change that is replayed at startup is not new
                changed = command.credentials if isinstance(command, SetCredentials) else [command]
                self.services.logins.credentials_changed(command.name, {credential.mechanism for credential in changed})

    async def _stop_log(self) -> None:
        is_killed = self.lifecycle.is_killed
        # Rollovers and leaving the cluster both write to the metadata log, so it stops after them.
        await self.rollovers.finish(0.0 if is_killed else ROLLOVERS_GRACE_S)
        if not is_killed:
            await self.cluster.leave(LEAVE_TIMEOUT_S)
        await self.log.stop()

    async def _stop_listener(self) -> None:
        await self.listener.stop(self._answer_grace_s())
        await self._ports.stop_forwarding()

    def _answer_grace_s(self) -> float:
        """How much longer the shutdown waits for clients."""
        return max(0.0, self._answer_until_s - asyncio.get_running_loop().time())

    def _watch_deadlines(self) -> None:
        if self._deadline_timer is None:
            self._deadline_timer = asyncio.get_running_loop().call_later(DEADLINE_GRAIN_S, self._expire_deadlines)

    def _expire_deadlines(self) -> None:
        self._deadline_timer = None
        self.deadlines.expire(self.clock.monotonic())
        if self.deadlines.has_waits:
            self._watch_deadlines()
