"""One connection, with the test as its broker and its kernel: timeouts, pauses, logins, and what its errors say."""

import asyncio
import errno
import socket
import ssl
from collections import deque

import pytest
from support.clients.offline import block, elapsed_s, in_client_time
from support.external.broker_script import HOST, BrokerScript

from walrusmq import __version__
from walrusmq.client import ConnectError
from walrusmq.client.login import Login
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.network.connection import Connection
from walrusmq.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse, FinalizedFeatureKey
from walrusmq.protocol.messages.fetch import FetchRequest
from walrusmq.protocol.messages.join_group import JoinGroupRequest
from walrusmq.protocol.messages.list_groups import ListGroupsRequest, ListGroupsResponse
from walrusmq.protocol.messages.metadata import MetadataResponse
from walrusmq.protocol.messages.produce import ProduceRequest
from walrusmq.protocol.messages.sasl_authenticate import SaslAuthenticateResponse
from walrusmq.protocol.messages.sasl_handshake import SaslHandshakeRequest, SaslHandshakeResponse
from walrusmq.runtime.system import system

ADDRESS = f"{HOST}:1"
ADA = Login("PLAIN", "ada", "oysters")
LIST_GROUPS = 16
STUCK = "no answer to ListGroups in time: the broker is stuck, or the network is down"
SILENT = f"{ADDRESS} has been silent for 3 s, and owes an answer to ListGroups"


class Peer(BrokerScript, asyncio.Transport):
    """A transport, and the broker behind it. It answers the APIs in ``prompt`` at once, and others on `respond`."""

    def __init__(self, monkeypatch):
        super().__init__(port=1)
        self.answers |= dict.fromkeys(["Fetch", "JoinGroup", "Produce"])
        self.answer("ListGroups", ListGroupsResponse())
        self.answer("Metadata", MetadataResponse())
        self.answer("SaslHandshake", SaslHandshakeResponse(mechanisms=["PLAIN"]))
        self.answer("SaslAuthenticate", SaslAuthenticateResponse())
        self.prompt = {"ApiVersions", "SaslHandshake", "SaslAuthenticate"}
        self.unanswered = deque()

        self.dial_error = None
        self.tls = None
        self.ends = []
        self.buffered_bytes = self.in_kernel_bytes = self.retransmissions = 0

        monkeypatch.setattr("walrusmq.client.network.connection.dial", self._dial)
        monkeypatch.setattr(system, "unacknowledged_bytes", lambda _: self.in_kernel_bytes)
        monkeypatch.setattr(system, "retransmissions", lambda _: self.retransmissions)

    async def open(self, host=HOST, **options):
        return await Connection.open(host, 1, client_id="me", timeout_s=4, ssl_context=self.tls, **options)

    async def refusal(self, **options):
        with pytest.raises(ConnectError) as raised:
            await self.open(**options)
        return raised.value

    def log(self):
        """The time and the API of each request after the first."""
        return [(each.at_s, each.api) for each in self.asked[1:]]

    def respond(self, response=None):
        asked = self.unanswered.popleft()
        if response is None and (response := self.answers[asked.api](asked.request)) is None:
            self.connection.connection_lost(None)
        else:
            self.deliver(response if isinstance(response, bytes) else asked.frame_of(response))

    def deliver(self, data):
        self.connection.get_buffer(-1)[: len(data)] = data
        self.connection.buffer_updated(len(data))

    async def _dial(self, connection, host, port, ssl_context, addresses):
        assert addresses == [HOST]
        if self.dial_error is not None:
            raise self.dial_error

        self.connection = connection
        connection.connection_made(self)

    def write(self, data):
        asked = self.receive(bytes(data[4:]), 1, elapsed_s())
        if asked.api != "Produce":
            self.unanswered.append(asked)
        if asked.api in self.prompt and len(self.unanswered) == 1:
            asyncio.get_running_loop().call_soon(self.respond)

    def get_extra_info(self, name, default=None):
        with socket.socket() as closed:
            return {"socket": closed, "sslcontext": self.tls}[name]

    def set_write_buffer_limits(self, high=None, low=None):
        self.limits = high, low

    def get_write_buffer_size(self):
        return self.buffered_bytes

    def is_closing(self):
        return bool(self.ends)

    def close(self):
        self.ends.append("close")

    def abort(self):
        self.ends.append("abort")


