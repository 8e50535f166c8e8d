"""Counts a node's function calls and disk calls per request. Unlike timings, counts don't depend on load."""

import sys
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from types import FrameType
from typing import Any

import walrusmq
from walrusmq.runtime.disk.files import OsFiles

SOURCES = str(Path(walrusmq.__file__).parent)
DISK_CALLS = (
    "open", "close", "pread", "pwrite", "fdatasync", "ftruncate", "size", "size_of", "replace", "unlink", "mkdir",
    "listdir", "exists", "sync_folder", "free_bytes", "remove_tree",
)  # fmt: skip


class CountedFiles(OsFiles):
    """The real disk, with ``calls`` counted by name. Syncs are counted but skipped, because they are slow."""

    def __init__(self) -> None:
        self.calls: Counter[str] = Counter()
        self.sync_lock = threading.RLock()
        """Syncs wait while a test holds this."""
        for name in DISK_CALLS:
            call = self._sync if "sync" in name else getattr(OsFiles(), name)
            setattr(self, name, self._counted(name, call))

    def _sync(self, _: object) -> None:
        with self.sync_lock:
            pass

    def _counted(self, name: str, call: Any) -> Any:
        def counted(*arguments: Any, **named: Any) -> Any:
            self.calls[name] += 1
            return call(*arguments, **named)

        return counted


@dataclass
class Work:
    """The counts of one measurement."""

    calls: int = 0
    """Calls to WalrusMQ's Python functions on this thread, compiled codecs included."""
    disk: Counter[str] = field(default_factory=Counter)
    """Calls to the disk, by name."""


@contextmanager
def counted(files: CountedFiles) -> Iterator[Work]:
    """Count the work done inside the block."""
    work = Work()

    def note(frame: FrameType, event: str, _: Any) -> None:
        if event == "call" and frame.f_code.co_filename.startswith((SOURCES, "<")):
            work.calls += 1

    before = files.calls.copy()
    sys.setprofile(note)
    try:
        yield work
    finally:
        sys.setprofile(None)
        work.disk = files.calls - before
