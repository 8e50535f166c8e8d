"""The broker's real partition code, running on a simulated node.

It decides when and where a segment moves, hands over waiting batches, and follows the cluster image. The files and the
connections between nodes are simulated.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any, NamedTuple, cast

from simulation.events import EventQueue
from simulation.image import Command, Image
from simulation.node import SimulatedNode
from simulation.raft_member import RaftMember
from simulation.segment_checks import SegmentChecks
from simulation.segment_image import ImageWithSegments, as_command, cluster_command, wish_of
from simulation.segment_store import SimulatedPartition, SimulatedStore
from simulation.session_member import SessionMember
from simulation.virtual_loop import VirtualLoop

from walrusmq.broker.data_folder import NodeIdentity
from walrusmq.broker.metadata.commands import CreateTopic, NamedValue, NewPartition, encode_command
from walrusmq.broker.partitions.earlier_batches import EarlierBatches
from walrusmq.broker.partitions.hand_overs import HandOvers, Successor
from walrusmq.broker.partitions.led_partitions import NO_EPOCH, LedPartitions
from walrusmq.broker.partitions.peer_requests import PeerRequests
from walrusmq.broker.partitions.rollovers import Rollovers
from walrusmq.broker.settings import Settings
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.consensus.transport.errors import ResponseTimedOut, TransportError
from walrusmq.protocol.errors import KafkaError, KafkaStorageError, RequestTimedOut
from walrusmq.protocol.messages.internal.hand_over_batches import HandOverBatchesRequest
from walrusmq.protocol.messages.internal.read_segment import ReadSegmentRequest, ReadSegmentResponse
from walrusmq.protocol.records.header import HEADER_BYTES
from walrusmq.segments.append_queue import QueuedBatch
from walrusmq.segments.lease import Lease
from walrusmq.segments.partition import Appended

CHANNEL = "segments"
TOPIC = "logs"
TOPIC_ID = b"the topic's uuid"
PARTITIONS = 2
PROPOSAL_S = 1.5
"""How long a proposal may take before its outcome counts as unknown."""
APPLIED_S = 0.5
"""How long a node waits for an entry of the metadata log that another one has applied."""
READ_MS = 1_000
CREATE_AGAIN_S = 1.0
SETTINGS = Settings()

Answer = Callable[[Any], None]


class Question(NamedTuple):
    """A request to another node."""

    source: int
    number: tuple[int, int]
    """Identifies the sender's run, and the request within that run."""
    request: Any


class Reply(NamedTuple):
    """The response to a question."""

    number: tuple[int, int]
    response: Any


class Wish(NamedTuple):
    """A command for the leader of the metadata log to propose. It may arrive twice."""

    name: str
    change: str


