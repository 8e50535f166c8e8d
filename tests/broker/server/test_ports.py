"""Ports with TLS: who gets in, as whom, and what the log says about the others."""

import asyncio
import random
import ssl

import pytest
import uvloop
from cryptography.x509 import ExtendedKeyUsageOID
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.nodes.tls import issue, restrict_ca, tls_wire, trusting
from support.waiting import PATIENCE_S, until
from support.wire.reading import found_in, only_partition

from walrusmq.certificates import make_certificates
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.tls import handshakes
from walrusmq.runtime.tls.connection import TlsConnection

HELLO = ApiVersionsRequest(client_software_name="test", client_software_version="1")
VERSIONS = [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    return make_certificates(tmp_path_factory.mktemp("tls"), clients=["alice"])


def node_with_tls(folder, made, **given):
    return running_node(folder / "data", fsync="never", listeners="SSL://127.0.0.1:0", **made.settings() | given)


def acceptor_of(node):
    return next(port._tls for port in node.listener.ports if port.name == "SSL")


async def principal(node, context):
    """Who the node takes this client for, or None if it refuses it."""
    await until(lambda: not node.listener.connections)
    try:
        async with await tls_wire(node.addresses["SSL"], context) as wire:
            await wire.ask(HELLO, 3)
            (connection,) = node.listener.connections
            return connection.principal
    except ssl.SSLError, ConnectionError, asyncio.IncompleteReadError:
        return None


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize(
    ("client_auth", "expected"),
    [
        ("none", ["User:ANONYMOUS"] * 4),
        ("requested", ["User:CN=alice", "User:ANONYMOUS", None, None]),
        ("required", ["User:CN=alice", None, None, None]),
    ],
)
async def test_only_a_trusted_and_valid_certificate_names_a_client(tmp_path, made, version, client_auth, expected):
    stranger = make_certificates(tmp_path / "other", clients=["alice"]).clients["alice"]
    pairs = made.clients["alice"], None, stranger, issue(made, "expired", days=(-2, -1))
    async with node_with_tls(tmp_path, made, ssl_client_auth=client_auth) as node:
        assert [await principal(node, trusting(made, pair, version)) for pair in pairs] == expected
        assert node.metrics.connections_refused.get("tls", 0) == expected.count(None)


async def test_rules_and_versions_limit_who_gets_in(tmp_path, made):
    given = {"ssl_principal_mapping_rules": "RULE:CN=(a.*)/$1/U", "ssl_enabled_protocols": "TLSv1.3"}
    async with node_with_tls(tmp_path, made, ssl_client_auth="required", **given) as node:
        assert await principal(node, trusting(made, made.clients["alice"])) == "User:ALICE"
        assert await principal(node, trusting(made, issue(made, "bob", subject="CN=bob"))) is None
        assert await principal(node, trusting(made, made.clients["alice"], ssl.TLSVersion.TLSv1_2)) is None


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.usefixtures("large_responses")
async def test_pipelined_requests_of_any_size_arrive_whole_even_if_the_client_leaves_at_once(tmp_path, made, version):
    chance = random.Random(1)
    values = [chance.randbytes(chance.choice([1, 16_300, 16_384, 70_000, 90_000, 900_000])) for _ in range(40)]
    async with node_with_tls(tmp_path, made, max_unanswered_requests=2) as node, await Wire.to(node) as plain:
        await create_topic(plain, "t")
        async with await tls_wire(node.addresses["SSL"], trusting(made, version=version)) as wire:
            for value in values:
                wire.send(produce("t", batch_of(value), acks=0), 9)
        await until(lambda: node.metrics.entries_appended == len(values))
        async with await tls_wire(node.addresses["SSL"], trusting(made, version=version)) as wire:
            everything = fetch("t", 0, partition_max_bytes=1 << 26)
            for _ in range(3):  # each waits for the one before, so reading pauses
                wire.send(everything, 12)
            for _ in range(3):
                assert found_in(only_partition(await wire.receive(everything, 12))) == list(enumerate(values))
            for byte in wire.frame(HELLO, 3) * 100:  # a record for each
                wire.writer.write(bytes([byte]))
            assert [(await wire.receive(HELLO, 3)).error_code for _ in range(100)] == [0] * 100


async def test_the_wrong_protocol_is_explained_to_both_sides_without_a_flood(tmp_path, made, caplog):
    async with node_with_tls(tmp_path, made) as node:
        for _ in range(30):
            async with Wire(*await asyncio.open_connection(*node.addresses["SSL"])) as wire:
                wire.send(HELLO, 3)
                assert await wire.reader.read() == handshakes.PLAINTEXT_ALERT
        assert 1 <= caplog.text.count("it doesn't speak TLS, but SSL does: use security.protocol=SSL") < 10
        assert node.metrics.connections_refused == {"tls": 30}
        with pytest.raises((ssl.SSLError, ConnectionError)):
            await tls_wire(node.listen_address, trusting(made))
        assert "a TLS handshake; this port is plaintext" in caplog.text


async def test_handshakes_are_limited_in_time_and_number_and_end_with_the_node(tmp_path, made, monkeypatch, caplog):
    monkeypatch.setattr(handshakes, "MAX_HANDSHAKES", 3)
    monkeypatch.setattr(handshakes, "SLOW_HANDSHAKE_S", 0)
    async with node_with_tls(tmp_path, made) as node:
        with monkeypatch.context() as patch:
            patch.setattr(acceptor_of(node), "_timeout_s", 0.05)
            async with Wire(*await asyncio.open_connection(*node.addresses["SSL"])) as slow:
                slow.writer.write(b"\x16\x03\x01")
                assert await slow.is_closed_by_peer()
        assert "no TLS handshake within 0.05 s" in caplog.text
        silent = [Wire(*await asyncio.open_connection(*node.addresses["SSL"])) for _ in range(3)]
        assert await principal(node, trusting(made)) == "User:ANONYMOUS"
        assert node.metrics.connections_refused == {"tls": 2}, "the oldest has made room"
    for wire in silent:
        async with wire, asyncio.timeout(handshakes.HANDSHAKE_TIMEOUT_S / 2):
            assert await wire.is_closed_by_peer()


async def test_a_client_may_pause_before_its_handshake_until_another_needs_its_place(tmp_path, made, monkeypatch):
    monkeypatch.setattr(handshakes, "MAX_HANDSHAKES", 2)
    monkeypatch.setattr(handshakes, "HANDSHAKE_TIMEOUT_S", 0.01)
    monkeypatch.setattr(handshakes, "SLOW_HANDSHAKE_S", PATIENCE_S)
    async with node_with_tls(tmp_path, made) as node:
        acceptor = acceptor_of(node)
        first, second = [Wire(*await asyncio.open_connection(*node.addresses["SSL"])) for _ in range(2)]
        await until(lambda: sum(acceptor._used_s(each) > 0.05 for each in acceptor._handshakes) == 2)

        async with first, second:
            assert await principal(node, trusting(made)) == "User:ANONYMOUS"
            assert await first.is_closed_by_peer()

            await second.writer.start_tls(trusting(made), server_hostname="localhost")
            assert (await second.ask(HELLO, 3)).error_code == 0


@pytest.mark.parametrize("marked", ["client", "ca"])
async def test_a_refusal_for_a_key_usage_names_that_cause(tmp_path, made, caplog, marked):
    for_servers = ExtendedKeyUsageOID.SERVER_AUTH
    ca = restrict_ca(made, tmp_path / "ca.pem", for_servers) if marked == "ca" else made.ca
    pair = issue(made, "bob", usage=for_servers if marked == "client" else ExtendedKeyUsageOID.CLIENT_AUTH)
    given = made.settings() | {"ssl_ca_location": str(ca), "ssl_client_auth": "required"}

    async with node_with_tls(tmp_path, made, **given) as node:
        assert await principal(node, trusting(made, pair)) is None

    assert "the key usage of that certificate, and of each CA above it, must allow clientAuth" in caplog.text
    assert ("That of the CA 'CN=" in caplog.text) == (marked == "ca")


@pytest.mark.medium
async def test_a_crowd_gets_in_although_its_handshakes_take_longer_than_the_timeout(tmp_path, made, monkeypatch):
    """Each reply to a ClientHello moves the clock, as a signature does on a node with little CPU."""
    loop = asyncio.get_running_loop()
    real_time = loop.time
    shake_hands = TlsConnection._shake_hands
    signing_s = 0.0

    def shake_slowly(connection):
        nonlocal signing_s
        if not connection.has_replied:
            signing_s += handshakes.HANDSHAKE_TIMEOUT_S / 40
        shake_hands(connection)

    monkeypatch.setattr(TlsConnection, "_shake_hands", shake_slowly)
    monkeypatch.setattr(clocks, "steady_s", lambda: signing_s)
    monkeypatch.setattr(loop, "time", lambda: real_time() + signing_s)
    context = trusting(made)

    async with node_with_tls(tmp_path, made) as node:
        wires = await asyncio.gather(*(tls_wire(node.addresses["SSL"], context) for _ in range(80)))
        for wire in wires:
            async with wire:
                assert (await wire.ask(HELLO, 3)).error_code == 0

        assert not node.metrics.connections_refused


async def test_small_records_are_read_although_most_of_their_request_is_missing(tmp_path, made):
    """The kernel delays its acknowledgement of what isn't read, and the client may wait for that to send more."""
    async with node_with_tls(tmp_path, made) as node, await tls_wire(node.addresses["SSL"], trusting(made)) as wire:
        frame = wire.frame(produce("t", batch_of(bytes(16_000))), 9)
        before = node.metrics.bytes_received
        for end in (100, 200, 300):
            wire.writer.write(frame[end - 100 : end])
            await until(lambda end=end: node.metrics.bytes_received == before + end)


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def test_a_request_is_answered_wherever_the_network_splits_its_records(tmp_path, made, new_loop, monkeypatch):
    """The node asks the kernel not to wake it for less than is missing. Asking for a byte too many would delay it."""
    monkeypatch.setattr("walrusmq.runtime.tls.connection.LOW_WATER_S", 10 * PATIENCE_S)
    chance, incoming, outgoing = random.Random(2), ssl.MemoryBIO(), ssl.MemoryBIO()
    session = trusting(made).wrap_bio(incoming, outgoing, server_hostname="localhost")

    async def completed(wire, step):
        while True:
            try:
                return step()
            except ssl.SSLWantReadError:
                while outgoing.pending:
                    wire.writer.write(outgoing.read(chance.choice([3, 900, 9000, 16_000, 30_000])))
                    for _ in range(3):
                        await asyncio.sleep(0)
                incoming.write(await asyncio.wait_for(wire.reader.read(1 << 16), PATIENCE_S))

    async def story():
        async with node_with_tls(tmp_path, made) as node, await Wire.to(node) as plain:
            await create_topic(plain, "t")
            async with Wire(*await asyncio.open_connection(*node.addresses["SSL"])) as wire:
                await completed(wire, session.do_handshake)
                for _ in range(60):
                    frame = wire.frame(produce("t", batch_of(bytes(chance.randrange(60_000)))), 9)
                    size = chance.choice([256, 5000, 16_384])
                    for start in range(0, len(frame), size):
                        session.write(frame[start : start + size])
                    assert await completed(wire, session.read)
            assert node.metrics.entries_appended == 60

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(story())
