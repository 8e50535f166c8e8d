"""Unknown peers, stray traffic and floods on ``internal.listen`` use few resources and few log lines."""

import asyncio
import contextlib
import dataclasses
import logging
import socket
import struct
from collections.abc import AsyncIterator
from random import Random
from typing import Any

import pytest
from support.consensus.hellos import PREFIX_BYTES, SECRET, identity
from support.consensus.raft_samples import answer
from support.consensus.raw_peers import RawDialer
from support.consensus.transports import QUICK, Node, acquaint, are_linked
from support.nodes.leftovers import Belongings
from support.waiting import PATIENCE_S, until

from walrusmq.consensus.transport.errors import HelloRefused, IdTaken, StaleIncarnation, TooManyJoining
from walrusmq.consensus.transport.framing import FIRST_BUFFER_BYTES, request_frame
from walrusmq.consensus.transport.hello import HelloIdentity
from walrusmq.consensus.transport.limits import TransportLimits, TransportTimes
from walrusmq.consensus.transport.raft_messages import to_wire
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.internal import INTERNAL_API_BY_KEY, Purpose
from walrusmq.protocol.messages.internal.close_segments import CloseSegmentsRequest, Question
from walrusmq.protocol.messages.internal.forward_propose import ForwardProposeRequest, ForwardProposeResponse
from walrusmq.protocol.messages.internal.hello import HelloError, HelloRequest, HelloResponse
from walrusmq.protocol.messages.internal.hello_proof import HelloProofResponse
from walrusmq.protocol.messages.internal.hold_segment import HoldSegmentRequest
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest
from walrusmq.protocol.messages.internal.node_heartbeat import NodeHeartbeatRequest, NodeHeartbeatResponse
from walrusmq.protocol.messages.internal.offer_segment import OfferSegmentRequest
from walrusmq.protocol.messages.internal.ping import PingRequest
from walrusmq.protocol.messages.internal.probe_node import ProbeNodeRequest
from walrusmq.protocol.messages.internal.read_copy import ReadCopyRequest
from walrusmq.protocol.messages.internal.read_segment import ReadSegmentRequest, ReadSegmentResponse
from walrusmq.protocol.messages.internal.stream_batches import Chunk, StreamBatchesRequest
from walrusmq.protocol.schema import schema_of

NEWCOMER = HelloIdentity(None, -1, bytes(16))
QUICK_VALUES = dataclasses.asdict(QUICK)
SHORT_HELLO = dataclasses.replace(QUICK, handshake_ms=500)
FUZZED_CONNECTIONS = 150
FORWARD_PROPOSE_KEY = 10_005
API_VERSIONS_FRAME = struct.pack(">hhih", 18, 0, 1, -1)


@contextlib.asynccontextmanager
async def node(**options: Any) -> AsyncIterator[Node]:
    """Run node 2, and check on exit that it still serves requests."""
    living = await Node(2, **options).start()
    try:
        yield living
        async with RawDialer.to(living.address) as raw:
            await raw.greet(identity(99), secret=options.get("secret"))
            raw.request(5, PingRequest())
            assert (await raw.frame())[:PREFIX_BYTES] == struct.pack(">i", 5)
    finally:
        await living.stop()


def lines(caplog: pytest.LogCaptureFixture) -> list[str]:
    """What nodes have logged."""
    return [record.getMessage() for record in caplog.records if record.name.startswith("walrusmq")]


def framed(body: bytes) -> bytes:
    return struct.pack(">i", len(body)) + body


