"""The turmoil of a crowded seed: hundreds of busy partitions on slow disks, and one node that fails and stays away."""

import asyncio
from collections import defaultdict
from collections.abc import Mapping
from typing import TYPE_CHECKING

from simulation.brokers.clients import NOT_WRITTEN, UNKNOWN
from simulation.brokers.records import Sent
from simulation.brokers.wire import Client, Unanswered
from simulation.events import US_PER_S
from simulation.violations import Violation

from walrusmq.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from walrusmq.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from walrusmq.protocol.records import batch
from walrusmq.segments.resources import FILE_THREADS

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

STEADY = "a failover does each piece of work about once"
CROWD = "crowd"
SYNCS_FOR_EACH = 12
"""The syncs that one partition may cost a disk, from a node's failure to the next record."""
SLACK_US = 8 * US_PER_S
"""Extra time for a lease to expire, for an election, and for the client's pauses."""
PAUSE_S = 0.5


class Crowd(Client):
    """An idempotent producer that writes to all partitions of one topic, with one request for each leader."""

    def __init__(
        self,
        world: BrokerWorld,
        topic: str,
        partitions: int,
        configs: Mapping[str, str] = {},
        padding_bytes: int = 0,
        age_ms: int = 0,
    ) -> None:
        super().__init__(world, topic)
        self.partition_count = partitions
        self._configs = [CreatableTopicConfig(name=name, value=value) for name, value in configs.items()]
        self._padding_bytes = padding_bytes
        self._age_ms = age_ms
        self.waiting: dict[int, tuple[Sent, bytes]] = {}
        """By partition, the batches that aren't acknowledged yet."""
        self._id = -1
        self.writes = 0

    async def begin(self) -> None:
        topic = CreatableTopic(
            name=self.name, num_partitions=self.partition_count, replication_factor=-1, configs=self._configs
        )
        (result,) = (await self.ask_any(CreateTopicsRequest(topics=[topic]), 7, 5)).topics
        assert not result.error_code, result
        while self._id < 0:
            request = InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=0)
            self._id = (await self.ask_any(request, 4)).producer_id
        await self.write()

    async def write(self) -> None:
        """Have one more record acknowledged in each partition."""
        producer = batch.Producer(self._id, 0, self.writes)
        self.writes += 1
        for index in range(self.partition_count):
            sent = self.checks.records.new((self.name, index), self.name)
            key = self.chance.randbytes(self._padding_bytes) if self._padding_bytes else None
            record = batch.Record(0, self.world.clients.now_ms() - self._age_ms, key, sent.mark.encode())
            self.waiting[index] = sent, batch.encode_batch([record], producer=producer)
        while self.waiting:
            await asyncio.gather(*(self._send(host, indexes) for host, indexes in (await self._leaders()).items()))
            await asyncio.sleep(PAUSE_S)

    async def end(self) -> None:
        """Delete the topic, since its repair would cost more time than all the rest. Its seals have been checked."""
        (result,) = (await self.ask_any(DeleteTopicsRequest(topic_names=[self.name], timeout_ms=5_000), 5, 6)).responses
        assert not result.error_code, result
        for index in range(self.partition_count):
            del self.checks.records.promised[self.name, index]

    async def _leaders(self) -> dict[str, list[int]]:
        request = MetadataRequest(topics=[MetadataRequestTopic(name=self.name)], allow_auto_topic_creation=False)
        response, led = await self.ask_any(request, 9), defaultdict(list)
        hosts = {broker.node_id: broker.host for broker in response.brokers}
        for partition in response.topics[0].partitions:
            if partition.partition_index in self.waiting and partition.leader_id in hosts:
                led[hosts[partition.leader_id]].append(partition.partition_index)
        return led

    async def _send(self, host: str, indexes: list[int]) -> None:
        parts = [PartitionProduceData(index=index, records=self.waiting[index][1]) for index in indexes]
        topic = TopicProduceData(name=self.name, partition_data=parts)
        try:
            response = await self.ask(host, ProduceRequest(acks=-1, timeout_ms=2_000, topic_data=[topic]), 9)
        except Unanswered:
            return
        for part in response.responses[0].partition_responses:
            if not part.error_code:
                self.checks.promise(self.waiting.pop(part.index)[0], part.base_offset, "acknowledged")
            else:
                assert part.error_code in NOT_WRITTEN + UNKNOWN, part


def crowded_turmoil(world: BrokerWorld) -> None:
    """All partitions must take records while the node is away, in about the time that the disks need for the work."""
    plan, chance, crowd = world.plan, world.random("crowd's fault"), Crowd(world, CROWD, world.plan.crowd)
    limit_us = SLACK_US + plan.crowd * SYNCS_FOR_EACH * plan.sync_us // min(plan.sync_lanes, FILE_THREADS)

    def finish(work: asyncio.Task[None]) -> None:
        until_us = world.events.now_us + limit_us
        while not work.done():
            if world.events.now_us > until_us:
                waiting = f"{len(crowd.waiting)} of {plan.crowd} partitions"
                raise Violation(STEADY, f"{waiting} have taken no record in {limit_us / US_PER_S:.0f} s")
            world.run_for(US_PER_S // 10)

    finish(world.spawn(crowd.begin()))
    victim = chance.choice(world.machines)
    fault = chance.choice([victim.kill, victim.lose_power])
    world.statistics.faults[f"{fault.__name__.replace('_', ' ')} in a crowd"] += 1
    fault()
    finish(world.spawn(crowd.write()))
    finish(world.spawn(crowd.end()))
    victim.start()
