"""What Linux and macOS have in common. Any other POSIX system gets only this."""

import array
import contextlib
import fcntl
import mmap
import os
import resource
import select
import signal
import socket
import stat
import sys
import termios
import time
import tty
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path
from typing import Any

from walrusmq.runtime.system.interface import STDIN, Keyboard, System

FILE_MODE = 0o644
#: How many generations of descendants `kill_tree` follows.
MAX_TREE_DEPTH = 100
#: Tried in this order if the system refuses to raise the soft limit to the hard one.
FALLBACK_FILE_LIMITS = (65_536, 10_240)


class Posix(System):
    has_exclusive_files = False
    can_open_folders = has_signals = can_poll_streams = True
    lets_ports_overlap = True  # as in BSD, with SO_REUSEADDR (in_pcbbind in XNU's bsd/netinet/in_pcb.c)
    has_posix_shell = True
    kill_command = "kill -9"
    maxrss_unit_bytes = 1024

    def __init__(self) -> None:
        self.lease_clock = partial(time.clock_gettime, time.CLOCK_MONOTONIC)

    def open(self, path: str, *, create: bool) -> int:
        return os.open(path, os.O_RDWR | os.O_CLOEXEC | (os.O_CREAT if create else 0), FILE_MODE)

    def sync(self, fd: int, /) -> None:
        os.fsync(fd)

    def set_lock(self, fd: int, *, is_locked: bool) -> None:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB if is_locked else fcntl.LOCK_UN)

    def await_unlock(self, fd: int, *, waits: bool) -> None:
        fcntl.flock(fd, fcntl.LOCK_SH | (0 if waits else fcntl.LOCK_NB))

    def free_and_total_bytes(self, path: str) -> tuple[int, int]:
        found = os.statvfs(path)
        return found.f_bavail * found.f_frsize, found.f_blocks * found.f_frsize

    def created_ns(self, path: str) -> int:
        return int(getattr(os.stat(path), "st_birthtime", 0) * 1e9)

    def real_now_ms(self) -> int:
        return _clock_of_c_library()()

    def file_limit(self) -> int | None:
        soft_limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        return None if soft_limit == resource.RLIM_INFINITY else soft_limit

    def highest_file_limit(self) -> int:
        return resource.getrlimit(resource.RLIMIT_NOFILE)[1]

    def raise_file_limit(self) -> None:
        soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        for limit in (self.highest_file_limit(), *FALLBACK_FILE_LIMITS):
            if soft_limit != resource.RLIM_INFINITY and (limit == resource.RLIM_INFINITY or limit > soft_limit):
                with contextlib.suppress(OSError, ValueError):
                    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard_limit))
                    return

    def peak_memory_bytes(self) -> int:
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * self.maxrss_unit_bytes

    def private_memory(self, size_bytes: int) -> mmap.mmap:
        """Use a private mapping, because a shared one would take twice as long to free."""
        return mmap.mmap(-1, size_bytes, mmap.MAP_PRIVATE)

    def user_name(self) -> str:
        import pwd

        try:
            return pwd.getpwuid(os.geteuid()).pw_name
        except KeyError:
            return str(os.geteuid())

    def user_id(self) -> int:
        return os.geteuid()

    def is_private(self, facts: os.stat_result) -> bool:
        return not facts.st_mode & (stat.S_IRWXG | stat.S_IRWXO)

    def user_folder(self) -> Path:
        return Path(os.environ.get("TMPDIR", "/tmp"), f"walrusmq-{os.getuid()}")

    def forwarded_signals(self) -> tuple[signal.Signals, ...]:
        return *self.stop_signals(), signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2

    def kill_tree(self, pid: int) -> None:
        """Kill a process tree.

        Each process is suspended first, so that it can't start a child after the last search.
        """
        found = {pid}
        generation = {pid}
        try:
            for _ in range(MAX_TREE_DEPTH):
                _send(generation, signal.SIGSTOP)
                generation = {child for child, parent in self.parent_ids().items() if parent in found} - found
                if not generation:
                    break
                found |= generation
        finally:
            # An orphan is nobody's child, but it stays in its process group. A negative id names a leader's group.
            _send(found | {-leader for leader in found}, signal.SIGKILL)

    def parent_ids(self) -> dict[int, int]:
        """The parent of each process (POSIX, "ps")."""
        import subprocess

        lines = subprocess.check_output(["ps", "-A", "-o", "pid=", "-o", "ppid="]).splitlines()
        return {int(pid): int(parent) for pid, parent in map(bytes.split, lines)}

    def stop_signals(self) -> tuple[signal.Signals, ...]:
        """A closing terminal sends SIGHUP, unless ``nohup`` is used."""
        if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
            return signal.SIGTERM, signal.SIGINT
        return signal.SIGTERM, signal.SIGINT, signal.SIGHUP

    def unread_bytes(self, pipe: int) -> int | None:
        """Linux answers only FIONREAD (pipe(7)), and macOS only fstat (XNU's bsd/kern/sys_pipe.c)."""
        unread = array.array("i", [0])
        fcntl.ioctl(pipe, termios.FIONREAD, unread)
        return unread[0] or os.fstat(pipe).st_size

    def arrived_bytes(self, connection: socket.socket) -> int:
        arrived = array.array("i", [0])
        try:
            fcntl.ioctl(connection.fileno(), termios.FIONREAD, arrived)
        except OSError, ValueError:  # the socket has just been closed
            return 0
        return arrived[0]

    def has_reader_left(self, pipe: int, timeout_s: float) -> bool:
        poll = select.poll()
        poll.register(pipe, select.POLLERR | select.POLLHUP)
        return bool(poll.poll(timeout_s * 1000))

    def keyboard(self) -> Keyboard:
        return _Terminal()

    def wait_for_eof(self) -> None:
        while os.read(sys.stdin.fileno(), 1):
            pass


