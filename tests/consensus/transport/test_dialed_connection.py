"""Batches on a stream connection: whatever happens, their sender hears of each request exactly once."""

import asyncio
from dataclasses import replace

import pytest
from support.consensus.hellos import identity
from support.consensus.raft_samples import answer as raft_answer
from support.consensus.raw_peers import Manner, RawAcceptor, RawDialer
from support.consensus.transports import QUICK, Node, cluster, stop_all
from support.waiting import until

from walrusmq.consensus.transport import accepted_connection
from walrusmq.consensus.transport.dialed_connection import FULL_PACKET_BYTES
from walrusmq.consensus.transport.errors import ConnectionLost, PeerUnreachable, RequestTooLarge, TooMuchOutstanding
from walrusmq.consensus.transport.framing import REQUEST_HEADER_BYTES, response_frame
from walrusmq.consensus.transport.limits import TransportLimits
from walrusmq.protocol.codec import codec
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.protocol.messages.internal.ping import PingRequest
from walrusmq.protocol.messages.internal.stream_batches import Chunk, StreamBatchesRequest, StreamBatchesResponse

PATIENT = replace(QUICK, control_silence_ms=600_000, replication_silence_ms=600_000, bulk_silence_ms=600_000)
PATIENT_EXCEPT_IN_DOUBT = replace(PATIENT, replication_silence_ms=1000, idle_ping_ms=40)
MAX_FRAME_BYTES = 2 * FULL_PACKET_BYTES


@pytest.fixture
async def streaming():
    """A leader's connection, and the follower at its other end."""
    nodes = leader, follower = await cluster(2, times=PATIENT)
    follower.answer = lambda request, peer: StreamBatchesResponse()
    await until(lambda: leader.transport.stream_to(2) is not None)
    yield leader.transport.stream_to(2), follower
    await stop_all(list(nodes))


def request_of(*batches: bytes) -> StreamBatchesRequest:
    chunks = [Chunk(topic_id=bytes(16), partition=0, segment_id=0, position=0, batches=each) for each in batches]
    return StreamBatchesRequest(applied_index=0, chunks=chunks)


async def test_batches_of_any_size_arrive_intact_and_each_request_gets_its_own_answer(streaming) -> None:
    connection, follower = streaming
    sent = [[bytes(range(251)) * count for count in counts] for counts in ([1], [4000, 1, 600], [30_000], [2, 3])]
    received, outcomes = [], []

    def answer(request, peer):
        received.append([bytes(chunk.batches) for chunk in request.chunks])
        return StreamBatchesResponse(refused=list(range(1, len(request.chunks))))

    follower.answer = answer
    for batches in sent:
        connection.stream(request_of(*batches), outcomes.append)
    assert not outcomes
    await until(lambda: len(outcomes) == len(sent))
    assert received == sent
    assert [outcome.refused for outcome in outcomes] == [[], [1, 2], [], [1]]


async def test_the_end_of_the_connection_fails_the_unanswered_requests_and_refuses_more(streaming) -> None:
    connection, _ = streaming
    outcomes = []
    for _ in range(2):
        connection.stream(request_of(b"x"), outcomes.append)
    connection.abort()
    with pytest.raises(PeerUnreachable):
        connection.stream(request_of(b"x"), outcomes.append)
    await connection.lost
    assert [type(outcome) for outcome in outcomes] == [ConnectionLost] * 2


async def test_a_malformed_answer_fails_its_own_request_too(streaming, monkeypatch: pytest.MonkeyPatch) -> None:
    connection, _ = streaming
    monkeypatch.setattr(accepted_connection, "response_frame", lambda number, body: response_frame(number, body + b"!"))
    outcomes = []
    for _ in range(2):
        connection.stream(request_of(b"x"), outcomes.append)
    await connection.lost
    assert [type(outcome) for outcome in outcomes] == [ConnectionLost] * 2
    assert connection.loss == "malformed"


@pytest.fixture
async def unanswered(virtual_time):
    """Node 1, and its stream connection to a peer that reads everything and answers nothing."""
    peer = RawAcceptor(Manner.GREETS)
    limits = TransportLimits(batches_frame_bytes=MAX_FRAME_BYTES, outstanding_requests=2)
    node = await Node(1, limits=limits, times=PATIENT_EXCEPT_IN_DOUBT).start()
    node.meet({2: await peer.start()})
    await until(lambda: not node.transport.peers_impaired)

    yield node, node.transport.stream_to(2)
    await node.stop()
    await peer.stop()


