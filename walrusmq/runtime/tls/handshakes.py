"""Accepts and opens TLS connections, within limits, and says why a handshake has failed."""

import asyncio
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from walrusmq.runtime.network.address import address_text
from walrusmq.runtime.network.dialing import dial
from walrusmq.runtime.network.resolver import resolve
from walrusmq.runtime.network.sockets import has_hung_up
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.tls.certificate import WRONG_PURPOSE, public_key, read_certificate
from walrusmq.runtime.tls.connection import RECEIVE_BYTES, NotTls, TlsConnection
from walrusmq.runtime.tls.credentials import Credentials

#: The peer's time for a whole handshake. The time in this node's queues doesn't count.
HANDSHAKE_TIMEOUT_S = 5.0
#: The same for Kafka's clients, some of which advance a handshake only while their program polls. After
#: `HANDSHAKE_TIMEOUT_S`, such a handshake is the first to go if the port needs room.
CLIENT_HANDSHAKE_TIMEOUT_S = 600.0
#: The most handshakes in progress on one port. Each takes a file descriptor and about 50 KB.
MAX_HANDSHAKES = 1024
#: At that limit, only a handshake this old is evicted for a new one. Evicting younger ones could starve them all.
SLOW_HANDSHAKE_S = 1.0
#: The most connections without a finished handshake on a port for clients, including those that wait for their turn.
MAX_PENDING = 4096
#: Limits the memory of those that wait. A usual ClientHello has under 2 KB, and a larger one counts as in progress.
MAX_WAITING_BYTES = 4096
#: How long one iteration of the event loop keeps beginning handshakes.
BEGIN_FOR_S = 0.002
#: The alert "unexpected message". Kafka clients recognise it, and tell their user to turn TLS on.
PLAINTEXT_ALERT = b"\x15\x03\x03\x00\x02\x02\x0a"

_NO_VERSION = "there is no TLS version that both sides allow (see ssl.enabled.protocols)"
#: An explanation for each of OpenSSL's error names. "It" is the peer.
_REASONS = {
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "it has sent no certificate, and this port requires one",
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": "it requires a certificate",
    "TLSV1_ALERT_UNKNOWN_CA": "it doesn't trust this node's certificate: give it the CA that has signed that",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "it says that this node's certificate has expired",
    "SSLV3_ALERT_UNSUPPORTED_CERTIFICATE": "this node's certificate must allow both serverAuth and clientAuth, "
    "and the key usage of its CA may exclude neither",
    **dict.fromkeys(
        ("SSLV3_ALERT_BAD_CERTIFICATE", "SSLV3_ALERT_CERTIFICATE_UNKNOWN"),
        "it refuses this node's certificate: it may lack the CA, or use a host name that the certificate doesn't have",
    ),
    **dict.fromkeys(("UNSUPPORTED_PROTOCOL", "TLSV1_ALERT_PROTOCOL_VERSION", "VERSION_TOO_LOW"), _NO_VERSION),
    "NO_SHARED_CIPHER": "there is no cipher that both sides allow",
}


def in_words(error: Exception, usage: str = "serverAuth", suspected_ca: str | None = None) -> str:
    """Why a connection has failed. "It" is the peer, whose certificate needs the extended key ``usage``."""
    if isinstance(error, ssl.SSLCertVerificationError) and error.verify_code == WRONG_PURPOSE:
        rule = f"the key usage of that certificate, and of each CA above it, must allow {usage}"
        suspect = "" if suspected_ca is None else f". That of the CA {suspected_ca!r} in ssl.ca.location doesn't"
        return f"its certificate isn't accepted: {error.verify_message}: {rule}{suspect}"
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate isn't accepted: {error.verify_message} (it is checked against ssl.ca.location)"
    reason = getattr(error, "reason", None) if isinstance(error, ssl.SSLError) else None
    if reason:
        return _REASONS.get(reason) or f"TLS has failed: {reason.lower().replace('_', ' ')}"
    return str(error)


class HandshakeAbandoned(OSError):
    """The peer has closed the connection without a TLS alert, as a port without TLS does."""


class Plaintext(NamedTuple):
    """What a port does about a peer that doesn't speak TLS."""

    advice: str | None
    """The text to log. None if the response to the peer explains enough."""
    answer: bytes = PLAINTEXT_ALERT


