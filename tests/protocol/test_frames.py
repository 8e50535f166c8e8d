import io
import itertools
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.wire_vectors.vectors import NotDeclared, check_vector, read_vectors

from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import MalformedMessage
from walrusmq.protocol.frames import (
    MAX_FRAME_BYTES,
    FileRegion,
    FrameReader,
    RequestHeader,
    ResponseHeader,
    decode_request_header,
    decode_response,
    encode_response_header,
    read_frame_size,
    request_header_version,
    response_header_version,
)
from walrusmq.protocol.messages import API_BY_KEY

FRAMES = Path(__file__).parents[1] / "data" / "wire" / "frames.jsonl.gz"


def test_kafkas_own_frames_are_read_and_written() -> None:
    checked = set()
    for number, vector in read_vectors(FRAMES):
        try:
            assert check_vector(FRAMES.name, vector) == [], number
            checked.add(vector["apiKey"])
        except NotDeclared:
            assert vector["apiKey"] not in API_BY_KEY
    assert checked == set(API_BY_KEY)


def test_a_frame_says_how_many_bytes_follow() -> None:
    assert read_frame_size(b"##\0\0\1\0", 2) == 256
    assert read_frame_size(MAX_FRAME_BYTES.to_bytes(4)) == MAX_FRAME_BYTES


@pytest.mark.parametrize("size", ["06400001", "ffffffff", "7fffffff", "47455420"])
def test_a_frame_above_the_limit_or_of_negative_size_is_refused(size: str) -> None:
    with pytest.raises(MalformedMessage, match="at most 104857600"):
        read_frame_size(bytes.fromhex(size))


@pytest.mark.parametrize(
    ("api_key", "api_version", "request_version", "response_version"),
    [
        (0, 8, 1, 0),
        (0, 9, 2, 1),
        (18, 0, 1, 0),
        (18, 3, 2, 0),
        (18, 99, 2, 0),
        (3, -1, 1, 0),
        (75, 0, 2, 1),
    ],
)
def test_flexible_versions_have_the_newer_headers_except_the_api_versions_response(
    api_key: int, api_version: int, request_version: int, response_version: int
) -> None:
    assert request_header_version(api_key, api_version) == request_version
    assert response_header_version(api_key, api_version) == response_version


@pytest.mark.parametrize("client_id", [None, "", "cliént"])
def test_both_request_header_versions_are_decoded(client_id: str | None) -> None:
    for api_version, header_version in ((8, 1), (9, 2)):
        header = RequestHeader(api_key=0, api_version=api_version, correlation_id=7, client_id=client_id)
        data = codec(RequestHeader, header_version).encode(header)
        assert decode_request_header(b"#" + data + b"body", 1) == (header, 1 + len(data))


def test_the_header_is_decoded_even_for_an_unknown_api_version() -> None:
    header = RequestHeader(api_key=18, api_version=99, correlation_id=7, client_id="x")
    assert decode_request_header(codec(RequestHeader, 2).encode(header))[0] == header


def test_an_unknown_api_is_refused() -> None:
    with pytest.raises(MalformedMessage, match="unknown api key 999"):
        decode_request_header((999).to_bytes(2) + bytes(20))


@given(st.binary(max_size=40) | st.binary(max_size=30).map(lambda data: b"\0\x12\0\3" + data))
def test_any_bytes_are_a_request_header_or_malformed(data: bytes) -> None:
    try:
        header, end = decode_request_header(memoryview(data))
    except MalformedMessage:
        return
    assert isinstance(header, RequestHeader)
    assert 10 <= end <= len(data)


def test_a_response_header_is_its_correlation_id_with_or_without_tagged_fields() -> None:
    header = ResponseHeader(correlation_id=-5)
    assert encode_response_header(-5, False) == codec(ResponseHeader, 0).encode(header) == b"\xff\xff\xff\xfb"
    assert encode_response_header(-5, True) == codec(ResponseHeader, 1).encode(header) == b"\xff\xff\xff\xfb\0"


@given(st.lists(st.binary(max_size=40)), st.integers(1, 20), st.booleans())
def test_frames_stay_whole_however_they_arrive(bodies: list[bytes], read_bytes: int, skips: bool) -> None:
    reader, found, expected = FrameReader(memoryview(bytearray(16)), 40), [], list(bodies)
    stream = io.BytesIO(b"".join(len(body).to_bytes(4) + body for body in bodies))
    while count := stream.readinto(reader.buffer()[:read_bytes]):
        found += reader.frames(count)
        if skips and reader.announced_bytes:
            reader.skip()
            expected[len(found)] = b""
    assert found == expected


def test_the_response_to_another_request_is_refused() -> None:
    frame = encode_response_header(7, False) + bytes(2)  # Heartbeat v0
    assert decode_response(frame, 12, 0, 7)[1] == len(frame)
    with pytest.raises(MalformedMessage, match="request 7, not to 8"):
        decode_response(frame, 12, 0, 8)


class OpenFile:
    fd = 9

    def pin(self) -> None: ...

    def unpin(self) -> None: ...


def test_a_file_region_has_a_length_and_a_repr() -> None:
    region = FileRegion(OpenFile(), position=4096, size=123)
    assert len(region) == 123
    assert repr(region) == "FileRegion(fd=9, position=4096, size=123)"


@pytest.mark.parametrize("read_bytes", [1, 2, 3, 5, 9, 13, 29])
def test_a_reader_knows_whether_it_is_inside_a_frame_and_can_skip_one(read_bytes: int) -> None:
    bodies = [b"a", b"", b"unwanted" * 5, b"last frame"]
    frames = [len(body).to_bytes(4) + body for body in bodies]
    boundaries = set(itertools.accumulate(map(len, frames)))
    stream = io.BytesIO(b"".join(frames))
    reader = FrameReader(memoryview(bytearray(64)), 100)

    received = []
    while count := stream.readinto(reader.buffer(read_bytes)[:read_bytes]):
        received += [bytes(frame) for frame in reader.frames(count)]
        assert reader.is_mid_frame == (stream.tell() not in boundaries)
        if reader.announced_bytes == len(frames[2]):
            reader.skip()

    assert received == [b"a", b"", b"", b"last frame"]
