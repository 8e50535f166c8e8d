"""One TLS connection. It acts as an asyncio protocol towards the socket, and as a transport towards the application.

asyncio has such a layer too. But it keeps 256 KB for each connection, reads ahead without regard to the protocol's
limits, and tells a server nothing about handshakes that are in progress or have failed.

Here, a *record* is a TLS record, and *the protocol* is the application's. The *low
water* mark (SO_RCVLOWAT) is how many bytes must arrive before the kernel wakes the loop.
"""

import asyncio
import contextlib
import hashlib
import ssl
from collections.abc import Callable
from typing import Any, Protocol, cast

from walrusmq._pickling import PicklableError
from walrusmq.runtime.network.sockets import set_low_water

#: The most bytes that one record takes on the wire (RFC 5246, 6.2.3).
MAX_RECORD_BYTES = 5 + (1 << 14) + 2048
#: The most that is read from a socket at a time. The connections of one owner share the buffer.
RECEIVE_BYTES = 1 << 20
#: How much OpenSSL gets at a time, to decrypt and to encrypt. A connection's buffers never shrink from these sizes.
DECRYPTED_BYTES = 1 << 15
ENCRYPTED_BYTES = 1 << 17
#: A handshake takes a few KB, even with a long chain of certificates.
MAX_HANDSHAKE_BYTES = 1 << 17
#: Limits a loop iteration to about a millisecond, even if the peer sends only one byte in each record.
MAX_RECORDS_PER_ITERATION = 1024
#: Waiting for less than this isn't worth two system calls.
MIN_LOW_WATER_BYTES = 1024
#: After this long, what has arrived is read anyway. Linux acknowledges small packets that aren't read only after 40 ms,
#: and a peer that has filled its congestion window with them sends nothing more until then.
LOW_WATER_S = 0.002

_HANDSHAKE_RECORD = 0x16
_ALERT_RECORD = 0x15
_NOTHING = memoryview(b"")


class NotTls(PicklableError, ssl.SSLError):
    """The peer doesn't speak TLS."""

    def __init__(self, start: bytes) -> None:
        super().__init__("the peer doesn't speak TLS")
        self.start = start


class Owner(Protocol):
    """The acceptor or dialer that created a connection, and is told how its handshake goes."""

    receive_view: memoryview

    def schedule(self, connection: TlsConnection, step: Callable[[], None]) -> None:
        """Run a step of a handshake, now or later. It may take a few milliseconds."""

    def began(self, connection: TlsConnection) -> None:
        """The socket is connected."""

    def established(self, connection: TlsConnection) -> asyncio.BaseProtocol | None:
        """The handshake is done. Returns the protocol that takes over, or None to close the connection."""

    def without_tls(self, connection: TlsConnection) -> asyncio.BaseProtocol | None:
        """The peer doesn't speak TLS. Returns the protocol that takes the socket over, or None if that is a failure."""

    def failed(self, connection: TlsConnection, error: OSError) -> bytes:
        """The handshake has failed. Returns what to tell a peer that doesn't speak TLS."""

    def abandoned(self, connection: TlsConnection) -> None:
        """The socket was closed before a protocol took over."""


