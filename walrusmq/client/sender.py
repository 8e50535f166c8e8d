"""Sends a producer's batches to their leaders, retries failures, and follows leader changes."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from itertools import islice

from walrusmq.client.accumulator import Accumulator
from walrusmq.client.background_jobs import BackgroundJobs, guarded
from walrusmq.client.batch import ANONYMOUS, Batch, Identity, PartitionQueue
from walrusmq.client.cluster import CREATION_TIMEOUT_S, FIRST_BACKOFF_S, LAST_BACKOFF_S, Cluster
from walrusmq.client.connection import Connection
from walrusmq.client.errors import BrokerError, ClientError, Timeout, check
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest
from walrusmq.protocol.messages.produce import (
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from walrusmq.protocol.records.compression import Codec

MAX_TURN_BYTES = 512 << 10
MAX_TURN_BATCHES = 100
"""Limits on how much is encoded in one turn of the event loop."""
MAX_IN_FLIGHT = 5
"""Requests per connection. Other partitions wait, so that their batches grow instead of flooding the broker."""
MAX_PARKED_S = 0.5
"""After this time, waiting partitions are rechecked: their records may have expired."""
ANSWER_SLACK_S = 2.0
"""How much later than the broker's own timeout a response may arrive."""
LAST_ATTEMPT_S = 1.0
"""A request gets at least this long, even if its records are about to expire."""
ALL = -1

OUTCOME_UNKNOWN = frozenset({ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND})
"""The records may have been stored."""
IDENTITY_LOST = frozenset(
    {
        ErrorCode.UNKNOWN_PRODUCER_ID,
        ErrorCode.INVALID_PRODUCER_EPOCH,
        ErrorCode.INVALID_PRODUCER_ID_MAPPING,
        ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
    }
)
"""The broker has forgotten the producer. As only one batch is in flight, nothing else can cause these."""

IDENTITY = -1
LEADERS = -2
PARTITIONS = -3
"""Job keys. A job that connects to a node uses the node's id."""
METADATA_AGE_S = 60.0
"""How often the producer checks its topics for new partitions."""
TOPICS_AT_ONCE = 500
"""The most topics in one Metadata request."""
MAX_EXPIRY_S = 3600.0

log = logging.getLogger("walrusmq.client")


