"""The accepting end of a connection between nodes. `Acceptor` creates one for each incoming connection.

It answers the handshake (the *hello*) first, and then requests in any order. A *stream* connection carries the record
batches that a leader replicates.
"""

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from walrusmq.consensus.transport.counters import TransportCounters
from walrusmq.consensus.transport.framed_connection import FramedConnection
from walrusmq.consensus.transport.framing import RequestStart, read_request, response_frame
from walrusmq.consensus.transport.hello import AcceptorHello, HelloIdentity, Peer
from walrusmq.consensus.transport.limits import TransportLimits
from walrusmq.consensus.transport.raft_messages import from_wire
from walrusmq.consensus.transport.receiver import Receiver
from walrusmq.protocol.codec import Decode, codec
from walrusmq.protocol.errors import ErrorCode, KafkaError, MalformedMessage
from walrusmq.protocol.messages.internal import (
    HELLO_KEY,
    HELLO_PROOF_KEY,
    INTERNAL_API_BY_KEY,
    PING_KEY,
    RAFT_MESSAGES_KEY,
    STREAM_KEY,
    InternalApi,
    Purpose,
)
from walrusmq.runtime.tls import channel_binding
from walrusmq.runtime.work.tasks import start_task

logger = logging.getLogger("walrusmq.transport")

MAX_ERROR_CHARACTERS = 1000
STREAM_API = INTERNAL_API_BY_KEY[STREAM_KEY]
STREAM_BUFFER_BYTES = 1 << 22
"""The stream keeps a buffer that has grown to this size, since the next frame will need it too."""


class Owner(Protocol):
    """The acceptor's interface, as a connection uses it."""

    identity: HelloIdentity
    now_ms: Callable[[], float]

    def opened(self, connection: AcceptedConnection) -> None: ...
    def greeted(self, connection: AcceptedConnection, peer: Peer) -> None: ...
    def refused(self, connection: AcceptedConnection, reason: str, why: str) -> None: ...
    def closed(self, connection: AcceptedConnection) -> None: ...


