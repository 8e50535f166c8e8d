"""Decides when a `DialedConnection` pings its peer, and when the peer counts as dead. It has no I/O and no clock."""

from enum import Enum

IDLE_PING_FACTOR = 4
"""Pings are this many times rarer if another connection already shows that the peer is alive."""


class Verdict(Enum):
    """What to do with a connection."""

    FINE = "fine"
    PING = "ping"
    DEAD = "dead"


class Keepalive:
    """Tracks one connection.

    The caller checks it every ``check_ms`` while a response is late, and otherwise less often.

    Time during which this node's loop was stalled doesn't count, because that silence says nothing about the peer.
    For example, with ``check_ms`` at 50, a late response is checked every 50 ms. If the next check comes after five
    seconds, this node has stalled, and only 100 ms count against the peer.
    """

    __slots__ = (
        "_check_ms",
        "_checked_ms",
        "_idle_ms",
        "_idle_ping_ms",
        "_is_pinged",
        "_silence_ms",
        "_usual_silence_ms",
        "_waited_ms",
    )

    def __init__(self, silence_ms: int, idle_ping_ms: int, check_ms: int, now_ms: float) -> None:
        self._usual_silence_ms = silence_ms
        self._silence_ms = silence_ms
        self._idle_ping_ms = idle_ping_ms
        self._check_ms = check_ms
        self._checked_ms = now_ms
        self._idle_ms = 0.0
        self._waited_ms = 0.0
        self._is_pinged = False

    @property
    def is_late(self) -> bool:
        """Whether a response is due, and half of the allowed silence has passed."""
        return self._waited_ms >= self._silence_ms / 2

    def heard(self) -> None:
        """The peer has sent something, or has received some of our bytes."""
        self._idle_ms = self._waited_ms = 0.0
        self._is_pinged = False
        self._silence_ms = self._usual_silence_ms

    def expect_within(self, limit_ms: int) -> None:
        """Allow at most this much more silence, until the peer is next heard."""
        self._silence_ms = min(self._silence_ms, round(self._waited_ms) + limit_ms)

    def check(self, now_ms: float, *, is_waiting: bool, may_rest: bool = False) -> Verdict:
        """Judge the peer. PING is returned once per silent period.

        ``is_waiting``: a response is due. ``may_rest``: another connection shows whether the peer is alive.
        """
        passed_ms = min(now_ms - self._checked_ms, self._idle_ping_ms / 2)
        self._checked_ms = now_ms
        self._idle_ms += passed_ms

        # Count little time for a wait that may have only just begun. Do the same once the response is late: checks are
        # frequent then, so a long gap means that this node was stalled.
        if not self._waited_ms or self.is_late:
            passed_ms = min(passed_ms, 2 * self._check_ms)
        self._waited_ms = self._waited_ms + passed_ms if is_waiting else 0.0
        if self._waited_ms >= self._silence_ms:
            return Verdict.DEAD

        ping_ms = self._idle_ping_ms * (IDLE_PING_FACTOR if may_rest else 1)
        is_due = self.is_late or self._idle_ms >= ping_ms
        if is_due and not self._is_pinged:
            self._is_pinged = True
            return Verdict.PING
        return Verdict.FINE