@pytest.fixture
def peer(monkeypatch):
    return Peer(monkeypatch)


def at(time_s, function, *arguments):
    asyncio.get_running_loop().call_later(time_s - elapsed_s(), function, *arguments)


def send_without_acks(connection, timeout_s=10, **options):
    return connection.send(ProduceRequest(acks=0), timeout_s, expects_response=False, **options)


async def outcome(answer):
    """When a request ends, and the reason of its error if it has one."""
    await asyncio.wait([answer])
    return elapsed_s(), answer.exception() and answer.exception().reason


def logged(caplog):
    return [record.getMessage() for record in caplog.records]


@in_client_time
async def test_a_connection_names_its_client_and_gives_each_response_to_its_request(peer):
    feature = FinalizedFeatureKey(name="share.version", min_version_level=1, max_version_level=2)
    offered = ApiVersion(api_key=LIST_GROUPS, min_version=1, max_version=4)
    peer.answer("ApiVersions", ApiVersionsResponse(api_keys=[offered], finalized_features=[feature]))
    connection = await peer.open()

    greeting = peer.asked[0].request
    assert (greeting.client_software_name, greeting.client_software_version) == ("walrusmq", __version__)
    assert connection.features == {"share.version": 2}
    assert [version for version in range(9) if connection.offers(LIST_GROUPS, version)] == [1, 2, 3, 4]
    assert not connection.offers(0, 0)
    assert peer.limits == (1, 0)

    answers = [connection.send(ListGroupsRequest(), 10, version=version) for version in (None, 2, 1)]
    answers[1].cancel()
    for code in (14, 15, 16):
        peer.respond(ListGroupsResponse(error_code=code))

    assert [answers[0].result().error_code, answers[2].result().error_code] == [14, 16]
    headers = [(each.header.correlation_id, each.version, each.header.client_id) for each in peer.asked]
    assert headers == [(1, 3, "me"), (2, 4, "me"), (3, 2, "me"), (4, 1, "me")]


@pytest.mark.parametrize(
    ("api_key", "offered", "requested", "expected"),
    [
        (0, (0, 99), None, 12),
        (0, (0, 3), None, 3),
        (0, (12, 99), None, 12),
        (0, (0, 99), 13, 13),
        (0, (0, 2), None, "only versions 0 to 2 of Produce; this client needs version 3 to 12 (Kafka 3.0)"),
        (0, (13, 14), None, "only versions 13 to 14 of Produce; this client needs version 3 to 12"),
        (0, (0, 8), 9, "only versions 0 to 8 of Produce; this client needs version 9"),
        (0, (5, 8), 4, "only versions 5 to 8 of Produce; this client needs version 4"),
        (20, (0, 5), None, "only versions 0 to 5 of DeleteTopics; this client needs version 6 (Kafka 3.0)"),
    ],
)
@in_client_time
async def test_the_version_is_the_latest_that_both_sides_have(peer, api_key, offered, requested, expected):
    api = ApiVersion(api_key=api_key, min_version=offered[0], max_version=offered[1])
    peer.answer("ApiVersions", ApiVersionsResponse(api_keys=[api]))
    connection = await peer.open()

    if isinstance(expected, int):
        assert connection.version(api_key, requested) == expected
        return

    with pytest.raises(ConnectError) as raised:
        connection.version(api_key, requested)
    assert (raised.value.message, raised.value.is_retriable) == (f"the broker offers {expected}", False)


def untrusted(code):
    error = ssl.SSLCertVerificationError(1, "certificate verify failed")
    error.verify_code, error.verify_message = code, "It is wrong."
    return error


def alert(reason):
    error = ssl.SSLError(1, f"[SSL: {reason}]")
    error.reason = reason
    return error


