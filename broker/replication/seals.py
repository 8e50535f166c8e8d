"""Seals a segment of a replicated partition, and chooses the members of the next segment.

A leader and a failover both use these steps. The first two overlap, since each waits for the members' disks.

1. Gather holders: enough nodes confirm that they have the whole segment on their disks.
2. Offer the next segment. Those that accept are its members.
3. Propose the rollover. It is refused if one of these nodes has restarted or died in the meantime.

On full disks, the first two steps fail. If all of the segment's records are deleted, the next attempt *discards* it:
the segment is sealed as empty. That needs no holders, and the next members may use their reserves for the offer.
"""

import asyncio
import copy
import logging
from collections.abc import Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from walrusmq.broker.metadata.commands import Confirmation
from walrusmq.broker.metadata.image import PartitionImage
from walrusmq.broker.metadata.members import confirmations, is_draining, min_insync, possible_replicas
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partitions.moves import Moves
from walrusmq.broker.partitions.rollovers import propose_rollover, rollover_command
from walrusmq.broker.placement.holders import emergency_holders
from walrusmq.broker.placement.layout import draw_of
from walrusmq.broker.placement.members import Change, assigned_with, new_assignment, wanted_change, wanted_members
from walrusmq.broker.replication.close_requests import CloseRequests
from walrusmq.broker.replication.rejoins import Rejoins
from walrusmq.broker.replication.stream import ReplicatedSegment
from walrusmq.protocol.errors import NotEnoughReplicas, NotLeaderOrFollower
from walrusmq.protocol.messages.internal.close_segments import Answer, Question, Step
from walrusmq.runtime.work.tasks import all_of
from walrusmq.segments.leader import sealing
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.log.producer_snapshots import encode_snapshot, up_to
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.rollover_reason import Effect, RolloverReason
from walrusmq.segments.segment import NO_TIMESTAMP, OpenSegment, OpenTransaction, SealedSegment

logger = logging.getLogger("walrusmq.rollovers")


@dataclass(slots=True, kw_only=True)
class Seal:
    """The state of one attempt to seal a segment. This node has the complete segment."""

    topic_id: bytes
    index: int
    config: LogConfig
    sealed: SealedSegment
    next_first_offset: int
    producers: bytes
    """The encoded producer state at the segment's end."""
    still_open: Sequence[OpenTransaction]
    change: Change
    confirmed: Mapping[int, Confirmation]
    """The live nodes and their incarnations (process starts), as they were before this attempt sent any request."""
    members: Sequence[int]
    """The members that have all or nearly all of the segment. They are the first to be asked to hold it."""
    leaders: Sequence[int]
    """The candidates to lead the next segment, best first. If none accepts, this node leads it."""
    rotates: bool = False
    """Whether the followers rotate with the leader.

    If so, the layout gives the next leader its followers. Otherwise the assigned nodes are preferred.
    """
    relies_on: Sequence[int] = ()
    """In a failover, the nodes whose answers determined the segment's end."""
    failed: dict[int, str] = field(default_factory=dict)
    """The nodes that haven't confirmed their replicas in this attempt, with the reason."""

    accepted: dict[int, Answer] = field(default_factory=dict)
    """The answers of the nodes that have accepted the next segment."""
    refused: dict[int, str] = field(default_factory=dict)
    """The nodes that have refused the next segment, or timed out. They may still hold this one."""

    is_discard: bool = False

    def discarding(self) -> Seal:
        """A new attempt, which seals the segment without its records."""
        empty = replace(
            self.sealed,
            size_bytes=0,
            max_timestamp=NO_TIMESTAMP,
            max_timestamp_offset=NO_TIMESTAMP,
            holders=(),
            abort_count=0,
            crossing_aborts=(),
        )
        return replace(self, sealed=empty, is_discard=True, failed={}, accepted={}, refused={})

    @property
    def unable(self) -> dict[int, str]:
        """The nodes that can't be members of the next segment, with the reason."""
        return self.refused | self.failed

    def question(self, step: Step) -> Question:
        """Build the part of a CloseSegments request that asks a node to perform this step."""
        return Question(
            step=step,
            topic_id=self.topic_id,
            partition=self.index,
            segment_id=self.sealed.id,
            size_bytes=self.sealed.size_bytes,
            next_first_offset=self.next_first_offset,
            producers=self.producers if step is Step.OFFER else b"",
        )


