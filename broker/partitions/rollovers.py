"""Performs *rollovers*: seals a partition's open segment, records that in the metadata log, and opens the next.

By default, the next segment is led by the next node in the *ring*, which is the nodes in the order of their ids. This
is called *rotation*. ``segments/leader/sealing.py`` does the work on the files. For a replicated partition,
``replication/seals.py`` chooses the replicas and records the rollover.
"""

import asyncio
import contextlib
import logging
import math
from collections import OrderedDict
from collections.abc import Callable, Sequence
from enum import IntEnum
from functools import partial
from typing import TYPE_CHECKING, Protocol

from walrusmq.broker.metadata.commands import RolloverSegment
from walrusmq.broker.metadata.image import StaleIncarnation
from walrusmq.broker.metadata.members import possible_replicas
from walrusmq.broker.metadata.transaction_facts import command_aborts, command_transactions
from walrusmq.broker.pacing.bursts import Bursts
from walrusmq.broker.pacing.ranked_slots import RankedSlots
from walrusmq.broker.placement.leaders import next_in_ring, successors
from walrusmq.broker.placement.members import Change
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import KafkaError, NotEnoughReplicas, NotEnoughReplicasAfterAppend
from walrusmq.protocol.messages.internal.offer_segment import OfferSegmentRequest
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.work.tasks import start_task
from walrusmq.segments.leader.sealing import SegmentGone, outline, seal
from walrusmq.segments.log.producer_snapshots import encode_snapshot
from walrusmq.segments.rollover_reason import Effect, RolloverReason

if TYPE_CHECKING:
    from walrusmq.broker.cluster.peer_handlers import CallPeer
    from walrusmq.broker.data_folder import NodeIdentity
    from walrusmq.broker.metadata.proposer import Proposer
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.segments.leader.append_queue import AppendQueue
    from walrusmq.segments.leader.partition import Partition
    from walrusmq.segments.segment import OpenTransaction, SealedSegment

logger = logging.getLogger("walrusmq.rollovers")

#: The delay before retrying a proposal whose outcome is unknown.
RETRY_S = 0.25
#: While thousands of rollovers keep failing, as on full disks, each waits longer, so that all stay within this rate.
RETRIES_PER_S = 200
#: How often a proposal is repeated at once because the nodes have changed.
MAX_STALE_TRIES = 3
#: How long a node has to accept the next segment; producers wait meanwhile.
OFFER_TIMEOUT_MS = 500
#: How many segments a node closes at once. They share requests and syncs, but more would delay the urgent ones.
CLOSES_AT_ONCE = 100
#: A rollover that can wait begins only while fewer than this many are under way. With more, each would take longer.
SPREAD_AT_ONCE = 16
#: A partition that was written this recently probably has an active producer.
BUSY_S = 10.0
#: When a node fails, thousands of partitions may have the same problem.
WARNINGS_PER_S = 5


class Urgency(IntEnum):
    """The order in which segments are closed when many wait."""

    COORDINATOR = 0
    BUSY = 1
    RECENT = 2
    """A partition that has lost a follower, and will probably soon get a batch that has to wait."""
    IDLE = 3
    UNHURRIED = 4
    """A partition that still takes records."""
    SPARE = 5
    """A failover that another node is probably already handling."""


type _Key = tuple[Partition, int]
"""A partition, and the id of the segment that is being sealed."""


class _Rollover:
    """The rollover of one segment, from its request to its end."""

    __slots__ = ("change", "is_admitted", "may_retry", "stopped_s", "task")

    def __init__(self, change: Change) -> None:
        self.change = change
        self.is_admitted = asyncio.Event()
        """Set when it may ask for one of the `Rollovers.slots`."""
        self.may_retry = asyncio.Event()
        """Set to end the pause after a failure."""
        self.stopped_s = math.inf
        self.task: asyncio.Task[None]


class ReplicatedSeals(Protocol):
    """The interface of `Seals`, which is in a higher layer, and is only imported in a cluster."""

    async def roll_over(
        self, partition: Partition, sealed: SealedSegment, change: Change, leaders: Sequence[int]
    ) -> None: ...

    def due_move(self, partition: Partition) -> Change | None: ...


