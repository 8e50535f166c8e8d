"""Produce: append batches to partitions, and answer once they are as durable as requested.

A request has one batch for each partition, and each batch has an outcome of its own:

- If this node leads the partition, the batch is appended at once, or queued, for example during a rollover. It is
  acknowledged once all followers have it and it is synced as its topic requires.
- If another node leads it, the batch is forwarded there or refused. ``forwarding/stale_clients.py`` decides which.

The response goes out when every batch has its outcome, or when the request times out (`PendingProduce`). With acks=0
there is no response, and an error closes the connection. A connection's batches reach a partition in the order sent.

A *placed* batch names its own offsets (see `PLACED`). Its sender needs the right ALTER on the topic, and so does
``walrusmq copy`` for any batch to a mirror.

The dispatcher calls `produce`, or `produce_in_slices` for a long request. After `produce`, it calls
`produce_fast_path_of`, so that further single-batch requests for the same topic skip decoding and this module.

Versions 3 to 13 are served. Version 7 adds zstd (KIP-110), 10 the address of a new leader (KIP-951), 12 joins the
partition to its transaction (KIP-890), and 13 names topics by id (KIP-516).
"""

from collections.abc import Coroutine
from functools import partial
from itertools import islice
from typing import Any

from walrusmq.broker.forwarding.batch_forwarder import BATCH_OVERHEAD_BYTES
from walrusmq.broker.forwarding.stale_clients import (
    FIRST_PRODUCE_WITH_LEADERS,
    count_forwarded,
    is_batch_redirected,
    is_idempotent,
    may_forward,
)
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import ALTER, TOPIC, WRITE, each_topic, on_transactional_id
from walrusmq.broker.handlers.records.dropped_records import records_in, report_dropped
from walrusmq.broker.handlers.records.produce_fast_path import ProduceFastPath, longest_wait_s, origin_of
from walrusmq.broker.handlers.records.produce_responses import add_leader_hints, fail, finish_response, refuse_unread
from walrusmq.broker.metadata.image import TopicKey
from walrusmq.broker.server.client_activity import Writing
from walrusmq.broker.server.handling import (
    CLOSE_CONNECTION,
    NO_RESPONSE,
    Route,
    Unanswered,
    fast_path,
    handles,
    handles_long,
)
from walrusmq.broker.server.refused_batches import error_behind, note_refusal
from walrusmq.protocol.errors import (
    ErrorCode,
    InvalidTopic,
    KafkaError,
    UnsupportedCompressionType,
)
from walrusmq.protocol.messages.produce import (
    BatchIndexAndErrorMessage,
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)
from walrusmq.protocol.mirrors import COPY_CLIENT_ID, Mirror
from walrusmq.protocol.records.compression import Codec
from walrusmq.protocol.records.header import codec_in, is_placed, parse_header
from walrusmq.protocol.records.legacy import NotOneBatch
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.runtime.timing.waits import Deferred
from walrusmq.segments.leader.partition import DIRECT, Partition
from walrusmq.segments.leader.preparation import RecordsRefused
from walrusmq.segments.leader.queued_batches import QueuedBatch
from walrusmq.segments.leader.transaction_admission import PLACER, Origin
from walrusmq.segments.leader.validation import Appended

#: From this version on topics have ids and no names (KIP-516).
FIRST_VERSION_WITH_IDS = 13
#: zstd in requests before this version is refused (KIP-110).
FIRST_VERSION_WITH_ZSTD = 7
LEGAL_ACKS = (-1, 0, 1)
#: Requests with a longer transactional id are decoded each time, which keeps the prefixes small.
MAX_CACHED_ID_LENGTH = 256
#: The limit on record errors per response. A small request can have millions of them.
MAX_RECORD_ERRORS = 100

type ProduceOutcome = ProduceResponse | Unanswered | Deferred
"""A response, or `Unanswered` for acks=0. While batches are still waiting, it is a `Deferred` of one of those."""


@handles(ProduceRequest, needs=(on_transactional_id(WRITE), each_topic(WRITE)))
def produce(request: ProduceRequest, context: Context) -> ProduceOutcome | Coroutine[Any, Any, ProduceOutcome]:
    """Append each batch whose partition this node leads. The others are forwarded, or get an error."""
    led = context.node.led
    if led.batch_forwarder.forwarded and led.must_wait(context.connection.sender):
        copy_batches(request)  # the batches must wait, so that they don't overtake earlier, forwarded ones
        return produce_in_slices(request, context)
    response = PendingProduce(request, context)
    for _ in append_each(request, response, context):
        pass
    return response.outcome(request.timeout_ms)


