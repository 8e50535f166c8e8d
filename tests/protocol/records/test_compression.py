import contextlib
import gzip
import random
import struct
import subprocess
import sys
import tracemalloc

import cramjam
import lz4.frame
import pytest
from hypothesis import given
from hypothesis import strategies as st

from walrusmq.protocol.errors import CorruptMessage, KafkaError, MessageTooLarge, UnsupportedCompressionType
from walrusmq.protocol.records.compression import (
    MAX_GZIP_MEMBERS,
    MAX_ZSTD_FRAMES,
    Codec,
    CodecMissing,
    compress,
    decompress,
)

PACKING = [codec for codec in Codec if codec is not Codec.NONE]
packing_codecs = pytest.mark.parametrize("codec", PACKING)
VARIED = random.Random(1).randbytes(70_000) + b"ab" * 70_000


@pytest.mark.parametrize("codec", Codec)
@given(data=st.binary(max_size=2000))
def test_data_round_trips(codec: Codec, data: bytes) -> None:
    assert decompress(codec, compress(codec, data)) == data


@pytest.mark.parametrize("codec", Codec)
@pytest.mark.parametrize("kind", [bytes, bytearray, memoryview])
def test_multi_block_data_round_trips_from_any_buffer_type(codec: Codec, kind: type) -> None:
    assert decompress(codec, kind(compress(codec, kind(VARIED)))) == VARIED


@packing_codecs
def test_a_limit_is_exact(codec: Codec) -> None:
    packed = compress(codec, VARIED)
    assert decompress(codec, packed, len(VARIED)) == VARIED
    with pytest.raises(MessageTooLarge, match=str(len(VARIED) - 1)):
        decompress(codec, packed, len(VARIED) - 1)


@packing_codecs
def test_a_decompression_bomb_uses_bounded_memory(codec: Codec) -> None:
    bomb = compress(codec, bytes(64_000_000))
    tracemalloc.start()
    try:
        with pytest.raises(MessageTooLarge):
            decompress(codec, bomb, 1_000_000)
        assert tracemalloc.get_traced_memory()[1] < 8_000_000
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("codec", [Codec.GZIP, Codec.LZ4, Codec.ZSTD])
def test_truncated_data_is_corrupt(codec: Codec) -> None:
    packed = compress(codec, b"some words and some more words" * 20)
    for size in range(len(packed)):
        with pytest.raises(CorruptMessage):
            decompress(codec, packed[:size])


def test_snappy_truncation_is_only_detected_inside_a_block() -> None:
    packed = compress(Codec.SNAPPY, b"some words and some more words" * 20)
    for size in [*range(16), *range(20, len(packed))]:
        with pytest.raises(CorruptMessage):
            decompress(Codec.SNAPPY, packed[:size])
    for size in range(16, 20):
        assert decompress(Codec.SNAPPY, packed[:size]) == b""


@packing_codecs
@given(data=st.binary(max_size=300))
def test_any_bytes_unpack_or_are_corrupt(codec: Codec, data: bytes) -> None:
    magic = compress(codec, b"x")[:16]
    for hostile in (data, magic + data, magic[:7] + data):
        with contextlib.suppress(CorruptMessage, MessageTooLarge):
            assert len(decompress(codec, hostile, 100_000)) <= 100_000


@packing_codecs
@given(position=st.integers(0, 400), replacement=st.integers(0, 255))
def test_a_changed_byte_gives_other_data_or_corruption(codec: Codec, position: int, replacement: int) -> None:
    packed = bytearray(compress(codec, VARIED[69_900:71_000]))
    packed[position % len(packed)] = replacement
    with contextlib.suppress(CorruptMessage, MessageTooLarge):
        assert len(decompress(codec, packed, 5000)) <= 5000


@pytest.mark.parametrize("number", [-1, 5, 6, 7, 99])
def test_an_unknown_codec_number_is_unsupported(number: int) -> None:
    with pytest.raises(UnsupportedCompressionType):
        decompress(number, b"")


def test_gzip_members_are_concatenated_and_trailing_bytes_are_ignored() -> None:
    packed = gzip.compress(b"one") + gzip.compress(b"two")
    assert decompress(Codec.GZIP, packed) == b"onetwo"
    assert decompress(Codec.GZIP, packed + b"junk") == b"onetwo"


def test_the_limit_applies_across_all_members_of_a_gzip_stream() -> None:
    with pytest.raises(MessageTooLarge, match="more than 2500"):
        decompress(Codec.GZIP, gzip.compress(bytes(1000)) * 3, 2500)


def test_a_gzip_stream_with_too_many_members_is_refused() -> None:
    assert decompress(Codec.GZIP, gzip.compress(b"x") * MAX_GZIP_MEMBERS) == b"x" * MAX_GZIP_MEMBERS
    with pytest.raises(CorruptMessage, match="members"):
        decompress(Codec.GZIP, gzip.compress(b"") * 50_000)


