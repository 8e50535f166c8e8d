"""Sends and answers CloseSegments, the request that is used to seal a replicated segment.

The sender is called the *closer*. It is the segment's leader, or in a failover another member. A segment is
*fenced* once its leader's session has ended. A request carries *questions*, each for one step of one segment:

- DESCRIBE: report the size of your replica.
- HOLD: complete your replica to this size, and sync it.
- OFFER: agree to be a member of the next segment.
"""

import asyncio
import logging
import struct
from collections.abc import Callable
from functools import partial

from walrusmq.broker.cluster.peer_handlers import CallPeer
from walrusmq.broker.metadata.image import PartitionImage, TopicImage
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.pacing.batcher import NodeBatcher
from walrusmq.broker.partitions.segment_offers import Offer, accept_offer
from walrusmq.broker.repair.replica_reads import LogName, ReplicaReads
from walrusmq.broker.replication.replica_timeout import ReplicaTimeout
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.consensus.transport.hello import Peer
from walrusmq.protocol.errors import (
    ErrorCode,
    InvalidRequest,
    KafkaError,
    KafkaStorageError,
    RequestTimedOut,
)
from walrusmq.protocol.messages.internal.close_segments import (
    Answer,
    CloseSegmentsRequest,
    CloseSegmentsResponse,
    Question,
    Step,
)
from walrusmq.protocol.records.header import HEADER_BYTES, parse_header
from walrusmq.runtime.work.tasks import SharedWork
from walrusmq.segments.follower.follower_log import CorruptAppend, FollowerLog
from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.log.partition_folder import LOG, PRODUCERS
from walrusmq.segments.log.producer_files import parse_producers, read_producers
from walrusmq.segments.log.producers import Snapshot
from walrusmq.segments.log_config import Durability, LogConfig
from walrusmq.segments.segment import PartitionKey
from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.replication")

MAX_QUESTIONS = 500
"""The limit on questions in a request that this node receives."""
LONGEST_MS = 60_000
"""The limit on the wait for an answer."""
MAX_SENT_QUESTIONS = 50
"""The limit on questions in a request that this node sends. Each may carry the state of thousands of producers."""
TRAVEL_MS = 100
"""The allowance for the network, on top of ``replica.lag.time.max.ms``."""
REPORTS = 4
"""How many progress reports a busy node can send within the asking node's timeout."""
ASK_AGAIN_S = 0.005
"""The pause before a question is repeated. Without it, a stopping node, which answers at once, would be flooded."""

_UNFINISHED = Answer(error_code=ErrorCode.REQUEST_TIMED_OUT, error_message="it is still at work")


