"""Linux. The files under /proc are described in proc(5), and the sockets' options in tcp(7) and socket(7)."""

import contextlib
import fcntl
import os
import re
import socket
import sys
import termios
import time
from functools import cache, partial
from pathlib import Path
from struct import Struct

from walrusmq.runtime.system import linux_network
from walrusmq.runtime.system.interface import Routes
from walrusmq.runtime.system.posix import Posix

FSTAB_FILE = "/etc/fstab"
MOUNTS_FILE = "/proc/self/mounts"
BOOT_ID_FILE = "/proc/sys/kernel/random/boot_id"
"""See random(4)."""
AT_FDCWD = -100
STATX_BTIME = 0x800
STATX_BYTES = 256
STATX_BIRTH = Struct("=I76xqI")
"""From Linux's statx(2), which Python lacks: the mask of known fields, and the time of creation."""
UNPACED = b"reno"
"""A congestion control algorithm that doesn't pace. Every Linux allows it without privileges."""
ESTABLISHED = 1
"""Linux's number for a connection that both ends hold open. The state is the first byte of TCP_INFO."""
RETRANSMITS_AT = 2
"""The position of the byte tcpi_retransmits in TCP_INFO."""
#: glibc's names for what ``mallopt`` sets (malloc.h).
M_TRIM_THRESHOLD = -1
M_MMAP_THRESHOLD = -3
#: asyncio receives into fresh 256 KiB blocks: glibc would map and unmap each of them, at several times the cost of the
#: request in it. This is glibc's maximum on 64 bits.
MMAP_THRESHOLD_BYTES = 32 << 20
#: Free memory at the heap's top that is kept rather than given back and faulted in again.
TRIM_THRESHOLD_BYTES = 64 << 20

#: This process's control groups: see cgroups(7).
OWN_CGROUPS_FILE = "/proc/self/cgroup"
CGROUPS_FOLDER = "/sys/fs/cgroup"
#: The subfolder and the file of the memory limit, with cgroups v2 and v1. The keys are as in `OWN_CGROUPS_FILE`.
MEMORY_LIMIT_FILES = {"": "memory.max", "memory": "memory.limit_in_bytes"}


