"""The clusters of ``store_world`` as their users see them: what each owes, and a client that writes and reads it."""

import asyncio
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from simulation.brokers.disk import TOPICS
from simulation.brokers.machine import Machine
from simulation.brokers.wire import RETRY_S, Client, Unanswered

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.tails import Tail
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest
from walrusmq.protocol.messages.end_txn import EndTxnRequest
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest
from walrusmq.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from walrusmq.protocol.records.batch import Producer, Record, RecordBatch, decode_batches, encode_batch
from walrusmq.protocol.records.header import TRANSACTIONAL
from walrusmq.segments.segment import SealedSegment

if TYPE_CHECKING:
    from simulation.brokers.store_world import StoreWorld

MARK = re.compile(rb"<record \d+>")
TRANSACTION_MS = 3_000


@dataclass(eq=False)
class Cluster:
    """One of the clusters that share the bucket."""

    machines: list[Machine]
    topic: str = ""
    owed: set[bytes] = field(default_factory=set)
    """The records of its topic that it must serve."""
    known: set[bytes] = field(default_factory=set)
    """All records that were sent to this cluster, or that it may have inherited.

    A transaction's records count only once the cluster was asked to commit it.
    """
    given: dict[str, object] = field(default_factory=dict)
    instead: dict[str, object] = field(default_factory=dict)
    """The settings that replace `given` if the node refuses to restore with them."""

    @property
    def image(self) -> ClusterImage:
        return max((each.node.image for each in self.machines if each.node), key=lambda image: image.applied_index)

    def segments(self) -> list[SealedSegment]:
        topic = self.image.topics_by_name.get(self.topic)
        return [each for each in topic.partitions[0].sealed if each.size_bytes] if topic else []

    def tails(self) -> tuple[Tail, ...]:
        topic = self.image.topics_by_name.get(self.topic)
        return topic.partitions[0].tails if topic else ()

    def on_disks(self) -> set[bytes]:
        files = (file for each in self.machines for path, file in each.disk.files(TOPICS) if path.endswith(".log"))
        return {mark for file in files for mark in MARK.findall(file.cached)}


