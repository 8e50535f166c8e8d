"""The accepting end of TLS connections, with the test as the network: bytes in any pieces, pauses, ends and limits."""

import asyncio
import contextlib
import random
import ssl
from unittest.mock import Mock

import pytest
from support.clients.offline import elapsed_s, in_client_time
from support.nodes.tls import trusting

from walrusmq.certificates import make_certificates
from walrusmq.runtime.tls import connection as connection_module
from walrusmq.runtime.tls import handshakes
from walrusmq.runtime.tls.credential_files import TlsOptions
from walrusmq.runtime.tls.credentials import Credentials
from walrusmq.runtime.tls.handshakes import PLAINTEXT_ALERT, Plaintext, TlsAcceptor


@pytest.fixture(scope="module")
def contexts(tmp_path_factory):
    made = make_certificates(tmp_path_factory.mktemp("tls"))
    return Credentials(TlsOptions(str(made.node.certificate), str(made.node.key))), trusting(made)


class Application(asyncio.BufferedProtocol):
    def __init__(self):
        self.buffer = memoryview(bytearray(1000))
        self.received = bytearray()
        self.events = []
        self.on_data = lambda: None

    def connection_made(self, transport):
        self.transport = transport

    def get_buffer(self, sizehint):
        return self.buffer

    def buffer_updated(self, count):
        assert self.transport.is_reading()
        self.received += self.buffer[:count]
        self.on_data()

    def eof_received(self):
        self.events.append("eof")

    def connection_lost(self, error):
        self.events.append(type(error).__name__)


class Port:
    """An acceptor. ``refused`` has the time, the peer and the reason of each refusal."""

    def __init__(self, contexts, monkeypatch, **options):
        credentials, self.context = contexts
        self.applications = []
        self.refused = []
        self.low_waters = []
        self.acceptor = TlsAcceptor(credentials, self._new_application, self._refuse, Plaintext("advice"), **options)

        monkeypatch.setattr(handshakes, "has_hung_up", lambda peer: peer.has_hung_up)
        monkeypatch.setattr(
            connection_module, "set_low_water", lambda _, size: self.low_waters.append((elapsed_s(), size))
        )

    def _new_application(self):
        self.applications.append(Application())
        return self.applications[-1]

    def _refuse(self, peer, why):
        self.refused.append((elapsed_s(), peer, why))

    async def established(self):
        peer = Peer(self)
        for _ in range(2):
            await peer.shake_hands()
        return peer, self.applications[-1]


class Peer(asyncio.Transport):
    """A client, and the socket that it has at the port."""

    def __init__(self, port, host="a", number=1):
        super().__init__({"peername": (host, number), "socket": self})
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.session = port.context.wrap_bio(self.incoming, self.outgoing, server_hostname="localhost")
        self.is_paused = self.has_hung_up = False
        self.ends = []

        self.connection = port.acceptor.connection()
        self.connection.connection_made(self)

    def say_hello(self):
        with contextlib.suppress(ssl.SSLWantReadError):
            self.session.do_handshake()
        self.deliver(self.outgoing.read())

    async def shake_hands(self):
        self.say_hello()
        await asyncio.sleep(0)

    def encrypted(self, *records):
        for record in records:
            self.session.write(record)
        return self.outgoing.read()

    def deliver(self, data):
        """Returns what the connection had no room for."""
        assert not self.is_paused
        buffer = self.connection.get_buffer(-1)
        count = min(len(data), len(buffer))
        buffer[:count] = data[:count]
        self.connection.buffer_updated(count)
        buffer[:count] = bytes(count)  # other connections use it too
        return data[count:]

    def write(self, data):
        assert not self.ends
        self.incoming.write(data)

    def pause_reading(self):
        self.is_paused = True

    def resume_reading(self):
        self.is_paused = False

    def write_eof(self):
        self.ends.append("eof")

    def close(self, how="close"):
        if not self.is_closing():
            self.ends.append(how)
            asyncio.get_running_loop().call_soon(self.connection.connection_lost, None)

    def abort(self):
        self.close("abort")

    def is_closing(self):
        return bool({"close", "abort"} & set(self.ends))


@pytest.fixture
def new_port(contexts, monkeypatch):
    return lambda **options: Port(contexts, monkeypatch, **options)


