"""Resources that a node could leak into its host process."""

import asyncio
import os
import threading
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path

DESCRIPTORS = next((Path(name) for name in ("/proc/self/fd", "/dev/fd") if Path(name).exists()), None)
ENDING_TURNS = 10
"""The turns of the event loop that a cancelled task may need to end."""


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


_owner: ContextVar[Owner] = ContextVar("owner")


class Owner:
    """Follows the tasks and timers that are started inside its ``with`` blocks, and all that those start in turn."""

    def __enter__(self) -> None:
        self._token = _owner.set(self)

    def __exit__(self, *_: object) -> None:
        _owner.reset(self._token)

    async def leftovers(self) -> list[str]:
        """Its tasks that don't end at once, and the work that its timers would start.

        Many timers ring once, to forget something or to end a pause, and nobody cancels them. So each pending timer is
        rung now. It must neither raise nor start anything that lasts.
        """
        await self._let_tasks_end()

        for timer in self._running():
            if isinstance(timer, asyncio.TimerHandle) and not timer.cancelled():
                callback, arguments = timer._callback, timer._args
                timer.cancel()
                timer.get_context().run(callback, *arguments)

        await self._let_tasks_end()
        return [repr(each) for each in self._running()]

    async def _let_tasks_end(self) -> None:
        for _ in range(ENDING_TURNS):
            if not self._running():
                break
            await asyncio.sleep(0)

    def _running(self) -> list[asyncio.Task | asyncio.TimerHandle]:
        scheduled = getattr(asyncio.get_running_loop(), "_scheduled", ())  # uvloop doesn't show its timers
        timers = [timer for timer in scheduled if not timer.cancelled() and _is_ours(timer._callback)]
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        return [each for each in (*tasks, *timers) if each.get_context().get(_owner) is self]


def _is_ours(callback: object) -> bool:
    function = getattr(callback, "func", callback)
    return (getattr(function, "__module__", None) or "").startswith("walrusmq.")