class TlsConnection(asyncio.BufferedProtocol, asyncio.Transport):
    """Encrypts one connection. The application's protocol is attached only after the handshake."""

    def __init__(self, owner: Owner, context: ssl.SSLContext, own_certificate: bytes | None) -> None:
        """``own_certificate`` is given at the accepting end, in DER."""
        super().__init__()
        self._owner = owner
        self._own_certificate = own_certificate
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self.session = context.wrap_bio(self._incoming, self._outgoing, server_side=own_certificate is not None)

        self.handshake_bytes = 0
        """How much the peer has sent during the handshake."""
        self.has_replied = False
        """Whether this end has sent anything. At the accepting end, the costly part of the handshake is then done."""
        self.has_failed = False
        self.expected_bytes = 0
        """How much the protocol needs before it can continue. If less arrives, the read may be delayed."""

        self._read = cast("Callable[[int, memoryview], int]", self.session.read)  # with a buffer, it returns a count
        self._loop = asyncio.get_running_loop()
        self._socket: asyncio.Transport
        self._protocol: asyncio.BufferedProtocol | None = None

        #: Received, and not yet given to OpenSSL.
        self._held = _NOTHING
        #: At most this much of an incomplete record is inside OpenSSL.
        self._partial_bytes = 0
        self._low_water = 1
        self._low_water_timer: asyncio.TimerHandle | None = None

        #: How many records this loop iteration has decrypted, and whether more may be waiting.
        self._records = 0
        self._has_more = False

        self._error: OSError | None = None
        self._is_reading = True
        self._is_resume_due = False
        self._has_peer_ended = False
        self._has_said_goodbye = False

    # As the protocol of the socket's transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._socket = cast(asyncio.Transport, transport)  # uvloop's transports aren't subclasses
        self._owner.began(self)
        if self._own_certificate is None:
            self._shake_hands()

    def connection_lost(self, error: Exception | None) -> None:
        protocol = self._protocol
        self._protocol = None
        self._held = _NOTHING
        if self._low_water_timer is not None:
            self._low_water_timer.cancel()

        if protocol is None:
            self._owner.abandoned(self)
        else:
            error = self._error or error
            self._error = None
            protocol.connection_lost(error)

    def get_buffer(self, sizehint: int) -> memoryview:
        """Read about as much as the protocol has room for, so that its limits on memory hold."""
        room = 0 if self._protocol is None else len(cast(memoryview, self._protocol.get_buffer(-1)))
        return self._owner.receive_view[: room + MAX_RECORD_BYTES]

    def buffer_updated(self, count: int) -> None:
        received = self._owner.receive_view[:count]
        if self._protocol is None:
            self._continue_handshake(received)
        else:
            self._deliver(memoryview(bytes(self._held) + received) if self._held else received)

    def eof_received(self) -> bool:
        if self._protocol is not None:
            self._protocol.eof_received()
        return False

    def pause_writing(self) -> None:
        if self._protocol is not None:
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        if self._protocol is not None:
            self._protocol.resume_writing()

    def _continue_handshake(self, received: memoryview) -> None:
        is_first = not self.handshake_bytes
        self.handshake_bytes += len(received)
        if self.handshake_bytes > MAX_HANDSHAKE_BYTES:
            self._fail(OSError(f"the handshake has more than {MAX_HANDSHAKE_BYTES} bytes"))
            self.abort()
        elif is_first and received[0] not in (_HANDSHAKE_RECORD, _ALERT_RECORD):
            self._continue_without_tls(received)
        elif not self.has_failed:
            self._incoming.write(received)
            self._socket.pause_reading()
            self._owner.schedule(self, self._shake_hands)

    def _continue_without_tls(self, received: memoryview) -> None:
        plain = self._owner.without_tls(self)
        if plain is None:
            self._fail(NotTls(bytes(received[:8])))
            return

        protocol = plain if isinstance(plain, asyncio.BufferedProtocol) else _Unbuffered(plain)
        self._socket.set_protocol(protocol)
        protocol.connection_made(self._socket)

        buffer = cast(memoryview, protocol.get_buffer(-1))
        if len(received) > len(buffer):  # far more than any greeting
            self._socket.abort()
            return
        buffer[: len(received)] = received
        protocol.buffer_updated(len(received))

    def _shake_hands(self) -> None:
        if self._socket.is_closing():
            return

        self._socket.resume_reading()
        try:
            self.session.do_handshake()
        except ssl.SSLWantReadError:
            self._flush()
            return
        except ssl.SSLError as error:
            self._fail(error.with_traceback(None))
            return

        self._flush()
        protocol = self._owner.established(self)
        if protocol is None:
            self.abort()
            return

        self._protocol = protocol if isinstance(protocol, asyncio.BufferedProtocol) else _Unbuffered(protocol)
        self._protocol.connection_made(self)
        if self._incoming.pending:
            self._deliver_later()

    def _fail(self, error: OSError) -> None:
        """Tell the peer, and let it close. If we closed while it still sends, a reset could overtake our alert."""
        if self.has_failed:
            return
        self.has_failed = True
        self._outgoing.write(self._owner.failed(self, error))
        self._flush()
        if not self._socket.is_closing():
            with contextlib.suppress(OSError):  # the peer has gone already
                self._socket.write_eof()

    def _deliver(self, received: memoryview) -> None:
        """Decrypt into the protocol's buffers, until nothing is left or it pauses."""
        protocol = self._protocol
        self._held = received
        self._records = 0
        self._has_more = True

        while protocol is not None and self._has_more and self._is_reading and not self._socket.is_closing():
            if self._has_peer_ended:
                protocol.eof_received()
                self.close()
            elif self._records >= MAX_RECORDS_PER_ITERATION:
                self._deliver_later()
                break
            elif count := self._decrypt(cast(memoryview, protocol.get_buffer(-1))):
                protocol.buffer_updated(count)

        if self._socket.is_closing():
            self._held = _NOTHING
            return

        self._held = memoryview(bytes(self._held)) if self._held else _NOTHING
        if self._outgoing.pending:
            self._flush()

        missing = self.expected_bytes - self._partial_bytes
        self._wait_for(missing if missing >= MIN_LOW_WATER_BYTES else 1)

    def _wait_for(self, low_water: int) -> None:
        """Have the kernel wake the loop once this many bytes have arrived. Several waits in a row share one timer."""
        if low_water != self._low_water:
            self._low_water = low_water
            set_low_water(self._socket.get_extra_info("socket"), low_water)
            if self._low_water_timer is None and low_water > 1:
                self._low_water_timer = self._loop.call_later(LOW_WATER_S, self._stop_waiting)

    def _stop_waiting(self) -> None:
        self._low_water_timer = None
        if not self._socket.is_closing():
            self._wait_for(1)

    def _decrypt(self, buffer: memoryview) -> int:
        """Fill the buffer as far as possible, and return the byte count. librdkafka sends 16 KB in about 90 records."""
        incoming = self._incoming
        read = self._read
        held = self._held
        records = self._records
        room = len(buffer)
        have = 0
        pending = incoming.pending

        try:
            while have < room and records < MAX_RECORDS_PER_ITERATION:
                if pending < MAX_RECORD_BYTES and held:
                    pending += incoming.write(held[:DECRYPTED_BYTES])
                    held = held[DECRYPTED_BYTES:]

                records += 1
                if not (count := read(room, buffer[have:])):
                    self._has_peer_ended = True
                    break

                have += count
                if not (pending := incoming.pending) and not held:
                    self._has_more = have == room  # if the buffer is full, OpenSSL may hold more plaintext
                    break
            pending = 0
        except ssl.SSLWantReadError:
            self._has_more = bool(held)
        except ssl.SSLZeroReturnError:
            self._has_peer_ended = True
        except ssl.SSLError as error:
            self._break(error)
            return 0

        self._partial_bytes = pending if have else self._partial_bytes + pending
        self._held = held
        self._records = records
        return have

    def _deliver_later(self) -> None:
        """Go on in the next iteration: the protocol's buffer may be one that another connection is using now."""
        self._socket.pause_reading()
        if not self._is_resume_due:
            self._is_resume_due = True
            self._loop.call_soon(self._resume_after_others)

    def _resume_after_others(self) -> None:
        self._is_resume_due = False
        try:
            self._deliver(self._held)
        except BaseException:  # as the socket's transport does if its protocol fails
            self.abort()
            raise
        if self._is_reading and not self._is_resume_due and not self._socket.is_closing():
            self._socket.resume_reading()

    def _flush(self) -> None:
        data = self._outgoing.read()
        if data and not self._has_said_goodbye and not self._socket.is_closing():
            self.has_replied = True
            self._socket.write(data)

    def _break(self, error: ssl.SSLError) -> None:
        self._error = error.with_traceback(None)
        self._flush()
        self.abort()

    # As the transport of the protocol above

    def write(self, data: bytes | bytearray | memoryview) -> None:
        rest = memoryview(data)
        while rest and not self._socket.is_closing():
            try:
                rest = rest[self.session.write(rest[:ENCRYPTED_BYTES]) :]
            except ssl.SSLError as error:
                self._break(error)
                return
            self._socket.write(self._outgoing.read())

    def write_eof(self) -> None:
        self._send_close_notify()
        if not self._socket.is_closing():
            self._socket.write_eof()

    def close(self) -> None:
        if not self._socket.is_closing():
            self._send_close_notify()
            self._socket.close()

    def _send_close_notify(self) -> None:
        with contextlib.suppress(ssl.SSLError):  # OpenSSL wants the peer's close_notify, which we don't wait for
            self.session.unwrap()
        self._flush()
        self._has_said_goodbye = True

    def abort(self) -> None:
        self._socket.abort()

    def is_closing(self) -> bool:
        return self._socket.is_closing()

    def is_reading(self) -> bool:
        return self._is_reading and not self._socket.is_closing()

    def pause_reading(self) -> None:
        self._is_reading = False
        if not self._socket.is_closing():
            self._socket.pause_reading()

    def resume_reading(self) -> None:
        if not self._is_reading and not self._socket.is_closing():
            self._is_reading = True
            self._deliver_later()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._socket.set_write_buffer_limits(high, low)

    def get_write_buffer_size(self) -> int:
        return self._socket.get_write_buffer_size()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        match name:
            case "sslcontext":
                return self.session.context
            case "ssl_object":
                return self.session
            case "channel_binding":
                return hashlib.sha256(self._own_certificate or self.session.getpeercert(True) or b"").digest()
        return self._socket.get_extra_info(name, default)


class _Unbuffered(asyncio.BufferedProtocol):
    """Gives a buffer to a protocol that takes bytes, such as that of asyncio's streams."""

    def __init__(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = cast(asyncio.Protocol, protocol)
        self._buffer = memoryview(bytearray(MAX_RECORD_BYTES))

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._protocol.connection_made(transport)

    def connection_lost(self, error: Exception | None) -> None:
        self._protocol.connection_lost(error)

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer

    def buffer_updated(self, count: int) -> None:
        self._protocol.data_received(bytes(self._buffer[:count]))

    def eof_received(self) -> bool | None:
        return self._protocol.eof_received()

    def pause_writing(self) -> None:
        self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._protocol.resume_writing()
