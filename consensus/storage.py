"""The state that a Raft member must keep on disk: its term and its vote (Raft, §5.1 and §5.2)."""

import os
import struct

from walrusmq.consensus.errors import MetadataDamaged, NewerFormat
from walrusmq.consensus.raft.types import HardState
from walrusmq.protocol.records.crc import crc32c
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import read_file, write_durably

FILE_NAME = "hard_state"
FORMAT_VERSION = 1
MAGIC = b"WALRUSHS"

_LAYOUT = struct.Struct(">8sHQi")
"""magic, format version, term, vote; the CRC-32C of these follows."""
_CRC = struct.Struct(">I")


def load_hard_state(folder: str, files: Files) -> HardState | None:
    """Read the hard state. None if the folder is new. Raises MetadataDamaged, NewerFormat."""
    path = os.path.join(folder, FILE_NAME)
    if not files.exists(path):
        return None
    data = read_file(files, path)
    if len(data) != _LAYOUT.size + _CRC.size:
        raise MetadataDamaged(path, f"it has {len(data)} bytes instead of {_LAYOUT.size + _CRC.size}")
    magic, version, term, vote = _LAYOUT.unpack_from(data)
    if _CRC.unpack_from(data, _LAYOUT.size)[0] != crc32c(data[: _LAYOUT.size]) or magic != MAGIC:
        raise MetadataDamaged(path, "its checksum doesn't match")
    if version > FORMAT_VERSION:
        raise NewerFormat(path, version, FORMAT_VERSION)
    return HardState(term, vote)


def save_hard_state(folder: str, files: Files, state: HardState) -> None:
    """Write and sync the hard state. Don't act on it before this returns."""
    body = _LAYOUT.pack(MAGIC, FORMAT_VERSION, state.term, state.vote)
    write_durably(files, os.path.join(folder, FILE_NAME), body + _CRC.pack(crc32c(body)))
