"""A small HTTP/1.1 server for a node's pages and APIs. Everything is bounded, and a body is read only on demand.

Written against RFC 9110 and 9112. It refuses anything that it doesn't understand, and closes the connection. It never
guesses, so it can't disagree with a proxy about where a request begins.
"""

import asyncio
import errno
import ipaddress
import logging
import re
import time
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING

from walrusmq._pickling import PicklableError
from walrusmq.broker.server.ports import ACCEPT_BACKLOG, ANONYMOUS
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.network.sockets import LOCALHOST_IN_IPV4, bound_sockets, close_soon, has_closed, without_twin
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.work.tasks import Tasks, end_task, start_task

if TYPE_CHECKING:
    from walrusmq.runtime.tls.credentials import Credentials
    from walrusmq.runtime.tls.handshakes import TlsAcceptor

logger = logging.getLogger("walrusmq.http")

#: The size limit for a request's *head*: its request line and headers. Prometheus sends about 300 bytes; proxies add a
#: few hundred.
MAX_HEAD_BYTES = 8 << 10
#: The limit on open connections. Scrapers and probes need a handful. A new connection over the limit evicts an idle
#: one, or else the one that has had the most responses. So a flood of connections can't lock probes out.
MAX_CONNECTIONS = 64
#: A separate limit for connections whose login is being checked, because we delay the response to a wrong password.
#: Over this limit, the IP address with the most pending logins loses its newest one.
MAX_LOGGING_IN = 256
#: How many connections are accepted in one iteration of the event loop. The number is small, so that a probe's request
#: is read before newer connections can evict it.
ACCEPTS_PER_ITERATION = 8
#: The limit on log lines per second about refusals.
REFUSAL_LINES_PER_S = 1
#: The time allowed from connecting to the end of the first request's head.
HEAD_TIMEOUT_S = 10.0
#: The time allowed from a response to the end of the next request's head. It is longer than the usual interval between
#: Prometheus scrapes, 60 s.
IDLE_TIMEOUT_S = 90.0
#: How long a refused client may still send before it is cut off: closing at once could discard the response.
DRAIN_TIMEOUT_S = 1.0
#: How long a client may take to read one piece of a response, and the size of such a piece.
STALL_TIMEOUT_S = 30.0
PIECE_BYTES = 1 << 18
#: The time allowed for a request's whole body.
BODY_TIMEOUT_S = 30.0
#: The limits on a chunked body's lines, which are chunk sizes and trailers: how many, and how long each.
MAX_BODY_LINES = 1 << 16
MAX_BODY_LINE_BYTES = 1 << 10

# Neighbouring parts of a pattern never match the same byte, so the time is linear.
_PROXY_ADVICE = "if a proxy adds a path, list it as HOST/PATH in the setting http.public.names"
_TOKEN = rb"[!#$%&'*+\-.^_`|~0-9A-Za-z]+"
_EMPTY_LINES = re.compile(rb"(?:\r\n)*")
_REQUEST_LINE = re.compile(rb"(%s) ([!\"$-~]+) HTTP/([0-9])\.([0-9])" % _TOKEN)
_HEADER_LINE = re.compile(rb"(%s):([\t\x20-\x7e\x80-\xff]*)" % _TOKEN)
_ABSOLUTE_TARGET = re.compile(r"(?ai)https?://([^/?:][^/?]*)")
_HOST = re.compile(r"(?:\[([0-9A-Fa-f:.]+)\]|((?:[-A-Za-z0-9._~!$&'()*+,;=]|%[0-9A-Fa-f]{2})*))(?::[0-9]*)?")
_CONTENT_LENGTH = re.compile(r"[0-9]{1,19}")
_CHUNK_LINE = re.compile(rb"([0-9A-Fa-f]{1,16})(?:[ \t]*;[\t\x20-\x7e\x80-\xff]*)?")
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
    principal: str = ANONYMOUS
    certificate: bytes | None = None
    """The client's certificate in DER, if it has presented a trusted one."""
    is_logging_in: bool = False
    sees_names: bool = True
    """Whether the response may name topics and groups at all."""
    minor_version: str = field(default="1", compare=False)
    read_body: Callable[[int], Awaitable[bytes]] | None = field(default=None, compare=False, repr=False)
    """Reads the body, given a size limit in bytes. None once it has been called. Raises ``BadHttpRequest``."""