def of_size(make, frame_bytes: int):
    """The request that `make` builds from as many bytes as fill this frame."""
    request = make(bytes(frame_bytes))
    overhead = REQUEST_HEADER_BYTES + len(codec(type(request), 0).encode(request)) - frame_bytes
    return make(bytes(frame_bytes - overhead))


async def test_a_stream_takes_requests_up_to_the_frame_size_and_up_to_their_number(unanswered) -> None:
    _, connection = unanswered
    outcomes = []

    with pytest.raises(TooMuchOutstanding):
        connection.stream(of_size(request_of, MAX_FRAME_BYTES + 1), outcomes.append)
    with pytest.raises(RequestTooLarge):
        connection.call(of_size(lambda padding: PingRequest(padding=padding), MAX_FRAME_BYTES + 1))

    connection.stream(of_size(request_of, MAX_FRAME_BYTES), outcomes.append)
    connection.call(of_size(lambda padding: PingRequest(padding=padding), MAX_FRAME_BYTES)).cancel()
    with pytest.raises(TooMuchOutstanding):
        connection.stream(request_of(b"x"), outcomes.append)
    assert not outcomes


async def test_a_closing_connection_takes_nothing(unanswered) -> None:
    node, connection = unanswered

    connection.abort()

    assert (connection.send(raft_answer(1, 2, 0)), node.transport.stream_to(2)) == (False, None)
    assert node.transport.counters.raft_messages_dropped == {"not_connected": 1}
    with pytest.raises(PeerUnreachable):
        connection.call(PingRequest())


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_a_connection_that_passes_no_large_ping_is_closed(virtual_time, unanswered, is_cancelled) -> None:
    _, connection = unanswered
    began_s, written_bytes = virtual_time.elapsed_s, connection.written_bytes

    with pytest.raises(TimeoutError if is_cancelled else PeerUnreachable):
        async with asyncio.timeout(1 if is_cancelled else 60):
            await connection.check_large_packets()

    assert virtual_time.elapsed_s - began_s == pytest.approx(1 if is_cancelled else QUICK.handshake_ms / 1000, abs=0.01)
    assert connection.is_closing
    assert connection.written_bytes - written_bytes > FULL_PACKET_BYTES


@pytest.mark.parametrize(
    ("age_s", "purpose", "is_tested"),
    [(0.1, Purpose.STREAM, True), (0, Purpose.STREAM, False), (0.1, Purpose.BULK, False)],
)
async def test_a_peers_new_stream_puts_the_older_connections_to_it_in_doubt(unanswered, age_s, purpose, is_tested):
    node, connection = unanswered
    await asyncio.sleep(age_s)
    written_bytes = connection.written_bytes

    async with RawDialer.to(node.address) as raw:
        await raw.greet(identity(2), purpose=purpose)
    assert (connection.written_bytes - written_bytes > FULL_PACKET_BYTES) == is_tested

    await asyncio.sleep(0.9)
    assert not connection.is_closing

    await asyncio.sleep(0.7)
    assert (connection.is_closing, connection.loss == "silent") == (is_tested, is_tested)


async def test_a_response_that_is_still_arriving_counts_as_progress(virtual_time, unanswered) -> None:
    def arrive(data: bytes) -> None:
        connection.get_buffer(-1)[: len(data)] = data
        connection.buffer_updated(len(data))

    _, connection = unanswered
    arrive((1000).to_bytes(4))
    await asyncio.sleep(0.1)
    advanced_s = connection.advanced_s()

    await asyncio.sleep(0.1)
    assert connection.advanced_s() == advanced_s

    arrive(b"\0")
    await asyncio.sleep(0.1)
    assert connection.advanced_s() - advanced_s == pytest.approx(0.2, abs=0.02)


async def test_a_replaced_control_connection_puts_the_stream_in_doubt(unanswered) -> None:
    node, connection = unanswered
    await asyncio.sleep(0.05)

    node.transport._connection(2, Purpose.CONTROL).abort()
    await asyncio.sleep(1.6)

    assert (connection.is_closing, connection.loss) == (True, "silent")
