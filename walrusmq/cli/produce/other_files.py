"""Recognises the files that would be cut into meaningless lines. No I/O."""

import codecs

from walrusmq.runtime.text.saved_text import MARKS, UnreadableText

GZIP = b"\x1f\x8b\x08"
PACKINGS = {
    b"PK\x03\x04": "a zip file or a spreadsheet: unpack it, or save it as CSV",
    b"\xd0\xcf\x11\xe0": "a spreadsheet: save it as CSV",
    b"\x28\xb5\x2f\xfd": "packed with zstd: unpack it",
    b"\xfd7zXZ\x00": "packed with xz: unpack it",
    **{b"BZh%d1AY&SY" % level: "packed with bzip2: unpack it" for level in range(1, 10)},
    GZIP: "packed with gzip twice: unpack it",
    b"PAR1\x15": "a Parquet file: convert it to JSON lines or CSV",
    b"Obj\x01": "an Avro file: convert it to JSON lines",
    b"\x89PNG": "a picture",
    b"\xff\xd8\xff": "a picture",
    b"%PDF-": "a PDF file",
}
"""By their first bytes."""
TAR_MARKS = (b"ustar\x00", b"ustar  \x00")
TAR_MARK_AT = 257
WIDE_ENCODINGS = ("utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be")


def refuse_packed(start: bytes) -> None:
    """Raise UnreadableText if the input begins as an archive, a spreadsheet or another binary file does."""
    packing = next((name for mark, name in PACKINGS.items() if start.startswith(mark)), None)
    if start.startswith(TAR_MARKS, TAR_MARK_AT):
        packing = "a tar archive: unpack it"
    if packing:
        raise UnreadableText(f"the input is {packing}. --file sends it as one record")


def unmarked_encoding(start: bytes) -> str | None:
    """UTF-16 or UTF-32, if lines without a byte order mark look so. They could also be binary, so it is only advice."""
    if b"\0" not in start or start.startswith(MARKS):
        return None
    return next((encoding for encoding in WIDE_ENCODINGS if _reads_as_text(start, encoding)), None)


def _reads_as_text(start: bytes, encoding: str) -> bool:
    try:
        text = codecs.getincrementaldecoder(encoding)().decode(start)  # the last character may be cut off
    except UnicodeDecodeError:
        return False

    if "\n" in text:
        return "\0" not in text
    return bool(text) and text.isascii() and text.isprintable()
