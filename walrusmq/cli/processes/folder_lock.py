"""A lock on a folder, which ends with the process that holds it. Windows can't lock a folder, so it locks a file."""

import os
from pathlib import Path

from walrusmq.runtime.system import PLAIN, system

LOCK_NAME = "folder.lock"


def _open(folder: Path) -> int:
    if system.can_open_folders:
        return os.open(folder, os.O_RDONLY | PLAIN)
    return os.open(folder / LOCK_NAME, os.O_RDWR | os.O_CREAT | PLAIN)


def lock_folder(folder: Path) -> int | None:
    """Returns a descriptor that holds the lock until it is closed, or None if the folder is already locked."""
    descriptor = _open(folder)
    try:
        system.set_lock(descriptor, is_locked=True)
    except OSError as error:
        os.close(descriptor)
        if isinstance(error, BlockingIOError):
            return None
        raise
    return descriptor


def is_released(folder: Path, *, waits: bool) -> bool:
    """Whether the lock is free. With ``waits``, block until it is."""
    descriptor = _open(folder)
    try:
        system.await_unlock(descriptor, waits=waits)
    except BlockingIOError:
        return False
    finally:
        os.close(descriptor)
    return True
