"""A *link*: one connection from the gateway to a node's client port, on behalf of one client.

A link begins with a *greeting*, an ApiVersions request that confirms the node's identity and names the client. After
that, requests are pipelined, and answered in order.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from functools import cache, lru_cache, partial
from mmap import mmap
from struct import Struct
from typing import TYPE_CHECKING, Any, NamedTuple, cast

import walrusmq
from walrusmq.broker.forwarding.stale_clients import GATEWAY_CLIENT_ID
from walrusmq.broker.gateway.response_memory import Account
from walrusmq.broker.handlers.api_versions import FIRST_VERSION_WITH_EXPECTATIONS
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.security.gateway_tokens import Client
from walrusmq.broker.server.handling import API_VERSIONS_KEY
from walrusmq.broker.server.request_memory import LARGEST_POOLED_BYTES
from walrusmq.protocol.codec import Codec, codec
from walrusmq.protocol.errors import ErrorCode, MalformedMessage
from walrusmq.protocol.frames import (
    FRAME_SIZE_BYTES,
    LARGEST_FRAME_BYTES,
    FrameReader,
    RequestHeader,
    decode_response,
    encode_request,
    request_header_version,
    response_header_version,
)
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.network.address import HostPort, is_loopback
from walrusmq.runtime.network.dialing import dial
from walrusmq.runtime.system import system
from walrusmq.runtime.tls import channel_binding
from walrusmq.runtime.work.tasks import start_task

if TYPE_CHECKING:
    from walrusmq.runtime.tls.handshakes import TlsDialer

logger = logging.getLogger("walrusmq.gateway")

#: Smaller pieces of requests are joined, and sent in one system call. Larger ones aren't copied.
JOINED_BYTES = 1 << 16
#: The most that one link sends in one iteration of the event loop.
MAX_SENT_PER_ITERATION_BYTES = 1 << 21
#: The size limit for the first response. A non-Kafka server may announce any size.
MAX_GREETING_BYTES = 1 << 16
#: Later responses may have any size that a frame allows. ``response_memory.py`` limits their total.
MAX_RESPONSE_BYTES = LARGEST_FRAME_BYTES
#: Responses up to this size are read without reserving memory.
MAX_UNCOUNTED_BYTES = 1 << 15
#: How much is read at a time, except for the rest of a long answer. One iteration handles all answers in a read.
RECEIVE_BYTES = 1 << 15
#: The rate limit for log lines about one node.
LINES_PER_S = 1
#: How much is read at a time while memory is short, since a link has to buffer these bytes while it waits for memory.
SHORT_RECEIVE_BYTES = 1 << 12
#: How many request headers are kept encoded.
MAX_KEPT_HEADERS = 256
NOT_THE_NODE = "something else answers at its address"

_SIZE = Struct(">I")


class NoResponse(NamedTuple):
    """The outcome of a request whose node can't be reached."""

    reason: str
    was_sent: bool
    """Whether the node may have acted on the request."""


type Done = Callable[[memoryview | NoResponse], None]
"""Receives the response frame without its size prefix, and may keep it."""


class PendingResponse(asyncio.Future[memoryview | NoResponse]):
    """A `Done` callback in the form of a future, for a response that may be long.

    The link reserves memory from ``account`` before it reads the response, and skips it if the future is cancelled.
    """

    def __init__(self, account: Account) -> None:
        super().__init__()
        self.account = account

    def __call__(self, outcome: memoryview | NoResponse) -> None:
        if not self.done():
            self.set_result(outcome)


class Format(NamedTuple):
    """How one version of an API is written and read."""

    request: Codec[Any]
    response: Codec[Any]
    body_at: int
    """Where the response begins in a frame: after the header, to which nodes add no tagged fields."""


@cache
def format_of(api_key: int, version: int) -> Format:
    """The format of a version that is served."""
    api = API_BY_KEY[api_key]
    body_at = 5 if response_header_version(api_key, version) else 4
    return Format(codec(api.request, version), codec(api.response, version), body_at)


@lru_cache(MAX_KEPT_HEADERS)
def header(api_key: int, version: int, client_id: str | None) -> bytes:
    """An encoded request header. It needs no correlation id, since answers come in order."""
    fields = RequestHeader(api_key=api_key, api_version=version, client_id=client_id)
    return codec(RequestHeader, request_header_version(api_key, version)).encode(fields)


