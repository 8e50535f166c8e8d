"""One file of the metadata log.

    header      magic, format version, index of the first entry, term of the entry before it, CRC-32C
    synced end  how far the file was synced when this was written, CRC-32C
    generation  with a CRC-32C; not in format 1, where it is 0
    entries     from ENTRIES_START on

The *synced end* distinguishes a torn tail from lost metadata. It is written after each sync and goes to stable storage
with the next sync. So it may lag, but it never overstates. A broken entry below it was once confirmed, and one above it
never was. Everything before the entries lies within one disk sector, which is written whole or not at all.

A file *voids* other files' entries from its own first index on, which means that recovery ignores them. This applies to
all files that begin earlier, and to later files of a lower generation. So a single rename replaces the whole tail of
the log. Format 1 is written if the generation is 0.
"""

import struct
from typing import NamedTuple

from walrusmq.consensus.errors import MetadataDamaged, NewerFormat
from walrusmq.protocol.records.crc import crc32c

LOG_SUFFIX = ".log"
FORMAT_VERSION = 2
FIRST_FORMAT_WITH_GENERATION = 2
MAGIC = b"WALRUSML"
ENTRIES_START = 64

_HEADER = struct.Struct(">8sHQQ")
_POSITION = struct.Struct(">Q")
_GENERATION = struct.Struct(">Q")
_CRC = struct.Struct(">I")
SYNCED_END_POSITION = 32
GENERATION_POSITION = 48


class LogFileHeader(NamedTuple):
    """The place of a file in the log."""

    first_index: int
    previous_term: int
    generation: int = 0


def file_name(first_index: int) -> str:
    """The name of the file that begins with this entry. Names sort like entries."""
    return f"{first_index:020d}{LOG_SUFFIX}"


def first_indexes(names: list[str]) -> list[int]:
    """The first indexes of the log files among these names, in order."""
    stems = [name.removesuffix(LOG_SUFFIX) for name in names if name.endswith(LOG_SUFFIX)]
    return sorted(int(stem) for stem in stems if stem.isdecimal())


def encode_synced_end(first_index: int, synced_end: int) -> bytes:
    """The bytes at SYNCED_END_POSITION. The checksum covers the first index too: they fit no other file."""
    packed = _POSITION.pack(synced_end)
    return packed + _CRC.pack(crc32c(packed, crc32c(_POSITION.pack(first_index))))


def encode_file(header: LogFileHeader, entries: bytes = b"") -> bytes:
    """Encode a new file. All its entries count as synced, so sync the file before giving it its final name."""
    version = FORMAT_VERSION if header.generation else 1
    body = _HEADER.pack(MAGIC, version, header.first_index, header.previous_term)
    start = (body + _CRC.pack(crc32c(body))).ljust(SYNCED_END_POSITION, b"\0")
    start += encode_synced_end(header.first_index, ENTRIES_START + len(entries))
    if header.generation:
        start = start.ljust(GENERATION_POSITION, b"\0") + _encode_generation(header)
    return start.ljust(ENTRIES_START, b"\0") + entries


def _encode_generation(header: LogFileHeader) -> bytes:
    generation = _GENERATION.pack(header.generation)
    return generation + _CRC.pack(crc32c(generation, crc32c(_POSITION.pack(header.first_index))))


def decode_header(data: bytes, path: str) -> LogFileHeader:
    """Read the header. Raises MetadataDamaged, NewerFormat."""
    if len(data) < ENTRIES_START:
        raise MetadataDamaged(path, f"{len(data)} bytes aren't a log file")
    if _CRC.unpack_from(data, _HEADER.size)[0] != crc32c(data[: _HEADER.size]):
        raise MetadataDamaged(path, "the checksum of the log file's header doesn't match")

    magic, version, first_index, previous_term = _HEADER.unpack_from(data)
    if magic != MAGIC:
        raise MetadataDamaged(path, "it doesn't have a log file's header")
    if version > FORMAT_VERSION:
        raise NewerFormat(path, version, FORMAT_VERSION)

    if version < FIRST_FORMAT_WITH_GENERATION:
        return LogFileHeader(first_index, previous_term)
    header = LogFileHeader(first_index, previous_term, *_GENERATION.unpack_from(data, GENERATION_POSITION))
    if not data.startswith(_encode_generation(header), GENERATION_POSITION):
        raise MetadataDamaged(path, "the checksum of the log file's generation doesn't match")
    return header


def decode_synced_end(data: bytes, header: LogFileHeader) -> int | None:
    """How far the file was synced. None if that record is corrupt."""
    end = SYNCED_END_POSITION + _POSITION.size + _CRC.size
    (synced_end,) = _POSITION.unpack_from(data, SYNCED_END_POSITION)
    if data[SYNCED_END_POSITION:end] != encode_synced_end(header.first_index, synced_end):
        return None
    return int(synced_end)
