"""An in-memory disk. A crash keeps everything that was synced and a random part of the rest.

It implements as much of ``runtime.disk.files.OsFiles`` as the metadata log needs, and is fast enough for thousands
of restarts. ``crash_disk`` does the same with real files, for whole nodes. Data is kept or lost per sector, and
directory changes per call. As on Linux, a failed sync loses pages and marks them clean.
"""

import copy
import errno
import os
import random
import threading
from collections.abc import Callable

from support.disks.sectors import Sectors

type Buffer = bytes | bytearray | memoryview


class PowerLoss(BaseException):
    """The machine stops in the middle of a call to the disk."""


class Inode(Sectors):
    """A file whose cached content is in memory too."""

    def __init__(self) -> None:
        super().__init__()
        self.cached = bytearray()

    def write(self, data: Buffer, position: int) -> None:
        if position > len(self.cached):
            self.cached.extend(bytes(position - len(self.cached)))
        self.cached[position : position + len(data)] = data
        self.touch(position, position + len(data))


class LossyDisk:
    """Every call first runs ``before_call(name)``, which may raise: OSError for a fault, PowerLoss for a crash."""

    def __init__(self, seed: int = 0) -> None:
        self.chance = random.Random(seed)
        self.before_call: Callable[[str], None] = lambda name: None
        self.free_space: int | None = None
        """Bytes that can still be written; None: no limit."""
        self.names: dict[str, Inode] = {}
        self.open_files: dict[int, Inode] = {}
        self._stable_names: dict[str, Inode] = {}
        self._folders: set[str] = set()
        self._next_fd = 100
        self._lock = threading.RLock()

    def clone(self) -> LossyDisk:
        """The disk as it is now, with its unsynced data. Later calls to this one don't affect the clone."""
        with self._lock:
            clone = LossyDisk(self.chance.getrandbits(32))
            clone.names, clone._stable_names, clone._folders = copy.deepcopy(
                (self.names, self._stable_names, self._folders)
            )
            return clone

    def crash(self) -> None:
        """Lose part of the unsynced data and close all descriptors. The next start finds what is left."""
        changed = {
            path
            for path in self._stable_names.keys() | self.names.keys()
            if self._stable_names.get(path) is not self.names.get(path)
        }
        for path in sorted(changed):
            if self.chance.random() < 0.5:
                self._set_stable_name(path)
        for inode in {id(inode): inode for inode in self._stable_names.values()}.values():
            inode.lose_some(inode.cached, self.chance)
            inode.cached = bytearray(inode.stable)
        self.names = dict(self._stable_names)
        self.open_files.clear()
        self.before_call = lambda name: None
        self.free_space = None

    def kill(self) -> None:
        """Simulate a process crash: the cache survives and descriptors are closed."""
        self.open_files.clear()
        self.before_call = lambda name: None

    def open(self, path: str, /, *, create: bool = False) -> int:
        with self._call("open"):
            if path not in self.names:
                if not create:
                    raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
                self.names[path] = Inode()
            self._next_fd += 1
            self.open_files[self._next_fd] = self.names[path]
            return self._next_fd

    def close(self, fd: int, /) -> None:
        del self.open_files[fd]

    def pread(self, fd: int, size: int, position: int, /) -> bytes:
        with self._call("pread"):
            return bytes(self.open_files[fd].cached[position : position + size])

    def pwrite(self, fd: int, data: Buffer, position: int, /) -> int:
        with self._lock:
            try:
                self._enter("pwrite")
            except OSError, PowerLoss:
                part = data[: self.chance.randint(0, len(data))]
                if part:
                    self.open_files[fd].write(part, position)
                raise
            inode = self.open_files[fd]
            growth = max(0, position + len(data) - len(inode.cached))
            if self.free_space is not None and growth > self.free_space:
                data = data[: len(data) - growth + self.free_space]
                if not data:
                    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
                growth = self.free_space
            if self.free_space is not None:
                self.free_space -= growth
            inode.write(data, position)
            return len(data)

    def fdatasync(self, fd: int, /) -> None:
        with self._lock:
            inode = self.open_files[fd]
            try:
                self._enter("fdatasync")
            except OSError:
                inode.lose_some(inode.cached, self.chance)
                raise
            inode.sync(inode.cached)

    def ftruncate(self, fd: int, size: int, /) -> None:
        with self._call("ftruncate"):
            inode = self.open_files[fd]
            inode.write_back_some(inode.cached, self.chance)
            if self.free_space is not None:
                self.free_space += max(0, len(inode.cached) - size)
            del inode.cached[size:]
            inode.cached.extend(bytes(size - len(inode.cached)))

    def size(self, fd: int, /) -> int:
        with self._call("size"):
            return len(self.open_files[fd].cached)

    def size_of(self, path: str, /) -> int | None:
        with self._call("size_of"):
            return len(self.names[path].cached) if path in self.names else None

    def replace(self, source: str, target: str, /) -> None:
        with self._call("replace"):
            self.names[target] = self.names.pop(source)

    def unlink(self, path: str, /) -> None:
        with self._call("unlink"):
            if path not in self.names:
                raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
            del self.names[path]

    def mkdir(self, path: str, mode: int = 0, /) -> None:
        with self._call("mkdir"):
            self._folders.add(path)

    def listdir(self, path: str, /) -> list[str]:
        with self._call("listdir"):
            return [os.path.basename(name) for name in self.names if os.path.dirname(name) == path]

    def exists(self, path: str, /) -> bool:
        with self._call("exists"):
            return path in self.names or path in self._folders

    def sync_folder(self, path: str, /) -> None:
        with self._call("sync_folder"):
            for name in self.names.keys() | self._stable_names.keys():
                if os.path.dirname(name) == path:
                    self._set_stable_name(name)

    def _set_stable_name(self, path: str) -> None:
        if path in self.names:
            self._stable_names[path] = self.names[path]
        else:
            self._stable_names.pop(path, None)

    def _enter(self, name: str) -> None:
        self.before_call(name)

    def _call(self, name: str) -> threading.RLock:
        self._enter(name)
        return self._lock
