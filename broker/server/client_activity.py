"""What a connection's client does, for ``walrusmq clients``: the topics that it writes and reads, and its groups.

Each topic is recorded once, so that later requests cost no more.
"""

from itertools import count
from typing import NamedTuple

from walrusmq.runtime.limits.log_budget import shortened

#: The limits for one connection. Beyond them, the topic or group that it used first is forgotten.
MAX_TOPICS = 1000
MAX_GROUPS = 10


_numbers = count(1)


class Writing(NamedTuple):
    """How a connection first wrote to a topic."""

    acks: int
    is_idempotent: bool
    is_transactional: bool


class ClientActivity:
    """The activity of one connection. Topics are named as in its requests: by name or by id."""

    __slots__ = (
        "groups",
        "has_forgotten",
        "left_group",
        "number",
        "only_topic",
        "reads",
        "received_bytes",
        "requests",
        "was_throttled",
        "writes",
    )

    def __init__(self) -> None:
        self.number = next(_numbers)
        """Later connections have higher numbers."""
        self.requests = 0
        self.received_bytes = 0
        self.was_throttled = False
        """Whether a quota has paused it since its wait was last measured. Such a wait is no sign of overload."""

        self.writes: dict[str | bytes, Writing] = {}
        self.reads: dict[str | bytes, None] = {}
        self.groups: dict[str, None] = {}
        self.has_forgotten = False
        """Whether it has used more topics or groups than are kept."""
        self.only_topic: str | None = None
        """The topic of its record, for as long as it has written exactly one."""
        self.left_group: str | None = None
        """The group that it has left, until it joins one again."""

    def note_write(self, topic: str | bytes, writing: Writing) -> None:
        """Record the first write to a topic that exists."""
        self._keep(self.writes, topic, writing, MAX_TOPICS)

    def note_read(self, topic: str | bytes) -> None:
        """Record a read from a topic that exists."""
        self._keep(self.reads, topic, None, MAX_TOPICS)

    def note_group(self, group_id: str) -> None:
        """Record a request as a member of a group."""
        if group_id not in self.groups:
            self._keep(self.groups, shortened(group_id), None, MAX_GROUPS)

    def note_leave(self, group_id: str) -> None:
        """Record that it has left a group."""
        self.left_group = shortened(group_id)
        self.groups.pop(self.left_group, None)

    def comes_back_to(self, group_id: str) -> bool:
        """Record a join, and return whether this is the group that it has left."""
        left = self.left_group
        self.left_group = None
        return left == shortened(group_id)

    def _keep[K, V](self, kept: dict[K, V], key: K, value: V, limit: int) -> None:
        kept[key] = value
        if len(kept) > limit:
            del kept[next(iter(kept))]
            self.has_forgotten = True


class OneRecordConnection(NamedTuple):
    """A connection that has written one record."""

    opened_at: float
    principal: str
    host: str
    software: str
    topic: str
    client_id: str
