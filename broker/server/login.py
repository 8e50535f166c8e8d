"""SASL authentication for one connection: the requests allowed before it, its steps, and session expiry (KIP-368).

While a connection has no valid session, it keeps no context and no fast path. So the dispatcher reads each header
afresh and asks `Login.lets_through`, and a connection with a session pays nothing for that check.
Passwords and tokens themselves are checked in ``logins.py``.
"""

import asyncio
import math
import secrets
from typing import Any, Protocol

from walrusmq.broker.server.handling import (
    API_VERSIONS_KEY,
    CLOSE_CONNECTION,
    FastPath,
    FramedOutcome,
    RequestContext,
    Route,
    Unanswered,
)
from walrusmq.broker.server.logins import Grant, Logins, TooManyLogins
from walrusmq.broker.server.mechanisms import (
    OAUTHBEARER,
    PLAIN,
    Refused,
    ScramExchange,
    check_identity,
    read_bearer,
    read_plain,
)
from walrusmq.broker.server.ports import Port
from walrusmq.broker.server.request_memory import MIN_BUFFER_BYTES
from walrusmq.protocol.errors import IllegalSaslState, KafkaError, UnsupportedSaslMechanism
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.scram import SCRAM_MECHANISMS, Credential

SASL_HANDSHAKE_KEY = 17
SASL_AUTHENTICATE_KEY = 36
#: The APIs that are served without a session.
BEFORE_LOGIN = frozenset({API_VERSIONS_KEY, SASL_HANDSHAKE_KEY, SASL_AUTHENTICATE_KEY})
#: A login takes five requests at most.
MAX_REQUESTS_BEFORE_LOGIN = 8
#: The frame limit before a login, unless the mechanism is OAUTHBEARER. Such a frame fits into the smallest buffer.
SMALL_FRAME_BYTES = MIN_BUFFER_BYTES - 4
#: The longest session, even if its token is valid for longer. Clients overflow on very large lifetimes.
MAX_SESSION_MS = 30 * 86_400_000
#: How much longer a late login may take, since some clients advance one only while their program polls. Kafka closes
#: an idle connection after this time, and has no other limit.
MAX_LATE_MS = 600_000
#: If the login timeout fires this late, the node is busy, and has delayed each step of the login as well.
BUSY_LAG_S = 0.02
#: The metrics label for all mechanisms that aren't enabled, and for clients that chose none.
NO_MECHANISM = "none"


class Client(Protocol):
    """The connection's interface, as a login uses it."""

    port: Port
    peer: str
    peer_host: str
    principal: str
    min_frame_bytes: int
    max_frame_bytes: int
    context: RequestContext | None
    fast_path: FastPath | None
    is_closing: bool

    def admit(self, principal: str) -> None: ...
    def close_in_order(self, slot: None) -> None: ...
    def drop(self, why: str) -> None: ...
    def abort(self) -> None: ...


