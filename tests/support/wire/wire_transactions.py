"""A transactional producer and a committed reader that send raw requests to nodes in the test's own loop."""

import asyncio
from collections.abc import Callable, Collection
from typing import Any

from support.nodes.embedded import Wire, batch_of, fetch, produce
from support.waiting import PATIENCE_S
from support.wire.reading import only_partition

from walrusmq.broker.coordination.state_log import state_partition
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.broker.node import Node
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from walrusmq.protocol.messages.end_txn import EndTxnRequest
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest
from walrusmq.protocol.messages.produce import ProduceRequest
from walrusmq.protocol.records.batch import Producer, decode_batches
from walrusmq.protocol.records.header import TRANSACTIONAL

RETRIED = (
    ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.CONCURRENT_TRANSACTIONS, ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.REQUEST_TIMED_OUT,
)  # fmt: skip


class Route:
    """Sends each request on a new connection: to the right node, or to the gateway of ``through``."""

    def __init__(self, nodes: Collection[Node], through: Node | None = None) -> None:
        self.nodes = nodes
        self.through = through

    @property
    def image(self) -> Any:
        return max((node.image for node in self.nodes), key=lambda each: each.applied_index)

    def leader(self, topic: str, index: int = 0) -> int:
        return self.image.topics_by_name[topic].partitions[index].open.leader

    async def ask(self, node_id: Callable[[], int], request: Any, version: int, code: Callable[[Any], int]) -> Any:
        """Send the request until it gets an answer that no client would retry."""
        async with asyncio.timeout(PATIENCE_S):
            while True:
                node = next((each for each in self.nodes if each.node_id == node_id()), None)
                if node is not None or self.through is not None:
                    async with await (Wire.through(self.through) if self.through else Wire.to(node)) as wire:
                        response = await wire.ask(request, version)
                    if code(response) not in RETRIED:
                        return response
                await asyncio.sleep(0.01)

    async def committed(self, topic: str, index: int = 0) -> list[bytes]:
        """The records that a ``read_committed`` consumer gets, once no transaction is open."""
        values: list[bytes] = []
        offset = 0
        async with asyncio.timeout(PATIENCE_S):
            while True:
                part = await self.fetch(topic, offset, index, max_wait_ms=20)
                coming = sorted((each.first_offset, each.producer_id) for each in part.aborted_transactions or ())
                aborting: set[int] = set()
                for batch in decode_batches(part.records or b""):
                    header, offset = batch.header, batch.header.last_offset + 1
                    while coming and coming[0][0] < offset:
                        aborting.add(coming.pop(0)[1])
                    if header.is_control:
                        aborting.discard(header.producer_id)
                    elif header.producer_id not in aborting:
                        values += [record.value for record in batch.records]
                if offset >= part.high_watermark:
                    return values

    async def fetch(self, topic: str, offset: int, index: int = 0, max_wait_ms: int = 0) -> Any:
        request = fetch(topic, offset, partition=index, max_wait_ms=max_wait_ms, isolation_level=1)
        response = await self.ask(
            lambda: self.leader(topic, index), request, 11, lambda each: each.responses[0].partitions[0].error_code
        )
        part = response.responses[0].partitions[0]
        assert not part.error_code
        return part


class WireProducer:
    """``adds`` selects the second protocol of KIP-890, in which Produce adds partitions and EndTxn raises the epoch."""

    def __init__(self, route: Route, transactional_id: str = "id", *, adds: bool = False) -> None:
        self.route = route
        self.transactional_id = transactional_id
        self.adds = adds
        self.version = 12 if adds else 11
        self.id = self.epoch = -1
        self._sequences: dict[tuple[str, int], int] = {}

    def coordinator(self) -> int:
        return state_partition(self.route.image, TRANSACTIONS_TOPIC, self.transactional_id).open.leader

    async def init(self) -> WireProducer:
        finding = FindCoordinatorRequest(key=self.transactional_id, key_type=1)
        await self.route.ask(lambda: min(node.node_id for node in self.route.nodes), finding, 3, _code)
        request = InitProducerIdRequest(transactional_id=self.transactional_id, transaction_timeout_ms=600_000)
        self._adopt_epoch(await self.route.ask(self.coordinator, request, 4, _code))
        return self

    async def add(self, topic: str, index: int = 0) -> None:
        def code(response: Any) -> int:
            return response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code

        request = AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=self.transactional_id,
            v3_and_below_producer_id=self.id,
            v3_and_below_producer_epoch=self.epoch,
            v3_and_below_topics=[AddPartitionsToTxnTopic(name=topic, partitions=[index])],
        )
        assert not code(await self.route.ask(self.coordinator, request, 3, code))

    def request(self, topic: str, value: bytes, index: int = 0) -> ProduceRequest:
        """The request for the partition's next batch."""
        sequence = self._sequences[topic, index] = self._sequences.get((topic, index), -1) + 1
        data = batch_of(value, producer=Producer(self.id, self.epoch, sequence), flags=TRANSACTIONAL)
        request = produce(topic, data, partition=index)
        request.transactional_id = self.transactional_id
        return request

    async def put(self, topic: str, value: bytes, index: int = 0) -> None:
        if not self.adds:
            await self.add(topic, index)
        request = self.request(topic, value, index)
        response = await self.route.ask(
            lambda: self.route.leader(topic, index), request, self.version, lambda each: only_partition(each).error_code
        )
        assert not only_partition(response).error_code, only_partition(response).error_message

    def ending(self, *, commits: bool) -> EndTxnRequest:
        return EndTxnRequest(
            transactional_id=self.transactional_id, producer_id=self.id, producer_epoch=self.epoch, committed=commits
        )

    async def end(self, *, commits: bool) -> None:
        response = await self.route.ask(self.coordinator, self.ending(commits=commits), 5 if self.adds else 3, _code)
        assert not response.error_code
        if self.adds:
            self._adopt_epoch(response)

    def _adopt_epoch(self, response: Any) -> None:
        assert not response.error_code
        self.id, self.epoch, self._sequences = response.producer_id, response.producer_epoch, {}


def _code(response: Any) -> int:
    return response.error_code
