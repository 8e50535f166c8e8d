"""Makes the five top-level folders importable as ``walrusmq.broker`` and so on, in a checkout that isn't installed."""

import os
import sys
from collections.abc import Iterator, MutableSequence
from importlib.machinery import ModuleSpec, PathFinder

FOLDERS = ("broker", "consensus", "metrics", "protocol", "segments")
ROOT = os.path.dirname(os.path.dirname(os.path.realpath(__file__)))
#: An entry of the package's ``__path__`` that stands for the folders. No such file exists.
ENTRY = os.path.join(ROOT, "walrusmq", "<top-level folders>")


class TopLevelFolders:
    """The finder for `ENTRY`. It shows the five folders, and nothing else that lies beside them."""

    def __init__(self, entry: str) -> None:
        if entry != ENTRY:
            raise ImportError(entry)  # how a path hook declines

    def find_spec(self, name: str, target: object = None) -> ModuleSpec | None:
        return PathFinder.find_spec(name, [ROOT]) if name.rpartition(".")[2] in FOLDERS else None

    def iter_modules(self, prefix: str = "") -> Iterator[tuple[str, bool]]:
        """List the five folders as packages, for `pkgutil`."""
        return ((prefix + name, True) for name in FOLDERS)


def add_folders(path: MutableSequence[str]) -> None:
    sys.path_hooks.insert(0, TopLevelFolders)
    path.append(ENTRY)
