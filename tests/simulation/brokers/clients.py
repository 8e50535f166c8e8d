"""Producers, consumers and a group that commits offsets. They pass every response on to the checks."""

import asyncio
from typing import TYPE_CHECKING, Any

from simulation.brokers.checks import NO_SURPRISE, READ_ONCE
from simulation.brokers.plan import COMPACTED, ROTATING
from simulation.brokers.records import Sent, Where
from simulation.brokers.wire import RETRY_S, Client, Unanswered

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import offset_commit, offset_fetch
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from walrusmq.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from walrusmq.protocol.records import batch

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

NOT_WRITTEN = (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.KAFKA_STORAGE_ERROR)
UNKNOWN = (ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND, ErrorCode.REQUEST_TIMED_OUT)
MAX_IN_FLIGHT = 4
KEYS = 4
GROUP = "group"


class Producer(Client):
    """Sends each record once, so an error that says "not written" can be checked. Each record is a batch."""

    def __init__(self, world: BrokerWorld, name: str, where: Where) -> None:
        super().__init__(world, name)
        self.where = where
        self.is_done = False
        self.padding_bytes = [0, 0, 100, 600]
        self._rounds = 0

    async def run(self) -> None:
        """Produce until the world has calmed down, and one more record has been acknowledged."""
        while not self.is_done:
            await asyncio.sleep(self.chance.expovariate(1 / self.world.plan.think_s))
            is_last = self.world.is_calm
            self.is_done = await self.produce(self.chance.randint(1, MAX_IN_FLIGHT)) and is_last

    async def produce(self, count: int) -> bool:
        """Send records without waiting for answers in between. Returns whether all were acknowledged."""
        await self.leader(self.where)
        self._rounds += 1  # records that timed out may be overtaken by those of a later round
        records = [self._new(f"{self.name} in round {self._rounds}") for _ in range(count)]
        codes = await self._send([(record, self._encode(record, batch.NO_PRODUCER)) for record in records])
        for record, code in zip(records, codes, strict=True):
            if code in NOT_WRITTEN:
                self.checks.refused(record, code)
            elif code and code not in UNKNOWN:
                self.checks.fail(NO_SURPRISE, f"{record} got error {code}")
        if any(codes):
            await self.back_off()
        return not any(codes)

    def _new(self, producer: str) -> Sent:
        key = b"key %d" % self.chance.randrange(KEYS) if self.where[0] == COMPACTED else None
        if key and self.world.plan.min_merged < KEYS and (number := len(self.checks.records.all)) % 2:
            key = b"only %d" % number
        return self.checks.records.new(self.where, producer, key)

    def _encode(self, record: Sent, producer: batch.Producer) -> bytes:
        value = record.mark.encode() + b"." * self.chance.choice(self.padding_bytes)
        return batch.encode_batch([batch.Record(0, self.world.clients.now_ms(), record.key, value)], producer=producer)

    async def _send(self, batches: list[tuple[Sent, bytes]]) -> list[int]:
        """The error code for each batch."""
        node_id, host = await self.leader(self.where)
        try:
            wire = await self.wire(host)
        except Unanswered:
            return [ErrorCode.REQUEST_TIMED_OUT] * len(batches)
        answers, timeout_ms = [], 2_000 + round(wire.extra_s * 1000)
        for record, data in batches:
            topic = TopicProduceData(
                name=self.where[0], partition_data=[PartitionProduceData(index=self.where[1], records=data)]
            )
            request = ProduceRequest(acks=self.chance.choice([1, -1]), timeout_ms=timeout_ms, topic_data=[topic])
            answers.append(answer := wire.send(request, 9))
            answer.add_done_callback(lambda done, record=record: self._answered(node_id, record, done.result()))
            await self._pause_between_batches()
        responses = [await answer for answer in answers]
        await asyncio.sleep(0)
        return [_part(each).error_code if each else ErrorCode.REQUEST_TIMED_OUT for each in responses]

    async def _pause_between_batches(self) -> None:
        if self.chance.random() < 0.5:
            await asyncio.sleep(self.chance.uniform(0, 0.005))

    def _answered(self, node_id: int, record: Sent, response: Any) -> None:
        statistics = self.world.statistics
        if response is None:
            statistics.unknown += 1
            self.note(f"{record}: no answer from node {node_id}")
        elif (part := _part(response)).error_code:
            statistics.refused += 1
            self.note(f"{record}: error {part.error_code} from node {node_id}: {part.error_message}")
        else:
            statistics.acknowledged += 1
            self.note(f"{record}: offset {part.base_offset} from node {node_id}")
            self._acknowledged(record, part)

    def _acknowledged(self, record: Sent, part: Any) -> None:
        self.checks.promise(record, part.base_offset, "acknowledged")


