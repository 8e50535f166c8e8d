"""A small HTTP/1.1 server for the few pages that a node shows: GET and HEAD, no request bodies, everything bounded.

Written against RFC 9110 and 9112. It refuses anything that it doesn't understand, and closes the connection. It never
guesses, so it can't disagree with a proxy about where a request begins.
"""

from __future__ import annotations

import asyncio
import ipaddress
import logging
import re
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Mapping
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any, cast

from walrusmq.broker.server.refusals import LogBudget
from walrusmq.consensus.transport.listening import close_soon, has_closed

logger = logging.getLogger("walrusmq.http")

#: A request's line and headers. Prometheus sends about 300 bytes; proxies add a few hundred.
MAX_HEAD_BYTES = 8 << 10
#: The limit on open connections. Scrapers and probes need a handful. Beyond it, an idle one is closed, or else the one
#: that has had the most responses. So a flood of connections can't lock probes out.
MAX_CONNECTIONS = 64
#: The limit on log lines per second about refusals.
REFUSAL_LINES_PER_S = 1
#: The time allowed from connecting to the end of the first request's head.
HEAD_TIMEOUT_S = 10.0
#: From an answer to the end of the next request's head: longer than the usual scrape interval of 60 s.
IDLE_TIMEOUT_S = 90.0
#: How long a refused client may still send before it is cut off: closing at once could discard the response.
DRAIN_TIMEOUT_S = 1.0
#: How long the client of a stream may read nothing.
STALL_TIMEOUT_S = 30.0

# Neighbouring parts of a pattern never match the same byte, so the time is linear.
_TOKEN = rb"[!#$%&'*+\-.^_`|~0-9A-Za-z]+"
_EMPTY_LINES = re.compile(rb"(?:\r\n)*")
_REQUEST_LINE = re.compile(rb"(%s) ([!\"$-~]+) HTTP/([0-9])\.([0-9])" % _TOKEN)
_HEADER_LINE = re.compile(rb"(%s):([\t\x20-\x7e\x80-\xff]*)" % _TOKEN)
_ABSOLUTE_TARGET = re.compile(r"(?ai)https?://([^/?:][^/?]*)")
_HOST = re.compile(r"(?:\[([0-9A-Fa-f:.]+)\]|((?:[-A-Za-z0-9._~!$&'()*+,;=]|%[0-9A-Fa-f]{2})*))(?::[0-9]*)?")
_CONTENT_LENGTH = re.compile(r"[0-9]{1,19}")
_BLANKS = " \t"
_METHODS = ("GET", "HEAD")


@dataclass(slots=True)
class HttpRequest:
    """A request's head. Header names are in lower case; ``query`` is what follows the question mark in the target."""

    method: str
    path: str
    headers: Mapping[str, str]
    keeps_alive: bool
    query: str = ""
    peer: str = ""
    """The address of the client, without its port."""
    host: str = ""
    """The name or address that the client asked for: in lower case, without brackets or port. It may be empty."""


@dataclass(slots=True)
class HttpResponse:
    """A page's response. If there is a ``stream``, it follows the body until it ends or the client leaves."""

    status: int
    body: bytes
    content_type: str = "text/plain; charset=utf-8"
    headers: Mapping[str, str] = field(default_factory=dict)
    stream: AsyncGenerator[bytes, None] | None = None


