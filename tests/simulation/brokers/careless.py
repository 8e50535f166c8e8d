"""A turmoil without faults, for clients that never retry, and ask for metadata only on a timer.

Segments rotate, a node is drained, and another joins, so that leaders are balanced. No client may notice any of it.
"""

import asyncio
from typing import TYPE_CHECKING, Any

from simulation.brokers.plan import ROTATING
from simulation.brokers.records import Sent, Where
from simulation.brokers.wire import TIMEOUT_S, Client, Unanswered
from simulation.events import US_PER_S

from walrusmq.protocol.frames import encode_request
from walrusmq.protocol.messages import offset_for_leader_epoch as epochs
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from walrusmq.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from walrusmq.protocol.records import batch

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

NO_ERROR = "while nothing fails, no client gets an error"
NO_LOSS = "while nothing fails, every record is stored and read"
MAX_IN_FLIGHT = 4
THINK_S = 0.15


class Careless(Client):
    """A client that refreshes its metadata only on a timer. Any error or lost connection fails the run."""

    def __init__(self, world: BrokerWorld, name: str, where: Where) -> None:
        super().__init__(world, f"{name} {where[0]}/{where[1]}")
        self.where = where
        self.is_wanted = True
        self.node_id, self.host, self.epoch = -1, "", -1
        self.switches = 0
        self._period_s = self.chance.choice([0.3, 2, 3600])

    async def run(self) -> None:
        loop, refresh_s = asyncio.get_running_loop(), 0.0
        try:
            while self.is_wanted:
                if loop.time() >= refresh_s:
                    await self._refresh()
                    refresh_s = loop.time() + self._period_s
                await self.step()
        except Unanswered:
            self.checks.fail(NO_ERROR, f"{self.name} has no answer from node {self.node_id}")

    async def step(self) -> None:
        raise NotImplementedError

    async def _refresh(self) -> None:
        request = MetadataRequest(topics=[MetadataRequestTopic(name=self.where[0])], allow_auto_topic_creation=False)
        # With acks=0, this may wait behind batches on the same connection, so it gets as much time as a batch.
        response = await self.ask_any(request, 9, TIMEOUT_S)
        (found,) = (each for each in response.topics[0].partitions if each.partition_index == self.where[1])
        self.expect_no_error(found, "Metadata")
        self.switches += found.leader_id != self.node_id
        self.node_id, self.epoch = found.leader_id, found.leader_epoch
        self.host = next(each.host for each in response.brokers if each.node_id == found.leader_id)

    def expect_no_error(self, part: Any, api: str) -> bool:
        if part.error_code:
            self.checks.fail(NO_ERROR, f"{self.name}: {api} got error {part.error_code} from node {self.node_id}")
        return not part.error_code


class CarelessProducer(Careless):
    """With acks=0, order is only checked for each leader: the producer can't wait for its writes to the old leader."""

    def __init__(self, world: BrokerWorld, where: Where, acks: int) -> None:
        super().__init__(world, f"acks={acks}", where)
        self.sent: list[Sent] = []
        self._acks = acks
        self._wire: Any = None

    async def step(self) -> None:
        await asyncio.sleep(self.chance.expovariate(1 / THINK_S))
        if self._wire is not None and self._wire.transport.is_closing():
            raise Unanswered
        wire = self._wire = await self.wire(self.host)
        answers = []
        for _ in range(self.chance.randint(1, MAX_IN_FLIGHT)):
            producer = self.name if self._acks else f"{self.name} at its leader {self.switches}"
            self.sent.append(record := self.checks.records.new(self.where, producer))
            data = batch.encode_batch([batch.Record(0, self.world.clients.now_ms(), None, record.mark.encode())])
            part = PartitionProduceData(index=self.where[1], records=data)
            topic = TopicProduceData(name=self.where[0], partition_data=[part])
            request = ProduceRequest(acks=self._acks, timeout_ms=2_000, topic_data=[topic])
            if self._acks:
                answers.append((record, wire.send(request, 7)))
            else:
                wire.transport.write(encode_request(request, 7, 0, "simulated"))
            await asyncio.sleep(self.chance.choice([0, 0.002]))
        for record, answer in answers:
            if (response := await answer) is None:
                raise Unanswered
            if self.expect_no_error(stored := response.responses[0].partition_responses[0], "Produce"):
                self.world.statistics.acknowledged += 1
                self.checks.promise(record, stored.base_offset, "acknowledged")


