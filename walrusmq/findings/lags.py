"""What is known of a group's progress in one topic."""

from collections.abc import Sequence
from typing import NamedTuple, Self

from walrusmq.findings.trends import Trend
from walrusmq.protocol.cursors import GET_CURSOR, REDRIVE_CURSOR
from walrusmq.protocol.lag import BEHIND_S
from walrusmq.protocol.messages.clients import UNMOVED_MS
from walrusmq.protocol.messages.internal.describe_activity import NEVER, QueueOutcomes

COMMIT_PAUSE_S = 15 * 60
"""A job without members that has committed this recently may be running. Flink commits only at its checkpoints."""
CURSOR_COMMANDS = {GET_CURSOR: "get", REDRIVE_CURSOR: "redrive"}
"""The groups that hold a command's position. Deleting one makes the command repeat its records in all topics."""
MIN_FAILURES = 10
"""One bad job fails five times by default, and says nothing about the workers."""


class Work(NamedTuple):
    """What a share group's workers have achieved in a topic lately, on all nodes."""

    is_finishing: bool = False
    """Whether they have accepted a job in the last minute."""
    is_fruitless: bool = False
    """Whether they haven't, although they have been fetching for that long."""
    failures: int = 0
    """The failed deliveries since the last accepted one."""

    @classmethod
    def of(cls, reported: Sequence[QueueOutcomes]) -> Self:
        """Sum up what the nodes report."""
        if any(node.accepted_age_ms != NEVER and node.accepted_age_ms < UNMOVED_MS for node in reported):
            return cls(is_finishing=True)

        is_fruitless = any(node.watched_ms >= UNMOVED_MS for node in reported)
        return cls(is_fruitless=is_fruitless, failures=sum(node.failures for node in reported))

    @property
    def is_failing(self) -> bool:
        """Whether every job fails."""
        return self.is_fruitless and self.failures >= MIN_FAILURES


class Lag(NamedTuple):
    """A group's lag in one topic."""

    group: str
    topic: str
    members: int
    records: int
    """The lag in the partitions where it is known."""
    seconds: float | None = None
    """The age of the oldest unread record, or None if that is unknown."""
    is_blocked: bool = False
    """Whether the next record of a partition is only on nodes that are down."""
    is_dropped: bool = False
    """Whether the group has members, and none of them subscribes to the topic."""
    is_abandoned: bool = False
    """Whether the group has had no member, and no commit in this topic, for a week. Its lag then alarms nobody."""
    is_changelog: bool = False
    """Whether the topic is compacted, and the group commits only in others. Quix Streams and Faust keep state so."""
    standalone_commit_age_s: float | None = None
    """If the group has no members, and a consumer outside it has made the last commit: how long ago that was."""
    unknown_partitions: int = 0
    """How many partitions have records, but no committed offset, or have no leader."""
    uncommitted: tuple[int, ...] = ()
    """The partitions with records but no committed offset, if the group has one in another partition of the topic."""
    trend: Trend | None = None
    waiting: tuple[int, ...] = ()
    """The partitions that rest while their consumer works on others."""
    work: Work | None = None
    """Only a share group has this. Its ``records`` are its unfinished jobs."""

    @property
    def is_standalone(self) -> bool:
        """Whether a consumer has lately committed without joining the group."""
        return self.standalone_commit_age_s is not None and self.standalone_commit_age_s <= COMMIT_PAUSE_S

    @property
    def is_slow(self) -> bool:
        """Whether its consumers are behind although they run. A pause between standalone commits doesn't count."""
        seconds_at_commit = (self.seconds or 0) - (self.standalone_commit_age_s or 0)
        is_job = self.is_standalone and self.group not in CURSOR_COMMANDS
        return (bool(self.members) or is_job) and seconds_at_commit >= BEHIND_S
