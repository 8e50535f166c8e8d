"""This node's registration. It identifies one incarnation, which counts as live until the registration ends."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable
from typing import Any

import walrusmq
from walrusmq.broker.cluster.liveness import NodeSession
from walrusmq.broker.data_folder import NodeIdentity
from walrusmq.broker.metadata.commands import (
    CommandListener,
    EndSession,
    Loss,
    NamedValue,
    RegisterNode,
    ResourceType,
    SetConfigs,
)
from walrusmq.broker.metadata.image import ClusterImage, NodeRemoved
from walrusmq.broker.metadata.image_parts import NodeImage
from walrusmq.broker.metadata.members import DRAINING
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.node_parts import NodeParts
from walrusmq.consensus.errors import NoController, ProposalRefused, ProposalUncertain
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.address import HostPort, is_loopback

logger = logging.getLogger("walrusmq.cluster")

CLIENT_LISTENER = "CLIENT"
"""The one client listener's name. Clients never see it; nodes match each other's addresses by it."""
NETWORK_ADDRESS = "NETWORK"
"""The listener name under which a node registers its network address, if it advertises a different one."""
LOSS_POLL_S = 0.02
REGISTER_RETRY_S = 0.2
"""The delay before a failed registration is retried."""


class Registration:
    """Created at startup, renewed whenever the cluster has declared the node dead, and ended by a graceful shutdown."""

    def __init__(self, parts: NodeParts, reached_at: Callable[[HostPort], HostPort]) -> None:
        """``reached_at`` translates a listen address into one that other machines can reach."""
        self.session = NodeSession(parts.settings.lease_ms / 1000)
        self.listen_address: HostPort = ("", 0)
        """Where this node serves clients."""
        self.loss = Loss.NONE
        """What the next registration reports."""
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
        """Register this incarnation. Retries while there is no controller.

        Raises RemovedFromCluster.
        """
        reported = ""
        while True:
            try:
                addresses, asked_s, loss = self._addresses(), self._clock.monotonic(), self.loss
                self._me.incarnation = await self._lifecycle.unless_failed(
                    self._proposer.propose(self._command(addresses, loss))
                )
            except NodeRemoved:
                # the others may still need its vote, so wait until a controller expels it
                await self._lifecycle.unless_failed(asyncio.get_running_loop().create_future())
            except (NoController, ProposalUncertain, ProposalRefused) as error:
                if self._proposer.log.is_alone:
                    raise
                if str(error) != reported:
                    reported = str(error)
                    logger.warning("this node isn't registered yet, retrying: %s", reported)
                await asyncio.sleep(REGISTER_RETRY_S)
            else:
                self._known_at = addresses
                if self.loss == loss:
                    self.loss = Loss.NONE
                self.session.registered(self._me.incarnation, asked_s)
                return

    def renew(self) -> None:
        """Register again in the background."""
        if self._lifecycle.is_stopping or self._me.node_id in self._image.removed_nodes:
            return
        if self._renewing is None or self._renewing.done():
            self._renewing = asyncio.get_running_loop().create_task(self.register(), name="registering again")

    async def report_loss(self) -> None:
        """Return once the image knows that this node may have lost records. A node that is stopping waits for ever."""
        self.loss = max(self.loss, Loss.ANY)
        while self.loss:
            self.renew()
            await asyncio.sleep(LOSS_POLL_S)

    def renew_if_moved(self) -> None:
        """Register again if this node's client address has changed."""
        if self._known_at is not None and self._known_at != self._addresses():
            self.renew()

    def follow(self, index: int, command: Any, result: Any) -> None:
        """Notice when the cluster declares this node dead."""
        is_mine = isinstance(command, EndSession) and command.node_id == self._me.node_id
        if is_mine and self.session.ended(command.incarnation) and not self._lifecycle.is_stopping:
            logger.warning("the cluster declared this node dead: registering again")
            self.renew()

    async def end(self, timeout_s: float) -> None:
        """End the node's session in the log, then hand over to another live node if this one is the controller.

        The others then don't have to wait for a session to expire or for an election. The command and the handover take
        a few milliseconds each. If no majority answers within ``timeout_s``, the others have to notice that this node
        is silent.
        """
        await self.stop()
        log, incarnation = self._proposer.log, self.session.incarnation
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
        await log.hand_over({live.id for live in self._image.live_nodes}, max(0.0, until_s - now_s()))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(until_s):
                await self._proposer.others_have_applied()  # or they would warn that they can't reach this node

    async def stop(self) -> None:
        """Stop renewing."""
        if self._renewing is not None:
            self._renewing.cancel()
            await asyncio.wait([self._renewing])

    def _addresses(self) -> dict[str, HostPort]:
        """This node's client addresses, by listener name."""
        advertised, reached_at = self._settings.advertised_listener, self._reached_at(self.listen_address)
        if advertised is None:
            return {CLIENT_LISTENER: reached_at}
        addresses = {CLIENT_LISTENER: (advertised.host, advertised.port)}
        if reached_at != addresses[CLIENT_LISTENER]:
            addresses[NETWORK_ADDRESS] = reached_at
        return addresses

    def _command(self, addresses: dict[str, HostPort], loss: Loss) -> RegisterNode:
        return RegisterNode(
            node_id=self._me.node_id,
            rack=self._settings.broker_rack,
            listeners=[CommandListener(name=name, host=host, port=port) for name, (host, port) in addresses.items()],
            software_version=walrusmq.__version__,
            loss=loss,
        )


def advertised_addresses(node: NodeImage) -> list[HostPort]:
    """A node's advertised addresses. Its network address is used only in place of a loopback address."""
    reported = [address for name, address in node.listeners.items() if name != NETWORK_ADDRESS]
    actual = node.listeners.get(NETWORK_ADDRESS)
    return [*reported, actual] if actual and is_loopback(reported[0][0]) and not is_loopback(actual[0]) else reported


async def end_draining(me: NodeIdentity, image: ClusterImage, proposer: Proposer) -> None:
    """Clear a drain from before the restart."""
    if DRAINING in image.node_configs.get(str(me.node_id), {}):
        change = NamedValue(name=DRAINING, value=None)
        try:
            await proposer.propose(
                SetConfigs(resource_type=ResourceType.BROKER, name=str(me.node_id), configs=[change])
            )
        except KafkaError as error:
            logger.warning("this node is still draining: end that with node drain --cancel (%s)", error)
