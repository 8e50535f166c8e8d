"""Sessions: how long a node may believe that it is live, and when the controller declares it dead.

Each registration of a node is a new *incarnation*, with its own session. A node never believes that it is live after
the controller has declared it dead for missing heartbeats.

Neither side has a clock, so the simulator can run them through any schedule. `NodeSession` is given real time.
`SessionWatch` is given a time that skips the controller's own stalls, so that a stall doesn't end other nodes'
sessions.
"""

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any, NamedTuple

MAX_WAITING = 4096
"""The limit on heartbeats waiting for a Raft round. A node sends at most five between two rounds."""
NEVER_S = float("-inf")


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """A sent heartbeat: its incarnation, and its send time on this node's clock."""

    incarnation: int
    sent_s: float


class NodeSession:
    """A session lasts until ``lease_s`` after the last acknowledged heartbeat was sent.

    The node counts from the send time, and the controller from the later arrival time. So the session always expires on
    the node first, as long as their clocks drift apart by less than ``lease.margin.ms``.
    """

    __slots__ = ("_lease_s", "incarnation", "valid_until_s")

    def __init__(self, lease_s: float) -> None:
        self._lease_s = lease_s
        self.incarnation = -1
        self.valid_until_s = NEVER_S

    def registered(self, incarnation: int, asked_s: float) -> None:
        """End earlier sessions, and start one for this incarnation.

        It counts from when the registration was requested. The controller starts counting later.
        """
        self.incarnation = incarnation
        self.valid_until_s = asked_s + self._lease_s

    def ended(self, incarnation: int) -> bool:
        """Record that an incarnation was declared dead.

        Returns True if it is the current one, which must register again.
        """
        if incarnation != self.incarnation:
            return False
        self.incarnation = -1
        self.valid_until_s = NEVER_S
        return True

    def beat(self, now_s: float) -> Heartbeat:
        """The heartbeat to be sent now."""
        return Heartbeat(self.incarnation, now_s)

    def answered(self, heartbeat: Heartbeat) -> None:
        """Record an acknowledged heartbeat. Responses may arrive late and out of order."""
        if heartbeat.incarnation == self.incarnation:
            self.valid_until_s = max(self.valid_until_s, heartbeat.sent_s + self._lease_s)

    def is_valid(self, now_s: float) -> bool:
        """Whether it is certain that no controller has declared this node dead."""
        return now_s < self.valid_until_s

    def left_s(self, now_s: float) -> float:
        """The remaining time of the session, or 0 if it has expired."""
        return max(0.0, self.valid_until_s - now_s)


class Refusal(Enum):
    """Why a heartbeat is refused."""

    NOT_CONTROLLER = auto()
    NOT_REGISTERED = auto()
    STALE_INCARNATION = auto()
    TOO_MANY = auto()


class Dead(NamedTuple):
    """A node to declare dead, by proposing its EndSession."""

    node_id: int
    incarnation: int


class PendingHeartbeat(NamedTuple):
    """A heartbeat that waits until a majority confirms that this node still led Raft at ``heard_s`` or later."""

    node_id: int
    incarnation: int
    heard_s: float
    answer_to: Any


class _NodeSession:
    __slots__ = ("dies_s", "incarnation", "is_ending")

    def __init__(self, incarnation: int, dies_s: float) -> None:
        self.incarnation = incarnation
        self.dies_s = dies_s
        self.is_ending = False


