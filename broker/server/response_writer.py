"""Writes the responses to one client: in the order of its requests, and as fast as it reads them.

Nothing else writes to a client's socket. For speed, a plain connection is written with ``os.write`` and ``sendfile``.
These would bypass TLS, so an encrypted connection is written through its transport, and file regions are copied.
"""

import asyncio
import errno
import os
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any, Protocol

from walrusmq.metrics.counters import Metrics
from walrusmq.protocol.frames import FileRegion
from walrusmq.runtime.system import native, system

#: The most that one connection sends in one iteration of the event loop. It delays other clients by about a
#: millisecond.
MAX_SENT_PER_ITERATION_BYTES = 1 << 22
#: File regions up to this size are read, and sent together with their neighbours: one system call instead of three.
COPIED_REGION_BYTES = 1 << 15
#: How much is copied or encrypted at a time. A client that doesn't read holds this much memory.
REFILL_BYTES = 1 << 17
#: Small pieces are joined up to about this size.
JOINED_BYTES = 1 << 20
#: The overhead of one piece, counted as bytes against the limits above. A response may have 100,000 tiny pieces.
PIECE_BYTES = 1 << 12
#: When ``sendfile`` finds the socket full, this many bytes go through the transport instead. The transport then watches
#: the socket, and calls ``resume_writing`` once there is room.
TOKEN_BYTES = 1 << 12


class Client(Protocol):
    """The connection's interface, as `ResponseWriter` uses it."""

    is_closing: bool

    def answered(self) -> None:
        """Called when responses that were blocking others are ready."""
        ...

    def resume(self) -> None:
        """Handle the next requests."""
        ...

    def schedule(self, resume: Callable[[], None]) -> None:
        """Call ``resume`` after the other connections have had their turn."""
        ...

    def close(self) -> None:
        """Close the connection once everything handed to the socket has been sent."""
        ...

    def close_after_pause(self) -> None:
        """Like `close`, but first give the client time to read the last answer."""
        ...

    def abort(self) -> None:
        """Close the connection at once."""
        ...

    def drop(self, why: str) -> None:
        """Close the connection at once, and log ``why``."""
        ...


class Observer(Protocol):
    """Follows the responses of a connection while its requests are traced."""

    def mark_ready(self) -> None: ...

    def mark_sent(self) -> None: ...

    def mark_closed(self) -> None: ...


class Slot:
    """A response's position in its connection's queue."""

    __slots__ = ("closes", "is_ready", "parts", "request_bytes")

    def __init__(self, request_bytes: int) -> None:
        self.parts: list[Any] = []
        self.is_ready = False
        self.closes = False
        self.request_bytes = request_bytes


def release(parts: Iterable[Any]) -> None:
    """Release the files of an answer that won't be sent."""
    for part in parts:
        if type(part) is FileRegion:
            part.handle.unpin()