def _part(response: Any) -> Any:
    return response.responses[0].partition_responses[0]


class IdempotentProducer(Producer):
    """Sends each record until it is acknowledged."""

    _id = -1
    _sequence = 0
    _forfeits = 0

    async def produce(self, count: int) -> bool:
        while self._id < 0:
            self._forfeits, self._sequence = self.checks.records.forfeits, 0
            request = InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=0)
            self._id = (await self.ask_any(request, 4)).producer_id
            await asyncio.sleep(RETRY_S if self._id < 0 else 0)
        unacknowledged = []
        for _ in range(count):
            record = self._new(f"{self.name} with id {self._id}")
            unacknowledged.append((record, self._encode(record, batch.Producer(self._id, 0, self._sequence))))
            self._sequence += 1
        while unacknowledged:
            codes = await self._send(unacknowledged)
            failed = [place for place, code in enumerate(codes) if code]
            if ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER in codes and self._forfeits == self.checks.records.forfeits:
                # librdkafka would begin a new epoch, and send again what was stored without an answer.
                self.checks.fail(READ_ONCE, f"{self.name} has sent its batches in order, but got the errors {codes}")
            if failed and codes[failed[0]] not in NOT_WRITTEN + UNKNOWN:
                if self._forfeits == self.checks.records.forfeits:
                    self.checks.fail(READ_ONCE, f"{unacknowledged[failed[0]][0]} got error {codes[failed[0]]}")
                self._id = -1  # its earlier records are lost, so it starts over
                return False
            unacknowledged = [unacknowledged[place] for place in failed]
            if failed:
                await self.back_off()
        return True


class StarvedProducer(IdempotentProducer):
    """While it is starved, it stalls after a batch. It then sends the next one before it reads the answer."""

    is_starved = False

    async def _pause_between_batches(self) -> None:
        while self.is_starved:  # noqa: ASYNC110 (a script sets it from outside the loop)
            await asyncio.sleep(0.01)


class Consumer(Client):
    """Follows a partition. Now and then it asks for the end, or goes back to read sealed segments."""

    isolation_level = 0
    rack = ""

    def __init__(self, world: BrokerWorld, name: str, where: Where) -> None:
        super().__init__(world, name)
        self.where = where
        self.position = 0

    async def run(self) -> None:
        while True:
            await self.step()

    async def step(self) -> None:
        choice = self.chance.random()
        if choice < 0.05:
            self.position = self.chance.randint(0, self.position)
        await (self.find_end() if choice > 0.8 else self.fetch(1_000))
        await asyncio.sleep(self.chance.choice([0, self.world.plan.think_s]))

    async def read_all(self) -> int:
        """Read from the start to the end, and return the end."""
        self.position = 0
        while (end := await self.find_end()) is None:
            pass
        while self.position < end:
            await self.fetch(100)
        return end

    async def find_end(self) -> int | None:
        node_id, host = await self.leader(self.where)
        known = self.checks.known(self.where)
        wanted = ListOffsetsPartition(partition_index=self.where[1], timestamp=-1)
        topic = ListOffsetsTopic(name=self.where[0], partitions=[wanted])
        try:
            response = await self.ask(host, ListOffsetsRequest(replica_id=-1, isolation_level=0, topics=[topic]), 6)
        except Unanswered:
            return await self.back_off()
        part = response.topics[0].partitions[0]
        if part.error_code:
            return await self.back_off()
        self.note(f"node {node_id} names the end {part.offset}")
        self.checks.watermark(self.where, node_id, part.offset, known, checks_lease=True)
        return part.offset

    async def source(self) -> tuple[int, str]:
        """The id and host of the node to fetch from."""
        return await self.leader(self.where)

    def is_referred(self, node_id: int, part: Any) -> bool:
        """Called with each answer without an error. Returns whether it names another node to read from."""
        return False

    async def fetch(self, wait_ms: int) -> None:
        node_id, host = await self.source()
        known = self.checks.known(self.where)
        wanted = FetchPartition(partition=self.where[1], fetch_offset=self.position, partition_max_bytes=1 << 16)
        topic = FetchTopic(topic=self.where[0], partitions=[wanted])
        try:
            request = FetchRequest(
                max_wait_ms=wait_ms,
                min_bytes=1,
                isolation_level=self.isolation_level,
                topics=[topic],
                rack_id=self.rack,
            )
            response = await self.ask(host, request, 11)
        except Unanswered:
            return await self.back_off()
        part = response.responses[0].partitions[0]
        if part.error_code:
            self.note(f"error {part.error_code} from node {node_id} at offset {self.position}")
            if part.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
                self._out_of_range(node_id, known)
            return await self.back_off()
        if self.is_referred(node_id, part):
            return None
        if part.high_watermark >= 0 or not self.rack:  # a follower may still wait for the leader's
            self.checks.watermark(self.where, node_id, part.high_watermark, known, checks_lease=False)
        start = self.position
        data = self._unless_rotten(bytes(part.records or b""))
        self.position = self.checks.read(self.where, start, data)
        self.check_batches(part, data)
        self.world.statistics.records_read += sum(len(each.records) for each in batch.decode_batches(data))
        self.note(f"reads {start} to {self.position} of {part.high_watermark} from node {node_id}")
        if self.position == start:
            await asyncio.sleep(RETRY_S)
        return None

    def check_batches(self, part: Any, data: bytes) -> None:
        """Called with each fetched partition and its batches, so that a subclass can add checks."""

    def _unless_rotten(self, data: bytes) -> bytes:
        """Drop a damaged response, as a consumer that verifies checksums would.

        A node doesn't verify bytes that it has just written, so it may serve damage there. Seeds with `bit_rot` turn
        that shortcut off, and fail on any damage.
        """
        self.world.bit_rot.check_fetched(self.where, data)
        return b"" if self.world.faults.is_rotten(data) else data

    def _out_of_range(self, node_id: int, known: Any) -> None:
        log_start = self.checks.partition(self.where).log_start_offset
        if self.position > log_start or log_start == 0:
            self.checks.check_reaches(self.where, node_id, self.position - 1, known, checks_lease=False)
        self.position = log_start


