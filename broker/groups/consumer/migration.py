"""Converts the members of a classic group to those of a consumer group, and back (KIP-848).

Both happen while the group runs, so that an application can change its protocol in a rolling restart.
"""

import struct
from collections.abc import Iterable

from walrusmq.broker.groups.assigned.assignors import PartitionId
from walrusmq.broker.groups.assigned.consumer_members import Classic, ConsumerMember, ConsumerRoster, MemberProgress
from walrusmq.broker.groups.assigned.consumer_records import by_topic
from walrusmq.broker.groups.assigned.subscriptions import Subscription
from walrusmq.broker.groups.classic.classic_group import ClassicGroup
from walrusmq.broker.groups.members import CONSUMER_PROTOCOL_TYPE, ClassicMember
from walrusmq.broker.metadata.image_state import ImageState
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import GroupIdNotFound, InconsistentGroupProtocol, MalformedMessage
from walrusmq.protocol.messages.consumer_protocol import (
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
    TopicPartition,
)
from walrusmq.protocol.messages.group_records import GroupMetadataValue, MemberMetadata
from walrusmq.runtime.timing.time_slicer import Steps

#: Later versions of the consumer protocol only add fields at the end.
LATEST_VERSION = 3
_VERSION = struct.Struct(">h")


def from_classic(member: ClassicMember, image: ImageState) -> Steps[tuple[ConsumerMember, set[PartitionId]]]:
    """Convert a classic member. Returns it without partitions, and separately the partitions that it claims to own.

    Raises InconsistentGroupProtocol.
    """
    subscription = yield from _decode_member_data(ConsumerProtocolSubscription, member.protocols[0][1])
    converted = ConsumerMember(
        member_id=member.member_id,
        instance_id=member.instance_id,
        rack_id=subscription.rack_id or None,
        client_id=member.client_id,
        client_host=member.client_host,
        rebalance_timeout_ms=member.rebalance_timeout_ms,
        subscription=Subscription(frozenset(subscription.topics)),
        classic=Classic(member.session_timeout_ms, member.protocols),
    )
    return converted, (yield from _partition_ids(subscription.owned_partitions, image))


def upgrade(group: ClassicGroup, members: ConsumerRoster, image: ImageState) -> Steps[None]:
    """Put a classic group's members into an empty roster. Raises GroupIdNotFound, as Kafka does, if that can't work."""
    refusal = f"classic group {group.group_id} can't take members with group.protocol=consumer"
    if group.members and group.protocol_type != CONSUMER_PROTOCOL_TYPE:
        raise GroupIdNotFound(f"{refusal}: its members aren't consumers")

    claims = []
    for old in group.members.values():
        try:
            member, owned = yield from from_classic(old, image)
            assigned = (yield from _read_assignment(old.assignment, image)) - members.held
        except InconsistentGroupProtocol as error:
            raise GroupIdNotFound(f"{refusal}: {error}") from error
        members.put(member.at(group.generation, MemberProgress.STABLE, assigned))
        claims.append((member.member_id, owned))

    # in a cooperative rebalance, a member may still have partitions that are no longer in its assignment
    for member_id, owned in claims:
        member = members[member_id]
        if revoking := owned - members.held:
            members.put(member.at(group.generation, MemberProgress.REVOKING, member.assigned, revoking))
        yield


def downgrade(members: ConsumerRoster, image: ImageState, now_ms: int) -> Steps[GroupMetadataValue]:
    """Build a classic group from classic members with the same epoch. It has no leader, so it rebalances first."""
    protocol = next(name for name, count in members.protocols.items() if count == len(members))
    (generation,) = {member.epoch for member in members.values()}
    value = GroupMetadataValue(
        protocol_type=CONSUMER_PROTOCOL_TYPE,
        generation=generation,
        protocol=protocol,
        leader=None,
        current_state_timestamp=now_ms,
    )

    for member in members.values():
        assert member.classic is not None
        stored = MemberMetadata(
            member_id=member.member_id,
            group_instance_id=member.instance_id,
            client_id=member.client_id,
            client_host=member.client_host,
            rebalance_timeout=member.rebalance_timeout_ms,
            session_timeout=member.classic.session_timeout_ms,
            subscription=dict(member.classic.protocols)[protocol],
            assignment=(yield from classic_assignment(member, image)),
        )
        value.members.append(stored)
    return value


def classic_assignment(member: ConsumerMember, image: ImageState) -> Steps[bytes]:
    """A classic member's partitions as a leader would send them, in the version of the member's subscription."""
    assert member.classic is not None
    version = _version_of(member.classic.protocols[0][1])
    assignment = ConsumerProtocolAssignment()
    for topic_id, indexes in (yield from by_topic(member.assigned)).items():
        if topic_id in image.topics:
            assignment.assigned_partitions.append(TopicPartition(topic=image.topics[topic_id].name, partitions=indexes))
        yield
    parts = [_VERSION.pack(version)]
    yield from codec(ConsumerProtocolAssignment, version).encode_in_steps(assignment, parts)
    return b"".join(parts)


def _read_assignment(data: bytes, image: ImageState) -> Steps[set[PartitionId]]:
    if not data:
        return set()
    assignment = yield from _decode_member_data(ConsumerProtocolAssignment, data)
    if assignment.user_data:
        raise InconsistentGroupProtocol("its assignor sends data of its own, which the broker's assignors can't")
    return (yield from _partition_ids(assignment.assigned_partitions, image))


def _version_of(data: bytes) -> int:
    version: int = _VERSION.unpack_from(data)[0] if len(data) >= _VERSION.size else -1
    if version < 0:
        raise InconsistentGroupProtocol("a member's data isn't in the consumer protocol: it has no version")
    return min(version, LATEST_VERSION)


def _decode_member_data[T](kind: type[T], data: bytes) -> Steps[T]:
    try:
        message, _ = yield from codec(kind, _version_of(data)).decode_in_steps(data, _VERSION.size)
    except MalformedMessage as error:
        raise InconsistentGroupProtocol(f"a member's data isn't in the consumer protocol: {error}") from error
    return message


def _partition_ids(topics: Iterable[TopicPartition], image: ImageState) -> Steps[set[PartitionId]]:
    """Convert named partitions to ids, leaving out those that don't exist."""
    found = set()
    for named in topics:
        topic = image.topics_by_name.get(named.topic)
        for index in named.partitions:
            if topic is not None and 0 <= index < len(topic.partitions):
                found.add((topic.id, index))
            yield
        yield
    return found