class CloseHandler:
    """Answers CloseSegments. Once a replica's size has been reported, it takes no more batches from the leader."""

    def __init__(
        self,
        parts: NodeParts,
        store: SegmentStore,
        reads: ReplicaReads,
        log_config: Callable[[TopicImage], LogConfig],
        has_opened: asyncio.Event,
    ) -> None:
        self._parts = parts
        self._image = parts.image
        self._store = store
        self._reads = reads
        self._log_config = log_config
        self._has_opened = has_opened
        self._steps = SharedWork()
        self._pulls = SharedWork()

    async def stop(self) -> None:
        """Cancel the work in progress."""
        await self._steps.end()
        await self._pulls.end()

    async def answer_all(self, request: CloseSegmentsRequest, peer: Peer) -> CloseSegmentsResponse:
        """See `answer_in_time`."""
        return await self.answer_in_time(request, peer.node_id)

    async def answer_in_time(self, request: CloseSegmentsRequest, closer: int) -> CloseSegmentsResponse:
        """Answer the questions that finish within the request's timeout. Raises KafkaError.

        Unfinished work continues in the background. When the closer repeats the question, it waits for that same work.
        """
        if not 0 < len(request.questions) <= MAX_QUESTIONS:
            raise InvalidRequest(f"a request has 1 to {MAX_QUESTIONS} questions, not {len(request.questions)}")

        loop = asyncio.get_running_loop()
        image = self._image
        until_s = loop.time() + min(request.timeout_ms, LONGEST_MS) / 1000
        try:
            async with asyncio.timeout_at(until_s):
                await self._has_opened.wait()
                await self._parts.proposer.log.wait_until(lambda: image.applied_index >= request.applied_index, None)
        except TimeoutError:
            raise RequestTimedOut("it is starting, or behind with the metadata log") from None

        progress = self._store.resources.disk_progress
        tasks = [self._begin(question, closer) for question in request.questions]
        await asyncio.wait(tasks, timeout=until_s - loop.time())

        return CloseSegmentsResponse(
            answers=[task.result() if task.done() and not task.cancelled() else _UNFINISHED for task in tasks],
            has_advanced=self._store.resources.disk_progress > progress,
        )

    def _begin(self, question: Question, closer: int) -> asyncio.Task[Answer]:
        segment = LogName(question.topic_id, question.partition, question.segment_id)
        work = question.step, question.size_bytes, question.next_first_offset, bytes(question.producers)
        return self._steps.task((segment, closer, work), partial(self.answer, question, closer))

    async def answer(self, question: Question, closer: int) -> Answer:
        """Do one step for the node that closes the segment."""
        try:
            if question.step not in tuple(Step) or question.size_bytes < 0:
                raise InvalidRequest(f"there is no step {question.step} for {question.size_bytes} bytes")
            if question.step == Step.OFFER:
                return await self._accept_offer(question)

            follower = await self.stopped_replica(question, closer)
            if question.step == Step.HOLD:
                await self.complete(follower, question, closer)
                await follower.finish(question.size_bytes)
            return Answer(size_bytes=follower.log.position, is_restored=self._store.opener.verdict.is_whole_copy)
        except KafkaError as error:
            return Answer(error_code=error.code, error_message=str(error))
        except (TransportError, OSError, struct.error) as error:
            return Answer(error_code=ErrorCode.KAFKA_STORAGE_ERROR, error_message=str(error))

    def _open(self, question: Question) -> tuple[TopicImage, PartitionImage]:
        partition = self._image.partition(question.topic_id, question.partition)
        if partition.open.id != question.segment_id:
            raise InvalidRequest(f"segment {question.segment_id} isn't the open one")
        return self._image.topics[question.topic_id], partition

    async def _accept_offer(self, question: Question) -> Answer:
        topic, partition = self._open(question)
        is_discard = not question.size_bytes and partition.log_start_offset > partition.open.first_offset
        offer = Offer(
            topic_id=topic.id,
            partition=question.partition,
            segment_id=question.segment_id + 1,
            first_offset=question.next_first_offset,
            producers=question.producers,
            must_lead=False,
            frees_space=is_discard,
        )
        may_lead = await accept_offer(self._parts, self._store, offer)
        return Answer(may_lead=may_lead, is_synced=self._log_config(topic).effective_durability is Durability.BATCH)

    async def stopped_replica(self, question: Question, closer: int) -> FollowerLog:
        """Stop this node's replica from taking the leader's batches, and return it. Raises KafkaError.

        The segment must be fenced, unless its own leader asks this node to hold it. So the size that a failover is told
        is final.
        """
        topic, partition = self._open(question)
        key = (topic.id, question.partition)
        store = self._store
        is_from_leader = question.step == Step.HOLD and closer == partition.open.leader
        if not (self._image.is_fenced(partition) or is_from_leader) or store.get(*key) is not None:
            raise InvalidRequest(f"segment {question.segment_id} isn't fenced")

        if (known := store.followed.get(key)) is not None and known.log.sync_error is not None:
            await known.wait_for_writes()
            if store.followed.get(key) is known:
                store.followed.end(key)  # close the replica, so that `recover_replica` rewrites and syncs it
            self._open(question)

        follower = await store.recover_replica(
            topic.name, key, partition.sealed, partition.open, self._log_config(topic)
        )
        follower.stop()
        await follower.wait_for_writes()
        return follower

    async def borrow_producers(self, key: PartitionKey, log: OpenLog, lenders: list[int]) -> Snapshot | None:
        """If this node has lost the segment's `.producers` file, compute the state at the log's end from a lender's.

        Returns None if this node has the file, or if every lender says that it hasn't. A lender that doesn't answer
        fails the call, since an incomplete state would let a retried batch be stored twice. Raises KafkaError,
        TransportError, OSError.
        """
        store = self._store
        segment = log.segment
        own = partial(read_producers, store.files, log.folder, segment.id, segment.first_offset)
        if not segment.first_offset or await store.resources.file_thread(log.folder).run(own) is not None:
            return None

        for node_id in lenders:
            data = b""
            try:
                while part := await self._reads.read(node_id, LogName(*key, segment.id), PRODUCERS, len(data)):
                    data += part
            except KafkaStorageError as error:
                logger.debug("node %d can't read its producer state of segment %d: %s", node_id, segment.id, error)
            if (at_start := parse_producers(data, segment.first_offset)) is not None:
                return await store.followed.producers_at_end(key, log, at_start)
        return None

    async def complete(self, follower: FollowerLog, question: Question, source: int) -> None:
        """Fetch the local replica's missing bytes from the node ``source``. Raises KafkaError, TransportError."""
        name = LogName(question.topic_id, question.partition, question.segment_id)
        if follower.log.position >= question.size_bytes:
            return

        written_ms = await self._reads.written_ms(source, name)
        try:
            while follower.log.position < question.size_bytes:
                await self._pulls.outcome(name, partial(self._pull, follower, name, question.size_bytes, source))
        finally:
            follower.log.written_ms = written_ms  # copying, or trying to, doesn't make the segment younger

    async def _pull(self, follower: FollowerLog, name: LogName, size_bytes: int, source: int) -> None:
        follower.retry()
        pulled = bytearray()

        while (position := follower.log.position) < size_bytes:
            try:
                part = await self._reads.read(source, name, LOG, position + len(pulled), size_bytes)
                if not part:
                    raise KafkaStorageError(
                        f"the replica on node {source} is damaged, or ends before byte {size_bytes}"
                    )
            except KafkaStorageError:
                await self._reads.doubt(source, name)
                raise

            pulled += part
            if whole := _whole_batches(pulled):
                follower.append(position, bytes(pulled[:whole]))
                del pulled[:whole]
                await follower.wait_for_writes()

            if isinstance(failure := follower.failure, CorruptAppend):
                await self._reads.doubt(source, name)
            if failure is not None:
                raise KafkaStorageError(str(failure))


