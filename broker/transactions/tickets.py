"""Gets tickets from transaction coordinators, on this node or another, and serves other nodes' requests for them.

A *ticket* is the coordinator's confirmation that a partition belongs to a producer's ongoing transaction. The
transaction's first batch in a partition waits for one (see ``segments/leader/transaction_admission.py``). A *question*
asks for one producer's tickets.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Sequence
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.broker.coordination.state_log import state_partition
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.broker.pacing.batcher import NodeBatcher
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import (
    ConcurrentTransactions,
    CoordinatorLoadInProgress,
    CoordinatorNotAvailable,
    InvalidProducerEpoch,
    InvalidProducerIdMapping,
    KafkaError,
    NotCoordinator,
    NotEnoughReplicas,
    ProducerFenced,
    error_for,
)
from walrusmq.protocol.messages.internal.issue_tickets import (
    IssueTicketsRequest,
    IssueTicketsResponse,
    TicketAnswer,
    TicketPartition,
    TicketQuestion,
)
from walrusmq.runtime.timing.backoff import doubling_pauses_s
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.segments.leader.transaction_admission import TICKET_MS, Origin, Ticket

if TYPE_CHECKING:
    from walrusmq.broker.cluster.cluster import Cluster
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.transactions.coordinator import TransactionCoordinator
    from walrusmq.consensus.transport.hello import Peer
    from walrusmq.segments.leader.partition import Partition

logger = logging.getLogger("walrusmq.transactions")

MAX_PARTITIONS = 100
MAX_QUESTIONS = 32
"""The limits on the partitions per question, and on the questions per request. They keep a request under 2 MB."""
MAX_REQUESTS = 32
"""The limit on requests in flight to one node. It leaves room for metadata commands on the same connection."""
ANSWER_WITHIN_S = 1.5
"""A coordinator that takes longer than this counts as unavailable.

This allows for the second that a coordinator may wait for the previous transaction to end.
"""
TIMEOUT_MS = 3_000
RETRY_PAUSES_S = doubling_pauses_s(0.002, 0.4, count=9)
"""The pauses between tries while the coordinator moves. After the last, the producer has to retry."""
GIVE_UP_S = 4.0
"""The limit on all tries together."""
NO_ANSWER = (NotCoordinator, CoordinatorNotAvailable, CoordinatorLoadInProgress)

type Key = tuple[str, int]
"""A topic's name, and a partition's index."""
type Answers = list[int | KafkaError]
"""For each partition, the transaction's number or an error."""
type Done = Callable[[Ticket | KafkaError], None]


class TicketKey(NamedTuple):
    """Whose transaction a ticket is for."""

    transactional_id: str
    producer_id: int
    epoch: int
    adds_partitions: bool


