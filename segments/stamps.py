"""Detects whether a folder is the original or a copy, such as a restored backup.

A *stamp* is a small file that contains its own file id: its inode number and, where available, its creation time. A
copied stamp has a different id, and so no longer matches its content. Each start and shutdown creates a new stamp, so
restoring an old stamp in place is detected too.
"""

from enum import Enum

from walrusmq.runtime.disk.files import Files
from walrusmq.runtime.disk.whole_files import UNFINISHED, opened, read_whole, write_durably, write_exactly

STAMP_FILE = "stamp"
STAMP_FILES = frozenset({STAMP_FILE, STAMP_FILE + UNFINISHED})
INODES = 2**64
LAST_PLACEHOLDER_INODE = 1
"""A file system without inode numbers reports 0 or 1 for every file. Copies can't be detected there."""
MAX_ID_DIGITS = 64


class Stamp(Enum):
    """What a folder's stamp says. Releases up to 0.5.0 take any content but the stamp's own id for a copy."""

    OWN = b"own"
    MISSING = b"missing"
    FOREIGN = b"foreign"
    """It has the id of another file, so the folder was copied or moved."""
    VOID = b""
    """An operator or an earlier start has marked the folder as a copy."""
    LOST_JOURNAL = b"lost journal"
    """An earlier start has found the journal corrupt, and hasn't finished."""


def read_stamp(files: Files, folder: str) -> Stamp:
    """Read a folder's stamp file, and classify it. Raises OSError."""
    path = f"{folder}/{STAMP_FILE}"
    content = read_whole(files, path)
    if content is None:
        return Stamp.MISSING
    if not (recorded := content.strip()).isdigit():
        return Stamp.LOST_JOURNAL if recorded == Stamp.LOST_JOURNAL.value else Stamp.VOID
    return Stamp.FOREIGN if is_other_id(recorded.decode(), files.folder_id(path)) else Stamp.OWN


def is_other_id(recorded: str, present: int) -> bool:
    """Whether two ids belong to different files. If either lacks a creation time, only the inodes are compared."""
    if not (recorded.isascii() and recorded.isdecimal() and len(recorded) <= MAX_ID_DIGITS):
        return True
    ids = int(recorded), present
    if min(ids) < INODES:
        ids = ids[0] % INODES, ids[1] % INODES
    return ids[0] != ids[1] and min(ids) > LAST_PLACEHOLDER_INODE


def stamp(files: Files, folder: str) -> None:
    """Make the folder count as the original. A crash leaves the old stamp or the new one. Raises OSError."""
    path = f"{folder}/{STAMP_FILE}"
    written_id = _write_own_id(files, path + UNFINISHED)
    files.replace(path + UNFINISHED, path)
    if files.folder_id(path) != written_id:  # on a Windows drive, even one that Linux mounts, a rename may change it
        _write_own_id(files, path)
    files.sync_folder(folder)


def _write_own_id(files: Files, path: str) -> int:
    with opened(files, path, create=True) as fd:
        own_id = files.folder_id(path)
        content = b"%d\n" % own_id
        write_exactly(files, fd, content, 0)
        files.ftruncate(fd, len(content))
        files.fdatasync(fd)
    return own_id


def void_stamp(files: Files, folder: str, reason: Stamp = Stamp.VOID) -> None:
    """Make the folder count as outdated until it is stamped. Raises OSError."""
    write_durably(files, f"{folder}/{STAMP_FILE}", reason.value)
