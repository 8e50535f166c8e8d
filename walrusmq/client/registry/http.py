"""Requests to a schema registry's REST API: addresses, logins, TLS, limits and errors."""

import json
import re
import socket
import ssl
import threading
from base64 import b64encode
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any, NamedTuple
from urllib.parse import quote, unquote, urlsplit

from walrusmq.client.addresses import FailedPaths
from walrusmq.client.errors import ClientError, check_positive
from walrusmq.runtime.network.address import address_text
from walrusmq.runtime.network.dialing import dial_blocking, most_telling
from walrusmq.runtime.network.resolver import resolve_blocking
from walrusmq.runtime.timing import clocks

MEDIA_TYPE = "application/vnd.schemaregistry.v1+json"
MAX_ANSWER_BYTES = 32 << 20
MAX_MESSAGE_CHARACTERS = 4_000
"""How much of a registry's own message an error repeats."""
CONNECT_TIMEOUT_S = 4.0
"""How long a silent IP address may hold up the next one of the same name."""
UNAUTHORIZED = 401
NOT_FOUND = 404
SERVER_ERROR = 500
BUSY = (408, 429)


class RegistryError(ClientError):
    """A schema registry refused a request.

    Args:
        message: What went wrong.
        status: The HTTP status, or 0 if there is none.
        code: The registry's error code, such as 40401, or 0 if there is none.
    """

    def __init__(self, message: str, status: int = 0, code: int = 0) -> None:
        super().__init__(message)
        self.status = status
        self.code = code


class RegistryUnavailable(RegistryError):
    """None of the registry's URLs gave a usable response. A write may still have taken effect."""

    is_retriable = True


class RegistryUntrusted(RegistryUnavailable):
    """The certificate of at least one of those URLs isn't trusted."""


class Endpoint(NamedTuple):
    """A registry's URL, without its login."""

    scheme: str
    host: str
    port: int
    prefix: str

    def __str__(self) -> str:
        return f"{self.scheme}://{f'[{self.host}]' if ':' in self.host else self.host}:{self.port}{self.prefix}"


class Request(NamedTuple):
    """What is sent to each address in turn."""

    method: str
    path: str
    content: bytes | None


class RegistryHttp:
    """Sends each request to the URL that worked last, and then to the others. Calls block, and are thread-safe.

    It follows no redirect and uses no proxy, so credentials only go to the given URLs. Errors never contain them.
    """

    def __init__(
        self,
        urls: str | Iterable[str],
        *,
        username: str | None = None,
        password: str | None = None,
        token: str | Callable[[], str] | None = None,
        ssl_context: ssl.SSLContext | None = None,
        request_timeout_ms: int = 30_000,
    ) -> None:
        check_positive(request_timeout_ms=request_timeout_ms)
        if (username is None) != (password is None) or (token is not None and username is not None):
            raise ValueError("a registry's login is a username with a password, or else a token")

        given = re.split(r",(?=\s*(?i:https?)://)", urls) if isinstance(urls, str) else urls
        self._logins = dict(map(_endpoint_and_login, given))
        if not self._logins:
            raise ValueError("a registry needs at least one URL")
        if username is not None:
            self._logins = dict.fromkeys(self._logins, f"{username}:{password}")

        self._preferred = next(iter(self._logins))
        self._failed = FailedPaths()
        self._token = token
        self._ssl_context = ssl_context
        self._timeout_s = request_timeout_ms / 1000

    def __str__(self) -> str:
        return ",".join(map(str, self._logins))

    def request(self, method: str, path: str, body: object = None) -> Any:
        """The JSON of the answer. ``path`` is quoted already. Raises RegistryError."""
        content = None if body is None else json.dumps(body).encode()

        problems = []
        failure = RegistryUnavailable
        for endpoint in sorted(self._logins, key=lambda endpoint: endpoint != self._preferred):
            try:
                answer = self._ask_any_address(endpoint, Request(method, path, content))
            except (OSError, HTTPException, RegistryUnavailable) as error:
                problems.append(f"{endpoint}: {_why(error)}")
                if isinstance(error, ssl.SSLCertVerificationError):
                    failure = RegistryUntrusted
            else:
                self._preferred = endpoint
                return answer
        raise failure(f"the schema registry is unavailable: {'; '.join(problems)}")

    def _ask_any_address(self, endpoint: Endpoint, request: Request) -> Any:
        """Try each IP address of a URL's host. Those that have failed come last."""
        addresses = resolve_blocking(endpoint.host)
        addresses.sort(key=lambda address: self._failed.rank(address_text(address, endpoint.port)))

        deadline = clocks.steady_s() + self._timeout_s
        errors: list[BaseException] = []
        for address in addresses:
            connect_s = self._timeout_s if address == addresses[-1] else min(self._timeout_s / 2, CONNECT_TIMEOUT_S)
            try:
                status, content = self._exchange(endpoint, address, request, connect_s)
                return _answer(status, content)
            except (OSError, HTTPException, RegistryUnavailable) as error:
                self._failed.add(address_text(address, endpoint.port))
                errors.append(error)
            if clocks.steady_s() >= deadline:  # the next request begins with another address
                break
        raise most_telling(errors)

    def _exchange(self, endpoint: Endpoint, address: str, request: Request, connect_s: float) -> tuple[int, bytes]:
        headers = {"Accept": f"{MEDIA_TYPE}, application/json", "Content-Type": MEDIA_TYPE, **self._login(endpoint)}
        with closing(self._connection(endpoint)) as connection:
            connection.sock = self._connect(endpoint, address, connect_s)

            # The socket's timeout only limits each read, so a trickling server would evade it.
            is_late = threading.Event()
            timer = threading.Timer(self._timeout_s, _cut_off, (connection.sock, is_late))
            timer.daemon = True
            timer.start()

            try:
                connection.request(request.method, endpoint.prefix + request.path, request.content, headers)
                with connection.getresponse() as response:
                    return response.status, response.read(MAX_ANSWER_BYTES + 1)
            finally:
                timer.cancel()
                if is_late.is_set():
                    raise TimeoutError

    def _connection(self, endpoint: Endpoint) -> HTTPConnection:
        if endpoint.scheme == "http":
            return HTTPConnection(endpoint.host, endpoint.port, timeout=self._timeout_s)
        self._ssl_context = self._ssl_context or ssl.create_default_context()
        return HTTPSConnection(endpoint.host, endpoint.port, timeout=self._timeout_s, context=self._ssl_context)

    def _connect(self, endpoint: Endpoint, address: str, connect_s: float) -> socket.socket:
        connected = dial_blocking(address, endpoint.port, connect_s)
        connected.settimeout(self._timeout_s)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if endpoint.scheme == "http":
            return connected

        assert self._ssl_context is not None
        with connected:  # the TLS socket takes its descriptor over
            return self._ssl_context.wrap_socket(connected, server_hostname=endpoint.host)

    def _login(self, endpoint: Endpoint) -> dict[str, str]:
        if self._token is not None:
            token = self._token() if callable(self._token) else self._token
            token = token.strip()
            if not re.fullmatch(r"[!-~]+", token):  # http.client would show the token in its own error
                raise RegistryError("the token for the schema registry isn't one word of ASCII text")
            return {"Authorization": f"Bearer {token}"}
        if (login := self._logins[endpoint]) is None:
            return {}
        return {"Authorization": f"Basic {b64encode(login.encode(errors='surrogateescape')).decode()}"}


