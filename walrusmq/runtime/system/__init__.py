"""All that differs between operating systems. No other module asks which one it runs on.

``interface`` says what a system provides, and `system` is the one that this process runs on: ``linux`` or ``macos``,
which share ``posix``, or ``windows``, whose C functions are in ``win32``. ``linux_network`` reads routes and
sockets.
The test kit runs its brokers in a ``piped_process``, which avoids `os` because a test may have mocked it.
Its crash test runs a service in a ``process_tree``.

No real Mac or Windows has run this code, so each fact about them names its source. The tests imitate those facts on
Linux: see tests/support/profiles.
"""

import os
import sys

from walrusmq.runtime.system.interface import System

system: System
if sys.platform == "win32":
    from walrusmq.runtime.system import win32
    from walrusmq.runtime.system.windows import Windows

    system = Windows()
    native = win32
    PLAIN = WARY = os.O_BINARY | os.O_NOINHERIT
else:
    if sys.platform == "linux":
        from walrusmq.runtime.system.linux import Linux as ThisSystem
    elif sys.platform == "darwin":
        from walrusmq.runtime.system.macos import MacOS as ThisSystem
    else:
        from walrusmq.runtime.system.posix import Posix as ThisSystem

    system = ThisSystem()
    #: The module with ``pread``, ``pwrite``, ``ftruncate``, and ``write`` and ``strerror`` for sockets. The hot path
    #: calls them directly, with no Python frame in between.
    native = os
    #: Flags for ``os.open``: binary mode, and not inherited by child processes.
    PLAIN = os.O_CLOEXEC
    #: Flags for an untrusted path: don't follow a symbolic link, and don't block on a named pipe.
    WARY = os.O_NOFOLLOW | os.O_NONBLOCK