@dataclass(slots=True)
class _Handshake:
    host: str
    peer: str
    since_s: float
    """When it last became the peer's turn, or this node's."""
    left_s: float
    """How much of its time the peer had left at ``since_s``."""
    timer: asyncio.TimerHandle | None = None
    """Runs while it is the peer's turn."""
    step: Callable[[], None] | None = None
    """Set while it is this node's turn."""


class _ByHost:
    """Connections by their peer's host, oldest first."""

    def __init__(self) -> None:
        self._hosts: dict[str, dict[TlsConnection, None]] = {}
        self.count = 0

    def add(self, host: str, connection: TlsConnection) -> None:
        self._hosts.setdefault(host, {})[connection] = None
        self.count += 1

    def discard(self, host: str, connection: TlsConnection) -> None:
        connections = self._hosts.get(host, {})
        if connection in connections:
            del connections[connection]
            self.count -= 1
            if not connections:
                del self._hosts[host]

    def of_busiest_host(self) -> dict[TlsConnection, None]:
        return max(self._hosts.values(), key=len, default={})

    def of_next_host(self) -> dict[TlsConnection, None]:
        """The hosts take turns."""
        host = next(iter(self._hosts))
        self._hosts[host] = self._hosts.pop(host)
        return self._hosts[host]


class TlsAcceptor:
    """Does the handshakes of one port. ``connection`` is the protocol factory for its server.

    The reply to a ClientHello needs a signature, and the later steps are cheap. So new handshakes wait in a queue of
    their own, and never hold up those in progress. A silent peer takes no turn from anybody.
    """

    def __init__(
        self,
        credentials: Credentials,
        new_protocol: Callable[[], asyncio.BaseProtocol],
        refused: Callable[[str, str], None],
        plaintext: Plaintext,
        *,
        schedule: Callable[[Callable[[], None]], None] | None = None,
        max_handshakes: int = MAX_HANDSHAKES,
        max_pending: int = 0,
        timeout_s: float | None = None,
    ) -> None:
        """``refused`` gets the peer's address and the reason. ``schedule`` spreads handshakes over time.

        ``max_pending`` also counts the handshakes that wait to begin. It is at least ``max_handshakes``.
        ``timeout_s`` replaces `HANDSHAKE_TIMEOUT_S`.
        """
        self.receive_view = memoryview(bytearray(RECEIVE_BYTES))
        self._credentials = credentials
        self._new_protocol = new_protocol
        self._refused = refused
        self._plaintext = plaintext
        self._loop = asyncio.get_running_loop()
        self._schedule = schedule or self._loop.call_soon
        self._max_handshakes = max_handshakes
        self._timeout_s = timeout_s or HANDSHAKE_TIMEOUT_S

        self._handshakes: dict[TlsConnection, _Handshake] = {}
        self._max_pending = max(max_pending, max_handshakes)
        self._in_progress = _ByHost()
        self._waiting = _ByHost()
        self._is_begin_due = False
        self._is_stopped = False

    def connection(self) -> TlsConnection:
        """A new connection, with the certificate that is loaded now."""
        loaded = self._credentials.loaded
        return TlsConnection(self, loaded.accepting, loaded.own_certificate)

    def stop(self) -> None:
        """End the handshakes in progress, and allow no more. Established connections belong to their protocols."""
        self._is_stopped = True
        for connection in list(self._handshakes):
            self._end(connection, None)

    def began(self, connection: TlsConnection) -> None:
        if self._is_stopped:
            connection.abort()
            return

        host, port, *_ = connection.get_extra_info("peername") or ("?", 0)
        self._handshakes[connection] = _Handshake(
            host=host, peer=address_text(host, port), since_s=self._loop.time(), left_s=self._timeout_s
        )
        self._in_progress.add(host, connection)
        self._wait_for_peer(connection)
        self._keep_limits()

    def _wait_for_peer(self, connection: TlsConnection) -> None:
        handshake = self._handshakes[connection]
        too_slow = f"there was no TLS handshake within {self._timeout_s:g} s"
        handshake.since_s = self._loop.time()
        handshake.timer = self._loop.call_later(handshake.left_s, self._end, connection, too_slow)

    def _keep_limits(self) -> None:
        has_too_many_begun = self._in_progress.count > self._max_handshakes
        if not has_too_many_begun and len(self._handshakes) <= self._max_pending:
            return

        limit = self._max_handshakes if has_too_many_begun else self._max_pending
        dropped = self._next_to_drop(may_be_waiting=not has_too_many_begun)
        self._end(dropped, f"more than {limit} TLS handshakes are in progress")

    def _next_to_drop(self, *, may_be_waiting: bool) -> TlsConnection:
        """The oldest peer if it is late. Else a slow peer of the busiest host, or else its newest connection."""
        oldest = next(iter(self._handshakes))
        if self._used_s(oldest) >= HANDSHAKE_TIMEOUT_S:
            return oldest

        busiest = self._in_progress.of_busiest_host()
        oldest = next(iter(busiest))
        if self._used_s(oldest) >= SLOW_HANDSHAKE_S:
            return oldest

        if may_be_waiting:
            busiest = max(busiest, self._waiting.of_busiest_host(), key=len)
        return next(reversed(busiest))

    def _used_s(self, connection: TlsConnection) -> float:
        """How long the peer has taken for its turns so far."""
        handshake = self._handshakes[connection]
        used_s = self._timeout_s - handshake.left_s
        if handshake.step is None:
            used_s += self._loop.time() - handshake.since_s
        return used_s

    def schedule(self, connection: TlsConnection, step: Callable[[], None]) -> None:
        handshake = self._handshakes.get(connection)
        if handshake is None or handshake.timer is None:
            return

        now_s = self._loop.time()
        handshake.timer.cancel()
        handshake.timer = None
        handshake.left_s -= now_s - handshake.since_s
        handshake.since_s = now_s
        handshake.step = step

        if connection.has_replied or connection.handshake_bytes > MAX_WAITING_BYTES:
            self._schedule(partial(self._take_step, connection))
        else:
            self._in_progress.discard(handshake.host, connection)
            self._waiting.add(handshake.host, connection)
            self._begin_soon()

    def _take_step(self, connection: TlsConnection) -> None:
        handshake = self._handshakes.get(connection)
        if handshake is None or (step := handshake.step) is None:
            return

        handshake.step = None
        self._wait_for_peer(connection)
        step()

    def _begin_soon(self) -> None:
        if self._waiting.count and not self._is_begin_due:
            self._is_begin_due = True
            self._schedule(self._begin_some)

    def _begin_some(self) -> None:
        ends_s = clocks.steady_s() + BEGIN_FOR_S
        try:
            while self._waiting.count and clocks.steady_s() < ends_s:
                self._begin(self._next_waiting())
        finally:
            self._is_begin_due = False
            self._begin_soon()

    def _next_waiting(self) -> TlsConnection:
        """A host's oldest connection, or its newest if the queue is long: the oldest may be about to give up."""
        connections = self._waiting.of_next_host()
        oldest = next(iter(connections))
        waited_s = self._loop.time() - self._handshakes[oldest].since_s
        return oldest if waited_s < HANDSHAKE_TIMEOUT_S else next(reversed(connections))

    def _begin(self, connection: TlsConnection) -> None:
        if connection.is_closing() or has_hung_up(connection.get_extra_info("socket")):
            self._end(connection, "it has left before this node could begin the TLS handshake")
            return

        host = self._handshakes[connection].host
        self._waiting.discard(host, connection)
        self._in_progress.add(host, connection)
        self._keep_limits()
        self._take_step(connection)

    def established(self, connection: TlsConnection) -> asyncio.BaseProtocol | None:
        handshake = self._forget(connection)
        if handshake is None:
            return None
        certificate = connection.session.getpeercert(True)
        try:
            # a resumed session skips OpenSSL's check
            if certificate is not None and read_certificate(certificate).not_after_s < clocks.wall_s():
                raise ValueError("it has expired")
            return self._new_protocol()
        except ValueError as error:
            self._refused(handshake.peer, f"its certificate isn't accepted: {error}")
            return None

    def without_tls(self, connection: TlsConnection) -> asyncio.BaseProtocol | None:
        if not self._credentials.allows_plaintext or self._forget(connection) is None:
            return None
        return self._new_protocol()

    def failed(self, connection: TlsConnection, error: OSError) -> bytes:
        suspected_ca = self._credentials.loaded.ca_without_clients
        why = self._plaintext.advice if isinstance(error, NotTls) else in_words(error, "clientAuth", suspected_ca)
        if why is not None and connection in self._handshakes:
            self._refused(self._handshakes[connection].peer, why)
        return self._plaintext.answer if isinstance(error, NotTls) else b""

    def abandoned(self, connection: TlsConnection) -> None:
        handshake = self._forget(connection)
        # A peer that sent nothing was only checking the port, and isn't reported.
        if handshake is not None and connection.handshake_bytes and not connection.has_failed:
            self._refused(handshake.peer, "it has left during the TLS handshake: it may not trust this certificate")

    def _end(self, connection: TlsConnection, why: str | None) -> None:
        handshake = self._forget(connection)
        if handshake is not None and why is not None and not connection.has_failed:
            self._refused(handshake.peer, why)
        connection.abort()

    def _forget(self, connection: TlsConnection) -> _Handshake | None:
        handshake = self._handshakes.pop(connection, None)
        if handshake is None:
            return None

        if handshake.timer is not None:
            handshake.timer.cancel()
        self._in_progress.discard(handshake.host, connection)
        self._waiting.discard(handshake.host, connection)
        return handshake


