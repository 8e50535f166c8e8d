"""The stored form of a group with the protocol of KIP-848: a record for its epoch, and two for each member."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from operator import attrgetter

from walrusmq.broker.coordination.records import StateRecord
from walrusmq.broker.groups.assigned.assignors import PartitionId
from walrusmq.broker.groups.assigned.consumer_members import Classic, ConsumerMember, MemberProgress
from walrusmq.broker.groups.assigned.subscriptions import Subscription, Viewer
from walrusmq.broker.groups.assigned.targets import Plan
from walrusmq.protocol.messages.consumer_group_records import (
    ClassicMemberMetadata,
    ClassicProtocol,
    ConsumerGroupCurrentMemberAssignmentKey,
    ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupMemberMetadataKey,
    ConsumerGroupMemberMetadataValue,
    ConsumerGroupMetadataKey,
    ConsumerGroupMetadataValue,
    TopicPartitions,
)
from walrusmq.runtime.timing.time_slicer import Steps

CONSUMER_KEYS = (ConsumerGroupMetadataKey, ConsumerGroupMemberMetadataKey, ConsumerGroupCurrentMemberAssignmentKey)

_identity = attrgetter(
    "instance_id", "rack_id", "client_id", "client_host", "rebalance_timeout_ms", "subscription", "assignor", "classic"
)
_position = attrgetter("epoch", "previous_epoch", "progress", "assigned", "revoking")


def by_topic(partitions: Iterable[PartitionId]) -> Steps[dict[bytes, list[int]]]:
    """Group the partitions by topic id, with each topic's indexes sorted."""
    indexes: dict[bytes, list[int]] = defaultdict(list)
    for topic_id, index in partitions:
        indexes[topic_id].append(index)
        yield
    for of_topic in indexes.values():
        of_topic.sort()
        yield
    return indexes


def epoch_record(group_id: str, plan: Plan | None, empty_since_ms: int | None = None) -> StateRecord:
    """The record of a group's epoch. Without a plan, it deletes the group."""
    value = None
    if plan is not None:
        since_ms = -1 if empty_since_ms is None else empty_since_ms
        value = ConsumerGroupMetadataValue(epoch=plan.epoch, metadata_hash=plan.topics_hash, empty_since_ms=since_ms)
    return StateRecord(ConsumerGroupMetadataKey(group_id=group_id), value)


def member_records(
    group_id: str, member_id: str, old: ConsumerMember | None, new: ConsumerMember | None
) -> Steps[list[StateRecord]]:
    """The records that change a stored member from ``old`` to ``new``. None means that the member is absent."""
    identity_key = ConsumerGroupMemberMetadataKey(group_id=group_id, member_id=member_id)
    position_key = ConsumerGroupCurrentMemberAssignmentKey(group_id=group_id, member_id=member_id)
    yield
    if new is None:
        return [] if old is None else [StateRecord(position_key, None), StateRecord(identity_key, None)]

    records = []
    if old is None or _identity(old) != _identity(new):
        records.append(StateRecord(identity_key, _identity_value(new)))

    if old is None or _position(old) != _position(new):
        position = ConsumerGroupCurrentMemberAssignmentValue(
            member_epoch=new.epoch,
            previous_member_epoch=new.previous_epoch,
            state=new.progress,
            assigned_partitions=(yield from _stored_partitions(new.assigned)),
            partitions_pending_revocation=(yield from _stored_partitions(new.revoking)),
        )
        records.append(StateRecord(position_key, position))
    return records


@dataclass(slots=True)
class StoredGroup:
    """A group's latest records, while its shard is loading."""

    metadata: ConsumerGroupMetadataValue | None = None
    identities: dict[str, ConsumerGroupMemberMetadataValue] = field(default_factory=dict)
    positions: dict[str, ConsumerGroupCurrentMemberAssignmentValue] = field(default_factory=dict)

    @property
    def exists(self) -> bool:
        """Whether the group has any record that wasn't deleted."""
        return self.metadata is not None or bool(self.identities or self.positions)

    def replay(self, record: StateRecord) -> None:
        """Apply a record with one of `CONSUMER_KEYS`."""
        key, value = record
        if isinstance(key, ConsumerGroupMetadataKey):
            self.metadata = value
            return
        values = self.identities if isinstance(key, ConsumerGroupMemberMetadataKey) else self.positions
        if value is None:
            values.pop(key.member_id, None)
        else:
            values[key.member_id] = value

    def member(self, member_id: str) -> Steps[ConsumerMember]:
        """Restore one of the members in ``identities``."""
        identity = self.identities[member_id]
        position = self.positions.get(member_id) or ConsumerGroupCurrentMemberAssignmentValue()

        classic = None
        if (stored := identity.classic_member_metadata) is not None and stored.supported_protocols:
            protocols = [(protocol.name, protocol.metadata) for protocol in stored.supported_protocols]
            classic = Classic(stored.session_timeout_ms, protocols)

        pattern = identity.subscribed_topic_regex or ""
        viewer = Viewer(identity.viewer_principal, identity.viewer_host) if identity.viewer_principal else None
        return ConsumerMember(
            member_id=member_id,
            instance_id=identity.instance_id,
            rack_id=identity.rack_id,
            client_id=identity.client_id,
            client_host=identity.client_host,
            rebalance_timeout_ms=identity.rebalance_timeout_ms,
            subscription=Subscription(frozenset(identity.subscribed_topic_names), pattern, viewer),
            assignor=identity.server_assignor,
            classic=classic,
            epoch=position.member_epoch,
            previous_epoch=position.previous_member_epoch,
            progress=MemberProgress(position.state),
            assigned=(yield from _restored_partitions(position.assigned_partitions, position.member_epoch)),
            revoking=(yield from _restored_partitions(position.partitions_pending_revocation, position.member_epoch)),
        )


def _identity_value(member: ConsumerMember) -> ConsumerGroupMemberMetadataValue:
    classic = None
    if member.classic is not None:
        classic = ClassicMemberMetadata(
            session_timeout_ms=member.classic.session_timeout_ms,
            supported_protocols=[ClassicProtocol(name=name, metadata=data) for name, data in member.classic.protocols],
        )

    principal, host = member.subscription.viewer or ("", "")
    return ConsumerGroupMemberMetadataValue(
        instance_id=member.instance_id,
        rack_id=member.rack_id,
        client_id=member.client_id,
        client_host=member.client_host,
        subscribed_topic_names=list(member.subscription.names),
        subscribed_topic_regex=member.subscription.pattern,
        rebalance_timeout_ms=member.rebalance_timeout_ms,
        server_assignor=member.assignor,
        classic_member_metadata=classic,
        viewer_principal=principal,
        viewer_host=host,
    )


def _stored_partitions(epochs: Mapping[PartitionId, int]) -> Steps[list[TopicPartitions]]:
    stored = []
    for topic_id, indexes in (yield from by_topic(epochs)).items():
        since = [epochs[topic_id, index] for index in indexes]
        stored.append(TopicPartitions(topic_id=topic_id, partitions=indexes, assignment_epochs=since))
        yield
    return stored


def _restored_partitions(stored: list[TopicPartitions], member_epoch: int) -> Steps[dict[PartitionId, int]]:
    epochs = {}
    for topic in stored:
        since = topic.assignment_epochs or []
        for place, index in enumerate(topic.partitions):
            epochs[topic.topic_id, index] = since[place] if place < len(since) else member_epoch
            yield
    return epochs
