"""Each common connection failure has its own error, which says what to do."""

import asyncio
import itertools
import shutil
import socket
import ssl
import subprocess
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from support.nodes.embedded import running_node
from support.processes.broker_process import BrokerProcess, free_address
from support.timing.clocks import pausable
from support.waiting import PATIENCE_S, until

from walrusmq.client import Admin, ConnectError, Consumer, Producer
from walrusmq.client.errors import none_reached
from walrusmq.client.login import LoginFailed, NoToken
from walrusmq.client.network import cluster
from walrusmq.client.network.connection import Connection, _explain_refused_login
from walrusmq.protocol.codec import codec
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse

pytestmark = [pytest.mark.slow, pytest.mark.laptop]

TLS_ALERT = b"\x15\x03\x03\x00\x02\x02\x46"


@asynccontextmanager
async def server(*answers: bytes, closes: bool = True, dies: bool = False) -> AsyncIterator[str]:
    """A server that responds with these bytes, and then closes the connection or goes silent.

    If it ``dies``, it stops listening too, like a killed broker.
    """

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for answer in answers:
            await reader.read(1 << 16)
            writer.write(answer)
        await reader.read(1 << 16)
        if not closes:
            await reader.read()
        if dies:
            listening.close()
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as listening:
        yield "{}:{}".format(*listening.sockets[0].getsockname())


@pytest.fixture
def identity(tmp_path: Path) -> tuple[Path, Path]:
    """A self-signed certificate for localhost, and its key."""
    if not shutil.which("openssl"):
        pytest.skip("openssl makes the certificate")

    certificate, key = tmp_path / "certificate.pem", tmp_path / "key.pem"
    words = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
    subprocess.run(["openssl", *words.split(), "-keyout", key, "-out", certificate], check=True)
    return certificate, key


async def refusal(address: str) -> ConnectError:
    """The error that all three clients raise when they connect."""
    errors = []
    for client in (Producer(address), Consumer(address, "topic"), Admin(address)):
        with pytest.raises(ConnectError) as raised:
            await client.start()
        errors.append(raised.value)
    assert len({str(error) for error in errors}) == 1
    return errors[0]


def api_versions() -> bytes:
    offered = [ApiVersion(api_key=api.key, min_version=0, max_version=api.max_version) for api in API_BY_KEY.values()]
    body = bytes([0, 0, 0, 1]) + codec(ApiVersionsResponse, 3).encode(ApiVersionsResponse(api_keys=offered))
    return len(body).to_bytes(4, "big") + body


async def test_a_name_that_does_not_exist(unknown_host: str) -> None:
    error = await refusal(f"{unknown_host}:9092")
    assert error.reason == ConnectError.NAME
    assert str(error) == f"{unknown_host}:9092: the host name can't be resolved; check its spelling and DNS"


@pytest.mark.parametrize("host", ["a..invalid", "a" * 64 + ".invalid"])
async def test_a_name_that_no_host_can_have(host: str) -> None:
    assert (await refusal(f"{host}:9092")).reason == ConnectError.NAME


async def test_an_ipv6_address_is_shown_with_brackets() -> None:
    address = f"[::1]:{free_address().rpartition(':')[2]}"
    assert (await refusal(address)).address == address


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
async def test_each_tls_mistake_gets_its_own_advice(identity: tuple[Path, Path], version: ssl.TLSVersion) -> None:
    certificate, key = identity
    strict = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=certificate)
    strict.load_cert_chain(certificate, key)
    strict.verify_mode, strict.maximum_version = ssl.CERT_REQUIRED, version
    trusting = ssl.create_default_context(cafile=certificate)
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0, ssl=strict) as listening:
        for host, context, advice in (
            ("localhost", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), "load its CA"),
            ("127.0.0.1", trusting, "a name that the certificate has"),
            ("localhost", trusting, "client certificate"),
        ):
            with pytest.raises(ConnectError, match=advice):
                await Admin(f"{host}:{listening.sockets[0].getsockname()[1]}", ssl_context=context).start()


