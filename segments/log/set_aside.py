"""The folder for files that hold records but don't match the metadata.

The node never reads or removes them. An operator decides whether to move them back or delete them.
"""

from itertools import count

from walrusmq.runtime.disk.files import Files

SET_ASIDE = "set-aside"
"""The folder's name. It is in the topics folder, beside the partitions' folders."""
OUTVOTED = "outvoted"
"""A subfolder for logs that the cluster no longer knows, because most nodes went back to older metadata.

It is laid out like the topics folder.
"""
DELETE_ADVICE = "The node doesn't need that file: delete it to clear the warning in /readyz"
"""How a message about a log that was set aside ends."""


def set_aside(files: Files, topics_folder: str, name: str) -> str:
    """Move `name`, a partition's folder or a file in one, aside. Returns its new path. Raises OSError."""
    target = path_aside(files, topics_folder, name)
    files.replace(f"{topics_folder}/{name}", target)
    files.sync_folder(f"{topics_folder}/{SET_ASIDE}")  # so that a power loss can't lose both the old name and the new
    return target


def path_aside(files: Files, topics_folder: str, name: str) -> str:
    """An unused path at which to set `name` aside. Raises OSError."""
    if not files.exists(folder := f"{topics_folder}/{SET_ASIDE}"):
        files.mkdir(folder)
        files.sync_folder(topics_folder)  # otherwise a power loss could take the folder with all that is moved into it
    requested = f"{folder}/{name.replace('/', '.')}"
    if not files.exists(requested):
        return requested
    return next(path for number in count(2) if not files.exists(path := f"{requested}.{number}"))


def names_set_aside(files: Files, topics_folder: str) -> list[str]:
    """List the names of the files and folders that are set aside. Raises OSError."""
    folder = f"{topics_folder}/{SET_ASIDE}"
    return sorted(files.listdir(folder)) if files.exists(folder) else []
