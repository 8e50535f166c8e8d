"""Finds the connection on which a producer's `Sender` can send each partition's queue of batches.

A queue may first need an *identity* (the producer's id and epoch), its topic's metadata, a connection to its leader, or
to be added to the transaction. An errand gets each of these.
"""

import asyncio
from collections.abc import Callable, Iterable
from enum import Enum, auto
from typing import NamedTuple

from walrusmq.client.errors import BrokerError, ClientError, Closed, ConnectError, check
from walrusmq.client.metadata import CREATION_TIMEOUT_S, TopicPartition
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.network.cluster import Cluster
from walrusmq.client.network.connection import Connection
from walrusmq.client.network.errands import Errands
from walrusmq.client.network.frozen_clock import cannot_wait, is_frozen
from walrusmq.client.producer.accumulator import Accumulator, TopicQueue
from walrusmq.client.producer.batch import PartitionQueue, ProducerIdentity
from walrusmq.client.producer.transactions import Transactions
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest

METADATA_AGE_S = 60.0
"""How often the producer checks its topics for new partitions."""
MAX_IDLE_S = 300.0
"""A topic is forgotten after this long without records, as with Kafka's metadata.max.idle.ms."""
RECHECK_S = 0.5
"""How often the producer refreshes the metadata of leaderless partitions, which keyless records avoid meanwhile."""
TOPICS_AT_ONCE = 500
"""The most topics in one Metadata request."""
SMALL_REQUEST_BYTES = 4096
"""If a broker disconnects after a request up to this size, the size wasn't the reason."""
USUAL_REQUEST_LIMIT_BYTES = 100 << 20
"""Kafka's default for socket.request.max.bytes. It is assumed for a broker that doesn't show its settings."""
MAX_LIMIT_DIGITS = 10
"""The longest valid value of socket.request.max.bytes, which is a 32-bit integer."""
BROKER = 4
"""The kind of resource in DescribeConfigs."""


class Ask(Enum):
    """An errand that asks the cluster for something."""

    IDENTITY = auto()
    """The producer's id and epoch."""
    LEADERS = auto()
    """The metadata of the topics whose records wait for it."""
    TRANSACTION = auto()
    """To add partitions to the transaction."""
    UPKEEP = auto()
    """All topics' metadata, from time to time."""
    RECHECK = auto()
    """Whether the partitions that keyless records avoid have a leader again."""


class Connect(NamedTuple):
    """An errand that connects to a node."""

    node_id: int


Errand = Ask | Connect


