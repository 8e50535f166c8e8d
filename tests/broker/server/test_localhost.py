"""``localhost`` stands for 127.0.0.1 and for ::1, and a node answers on both."""

import asyncio
import errno
import socket

import pytest
from support.nodes.embedded import Wire, running_node
from support.processes.broker_process import free_port

from walrusmq.protocol.messages.metadata import MetadataRequest
from walrusmq.runtime.network import sockets


@pytest.fixture
def ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("no IPv6 here")


async def advertised(host, port):
    async with Wire(*await asyncio.open_connection(host, port)) as wire:
        (broker,) = (await wire.ask(MetadataRequest(topics=[]), 9)).brokers
    return broker.host, broker.port


async def status_line(port, path):
    reader, writer = await asyncio.open_connection("::1", port)
    writer.write(f"GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".encode())
    answer = await reader.read()
    writer.close()
    return answer.partition(b"\r\n")[0]


async def test_every_port_for_clients_answers_on_both_and_closes_both(tmp_path, ipv6):
    more = {"gateway_listen": "127.0.0.1:0", "schema_registry": True, "schema_registry_listen": "localhost:0"}
    async with running_node(tmp_path, **more) as node:
        kafka, gateway = node.listen_address[1], node.gateway_address[1]
        page, registry = node.http_address[1], node.registry.port.address[1]
        assert await advertised("::1", kafka) == ("127.0.0.1", kafka)
        assert await advertised("::1", gateway) == ("127.0.0.1", gateway)
        assert await status_line(page, "/metrics") == await status_line(registry, "/subjects") == b"HTTP/1.1 200 OK"
    for port in (kafka, gateway, page, registry):
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection("::1", port)


async def test_rules_for_127_0_0_1_cover_a_client_that_picked_the_other_address(tmp_path, ipv6):
    async with running_node(tmp_path, max_connections_per_ip_overrides="127.0.0.1:0") as node:
        with pytest.raises((asyncio.IncompleteReadError, ConnectionError)):
            await advertised("::1", node.listen_address[1])


async def test_a_listener_of_its_own_on_ipv6_keeps_its_port(tmp_path, ipv6):
    port = free_port()
    listeners = {
        "listen": f"127.0.0.1:{port}",
        "listeners": f"PLAINTEXT://127.0.0.1:{port},SIX://[::1]:{port}",
        "listener_security_protocol_map": "SIX:PLAINTEXT",
    }
    async with running_node(tmp_path, **listeners):
        assert await advertised("::1", port) == ("::1", port)


async def test_a_port_that_is_taken_only_on_ipv6_gets_a_warning(tmp_path, ipv6, caplog):
    port = free_port()
    with socket.create_server(("::1", port), family=socket.AF_INET6):
        async with running_node(tmp_path, listen=f"127.0.0.1:{port}"):
            assert await advertised("127.0.0.1", port) == ("127.0.0.1", port)
    assert f"[::1]:{port} is in use" in caplog.text


def test_a_picked_port_is_free_on_both(ipv6, monkeypatch):
    bound_socket, picks = sockets.bound_socket, [free_port()]
    with socket.create_server(("::1", picks[0]), family=socket.AF_INET6):
        monkeypatch.setattr(
            sockets, "bound_socket", lambda host, port, **_: bound_socket(host, picks.pop() if picks else port)
        )
        first, twin = sockets.bound_sockets("127.0.0.1", 0)
        with first, twin:
            assert twin.getsockname()[:2] == ("::1", first.getsockname()[1])


@pytest.mark.parametrize("code", [errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL])
async def test_a_machine_without_ipv6_works_without_a_warning(tmp_path, monkeypatch, caplog, code):
    bound_socket = sockets.bound_socket

    def only_ipv4(host, port, **options):
        if ":" in host:
            raise OSError(code, "no IPv6")
        return bound_socket(host, port, **options)

    monkeypatch.setattr(sockets, "bound_socket", only_ipv4)
    async with running_node(tmp_path) as node:
        assert await advertised(*node.listen_address) == node.listen_address
    assert not [record for record in caplog.records if record.levelname == "WARNING"]
