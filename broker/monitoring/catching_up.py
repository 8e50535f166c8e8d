"""Keeps a restarted node unready until its replicas are back, so that a rolling restart can safely stop the next node.

The node waits only for replicas that the cluster can give it now, and never for a node that is down. Once it
has caught up, it isn't checked again.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass

from walrusmq.broker.handlers.cluster_view.replica_counts import SEGMENTS_PER_STEP, ConfigOf, Replicas
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.holders import live_holders, wanted_holders
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
from walrusmq.broker.metadata.members import possible_replicas, wanted_members
from walrusmq.runtime.tasks import Tasks
from walrusmq.runtime.time_slicer import Steps, batches
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.segment import SealedSegment

logger = logging.getLogger("walrusmq.node")

LOOK_AGAIN_S = 0.1
PAUSE_FACTOR = 10
"""The pause between two checks is at least this many times the duration of a check, which grows with the cluster."""
PATIENCE_S = 120.0
"""After ``replica.rejoin.ms`` plus this time without progress, the node reports ready although it lacks replicas."""
CHECKING = "checking its copies of segments"


@dataclass(slots=True)
class Lacking:
    """The replicas that a node should have, and can get."""

    open_segments: int = 0
    sealed_segments: int = 0
    size_bytes: int = 0
    """The total size of the missing sealed segments."""


def lacking_on(node_id: int, image: ClusterImage, config_of: ConfigOf) -> Steps[Lacking]:
    """Count the under-replicated segments of which this node should get a replica."""
    lacking, replicas = Lacking(), Replicas(image)
    for topic in list(image.topics.values()):
        config = config_of(topic)
        answers: dict[object, tuple[bool, dict[tuple[int, ...], bool]]] = {}
        """A cache by placement, since thousands of partitions can have the same placement.

        Each value is the result of `_is_wanted`, and the results of `_is_owed` by the segment's holders.
        """
        for partition in topic.partitions:
            yield
            opened = replicas.of_open(partition, config)
            if opened.awaited or opened.replicas == 1:
                continue
            key = partition.open.members, partition.assigned, partition.copies
            is_wanted, owed = answers.get(key) or answers.setdefault(key, (_is_wanted(node_id, image, partition), {}))
            if not opened.has_leader or (is_wanted and opened.is_under_replicated and node_id not in opened.in_sync):
                lacking.open_segments += 1
            lacks_some = any(node_id not in holders for holders in partition.summary.holder_sets)
            for part in batches(partition.sealed[:] if lacks_some else [], SEGMENTS_PER_STEP):
                for segment in [each for each in part if each.size_bytes and node_id not in each.holders]:
                    if segment.stored_key:
                        continue
                    if segment.holders not in owed:
                        owed[segment.holders] = _is_owed(node_id, image, partition, segment, config)
                    if owed[segment.holders]:
                        lacking.sealed_segments += 1
                        lacking.size_bytes += segment.size_bytes
                yield
    return lacking


def _is_wanted(node_id: int, image: ClusterImage, partition: PartitionImage) -> bool:
    leader, preferred = partition.open.leader, (*partition.assigned, *partition.open.members)
    count = possible_replicas(image, partition.copies)
    return image.is_live(leader) and node_id in wanted_members(image, leader, count, preferred)


def _is_owed(
    node_id: int, image: ClusterImage, partition: PartitionImage, segment: SealedSegment, config: LogConfig
) -> bool:
    """Whether the node must get a replica of this sealed segment before it is ready.

    A replica that only replaces a dead node's replica doesn't count. Otherwise all nodes might be unready at once.
    """
    if not live_holders(image, segment):
        return False
    staying = sum(each in image.nodes and not image.nodes[each].is_leaving for each in segment.holders)
    is_short = staying < possible_replicas(image, partition.copies)
    return is_short and node_id in wanted_holders(image, partition, segment, config)


class CatchingUp:
    """Counts the replicas that this node still lacks after its start. Once it has caught up, that never changes."""

    def __init__(self, node: Services, is_checking_files: Callable[[], bool]) -> None:
        """While ``is_checking_files``, the metadata may still name this node for replicas that it has lost."""
        self._node = node
        self._is_checking_files = is_checking_files
        self._tasks = Tasks(logger)
        self.waits_for: list[str] = []
        """What the node still waits for, as lines for /readyz. Empty once the node has caught up."""
        self.has_given_up = False
        """Whether the node counts as ready, although it still waits."""

    def start(self) -> None:
        """Call this just before the node serves. A one-node cluster has nothing to wait for."""
        image = self._node.image
        if len(image.nodes) > 1 and image.supports(Feature.REPLICATION) and image.topics:
            self.waits_for = [CHECKING]
            self._tasks.run(self._watch(), "waiting for this node's replicas")

    async def stop(self) -> None:
        """Stop checking for missing replicas."""
        await self._tasks.end()

    async def _watch(self) -> None:
        node, clock = self._node, self._node.awake
        progress_s, fewest, repaired_bytes = clock.monotonic(), float("inf"), 0
        while True:
            began_s = clock.monotonic()
            self.waits_for, count = await self._find_missing()
            if not self.waits_for:
                return
            now_s = clock.monotonic()
            if (
                count < fewest
                or node.metrics.repaired_bytes > repaired_bytes
                or not node.store.resources.lease.is_valid
            ):
                progress_s, fewest, repaired_bytes = now_s, count, node.metrics.repaired_bytes
            elif not self.has_given_up and now_s - progress_s > PATIENCE_S + node.settings.replica_rejoin_ms / 1000:
                self.has_given_up = True
                logger.warning(
                    "this node now counts as ready, but it has made no progress for %.0f s, and is still %s. "
                    "Run `walrusmq doctor` before you stop another node",
                    now_s - progress_s, "; ".join(self.waits_for),
                )  # fmt: skip
            await asyncio.sleep(max(LOOK_AGAIN_S, PAUSE_FACTOR * (now_s - began_s)))

    async def _find_missing(self) -> tuple[list[str], float]:
        """Return lines that say why the node isn't ready, and the number of segments that it waits for."""
        node, me = self._node, self._node.me.node_id
        if not node.image.is_live(me):
            return [CHECKING], float("inf")
        lines = [CHECKING] if self._is_checking_files() else []
        if node.me.replaces is not None:  # this node gets the replaced node's segments only after its removal
            old = node.image.nodes.get(node.me.replaces[0])
            if old is not None and old.incarnation == node.me.replaces[1] and not old.is_leaving:
                lines.append(f"waiting for the removal of node {old.id}, which it replaces")
        is_complete = not lines
        lacking = await node.slicer.run(lacking_on(me, node.image, node.led.log_config))
        if lacking.open_segments:
            lines.append(f"waiting to be an in-sync replica of {_counted(lacking.open_segments, 'partition')}")
        if lacking.sealed_segments:
            segments = _counted(lacking.sealed_segments, "sealed segment")
            lines.append(f"waiting for copies of {segments} ({lacking.size_bytes / 1e6:,.1f} MB)")
        return lines, lacking.open_segments + lacking.sealed_segments if is_complete else float("inf")


def _counted(number: int, thing: str) -> str:
    return f"{number:,} {thing}{'' if number == 1 else 's'}"
