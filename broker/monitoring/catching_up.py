"""Keeps a restarted node unready until its replicas are back, so that a rolling restart can safely stop the next node.

The node waits only for replicas that the cluster can give it now, and never for a node that is down. Once it
has caught up, it isn't checked again.
"""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass, field

from walrusmq.broker.handlers.cluster_view.replica_counts import ConfigOf, Replicas
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
from walrusmq.broker.metadata.members import possible_replicas
from walrusmq.broker.placement.holders import placement_key, wanted_holders
from walrusmq.broker.placement.layout import draw_of, layout_of
from walrusmq.broker.placement.members import members_without_move
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.segment import SealedSegment

logger = logging.getLogger("walrusmq.node")

LOOK_AGAIN_S = 0.1
PAUSE_FACTOR = 10
"""The pause between two checks is at least this many times the duration of a check, which grows with the cluster."""
NO_PROGRESS_TIMEOUT_S = 120.0
"""After ``replica.rejoin.ms`` plus this time without progress, the node reports ready although it lacks replicas."""
OUTAGE_CHECK_S = 1.0
CHECKING = "checking its copies of segments"


@dataclass(slots=True)
class MissingReplicas:
    """The replicas that a node should have, and can get."""

    open_segments: int = 0
    sealed_segments: int = 0
    size_bytes: int = 0
    """The total size of the missing sealed segments."""
    offline_partitions: int = 0
    awaited: set[int] = field(default_factory=set)
    """The nodes that are down, and without which those partitions have no leader."""

    def describe_outage(self) -> str:
        """Say which nodes must start. Empty if no partition waits for one."""
        if not self.awaited:
            return ""

        names = " and ".join(f"node {node_id}" for node_id in sorted(self.awaited))
        partitions = counted(self.offline_partitions, "partition")
        return f"the cluster waits for {names}, which may have the newest records of {partitions} without a leader"


def lacking_on(node_id: int, image: ClusterImage, config_of: ConfigOf) -> Steps[MissingReplicas]:
    """Count the under-replicated segments of which this node should get a replica."""
    lacking = MissingReplicas()
    replicas = Replicas(image)
    for topic in list(image.topics.values()):
        config = config_of(topic)
        expected_replicas = _ExpectedReplicas(node_id, image, topic.id, config)
        for index, partition in enumerate(topic.partitions):
            yield
            opened = replicas.of_open(partition, config)
            if opened.awaited and not opened.has_leader:
                lacking.offline_partitions += 1
                lacking.awaited.update(opened.awaited)
            if opened.awaited or opened.replicas == 1:
                continue

            has_a_place = opened.is_under_replicated and node_id not in opened.in_sync
            if not opened.has_leader or (has_a_place and expected_replicas.is_wanted(index, partition)):
                lacking.open_segments += 1

            short = {
                holders for holders in partition.summary.holder_sets if expected_replicas.may_owe(partition, holders)
            }
            if not short:
                continue
            for segment in partition.sealed[:]:
                if segment.holders in short and expected_replicas.is_owed(index, partition, segment):
                    lacking.sealed_segments += 1
                    lacking.size_bytes += segment.size_bytes
                yield
    return lacking


class _ExpectedReplicas:
    """Says which of a topic's replicas a node should get. It caches the answers, since most segments are alike."""

    def __init__(self, node_id: int, image: ClusterImage, topic_id: bytes, config: LogConfig) -> None:
        self._node_id = node_id
        self._image = image
        self._layout = layout_of(image)
        self._topic_id = topic_id
        self._config = config
        self._answers: dict[object, bool] = {}

    def is_wanted(self, index: int, partition: PartitionImage) -> bool:
        """Whether the node should be a member of the partition's next segment."""
        draw = draw_of(self._image, self._topic_id, index, partition.open.id + 1, self._config)
        key = partition.open.members, partition.assigned, partition.copies, draw
        if key not in self._answers:
            self._answers[key] = self._node_id in members_without_move(self._image, partition, draw=draw)
        return self._answers[key]

    def may_owe(self, partition: PartitionImage, holders: tuple[int, ...]) -> bool:
        """Whether segments with these holders lack a replica that the node could get.

        A replica that only replaces a dead node's doesn't count. Otherwise all nodes might be unready at once.
        """
        if self._node_id in holders or not any(map(self._image.is_live, holders)):
            return False
        staying = sum(holder in self._layout.nodes for holder in holders)
        return staying < possible_replicas(self._image, partition.copies)

    def is_owed(self, index: int, partition: PartitionImage, segment: SealedSegment) -> bool:
        """Whether repair picks this node for the segment's missing replica."""
        if not segment.size_bytes or segment.stored_key:
            return False
        draw = draw_of(self._image, self._topic_id, index, segment.id, self._config)
        key = placement_key(partition, segment), draw
        if key not in self._answers:
            wanted = wanted_holders(self._image, partition, segment, self._config, draw=draw, is_settled=False)
            self._answers[key] = self._node_id in wanted
        return self._answers[key]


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
        self.outage = ""
        """Which nodes the partitions have waited for since this node's start. The node is ready all the same."""

    def start(self) -> None:
        """Call this just before the node serves. A one-node cluster has nothing to wait for."""
        image = self._node.image
        if len(image.nodes) > 1 and image.topics:
            self.waits_for = [CHECKING]
            self._tasks.run(self._watch(), "waiting for this node's replicas")

    async def stop(self) -> None:
        """Stop checking for missing replicas."""
        await self._tasks.end()

    async def _watch(self) -> None:
        await self._wait_for_replicas()

        node = self._node
        while True:
            lacking = await node.slicer.run(lacking_on(node.me.node_id, node.image, node.led.log_config))
            outage = lacking.describe_outage()
            if outage and not self.outage:
                logger.warning("%s", outage)

            self.outage = outage
            if not outage:
                return
            await asyncio.sleep(OUTAGE_CHECK_S)

    async def _wait_for_replicas(self) -> None:
        node = self._node
        clock = self._node.awake
        progress_s = clock.monotonic()
        fewest = float("inf")
        repaired_bytes = 0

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
                progress_s = now_s
                fewest = count
                repaired_bytes = node.metrics.repaired_bytes
            elif (
                not self.has_given_up
                and now_s - progress_s > NO_PROGRESS_TIMEOUT_S + node.settings.replica_rejoin_ms / 1000
            ):
                self.has_given_up = True
                logger.warning(
                    "this node now counts as ready, but it has made no progress for %.0f s, and is still %s. "
                    "Run `walrusmq doctor` before you stop another node",
                    now_s - progress_s,
                    "; ".join(self.waits_for),
                )

            await asyncio.sleep(max(LOOK_AGAIN_S, PAUSE_FACTOR * (now_s - began_s)))

    async def _find_missing(self) -> tuple[list[str], float]:
        """Return lines that say why the node isn't ready, and the number of segments that it waits for."""
        node = self._node
        me = self._node.me.node_id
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
            lines.append(f"waiting to be an in-sync replica of {counted(lacking.open_segments, 'partition')}")
        if lacking.sealed_segments:
            segments = counted(lacking.sealed_segments, "sealed segment")
            lines.append(f"waiting for copies of {segments} ({lacking.size_bytes / 1e6:,.1f} MB)")

        return lines, lacking.open_segments + lacking.sealed_segments if is_complete else float("inf")
