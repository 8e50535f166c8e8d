"""A connection to one node for one purpose. It reconnects whenever the connection is lost.

A peer may announce a new address in its handshake. The link then alternates between the announced address and the
stored address. If the peer has a DNS name, the link dials the address that the name resolves to, and tries an announced
address only once for each announcement.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable
from typing import Protocol

from walrusmq.consensus.transport.dialed_connection import DialedConnection
from walrusmq.consensus.transport.errors import ConnectTimedOut, NotJoined, PortClosed, TransportError
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.runtime.network.address import Address, is_ip_address
from walrusmq.runtime.system import system
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.runtime.work.tasks import start_task

logger = logging.getLogger("walrusmq.transport")

#: A connection that has lasted this long resets the backoff between retries.
STABLE_S = 1.0
# The limit on distinct failure reasons that are logged during one outage.
MAX_REASONS = 16
#: The longest pause before a control link tries a closed port again. A node that starts there with an empty folder
#: must hear of this cluster before it founds another.
CLOSED_PORT_RETRY_MS = 50

type Dial = Callable[[Address, Purpose, int], Awaitable[DialedConnection]]


class Directory(Protocol):
    """Knows the nodes whose addresses may change, and where they are now."""

    dialing: Callable[[Address], None]
    """Called with each address before a link dials it."""

    def is_named(self, node_id: int) -> bool:
        """Whether the node's address must be resolved with `locate` before it is dialed."""

    async def locate(self, node_id: int, stored: Address) -> Address:
        """Resolve the node's current address. Raises PeerUnreachable."""


class Link:
    """Connects from ``start`` until ``stop``. ``connection`` is set from the end of the hello until it closes."""

    def __init__(
        self,
        node_id: int,
        address: Address,
        purpose: Purpose,
        dial: Dial,
        backoff: Backoff,
        when_changed: Callable[[Link], None],
        is_expected: Callable[[Link], bool],
        directory: Directory | None = None,
    ) -> None:
        """``dial`` connects and says hello, or raises TransportError.

        ``when_changed`` is called when the link goes up or down. ``is_expected`` says whether to warn if the node can't
        be reached.
        """
        self.node_id = node_id
        self.address = address
        self.purpose = purpose
        self._dial = dial
        self._backoff = backoff
        self._when_changed = when_changed
        self._is_expected = is_expected
        self._directory = directory

        self._connection: DialedConnection | None = None
        self._task: asyncio.Task[None] | None = None
        self._wake = asyncio.Event()
        self._logged: set[str] = set()

        self._announced_address: Address | None = None
        self._announced_was_tried = False
        self._went_silent = False
        """Whether the last connection ended in silence. A hello alone then doesn't prove that batches get through."""
        self.last_address = address
        """The address where the node was last reached, or its known address."""

    @property
    def connection(self) -> DialedConnection | None:
        """The connection, if it can be used now."""
        connection = self._connection
        return None if connection is None or connection.is_closing else connection

    @property
    def is_named(self) -> bool:
        """Whether the node is dialed by its DNS name. Its earlier addresses may belong to other hosts by now."""
        return self._directory is not None and self._directory.is_named(self.node_id)

    async def locate(self, otherwise: Address) -> Address:
        """Resolve the node's DNS name, or return ``otherwise`` if it has no name. Raises PeerUnreachable."""
        if self._directory is None or not self.is_named:
            return otherwise
        return await self._directory.locate(self.node_id, self.address)

    def start(self) -> None:
        """Begin to dial."""
        name = f"{self.purpose.name.lower()} link to node {self.node_id}"
        self._task = start_task(self._run(), name=name)

    def heard_of(self, announced_address: Address | None) -> None:
        """Retry immediately, because the node has been heard from. It may have announced a new address."""
        if announced_address is not None:
            self._announced_address = announced_address
        self._wake.set()

    def stop(self) -> None:
        """Stop connecting, and close the connection soon. Use ``wait_closed`` to wait for that."""
        if self._task is not None:
            self._task.cancel()

    async def wait_closed(self) -> None:
        """Wait until everything is closed, after ``stop``."""
        if self._task is not None:
            with contextlib.suppress(asyncio.CancelledError):
                await self._task

    async def _run(self) -> None:
        while True:
            self._wake.clear()
            address = self.next_address()
            is_announced = address == self._announced_address
            max_wait_ms = float("inf")

            try:
                if is_announced:
                    self._forget_claim()
                else:
                    address = await self.locate(address)
                if self._directory is not None:
                    self._directory.dialing(address)
                connection = await self._dial(address, self.purpose, self.node_id)
                if self._went_silent and self.purpose is Purpose.STREAM:
                    await connection.check_large_packets()

                self.last_address = self._reached_at(address, connection)
                self._announced_was_tried = not is_announced  # try the last working address first
                await self._be_connected(connection)
                self._forget_claim()
            except TransportError as error:
                self._announced_was_tried = is_announced
                self._log_failure(address, error)
                may_be_closed = isinstance(error, ConnectTimedOut) and system.refuses_slowly
                if (isinstance(error, PortClosed) or may_be_closed) and self.purpose is Purpose.CONTROL:
                    max_wait_ms = CLOSED_PORT_RETRY_MS
            except Exception:
                logger.exception("the %s connection to node %d failed", self.purpose.name.lower(), self.node_id)

            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(self._backoff.advance_s(), max_wait_ms / 1000)):
                    await self._wake.wait()

    def _reached_at(self, dialed: Address, connection: DialedConnection) -> Address:
        """Replace a name from ``join`` with its IP address, for comparisons with the stored one and with lookups."""
        if is_ip_address(dialed.host) or not is_ip_address(self.address.host):
            return dialed
        return Address(connection.peer_host, dialed.port)

    def _forget_claim(self) -> None:
        if self.is_named:
            self._announced_address = None

    def next_address(self) -> Address:
        """The address for the next try. After the announced address has failed, the stored address is next."""
        if self._announced_address is None or self._announced_was_tried:
            return self.address
        return self._announced_address

    async def _be_connected(self, connection: DialedConnection) -> None:
        self._connection = connection
        self._logged.clear()
        loop = asyncio.get_running_loop()
        began_s = loop.time()

        try:
            self._when_changed(self)
            await asyncio.shield(connection.lost)
        finally:
            self._connection = None
            self._went_silent = connection.loss == "silent"
            connection.abort()
            if loop.time() - began_s >= STABLE_S:
                self._backoff.reset()
            self._when_changed(self)

    def _log_failure(self, address: Address, error: Exception) -> None:
        """Log each new reason once, up to a limit, since retries never end."""
        text = str(error) or type(error).__name__
        deserves_warning = not isinstance(error, NotJoined) and self._is_expected(self)
        if text not in self._logged and len(self._logged) < MAX_REASONS:
            if deserves_warning:
                self._logged.add(text)
            logger.log(
                logging.WARNING if deserves_warning else logging.DEBUG,
                "no %s connection to node %d at %s: %s",
                self.purpose.name.lower(),
                self.node_id,
                address,
                text,
            )
