"""Reads and writes that continue after a partial result, and atomic replacement of files by write, sync and rename."""

import contextlib
import errno
import os
import sys
from collections.abc import Iterator

from walrusmq.runtime.disk.files import Buffer, Files

UNFINISHED = ".new"
"""The suffix of unfinished files. The next start removes those that a crash left behind."""

MAX_SMALL_FILE_BYTES = 1 << 30
"""The most that `read_whole` reads. None of our metadata or index files is that large."""


@contextlib.contextmanager
def opened(files: Files, path: str, *, create: bool = False) -> Iterator[int]:
    """Keep a file open for a block. Raises OSError."""
    fd = files.open(path, create=create)
    try:
        yield fd
    finally:
        files.close(fd)


def write_exactly(files: Files, fd: int, data: Buffer, position: int) -> None:
    """Write everything. Raises OSError, possibly after writing a part."""
    view = memoryview(data)
    while view:
        written = files.pwrite(fd, view, position)
        if written <= 0:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        view = view[written:]
        position += written


def read_exactly(files: Files, fd: int, size: int, position: int) -> bytes:
    """`size` bytes starting at `position`; fewer only where the file ends. A pread may stop short of 2 GiB."""
    data = files.pread(fd, size, position)
    if len(data) == size or not data:
        return data
    parts = [data]
    got = len(data)
    while got < size:
        data = files.pread(fd, size - got, position + got)
        if not data:
            break
        parts.append(data)
        got += len(data)
    return b"".join(parts)


def read_file(files: Files, path: str, max_bytes: int = sys.maxsize) -> bytes:
    """The content of a file. Raises FileNotFoundError."""
    fd = files.open(path)
    try:
        return read_exactly(files, fd, min(files.size(fd), max_bytes), 0)
    finally:
        files.close(fd)


def read_whole(files: Files, path: str) -> bytes | None:
    """The content of a small file; None if there is none. Raises OSError if it can't be read."""
    try:
        return read_file(files, path, MAX_SMALL_FILE_BYTES)
    except FileNotFoundError:
        return None


def write_whole(files: Files, path: str, data: Buffer) -> None:
    """Create or replace a file atomically. Until its folder is synced, a power loss may bring the old content back."""
    files.close(_replace(files, path, data, folders_to_sync=()))


def write_durably(files: Files, path: str, data: Buffer) -> None:
    """Like `create_durably`, but close the file."""
    files.close(create_durably(files, path, data))


def create_durably(files: Files, path: str, data: Buffer) -> int:
    """Create or replace a file with this content. Returns it open.

    When it returns, content and name are on stable storage. If it raises, the file may have either its old content or
    the new.
    """
    return _replace(files, path, data, folders_to_sync=(os.path.dirname(path),))


def _replace(files: Files, path: str, data: Buffer, folders_to_sync: tuple[str, ...]) -> int:
    aside = path + UNFINISHED
    fd = files.open(aside, create=True)
    try:
        files.ftruncate(fd, 0)
        write_exactly(files, fd, data, 0)
        files.fdatasync(fd)

        files.replace(aside, path)
        for folder in folders_to_sync:
            files.sync_folder(folder)
    except BaseException:
        files.close(fd)
        with contextlib.suppress(OSError):  # free the space, in case the disk is full
            files.unlink(aside)
        raise
    return fd


def remove_if_present(files: Files, path: str) -> None:
    """Remove a file, unless it is already gone. Raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        files.unlink(path)


def remove_durably(files: Files, path: str) -> None:
    """Remove a file if it is there, so that no power loss brings it back. Raises OSError."""
    if files.exists(path):
        files.unlink(path)
        files.sync_folder(os.path.dirname(path))


def remove_unfinished(files: Files, folder: str) -> None:
    """Remove unfinished files that a crash left behind."""
    for name in files.listdir(folder):
        if name.endswith(UNFINISHED):
            files.unlink(os.path.join(folder, name))
