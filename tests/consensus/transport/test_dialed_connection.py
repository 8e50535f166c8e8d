"""Batches on a stream connection: whatever happens, their sender hears of each request exactly once."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.consensus.transports import QUICK, cluster, stop_all
from support.waiting import until

from walrusmq.consensus.transport import accepted_connection
from walrusmq.consensus.transport.errors import ConnectionLost, PeerUnreachable
from walrusmq.consensus.transport.framing import response_frame
from walrusmq.protocol.messages.internal.stream_batches import Chunk, StreamBatchesRequest, StreamBatchesResponse

PATIENT = replace(QUICK, control_silence_ms=600_000, replication_silence_ms=600_000, bulk_silence_ms=600_000)


@pytest.fixture
async def streaming():
    """A leader's connection, and the follower at its other end."""
    nodes = leader, follower = await cluster(2, times=PATIENT)
    follower.answer = lambda request, peer: StreamBatchesResponse()
    leader.transport.link_streams()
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