class Rollovers:
    """Runs at most one rollover per segment. Once a segment is stopped, its rollover retries until it is sealed."""

    def __init__(
        self, parts: NodeParts, appends: AppendQueue, call_peer: CallPeer, seals: Callable[[], ReplicatedSeals]
    ) -> None:
        self._me = parts.me
        self._image = parts.image
        self._proposer = parts.proposer
        self._metrics = parts.metrics
        self._disk = parts.disk
        self._appends = appends
        self._call_peer = call_peer
        self._seals = seals

        self._running: dict[_Key, _Rollover] = {}
        self._waiting: OrderedDict[_Key, _Rollover] = OrderedDict()
        """Those of `_running` that aren't admitted yet: the coordinators' partitions, and then the oldest first."""
        self._admitted: set[_Key] = set()
        """Those that are admitted, and haven't failed. One that keeps retrying must not hold up the rest."""
        self._bursts = Bursts(parts.metrics.produce_requests)
        self._is_resting = self._is_finishing = False
        self.slots = RankedSlots(CLOSES_AT_ONCE)
        """Limits how many segments are being closed at once, by rollovers and failovers together."""
        self._warnings = LogBudget(WARNINGS_PER_S)

    def begin(
        self,
        partition: Partition,
        reason: RolloverReason,
        next_leader: int | None = None,
        *,
        assigned: Sequence[int] = (),
        can_wait: bool = False,
    ) -> asyncio.Task[None]:
        """Seal the partition's open segment, unless that is under way.

        The next segment opens on ``next_leader`` if that node accepts it. None means the next node in the ring.
        ``assigned`` is as in `Change`.

        With ``can_wait``, and for a segment's age, the partition takes records until its turn has come. Any other call
        stops it at once, and replaces the reason of a rollover that still waits.
        """
        key = partition, partition.log.segment.id
        change = Change(reason, next_leader, assigned)
        if (rollover := self._running.get(key)) is None:
            rollover = self._running[key] = self._waiting[key] = _Rollover(change)
            rollover.task = start_task(self._roll(key), name=f"rollover {partition}")
            rollover.task.add_done_callback(partial(self._ended, key))
            self._waiting.move_to_end(key, last=not partition.config.is_reserved)

        if rollover.stopped_s == math.inf and not (can_wait or reason.implies(Effect.CAN_WAIT)):
            rollover.change = change
            self._stop(partition, rollover)
            self.slots.promote(key, _urgency(partition, reason))

        # Spreading out would gain nothing for a partition that has lost a member: it can't acknowledge records anyway.
        if key in self._waiting and (reason is RolloverReason.REPLICA_LOST or not partition.is_open):
            self._admit(key)
        self._admit_next()
        return rollover.task

    def _admit_next(self) -> None:
        while self._waiting and len(self._admitted) < SPREAD_AT_ONCE and not self._is_resting:
            if wait_s := self._bursts.try_to_begin():
                self._is_resting = True
                asyncio.get_running_loop().call_later(wait_s, self._end_rest)
            else:
                self._admit(next(iter(self._waiting)))

    def _end_rest(self) -> None:
        self._is_resting = False
        self._admit_next()

    def _admit(self, key: _Key) -> None:
        self._admitted.add(key)
        self._waiting.pop(key).is_admitted.set()

    def _make_way(self, key: _Key) -> None:
        self._admitted.discard(key)
        self._admit_next()

    def _stop(self, partition: Partition, rollover: _Rollover) -> None:
        partition.stop()
        rollover.stopped_s = min(rollover.stopped_s, asyncio.get_running_loop().time())

    def _ended(self, key: _Key, task: asyncio.Task[None]) -> None:
        del self._running[key]
        self._waiting.pop(key, None)
        self._make_way(key)

        error = None if task.cancelled() else task.exception()
        if error is not None:
            partition, segment_id = key
            logger.error("the rollover of %s:%d failed, nothing can be appended", partition, segment_id, exc_info=error)
            self._appends.refuse(partition, f"the rollover of {partition} failed: {error}")

    def scaled_timeout_s(self, usual_s: float) -> float:
        """How long to wait for a rollover: ``usual_s``, or more while the disk is slow."""
        return self._disk.scaled_timeout_s(usual_s, steps=2)

    def is_stuck(self, partition: Partition) -> bool:
        """Whether the partition's rollover has failed, and is being retried."""
        key = partition, partition.log.segment.id
        return key in self._running and key not in self._waiting and key not in self._admitted

    @property
    def stuck_count(self) -> int:
        """For how many partitions `is_stuck` holds."""
        return len(self._running) - len(self._waiting) - len(self._admitted)

    def retry_now(self, partition: Partition) -> None:
        """End the pause of a stuck rollover, because what it has failed on has changed."""
        if (rollover := self._running.get((partition, partition.log.segment.id))) is not None:
            rollover.may_retry.set()

    def count_older(self, age_s: float) -> int:
        """How many rollovers have been under way for longer than this. Their partitions take no records meanwhile."""
        before_s = asyncio.get_running_loop().time() - age_s
        return sum(
            rollover.stopped_s < before_s and not partition.is_gone
            for (partition, _), rollover in self._running.items()
        )

    async def finish(self, grace_s: float) -> None:
        """Wait up to ``grace_s`` for running rollovers. The next start finishes the rest."""
        self._is_finishing = True
        while self._waiting:
            _, waiting = self._waiting.popitem()
            waiting.task.cancel()

        if self._running:
            _, late = await asyncio.wait([rollover.task for rollover in self._running.values()], timeout=grace_s)
            for task in late:
                task.cancel()

    async def _roll(self, key: _Key) -> None:
        partition, segment_id = key
        rollover = self._running[key]
        await rollover.is_admitted.wait()

        has_failed = False
        stale_tries = 0
        while self._is_wanted(partition, segment_id):
            try:
                async with self.slots.hold(_urgency(partition, rollover.change.reason), key):
                    if not self._is_wanted(partition, segment_id):
                        return

                    self._stop(partition, rollover)
                    if partition.log.segment.is_replicated:
                        sealed = await outline(partition)  # `Seals` does the rest, at the same time on all members
                    else:
                        sealed = await seal(partition)

                    # a sync has failed: a new epoch tells consumers that records they saw may be lost
                    if partition.log.is_rewound:
                        rollover.change = Change(RolloverReason.RECOVERY)

                    if not self._is_wanted(partition, segment_id):
                        return
                    await self._record(partition, sealed, rollover.change)
            except SegmentGone:
                return
            except KafkaError as error:
                if not self._is_wanted(partition, segment_id):
                    return
                if isinstance(error, StaleIncarnation) and stale_tries < MAX_STALE_TRIES:
                    stale_tries += 1
                    continue  # a node that the command names has just died or restarted

                if not has_failed:
                    has_failed = True
                    self._report_failure(partition, error)
                    self._make_way(key)
                if self._is_finishing:
                    return

                await self._wait_to_retry(rollover)
            else:
                self._metrics.count_rollover(rollover.change.reason.label)
                self._bursts.ended(asyncio.get_running_loop().time() - rollover.stopped_s)

    async def _wait_to_retry(self, rollover: _Rollover) -> None:
        rollover.may_retry.clear()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(max(RETRY_S, self.stuck_count / RETRIES_PER_S)):
                await rollover.may_retry.wait()

    async def _record(self, partition: Partition, sealed: SealedSegment, change: Change) -> None:
        """Choose the next segment's nodes, and propose the rollover. Each retry chooses again. Raises KafkaError."""
        known = self._image.partition(partition.topic_id, partition.index)

        # On slow disks, each segment may be full before a move can begin.
        if change.reason.implies(Effect.PRODUCERS_WAIT) and len(self._image.nodes) > 1:
            change = self._seals().due_move(partition) or change

        leaders = self._candidates(partition, change.reason, change.next_leader)
        if known.former_assigned and change.next_leader is None and change.reason.implies(Effect.ROTATES):
            # Rotation pauses during a reassignment.
            change = Change(change.reason, self._me.node_id)
            leaders = ()

        wants_replicas = possible_replicas(self._image, known.copies) > 1
        if wants_replicas or partition.log.segment.is_replicated or known.former_assigned:
            await self._seals().roll_over(partition, sealed, change, leaders)
            return

        leader = await self._next_leader(partition, sealed, leaders)
        still_open = partition.log.transactions.still_open()
        command = rollover_command(
            me=self._me,
            topic_id=partition.topic_id,
            index=partition.index,
            sealed=sealed,
            still_open=still_open,
            reason=change.reason,
            next_leader=leader,
        )
        await propose_rollover(self._proposer, command, partition)

    def _report_failure(self, partition: Partition, error: KafkaError) -> None:
        """Report that a rollover can't be recorded now, so that producers aren't kept waiting."""
        if (others := self._warnings.admit(asyncio.get_running_loop().time())) is not None:
            logger.warning(
                "%s can't open its next segment, so it refuses records: the end of segment %d at offset %d couldn't "
                "be recorded (%s); retrying%s",
                partition,
                partition.log.segment.id,
                partition.log.end_offset,
                error,
                others,
            )

        why = f"{partition} can't open its next segment: {error}"
        if isinstance(error, NotEnoughReplicas):
            partition.give_up_waiting(NotEnoughReplicasAfterAppend(why))
            self._appends.refuse(partition, why, NotEnoughReplicas)
        else:
            self._appends.refuse(partition, why)

    def _is_wanted(self, partition: Partition, segment_id: int) -> bool:
        topic = self._image.topics.get(partition.topic_id)
        return topic is not None and topic.partitions[partition.index].open.id == segment_id and not partition.is_gone

    def _candidates(self, partition: Partition, reason: RolloverReason, requested: int | None) -> Sequence[int]:
        """The nodes that may lead the next segment, in the order in which they are asked."""
        me = self._me.node_id
        if requested is not None and reason is not RolloverReason.RECOVERY:
            return (requested,)

        members = partition.log.segment.members
        if reason.implies(Effect.EVACUATES) or (len(members) > 1 and partition in partition.resources.refused_writes):
            return successors(self._image, partition.topic_id, partition.index)
        return next_in_ring(self._image, me) if reason.implies(Effect.ROTATES) and partition.rotates_leader else ()

    async def _next_leader(self, partition: Partition, sealed: SealedSegment, candidates: Sequence[int]) -> int:
        """Offer the next segment to each candidate in turn. Returns the first that accepts, or else this node."""
        offer: OfferSegmentRequest | None = None
        for node_id in candidates:
            if node_id == self._me.node_id:
                break

            offer = offer or OfferSegmentRequest(
                topic_id=partition.topic_id,
                topic=partition.topic,
                partition=partition.index,
                segment_id=sealed.id + 1,
                first_offset=sealed.end_offset,
                producers=encode_snapshot(partition.producers.snapshot(partition.resources.clock.now_ms())),
            )

            try:
                await self._call_peer(
                    node_id, offer, round(self._disk.scaled_timeout_s(OFFER_TIMEOUT_MS / 1000) * 1000)
                )
            except TransportError as error:
                logger.info("node %d can't lead the next segment of %s: %s", node_id, partition, error)
            except KafkaError as error:
                logger.info("node %d won't lead the next segment of %s: %s", node_id, partition, error)
            else:
                return node_id
        return self._me.node_id


