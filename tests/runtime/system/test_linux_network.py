"""Finding a connection in Linux's table of sockets."""

from __future__ import annotations

import os
import socket

import pytest
from support.processes.broker_process import free_port

from walrusmq.runtime.system.linux_network import find_client

pytestmark = pytest.mark.linux("only Linux has /proc/net/tcp")


def connect(source, destination):
    client = socket.socket()
    client.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    client.bind(source)
    client.connect(destination)
    return client


def test_a_client_is_found_among_ended_connections_to_other_nodes_with_the_same_ports():
    with (
        socket.create_server(("127.0.0.1", free_port())) as server,
        connect(("127.0.0.1", free_port()), server.getsockname()) as client,
    ):
        source = client.getsockname()
        server_port = server.getsockname()[1]

        # The table is in the order of a hash, so some of these come first.
        for number in range(100, 200):
            with socket.create_server((f"127.0.0.{number}", server_port)) as node:
                connect(source, node.getsockname()).close()
                node.accept()[0].close()

        assert find_client(source[1], server_port).link == os.readlink(f"/proc/self/fd/{client.fileno()}")
