"""The five codecs of a record batch. Each library is imported when its codec is first needed.

gzip and zstd come from the standard library, and lz4 from a dependency. snappy needs the `codecs` extra. Any bytes are
decompressed safely: the result has at most `max_bytes`, or there is one of the errors that `decompress` names.
"""

import sys
from collections.abc import Iterator
from enum import IntEnum
from struct import Struct
from types import ModuleType

from walrusmq._extras import the_extra
from walrusmq.protocol.errors import CorruptMessage, MessageTooLarge, UnsupportedCompressionType

MAX_UNPACKED_BYTES = 32 * 1024 * 1024
"""The default limit on a batch's decompressed size. Decompressing briefly needs twice this much memory."""

MAX_GZIP_MEMBERS = 64
"""The limit on concatenated gzip streams ("members"). Clients write one, and each further one costs a copy."""

MAX_ZSTD_FRAMES = 4096
"""The limit on concatenated zstd frames. Clients write one, and each further one needs a decoder of its own."""

MAX_ZSTD_WINDOW_LOG = 27
"""A zstd frame may look back 128 MiB, as at the highest level. Only what it unpacks takes up memory."""

LZ4_STEP_BYTES = 1024 * 1024
"""The output size of one lz4 call. The library allocates all of it up front, so a larger step would be slower."""

XERIAL_MAGIC = b"\x82SNAPPY\x00"
XERIAL_HEADER = XERIAL_MAGIC + b"\x00\x00\x00\x01\x00\x00\x00\x01"
XERIAL_BLOCK_BYTES = 32 * 1024
"""The block size of snappy-java. Readers take any size."""
GZIP_MAGIC = b"\x1f\x8b"
GZIP_WBITS = 31
"""For zlib: the largest window, with gzip's header and trailer."""

_INT32 = Struct(">i")

type Packed = bytes | bytearray | memoryview


class Codec(IntEnum):
    """The number in the lowest three bits of a batch's attributes."""

    NONE = 0
    GZIP = 1
    SNAPPY = 2
    LZ4 = 3
    ZSTD = 4


_LIBRARIES: dict[int, str] = {
    Codec.GZIP: "zlib",
    Codec.SNAPPY: "cramjam",
    Codec.LZ4: "lz4.frame",
    Codec.ZSTD: "compression.zstd",
}


class CodecMissing(UnsupportedCompressionType):
    """A codec that Kafka knows, but whose library isn't installed here."""

    def __init__(self, codec: Codec) -> None:
        needed = (
            "a Python that was built with it: `uv python install 3.14`" if codec is Codec.ZSTD else the_extra("codecs")
        )
        super().__init__(f"{codec.name.lower()} needs {needed}")


def missing_library(codec: Codec) -> CodecMissing | None:
    """The error that a use of this codec would raise here, if any. It doesn't import the library."""
    from importlib.util import find_spec

    module = {Codec.SNAPPY: "cramjam", Codec.ZSTD: "_zstd"}.get(codec)
    return CodecMissing(codec) if module and find_spec(module) is None else None


def is_loaded(codec: int) -> bool:
    """Whether a codec can be used without the delay of importing its library."""
    return not codec or _LIBRARIES.get(codec) in sys.modules


def compress(codec: Codec, data: Packed) -> bytes:
    """Compress a batch's records as one block. Raises CodecMissing."""
    if codec is Codec.NONE:
        return bytes(data)
    if codec is Codec.GZIP:
        return _compress_gzip(data)
    if codec is Codec.LZ4:
        return _compress_lz4(data)
    if codec is Codec.SNAPPY:
        return _compress_snappy(data)
    return _compress_zstd(data)


def decompress(codec: int, data: Packed, max_bytes: int = MAX_UNPACKED_BYTES) -> bytes:
    """Unpack `data` to at most `max_bytes`, whatever size it claims.

    Bytes after a gzip or lz4 stream are ignored, as in Kafka. Raises MessageTooLarge if there is more than
    `max_bytes`, CorruptMessage for truncated or invalid data, CodecMissing, and UnsupportedCompressionType for an
    unknown codec number.
    """
    if not codec:
        return bytes(data)
    if codec == Codec.LZ4:
        return _decompress_lz4(data, max_bytes)
    if codec == Codec.GZIP:
        return _decompress_gzip(data, max_bytes)
    if codec == Codec.SNAPPY:
        return _decompress_snappy(memoryview(data), max_bytes)
    if codec == Codec.ZSTD:
        return _decompress_zstd(data, max_bytes)
    raise UnsupportedCompressionType(f"unknown compression codec {codec}")


def _cramjam() -> ModuleType:
    try:
        import cramjam
    except ImportError:
        raise CodecMissing(Codec.SNAPPY) from None
    return cramjam


def _zstd() -> ModuleType:
    try:
        from compression import zstd
    except ImportError:
        raise CodecMissing(Codec.ZSTD) from None
    return zstd


def _too_large(codec: Codec, max_bytes: int) -> MessageTooLarge:
    return MessageTooLarge(f"{codec.name.lower()} data decompresses to more than {max_bytes} bytes")