class BadHttpRequest(Exception):
    """The request is malformed or unsupported. ``status`` is the response code."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


Page = Callable[[HttpRequest], Awaitable[HttpResponse]]
Guard = Callable[[HttpRequest], HttpResponse | None]
"""Sees each request before any page does, and returns a response to refuse it."""


def take_request(received: bytearray) -> HttpRequest | None:
    """Remove the first request from ``received``. None if it is incomplete. Raises ``BadHttpRequest``."""
    empty_lines = _EMPTY_LINES.match(received, 0, MAX_HEAD_BYTES)  # RFC 9112, 2.2: they are ignored
    start = empty_lines.end() if empty_lines else 0
    head, end, _ = bytes(received[start:MAX_HEAD_BYTES]).partition(b"\r\n\r\n")
    if end:
        del received[: start + len(head) + len(end)]
        return parse_head(head)
    if head not in (b"", b"\r") and not head[:1].isalpha():
        raise BadHttpRequest(400, "not an HTTP request")
    if head.count(b"\n") != head.count(b"\r\n"):
        raise BadHttpRequest(400, "lines must end with CR LF")
    if len(received) < MAX_HEAD_BYTES:
        return None
    if b" " in head and b"\n" not in head:
        raise BadHttpRequest(414, f"the request line is limited to {MAX_HEAD_BYTES} bytes")
    raise BadHttpRequest(431, f"request headers are limited to {MAX_HEAD_BYTES} bytes")


def parse_head(head: bytes) -> HttpRequest:
    """The request whose line and headers are ``head``, without the empty line at its end. Raises ``BadHttpRequest``."""
    line, *header_lines = head.split(b"\r\n")
    parts = _REQUEST_LINE.fullmatch(line)
    if parts is None:
        raise BadHttpRequest(400, "not an HTTP request")
    method, target, major, minor = (part.decode("ascii") for part in parts.groups())
    if major != "1":
        raise BadHttpRequest(505, "this server speaks HTTP/1.1")
    headers: dict[str, str] = {}
    for header_line in header_lines:
        header = _HEADER_LINE.fullmatch(header_line)
        if header is None:
            raise BadHttpRequest(400, "malformed header line")
        name, value = header[1].decode("ascii").lower(), header[2].decode("latin-1").strip(_BLANKS)
        headers[name] = f"{headers[name]}, {value}" if name in headers else value
    if minor != "0" and "host" not in headers:
        raise BadHttpRequest(400, "no Host header")
    host = _host_name(headers.get("host", ""))  # two Host headers were joined with a blank, which no host has
    _check_framing(minor, headers)
    if absolute := _ABSOLUTE_TARGET.match(target):  # RFC 9112, 3.2.2: its host counts, and not the header's
        host, target = _host_name(absolute[1]), target[absolute.end() :]
    elif not target.startswith("/") and (method, target) != ("OPTIONS", "*"):
        raise BadHttpRequest(400, "the target must be a path or an http URL")
    path, _, query = target.partition("?")
    return HttpRequest(method, path or "/", headers, _keeps_alive(minor, headers), query, host=host)


def _host_name(authority: str) -> str:
    """The host in ``host:port`` (RFC 3986, 3.2.2). Raises ``BadHttpRequest``."""
    if parts := _HOST.fullmatch(authority):
        with suppress(ValueError):
            return str(ipaddress.IPv6Address(parts[1])) if parts[1] else parts[2].lower()
    raise BadHttpRequest(400, "a request needs exactly one valid host")


def _check_framing(minor: str, headers: Mapping[str, str]) -> None:
    """Raise ``BadHttpRequest`` if it isn't certain where the request's body ends (RFC 9112, 6.1 and 6.3)."""
    if not _CONTENT_LENGTH.fullmatch(headers.get("content-length", "0")):
        raise BadHttpRequest(400, "invalid Content-Length")
    if "transfer-encoding" not in headers:
        return
    *others, last = (coding.strip(_BLANKS).lower() for coding in headers["transfer-encoding"].split(","))
    if last != "chunked" or "chunked" in others or minor == "0" or "content-length" in headers:
        raise BadHttpRequest(400, "invalid Transfer-Encoding")
    if any(others):
        raise BadHttpRequest(501, "no transfer coding but chunked is supported")


def _keeps_alive(minor: str, headers: Mapping[str, str]) -> bool:
    """Whether the connection can be reused. It can't after a request with a body, because bodies aren't read."""
    if "transfer-encoding" in headers or headers.get("content-length", "0") != "0":
        return False
    options = {option.strip().lower() for option in headers.get("connection", "").split(",")}
    return "keep-alive" in options if minor == "0" else "close" not in options


def encode_response(response: HttpResponse, *, with_body: bool, keeps_alive: bool) -> bytes:
    """The response's bytes; ``with_body`` is false for an answer to HEAD, which has the headers only."""
    lines = [
        f"HTTP/1.1 {response.status} {HTTPStatus(response.status).phrase}",
        f"Date: {http_date(time.time())}",
        f"Content-Type: {response.content_type}",
        *([f"Content-Length: {len(response.body)}"] if response.stream is None else []),
        "Cache-Control: no-store",
        f"Connection: {'keep-alive' if keeps_alive else 'close'}",
        *(f"{name}: {value}" for name, value in response.headers.items()),
    ]
    head = "\r\n".join(lines).encode("latin-1") + b"\r\n\r\n"
    return head + response.body if with_body else head


def http_date(seconds: float) -> str:
    """A time in seconds since 1970 in HTTP's form. Unlike ``strftime``, ``asctime`` ignores the locale."""
    weekday, month, day, clock, year = time.asctime(time.gmtime(seconds)).split()
    return f"{weekday}, {day:0>2} {month} {year} {clock} GMT"


