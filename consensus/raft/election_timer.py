"""Decides when a `RaftNode` that hears from no leader begins an election."""

from random import Random

from walrusmq.consensus.raft.config import RaftConfig


class ElectionTimer:
    """Usually the timeout is random. If the leader is known to have crashed, elections are *staggered* instead.

    The voters then campaign in turn, the first of them at once, so that they don't split the vote. An attempt may fail,
    because the candidate's log is too short or the other voters haven't noticed the crash yet. So the attempts repeat
    until the shortest election timeout has passed.
    """

    __slots__ = ("_config", "_random", "_round_s", "_stagger_end_s", "due_s")

    def __init__(self, config: RaftConfig, random: Random) -> None:
        self._config = config
        self._random = random
        self._round_s = 0.0
        self._stagger_end_s = float("-inf")
        self.due_s = 0.0

    def restart(self, now_s: float, *, is_idle: bool = False) -> None:
        """Start a new random timeout. It is longer on average if the leader is idle, and so sends fewer heartbeats."""
        minimum = self._config.election_min_s
        maximum = self._config.election_max_s
        if is_idle:
            minimum = (minimum + maximum) / 2
        self.due_s = now_s + minimum + (maximum - minimum) * self._random.random()
        self._stagger_end_s = float("-inf")

    def stagger(self, place: int, count: int, now_s: float) -> None:
        """Begin staggered elections among ``count`` voters. ``place`` is this node's position, counted from 0."""
        slot_s = self._config.heartbeat_s / 2
        # Two voters can both start at once: each needs the other's pre-vote, so only one of them continues.
        self.due_s = now_s + (place * slot_s if count > 2 else 0.0)
        self._round_s = count * slot_s
        self._stagger_end_s = now_s + self._config.election_min_s

    def is_staggered(self, now_s: float) -> bool:
        """Whether the voters are taking turns."""
        return now_s < self._stagger_end_s

    def postpone(self, now_s: float) -> None:
        """Wait for this node's next slot if elections are staggered. Otherwise start a new random timeout."""
        if self.is_staggered(now_s):
            self.due_s = now_s + self._round_s
        else:
            self.restart(now_s)
