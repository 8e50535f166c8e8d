"""A disk that hangs, is read-only or answers with EIO, until it is cured. It loses nothing."""

import errno
import os
import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from simulation.brokers.disk import TOPICS
from simulation.brokers.threads import on_thread, pause

if TYPE_CHECKING:
    from simulation.brokers.disk import DiskFiles
    from simulation.brokers.machine import Machine

SYNCS = frozenset({"fdatasync", "sync_folder"})
WRITES = SYNCS | {"pwrite", "ftruncate", "replace", "unlink", "mkdir", "remove_tree", "set_modified_ms", "create"}
READS = frozenset({"pread"})
CALLS = WRITES | READS | {"open", "size", "size_of", "modified_ms", "listdir", "exists", "free_bytes", "total_bytes"}
HANGS = 0
STEP_US = 50_000
"""How often a hanging call checks whether the disk is cured."""


@dataclass(slots=True)
class Sickness:
    """Which calls are affected, on which paths, and how."""

    name: str
    calls: frozenset[str]
    error: int
    """An errno, or HANGS."""
    paths: str = ""
    """A pattern that is searched for in the path."""
    ends_with_write: bool = False
    """Whether writing or removing the file ends the fault, as when a disk remaps a bad sector."""
    struck: set[str] = field(default_factory=set, repr=False)
    """The paths on which a call has hung or failed so far."""

    @property
    def fails_reads(self) -> bool:
        return self.calls >= READS and self.error != HANGS

    def __str__(self) -> str:
        return f"{self.name} ({self.paths or 'everywhere'})"


class SickFiles:
    """Wraps the `Files` of one process, and makes calls hang or fail according to the machine's ``sickness``.

    A call that hangs on the event loop freezes the process from the end of that turn on.
    """

    def __init__(self, machine: Machine, files: DiskFiles) -> None:
        self._machine = machine
        self._process = machine.process
        self._files = files
        self._paths: dict[int, str] = {}
        self._is_blocked = False

    def __getattr__(self, name: str) -> Any:
        call = getattr(self._files, name)
        if name not in CALLS:
            return call

        def unless_sick(where: Any, *arguments: Any) -> Any:
            if self._machine.sickness is not None:
                self._suffer(name, self._paths.get(where, "") if isinstance(where, int) else where)
            return call(where, *arguments)

        setattr(self, name, unless_sick)
        return unless_sick

    def open(self, path: str, /, *, create: bool = False) -> int:
        if self._machine.sickness is not None:
            self._suffer("create" if create and self._machine.disk.find(path) is None else "open", path)
        fd = self._files.open(path, create=create)
        self._paths[fd] = path.removesuffix(".new")
        return fd

    def _suffer(self, call: str, path: str) -> None:
        machine, sickness = self._machine, self._machine.sickness
        if self._process.is_dead or not re.search(sickness.paths, path):
            return
        if sickness.ends_with_write and call in ("pwrite", "unlink", "replace"):
            machine.sickness = None
        if call not in sickness.calls:
            return
        if not sickness.struck:
            machine.note(f"meets {sickness} in {call} of {path}")
        sickness.struck.add(path)
        if sickness.error != HANGS:
            if call in SYNCS and path.startswith(TOPICS) and machine.world.plan.copies == 1:  # its node rewinds
                machine.world.checks.sync_failed(machine, path)
            if call in SYNCS and path.startswith(TOPICS):
                machine.world.checks.doubters.add(machine)
            raise OSError(sickness.error, os.strerror(sickness.error))
        while on_thread() and machine.sickness is sickness:
            pause(STEP_US)
        if not on_thread() and not self._is_blocked:
            machine.note(f"has its event loop blocked in {call} of {path}")
            self._block(sickness)

    def _block(self, sickness: Sickness) -> None:
        self._is_blocked = self._machine.sickness is sickness
        if self._is_blocked:
            self._process.freeze(STEP_US + 1)
            self._machine.world.events.after(STEP_US, lambda: self._block(sickness))

    @property
    def is_blocked(self) -> bool:
        return self._is_blocked


KINDS = (
    ("syncs hang", SYNCS, HANGS),
    ("syncs hang", SYNCS, HANGS),
    ("writes hang", WRITES, HANGS),
    ("all calls hang", CALLS, HANGS),
    ("read-only", WRITES | {"open"}, errno.EROFS),
    ("writes fail", WRITES, errno.EIO),
    ("syncs fail", SYNCS, errno.EIO),
    ("reads fail", READS, errno.EIO),
    ("reads and writes fail", READS | WRITES, errno.EIO),
)
PLACES = ("", "", "", "/topics", "/metadata", "/journal", r"/topics/.*\.log$", r"/topics/.*/.*(?<!\.log)$")
"""The whole disk, a folder, the journal, the segments' logs, and their other files."""