def _send(pids: set[int], number: int) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError, PermissionError):  # it has ended, or runs as another user
            os.kill(pid, number)


@cache
def _clock_of_c_library() -> Callable[[], int]:
    """Return a wall clock that calls the C library directly. It is loaded lazily, because ctypes is slow to import."""
    import ctypes

    timespec = ctypes.c_long * 2
    clock_gettime = ctypes.PyDLL(None).clock_gettime

    def now_ms() -> int:
        now = timespec()
        clock_gettime(time.CLOCK_REALTIME, now)
        seconds, nanoseconds = now
        return int(seconds * 1000 + nanoseconds // 1_000_000)

    return now_ms


class _Terminal:
    """Never reads a terminal from the background, which would suspend the process."""

    def __init__(self) -> None:
        self._is_terminal = os.isatty(STDIN)
        self._usual_mode: list[Any] | None = None

    def read(self, size_bytes: int) -> bytes | None:
        """Return the available input: None if there is none yet, and empty bytes at end of file."""
        try:
            if (self._is_terminal and not self._claim_terminal()) or not select.select([STDIN], [], [], 0)[0]:
                return None
            return os.read(STDIN, size_bytes)
        except OSError, termios.error:  # the input is closed, or the terminal is gone
            return b""

    def _claim_terminal(self) -> bool:
        """Make keys readable without Enter. Returns False in a background job.

        This runs before each read, because the shell resets the terminal after Ctrl-Z.
        """
        if os.tcgetpgrp(STDIN) != os.getpgrp():
            return False
        mode = termios.tcgetattr(STDIN)
        if mode[tty.LFLAG] & termios.ICANON:
            self._usual_mode = mode
            tty.setcbreak(STDIN, termios.TCSANOW)
        return True

    def close(self) -> None:
        """Leave the terminal as it was."""
        with contextlib.suppress(OSError, termios.error):  # it is gone
            if self._usual_mode is not None and os.tcgetpgrp(STDIN) == os.getpgrp():
                termios.tcsetattr(STDIN, termios.TCSAFLUSH, self._usual_mode)
