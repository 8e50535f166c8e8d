"""The members of classic groups, and the limits on memory and names that apply to all types of group."""

import logging
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple

from walrusmq.broker.coordination.effects import Pause
from walrusmq.broker.groups.causes import Change
from walrusmq.broker.metadata.config_changes import MAX_GROUP_ID_LENGTH
from walrusmq.broker.pacing.fair_share import FairBudget
from walrusmq.protocol.errors import (
    GroupMaxSizeReached,
    InvalidGroupId,
    InvalidRequest,
    InvalidSessionTimeout,
)
from walrusmq.protocol.member_data import VERSION_PREFIX, try_decode_common_fields
from walrusmq.protocol.messages.consumer_protocol import ConsumerProtocolSubscription

logger = logging.getLogger("walrusmq.groups")

#: The default for ``max.groups.bytes``: the memory for groups, members and committed offsets together.
MAX_GROUPS_BYTES = 512 << 20
#: Above this part, the memory counts as short, because a single address is refused at one half.
SHORT_FRACTION = 0.4
#: Object overhead, excluding strings, with a margin over what Python 3.14 takes.
GROUP_BYTES = 2500
MEMBER_BYTES = 700
PENDING_BYTES = 300
PROTOCOL_BYTES = 250

#: The limit on a group's member ids that were handed out and not used yet (KIP-394). Each expires like a session.
MAX_PENDING_MEMBERS = 10_000
#: How long a new member may wait for its first rebalance to end: it can't heartbeat meanwhile. Kafka's value.
NEW_MEMBER_TIMEOUT_MS = 5 * 60 * 1000
#: The maximum length of a member's names and protocol names. They are sent to other members, and one becomes part of
#: the member id. Kafka's clients allow instance ids of up to 249 characters.
MAX_NAME_LENGTH = 1000

CONSUMER_PROTOCOL_TYPE = "consumer"
"""The one protocol type whose metadata the broker can read."""

type Protocols = list[tuple[str, bytes]]
"""Names and metadata of the assignment protocols that a member supports, the preferred one first."""


class GroupState(Enum):
    """A group's state. The values are Kafka's names."""

    EMPTY = "Empty"
    PREPARING_REBALANCE = "PreparingRebalance"
    COMPLETING_REBALANCE = "CompletingRebalance"
    STABLE = "Stable"
    DEAD = "Dead"


