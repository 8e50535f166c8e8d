"""A *host* imitates one node's machine: a thread, a disk and ports. Its node can be killed and started again."""

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from concurrent.futures import Future
from typing import Any, cast

from walrusmq.broker.data_folder import DataFolder
from walrusmq.broker.node import Node
from walrusmq.broker.settings import SETTINGS, Settings
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.system import system
from walrusmq.testing.at_least_once.offset_lookups import OffsetLookups
from walrusmq.testing.errors import NOT_RUNNING, Forked
from walrusmq.testing.faults.injection import FaultPlan
from walrusmq.testing.nodes.broker_thread import RESPONSE_TIMEOUT_S, BrokerThread
from walrusmq.testing.nodes.clock import Clock
from walrusmq.testing.nodes.disk import TemporaryDisk, TemporaryFolder
from walrusmq.testing.nodes.reserved_ports import ReservedPorts
from walrusmq.testing.nodes.security import OWN_LISTENER, Security
from walrusmq.testing.state.groups import RemovedMembers
from walrusmq.testing.strict.late_writes import HastyWrites
from walrusmq.testing.strict.limits import Limits
from walrusmq.testing.strict.strictness import TIMING, Strictness

__tracebackhide__ = True


ANY_PORT = "127.0.0.1:0"
DEFAULTS = {
    "listen": ANY_PORT,
    "internal.listen": ANY_PORT,
    "http.listen": ANY_PORT,
    "fsync": "never",
    "log.segment.delete.delay.ms": 0,
    "allow.fewer.replicas": True,
    "group.consumer.heartbeat.interval.ms": 500,
    "group.consumer.min.heartbeat.interval.ms": 1,
    "group.consumer.min.session.timeout.ms": 1,
    "group.share.heartbeat.interval.ms": 500,
    "group.share.min.heartbeat.interval.ms": 1,
    "group.share.min.session.timeout.ms": 1,
    "group.share.min.record.lock.duration.ms": 1000,
}
"""The settings of a test node. Ports are free ones, nothing is synced, and a replication factor may exceed the number
of nodes. Groups send heartbeats often, and accept very short timeouts.
"""


def _variables_in(environment: Mapping[str, str]) -> set[str]:
    """The settings that a container's variables name."""
    if not environment:
        return set()
    from walrusmq.kafka_images.settings.given import name_of

    return {name_of(variable.removeprefix("WALRUS_")) for variable in environment}


