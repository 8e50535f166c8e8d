"""Nodes with one deliberate bug each in how segments travel. The simulator must catch all of them."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from simulation.segment_image import ImageWithSegments
from simulation.segment_member import SegmentMember
from simulation.segment_store import SimulatedPartition, SimulatedStore
from simulation.segment_world import MemberWithSegments

from walrusmq.broker.metadata.commands import RolloverSegment
from walrusmq.broker.partitions.hand_overs import HandOvers
from walrusmq.segments.lease import ENDLESS
from walrusmq.segments.log.producers import encode_snapshot

LATE_S = 0.01


class CountsBeforeStopping(SimulatedPartition):
    """Keeps accepting records for a moment after it has counted them."""

    def roll_over(self) -> None:
        if not self.is_rolling:
            self.is_rolling = True
            counted = self.count()
            self.store.later(LATE_S, lambda: self._stop_late(counted))

    def _stop_late(self, counted: Any) -> None:
        self.stop()
        self.seal(counted)


class LeaseWithoutEnd(SegmentMember):
    """Keeps its lease as long as the process runs, whatever the controller says."""

    def lasts_until(self) -> float:
        return ENDLESS


class StaysOpen(SimulatedStore):
    """Reopens a segment that another node has taken over."""

    def release(self, topic_id: bytes, index: int) -> None:
        partition = self.partitions[index]
        super().release(topic_id, index)
        partition.is_open = True
        self.partitions[index] = partition


class HandsOverTheLastFirst(HandOvers):
    """Hands over waiting batches in reverse order."""

    def begin(self, partition: Any, leader: int, applied_index: int, waiting: list[Any]) -> None:
        super().begin(partition, leader, applied_index, waiting[::-1])


class SameEpoch(ImageWithSegments):
    """Doesn't increment the epoch when the leader changes."""

    def change(self, index: int, command: Any) -> Any:
        outcome = super().change(index, command)
        if isinstance(command, RolloverSegment):
            partition = self.cluster.partition(command.topic_id, command.partition)
            partition.open = replace(partition.open, leader_epoch=outcome.sealed.leader_epoch)
            outcome = outcome._replace(open=partition.open)
        return outcome


class MemberWithSameEpoch(MemberWithSegments):
    image_type = SameEpoch


class ForgetsProducers(SimulatedStore):
    """Takes over a segment without the previous leader's producer state."""

    async def take_offer(
        self, topic: str, topic_id: bytes, index: int, segment_id: int, first_offset: int, producers: bytes
    ) -> None:
        await super().take_offer(topic, topic_id, index, segment_id, first_offset, encode_snapshot([]))


def member_with(
    store: type[SimulatedStore] = SimulatedStore, hand_overs: type[HandOvers] = HandOvers
) -> type[SegmentMember]:
    """A member built from the given parts."""

    class Member(SegmentMember):
        store_type = store
        hand_overs_type = hand_overs

    return Member


def store_with(kind: type[SimulatedPartition]) -> type[SimulatedStore]:
    """A store with partitions of this kind."""

    class Store(SimulatedStore):
        partition = kind

    return Store
