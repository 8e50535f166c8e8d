"""A machine's disk, in memory. A power cut keeps or loses each unsynced sector, and each change of a folder."""

import errno
import os
from collections.abc import Callable, Iterator
from copy import deepcopy
from itertools import count
from random import Random
from typing import TYPE_CHECKING

from simulation.brokers.process import Killed, Process
from simulation.brokers.sync_queue import SyncQueue
from simulation.brokers.threads import on_thread, pause
from support.disks.lossy_disk import Inode
from support.disks.sectors import SECTOR_BYTES

from walrusmq.runtime.disk.files import FOLDER_MODE, Buffer

if TYPE_CHECKING:
    from simulation.brokers.machine import Machine

DATA = "/simulated/data"
TOPICS = f"{DATA}/topics"
METADATA = f"{DATA}/metadata"
SIZE_BYTES = 1 << 40
BLOCK_BYTES = 4096
SLOW_READ_US = 130_000
FIRST_FD = 1 << 20
"""No real descriptor is this high, so a call that bypasses the simulation fails."""


class File(Inode):
    """A file, with the path that it last had."""

    def __init__(self, number: int, path: str) -> None:
        super().__init__()
        self.number = number
        self.path = path
        self.modified_ms = 0


class Folder:
    """A folder. Programs see `entries`, and `stable` has the entries that would survive a power cut."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.entries: dict[str, File | Folder] = {}
        self.stable: dict[str, File | Folder] = {}


type Change = list[tuple[Folder, str, File | Folder | None]]
"""The folder entries that one call has set or removed. A power cut keeps all of them or none."""


def _error(number: int, path: str = "") -> OSError:
    return OSError(number, os.strerror(number), *([path] if path else []))


class Disk:
    """A machine's files, which outlive its processes, and the disk faults that are active."""

    def __init__(self, chance: Random) -> None:
        self.chance = chance
        self.numbers = count(chance.randrange(2, 1 << 40))
        self.root = Folder(1)
        self.root.entries = self.root.stable = {"simulated": Folder(next(self.numbers))}
        self.unsynced: list[Change] = []
        self.is_full = False
        self.capacity_bytes: int | None = None
        """The size of the disk, or None for no limit. Each file occupies a whole number of blocks."""
        self.reported_bytes: int | None = None
        """A size that the node is told, and that isn't enforced."""
        self.foreign_bytes = 0
        """How much of that size other programs use."""
        self.reads_slowly_until_us = 0
        self.written_back: set[str] = set()
        """Files that are never synced, but that the simulated kernel always writes back before a power loss."""
        self.stalled_until_us = 0
        self.syncs = SyncQueue()
        self.fails_sync: Callable[[str], bool] | None = None
        """Called with the path at each sync of a file. The first sync for which it returns True fails."""

    def find(self, path: str) -> File | Folder | None:
        found: File | Folder | None = self.root
        for name in path.split("/"):
            if name:
                found = found.entries.get(name) if isinstance(found, Folder) else None
        return found

    def content(self, path: str) -> bytearray | None:
        found = self.find(path)
        return found.cached if isinstance(found, File) else None

    def durable(self, path: str) -> bytearray | None:
        """What a file surely holds after a power cut."""
        found: File | Folder | None = self.root
        for name in path.split("/")[1:]:
            found = found.stable.get(name) if isinstance(found, Folder) else None
        return found.stable if isinstance(found, File) else None

    def files(self, path: str = "") -> Iterator[tuple[str, File]]:
        """All files below a folder, with their paths."""
        folder = self.find(path)
        for name, entry in sorted(folder.entries.items()) if isinstance(folder, Folder) else ():
            if isinstance(entry, File):
                yield f"{path}/{name}", entry
            else:
                yield from self.files(f"{path}/{name}")

    def used_bytes(self) -> int:
        return sum(len(file.cached) + -len(file.cached) % BLOCK_BYTES for _, file in self.files())

    def free_bytes(self) -> int:
        if self.reported_bytes is not None:
            return max(0, self.reported_bytes - self.foreign_bytes - self.used_bytes())
        if self.capacity_bytes is None:
            return 0 if self.is_full else SIZE_BYTES // 2
        return max(0, self.capacity_bytes - self.used_bytes())

    def change(self, *entries: tuple[str, File | Folder | None]) -> None:
        """Set or remove entries in one step."""
        change: Change = []
        for path, entry in entries:
            parent, _, name = path.rpartition("/")
            folder = self.find(parent)
            if not isinstance(folder, Folder):
                raise _error(errno.ENOENT, path)
            change.append((folder, name, entry))
        for folder, name, entry in change:
            _put(folder.entries, name, entry)
        self.unsynced.append(change)

    def persist(self, is_kept: Callable[[Change], bool]) -> None:
        """Write some of the folders' changes to the medium."""
        changes, self.unsynced = self.unsynced, []
        for change in changes:
            if is_kept(change):
                for folder, name, entry in change:
                    _put(folder.stable, name, entry)
            else:
                self.unsynced.append(change)

    def lose_power(self) -> None:
        """Keep what was synced, and a random part of the rest."""
        for file in filter(None, map(self.find, sorted(self.written_back))):
            file.sync(file.cached)
            self.persist(lambda change, file=file: any(entry is file for _, _, entry in change))
        likelihood = self.chance.choice([0.0, 0.5, 1.0])
        self.persist(lambda _: self.chance.random() < likelihood)
        self.unsynced.clear()
        self._reload(self.root, "")

    def _reload(self, folder: Folder, path: str) -> None:
        folder.entries = dict(folder.stable)
        for name, entry in folder.entries.items():
            if isinstance(entry, Folder):
                self._reload(entry, f"{path}/{name}")
            elif entry.cached != entry.stable:
                entry.lose_some(entry.cached, self.chance)
                entry.cached = bytearray(entry.stable)
            if isinstance(entry, File):
                entry.path = f"{path}/{name}"

    def copy(self, path: str) -> Folder:
        """Copy a folder as a backup tool does, which gives its files new inodes."""
        folder = deepcopy(self.find(path))

        def settle(each: File | Folder) -> None:
            each.number = next(self.numbers)
            if isinstance(each, Folder):
                each.stable = dict(each.entries)
                for entry in each.entries.values():
                    settle(entry)
            else:
                each.sync(each.cached)

        settle(folder)
        return folder

    def wipe(self, path: str) -> None:
        """Remove a folder for good."""
        if self.find(path) is not None:
            self.change((path, None))
        self.persist(lambda _: True)


