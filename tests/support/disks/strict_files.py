"""A `Files` that refuses what Windows refuses, on any system and on top of any other `Files`."""

import errno
import os
import re
from typing import Any

from walrusmq.runtime.disk.files import FOLDER_MODE, Files

#: A device's name with any extension, a forbidden character, or an ending that Windows drops.
UNSAFE_NAME = re.compile(
    r'(con|prn|aux|nul|com[0-9¹²³]|lpt[0-9¹²³]) *(\..*)?|.*[<>:"\\|?*\0-\x1f].*|.*[. ]', re.I | re.S
)


class StrictFiles:
    """Open files may be renamed and deleted, since we open them with ``FILE_SHARE_DELETE``. Refused are:

    - replacing an open file, and renaming a folder with an open file inside;
    - using the name of a deleted file again while that file is open;
    - reserved names, and a name that differs only in case from another in its folder.
    """

    def __init__(self, files: Files) -> None:
        self._files = files
        self._open: dict[int, str] = {}
        self._deleted: set[int] = set()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._files, name)

    def open(self, path: str, /, *, create: bool = False) -> int:
        if create:
            self._check_name(path)
            if self._deleted.intersection(self._open_at(path)):
                self._refuse("a deleted file of this name is still open", path)
        fd = self._files.open(path, create=create)
        self._open[fd] = path
        return fd

    def close(self, fd: int, /) -> None:
        self._open.pop(fd, None)
        self._deleted.discard(fd)
        self._files.close(fd)

    def mkdir(self, path: str, mode: int = FOLDER_MODE, /) -> None:
        self._check_name(path)
        self._files.mkdir(path, mode)

    def replace(self, source: str, target: str, /) -> None:
        self._check_name(target)
        if self._open_at(target):
            self._refuse("the file to be replaced is open", target)
        if any(path.startswith(f"{source}/") for path in self._open.copy().values()):
            self._refuse("a file in this folder is open", source)
        self._files.replace(source, target)
        self._open.update(dict.fromkeys(self._open_at(source), target))

    def unlink(self, path: str, /) -> None:
        self._files.unlink(path)
        self._deleted.update(self._open_at(path))

    def _open_at(self, path: str) -> list[int]:
        return [fd for fd, each in self._open.copy().items() if each == path]

    def _check_name(self, path: str) -> None:
        folder, name = os.path.split(path)
        if UNSAFE_NAME.fullmatch(name):
            self._refuse("the name is reserved", path)
        if any(each != name and each.lower() == name.lower() for each in self._names_in(folder)):
            self._refuse("another name differs only in case", path)

    def _names_in(self, folder: str) -> list[str]:
        try:
            return self._files.listdir(folder)
        except FileNotFoundError, NotADirectoryError:  # the call itself will say so
            return []

    def _refuse(self, why: str, path: str) -> None:
        raise PermissionError(errno.EACCES, f"Windows refuses this: {why}", path)
