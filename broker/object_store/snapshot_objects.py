"""Snapshots of the metadata as objects: their names, their format, and how they are found.

    FOLDER/snapshots/INDEX-TIME     INDEX is the last entry of the metadata log in it, and TIME is in ms
        magic, CRC-32C of the rest, format version, size of the keys; the keys, a line each; the cluster image

The list of keys may begin with a line of "#" and a `Description`. Earlier releases read that line as a harmless key.
Later formats must begin in the same way, so that every version can tell which objects a snapshot needs.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from io import BytesIO
from itertools import chain
from struct import Struct
from typing import NamedTuple

from walrusmq.broker.bucket_interface import Bucket
from walrusmq.broker.metadata.snapshot import UnreadableSnapshot
from walrusmq.broker.object_store.bucket import PART_BYTES, SNAPSHOTS
from walrusmq.broker.object_store.lineage import Description
from walrusmq.broker.object_store.objects import CorruptObject
from walrusmq.protocol.records.crc import crc32c
from walrusmq.runtime.disk.files import Buffer
from walrusmq.runtime.timing.time_slicer import Steps, TimeSlicer

FORMAT_VERSION = 1
FOLDER = r"([^/]+)-[0-9a-f]{12}"
"""The pattern of a cluster's folder: the cluster id, and a random suffix."""
NAME = r"([0-9]{1,18})-([0-9]{1,14})"
STEP_BYTES = 1 << 16
READ_BYTES = 1 << 20

_MAGIC = b"WALRUSRS"
_PREFIX = Struct(">8sI")
_HEAD = Struct(">HQ")
_START_BYTES = _PREFIX.size + _HEAD.size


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
    """A verified snapshot, without its keys."""

    version: int
    rest: bytes
    description: Description | None

    def image(self) -> bytes:
        """The encoded cluster metadata. Raises UnreadableSnapshot."""
        if self.version > FORMAT_VERSION:
            raise UnreadableSnapshot(f"it has format {self.version}, and this version reads up to {FORMAT_VERSION}")
        return self.rest


def encode_snapshot(
    keys: Callable[[], Iterable[list[str]]], image: bytes, description: Description | None = None
) -> Steps[tuple[int, Iterator[Buffer]]]:
    """Returns a snapshot's size, and its bytes in small pieces.

    ``keys`` gives the same keys at each call, some at a time. They are encoded three times instead of being kept.
    """

    def lines() -> Iterator[bytes]:
        yield b"" if description is None else f"#{description.encode()}\n".encode()
        yield from ("\n".join([*some, ""]).encode() for some in keys())

    def body() -> Iterator[Buffer]:
        yield _HEAD.pack(FORMAT_VERSION, keys_bytes)
        yield from lines()
        yield from _pieces(image)

    keys_bytes = checksum = 0
    for some_lines in lines():
        keys_bytes += len(some_lines)
        yield
    for piece in body():
        checksum = crc32c(piece, checksum)
        yield
    return _PREFIX.size + _HEAD.size + keys_bytes + len(image), chain([_PREFIX.pack(_MAGIC, checksum)], body())


class SnapshotDecoder:
    """Takes a snapshot's bytes in order. Only `end` verifies them.

    With ``on_keys``, it passes the keys on as they come, and drops the image. Otherwise it keeps only the image.
    """

    def __init__(self, key: str, on_keys: Callable[[list[str]], object] | None = None) -> None:
        self._key = key
        self._on_keys = on_keys
        self._start = b""
        self._checksum = 0
        self._keys_left = 0
        self._first_line: bytes | None = None
        self._begun_line = b""
        self._rest = BytesIO()

    def feed(self, data: Buffer) -> Steps[None]:
        """The first piece must have the whole head, unless the object is shorter."""
        view = memoryview(data)
        if not self._start:
            self._start = bytes(view[:_START_BYTES])
            view = view[_START_BYTES:]
            self._checksum = crc32c(self._start[_PREFIX.size :])
            self._keys_left = _HEAD.unpack_from(self._start, _PREFIX.size)[1] if len(view) else 0

        for piece in _pieces(view):
            self._checksum = crc32c(piece, self._checksum)
            lines = piece[: self._keys_left]
            rest = piece[self._keys_left :]
            self._keys_left -= len(lines)
            if self._on_keys is None:
                self._rest.write(rest)
            if lines and (self._on_keys is not None or self._first_line is None):
                self._split(lines)
            yield

    def _split(self, text: memoryview) -> None:
        *lines, self._begun_line = (self._begun_line + text).split(b"\n")
        if lines and self._first_line is None:
            self._first_line = lines.pop(0) if lines[0].startswith(b"#") else b""
        if self._on_keys is not None:
            self._on_keys([line.decode(errors="replace") for line in lines])

    def end(self) -> SnapshotContent:
        """Verify the checksum after the last bytes, and return the content. Raises CorruptObject."""
        if len(self._start) < _START_BYTES or _PREFIX.unpack_from(self._start) != (_MAGIC, self._checksum):
            raise CorruptObject(f"the snapshot {self._key} is damaged: its checksum doesn't match")
        try:
            description = Description.decode(self._first_line[1:]) if self._first_line else None
        except ValueError, KeyError, TypeError:
            raise CorruptObject(f"the snapshot {self._key} is damaged: its description can't be read") from None
        return SnapshotContent(_HEAD.unpack_from(self._start, _PREFIX.size)[0], self._rest.getvalue(), description)


def _pieces(data: Buffer) -> Iterator[memoryview]:
    view = memoryview(data)
    return (view[at : at + STEP_BYTES] for at in range(0, len(view), STEP_BYTES))


async def write_snapshot(
    bucket: Bucket, name: SnapshotName, size_bytes: int, pieces: Iterator[Buffer], slicer: TimeSlicer
) -> None:
    """Upload what `encode_snapshot` has returned. Raises StoreError."""
    if size_bytes > PART_BYTES:
        await bucket.put_parts(name.key, slicer.each(pieces))
        return

    whole = BytesIO()
    async for piece in slicer.each(pieces):
        whole.write(piece)
    await bucket.put(name.key, whole.getvalue())


async def read_snapshot(
    bucket: Bucket, name: SnapshotName, slicer: TimeSlicer, on_keys: Callable[[list[str]], object] | None = None
) -> SnapshotContent:
    """See `SnapshotDecoder` for ``on_keys``. Raises ObjectMissing, CorruptObject, and other StoreErrors."""
    decoder = SnapshotDecoder(name.key, on_keys)
    size_bytes = await bucket.size_of(name.key)
    for at in range(0, size_bytes, READ_BYTES):
        await slicer.run(decoder.feed(await bucket.get(name.key, at, min(at + READ_BYTES, size_bytes))))
    return decoder.end()


async def snapshots_in(bucket: Bucket, folder: str) -> list[SnapshotName]:
    """Oldest first. Raises StoreError."""
    found = []
    async for some in bucket.list(f"{folder}/{SNAPSHOTS}"):
        for listed in some:
            match = re.fullmatch(NAME, listed.key.rpartition("/")[2])
            if match and (name := SnapshotName(folder, int(match[1]), int(match[2]))).key == listed.key:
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