@pytest.mark.parametrize("seed", range(8))
@in_client_time
async def test_all_bytes_arrive_before_the_end_whatever_the_pieces_the_buffers_and_the_pauses(new_port, seed):
    def pause_at_times():
        application.buffer = memoryview(bytearray(chance.choice([7, 1000, 100_000])))
        if chance.random() < 0.2:
            application.transport.pause_reading()

    chance = random.Random(seed)
    peer, application = await new_port().established()
    application.on_data = pause_at_times

    records = [chance.randbytes(chance.choice([1, 1, 500, 20_000])) for _ in range(20)]
    with contextlib.suppress(ssl.SSLWantReadError):
        data = peer.encrypted(*records)
        peer.session.unwrap()
    data += peer.outgoing.read()

    for _ in range(10_000):
        if peer.is_closing():
            break
        if data and not peer.is_paused:
            count = chance.choice([3, 3000, 100_000])
            data = peer.deliver(data[:count]) + data[count:]
        elif chance.random() < 0.5:
            application.transport.resume_reading()
        await asyncio.sleep(0)

    await asyncio.sleep(0)
    assert (application.received, application.events, peer.ends) == (b"".join(records), ["eof", "NoneType"], ["close"])


@in_client_time
async def test_tiny_records_are_spread_over_turns_of_the_loop_also_behind_the_handshake(new_port):
    port = new_port()
    peer = Peer(port)
    await peer.shake_hands()
    peer.session.do_handshake()
    peer.connection.get_buffer = lambda _: port.acceptor.receive_view
    peer.deliver(peer.encrypted(*[b"x"] * 2500))

    states = []
    for _ in range(4):
        await asyncio.sleep(0)
        states.append((len(port.applications[0].received), peer.is_paused))
    assert states == [(0, True), (1024, True), (2048, True), (2500, False)]


@pytest.mark.parametrize(("how", "ends"), [("close", ["close"]), ("write_eof", ["eof"])])
@in_client_time
async def test_all_that_is_written_arrives_before_the_goodbye(new_port, chance, how, ends):
    peer, application = await new_port().established()
    data = chance.randbytes(300_000)
    application.transport.write(data)
    for _ in range(2 if how == "close" else 1):
        getattr(application.transport, how)()

    assert (b"".join(iter(lambda: peer.session.read(1 << 20), b"")), peer.ends) == (data, ends)


@in_client_time
async def test_the_socket_and_the_application_hear_of_each_other(new_port):
    peer, application = await new_port().established()
    peer.set_write_buffer_limits = application.pause_writing = application.resume_writing = heard = Mock()

    application.transport.set_write_buffer_limits(2, 1)
    peer.connection.pause_writing()
    peer.connection.resume_writing()
    assert [call.args for call in heard.call_args_list] == [(2, 1), (), ()]
    assert (peer.connection.eof_received(), application.events) == (False, ["eof"])
    assert application.transport.get_extra_info("peername") == ("a", 1)


@pytest.mark.traceback
@pytest.mark.parametrize("fault", ["damaged record", "failing application"])
@in_client_time
async def test_a_fault_aborts_the_connection(new_port, fault):
    peer, application = await new_port().established()
    data = peer.encrypted(b"record")
    if fault == "damaged record":
        peer.deliver(data[:-1] + bytes([data[-1] ^ 1]))
        with pytest.raises(ssl.SSLError, match="BAD_RECORD_MAC"):
            peer.session.read()
    else:
        application.transport.pause_reading()
        peer.is_paused = False
        peer.deliver(data)
        application.on_data = Mock(side_effect=KeyError)
        application.transport.resume_reading()

    await asyncio.sleep(1)
    assert (peer.ends, application.events) == (["abort"], ["SSLError" if fault == "damaged record" else "NoneType"])


@pytest.mark.parametrize(
    ("expected_bytes", "low_waters"),
    [(1123, []), (1124, [(0, 1024), (0.002, 1)]), (5000, [(0, 4900), (0, 4850), (0.002, 1)])],
)
@in_client_time
async def test_the_kernel_waits_a_moment_for_what_is_missing_of_a_large_request(new_port, expected_bytes, low_waters):
    port = new_port()
    peer, application = await port.established()
    application.transport.expected_bytes = expected_bytes
    data = peer.encrypted(bytes(5000))

    for piece in [data[:100], data[100:150]][: 1 + (expected_bytes == 5000)]:
        peer.deliver(piece)
    await asyncio.sleep(1)
    assert port.low_waters == low_waters


