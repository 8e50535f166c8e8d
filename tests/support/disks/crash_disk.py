"""A disk that fails on demand and loses unsynced data when the power is cut.

It is a `runtime.disk.files.Files` with real files and descriptors, so a whole node can run on it. The real files
act as the page cache. The disk also tracks what has reached the medium: data per sector, names per directory entry.
After `power_off`, every call fails. `power_on` rewrites the folder as a restarted machine would find it, with
everything that was synced and a part of the rest that depends on the seed.

    disk = CrashDisk(seed)
    disk.fail("fdatasync", errno.EIO)           # the next call of that name fails
    disk.room = 4096                            # bytes that still fit
    with disk.held("fdatasync"): ...            # its calls wait
    disk.power_off(); await store.stop(); disk.power_on()
"""

import contextlib
import errno
import os
import random
import shutil
import threading
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from support.disks.sectors import SECTOR_BYTES, Sectors
from support.timing.watched_threads import resting

from walrusmq.runtime.disk.files import FOLDER_MODE, Buffer, OsFiles
from walrusmq.runtime.system import native
from walrusmq.segments.log.expected_files import EXPECTED_FILE
from walrusmq.segments.restarts.progress import PROGRESS_FILE


class PowerIsOff(OSError):
    """The machine is off: nothing has any effect."""

    def __init__(self) -> None:
        super().__init__(errno.EIO, "the power is off")


class _Folder(Sectors):
    """A folder has no content of its own: its names are entries."""


