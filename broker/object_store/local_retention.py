"""Local retention: drops the nodes' replicas of segments that are in the object store and past ``local.retention.*``.

The partition's leader first takes a *turn* (see ``turns``). That shuts out *clones* (clusters on copies of this
cluster's disks), which might delete the object. Then the leader verifies the object, since the upload may have been
long ago. Each node verifies the object once more, just before it removes its files.
"""

import logging
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import MoveLogStart, RolloverSegment, SetHolders
from walrusmq.broker.metadata.reserve_shares import Share
from walrusmq.broker.metadata.store_claim import is_in_folder
from walrusmq.broker.object_store.bucket import StoreError
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.timing.clocks import is_dated
from walrusmq.runtime.work.work_queue import WorkQueue
from walrusmq.segments.leader.partition_lookups import written_ms
from walrusmq.segments.log.producer_files import save_producers
from walrusmq.segments.segment import PartitionKey, SealedSegment

if TYPE_CHECKING:
    from walrusmq.broker.metadata.changes import MetadataChange
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.object_store.claim import Claim
    from walrusmq.broker.object_store.downloads import Downloads
    from walrusmq.broker.object_store.health import Health
    from walrusmq.broker.partition_services import PartitionServices
    from walrusmq.runtime.timing.time_slicer import Steps
    from walrusmq.segments.leader.partition import Partition
    from walrusmq.segments.log_config import LogConfig

logger = logging.getLogger("walrusmq.store")

MAX_CONCURRENT_DROPS = 4
LONGEST_CHECK_S = 30.0
SHORTEST_CHECK_S = 0.05
"""Between these limits, local retention is checked every ``log.retention.check.interval.ms``."""
OPERATION = "replace local copies"  # in reports, this follows "the object store can't"

type Due = tuple[SegmentName, str]
"""A segment to drop, and the key that its object had when the drop was queued."""


def frees_space(config: LogConfig, sealed: Sequence[SealedSegment], segment: SealedSegment, now_ms: int) -> bool:
    """Whether local retention will drop a segment once it is uploaded, as far as the metadata tells."""
    if not config.has_local_retention:
        return False
    if config.local_retention_ms >= 0 and segment.max_timestamp < now_ms - config.local_retention_ms:
        return True
    if config.local_retention_bytes < 0:
        return False

    # The segment's own size stands in for that of the open segment, which only the leader knows.
    later_bytes = 0
    for later in reversed(sealed):
        later_bytes += later.size_bytes
        if later.id <= segment.id or later_bytes >= config.local_retention_bytes:
            break
    return later_bytes >= config.local_retention_bytes


