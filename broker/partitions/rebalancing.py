"""Evens out partition leadership after nodes join or return. `Balance` plans the moves, and this module makes them."""

from __future__ import annotations

import asyncio
import logging
import math
from typing import TYPE_CHECKING

from walrusmq.protocol.errors import KafkaError, NotLeaderOrFollower, ReplicaNotAvailable, RequestTimedOut
from walrusmq.runtime.backoff import Backoff
from walrusmq.runtime.tasks import Tasks
from walrusmq.segments.rollover_reason import RolloverReason

if TYPE_CHECKING:
    from collections.abc import Sequence

    from walrusmq.broker.metadata.balance import Balance, Move
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.metadata.proposer import Proposer
    from walrusmq.broker.partitions.requested_rollovers import RequestedRollovers
    from walrusmq.broker.settings import Settings
    from walrusmq.runtime.time_slicer import TimeSlicer

logger = logging.getLogger("walrusmq.partitions")

SHORTEST_RETRY_S = 1.0
LONGEST_RETRY_S = 600.0
"""The pause before a failed move is tried again. It doubles each time, because every attempt seals a segment."""


class Rebalancing:
    """Evens out how many partitions each node leads. It acts only on the controller, every ``monitor.check.ms``."""

    def __init__(
        self,
        settings: Settings,
        image: ClusterImage,
        proposer: Proposer,
        requested: RequestedRollovers,
        slicer: TimeSlicer,
    ) -> None:
        self._settings = settings
        self._image = image
        self._proposer = proposer
        self._requested = requested
        self._slicer = slicer
        self._balance: Balance | None = None
        # The first pause is longer than the interval between checks, so that other nodes get their partitions while one
        # node keeps refusing.
        first_s = max(SHORTEST_RETRY_S, 2 * settings.monitor_check_ms / 1000)
        self._backoff = Backoff(first_s, max(first_s, LONGEST_RETRY_S))
        self._retry_at_s = math.inf
        self._is_paused = False
        """Whether the last move has found no leader. The retries are then logged only at the debug level."""
        self._tasks = Tasks(logger)

    def start(self) -> None:
        """Start the periodic check, if ``auto.leader.rebalance.enable`` is set."""
        if self._settings.auto_leader_rebalance_enable:
            self._tasks.every(
                lambda: self._settings.monitor_check_ms / 1000, self._rebalance, "the leader balance check"
            )

    async def stop(self) -> None:
        """Stop checking."""
        await self._tasks.end()

    async def _rebalance(self) -> None:
        log = self._proposer.log
        if log.is_alone or not log.core.may_serve:
            self._balance = None
            return
        if self._balance is None:
            from walrusmq.broker.metadata.balance import Balance

            self._balance = Balance()
        if asyncio.get_running_loop().time() >= self._retry_at_s:
            self._retry_at_s = math.inf
            self._balance.start_over()
        moves = await self._slicer.run(self._balance.plan_moves(self._image, self._settings))
        possible = [move for move in moves if not self._is_failing_over(move)]
        if len(possible) < len(moves):
            self._retry_later()
        if possible:
            text = "nodes have joined or left: balancing the leaders (partitions to move: %d)"
            logger.log(logging.DEBUG if self._is_paused else logging.INFO, text, len(possible))
            await self._move(self._balance, possible)
        elif self._retry_at_s == math.inf:
            self._backoff.reset()

    def _is_failing_over(self, move: Move) -> bool:
        topic = self._image.topics.get(move.topic_id)
        return topic is not None and self._image.is_fenced(topic.partitions[move.partition])

    def _retry_later(self) -> None:
        if self._retry_at_s == math.inf:
            self._retry_at_s = asyncio.get_running_loop().time() + self._backoff.advance_s()

    async def _move(self, balance: Balance, moves: Sequence[Move]) -> None:
        """Move one partition at a time, so that few producers wait at once."""
        for topic_id, partition, next_leader in moves:
            try:
                await self._requested.roll_over(topic_id, partition, next_leader, RolloverReason.REBALANCE)
            except ReplicaNotAvailable as error:
                logger.warning("no more partitions move to node %d for now: %s", next_leader, error)
                balance.refused(next_leader)
                self._retry_later()
                return
            # a node may be gone: the next check takes that into account
            except (NotLeaderOrFollower, RequestTimedOut) as error:
                logger.log(logging.DEBUG if self._is_paused else logging.INFO, "rebalancing is paused: %s", error)
                self._is_paused = True
                self._retry_later()
                return
            except KafkaError as error:
                logger.info("a partition stays where it is: %s", error)
            self._is_paused = False
