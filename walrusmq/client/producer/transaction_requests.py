"""The requests of a transactional producer to its coordinators, in both of Kafka's protocols.

In the *first protocol*, the producer adds each partition and group to the transaction before it writes there. In the
*second protocol* (KIP-890), the brokers do that, and each transaction gets a new producer epoch. A request's version
tells the broker which protocol is in use.
"""

from collections.abc import Callable, Iterable
from typing import Any

from walrusmq.client.consumer.transactional_offsets import GroupOffsets
from walrusmq.client.errors import BrokerError, ClientError, Fenced, check
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.backoff import RequestBackoff
from walrusmq.client.network.cluster import GROUP, TRANSACTION, Cluster, bounded
from walrusmq.client.network.connection import Connection
from walrusmq.client.producer.batch import ANONYMOUS, ProducerIdentity
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from walrusmq.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from walrusmq.protocol.messages.end_txn import EndTxnRequest
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest
from walrusmq.protocol.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from walrusmq.protocol.records.header import TRANSACTIONAL
from walrusmq.protocol.schema import schema_of
from walrusmq.protocol.topic_partition import by_topic

PRODUCE = 0
INIT_PRODUCER_ID = 22
ADD_PARTITIONS = 24
END_TXN = 26
TXN_OFFSET_COMMIT = 28
FIRST_PROTOCOL = {PRODUCE: 11, INIT_PRODUCER_ID: 5, ADD_PARTITIONS: 3, END_TXN: 4, TXN_OFFSET_COMMIT: 4}
SECOND_PROTOCOL = {PRODUCE: 12, INIT_PRODUCER_ID: 5, END_TXN: 5, TXN_OFFSET_COMMIT: 5}
"""The latest version of each request that this client uses for a protocol."""
FEATURE = "transaction.version"
SECOND_LEVEL = 2

OLD_EPOCH = frozenset({ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.PRODUCER_FENCED})
ENDED = OLD_EPOCH | {ErrorCode.INVALID_TXN_STATE, ErrorCode.TRANSACTION_ABORTABLE}
"""These errors mean that the broker has ended the transaction, after a timeout or because the producer is fenced."""
NOT_OPEN = ENDED | {ErrorCode.INVALID_PRODUCER_ID_MAPPING}
"""These errors mean that the coordinator has no open transaction that could commit."""
WITHOUT_EFFECT = NOT_OPEN | {ErrorCode.CONCURRENT_TRANSACTIONS, ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED}
"""These errors prove that a commit request had no effect.

Others, such as NOT_COORDINATOR, can be returned although the commit was stored.
"""
AT_A_LIMIT = (
    "the broker has too many transactional ids, or this transaction too many partitions: reuse ids, and see its log"
)


