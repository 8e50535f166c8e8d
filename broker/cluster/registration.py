"""Registers this node in the metadata log. Each registration begins a new *incarnation* of the node.

The incarnation counts as live until its session ends (see ``liveness``). A registration also carries the node's client
addresses, and reports whether the node may have lost records (see ``runs``).
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable

import walrusmq
from walrusmq.broker.cluster.errors import FeatureLevelTooLow, JoinRefused
from walrusmq.broker.cluster.liveness import NodeSession
from walrusmq.broker.cluster.runs import NodeRun
from walrusmq.broker.data_folder import NodeIdentity
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import (
    CommandListener,
    EndSession,
    Loss,
    LostSegment,
    NamedValue,
    RegisterNode,
    ResourceType,
    SetConfigs,
)
from walrusmq.broker.metadata.feature_levels import highest_level
from walrusmq.broker.metadata.image import ClusterImage, FeatureLevelRefused, NodeRemoved
from walrusmq.broker.metadata.image_parts import NodeImage
from walrusmq.broker.metadata.members import DRAINING
from walrusmq.broker.metadata.own_profile import profile_of
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.metadata.refusals import ProtectionMissing
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.settings.listeners import CLIENT_LISTENER, complete_address, protocol_of_key, with_protocol
from walrusmq.consensus.errors import NoController, ProposalRefused, ProposalUncertain, TooManyProposals
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.network.address import Address, HostPort, is_loopback
from walrusmq.runtime.network.sockets import is_wildcard
from walrusmq.runtime.timing.waits import wake
from walrusmq.runtime.work.tasks import start_task

logger = logging.getLogger("walrusmq.cluster")

NETWORK_ADDRESS = "NETWORK"
"""See `network_key`."""
REGISTER_RETRY_S = 0.2
"""The delay before a failed registration is retried."""


class Registration:
    """Created at startup, renewed whenever the cluster has declared the node dead, and ended by a graceful shutdown."""

    def __init__(
        self,
        parts: NodeParts,
        run: NodeRun,
        reached_at: Callable[[HostPort], HostPort],
        when_session_changes: Callable[[], None],
    ) -> None:
        """``reached_at`` translates a listen address into one that other machines can reach."""
        self.session = NodeSession(parts.settings.lease_ms / 1000)
        self._when_session_changes = when_session_changes
        """Called when a session has begun, before the node serves in it, and when the node gives up a session."""
        self.listen_addresses: dict[str, HostPort] = {}
        """Where this node serves clients, by the key of each listener. The main one is first."""

        self.profile = profile_of(parts.settings)
        """What the node tells the cluster about its settings."""

        self._run = run
        self._reports: list[asyncio.Future[None]] = []
        """The callers of `report_loss` that wait for a registration, oldest first."""
        self._is_registering = True
        """Initially true, so that `renew` does nothing before the registration at startup."""
        self._is_stopped = False
        self._may_register = asyncio.Event()
        self._may_register.set()
        self._pause_count = 0
        self._stores_run = False

        self._me = parts.me
        self._settings = parts.settings
        self._clock = parts.clock
        self._image = parts.image
        self._proposer = parts.proposer
        self._lifecycle = parts.lifecycle
        self._reached_at = reached_at
        self._renewing: asyncio.Task[None] | None = None
        self._known_at: dict[str, HostPort] | None = None
        """The client addresses in the last registration."""

    async def register(self) -> None:
        """Register, and repeat if the session, the losses or the addresses have changed meanwhile.

        Retries while there is no controller.

        Raises RemovedFromCluster, FeatureLevelTooLow, JoinRefused.
        """
        self._is_registering = True
        try:
            while True:
                await self._register_once()
                if self._stores_run:
                    await self._run.store()
                if self.session.incarnation >= 0 and not self._run.has_news and self._known_at == self._addresses():
                    return
        finally:
            self._is_registering = False

    async def _register_once(self) -> None:
        reported = ""
        while True:
            await self._may_register.wait()
            # Registering ends the old incarnation. Stop serving now, since a failing disk may never apply the command.
            if self._reports:
                self._give_up_session()

            pause_count = self._pause_count
            addresses = self._addresses()
            asked_s = self._clock.monotonic()
            report_count = len(self._reports)
            try:
                self._me.incarnation = await self._lifecycle.unless_failed(
                    self._proposer.propose(self._command(addresses))
                )
                if pause_count == self._pause_count:
                    break
            except FeatureLevelRefused as error:
                raise FeatureLevelTooLow(self._settings.feature_level_max, self._image.feature_level) from error
            except ProtectionMissing as error:
                raise JoinRefused(str(error)) from error
            except NodeRemoved:
                # the others may still need its vote, so wait until a controller confirms the removal
                await self._lifecycle.unless_failed(asyncio.get_running_loop().create_future())
            except (NoController, ProposalUncertain, ProposalRefused, TooManyProposals) as error:
                if self._proposer.log.is_alone and self._known_at is None:
                    raise
                if str(error) != reported:
                    reported = str(error)
                    logger.warning("this node isn't registered yet, retrying: %s", reported)
                await asyncio.sleep(REGISTER_RETRY_S)

        self._known_at = addresses
        self.session.registered(self._me.incarnation, asked_s)
        self._when_session_changes()

        covered = self._reports[:report_count]
        self._reports = self._reports[report_count:]
        if not self._reports:
            self._run.loss = Loss.NONE
            self._run.lost_segments = []
        for report in covered:
            wake(report)

    async def store_run(self) -> None:
        """Store the id of this run as soon as it is registered, because the node isn't alone any more."""
        self._stores_run = True
        if self._known_at is not None:
            await self._run.store()

    def renew(self) -> None:
        """Register again in the background, unless that is under way."""
        if self._is_registering or self._is_stopped or self._lifecycle.is_shutting_down:
            return
        if self._me.node_id not in self._image.removed_nodes:
            self._is_registering = True
            self._renewing = start_task(self._renew(), name="registering again")

    async def _renew(self) -> None:
        try:
            await self.register()
        except Exception as error:
            if self._lifecycle.failure is None and not self._lifecycle.is_shutting_down:
                logger.exception("this node can't register again")
                self._lifecycle.fail(error)

    @property
    def is_paused(self) -> bool:
        """Whether the node is between `pause` and `resume`."""
        return not self._may_register.is_set()

    def pause(self) -> None:
        """Give up the session, and begin no other until `resume`. A registration that is under way won't count."""
        self._may_register.clear()
        self._pause_count += 1
        self._give_up_session()

    def _give_up_session(self) -> None:
        self.session.ended(self.session.incarnation)
        self._when_session_changes()

    def resume(self) -> None:
        """Register again."""
        self._may_register.set()
        self.renew()

    async def report_loss(self, only: LostSegment | None) -> None:
        """Return once a registration that began after this call is in the image. See `Cluster.report_loss`."""
        self._run.lose_records(only)
        if self._is_stopped:
            raise asyncio.CancelledError

        report = asyncio.get_running_loop().create_future()
        self._reports.append(report)
        self.renew()
        await report

    def renew_if_moved(self) -> None:
        """Register again if this node's client address has changed."""
        if self._known_at is not None and self._known_at != self._addresses():
            self.renew()

    def follow(self, change: MetadataChange) -> None:
        """Notice when the cluster declares this node dead."""
        command = change.command
        if (
            self._lifecycle.is_shutting_down
            or not isinstance(command, EndSession)
            or command.node_id != self._me.node_id
        ):
            return
        if self.session.ended(command.incarnation):
            logger.warning("the cluster declared this node dead: registering again")
            self.renew()

    async def end(self, timeout_s: float) -> None:
        """End the node's session in the log, then transfer the controller's role to a live node, if this one has it.

        The others then don't have to wait for a session to expire or for an election. The command and the transfer take
        a few milliseconds each. If no majority answers within ``timeout_s``, the others have to notice that this node
        is silent.
        """
        await self.stop()
        log = self._proposer.log
        incarnation = self.session.incarnation
        is_removed = self._me.node_id in self._image.removed_nodes
        if incarnation < 0 or is_removed or log.is_alone or log.leader == NOBODY:
            return

        now_s = asyncio.get_running_loop().time
        until_s = now_s() + timeout_s
        try:
            async with asyncio.timeout_at(until_s):
                await self._proposer.propose(EndSession(node_id=self._me.node_id, incarnation=incarnation))
        except (KafkaError, TimeoutError) as error:
            why = str(error) or f"there was no answer within {timeout_s:g} s"
            logger.info("couldn't announce the shutdown, so the other nodes will have to detect it: %s", why)
            return

        await log.transfer_leadership({live.id for live in self._image.live_nodes}, max(0.0, until_s - now_s()))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(until_s):
                await self._proposer.others_have_applied()  # or they would warn that they can't reach this node

    async def stop(self) -> None:
        """Stop renewing."""
        self._is_stopped = True
        for report in self._reports:
            report.cancel()
        if self._renewing is not None:
            self._renewing.cancel()
            await asyncio.wait([self._renewing])

    def _addresses(self) -> dict[str, HostPort]:
        """This node's client addresses, by listener key."""
        addresses: dict[str, HostPort] = {}
        for key, listen_address in self.listen_addresses.items():
            reached_at = self._reached_at(listen_address)
            addresses[key] = complete_address(self._settings, key, reached_at)
            if reached_at != addresses[key]:
                addresses[network_key(key)] = reached_at
        return addresses

    def _command(self, addresses: dict[str, HostPort]) -> RegisterNode:
        return RegisterNode(
            node_id=self._me.node_id,
            rack=self._settings.broker_rack,
            listeners=[CommandListener(name=name, host=host, port=port) for name, (host, port) in addresses.items()],
            software_version=walrusmq.__version__,
            run_id=self._run.id,
            previous_run_id=self._run.previous_id,
            loss=self._run.loss,
            lost_segments=list(self._run.lost_segments),
            highest_feature_level=highest_level(self._settings.feature_level_max),
            profile=self.profile if self._known_at is None else None,
        )


