"""The dialing end of a connection between nodes. After the handshake (*hello*), it sends requests and Raft messages."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum
from functools import cache, partial
from math import inf
from typing import Any

from walrusmq.consensus.raft.types import Message
from walrusmq.consensus.transport.counters import TransportCounters
from walrusmq.consensus.transport.errors import (
    ConnectionLost,
    HelloRefused,
    PeerUnreachable,
    RequestTooLarge,
    TooMuchOutstanding,
    TransportError,
)
from walrusmq.consensus.transport.framed_connection import FramedConnection
from walrusmq.consensus.transport.framing import (
    MAX_CORRELATION_ID,
    REQUEST_HEADER_BYTES,
    read_response,
    request_frame,
    request_start,
)
from walrusmq.consensus.transport.hello import DialerHello, Peer
from walrusmq.consensus.transport.keepalive import Keepalive, Verdict
from walrusmq.consensus.transport.limits import TransportLimits, TransportTimes
from walrusmq.consensus.transport.raft_messages import message_bytes, to_wire
from walrusmq.protocol.codec import Codec, codec
from walrusmq.protocol.errors import MalformedMessage
from walrusmq.protocol.messages.internal import (
    INTERNAL_API_BY_KEY,
    PING_KEY,
    RAFT_MESSAGES_KEY,
    STREAM_KEY,
    InternalApi,
    Purpose,
)
from walrusmq.protocol.messages.internal.ping import PingRequest
from walrusmq.protocol.schema import schema_of
from walrusmq.runtime.timing.waits import wake
from walrusmq.runtime.tls import channel_binding
from walrusmq.runtime.tls.handshakes import in_words

NO_HELLO = "the connection was closed before the hello was answered (is this a node's internal.listen?)"
logger = logging.getLogger("walrusmq.transport")

UNCOPIED_BYTES = 1 << 17
"""A request's parts of at least this size are written separately, since a system call costs less than the copy."""
BATCH_BYTES = 1 << 20
"""Raft messages are sent together up to this size. A larger one is sent alone."""
BATCH_START_BYTES = REQUEST_HEADER_BYTES + 8
"""The bytes before the first message of a batch."""
FULL_PACKET_BYTES = 9000
"""A ping of this size fills a packet even with jumbo frames, so it doesn't pass a link with a wrong MTU."""

MIN_BACKLOG_BYTES = 1 << 13
"""Less than this may just be on its way. Its arrival proves nothing, since a frozen peer's kernel still takes bytes."""


class Kind(StrEnum):
    """Kinds of unanswered requests. Each has its own limit, so that none holds up another."""

    REQUEST = "request"
    URGENT_REQUEST = "urgent request"
    BATCH = "batch of Raft messages"
    PING = "ping"


type Answered = Callable[[Any], None]
"""A callback that is called once, with a request's response or with ConnectionLost."""


@dataclass(slots=True)
class Call:
    """A request that awaits its response, with the callback for the outcome."""

    kind: Kind
    response_codec: Codec[Any]
    answered: Answered | None


