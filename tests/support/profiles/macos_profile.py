"""Imitates the behaviour of macOS. Paths that begin with bsd/ are in the source of its kernel, XNU."""

import _thread
import array
import ctypes
import fcntl
import os
import resource
import select
import selectors
import signal
import socket
import stat
import termios
from time import sleep

import unlike_linux

OPEN_FILES = 256
"""The soft limit in a terminal (NOFILE in bsd/sys/param.h)."""
MAX_FILES_PER_PROCESS = 10_240
MAX_BACKLOG = 128
"""SOMAXCONN in bsd/sys/socket.h."""
F_FULLFSYNC, FULL_SYNC_S = 51, 0.02
"""A drive does about 46 full syncs a second, one at a time (golang/go#28739). Here, each process has its own drive."""
PLAIN_SYNC_S = 0.0002
"""An assumption: the time that it takes to hand a small file to the drive's cache."""
_fcntl, _ioctl, _fstat, _sigwait = fcntl.fcntl, fcntl.ioctl, os.fstat, signal.sigwait
_drive = _thread.allocate_lock()
full_syncs = 0


def new_system():
    from walrusmq.runtime.system.macos import MacOS

    return MacOS()


def fsync(fd):
    _fstat(fd)
    sleep(PLAIN_SYNC_S)


def control_file(fd, command, *more):
    global full_syncs
    if command != F_FULLFSYNC:
        return _fcntl(fd, command, *more)
    _fstat(fd)
    with _drive:
        full_syncs += 1
        sleep(FULL_SYNC_S)
    return 0


def _is_write_end(fd):
    return stat.S_ISFIFO(_fstat(fd).st_mode) and _fcntl(fd, fcntl.F_GETFL) & os.O_ACCMODE == os.O_WRONLY


def ioctl(fd, request, *more):
    """FIONREAD is always 0 for the writer of a pipe (pipe_ioctl in bsd/kern/sys_pipe.c)."""
    if request == termios.FIONREAD and _is_write_end(fd):
        more[0][0] = 0
        return 0
    return _ioctl(fd, request, *more)


def fstat(fd):
    """A pipe's size is its unread bytes, and 0 once its reader has left (pipe_stat in bsd/kern/sys_pipe.c)."""
    found = _fstat(fd)
    if not _is_write_end(fd):
        return found
    unread, poll = array.array("i", [0]), select.poll()
    poll.register(fd, select.POLLERR)
    if not poll.poll(0):
        _ioctl(fd, termios.FIONREAD, unread)
    return os.stat_result((*found[:6], unread[0], *found[7:]))


def sigwait(signals):
    """An ignored signal is dropped even if a thread waits for it (bsd/kern/kern_sig.c)."""
    while signal.getsignal(number := _sigwait(signals)) is signal.SIG_IGN:
        pass
    return number


def sysctlbyname(name, buffer, size, *_):
    with open("/proc/sys/kernel/random/boot_id", "rb") as boot_id:
        value = {
            b"kern.bootsessionuuid": boot_id.read().strip().upper() + b"\0",
            b"kern.maxfilesperproc": bytes(ctypes.c_int(MAX_FILES_PER_PROCESS)),
        }[name]
    buffer[: len(value)], size.contents.value = value, len(value)
    return 0


def listen(self, backlog=MAX_BACKLOG):
    unlike_linux.listen(self, min(backlog, MAX_BACKLOG))


unlike_linux.imitate(selectors.PollSelector)
fcntl.fcntl, fcntl.ioctl, os.fstat, os.fsync = control_file, ioctl, fstat, fsync
signal.sigwait, socket.socket.listen, ctypes.CDLL.sysctlbyname = sigwait, listen, staticmethod(sysctlbyname)
os.register_at_fork(after_in_child=_drive._at_fork_reinit)
_soft_limit, _hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (min(_soft_limit, OPEN_FILES), _hard_limit))
