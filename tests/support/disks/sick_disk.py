"""A real disk whose calls can hang or fail until it is cured."""

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from support.disks.crash_disk import CrashDisk

SYNCS = ("fdatasync", "sync_folder")
WRITES = ("pwrite", "ftruncate", "mkdir", "replace", "unlink", *SYNCS)
HANGS = 0


@contextmanager
def sick(disk: CrashDisk, calls: tuple[str, ...], error: int, path: str = "") -> Iterator[None]:
    """Meanwhile these calls fail with an errno, or hang, on paths that contain ``path``."""
    cured, enter = threading.Event(), disk._enter

    def suffer(call: str, called_path: str, *arguments: object, **how: object) -> object:
        if call in calls and path in called_path:
            raise OSError(error, os.strerror(error))
        return enter(call, called_path, *arguments, **how)

    def hanging(call: str) -> object:
        real = getattr(disk, call)

        def wait(where: int | str, *arguments: object) -> object:
            if path in disk._paths.get(where, where) and threading.current_thread() is not threading.main_thread():
                cured.wait()
            return real(where, *arguments)

        return wait

    replaced = {call: hanging(call) for call in calls} if error == HANGS else {"_enter": suffer}
    vars(disk).update(replaced)
    try:
        yield
    finally:
        for name in replaced:
            delattr(disk, name)
        cured.set()
