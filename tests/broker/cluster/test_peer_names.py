"""A peer that was named is dialed by that name, and never at its old address."""

import asyncio
import json
import math
import socket
import sys
from pathlib import Path

import pytest
from support.nodes.embedded import running_node
from support.processes.broker_process import free_port
from support.waiting import until

from walrusmq.broker.cluster import peer_names
from walrusmq.broker.cluster.membership import controller_in
from walrusmq.protocol.errors import ErrorCode
from walrusmq.runtime.network.address import Address

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs several loopback addresses")

OLD, NEW = "127.0.0.2", "127.0.0.3"


@pytest.fixture
def dns(monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """Names that end in .test are looked up here."""
    hosts, real = {"first.test": OLD}, socket.getaddrinfo

    def getaddrinfo(host, *more, **options):
        if str(host).endswith(".test") and host not in hosts:
            hosts["missed"] = host
            raise socket.gaierror(socket.EAI_NONAME, "unknown")
        return real(hosts.get(host, host), *more, **options)

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    return hosts


@pytest.mark.slow
@pytest.mark.parametrize("name", ["moves along", "is gone"])
async def test_a_stranger_at_the_old_address_is_left_alone_and_the_peer_is_found(
    tmp_path: Path, dns: dict[str, str], name: str
) -> None:
    port, file = free_port(), tmp_path / "2" / peer_names.FILE_NAME
    second = {"internal_listen": f"127.0.0.1:{free_port()}", "join": f"first.test:{port}"}
    async with running_node(tmp_path / "1", internal_listen=f"{OLD}:{port}"), running_node(tmp_path / "2", **second):
        await until(file.exists)
    assert json.loads(file.read_text()) == {"1": "first.test"}
    dialed, is_up = [], asyncio.Event()

    async def restart() -> None:
        async with running_node(tmp_path / "2", **second):
            await until(lambda: name == "moves along" or file.read_text() == "{}")
            is_up.set()

    del dns["first.test"]
    async with await asyncio.start_server(lambda _, writer: dialed.append(writer.close()), OLD, port):
        restarting = asyncio.create_task(restart())
        await until(lambda: "missed" in dns)
        if name == "moves along":
            dns["first.test"] = NEW
        async with running_node(tmp_path / "1", internal_listen=f"{NEW}:{port}"):
            await restarting
    assert (is_up.is_set(), dialed) == (True, [])


@pytest.mark.parametrize("has_name", [True, False], ids=["named", "from a folder without names"])
async def test_a_failed_lookup_sends_nobody_to_the_old_address_of_a_peer_that_has_moved(
    tmp_path: Path, dns: dict[str, str], monkeypatch: pytest.MonkeyPatch, has_name: bool
) -> None:
    """For a moment, the peer is connected at its new address while the log has the old one."""
    port = free_port()
    second = {"internal_listen": f"127.0.0.1:{free_port()}", "join": f"first.test:{port}"}
    async with (
        running_node(tmp_path / "1", internal_listen=f"{OLD}:{port}"),
        running_node(tmp_path / "2", **second) as node,
    ):
        many = await node.cluster._ensure_multi_node()
        names = many.peers._names
        await until(lambda: 1 in names.names and many._proposer.log.configuration.member(1))
        with monkeypatch.context() as patch:
            patch.setattr(many.peers.transport, "connected_at", lambda _: Address(NEW, port))
            patch.delitem(dns, "first.test")
            if not has_name:
                patch.setattr(peer_names, "FIRST_START_S", math.inf)
                names._doubted.add(1)
                del names.names[1]
            await names._learn(1)
            assert names.is_named(1)
            assert controller_in(await many._answer_join(many.peers.own_request())) != Address(OLD, port)


async def test_a_controller_that_isnt_ready_sends_nobody_to_its_address_in_the_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It records its new address only once it is ready."""
    async with running_node(tmp_path) as node:
        many = await node.cluster._ensure_multi_node()
        with monkeypatch.context() as patch:
            patch.setattr(type(many._proposer.log.core), "may_serve", False)
            response = await many._answer_join(many.peers.own_request())
    assert (response.error_code, controller_in(response)) == (ErrorCode.NOT_CONTROLLER, None)


@pytest.mark.parametrize("text", ["", "[]", '{"a": "b"}', '{"1": 2}', '{"1": "10.0.0.1"}', "[" * 100_000], ids=len)
def test_a_damaged_file_of_names_is_not_believed(text: str) -> None:
    with pytest.raises(ValueError):  # noqa: PT011
        peer_names._parse(text)


async def test_peers_reconnect_during_a_dns_outage_and_keep_their_names(
    tmp_path: Path, dns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def no_answer(*_, **__):
        raise socket.gaierror(socket.EAI_AGAIN, "no answer")

    port = free_port()
    async with (
        running_node(tmp_path / "1", internal_listen=f"{OLD}:{port}"),
        running_node(tmp_path / "2", internal_listen=f"127.0.0.1:{free_port()}", join=f"first.test:{port}") as node,
    ):
        peers = (await node.cluster._ensure_multi_node()).peers
        names = peers._names
        await until(lambda: 1 in names.names and peers.transport.stream_to(1))
        monkeypatch.setattr(names, "_is_in_image", True)
        monkeypatch.setattr(socket, "getaddrinfo", no_answer)

        assert await names.locate(1, Address(NEW, port)) == Address(OLD, port)
        broken = peers.transport.stream_to(1)
        broken.abort()
        await until(lambda: peers.transport.stream_to(1) not in (None, broken))

        await names._learn(1)
        assert names.names[1] == "first.test"
