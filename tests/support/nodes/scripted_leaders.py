"""A `BatchForwarder` whose leaders the test plays, so that it decides each race."""

import asyncio
from collections import deque
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest.mock import AsyncMock, Mock

from support.nodes.embedded import batch_of
from support.segments.segment_stores import TOPIC_ID

from walrusmq.broker.forwarding.batch_forwarder import BatchForwarder
from walrusmq.protocol.errors import ErrorCode, KafkaError
from walrusmq.protocol.messages.internal.hand_over_batches import BatchOutcome, HandOverBatchesResponse
from walrusmq.protocol.records.batch import NO_PRODUCER, Producer, decode_batches
from walrusmq.protocol.records.header import HEADER_BYTES
from walrusmq.runtime.timing.awake_clock import MAX_STEP_S, AwakeClock
from walrusmq.segments.leader.queued_batches import QueuedBatch
from walrusmq.segments.leader.transaction_admission import Origin

STORED, NOT_LEADER, TIMED_OUT = ErrorCode.NONE, ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.REQUEST_TIMED_OUT
OTHER_TOPIC_ID = b"other".ljust(16)


class Asked(NamedTuple):
    """A request that a leader has got."""

    node_id: int
    request: Any
    timeout_ms: float
    at_s: float

    @property
    def parts(self) -> list[Any]:
        return self.request.partitions

    @property
    def sequences(self) -> list[int]:
        batches = (each.records for part in self.parts for each in part.batches if len(each.records) >= HEADER_BYTES)
        return [int(batch.records[0].value or b"") for each in batches for batch in decode_batches(each)]


class Stage:
    """Node 1 leads everything at first. `move` moves the three partitions of TOPIC_ID, but not the other topic."""

    def __init__(self) -> None:
        self.asked: list[Asked] = []
        self.unanswered: deque[asyncio.Future[Any]] = deque()
        self._was_asked = asyncio.Event()
        self.outcomes: list[Any] = []
        """Each forwarded batch's outcome, or None."""
        self.after_outcome: Callable[[], object] = lambda: None
        self.segment = SimpleNamespace(leader=1, leader_epoch=0)
        self.other_segment = SimpleNamespace(leader=1, leader_epoch=0)
        self.has_leader, self.is_failing_over = True, False

        topics = {
            TOPIC_ID: SimpleNamespace(partitions=[SimpleNamespace(open=self.segment)] * 3),
            OTHER_TOPIC_ID: SimpleNamespace(partitions=[SimpleNamespace(open=self.other_segment)]),
        }
        self.image: Any = SimpleNamespace(topics=topics, applied_index=1, has_leader=self._has_leader)

        self.awake = AwakeClock(asyncio.get_running_loop().time, MAX_STEP_S)
        self.earlier = Mock(stop=AsyncMock())
        self.forwarder = BatchForwarder(self.image, self._ask, self.earlier, self._is_failing_over, self.awake)

    def _has_leader(self, partition: Any) -> bool:
        return partition.open is self.other_segment or self.has_leader

    def _is_failing_over(self, partition: Any) -> bool:
        return partition.open is self.segment and self.is_failing_over

    def _ask(self, node_id: int, request: Any, timeout_ms: float) -> asyncio.Future[Any]:
        loop = asyncio.get_running_loop()
        self.asked.append(Asked(node_id, request, timeout_ms, loop.time()))
        self.unanswered.append(loop.create_future())
        self._was_asked.set()
        return self.unanswered[-1]

    async def next_request(self) -> None:
        """Wait until there is a request to answer."""
        while not self.unanswered:
            self._was_asked.clear()
            await self._was_asked.wait()

    @property
    def requests(self) -> list[list[int]]:
        """The partitions of each request."""
        return [[part.partition for part in asked.parts] for asked in self.asked]

    @property
    def sent(self) -> list[list[int]]:
        """The sequence numbers in each request."""
        return [asked.sequences for asked in self.asked]

    @property
    def got(self) -> dict[int, list[int]]:
        """The sequence numbers that each node has got."""
        return {
            node_id: [each for asked in self.asked if asked.node_id == node_id for each in asked.sequences]
            for node_id in (1, 2)
        }

    @property
    def codes(self) -> list[int | None]:
        return [each and (each.code if isinstance(each, KafkaError) else STORED) for each in self.outcomes]

    @property
    def is_idle(self) -> bool:
        """Whether the forwarder keeps nothing of any batch or request."""
        forwarder = self.forwarder
        loads = (each.requests or each.size_bytes or each.queues or each.unsent for each in forwarder._loads.values())
        return not (forwarder.held_bytes or forwarder.forwarded or forwarder._queues or any(loads))

    async def settle(self) -> None:
        for _ in range(5):
            await asyncio.sleep(0)

    async def send(self, *sequences: int, **how: Any) -> None:
        """Each batch comes in a loop iteration of its own. ``how`` goes to `forward`."""
        for each in sequences:
            self.forward(each, **how)
            await self.settle()

    def forward(
        self, sequence: int, partition: int = 0, sender: int = 1, *, topic_id: bytes = TOPIC_ID, **how: Any
    ) -> QueuedBatch:
        """``how`` goes to `new_batch`."""
        batch = self.new_batch(sequence, sender, **how)
        self.forwarder.forward((topic_id, partition), batch)
        return batch

    def new_batch(
        self,
        sequence: int,
        sender: int = 1,
        *,
        producer: tuple[int, int] | None = (7, 0),
        origin: Origin | None = None,
        padding_bytes: int = 0,
    ) -> QueuedBatch:
        """A batch whose value is its sequence number. ``producer`` is the id and epoch of an idempotent producer."""
        place = len(self.outcomes)
        self.outcomes.append(None)

        def done(outcome: Any) -> None:
            assert self.outcomes[place] is None
            self.outcomes[place] = outcome
            self.after_outcome()

        writer = NO_PRODUCER if producer is None else Producer(*producer, sequence)
        batch = batch_of(b"%d" % sequence, key=bytes(padding_bytes), producer=writer)
        return QueuedBatch(memoryview(batch), done, sender, origin)

    async def answer(self, *codes: ErrorCode, place: int = 0) -> None:
        """Answer one request, with a code for each of its batches."""
        await self.respond(response_with(*codes), place)

    async def respond(self, response: HandOverBatchesResponse, place: int = 0) -> None:
        self.unanswered[place].set_result(response)
        del self.unanswered[place]
        await self.settle()

    async def fail(self, error: Exception) -> None:
        self.unanswered.popleft().set_exception(error)
        await self.settle()

    def move(self, leader: int = 2) -> None:
        self.segment.leader = leader
        self.segment.leader_epoch += 1


def response_with(*codes: ErrorCode) -> HandOverBatchesResponse:
    return HandOverBatchesResponse(outcomes=[BatchOutcome(error_code=code) for code in codes])


async def with_two_in_flight() -> Stage:
    """Node 1 has stored batch 0, and hasn't answered the requests with 1 and 2."""
    stage = Stage()
    await stage.send(0, 1)
    assert stage.got[1] == [0], "a leader gets one request at first"
    await stage.answer(STORED)
    await stage.send(2)
    assert (stage.got[1], len(stage.unanswered)) == ([0, 1, 2], 2)
    return stage
