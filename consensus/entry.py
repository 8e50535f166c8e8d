"""An entry of the metadata log, as it is stored on disk.

    CRC-32C of all that follows | payload size | kind | index | term | payload

The payload of a command is opaque here; its first bytes say which command it is, and in which version.
"""

import struct
from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

from walrusmq.protocol.records.crc import crc32c

MAX_COMMAND_BYTES = 1 << 20
"""A topic with 20,000 partitions on three nodes each takes 0.4 MB. An entry must fit well into one Raft message."""

_HEADER = struct.Struct(">IIBQQ")
_AFTER_CRC = struct.Struct(">IBQQ")
_CRC = struct.Struct(">I")
ENTRY_HEADER_BYTES = _HEADER.size


KIND_COMMAND = 1
"""The entry is a command for the state machine."""
KIND_NOOP = 2
"""The first entry of a new leader. Committing it commits all entries before it."""
KIND_CONFIGURATION = 3
"""The entry changes the members of the group."""
KINDS = (KIND_COMMAND, KIND_NOOP, KIND_CONFIGURATION)


@dataclass(frozen=True, slots=True)
class Entry:
    """A command or one of Raft's own entries, with its position in the log.

    The first index is 1; terms never decrease from one entry to the next.
    """

    index: int
    term: int
    payload: bytes
    kind: int = KIND_COMMAND


class Scan(NamedTuple):
    """The result of a scan: consecutive entries up to ``end``, and why it stopped there."""

    entries: list[Entry]
    end: int
    fault: str | None
    """None if the scan ended cleanly at an entry boundary."""


def encode_entries(entries: Iterable[Entry]) -> bytes:
    """Encode consecutive entries."""
    pieces: list[bytes] = []
    for entry in entries:
        covered = _AFTER_CRC.pack(len(entry.payload), entry.kind, entry.index, entry.term)
        pieces += (_CRC.pack(crc32c(entry.payload, crc32c(covered))), covered, entry.payload)
    return b"".join(pieces)


def scan_entries(data: bytes, position: int, next_index: int, term: int, limit_index: int | None = None) -> Scan:
    """Read intact entries starting at byte ``position``. Stop at corruption, or before the entry ``limit_index``.

    ``next_index`` is the expected index of the first entry, and ``term`` is the term of the entry before it. Corrupt
    input never raises an exception.
    """
    entries: list[Entry] = []
    size = len(data)
    view = memoryview(data)
    fault = None

    while position < size and next_index != limit_index:
        payload_start = position + ENTRY_HEADER_BYTES
        if payload_start > size:
            fault = "it ends within the header"
            break

        crc, payload_bytes, kind, entry_index, entry_term = _HEADER.unpack_from(data, position)
        end = payload_start + payload_bytes
        if payload_bytes > MAX_COMMAND_BYTES or end > size:
            fault = f"its size of {payload_bytes} bytes doesn't fit"
            break

        if crc32c(view[position + _CRC.size : end]) != crc:
            fault = "its checksum doesn't match"
            break
        if entry_index != next_index or entry_term < term or kind not in KINDS:
            fault = f"it has index {entry_index}, term {entry_term}, kind {kind}, which can't follow here"
            break

        entries.append(Entry(entry_index, entry_term, data[payload_start:end], kind))
        position = end
        next_index += 1
        term = entry_term

    return Scan(entries, position, fault)