NEEDS_CERTIFICATE = "it may expect a client certificate, or reject this one (ssl_context.load_cert_chain)"
OTHER_SETTINGS = "check the settings, or leave ssl_context out"


@pytest.mark.parametrize(
    ("error", "has_tls", "reason", "end"),
    [
        (socket.gaierror(socket.EAI_NONAME, "unknown"), False, "name", "can't be resolved; check its spelling and DNS"),
        (OverflowError("port"), False, "name", "that isn't a valid host name and port"),
        (ValueError("host"), False, "name", "that isn't a valid host name and port"),
        (ConnectionRefusedError(), True, "refused", "nothing listens there: start the broker, or check the port"),
        (OSError(errno.EHOSTUNREACH, "No route to host"), True, "other", ":1: No route to host"),
        (OSError("several failures"), False, "other", ":1: several failures"),
        (ConnectionResetError(errno.ECONNRESET, "Reset"), False, "other", ":1: Reset"),
        (ConnectionResetError(), True, "tls", f"doesn't speak TLS, leave ssl_context out; or {NEEDS_CERTIFICATE}"),
        (ssl.SSLEOFError(), True, "tls", f"doesn't speak TLS, leave ssl_context out; or {NEEDS_CERTIFICATE}"),
        (alert("WRONG_VERSION_NUMBER"), True, "tls", "the port doesn't speak TLS: leave ssl_context out"),
        (alert("TLSV1_ALERT_PROTOCOL_VERSION"), True, "tls", f"(TLSV1_ALERT_PROTOCOL_VERSION): {OTHER_SETTINGS}"),
        (alert("TLSV1_ALERT_UNKNOWN_CA"), True, "tls", f"CA): {NEEDS_CERTIFICATE}"),
        (alert("TLSV13_ALERT_CERTIFICATE_REQUIRED"), True, "tls", f"REQUIRED): {NEEDS_CERTIFICATE}"),
        (alert("SSLV3_ALERT_HANDSHAKE_FAILURE"), True, "tls", f"{NEEDS_CERTIFICATE}; or {OTHER_SETTINGS}"),
        (untrusted(18), True, "tls", "isn't trusted: It is wrong; load its CA into ssl_context"),
        (untrusted(62), True, "tls", "a name that the certificate has, or add this name to it"),
        (untrusted(10), True, "tls", "renew it, or check this machine's clock"),
        (untrusted(26), True, "tls", "must allow serverAuth"),
    ],
)
@in_client_time
async def test_each_failure_to_connect_has_its_reason_and_its_advice(peer, error, has_tls, reason, end):
    peer.dial_error = error
    peer.tls = object() if has_tls else None
    refusal = await peer.refusal()

    assert (refusal.reason, refusal.address, refusal.is_retriable) == (reason, ADDRESS, True)
    assert str(refusal).endswith(end)


@pytest.mark.parametrize(
    ("greeting", "has_tls", "reason", "start"),
    [
        (None, False, "tls", "closed the connection at once: it may expect TLS"),
        (None, True, "tls", "closed the connection after the TLS handshake: it may expect a client certificate"),
        (b"\x15\x03\x03\x00\x02\x02\x46", False, "tls", "the port speaks TLS: pass ssl_context"),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", False, "not kafka", "the server is an HTTP server; check the port"),
        (b"\0\0\0\6\0\0\0\1\0\x23", False, "version", "the broker is older than Kafka 3.0"),
        (b"\0\0\0\6\0\0\0\7\0\x23", False, "not kafka", "the server is not a Kafka broker: "),
        (b"\0\0\0\7\0\0\0\1\0\0\x23", False, "not kafka", "the server is not a Kafka broker: "),
    ],
)
@in_client_time
async def test_a_server_that_is_no_fitting_broker_is_named_and_left(peer, greeting, has_tls, reason, start):
    peer.answer("ApiVersions", greeting)
    peer.tls = object() if has_tls else None
    refusal = await peer.refusal()

    assert (refusal.reason, refusal.message[: len(start)]) == (reason, start)
    assert peer.ends == ["abort"]