class Routes:
    """Finds the connection for each queue. Errands get what is missing, and then call ``changed``."""

    def __init__(
        self,
        accumulator: Accumulator,
        cluster: Cluster,
        transactions: Transactions | None,
        changed: Callable[[], None],
        fail: Callable[[BaseException], None],
    ) -> None:
        self.errands = Errands[Errand]("producer", changed, fail, changed)
        self.request_limits: dict[str, int] = {}
        """Each node's socket.request.max.bytes, by address. It is fetched only after the node has disconnected us."""
        self._accumulator = accumulator
        self._cluster = cluster
        self._transactions = transactions
        self._changed = changed
        self._loop = asyncio.get_running_loop()
        self._clock = client_clock()
        self._used: dict[int, Connection] = {}
        self._hung_up: set[str] = set()
        self._avoided: set[str] = set()
        """Topics in which keyless records have found a partition without a leader."""

    def connection(self, queue: PartitionQueue) -> Connection | Errand:
        """The connection to a queue's leader, or the errand that gets what is missing."""
        if self._transactions is not None:
            if (errand := self._transaction_errand(self._transactions, queue)) is not None:
                return errand
        elif queue.identity is None:
            if self._accumulator.identity is None:
                return Ask.IDENTITY
            queue.begin_identity(self._accumulator.identity)

        leader = self._leader(queue)
        if leader is None:
            return Ask.LEADERS

        connection = self._cluster.open_connection(leader)
        if connection is None or connection.address in self._hung_up:
            return Connect(leader)
        self._used[leader] = connection
        return connection

    def _transaction_errand(self, transactions: Transactions, queue: PartitionQueue) -> Ask | None:
        """The errand that a queue waits for before it can be part of the transaction."""
        transaction = transactions.current
        requests = transactions.requests
        if transaction is None or transaction.refusal is not None:
            return Ask.TRANSACTION
        if self._leader(queue) is None:
            return Ask.LEADERS
        if queue.identity is not requests.identity:
            queue.begin_identity(requests.identity)
        transaction.is_known = True
        if requests.names_partitions and (queue.topic, queue.partition) not in transaction.partitions:
            return Ask.TRANSACTION
        return None

    async def _add_partitions(self) -> None:
        """Add the partitions that have records ready to the transaction. An error fails the transaction."""
        assert self._transactions is not None
        transaction = self._transactions.current
        ready = self._accumulator.ready
        if transaction is None or transaction.refusal is not None:
            return
        new = {TopicPartition(queue.topic, queue.partition) for queue in ready if self._leader(queue) is not None}
        try:
            if new := new - transaction.partitions:
                await self._transactions.requests.add_partitions(new)
                transaction.partitions |= new
        except ClientError as error:
            if self._transactions.current is transaction:
                self._transactions.fail(error)

    def _leader(self, queue: PartitionQueue) -> int | None:
        metadata = self._cluster.metadata
        leader = metadata.leader(queue.topic, queue.partition)
        if leader is None or metadata.topics[queue.topic].topic_id != queue.topic_id:
            return None
        if leader in self._used and self._used[leader].lost is not None:
            del self._used[leader]
            metadata.forget_node(leader)  # with acks=0, hanging up is how a node says that it no longer leads
            return None
        return leader

    def is_available(self, queue: PartitionQueue) -> bool:
        """Whether a partition has a leader that seems reachable. If not, start an errand that checks again."""
        leader = self._leader(queue)
        if leader is None:
            self._avoided.add(queue.topic)
            self.run(Ask.RECHECK)
            return False

        problems = self.errands.problems
        if problems and Connect(leader) in problems:
            self.run(Connect(leader))
            return False
        return True

    def problem(self, errand: Errand, topic: str) -> tuple[ClientError | None, bool]:
        """Return the error that keeps a topic's records waiting for this errand, and whether they must fail now."""
        if self._transactions is not None:
            if (transaction := self._transactions.current) is None:
                return Closed("the producer is closed"), True
            if transaction.refusal is not None:
                return transaction.refusal, True

        problem = self.errands.problems.get(errand)
        # The producer is still open, so Closed only means that the program has cancelled one of our tasks.
        if isinstance(problem, Closed):
            return None, False

        # The errand's error may be about another topic, so prefer this topic's own error.
        if errand is Ask.LEADERS and (problem is None or isinstance(problem, BrokerError)):
            own = self._accumulator.topics[topic].problem
            if problem is None or own is None:
                return own, False
            problem = own

        if problem is not None and problem.is_retriable and is_frozen(self._loop):
            return cannot_wait(problem), True
        return problem, problem is not None and not problem.is_retriable

    def forget_final_problems(self) -> None:
        """Forget non-retriable errors, so that later records try again. A password or an ACL may be fixed by then."""
        for errand, problem in list(self.errands.problems.items()):
            if is_frozen(self._loop):
                self.errands.abandon(errand)  # with a frozen clock, the errand's backoff would never end
            elif problem.is_retriable:
                continue
            del self.errands.problems[errand]

    def record_hang_up(self, connection: Connection, request_bytes: int) -> None:
        """Remember that a node disconnected instead of responding, which may mean that the request was too large."""
        if request_bytes > SMALL_REQUEST_BYTES:
            self._hung_up.add(connection.address)

    def run(self, errand: Errand) -> None:
        """Start an errand, unless it is running."""
        if isinstance(errand, Connect):
            self.errands.run(errand, lambda: self._connect(errand.node_id))
        elif errand is Ask.IDENTITY:
            self.errands.run(errand, self._init_producer_id)
        elif errand is Ask.LEADERS:
            self.errands.run(errand, self._find_leaders)
        elif errand is Ask.TRANSACTION:
            self.errands.run(errand, self._add_partitions)
        elif errand is Ask.UPKEEP:
            self.errands.run(errand, self._refresh_periodically)
        else:
            self.errands.run(errand, self._recheck)

    async def _init_producer_id(self) -> None:
        response = await self._cluster.ask(InitProducerIdRequest(transactional_id=None))
        if response.error_code:
            self._cluster.prefer_another_node()
        check(response.error_code, "getting a producer id")
        self._accumulator.identity = ProducerIdentity(response.producer_id, response.producer_epoch)

    async def _connect(self, node_id: int) -> None:
        try:
            connection = await self._cluster.connection(node_id)
        except ClientError as error:
            if error.is_retriable:
                self._cluster.metadata.forget_node(node_id)  # another node may lead its partitions now
            raise
        if connection.address in self._hung_up:
            self.request_limits[connection.address] = await self._request_limit(node_id)
            self._hung_up.discard(connection.address)

    async def _request_limit(self, node_id: int) -> int:
        name = "socket.request.max.bytes"
        resource = DescribeConfigsResource(resource_type=BROKER, resource_name=str(node_id), configuration_keys=[name])
        try:
            response = await self._cluster.ask_node(node_id, DescribeConfigsRequest(resources=[resource]))
        except ConnectError:  # if the node is down, the next attempt to send will say so
            return USUAL_REQUEST_LIMIT_BYTES

        values = (config.value or "" for result in response.results for config in result.configs if config.name == name)
        limits = (int(value) for value in values if value.isdecimal() and len(value) <= MAX_LIMIT_DIGITS)
        return next(limits, USUAL_REQUEST_LIMIT_BYTES)

    async def _refresh_periodically(self) -> None:
        """Forget idle topics, and look for new partitions of the others."""
        while self._accumulator.topics:
            await asyncio.sleep(METADATA_AGE_S)
            self.request_limits.clear()
            if self._transactions is None:
                self.forget_idle()
            await self._look_up(self._accumulator.topics, create=False)

    def forget_idle(self) -> None:
        """Forget the topics that have long been idle.

        That restarts their sequence numbers, which needs a new producer epoch. So don't call this in a transaction.
        """
        for name in self._accumulator.forget_idle(self._clock.monotonic() - MAX_IDLE_S):
            self._cluster.metadata.forget(name)

    async def _recheck(self) -> None:
        await asyncio.sleep(RECHECK_S)
        names = self._avoided
        self._avoided = set()
        await self._look_up(names, create=False)

    async def _find_leaders(self) -> None:
        """Refresh the metadata of the topics whose records lack partitions or leaders. Raises if some still do."""
        accumulator = self._accumulator
        requested = dict.fromkeys(accumulator.unplaced)
        requested.update((queue.topic, None) for queue in accumulator.ready if self._leader(queue) is None)

        new = dict.fromkeys(
            name for name in requested if any(batch.may_create for batch in accumulator.topics[name].batches())
        )
        await self._look_up(new, create=True)
        await self._look_up([name for name in requested if name not in new], create=False)

        for name in requested:
            if name in accumulator.topics and (problem := accumulator.topics[name].problem) is not None:
                raise problem

    async def _look_up(self, topics: Iterable[str], *, create: bool) -> None:
        known = self._accumulator.topics
        names = list(topics)
        for start in range(0, len(names), TOPICS_AT_ONCE):
            accepted = {name: known[name].batches() for name in names[start : start + TOPICS_AT_ONCE] if name in known}
            codes = await self._cluster.refresh(accepted, create=create)

            for name in accepted.keys() & known.keys():
                topic = self._cluster.metadata.topics.get(name)
                if topic is None or not topic.leaders:
                    code = codes.get(name, ErrorCode.LEADER_NOT_AVAILABLE)
                    self._handle_missing_topic(
                        known[name], BrokerError(code, f"topic {name if name.isprintable() else ascii(name)}")
                    )
                    continue

                for batch in accepted[name]:
                    if not batch.found_no_topic:  # otherwise this metadata may be older than the topic's deletion
                        batch.may_create = False
                        self._accumulator.seal(batch)
                known[name].problem = self._place(known[name], topic.topic_id, len(topic.leaders))
            self._changed()

    def _place(self, queues: TopicQueue, topic_id: bytes, count: int) -> ClientError | None:
        """Assign a topic's waiting records to partitions. Returns an error if some records still can't be sent."""
        if not self._accumulator.place(queues.name, topic_id, count):
            return BrokerError(ErrorCode.INCONSISTENT_TOPIC_ID, f"topic {queues.name}", "it has been created anew")
        for queue in queues.partitions:
            if queue.batches and self._cluster.metadata.leader(queue.topic, queue.partition) is None:
                return BrokerError(ErrorCode.LEADER_NOT_AVAILABLE, str(queue))
        return None

    def _handle_missing_topic(self, queues: TopicQueue, problem: BrokerError) -> None:
        """Handle a topic for which Metadata returned no partitions: fail its records unless a retry may help."""
        accumulator = self._accumulator
        waiting = queues.waiting
        if not problem.is_retriable:
            for queue in queues.partitions:
                while queue in accumulator.ready:
                    accumulator.fail(accumulator.pop_batch(queue), problem)

        if waiting is not None:
            waited_s = self._clock.monotonic() - (waiting.deadline - accumulator.timeout_s)
            is_missing = problem.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION and waited_s > CREATION_TIMEOUT_S
            if not problem.is_retriable or is_missing:
                accumulator.fail_unplaced(queues.name, problem)
        queues.problem = problem if problem.is_retriable else None