class DialedConnection(FramedConnection):
    """An outgoing connection. The future ``greeted`` resolves after the handshake, and ``lost`` after the close."""

    def __init__(
        self,
        hello: DialerHello,
        purpose: Purpose,
        limits: TransportLimits,
        times: TransportTimes,
        counters: TransportCounters,
        now_ms: float,
    ) -> None:
        super().__init__(limits.unproven_frame_bytes, counters)
        self.purpose = purpose
        #: Why the connection ended: closed, silent or malformed.
        self.loss = "closed"

        self.loop = asyncio.get_running_loop()
        #: The peer after the hello, or a TransportError.
        self.greeted: asyncio.Future[Peer] = self.loop.create_future()
        self.lost: asyncio.Future[None] = self.loop.create_future()

        self._hello = hello
        self._peer: Peer | None = None
        self.opened_ms = now_ms
        self._limits = limits
        self._times = times

        self._max_frame_bytes = limits.frame_bytes(purpose)
        self._batch_bytes = min(BATCH_BYTES, self._max_frame_bytes - BATCH_START_BYTES)
        self._max_outstanding = {
            Kind.REQUEST: limits.outstanding_requests,
            Kind.URGENT_REQUEST: limits.urgent_requests,
            Kind.BATCH: limits.unacknowledged_batches,
            Kind.PING: 1,
        }

        self._outstanding = dict.fromkeys(Kind, 0)
        self._exchange: Exchange[Call] = Exchange(sum(self._max_outstanding.values()))
        self._outbox: Outbox[Message] = Outbox(limits.queued_messages, limits.queued_bytes)
        self._is_flush_due = False

        self._keepalive = Keepalive(times.silence_ms(purpose), times.idle_ping_ms, times.check_ms, now_ms)
        self._transfers = TransferWatch()
        self._unsent_bytes = 0
        self._received_bytes = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._counters.connections_dialed += 1
        self._hello.bind(channel_binding(transport))
        self.write(self._hello.start())

    def buffer_updated(self, count: int) -> None:
        self._keepalive.heard()
        self._received_bytes += count
        super().buffer_updated(count)

    def frame_received(self, frame: memoryview) -> None:
        if self._peer is None:
            self._greet(frame)
            return

        correlation_id, body = read_response(frame)
        call = self._exchange.pop_request(correlation_id)
        self._outstanding[call.kind] -= 1

        try:
            response, end = call.response_codec.decode(frame, body)
            if end != len(frame):
                raise MalformedMessage(f"{len(frame) - end} bytes follow the answer to request {correlation_id}")
        except MalformedMessage:
            if call.answered is not None:  # This call has already left the exchange, so `ended` won't report to it.
                call.answered(ConnectionLost(f"the connection to {self.peer_address} was malformed"))
            raise

        if call.kind is Kind.BATCH:
            self._flush()
        if call.answered is not None:
            call.answered(response)

    def _greet(self, frame: memoryview) -> None:
        try:
            next_frame = self._hello.received(frame)
        except HelloRefused as refusal:
            self.fail(refusal)
            return
        if next_frame is not None:
            self.write(next_frame)
        self._peer = self._hello.peer
        if self._peer is not None and not self.greeted.done():
            self.limit_frames(self._max_frame_bytes)
            self.greeted.set_result(self._peer)

    def fail(self, error: TransportError) -> None:
        """Close the connection. An unfinished hello fails with this error."""
        if not self.greeted.done():
            self.greeted.set_exception(error)
        self.abort()

    def malformed(self, error: MalformedMessage) -> None:
        self.loss = "malformed"
        if self.greeted.done():
            logger.warning("closed the connection to %s because of a malformed response: %s", self.peer_address, error)
        self.fail(TransportError(f"there is no WalrusMQ node at this address: {error}"))

    def ended(self, error: Exception | None) -> None:
        self._counters.connections_dialed -= 1
        if not self.greeted.done():
            self.greeted.set_exception(TransportError(NO_HELLO + _because(error)))
        self._drop_queued()
        if self._peer is not None:
            self._counters.connections_lost[self.loss] += 1
        wake(self.lost)
        for call in self._exchange.end():
            if call.answered is not None:
                call.answered(ConnectionLost(f"the connection to {self.peer_address} was {self.loss}"))

    def _drop_queued(self) -> None:
        self._counters.raft_messages_dropped["not_connected"] += len(self._outbox)
        self._outbox = Outbox(0, 0)

    def give_up_hello(self) -> None:
        """Stop waiting for the hello."""
        if self.greeted.done() and not self.greeted.cancelled():
            self.greeted.exception()  # or asyncio would report an exception that was never retrieved
        self.greeted.cancel()
        self.abort()
        if not self.is_connected:
            wake(self.lost)

    def call(self, request: Any) -> asyncio.Future[Any]:
        """Send a request. Returns a future of the response, which may fail with ConnectionLost. Raises NotSent.

        To stop waiting, cancel the future. The request stays outstanding until it is answered.
        """
        if self._peer is None or self.is_closing:
            raise PeerUnreachable(f"the connection to {self.peer_address} is closed")

        api = INTERNAL_API_BY_KEY[schema_of(type(request)).api_key or 0]
        assert self.purpose in api.purposes
        body = codec(api.request, self._peer.version).encode(request)
        size_bytes = REQUEST_HEADER_BYTES + len(body)

        if size_bytes > self._max_frame_bytes:
            raise RequestTooLarge(f"a request of {size_bytes} bytes, at most {self._max_frame_bytes} may be sent")
        if self.unsent_bytes and self.unsent_bytes + size_bytes > self._limits.unsent_bytes:
            raise TooMuchOutstanding(f"{self.unsent_bytes} bytes are already queued for {self.peer_address}")
        kind = Kind.URGENT_REQUEST if api.is_urgent else Kind.REQUEST
        if self._is_full(kind):
            raise TooMuchOutstanding(f"{self.peer_address} has not answered {self._outstanding[kind]} requests")

        response: asyncio.Future[Any] = self.loop.create_future()
        self._write_request(kind, api, body, partial(_settle, response))
        return response

    def stream(self, request: Any, answered: Answered) -> None:
        """Like `call`, for StreamBatches. Large parts aren't copied, and the caller limits what is outstanding.

        ``answered`` is called as soon as the response arrives. A future would cost an extra iteration of the event
        loop. The callback never runs before this method returns, or if this method raises.
        """
        if self._peer is None or self.is_closing:
            raise PeerUnreachable(f"the connection to {self.peer_address} is closed")

        version = self._peer.version
        kind = Kind.REQUEST
        request_codec, response_codec = _stream_codecs(version)
        parts: list[Any] = [b""]
        request_codec.encode_parts(request, parts)

        size_bytes = sum(map(len, parts))
        if size_bytes + REQUEST_HEADER_BYTES > self._max_frame_bytes or self._is_full(kind):
            raise TooMuchOutstanding(f"{self.peer_address} can't take {size_bytes} more bytes")

        correlation_id = self._exchange.begin(Call(kind, response_codec, answered))
        self._outstanding[kind] += 1
        parts[0] = request_start(STREAM_KEY, version, correlation_id, size_bytes)

        begin = 0
        if size_bytes >= UNCOPIED_BYTES:
            for at in range(len(parts)):
                if len(parts[at]) >= UNCOPIED_BYTES:
                    self.write(b"".join(parts[begin:at]))
                    self.write(parts[at])
                    begin = at + 1
        self.write(b"".join(parts[begin:]))

    def _is_full(self, kind: Kind) -> bool:
        return self._outstanding[kind] >= self._max_outstanding[kind]

    def _write_request(self, kind: Kind, api: InternalApi, body: bytes, answered: Answered | None) -> None:
        assert self._peer is not None
        version = self._peer.version
        correlation_id = self._exchange.begin(Call(kind, codec(api.response, version), answered))
        self._outstanding[kind] += 1
        self.write(request_frame(api.key, version, correlation_id, body))

    def send(self, message: Message) -> bool:
        """Queue a Raft message for the next iteration of the event loop. Returns False if the message was dropped."""
        if self._peer is None or self.is_closing:
            self._counters.raft_messages_dropped["not_connected"] += 1
            return False
        if not self._outbox.put(message, message_bytes(message)):
            self._counters.raft_messages_dropped["queue_full"] += 1
            return False
        if not self._is_flush_due:
            self._is_flush_due = True
            self.loop.call_soon(self._flush_now)
        return True

    def resume_writing(self) -> None:
        super().resume_writing()
        self._flush()

    def _flush_now(self) -> None:
        self._is_flush_due = False
        self._flush()

    def _flush(self) -> None:
        """Send waiting messages, as fast as the peer can take them."""
        while len(self._outbox) and not self._is_write_paused and not self.is_closing and not self._is_full(Kind.BATCH):
            self._send_batch(self._outbox.pop_batch(self._batch_bytes))

    def _send_batch(self, messages: list[Message]) -> None:
        assert self._peer is not None
        api = INTERNAL_API_BY_KEY[RAFT_MESSAGES_KEY]
        body = codec(api.request, self._peer.version).encode(to_wire(messages))
        if REQUEST_HEADER_BYTES + len(body) > self._max_frame_bytes:
            self._counters.raft_messages_dropped["too_large"] += len(messages)
            logger.error("dropped a Raft message of %d bytes, which is too large to be sent", len(body))
            return
        self._counters.raft_messages_sent += len(messages)
        self._write_request(Kind.BATCH, api, body, None)

    @property
    def is_late(self) -> bool:
        """Whether `check` has found the peer slow to respond."""
        return self._keepalive.is_late

    def check(self, now_ms: float, *, may_rest: bool = False) -> None:
        """Check whether the peer is alive. Call this regularly after the hello."""
        if self._peer is None or self.is_closing:
            return

        if self._has_advanced(now_ms):
            self._keepalive.heard()

        match self._keepalive.check(now_ms, is_waiting=len(self._exchange) > 0, may_rest=may_rest):
            case Verdict.DEAD:
                self.close_as_silent()
            case Verdict.PING:
                self._ping()

    def close_as_silent(self) -> None:
        """Close the connection, because nothing gets through. A new one may take another path."""
        assert self._peer is not None
        self.loss = "silent"
        logger.warning("closed the connection to node %d, which has stopped responding", self._peer.node_id)
        self.abort()

    def distrust(self, now_ms: float) -> None:
        """Close the connection unless a large ping soon gets through. One that has just opened is left alone."""
        if now_ms - self.opened_ms >= self._times.idle_ping_ms:
            self._keepalive.expect_within(self._times.replication_silence_ms)
            self._ping(FULL_PACKET_BYTES)

    async def check_large_packets(self) -> None:
        """Return once a large ping is answered. Otherwise close the connection, and raise PeerUnreachable."""
        try:
            async with asyncio.timeout(self._times.handshake_ms / 1000):
                await self.call(PingRequest(padding=bytes(FULL_PACKET_BYTES)))
        except TimeoutError:
            self.abort()
            raise PeerUnreachable("small packets arrive, but large ones don't: check the MTU") from None
        except BaseException:
            self.abort()
            raise

    def _has_advanced(self, now_ms: float) -> bool:
        unsent_before = self._unsent_bytes
        self._unsent_bytes = self.unsent_bytes

        is_transferring = self._transfers.check(
            now_ms,
            written_bytes=self.written_bytes,
            undelivered_bytes=self.undelivered_bytes() if len(self._exchange) else 0,
            received_bytes=self._received_bytes,
            is_mid_frame=self.is_mid_frame,
        )
        return is_transferring or self._unsent_bytes < unsent_before

    def advanced_s(self) -> float:
        """When `check` last found the link working off a backlog. Requests time out only after that."""
        return self._transfers.advanced_ms / 1000

    def _ping(self, padding_bytes: int = 0) -> None:
        if not self._is_full(Kind.PING):
            assert self._peer is not None
            api = INTERNAL_API_BY_KEY[PING_KEY]
            body = codec(api.request, self._peer.version).encode(PingRequest(padding=bytes(padding_bytes)))
            self._write_request(Kind.PING, api, body, None)


