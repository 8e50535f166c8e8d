"""Opens, replaces and removes files that another process may be using.

Windows refuses to replace or remove a file that is being read, and to open a file that is being renamed or removed.
Such conflicts are brief, so on Windows a refused call is retried. On other systems a refusal is final.
"""

import os
import time
from collections.abc import Callable
from typing import BinaryIO

from walrusmq.runtime.system import system

#: The retries are limited by count, not by a deadline, so that a stalled machine still gets all of them.
MAX_PAUSES = 200
PAUSE_S = 0.01

type AnyPath = str | os.PathLike[str]


def when_free[Result](path: AnyPath, call: Callable[[], Result]) -> Result:
    """Make a call that uses this file, and on Windows retry while the file is busy. Raises the call's OSError."""
    for _ in range(MAX_PAUSES if system.has_exclusive_files else 0):
        try:
            return call()
        except PermissionError:
            if os.path.isdir(path):  # Windows gives the same error for opening a folder
                raise
            time.sleep(PAUSE_S)
    return call()


def open_to_read(path: AnyPath) -> BinaryIO:
    return when_free(path, lambda: open(path, "rb"))


def read_bytes(path: AnyPath) -> bytes:
    with open_to_read(path) as file:
        return file.read()


def replace(source: AnyPath, target: AnyPath, /) -> None:
    """Rename a file or a folder. A file at the target is replaced atomically."""
    when_free(target, lambda: os.replace(source, target))


def remove(path: AnyPath, /, *, missing_ok: bool = False) -> None:
    try:
        when_free(path, lambda: os.unlink(path))
    except FileNotFoundError:
        if not missing_ok:
            raise
