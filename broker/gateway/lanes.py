"""Takes each batch to its partition's leader, pipelined and in order.

A connection has a *lane* for each partition. Three rules keep a lane in order while leaders change:

- All its batches in flight are on one link. Those for the next leader wait until the last leader has answered.
- A new leader gets one batch at first. It may not know yet that it leads, refuse that one, and then take the next.
- A batch is sent again only if its node said that it wrote nothing, and has stored no later batch.

So the gateway never duplicates a record. If a node dies with batches in flight, the client decides whether to retry.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from struct import Struct
from typing import Any, NamedTuple

from walrusmq.broker.gateway.link import Link, NoResponse, format_of, header
from walrusmq.broker.gateway.upstreams import MOVED, RETRY_PAUSES_S, Links
from walrusmq.broker.handlers.context import Context, Services
from walrusmq.broker.handlers.fetch_sessions import PartitionKey, TopicKey
from walrusmq.broker.handlers.produce import FIRST_VERSION_WITH_IDS, last_of_each
from walrusmq.broker.server.handling import CLOSE_CONNECTION, NO_RESPONSE, PRODUCE_KEY
from walrusmq.broker.server.request_memory import RequestMemory
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.produce import (
    LeaderIdAndEpoch,
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)
from walrusmq.runtime.time_slicer import Steps
from walrusmq.runtime.waits import Deferred
from walrusmq.segments.log.producers import REFUSAL_MS, is_behind

#: A longer request is forwarded in pieces of this many batches, so that no piece holds the event loop.
MAX_BATCHES_PER_REQUEST = 64
#: A connection with more lanes forgets each one as soon as it is idle.
MAX_KEPT_LANES = 256
#: What a batch takes in memory besides its records.
BATCH_OVERHEAD_BYTES = 500
#: The errors for batches whose node is down: certainly not written, and perhaps written.
NOT_WRITTEN = ErrorCode.NOT_LEADER_OR_FOLLOWER
PERHAPS_WRITTEN = ErrorCode.REQUEST_TIMED_OUT
#: A node's errors for a batch that a failover may keep or drop.
UNKNOWN_OUTCOMES = frozenset({PERHAPS_WRITTEN, ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND})
#: How often a lane looks for its partition's new leader during a failover.
FAILOVER_POLL_S = 0.02

_INT32 = Struct(">i")
_NO_HINT = LeaderIdAndEpoch()
#: Producer id, epoch and base sequence in the header of a batch.
_PRODUCER = Struct(">43xqhi")


@dataclass(slots=True, eq=False)
class _Request:
    """A client's request, until each of its batches has an outcome."""

    number: int
    message: ProduceRequest
    context: Context
    topics: list[TopicProduceResponse]
    answer: Deferred
    unfinished: int = 1
    """The number of batches without an outcome, plus one while they are being queued."""
    size_bytes: int = 0

    def outcomes_for(self, topic: TopicProduceData) -> list[Any]:
        """Add a topic to the response, with an empty slot for each of its batches."""
        outcomes: list[Any] = [None] * len(topic.partition_data)
        if outcomes:
            self.topics.append(
                TopicProduceResponse(name=topic.name, topic_id=topic.topic_id, partition_responses=outcomes)
            )
        return outcomes


@dataclass(slots=True, eq=False)
class _Batch:
    request: _Request
    lane: _Lane
    data: PartitionProduceData
    outcomes: list[Any]
    place: int
    """Where its outcome goes in ``outcomes``, which is a part of the response."""
    tries: int = 0

    @property
    def producer(self) -> tuple[int, int, int]:
        """Producer id, epoch and base sequence; -1 without idempotence."""
        records = self.data.records or b""
        return _PRODUCER.unpack_from(records) if len(records) >= _PRODUCER.size else (-1, -1, -1)


class _Gap(NamedTuple):
    """An idempotent batch that failed in the gateway, and that its producer will send again."""

    producer_id: int
    epoch: int
    sequence: int
    until_s: float


