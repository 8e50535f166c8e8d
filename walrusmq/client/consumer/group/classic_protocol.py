"""A group member, and the classic protocol: it builds requests and interprets responses. No I/O and no clock.

A member sends JoinGroup, then gets its partitions with SyncGroup. The group's leader assigns them. After that the
member sends heartbeats, whose responses tell it when to rejoin.
"""

import contextlib
from collections.abc import Iterable, Sequence

from walrusmq.client.consumer.group.assignors import ASSIGNORS, COOPERATIVE, Counts, Subscription
from walrusmq.client.errors import BrokerError
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.offsets.committed import decode_assignment
from walrusmq.protocol.codec import codec
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.errors import MalformedMessage
from walrusmq.protocol.member_data import VERSION_PREFIX, decode_member_data
from walrusmq.protocol.messages import consumer_protocol
from walrusmq.protocol.messages.consumer_protocol import ConsumerProtocolAssignment, ConsumerProtocolSubscription
from walrusmq.protocol.messages.heartbeat import HeartbeatRequest
from walrusmq.protocol.messages.join_group import (
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    JoinGroupResponse,
    JoinGroupResponseMember,
)
from walrusmq.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity
from walrusmq.protocol.messages.offset_commit import OffsetCommitRequest
from walrusmq.protocol.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse
from walrusmq.protocol.primitives import Array, Int32
from walrusmq.protocol.schema import field, message
from walrusmq.protocol.topic_partition import by_topic

PROTOCOL_TYPE = "consumer"
STICKY = "sticky"
NO_GENERATION = -1
DEFAULT_ASSIGNORS = ("cooperative-sticky",)
DEFAULT_SESSION_TIMEOUT_MS = 30_000
VERSION = 3
"""The version of subscriptions and assignments. Other members may use older ones."""

LOST = frozenset({ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION})
"""These errors mean that the group has dropped this member."""
JOIN_AGAIN = LOST | {ErrorCode.REBALANCE_IN_PROGRESS, ErrorCode.MEMBER_ID_REQUIRED}


@message(api_key=None, kind="data", versions="0-1")
class StickyUserData:
    """The data of the "sticky" assignor: a member's previous partitions (KIP-54), and their generation (KIP-341)."""

    previous_assignment: list[consumer_protocol.TopicPartition] = field(Array(consumer_protocol.TopicPartition), "0+")
    generation: int = field(Int32, "1+", default=NO_GENERATION)


