"""Retention: deletes a partition's oldest segments once they exceed ``retention.ms`` or ``retention.bytes``.

It only proposes the new log start. Once that command is applied, ``segments/partition_log.py`` removes the leader's
files, and ``segments/store.py`` those on other nodes.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.protocol.errors import KafkaError

if TYPE_CHECKING:
    from walrusmq.broker.metadata.proposer import Proposer
    from walrusmq.broker.partitions.led_partitions import LedPartitions
    from walrusmq.broker.partitions.rollovers import Rollovers
    from walrusmq.broker.runtime.clock import Clock
    from walrusmq.broker.runtime.turns import Turns
    from walrusmq.metrics import Metrics
    from walrusmq.segments.partition import Partition

logger = logging.getLogger("walrusmq.retention")


class Retention:
    """Applies retention to the partitions that this node leads. The `Monitor` calls it periodically."""

    def __init__(
        self, clock: Clock, proposer: Proposer, led: LedPartitions, rollovers: Rollovers, metrics: Metrics, turns: Turns
    ) -> None:
        self._clock = clock
        self._proposer = proposer
        self._led = led
        self._rollovers = rollovers
        self._metrics = metrics
        self._turns = turns

    async def apply(self) -> None:
        """Drop the segments that are past retention."""
        now_ms = self._clock.now_ms()
        async for partition in self._turns.each(self._led):
            if not partition.is_gone:
                await self._retain(partition, now_ms)

    async def _retain(self, partition: Partition, now_ms: int) -> None:
        try:
            start = partition.expired_before(now_ms)
        except OSError as error:
            logger.warning("%s: retention can't tell how old a segment is: %s", partition, error)
            return
        if start is not None:
            await self._move_log_start(partition, start)
        # records may arrive already expired: seal them now, and the next check drops them, as in Kafka
        retention_ms = partition.config.retention_ms
        if retention_ms >= 0 and partition.is_open and partition.is_open_past(now_ms - retention_ms):
            self._rollovers.begin(partition, "age")

    async def _move_log_start(self, partition: Partition, offset: int) -> None:
        sizes = [facts.size_bytes for facts in partition.chain.sealed if facts.end_offset <= offset]
        try:
            await self._proposer.propose(
                MoveLogStart(topic_id=partition.topic_id, partition=partition.index, log_start_offset=offset)
            )
        except KafkaError as error:
            logger.warning("%s: retention couldn't move the log's start to %d: %s", partition, offset, error)
        else:
            self._metrics.retention_segments += len(sizes)
            self._metrics.retention_bytes += sum(sizes)
