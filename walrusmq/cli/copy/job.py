"""What all parts of one run of ``walrusmq copy`` share."""

import asyncio
import copy
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from walrusmq.cli.copy.journal import Journal
from walrusmq.cli.copy.progress import CopyProgress
from walrusmq.cli.copy.selection import Selection
from walrusmq.cli.copy.sides import MAX_AT_ONCE, Side, for_each
from walrusmq.client.admin.admin import CLUSTER_DEFAULT

MAX_READING = 3 * MAX_AT_ONCE
"""How many partitions of all topics are read at a time. One topic gets a part, so that it can't hold up the rest."""
MAX_SKIPPING = 32
"""How many partitions skip to their first offsets at a time. They need no memory, and mostly wait for rollovers."""


class Options(NamedTuple):
    """The command's options."""

    topics: tuple[str, ...]
    is_all: bool
    exclude: tuple[str, ...]
    follow: bool
    check: bool
    verify: bool
    promote: bool
    failover: bool
    yes: bool
    append_late: bool
    renumber: bool
    keep_offsets: bool
    group: tuple[str, ...]
    no_groups: bool
    acls: bool
    replicas: int | None
    from_registry: str | None
    to_registry: str | None
    no_schemas: bool
    allow_differences: bool
    as_json: bool

    @property
    def only_groups(self) -> bool:
        """Whether --check is about some groups, in whichever topics."""
        return self.check and bool(self.group) and not (self.topics or self.is_all)

    @property
    def only_checks(self) -> bool:
        """Whether nothing is copied."""
        return self.check or self.verify

    @property
    def is_plain(self) -> bool:
        """Whether this is a single copy, which neither makes mirrors nor promotes."""
        return not (self.follow or self.promote or self.only_checks)

    @property
    def renumbers(self) -> bool:
        """Whether records may get new offsets. A check of groups doesn't care."""
        return self.renumber or self.only_groups

    @property
    def replication_factor(self) -> int:
        """That of new topics."""
        return self.replicas or CLUSTER_DEFAULT


@dataclass(slots=True)
class Job:
    """The two clusters, their journals, and the limits on work."""

    source: Side
    target: Side
    options: Options
    progress: CopyProgress

    selection: Selection = field(init=False)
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
        self.selection = Selection(self.options.topics, self.options.exclude)
        self.journal = Journal(self.target, self.options.replication_factor)
        self.source_journal = Journal(self.source, self.options.replication_factor)

    def reversed(self) -> Job:
        """The job of a run in the other direction, which only checks."""
        other = copy.copy(self)
        other.source, other.target = self.target, self.source
        other.journal, other.source_journal = self.source_journal, self.journal
        other.options = self.options._replace(check=True)
        return other

    async def read_each[T, R](self, partitions: Iterable[T], work: Callable[[T], Awaitable[R]]) -> list[R]:
        """Like `for_each`, for work that holds a partition's batches in memory."""

        async def limited(partition: T) -> R:
            async with self._reading:
                return await work(partition)

        return await for_each(partitions, limited)
