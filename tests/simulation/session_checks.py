"""The session invariant: a node that believes it is live hasn't been declared dead."""

from collections.abc import Iterable

from simulation.image import decode_command
from simulation.session_member import SessionMember
from simulation.violations import Violation

from walrusmq.consensus.entry import KIND_COMMAND, Entry

SESSION_SAFETY = "a node's session expires before it is declared dead"
HEARTBEAT_ROUND = "a controller reconfirms its leadership before it answers a heartbeat"
ONE_ELECTION = "sessions survive a single election"


class SessionChecks:
    """Sees every committed command and every session."""

    def __init__(self) -> None:
        self.ended: set[tuple[int, int]] = set()
        """The node incarnations that have been declared dead."""

    def committed(self, entry: Entry, sessions: Iterable[SessionMember]) -> None:
        """A node's session must have expired locally before a committed command declares it dead."""
        if entry.kind != KIND_COMMAND:
            return
        command = decode_command(entry.payload)
        if command.session_of is None or command.is_registration:
            return
        self.ended.add((command.session_of, command.ended_incarnation))
        for member in sessions:
            self.sessions_settled(member)

    def heartbeat_answered(self, member: SessionMember, heard_s: float) -> None:
        """Check the rule that stops a deposed controller from extending sessions."""
        if member.quorum_confirmed_s < heard_s:
            raise Violation(
                HEARTBEAT_ROUND,
                f"node {member.node_id} answers a heartbeat of {heard_s}; the last confirmed round began at"
                f" {member.quorum_confirmed_s}",
            )

    def sessions_settled(self, member: SessionMember) -> None:
        """A node that was declared dead must not believe that it is live."""
        incarnation = member.session.incarnation
        if (member.node_id, incarnation) in self.ended and member.is_valid():
            raise Violation(
                SESSION_SAFETY,
                f"node {member.node_id} believes that incarnation {incarnation} is live, but it was declared dead",
            )
