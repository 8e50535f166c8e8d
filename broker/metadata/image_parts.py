"""The nodes, topics and partitions of the cluster *image*, which is each node's copy of the metadata.

Only applied commands change them. The *holders* of a sealed segment keep it.
"""

from bisect import bisect_right
from dataclasses import dataclass, field, replace
from itertools import chain
from operator import attrgetter
from typing import NamedTuple

from walrusmq.broker.metadata.chain_summary import ChainSummary, summarize
from walrusmq.broker.metadata.commands import DERIVED_EPOCH, CompactSegment, Loss, RolloverSegment, SetHolders
from walrusmq.broker.metadata.profiles import NodeProfile
from walrusmq.broker.metadata.restore_points import RecordsPoint
from walrusmq.broker.metadata.tails import Tail, still_needed
from walrusmq.broker.metadata.transaction_facts import image_aborts, image_transactions, pass_on_aborts
from walrusmq.protocol.primitives import ZERO_UUID
from walrusmq.segments.log_config import FOREVER
from walrusmq.segments.rollover_reason import EPOCH_RAISING_REASONS
from walrusmq.segments.segment import OpenSegment, SealedSegment

DISTRUSTED = -2
"""Stands for a member's incarnation once it has reported a loss in that segment. It makes `has_lost` true."""
NO_LOSSES = (0, 0)
type Address = tuple[str, int]


@dataclass(slots=True)
class NodeImage:
    """A node's latest registration. Its ``incarnation`` is that registration's index in the metadata log."""

    id: int
    incarnation: int
    rack: str | None
    listeners: dict[str, Address]
    """Host and port by the listener's name."""
    software_version: str
    highest_feature_level: int
    is_live: bool = True
    """Whether its session is active. Only live nodes are shown to clients and given new partitions."""
    is_leaving: bool = False
    """Whether it is about to be removed."""
    run_id: bytes = ZERO_UUID
    """The random id of the node's last start. It is zero if the node started before `Feature.REPLICATION`."""
    losses: tuple[int, ...] = NO_LOSSES
    """Two incarnations: the last that reported a data `Loss` of either kind, and the last that reported `Loss.ANY`."""
    profile: NodeProfile | None = None
    """None until the node has sent it at a level with `Feature.CLUSTER_SETTINGS`."""
    former_profile: NodeProfile | None = field(default=None, compare=False, repr=False)
    """That of its previous run, only for warnings. Snapshots don't have it."""
    awaited: tuple[str, ...] = ()
    """The capabilities that a new node needs before it gets partitions to lead."""
    is_stopping: bool = False
    """Whether it is live, but about to stop. It gets nothing to lead."""
    has_uploaded: bool = False
    """Whether the object store has all that this incarnation has acknowledged in the open segments that it leads."""

    def has_lost(self, loss: Loss, incarnation: int) -> bool:
        """Whether the node has had this loss, or a worse one, since that incarnation began."""
        return self.losses[loss - 1] > incarnation


class RolledOver(NamedTuple):
    """A rollover's result: the segment that it sealed, and the one that it opened."""

    sealed: SealedSegment
    open: OpenSegment


class HoldersChanged(NamedTuple):
    """The result of SetHolders. ``new`` is None if the segment was removed from its partition."""

    old: SealedSegment
    new: SealedSegment | None
    merged: tuple[SealedSegment, ...] = ()
    """The segments before ``old`` that ``new`` replaces too."""


class Cleaned(NamedTuple):
    """How far a partition is compacted."""

    offset: int = 0
    """No record before this offset has an older record with its key."""
    expiry_ms: int = FOREVER
    """When the next tombstone before that offset may be removed."""
    erased_index: int = 0
    """The index in the metadata log at which compaction last had to start over."""


NOT_CLEANED = Cleaned()