class HttpConnection(asyncio.Protocol):
    """One connection. Requests are answered in order, and at most one further request head is buffered."""

    def __init__(self, server: HttpServer) -> None:
        self._server = server
        self._transport: asyncio.Transport | None = None
        self.peer = ""
        self._received = bytearray()
        self.answers = 0
        """The number of responses sent."""
        self._is_answering = False
        self._is_draining = False
        self._is_write_paused = False
        self._may_write = asyncio.Event()
        """Set when writes resume after a pause."""
        self._streaming: asyncio.Task[None] | None = None
        self._deadline: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports do all that asyncio.Transport does, without being one
        transport = cast(asyncio.Transport, transport)
        self._transport = transport
        self.peer = "{}:{}".format(*(transport.get_extra_info("peername") or ("?", 0))[:2])
        if self._server.is_stopping:
            self._server.take(self)
            transport.abort()
            return
        self._set_deadline(HEAD_TIMEOUT_S)
        if not self._server.take(self):
            self._refuse(BadHttpRequest(503, f"more than {MAX_CONNECTIONS} connections are sending requests at once"))

    def connection_lost(self, error: Exception | None) -> None:
        self._transport = None
        self._cancel_deadline()
        if self._streaming is not None:
            self._streaming.cancel()
        self._server.forget(self)

    def data_received(self, data: bytes) -> None:
        if self._is_draining:
            return
        self._received += data
        if len(self._received) > MAX_HEAD_BYTES and self._transport is not None:
            self._transport.pause_reading()
        self._serve_next()

    def eof_received(self) -> bool:
        """A half-closed client may still read, so send its last response before closing. Streams end at once."""
        if not self._is_answering or self._streaming is not None:
            return False
        self._is_draining = True
        return True

    def pause_writing(self) -> None:
        self._is_write_paused = True

    def resume_writing(self) -> None:
        self._is_write_paused = False
        self._may_write.set()
        self._serve_next()

    @property
    def is_answering(self) -> bool:
        """Whether a request is waiting for its response."""
        return self._is_answering

    def abort(self) -> None:
        """Close at once."""
        if self._transport is not None:
            self._transport.abort()

    def _serve_next(self) -> None:
        """Start the next request, if it is complete and no other is in progress."""
        if self._is_answering or self._is_draining or self._is_write_paused or self._transport is None:
            return
        try:
            request = take_request(self._received)
        except BadHttpRequest as refusal:
            self._refuse(refusal)
            return
        if request is None:
            return
        self._is_answering = True
        self._cancel_deadline()
        self._server.spawn(self._answer(request))

    async def _answer(self, request: HttpRequest) -> None:
        request.peer = self.peer.rpartition(":")[0]
        response = await self._server.respond(request)
        if response.stream is not None:
            try:
                await self._send_stream(request, response, response.stream)
            except Exception:
                logger.exception("the page %s failed", request.path)
                self.abort()
            return
        self._is_answering = False
        self.answers += 1
        if self._transport is None:
            return
        keeps_alive = request.keeps_alive and not self._is_draining
        self._transport.write(encode_response(response, with_body=request.method != "HEAD", keeps_alive=keeps_alive))
        if not keeps_alive:
            self._finish()
            return
        self._set_deadline(IDLE_TIMEOUT_S)
        self._server.has_answered(self)
        self._transport.resume_reading()
        self._serve_next()

    async def _send_stream(
        self, request: HttpRequest, response: HttpResponse, stream: AsyncGenerator[bytes, None]
    ) -> None:
        """Send the stream no faster than the client reads, then close the connection."""
        self._streaming = asyncio.current_task()
        async with aclosing(stream):
            if self._transport is None:
                return
            has_body = request.method != "HEAD"
            self._transport.write(encode_response(response, with_body=has_body, keeps_alive=False))
            if has_body:
                async for chunk in stream:
                    self._transport.write(chunk)
                    await self._until_writable()
        self._streaming = None
        self._is_answering = False
        self._finish()

    async def _until_writable(self) -> None:
        if self._is_write_paused:
            self._may_write.clear()
            self._set_deadline(STALL_TIMEOUT_S)
            await self._may_write.wait()
            self._cancel_deadline()

    def _refuse(self, refusal: BadHttpRequest) -> None:
        self._server.refused(self.peer, str(refusal))
        assert self._transport is not None
        response = HttpResponse(refusal.status, f"{refusal}\n".encode())
        self._transport.write(encode_response(response, with_body=True, keeps_alive=False))
        self._finish()

    def _finish(self) -> None:
        """Close our side, and give the client a moment to close its own."""
        assert self._transport is not None
        self._received.clear()
        if self._is_draining:  # the client has already closed its side
            self._transport.close()
            return
        self._is_draining = True
        if self._transport.can_write_eof():
            try:
                self._transport.write_eof()
            except OSError:  # the client is gone, and the event loop hasn't noticed yet
                self._transport.abort()
                return
        self._transport.resume_reading()
        self._set_deadline(DRAIN_TIMEOUT_S)

    def _set_deadline(self, seconds: float) -> None:
        self._cancel_deadline()
        self._deadline = self._server.loop.call_later(seconds, self.abort)

    def _cancel_deadline(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()


class HttpServer:
    """Serves ``pages`` by path on one address, in the running event loop."""

    def __init__(self, address: tuple[str, int], pages: Mapping[str, Page], guard: Guard | None = None) -> None:
        """``address`` is host and port; port 0 takes a free one."""
        self._host, self._port = address
        self._pages = pages
        self._guard = guard
        self._server: asyncio.Server | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._is_empty = asyncio.Event()
        self.loop: asyncio.AbstractEventLoop
        #: Ordered by activity, most recent last.
        self.connections: dict[HttpConnection, None] = {}
        self.is_stopping = False
        self._giving_way: set[HttpConnection] = set()
        self._refusal_lines = LogBudget(REFUSAL_LINES_PER_S)

    async def start(self) -> None:
        """Listen. Raises OSError if the address is unavailable. Call ``stop`` even after an error or cancellation."""
        self.loop = asyncio.get_running_loop()
        # start serving separately: otherwise a caller that is cancelled here could never close the server
        self._server = await self.loop.create_server(
            lambda: HttpConnection(self), self._host, self._port, start_serving=False
        )
        await self._server.start_serving()
        self._host, self._port = self._server.sockets[0].getsockname()[:2]

    async def stop(self) -> None:
        """Stop listening, drop all connections, and wait for the server's tasks to end."""
        if self._server is None:
            return
        self.is_stopping = True
        close_soon(self._server)
        await has_closed()
        for connection in tuple(self.connections):
            connection.abort()
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)
        while self.connections:
            self._is_empty.clear()
            await self._is_empty.wait()
        await self._server.wait_closed()
        self._server = None

    @property
    def address(self) -> tuple[str, int]:
        """Host and port. After ``start``, the port is the one that was actually bound."""
        return self._host, self._port

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Run ``work`` for a connection; ``stop`` waits for it."""
        task = self.loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def take(self, connection: HttpConnection) -> bool:
        """Admit a connection, evicting another at the limit. False if all others await their first response."""
        self.connections[connection] = None
        if len(self.connections) - len(self._giving_way) <= MAX_CONNECTIONS:
            return True
        others = [each for each in self.connections if each is not connection and each not in self._giving_way]
        silent = next((each for each in others if not each.is_answering), None)
        other = silent or max(others, key=lambda each: each.answers)
        if other.is_answering and not other.answers:
            return False
        self._giving_way.add(other)
        other.abort()
        why = "this one was idle the longest" if other is silent else "this one has had the most responses"
        self.refused(other.peer, f"more than {MAX_CONNECTIONS} connections are open, {why}")
        return True

    def has_answered(self, connection: HttpConnection) -> None:
        """Record a response. This connection is now the last to be evicted."""
        if self.connections.pop(connection, connection) is None:
            self.connections[connection] = None

    def refused(self, peer: str, why: str) -> None:
        """Log a refusal, with rate limiting."""
        more = self._refusal_lines.take(self.loop.time())
        if more is not None:
            logger.info("refused %s on the HTTP port: %s%s", peer, why, more)

    def forget(self, connection: HttpConnection) -> None:
        """A connection is gone."""
        self.connections.pop(connection, None)
        self._giving_way.discard(connection)
        if not self.connections:
            self._is_empty.set()

    async def respond(self, request: HttpRequest) -> HttpResponse:
        """The page that is asked for, or the reason why not."""
        if self._guard is not None and (refusal := self._guard(request)):
            return refusal
        page = self._pages.get(request.path)
        if page is None:
            listing = "\n".join(sorted(self._pages))
            return HttpResponse(404, f"no such page; there are:\n{listing}\n".encode())
        if request.method not in _METHODS:
            return HttpResponse(405, b"GET and HEAD only\n", headers={"Allow": ", ".join(_METHODS)})
        try:
            return await page(request)
        except Exception:
            logger.exception("the page %s failed", request.path)
            return HttpResponse(500, b"the page failed; the node's log says why\n")