class SessionWatch:
    """The controller's side. It tracks sessions on every node, but ends them only while this node is the controller.

    A node is declared dead ``lease_s + margin_s`` after its last heartbeat. If this controller was elected later, the
    time counts from the election, because the previous controller may have heard from the node until then. Once its
    EndSession is proposed, the node's heartbeats aren't acknowledged, so that they can't extend the session.
    """

    __slots__ = ("_elected_s", "_heard_s", "_sessions", "_timeout_s", "_waiting")

    def __init__(self, lease_s: float, margin_s: float) -> None:
        self._timeout_s = lease_s + margin_s
        self._sessions: dict[int, _NodeSession] = {}
        self._heard_s: dict[int, float] = {}
        self._waiting: deque[PendingHeartbeat] = deque()
        self._elected_s: float | None = None

    @property
    def is_controlling(self) -> bool:
        """Whether this node is the active controller."""
        return self._elected_s is not None

    def registered(self, node_id: int, incarnation: int, now_s: float) -> None:
        """Track a new incarnation. It must send a heartbeat before its first session expires."""
        self._sessions[node_id] = _NodeSession(incarnation, now_s + self._timeout_s)
        if self.is_controlling:
            self._heard_s[node_id] = now_s

    def ended(self, node_id: int, incarnation: int) -> None:
        """Record that an incarnation was declared dead."""
        session = self._sessions.get(node_id)
        if session is not None and session.incarnation == incarnation:
            del self._sessions[node_id]

    def removed(self, node_id: int) -> None:
        """The node has left for good."""
        self._sessions.pop(node_id, None)
        self._heard_s.pop(node_id, None)

    def restore(self, live: Iterable[tuple[int, int]], now_s: float) -> None:
        """Reset the live nodes and their incarnations, after a snapshot has replaced the image."""
        self._sessions = {node_id: _NodeSession(incarnation, now_s + self._timeout_s) for node_id, incarnation in live}

    def elected(self, now_s: float) -> None:
        """Become the controller. Call this once all entries from earlier terms are applied."""
        self._elected_s = now_s
        for session in self._sessions.values():
            session.dies_s = now_s + self._timeout_s
            session.is_ending = False

    def deposed(self) -> list[PendingHeartbeat]:
        """Stop being the controller. Returns the unanswered heartbeats."""
        self._elected_s = None
        self._heard_s.clear()  # the next controller hears them now
        unanswered = list(self._waiting)
        self._waiting.clear()
        return unanswered

    def heard(self, node_id: int, incarnation: int, now_s: float, answer_to: Any) -> Refusal | None:
        """Record a heartbeat, or return why it is refused. A recorded one waits until ``confirmed`` returns it."""
        if self._elected_s is None:
            return Refusal.NOT_CONTROLLER
        if (refusal := self._refusal(node_id, incarnation)) is not None:
            return refusal
        if len(self._waiting) >= MAX_WAITING:
            return Refusal.TOO_MANY

        self._sessions[node_id].dies_s = now_s + self._timeout_s
        self._heard_s[node_id] = now_s
        self._waiting.append(PendingHeartbeat(node_id, incarnation, now_s, answer_to))
        return None

    def confirmed(self, round_began_s: float) -> list[tuple[PendingHeartbeat, Refusal | None]]:
        """Return the heartbeats to answer, now that a majority has confirmed the round that began at this time.

        A heartbeat comes with a refusal if its session has ended while it waited.
        """
        answered = []
        while self._waiting and self._waiting[0].heard_s <= round_began_s:
            waiting = self._waiting.popleft()
            answered.append((waiting, self._refusal(waiting.node_id, waiting.incarnation)))
        return answered

    def _refusal(self, node_id: int, incarnation: int) -> Refusal | None:
        session = self._sessions.get(node_id)
        if session is None:
            return Refusal.NOT_REGISTERED
        if session.incarnation != incarnation or session.is_ending:
            return Refusal.STALE_INCARNATION
        return None

    def tick(self, now_s: float) -> list[Dead]:
        """Return the nodes to declare dead. Each is returned only once, unless ``not_ended`` is called for it."""
        if self._elected_s is None:
            return []

        dead = []
        for node_id, session in self._sessions.items():
            if now_s >= session.dies_s and not session.is_ending:
                session.is_ending = True
                dead.append(Dead(node_id, session.incarnation))
        return dead

    def crashed(self, node_id: int, incarnation: int) -> Dead | None:
        """Like `tick`, for a node whose process seems to be gone. If it still runs, its lease may still be valid."""
        session = self._sessions.get(node_id)
        if self._elected_s is None or session is None or session.incarnation != incarnation or session.is_ending:
            return None
        session.is_ending = True
        return Dead(node_id, incarnation)

    def has_expired(self, node_id: int, now_s: float) -> bool:
        """Whether this controller is certain that the node has no valid lease, however its session has ended."""
        if self._elected_s is None:
            return False
        return now_s >= max(self._elected_s, self._heard_s.get(node_id, NEVER_S)) + self._timeout_s

    def not_ended(self, dead: Dead) -> None:
        """Resume a session whose EndSession was definitely refused. It expires again if the node stays silent.

        Don't call this for an unknown outcome: the session stays unchanged until the image shows the result.
        """
        session = self._sessions.get(dead.node_id)
        if session is not None and session.incarnation == dead.incarnation:
            session.is_ending = False

    def heard_s(self) -> dict[int, float]:
        """When this controller last heard from each node, including dead ones."""
        return dict(self._heard_s)

    @property
    def has_waiting(self) -> bool:
        """Whether any heartbeat waits for Raft to confirm this node's leadership."""
        return bool(self._waiting)