def test_lz4_is_a_frame_of_independent_64_kib_blocks_without_checksums() -> None:
    packed = compress(Codec.LZ4, VARIED)
    assert packed[:7].hex() == "04224d18604082"
    assert lz4.frame.decompress(packed) == VARIED


@pytest.mark.parametrize("options", [{"content_checksum": True}, {"block_checksum": True}, {"block_linked": True}])
def test_other_clients_lz4_frames_are_read(options: dict) -> None:
    assert decompress(Codec.LZ4, lz4.frame.compress(VARIED, **options) + b"behind") == VARIED


def test_snappy_is_framed_as_snappy_java_does() -> None:
    packed = compress(Codec.SNAPPY, b"x" * 40_000)
    assert packed[:16].hex() == "82534e41505059000000000100000001"
    (size,) = struct.unpack_from(">i", packed, 16)
    assert bytes(cramjam.snappy.decompress_raw(packed[20 : 20 + size])) == b"x" * 32_768


def test_snappy_without_a_frame_is_read_as_librdkafka_writes_it() -> None:
    assert decompress(Codec.SNAPPY, bytes(cramjam.snappy.compress_raw(VARIED))) == VARIED


@pytest.mark.parametrize("size", [-1, 0, 3, 2**31 - 1])
def test_a_snappy_block_of_an_impossible_size_is_corrupt(size: int) -> None:
    with pytest.raises(CorruptMessage, match=f"block of {size} bytes"):
        decompress(Codec.SNAPPY, compress(Codec.SNAPPY, b"")[:16] + struct.pack(">i", size) + b"ab")


def test_a_snappy_block_that_claims_4_gb_is_refused_before_allocating() -> None:
    with pytest.raises(MessageTooLarge, match="more than"):
        decompress(Codec.SNAPPY, b"\xff\xff\xff\xff\x0f\x00")


def test_zstd_frames_are_concatenated() -> None:
    packed = compress(Codec.ZSTD, b"one") + b"\x50\x2a\x4d\x18\x02\x00\x00\x00ab" + compress(Codec.ZSTD, b"two")
    assert decompress(Codec.ZSTD, packed) == b"onetwo"


def test_zstd_data_with_too_many_frames_is_refused() -> None:
    assert decompress(Codec.ZSTD, compress(Codec.ZSTD, b"x") * MAX_ZSTD_FRAMES) == b"x" * MAX_ZSTD_FRAMES
    with pytest.raises(CorruptMessage, match="frames"):
        decompress(Codec.ZSTD, compress(Codec.ZSTD, b"") * 100_000)


def test_the_limit_applies_across_all_zstd_frames() -> None:
    with pytest.raises(MessageTooLarge, match="more than 2500"):
        decompress(Codec.ZSTD, compress(Codec.ZSTD, bytes(1000)) * 3, 2500)


def test_a_zstd_frame_may_have_the_window_of_the_highest_level_but_no_larger_one() -> None:
    def streamed(window_log: int) -> bytes:
        """RFC 8878, 3.1.1: a frame of unknown size, with one raw block."""
        return bytes.fromhex("28b52ffd00") + bytes([window_log - 10 << 3]) + b"\x21\0\0data"

    assert decompress(Codec.ZSTD, streamed(27)) == b"data"
    with pytest.raises(CorruptMessage, match="too much memory"):
        decompress(Codec.ZSTD, streamed(28))


def test_zstd_needs_no_extra_and_reads_what_another_library_wrote(monkeypatch) -> None:
    packed = bytes(cramjam.zstd.compress(VARIED))
    assert bytes(cramjam.zstd.decompress(compress(Codec.ZSTD, VARIED))) == VARIED
    monkeypatch.setitem(sys.modules, "cramjam", None)
    assert decompress(Codec.ZSTD, packed) == VARIED


@pytest.mark.parametrize(
    ("codec", "library", "advice"), [(Codec.SNAPPY, "cramjam", "cramjam"), (Codec.ZSTD, "compression", "uv python")]
)
def test_the_error_for_a_missing_library_says_what_to_install(monkeypatch, codec: Codec, library, advice) -> None:
    packed = compress(codec, b"data")
    monkeypatch.setitem(sys.modules, library, None)
    for call in (lambda: compress(codec, b"data"), lambda: decompress(codec, packed)):
        with pytest.raises(CodecMissing, match=rf"{codec.name.lower()} needs .*{advice}") as error:
            call()
        assert isinstance(error.value, KafkaError)
        assert error.value.code.name == "UNSUPPORTED_COMPRESSION_TYPE"


@pytest.mark.usefixtures("children_without_coverage")
def test_no_library_is_imported_before_its_codec_is_needed() -> None:
    program = (
        "import sys, walrusmq.protocol.records.batch\n"
        "print([name for name in ('zlib', 'lz4', 'lz4.frame', 'cramjam', '_zstd') if name in sys.modules])"
    )
    assert subprocess.check_output([sys.executable, "-c", program], text=True).strip() == "[]"