@pytest.mark.parametrize("unanswered", ["ApiVersions", "SaslHandshake", "SaslAuthenticate"])
@in_client_time
async def test_a_server_that_stops_answering_is_left_after_the_timeout(peer, unanswered):
    peer.prompt.remove(unanswered)
    refusal = await peer.refusal(login=ADA)
    assert (refusal.reason, elapsed_s(), len(peer.ends)) == ("timeout", 4, 1)


@pytest.mark.parametrize(
    ("offered", "response", "message"),
    [
        (None, None, "this port doesn't accept logins: check the port, or leave the sasl_ arguments out"),
        ([], None, "this port doesn't accept logins: check the port, or leave the sasl_ arguments out"),
        (["A", "B"], None, "the broker doesn't offer PLAIN: set sasl_mechanism to A or B"),
        (["PLAIN"], "Wrong", "Wrong; check sasl_plain_username and sasl_plain_password"),
        (["PLAIN"], None, "the broker refused the login; check sasl_plain_username and sasl_plain_password"),
    ],
)
@in_client_time
async def test_a_refused_login_says_why_and_closes_its_connection(peer, offered, response, message):
    peer.answer("SaslHandshake", SaslHandshakeResponse(mechanisms=offered))
    peer.answer("SaslAuthenticate", SaslAuthenticateResponse(error_code=58, error_message=response))
    if offered is None:
        del peer.answers["SaslHandshake"]

    refusal = await peer.refusal(login=ADA)
    assert (refusal.reason, refusal.message, refusal.is_retriable, peer.ends) == ("login", message, False, ["close"])


@pytest.mark.parametrize(
    ("lookup_s", "blocked_s", "is_logged"), [(2.9, 0, False), (3.1, 0, True), (4, 3.5, False), (4, 1, True)]
)
@in_client_time
async def test_a_slow_lookup_is_logged_and_leaves_the_whole_timeout(
    peer, monkeypatch, caplog, lookup_s, blocked_s, is_logged
):
    async def resolve(host, limit):
        await asyncio.sleep(lookup_s)
        return [HOST]

    monkeypatch.setattr("walrusmq.client.network.connection.resolve", resolve)
    client_clock().add(peer)
    at(0.01, block, blocked_s)
    await peer.open("slow.test")

    await asyncio.sleep(5)
    assert logged(caplog) == ["still waiting for DNS to resolve slow.test"] * is_logged


@pytest.mark.parametrize(
    ("timeout_s", "limit_s", "bytes_at_s", "end_s", "warnings"),
    [
        (10, 99, [], 10, 1),
        (0.2, 99, [], 0.2, 0),
        (10, 0.3, [], 0.3, 0),
        (3.25, 99, [], 3.25, 1),
        (2.75, 99, [], 2.75, 0),
        (10, 99, [2, 4], 14, 1),
        (10, 99, [4.25, 8.25], 18.25, 3),
        (10, 12.25, [2, 4], 12.25, 1),
    ],
)
@in_client_time
async def test_a_request_fails_after_a_silence_or_at_its_limit(
    peer, caplog, timeout_s, limit_s, bytes_at_s, end_s, warnings
):
    connection = await peer.open()
    silences = []
    connection.on_timeout = lambda *arguments: silences.append(arguments)
    await asyncio.sleep(50)

    answers = [
        connection.send(ListGroupsRequest(), 99),
        connection.send(ListGroupsRequest(), timeout_s, limit_s=limit_s),
    ]
    for time_s in bytes_at_s:
        at(50 + time_s, peer.deliver, b"\0")

    assert [await outcome(answer) for answer in answers] == [(50 + end_s, "timeout")] * 2
    assert silences == [(connection, pytest.approx(end_s - max(bytes_at_s, default=0)))]
    assert (connection.lost.message, peer.ends, logged(caplog)) == (STUCK, ["abort"], [SILENT] * warnings)
    with pytest.raises(ConnectError, match=STUCK):
        connection.send(ListGroupsRequest(), 1)


@in_client_time
async def test_a_later_request_does_not_restart_the_silence(peer):
    connection = await peer.open()
    patient = connection.send(ListGroupsRequest(), 10)
    at(6, connection.send, ListGroupsRequest(), 5)
    assert await outcome(patient) == (10, "timeout")