class SegmentMember:
    """A node's partitions, from one start until the next crash."""

    channel = CHANNEL
    store_type: type[SimulatedStore] = SimulatedStore
    hand_overs_type: type[HandOvers] = HandOvers

    def __init__(
        self, node: SimulatedNode, raft: RaftMember, sessions: SessionMember, events: EventQueue,
        checks: SegmentChecks, max_entries: int,
    ) -> None:  # fmt: skip
        assert isinstance(raft.image, ImageWithSegments)
        self.node = node
        self.image = raft.image
        self.me = NodeIdentity(node.node_id, "simulated")
        self.lease = Lease(node.clock.now_s)
        self.loop = VirtualLoop(node)
        self.store = self.store_type(node, self.loop, self.lease, events, checks)
        self._raft, self._sessions, self._checks = raft, sessions, checks
        self._is_serving = False
        """Like a real node, it only serves after it has registered, because then its metadata is up to date."""
        self._max_entries = max_entries
        """The segment size of the topic that this node creates if it is the first controller."""
        self._count = 0
        self._answers: dict[tuple[int, int], asyncio.Future[Any]] = {}
        self._proposed: dict[str, asyncio.Future[Any]] = {}
        self._waiting: list[tuple[int, asyncio.Future[None]]] = []
        """The callers that are waiting for an entry to be applied."""
        self._create_s = 0.0
        parts: Any = SimpleNamespace(propose=self.propose, count_rollover=lambda reason: None)
        store: Any = self.store
        cluster = self.image.cluster
        rollovers = Rollovers(self.me, cluster, parts, parts, self.store.appends, self.ask)
        slicer: Any = None  # only needed for hundreds of partitions
        clock: Any = SimpleNamespace(now_ms=store.now_ms, monotonic=node.clock.now_s)
        earlier = EarlierBatches(cluster, SETTINGS, clock, self.ask)
        store.appends.look_for_earlier = earlier.look_for
        hand_overs = self.hand_overs_type(self.ask, earlier, max_unanswered=1)
        self.led = LedPartitions(self.me, cluster, SETTINGS, store, rollovers, slicer, hand_overs)
        others = PeerRequests(cluster, SETTINGS, store, self.led, self.has_applied, is_leaving=lambda: False)
        self._responders = others.peer_handlers()
        self._sessions_applied, raft.on_applied = raft.on_applied, self._applied
        self._sessions_restored, raft.on_restored = raft.on_restored, self._restored
        self._follow_session()

    def receive(self, body: Question | Reply | Wish) -> None:
        """Handle another node's request, response or forwarded command."""
        match body:
            case Wish(name, change):
                self._raft.propose(as_command(self._next_name(), name, change), lambda _: None)
            case Reply(number, response):
                answer = self._answers.get(number)
                if answer is not None and not answer.done():
                    with self.loop.running():
                        answer.set_result(response)
            case Question(source, number, request):
                # real connections don't duplicate messages
                if self._is_serving and (source, number) not in self.node.requests_taken:
                    self.node.requests_taken.add((source, number))
                    self.loop.create_task(self._respond(source, number, request))

    def tick(self) -> None:
        """Seal full segments, as the broker's monitor does, and create the topic if needed."""
        with self.loop.running():
            for each in list(self.store.partitions.values()):
                if each.is_due:
                    each.roll_over()
        now_s = self.lease.now_s()
        if self._raft.core.may_serve and not self.image.cluster.topics and now_s >= self._create_s:
            self._create_s = now_s + CREATE_AGAIN_S
            nodes = [node.id for node in self.image.cluster.live_nodes]
            if nodes:
                places = [NewPartition(assigned=[nodes[index % len(nodes)]]) for index in range(PARTITIONS)]
                entries = NamedValue(name="walrus.segment.entries", value=str(self._max_entries))
                create = CreateTopic(topic_id=TOPIC_ID, name=TOPIC, partitions=places, configs=[entries])
                self._forward(self._next_name(), create)

    def settle(self) -> None:
        """The lease lasts as long as the session."""
        self.lease.valid_until_s = self.lasts_until()
        self._checks.settled(self.node.node_id, self.store.partitions.values())
        self._checks.raise_found()

    def lasts_until(self) -> float:
        """When the lease ends, by the node's clock."""
        return self._sessions.session.valid_until_s

    def leader_of(self, index: int) -> int:
        """Who leads, as far as this node knows."""
        topic = self.image.cluster.topics.get(TOPIC_ID)
        return NOBODY if topic is None else topic.partitions[index].open.leader

    def produce(self, index: int, batch: bytes, sender: int, answer: Answer) -> None:
        """Append a batch, or hand it to the next leader. Answers with its offset or a KafkaError."""
        self._checks.arrived(self.node.node_id, record_in(batch))
        with self.loop.running():
            try:
                successor = self._successor(index)
                if successor is not None:
                    done = partial(self._appended, cast(Any, successor.partition), answer)
                    self.led.pass_on(successor, memoryview(batch), sender, done)
                    return
                if (topic := self.image.cluster.topic(TOPIC)) and not (self._is_serving and self.led.get(TOPIC, index)):
                    self.led.earlier.note(topic.id, index, memoryview(batch))
                partition = self.find(index)
                done = partial(self._appended, partition, answer)
                appended = self.store.appends.append(partition, memoryview(bytearray(batch)), done, sender)
            except KafkaError as error:
                answer(error)
            else:
                if not isinstance(appended, QueuedBatch):
                    done(appended)

    def _successor(self, index: int) -> Successor | None:
        if not self._is_serving or self.led.get(TOPIC, index) is not None:
            return None
        return self.led.successor(TOPIC, index)

    def read(self, index: int, offset: int, answer: Answer) -> None:
        """Read from an offset. Answers with the batches and the next offset, or a KafkaError."""
        if self._is_serving:
            self.loop.create_task(self._read(index, offset, answer))

    def find(self, index: int) -> Any:
        """The partition, if this node leads it. Raises KafkaError."""
        if not self._is_serving:
            raise RequestTimedOut("the node isn't ready")
        return self.led.find(TOPIC, index, NO_EPOCH)

    def _appended(self, partition: SimulatedPartition, answer: Answer, appended: Appended | KafkaError) -> None:
        if isinstance(appended, KafkaError):
            answer(appended)
        elif appended.acknowledged:
            answer(appended.base_offset)
        else:
            partition.when_acknowledged(appended.end_offset, lambda error: answer(error or appended.base_offset))

    async def _read(self, index: int, offset: int, answer: Answer) -> None:
        try:
            partition: SimulatedPartition = self.find(index)
            facts = partition.log.segment
            for sealed in partition.chain.sealed:
                if sealed.first_offset <= offset < sealed.end_offset:
                    facts = sealed
            if self.node.node_id in facts.members:
                answer(self.store.read(index, facts.id, facts.first_offset, offset))
                return
            request = ReadSegmentRequest(
                topic_id=TOPIC_ID, partition=index, segment_id=facts.id, offset=offset, max_bytes=1
            )
            response: ReadSegmentResponse = await self.ask(facts.members[0], request, READ_MS)
            answer(KafkaStorageError("not now") if response.error_code else (response.records, response.next_offset))
        except (KafkaError, TransportError) as error:
            answer(error)

    async def ask(self, node_id: int, request: Any, timeout_ms: int) -> Any:
        """Send a request to another node. Raises ResponseTimedOut."""
        self._count += 1
        number = (self.node.starts, self._count)
        answer = self._answers[number] = self.loop.create_future()
        self.node.send(node_id, CHANNEL, Question(self.node.node_id, number, request))
        try:
            return await self._in_time(answer, timeout_ms / 1_000, ResponseTimedOut())
        finally:
            del self._answers[number]

    async def propose(self, change: Any) -> Any:
        """Propose a metadata command. Raises the KafkaError that refuses it, or RequestTimedOut."""
        name = self._next_name()
        outcome = self._proposed[name] = self.loop.create_future()
        self._forward(name, change)
        try:
            return await self._in_time(outcome, PROPOSAL_S, RequestTimedOut("nobody knows what became of it"))
        finally:
            del self._proposed[name]

    async def has_applied(self, index: int) -> None:
        """Return once this node has applied an entry, or lags too far behind."""
        if self.image.applied_index < index:
            applied: asyncio.Future[None] = self.loop.create_future()
            self._waiting.append((index, applied))
            self.loop.call_later(APPLIED_S, _end, applied, None)
            await applied

    async def _in_time(self, outcome: asyncio.Future[Any], timeout_s: float, error: Exception) -> Any:
        timer = self.loop.call_later(timeout_s, _end, outcome, error)
        try:
            return await outcome
        finally:
            timer.cancel()

    async def _respond(self, source: int, number: tuple[int, int], request: Any) -> None:
        if isinstance(request, HandOverBatchesRequest):
            records = [record_in(batch.records) for batch in request.batches]
            self._checks.took_over(source, self.node.node_id, records)
        peer: Any = None
        response = await self._responders[type(request)](request, peer)
        self.node.send(source, CHANNEL, Reply(number, response))

    def _next_name(self) -> str:
        self._count += 1
        return f"p{self.node.node_id}.{self.node.starts}.{self._count}"

    def _forward(self, name: str, change: Any) -> None:
        wish = Wish(name, encode_command(change).hex())
        leader = self._raft.core.leader
        if leader == self.node.node_id:
            self.node.after(0, lambda: self.receive(wish))
        elif leader != NOBODY:
            self.node.send(leader, CHANNEL, wish)

    def _applied(self, index: int, command: Command) -> None:
        self._sessions_applied(index, command)
        with self.loop.running():
            self._follow_session()
            change = cluster_command(command)
            if change is not None:
                outcome = self.image.outcome
                if self._is_serving and not isinstance(outcome, KafkaError):
                    self.led.follow(index, change, outcome)
                    self._checks.followed(self.node.node_id, self.image.cluster)
                proposed = self._proposed.get(wish_of(command))
                if proposed is not None:
                    _end(proposed, outcome)
            self._wake()

    def _restored(self, image: Image) -> None:
        self._sessions_restored(image)
        with self.loop.running():
            if self._is_serving:
                self.led.catch_up()
            self._follow_session()
            self._wake()

    def _follow_session(self) -> None:
        incarnation = self._sessions.session.incarnation
        if incarnation >= 0:
            self.me.incarnation = incarnation
            if not self._is_serving:
                self._is_serving = True
                self.led.open_all()

    def _wake(self) -> None:
        for index, applied in self._waiting:
            if index <= self.image.applied_index:
                _end(applied, None)
        self._waiting = [each for each in self._waiting if not each[1].done()]


def record_in(batch: bytes) -> tuple[str, int]:
    """The producer and the number of the record in a batch."""
    producer, number = batch[HEADER_BYTES:].decode().split()
    return producer, int(number)


def _end(future: asyncio.Future[Any], outcome: Any) -> None:
    if future.done():
        return
    if isinstance(outcome, Exception):
        future.set_exception(outcome)
    else:
        future.set_result(outcome)
