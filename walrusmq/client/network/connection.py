"""One connection to a broker: frames, correlation ids, versions, throttling, and a deadline for each request."""

import asyncio
import logging
import math
import ssl
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from socket import gaierror
from typing import Any, NamedTuple, cast

from walrusmq.client.errors import ConnectError
from walrusmq.client.login import Login, LoginFailed, NoToken
from walrusmq.client.network.client_clock import client_clock
from walrusmq.protocol.errors import MalformedMessage
from walrusmq.protocol.foreign import foreign_protocol
from walrusmq.protocol.frames import (
    LARGEST_FRAME_BYTES,
    FrameReader,
    decode_response,
    encode_request,
)
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.fetch import FetchRequest
from walrusmq.protocol.messages.metadata import MetadataRequest
from walrusmq.protocol.messages.sasl_authenticate import SaslAuthenticateRequest
from walrusmq.protocol.messages.sasl_handshake import SaslHandshakeRequest
from walrusmq.protocol.messages.share_fetch import ShareFetchRequest
from walrusmq.protocol.schema import Request, schema_of
from walrusmq.runtime.network.address import address_text
from walrusmq.runtime.network.dialing import dial, first_to_connect, most_telling
from walrusmq.runtime.network.resolver import resolve
from walrusmq.runtime.network.sockets import keep_alive
from walrusmq.runtime.system import system
from walrusmq.runtime.tls.certificate import WRONG_PURPOSE
from walrusmq.runtime.work.tasks import start_task

MAX_RESPONSE_BYTES = 256 << 20
"""No broker sends a larger frame, except with records. A peer that announces one isn't a broker."""
WITH_RECORDS = frozenset({schema_of(FetchRequest).api_key, schema_of(ShareFetchRequest).api_key})
"""The response to these may have a batch of any size."""
RECEIVE_BUFFER_BYTES = 64 << 10
"""How much is read at a time, except for the rest of a long response."""
SILENCE_S = 3.0
"""A warning is logged if a broker with a pending request is silent for this long."""
CHECK_S = 0.5
"""How often a connection with pending requests checks whether its bytes are moving."""
LAST_CHANCE_S = 1.0
"""How much longer an overdue request gets after a block. Its broker may have been paused together with the client."""
MIN_UPLOAD_BYTES = 1024
"""Sending less than this isn't progress: the kernel of a frozen broker still takes small requests."""
MAX_RETRANSMISSIONS = 5
"""The path counts as lost once TCP has sent a packet again this often. That takes at least 6 s."""
KEEPALIVE_IDLE_S = 30
KEEPALIVE_INTERVAL_S = 10
"""NATs and load balancers commonly forget a connection after a few idle minutes."""
MAX_THROTTLE_S = 600.0
"""The longest pause that a broker can ask for. A wrong number must not stop a client for days."""
WRONG_NAME = frozenset({62, 64})
"""OpenSSL's codes for a certificate that is for another host name or IP address."""
WRONG_TIME = frozenset({9, 10})
"""OpenSSL's codes for a certificate that isn't valid yet, or has expired."""
CLIENT_CERTIFICATE = "it may expect a client certificate, or reject this one (ssl_context.load_cert_chain)"
AT_A_LIMIT = "have too many connections (max.connections, max.connections.per.ip)"
WAIT_FOR_OTHERS = frozenset({11, 14})
"""JoinGroup and SyncGroup are only answered when the other members have joined."""
LONG_POLLS = WAIT_FOR_OTHERS | {schema_of(FetchRequest).api_key}
RENEW_AT = 0.8
"""After this fraction of a SASL session's lifetime, the connection re-authenticates before it sends more (KIP-368)."""
SASL_HANDSHAKE = 17
SASL_AUTHENTICATE = 36
API_VERSIONS = 18
FIRST_VERSION_WITH_A_NAME = 3
"""The first ApiVersions version that names the client (Kafka 2.4). Older brokers return error 35."""
VERSIONS = {0: (3, 12), 8: (2, 9), 9: (8, 9), 10: (4, 6), 20: (6, 6)}
"""The APIs for which this client uses fewer versions than the codecs support. Later versions of Produce, OffsetCommit
and OffsetFetch identify topics by id. The other APIs had a different form before Kafka 3.0."""

