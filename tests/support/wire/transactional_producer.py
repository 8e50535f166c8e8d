"""A transactional producer, driven one request at a time over the wire. Each method returns the error code."""

from collections import Counter
from typing import Any

from support.nodes.embedded import Wire, batch_of, produce

from walrusmq.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from walrusmq.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from walrusmq.protocol.messages.describe_transactions import DescribeTransactionsRequest, TransactionState
from walrusmq.protocol.messages.end_txn import EndTxnRequest
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest
from walrusmq.protocol.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from walrusmq.protocol.records.batch import Producer
from walrusmq.protocol.records.header import TRANSACTIONAL


class TransactionalProducer:
    """``protocol`` is 1, or 2 for KIP-890's."""

    def __init__(self, wire: Wire, name: str = "x", protocol: int = 2) -> None:
        self.wire = wire
        self.name = name
        self.protocol = protocol
        self.producer_id = self.epoch = -1
        self._sequences: Counter[tuple[int, int, str, int]] = Counter()

    @classmethod
    async def started(cls, wire: Wire, name: str = "x", protocol: int = 2, **given: Any) -> TransactionalProducer:
        found = await wire.ask(FindCoordinatorRequest(key_type=1, coordinator_keys=[name]), 4)
        assert found.coordinators[0].error_code == 0
        producer = cls(wire, name, protocol)
        assert await producer.init(**given) == 0
        return producer

    @property
    def identity(self) -> dict[str, Any]:
        return {"producer_id": self.producer_id, "producer_epoch": self.epoch}

    async def init(self, timeout_ms: int = 60_000, version: int = 5, **identity: int) -> int:
        request = InitProducerIdRequest(transactional_id=self.name, transaction_timeout_ms=timeout_ms, **identity)
        return self._adopt_epoch(await self.wire.ask(request, version))

    async def add(self, topic: str, *indexes: int, version: int = 3) -> list[int]:
        request = AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=self.name,
            v3_and_below_producer_id=self.producer_id,
            v3_and_below_producer_epoch=self.epoch,
            v3_and_below_topics=[AddPartitionsToTxnTopic(name=topic, partitions=list(indexes))],
        )
        (result,) = (await self.wire.ask(request, version)).results_by_topic_v3_and_below
        return [each.partition_error_code for each in result.results_by_partition]

    async def write(
        self, topic: str, *values: bytes, index: int = 0, wire: Wire | None = None, key: bytes | None = None
    ) -> int:
        if self.protocol == 1 and (code := (await self.add(topic, index))[0]):
            return code
        place = self.producer_id, self.epoch, topic, index
        sender = Producer(self.producer_id, self.epoch, self._sequences[place])
        request = produce(topic, batch_of(*values, key=key, producer=sender, flags=TRANSACTIONAL), partition=index)
        request.transactional_id = self.name
        response = await (wire or self.wire).ask(request, 11 if self.protocol == 1 else 12)
        code = response.responses[0].partition_responses[0].error_code
        self._sequences[place] += 0 if code else len(values)
        return code

    def offset_request(self, group: str, offset: int, topic: str = "t", **member: Any) -> TxnOffsetCommitRequest:
        wanted = TxnOffsetCommitRequestPartition(partition_index=0, committed_offset=offset, committed_metadata="")
        topics = [TxnOffsetCommitRequestTopic(name=topic, partitions=[wanted])]
        return TxnOffsetCommitRequest(
            transactional_id=self.name, group_id=group, topics=topics, **self.identity, **member
        )

    async def commit_offset(self, group: str, offset: int, topic: str = "t", **member: Any) -> int:
        if self.protocol == 1:
            request = AddOffsetsToTxnRequest(transactional_id=self.name, group_id=group, **self.identity)
            if code := (await self.wire.ask(request, 3)).error_code:
                return code
        request = self.offset_request(group, offset, topic, **member)
        return (await self.wire.ask(request, 3 if self.protocol == 1 else 5)).topics[0].partitions[0].error_code

    def end_request(self, *, is_commit: bool) -> EndTxnRequest:
        return EndTxnRequest(transactional_id=self.name, committed=is_commit, **self.identity)

    async def commit(self) -> int:
        return self._adopt_epoch(await self.wire.ask(self.end_request(is_commit=True), 3 if self.protocol == 1 else 5))

    async def abort(self) -> int:
        return self._adopt_epoch(await self.wire.ask(self.end_request(is_commit=False), 3 if self.protocol == 1 else 5))

    async def described(self) -> TransactionState:
        (state,) = (
            await self.wire.ask(DescribeTransactionsRequest(transactional_ids=[self.name]), 0)
        ).transaction_states
        return state

    def _adopt_epoch(self, response: Any) -> int:
        if not response.error_code and response.producer_id >= 0:
            self.producer_id, self.epoch = response.producer_id, response.producer_epoch
        return response.error_code
