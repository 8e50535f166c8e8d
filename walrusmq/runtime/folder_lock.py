"""A lock on a folder, which ends with the process that holds it. Windows can't lock a folder, so a file stands in."""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path

from walrusmq.runtime.system import PLAIN, set_lock

WINDOWS_LOCK_NAME = "folder.lock"
WINDOWS_POLL_S = 0.2


def lock_folder(folder: Path) -> int | None:
    """Returns a descriptor that holds the lock until it is closed, or None if another has the lock."""
    if sys.platform == "win32":
        descriptor = os.open(folder / WINDOWS_LOCK_NAME, os.O_RDWR | os.O_CREAT | PLAIN)
    else:
        descriptor = os.open(folder, os.O_RDONLY | PLAIN)
    try:
        set_lock(descriptor, is_locked=True)
    except OSError as error:
        os.close(descriptor)
        if isinstance(error, PermissionError if sys.platform == "win32" else BlockingIOError):
            return None
        raise
    return descriptor


def is_released(folder: Path, *, waits: bool) -> bool:
    """Whether nobody holds the lock. If it ``waits``, it returns once that is so."""
    if sys.platform == "win32":
        while (descriptor := lock_folder(folder)) is None:
            if not waits:
                return False
            time.sleep(WINDOWS_POLL_S)
        os.close(descriptor)
        return True
    import fcntl

    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH | (0 if waits else fcntl.LOCK_NB))
    except BlockingIOError:
        return False
    finally:
        os.close(descriptor)
    return True