@in_client_time
async def test_requests_that_wait_by_design_are_neither_logged_nor_due(peer, caplog):
    connection = await peer.open()
    connection.send(JoinGroupRequest(), 10)
    connection.send(FetchRequest(), 20)
    due = connection.send(ListGroupsRequest(), 20)
    connection.pause_writing()
    unwritten = send_without_acks(connection, 20)

    assert connection.pending_answers() == [due, unwritten]
    assert (await outcome(due), logged(caplog)) == ((10, "timeout"), [])


@pytest.mark.parametrize("where", ["buffered_bytes", "in_kernel_bytes"])
@pytest.mark.parametrize(("sent_bytes", "end_s"), [(1023, 10), (1024, 14.5), (-5000, 10)])
@in_client_time
async def test_an_upload_that_advances_is_no_silence(peer, where, sent_bytes, end_s):
    connection = await peer.open()
    setattr(peer, where, 100_000)
    answer = connection.send(ListGroupsRequest(), 10)

    at(4.25, setattr, peer, where, 100_000 - sent_bytes)
    assert await outcome(answer) == (end_s, "timeout")


@pytest.mark.parametrize(("retransmissions", "from_s", "end_s"), [(4, 1, 10), (5, 1, 5), (5, 7.25, 7.5)])
@in_client_time
async def test_on_a_lost_path_a_request_gets_half_of_its_time(peer, retransmissions, from_s, end_s):
    connection = await peer.open()
    at(from_s, setattr, peer, "retransmissions", retransmissions)
    assert await outcome(connection.send(ListGroupsRequest(), 10)) == (end_s, "timeout")


@pytest.mark.parametrize(("waiting_bytes", "is_noticed"), [(100, True), (0, False)])
@in_client_time
async def test_without_acks_a_lost_path_is_noticed_while_bytes_wait(peer, caplog, waiting_bytes, is_noticed):
    connection = await peer.open()
    peer.in_kernel_bytes = waiting_bytes
    assert send_without_acks(connection).result() is None

    at(20.25, setattr, peer, "retransmissions", 5)
    await asyncio.sleep(20.4)
    assert connection.lost is None

    await asyncio.sleep(0.2)
    assert (connection.lost and connection.lost.reason) == ("timeout" if is_noticed else None)
    assert logged(caplog) == [f"{ADDRESS} can't be reached: the latest records with acks=0 may be lost"] * is_noticed


@pytest.mark.parametrize(("resume_s", "expected"), [(2, (2, None)), (11, (10, "timeout"))])
@in_client_time
async def test_without_acks_a_request_is_done_once_the_kernel_has_it(peer, resume_s, expected):
    connection = await peer.open()
    connection.pause_writing()
    answers = [send_without_acks(connection) for _ in range(3)]
    answers.pop(1).cancel()

    at(resume_s, connection.resume_writing)
    assert [await outcome(answer) for answer in answers] == [expected] * 2
    assert connection.lost is not None or send_without_acks(connection).done()


@pytest.mark.parametrize(
    ("event", "expected", "warnings"),
    [
        pytest.param(Peer.respond, (1, None), 0, id="a later answer"),
        pytest.param(lambda peer: None, (2, "timeout"), 0, id="silence"),
        pytest.param(lambda peer: peer.connection.connection_lost(None), (1, None), 1, id="a hang-up"),
        pytest.param(lambda peer: (peer.connection.close(), peer.connection.connection_lost(None)), (1, "lost"), 0),
    ],
)
@in_client_time
async def test_without_acks_over_tls_a_request_is_done_once_the_broker_reacts(peer, caplog, event, expected, warnings):
    peer.tls = object()
    connection = await peer.open()
    answer = send_without_acks(connection, limit_s=2)
    send_without_acks(connection).cancel()

    at(1, event, peer)
    assert await outcome(answer) == expected
    assert [api for _, api in peer.log()] == ["Produce", "Metadata"] * 2
    assert len(logged(caplog)) == warnings


