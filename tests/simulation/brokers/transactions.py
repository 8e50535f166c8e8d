"""Transactional producers of both protocols, committed readers, and the promises that connect them."""

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from simulation.brokers.checks import NO_SURPRISE
from simulation.brokers.clients import KEYS, NOT_WRITTEN, UNKNOWN, Consumer
from simulation.brokers.plan import COMPACTED, ROTATING
from simulation.brokers.records import Transaction, Where
from simulation.brokers.wire import RETRY_S, Client, Unanswered

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import add_partitions_to_txn as adding
from walrusmq.protocol.messages import offset_fetch, txn_offset_commit
from walrusmq.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from walrusmq.protocol.messages.end_txn import EndTxnRequest
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest
from walrusmq.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from walrusmq.protocol.records import batch
from walrusmq.protocol.records.header import TRANSACTIONAL

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

ATOMIC = "a transaction is visible as a whole or not at all"
WHOLE = "a reported commit is whole wherever its records exist"
STABLE = "a committed reader gets nothing beyond the last stable offset"
ENDS = "once the faults end, no transaction stays open"

TIMEOUT_MS = 4_000
GROUP, TRANSACTION = 0, 1
RETRIED = (
    *NOT_WRITTEN, *UNKNOWN, ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.CONCURRENT_TRANSACTIONS, ErrorCode.UNSTABLE_OFFSET_COMMIT,
)  # fmt: skip
TIMED_OUT = (
    ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.PRODUCER_FENCED, ErrorCode.INVALID_TXN_STATE,
    ErrorCode.TRANSACTION_ABORTABLE,
)  # fmt: skip


class Refused(Exception):
    """The producer has to begin a new epoch."""


def decide(world: BrokerWorld, transaction: Transaction, is_committed: bool, evidence: str) -> None:
    """Record evidence of how a transaction ended, and check that it agrees with all earlier evidence."""
    if is_committed and not transaction.may_commit and not world.checks.may_have_lost_markers_unnoticed:
        world.checks.fail(ATOMIC, f"{evidence}, but nobody has asked to commit {transaction}")
    if transaction.is_reported and not is_committed and world.checks.are_commits_known:
        world.checks.fail(WHOLE, f"the commit of {transaction} has succeeded, but {evidence}")
    if world.checks.has_lost_data:
        return

    if transaction.is_committed is None:
        transaction.is_committed, transaction.evidence = is_committed, evidence
    elif transaction.is_committed != is_committed:
        world.checks.fail(ATOMIC, f"{transaction}: {transaction.evidence}, but {evidence}")


@dataclass(frozen=True, slots=True)
class Versions:
    """The request versions that select the old transaction protocol or that of KIP-890."""

    produce: int
    end_txn: int
    txn_offset_commit: int


FIRST_PROTOCOL, SECOND_PROTOCOL = Versions(11, 3, 3), Versions(12, 5, 5)


