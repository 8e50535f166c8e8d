"""The common part of both ends of a connection between nodes: receiving frames, sending, and closing."""

import asyncio
import logging
from collections.abc import Iterator
from typing import cast

from walrusmq.consensus.transport.counters import TransportCounters
from walrusmq.consensus.transport.framing import FrameReader
from walrusmq.protocol.errors import MalformedMessage
from walrusmq.runtime.network.address import address_text
from walrusmq.runtime.network.sockets import KEEPALIVE_PROBES, keep_alive
from walrusmq.runtime.system import system
from walrusmq.runtime.tls import channel_binding

logger = logging.getLogger("walrusmq.transport")

KEEPALIVE_IDLE_S = 5
KEEPALIVE_INTERVAL_S = 2
SEND_TIMEOUT_S = KEEPALIVE_IDLE_S + KEEPALIVE_INTERVAL_S * KEEPALIVE_PROBES


class FramedConnection(asyncio.BufferedProtocol):
    """A TCP connection. Subclasses handle the frames. Everything runs on the event loop's thread."""

    def __init__(self, max_frame_bytes: int, counters: TransportCounters) -> None:
        self.peer_host = "?"
        self.peer_address = "?"
        #: Whether the connection was ever established.
        self.is_connected = False
        self.is_closing = False
        self.written_bytes = 0
        self._counters = counters
        self._reader = FrameReader(max_frame_bytes)
        self._transport: asyncio.Transport | None = None
        self._frames: Iterator[memoryview] | None = None
        self._is_write_paused = False

    @property
    def is_plaintext(self) -> bool:
        """Whether the connection is established without TLS."""
        return self._transport is not None and not channel_binding(self._transport)

    def frame_received(self, frame: memoryview) -> None:
        """Handle a frame. It is only valid until this returns. Raises MalformedMessage."""
        raise NotImplementedError

    def may_go_on(self) -> bool:
        """Whether the next frame may be handled now. If not, call ``resume`` later."""
        return True

    def malformed(self, error: MalformedMessage) -> None:
        """The received bytes were invalid. The connection is being closed."""
        raise NotImplementedError

    def ended(self, error: Exception | None) -> None:
        """The connection is closed."""
        raise NotImplementedError

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports have the methods of asyncio.Transport, but don't inherit from it.
        transport = cast(asyncio.Transport, transport)
        self._transport = transport
        self.is_connected = True
        self.peer_host, port, *_ = transport.get_extra_info("peername") or ("?", 0)
        self.peer_address = address_text(self.peer_host, port)
        keep_alive(
            transport.get_extra_info("socket"),
            idle_s=KEEPALIVE_IDLE_S,
            interval_s=KEEPALIVE_INTERVAL_S,
            send_timeout_s=SEND_TIMEOUT_S,
        )

    def connection_lost(self, error: Exception | None) -> None:
        self.is_closing = True
        self._transport = None
        self._frames = None
        self.ended(error)

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._reader.space()

    def buffer_updated(self, count: int) -> None:
        self._counters.bytes_received += count
        self._frames = self._reader.received(count)
        self._handle_frames()

    def pause_writing(self) -> None:
        self._is_write_paused = True

    def resume_writing(self) -> None:
        self._is_write_paused = False
        self.resume()

    def resume(self) -> None:
        """Handle the received frames, then resume reading."""
        if self._frames is not None:
            self._handle_frames()
            if self._frames is None and self._transport is not None and not self.is_closing:
                self._transport.resume_reading()

    def _handle_frames(self) -> None:
        """Handle frames while `may_go_on` allows it. Reading pauses if any are left, since they occupy the buffer."""
        frames = self._frames
        if frames is None or self.is_closing:
            return

        try:
            while self.may_go_on():
                frame = next(frames, None)
                if frame is None:
                    self._frames = None
                    return

                self.frame_received(frame)
                if self.is_closing:
                    return
        except MalformedMessage as error:
            self.abort()
            self.malformed(error)
        except Exception:
            # a bug must not stop the node: it closes this connection, and the log has the traceback
            logger.exception("failed to handle a frame from %s", self.peer_address)
            self.abort()
        else:
            if self._transport is not None:
                self._transport.pause_reading()

    def limit_frames(self, max_frame_bytes: int) -> None:
        """Set the largest size for all further frames."""
        self._reader.max_frame_bytes = max_frame_bytes

    @property
    def is_mid_frame(self) -> bool:
        """Whether a part of a frame was received."""
        return self._reader.is_mid_frame

    @property
    def unsent_bytes(self) -> int:
        """Written bytes that the kernel hasn't taken yet."""
        return 0 if self._transport is None else self._transport.get_write_buffer_size()

    def undelivered_bytes(self) -> int:
        """Written bytes that haven't reached the peer's machine, as far as the system tells."""
        if self._transport is None or self._transport.is_closing():
            return 0
        return self.unsent_bytes + system.unacknowledged_bytes(self._transport.get_extra_info("socket"))

    def write(self, frame: bytes) -> None:
        """Send a frame. It is dropped if the connection is closed."""
        if self._transport is not None and not self.is_closing and not self._transport.is_closing():
            self._counters.bytes_sent += len(frame)
            self.written_bytes += len(frame)
            self._transport.write(frame)

    def close(self) -> None:
        """Close after all written bytes were sent."""
        if self._transport is not None and not self.is_closing:
            self.is_closing = True
            self._transport.close()

    def abort(self) -> None:
        """Close at once, and drop unsent bytes."""
        self.is_closing = True
        if self._transport is not None:
            self._transport.abort()
