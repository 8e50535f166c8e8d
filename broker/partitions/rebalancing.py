"""Gives each node its share of partitions and data. `Balance` plans the moves, and this module makes them."""

from __future__ import annotations

import asyncio
import logging
import math
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.members import possible_replicas
from walrusmq.broker.placement.disks import Disk, Disks
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import (
    KafkaError,
    NotLeaderOrFollower,
    PolicyViolation,
    ReplicaNotAvailable,
    RequestTimedOut,
)
from walrusmq.runtime.backoff import Backoff
from walrusmq.runtime.disk_space import DiskSpace
from walrusmq.runtime.tasks import Tasks
from walrusmq.segments.rollover_reason import RolloverReason

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from walrusmq.broker.cluster.peer_handlers import CallPeer
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.partitions.requested_rollovers import RequestedRollovers
    from walrusmq.broker.placement.balance import Balance, Move, Plan
    from walrusmq.broker.placement.relief import ReplicaMove

logger = logging.getLogger("walrusmq.partitions")

SHORTEST_RETRY_S = 1.0
LONGEST_RETRY_S = 600.0
"""The pause before a failed move is tried again. It doubles each time, because an attempt may seal a segment."""
REPORT_TIMEOUT_MS = 2_000


class Rebalancing:
    """Moves leaders, followers and sealed segments. It acts only on the controller, every ``monitor.check.ms``."""

    def __init__(
        self,
        parts: NodeParts,
        requested: RequestedRollovers,
        call_peer: CallPeer,
        move_replica: Callable[[ReplicaMove], Awaitable[None]],
    ) -> None:
        self._me = parts.me
        self._settings = parts.settings
        self._image = parts.image
        self._proposer = parts.proposer
        self._metrics = parts.metrics
        self._slicer = parts.slicer
        self._requested = requested
        self._call_peer = call_peer
        self._move_replica = move_replica
        self._balance: Balance | None = None
        self._previous_controller = NOBODY
        self._tasks = Tasks(logger)

        # The first pause is longer than the interval between checks, so that other nodes get their partitions while one
        # node keeps refusing.
        first_s = max(SHORTEST_RETRY_S, 2 * parts.settings.monitor_check_ms / 1000)
        self._backoff = Backoff(first_s, max(first_s, LONGEST_RETRY_S))
        self._retry_at_s = math.inf
        self._is_paused = False
        """Whether the last move has found no leader. The retries are then logged only at the debug level."""

        self._replica_moves: list[ReplicaMove] = []
        """The moves off filling disks that haven't ended. The first is under way."""
        self._freed_at_s = -math.inf
        """When the nodes will have removed the files that have moved away. Until then, their disks look too full."""
        self._without_room: set[int] = set()

    def start(self) -> None:
        """Start the periodic check, if ``auto.leader.rebalance.enable`` is set."""
        if self._settings.auto_leader_rebalance_enable:
            self._tasks.every(lambda: self._settings.monitor_check_ms / 1000, self._rebalance, "the balance check")

    async def stop(self) -> None:
        """Stop checking."""
        await self._tasks.end()

    async def _rebalance(self) -> None:
        log = self._proposer.log
        if log.is_alone or not log.core.may_serve:
            self._balance = None
            self._metrics.partitions_to_move = 0
            if log.leader not in (NOBODY, self._me.node_id):
                self._previous_controller = log.leader
            return

        if self._balance is None:
            self._balance = self._take_over()

        plan = await self._plan(self._balance)
        self._metrics.partitions_to_move = len(plan.moves) + plan.later_moves
        if plan.replica_moves:
            self._replica_moves = plan.replica_moves
            self._tasks.run(self._relieve_disks(), "moving segments off filling disks")

        possible = [move for move in plan.moves if not self._is_failing_over(move)]
        if len(possible) < len(plan.moves):
            self._retry_later()
        if possible:
            level = logging.DEBUG if self._is_paused else logging.INFO
            logger.log(
                level, "balancing the leaders and followers (partitions to move: %d)", self._metrics.partitions_to_move
            )
            await self._move(self._balance, possible)
        elif self._retry_at_s == math.inf:
            self._backoff.reset()

    def _take_over(self) -> Balance:
        """Begin as the controller. If the previous one has left the cluster, nobody has balanced the rest yet."""
        from walrusmq.broker.placement.balance import Balance
        from walrusmq.broker.placement.layout import layout_of

        previous = self._previous_controller
        self._previous_controller = NOBODY

        has_left = previous != NOBODY and previous not in layout_of(self._image).nodes
        return Balance(has_new_layout=has_left)

    async def _plan(self, balance: Balance) -> Plan:
        now_s = asyncio.get_running_loop().time()
        if now_s >= self._retry_at_s:
            self._retry_at_s = math.inf
            balance.start_over()

        may_relieve = not self._replica_moves and now_s >= self._freed_at_s
        disks = await self._ask_for_disks()
        plan = await self._slicer.run(balance.plan(self._image, self._settings, disks, may_relieve=may_relieve))
        if plan.has_data_moved:
            self._await_removals()
        return plan

    async def _ask_for_disks(self) -> Disks:
        """The disks of the nodes that answer. Nobody is asked if each node has all data anyway."""
        image = self._image
        factors = {topic.partitions[0].copies for topic in image.topics.values()}
        has_choices = any(possible_replicas(image, factor) < len(image.nodes) for factor in factors)
        if not (has_choices and image.supports(Feature.BALANCED_PLACEMENT)):
            return Disks({})

        node_ids = [node.id for node in image.live_nodes]
        reports = await asyncio.gather(*map(self._ask_for_disk, node_ids))
        by_node = {node_id: disk for node_id, disk in zip(node_ids, reports, strict=True) if disk is not None}
        disks = Disks(by_node, self._without_room)
        self._without_room = {node_id for node_id in image.nodes if not disks.has_room(node_id)}

        for move in self._replica_moves:
            disks.move([], [move.target], move.size_bytes)
        return disks

    async def _ask_for_disk(self, node_id: int) -> Disk | None:
        from walrusmq.protocol.messages.internal.describe_node import DescribeNodeRequest

        try:
            report = await self._call_peer(node_id, DescribeNodeRequest(), REPORT_TIMEOUT_MS)
        except (TransportError, KafkaError) as error:
            logger.debug("node %d hasn't reported its disk: %s", node_id, error)
            return None
        if report.disk_total_bytes <= 0:
            return None
        return Disk(DiskSpace(report.disk_free_bytes, report.disk_total_bytes), report.size_bytes)

    async def _relieve_disks(self) -> None:
        """Move one replica at a time. After a failure, a later check plans again."""
        moves = self._replica_moves
        for node_id in sorted({move.source for move in moves}):
            size_mb = sum(move.size_bytes for move in moves if move.source == node_id) / 1e6
            logger.info("the disk of node %d is filling up: moving %.1f MB to other nodes", node_id, size_mb)

        try:
            while moves and self._balance is not None:
                self._metrics.bytes_to_move = sum(move.size_bytes for move in moves)
                try:
                    await self._move_replica(moves[0])
                except KafkaError as error:
                    logger.warning("a segment can't leave the disk of node %d for now: %s", moves[0].source, error)
                    moves[:] = [move for move in moves if move.target != moves[0].target]
                else:
                    del moves[0]
        finally:
            moves.clear()
            self._metrics.bytes_to_move = 0
            self._await_removals()

    def _await_removals(self) -> None:
        delay_ms = self._settings.log_segment_delete_delay_ms + self._settings.monitor_check_ms
        self._freed_at_s = asyncio.get_running_loop().time() + delay_ms / 1000

    def _is_failing_over(self, move: Move) -> bool:
        topic = self._image.topics.get(move.topic_id)
        return topic is not None and self._image.is_fenced(topic.partitions[move.partition])

    def _retry_later(self) -> None:
        if self._retry_at_s == math.inf:
            self._retry_at_s = asyncio.get_running_loop().time() + self._backoff.advance_s()

    async def _move(self, balance: Balance, moves: Sequence[Move]) -> None:
        """Move one partition at a time, so that few producers wait at once."""
        for topic_id, partition, next_leader, assigned in moves:
            try:
                await self._requested.roll_over(topic_id, partition, next_leader, RolloverReason.REBALANCE, assigned)
            except ReplicaNotAvailable as error:
                logger.warning("no more partitions move to node %d for now: %s", next_leader, error)
                balance.refused(next_leader)
                self._retry_later()
                return
            except (NotLeaderOrFollower, RequestTimedOut) as error:
                # A node may be gone. The next check takes that into account.
                logger.log(logging.DEBUG if self._is_paused else logging.INFO, "rebalancing is paused: %s", error)
                self._is_paused = True
                self._retry_later()
                return
            except KafkaError as error:
                logger.info("a partition stays where it is: %s", error)
                if isinstance(error, PolicyViolation):
                    balance.keep_leader(topic_id, partition)

            self._is_paused = False
            self._metrics.partitions_to_move -= 1