@in_client_time
async def test_a_hang_up_is_not_logged_if_all_records_are_confirmed(peer, caplog):
    peer.tls = object()
    peer.prompt.add("Metadata")
    connection = await peer.open()
    await send_without_acks(connection)

    connection.connection_lost(OSError("reset"))
    assert (connection.lost.message, logged(caplog)) == ("the connection was lost: reset", [])


@pytest.mark.parametrize(
    ("pauses_ms", "until_s", "warnings"),
    [
        ([0, 0], 2, 0),
        ([1, 0], 2, 0),
        ([0, 1], 2.001, 0),
        ([2999, 0], 3.999, 0),
        ([3000, 500], 4, 1),
        ([3000, 2000], 4, 1),
        ([3000, 4000], 6, 1),
    ],
)
@in_client_time
async def test_a_pause_holds_new_requests_and_extends_the_pending_ones(peer, caplog, pauses_ms, until_s, warnings):
    connection = await peer.open()
    *_, pending = (connection.send(ListGroupsRequest(), 99, limit_s=limit_s) for limit_s in (99, 99, 2.5))
    for pause_ms in pauses_ms:
        await asyncio.sleep(1)
        peer.respond(ListGroupsResponse(throttle_time_ms=pause_ms))

    held = [connection.send(request, 99) for request in (ListGroupsRequest(), JoinGroupRequest(), FetchRequest())]
    if until_s > 2:
        held[1].cancel()

    first_s, second_s = (pause_ms / 1000 for pause_ms in pauses_ms)
    paused_s = until_s - 1 if first_s >= 1 else first_s + second_s
    assert await outcome(pending) == (pytest.approx(2.5 + paused_s), "timeout")

    sent = ["ListGroups", "Fetch"] if until_s > 2 else ["ListGroups", "JoinGroup", "Fetch"]
    assert peer.log()[3:] == [(until_s, api) for api in sent]
    assert logged(caplog) == [f"{ADDRESS} asks for a pause of 3 s: this client is over its quota"] * warnings


@in_client_time
async def test_a_pause_is_no_silence_and_lasts_at_most_ten_minutes(peer):
    connection = await peer.open()
    began = client_clock().monotonic()
    *_, pending = (connection.send(ListGroupsRequest(), 2) for _ in range(2))
    peer.respond(ListGroupsResponse(throttle_time_ms=5000))
    assert await outcome(pending) == (7, "timeout")

    peer.ends.clear()
    peer.unanswered.clear()
    connection = await peer.open()
    connection.send(ListGroupsRequest(), 2)
    peer.respond(ListGroupsResponse(throttle_time_ms=2**31 - 1))
    assert connection.throttled_until == began + 7 + 600


@pytest.mark.parametrize(
    ("why", "is_congested", "ends"),
    [(None, False, ["close"]), (None, True, ["abort"] * 2), (ConnectError("other", "", "bad"), False, ["abort"])],
)
@in_client_time
async def test_a_close_fails_every_request_and_is_graceful_if_it_can_be(peer, why, is_congested, ends):
    connection = await peer.open()
    answers = [connection.send(ListGroupsRequest(), 10) for _ in range(3)]
    if is_congested:
        connection.pause_writing()
        answers.append(send_without_acks(connection))

    peer.respond(ListGroupsResponse(throttle_time_ms=1000))
    answers.append(connection.send(ListGroupsRequest(), 10))
    answers[1].cancel()
    asked = len(peer.asked)

    connection.close(why)
    connection.close()
    await asyncio.sleep(20)

    assert {answer.exception() for answer in answers[2:]} == {connection.lost}
    assert str(connection.lost) == ("bad" if why else f"{ADDRESS}: the connection was closed")
    assert (peer.ends, len(peer.asked)) == (ends, asked)


