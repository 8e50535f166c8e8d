"""Whole files of a sealed segment, read on one node and written on another, part by part.

Files keep temporary names until they are complete and synced, so an interrupted copy has no effect. All calls are made
on a thread, and may raise OSError.
"""

from __future__ import annotations

from walrusmq.runtime.files import Files
from walrusmq.runtime.whole_files import UNFINISHED, read_exactly, write_exactly
from walrusmq.segments.log.partition_folder import LOG, OF_A_LOG, PRODUCERS, PartitionFolder

PART_BYTES = 1 << 20
"""What is read, sent and synced at a time."""
COPIED = (*OF_A_LOG, PRODUCERS)
"""A segment's files by their suffixes, the log first. All but the log can be missing."""


class PartOutOfOrder(OSError):
    """A part doesn't continue the existing data, so the copy must restart."""


def read_part(files: Files, path: str, position: int, end: int | None) -> bytes:
    """The next part of a file, up to ``end`` if given. Empty past the end, or if the file doesn't exist."""
    size = PART_BYTES if end is None else min(PART_BYTES, end - position)
    try:
        fd = files.open(path)
    except FileNotFoundError:
        return b""
    try:
        return read_exactly(files, fd, size, position)
    finally:
        files.close(fd)


def write_part(files: Files, path: str, position: int, data: bytes) -> None:
    """Append a part to the file. The first part starts the file afresh."""
    fd = files.open(path + UNFINISHED, create=True)
    try:
        if position == 0:
            files.ftruncate(fd, 0)
        elif files.size(fd) != position:
            raise PartOutOfOrder(f"{path} has {files.size(fd)} bytes, not {position}")
        write_exactly(files, fd, data, position)
        files.fdatasync(fd)
    finally:
        files.close(fd)


def begin_copy(files: Files, folder: PartitionFolder, segment_id: int, generation: int) -> None:
    """Make the folder, and remove what an earlier copy has left."""
    parents = folder.create(folder.file(segment_id, LOG, generation))
    for suffix in COPIED:
        unfinished = copied_path(folder, segment_id, generation, suffix) + UNFINISHED
        if files.exists(unfinished):
            files.unlink(unfinished)
    for parent in parents:
        files.sync_folder(parent)


def finish_copy(files: Files, folder: PartitionFolder, segment_id: int, generation: int, written_ms: int = -1) -> None:
    """Rename the complete files to their final names, the log last. The log gets this time, unless it is -1."""
    if written_ms >= 0:
        files.set_modified_ms(folder.file(segment_id, LOG, generation) + UNFINISHED, written_ms)
    for suffix in reversed(COPIED):
        path = copied_path(folder, segment_id, generation, suffix)
        if suffix == LOG or files.exists(path + UNFINISHED):
            files.replace(path + UNFINISHED, path)
    files.sync_folder(folder.path)


def copied_path(folder: PartitionFolder, segment_id: int, generation: int, suffix: str) -> str:
    """Where one of a segment's files is."""
    return folder.file(segment_id, suffix, generation if suffix in OF_A_LOG else 0)