class Tickets:
    """Implements `TicketSource`: asks the coordinator whether a batch may open its transaction in a partition."""

    def __init__(self, parts: NodeParts, cluster: Cluster, coordinator: Callable[[], TransactionCoordinator]) -> None:
        self._me = parts.me
        self._image = parts.image
        self._clock = parts.clock
        self._cluster = cluster
        self._coordinator = coordinator
        self._gathering: dict[TicketKey, list[tuple[Key, Done]]] = {}
        """The partitions of the questions that will be asked in the next iteration of the loop."""
        self._batcher = NodeBatcher(self._request, MAX_QUESTIONS, MAX_REQUESTS)
        self._tasks = Tasks(logger)
        self._is_stopped = False

    async def stop(self) -> None:
        """Stop asking. Batches that still wait for tickets are refused by the append queue when it stops."""
        self._is_stopped = True
        await self._tasks.end()

    def issue_local_ticket(self, partition: Partition, origin: Origin, producer_id: int, epoch: int) -> Ticket | None:
        """See `TicketSource.issue_local_ticket`."""
        image = state_partition(self._image, TRANSACTIONS_TOPIC, origin.transactional_id)
        if image is None or image.open.leader != self._me.node_id or self._is_stopped:
            return None
        replies: list[Answers] = []
        keys = [(partition.topic, partition.index)]
        # Only verify here, so that `request` can add all partitions of a Produce request in one write.
        self._coordinator().verify(origin.transactional_id, producer_id, epoch, keys, False, replies.append)
        if replies and isinstance(number := replies[0][0], int):
            return Ticket(producer_id, epoch, number, self._clock.now_ms() + TICKET_MS)
        return None

    def request(self, partition: Partition, origin: Origin, producer_id: int, epoch: int, done: Done) -> None:
        """See `TicketSource.request`. A producer's requests within one loop iteration become one question."""
        if self._is_stopped:
            return
        question = TicketKey(origin.transactional_id, producer_id, epoch, origin.adds_partition)
        waiting = self._gathering.get(question)
        if waiting is None or len(waiting) >= MAX_PARTITIONS:
            waiting = self._gathering[question] = []
            self._tasks.run(self._serve(question, waiting), "asking for tickets")
        waiting.append(((partition.topic, partition.index), done))

    async def get(
        self, transactional_id: str, producer_id: int, epoch: int, topic: str, index: int, adds_partition: bool
    ) -> Ticket:
        """One ticket. Raises the coordinator's error, or NotEnoughReplicas if there is no answer."""
        question = TicketKey(transactional_id, producer_id, epoch, adds_partition)
        (ticket,) = await self._tickets(question, [(topic, index)])
        if isinstance(ticket, KafkaError):
            raise ticket
        return ticket

    async def issue(self, request: IssueTicketsRequest, peer: Peer) -> IssueTicketsResponse:
        """As the coordinator, answer the questions of a partition leader on another node."""
        await self._cluster.has_applied(request.applied_index)
        asked = [
            self._ask_here(
                TicketKey(asked.transactional_id, asked.producer_id, asked.producer_epoch, asked.adds_partitions),
                [(place.topic, place.partition) for place in asked.partitions],
            )
            for asked in request.questions
        ]
        answers = [await asked[0]] if len(asked) == 1 else await asyncio.gather(*asked)
        return IssueTicketsResponse(answers=[_message(answer) for some in answers for answer in some])

    async def _serve(self, question: TicketKey, waiting: list[tuple[Key, Done]]) -> None:
        if self._gathering.get(question) is waiting:
            del self._gathering[question]
        try:
            tickets = await self._tickets(question, [key for key, _ in waiting])
        except Exception as error:  # the waiting batches must get an outcome, or they would wait forever
            logger.exception("asking for the tickets of producer %d failed", question.producer_id)
            tickets = [_unverified_error(error)] * len(waiting)
        for (_, done), ticket in zip(waiting, tickets, strict=True):
            # older clients don't retry this error in Produce
            is_unknown = isinstance(ticket, ConcurrentTransactions) and not question.adds_partitions
            done(_unverified_error(ticket) if is_unknown else ticket)

    async def _tickets(self, question: TicketKey, keys: Sequence[Key]) -> list[Ticket | KafkaError]:
        expires_ms = self._clock.now_ms() + TICKET_MS
        give_up_s = self._clock.monotonic() + GIVE_UP_S
        for pause_s in (*RETRY_PAUSES_S, None):
            answers = await self._ask(question, keys)
            is_answered = not any(isinstance(answer, NO_ANSWER) for answer in answers)
            if is_answered or pause_s is None or self._clock.monotonic() >= give_up_s:
                break
            await asyncio.sleep(pause_s)

        return [
            Ticket(question.producer_id, question.epoch, answer, expires_ms)
            if isinstance(answer, int)
            else _for_producer(answer)
            for answer in answers
        ]

    async def _ask(self, question: TicketKey, keys: Sequence[Key]) -> Answers:
        image = state_partition(self._image, TRANSACTIONS_TOPIC, question.transactional_id)
        if image is None and len(self._image.nodes) == 1:  # in a cluster, this node may not know the topic yet
            return [InvalidProducerIdMapping("no producer has a transactional id")] * len(keys)
        if image is None or not self._image.has_leader(image):
            return [CoordinatorNotAvailable("the transaction has no coordinator now")] * len(keys)

        node_id = image.open.leader
        if node_id == self._me.node_id:
            return await self._ask_here(question, keys)

        asked = TicketQuestion(
            transactional_id=question.transactional_id,
            producer_id=question.producer_id,
            producer_epoch=question.epoch,
            adds_partitions=question.adds_partitions,
            partitions=[TicketPartition(topic=topic, partition=index) for topic, index in keys],
        )
        try:
            async with asyncio.timeout(GIVE_UP_S):
                return await self._batcher.call(node_id, asked)
        except (TransportError, KafkaError, TimeoutError) as error:
            return [CoordinatorNotAvailable(f"node {node_id} didn't answer: {error}")] * len(keys)

    async def _ask_here(self, question: TicketKey, keys: Sequence[Key]) -> Answers:
        replied: asyncio.Future[Answers] = asyncio.get_running_loop().create_future()

        def reply(answers: Answers) -> None:
            if not replied.done():
                replied.set_result(answers)

        transactional_id, producer_id, epoch, adds_partitions = question
        self._coordinator().verify(transactional_id, producer_id, epoch, keys, adds_partitions, reply)
        if replied.done():
            return replied.result()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_WITHIN_S):
                return await replied
        return [CoordinatorNotAvailable("the coordinator is still storing the transaction")] * len(keys)

    async def _request(self, node_id: int, questions: list[TicketQuestion]) -> list[Answers]:
        request = IssueTicketsRequest(applied_index=self._image.applied_index, questions=questions)
        response: IssueTicketsResponse = await self._cluster.call(node_id, request, TIMEOUT_MS)
        answers = map(_answer, response.answers)
        return [list(islice(answers, len(question.partitions))) for question in questions]


def _message(answer: int | KafkaError) -> TicketAnswer:
    if isinstance(answer, int):
        return TicketAnswer(number=answer)
    return TicketAnswer(error_code=int(answer.code), error_message=str(answer))


def _answer(message: TicketAnswer) -> int | KafkaError:
    return error_for(message.error_code, message.error_message or "") if message.error_code else message.number


def _for_producer(error: KafkaError) -> KafkaError:
    """Translate a coordinator's error into one that clients expect from a partition's leader, as Kafka does."""
    if isinstance(error, NO_ANSWER):
        return _unverified_error(error)
    return InvalidProducerEpoch(str(error)) if isinstance(error, ProducerFenced) else error


def _unverified_error(reason: object) -> KafkaError:
    return NotEnoughReplicas(f"the coordinator hasn't confirmed the transaction, so nothing was written: {reason}")
