"""Tracks the leader's heartbeat rounds.

Once a majority has answered, the round is *confirmed*: no newer leader existed when it began. This makes reads
linearizable without a log entry (Ongaro's thesis, §6.4). The controller also waits for a confirmed round before it
extends a node's session.
"""

from collections import deque
from typing import NamedTuple

MAX_REMEMBERED_ROUNDS = 1024
"""How many rounds' start times are kept. A round starts with each heartbeat, and whenever reads are waiting."""
MAX_WAITING_READS = 10_000


class _Read(NamedTuple):
    read_id: int
    read_index: int
    round: int


class Rounds:
    """Tracks the leader's rounds. They are numbered from 1 in each term."""

    __slots__ = ("_began_s", "_reads", "confirmed", "confirmed_began_s", "is_wanted", "latest")

    def __init__(self) -> None:
        self.latest = 0
        self.confirmed = 0
        self.confirmed_began_s = float("-inf")
        """When the last confirmed round began. No newer leader existed at that time."""
        self.is_wanted = False
        """Whether a read waits for the next round."""
        self._began_s: deque[tuple[int, float]] = deque()
        self._reads: deque[_Read] = deque()

    def begin(self, now_s: float) -> None:
        """Begin a round. Messages from now on ask for its confirmation."""
        self.latest += 1
        self.is_wanted = False
        self._began_s.append((self.latest, now_s))
        if len(self._began_s) > MAX_REMEMBERED_ROUNDS:
            self._began_s.popleft()

    def add_read(self, read_id: int, index: int) -> bool:
        """Add a read to the next round. Returns False if too many wait."""
        if len(self._reads) >= MAX_WAITING_READS:
            return False
        self._reads.append(_Read(read_id, index, self.latest + 1))
        self.is_wanted = True
        return True

    def confirm(self, round_: int) -> list[tuple[int, int]]:
        """Record that a majority has answered this round. Returns the confirmed reads with their indexes."""
        if round_ <= self.confirmed:
            return []
        self.confirmed = round_
        while self._began_s and self._began_s[0][0] <= round_:
            self.confirmed_began_s = self._began_s.popleft()[1]
        done = []
        while self._reads and self._reads[0].round <= round_:
            read = self._reads.popleft()
            done.append((read.read_id, read.read_index))
        return done

    def give_up(self) -> list[int]:
        """Remove all waiting reads and return their ids, because this node is no longer the leader."""
        reads = [read.read_id for read in self._reads]
        self._reads.clear()
        self.is_wanted = False
        return reads
