"""Sessions: how long a node may believe that it is live, and when the controller declares it dead.

A node never believes that it is live after the controller has declared it dead. Both sides are plain objects without a
clock, so that the simulator can run them through any schedule.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any, NamedTuple

MAX_WAITING = 4096
"""Heartbeats that wait for a round: nodes send ten a second, and a round takes less."""
NEVER_S = float("-inf")


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """One that was sent: for which incarnation, and when by this node's clock."""

    incarnation: int
    sent_s: float


class NodeSession:
    """Lasts from a heartbeat that is answered until ``lease_s`` after it was sent.

    Counted from the sending, since the controller counts from the arrival, which is later: so this node gives up before
    anybody else gives it up, as long as their clocks run alike within ``lease.margin.ms``.
    """

    __slots__ = ("_lease_s", "incarnation", "valid_until_s")

    def __init__(self, lease_s: float) -> None:
        self._lease_s = lease_s
        self.incarnation = -1
        self.valid_until_s = NEVER_S

    def registered(self, incarnation: int, asked_s: float) -> None:
        """The node is known under this incarnation. Earlier sessions are over, the new one began when it was asked for:
        the controller counts from later on."""
        self.incarnation = incarnation
        self.valid_until_s = asked_s + self._lease_s

    def ended(self, incarnation: int) -> bool:
        """The cluster has given up this incarnation; says whether it was the present one, which must register anew."""
        if incarnation != self.incarnation:
            return False
        self.incarnation = -1
        self.valid_until_s = NEVER_S
        return True

    def beat(self, now_s: float) -> Heartbeat:
        """The heartbeat to be sent now."""
        return Heartbeat(self.incarnation, now_s)

    def answered(self, heartbeat: Heartbeat) -> None:
        """The controller has answered it without an error. Answers may come late and out of order."""
        if heartbeat.incarnation == self.incarnation:
            self.valid_until_s = max(self.valid_until_s, heartbeat.sent_s + self._lease_s)

    def is_valid(self, now_s: float) -> bool:
        """Whether no controller can have given up this node yet."""
        return now_s < self.valid_until_s

    def left_s(self, now_s: float) -> float:
        """For how long it is valid still; 0 if it isn't."""
        return max(0.0, self.valid_until_s - now_s)


class Refusal(Enum):
    """Why a heartbeat isn't taken."""

    NOT_CONTROLLER = auto()
    NOT_REGISTERED = auto()
    STALE_INCARNATION = auto()
    TOO_MANY = auto()


class Dead(NamedTuple):
    """A node that is to be given up: its EndSession must be proposed."""

    node_id: int
    incarnation: int


class Waiting(NamedTuple):
    """A heartbeat that is answered once a round that began at ``heard_s`` or later has confirmed the term."""

    node_id: int
    incarnation: int
    heard_s: float
    answer_to: Any


class _Session:
    __slots__ = ("dies_s", "incarnation", "is_ending")

    def __init__(self, incarnation: int, dies_s: float) -> None:
        self.incarnation = incarnation
        self.dies_s = dies_s
        self.is_ending = False


class SessionWatch:
    """Follows the image on every node, and decides while this node is the controller.

    A node is given up ``lease_s + margin_s`` after it was last heard, or after this controller was elected if that was
    later: the controller before may have heard it until then. From the proposal of its EndSession on its heartbeats
    aren't answered, so that no session is lengthened that is about to end.
    """

    __slots__ = ("_elected_s", "_heard_s", "_patience_s", "_sessions", "_waiting")

    def __init__(self, lease_s: float, margin_s: float) -> None:
        self._patience_s = lease_s + margin_s
        self._sessions: dict[int, _Session] = {}
        self._heard_s: dict[int, float] = {}
        self._waiting: deque[Waiting] = deque()
        self._elected_s: float | None = None

    @property
    def is_controlling(self) -> bool:
        """Whether this node decides now."""
        return self._elected_s is not None

    def registered(self, node_id: int, incarnation: int, now_s: float) -> None:
        """A node has started anew: it must be heard within its first session."""
        self._sessions[node_id] = _Session(incarnation, now_s + self._patience_s)
        if self.is_controlling:
            self._heard_s[node_id] = now_s

    def ended(self, node_id: int, incarnation: int) -> None:
        """The cluster has given up an incarnation."""
        session = self._sessions.get(node_id)
        if session is not None and session.incarnation == incarnation:
            del self._sessions[node_id]

    def removed(self, node_id: int) -> None:
        """The node has left for good."""
        self._sessions.pop(node_id, None)
        self._heard_s.pop(node_id, None)

    def restore(self, live: Iterable[tuple[int, int]], now_s: float) -> None:
        """The image was replaced as a whole: these nodes are live, with these incarnations."""
        self._sessions = {node_id: _Session(incarnation, now_s + self._patience_s) for node_id, incarnation in live}

    def elected(self, now_s: float) -> None:
        """This node controls from now on: to be called once it has applied all that earlier terms have committed."""
        self._elected_s = now_s
        for session in self._sessions.values():
            session.dies_s = now_s + self._patience_s
            session.is_ending = False

    def deposed(self) -> list[Waiting]:
        """Another node controls, or nobody; gives the heartbeats that stay unanswered."""
        self._elected_s = None
        self._heard_s.clear()  # the next controller hears them now
        unanswered = list(self._waiting)
        self._waiting.clear()
        return unanswered

    def heard(self, node_id: int, incarnation: int, now_s: float, answer_to: Any) -> Refusal | None:
        """A heartbeat has come; ``confirmed`` gives it back when it may be answered. None: it waits for that."""
        if self._elected_s is None:
            return Refusal.NOT_CONTROLLER
        session = self._sessions.get(node_id)
        if session is None:
            return Refusal.NOT_REGISTERED
        if session.incarnation != incarnation or session.is_ending:
            return Refusal.STALE_INCARNATION
        if len(self._waiting) >= MAX_WAITING:
            return Refusal.TOO_MANY
        session.dies_s = now_s + self._patience_s
        self._heard_s[node_id] = now_s
        self._waiting.append(Waiting(node_id, incarnation, now_s, answer_to))
        return None

    def confirmed(self, round_began_s: float) -> list[Waiting]:
        """A majority has confirmed this node's term in a round that began then: the heartbeats to be answered."""
        answered = []
        while self._waiting and self._waiting[0].heard_s <= round_began_s:
            waiting = self._waiting.popleft()
            session = self._sessions.get(waiting.node_id)
            if session is not None and session.incarnation == waiting.incarnation and not session.is_ending:
                answered.append(waiting)
        return answered

    def tick(self, now_s: float) -> list[Dead]:
        """The nodes to be given up now, each once until ``not_ended`` says that it failed."""
        if self._elected_s is None:
            return []
        dead = []
        for node_id, session in self._sessions.items():
            if now_s >= session.dies_s and not session.is_ending:
                session.is_ending = True
                dead.append(Dead(node_id, session.incarnation))
        return dead

    def not_ended(self, dead: Dead) -> None:
        """Its EndSession was refused for certain, so that the session goes on: it is given up again if it stays silent.

        An unknown outcome is none of these: the session stays as it is until the image shows what became of it.
        """
        session = self._sessions.get(dead.node_id)
        if session is not None and session.incarnation == dead.incarnation:
            session.is_ending = False

    def heard_s(self) -> dict[int, float]:
        """When this controller last heard each node, also those that have been given up since."""
        return dict(self._heard_s)

    @property
    def has_waiting(self) -> bool:
        """Whether a round is needed."""
        return bool(self._waiting)
