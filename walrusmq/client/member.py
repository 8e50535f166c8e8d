"""A member of a consumer group: what it asks the coordinator, and what the answers mean. No I/O and no clock.

A member joins, and gets its partitions by a second request. The leader of the group divides them for all. From then on
the member sends heartbeats; their answers tell it when to join again.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from struct import Struct

from walrusmq.client.assignors import ASSIGNORS, COOPERATIVE, Counts, Subscription
from walrusmq.client.committed import by_topic, decode_assignment
from walrusmq.client.errors import BrokerError
from walrusmq.client.metadata import TopicPartition
from walrusmq.protocol.codec import codec
from walrusmq.protocol.error_codes import ErrorCode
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
from walrusmq.protocol.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse

PROTOCOL_TYPE = "consumer"
NO_GENERATION = -1
VERSION = 3
"""Of subscriptions and assignments. Other members may have older ones."""
_VERSION = Struct(">h")

LOST = frozenset({ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION})
"""The group has gone on without this member."""
JOIN_AGAIN = LOST | {ErrorCode.REBALANCE_IN_PROGRESS, ErrorCode.MEMBER_ID_REQUIRED}


class Member:
    """What the coordinator knows this consumer by, and what it owns."""

    def __init__(
        self,
        group: str,
        topics: Iterable[str],
        assignors: Sequence[str],
        *,
        instance_id: str | None,
        session_timeout_ms: int,
        rebalance_timeout_ms: int,
    ) -> None:
        if not assignors or not ASSIGNORS.keys() >= set(assignors):
            raise ValueError(f"assignors is a list of {', '.join(ASSIGNORS)}, not {assignors!r}")
        self.group = group
        self.topics = frozenset(topics)
        self.instance_id = instance_id
        self.member_id = ""
        self.generation = NO_GENERATION
        self.owned: frozenset[TopicPartition] = frozenset()
        self.is_leader = False
        self.has_lost = False
        """Whether others may have got what this member owned, without its consent."""
        self._assignors = assignors
        self._session_timeout_ms = session_timeout_ms
        self._rebalance_timeout_ms = rebalance_timeout_ms
        self._subscriptions: dict[str, Subscription] = {}
        self._assignor = ""

    @property
    def is_cooperative(self) -> bool:
        """Whether the member keeps its partitions while it joins again."""
        return COOPERATIVE.issuperset(self._assignors)

    def join_request(self) -> JoinGroupRequest:
        """Ask to be a member of the next generation."""
        subscription = ConsumerProtocolSubscription(
            topics=sorted(self.topics),
            owned_partitions=[
                consumer_protocol.TopicPartition(topic=topic, partitions=numbers)
                for topic, numbers in by_topic(sorted(self.owned)).items()
            ],
            generation_id=self.generation,
        )
        metadata = _VERSION.pack(VERSION) + codec(ConsumerProtocolSubscription, VERSION).encode(subscription)
        return JoinGroupRequest(
            group_id=self.group,
            session_timeout_ms=self._session_timeout_ms,
            rebalance_timeout_ms=self._rebalance_timeout_ms,
            member_id=self.member_id,
            group_instance_id=self.instance_id,
            protocol_type=PROTOCOL_TYPE,
            protocols=[JoinGroupRequestProtocol(name=name, metadata=metadata) for name in self._assignors],
        )

    def take_join(self, response: JoinGroupResponse) -> bool:
        """Whether this is a member now. If not, join again. Raises BrokerError."""
        if response.error_code == ErrorCode.MEMBER_ID_REQUIRED:
            self.member_id = response.member_id
        if not self._accepts(response.error_code, "joining"):
            return False
        self.member_id = response.member_id
        self.generation = response.generation_id
        self.is_leader = response.leader == response.member_id
        self._assignor = response.protocol_name or ""
        self._subscriptions = {each.member_id: _subscription(each) for each in response.members}
        return True

    def topics_of_all(self) -> frozenset[str]:
        """What the members want to read, for the leader to divide. Empty for all others."""
        return frozenset[str]().union(*(each.topics for each in self._subscriptions.values()))

    def sync_request(self, counts: Counts) -> SyncGroupRequest:
        """Ask for the partitions. The leader's request has those of all members."""
        assignments = []
        if self._subscriptions:
            divided = ASSIGNORS[self._assignor](self._subscriptions, counts)
            assignments = [
                SyncGroupRequestAssignment(member_id=member_id, assignment=_encoded(partitions))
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

    def take_sync(self, response: SyncGroupResponse) -> frozenset[TopicPartition] | None:
        """The partitions that this member has now. None: join again. Raises BrokerError."""
        if not self._accepts(response.error_code, "getting partitions"):
            return None
        return frozenset(decode_assignment(response.assignment))

    def heartbeat_request(self) -> HeartbeatRequest:
        """Say that this member is alive."""
        return HeartbeatRequest(
            group_id=self.group,
            generation_id=self.generation,
            member_id=self.member_id,
            group_instance_id=self.instance_id,
        )

    def is_settled(self, error_code: int) -> bool:
        """Whether the group goes on as it is, by the answer to a heartbeat. If not, join again. Raises BrokerError."""
        return self._accepts(error_code, "sending a heartbeat")

    def leave_request(self) -> LeaveGroupRequest | None:
        """Leave for good. A static member doesn't: it may be back before anybody notices (KIP-345)."""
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


def _subscription(member: JoinGroupResponseMember) -> Subscription:
    """What another member wants. Its version may be older, or newer than ours."""
    version = min(_VERSION.unpack_from(member.metadata)[0], VERSION)
    said, _ = codec(ConsumerProtocolSubscription, version).decode(member.metadata, _VERSION.size)
    owned = frozenset(
        TopicPartition(each.topic, number) for each in said.owned_partitions for number in each.partitions
    )
    return Subscription(frozenset(said.topics), owned, said.generation_id, member.group_instance_id)


def _encoded(partitions: Iterable[TopicPartition]) -> bytes:
    assignment = ConsumerProtocolAssignment(
        assigned_partitions=[
            consumer_protocol.TopicPartition(topic=topic, partitions=numbers)
            for topic, numbers in by_topic(partitions).items()
        ]
    )
    return _VERSION.pack(VERSION) + codec(ConsumerProtocolAssignment, VERSION).encode(assignment)
