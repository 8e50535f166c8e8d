"""Snapshots of the state machine on disk: each covers all entries up to its index.

    00000000000000005000.snapshot   the name is the last index that it contains
        magic, format version, last index, last term, body size, CRC-32C of the body, CRC-32C of this header; body

The body is: whether it came from another node, size of the configuration, the configuration, the state. In format 1 it
was the state alone.

A snapshot gets its name only once it is on stable storage. Two are kept, so that one bad block isn't fatal: the log
reaches back to the older one.
"""

import logging
import os
import struct

from walrusmq.consensus.errors import MetadataDamaged, NewerFormat
from walrusmq.consensus.raft.types import NO_SNAPSHOT, Snapshot
from walrusmq.protocol.records.crc import crc32c
from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import read_file, write_durably

logger = logging.getLogger("walrusmq.metadata")

SNAPSHOT_SUFFIX = ".snapshot"
FORMAT_VERSION = 2
FIRST_FORMAT_WITH_MEMBERS = 2
MAGIC = b"WALRUSSN"
SNAPSHOTS_KEPT = 2
"""The newest snapshot, and one to fall back on."""

_LAYOUT = struct.Struct(">8sHQQQI")
_CRC = struct.Struct(">I")
_BODY = struct.Struct(">?I")
HEADER_BYTES = _LAYOUT.size + _CRC.size


def encode_snapshot(snapshot: Snapshot, *, is_installed: bool = False) -> bytes:
    """Encode a snapshot's file. ``is_installed`` means that it came from another node, not from this node's log."""
    head = _BODY.pack(is_installed, len(snapshot.configuration)) + snapshot.configuration
    body_bytes = len(head) + len(snapshot.data)
    body_crc = crc32c(snapshot.data, crc32c(head))
    header = _LAYOUT.pack(MAGIC, FORMAT_VERSION, snapshot.last_index, snapshot.last_term, body_bytes, body_crc)
    return b"".join((header, _CRC.pack(crc32c(header)), head, snapshot.data))


def decode_snapshot(content: bytes, path: str) -> tuple[Snapshot, bool]:
    """Read what `encode_snapshot` gave, of this format or an older one. Raises MetadataDamaged, NewerFormat."""
    if len(content) < HEADER_BYTES:
        raise MetadataDamaged(path, f"{len(content)} bytes aren't a snapshot")
    if _CRC.unpack_from(content, _LAYOUT.size)[0] != crc32c(content[: _LAYOUT.size]):
        raise MetadataDamaged(path, "the checksum of the snapshot's header doesn't match")

    magic, version, last_index, last_term, body_bytes, body_crc = _LAYOUT.unpack_from(content)
    if magic != MAGIC:
        raise MetadataDamaged(path, "it doesn't have a snapshot's header")
    if version > FORMAT_VERSION:
        raise NewerFormat(path, version, FORMAT_VERSION)

    body = memoryview(content)[HEADER_BYTES:]
    if len(body) != body_bytes or crc32c(body) != body_crc:
        raise MetadataDamaged(path, "the checksum of the snapshot doesn't match")
    if version < FIRST_FORMAT_WITH_MEMBERS:
        return Snapshot(last_index, last_term, bytes(body)), False

    is_installed, configuration_bytes = _BODY.unpack_from(body)
    state = _BODY.size + configuration_bytes
    return Snapshot(last_index, last_term, bytes(body[state:]), bytes(body[_BODY.size : state])), is_installed


class SnapshotStore:
    """The snapshots in one folder. Use it from one thread at a time."""

    def __init__(self, folder: str, files: Files, urgent_files: Files | None = None) -> None:
        """``urgent_files`` is the file system that may use the reserved disk space (see ``reserve``).

        It is used only by `install` and `replace_all`. Other snapshots can wait until there is space.
        """
        self._urgent_files = urgent_files or files
        self._folder = folder
        self._files = files
        self._valid: list[int] = []
        """The last indexes of the good snapshots, oldest first."""
        self.is_installed = False
        """Whether the newest one came from another node."""

    def load(self) -> Snapshot:
        """Load the newest undamaged snapshot. NO_SNAPSHOT if there is none.

        A corrupt one is logged and skipped if an older one exists. The log then checks that it reaches back that far.
        Raises MetadataDamaged if all are corrupt, NewerFormat.
        """
        indexes = self._indexes()
        corruption: MetadataDamaged | None = None
        for position in range(len(indexes) - 1, -1, -1):
            path = self._path(indexes[position])
            try:
                snapshot, self.is_installed = decode_snapshot(read_file(self._files, path), path)
            except MetadataDamaged as error:
                logger.error("%s: %s; going back to an older snapshot", error.path, error.finding)
                corruption = error
                continue

            if snapshot.last_index != indexes[position]:
                raise MetadataDamaged(path, f"it goes up to entry {snapshot.last_index}, its name says otherwise")
            self._valid = indexes[: position + 1]
            return snapshot

        if corruption is not None:
            raise corruption
        return NO_SNAPSHOT

    def save(self, snapshot: Snapshot) -> None:
        """Write and sync a snapshot. Raises OSError. Older snapshots stay untouched."""
        assert not self._valid or snapshot.last_index > self._valid[-1], "a snapshot never goes back"
        write_durably(self._files, self._path(snapshot.last_index), encode_snapshot(snapshot))
        self._valid = [*self._valid, snapshot.last_index][-SNAPSHOTS_KEPT:]

    def replace_all(self, snapshot: Snapshot) -> None:
        """Like `save`, for a full disk: use the reserve, and keep no older snapshot to fall back on. Raises OSError."""
        write_durably(self._urgent_files, self._path(snapshot.last_index), encode_snapshot(snapshot))
        self._valid = [snapshot.last_index]

    def install(self, snapshot: Snapshot) -> None:
        """Write and sync a snapshot from another node. Raises OSError.

        Older snapshots become useless, because no log continues from them.
        """
        content = encode_snapshot(snapshot, is_installed=True)
        write_durably(self._urgent_files, self._path(snapshot.last_index), content)
        self._valid = [snapshot.last_index]
        self.is_installed = True

    def remove_old(self) -> int:
        """Remove old snapshots. Returns the index up to which the log isn't needed any more.

        Raises OSError.
        """
        for index in self._indexes():
            if index not in self._valid:
                self._files.unlink(self._path(index))
        return self._valid[0] if len(self._valid) == SNAPSHOTS_KEPT else 0

    def _indexes(self) -> list[int]:
        """The last indexes of the existing snapshots, oldest first."""
        stems = [
            name.removesuffix(SNAPSHOT_SUFFIX)
            for name in self._files.listdir(self._folder)
            if name.endswith(SNAPSHOT_SUFFIX)
        ]
        return sorted(int(stem) for stem in stems if stem.isdecimal())

    def _path(self, last_index: int) -> str:
        return os.path.join(self._folder, f"{last_index:020d}{SNAPSHOT_SUFFIX}")
