"""A driver for a node's real session cores. It registers, sends heartbeats and, as controller, watches the others.

Session messages share the network with Raft messages, on their own channel.
"""

from functools import partial
from typing import NamedTuple, Protocol

from simulation.events import US_PER_MS
from simulation.image import END, REGISTER, Command, Image
from simulation.node import SimulatedNode
from simulation.raft_member import RaftMember, Refused

from walrusmq.broker.cluster.liveness import Dead, Heartbeat, NodeSession, SessionWatch
from walrusmq.consensus.raft.types import NOBODY

CHANNEL = "sessions"
LEASE_S = 3.0
MARGIN_S = 0.5
HEARTBEAT_S = 0.1
REGISTER_RETRY_S = 0.5
HEARTBEAT_PATIENCE_US = 1_000 * US_PER_MS
MAX_OUTSTANDING_HEARTBEATS = 10


class Beat(NamedTuple):
    """A heartbeat on its way to the controller."""

    node_id: int
    beat: int
    incarnation: int


class BeatAnswer(NamedTuple):
    """The response to a heartbeat. A node that isn't alive must register again."""

    beat: int
    is_taken: bool


class Registration(NamedTuple):
    """A node asks the leader to register it. The token identifies the request."""

    node_id: int
    token: str


class SessionObserver(Protocol):
    """Watches the sessions, and raises Violation if something is wrong."""

    def heartbeat_answered(self, member: SessionMember, heard_s: float) -> None:
        """A controller extends a session."""

    def sessions_settled(self, member: SessionMember) -> None:
        """The member has finished handling an event."""