class MemberSession(NamedTuple):
    """A member's session, in any type of group. It ends at ``deadline_ms``, unless a heartbeat arrives."""

    member_id: str
    deadline_ms: int
    timeout_ms: int
    pause_ms: int
    """The longest pause that is expected between the heartbeats of a live member."""

    @classmethod
    def of_classic(cls, member_id: str, deadline_ms: int, timeout_ms: int) -> MemberSession:
        """The session of a classic member, whose heartbeat interval is unknown.

        It is usually under a third of the timeout.
        """
        return cls(member_id, deadline_ms, timeout_ms, timeout_ms * 2 // 5)


@dataclass(slots=True)
class ClassicMember:
    """A client in a group, until it leaves or its session ends."""

    member_id: str
    instance_id: str | None
    client_id: str
    client_host: str
    rebalance_timeout_ms: int
    session_timeout_ms: int
    protocols: Protocols
    deadline_ms: int
    """When the session expires, unless it is extended."""
    is_new: bool = True
    """It hasn't had a JoinGroup response yet, so it can't send heartbeats."""
    assignment: bytes = b""
    protocol_type: str | None = None
    """The protocol type that the member joined with. The group takes the type of its first member."""

    def metadata(self, protocol: str | None) -> bytes:
        """The member's metadata for a protocol; empty if it doesn't support it."""
        return next((metadata for name, metadata in self.protocols if name == protocol), b"")


def topics_of(metadata: bytes) -> list[str] | None:
    """The topics in a consumer's metadata, or None if it can't be parsed. Clients may put any bytes there."""
    subscription = try_decode_common_fields(ConsumerProtocolSubscription, metadata)
    if subscription is None:
        return None

    (version,) = VERSION_PREFIX.unpack_from(metadata)
    return subscription.topics if version >= 0 else None


class GroupsMemory(FairBudget):
    """The memory used by groups, members and committed offsets, per client address.

    Stored state is counted at startup, and never refused.
    """

    __slots__ = ("_has_warned",)

    def __init__(self, capacity: int = MAX_GROUPS_BYTES) -> None:
        super().__init__(capacity)
        self._has_warned = False

    @property
    def excess_bytes(self) -> float:
        """How much more than `SHORT_FRACTION` is in use."""
        return self.used - SHORT_FRACTION * self.capacity

    def check(self, owner: str, more_bytes: int) -> None:
        """Raise GroupMaxSizeReached if this would exceed the owner's part of the budget.

        The first refusal is logged.
        """
        if self.has_room(owner, more_bytes):
            return

        held_mb = self.held_by(owner) >> 20
        used_mb = self.used >> 20
        all_mb = self.capacity >> 20
        if not self._has_warned:
            self._has_warned = True
            logger.warning(
                "refusing new groups, members and offsets from %s: it holds %d MB of the %d MB in use, and"
                " max.groups.bytes is %d MB",
                owner,
                held_mb,
                used_mb,
                all_mb,
            )
        raise GroupMaxSizeReached(f"groups and offsets from {owner} hold {held_mb} MB, and there is no room for more")

    def give_back(self, owner: str, amount: int) -> None:
        """As `FairBudget.give_back`. Re-enables the warning once enough memory is free."""
        super().give_back(owner, amount)
        if self.used < self.capacity // 4:
            self._has_warned = False


def bytes_of_group(group_id: str) -> int:
    """The memory used by an empty group."""
    return GROUP_BYTES + len(group_id)


def bytes_of_member(member: ClassicMember) -> int:
    """The memory used by a member and its protocols."""
    texts = len(member.member_id) + len(member.instance_id or "") + len(member.client_id)
    protocols = sum(PROTOCOL_BYTES + len(name) + len(data) for name, data in member.protocols)
    return MEMBER_BYTES + texts + protocols + len(member.assignment)


def check_group_id(group_id: str) -> None:
    """Raise InvalidGroupId for an id that no new group may have."""
    if len(group_id) > MAX_GROUP_ID_LENGTH:
        raise InvalidGroupId(f"a group's id can have at most {MAX_GROUP_ID_LENGTH} characters, not {len(group_id)}")


def check_names(member: ClassicMember) -> None:
    """Raise InvalidRequest if one of a member's names is too long."""
    protocols = (name for name, _ in member.protocols)
    for name in (member.client_id, member.instance_id, member.protocol_type, *protocols):
        if name is not None and len(name) > MAX_NAME_LENGTH:
            raise InvalidRequest(f"a name in a group can have at most {MAX_NAME_LENGTH} characters, not {len(name)}")


@dataclass(slots=True)
class GroupLimits:
    """The settings ``group.min.session.timeout.ms``, ``group.max.session.timeout.ms`` and so on."""

    min_session_ms: int = 6_000
    max_session_ms: int = 1_800_000
    initial_delay_ms: int = 0
    max_size: int = 2**31 - 1
    max_record_bytes: int = 1_048_588
    """``message.max.bytes``: a group that is larger can't be stored."""
    memory: GroupsMemory = field(default_factory=GroupsMemory)
    """Shared by all groups of a node."""
    report: Callable[[Change], None] = field(default=lambda _: None)
    """Told of each cause of a rebalance."""

    def check_session_timeout(self, timeout_ms: int) -> None:
        """Raise InvalidSessionTimeout if the timeout is out of bounds."""
        if not self.min_session_ms <= timeout_ms <= self.max_session_ms:
            raise InvalidSessionTimeout(
                f"a session timeout of {timeout_ms} ms isn't within {self.min_session_ms} to {self.max_session_ms} ms"
            )


def _record_bytes(member: ClassicMember, assignments: Mapping[str, bytes]) -> int:
    names = len(member.member_id) + len(member.instance_id or "") + len(member.client_id)
    metadata = max((len(data) for _, data in member.protocols), default=0)
    return names + metadata + len(assignments.get(member.member_id, b""))


class PendingMembers:
    """Member ids that a group has handed out and that nobody has joined with yet (KIP-394)."""

    __slots__ = ("_memory", "_pending")

    def __init__(self, memory: GroupsMemory) -> None:
        self._memory = memory
        self._pending: dict[str, tuple[int, str, int]] = {}
        """Each id's expiry time, the address that it was given to, and its session timeout."""

    def __len__(self) -> int:
        return len(self._pending)

    def __iter__(self) -> Iterator[str]:
        return iter(self._pending)

    def __contains__(self, member_id: str) -> bool:
        return member_id in self._pending

    def add(self, member_id: str, deadline_ms: int, client_host: str, timeout_ms: int) -> None:
        """Hand an id out. Raises GroupMaxSizeReached if the group or the client has too many."""
        if len(self._pending) >= MAX_PENDING_MEMBERS // 2:
            # for fairness, one address may hold only as many ids as remain free
            own = sum(host == client_host for _, host, _ in self._pending.values())
            if own >= MAX_PENDING_MEMBERS - len(self._pending):
                raise GroupMaxSizeReached(f"{own} members from {client_host} are about to join the group")
        self._memory.check(client_host, PENDING_BYTES + len(member_id))
        self._memory.reserve(client_host, PENDING_BYTES + len(member_id))
        self._pending[member_id] = deadline_ms, client_host, timeout_ms

    def remove(self, member_id: str) -> bool:
        """Remove an id whose member has joined or given up. Returns False if it isn't pending."""
        if member_id not in self._pending:
            return False
        _, client_host, _ = self._pending.pop(member_id)
        self._memory.give_back(client_host, PENDING_BYTES + len(member_id))
        return True

    def postpone(self, pause: Pause) -> None:
        """Extend the time to join with each id."""
        for member_id, (deadline_ms, client_host, timeout_ms) in self._pending.items():
            self._pending[member_id] = pause.extend(deadline_ms, timeout_ms), client_host, timeout_ms

    def end(self, now_ms: int) -> None:
        """Forget expired ids."""
        for member_id in [key for key, (deadline_ms, _, _) in self._pending.items() if now_ms >= deadline_ms]:
            self.remove(member_id)

    def clear(self) -> None:
        """Forget all pending ids."""
        for member_id in list(self._pending):
            self.remove(member_id)

    def deadlines_ms(self) -> Iterable[int]:
        """The expiry time of each id."""
        return (deadline_ms for deadline_ms, _, _ in self._pending.values())


class Roster(Mapping[str, ClassicMember]):
    """The members of a group by their ids, in join order. Only its methods change it."""

    __slots__ = ("_ids_by_instance", "_members", "_memory", "protocol_counts")

    def __init__(self, memory: GroupsMemory) -> None:
        self._memory = memory
        self._members: dict[str, ClassicMember] = {}
        self._ids_by_instance: dict[str, str] = {}
        self.protocol_counts: Counter[str] = Counter()
        """How many members support each protocol. Unused names are removed, so that they don't pile up."""

    def __getitem__(self, member_id: str) -> ClassicMember:
        return self._members[member_id]

    def __iter__(self) -> Iterator[str]:
        return iter(self._members)

    def __len__(self) -> int:
        return len(self._members)

    def id_of(self, instance_id: str | None) -> str | None:
        """The member id of the static member with this instance id, if there is one."""
        return None if instance_id is None else self._ids_by_instance.get(instance_id)

    def check_room(self, joining: ClassicMember, member_id: str) -> None:
        """Raise GroupMaxSizeReached if there is no room for the extra memory that a member needs."""
        present = self._members.get(member_id or self.id_of(joining.instance_id) or "")
        more_bytes = bytes_of_member(joining) - (0 if present is None else bytes_of_member(present))
        if more_bytes > 0:
            self._memory.check(joining.client_host, more_bytes)

    def add(self, member: ClassicMember) -> None:
        """Add a member that isn't there yet."""
        self._members[member.member_id] = member
        self._count(member)
        if member.instance_id is not None:
            self._ids_by_instance[member.instance_id] = member.member_id

    def update(self, member: ClassicMember, joining: ClassicMember) -> None:
        """Update a member from its latest request."""
        self._uncount(member)
        member.protocols = joining.protocols
        member.session_timeout_ms = joining.session_timeout_ms
        member.rebalance_timeout_ms = joining.rebalance_timeout_ms
        self._count(member)

    def replace(self, old_id: str, new: ClassicMember) -> None:
        """Replace a static member with its new instance."""
        assert new.instance_id is not None
        old = self._members[old_id]
        self._members = {new.member_id if key == old_id else key: value for key, value in self._members.items()}
        self._members[new.member_id] = new
        self._uncount(old)
        self._count(new)
        self._ids_by_instance[new.instance_id] = new.member_id

    def remove(self, member_id: str) -> None:
        """Remove a member."""
        member = self._members.pop(member_id)
        self._uncount(member)
        if member.instance_id is not None:
            del self._ids_by_instance[member.instance_id]

    def clear(self) -> None:
        """Remove all members."""
        for member_id in list(self._members):
            self.remove(member_id)

    def record_bytes(self, assignments: Mapping[str, bytes]) -> int:
        """The approximate size of the group's record with these assignments."""
        return sum(_record_bytes(member, assignments) for member in self._members.values())

    def largest(self, assignments: Mapping[str, bytes], excess_bytes: int) -> list[str]:
        """Choose the largest members, just enough of them that removing them saves ``excess_bytes``."""
        chosen = []
        sizes = {member.member_id: _record_bytes(member, assignments) for member in self._members.values()}
        for member_id in sorted(sizes, key=sizes.__getitem__, reverse=True):
            if excess_bytes <= 0:
                break
            excess_bytes -= sizes[member_id]
            chosen.append(member_id)
        return chosen

    def check_assignments(self, leader_id: str, given_bytes: int) -> None:
        """Raise GroupMaxSizeReached if there is no room for the extra memory that the assignments need."""
        more_bytes = given_bytes - sum(len(member.assignment) for member in self._members.values())
        if more_bytes > 0:
            self._memory.check(self._members[leader_id].client_host, more_bytes)

    def assign(self, assignments: Mapping[str, bytes]) -> None:
        """Set each member's assignment. Members that aren't listed get an empty one."""
        for member_id, member in self._members.items():
            self._memory.give_back(member.client_host, len(member.assignment))
            member.assignment = assignments.get(member_id, b"")
            self._memory.reserve(member.client_host, len(member.assignment))

    def have_any_of(self, protocols: Iterable[str]) -> bool:
        """Whether all members support one of these."""
        return any(self.protocol_counts[name] == len(self) for name in protocols)

    def chosen_protocol(self, leader_id: str | None) -> str:
        """The most preferred protocol that all members support. The leader's preference breaks ties."""
        common = {name for name, count in self.protocol_counts.items() if count == len(self)}
        members = list(self._members.values())
        votes = Counter(next(name for name, _ in member.protocols if name in common) for member in members)
        best = max(votes.values())

        leader = self._members.get(leader_id or "") or members[0]
        leaders_choices = [name for name, _ in leader.protocols]
        return next(name for name in [*leaders_choices, *votes] if votes[name] == best)

    def subscribed_topics(self, protocol: str | None) -> set[str] | None:
        """The subscribed topics under this protocol, or under each member's first one. None if any is unreadable."""
        topics: set[str] = set()
        for member in self._members.values():
            requested = topics_of(member.metadata(protocol or member.protocols[0][0]))
            if requested is None:
                return None
            topics.update(requested)
        return topics

    def rebalance_timeout_ms(self) -> int:
        """The longest rebalance timeout of any member, or 0 without members."""
        return max((member.rebalance_timeout_ms for member in self._members.values()), default=0)

    def _count(self, member: ClassicMember) -> None:
        self._memory.reserve(member.client_host, bytes_of_member(member))
        self.protocol_counts.update({name for name, _ in member.protocols})

    def _uncount(self, member: ClassicMember) -> None:
        self._memory.give_back(member.client_host, bytes_of_member(member))
        counts = self.protocol_counts
        for name in {name for name, _ in member.protocols}:
            counts[name] -= 1
            if not counts[name]:
                del counts[name]
