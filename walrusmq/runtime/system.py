"""What differs between POSIX and Windows. ``native`` is ``os``, or on Windows the module that stands in for it."""

from __future__ import annotations

import mmap
import os
import stat
import sys

if sys.platform == "win32":
    from walrusmq.runtime import windows

    native = windows
    PLAIN = os.O_BINARY | os.O_NOINHERIT
    WARY = PLAIN
    set_lock = windows.set_lock

    def private_memory(size_bytes: int) -> mmap.mmap:
        return mmap.mmap(-1, size_bytes)

    def user_name() -> str:
        return os.environ.get("USERNAME", "unknown")

    def user_id() -> int | None:
        return None

    def is_private(facts: os.stat_result) -> bool:
        """Windows has no mode that says so. A file has the rights of its folder."""
        return True

else:
    import fcntl

    native = os
    #: Flags for ``os.open``: bytes as they are, and not for child processes.
    PLAIN = os.O_CLOEXEC
    #: Flags for a path that may be a link or a pipe.
    WARY = os.O_NOFOLLOW | os.O_NONBLOCK

    def set_lock(fd: int, *, is_locked: bool) -> None:
        """Lock a file for this descriptor alone, or unlock it. Raises OSError at once if another has the lock."""
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB if is_locked else fcntl.LOCK_UN)

    def private_memory(size_bytes: int) -> mmap.mmap:
        """Zeroed memory outside the heap. A shared mapping would take twice as long to free."""
        return mmap.mmap(-1, size_bytes, mmap.MAP_PRIVATE)

    def user_name() -> str:
        """The name of this process's user, or the uid if it has no name."""
        import pwd

        try:
            return pwd.getpwuid(os.geteuid()).pw_name
        except KeyError:
            return str(os.geteuid())

    def user_id() -> int | None:
        """The uid that owns this process's files. None on a system without uids."""
        return os.geteuid()

    def is_private(facts: os.stat_result) -> bool:
        """Whether only the file's owner has rights on it."""
        return not facts.st_mode & (stat.S_IRWXG | stat.S_IRWXO)


def folder_of_url(url: str) -> str:
    """The folder that a ``file://`` URL names. On Windows, ``file:///C:/store`` names ``C:/store``."""
    folder = url.removeprefix("file://")
    if sys.platform == "win32" and folder[:1] == "/" and folder[2:3] == ":":
        return folder[1:]
    return folder