class ResponseWriter:
    """Sends the answers to one client.

    A response that isn't ready yet gets a `Slot`, which keeps its place in the order. Later responses wait behind it.
    """

    __slots__ = (
        "_client",
        "_metrics",
        "_socket_fd",
        "_transport",
        "is_encrypted",
        "is_exclusive",
        "is_paused",
        "is_produce_only",
        "is_resume_due",
        "parts",
        "sent_bytes",
        "slots",
        "traces",
        "unanswered_bytes",
    )

    def __init__(self, client: Client, metrics: Metrics) -> None:
        self._client = client
        self._metrics = metrics
        self.sent_bytes = 0
        self._transport: asyncio.Transport | None = None
        self._socket_fd = -1
        self.is_encrypted = False

        #: ``parts`` are the pieces that can be sent now. ``slots`` follow them: the first response that isn't ready,
        #: and all responses behind it.
        self.parts: deque[Any] = deque()
        self.slots: deque[Slot] = deque()
        self.unanswered_bytes = 0

        #: While ``is_produce_only``, all pending requests are Produce requests, so another Produce may begin. While
        #: ``is_exclusive``, no request may begin.
        self.is_produce_only = False
        self.is_exclusive = False

        #: Whether the client reads too slowly, so that nothing can be sent.
        self.is_paused = False
        #: Whether the connection has used up its slice, and is scheduled to continue after the other connections.
        self.is_resume_due = False
        self.traces: Observer | None = None

    def begin(self, transport: asyncio.Transport) -> None:
        """Send to this transport from now on. It must pause the writer as soon as it has to buffer anything."""
        self._transport = transport
        self.is_encrypted = transport.get_extra_info("sslcontext") is not None
        if self.is_encrypted:
            # a TLS transport pauses at the limit, a plain one only above
            transport.set_write_buffer_limits(high=1, low=0)
        else:
            transport.set_write_buffer_limits(high=0)
            self._socket_fd = transport.get_extra_info("socket").fileno()

    def stop(self) -> None:
        """Send nothing more."""
        self._transport = None
        self._socket_fd = -1

    def clear(self) -> None:
        """Drop all answers: the connection is closed."""
        if self.traces is not None:
            self.traces.mark_closed()
        self.stop()
        for slot in self.slots:
            release(slot.parts)
        self.slots.clear()
        release(self.parts)
        self.parts.clear()

    def add(self, parts: list[Any], slot: Slot | None = None) -> None:
        """Add a response, in its reserved slot or else behind all others. Without parts, nothing is sent for it."""
        if slot is None and not self.slots:
            self.parts.extend(parts)
        elif self._client.is_closing:
            release(parts)
        else:
            slot = slot or self._append_slot(0)
            slot.parts = parts
            self.set_ready(slot)

    def reserve(self, request_bytes: int, is_produce: bool) -> Slot:
        """Reserve a slot for a response that isn't ready yet."""
        self.is_produce_only = is_produce and (self.is_produce_only or not self.slots)
        self.is_exclusive = not is_produce
        return self._append_slot(request_bytes)

    def hold(self, slot: Slot) -> None:
        """Like `reserve`, for a Produce response that is already in its slot, and only waits for `set_ready`."""
        if not self.slots:
            self.is_produce_only = True
        self.slots.append(slot)
        self.unanswered_bytes += slot.request_bytes

    def _append_slot(self, request_bytes: int) -> Slot:
        slot = Slot(request_bytes)
        self.slots.append(slot)
        self.unanswered_bytes += request_bytes
        return slot

    def let_produce_follow(self) -> None:
        """Let the next Produce request begin, now that the current request's batches are appended or queued."""
        self.is_exclusive = False
        self.is_produce_only = True
        self._client.answered()

    def close_in_order(self, slot: Slot | None) -> None:
        """Instead of sending this slot's response, close the connection. Earlier responses are sent first."""
        slot = slot or self._append_slot(0)
        slot.closes = True
        self.set_ready(slot)

    def set_ready(self, slot: Slot) -> None:
        """Mark a response as ready. If it is the oldest, queue it and the ready responses behind it for sending."""
        slot.is_ready = True
        slots = self.slots
        if not slots or slots[0] is not slot or self._client.is_closing:
            return

        if self.traces is not None:
            self.traces.mark_ready()

        while slots and slots[0].is_ready:
            slot = slots.popleft()
            if slot.closes:
                self._close_behind_answers()
                return
            self.unanswered_bytes -= slot.request_bytes
            self.parts.extend(slot.parts)

        if not slots:
            self.is_exclusive = self.is_produce_only = False
        self._client.answered()
        if self.traces is not None:
            self.traces.mark_sent()

    def _close_behind_answers(self) -> None:
        has_answers = bool(self.parts)
        self.flush()

        if has_answers:
            self._client.close_after_pause()
        else:
            self._client.close()

    def flush(self) -> None:
        """Send what is ready, as far as the socket takes it."""
        outgoing = self.parts
        if outgoing and not self.is_paused:
            if len(outgoing) == 1 and type(outgoing[0]) is bytes and not self.is_encrypted:
                self._send(outgoing.popleft())
            else:
                self.pump()
        if self.traces is not None:
            self.traces.mark_sent()

    def pump(self) -> None:
        """Send what may go out now: small pieces together in one call, large file regions without a copy."""
        outgoing = self.parts
        budget = MAX_SENT_PER_ITERATION_BYTES
        while outgoing and self._transport is not None and not self.is_paused:
            head = outgoing[0]
            if type(head) is FileRegion and head.size > COPIED_REGION_BYTES:
                budget -= self._send_region(head)
            else:
                budget -= self._send_small_pieces()

            if budget <= 0 and outgoing:
                self.resume_later()
                break

        if self.traces is not None:
            self.traces.mark_sent()

    def _send_small_pieces(self) -> int:
        """Join and send the pieces before the next large file region. Returns how much of the budget they use."""
        outgoing = self.parts
        pieces = []
        size = copied = 0

        while outgoing and copied < REFILL_BYTES and size < JOINED_BYTES:
            piece = outgoing[0]
            if type(piece) is FileRegion:
                if piece.size > COPIED_REGION_BYTES:
                    break
                piece = self._read_region(piece, piece.size)
                if piece is None:
                    return copied
                copied += len(piece)
            elif self.is_encrypted and len(piece) > REFILL_BYTES:
                whole = memoryview(piece)
                piece = whole[:REFILL_BYTES]
                outgoing[0] = whole[REFILL_BYTES:]
                copied += REFILL_BYTES
            else:
                outgoing.popleft()

            pieces.append(piece)
            size += len(piece) + PIECE_BYTES

        self._send(b"".join(pieces))
        return size

    def _send(self, data: bytes) -> None:
        size = len(data)
        self._metrics.bytes_sent += size
        self.sent_bytes += size

        try:  # Bypassing the transport is safe: its buffer is empty, or writing would be paused.
            sent = 0 if self.is_encrypted else native.write(self._socket_fd, data)
        except BlockingIOError:
            sent = 0
        except OSError as error:
            self._sending_failed(error)
            return

        if sent < size:
            assert self._transport is not None
            self._transport.write(data[sent:])

    def _send_region(self, region: FileRegion) -> int:
        """Send from the first region. Returns the number of bytes sent."""
        sent = 0
        copied_bytes = REFILL_BYTES
        if system.has_sendfile and not self.is_encrypted:
            count = min(region.size, MAX_SENT_PER_ITERATION_BYTES)
            try:
                sent = os.sendfile(self._socket_fd, region.handle.fd, region.position, count)
            except BlockingIOError:
                copied_bytes = TOKEN_BYTES
            except OSError as error:
                if error.errno != errno.EIO:  # EIO comes from the file, and the read below reports it
                    self._sending_failed(error)
                    return 0

        if sent:
            self._metrics.bytes_sent += sent
            self.sent_bytes += sent
            self._has_left(region, sent)
            return sent

        data = self._read_region(region, copied_bytes)
        if data is None:
            return 0

        self._metrics.bytes_sent += len(data)
        self.sent_bytes += len(data)
        assert self._transport is not None
        self._transport.write(data)
        return len(data)

    def _read_region(self, region: FileRegion, size: int) -> bytes | None:
        """Read up to ``size`` bytes of the first region. If the read fails, drop the connection and return None."""
        try:
            data = native.pread(region.handle.fd, min(region.size, size), region.position)
        except OSError as error:
            region.handle.has_failed = True
            self._client.drop(f"a log file couldn't be read: {error}")
            return None
        if not data:
            region.handle.has_failed = True
            self._client.drop("a log file ended before its region did")
            return None
        self._has_left(region, len(data))
        return data

    def _has_left(self, region: FileRegion, count: int) -> None:
        region.position += count
        region.size -= count
        if region.size == 0:
            self.parts.popleft()
            region.handle.unpin()

    def resume_later(self) -> None:
        """Send the rest and handle the next requests after the other connections have had their turn."""
        if not self.is_resume_due:
            self.is_resume_due = True
            self._client.schedule(self._resume_after_others)

    def _resume_after_others(self) -> None:
        self.is_resume_due = False
        self.pump()
        self._client.resume()

    def _sending_failed(self, error: OSError) -> None:
        if isinstance(error, ConnectionError):  # the client has disconnected, which isn't worth logging
            self._client.abort()
        else:
            self._client.drop(f"sending failed: {error}")

    @property
    def has_unanswered(self) -> bool:
        """Whether an answer isn't ready or hasn't been sent."""
        return bool(self.slots or self.parts)

    @property
    def is_sending(self) -> bool:
        """Whether an answer is being sent."""
        return self.is_paused or bool(self.parts)

    @property
    def unsent_bytes(self) -> int:
        """The memory used by responses that are being sent."""
        held = 0 if self._transport is None else self._transport.get_write_buffer_size()
        return held + sum(len(part) for part in self.parts if type(part) is not FileRegion)
