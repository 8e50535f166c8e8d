"""Reassembling frames from untrusted bytes that arrive in arbitrary chunks."""

import struct

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from walrusmq.consensus.transport.framing import (
    FIRST_BUFFER_BYTES,
    KEPT_BUFFER_BYTES,
    MIN_FRAME_BYTES,
    FrameReader,
    read_request,
    read_response,
    request_frame,
    response_frame,
)
from walrusmq.protocol.errors import MalformedMessage

MAX_FRAME_BYTES = 1 << 16
bodies = st.binary(min_size=MIN_FRAME_BYTES, max_size=200) | st.integers(1, 4).map(lambda n: bytes(n << 11))


def feed(reader: FrameReader, data: bytes, most: int = 1 << 30) -> list[bytes]:
    """Feed ``data`` to the reader in chunks that fit its buffer, up to ``most`` bytes each."""
    frames = []
    while data:
        with reader.space() as space:
            count = min(len(space), len(data), most)
            assert count, "a reader always has room"
            space[:count] = data[:count]
        data = data[count:]
        frames += [bytes(frame) for frame in reader.received(count)]
    return frames


def framed(body: bytes) -> bytes:
    return struct.pack(">i", len(body)) + body


@settings(deadline=None)
@given(st.lists(bodies, max_size=8), st.integers(1, 20_000))
def test_frames_are_reassembled_from_chunks_of_any_size(sent: list[bytes], most: int) -> None:
    reader = FrameReader(MAX_FRAME_BYTES)
    assert feed(reader, b"".join(map(framed, sent)), most) == sent
    assert not reader.is_mid_frame


@given(st.binary(max_size=300), st.integers(1, 40))
def test_any_bytes_give_frames_within_the_limit_or_a_clear_error(data: bytes, most: int) -> None:
    reader = FrameReader(100)
    try:
        frames = feed(reader, data, most)
    except MalformedMessage:
        return
    assert all(MIN_FRAME_BYTES <= len(frame) <= 100 for frame in frames)


@pytest.mark.parametrize("size", [-1, 0, MIN_FRAME_BYTES - 1, MAX_FRAME_BYTES + 1, 0x7FFFFFFF, -0x80000000])
def test_an_invalid_frame_size_is_refused(size: int) -> None:
    with pytest.raises(MalformedMessage, match=f"a frame of {size} bytes"):
        feed(FrameReader(MAX_FRAME_BYTES), struct.pack(">i", size))


def test_no_memory_is_allocated_for_a_frame_before_its_bytes_arrive() -> None:
    reader = FrameReader(100 << 20)
    feed(reader, struct.pack(">i", 100 << 20) + bytes(1000))
    assert reader.buffer_bytes == FIRST_BUFFER_BYTES
    feed(reader, bytes(100_000))
    assert reader.buffer_bytes < 400_000


def test_a_large_frame_leaves_no_large_buffer_behind() -> None:
    reader = FrameReader(8 << 20)
    assert feed(reader, framed(bytes(8 << 20))) == [bytes(8 << 20)]
    assert reader.buffer_bytes == KEPT_BUFFER_BYTES


def test_a_frame_may_raise_the_limit_for_the_next() -> None:
    reader = FrameReader(16)
    data = framed(bytes(16)) + framed(bytes(600))
    with reader.space() as space:
        space[: len(data)] = data
    sizes = []
    for frame in reader.received(len(data)):
        sizes.append(len(frame))
        reader.max_frame_bytes = 1000
    assert sizes == [16, 600]


def test_requests_and_responses_round_trip() -> None:
    request = request_frame(10_002, 3, 7, b"body")
    assert struct.unpack_from(">i", request)[0] == len(request) - 4
    start = read_request(request[4:])
    assert (start.api_key, start.api_version, start.correlation_id) == (10_002, 3, 7)
    assert request[4 + start.body :] == b"body"
    answer = response_frame(7, b"body")
    correlation_id, body = read_response(answer[4:])
    assert (correlation_id, answer[4 + body :]) == (7, b"body")


@given(st.binary(min_size=MIN_FRAME_BYTES, max_size=40))
def test_arbitrary_header_bytes_are_parsed_or_refused(data: bytes) -> None:
    for read in (read_request, read_response):
        try:
            read(data)
        except MalformedMessage:
            continue