async def test_a_tls_connection_ends_without_a_traceback_whoever_closes_it_and_how_often(
    identity: tuple[Path, Path],
) -> None:
    """asyncio's TLS transport can't be aborted after a second close."""
    serving = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    serving.load_cert_chain(*identity)
    trusting = ssl.create_default_context(cafile=identity[0])
    accepted: asyncio.Queue[asyncio.StreamWriter] = asyncio.Queue()

    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(1 << 16)
        writer.write(api_versions())
        accepted.put_nowait(writer)

    class Watched(Connection):
        has_ended = False

        def connection_lost(self, exc: Exception | None) -> None:
            self.has_ended = True
            super().connection_lost(exc)

    async with await asyncio.start_server(greet, "127.0.0.1", 0, ssl=serving) as listening:
        port = listening.sockets[0].getsockname()[1]

        for steps in itertools.product(("close", "fail", "hang up"), repeat=3):
            connection = await Watched.open("localhost", port, client_id="", timeout_s=PATIENCE_S, ssl_context=trusting)
            broker_side = await accepted.get()

            for step in steps:
                if step == "close":
                    connection.close()
                elif step == "fail":
                    connection.close(ConnectError(ConnectError.TIMEOUT, connection.address, "no answer"))
                else:
                    broker_side.transport.abort()
                    await until(lambda connection=connection: connection.has_ended)

            await until(lambda connection=connection: connection.has_ended)
            assert connection.lost is not None
            broker_side.transport.abort()


async def test_a_port_where_nothing_listens() -> None:
    address = free_address()
    error = await refusal(address)
    assert error.reason == ConnectError.REFUSED
    assert str(error) == f"{address}: nothing listens there: start the broker, or check the port"


async def test_a_problem_that_several_addresses_share_is_told_once() -> None:
    addresses = [free_address(), free_address()]
    told = str(await refusal(",".join(addresses)))
    assert [told.count(each) for each in (*addresses, "nothing listens there")] == [1, 1, 1]


def test_a_login_that_can_be_retried_stays_so_with_several_addresses() -> None:
    for failure, is_retriable in ((NoToken("the provider is down"), True), (LoginFailed("wrong password"), False)):
        problems = [_explain_refused_login(failure, address) for address in ("one:9092", "two:9092")]
        assert none_reached(problems).is_retriable == is_retriable


async def test_an_http_server() -> None:
    async with server(b"HTTP/1.1 400 Bad Request\r\n\r\n") as address:
        error = await refusal(address)
    assert error.reason == ConnectError.NOT_KAFKA
    assert "an HTTP server; check the port" in str(error)


async def test_a_port_that_speaks_tls() -> None:
    async with server(TLS_ALERT) as address:
        error = await refusal(address)
    assert (error.reason, error.message) == (ConnectError.TLS, "the port speaks TLS: pass ssl_context=...")


async def test_a_port_that_closes_the_connection() -> None:
    async with server() as address:
        error = await refusal(address)
    assert error.reason == ConnectError.TLS
    assert "it may expect TLS" in str(error)


async def test_a_port_that_wants_a_login() -> None:
    async with server(api_versions()) as address:
        error = await refusal(address)
    assert error.reason == ConnectError.LOGIN
    assert "(SASL)" in str(error)


@pytest.mark.parametrize("answers", [(), (api_versions(),)], ids=["before its versions", "before its metadata"])
async def test_a_broker_that_dies_while_a_client_starts(tmp_path: Path, answers: tuple[bytes, ...]) -> None:
    async with server(*answers, dies=True) as address:
        with pytest.raises(ConnectError) as raised:
            await Admin(address).start()
    assert raised.value.is_retriable
    async with (
        running_node(tmp_path) as node,
        server(*answers, dies=True) as address,
        Admin(f"{address},{node.bootstrap_servers}") as admin,
    ):
        assert await admin.list_topics() == []


async def test_a_broker_that_is_too_old() -> None:
    async with server(b"\x00\x00\x00\x06\x00\x00\x00\x01\x00\x23") as address:
        error = await refusal(address)
    assert error.reason == ConnectError.VERSION


async def test_a_server_that_never_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster, "CONNECT_TIMEOUT_S", 0.2)
    async with server(closes=False) as address:
        error = await refusal(address)
    assert error.reason == ConnectError.TIMEOUT
    assert "no answer within 0.2 s" in str(error)


async def test_a_wrong_advertised_address(tmp_path: Path) -> None:
    wrong = free_address()
    async with running_node(tmp_path, advertised_listener=wrong) as node:
        error = await refusal(node.bootstrap_servers)
    assert error.address == wrong
    assert "The cluster advertises this address for node 1" in str(error)
    assert "advertised.loopback.adapt" not in str(error)


