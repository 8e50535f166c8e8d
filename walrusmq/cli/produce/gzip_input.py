"""Unpacks input that is gzip, a piece at a time. No I/O."""

from __future__ import annotations

import zlib
from collections.abc import Iterator

from walrusmq.runtime.text.saved_text import UnreadableText

GZIP = b"\x1f\x8b\x08"
MAX_PIECE_BYTES = 256 << 10
"""One chunk can unpack to a thousand times its size."""
GZIP_WINDOW = 16 + zlib.MAX_WBITS
OTHER_PACKINGS = {
    b"PK\x03\x04": "a zip file or a spreadsheet: unpack it, or save it as CSV",
    b"\xd0\xcf\x11\xe0": "a spreadsheet: save it as CSV",
    b"\x28\xb5\x2f\xfd": "packed with zstd: unpack it",
    b"\xfd7zXZ\x00": "packed with xz: unpack it",
    **{b"BZh%d1AY&SY" % level: "packed with bzip2: unpack it" for level in range(1, 10)},
    GZIP: "packed with gzip twice: unpack it",
    b"PAR1\x15": "a Parquet file: convert it to JSON lines or CSV",
    b"Obj\x01": "an Avro file: convert it to JSON lines",
}
"""How files begin that would be cut into meaningless lines."""
TAR_MARKS = (b"ustar\x00", b"ustar  \x00")
TAR_MARK_AT = 257


class Unpacker:
    """Recognises gzip by its first bytes. Other input passes unchanged."""

    def __init__(self) -> None:
        self._start: bytes | None = b""  # held back until the packing is known
        self._member: zlib._Decompress | None = None
        self._has_content = False

    def feed(self, chunk: bytes) -> Iterator[bytes]:
        """Yield pieces that aren't empty. An empty chunk is the end. Raises UnreadableText."""
        for piece in self._pieces(chunk):
            if not self._has_content and (packing := _packing_of(piece)):
                raise UnreadableText(f"the input is {packing}. --file sends it as one record")
            self._has_content = True
            yield piece

    def _pieces(self, chunk: bytes) -> Iterator[bytes]:
        is_last = not chunk
        if self._start is not None:
            chunk = self._start + chunk
            if not is_last and len(chunk) < len(GZIP) and GZIP.startswith(chunk):
                self._start = chunk
                return

            self._start = None
            self._member = zlib.decompressobj(GZIP_WINDOW) if chunk.startswith(GZIP) else None

        if self._member is None:
            yield from filter(None, [chunk])
            return

        try:
            yield from filter(None, self._unpack(chunk))
        except zlib.error as error:
            raise UnreadableText(f"the gzip data is damaged ({str(error).rpartition(': ')[2]})") from None

        if is_last and not self._member.eof:
            raise UnreadableText("the gzip data is cut off")

    def _unpack(self, packed: bytes) -> Iterator[bytes]:
        assert self._member is not None
        piece = b""
        while packed or (piece and not self._member.eof):
            if self._member.eof:  # joined files have several members
                self._member = zlib.decompressobj(GZIP_WINDOW)

            piece = self._member.decompress(packed, MAX_PIECE_BYTES)
            packed = self._member.unused_data if self._member.eof else self._member.unconsumed_tail
            yield piece


def _packing_of(content: bytes) -> str | None:
    if content.startswith(TAR_MARKS, TAR_MARK_AT):
        return "a tar archive: unpack it"
    return next((name for start, name in OTHER_PACKINGS.items() if content.startswith(start)), None)