class Login:
    """Takes one connection through SASL. Without a valid session, only the APIs in `BEFORE_LOGIN` are served."""

    __slots__ = (
        "_checking",
        "_connection",
        "_has_advanced",
        "_is_late",
        "_logins",
        "_mechanism",
        "_requests_left",
        "_scram",
        "_timer",
        "grant",
        "has_logged_in",
        "host",
        "is_altering_own_user",
        "is_under_way",
        "is_valid",
    )

    def __init__(self, connection: Client, logins: Logins) -> None:
        self._connection = connection
        self._logins = logins

        self.host = ""
        self.has_logged_in = False
        #: Whether the connection has a session that hasn't expired.
        self.is_valid = False
        #: Whether a handshake has begun an exchange that hasn't ended.
        self.is_under_way = False
        #: Whether the request in progress changes the connection's own user. That request is answered even if it
        #: deletes the user.
        self.is_altering_own_user = False
        self.grant: Grant | None = None

        self._mechanism = NO_MECHANISM
        self._scram: ScramExchange | None = None
        self._checking: asyncio.Task[Any] | None = None
        self._requests_left = MAX_REQUESTS_BEFORE_LOGIN
        #: Whether the login has taken a step since its timer was set.
        self._has_advanced = False
        self._is_late = False
        self._timer: asyncio.TimerHandle | None = None

        connection.max_frame_bytes = min(connection.max_frame_bytes, logins.rules.max_frame_bytes, SMALL_FRAME_BYTES)

    def begin(self) -> None:
        """Start the login timeout, now that the client has connected."""
        self.host = self._connection.peer_host
        self._set_timer(self._logins.rules.timeout_ms)
        self._logins.begin_waiting(self)

    @property
    def connection(self) -> Client:
        """The connection that logs in."""
        return self._connection

    @property
    def mechanisms(self) -> tuple[str, ...]:
        """The mechanisms that the node offers."""
        return self._logins.rules.mechanisms

    def limited_ms(self, wait_ms: int) -> int:
        """Shorten a wait so that it ends no later than the session."""
        if self._timer is None:
            return wait_ms
        return max(0, min(wait_ms, int((self._timer.when() - asyncio.get_running_loop().time()) * 1000)))

    def lets_through(self, api_key: int) -> bool:
        """Whether a request may be served without a valid session. If not, the connection is closed."""
        self._requests_left -= 1
        self._has_advanced = True
        if api_key in BEFORE_LOGIN and self._requests_left >= 0:
            return True

        if api_key in BEFORE_LOGIN:
            why = f"it sent more than {MAX_REQUESTS_BEFORE_LOGIN} requests without logging in"
        elif self.has_logged_in:
            why = "its session has expired, and it didn't log in again"
        else:
            name = API_BY_KEY[api_key].name if api_key in API_BY_KEY else "a request"
            why = f"it sent {name} before a login: give it security.protocol={self._connection.port.protocol}"

        self._logins.report_failure(self._mechanism, self.host, why)
        self._connection.close_in_order(None)
        return False

    def handshake(self, mechanism: str, *, is_bare: bool) -> None:
        """Begin a login or a re-authentication. Raises a KafkaError, after which the connection must be closed.

        ``is_bare``: SASL's messages follow without Kafka's headers, as after version 0 of SaslHandshake.
        """
        if self.is_under_way or (self.has_logged_in and is_bare):
            self._logins.report_failure(self._mechanism, self.host, "it sent SaslHandshake out of turn")
            raise IllegalSaslState("SaslHandshake isn't expected now")

        offered = (self._mechanism,) if self.has_logged_in else self.mechanisms
        if mechanism not in offered or mechanism not in self.mechanisms:
            why = f"it asked for a mechanism other than {', '.join(offered)}"
            self._logins.report_failure(NO_MECHANISM, self.host, why)
            raise UnsupportedSaslMechanism(why)

        self._mechanism = mechanism
        self.is_under_way = True
        if mechanism == OAUTHBEARER and not self.has_logged_in:
            self._connection.max_frame_bytes = self._logins.rules.max_frame_bytes
        if is_bare:
            self._connection.min_frame_bytes = 1

    async def authenticate(self, message: bytes) -> tuple[bytes, int]:
        """Process the client's next SASL message. Returns the reply, and the session's lifetime in ms (0: unlimited).

        Raises a KafkaError or TooManyLogins.
        """
        if not self.is_under_way:
            raise IllegalSaslState("SaslAuthenticate must follow SaslHandshake")
        self._checking = asyncio.current_task()
        try:
            async with self._logins.attempt(self._mechanism, self.host):
                grant, answer = await self._step(message)
                if grant is not None and self.grant is not None and grant.name != self.grant.name:
                    raise Refused("a connection can't log in again as another user")
        finally:
            self._checking = None
        return answer, 0 if grant is None or self._connection.is_closing else self._begin_session(grant)

    async def _step(self, message: bytes) -> tuple[Grant | None, bytes]:
        logins = self._logins
        if self._mechanism == PLAIN:
            return await logins.password_grant(*read_plain(message), self.host), b""

        if self._mechanism == OAUTHBEARER:
            acts_as, token = read_bearer(message)
            grant = await logins.token_grant(token, self.host)
            check_identity(acts_as, grant.name)
            return grant, b""

        if self._scram is not None:
            return logins.scram_grant(self._scram, message)
        self._scram = ScramExchange(message)
        credential = logins.credential_or_decoy(self._scram.name, SCRAM_MECHANISMS[self._mechanism])
        return None, self._scram.challenge(credential, secrets.token_hex(16).encode())

    def _begin_session(self, grant: Grant) -> int:
        self.grant = grant
        self._scram = None
        self.is_under_way = False
        self._connection.admit(grant.principal)
        self._logins.watch(self, grant.name)
        self._logins.count_success(self._mechanism)

        limits_ms = [self._logins.rules.session_ms, math.ceil((grant.left_s or 0) * 1000)]
        lifetime_ms = min((min(limit_ms, MAX_SESSION_MS) for limit_ms in limits_ms if limit_ms > 0), default=0)
        self._set_timer(lifetime_ms)
        return lifetime_ms

    def mark_logged_in(self) -> None:
        """Record that the connection is authenticated, and cancel the login timeout."""
        self.has_logged_in = self.is_valid = True
        self._requests_left = MAX_REQUESTS_BEFORE_LOGIN
        self._set_timer(0)
        self._logins.end_waiting(self)

    def _set_timer(self, after_ms: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(after_ms / 1000, self._time_is_up) if after_ms else None

    def _time_is_up(self) -> None:
        """Mark a login as late or end it, or mark the connection's session as expired.

        An expired connection stays open, since clients re-authenticate only before their next request.
        """
        connection = self._connection
        if self.has_logged_in:
            self.is_valid = False
            connection.context = connection.fast_path = None
        elif self._is_delayed_by_node():
            self._has_advanced = False
            self._set_timer(self._logins.rules.timeout_ms)
        elif self._is_late or self._logins.rules.closes_late_logins:
            self.time_out()
        else:
            self._is_late = True
            self._logins.mark_late(self)
            self._set_timer(MAX_LATE_MS)

    def time_out(self) -> None:
        """Close a connection that is late with its login."""
        self._logins.end_waiting(self)
        if not self._connection.is_closing:
            self._logins.metrics.count_refusal("login.timeout.ms")
            self.cut_off(f"it didn't log in within {self._logins.rules.timeout_ms} ms (login.timeout.ms)")

    def _is_delayed_by_node(self) -> bool:
        """Whether the login waits for its check, or advances on a busy node. Ending it would only repeat the work."""
        assert self._timer is not None
        lag_s = asyncio.get_running_loop().time() - self._timer.when()
        return self._checking is not None or (self._has_advanced and lag_s >= BUSY_LAG_S)

    def cut_off(self, why: str) -> None:
        """Close the connection at once, and log ``why``."""
        self._logins.log(f"closed the connection from {self._connection.peer}: {why}")
        self._connection.abort()

    def revoke(self, successor: Credential | None) -> None:
        """Close the connection, because its credential was deleted or replaced by ``successor``.

        A connection that changes its own password stays open, since changing both SCRAM credentials takes two requests.
        """
        assert self.grant is not None
        if not self.is_altering_own_user:
            what = "has been removed" if successor is None else "has a new password"
            self._connection.drop(f"{self._connection.principal!r} {what}")
        elif successor is None:
            self._connection.close_in_order(None)
        else:
            self.grant = self.grant._replace(credential=successor)

    def end(self) -> None:
        """Release everything: the connection is closed."""
        self.is_valid = False
        self._set_timer(0)
        self._logins.end_waiting(self)
        if self.grant is not None:
            self._logins.forget(self, self.grant.name)
        if self._checking is not None:
            self._checking.cancel()


class BareMessages:
    """Treats each frame as a raw SASL message, as SaslHandshake v0 requires. A failed login closes the connection."""

    correlation_id = 0

    def __init__(self, login: Login, route: Route) -> None:
        self._login = login
        self.route = route

    def try_serve(self, view: memoryview, start: int, end: int) -> FramedOutcome:
        return self._answer(bytes(view[start:end]))

    async def _answer(self, message: bytes) -> bytes | Unanswered:
        try:
            answer, _ = await self._login.authenticate(message)
        except KafkaError, TooManyLogins:
            return CLOSE_CONNECTION
        return len(answer).to_bytes(4) + answer