class TransactionRequests:
    """Sends one producer's transaction requests.

    Each method retries retriable errors, and then raises a ClientError.
    """

    def __init__(self, cluster: Cluster, transactional_id: str, timeout_ms: int) -> None:
        self.transactional_id = transactional_id
        self.timeout_ms = timeout_ms
        self.identity = ANONYMOUS
        self.versions = FIRST_PROTOCOL
        self.unanswered_commits = 0
        """How many attempts to commit may have taken effect."""
        self.is_commit_late = False
        """Whether a commit attempt has failed. The user may then have concluded that the records were never stored."""
        self._cluster = cluster

    @property
    def names_partitions(self) -> bool:
        """Whether the producer must add partitions to the transaction itself, as in the first protocol."""
        return self.versions is FIRST_PROTOCOL

    def version(self, connection: Connection, api_key: int) -> int:
        """The version in which to send a request, so that the broker uses this producer's protocol."""
        latest = connection.version(api_key)
        return min(latest, self.versions.get(api_key, latest))

    @bounded
    async def start(self) -> None:
        """Take over the transactional id. This fences the previous producer, and aborts its open transaction."""
        await self._initialize(self._cluster.request_timeout_s)

    async def _initialize(self, timeout_s: float) -> None:
        """Get a new producer epoch. Raises Fenced if a newer producer has taken over the id."""
        request = InitProducerIdRequest(
            transactional_id=self.transactional_id,
            transaction_timeout_ms=self.timeout_ms,
            producer_id=self.identity.producer_id,
            producer_epoch=self.identity.epoch,
        )

        try:
            response, connection = await self._ask("starting", request, _code, timeout_s)
        except BrokerError as error:
            if error.code not in OLD_EPOCH:
                raise
            raise Fenced(
                f"this producer is fenced: a newer one has the transactional id {self.transactional_id}, or an "
                "operator has aborted its transaction. Close it, and give each running producer an id of its own"
            ) from None

        has_second = all(connection.offers(*api_version) for api_version in SECOND_PROTOCOL.items())
        is_second = has_second and connection.features.get(FEATURE, 0) >= SECOND_LEVEL
        self.versions = SECOND_PROTOCOL if is_second else FIRST_PROTOCOL
        self._adopt_identity(response)

    def _adopt_identity(self, response: Any) -> None:
        self.identity = ProducerIdentity(response.producer_id, response.producer_epoch, TRANSACTIONAL)

    @bounded
    async def add_partitions(self, partitions: Iterable[TopicPartition]) -> None:
        """Make partitions part of the transaction."""
        topics = [
            AddPartitionsToTxnTopic(name=name, partitions=numbers) for name, numbers in by_topic(partitions).items()
        ]
        request = AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=self.transactional_id,
            v3_and_below_producer_id=self.identity.producer_id,
            v3_and_below_producer_epoch=self.identity.epoch,
            v3_and_below_topics=topics,
        )

        def code(response: Any) -> int:
            topics = response.results_by_topic_v3_and_below
            return _worst(result.partition_error_code for topic in topics for result in topic.results_by_partition)

        names = ", ".join(topic.name for topic in topics)
        await self._ask(f"writing to {names} with", request, code, self._cluster.request_timeout_s)

    @bounded
    async def commit_offsets(self, sent: GroupOffsets) -> None:
        """Make a group's offsets part of the transaction."""
        what = f"committing for group {sent.group} with"
        timeout_s = self._cluster.request_timeout_s
        if self.names_partitions:
            await self._ask(what, AddOffsetsToTxnRequest(**self._producer(), group_id=sent.group), _code, timeout_s)
        topics: dict[str, TxnOffsetCommitRequestTopic] = {}
        for (name, number), offset in sent.offsets.items():
            each = TxnOffsetCommitRequestPartition(
                partition_index=number, committed_offset=offset, committed_metadata=sent.metadata
            )
            topics.setdefault(name, TxnOffsetCommitRequestTopic(name=name)).partitions.append(each)
        request = TxnOffsetCommitRequest(
            **self._producer(),
            group_id=sent.group,
            generation_id_or_member_epoch=sent.generation,
            member_id=sent.member_id,
            group_instance_id=sent.instance_id,
            topics=[*topics.values()],
        )

        def code(response: Any) -> int:
            codes = [result.error_code for topic in response.topics for result in topic.partitions]
            return _worst(codes) if len(codes) == len(sent.offsets) else ErrorCode.UNKNOWN_SERVER_ERROR

        await self._ask(what, request, code, timeout_s, group=sent.group)

    async def commit(self, timeout_s: float) -> None:
        """Commit. If that raises, `unanswered_commits` tells whether it may have happened all the same."""
        request = EndTxnRequest(**self._producer(), committed=True)
        response, _ = await self._ask("committing with", request, _code, timeout_s)
        if not self.names_partitions:
            self._adopt_identity(response)

    async def abort(self, timeout_s: float) -> None:
        """Abort, and get a new epoch, so that no late request can reach the next transaction. Raises Fenced."""
        if not await self.end(timeout_s) or self.names_partitions:
            await self._initialize(timeout_s)

    async def end(self, timeout_s: float) -> bool:
        """Ask for an abort. False if the coordinator has no such transaction that it could abort."""
        request = EndTxnRequest(**self._producer(), committed=False)
        try:
            response, _ = await self._ask("aborting with", request, _code, timeout_s)
        except BrokerError as error:
            if error.code not in NOT_OPEN:
                raise
            return False
        if not self.names_partitions:
            self._adopt_identity(response)
        return True

    def _producer(self) -> dict[str, Any]:
        producer_id, epoch, _ = self.identity
        return {"transactional_id": self.transactional_id, "producer_id": producer_id, "producer_epoch": epoch}

    async def _ask(
        self, doing: str, request: Any, code_of: Callable[[Any], int], timeout_s: float, *, group: str | None = None
    ) -> tuple[Any, Connection]:
        """Ask the transaction's coordinator, or that of a group."""
        cluster = self._cluster
        api_key = schema_of(type(request)).api_key
        assert api_key is not None
        coordinated = (self.transactional_id, TRANSACTION) if group is None else (group, GROUP)
        what = f"{doing} transactional id {self.transactional_id}"
        backoff = RequestBackoff(timeout_s)
        is_commit = isinstance(request, EndTxnRequest) and request.committed

        while True:
            code = 0
            try:
                coordinator = await cluster.coordinator(*coordinated)
                connection = await cluster.connection(coordinator)
                answer = connection.send(request, cluster.request_timeout_s, version=self.version(connection, api_key))
                if is_commit:
                    self.unanswered_commits += 1

                response = await answer
                code = code_of(response)
                if is_commit and code in WITHOUT_EFFECT:
                    self.unanswered_commits -= 1

                check(code, what, AT_A_LIMIT if code == ErrorCode.POLICY_VIOLATION else None)
                return response, connection
            except ClientError as error:
                if is_commit:
                    self.is_commit_late = True
                if not error.is_retriable:
                    raise
                if code != ErrorCode.CONCURRENT_TRANSACTIONS:
                    cluster.forget_coordinator(*coordinated)
                await backoff.wait(what, error)


def _code(response: Any) -> int:
    return int(response.error_code)


def _worst(codes: Iterable[int]) -> int:
    """The error code that best explains a refusal. A non-retriable error is preferred."""
    refusals = [code for code in codes if code]
    causes = [code for code in refusals if code != ErrorCode.OPERATION_NOT_ATTEMPTED]
    return min(causes or refusals, key=lambda code: BrokerError(code, "").is_retriable, default=0)
