"""Gives each node its share of partitions and data. `Balance` plans the moves, and this module makes them."""

import asyncio
import logging
import math
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from walrusmq.broker.data_folder import IDENTITY_NAME
from walrusmq.broker.metadata.commands import MarkBalanced
from walrusmq.broker.metadata.members import possible_replicas
from walrusmq.broker.node_parts import BalanceProgress
from walrusmq.broker.placement.disks import Disks
from walrusmq.broker.placement.newcomers import Newcomers, Returners
from walrusmq.protocol.errors import (
    KafkaError,
    NotLeaderOrFollower,
    PolicyViolation,
    ReplicaNotAvailable,
    RequestTimedOut,
)
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.segments.rollover_reason import RolloverReason

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from walrusmq.broker.cluster.disk_reports import DiskReports
    from walrusmq.broker.cluster.peer_handlers import CallPeer
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.partitions.requested_rollovers import RequestedRollovers
    from walrusmq.broker.placement.balance import Balance, Move, Plan
    from walrusmq.broker.placement.relief import ReplicaMove
    from walrusmq.runtime.disk.files import Files

logger = logging.getLogger("walrusmq.partitions")

SHORTEST_RETRY_S = 1.0
LONGEST_RETRY_S = 600.0
"""The pause before a failed move is tried again. It doubles each time, because an attempt may seal a segment."""
MAX_COUNTED_CHECKS = 1_000


