"""One client's connection: splits the received bytes into frames, and passes each frame to the dispatcher.

A *frame* is a request with a four-byte size before it. Received bytes are in one of three places:

- The *receive buffer*, which all connections of a listener share. Whole frames are handled there without a copy. The
  next read of any connection overwrites it, so all other bytes must be moved out before `buffer_updated` returns.
- The *partial frame*: a borrowed buffer for a frame that hasn't arrived whole. The socket is read directly into it.
- The *backlog*: requests that have arrived, but may not begin yet. Reading pauses meanwhile, so TCP slows the client.

Requests begin in the order of their arrival, and `ResponseWriter` sends the responses in the same order. As in Kafka, a
request begins only when the previous one has its response, so it sees that request's effects. Produce is the exception:
it may follow unanswered Produce requests once their batches are appended or queued, so that one sync covers many.

A request also waits while the client doesn't read its responses, is over its quota, or has used up its *slice*: the
time for which one connection may keep the event loop.
"""

import asyncio
import logging
from collections.abc import Callable
from struct import Struct
from typing import TYPE_CHECKING, Protocol, cast

from walrusmq.broker.server.client_activity import OneRecordConnection
from walrusmq.broker.server.client_socket import ClientSocket
from walrusmq.broker.server.handling import PRODUCE_KEY, FastPath, RequestContext
from walrusmq.broker.server.ports import Port
from walrusmq.broker.server.refused_clients import USUAL_ATTEMPTS, RefusedClients
from walrusmq.broker.server.request_memory import (
    FIRST_BUFFER_BYTES,
    LARGEST_POOLED_BYTES,
    MAX_OTHER_REQUEST_BYTES,
    RECEIVE_BUFFER_BYTES,
    Buffer,
    ConnectionLimits,
    RequestMemory,
    choose_next_size,
)
from walrusmq.broker.server.response_writer import ResponseWriter, Slot
from walrusmq.metrics.counters import Metrics
from walrusmq.protocol.foreign import foreign_protocol
from walrusmq.runtime.limits.log_budget import LogBudget, LogInterval
from walrusmq.runtime.network.sockets import set_low_water
from walrusmq.runtime.system import system
from walrusmq.runtime.timing.clocks import Clock

if TYPE_CHECKING:
    from walrusmq.broker.server.login import Login
    from walrusmq.broker.server.refused_batches import RefusedBatches
    from walrusmq.runtime.tls.connection import TlsConnection

_unpack_size = Struct(">i").unpack_from
_API_KEY = Struct(">h")
PREFIX_BYTES = 4
#: The shortest request header: key, version, correlation id and a null client id. A shorter frame is invalid.
MIN_FRAME_BYTES = 10
#: Answers that are ready are sent together. They are flushed once they have this many pieces.
FLUSH_AT_PARTS = 256
#: About this much arrives with one wake-up. The socket's low-water mark (SO_RCVLOWAT) is raised only if a frame still
#: lacks more than this, since otherwise it would save no wake-up.
PACKET_BYTES = 1 << 16
#: Reading from a busy producer pauses for `GATHER_S`, so that its small requests collect in the socket. A producer
#: counts as busy once it has `GATHER_FROM_REQUESTS` unanswered requests.
GATHER_S = 0.002
GATHER_FROM_REQUESTS = 3
#: The backlog moves to a smaller buffer once only this fraction of it is left.
KEPT_BACKLOG_FRACTION = 0.9
_ADVICE = {
    "an HTTP request": "this port speaks Kafka's protocol (see http.listen for /metrics)",
    "a TLS handshake": "this port is plaintext: use security.protocol=PLAINTEXT or SASL_PLAINTEXT",
}


class RequestReceiver(Protocol):
    """The receiver of a connection's requests: the dispatcher, or a tracer in front of it."""

    def handle(self, connection: Connection, view: memoryview, start: int, end: int) -> None: ...