def _endpoint_and_login(url: str) -> tuple[Endpoint, str | None]:
    wrong = ValueError(
        "a registry's URL looks like http://localhost:8081 or https://NAME:PASSWORD@host, with commas between several."
        " In a password, write / as %2F, ? as %3F and # as %23"
    )
    try:
        parts = urlsplit(url.strip())
        host = (parts.hostname or "").encode("idna").decode()
        port = parts.port
    except ValueError:
        raise wrong from None  # the original error may quote a password

    if parts.scheme not in ("http", "https") or not re.fullmatch(r"[\w.:%-]+", host):
        raise wrong
    if parts.query or parts.fragment or "@" in parts.path:
        raise wrong

    if port is None:
        port = 443 if parts.scheme == "https" else 80
    login = None if parts.username is None else f"{unquote(parts.username)}:{unquote(parts.password or '')}"
    return Endpoint(parts.scheme, host, port, quote(parts.path.rstrip("/"), safe="/%:")), login


def _cut_off(connected: socket.socket, is_late: threading.Event) -> None:
    is_late.set()
    with suppress(OSError):  # the answer has just ended
        # SSLSocket.shutdown would discard TLS state that the reading thread still uses.
        socket.socket.shutdown(connected, socket.SHUT_RDWR)


def _answer(status: int, content: bytes) -> Any:
    if len(content) > MAX_ANSWER_BYTES:
        raise RegistryError(f"the schema registry's answer is larger than {MAX_ANSWER_BYTES >> 20} MiB", status)
    if status == UNAUTHORIZED:
        raise RegistryError("the schema registry needs a login, or refuses this one", status, status)

    try:
        answer = json.loads(content)
    except ValueError, RecursionError:
        answer = None
    if 200 <= status < 300 and (answer is not None or not content):
        return answer

    if not isinstance(answer, dict) or not isinstance(code := answer.get("error_code"), int):
        raise RegistryUnavailable(f"its answer (HTTP {status}) isn't that of a schema registry: check the URL", status)
    kind = RegistryUnavailable if status >= SERVER_ERROR or status in BUSY else RegistryError
    raise kind(str(answer.get("message") or f"error {code}")[:MAX_MESSAGE_CHARACTERS], status, code)


def _why(error: Exception) -> str:
    if isinstance(error, TimeoutError):
        return "it didn't answer in time"
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate isn't trusted ({error.verify_message})"
    if isinstance(error, ssl.SSLError):
        return f"TLS failed ({error.reason}): check whether the URL should begin with http://"
    if isinstance(error, HTTPException):
        return "it gave no HTTP answer: check the port, and whether the URL should begin with https://"
    return getattr(error, "strerror", None) or str(error)