class LocalRetention:
    """Drops the nodes' replicas of old uploaded segments, for the partitions that this node leads.

    A replica is only dropped after its object was read whole, from the cluster's own folder.
    """

    def __init__(
        self, parts: NodeParts, partitions: PartitionServices, claim: Claim, downloads: Downloads, health: Health
    ) -> None:
        self._parts = parts
        self._image = parts.image
        self._led = partitions.led
        self._changes = partitions.repair().changes
        self._claim = claim
        self._downloads = downloads
        self._health = health
        self._known_at: dict[Due, int] = {}
        """The index of the metadata log at which each drop was queued. One later turn covers all these drops."""
        self._checks = WorkQueue(self._check, 1, logger, "applying local retention")
        self._drops = WorkQueue(self._drop, MAX_CONCURRENT_DROPS, logger, "dropping the local replicas of a segment")
        self._saves = WorkQueue(self._save_later, 1, logger, "saving the producer state")

    async def stop(self) -> None:
        await self._checks.stop()
        await self._drops.stop()
        await self._saves.stop()

    def follow(self, change: MetadataChange) -> None:
        """Check a partition when one of its segments has been sealed, stored or deleted."""
        command = change.command
        if isinstance(command, RolloverSegment | MoveLogStart) or (
            isinstance(command, SetHolders) and command.stored_key
        ):
            self._schedule_check((command.topic_id, command.partition))

    def check_s(self) -> float:
        """How often to call `schedule_all`."""
        wanted_s = self._parts.settings.log_retention_check_interval_ms / 1000
        return min(max(wanted_s, SHORTEST_CHECK_S), LONGEST_CHECK_S)

    def _schedule_check(self, key: PartitionKey) -> None:
        """Check a partition soon, if this node leads it."""
        partition = self._led.by_id.get(key[0], {}).get(key[1])
        if partition is None or not partition.chain.sealed:
            return
        if partition.config.has_local_retention or _is_deleted(partition, partition.chain.sealed[0]):
            self._checks.add(key)

    async def schedule_all(self) -> None:
        async for partition in self._parts.slicer.each(self._led):
            if not (partition.is_hidden and self._is_only_in_store(partition)):
                self._schedule_check((partition.topic_id, partition.index))

    def _is_only_in_store(self, partition: Partition) -> bool:
        topic = self._image.topics.get(partition.topic_id)
        return topic is None or not any(tally.holders for tally in topic.partitions[partition.index].summary.tallies)

    async def _check(self, key: PartitionKey) -> None:
        partition = self._led.by_id.get(key[0], {}).get(key[1])
        if partition is None:
            return

        before_ms = self._parts.clock.now_ms() - partition.config.local_retention_ms
        for segment, is_due in await self._parts.slicer.run(self._candidates(partition, before_ms)):
            try:
                if not is_due and await written_ms(partition, segment) >= before_ms:
                    continue
            except KafkaError as error:
                logger.debug("%s: the age of segment %d isn't known: %s", partition, segment.id, error)
            else:
                due = SegmentName(*key, segment.id), segment.stored_key
                self._known_at.setdefault(due, self._image.applied_index)
                self._drops.add(due)

    def _candidates(self, partition: Partition, before_ms: int) -> Steps[list[tuple[SealedSegment, bool]]]:
        """List the segments that may be past local retention, oldest first. Each has a flag: true if it surely is.

        For a segment without timestamps, or with one from the future, the caller must check the file's age. The
        latter is also due once a later segment is. As in Kafka, a segment is due by size if the later segments
        alone reach the limit.
        """
        config = partition.config
        later_bytes = partition.log.position
        found = []
        now_ms = self._parts.clock.now_ms()
        is_later_due = False

        for segment in partition.chain.sealed[::-1]:
            if segment.stored_key and self._staying(partition, segment) != segment.holders:
                if 0 <= config.local_retention_bytes <= later_bytes or _is_deleted(partition, segment):
                    found.append((segment, True))
                elif config.local_retention_ms >= 0 and not is_dated(segment.max_timestamp, now_ms):
                    found.append((segment, is_later_due and segment.max_timestamp >= 0))
                elif config.local_retention_ms >= 0 and segment.max_timestamp < before_ms:
                    found.append((segment, True))

            is_later_due = is_later_due or 0 <= segment.max_timestamp < before_ms
            later_bytes += segment.size_bytes
            yield
        return found[::-1]

    def _staying(self, partition: Partition, segment: SealedSegment) -> tuple[int, ...]:
        """The nodes that keep their replica of a segment that is past local retention.

        Usually no node does. But compaction needs all segments on the leader. So in a compacted topic the leader keeps
        its replica, and the other nodes keep theirs until the leader has the segment.
        """
        if not (partition.config.has_local_retention or _is_deleted(partition, segment)):
            return segment.holders
        if partition.config.compaction is None:
            return ()
        return (self._led.node_id,) if self._led.node_id in segment.holders else segment.holders

    async def _drop(self, due: Due) -> None:
        name, key = due
        known_at = self._known_at.pop(due, self._image.applied_index)
        current = find_sealed(self._image, name)
        partition = self._led.get(name.topic_id, name.partition)
        if current is None or partition is None or current.segment.stored_key != key:
            return

        segment = current.segment
        if self._staying(partition, segment) == segment.holders:
            return

        try:
            with self._parts.proposer.shares.offloading(name, Share.FREEING):
                if not is_in_folder(key, await self._claim.confirm(known_at)):
                    return
                if not await self._downloads.is_intact(segment):
                    return
                if await self._settle_producers(partition) and not partition.is_gone:
                    await self._changes.record(current, self._staying(partition, segment))
            self._health.worked(OPERATION)
        except StoreError as error:
            self._health.failed(OPERATION, error)
        except (KafkaError, OSError) as error:
            logger.info("%s: segment %d keeps its replicas until the next check: %s", partition, segment.id, error)

    async def _settle_producers(self, partition: Partition) -> bool:
        """Save the producer state, which only local segments can rebuild. Returns whether those may go."""
        if await _save_producers(partition):
            return True
        if not self._parts.disk.is_full():
            return False

        self._saves.retry(partition)  # it needs the space that they free
        return True

    async def _save_later(self, partition: Partition) -> None:
        if not partition.is_gone and not await _save_producers(partition):
            self._saves.retry(partition)


def _is_deleted(partition: Partition, segment: SealedSegment) -> bool:
    """Whether a segment stays only for a restore point, so that the store's copy is enough."""
    return segment.end_offset <= partition.log_start_offset and partition.config.relies_on_store


async def _save_producers(partition: Partition) -> bool:
    """Returns whether the open segment's producer state is on the disk."""
    log = partition.log
    if log.unwritten_producers is not None:
        saving = partial(save_producers, partition.resources.files, log, log.unwritten_producers)
        await partition.resources.file_thread(log.folder).run(saving)
    return log.unwritten_producers is None
