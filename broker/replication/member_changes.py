"""Changes the replicas of the partitions that this node leads, after a failure, a join or a reassignment.

An open segment's members can only shrink, by ``drops``. Any other change is a *rollover*: the segment
is sealed, and the next one opens with the new members.
"""

import logging

from walrusmq.broker.metadata.image import PartitionImage
from walrusmq.broker.metadata.members import min_insync
from walrusmq.broker.metadata.topics import is_internal
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.partitions.rollovers import Rollovers
from walrusmq.broker.placement.members import Change, wanted_change
from walrusmq.broker.replication.drops import Drops
from walrusmq.broker.replication.rejoins import Rejoins
from walrusmq.broker.replication.stream import ReplicatedSegment
from walrusmq.runtime.work.work_queue import RetryPolicy, WorkQueue
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.rollover_reason import RolloverReason

logger = logging.getLogger("walrusmq.rollovers")

CHECK_AGAIN_S = 0.5
"""The pause between checks while a partition waits for a node that has just started or failed."""


class MemberChanges:
    """Compares each open segment's members with the wanted ones, after a change of nodes, assignments or settings.

    If they differ, it requests a drop, or else starts a rollover.
    """

    def __init__(
        self, parts: NodeParts, led: LedPartitions, rollovers: Rollovers, drops: Drops, rejoins: Rejoins
    ) -> None:
        self._parts = parts
        self._image = parts.image
        self._led = led
        self._rollovers = rollovers
        self._drops = drops
        self._rejoins = rejoins
        self._checks: WorkQueue[None] = WorkQueue(
            self._check_all, 1, logger, "checking the members of segments", RetryPolicy(CHECK_AGAIN_S, CHECK_AGAIN_S)
        )
        self._has_started = False

    def start(self) -> None:
        """Check now, and whenever `check_soon` is called."""
        self._has_started = True
        self.check_soon()

    async def stop(self) -> None:
        """Stop checking."""
        await self._checks.stop()

    def check_soon(self) -> None:
        """Check all partitions soon."""
        if self._has_started:
            self._checks.add(None)

    def check_later(self, delay_s: float = CHECK_AGAIN_S) -> None:
        """Check all partitions after this time, unless a check is scheduled already."""
        if self._has_started:
            self._checks.add_later(None, delay_s)

    def check_new_segment(self, topic_id: bytes, index: int) -> None:
        """Schedule a check if a segment that has just opened here lacks some of its wanted members."""
        partition = self._image.partition(topic_id, index)
        if wanted_change(self._image, partition, self._led.log_config(self._image.topics[topic_id]), frozenset()):
            self.check_later()

    async def _check_all(self, _: None) -> None:
        parts = self._parts
        image = self._image
        known: dict[object, tuple[Change | None, bool]] = {}
        """The results of `_judge`, cached by members, assignment and settings. Many partitions have the same ones."""
        applied_index = image.applied_index
        led = sorted(image.partitions_led_by(parts.me.node_id), key=lambda entry: not is_internal(entry[0].name))

        async for topic, index, partition in parts.slicer.each(led):
            if not image.is_live(parts.me.node_id) or parts.lifecycle.is_shutting_down:
                return
            if partition.open.leader != parts.me.node_id or topic.id not in image.topics or image.is_fenced(partition):
                continue

            if applied_index != image.applied_index:
                applied_index = image.applied_index
                known.clear()

            config = self._led.log_config(topic)
            segment = partition.open
            key = (
                id(config),
                segment.members,
                segment.is_synced,
                partition.member_incarnations,
                partition.assigned,
                partition.former_assigned,
                partition.copies,
            )
            if key not in known:
                known[key] = self._judge(partition, config)

            change, waits = known[key]
            if change is not None and self._waits_for_majority(change):
                self.check_later()
            elif change is not None and self._drops.request((topic.id, index)):
                self.check_later()  # in case the drop fails
            elif change is not None:
                self._begin(topic.id, index, change)
            elif waits:
                self.check_later()

    def _waits_for_majority(self, change: Change) -> bool:
        lifecycle = self._parts.lifecycle
        if change.reason is RolloverReason.REPLICA_LOST:
            return lifecycle.keeps_lost_members
        return lifecycle.is_cluster_stopping()

    def _judge(self, partition: PartitionImage, config: LogConfig) -> tuple[Change | None, bool]:
        """The change that is due, and whether one may be due later."""
        unproven = self._rejoins.unproven(self._parts.clock.monotonic())
        later = wanted_change(self._image, partition, config, frozenset())
        return wanted_change(self._image, partition, config, unproven), later is not None

    def _begin(self, topic_id: bytes, index: int, change: Change) -> None:
        """The rollover waits for its turn, unless records wait for it. `Stream` expedites it if some come later."""
        partition = self._led.get(topic_id, index)
        if partition is None:
            self.check_later()
            return

        known = self._image.partition(topic_id, index)
        is_urgent = len(known.open.members) < min_insync(self._image, known, partition.config)
        if isinstance(followers := partition.followers, ReplicatedSegment):
            for node_id in set(known.open.members) - set(self._image.current_members(known)):
                followers.lose(node_id)
                is_urgent |= partition.high_watermark < partition.log_end_offset

        if partition.is_open:
            self._rollovers.begin(partition, change.reason, change.next_leader, can_wait=not is_urgent)
