"""The interface through which ``shard.py`` uses classic, consumer and share groups."""

from collections.abc import Iterator, Mapping, Sequence
from enum import Enum
from typing import Any, Protocol

from walrusmq.broker.coordination.effects import Pause, Reply, Work, Write
from walrusmq.broker.coordination.records import StateRecord
from walrusmq.broker.groups.classic.group_messages import Store
from walrusmq.broker.groups.members import MemberSession


class Group(Protocol):
    """A group of any type. It has no I/O, and holds back each reply until the state that it reports is stored."""

    @property
    def group_id(self) -> str: ...

    @property
    def group_type(self) -> str:
        """Kafka's name for its type, as in ListGroups."""

    @property
    def state(self) -> Enum:
        """The group's state, as an enum whose value is Kafka's name for it."""

    @property
    def protocol_type(self) -> str | None:
        """None for a group that has only ever had offsets."""

    @property
    def generation(self) -> int:
        """Its generation or epoch."""

    @property
    def members(self) -> Mapping[str, Any]:
        """By member id. Each has a ``member_id``, a ``client_id`` and a ``client_host``."""

    @property
    def has_members(self) -> bool:
        """Whether the group has members, and so can't be deleted."""

    @property
    def is_empty(self) -> bool:
        """Whether the group has no members, and none is about to join."""

    @property
    def empty_since_ms(self) -> int | None:
        """When it lost its last member, or None if that is unknown."""

    @property
    def next_deadline_ms(self) -> int | None:
        """The earliest time at which `tick` has work to do."""

    def pop_effects(self) -> Sequence[Reply | Write | Work | Store]:
        """Return the effects since the last call, in order."""

    def postpone(self, pause: Pause) -> None:
        """Extend the members' sessions, and their time to take part in a rebalance."""

    def tick(self, now_ms: int) -> None:
        """Handle expired deadlines."""

    def sessions(self) -> Iterator[MemberSession]:
        """The running sessions. The group may change during the iteration."""

    def shorten_session(self, member_id: str, deadline_ms: int) -> None:
        """Make a member's session expire by ``deadline_ms``, unless it sends a heartbeat first."""

    def retire(self) -> None:
        """End the group: fail the waiting requests, and give back its memory."""

    def check_commit(self, member_id: str, instance_id: str | None, generation: int, now_ms: int) -> None:
        """Raise a KafkaError unless the member may commit offsets."""

    def subscribed_topics(self) -> set[str] | None:
        """The topics that its members subscribe to; None if they can't be read."""

    def topics_in_use(self) -> set[str] | None:
        """The topics whose offsets must not expire at present. None means all topics."""

    def tombstones(self) -> list[StateRecord]:
        """The records that delete the group, but not its offsets."""
