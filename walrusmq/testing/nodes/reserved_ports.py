"""Picks free ports for a test's broker, and keeps other tests from getting them while that broker is down."""

import socket

from walrusmq.runtime.network.address import Address
from walrusmq.runtime.network.sockets import bound_sockets
from walrusmq.runtime.system import system


class ReservedPorts:
    """Reserves each port with a socket that is bound, but doesn't listen.

    Only Linux lets the broker listen on a port that is reserved in this way. Other systems just get a free port.
    """

    def __init__(self) -> None:
        self._sockets: list[socket.socket] = []

    def reserve(self) -> Address:
        """Return a free address on 127.0.0.1, which stays reserved until `release`."""
        self._sockets += (bound := bound_sockets("127.0.0.1", 0))
        address = Address(*bound[0].getsockname())
        if not system.can_reserve_ports:
            self.release()
        return address

    def release(self) -> None:
        """End all reservations."""
        while self._sockets:
            self._sockets.pop().close()