class SessionMember:
    """A node's session state until its next crash: its own session and, as controller, everyone's."""

    channel = CHANNEL

    def __init__(self, node: SimulatedNode, raft: RaftMember, observer: SessionObserver) -> None:
        self.node = node
        self.node_id = node.node_id
        self.session = NodeSession(LEASE_S)
        self.lapses = 0
        """How often the session expired before it was extended."""
        self._raft = raft
        self._observer = observer
        self._watch = self.make_watch()
        self._was_valid = False
        self._beats: dict[int, Heartbeat] = {}
        self._beat_count = 0
        self._next_beat_s = 0.0
        self._registrations: dict[str, float] = {}
        """The times of this run's registration requests, by token."""
        self._register_s = 0.0
        self._command_count = 0
        raft.on_applied = self._applied
        raft.on_restored = self._restored
        self._restored(raft.image)

    def make_watch(self) -> SessionWatch:
        """The controller's view."""
        return SessionWatch(LEASE_S, MARGIN_S)

    def receive(self, body: Beat | BeatAnswer | Registration) -> None:
        """Handle a message from another node's session part."""
        match body:
            case Beat():
                self._heard(body)
            case BeatAnswer():
                self._answered(body)
            case Registration(node_id, token):
                self._raft.propose(self._command(node_id, REGISTER + token), lambda _: None)

    def tick(self) -> None:
        """Send heartbeats, register, and watch the other nodes."""
        now_s = self._now_s()
        is_valid = self.session.is_valid(now_s)
        self.lapses += self._was_valid and not is_valid
        self._was_valid = is_valid
        leader = self._raft.core.leader
        if leader == NOBODY:
            return
        if self.session.incarnation < 0:
            self._register(leader, now_s)
        elif now_s >= self._next_beat_s and len(self._beats) < MAX_OUTSTANDING_HEARTBEATS:
            self._next_beat_s = now_s + HEARTBEAT_S
            self._beat(leader, now_s)

    def settle(self) -> None:
        """Track the leader, answer the heartbeats that a round has confirmed, and declare silent nodes dead."""
        core, now_s = self._raft.core, self._now_s()
        if core.may_serve != self._watch.is_controlling:
            if core.may_serve:
                self._watch.elected(now_s)
            else:
                self._watch.deposed()
        if self._watch.is_controlling:
            for waiting, refusal in self._watch.confirmed(self.confirmed_s()):
                if refusal is None:
                    self._observer.heartbeat_answered(self, waiting.heard_s)
                self._send(waiting.node_id, BeatAnswer(waiting.answer_to, is_taken=refusal is None))
            for dead in self._watch.tick(now_s):
                self._end(dead)
        self._observer.sessions_settled(self)

    def confirmed_s(self) -> float:
        """When the last confirmed round began."""
        return self._raft.core.quorum_confirmed_s

    @property
    def quorum_confirmed_s(self) -> float:
        """The same time, according to the Raft core."""
        return self._raft.core.quorum_confirmed_s

    def is_valid(self) -> bool:
        """Whether the node believes that it is live."""
        return self.session.is_valid(self._now_s())

    def _register(self, leader: int, now_s: float) -> None:
        if now_s < self._register_s:
            return
        self._register_s = now_s + REGISTER_RETRY_S
        token = f"{self.node_id}.{self.node.starts}.{len(self._registrations)}"
        self._registrations[token] = now_s
        self._send(leader, Registration(self.node_id, token))

    def _beat(self, leader: int, now_s: float) -> None:
        self._beat_count += 1
        self._beats[self._beat_count] = self.session.beat(now_s)
        self.node.after(HEARTBEAT_PATIENCE_US, partial(self._forget_beat, self._beat_count))
        self._send(leader, Beat(self.node_id, self._beat_count, self.session.incarnation))

    def _forget_beat(self, beat: int) -> None:
        """A heartbeat that isn't answered in time makes room for others."""
        self._beats.pop(beat, None)

    def _answered(self, answer: BeatAnswer) -> None:
        beat = self._beats.pop(answer.beat, None)
        if beat is None:
            return
        if answer.is_taken:
            self.session.answered(beat)
        else:
            self.session.ended(beat.incarnation)

    def _applied(self, index: int, command: Command) -> None:
        node_id = command.session_of
        if node_id is None:
            return
        if command.is_registration:
            self._watch.registered(node_id, index, self._now_s())
            if command.token in self._registrations:
                self.node.note(f"is registered as {index}")
                self.session.registered(index, self._registrations[command.token])
        else:
            self._watch.ended(node_id, command.ended_incarnation)
            if node_id == self.node_id:
                self.session.ended(command.ended_incarnation)

    def _restored(self, image: Image) -> None:
        """A snapshot has replaced the whole image."""
        live = [(int(node_id), incarnation) for node_id, (incarnation, _) in image.live.items()]
        self._watch.restore(live, self._now_s())
        incarnation, token = image.live.get(str(self.node_id), (-1, ""))
        if token not in self._registrations:
            self.session.ended(self.session.incarnation)
        elif incarnation != self.session.incarnation:
            self.session.registered(incarnation, self._registrations[token])

    def _heard(self, beat: Beat) -> None:
        refusal = self._watch.heard(beat.node_id, beat.incarnation, self._now_s(), beat.beat)
        if refusal is not None and self._watch.is_controlling:
            self._send(beat.node_id, BeatAnswer(beat.beat, is_taken=False))

    def _end(self, dead: Dead) -> None:
        self.node.note(f"gives up node {dead.node_id}, incarnation {dead.incarnation}")

        def decided(outcome: object) -> None:
            if isinstance(outcome, Refused):
                self._watch.not_ended(dead)

        self._raft.propose(self._command(dead.node_id, f"{END}{dead.incarnation}"), decided)

    def _command(self, node_id: int, value: str) -> Command:
        self._command_count += 1
        return Command(f"s{self.node_id}.{self.node.starts}.{self._command_count}", f"live{node_id}", value)

    def _send(self, node_id: int, body: Beat | BeatAnswer | Registration) -> None:
        if node_id == self.node_id:
            self.node.after(0, lambda: self.receive(body))
        else:
            self.node.send(node_id, CHANNEL, body)

    def _now_s(self) -> float:
        return self.node.clock.now_s()