class CrashDisk(OsFiles):
    """Thread-safe, like the real disk."""

    def __init__(self, folder: Path, seed: int = 0) -> None:
        self._root = str(folder)
        self.chance = random.Random(seed)
        self._room: int | None = None
        self.boots = 1
        """How often the machine has started."""
        self.calls: list[str] = []
        """The names of all calls that change something, in order."""
        self._faults: Counter[tuple[str, str, int]] = Counter()
        """How many more times each fault strikes."""
        self._off_at: int | None = None
        self._is_off = False
        self._lock = threading.RLock()
        self._was_off = False
        self._gates: dict[str, threading.Event] = {}
        self.held_calls: list[str] = []
        """The calls that `held` has blocked so far."""
        self._live: dict[str, Sectors] = {}
        self._stable: dict[str, Sectors] = {}
        self._inodes: dict[int, Sectors] = {}
        self._paths: dict[int, str] = {}

    @property
    def room(self) -> int | None:
        """Free space in bytes, or None for no limit. Without the lock, a removal in progress could undo a change."""
        return self._room

    @room.setter
    def room(self, room: int | None) -> None:
        with self._lock:
            self._room = room

    def fail(self, call: str, error: int = errno.EIO, *, path: str = "", times: int = 1) -> None:
        """Fail the next calls with that name whose path contains `path`."""
        with self._lock:
            self._faults += Counter({(call, path.replace(os.sep, "/"), error): times})

    def heal(self) -> None:
        """Clear all injected faults."""
        with self._lock:
            self._faults.clear()
        self.room = None

    @contextlib.contextmanager
    def held(self, call: str) -> Iterator[None]:
        """Block calls with that name until the block exits."""
        gate = self._gates[call] = threading.Event()
        try:
            yield
        finally:
            del self._gates[call]
            gate.set()

    @contextlib.contextmanager
    def tampering(self, path: Path) -> Iterator[None]:
        """What the block does to this file also happens on the medium, so that a power loss doesn't undo it."""
        yield
        del self._live[str(path)]
        self._stable.pop(str(path), None)
        if path.exists():
            self._adopt(str(path))
        self.sync_folder(str(path.parent))

    def power_off(self, after_calls: int = 0) -> None:
        """Cut the power now, or in the middle of a modifying call, `after_calls` such calls from now."""
        if after_calls:
            self._off_at = len(self.calls) + after_calls
        else:
            self._is_off = True

    @property
    def is_off(self) -> bool:
        return self._is_off

    def power_on(self) -> None:
        """Restore everything that was synced and a random part of the rest. The disk must not be in use."""
        with self._lock:
            for path in sorted(self._live.keys() | self._stable.keys()):
                if self._live.get(path) is not self._stable.get(path) and self.chance.random() < 0.5:
                    self._keep_name(path)
            for _, inode in sorted(self._stable.items()):
                if not isinstance(inode, _Folder):
                    inode.lose_some(self._cached(inode), self.chance)
            self._start_over()
            self.boots += 1

    def restart_process(self) -> None:
        """Simulate a process crash: everything that was written survives, synced or not."""
        with self._lock:
            for fd in list(self._inodes):
                self._really_close(fd)
            self._is_off, self._off_at = False, None

    def open(self, path: str, /, *, create: bool = False) -> int:
        with self._lock:
            is_new = create and not os.path.exists(path)
            self._enter("open", path, changes=is_new)
            fd = super().open(path, create=create)
            if is_new:
                self._live[path] = Sectors()
            elif path not in self._live:
                self._adopt(path)
            self._inodes[fd] = self._live[path]
            self._paths[fd] = path
            return fd

    def close(self, fd: int, /) -> None:  # type: ignore[override]
        with self._lock:
            if fd in self._inodes:
                self._really_close(fd)

    def pread(self, fd: int, size: int, position: int, /) -> bytes:  # type: ignore[override]
        self._enter("pread", self._paths.get(fd, ""), changes=False)
        return native.pread(fd, size, position)

    def pwrite(self, fd: int, data: Buffer, position: int, /) -> int:  # type: ignore[override]
        if not _is_incidental(self._paths.get(fd, "")):
            self._wait("pwrite")
        with self._lock:
            inode = self._inodes[fd]
            try:
                self._enter("pwrite", self._paths[fd])
            except OSError:
                end = position + self.chance.randint(0, len(data))
                if end < min(position + len(data), os.fstat(fd).st_size):  # a sector is overwritten whole or not at all
                    end -= end % SECTOR_BYTES
                if end > position and not self._was_off:
                    self._write(fd, inode, data[: end - position], position)
                raise
            growth = max(0, position + len(data) - os.fstat(fd).st_size)
            if self.room is not None:
                if growth > self.room:
                    data = data[: max(0, len(data) - growth + self.room)]  # the growth includes any gap before the data
                    growth = self.room if data else 0
                self.room -= growth
                if not data:
                    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            return self._write(fd, inode, data, position)

    def fdatasync(self, fd: int, /) -> None:  # type: ignore[override]
        self._wait("fdatasync")
        with self._lock:
            inode = self._inodes[fd]
            try:
                self._enter("fdatasync", self._paths[fd])
            except OSError:
                if not self._was_off:
                    inode.lose_some(self._read_all(fd), self.chance)  # the lost sectors now count as clean
                raise
            inode.sync(self._read_all(fd))

    def ftruncate(self, fd: int, size: int, /) -> None:  # type: ignore[override]
        with self._lock:
            self._enter("ftruncate", self._paths[fd])
            before = os.fstat(fd).st_size
            if self.room is not None:
                self.room += before - size
            native.ftruncate(fd, size)
            self._inodes[fd].touch(min(before, size), max(before, size))

    def size(self, fd: int, /) -> int:
        self._enter("size", "", changes=False)
        return super().size(fd)

    def size_of(self, path: str, /) -> int | None:
        self._enter("size_of", path, changes=False)
        return super().size_of(path)

    def replace(self, source: str, target: str, /) -> None:  # type: ignore[override]
        with self._lock:
            self._enter("replace", target)
            if source not in self._live:
                self._adopt(source)
            os.replace(source, target)
            self._live[target] = self._live.pop(source)
            if isinstance(
                self._live[target], _Folder
            ):  # a power loss may keep the old name, so both names get the files
                for name in [name for name in self._live if name.startswith(f"{source}/")]:
                    self._live[target + name.removeprefix(source)] = self._live.pop(name)
                for name in [name for name in self._stable if name.startswith(f"{source}/")]:
                    self._stable[target + name.removeprefix(source)] = self._stable[name]

    def unlink(self, path: str, /) -> None:  # type: ignore[override]
        with self._lock:
            self._enter("unlink", path)
            self._free(Path(path))
            os.unlink(path)
            self._live.pop(path, None)

    def mkdir(self, path: str, mode: int = FOLDER_MODE, /) -> None:
        with self._lock:
            self._enter("mkdir", path)
            super().mkdir(path, mode)
            self._live.setdefault(path, _Folder())

    def listdir(self, path: str, /) -> list[str]:  # type: ignore[override]
        self._enter("listdir", path, changes=False)
        return sorted(os.listdir(path))

    def exists(self, path: str, /) -> bool:  # type: ignore[override]
        self._enter("exists", path, changes=False)
        return os.path.exists(path)

    def sync_folder(self, path: str, /) -> None:
        self._wait("sync_folder")
        with self._lock:
            self._enter("sync_folder", path)
            for name in list(self._live.keys() | self._stable.keys()):
                if os.path.dirname(name) == path:
                    self._keep_name(name)

    def free_bytes(self, path: str, /) -> int:
        self._enter("free_bytes", path, changes=False)
        return super().free_bytes(path) if (room := self.room) is None else room

    def folder_id(self, path: str, /) -> int:
        return 1  # `power_on` recreates all folders

    def boot_id(self) -> str:
        return str(self.boots)

    def remove_tree(self, path: str, /) -> None:
        with self._lock:
            self._enter("remove_tree", path)
            self._free(*Path(path).rglob("*"))
            shutil.rmtree(path, ignore_errors=True)
            for name in [name for name in self._live if name == path or name.startswith(path + "/")]:
                del self._live[name]

    def _enter(self, call: str, path: str, *, changes: bool = True) -> None:
        with self._lock:
            self._was_off = self._is_off
            if self._is_off:
                raise PowerIsOff
            if changes:
                self.calls.append(call)
                if self._off_at is not None and len(self.calls) >= self._off_at:
                    self._is_off = True
                    raise PowerIsOff
            for fault in self._faults:
                failing_call, in_path, error = fault
                if failing_call == call and in_path in path.replace(os.sep, "/") and not _is_incidental(path, in_path):
                    self._faults -= Counter([fault])
                    raise OSError(error, os.strerror(error), path)

    def _free(self, *removed: Path) -> None:
        if self.room is not None:
            self.room += sum(path.stat().st_size for path in removed if path.is_file())

    def _wait(self, call: str) -> None:
        gate = self._gates.get(call)
        if gate is not None:
            self.held_calls.append(call)
            with resting(until=gate.is_set):
                gate.wait()

    def _write(self, fd: int, inode: Sectors, data: Buffer, position: int) -> int:
        size = os.fstat(fd).st_size
        written = native.pwrite(fd, data, position)
        inode.touch(min(size, position), position + written)
        return written

    def _keep_name(self, path: str) -> None:
        if path in self._live:
            self._stable[path] = self._live[path]
        else:
            self._stable.pop(path, None)

    def _adopt(self, path: str) -> None:
        """Track a file that already existed. All of it counts as synced."""
        content = Path(path).read_bytes()
        inode = self._live[path] = self._stable[path] = Sectors()
        inode.stable[:] = content

    def _cached(self, inode: Sectors) -> bytes:
        for path, live in self._live.items():
            if live is inode:
                return Path(path).read_bytes()
        return bytes(inode.stable)

    @staticmethod
    def _read_all(fd: int) -> bytes:
        return native.pread(fd, os.fstat(fd).st_size, 0)

    def _really_close(self, fd: int) -> None:
        del self._inodes[fd], self._paths[fd]
        os.close(fd)

    def _start_over(self) -> None:
        for fd in list(self._inodes):
            self._really_close(fd)
        known = {path for path in self._live.keys() | self._stable.keys() if os.path.dirname(path) == self._root}
        for path in known:
            if os.path.isdir(path):
                shutil.rmtree(path)
            elif os.path.exists(path):
                os.unlink(path)
        for path, inode in sorted(self._stable.items()):
            if not os.path.isdir(os.path.dirname(path)):
                del self._stable[path]
            elif isinstance(inode, _Folder):
                os.mkdir(path)
            else:
                Path(path).write_bytes(inode.stable)
        self._live = dict(self._stable)
        self._faults.clear()
        self.room = None
        self._is_off, self._off_at = False, None


def _is_incidental(path: str, wanted: str = "") -> bool:
    """Whether a file that the fault doesn't name is written after acknowledgements, so that it could steal it."""
    return any(path.endswith(name) and name not in wanted for name in (EXPECTED_FILE, PROGRESS_FILE))
