"""Stamps tell a folder from a copy of it, however the copy was made.

A stamp is a small file that holds its own id in the file system. A copy of that file has another id. Each start and
stop writes a new stamp, so an older one is also noticed if it was written over the present one.
"""

from __future__ import annotations

from walrusmq.runtime.files import Files
from walrusmq.runtime.whole_files import UNFINISHED, read_whole, write_exactly, write_whole

STAMP_FILE = "stamp"
STAMP_FILES = frozenset({STAMP_FILE, STAMP_FILE + UNFINISHED})
INODES = 2**64
LAST_PLACEHOLDER_INODE = 1
"""A file system without inode numbers reports 0 or 1 for every file. It can't tell a copy."""
MAX_ID_DIGITS = 64


def is_copy(files: Files, folder: str) -> bool | None:
    """Whether the folder is a copy, or None if it has no stamp. Raises OSError."""
    path = f"{folder}/{STAMP_FILE}"
    content = read_whole(files, path)
    if content is None:
        return None
    return is_other_id(content.decode(errors="replace").strip(), files.folder_id(path))


def is_other_id(recorded: str, present: int) -> bool:
    """Whether a recorded id belongs to another file. One without a time of creation is compared by its inode."""
    if not (recorded.isascii() and recorded.isdecimal() and len(recorded) <= MAX_ID_DIGITS):
        return True
    ids = int(recorded), present
    if min(ids) < INODES:
        ids = ids[0] % INODES, ids[1] % INODES
    return ids[0] != ids[1] and min(ids) > LAST_PLACEHOLDER_INODE


def stamp(files: Files, folder: str) -> None:
    """Make the folder count as the original. A crash leaves the old stamp or the new one. Raises OSError."""
    path = f"{folder}/{STAMP_FILE}"
    fd = files.open(path + UNFINISHED, create=True)
    try:
        content = b"%d\n" % files.folder_id(path + UNFINISHED)
        write_exactly(files, fd, content, 0)
        files.ftruncate(fd, len(content))
        files.fdatasync(fd)
    finally:
        files.close(fd)
    files.replace(path + UNFINISHED, path)
    files.sync_folder(folder)


def mark_as_copy(files: Files, folder: str) -> None:
    """Make the folder count as a copy until it is stamped. Raises OSError."""
    write_whole(files, f"{folder}/{STAMP_FILE}", b"")
    files.sync_folder(folder)
