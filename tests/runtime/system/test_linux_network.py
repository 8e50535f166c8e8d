"""Finding a connection in Linux's table of sockets."""

import os
import socket
import sys
from ipaddress import ip_address

import pytest
from support.processes.broker_process import free_port

from walrusmq.runtime.system import linux_network, system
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


def test_routes_are_read_as_the_kernel_writes_them(monkeypatch, tmp_path):
    def ipv4(*addresses):
        destination, gateway, mask = (
            f"{int.from_bytes(ip_address(each).packed, sys.byteorder):08X}" for each in addresses
        )
        return f"eth0 {destination} {gateway} 0003 0 0 0 {mask} 0 0 0\n"

    def ipv6(destination, length, gateway):
        return (
            f"{ip_address(destination).packed.hex()} {length:02x} {'0' * 32} 00 {ip_address(gateway).packed.hex()} 0\n"
        )

    routes = [
        ("0.0.0.0", "10.0.0.1", "0.0.0.0"),
        ("10.0.0.7", "0.0.0.0", "255.255.0.0"),
        ("10.9.0.0", "10.0.0.2", "255.255.0.0"),
    ]
    (tmp_path / "route").write_text("Iface Destination Gateway\n" + "".join(ipv4(*route) for route in routes))
    (tmp_path / "ipv6_route").write_text(ipv6("fd00::1", 64, "::") + ipv6("::", 0, "fe80::1") + ipv6("::", 0, "::"))
    monkeypatch.setattr(linux_network, "Path", lambda _, name: tmp_path / name)

    gateways, networks = system.routes()
    assert [*map(str, gateways), *map(str, networks)] == ["10.0.0.1", "fe80::1", "10.0.0.0/16", "fd00::/64"]


def test_a_connection_comes_from_inside_only_while_a_process_here_holds_it():
    with socket.create_server(("127.0.0.1", 0)) as server:
        with socket.create_connection(server.getsockname()) as client:
            ends = client.getsockname(), server.getsockname()
            assert system.is_connected_from_inside(*ends)
            assert not system.is_connected_from_inside(ends[0], ends[0])
        assert find_client(ends[0][1], ends[1][1]).link == "socket:[0]"