class Upstream:
    """One node, and all links to it."""

    def __init__(self, node_id: int, node: Services) -> None:
        self.node_id = node_id
        self.cluster_id = node.me.cluster_id
        self.slicer = node.slicer
        self.gateway_id = node.me.node_id
        self.tokens = node.gateway_tokens
        self.needs_clients = node.knows_clients
        self.links: set[Link] = set()
        self.probe: Link | None = None
        self.receive_view = memoryview(bytearray(RECEIVE_BYTES))
        self.silent_checks = 0
        self.forwarded = 0
        self.failures = 0
        self._monotonic = node.clock.monotonic
        self._lines = LogBudget(LINES_PER_S)

    def report(self, reason: str) -> None:
        """Count and log that requests got no answer."""
        self.failures += 1
        more = self._lines.admit(self._monotonic())
        if more is not None:
            logger.warning(
                "can't forward clients' requests to the client port of node %d: %s%s", self.node_id, reason, more
            )

    @property
    def owes_responses(self) -> bool:
        """Whether any request waits for this node."""
        return any(link.unanswered for link in self.links)

    def close_links(self, reason: str) -> None:
        """Close every client's link to this node."""
        for link in list(self.links):
            link.close(reason)


class Link(asyncio.BufferedProtocol):
    """Queues requests until the node has confirmed its identity. A closed link stays closed."""

    def __init__(self, upstream: Upstream, client: Client | None = None) -> None:
        """The node will treat the link as ``client``. A link that only probes the node's health has no client."""
        self._client = client
        self._token = b""
        self.failure: str | None = None
        """Why the link is closed; None while it is open."""
        self.unanswered: deque[Done] = deque()
        self._upstream = upstream
        self._loop = asyncio.get_running_loop()
        self._connecting: asyncio.Task[None] | None = None
        self._transport: asyncio.Transport | None = None
        self._is_confirmed = False
        self._is_paused = False
        self._unsent: deque[bytes | memoryview] = deque()
        self._reader = FrameReader(upstream.receive_view, MAX_GREETING_BYTES - FRAME_SIZE_BYTES, _allocate)

    def open(self, address: HostPort, tls: TlsDialer | None = None) -> None:
        """Start connecting."""
        self._upstream.links.add(self)
        self._connecting = start_task(self._connect(address, tls), name="gateway link")

    def send(self, parts: list[Any], done: Done) -> None:
        """Send a request, given as header and body. ``done`` is called once, and never before this returns."""
        if self.failure is not None:
            self._give_up(done, NoResponse(self.failure, was_sent=False))
            return

        self._upstream.forwarded += 1
        size = sum(map(len, parts))
        unsent = self._unsent
        self.unanswered.append(done)

        if self._is_confirmed and not unsent:
            if len(self.unanswered) == 1 and size <= JOINED_BYTES:
                assert self._transport is not None
                self._transport.write(b"".join((_SIZE.pack(size), *parts)))
                return
            self._loop.call_soon(self._flush)  # the client is pipelining, so more may follow in this loop iteration

        unsent.append(_SIZE.pack(size))
        unsent.extend(parts)

    def close(self, reason: str) -> None:
        """Close the connection, and fail the requests that have no answer."""
        if self.failure is not None:
            return

        self.failure = f"the gateway can't reach node {self._upstream.node_id}: {reason}"
        self._upstream.links.discard(self)
        self._upstream.tokens.withdraw(self._token)
        if self._transport is not None:
            self._transport.abort()
        elif self._connecting is not None:
            self._connecting.cancel()

        self._unsent.clear()
        self._reader.skip()
        while self.unanswered:
            self._give_up(self.unanswered.popleft(), NoResponse(self.failure, self._is_confirmed))

    def _give_up(self, done: Done, outcome: NoResponse) -> None:
        self._upstream.slicer.schedule(partial(done, outcome))

    def _fail(self, reason: str) -> None:
        if self.unanswered:
            self._upstream.report(reason)
        self.close(reason)

    async def _connect(self, address: HostPort, tls: TlsDialer | None) -> None:
        try:
            if tls is None:
                await dial(self, *address)
            else:
                await tls.connect(self, *address)
        except OSError as error:
            self._fail(str(error))

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if self.failure is not None:
            self._transport.abort()
            return

        peer = transport.get_extra_info("peername")
        if peer and is_loopback(peer[0]):
            system.send_unpaced(transport.get_extra_info("socket"))

        # Containers swap addresses, so this address may belong to another cluster by now (KIP-1242).
        request = ApiVersionsRequest(
            client_software_name=GATEWAY_CLIENT_ID,
            client_software_version=walrusmq.__version__.partition("+")[0],
            cluster_id=self._upstream.cluster_id,
            node_id=self._upstream.node_id,
        )
        if self._client is not None:
            self._token = self._upstream.tokens.issue(self._upstream.node_id, channel_binding(transport), self._client)
            request.gateway_id = self._upstream.gateway_id
            request.gateway_token = self._token
        self._transport.write(encode_request(request, FIRST_VERSION_WITH_EXPECTATIONS, client_id=GATEWAY_CLIENT_ID))

    def connection_lost(self, error: Exception | None) -> None:
        self._fail(str(error or "it closed the connection"))

    def pause_writing(self) -> None:
        self._is_paused = True

    def resume_writing(self) -> None:
        self._is_paused = False
        self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        unsent = self._unsent
        transport = self._transport
        budget = MAX_SENT_PER_ITERATION_BYTES
        assert transport is not None
        while unsent and not self._is_paused and not transport.is_closing():
            if budget <= 0:
                self._loop.call_soon(self._flush)
                return
            piece = self._next_piece()
            budget -= len(piece)
            transport.write(piece)

    def _next_piece(self) -> bytes | memoryview:
        unsent = self._unsent
        if len(unsent[0]) > JOINED_BYTES:
            large = memoryview(unsent.popleft())
            if len(large) > MAX_SENT_PER_ITERATION_BYTES:
                unsent.appendleft(large[MAX_SENT_PER_ITERATION_BYTES:])
            return large[:MAX_SENT_PER_ITERATION_BYTES]
        small = []
        size = 0
        while unsent and size < 4 * JOINED_BYTES and len(unsent[0]) <= JOINED_BYTES:
            size += len(unsent[0])
            small.append(unsent.popleft())
        return b"".join(small)

    def get_buffer(self, sizehint: int) -> memoryview:
        pending = self._pending()
        is_short = pending is not None and pending.account.memory.is_short
        return self._reader.buffer(SHORT_RECEIVE_BYTES if is_short else None)

    def buffer_updated(self, count: int) -> None:
        self._upstream.silent_checks = 0
        try:
            for frame in self._reader.frames(count):
                if self._is_confirmed:
                    self.unanswered.popleft()(frame)
                else:
                    self._confirm(frame)
                if self.failure is not None:
                    return
        except MalformedMessage:
            if self._is_confirmed:
                raise
            self._fail(NOT_THE_NODE)

        if self._reader.announced_bytes > MAX_UNCOUNTED_BYTES and (pending := self._pending()) is not None:
            self._wait_for_memory(pending)

    def _pending(self) -> PendingResponse | None:
        """Return the `PendingResponse` that the next frame belongs to, if any."""
        done = self.unanswered[0] if self._is_confirmed and self.unanswered else None
        return done if isinstance(done, PendingResponse) else None

    def _wait_for_memory(self, pending: PendingResponse) -> None:
        """Receive the rest of a response as soon as there is memory for it. Skip it if nobody wants it any more."""
        transport = self._transport
        assert transport is not None

        def resume(_: object) -> None:
            if self.failure is None:
                if pending.done():
                    self._reader.skip()
                transport.resume_reading()

        if pending.done():
            self._reader.skip()
        elif (granted := pending.account.reserve(self._reader.announced_bytes)) is not None:
            transport.pause_reading()
            pending.add_done_callback(lambda _: granted.cancel())
            granted.add_done_callback(resume)

    def _confirm(self, frame: memoryview) -> None:
        code = decode_response(frame, API_VERSIONS_KEY, FIRST_VERSION_WITH_EXPECTATIONS)[0].error_code
        is_unidentified = self._upstream.tokens.withdraw(self._token) and self._upstream.needs_clients
        if code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED or (is_unidentified and not code):
            self._fail("it couldn't ask this node who the client is")
        elif code:
            self._fail(NOT_THE_NODE)
        else:
            self._is_confirmed = True
            self._reader.max_bytes = MAX_RESPONSE_BYTES
            self._flush()


def _allocate(size_bytes: int) -> mmap | bytearray:
    """Allocate a buffer. A large one is memory-mapped, so that its pages are cleared on first use and not at once."""
    return system.private_memory(size_bytes) if size_bytes > LARGEST_POOLED_BYTES else bytearray(size_bytes)
