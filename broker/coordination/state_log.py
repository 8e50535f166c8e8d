"""Creates, appends to and reads a coordinator's internal topic, such as ``__consumer_offsets``.

``shards.py`` uses it.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from typing import NamedTuple

from walrusmq.broker.coordination.effects import Write
from walrusmq.broker.coordination.records import RecordTable, partition_for
from walrusmq.broker.metadata.commands import CreateTopic
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.image_parts import PartitionImage, TopicImage
from walrusmq.broker.metadata.topic_ids import new_topic_id
from walrusmq.broker.metadata.topics import DEFAULT_COUNT
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.partitions.pending_reads import wait_for_change
from walrusmq.broker.placement.topic_planner import TopicPlanner
from walrusmq.protocol.errors import (
    CoordinatorNotAvailable,
    CorruptMessage,
    ErrorCode,
    KafkaError,
    KafkaStorageError,
    NotCoordinator,
    TopicAlreadyExists,
)
from walrusmq.protocol.frames import FileRegion
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig
from walrusmq.protocol.records.batch import Producer, RecordBatch, decode_batches, encode_pairs
from walrusmq.protocol.records.header import TRANSACTIONAL
from walrusmq.protocol.records.markers import Marker, encode_marker
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_reads import read_records
from walrusmq.segments.leader.transaction_admission import MARKER
from walrusmq.segments.leader.validation import Appended
from walrusmq.segments.segment import OpenSegment
from walrusmq.segments.sync.commit import settles

#: How much is read at a time while loading.
LOAD_BYTES = 1 << 16
#: The smallest valid value of ``segment.bytes``.
MIN_SEGMENT_BYTES = 1 << 20

#: How Kafka's coordinator translates append errors, so that clients retry or look up the coordinator again.
UNAVAILABLE = (
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode.REQUEST_TIMED_OUT,
)
MOVED = (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.KAFKA_STORAGE_ERROR)


class StateTopic(NamedTuple):
    """The properties that differ between the coordinators' topics."""

    name: str
    records: RecordTable
    partitions: int
    segment_bytes: int
    logger: logging.Logger
    is_durable: bool = False
    """Whether each write must survive a power cut, even if the partition has only one replica."""
    has_snapshots: bool = True
    """False for a topic that other programs read. Its shards replay every record, tombstones too."""


class UnknownOutcome(CoordinatorNotAvailable):
    """A batch wasn't acknowledged, but may stay in the log."""


def state_partition(image: ClusterImage, topic_name: str, key: str) -> PartitionImage | None:
    """The partition that stores a group or a transactional id, if the topic exists. Its leader coordinates the key."""
    topic = image.topics_by_name.get(topic_name)
    return None if topic is None else topic.partitions[partition_for(key, len(topic.partitions))]


