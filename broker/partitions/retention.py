"""Retention: deletes a partition's oldest segments once they exceed ``retention.ms`` or ``retention.bytes``.

It only proposes the new log start. Once that command is applied, `move_log_start` removes the leader's files, and
`Inventory` removes the replicas on other nodes.

On full disks, the open segment can't be sealed. Retention then counts it as if it were, and moves the log start to its
end once it has expired. That lets its rollover use the reserve of disk space (see ``replication/seals.py``).
"""

import logging
from bisect import bisect_right
from dataclasses import replace
from functools import partial
from operator import attrgetter

from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage, TopicImage
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.partitions.deletion_log import Deletion, DeletionLog
from walrusmq.broker.partitions.holder_requests import HolderUnreachable
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.partitions.point_keeper import PointKeeper
from walrusmq.broker.partitions.rollovers import Rollovers
from walrusmq.metrics import Metrics
from walrusmq.protocol.errors import KafkaError, KafkaStorageError
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.timing.clocks import Clock, is_ahead
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.segments.chain import find_retention_start
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_lookups import is_open_past, open_written_ms, written_ms
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.segment import SealedSegment, place_of

logger = logging.getLogger("walrusmq.retention")

FROM_THE_FUTURE = (
    "the oldest segment is dated in the future, so a clock is or was wrong. Correct the clock. The segment then "
    "expires with the partition's next record, unless you delete its records sooner"
)


def counted_segments(partition: PartitionImage) -> list[SealedSegment]:
    """The sealed segments that retention counts: all but the deleted ones that restore points keep."""
    if not partition.points:
        return list(partition.sealed)
    count = bisect_right(partition.sealed, partition.log_start_offset, key=attrgetter("end_offset"))
    return [segment for segment in partition.sealed[:count] if not partition.keeps(segment)] + partition.sealed[count:]


def limits_of(topic: TopicImage, config: LogConfig, now_ms: int) -> LogConfig:
    """The config for retention. A record's age counts from its topic's last restore, or it could expire at once."""
    is_recent = topic.restored_ms and 0 <= now_ms - topic.restored_ms < config.retention_ms
    return replace(config, retention_ms=-1) if is_recent else config


class _FileTimes:
    """File modification times for one retention check. They give a segment's age if its timestamps don't."""

    def __init__(
        self, partition: Partition, sealed: list[SealedSegment], now_ms: int, unreachable: set[tuple[int, ...]]
    ) -> None:
        """``unreachable`` collects the sets of nodes that didn't answer in this check. They aren't asked again."""
        self.sealed = sealed
        self.stopped = partition.sealed
        """The open segment, if it waits for its rollover to be recorded."""
        self._partition = partition
        self._now_ms = now_ms
        self._unreachable = unreachable
        self._known_id = 0
        """The segments up to this id were written no later than `_known_ms`."""
        self._known_ms = 0
        self.ahead_ms = 0
        """If a segment's age is unknown because its time and all later ones lie ahead: by how much."""

    async def written_ms(self, segment: SealedSegment) -> int:
        """Return the latest time at which a segment can have been written. Ask for segments from oldest to newest.

        If the segment's file is lost, unreachable or from the future, the time of the next segment's file is used. An
        empty segment counts as infinitely old.
        """
        if not segment.size_bytes:
            return 0
        if segment is self.stopped:
            return open_written_ms(self._partition) or self._now_ms
        if segment.id > self._known_id:
            self._known_id, self._known_ms = await self._first_known(segment)
        return self._known_ms

    async def _first_known(self, first: SealedSegment) -> tuple[int, int]:
        """The id and time of the first segment, from this one on, whose file has a time."""
        partition = self._partition
        now_ms = self._now_ms
        ahead_ms = 0

        for place in range(place_of(self.sealed, first.id) or 0, len(self.sealed)):
            segment = self.sealed[place]
            if not segment.size_bytes or (segment.holders in self._unreachable and not segment.stored_key):
                continue
            if ahead_ms and is_ahead(segment.max_timestamp, now_ms):  # this node's clock may be behind all files
                continue

            try:
                if not is_ahead(time_ms := await written_ms(partition, segment), now_ms):
                    return segment.id, time_ms
                ahead_ms = ahead_ms or time_ms - now_ms
            except KafkaStorageError as error:
                if isinstance(error, HolderUnreachable):
                    self._unreachable.add(segment.holders)
                if segment is first:
                    logger.warning("%s: segment %d expires with the next one: %s", partition, segment.id, error)

        if (open_ms := open_written_ms(partition)) is None or is_ahead(open_ms, now_ms):
            open_ms = now_ms
            self.ahead_ms = ahead_ms
        return partition.log.segment.id, open_ms