@dataclass(slots=True)
class HttpResponse:
    """A page's response. The chunks of ``stream`` are sent after ``body``, for as long as the client is connected."""

    status: int
    body: bytes
    content_type: str = "text/plain; charset=utf-8"
    headers: Mapping[str, str] = field(default_factory=dict)
    stream: AsyncGenerator[bytes] | None = None


class BadHttpRequest(PicklableError):
    """The request is malformed or unsupported. ``status`` is the response code."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


type Page = Callable[[HttpRequest], Awaitable[HttpResponse]]
type Guard = Callable[[HttpRequest], HttpResponse | None]
"""Sees each request before any page does, and returns a response to refuse it. It may change the path."""


def pop_request(received: bytearray, max_bytes: int = MAX_HEAD_BYTES) -> HttpRequest | None:
    """Remove the first request from ``received``. None if it is incomplete. Raises ``BadHttpRequest``."""
    empty_lines = _EMPTY_LINES.match(received, 0, max_bytes)  # RFC 9112, 2.2: leading empty lines are ignored
    start = empty_lines.end() if empty_lines else 0
    head, end, _ = bytes(received[start:max_bytes]).partition(b"\r\n\r\n")
    if end:
        del received[: start + len(head) + len(end)]
        return parse_head(head)

    if head not in (b"", b"\r") and not head[:1].isalpha():
        raise BadHttpRequest(400, "not an HTTP request")
    if head.count(b"\n") != head.count(b"\r\n"):
        raise BadHttpRequest(400, "lines must end with CR LF")

    if len(received) < max_bytes:
        return None
    if b" " in head and b"\n" not in head:
        raise BadHttpRequest(414, f"the request line is limited to {max_bytes} bytes")
    raise BadHttpRequest(431, f"request headers are limited to {max_bytes} bytes")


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
        name = header[1].decode("ascii").lower()
        value = header[2].decode("latin-1").strip(_BLANKS)
        headers[name] = f"{headers[name]}, {value}" if name in headers else value

    if minor != "0" and "host" not in headers:
        raise BadHttpRequest(400, "no Host header")
    host = _host_name(headers.get("host", ""))  # this also refuses two Host headers, joined above by ", "
    _check_framing(minor, headers)

    if absolute := _ABSOLUTE_TARGET.match(target):  # RFC 9112, 3.2.2: the URL's host overrides the Host header
        host = _host_name(absolute[1])
        target = target[absolute.end() :]
    elif not target.startswith("/") and (method, target) != ("OPTIONS", "*"):
        raise BadHttpRequest(400, "the target must be a path or an http URL")

    path, _, query = target.partition("?")
    return HttpRequest(
        method, path or "/", headers, _keeps_alive(minor, headers), query, host=host, minor_version=minor
    )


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


def _check_body_size(size: int, max_bytes: int) -> None:
    if size > max_bytes:
        raise BadHttpRequest(413, f"the body is limited to {max_bytes} bytes")


def _keeps_alive(minor: str, headers: Mapping[str, str]) -> bool:
    """Whether the connection can be reused. It can't while the request has a body that nobody has read."""
    if "transfer-encoding" in headers or headers.get("content-length", "0") != "0":
        return False
    return _wants_reuse(minor, headers)


def _wants_reuse(minor: str, headers: Mapping[str, str]) -> bool:
    options = {option.strip().lower() for option in headers.get("connection", "").split(",")}
    return "keep-alive" in options if minor == "0" else "close" not in options


