"""The members of consumer groups (KIP-848) and share groups. Members are immutable, so a change is easy to undo."""

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Mapping, ValuesView
from dataclasses import dataclass, field, replace
from enum import IntEnum
from typing import NamedTuple

from walrusmq.broker.groups.assigned.assignors import PartitionId
from walrusmq.broker.groups.assigned.subscriptions import Subscription
from walrusmq.broker.groups.members import MAX_NAME_LENGTH, PROTOCOL_BYTES, GroupsMemory, Protocols
from walrusmq.protocol.errors import FencedInstanceId, InvalidRequest, UnknownMemberId

JOIN_EPOCH = 0
LEAVE_EPOCH = -1
#: A static member leaves with this epoch if it means to return. It keeps its partitions until its session ends.
STATIC_LEAVE_EPOCH = -2

#: A member that wants more topics can use a pattern.
MAX_SUBSCRIBED_TOPICS = 20_000
#: This leaves room for the ids that the broker generates, which consist of a name and a UUID.
MAX_MEMBER_ID_LENGTH = MAX_NAME_LENGTH + 100

#: Object overhead, excluding strings, with a margin over what Python 3.14 takes.
CONSUMER_BYTES = 1500
NAME_BYTES = 170
HELD_BYTES = 200


type Seat = tuple[str | None, str | None]
"""A member's key in the target assignment. A static member uses its instance id, which survives a restart."""


class MemberProgress(IntEnum):
    """How close a member is to its target assignment. The values are those in Kafka's records."""

    STABLE = 0
    REVOKING = 1
    """It must give up partitions before it gets the next epoch."""
    WAITING = 2
    """It waits for partitions that other members haven't given up yet."""


class Classic(NamedTuple):
    """The extra fields of a member that uses the classic protocol."""

    session_timeout_ms: int
    protocols: Protocols


@dataclass(frozen=True, slots=True)
class ConsumerMember:
    """A member. ``assigned`` and ``revoking`` map each partition to the epoch at which it was assigned (KIP-1251)."""

    member_id: str
    instance_id: str | None = None
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    rebalance_timeout_ms: int = -1
    subscription: Subscription = field(default_factory=Subscription)
    assignor: str | None = None
    classic: Classic | None = None

    epoch: int = JOIN_EPOCH
    previous_epoch: int = JOIN_EPOCH
    progress: MemberProgress = MemberProgress.STABLE
    assigned: Mapping[PartitionId, int] = field(default_factory=dict)
    revoking: Mapping[PartitionId, int] = field(default_factory=dict)

    _names_bytes: int | None = field(default=None, init=False, repr=False, compare=False)
    """The cached size of the subscribed topic names. With thousands of names, computing it takes milliseconds."""

    @property
    def seat(self) -> Seat:
        """The member's key in the target assignment."""
        return (None, self.member_id) if self.instance_id is None else (self.instance_id, None)

    @property
    def protocol_names(self) -> set[str]:
        """The assignment protocols of a classic member."""
        return set() if self.classic is None else {name for name, _ in self.classic.protocols}

    @property
    def size_bytes(self) -> int:
        """The memory that it uses."""
        names, pattern, viewer = self.subscription
        if (names_bytes := self._names_bytes) is None:
            names_bytes = NAME_BYTES * len(names) + sum(map(len, names))
            object.__setattr__(self, "_names_bytes", names_bytes)

        texts = self.member_id, self.instance_id or "", self.rack_id or "", self.client_id, pattern, *(viewer or ())
        protocols = [] if self.classic is None else self.classic.protocols
        return (
            CONSUMER_BYTES
            + sum(map(len, texts))
            + names_bytes
            + sum(PROTOCOL_BYTES + len(name) + len(metadata) for name, metadata in protocols)
            + HELD_BYTES * (len(self.assigned) + len(self.revoking))
        )

    def at(
        self,
        epoch: int,
        progress: MemberProgress,
        assigned: Iterable[PartitionId],
        revoking: Iterable[PartitionId] = (),
    ) -> ConsumerMember:
        """Return a copy of this member that was given these partitions at this epoch."""
        return replace(
            self,
            epoch=epoch,
            previous_epoch=epoch,
            progress=progress,
            assigned=dict.fromkeys(assigned, epoch),
            revoking=dict.fromkeys(revoking, epoch),
        )


def check_texts(member: ConsumerMember) -> None:
    """Raise InvalidRequest if a member's names are too long, or too many."""
    if len(member.member_id) > MAX_MEMBER_ID_LENGTH:
        raise InvalidRequest(f"a member's id can have at most {MAX_MEMBER_ID_LENGTH} characters")
    if any(len(name or "") > MAX_NAME_LENGTH for name in (member.instance_id, member.rack_id, member.client_id)):
        raise InvalidRequest(f"a name in a group can have at most {MAX_NAME_LENGTH} characters")
    if len(member.subscription.names) > MAX_SUBSCRIBED_TOPICS:
        raise InvalidRequest(f"a member can name at most {MAX_SUBSCRIBED_TOPICS} topics: use a pattern for more")


