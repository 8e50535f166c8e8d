"""Finding an address that other nodes can reach, and tuning local sockets."""

import errno
import itertools
import os
import socket
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from support.nodes.embedded import Wire, running_node
from support.waiting import eventually, until

from walrusmq.runtime.network import sockets
from walrusmq.runtime.network.address import is_loopback
from walrusmq.runtime.network.sockets import farthest, is_wildcard, reachable
from walrusmq.runtime.system import system


@pytest.mark.parametrize("host", ["0.0.0.0", "::", "::0", "0:0:0:0:0:0:0:0", ""])
def test_wildcard_addresses_are_recognised(host: str) -> None:
    assert is_wildcard((host, 9093))


def test_a_specific_address_is_kept() -> None:
    assert reachable(("10.1.2.3", 9093), ("127.0.0.1", 9093)) == ("10.1.2.3", 9093)


def test_a_wildcard_becomes_the_address_that_routes_to_the_peer() -> None:
    assert reachable(("0.0.0.0", 9093), ("127.0.0.1", 1)) == ("127.0.0.1", 9093)


def test_a_wildcard_is_kept_if_there_is_no_route(monkeypatch: pytest.MonkeyPatch) -> None:
    assert reachable(("0.0.0.0", 9093), None) == ("0.0.0.0", 9093)
    monkeypatch.setattr(socket.socket, "connect", Mock(side_effect=OSError(errno.ENETUNREACH, "no route")))
    assert reachable(("0.0.0.0", 9093), ("127.0.0.1", 1)) == ("0.0.0.0", 9093)


def test_a_remote_peer_is_preferred_to_a_local_one() -> None:
    assert farthest([("127.0.0.1", 1), ("0.0.0.0", 2), ("192.0.2.7", 3), ("192.0.2.8", 4)]) == ("192.0.2.7", 3)
    assert farthest([("0.0.0.0", 2), ("127.0.0.1", 1)]) == ("127.0.0.1", 1)
    assert farthest([("::", 2)]) is None


@pytest.mark.parametrize(
    ("host", "is_own"),
    [
        ("127.0.0.1", True),
        ("::1", True),
        ("localhost", True),
        ("::ffff:127.0.0.1", True),
        ("127.9.8.7", True),
        ("0:0:0:0:0:0:0:1", True),
        ("::ffff:7f00:1", True),
        ("LocalHost", True),
        ("localhost.example.com", False),
        ("localhost2", False),
        ("127.example.com", False),
        ("127.0.0.1.example.com", False),
        ("::1234", False),
        ("::1:2", False),
        ("::ffff:10.0.0.1", False),
        ("10.0.0.1", False),
        ("", False),
    ],
)
def test_loopback_addresses_are_recognised(host: str, is_own: bool) -> None:
    assert is_loopback(host) is is_own


@pytest.mark.linux("only Linux lets a connection choose")
async def test_local_connections_are_not_paced(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node):
        await until(lambda: bool(node.listener.connections))
        (connection,) = node.listener.connections
        accepted = connection._transport.get_extra_info("socket")  # type: ignore[union-attr]
        chosen = accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, 16)
        assert chosen.rstrip(b"\0") == b"reno"


def test_a_failure_to_disable_pacing_is_ignored() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as no_tcp:
        system.send_unpaced(no_tcp)


class Socket(Mock):
    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