TOO_SLOW = "there was no TLS handshake within 5 s"
LEFT = "it has left during the TLS handshake: it may not trust this certificate"


@pytest.mark.parametrize(
    ("steps", "refusal", "ends"),
    [
        ([], (5, TOO_SLOW), ["abort"]),
        ([2, "hello"], (5, TOO_SLOW), ["abort"]),
        (["leave"], None, ["close"]),
        (["hello", 1, "leave"], (1, LEFT), ["close"]),
        (["hang up", "hello"], (0, "it has left before this node could begin the TLS handshake"), ["abort"]),
        ([b"plain", b"more"], (0, "advice"), ["eof", "abort"]),
        ([b"plain", "leave"], (0, "advice"), ["eof", "close"]),
        ([b"plain", *[bytes(16_384)] * 8, "closed"], (0, "advice"), ["eof", "abort"]),
        ([b"\x16\x03\x03\x00\x04\x63\x00\x00\x00"], (0, "TLS has failed: unexpected message"), ["eof", "abort"]),
        (["hello", "stop", "closed"], None, ["abort"]),
        (["hello", 4.9, "hello"], None, []),
    ],
)
@in_client_time
async def test_a_handshake_that_fails_is_reported_once_and_ends_in_time(new_port, steps, refusal, ends):
    port = new_port()
    peer = Peer(port)
    for step in steps:
        match step:
            case "hello":
                peer.say_hello()
            case "leave":
                peer.close()
            case "hang up":
                peer.has_hung_up = True
            case "stop":
                port.acceptor.stop()
                assert Peer(port).ends == ["abort"]
            case "closed":
                assert peer.is_closing()
            case bytes():
                peer.deliver(step)
        await asyncio.sleep(step if isinstance(step, int | float) else 0)

    await asyncio.sleep(99)
    assert (port.refused, peer.ends) == ([(refusal[0], "a:1", refusal[1])] if refusal else [], ends)
    if b"plain" in steps:
        assert peer.incoming.read() == PLAINTEXT_ALERT


@in_client_time
async def test_the_time_in_the_nodes_queue_is_not_the_peers(new_port):
    port = new_port(schedule=lambda step: asyncio.get_running_loop().call_later(20, step), timeout_s=3)
    peer = Peer(port)
    await asyncio.sleep(1)
    peer.say_hello()

    await asyncio.sleep(99)
    assert port.refused == [(23, "a:1", "there was no TLS handshake within 3 s")]


@pytest.mark.parametrize(
    ("hosts", "age_s", "dropped"), [("abbc", 0.9, "b:2"), ("abbb", 0.9, "b:3"), ("abbc", 1, "b:1"), ("abbc", 5, "a:0")]
)
@in_client_time
async def test_at_the_limit_a_late_peer_goes_first_and_otherwise_one_of_the_busiest_host(
    new_port, hosts, age_s, dropped
):
    port = new_port(max_handshakes=3, timeout_s=600)
    for number, host in enumerate(hosts):
        await asyncio.sleep(age_s * (number == 3))
        Peer(port, host, number)

    assert port.refused == [(age_s, dropped, "more than 3 TLS handshakes are in progress")]


@pytest.mark.parametrize(("waited_s", "order"), [(4.9, [0, 3, 1, 2]), (5, [2, 3, 1, 0])])
@in_client_time
async def test_hosts_take_turns_to_begin_and_a_long_queue_is_served_from_its_end(new_port, waited_s, order):
    steps, begun = [], []
    port = new_port(schedule=steps.append, max_handshakes=4, max_pending=4)
    for number, host in enumerate("aaab"):
        peer = Peer(port, host, number)
        peer.write = lambda _, number=number: begun.append(number)
        peer.say_hello()

    await asyncio.sleep(waited_s)
    (begin,) = steps
    begin()
    assert (begun, port.refused, len(steps)) == (order, [], 1)


@in_client_time
async def test_handshakes_that_wait_have_a_limit_of_their_own(new_port):
    port = new_port(schedule=lambda _: None, max_handshakes=1, max_pending=3)
    for number, host in enumerate("abbc"):
        Peer(port, host, number).say_hello()

    assert port.refused == [(0, "b:2", "more than 3 TLS handshakes are in progress")]