def network_key(key: str) -> str:
    """The name under which a node registers a listener's network address, if it advertises a different one."""
    return NETWORK_ADDRESS if key == CLIENT_LISTENER else f"{key}@{NETWORK_ADDRESS}"


def listener_keys(node: NodeImage) -> list[str]:
    """The keys of a node's listeners, the main one first."""
    return [key for key in node.listeners if not key.endswith(NETWORK_ADDRESS)]


def advertised_addresses(node: NodeImage, keys: list[str] | None = None) -> list[HostPort]:
    """A node's advertised addresses. A loopback address is followed by the listener's network address, if any."""
    addresses = []
    for key in keys or listener_keys(node):
        reported = node.listeners[key]
        actual = node.listeners.get(network_key(key))
        addresses.append(reported)
        if actual and is_loopback(reported[0]) and not is_loopback(actual[0]):
            addresses.append(actual)
    return addresses


async def end_draining(me: NodeIdentity, image: ClusterImage, proposer: Proposer) -> None:
    """Clear this node's ``node.draining`` config, if it is still set from before the restart."""
    if DRAINING in image.node_configs.get(str(me.node_id), {}):
        change = NamedValue(name=DRAINING, value=None)
        try:
            await proposer.propose(
                SetConfigs(resource_type=ResourceType.BROKER, name=str(me.node_id), configs=[change])
            )
        except KafkaError as error:
            logger.warning("this node is still draining: end that with node drain --cancel (%s)", error)


def client_address(image: ClusterImage, node_id: int) -> str:
    """A node's client address, as a string."""
    node = image.nodes.get(node_id)
    return ",".join(str(Address(*address)) for address in advertised_addresses(node)) if node is not None else ""


def command_address(image: ClusterImage, node_id: int, *, is_remote: bool = False) -> str:
    """What the commands that a node prints get as ``--bootstrap``. One command can speak only one protocol.

    For a reader who ``is_remote``, a loopback address would lead to a cluster on their own machine.
    """
    node = image.nodes.get(node_id)
    if node is None or not (keys := listener_keys(node)):
        return ""

    protocol = protocol_of_key(keys[0])
    addresses = advertised_addresses(node, [key for key in keys if protocol_of_key(key) == protocol])
    addresses = [("localhost", address[1]) if is_wildcard(address) else address for address in addresses]
    if is_remote:
        addresses = [address for address in addresses if not is_loopback(address[0])] or addresses

    return ",".join(with_protocol(protocol, address) for address in addresses)
