"""Notes how far each open log has come, so that a start can tell whether a backup has all of it.

The metadata has the sizes of sealed segments, but doesn't even say whether an open segment has records. These notes are
in ``metadata/``, which a backup copies first. So a complete backup has at least what they say.

The file is overwritten in place, and never synced. Each entry has a checksum, and stays true as its log grows. So a
torn or outdated file only proves less.
"""

import logging
from functools import partial
from struct import Struct
from typing import TYPE_CHECKING, NamedTuple
from zlib import crc32

from walrusmq.runtime.disk.whole_files import opened, read_whole, write_exactly
from walrusmq.runtime.work.tasks import Tasks
from walrusmq.segments.log.partition_folder import TOPIC_ID_BYTES
from walrusmq.segments.restarts.folder_use import METADATA_FOLDER

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from walrusmq.runtime.disk.files import Files
    from walrusmq.runtime.timing.time_slicer import TimeSlicer
    from walrusmq.segments.log.open_log import OpenLog
    from walrusmq.segments.resources import StoreResources
    from walrusmq.segments.segment import PartitionKey

logger = logging.getLogger("walrusmq.segments")

LOG_ENDS_FILE = f"{METADATA_FOLDER}/log-ends"
NOTE_S = 1.0
LOGS_PER_S = 1000
"""A node with more logs notes them less often, so that this takes a thousandth or two of its time."""

_FIELDS = Struct(f">{TOPIC_ID_BYTES}sIQqqq")
_ENTRY_BYTES = _FIELDS.size + 4


class LogEnd(NamedTuple):
    """What a segment's log has had for sure. The names are those of `SealedSegment`."""

    id: int
    first_offset: int
    end_offset: int
    size_bytes: int


def read_log_ends(files: Files, data_folder: str) -> dict[PartitionKey, LogEnd]:
    """The file's intact entries. Raises OSError."""
    content = read_whole(files, f"{data_folder}/{LOG_ENDS_FILE}") or b""
    ends = {}
    for start in range(0, len(content), _ENTRY_BYTES):
        entry = content[start : start + _ENTRY_BYTES]
        if len(entry) == _ENTRY_BYTES and entry == _with_checksum(entry[: _FIELDS.size]):
            topic_id, index, *end = _FIELDS.unpack_from(entry)
            ends[topic_id, index] = LogEnd(*end)
    return ends


def _with_checksum(fields: bytes) -> bytes:
    return fields + crc32(fields).to_bytes(4)


class LogEnds:
    """Keeps the file up to date while `is_enabled`. It is only evidence, so a disk that refuses it stops nothing."""

    def __init__(
        self,
        resources: StoreResources,
        data_folder: str,
        open_logs: Callable[[], Iterable[OpenLog]],
        slicer: TimeSlicer,
        is_enabled: Callable[[], bool],
    ) -> None:
        self._resources = resources
        self._path = f"{data_folder}/{LOG_ENDS_FILE}"
        self._open_logs = open_logs
        self._slicer = slicer
        self._is_enabled = is_enabled
        self._tasks = Tasks(logger)
        self._pause_s = NOTE_S
        self._written: bytes | None = None

    async def start(self) -> None:
        """Call this once the logs are open."""
        await self._note()
        self._tasks.every(lambda: self._pause_s, self._note, "noting the logs' ends")

    async def stop(self) -> None:
        """Note the ends for the last time."""
        await self._tasks.end()
        await self._note()

    async def _note(self) -> None:
        if not self._is_enabled():
            return

        logs = list(self._open_logs())
        self._pause_s = max(NOTE_S, len(logs) / LOGS_PER_S)
        content = b"".join([_encode(log) async for log in self._slicer.each(logs) if log.synced_position])
        if content == self._written:
            return

        try:
            await self._resources.background.of(0).run(partial(self._write, content))
        except OSError as error:
            logger.debug("%s can't be updated: %s", self._path, error)
        else:
            self._written = content

    def _write(self, content: bytes) -> None:
        files = self._resources.files
        with opened(files, self._path, create=True) as fd:
            write_exactly(files, fd, content, 0)
            files.ftruncate(fd, len(content))


def _encode(log: OpenLog) -> bytes:
    end = LogEnd(log.segment.id, log.segment.first_offset, log.synced_offset, log.synced_position)
    return _with_checksum(_FIELDS.pack(log.folder.topic_id, log.folder.index, *end))
