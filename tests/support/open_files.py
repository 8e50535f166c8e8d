"""The real disk, with a count of open files."""

from __future__ import annotations

from walrusmq.runtime.files import OsFiles


class WatchedFiles(OsFiles):
    """Tracks the open descriptors and their peak count."""

    def __init__(self) -> None:
        self.open_now: set[int] = set()
        self.most_open = 0

    def open(self, path: str, /, *, create: bool = False) -> int:
        fd = super().open(path, create=create)
        self.open_now.add(fd)
        self.most_open = max(self.most_open, len(self.open_now))
        return fd

    def close(self, fd: int, /) -> None:  # type: ignore[override]
        self.open_now.remove(fd)
        OsFiles.close(fd)
