"""A node's disk. In a crash, unsynced data is partly or completely lost.

A round is a list of steps: hard state, snapshot, log. Each has its own sync, because a driver keeps them in separate
files. A crash or a failed sync during a round leaves a prefix of the steps complete. The next step leaves either
nothing or a prefix of its entries, depending on the pages that reached the disk.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from random import Random
from typing import NamedTuple

from simulation.events import EventQueue

from walrusmq.consensus.entry import Entry
from walrusmq.consensus.raft.types import NO_SNAPSHOT, HardState, Snapshot


@dataclass(frozen=True, slots=True)
class Wear:
    """How the disk treats each round. Chances are between 0 and 1, times in microseconds."""

    sync_us: tuple[int, int]
    slow: float
    slow_us: tuple[int, int]
    failing: float


SOUND = Wear(sync_us=(200, 2_000), slow=0.0, slow_us=(0, 0), failing=0.0)
"""A healthy disk."""


class HardStateStep(NamedTuple):
    """Replace the term and vote atomically."""

    hard_state: HardState


class SnapshotStep(NamedTuple):
    """Add a snapshot atomically, under its own name."""

    snapshot: Snapshot


class EntriesStep(NamedTuple):
    """Write entries, replacing everything in the log from the first one's index on."""

    entries: tuple[Entry, ...]


class RestartLogStep(NamedTuple):
    """Start a new log after an installed snapshot."""

    after_index: int


class PurgeStep(NamedTuple):
    """Drop entries that a durable snapshot covers."""

    up_to_index: int


type Step = HardStateStep | SnapshotStep | EntriesStep | RestartLogStep | PurgeStep


class Stored(NamedTuple):
    """What a node finds when it starts."""

    hard_state: HardState
    snapshot: Snapshot
    entries: tuple[Entry, ...]


@dataclass(eq=False, slots=True)
class Round:
    """Steps that are being written, and the callback for the result."""

    steps: Sequence[Step]
    done: Callable[[bool], None]


class Disk:
    """The durable state of one node, and its pending writes."""

    def __init__(self, events: EventQueue, random: Random, first: Stored) -> None:
        self.wear = SOUND
        self.on_sync: Callable[[Sequence[Step]], None] | None = None
        """Called after each round is synced."""
        self.syncs = 0
        self.failed_syncs = 0
        self.lost_rounds = 0
        """Rounds that a crash caught unsynced."""
        self.hard_state = first.hard_state
        self.snapshot = first.snapshot
        self._log: dict[int, Entry] = {entry.index: entry for entry in first.entries}
        """Entries by index, without gaps."""
        self._events = events
        self._random = random
        self._under_way: list[Round] = []

    @property
    def last_index(self) -> int:
        """The last entry that is on stable storage, in the log or in the snapshot."""
        return max(next(reversed(self._log), 0), self.snapshot.last_index)

    def term_at(self, index: int) -> int | None:
        """The term of an entry on stable storage. None if it doesn't exist or was compacted."""
        if index == self.snapshot.last_index:
            return self.snapshot.last_term
        entry = self._log.get(index)
        return None if entry is None else entry.term

    def save(self, steps: Sequence[Step], done: Callable[[bool], None]) -> None:
        """Persist the steps in order, then tell ``done`` whether that worked. After a crash, it isn't called."""
        round_ = Round(steps, done)
        self._under_way.append(round_)
        self._plan_end(round_)

    def mend(self) -> None:
        """Stop injecting faults, including into pending writes."""
        self.wear = SOUND
        self.on_sync = None
        for round_ in self._under_way:
            self._plan_end(round_)

    def crash(self) -> None:
        """Crash the machine. Only part of each pending round survives."""
        self.lost_rounds += len(self._under_way)
        rounds, self._under_way = self._under_way, []
        for round_ in rounds:
            self._tear(round_.steps)

    def read(self) -> Stored:
        """The state at startup. A log that doesn't connect to the snapshot was replaced by an installed snapshot."""
        snapshot = self.snapshot
        entries = tuple(entry for index, entry in self._log.items() if index > snapshot.last_index)
        before = self._log.get(snapshot.last_index)
        is_joined = before is None or before.term == snapshot.last_term
        if not entries or entries[0].index != snapshot.last_index + 1 or not is_joined:
            entries = ()
        self._log = {entry.index: entry for entry in entries}
        return Stored(self.hard_state, snapshot, entries)

    def _plan_end(self, round_: Round) -> None:
        self._events.after(self._round_us(), lambda: self._finish(round_))

    def _round_us(self) -> int:
        wear = self.wear
        if wear.slow and self._random.random() < wear.slow:
            return self._random.randint(*wear.slow_us)
        return self._random.randint(*wear.sync_us)

    def _finish(self, round_: Round) -> None:
        if round_ not in self._under_way:
            return
        self._under_way.remove(round_)
        if self.wear.failing and self._random.random() < self.wear.failing:
            self.failed_syncs += 1
            self._tear(round_.steps)
            round_.done(False)
            return
        self.syncs += len(round_.steps)
        for step in round_.steps:
            self._keep(step)
        if self.on_sync is not None:
            self.on_sync(round_.steps)
        round_.done(True)

    def _tear(self, steps: Sequence[Step]) -> None:
        whole = self._random.randint(0, len(steps))
        for step in steps[:whole]:
            self._keep(step)
        torn = steps[whole] if whole < len(steps) else None
        if isinstance(torn, EntriesStep):
            self._keep(EntriesStep(torn.entries[: self._random.randrange(len(torn.entries))]))

    def _keep(self, step: Step) -> None:
        match step:
            case HardStateStep(hard_state):
                self.hard_state = hard_state
            case SnapshotStep(snapshot):
                if snapshot.last_index > self.snapshot.last_index:
                    self.snapshot = snapshot
            case EntriesStep(entries):
                self._write(entries)
            case RestartLogStep():
                self._log.clear()
            case PurgeStep(up_to_index):
                self._log = {index: entry for index, entry in self._log.items() if index > up_to_index}

    def _write(self, entries: Sequence[Entry]) -> None:
        if not entries:
            return
        first_index = entries[0].index
        assert first_index <= self.last_index + 1, "entries follow each other"
        for index in range(first_index, next(reversed(self._log), 0) + 1):
            self._log.pop(index, None)
        for entry in entries:
            self._log[entry.index] = entry


def empty_disk(hard_state: HardState) -> Stored:
    """The disk of a node that has never been started."""
    return Stored(hard_state, NO_SNAPSHOT, ())
