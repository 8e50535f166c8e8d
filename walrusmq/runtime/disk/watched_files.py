"""Wraps `Files` to record which calls are running and which have failed, so that ``disk_health`` can check them."""

import errno
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from itertools import count
from typing import Any, NamedTuple

from walrusmq.runtime.disk.files import FOLDER_MODE, Buffer, Files
from walrusmq.runtime.disk.whole_files import UNFINISHED
from walrusmq.runtime.timing import clocks

NOT_THE_DISKS_FAULT = frozenset({
    errno.ENOSPC, errno.EDQUOT,
    errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EBADF,
    errno.ENOENT, errno.EEXIST, errno.EISDIR, errno.ENOTDIR, errno.ENOTEMPTY, errno.ENAMETOOLONG,
})  # fmt: skip
"""Errors that don't indicate a broken disk: no space, a limit of the process, or a problem with a file's name."""
MAX_FAILURES = 100
"""How many failed calls are kept until somebody checks."""
RECENT_SYNCS = 8
"""How many syncs' durations are kept. With more, one slow sync would lengthen the node's timeouts for longer."""


@dataclass(slots=True)
class Call:
    """A call that hasn't returned yet."""

    name: str
    path: str
    checks: int = 0
    """How many health checks have found the call running. Unlike a clock, this ignores pauses of the whole process."""


class Failure(NamedTuple):
    """A call that the disk has failed."""

    name: str
    path: str
    reason: str
    is_write: bool


class WatchedFiles:
    """Records every call.

    It is thread-safe without a lock, because each update of its state is a single atomic step.
    """

    def __init__(self, files: Files) -> None:
        self.unwatched = files
        self.under_way: dict[int, Call] = {}
        """The running calls, with the oldest first."""
        self.failures: deque[Failure] = deque(maxlen=MAX_FAILURES)
        self.recent_syncs_s: deque[float] = deque(maxlen=RECENT_SYNCS)
        """How long the latest syncs of files and folders have taken."""
        self._numbers = count()
        self._paths: dict[int, str] = {}

    def record_failure(self, name: str, path: str, error: OSError, is_write: bool) -> None:
        """Record a failed call, unless the disk isn't to blame."""
        if error.errno is not None and error.errno not in NOT_THE_DISKS_FAULT:
            is_write = is_write or error.errno == errno.EROFS  # every file is opened for writing
            self.failures.append(Failure(name, path, error.strerror or str(error), is_write))

    def _watch[T](self, name: str, path: str, is_write: bool, call: Callable[..., T], *arguments: Any) -> T:
        number = next(self._numbers)
        self.under_way[number] = Call(name, path)
        try:
            return call(*arguments)
        except OSError as error:
            self.record_failure(name, path, error, is_write)
            if name == "pread" and error.errno is not None and error.filename is None:
                error.filename = path  # so that each message about the error names the file
            raise
        finally:
            del self.under_way[number]

    def _sync[T](self, name: str, path: str, call: Callable[[T], None], argument: T) -> None:
        began_s = clocks.steady_s()
        self._watch(name, path, True, call, argument)
        self.recent_syncs_s.append(clocks.steady_s() - began_s)

    def _path(self, fd: int) -> str:
        return self._paths.get(fd, "a file")

    def open(self, path: str, /, *, create: bool = False) -> int:
        fd = self._watch("open", path, create, lambda: self.unwatched.open(path, create=create))
        self._paths[fd] = path.removesuffix(UNFINISHED)  # the file may stay open after its final rename
        return fd

    def close(self, fd: int, /) -> None:
        self._watch("close", self._paths.pop(fd, "a file"), True, self.unwatched.close, fd)

    def pread(self, fd: int, size: int, position: int, /) -> bytes:
        return self._watch("pread", self._path(fd), False, self.unwatched.pread, fd, size, position)

    def pwrite(self, fd: int, data: Buffer, position: int, /) -> int:
        return self._watch("pwrite", self._path(fd), True, self.unwatched.pwrite, fd, data, position)

    def fdatasync(self, fd: int, /) -> None:
        self._sync("fdatasync", self._path(fd), self.unwatched.fdatasync, fd)

    def ftruncate(self, fd: int, size: int, /) -> None:
        self._watch("ftruncate", self._path(fd), True, self.unwatched.ftruncate, fd, size)

    def size(self, fd: int, /) -> int:
        return self._watch("fstat", self._path(fd), False, self.unwatched.size, fd)

    def size_of(self, path: str, /) -> int | None:
        return self._watch("stat", path, False, self.unwatched.size_of, path)

    def modified_ms(self, path: str, /) -> int:
        return self._watch("stat", path, False, self.unwatched.modified_ms, path)

    def set_modified_ms(self, path: str, written_ms: int, /) -> None:
        self._watch("utime", path, True, self.unwatched.set_modified_ms, path, written_ms)

    def replace(self, source: str, target: str, /) -> None:
        self._watch("rename", target, True, self.unwatched.replace, source, target)

    def unlink(self, path: str, /) -> None:
        self._watch("unlink", path, True, self.unwatched.unlink, path)

    def mkdir(self, path: str, mode: int = FOLDER_MODE, /) -> None:
        self._watch("mkdir", path, True, self.unwatched.mkdir, path, mode)

    def listdir(self, path: str, /) -> list[str]:
        return self._watch("listdir", path, False, self.unwatched.listdir, path)

    def exists(self, path: str, /) -> bool:
        return self._watch("stat", path, False, self.unwatched.exists, path)

    def sync_folder(self, path: str, /) -> None:
        self._sync("fsync", path, self.unwatched.sync_folder, path)

    def free_bytes(self, path: str, /) -> int:
        return self._watch("statvfs", path, False, self.unwatched.free_bytes, path)

    def total_bytes(self, path: str, /) -> int:
        return self._watch("statvfs", path, False, self.unwatched.total_bytes, path)

    def remove_tree(self, path: str, /) -> None:
        """Remove a folder without timing the call. A large folder takes long even on a healthy disk."""
        try:
            self.unwatched.remove_tree(path)
        except OSError as error:
            self.record_failure("unlink", path, error, is_write=True)
            raise

    def folder_id(self, path: str, /) -> int:
        return self._watch("stat", path, False, self.unwatched.folder_id, path)

    def boot_id(self) -> str:
        return self.unwatched.boot_id()


def unwatched(files: Files) -> Files:
    """Unwrap `WatchedFiles`, to save its overhead for appends on the event loop.

    If such an append hangs, the health check can't run anyway.
    """
    return files.unwatched if isinstance(files, WatchedFiles) else files


def record_failed_append(files: Files, path: str, error: OSError) -> None:
    """Report a write that was made through `unwatched`."""
    if isinstance(files, WatchedFiles):
        files.record_failure("pwrite", path, error, is_write=True)
