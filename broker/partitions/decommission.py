"""Marks a node as leaving, and hands over its partitions, for as long as the removal keeps being requested.

The partitions' leaders move its sealed segments (see ``reconciler``).
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import COPIES_LEVEL, MarkLeaving
from walrusmq.protocol.errors import UnsupportedVersion
from walrusmq.protocol.messages.internal.empty_node import EmptyNodeRequest, EmptyNodeResponse
from walrusmq.runtime.tasks import end_task
from walrusmq.runtime.time_slicer import batches

if TYPE_CHECKING:
    from walrusmq.broker.data_folder import NodeIdentity
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.metadata.proposer import Proposer
    from walrusmq.broker.partitions.led_partitions import LedPartitions
    from walrusmq.broker.partitions.rollovers import Rollovers
    from walrusmq.consensus.transport.hello import Peer
    from walrusmq.runtime.time_slicer import TimeSlicer

logger = logging.getLogger("walrusmq.partitions")

ASKED_FOR_S = 30.0
"""The handover stops after this long without a request. Data that has already moved doesn't move back."""
POLL_S = 1.0
ROLLOVERS_AT_ONCE = 50


class Decommission:
    """Moves a leaving node's data to other nodes. Used on the event loop."""

    def __init__(
        self, me: NodeIdentity, image: ClusterImage, led: LedPartitions, rollovers: Rollovers, proposer: Proposer,
        slicer: TimeSlicer,
    ) -> None:  # fmt: skip
        self._me = me
        self._image = image
        self._led = led
        self._rollovers = rollovers
        self._proposer = proposer
        self._slicer = slicer
        self._until_s = 0.0
        self._task: asyncio.Task[None] | None = None

    async def stop(self) -> None:
        """Cancel the work in progress."""
        await end_task(self._task)

    @property
    def is_wanted(self) -> bool:
        """Whether this node is leaving. If so, it accepts no partitions or segments from others."""
        return self._until_s > 0.0 and asyncio.get_running_loop().time() < self._until_s

    async def answer(self, request: EmptyNodeRequest, peer: Peer) -> EmptyNodeResponse:
        """Start or continue the handover, and report what is left. Raises KafkaError."""
        if self._image.feature_level < COPIES_LEVEL:
            raise UnsupportedVersion("upgrade all nodes first: earlier releases can't move its segments")
        if not self._image.nodes[self._me.node_id].is_leaving:
            await self._proposer.propose(MarkLeaving(node_id=self._me.node_id, is_leaving=True))
        self._until_s = asyncio.get_running_loop().time() + ASKED_FOR_S
        if self._task is None or self._task.done():
            logger.info("this node is leaving the cluster: handing over its partitions and segments")
            self._task = asyncio.get_running_loop().create_task(self._run(), name="decommissioning this node")
        left = EmptyNodeResponse()
        async for _, _, partition in self._slicer.each(list(self._image.partitions())):
            left.partitions_led += partition.open.leader == self._me.node_id
            for segment in partition.sealed:
                if self._me.node_id in segment.members:
                    left.segments += 1
                    left.size_bytes += segment.size_bytes
        return left

    async def _run(self) -> None:
        while self.is_wanted:
            try:
                await self._move_led()
            except Exception:
                logger.exception("couldn't hand over this node's data; retrying")
            await asyncio.sleep(POLL_S)
        await self._proposer.propose(MarkLeaving(node_id=self._me.node_id, is_leaving=False))

    async def _move_led(self) -> None:
        """Roll this node's partitions over to other nodes."""
        led = [(topic.id, index) for topic, index, _ in self._image.partitions_led_by(self._me.node_id)]
        for keys in batches(led, ROLLOVERS_AT_ONCE):
            partitions = [partition for key in keys if (partition := self._led.get(*key)) is not None]
            if partitions:
                await asyncio.wait([self._rollovers.begin(partition, "leaving") for partition in partitions])