@handles_long(ProduceRequest)
async def produce_in_slices(request: ProduceRequest, context: Context) -> ProduceOutcome:
    """Wait for forwarded batches if need be, and append in slices: each new partition needs a folder and two files."""
    led = context.node.led
    sender = context.connection.sender
    if led.must_wait(sender):
        await led.batch_forwarder.forwarded[sender].settled.wait()
    response = PendingProduce(request, context)
    await context.slicer.run(append_each(request, response, context))
    return response.outcome(request.timeout_ms)


def copy_batches(request: ProduceRequest) -> None:
    """Take the batches out of the receive buffer, which the next read overwrites."""
    for topic in request.topic_data:
        for data in topic.partition_data:
            if data.records is not None:
                data.records = memoryview(bytearray(data.records))


def append_each(request: ProduceRequest, answer: PendingProduce, context: Context) -> Steps[None]:
    """Append the batches one by one, and put immediate refusals into the response."""
    topics = request.topic_data
    if len(topics) > 1 or (topics and len(topics[0].partition_data) > 1):
        topics = yield from last_of_each(topics)

    has_ids = context.api_version >= FIRST_VERSION_WITH_IDS
    has_legal_acks = request.acks in LEGAL_ACKS
    led = context.node.led
    forwarded = led.batch_forwarder.forwarded
    activity = context.connection.activity
    refused = context.connection.refused_batches

    for topic in topics:
        if not topic.partition_data:
            continue
        key = topic.topic_id if has_ids else topic.name
        if key in activity.writes:
            activity.only_topic = None
        else:
            _note_first_write(request, topic, context)

        if has_ids:
            partitions = led.by_id.get(topic.topic_id)
            answered = TopicProduceResponse(topic_id=topic.topic_id)
        else:
            partitions = led.by_name.get(topic.name)
            answered = TopicProduceResponse(name=topic.name)
        answer.response.responses.append(answered)

        for data in topic.partition_data:
            part = PartitionProduceResponse(index=data.index)
            answered.partition_responses.append(part)
            partition = partitions.get(data.index) if partitions is not None else None
            if partition is None:
                partition = led.get(key, data.index)
            if not request.acks:
                answer.unreported.append((topic.name or topic.topic_id, part, records_in(data.records)))

            if not has_legal_acks:
                refuse_unread(part, ErrorCode.INVALID_REQUIRED_ACKS)
            elif refused and (code := error_behind(refused, key, data.index, data.records)):
                refuse_unread(part, code)
            elif partition is None:
                answer.forward_or_refuse(key, data, part)
            elif forwarded and answer.has_forwarded(partition):  # this node became its leader between two slices
                answer.forward(partition.topic_id, data, part)
            else:
                batch = data.records
                try:
                    if batch is None or context.api_version < FIRST_VERSION_WITH_ZSTD or partition.intake is not DIRECT:
                        batch = check_request_rules(batch, partition.topic, context)
                    answer.append(partition, batch, part)
                except KafkaError as error:
                    fail(part, error, partition.log_start_offset)

            if part.error_code:
                note_refusal(refused, key, data.index, data.records, part.error_code)
            yield


def _note_first_write(request: ProduceRequest, topic: TopicProduceData, context: Context) -> None:
    has_ids = context.api_version >= FIRST_VERSION_WITH_IDS
    activity = context.connection.activity
    if (known := context.node.image.topic(topic.topic_id if has_ids else topic.name)) is None:
        return

    batch = topic.partition_data[0].records
    is_only = not activity.writes and len(topic.partition_data) == 1 and records_in(batch) == 1
    activity.only_topic = known.name if is_only else None

    writing = Writing(request.acks, is_idempotent(batch), request.transactional_id is not None)
    activity.note_write(known.id if has_ids else known.name, writing)


