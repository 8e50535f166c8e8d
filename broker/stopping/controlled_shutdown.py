"""What a node of a cluster does between the order to stop and its shutdown. It serves clients throughout.

It marks itself as *stopping* in the metadata. From then on it may follow, but gets nothing to lead. If a majority stays
without it, it moves its partitions, and waits until the other leaders have dropped it. Otherwise the whole cluster is
stopping, and nothing moves: any majority must be able to start it again, as after a kill.
"""

import asyncio
import logging
import math
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

from walrusmq.broker.cluster.majority import Majority
from walrusmq.broker.metadata.commands import MarkStopping
from walrusmq.broker.metadata.members import is_draining, min_insync
from walrusmq.broker.metadata.proposer import propose_with_retries
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partition_services import PartitionServices
from walrusmq.broker.replication.drops import STOPPING_TOGETHER_S
from walrusmq.broker.stopping.partition_mover import PartitionMover, is_in_use, may_move, redirect_clients
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.runtime.work.tasks import Tasks, first_of
from walrusmq.segments.leader.partition import Partition

logger = logging.getLogger("walrusmq.node")

MARK_AGAIN_S = 0.05
DROPS_CHECK_S = 0.1
DROPS_S = 2.0
"""How long the node waits for the next drop."""
QUICK_CHECK_S = 0.01
"""How soon a node notices that the whole cluster stops."""


class ControlledShutdown:
    """It exists from the moment when the node no longer counts on staying."""

    def __init__(self, parts: NodeParts, partitions: PartitionServices, majority: Majority) -> None:
        self._parts = parts
        self._image = parts.image
        self._node_id = parts.me.node_id
        self._partitions = partitions
        self._majority = majority
        self._mover = PartitionMover(parts, partitions.led, partitions.rollovers)
        self._marking = Tasks(logger)
        self._began_s = parts.awake.monotonic()
        self._obstacle = "it still leads partitions"

    async def stop(self) -> None:
        await self._marking.end()

    async def mark(self, limit_s: float) -> None:
        """Tell the others of this stop, if they can hear it. After the limit, this goes on in the background."""
        if not (self._marking or self._parts.proposer.log.is_alone):
            self._begin_marking()
            with suppress(TimeoutError):
                async with self._parts.awake.timeout(limit_s):
                    await first_of(self._marking.wait(), _wait_while(lambda: self._majority.is_connected))

    def _begin_marking(self) -> None:
        def build() -> MarkStopping | None:
            if self._image.is_stopping(self._node_id):
                return None
            return MarkStopping(node_id=self._node_id, incarnation=self._parts.me.incarnation)

        if not self._marking:
            marking = propose_with_retries(self._parts.proposer.propose, build, pause_s=MARK_AGAIN_S)
            self._marking.run(marking, "recording the stop")

    async def move_all(self, limit_s: float, *, is_drained: bool = False) -> None:
        """Return when the node is in no segment any more, when that has become pointless, or after the limit.

        A node that ``is_drained`` has moved what it can, and only waits to be dropped.
        """
        if not self._can_others_go_on():
            return

        try:
            async with self._parts.awake.timeout(limit_s):
                await first_of(self._move_all(limit_s, is_drained), _wait_while(self._can_others_go_on))
        except TimeoutError:
            logger.warning(
                "this node stops after %.3g s, although %s. drain.on.stop.ms gives it more time",
                limit_s,
                self._obstacle,
            )

    async def move_active(self, limit_s: float) -> None:
        """Move the partitions that are in use, for a moment only."""
        if not (self._majority.may_stay and await self._mover.find(is_in_use)):
            return

        await self._wait_for_other_signals()
        if self._majority.stays:
            await self._mover.move_active(limit_s)

    @asynccontextmanager
    async def moving_the_rest(self) -> AsyncIterator[None]:
        """Go on moving during a last upload. Its pause would hold up partitions that fail over at once after a kill."""
        moving = Tasks(logger)
        if self._image.is_stopping(self._node_id):  # without marks, the others may be stopping unnoticed
            moving.run(self._mover.move(_is_held_up, spread_s=0), "moving partitions")

        try:
            yield
        finally:
            await moving.end()

    async def wait_for_other_marks(self, limit_s: float) -> None:
        """If all nodes are draining, the whole cluster is about to stop, and its last upload needs this node."""

        def are_marks_due() -> bool:
            return self._majority.stays and all(is_draining(self._image, node.id) for node in self._image.live_nodes)

        with suppress(TimeoutError):
            async with self._parts.awake.timeout(limit_s):
                await _wait_while(are_marks_due)

    def _can_others_go_on(self) -> bool:
        return self._parts.lifecycle.is_in_service and self._partitions.leases.is_valid and self._majority.stays

    async def _wait_for_other_signals(self) -> None:
        await asyncio.sleep(max(0.0, self._began_s + STOPPING_TOGETHER_S - self._parts.awake.monotonic()))

    async def _move_all(self, limit_s: float, is_drained: bool) -> None:
        self._begin_marking()
        await self._marking.wait()
        await asyncio.sleep(STOPPING_TOGETHER_S)

        has_led = bool(self._image.led_counts[self._node_id])
        if not is_drained:
            await self._mover.move(may_move, spread_s=limit_s)

        await self._wait_until_dropped()
        if has_led and not is_drained:
            await redirect_clients(self._partitions.led)
        logger.info("this node can stop (partitions that it still leads: %d)", self._image.led_counts[self._node_id])

    async def _wait_until_dropped(self) -> None:
        """Wait for as long as the leaders make progress."""
        clock = self._parts.awake
        self._obstacle = "it still follows partitions"
        fewest = math.inf
        progress_s = clock.monotonic()
        while count := await self._parts.slicer.run(self._count_followed()):
            if count < fewest:
                fewest = count
                progress_s = clock.monotonic()
            elif clock.monotonic() - progress_s > self._partitions.rollovers.scaled_timeout_s(DROPS_S):
                return
            await asyncio.sleep(DROPS_CHECK_S)

    def _count_followed(self) -> Steps[int]:
        """Count the open segments that this node follows, although enough other nodes could."""
        count = 0
        staying = self._majority.staying_nodes()
        for topic, _, partition in list(self._image.partitions()):
            if partition.open.leader in staying and self._node_id in partition.open.members:
                count += min_insync(self._image, partition, self._partitions.led.log_config(topic)) <= len(staying)
            yield
        return count


def _is_held_up(partition: Partition) -> bool:
    return partition.log.segment.is_replicated and is_in_use(partition)


async def _wait_while(holds: Callable[[], bool]) -> None:
    while holds():  # noqa: ASYNC110 (no event marks the end of a lease or a connection)
        await asyncio.sleep(QUICK_CHECK_S)
