"""A reserve of disk space, which lets a node with a full disk still make the writes that free space.

Deleting a topic and applying retention both free space. But first the node may have to start, vote in an election,
catch up with the metadata log, and store the command. Each of these writes a little, so without a reserve a full disk
would stay full.
"""

import contextlib
import errno
import logging
import os
from collections.abc import Callable, Iterator
from functools import partial
from threading import Lock
from typing import Any, cast

from walrusmq.runtime.disk.files import FOLDER_MODE, Buffer, Files
from walrusmq.runtime.disk.whole_files import write_exactly

logger = logging.getLogger("walrusmq.metadata")


RESERVE_BYTES = 128 << 10
"""Room for over a thousand deletions."""
CATCH_UP_BYTES = 2 << 20
"""The extra reserve of a cluster's member, for the entries that it may miss while it is down."""
TIGHT_PERCENT = 15
"""Once this much of its reserve is in use, a cluster's member keeps its log short."""
SHORT_LOG_PERCENT = 10
"""It then takes a snapshot whenever the log has grown by this much of the reserve."""
BLOCK_BYTES = 4096
"""Most file systems allocate space in blocks of this size."""
NO_SPACE = (errno.ENOSPC, errno.EDQUOT)


class Reserve:
    """A file in the metadata folder that only takes up space. It is never read.

    Calls block on the disk, and raise nothing. Any thread may make them.
    """

    def __init__(self, folder: str, files: Files) -> None:
        self._path = os.path.join(folder, "reserve")
        self._files = files
        self._size_bytes = RESERVE_BYTES
        self._resizing = Lock()
        """Held from reading the file's size to changing it. A write beyond the end would leave a hole."""
        self._is_member = False
        self.files = self.files_within(100)
        """A wrapper of the file system. If a write finds the disk full, it frees space from the reserve and retries."""
        self.used_percent = 0
        """How much of the reserve was missing after the last `fill`."""

    @property
    def max_log_bytes(self) -> int | None:
        """How far the log may grow between two snapshots, while the disk of a cluster's member is full.

        The other members may have room, and keep committing entries. If those used up the reserve, this node would
        never learn of the deletions that free its disk.
        """
        if self._is_member and self.used_percent >= TIGHT_PERCENT:
            return self._size_bytes * SHORT_LOG_PERCENT // 100
        return None

    def files_within(self, percent: int) -> Files:
        """Like `files`, but a write fails if more than this much of the reserve would be in use after it."""
        return cast("Files", _DrawingFiles(self._files, self, percent))

    def percent_used_by(self, size_bytes: int) -> int:
        """How much of the reserve is in use once this much more is written. 0 if the disk doesn't say."""
        try:
            room_bytes = self._files.free_bytes(os.path.dirname(self._path)) - size_bytes
            if room_bytes < self._size_bytes:
                room_bytes += self._files.size_of(self._path) or 0
        except OSError as error:
            logger.debug("%s can't be measured: %s", self._path, error)
            return 0
        return self._percent_missing(room_bytes)

    def grow(self, snapshot_bytes: int) -> None:
        """Reserve extra space for catching up with the cluster, even if the snapshot doubles in size meanwhile."""
        size_bytes = RESERVE_BYTES + CATCH_UP_BYTES + 2 * snapshot_bytes
        self._is_member = True
        self._fill_to(size_bytes)
        self._size_bytes = size_bytes  # only now, or a commit's call of `fill` would write the same bytes

    def fill(self) -> None:
        """Grow to full size, or as far as the disk allows."""
        if self._fill_to(self._size_bytes):
            self.used_percent = 0
            return
        with contextlib.suppress(OSError):  # `_fill_to` has logged it
            self.used_percent = self._percent_missing(self._files.size_of(self._path) or 0)

    def _percent_missing(self, left_bytes: int) -> int:
        return max(0, 100 - 100 * left_bytes // self._size_bytes)

    def _fill_to(self, wanted_bytes: int) -> bool:
        """Return whether the file has this size now.

        The growth is synced. Otherwise a power loss would free the space, and another program could take it.
        """
        try:
            found_bytes = self._files.size_of(self._path)
            if (found_bytes or 0) >= wanted_bytes:
                return True

            with self._open_file() as (fd, size):
                try:
                    while self._extend(fd, wanted_bytes):
                        pass
                finally:
                    if self._files.size(fd) > size:
                        self._files.fdatasync(fd)
                    if found_bytes is None:
                        self._files.sync_folder(os.path.dirname(self._path))
        except OSError as error:
            logger.debug("%s can't be filled yet: %s", self._path, error)
            return False
        return True

    def _extend(self, fd: int, wanted_bytes: int) -> bool:
        """Append one piece to the file. Returns whether more is missing. Raises OSError."""
        with self._resizing:
            size = self._files.size(fd)
            piece_bytes = min(wanted_bytes - size, RESERVE_BYTES)
            if piece_bytes > 0:  # a file system that compresses would store zeros in no space at all
                write_exactly(self._files, fd, os.urandom(piece_bytes), size)
            return size + piece_bytes < wanted_bytes

    def release(self, wanted_bytes: int, percent: int = 100) -> bool:
        """Free this much space, rounded up to whole blocks. Return False if that would use more than ``percent``.

        The rest stays reserved, because producers would immediately fill any extra free space.
        """
        try:
            if not self._files.size_of(self._path):
                return False
            with self._resizing, self._open_file() as (fd, size):
                if size - wanted_bytes < self._size_bytes * (100 - percent) // 100:
                    return False
                self._files.ftruncate(fd, (size - wanted_bytes) // BLOCK_BYTES * BLOCK_BYTES)
        except OSError as error:
            logger.debug("%s can't be released: %s", self._path, error)
            return False
        return True

    @contextlib.contextmanager
    def _open_file(self) -> Iterator[tuple[int, int]]:
        """The file's descriptor and size."""
        fd = self._files.open(self._path, create=True)
        try:
            yield fd, self._files.size(fd)
        finally:
            self._files.close(fd)


class _DrawingFiles:
    """Frees reserved space and retries when the disk is full.

    It loops, since another writer may use the space first.
    """

    def __init__(self, files: Files, reserve: Reserve, percent: int) -> None:
        self._files = files
        self._percent = percent
        self._reserve = reserve
        self._has_drawn = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._files, name)

    def open(self, path: str, /, *, create: bool = False) -> int:
        return self._with_space(BLOCK_BYTES, partial(self._files.open, path, create=create))

    def pwrite(self, fd: int, data: Buffer, position: int, /) -> int:
        return self._with_space(max(1, len(data)), partial(self._files.pwrite, fd, data, position))

    def mkdir(self, path: str, mode: int = FOLDER_MODE, /) -> None:
        self._with_space(BLOCK_BYTES, partial(self._files.mkdir, path, mode))

    def replace(self, source: str, target: str, /) -> None:
        """Replace a file, and refill the reserve with the freed space, so that repeated elections can't drain it."""
        self._with_space(BLOCK_BYTES, partial(self._files.replace, source, target))
        if self._has_drawn:
            self._has_drawn = False
            self._reserve.fill()

    def _with_space[T](self, size_bytes: int, call: Callable[[], T]) -> T:
        while True:
            try:
                return call()
            except OSError as error:
                if error.errno not in NO_SPACE or not self._reserve.release(size_bytes, self._percent):
                    raise
                self._has_drawn = True
