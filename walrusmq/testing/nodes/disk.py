"""The disk of a broker whose data lasts as long as its test."""

import errno
import os
import shutil
import tempfile
import weakref

from walrusmq.runtime.disk.files import FOLDER_MODE, Buffer, OsFiles
from walrusmq.runtime.system import native

KILLED = "this broker was killed"
FOLDER_PREFIX = f"walrusmq-{os.urandom(5).hex()}-"
"""Marks the folders of this process, so that they can be found after its death."""


class TemporaryDisk(OsFiles):
    """Real files that are never synced, because they needn't survive a power loss.

    Once the disk is cut off, the files stop changing, as if the process had been killed.
    """

    def __init__(self) -> None:
        self.is_cut_off = False

    def fdatasync(self, fd: int, /) -> None:
        """Skip the sync."""

    def sync_folder(self, path: str, /) -> None:
        """Skip the sync."""

    def boot_id(self) -> str:
        """Return a constant, because the machine never reboots during a test."""
        return "temporary"

    def folder_id(self, path: str, /) -> int:
        """Return a constant. A node uses this id to detect a restored folder, and a test's folder is never restored."""
        return 0

    def open(self, path: str, /, *, create: bool = False) -> int:
        self._check()
        return super().open(path, create=create)

    def pwrite(self, fd: int, data: Buffer, position: int, /) -> int:  # type: ignore[override]
        self._check()
        return native.pwrite(fd, data, position)

    def ftruncate(self, fd: int, size: int, /) -> None:
        self._check()
        native.ftruncate(fd, size)

    def replace(self, source: str, target: str, /) -> None:  # type: ignore[override]
        self._check()
        super().replace(source, target)

    def unlink(self, path: str, /) -> None:  # type: ignore[override]
        self._check()
        super().unlink(path)

    def mkdir(self, path: str, mode: int = FOLDER_MODE, /) -> None:
        self._check()
        super().mkdir(path, mode)

    def remove_tree(self, path: str, /) -> None:
        self._check()
        super().remove_tree(path)

    def _check(self) -> None:
        if self.is_cut_off:
            raise OSError(errno.EBADF, KILLED)  # EBADF doesn't count as a disk failure


class TemporaryFolder:
    """A temporary folder. Unlike a TemporaryDirectory, it survives the exit of a forked process."""

    def __init__(self) -> None:
        self.name = tempfile.mkdtemp(prefix=FOLDER_PREFIX)
        self.remove = weakref.finalize(self, self._remove, self.name, os.getpid())

    @staticmethod
    def _remove(path: str, owner_pid: int) -> None:
        if os.getpid() == owner_pid and os.path.exists(path):
            shutil.rmtree(path)
