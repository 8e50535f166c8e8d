"""The real disk, with a count of open files."""

import threading

from walrusmq.runtime.disk.files import OsFiles


class WatchedFiles(OsFiles):
    """Tracks the open descriptors and their peak count.

    Threads open files briefly at unpredictable times, so only the count of the event loop's files is repeatable.
    """

    def __init__(self) -> None:
        self.open_now: set[int] = set()
        self.most_open = 0
        self.open_on_loop: set[int] = set()
        self.most_open_on_loop = 0
        self._loop_thread = threading.get_ident()

    def open(self, path: str, /, *, create: bool = False) -> int:
        fd = super().open(path, create=create)
        self.open_now.add(fd)
        self.most_open = max(self.most_open, len(self.open_now))
        if threading.get_ident() == self._loop_thread:
            self.open_on_loop.add(fd)
            self.most_open_on_loop = max(self.most_open_on_loop, len(self.open_on_loop))
        return fd

    def close(self, fd: int, /) -> None:  # type: ignore[override]
        self.open_now.remove(fd)
        self.open_on_loop.discard(fd)
        OsFiles.close(fd)