class Rebalancing:
    """Moves leaders, followers and sealed segments. It acts only on the controller, every ``monitor.check.ms``."""

    def __init__(
        self,
        parts: NodeParts,
        requested: RequestedRollovers,
        call_peer: CallPeer,
        move_replica: Callable[[ReplicaMove], Awaitable[None]],
        files: Files,
    ) -> None:
        self._files = files
        self._parts = parts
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
        self._reports: DiskReports | None = None
        self._tasks = Tasks(logger)

        self._waiting_nodes: frozenset[int] = frozenset()
        """The new nodes that get no coordinators yet."""
        self._returned_nodes: frozenset[int] = frozenset()
        """The nodes that don't get theirs back yet."""

        self._progress = BalanceProgress()
        self._nodes: object = None
        self._led_counts: object = None
        """As of the last check."""

        # The first pause is longer than the interval between checks, so that other nodes get their partitions while one
        # node keeps refusing.
        first_s = max(SHORTEST_RETRY_S, 2 * parts.settings.monitor_check_ms / 1000)
        self._backoff = Backoff(first_s, max(first_s, LONGEST_RETRY_S))
        self._retry_at_s = math.inf
        self._is_paused = False
        """Whether the last move has found no leader. The retries are then logged only at the debug level."""

        self._replica_moves: list[ReplicaMove] = []
        """The moves off filling disks, or onto a replacement node, that haven't ended. The first is under way."""
        self._freed_at_s = -math.inf
        """When the nodes will have removed the files that have moved away. Until then, their disks look too full."""

    def start(self) -> None:
        """Start the periodic check."""
        now_s = asyncio.get_running_loop().time()
        founded_s = now_s - self._find_own_age_s()
        newcomers = Newcomers(founded_s)
        newcomers.update(self._image, now_s)

        check = partial(self._check, newcomers, Returners(founded_s))
        self._tasks.every(lambda: self._settings.monitor_check_ms / 1000, check, "the balance check")

    def _find_own_age_s(self) -> float:
        """How long ago this node has founded or joined the cluster, even if it has restarted since."""
        try:
            written_ms = self._files.modified_ms(str(Path(self._settings.data_dir) / IDENTITY_NAME))
        except OSError as error:
            logger.debug("the cluster's age counts from this start: %s", error)
            return 0.0
        return max(0.0, (self._parts.clock.now_ms() - written_ms) / 1000)

    async def _check(self, newcomers: Newcomers, returners: Returners) -> None:
        now_s = asyncio.get_running_loop().time()
        self._returned_nodes = returners.update(self._image, now_s)

        waiting = newcomers.update(self._image, now_s)
        if self._is_in_charge and self._settings.auto_leader_rebalance_enable:
            for node_id in sorted(waiting - self._waiting_nodes):
                logger.info("node %d gets coordinators in a few minutes, when running clients know it", node_id)
        self._waiting_nodes = waiting

        if self._settings.auto_leader_rebalance_enable:
            await self._rebalance()

    async def stop(self) -> None:
        """Stop checking."""
        await self._tasks.end()

    @property
    def progress(self) -> BalanceProgress:
        """The counts of checks begin again as soon as the nodes change, and not only at the next check."""
        if self._list_node_states() != self._nodes:
            return BalanceProgress(planned_bytes=self._progress.planned_bytes)
        return self._progress

    def _list_node_states(self) -> list[tuple[int, bool, bool]]:
        return [(node.incarnation, node.is_live, node.is_leaving) for node in self._image.nodes.values()]

    @property
    def _is_in_charge(self) -> bool:
        """A removed controller keeps its role until another node takes over, but no longer balances."""
        log = self._proposer.log
        return not log.is_alone and log.may_serve and self._me.node_id in self._image.nodes

    async def _rebalance(self) -> None:
        if not self._is_in_charge:
            self._balance = None
            self._metrics.partitions_to_move = 0
            self._progress = BalanceProgress()
            self._nodes = None
            return

        if self._balance is None:
            from walrusmq.broker.placement.balance import Balance

            self._balance = Balance()

        self._balance.hold_back(self._waiting_nodes)
        self._balance.delay_returns(self._returned_nodes)
        plan = await self._plan(self._balance)
        self._metrics.partitions_to_move = len(plan.moves) + plan.later_moves
        self._note_progress(plan, is_waiting=bool(self._waiting_nodes) or self._balance.has_delayed_returns)
        if plan.done_since_index:
            await self._mark_balanced(plan.done_since_index)
        if plan.replica_moves:
            self._replica_moves = plan.replica_moves
            self._tasks.run(self._move_replicas(), "moving sealed segments")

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

    def _note_progress(self, plan: Plan, *, is_waiting: bool) -> None:
        """A move that succeeds resets the counts too. One that keeps failing doesn't."""
        progress = self._progress
        progress.planned_bytes = plan.later_bytes

        nodes = self._list_node_states()
        is_calm = nodes == self._nodes and not (plan.has_data_moved or plan.replica_moves or self._replica_moves)
        is_calm &= not is_waiting
        is_idle = is_calm and self._image.led_counts == self._led_counts
        self._nodes = nodes
        self._led_counts = self._image.led_counts.copy()

        progress.calm_checks = min(progress.calm_checks + 1, MAX_COUNTED_CHECKS) if is_calm else 0
        progress.idle_checks = min(progress.idle_checks + 1, MAX_COUNTED_CHECKS) if is_idle else 0

    async def _mark_balanced(self, since_index: int) -> None:
        try:
            await self._proposer.propose(MarkBalanced(since_index=since_index))
        except KafkaError as error:
            logger.debug("the next check records that balancing is done: %s", error)

    async def _plan(self, balance: Balance) -> Plan:
        now_s = asyncio.get_running_loop().time()
        if now_s >= self._retry_at_s:
            self._retry_at_s = math.inf
            balance.start_over()

        may_relieve = not self._replica_moves and now_s >= self._freed_at_s
        disks = await self._ask_for_disks(balance)
        plan = await self._slicer.run(balance.plan(self._image, self._settings, disks, may_relieve=may_relieve))
        if plan.has_data_moved:
            self._await_removals()
        return plan

    async def _ask_for_disks(self, balance: Balance) -> Disks:
        """The nodes' reports. Nobody is asked if each node has all data anyway, and no leader waits."""
        from walrusmq.broker.cluster.disk_reports import DiskReports

        image = self._image
        factors = {topic.partitions[0].copies for topic in image.topics.values()}
        has_choices = any(possible_replicas(image, factor) < len(image.nodes) for factor in factors)
        if not (has_choices or balance.has_kept_leaders):
            return Disks({})

        self._reports = self._reports or DiskReports(self._parts.image, self._parts.slicer, self._call_peer)
        disks = await self._reports.collect()
        for move in self._replica_moves:
            disks.move([], [move.target], move.size_bytes)
        return disks

    async def _move_replicas(self) -> None:
        """Move one replica at a time. After a failure, a later check plans again."""
        moves = self._replica_moves
        for node_id in sorted({move.source for move in moves}):
            own = [move for move in moves if move.source == node_id]
            size_mb = sum(move.size_bytes for move in own) / 1e6
            if own[0].is_inherited:
                logger.info("node %d replaces another: moving %.1f MB from node %d", own[0].target, size_mb, node_id)
            else:
                logger.info("the disk of node %d is filling up: moving %.1f MB to other nodes", node_id, size_mb)

        try:
            while moves and self._is_in_charge:
                self._metrics.bytes_to_move = sum(move.size_bytes for move in moves)
                try:
                    await self._move_replica(moves[0])
                except KafkaError as error:
                    logger.warning("a segment can't leave node %d for now: %s", moves[0].source, error)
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
            if not self._is_in_charge:
                return

            try:
                await self._requested.roll_over(topic_id, partition, next_leader, RolloverReason.REBALANCE, assigned)
            except ReplicaNotAvailable as error:
                logger.warning("no more partitions move to node %d for now: %s", next_leader, error)
                balance.record_refusal(next_leader)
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
            else:
                self._progress.calm_checks = self._progress.idle_checks = 0

            self._is_paused = False
            self._metrics.partitions_to_move -= 1