A_HELLO = codec(HelloRequest, 0).encode(HelloRequest())
STRAYS = {
    "HTTP": (b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", "an HTTP request; this port is for WalrusMQ's own nodes"),
    "TLS": (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", "this looks like a TLS handshake"),
    "a Kafka client": (framed(API_VERSIONS_FRAME), "API 18 is for clients, which must connect"),
    "a Kafka producer": (framed(struct.pack(">hhih", 0, 9, 1, -1) + bytes(40)), "API 0 is for clients"),
    "a request without a hello": (request_frame(10_002, 0, 1, b"\0"), "API 10002 where a hello was expected"),
    "a huge frame": (struct.pack(">i", 0x7FFFFFFF), "a frame of 2147483647 bytes is announced, at most 4096 are"),
    "zeroes": (bytes(100), "a frame of 0 bytes is announced"),
    "a cut hello": (request_frame(10_000, 0, 1, b"\0\0"), "HelloRequest v0"),
    "a hello with a tail": (request_frame(10_000, 0, 1, A_HELLO + b"!"), "1 bytes follow a HelloRequest"),
    "a hello of tomorrow": (request_frame(10_000, 1, 1, b""), "version 1 of the hello isn't known"),
}  # fmt: skip


@pytest.mark.parametrize("secret", [None, SECRET])
@pytest.mark.parametrize("who", STRAYS)
async def test_stray_connections_are_closed_with_one_log_line_and_no_response(
    who: str, secret: str | None, caplog: Any
) -> None:
    data, words = STRAYS[who]

    async def story() -> None:
        async with node(secret=secret) as living:
            async with RawDialer.to(living.address) as raw:
                raw.send(data)
                assert await raw.is_closed()
            assert living.transport.counters.connections_refused == {"bad_hello": 1}

    with caplog.at_level(logging.INFO):
        await story()
    assert [words in line for line in lines(caplog)] == [True]


async def test_a_flood_of_stray_connections_does_not_flood_the_log(caplog: pytest.LogCaptureFixture) -> None:
    async with node() as living:
        for _ in range(100):
            async with RawDialer.to(living.address) as raw:
                raw.send(b"GET / HTTP/1.1\r\n\r\n")
                assert await raw.is_closed()
        assert living.transport.counters.connections_refused["bad_hello"] == 100
    assert len(lines(caplog)) < 10


async def test_a_replayed_hello_is_refused() -> None:
    async with node(secret=SECRET) as living:
        async with RawDialer.to(living.address) as raw:
            await raw.greet(secret=SECRET)
            recorded = list(raw.sent)
        await until(lambda: not living.transport._acceptor.connections)
        async with RawDialer.to(living.address) as thief:
            thief.send(recorded[0])
            first = await thief.frame()
            assert codec(HelloResponse, 0).decode(first, 5)[0].needs_proof
            thief.send(recorded[1])
            answered, _ = codec(HelloProofResponse, 0).decode(await thief.frame(), 5)
            assert (answered.error_code, answered.proof) == (HelloError.WRONG_SECRET, b"")
            assert await thief.is_closed()
        assert living.transport.counters.connections_refused == {"wrong_secret": 1}


@pytest.mark.parametrize("start", [b"", b"\0\0", b"\0\0\0\x40\x27\x10"])
async def test_an_unfinished_hello_times_out(start: bytes) -> None:
    async with node(times=SHORT_HELLO) as living, RawDialer.to(living.address) as slow:
        slow.send(start)
        assert await slow.is_closed()
        assert living.transport.counters.connections_refused == {"slow_hello": 1}


async def test_a_trickled_hello_times_out_without_growing_the_buffer(virtual_time) -> None:
    async with node(times=SHORT_HELLO) as living, RawDialer.to(living.address) as slow:
        slow.send(struct.pack(">i", 4000))
        began = asyncio.get_running_loop().time()
        with contextlib.suppress(ConnectionError):
            while living.transport.counters.connections_refused.total() == 0:
                slow.send(b"\0")
                await asyncio.sleep(0.01)
                held = [each._reader.buffer_bytes for each in living.transport._acceptor.connections]
                assert held in ([], [FIRST_BUFFER_BYTES])
                assert asyncio.get_running_loop().time() - began < PATIENCE_S


async def test_idle_unauthenticated_connections_do_not_lock_nodes_out() -> None:
    limits = TransportLimits(unproven_connections=10)

    patient = TransportTimes(handshake_ms=60_000)
    async with node(limits=limits, times=patient) as living, contextlib.AsyncExitStack() as stack:
        crowd = [await stack.enter_async_context(RawDialer.to(living.address)) for _ in range(30)]
        assert all([await raw.is_closed() for raw in crowd[:20]])
        assert living.transport.counters.connections_refused == {"unproven_connections": 20}
        one = await Node(1).start()
        one.meet({2: living.address})
        await until(lambda: one.transport.is_up(2))
        await one.stop()


async def test_a_burst_of_unauthenticated_connections_does_not_lock_nodes_out() -> None:
    limits = TransportLimits(connections=20, unproven_connections=10)

    patient = TransportTimes(handshake_ms=60_000)
    async with node(limits=limits, times=patient) as living:
        # the loop doesn't run in between, so it accepts them all in one iteration
        crowd = [socket.create_connection(living.address) for _ in range(50)]
        refused = living.transport.counters.connections_refused
        await until(lambda: refused.total() == 40)
        assert refused == {"unproven_connections": 40}
        await until(lambda: len(living.transport._acceptor.connections) == 10)
        one = await Node(1).start()
        one.meet({2: living.address})
        await until(lambda: one.transport.is_up(2))
        await one.stop()
        for stranger in crowd:
            stranger.close()


async def test_the_connection_limit_is_enforced() -> None:
    limits = TransportLimits(connections=5)

    living = await Node(2, limits=limits).start()
    async with contextlib.AsyncExitStack() as stack:
        for number in range(5):
            raw = await stack.enter_async_context(RawDialer.to(living.address))
            await raw.greet(identity(10 + number))
        late = await stack.enter_async_context(RawDialer.to(living.address))
        assert await late.is_closed()
        assert living.transport.counters.connections_refused == {"connections": 1}
    await living.stop()


async def test_a_node_has_one_connection_for_each_purpose() -> None:
    async with node() as living, contextlib.AsyncExitStack() as stack:
        first, second, bulk = [await stack.enter_async_context(RawDialer.to(living.address)) for _ in range(3)]
        await first.greet()
        await bulk.greet(purpose=Purpose.BULK)
        await second.greet()
        assert await first.is_closed()
        assert living.transport.counters.connections_refused == {}
        for raw in (second, bulk):
            raw.request(1, PingRequest())
            assert await raw.frame()
        assert len(living.transport._acceptor.connections) == 2


async def test_a_new_incarnation_closes_all_connections_of_the_old_one() -> None:
    later = identity(1, incarnation=8, start_id=b"its later start.")

    async with node() as living, contextlib.AsyncExitStack() as stack:
        control, bulk, newcomer = [await stack.enter_async_context(RawDialer.to(living.address)) for _ in range(3)]
        await control.greet(identity(1, incarnation=7))
        await bulk.greet(identity(1, incarnation=7), purpose=Purpose.BULK)
        await newcomer.greet(later)
        assert await control.is_closed()
        assert await bulk.is_closed()
        assert living.transport.counters.connections_refused == {}


@pytest.mark.parametrize("iterations", range(8))
async def test_a_stop_at_any_moment_of_an_accept_leaves_nothing_behind(iterations: int) -> None:
    before = Belongings.now()
    living = await Node(2).start()
    with socket.create_connection(living.address) as client:
        for _ in range(iterations):
            await asyncio.sleep(0)
        await living.stop()
        assert living.transport.counters.connections_accepted == 0
        client.settimeout(PATIENCE_S)
        with contextlib.suppress(ConnectionResetError):
            assert client.recv(1) == b""
    assert Belongings.now() == before


async def test_concurrent_joins_are_limited() -> None:
    async with node(limits=TransportLimits(join_connections=2)) as living, contextlib.AsyncExitStack() as stack:
        raws = [await stack.enter_async_context(RawDialer.to(living.address)) for _ in range(3)]
        for raw in raws[:2]:
            await raw.greet(NEWCOMER, purpose=Purpose.JOIN)
        with pytest.raises(TooManyJoining, match="too many nodes are joining"):
            await raws[2].greet(NEWCOMER, purpose=Purpose.JOIN)
        raws[0].send(bytes(8))
        assert await raws[0].is_closed()
        async with RawDialer.to(living.address) as next_one:
            await next_one.greet(NEWCOMER, purpose=Purpose.JOIN)


SERVED: dict[Purpose, list[Any]] = {
    Purpose.CONTROL: [
        NodeHeartbeatRequest(),
        ForwardProposeRequest(),
        JoinClusterRequest(),
        to_wire([]),
        ProbeNodeRequest(),
    ],
    Purpose.BULK: [to_wire([]), ReadCopyRequest(), HoldSegmentRequest()],
    Purpose.REPLICATION: [OfferSegmentRequest()],
    Purpose.JOIN: [JoinClusterRequest()],
    Purpose.STREAM: [StreamBatchesRequest(), CloseSegmentsRequest()],
}
EVERY_REQUEST = {type(request): request for requests in SERVED.values() for request in requests}.values()


@pytest.mark.parametrize("purpose", list(Purpose))
async def test_a_connection_only_serves_requests_for_its_purpose(purpose: Purpose) -> None:
    served = {type(request) for request in SERVED[purpose]}
    async with node() as living:
        living.answer = lambda request, peer: INTERNAL_API_BY_KEY[schema_of(type(request)).api_key or 0].response()
        for request in EVERY_REQUEST:
            async with RawDialer.to(living.address) as raw:
                await raw.greet(NEWCOMER if purpose is Purpose.JOIN else None, purpose=purpose)
                raw.request(1, request)
                assert await raw.is_closed() == (type(request) not in served), request


@pytest.mark.parametrize(
    "sent",
    [
        StreamBatchesRequest(chunks=[Chunk(batches=b"batches")]),
        CloseSegmentsRequest(questions=[Question(producers=b"producers")]),
    ],
    ids=lambda sent: type(sent).__name__,
)
async def test_a_cut_or_overlong_frame_closes_a_stream_connection(sent: Any, caplog: pytest.LogCaptureFixture) -> None:
    key, body = schema_of(type(sent)).api_key, codec(type(sent), 0).encode(sent)
    frames = [request_frame(key, 0, 1, each) for each in (*(body[:end] for end in range(len(body))), body + b"\0")]
    async with node() as living:
        for frame in (*frames, struct.pack(">I", TransportLimits().frame_bytes(Purpose.STREAM) + 1)):
            async with RawDialer.to(living.address) as raw:
                await raw.greet(purpose=Purpose.STREAM)
                raw.send(frame)
                assert await raw.is_closed(), frame
        assert living.requests == []
    assert not any(record.exc_info for record in caplog.records)


AFTER_HELLO = {
    "a client's API": (framed(API_VERSIONS_FRAME), "API 18 is for clients"),
    "a client's request": (request_frame(3, 12, 1, codec(ApiVersionsRequest, 0).encode(ApiVersionsRequest())), "API 3"),
    "an API of tomorrow": (request_frame(10_999, 0, 1, b""), "API 10999 isn't served"),
    "a version of tomorrow": (request_frame(10_004, 1, 1, b""), "NodeHeartbeat v1, but the hello negotiated v0"),
    "a second hello": (request_frame(10_000, 0, 1, b""), "API 10000 isn't served"),
    "a cut request": (request_frame(10_004, 0, 1, b"\0"), "NodeHeartbeatRequest v0"),
    "a request with a tail": (request_frame(10_002, 0, 1, b"\0\0"), "1 bytes follow a Ping request"),
    "HTTP": (b"POST / HTTP/1.1\r\n\r\n", "a frame of 1347375956 bytes is announced"),
}


@pytest.mark.parametrize("what", AFTER_HELLO)
async def test_an_invalid_frame_after_the_hello_closes_the_connection(
    what: str, caplog: pytest.LogCaptureFixture
) -> None:
    data, words = AFTER_HELLO[what]

    async with node() as living:
        async with RawDialer.to(living.address) as raw:
            await raw.greet()
            raw.send(data)
            assert await raw.is_closed()
        assert living.transport.counters.connections_refused == {"bad_request": 1}
    assert [words in line for line in lines(caplog)] == [True]


async def test_a_flood_of_requests_does_not_delay_raft_messages() -> None:
    requests = 500

    async with node(limits=TransportLimits(requests_in_work=10)) as living:
        gate = asyncio.Event()

        async def slow(request: Any, peer: Any) -> Any:
            await gate.wait()
            return NodeHeartbeatResponse() if isinstance(request, NodeHeartbeatRequest) else ForwardProposeResponse()

        living.answer = slow
        async with RawDialer.to(living.address) as raw:
            await raw.greet()
            for number in range(requests):
                raw.request(number, ForwardProposeRequest(command=b"x"))
            raw.request(requests, to_wire([answer(1, 2, 7)]))
            raw.request(requests + 1, NodeHeartbeatRequest())
            await until(lambda: len(living.messages) == 1)
            refused = [codec(ForwardProposeResponse, 0).decode(await raw.frame(), 5)[0] for _ in range(10, requests)]
            assert {each.error_code for each in refused} == {ErrorCode.THROTTLING_QUOTA_EXCEEDED}
            await until(lambda: len(living.requests) == 11)
            assert isinstance(living.requests[-1][0], NodeHeartbeatRequest)
            gate.set()
            assert all([await raw.frame() for _ in range(12)])


async def test_a_flooding_bulk_connection_gets_backpressure_and_is_served_later(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(INTERNAL_API_BY_KEY[FORWARD_PROPOSE_KEY], "purposes", frozenset({Purpose.BULK}))
    requests = 2_000

    async with node(limits=TransportLimits(requests_in_work=10)) as living:
        gate = asyncio.Event()

        async def slow(request: Any, peer: Any) -> ForwardProposeResponse:
            await gate.wait()
            return ForwardProposeResponse(index=1)

        living.answer = slow
        async with RawDialer.to(living.address) as raw:
            await raw.greet(purpose=Purpose.BULK)
            for number in range(requests):
                raw.request(number, ForwardProposeRequest(command=b"x"))
            await until(lambda: len(living.requests) == 10)
            (connection,) = living.transport._acceptor.connections
            await until(lambda: not connection._transport.is_reading())
            assert len(living.requests) == 10
            gate.set()
            frames = [await raw.frame() for _ in range(requests)]
            assert {struct.unpack_from(">i", frame)[0] for frame in frames} == set(range(requests))
            assert all(codec(ForwardProposeResponse, 0).decode(frame, 5)[0].index == 1 for frame in frames)


async def test_a_node_that_does_not_read_its_responses_gets_backpressure() -> None:
    async with node() as living:
        living.answer = lambda request, peer: ReadSegmentResponse(records=bytes(30_000))
        async with RawDialer.to(living.address) as raw:
            await raw.greet(purpose=Purpose.BULK)
            wanted = ReadSegmentRequest(topic_id=bytes(16), partition=0, segment_id=1, offset=0, max_bytes=30_000)
            for number in range(5_000):
                raw.request(number, wanted)
            (connection,) = living.transport._acceptor.connections

            def is_stalled() -> bool:
                return connection._is_write_paused and not connection._transport.is_reading() and not connection._tasks

            await until(is_stalled)
            assert len(living.requests) < 1_000
            assert connection.unsent_bytes < 300 * 30_000


async def test_a_silent_peer_is_disconnected() -> None:
    times = TransportTimes(**(QUICK_VALUES | {"accepted_idle_ms": 150}))
    async with node(times=times) as living, RawDialer.to(living.address) as raw:
        await raw.greet()
        assert await raw.is_closed()
        assert living.transport.counters.connections_refused == {"silent": 1}


@pytest.mark.parametrize("secret", [None, SECRET])
@pytest.mark.traceback
async def test_corrupted_traffic_never_takes_a_node_down(secret: str | None) -> None:
    random = Random(20)

    async def session(raw: RawDialer) -> None:
        """Send what a real node would. Any frame may be corrupted in transit."""
        await raw.greet(identity(random.randrange(10, 90)), secret=secret)
        for number, request in enumerate([*EVERY_REQUEST, to_wire([answer(1, 2, 0)]), PingRequest()]):
            raw.request(number, request)
        async with asyncio.timeout(0.02):
            await raw.frame()

    async def story() -> None:
        times = TransportTimes(**(QUICK_VALUES | {"handshake_ms": 50}))
        async with node(secret=secret, times=times) as living:
            other = await Node(1, secret=secret).start()
            acquaint(living, other)
            await until(lambda: are_linked(living, other))
            for _ in range(FUZZED_CONNECTIONS):
                async with RawDialer.to(living.address) as raw:
                    send = raw.send
                    raw.send = lambda data, send=send: send(damaged(random, data))  # type: ignore[method-assign, misc]
                    with contextlib.suppress(HelloRefused, ValueError, TimeoutError, ConnectionError):
                        await session(raw)
            assert are_linked(living, other)
            assert living.events == [("up", 1)]
            await until(lambda: len(living.transport._acceptor.connections) <= 4)
            await other.stop()

    await story()


def damaged(random: Random, data: bytes) -> bytes:
    """The bytes, randomly left intact, truncated or corrupted."""
    changed = bytearray(data)
    match random.randrange(8):
        case 0:
            changed[random.randrange(len(changed))] ^= 1 << random.randrange(8)
        case 1:
            del changed[random.randrange(len(changed)) :]
        case 2:
            place = random.randrange(len(changed))
            changed[place : place + 4] = random.choice((b"\xff" * 4, b"\x7f\xff\xff\xff", bytes(4)))
        case 3:
            changed[:] = random.randbytes(random.randrange(1, 200))
    return bytes(changed)


@pytest.mark.parametrize(
    ("old", "new", "while_heard", "after_silence"),
    [
        (7, 8, None, None),
        (7, 7, IdTaken, None),
        (7, 0, IdTaken, None),
        (0, 8, IdTaken, None),
        (7, 6, StaleIncarnation, StaleIncarnation),
    ],
)
async def test_another_process_gets_a_nodes_id_if_it_is_newer_or_the_first_has_gone_silent(
    virtual_time, old: int, new: int, while_heard: type | None, after_silence: type | None
) -> None:
    async def refusal() -> type | None:
        async with RawDialer.to(living.address) as second:
            try:
                await second.greet(identity(1, incarnation=new, start_id=b"its later start."), purpose=Purpose.BULK)
            except HelloRefused as error:
                return type(error)
        return None

    async with node(times=dataclasses.replace(QUICK, idle_ping_ms=40)) as living, RawDialer.to(living.address) as first:
        await first.greet(identity(1, incarnation=old))
        await asyncio.sleep(QUICK.id_taken_ms / 1000)
        first.request(1, PingRequest())
        await first.frame()

        await asyncio.sleep(0.9 * QUICK.id_taken_ms / 1000)
        assert await refusal() == while_heard

        await asyncio.sleep(0.2 * QUICK.id_taken_ms / 1000)
        assert await refusal() == after_silence
        assert after_silence or await first.is_closed()


async def test_urgent_requests_have_a_limit_of_their_own_and_end_with_their_connection(virtual_time) -> None:
    cancelled = []

    async def never(request: Any, peer: Any) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.append(type(request))

    async with node(limits=TransportLimits(urgent_requests=2, requests_in_work=1)) as living:
        living.answer = never
        async with RawDialer.to(living.address) as raw:
            await raw.greet()
            for number, request in enumerate([*[NodeHeartbeatRequest()] * 3, ForwardProposeRequest(command=b"x")]):
                raw.request(number, request)

            frame = await raw.frame()
            assert frame[:PREFIX_BYTES] == struct.pack(">i", 2)
            assert codec(NodeHeartbeatResponse, 0).decode(frame, 5)[0].error_code == ErrorCode.THROTTLING_QUOTA_EXCEEDED

        await until(lambda: len(cancelled) == 3)
        assert cancelled.count(NodeHeartbeatRequest) == 2


async def test_a_stop_returns_only_once_the_cancelled_requests_have_cleaned_up(virtual_time) -> None:
    cleaned = []

    async def slow_to_end(request: Any, peer: Any) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(1)
            cleaned.append(request)

    living = await Node(2).start()
    living.answer = slow_to_end
    async with RawDialer.to(living.address) as raw:
        await raw.greet()
        raw.request(1, NodeHeartbeatRequest())
        await until(lambda: living.requests)

        await living.stop()
        assert len(cleaned) == 1