class ConsumerRoster(Mapping[str, ConsumerMember]):
    """A group's members by their ids. Changes apply at once, and can be undone until they are stored."""

    def __init__(self, memory: GroupsMemory) -> None:
        self.held: set[PartitionId] = set()
        """All partitions that are assigned to some member, or that a member is still revoking."""
        self.settled: Counter[int] = Counter()
        """How many members have reached the target of each epoch."""
        self.patterns: Counter[str] = Counter()
        self.protocols: Counter[str] = Counter()
        """How many classic members support each assignment protocol."""
        self.classic_count = 0
        self.before: dict[str, ConsumerMember | None] = {}
        """The stored version of each member with unstored changes, for undoing them. None for a new member."""
        self.changed_bytes = 0
        self._memory = memory
        self._members: dict[str, ConsumerMember] = {}
        self._by_instance: dict[str, ConsumerMember] = {}

    def __getitem__(self, member_id: str) -> ConsumerMember:
        return self._members[member_id]

    def __iter__(self) -> Iterator[str]:
        return iter(self._members)

    def __len__(self) -> int:
        return len(self._members)

    def values(self) -> ValuesView[ConsumerMember]:
        """The members. This is much faster than the inherited method."""
        return self._members.values()

    def static(self, instance_id: str | None) -> ConsumerMember | None:
        """The member with this instance id, if there is one."""
        return None if instance_id is None else self._by_instance.get(instance_id)

    def named(self, member_id: str, instance_id: str | None) -> ConsumerMember | None:
        """The member with this id, unless an instance id is given that isn't its own."""
        member = self._members.get(member_id)
        return member if member is not None and instance_id in (None, member.instance_id) else None

    def require_member(self, member_id: str, instance_id: str | None) -> ConsumerMember:
        """The member that a request comes from. Raises UnknownMemberId, FencedInstanceId.

        As in a classic group, a static member that has dropped its id is unknown, and isn't fenced.
        """
        member = self._members.get(member_id) if instance_id is None else self.static(instance_id)
        if member is None or not member_id:
            raise UnknownMemberId(f"the group has no member {instance_id or member_id}")
        if member.member_id != member_id:
            raise FencedInstanceId(f"a newer member has the instance id {instance_id}")
        return member

    def put(self, member: ConsumerMember) -> None:
        """Add a member, or replace the one with its id."""
        self.before.setdefault(member.member_id, self._members.get(member.member_id))
        self._discard(member.member_id)
        self.changed_bytes += self.restore(member)

    def remove(self, member_id: str) -> None:
        """Remove a member. Its partitions are free."""
        self.before.setdefault(member_id, self._members[member_id])
        self.changed_bytes += self._discard(member_id)

    def restore(self, member: ConsumerMember) -> int:
        """Add a member that is already stored. Returns its size in bytes."""
        self._members[member.member_id] = member
        if member.instance_id is not None:
            self._by_instance[member.instance_id] = member
        self.held.update(member.assigned, member.revoking)
        self._count(member, 1)
        self._memory.reserve(member.client_host, size_bytes := member.size_bytes)
        return size_bytes

    def keep_changes(self) -> None:
        """Forget the old versions, now that the changes are stored."""
        self.before = {}
        self.changed_bytes = 0

    def undo_changes(self) -> None:
        """Go back to what is stored."""
        for member_id in self.before:
            self._discard(member_id)
        for member in self.before.values():
            if member is not None:
                self.restore(member)
        self.keep_changes()

    def clear(self) -> None:
        """Forget all members, and give back their memory."""
        for member in self._members.values():
            self._memory.give_back(member.client_host, member.size_bytes)
        for collection in (self._members, self._by_instance, self.held, self.settled, self.patterns, self.protocols):
            collection.clear()
        self.classic_count = 0
        self.keep_changes()

    def _discard(self, member_id: str) -> int:
        member = self._members.pop(member_id, None)
        if member is None:
            return 0
        if member.instance_id is not None:
            del self._by_instance[member.instance_id]
        self.held.difference_update(member.assigned, member.revoking)
        self._count(member, -1)
        self._memory.give_back(member.client_host, size_bytes := member.size_bytes)
        return size_bytes

    def _count(self, member: ConsumerMember, change: int) -> None:
        _add(self.settled, [member.epoch] if member.progress is MemberProgress.STABLE else [], change)
        _add(self.patterns, [member.subscription.pattern] if member.subscription.pattern else [], change)
        _add(self.protocols, member.protocol_names, change)
        self.classic_count += 0 if member.classic is None else change


def _add[K: Hashable](counts: Counter[K], keys: Iterable[K], change: int) -> None:
    """Add ``change`` to each key's count. Keys that reach zero are removed, so that they don't pile up."""
    for key in keys:
        counts[key] += change
        if not counts[key]:
            del counts[key]
