"""The topic ``__consumer_offsets``: created on first use, appended to, and read at startup."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Iterator, Sequence

from walrusmq.broker.groups.offsets import OffsetRecord, UnknownRecord, decode_record, encode_record, partition_for
from walrusmq.broker.metadata.commands import CreateTopic
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.image_parts import PartitionImage, TopicImage
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.metadata.topic_ids import new_topic_id
from walrusmq.broker.metadata.topics import DEFAULT_COUNT, OFFSETS_TOPIC, TopicPlanner
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.settings import Settings
from walrusmq.protocol.errors import (
    CoordinatorLoadInProgress,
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
from walrusmq.protocol.records.batch import RecordBatch, decode_batches, encode_batch
from walrusmq.runtime.clock import Clock
from walrusmq.runtime.time_slicer import TimeSlicer
from walrusmq.runtime.waits import Deadlines
from walrusmq.segments.commit import Acknowledged
from walrusmq.segments.partition import Appended, Partition
from walrusmq.segments.segment import OpenSegment

logger = logging.getLogger("walrusmq.groups")

#: How much is read at a time while loading.
LOAD_BYTES = 1 << 16
#: The longest wait between two reads, while an index is rebuilt or another node sends the records.
LOAD_RETRY_S = 0.1

#: How Kafka's coordinator translates append errors, so that clients retry or look up the coordinator again.
UNAVAILABLE = (
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode.REQUEST_TIMED_OUT,
)
MOVED = (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.KAFKA_STORAGE_ERROR)


def offsets_partition(image: ClusterImage, group_id: str) -> PartitionImage | None:
    """The partition that stores a group, if the topic exists."""
    topic = image.topics_by_name.get(OFFSETS_TOPIC)
    return None if topic is None else topic.partitions[partition_for(group_id, len(topic.partitions))]


class OffsetsLog:
    """Appends to and reads the partitions of the topic. Used on the event loop."""

    def __init__(
        self,
        image: ClusterImage,
        proposer: Proposer,
        led: LedPartitions,
        deadlines: Deadlines,
        slicer: TimeSlicer,
        settings: Settings,
        clock: Clock,
    ) -> None:
        self.loading: set[int] = set()
        """The partitions that are still being read."""
        self._image = image
        self._proposer = proposer
        self._led = led
        self._deadlines = deadlines
        self._slicer = slicer
        self._settings = settings
        self._clock = clock
        self._making = asyncio.Lock()

    @property
    def topic(self) -> TopicImage | None:
        """The topic in the image, if it exists."""
        return self._image.topics_by_name.get(OFFSETS_TOPIC)

    @property
    def partitions(self) -> list[Partition]:
        """The partitions that this node leads and that may have records."""
        topic = self.topic
        if topic is None:
            return []
        opened = self._led.by_id.get(topic.id, {})
        indexes = [index for index, image in enumerate(topic.partitions) if image.sealed or index in opened]
        return [partition for index in indexes if (partition := self._led.get(topic.id, index)) is not None]

    @property
    def led_segments(self) -> dict[int, OpenSegment]:
        """The open segment of each partition that this node leads, according to the image."""
        partitions = [] if self.topic is None else self.topic.partitions
        return {index: each.open for index, each in enumerate(partitions) if self._led.leads(each)}

    def led(self, index: int) -> Partition | None:
        """The partition if this node leads it."""
        topic = self.topic
        return None if topic is None else self._led.get(topic.id, index)

    def index_of(self, group_id: str) -> int:
        """The index of the partition that stores a group, or -1 if the topic doesn't exist."""
        topic = self.topic
        return -1 if topic is None else partition_for(group_id, len(topic.partitions))

    def partition_of(self, group_id: str) -> Partition:
        """The partition that stores a group. Raises NotCoordinator: clients then ask for the coordinator again."""
        topic = self._image.topics_by_name.get(OFFSETS_TOPIC)
        if topic is None:
            raise _no_topic()
        index = partition_for(group_id, len(topic.partitions))
        partition = self._led.get(topic.id, index)
        if partition is None:
            raise NotCoordinator(f"another node leads {OFFSETS_TOPIC}/{index}")
        if partition.may_be_deposed:
            raise NotCoordinator(f"no controller answers, so another node may lead {OFFSETS_TOPIC}/{index} by now")
        return partition

    def check_loaded(self, group_id: str) -> None:
        """Like `partition_of`, but also raises CoordinatorLoadInProgress while the partition is loading."""
        if self.partition_of(group_id).index in self.loading:
            raise CoordinatorLoadInProgress(f"the partition that stores group {group_id} is still loading")

    def loaded(self, group_id: str) -> Partition | None:
        """The partition that stores a group, if this node leads it and has loaded it."""
        partition = self.led(self.index_of(group_id))
        return None if partition is None or partition.index in self.loading else partition

    def leader_of(self, group_id: str) -> int:
        """The node that leads that partition. Raises CoordinatorNotAvailable."""
        partition = offsets_partition(self._image, group_id)
        if partition is None or not self._image.has_leader(partition):
            raise CoordinatorNotAvailable(f"the partition that stores group {group_id} has no leader now")
        return partition.open.leader

    async def make(self) -> None:
        """Create the topic unless it exists. Raises CoordinatorNotAvailable."""
        async with self._making:
            if self.topic is not None:
                return
            settings = self._settings
            count = settings.offsets_topic_num_partitions
            configs = [
                CreatableTopicConfig(name="cleanup.policy", value="compact"),
                CreatableTopicConfig(name="compression.type", value="producer"),
                CreatableTopicConfig(name="segment.bytes", value=str(settings.offsets_topic_segment_bytes)),
            ]
            requested = CreatableTopic(
                name=OFFSETS_TOPIC, num_partitions=count, replication_factor=DEFAULT_COUNT, configs=configs
            )
            try:
                command: CreateTopic = TopicPlanner(self._image, settings).plan(requested, new_topic_id())
                await self._proposer.propose(command)
                await self._proposer.others_have_applied()
            except TopicAlreadyExists:
                return
            except KafkaError as error:
                raise CoordinatorNotAvailable(f"{OFFSETS_TOPIC} can't be created: {error}") from error

    def append(
        self,
        partition: Partition,
        records: Sequence[OffsetRecord],
        settled: Acknowledged,
        answered: Acknowledged,
    ) -> None:
        """Append records as one batch.

        ``settled`` is called with the acknowledgement or the error, in log order. ``answered`` is called next with the
        same outcome, or with CoordinatorNotAvailable if that isn't known within ``offsets.commit.timeout.ms``: clients
        don't wait longer. Both may be called before this returns.
        """
        now_ms = self._clock.now_ms()
        batch = encode_batch([encode_record(record, now_ms, offset) for offset, record in enumerate(records)])
        wait = _Wait(self._deadlines, settled, answered)
        self._append(partition, memoryview(bytearray(batch)), wait.ended)
        if not wait.has_answered:
            wait.begin(self._clock.monotonic() + self._settings.offsets_commit_timeout_ms / 1000)

    def _append(self, partition: Partition, batch: memoryview, ended: Acknowledged) -> None:
        def appended(outcome: Appended | KafkaError) -> None:
            if isinstance(outcome, KafkaError):
                ended(outcome)
            elif outcome.acknowledged:
                ended(None)
            else:
                partition.when_acknowledged(outcome.end_offset, ended)

        try:
            now = self._led.appends.append(partition, batch, appended)
        except KafkaError as error:
            ended(error)
        else:
            if isinstance(now, Appended):
                appended(now)

    async def read(self, partition: Partition) -> AsyncIterator[OffsetRecord]:
        """Read a partition's records, with those that are acknowledged meanwhile. Raises KafkaStorageError."""
        offset = partition.log_start_offset
        while offset < partition.high_watermark and not partition.is_gone:
            data = self._read_piece(partition, offset)
            if data is None:
                await _changed(partition)
                continue
            async for batch in self._slicer.each(_batches(partition, offset, data)):
                async for record in self._slicer.each(batch.records):
                    try:
                        yield decode_record(record)
                    except UnknownRecord as error:
                        logger.warning("%s has an unknown record at offset %d: %s", partition, record.offset, error)
                offset = max(offset, batch.header.last_offset + 1)
            offset = max(offset, partition.log_start_offset)

    def _read_piece(self, partition: Partition, offset: int) -> bytes | None:
        region = partition.read(offset, LOAD_BYTES, True)
        if region is None:
            return None
        if not isinstance(region, FileRegion):
            return region  # another node still holds that segment
        handle = region.handle
        try:
            return partition.shared.files.pread(handle.fd, region.size, region.position)
        except OSError as error:
            raise KafkaStorageError(f"{partition} can't be read at offset {offset}: {error}") from error
        finally:
            handle.unpin()