class CloseRequests:
    """Asks nodes for their part in closing a segment. The questions of many partitions share a request.

    It waits for an answer as long as the node makes progress, so a long queue at its disk is no failure.
    """

    def __init__(
        self, parts: NodeParts, call_peer: CallPeer, handler: CloseHandler, replica_timeout: ReplicaTimeout
    ) -> None:
        self._image = parts.image
        self._awake = parts.awake
        self._call_peer = call_peer
        self._handler = handler
        self._replica_timeout = replica_timeout
        self._batchers = {int(step): NodeBatcher(self._send, MAX_SENT_QUESTIONS) for step in Step}
        """Each step has its own batcher, so that a slow step doesn't hold up a quick one."""
        self._advanced_s: dict[int, float] = {}
        """When each node last reported that its disk gets work done."""

    async def ask(self, node_id: int, question: Question) -> Answer:
        """Ask any node, even this one.

        The answer is REQUEST_TIMED_OUT if that node makes no progress within the time that `ReplicaTimeout` allows.
        """
        asked_s = self._awake.monotonic()
        while True:
            try:
                answer = await self._batchers[question.step].call(node_id, (question, asked_s))
            except TransportError as error:
                return Answer(error_code=ErrorCode.BROKER_NOT_AVAILABLE, error_message=str(error))
            if answer.error_code != ErrorCode.REQUEST_TIMED_OUT or not self._image.is_live(node_id):
                return answer
            if self._awake.monotonic() + ASK_AGAIN_S >= self._deadline_s(node_id, asked_s):
                break
            await asyncio.sleep(ASK_AGAIN_S)

        self._replica_timeout.ran_out(node_id, self._awake.monotonic() - asked_s)
        return Answer(error_code=ErrorCode.REQUEST_TIMED_OUT, error_message="it didn't answer in time")

    def _deadline_s(self, node_id: int, asked_s: float) -> float:
        since_s = max(asked_s, self._advanced_s.get(node_id, asked_s), self._replica_timeout.link_advanced_s(node_id))
        return min(since_s + self._replica_timeout.limit_s(node_id) + TRAVEL_MS / 1000, asked_s + LONGEST_MS / 1000)

    @property
    def _request_timeout_ms(self) -> int:
        """The timeout of one request. A node responds in time however slow its disk is, unless it is frozen."""
        return min(round(self._replica_timeout.usual_s * 1000), LONGEST_MS) + TRAVEL_MS

    async def _send(self, node_id: int, asked: list[tuple[Question, float]]) -> list[Answer]:
        """``asked`` has each question with the time at which it was first asked. They share the earliest deadline."""
        questions = [question for question, _ in asked]
        left_s = self._deadline_s(node_id, min(asked_s for _, asked_s in asked)) - self._awake.monotonic()
        request = CloseSegmentsRequest(
            applied_index=self._image.applied_index, timeout_ms=self._request_timeout_ms // REPORTS, questions=questions
        )
        here = partial(self._handler.answer_in_time, closer=node_id)

        try:
            async with self._awake.timeout(left_s, partial(self._replica_timeout.link_advanced_s, node_id)):
                response: CloseSegmentsResponse = await self._call_peer(
                    node_id, request, self._request_timeout_ms, here
                )
        except TimeoutError:
            return [_UNFINISHED] * len(questions)
        except KafkaError as error:
            return [Answer(error_code=error.code, error_message=str(error))] * len(questions)

        if response.has_advanced:
            self._advanced_s[node_id] = self._awake.monotonic()
        return response.answers


def _whole_batches(data: bytearray) -> int:
    """How many of these bytes are whole batches, by their lengths. The log verifies them."""
    at = 0
    while len(data) - at >= HEADER_BYTES:
        end = at + max(HEADER_BYTES, parse_header(data, at).size_bytes)
        if end > len(data):
            break
        at = end
    return at
