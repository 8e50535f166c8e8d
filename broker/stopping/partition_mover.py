"""Before a stop, moves partitions to other nodes, and redirects clients while this node still responds."""

import asyncio
import itertools
import math
from collections.abc import Callable
from contextlib import suppress

from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.partitions.rollovers import Rollovers
from walrusmq.broker.placement.leaders import willing_nodes
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.rollover_reason import RolloverReason

IN_USE_MS = 10_000
"""A partition that hasn't been written for this long isn't moved before a shutdown."""
SMALLEST_ROUND = 8
LARGEST_ROUND = 50
"""How many partitions move together. They share requests and syncs, but their producers wait longer."""
LONGEST_REST_S = 0.2
PACED_FRACTION = 0.8
"""The part of the time limit that the moves may be spread over."""
ROUND_S = 2.0
"""How long one round of moves is waited for."""
FIRST_PAUSE_S = 0.25
LONGEST_PAUSE_S = 4.0
"""The pauses between the attempts to move a partition, while the other nodes take none."""
FORWARD_S = 0.25
"""How long this node still forwards requests. Meanwhile the new leader of a partition of ``__consumer_offsets`` copies
the segments that it lacks."""
REDIRECT_S = 0.05
"""How long this node then answers NOT_LEADER_OR_FOLLOWER. Some clients refresh their metadata only on that error."""


def plan_round(partitions: int, took_s: float, left_s: float) -> tuple[float, int]:
    """The rest before the next round of moves, and its size, if the last round took ``took_s``.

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


class PartitionMover:
    """Moves the partitions that this node leads."""

    def __init__(self, parts: NodeParts, led: LedPartitions, rollovers: Rollovers) -> None:
        self._parts = parts
        self._image = parts.image
        self._led = led
        self._rollovers = rollovers

    def has_taker(self) -> bool:
        """Whether another node may take over. A move stops its segment for good, so none begins without a taker."""
        others = set(willing_nodes(self._image)) - {self._parts.me.node_id}
        return bool(others) and not self._parts.lifecycle.is_cluster_stopping()

    async def find(self, is_wanted: Callable[[Partition], bool]) -> list[Partition]:
        """The coordinators' partitions come first, and then those that were written last."""
        slicer = self._parts.slicer
        if not self._parts.lifecycle.is_shutting_down:  # a shutdown has no time to open unused partitions
            async for topic, index, _ in slicer.each(list(self._image.partitions_led_by(self._parts.me.node_id))):
                self._led.get(topic.id, index)

        wanted = [partition async for partition in slicer.each(self._led) if is_wanted(partition)]
        return sorted(wanted, key=_priority, reverse=True)

    async def move(self, is_wanted: Callable[[Partition], bool], *, spread_s: float, patience_s: float = 0) -> None:
        """Move the wanted partitions, within ``spread_s`` if possible, until none has moved for ``patience_s``.

        A rollover that was under way may keep a partition here, or bring one, so this repeats. Each attempt seals a
        segment. So while none moves its partition, only one is tried, at growing pauses.
        """
        now_s = self._parts.awake.monotonic
        paced_until_s = now_s() + PACED_FRACTION * spread_s
        progress_s = now_s()
        fewest = math.inf
        backoff = Backoff(FIRST_PAUSE_S, LONGEST_PAUSE_S)

        for attempt in itertools.count():  # pragma: no branch (it has no end)
            if not (self.has_taker() and (partitions := await self.find(is_wanted))):
                return

            if len(partitions) < fewest:
                fewest = len(partitions)
                progress_s = now_s()
                backoff.reset()
            elif patience_s and now_s() - progress_s <= self._rollovers.scaled_timeout_s(patience_s):
                partitions = [partitions[attempt % len(partitions)]]
                await backoff.sleep()
            else:
                return

            await self._move_in_rounds(partitions, paced_until_s)

    async def move_active(self, limit_s: float) -> None:
        """Move the partitions that are in use, within the limit, and send their clients after them."""
        with suppress(TimeoutError):
            async with asyncio.timeout(limit_s):
                await self.move(is_in_use, spread_s=0)
        await redirect_clients(self._led)

    async def _move_in_rounds(self, partitions: list[Partition], paced_until_s: float) -> None:
        """Each partition takes records until its turn has come. One that is stuck doesn't hold up the rest."""
        rollovers = self._rollovers
        clock = self._parts.awake
        produce_requests = self._parts.metrics.produce_requests()
        count = SMALLEST_ROUND if clock.monotonic() < paced_until_s else LARGEST_ROUND
        while partitions and self.has_taker():
            began_s = clock.monotonic()
            some = [partition for partition in partitions[:count] if not partition.is_gone]
            if begun := [rollovers.begin(partition, RolloverReason.DRAIN) for partition in some]:
                await asyncio.wait(begun, timeout=rollovers.scaled_timeout_s(ROUND_S))

            if partitions := partitions[count:]:
                now_s = clock.monotonic()
                rest_s, count = plan_round(len(partitions), now_s - began_s, paced_until_s - now_s)
                if self._parts.metrics.produce_requests() > produce_requests:
                    await asyncio.sleep(rest_s)


async def redirect_clients(led: LedPartitions) -> None:
    """Send the clients of partitions that have just moved to the new leaders."""
    await asyncio.sleep(FORWARD_S)
    led.moves.begin_redirecting()
    await asyncio.sleep(REDIRECT_S)


def may_move(partition: Partition) -> bool:
    """Whether a partition can move to another leader.

    A replicated partition can. An unreplicated partition can't if its topic has rotation turned off, or is a compacted
    topic that isn't internal.
    """
    config = partition.config
    return config.rotates_leader or partition.log.segment.is_replicated or (config.is_reserved and config.rotates)


def is_in_use(partition: Partition) -> bool:
    """Whether a partition that may move has been written recently."""
    if not (partition.is_open and partition.log.position and may_move(partition)):
        return False

    resources = partition.resources
    try:
        return resources.clock.now_ms() - resources.files.modified_ms(partition.log.file.path) < IN_USE_MS
    except OSError:
        return False
