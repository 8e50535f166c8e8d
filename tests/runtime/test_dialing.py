"""Connections to ``localhost``."""

import asyncio
import socket

import pytest
from support.processes.broker_process import free_port
from support.waiting import PATIENCE_S

from walrusmq.runtime.dialing import dial, dial_blocking
from walrusmq.runtime.sockets import bound_socket


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
async def test_localhost_is_reached_on_either_address(host):
    try:
        server = bound_socket(host, port := free_port())
    except OSError as error:
        pytest.skip(f"can't listen on {host}: {error}")
    with server:
        server.listen()
        with dial_blocking("localhost", port, PATIENCE_S) as connected:
            assert connected.getpeername()[0] == host
        transport = await dial(asyncio.Protocol(), "localhost", port)
        assert transport.get_extra_info("peername")[0] == host
        assert transport.get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
        transport.abort()


async def test_a_closed_port_refuses():
    with pytest.raises(ConnectionRefusedError):
        dial_blocking("localhost", free_port(), PATIENCE_S)
    with pytest.raises(ConnectionRefusedError):
        await dial(asyncio.Protocol(), "localhost", free_port())
