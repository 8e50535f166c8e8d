"""A node's preparation for its stop, which `Node.drain` runs. The node serves clients throughout.

By default the node *leaves*, within seconds: it marks itself as stopping, hands over what it leads, and waits until the
other leaders have dropped it as a follower. It doesn't leave if the others would have no majority anyway.

With ``drain.on.stop.ms``, it *drains* first: it marks itself as draining, moves its partitions, and waits until the
cluster has a majority and enough replicas without it. Nodes that are told to stop together take turns, in the order of
those marks. If all live nodes are draining, the whole cluster is being stopped, and no node waits.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
import math
from collections.abc import Callable, Coroutine, Set

from walrusmq.broker.handlers.cluster_view.replica_counts import ConfigOf, Replicas
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import MarkStopping, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.members import DRAINING, is_draining, is_told_to_drain, min_insync, possible_replicas
from walrusmq.broker.metadata.proposer import propose_with_retries
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partition_services import PartitionServices
from walrusmq.broker.partitions.controlled_shutdown import may_move, redirect_clients
from walrusmq.broker.replication.drops import STOPPING_TOGETHER_S
from walrusmq.protocol.features import Feature
from walrusmq.runtime.disk.disk_space import FULL_BYTES
from walrusmq.runtime.limits.log_budget import LogInterval
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.rollover_reason import RolloverReason

logger = logging.getLogger("walrusmq.node")

CHECK_EVERY_S = 0.25
DROPS_CHECK_S = 0.1
QUICK_CHECK_S = 0.01
"""How soon a leaving node notices that the whole cluster stops."""
SMALLEST_ROUND = 8
LARGEST_ROUND = 50
"""How many partitions are handed over together. They share requests and syncs, but their producers wait longer."""
LONGEST_REST_S = 0.2
PACED_FRACTION = 0.8
"""The part of the time limit that the hand-overs may be spread over."""
HAND_OVER_S = 2.0
"""How long one round of hand-overs or drops is waited for."""
NO_MAJORITY_S = 5.0
"""A node stops draining after this long without a lease, since it can't serve anyway. An election takes less."""
MOVE_TIMEOUT_S = 20.0
"""If no partition has moved for this long, the remaining ones fail over when the node stops."""
LONGEST_PAUSE_S = 4.0
"""The longest pause between two attempts to move a partition, while the other nodes take none."""
WARN_EVERY_S = 30.0


def is_vote_needed(node_id: int, voters: Set[int], staying: Set[int]) -> bool:
    """Whether this node should stay because the ``staying`` nodes alone aren't a majority of the voters.

    This is false with only one or two voters: the rest could never be a majority, so waiting wouldn't help.
    """
    majority = len(voters) // 2 + 1
    return node_id in voters and len(voters & staying) < majority <= len(voters) - 1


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


def plan_round(partitions: int, took_s: float, left_s: float) -> tuple[float, int]:
    """The rest before the next round of hand-overs, and its size, if the last round took ``took_s``.

    Clients catch up during a rest. When time is short, the rests go first, and then the rounds grow.
    """
    if left_s <= 0:
        return 0.0, LARGEST_ROUND

    spare_s = left_s * SMALLEST_ROUND / partitions - took_s
    if spare_s >= 0:
        return min(spare_s, 2 * took_s, LONGEST_REST_S), SMALLEST_ROUND
    return 0.0, min(math.ceil(partitions * took_s / left_s), LARGEST_ROUND)


def _priority(partition: Partition) -> tuple[bool, float]:
    """A partition with one replica and records ranks high, because it can't fail over."""
    if partition.followers is not None:
        return partition.config.is_reserved, partition.followers.written_s
    return partition.config.is_reserved, math.inf if partition.log.position else -math.inf


