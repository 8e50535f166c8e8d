"""Small files that are read and written whole: a kind, a version, a checksum, and a payload.

They are replaced atomically, by writing a temporary file and renaming it. An invalid file is treated as missing,
because a log can be read without any of them.
"""

import errno
import sys
from array import array
from struct import Struct

from walrusmq.protocol.records.crc import crc32c
from walrusmq.runtime.disk.files import Buffer, Files
from walrusmq.runtime.disk.whole_files import read_whole

_HEAD = Struct("<4sHxxIQ")  # kind, version, CRC-32C of the payload, its size


def little_endian(column: array[int]) -> array[int]:
    """Convert a column between this machine's byte order and that of the files, in place."""
    if sys.byteorder == "big":
        column.byteswap()
    return column


def read_derived(files: Files, path: str) -> bytes:
    """The content of a file that can be rebuilt from its log. Empty if it is missing, or has a bad sector.

    Raises other OSErrors.
    """
    try:
        return read_whole(files, path) or b""
    except OSError as error:
        if error.errno != errno.EIO:  # `ReadErrors` logs an EIO
            raise
        return b""


def wrap(kind: bytes, version: int, payload: bytes) -> bytes:
    """Return a file's content: a header with the checksum, and then the payload. `kind` is four magic bytes."""
    return _HEAD.pack(kind, version, crc32c(payload), len(payload)) + payload


def unwrap(kind: bytes, version: int, data: Buffer) -> bytes | None:
    """The payload; None if the bytes aren't a whole file of this kind and version."""
    if len(data) < _HEAD.size:
        return None
    found_kind, found_version, checksum, size = _HEAD.unpack_from(data)
    payload = bytes(data[_HEAD.size :])
    if (found_kind, found_version, size) != (kind, version, len(payload)) or crc32c(payload) != checksum:
        return None
    return payload


def is_whole_file(data: bytes) -> bool:
    """Whether the bytes are an intact file of any kind and version."""
    if len(data) < _HEAD.size:
        return False
    kind, version, *_ = _HEAD.unpack_from(data)
    return version > 0 and unwrap(kind, version, data) is not None