@dataclass(slots=True)
class PartitionImage:
    """A partition's chain of segments, oldest first; the last one is open.

    ``member_incarnations`` holds the incarnation of each of ``open.members`` at the time the segment was opened.
    """

    assigned: tuple[int, ...]
    log_start_offset: int
    sealed: list[SealedSegment]
    open: OpenSegment
    member_incarnations: tuple[int, ...]
    copies: int = 1
    """The replication factor, or `AUTO_REPLICAS`. Stored and wire formats call it ``copies``, so the image does too."""
    former_assigned: tuple[int, ...] = ()
    former_copies: int = 1
    """The nodes and the replication factor from before a reassignment, which a cancellation restores.

    While ``former_assigned`` isn't empty, leaders don't rotate, and sealed segments move to the assigned nodes.
    """
    unwitnessed_id: int = 0
    """The id of the last segment that was sealed in a failover where all the confirming members had restarted.

    Those members may have lost records. So a longer replica of that segment may contain acknowledged records.
    """
    cleaned: Cleaned = NOT_CLEANED
    tails: tuple[Tail, ...] = ()
    """The uploaded pieces of the open segment, and of sealed segments that have no object yet, oldest first."""
    is_automatic: bool = False
    """Whether the cluster has chosen the assigned nodes. It is False if that isn't known, as before feature level 7."""
    points: tuple[RecordsPoint, ...] = ()
    """The deleted offsets that can be restored, oldest first. Their segments stay in ``sealed``."""
    lowered_below_id: int = 0
    lowered_index: int = 0
    """The segments below that id existed when the command at this index lowered the retention."""
    _summary: ChainSummary | None = field(default=None, init=False, compare=False, repr=False)

    @property
    def sealed_count(self) -> int:
        """The number of sealed segments."""
        return len(self.sealed)

    @property
    def summary(self) -> ChainSummary:
        """Totals of the sealed segments. They are kept until `segments_changed` is called."""
        if self._summary is None:
            self._summary = summarize(self.sealed, self.open.first_offset)
        return self._summary

    @property
    def is_reassigning(self) -> bool:
        """Whether a reassignment has yet to make the first assigned node the leader, or to move a segment."""
        if not self.former_assigned:
            return False
        assigned = set(self.assigned)
        limit = max(self.copies, len(self.assigned))
        moving = (segment.holders for segment in reversed(self.sealed) if segment.size_bytes and not segment.stored_key)
        places = chain([self.open.members], moving)
        return self.open.leader != self.assigned[0] or any(
            len(at) > limit or not assigned.issubset(at) for at in places
        )

    def segment_after(self, segment_id: int) -> SealedSegment | OpenSegment:
        """The first sealed segment with a higher id, or else the open segment, whatever its id."""
        place = bisect_right(self.sealed, segment_id, key=attrgetter("id"))
        return self.sealed[place] if place < len(self.sealed) else self.open

    def assign(self, assigned: tuple[int, ...], factor: int, *, is_reassignment: bool) -> None:
        """Set the nodes and the replication factor. Cancelling restores the state before the first reassignment."""
        if not is_reassignment:
            self.former_assigned = ()
        elif not self.is_reassigning:
            self.former_assigned = self.assigned
            self.former_copies = self.copies
        if is_reassignment:
            self.is_automatic = False

        self.assigned = assigned
        self.copies = factor
        self.segments_changed()

    def segments_changed(self) -> None:
        """Call after each change of the segments. It may have finished a reassignment."""
        self._summary = None
        self.prune_tails()
        if not self.is_reassigning:
            self.former_assigned = ()

    def prune_tails(self) -> None:
        """Drop the tails whose segments are uploaded, rewritten or gone."""
        if self.tails:
            self.tails = still_needed(self.tails, self.sealed, self.open.id)

    def roll_over(
        self,
        command: RolloverSegment,
        members: tuple[int, ...],
        next_members: tuple[int, ...],
        next_incarnations: tuple[int, ...],
        epoch_floor: int,
        absent_members: tuple[int, ...] = (),
    ) -> RolledOver:
        """Seal the open segment with the command's metadata, which has been checked, and open the next.

        An empty segment is dropped if the command changes the leader or sets ``next_assigned``. Otherwise an idle
        partition would gain an empty segment each time it moves.
        """
        old = self.open
        sealed = SealedSegment(
            id=old.id,
            leader=old.leader,
            leader_epoch=old.leader_epoch,
            first_offset=old.first_offset,
            end_offset=command.end_offset,
            size_bytes=command.size_bytes,
            max_timestamp=command.max_timestamp,
            max_timestamp_offset=command.max_timestamp_offset,
            holders=members,
            abort_count=command.abort_count,
            crossing_aborts=image_aborts(command.crossing_aborts),
            was_replicated=old.is_replicated,
            absent_members=absent_members,
            written_ms=command.written_ms,
        )

        opened = OpenSegment(
            id=old.id + 1,
            leader=command.next_leader,
            leader_epoch=self._next_epoch(command, epoch_floor),
            first_offset=max(command.end_offset, command.next_first_offset),
            members=next_members,
            is_synced=command.next_is_synced,
            transactions=image_transactions(command.open_transactions),
        )

        stays = command.next_leader == old.leader and command.next_assigned is None
        if command.end_offset > old.first_offset or stays:
            self.sealed.append(sealed)
        self.open = opened
        self._summary = None
        self.prune_tails()

        if self.former_assigned:
            self.segments_changed()
        elif command.next_assigned:
            self.assigned = tuple(command.next_assigned)
        elif command.next_assigned is not None:  # the partition may have gained replicas
            added = [node_id for node_id in next_members if node_id not in self.assigned]
            self.assigned += tuple(added[: max(0, len(next_members) - len(self.assigned))])
        elif not set(next_members) <= set(self.assigned):
            self.assigned = next_members
        self.member_incarnations = next_incarnations
        return RolledOver(sealed, opened)

    def _next_epoch(self, command: RolloverSegment, epoch_floor: int) -> int:
        old = self.open
        if command.next_leader == old.leader:
            if command.next_leader_epoch != DERIVED_EPOCH:
                return max(old.leader_epoch, command.next_leader_epoch)
            if command.reason not in EPOCH_RAISING_REASONS:
                return old.leader_epoch
        return max(old.leader_epoch + 1, old.id, epoch_floor)

    def move_log_start(self, log_start_offset: int) -> tuple[SealedSegment, ...]:
        """Advance the log start, and return the sealed segments that this drops. Those of restore points stay."""
        self.log_start_offset = max(self.log_start_offset, log_start_offset)
        deleted = self.deleted_segments()

        kept: list[SealedSegment] = []
        dropped = []
        for segment in deleted:
            if self.points and self.keeps(segment):
                kept.append(segment)
            else:
                dropped.append(segment)
                if kept:
                    pass_on_aborts(kept, len(kept), segment, is_lost=True)

        self.sealed[: len(deleted)] = kept
        self.segments_changed()
        return tuple(dropped)

    def deleted_segments(self) -> list[SealedSegment]:
        """The sealed segments that lie entirely below the log start."""
        return self.sealed[: bisect_right(self.sealed, self.log_start_offset, key=attrgetter("end_offset"))]

    def keeps(self, segment: SealedSegment) -> bool:
        """Whether a restore point needs the segment."""
        return any(
            point.first_offset < segment.end_offset and segment.first_offset < point.end_offset for point in self.points
        )

    @property
    def keeps_open(self) -> bool:
        """Whether a restore point needs the open segment."""
        return bool(self.points) and self.open.first_offset < self.points[-1].end_offset

    def compact(self, place: int, command: CompactSegment) -> SealedSegment | None:
        """Apply the command's validated metadata. Returns None if nothing is left of the segment."""
        self._summary = None
        if not command.size_bytes:
            pass_on_aborts(self.sealed, place, self.sealed.pop(place), is_lost=False)
            self.prune_tails()
            return None
        compacted = replace(with_log_of(self.sealed[place], command), stored_key="")
        self.sealed[place] = compacted
        return compacted


