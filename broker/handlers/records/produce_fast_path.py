"""The fast path for single-batch Produce requests that differ from the previous one only in partition and batch.

Nearly all of librdkafka's requests are like that, with or without keys. If the bytes before the partition's index match
those of a decoded request, they mean the same, and the response differs in only a few numbers. Decoding and encoding
again would take a third of a small request's time. A batch that can't be appended at once is left to the handler.
"""

import struct
from functools import partial
from typing import Any

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.records.dropped_records import records_in, report_dropped
from walrusmq.broker.handlers.records.produce_responses import refusal
from walrusmq.broker.server.handling import HEADER_START_BYTES, NO_RESPONSE, FramedOutcome, Route, Unanswered
from walrusmq.broker.server.refused_batches import note_refusal
from walrusmq.broker.server.response_writer import Slot
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import InvalidTimestamp, KafkaError, RequestTimedOut
from walrusmq.protocol.messages.produce import (
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)
from walrusmq.protocol.schema import schema_of
from walrusmq.segments.leader.partition import DIRECT, Partition
from walrusmq.segments.leader.transaction_admission import NeedsTicket, Origin
from walrusmq.segments.leader.validation import MayNotPlace
from walrusmq.segments.log.producers import EarlierBatchesPending

#: The bytes after the batch in a flexible version: no tagged fields in partition, topic and request.
FLEXIBLE_SUFFIX = b"\0\0\0"
_NO_TAGS = (FLEXIBLE_SUFFIX,)
_unpack_suffix = struct.Struct(f"{len(FLEXIBLE_SUFFIX)}s").unpack_from
SIZE_BYTES = 4
INDEX_BYTES = 4
#: The length of a response's size field and correlation id. In a flexible header, tagged fields follow them.
FRAME_START_BYTES = 8
#: Placeholders that occur nowhere else in a response. They mark where the real values go.
_MARKS = (0x0123_4567_89AB_CDEF, 0x1123_4567_89AB_CDEF, 0x2123_4567_89AB_CDEF)
#: The fields that vary in a response: the partition's index, an error code of 0, and the three marked numbers.
_VARYING = "i2x3q"
#: From this version on, Produce adds its partitions to the transaction (KIP-890).
FIRST_VERSION_THAT_ADDS = 12
#: The longest wait, whatever the client's timeout.
MAX_WAIT_S = 3600.0
#: In Kafka, the timeout covers replication, not the local disk. So a sync gets this long even if the timeout is 0.
MIN_WAIT_S = 1.0
#: How long a deadline may keep a closed connection's objects in memory.
MAX_WATCH_S = 30.0


class ResponseTemplate:
    """Builds the whole frame of a single-partition response in one call, for one API version."""

    __slots__ = ("after", "before", "pack", "size")

    def __init__(self, route: Route, topic: TopicProduceData) -> None:
        base_offset, log_append_time_ms, log_start_offset = _MARKS
        part = PartitionProduceResponse(
            base_offset=base_offset,
            log_append_time_ms=log_append_time_ms,
            log_start_offset=log_start_offset,
        )
        answered = TopicProduceResponse(name=topic.name, topic_id=topic.topic_id, partition_responses=[part])
        encoded = codec(ProduceResponse, route.version).encode(ProduceResponse(responses=[answered]))
        before, _, self.after = encoded.partition(struct.pack(f">{_VARYING}", 0, *_MARKS))
        self.before = route.pack_header(0, 0)[FRAME_START_BYTES:] + before
        form = f">ii{len(self.before)}s{_VARYING}{len(self.after)}s"
        self.pack = struct.Struct(form).pack
        self.size = struct.calcsize(form) - struct.calcsize(">i")


