# mypy: disable-error-code="attr-defined, no-any-return"
"""Windows. A name in parentheses is the page of Microsoft's documentation that a fact comes from.

This module can be imported anywhere, so that the tests can run it on Linux with a stand-in for ``win32``.
"""

import errno
import mmap
import os
import selectors
import shutil
import signal
import socket
import subprocess
import time
from itertools import batched
from pathlib import Path
from typing import Any

from walrusmq.runtime.system import win32
from walrusmq.runtime.system.interface import Keyboard, System

#: Windows has no limit that a node could reach. This one bounds its open segments and its clients.
FILE_LIMIT = 1_024
#: How many sockets one ``select`` takes (Python's manual, on asyncio's platform support).
MAX_SELECTED = 512
SELECT_POLL_S = 0.001
BOOT_KEY = r"Software\WalrusMQ-boot"
LOCK_POLL_S = 0.2
INPUT_POLL_S = 0.05


class Windows(System):
    has_exclusive_files = True  # (CreateFileW, on sharing modes)
    can_open_folders = False  # (_open, which fails with EACCES)
    needs_reuse_address = False  # it would let two servers have one port (Using SO_REUSEADDR and SO_EXCLUSIVEADDRUSE)
    lets_ports_overlap = True  # the same page
    refuses_slowly = True  # it repeats its SYN for 2 s, even on loopback (libuv/libuv#2896, curl/curl#14144)
    can_poll_streams = False  # Python's manual, on asyncio's platform support
    has_posix_shell = False
    kill_command = "taskkill /F /PID"
    has_signals = False  # Python's manual, on os.kill
    own_group_flags = 0x200  # CREATE_NEW_PROCESS_GROUP (Process Creation Flags)

    def __init__(self) -> None:
        self.lease_clock = win32.perf_counter

    def open(self, path: str, *, create: bool) -> int:
        return win32.open_shared(path, create=create)

    def sync(self, fd: int, /) -> None:
        os.fsync(fd)

    def set_lock(self, fd: int, *, is_locked: bool) -> None:
        try:
            win32.set_lock(fd, is_locked=is_locked)
        except PermissionError as error:
            raise BlockingIOError(errno.EAGAIN, error.strerror) from None

    def await_unlock(self, fd: int, *, waits: bool) -> None:
        while True:
            try:
                return self.set_lock(fd, is_locked=True)
            except BlockingIOError:
                if not waits:
                    raise
            time.sleep(LOCK_POLL_S)

    def free_and_total_bytes(self, path: str) -> tuple[int, int]:
        usage = shutil.disk_usage(path)
        return usage.free, usage.total

    def created_ns(self, path: str) -> int:
        """Return 0, because NTFS may give a new file the time of the one it replaces ("tunneling", [MS-FSA] 2.1.1.2).

        The creation time isn't needed on NTFS, since a file's id includes a sequence number (MFT_SEGMENT_REFERENCE).
        """
        return 0

    def boot_id(self) -> str:
        """Use a volatile registry key's creation time, since Windows has no boot id.

        A reboot deletes such a key (RegCreateKeyExW).
        """
        try:
            return f"{win32.volatile_key_time(BOOT_KEY):x}"
        except OSError:  # this user may not write to the registry
            return ""

    def folder_of_url(self, url: str) -> str:
        """``file:///C:/store`` names ``C:/store`` (RFC 8089, E.2)."""
        folder = super().folder_of_url(url)
        return folder[1:] if folder[:1] == "/" and folder[2:3] == ":" else folder

    def fail_fast_if_refused(self, connection: socket.socket) -> None:
        win32.stop_syn_retransmissions(connection)

    def new_selector(self) -> selectors.BaseSelector:
        return _UnlimitedSelector()

    def real_now_ms(self) -> int:
        return win32.real_now_ms()

    def file_limit(self) -> int:
        return FILE_LIMIT

    def private_memory(self, size_bytes: int) -> mmap.mmap:
        return mmap.mmap(-1, size_bytes)

    def user_name(self) -> str:
        return os.environ.get("USERNAME", "unknown")

    def is_private(self, facts: os.stat_result) -> bool:
        """Always True: a file inherits its folder's permissions, which its mode doesn't show (see os.chmod)."""
        return True

    def user_folder(self) -> Path:
        return Path(os.environ.get("LOCALAPPDATA") or Path.home(), "walrusmq")

    def forwarded_signals(self) -> tuple[signal.Signals, ...]:
        return self.stop_signals()

    def kill_tree(self, pid: int) -> None:
        """/T includes the child processes (Microsoft, "taskkill")."""
        subprocess.run(["taskkill", "/F", "/T", "/PID", str(pid)], stdout=subprocess.DEVNULL)

    def stop_signals(self) -> tuple[signal.Signals, ...]:
        return signal.SIGTERM, signal.SIGINT, signal.SIGBREAK

    def enable_colors(self, terminal: int) -> bool:
        return win32.enable_escape_sequences(terminal)

    def keyboard(self) -> Keyboard:
        return win32.Console()

    def wait_for_eof(self) -> None:
        """Poll until standard input closes. A blocking read would block every other use of the pipe."""
        while self.keyboard().read(1) != b"":
            time.sleep(INPUT_POLL_S)


class _UnlimitedSelector(selectors.SelectSelector):
    """If there are too many sockets for one ``select``, it polls them in groups. An event loop may be woken early."""

    def _select(self, readers: set[int], writers: set[int], _: object, timeout_s: float | None = None) -> Any:
        select = super()._select  # type: ignore[misc]
        if max(len(readers), len(writers)) <= MAX_SELECTED:
            return select(readers, writers, [], timeout_s)

        sockets = list(readers | writers)
        readable: list[int] = []
        writable: list[int] = []
        for group in map(set, batched(sockets, MAX_SELECTED, strict=False)):
            ready = select(readers & group, writers & group, [], 0)
            readable += ready[0]
            writable += ready[1]

        if not (readable or writable or timeout_s == 0):
            time.sleep(SELECT_POLL_S)
        return readable, writable, []
