"""One file of the metadata log.

    header      magic, format version, index of the first entry, term of the entry before it, CRC-32C
    mark        how far the file was synced when this was written, CRC-32C
    generation  with a CRC-32C; not in format 1, where it is 0
    entries     from ENTRIES_START on

The mark tells a torn tail from lost metadata. It is written after each sync and goes to stable storage with the next
one, so it may be late, but it never says too much: an entry that isn't whole below it was confirmed once, one above it
never was acted on. All before the entries lies within one disk sector, which is written whole or not at all.

A file voids what others hold from its first entry on: those that begin before it by its place, those that begin behind
it if their generation is a lower one. So one rename, by which a file gets its name, puts other entries in the place of
all that followed. Format 1 is written where the generation is 0.
"""

from __future__ import annotations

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
_MARK = struct.Struct(">Q")
_GENERATION = struct.Struct(">Q")
_CRC = struct.Struct(">I")
MARK_POSITION = 32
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


def encode_mark(first_index: int, synced_end: int) -> bytes:
    """The bytes at MARK_POSITION. The checksum covers the first index too: a mark is good for its own file only."""
    mark = _MARK.pack(synced_end)
    return mark + _CRC.pack(crc32c(mark, crc32c(_MARK.pack(first_index))))


def encode_file(header: LogFileHeader, entries: bytes = b"") -> bytes:
    """A new file with these entries, which gets its name once all of it is synced."""
    version = FORMAT_VERSION if header.generation else 1
    body = _HEADER.pack(MAGIC, version, header.first_index, header.previous_term)
    start = (body + _CRC.pack(crc32c(body))).ljust(MARK_POSITION, b"\0")
    start += encode_mark(header.first_index, ENTRIES_START + len(entries))
    if header.generation:
        start = start.ljust(GENERATION_POSITION, b"\0") + _encode_generation(header)
    return start.ljust(ENTRIES_START, b"\0") + entries


def _encode_generation(header: LogFileHeader) -> bytes:
    generation = _GENERATION.pack(header.generation)
    return generation + _CRC.pack(crc32c(generation, crc32c(_MARK.pack(header.first_index))))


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


def decode_mark(data: bytes, header: LogFileHeader) -> int | None:
    """How far the file was synced. None if the mark is damaged."""
    end = MARK_POSITION + _MARK.size + _CRC.size
    (synced_end,) = _MARK.unpack_from(data, MARK_POSITION)
    if data[MARK_POSITION:end] != encode_mark(header.first_index, synced_end):
        return None
    return int(synced_end)
