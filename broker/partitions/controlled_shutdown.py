"""Before a shutdown, moves active partitions to other nodes, and redirects clients while this node still responds."""

from __future__ import annotations

import asyncio

from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.partitions.rollovers import Rollovers
from walrusmq.runtime.timing.time_slicer import TimeSlicer, batches
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.store import SegmentStore

IN_USE_MS = 10_000
"""A partition that hasn't been written for this long isn't moved before a shutdown."""
ROLLOVERS_AT_ONCE = 50
ROLLOVERS_S = 0.25
"""The time limit for moving partitions. The rest stay."""
FORWARD_S = 0.25
"""How long this node still forwards requests. Meanwhile the new leader of a partition of ``__consumer_offsets`` copies
the segments that it lacks."""
REDIRECT_S = 0.05
"""How long this node then answers NOT_LEADER_OR_FOLLOWER. Some clients refresh their metadata only on that error."""


async def move_active_partitions(
    led: LedPartitions,
    rollovers: Rollovers,
    store: SegmentStore,
    slicer: TimeSlicer,
    now_ms: int,
) -> None:
    """Move the active partitions to other nodes, where possible."""
    in_use = [
        partition
        async for partition in slicer.each(led)
        if partition.is_open and may_move(partition) and _is_in_use(partition, store, now_ms)
    ]
    if not in_use:
        return

    until_s = asyncio.get_running_loop().time() + ROLLOVERS_S
    for partitions in batches(in_use, ROLLOVERS_AT_ONCE):
        left_s = until_s - asyncio.get_running_loop().time()
        if left_s <= 0:
            break
        await asyncio.wait(
            [rollovers.begin(partition, RolloverReason.DRAIN) for partition in partitions], timeout=left_s
        )

    await redirect_clients(led)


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


def _is_in_use(partition: Partition, store: SegmentStore, now_ms: int) -> bool:
    log = partition.log
    try:
        return log.position > 0 and now_ms - store.files.modified_ms(log.file.path) < IN_USE_MS
    except OSError:
        return False