def _compress_gzip(data: Packed) -> bytes:
    import zlib

    compressor = zlib.compressobj(wbits=GZIP_WBITS)
    return compressor.compress(data) + compressor.flush()


def _decompress_gzip(data: Packed, max_bytes: int) -> bytes:
    """All members of a gzip stream, one after the other."""
    import zlib

    unpacked = bytearray()
    for _ in range(MAX_GZIP_MEMBERS):
        member = zlib.decompressobj(wbits=GZIP_WBITS)
        try:
            unpacked += member.decompress(data, max_bytes - len(unpacked) + 1)
        except zlib.error as error:
            raise CorruptMessage(f"gzip data is corrupt: {error}") from None
        if len(unpacked) > max_bytes:
            raise _too_large(Codec.GZIP, max_bytes)
        if not member.eof:
            raise CorruptMessage("gzip data is cut off")
        data = member.unused_data
        if not data.startswith(GZIP_MAGIC):
            return bytes(unpacked)
    raise CorruptMessage(f"gzip data of more than {MAX_GZIP_MEMBERS} members")


def _compress_lz4(data: Packed) -> bytes:
    """Write one standard frame, as the Java client does.

    Its blocks are independent, since Kafka refuses linked blocks.
    """
    import lz4.frame

    packed: bytes = lz4.frame.compress(
        data, block_size=lz4.frame.BLOCKSIZE_MAX64KB, block_linked=False, content_checksum=False, store_size=False
    )
    return packed


def _decompress_lz4(data: Packed, max_bytes: int) -> bytes:
    import lz4.frame

    context = lz4.frame.create_decompression_context()
    rest = memoryview(data)
    parts = []
    room_bytes = max_bytes
    while True:
        try:
            part, read_bytes, is_over = lz4.frame.decompress_chunk(context, rest, min(room_bytes + 1, LZ4_STEP_BYTES))
        except RuntimeError as error:
            raise CorruptMessage(f"lz4 data is corrupt: {error}") from None
        parts.append(part)
        rest = rest[read_bytes:]
        room_bytes = room_bytes - len(part)
        if room_bytes < 0:
            raise _too_large(Codec.LZ4, max_bytes)
        if is_over:
            return b"".join(parts)
        if not part and not read_bytes:
            raise CorruptMessage("lz4 data is cut off")


def _compress_snappy(data: Packed) -> bytes:
    snappy = _cramjam().snappy
    view = memoryview(data)
    packed = bytearray(XERIAL_HEADER)
    for start in range(0, len(view), XERIAL_BLOCK_BYTES):
        block = snappy.compress_raw(view[start : start + XERIAL_BLOCK_BYTES])
        packed += _INT32.pack(len(block))
        packed += block
    return bytes(packed)


def _decompress_snappy(data: memoryview, max_bytes: int) -> bytes:
    """Decompress snappy-java's blocks, or one raw block without a frame as librdkafka writes it."""
    cramjam = _cramjam()
    unpacked = bytearray()
    try:
        for block in _snappy_blocks(data):
            if len(unpacked) + cramjam.snappy.decompress_raw_len(block) > max_bytes:
                raise _too_large(Codec.SNAPPY, max_bytes)
            unpacked += cramjam.snappy.decompress_raw(block)
    except cramjam.DecompressionError as error:
        raise CorruptMessage(f"snappy data is corrupt: {error}") from None
    return bytes(unpacked)


def _snappy_blocks(data: memoryview) -> Iterator[memoryview]:
    if data[: len(XERIAL_MAGIC)] != XERIAL_MAGIC:
        yield data
        return
    if len(data) < len(XERIAL_HEADER):
        raise CorruptMessage("snappy data is cut off")
    position = len(XERIAL_HEADER)
    while position + _INT32.size <= len(data):
        (size,) = _INT32.unpack_from(data, position)
        position += _INT32.size
        if not 0 < size <= len(data) - position:
            raise CorruptMessage(f"snappy data with a block of {size} bytes where {len(data) - position} are left")
        yield data[position : position + size]
        position += size


def _compress_zstd(data: Packed) -> bytes:
    packed: bytes = _zstd().compress(data)
    return packed


def _decompress_zstd(data: Packed, max_bytes: int) -> bytes:
    """All frames, one after the other."""
    zstd = _zstd()
    options = {zstd.DecompressionParameter.window_log_max: MAX_ZSTD_WINDOW_LOG}
    rest = memoryview(data)
    parts = []
    room_bytes = max_bytes
    for _ in range(MAX_ZSTD_FRAMES):
        try:
            frame_bytes = zstd.get_frame_size(rest)
            decoder = zstd.ZstdDecompressor(options=options)
            parts.append(decoder.decompress(rest[:frame_bytes], room_bytes + 1))
        except zstd.ZstdError as error:
            raise CorruptMessage(f"zstd data is corrupt or cut off: {error}") from None

        room_bytes -= len(parts[-1])
        if room_bytes < 0:
            raise _too_large(Codec.ZSTD, max_bytes)
        if not decoder.eof:
            raise CorruptMessage("zstd data is cut off")
        rest = rest[frame_bytes:]
        if not rest:
            return b"".join(parts)
    raise CorruptMessage(f"zstd data of more than {MAX_ZSTD_FRAMES} frames")