def encode_response(response: HttpResponse, *, with_body: bool, keeps_alive: bool) -> bytes:
    """The response's bytes; ``with_body`` is false for an answer to HEAD, which has the headers only."""
    lines = [
        f"HTTP/1.1 {response.status} {HTTPStatus(response.status).phrase}",
        f"Date: {http_date(clocks.wall_s())}",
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


class HttpConnection:
    """One connection. Its requests are answered in order, and no faster than the client reads."""

    def __init__(self, server: HttpServer, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._server = server
        self._reader = reader
        self._writer = writer
        self._received = bytearray()

        host, port, *_ = writer.get_extra_info("peername") or ("?", 0)
        self.peer = f"{without_twin(host, server.address[0])}:{port}"

        self.answers = 0
        """The number of responses sent."""
        self.is_answering = False
        """Whether a request is waiting for its response."""
        self.request: HttpRequest | None = None
        """The most recent request."""
        self.task: asyncio.Task[None] | None = None
        writer.transport.set_write_buffer_limits(high=0)

    async def serve(self, *, is_admitted: bool) -> None:
        """Answer requests until the client or the server closes the connection."""
        self.task = asyncio.current_task()
        try:
            await self._answer_all(is_admitted=is_admitted)
            if not self._writer.is_closing():
                self._writer.write_eof()
            async with asyncio.timeout(DRAIN_TIMEOUT_S):
                await self._until_closed()
        except OSError, EOFError:  # the client has left, or has timed out
            return
        finally:
            self._server.connections.pop(self, None)
            self.abort()

    def abort(self) -> None:
        """Close at once."""
        self._writer.transport.abort()

    async def _answer_all(self, *, is_admitted: bool) -> None:
        try:
            if not is_admitted:
                raise BadHttpRequest(
                    503, f"more than {self._server.max_connections} connections are sending requests at once"
                )
            while await self._answer(await self._next_request()):  # noqa: ASYNC110
                await asyncio.sleep(0)  # pipelined requests mustn't hold the event loop
        except BadHttpRequest as refusal:
            self._server.refused(self.peer, str(refusal))
            response = HttpResponse(refusal.status, f"{refusal}\n".encode())
            await self._send(encode_response(response, with_body=True, keeps_alive=False))

    async def _next_request(self) -> HttpRequest:
        async with asyncio.timeout(IDLE_TIMEOUT_S if self.answers else HEAD_TIMEOUT_S):
            while (request := pop_request(self._received, self._server.max_head_bytes)) is None:
                await self._receive()
        request.peer = self.peer.rpartition(":")[0]
        if (session := self._writer.get_extra_info("ssl_object")) is not None:
            request.certificate = session.getpeercert(True)
        request.read_body = partial(self._read_body, request)
        self.request = request
        return request

    async def _read_body(self, request: HttpRequest, max_bytes: int) -> bytes:
        request.read_body = None
        length = int(request.headers.get("content-length", "0"))
        _check_body_size(length, max_bytes)

        self.is_answering = False  # a client that doesn't send may be evicted
        try:
            async with asyncio.timeout(BODY_TIMEOUT_S):
                if request.headers.get("expect", "").lower() == "100-continue" and request.minor_version != "0":
                    await self._send(b"HTTP/1.1 100 Continue\r\n\r\n")
                is_chunked = "transfer-encoding" in request.headers
                body = await (self._read_chunks(max_bytes) if is_chunked else self._read_exactly(length))
        except TimeoutError:
            raise BadHttpRequest(408, f"the body must arrive within {BODY_TIMEOUT_S:g} s") from None
        except OSError, EOFError:
            raise BadHttpRequest(400, "the body is incomplete") from None
        finally:
            self.is_answering = True

        request.keeps_alive = _wants_reuse(request.minor_version, request.headers)
        return body

    async def _read_chunks(self, max_bytes: int) -> bytes:
        """A chunked body (RFC 9112, 7.1), without its extensions and trailers."""
        body = bytearray()
        is_in_trailers = False
        for _ in range(MAX_BODY_LINES):
            await asyncio.sleep(0)  # tiny chunks mustn't hold the event loop
            line = await self._read_line()
            if is_in_trailers and not line:
                return bytes(body)

            pattern = _HEADER_LINE if is_in_trailers else _CHUNK_LINE
            parts = pattern.fullmatch(line)
            if parts is None:
                raise BadHttpRequest(400, "malformed line in a chunked body")
            if is_in_trailers or not (size := int(parts[1], 16)):
                is_in_trailers = True
                continue

            _check_body_size(len(body) + size, max_bytes)
            body += await self._read_exactly(size)
            if await self._read_exactly(2) != b"\r\n":
                raise BadHttpRequest(400, "a chunk must end with CR LF")
        raise BadHttpRequest(413, f"a body is limited to {MAX_BODY_LINES} chunks and trailers")

    async def _read_line(self) -> bytes:
        while (end := self._received.find(b"\n", 0, MAX_BODY_LINE_BYTES)) < 0:
            if len(self._received) >= MAX_BODY_LINE_BYTES:
                raise BadHttpRequest(400, f"a chunked body's lines are limited to {MAX_BODY_LINE_BYTES} bytes")
            await self._receive()
        line = await self._read_exactly(end + 1)
        if not line.endswith(b"\r\n"):
            raise BadHttpRequest(400, "lines must end with CR LF")
        return line[:-2]

    async def _read_exactly(self, count: int) -> bytes:
        while len(self._received) < count:
            await self._receive()
        taken = bytes(self._received[:count])
        del self._received[:count]
        return taken

    async def _receive(self) -> None:
        if not (more := await self._reader.read(MAX_HEAD_BYTES)):
            raise EOFError
        self._received += more

    async def _answer(self, request: HttpRequest) -> bool:
        """Send the response. Returns whether the connection can be reused."""
        self.is_answering = True
        response = await self._server.respond(request)
        request.read_body = None  # break the reference cycle with the request

        has_body = request.method != "HEAD"
        keeps_alive = request.keeps_alive and response.stream is None
        self.is_answering = response.stream is not None  # a client that doesn't read may be evicted
        self._server.has_answered(self)

        self._server.unsent_bytes += len(response.body)
        try:
            await self._send(encode_response(response, with_body=has_body, keeps_alive=keeps_alive))
        finally:
            self._server.unsent_bytes -= len(response.body)

        if response.stream is not None and has_body:
            await self._stream(response.stream)
        self.answers += 1
        return keeps_alive

    async def _stream(self, stream: AsyncGenerator[bytes]) -> None:
        """Send a stream until it ends. It is cancelled as soon as the client disconnects."""
        serving = asyncio.current_task()
        assert serving is not None
        leaving = start_task(self._until_closed())
        leaving.add_done_callback(lambda _: leaving.cancelled() or serving.cancel())
        try:
            async with aclosing(stream):
                async for chunk in stream:
                    await self._send(chunk)
        finally:
            await end_task(leaving)

    async def _send(self, data: bytes) -> None:
        for start in range(0, len(data), PIECE_BYTES):
            if self._writer.is_closing():
                raise EOFError
            self._writer.write(data[start : start + PIECE_BYTES])
            async with asyncio.timeout(STALL_TIMEOUT_S):
                await self._writer.drain()

    async def _until_closed(self) -> None:
        with suppress(OSError):
            while await self._reader.read(PIECE_BYTES):
                pass


class HttpServer:
    """Serves ``pages`` by path on one address, in the running event loop."""

    def __init__(
        self,
        address: tuple[str, int],
        pages: Mapping[str, Page],
        guard: Guard | None = None,
        *,
        credentials: Credentials | None = None,
        max_token_bytes: int = 0,
        max_logging_in: int = MAX_LOGGING_IN,
        max_connections: int | None = None,
        api: Page | None = None,
    ) -> None:
        """``address`` is host and port; port 0 takes a free one. With ``credentials``, it speaks HTTPS.

        ``pages`` answer GET and HEAD. ``api`` answers the paths that aren't in ``pages``, whatever the method.
        ``guard`` may refuse a request before either sees it. ``max_token_bytes`` is extra room in the headers for a
        bearer token. ``max_connections`` and ``max_logging_in`` override the constants of the same names.
        """
        self._api = api
        self._max_connections = max_connections
        self._host, self._port = address
        self.max_head_bytes = MAX_HEAD_BYTES + max_token_bytes
        self._max_logging_in = max_logging_in
        self._pages = pages
        self._guard = guard
        self._credentials = credentials

        self._tls: TlsAcceptor | None = None
        self._servers: list[asyncio.Server] = []
        self._tasks = Tasks(logger)
        #: Ordered by activity, most recent last.
        self.connections: dict[HttpConnection, None] = {}
        #: The total size of the response bodies that clients haven't finished reading.
        self.unsent_bytes = 0
        self._refusal_lines = LogBudget(REFUSAL_LINES_PER_S)

    async def start(self) -> None:
        """Listen. Raises OSError if the address is unavailable. Call ``stop`` even after an error or cancellation."""
        if self._credentials is not None:
            from walrusmq.runtime.tls.handshakes import Plaintext, TlsAcceptor

            advice = HttpResponse(400, b"this port speaks TLS: use https://\n")
            plaintext = Plaintext(None, encode_response(advice, with_body=True, keeps_alive=False))
            self._tls = TlsAcceptor(
                self._credentials, self._new_protocol, self.refused, plaintext, max_handshakes=self.max_connections
            )

        # start serving separately: otherwise a caller that is cancelled here could never close the server
        create_server = partial(
            asyncio.get_running_loop().create_server,
            self._new_protocol if self._tls is None else self._tls.connection,
            backlog=ACCEPTS_PER_ITERATION,
            start_serving=False,
        )
        if self._host in LOCALHOST_IN_IPV4:
            for bound in bound_sockets(self._host, self._port):
                self._servers.append(await create_server(sock=bound))
        else:  # a name may stand for several addresses
            self._servers.append(await create_server(self._host, self._port))
            if not self._servers[0].sockets:  # asyncio hides the error if it can't make a socket
                raise OSError(errno.EMFILE, "no socket could be opened")
        self._host, self._port = self._servers[0].sockets[0].getsockname()[:2]

        for server in self._servers:
            await server.start_serving()
            for server_socket in server.sockets:
                with server_socket.dup() as listening:
                    listening.listen(ACCEPT_BACKLOG)

    async def stop(self) -> None:
        """Stop listening, drop all connections, and wait for the server's tasks to end."""
        if not self._servers:
            return

        if self._tls is not None:
            self._tls.stop()
        for server in self._servers:
            close_soon(server)
        await has_closed()

        for connection in tuple(self.connections):
            connection.abort()
        await self._tasks.end()
        self.connections.clear()

        for server in self._servers:
            await server.wait_closed()
        self._servers = []

    @property
    def address(self) -> tuple[str, int]:
        """Host and port. After ``start``, the port is the one that was actually bound."""
        return self._host, self._port

    @property
    def max_connections(self) -> int:
        """The limit on open connections."""
        return self._max_connections or MAX_CONNECTIONS

    def _new_protocol(self) -> asyncio.Protocol:
        return asyncio.StreamReaderProtocol(asyncio.StreamReader(MAX_HEAD_BYTES), self._accept)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connection = HttpConnection(self, reader, writer)
        logging_in = {
            other: other.request.peer for other in self.connections if other.request and other.request.is_logging_in
        }
        others = [other for other in self.connections if other not in logging_in]
        if len(logging_in) > self._max_logging_in:
            self._evict_logging_in(logging_in)

        is_admitted = len(others) < self.max_connections or self._evict_one(others)
        self.connections[connection] = None
        self._tasks.run(connection.serve(is_admitted=is_admitted), f"the HTTP connection from {connection.peer}")

    def _evict_logging_in(self, hosts: dict[HttpConnection, str]) -> None:
        counts = Counter(hosts.values())
        for _ in range(len(hosts) - self._max_logging_in):
            ((host, _),) = counts.most_common(1)
            newest = next(connection for connection in reversed(hosts) if hosts[connection] == host)
            counts[hosts.pop(newest)] -= 1
            del self.connections[newest]
            assert newest.task is not None, "it has read a request"
            newest.task.cancel()
            self.refused(newest.peer, f"more than {self._max_logging_in} connections are logging in")

    def _evict_one(self, among: list[HttpConnection]) -> bool:
        """Close a connection to make room. False if all await their first response."""
        silent = next((connection for connection in among if not connection.is_answering), None)
        other = silent or max(among, key=lambda connection: connection.answers)
        if other.is_answering and not other.answers:
            return False

        del self.connections[other]
        other.abort()
        why = "this one was idle the longest" if other is silent else "this one has had the most responses"
        self.refused(other.peer, f"more than {self.max_connections} connections are open, {why}")
        return True

    def has_answered(self, connection: HttpConnection) -> None:
        """Record a response. This connection is now the last to be evicted."""
        if self.connections.pop(connection, connection) is None:
            self.connections[connection] = None

    def refused(self, peer: str, why: str) -> None:
        """Log a refusal, with rate limiting."""
        more = self._refusal_lines.admit(clocks.steady_s())
        if more is not None:
            logger.info("refused %s on the HTTP port: %s%s", peer, why, more)

    async def respond(self, request: HttpRequest) -> HttpResponse:
        """Serve the requested page, or return an error response."""
        if self._guard is not None and (refusal := self._guard(request)):
            return refusal

        page = self._pages.get(request.path, self._api)
        if page is None:
            listing = "\n".join(sorted(self._pages))
            return HttpResponse(404, f"no such page ({_PROXY_ADVICE}); there are:\n{listing}\n".encode())
        if page is not self._api and request.method not in _METHODS:
            return HttpResponse(405, b"GET and HEAD only\n", headers={"Allow": ", ".join(_METHODS)})

        try:
            return await page(request)
        except BadHttpRequest as bad:
            self.refused(request.peer, str(bad))
            return HttpResponse(bad.status, f"{bad}\n".encode())
        except Exception:
            logger.exception("the page %s failed", request.path)
            return HttpResponse(500, b"the page failed; the node's log says why\n")
