"""Snapshots of the metadata as objects: their names, their format, and how they are found.

    FOLDER/snapshots/INDEX-TIME     INDEX is the last entry of the metadata log in it, and TIME is in ms
        magic, CRC-32C of the rest, format version, size of the keys; the keys, a line each; the cluster image

The list of keys may begin with a line of "#" and a `Description`. Earlier releases read that line as a harmless key.
Later formats must begin in the same way, so that every version can tell which objects a snapshot needs.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from struct import Struct
from typing import NamedTuple

from walrusmq.broker.metadata.snapshot import UnreadableSnapshot
from walrusmq.broker.object_store.bucket import SNAPSHOTS, Bucket
from walrusmq.broker.object_store.lineage import Description
from walrusmq.broker.object_store.objects import DamagedObject
from walrusmq.protocol.records.crc import crc32c
from walrusmq.runtime.files import Buffer
from walrusmq.runtime.time_slicer import Steps

FORMAT_VERSION = 1
FOLDER = r"([^/]+)-[0-9a-f]{12}"
"""The pattern of a cluster's folder: the cluster id, and a random suffix."""
NAME = r"([0-9]{1,18})-([0-9]{1,14})"
STEP_BYTES = 1 << 16

_MAGIC = b"WALRUSRS"
_PREFIX = Struct(">8sI")
_HEAD = Struct(">HQ")


class SnapshotName(NamedTuple):
    """Where a snapshot is. The names in one folder sort from the oldest to the newest, whatever the clocks say."""

    folder: str
    log_index: int
    taken_ms: int

    @property
    def key(self) -> str:
        return f"{self.folder}/{SNAPSHOTS}/{self.log_index:012}-{self.taken_ms}"

    @property
    def cluster_id(self) -> str:
        return self.folder.rpartition("-")[0]


class SnapshotContent(NamedTuple):
    """A verified snapshot."""

    version: int
    key_lines: memoryview
    rest: memoryview
    description: Description | None

    def image(self) -> bytes:
        """The encoded cluster metadata. Raises UnreadableSnapshot."""
        if self.version > FORMAT_VERSION:
            raise UnreadableSnapshot(f"it has format {self.version}, and this version reads up to {FORMAT_VERSION}")
        return bytes(self.rest)

    def keys(self) -> Iterator[list[str]]:
        """The keys of the segments and tails that the snapshot refers to, some at a time."""
        begun = b""
        for at in range(0, len(self.key_lines), STEP_BYTES):
            *lines, begun = (begun + self.key_lines[at : at + STEP_BYTES]).split(b"\n")
            yield [line.decode(errors="replace") for line in lines]


def encode_snapshot(keys: Iterable[str], image: bytes, description: Description | None = None) -> Steps[bytes]:
    lines = bytearray(b"" if description is None else f"#{description.encode()}\n".encode())
    for key in keys:
        lines += f"{key}\n".encode()
        yield
    body = b"".join((_HEAD.pack(FORMAT_VERSION, len(lines)), lines, image))
    yield
    return _PREFIX.pack(_MAGIC, crc32c(body)) + body


def decode_snapshot(data: Buffer, key: str) -> SnapshotContent:
    """Raises DamagedObject."""
    view = memoryview(data)
    body = view[_PREFIX.size :]
    if len(body) < _HEAD.size or _PREFIX.unpack_from(view) != (_MAGIC, crc32c(body)):
        raise DamagedObject(f"the snapshot {key} is damaged: its checksum doesn't match")
    version, keys_bytes = _HEAD.unpack_from(body)
    lines, description = body[_HEAD.size : _HEAD.size + keys_bytes], None
    if first := re.match(rb"#([^\n]*)\n", lines):
        try:
            lines, description = lines[first.end() :], Description.decode(bytes(first[1]))
        except (ValueError, KeyError, TypeError):
            raise DamagedObject(f"the snapshot {key} is damaged: its description can't be read") from None
    return SnapshotContent(version, lines, body[_HEAD.size + keys_bytes :], description)


async def read_snapshot(bucket: Bucket, name: SnapshotName) -> SnapshotContent:
    """Raises ObjectMissing, DamagedObject, and other StoreErrors."""
    return decode_snapshot(await bucket.get(name.key), name.key)


async def snapshots_in(bucket: Bucket, folder: str) -> list[SnapshotName]:
    """Oldest first. Raises StoreError."""
    found = []
    async for some in bucket.list(f"{folder}/{SNAPSHOTS}"):
        for each in some:
            match = re.fullmatch(NAME, each.key.rpartition("/")[2])
            if match and (name := SnapshotName(folder, int(match[1]), int(match[2]))).key == each.key:
                found.append(name)
    return sorted(found)


async def snapshots_by_folder(bucket: Bucket) -> dict[str, list[SnapshotName]]:
    """The snapshots of all clusters that have used the URL. Raises StoreError."""
    folders = [folder for folder in await bucket.folders() if re.fullmatch(FOLDER, folder)]
    return {folder: names for folder in folders if (names := await snapshots_in(bucket, folder))}


def in_words(duration_ms: int) -> str:
    """A rough duration."""
    seconds = max(0, duration_ms) // 1000
    for unit, unit_s in (("days", 86_400), ("hours", 3_600), ("minutes", 60)):
        if seconds >= 2 * unit_s:
            return f"{seconds // unit_s} {unit}"
    return f"{seconds} s"