class Drain:
    """One node's preparation for its stop."""

    def __init__(self, parts: NodeParts, partitions: PartitionServices, is_connected: Callable[[int], bool]) -> None:
        self._parts = parts
        self._image = parts.image
        self._node_id = parts.me.node_id
        self._partitions = partitions
        self._is_connected = is_connected
        self._ahead: set[int] = set()
        """The nodes that began to drain before this one, and are still draining. They may stop at any moment."""
        self._obstacle = "it still leads partitions"
        self._paced_until_s = math.inf

    async def leave(self, limit_s: float) -> None:
        """Return when the node has left, when that has become pointless, or after the limit."""
        if not (self._image.supports(Feature.DROPS) and self._can_others_go_on()):
            return

        try:
            await self._race(limit_s, self._leave(), self._wait_until_others_stop())
        except TimeoutError:
            logger.warning(
                "this node stops after %g s, although %s. drain.on.stop.ms gives it more time", limit_s, self._obstacle
            )

    async def drain(self, limit_s: float) -> None:
        """Return when the cluster can do without the node, when waiting has become pointless, or after the limit."""
        if not is_told_to_drain(self._image, self._node_id):
            self._note_draining_nodes()

        self._image.subscribe(self._follow)
        try:
            await self._race(limit_s, self._drain(limit_s), self._wait_until_out_of_service())
        except TimeoutError:
            logger.error("drain.on.stop.ms has passed, so this node stops although %s", self._obstacle)
        finally:
            self._image.unsubscribe(self._follow)

    async def _race(self, limit_s: float, *coroutines: Coroutine[None, None, None]) -> None:
        """Run the coroutines until one has ended. Raises TimeoutError."""
        self._paced_until_s = self._parts.awake.monotonic() + PACED_FRACTION * limit_s
        tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
        try:
            async with self._parts.awake.timeout(limit_s):
                done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                if (error := task.exception()) is not None:
                    logger.error("the drain has failed, so this node stops without it", exc_info=error)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    def _staying_nodes(self) -> set[int]:
        others = (node.id for node in self._image.live_nodes if not node.is_stopping and node.id != self._node_id)
        return set(filter(self._is_connected, others))

    def _can_others_go_on(self) -> bool:
        lifecycle = self._parts.lifecycle
        voters = self._parts.proposer.log.core.configuration.voters
        is_in_service = lifecycle.is_serving and not lifecycle.is_aside and self._partitions.leases.is_valid
        return is_in_service and len(voters & self._staying_nodes()) > len(voters) // 2

    async def _wait_until_others_stop(self) -> None:
        while self._can_others_go_on():  # noqa: ASYNC110 (no event marks the end of a lease or a connection)
            await asyncio.sleep(QUICK_CHECK_S)
        logger.info("the other nodes are stopping too, or can't be reached, so this one doesn't wait")

    async def _leave(self) -> None:
        await self._mark_stopping()
        await asyncio.sleep(STOPPING_TOGETHER_S)
        led_count = self._image.led_counts[self._node_id]

        # A rollover that was under way may have kept a partition here, or brought one. So repeat while that helps.
        fewest = math.inf
        while 0 < len(led := list(filter(may_move, await self._led_partitions()))) < fewest:
            fewest = len(led)
            await self._hand_over(led)

        await self._wait_until_dropped()
        if led_count:
            await redirect_clients(self._partitions.led)
        logger.info("this node has left (partitions that it still leads: %d)", self._image.led_counts[self._node_id])

    async def _mark_stopping(self) -> None:
        await propose_with_retries(
            self._parts.proposer.propose,
            lambda: MarkStopping(node_id=self._node_id, incarnation=self._parts.me.incarnation),
            pause_s=CHECK_EVERY_S,
            on_retry=lambda error: logger.debug("the stop isn't recorded yet, retrying: %s", error),
        )

    async def _led_partitions(self) -> list[Partition]:
        """The coordinators' partitions come first, and then those that were written last."""
        led = self._parts.slicer.each(list(self._image.partitions_led_by(self._node_id)))
        opened = [self._partitions.led.get(topic.id, index) async for topic, index, _ in led]
        return sorted((partition for partition in opened if partition is not None), key=_priority, reverse=True)

    async def _hand_over(self, partitions: list[Partition]) -> None:
        """Each partition takes records until its turn has come. One that is stuck doesn't hold up the rest."""
        rollovers = self._partitions.rollovers
        clock = self._parts.awake
        produce_requests = self._parts.metrics.produce_requests()
        count = SMALLEST_ROUND
        while partitions:
            began_s = clock.monotonic()
            some = [partition for partition in partitions[:count] if not partition.is_gone]
            if begun := [rollovers.begin(partition, RolloverReason.DRAIN) for partition in some]:
                await asyncio.wait(begun, timeout=rollovers.scaled_timeout_s(HAND_OVER_S))

            if partitions := partitions[count:]:
                now_s = clock.monotonic()
                rest_s, count = plan_round(len(partitions), now_s - began_s, self._paced_until_s - now_s)
                if self._parts.metrics.produce_requests() > produce_requests:
                    await asyncio.sleep(rest_s)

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
            elif clock.monotonic() - progress_s > self._partitions.rollovers.scaled_timeout_s(HAND_OVER_S):
                return
            await asyncio.sleep(DROPS_CHECK_S)

    def _count_followed(self) -> Steps[int]:
        """Count the open segments that this node follows, although enough other nodes could."""
        count = 0
        staying = self._staying_nodes()
        for topic, _, partition in list(self._image.partitions()):
            if partition.open.leader in staying and self._node_id in partition.open.members:
                count += min_insync(self._image, partition, self._partitions.led.log_config(topic)) <= len(staying)
            yield
        return count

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
        while lifecycle.is_serving and not lifecycle.is_aside:
            if all(is_draining(image, node.id) for node in image.live_nodes):
                logger.info("all live nodes are stopping, so this one doesn't wait")
                return

            if self._partitions.leases.is_valid:
                had_lease_s = clock.monotonic()
            elif clock.monotonic() - had_lease_s > NO_MAJORITY_S:
                logger.info("this node reaches no majority, so it doesn't wait")
                return
            await asyncio.sleep(CHECK_EVERY_S)

    async def _drain(self, limit_s: float) -> None:
        clock = self._parts.awake
        warnings = LogInterval(WARN_EVERY_S)
        until_s = clock.monotonic() + limit_s

        await self._mark_draining()
        await self._move_partitions()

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

        if self._image.supports(Feature.DROPS) and self._can_others_go_on():
            await self._mark_stopping()
            await self._wait_until_dropped()

        await redirect_clients(self._partitions.led)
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

    async def _move_partitions(self) -> None:
        """Each attempt seals a segment. So while none moves its partition, only one is tried, at growing pauses."""
        clock = self._parts.awake
        rollovers = self._partitions.rollovers
        fewest = float("inf")
        progress_s = clock.monotonic()
        backoff = Backoff(CHECK_EVERY_S, LONGEST_PAUSE_S)
        for attempt in itertools.count():
            if not (led := await self._led_partitions()):
                return

            if len(led) < fewest:
                fewest = len(led)
                progress_s = clock.monotonic()
                backoff.reset()
            elif clock.monotonic() - progress_s > rollovers.scaled_timeout_s(MOVE_TIMEOUT_S):
                return
            else:
                led = [led[attempt % len(led)]]

            await self._hand_over(led)
            if left := self._image.led_counts[self._node_id]:
                await asyncio.sleep(backoff.advance_s() if left >= fewest else CHECK_EVERY_S)

    async def _why_still_needed(self) -> str:
        """Say why the cluster needs this node, or return an empty string if it doesn't."""
        image = self._image
        me = self._node_id
        staying = {node.id for node in image.live_nodes} - self._ahead - {me}
        absent = ", ".join(f"node {node_id}" for node_id in sorted(image.nodes.keys() - staying - {me}))
        cause = f" (down or stopping: {absent})" if absent else ""

        if is_vote_needed(me, self._parts.proposer.log.core.configuration.voters, staying):
            return f"the cluster has no majority without it{cause}"

        counting = count_dependent_partitions(me, staying, image, self._partitions.led.log_config)
        count = await self._parts.slicer.run(counting)
        return f"the other nodes have too few copies of {counted(count, 'partition')}{cause}" if count else ""