class TlsDialer:
    """Opens connections to other nodes. Their certificates must be trusted, but needn't name the address.

    Without a CA, a certificate is trusted if it has this node's own key. The handshake proves that the peer holds it.
    """

    def __init__(self, credentials: Credentials) -> None:
        self.receive_view = memoryview(bytearray(RECEIVE_BYTES))
        self._credentials = credentials
        self._waiting: dict[TlsConnection, tuple[asyncio.BaseProtocol, asyncio.Future[None]]] = {}

    async def connect(
        self, protocol: asyncio.BaseProtocol, host: str, port: int, connect_s: float | None = None
    ) -> None:
        """Connect the protocol. ``connect_s`` covers neither the DNS lookup nor the handshake. Raises OSError."""
        loop = asyncio.get_running_loop()
        connection = TlsConnection(self, self._credentials.loaded.dialing, None)
        done: asyncio.Future[None] = loop.create_future()
        self._waiting[connection] = protocol, done

        transport = None
        try:
            addresses = await resolve(host)
            async with asyncio.timeout(connect_s):
                transport = await dial(connection, host, port, addresses=addresses)

            finished, _ = await asyncio.wait([done], timeout=HANDSHAKE_TIMEOUT_S)
            if not finished:
                raise OSError(f"there was no TLS handshake within {HANDSHAKE_TIMEOUT_S:g} s")
            done.result()
        except BaseException:
            if transport is not None:
                transport.abort()
            if done.done() and not done.cancelled():
                done.exception()  # or asyncio would report that it was never retrieved
            raise
        finally:
            del self._waiting[connection]

    def schedule(self, connection: TlsConnection, step: Callable[[], None]) -> None:
        asyncio.get_running_loop().call_soon(step)

    def began(self, connection: TlsConnection) -> None:
        """Nothing to do: `connect` waits."""

    def established(self, connection: TlsConnection) -> asyncio.BaseProtocol | None:
        protocol, done = self._waiting.get(connection, (None, None))
        if done is None or done.done():
            return None
        options = self._credentials.options
        if options.ca is None and not options.trusts_any_server and (why := self._refusal_without_ca(connection)):
            self._give_up(connection, OSError(f"its certificate isn't accepted: {why}"))
            return None

        done.set_result(None)
        return protocol

    def _refusal_without_ca(self, connection: TlsConnection) -> str | None:
        presented = connection.session.getpeercert(True) or b""
        try:
            if public_key(presented) != public_key(self._credentials.loaded.own_certificate):
                return "it has another key than this node's, and there is no ssl.ca.location"
            return "it has expired" if read_certificate(presented).not_after_s < clocks.wall_s() else None
        except ValueError:
            return "it can't be read"

    def without_tls(self, connection: TlsConnection) -> None:
        """A dialer always needs TLS."""

    def failed(self, connection: TlsConnection, error: OSError) -> bytes:
        self._give_up(connection, OSError(in_words(error)))
        return b""

    def abandoned(self, connection: TlsConnection) -> None:
        why = "it has closed the connection during the TLS handshake: does that port use TLS?"
        self._give_up(connection, HandshakeAbandoned(why))

    def _give_up(self, connection: TlsConnection, error: OSError) -> None:
        _, done = self._waiting.get(connection, (None, None))
        if done is not None and not done.done():
            done.set_exception(error)
