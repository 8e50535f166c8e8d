"""A member's side of the consumer group protocol of KIP-848: it builds heartbeats and reads their responses. No I/O.

The coordinator assigns the partitions. A heartbeat's response names the member's *target* assignment, and the member's
next heartbeats list the partitions that it *holds*. The coordinator gives a partition to another member only once the
old owner's heartbeats no longer list it. An *orphan* is a deleted topic's partition that the member is still reading.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any
from uuid import uuid4

from walrusmq.client.consumer.group.classic_protocol import (
    DEFAULT_ASSIGNORS,
    DEFAULT_SESSION_TIMEOUT_MS,
    LOST,
    NO_GENERATION,
    Membership,
)
from walrusmq.client.errors import BrokerError
from walrusmq.client.metadata import Topic, TopicPartition
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    TopicPartitions,
)

AUTO = "auto"
CLASSIC = "classic"
CONSUMER = "consumer"
SERVER_ASSIGNORS = ("uniform", "range")
JOIN = 0
LEAVE = -1
LEAVE_FOR_NOW = -2
"""Special member epochs in a heartbeat. A static member sends LEAVE_FOR_NOW, and keeps its partitions."""
MAX_TIMEOUT_MS = 2**31 - 1
MIN_INTERVAL_MS = 10
"""The shortest heartbeat interval, even if the coordinator asks for a shorter one."""
FENCED = LOST | {ErrorCode.FENCED_MEMBER_EPOCH}
"""The errors which mean that the group has dropped this member."""

Assigned = tuple[bytes, int]
"""A topic's id, and a partition."""


def choose_protocol(asked: str, assignors: Sequence[str], session_timeout_ms: int, instance_id: str | None) -> str:
    """The protocol that fits a consumer's arguments. AUTO leaves it to the broker. Raises ValueError.

    Three arguments make "auto" choose the classic protocol. The new protocol has no client-side assignors or session
    timeout, and doesn't let a crashed static member return before its session has expired.
    """
    has_assignors = assignors is not DEFAULT_ASSIGNORS
    has_timeout = session_timeout_ms != DEFAULT_SESSION_TIMEOUT_MS
    if asked == AUTO:
        return CLASSIC if has_assignors or has_timeout or instance_id is not None else AUTO
    if asked not in (CLASSIC, CONSUMER):
        raise ValueError(f'group_protocol must be "{AUTO}", "{CLASSIC}" or "{CONSUMER}", not {asked!r}')
    if asked == CONSUMER and has_timeout:
        raise ValueError('with group_protocol="consumer", the broker sets the session timeout: leave it out')
    if asked == CONSUMER and has_assignors and (len(assignors) != 1 or assignors[0] not in SERVER_ASSIGNORS):
        raise ValueError(f'with group_protocol="consumer", assignors is ["uniform"] or ["range"], not {assignors!r}')
    return asked