class Linux(Posix):
    can_reserve_ports = True
    lets_ports_overlap = False
    has_sendfile = hasattr(os, "sendfile")
    has_low_water = [int(part) for part in re.findall("[0-9]+", os.uname().release)] >= [5, 15]
    sync_data = staticmethod(os.fdatasync)

    def __init__(self) -> None:
        super().__init__()
        self.lease_clock = partial(time.clock_gettime, time.CLOCK_BOOTTIME)

    def created_ns(self, path: str) -> int:
        try:
            import ctypes

            statx = ctypes.CDLL(None).statx
        except ImportError, AttributeError, OSError:
            return 0
        found = ctypes.create_string_buffer(STATX_BYTES)
        if statx(AT_FDCWD, os.fsencode(path), 0, STATX_BTIME, found):
            return 0
        known, seconds, nanoseconds = STATX_BIRTH.unpack_from(found.raw)
        return int(seconds * 10**9 + nanoseconds) if known & STATX_BTIME else 0

    def boot_id(self) -> str:
        try:
            with open(BOOT_ID_FILE) as file:
                return file.read().strip()
        except OSError:
            return ""

    def missing_mount(self, path: str) -> str | None:
        """Only an empty folder counts, because a container or a chroot may have the fstab of another machine."""
        spellings = Path(os.path.abspath(path)), Path(os.path.realpath(path))
        for point in _mount_points(FSTAB_FILE):
            is_above = any(spelling.is_relative_to(point) for spelling in spellings)
            if is_above and os.path.realpath(point) not in _mount_points(MOUNTS_FILE) and _is_known_empty(point):
                return point
        return None

    def routes(self) -> Routes | None:
        return linux_network.read_routes()

    def is_connected_from_inside(self, client: tuple[str, int], server: tuple[str, int]) -> bool:
        return linux_network.is_held_inside(client[1], server[1])

    def allows_socket_buffers(self, size_bytes: int) -> bool:
        try:
            return all(
                int(Path(f"/proc/sys/net/core/{which}mem_max").read_text()) >= size_bytes for which in ("r", "w")
            )
        except OSError, ValueError:
            return False

    def send_unpaced(self, connection: socket.socket) -> None:
        """Switch to Reno. BBR sets a pacing timer for each 64 KiB, which costs several times as much as the send."""
        with contextlib.suppress(OSError):  # if the system doesn't allow the change, its default stays
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, UNPACED)

    def is_established(self, connection: socket.socket) -> bool:
        return connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == ESTABLISHED

    def unacknowledged_bytes(self, connection: socket.socket) -> int:
        try:
            count = fcntl.ioctl(connection.fileno(), termios.TIOCOUTQ, bytes(4))
        except OSError, ValueError:  # the socket has just been closed, or a sandbox lacks the call
            return 0
        return int.from_bytes(count, sys.byteorder)

    def retransmissions(self, connection: socket.socket) -> int:
        try:
            return connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, RETRANSMITS_AT + 1)[RETRANSMITS_AT]
        except OSError:  # the socket has just been closed, or a sandbox lacks the option
            return 0

    def port_holder(self, port: int) -> tuple[int, str] | None:
        listening = (row for row in linux_network.read_sockets() if row.state == linux_network.LISTENING)
        sockets = {row.link for row in listening if row.local.endswith(f":{port:04X}")}
        if not sockets:
            return None

        for folder in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):  # another user's process, or one that has just ended
                if any(os.readlink(link) in sockets for link in (folder / "fd").iterdir()):
                    return int(folder.name), (folder / "cmdline").read_bytes().decode(errors="replace")
        return None

    def parent_ids(self) -> dict[int, int]:
        """Read each process's parent from /proc (proc_pid_stat(5)), because small container images have no ``ps``."""
        parents = {}
        for pid in filter(str.isdecimal, os.listdir("/proc")):
            with contextlib.suppress(OSError):  # it has ended
                parents[int(pid)] = int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1])
        return parents

    def memory_limit_bytes(self) -> int | None:
        limits = []
        for path in _list_memory_limit_files(OWN_CGROUPS_FILE, CGROUPS_FOLDER):
            with contextlib.suppress(OSError, ValueError), open(path, "rb", buffering=0) as file:  # missing, or "max"
                limits.append(int(file.read()))
        return min(limits, default=None)

    def keep_freed_memory(self) -> bool:
        try:
            import ctypes
        except OSError:  # clients have used up all file descriptors: the node just runs a little slower
            return False

        library = ctypes.CDLL(None)
        if not hasattr(library, "gnu_get_libc_version"):
            return False
        requested = ((M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES), (M_TRIM_THRESHOLD, TRIM_THRESHOLD_BYTES))
        taken = [library.mallopt(option, size) == 1 for option, size in requested]
        return all(taken)

    def return_freed_memory(self) -> None:
        import ctypes

        ctypes.pythonapi.malloc_trim(ctypes.c_size_t(0))  # pythonapi finds any symbol of this process


def _is_known_empty(folder: str) -> bool:
    """A missing folder is empty. One that may only be entered, as with mode 0711, may have anything in it."""
    try:
        return not (os.path.isdir(folder) and os.listdir(folder))
    except PermissionError:
        return False


def _mount_points(table: str) -> set[str]:
    """The second column of a file in the format of fstab(5)."""
    try:
        lines = os.fsdecode(Path(table).read_bytes()).splitlines()
    except OSError:
        return set()

    rows = (line.split() for line in lines if not line.lstrip().startswith("#"))
    points = (row[1] for row in rows if len(row) > 1 and row[1].startswith("/"))
    return {re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), point) for point in points}


@cache
def _list_memory_limit_files(own_cgroups_file: str, cgroups_folder: str) -> list[str]:
    """The files that may limit this process: in its own cgroup, as systemd's MemoryMax= does, and in those above it.

    A container usually sees its own cgroup as the root.
    """
    groups = dict.fromkeys(MEMORY_LIMIT_FILES, "")
    with contextlib.suppress(OSError):  # this system has no /proc
        for line in os.fsdecode(Path(own_cgroups_file).read_bytes()).splitlines():
            _, controllers, group = line.split(":", 2)
            groups |= dict.fromkeys(controllers.split(","), group)

    files = []
    for controller, name in MEMORY_LIMIT_FILES.items():
        folder = os.path.join(cgroups_folder, controller)
        for part in groups[controller].rstrip("/").split("/"):
            folder = os.path.join(folder, part)
            files.append(os.path.join(folder, name))
    return files
