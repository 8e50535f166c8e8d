"""Builds the first batches that a restore writes to each partition's open (active) segment.

- Each transaction that is open at a partition's restored end gets an abort marker, since its outcome is unknown.
- A committed offset beyond that end is lowered to the end. Otherwise the group would skip new records. A share group
  likewise forgets its progress beyond the end.
- Groups lose their members. New members then needn't wait for old members to time out, and old members can't commit
  their outdated positions.
"""

import sys
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING

from walrusmq.broker.coordination.records import StateRecord, UnknownRecord
from walrusmq.broker.groups.offsets import GROUP_RECORDS, NO_EPOCH, Offsets, committed_of, offset_record
from walrusmq.broker.groups.pending_offsets import PendingOffsets
from walrusmq.broker.groups.share.share_records import state_of, state_record
from walrusmq.broker.pacing.fair_share import FairBudget
from walrusmq.broker.restore.new_image import MAX_PRODUCER_EPOCH
from walrusmq.protocol.messages.consumer_group_records import ConsumerGroupMetadataValue
from walrusmq.protocol.messages.group_records import GroupMetadataValue, OffsetCommitKey
from walrusmq.protocol.messages.share_group_records import ShareGroupMetadataValue, ShareStateValue
from walrusmq.protocol.primitives import ZERO_UUID
from walrusmq.protocol.records.batch import RecordBatch, decode_batches, encode_batch
from walrusmq.protocol.records.header import pack_place
from walrusmq.protocol.records.legacy import LOG_OVERHEAD_BYTES
from walrusmq.protocol.records.markers import NO_NUMBER, Marker, encode_marker, read_marker
from walrusmq.runtime.timing.time_slicer import batches

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
    from walrusmq.broker.object_store.downloads import Downloads
    from walrusmq.runtime.disk.files import Buffer
    from walrusmq.runtime.timing.time_slicer import TimeSlicer
    from walrusmq.segments.segment import OpenSegment

RECORDS_PER_BATCH = 100


class StoredGroups:
    """The groups and offsets in one partition of ``__consumer_offsets``, replayed from the object store."""

    def __init__(self) -> None:
        memory = FairBudget(sys.maxsize)
        self.offsets = Offsets(memory)
        self.pending = PendingOffsets(memory)
        self._others: dict[bytes | None, StateRecord] = {}
        """The records of groups and members, by key."""

    async def load(self, partition: PartitionImage, downloads: Downloads, slicer: TimeSlicer) -> None:
        """Replay the stored segments of one partition of the offsets topic. Raises KafkaError."""
        for segment in partition.sealed:
            for block in (await downloads.table(segment)).blocks:
                async for batch in slicer.each(_batches(await downloads.block(segment, block))):
                    if isinstance(batch, Marker):
                        self._end_transaction(batch)
                    elif batch.header.last_offset >= partition.log_start_offset:
                        self._replay(batch)

    def _end_transaction(self, marker: Marker) -> None:
        for group_id, key, committed in self.pending.end(marker.producer_id, is_commit=marker.is_commit):
            if committed is not None:
                self.offsets.set(group_id, key, committed)

    def _replay(self, batch: RecordBatch) -> None:
        for record in batch.records:
            try:
                stored, value = decoded = GROUP_RECORDS.decode(record)
            except UnknownRecord:  # the coordinator reports it
                continue

            if not isinstance(stored, OffsetCommitKey):
                # Keep the keys in the order of their last write, because that order decides a group's type.
                self._others.pop(record.key, None)
                if value is not None:
                    self._others[record.key] = decoded
                continue

            group_id = stored.group
            key = (stored.topic, stored.partition)
            if value is None:
                self.offsets.remove(group_id, key)
                self.pending.remove(group_id, key)
            elif batch.header.is_transactional:
                self.pending.add(batch.header.producer_id, group_id, key, committed_of(value))
            else:
                self.offsets.set(group_id, key, committed_of(value))
                self.pending.overtake(group_id, key)

    def remove_members(self, now_ms: int) -> Iterator[StateRecord]:
        """The records that take all members out of their groups."""
        for key, value in self._others.values():
            if isinstance(value, GroupMetadataValue):
                if value.members:
                    empty = GroupMetadataValue(
                        protocol_type=value.protocol_type,
                        generation=value.generation + 1,
                        protocol=None,
                        leader=None,
                        current_state_timestamp=now_ms,
                    )
                    yield StateRecord(key, empty)
            elif isinstance(value, ShareGroupMetadataValue | ShareStateValue):
                continue
            elif not isinstance(value, ConsumerGroupMetadataValue):
                yield StateRecord(key, None)
            elif value.empty_since_ms < 0:
                value.empty_since_ms = now_ms
                yield StateRecord(key, value)

    def rewind_offsets(self, image: ClusterImage) -> Iterator[StateRecord]:
        """The records that move a group's progress back, wherever it is past a partition's restored end."""
        yield from self._lowered_share_states(image)

        for group_id in self.offsets:
            for name, by_index in self.offsets.of(group_id).items():
                topic = image.topics_by_name.get(name)
                for index, committed in by_index.items():
                    if topic is None or committed.topic_id not in (topic.id, ZERO_UUID):
                        continue
                    end = topic.partitions[index].open.first_offset if index < len(topic.partitions) else 0
                    if committed.offset > end:
                        yield offset_record(
                            group_id, (name, index), committed._replace(offset=end, leader_epoch=NO_EPOCH)
                        )

    def _lowered_share_states(self, image: ClusterImage) -> Iterator[StateRecord]:
        for key, value in self._others.values():
            if isinstance(value, ShareStateValue) and (topic := image.topics.get(key.topic_id)) is not None:
                state = state_of(value)
                lowered = None
                if key.partition < len(topic.partitions):
                    opened = topic.partitions[key.partition].open
                    leader_epoch = min(state.leader_epoch, opened.leader_epoch)  # a higher one fences the new leader
                    lowered = state.cut_at(opened.first_offset)._replace(leader_epoch=leader_epoch)
                if lowered != state:
                    yield state_record(key.group_id, (key.topic_id, key.partition), lowered)


def _batches(data: Buffer) -> Iterator[RecordBatch | Marker]:
    position = 0
    for batch in decode_batches(data):
        start = position
        position = position + batch.header.size_bytes
        yield read_marker(data[start:position]) if batch.header.is_control else batch


def first_batches(opened: OpenSegment, pending: Iterable[int], changes: Sequence[StateRecord], now_ms: int) -> bytes:
    """Encode an open segment's first batches.

    The abort markers have the highest epoch, which fences their producers.

    ``pending`` are the producers with uncommitted transactional offsets. ``opened`` doesn't list such a producer if its
    transaction ended in a segment that is lost.
    """
    offset = opened.first_offset
    epoch = opened.leader_epoch
    log = []

    for producer_id in dict.fromkeys([*(transaction.producer_id for transaction in opened.transactions), *pending]):
        marker = Marker(producer_id, MAX_PRODUCER_EPOCH, NO_NUMBER, is_commit=False)
        batch = bytearray(encode_marker(marker, now_ms))
        pack_place(batch, 0, offset, len(batch) - LOG_OVERHEAD_BYTES, epoch)
        log.append(bytes(batch))
        offset += 1

    for some in batches(changes, RECORDS_PER_BATCH):
        records = [GROUP_RECORDS.encode(change, now_ms, at) for at, change in enumerate(some, offset)]
        log.append(encode_batch(records, leader_epoch=epoch))
        offset += len(records)
    return b"".join(log)
