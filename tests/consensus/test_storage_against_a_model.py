"""Checks a member's folder against a model. After any disk or power failure, it must be in an allowed state."""

import errno
import random
from collections.abc import Iterator

import pytest
from support.disks.lossy_disk import LossyDisk, PowerLoss
from support.seeds import seeds

from walrusmq.consensus.entry import KINDS, Entry
from walrusmq.consensus.errors import EntriesRefused, EntriesUncertain
from walrusmq.consensus.group_storage import GroupStorage
from walrusmq.consensus.raft.types import NO_SNAPSHOT, HardState, Snapshot

FOLDER = "/data/metadata"
SMALL_FILE_BYTES = 300
FAILURES = (EntriesRefused, EntriesUncertain, OSError)


class Member:
    """A folder and its allowed states. ``log`` has every entry from 1 on, even those that a snapshot replaced."""

    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.disk = LossyDisk(seed)
        self.hard_states = [HardState(1)]
        self.snapshots = [NO_SNAPSHOT]
        """The newest confirmed snapshot, and later ones that may have reached the disk."""
        self.log: list[Entry] = []
        self.attempts: list[tuple[list[Entry], int]] = []
        """For each failed attempt, the log if it had succeeded, and the minimum length that must survive."""
        self.certain = 0
        """How many entries must survive, whatever became of those attempts."""
        self.commit = 0
        self.counter = 0
        self.unfinished: tuple[HardState | None, Snapshot | None, list[Entry], int] | None = None
        """A replacement that has begun must be finished before anything else."""
        self.storage = GroupStorage(FOLDER, self.disk, log_file_bytes=SMALL_FILE_BYTES)
        self.storage.open()

    def act(self) -> None:
        if self.unfinished is not None:
            self._persist(*self.unfinished)
            return
        draw = self.chance.random()
        if draw < 0.55:
            self._append()
        elif draw < 0.75:
            self._replace()
        elif draw < 0.80:
            self._install()
        elif draw < 0.90:
            self._take_snapshot()
        else:
            self._persist(self._next_hard_state(), None, [], 0)
        if self.unfinished is None:
            self.commit = self.chance.randint(self.commit, max(self.commit, self.certain))

    def _append(self) -> None:
        hard_state = self._next_hard_state() if self.chance.random() < 0.2 else None
        self._persist(hard_state, None, self._entries(len(self.log) + 1), self._term_at(len(self.log)))

    def _replace(self) -> None:
        if self.commit >= len(self.log):
            return
        first = self.chance.randint(self.commit + 1, len(self.log))
        hard_state = self._next_hard_state()
        self._persist(hard_state, None, self._entries(first, hard_state.term), self._term_at(first - 1))

    def _install(self) -> None:
        hard_state = self._next_hard_state()
        last = self.commit + self.chance.randint(1, 12)
        self.counter += 1
        snapshot = Snapshot(last, hard_state.term, b"state %d" % self.counter * 20, b"members")
        entries = self._entries(last + 1, hard_state.term) if self.chance.random() < 0.5 else []
        self._persist(hard_state, snapshot, entries, snapshot.last_term)

    def _take_snapshot(self) -> None:
        if self.commit <= self.snapshots[-1].last_index:
            return
        index = self.chance.randint(self.snapshots[-1].last_index + 1, self.commit)
        self.counter += 1
        snapshot = Snapshot(index, self._term_at(index), b"own %d" % self.counter * 20, b"")
        self.snapshots.append(snapshot)
        try:
            self.storage.snapshots.save(snapshot)
            self.snapshots = [snapshot]
            self.storage.log.purge(self.storage.snapshots.remove_old())
        except OSError:
            return

    def _persist(
        self, hard_state: HardState | None, snapshot: Snapshot | None, entries: list[Entry], previous_term: int
    ) -> None:
        before = self.log
        if snapshot is not None:
            before = [Entry(at, snapshot.last_term, b"replaced") for at in range(1, snapshot.last_index + 1)]
            self.snapshots.append(snapshot)
        if hard_state is not None:
            self.hard_states.append(hard_state)
        after = before[: entries[0].index - 1] + entries if entries else before
        if entries or snapshot is not None:
            if snapshot is None:
                self.certain = min(self.certain, entries[0].index - 1)
            self.attempts.append((after, self.certain if snapshot is None else snapshot.last_index))
        try:
            self.storage.persist(hard_state, snapshot, entries, previous_term)
        except FAILURES:
            is_append = snapshot is None and (not entries or entries[0].index > len(self.log))
            self.unfinished = None if is_append else (hard_state, snapshot, entries, previous_term)
            return
        self.unfinished = None
        if entries or snapshot is not None:
            self.log, self.attempts, self.certain = after, [], len(after)
        if hard_state is not None:
            self.hard_states = [hard_state]
        if snapshot is not None:
            self.snapshots = [snapshot]
            self.commit = max(self.commit, snapshot.last_index)

    def _next_hard_state(self) -> HardState:
        return HardState(self.hard_states[-1].term + 1, self.chance.choice([-1, 1, 2]))

    def _entries(self, first: int, term: int | None = None) -> list[Entry]:
        entries = []
        for place in range(self.chance.choice([1, 1, 2, 5])):
            self.counter += 1
            payload = b"%d." % self.counter * self.chance.choice([0, 1, 10, 40])
            entries.append(Entry(first + place, term or self.hard_states[0].term, payload, self.chance.choice(KINDS)))
        return entries

    def _term_at(self, index: int) -> int:
        return self.log[index - 1].term if index else 0

    def reopen(self) -> None:
        """Reopen the folder, with possible crashes on the way, and continue from it as a member would."""
        while True:
            stop_after = self.chance.choice([5, 20, 1000])
            calls = iter(range(stop_after))

            def before_call(name: str, calls: Iterator[int] = calls) -> None:
                if next(calls, None) is None:
                    raise PowerLoss

            self.disk.before_call = before_call
            self.storage = GroupStorage(FOLDER, self.disk, log_file_bytes=SMALL_FILE_BYTES)
            try:
                found = self.storage.open()
                break
            except PowerLoss:
                self.disk.crash()
        assert found.hard_state in self.hard_states
        assert found.snapshot in self.snapshots
        candidates = [(self.log, self.certain), *self.attempts]
        possible = [self._whole(found.snapshot, found.entries, *candidate) for candidate in candidates]
        possible = [each for each in possible if each is not None]
        assert possible, f"neither {self.log[-5:]} nor what was tried behind it: {found.entries[-5:]}"
        self.log = possible[0] or []
        self.hard_states, self.snapshots = [found.hard_state], [found.snapshot]
        self.attempts, self.certain, self.unfinished = [], len(self.log), None
        self.commit = max(self.commit, found.snapshot.last_index)
        assert self.commit <= len(self.log), "what was committed is there"

    def _whole(
        self, snapshot: Snapshot, entries: list[Entry], candidate: list[Entry], certain: int
    ) -> list[Entry] | None:
        """The recovered log, if it is a prefix of the candidate with at least ``certain`` entries."""
        length = snapshot.last_index + len(entries)
        if length > len(candidate) or candidate[snapshot.last_index : length] != entries:
            return None
        is_of_this_log = not snapshot.last_index or candidate[snapshot.last_index - 1].term == snapshot.last_term
        return candidate[:length] if is_of_this_log and length >= certain else None


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(30, 300))
def test_after_any_crash_the_folder_is_in_an_allowed_state(seed: int) -> None:
    member = Member(seed)
    chance = member.chance
    for _ in range(8):
        crash_odds = chance.choice([0.0, 0.01, 0.05])
        fault_odds = chance.choice([0.0, 0.0, 0.03, 0.2])

        def before_call(name: str, crash_odds: float = crash_odds, fault_odds: float = fault_odds) -> None:
            luck = chance.random()
            if luck < crash_odds:
                raise PowerLoss
            if luck < crash_odds + fault_odds:
                raise OSError(errno.EIO, "injected")

        member.disk.before_call = before_call
        try:
            for _ in range(25):
                member.act()
        except PowerLoss:
            pass
        (member.disk.crash if chance.random() < 0.7 else member.disk.kill)()
        member.reopen()