class Ports:
    """Stands for the system's sockets. ``errors`` has the code with which each address refuses to be bound."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, errors: dict) -> None:
        self.errors = errors
        self.made = []
        self._free = itertools.count(100)
        monkeypatch.setattr(sockets, "socket", SimpleNamespace(**vars(socket) | {"socket": self._make}))
        monkeypatch.setattr(system, "port_holder", lambda _: (12, "kafka\0" + "x" * 200))

    def _make(self, family, *_):
        def bind(address):
            assert (family == socket.AF_INET6) == (":" in address[0])
            made.getsockname.return_value = address = address[0], address[1] or next(self._free)
            if code := self.errors.get(address):
                raise OSError(code, "refused")

        made = Socket(bind=bind)
        self.made.append(made)
        return made

    def addresses(self, *, is_closed: bool) -> list:
        return [each.getsockname() for each in self.made if each.close.called == is_closed]


TAKEN = errno.EADDRINUSE


@pytest.mark.parametrize(
    ("host", "port", "errors", "bound", "is_logged"),
    [
        ("127.0.0.1", 1, {}, [("127.0.0.1", 1), ("::1", 1)], False),
        ("127.0.0.2", 1, {}, [("127.0.0.2", 1)], False),
        ("0.0.0.0", 0, {("::1", 100): errno.EAFNOSUPPORT}, [("0.0.0.0", 100)], False),
        ("localhost", 1, {("::1", 1): TAKEN}, [("localhost", 1)], True),
        ("127.0.0.1", 0, {("::1", 100): TAKEN}, [("127.0.0.1", 101), ("::1", 101)], False),
        ("127.0.0.1", 0, {("::1", port): TAKEN for port in range(200)}, [("127.0.0.1", 131)], True),
    ],
)
def test_localhost_gets_a_twin_with_the_same_port_if_it_can(monkeypatch, caplog, host, port, errors, bound, is_logged):
    ports = Ports(monkeypatch, errors)
    monkeypatch.setattr(system, "lets_ports_overlap", False)
    monkeypatch.setattr(system, "allows_socket_buffers", lambda size_bytes: size_bytes == 9)

    found = sockets.bound_sockets(host, port, buffer_bytes=9)
    assert [each.getsockname() for each in found] == ports.addresses(is_closed=False) == bound
    assert [f"is in use by process 12 (kafka {'x' * 114}…), so" in line for line in caplog.messages] == [
        True
    ] * is_logged

    for each, more in zip(found, ([], [(socket.IPV6_V6ONLY, True)]), strict=False):
        options = [call.args[1:] for call in each.setsockopt.call_args_list if call.args[1] != socket.SO_REUSEADDR]
        assert options == [*more, (socket.SO_RCVBUF, 9), (socket.SO_SNDBUF, 9)]
        each.setblocking.assert_called_once_with(False)


@pytest.mark.parametrize(
    ("host", "is_twin", "overlapping"),
    [
        ("127.0.0.1", False, ["0.0.0.0", "::"]),
        ("0.0.0.0", False, ["127.0.0.1", "::"]),
        ("::1", True, ["::"]),
        ("::", False, ["::1", "127.0.0.1", "0.0.0.0"]),
        ("::", True, ["::1"]),
    ],
)
def test_where_ports_may_overlap_each_overlapping_address_must_be_free(monkeypatch, host, is_twin, overlapping):
    monkeypatch.setattr(system, "lets_ports_overlap", True)
    ports = Ports(monkeypatch, {(overlapping[0], 1): errno.EAFNOSUPPORT})
    for port in (0, 1):
        sockets.bound_socket(host, port, is_twin=is_twin)
    assert ports.addresses(is_closed=True) == [(other, 1) for other in overlapping]

    ports.errors = {(overlapping[-1], 1): TAKEN}
    with pytest.raises(OSError, match=r"\(setting listen\): .* by process 12 .*; port 0 takes a free one") as raised:  # noqa: SIM117
        with sockets.naming_setting("listen", (host, 1)):
            sockets.bound_socket(host, 1, is_twin=is_twin)
    assert raised.value.errno == TAKEN


@pytest.mark.parametrize(
    ("host", "listen_host", "expected"),
    [
        ("::ffff:10.0.0.1", "::", "10.0.0.1"),
        ("::ffff:1", "::", "::ffff:1"),
        ("::1", "0.0.0.0", "127.0.0.1"),
        ("::1", "::", "::1"),
        ("10.0.0.1", "0.0.0.0", "10.0.0.1"),
    ],
)
def test_a_clients_host_does_not_depend_on_the_socket_that_it_has_reached(host, listen_host, expected) -> None:
    assert sockets.without_twin(host, listen_host) == expected


@pytest.mark.linux("the options have other names elsewhere")
def test_a_connection_gets_its_probes_and_shows_what_it_holds_and_when_its_peer_leaves() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        sockets.keep_alive(client, idle_s=5, interval_s=6, send_timeout_s=7)
        names = (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT)
        assert [client.getsockopt(socket.IPPROTO_TCP, name) for name in names] == [5, 6, 3]
        assert client.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 7000
        assert client.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        assert system.port_holder(server.getsockname()[1])[0] == os.getpid()
        assert system.port_holder(client.getsockname()[1]) is None

        with server.accept()[0] as accepted:
            accepted.sendall(b"abc")
            client.recv(1)
            assert (system.arrived_bytes(client), sockets.has_hung_up(client)) == (2, False)
            assert (system.unacknowledged_bytes(client), system.retransmissions(client)) == (0, 0)
        eventually(lambda: sockets.has_hung_up(client))

    assert [ask(client) for ask in (system.arrived_bytes, system.unacknowledged_bytes, system.retransmissions)] == [
        0
    ] * 3
