"""A port on which a `Listener` accepts Kafka clients: its sockets, its security protocol and its TLS handshakes."""

import asyncio
import contextlib
import socket
from collections.abc import Callable
from typing import TYPE_CHECKING

from walrusmq.runtime.network.address import HostPort
from walrusmq.runtime.network.sockets import bound_socket, bound_sockets, close_soon

if TYPE_CHECKING:
    from walrusmq.runtime.tls.credentials import Credentials
    from walrusmq.runtime.tls.handshakes import TlsAcceptor

ANONYMOUS = "User:ANONYMOUS"
#: How many connections the kernel queues before they are accepted.
ACCEPT_BACKLOG = 1024
#: How many connections are accepted in one iteration of the event loop. Each uses a file descriptor, even if it is then
#: refused.
ACCEPTS_PER_ITERATION = 32
#: Under a low limit on open files, the limit on concurrent TLS handshakes is the number of allowed connections divided
#: by this.
FILES_PER_HANDSHAKE = 8


class Port:
    """One address to listen on. Call ``bind``, then ``accept``, and at last ``stop_accepting``."""

    def __init__(
        self,
        name: str,
        protocol: str,
        key: str,
        credentials: Credentials | None = None,
        user_of: Callable[[str], str] = str,
    ) -> None:
        """Describe the port, without binding it.

        ``name`` is the listener's name, and ``key`` identifies the same listener on all nodes. ``protocol`` is a
        security protocol, such as SASL_SSL. An encrypted port needs ``credentials``, its TLS files. ``user_of`` maps
        the subject of a client certificate to a user name.
        """
        self.name = name
        self.protocol = protocol
        self.key = key
        self.needs_login = protocol.startswith("SASL")
        self.is_encrypted = protocol.endswith("SSL")
        assert self.is_encrypted == (credentials is not None)

        #: The bound address. If port 0 was requested, it has the number that the system chose.
        self.address: HostPort = ("", 0)
        #: The principal of a client without a certificate or a login.
        self.anonymous = ANONYMOUS

        self._credentials = credentials
        self._user_of = user_of
        self._sockets: list[socket.socket] = []
        #: A server for each socket that accepts connections so far, in the order of the sockets.
        self._servers: list[asyncio.Server] = []
        self._tls: TlsAcceptor | None = None

    def bind(self, address: HostPort, buffer_bytes: int, *, twin: str | None) -> None:
        """Bind the sockets, with kernel buffers of ``buffer_bytes``. Raises OSError.

        A port that IPv4 clients reach as ``localhost`` also listens on the IPv6 address ``twin``.
        """
        if twin is not None:
            self._sockets = bound_sockets(*address, buffer_bytes=buffer_bytes, twin=twin)
        else:
            self._sockets = [bound_socket(*address, buffer_bytes=buffer_bytes)]
        self.address = self._sockets[0].getsockname()[:2]

    async def accept(
        self,
        new_connection: Callable[[], asyncio.BaseProtocol],
        refused: Callable[[str, str], None],
        schedule: Callable[[Callable[[], None]], None],
        max_files: int | None,
    ) -> None:
        """Start to accept connections. ``refused`` gets the address and the reason if a TLS handshake fails."""
        assert self._sockets, "bind() must be called first"
        if self._credentials is not None:
            from walrusmq.runtime.tls.handshakes import (
                CLIENT_HANDSHAKE_TIMEOUT_S,
                MAX_HANDSHAKES,
                MAX_PENDING,
                Plaintext,
                TlsAcceptor,
            )

            plaintext = Plaintext(f"it doesn't speak TLS, but {self.name} does: use security.protocol={self.protocol}")
            most = MAX_PENDING if max_files is None else max(ACCEPTS_PER_ITERATION, max_files // FILES_PER_HANDSHAKE)
            self._tls = TlsAcceptor(
                self._credentials,
                new_connection,
                refused,
                plaintext,
                schedule=schedule,
                max_handshakes=min(most, MAX_HANDSHAKES),
                max_pending=min(most, MAX_PENDING),
                timeout_s=CLIENT_HANDSHAKE_TIMEOUT_S,
            )
            new_connection = self._tls.connection

        for listening in self._sockets:
            # start serving separately: otherwise a caller that is cancelled here could never close the server
            server = await asyncio.get_running_loop().create_server(
                new_connection, sock=listening, backlog=ACCEPTS_PER_ITERATION, start_serving=False
            )
            self._servers.append(server)
            await server.start_serving()
            listening.listen(ACCEPT_BACKLOG)

    def drop_waiting(self) -> None:
        """Close the connections that wait in the kernel's accept queue. Any thread may call this."""
        for listening in self._sockets[: len(self._servers)]:
            with contextlib.suppress(OSError):  # the queue is empty, or the port is closed
                for _ in range(ACCEPT_BACKLOG):
                    listening.accept()[0].close()

    def stop_accepting(self) -> None:
        """Close the listening sockets, and abort the TLS handshakes in progress."""
        if self._tls is not None:
            self._tls.stop()
        for server in self._servers:
            close_soon(server)
        for unused in self._sockets[len(self._servers) :]:
            unused.close()

    def principal_of(self, transport: asyncio.BaseTransport) -> str:
        """Return the client's principal before any SASL login. Raises ValueError if its certificate maps to no user."""
        certificate = transport.get_extra_info("ssl_object").getpeercert(True) if self.protocol == "SSL" else None
        if certificate is None:
            return self.anonymous
        from walrusmq.runtime.tls.certificate import read_certificate

        return f"User:{self._user_of(read_certificate(certificate).subject)}"
