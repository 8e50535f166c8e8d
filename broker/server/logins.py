"""Checks passwords and tokens for all of a node's ports, and limits what clients can do before they have logged in.

A login is checked in one of three places. Each returns a `Grant`, or raises Refused:

- `Logins.password_grant`: a plain password is hashed, and compared with the user's stored SCRAM credential.
- `Logins.scram_grant`: a SCRAM client proves that it knows the password, without sending it.
- `Logins.token_grant`: a bearer token is verified with its issuer's keys.

`Logins.attempt` counts and logs a refusal, and delays the answer. ``login.py`` runs the steps of one connection.
A login with an unknown name fails just like a login with a wrong password: same messages, same work, same delay.
"""

import asyncio
import hmac
import logging
import secrets
from collections import Counter
from collections.abc import AsyncIterator, Callable, Container
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from walrusmq.broker.pacing.fair_share import FairBudget
from walrusmq.broker.server.login_rules import KnownUsers, LoginRules
from walrusmq.broker.server.mechanisms import OAUTHBEARER, PLAIN, Refused, ScramExchange
from walrusmq.broker.server.refused_clients import RefusedClients
from walrusmq.metrics.counters import Metrics
from walrusmq.protocol.errors import SaslAuthenticationFailed
from walrusmq.protocol.scram import Credential, ScramMechanism
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.work.background import FairThreads

if TYPE_CHECKING:
    from walrusmq.broker.server.tokens import IssuerKeys

logger = logging.getLogger("walrusmq.logins")


#: The limit on connections that haven't logged in yet. Over this limit, a late one is closed. If none is late, the IP
#: address with the most such connections loses its oldest one.
MAX_WAITING = 1000
#: The limit on passwords and tokens that wait to be checked. One address may use half, which is a few seconds of work.
MAX_QUEUED = 1024
#: The burst and the rate of failed logins that an address is allowed. Beyond them, all its logins are delayed.
FAILURE_BURST = 20
FAILURES_PER_S = 10
#: The length of that delay, as a multiple of connection.failed.authentication.delay.ms.
HELD_BACK_DELAYS = 10
#: The delay is at most this fraction of login.timeout.ms, so that a correct password still succeeds. A SCRAM login has
#: two steps, and is delayed twice.
HELD_BACK_FRACTION = 0.25
#: The limit on the addresses whose failures are remembered, and on the entries in the cache of verified passwords.
MAX_REMEMBERED = 10_000
LINES_PER_S = 2
#: Kafka's exact text, because scripts search for it.
WRONG_PASSWORD = "Invalid username or password"


class TooManyLogins(Exception):
    """The login wasn't checked, because too many others wait. The client should try again."""


class Grant(NamedTuple):
    """A successful login. It stays valid until its credential changes, or its token expires after ``left_s``."""

    name: str
    credential: Credential | None
    left_s: float | None = None
    is_by_password: bool = False
    """Whether the password itself was sent, as with PLAIN."""

    @property
    def principal(self) -> str:
        return f"User:{self.name}"


class LoginSession(Protocol):
    """One connection's login."""

    host: str
    grant: Grant | None

    @property
    def connection(self) -> object: ...
    def time_out(self) -> None: ...
    def cut_off(self, why: str) -> None: ...
    def revoke(self, successor: Credential | None) -> None: ...