def _put(entries: dict[str, File | Folder], name: str, entry: File | Folder | None) -> None:
    if entry is None:
        entries.pop(name, None)
    else:
        entries[name] = entry


class DiskFiles:
    """The `Files` of one process. On a thread, calls take time, so anything may happen between two of them."""

    def __init__(self, machine: Machine, process: Process) -> None:
        self._machine = machine
        self._process = process
        self._disk = machine.disk
        self._world = machine.world
        self._open: dict[int, File] = {}
        self._fds = count(FIRST_FD)

    def _call(self) -> None:
        if self._process.is_dead:
            raise Killed

    def _change(self) -> None:
        """The machine may die just before any call that changes something."""
        self._call()
        if on_thread() and self._disk.chance.random() < 0.2:
            pause(100)
        self._machine.count_down()
        self._call()

    def _wait_for_sync(self) -> None:
        self._change()
        chance = self._disk.chance.random()
        stall_us = max(0, self._disk.stalled_until_us - self._world.events.now_us)
        stall_us += self._disk.syncs.join(self._world.events.now_us) if on_thread() else 0
        pause(stall_us + int(200 + chance * 4_000 if chance < 0.98 else (1 - chance) * 4_000_000))

    def _file(self, fd: int) -> File:
        assert fd in self._open, f"descriptor {fd} isn't open"
        return self._open[fd]

    def _find(self, path: str) -> File | Folder:
        self._call()
        found = self._disk.find(path)
        if found is None:
            raise _error(errno.ENOENT, path)
        return found

    def open(self, path: str, /, *, create: bool = False) -> int:
        if create and self._disk.find(path) is None:
            self._change()
            if self._disk.is_full:
                raise _error(errno.ENOSPC, path)
            if self._disk.find(path) is None:
                self._disk.change((path, File(next(self._disk.numbers), path)))
        found = self._find(path)
        if not isinstance(found, File):
            raise _error(errno.EISDIR, path)
        fd = next(self._fds)
        self._open[fd] = found
        return fd

    def close(self, fd: int, /) -> None:
        del self._open[fd]

    def pread(self, fd: int, size: int, position: int, /) -> bytes:
        self._call()
        is_slow = self._world.events.now_us < self._disk.reads_slowly_until_us
        if is_slow and on_thread() and TOPICS in self._file(fd).path:
            pause(SLOW_READ_US)
        return bytes(self._file(fd).cached[position : position + size])

    def pwrite(self, fd: int, data: Buffer, position: int, /) -> int:
        self._change()
        file, data = self._file(fd), bytes(data)
        if data and position + len(data) > len(file.cached):
            slack = -len(file.cached) % (SECTOR_BYTES if self._disk.is_full else BLOCK_BYTES)
            data = data[: max(0, len(file.cached) + slack + self._disk.free_bytes() - position)]
            if not data:
                raise _error(errno.ENOSPC)
        file.write(data, position)
        file.modified_ms = self._machine.now_ms()
        self._world.checks.written(self._machine, file.path, data)
        return len(data)

    def fdatasync(self, fd: int, /) -> None:
        """Only what was written before the call is sure to be synced."""
        self._call()
        file, disk = self._file(fd), self._disk
        content = bytes(file.cached)
        self._wait_for_sync()
        if disk.fails_sync is not None and disk.fails_sync(file.path):
            disk.fails_sync = None
            file.lose_some(file.cached, disk.chance)
            self._world.checks.sync_failed(self._machine, file.path)
            raise _error(errno.EIO)
        if content == file.cached or not file.cached.startswith(content):
            file.sync(file.cached)
        elif len(file.stable) <= len(content) or not file.cached.startswith(file.stable):
            file.sync(content)
            file.touch(len(content), len(file.cached))  # bytes appended during the sync stay unsynced
        self._world.checks.synced(self._machine, file.path, file.stable)
        self._change()

    def ftruncate(self, fd: int, size: int, /) -> None:
        self._change()
        file = self._file(fd)
        before = len(file.cached)
        file.write_back_some(file.cached, self._disk.chance)
        del file.cached[size:]
        file.cached.extend(bytes(size - len(file.cached)))
        file.touch(min(before, size), max(before, size))
        self._world.checks.removed(self._machine, file.path)

    def size(self, fd: int, /) -> int:
        self._call()
        return len(self._file(fd).cached)

    def size_of(self, path: str, /) -> int | None:
        self._call()
        content = self._disk.content(path)
        return None if content is None else len(content)

    def modified_ms(self, path: str, /) -> int:
        return getattr(self._find(path), "modified_ms", 0)

    def set_modified_ms(self, path: str, written_ms: int, /) -> None:
        self._find(path).modified_ms = written_ms

    def replace(self, source: str, target: str, /) -> None:
        self._change()
        found = self._find(source)
        self._disk.change((source, None), (target, found))
        if isinstance(found, File):
            found.path = target
        for path, file in self._disk.files(target):
            file.path = path
        for path in (source, target):
            self._world.checks.removed(self._machine, path)

    def unlink(self, path: str, /) -> None:
        self._change()
        self._find(path)
        self._disk.change((path, None))
        self._world.checks.removed(self._machine, path)

    def mkdir(self, path: str, mode: int = FOLDER_MODE, /) -> None:
        self._change()
        if self._disk.find(path) is None:
            if not self._disk.free_bytes():
                raise _error(errno.ENOSPC, path)
            self._disk.change((path, Folder(next(self._disk.numbers))))

    def listdir(self, path: str, /) -> list[str]:
        found = self._find(path)
        if not isinstance(found, Folder):
            raise _error(errno.ENOTDIR, path)
        return list(found.entries)

    def exists(self, path: str, /) -> bool:
        self._call()
        return self._disk.find(path) is not None

    def sync_folder(self, path: str, /) -> None:
        folder = self._find(path)
        self._wait_for_sync()
        self._disk.persist(lambda change: any(each is folder for each, _, _ in change))

    def free_bytes(self, path: str, /) -> int:
        return self._disk.free_bytes()

    def total_bytes(self, path: str, /) -> int:
        return self._disk.reported_bytes or SIZE_BYTES

    def remove_tree(self, path: str, /) -> None:
        if self.exists(path):
            self.unlink(path)

    def folder_id(self, path: str, /) -> int:
        return self._find(path).number

    def boot_id(self) -> str:
        return f"{self._machine.host}-{self._machine.boots}"