log = logging.getLogger("walrusmq.client")


@dataclass(slots=True)
class InFlightRequest:
    """A request whose response a caller waits for."""

    correlation_id: int
    answer: asyncio.Future[Any]
    api_key: int
    version: int
    timeout_s: float
    """How long the connection may make no progress."""
    limit_s: float
    """How long the request may take in all."""
    sent_at: float = math.inf
    """When it was written, plus the pauses that the broker has asked for since."""


class DelayedRequest(NamedTuple):
    """A request that can't be sent until throttling has ended, or the connection has re-authenticated."""

    request: InFlightRequest
    frame: bytes
    expects_response: bool


class ExpiringLogin(NamedTuple):
    """A login that will expire. ``renew_at`` is by the event loop's clock, since the broker counts real time."""

    login: Login
    timeout_s: float
    renew_at: float


class Connection(asyncio.BufferedProtocol):
    """A connection that pipelines requests. Brokers respond in request order.

    A request's timeout starts again whenever bytes arrive or an upload advances, so a slow link doesn't fail it. After
    a timeout, the connection is closed, and all its unanswered requests fail with a ConnectError.

    A broker that enforces a quota asks for a pause, and reads nothing meanwhile (KIP-219). Requests are held until the
    pause ends, and the pause doesn't count against their timeouts.
    """

    def __init__(self, address: str, client_id: str) -> None:
        self.address = address
        self.lost: ConnectError | None = None
        """Why the connection is closed; None while it is open."""
        self.throttled_until = -math.inf
        """When the last pause ends, by the `ClientClock`."""
        self.features: dict[str, int] = {}
        """The levels of the cluster's features when the connection was opened (KIP-584)."""
        self.on_timeout: Callable[[Connection, float], None] = lambda connection, silent_s: None
        """Called after a timeout has closed the connection, with the length of the silence."""
        self.received_at = -math.inf
        """When the broker last sent something."""

        self._ip_address = ""

        self._held: deque[DelayedRequest] = deque()
        self._pause: asyncio.TimerHandle | None = None
        self._has_reported_pause = False
        self._session: ExpiringLogin | None = None
        """None unless the login has to be renewed one day."""
        self._renewing: asyncio.Task[None] | None = None

        self._client_id = client_id
        self._loop = asyncio.get_running_loop()
        self._clock = client_clock()
        self._frames = FrameReader(memoryview(bytearray(RECEIVE_BUFFER_BYTES)), MAX_RESPONSE_BYTES)
        self._transport: asyncio.Transport | None = None
        self._unanswered: deque[InFlightRequest] = deque()
        self._unwritten: deque[InFlightRequest] = deque()
        """Requests that get no response. They are done once the kernel has their bytes."""
        self._is_congested = False
        self._unconfirmed: set[asyncio.Future[Any]] = set()
        """With TLS, the answers of requests that get no response, and that may have reached the broker."""
        self._correlation_id = 0
        self._versions: dict[int, tuple[int, int]] = {API_VERSIONS: (0, FIRST_VERSION_WITH_A_NAME)}

        self._watch: asyncio.TimerHandle | None = None
        self._watch_at = 0.0
        self._progressed_at = self._clock.monotonic()
        self._silent_since = self._loop.time()
        """Like ``_progressed_at``, but in real time."""
        self._last_chance_until = math.inf
        self._checked_at = -math.inf
        """These two are in real time too."""
        self._written_at = -math.inf
        self._checked_upload_bytes = 0
        self._has_warned = False

    @classmethod
    async def open(
        cls,
        host: str,
        port: int,
        *,
        client_id: str,
        timeout_s: float,
        ssl_context: ssl.SSLContext | None = None,
        login: Login | None = None,
    ) -> Connection:
        """Connect, learn the broker's versions, and log in. Raises ConnectError."""
        address = address_text(host, port)

        async def greet(ip_address: str) -> Connection:
            candidate = cls(address, client_id)
            candidate._ip_address = ip_address
            with candidate._closed_on_error():
                await candidate._connect(host, port, ssl_context)
                await candidate._learn_versions(timeout_s, has_tls=ssl_context is not None)
            return candidate

        try:
            ip_addresses = await _resolve_or_warn(host)

            # A frozen broker's kernel still accepts connections, so an address only wins with an answer.
            async with client_clock().timeout(timeout_s):
                connection = await first_to_connect(ip_addresses, greet, most_telling)

            if login is not None:
                with connection._closed_on_error():
                    async with client_clock().timeout(timeout_s):
                        await connection._log_in(login, timeout_s)
        except LoginFailed as error:
            raise _explain_refused_login(error, address) from error.__cause__
        except TimeoutError:
            advice = "check that the host is up, and that no firewall drops the packets"
            raise ConnectError(ConnectError.TIMEOUT, address, f"no answer within {timeout_s:g} s: {advice}") from None
        except OSError as error:
            raise _explain_system_error(error, address, ssl_context) from None
        return connection

    @contextmanager
    def _closed_on_error(self) -> Iterator[None]:
        try:
            yield
        except BaseException:
            self.close()
            raise

    async def _connect(self, host: str, port: int, ssl_context: ssl.SSLContext | None) -> None:
        try:
            await dial(self, host, port, ssl_context, addresses=[self._ip_address])
        except OSError:  # some OSErrors are ValueErrors too, and must not reach the next clause
            raise
        except ValueError, OverflowError:  # such as a port out of range
            raise ConnectError(ConnectError.NAME, self.address, "that isn't a valid host name and port") from None

    async def _learn_versions(self, timeout_s: float, *, has_tls: bool) -> None:
        from walrusmq import __version__

        request = ApiVersionsRequest(client_software_name="walrusmq", client_software_version=__version__)
        try:
            response = await self.send(request, timeout_s)
        except ConnectError as error:
            if error.reason != ConnectError.LOST:
                raise
            message = (
                "closed the connection at once: it may expect TLS (ssl_context=...), not be a port for clients, "
                f"have just stopped, or {AT_A_LIMIT}"
            )
            if has_tls:  # with TLS 1.3, a broker checks the client's certificate only after the handshake
                message = f"closed the connection after the TLS handshake: {CLIENT_CERTIFICATE}, or {AT_A_LIMIT}"
            raise ConnectError(ConnectError.TLS, self.address, message) from None
        self._versions = {api.api_key: (api.min_version, api.max_version) for api in response.api_keys}
        self.features = {feature.name: feature.max_version_level for feature in response.finalized_features}

    async def _log_in(self, login: Login, timeout_s: float) -> None:
        async def exchange(message: bytes) -> bytes:
            sent_at = self._loop.time()
            response = await self.send(SaslAuthenticateRequest(auth_bytes=message), timeout_s)
            if response.error_code:
                raise LoginFailed(f"{response.error_message or 'the broker refused the login'}; {login.advice}")
            lifetime_s = response.session_lifetime_ms / 1000
            self._session = ExpiringLogin(login, timeout_s, sent_at + lifetime_s * RENEW_AT) if lifetime_s > 0 else None
            return bytes(response.auth_bytes)

        offered: list[str] = []
        if SASL_HANDSHAKE in self._versions:
            offered = (await self.send(SaslHandshakeRequest(mechanism=login.mechanism), timeout_s)).mechanisms
        if not offered:
            raise LoginFailed("this port doesn't accept logins: check the port, or leave the sasl_ arguments out")
        if login.mechanism not in offered:
            advice = f"set sasl_mechanism to {' or '.join(offered)}"
            if "PLAIN" in offered and login.tokens is None:
                advice += " (without TLS, PLAIN shows the password to the network)"
            raise LoginFailed(f"the broker doesn't offer {login.mechanism}: {advice}")
        await login.run(exchange)

    def _awaits_login(self) -> bool:
        """Whether requests must wait for re-authentication. Starts the re-authentication if it is due."""
        session = self._session
        if session is not None and self._renewing is None and self._loop.time() >= session.renew_at:
            self._renewing = start_task(self._renew(session))
        return self._renewing is not None

    async def _renew(self, session: ExpiringLogin) -> None:
        """Re-authenticate. The broker answers pending requests first, so their remaining time extends the timeout."""
        now = self._clock.monotonic()
        timeout_s = session.timeout_s + max([now, *map(self._deadline_of, self._unanswered)]) - now
        try:
            async with client_clock().timeout(timeout_s):
                await self._log_in(session.login, timeout_s)
        except LoginFailed as error:
            self.close(_explain_refused_login(error, self.address))
        except ConnectError as error:
            self.close(error)
        except TimeoutError:
            self.close(ConnectError(ConnectError.TIMEOUT, self.address, "logging in again took too long"))
        self._renewing = None
        if self._pause is None:
            self._send_held()

    def offers(self, api_key: int, version: int) -> bool:
        """Whether the broker has this version of an API."""
        lowest, highest = self._versions.get(api_key, (0, -1))
        return lowest <= version <= highest

    def version(self, api_key: int, requested: int | None = None) -> int:
        """The latest version of an API that both sides have, or ``requested``. Raises ConnectError if none fits."""
        api = API_BY_KEY[api_key]
        if api_key not in self._versions:
            raise ConnectError(ConnectError.VERSION, self.address, f"the broker doesn't offer {api.name} requests")

        needed, latest = VERSIONS.get(api_key, (api.min_version, api.max_version))
        if requested is not None:
            needed = latest = requested

        lowest, highest = self._versions[api_key]
        version = min(latest, highest)
        if version < max(needed, lowest):
            need = f"version {needed}" + (f" to {latest}" if latest > needed else "")
            advice = " (Kafka 3.0)" if requested is None and highest < needed else ""
            message = f"the broker offers only versions {lowest} to {highest} of {api.name}; this client needs {need}"
            raise ConnectError(ConnectError.VERSION, self.address, message + advice)
        return version

    def send[R](
        self,
        request: Request[R],
        timeout_s: float,
        *,
        version: int | None = None,
        expects_response: bool = True,
        limit_s: float = math.inf,
    ) -> asyncio.Future[R]:
        """Send a request. The future resolves to the decoded response, or a ConnectError.

        It fails after ``timeout_s`` without progress, or after ``limit_s`` in all.

        Raises ConnectError if the connection is closed or the broker doesn't offer the request, and UnencodableMessage
        if the broker's version is too old for the request's fields.
        """
        if self.lost is not None or self._transport is None:
            raise self.lost or ConnectError(ConnectError.LOST, self.address, "not connected")

        api_key = schema_of(type(request)).api_key
        assert api_key is not None
        version = self.version(api_key, version)
        self._correlation_id = correlation_id = (self._correlation_id + 1) & 0x7FFF_FFFF
        frame = encode_request(request, version, correlation_id, self._client_id)
        if api_key in WITH_RECORDS:
            self._frames.max_bytes = LARGEST_FRAME_BYTES

        response = self._loop.create_future()
        unsent = InFlightRequest(correlation_id, response, api_key, version, timeout_s, limit_s)
        if (self._pause is None and not self._awaits_login()) or api_key in (SASL_HANDSHAKE, SASL_AUTHENTICATE):
            self._write(unsent, frame, expects_response)
        else:
            self._held.append(DelayedRequest(unsent, frame, expects_response))
        return response

    def _write(self, request: InFlightRequest, frame: bytes, expects_response: bool) -> None:
        assert self._transport is not None
        self._transport.write(frame)
        request.sent_at = self._written_at = self._clock.monotonic()

        if not self._unanswered and not self._unwritten:
            self._note_progress()  # silence only counts while a request is pending
        self._check_at(request.sent_at + min(CHECK_S, request.timeout_s, request.limit_s))

        if expects_response:
            self._unanswered.append(request)
        elif self._transport.get_extra_info("sslcontext") is not None:
            self._confirm(request)
        elif self._is_congested:
            self._unwritten.append(request)
        else:
            request.answer.set_result(None)

    def _confirm(self, request: InFlightRequest) -> None:
        """Complete a request without a response once the broker has answered a later one.

        A TLS transport doesn't tell when its bytes have left the process: the transport below it has its own buffer.
        """

        def complete(later: asyncio.Future[Any]) -> None:
            self._unconfirmed.discard(request.answer)
            if request.answer.done():  # the caller has given up, or the broker has hung up
                return
            if (error := later.exception()) is not None:
                request.answer.set_exception(error)
            else:
                request.answer.set_result(None)

        self._unconfirmed.add(request.answer)
        later = self.send(MetadataRequest(topics=[]), request.timeout_s, limit_s=request.limit_s)
        later.add_done_callback(complete)

    def probe(self, timeout_s: float) -> None:
        """Send a request that has no effect, so that the connection times out if it is dead."""
        self.send(MetadataRequest(topics=[]), timeout_s)

    def pending_answers(self) -> list[asyncio.Future[Any]]:
        """The answers that a healthy broker gives at once."""
        requests = (*self._unanswered, *self._unwritten)
        return [request.answer for request in requests if request.api_key not in LONG_POLLS]

    def is_unused_since(self, time: float) -> bool:
        """Whether no request is pending, and none was written after this time."""
        return self._written_at < time and not (self._unanswered or self._unwritten or self._held)

    def close(self, why: ConnectError | None = None) -> None:
        """Close the connection, and fail its unanswered requests.

        The close is graceful only if ``why`` is None and no data is waiting to be written.
        """
        if self.lost is None:
            self.lost = why or ConnectError(ConnectError.LOST, self.address, "the connection was closed")
        if self._transport is not None:
            if why is not None or self._is_congested:
                self._transport.abort()
            elif not self._transport.is_closing():  # after a second close of TLS, asyncio ignores `abort`
                self._transport.close()

        for timer in (self._watch, self._pause, self._renewing):
            if timer is not None:
                timer.cancel()

        while self._held:
            self._unwritten.append(self._held.popleft().request)
        while waiting := self._unanswered or self._unwritten:
            response = waiting.popleft().answer
            if not response.done():
                response.set_exception(self.lost)
                response.exception()  # mark it as retrieved, so that asyncio doesn't log it

    def _check_at(self, when: float) -> None:
        """Check the connection's progress at this time, unless an earlier check is planned."""
        if self._watch is not None:
            if self._watch_at <= when:
                return
            self._watch.cancel()

        self._watch_at = when
        self._watch = self._loop.call_later(when - self._clock.monotonic(), self._check_progress)

    def _check_progress(self) -> None:
        """Close the connection if a request is overdue. Warn if the broker is silent."""
        self._watch = None
        self._check_upload()

        first = min((*self._unanswered, *self._unwritten), key=self._deadline_of, default=None)
        if first is None:
            self._check_without_acks()
            return

        # On a lost path, give up early enough for a retry within the caller's own time limit.
        now = self._clock.monotonic()
        silent_s = now - self._progressed_at
        deadline = self._deadline_of(first)
        name = API_BY_KEY[first.api_key].name
        is_overdue = deadline <= now or self._check_real_silence()
        if is_overdue or (silent_s >= first.timeout_s / 2 and self._is_path_lost()):
            self._time_out(f"no answer to {name} in time: the broker is stuck, or the network is down")
            return

        if silent_s >= SILENCE_S and not self._has_warned:
            self._has_warned = True
            if first.api_key not in WAIT_FOR_OTHERS:
                log.warning("%s has been silent for %g s, and owes an answer to %s", self.address, SILENCE_S, name)
        self._check_at(min(deadline, now + CHECK_S))

    def _check_real_silence(self) -> bool:
        """Whether a request that has left this process is overdue, however seldom the event loop has run."""
        if self._is_congested or not self._unanswered:
            return False

        # The previous check counts, since the socket has been read after it.
        if self._checked_at >= self._last_chance_until:
            return True

        self._checked_at = now = self._loop.time()
        if now - self._silent_since >= self._unanswered[0].timeout_s:
            self._last_chance_until = min(self._last_chance_until, now + LAST_CHANCE_S)
        return False

    def _check_upload(self) -> None:
        """Count it as progress if fewer bytes wait for the network than at the last check."""
        assert self._transport is not None
        if self._transport.is_closing():
            return

        in_kernel_bytes = system.unacknowledged_bytes(self._transport.get_extra_info("socket"))
        upload_bytes = self._transport.get_write_buffer_size() + in_kernel_bytes
        if self._checked_upload_bytes - upload_bytes >= MIN_UPLOAD_BYTES:
            self._note_progress()
        self._checked_upload_bytes = upload_bytes

    def _check_without_acks(self) -> None:
        """With acks=0, no response is due, so only TCP can tell that the records don't arrive."""
        if self._is_path_lost():
            log.warning("%s can't be reached: the latest records with acks=0 may be lost", self.address)
            self._time_out("no packet gets through: the host or the network is down")
        elif self._checked_upload_bytes:
            self._check_at(self._clock.monotonic() + CHECK_S)

    def _is_path_lost(self) -> bool:
        """Whether packets get no reply at all. The kernel of a broker that is only busy still replies."""
        if self._transport is None or self._transport.is_closing():
            return False
        return system.retransmissions(self._transport.get_extra_info("socket")) >= MAX_RETRANSMISSIONS

    def _deadline_of(self, request: InFlightRequest) -> float:
        progressed_at = max(request.sent_at, self._progressed_at)
        return min(progressed_at + request.timeout_s, request.sent_at + request.limit_s)

    def _time_out(self, message: str) -> None:
        self.close(ConnectError(ConnectError.TIMEOUT, self.address, message))
        self.on_timeout(self, self._clock.monotonic() - self._progressed_at)

    def _note_progress(self) -> None:
        """Restart the timeouts and the warning of silence. While throttled, they start when the pause ends."""
        now = self._clock.monotonic()
        self._progressed_at = max(now, self.throttled_until)
        self._silent_since = self._loop.time() + self._progressed_at - now
        self._last_chance_until = math.inf

    def _throttle(self, pause_s: float) -> None:
        """Send nothing for this long, and extend the deadlines of pending requests by the same time."""
        now = self._clock.monotonic()
        added_s = now + pause_s - max(now, self.throttled_until)
        if added_s <= 0:
            return

        if pause_s >= SILENCE_S and not self._has_reported_pause:
            self._has_reported_pause = True
            log.warning("%s asks for a pause of %g s: this client is over its quota", self.address, pause_s)

        self.throttled_until = now + pause_s
        self._note_progress()
        for request in (*self._unanswered, *self._unwritten):
            request.sent_at += added_s

        if self._pause is not None:
            self._pause.cancel()
        self._pause = self._loop.call_later(pause_s, self._end_pause)

    def _end_pause(self) -> None:
        self._pause = None
        if self._held and not self._awaits_login():
            self._send_held()

    def _send_held(self) -> None:
        while self._held:
            held = self._held.popleft()
            if not held.request.answer.done():  # else the caller has given up
                self._write(*held)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)  # uvloop's transports aren't subclasses
        self._transport.set_write_buffer_limits(1, 0)
        keep_alive(transport.get_extra_info("socket"), idle_s=KEEPALIVE_IDLE_S, interval_s=KEEPALIVE_INTERVAL_S)

    def pause_writing(self) -> None:
        self._is_congested = True

    def resume_writing(self) -> None:
        self._is_congested = False
        self._note_progress()
        while self._unwritten:
            response = self._unwritten.popleft().answer
            if not response.done():
                response.set_result(None)

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._frames.buffer()

    def buffer_updated(self, nbytes: int) -> None:
        self._note_progress()
        self.received_at = self._progressed_at
        self._has_warned = False

        try:
            for frame in self._frames.frames(nbytes):
                self._handle_frame(frame)
        except MalformedMessage as error:
            self.close(self._not_kafka(str(error)))

    def connection_lost(self, exc: Exception | None) -> None:
        # With acks=0, a broker hangs up when it refuses a part of a request. A retry would store the rest again.
        if self.lost is None and self._unconfirmed:
            log.warning("%s has closed the connection: the latest records with acks=0 may be lost", self.address)
            for answer in self._unconfirmed:
                if not answer.done():
                    answer.set_result(None)

        why = "the broker closed the connection" if exc is None else f"the connection was lost: {exc}"
        self.close(ConnectError(ConnectError.LOST, self.address, why))

    def _handle_frame(self, frame: memoryview) -> None:
        if not self._unanswered:
            raise MalformedMessage("an unexpected response")
        request = self._unanswered[0]  # it stays queued, so that `close` fails it if decoding raises
        correlation_id = frame[:4]  # all versions of ApiVersions begin like this
        error_code = frame[4:6]
        if request.api_key == API_VERSIONS and correlation_id == request.correlation_id.to_bytes(4) and any(error_code):
            message = "the broker is older than Kafka 3.0, which these clients need: upgrade it"
            self.close(ConnectError(ConnectError.VERSION, self.address, message))
            return
        response, _ = decode_response(frame, request.api_key, request.version, request.correlation_id)
        self._unanswered.popleft()
        if (pause_ms := getattr(response, "throttle_time_ms", 0)) > 0:
            self._throttle(min(pause_ms / 1000, MAX_THROTTLE_S))
        if not request.answer.done():  # else the caller was cancelled
            request.answer.set_result(response)

    def _not_kafka(self, problem: str) -> ConnectError:
        start = bytes(self._frames.start[:8])
        if start[:2] == b"\x15\x03":
            return ConnectError(ConnectError.TLS, self.address, "the port speaks TLS: pass ssl_context=...")
        what = "an HTTP server" if start[:4] == b"HTTP" else foreign_protocol(start) or f"not a Kafka broker: {problem}"
        return ConnectError(ConnectError.NOT_KAFKA, self.address, f"the server is {what}; check the port")


