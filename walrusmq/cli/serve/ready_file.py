"""The file that tells other programs that a node is ready, and its addresses."""

import contextlib
import json
import os
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from walrusmq.runtime.disk import shared_files


@dataclass(frozen=True, slots=True)
class Readiness:
    """The content of the file. Addresses are ``host:port``, or null if nothing listens there."""

    pid: int
    node_id: int
    listen: str
    internal_listen: str | None
    http_listen: str
    gateway_listen: str | None = None


NODE_FIELDS = ("listen", "internal_listen", "http_listen")
"""The fields of Readiness that are addresses of every node."""


class JsonFile:
    """A file that exists while something is ready. Readers never see a partial file."""

    def __init__(self, path: str) -> None:
        #: An absolute path.
        self.path = Path(os.path.abspath(path))
        self._content = b""

    def write(self, details: Any) -> None:
        """Write the file under another name, then rename it. Raises OSError."""
        self._content = json.dumps(details).encode() + b"\n"
        aside = self.path.with_name(f"{self.path.name}.{os.getpid()}")
        aside.write_bytes(self._content)
        shared_files.replace(aside, self.path)

    def prepare(self) -> None:
        """Remove the file that a killed process may have left. Call this before the node starts.

        Raises OSError if the file can't be written later, for example because its folder doesn't exist.
        """
        shared_files.remove(self.path, missing_ok=True)
        if not self.path.parent.is_dir():
            raise OSError(f"there is no folder {self.path.parent}")

    def remove(self) -> None:
        """Remove the file, unless another node has written its own in the meantime."""
        with contextlib.suppress(OSError):
            if self._content and shared_files.read_bytes(self.path) == self._content:
                shared_files.remove(self.path)