class Membership:
    """A consumer's identity in its group, and the partitions that it owns."""

    def __init__(
        self,
        group: str,
        assignors: Sequence[str],
        *,
        instance_id: str | None,
        session_timeout_ms: int,
        rebalance_timeout_ms: int,
        commit_metadata: str = "",
    ) -> None:
        if not assignors or not ASSIGNORS.keys() >= set(assignors):
            raise ValueError(f"assignors must be a list of {', '.join(ASSIGNORS)}, not {assignors!r}")

        self.group = group
        self.commit_metadata = commit_metadata
        self.topics: frozenset[str] = frozenset()
        self.instance_id = instance_id

        self.member_id = ""
        self.generation = NO_GENERATION
        self.owned: frozenset[TopicPartition] = frozenset()
        self.is_joining = False
        """Whether a request that will start a new generation is in flight."""
        self.has_lost = False
        """Whether this member's partitions may have been reassigned before it released them."""

        self._assignors = assignors
        self._session_timeout_ms = session_timeout_ms
        self._rebalance_timeout_ms = rebalance_timeout_ms
        self._subscriptions: dict[str, Subscription] = {}
        self._assignor = ""
        self._last_assignment = StickyUserData()
        """The previous assignment, for the group's leader. With an eager assignor, `owned` is empty during a join."""

    @property
    def is_cooperative(self) -> bool:
        """Whether the member keeps its partitions while it rejoins."""
        return COOPERATIVE.issuperset(self._assignors)

    def join_request(self) -> JoinGroupRequest:
        """Ask to be a member of the next generation."""
        return JoinGroupRequest(
            group_id=self.group,
            session_timeout_ms=self._session_timeout_ms,
            rebalance_timeout_ms=self._rebalance_timeout_ms,
            member_id=self.member_id,
            group_instance_id=self.instance_id,
            protocol_type=PROTOCOL_TYPE,
            protocols=[JoinGroupRequestProtocol(name=name, metadata=self._metadata(name)) for name in self._assignors],
        )

    def _metadata(self, assignor: str) -> bytes:
        subscription = ConsumerProtocolSubscription(
            topics=sorted(self.topics),
            owned_partitions=_list_by_topic(sorted(self.owned)),
            generation_id=self.generation,
        )
        if assignor == STICKY and self._last_assignment.generation != NO_GENERATION:
            subscription.user_data = codec(StickyUserData, 1).encode(self._last_assignment)
        return VERSION_PREFIX.pack(VERSION) + codec(ConsumerProtocolSubscription, VERSION).encode(subscription)

    def has_superseded(self, generation: int) -> bool:
        """Whether our own join may have ended this generation while another request was in flight."""
        return self.generation >= 0 and (self.is_joining or generation != self.generation)

    def handle_join(self, response: JoinGroupResponse) -> bool:
        """Apply a JoinGroup response. Returns False if the caller must join again. Raises BrokerError."""
        if response.error_code == ErrorCode.MEMBER_ID_REQUIRED:
            self.member_id = response.member_id
        if not self._accepts(response.error_code, "joining"):
            return False
        self.member_id = response.member_id
        self.generation = response.generation_id
        self._assignor = response.protocol_name or ""
        self._subscriptions = {member.member_id: _subscription(member, self._assignor) for member in response.members}
        return True

    def topics_of_all(self) -> frozenset[str]:
        """The topics of all members, for the leader to assign. Empty unless this member is the leader."""
        return frozenset[str]().union(*(subscription.topics for subscription in self._subscriptions.values()))

    def sync_request(self, counts: Counts) -> SyncGroupRequest:
        """Request the assignment. The leader's request carries the assignments of all members."""
        assignments = []
        if self._subscriptions:
            divided = ASSIGNORS[self._assignor](self._subscriptions, counts)
            assignments = [
                SyncGroupRequestAssignment(member_id=member_id, assignment=_encode_assignment(partitions))
                for member_id, partitions in divided.items()
            ]

        return SyncGroupRequest(
            group_id=self.group,
            generation_id=self.generation,
            member_id=self.member_id,
            group_instance_id=self.instance_id,
            protocol_type=PROTOCOL_TYPE,
            protocol_name=self._assignor,
            assignments=assignments,
        )

    def handle_sync(self, response: SyncGroupResponse) -> frozenset[TopicPartition] | None:
        """This member's new partitions, or None if it must rejoin. Raises BrokerError."""
        if not self._accepts(response.error_code, "getting partitions"):
            return None
        partitions = decode_assignment(response.assignment)
        self._last_assignment = StickyUserData(
            previous_assignment=_list_by_topic(partitions), generation=self.generation
        )
        return frozenset(partitions)

    def commit_request(self) -> OffsetCommitRequest:
        """A commit by this member, still without offsets."""
        return OffsetCommitRequest(
            group_id=self.group,
            generation_id_or_member_epoch=self.generation,
            member_id=self.member_id,
            group_instance_id=self.instance_id,
        )

    def heartbeat_request(self) -> HeartbeatRequest:
        """Say that this member is alive."""
        return HeartbeatRequest(
            group_id=self.group,
            generation_id=self.generation,
            member_id=self.member_id,
            group_instance_id=self.instance_id,
        )

    def is_settled(self, error_code: int) -> bool:
        """Whether a heartbeat response says that the group is stable. If not, rejoin. Raises BrokerError."""
        return self._accepts(error_code, "sending a heartbeat")

    def leave_request(self) -> LeaveGroupRequest | None:
        """The request to leave the group.

        A static member sends none, so that a restart causes no rebalance (KIP-345).
        """
        if not self.member_id or self.instance_id is not None:
            return None
        member = MemberIdentity(member_id=self.member_id, reason="the consumer is closed")
        return LeaveGroupRequest(group_id=self.group, members=[member])

    def _accepts(self, error_code: int, what: str) -> bool:
        if not error_code:
            return True
        if error_code not in JOIN_AGAIN:
            raise BrokerError(error_code, f"{what} in group {self.group}")
        if error_code in LOST:
            self.generation = NO_GENERATION
            self.has_lost = True
            if error_code == ErrorCode.UNKNOWN_MEMBER_ID:
                self.member_id = ""
        return False


def _subscription(member: JoinGroupResponseMember, assignor: str) -> Subscription:
    """Decode another member's subscription. Its version may be older, or newer than ours."""
    said = decode_member_data(ConsumerProtocolSubscription, member.metadata)
    listed = said.owned_partitions
    generation = said.generation_id
    if assignor == STICKY and said.user_data:
        last = _sticky_user_data(said.user_data)
        listed = last.previous_assignment
        generation = last.generation
    owned = frozenset(TopicPartition(topic.topic, number) for topic in listed for number in topic.partitions)
    return Subscription(frozenset(said.topics), owned, generation, member.group_instance_id)


def _sticky_user_data(data: bytes) -> StickyUserData:
    """Decode the data by trying each version, since it names none. As in Java, unreadable data means a new member."""
    for version in (1, 0):
        with contextlib.suppress(MalformedMessage):
            decoded: StickyUserData = codec(StickyUserData, version).decode(data, 0)[0]
            return decoded
    return StickyUserData()


def _list_by_topic(partitions: Iterable[TopicPartition]) -> list[consumer_protocol.TopicPartition]:
    return [
        consumer_protocol.TopicPartition(topic=topic, partitions=numbers)
        for topic, numbers in by_topic(partitions).items()
    ]


def _encode_assignment(partitions: Iterable[TopicPartition]) -> bytes:
    assignment = ConsumerProtocolAssignment(assigned_partitions=_list_by_topic(partitions))
    return VERSION_PREFIX.pack(VERSION) + codec(ConsumerProtocolAssignment, VERSION).encode(assignment)