def _settle(waiting: asyncio.Future[Any], outcome: Any) -> None:
    """Pass a request's outcome to a future, unless the future was cancelled."""
    if waiting.done():
        return
    if isinstance(outcome, ConnectionLost):
        waiting.set_exception(outcome)
    else:
        waiting.set_result(outcome)


@cache
def _stream_codecs(version: int) -> tuple[Codec[Any], Codec[Any]]:
    api = INTERNAL_API_BY_KEY[STREAM_KEY]
    return codec(api.request, version), codec(api.response, version)


def _because(error: Exception | None) -> str:
    return "" if error is None else f": {in_words(error)}"


class Exchange[T]:
    """Gives out correlation ids, and matches responses to requests, since responses come in any order."""

    __slots__ = ("_last_id", "_most", "_waiting")

    def __init__(self, maximum: int, last_id: int = 0) -> None:
        """``maximum`` requests may be unanswered. Ids continue after ``last_id``."""
        self._most = maximum
        self._last_id = last_id
        self._waiting: dict[int, T] = {}

    def __len__(self) -> int:
        return len(self._waiting)

    def begin(self, waiter: T) -> int:
        """The correlation id for a new request. Raises TooMuchOutstanding."""
        if len(self._waiting) >= self._most:
            raise TooMuchOutstanding(f"{self._most} requests are unanswered")
        correlation_id = self._last_id
        while True:
            correlation_id = correlation_id % MAX_CORRELATION_ID + 1
            if correlation_id not in self._waiting:
                break
        self._last_id = correlation_id
        self._waiting[correlation_id] = waiter
        return correlation_id

    def pop_request(self, correlation_id: int) -> T:
        """Find the request for a response. Raises MalformedMessage if there is none."""
        if correlation_id not in self._waiting:
            raise MalformedMessage(f"an answer to request {correlation_id}, which isn't outstanding")
        return self._waiting.pop(correlation_id)

    def end(self) -> list[T]:
        """Take all unanswered requests, because no more responses will arrive."""
        waiting = list(self._waiting.values())
        self._waiting.clear()
        return waiting


