"""The errors of the Raft core. A refused operation changes nothing."""

from walrusmq._pickling import PicklableError
from walrusmq.consensus.raft.types import NOBODY


class NotLeader(PicklableError):
    """Only the leader can do this. ``leader`` is its id, or NOBODY if it isn't known."""

    def __init__(self, leader: int = NOBODY) -> None:
        super().__init__(
            f"node {leader} leads the metadata log" if leader != NOBODY else "the metadata log has no leader"
        )
        self.leader = leader


class TooMuchUncommitted(Exception):
    """The leader has too many uncommitted entries to accept more."""


class ChangeRefused(Exception):
    """This membership change is impossible, at least now."""


class RaftViolation(Exception):
    """A committed entry would be replaced, which must never happen. The node must stop."""


class InvalidRaftMessage(Exception):
    """No healthy member sends such a message. It was ignored."""