class ConnectionOwner(Protocol):
    """The listener's interface, as a connection uses it."""

    limits: ConnectionLimits
    max_frame_bytes: int
    slice_s: float
    unchecked_reads: int
    clock: Clock
    loop: asyncio.AbstractEventLoop
    metrics: Metrics
    memory: RequestMemory
    closing_lines: LogBudget
    outdated_lines: LogInterval
    refused: RefusedClients

    def opened(self, connection: Connection) -> None: ...
    def closed(self, connection: Connection) -> None: ...
    def send_soon(self, connection: Connection) -> None: ...
    def check_unread_soon(self) -> None: ...
    def is_crowded(self) -> bool: ...
    def schedule(self, resume: Callable[[], None]) -> None: ...


class Connection(ClientSocket):
    """The server side of one Kafka connection. Runs on the event loop.

    ``listener`` supplies the limits, the memory and the scheduling. ``dispatcher`` serves each request. ``port`` is
    where the client connected, and decides on TLS and SASL.
    """

    __slots__ = (
        "_backlog",
        "_frame",
        "_frame_have",
        "_frame_need",
        "_is_parsing",
        "_listener",
        "_low_water",
        "_metrics",
        "_most_in_flight",
        "_mute",
        "_on_closed",
        "_on_next_request",
        "client_id_bytes",
        "context",
        "dispatcher",
        "fast_path",
        "last_request_at",
        "last_waited_at",
        "login",
        "max_frame_bytes",
        "memory",
        "min_frame_bytes",
        "opened_at",
        "outgoing",
        "refused_batches",
        "when_lost",
    )

    def __init__(self, listener: ConnectionOwner, dispatcher: RequestReceiver, port: Port) -> None:
        super().__init__(port, listener.clock, listener.closing_lines)
        self._listener = listener
        self._metrics = listener.metrics
        self.dispatcher = dispatcher
        self.memory = listener.memory
        self.outgoing = ResponseWriter(self, listener.metrics)

        #: The SASL state, or None on a port without SASL. Until the login succeeds, it sets the two frame limits below.
        self.login: Login | None = None
        self.min_frame_bytes = MIN_FRAME_BYTES
        self.max_frame_bytes: int = listener.max_frame_bytes

        #: The last request's context, reused while the client id and API version stay the same. It is None without a
        #: valid SASL session, which makes the dispatcher check each request against the login.
        self.context: RequestContext | None = None
        #: The client id of `context` as it is on the wire, so that a header can be compared without decoding it.
        self.client_id_bytes = b""
        #: The fast path, which gets each request before it is decoded. It skips the checks of ACLs and quotas, so it
        #: must be dropped when those or the principal change.
        self.refused_batches: RefusedBatches = {}
        self.fast_path: FastPath | None = None

        #: When the last whole request came, or the connection was made, in monotonic seconds.
        self.last_request_at = 0.0
        #: When the connection was made, in monotonic seconds.
        self.opened_at = 0.0
        #: When the listener last saw the client wait for an answer. Time spent waiting doesn't count as idle.
        self.last_waited_at = 0.0

        #: Called when the connection is lost, to end a waiting fetch and drop what is kept for the next one.
        self.when_lost: Callable[[], None] | None = None
        self._on_closed: Callable[[], None] | None = None
        self._on_next_request: Callable[[], None] | None = None

        #: The partial frame, beginning with its size. It is borrowed from the pool, and must be given back once.
        self._frame: Buffer | None = None
        #: How much of the partial frame has arrived. Between reads, this is less than `_frame_need` and than the
        #: buffer's length, so `get_buffer` always has room to offer.
        self._frame_have = 0
        #: The partial frame's full length, or `PREFIX_BYTES` until its size has arrived. No read goes beyond it.
        self._frame_need = 0
        #: The socket's SO_RCVLOWAT. It must never exceed what the frame still lacks, or the read would never wake up.
        self._low_water = 1

        #: The backlog. It begins with a whole frame, and its length counts towards ``memory.kept_bytes``.
        self._backlog: memoryview | None = None
        #: Set during `_handle_frames`. A response that becomes ready meanwhile must not start a second, nested pass.
        self._is_parsing = False

        #: The most unanswered requests seen after a read. The client's own limit is at least this high.
        self._most_in_flight = 0
        #: The timer that ends a pause, for a quota or for gathering requests. None unless the connection is muted.
        self._mute: asyncio.TimerHandle | None = None

    def require_login(self, login: Login) -> None:
        """Require SASL. Call this before the first read.

        The constructor can't take the `Login`, because a `Login` is built from its connection.
        """
        self.login = login

    def dispatch_to(self, dispatcher: RequestReceiver) -> None:
        """Pass further requests to this dispatcher. A tracer is swapped in and out, so it costs nothing while off."""
        self.dispatcher = dispatcher

    def as_one_record_connection(self) -> OneRecordConnection | None:
        """Who this is, if it has written exactly one record."""
        if (topic := self.activity.only_topic) is None:
            return None
        return OneRecordConnection(
            self.opened_at, self.principal, self.client_host, self.software, topic, self.client_id
        )

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports have the same methods as asyncio.Transport, but another base class
        transport = cast(asyncio.Transport, transport)
        self._attach(transport)
        self.outgoing.begin(transport)
        self.opened_at = self.last_request_at = self._listener.clock.monotonic()
        self._listener.opened(self)
        if self.port.is_encrypted and not self.is_closing:
            try:
                self.principal = self.port.principal_of(transport)
            except ValueError as error:
                self._metrics.count_refusal("tls")
                self._listener.refused.add(self.peer_host, str(error))
                self.cut_off(str(error))

    def admit(self, principal: str) -> None:
        """Serve all further requests as this principal, without the limits that apply before a login."""
        self.principal = principal
        self.context = None
        self.fast_path = None
        self.min_frame_bytes = MIN_FRAME_BYTES
        self.max_frame_bytes = self._listener.max_frame_bytes
        if self.login is not None:
            self.login.mark_logged_in()

    def connection_lost(self, error: Exception | None) -> None:
        # The flags come first, so that no step below resumes reading. The buffers are released before the listener is
        # told, because it then resumes the connections that wait for memory.
        self.is_closing = self._is_ending = True
        self._transport = None
        self._drop_frame()
        self._forget_backlog()
        self.unmute()
        self.outgoing.clear()
        self._listener.closed(self)
        if self.when_lost is not None:
            self.when_lost()
        if self._on_closed is not None:
            self._on_closed()
        self.context = self.fast_path = self._on_closed = self._on_next_request = None  # break reference cycles

    def when_closed(self, callback: Callable[[], None]) -> None:
        """Call back when the connection is gone, or now if it is. This replaces an earlier callback."""
        if self._transport is None:
            callback()
        else:
            self._on_closed = callback

    def get_buffer(self, sizehint: int) -> memoryview:
        if self._frame is None:
            return self.memory.receive_view
        # A socket can hold tens of megabytes, and the system clears each new page while the read holds the event loop.
        end = min(self._frame_need, len(self._frame), self._frame_have + RECEIVE_BUFFER_BYTES)
        return memoryview(self._frame)[self._frame_have : end]

    def buffer_updated(self, count: int) -> None:
        self.activity.received_bytes += count
        self._metrics.bytes_received += count

        listener = self._listener
        listener.unchecked_reads -= 1
        if listener.unchecked_reads < 0 and listener.is_crowded() and not self._lacks_login:
            self.outgoing.resume_later()

        try:
            if self._frame is not None:
                self._frame_have += count
                self._frame_grew()
                self._wait_for_rest()
                return
            view = self.memory.receive_view
            outgoing = self.outgoing
            (size,) = _unpack_size(view)
            is_one_frame = size == count - PREFIX_BYTES and self.min_frame_bytes <= size <= self.max_frame_bytes
            if not is_one_frame or outgoing.slots or outgoing.parts or outgoing.is_paused or outgoing.is_resume_due:
                self._handle_frames(view, count)
                if len(outgoing.slots) >= GATHER_FROM_REQUESTS and count < PACKET_BYTES:
                    self._gather_requests()
                return

            self.dispatcher.handle(self, view, PREFIX_BYTES, count)  # the usual case: one frame, and nothing pending
            if outgoing.parts:
                self._listener.send_soon(self)
        except MemoryError:
            self.cut_off("there is no memory for its request")

    def _gather_requests(self) -> None:
        """Pause reading from a busy producer, so that its next requests share one wake-up, one sync and one fetch.

        A pause must not stall a producer that limits its requests in flight, as Java's does at five. So it applies only
        if the producer has earlier had at least twice as many requests in flight as it has now.
        """
        in_flight = len(self.outgoing.slots)
        self._most_in_flight = max(self._most_in_flight, in_flight)
        has_handled_all = self._frame is None and self._backlog is None
        if 2 * in_flight <= self._most_in_flight and has_handled_all and self._mute is None:
            self.mute(GATHER_S)

    def eof_received(self) -> bool:
        return False

    def pause_writing(self) -> None:
        self.outgoing.is_paused = True
        self._listener.check_unread_soon()

    def resume_writing(self) -> None:
        self.outgoing.is_paused = False
        self.outgoing.pump()
        self.resume()

    def _handle_frames(self, view: memoryview, end: int, *, has_queued: bool = False) -> None:
        """Handle each whole frame in ``view[:end]``. Move what is left to the backlog or the partial frame.

        While other connections wait for their turn, a connection that has sent several requests at once queues behind
        them. ``has_queued`` says that it has already queued.
        """
        outgoing = self.outgoing
        parts = outgoing.parts
        position = 0
        began_s = 0.0
        self._is_parsing = True

        while end - position >= PREFIX_BYTES:
            (size,) = _unpack_size(view, position)
            if not self.min_frame_bytes <= size <= self.max_frame_bytes:
                self._is_parsing = False
                self._refuse_frame(view[position:end])
                return

            frame_end = position + PREFIX_BYTES + size
            if frame_end > end:
                break

            if position:  # the dispatcher has just set last_request_at, so timing the slice needs no call of the clock
                began_s = began_s or self.last_request_at
                if self.last_request_at - began_s > self._listener.slice_s:
                    outgoing.resume_later()
            elif frame_end < end and not (self._listener.slice_s or has_queued):
                outgoing.resume_later()

            is_busy = outgoing.slots or outgoing.is_paused or outgoing.is_resume_due or len(parts) >= FLUSH_AT_PARTS
            if (is_busy or self._mute) and not self._may_handle(view, position + PREFIX_BYTES):
                self._stash(view[position:end], was_backlog=has_queued)
                self._is_parsing = False
                outgoing.flush()
                return

            self.dispatcher.handle(self, view, position + PREFIX_BYTES, frame_end)
            if self._is_ending:
                self._is_parsing = False
                return
            position = frame_end

        self._is_parsing = False
        if position < end:
            self._begin_frame(view, position, end)
        if outgoing.parts:
            self._listener.send_soon(self)

    def _refuse_frame(self, start: memoryview) -> None:
        """Close the connection, because the frame at ``start`` announces an invalid size."""
        limit = "the limit before a login" if self._lacks_login else "socket.request.max.bytes"
        self.refuse(describe_first_bytes(bytes(start[:64]), self.max_frame_bytes, limit, is_first=self.context is None))

    @property
    def _lacks_login(self) -> bool:
        return self.login is not None and not self.login.has_logged_in

    @property
    def is_producing(self) -> bool:
        """Whether a Produce request is pending or next. It must be served even after a disconnect (``acks=0``)."""
        backlog = self._backlog
        is_next = backlog is not None and len(backlog) >= PREFIX_BYTES + 2 and _is_produce(backlog, PREFIX_BYTES)
        return is_next or (bool(self.outgoing.slots) and self.outgoing.is_produce_only)

    def _may_handle(self, view: memoryview, position: int) -> bool:
        """Whether the next request may begin. Only Produce requests may follow others that aren't answered yet."""
        outgoing = self.outgoing
        if len(outgoing.parts) >= FLUSH_AT_PARTS:
            outgoing.pump()
        if outgoing.is_paused or outgoing.is_exclusive or outgoing.is_resume_due or self._mute:
            return False
        if not outgoing.slots:
            return True
        limits = self._listener.limits
        if len(outgoing.slots) >= limits.unanswered_requests or outgoing.unanswered_bytes >= limits.unanswered_bytes:
            return False
        return outgoing.is_produce_only and _is_produce(view, position)

    def _begin_frame(self, view: memoryview, start: int, end: int) -> None:
        """Put a frame that hasn't arrived whole into a buffer of its own."""
        have = end - start
        need = PREFIX_BYTES + _unpack_size(view, start)[0] if have >= PREFIX_BYTES else PREFIX_BYTES
        self._frame = self.memory.begin_frame(view, start, end, need)
        self._frame_have = have
        self._frame_need = need
        self._wait_for_rest()
        self._pause_if_memory_is_short()

    def _frame_grew(self) -> None:
        """Handle the partial frame if the last read completed it. Otherwise make room for more of it."""
        frame = self._frame
        assert frame is not None
        if self._frame_have < self._frame_need:
            if self._frame_have == len(frame):
                if self._frame_need > MAX_OTHER_REQUEST_BYTES and not _is_produce(frame, PREFIX_BYTES):
                    self.refuse(f"{self._frame_need} bytes is too large for any request but Produce")
                    return
                self._enlarge_frame(choose_next_size(len(frame), self._frame_need))
            return

        view = memoryview(frame)
        if self._frame_need == PREFIX_BYTES:
            self._size_is_known(frame, view)
            return

        if len(frame) > LARGEST_POOLED_BYTES:
            self.fast_path = None  # skip the fast path: the handler serves a large batch in slices
        have = self._frame_have
        self._frame = None
        self._frame_have = self._frame_need = 0

        self._handle_frames(view, have)
        view.release()
        self.memory.end_frame(frame)  # only now: the handler has used views of this buffer

    def _size_is_known(self, frame: Buffer, view: memoryview) -> None:
        (size,) = _unpack_size(frame)
        if not self.min_frame_bytes <= size <= self.max_frame_bytes:
            self._refuse_frame(view[:PREFIX_BYTES])
            return
        self._frame_need += size
        if self._frame_need > len(frame):
            self._enlarge_frame(min(self._frame_need, FIRST_BUFFER_BYTES))

    def _enlarge_frame(self, size_bytes: int) -> None:
        old = self._frame
        assert old is not None
        assert self._frame_have < size_bytes <= self._frame_need, "the buffer grows, but not beyond the frame"
        self._frame = self.memory.pool.borrow(size_bytes)
        memoryview(self._frame)[: self._frame_have] = memoryview(old)[: self._frame_have]
        self.memory.pool.give_back(old)
        self._pause_if_memory_is_short()

    def _wait_for_rest(self) -> None:
        """Ask the kernel to wake the loop once for the rest of a large frame, instead of once for each packet."""
        missing = self._frame_need - self._frame_have
        if self.outgoing.is_encrypted:  # no low-water mark: the TLS layer may already hold some of the bytes
            if self._transport is not None:
                cast("TlsConnection", self._transport).expected_bytes = min(missing, FIRST_BUFFER_BYTES)
            return
        low_water = min(missing, FIRST_BUFFER_BYTES) if missing > PACKET_BYTES else 1
        if low_water != self._low_water and self._transport is not None and not self.is_closing:
            self._low_water = low_water
            set_low_water(self._transport.get_extra_info("socket"), low_water)

    def _drop_frame(self) -> None:
        if self._frame is not None:
            self.memory.pool.give_back(self._frame)
            self._frame = None

    def _stash(self, rest: memoryview, *, was_backlog: bool) -> None:
        """Add bytes to the backlog, and stop reading until they are handled."""
        if len(rest) > 2 * self.max_frame_bytes and self._lacks_login:
            self.cut_off(f"it sent more than {2 * self.max_frame_bytes} bytes before a login")
            return
        self.memory.kept_bytes += len(rest)
        if self._backlog is not None:
            rest = memoryview(bytearray(self._backlog) + rest)

        # A large request has its own buffer, and so has the backlog. Copying it in each turn would make a request
        # cost more the more of them wait.
        is_mostly_left = was_backlog and len(rest) > KEPT_BACKLOG_FRACTION * len(cast(bytearray, rest.obj))
        self._backlog = rest if is_mostly_left or len(rest) > LARGEST_POOLED_BYTES else memoryview(bytearray(rest))

        self._pause_reading()
        if self._on_next_request is not None:
            self.on_next_request(self._on_next_request)

    def on_next_request(self, callback: Callable[[], None]) -> None:
        """Call back once, as soon as a request is waiting behind an earlier one."""
        self._on_next_request = callback if self._backlog is None else None
        if self._backlog is not None:
            self._listener.loop.call_soon(callback)

    def _forget_backlog(self) -> memoryview | None:
        backlog = self._backlog
        self._backlog = None
        if backlog is not None:
            self.memory.kept_bytes -= len(backlog)
        return backlog

    def _pause_if_memory_is_short(self) -> None:
        self.memory.adapt_receive_buffer()
        if self.memory.is_short:
            self._pause_reading()
            self.memory.wait(self)

    def resume_after_memory(self) -> None:
        """Resume reading, now that memory is available."""
        if self._backlog is None:
            self._resume_reading()

    def _resume_reading(self) -> None:
        if not self._is_reading and self._transport is not None and not self._is_ending and not self._mute:
            self._is_reading = True
            self._transport.resume_reading()

    def resume(self) -> None:
        """Handle the waiting requests that can begin now."""
        if self._is_parsing or self._is_ending or self._backlog is None:
            return
        view = self._backlog
        if len(view) >= PREFIX_BYTES + 2 and not self._may_handle(view, PREFIX_BYTES):
            return
        self._forget_backlog()  # first, because the requests that still can't begin become the new backlog
        self._handle_frames(view, len(view), has_queued=True)
        if self._backlog is None:
            self._resume_reading()

    def mute(self, pause_s: float) -> None:
        """Throttle the client: neither read nor begin a request for ``pause_s``. Responses are still sent."""
        if self._mute is not None:
            self._mute.cancel()
        if not self._is_ending:
            self._mute = self._listener.loop.call_later(pause_s, self.unmute)
            self._pause_reading()

    @property
    def muted_for_s(self) -> float:
        """How much longer the client is throttled."""
        return 0.0 if self._mute is None else max(0.0, self._mute.when() - self._listener.loop.time())

    def unmute(self) -> None:
        """Stop throttling the client, and continue with its backlog."""
        if self._mute is not None:
            self._mute.cancel()
            self._mute = None
            self.last_waited_at = self._listener.clock.monotonic()
            self.resume_after_memory()
            if self._backlog is not None:
                self.schedule(self.resume)

    def answered(self) -> None:
        """Send the responses that have become ready, and continue with the backlog. `ResponseWriter` calls this."""
        if self._is_parsing:
            return
        if self.outgoing.parts:
            self._listener.send_soon(self)
        if self._backlog is not None:
            self.schedule(self.resume)

    def schedule(self, resume: Callable[[], None]) -> None:
        """Call ``resume`` after the other connections have had their turn."""
        self._listener.schedule(resume)

    def close_in_order(self, slot: Slot | None) -> None:
        """Close the connection once all earlier answers have been sent. Nothing more is read."""
        self._pause_reading()
        self._is_ending = True
        self.outgoing.close_in_order(slot)

    @property
    def is_idle(self) -> bool:
        """Whether no request and no answer is in progress."""
        return not (
            self.outgoing.has_unanswered or self.outgoing.is_paused or self._frame or self._backlog or self._mute
        )

    @property
    def is_mid_frame(self) -> bool:
        """Whether part of a request has arrived."""
        return self._frame is not None

    @property
    def backlog_bytes(self) -> int:
        """The size of the requests that were read, but haven't begun."""
        return 0 if self._backlog is None else len(self._backlog)

    def waiting_bytes(self) -> int:
        """The size of the requests that wait for this node, in the backlog and in the socket.

        It is 0 if the client causes the wait: by a long poll, unread responses, its quota, or an unfinished request.
        """
        outgoing = self.outgoing
        if self._transport is None or self._is_ending or outgoing.is_paused or self.muted_for_s > GATHER_S:
            return 0
        if outgoing.slots and not outgoing.is_produce_only:
            return 0

        unread_bytes = system.arrived_bytes(self._transport.get_extra_info("socket"))
        return self.backlog_bytes + (unread_bytes if unread_bytes >= self._low_water else 0)

    def refuse(self, why: str, slot: Slot | None = None) -> None:
        """Log ``why`` this request can't be served, and close the connection without a response."""
        self._log_close(logging.WARNING, "closed", why)
        self._close_refused(why, slot, attempts=USUAL_ATTEMPTS)

    def refuse_version(self, why: str) -> None:
        """Like `refuse`, for a request's version. One is enough for a warning, since some clients hide the failure."""
        if self._listener.outdated_lines.admit(self._clock.monotonic(), (self.client_host, why)):
            self._log_close(logging.WARNING, "closed", why)
        self._close_refused(why, None, attempts=1)

    def _close_refused(self, why: str, slot: Slot | None, *, attempts: int) -> None:
        self._metrics.count_refusal("bad_request")
        self._listener.refused.add(self.client_host, why, attempts=attempts)
        self.close_in_order(slot)

    def cut_off(self, why: str) -> None:
        """Close the connection at once, to protect other clients, and log ``why``."""
        self._log_close(logging.WARNING, "closed", why)
        self.abort()

    def abort(self) -> None:
        """Close the connection at once. What hasn't been sent is dropped."""
        self.is_closing = self._is_ending = True
        transport = self._transport
        self._transport = None
        self.outgoing.stop()
        if transport is not None:
            transport.abort()

    def drop(self, why: str) -> None:
        """Close the connection at once, because something failed on this node, and log ``why``."""
        if self._transport is None:
            return
        self._log_close(logging.INFO, "dropped", why)
        self.abort()


def _is_produce(buffer: Buffer | memoryview, position: int) -> bool:
    """Whether the request that begins at ``position`` is a Produce request."""
    (api_key,) = _API_KEY.unpack_from(buffer, position)
    return bool(api_key == PRODUCE_KEY)


def describe_first_bytes(start: bytes, max_frame_bytes: int, limit: str, *, is_first: bool) -> str:
    """Say what the client most likely sent, from the first bytes of an invalid frame. ``limit`` names the limit."""
    foreign = foreign_protocol(start)
    if foreign is not None:
        return f"this looks like {foreign}; {_ADVICE[foreign]}"
    size = int.from_bytes(start[:4], "big", signed=True)
    what = "not a Kafka request" if is_first else "not a valid frame"
    if size > max_frame_bytes:
        return f"{what}: a frame of {size} bytes is announced, {limit} is {max_frame_bytes}"
    return f"{what}: a frame of {size} bytes is announced"