class ProduceFastPath:
    """A connection's recurring request for one topic, with the same transactional id, acks and timeout.

    ``request`` is a decoded example of it, which came with ``context`` on ``route``.
    """

    __slots__ = (
        "_acks",
        "_batch_at",
        "_batch_bytes",
        "_context",
        "_form",
        "_head",
        "_is_watched",
        "_last_size",
        "_led",
        "_led_topics",
        "_metrics",
        "_now_ms",
        "_origin",
        "_prefix",
        "_refused",
        "_sender",
        "_size_at",
        "_suffix_bytes",
        "_timeout_s",
        "_topic",
        "_topic_key",
        "_unpack",
        "_unpacked_bytes",
        "correlation_id",
        "outgoing",
        "route",
    )

    def __init__(self, request: ProduceRequest, context: Context, route: Route) -> None:
        topic = request.topic_data[0]
        self.route = route
        self.outgoing = context.connection.outgoing
        self._is_watched = False
        self._context = context
        self._metrics = context.node.metrics
        self._now_ms = context.node.clock.now_ms

        self._origin = origin_of(request, route.version)
        self._led = led = context.node.led
        self._led_topics: dict[Any, dict[int, Partition]] = led.by_name if topic.name else led.by_id
        self._topic_key = topic.name or topic.topic_id
        self._sender = context.connection.sender
        self._refused = context.connection.refused_batches
        self._acks = request.acks
        self._timeout_s = longest_wait_s(request.timeout_ms)
        self._topic = TopicProduceData(name=topic.name, topic_id=topic.topic_id)
        self._form = ResponseTemplate(route, self._topic) if request.acks else None

        is_flexible = route.version in schema_of(ProduceRequest).flexible
        self._suffix_bytes = len(FLEXIBLE_SUFFIX) if is_flexible else 0
        self._size_at = _size_at(request, context, route)
        self._unpacked_bytes = self._size_at + SIZE_BYTES
        prefix_bytes = self._size_at - FRAME_START_BYTES - INDEX_BYTES
        self._unpack = struct.Struct(f">4si{prefix_bytes}si{'4s' if is_flexible else 'i'}").unpack_from

        self._head = self._prefix = b""
        self._last_size = b""
        self._batch_bytes = self._batch_at = 0
        #: From the last request served.
        self.correlation_id = 0

    def remember(self, frame: memoryview, batch: memoryview) -> bool:
        """Store the bytes before the partition's index as the prefix that identifies this request.

        Returns False for an unusual layout: unknown tagged fields, an overlong size encoding, or trailing bytes. The
        size field can't be located reliably then.
        """
        batch_at = len(frame) - self._suffix_bytes - len(batch)
        if self._suffix_bytes:
            if frame[-self._suffix_bytes :] != FLEXIBLE_SUFFIX:
                return False
            size_at = batch_at - _varint_bytes(len(batch) + 1)
        else:
            size_at = batch_at - SIZE_BYTES
        if size_at != self._size_at:
            return False
        self._head, _, self._prefix, _, _ = self._unpack(frame)
        return True

    def try_serve(
        self, view: memoryview, start: int, end: int, with_ticket: Origin | None = None
    ) -> FramedOutcome | None:
        """Serve the request if it begins like the remembered one; None if it doesn't."""
        if end - start < self._unpacked_bytes:
            return None
        head, self.correlation_id, prefix, index, batch_size = self._unpack(view, start)
        if prefix != self._prefix or head != self._head:
            return None

        try:
            partition = self._led_topics[self._topic_key][index]
        except KeyError:
            return None
        if self._led.batch_forwarder.forwarded and self._led.must_wait(self._sender):
            return None
        if self._refused and (self._topic_key, index) in self._refused:
            return None

        suffix_bytes = self._suffix_bytes
        if suffix_bytes:
            if batch_size != self._last_size:
                self._last_size = batch_size
                self._batch_at, self._batch_bytes = _read_compact_size(batch_size, self._unpacked_bytes - SIZE_BYTES)
            batch_at = start + self._batch_at
            batch_end = batch_at + self._batch_bytes
            if batch_end + suffix_bytes != end or _unpack_suffix(view, batch_end) != _NO_TAGS:
                return None
        else:
            batch_at = start + self._unpacked_bytes
            batch_end = batch_at + batch_size
            if batch_end != end:
                return None

        batch = view[batch_at:batch_end]
        prepared = batch if partition.intake is DIRECT else self._prepare(partition, batch)
        if prepared is None:
            return None

        try:
            base_offset, end_offset, log_append_time_ms, is_acknowledged = partition.append_fields(
                prepared, self._now_ms(), self._sender, with_ticket or self._origin
            )
        except InvalidTimestamp, EarlierBatchesPending, MayNotPlace:
            return None  # the slow path reports errors per record, can wait for earlier batches, and checks rights
        except NeedsTicket:
            origin = with_ticket or self._origin
            if origin is None or origin.adds_partition:  # then the coordinator has to store the partition first
                return None
            with_ticket = self._context.node.appends.with_known_ticket(partition, batch, origin)
            return None if with_ticket is None else self.try_serve(view, start, end, with_ticket)
        except KafkaError as error:
            if not self._acks:
                report_dropped(records_in(batch), partition.topic, error.code, str(error), self._context)
            note_refusal(self._refused, self._topic_key, index, batch, error.code)
            return self._build_refusal(partition, error)

        metrics = self._metrics
        metrics.entries_appended += end_offset - base_offset
        metrics.bytes_appended += batch_end - batch_at

        form = self._form
        if form is None:
            return NO_RESPONSE
        response = form.pack(
            form.size,
            self.correlation_id,
            form.before,
            index,
            base_offset,
            log_append_time_ms,
            partition.log_start_offset,
            form.after,
        )
        if is_acknowledged:
            return response

        unsynced = _Unsynced(self, partition, response, end - start, self._context.connection.last_request_at)
        self.outgoing.hold(unsynced)
        if not self._is_watched:
            self._watch(unsynced.since_s + MIN_WAIT_S)
        partition.when_acknowledged(end_offset, unsynced.acknowledged)
        return NO_RESPONSE

    def _prepare(self, partition: Partition, batch: memoryview) -> memoryview | None:
        """Return the batch ready to append, or None if the handler has to queue or refuse it."""
        if partition.is_gone or self._led.is_reserved(partition.topic):
            return None
        return self._context.node.appends.prepare_now(partition, batch, self._origin)

    def _build_refusal(self, partition: Partition, error: KafkaError) -> ProduceResponse | Unanswered:
        return refusal(self._topic, partition, error, self._acks, self._context)

    def refusal_frame(self, partition: Partition, error: KafkaError, correlation_id: int) -> list[bytes]:
        """The response for a batch that was appended, but can't be acknowledged."""
        route = self.route
        response = self._build_refusal(partition, error)
        assert isinstance(response, ProduceResponse), "with acks=0, no response waits for a sync"
        body = codec(ProduceResponse, route.version).encode(response)
        return [route.pack_header(route.prefix_bytes + len(body), correlation_id), body]

    def _watch(self, at_s: float) -> None:
        """Set one deadline for all waiting responses. A deadline per response would slow down every request."""
        self._is_watched = True
        self._context.node.deadlines.add(self, at_s, partial(self._time_out, at_s))

    def _time_out(self, now_s: float) -> None:
        self._is_watched = False
        for slot in list(self.outgoing.slots):
            if type(slot) is _Unsynced and slot.path is self and not slot.is_ready:
                if slot.since_s + self._timeout_s > now_s:
                    self._watch(min(slot.since_s + self._timeout_s, now_s + MAX_WATCH_S))
                    return
                slot.acknowledged(RequestTimedOut("the batch was appended, but its sync timed out"))