class Host:
    """Starts, kills and restarts one node in its own thread. Any other thread may call it."""

    def __init__(
        self,
        settings: Mapping[str, object],
        clock: Clock,
        security: Security,
        strictness: Strictness,
        project_defaults: Mapping[str, object],
    ) -> None:
        """Settings have dotted names. The entry ``environment`` has a container's variables, if there is one."""
        settings = dict(settings)
        self._environment = cast(Mapping[str, str], settings.pop("environment", {}))
        variables = _variables_in(self._environment)
        self._given = {*project_defaults, *variables, *settings}
        defaults = {**DEFAULTS, **project_defaults}
        self.settings = {name: value for name, value in defaults.items() if name not in variables} | settings
        if "schema.registry" in settings:
            self.settings.setdefault("schema.registry.listen", ANY_PORT)

        self.clock = clock
        self.plan = FaultPlan()
        self.offset_lookups = OffsetLookups()
        self.strictness = strictness
        strictness.given_settings |= self._given
        clock.before_advance = strictness.markers.settle
        self.hasty_writes = HastyWrites(strictness.replication, strictness.delays)
        self.removed_members = RemovedMembers()
        self.plan.watchers += [
            self.hasty_writes,
            strictness,
            Limits(self._given, strictness.delays),
            self.offset_lookups,
            self.removed_members,
        ]
        self.security = security

        self.thread: BrokerThread | None = None
        self.folder: TemporaryFolder | None = None
        self.node: Node | None = None
        """The node, once it has started and until it ends."""
        self.last_node: Node | None = None
        """The last node that has run on this disk."""
        self.used_ids: set[int] = set()
        """The ids of all nodes that have run here."""
        self.addresses: dict[str, str] = {}
        """The addresses of its listeners. A restart reuses them."""

        self._ending: Node | None = None
        """The node that is stopping. If `_end` is interrupted, its next call finishes stopping this node."""
        self._starting: asyncio.Task[None] | None = None
        self._started: Future[None] | None = None
        """The outcome of starting the node. It is kept until a caller has waited for it."""
        self.registry_address: Address | None = None
        """Set once a test has asked for the schema registry. A restart reuses it."""
        self._exit_reason = "killed"
        self._disk = TemporaryDisk()
        self._reserved = ReservedPorts()

    @property
    def is_starting(self) -> bool:
        """Whether startup has begun, and has neither succeeded nor been waited for."""
        return self._started is not None and self.node is None

    @property
    def is_on(self) -> bool:
        """Whether a node is starting, running or paused."""
        return self.node is not None or self.is_starting

    @property
    def is_awake(self) -> bool:
        """Whether a node is starting or running, and isn't paused."""
        return self.is_on and self.thread is not None and not self.thread.is_paused

    @property
    def node_id(self) -> int | None:
        """The node id that is stored on this host's disk. None if the disk is empty."""
        return None if self.last_node is None else self.last_node.node_id

    @property
    def own_address(self) -> str:
        """The address for the test kit's own clients, which need no login and have all permissions."""
        node = self.last_node
        if node and self.security.is_on:
            return "{}:{}".format(*node.addresses[OWN_LISTENER])
        return self.addresses["listen"]

    def own_thread(self) -> BrokerThread:
        """Return the host's thread. Raises RuntimeError if the host isn't open, or belongs to another process."""
        if self.thread is None:
            raise RuntimeError(NOT_RUNNING)
        if self.thread.is_forked:
            raise Forked
        return self.thread

    def check_is_awake(self) -> None:
        """Raise a RuntimeError that says why the node can't answer."""
        if self.own_thread().is_paused:
            raise RuntimeError("this broker is paused: call resume() first")
        if not self.is_on:
            raise RuntimeError(f"this broker was {self._exit_reason}: call restart() first")

    def ask[T](self, question: Callable[[Node], Coroutine[Any, Any, T]]) -> T:
        """Run a coroutine in the node's thread, and return its result. Raises RuntimeError if it can't answer."""
        node = self.node
        self.check_is_awake()
        if node is None:
            raise RuntimeError("this broker can't start until it reaches a majority of its cluster's voters")
        return self.own_thread().run(question(node))

    def open(self) -> None:
        """Create the thread and the data folder, and reserve ports. This doesn't start a node."""
        if self.thread is not None:
            raise RuntimeError("this broker is already running")

        folder = TemporaryFolder()
        thread = BrokerThread("walrusmq-broker")
        thread.start()
        self.folder = folder
        self.thread = thread
        self.last_node = None

        self.security.open()
        self._reserve_addresses()

    def close(self) -> None:
        """Kill the node, and free the thread, folder and ports. Does nothing if the host is closed, or after a fork."""
        thread = self.thread
        folder = self.folder
        if thread is None or folder is None or thread.is_forked:
            return

        self.thread = self.folder = self._started = None
        try:
            thread.resume()
            thread.run(self._end(Node.kill))
        finally:
            self.addresses = {}
            self.registry_address = None
            self._reserved.release()
            thread.stop()
            folder.remove()
            self.security.close()

    def launch(self) -> None:
        """Begin to start a node."""
        thread = self.own_thread()
        assert self.folder is not None, "an open host has a folder"
        self._started = thread.submit(self._begin(self.folder.name))

    def wait_until_started(self) -> None:
        """Wait for startup to finish, if it has begun. Raises the error if it fails."""
        if (started := self._started) is not None:
            try:
                self.own_thread().result(started)
            finally:
                self._started = None

    def kill(self) -> None:
        """End the node, if there is one, as SIGKILL would."""

        async def die() -> None:
            self._disk.is_cut_off = True
            await self._end(Node.kill)

        self._end_by(die, "killed")

    def shut_down(self) -> None:
        """End the node, if there is one, as SIGTERM would."""
        self.strictness.replication.release(self.hasty_writes)
        self._end_by(lambda: self._end(Node.stop), "shut down")

    def wipe(self) -> None:
        """Replace the folder with an empty one. The node must have ended."""
        assert self.folder is not None, "an open host has a folder"
        self.folder.remove()
        self.folder = TemporaryFolder()
        self.last_node = None

    def registry_url(self) -> str:
        """Turn the schema registry on for this run and later ones, and return its URL.

        Raises ImportError if the registry's optional dependencies aren't installed.
        """
        from walrusmq.schemas.formats import require

        require()
        thread = self.own_thread()
        node = self.node

        if node is not None and node.registry.port is not None:
            self.registry_address = node.registry.port.address
        elif self.registry_address is None:
            self.registry_address = self._reserved.reserve()

        if node is not None and node.registry.port is None:
            opening = thread.submit(node.registry.open(self.registry_address))
            if not thread.is_paused:
                thread.result(opening)

        has_tls = self.last_node is not None and self.last_node.settings.uses_https(self.registry_address)
        return f"{'https' if has_tls else 'http'}://{self.registry_address}"

    def forget_faults(self) -> None:
        """Drop the planned faults, and release delayed responses."""
        self.plan.faults.clear()
        self.own_thread().loop.call_soon_threadsafe(self.plan.end_delays)

    def follow_strictness(self) -> None:
        """Give the node the settings for the present delays. A paused node gets them before it serves again."""
        node = self.node
        if node is None or self.folder is None:
            return

        loaded = self._load_settings(self.folder.name)
        self.own_thread().loop.call_soon_threadsafe(self._adopt_timing, node, loaded)

    def _adopt_timing(self, node: Node, loaded: Settings) -> None:
        settings = node.settings
        self.strictness.set_rules(settings)
        for name in TIMING.keys() - settings.for_all_nodes.keys() - settings.for_this_node.keys():
            setattr(settings, SETTINGS[name].attribute, loaded.value(name))

        if (groups := node.services.groups.started) is not None:
            groups.read_limits()

    def _end_by(self, end: Callable[[], Coroutine[Any, Any, None]], exit_reason: str) -> None:
        thread = self.own_thread()
        self._started = None
        self._exit_reason = exit_reason
        ended = thread.submit(end())
        thread.resume()
        thread.result(ended)

    async def _begin(self, folder: str) -> None:
        self._starting = asyncio.current_task()
        self._disk = TemporaryDisk()
        self.strictness.show_topics()  # a broker reads the latest metadata before it serves
        settings = self._load_settings(folder)

        is_founder = self.last_node is None and not settings.join
        if is_founder:
            self._found(settings)

        node = Node(
            settings,
            files=self._disk,
            clock=self.clock,
            new_route=self.plan.new_route,
            clients_now_ms=self.clock._clients_now_ms,
        )
        if self.last_node is not None:
            node.registry.ids_before_reset |= self.last_node.registry.ids_before_reset
        await node.start()

        self._ending = node  # so that `_end` stops the node if `set_up` fails
        await self.security.set_up(node, is_founder=is_founder)
        self._ending = None

        assert node.internal_address is not None, "a running node has an internal listener"
        self.addresses = {
            "listen": "{}:{}".format(*node.listen_address),
            "internal.listen": "{}:{}".format(*node.internal_address),
        }
        self.used_ids.add(node.node_id)
        self.node = self.last_node = node

    def _load_settings(self, folder: str) -> Settings:
        timing = {name: value for name, value in self.strictness.settings.items() if name not in self._given}
        given = self.security.settings({**self.settings, **timing, **self.addresses, "data.dir": folder})
        settings = Settings.load(given, self._environment)
        settings.hosts_listener = OWN_LISTENER
        settings.allows_tiny_segments = True
        self.strictness.set_rules(settings)

        if self.registry_address is not None:
            settings.schema_registry = True
            settings.schema_registry_listen = self.registry_address
        return settings

    def _found(self, settings: Settings) -> None:
        """Initialize an empty data folder for the first node of a new cluster.

        This saves time: a node with an empty folder would first wait to hear from a cluster that it may have belonged
        to.
        """
        folder = DataFolder(settings.data_dir, self._disk)
        folder.open(settings.node_id, settings.cluster_id)
        folder.close()

    def _reserve_addresses(self) -> None:
        """Pick free ports and hold them until ``close``, so that no other test gets them while the node is down."""
        for name in ("listen", "internal.listen"):
            if system.can_reserve_ports and self.settings.get(name) == ANY_PORT:
                self.addresses[name] = str(self._reserved.reserve())

    async def _end(self, end: Callable[[Node], Coroutine[Any, Any, None]]) -> None:
        """Stop or kill the node, if there is one, and return once its files are closed."""
        self.plan.end_delays()
        if self._starting is not None and not self._starting.done():  # startup was interrupted: let it clean up
            if not self._starting.cancelling():
                self._starting.cancel()
            await asyncio.wait([self._starting])

        node = self._ending = self.node or self._ending
        self.node = None
        if node is not None:
            await end(node)
            async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                while node.is_stuck:
                    await node.stop()
        self._ending = None
