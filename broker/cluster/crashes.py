"""Notices a crashed node at once: its connections close, and its port refuses new ones.

If the crashed node was the controller, the other nodes begin an election. The controller ends a crashed node's session
once a second node has confirmed the crash. A node that is merely silent is left to the usual timeouts.

A firewall that rejects packets makes a live node look crashed. That is safe, because only replicated segments fail
over, and their safety doesn't depend on leases. A node is declared crashed only once for each outage. So a node behind
such a firewall can register again, and communicate through ``relays``.
"""

import asyncio
import logging

from walrusmq.broker.cluster.controller import Controller
from walrusmq.broker.node_parts import NodeParts
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.consensus.transport.hello import Peer
from walrusmq.consensus.transport.transport import Transport
from walrusmq.protocol.messages.internal.probe_node import ProbeNodeRequest, ProbeNodeResponse
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.runtime.work.tasks import Tasks, start_task

logger = logging.getLogger("walrusmq.cluster")

FIRST_PAUSE_S = 0.005
"""A dying process closes its connections and its port one after the other, so the first probe may be too early."""
MAX_PAUSE_S = 0.5
PROBE_TIMEOUT_MS = 3_000
"""How long another node may take for a probe. It is above `TransportTimes.probe_ms`."""


class CrashDetector:
    """Probes each node that isn't connected, for as long as this node would act on its crash."""

    def __init__(self, parts: NodeParts, transport: Transport, controller: Controller) -> None:
        self._me = parts.me
        self._image = parts.image
        self._proposer = parts.proposer
        self._transport = transport
        self._controller = controller
        self._tasks = Tasks(logger)
        self._probed: set[int] = set()
        self._deposed: set[int] = set()
        """The controllers whose crash has triggered an election since they were last connected."""
        self._declared: set[int] = set()
        """The nodes that were declared dead for a crash since they were last connected."""
        self._is_stopped = False

    async def stop(self) -> None:
        """Cancel all probes."""
        self._is_stopped = True
        await self._tasks.end()

    def connected(self, node_id: int) -> None:
        """The node's outage is over."""
        self._deposed.discard(node_id)
        self._declared.discard(node_id)

    def probe_disconnected(self) -> None:
        """Called when a connection closes, and when the metadata log advances."""
        if self._is_stopped:
            return
        for node_id in self._transport.peers_down:
            if node_id not in self._probed and (self._would_depose(node_id) or self._would_declare(node_id)):
                self._probed.add(node_id)
                self._tasks.run(self._watch(node_id), f"probing node {node_id}")

    async def answer(self, request: ProbeNodeRequest, peer: Peer) -> ProbeNodeResponse:
        """Probe a node for the controller."""
        return ProbeNodeResponse(is_gone=await self._transport.is_gone(request.node_id))

    def _would_depose(self, node_id: int) -> bool:
        return node_id == self._proposer.log.leader and node_id not in self._deposed

    def _would_declare(self, node_id: int) -> bool:
        return self._controller.is_active and self._image.is_live(node_id) and node_id not in self._declared

    async def _watch(self, node_id: int) -> None:
        backoff = Backoff(FIRST_PAUSE_S, MAX_PAUSE_S)
        try:
            while node_id in self._transport.peers_down:
                if self._would_depose(node_id):
                    await self._depose_if_gone(node_id)
                elif self._would_declare(node_id):
                    await self._declare_if_gone(node_id)
                else:
                    return
                await backoff.sleep()
        finally:
            self._probed.discard(node_id)

    async def _depose_if_gone(self, node_id: int) -> None:
        if await self._transport.is_gone(node_id):
            self._deposed.add(node_id)
            self._proposer.log.leader_has_crashed(node_id)

    async def _declare_if_gone(self, node_id: int) -> None:
        incarnation = self._image.nodes[node_id].incarnation  # before the probes: the node may restart after them
        is_confirmed = start_task(self._is_confirmed(node_id))  # meanwhile, since a refusal may take seconds
        try:
            if await self._transport.is_gone(node_id) and await is_confirmed:
                self._declared.add(node_id)
                self._controller.has_crashed(node_id, incarnation)
        finally:
            is_confirmed.cancel()

    async def _is_confirmed(self, node_id: int) -> bool:
        """Whether a second node confirms the crash, or no other node is live. The first confirmation is enough."""
        others = [node.id for node in self._image.live_nodes if node.id not in (node_id, self._me.node_id)]
        probes = [start_task(self._ask(other, node_id)) for other in others]
        try:
            for probe in asyncio.as_completed(probes):
                if await probe:
                    return True
        finally:
            for task in probes:
                task.cancel()
        return not others

    async def _ask(self, other: int, node_id: int) -> bool:
        request = ProbeNodeRequest(node_id=node_id)
        try:
            response: ProbeNodeResponse = await self._transport.request(other, request, PROBE_TIMEOUT_MS)
        except TransportError as error:
            logger.debug("node %d couldn't probe node %d: %s", other, node_id, error)
            return False
        return response.is_gone