class Outbox[T]:
    """The Raft messages that wait for a connection. The caller drops what doesn't fit, since Raft resends."""

    __slots__ = ("_max_bytes", "_max_messages", "_messages", "size_bytes")

    def __init__(self, max_messages: int, max_bytes: int) -> None:
        self._max_messages = max_messages
        self._max_bytes = max_bytes
        self._messages: deque[tuple[T, int]] = deque()
        self.size_bytes = 0

    def __len__(self) -> int:
        return len(self._messages)

    def put(self, message: T, size_bytes: int) -> bool:
        """Add a message of about this size. Returns False if it doesn't fit."""
        if len(self._messages) >= self._max_messages or self.size_bytes + size_bytes > self._max_bytes:
            return False
        self._messages.append((message, size_bytes))
        self.size_bytes += size_bytes
        return True

    def pop_batch(self, max_bytes: int) -> list[T]:
        """Take the oldest messages up to ``max_bytes``, but at least one."""
        taken: list[T] = []
        room_bytes = max_bytes
        while self._messages and (not taken or self._messages[0][1] <= room_bytes):
            message, size_bytes = self._messages.popleft()
            taken.append(message)
            room_bytes -= size_bytes
            self.size_bytes -= size_bytes
        return taken


class TransferWatch:
    """Tells a full link from a dead one: its byte counts show that it works off a backlog. Requests then wait."""

    __slots__ = ("_delivered_bytes", "_received_bytes", "_written_bytes", "advanced_ms")

    def __init__(self) -> None:
        self.advanced_ms = -inf
        """When a backlog last advanced."""
        self._written_bytes = 0
        self._delivered_bytes = 0
        self._received_bytes = 0

    def check(
        self, now_ms: float, *, written_bytes: int, undelivered_bytes: int, received_bytes: int, is_mid_frame: bool
    ) -> bool:
        """Returns whether a backlog has advanced since the last check, and isn't finished."""
        delivered_bytes = written_bytes - undelivered_bytes
        has_backlog = self._written_bytes - delivered_bytes >= MIN_BACKLOG_BYTES
        is_sending = has_backlog and delivered_bytes > self._delivered_bytes
        is_receiving = is_mid_frame and received_bytes > self._received_bytes

        self._written_bytes = written_bytes
        self._delivered_bytes = delivered_bytes
        self._received_bytes = received_bytes

        if is_sending or is_receiving:
            self.advanced_ms = now_ms
        return is_sending or is_receiving