class TransactionalProducer(Client):
    """Commits, aborts and abandons transactions over several partitions and a group's offset."""

    def __init__(self, world: BrokerWorld, name: str, versions: Versions) -> None:
        super().__init__(world, name)
        self.is_done = False
        self.must_abort = False
        """Set by a scenario, for the next transaction that ends."""
        self._versions = versions
        self._is_ending = False
        self._id = self._epoch = -1
        self._sequences: dict[Where, int] = {}
        self._leaders: dict[Where, Client] = {}
        self._coordinators: dict[int, str] = {}
        self._transactions: list[Transaction] = []
        self._with_offset: list[Transaction] = []

    async def run(self) -> None:
        """Go on until the world has calmed down, and one more transaction has been committed."""
        while not self.is_done:
            await asyncio.sleep(self.chance.choice([0, self.chance.expovariate(2 / self.world.plan.think_s)]))
            is_last = self.world.is_calm
            try:
                self.is_done = await self._transact() and is_last
            except Refused:
                self._id = -1

    @property
    def is_committing(self) -> bool:
        """Whether it waits for the answer to a commit."""
        return self._is_ending and self._transactions[-1].may_commit

    @property
    def _who(self) -> dict[str, Any]:
        return {"transactional_id": self.name, "producer_id": self._id, "producer_epoch": self._epoch}

    async def _transact(self) -> bool:
        if self._id < 0:
            request = InitProducerIdRequest(transactional_id=self.name, transaction_timeout_ms=TIMEOUT_MS)
            self._adopt_epoch(await self._ask(TRANSACTION, request, 4, lambda response: response.error_code))
        await self._read_offset()
        self._transactions.append(transaction := Transaction(self.name, len(self._transactions)))
        places = self.chance.sample(self.world.partitions, self.chance.randint(1, len(self.world.partitions)))
        if self._versions is FIRST_PROTOCOL:
            await self._add(places)
        for outcome in await asyncio.gather(
            *(self._produce(transaction, each) for each in places), return_exceptions=True
        ):
            if outcome is not None:
                raise outcome
        if self.chance.random() < 0.5:
            await self._commit_offset(transaction)
        choice = self.chance.random()
        if choice < 0.1:
            self.note(f"abandons {transaction}")
            await asyncio.sleep(self.chance.choice([0, 0, 1.1 * TIMEOUT_MS / 1000]))
            raise Refused
        transaction.may_commit = choice > 0.3 and not self.must_abort
        self.must_abort = False
        request = EndTxnRequest(**self._who, committed=transaction.may_commit)
        self._is_ending = True
        try:
            ended = await self._ask(TRANSACTION, request, self._versions.end_txn, lambda response: response.error_code)
        finally:
            self._is_ending = False
        self.note(f"{'commits' if transaction.may_commit else 'aborts'} {transaction}")
        transaction.is_reported = transaction.may_commit
        decide(self.world, transaction, transaction.may_commit, "EndTxn has succeeded")
        self.world.statistics.transactions += 1
        if self._versions is SECOND_PROTOCOL:
            self._adopt_epoch(ended)
        return transaction.may_commit

    def _adopt_epoch(self, response: Any) -> None:
        self._id, self._epoch, self._sequences = response.producer_id, response.producer_epoch, {}
        self.note(f"is producer {self._id} in epoch {self._epoch}")

    async def _add(self, places: list[Where]) -> None:
        topics = [adding.AddPartitionsToTxnTopic(name=name, partitions=[index]) for name, index in places]
        request = adding.AddPartitionsToTxnRequest(
            **{f"v3_and_below_{name}": value for name, value in self._who.items()}, v3_and_below_topics=topics
        )

        def code(response: Any) -> int:
            return response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code

        await self._ask(TRANSACTION, request, 3, code)

    async def _produce(self, transaction: Transaction, where: Where) -> None:
        """Pipeline a few batches, and send each again until it is acknowledged."""
        if where not in self._leaders:
            self._leaders[where] = Client(self.world, f"{self.name} for {where}")
        client, unacknowledged = self._leaders[where], []
        for _ in range(self.chance.randint(1, 3)):
            key = b"key %d" % self.chance.randrange(KEYS) if where[0] == COMPACTED else None
            record = self.checks.records.new(where, str(transaction), key)
            record.transaction = transaction
            sequence = self._sequences[where] = self._sequences.get(where, -1) + 1
            data = batch.encode_batch(
                [batch.Record(0, self.world.clients.now_ms(), key, record.mark.encode())],
                producer=batch.Producer(self._id, self._epoch, sequence),
                flags=TRANSACTIONAL,
            )
            topic = TopicProduceData(name=where[0], partition_data=[PartitionProduceData(index=where[1], records=data)])
            request = ProduceRequest(transactional_id=self.name, acks=-1, timeout_ms=2_000, topic_data=[topic])
            unacknowledged.append((record, request))
        while unacknowledged:
            try:
                wire = await client.wire((await client.leader(where))[1])
            except Unanswered:
                await client.back_off()
                continue
            answers = [wire.send(request, self._versions.produce) for _, request in unacknowledged]
            for (record, _), answer in zip(list(unacknowledged), answers, strict=True):
                if (response := await answer) is None:
                    continue
                part = response.responses[0].partition_responses[0]
                self.note(f"{record}: error {part.error_code}, offset {part.base_offset} {part.error_message or ''}")
                if not part.error_code:
                    self.checks.promise(record, part.base_offset, "acknowledged")
                    unacknowledged = [each for each in unacknowledged if each[0] is not record]
                elif record is unacknowledged[0][0]:
                    self._judge(part.error_code, "Produce")
            if unacknowledged:
                await client.back_off()

    async def _commit_offset(self, transaction: Transaction) -> None:
        if self._versions is FIRST_PROTOCOL:
            request = AddOffsetsToTxnRequest(**self._who, group_id=self.name)
            await self._ask(TRANSACTION, request, 3, lambda response: response.error_code)
        wanted = txn_offset_commit.TxnOffsetCommitRequestPartition(
            partition_index=0, committed_offset=transaction.number
        )
        topic = txn_offset_commit.TxnOffsetCommitRequestTopic(name=ROTATING, partitions=[wanted])
        request = txn_offset_commit.TxnOffsetCommitRequest(**self._who, group_id=self.name, topics=[topic])
        version = self._versions.txn_offset_commit
        await self._ask(GROUP, request, version, lambda response: response.topics[0].partitions[0].error_code)
        self._with_offset.append(transaction)

    async def _read_offset(self) -> None:
        """The group's stable offset is the number of the last committed transaction that had one."""
        if not self._with_offset:
            return
        topic = offset_fetch.OffsetFetchRequestTopic(name=ROTATING, partition_indexes=[0])
        request = offset_fetch.OffsetFetchRequest(group_id=self.name, topics=[topic], require_stable=True)
        response = await self._ask(GROUP, request, 7, lambda it: it.error_code or it.topics[0].partitions[0].error_code)
        number = response.topics[0].partitions[0].committed_offset
        if number >= 0:
            decide(self.world, self._transactions[number], True, "its offset is the group's")
        if not self.world.faults.may_be_misjudged(self.world.machine_at(self._coordinators[GROUP])):
            for transaction in self._with_offset:
                if transaction.number > number:
                    decide(self.world, transaction, False, f"the group's offset is still {number}")
        self._with_offset.clear()

    async def _ask(self, kind: int, request: Any, version: int, code_of: Any) -> Any:
        """Send a request to its coordinator, and retry until it succeeds. Raises Refused."""
        while True:
            if kind not in self._coordinators:
                found = await self.ask_any(FindCoordinatorRequest(key=self.name, key_type=kind), 3, 2)
                if found.error_code:
                    await asyncio.sleep(2 * RETRY_S)
                    continue
                self._coordinators[kind] = found.host
            try:
                code = code_of(response := await self.ask(self._coordinators[kind], request, version))
            except Unanswered:
                code = ErrorCode.REQUEST_TIMED_OUT
            self.note(f"{type(request).__name__} to {self._coordinators[kind]}: error {code}")
            if not code:
                return response
            self._judge(code, type(request).__name__)
            del self._coordinators[kind]
            await asyncio.sleep(self.chance.uniform(0, RETRY_S))

    def _judge(self, code: int, what: str) -> None:
        """Raises Refused unless the request is worth sending again."""
        if code in RETRIED:
            return
        may_be_stale = any(map(self.world.faults.may_be_misjudged, self.world.machines))
        is_unknown_to_old_coordinator = code == ErrorCode.INVALID_PRODUCER_ID_MAPPING and may_be_stale
        if code not in TIMED_OUT and not (self.checks.has_lost_data or is_unknown_to_old_coordinator):
            self.checks.fail(NO_SURPRISE, f"{what} of {self.name} got error {code}")
        raise Refused


