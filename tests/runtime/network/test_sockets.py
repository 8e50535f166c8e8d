"""Finding an address that other nodes can reach, and tuning local sockets."""

from __future__ import annotations

import errno
import socket
from pathlib import Path
from unittest.mock import Mock

import pytest
from support.nodes.embedded import Wire, running_node
from support.waiting import until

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