class AcceptedConnection(FramedConnection):
    """``peer`` is set once the hello is done; ``opened_ms`` and ``heard_ms`` are times of the acceptor's clock."""

    def __init__(
        self,
        acceptor: Owner,
        make_hello: Callable[[AcceptedConnection], AcceptorHello],
        receiver: Receiver,
        limits: TransportLimits,
        counters: TransportCounters,
    ) -> None:
        super().__init__(limits.unproven_frame_bytes, counters)
        self.peer: Peer | None = None
        self.opened_ms = acceptor.now_ms()
        self.heard_ms = self.opened_ms

        self._acceptor = acceptor
        self._hello = make_hello(self)
        self._receiver = receiver
        self._limits = limits

        self._tasks: set[asyncio.Task[None]] = set()
        self._urgent_tasks: set[asyncio.Task[None]] = set()
        self._decode_batches: Decode[Any] | None = None
        """Set on a stream connection, where nearly each frame is a StreamBatches request."""
        self._all_stored = b""
        """The encoded response that reports success for a whole StreamBatches request."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._hello.bind(channel_binding(transport))
        self._counters.connections_accepted += 1
        self._acceptor.opened(self)

    def buffer_updated(self, count: int) -> None:
        self.heard_ms = self._acceptor.now_ms()
        super().buffer_updated(count)

    def may_go_on(self) -> bool:
        return not self._is_write_paused and (not self._is_full(is_urgent=False) or self._is_for_control)

    def _is_full(self, *, is_urgent: bool) -> bool:
        if is_urgent:
            return len(self._urgent_tasks) >= self._limits.urgent_requests
        return len(self._tasks) >= self._limits.requests_in_work

    @property
    def _is_for_control(self) -> bool:
        return self.peer is not None and self.peer.purpose is Purpose.CONTROL

    def frame_received(self, frame: memoryview) -> None:
        peer = self.peer
        if peer is None:
            self._greet(frame)
            return
        start = read_request(frame)
        api_key, api_version, correlation_id, body = start
        if api_key == STREAM_KEY and api_version == peer.version and self._decode_batches is not None:
            request = _decode_whole(self._decode_batches, frame, body, STREAM_API)
            self._receiver.streamed(request, peer, partial(self._answer_batches, correlation_id))
        else:
            self._serve(frame, start, peer)

    def malformed(self, error: MalformedMessage) -> None:
        self._acceptor.refused(self, "bad_request" if self.peer else "bad_hello", str(error))

    def ended(self, error: Exception | None) -> None:
        self._counters.connections_accepted -= 1
        for task in self._tasks | self._urgent_tasks:
            task.cancel()
        self._acceptor.closed(self)

    def _greet(self, frame: memoryview) -> None:
        self.write(self._hello.received(frame))
        if self._hello.refusal is not None:
            self._acceptor.refused(self, self._hello.refusal.code.name.lower(), str(self._hello.refusal))
            self.close()
        elif self._hello.peer is not None:
            self.peer = self._hello.peer
            self.limit_frames(self._limits.frame_bytes(self.peer.purpose))
            if self.peer.purpose is Purpose.STREAM:
                self._expect_batches(self.peer.version)
            self._acceptor.greeted(self, self.peer)

    def _expect_batches(self, version: int) -> None:
        self._reader.kept_bytes = STREAM_BUFFER_BYTES
        self._decode_batches = codec(STREAM_API.request, version).decode
        self._all_stored = codec(STREAM_API.response, version).encode(STREAM_API.response())

    def _answer_batches(self, correlation_id: int, answer: Any) -> None:
        if answer.error_code or answer.refused:
            self._answer(STREAM_API, correlation_id, answer)
        else:
            self.write(response_frame(correlation_id, self._all_stored))

    def _serve(self, frame: memoryview, start: RequestStart, peer: Peer) -> None:
        api = INTERNAL_API_BY_KEY.get(start.api_key)
        if api is None or api.key in (HELLO_KEY, HELLO_PROOF_KEY) or peer.purpose not in api.purposes:
            raise MalformedMessage(f"API {start.api_key} isn't served on a {peer.purpose.name.lower()} connection")
        if start.api_version != peer.version:
            raise MalformedMessage(f"{api.name} v{start.api_version}, but the hello negotiated v{peer.version}")

        request = _decode_whole(codec(api.request, peer.version).decode, frame, start.body, api)
        if api.key == PING_KEY:
            self._answer(api, start.correlation_id, api.response())
        elif api.key == RAFT_MESSAGES_KEY:
            self._deliver_raft_messages(request, api, start, peer)
        elif self._is_full(is_urgent=api.is_urgent):
            code = ErrorCode.THROTTLING_QUOTA_EXCEEDED
            response = api.response(
                error_code=code, error_message="too many requests of this connection are in progress"
            )
            self._answer(api, start.correlation_id, response)
        else:
            self._begin(request, api, start, peer)

    def _deliver_raft_messages(self, request: Any, api: InternalApi, start: RequestStart, peer: Peer) -> None:
        """Acknowledge Raft messages before handling them. This only says that they arrived."""
        messages = from_wire(request, peer.node_id, self._acceptor.identity.node_id)
        self._answer(api, start.correlation_id, api.response())
        self._counters.raft_messages_received += len(messages)
        for message in messages:
            self._receiver.received(peer.node_id, message)

    def _begin(self, request: Any, api: InternalApi, start: RequestStart, peer: Peer) -> None:
        task = start_task(self._work(request, api, start.correlation_id, peer), name=f"{api.name} for a node")
        if api.is_urgent:
            self._urgent_tasks.add(task)
        else:
            self._tasks.add(task)
        task.add_done_callback(self._finished)

    async def _work(self, request: Any, api: InternalApi, correlation_id: int, peer: Peer) -> None:
        try:
            self._answer(api, correlation_id, await self._receiver.serve(request, peer))
        except KafkaError as error:
            text = (str(error) or error.code.name)[:MAX_ERROR_CHARACTERS]
            self._answer(api, correlation_id, api.response(error_code=error.code, error_message=text))
        except Exception:
            logger.exception("a %s request of node %d failed", api.name, peer.node_id)
            failed = api.response(error_code=ErrorCode.UNKNOWN_SERVER_ERROR, error_message="see the node's log")
            self._answer(api, correlation_id, failed)

    def _finished(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        self._urgent_tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            logger.error("failed to answer a request of %s", self.peer_address, exc_info=error)
            self.abort()
        self.resume()

    def _answer(self, api: InternalApi, correlation_id: int, answer: Any) -> None:
        assert self.peer is not None
        self.write(response_frame(correlation_id, codec(api.response, self.peer.version).encode(answer)))

    async def finish(self) -> None:
        """Wait until no request is in progress."""
        tasks = self._tasks | self._urgent_tasks
        if tasks:
            await asyncio.wait(tasks)


def _decode_whole(decode: Decode[Any], frame: memoryview, body: int, api: InternalApi) -> Any:
    """Decode the request that begins at ``body``. Raises MalformedMessage unless it ends where the frame does."""
    request, end = decode(frame, body)
    if end != len(frame):
        raise MalformedMessage(f"{len(frame) - end} bytes follow a {api.name} request")
    return request
