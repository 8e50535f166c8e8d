"""Sends a node's *profile* once the feature level allows it, if the node has registered at a lower level."""

from __future__ import annotations

import asyncio
import logging

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.profiles import NodeProfile, SetProfile
from walrusmq.broker.metadata.proposer import propose_with_retries
from walrusmq.broker.node_parts import NodeParts
from walrusmq.protocol.features import Feature
from walrusmq.runtime.limits.log_budget import LogInterval
from walrusmq.runtime.work.tasks import end_task, start_task

logger = logging.getLogger("walrusmq.cluster")

RETRY_S = 0.5
WARN_EVERY_S = 60.0


class LateProfile:
    """Needed by the nodes that found a cluster together, and by those that run when an upgrade ends."""

    def __init__(self, parts: NodeParts, profile: NodeProfile) -> None:
        self._parts = parts
        self._profile = profile
        self._warnings = LogInterval(WARN_EVERY_S)
        self._sending: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Send the profile now if that is due, and otherwise when the level rises."""
        if self._parts.proposer.log.is_alone and (command := self._command()) is not None:
            await self._parts.proposer.propose(command)  # only the disk can refuse it, and that ends the start
        while self._command() is not None:
            await self._parts.lifecycle.unless_failed(self._send())
        self._parts.image.subscribe(self._follow)

    async def stop(self) -> None:
        """Stop following the image."""
        self._parts.image.unsubscribe(self._follow)
        await end_task(self._sending)

    def _follow(self, _: MetadataChange) -> None:
        if self._sending is None and self._command() is not None:
            self._sending = start_task(self._send(), name="sending the node's profile")

    async def _send(self) -> None:
        await propose_with_retries(self._parts.proposer.propose, self._command, pause_s=RETRY_S, on_retry=self._warn)

    def _command(self) -> SetProfile | None:
        image = self._parts.image
        node = image.nodes.get(self._parts.me.node_id)
        if node is None or node.profile is not None or not image.supports(Feature.CLUSTER_SETTINGS):
            return None
        return SetProfile(node_id=node.id, incarnation=node.incarnation, profile=self._profile)

    def _warn(self, error: Exception) -> None:
        if self._warnings.admit(self._parts.clock.monotonic()):
            logger.warning("the cluster doesn't know this node's settings yet, retrying: %s", error)