class Logins:
    """Checks passwords and tokens for all ports. A session is revoked once its credential is removed or replaced."""

    def __init__(
        self, rules: LoginRules, users: Callable[[], KnownUsers], metrics: Metrics, refused: RefusedClients
    ) -> None:
        self.rules = rules
        self._users = users
        self.metrics = metrics
        self._refused = refused

        self._thread = FairThreads("walrus-logins", 1)
        self._queued = FairBudget(MAX_QUEUED)
        self._is_idle = asyncio.Event()
        self._keys: IssuerKeys | None = None

        self._waiting: dict[str, dict[LoginSession, None]] = {}
        #: Those that have waited for longer than login.timeout.ms, oldest first.
        self._late: dict[LoginSession, None] = {}
        self._waiting_counts: Counter[str] = Counter()
        self._waiting_total = 0
        self._sessions: dict[str, set[LoginSession]] = {}

        #: By address: when its failures will be forgotten, at `FAILURES_PER_S`.
        self._forgiven_at: BoundedDict[str, float] = BoundedDict(MAX_REMEMBERED)
        #: By user: the credential that a password has matched, and a keyed hash to recognize that password next time.
        self._recognized: BoundedDict[str, tuple[Credential, bytes]] = BoundedDict(MAX_REMEMBERED)
        self._recognizing_key = secrets.token_bytes(32)
        self._lines = LogBudget(LINES_PER_S)

        for mechanism in rules.mechanisms:  # Prometheus misses the first event of a series that begins at 1
            metrics.failed_logins[mechanism,] = 0

    async def start(self) -> None:
        """Load the keys for tokens. Raises OSError or ValueError for a bad file; a URL is just tried again later."""
        if self.rules.tokens is None:
            return
        from walrusmq.broker.server.tokens import IssuerKeys

        self._keys = IssuerKeys(self.rules.tokens)
        if self._keys.is_remote:
            await self._keys.reload()
        else:
            self._keys.load()

    async def stop(self) -> None:
        """Finish the queued checks, and stop the thread. No login may begin after this call."""
        while self._queued.used:
            self._is_idle.clear()
            await self._is_idle.wait()
        self._thread.stop()

    @property
    def accepts_passwords(self) -> bool:
        """Whether any mechanism with a password is enabled."""
        return any(name != OAUTHBEARER for name in self.rules.mechanisms)

    @property
    def accepts_tokens(self) -> bool:
        """Whether OAUTHBEARER is enabled."""
        return OAUTHBEARER in self.rules.mechanisms

    async def check_password(self, name: str, password: str, host: str) -> str:
        """The principal of a client at ``host``. Raises SaslAuthenticationFailed, after a delay, or TooManyLogins."""
        async with self.attempt(PLAIN, host):
            return (await self.password_grant(name, password, host)).principal

    async def check_token(self, token: str, host: str) -> str:
        """Like `check_password`, for a bearer token."""
        async with self.attempt(OAUTHBEARER, host):
            return (await self.token_grant(token, host)).principal

    @asynccontextmanager
    async def attempt(self, mechanism: str, host: str) -> AsyncIterator[None]:
        """Wrap a check: count and log a refusal, and raise it as SaslAuthenticationFailed after the delay.

        An attacker needn't wait for the delayed refusal: the lack of a prompt answer shows that a guess was wrong. So
        after many failures from an address, its correct passwords are delayed too.
        """
        delay_s = self.rules.failure_delay_ms / 1000
        if (self._forgiven_at.get(host, 0.0) - clocks.steady_s()) * FAILURES_PER_S > FAILURE_BURST:
            await asyncio.sleep(min(delay_s * HELD_BACK_DELAYS, self.rules.timeout_ms / 1000 * HELD_BACK_FRACTION))
        answer_at = clocks.steady_s() + delay_s
        try:
            yield
        except Refused as refusal:
            self._count_guess(host)
            self.report_failure(mechanism, host, refusal.logged)
            await asyncio.sleep(answer_at - clocks.steady_s())
            raise SaslAuthenticationFailed(f"Authentication failed: {refusal}") from None

    def _count_guess(self, host: str) -> None:
        now_s = clocks.steady_s()
        forgiven_at = max(now_s, self._forgiven_at.get(host, 0.0)) + 1 / FAILURES_PER_S
        self._forgiven_at[host] = min(forgiven_at, now_s + 2 * FAILURE_BURST / FAILURES_PER_S)

    def count_success(self, mechanism: str) -> None:
        """Count a connection's login."""
        self.metrics.logins[mechanism,] += 1

    def report_failure(self, mechanism: str, host: str, why: str) -> None:
        """Count and log a failed login. ``mechanism`` is one of a fixed set of words."""
        self.metrics.failed_logins[mechanism,] += 1
        self._refused.add(host, f"its login failed ({mechanism}): {why}")
        self.log(f"a login from {host} failed ({mechanism}): {why}")

    def log(self, line: str) -> None:
        """Log a warning about a client that hasn't logged in. The number of such lines is limited."""
        more = self._lines.admit(clocks.steady_s())
        if more is not None:
            logger.warning("%s%s", line, more)

    async def password_grant(self, name: str, password: str, host: str) -> Grant:
        """Check a password against the user's `newest_credential`. Raises Refused or TooManyLogins."""
        if not self.accepts_passwords:
            raise Refused("passwords aren't accepted here")

        digest = hmac.digest(self._recognizing_key, password.encode(errors="surrogateescape"), "sha256")
        credentials = [self.credential_or_decoy(name, mechanism) for mechanism in ScramMechanism]
        newest = self.newest_credential(name)

        def recognized() -> Credential | None:
            known = self._recognized.get(name)
            return known[0] if known and hmac.compare_digest(known[1], digest) and known[0] == newest else None

        def hashed() -> Credential | None:
            """Hash the password, unless an earlier login in the queue has verified it, as is common after a restart."""
            if recognized():
                return newest
            # a wrong password is hashed for each mechanism, so that the time doesn't tell which credentials there are
            return next((stored for stored in credentials if stored.has_password(password) and stored == newest), None)

        matched = recognized() or await self._off_the_loop(host, hashed)
        if matched is None or matched != self.newest_credential(name):  # the password may have changed meanwhile
            raise self._wrong_password(name, *self._usable_kinds)

        self._recognized[name] = (matched, digest)
        return Grant(name, matched, is_by_password=True)

    @property
    def _usable_kinds(self) -> list[ScramMechanism]:
        """The SCRAM mechanisms whose credentials can verify a password: the enabled ones, or all if none is enabled."""
        return [kind for kind in ScramMechanism if kind.sasl_name in self.rules.mechanisms] or list(ScramMechanism)

    def newest_credential(self, name: str) -> Credential | None:
        """Return the credential that plain passwords are checked against.

        This is the newer of the user's two SCRAM credentials, because Kafka's tools may change only one of them, and
        leave the old password in the other.
        """
        usable = self._usable_kinds
        return next(
            (stored for stored in reversed(self._users().credentials(name)) if stored.mechanism in usable), None
        )

    def credential_or_decoy(self, name: str, mechanism: ScramMechanism) -> Credential:
        """Return the user's credential, or a fake one if there is none, which hides whether the user exists."""
        users = self._users()
        decoy = users.decoy(name, mechanism)  # computed for known users too, so that timing reveals nothing
        return users.credential(name, mechanism) or decoy

    def scram_grant(self, exchange: ScramExchange, final_message: bytes) -> tuple[Grant, bytes]:
        """Check the proof that ends a SCRAM exchange, and give the broker's last message too. Raises Refused."""
        answer = exchange.finish(final_message)
        mechanism = exchange.credential.mechanism
        if answer is None or not self._is_current(exchange.name, exchange.credential):
            raise self._wrong_password(exchange.name, mechanism)
        return Grant(exchange.name, exchange.credential), answer

    async def token_grant(self, token: str, host: str) -> Grant:
        """Check a bearer token. Raises Refused or TooManyLogins."""
        keys = self._keys
        rules = self.rules.tokens
        if keys is None or rules is None or not self.accepts_tokens:
            raise Refused("tokens aren't accepted here")
        from walrusmq.broker.server.tokens import UnknownSigner, verify

        if keys.is_old:
            await keys.reload()

        tried = keys.keys
        try:
            name, left_s = await self._off_the_loop(host, lambda: verify(token, tried, rules))
        except UnknownSigner:
            await keys.reload()
            if keys.keys is tried:
                raise
            name, left_s = await self._off_the_loop(host, lambda: verify(token, keys.keys, rules))
        return Grant(name, None, left_s)

    def _is_current(self, name: str, credential: Credential) -> bool:
        return self._users().credential(name, credential.mechanism) == credential

    def _wrong_password(self, name: str, *tried: ScramMechanism) -> Refused:
        """Build the refusal. An unknown name isn't logged, since it may be a password typed into the wrong field."""
        owned = {mechanism for mechanism in ScramMechanism if self._users().credential(name, mechanism) is not None}
        if not owned:
            return Refused(WRONG_PASSWORD, "there is no such user")
        if owned.isdisjoint(tried):
            return Refused(WRONG_PASSWORD, f"the user {name!r} has no credential for this mechanism")
        return Refused(WRONG_PASSWORD, f"wrong password for the user {name!r}")

    async def _off_the_loop[T](self, host: str, work: Callable[[], T]) -> T:
        """Run ``work`` on the login thread, where addresses take turns. It is skipped if the caller was cancelled."""
        if not self._queued.has_room(host, 1):
            self.metrics.count_refusal("too_many_logins")
            self.log(f"a login from {host} wasn't checked: {self._queued.held_by(host)} others from there are waiting")
            raise TooManyLogins
        outcome: asyncio.Future[T] = asyncio.get_running_loop().create_future()

        def done(result: Any) -> None:
            self._queued.give_back(host, 1)
            self._is_idle.set()
            if outcome.done():
                return

            if isinstance(result, BaseException):
                outcome.set_exception(result)
            else:
                outcome.set_result(result)

        self._queued.reserve(host, 1)
        self._thread.run((hash(host), 0), lambda: None if outcome.done() else work(), done)
        return await outcome

    def begin_waiting(self, session: LoginSession) -> None:
        """Count a connection that has yet to log in, and close an older one if there are too many."""
        self._waiting.setdefault(session.host, {})[session] = None
        self._waiting_counts[session.host] += 1
        self._waiting_total += 1
        if self._waiting_total > MAX_WAITING and not self.close_late():
            ((host, _),) = self._waiting_counts.most_common(1)
            oldest = next(iter(self._waiting[host]))
            self.end_waiting(oldest)
            self.metrics.count_refusal("too_many_logins")
            oldest.cut_off(f"more than {MAX_WAITING} connections haven't logged in")

    def mark_late(self, session: LoginSession) -> None:
        """Let a login go on after its time, but only until another connection needs its place."""
        self._late[session] = None

    def close_late(self, among: Container[object] | None = None, host: str | None = None) -> bool:
        """Close the oldest late login of these connections and this host. Returns whether there was one."""
        for session in self._late:
            if (among is None or session.connection in among) and host in (None, session.host):
                session.time_out()
                return True
        return False

    def end_waiting(self, session: LoginSession) -> None:
        """Stop counting a connection, because it has logged in or closed."""
        self._late.pop(session, None)
        waiting = self._waiting.get(session.host, {})
        if session in waiting:
            del waiting[session]
            self._waiting_counts[session.host] -= 1
            self._waiting_total -= 1
            if not waiting:
                del self._waiting[session.host], self._waiting_counts[session.host]

    def watch(self, session: LoginSession, name: str) -> None:
        """Revoke a session if its credential is removed or replaced."""
        self._sessions.setdefault(name, set()).add(session)

    def forget(self, session: LoginSession, name: str) -> None:
        """Undo `watch`."""
        sessions = self._sessions.get(name, set())
        sessions.discard(session)
        if not sessions:
            self._sessions.pop(name, None)

    def revoke_removed(self, only_name: str | None = None) -> None:
        """Revoke the sessions whose credential is gone or replaced: those of one user, or of all."""
        users = self._users()
        names = list(self._sessions) if only_name is None else [only_name]
        for name in names:
            for session in list(self._sessions.get(name, ())):
                grant = session.grant
                if grant is None or grant.credential is None:
                    continue

                kind = grant.credential.mechanism
                present = self.newest_credential(name) if grant.is_by_password else users.credential(name, kind)
                if present != grant.credential:
                    session.revoke(present)

        if only_name is not None:
            self._recognized.pop(only_name, None)