async def _resolve_or_warn(host: str) -> list[str]:
    clock = client_clock()
    began = clock.monotonic()

    def warn() -> None:
        if clock.monotonic() - began >= SILENCE_S / 2:  # otherwise the program has blocked the loop
            log.warning("still waiting for DNS to resolve %s", host)

    warning = asyncio.get_running_loop().call_later(SILENCE_S, warn)
    try:
        return await resolve(host, clock.timeout)
    finally:
        warning.cancel()


def _explain_refused_login(error: LoginFailed, address: str) -> ConnectError:
    refusal = ConnectError(ConnectError.LOGIN, address, str(error))
    refusal.is_retriable = isinstance(error, NoToken)
    return refusal


def _explain_system_error(error: OSError, address: str, ssl_context: ssl.SSLContext | None) -> ConnectError:
    """The most likely cause of a failed connection attempt."""
    if isinstance(error, gaierror):
        return ConnectError(ConnectError.NAME, address, "the host name can't be resolved; check its spelling and DNS")

    if isinstance(error, ssl.SSLCertVerificationError):
        advice = "load its CA into ssl_context"
        if error.verify_code in WRONG_NAME:
            advice = "connect with a name that the certificate has, or add this name to it"
        elif error.verify_code in WRONG_TIME:
            advice = "renew it, or check this machine's clock"
        elif error.verify_code == WRONG_PURPOSE:
            advice = "the key usage of that certificate, and of each CA above it, must allow serverAuth"
        message = f"the broker's certificate isn't trusted: {error.verify_message.rstrip('.')}; {advice}"
        return ConnectError(ConnectError.TLS, address, message)

    if isinstance(error, ssl.SSLError) and "ALERT" in str(error):
        advice = "check the settings, or leave ssl_context out"
        if any(word in str(error) for word in ("CERTIFICATE", "UNKNOWN_CA")):
            advice = CLIENT_CERTIFICATE
        elif "HANDSHAKE_FAILURE" in str(error):  # TLS 1.2 has no alert for a missing certificate
            advice = f"{CLIENT_CERTIFICATE}; or {advice}"
        message = f"the port refused the TLS handshake ({error.reason}): {advice}"
        return ConnectError(ConnectError.TLS, address, message)

    if ssl_context is not None and isinstance(error, (ssl.SSLEOFError, ConnectionResetError)):
        message = "the port ended the TLS handshake: if it doesn't speak TLS, leave ssl_context out"
        return ConnectError(ConnectError.TLS, address, f"{message}; or {CLIENT_CERTIFICATE}")
    if isinstance(error, ssl.SSLError):
        return ConnectError(ConnectError.TLS, address, "the port doesn't speak TLS: leave ssl_context out")

    if isinstance(error, ConnectionRefusedError):
        return ConnectError(ConnectError.REFUSED, address, "nothing listens there: start the broker, or check the port")
    return ConnectError(ConnectError.OTHER, address, error.strerror or str(error))