class Sender:
    """Sends batches as they become ready. It uses callbacks, so a record needs no task.

    Background jobs get whatever a queue still needs: the producer's identity, the leader, or a connection to it.
    """

    def __init__(
        self, accumulator: Accumulator, cluster: Cluster, *, acks: int, codec: Codec, request_timeout_ms: int
    ) -> None:
        self.failure: BaseException | None = None
        """The error that stopped the sender. Nothing is accepted after it."""
        self._accumulator = accumulator
        self._cluster = cluster
        self._acks = acks
        self._codec = codec
        self._request_timeout_ms = request_timeout_ms
        self._identity: Identity | None = None if acks == ALL else ANONYMOUS
        self._loop = asyncio.get_running_loop()
        self._next_turn: asyncio.TimerHandle | asyncio.Handle | None = None
        """Set while a send is scheduled."""
        self._is_lingering = False
        self._in_flight: Counter[Connection] = Counter()
        self._parked: dict[Connection, dict[PartitionQueue, None]] = {}
        """Queues that wait for a busy connection. They are kept apart, so that a turn needn't visit them."""
        self._expiry: asyncio.TimerHandle | None = None
        self._jobs = BackgroundJobs("producer", self.send_now, self._end)
        self._safe_turn = guarded(self._turn, "producer", self._end)
        self._change = asyncio.Event()

    def send_soon(self, delay_s: float = 0) -> None:
        """Send what is ready, at once or after a delay. Does nothing if a send is already scheduled."""
        if self._next_turn is None and self.failure is None:
            turn, self._is_lingering = self._safe_turn, delay_s > 0
            self._next_turn = self._loop.call_later(delay_s, turn) if delay_s else self._loop.call_soon(turn)

    def send_now(self) -> None:
        """Send what is ready, even if it could linger."""
        if self._next_turn is not None and self._is_lingering:
            self._next_turn.cancel()
            self._next_turn = None
        self.send_soon()

    async def change(self) -> None:
        """Wait until something has been delivered or has failed. Every batch has a deadline, so this ends."""
        if self.failure is not None:
            raise self.failure
        await self._change.wait()

    async def stop(self, why: BaseException) -> None:
        """Stop sending, and fail the remaining records."""
        self._end(why)
        await self._jobs.stopped()

    def _end(self, why: BaseException) -> None:
        if self.failure is not None:
            return
        self.failure = why
        for handle in (self._next_turn, self._expiry):
            if handle is not None:
                handle.cancel()
        self._jobs.cancel()
        if self._accumulator.size_bytes:
            log.error("%d bytes of records weren't delivered: %s", self._accumulator.size_bytes, why)
        self._accumulator.fail_all(why)
        self._notify()

    def _notify(self) -> None:
        self._change.set()
        self._change.clear()  # current waiters still wake up; later ones wait for the next change

    def _turn(self) -> None:
        """Send a request to each leader, with what is ready for it."""
        self._next_turn = None
        requests: dict[Connection, list[Batch]] = {}
        lacking: list[tuple[PartitionQueue, int]] = []
        left_bytes = MAX_TURN_BYTES
        now = self._loop.time()
        sendable: list[tuple[PartitionQueue, Connection]] = []
        blocked: list[tuple[PartitionQueue, Connection]] = []
        for queue in self._accumulator.ready:
            if left_bytes <= 0 or len(sendable) == MAX_TURN_BATCHES:
                self.send_soon()
                break
            found = self._connection(queue)
            if not isinstance(found, Connection):
                lacking.append((queue, found))
            elif self._in_flight[found] >= MAX_IN_FLIGHT and queue.batches[0].deadline > now:
                blocked.append((queue, found))
            else:
                sendable.append((queue, found))
                left_bytes -= queue.batches[0].size_bytes
        for queue, connection in blocked:
            self._park(queue, connection)
        for queue, connection in sendable:
            batch = self._accumulator.take(queue)
            if batch.deadline <= now:
                self._fail(batch, batch.problem or self._too_late(f"the leader of {queue} didn't take the records"))
            else:
                requests.setdefault(connection, []).append(batch)
        for connection, batches in requests.items():
            self._send(connection, batches)
        self._run(PARTITIONS)
        if lacking or self._accumulator.unplaced:
            self._wait_for(lacking)

    def _park(self, queue: PartitionQueue, connection: Connection) -> None:
        del self._accumulator.ready[queue]
        if connection not in self._parked:
            self._parked[connection] = {}
            self._loop.call_later(MAX_PARKED_S, lambda: self._unpark(self._parked.pop(connection), None))
        self._parked[connection][queue] = None

    def _unpark(self, parked: dict[PartitionQueue, None], count: int | None) -> None:
        """Put the queues that have waited longest at the front of the line."""
        ready = self._accumulator.ready
        for queue in reversed(list(islice(parked, count))):
            del parked[queue]
            if queue.batches and queue.in_flight is None:
                ready[queue] = None
                ready.move_to_end(queue, last=False)
                self.send_now()

    def _connection(self, queue: PartitionQueue) -> Connection | int:
        """The connection to a queue's leader, or what is missing."""
        if queue.identity is None:
            if self._identity is None:
                return IDENTITY
            queue.identity, queue.sequence = self._identity, 0
        leader = self._cluster.metadata.leader(queue.topic, queue.partition)
        if leader is None:
            return LEADERS
        return self._cluster.open_connection(leader) or leader

    def _wait_for(self, lacking: list[tuple[PartitionQueue, int]]) -> None:
        """Run the jobs for these queues and for unplaced records, and fail what has waited too long."""
        now = self._loop.time()
        next_deadline = now + MAX_EXPIRY_S
        for topic, since in list(self._accumulator.unplaced.items()):
            deadline = since + self._accumulator.timeout_s
            if deadline <= now:
                problem = self._jobs.problems.get(LEADERS)
                self._fail_unplaced(topic, problem or self._too_late(f"no broker described topic {topic}"))
            else:
                next_deadline = min(next_deadline, deadline)
                self._run(LEADERS)
        for queue, job in lacking:
            problem = self._jobs.problems.get(job)
            is_final = problem is not None and not problem.is_retriable
            while queue.batches and (is_final or queue.batches[0].deadline <= now):
                batch = self._accumulator.take(queue)
                self._fail(batch, problem or batch.problem or self._too_late(f"{queue} had no leader"))
            if queue.batches:
                next_deadline = min(next_deadline, queue.batches[0].deadline)
                self._run(job)
        if self._expiry is not None:
            self._expiry.cancel()
        self._expiry = self._loop.call_at(next_deadline, self.send_now)

    def _too_late(self, what: str) -> Timeout:
        return Timeout(
            f"{what} within {self._accumulator.timeout_s:g} s: check the broker, or raise delivery_timeout_ms"
        )

    def _run(self, job: int) -> None:
        if job == IDENTITY:
            self._jobs.run(job, self._identify)
        elif job == LEADERS:
            self._jobs.run(job, self._find_leaders)
        elif job == PARTITIONS:
            self._jobs.run(job, self._look_for_partitions)
        else:
            self._jobs.run(job, lambda: self._connect(job))

    async def _look_for_partitions(self) -> None:
        await asyncio.sleep(METADATA_AGE_S)
        names = self._accumulator.topics()
        for start in range(0, len(names), TOPICS_AT_ONCE):
            some = names[start : start + TOPICS_AT_ONCE]
            await self._cluster.refresh(some)
            for name in some:
                if (topic := self._cluster.metadata.topics.get(name)) is not None:
                    self._accumulator.grow(name, len(topic.leaders))

    async def _connect(self, node_id: int) -> None:
        try:
            await self._cluster.connection(node_id)
        except ClientError:
            self._cluster.metadata.forget_node(node_id)  # another node may lead its partitions now
            raise

    async def _identify(self) -> None:
        response = await self._cluster.ask(InitProducerIdRequest(transactional_id=None))
        check(response.error_code, "getting a producer id")
        self._identity = Identity(response.producer_id, response.producer_epoch)

    async def _find_leaders(self) -> None:
        """Look up the missing leaders, and place the records that were waiting for them."""
        metadata, accumulator = self._cluster.metadata, self._accumulator
        wanted = set(accumulator.unplaced)
        wanted.update(each.topic for each in accumulator.ready if metadata.leader(each.topic, each.partition) is None)
        wanted = set(islice(wanted, TOPICS_AT_ONCE))
        codes = await self._cluster.refresh(wanted, create=True)
        problem = None
        for name in wanted & accumulator.unplaced.keys():
            if (topic := metadata.topics.get(name)) is not None:
                accumulator.place(name, len(topic.leaders))
                self._notify()
                continue
            problem = BrokerError(codes.get(name, ErrorCode.LEADER_NOT_AVAILABLE), f"topic {name}")
            waited_s = self._loop.time() - accumulator.unplaced[name]
            is_missing = problem.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION and waited_s > CREATION_TIMEOUT_S
            if not problem.is_retriable or is_missing:
                self._fail_unplaced(name, problem)
        for queue in accumulator.ready:
            if queue.topic in wanted and metadata.leader(queue.topic, queue.partition) is None:
                raise BrokerError(ErrorCode.LEADER_NOT_AVAILABLE, str(queue))
        if problem is not None and problem.is_retriable:  # other errors affect only their own topic
            raise problem

    def _fail_unplaced(self, topic: str, error: ClientError) -> None:
        log.error("records for %s weren't delivered: %s", topic, error)
        self._accumulator.fail_unplaced(topic, error)
        self._notify()

    def _send(self, connection: Connection, batches: list[Batch]) -> None:
        topics: dict[str, TopicProduceData] = {}
        for batch in batches:
            name = batch.queue.topic
            data = PartitionProduceData(index=batch.queue.partition, records=batch.encode(self._codec))
            topics.setdefault(name, TopicProduceData(name=name)).partition_data.append(data)
        request = ProduceRequest(acks=self._acks, timeout_ms=self._request_timeout_ms, topic_data=[*topics.values()])
        left_s = min(batch.deadline for batch in batches) - self._loop.time()
        try:
            answer = connection.send(
                request,
                min(self._request_timeout_ms / 1000 + ANSWER_SLACK_S, max(left_s, LAST_ATTEMPT_S)),
                expects_answer=self._acks != 0,
            )
        except ClientError as error:
            for batch in batches:
                self._retry(batch, error)
            return
        self._in_flight[connection] += 1
        settle = guarded(lambda: self._answered(connection, batches, answer), "producer", self._end)
        answer.add_done_callback(lambda _: settle())

    def _answered(
        self, connection: Connection, batches: list[Batch], answer: asyncio.Future[ProduceResponse | None]
    ) -> None:
        if self.failure is not None:
            return
        self._in_flight -= Counter([connection])
        self._unpark(self._parked.get(connection, {}), MAX_TURN_BATCHES)
        error = answer.exception()
        if isinstance(error, ClientError):
            for batch in batches:
                batch.may_be_stored = True
                self._retry(batch, error)
            return
        response = answer.result()
        if response is None:
            for batch in batches:
                self._accumulator.succeed(batch, -1, -1)
        else:
            parts = {(each.name, part.index): part for each in response.responses for part in each.partition_responses}
            for batch in batches:
                self._settle(batch, parts[batch.queue.topic, batch.queue.partition], response)
        self._notify()
        if any(batch.queue.batches for batch in batches):
            self.send_now()

    def _settle(self, batch: Batch, result: PartitionProduceResponse, response: ProduceResponse) -> None:
        """Finish a batch, or retry it."""
        code, queue = result.error_code, batch.queue
        if not code or code == ErrorCode.DUPLICATE_SEQUENCE_NUMBER:
            self._accumulator.succeed(batch, -1 if code else result.base_offset, result.log_append_time_ms)
            return
        error = BrokerError(code, f"{batch.count} records for {queue}", result.error_message)
        if error.code == ErrorCode.MESSAGE_TOO_LARGE and batch.count > 1:
            self._accumulator.split(batch)
        elif error.code in IDENTITY_LOST and not batch.may_be_stored and self._acks == ALL:
            self._reset_sequences(queue)
            batch.packed = None
            self._retry(batch, error)
        elif error.is_retriable:
            batch.may_be_stored = batch.may_be_stored or error.code in OUTCOME_UNKNOWN
            metadata = self._cluster.metadata
            if metadata.follow(queue.topic, queue.partition, result.current_leader, response.node_endpoints):
                self._accumulator.put_back(batch)
            else:
                metadata.lose_leader(queue.topic, queue.partition)
                self._retry(batch, error)
        else:
            self._fail(batch, error)

    def _retry(self, batch: Batch, error: ClientError) -> None:
        """Retry a batch: immediately the first time, then after a pause. Its queue waits for it."""
        if self._loop.time() >= batch.deadline:
            self._fail(batch, error)
            return
        batch.problem = error
        pause_s = min(FIRST_BACKOFF_S * batch.attempts**2, LAST_BACKOFF_S) if batch.attempts else 0

        def again() -> None:
            if self.failure is None:
                self._accumulator.put_back(batch)
                self.send_now()

        self._loop.call_later(pause_s, again)

    def _fail(self, batch: Batch, error: ClientError) -> None:
        """Give up on a batch. This leaves a gap in the sequence numbers that the broker sees."""
        log.error("%d records for %s weren't delivered: %s", batch.count, batch.queue, error)
        self._reset_sequences(batch.queue)
        self._accumulator.fail(batch, error)
        self._notify()
        self.send_soon()

    def _reset_sequences(self, queue: PartitionQueue) -> None:
        """Restart at sequence 0 with a new identity. The broker would treat a reused number as a duplicate."""
        if self._acks == ALL and queue.identity == self._identity:
            self._identity = None
        queue.identity = None
