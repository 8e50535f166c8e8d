"""Disk space that is set aside for the metadata log.

Deleting a topic and applying retention both free space, but each must write a command first. Without a reserve, a full
disk would refuse that command and stay full.
"""

from __future__ import annotations

import contextlib
import logging
import os
from collections.abc import Iterator

from walrusmq.runtime.files import Files
from walrusmq.runtime.whole_files import write_exactly

logger = logging.getLogger("walrusmq.metadata")

RESERVE_BYTES = 128 << 10
"""Room for over a thousand deletions."""
BLOCK_BYTES = 4096
"""Most file systems allocate space in blocks of this size."""


class Reserve:
    """A file that only takes up space. It is never read or synced. Calls block on the disk, and raise nothing."""

    def __init__(self, folder: str, files: Files) -> None:
        self._path = os.path.join(folder, "reserve")
        self._files = files
        self._is_full = False

    def fill(self) -> None:
        """Grow to full size, or as far as the disk allows."""
        if self._is_full:
            return
        try:
            with self._opened() as (fd, size):
                # a file system that compresses would store zeros in no space at all
                write_exactly(self._files, fd, os.urandom(max(0, RESERVE_BYTES - size)), size)
            self._is_full = True
        except OSError as error:
            logger.debug("%s can't be filled yet: %s", self._path, error)

    def release(self, wanted_bytes: int) -> bool:
        """Free this much space, rounded up to whole blocks. Return False if there isn't enough left.

        The rest stays reserved, because producers would take it at once.
        """
        self._is_full = False
        try:
            with self._opened() as (fd, size):
                if size < wanted_bytes:
                    return False
                self._files.ftruncate(fd, (size - wanted_bytes) // BLOCK_BYTES * BLOCK_BYTES)
        except OSError as error:
            logger.debug("%s can't be released: %s", self._path, error)
            return False
        return True

    @contextlib.contextmanager
    def _opened(self) -> Iterator[tuple[int, int]]:
        """The file's descriptor and size."""
        fd = self._files.open(self._path, create=True)
        try:
            yield fd, self._files.size(fd)
        finally:
            self._files.close(fd)