class Retention:
    """Applies retention to the partitions that this node leads. The `Monitor` calls it periodically."""

    def __init__(
        self,
        clock: Clock,
        proposer: Proposer,
        led: LedPartitions,
        rollovers: Rollovers,
        metrics: Metrics,
        slicer: TimeSlicer,
        deletions: DeletionLog,
        image: ClusterImage,
        points: PointKeeper,
    ) -> None:
        self._image = image
        self.points = points
        self._clock = clock
        self._proposer = proposer
        self._led = led
        self._rollovers = rollovers
        self._metrics = metrics
        self._slicer = slicer
        self.deletions = deletions
        self._warnings = LogBudget(1)
        self._held_up: set[Partition] = set()
        """The partitions whose oldest segment is dated so far ahead that it stays for twice its retention or more."""

    def problems(self) -> list[str]:
        """For ``walrusmq doctor``. No topic is named, since ACLs may hide it."""
        count = sum(not partition.is_gone for partition in self._held_up)
        return [f"retention is held up in {count} of its partitions: {FROM_THE_FUTURE}"] if count else []

    async def apply(self) -> None:
        """Drop the segments that are past retention. A partition that fails is logged, and affects no other.

        The largest open segments go first, since the reserve of a full disk may last for only a few commands.
        """
        now_ms = self._clock.now_ms()
        unreachable: set[tuple[int, ...]] = set()
        self._held_up = {partition for partition in self._held_up if not partition.is_gone}

        async for partition in self._slicer.each(sorted(self._led, key=attrgetter("log.position"), reverse=True)):
            try:
                if not partition.is_gone and (topic := self._image.topics.get(partition.topic_id)) is not None:
                    sealed = counted_segments(topic.partitions[partition.index])
                    await self._retain(topic, partition, now_ms, _FileTimes(partition, sealed, now_ms, unreachable))
            except Exception:
                logger.exception("%s: retention failed; retrying at the next check", partition)

    async def _retain(self, topic: TopicImage, partition: Partition, now_ms: int, times: _FileTimes) -> None:
        config = partition.config
        restored_ms = topic.restored_ms
        log = partition.log
        stopped = [times.stopped] if times.stopped is not None and self._rollovers.is_stuck(partition) else []
        find_start = partial(
            find_retention_start,
            times.sealed + stopped if stopped else times.sealed,
            now_ms,
            open_size=0 if stopped else log.position,
            log_start_offset=partition.log_start_offset,
            file_time_ms=times.written_ms,
        )
        start = await find_start(config=limits_of(topic, config, now_ms))
        is_by_age = start is not None and start != await find_start(config=replace(config, retention_ms=-1))

        # The partition may have moved, or its limits may have changed, while the files' times were being fetched.
        if partition.is_gone or partition.config != config or topic.restored_ms != restored_ms:
            return

        if not 0 <= config.retention_ms < times.ahead_ms:
            self._held_up.discard(partition)
        elif partition not in self._held_up:
            self._held_up.add(partition)
            logger.warning("%s: retention is held up: %s", partition, FROM_THE_FUTURE)

        if start is not None:
            start = min(start, partition.high_watermark)  # records beyond it aren't acknowledged, and may be retried
            oldest = times.sealed[:1]
            if start > partition.log_start_offset or (oldest and oldest[0].end_offset <= start):
                command = self._command(topic, partition, start, is_by_age=is_by_age)
                await self._move_log_start(partition, times.sealed, command)

        if stopped and partition.is_all_deleted:
            self._rollovers.retry_now(partition)

        # seal an open segment whose records have all expired, so that the next check drops them
        limits_ms = config.retention_ms, config.local_retention_ms if config.relies_on_store else -1
        retention_ms = min((limit_ms for limit_ms in limits_ms if limit_ms >= 0), default=-1)
        if partition.is_open and (
            partition.is_all_deleted or (retention_ms >= 0 and is_open_past(partition, now_ms - retention_ms))
        ):
            self._rollovers.begin(partition, RolloverReason.AGE)

    def _command(self, topic: TopicImage, partition: Partition, offset: int, *, is_by_age: bool) -> MoveLogStart:
        """What was written before the retention was lowered leaves a restore point."""
        command = MoveLogStart(
            topic_id=topic.id, partition=partition.index, log_start_offset=offset, restored_ms=topic.restored_ms
        )

        known = topic.partitions[partition.index]
        place = len(known.deleted_segments())
        oldest = known.sealed[place] if place < len(known.sealed) else known.open
        if oldest.id < known.lowered_below_id and (point_ms := self.points.point_ms(topic)):
            command.point_ms = point_ms
            command.is_retention = True
            command.retention_ms = partition.config.retention_ms if is_by_age else -1
        return command

    async def _move_log_start(self, partition: Partition, sealed: list[SealedSegment], command: MoveLogStart) -> None:
        offset = command.log_start_offset
        sizes = [segment.size_bytes for segment in sealed if segment.end_offset <= offset]
        deletion = Deletion(
            topic_id=partition.topic_id,
            partition=partition.index,
            offsets=range(partition.log_start_offset, offset),
            kept_bytes=partition.log.position + sum(segment.size_bytes for segment in sealed[len(sizes) :]),
            config=partition.config,
        )

        try:
            await self._proposer.propose(command)
        except KafkaError as error:
            if (others := self._warnings.admit(self._clock.monotonic())) is not None:
                logger.warning(
                    "%s: retention couldn't move the log's start to %d: %s%s", partition, offset, error, others
                )
        else:
            self.deletions.record(deletion)
            self._metrics.retention_segments += len(sizes)
            self._metrics.retention_bytes += sum(sizes)
