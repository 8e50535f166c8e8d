"""What both profiles imitate: missing calls and folders, ports that overlap, and what ``localhost`` stands for."""

import errno
import importlib
import os
import socket
import sys

LINUX_ONLY = {
    "os": "fdatasync sendfile splice copy_file_range posix_fadvise posix_fallocate sched_getaffinity sched_setaffinity "
    "pidfd_open pipe2 eventfd memfd_create O_DIRECT O_PATH",
    "time": "CLOCK_BOOTTIME",
    "signal": "sigtimedwait sigwaitinfo pidfd_send_signal",
    "resource": "prlimit",
    "socket": "TCP_INFO TCP_CONGESTION TCP_KEEPIDLE TCP_USER_TIMEOUT TCP_QUICKACK TCP_CORK SO_PEERCRED MSG_MORE",
}
LINUX_FOLDERS = ("/proc/", "/sys/", "/dev/shm/")
LISTENING = "0A"
_bind, _listen, _getaddrinfo = socket.socket.bind, socket.socket.listen, socket.getaddrinfo


def imitate(selector):
    """``selector`` is the class that event loops use in place of epoll."""
    for module, names in LINUX_ONLY.items():
        for name in names.split():
            vars(importlib.import_module(module)).pop(name, None)
    for module in (os, socket):
        module.__all__ = [name for name in module.__all__ if hasattr(module, name)]
    os.process_cpu_count = os.cpu_count  # as os.py has it without sched_getaffinity
    sys.modules["selectors"].DefaultSelector = selector
    if "shutil" in sys.modules:  # a .pth file has imported it
        importlib.reload(sys.modules["shutil"])
    sys.addaudithook(_hide_folders)
    socket.socket.bind, socket.socket.listen, socket.getaddrinfo = bind, listen, getaddrinfo


def _hide_folders(event, arguments):
    """Hide Linux's special folders, but only from WalrusMQ, because the tests inspect their processes there."""
    if event == "open" and str(arguments[0]).startswith(LINUX_FOLDERS):
        frame = sys._getframe(1)
        while frame.f_globals.get("__name__", "").startswith("pathlib"):
            frame = frame.f_back
        if frame.f_globals.get("__name__", "").startswith(("walrusmq.", "prometheus_client.")):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), arguments[0])


def getaddrinfo(host, *more, **named):
    """``localhost`` is ::1 first (RFC 6724, 2.1)."""
    if host != "localhost":
        return _getaddrinfo(host, *more, **named)
    family = more[1] if more[1:] else named.get("family")
    hosts = {socket.AF_INET: ["127.0.0.1"], socket.AF_INET6: ["::1"]}.get(family, ["::1", "127.0.0.1"])
    return [found for each in hosts for found in _getaddrinfo(each, *more, **named)]


def is_tcp(sock):
    """Only TCP ports are imitated. The options that do so would let two UDP sockets have the very same address."""
    return sock.family in (socket.AF_INET, socket.AF_INET6) and sock.type == socket.SOCK_STREAM


def bind(self, address):
    """A port conflicts only with the very same address, and not with a wildcard.

    See in_pcbbind in XNU's bsd/netinet/in_pcb.c, and Microsoft's "Using SO_REUSEADDR and SO_EXCLUSIVEADDRUSE".
    """
    if not is_tcp(self) or not address[1]:
        return _bind(self, address)
    self.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    _bind(self, address)
    return _refuse_duplicate(self)


def listen(self, *backlog):
    if self.family != socket.AF_UNIX and self.getsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT):
        _refuse_duplicate(self)
    _listen(self, *backlog)


def _refuse_duplicate(bound):
    host, port = bound.getsockname()[:2]
    words = memoryview(socket.inet_pton(bound.family, host)).cast("I")
    own_address, own_inode = "".join(f"{word:08X}" for word in words) + f":{port:04X}", os.fstat(bound.fileno()).st_ino
    with open("/proc/net/tcp" if bound.family == socket.AF_INET else "/proc/net/tcp6") as table:
        next(table)
        for columns in map(str.split, table):
            if columns[3] != LISTENING:  # the listeners come first
                return
            if columns[1] == own_address and int(columns[9]) != own_inode:
                raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))