class User(Client):
    """A client of one cluster."""

    def __init__(self, world: StoreWorld, cluster: Cluster) -> None:
        super().__init__(world, f"user {next(world.numbers)}")
        self._line = cluster

    async def ask_any(self, request: Any, version: int, timeout_s: float = 2.0) -> Any:
        while True:
            try:
                return await self.ask(self.chance.choice(self._line.machines).host, request, version, timeout_s)
            except Unanswered:
                await asyncio.sleep(RETRY_S)

    async def _ask_leader(self, request: Any, version: int, part_of: Callable[[Any], Any]) -> Any:
        while True:
            try:
                part = part_of(await self.ask((await self.leader((self._line.topic, 0)))[1], request, version))
                if part.error_code in (ErrorCode.NONE, ErrorCode.OFFSET_OUT_OF_RANGE):
                    return part
                self.note(f"error {part.error_code}")
            except Unanswered:
                pass
            await self.back_off()

    async def replace_topic(self) -> None:
        cluster = self._line
        if cluster.topic:
            await self.ask_any(DeleteTopicsRequest(topic_names=[cluster.topic], timeout_ms=2_000), 4)
        cluster.topic, cluster.owed = f"topic-{next(self.world.numbers)}", set()
        configs = [CreatableTopicConfig(name="walrus.segment.entries", value=str(self.world.plot.segment_entries))]
        topic = CreatableTopic(name=cluster.topic, num_partitions=1, replication_factor=-1, configs=configs)
        while (await self.ask_any(CreateTopicsRequest(topics=[topic]), 7)).topics[0].error_code not in (
            ErrorCode.NONE,
            ErrorCode.TOPIC_ALREADY_EXISTS,
        ):
            await self.back_off()

    async def write(self, records: int) -> None:
        for _ in range(records):
            self._line.known.add(mark := b"<record %d>" % next(self.world.numbers))
            data = encode_batch([Record(0, self.world.clients.now_ms(), None, mark)])
            topic = TopicProduceData(
                name=self._line.topic, partition_data=[PartitionProduceData(index=0, records=data)]
            )
            request = ProduceRequest(acks=-1, timeout_ms=2_000, topic_data=[topic])
            await self._ask_leader(request, 9, lambda answer: answer.responses[0].partition_responses[0])
            self._line.owed.add(mark)
            self.world.acknowledged_us[mark] = self.world.events.now_us
            self.world.statistics.acknowledged += 1

    async def transact(self, outcomes: tuple[bool | None, ...] = (True, True, False, None)) -> None:
        """Write a slow transaction, so that tails and segments end within it. The outcome None leaves it open."""
        world, name = self.world, self.name
        request = InitProducerIdRequest(transactional_id=name, transaction_timeout_ms=TRANSACTION_MS)
        while (me := await self._ask_coordinator(request, 4)) is None or me.error_code:
            await self.back_off()
        marks = [b"<record %d>" % next(world.numbers) for _ in range(self.chance.randint(1, 4))]
        world.transactional.update(marks)
        for sequence, mark in enumerate(marks):
            await asyncio.sleep(self.chance.uniform(0, 0.5))
            sender = Producer(me.producer_id, me.producer_epoch, sequence)
            data = encode_batch([Record(0, world.clients.now_ms(), None, mark)], producer=sender, flags=TRANSACTIONAL)
            partitions = [PartitionProduceData(index=0, records=data)]
            topics = [TopicProduceData(name=self._line.topic, partition_data=partitions)]
            produce = ProduceRequest(transactional_id=name, acks=-1, timeout_ms=2_000, topic_data=topics)
            try:
                answer = await self.ask((await self.leader((self._line.topic, 0)))[1], produce, 12)
            except Unanswered:
                return
            if answer.responses[0].partition_responses[0].error_code:
                return
        await asyncio.sleep(self.chance.uniform(0, 0.5))
        if (commits := self.chance.choice(outcomes)) is None:
            return
        self._line.known.update(marks if commits else ())
        who = {"producer_id": me.producer_id, "producer_epoch": me.producer_epoch}
        ended = await self._ask_coordinator(EndTxnRequest(transactional_id=name, committed=commits, **who), 5)
        if commits and ended is not None and not ended.error_code:
            self._line.owed.update(marks)
            world.statistics.transactions += 1

    async def _ask_coordinator(self, request: Any, version: int) -> Any:
        found = await self.ask_any(FindCoordinatorRequest(key=self.name, key_type=1), 3)
        try:
            return None if found.error_code else await self.ask(found.host, request, version)
        except Unanswered:
            return None

    async def read(self, found: set[bytes]) -> None:
        """Read as a read_committed consumer does, until no transaction is open."""
        offset, end = 0, 1
        while offset < end:
            wanted = FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1 << 16)
            topics = [FetchTopic(topic=self._line.topic, partitions=[wanted])]
            request = FetchRequest(max_wait_ms=500, min_bytes=1, isolation_level=1, topics=topics)
            part = await self._ask_leader(request, 11, lambda answer: answer.responses[0].partitions[0])
            end = part.high_watermark
            try:
                for batch, is_shown in committed_batches(part):
                    offset = max(offset, batch.header.last_offset + 1)
                    found.update(each.value for each in batch.records if is_shown)
            except KafkaError:  # a damaged file is served until it is salvaged
                await self.back_off()


def committed_batches(part: Any) -> Iterator[tuple[RecordBatch, bool]]:
    """Each batch of a fetched partition, and whether a read_committed consumer hands out its records."""
    coming = sorted((each.first_offset, each.producer_id) for each in part.aborted_transactions or ())
    aborting: set[int] = set()
    for batch in decode_batches(bytes(part.records or b"")):
        header = batch.header
        while coming and coming[0][0] <= header.last_offset:
            aborting.add(coming.pop(0)[1])
        if header.is_control and batch.records[0].key == bytes(4):
            aborting.discard(header.producer_id)
        yield batch, not (header.is_control or (header.is_transactional and header.producer_id in aborting))