@fast_path(ProduceRequest)
def produce_fast_path_of(
    request: ProduceRequest, frame: memoryview, context: Context, route: Route
) -> ProduceFastPath | None:
    """Return the fast path for requests with the same prefix. It is created when the second such request arrives.

    None for a request that is decoded each time.
    """
    version = context.api_version
    if len(request.topic_data) != 1 or version < FIRST_VERSION_WITH_ZSTD or request.acks not in LEGAL_ACKS:
        return None
    if context.client_id == COPY_CLIENT_ID:  # its batches need a check of rights
        return None
    topic = request.topic_data[0]
    if len(topic.partition_data) != 1 or len(request.transactional_id or "") > MAX_CACHED_ID_LENGTH:
        return None
    led = context.node.led
    data = topic.partition_data[0]
    if data.records is None or not (topic.name in led.by_name or topic.topic_id in led.by_id):
        return None

    kinds = context.produce_fast_paths
    kind = topic.name or topic.topic_id, request.acks, request.timeout_ms, request.transactional_id
    if kind not in kinds:
        kinds[kind] = None
        return None

    fast_path = kinds[kind]
    if not isinstance(fast_path, ProduceFastPath):
        fast_path = kinds[kind] = ProduceFastPath(request, context, route)
    return fast_path if fast_path.remember(frame, data.records) else None


