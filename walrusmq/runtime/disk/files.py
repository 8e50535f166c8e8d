"""Every call that a node makes to its disk. A Node is given a `Files`, so that tests can delay, fail or drop calls.

Paths are absolute strings, sizes and positions are bytes. All calls may raise OSError.
"""

import errno
import os
import stat
from typing import Protocol

from walrusmq.runtime.disk import shared_files
from walrusmq.runtime.system import PLAIN, native, system

FOLDER_MODE = 0o755
CLOSED_MODE = 0o700
"""For the data folder and the folders directly in it, since a user may have made the data folder, and left it open.

Deeper folders have `FOLDER_MODE`, so that a ``chmod`` of the closed ones also opens the partitions that come later.
"""

type Buffer = bytes | bytearray | memoryview


class Files(Protocol):
    """The disk as the broker sees it. Calls are made from the event loop's thread and from background threads."""

    def open(self, path: str, /, *, create: bool = False) -> int:
        """A descriptor for reading and writing. FileNotFoundError if there is no file and `create` is False."""
        ...

    def close(self, fd: int, /) -> None: ...

    def pread(self, fd: int, size: int, position: int, /) -> bytes:
        """Up to `size` bytes; fewer only at the file's end."""
        ...

    def pwrite(self, fd: int, data: Buffer, position: int, /) -> int:
        """Returns the number of bytes written, which may be short if the disk is full."""
        ...

    def fdatasync(self, fd: int, /) -> None:
        """Return once the file's bytes and its size are on stable storage."""
        ...

    def ftruncate(self, fd: int, size: int, /) -> None: ...

    def size(self, fd: int, /) -> int: ...

    def size_of(self, path: str, /) -> int | None:
        """The file's size by its path; None if there is no file."""
        ...

    def modified_ms(self, path: str, /) -> int:
        """When the file was last written, in ms since 1970. FileNotFoundError if there is none."""
        ...

    def set_modified_ms(self, path: str, written_ms: int, /) -> None: ...

    def replace(self, source: str, target: str, /) -> None:
        """Rename a file, atomically replacing the target."""
        ...

    def unlink(self, path: str, /) -> None: ...

    def mkdir(self, path: str, mode: int = FOLDER_MODE, /) -> None:
        """Create a folder in an existing parent. Does nothing if it already exists."""
        ...

    def listdir(self, path: str, /) -> list[str]: ...

    def exists(self, path: str, /) -> bool: ...

    def sync_folder(self, path: str, /) -> None:
        """Return once the names in the folder (files made, renamed, removed) are on stable storage."""
        ...

    def free_bytes(self, path: str, /) -> int:
        """The bytes available to an unprivileged user on the file system of `path`."""
        ...

    def total_bytes(self, path: str, /) -> int:
        """The size of the file system of `path`."""
        ...

    def remove_tree(self, path: str, /) -> None:
        """Remove a folder and its contents. Does nothing if it doesn't exist."""
        ...

    def folder_id(self, path: str, /) -> int:
        """An id that distinguishes a folder or a file from a copy of it. Its lowest 64 bits are the inode number."""
        ...

    def boot_id(self) -> str:
        """An id that changes at each boot, or "" if unknown. While it is unchanged, even unsynced writes survive."""
        ...


class OsFiles:
    """The real disk. Hot-path calls go straight to the system's functions, with no Python frame in between."""

    close = staticmethod(os.close)
    pread = staticmethod(native.pread)
    pwrite = staticmethod(native.pwrite)
    fdatasync = staticmethod(system.sync_data)
    ftruncate = staticmethod(native.ftruncate)
    replace = staticmethod(shared_files.replace)
    unlink = staticmethod(shared_files.remove)
    listdir = staticmethod(os.listdir)
    exists = staticmethod(os.path.exists)

    def open(self, path: str, /, *, create: bool = False) -> int:
        return shared_files.when_free(path, lambda: system.open(path, create=create))

    def size(self, fd: int, /) -> int:
        return os.fstat(fd).st_size

    def size_of(self, path: str, /) -> int | None:
        try:
            return os.stat(path).st_size
        except FileNotFoundError:
            return None

    def modified_ms(self, path: str, /) -> int:
        return os.stat(path).st_mtime_ns // 1_000_000

    def set_modified_ms(self, path: str, written_ms: int, /) -> None:
        os.utime(path, ns=(written_ms * 1_000_000,) * 2)

    def mkdir(self, path: str, mode: int = FOLDER_MODE, /) -> None:
        try:
            os.mkdir(path, mode)
        except FileExistsError:
            if not os.path.isdir(path):
                raise

    def sync_folder(self, path: str, /) -> None:
        if not system.can_open_folders:
            return
        fd = os.open(path, os.O_RDONLY | PLAIN)
        try:
            system.sync(fd)
        except OSError as error:
            if error.errno != errno.EINVAL:  # some shared folders of virtual machines have no such sync
                raise
        finally:
            os.close(fd)

    def free_bytes(self, path: str, /) -> int:
        return system.free_and_total_bytes(path)[0]

    def total_bytes(self, path: str, /) -> int:
        return system.free_and_total_bytes(path)[1]

    def remove_tree(self, path: str, /) -> None:
        try:
            names = os.listdir(path)
        except FileNotFoundError:
            return
        for name in names:
            inner = os.path.join(path, name)
            if stat.S_ISDIR(os.lstat(inner).st_mode):
                self.remove_tree(inner)
            else:
                shared_files.remove(inner)
        os.rmdir(path)

    def folder_id(self, path: str, /) -> int:
        # Include the creation time, because a restored copy often reuses the deleted original's inode number.
        return system.created_ns(path) << 64 | os.stat(path).st_ino % 2**64

    def boot_id(self) -> str:
        return system.boot_id()


def keep_to_owner(path: str) -> None:
    """Take all permissions on a file or folder away from its group and from others. Raises OSError."""
    mode = stat.S_IMODE(os.stat(path).st_mode)
    if mode & (stat.S_IRWXG | stat.S_IRWXO):
        os.chmod(path, mode & ~(stat.S_IRWXG | stat.S_IRWXO))
