"""macOS. Paths that begin with bsd/ are in the source of its kernel, XNU."""

import errno
import fcntl
import os
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from threading import get_ident

from walrusmq.runtime.system.posix import Posix

F_FULLFSYNC = 51
"""From bsd/sys/fcntl.h."""
SO_NWRITE = 0x1024
"""From bsd/sys/socket.h: the number of bytes in a socket's send buffer."""
NOT_SUPPORTED = (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY)
OPEN_MAX = 10_240
"""The lowest default of kern.maxfilesperproc (bsd/sys/syslimits.h)."""
MAX_SYSCTL_BYTES = 64


class MacOS(Posix):
    maxrss_unit_bytes = 1  # getrusage(2)
    # Each thread ends with a full flush, and a drive does only about 46 flushes a second (golang/go#28739).
    max_sync_threads = 4

    def __init__(self) -> None:
        super().__init__()
        # Python's own clocks stop while a Mac sleeps (CPython #85475), but a remote broker's record locks expire.
        self.steady_clock = self.lease_clock
        self._batches: dict[int, dict[int, int]] = {}
        """For each thread in a `sync_batch`, a descriptor on each device that it has yet to flush."""

    def unacknowledged_bytes(self, connection: socket.socket) -> int:
        try:
            return connection.getsockopt(socket.SOL_SOCKET, SO_NWRITE)
        except OSError:  # the socket has just been closed
            return 0

    def sync(self, fd: int, /) -> None:
        """Flush the drive now, or at the end of a `sync_batch`. A plain fsync only reaches its cache (fsync(2))."""
        batch = self._batches.get(get_ident())
        if batch is not None and _join(batch, fd):
            os.fsync(fd)
        else:
            _flush_drive(fd)

    @contextmanager
    def sync_batch(self) -> Iterator[None]:
        """One F_FULLFSYNC also makes every earlier fsync on its device durable (fcntl(2))."""
        assert get_ident() not in self._batches, "batches aren't nested"
        batch = self._batches[get_ident()] = {}
        try:
            yield
            for fd in batch.values():
                _flush_drive(fd)
        finally:
            del self._batches[get_ident()]
            for fd in batch.values():
                os.close(fd)

    def boot_id(self) -> str:
        return _sysctl(b"kern.bootsessionuuid").rstrip(b"\0").decode()

    def file_limit(self) -> int:
        """The kernel accepts any limit, but opens no more than kern.maxfilesperproc (bsd/kern/kern_resource.c)."""
        return _capped(super().file_limit() or sys.maxsize)

    def highest_file_limit(self) -> int:
        return _capped(super().highest_file_limit())

    def unread_bytes(self, pipe: int) -> int | None:
        """Return None once the reader has exited, because macOS then always reports 0 (bsd/kern/sys_pipe.c)."""
        size_bytes = super().unread_bytes(pipe)
        return None if self.has_reader_left(pipe, 0) else size_bytes


def _join(batch: dict[int, int], fd: int) -> bool:
    """Have the batch flush this file's device. Returns False if no descriptor is left for that."""
    device = os.fstat(fd).st_dev
    if device not in batch:
        with suppress(OSError):
            batch[device] = os.dup(fd)
    return device in batch


def _flush_drive(fd: int) -> None:
    try:
        fcntl.fcntl(fd, F_FULLFSYNC)
    except OSError as error:
        if error.errno not in NOT_SUPPORTED:
            raise
        os.fsync(fd)  # for file systems without F_FULLFSYNC, such as network mounts


def _capped(files: int) -> int:
    return min(files, int.from_bytes(_sysctl(b"kern.maxfilesperproc"), sys.byteorder) or OPEN_MAX)


def _sysctl(name: bytes) -> bytes:
    """A value of the kernel (sysctlbyname(3)). It is empty if a sandbox hides it."""
    import ctypes

    value = ctypes.create_string_buffer(MAX_SYSCTL_BYTES)
    size = ctypes.c_size_t(MAX_SYSCTL_BYTES)
    has_failed = ctypes.CDLL(None).sysctlbyname(name, value, ctypes.pointer(size), None, ctypes.c_size_t(0))
    return b"" if has_failed else value.raw[: size.value]