class PendingProduce:
    """The answer to one request. It is complete once each batch is acknowledged or refused."""

    __slots__ = (
        "_acks",
        "_appends",
        "_bucket",
        "_context",
        "_deferred",
        "_has_moved",
        "_origin",
        "_record_error_count",
        "_waits",
        "response",
        "unreported",
    )

    def __init__(self, request: ProduceRequest, context: Context) -> None:
        self.response = ProduceResponse()
        self._acks = request.acks
        self._origin = None if request.transactional_id is None else origin_of(request, context.api_version)
        self._context = context
        self._appends = context.node.appends
        self._waits: dict[int, tuple[PartitionProduceResponse, QueuedBatch | None]] = {}
        """The batches without an outcome, by the ``id()`` of their part of the response. One that is queued or
        forwarded has its `QueuedBatch`. One that is appended, and only waits to be acknowledged, has None."""
        self._record_error_count = 0
        """How many record errors the response has, up to `MAX_RECORD_ERRORS`."""
        self._has_moved = False
        """Whether another node has stored a batch, and the client should go there."""
        self.unreported: list[tuple[TopicKey, PartitionProduceResponse, int]] = []
        """With acks=0: each batch's topic, outcome and number of records."""
        self._deferred: Deferred | None = None
        """Set by `outcome` if any batch waits. Until then more batches may follow, so nothing is answered."""
        self._bucket = 0
        """Where the node's `Deadlines` hold this request's timeout, or 0 if it has none."""

    def append(self, partition: Partition, batch: memoryview, part: PartitionProduceResponse) -> None:
        """Append the batch, and record the outcome in ``part``. Raises a KafkaError if it is refused immediately."""
        size = len(batch)
        origin, unused = self._origin, 0
        if is_placed(batch) or (partition.is_mirror and self._context.client_id == COPY_CLIENT_ID):
            origin, unused = self._admit_copied(partition.topic, batch)

        done = partial(self._dequeued, partition, size, unused, part)
        appended = self._appends.append(partition, batch, done, self._context.connection.sender, origin)
        if isinstance(appended, QueuedBatch):
            self._waits[id(part)] = part, appended
        else:
            self._appended(partition, appended, size, unused, part)

    def _admit_copied(self, topic: str, batch: memoryview) -> tuple[Origin, int]:
        """Check the right to place a batch or feed a mirror. Returns its origin, and its offsets without records."""
        self._context.access.require(ALTER, TOPIC, topic)
        if not is_placed(batch):
            return PLACER, 0

        header = parse_header(batch)
        return PLACER, header.last_offset_delta + 1 - header.record_count

    def has_forwarded(self, partition: Partition) -> bool:
        """Whether an earlier batch of this connection is still on its way to the partition."""
        forwarded = self._context.node.led.batch_forwarder.forwarded.get(self._context.connection.sender)
        return forwarded is not None and (partition.topic_id, partition.index) in forwarded.counts

    def forward_or_refuse(self, topic: TopicKey, data: PartitionProduceData, part: PartitionProduceResponse) -> None:
        """Handle a batch whose partition this node doesn't lead."""
        context = self._context
        led = self._context.node.led
        known = context.node.image.topic(topic)
        if known is not None and 0 <= data.index < len(known.partitions):
            if context.is_gateway or (
                may_forward(context, topic, data.index) and not is_batch_redirected(context, data.records)
            ):
                self.forward(known.id, data, part)
                return
            led.earlier.remember(known.id, data.index, data.records)
        refuse_unread(part, led.why_not_led(topic, data.index).code)

    def forward(self, topic_id: bytes, data: PartitionProduceData, part: PartitionProduceResponse) -> None:
        """Send the batch to its leader. The batch counts towards its connection's memory until the leader answers."""
        node = self._context.node
        connection = self._context.connection
        topic = node.image.topics[topic_id].name
        try:
            batch = memoryview(bytes(check_request_rules(data.records, topic, self._context)))
            origin, unused = self._origin, 0
            is_copy = self._context.client_id == COPY_CLIENT_ID
            if is_placed(batch) or (is_copy and Mirror.of(node.image.topics[topic_id].configs)):
                origin, unused = self._admit_copied(topic, batch)
        except KafkaError as refused:
            fail(part, refused, -1)
            return

        done = partial(self._forwarded, topic_id, batch, unused, part)
        queued = QueuedBatch(batch, done, connection.sender, origin)
        connection.memory.kept_bytes += len(batch) + BATCH_OVERHEAD_BYTES
        node.metrics.forwarded["Produce",] += 1
        self._waits[id(part)] = part, queued
        node.led.batch_forwarder.forward((topic_id, data.index), queued)

    def _forwarded(
        self,
        topic_id: bytes,
        batch: memoryview,
        unused: int,
        part: PartitionProduceResponse,
        outcome: Appended | KafkaError,
    ) -> None:
        """Handle the outcome of a forwarded batch."""
        memory = self._context.connection.memory
        topic = self._context.node.image.topics.get(topic_id)
        size = len(batch)
        was_short = memory.is_short
        memory.kept_bytes -= size + BATCH_OVERHEAD_BYTES
        if was_short:
            memory.resume()

        log_start_offset = -1 if topic is None else topic.partitions[part.index].log_start_offset
        if not self._end_wait(topic_id, part, outcome):
            part = PartitionProduceResponse()
        if isinstance(outcome, KafkaError):
            self._report_refusal(part, outcome, log_start_offset)
        else:
            self._record_offsets(outcome, size, unused, part, log_start_offset)
            if not self._context.is_gateway:
                self._has_moved |= count_forwarded(self._context, size) or is_idempotent(batch)
        self._finish_if_done()

    def outcome(self, timeout_ms: int) -> ProduceOutcome:
        """Return the handler's result: the response, `Unanswered` for acks=0, or a `Deferred` of either.

        Even with acks=0, the request stays pending while a batch is queued or being forwarded. Otherwise nothing would
        hold back a producer that never waits.
        """
        if not self._waits:
            return self._finish_response()

        self._deferred = deferred = Deferred()
        if self._acks == 0:
            if any(waiting for _, waiting in self._waits.values()):
                return deferred
            deferred.when_done(self._close_after_error)
            return NO_RESPONSE

        node = self._context.node
        ends_s = node.clock.monotonic() + longest_wait_s(timeout_ms)
        self._bucket = node.deadlines.add(self, ends_s, self._time_out)
        return deferred

    def _dequeued(
        self,
        partition: Partition,
        size: int,
        unused: int,
        part: PartitionProduceResponse,
        outcome: Appended | KafkaError,
    ) -> None:
        """Handle the outcome of a queued batch."""
        if not self._end_wait(partition.topic_id, part, outcome):
            part = PartitionProduceResponse()  # the request has timed out, and only the metrics need to know
        if isinstance(outcome, KafkaError):
            self._report_refusal(part, outcome, partition.log_start_offset)
        else:
            self._appended(partition, outcome, size, unused, part)
            self._has_moved |= partition.is_gone and count_forwarded(self._context, size)
            if self._acks == 0:
                self._stop_waiting_for_syncs()
        self._finish_if_done()

    def _end_wait(self, topic_id: bytes, part: PartitionProduceResponse, outcome: Appended | KafkaError) -> bool:
        """A queued or forwarded batch has its outcome. False if its request has already timed out."""
        _, queued = self._waits.pop(id(part), (None, None))
        context = self._context
        if queued is not None and isinstance(outcome, KafkaError) and (topic := context.node.image.topic(topic_id)):
            key = topic_id if context.api_version >= FIRST_VERSION_WITH_IDS else topic.name
            note_refusal(context.connection.refused_batches, key, part.index, queued.batch, outcome.code)
        return queued is not None

    def _stop_waiting_for_syncs(self) -> None:
        """With acks=0, continue with the connection's next request once no batch is queued."""
        queued = self._deferred
        if queued is not None and self._waits and not any(waiting for _, waiting in self._waits.values()):
            self._deferred = Deferred()
            self._deferred.when_done(self._close_after_error)
            queued.resolve(NO_RESPONSE)

    def _appended(
        self, partition: Partition, appended: Appended, size: int, unused: int, part: PartitionProduceResponse
    ) -> None:
        self._record_offsets(appended, size, unused, part, partition.log_start_offset)
        if not (appended.acknowledged or (self._acks == 1 and self._context.node.settings.answers_acks_1_alone)):
            self._waits[id(part)] = part, None
            partition.when_acknowledged(appended.end_offset, partial(self._acknowledged, partition, part))

    def _record_offsets(
        self, appended: Appended, size: int, unused: int, part: PartitionProduceResponse, log_start_offset: int
    ) -> None:
        part.base_offset, end_offset, part.log_append_time_ms, _ = appended
        part.log_start_offset = log_start_offset
        metrics = self._context.node.metrics
        metrics.entries_appended += end_offset - part.base_offset - unused
        metrics.bytes_appended += size

    def _acknowledged(self, partition: Partition, part: PartitionProduceResponse, error: KafkaError | None) -> None:
        if self._waits.pop(id(part), None) is not None:
            if error is not None:
                fail(part, error, partition.log_start_offset)
            self._finish_if_done()

    def _report_refusal(self, part: PartitionProduceResponse, error: KafkaError, log_start_offset: int) -> None:
        fail(part, error, log_start_offset)
        if not isinstance(error, RecordsRefused):
            return
        part.record_errors = [
            BatchIndexAndErrorMessage(batch_index=index, batch_index_error_message=text)
            for index, text in islice(error.faults.items(), MAX_RECORD_ERRORS - self._record_error_count)
        ]
        self._record_error_count += len(part.record_errors)

    def _finish_if_done(self) -> None:
        if not self._waits and self._deferred is not None and not self._deferred.is_done:
            if self._bucket:
                self._context.node.deadlines.remove(self, self._bucket)
            self._deferred.resolve(self._finish_response())

    def _finish_response(self) -> ProduceResponse | Unanswered:
        if self._has_moved and self._context.api_version >= FIRST_PRODUCE_WITH_LEADERS:
            add_leader_hints(self.response, self._context)
        for topic, part, count in self.unreported:
            if part.error_code:
                why = part.error_message or ErrorCode(part.error_code).name
                report_dropped(count, topic, part.error_code, why, self._context)
        return finish_response(self.response, self._acks, self._context)

    def _close_after_error(self, outcome: Unanswered) -> None:
        if outcome is CLOSE_CONNECTION:
            self._context.connection.close_in_order(None)

    def _time_out(self) -> None:
        """Withdraw the queued batches. The outcome of the others is unknown."""
        for part, waiting in self._waits.values():
            if waiting is not None:
                waiting.withdraw()
            part.error_code = int(ErrorCode.REQUEST_TIMED_OUT)
            part.base_offset = part.log_append_time_ms = part.log_start_offset = -1
        self._waits.clear()
        assert self._deferred is not None
        self._deferred.resolve(self._finish_response())


def last_of_each(topics: list[TopicProduceData]) -> Steps[list[TopicProduceData]]:
    """Keep only the last batch for each partition, as Kafka does."""
    if len(topics) == 1 and len({data.index for data in topics[0].partition_data}) == len(topics[0].partition_data):
        return topics
    seen: dict[tuple[str, bytes], dict[int, PartitionProduceData]] = {}
    for topic in topics:
        seen.setdefault((topic.name, topic.topic_id), {}).update({data.index: data for data in topic.partition_data})
        yield
    return [
        TopicProduceData(name=name, topic_id=topic_id, partition_data=list(partitions.values()))
        for (name, topic_id), partitions in seen.items()
    ]


def check_request_rules(batch: memoryview | None, topic: str, context: Context) -> memoryview:
    """Refuse what Kafka refuses before it looks at the batch itself."""
    if batch is None:
        raise NotOneBatch("the record batch is null")
    if context.api_version < FIRST_VERSION_WITH_ZSTD and codec_in(batch) == Codec.ZSTD:
        raise UnsupportedCompressionType("zstd needs Produce 7 or later")
    if context.node.led.is_reserved(topic):
        raise InvalidTopic(f"{topic} belongs to the broker: clients can't produce to it")
    return batch