@dataclass(slots=True)
class TopicImage:
    """A topic, with its config overrides and its partitions in index order."""

    id: bytes
    name: str
    configs: dict[str, str]
    partitions: list[PartitionImage]
    epoch_floor: int = 0
    """The minimum for new leader epochs. Clients may have seen lower epochs under this topic's name."""
    offset_floor: int = 0
    """The offset at which new partitions start.

    A restored backup lacks the partitions that were added after it. If they are added again, they mustn't reuse
    offsets.
    """
    deleted_ms: int = 0
    """When a hidden topic was deleted. 0 for any other."""
    former_configs: dict[str, str] = field(default_factory=dict)
    """The configs that a hidden topic had."""
    restored_ms: int = 0
    """When the topic, or records of it, were last restored. Their age counts from then."""

    @property
    def is_hidden(self) -> bool:
        """Whether the topic is deleted, and only kept as a restore point."""
        return self.deleted_ms != 0


def with_log_of(segment: SealedSegment, command: CompactSegment | SetHolders) -> SealedSegment:
    """The segment's metadata after its log was replaced by the generation that the command describes."""
    return replace(
        segment,
        generation=command.generation,
        size_bytes=command.size_bytes,
        max_timestamp=command.max_timestamp,
        max_timestamp_offset=command.max_timestamp_offset,
        abort_count=command.abort_count,
        crossing_aborts=image_aborts(command.crossing_aborts),
    )