@in_client_time
async def test_a_connection_is_unused_only_without_pending_or_recent_requests(peer):
    connection = await peer.open()
    began = client_clock().monotonic()
    assert [connection.is_unused_since(began + after_s) for after_s in (0, 1)] == [False, True]

    connection.probe(10)
    assert not connection.is_unused_since(began + 1)

    connection.pause_writing()
    send_without_acks(connection)
    peer.respond(MetadataResponse(throttle_time_ms=100))
    assert not connection.is_unused_since(began + 1)

    connection.resume_writing()
    assert connection.is_unused_since(began + 1)

    connection.probe(10)
    assert not connection.is_unused_since(began + 1)


@pytest.mark.parametrize(("request_type", "is_open"), [(ListGroupsRequest, False), (FetchRequest, True)])
@in_client_time
async def test_only_records_can_make_a_response_huge(peer, request_type, is_open):
    connection = await peer.open()
    connection.send(request_type(), 10)
    peer.deliver(((256 << 20) + 1).to_bytes(4))
    assert (connection.lost is None) == is_open


@in_client_time
async def test_a_response_that_nobody_has_asked_for_ends_the_connection(peer):
    connection = await peer.open()
    peer.deliver(b"\0\0\0\6\0\0\0\2\0\0")
    assert connection.lost.message == "the server is not a Kafka broker: an unexpected response; check the port"


LOGIN = ["SaslHandshake", "SaslAuthenticate"]


@pytest.mark.parametrize(
    ("lifetime_ms", "renewals_s"), [(0, []), (10_000, [8, 16, 24]), (10_001, [12, 24]), (1, [4, 8, 12, 16, 20, 24])]
)
@in_client_time
async def test_a_login_is_renewed_before_the_first_request_after_four_fifths_of_its_time(peer, lifetime_ms, renewals_s):
    peer.answer("SaslAuthenticate", SaslAuthenticateResponse(session_lifetime_ms=lifetime_ms))
    peer.prompt.add("ListGroups")
    connection = await peer.open(login=ADA)

    expected = [(0, api) for api in LOGIN]
    for time_s in range(4, 28, 4):
        await asyncio.sleep(4)
        await connection.send(ListGroupsRequest(), 10)
        expected += [(time_s, api) for api in [*LOGIN * (time_s in renewals_s), "ListGroups"]]

    assert peer.log() == expected
    assert {each.request.auth_bytes for each in peer.requests("SaslAuthenticate")} == {b"\0ada\0oysters"}


@pytest.mark.parametrize(("pause_s", "sent_s"), [(1, 10), (3, 11)])
@in_client_time
async def test_requests_wait_for_both_a_renewal_and_a_pause(peer, pause_s, sent_s):
    peer.answer("SaslAuthenticate", SaslAuthenticateResponse(session_lifetime_ms=10_000))
    connection = await peer.open(login=ADA)
    connection.send(ListGroupsRequest(), 30)

    await asyncio.sleep(8)
    connection.send(FetchRequest(), 10)
    await asyncio.sleep(0)
    peer.respond(ListGroupsResponse(throttle_time_ms=pause_s * 1000))
    at(10, peer.respond)

    await asyncio.sleep(4)
    assert peer.log()[3:] == [(8, "SaslHandshake"), (10, "SaslAuthenticate"), (sent_s, "Fetch")]


@pytest.mark.parametrize(
    ("response", "pending_s", "expected"),
    [
        (SaslAuthenticateResponse(error_code=58), None, (8, "login")),
        (None, None, (8, "lost")),
        ("silence", None, (12, "timeout")),
        ("silence", 20, (32, "timeout")),
    ],
)
@in_client_time
async def test_a_renewal_that_fails_ends_the_connection(peer, response, pending_s, expected):
    peer.answer("SaslAuthenticate", SaslAuthenticateResponse(session_lifetime_ms=10_000), response)
    connection = await peer.open(login=ADA)
    await asyncio.sleep(8)

    if response == "silence":
        peer.prompt.remove("SaslAuthenticate")
    if pending_s:  # the broker answers an earlier request first, which may take its whole time
        peer.prompt.clear()
        connection.send(SaslHandshakeRequest(), pending_s)
        at(27, peer.respond)

    assert await outcome(connection.send(FetchRequest(), 99)) == expected
    assert not peer.requests("Fetch")