@dataclass(slots=True, eq=False)
class _Lane:
    """One connection's batches for one partition."""

    topic: TopicKey
    index: int
    waiting: deque[_Batch] = field(default_factory=deque)
    refused: list[_Batch] = field(default_factory=list)
    """Batches that went to a non-leader. They are resent first, once nothing is in flight."""
    in_flight: int = 0
    link: Link | None = None
    leader_epoch: int = -1
    is_confirmed: bool = False
    """Whether the node on that link has stored a batch in that epoch."""
    gap: _Gap | None = None
    awaits_leader: bool = False


class Lanes:
    """The Produce requests of one client connection."""

    def __init__(self, links: Links, node: Services, memory: RequestMemory) -> None:
        self._links = links
        self._node = node
        self._memory = memory
        self._lanes: dict[PartitionKey, _Lane] = {}
        self._taken = 0
        self._unfinished = 0
        self._when_empty: Callable[[], None] | None = None

    def when_empty(self, callback: Callable[[], None]) -> None:
        """Call back once every batch has an outcome. A producer with acks=0 leaves without waiting for that."""
        if self._unfinished:
            self._when_empty = callback
        else:
            callback()

    def take(self, message: ProduceRequest, context: Context) -> Steps[Deferred]:
        """Put a request's batches into their lanes, and send those that are ready."""
        self._taken += 1
        self._unfinished += 1
        request = _Request(self._taken, message, context, [], Deferred())
        lanes = []
        for topic in (yield from last_of_each(message.topic_data)):
            key = topic.topic_id if context.api_version >= FIRST_VERSION_WITH_IDS else topic.name
            outcomes = request.outcomes_for(topic)
            for place, data in enumerate(topic.partition_data):
                lane = self._lanes.get((key, data.index))
                if lane is None:
                    lane = self._lanes[key, data.index] = _Lane(key, data.index)
                lane.waiting.append(_Batch(request, lane, data, outcomes, place))
                size = len(data.records or b"") + BATCH_OVERHEAD_BYTES
                request.unfinished += 1
                request.size_bytes += size
                self._memory.kept_bytes += size
                lanes.append(lane)
                if len(lanes) == MAX_BATCHES_PER_REQUEST:
                    self._advance(lanes)
                    lanes.clear()
                    yield
            yield
        self._advance(lanes)
        self._count_down(request)
        return request.answer

    def relay(self, frame: bytes, message: ProduceRequest, context: Context) -> Deferred | None:
        """Send a request as it is, if it has one batch and its lane is clear."""
        if not message.acks or len(message.topic_data) != 1 or len(message.topic_data[0].partition_data) != 1:
            return None
        topic = message.topic_data[0]
        lane = self._lanes.get((topic.name or topic.topic_id, topic.partition_data[0].index))
        if lane is None or lane.waiting or lane.refused or lane.gap or not (link := self._link_for_next(lane)):
            return None
        self._taken += 1
        self._unfinished += 1
        lane.in_flight += 1
        request = _Request(self._taken, message, context, [], Deferred(), 1, len(frame) + BATCH_OVERHEAD_BYTES)
        self._memory.kept_bytes += request.size_bytes
        link.send([frame], partial(self._relayed, request, lane))
        return request.answer

    def _relayed(self, request: _Request, lane: _Lane, frame: memoryview | NoResponse) -> None:
        """Relay a plain success. Anything else is treated like the answer to any other request."""
        if lane.is_confirmed and not (lane.waiting or lane.refused or isinstance(frame, NoResponse)):
            form = format_of(PRODUCE_KEY, request.context.api_version)
            outcome = form.response.decode(frame, form.body_at)[0].responses[0].partition_responses[0]
            if not outcome.error_code and outcome.current_leader.leader_id < 0:
                lane.in_flight -= 1
                self._finish(request, _INT32.pack(len(frame)) + frame)
                return
        (topic,) = request.message.topic_data
        self._answered([_Batch(request, lane, topic.partition_data[0], request.outcomes_for(topic), 0)], frame)

    def _advance(self, lanes: Iterable[_Lane]) -> None:
        """Send the ready batches in these lanes. Batches that came in one request and have one leader stay together."""
        together: dict[tuple[int, Link], list[_Batch]] = {}
        for lane in lanes:
            while lane.waiting and not lane.refused and (link := self._link_for_next(lane)):
                batch = lane.waiting.popleft()
                lane.in_flight += 1
                together.setdefault((batch.request.number, link), []).append(batch)
            is_unwanted = lane.link is None or len(self._lanes) > MAX_KEPT_LANES
            is_idle = is_unwanted and not (lane.in_flight or lane.waiting or lane.refused or lane.gap)
            if is_idle and self._lanes.get((lane.topic, lane.index)) is lane:
                del self._lanes[lane.topic, lane.index]
        for key in sorted(together, key=lambda each: each[0]) if len(together) > 1 else together:
            self._send(key[1], together[key])

    def _link_for_next(self, lane: _Lane) -> Link | None:
        """Refuse the waiting batches that can't be stored. Returns the link for the next one, if it may go now."""
        segment = self._links.upstreams.open_segment(lane.topic, lane.index)
        if segment is None:
            while lane.waiting:
                self._refuse(lane.waiting.popleft(), self._node.led.why_not_led(lane.topic, lane.index).code, None)
            return None
        while lane.gap is not None and self._is_behind_gap(lane.waiting[0], lane.gap):
            self._refuse(lane.waiting.popleft(), NOT_WRITTEN, "an earlier batch of this producer failed")
            if not lane.waiting:
                return None
        if (lane.link is None or lane.link.failure is not None) and self._waits_for_failover(lane):
            return None
        link = self._links.to(segment.leader)
        if link is lane.link and segment.leader_epoch == lane.leader_epoch:
            return link if lane.is_confirmed or not lane.in_flight else None
        if lane.in_flight:
            return None
        lane.link, lane.leader_epoch, lane.is_confirmed = link, segment.leader_epoch, False
        return link

    def _waits_for_failover(self, lane: _Lane) -> bool:
        """An error would make the client back off for longer than a failover takes."""
        if not lane.awaits_leader and self._links.upstreams.is_failing_over(lane.topic, lane.index):
            lane.awaits_leader = True
            asyncio.get_running_loop().call_later(FAILOVER_POLL_S, self._look_for_leader, lane)
        return lane.awaits_leader

    def _look_for_leader(self, lane: _Lane) -> None:
        lane.awaits_leader = False
        self._node.slicer.schedule(partial(self._advance, [lane]))

    def _is_behind_gap(self, batch: _Batch, gap: _Gap) -> bool:
        """Whether the batch would overtake one that failed. If not, the gap is forgotten.

        A direct connection would break and drop such batches. Through the gateway, they would reach the node once it is
        back.
        """
        producer_id, epoch, sequence = batch.producer
        is_same = (producer_id, epoch) == (gap.producer_id, gap.epoch)
        if is_same and is_behind(sequence, gap.sequence) and self._node.clock.monotonic() < gap.until_s:
            return True
        batch.lane.gap = None
        return False

    def _send(self, link: Link, batches: list[_Batch]) -> None:
        request = batches[0].request
        topics: dict[TopicKey, TopicProduceData] = {}
        for batch in batches:
            key = batch.lane.topic
            if key not in topics:
                topics[key] = TopicProduceData(name=key) if isinstance(key, str) else TopicProduceData(topic_id=key)
            topics[key].partition_data.append(batch.data)
        message = ProduceRequest(
            transactional_id=request.message.transactional_id,
            acks=request.message.acks or 1,  # we need a response to learn that the leader has moved
            timeout_ms=request.message.timeout_ms,
            topic_data=list(topics.values()),
        )
        version = request.context.api_version
        parts = [header(PRODUCE_KEY, version, request.context.client_id)]
        format_of(PRODUCE_KEY, version).request.encode_parts(message, parts)
        link.send(parts, partial(self._answered, batches))

    def _answered(self, batches: list[_Batch], frame: memoryview | NoResponse) -> None:
        if isinstance(frame, NoResponse):
            for batch in batches:
                self._give_up_refused(batch.lane)
                self._leave_gap(batch)
                self._refuse(batch, PERHAPS_WRITTEN if frame.was_sent else NOT_WRITTEN, frame.reason)
        else:
            form = format_of(PRODUCE_KEY, batches[0].request.context.api_version)
            outcomes = {
                (topic.name or topic.topic_id, outcome.index): outcome
                for topic in form.response.decode(frame, form.body_at)[0].responses
                for outcome in topic.partition_responses
            }
            for batch in batches:
                self._judge(batch, outcomes[batch.lane.topic, batch.lane.index])
        for batch in batches:
            lane = batch.lane
            lane.in_flight -= 1
            if lane.refused and not lane.in_flight:
                self._retry_later(lane)
        self._advance([batch.lane for batch in batches])

    def _judge(self, batch: _Batch, outcome: PartitionProduceResponse) -> None:
        lane = batch.lane
        outcome.current_leader = _NO_HINT
        batch.outcomes[batch.place] = outcome
        if outcome.error_code:
            is_consequence = lane.refused and outcome.error_code == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
            if is_consequence:
                outcome.error_code = NOT_WRITTEN
            if outcome.error_code in MOVED:
                lane.refused.append(batch)
                return
        lane.is_confirmed = not outcome.error_code
        if lane.refused:
            self._give_up_refused(lane)
        if outcome.error_code in UNKNOWN_OUTCOMES:
            self._leave_gap(batch)
        self._count_down(batch.request)

    def _retry_later(self, lane: _Lane) -> None:
        lane.is_confirmed = False
        first = lane.refused[0]
        if first.tries < len(RETRY_PAUSES_S):
            asyncio.get_running_loop().call_later(RETRY_PAUSES_S[first.tries], self._retry, lane)
            first.tries += 1
            return
        self._give_up_refused(lane)
        while lane.waiting:  # each would take as long, and hold up the answers for other partitions
            self._refuse(lane.waiting.popleft(), NOT_WRITTEN, "no node takes records for this partition now")

    def _retry(self, lane: _Lane) -> None:
        self._links.upstreams.retries += len(lane.refused)
        lane.waiting.extendleft(reversed(lane.refused))
        lane.refused.clear()
        self._node.slicer.schedule(partial(self._advance, [lane]))

    def _give_up_refused(self, lane: _Lane) -> None:
        """Pass the node's errors on to the client."""
        refused, lane.refused = lane.refused, []
        for batch in refused:
            self._leave_gap(batch)
            self._count_down(batch.request)

    def _leave_gap(self, batch: _Batch) -> None:
        producer_id, epoch, sequence = batch.producer
        if producer_id >= 0 and batch.lane.gap is None:
            batch.lane.gap = _Gap(producer_id, epoch, sequence, self._node.clock.monotonic() + REFUSAL_MS / 1000)

    def _refuse(self, batch: _Batch, code: ErrorCode, reason: str | None) -> None:
        batch.outcomes[batch.place] = PartitionProduceResponse(
            index=batch.lane.index, error_code=code, base_offset=-1, error_message=reason
        )
        self._count_down(batch.request)

    def _count_down(self, request: _Request) -> None:
        """Respond once every batch has an outcome."""
        request.unfinished -= 1
        if not request.unfinished:
            response = ProduceResponse(responses=request.topics)
            self._finish(request, response if request.message.acks else _without_acks(response))

    def _finish(self, request: _Request, answer: object) -> None:
        was_short = self._memory.is_short
        self._memory.kept_bytes -= request.size_bytes
        if was_short:
            self._memory.resume()
        self._unfinished -= 1
        request.answer.resolve(answer)
        if self._when_empty is not None and not self._unfinished:
            callback, self._when_empty = self._when_empty, None
            callback()


def _without_acks(response: ProduceResponse) -> object:
    """Kafka reports an error with acks=0 by closing the connection. So does the gateway, unless a node is down."""
    codes = {outcome.error_code for topic in response.responses for outcome in topic.partition_responses}
    return CLOSE_CONNECTION if codes - {ErrorCode.NONE, NOT_WRITTEN, *UNKNOWN_OUTCOMES} else NO_RESPONSE
