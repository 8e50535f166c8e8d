"""When a node that hears no leader begins an election."""

from __future__ import annotations

from random import Random

from walrusmq.consensus.raft.config import RaftConfig


class ElectionTimer:
    """The time is random. But if the leader is known to have crashed, the voters take turns, beginning at once.

    Turns keep them from splitting the vote. They go round until the shortest election time has passed, because a node
    may ask before the others know of the crash, or have too short a log.
    """

    __slots__ = ("_config", "_random", "_round_s", "_turns_end_s", "due_s")

    def __init__(self, config: RaftConfig, random: Random) -> None:
        self._config = config
        self._random = random
        self._round_s = 0.0
        self._turns_end_s = float("-inf")
        self.due_s = 0.0

    def restart(self, now_s: float, *, is_idle: bool = False) -> None:
        """Wait for a whole election time. An idle leader's next heartbeat comes later, so it gets a longer one."""
        minimum, maximum = self._config.election_min_s, self._config.election_max_s
        if is_idle:
            minimum = (minimum + maximum) / 2
        self.due_s = now_s + minimum + (maximum - minimum) * self._random.random()
        self._turns_end_s = float("-inf")

    def stagger(self, place: int, count: int, now_s: float) -> None:
        """Be the one at ``place``, from 0 on, of ``count`` voters."""
        turn_s = self._config.heartbeat_s / 2
        self.due_s = now_s + (place * turn_s if count > 2 else 0.0)  # each of two needs the other's pre-vote anyway
        self._round_s = count * turn_s
        self._turns_end_s = now_s + self._config.election_min_s

    def is_staggered(self, now_s: float) -> bool:
        """Whether the voters are taking turns."""
        return now_s < self._turns_end_s

    def postpone(self, now_s: float) -> None:
        """Wait for the next turn, or else for a whole election time."""
        if self.is_staggered(now_s):
            self.due_s = now_s + self._round_s
        else:
            self.restart(now_s)
