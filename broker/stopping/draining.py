"""With ``drain.on.stop.ms``, a node *drains* before it stops. It serves clients throughout.

It marks itself as draining, moves its partitions, and waits until the cluster has a majority and enough replicas
without it. Nodes that are told to stop together take turns, in the order of those marks. If all live nodes are
draining, the whole cluster is being stopped, and no node waits.
"""

import asyncio
import logging
from collections.abc import Set

from walrusmq.broker.cluster.majority import is_majority
from walrusmq.broker.handlers.cluster_view.replica_counts import ConfigOf, Replicas
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import NamedValue, ResourceType, SetConfigs
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.members import DRAINING, is_draining, is_told_to_drain, possible_replicas
from walrusmq.broker.metadata.proposer import propose_with_retries
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partition_services import PartitionServices
from walrusmq.broker.replication.drops import STOPPING_TOGETHER_S
from walrusmq.broker.stopping.partition_mover import PartitionMover
from walrusmq.runtime.disk.disk_space import FULL_BYTES
from walrusmq.runtime.limits.log_budget import LogInterval
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.runtime.work.tasks import first_of

logger = logging.getLogger("walrusmq.node")

CHECK_EVERY_S = 0.25
NO_MAJORITY_S = 5.0
"""A node stops draining after this long without a lease, since it can't serve anyway. An election takes less."""
MOVE_TIMEOUT_S = 20.0
"""If no partition has moved for this long, the remaining ones fail over when the node stops."""
WARN_EVERY_S = 30.0


def is_vote_needed(node_id: int, voters: Set[int], staying: Set[int]) -> bool:
    """Whether this node should stay because the ``staying`` nodes alone aren't a majority of the voters.

    This is false with only one or two voters: the rest could never be a majority, so waiting wouldn't help.
    """
    return node_id in voters and not is_majority(staying, voters) and is_majority(voters - {node_id}, voters)


def count_dependent_partitions(node_id: int, staying: Set[int], image: ClusterImage, config_of: ConfigOf) -> Steps[int]:
    """Count the partitions that the ``staying`` nodes can't fully serve yet, although they should be able to.

    A partition that needs this node even in a healthy cluster, such as one with a single replica, doesn't count.
    """
    count = 0
    replicas = Replicas(image)
    for topic in list(image.topics.values()):
        config = config_of(topic)
        for partition in topic.partitions:
            opened = replicas.of_open(partition, config)
            other_replicas = possible_replicas(image, partition.copies) - 1
            in_sync = sum(member in staying for member in opened.in_sync)
            depends = node_id in opened.in_sync and in_sync < min(opened.min_insync, other_replicas)

            has_moved = partition.open.leader != node_id
            # The sealed segments of a coordinator's topic move to the new leader, even with a single replica.
            is_replicated = other_replicas or (has_moved and topic.name in (OFFSETS_TOPIC, TRANSACTIONS_TOPIC))
            held = partition.summary.holder_sets if is_replicated else ()
            if depends or any(node_id in holders and staying.isdisjoint(holders) for holders in held):
                count += 1
            yield
    return count