class _Unsynced(Slot):
    """A response that waits until its batch is on disk. It does the work of a `Deferred` in half the calls."""

    __slots__ = ("correlation_id", "partition", "path", "since_s")

    def __init__(
        self, path: ProduceFastPath, partition: Partition, response: bytes, request_bytes: int, since_s: float
    ) -> None:
        self.parts = [response]
        self.is_ready = self.closes = False
        self.request_bytes = request_bytes
        self.path = path
        self.partition = partition
        self.correlation_id = path.correlation_id
        self.since_s = since_s

    def acknowledged(self, error: KafkaError | None) -> None:
        """Release the response. ``error`` is None if the batch is durable, and otherwise replaces the response."""
        if not self.is_ready:
            if error is not None:
                self.parts = self.path.refusal_frame(self.partition, error, self.correlation_id)
            self.path.outgoing.set_ready(self)


def origin_of(request: ProduceRequest, version: int) -> Origin | None:
    """Describe the request's transaction, so that its coordinator can confirm each batch. None if it has none."""
    if request.transactional_id is None:
        return None
    return Origin(request.transactional_id, version >= FIRST_VERSION_THAT_ADDS)


def longest_wait_s(timeout_ms: int) -> float:
    """How long a request with this timeout may wait."""
    return min(max(timeout_ms / 1000, MIN_WAIT_S), MAX_WAIT_S)


def _size_at(request: ProduceRequest, context: Context, route: Route) -> int:
    """The position of the batch's size in a minimally encoded frame."""
    topic = request.topic_data[0]
    data = PartitionProduceData(index=topic.partition_data[0].index, records=b"")
    short = ProduceRequest(
        transactional_id=request.transactional_id,
        acks=request.acks,
        timeout_ms=request.timeout_ms,
        topic_data=[TopicProduceData(name=topic.name, topic_id=topic.topic_id, partition_data=[data])],
    )
    body_bytes = len(codec(ProduceRequest, route.version).encode(short))

    is_flexible = route.version in schema_of(ProduceRequest).flexible
    client_id_bytes = len((context.client_id or "").encode())
    header_bytes = HEADER_START_BYTES + client_id_bytes + route.header_tags_bytes
    return header_bytes + body_bytes - (1 + len(FLEXIBLE_SUFFIX) if is_flexible else SIZE_BYTES)


def _varint_bytes(value: int) -> int:
    return max(1, (value.bit_length() + 6) // 7)


def _read_compact_size(start: bytes, position: int) -> tuple[int, int]:
    """Decode a compact size. Returns where the data starts, and its size. ``start`` is the bytes at ``position``.

    The size is -1 for null, and for an encoding of more than four bytes, which no frame needs.
    """
    value = shift = 0
    for byte in start:
        position += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return position, value - 1
        shift += 7
    return position, -1