class CarelessConsumer(Careless):
    """Fetches in a fetch session, and sends the leader epoch from its possibly stale metadata."""

    position = _session_id = _session_epoch = 0

    async def step(self) -> None:
        await self.chance.choices([self._fetch, self._find_end, self._find_end_of_epoch], [8, 1, 1])[0]()

    async def _fetch(self) -> None:
        wanted = FetchPartition(
            partition=self.where[1],
            current_leader_epoch=self.epoch,
            fetch_offset=self.position,
            partition_max_bytes=1 << 16,
        )
        request = FetchRequest(max_wait_ms=500, min_bytes=1, isolation_level=self.chance.randrange(2))
        request.topics = [FetchTopic(topic=self.where[0], partitions=[wanted])]
        request.session_id, request.session_epoch = self._session_id, self._session_epoch
        response = await self.ask(self.host, request, 11)
        self.expect_no_error(response, "Fetch")
        self._session_id, self._session_epoch = response.session_id, self._session_epoch + 1
        for part in (part for topic in response.responses for part in topic.partitions):
            if self.expect_no_error(part, "Fetch"):
                self.position = self.checks.read(self.where, self.position, bytes(part.records or b""))

    async def _refresh(self) -> None:
        await super()._refresh()
        self._session_id = self._session_epoch = 0

    async def _find_end(self) -> None:
        known = self.checks.known(self.where)
        wanted = ListOffsetsPartition(partition_index=self.where[1], current_leader_epoch=self.epoch, timestamp=-1)
        request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsTopic(name=self.where[0], partitions=[wanted])])
        part = (await self.ask(self.host, request, 6)).topics[0].partitions[0]
        if self.expect_no_error(part, "ListOffsets"):
            self.checks.watermark(self.where, self.node_id, part.offset, known, checks_lease=True)

    async def _find_end_of_epoch(self) -> None:
        wanted = epochs.OffsetForLeaderPartition(
            partition=self.where[1], current_leader_epoch=self.epoch, leader_epoch=self.epoch
        )
        topic = epochs.OffsetForLeaderTopic(topic=self.where[0], partitions=[wanted])
        response = await self.ask(self.host, epochs.OffsetForLeaderEpochRequest(topics=[topic]), 4)
        self.expect_no_error(response.topics[0].partitions[0], "OffsetForLeaderEpoch")


def healthy_turmoil(world: BrokerWorld) -> None:
    """Run careless clients beside the usual ones, until each consumer has read all their records."""
    chance, partitions = world.random("healthy"), [where for where in world.partitions if where[0] == ROTATING]
    world.run_for(US_PER_S // 2)
    producers = [CarelessProducer(world, where, acks) for where in partitions for acks in (0, 1)]
    consumers = [CarelessConsumer(world, "careless reader", where) for where in partitions]
    producing = [world.spawn(each.run()) for each in producers]
    consuming = [world.spawn(each.run()) for each in consumers]
    world.start_clients()
    world.rack_readers.start()
    world.run_for(world.plan.turmoil_us // 3)
    if chance.random() < 0.5:
        world.operator.drain(chance.choice(world.machines), US_PER_S)
    world.run_for(world.plan.turmoil_us // 3)
    if chance.random() < 0.5:
        world.add_machine().start()
    world.run_for(world.plan.turmoil_us // 3)
    for producer in producers:
        producer.is_wanted = False
    world.run_until(lambda: not all(each.done() for each in producing), NO_ERROR)
    readers = {each.where: each for each in consumers}

    def unread() -> list[Sent]:
        sent = (record for each in producers for record in each.sent)
        return [each for each in sent if each.offset is None or each.offset >= readers[each.where].position]

    world.run_until(unread, NO_LOSS)
    for consumer in consumers:
        consumer.is_wanted = False
    world.run_until(lambda: not all(each.done() for each in consuming), NO_ERROR)
