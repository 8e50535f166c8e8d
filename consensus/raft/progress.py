"""What the leader knows about another member: how far its log matches, and what was sent to it."""

from __future__ import annotations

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
    """One after the other, without waiting for responses."""
    SNAPSHOT = "snapshot"
    """The leader doesn't have the needed entries any more, so it sends a snapshot first, piece by piece."""


class PeerProgress:
    """The progress of one member. ``next_index`` is the next entry to send."""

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
        self.matched_round = 0
        """The leader's round when ``match_index`` last rose."""
        self.next_index = next_index
        self.is_waiting = False
        """In PROBE: a message is out, the next one waits for its answer or for the next heartbeat's."""
        self.confirmed_round = 0
        self.heard_s = now_s
        self.sent_round = 0
        """The leader's round when entries were last sent."""
        self.sent_s = now_s
        """When a piece of the snapshot was last sent."""
        self.sent_commit = 0
        self.snapshot_index = 0
        self.snapshot_offset = 0
        self._in_flight: deque[tuple[int, int]] = deque()
        self._in_flight_bytes = 0

    def may_send(self) -> bool:
        """Whether a message with entries may be sent now."""
        if self.stage is Stage.PROBE:
            return not self.is_waiting
        return (
            self.stage is Stage.REPLICATE
            and len(self._in_flight) < MAX_IN_FLIGHT_MESSAGES
            and self._in_flight_bytes < MAX_IN_FLIGHT_BYTES
        )

    def sent(self, last_index: int, size_bytes: int, round_: int) -> None:
        """Record that entries up to ``last_index`` were sent."""
        self.sent_round = round_
        if self.stage is Stage.PROBE:
            self.is_waiting = True
            return
        self.next_index = last_index + 1
        self._in_flight.append((last_index, size_bytes))
        self._in_flight_bytes += size_bytes

    def matched(self, index: int) -> bool:
        """Record that the logs match up to ``index``, synced. Returns whether that is new."""
        while self._in_flight and self._in_flight[0][0] <= index:
            self._in_flight_bytes -= self._in_flight.popleft()[1]
        if self.stage is Stage.SNAPSHOT and index < self.snapshot_index:
            return False
        has_found = self.stage is Stage.SNAPSHOT or index >= self.next_index - 1
        is_news = index > self.match_index
        if is_news:
            self.match_index = index
        if self.stage is not Stage.REPLICATE and has_found:
            self._enter(Stage.REPLICATE)
            self.next_index = self.match_index + 1
        self.next_index = max(self.next_index, self.match_index + 1)
        return is_news

    def refused(self, prev_index: int, hint_index: int) -> bool:
        """The member doesn't have ``prev_index``: try after ``hint_index``. Returns False if the response came late."""
        if self.stage is Stage.SNAPSHOT or prev_index <= self.match_index:
            return False
        if self.stage is Stage.PROBE and prev_index != self.next_index - 1:
            return False
        self._enter(Stage.PROBE)
        self.next_index = max(self.match_index + 1, min(hint_index + 1, prev_index))
        return True

    def has_forgotten(self, prev_index: int, round_: int) -> bool:
        """Whether this refusal is of an entry that the member had confirmed before the request was sent."""
        return 0 < prev_index <= self.match_index and round_ > self.matched_round

    def start_over(self, hint_index: int) -> None:
        """Count nothing that the member has confirmed, because it runs on an older copy of its log."""
        self._enter(Stage.PROBE)
        self.match_index = self.sent_commit = 0
        self.next_index = hint_index + 1

    def lost(self) -> None:
        """Resend, because sent entries were lost."""
        self._enter(Stage.PROBE)
        self.next_index = self.match_index + 1

    def needs_snapshot(self, snapshot_index: int) -> None:
        """Send the whole snapshot before anything else."""
        self._enter(Stage.SNAPSHOT)
        self.snapshot_index = snapshot_index
        self.snapshot_offset = 0

    def _enter(self, stage: Stage) -> None:
        self.stage = stage
        self.is_waiting = False
        self._in_flight.clear()
        self._in_flight_bytes = 0
