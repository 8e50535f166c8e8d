"""The causes of a rebalance, as groups of all kinds report them. ``rebalances.py`` logs and keeps them."""

from enum import Enum
from typing import NamedTuple, Protocol


class Cause(Enum):
    """What has happened. The value continues a sentence about the member, or is one about the group."""

    JOINED = "joined"
    LEFT = "left"
    SESSION_EXPIRED = "sent no heartbeat, and its session expired"
    MISSED_REBALANCE = "didn't take part in a rebalance within its max.poll.interval.ms"
    TOO_LARGE = "was removed, because the group is too large"
    NEW_SUBSCRIPTION = "changed its subscription"
    ASKED = "asked for a new assignment"
    NEW_TOPICS = "its topics or their partitions changed"
    NOT_STORED = "its assignment couldn't be stored"
    RESET = "its offsets were reset"


class Member(Protocol):
    """A member of any kind of group."""

    @property
    def member_id(self) -> str: ...

    @property
    def client_id(self) -> str: ...

    @property
    def client_host(self) -> str: ...


class Change(NamedTuple):
    """A cause, the member that it is about, and how many members the group has afterwards."""

    group_id: str
    cause: Cause
    member: Member | None
    members: int