class Reconciliation:
    """A member's target assignment, and the partitions that it holds. `Membership.generation` stores its epoch."""

    def __init__(self, member: Membership, assignor: str | None, release_ms: int) -> None:
        """``release_ms`` is the longest that the member may take to give a partition up."""
        self.target: frozenset[Assigned] = frozenset()
        self.held: dict[Assigned, TopicPartition] = {}
        """The partitions that the member reads, or is about to."""
        self.interval_ms = MAX_TIMEOUT_MS
        """When the coordinator expects the next heartbeat."""
        self._member = member
        self._assignor = assignor
        self._release_ms = min(release_ms, MAX_TIMEOUT_MS)
        member.member_id = str(uuid4())

    def request(self) -> ConsumerGroupHeartbeatRequest:
        """Build a heartbeat. The first heartbeat joins the group.

        Each heartbeat has the member's whole state, so a lost request or response does no harm.
        """
        member = self._member
        topics: dict[bytes, TopicPartitions] = {}
        for topic_id, number in self.target | self.held.keys():
            topics.setdefault(topic_id, TopicPartitions(topic_id=topic_id)).partitions.append(number)
        return ConsumerGroupHeartbeatRequest(
            group_id=member.group,
            member_id=member.member_id,
            member_epoch=max(member.generation, JOIN),
            instance_id=member.instance_id,
            rebalance_timeout_ms=self._release_ms,
            subscribed_topic_names=sorted(member.topics),
            server_assignor=self._assignor,
            topic_partitions=[*topics.values()],
        )

    def handle_response(self, response: ConsumerGroupHeartbeatResponse) -> bool:
        """Apply a response. Returns whether the member must rejoin or change its partitions. Raises BrokerError."""
        member = self._member
        before = self.target
        if response.error_code in FENCED:
            member.generation = NO_GENERATION
            member.has_lost = True
            self.target = frozenset()
            return True
        if response.error_code == ErrorCode.REBALANCE_IN_PROGRESS:
            return True
        if response.error_code:
            raise BrokerError(response.error_code, f"being a member of group {member.group}", response.error_message)
        member.member_id = response.member_id or member.member_id
        member.generation = response.member_epoch
        self.interval_ms = max(response.heartbeat_interval_ms, MIN_INTERVAL_MS)
        if response.assignment is not None:
            self.target = _all([response.assignment])
        return self.target != before

    def surplus(self) -> frozenset[TopicPartition]:
        """The partitions to give up."""
        return frozenset(where for assigned, where in self.held.items() if assigned not in self.target)

    def abandon(self, names: Mapping[bytes, str]) -> None:
        """Turn the revoked partitions of deleted topics into orphans.

        No other member waits for them, so this member may finish their buffered records.
        """
        self.held = {
            assigned: where for assigned, where in self.held.items() if assigned in self.target or assigned[0] in names
        }

    def orphans(self) -> frozenset[TopicPartition]:
        """The partitions of deleted topics that the member still has."""
        return self._member.owned.difference(self.held.values())

    def claim(self, names: Mapping[bytes, str]) -> frozenset[TopicPartition]:
        """Hold the partitions of the target whose topics are known. Returns those that aren't read yet.

        If an orphan's topic was re-created and is assigned to this member, the existing position is reused.
        """
        new = {
            assigned: TopicPartition(names[assigned[0]], assigned[1])
            for assigned in self.missing()
            if assigned[0] in names
        }
        self.held |= new
        return frozenset(new.values()) - self._member.owned

    def release(self) -> None:
        """Hold only the partitions that the member reads."""
        self.held = {assigned: where for assigned, where in self.held.items() if where in self._member.owned}

    def missing(self) -> frozenset[Assigned]:
        """The part of the target that isn't held."""
        return self.target - self.held.keys()

    def covers(self, group: Any, topics: Iterable[Topic]) -> bool:
        """Whether the described group assigns every partition. A coordinator may learn of new partitions late."""
        meant = _all(member.target_assignment for member in group.members)
        return all((topic.topic_id, number) in meant for topic in topics for number in range(len(topic.leaders)))

    def is_known_to_all(self, group: Any) -> bool:
        """Whether a group's description shows that all members have heard of the latest change.

        A crashed member never hears of it, and its partitions may still move to this member. A live member that is
        revoking partitions also has an old epoch, but those partitions have already left its assignment.
        """
        if not group.group_epoch <= group.assignment_epoch <= self._member.generation:
            return False

        behind = [member for member in group.members if member.member_epoch < group.assignment_epoch]
        assigned = _all(member.assignment for member in group.members)
        meant = _all(member.target_assignment for member in group.members)
        is_informed = all(_all([member.assignment]) <= _all([member.target_assignment]) for member in behind)
        return not behind or (is_informed and not meant <= assigned)

    def is_complete(self, group: Any) -> bool:
        """Whether all members have the latest epoch, and this one has all partitions that are meant for it."""
        own = _all(member.target_assignment for member in group.members if member.member_id == self._member.member_id)
        return own <= self.target and all(member.member_epoch >= group.assignment_epoch for member in group.members)

    def leave_request(self) -> ConsumerGroupHeartbeatRequest:
        """Leave. A static member keeps its partitions until its session expires."""
        member = self._member
        return ConsumerGroupHeartbeatRequest(
            group_id=member.group,
            member_id=member.member_id,
            member_epoch=LEAVE if member.instance_id is None else LEAVE_FOR_NOW,
            instance_id=member.instance_id,
        )


def _all(assignments: Iterable[Any]) -> frozenset[Assigned]:
    topics = (topic for assignment in assignments for topic in assignment.topic_partitions)
    return frozenset((topic.topic_id, number) for topic in topics for number in topic.partitions)