class StateLog:
    """Appends to and reads the partitions of one topic. Used on the event loop."""

    def __init__(self, topic: StateTopic, parts: NodeParts, led: LedPartitions) -> None:
        self.name = topic.name
        self.records = topic.records
        self.logger = topic.logger
        self.has_snapshots = topic.has_snapshots
        self._declared = topic
        self._parts = parts
        self._image = parts.image
        self._led = led
        self._making = asyncio.Lock()
        self._unsettled: Counter[int] = Counter()
        """The appends that have no outcome yet, by partition."""
        self.written_bytes: Counter[int] = Counter()
        """The bytes acknowledged since startup, by partition, not counting snapshots."""

    @property
    def topic(self) -> TopicImage | None:
        """The topic in the image, if it exists."""
        return self._image.topics_by_name.get(self.name)

    @property
    def count(self) -> int:
        """How many partitions the topic has, or 0 if it doesn't exist."""
        return 0 if self.topic is None else len(self.topic.partitions)

    @property
    def led_segments(self) -> dict[int, OpenSegment]:
        """The open segment of each partition that this node leads, according to the image."""
        partitions = [] if self.topic is None else self.topic.partitions
        return {index: partition.open for index, partition in enumerate(partitions) if self._led.leads(partition)}

    @property
    def is_writing(self) -> bool:
        """Whether an append has no outcome yet."""
        return any(self._unsettled.values())

    def is_empty(self, index: int) -> bool:
        """Whether a partition that this node leads has no records. The check creates no files."""
        topic = self.topic
        assert topic is not None
        if not topic.partitions[index].sealed and index not in self._led.by_id.get(topic.id, {}):
            return (topic.id, index) not in self._led.unopened
        partition = self.get_led_partition(index)
        return partition is not None and partition.log_start_offset == partition.log_end_offset

    def get_led_partition(self, index: int) -> Partition | None:
        """The partition if this node leads it."""
        return self._led.get(self.name, index)

    def is_changing_leader(self, index: int) -> bool:
        """See `LedPartitions.is_changing_leader`."""
        return self._led.is_changing_leader(self.name, index)

    def may_be_outdated(self, index: int) -> bool:
        """Whether another node may have written to a partition that the image gives to this one. It opens nothing."""
        partition = self._led.by_name.get(self.name, {}).get(index)
        return partition is not None and (partition.may_be_deposed or partition.may_have_moved)

    def open(self, index: int) -> Partition:
        """Like `get_led_partition`, but raises NotCoordinator."""
        partition = self.get_led_partition(index)
        if partition is None:
            raise NotCoordinator(f"another node leads {self.name}/{index}")
        return partition

    def may_be_deposed(self, index: int) -> bool:
        """Whether another node may lead the partition by now."""
        partition = self.get_led_partition(index)
        return partition is None or partition.may_be_deposed

    def index_of(self, key: str) -> int:
        """The index of the partition that stores a key, or -1 if the topic doesn't exist."""
        topic = self._image.topics_by_name.get(self.name)
        return -1 if topic is None else partition_for(key, len(topic.partitions))

    def check_led(self, index: int) -> None:
        """Raise NotCoordinator unless this node leads a partition: clients then ask for the coordinator again."""
        if index < 0:
            raise NotCoordinator(f"there is no {self.name} yet: FindCoordinator creates it")
        if self.open(index).may_be_deposed:
            raise NotCoordinator(f"no controller answers, so another node may lead {self.name}/{index} by now")

    async def leader_for(self, key: str) -> int:
        """The node that coordinates a key. Creates the topic if needed. Raises CoordinatorNotAvailable."""
        await self.make()
        partition = state_partition(self._image, self.name, key)
        if partition is None or not self._image.has_leader(partition):
            raise CoordinatorNotAvailable(f"the partition of {self.name} that stores {key} has no leader now")
        return partition.open.leader

    async def make(self) -> None:
        """Create the topic unless it exists. Raises CoordinatorNotAvailable."""
        if self.topic is not None:
            return

        async with self._making:
            if self.topic is not None:
                return

            configs = [
                CreatableTopicConfig(name="cleanup.policy", value="compact"),
                CreatableTopicConfig(name="compression.type", value="producer"),
                CreatableTopicConfig(
                    name="segment.bytes", value=str(max(self._declared.segment_bytes, MIN_SEGMENT_BYTES))
                ),
            ]
            requested = CreatableTopic(
                name=self.name,
                num_partitions=self._declared.partitions,
                replication_factor=DEFAULT_COUNT,
                configs=configs,
            )

            try:
                command: CreateTopic = TopicPlanner(self._image, self._parts.settings).plan(requested, new_topic_id())
                await self._parts.proposer.propose(command)
                await self._parts.proposer.others_have_applied()
            except TopicAlreadyExists:
                return
            except KafkaError as error:
                raise CoordinatorNotAvailable(f"{self.name} can't be created: {error}") from error

    def append(self, index: int, write: Write, settled: Callable[[int | KafkaError], None]) -> None:
        """Append one batch. ``settled`` gets its first offset or the error, in log order, maybe before this returns.

        After any error but UnknownOutcome, the batch isn't in the log. A marker that is a duplicate has offset -1.
        """
        partition = self.get_led_partition(index)
        if partition is None:
            settled(NotCoordinator(f"another node leads {self.name}/{index}"))
            return
        is_marker = isinstance(write.records, Marker)
        batch = memoryview(self._encode(write))
        size_bytes = len(batch)
        self._unsettled[index] += 1

        def end(outcome: int | KafkaError) -> None:
            self._unsettled[index] -= 1
            if isinstance(outcome, int) and write.is_state:
                self.written_bytes[index] += size_bytes
            settled(outcome)

        def acknowledged(written: Appended, error: KafkaError | None) -> None:
            if error is None:
                end(written.base_offset)
            elif partition.is_gone or partition.log_end_offset >= written.end_offset:
                end(UnknownOutcome(str(error)))
            else:  # the batch was truncated after a failed sync
                end(coordinator_error(error))

        def appended(outcome: Appended | KafkaError) -> None:
            if isinstance(outcome, KafkaError):
                end(coordinator_error(outcome))
            elif is_marker or self._declared.is_durable:
                partition.when_durable(outcome.end_offset, lambda error: acknowledged(outcome, error))
            elif outcome.acknowledged:
                end(outcome.base_offset)
            else:
                partition.when_acknowledged(outcome.end_offset, lambda error: acknowledged(outcome, error))

        try:
            now = self._led.appends.append(partition, batch, appended, origin=MARKER if is_marker else write.origin)
        except KafkaError as error:
            appended(error)
        else:
            if isinstance(now, Appended):
                appended(now)

    def _encode(self, write: Write) -> bytearray:
        now_ms = self._parts.clock.now_ms()
        if isinstance(write.records, Marker):
            return bytearray(encode_marker(write.records, now_ms))

        pairs = [self.records.encode_pair(record) for record in write.records]
        if write.origin is None:
            return encode_pairs(pairs, now_ms)

        ticket = write.origin.ticket
        assert ticket is not None, "a coordinator's batch is never parked"
        return encode_pairs(pairs, now_ms, Producer(ticket.producer_id, ticket.epoch, 0), TRANSACTIONAL)

    async def read(self, index: int, offset: int, end_offset: int | None) -> AsyncIterator[RecordBatch]:
        """Read the batches in this range of offsets, including those of open transactions. Raises KafkaError.

        If ``end_offset`` is None, it also waits for appends in flight, since they may still be acknowledged.
        """
        partition = self.open(index)
        while not partition.is_gone:
            offset = max(offset, partition.log_start_offset)
            if end_offset is not None and offset >= min(end_offset, partition.log_end_offset):
                return
            if offset >= partition.log_end_offset and not self._unsettled[index]:
                if self._declared.is_durable:
                    await _durable(partition)
                return

            data = _read_piece(partition, offset) if offset < partition.high_watermark else None
            if data is None:
                await wait_for_change(partition)
                continue

            async for batch in self._parts.slicer.each(_batches(partition, offset, data)):
                if end_offset is not None and batch.header.base_offset >= end_offset:
                    return
                yield batch
                offset = max(offset, batch.header.last_offset + 1)

        raise NotCoordinator(f"this node no longer leads {self.name}/{index}")