class CommittedReader(Consumer):
    """Drops aborted records as Kafka's consumers do, and so learns how each transaction has ended."""

    isolation_level = 1

    async def read_stable(self) -> None:
        """Wait until no transaction is open, and then read everything."""
        everything = Consumer(self.world, f"{self.name} for the end", self.where)
        while (end := await everything.find_end()) is None:
            pass
        self.position = 0
        while self.position < end:
            await self.fetch(100)

    def check_batches(self, part: Any, data: bytes) -> None:
        coming = sorted((each.first_offset, each.producer_id) for each in part.aborted_transactions or ())
        aborting: set[int] = set()
        for each in batch.decode_batches(data):
            header = each.header
            if header.last_offset >= part.last_stable_offset:
                self.checks.fail(STABLE, f"{self.name} got offset {header.last_offset} of {part.last_stable_offset}")
            while coming and coming[0][0] <= header.last_offset:
                aborting.add(coming.pop(0)[1])
            if header.is_control:
                if each.records[0].key == bytes(4):
                    aborting.discard(header.producer_id)
                continue
            is_shown = not (header.is_transactional and header.producer_id in aborting)
            for record in each.records:
                sent = next(self.checks.records.found_in(record.value))
                if sent.transaction is not None:
                    how = "shown" if is_shown else "dropped"
                    decide(
                        self.world,
                        sent.transaction,
                        is_shown,
                        f"{sent} is {how} at {self.where} offset {record.offset}",
                    )