async def test_a_network_address_behind_localhost_may_be_one_that_the_node_has_put_in(tmp_path: Path) -> None:
    async with running_node(tmp_path, advertised_listener="192.0.2.1:9092") as node:

        async def connect(host: str, port: int) -> Connection:
            if host == "192.0.2.1":  # this test sends nothing there
                raise ConnectError(ConnectError.OTHER, f"{host}:{port}", "there is no route")
            return await Connection.open(host, port, client_id="test", timeout_s=10)

        admin = Admin(node.bootstrap_servers)
        admin._cluster.connect_with(connect)
        with pytest.raises(ConnectError, match=r"it has replaced that address: set advertised\.loopback\.adapt=false"):
            await admin.start()


async def test_any_of_several_addresses_is_enough(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, Admin(f"{free_address()},{node.bootstrap_servers}") as admin:
        assert await admin.list_topics() == []


@pytest.mark.parametrize("outage_s", [0, pytest.param(60, marks=pytest.mark.soak)])
async def test_a_consumer_resumes_when_the_broker_is_back(
    tmp_path: Path, outage_s: int, caplog: pytest.LogCaptureFixture
) -> None:
    broker = BrokerProcess(tmp_path).start()
    async with Consumer(broker.bootstrap, "t", group="g") as consumer, Producer(broker.bootstrap) as producer:
        await producer.send("t", b"before")
        assert (await consumer.getone()).value == b"before"
        await asyncio.to_thread(broker.kill)
        async with asyncio.timeout(PATIENCE_S):
            while "the consumer has to wait" not in caplog.text:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        await asyncio.sleep(outage_s)
        sending = producer.send_nowait("t", b"after")
        await asyncio.to_thread(broker.start)
        assert (await consumer.getone()).value == b"after"
        assert (await sending).offset == 1
    assert broker.stop() == 0


async def test_a_consumer_can_give_up(tmp_path: Path) -> None:
    broker = BrokerProcess(tmp_path).start()
    async with Consumer(broker.bootstrap, "t", unreachable_timeout_ms=300) as consumer:
        await asyncio.to_thread(broker.kill)
        with pytest.raises(ConnectError, match=broker.bootstrap):
            await consumer.getone()


async def test_a_delivery_timeout_reports_its_cause(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    broker = BrokerProcess(tmp_path).start()
    async with Producer(broker.bootstrap, delivery_timeout_ms=3000) as producer:
        await asyncio.to_thread(broker.kill)
        with pytest.raises(ConnectError, match="nothing listens there"):
            await producer.send("t", b"x")
    assert "1 record for 't' wasn't delivered" in caplog.text


async def test_addresses_that_never_answer_do_not_hold_up_one_that_does(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cluster, "CONNECT_TIMEOUT_S", 1000)
    async with (
        server(closes=False) as silent,
        running_node(tmp_path) as node,
        Admin([silent, node.bootstrap_servers]) as admin,
    ):
        assert await admin.list_topics() == []


@pytest.mark.linux("needs several loopback addresses")
async def test_a_name_works_despite_a_slow_lookup_and_a_frozen_first_host(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    real_lookup = socket.getaddrinfo
    is_asked = threading.Event()
    may_answer = threading.Event()
    pause = pausable(monkeypatch)
    monkeypatch.setattr("walrusmq.runtime.network.resolver.LOOKUP_TIMEOUT_S", 1000)

    def slow_lookup(host, *more, **named):
        is_asked.set()
        may_answer.wait(PATIENCE_S)
        return real_lookup("127.0.0.2", *more, **named) + real_lookup("127.0.0.1", *more, **named)

    async with running_node(tmp_path) as node:
        _, port = node.listen_address
        with socket.create_server(("127.0.0.2", port)), monkeypatch.context() as patch:
            patch.setattr(socket, "getaddrinfo", slow_lookup)
            opening = asyncio.create_task(Connection.open("all.test", port, client_id="c", timeout_s=PATIENCE_S))
            await until(is_asked.is_set)

            pause(PATIENCE_S + 1)  # the lookup takes longer than the timeout
            await until(lambda: "still waiting for DNS" in caplog.text)
            may_answer.set()
            connection = await opening

        connected = connection._transport.get_extra_info("socket")
        assert connected.getpeername() == ("127.0.0.1", port)
        assert connected.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        assert connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) < 60
        connection.close()