def _read_piece(partition: Partition, offset: int) -> bytes | None:
    partition.verify_next_read()
    region = read_records(partition, offset, LOAD_BYTES, True)
    if region is None:
        return None
    if not isinstance(region, FileRegion):
        return region  # another node still holds that segment

    handle = region.handle
    try:
        return partition.resources.files.pread(handle.fd, region.size, region.position)
    except OSError as error:
        raise KafkaStorageError(f"{partition} can't be read at offset {offset}: {error}") from error
    finally:
        handle.unpin()


def _batches(partition: Partition, offset: int, data: bytes) -> Iterator[RecordBatch]:
    """Decode batches and check their offsets, which no checksum covers. Raises CorruptMessage."""
    next_offset = 0
    for batch in decode_batches(data):
        if batch.header.base_offset < next_offset or batch.header.last_offset >= partition.log_end_offset:
            raise CorruptMessage(f"{partition} has a batch with the wrong offset {batch.header.base_offset}")
        next_offset = batch.header.last_offset + 1
        yield batch
    if next_offset <= offset:  # a corrupt length looks like a batch that was cut off, and would be read for ever
        raise CorruptMessage(f"{partition} has no whole batch at offset {offset}")


async def _durable(partition: Partition) -> None:
    """Sync the records that were read, since a killed process may have left them unsynced. Raises KafkaError."""
    outcome: asyncio.Future[KafkaError | None] = asyncio.get_running_loop().create_future()
    partition.when_durable(partition.log_end_offset, settles(outcome))
    if (error := await outcome) is not None:
        raise error


def coordinator_error(error: KafkaError) -> KafkaError:
    """Translate an append error into one that clients expect from a coordinator."""
    if error.code in UNAVAILABLE:
        return CoordinatorNotAvailable(str(error))
    if error.code in MOVED:
        return NotCoordinator(str(error))
    return error
