"""Imitates Windows where Wine differs from it. Wine tests the rest: C functions, signals, pipes and the console.

With ``SLOW_REFUSALS=always``, a socket can't ask for a quick refusal, as on a Windows that ignores that request.
"""

import errno
import importlib
import os
import selectors
import socket
import sys
import weakref
import zlib
from select import POLLIN, POLLOUT
from select import poll as _poll
from time import sleep
from types import SimpleNamespace

import unlike_linux

REFUSAL_S = 2.0
"""How long a closed port takes to refuse a connection, even on loopback (libuv/libuv#2896, curl/curl#14144)."""
MAX_SELECTED = 512
"""From Python's manual, on asyncio's platform support."""
KEPT_FROM_POSIX = (
    "has_signals can_poll_streams own_group_flags stop_signals keyboard wait_for_eof unread_bytes has_reader_left "
    "kill_command has_posix_shell user_folder user_name user_id is_private"
)
unlike_linux.imitate(selectors.SelectSelector)
# These check at their import which calls there are.
asyncio, tempfile = map(importlib.import_module, ("asyncio", "tempfile"))
_connect, _sock_connect = socket.socket.connect, asyncio.SelectorEventLoop.sock_connect
_temporary_file = tempfile.NamedTemporaryFile
_impatient = weakref.WeakSet()
slow_refusals = 0


def new_system():
    from walrusmq.runtime.system import win32, windows
    from walrusmq.runtime.system.posix import Posix

    posix = Posix()
    vars(win32).update(
        open_shared=posix.open,
        set_lock=posix.set_lock,
        perf_counter=posix.lease_clock,
        real_now_ms=posix.real_now_ms,
        volatile_key_time=volatile_key_time,
        stop_syn_retransmissions=stop_syn_retransmissions,
        enable_escape_sequences=lambda _: True,
    )
    windows.os = SimpleNamespace(**vars(os) | {"stat": stat})
    system = windows.Windows()
    vars(system).update({name: getattr(posix, name) for name in KEPT_FROM_POSIX.split()})
    posix.raise_file_limit()  # Windows has none
    return system


def volatile_key_time(_):
    with open("/proc/sys/kernel/random/boot_id", "rb") as boot_id:
        return zlib.crc32(boot_id.read())


def stat(path):
    """A creation time stays with its name when the file is replaced ("tunneling", [MS-FSA] 2.1.1.2)."""
    return SimpleNamespace(st_birthtime=zlib.crc32(os.fsencode(path)))


def temporary_file(*more, **named):
    """A file that is deleted when it is closed can't be opened by its name (Python's manual, on tempfile)."""
    file = _temporary_file(*more, **named)
    if named.get("delete", True) and sys._getframe(1).f_globals["__name__"].startswith("walrusmq."):
        file.name += ".in-use"
    return file


def stop_syn_retransmissions(connection):
    if os.environ.get("SLOW_REFUSALS") != "always":
        _impatient.add(connection)


def _refusal_s(connection):
    global slow_refusals
    if connection in _impatient:
        return 0
    slow_refusals += 1
    return REFUSAL_S


def connect(self, address):
    try:
        _connect(self, address)
    except ConnectionRefusedError:
        if (timeout_s := self.gettimeout()) != 0:
            refusal_s = _refusal_s(self)
            sleep(min(refusal_s, timeout_s or refusal_s))
            if timeout_s and timeout_s < refusal_s:
                raise TimeoutError(errno.ETIMEDOUT, "timed out") from None
        raise


async def sock_connect(loop, connection, address):
    try:
        await _sock_connect(loop, connection, address)
    except ConnectionRefusedError:
        await asyncio.sleep(_refusal_s(connection))
        raise


def bind(self, address):
    """A restarted server gets its port back without asking for that."""
    if unlike_linux.is_tcp(self):
        self.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    unlike_linux.bind(self, address)


def limited_select(_, readers, writers, __, timeout_s=None):
    """Windows limits how many sockets ``select`` takes, whereas Linux limits the values of their descriptors."""
    if max(len(readers), len(writers)) > MAX_SELECTED:
        raise ValueError("too many file descriptors in select()")
    poll, readers, writers = _poll(), set(readers), set(writers)
    for fd in readers | writers:
        poll.register(fd, POLLIN * (fd in readers) | POLLOUT * (fd in writers))
    ready = poll.poll(None if timeout_s is None else timeout_s * 1000)
    readable = [fd for fd, events in ready if events & ~POLLOUT and fd in readers]
    return readable, [fd for fd, events in ready if events & ~POLLIN and fd in writers], []


selectors.SelectSelector._select = limited_select
socket.socket.connect, socket.socket.bind, tempfile.NamedTemporaryFile = connect, bind, temporary_file
asyncio.SelectorEventLoop.sock_connect = sock_connect
