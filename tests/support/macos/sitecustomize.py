"""Hides what only Linux has, in every Python process that has this folder on its PYTHONPATH.

    PYTHONPATH=$PWD/tests/support/macos python -m pytest

WalrusMQ's runtime is told that it is on macOS. Other packages aren't, since they would load macOS's libraries.
The kernel stays Linux, so this shows that the fallbacks work, and nothing about macOS itself.
"""

import builtins
import errno
import fcntl
import importlib
import os
import sys

LINUX_ONLY = {
    "os": "fdatasync sendfile splice copy_file_range posix_fadvise posix_fallocate sched_getaffinity sched_setaffinity "
    "pidfd_open pipe2 eventfd memfd_create O_DIRECT O_TMPFILE O_PATH",
    "select": "epoll",  # before `socket`, which imports `selectors`
    "time": "CLOCK_BOOTTIME",
    "signal": "sigtimedwait sigwaitinfo pidfd_send_signal",
    "resource": "prlimit",
    "socket": "TCP_INFO TCP_CONGESTION TCP_KEEPIDLE TCP_USER_TIMEOUT TCP_QUICKACK TCP_CORK SO_PEERCRED MSG_MORE",
}
LINUX_FOLDERS = ("/proc/", "/sys/", "/dev/shm/")
#: Linux refuses this number with EINVAL, as a network mount does on macOS.
fcntl.F_FULLFSYNC = 51

for module, names in LINUX_ONLY.items():
    for name in names.split():
        vars(importlib.import_module(module)).pop(name, None)


class _SysOfMacos:
    platform = "darwin"

    def __getattr__(self, name):
        return getattr(sys, name)


def _import(name, scope=None, *more, real=builtins.__import__, **named):
    if name == "sys" and (scope or {}).get("__name__", "").startswith("walrusmq.runtime."):
        return _SysOfMacos()
    return real(name, scope, *more, **named)


def _hide_folders(event, arguments):
    """From WalrusMQ only: the tests look at their processes there."""
    if event == "open" and str(arguments[0]).startswith(LINUX_FOLDERS):
        frame = sys._getframe(1)
        while frame.f_globals.get("__name__", "").startswith("pathlib"):
            frame = frame.f_back
        if frame.f_globals.get("__name__", "").startswith(("walrusmq.", "prometheus_client.")):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), arguments[0])


builtins.__import__ = _import
sys.addaudithook(_hide_folders)
