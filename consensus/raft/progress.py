"""The leader's view of one follower: how far their logs match, and what is in flight. `Leadership` uses this.

A follower begins in the stage PROBE, and moves to REPLICATE once the leader has found where their logs match. A refused
or lost message moves it back to PROBE. If it needs compacted entries, it is in SNAPSHOT until it has installed a
snapshot, and then in REPLICATE.

Each request carries the number of the leader's latest heartbeat round, and the response repeats it. So the leader
can tell whether a response belongs to a request from before or after some event.
"""

from collections import deque
from enum import Enum

MAX_IN_FLIGHT_MESSAGES = 64
"""The limit on unacknowledged messages with entries."""
MAX_IN_FLIGHT_BYTES = 8 << 20
"""The same limit in bytes."""


class Stage(Enum):
    """How entries are sent."""

    PROBE = "probe"
    """One message at a time, until the leader knows where the logs differ."""
    REPLICATE = "replicate"
    """The logs match, so the leader sends new entries without waiting for responses."""
    SNAPSHOT = "snapshot"
    """The leader doesn't have the needed entries any more, so it sends a snapshot first, piece by piece."""


class PeerProgress:
    """The progress of one follower, during one term of the leader. Responses may be late, repeated or lost."""

    __slots__ = (
        "_in_flight",
        "_in_flight_bytes",
        "confirmed_round",
        "heard_s",
        "is_waiting",
        "match_index",
        "matched_round",
        "next_index",
        "sent_commit",
        "sent_round",
        "sent_s",
        "snapshot_index",
        "snapshot_offset",
        "stage",
    )

    def __init__(self, next_index: int, now_s: float) -> None:
        self.stage = Stage.PROBE
        self.match_index = 0
        """The follower has synced the leader's entries up to this index. Commits are counted from it.

        It never decreases, except in `start_over`.
        """
        self.matched_round = 0
        """The leader's round when ``match_index`` last rose."""
        self.next_index = next_index
        """The first entry of the next message. It is always greater than ``match_index``.

        In PROBE it is a guess. In REPLICATE, all entries between ``match_index`` and this index are in flight.
        """

        self.is_waiting = False
        """In PROBE: whether a probe is in flight. The answer to the probe or to a later heartbeat clears this."""
        self.confirmed_round = 0
        """The highest round that the follower has answered. It never decreases, and never exceeds the leader's."""
        self.heard_s = now_s
        """When the follower last answered, or else when the leadership began."""

        self.sent_round = 0
        """The round in which entries were last sent. An answer from a later round suggests that they were lost."""
        self.sent_s = now_s
        """When a piece of the snapshot was last sent."""
        self.sent_commit = 0
        """The highest commit index that was sent. It never exceeds the leader's commit index.

        If it lags, the leader sends an extra heartbeat, so that the follower can apply its entries at once.
        """

        self.snapshot_index = 0
        """In SNAPSHOT: the last index of the snapshot that is being sent."""
        self.snapshot_offset = 0
        """In SNAPSHOT: how many of the snapshot's bytes the follower has received."""

        self._in_flight: deque[tuple[int, int]] = deque()
        """The last index and the size of each unacknowledged message, in ascending order. Empty outside REPLICATE."""
        self._in_flight_bytes = 0
        """The sum of the sizes in ``_in_flight``."""

    def may_send(self) -> bool:
        """Whether a message with entries may be sent now."""
        if self.stage is Stage.PROBE:
            return not self.is_waiting
        return (
            self.stage is Stage.REPLICATE
            and len(self._in_flight) < MAX_IN_FLIGHT_MESSAGES
            and self._in_flight_bytes < MAX_IN_FLIGHT_BYTES
        )

    def record_send(self, last_index: int, size_bytes: int, round_: int) -> None:
        """Record that entries up to ``last_index`` were sent."""
        assert self.may_send(), "entries are sent only within the limits"
        assert self.match_index < self.next_index <= last_index + 1, "a message begins after the acknowledged entries"
        self.sent_round = round_
        if self.stage is Stage.PROBE:
            self.is_waiting = True
            return
        self.next_index = last_index + 1
        self._in_flight.append((last_index, size_bytes))
        self._in_flight_bytes += size_bytes

    def record_match(self, index: int) -> bool:
        """Record that the follower has synced the log up to ``index``. Returns whether ``match_index`` rose."""
        while self._in_flight and self._in_flight[0][0] <= index:
            self._in_flight_bytes -= self._in_flight.popleft()[1]
        if self.stage is Stage.SNAPSHOT and index < self.snapshot_index:
            return False

        # A heartbeat's answer only confirms the old match_index. Probing ends when the guess itself is confirmed.
        has_found = self.stage is Stage.SNAPSHOT or index >= self.next_index - 1
        is_news = index > self.match_index
        if is_news:
            self.match_index = index

        if self.stage is not Stage.REPLICATE and has_found:
            self._enter(Stage.REPLICATE)
            self.next_index = self.match_index + 1
        self.next_index = max(self.next_index, self.match_index + 1)
        return is_news

    def record_refusal(self, prev_index: int, hint_index: int) -> bool:
        """Probe after ``hint_index``, since the follower lacks ``prev_index``. Returns False for a stale refusal."""
        if self.stage is Stage.SNAPSHOT or prev_index <= self.match_index:
            return False
        if self.stage is Stage.PROBE and prev_index != self.next_index - 1:
            return False
        self._enter(Stage.PROBE)
        self.next_index = max(self.match_index + 1, min(hint_index + 1, prev_index))
        return True

    def has_forgotten(self, prev_index: int, round_: int) -> bool:
        """Whether a refusal proves that the follower has lost entries that it had acknowledged.

        A refusal from ``matched_round`` or earlier proves nothing, because it may be older than the acknowledgement.
        """
        return 0 < prev_index <= self.match_index and round_ > self.matched_round

    def start_over(self, hint_index: int) -> None:
        """Discard the follower's acknowledgements, because it has restarted with an older copy of its log."""
        self._enter(Stage.PROBE)
        self.match_index = self.sent_commit = 0
        self.next_index = hint_index + 1

    def record_loss(self) -> None:
        """Resend, because sent entries were lost."""
        self._enter(Stage.PROBE)
        self.next_index = self.match_index + 1

    def needs_snapshot(self, snapshot_index: int) -> None:
        """Send the whole snapshot before anything else."""
        self._enter(Stage.SNAPSHOT)
        self.snapshot_index = snapshot_index
        self.snapshot_offset = 0

    def _enter(self, stage: Stage) -> None:
        assert self._in_flight_bytes == sum(size for _, size in self._in_flight)
        self.stage = stage
        self.is_waiting = False
        self._in_flight.clear()
        self._in_flight_bytes = 0
