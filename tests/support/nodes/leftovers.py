"""Resources that a node could leak into its host process."""

from __future__ import annotations

import asyncio
import os
import threading
from dataclasses import dataclass
from pathlib import Path

DESCRIPTORS = next((Path(name) for name in ("/proc/self/fd", "/dev/fd") if Path(name).exists()), None)


@dataclass(frozen=True)
class Belongings:
    """A snapshot of the resources of the process and its running loop."""

    threads: frozenset[str]
    tasks: frozenset[str]
    descriptors: frozenset[str]

    @classmethod
    def now(cls) -> Belongings:
        threads = frozenset(f"{thread.name} {thread.ident}" for thread in threading.enumerate())
        tasks = frozenset(f"{task.get_name()} {id(task)}" for task in asyncio.all_tasks())
        return cls(threads, tasks, frozenset(_descriptors()))


def _descriptors() -> list[str]:
    """Every open descriptor and its target, sockets included."""
    if os.name == "nt":  # Windows doesn't list descriptors, but refuses to remove a folder with an open file
        return []
    assert DESCRIPTORS is not None
    found = []
    for name in os.listdir(DESCRIPTORS):
        try:
            found.append(f"{name} {os.readlink(DESCRIPTORS / name)}")
        except FileNotFoundError:  # the descriptor used to list the folder
            continue
        except OSError:  # macOS has no links there
            found.append(name)
    return found