def _batches(partition: Partition, offset: int, data: bytes) -> Iterator[RecordBatch]:
    """Raises CorruptMessage. In a cluster, another copy may have mended the damage by the next try."""
    try:
        yield from decode_batches(data)
    except CorruptMessage:
        if partition.shared.mender is not None and not partition.is_gone:
            partition.mark_suspect(offset)
        raise


async def _changed(partition: Partition) -> None:
    """Wait until an empty read is worth retrying."""
    changed = asyncio.Event()

    def wake(_: Partition) -> None:
        changed.set()

    partition.watch(wake)
    try:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LOAD_RETRY_S):
                await changed.wait()
    finally:
        partition.unwatch(wake)


class _Wait:
    """One batch on its way to the disk."""

    __slots__ = ("_answered", "_bucket", "_deadlines", "_settled", "has_answered")

    def __init__(self, deadlines: Deadlines, settled: Acknowledged, answered: Acknowledged) -> None:
        self._deadlines = deadlines
        self._settled = settled
        self._answered = answered
        self._bucket = -1
        self.has_answered = False

    def begin(self, until_s: float) -> None:
        """Time out if the sync hasn't finished by ``until_s``, on the monotonic clock."""
        self._bucket = self._deadlines.add(self, until_s, self._timed_out)

    def ended(self, error: KafkaError | None) -> None:
        """The batch is acknowledged, or refused for good."""
        outcome = None if error is None else coordinator_error(error)
        self._settled(outcome)
        if not self.has_answered:
            self._deadlines.remove(self, self._bucket)
            self._answer(outcome)

    def _timed_out(self) -> None:
        self._answer(CoordinatorNotAvailable("the disk is too slow: the write may still succeed"))

    def _answer(self, error: KafkaError | None) -> None:
        self.has_answered = True
        self._answered(error)


def coordinator_error(error: KafkaError) -> KafkaError:
    """Translate an append error into one that clients expect from a coordinator."""
    if error.code in UNAVAILABLE:
        return CoordinatorNotAvailable(str(error))
    if error.code in MOVED:
        return NotCoordinator(str(error))
    return error


def _no_topic() -> NotCoordinator:
    return NotCoordinator(f"there is no {OFFSETS_TOPIC} yet: FindCoordinator creates it")