class Seals:
    """Seals a replicated segment, and picks the next members.

    It proposes the seal only after enough nodes hold the whole segment.
    """

    def __init__(self, parts: NodeParts, requests: CloseRequests, rejoins: Rejoins, moves: Moves) -> None:
        self._moves = moves
        self._parts = parts
        self._me = parts.me
        self._image = parts.image
        self._requests = requests
        self._rejoins = rejoins

    def due_move(self, partition: Partition) -> Change | None:
        """The change that is due, if it needs another leader. Any rollover makes the other changes."""
        known = self._image.partition(partition.topic_id, partition.index)
        unproven = self._rejoins.unproven(self._parts.clock.monotonic())
        change = wanted_change(self._image, known, partition.config, unproven)
        return change if change is not None and change.needs_another_leader else None

    async def roll_over(
        self, partition: Partition, sealed: SealedSegment, change: Change, leaders: Sequence[int]
    ) -> None:
        """As the leader, try to record a segment's seal. Raises KafkaError."""
        followers = partition.followers
        lost: set[int] = set()
        if isinstance(followers, ReplicatedSegment):
            await followers.caught_up()
            lost = followers.lost

        known = self._image.partition(partition.topic_id, partition.index)
        confirmed = confirmations(self._image)
        if partition.is_gone or self._me.node_id not in confirmed:
            raise NotLeaderOrFollower("this node was declared dead, and must register again")
        is_unwanted = partition.is_all_deleted and not known.keeps_open
        if partition.sealed is not None and partition.log.segment.is_replicated and is_unwanted:
            await self.record(self._discard_of(partition, partition.sealed, confirmed))
            return

        seal = Seal(
            topic_id=partition.topic_id,
            index=partition.index,
            config=partition.config,
            sealed=sealed,
            next_first_offset=sealed.end_offset,
            producers=encode_snapshot(partition.producers.snapshot(self._parts.clock.now_ms())),
            still_open=partition.log.transactions.still_open(),
            change=change,
            confirmed=confirmed,
            members=[node_id for node_id in self._image.current_members(known) if node_id not in lost],
            leaders=leaders,
            rotates=change.reason.implies(Effect.ROTATES) and partition.rotates_leader and change.next_leader is None,
        )
        await self.record(seal, partition)

    def _discard_of(self, partition: Partition, sealed: SealedSegment, confirmed: Mapping[int, Confirmation]) -> Seal:
        """End the segment at its high watermark, and forget the batches beyond it, so that their retries are stored.

        The high watermark is final: the leader has synced its log, and each follower has all of it, or is lost. The
        leader reopens the partition from an offer and in a new epoch, as after a failover.
        """
        end_offset = partition.high_watermark
        transactions = copy.copy(partition.log.transactions)
        transactions.rewind(end_offset)
        producers = encode_snapshot(up_to(partition.producers.snapshot(self._parts.clock.now_ms()), end_offset))
        members = self._image.current_members(self._image.partition(partition.topic_id, partition.index))

        seal = Seal(
            topic_id=partition.topic_id,
            index=partition.index,
            config=partition.config,
            sealed=replace(sealed, end_offset=end_offset),
            next_first_offset=end_offset,
            producers=producers,
            still_open=transactions.still_open(),
            change=Change(RolloverReason.RECOVERY),
            confirmed=confirmed,
            members=members,
            leaders=(),
        )
        return seal.discarding()

    async def record(self, seal: Seal, led: Partition | None = None) -> None:
        """Gather holders, offer the next segment, and propose. Raises NotEnoughReplicas and other KafkaErrors.

        ``led`` is the partition, if this node leads it. Its own log is sealed meanwhile, which may raise SegmentGone.
        """
        image = self._image
        partition = image.partition(seal.topic_id, seal.index)
        old = partition.open
        needed = min_insync(image, partition, seal.config)
        if len(seal.confirmed) < needed:
            raise NotEnoughReplicas(
                f"too few nodes are live: {len(seal.confirmed)}, and min.insync.replicas is {needed}"
            )

        work: list[Coroutine[Any, Any, Any]] = [
            self._gather_holders(seal, min(needed, len(old.members))),
            self._offer_early(seal, partition, needed),
        ]
        if led is None:
            holders, _ = await all_of(*work)
        else:
            holders, _, seal.sealed = await all_of(*work, sealing.seal(led))

        members, is_synced = await self._offer(seal, partition, needed)

        command = rollover_command(
            me=self._me,
            topic_id=seal.topic_id,
            index=seal.index,
            sealed=seal.sealed,
            still_open=seal.still_open,
            reason=seal.change.reason,
            next_leader=members[0],
        )
        command.leader = old.leader
        command.members = holders
        command.next_members = members
        command.confirmed_by = [
            seal.confirmed[node_id] for node_id in dict.fromkeys((*holders, *members, *seal.relies_on))
        ]
        command.next_assigned = self._next_assigned(seal, partition, members)
        command.next_is_synced = is_synced and len(members) > 1
        command.next_first_offset = seal.next_first_offset
        if self._may_strand_readers(seal, old, members):
            floor = self._image.existing_topic(seal.topic_id).epoch_floor
            command.next_leader_epoch = max(old.leader_epoch + 1, old.id, floor)
        await propose_rollover(self._parts.proposer, command, led)

    def _may_strand_readers(self, seal: Seal, old: OpenSegment, members: Sequence[int]) -> bool:
        """Whether the leader stays, and drops a follower that may have readers. The epoch must then rise."""
        drops_follower = members[0] == old.leader and not {*old.members, *old.dropped_members} <= set(members)
        return drops_follower and self._moves.may_strand_readers(seal.config)

    async def _gather_holders(self, seal: Seal, needed: int) -> list[int]:
        """Return the nodes that confirm a complete replica. If too few members do, other nodes copy the segment."""
        if seal.is_discard:
            return []

        me = self._me.node_id
        if not seal.sealed.size_bytes:
            return [me]

        # A leader syncs its own log. In a failover, this node is asked like any other member.
        holders = [] if seal.change.reason is RolloverReason.LEADER_LOST else [me]

        holders += await self._ask(seal, Step.HOLD, [node_id for node_id in seal.members if node_id not in holders])

        backing_off = self._rejoins.backing_off(self._parts.clock.monotonic())
        others = emergency_holders(self._image, holders, seal.confirmed.keys() - {*holders, *seal.failed}, me)
        for node_id in sorted(others, key=lambda other: (other in backing_off, other not in seal.sealed.holders)):
            if len(holders) < needed:
                holders += await self._ask(seal, Step.HOLD, [node_id])

        if len(holders) < needed:
            raise NotEnoughReplicas(f"{len(holders)} of {needed} nodes have its last segment{_because(seal.failed)}")
        return holders

    async def _offer_early(self, seal: Seal, partition: PartitionImage, needed: int) -> None:
        """Make the first offers while the holders sync.

        A member that is behind gets none yet: files of the next segment would make its missing log look lost.
        """
        leader = self._next_leader(seal)
        behind = {*partition.open.members, *partition.open.dropped_members} - set(seal.members)
        members = self._members(seal, partition, leader, needed)
        await self._offer_to(
            seal, leader, [node_id for node_id in self._list_unasked_members(seal, members) if node_id not in behind]
        )

    async def _offer(self, seal: Seal, partition: PartitionImage, needed: int) -> tuple[list[int], bool]:
        """Offer the next segment until enough nodes accept.

        Returns those nodes, leader first, and whether they sync each batch.
        """
        while True:
            leader = self._next_leader(seal)
            members = self._members(seal, partition, leader, needed)
            if len(members) < needed or (leader in seal.unable and not self._stays(seal, leader)):
                raise NotEnoughReplicas(f"fewer than {needed} nodes can take its next segment{_because(seal.unable)}")

            if not (unasked := self._list_unasked_members(seal, members)):
                if leader in seal.accepted:
                    return members, seal.accepted[leader].is_synced
                return members, seal.config.effective_durability is Durability.BATCH
            await self._offer_to(seal, leader, unasked)

    def _stays(self, seal: Seal, leader: int) -> bool:
        """Whether this node leads both segments. It then needs no offer."""
        return (
            leader == self._me.node_id and seal.change.reason is not RolloverReason.LEADER_LOST and not seal.is_discard
        )

    def _list_unasked_members(self, seal: Seal, members: list[int]) -> list[int]:
        asked = members[1:] if members and self._stays(seal, members[0]) else members
        return [node_id for node_id in asked if node_id not in seal.accepted]

    async def _offer_to(self, seal: Seal, leader: int, node_ids: list[int]) -> None:
        answers = await self._ask(seal, Step.OFFER, node_ids)
        seal.accepted |= answers
        if leader != self._me.node_id and leader in answers and not answers[leader].may_lead:
            if leader not in self._rejoins.backing_off(self._parts.clock.monotonic()):
                logger.info("node %d won't lead a next segment: it is draining, stopping or nearly full", leader)
            self._back_off_from(leader)

    def _next_leader(self, seal: Seal) -> int:
        me = self._me.node_id
        backing_off = self._backing_off(seal)
        answers = seal.accepted
        able = [node_id for node_id in seal.leaders if node_id in seal.confirmed and node_id not in seal.unable]

        for node_id in able:
            is_willing = answers[node_id].may_lead if node_id in answers else not is_draining(self._image, node_id)
            if is_willing and (node_id not in backing_off or len(seal.leaders) == 1):
                return node_id

        if seal.change.reason is RolloverReason.LEADER_LOST and able:
            return able[0]
        return me

    def _members(self, seal: Seal, partition: PartitionImage, leader: int, needed: int) -> list[int]:
        image = self._image
        if leader not in image.nodes:
            return []

        preferred = self._new_assignment(seal, partition, leader) or assigned_with(image, partition, leader)
        unable = {*seal.unable, *(image.nodes.keys() - seal.confirmed.keys())}
        members = wanted_members(
            image,
            leader,
            count=possible_replicas(image, partition.copies),
            preferred=preferred,
            passed_over=unable | self._backing_off(seal),
            present=() if seal.rotates else seal.members,
            draw=self._draw(seal),
        )
        if self._keeps_members(leader):
            kept = [node_id for node_id in seal.members if node_id not in unable]
            members = list(dict.fromkeys([leader, *kept, *members]))[: possible_replicas(image, partition.copies)]
        if len(members) >= needed:
            return members

        members = wanted_members(image, leader, needed, members, unable)
        stopping = [node.id for node in image.live_nodes if node.is_stopping and node.id not in unable]
        return list(dict.fromkeys([*members, *stopping]))[:needed]

    def _keeps_members(self, leader: int) -> bool:
        """Whether the next segment is about to lose its leader. Each member may then be needed for its failover."""
        return self._image.is_stopping(leader) or self._parts.lifecycle.is_cluster_stopping()

    def _backing_off(self, seal: Seal) -> set[int]:
        """Return the nodes to avoid as next members: they failed recently, and haven't kept up with this segment."""
        return self._rejoins.backing_off(self._parts.clock.monotonic()) - set(seal.members)

    def _draw(self, seal: Seal) -> int:
        return draw_of(self._image, seal.topic_id, seal.index, seal.sealed.id + 1, seal.config)

    def _new_assignment(self, seal: Seal, partition: PartitionImage, leader: int) -> list[int]:
        return new_assignment(self._image, partition, seal.change, leader, rotates=seal.rotates, draw=self._draw(seal))

    def _next_assigned(self, seal: Seal, partition: PartitionImage, members: list[int]) -> list[int]:
        """The partition's new assignment, filled up with members. An empty list keeps the present one."""
        assigned = self._new_assignment(seal, partition, members[0])
        if not assigned:
            return []
        return list(dict.fromkeys([*assigned, *members]))[: possible_replicas(self._image, partition.copies)]

    async def _ask(self, seal: Seal, step: Step, node_ids: Iterable[int]) -> dict[int, Answer]:
        """Ask nodes to perform a step, and return the successful answers. Failures are recorded in ``seal``."""
        failed = seal.refused if step is Step.OFFER else seal.failed
        asked = list(node_ids)
        question = seal.question(step)
        asking = [self._requests.ask(node_id, question) for node_id in asked]
        answers = [await asking[0]] if len(asking) == 1 else await asyncio.gather(*asking)  # a task costs as much again

        for node_id, answer in zip(asked, answers, strict=True):
            if answer.error_code:
                failed[node_id] = answer.error_message or "it refuses"
                if self._is_still_open(seal) and self._image.is_current(node_id, seal.confirmed[node_id].incarnation):
                    self._back_off_from(node_id)
        return {node_id: answer for node_id, answer in zip(asked, answers, strict=True) if not answer.error_code}

    def _is_still_open(self, seal: Seal) -> bool:
        topic = self._image.topics.get(seal.topic_id)
        return topic is not None and topic.partitions[seal.index].open.id == seal.sealed.id

    def _back_off_from(self, node_id: int) -> None:
        self._rejoins.record_failure(node_id, self._parts.clock.monotonic())


def _because(failed: Mapping[int, str]) -> str:
    return "".join(f"; node {node_id}: {why}" for node_id, why in failed.items())