class Committer(Client):
    """Commits ever higher offsets for a group, and reads them back."""

    def __init__(self, world: BrokerWorld, name: str) -> None:
        super().__init__(world, name)
        self.is_done = False
        self._acknowledged: list[Sent] = []
        self._coordinator: tuple[int, str] | None = None

    async def run(self) -> None:
        while not self.is_done:
            await asyncio.sleep(self.chance.expovariate(0.5 / self.world.plan.think_s))
            is_last = self.world.is_calm
            try:
                self.is_done = await self._read_back() and await self._commit() and is_last
            except Unanswered:
                self._coordinator = None

    @property
    def commit_count(self) -> int:
        return len(self._acknowledged)

    async def _find_coordinator(self) -> tuple[int, str]:
        while self._coordinator is None:
            found = await self.ask_any(FindCoordinatorRequest(key=GROUP, key_type=0), 3)
            if found.error_code:
                await asyncio.sleep(2 * RETRY_S)
            else:
                self._coordinator = found.node_id, found.host
        return self._coordinator

    async def _commit(self) -> bool:
        node_id, host = await self._find_coordinator()
        record = self.checks.records.new(("__consumer_offsets", 0), self.name)
        wanted = offset_commit.OffsetCommitRequestPartition(
            partition_index=0, committed_offset=record.number, committed_metadata=record.mark
        )
        topic = offset_commit.OffsetCommitRequestTopic(name=ROTATING, partitions=[wanted])
        response = await self.ask(host, offset_commit.OffsetCommitRequest(group_id=GROUP, topics=[topic]), 8)
        code = response.topics[0].partitions[0].error_code
        self.note(f"{record}: error {code} from node {node_id}")
        if code:
            self._coordinator = None
        else:
            self.checks.check_replicas(record, f"{record} is acknowledged")
            self._acknowledged.append(record)
        return not code

    async def _read_back(self) -> bool:
        node_id, host = await self._find_coordinator()
        topic = offset_fetch.OffsetFetchRequestTopic(name=ROTATING, partition_indexes=[0])
        response = await self.ask(host, offset_fetch.OffsetFetchRequest(group_id=GROUP, topics=[topic]), 7)
        if response.error_code or response.topics[0].partitions[0].error_code:
            self._coordinator = None
            return False
        self.checks.committed_offset(node_id, response.topics[0].partitions[0].committed_offset, self._acknowledged)
        return True
