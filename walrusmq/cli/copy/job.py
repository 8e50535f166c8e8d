"""What all parts of one run of ``walrusmq copy`` share."""

import asyncio
import copy
from collections.abc import Callable, Coroutine, Iterable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from walrusmq.cli.copy.journal import Journal
from walrusmq.cli.copy.progress import CopyProgress
from walrusmq.cli.copy.sides import MAX_AT_ONCE, Side, for_each

MAX_READING = 3 * MAX_AT_ONCE
"""How many partitions of all topics are read at a time. One topic gets a part, so that it can't hold up the rest."""
MAX_SKIPPING = 32
"""How many partitions skip to their first offsets at a time. They need no memory, and mostly wait for rollovers."""


class Options(NamedTuple):
    """What the user has asked for."""

    replicas: int
    follows: bool = False
    promotes: bool = False
    fails_over: bool = False
    renumbers: bool = False
    insists_on_offsets: bool = False
    appends_late: bool = False
    only_checks: bool = False
    verifies: bool = False
    allows_differences: bool = False


@dataclass(slots=True)
class Job:
    """The two clusters, their journals, and the limits on work."""

    source: Side
    target: Side
    options: Options
    progress: CopyProgress

    journal: Journal = field(init=False)
    source_journal: Journal = field(init=False)
    """It knows the topics that came from the target. It is only read."""
    why_not_placed: str = ""
    """Why the target can't give records their offsets. Empty if it can."""
    changing: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(MAX_AT_ONCE))
    """Held while a topic is created or changed."""
    skipping: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(MAX_SKIPPING))
    comparing: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held while a partition's keys are in memory."""
    _reading: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(MAX_READING))

    def __post_init__(self) -> None:
        self.journal = Journal(self.target)
        self.source_journal = Journal(self.source)

    def reversed(self) -> Job:
        """The job of a run in the other direction, which only checks."""
        other = copy.copy(self)
        other.source, other.target = self.target, self.source
        other.journal, other.source_journal = self.source_journal, self.journal
        other.options = Options(self.options.replicas, only_checks=True)
        return other

    async def read_each[T](self, partitions: Iterable[T], work: Callable[[T], Coroutine[Any, Any, object]]) -> None:
        """Like `for_each`, for work that holds a partition's batches in memory."""

        async def limited(partition: T) -> None:
            async with self._reading:
                await work(partition)

        await for_each(partitions, limited)