def _urgency(partition: Partition, reason: RolloverReason) -> Urgency:
    if partition.config.is_reserved:
        return Urgency.COORDINATOR

    if partition.is_open:
        followers = partition.followers if reason is RolloverReason.REPLICA_LOST else None
        is_recent = followers is not None and clocks.steady_s() - followers.written_s < BUSY_S
        return Urgency.RECENT if is_recent else Urgency.UNHURRIED

    is_busy = reason.implies(Effect.PRODUCERS_WAIT) or partition.high_watermark < partition.log.end_offset
    return Urgency.BUSY if is_busy else Urgency.IDLE


async def propose_rollover(proposer: Proposer, command: RolloverSegment, partition: Partition | None) -> None:
    """Propose a rollover. ``partition`` is None in a failover. Raises KafkaError.

    The next leader may apply the command long before this node does, even if the proposal times out here.
    """
    if partition is None or command.next_leader == command.leader or partition.may_have_moved:
        await proposer.propose_batched(command)
        return

    partition.begin_move()
    try:
        await proposer.propose_batched(command)
    except StaleIncarnation:
        partition.cancel_move()
        raise


def rollover_command(
    me: NodeIdentity,
    topic_id: bytes,
    index: int,
    sealed: SealedSegment,
    still_open: Sequence[OpenTransaction],
    reason: RolloverReason,
    next_leader: int,
) -> RolloverSegment:
    """Build the command that seals the open segment as ``sealed``, and opens the next on ``next_leader``."""
    return RolloverSegment(
        topic_id=topic_id,
        partition=index,
        segment_id=sealed.id,
        leader=me.node_id,
        leader_incarnation=me.incarnation,
        first_offset=sealed.first_offset,
        end_offset=sealed.end_offset,
        size_bytes=sealed.size_bytes,
        max_timestamp=sealed.max_timestamp,
        max_timestamp_offset=sealed.max_timestamp_offset,
        members=list(sealed.holders),
        reason=int(reason),
        next_leader=next_leader,
        next_members=[next_leader],
        abort_count=sealed.abort_count,
        crossing_aborts=command_aborts(sealed.crossing_aborts),
        open_transactions=command_transactions(still_open),
        written_ms=sealed.written_ms,
    )