class Drain:
    """One node's drain."""

    def __init__(self, parts: NodeParts, partitions: PartitionServices) -> None:
        self._parts = parts
        self._image = parts.image
        self._node_id = parts.me.node_id
        self._partitions = partitions
        self._mover = PartitionMover(parts, partitions.led, partitions.rollovers)
        self._ahead: set[int] = set()
        """The nodes that began to drain before this one, and are still draining. They may stop at any moment."""
        self._obstacle = "it still leads partitions"

    async def drain(self, limit_s: float) -> bool:
        """Wait until the cluster can do without the node. Returns False if that is pointless, or takes too long."""
        if not is_told_to_drain(self._image, self._node_id):
            self._note_draining_nodes()

        self._image.subscribe(self._follow)
        try:
            async with self._parts.awake.timeout(limit_s):
                await first_of(self._drain(limit_s), self._wait_until_out_of_service())
        except TimeoutError:
            logger.error("drain.on.stop.ms has passed, so this node stops although %s", self._obstacle)
        finally:
            self._image.unsubscribe(self._follow)
        return not self._obstacle

    def _follow(self, change: MetadataChange) -> None:
        self._note_draining_nodes()

    def _note_draining_nodes(self) -> None:
        draining = {node_id for node_id in self._image.nodes if is_told_to_drain(self._image, node_id)}
        self._ahead = self._ahead & draining if self._node_id in draining else draining

    async def _wait_until_out_of_service(self) -> None:
        lifecycle = self._parts.lifecycle
        clock = self._parts.awake
        image = self._image
        had_lease_s = clock.monotonic()
        while lifecycle.is_in_service:
            if all(is_draining(image, node.id) for node in image.live_nodes):
                logger.info("all live nodes are stopping, so this one doesn't wait")
                return

            if self._partitions.leases.is_valid:
                had_lease_s = clock.monotonic()
            elif clock.monotonic() - had_lease_s > NO_MAJORITY_S:
                logger.info("this node reaches no majority, so it doesn't wait")
                return
            await asyncio.sleep(STOPPING_TOGETHER_S / 2)

    async def _drain(self, limit_s: float) -> None:
        clock = self._parts.awake
        warnings = LogInterval(WARN_EVERY_S)
        until_s = clock.monotonic() + limit_s

        await self._mark_draining()
        await asyncio.sleep(STOPPING_TOGETHER_S)
        await self._move_partitions(until_s)
        had_taker = self._mover.has_taker()

        while obstacle := await self._why_still_needed():
            self._obstacle = obstacle
            if warnings.admit(clock.monotonic()):
                logger.warning(
                    "this node can't stop yet: %s. Start the nodes that are down, and let them catch up. It stops "
                    "anyway in %.0f s (drain.on.stop.ms), or at a second signal",
                    obstacle,
                    max(0, until_s - clock.monotonic()),
                )
            await asyncio.sleep(CHECK_EVERY_S)

        if not had_taker:  # one may have come meanwhile
            await self._move_partitions(until_s)

        self._obstacle = ""
        if left := self._image.led_counts[self._node_id]:
            logger.warning(
                "no other node has taken over %s from this one, so it stops without a full drain. Partitions with "
                "other replicas fail over. To take one over, a node must not be draining, and needs %d MB free",
                counted(left, "partition"),
                FULL_BYTES >> 20,
            )
        else:
            logger.info("drained: the other nodes can continue without this one")

    async def _mark_draining(self) -> None:
        mark = NamedValue(name=DRAINING, value="true")
        command = SetConfigs(resource_type=ResourceType.BROKER, name=str(self._node_id), configs=[mark])
        await propose_with_retries(
            self._parts.proposer.propose,
            lambda: None if is_told_to_drain(self._image, self._node_id) else command,
            pause_s=CHECK_EVERY_S,
            on_retry=lambda error: logger.debug("the drain isn't recorded yet, retrying: %s", error),
        )

    async def _move_partitions(self, until_s: float) -> None:
        """Even pinned partitions move."""
        spread_s = until_s - self._parts.awake.monotonic()
        await self._mover.move(lambda _: True, spread_s=spread_s, patience_s=MOVE_TIMEOUT_S)

    async def _why_still_needed(self) -> str:
        """Say why the cluster needs this node, or return an empty string if it doesn't."""
        image = self._image
        me = self._node_id
        staying = {node.id for node in image.live_nodes} - self._ahead - {me}
        absent = ", ".join(f"node {node_id}" for node_id in sorted(image.nodes.keys() - staying - {me}))
        cause = f" (down or stopping: {absent})" if absent else ""

        if is_vote_needed(me, self._parts.proposer.log.configuration.voters, staying):
            return f"the cluster has no majority without it{cause}"

        counting = count_dependent_partitions(me, staying, image, self._partitions.led.log_config)
        count = await self._parts.slicer.run(counting)
        return f"the other nodes have too few copies of {counted(count, 'partition')}{cause}" if count else ""
