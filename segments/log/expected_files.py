"""Lists the files and folders that the next start must find, so that it notices if one was deleted.

The list is a text file beside the topics folder. Each line has a path below that folder, and how many of its bytes were
synced. A line is added only after that sync, so the list may be incomplete, but never causes a false alarm. A clean
shutdown removes the list, because it records the exact end of every log instead.
"""

import logging
import os
import re
from collections import deque
from collections.abc import Collection, Mapping

from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import (
    opened,
    read_whole,
    remove_durably,
    write_durably,
    write_exactly,
    write_whole,
)

logger = logging.getLogger("walrusmq.segments")

EXPECTED_FILE = "segments.expected"
MAX_DELETED = 1000
"""The list is rewritten once this many of its partitions have been deleted."""
_LINE = re.compile(rb"^([-./\w]{1,100}) (\d{1,18})\n", re.MULTILINE)


class ExpectedFiles:
    """Maintains the list. Startup, the commit thread and shutdown write it one after the other, so it needs no lock."""

    def __init__(self, files: Files) -> None:
        self._files = files
        self._topics_folder = self._path = ""
        self._sizes: dict[str, int] = {}
        """The synced size of each file when the node started, by its path below the topics folder."""
        self._end = 0
        self._deleted: deque[str] = deque()
        self._has_failed = False
        self.is_settled = False
        """Whether the node has handled all missing files. Until then, even a clean shutdown keeps the list."""

    def load(self, topics_folder: str, *, is_void: bool) -> None:
        """Read the list that the previous run left. With `is_void`, ignore its content. Raises OSError."""
        self._topics_folder = topics_folder
        self._path = f"{os.path.dirname(topics_folder)}/{EXPECTED_FILE}"
        content = b"" if is_void else read_whole(self._files, self._path) or b""
        self._sizes = {name.decode(): int(size) for name, size in _LINE.findall(content)}
        self._sizes |= {name.partition("/")[0]: 0 for name in self._sizes if "/" in name}

    def synced_bytes(self, path: str) -> int | None:
        """Return the minimum size that a file should have had at startup: 0 for a folder, None if it isn't listed."""
        return self._sizes.get(self._name(path))

    def expect(self, path: str, synced_bytes: int) -> None:
        """At startup, add a size that the journal proves to have been synced. `rewrite` stores it."""
        name = self._name(path)
        self._sizes |= {name: synced_bytes, name.partition("/")[0]: 0}

    def forget(self) -> None:
        """Clear the list, because the folder was restored from a backup. Raises OSError."""
        self._sizes.clear()
        self._remove()

    def rewrite(self, without: Collection[str]) -> None:
        """Store the list without these names, so that their files may be removed. Raises OSError."""
        self._sizes = {name: size for name, size in self._sizes.items() if name not in without}
        if self.is_settled or not self._sizes:
            self._remove()
            return
        content = _encode(self._sizes)
        try:
            write_durably(self._files, self._path, content)
        except OSError as error:  # the disk may be full
            self._warn_once(error)
            self._remove()
        else:
            self._end = len(content)

    def discard(self, folder_name: str) -> None:
        """Mark a partition as deleted, so that a later `add` drops its lines. Called on the event loop."""
        self._deleted.append(folder_name)

    def add(self, sizes: Mapping[str, int]) -> None:
        """Append these paths to the list, each with the number of bytes that have been synced."""
        if not sizes or not self._path:
            return
        lines = _encode({self._name(path): size for path, size in sizes.items()})
        try:
            if len(self._deleted) >= MAX_DELETED:
                self._drop_deleted()
            with opened(self._files, self._path, create=True) as fd:
                write_exactly(self._files, fd, lines, self._end)
        except OSError as error:
            self._warn_once(error)
        else:
            self._end += len(lines)

    def _drop_deleted(self) -> None:
        """Rewrite the list without the files of deleted folders. Raises OSError."""
        deleted = {self._deleted.popleft().encode() for _ in range(len(self._deleted))}
        lines = _LINE.finditer(read_whole(self._files, self._path) or b"")
        content = b"".join(line[0] for line in lines if line[1].partition(b"/")[0] not in deleted)
        write_whole(self._files, self._path, content)
        self._end = len(content)

    def _name(self, path: str) -> str:
        return path.removeprefix(f"{self._topics_folder}/")

    def _remove(self) -> None:
        self._end = 0
        remove_durably(self._files, self._path)

    def _warn_once(self, error: OSError) -> None:
        if not self._has_failed:
            logger.warning("%s can't be written, so the next start may overlook a removed file: %s", self._path, error)
        self._has_failed = True


def _encode(sizes: Mapping[str, int]) -> bytes:
    return "".join(f"{name} {size}\n" for name, size in sizes.items()).encode()
