"""Decides which commands may use the metadata log's reserve of disk space, so that a topic can always be deleted.

Followers must store every entry, so the node that proposes a command holds it back. The closer a command is to freeing
space, the more of the reserve it may use. So the early steps of freeing a disk can't use up what the last one needs.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from enum import IntEnum

from walrusmq.broker.lifecycle import Lifecycle
from walrusmq.broker.metadata.commands import (
    Command,
    CommandBatch,
    DeleteTopic,
    EndSession,
    HideTopic,
    MarkLeaving,
    MoveLogStart,
    RegisterNode,
    RemoveNode,
    ResourceType,
    RolloverSegment,
    SetConfigs,
    SetHolders,
    UnregisterNode,
)
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.profiles import SetProfile
from walrusmq.broker.metadata.store_claim import BeginTurn
from walrusmq.consensus.errors import ProposalRefused
from walrusmq.consensus.reserve import Reserve

ENTRY_BYTES = 64
"""What an entry takes in the log besides its command, rounded up."""
ESSENTIAL = (DeleteTopic, HideTopic, RegisterNode, SetProfile, UnregisterNode, EndSession, MarkLeaving, RemoveNode)


class Share(IntEnum):
    """The percentage of the reserve that may be in use after a write of this kind."""

    ORDINARY = 30
    MARKING = 45
    """It makes records deletable: a config, or a log start that drops no segment yet."""
    SEALING = 60
    """It helps to seal a segment whose records are all deleted, or to upload one that is past local retention."""
    FREEING = 75
    """It drops a segment, or its local replicas."""
    ALL = 100


class ReserveSpent(ProposalRefused):
    """The disks are full, and the rest of the reserve is kept for other commands. Nothing was written."""


def share_of(command: Command, image: ClusterImage) -> Share:
    """How much of the reserve a command may use."""
    if isinstance(command, (*ESSENTIAL, CommandBatch)):  # a batch's commands were admitted one by one
        return Share.ALL
    if isinstance(command, SetConfigs) and command.resource_type in (ResourceType.TOPIC, ResourceType.BROKER):
        return Share.MARKING
    if not isinstance(command, MoveLogStart | RolloverSegment) or command.topic_id not in image.topics:
        return Share.ORDINARY

    partition = image.partition(command.topic_id, command.partition)
    if isinstance(command, MoveLogStart):
        if command.ended_points:
            return Share.FREEING
        oldest = next(
            (segment for segment in partition.sealed if segment.size_bytes and not partition.keeps(segment)), None
        )
        return Share.FREEING if oldest and oldest.end_offset <= command.log_start_offset else Share.MARKING
    if command.is_discard:
        return Share.FREEING
    if command.next_members != [command.leader]:
        return Share.ALL  # another node has accepted the next segment, so its disk isn't full
    return Share.SEALING if command.first_offset < command.end_offset <= partition.log_start_offset else Share.ORDINARY


class ReserveShares:
    """Admits this node's proposals, by its own reserve and by that of the voters."""

    def __init__(self, reserve: Reserve, image: ClusterImage, lifecycle: Lifecycle) -> None:
        self._reserve = reserve
        self._image = image
        self._lifecycle = lifecycle
        self._proposed_bytes = 0
        """What the proposals in progress will take."""
        self._offloading: list[tuple[tuple[bytes, int, int], Share]] = []
        self.voters_used_percent = 0
        """A majority of the voters has used at most this much of its reserve, according to the controller."""

    @contextmanager
    def offloading(self, segment: tuple[bytes, int, int], share: Share) -> Iterator[None]:
        """Give this share to the commands that move a segment (topic id, partition, id) to the object store."""
        self._offloading.append((segment, share))
        try:
            yield
        finally:
            self._offloading.remove((segment, share))

    def _share_of(self, command: Command) -> Share:
        shares = [share_of(command, self._image)]
        if isinstance(command, BeginTurn):
            shares += [share for _, share in self._offloading]
        elif isinstance(command, SetHolders):
            changed = command.topic_id, command.partition, command.segment_id
            shares += [share for segment, share in self._offloading if segment == changed]
        return max(shares)

    @contextmanager
    def admit_proposal(self, command: Command, size_bytes: int) -> Iterator[None]:
        """Count a proposal while it is in progress. Raises ReserveSpent. A node's start may propose anything."""
        size_bytes += ENTRY_BYTES
        share = self._share_of(command) if self._lifecycle.is_serving else Share.ALL
        if share is not Share.ALL and self._would_exceed(share, size_bytes):
            raise ReserveSpent("the disk is full, and its last space is kept for deleting topics and records")

        self._proposed_bytes += size_bytes
        try:
            yield
        finally:
            self._proposed_bytes -= size_bytes

    def _would_exceed(self, share: Share, size_bytes: int) -> bool:
        """If no reserve is left to protect, the write may as well fail. The node then reports that it isn't ready."""
        if self.voters_used_percent > share:
            return True
        used_by = self._reserve.percent_used_by
        return used_by(self._proposed_bytes + size_bytes) > share and used_by(0) < Share.ALL
